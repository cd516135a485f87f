//! The simulated cluster: starts, crashes and partitions nodes, carries their requests, injects bugs, and
//! triggers splits, merges, replica moves and leader transfers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use pontoon_raft::log_store::{LogOptions, PlantedBug, RaftLog, SimDisk};
use pontoon_raft::{
    Group, GroupId, HostEvents, Link, MemoryNetwork, MemorySpool, NodeAndStore, NodeId, Peer,
    ReplicaId, SimClock, StorageError, StoreId, Timing,
};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::cluster::{
    Call, CallAnswer, ChangeKind, NodeRow, NodeStatus, PeerError, Peers, RangeChange, RangeReport,
    Recipient, View, ViewCache,
};
use crate::config::DbConfig;
use crate::db::{Bootstrap, Db, Node, NodeParts};
use crate::error::Error;
use crate::fault::Fault;
use crate::keys::Key;
use crate::placement::PlacementConfig;
use crate::sim::clients::initial_split_keys;
use crate::sim::clocks::{self, WallClocks};
use crate::storage::{Engine, MemoryEngine, MemoryScratch, WriteBatch};
use crate::store::{SpareCheck, WatchdogParts, stage_emptied};

/// Under `Stress::Large`, the delay between taking a commit timestamp and writing the transaction record:
/// long enough for readers to meet the intents.
const DECIDES_LATE_MS: u64 = 80;

/// A bug that is injected to check that the simulator detects it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Bug {
    None,
    /// 2 % of the syncs of the Raft log are acknowledged and not done.
    SkipSyncs,
    /// Leader leases outlast the election timeout.
    LongLease,
    /// A fault in the code of this crate.
    Protocol(Fault),
    /// A node that has lost its disks returns with its old node id and replica ids.
    ReuseReplicas,
}

/// The maximum delay between evaluation and proposal under `Stress::LeaderRoundTrips` and `Stress::LossyNetwork`.
const PROPOSAL_DELAY_MS: u64 = 1_500;

/// The maximum extra delay of a request or response on a lossy network.
const LATE_MAX_MS: u64 = 1_000;
/// The maximum delay before a node closes a merged-away range.
const CLOSES_LATE_MS: u64 = 1_000;

/// How long a node with a damaged store waits for the others; they take 4 s to count it as down.
const SPARED_WITHIN: Duration = Duration::from_secs(6);

/// The configuration of a simulated cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Shape {
    /// Number of nodes.
    pub(super) nodes: usize,
    /// Whether the clients' keys span several ranges.
    pub(super) split: bool,
    /// The dominant kind of fault.
    pub(super) stress: Stress,
}

/// The kind of fault that dominates a run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Stress {
    /// Nothing in particular.
    None,
    /// Replicas move; the cluster has one node more than the replication factor.
    Moves,
    /// Leaders change, and change back at once.
    LeaderRoundTrips,
    /// Messages are delayed and lost, while many transactions contend for the same rows.
    LossyNetwork,
    /// Writes of registers commit as large transactions, and commits pause for [`DECIDES_LATE_MS`].
    Large,
    /// Wall clocks jump, and the nodes compare them.
    Clocks,
    /// Nodes lose their stores, and replicas are compared.
    Damage,
}

impl Shape {
    /// The number of members of the initial ranges.
    fn initial_members(self) -> usize {
        self.nodes - usize::from(self.stress == Stress::Moves)
    }
}

/// A node's simulated disks, and its process while it runs.
struct Slot {
    disk: SimDisk,
    engine: Arc<MemoryEngine>,
    db: Option<Db>,
    /// The node has lost its disks, and with them its initial replicas.
    empty: bool,
    /// Increases with each start and crash, so that errors of a crashed process are not attributed to its
    /// successor.
    incarnation: u64,
}

/// A handle to the simulated cluster; clones share it.
#[derive(Clone)]
pub(super) struct Cluster {
    inner: Arc<Inner>,
}

