//! Runs an operator of the row engine over DataFusion's batches.
//!
//! The operator's plan is copied with each input replaced by a synthetic CTE, which receives that input's
//! rows. A row-at-a-time operator runs once per input batch, and an aggregate consumes one batch at a time;
//! for others, all input is collected first.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use datafusion::common::Result as DfResult;
use datafusion::execution::SendableRecordBatchStream;
use futures::StreamExt;
use futures::stream::try_unfold;
use pontoon_base::error::SqlError;
use pontoon_bind::tree::Column;
use pontoon_plan::node::{Engine, Op, Plan};
use pontoon_types::Datum;
use pontoon_types::arrow::build_array;

use super::custom::{CustomExec, Operator, batch_with, partitions_of, schema_of, unordered};
use crate::error::{from_datafusion, into_datafusion};
use crate::rows::{Executor, Grouper, Values};
use crate::vector::batch_size::{BATCH_ROWS, next_batch_length};
use crate::vector::rows_of;

/// The input rows of the first run of an operator that may return many rows for each.
const FIRST_STEP_ROWS: usize = 16;

/// The id of the next synthetic CTE. The top bit sets these ids apart from those of the query's own CTEs.
static NEXT_INPUT: AtomicU32 = AtomicU32::new(0x8000_0000);

/// One input of a bridged operator.
pub(crate) struct Input {
    /// Id of the synthetic CTE.
    cte: u32,
    /// Where its rows come from.
    exec: Operator,
    columns: Vec<Column>,
}

impl Input {
    /// Replaces `input` with a reference to the rows of `exec`, which has its columns.
    pub(crate) fn replacing(input: &mut Plan, exec: Operator) -> Self {
        let cte = NEXT_INPUT.fetch_add(1, Ordering::Relaxed) | 0x8000_0000;
        let positions = (0..input.columns.len()).collect();
        (input.op, input.id, input.engine) = (
            Op::CteRef {
                cte,
                positions,
                is_batched: false,
                is_on_demand: false,
            },
            0,
            Engine::Rows,
        );
        Self {
            cte,
            exec,
            columns: input.columns.clone(),
        }
    }
}

/// Wraps a row engine operator. With `by_batch` it has one input, and runs once per batch of each partition of that.
/// Otherwise its inputs must have one partition.
pub(crate) fn bridge(
    executor: &Arc<Executor>,
    plan: Plan,
    inputs: Vec<Input>,
    by_batch: bool,
) -> Operator {
    let (execs, ctes): (Vec<_>, Vec<_>) = inputs
        .into_iter()
        .map(|i| (i.exec, (i.cte, i.columns)))
        .unzip();
    let (schema, partitions) = (
        schema_of(&plan.columns),
        execs.first().map_or(1, partitions_of),
    );
    debug_assert!(
        by_batch || partitions == 1,
        "an operator needs all its rows"
    );
    let multiplies = matches!(plan.op, Op::Join { .. } | Op::ProjectSet { .. });
    let (ctes, plan, executor) = (Arc::new(ctes), Arc::new(plan), Arc::clone(executor));
    Arc::new(CustomExec::new(
        "RowEngineExec",
        unordered(Arc::clone(&schema), partitions),
        execs.clone(),
        move |partition, context| {
            let running = Running {
                executor: if partitions > 1 {
                    executor.for_partition()
                } else {
                    Arc::clone(&executor)
                },
                plan: Arc::clone(&plan),
                input_ctes: Arc::clone(&ctes),
                streams: execs
                    .iter()
                    .map(|input| input.execute(partition, Arc::clone(&context)))
                    .collect::<DfResult<_>>()?,
                by_batch,
                started: false,
                unread: Vec::new().into_iter(),
                step: if multiplies {
                    FIRST_STEP_ROWS
                } else {
                    usize::MAX
                },
                out: Vec::new().into_iter(),
                schema: Arc::clone(&schema),
            };
            let batches = try_unfold(running, |mut running| async move {
                let batch = running.next().await.map_err(into_datafusion)?;
                Ok(batch.map(|b| (b, running)))
            });
            Ok(batches.boxed())
        },
    ))
}

