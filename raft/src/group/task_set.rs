//! Runs the tasks of one core (the openraft instance of one replica) inside one tokio task.
//!
//! openraft runs a replica as half a dozen tasks that wake each other through channels: the main loop, the
//! I/O completion forwarder, the apply worker, timers. On a multi-threaded runtime each such wake-up unparks
//! another worker to steal the task, which costs more than the work itself when a single client waits for a
//! single entry. Here they are futures (*members*) of one task, so a proposal and its reply cost one wake-up
//! each.
//!
//! Members must not block, since that stalls the core. The state machine adapter moves slow work to the
//! blocking pool.
//!
//! While [`spawn_as_one_task`] polls `Raft::new`, [`spawn`] collects the futures in a thread-local instead of
//! starting them. After the poll they start together, as one [`TaskSet`].
//!
//! openraft does not report a panic of one of its tasks. Each task that a core starts, now or later, sets the
//! core's [`Panicked`] when it panics, and the host's supervisor reads that.
//!
//! Invariant (no wake-up is lost): the [`ReadySet`] holds a ready bit per member and a polling bit for the task.
//! A wake-up sets the member's bit, and wakes the task unless it is being polled. A poll clears the polling
//! bit and goes idle only if no ready bit is set; otherwise it loops or, after [`ROUNDS_MAX`], wakes itself
//! and yields.

use std::any::Any;
use std::cell::Cell;
use std::fmt;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, Wake, Waker, ready};

use futures::FutureExt;
use futures::future::BoxFuture;
use futures::task::AtomicWaker;
use tokio::sync::oneshot;
use tokio::task::{JoinError, JoinHandle};

/// Polling rounds before the task yields to the runtime.
const ROUNDS_MAX: usize = 16;

/// Maximum futures in one task; further ones are spawned separately.
const MEMBERS_MAX: usize = 32;

/// The task is being polled. The bits below are those of the members.
const POLLING: u64 = 1 << 63;

type Members = Vec<BoxFuture<'static, ()>>;

thread_local! {
    /// Collects the futures that are spawned while this thread constructs a core.
    static GATHERING: Cell<Option<Members>> = const { Cell::new(None) };
}

tokio::task_local! {
    /// The flag of the core that the current task belongs to. Tasks inherit it.
    static PANICKED: Panicked;
}

/// Whether a task of one openraft core has panicked. Clones share the flag.
#[derive(Clone, Debug, Default)]
pub(crate) struct Panicked(Arc<AtomicBool>);

impl Panicked {
    /// Whether a task has panicked.
    pub(crate) fn is_set(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }

    /// The flag of the core whose task is running; a new one outside of a core.
    fn inherited() -> Self {
        PANICKED.try_with(Self::clone).unwrap_or_default()
    }

    /// Runs a task of the core, and sets this flag if the task panics.
    async fn watch<F: Future>(self, task: F) -> F::Output {
        let _panic_guard = PanicFlagGuard(self.clone());
        PANICKED.scope(self, task).await
    }
}

/// Sets the flag if it is dropped during a panic.
struct PanicFlagGuard(Panicked);

impl Drop for PanicFlagGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.0.store(true, Ordering::Release);
        }
    }
}

/// Stops collecting futures on this thread when dropped, including on panic.
struct GatheringGuard;

impl Drop for GatheringGuard {
    fn drop(&mut self) {
        GATHERING.take();
    }
}

/// Runs a future that starts a core; what openraft spawns in one poll of it becomes one task, which is
/// started after that poll. `panicked` is set as soon as a task of the core has panicked.
pub(crate) async fn spawn_as_one_task<F: Future>(panicked: &Panicked, future: F) -> F::Output {
    let mut future = std::pin::pin!(PANICKED.scope(panicked.clone(), future));
    std::future::poll_fn(move |cx| {
        GATHERING.set(Some(Members::new()));
        let gathering = GatheringGuard;
        let polled = future.as_mut().poll(cx);
        let members = GATHERING.take().unwrap_or_default();
        drop(gathering);
        if !members.is_empty() {
            crate::shell::spawn_task(TaskSet::new(members));
        }
        polled
    })
    .await
}

