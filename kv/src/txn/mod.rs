//! The transaction that a client holds: snapshot reads merged with its own buffered writes,
//! savepoints, locks and the commit.
//!
//! A transaction's start timestamp is its id and its first read timestamp. Reads go to the range leader, see
//! the commits up to that timestamp, and are recorded as spans. Writes are buffered on the gateway. The
//! commit sends both sets to the range, which checks in one round, under latches, that no other transaction
//! has written those keys since. A multi-range commit writes intents first ([`several`]).
//!
//! Isolation: SERIALIZABLE validates reads; REPEATABLE READ does not; READ COMMITTED advances its read
//! timestamp with every statement. Every level detects write conflicts and changes to dependencies that the
//! caller declares ([`Txn::require_catalog`], [`Txn::validate_reads`], [`references`]).

mod active;
mod ahead;
mod api;
mod asked;
mod backlog;
mod buffer;
mod commit;
mod deadlock;
mod gateway;
mod large;
mod lasting;
mod lock;
mod long_wait;
mod many;
mod newest;
mod node_lease;
mod numbers;
mod private;
mod probe;
mod read;
mod reads;
mod references;
mod remembered;
mod rests;
mod run;
mod scan;
mod several;
mod state;
mod transaction;

pub use active::ActiveTxns;
pub use api::{CommitInfo, IsolationLevel, KvBatch, Led, Savepoint, ScanOptions, TxnOptions};
pub use asked::Asked;
pub(crate) use deadlock::forget_old_ones;
pub use gateway::Gateway;
pub(crate) use gateway::keep_settled;
pub(crate) use lasting::Entry;
pub use lasting::LastingLock;
pub use long_wait::{LongWait, WaitObserver};
pub(crate) use node_lease::{Touch, whole_ms};
pub use numbers::RowNumbers;
pub use private::{PRIVATE_TABLES, PrivateRows};
pub use references::{Referred, Relationship, SpanGuard};
pub use remembered::Remembered;
pub use scan::Scan;
pub use transaction::Txn;

#[cfg(test)]
mod length_tests;
#[cfg(test)]
mod several_tests;
#[cfg(test)]
mod tests;
