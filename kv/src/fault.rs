//! Planted bugs: deliberate faults that the simulator must detect.
//!
//! A component calls [`Planted::has`] at the place of the fault. Outside tests [`Planted`] is zero-sized and
//! `has` is always false, so the compiler removes the faulty branch.
//!
//! The *coordinator* is the leader of range 1, which runs the timestamp oracle. With each timestamp it *announces*
//! the last change of the SQL catalog. A range is *frozen* before a merge: it stops serving requests. A *metadata
//! watch* is a subscription to changes of the cluster's nodes, ranges and placement rules.

#[cfg(test)]
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

/// How long a task stalls within the race of a planted bug, so that a short search finds it.
pub(crate) const PLANTED_STALL: Duration = Duration::from_millis(100);

/// An injected bug.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub(crate) enum Fault {
    /// A multi-range transaction commits before all its intents are written.
    DecidesEarly = 1,
    /// A push (a blocked request's check of the blocking transaction) rolls that transaction back without
    /// writing a record.
    ForgetsRollbacks,
    /// A push reports an expired transaction as rolled back without replicating the rollback.
    UnreplicatedRollback,
    /// An ambiguous commit is retried without checking whether it succeeded.
    CommitsAgain,
    /// A transaction refreshes its read timestamp without validating its reads.
    UnvalidatedRefresh,
    /// The oracle follows every jump of its wall clock.
    FollowsClockJump,
    /// A coordinator that has just started takes the time from its wall clock alone.
    TrustsOwnClock,
    /// The age of history is a difference of timestamps, even across a stop of all nodes.
    AgesByTimestamps,
    /// Garbage collection removes versions that are still readable.
    CollectsEarly,
    /// The session locks (advisory locks) of an unresponsive node are taken over before that node's liveness lease
    /// expires.
    EarlyLockTakeover,
    /// A commit checks its session locks only before it is sent.
    UnfencedCommit,
    /// A node whose disk hangs keeps its leaderships.
    LeadsOnHangingDisk,
    /// A node whose disk hangs keeps the locks of its transactions.
    KeepsLocksOfHangingNode,
    /// An emptied store opens the replica ids that it has had before.
    ReopensLostReplicas,
    /// A leader whose rows differ from those of the majority removes one of the others.
    TrustsLeadersRows,
    /// A late intent is written despite a rollback record.
    IntentAfterRollback,
    /// A large transaction takes its commit timestamp while its primary intent is still marked open, which
    /// tells readers not to wait for it.
    KeepsOpenMark,
    /// A leader closes a timestamp without waiting for commits in flight.
    ClosesEarly,
    /// A leader closes a timestamp for a follower that has not applied all entries.
    ClosesForLaggingFollower,
    /// Async commit recovery checks only the primary intent.
    SkipsProbes,
    /// Foreign keys: the commit of a child row does not validate that its parent's key was not deleted or changed.
    IgnoresRemovals,
    /// Foreign keys: the commit that removes a parent row does not validate that it has no new children.
    IgnoresChildren,
    /// A split or merge does not wait for another change of the same range's bounds.
    OverlapsSplits,
    /// A new coordinator does not load the catalog change that its predecessor announced.
    ForgetCatalogChange,
    /// Readers do not wait for the latches of commits that are not applied yet.
    SkipWaits,
    /// The timestamp oracle does not announce catalog changes, so nodes keep stale cached catalogs.
    UnreportedCatalogChange,
    /// Ranges are merged before all their replicas are frozen.
    SkipFreezeWait,
    /// Commits over several ranges take their timestamps before their intents are in place.
    EarlyTimestamps,
    /// Span watches, which record written keys for the column cache, see only the first commit in an apply
    /// batch.
    SkipWatchEvents,
    /// Splits do not wait for requests in progress, and entries are applied without a bounds check.
    SkipBounds,
    /// Entries are applied without checking the term in which they were evaluated.
    SkipTerms,
    /// Ranges are merged without being frozen.
    SkipFreeze,
    /// A commit trusts an earlier lookup that found no version of an inserted key, though another transaction
    /// may have written the key since.
    SkipsInsertCheck,
    /// Commits do not validate reads.
    SkipValidation,
    /// Readers do not see intents.
    SkipIntents,
    /// Metadata watches do not wait for commits in progress.
    WatchSkipsCommitWait,
    /// Announcements of catalog changes are not replicated, so only the current coordinator has them.
    UnreplicatedCatalogChange,
    /// A metadata watch subscribes to changes only after its read.
    SubscribesLate,
    /// Locking a table has no effect.
    SkipsTableLock,
    /// The reads of a locked table are not validated, although the lock can be lost.
    TrustsTableLock,
    /// A write does not remove its key from a span that scans skip as deleted.
    KeepsDeadSpans,
    /// A scan that stops early does not validate the keys that it has passed.
    ForgetsPartialScans,
    /// A load writes pending rows on keys that have versions.
    LoadsOverVersions,
    /// A split within a run of pending rows leaves the new range without its part of the run.
    SplitDropsLoadedRun,
    /// The cache of recent writes does not learn that a load has committed.
    UnnotedLoad,
    /// The change log does not learn that a load has committed.
    UnloggedLoad,
    /// A change log that has just turned on counts as complete for earlier commits too.
    TrustsNewChangeLog,
    /// A round of the stream orders its commits by their start.
    SequencesByStart,
    /// A round of the stream writes its log although another round has preceded it.
    SequencesTwice,
    /// A rollback to a savepoint leaves the undone changes in the change record.
    KeepsUndoneChanges,
    /// A commit under latches does not validate its reads through the router.
    SkipsOutsideReads,
    /// Readers pass a joint prewrite until it has its timestamp.
    AdmitsLateReaders,
    /// The check that a read is current passes over the latches and intents of later commits.
    OverlooksCommitsInFlight,
    /// A transaction with an early start does not check the reads that no remote leader has checked.
    TrustsEarlyReads,
    /// A catalog change does not wait for the leases on the catalog.
    IgnoresLeases,
    /// A commit joins a batch that has requested its timestamps already.
    JoinsTimedBatch,
    /// A new leader serves before it has the undelivered records of its links.
    ServesUnsettled,
    /// The source of a link lists its records for a settlement while it may still add one.
    SettlesWithoutFence,
    /// The latches in the target of a link end with the commit, before the delivery.
    ReleasesUndelivered,
    /// An optimistic statement validates its stale reads only from its read timestamp.
    TrustsStaleReads,
    /// A prewrite requests the commit timestamp of two phases before it has its latches.
    TimesBeforeLatches,
    /// The clean-up of many commits removes their records although it has not resolved all their intents.
    ForgetsUnresolved,
    /// A carried commit gives up the latches of its own ranges when it joins the carrier's queue.
    ReleasesCarried,
    /// Of several leaders, only that of the primary key validates the reads.
    ValidatesAtOneLeader,
    /// Recovery takes an intent of the two phases that follow a joint prewrite for one of the async commit.
    CountsPlainIntents,
    /// A commit may write what a prepared transaction has read.
    IgnoresClaimedReads,
    /// A claim is placed although its keys have intents.
    ClaimsOverIntents,
    /// A split leaves all claims in its left range.
    SplitDropsClaims,
}

