//! Statements compiled to key access: they never enter the planner or DataFusion.
//!
//! [`compile`] recognises, once for each bound statement, reads of rows by the whole primary key
//! or a unique index, inserts of VALUES, and updates and deletes by key; [`run`] executes them
//! with a handful of allocations. Everything is expressed in the bound tree's own expressions and
//! evaluated by [`pontoon_plan::eval`], so this path and the planned one share their semantics; the tests run
//! random statements on both.

pub(crate) mod compile;
pub(crate) mod run;

use std::sync::{Arc, OnceLock};

use pontoon_bind::tree::{BoundInsert, Column, Expr, OutputColumn, Returning};
use pontoon_catalog::desc::TableDesc;
use pontoon_catalog::table::layout::Layout;
use pontoon_plan::node::KeyAccess;

use crate::rows::Slots;

pub use compile::compile;
pub use run::run;

/// Rows of one table by key.
pub struct PointRead {
    table: Arc<TableDesc>,
    access: KeyAccess,
    /// Positions, in the table's descriptor, of the columns that are decoded.
    positions: Vec<usize>,
    /// Maps those columns to slots in the decoded row.
    slots: Slots,
    /// Residual conditions not enforced by the key access.
    filter: Vec<Expr>,
    /// That of `table`, from the first run on.
    layout: OnceLock<Arc<Layout>>,
}

/// A compiled statement.
pub enum PointPlan {
    /// SELECT by key.
    Select {
        /// The rows.
        read: PointRead,
        /// The select list.
        exprs: Vec<Expr>,
        /// Slots in the decoded row, if the select list has only plain columns.
        plain: Option<Vec<usize>>,
        /// The result columns.
        output: Arc<[OutputColumn]>,
        /// LIMIT, which references no columns.
        limit: Option<Expr>,
    },
    /// INSERT of rows of expressions.
    Insert {
        /// One expression for each of the statement's columns.
        rows: Vec<Vec<Expr>>,
        /// The statement (table, columns, RETURNING).
        insert: Arc<BoundInsert>,
    },
    /// UPDATE by key.
    Update {
        /// The rows.
        read: PointRead,
        /// Each assigned column's position in the table, and its new value over the decoded row.
        set: Vec<(usize, Expr)>,
        /// RETURNING over the decoded row and the new one.
        returning: Option<Returning>,
        /// The columns by which `returning` references the new row, each with its position in the table.
        returning_row: Vec<(usize, Column)>,
    },
    /// DELETE by key.
    Delete {
        /// The rows.
        read: PointRead,
        /// RETURNING over the decoded row.
        returning: Option<Returning>,
    },
}

impl PointPlan {
    /// The plan's key read; `None` for INSERT.
    pub fn read(&self) -> Option<&PointRead> {
        match self {
            Self::Select { read, .. } | Self::Update { read, .. } | Self::Delete { read, .. } => {
                Some(read)
            }
            Self::Insert { .. } => None,
        }
    }
}

impl PointRead {
    /// The table.
    pub fn table(&self) -> &Arc<TableDesc> {
        &self.table
    }
    /// Its keys.
    pub fn access(&self) -> &KeyAccess {
        &self.access
    }
    /// The remaining conditions.
    pub fn filter(&self) -> &[Expr] {
        &self.filter
    }
}