/// Starts a task of openraft: as a member of the core that is being made on this thread, otherwise
/// as a task of its own.
pub(super) fn spawn<T>(future: impl Future<Output = T> + Send + 'static) -> TaskHandle<T>
where
    T: Send + 'static,
{
    let future = Panicked::inherited().watch(future);
    let mut members = match GATHERING.take() {
        Some(members) if members.len() < MEMBERS_MAX => members,
        others => {
            GATHERING.set(others);
            return TaskHandle::Standalone(tokio::spawn(future));
        }
    };
    let (sender, receiver) = oneshot::channel();
    let member = async move {
        let outcome = AssertUnwindSafe(future).catch_unwind().await;
        // The handle may have been dropped.
        let _ = sender.send(outcome);
    };
    members.push(member.boxed());
    GATHERING.set(Some(members));
    TaskHandle::Member(receiver)
}

/// Waits for a task of openraft. Dropping it does not stop the task.
pub(crate) enum TaskHandle<T> {
    Standalone(JoinHandle<T>),
    Member(oneshot::Receiver<Result<T, Box<dyn Any + Send>>>),
}

/// Why a task of openraft gave no result.
#[derive(Debug)]
pub(crate) enum TaskError {
    /// A separate tokio task has panicked or was cancelled.
    Standalone(JoinError),
    /// A member has panicked.
    Panicked,
    /// A member was dropped before it completed.
    Dropped,
}

impl fmt::Display for TaskError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Standalone(error) => error.fmt(f),
            Self::Panicked => f.write_str("task panicked"),
            Self::Dropped => f.write_str("task was dropped"),
        }
    }
}

impl TaskError {
    pub(super) fn is_panic(&self) -> bool {
        match self {
            Self::Standalone(error) => error.is_panic(),
            Self::Panicked => true,
            Self::Dropped => false,
        }
    }
}

impl<T> Future for TaskHandle<T> {
    type Output = Result<T, TaskError>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Poll::Ready(match self.get_mut() {
            Self::Standalone(handle) => {
                ready!(handle.poll_unpin(cx)).map_err(TaskError::Standalone)
            }
            Self::Member(receiver) => match ready!(receiver.poll_unpin(cx)) {
                Ok(outcome) => outcome.map_err(|_| TaskError::Panicked),
                Err(_) => Err(TaskError::Dropped),
            },
        })
    }
}

/// The members' ready bits and the task's waker.
struct ReadySet {
    state: AtomicU64,
    task: AtomicWaker,
}

/// Wakes one member.
struct MemberWaker {
    ready_set: Arc<ReadySet>,
    bit: u64,
}

impl Wake for MemberWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.ready_set.state.fetch_or(self.bit, Ordering::AcqRel) & POLLING == 0 {
            self.ready_set.task.wake();
        }
    }
}

struct Member {
    /// `None` once it has completed.
    future: Option<BoxFuture<'static, ()>>,
    waker: Waker,
    bit: u64,
}

impl Member {
    fn poll(&mut self) {
        let Some(future) = &mut self.future else {
            return;
        };
        let mut cx = Context::from_waker(&self.waker);
        if future.as_mut().poll(&mut cx).is_ready() {
            self.future = None;
        }
    }
}

/// The members of a core, as one future; ready when all of them are.
struct TaskSet {
    members: Vec<Member>,
    ready_set: Arc<ReadySet>,
}

impl TaskSet {
    fn new(futures: Members) -> Self {
        let ready_set = Arc::new(ReadySet {
            // All members start ready.
            state: AtomicU64::new((1_u64 << futures.len()) - 1),
            task: AtomicWaker::new(),
        });
        let member = |(at, future)| {
            let bit = 1_u64 << at;
            let ready_set = Arc::clone(&ready_set);
            Member {
                future: Some(future),
                waker: Waker::from(Arc::new(MemberWaker { ready_set, bit })),
                bit,
            }
        };
        let members = futures.into_iter().enumerate().map(member).collect();
        Self { members, ready_set }
    }

    fn is_finished(&self) -> bool {
        self.members.iter().all(|member| member.future.is_none())
    }

