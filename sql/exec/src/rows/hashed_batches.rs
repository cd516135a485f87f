//! [`HashedBatches`]: the hash table of a large lookup. It keeps DataFusion's batches, and converts only the rows
//! that a probe finds.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef};
use datafusion::common::hash_utils::{RandomState, create_hashes};
use pontoon_base::error::SqlError;
use pontoon_bind::tree::Column;
use pontoon_plan::node::{HashedLookup, JoinKey};
use pontoon_plan::result::RowBatch;
use pontoon_types::arrow::{build_array, datum_at};

use super::Values;
use super::env::Env;
use super::executor::Executor;
use crate::error::{from_arrow, from_datafusion};
use crate::vector;
use crate::vector::columns::Columns;
use crate::vector::evaluate::Evaluator;
use crate::vector::form::Form;

/// The memory of a row beside its values.
pub(super) const ENTRY_BYTES: usize = size_of::<Entry>() + 2 * size_of::<u32>();
/// Ends a chain.
const NO_ROW: u32 = u32::MAX;

struct Entry {
    hash: u32,
    /// The next row of the same bucket.
    next: u32,
}

#[derive(Default)]
pub(super) struct HashedBatches {
    /// Each with the number of its first row.
    batches: Vec<(usize, Vec<ArrayRef>)>,
    /// By the number of the row.
    entries: Vec<Entry>,
    /// The first row of each; their number is a power of two.
    buckets: Vec<u32>,
}

fn hashes_of(
    keys: &[ArrayRef],
    rows: usize,
) -> Result<impl Iterator<Item = u32> + use<>, SqlError> {
    let mut hashes = vec![0; rows];
    create_hashes(keys, &RandomState::default(), &mut hashes).map_err(from_datafusion)?;
    Ok(hashes.into_iter().map(|hash| (hash >> 32) as u32))
}

impl HashedBatches {
    /// Runs the plan for all rows; `None` if they exceed `bytes_max`.
    pub(super) async fn build(
        executor: &Executor,
        hashed: &HashedLookup,
        bytes_max: usize,
    ) -> Result<Option<Self>, SqlError> {
        let mut source = vector::stream(
            &executor.nested(),
            &Arc::new(hashed.all.clone()),
            &hashed.all.columns,
        )
        .await?;
        let evaluator = Evaluator::new(executor.cx.clone(), &hashed.all.columns, Vec::new());
        let (mut own, mut bytes) = (Self::default(), 0);
        while let Some(batch) = source.next().await? {
            let RowBatch::Columns {
                columns: arrays,
                rows,
            } = batch
            else {
                return Err(SqlError::internal("DataFusion returns columns"));
            };
            let sizes = arrays
                .iter()
                .map(|array| array.to_data().get_slice_memory_size());
            bytes += rows * ENTRY_BYTES + sizes.sum::<Result<usize, _>>().map_err(from_arrow)?;
            if bytes > bytes_max || own.entries.len() + rows >= NO_ROW as usize {
                return Ok(None);
            }
            let batch = Columns { arrays, rows };
            let key = |key: &JoinKey| {
                Form::for_join(key).apply(evaluator.array(&key.right, &batch)?, key.right.ty().oid)
            };
            let hashes = hashes_of(
                &hashed.keys.iter().map(key).collect::<Result<Vec<_>, _>>()?,
                rows,
            )?;
            own.batches.push((own.entries.len(), batch.arrays));
            own.entries
                .extend(hashes.map(|hash| Entry { hash, next: NO_ROW }));
        }
        own.link();
        Ok(Some(own))
    }

    /// Chains the rows of each bucket, in their order.
    fn link(&mut self) {
        self.buckets = vec![NO_ROW; self.entries.len().next_power_of_two()];
        let (mask, rows) = (
            self.buckets.len() - 1,
            u32::try_from(self.entries.len()).unwrap_or(NO_ROW),
        );
        for (entry, row) in self.entries.iter_mut().zip(0..rows).rev() {
            if let Some(first) = self.buckets.get_mut(entry.hash as usize & mask) {
                entry.next = std::mem::replace(first, row);
            }
        }
    }

    /// The rows whose keys have the same hash as those of the enclosing row `outer`.
    pub(super) fn candidates<'a>(
        &'a self,
        executor: &Executor,
        hashed: &'a HashedLookup,
        outer: &Env<'_>,
    ) -> Result<impl Iterator<Item = Values> + use<'a>, SqlError> {
        let key = |key: &JoinKey| {
            let (value, oid) = (executor.eval(&key.left, outer)?, key.left.ty().oid);
            Form::for_join(key).apply(build_array(oid, std::iter::once(&value))?, oid)
        };
        let hash = hashes_of(
            &hashed.keys.iter().map(key).collect::<Result<Vec<_>, _>>()?,
            1,
        )?
        .next()
        .unwrap_or_default();
        let entry = |row: u32| Some((row as usize, self.entries.get(row as usize)?));
        let first = self
            .buckets
            .get(hash as usize & (self.buckets.len() - 1))
            .copied()
            .and_then(entry);
        let chain = std::iter::successors(first, move |(_, own)| entry(own.next));
        Ok(chain
            .filter(move |(_, own)| own.hash == hash)
            .filter_map(|(row, _)| self.row(row, &hashed.all.columns)))
    }

    fn row(&self, row: usize, columns: &[Column]) -> Option<Values> {
        let (first, arrays) = self.batches.get(
            self.batches
                .partition_point(|(first, _)| *first <= row)
                .checked_sub(1)?,
        )?;
        Some(
            arrays
                .iter()
                .zip(columns)
                .map(|(array, column)| datum_at(array.as_ref(), row - first, column.ty.oid))
                .collect(),
        )
    }
}
