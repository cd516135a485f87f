//! Faults of the protocol of transactions, planted to see that the simulator finds them.

use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

/// A fault.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub(crate) enum Fault {
    /// A transaction over several ranges is decided before all of its intents are there.
    DecidesEarly = 1,
    /// Whoever rolls a transaction back leaves no record of that.
    ForgetsRollbacks,
    /// Whoever finds a transaction undecided for long takes it for rolled back, and tells nobody.
    GivesUpAlone,
    /// A commit whose outcome was unknown is done again without a look whether it took place.
    CommitsAgain,
    /// A transaction moves its snapshot without a look at what it has read.
    MovesBlindly,
    /// Versions are collected that somebody may read yet.
    CollectsEarly,
    /// A node that does not answer counts as gone at once for whoever wants what it has.
    TakesHastily,
    /// An intent is written though somebody has seen to it that it is not to come.
    AdmitsLate,
    /// A transaction too large for memory takes its timestamp while others take it for open.
    StaysOpen,
    /// A leader says that everything is applied while commits are under way.
    ClosesEarly,
    /// Of an async commit only the intent at the primary key is looked for.
    LooksNowhere,
    /// The commit of a child does not validate that its parent was not removed.
    IgnoresRemovals,
    /// The commit that removes a parent does not validate that it has no new children.
    IgnoresChildren,
    /// A change of the bounds does not wait for another one.
    OverlapsSplits,
}

/// The fault that something has, if any.
#[derive(Debug, Default)]
pub(crate) struct Planted {
    fault: AtomicU8,
    /// No fault: a commit pauses so long between taking its timestamp and deciding, as on a busy node.
    pub(crate) decides_late_ms: AtomicU64,
}

impl Planted {
    /// From now on it has this one.
    pub(crate) fn plant(&self, fault: Fault) {
        self.fault.store(fault as u8, Ordering::Relaxed);
    }

    /// Whether it has this one.
    pub(crate) fn has(&self, fault: Fault) -> bool {
        self.fault.load(Ordering::Relaxed) == fault as u8
    }

    /// Whether it has one that does harm where the record of a transaction decides, and hardly ever where
    /// the presence of its intents does.
    pub(crate) fn is_of_records(&self) -> bool {
        self.has(Fault::ForgetsRollbacks) || self.has(Fault::GivesUpAlone)
    }
}
