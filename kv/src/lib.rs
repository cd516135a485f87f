//! The transactional key-value store: ranges of one ordered keyspace, each replicated by a Raft
//! group, with MVCC, a timestamp oracle and strictly serializable transactions.
//!
//! The layer above holds one [`Db`] per node and opens a [`Txn`] for each transaction. This crate
//! knows nothing of SQL: keys and values are bytes.
//!
//! * `store`: a node's replicas. `storage`: the storage engine below them.
//! * `cluster`: the types of the cluster metadata. `metadata`: delivers its changes to the nodes.
//! * `coordinator`: tracks node liveness and moves replicas.
//! * `placement`: plans those moves. `requests`: the requests to a range. `routing`: sends them to its leader.
//! * `events`: the cluster's log of what an operator must know afterwards.
//! * `stream`: the change records of transactions, in the order of their commits.
//! * `traffic`: counts the round trips of a task.
//! * `shell`: the interface to the operating system and the async runtime.
//! * `fault`: injected bugs that the simulator (`sim`) must detect.
//! * `Watch`: records the keys written in a span, for cache invalidation.
//! * `LeaderSpan`: the part of a span that lies in one range.
//! * `PrivateRows`: the rows of temporary tables, whose ids start at `FIRST_PRIVATE_TABLE_ID`.
//! * `AllocatedRowIds`: row ids for tables without a primary key.
//! * `ForeignKeyMarkerPrefixes`, `ParentLookup`: enforce foreign keys between concurrent transactions.
//! * `SpanGuard`: spans that a constraint check reads; they are validated at commit, not locked.
//! * `SessionLock`: an advisory lock. `LongWait`: a long lock wait, reported to a `WaitObserver`.
//! * `counter`: counters for monitoring. `DataStats`: a node's metrics. `StoredBytes`: a span's estimated size.
//! * `PrefetchRow`, `PrefetchLock`: a row to read ahead of its statement, and the lock to take on it.
//! * `LockWait`: the policy on a lock conflict. `KvBatch`: scanned rows in one buffer.
//! * `CatalogCacheEntry`: a cached value derived from the rows of the SQL catalog.

// Nested async state machines exceed the default recursion limit.
#![recursion_limit = "256"]
#![cfg_attr(
    test,
    allow(
        clippy::cast_possible_truncation,
        clippy::too_many_lines,
        reason = "tests cast small numbers and list many cases"
    )
)]

pub mod cluster;
pub mod concurrency;
mod config;
pub mod coordinator;
pub mod counter;
pub mod db;
pub mod error;
pub mod events;
mod fault;
pub mod keys;
pub mod metadata;
pub mod mvcc;
pub mod oracle;
pub mod placement;
pub mod range;
pub mod requests;
pub mod routing;
pub mod shell;
#[cfg(test)]
mod sim;
pub mod storage;
pub mod store;
pub mod stream;
mod traffic;
pub mod txn;

pub use cluster::{ClusterVersion, Feature};
pub use concurrency::{LockMode, LockStrength, LockWait};
pub use config::DbConfig;
pub use db::{DataStats, Db};
pub use error::{ConflictReason, Error};
pub use events::EventKind;
pub use keys::{Key, Span, Value};
pub use mvcc::WrittenVersion;
pub use pontoon_kv_api::timestamp::{self, Timestamp};
pub use pontoon_raft::NodeId;
pub use range::{PrefetchLock, PrefetchRow, StoredBytes, Watch};
pub use storage::DiskStats;
pub use traffic::{CommitKind, Traffic};
pub use txn::{
    AllocatedRowIds, CatalogCacheEntry, ChangeDefinition, CommitInfo, FIRST_PRIVATE_TABLE_ID,
    ForeignKeyMarkerPrefixes, IsolationLevel, KvBatch, LeaderSpan, LongWait, ObjectLocks,
    ParentLookup, ParentSnapshot, PrepareError, PrepareOptions, PreparedEnd, PreparedTxn,
    PreparedTxns, PrivateRows, RequestStats, RowChanges, Savepoint, Scan, ScanOptions, SessionLock,
    SpanGuard, Txn, TxnOptions, UnsortedRows, WaitObserver, WrittenScan,
};

/// The result of an operation of this crate.
pub type Result<T> = std::result::Result<T, Error>;
