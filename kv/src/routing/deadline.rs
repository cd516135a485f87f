//! [`Deadline`]: the one clock that all retry loops of a request share.

use std::time::Duration;

use parking_lot::Mutex;

/// An attempt gets at least the timeout divided by this, so that one started near the deadline can succeed.
const ATTEMPT_TIMEOUT_DIVISOR: u32 = 10;

/// Bounds the time for which a request finds no leader that answers. It runs from the start of the first failed
/// attempt. Times are those of [`crate::shell::Runtime::monotonic`].
#[derive(Debug)]
pub(crate) struct Deadline {
    timeout: Duration,
    ends_at: Mutex<Option<Duration>>,
}

impl Deadline {
    pub(super) fn new(timeout: Duration) -> Self {
        Self {
            timeout,
            ends_at: Mutex::new(None),
        }
    }

    /// Records the failure of an attempt that started at `began`, and returns the time at which retries end.
    pub(super) fn after_failure(&self, began: Duration) -> Duration {
        *self.ends_at.lock().get_or_insert(began + self.timeout)
    }

    /// The timeout of an attempt that starts `now`.
    pub(super) fn attempt_timeout(&self, now: Duration) -> Duration {
        let left = |end: Duration| {
            end.saturating_sub(now)
                .max(self.timeout / ATTEMPT_TIMEOUT_DIVISOR)
        };
        self.ends_at.lock().map_or(self.timeout, left)
    }

    /// Clears the deadline after progress, so that the next failure starts a full timeout. A wait for another
    /// transaction counts as progress: `lock_timeout` and `statement_timeout` bound that.
    pub(crate) fn reset(&self) {
        *self.ends_at.lock() = None;
    }
}
