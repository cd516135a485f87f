//! [`EventCounter`]: an event counter that tasks can wait on.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Notify;

/// An event counter. Waiters wake in arrival order: a channel with a randomized order would make simulations
/// nondeterministic.
#[derive(Debug, Default)]
pub(crate) struct EventCounter {
    count: AtomicU64,
    notify: Notify,
}

impl EventCounter {
    /// Counts an event and wakes the waiters.
    pub(crate) fn add(&self) {
        self.count.fetch_add(1, Ordering::AcqRel);
        self.notify.notify_waiters();
    }

    /// The number of events so far.
    pub(crate) fn count(&self) -> u64 {
        self.count.load(Ordering::Acquire)
    }

    /// Waits until the count exceeds `seen`. Cancel-safe.
    pub(crate) async fn wait_past(&self, seen: u64) {
        loop {
            // Register before checking the count, so that no notification is missed.
            let notified = self.notify.notified();
            if self.count() > seen {
                return;
            }
            notified.await;
        }
    }
}
