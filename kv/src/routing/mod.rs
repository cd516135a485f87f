//! Routes requests to the leaders of ranges.
//!
//! ```text
//! Txn --get, scan, commit, ...--> Router        -- leads here --> Replica
//!                                     \--send--> Peers (network) --> serve() of another node
//! ```
//!
//! A call goes directly to the local replica if that leads. Otherwise it is sent as a `Request` to the
//! presumed leader and retried until a response or its [`Deadline`]. Requests may be lost, delayed or
//! duplicated, so all are safe to retry; those that must take effect only once are marked as retries
//! (`Request::mark_retry`).
//!
//! A range without a usable local replica is looked up in the system range and cached until it moves
//! (`RangeLocation`). The system range is range 1; the node that leads it is the *coordinator*.
//!
//! Row locks are requested the same way ([`crate::range::LockRequest`]). They are an optimization: a lost
//! lock costs at most a conflict. The leader releases a transaction's locks if the node that runs it dies.
//!
//! * `direct`: routes reads and single-range commits. `validation`: checks a read set across ranges.
//! * `latched`: commits that do so under the latches of their writes. `RangeWrites`: the writes to one range.
//! * `rows`: `ScannedRows`, the result of a local or remote scan. `voters`: lists the voters of each range.
//! * `CleanupLanes`: batch the work after commits. `SweepTimes`: the times of recent sweeps for abandoned intents.
//! * `unambiguous`: turns an unknown result of resolving another transaction's intents into a definite error.
//! * `nodes`: requests addressed to nodes instead of ranges; a `CallHandler` serves them.
//! * `OracleService`: the timestamp oracle, on the coordinator. `ClusterTimestamps`: its client.
//! * `PushPolicy`: how a request that an intent blocks pushes the intent's transaction.

mod cleanup;
mod deadline;
mod direct;
mod dispatch;
#[cfg(test)]
mod dispatch_tests;
mod intents;
mod latched;
mod lookup;
mod nodes;
mod oracle_client;
mod range_cache;
mod range_writes;
mod router;
mod rows;
mod timestamps;
mod validation;
mod voters;

pub(crate) use cleanup::CleanupLanes;
pub(crate) use deadline::Deadline;
pub(crate) use direct::{PAGE_BYTES, Reader};
pub(crate) use dispatch::unexpected_response;
pub(crate) use intents::{PushPolicy, SweepTimes, unambiguous};
pub(crate) use nodes::CallHandler;
pub(crate) use oracle_client::ClusterTimestamps;
pub(crate) use range_cache::{RangeCache, Route};
pub(crate) use range_writes::RangeWrites;
pub use router::Router;
pub(crate) use rows::ScannedRows;
pub use timestamps::OracleService;
pub(crate) use validation::partition_reads;
pub use voters::RangeVoters;
pub(crate) use voters::voters_of;
