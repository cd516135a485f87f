//! [`Node`]: the components of a node's KV layer, and their startup and shutdown.

use std::sync::{Arc, Weak};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use pontoon_raft::{Clock, NodeId};
use tokio::task::JoinHandle;

use crate::cluster::ClusterVersion;
use crate::coordinator::{self, Coordinator};
use crate::db::{NodeParts, events, upgrade};
use crate::error::Error;
use crate::metadata::{self, MetadataService};
use crate::mvcc::LoadCommits;
use crate::range::REPLICA_EVENTS_MAX;
use crate::routing::Router;
use crate::shell::{DataDirectory, Runtime};
use crate::storage::{Engine, RowCache};
use crate::store::Store;
use crate::txn::{self, TxnContext};

/// A node's part of the KV layer. Each component uses only those listed after it.
pub struct Node {
    /// The random id of its cluster.
    pub cluster: u64,
    pub(super) tasks: Mutex<Vec<JoinHandle<()>>>,
    /// Heartbeats, and the coordination of the cluster.
    pub coordinator: Arc<Coordinator>,
    /// The replicas of this node.
    pub store: Arc<Store>,
    /// The cluster metadata.
    pub metadata: Arc<MetadataService>,
    /// The transactions that run on this node.
    pub txn_context: Arc<TxnContext>,
    /// Requests to ranges and nodes.
    pub router: Arc<Router>,
    /// The data directory, until the node has reached its latest cluster version.
    pub(super) pending_upgrade: tokio::sync::Mutex<Option<upgrade::PendingUpgrade>>,
    pub(super) clock: Arc<dyn Clock>,
    /// Dropped last: it holds the lock on the data directory, which also contains the log.
    pub(crate) engine: Arc<dyn Engine>,
}

/// Metrics of a node's KV layer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DataStats {
    /// Bytes of data on disk.
    pub disk_bytes: u64,
    /// Transactions open on this node.
    pub active_txns: usize,
    /// Rows locked or waited for. Excludes rows locked in bulk, whose locks are kept only as key hashes.
    pub locked_rows: usize,
    /// Requests that hold or wait for latches.
    pub latched_requests: usize,
    /// Unresolved intents of multi-range transactions.
    pub intents: usize,
}

impl Node {
    /// Opens the ranges of a node and starts its tasks, on the runtime of the caller.
    pub async fn start(mut parts: NodeParts) -> Result<Arc<Self>, Error> {
        let cached = RowCache::within(parts.engine, parts.config.small_cache_bytes());
        parts.engine = Arc::new(LoadCommits::over(Arc::new(cached)));
        parts
            .view_cache
            .learn_cluster_version(parts.config.cluster_version);
        let runtime = Runtime::current()?;
        let (replica_events, events) = tokio::sync::mpsc::channel(REPLICA_EVENTS_MAX);
        let opener = parts.open_storage(&runtime, replica_events).await?;
        let opened = opener
            .open_stored(&*parts.log, parts.initial_ranges())
            .await;
        if opened.is_err() {
            // The process may go on to wait for a rebuild, and the replicas that have opened must not.
            opener.host.shutdown().await;
        }
        let (ranges, removed_ranges) = opened?;
        let oracle = parts.oracle(&runtime, &ranges);
        let router = parts.router(&runtime, ranges, &oracle);
        let store = parts.store(&router, opener, oracle);
        let node = Arc::new(Self {
            tasks: Mutex::default(),
            coordinator: Coordinator::new(&store, parts.cluster),
            metadata: Arc::clone(&store.metadata),
            txn_context: Arc::clone(&store.txn_context),
            store,
            router,
            pending_upgrade: tokio::sync::Mutex::default(),
            clock: parts.clock,
            engine: parts.engine,
            cluster: parts.cluster,
        });
        let handler: Weak<Self> = Arc::downgrade(&node);
        node.router.local_handler.get_or_init(|| handler);
        let mut tasks = node.store.start_tasks(events);
        if node.router.config.has_memory_budget() {
            tasks.push(runtime.spawn(txn::close_parked_scans(Arc::downgrade(&node.txn_context))));
        }
        tasks.extend([
            runtime.spawn(txn::sweep_abandoned(Arc::downgrade(&node.txn_context))),
            runtime.spawn(txn::remove_stale_session_locks(Arc::downgrade(
                &node.txn_context,
            ))),
            runtime.spawn(coordinator::send_heartbeats(Arc::downgrade(
                &node.coordinator,
            ))),
            runtime.spawn(coordinator::coordinate(Arc::downgrade(&node.coordinator))),
            runtime.spawn(metadata::follow(Arc::downgrade(&node.metadata))),
        ]);
        tasks.extend(node.start_event_tasks());
        if parts.config.clock_interval_ms > 0 {
            let coordinator = Arc::downgrade(&node.coordinator);
            tasks.push(runtime.spawn(coordinator::compare_clocks(coordinator)));
        }
        tasks.push(node.store.start_watchdog(parts.watchdog).await?);
        *node.tasks.lock() = tasks;
        node.store.finish_removals(&removed_ranges).await?;
        if let Some((volume, _)) = parts.disk {
            let tasks = node.store.start_disk_tasks(volume).await;
            node.tasks.lock().extend(tasks);
        }
        Ok(node)
    }

