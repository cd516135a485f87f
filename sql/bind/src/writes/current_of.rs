//! WHERE CURRENT OF: the query of a cursor returns the keys of its rows, and UPDATE and DELETE find a row by
//! the key that the cursor is on.
//!
//! The keys follow the cursor's visible columns. They have empty names, and their *origin* is the scanned table
//! and the column's position in the scanned row.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_base::stack::with_stack;
use pontoon_parse::Tree;
use pontoon_parse::lexer::char_position;
use pontoon_types::{Datum, Oid, PgType};
use sqlparser::ast::{Ident, Query};

use crate::context::Binder;
use crate::queries::lock::TableKey;
use crate::routines::variable::DeclaredType;
use crate::tree::{BoundQuery, Column, Expr, OutputColumn, Rel};

/// A column of the key of a scanned table.
struct KeyColumn {
    table: Oid,
    position: usize,
    column: Column,
}

fn position_number(position: usize) -> Result<i16, SqlError> {
    i16::try_from(position).map_err(|_| SqlError::unsupported("a cursor over so many columns"))
}

/// The key columns of the tables to whose rows those of `rel` map, which `rel` is changed to output. As in
/// PostgreSQL, the tables of a join count only under a locking clause.
fn output_keys(rel: &mut Rel, is_locked: bool) -> Vec<KeyColumn> {
    let of_scan = |table: Oid, positions: &[usize], columns: &[(usize, Column)]| {
        let key = columns.iter().filter(|(at, _)| positions.contains(at));
        let key = key.map(|(position, column)| KeyColumn {
            table,
            position: *position,
            column: column.clone(),
        });
        key.collect()
    };
    with_stack(|| match rel {
        Rel::Scan { table, columns, .. } => of_scan(table.oid, &table.storage_key, columns),
        Rel::TreeScan { tree, columns, .. } => of_scan(tree.root.oid, &tree.key_positions, columns),
        Rel::Filter { input, .. }
        | Rel::Barrier { input }
        | Rel::Sort { input, .. }
        | Rel::Limit { input, .. }
        | Rel::With { body: input, .. } => output_keys(input, is_locked),
        Rel::Lock { input, .. } => output_keys(input, true),
        Rel::Project { input, exprs } => {
            let keys = output_keys(input, is_locked);
            for KeyColumn { column, .. } in &keys {
                if !exprs.iter().any(|(_, output)| output.id == column.id) {
                    exprs.push((Expr::Column(column.id, column.ty), column.clone()));
                }
            }
            keys
        }
        Rel::Join { left, right, .. } if is_locked => {
            let mut keys = output_keys(left, true);
            let mut others = output_keys(right, true);
            // A table that is joined with itself has no single current row.
            let tables = |keys: &[KeyColumn]| Vec::from_iter(keys.iter().map(|key| key.table));
            let (on_left, on_right) = (tables(&keys), tables(&others));
            keys.retain(|key| !on_right.contains(&key.table));
            others.retain(|key| !on_left.contains(&key.table));
            keys.append(&mut others);
            keys
        }
        Rel::Join { .. }
        | Rel::Unit
        | Rel::Virtual { .. }
        | Rel::Values { .. }
        | Rel::FunctionScan { .. }
        | Rel::ProjectSet { .. }
        | Rel::Aggregate { .. }
        | Rel::Window { .. }
        | Rel::Distinct { .. }
        | Rel::SetOp { .. }
        | Rel::CteRef { .. } => Vec::new(),
    })
}

impl Binder<'_> {
    /// Binds the query of DECLARE.
    pub(crate) fn cursor_query(&mut self, query: &Tree<Query>) -> Result<BoundQuery, SqlError> {
        let mut bound = self.query(query)?;
        let mut output = bound.output.to_vec();
        for key in output_keys(&mut bound.rel, false) {
            output.push(OutputColumn {
                domain: None,
                name: Arc::from(""),
                ty: key.column.ty,
                collation: key.column.collation,
                origin: Some((key.table, position_number(key.position)?)),
            });
            bound.columns.push(key.column);
        }
        bound.output = output.into();
        Ok(bound)
    }

    /// The condition that a row with this key is the one that `cursor` is on. The cursor is looked up when the
    /// statement runs, so a prepared statement follows it.
    pub(crate) fn current_of(&mut self, cursor: &Ident, key: &TableKey) -> Result<Expr, SqlError> {
        let constant = |value, ty| Expr::Const(value, PgType::new(ty));
        let table = key.table.oid;
        let name = match self.variable_at(char_position(cursor.span.start), &cursor.value) {
            Some((variable, _)) if variable.ty().oid == Oid::REFCURSOR => {
                self.converted(variable, DeclaredType::plain(Oid::TEXT))?
            }
            _ => constant(Datum::text(cursor.value.as_str()), Oid::TEXT),
        };
        let mut is_current = |position: usize, column: Expr, default: Datum| {
            let ty = column.ty();
            let args = vec![
                name.clone(),
                constant(Datum::Oid(table), Oid::OID),
                constant(Datum::Int2(position_number(position)?), Oid::INT2),
                Expr::Const(default, ty),
            ];
            let current = self.internal_call("pontoon_cursor_key", args, ty)?;
            self.compare("=", column, current, 0)
        };
        // A cursor over one table has no `tableoid`, which follows the table's columns in a scanned row.
        let same_table = is_current(key.table.columns.len(), key.table_oid(), Datum::Oid(table))?;
        let same_key = key.over_stored_key(|columns| {
            let columns = columns.into_iter();
            let equal = columns.map(|(position, column)| is_current(position, column, Datum::Null));
            Ok(Expr::And(equal.collect::<Result<_, _>>()?))
        })?;
        Ok(Expr::And(vec![same_table, same_key]))
    }
}
