//! Moves a session between its session thread (`SessionThread`), which reads its socket, and the thread pool for long
//! statements (`Pool`, see [`crate::threads`]).
//!
//! The session thread serves a request without a cross-core handoff, which would dominate the cost of a short
//! statement. But a long computation there blocks the thread's other sessions, and idle threads cannot steal
//! them. Work that may be long therefore calls [`move_to_pool`] before it begins. Work that turns out to be long
//! calls [`yield_if_long`], which moves it to the pool or, if it is there already, yields so that the
//! socket and timers are polled. Work that cannot yield, such as binding and planning, keeps its thread and
//! hands the other sessions to a new one ([`hand_off_if_long`]).
//!
//! The server polls a session's future through [`poll`] and moves the future on request. If a future is
//! polled directly, as in tests, the moves, yields and handoffs do nothing.

use std::cell::Cell;
use std::future::poll_fn;
use std::task::Poll;
use std::time::{Duration, Instant};

use tokio::runtime::{Handle, RuntimeFlavor};

/// Time without a yield after which work counts as long.
const LONG: Duration = Duration::from_millis(1);
/// Time after which work on a session thread is assumed unable to yield. A handoff costs a fraction of it.
const HANDOFF_AFTER: Duration = Duration::from_millis(20);
/// Timeout for the replacement session thread to start.
const TAKEOVER_MAX: Duration = Duration::from_millis(100);

/// Where a session runs now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Place {
    /// On the thread that reads its socket.
    SessionThread,
    /// On the long-statement pool.
    Pool,
}

#[derive(Clone, Copy)]
struct State {
    /// `None` outside of any session.
    place: Option<Place>,
    /// The session has requested a move to the other place.
    move_requested: bool,
    /// When this poll last handed its Tokio worker to another thread.
    handed_off_at: Option<Instant>,
    /// When this poll began.
    began: Option<Instant>,
}

const INITIAL_STATE: State = State {
    place: None,
    move_requested: false,
    handed_off_at: None,
    began: None,
};

thread_local! {
    static STATE: Cell<State> = const { Cell::new(INITIAL_STATE) };
}

/// Restores the previous state on drop, including during a panic.
struct Restore(State);

impl Drop for Restore {
    fn drop(&mut self) {
        STATE.set(self.0);
    }
}

/// Polls a session at `place`. Returns true if the session must move to the other place; it makes no progress
/// until it is polled there.
pub fn poll<T>(place: Place, poll: impl FnOnce() -> Poll<T>) -> (Poll<T>, bool) {
    let state = State {
        place: Some(place),
        move_requested: false,
        handed_off_at: None,
        began: Some(Instant::now()),
    };
    let _restore = Restore(STATE.replace(state));
    let polled = poll();
    (polled, STATE.get().move_requested)
}

/// Runs blocking code with moves disabled: a blocking wait cannot change threads.
pub fn with_moves_disabled<T>(body: impl FnOnce() -> T) -> T {
    let _restore = Restore(STATE.replace(INITIAL_STATE));
    body()
}

/// Whether this session runs on its session thread, where computing blocks other sessions.
pub fn is_on_session_thread() -> bool {
    STATE.get().place == Some(Place::SessionThread)
}

/// Moves to the long-statement pool, ahead of work that may be long.
pub async fn move_to_pool() {
    move_off(Place::SessionThread).await;
}

/// If this poll has run long, moves to the pool, or yields if the session is already there.
pub async fn yield_if_long() {
    let state = STATE.get();
    if state.began.is_some_and(|began| began.elapsed() >= LONG) {
        match state.place {
            Some(Place::SessionThread) => move_to_pool().await,
            _ => tokio::task::yield_now().await,
        }
    }
}

/// Hands this thread's other sessions to another thread if this poll has run long.
///
/// During `block_in_place`, Tokio offers this thread's worker (its task queue) to another thread, and takes
/// it back afterwards if it is still free. This function therefore blocks until a probe task has run on the
/// new thread. The worker can still come back if the new thread is itself in `block_in_place` just then, so
/// the handoff repeats every [`HANDOFF_AFTER`]. A repeat has no effect once the worker is gone.
pub(crate) fn hand_off_if_long(now: Instant) {
    let state = STATE.get();
    let is_long = |began| now.saturating_duration_since(began) >= HANDOFF_AFTER;
    if state.place != Some(Place::SessionThread)
        || !state.handed_off_at.or(state.began).is_some_and(is_long)
    {
        return;
    }
    let runtime = Handle::try_current().ok();
    let Some(runtime) =
        runtime.filter(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread)
    else {
        return;
    };
    tokio::task::block_in_place(|| {
        let (runs, has_run) = std::sync::mpsc::channel();
        runtime.spawn(async move { runs.send(()) });
        // After a timeout, a later call retries.
        let _ = has_run.recv_timeout(TAKEOVER_MAX);
    });
    STATE.set(State {
        handed_off_at: Some(Instant::now()),
        ..state
    });
}

/// Moves back to the session thread.
pub async fn return_to_session_thread() {
    move_off(Place::Pool).await;
}

/// If the session runs at `place`, requests a move and waits until it is polled at the other place.
async fn move_off(place: Place) {
    poll_fn(|cx| {
        let state = STATE.get();
        if state.place != Some(place) {
            return Poll::Ready(());
        }
        STATE.set(State {
            move_requested: true,
            ..state
        });
        // Combinators poll only futures that were woken.
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    fn here() -> Option<Place> {
        STATE.get().place
    }

    #[test]
    fn a_session_resumes_only_on_the_requested_thread_or_pool() {
        let mut cx = Context::from_waker(Waker::noop());
        let mut session = pin!(async {
            yield_if_long().await;
            assert_eq!(here(), Some(Place::SessionThread));
            move_to_pool().await;
            assert_eq!(here(), Some(Place::Pool));
            move_to_pool().await;
            with_moves_disabled(|| assert_eq!(here(), None));
            return_to_session_thread().await;
            assert_eq!(here(), Some(Place::SessionThread));
            std::thread::sleep(LONG);
            yield_if_long().await;
            assert_eq!(here(), Some(Place::Pool));
            std::thread::sleep(LONG);
            yield_if_long().await;
            yield_if_long().await;
        });
        let mut at = |place| poll(place, || session.as_mut().poll(&mut cx));
        assert_eq!(at(Place::SessionThread), (Poll::Pending, true));
        assert_eq!(
            at(Place::SessionThread),
            (Poll::Pending, true),
            "not carried over"
        );
        assert_eq!(at(Place::Pool), (Poll::Pending, true));
        assert_eq!(at(Place::SessionThread), (Poll::Pending, true));
        assert_eq!(at(Place::Pool), (Poll::Pending, false), "gives way once");
        assert_eq!(at(Place::Pool), (Poll::Ready(()), false));
        assert_eq!(here(), None);
    }

    #[test]
    fn thread_switches_are_no_ops_outside_a_session() {
        let mut cx = Context::from_waker(Waker::noop());
        let mut sessionless = pin!(async {
            move_to_pool().await;
            return_to_session_thread().await;
        });
        assert_eq!(sessionless.as_mut().poll(&mut cx), Poll::Ready(()));
    }
}
