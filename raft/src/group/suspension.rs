//! [`SystemSleeps`]: detects that the machine was suspended.
//!
//! A Raft leader's lease uses the monotonic clock, which stops during a suspension, while the other members
//! elect a new leader. The boot-time clock keeps running, so a change in the offset between the two clocks
//! reveals a suspension. Followers' acknowledgements from before a suspension do not count for a lease.
//!
//! In a virtual machine that its host pauses both clocks may stop: see "Time" in `docs/internals/architecture.md`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::async_runtime::Instant as _;

use super::types::Instant;
use crate::clock::Clock;

/// The offset may change by this much without a suspension, since the clocks are not read atomically. The
/// safety margin of a lease is larger; see [`crate::Timing::lease_ms`].
const TOLERANCE_NS: u64 = 50_000_000;

/// Preemption between the two clock reads inflates the offset, so the minimum of this many readings is used.
const READINGS: usize = 4;

/// Tracks suspensions of the machine.
pub(crate) struct SystemSleeps {
    clock: Arc<dyn Clock>,
    created_at: Instant,
    /// The difference between the clocks at the last suspension, or at the beginning.
    offset_ns: AtomicU64,
    /// When the last suspension was detected, in nanoseconds since `created_at`; 0: there was none.
    detected_ns: AtomicU64,
}

impl SystemSleeps {
    /// No suspension so far.
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            offset_ns: AtomicU64::new(clock_offset(&*clock)),
            clock,
            created_at: Instant::now(),
            detected_ns: AtomicU64::new(0),
        }
    }

    /// Reads the clocks and returns when a suspension was last detected. Earlier events may be older than the
    /// monotonic clock indicates.
    pub(super) fn last_detected(&self) -> Option<Instant> {
        if self.has_changed(clock_offset(&*self.clock)) {
            self.resample();
        }
        let detected_ns = self.detected_ns.load(Ordering::Acquire);
        (detected_ns > 0).then(|| self.created_at + Duration::from_nanos(detected_ns))
    }

    fn has_changed(&self, offset_ns: u64) -> bool {
        offset_ns.abs_diff(self.offset_ns.load(Ordering::Acquire)) > TOLERANCE_NS
    }

    /// Records a suspension, unless the thread was only preempted between the clock reads.
    fn resample(&self) {
        let readings = [(); READINGS].map(|()| clock_offset(&*self.clock));
        let offset_ns = readings.into_iter().min().unwrap_or_default();
        if self.has_changed(offset_ns) {
            let now = Instant::now().saturating_duration_since(self.created_at);
            let now_ns = u64::try_from(now.as_nanos()).unwrap_or(u64::MAX).max(1);
            // In this order: a thread that reads the new difference reads the new time as well.
            self.detected_ns.fetch_max(now_ns, Ordering::AcqRel);
            self.offset_ns.store(offset_ns, Ordering::Release);
            tracing::warn!("the machine was suspended: local leaders must reconfirm leadership");
        }
    }
}

/// The offset between the clocks: a constant plus the total time suspended.
fn clock_offset(clock: &dyn Clock) -> u64 {
    let monotonic_ns = clock.monotonic_ns();
    clock.boottime_ns().saturating_sub(monotonic_ns)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::SimClock;

    #[tokio::test(start_paused = true)]
    async fn a_suspension_beyond_the_tolerance_is_detected_once() {
        let clock = SimClock::new(0);
        let system_sleeps = SystemSleeps::new(Arc::clone(&clock) as Arc<dyn Clock>);
        tokio::time::advance(Duration::from_secs(5)).await;
        let now = Instant::now();
        clock.suspend(Duration::from_millis(40));
        assert_eq!(system_sleeps.last_detected(), None, "within the tolerance");
        clock.suspend(Duration::from_millis(40));
        assert_eq!(system_sleeps.last_detected(), Some(now), "not twice");
        tokio::time::advance(Duration::from_secs(5)).await;
        assert_eq!(system_sleeps.last_detected(), Some(now));
    }
}
