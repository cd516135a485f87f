//! Runs the tasks that DataFusion spawns for a parallel plan on the pool for long statements.
//!
//! Each runnable task gets a thread there, as a statement does, so one that never yields blocks no other query.
//! DataFusion's task itself only waits for the result, on the pool's thread for timers.
//!
//! Invariant: a statement's tasks run only while it waits for a batch. Between two batches its session may write,
//! or run another statement at another read timestamp, and no scan of a cursor must see that half done.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::future::{pending, poll_fn};
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::pin::pin;
use std::sync::{Arc, Once};
use std::task::{Context, Poll, Waker};

use datafusion::common::runtime::{JoinSetTracer, set_join_set_tracer};
use futures::FutureExt;
use futures::future::{BoxFuture, select};
use parking_lot::Mutex;
use pontoon_base::error::SqlError;
use pontoon_base::interrupt::{CancelHandle, Interrupts};
use pontoon_base::scheduling::{self, Place};
use pontoon_base::threads::LongThreads;
use tokio::sync::oneshot;

thread_local! {
    /// Set while this thread polls a parallel plan.
    static CURRENT: RefCell<Option<Workers>> = const { RefCell::new(None) };
    /// The group of the task that this thread polls, only for comparison.
    static ADMITTED_BY: Cell<*const TaskGroup> = const { Cell::new(std::ptr::null()) };
}

/// Pauses and resumes the tasks of one execution. They run until the first pause.
#[derive(Default)]
pub(crate) struct TaskGroup(Mutex<Gate>);

#[derive(Default)]
struct Gate {
    /// A call of [`TaskGroup::run_until`] is under way.
    is_driven: bool,
    is_paused: bool,
    /// The tasks that a thread is polling.
    running: usize,
    /// The tasks that wait for the end of the pause, and the statement that waits for its start.
    parked: Vec<Waker>,
    pausing: Option<Waker>,
    /// Interrupt the tasks so far.
    cancels: Vec<CancelHandle>,
    is_stopped: bool,
}

/// Pauses the group when dropped.
struct Driver<'a>(&'a TaskGroup);

impl Drop for Driver<'_> {
    fn drop(&mut self) {
        let mut gate = self.0.0.lock();
        (gate.is_driven, gate.is_paused) = (false, true);
    }
}

impl TaskGroup {
    /// Lets the tasks run until `work` has a result. Within another call or one of the tasks, it only awaits `work`.
    pub(crate) async fn run_until<T>(
        &self,
        work: impl Future<Output = Result<T, SqlError>>,
    ) -> Result<T, SqlError> {
        let driver = self.resume();
        let result = work.await?;
        if driver.map(drop).is_some() {
            poll_fn(|cx| {
                let mut gate = self.0.lock();
                gate.pausing = (gate.running > 0).then(|| cx.waker().clone());
                if gate.running > 0 {
                    Poll::Pending
                } else {
                    Poll::Ready(())
                }
            })
            .await;
        }
        Ok(result)
    }

    /// Ends its tasks, also later ones, although their operators may live on.
    pub(crate) fn stop(&self) {
        let mut gate = self.0.lock();
        gate.is_stopped = true;
        let cancels = std::mem::take(&mut gate.cancels);
        drop(gate);
        cancels.iter().for_each(CancelHandle::cancel);
    }

    /// The handle that ends a new task.
    fn enlist(&self) -> CancelHandle {
        let (cancel, mut gate) = (CancelHandle::default(), self.0.lock());
        if gate.is_stopped {
            cancel.cancel();
        }
        gate.cancels.retain(|own| !own.is_raised());
        gate.cancels.push(cancel.clone());
        cancel
    }

    fn resume(&self) -> Option<Driver<'_>> {
        let mut gate = self.0.lock();
        // A task may start a subquery just after the pause has begun. It would then wait for its own pause.
        if std::ptr::eq(ADMITTED_BY.get(), self) || std::mem::replace(&mut gate.is_driven, true) {
            return None;
        }
        gate.is_paused = false;
        let parked = std::mem::take(&mut gate.parked);
        drop(gate);
        parked.into_iter().for_each(Waker::wake);
        Some(Driver(self))
    }

    /// Polls a task, unless the group is paused. `poll` must not panic.
    fn admit<T>(
        &self,
        cx: &mut Context<'_>,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        {
            let mut gate = self.0.lock();
            if gate.is_paused {
                gate.parked.push(cx.waker().clone());
                return Poll::Pending;
            }
            gate.running += 1;
        }
        let outer = ADMITTED_BY.replace(self);
        let polled = poll(cx);
        ADMITTED_BY.set(outer);
        let mut gate = self.0.lock();
        gate.running -= 1;
        let is_last = gate.running == 0;
        gate.pausing
            .take_if(|_| is_last)
            .into_iter()
            .for_each(Waker::wake);
        polled
    }
}

