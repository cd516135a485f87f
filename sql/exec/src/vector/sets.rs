//! DISTINCT and the set operations, batch by batch.
//!
//! DataFusion removes duplicates if the bytes of all columns compare as in PostgreSQL. Other types, DISTINCT
//! ON, INTERSECT and EXCEPT stream through a [`RowFilter`], a hash table of the rows seen, so memory grows
//! only with the number of distinct rows.

use std::sync::Arc;

use arrow::array::{BooleanArray, RecordBatch, RecordBatchOptions};
use arrow::compute::filter_record_batch;
use datafusion::execution::SendableRecordBatchStream;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use futures::StreamExt;
use futures::stream::try_unfold;
use pontoon_base::error::SqlError;
use pontoon_base::scheduling;
use pontoon_bind::tree::{Column, Expr, SetOp};

use super::custom::{CustomExec, schema_of};
use super::lower::{Lowered, compares_natively};
use super::sort::distinct;
use super::stream::rows_of;
use crate::error::{from_arrow, from_datafusion, into_datafusion};
use crate::rows::{Executor, RowFilter, Slots, Values};

/// UNION, INTERSECT or EXCEPT of two sides, with `columns` as its result.
pub(super) fn set_operation(
    executor: &Arc<Executor>,
    columns: &[Column],
    op: SetOp,
    all: bool,
    [left, right]: [Lowered; 2],
) -> Result<Lowered, SqlError> {
    match op {
        SetOp::Union if all => Ok(append(columns, vec![left, right])),
        SetOp::Union => distinct_rows(executor, append(columns, vec![left, right])),
        SetOp::Intersect | SetOp::Except => {
            let row_filter = RowFilter::of(op, all, columns);
            let positions = (0..columns.len()).collect();
            let left = append(columns, vec![left]);
            Ok(filter_rows(
                executor,
                row_filter,
                positions,
                left,
                Some(right),
            ))
        }
    }
}

/// Removes duplicate rows.
pub(super) fn distinct_rows(executor: &Arc<Executor>, below: Lowered) -> Result<Lowered, SqlError> {
    let is_plain = |column: &Column| compares_natively(column.ty);
    // DataFusion cannot group by no columns.
    if !below.columns.is_empty() && below.columns.iter().all(is_plain) {
        return distinct(below);
    }
    let positions = (0..below.columns.len()).collect();
    Ok(distinct_on(executor, below, positions))
}

/// Where the keys of a DISTINCT ON are among `columns`, if all of them are columns.
pub(super) fn key_positions(on: &[Expr], columns: &[Column]) -> Option<Vec<usize>> {
    let slots = Slots::new(columns);
    on.iter()
        .map(|key| match key {
            Expr::Column(id, _) => slots.get(*id),
            _ => None,
        })
        .collect()
}

/// The first of the rows that are equal at `positions`, in the order of the input.
pub(super) fn distinct_on(
    executor: &Arc<Executor>,
    below: Lowered,
    positions: Vec<usize>,
) -> Lowered {
    let keys: Vec<Column> = positions
        .iter()
        .filter_map(|&at| below.columns.get(at).cloned())
        .collect();
    filter_rows(executor, RowFilter::distinct(&keys), positions, below, None)
}

/// The rows of all `inputs`, one after the other, as `columns`.
pub(super) fn append(columns: &[Column], inputs: Vec<Lowered>) -> Lowered {
    let schema = schema_of(columns);
    let output_schema = Arc::clone(&schema);
    let start = move |streams: Vec<SendableRecordBatchStream>| {
        let schema = Arc::clone(&output_schema);
        let batches = futures::stream::iter(streams).flatten().map(move |batch| {
            let batch = batch?;
            let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
            RecordBatch::try_new_with_options(
                Arc::clone(&schema),
                batch.columns().to_vec(),
                &options,
            )
            .map_err(|e| into_datafusion(from_arrow(e)))
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(
            Arc::clone(&output_schema),
            batches,
        )) as _)
    };
    let inputs = inputs.into_iter().map(|input| input.exec).collect();
    Lowered {
        exec: CustomExec::plan("append", schema, inputs, Arc::new(start)),
        columns: columns.to_vec(),
    }
}

