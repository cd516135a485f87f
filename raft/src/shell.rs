//! The impure shell around the deterministic core: the operating system's clocks, entropy and threads. Other
//! modules read the system's clocks through this one; their async timers use tokio's clock, which a simulation
//! can pause.

#![expect(
    clippy::disallowed_methods,
    reason = "this module makes the system calls"
)]

use std::io;
use std::sync::Arc;
use std::thread::{Builder, JoinHandle};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use crate::clock::Clock;

/// The system's clocks.
#[derive(Debug)]
pub struct SystemClock {
    origin: Instant,
}

impl SystemClock {
    /// A clock whose monotonic readings start now.
    pub fn new() -> Arc<Self> {
        Arc::new(Self {
            origin: Instant::now(),
        })
    }
}

impl Clock for SystemClock {
    fn monotonic_ns(&self) -> u64 {
        u64::try_from(self.origin.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    fn boottime_ns(&self) -> u64 {
        // std's clock does not count the time of a suspension (`clock_gettime(2)`).
        #[cfg(target_os = "linux")]
        {
            let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
            let seconds = u64::try_from(now.tv_sec).unwrap_or(0);
            let nanoseconds = u64::try_from(now.tv_nsec).unwrap_or(0);
            seconds
                .saturating_mul(1_000_000_000)
                .saturating_add(nanoseconds)
        }
        #[cfg(not(target_os = "linux"))]
        self.monotonic_ns()
    }

    fn wall_ms(&self) -> u64 {
        let since_epoch = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX)
    }
}

/// A seed from the system's entropy, for [`crate::Host::open`].
pub fn entropy_seed() -> u64 {
    rand::random()
}

/// Starts a named thread.
pub(crate) fn spawn_thread(
    name: &str,
    body: impl FnOnce() + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    Builder::new().name(name.to_owned()).spawn(body)
}

/// A monotonic clock reading, for timing writes.
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// Sleeps on the calling thread, which must not be a runtime worker.
pub(crate) fn pause(duration: Duration) {
    std::thread::sleep(duration);
}

/// Starts a task on the current tokio runtime.
pub(crate) fn spawn_task(
    task: impl Future<Output = ()> + Send + 'static,
) -> tokio::task::JoinHandle<()> {
    tokio::spawn(task)
}

/// Runs `body` on the blocking pool, where a panic becomes an error. On a single-threaded runtime, as in
/// simulations, it runs inline.
pub(crate) async fn blocking<T: Send + 'static>(
    body: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    match tokio::runtime::Handle::current().runtime_flavor() {
        tokio::runtime::RuntimeFlavor::MultiThread => {
            let task = tokio::task::spawn_blocking(body);
            task.await.map_err(io::Error::other)
        }
        _ => Ok(body()),
    }
}