/// The bug planted in a component, if any.
#[derive(Debug, Default)]
pub(crate) struct Planted {
    /// The discriminant of the [`Fault`]; 0 for none.
    #[cfg(test)]
    fault: AtomicU8,
    /// Not a bug: a delay between taking the commit timestamp and writing the transaction record, as on a busy
    /// node.
    #[cfg(test)]
    pub(crate) decides_late_ms: AtomicU64,
    /// Not a bug: a delay before the replica of a merged range is shut down.
    #[cfg(test)]
    pub(crate) shutdown_delay_ms: AtomicU64,
}

#[cfg(test)]
impl Planted {
    /// Enables `fault`.
    pub(crate) fn plant(&self, fault: Fault) {
        self.fault.store(fault as u8, Ordering::Relaxed);
    }

    /// Whether `fault` is enabled.
    pub(crate) fn has(&self, fault: Fault) -> bool {
        self.fault.load(Ordering::Relaxed) == fault as u8
    }
}

#[cfg(not(test))]
impl Planted {
    /// Only tests plant bugs.
    pub(crate) const fn has(&self, _: Fault) -> bool {
        false
    }
}

impl Planted {
    /// Whether async commit is turned off, so that a transaction record decides every multi-range commit: the
    /// planted bug would rarely show otherwise.
    pub(crate) fn needs_txn_record(&self) -> bool {
        self.has(Fault::ForgetsRollbacks) || self.has(Fault::UnreplicatedRollback)
    }

    /// Whether commits under latches are turned off for the same reason.
    pub(crate) fn needs_two_phases(&self) -> bool {
        self.needs_txn_record()
            || self.has(Fault::EarlyTimestamps)
            || self.has(Fault::DecidesEarly)
            || self.has(Fault::TimesBeforeLatches)
    }
}