/// Where the tasks of one execution run.
#[derive(Clone)]
pub(crate) struct Workers {
    group: Arc<TaskGroup>,
    threads: Arc<LongThreads>,
}

/// Restores [`CURRENT`] when dropped.
struct Restore(Option<Workers>);

impl Drop for Restore {
    fn drop(&mut self) {
        CURRENT.set(self.0.take());
    }
}

impl Workers {
    pub(crate) fn new(group: Arc<TaskGroup>, threads: Arc<LongThreads>) -> Self {
        static INSTALLED: Once = Once::new();
        INSTALLED.call_once(|| {
            if let Err(error) = set_join_set_tracer(&ToPool) {
                tracing::warn!(%error, "could not move the tasks of parallel queries to their pool");
            }
        });
        Self { group, threads }
    }

    /// Runs a task until its end, or until the returned handle or [`TaskGroup::stop`] ends it.
    pub(crate) fn spawn(&self, task: BoxFuture<'static, ()>) -> CancelHandle {
        // The session's own handle is cleared by its next statement, perhaps before this task checks it.
        let (workers, cancel) = (self.clone(), self.group.enlist());
        let interrupts = Interrupts {
            cancel: cancel.clone(),
            deadline: None,
        };
        self.threads.spawn(async move {
            let mut task = AssertUnwindSafe(task).catch_unwind();
            let mut poll = |cx: &mut Context<'_>| {
                workers.scope(|| scheduling::poll(Place::Pool, || task.poll_unpin(cx)).0)
            };
            let ended = poll_fn(|cx| interrupts.sync_scope(|| workers.group.admit(cx, &mut poll)));
            select(pin!(interrupts.cancel.raised()), ended).await;
        });
        cancel
    }

    /// Calls `body`, whose DataFusion tasks go to these workers.
    pub(crate) fn scope<T>(&self, body: impl FnOnce() -> T) -> T {
        let (_runtime, _restore) = (
            self.threads.enter(),
            Restore(CURRENT.replace(Some(self.clone()))),
        );
        body()
    }
}

type TaskResult = Box<dyn Any + Send>;

/// DataFusion's hook for the tasks that it spawns.
struct ToPool;

struct CancelOnDrop(CancelHandle);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

impl JoinSetTracer for ToPool {
    fn trace_future(&self, task: BoxFuture<'static, TaskResult>) -> BoxFuture<'static, TaskResult> {
        let Some(workers) = CURRENT.with_borrow(Clone::clone) else {
            return task;
        };
        let (done, result) = oneshot::channel();
        // The receiver is gone after an abort.
        let task = AssertUnwindSafe(task)
            .catch_unwind()
            .map(|ended| drop(done.send(ended)));
        let abort = CancelOnDrop(workers.spawn(task.boxed()));
        Box::pin(async move {
            let _abort = abort;
            match result.await {
                Ok(ended) => ended.unwrap_or_else(|panic| resume_unwind(panic)),
                // Its group is stopped or the pool is shutting down, so nothing awaits the result.
                Err(_) => pending().await,
            }
        })
    }

    fn trace_block(
        &self,
        task: Box<dyn FnOnce() -> TaskResult + Send>,
    ) -> Box<dyn FnOnce() -> TaskResult + Send> {
        task
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use datafusion::common::runtime::SpawnedTask;

    use super::*;

    #[test]
    fn a_task_that_runs_a_subquery_does_not_wait_for_itself() {
        let group = TaskGroup::default();
        let mut subquery = group.run_until(async { Ok(()) }).boxed();
        let polled = group.admit(&mut Context::from_waker(Waker::noop()), |cx| {
            subquery.poll_unpin(cx)
        });
        assert!(polled.is_ready());
    }

    #[tokio::test]
    async fn tasks_run_only_while_their_statement_waits_and_end_with_it() {
        let group = Arc::<TaskGroup>::default();
        let workers = Workers::new(Arc::clone(&group), LongThreads::start().unwrap());
        let (steps, (alive, ended)) = (Arc::new(AtomicUsize::new(0)), oneshot::channel::<()>());
        let counted = Arc::clone(&steps);
        let task = workers.scope(|| {
            SpawnedTask::spawn(async move {
                let _alive = alive;
                assert_eq!(std::thread::current().name(), Some("pontoon-long"));
                while counted.fetch_add(1, Ordering::Relaxed) < usize::MAX {
                    tokio::task::yield_now().await;
                }
            })
        });
        let mut seen = 0;
        for _ in 0..200 {
            let advanced = async {
                while steps.load(Ordering::Relaxed) == seen {
                    group.run_until(async { Ok(()) }).await?;
                    tokio::task::yield_now().await;
                }
                Ok(())
            };
            group.run_until(advanced).await.unwrap();
            seen = steps.load(Ordering::Relaxed);
            (0..20).for_each(|_| std::thread::yield_now());
            assert_eq!(steps.load(Ordering::Relaxed), seen);
        }
        drop(task);
        assert!(ended.await.is_err());
    }
}
