//! The thread pool for *long* statements: those expected or found to compute long enough to delay the other
//! sessions of their thread. Plan fragments run here too. It is separate from the threads for Raft, leases
//! and inter-node traffic.
//!
//! [`LongThreads`] gives each runnable task a dedicated thread, and the operating system schedules them as it
//! does PostgreSQL's backends. A task that never yields, such as a join without matches, therefore blocks no
//! other task, unless `RUNNING_TASKS_MAX` tasks are running: further ones then queue. A waiting task holds no
//! thread. On Linux these threads have a lower priority than the rest of the process; other systems have
//! per-process priorities only.
//!
//! The pool is the blocking pool of a current-thread Tokio runtime. That runtime's own thread runs no
//! statements: it drives the timers, sockets and `tokio::spawn` tasks that statements create, so they
//! progress under any load. DataFusion's tasks are moved to the pool, so query execution stays there.

use std::cell::Cell;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Wake, Waker};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::runtime::{Builder, EnterGuard, Handle};
use tokio::sync::oneshot;

/// Maximum number of concurrently running tasks; others queue until a thread is free.
pub const RUNNING_TASKS_MAX: usize = 1_024;
/// Stack size of a thread that runs statements. Statement trees are cloned, evaluated and dropped
/// recursively, and may be as deep as `pontoon_parse::depth` allows. Only touched pages take memory.
pub const STACK_BYTES: usize = 32 << 20;
/// `nice` increment: a pool thread gets a third of the CPU time of a competing normal thread.
#[cfg(target_os = "linux")]
const NICE: i32 = 5;
/// Memory that a thread has allocated stays with it after other threads have freed it, until it collects its heap or
/// ends. Tasks wander over all idle threads, so a thread does the one or the other this often.
const COLLECT_EVERY: Duration = Duration::from_millis(50);

static COLLECT_HEAP: OnceLock<fn()> = OnceLock::new();

thread_local! {
    static COLLECTED_AT: Cell<Instant> = Cell::new(Instant::now());
}

/// Sets the function by which a thread returns its free memory to the allocator. Only the first call counts.
pub fn set_heap_collector(collect: fn()) {
    COLLECT_HEAP.get_or_init(|| collect);
}

fn collect_heap_if_due() {
    if let Some(collect) = COLLECT_HEAP.get()
        && COLLECTED_AT.get().elapsed() >= COLLECT_EVERY
    {
        collect();
        COLLECTED_AT.set(Instant::now());
    }
}

/// The thread pool for long statements.
pub struct LongThreads {
    runtime: Handle,
    /// Dropping it shuts the runtime down.
    _alive: oneshot::Sender<()>,
}

impl LongThreads {
    /// Starts the thread for timers and sockets; workers start on demand.
    ///
    /// # Errors
    /// The operating system is out of threads or file descriptors.
    pub fn start() -> io::Result<Arc<Self>> {
        let lower_priority = lowered_priority();
        let runtime = Builder::new_current_thread()
            .enable_all()
            .thread_name("pontoon-long")
            .thread_stack_size(STACK_BYTES)
            .max_blocking_threads(RUNNING_TASKS_MAX)
            .thread_keep_alive(COLLECT_EVERY)
            .on_thread_start(lower_priority)
            .build()?;
        let handle = runtime.handle().clone();
        let (alive, ended) = oneshot::channel::<()>();
        std::thread::Builder::new()
            .name("pontoon-events".to_owned())
            .spawn(move || {
                // The error means that the sender was dropped, which is the shutdown signal.
                let _ = runtime.block_on(ended);
                runtime.shutdown_background();
            })?;
        Ok(Arc::new(Self {
            runtime: handle,
            _alive: alive,
        }))
    }

    /// Makes `tokio::spawn` use the thread for timers and sockets, until the guard is dropped.
    pub fn enter(&self) -> EnterGuard<'_> {
        self.runtime.enter()
    }

    /// Runs a task on the pool.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let task = Arc::new(Task {
            future: Mutex::new(Some(Box::pin(task))),
            stage: AtomicU8::new(IDLE),
            runtime: self.runtime.clone(),
        });
        task.wake();
    }
}

/// The task waits.
const IDLE: u8 = 0;
/// A thread is polling the task.
const POLLED: u8 = 1;
/// The task needs a poll, by a new thread or by the one currently polling it.
const WOKEN: u8 = 2;

