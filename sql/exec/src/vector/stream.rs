//! Runs a plan through DataFusion and streams its result batches, for a client or as the source of a write.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch};
use datafusion::execution::SendableRecordBatchStream;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use pontoon_base::admission::{self, Admission};
use pontoon_base::error::SqlError;
use pontoon_base::{memory_limit, scheduling};
use pontoon_bind::tree::Column;
use pontoon_plan::node::Plan;
use pontoon_plan::result::{RowBatch, RowSource};
use pontoon_types::Datum;
use pontoon_types::arrow::{datum_at, value_offsets};

use super::translate::operator_for;
use crate::error::from_datafusion;
use crate::rows::Executor;
use crate::stages::is_lost;

/// Starts a plan and streams its `wanted` columns. If a plan fragment on another node is lost before the
/// first batch is produced, the whole plan is retried on this node at the same snapshot.
pub async fn stream(
    executor: &Arc<Executor>,
    plan: &Arc<Plan>,
    wanted: &[Column],
) -> Result<Box<dyn RowSource>, SqlError> {
    let _admission = admit(executor).await?;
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

/// Waits for memory. A subquery runs on the admission of its statement, perhaps in another task.
async fn admit(executor: &Executor) -> Result<Admission, SqlError> {
    match executor.depth {
        0 => admission::admit().await,
        _ => Ok(Admission::default()),
    }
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
    executor: Arc<Executor>,
    is_started: bool,
}

impl Batches {
    async fn start(
        executor: &Arc<Executor>,
        plan: &Plan,
        wanted: &[Column],
    ) -> Result<Self, SqlError> {
        let started = async {
            let operator = operator_for(executor, plan, wanted).await?;
            executor.record_operators(&operator);
            operator
                .execute(0, executor.cx.node_resources.task_context())
                .map_err(from_datafusion)
        };
        Ok(Self {
            stream: executor.tasks().run_until(started).await?,
            executor: Arc::clone(executor),
            is_started: false,
        })
    }
}

impl RowSource for Batches {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<RowBatch>, SqlError>> {
        let Self {
            stream,
            executor,
            is_started,
        } = self;
        let next = executor.tasks().run_until(async {
            // The operators have their memory by the first batch, and the client may read the others slowly.
            let _admission = match std::mem::replace(is_started, true) {
                false => admit(executor).await?,
                true => Admission::default(),
            };
            loop {
                executor.cx.eval.check_cancelled()?;
                scheduling::move_to_pool().await;
                match stream
                    .next()
                    .await
                    .transpose()
                    .map_err(from_datafusion)?
                    .map(RecordBatch::into_parts)
                {
                    Some((_, _, 0)) => {}
                    parts => {
                        return Ok(
                            parts.map(|(_, columns, rows)| RowBatch::Columns { columns, rows })
                        );
                    }
                }
            }
        });
        next.boxed()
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
