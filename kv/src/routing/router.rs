//! [`Router`]: a node's identity, and what it knows of the ranges and nodes to which it sends requests.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use pontoon_raft::{NodeId, Peer};

use crate::cluster::{CoordinatorHint, NodeRow, Peers, Roles, Troubles, View, ViewCache};
use crate::config::DbConfig;
use crate::events::{EventKind, EventQueue};
use crate::fault::Planted;
use crate::oracle::TimestampSource;
use crate::range::{LocalReplicas, Replica, SYSTEM_RANGE};
use crate::routing::{CallHandler, RangeCache};
use crate::shell::Runtime;

/// Sends requests to range leaders and to other nodes.
pub struct Router {
    /// For tasks that outlive the call that starts them.
    pub(crate) weak_self: Weak<Self>,
    /// Handles the requests that this node sends to itself.
    pub(crate) local_handler: OnceLock<Weak<dyn CallHandler>>,
    pub(crate) config: DbConfig,
    pub(crate) runtime: Runtime,
    /// This node and its store, with its replica id in the cluster's initial ranges.
    pub(crate) me: Peer,
    /// This node's row of the cluster metadata: its identity, addresses and roles.
    pub(crate) row: Mutex<NodeRow>,
    /// The node is about to stop.
    pub(crate) stopping: AtomicBool,
    /// What is wrong with this node and the others.
    pub troubles: Arc<Troubles>,
    /// The transport to other nodes; `None` on a standalone node.
    pub(crate) peers: Option<Arc<dyn Peers>>,
    /// The replicas on this node.
    pub(crate) ranges: LocalReplicas,
    /// Locations of remote ranges that have been looked up.
    pub(crate) range_cache: RangeCache,
    /// The cluster's nodes and their liveness, as last reported by the coordinator (the leader of range 1).
    pub(crate) view_cache: Arc<ViewCache>,
    /// Which node to try next as the coordinator.
    pub(crate) coordinator_hint: Arc<CoordinatorHint>,
    pub(crate) timestamps: Arc<dyn TimestampSource>,
    /// The steps after commits that wait for their request.
    pub(crate) cleanup_lanes: super::CleanupLanes,
    /// The events that this node has yet to write to the cluster.
    pub(crate) event_queue: Arc<EventQueue>,
    /// The bug that a test has injected, if any.
    pub(crate) planted: Planted,
}

/// The interval of periodic cluster tasks on a standalone node.
const STANDALONE_INTERVAL: Duration = Duration::from_secs(2);

impl Router {
    /// The node id.
    pub fn id(&self) -> NodeId {
        self.me.node_store.node
    }

    /// Logs an event and queues it for the cluster's [event log](crate::events). Never blocks and never fails.
    pub fn record_event(&self, kind: EventKind, message: impl AsRef<str>) {
        self.event_queue.record(kind, message.as_ref());
    }

    /// This node's roles.
    pub fn roles(&self) -> Roles {
        self.row.lock().roles
    }

    /// The address at which other nodes reach this one. The view of a new cluster lists it only after a moment.
    pub fn rpc_address(&self) -> String {
        self.row.lock().rpc.clone()
    }

    /// Whether the cluster has other nodes.
    pub(crate) fn has_peers(&self) -> bool {
        self.view_cache.has_peers(self.id())
    }

    /// The cluster as this node knows it.
    pub fn view(&self) -> View {
        self.view_cache.view()
    }

    /// The replica of range 1, if it is on this node.
    pub(crate) fn system_replica(&self) -> Option<Arc<Replica>> {
        self.ranges.of(SYSTEM_RANGE)
    }

    /// The replicas on this node, ordered by range id.
    pub fn replicas(&self) -> Vec<Arc<Replica>> {
        self.ranges.all()
    }

    /// The interval of a periodic task: `usual`, or a longer one on a standalone node.
    pub(crate) fn longer_if_standalone(&self, usual: Duration) -> Duration {
        match self.peers {
            Some(_) => usual,
            None => STANDALONE_INTERVAL,
        }
    }
}
