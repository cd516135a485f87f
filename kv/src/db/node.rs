//! [`Node`]: the components of a node's store, and their startup and shutdown.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use pontoon_raft::{
    Clock, Host, HostConfig, HostEvents, LogEngine, LogPosition, NodeId, OpenError, Peer,
    SnapshotSpool, StorageError, Transport,
};
use tokio::task::JoinHandle;

use crate::cluster::{Book, NodeRow, Peers, Roles, Search, View};
use crate::concurrency::Waits;
use crate::config::DbConfig;
use crate::counter::Histogram;
use crate::db::active::ActiveTxns;
use crate::db::cluster::{self, FullNodes, Known, Roll, Touch};
use crate::db::oracle_service::{ClusterTimestamps, OracleService};
use crate::db::reclaim::{self, Reclaim};
use crate::db::replicas::{self, Opening, Stored};
use crate::db::{disk, gc, intents, locks, memory, merges, sizes, splits};
use crate::error::Error;
use crate::oracle::TimestampSource;
use crate::range::{
    Beginning, COMMAND_BYTES_MAX, HeldRanges, Replica, SYSTEM_RANGE, finish_installing,
};
use crate::routing::AwayRanges;
use crate::shell::{Runtime, Scratch, Volume};
use crate::storage::{Engine, Reserve, Room, RowCache};
use crate::timestamp::Timestamp;
use crate::txn::{Entry, TxnOptions};

/// A node's role in bootstrapping the cluster's initial ranges.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Founding {
    /// It initializes them with these members. One node of a new cluster does this.
    Found(Vec<Peer>),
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
    /// All randomness of the node comes from it.
    pub seed: u64,
    /// This node's replica identity in the initial ranges.
    pub me: Peer,
    /// The node's role in the bootstrap.
    pub founding: Founding,
    /// The node's row; its place is taken from `me`.
    pub row: NodeRow,
    /// The cluster id; 0 if it is not assigned yet.
    pub cluster: u64,
    /// The cached cluster view.
    pub book: Arc<Book>,
    /// The RPC client for other nodes; `None` on a standalone node.
    pub peers: Option<Arc<dyn Peers>>,
    /// Scratch space to which large transactions spill.
    pub scratch: Arc<dyn Scratch>,
    /// The file system to monitor and its free-space reserve; `None` for unlimited space.
    pub disk: Option<(Arc<dyn Volume>, Reserve)>,
}

/// A node's part of the store.
pub struct Node {
    /// This node, for tasks that may outlive it.
    pub(crate) myself: Weak<Node>,
    pub(super) search: Arc<Search>,
    pub(crate) config: DbConfig,
    pub(crate) host: Host,
    pub(crate) me: Peer,
    pub(crate) peers: Option<Arc<dyn Peers>>,
    pub(crate) runtime: Runtime,
    pub(crate) ranges: HeldRanges,
    /// The range cache: addresses of remote ranges that have been looked up.
    pub(crate) away: AwayRanges,
    pub(crate) oracle: Arc<OracleService>,
    pub(crate) timestamps: Arc<dyn TimestampSource>,
    pub(crate) book: Arc<Book>,
    /// This node's identity, addresses and roles.
    pub(crate) row: Mutex<NodeRow>,
    /// The cluster id; 0 until it is assigned.
    pub(crate) cluster: AtomicU64,
    pub(crate) roll: Roll,
    /// This node's watched copy of the cluster metadata.
    pub(super) known: Mutex<Known>,
    /// Size of the file system; 0 if unknown.
    pub(crate) volume_bytes: u64,
    /// The node is about to stop.
    pub(crate) stopping: AtomicBool,
    /// The newest catalog change that the oracle has announced to a local transaction.
    pub(crate) announced: AtomicU64,
    pub(crate) active: ActiveTxns,
    /// Open transactions that only hold locks.
    pub(crate) holding: ActiveTxns,
    /// The row locks that sessions of this node wait for.
    pub(crate) waits: Waits,
    /// Obsolete entries of session locks, to be deleted.
    pub(crate) entries_left: Mutex<BTreeSet<Entry>>,
    /// This node's lease with the coordinator.
    pub(super) touch: Mutex<Touch>,
    pub(crate) events: Arc<dyn HostEvents>,
    pub(crate) log: Arc<dyn LogEngine>,
    pub(crate) room: Arc<Room>,
    pub(super) reclaim: Arc<Reclaim>,
    pub(super) full_nodes: FullNodes,
    /// Commit latencies of write transactions.
    pub(crate) commit_times: Histogram,
    pub(crate) scratch: Arc<dyn Scratch>,
    pub(super) opening: Opening,
    /// Held while a replica is opened or closed.
    pub(super) changing: tokio::sync::Mutex<()>,
    /// Injected fault that the simulator must detect: multi-range commits take their timestamps
    /// before their intents are written.
    #[cfg(test)]
    pub(crate) early_timestamps: AtomicBool,
    /// Injected fault: ranges are merged before they are frozen on all nodes.
    #[cfg(test)]
    pub(crate) skip_settling: AtomicBool,
    /// Selects one of the remaining injected faults.
    #[cfg(test)]
    pub(crate) planted: crate::range::planted::Planted,
    /// Injected fault: a metadata watch subscribes to changes only after its read.
    #[cfg(test)]
    pub(crate) subscribes_late: AtomicBool,
    /// Not a fault: delays the closing of a merged-away range.
    #[cfg(test)]
    pub(crate) closes_late_ms: AtomicU64,
    tasks: Mutex<Vec<JoinHandle<()>>>,
    /// Dropped last: it holds the lock on the data directory, which also contains the log.
    pub(crate) engine: Arc<dyn Engine>,
}

