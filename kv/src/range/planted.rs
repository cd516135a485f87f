//! Bugs injected into the transaction protocol, to test that the simulator detects them.

use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

/// An injected bug.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub(crate) enum Fault {
    /// A multi-range transaction commits before all its intents are written.
    DecidesEarly = 1,
    /// A push rolls a transaction back without writing a record.
    ForgetsRollbacks,
    /// A push reports an expired transaction as rolled back without replicating the rollback.
    GivesUpAlone,
    /// An ambiguous commit is retried without checking whether it succeeded.
    CommitsAgain,
    /// A transaction refreshes its read timestamp without validating its reads.
    MovesBlindly,
    /// Garbage collection removes versions that are still readable.
    CollectsEarly,
    /// The locks of an unresponsive node are taken over immediately.
    TakesHastily,
    /// A late intent is written despite a rollback record.
    AdmitsLate,
    /// A spilled transaction takes its commit timestamp without clearing its open mark.
    StaysOpen,
    /// A leader closes a timestamp without waiting for commits in flight.
    ClosesEarly,
    /// Async commit recovery checks only the primary intent.
    LooksNowhere,
    /// The commit of a child does not validate that its parent was not removed.
    IgnoresRemovals,
    /// The commit that removes a parent does not validate that it has no new children.
    IgnoresChildren,
    /// A change of the bounds does not wait for another one.
    OverlapsSplits,
}

/// The bug injected into a component, if any.
#[derive(Debug, Default)]
pub(crate) struct Planted {
    fault: AtomicU8,
    /// Not a bug: a delay between taking the commit timestamp and writing the record, as on a busy node.
    pub(crate) decides_late_ms: AtomicU64,
}

impl Planted {
    /// Enables `fault`.
    pub(crate) fn plant(&self, fault: Fault) {
        self.fault.store(fault as u8, Ordering::Relaxed);
    }

    /// Whether `fault` is enabled.
    pub(crate) fn has(&self, fault: Fault) -> bool {
        self.fault.load(Ordering::Relaxed) == fault as u8
    }

    /// Whether the enabled bug breaks two-phase commits but rarely async commits.
    pub(crate) fn is_of_records(&self) -> bool {
        self.has(Fault::ForgetsRollbacks) || self.has(Fault::GivesUpAlone)
    }
}
