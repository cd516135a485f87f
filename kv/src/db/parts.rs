//! [`NodeParts`]: the dependencies of a node, and the components that are built from them.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use pontoon_raft::{
    Clock, Host, HostConfig, HostEvents, LogEngine, Peer, SnapshotSpool, Transport,
};
use tokio::sync::mpsc::Sender;

use crate::cluster::{CoordinatorHint, Feature, NodeRow, Peers, Troubles, ViewCache};
use crate::config::DbConfig;
use crate::error::Error;
use crate::events::EventQueue;
use crate::fault::Planted;
use crate::metadata::MetadataService;
use crate::oracle::TimestampSource;
use crate::range::{
    COMMAND_BYTES_MAX, Descriptor, LocalReplicas, ReplacedLimit, ReplicaEvent, ReplicaServices,
    SYSTEM_RANGE, finish_installing, limit_change_logs,
};
use crate::routing::{ClusterTimestamps, OracleService, RangeCache, Router};
use crate::shell::{Runtime, Scratch, Volume};
use crate::storage::{CheckedScratch, DiskBudget, Engine, Reserve};
use crate::store::{FullNodes, ReplicaOpener, Store, WatchdogParts, open_error};
use crate::txn::TxnContext;

/// A node's role in bootstrapping the cluster's initial ranges.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Bootstrap {
    /// The node initializes the ranges with these members. One node of a new cluster does this.
    NewCluster(Vec<Peer>),
    /// It is one of the members, and waits for the leader to contact it.
    Member,
    /// It takes no part in the bootstrap.
    Nothing,
}

/// The dependencies from which a node is built.
pub struct NodeParts {
    /// Settings.
    pub config: DbConfig,
    /// The storage engine.
    pub engine: Arc<dyn Engine>,
    /// The Raft log storage.
    pub log: Arc<dyn LogEngine>,
    /// Storage for incoming snapshots.
    pub spool: Arc<dyn SnapshotSpool>,
    /// The transport for Raft messages.
    pub transport: Arc<dyn Transport>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// Receives fatal storage errors.
    pub events: Arc<dyn HostEvents>,
    /// The seed from which all randomness of the node derives.
    pub seed: u64,
    /// This node's replica identity in the initial ranges.
    pub me: Peer,
    /// The node's role in the bootstrap.
    pub bootstrap: Bootstrap,
    /// The node's row in the cluster metadata; its node id and store id are taken from `me`.
    pub row: NodeRow,
    /// The cluster id; 0 if it is not assigned yet.
    pub cluster: u64,
    /// The cached cluster view.
    pub view_cache: Arc<ViewCache>,
    /// The RPC client for other nodes; `None` on a standalone node.
    pub peers: Option<Arc<dyn Peers>>,
    /// For the detection of a disk that hangs or fails.
    pub watchdog: WatchdogParts,
    /// Scratch space to which large transactions spill.
    pub scratch: Arc<dyn Scratch>,
    /// The file system to monitor and its free-space reserve; `None` for unlimited space.
    pub disk: Option<(Arc<dyn Volume>, Reserve)>,
}

impl NodeParts {
    /// Opens the Raft host and completes interrupted snapshot installations.
    pub(super) async fn open_storage(
        &self,
        runtime: &Runtime,
        replica_events: Sender<ReplicaEvent>,
    ) -> Result<ReplicaOpener, Error> {
        let mut host_config = HostConfig::new(self.me.node_store);
        host_config.timing = self.config.timing;
        host_config.quiesce_after_ms = self.config.quiesce_after_ms;
        if let Some(half @ 1..) = self.config.quiesce_after_ms.checked_div(2) {
            host_config.supervise_ms = host_config.supervise_ms.min(half);
        }
        // A Raft command carries headers on top of the writes that `txn_bytes_max` counts.
        let command_bytes = self.config.txn_bytes_max.saturating_mul(2).max(1 << 20);
        host_config.command_bytes_max = command_bytes.min(COMMAND_BYTES_MAX);
        host_config.log_bytes_kept = self.config.log_bytes_kept;
        let host = Host::open(
            host_config,
            Arc::clone(&self.log),
            Arc::clone(&self.spool),
            Arc::clone(&self.transport),
            Arc::clone(&self.clock),
            Arc::clone(&self.events),
            self.seed,
        );
        let host = host.map_err(|error| open_error(&error))?;
        // Writes of a killed process may still be unsynced; sync them before relying on them.
        let engine = Arc::clone(&self.engine);
        let spool = Arc::clone(&self.spool);
        let recover = move || {
            engine
                .persist()
                .and_then(|()| finish_installing(&*engine, &*spool))
        };
        runtime.try_blocking(recover).await?;
        limit_change_logs(self.config.small_cache_bytes());
        let reserve = self.disk.as_ref().map(|(_, reserve)| *reserve);
        let disk_budget = Arc::new(DiskBudget::new(reserve.unwrap_or_default()));
        let view_cache = Arc::clone(&self.view_cache);
        let supports = |feature| -> Arc<dyn Fn() -> bool + Send + Sync> {
            let view_cache = Arc::clone(&view_cache);
            Arc::new(move || view_cache.cluster_version().supports(feature))
        };
        Ok(ReplicaOpener {
            host,
            engine: Arc::clone(&self.engine),
            me: self.me,
            bootstrap_members: match &self.bootstrap {
                Bootstrap::NewCluster(members) => Some(members.clone()),
                Bootstrap::Member | Bootstrap::Nothing => None,
            },
            time_limit: Duration::from_millis(self.config.request_timeout_ms),
            runtime: runtime.clone(),
            disk_budget,
            services: Arc::new(ReplicaServices {
                replaced_limit: ReplacedLimit {
                    bytes: self.config.commit_bytes(),
                    is_understood: supports(Feature::CommitsInPieces),
                },
                supports_batches: supports(Feature::Batches),
                link_work: Arc::default(),
                gate: Arc::default(),
                carrier: Default::default(),
            }),
            replica_events,
            before_raft_group_alloc: self.config.before_raft_group_alloc,
        })
    }

