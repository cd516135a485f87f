//! Binds the query of `ALTER TABLE | INDEX ... SPLIT AT`. Each of its rows is a point at which to split a
//! range, given as values for the leading columns of the key.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_parse::Tree;
use pontoon_types::{Oid, PgType};
use sqlparser::ast::Query;

use crate::context::Binder;
use crate::expressions::coerce::Assignee;
use crate::tree::{BoundQuery, Expr, OutputColumn, Rel};

/// A column of a key.
pub struct KeyColumn<'a> {
    /// Its name.
    pub name: &'a str,
    /// Its type.
    pub ty: PgType,
}

impl Binder<'_> {
    /// Binds a query that returns values for a prefix of `keys`, coerced to their types.
    pub fn split_points(
        &mut self,
        query: &Tree<Query>,
        keys: &[KeyColumn<'_>],
    ) -> Result<BoundQuery, SqlError> {
        pontoon_base::stack::with_stack(|| {
            let query = self.clauses.open(query);
            let mut bound = self.bind_query(query, None, false)?;
            if bound.columns.len() > keys.len() {
                let (given, wanted) = (bound.columns.len(), keys.len());
                let message = format!("{given} values were given for a key of {wanted} columns");
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
            }
            for (n, key) in (0..bound.columns.len()).zip(keys) {
                let unknown = |column: &crate::tree::Column| column.ty.oid == Oid::UNKNOWN;
                if bound.columns.get(n).is_some_and(unknown) {
                    self.coerce_output(&mut bound, n, PgType::new(key.ty.oid), 0)?;
                }
            }
            let mut exprs = Vec::with_capacity(keys.len());
            for (from, key) in bound.columns.iter().zip(keys) {
                let value = Expr::Column(from.id, from.ty);
                let value = self.coerce_assign(value, key.ty, 0, Assignee::Column(key.name))?;
                exprs.push((value, self.new_column(key.name, key.ty)));
            }
            let columns: Vec<_> = exprs.iter().map(|(_, column)| column.clone()).collect();
            let descriptions = columns.iter().map(|column| OutputColumn {
                domain: None,
                name: Arc::clone(&column.name),
                ty: column.ty,
                origin: None,
                collation: column.collation,
            });
            let output = descriptions.collect();
            let mut rel = Rel::Project {
                input: Box::new(bound.rel),
                exprs,
            };
            self.add_reserved_columns(&mut rel);
            crate::expressions::fold::rel(&mut rel);
            Ok(BoundQuery {
                rel,
                columns,
                output,
                takes_locks: self.locks.takes_any(),
            })
        })
    }
}