struct Inner {
    shape: Shape,
    bug: Bug,
    seed: u64,
    /// Carries Raft messages. Other requests go through `SimPeers`, which obeys `partitions` and `loss`.
    network: Arc<MemoryNetwork>,
    slots: Mutex<Vec<Slot>>,
    /// Partitioned pairs of nodes.
    partitions: Mutex<BTreeSet<(usize, usize)>>,
    /// The probability of message loss.
    loss: Mutex<f64>,
    rng: Mutex<SmallRng>,
    failures: Mutex<Vec<String>>,
    /// The number of completed merges.
    merged: AtomicUsize,
    /// The wall clocks under `Stress::Clocks`.
    clocks: WallClocks,
    /// See [`Cluster::set_lag`].
    lags: Mutex<BTreeMap<usize, Duration>>,
}

/// The ids of the node at index `node`: indexes start at 0, ids at 1.
fn peer(node: usize) -> Peer {
    let id = node as u64 + 1;
    Peer {
        replica: ReplicaId(id),
        node_store: NodeAndStore {
            node: NodeId(id),
            store: StoreId(id),
        },
    }
}

/// The initial cluster view of every node.
fn view_cache(shape: Shape) -> Arc<ViewCache> {
    let view_cache = ViewCache::default();
    let peers = (0..shape.nodes).map(peer);
    let initial_members = (0..shape.initial_members()).map(peer);
    let status = |peer: Peer| NodeStatus {
        row: NodeRow {
            node_store: peer.node_store,
            ..NodeRow::default()
        },
        alive: true,
        stopping: false,
        usage: Default::default(),
        replicas: 0,
        leads: 0,
    };
    view_cache.learn(View {
        coordinator: NodeId(1),
        revision: (0, 1),
        nodes: peers.map(status).collect(),
        system: initial_members.collect(),
        system_position: None,
    });
    Arc::new(view_cache)
}

fn config(shape: Shape) -> DbConfig {
    let has_clocks = shape.stress == Stress::Clocks;
    DbConfig {
        placement: PlacementConfig {
            replicas: shape.initial_members(),
            system_replicas: shape.initial_members(),
            dead_after: Duration::from_millis(1_500),
            ..PlacementConfig::default()
        },
        initial_splits: if shape.split {
            initial_split_keys()
        } else {
            Vec::new()
        },
        timing: Timing::fast(),
        quiesce_after_ms: 200,
        retention_ms: if has_clocks {
            clocks::RETENTION_MS
        } else {
            3_000
        },
        clock_interval_ms: if has_clocks { 300 } else { 0 },
        gc_interval_ms: 1_100,
        persist_interval_ms: 300,
        request_timeout_ms: 400,
        txn_bytes_max: 1 << 20,
        compare_after_ms: 2_000,
        compare_interval_ms: if shape.stress == Stress::Damage {
            3_000
        } else {
            0
        },
        ..DbConfig::default()
    }
}

/// Records the fatal Raft errors of one incarnation of a node as failures of the run.
struct Events {
    cluster: Weak<Inner>,
    node: usize,
    incarnation: u64,
}

impl Events {
    fn report(&self, what: &str) {
        let Some(cluster) = self.cluster.upgrade() else {
            return;
        };
        let current = cluster
            .slots
            .lock()
            .get(self.node)
            .is_some_and(|slot| slot.incarnation == self.incarnation && slot.db.is_some());
        if current {
            cluster
                .failures
                .lock()
                .push(format!("node {}: {what}", self.node));
        }
    }
}

impl HostEvents for Events {
    fn fatal(&self, error: StorageError) {
        self.report(&format!("fatal: {error}"));
    }

    fn group_down(&self, group: GroupId, reason: String) {
        self.report(&format!("{group} died: {reason}"));
    }
}

/// Requests to other nodes, over the simulated network.
struct SimPeers {
    cluster: Weak<Inner>,
    node: usize,
    incarnation: u64,
}

