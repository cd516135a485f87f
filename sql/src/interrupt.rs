//! Whether the statement that computes on this thread must end early.
//!
//! A statement ends early when another connection cancels it, when its `statement_timeout` has
//! passed, and when its client has hung up. A wait ends then ([`Bounds::run`] of
//! `session/cancel` drops the future); computing ends only where the code looks. So every loop that
//! input can make long calls [`check`], or counts its steps with [`Steps`], and passes the error on:
//!
//! ```ignore
//! let mut steps = interrupt::Steps::default();
//! for item in items {
//!     steps.step()?;
//!     cheap(item);
//! }
//! ```
//!
//! * [`check`] costs some tens of nanoseconds. Call it every few thousand cheap steps, or before each
//!   expensive one; not less often than every 10 ms.
//! * [`Steps::step`] costs a nanosecond: it counts, and looks every few thousand steps.
//! * [`sort_by`] sorts and looks meanwhile.
//! * [`caught`] runs code that returns no errors, such as the output of values, and looks meanwhile.
//! * None of them knows a session: the statement is the one that [`Bounds::watch`] or `Bounds::run` has set
//!   for this thread. Without one, as in unit tests, they always succeed.
//!
//! What is looked at is no promise: after an error of these the statement has to return it.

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

/// Cheap steps between two looks.
const STEPS: u32 = 4_096;
/// How often a statement that computes looks whether its client is there.
const CLIENT_EVERY_MS: u64 = 100;

thread_local! {
    static CURRENT: RefCell<Option<Bounds>> = const { RefCell::new(None) };
    /// [`caught`] runs on this thread.
    static CATCHES: Cell<bool> = const { Cell::new(false) };
}

/// The start of the clock of [`Flag::next_look_ms`].
static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Fails with `57014` when the statement that computes on this thread must end.
///
/// # Errors
/// The statement was cancelled, has taken too long, or has no client any more.
pub fn check() -> Result<(), SqlError> {
    CURRENT.with_borrow(|current| current.as_ref().map_or(Ok(()), Bounds::check))
}

/// Counts bytes that the statement of this thread has made; returns how many there were before.
pub(crate) fn count_made(bytes: usize) -> usize {
    CURRENT.with_borrow(|current| {
        let flag = current.as_ref().map(|bounds| &bounds.cancel.0);
        flag.map_or(0, |flag| flag.made.fetch_add(bytes, Atomic::Relaxed))
    })
}

/// Counts the cheap steps of a loop, and calls [`check`] every few thousand of them.
#[derive(Default, Debug)]
pub struct Steps(u32);

impl Steps {
    /// One more step.
    ///
    /// # Errors
    /// Those of [`check`].
    #[inline]
    pub fn step(&mut self) -> Result<(), SqlError> {
        self.steps(1)
    }

    /// So many steps at once.
    ///
    /// # Errors
    /// Those of [`check`].
    #[inline]
    pub fn steps(&mut self, count: usize) -> Result<(), SqlError> {
        self.0 = self
            .0
            .saturating_add(u32::try_from(count).unwrap_or(u32::MAX));
        if self.0 < STEPS {
            return Ok(());
        }
        self.0 = 0;
        check()
    }

    /// One more step of code that [`caught`] runs: leaves it by unwinding. Elsewhere it does nothing.
    #[inline]
    pub fn look(&mut self) {
        if let Err(error) = self.step() {
            leave(error);
        }
    }
}

/// [`check`] for code that [`caught`] runs.
pub(crate) fn look() {
    if let Err(error) = check() {
        leave(error);
    }
}

/// Leaves code that [`caught`] runs, by unwinding. Elsewhere it does nothing.
pub(crate) fn leave(error: SqlError) {
    if CATCHES.get() {
        resume_unwind(Box::new(error));
    }
}

/// The characters of a text, for code that [`caught`] runs.
pub(crate) fn letters(text: &str) -> impl Iterator<Item = char> {
    let mut steps = Steps::default();
    text.chars().inspect(move |_| steps.look())
}