    /// The ranges of a new cluster, if this node is one of their members.
    pub(super) fn initial_ranges(&self) -> Vec<Descriptor> {
        match &self.bootstrap {
            Bootstrap::Nothing => Vec::new(),
            Bootstrap::NewCluster(_) | Bootstrap::Member => self.config.initial_ranges(),
        }
    }

    pub(super) fn oracle(&self, runtime: &Runtime, ranges: &LocalReplicas) -> Arc<OracleService> {
        let view_cache = (self.config.clock_interval_ms > 0).then(|| Arc::clone(&self.view_cache));
        let (system, clock) = (ranges.of(SYSTEM_RANGE), Arc::clone(&self.clock));
        OracleService::new(system, clock, view_cache, runtime.clone())
    }

    pub(super) fn router(
        &self,
        runtime: &Runtime,
        ranges: LocalReplicas,
        oracle: &Arc<OracleService>,
    ) -> Arc<Router> {
        let coordinator_hint = Arc::new(CoordinatorHint::default());
        let timestamps: Arc<dyn TimestampSource> = match &self.peers {
            Some(peers) => Arc::new(ClusterTimestamps::new(
                Arc::clone(oracle),
                Arc::clone(peers),
                (Arc::clone(&self.view_cache), Arc::clone(&coordinator_hint)),
                self.me.node_store.node,
                runtime.clone(),
                Duration::from_millis(self.config.request_timeout_ms),
            )),
            None => Arc::clone(oracle) as Arc<dyn TimestampSource>,
        };

        Arc::new_cyclic(|weak_self| Router {
            weak_self: Weak::clone(weak_self),
            local_handler: OnceLock::new(),
            config: self.config.clone(),
            runtime: runtime.clone(),
            me: self.me,
            row: Mutex::new(NodeRow {
                node_store: self.me.node_store,
                ..self.row.clone()
            }),
            stopping: AtomicBool::new(false),
            troubles: Arc::new(Troubles::new(self.me.node_store.node)),
            peers: self.peers.clone(),
            ranges,
            range_cache: RangeCache::default(),
            cleanup_lanes: crate::routing::CleanupLanes::default(),
            view_cache: Arc::clone(&self.view_cache),
            coordinator_hint,
            timestamps,
            event_queue: Arc::new(EventQueue::new(self.me.node_store.node, runtime.clone())),
            planted: Planted::default(),
        })
    }

    pub(super) fn store(
        &self,
        router: &Arc<Router>,
        opener: ReplicaOpener,
        oracle: Arc<OracleService>,
    ) -> Arc<Store> {
        let volume_bytes = self
            .disk
            .as_ref()
            .and_then(|(volume, _)| volume.total_bytes());
        Arc::new(Store {
            runtime: router.runtime.clone(),
            router: Arc::clone(router),
            txn_context: TxnContext::new(
                router,
                Arc::clone(&self.engine),
                Arc::new(CheckedScratch(Arc::clone(&self.scratch))),
            ),
            metadata: MetadataService::new(router),
            host: opener.host.clone(),
            oracle,
            volume_bytes: volume_bytes.unwrap_or_default(),
            events: Arc::clone(&self.events),
            log: Arc::clone(&self.log),
            disk_budget: Arc::clone(&opener.disk_budget),
            reclaim: Arc::default(),
            full_nodes: FullNodes::default(),
            opener,
            replica_mutex: tokio::sync::Mutex::default(),
            removals: Default::default(),
            comparison_mutex: tokio::sync::Mutex::default(),
            engine: Arc::clone(&self.engine),
        })
    }
}