/// Metrics of a node's store.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DataStats {
    /// Bytes of data on disk.
    pub disk_bytes: u64,
    /// Transactions open on this node.
    pub active_txns: usize,
    /// Rows locked or waited for.
    pub locked_rows: usize,
    /// Commits that wait or are under way.
    pub latched_requests: usize,
    /// Unresolved intents of multi-range transactions.
    pub intents: usize,
}

pub(crate) fn open_error(error: &OpenError) -> Error {
    Error::Storage {
        message: error.to_string(),
    }
}

impl Node {
    /// Opens the ranges of a node and starts its tasks, on the runtime of the caller.
    pub async fn start(mut parts: NodeParts) -> Result<Arc<Self>, Error> {
        parts.engine = Arc::new(RowCache::over(parts.engine));
        let runtime = Runtime::current()?;
        let mut host_config = HostConfig::new(parts.me.place);
        host_config.timing = parts.config.timing;
        host_config.quiesce_after_ms = parts.config.quiesce_after_ms;
        if let Some(half @ 1..) = parts.config.quiesce_after_ms.checked_div(2) {
            host_config.supervise_ms = host_config.supervise_ms.min(half);
        }
        // Allow for keys and headers on top of the values that the limit counts.
        let command_bytes = parts.config.txn_bytes_max.saturating_mul(2).max(1 << 20);
        host_config.command_bytes_max = command_bytes.min(COMMAND_BYTES_MAX);
        host_config.log_bytes_kept = parts.config.log_bytes_kept;
        let host = Host::open(
            host_config,
            Arc::clone(&parts.log),
            Arc::clone(&parts.spool),
            Arc::clone(&parts.transport),
            Arc::clone(&parts.clock),
            Arc::clone(&parts.events),
            parts.seed,
        );
        let host = host.map_err(|error| open_error(&error))?;
        // Writes of a killed process may still be unsynced; sync them before relying on them.
        let engine = Arc::clone(&parts.engine);
        let spool = Arc::clone(&parts.spool);
        let settle = move || {
            engine
                .persist()
                .and_then(|()| finish_installing(&*engine, &*spool))
        };
        runtime.try_blocking(settle).await?;
        let reserve = parts.disk.as_ref().map(|(_, reserve)| *reserve);
        let room = Arc::new(Room::new(reserve.unwrap_or_default()));
        let ranges = HeldRanges::default();
        let (news, told) = tokio::sync::mpsc::unbounded_channel();
        let founding = match &parts.founding {
            Founding::Nothing => Vec::new(),
            Founding::Found(_) | Founding::Member => parts.config.founding_ranges(),
        };
        let opening = Opening {
            host: host.clone(),
            engine: Arc::clone(&parts.engine),
            me: parts.me,
            found: match parts.founding {
                Founding::Found(members) => Some(members),
                Founding::Member | Founding::Nothing => None,
            },
            patience: Duration::from_millis(parts.config.patience_ms),
            runtime: runtime.clone(),
            room: Arc::clone(&room),
            news,
            before_replica: parts.config.before_replica,
        };
        // Stored descriptors override the initial ranges, and are the only record of split-off ranges.
        let stored = replicas::stored(&*parts.engine)?;
        let stored = stored.into_iter().map(|stored| match stored {
            Stored::Placed(descriptor) => Beginning::Empty(descriptor),
            Stored::Waits(descriptor) => Beginning::Awaits(descriptor),
        });
        // Must precede opening any replica, which may immediately replay a split or a merge.
        let mut left = replicas::logs_left(&*parts.engine, &*parts.log)?;
        for beginning in stored.chain(founding.into_iter().map(Beginning::Empty)) {
            let (Beginning::Empty(of) | Beginning::Awaits(of)) = &beginning;
            let range = of.range;
            if ranges.of(range).is_some() {
                continue;
            }
            match replicas::open(&opening, beginning).await? {
                Some(replica) => ranges.insert(replica),
                None => left.push(range),
            }
        }
        let search = Arc::new(Search::default());
        let oracle = OracleService::new(ranges.of(SYSTEM_RANGE), Arc::clone(&parts.clock));
        let timestamps: Arc<dyn TimestampSource> = match &parts.peers {
            Some(peers) => Arc::new(ClusterTimestamps::new(
                Arc::clone(&oracle),
                Arc::clone(peers),
                (Arc::clone(&parts.book), Arc::clone(&search)),
                parts.me.place.node,
                runtime.clone(),
                Duration::from_millis(parts.config.patience_ms),
            )),
            None => Arc::clone(&oracle) as Arc<dyn TimestampSource>,
        };
        let volume = parts.disk.as_ref().map(|(volume, _)| volume.total_bytes());
        let volume_bytes = volume.flatten().unwrap_or_default();
        let row = NodeRow {
            place: parts.me.place,
            ..parts.row
        };
        let holds_data = row.roles.data;
        let node = Arc::new_cyclic(|myself| Self {
            myself: Weak::clone(myself),
            search,
            config: parts.config,
            engine: parts.engine,
            host,
            me: parts.me,
            peers: parts.peers,
            runtime: runtime.clone(),
            ranges,
            away: AwayRanges::default(),
            book: parts.book,
            row: Mutex::new(row),
            cluster: AtomicU64::new(parts.cluster),
            roll: Roll::default(),
            known: Mutex::default(),
            stopping: AtomicBool::new(false),
            volume_bytes,
            oracle: Arc::clone(&oracle),
            timestamps,
            announced: AtomicU64::new(0),
            active: ActiveTxns::default(),
            holding: ActiveTxns::default(),
            entries_left: Mutex::default(),
            touch: Mutex::default(),
            waits: Waits::default(),
            events: parts.events,
            log: parts.log,
            room,
            reclaim: Arc::default(),
            full_nodes: FullNodes::default(),
            commit_times: Histogram::default(),
            scratch: parts.scratch,
            opening,
            changing: tokio::sync::Mutex::default(),
            #[cfg(test)]
            early_timestamps: AtomicBool::default(),
            #[cfg(test)]
            skip_settling: AtomicBool::default(),
            #[cfg(test)]
            planted: Default::default(),
            #[cfg(test)]
            subscribes_late: AtomicBool::default(),
            #[cfg(test)]
            closes_late_ms: AtomicU64::default(),
            tasks: Mutex::default(),
        });
        let mut tasks = vec![
            runtime.spawn(oracle.keep_filled()),
            runtime.spawn(keep_durable(Arc::downgrade(&node))),
            runtime.spawn(gc::keep_clean(Arc::downgrade(&node))),
            runtime.spawn(memory::maintain_memtables(Arc::downgrade(&node))),
            runtime.spawn(reclaim::erase_discarded(Arc::downgrade(&node))),
            runtime.spawn(intents::keep_settled(Arc::downgrade(&node))),
            runtime.spawn(locks::forget_old_ones(Arc::downgrade(&node))),
            runtime.spawn(splits::hear_news(Arc::downgrade(&node), told)),
            runtime.spawn(sizes::keep_small(Arc::downgrade(&node))),
            runtime.spawn(merges::keep_decided(Arc::downgrade(&node))),
            runtime.spawn(cluster::keep_in_touch(Arc::downgrade(&node))),
            runtime.spawn(cluster::coordinate(Arc::downgrade(&node))),
            runtime.spawn(cluster::follow(Arc::downgrade(&node))),
        ];
        if !holds_data {
            tasks.push(runtime.spawn(cluster::tell_what_is_left(Arc::downgrade(&node))));
        }
        node.clear_closed(&left).await?;
        if let Some((volume, _)) = parts.disk {
            node.look_at_disk(&volume).await;
            let watch = disk::watch(Arc::downgrade(&node), volume);
            tasks.push(runtime.spawn(watch));
            tasks.push(runtime.spawn(reclaim::trim_files(Arc::downgrade(&node))));
            tasks.push(runtime.spawn(reclaim::while_short(Arc::downgrade(&node))));
        }
        *node.tasks.lock() = tasks;
        Ok(node)
    }

