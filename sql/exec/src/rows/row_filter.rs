//! A hash-based row filter for DISTINCT and the set operations.
//!
//! It stores one key per distinct row, not the rows. The row-at-a-time and the vectorized engine both use it.

use std::collections::{HashMap, HashSet};

use pontoon_base::error::SqlError;
use pontoon_base::interrupt::InterruptCounter;
use pontoon_base::memory_limit;
use pontoon_bind::tree::{Column, SetOp};
use pontoon_types::Datum;

use super::Values;
use super::order::append_group_key;

/// Encodes a row as an equality key.
pub(super) fn row_key(row: &[Datum], columns: &[Column]) -> Result<Vec<u8>, SqlError> {
    let mut key = Vec::with_capacity(row.len() * 9);
    for (value, column) in row.iter().zip(columns) {
        append_group_key(value, column.ty.oid, &mut key);
    }
    memory_limit::track_allocation(key.len())?;
    Ok(key)
}

/// The state of one DISTINCT or set operation.
#[derive(Clone)]
pub struct RowFilter {
    op: SetOp,
    all: bool,
    columns: Vec<Column>,
    /// Right-side row count per key. With ALL, each match decrements it.
    right: HashMap<Vec<u8>, usize>,
    /// Without ALL, the keys of the rows returned so far.
    kept: HashSet<Vec<u8>>,
}

impl RowFilter {
    /// A filter for a set operation. UNION filters both sides; the others count the right side first and
    /// filter the left.
    pub fn of(op: SetOp, all: bool, columns: &[Column]) -> Self {
        Self {
            op,
            all,
            columns: columns.to_vec(),
            right: HashMap::new(),
            kept: HashSet::new(),
        }
    }

    /// A filter that keeps the first of equal rows.
    pub fn distinct(columns: &[Column]) -> Self {
        Self::of(SetOp::Union, false, columns)
    }

    /// The columns of the rows that it takes.
    pub fn columns(&self) -> &[Column] {
        &self.columns
    }

    /// How many keys it holds.
    pub fn key_count(&self) -> usize {
        self.right.len() + self.kept.len()
    }

    /// Counts rows of the right side.
    pub fn count_right(&mut self, rows: &[Values]) -> Result<(), SqlError> {
        let mut steps = InterruptCounter::default();
        for row in rows {
            steps.step()?;
            *self.right.entry(row_key(row, &self.columns)?).or_default() += 1;
        }
        Ok(())
    }

    /// Returns the rows that belong to the result.
    pub fn filter_rows(&mut self, rows: Vec<Values>) -> Result<Vec<Values>, SqlError> {
        let (mut kept, mut steps) = (Vec::new(), InterruptCounter::default());
        for row in rows {
            steps.step()?;
            if self.keeps(&row)? {
                memory_limit::push_row(&mut kept, row)?;
            }
        }
        Ok(kept)
    }

    /// Whether the next row belongs to the result.
    pub fn keeps(&mut self, row: &[Datum]) -> Result<bool, SqlError> {
        let key = row_key(row, &self.columns)?;
        let is_matched = match self.right.get_mut(&key) {
            None | Some(0) => false,
            Some(count) => {
                *count -= usize::from(self.all);
                true
            }
        };
        Ok(is_matched == (self.op == SetOp::Intersect) && (self.all || self.kept.insert(key)))
    }
}
