//! [`ViewCache`]: a node's cached view of the cluster.
//!
//! Range 1, the system range, stores the cluster metadata; the node that leads it is the coordinator.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;
use parking_lot::RwLock;
use pontoon_raft::{LogPosition, NodeAndStore, NodeId, Peer};

use crate::cluster::ClusterVersion;
use crate::cluster::row::{NodeState, NodeStatus, View, decode_row, encode_row};
use crate::error::Error;

/// The newest [`View`] that this node has received, and the RPC address of each node.
#[derive(Debug, Default)]
pub struct ViewCache {
    view: RwLock<View>,
    addresses: RwLock<BTreeMap<NodeId, String>>,
    /// The addresses through which the node is configured to join the cluster; their node ids are unknown.
    seeds: RwLock<Vec<String>>,
    cluster_version: AtomicU32,
}

impl ViewCache {
    /// The highest cluster version that this node has learned of.
    pub fn cluster_version(&self) -> ClusterVersion {
        ClusterVersion(self.cluster_version.load(Ordering::Acquire)).max(ClusterVersion::IMPLICIT)
    }

    /// Records that the cluster has reached a version.
    pub fn learn_cluster_version(&self, version: ClusterVersion) {
        self.cluster_version.fetch_max(version.0, Ordering::AcqRel);
    }

    /// Installs a view if it is newer. Returns whether state that must be persisted has changed:
    /// the node rows, which include addresses, or the members of range 1.
    pub fn learn(&self, view: View) -> bool {
        let mut known = self.view.write();
        if view.revision <= known.revision {
            return false;
        }
        let rows = |view: &View| -> Vec<_> { view.nodes.iter().map(|n| n.row.clone()).collect() };
        let changed = view.system != known.system || rows(&view) != rows(&known);
        // An unchanged row may be older than an address that the node has since reported directly.
        let has_new_address = |node: &&NodeStatus| {
            let row = &node.row;
            let known = known.nodes.iter().map(|known| &known.row);
            let mut known = known.filter(|known| known.node_store.node == row.node_store.node);
            known.next().is_none_or(|known| known.rpc != row.rpc)
        };
        let address = |node: &NodeStatus| (node.row.node_store.node, node.row.rpc.clone());
        self.addresses
            .write()
            .extend(view.nodes.iter().filter(has_new_address).map(address));
        *known = view;
        changed
    }

    /// Encodes the view, to be persisted across restarts.
    pub fn encode(&self) -> Result<Bytes, Error> {
        encode_row(&*self.view.read())
    }

    /// Restores the view that [`Self::encode`] wrote before a restart.
    pub fn restore(&self, stored: &[u8]) -> Result<(), Error> {
        let mut view: View = decode_row(stored)?;
        // Revisions are (term, counter). This one is above the empty view's (0, 0) and below that of any view
        // from a coordinator.
        view.revision = (0, 1);
        self.learn(view);
        Ok(())
    }

    /// The node id and store id of a node.
    pub fn node_store(&self, node: NodeId) -> Option<NodeAndStore> {
        let view = self.view.read();
        let mut stores = view.nodes.iter().map(|known| known.row.node_store);
        stores.find(|node_store| node_store.node == node)
    }

    /// The number of nodes in the view, decommissioned ones included.
    pub fn node_count(&self) -> usize {
        self.view.read().nodes.len()
    }

    /// Whether there are other nodes than `me`, whose cache this is.
    #[inline]
    pub(crate) fn has_peers(&self, me: NodeId) -> bool {
        // The first views of a node that has joined are empty, or list only the coordinator.
        self.node_count() > 1 || (me.0 > 1 && self.highest_node() < me)
    }

    /// The highest node id.
    pub fn highest_node(&self) -> NodeId {
        let view = self.view.read();
        let ids = view.nodes.iter().map(|known| known.row.node_store.node);
        ids.max().unwrap_or_default()
    }

    /// The newest view.
    pub fn view(&self) -> View {
        self.view.read().clone()
    }

    /// [`View::survive_as_much`] in the newest view.
    pub(crate) fn survive_as_much(
        &self,
        voters: &BTreeSet<NodeId>,
        others: &BTreeSet<NodeId>,
    ) -> bool {
        self.view.read().survive_as_much(voters, others)
    }

    /// Records the address that a node reports for itself.
    pub fn set_address(&self, node: NodeId, address: String) {
        self.addresses.write().insert(node, address);
    }

    /// Sets the seed addresses, the fallback when all known addresses are stale.
    pub fn note_seeds(&self, addresses: Vec<String>) {
        *self.seeds.write() = addresses;
    }

    /// The addresses set by [`Self::note_seeds`].
    pub fn seeds(&self) -> Vec<String> {
        self.seeds.read().clone()
    }

    /// The RPC address of a node, `host:port`.
    pub fn address(&self, node: NodeId) -> Option<String> {
        self.addresses.read().get(&node).cloned()
    }

    /// Number of nodes with the `data` role, excluding decommissioned ones.
    pub fn data_nodes(&self) -> usize {
        let view = self.view.read();
        view.nodes
            .iter()
            .filter(|known| known.row.roles.data && known.row.state != NodeState::Gone)
            .count()
    }

    /// Whether a node has the `data` role; true for an unknown node.
    pub fn holds_data(&self, node: NodeId) -> bool {
        let view = self.view.read();
        let mut rows = view.nodes.iter().map(|known| &known.row);
        let row = rows.find(|row| row.node_store.node == node);
        row.is_none_or(|row| row.roles.data)
    }

    /// The members of range 1.
    pub fn system_members(&self) -> Vec<Peer> {
        self.view.read().system.clone()
    }

    /// The log position of range 1's membership entry.
    pub fn system_position(&self) -> Option<LogPosition> {
        self.view.read().system_position
    }

    /// The last known coordinator.
    pub fn coordinator(&self) -> Option<NodeId> {
        let view = self.view.read();
        (view.revision > (0, 0)).then_some(view.coordinator)
    }

    /// Whether the node is decommissioned.
    pub fn is_gone(&self, node: NodeId) -> bool {
        let view = self.view.read();
        let mut rows = view.nodes.iter().map(|known| &known.row);
        rows.any(|row| row.node_store.node == node && row.state == NodeState::Gone)
    }

    /// The nodes with a recent heartbeat.
    pub fn alive(&self) -> Vec<NodeId> {
        let view = self.view.read();
        let alive = view.nodes.iter().filter(|known| known.alive);
        alive.map(|known| known.row.node_store.node).collect()
    }

    /// Whether the node has a recent heartbeat; false for an unknown node.
    pub fn is_alive(&self, node: NodeId) -> bool {
        let view = self.view.read();
        view.nodes
            .iter()
            .any(|known| known.row.node_store.node == node && known.alive)
    }
}
