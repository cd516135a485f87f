//! [`Store`]: the owner of a node's replicas. Starts their background tasks, and periodically syncs their
//! applied state to disk.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use pontoon_raft::{Host, HostEvents, LogEngine, LogPosition, StorageError};
use tokio::sync::mpsc::Receiver;
use tokio::task::JoinHandle;

use crate::error::Error;
use crate::metadata::MetadataService;
use crate::range::{Replica, ReplicaEvent, SYSTEM_RANGE};
use crate::routing::{OracleService, Router};
use crate::shell::{Runtime, Volume};
use crate::storage::{DiskBudget, Engine};
use crate::store::reclaim::Reclaim;
use crate::store::removal::Removals;
use crate::store::replicas::ReplicaOpener;
use crate::store::{
    FullNodes, compare, disk, gc, links, memory, merges, rebuild, reclaim, sizes, splits, vacate,
};
use crate::txn::TxnContext;

/// Owns the engine, the Raft host and the life cycle of a node's replicas.
pub struct Store {
    pub(crate) runtime: Runtime,
    pub(crate) router: Arc<Router>,
    /// The shared state of the transactions that run on this node.
    pub(crate) txn_context: Arc<TxnContext>,
    pub(crate) metadata: Arc<MetadataService>,
    pub(crate) host: Host,
    pub(crate) oracle: Arc<OracleService>,
    /// Size of the file system; 0 if unknown.
    pub(crate) volume_bytes: u64,
    /// Receives fatal storage errors.
    pub(crate) events: Arc<dyn HostEvents>,
    pub(crate) log: Arc<dyn LogEngine>,
    pub(crate) disk_budget: Arc<DiskBudget>,
    /// The state of the jobs that free disk space.
    pub(crate) reclaim: Arc<Reclaim>,
    /// The nodes that have recently reported a full disk.
    pub(crate) full_nodes: FullNodes,
    pub(crate) opener: ReplicaOpener,
    /// Held while a replica is opened or closed.
    pub(crate) replica_mutex: tokio::sync::Mutex<()>,
    /// The closed replicas whose rows are being deleted.
    pub(crate) removals: Removals,
    /// Held while this node compares a piece of a range that it leads.
    pub(crate) comparison_mutex: tokio::sync::Mutex<()>,
    /// Dropped last: it holds the lock on the data directory, which also contains the log.
    pub(crate) engine: Arc<dyn Engine>,
}

impl Store {
    /// Starts the periodic jobs of the replicas, and the one that handles their `events`.
    pub(crate) fn start_tasks(
        self: &Arc<Self>,
        events: Receiver<ReplicaEvent>,
    ) -> Vec<JoinHandle<()>> {
        let (runtime, store) = (&self.runtime, || Arc::downgrade(self));
        let mut tasks = vec![
            runtime.spawn(Arc::clone(&self.oracle).run_refill_loop()),
            runtime.spawn(sync_periodically(store())),
            runtime.spawn(gc::collect_garbage(store())),
            runtime.spawn(memory::maintain_memtables(store())),
            runtime.spawn(reclaim::erase_discarded(store())),
            runtime.spawn(splits::handle_events(store(), events)),
            runtime.spawn(links::run_links(store())),
            runtime.spawn(sizes::split_ranges(store())),
            runtime.spawn(merges::resolve_frozen_ranges(store())),
        ];
        if self.router.peers.is_some() {
            tasks.push(runtime.spawn(rebuild::follow_rebuild(store())));
            tasks.push(runtime.spawn(compare::drop_stale_captures(store())));
            if self.router.config.compare_interval_ms > 0 {
                tasks.push(runtime.spawn(compare::compare_in_background(store())));
            }
        }
        if !self.router.roles().data {
            tasks.push(runtime.spawn(vacate::log_remaining_replicas(store())));
        }
        tasks
    }

    /// Samples the free space of `volume`, and starts the jobs that monitor and reclaim it.
    pub(crate) async fn start_disk_tasks(
        self: &Arc<Self>,
        volume: Arc<dyn Volume>,
    ) -> [JoinHandle<()>; 3] {
        self.sample_disk(&volume).await;
        let (runtime, store) = (&self.runtime, || Arc::downgrade(self));
        [
            runtime.spawn(disk::watch(store(), volume)),
            runtime.spawn(reclaim::remove_unused_files(store())),
            runtime.spawn(reclaim::reclaim_on_low_space(store())),
        ]
    }

    /// The host of this node's Raft groups, which receives the Raft messages of other nodes.
    pub fn host(&self) -> &Host {
        &self.host
    }

    /// The timestamp oracle of this node; it answers while the node leads range 1, the system range.
    pub fn oracle(&self) -> &Arc<OracleService> {
        &self.oracle
    }

    /// Registers a new local replica with the oracle if it belongs to range 1.
    pub(crate) fn register_with_oracle(&self, replica: &Arc<Replica>) {
        if replica.state().range == SYSTEM_RANGE {
            self.oracle.set_replica(Arc::clone(replica));
        }
    }

    /// Syncs the applied state and reports the durable positions to the Raft groups.
    pub(crate) async fn persist(&self) -> Result<(), Error> {
        let replicas = self.router.replicas();
        let applied = |replica: &Arc<Replica>| replica.state().applied().position;
        let positions: Vec<_> = replicas.iter().map(applied).collect();
        self.sync_engine().await?;
        for (replica, position) in replicas.into_iter().zip(positions) {
            replica.state().set_durable(position);
        }
        Ok(())
    }
}

/// Syncs the applied state periodically, so that the Raft logs can be truncated.
async fn sync_periodically(store: Weak<Store>) {
    let mut last = BTreeMap::new();
    loop {
        let Some(strong) = store.upgrade() else {
            return;
        };
        let (runtime, every) = (
            strong.runtime.clone(),
            strong.router.config.persist_interval_ms,
        );
        let replicas = strong.router.replicas();
        let applied = replicas.iter().map(|replica| {
            let state = replica.state();
            (state.range, state.applied().position)
        });
        let positions: BTreeMap<u64, Option<LogPosition>> = applied.collect();
        if positions != last {
            match strong.persist().await {
                Ok(()) => last = positions,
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