struct Task {
    /// `None` while a thread polls the future, and after the future has completed.
    future: Mutex<Option<Pin<Box<dyn Future<Output = ()> + Send>>>>,
    /// [`IDLE`], [`POLLED`] or [`WOKEN`]. Invariant: of all wakers only the one that finds [`IDLE`] starts a
    /// thread.
    stage: AtomicU8,
    runtime: Handle,
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        if self.stage.swap(WOKEN, Ordering::AcqRel) == IDLE {
            let runtime = self.runtime.clone();
            // A no-op during shutdown.
            drop(runtime.spawn_blocking(move || {
                self.run();
                collect_heap_if_due();
            }));
        }
    }
}

impl Task {
    /// Polls until the task waits or has ended.
    fn run(self: Arc<Self>) {
        let waker = Waker::from(Arc::clone(&self));
        let mut cx = Context::from_waker(&waker);
        loop {
            // A swap, not a store: its acquiring read makes the writes that preceded a wake visible.
            self.stage.swap(POLLED, Ordering::AcqRel);
            let Some(mut future) = self.future.lock().take() else {
                return;
            };
            if future.as_mut().poll(&mut cx).is_ready() {
                return;
            }
            *self.future.lock() = Some(future);
            let waits =
                self.stage
                    .compare_exchange(POLLED, IDLE, Ordering::AcqRel, Ordering::Acquire);
            if waits.is_ok() {
                return;
            }
        }
    }
}

/// Returns a callback that lowers its thread's priority below that of this function's caller. It sets an
/// absolute value: a new thread inherits the priority of its creator, which may be a pool thread, so
/// increments would add up.
#[cfg(target_os = "linux")]
fn lowered_priority() -> impl Fn() + Send + Sync + 'static {
    use rustix::process::{getpriority_process, setpriority_process};
    let lower = getpriority_process(None).map(|usual| usual.saturating_add(NICE));
    move || {
        if let Err(error) = lower.and_then(|lower| setpriority_process(None, lower)) {
            tracing::debug!(%error, "could not lower the priority of long-running statements");
        }
    }
}

/// Other systems have no per-thread priorities.
#[cfg(not(target_os = "linux"))]
fn lowered_priority() -> impl Fn() + Send + Sync + 'static {
    || {}
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;
    use std::sync::atomic::AtomicUsize;
    use std::time::Duration;

    use tokio::sync::mpsc;

    use super::*;

    #[test]
    fn tasks_that_never_yield_block_no_other_task() {
        let threads = LongThreads::start().unwrap();
        let count = std::thread::available_parallelism().unwrap().get() * 4;
        // Every task blocks its thread until all of them have one.
        let together = Arc::new(Barrier::new(count + 1));
        for _ in 0..count {
            let together = Arc::clone(&together);
            threads.spawn(async move {
                together.wait();
            });
        }
        together.wait();
    }

    #[test]
    fn concurrent_wakes_are_not_lost() {
        const ROUNDS: usize = 5_000;
        let threads = LongThreads::start().unwrap();
        let (done, ended) = std::sync::mpsc::channel();
        let (sender, mut receiver) = mpsc::channel::<usize>(1);
        let sum = Arc::new(AtomicUsize::new(0));
        let summed = Arc::clone(&sum);
        threads.spawn(async move {
            while let Some(number) = receiver.recv().await {
                summed.fetch_add(number, Ordering::Relaxed);
            }
            done.send(()).unwrap();
        });
        for _ in 0..4 {
            let sender = sender.clone();
            threads.spawn(async move {
                for number in 0..ROUNDS {
                    sender.send(number).await.unwrap();
                }
            });
        }
        drop(sender);
        ended.recv_timeout(Duration::from_secs(60)).unwrap();
        assert_eq!(sum.load(Ordering::Relaxed), 4 * ROUNDS * (ROUNDS - 1) / 2);
    }

    #[test]
    fn timers_fire_and_a_panic_ends_one_task_only() {
        let threads = LongThreads::start().unwrap();
        let (done, ended) = std::sync::mpsc::channel();
        threads.spawn(async { panic!("on purpose") });
        threads.spawn(async move {
            tokio::time::sleep(Duration::from_millis(1)).await;
            tokio::spawn(async move { done.send(()).unwrap() });
        });
        ended.recv_timeout(Duration::from_secs(60)).unwrap();
    }
}
