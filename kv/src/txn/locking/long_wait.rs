//! Reports long lock waits to an observer that the SQL layer supplies.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;

use crate::concurrency::{LockStrength, Owner};
use crate::keys::Key;
use crate::txn::transaction::Txn;

/// A wait for a lock that has lasted longer than [`WaitObserver::threshold`].
#[derive(Clone, Copy, Debug)]
pub struct LongWait<'a> {
    /// The row.
    pub key: &'a [u8],
    /// The requested strength.
    pub strength: LockStrength,
    /// How long it has lasted.
    pub waited: Duration,
    /// The known conflicting holders and earlier waiters; `None` once the lock is granted.
    pub blockers: Option<&'a [Owner]>,
}

/// Receives a report when a wait becomes long, and another if the lock is granted. It must not block.
pub trait WaitObserver: Send + Sync {
    /// The wait time that triggers a report; `None` disables reports. Checked ten times a second.
    fn threshold(&self) -> Option<Duration>;

    /// Takes a report.
    fn report(&self, wait: LongWait<'_>);
}

/// Times one wait.
pub(in crate::txn) struct WaitTimer {
    key: Key,
    strength: LockStrength,
    began: Duration,
    is_reported: bool,
}

impl Txn {
    /// Sets the observer of long waits. A transaction keeps its first observer.
    pub fn observe_waits(&self, observer: Arc<dyn WaitObserver>) {
        self.inner.wait_observer.get_or_init(|| observer);
    }

    pub(in crate::txn) fn time_wait(&self, key: &Key, strength: LockStrength) -> WaitTimer {
        WaitTimer {
            key: key.clone(),
            strength,
            began: self.txn_context().runtime.monotonic(),
            is_reported: false,
        }
    }

    /// Reports a wait that has just become long.
    pub(in crate::txn) async fn note_waiting(&self, timer: &mut WaitTimer) {
        let observer = self.inner.wait_observer.get();
        let threshold = observer.and_then(|observer| observer.threshold());
        if timer.is_reported || threshold.is_none_or(|threshold| self.waited(timer) < threshold) {
            return;
        }
        timer.is_reported = true;
        let owner = self.inner.owner();
        let blocked = self.txn_context().blockers_of_own(&owner).boxed().await;
        self.report_wait(
            timer,
            Some(&blocked.map_or_else(Vec::new, |blocked_on| blocked_on.by)),
        );
    }

    /// Reports the end of a long wait.
    pub(in crate::txn) fn note_granted(&self, timer: &WaitTimer) {
        if timer.is_reported {
            self.report_wait(timer, None);
        }
    }

    fn waited(&self, timer: &WaitTimer) -> Duration {
        self.txn_context()
            .runtime
            .monotonic()
            .saturating_sub(timer.began)
    }

    fn report_wait(&self, timer: &WaitTimer, blockers: Option<&[Owner]>) {
        if let Some(observer) = self.inner.wait_observer.get() {
            observer.report(LongWait {
                key: &timer.key,
                strength: timer.strength,
                waited: self.waited(timer),
                blockers,
            });
        }
    }
}