/// Adds a text with a character before each that `escape` names one for; for code that [`caught`] runs.
pub(crate) fn push_escaped(text: &str, escape: impl Fn(char) -> Option<char>, out: &mut String) {
    let (mut steps, mut rest) = (Steps::default(), text);
    while let Some(at) = rest.find(|c| escape(c).is_some()) {
        steps.look();
        let (plain, special) = rest.split_at(at);
        out.push_str(plain);
        let mut behind = special.chars();
        if let Some(c) = behind.next() {
            out.extend(escape(c));
            out.push(c);
        }
        rest = behind.as_str();
    }
    out.push_str(rest);
}

/// Sorts as `slice::sort_by` does, and looks now and then.
///
/// # Errors
/// Those of [`check`]; the items are in no order then.
pub fn sort_by<T>(
    items: &mut [T],
    mut compare: impl FnMut(&T, &T) -> Ordering,
) -> Result<(), SqlError> {
    let mut steps = Steps::default();
    // The items are all there when the sort is left.
    caught(|| {
        items.sort_by(|a, b| {
            steps.look();
            compare(a, b)
        });
    })
}

/// Runs code that has no way to pass an error on, but calls [`Steps::look`].
///
/// # Errors
/// Those of [`check`]; what the code had begun is not complete then.
pub fn caught<T>(body: impl FnOnce() -> T) -> Result<T, SqlError> {
    let outer = CATCHES.replace(true);
    let done = catch_unwind(AssertUnwindSafe(body));
    CATCHES.set(outer);
    match done.map_err(|panic| panic.downcast::<SqlError>()) {
        Ok(done) => Ok(done),
        Err(Ok(error)) => Err(*error),
        Err(Err(panic)) => resume_unwind(panic),
    }
}

/// Tells whether the client of a session has hung up; called by the thread that computes.
pub type HungUp = Box<dyn Fn() -> bool + Send + Sync>;

/// The request to cancel what a session does; usable from any task.
#[derive(Clone, Default)]
pub struct CancelHandle(Arc<Flag>);

#[derive(Default)]
struct Flag {
    raised: AtomicBool,
    changed: Notify,
    hung_up: OnceLock<HungUp>,
    /// Milliseconds since [`EPOCH`] at which the client is looked for again.
    next_look_ms: AtomicU64,
    /// See [`count_made`].
    made: AtomicUsize,
}

impl CancelHandle {
    /// Asks for the end of the statement that runs now; without effect when none runs.
    pub fn cancel(&self) {
        self.0.raised.store(true, Atomic::Release);
        self.0.changed.notify_waiters();
    }

    /// Has statements that compute ask now and then whether their client is there; set once.
    pub fn watch_client(&self, hung_up: HungUp) {
        // A session has one client.
        let _ = self.0.hung_up.set(hung_up);
    }

    /// Whether a cancel was asked for since the statement began.
    pub(crate) fn is_raised(&self) -> bool {
        self.0.raised.load(Atomic::Acquire)
    }

    /// A statement begins: requests that came before it are void.
    pub(crate) fn clear(&self) {
        self.0.raised.store(false, Atomic::Release);
        self.0.made.store(0, Atomic::Relaxed);
    }

    /// Returns when a cancel is asked for.
    pub(crate) async fn raised(&self) {
        loop {
            let changed = self.0.changed.notified();
            if self.is_raised() {
                return;
            }
            changed.await;
        }
    }

    /// Looks for the client if that was not done lately, and cancels when there is none.
    fn look_for_client(&self, now: Instant) {
        let Some(hung_up) = self.0.hung_up.get() else {
            return;
        };
        let now = now.saturating_duration_since(*EPOCH).as_millis();
        let now = u64::try_from(now).unwrap_or(u64::MAX);
        if now < self.0.next_look_ms.load(Atomic::Relaxed) {
            return;
        }
        self.0
            .next_look_ms
            .store(now.saturating_add(CLIENT_EVERY_MS), Atomic::Relaxed);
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

/// What bounds a statement. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Bounds {
    /// Cancel requests.
    pub(crate) cancel: CancelHandle,
    /// `statement_timeout`.
    pub(crate) deadline: Option<Instant>,
}

impl Bounds {
    /// Fails when the statement must end.
    pub(crate) fn check(&self) -> Result<(), SqlError> {
        if self.cancel.is_raised() {
            return Err(cancelled());
        }
        let now = Instant::now();
        if self.deadline.is_some_and(|deadline| now >= deadline) {
            return Err(timed_out());
        }
        self.cancel.look_for_client(now);
        crate::place::vacate_when_long(now);
        Ok(())
    }

