//! Admits new nodes to the cluster: allocates ids, reads and writes the node rows in the system range
//! (range 1), and builds the cluster view that answers a join or a heartbeat.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use pontoon_raft::{NodeAndStore, NodeId, StoreId};

use crate::cluster::{
    CallAnswer, ClusterVersion, Denial, JoinRequest, Joined, NodeRow, NodeState, NodeStatus,
    TokenHash, View, decode_row, encode_row,
};
use crate::coordinator::Coordinator;
use crate::coordinator::token::use_token;
use crate::error::{Error, shutting_down};
use crate::events::EventKind;
use crate::keys;
use crate::range::Refusal;
use crate::txn::{ScanOptions, Txn, TxnOptions};

/// The maximum number of attempts when concurrent joins conflict.
const ATTEMPTS_MAX: usize = 16;

impl Coordinator {
    /// The nodes of the cluster.
    pub(super) async fn node_rows(&self) -> Result<Vec<NodeRow>, Error> {
        let txn = self.txn_context.internal_txn(TxnOptions::default()).await?;
        let txn = txn.ok_or_else(shutting_down)?;
        read_node_rows(&txn).await
    }

    /// Writes rows of nodes.
    pub(crate) async fn write_rows(&self, rows: &[NodeRow]) -> Result<(), Error> {
        let txn = self.txn_context.internal_txn(TxnOptions::default()).await?;
        let txn = txn.ok_or_else(shutting_down)?;
        for row in rows {
            let key = keys::node_key(row.node_store.node.0);
            txn.put(key.into(), encode_row(row)?)?;
        }
        txn.commit().await.map(|_| ())
    }

    /// Writes a node's row with another lifecycle state, and records that as an event.
    pub(super) async fn write_state(&self, row: NodeRow, state: NodeState) -> Result<(), Error> {
        let txn = self.txn_context.internal_txn(TxnOptions::default()).await?;
        let txn = txn.ok_or_else(shutting_down)?;
        let (node, address) = (row.node_store.node, &row.rpc);
        let (kind, what) = match state {
            NodeState::Active => (EventKind::NodeLeaving, "stays: its removal is cancelled"),
            NodeState::Leaving => (EventKind::NodeLeaving, "is being removed from the cluster"),
            NodeState::Gone => (EventKind::NodeRemoved, "is removed from the cluster"),
        };
        if state != row.state {
            let message = format!("{node} at {address} {what}");
            txn.record_event(kind, None, &message).await?;
        }
        let encoded = encode_row(&NodeRow { state, ..row })?;
        txn.put(keys::node_key(node.0).into(), encoded)?;
        txn.commit().await.map(drop)
    }

    /// Stores what a node has reported of itself, but keeps its stored state, which an operator may just
    /// have set.
    pub(super) async fn write_reported_row(&self, mut row: NodeRow) -> Result<(), Error> {
        let txn = self.txn_context.internal_txn(TxnOptions::default()).await?;
        let txn = txn.ok_or_else(shutting_down)?;
        let key = keys::node_key(row.node_store.node.0);
        if let Some(stored) = txn.get(&key).await? {
            let stored: NodeRow = decode_row(&stored)?;
            row.state = stored.state;
            if stored.version != row.version && !stored.version.is_empty() {
                let (node, from, to) = (row.node_store.node, &stored.version, &row.version);
                let message = format!("{node} runs release {to} in place of {from}");
                txn.record_event(EventKind::Upgrade, None, &message).await?;
            }
        }
        txn.put(key.into(), encode_row(&row)?)?;
        txn.commit().await.map(drop)
    }

