//! Cooperative interruption of the statement running on this thread.
//!
//! A statement is interrupted by a cancel request, by `statement_timeout`, or by a client disconnect. A
//! waiting statement stops at once ([`Interrupts::run`] in `engine/cancel` drops the future); CPU-bound code
//! stops only at an interrupt check. Every loop that input can make long therefore calls [`check`], or counts
//! its steps with [`InterruptCounter`], and propagates the error:
//!
//! ```ignore
//! let mut steps = interrupt::InterruptCounter::default();
//! for item in items {
//!     steps.step()?;
//!     cheap(item);
//! }
//! ```
//!
//! * [`check`] costs tens of nanoseconds. Call it every few thousand cheap steps, or before each expensive
//!   one, and at least every 10 ms.
//! * [`InterruptCounter::step`] costs a nanosecond: it counts, and checks every few thousand steps.
//! * [`sort_by`] is an interruptible sort.
//! * [`catch_interrupt`] makes infallible code, such as value output, interruptible.
//! * None of them takes a session: they use the thread-local that [`Interrupts::sync_scope`] or
//!   `Interrupts::run` sets. Without it, as in unit tests, they always succeed.
//!
//! A check stops nothing itself; the caller must propagate its error.
//!
//! The same thread-local counts the statement's allocations, which pace its checks of the memory limit.

use std::cell::{Cell, RefCell};
use std::cmp::Ordering;
use std::fmt;
use std::future::{Future, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering as Atomic};
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Instant;

use tokio::sync::Notify;

use crate::error::{SqlError, SqlState};

/// Cheap steps between two checks.
const STEPS_PER_CHECK: u32 = 4_096;
/// Interval at which a CPU-bound statement checks for a client disconnect.
const DISCONNECT_POLL_MS: u64 = 100;

thread_local! {
    static CURRENT: RefCell<Option<Interrupts>> = const { RefCell::new(None) };
    /// Whether this thread is inside [`catch_interrupt`].
    static CATCHES: Cell<bool> = const { Cell::new(false) };
}

/// The start of the clock of [`CancelState::next_check_ms`].
static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Fails with `57014` if the statement running on this thread is interrupted.
///
/// # Errors
/// The statement was cancelled or timed out, or its client disconnected.
pub fn check() -> Result<(), SqlError> {
    CURRENT.with_borrow(|current| current.as_ref().map_or(Ok(()), Interrupts::check))
}

/// Adds to the bytes allocated by this thread's statement; returns the previous total.
pub(crate) fn count_allocated(bytes: usize) -> usize {
    CURRENT.with_borrow(|current| {
        let state = current.as_ref().map(|current| &current.cancel.0);
        state.map_or(0, |state| {
            state.allocated_bytes.fetch_add(bytes, Atomic::Relaxed)
        })
    })
}

/// The cancel handle of this thread's statement.
pub(crate) fn current_handle() -> Option<CancelHandle> {
    CURRENT.with_borrow(|current| current.as_ref().map(|current| current.cancel.clone()))
}

/// Counts the cheap steps of a loop, and calls [`check`] every few thousand of them.
#[derive(Default, Debug)]
pub struct InterruptCounter(u32);

impl InterruptCounter {
    /// Counts one step.
    ///
    /// # Errors
    /// Those of [`check`].
    #[inline]
    pub fn step(&mut self) -> Result<(), SqlError> {
        self.steps(1)
    }

    /// Counts `count` steps.
    ///
    /// # Errors
    /// Those of [`check`].
    #[inline]
    pub fn steps(&mut self, count: usize) -> Result<(), SqlError> {
        self.0 = self
            .0
            .saturating_add(u32::try_from(count).unwrap_or(u32::MAX));
        if self.0 < STEPS_PER_CHECK {
            return Ok(());
        }
        self.0 = 0;
        check()
    }

