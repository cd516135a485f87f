//! [`TableStatistics`]: the result of sampling one table.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::column::ColumnStatistics;
use crate::desc::ColumnDesc;

/// The statistics of the rows under one storage id.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct TableStatistics {
    /// When the sample was taken, in microseconds since 1970.
    pub sampled_at: i64,
    /// The sample was taken in the background, not by ANALYZE.
    pub is_automatic: bool,
    /// The exact number of rows.
    pub rows: f64,
    /// The average size of a stored row.
    pub row_bytes: f64,
    /// By attnum.
    pub columns: BTreeMap<i16, Arc<ColumnStatistics>>,
    /// The b-trees, by index id.
    pub indexes: BTreeMap<u32, IndexStatistics>,
    /// The largest first. They are stored after the other fields, where earlier releases do not read.
    #[serde(skip)]
    pub groups: Vec<GroupStatistics>,
}

/// Two or more columns of a statistics object.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GroupStatistics {
    /// Attnums.
    pub columns: Vec<i16>,
    /// The share of the combinations of their distinct values that occurs; 1 for independent columns.
    pub occurring: f64,
}

/// The statistics of a b-tree.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct IndexStatistics {
    /// The share of the table's rows that it has.
    pub share: f64,
    /// The distinct values of the first two keys together, of the first three, and so on.
    pub prefix_distinct: Vec<f64>,
    /// For the keys that are expressions, by their number from 0.
    pub expressions: BTreeMap<usize, Arc<ColumnStatistics>>,
}

impl TableStatistics {
    /// The statistics of a column, unless its type has changed.
    pub fn column(&self, column: &ColumnDesc) -> Option<&Arc<ColumnStatistics>> {
        self.columns
            .get(&column.attnum)
            .filter(|found| found.ty == column.ty.oid)
    }
}
