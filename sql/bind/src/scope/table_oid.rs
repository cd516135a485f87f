//! The system column `tableoid`: which table a row comes from.
//!
//! A scan in FROM that has columns reserves a column id for it. If the column is referenced, it is projected
//! as a constant directly above the scan. The constant cannot replace the reference itself, because it must
//! be NULL in the unmatched rows of an outer join.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use pontoon_types::{Datum, Oid, PgType};

use super::names::NamedColumn;
use crate::analysis::walk::every_rel_mut;
use crate::context::Binder;
use crate::tree::{ColId, Column, Expr, Rel};

/// The name of the column.
pub(crate) const TABLEOID: &str = "tableoid";
/// Its attnum.
const ATTNUM: i16 = -6;

/// The column in a scope, and whether it is referenced.
#[derive(Clone, Debug)]
pub(crate) struct TableOid {
    pub(crate) column: NamedColumn,
    /// Shared with the column's [`Reserved`] entry; `None` if nothing is reserved.
    used: Option<Arc<AtomicBool>>,
}

impl TableOid {
    /// A plain constant, for a table that is never NULL-extended.
    pub(crate) fn constant(table: Oid) -> Self {
        Self::new(
            Expr::Const(Datum::Oid(table), PgType::new(Oid::OID)),
            table,
            None,
        )
    }

    /// An existing column that holds each row's table OID, as a scan of a table with its partitions or
    /// inheriting tables produces it.
    pub(crate) fn of_column(column: &Column, table: Oid) -> Self {
        Self::new(Expr::Column(column.id, column.ty), table, None)
    }

    fn new(expr: Expr, table: Oid, used: Option<Arc<AtomicBool>>) -> Self {
        let column = NamedColumn {
            name: Arc::from(TABLEOID),
            expr,
            origin: Some((table, ATTNUM)),
            watch: None,
        };
        Self { column, used }
    }

    /// Marks the column as referenced.
    pub(crate) fn mark_used(&self) {
        if let Some(used) = &self.used {
            used.store(true, Ordering::Relaxed);
        }
    }
}

/// A reserved `tableoid` column.
#[derive(Debug)]
struct Reserved {
    column: Column,
    table: Oid,
    /// The first column of the scan, which identifies the scan.
    first: ColId,
    used: Arc<AtomicBool>,
}

/// The `tableoid` columns reserved for one statement.
#[derive(Debug, Default)]
pub(crate) struct TableOids(Vec<Reserved>);

impl TableOids {
    /// Reserves `column` for the scan whose first column is `first`.
    pub(crate) fn reserve(&mut self, column: Column, table: Oid, first: ColId) -> TableOid {
        let used = Arc::new(AtomicBool::new(false));
        let expr = Expr::Column(column.id, column.ty);
        self.0.push(Reserved {
            column,
            table,
            first,
            used: Arc::clone(&used),
        });
        TableOid::new(expr, table, Some(used))
    }

    /// Projects the referenced `tableoid` columns above their scans.
    pub(crate) fn add_reserved_columns(&mut self, rel: &mut Rel) {
        self.0.retain(|r| r.used.load(Ordering::Relaxed));
        if self.0.is_empty() {
            return;
        }
        every_rel_mut(rel, &mut |rel| {
            let (Rel::Scan { columns, .. } | Rel::Virtual { columns, .. }) = rel else {
                return true;
            };
            let first = columns.first().map(|(_, c)| c.id);
            if let Some(reserved) = self.0.iter().find(|r| Some(r.first) == first) {
                let mut exprs: Vec<(Expr, Column)> = columns
                    .iter()
                    .map(|(_, c)| (Expr::Column(c.id, c.ty), c.clone()))
                    .collect();
                let oid = Expr::Const(Datum::Oid(reserved.table), PgType::new(Oid::OID));
                exprs.push((oid, reserved.column.clone()));
                *rel = Rel::Project {
                    input: Box::new(std::mem::replace(rel, Rel::Unit)),
                    exprs,
                };
            }
            false
        });
    }
}

impl Binder<'_> {
    /// The output that `rel` will have with the `tableoid` columns that are referenced so far.
    pub(crate) fn output_with_table_oids(&self, rel: &Rel) -> Vec<Column> {
        let mut columns = rel.output();
        for reserved in self
            .table_oids
            .0
            .iter()
            .filter(|r| r.used.load(Ordering::Relaxed))
        {
            if columns.iter().any(|column| column.id == reserved.first) {
                columns.push(reserved.column.clone());
            }
        }
        columns
    }
}