    /// Counts one step and, on an interrupt, unwinds to [`catch_interrupt`]. Has no effect outside it.
    #[inline]
    pub fn checkpoint(&mut self) {
        if let Err(error) = self.step() {
            unwind(error);
        }
    }
}

/// Calls [`check`] and, on an interrupt, unwinds to [`catch_interrupt`]. Ignores the interrupt outside it.
pub fn checkpoint() {
    if let Err(error) = check() {
        unwind(error);
    }
}

/// Unwinds to [`catch_interrupt`] with `error`. Has no effect outside it.
pub fn unwind(error: SqlError) {
    if CATCHES.get() {
        resume_unwind(Box::new(error));
    }
}

/// Iterates over the characters of `text`; interruptible inside [`catch_interrupt`].
pub fn interruptible_chars(text: &str) -> impl Iterator<Item = char> {
    let mut steps = InterruptCounter::default();
    text.chars().inspect(move |_| steps.checkpoint())
}

/// Appends `text`, prefixing each character with its `escape`, if any; interruptible inside [`catch_interrupt`].
pub fn push_escaped(text: &str, escape: impl Fn(char) -> Option<char>, out: &mut String) {
    let (mut steps, mut rest) = (InterruptCounter::default(), text);
    while let Some(at) = rest.find(|c| escape(c).is_some()) {
        steps.checkpoint();
        let (plain, special) = rest.split_at(at);
        out.push_str(plain);
        let mut remaining = special.chars();
        if let Some(c) = remaining.next() {
            out.extend(escape(c));
            out.push(c);
        }
        rest = remaining.as_str();
    }
    out.push_str(rest);
}

/// `slice::sort_by` with periodic interrupt checks.
///
/// # Errors
/// Those of [`check`]; the order of the items is then unspecified.
pub fn sort_by<T>(
    items: &mut [T],
    mut compare: impl FnMut(&T, &T) -> Ordering,
) -> Result<(), SqlError> {
    let mut steps = InterruptCounter::default();
    // Unwinding out of the sort loses no items.
    catch_interrupt(|| {
        items.sort_by(|a, b| {
            steps.checkpoint();
            compare(a, b)
        });
    })
}

/// Runs code that cannot return an error but calls [`InterruptCounter::checkpoint`], and catches its interrupt.
///
/// # Errors
/// Those of [`check`]; the work of `body` is then incomplete.
pub fn catch_interrupt<T>(body: impl FnOnce() -> T) -> Result<T, SqlError> {
    let outer = CATCHES.replace(true);
    let done = catch_unwind(AssertUnwindSafe(body));
    CATCHES.set(outer);
    match done.map_err(|panic| panic.downcast::<SqlError>()) {
        Ok(done) => Ok(done),
        Err(Ok(error)) => Err(*error),
        Err(Err(panic)) => resume_unwind(panic),
    }
}

/// Callback that reports whether the client has disconnected; called on the statement's thread.
pub type DisconnectProbe = Box<dyn Fn() -> bool + Send + Sync>;

/// Cancels a session's current statement; usable from any task.
#[derive(Clone, Default)]
pub struct CancelHandle(Arc<CancelState>);

#[derive(Default)]
struct CancelState {
    /// A cancel was requested.
    raised: AtomicBool,
    changed: Notify,
    /// The callback that tests for a client disconnect, once registered.
    hung_up: OnceLock<DisconnectProbe>,
    /// Time of the next disconnect check, in milliseconds since [`EPOCH`].
    next_check_ms: AtomicU64,
    /// Bytes that the statement has allocated, which determine when it next checks the memory limit.
    allocated_bytes: AtomicUsize,
    /// The statement holds an [`crate::admission::Admission`].
    is_admitted: AtomicBool,
}

impl CancelHandle {
    /// Cancels the running statement, if any.
    pub fn cancel(&self) {
        self.0.raised.store(true, Atomic::Release);
        self.0.changed.notify_waiters();
    }

