//! Operators over rows with equal keys: the first of them, all of them in one batch, or copies of one.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, BooleanArray, RecordBatch, UInt32Array};
use arrow::compute::{concat_batches, filter_record_batch, take_arrays};
use arrow::datatypes::{Int64Type, Schema};
use arrow::row::{OwnedRow, RowConverter, SortField};
use datafusion::common::Result;
use futures::stream::{self, try_unfold};
use futures::{StreamExt, TryStreamExt};
use pontoon_base::error::SqlError;
use pontoon_bind::tree::{Column, SetOp};

use super::custom::{CustomExec, Operator, batch_with};
use crate::error::{from_arrow, into_datafusion};
use crate::rows::{Executor, RowFilter};
use crate::vector::batch_size::{row_bytes_max, rows_per_batch};
use crate::vector::rows_of;

/// Finds where the keys change in sorted batches.
#[derive(Clone)]
pub(crate) struct RunStarts {
    /// The key columns, in a form for equality.
    positions: Vec<usize>,
    /// The keys of the last row so far. Without key columns they are `None`.
    last: Option<Option<OwnedRow>>,
    converter: Option<Arc<RowConverter>>,
}

impl RunStarts {
    pub(crate) fn new(positions: Vec<usize>) -> Self {
        Self {
            positions,
            last: None,
            converter: None,
        }
    }

    /// For each row of the next batch, whether it is the first of its run.
    pub(super) fn of(&mut self, batch: &RecordBatch) -> Result<Vec<bool>> {
        let keys = Vec::<ArrayRef>::from_iter(
            self.positions
                .iter()
                .filter_map(|at| batch.columns().get(*at).cloned()),
        );
        if keys.is_empty() {
            return Ok((0..batch.num_rows())
                .map(|_| self.last.replace(None).is_none())
                .collect());
        }
        let converter = match &mut self.converter {
            Some(converter) => converter,
            none => none.insert(Arc::new(RowConverter::new(
                keys.iter()
                    .map(|key| SortField::new(key.data_type().clone()))
                    .collect(),
            )?)),
        };
        let rows = converter.convert_columns(&keys)?;
        let mut previous = self.last.iter().flatten().map(OwnedRow::row).next();
        let starts = rows
            .iter()
            .map(|row| previous.replace(row) != Some(row))
            .collect();
        self.last = previous.map(|row| Some(row.owned()));
        Ok(starts)
    }
}

/// The first row of each run.
pub(crate) fn first_of_runs(input: Operator, starts: RunStarts) -> Operator {
    Arc::new(CustomExec::over(
        "UniqueExec",
        input.schema(),
        input,
        move |batches| {
            let mut starts = starts.clone();
            batches
                .map(move |batch| {
                    let batch = batch?;
                    Ok(filter_record_batch(&batch, &starts.of(&batch)?.into())?)
                })
                .boxed()
        },
    ))
}

/// The same rows in batches that divide no run.
pub(crate) fn whole_runs(input: Operator, starts: RunStarts) -> Operator {
    let schema = input.schema();
    Arc::new(CustomExec::over(
        "WholeRunsExec",
        input.schema(),
        input,
        move |batches| {
            let state = (
                batches.fuse(),
                starts.clone(),
                Vec::<RecordBatch>::new(),
                Arc::clone(&schema),
            );
            let whole = try_unfold(
                state,
                |(mut batches, mut starts, mut open, schema)| async move {
                    let mut next = Vec::new();
                    while next.is_empty()
                        && let Some(batch) = batches.try_next().await?
                    {
                        let end = starts
                            .of(&batch)?
                            .iter()
                            .rposition(|is_start| *is_start)
                            .unwrap_or(batch.num_rows());
                        open.push(batch.slice(0, end));
                        next.extend(
                            (end < batch.num_rows())
                                .then(|| batch.slice(end, batch.num_rows() - end)),
                        );
                    }
                    Ok(match open.is_empty() {
                        true => None,
                        false => Some((
                            concat_batches(&schema, &open)?,
                            (batches, starts, next, schema),
                        )),
                    })
                },
            );
            whole.boxed()
        },
    ))
}

/// The first of the rows that are equal in `keys`, which are at `positions`. It holds all distinct keys.
pub(crate) fn first_of_equal(
    executor: &Arc<Executor>,
    input: Operator,
    keys: Vec<Column>,
    positions: Vec<usize>,
) -> Operator {
    let executor = Arc::clone(executor);
    Arc::new(CustomExec::over(
        "HashUniqueExec",
        input.schema(),
        input,
        move |batches| {
            let (executor, positions, mut seen) = (
                Arc::clone(&executor),
                positions.clone(),
                RowFilter::distinct(&keys),
            );
            let mut new_rows = move |batch: RecordBatch| -> Result<RecordBatch, SqlError> {
                let mut rows = Vec::with_capacity(batch.num_rows());
                rows_of(
                    batch.project(&positions).map_err(from_arrow)?.columns(),
                    batch.num_rows(),
                    seen.columns(),
                    &mut rows,
                )?;
                let mask = BooleanArray::from(
                    rows.iter()
                        .map(|row| seen.keeps(row))
                        .collect::<Result<Vec<_>, _>>()?,
                );
                executor.reserve_rows(mask.true_count(), positions.len())?;
                filter_record_batch(&batch, &mask).map_err(from_arrow)
            };
            batches
                .map(move |batch| new_rows(batch?).map_err(into_datafusion))
                .boxed()
        },
    ))
}

/// The result of INTERSECT or EXCEPT from the distinct rows, whose last two columns count them on each side.
pub(crate) fn copies(input: Operator, op: SetOp, all: bool) -> Operator {
    let fields = input.schema().fields().clone();
    let schema = Arc::new(Schema::new(Vec::from_iter(
        fields.iter().take(fields.len().saturating_sub(2)).cloned(),
    )));
    let count = move |(left, right): (&i64, &i64)| match (op, all) {
        (SetOp::Except, true) => left - right,
        (SetOp::Except, false) => i64::from(*right == 0),
        (_, true) => *left.min(right),
        (_, false) => *left.min(right).min(&1),
    };
    Arc::new(CustomExec::over(
        "SetOpExec",
        Arc::clone(&schema),
        input,
        move |batches| {
            let schema = Arc::clone(&schema);
            let copied = batches.map_ok(move |batch| {
                let (schema, rows_max) =
                    (Arc::clone(&schema), rows_per_batch(row_bytes_max(&batch)));
                let mut columns = batch.columns().to_vec();
                let counts = match columns.split_off(schema.fields().len()).as_slice() {
                    [left, right] => Vec::from_iter(
                        left.as_primitive::<Int64Type>()
                            .values()
                            .iter()
                            .zip(right.as_primitive::<Int64Type>().values())
                            .map(count),
                    ),
                    _ => Vec::new(),
                };
                let mut rows = counts
                    .into_iter()
                    .zip(0_u32..)
                    .flat_map(|(count, row)| (0..count).map(move |_| row));
                let parts = std::iter::from_fn(move || {
                    Some(UInt32Array::from(Vec::from_iter(
                        rows.by_ref().take(rows_max),
                    )))
                    .filter(|part| !part.is_empty())
                });
                stream::iter(parts.map(move |part| {
                    batch_with(&schema, take_arrays(&columns, &part, None)?, part.len())
                }))
            });
            copied.try_flatten().boxed()
        },
    ))
}