    /// Polls the members of `ready_bits`, in order.
    fn round(&mut self, ready_bits: u64) {
        for member in &mut self.members {
            if ready_bits & member.bit != 0 {
                member.poll();
            }
        }
    }
}

impl Future for TaskSet {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = self.get_mut();
        let ready_set = Arc::clone(&this.ready_set);
        ready_set.task.register(cx.waker());
        ready_set.state.fetch_or(POLLING, Ordering::AcqRel);
        for _ in 0..ROUNDS_MAX {
            let ready_bits = ready_set.state.swap(POLLING, Ordering::AcqRel) & !POLLING;
            this.round(ready_bits);
            if this.is_finished() {
                return Poll::Ready(());
            }
            let idle =
                ready_set
                    .state
                    .compare_exchange(POLLING, 0, Ordering::AcqRel, Ordering::Acquire);
            if idle.is_ok() {
                return Poll::Pending;
            }
        }
        ready_set.state.fetch_and(!POLLING, Ordering::AcqRel);
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::sync::mpsc;

    use super::*;

    /// Two members exchange a number and receive outside input while being polled. A lost wake-up hangs them.
    #[test]
    fn no_wake_up_is_lost() {
        const ROUNDS: u64 = 50_000;
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .unwrap();
        let relayed = Arc::new(AtomicU64::new(0));
        let counted = Arc::clone(&relayed);
        let outcome = runtime.block_on(async move {
            let (input_tx, mut input_rx) = mpsc::channel::<u64>(4);
            let (relay_tx, mut relay_rx) = mpsc::channel::<u64>(1);
            let (output_tx, mut output_rx) = mpsc::channel::<u64>(4);
            let handles = spawn_as_one_task(&Panicked::default(), async move {
                let first = spawn(async move {
                    while let Some(number) = input_rx.recv().await {
                        counted.fetch_add(1, Ordering::Relaxed);
                        relay_tx.send(number).await.unwrap();
                    }
                });
                let second = spawn(async move {
                    while let Some(number) = relay_rx.recv().await {
                        output_tx.send(number + 1).await.unwrap();
                    }
                });
                (first, second)
            })
            .await;
            let producer = tokio::spawn(async move {
                for number in 0..ROUNDS {
                    input_tx.send(number).await.unwrap();
                }
            });
            let answers = async {
                for number in 0..ROUNDS {
                    assert_eq!(output_rx.recv().await, Some(number + 1));
                }
            };
            tokio::time::timeout(Duration::from_secs(60), answers)
                .await
                .expect("a task waits for ever");
            producer.await.unwrap();
            (handles.0.await, handles.1.await)
        });
        assert!(outcome.0.is_ok() && outcome.1.is_ok(), "members end");
        assert_eq!(relayed.load(Ordering::Relaxed), ROUNDS);
    }

    #[tokio::test]
    async fn a_panic_in_one_task_does_not_stop_the_others() {
        let panicked = Panicked::default();
        let (panics, lives) = spawn_as_one_task(&panicked, async {
            let panics = spawn(async { panic!("on purpose") });
            let lives = spawn(async {
                tokio::time::sleep(Duration::from_millis(1)).await;
                7
            });
            (panics, lives)
        })
        .await;
        let error: TaskError = panics.await.unwrap_err();
        assert!(error.is_panic());
        assert!(panicked.is_set());
        assert_eq!(lives.await.unwrap(), 7);
        // Futures spawned later become separate tasks.
        assert!(matches!(spawn(async {}), TaskHandle::Standalone(_)));
    }

    #[tokio::test]
    #[expect(
        clippy::async_yields_async,
        reason = "the test awaits each handle by itself"
    )]
    async fn a_panic_in_a_nested_task_sets_the_panic_flag() {
        let panicked = Panicked::default();
        let member = spawn_as_one_task(&panicked, async {
            spawn(async { spawn(panic_after_yield()) })
        })
        .await;
        let task = member.await.unwrap();
        assert!(matches!(task, TaskHandle::Standalone(_)));
        assert!(!panicked.is_set());
        assert!(task.await.unwrap_err().is_panic());
        assert!(panicked.is_set());
    }

    async fn panic_after_yield() {
        tokio::task::yield_now().await;
        panic!("on purpose");
    }
}
