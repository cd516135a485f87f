//! Time as a trait, so that a whole cluster can run on a simulated clock.
//!
//! Timers follow tokio's clock (which a paused runtime drives); a [`Clock`] gives readings. The
//! real clock is in [`crate::shell`], the only module of this crate that reads the operating system's clocks.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

/// A source of monotonic and wall-clock time.
pub trait Clock: Send + Sync + 'static {
    /// Nanoseconds since a fixed, unspecified origin, without the time that the machine was suspended.
    /// Never goes backwards.
    fn monotonic_ns(&self) -> u64;

    /// Nanoseconds since another fixed origin, including the time that the machine was suspended.
    fn boottime_ns(&self) -> u64;

    /// Milliseconds since the Unix epoch. May jump in both directions.
    fn wall_ms(&self) -> u64;
}

/// A simulated clock that follows the timers of a paused tokio runtime. Tests can set the wall clock, make it
/// jump, and simulate a suspension of the machine.
#[derive(Debug)]
pub struct SimClock {
    origin: Instant,
    suspended_ns: AtomicU64,
    wall_origin_ms: AtomicU64,
}

impl SimClock {
    /// A clock that reads `wall_origin_ms` now. Call it inside the runtime.
    pub fn new(wall_origin_ms: u64) -> Arc<Self> {
        Arc::new(Self {
            origin: runtime_now(),
            suspended_ns: AtomicU64::new(0),
            wall_origin_ms: AtomicU64::new(wall_origin_ms),
        })
    }

    /// Moves the wall clock by `delta_ms` against the monotonic one.
    pub fn jump_wall(&self, delta_ms: i64) {
        let _ = self
            .wall_origin_ms
            .try_update(Ordering::SeqCst, Ordering::SeqCst, |origin| {
                Some(origin.saturating_add_signed(delta_ms))
            });
    }

    /// Simulates a suspension of the machine for `duration`. Timers do not advance.
    pub fn suspend(&self, duration: Duration) {
        let duration_ns = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        self.suspended_ns.fetch_add(duration_ns, Ordering::SeqCst);
    }

    fn elapsed(&self) -> Duration {
        runtime_now().saturating_duration_since(self.origin)
    }
}

impl Clock for SimClock {
    fn monotonic_ns(&self) -> u64 {
        u64::try_from(self.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    fn boottime_ns(&self) -> u64 {
        let suspended_ns = self.suspended_ns.load(Ordering::SeqCst);
        self.monotonic_ns().saturating_add(suspended_ns)
    }

    fn wall_ms(&self) -> u64 {
        let elapsed_ms = u64::try_from(self.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.wall_origin_ms
            .load(Ordering::SeqCst)
            .saturating_add(elapsed_ms)
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "a paused runtime's clock is the simulated one"
)]
/// The time of tokio's clock, which is simulated on a paused runtime.
pub(crate) fn runtime_now() -> Instant {
    Instant::now()
}