impl Peers for SimPeers {
    fn call(
        &self,
        recipient: Recipient,
        call: Call,
    ) -> BoxFuture<'static, Result<CallAnswer, PeerError>> {
        let (cluster, from, sender_incarnation) =
            (Weak::clone(&self.cluster), self.node, self.incarnation);
        let to = match recipient {
            Recipient::Node(node) => node.0 as usize - 1,
            Recipient::Address(address) => address.parse().unwrap_or(usize::MAX),
        };
        let lag = cluster
            .upgrade()
            .and_then(|inner| inner.lags.lock().get(&from).copied());
        let exchange = async move {
            let unreachable = || PeerError::Unreachable {
                reason: format!("node {to} does not answer"),
            };
            let inner = cluster.upgrade().ok_or_else(unreachable)?;
            // Futures of a crashed node keep running in the simulator, but must not send anything.
            let current_incarnation = inner.slots.lock().get(from).map(|slot| slot.incarnation);
            if current_incarnation != Some(sender_incarnation) {
                return Err(unreachable());
            }
            let cluster = Cluster { inner };
            // The sender does not learn at which end a message was lost.
            cluster.transmit(from, to).await.ok_or(PeerError::Lost)?;
            let (db, incarnation) = (
                cluster.db(to).ok_or_else(unreachable)?,
                cluster.incarnation(to),
            );
            let execution = async move { db.node().answer(call).await };
            // The request keeps running if its sender is cancelled.
            let answer = tokio::spawn(execution).await;
            // A crashed node's remaining tasks work on detached disks; drop their responses.
            if cluster.incarnation(to) != incarnation {
                return Err(PeerError::Lost);
            }
            cluster.transmit(to, from).await.ok_or(PeerError::Lost)?;
            answer
                .map_err(|_| PeerError::Lost)?
                .map_err(PeerError::Refused)
        };
        let Some(lag) = lag else {
            return exchange.boxed();
        };
        let late = tokio::spawn(tokio::time::sleep(lag).then(|()| exchange));
        late.map(|answer| answer.unwrap_or(Err(PeerError::Lost)))
            .boxed()
    }
}

impl Cluster {
    /// A cluster with all nodes down.
    pub(super) fn new(shape: Shape, seed: u64, bug: Bug) -> Self {
        let slot = |node: u64| {
            let disk = SimDisk::new(seed.wrapping_mul(31).wrapping_add(node));
            Slot {
                disk,
                engine: Arc::new(MemoryEngine::with_crashes()),
                db: None,
                empty: false,
                incarnation: 0,
            }
        };
        let inner = Inner {
            shape,
            bug,
            seed,
            network: MemoryNetwork::new(seed ^ 0x5eed),
            slots: Mutex::new((0..shape.nodes as u64).map(slot).collect()),
            partitions: Mutex::default(),
            loss: Mutex::default(),
            rng: Mutex::new(SmallRng::seed_from_u64(seed ^ 0xc10c)),
            failures: Mutex::default(),
            merged: AtomicUsize::default(),
            clocks: WallClocks::default(),
            lags: Mutex::default(),
        };
        Self {
            inner: Arc::new(inner),
        }
    }

    /// A random number from the cluster's seeded generator.
    pub(super) fn draw(&self, range: std::ops::Range<u64>) -> u64 {
        self.inner.rng.lock().random_range(range)
    }

    /// A node's current incarnation; `None` while it is down.
    fn incarnation(&self, node: usize) -> Option<u64> {
        let slots = self.inner.slots.lock();
        let runs = slots.get(node).filter(|slot| slot.db.is_some());
        runs.map(|slot| slot.incarnation)
    }

    /// Number of nodes.
    pub(super) fn nodes(&self) -> usize {
        self.inner.shape.nodes
    }

