//! Sends requests to one node, to all nodes or to the coordinator (the leader of range 1), without retries.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use pontoon_raft::{Leadership, NodeId};

use crate::cluster::{Call, CallAnswer, NodeState, PeerError, RangeChange, Recipient};
use crate::error::{Error, shutting_down};
use crate::range::{Refusal, Replica, into_error};
use crate::routing::Router;

/// Timeout per node in [`Router::call_all_nodes`]. A node may first have to wake its quiescent ranges.
const BROADCAST_TIMEOUT: Duration = Duration::from_secs(3);

/// Timeout of [`Router::try_call_node`].
const RPC_TIMEOUT: Duration = Duration::from_secs(1);

/// Handles the requests to a node.
pub(crate) trait CallHandler: Send + Sync {
    /// Executes `call` as if another node had sent it.
    fn handle(&self, call: Call) -> BoxFuture<'_, Result<CallAnswer, Refusal>>;
}

impl Router {
    /// Sends a request to `node`, which may be this one.
    pub(crate) async fn call_node(&self, node: NodeId, call: Call) -> Result<CallAnswer, Refusal> {
        if node == self.me.node_store.node {
            let local = self.local_handler.get().and_then(Weak::upgrade);
            return local.ok_or_else(shutting_down)?.handle(call).await;
        }
        let Some(peers) = &self.peers else {
            return Err(Refusal::NotLeader(None));
        };
        match peers.call(Recipient::Node(node), call).await {
            Ok(answer) => Ok(answer),
            Err(PeerError::Refused(refusal)) => Err(refusal),
            Err(error) => Err(Refusal::Error(Error::Unavailable {
                message: error.to_string(),
            })),
        }
    }

    /// Sends a request to the remote coordinator, without retries.
    pub(crate) async fn call_coordinator(
        &self,
        call: Call,
        time_limit: Duration,
    ) -> Result<CallAnswer, Refusal> {
        let (Some(recipient), Some(peers)) = (self.next_coordinator(), &self.peers) else {
            return Err(Refusal::NotLeader(None));
        };
        let called = peers.call(recipient.clone(), call);
        match self.runtime.timeout(time_limit, called).await {
            Some(Ok(answer)) => Ok(answer),
            Some(Err(PeerError::Refused(refusal))) => {
                if let Refusal::NotLeader(leader) = &refusal {
                    let leader_node = leader.as_ref().map(|leader| leader.node_store.node);
                    self.coordinator_hint.redirected(&recipient, leader_node);
                }
                Err(refusal)
            }
            _ => {
                self.coordinator_hint.failed(&recipient);
                Err(Refusal::NotLeader(None))
            }
        }
    }

    /// Sends a request to another node; `None` on an error or after [`RPC_TIMEOUT`].
    pub(crate) async fn try_call_node(&self, node: NodeId, call: Call) -> Option<CallAnswer> {
        let called = self.peers.as_ref()?.call(Recipient::Node(node), call);
        self.runtime.timeout(RPC_TIMEOUT, called).await?.ok()
    }

    /// Sends `call` to this node and all others that are not decommissioned. A failure yields `None`.
    pub(crate) async fn call_all_nodes(&self, call: Call) -> Vec<Option<CallAnswer>> {
        let view = self.view();
        let rows = view.nodes.iter().map(|node| &node.row);
        let others =
            rows.filter(|row| row.state != NodeState::Gone && row.node_store.node != self.id());
        let nodes = others.map(|row| row.node_store.node).chain([self.id()]);
        let ask = async |node| {
            let response = self.call_node(node, call.clone());
            self.runtime
                .timeout(BROADCAST_TIMEOUT, response)
                .await?
                .ok()
        };
        join_all(nodes.map(ask)).await
    }

    /// The next remote node to try as the coordinator.
    pub(crate) fn next_coordinator(&self) -> Option<Recipient> {
        let system = self.system_replica();
        let leader = system.and_then(|system| system.group().leader_hint());
        let (hint, me) = (
            leader.map(|leader| leader.node_store.node),
            self.me.node_store.node,
        );
        self.coordinator_hint.next(hint, &self.view_cache, Some(me))
    }

    /// Rejects a coordinator-only request, with a leader hint, if range 1 is led elsewhere.
    pub(crate) fn check_coordinator(&self) -> Result<(), Refusal> {
        let system = self.system_replica();
        let Some(system) = system.filter(|system| !system.group().is_withdrawn()) else {
            return Err(Refusal::NotLeader(None));
        };
        if system.leadership().is_some() {
            return Ok(());
        }
        let leader = system.group().leader_hint();
        match leader.filter(|leader| leader.node_store.node != self.me.node_store.node) {
            Some(leader) => Err(Refusal::NotLeader(Some(leader))),
            // An election is pending; the request handler waits for its outcome.
            None => Ok(()),
        }
    }

    /// The replica of range 1 and its leadership, if this node coordinates.
    ///
    /// # Errors
    /// [`Refusal::NotLeader`], with the coordinator if it is known.
    pub(crate) fn coordinating(&self) -> Result<(Arc<Replica>, Leadership), Refusal> {
        let system = self.system_replica().ok_or(Refusal::NotLeader(None))?;
        if let Some(leadership) = system.leadership() {
            return Ok((system, leadership));
        }
        let leader = system.group().leader_hint();
        let other = leader.filter(|leader| leader.node_store.node != self.me.node_store.node);
        Err(Refusal::NotLeader(other))
    }

    /// Has the node `leader` change a range's bounds, members or leader immediately. For tests and operators.
    pub async fn change_range(&self, change: RangeChange, leader: NodeId) -> Result<(), Error> {
        let done = self.call_node(leader, Call::ChangeRange(change)).await;
        done.map(|_| ()).map_err(into_error)
    }
}
