//! Where a session runs: at home, on the one thread that reads its socket, or away, on the threads of
//! long statements ([`crate::threads`]).
//!
//! At home nothing passes from one processor to another between a request and its answer, which is
//! most of the cost of a short statement otherwise. But a session that computes for long at home holds
//! up the other sessions of that home, and no idle thread can help them. So work that may be long
//! announces itself, with [`leave`], before it begins. Work that turns out to be long gives way, with
//! [`pause_when_long`]: at home by leaving it, elsewhere by a look at the socket and the clock. Work
//! that cannot pause, such as binding and planning, keeps its thread and has another take over the home
//! ([`vacate_when_long`]).
//!
//! The executor of a session polls it through [`poll`], and carries the session's future over when
//! told to. Without such an executor, as in tests, nothing here waits.

use std::cell::Cell;
use std::future::poll_fn;
use std::task::Poll;
use std::time::{Duration, Instant};

use tokio::runtime::{Handle, RuntimeFlavor};

/// Work that has gone on for so long without a pause is long.
const LONG: Duration = Duration::from_millis(1);
/// Work that has not paused at home for so long cannot. A change of threads costs a small part of it.
const VACATES_AFTER: Duration = Duration::from_millis(20);
/// How long the next thread of a home may take to start.
const TAKEOVER_MAX: Duration = Duration::from_millis(100);

/// Where a session runs now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Place {
    /// On the thread that reads its socket.
    Home,
    /// On the threads of long statements.
    Away,
}

#[derive(Clone, Copy)]
struct State {
    /// `None` outside of any session.
    place: Option<Place>,
    /// It wants to go to the other place.
    moves: bool,
    /// When this poll last had another thread serve its home.
    vacated: Option<Instant>,
    began: Option<Instant>,
}

const NOWHERE: State = State {
    place: None,
    moves: false,
    vacated: None,
    began: None,
};

thread_local! {
    static STATE: Cell<State> = const { Cell::new(NOWHERE) };
}

/// Puts back what was before, also when a session panics.
struct Restore(State);

impl Drop for Restore {
    fn drop(&mut self) {
        STATE.set(self.0);
    }
}

/// Polls a session at its place. True when it is to be polled at the other one from now on: nothing
/// of it goes on before.
pub fn poll<T>(place: Place, poll: impl FnOnce() -> Poll<T>) -> (Poll<T>, bool) {
    let state = State {
        place: Some(place),
        moves: false,
        vacated: None,
        began: Some(Instant::now()),
    };
    let _restore = Restore(STATE.replace(state));
    let polled = poll();
    (polled, STATE.get().moves)
}

/// Runs what blocks its thread: a wait in there cannot be carried elsewhere.
pub(crate) fn pinned<T>(body: impl FnOnce() -> T) -> T {
    let _restore = Restore(STATE.replace(NOWHERE));
    body()
}

/// Whether this session runs at home, where others wait while it computes.
pub(crate) fn is_home() -> bool {
    STATE.get().place == Some(Place::Home)
}

/// Continues on the threads of long statements: what follows may be long.
pub async fn leave() {
    away_from(Place::Home).await;
}

/// Ends this poll if it has been long already, so that the session sees what has happened meanwhile.
pub async fn pause_when_long() {
    let state = STATE.get();
    if state.began.is_some_and(|began| began.elapsed() >= LONG) {
        match state.place {
            Some(Place::Home) => leave().await,
            _ => tokio::task::yield_now().await,
        }
    }
}

/// Has another thread serve the home if this poll has been long already.
///
/// Tokio offers its worker to another thread during `block_in_place`, and takes it back afterwards unless
/// that thread has it by then. It has when it has run a task, unless it offers the worker in turn at that
/// moment and this thread gets it back. So the offer is repeated; without the worker it has no effect.
pub(crate) fn vacate_when_long(now: Instant) {
    let state = STATE.get();
    let is_long = |began| now.saturating_duration_since(began) >= VACATES_AFTER;
    if state.place != Some(Place::Home) || !state.vacated.or(state.began).is_some_and(is_long) {
        return;
    }
    let home = Handle::try_current().ok();
    let Some(home) = home.filter(|home| home.runtime_flavor() == RuntimeFlavor::MultiThread) else {
        return;
    };
    tokio::task::block_in_place(|| {
        let (runs, has_run) = std::sync::mpsc::channel();
        home.spawn(async move { runs.send(()) });
        // After a timeout the next offer follows.
        let _ = has_run.recv_timeout(TAKEOVER_MAX);
    });
    STATE.set(State {
        vacated: Some(Instant::now()),
        ..state
    });
}

/// Goes on at home.
pub async fn go_home() {
    away_from(Place::Away).await;
}

async fn away_from(place: Place) {
    poll_fn(|cx| {
        let state = STATE.get();
        if state.place != Some(place) {
            return Poll::Ready(());
        }
        STATE.set(State {
            moves: true,
            ..state
        });
        // Combinators poll again only what was woken.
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
    fn a_session_goes_on_only_where_it_wants_to_be() {
        let mut cx = Context::from_waker(Waker::noop());
        let mut session = pin!(async {
            pause_when_long().await;
            assert_eq!(here(), Some(Place::Home));
            leave().await;
            assert_eq!(here(), Some(Place::Away));
            leave().await;
            pinned(|| assert_eq!(here(), None));
            go_home().await;
            assert_eq!(here(), Some(Place::Home));
            std::thread::sleep(LONG);
            pause_when_long().await;
            assert_eq!(here(), Some(Place::Away));
            std::thread::sleep(LONG);
            pause_when_long().await;
            pause_when_long().await;
        });
        let mut at = |place| poll(place, || session.as_mut().poll(&mut cx));
        assert_eq!(at(Place::Home), (Poll::Pending, true));
        assert_eq!(at(Place::Home), (Poll::Pending, true), "not carried over");
        assert_eq!(at(Place::Away), (Poll::Pending, true));
        assert_eq!(at(Place::Home), (Poll::Pending, true));
        assert_eq!(at(Place::Away), (Poll::Pending, false), "gives way once");
        assert_eq!(at(Place::Away), (Poll::Ready(()), false));
        assert_eq!(here(), None);
    }

    #[test]
    fn outside_of_a_session_nothing_waits() {
        let mut cx = Context::from_waker(Waker::noop());
        let mut nowhere = pin!(async {
            leave().await;
            go_home().await;
        });
        assert_eq!(nowhere.as_mut().poll(&mut cx), Poll::Ready(()));
    }
}