/// The state of a bridged operator's output stream.
struct Running {
    executor: Arc<Executor>,
    plan: Arc<Plan>,
    /// The synthetic CTE's id and the columns for each of `streams`.
    input_ctes: Arc<Vec<(u32, Vec<Column>)>>,
    streams: Vec<SendableRecordBatchStream>,
    by_batch: bool,
    /// Without `by_batch`: the operator's single run has begun.
    started: bool,
    /// With `by_batch`: the rest of the last input batch, and how many of these rows the next run takes.
    unread: std::vec::IntoIter<Values>,
    step: usize,
    /// Result rows not yet emitted.
    out: std::vec::IntoIter<Values>,
    schema: SchemaRef,
}

impl Running {
    async fn next(&mut self) -> Result<Option<RecordBatch>, SqlError> {
        loop {
            let count = next_batch_length(self.out.as_slice(), BATCH_ROWS);
            let rows: Vec<Values> = self.out.by_ref().take(count).collect();
            if !rows.is_empty() {
                return batch_of(&rows, &self.plan.columns, &self.schema).map(Some);
            }
            if !self.more().await? {
                return Ok(None);
            }
        }
    }

    /// Runs the operator for the next input rows: as many as give about one batch. False at the end.
    async fn run_step(&mut self) -> Result<bool, SqlError> {
        let (Some(stream), Some((cte, columns))) =
            (self.streams.first_mut(), self.input_ctes.first())
        else {
            return Ok(false);
        };
        if self.unread.len() == 0 {
            let Some(batch) = stream.next().await else {
                return Ok(false);
            };
            let batch = batch.map_err(from_datafusion)?;
            let mut rows = Vec::with_capacity(batch.num_rows());
            rows_of(batch.columns(), batch.num_rows(), columns, &mut rows)?;
            self.unread = rows.into_iter();
        }
        let rows = Vec::from_iter(self.unread.by_ref().take(self.step));
        let taken = rows.len();
        self.executor.set_cte(*cte, rows);
        self.out = self.executor.run(&self.plan, None, None).await?.into_iter();
        let fitting = (taken * BATCH_ROWS).checked_div(self.out.len());
        self.step = fitting
            .unwrap_or(usize::MAX)
            .clamp(1, self.step.saturating_mul(8));
        Ok(true)
    }

    /// Computes more rows; false at the end.
    async fn more(&mut self) -> Result<bool, SqlError> {
        if self.by_batch {
            return self.run_step().await;
        }
        if std::mem::replace(&mut self.started, true) {
            return Ok(false);
        }
        if let (Op::Aggregate { .. }, [stream], [(_, columns)]) = (
            &self.plan.op,
            self.streams.as_mut_slice(),
            self.input_ctes.as_slice(),
        ) {
            // Aggregation consumes its input one batch at a time.
            let mut grouper = Grouper::new(&self.plan)?;
            while let Some(batch) = stream.next().await {
                let batch = batch.map_err(from_datafusion)?;
                let mut rows = Vec::with_capacity(batch.num_rows());
                rows_of(batch.columns(), batch.num_rows(), columns, &mut rows)?;
                grouper
                    .feed(&self.plan, &self.executor, &rows, None)
                    .await?;
            }
            self.out = grouper
                .finish(&self.plan, &self.executor.cx.eval)?
                .into_iter();
            return Ok(true);
        }
        for (stream, (cte, columns)) in self.streams.iter_mut().zip(self.input_ctes.iter()) {
            let mut rows = Vec::new();
            while let Some(batch) = stream.next().await {
                let batch = batch.map_err(from_datafusion)?;
                self.executor
                    .reserve_rows(batch.num_rows(), columns.len())?;
                rows_of(batch.columns(), batch.num_rows(), columns, &mut rows)?;
            }
            self.executor.set_cte(*cte, rows);
        }

        self.out = self.executor.run(&self.plan, None, None).await?.into_iter();
        Ok(true)
    }
}

/// A batch of rows.
fn batch_of(
    rows: &[Values],
    columns: &[Column],
    schema: &SchemaRef,
) -> Result<RecordBatch, SqlError> {
    let arrays = columns
        .iter()
        .enumerate()
        .map(|(i, column)| {
            let values = rows.iter().map(|row| row.get(i).unwrap_or(&Datum::Null));
            build_array(column.ty.oid, values)
        })
        .collect::<Result<Vec<_>, _>>()?;
    batch_with(schema, arrays, rows.len()).map_err(from_datafusion)
}
