//! Runs a plan through DataFusion and streams its result batches, for a client or as the source of a write.

use std::sync::Arc;

use arrow::array::ArrayRef;
use datafusion::execution::SendableRecordBatchStream;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use pontoon_base::error::SqlError;
use pontoon_base::{memory_limit, scheduling};
use pontoon_bind::tree::Column;
use pontoon_plan::node::Plan;
use pontoon_plan::result::{RowBatch, RowSource};
use pontoon_types::Datum;
use pontoon_types::arrow::{datum_at, value_offsets};

use super::lower::lower;
use crate::error::from_datafusion;
use crate::query::column_positions;
use crate::remote::is_lost;
use crate::rows::{Executor, Slots};

/// Starts a plan and streams its `wanted` columns. If a plan fragment on another node is lost before the
/// first batch is produced, the whole plan is retried on this node at the same snapshot.
pub async fn stream(
    executor: &Arc<Executor>,
    plan: &Arc<Plan>,
    wanted: &[Column],
) -> Result<Box<dyn RowSource>, SqlError> {
    scheduling::move_to_pool().await;
    let mut batches = match Batches::start(executor, plan, wanted).await {
        Err(error) if is_lost(&error) => {
            return retry_locally(executor, plan, wanted, &error).await;
        }
        started => started?,
    };
    if executor.cx.node_resources.sql_peers().is_none() || !executor.cx.distribute {
        return Ok(Box::new(batches));
    }
    Ok(match batches.next().await {
        Err(error) if is_lost(&error) => {
            return retry_locally(executor, plan, wanted, &error).await;
        }
        first => Box::new(StartedStream {
            first: Some(first),
            rest: batches,
        }),
    })
}

/// Starts a plan with distribution disabled.
async fn retry_locally(
    executor: &Executor,
    plan: &Arc<Plan>,
    wanted: &[Column],
    error: &SqlError,
) -> Result<Box<dyn RowSource>, SqlError> {
    tracing::debug!(%error, "retrying the query without distribution");
    let started = Batches::start(&executor.undistributed(), plan, wanted).await?;
    Ok(Box::new(started))
}

/// A stream with its first batch prefetched.
struct StartedStream {
    first: Option<Result<Option<RowBatch>, SqlError>>,
    rest: Batches,
}

impl RowSource for StartedStream {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<RowBatch>, SqlError>> {
        match self.first.take() {
            Some(first) => async move { first }.boxed(),
            None => self.rest.next(),
        }
    }
}

/// The result of a running DataFusion plan.
struct Batches {
    stream: SendableRecordBatchStream,
    /// For each result column, its position in the stream's batches.
    order: Vec<usize>,
    executor: Arc<Executor>,
}

impl Batches {
    async fn start(
        executor: &Arc<Executor>,
        plan: &Plan,
        wanted: &[Column],
    ) -> Result<Self, SqlError> {
        let lowered = lower(executor, plan).await?;
        let order = column_positions(&Slots::new(&lowered.columns), wanted)?;
        let stream = lowered
            .exec
            .execute(0, executor.cx.node_resources.task_context())
            .map_err(from_datafusion)?;
        Ok(Self {
            stream,
            order,
            executor: Arc::clone(executor),
        })
    }
}

impl RowSource for Batches {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<RowBatch>, SqlError>> {
        async move {
            loop {
                self.executor.cx.eval.check_cancelled()?;
                scheduling::move_to_pool().await;
                let Some(batch) = self.stream.next().await else {
                    return Ok(None);
                };
                let batch = batch.map_err(from_datafusion)?;
                if batch.num_rows() == 0 {
                    continue;
                }
                let columns = self
                    .order
                    .iter()
                    .map(|i| batch.columns().get(*i).cloned())
                    .collect::<Option<Vec<_>>>()
                    .ok_or_else(|| SqlError::internal("a batch lacks a column"))?;
                return Ok(Some(RowBatch::Columns {
                    columns,
                    rows: batch.num_rows(),
                }));
            }
        }
        .boxed()
    }
}

/// Converts columns to rows and appends them to `out`.
pub fn rows_of(
    columns: &[ArrayRef],
    rows: usize,
    types: &[Column],
    out: &mut Vec<Vec<Datum>>,
) -> Result<(), SqlError> {
    let offsets = columns.iter().filter_map(value_offsets);
    memory_limit::track_allocation(offsets.flat_map(|offsets| offsets.lengths()).sum())?;
    for i in 0..rows {
        let row = columns.iter().zip(types);
        let row = row.map(|(array, column)| datum_at(array.as_ref(), i, column.ty.oid));
        memory_limit::push_row(out, row.collect())?;
    }
    Ok(())
}