    /// Registers the callback that CPU-bound statements poll to detect a disconnect; set once.
    pub fn watch_client(&self, hung_up: DisconnectProbe) {
        // A session has one client.
        let _ = self.0.hung_up.set(hung_up);
    }

    /// Whether a cancel was requested since the statement began.
    pub fn is_raised(&self) -> bool {
        self.0.raised.load(Atomic::Acquire)
    }

    /// Discards earlier cancel requests and resets the allocation count at the start of a statement.
    #[inline]
    pub fn clear(&self) {
        self.0.raised.store(false, Atomic::Release);
        self.0.allocated_bytes.store(0, Atomic::Relaxed);
    }

    pub(crate) fn is_admitted(&self) -> &AtomicBool {
        &self.0.is_admitted
    }

    /// Waits for a cancel request.
    pub async fn raised(&self) {
        loop {
            let changed = self.0.changed.notified();
            if self.is_raised() {
                return;
            }
            changed.await;
        }
    }

    /// Cancels the statement if the client has disconnected. The check is rate-limited.
    fn check_client(&self, now: Instant) {
        let Some(hung_up) = self.0.hung_up.get() else {
            return;
        };
        let now = now.saturating_duration_since(*EPOCH).as_millis();
        let now = u64::try_from(now).unwrap_or(u64::MAX);
        if now < self.0.next_check_ms.load(Atomic::Relaxed) {
            return;
        }
        self.0
            .next_check_ms
            .store(now.saturating_add(DISCONNECT_POLL_MS), Atomic::Relaxed);
        if hung_up() {
            self.cancel();
        }
    }
}

impl fmt::Debug for CancelHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("CancelHandle")
            .field(&self.is_raised())
            .finish()
    }
}

/// A statement's cancel handle and deadline. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Interrupts {
    /// Cancel requests.
    pub cancel: CancelHandle,
    /// `statement_timeout`. Work without one, such as the query of a cursor, has that of the statement which runs it.
    pub deadline: Option<Instant>,
}

impl Interrupts {
    fn present_deadline(&self) -> Option<Instant> {
        let is_own = |outer: &&Self| Arc::ptr_eq(&outer.cancel.0, &self.cancel.0);
        let enclosing = |current: &Option<Self>| current.as_ref().filter(is_own)?.deadline;
        self.deadline.or_else(|| CURRENT.with_borrow(enclosing))
    }

    /// Runs `work` to completion, or drops it on a cancel request or timeout.
    pub async fn run<T>(
        &self,
        work: impl Future<Output = Result<T, SqlError>>,
    ) -> Result<T, SqlError> {
        let work = self.scope(work);
        tokio::pin!(work);
        match self.present_deadline() {
            None => tokio::select! {
                biased;
                done = &mut work => done,
                () = self.cancel.raised() => Err(cancelled()),
            },
            Some(deadline) => tokio::select! {
                biased;
                done = &mut work => done,
                () = self.cancel.raised() => Err(cancelled()),
                () = tokio::time::sleep_until(deadline.into()) => Err(timed_out()),
            },
        }
    }

    /// Fails if the statement is cancelled or past its deadline. Also polls for a client disconnect and, if
    /// the statement has occupied this thread for long, moves the thread's other sessions to another one.
    pub fn check(&self) -> Result<(), SqlError> {
        if self.cancel.is_raised() {
            return Err(cancelled());
        }
        let now = Instant::now();
        if self
            .present_deadline()
            .is_some_and(|deadline| now >= deadline)
        {
            return Err(timed_out());
        }
        self.cancel.check_client(now);
        crate::scheduling::hand_off_if_long(now);
        Ok(())
    }

    /// Runs `body` with these interrupts installed for [`check`].
    pub fn sync_scope<T>(&self, body: impl FnOnce() -> T) -> T {
        let own = Self {
            cancel: self.cancel.clone(),
            deadline: self.present_deadline(),
        };
        let _restore = Restore(CURRENT.replace(Some(own)));
        body()
    }