    /// Admits a new node, or returns the existing id for a repeated request. A join token, if
    /// required, is consumed by the transaction that writes the node's row.
    ///
    /// The result is [`CallAnswer::Joined`] or [`CallAnswer::Denied`].
    pub(crate) async fn admit(
        &self,
        candidate: JoinRequest,
        token: Option<&TokenHash>,
    ) -> Result<CallAnswer, Refusal> {
        let mut node_id = None;
        for _ in 0..ATTEMPTS_MAX {
            let txn = self.txn_context.internal_txn(TxnOptions::default()).await?;
            let txn = txn.ok_or_else(shutting_down)?;
            if let Some(token) = token
                && !use_token(&txn, token, candidate.row.store_nonce).await?
            {
                txn.rollback();
                return Ok(CallAnswer::Denied(Denial::Token));
            }
            let version = read_cluster_version(&txn).await?;
            version.admit(candidate.row.supported_version())?;
            let known = read_node_rows(&txn).await?;
            let row = match find_joined_node(&candidate, &known) {
                Ok(Some(row)) => row,
                Ok(None) => {
                    let node_id = match node_id {
                        Some(node_id) => node_id,
                        None => *node_id.insert(self.allocate_node_id(&known).await?),
                    };
                    let node_store = NodeAndStore {
                        node: NodeId(node_id),
                        store: StoreId(node_id),
                    };
                    let row = candidate.row.clone();
                    NodeRow { node_store, ..row }
                }
                Err(denial) => {
                    txn.rollback();
                    return Ok(CallAnswer::Denied(denial));
                }
            };
            let is_new = known.iter().all(|known| known.node_store != row.node_store);
            if is_new {
                let key = keys::node_key(row.node_store.node.0);
                txn.put(key.into(), encode_row(&row)?)?;
                let (node, address) = (row.node_store.node, &row.rpc);
                let message = format!("{node} at {address} has joined the cluster");
                txn.record_event(EventKind::NodeJoined, None, &message)
                    .await?;
            }
            if txn.has_writes() {
                match txn.commit().await {
                    Ok(_) => {}
                    Err(error) if error.is_retryable() => continue,
                    Err(error) => return Err(error.into()),
                }
            } else {
                txn.rollback();
            }
            return self.join_response(row).map(CallAnswer::Joined);
        }
        let message = "too many nodes are joining at once".into();
        Err(Error::Unavailable { message }.into())
    }

    /// Allocates a node id from a stored counter. `known` only sets the initial value of a missing counter.
    async fn allocate_node_id(&self, known: &[NodeRow]) -> Result<u64, Error> {
        let highest = known.iter().map(|row| row.node_store.node.0).max();
        let first = highest
            .unwrap_or_default()
            .max(self.router.me.node_store.node.0)
            + 1;
        self.txn_context
            .next_number(keys::next_node_key(), first)
            .await
    }

    /// Builds the response to a successful join.
    fn join_response(&self, row: NodeRow) -> Result<Joined, Refusal> {
        let node = row.node_store.node;
        let mut view = self.router.view_cache.view();
        if view.system.is_empty() {
            let system = self
                .router
                .system_replica()
                .ok_or(Refusal::NotLeader(None))?;
            view = self.view_of(&system);
        }
        // A revision is (term, counter). The new node installs only a view above its initial (0, 0).
        view.revision = view.revision.max((0, 1));
        // The new node needs at least one peer address, even if the view is still incomplete.
        let own = self.router.row.lock().clone();
        for row in [own, row] {
            let known = view.nodes.iter().map(|known| known.row.node_store.node);
            if !known.into_iter().any(|known| known == row.node_store.node) {
                view.nodes.push(NodeStatus {
                    row,
                    alive: true,
                    stopping: false,
                    usage: Default::default(),
                    replicas: 0,
                    leads: 0,
                });
            }
        }
        Ok(Joined {
            cluster: self.cluster.load(Ordering::Relaxed),
            node,
            view,
        })
    }

    /// The cluster as the leader of range 1 sees it.
    pub(super) fn view_of(&self, system: &Arc<crate::range::Replica>) -> View {
        let membership = system.group().status().membership;
        let members = membership
            .members
            .iter()
            .map(|(replica, node_store)| pontoon_raft::Peer {
                replica: *replica,
                node_store: *node_store,
            });
        let now = self.runtime.monotonic();
        let view = self
            .term_state
            .view(self.router.me.node_store.node, members.collect(), now);
        View {
            system_position: membership.position,
            ..view
        }
    }
}

/// The row of a node that has joined before; `None` if it is new. Denies a decommissioned node, and an
/// unknown store that already has a node id, which another cluster must have assigned.
fn find_joined_node(candidate: &JoinRequest, known: &[NodeRow]) -> Result<Option<NodeRow>, Denial> {
    let mut candidates = known.iter();
    match candidates.find(|row| row.store_nonce == candidate.row.store_nonce) {
        Some(row) if row.state == NodeState::Gone => Err(Denial::Gone(row.node_store.node)),
        Some(row) => Ok(Some(row.clone())),
        None if candidate.row.node_store == NodeAndStore::default() => Ok(None),
        None => Err(Denial::OtherCluster),
    }
}

/// Reads the replicated cluster version.
pub(crate) async fn read_cluster_version(txn: &Txn) -> Result<ClusterVersion, Error> {
    let stored = txn.get(&keys::setting_key(ClusterVersion::SETTING)).await?;
    ClusterVersion::decode(stored.as_deref())
}

/// Reads and decodes the node rows.
pub(crate) async fn read_node_rows(txn: &Txn) -> Result<Vec<NodeRow>, Error> {
    let mut scan = txn.scan(keys::node_span(), ScanOptions::default());
    let mut found = Vec::new();
    while let Some(batch) = scan.next_batch().await? {
        for n in 0..batch.len() {
            found.push(decode_row(batch.row(n).1)?);
        }
    }
    Ok(found)
}
