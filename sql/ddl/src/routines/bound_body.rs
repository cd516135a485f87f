//! Bodies of the form `BEGIN ATOMIC` or `RETURN`, whose names are resolved when the function is created.
//!
//! The stored text names functions and types by OID, and relations with their schemas. It is bound as stored
//! SQL, so a caller's search path adds no function or operator to it.
//!
//! Invariant: the text always means the relations and columns of [`BoundBody::uses`]. They cannot be dropped
//! without the function, and a change that gives the text another meaning fails.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::{ColumnDesc, TableDesc};
use pontoon_plpgsql::{Environment, Routine};
use pontoon_types::defined::user_function::BoundBody;
use pontoon_types::{FunctionDesc, Oid};

use super::function_heading::invalid;
use crate::drop::refuse_drop;
use crate::execute::Ddl;

impl Ddl {
    /// The stored text of a function's body, and what it uses.
    fn stored_body(
        &mut self,
        function: &FunctionDesc,
    ) -> Result<(String, BTreeMap<Oid, BTreeSet<i16>>), SqlError> {
        let env = Environment::new(
            self.runner.clone(),
            self.change.snapshot_so_far(),
            Arc::default(),
        );
        Routine::parse(Arc::new(function.clone()), self.runner.values.plpgsql)?.stored_body(&env)
    }

    /// Gives a new function the stored form of its written body.
    pub(super) fn bind_body(
        &mut self,
        function: &mut FunctionDesc,
        is_expression: bool,
    ) -> Result<(), SqlError> {
        self.require_server_code()?;
        if function
            .parameter_types
            .iter()
            .any(|ty| ty.is_polymorphic())
        {
            return Err(invalid(
                "SQL function with unquoted function body cannot have polymorphic arguments",
            ));
        }
        let (body, uses) = self.stored_body(function)?;
        (function.body, function.bound_body) = (
            body,
            Some(BoundBody {
                is_expression,
                uses,
            }),
        );
        Ok(())
    }

    /// Drops the functions whose bodies use a column, or fails without `cascade`. `shown` names the column.
    pub(crate) async fn drop_bodies_of_column(
        &mut self,
        table: &TableDesc,
        column: &ColumnDesc,
        cascade: bool,
    ) -> Result<(), SqlError> {
        let uses_column = |own: &&Arc<FunctionDesc>| {
            let columns = own
                .bound_body
                .as_ref()
                .and_then(|body| body.uses.get(&table.oid));
            columns.is_some_and(|all| all.contains(&column.attnum))
        };
        let users = BTreeSet::from_iter(
            self.catalog()
                .functions
                .values()
                .filter(uses_column)
                .map(|own| own.oid),
        );
        if users.is_empty() {
            return Ok(());
        }
        let shown = format!("column {} of {}", column.name, self.type_text(table.oid));
        let lines = Vec::from_iter(
            users
                .iter()
                .map(|oid| (self.type_text(*oid), shown.clone())),
        );
        if !cascade {
            return Err(refuse_drop(&[shown], lines));
        }
        self.cascade_notice(lines.into_iter().map(|(what, _)| what).collect());
        Box::pin(self.remove_types(&users)).await
    }

    /// Ends a statement: fails if its change of the `written` relations alters what a body means.
    pub(crate) fn check_bodies_kept(&mut self, written: &BTreeSet<Oid>) -> Result<(), SqlError> {
        let (before, now) = (self.change.before(), self.catalog());
        let shape = |table: &Arc<TableDesc>| {
            let columns = Vec::from_iter(
                table
                    .live_columns()
                    .map(|(_, own)| (own.name.clone(), own.ty)),
            );
            (table.schema_name.clone(), table.name.clone(), columns)
        };
        let has_changed = |oid: &Oid| {
            written.contains(oid)
                && before.tables.get(oid).map(shape) != now.tables.get(oid).map(shape)
        };
        let is_affected = |own: &&Arc<FunctionDesc>| {
            own.bound_body
                .iter()
                .flat_map(|body| body.uses.keys())
                .any(has_changed)
        };
        let type_of = |catalog: &pontoon_catalog::desc::CatalogSnapshot, oid, attnum| {
            Some(
                catalog
                    .tables
                    .get(&oid)?
                    .columns
                    .iter()
                    .find(|own| own.attnum == attnum)?
                    .ty,
            )
        };
        let affected = Vec::from_iter(now.functions.values().filter(is_affected).map(|own| {
            let uses = own.bound_body.iter().flat_map(|body| &body.uses);
            let mut columns = uses.flat_map(|(oid, all)| all.iter().map(|attnum| (*oid, *attnum)));
            (
                Arc::clone(own),
                columns
                    .all(|(oid, attnum)| type_of(before, oid, attnum) == type_of(now, oid, attnum)),
            )
        }));
        for (function, keeps_types) in affected {
            // The role that changes the relation need not be able to look up the names of the body.
            let owner = self.runner.as_role(function.owner, self.catalog());
            let runner = std::mem::replace(&mut self.runner, owner);
            let uses = self.stored_body(&function).map(|(_, uses)| uses);
            self.runner = runner;
            if !keeps_types
                || uses.ok().as_ref() != function.bound_body.as_ref().map(|body| &body.uses)
            {
                let shown = self.type_text(function.oid);
                return Err(SqlError::unsupported(format!(
                    "a change of a name or a type that the body of {shown} uses"
                ))
                .with_hint("Drop the function first, and create it again afterwards."));
            }
        }
        Ok(())
    }
}