    /// Whether ranges are split while clients work.
    pub(super) fn splits_ranges(&self) -> bool {
        self.inner.shape.split
    }

    /// Requests a split at `key` through every running node, in the background.
    pub(super) fn split(&self, key: &Key) {
        for db in (0..self.nodes()).filter_map(|node| self.db(node)) {
            let key = key.clone();
            tokio::spawn(async move {
                let time_limit = Duration::from_secs(2);
                // A split may fail or time out under faults.
                let _ = tokio::time::timeout(time_limit, db.split_at(&key)).await;
            });
        }
    }

    /// Merges a random pair of adjacent ranges, in the background.
    pub(super) fn merge(&self) {
        let nodes: Vec<Db> = (0..self.nodes()).filter_map(|node| self.db(node)).collect();
        let mut reports: Vec<RangeReport> = nodes
            .iter()
            .flat_map(|db| db.node().store.report().leads)
            .collect();
        reports.sort_by_key(|range| range.descriptor.span.start.clone());
        let adjacent: Vec<_> = reports
            .windows(2)
            .filter(|pair| {
                let [left, right] = pair else { return false };
                left.descriptor.range > 1 && left.descriptor.span.end == right.descriptor.span.start
            })
            .collect();
        if adjacent.is_empty() {
            return;
        }
        let [left, right] = adjacent[self.draw(0..adjacent.len() as u64) as usize] else {
            return;
        };
        let change = RangeChange {
            range: left.descriptor.range,
            membership: left.membership.position,
            what: ChangeKind::Merge(right.descriptor.range),
        };
        let (db, leader) = (nodes[0].clone(), left.leader.node_store.node);
        let cluster = Arc::downgrade(&self.inner);
        tokio::spawn(async move {
            let time_limit = Duration::from_secs(4);
            let altered = db.node().router.change_range(change, leader);
            let altered = tokio::time::timeout(time_limit, altered).await;
            if let (Ok(Ok(())), Some(cluster)) = (altered, cluster.upgrade()) {
                cluster.merged.fetch_add(1, Ordering::Relaxed);
            }
        });
    }

    /// The number of completed merges.
    pub(super) fn merged(&self) -> usize {
        self.inner.merged.load(Ordering::Relaxed)
    }

    /// The wall clocks under `Stress::Clocks`.
    pub(super) fn clocks(&self) -> &WallClocks {
        &self.inner.clocks
    }

    /// The dominant kind of fault.
    pub(super) fn stress(&self) -> Stress {
        self.inner.shape.stress
    }

    /// Lists all nodes in the cluster metadata; returns false on failure.
    pub(super) async fn register_nodes(&self) -> bool {
        let rows = (0..self.nodes()).map(|node| NodeRow {
            node_store: peer(node).node_store,
            ..NodeRow::default()
        });
        let rows: Vec<_> = rows.collect();
        match self.db(0) {
            Some(db) => db.node().coordinator.write_rows(&rows).await.is_ok(),
            None => false,
        }
    }

    /// Adds a replica, transfers leadership or removes a voter in a random range, in the background.
    pub(super) fn change_random_membership_or_leader(&self) {
        let nodes: Vec<Db> = (0..self.nodes()).filter_map(|node| self.db(node)).collect();
        let reports = nodes.iter().flat_map(|db| db.node().store.report().leads);
        let reports: Vec<RangeReport> =
            reports.filter(|range| range.is_membership_stable).collect();
        if reports.is_empty() {
            return;
        }
        let range = &reports[self.draw(0..reports.len() as u64) as usize];
        let members = &range.membership.members;
        let voters: Vec<ReplicaId> = range.membership.voters().into_iter().collect();
        let new = NodeId(self.draw(1..self.nodes() as u64 + 1));
        let replica = voters[self.draw(0..voters.len() as u64) as usize];
        let what = match self.draw(0..3) {
            0 if replica != range.leader.replica => ChangeKind::Lead(replica),
            1 if replica != range.leader.replica && voters.len() > 2 => {
                let mut voters = range.membership.voters();
                voters.remove(&replica);
                ChangeKind::Voters(voters)
            }
            _ if members.values().all(|node_store| node_store.node != new) => ChangeKind::Add(new),
            _ => return,
        };
        let change = RangeChange {
            range: range.descriptor.range,
            membership: range.membership.position,
            what,
        };
        let leader = range.leader.node_store.node;
        let Some(db) = nodes.first().cloned() else {
            return;
        };
        tokio::spawn(async move {
            let time_limit = Duration::from_secs(3);
            let altered = db.node().router.change_range(change, leader);
            // The leader may be gone by now.
            let _ = tokio::time::timeout(time_limit, altered).await;
        });
    }