/// The rows of `left` that `row_filter` keeps, judged by their values at `positions`. For INTERSECT and
/// EXCEPT, the filter first counts how often each row occurs in `right`.
fn filter_rows(
    executor: &Arc<Executor>,
    row_filter: RowFilter,
    positions: Vec<usize>,
    left: Lowered,
    right: Option<Lowered>,
) -> Lowered {
    let schema = left.exec.schema();
    let (executor, output_schema) = (Arc::clone(executor), Arc::clone(&schema));
    let start = move |streams: Vec<SendableRecordBatchStream>| {
        let mut streams = streams.into_iter();
        let state = FilterState {
            executor: Arc::clone(&executor),
            row_filter: row_filter.clone(),
            positions: positions.clone(),
            left: streams.next(),
            right: streams.next(),
            keys_reserved: 0,
        };
        let batches = try_unfold(state, |mut state| async move {
            let batch = state.next().await.map_err(into_datafusion)?;
            Ok(batch.map(|batch| (batch, state)))
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(
            Arc::clone(&output_schema),
            batches,
        )) as _)
    };
    let inputs = [Some(left.exec), right.map(|right| right.exec)];
    let inputs = inputs.into_iter().flatten().collect();
    Lowered {
        exec: CustomExec::plan("row filter", schema, inputs, Arc::new(start)),
        columns: left.columns,
    }
}

struct FilterState {
    executor: Arc<Executor>,
    row_filter: RowFilter,
    positions: Vec<usize>,
    /// Each side is dropped when exhausted, which frees its operators' memory.
    left: Option<SendableRecordBatchStream>,
    right: Option<SendableRecordBatchStream>,
    /// How many keys of `row_filter` already count against the statement's memory limit.
    keys_reserved: usize,
}

impl FilterState {
    async fn next(&mut self) -> Result<Option<RecordBatch>, SqlError> {
        while let Some(batch) = next_batch(&self.executor, &mut self.right).await? {
            let rows = self.key_values(&batch)?;
            self.row_filter.count_right(&rows)?;
            self.reserve_new_keys()?;
        }
        while let Some(batch) = next_batch(&self.executor, &mut self.left).await? {
            let rows = self.key_values(&batch)?;
            let mask: Result<Vec<bool>, _> =
                rows.iter().map(|row| self.row_filter.keeps(row)).collect();
            let mask = BooleanArray::from(mask?);
            self.reserve_new_keys()?;
            if mask.true_count() > 0 {
                let kept = filter_record_batch(&batch, &mask).map_err(from_arrow)?;
                return Ok(Some(kept));
            }
        }
        Ok(None)
    }

    fn key_values(&self, batch: &RecordBatch) -> Result<Vec<Values>, SqlError> {
        let keys = batch.project(&self.positions).map_err(from_arrow)?;
        let mut rows = Vec::with_capacity(batch.num_rows());
        rows_of(
            keys.columns(),
            batch.num_rows(),
            self.row_filter.columns(),
            &mut rows,
        )?;
        Ok(rows)
    }

    fn reserve_new_keys(&mut self) -> Result<(), SqlError> {
        let before = std::mem::replace(&mut self.keys_reserved, self.row_filter.key_count());
        self.executor
            .reserve_rows(self.keys_reserved - before, self.positions.len())
    }
}

async fn next_batch(
    executor: &Executor,
    side: &mut Option<SendableRecordBatchStream>,
) -> Result<Option<RecordBatch>, SqlError> {
    scheduling::yield_if_long().await;
    executor.cx.eval.check_cancelled()?;
    let Some(stream) = side else {
        return Ok(None);
    };
    let batch = stream.next().await.transpose().map_err(from_datafusion)?;
    if batch.is_none() {
        *side = None;
    }
    Ok(batch)
}
