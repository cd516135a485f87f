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
//! * `reading`, `writing`, `locking`: what a transaction does before its commit. `probe`: health checks.
//! * `early`: transactions that begin without waiting for a timestamp. `optimistic`: statements that read followers.
//! * `close_parked_scans`: the task that closes the snapshots of long scans, which hold memory.
//! * `ForeignKeyMarkerPrefixes`, `ParentLookup`: enforce foreign keys between concurrent transactions.
//! * `SpanGuard`: spans that a constraint check reads; they are validated at commit, not locked.
//! * `SessionLock`: an advisory lock, which expires with the `NodeLease` when its node's heartbeats stop.
//! * `ObjectLocks`: locks on tables and other objects, in the modes of LOCK TABLE.
//! * `LongWait`: a long lock wait, reported to a `WaitObserver`.
//! * `LeaderSpan`: the part of a span that lies in one range.
//! * `large`: commits transactions that are too large for memory or for one Raft command.
//! * `prepared`: transactions that are validated and stored now, and committed later by any node.
//! * `events`: events that are recorded if the transaction commits.
//! * `WrittenScan`: lists the versions that were written since a timestamp, for backups.
//! * `sweep_abandoned`: the task that cleans up abandoned intents and row locks.
//! * `HolderEntryId`: identifies one stored holder of a `SessionLock`. `KvBatch`: scanned rows in one buffer.

mod abandon;
mod active;
mod api;
mod catalog_cache;
mod catalog_dependencies;
mod commit;
mod context;
mod early;
mod events;
mod feature;
mod forecast;
mod joint;
mod large;
mod locking;
mod multi_range;
#[cfg(test)]
mod multi_range_tests;
mod optimistic;
mod prepared;
mod probe;
mod reading;
mod references;
mod state;
mod transaction;
mod writing;

pub use active::ActiveTxns;
pub use api::{
    CommitInfo, IsolationLevel, KvBatch, LeaderSpan, Savepoint, ScanOptions, TxnOptions,
};
pub use catalog_cache::CatalogCacheEntry;
pub use context::TxnContext;
pub(crate) use context::sweep_abandoned;
pub(crate) use locking::deadlock::remove_stale_session_locks;
pub use locking::long_wait::{LongWait, WaitObserver};
pub(crate) use locking::node_lease::{NodeLease, as_millis};
pub use locking::object_locks::ObjectLocks;
pub(crate) use locking::session_lock::HolderEntryId;
pub use locking::session_lock::SessionLock;
pub use prepared::{PrepareError, PrepareOptions, PreparedEnd, PreparedTxn, PreparedTxns};
pub(crate) use reading::parked::close_parked_scans;
pub use reading::request_stats::RequestStats;
pub use reading::sample::Sampler;
pub use reading::scan::Scan;
pub use reading::written::WrittenScan;
pub use references::{ForeignKeyMarkerPrefixes, ParentLookup, ParentSnapshot, SpanGuard};
pub use transaction::Txn;
pub use writing::change_record::ChangeDefinition;
pub(crate) use writing::change_record::RecordHead;
pub use writing::private::{FIRST_PRIVATE_TABLE_ID, PrivateRows};
pub use writing::row_changes::{CommittedRowChanges, RowChanges};
pub use writing::row_ids::AllocatedRowIds;
pub use writing::unsorted::UnsortedRows;

#[cfg(test)]
mod length_tests;
#[cfg(test)]
mod tests;