    /// Transfers a random range's leadership away and back, in the background.
    pub(super) fn transfer_leadership_and_back(&self) {
        let nodes: Vec<Db> = (0..self.nodes()).filter_map(|node| self.db(node)).collect();
        let groups: Vec<Group> = nodes
            .iter()
            .flat_map(|db| db.node().router.replicas())
            .filter(|replica| replica.is_presumed_leader())
            .map(|replica| replica.group().clone())
            .collect();
        if groups.is_empty() {
            return;
        }
        let group = groups[self.draw(0..groups.len() as u64) as usize].clone();
        let members = group.status().membership;
        let voters: Vec<ReplicaId> = members.voters().into_iter().collect();
        let to = voters[self.draw(0..voters.len() as u64) as usize];
        if to == group.replica() {
            return;
        }
        let other = nodes
            .iter()
            .find(|db| {
                members
                    .peer(to)
                    .is_some_and(|p| p.node_store.node == db.node().id())
            })
            .and_then(|db| db.node().store.host().group(group.id()));
        tokio::spawn(async move {
            let there_and_back = async {
                let _ = group.transfer_leader(to).await;
                if let Some(other) = other {
                    let _ = other.transfer_leader(group.replica()).await;
                }
            };
            let _ = tokio::time::timeout(Duration::from_secs(2), there_and_back).await;
        });
    }

    /// Simulates the transit of a message; `None` if it is lost.
    async fn transmit(&self, from: usize, to: usize) -> Option<()> {
        let mut delay = self.draw(1..30);
        let loss = *self.inner.loss.lock();
        if loss > 0.0 {
            if self.draw(0..8) == 0 {
                // Long enough for the sender to have retried or timed out.
                delay += self.draw(0..LATE_MAX_MS);
            }
            if self.inner.rng.lock().random_bool(loss) {
                return None;
            }
        }
        tokio::time::sleep(Duration::from_millis(delay)).await;
        let pair = (from.min(to), from.max(to));
        (!self.inner.partitions.lock().contains(&pair)).then_some(())
    }

    /// The database of a node, if it runs.
    pub(super) fn db(&self, node: usize) -> Option<Db> {
        self.inner.slots.lock().get(node)?.db.clone()
    }

    /// Records a check failure.
    pub(super) fn fail(&self, what: String) {
        self.inner.failures.lock().push(what);
    }

    /// The recorded check failures and fatal errors of running nodes.
    pub(super) fn failures(&self) -> Vec<String> {
        self.inner.failures.lock().clone()
    }

    /// Starts a node that is down.
    pub(super) async fn start(&self, node: usize, creates_cluster: bool) {
        let (disk, engine, incarnation, empty) = {
            let mut slots = self.inner.slots.lock();
            let Some(slot) = slots.get_mut(node) else {
                return;
            };
            if slot.db.is_some() {
                return;
            }
            slot.incarnation += 1;
            let engine = Arc::clone(&slot.engine);
            (slot.disk.clone(), engine, slot.incarnation, slot.empty)
        };
        let bootstrap = self.bootstrap(node, creates_cluster, empty);
        if let Err(error) = self
            .try_start(node, disk, engine, incarnation, bootstrap)
            .await
        {
            self.inner
                .failures
                .lock()
                .push(format!("node {node} does not start: {error}"));
        }
    }