    /// The node id.
    pub fn id(&self) -> NodeId {
        self.me.place.node
    }

    /// This node's roles.
    pub fn roles(&self) -> Roles {
        self.row.lock().roles
    }

    /// The cluster as this node knows it.
    pub fn view(&self) -> View {
        self.book.view()
    }

    /// The Raft host, to which the transport of other nodes delivers.
    pub fn host(&self) -> &Host {
        &self.host
    }

    /// The oracle of this node; it answers while the node leads range 1.
    pub fn oracle(&self) -> &Arc<OracleService> {
        &self.oracle
    }

    /// The replica of range 1, if it is on this node.
    pub(crate) fn system(&self) -> Option<Arc<Replica>> {
        self.ranges.of(SYSTEM_RANGE)
    }

    /// Registers a new local replica with the oracle if it belongs to range 1.
    pub(super) fn found_system(&self, replica: &Arc<Replica>) {
        if replica.state().range == SYSTEM_RANGE {
            self.oracle.found(Arc::clone(replica));
        }
    }

    /// The replicas on this node, ordered by range id.
    pub fn replicas(&self) -> Vec<Arc<Replica>> {
        self.ranges.all()
    }

    /// Syncs the applied state and reports the durable positions to the Raft groups.
    pub(crate) async fn persist(&self) -> Result<(), Error> {
        let replicas = self.replicas();
        let applied = |replica: &Arc<Replica>| replica.state().applied().position;
        let positions: Vec<_> = replicas.iter().map(applied).collect();
        self.sync_engine().await?;
        for (replica, position) in replicas.into_iter().zip(positions) {
            replica.state().set_durable(position);
        }
        Ok(())
    }

