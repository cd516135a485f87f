//! Runs the query of a cursor one row at a time, so that its volatile functions run as rows are fetched.

use futures::channel::{mpsc, oneshot};
use futures::future::{BoxFuture, Either, select};
use futures::{FutureExt, StreamExt};
use pontoon_base::error::SqlError;
use pontoon_base::scheduling;
use pontoon_plan::result::{RowBatch, RowSource};

use crate::context::ExecContext;
use crate::prepared::Executable;
use crate::query::project;
use crate::rows::{Executor, Pipeline};

/// Receives the next row, or `None` at the end.
type RowRequest = oneshot::Sender<Option<RowBatch>>;

struct OnDemandRows {
    /// Owns the pipeline and answers `requests`. `None` after an error or a cancel in the middle of a row.
    producer: Option<BoxFuture<'static, Result<(), SqlError>>>,
    requests: mpsc::UnboundedSender<RowRequest>,
}

/// The rows of a query, in the snapshot of the current statement and without the transaction's later writes.
pub fn rows_on_demand(
    executable: &Executable,
    mut cx: ExecContext,
) -> Result<Box<dyn RowSource>, SqlError> {
    executable.check_runnable(&cx.catalog, &*cx.eval)?;
    let (plan, wanted) = executable.plan(&cx)?;
    // A query starts again if it loses a fragment.
    (cx.reader, cx.distribute) = (Some(cx.snapshot()), false);
    // At most one request waits.
    let (requests, mut received) = mpsc::unbounded::<RowRequest>();
    let producer = async move {
        let executor = Executor::new(cx);
        let mut pipeline = Pipeline::new(&executor, &plan, None);
        while let Some(request) = received.next().await {
            let rows = pipeline.next_rows(1).await?;
            let rows = rows.map(|rows| project(rows, &plan.columns, &wanted));
            drop(request.send(rows.transpose()?.map(RowBatch::Rows)));
        }
        Ok(())
    };
    Ok(Box::new(OnDemandRows {
        producer: Some(producer.boxed()),
        requests,
    }))
}

fn has_failed() -> SqlError {
    SqlError::internal("a read of a query that has failed")
}

impl RowSource for OnDemandRows {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<RowBatch>, SqlError>> {
        async move {
            let producer = self.producer.take().ok_or_else(has_failed)?;
            let (request, answer) = oneshot::channel();
            self.requests
                .unbounded_send(request)
                .map_err(|_| has_failed())?;
            scheduling::move_to_pool().await;
            match select(producer, answer).await {
                Either::Left((ended, _)) => ended.map(|()| None),
                Either::Right((rows, producer)) => {
                    self.producer = Some(producer);
                    rows.map_err(|_| has_failed())
                }
            }
        }
        .boxed()
    }
}