    /// A node's role in the cluster bootstrap.
    fn bootstrap(&self, node: usize, creates_cluster: bool, empty: bool) -> Bootstrap {
        let initial_members = self.inner.shape.initial_members();
        if creates_cluster {
            Bootstrap::NewCluster((0..initial_members).map(peer).collect())
        } else if node < initial_members && !empty {
            Bootstrap::Member
        } else {
            Bootstrap::Nothing
        }
    }

    async fn try_start(
        &self,
        node: usize,
        disk: SimDisk,
        engine: Arc<MemoryEngine>,
        incarnation: u64,
        bootstrap: Bootstrap,
    ) -> Result<(), Error> {
        let me = peer(node);
        let mut options = LogOptions::new(me.node_store.store);
        options.segment_bytes = 64 << 10;
        let log = RaftLog::open_simulated(&disk, options, Duration::from_millis(1));
        let log = log.map_err(|error| Error::Storage {
            message: error.to_string(),
        })?;
        if self.inner.bug == Bug::SkipSyncs {
            disk.plant(PlantedBug::SkipSync(0.02));
        }
        let cluster = Arc::downgrade(&self.inner);
        let events = Events {
            cluster: Weak::clone(&cluster),
            node,
            incarnation,
        };
        let peers = SimPeers {
            cluster: Weak::clone(&cluster),
            node,
            incarnation,
        };
        let peers: Arc<dyn Peers> = Arc::new(peers);
        let watchdog = WatchdogParts {
            sensor: Some(Arc::new(disk.clone())),
            peers: Some(Arc::clone(&peers)),
        };
        let mut config = config(self.inner.shape);
        if self.inner.bug == Bug::LongLease {
            config.timing.lease_ms *= 4;
        }
        let started = Node::start(NodeParts {
            peers: Some(peers),
            config,
            engine,
            log,
            // A snapshot is installed in one step here: no crash comes between.
            spool: Arc::new(MemorySpool::default()),
            transport: Arc::clone(&self.inner.network) as Arc<_>,
            clock: match self.stress() {
                Stress::Clocks => self.clocks().start(node),
                _ => SimClock::new(1_700_000_000_000 + incarnation * 7_000 + self.draw(0..2_000)),
            },
            events: Arc::new(events),
            seed: self
                .inner
                .seed
                .wrapping_mul(1_000)
                .wrapping_add(incarnation * 10 + node as u64),
            me,
            bootstrap,
            row: NodeRow::default(),
            cluster: 1,
            view_cache: view_cache(self.inner.shape),
            watchdog,
            scratch: Arc::new(MemoryScratch),
            disk: None,
        });
        let started = started.await?;
        let late = self.draw(0..CLOSES_LATE_MS);
        started
            .router
            .planted
            .shutdown_delay_ms
            .store(late, Ordering::Relaxed);
        if self.stress() == Stress::Large {
            let late = &started.router.planted.decides_late_ms;
            late.store(DECIDES_LATE_MS, Ordering::Relaxed);
        }
        // An emptied store starts without replicas.
        if let Bug::Protocol(fault) = self.inner.bug {
            started.router.planted.plant(fault);
        }
        for replica in started.router.replicas() {
            if matches!(
                self.stress(),
                Stress::LeaderRoundTrips | Stress::LossyNetwork
            ) {
                let delay_ms = &replica.state().proposal_delay_ms;
                delay_ms.store(PROPOSAL_DELAY_MS, Ordering::Relaxed);
            }
            if let Bug::Protocol(fault) = self.inner.bug {
                let (state, oracle) = (replica.state(), &started.store.oracle);
                for component in [
                    &oracle.planted,
                    &oracle.window().planted,
                    &state.planted,
                    &state.latches.planted,
                ] {
                    component.plant(fault);
                }
            }
        }
        self.inner
            .network
            .connect(me.node_store.node, started.store.host().clone());
        if let Some(slot) = self.inner.slots.lock().get_mut(node) {
            slot.db = Some(Db::over(started));
        }
        Ok(())
    }

