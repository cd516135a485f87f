//! The ways into the binder for other modules. Each of them also deals with the privileges of what it binds.
//!
//! Invariant: only `bind` creates a [`Binder`] or [`Requirements`]. So an expression leaves it checked, and a
//! statement together with the requirements without which the executor does not accept it.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_catalog::stored_sql::defined_names::StoredQuery;
use pontoon_parse::Statement;
use pontoon_types::Oid;

use crate::context::{BindContext, Binder};
use crate::rights::access::{Requirements, check};
use crate::routines::variable::Variables;
use crate::tree::{BoundStatement, OutputColumn};

/// A statement with the privileges that each of its executions needs.
pub struct GuardedStatement {
    pub statement: BoundStatement,
    pub requirements: Requirements,
}

impl<'a> BindContext<'a> {
    /// Binds what the current statement evaluates. Fails unless the current role has the privileges for it.
    pub fn bind<T>(
        &self,
        bind: impl FnOnce(&mut Binder<'a>) -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        let mut binder = Binder::new(self);
        let bound = bind(&mut binder)?;
        check(
            &binder.requirements.take(),
            self.catalog,
            self.eval.current_role(),
        )?;
        Ok(bound)
    }

    /// Binds a statement that may run later, or under another role. `finish` gets it with its binder, which can
    /// bind nothing more.
    pub fn bind_statement<T>(
        &self,
        bind: impl FnOnce(&mut Binder<'a>) -> Result<BoundStatement, SqlError>,
        finish: impl FnOnce(GuardedStatement, &Binder<'a>) -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        let mut binder = Binder::new(self);
        let statement = bind(&mut binder)?;
        let requirements = binder.requirements.take();
        finish(
            GuardedStatement {
                statement,
                requirements,
            },
            &binder,
        )
    }

    /// The result columns of a statement that is only defined, as in a function's body. Fails unless the current
    /// role may look up its names.
    pub fn output_of(
        &self,
        statement: &Statement,
        variables: Option<Arc<Variables>>,
    ) -> Result<Option<Arc<[OutputColumn]>>, SqlError> {
        let mut binder = Binder::new(self).without_policies().without_folding();
        binder.set_variables(variables);
        let bound = binder.statement(statement)?;
        binder.check_lookups()?;
        Ok(bound.output().cloned())
    }

    /// The result columns of a view's query.
    pub fn output_of_view(&self, query: StoredQuery<'_>) -> Option<Arc<[OutputColumn]>> {
        let mut binder = Binder::new(self).without_policies().without_folding();
        Some(binder.stored_query(query).ok()?.output)
    }

    /// Whether an assignment cast exists.
    pub fn is_assignable(&self, from: Oid, to: Oid) -> bool {
        Binder::new(self).is_assignable(from, to)
    }
}
