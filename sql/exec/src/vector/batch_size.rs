//! Limits batches by bytes, those of DataFusion's joins and sorts included.
//!
//! DataFusion limits batches by row count. A join copies a value once per match, so 8,192 rows that match one
//! 1 MB document take 8 GB. A join or a sort therefore starts only after its
//! row width is measured, over the whole build side and the first streamed batch.

use std::collections::HashMap;
use std::sync::Arc;

use arrow::array::RecordBatch;
use datafusion::common::Result;
use datafusion::execution::TaskContext;
use datafusion::execution::runtime_env::RuntimeEnv;
use datafusion::prelude::SessionConfig;
use futures::{StreamExt, TryStreamExt, stream};
use pontoon_base::memory_limit;
use pontoon_types::Datum;
use pontoon_types::arrow::value_offsets;

use super::operators::Batches;

/// Rows per batch; fewer if the rows are wide.
pub const BATCH_ROWS: usize = 8_192;
/// Byte limit for a batch of wide rows, with a large memory budget.
pub(super) const BATCH_BYTES: usize = 16 << 20;

/// Byte limit for a batch of wide rows.
#[inline]
pub fn batch_bytes() -> usize {
    memory_limit::scaled(BATCH_BYTES)
}

/// How many of `rows` make the next batch: at most `rows_max`, and about [`batch_bytes`]. A value that rows
/// share counts once per row, because the batch copies it for each.
pub fn next_batch_length<'a>(
    rows: impl IntoIterator<Item = &'a Vec<Datum>>,
    rows_max: usize,
) -> usize {
    let (mut bytes, bytes_max) = (0, batch_bytes());
    let fits = |row: &&Vec<Datum>| {
        let fits = bytes < bytes_max;
        bytes += row.iter().map(Datum::memory).sum::<usize>();
        fits
    };
    rows.into_iter().take(rows_max).take_while(fits).count()
}

/// The size of batches whose rows have up to this many bytes.
pub(super) fn rows_per_batch(row_bytes: usize) -> usize {
    (batch_bytes() / row_bytes.max(1)).clamp(1, BATCH_ROWS)
}

/// An upper bound of the bytes that the values of variable length take in one row.
pub(super) fn row_bytes_max(batch: &RecordBatch) -> usize {
    let longest = |column| value_offsets(column)?.lengths().max();
    batch.columns().iter().filter_map(longest).sum()
}

/// The memory of a batch's own values, without the rest of the buffers that it may be a slice of.
pub(crate) fn bytes_of(batch: &RecordBatch) -> usize {
    batch
        .columns()
        .iter()
        .map(|column| column.to_data().get_slice_memory_size().unwrap_or_default())
        .sum()
}

/// Reads ahead. Returns [`row_bytes_max`] of the first batch, and all batches.
pub(super) async fn with_first_batch(mut batches: Batches) -> Result<(usize, Batches)> {
    Ok(match batches.try_next().await? {
        Some(first) => (
            row_bytes_max(&first),
            stream::iter([Ok(first)]).chain(batches).boxed(),
        ),
        None => (0, stream::empty().boxed()),
    })
}

/// A context for operators. They take their batch size from its `config`.
pub(crate) fn context_with(
    config: SessionConfig,
    environment: Arc<RuntimeEnv>,
) -> Arc<TaskContext> {
    Arc::new(TaskContext::new(
        None,
        String::new(),
        config,
        HashMap::new(),
        HashMap::new(),
        HashMap::new(),
        HashMap::new(),
        environment,
    ))
}