    /// Cuts the power of a node.
    pub(super) async fn crash(&self, node: usize) {
        let db = {
            let mut slots = self.inner.slots.lock();
            let Some(slot) = slots.get_mut(node) else {
                return;
            };
            let Some(db) = slot.db.take() else { return };
            slot.incarnation += 1;
            slot.disk.crash();
            slot.engine = Arc::new(slot.engine.after_crash());
            if self.inner.bug == Bug::ReuseReplicas && self.draw(0..2) == 0 {
                slot.disk = SimDisk::new(self.draw(0..u64::MAX));
                slot.engine = Arc::new(MemoryEngine::with_crashes());
                slot.empty = true;
            }
            db
        };
        self.inner.network.disconnect(peer(node).node_store.node);
        db.node().kill().await;
    }

    /// Makes the disk of a node hang, or work again.
    pub(super) fn set_hanging(&self, node: usize, hangs: bool) {
        self.inner.slots.lock()[node].disk.set_hanging(hangs);
    }

    /// Stops a node, and starts it again as after damage: with an emptied store if the others can spare it within a
    /// few seconds, which it returns.
    pub(super) async fn lose_store(&self, node: usize) -> bool {
        let Some(db) = self.db(node) else {
            return false;
        };
        self.crash(node).await;
        let peers = SimPeers {
            cluster: Arc::downgrade(&self.inner),
            node,
            incarnation: self.inner.slots.lock()[node].incarnation,
        };
        let router = &db.node().router;
        let check = SpareCheck {
            runtime: &router.runtime,
            peers: &peers,
            view_cache: &router.view_cache,
            node: router.id(),
        };
        let spared = tokio::time::timeout(SPARED_WITHIN, async {
            while check.why_needed_while_down().await.is_some() {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        });
        let is_spared = spared.await.is_ok();
        if is_spared {
            let (engine, mut batch) = (MemoryEngine::with_crashes(), WriteBatch::default());
            stage_emptied("the simulator has lost it", &mut batch);
            engine.write(batch).and_then(|()| engine.persist()).unwrap();
            let disk = SimDisk::new(self.draw(0..u64::MAX));
            let slot = &mut self.inner.slots.lock()[node];
            (slot.disk, slot.engine, slot.empty) = (disk, Arc::new(engine), true);
        }
        self.start(node, false).await;
        is_spared
    }

    /// Partitions a node from the others.
    pub(super) fn isolate(&self, node: usize) {
        self.inner.network.isolate(peer(node).node_store.node);
        let mut partitions = self.inner.partitions.lock();
        partitions.extend(
            (0..self.nodes())
                .filter(|o| *o != node)
                .map(|o| (o.min(node), o.max(node))),
        );
    }

    /// Delays the requests that a node sends from now on. They arrive even if their sender gives up.
    pub(super) fn set_lag(&self, node: usize, lag: Option<Duration>) {
        let mut lags = self.inner.lags.lock();
        match lag {
            Some(lag) => lags.insert(node, lag),
            None => lags.remove(&node),
        };
    }

    /// Heals all partitions.
    pub(super) fn heal(&self) {
        self.inner.network.heal();
        self.inner.partitions.lock().clear();
    }

    /// Sets the network's loss probability and maximum delay.
    pub(super) fn set_network(&self, loss: f64, delay_max_ms: u64) {
        *self.inner.loss.lock() = loss;
        self.inner.network.set_default_link(Link {
            loss,
            delay_min: Duration::from_micros(200),
            delay_max: Duration::from_millis(delay_max_ms),
            ..Link::default()
        });
    }
}
