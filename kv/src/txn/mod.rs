//! The transaction that a client holds: snapshot reads merged with its own buffered writes,
//! savepoints, locks and the commit.
//!
//! A transaction's start timestamp is its id and its first read timestamp. Reads go to the range leader, see
//! the commits up to that timestamp, and are recorded as spans. Writes are buffered on the gateway, the
//! client's node. The commit sends the read and write sets to the range, which checks in one round, under
//! latches, that no other transaction has written those keys since the read timestamp. A multi-range commit
//! writes intents first ([`multi_range`]).
//!
//! Isolation: SERIALIZABLE validates reads; REPEATABLE READ does not; READ COMMITTED advances its read
//! timestamp with every statement. Every level detects write conflicts and changes to dependencies that the
//! caller declares ([`Txn::require_unchanged`], [`Txn::validate_reads_of`], [`references`]).
//!
//! * `backlog`: delays large transactions while compaction is behind.
//! * `bulk`: checks and buffers batches of writes.
//! * `spill`: moves writes to files. `run`: one such file. `newest`: a merge that keeps each key's newest entry.
//! * `lock_strengths`: takes back the upgrades of row locks at a rollback to a savepoint.
//! * `remote_locks`: releases row locks on other nodes before a rollback or a commit answers.
//! * `write_memory`: the limits that all write buffers and all large commits of a node share.
//! * `read`: performs reads. `reads`: the read set. `many`: multi-key reads. `probe`: health checks.
//! * `close_parked_scans`: the task that closes the snapshots of long scans, which hold memory.
//! * `private`: the rows of temporary tables. `row_ids`: row ids for tables without a primary key.
//! * `ForeignKeyMarkerPrefixes`, `ParentLookup`: enforce foreign keys between concurrent transactions.
//! * `SpanGuard`: spans that a constraint check reads; they are validated at commit, not locked.
//! * `announcement`: locks that show an uncommitted value to the writers of conflicting ones.
//! * `SessionLock`: an advisory lock, which expires with the `NodeLease` when its node's heartbeats stop.
//! * `ObjectLocks`: locks on tables and other objects, in the modes of LOCK TABLE.
//! * `LongWait`: a long lock wait, reported to a `WaitObserver`.
//! * `LeaderSpan`: the part of a span that lies in one range.
//! * `large`: commits transactions that are too large for memory or for one Raft command.
//! * `events`: events that are recorded if the transaction commits.
//! * `prefetch`: reads and locks the rows of the next statements in one request.
//! * `WrittenScan`: lists the versions that were written since a timestamp, for backups.
//! * `sweep_abandoned`: the task that cleans up abandoned intents and row locks.
//! * `HolderEntryId`: identifies one stored holder of a `SessionLock`. `KvBatch`: scanned rows in one buffer.

mod abandon;
mod absent;
mod active;
mod announcement;
mod api;
mod backlog;
mod buffer;
mod bulk;
mod catalog_cache;
mod catalog_dependencies;
mod commit;
mod context;
mod deadlock;
mod events;
mod feature;
mod large;
mod lock;
mod lock_strengths;
mod long_wait;
mod many;
mod multi_range;
#[cfg(test)]
mod multi_range_tests;
mod newest;
mod node_lease;
mod object_locks;
mod parked;
mod prefetch;
mod private;
mod probe;
mod read;
mod reads;
mod references;
mod remote_locks;
mod request_stats;
mod row_changes;
mod row_ids;
mod run;
mod sample;
mod scan;
mod session_lock;
mod spill;
mod state;
mod transaction;
mod unsorted;
mod write_memory;
mod written;

pub use active::ActiveTxns;
pub use api::{
    CommitInfo, IsolationLevel, KvBatch, LeaderSpan, Savepoint, ScanOptions, TxnOptions,
};
pub use catalog_cache::CatalogCacheEntry;
pub use context::TxnContext;
pub(crate) use context::sweep_abandoned;
pub(crate) use deadlock::remove_stale_session_locks;
pub use long_wait::{LongWait, WaitObserver};
pub(crate) use node_lease::{NodeLease, as_millis};
pub use object_locks::ObjectLocks;
pub(crate) use parked::close_parked_scans;
pub use private::{FIRST_PRIVATE_TABLE_ID, PrivateRows};
pub use references::{ForeignKeyMarkerPrefixes, ParentLookup, SpanGuard};
pub use request_stats::RequestStats;
pub use row_changes::{CommittedRowChanges, RowChanges};
pub use row_ids::AllocatedRowIds;
pub use sample::Sampler;
pub use scan::Scan;
pub(crate) use session_lock::HolderEntryId;
pub use session_lock::SessionLock;
pub use transaction::Txn;
pub use unsorted::UnsortedRows;
pub use written::WrittenScan;

#[cfg(test)]
mod length_tests;
#[cfg(test)]
mod tests;
