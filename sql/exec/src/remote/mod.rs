//! Distributed execution: runs plan fragments on the nodes that lead the ranges a query reads. The *gateway*
//! is the node of the session that runs the statement.
//!
//! ```text
//! Scan        rows = fragment 1, fragment 2, ...     in key order
//! Aggregate   final <-- gather <-- partial aggregate on the gateway
//!                              <-- partial aggregate on n2, n3, ...
//! Sort, Limit top n <-- gather <-- top n on the gateway
//!                              <-- top n on n2, n3, ...
//! Aggregate   groups <-- gather <-- final aggregate per partition <-- shuffle <-- partial aggregates
//! Join        rows <-- gather <-- each node's local rows joined with a small broadcast side
//! Join        rows <-- gather <-- join per partition <-- shuffle of both sides by join key
//! ```
//!
//! A fragment ([`PlanFragment`]) consists of a table, key spans and operators. The remote node runs it in a
//! separate transaction at the gateway transaction's read timestamp. Its reads use normal routing, so
//! placement affects only speed: ranges may move, and the gateway runs a fragment whose node does not start
//! it. A fragment that cannot fall back this way is *lost*: the gateway reruns the whole plan locally, or
//! fails the statement if the plan has produced rows. The gateway records the reads for validation.
//!
//! [`FragmentStats`] collects fragment statistics for EXPLAIN (DIST). The transport between nodes
//! ([`SqlTransport`]) also carries requests for their sessions and statement statistics.
//!
//! Anything that depends on the session (time zone, settings, uncommitted writes, current time) runs on the
//! gateway.
//!
//! * `draft`: the parallel part of a plan, before nodes are assigned. `Distribution`: the same, afterwards.
//! * `portable`: decides which expressions evaluate identically on every node.
//! * `Placement`: a fragment and its node. `Top`: a fragment's top-N. `Measured`: its execution statistics.
//! * `PreparedFragment`: a `Placement` prepared for execution: a local physical plan, or a `RemoteFragment`.
//! * `Cursors`: the fragments that this node runs for other nodes.
//! * `lease`: renews the leases of remote fragments; a node stops a fragment whose lease expires.
//! * `produce`, `fetch`: the sending and the receiving side of a fragment's result pages.
//! * `in_order`: concatenates the rows of fragments. `is_lost`: whether an error reports a lost fragment.
//! * `Shuffled`: a shuffle with the operators that consume its partitions.
//! * `BackendsRequest`: lists or signals a node's sessions.
//! * `DatabaseSessionsRequest`: counts a node's sessions in one database, and may terminate them.
//! * `ContendedTablesRequest`: makes a node's writers of some tables take locks, for a schema change.
//! * `ForgetSequenceRequest`: makes a node drop its reserved values of a sequence after `setval`.

mod distributed_scan;
pub(crate) mod distribution;
mod draft;
pub(crate) mod exchange_input;
mod fetch;
mod fragment;
mod lease;
mod operators;
mod partitioner;
mod portable;
mod produce;
mod serve;
mod sessions;
pub(crate) mod shuffle;
mod stats;
mod wire;

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use pontoon_kv::NodeId;

pub use distributed_scan::{DistributedScan, Placement};
pub use distribution::{
    Distribution, RequestedResult, Shuffled, distribution, explain_distribution,
};
pub use exchange_input::exchange_input;
pub use fetch::{PreparedFragment, RemoteFragment, gather, in_order, is_lost};
pub use fragment::{ExchangeInput, PlanFragment};
pub use operators::{AggregateStage, Top};
pub use serve::{Cursors, FragmentId};
pub use sessions::{
    BackendsRequest, ContendedTablesRequest, DatabaseSessionsRequest, ForgetSequenceRequest,
    LocalSessions, SchemaNotice, StatisticsRequest, ask_progress,
};
pub use shuffle::shuffle;
pub use stats::{DistributionReport, FragmentReport, FragmentStats, Measured};
pub(crate) use wire::{decode_batches, encode_batches};

/// The transport between the SQL layers of nodes.
pub trait SqlTransport: Send + Sync + 'static {
    /// Sends a request to a node's `pontoon_sql::engine::Engine::answer`. The error describes why there is no
    /// response. Dropping the future abandons the request.
    fn ask(&self, node: NodeId, peer_request: Bytes) -> BoxFuture<'static, Result<Bytes, String>>;
}

/// This node's id and its transport to peers.
#[derive(Clone)]
pub struct SqlPeers {
    /// This node.
    pub me: NodeId,
    /// The transport to all nodes, including this one.
    pub transport: Arc<dyn SqlTransport>,
}