    /// Metrics of this node's store.
    pub fn stats(&self) -> DataStats {
        DataStats {
            disk_bytes: self.engine.disk_bytes(),
            active_txns: self.active.len(),
            locked_rows: self.replicas().iter().map(|r| r.state().locks.len()).sum(),
            intents: self
                .replicas()
                .iter()
                .map(|r| r.state().intents.len())
                .sum(),
            latched_requests: self
                .replicas()
                .iter()
                .map(|r| r.state().latches.len())
                .sum(),
        }
    }

    /// The registry for open transactions with these options.
    pub(crate) fn open_as(&self, options: &TxnOptions) -> &ActiveTxns {
        if options.holds_only {
            &self.holding
        } else {
            &self.active
        }
    }

    /// Whether a transaction is open on this node.
    pub(super) fn is_open(&self, txn: Timestamp) -> bool {
        self.active.has(txn) || self.holding.has(txn)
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
        self.host.shutdown().await;
    }

    /// Stops the tasks and the Raft groups, and syncs the data. Acknowledged writes are durable in
    /// any case; the sync avoids a log replay at the next start.
    pub async fn shutdown(&self) -> Result<(), Error> {
        let tasks = std::mem::take(&mut *self.tasks.lock());
        for task in tasks {
            task.abort();
            // Until the task ends it may hold the node, and with it the directory lock.
            let _ = task.await;
        }
        let host = self.host.clone();
        let _ = self.runtime.run(async move { host.shutdown().await }).await;
        let persisted = self.persist().await;
        if persisted.is_ok() && !self.room.stats().refuses {
            let engine = Arc::clone(&self.engine);
            // Only speeds up the next start: the data is already in the Raft log and the journal.
            if let Some(Err(error)) = self.runtime.blocking(move || engine.flush()).await {
                tracing::warn!(
                    "the store was not flushed, so the next start takes longer: {error}"
                );
            }
        }
        persisted
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        for task in std::mem::take(&mut *self.tasks.lock()) {
            task.abort();
        }
    }
}

async fn keep_durable(node: Weak<Node>) {
    let mut last = BTreeMap::new();
    loop {
        let Some(strong) = node.upgrade() else { return };
        let (runtime, every) = (strong.runtime.clone(), strong.config.persist_interval_ms);
        let replicas = strong.replicas();
        let applied = replicas.iter().map(|replica| {
            let state = replica.state();
            (state.range, state.applied().position)
        });
        let now: BTreeMap<u64, Option<LogPosition>> = applied.collect();
        if now != last {
            match strong.persist().await {
                Ok(()) => last = now,
                Err(error) => {
                    strong.events.fatal(StorageError::new(error.to_string()));
                    return;
                }
            }
        }
        drop(strong);
        runtime.sleep(Duration::from_millis(every.max(1))).await;
    }
}
