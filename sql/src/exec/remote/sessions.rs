//! Inter-node requests for sessions and statement statistics.

use pontoon_kv::NodeId;
use serde::{Deserialize, Serialize};

use super::SqlPeers;
use super::serve::PeerRequest;
use super::wire::{Reply, decode, encode};
use crate::types::Oid;
use crate::types::backend::{Backend, Signal};
use crate::types::statistics::{StatementFilter, StatementStatistics};

/// The receiving node's sessions. Implemented by [`crate::engine::Engine`].
pub(crate) trait LocalSessions: Sync {
    /// Counts the sessions of a database that are not terminated; terminates them first if asked.
    fn count(&self, request: SessionsRequest) -> usize;
    /// Lists the matching client sessions, and signals them if requested.
    fn backends(&self, request: BackendsRequest) -> Vec<Backend>;
    /// Returns the statistics of the node's statements; a reset request returns an empty list.
    fn statistics(&self, request: StatisticsRequest) -> Vec<StatementStatistics>;
}

/// Asks for the statistics of a node's statements.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct StatisticsRequest {
    /// Resets the matching statistics instead.
    pub(crate) reset: Option<StatementFilter>,
}

impl StatisticsRequest {
    /// Sends the request; `None` without a valid response.
    pub(crate) async fn ask(
        self,
        sql_peers: &SqlPeers,
        node: NodeId,
    ) -> Option<Vec<StatementStatistics>> {
        let peer_request = encode(&PeerRequest::Statistics(self)).ok()?;
        match decode(&sql_peers.transport.ask(node, peer_request).await.ok()?) {
            Ok(Reply::Statistics(statistics)) => Some(statistics),
            _ => None,
        }
    }
}

/// Asks for the sessions of a node.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct BackendsRequest {
    /// Restricts the request to this pid.
    pub(crate) pid: Option<i32>,
    pub(crate) signal: Option<Signal>,
}

impl BackendsRequest {
    /// Sends the request; `None` without a valid response.
    pub(crate) async fn ask(self, sql_peers: &SqlPeers, node: NodeId) -> Option<Vec<Backend>> {
        let peer_request = encode(&PeerRequest::Backends(self)).ok()?;
        match decode(&sql_peers.transport.ask(node, peer_request).await.ok()?) {
            Ok(Reply::Backends(backends)) => Some(backends),
            _ => None,
        }
    }
}

/// Asks how many sessions of a node use a database.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct SessionsRequest {
    pub(crate) database: Oid,
    /// Also terminates them.
    pub(crate) terminates: bool,
}

impl SessionsRequest {
    /// Sends the request; `None` without a valid response.
    pub(crate) async fn ask(self, sql_peers: &SqlPeers, node: NodeId) -> Option<usize> {
        let peer_request = encode(&PeerRequest::Sessions(self)).ok()?;
        match decode(&sql_peers.transport.ask(node, peer_request).await.ok()?) {
            Ok(Reply::Sessions(count)) => Some(count),
            _ => None,
        }
    }
}