    /// Installs these interrupts during each poll of `work`.
    pub async fn scope<F: Future>(&self, work: F) -> F::Output {
        let mut work = pin!(work);
        poll_fn(|cx| self.sync_scope(|| work.as_mut().poll(cx))).await
    }
}

/// Restores the previous interrupts on drop, including during a panic.
struct Restore(Option<Interrupts>);

impl Drop for Restore {
    #[inline]
    fn drop(&mut self) {
        CURRENT.set(self.0.take());
    }
}

/// `57014` after a cancel.
pub fn cancelled() -> SqlError {
    SqlError::new(
        SqlState::QUERY_CANCELED,
        "canceling statement due to user request",
    )
}

/// `57014` after `statement_timeout`.
pub(crate) fn timed_out() -> SqlError {
    SqlError::new(
        SqlState::QUERY_CANCELED,
        "canceling statement due to statement timeout",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The interrupts of a new statement with this deadline.
    fn bounds(deadline: Option<Instant>) -> Interrupts {
        Interrupts {
            cancel: CancelHandle::default(),
            deadline,
        }
    }

    /// Loops until the statement is interrupted.
    fn endless() -> SqlError {
        let mut steps = InterruptCounter::default();
        loop {
            if let Err(error) = steps.step() {
                return error;
            }
        }
    }

    #[test]
    fn each_interrupt_ends_a_computation() {
        assert!(check().is_ok(), "no statement");
        let cancelled = bounds(None);
        cancelled.cancel.cancel();
        let timed_out = bounds(Some(Instant::now()));
        let disconnected = bounds(None);
        disconnected.cancel.watch_client(Box::new(|| true));
        let ended = |statement: &Interrupts| statement.sync_scope(endless).message.clone();
        assert_eq!(ended(&cancelled), "canceling statement due to user request");
        let late = "canceling statement due to statement timeout";
        assert_eq!(ended(&timed_out), late);
        assert_eq!(
            ended(&disconnected),
            "canceling statement due to user request"
        );
        assert!(check().is_ok(), "it is over");
    }

    #[test]
    fn a_sort_ends_early_and_loses_nothing() {
        let statement = bounds(None);
        let mut items: Vec<u32> = (0..100_000).rev().collect();
        let sorted = statement.sync_scope(|| sort_by(&mut items, u32::cmp));
        assert!(sorted.is_ok() && items.is_sorted());
        items.reverse();
        statement.cancel.cancel();
        // Shuffle first: the sort finishes presorted runs at once.
        items.sort_by_key(|n| n.wrapping_mul(2_654_435_761));
        let sorted = statement.sync_scope(|| sort_by(&mut items, u32::cmp));
        assert_eq!(sorted.unwrap_err().state, SqlState::QUERY_CANCELED);
        items.sort_unstable();
        assert!(items.into_iter().eq(0..100_000));
    }

    #[test]
    fn a_checkpoint_unwinds_only_inside_catch_interrupt() {
        let statement = bounds(None);
        statement.cancel.cancel();
        let count = || {
            let mut steps = InterruptCounter::default();
            (0..100_000).inspect(|_| steps.checkpoint()).count()
        };
        let ended = statement.sync_scope(|| catch_interrupt(count));
        assert_eq!(ended.unwrap_err().state, SqlState::QUERY_CANCELED);
        assert_eq!(
            statement.sync_scope(count),
            100_000,
            "no handler catches it"
        );
    }

    #[test]
    fn a_nested_statement_has_separate_interrupts() {
        let (outer, inner) = (bounds(None), bounds(None));
        inner.cancel.cancel();
        outer.sync_scope(|| {
            assert!(inner.sync_scope(check).is_err());
            assert!(check().is_ok());
            outer.cancel.cancel();
            assert!(check().is_err());
        });
    }
}
