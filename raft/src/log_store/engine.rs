//! The traits of the Raft log: [`LogEngine`] is the one log of a store (a data directory), and [`GroupLog`]
//! is one group's part of it. Changes of all groups enter one queue, which is written to segment files in
//! batches, normally by the log thread.

use std::sync::Arc;

use crate::error::OpenError;
use crate::ids::{GroupId, LogPosition, ReplicaId};
use crate::invariant::Violation;
use crate::state_machine::{Entry, StorageError};
use crate::transport::Vote;

/// Completion callback, called once when the operation is durable or has failed. Runs on the writing thread:
/// it must be short and must not block or call into the log.
pub type Done = Box<dyn FnOnce(Result<(), StorageError>) + Send>;

/// The log of a store, shared by its groups.
///
/// Order: calls on one [`GroupLog`] take effect in call order, in memory at once and later on disk. Failure:
/// after the first failed write or sync every later call fails; the process should exit, since the on-disk
/// state is unknown. A full disk is not a failure: queued writes wait for free space
/// ([`LogStats::waits_for_space`]).
pub trait LogEngine: Send + Sync + 'static {
    /// Opens the log of a group, creating it when there is none.
    fn open_group(
        &self,
        group: GroupId,
        replica: ReplicaId,
    ) -> Result<Arc<dyn GroupLog>, OpenError>;

    /// Groups that have a log, in order, with the replica each belongs to.
    fn groups(&self) -> Vec<(GroupId, ReplicaId)>;

    /// The replica that a group's log belongs to, if there is a log.
    fn owner(&self, group: GroupId) -> Option<ReplicaId>;

    /// Removes a group and its whole log. The caller must have shut the group down.
    fn remove_group(&self, group: GroupId, done: Done);

    /// Counters since the log was opened.
    fn stats(&self) -> LogStats;

    /// Schedules space reclamation for a nearly full disk: compacts sparse segments and removes unused ones.
    /// Does not block, and drops no entry.
    fn shrink(&self);

    /// Writes and syncs the queue, then stops. Later calls fail.
    fn shutdown(&self);
}

/// The log of one group.
pub trait GroupLog: Send + Sync + 'static {
    /// The current state of the log, including unsynced changes.
    fn state(&self) -> LogState;

    /// Appends entries, which must follow the last one without a hole. They can be read when this
    /// returns; `done` is called when they are durable.
    fn append(&self, entries: Vec<Entry>, done: Done);

    /// Like [`Self::append`], but need not wake the log thread: the entries may stay queued until
    /// [`Self::write_inline`], which the caller must call next.
    fn append_without_wake(&self, entries: Vec<Entry>, done: Done) {
        self.append(entries, done);
    }

    /// Writes and syncs the queue inline, running the callbacks on the calling thread, if the disk is fast
    /// and no other thread is writing. Otherwise wakes the log thread. An inline write saves two thread
    /// switches for a caller that has nothing to do until its entries are durable.
    fn write_inline(&self) {}

    /// Stores the vote. `done` is called when it is durable.
    fn save_vote(&self, vote: Vote, done: Done);

    /// Notes that the state machine may be ahead of the log up to `position`, because a snapshot is
    /// about to be installed. `done` is called when that is durable.
    fn expect_snapshot(&self, position: LogPosition, done: Done);

    /// Drops every entry after `last` (all of them for `None`). Durable with the next append.
    fn truncate_after(&self, last: Option<LogPosition>);

    /// Drops every entry up to and including `upto`, which may lie above the end of the log (after a snapshot
    /// was installed). Durable with the next append; after a crash before that, the entries may reappear.
    fn purge(&self, upto: LogPosition);

    /// Reads entries `from..to` (indexes, `to` exclusive), as many as fit in `bytes_max` bytes, but at least
    /// one. Entries outside of the log are left out. May read from disk.
    fn entries(&self, from: u64, to: u64, bytes_max: usize) -> Result<Vec<Entry>, StorageError>;

    /// Bytes of the entries the log holds.
    fn bytes(&self) -> u64;

    /// The first index of the longest log suffix that fits in `bytes`.
    fn first_index_of_suffix(&self, bytes: u64) -> u64;

    /// The position of the entry at `index`, if the log holds it or it is the last one purged.
    fn position(&self, index: u64) -> Option<LogPosition>;

    /// Verifies the invariants of the log's index, if it has one.
    fn check(&self) -> Result<(), Violation> {
        Ok(())
    }
}

/// The vote and bounds of a group's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LogState {
    /// The newest vote.
    pub vote: Option<Vote>,
    /// A snapshot up to here is being installed or the replica began with one: the data may be
    /// ahead of the log up to this position, and no further.
    pub expected_snapshot: Option<LogPosition>,
    /// The last entry purged.
    pub purged: Option<LogPosition>,
    /// The last entry; `purged` when there is none after it.
    pub last: Option<LogPosition>,
}

/// Counters of a log since it was opened, and its current use of the disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LogStats {
    /// Batches written, each with one sync.
    pub batches: u64,
    /// Records in them.
    pub records: u64,
    /// Bytes in them.
    pub bytes: u64,
    /// Segment files in use.
    pub segments: u64,
    /// Bytes of entries rewritten to free old segments.
    pub bytes_rewritten: u64,
    /// Queued writes are blocked until the disk has free space.
    pub waits_for_space: bool,
    /// A write is due or under way. If `batches` does not rise meanwhile, the disk hangs.
    pub is_busy: bool,
}
