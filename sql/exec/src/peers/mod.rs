//! Requests between the SQL layers of nodes.
//!
//! * `wire`: the messages. `serve`: answers them.
//! * `sessions`: the requests for a node's sessions, statement statistics, reserved sequence values, table locks
//!   and jobs.
//!
//! Those for the tasks of distributed queries belong to [`crate::stages`].

mod serve;
mod sessions;
mod wire;

use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::future::BoxFuture;
use pontoon_base::error::SqlError;
use pontoon_base::interrupt::CancelHandle;
use pontoon_kv::NodeId;

use crate::context::ExecContext;
use crate::stages::TaskSnapshot;

pub use serve::answer;
pub use sessions::{
    BackendsRequest, ContendedTablesRequest, DatabaseSessionsRequest, ForgetSequenceRequest,
    JobRequest, LocalSessions, ReturnSequenceRequest, SchemaNotice, StatisticsRequest,
    ask_conflicts, ask_progress, ask_traffic,
};
pub(crate) use wire::{decode, encode};

/// The transport between the SQL layers of nodes.
pub trait SqlTransport: Send + Sync + 'static {
    /// Sends a request to a node's `pontoon_sql::engine::Engine::answer`. The error describes why there is no
    /// response. Dropping the future abandons the request.
    fn ask(&self, node: NodeId, peer_request: Bytes) -> BoxFuture<'static, Result<Bytes, String>>;
}

/// The node for which tasks run. Implemented by `pontoon_sql::engine::Engine`.
pub trait TaskHost: Send + Sync {
    /// A context without a session or a catalog, and the handle that interrupts its functions.
    fn task_context(
        self: Arc<Self>,
        snapshot: TaskSnapshot,
    ) -> Result<(ExecContext, CancelHandle), SqlError>;
}

/// This node's id and its transport to peers.
#[derive(Clone)]
pub struct SqlPeers {
    /// This node.
    pub me: NodeId,
    /// The transport to all nodes, including this one.
    pub transport: Arc<dyn SqlTransport>,
    /// Provides the contexts of the tasks that this node runs.
    pub host: Weak<dyn TaskHost>,
}
