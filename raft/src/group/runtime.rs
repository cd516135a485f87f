//! The async runtime for openraft: tokio, made deterministic.
//!
//! Randomness is seeded ([`super::types::seeded`]) and watch channels wake their receivers in FIFO order
//! ([`super::watch`]). A paused single-threaded tokio runtime has no other source of nondeterminism.
//!
//! To cut latency, the tasks of one openraft instance run in one tokio task ([`super::task_set`]), and very
//! short sleeps are skipped.

use std::cell::Cell;
use std::time::Duration;

use openraft::impls::TokioRuntime;
use openraft_rt::{AsyncRuntime, Instant as _, OptionalSend};

use super::watch::OrderedWatch;
use crate::group::task_set::{self, TaskError, TaskHandle};

/// Shorter sleeps are skipped: tokio's timer rounds up to whole milliseconds, while openraft sleeps for a
/// microsecond between two I/O completion notifications.
const SHORTEST_WAIT: Duration = Duration::from_micros(100);
/// Maximum sleeps skipped at one instant. A paused clock advances only when all tasks are idle, so a task
/// that loops on a skipped sleep would freeze it.
const SKIPPED_SLEEPS_MAX: u32 = 64;

thread_local! {
    /// The instant of the last skipped sleep, and the number skipped at that instant.
    static SKIPPED_SLEEPS: Cell<Option<(Instant, u32)>> = const { Cell::new(None) };
}

/// Whether to skip a sleep that starts at `now` and is shorter than [`SHORTEST_WAIT`].
fn skips_sleep(now: Instant) -> bool {
    let before = SKIPPED_SLEEPS.get().filter(|(at, _)| *at == now);
    let count = before.map_or(0, |(_, count)| count) + 1;
    SKIPPED_SLEEPS.set(Some((now, count)));
    count <= SKIPPED_SLEEPS_MAX
}

type Instant = <TokioRuntime as AsyncRuntime>::Instant;

/// Tokio with watch channels that wake in order.
#[derive(Debug)]
pub(crate) struct OrderedTokio(TokioRuntime);

impl AsyncRuntime for OrderedTokio {
    type JoinError = TaskError;
    type JoinHandle<T: OptionalSend + 'static> = TaskHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> =
        <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = <TokioRuntime as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = OrderedWatch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        task_set::spawn(future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        let now = Self::Instant::now();
        if deadline > now && deadline - now < SHORTEST_WAIT && skips_sleep(now) {
            // Far enough in the past to have expired despite rounding.
            return TokioRuntime::sleep_until(now - Duration::from_millis(2));
        }
        TokioRuntime::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        join_error.is_panic()
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        TokioRuntime::thread_rng()
    }

    fn new(threads: usize) -> Self {
        Self(TokioRuntime::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }
}

#[cfg(test)]
mod tests {
    use openraft_rt::testing::Suite;

    use super::OrderedTokio;

    #[test]
    fn openraft_runtime_suite() {
        Suite::<OrderedTokio>::test_all();
    }
}