    /// Waits until the other live nodes know this one, for a few seconds at most. A node does so before it serves
    /// clients: a request to all nodes, such as that of `setval`, goes only to those that its sender knows.
    pub async fn introduce(&self) {
        self.coordinator.introduce().await;
    }

    fn start_event_tasks(&self) -> Vec<JoinHandle<()>> {
        let (runtime, queue) = (&self.router.runtime, Arc::clone(&self.router.event_queue));
        let writer =
            events::write_queued(Arc::downgrade(&self.txn_context), queue, runtime.clone());
        let mut tasks = vec![runtime.spawn(writer)];
        if self.router.peers.is_some() {
            let weak = || Arc::downgrade(&self.coordinator);
            tasks.push(runtime.spawn(coordinator::record_lost_nodes(weak())));
            tasks.push(runtime.spawn(coordinator::record_lost_majority(weak())));
        }
        tasks
    }

    /// Starts the task that raises the cluster version, unless that is the latest. A new cluster has the
    /// latest version on return, before another node can join it.
    pub(super) async fn start_upgrade(
        self: &Arc<Self>,
        directory: Arc<DataDirectory>,
        is_new_cluster: bool,
    ) -> Result<(), Error> {
        let reached = self.router.view_cache.cluster_version();
        if reached >= ClusterVersion::LATEST {
            return Ok(());
        }
        *self.pending_upgrade.lock().await = Some(upgrade::PendingUpgrade {
            directory,
            reached,
            is_new_cluster,
        });
        if is_new_cluster {
            self.try_upgrade().await?;
        }
        let task = self
            .router
            .runtime
            .spawn(upgrade::run(Arc::downgrade(self)));
        self.tasks.lock().push(task);
        Ok(())
    }

    /// The node id.
    pub fn id(&self) -> NodeId {
        self.router.id()
    }

    /// Metrics of this node's KV layer.
    pub fn stats(&self) -> DataStats {
        let replicas = self.router.replicas();
        let states = || replicas.iter().map(|replica| replica.state());
        DataStats {
            disk_bytes: self.engine.disk_bytes(),
            active_txns: self.txn_context.active.len(),
            locked_rows: states().map(|state| state.locks.len()).sum(),
            intents: states().map(|state| state.intents.len()).sum(),
            latched_requests: states().map(|state| state.latches.len()).sum(),
        }
    }

    /// Stops the tasks and the Raft groups without syncing, as in a crash.
    #[cfg(test)]
    pub(crate) async fn kill(&self) {
        let tasks = std::mem::take(&mut *self.tasks.lock());
        for task in tasks {
            task.abort();
            // The task may hold a reference to the node until it ends.
            let _ = task.await;
        }
        self.store.host.shutdown().await;
    }

    /// Stops the tasks and the Raft groups, and syncs the data. Acknowledged writes are durable in
    /// any case; the sync avoids a replay of the Raft log at the next start.
    pub fn shutdown(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let tasks = std::mem::take(&mut *self.tasks.lock());
            for task in tasks {
                task.abort();
                // Until the task ends it may hold the node, and with it the directory lock.
                let _ = task.await;
            }
            let host = self.store.host.clone();
            let _ = self
                .router
                .runtime
                .run(async move { host.shutdown().await })
                .await;
            if let Err(error) = self.save_events().await {
                tracing::debug!(%error, "could not save the queued events");
            }
            let persisted = self.store.persist().await;
            if persisted.is_ok() && !self.store.disk_budget.stats().refuses {
                let engine = Arc::clone(&self.engine);
                // Only speeds up the next start: the data is already in the Raft log and the engine's journal.
                if let Some(Err(error)) = self.router.runtime.blocking(move || engine.flush()).await
                {
                    tracing::warn!(
                        "the store was not flushed, so the next start takes longer: {error}"
                    );
                }
            }
            persisted
        })
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        for task in std::mem::take(&mut *self.tasks.lock()) {
            task.abort();
        }
    }
}
