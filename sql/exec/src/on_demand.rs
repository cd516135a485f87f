//! [`OnDemandRows`]: the rows of a task that runs only while they are asked for, so that its effects alternate with
//! those of their reader.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use futures::FutureExt;
use parking_lot::Mutex;
use pontoon_base::error::SqlError;
use pontoon_base::memory_limit;
use pontoon_bind::tree::Column;
use pontoon_plan::node::Plan;

use crate::context::ExecContext;
use crate::prepared::Executable;
use crate::query::project;
use crate::rows::{Deep, Executor, Pipeline, Values};

#[derive(Default)]
struct Request {
    wanted: usize,
    rows: Vec<Values>,
}

/// Where the task of an [`OnDemandRows`] puts its rows.
#[derive(Clone, Default)]
pub(crate) struct Outlet(Arc<Mutex<Request>>);

impl Outlet {
    /// How many rows the reader waits for.
    fn missing(&self) -> usize {
        let request = self.0.lock();
        request.wanted.saturating_sub(request.rows.len())
    }

    /// Passes rows to the reader, and returns when it wants another.
    pub(crate) async fn send(
        &self,
        rows: impl IntoIterator<Item = Values>,
    ) -> Result<(), SqlError> {
        for row in rows {
            memory_limit::push_row(&mut self.0.lock().rows, row)?;
        }
        // The reader polls the task when it asks again, so no waker is needed.
        poll_fn(|_| match self.missing() {
            0 => Poll::Pending,
            _ => Poll::Ready(Ok(())),
        })
        .await
    }
}

enum Task<'a> {
    Paused(Deep<'a, Result<(), SqlError>>),
    Ended,
    /// A read has ended in an error or a cancel.
    Failed,
}

pub struct OnDemandRows<'a> {
    task: Task<'a>,
    outlet: Outlet,
}

impl<'a> OnDemandRows<'a> {
    /// The task starts with the first read.
    pub(crate) fn new<F>(task: impl FnOnce(Outlet) -> F) -> Self
    where
        F: Future<Output = Result<(), SqlError>> + Send + 'a,
    {
        let outlet = Outlet::default();
        Self {
            task: Task::Paused(Deep::new(task(outlet.clone()))),
            outlet,
        }
    }

    /// The next `wanted` rows; fewer only at the end.
    pub async fn take(&mut self, wanted: usize) -> Result<Vec<Values>, SqlError> {
        let outlet = &self.outlet;
        outlet.0.lock().wanted = wanted;
        self.task = match std::mem::replace(&mut self.task, Task::Failed) {
            Task::Failed => return Err(SqlError::internal("a read of rows that have failed")),
            Task::Paused(mut task) if outlet.missing() > 0 => {
                let has_ended = poll_fn(|cx| match task.poll_unpin(cx) {
                    Poll::Pending if outlet.missing() == 0 => Poll::Ready(Ok(false)),
                    polled => polled.map_ok(|()| true),
                });
                match has_ended.await? {
                    true => Task::Ended,
                    false => Task::Paused(task),
                }
            }
            other => other,
        };
        let rows = &mut outlet.0.lock().rows;
        let rest = rows.split_off(wanted.min(rows.len()));
        Ok(std::mem::replace(rows, rest))
    }
}

/// Sends the `wanted` columns of a plan's rows.
pub(crate) async fn send_rows(
    (plan, wanted): (Arc<Plan>, Vec<Column>),
    cx: ExecContext,
    outlet: Outlet,
) -> Result<(), SqlError> {
    let executor = Executor::new(cx);
    let mut pipeline = Pipeline::new(&executor, &plan, None);
    while let Some(rows) = pipeline.next_rows(outlet.missing()).await? {
        outlet.send(project(rows, &plan.columns, &wanted)?).await?;
    }
    Ok(())
}

/// The rows of a query, in the snapshot of the current statement and without the transaction's later writes.
pub fn rows_on_demand(
    executable: &Executable,
    mut cx: ExecContext,
) -> Result<OnDemandRows<'static>, SqlError> {
    executable.check_runnable(&cx.catalog, &*cx.eval)?;
    let planned = executable.plan(&cx)?;
    // A query starts again if it loses a fragment.
    (cx.reader, cx.distribute) = (Some(cx.snapshot()), false);
    Ok(OnDemandRows::new(|outlet| send_rows(planned, cx, outlet)))
}