    /// Runs what computes for this statement: [`check`] looks at these bounds meanwhile.
    pub(crate) fn watch<T>(&self, body: impl FnOnce() -> T) -> T {
        let _restore = Restore(CURRENT.replace(Some(self.clone())));
        body()
    }

    /// The same for a future, whenever it is polled.
    pub(crate) async fn watched<F: Future>(&self, work: F) -> F::Output {
        let mut work = pin!(work);
        poll_fn(|cx| self.watch(|| work.as_mut().poll(cx))).await
    }
}

/// Puts back what was before, also after a panic.
struct Restore(Option<Bounds>);

impl Drop for Restore {
    fn drop(&mut self) {
        CURRENT.set(self.0.take());
    }
}

/// `57014` after a cancel.
pub(crate) fn cancelled() -> SqlError {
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

    fn bounds(deadline: Option<Instant>) -> Bounds {
        Bounds {
            cancel: CancelHandle::default(),
            deadline,
        }
    }

    /// Steps until the statement is told to end.
    fn endless() -> SqlError {
        let mut steps = Steps::default();
        loop {
            if let Err(error) = steps.step() {
                return error;
            }
        }
    }

    #[test]
    fn what_computes_ends_by_each_of_the_three() {
        assert!(check().is_ok(), "no statement");
        let cancelled = bounds(None);
        cancelled.cancel.cancel();
        let timed_out = bounds(Some(Instant::now()));
        let alone = bounds(None);
        alone.cancel.watch_client(Box::new(|| true));
        let ended = |bounds: &Bounds| bounds.watch(endless).message.clone();
        assert_eq!(ended(&cancelled), "canceling statement due to user request");
        let late = "canceling statement due to statement timeout";
        assert_eq!(ended(&timed_out), late);
        assert_eq!(ended(&alone), "canceling statement due to user request");
        assert!(check().is_ok(), "it is over");
    }

    #[test]
    fn a_sort_ends_early_and_loses_nothing() {
        let statement = bounds(None);
        let mut items: Vec<u32> = (0..100_000).rev().collect();
        let sorted = statement.watch(|| sort_by(&mut items, u32::cmp));
        assert!(sorted.is_ok() && items.is_sorted());
        items.reverse();
        statement.cancel.cancel();
        // The runs of the sort are found at once, so the order is to be new.
        items.sort_by_key(|n| n.wrapping_mul(2_654_435_761));
        let sorted = statement.watch(|| sort_by(&mut items, u32::cmp));
        assert_eq!(sorted.unwrap_err().state, SqlState::QUERY_CANCELED);
        items.sort_unstable();
        assert!(items.into_iter().eq(0..100_000));
    }

    #[test]
    fn code_without_errors_is_left_where_it_is_caught() {
        let statement = bounds(None);
        statement.cancel.cancel();
        let count = || {
            let mut steps = Steps::default();
            (0..100_000).inspect(|_| steps.look()).count()
        };
        let ended = statement.watch(|| caught(count));
        assert_eq!(ended.unwrap_err().state, SqlState::QUERY_CANCELED);
        assert_eq!(statement.watch(count), 100_000, "nobody catches it");
    }

    #[test]
    fn a_statement_within_another_has_bounds_of_its_own() {
        let (outer, inner) = (bounds(None), bounds(None));
        inner.cancel.cancel();
        outer.watch(|| {
            assert!(inner.watch(check).is_err());
            assert!(check().is_ok());
            outer.cancel.cancel();
            assert!(check().is_err());
        });
    }
}
