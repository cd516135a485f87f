//! [`Db`]: the handle through which the SQL layer and the server use the key-value store.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use pontoon_raft::log_store::{LogOptions, RaftLog, SimDisk};
use pontoon_raft::shell::SystemClock;
use pontoon_raft::{
    HostEvents, MemorySpool, NodeAndStore, NodeId, Peer, ReplicaId, StorageError, StoreId,
};

use crate::cluster::NodeRow;
use crate::config::DbConfig;
use crate::db::node::{DataStats, Node};
use crate::db::open::{self, ClusterOptions, NoTransport};
use crate::db::{Bootstrap, NodeParts};
use crate::error::Error;
use crate::range::into_error;
use crate::shell::{OwnRuntime, Scratch, Volume};
use crate::storage::{DiskStats, MemoryEngine, MemoryScratch, Reserve};
use crate::timestamp::Timestamp;
use crate::txn::{PreparedTxns, Txn, TxnOptions};

/// The store as one node sees it. Cheap to clone.
#[derive(Clone)]
pub struct Db {
    node: Arc<Node>,
    /// Keeps the runtime of an in-memory store alive; `None` if the node runs on the caller's runtime.
    _runtime: Option<Arc<OwnRuntime>>,
}

/// Logs a fatal storage error instead of ending the process.
struct LogFailure;

impl HostEvents for LogFailure {
    fn fatal(&self, error: StorageError) {
        tracing::error!(%error, "the store in memory has failed");
    }
}

/// Starts a standalone in-memory node on the caller's runtime.
pub(crate) async fn start_in_memory(
    config: DbConfig,
    disk: Option<(Arc<dyn Volume>, Reserve)>,
) -> Result<Arc<Node>, Error> {
    let node_store = NodeAndStore {
        node: NodeId(1),
        store: StoreId(1),
    };
    let options = LogOptions::new(node_store.store);
    let log = RaftLog::open_simulated(&SimDisk::new(1), options, Duration::ZERO);
    let log = log.map_err(|error| Error::Storage {
        message: error.to_string(),
    })?;
    let me = Peer {
        replica: ReplicaId(1),
        node_store,
    };
    let node = Node::start(NodeParts {
        config,
        engine: Arc::new(MemoryEngine::new()),
        log,
        spool: Arc::new(MemorySpool::default()),
        transport: Arc::new(NoTransport),
        clock: SystemClock::new(),
        events: Arc::new(LogFailure),
        seed: 1,
        me,
        bootstrap: Bootstrap::NewCluster(vec![me]),
        row: NodeRow::default(),
        cluster: 0,
        view_cache: Arc::default(),
        peers: None,
        watchdog: Default::default(),
        scratch: Arc::new(MemoryScratch),
        disk,
    })
    .await?;
    for replica in node.router.replicas() {
        replica.await_leadership().await.map_err(into_error)?;
    }
    Ok(node)
}

impl Db {
    /// Opens the store in a directory, creating it when there is none, on the runtime of the
    /// caller.
    ///
    /// # Errors
    /// [`Error::Storage`] when the directory is in use by another process, was written by another
    /// version or is damaged; the message says what to do.
    pub async fn open(path: &Path, config: DbConfig) -> Result<Self, Error> {
        Ok(Self {
            node: open::open(path, config, None).await?,
            _runtime: None,
        })
    }

    /// Opens the store in a directory as a cluster node. A new store bootstraps a cluster, or joins
    /// one and waits until it is admitted.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub async fn open_in_cluster(
        path: &Path,
        config: DbConfig,
        cluster_options: ClusterOptions,
    ) -> Result<Self, Error> {
        Ok(Self {
            node: open::open(path, config, Some(cluster_options)).await?,
            _runtime: None,
        })
    }

    /// An empty store in memory, for tests: all layers, over an engine and a log in memory. It
    /// runs on a thread of its own, so callers may be on any executor or none.
    #[expect(
        clippy::expect_used,
        reason = "for tests; an empty store has nothing that fails"
    )]
    pub fn in_memory() -> Self {
        Self::in_memory_with(DbConfig::default()).expect("an empty store in memory opens")
    }

    /// An empty store in memory with other settings.
    pub fn in_memory_with(config: DbConfig) -> Result<Self, Error> {
        let (runtime, node) = OwnRuntime::start(move || start_in_memory(config, None))?;
        Ok(Self {
            node,
            _runtime: Some(Arc::new(runtime)),
        })
    }

    /// A store over a node that was started by the caller.
    pub fn over(node: Arc<Node>) -> Self {
        Self {
            node,
            _runtime: None,
        }
    }

    /// Opens a transaction.
    pub async fn begin(&self, options: TxnOptions) -> Result<Txn, Error> {
        Txn::begin(&self.node.txn_context, options).await
    }

    /// The prepared transactions of the cluster.
    pub fn prepared(&self) -> PreparedTxns {
        PreparedTxns(Arc::clone(&self.node.txn_context))
    }

    /// Begins a read-only transaction at the read timestamp of a transaction on another node. It runs a
    /// plan fragment; with `records_reads` it records its read set, for that transaction to validate.
    pub fn fragment_reader(&self, at: Timestamp, records_reads: bool) -> Txn {
        Txn::begin_at(&self.node.txn_context, at, records_reads)
    }

    /// A timestamp not below any issued before the call.
    pub async fn now(&self) -> Result<Timestamp, Error> {
        self.node.router.timestamps.now().await
    }

    /// Metrics of the store.
    pub fn stats(&self) -> DataStats {
        self.node.stats()
    }

    /// Disk space metrics.
    pub fn disk_stats(&self) -> DiskStats {
        self.node.store.disk_budget.stats()
    }

    /// Scratch space in the data directory, for data that spills from memory.
    pub fn scratch(&self) -> Arc<dyn Scratch> {
        Arc::clone(&self.node.txn_context.scratch)
    }

    /// Whether this node knows of other nodes, which may lead ranges.
    #[inline]
    pub fn has_peers(&self) -> bool {
        self.node.router.has_peers()
    }

    /// The number of nodes that hold data.
    pub fn data_nodes(&self) -> usize {
        self.node.router.view_cache.data_nodes()
    }

    /// The underlying node.
    pub fn node(&self) -> &Arc<Node> {
        &self.node
    }

    /// Shuts the node down gracefully. Transactions that are still open fail.
    pub async fn shutdown(&self) -> Result<(), Error> {
        self.node.shutdown().await
    }
}
