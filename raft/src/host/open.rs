//! [`Host`]: opening and closing of groups, and routing of messages to them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Semaphore, oneshot};
use tokio::task::JoinHandle;

use super::supervise::{HostEvents, supervise};
use crate::clock::Clock;
use crate::config::HostConfig;
use crate::counts::HostCounts;
use crate::error::OpenError;
use crate::group::{Group, GroupInner, HostContext, MachineFactory, SnapshotFilter, SystemSleeps};
use crate::ids::{GroupId, LogPosition, NodeId, ReplicaId};
use crate::log_store::LogEngine;
use crate::snapshot::SnapshotSpool;
use crate::state_machine::{StateMachine, StorageError};
use crate::transport::{Envelope, Refusal, Reply, Transport};

/// Maximum concurrent outgoing snapshots per host. Each reads a whole range, and a receiver is unusable until
/// its snapshot is complete, so queueing is better than sharing the bandwidth.
const CONCURRENT_SNAPSHOTS_MAX: usize = 2;

/// The replicas of one store (a data directory). Clones are the same host.
#[derive(Clone)]
pub struct Host {
    inner: Arc<HostInner>,
}

pub(super) struct HostInner {
    pub(super) host_context: Arc<HostContext>,
    pub(super) events: Arc<dyn HostEvents>,
    pub(super) groups: RwLock<BTreeMap<GroupId, Arc<GroupInner>>>,
    clock: Arc<dyn Clock>,
    stopped: AtomicBool,
    supervisor: Mutex<Option<JoinHandle<()>>>,
}

impl Host {
    /// Opens a host without groups. Call it inside the tokio runtime on which its groups will
    /// run. All random draws come from `seed`: on a paused single-threaded runtime two runs from
    /// one seed are equal.
    pub fn open(
        config: HostConfig,
        log: Arc<dyn LogEngine>,
        spool: Arc<dyn SnapshotSpool>,
        transport: Arc<dyn Transport>,
        clock: Arc<dyn Clock>,
        events: Arc<dyn HostEvents>,
        seed: u64,
    ) -> Result<Self, OpenError> {
        let raft_config = config.raft_config().map_err(|error| OpenError::Config {
            reason: error.to_string(),
        })?;
        let supervise_interval = Duration::from_millis(config.supervise_ms.max(1));
        let host_context = Arc::new(HostContext {
            config,
            raft_config: Arc::new(raft_config),
            log,
            transport,
            seed,
            seeds_issued: AtomicU64::new(0),
            next_transfer_id: Arc::new(AtomicU64::new(seed)),
            snapshot_permits: Arc::new(Semaphore::new(CONCURRENT_SNAPSHOTS_MAX)),
            spool,
            counters: Arc::default(),
            system_sleeps: SystemSleeps::new(Arc::clone(&clock)),
            keeps_logs_short: AtomicBool::new(false),
            substitutes: Arc::default(),
            spared: Arc::default(),
        });
        let inner = Arc::new(HostInner {
            host_context,
            events,
            groups: RwLock::new(BTreeMap::new()),
            clock,
            stopped: AtomicBool::new(false),
            supervisor: Mutex::new(None),
        });
        let supervisor =
            crate::shell::spawn_task(supervise(Arc::downgrade(&inner), supervise_interval));
        *inner.supervisor.lock() = Some(supervisor);
        Ok(Self { inner })
    }

    /// Turns aggressive log compaction on or off, for a disk that is low on space. Nearly all entries that
    /// are durable in the state machine are purged, so a lagging peer needs a snapshot.
    pub fn keep_logs_short(&self, is_short: bool) {
        let host_context = &self.inner.host_context;
        host_context
            .keeps_logs_short
            .store(is_short, Ordering::Relaxed);
    }

    /// Names a node with other work. The leaders here commit with their other followers where that takes no longer, and
    /// send it their entries in batches.
    pub fn spare(&self, node: Option<NodeId>) {
        *self.inner.host_context.spared.lock() = node;
    }

    /// Withdraws from each group that has a majority of voters on the other nodes `healthy`: its replica here
    /// sends and accepts no messages, so it loses its leadership and gains none. An empty set ends that. Does not
    /// wait for the disk or for a replica.
    pub fn withdraw_in_favour_of(&self, healthy: BTreeSet<NodeId>) {
        self.inner.host_context.substitutes.set(healthy);
    }

    /// Opens a replica from its log and state machine. An empty one waits to be initialized or contacted by a
    /// leader. `machine` is called now and on every reopen after a failure, once the previous state machine
    /// has been dropped.
    ///
    /// A sole voter leads when this returns or very soon after.
    pub async fn open_group(
        &self,
        group: GroupId,
        replica: ReplicaId,
        machine: impl Fn() -> Result<Box<dyn StateMachine>, StorageError> + Send + Sync + 'static,
    ) -> Result<Group, OpenError> {
        self.open_with(group, replica, Arc::new(machine), None)
            .await
    }

    /// Opens a replica that joins an existing group. While empty, it refuses entries from the start of the
    /// log and takes only a snapshot whose first chunk `snapshot_filter` accepts.
    pub async fn open_joining(
        &self,
        group: GroupId,
        replica: ReplicaId,
        machine: impl Fn() -> Result<Box<dyn StateMachine>, StorageError> + Send + Sync + 'static,
        snapshot_filter: impl Fn(&Bytes) -> bool + Send + Sync + 'static,
    ) -> Result<Group, OpenError> {
        let snapshot_filter: SnapshotFilter = Arc::new(snapshot_filter);
        self.open_with(group, replica, Arc::new(machine), Some(snapshot_filter))
            .await
    }

    fn open_with(
        &self,
        group: GroupId,
        replica: ReplicaId,
        factory: MachineFactory,
        snapshot_filter: Option<SnapshotFilter>,
    ) -> BoxFuture<'_, Result<Group, OpenError>> {
        Box::pin(async move {
            let host_context = Arc::clone(&self.inner.host_context);
            let opened = Arc::new(GroupInner::new(
                group,
                replica,
                host_context,
                factory,
                snapshot_filter,
            ));
            {
                let mut groups = self.inner.groups.write();
                // Checked under the lock, so that a group is either stopped by shutdown or refused here.
                if self.inner.stopped.load(Ordering::Acquire) {
                    return Err(OpenError::Stopped);
                }
                if groups.contains_key(&group) {
                    return Err(OpenError::AlreadyOpen { group });
                }
                groups.insert(group, Arc::clone(&opened));
            }
            if let Err(error) = opened.start().await {
                self.inner.groups.write().remove(&group);
                return Err(error);
            }
            Ok(Group { inner: opened })
        })
    }

    /// Records in the log that a replica's state machine begins at `position` rather than empty (the new
    /// range of a split); otherwise a log behind the data counts as having lost records. Durable when this
    /// returns; call it before opening the group.
    pub async fn seed_group(
        &self,
        group: GroupId,
        replica: ReplicaId,
        position: LogPosition,
    ) -> Result<(), OpenError> {
        let log = self.inner.host_context.log.open_group(group, replica)?;
        let (sender, receiver) = oneshot::channel();
        log.expect_snapshot(position, done(sender));
        receiver
            .await
            .unwrap_or_else(|_| Err(StorageError::new("raft log stopped")))?;
        Ok(())
    }

    /// The replica of a group, if it is open here.
    pub fn group(&self, group: GroupId) -> Option<Group> {
        self.inner.groups.read().get(&group).map(|inner| Group {
            inner: Arc::clone(inner),
        })
    }

    /// The open groups.
    pub fn groups(&self) -> Vec<Group> {
        let groups = self.inner.groups.read();
        groups
            .values()
            .map(|inner| Group {
                inner: Arc::clone(inner),
            })
            .collect()
    }

    /// The replica whose log of a group is stored here, whether or not the group is open.
    pub fn log_owner(&self, group: GroupId) -> Option<ReplicaId> {
        self.inner.host_context.log.owner(group)
    }

    /// Event counts since the host was opened.
    pub fn counts(&self) -> HostCounts {
        self.inner.host_context.counters.read()
    }

    /// The clock the host was opened with.
    pub fn clock(&self) -> Arc<dyn Clock> {
        Arc::clone(&self.inner.clock)
    }

    /// Handles a message from another host.
    pub fn handle(&self, envelope: Envelope) -> BoxFuture<'_, Result<Reply, Refusal>> {
        Box::pin(async move {
            if envelope.to.node_store != self.inner.host_context.config.node_store {
                return Err(Refusal::OtherStore);
            }
            let group = self.inner.groups.read().get(&envelope.group).cloned();
            let group = group.ok_or(Refusal::NoSuchGroup(envelope.group))?;
            if group.me.replica != envelope.to.replica {
                let (wanted, here) = (envelope.to.replica, group.me.replica);
                return Err(Refusal::OtherReplica { wanted, here });
            }
            group.serve(envelope).await
        })
    }

    /// Stops a replica; its log and data stay.
    pub fn close_group(&self, group: GroupId) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let closed = self.inner.groups.write().remove(&group);
            if let Some(closed) = closed {
                closed.stop().await;
            }
        })
    }

    /// Stops a replica and durably removes its log. The caller deletes its data. The replica id must never be
    /// used again.
    pub fn destroy_group(&self, group: GroupId) -> BoxFuture<'_, Result<(), StorageError>> {
        Box::pin(async move {
            self.close_group(group).await;
            let (sender, receiver) = oneshot::channel();
            self.inner
                .host_context
                .log
                .remove_group(group, done(sender));
            receiver
                .await
                .unwrap_or_else(|_| Err(StorageError::new("raft log stopped")))
        })
    }

    /// Stops every group and then the log. All acknowledged writes are durable.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.inner.stopped.store(true, Ordering::Release);
            if let Some(supervisor) = self.inner.supervisor.lock().take() {
                supervisor.abort();
            }
            let groups = std::mem::take(&mut *self.inner.groups.write());
            futures::future::join_all(groups.values().map(|group| group.stop())).await;
            self.inner.host_context.log.shutdown();
        })
    }
}

fn done(sender: oneshot::Sender<Result<(), StorageError>>) -> crate::log_store::Done {
    Box::new(move |result| {
        let _ = sender.send(result);
    })
}
