//! [`Monitor`]: refreshes the node's diagnosis once a second and logs changes.
//!
//! It also detects that this node has been removed from the cluster and, on the coordinator (the raft leader
//! of range 1), removes ("forgets") nodes that have long been unresponsive ("silent") and are not members of
//! any range. A view is the coordinator's list of nodes with their liveness.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use pontoon_kv::cluster::{Call, CallAnswer, NodeState, Recipient};
use pontoon_kv::{Db, NodeId};
use pontoon_sql::engine::Engine;
use pontoon_sql::session::OperatorCommands;
use time::OffsetDateTime;
use tokio::sync::watch;
use tokio::time::Instant;

use super::logged::LogDebouncer;
use super::silence::SuspectNodes;
use crate::diagnosis::Diagnosis;
use crate::history::now_ms;
use crate::rpc::{Network, PermanentFailure};

/// How often the diagnosis is renewed.
const INTERVAL: Duration = Duration::from_secs(1);
/// Timeout of a ping to a suspected node. Round trips between regions may take 400 ms.
const ANSWER_TIME_MAX: Duration = Duration::from_millis(1_500);

/// Holds the SQL engine once it is open, which requires a quorum.
pub(crate) type EngineSlot = Arc<OnceLock<Weak<Engine>>>;

/// The health of the cluster as this node sees it.
pub(crate) struct Monitor {
    db: Db,
    last_diagnosis: Mutex<Diagnosis>,
    /// When the node last had a coordinator, in milliseconds since 1970.
    coordinated_at_ms: Mutex<Option<u64>>,
    /// Becomes true when this node is decommissioned.
    removed: watch::Sender<bool>,
}

impl Monitor {
    /// Watches the other nodes, if there is a network, until shutdown. A node that has been silent for
    /// `forget_after` may be removed from the cluster.
    pub(crate) fn start(
        db: &Db,
        network: Option<Network>,
        engine: &EngineSlot,
        forget_after: Duration,
        mut shutdown: watch::Receiver<bool>,
    ) -> Arc<Self> {
        let monitor = Arc::new(Self {
            db: db.clone(),
            last_diagnosis: Mutex::new(Diagnosis {
                has_coordinator: network.is_none(),
                ..Diagnosis::default()
            }),
            coordinated_at_ms: Mutex::default(),
            removed: watch::Sender::new(false),
        });
        let Some(network) = network else {
            return monitor;
        };
        let task = MonitorTask {
            monitor: Arc::clone(&monitor),
            network,
            engine: Arc::clone(engine),
            forget_after,
            began: Instant::now(),
            suspect_nodes: SuspectNodes::default(),
            debouncer: LogDebouncer::default(),
            coordinator: None,
        };
        tokio::spawn(async move {
            tokio::select! {
                () = task.run() => {}
                _ = shutdown.wait_for(|down| *down) => {}
            }
        });
        monitor
    }

    /// This node's key-value store.
    pub(crate) fn db(&self) -> &Db {
        &self.db
    }

    /// The last round's diagnosis, with the current view and disk state.
    pub(crate) fn diagnosis(&self) -> Diagnosis {
        let mut diagnosis = self.last_diagnosis.lock().clone();
        diagnosis.node = self.db.node().id();
        diagnosis.view = self.db.node().router.view();
        self.note_disks(&mut diagnosis);
        diagnosis.derive_availability(&[]);
        diagnosis
    }

    /// When the view was last known to be current, in milliseconds since 1970.
    pub(crate) fn view_time_ms(&self) -> Option<u64> {
        match self.last_diagnosis.lock().has_coordinator {
            true => Some(now_ms()),
            false => *self.coordinated_at_ms.lock(),
        }
    }

    fn note_disks(&self, diagnosis: &mut Diagnosis) {
        diagnosis.troubles = self.db.node().router.troubles.all();
        diagnosis.full = self.db.node().store.full_nodes();
        diagnosis.refuses_writes =
            !diagnosis.full.is_empty() && self.db.node().store.refuses_rows();
    }

    /// Waits until the node learns that it has been decommissioned.
    pub(crate) async fn removed(&self) {
        // The sender lives as long as `self`.
        let _ = self
            .removed
            .subscribe()
            .wait_for(|is_removed| *is_removed)
            .await;
    }
}

struct MonitorTask {
    monitor: Arc<Monitor>,
    network: Network,
    engine: EngineSlot,
    forget_after: Duration,
    began: Instant,
    suspect_nodes: SuspectNodes,
    debouncer: LogDebouncer,
    /// The coordinator of the last round that had one.
    coordinator: Option<NodeId>,
}

impl MonitorTask {
    async fn run(mut self) {
        loop {
            if !self.ping_suspects().await {
                self.monitor.removed.send_replace(true);
                return;
            }
            let silent = self.suspect_nodes.silent(self.began.elapsed());
            let before = self.monitor.last_diagnosis.lock().clone();
            let diagnosis = self.diagnose(&silent, &before).await;
            self.log_changes(&diagnosis);
            if diagnosis.has_coordinator {
                *self.monitor.coordinated_at_ms.lock() = Some(now_ms());
            }
            *self.monitor.last_diagnosis.lock() = diagnosis;
            self.forget(&silent);
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Pings the suspects, the nodes whose liveness is in doubt. Returns false if this node has been removed.
    async fn ping_suspects(&mut self) -> bool {
        let node = self.monitor.db.node();
        let (me, view) = (node.id(), node.router.view());
        let mut rows = view.nodes.iter().map(|status| &status.row);
        if rows.any(|row| row.node_store.node == me && row.state == NodeState::Gone) {
            return false;
        }
        let suspects = self.suspect_nodes.suspects(me, &view, self.began.elapsed());
        let ping = |suspect: &NodeId| {
            self.network
                .ping(Recipient::Node(*suspect), ANSWER_TIME_MAX)
        };
        let answers = join_all(suspects.iter().map(ping)).await;
        for (suspect, has_answered) in suspects.iter().zip(answers) {
            if has_answered {
                self.suspect_nodes
                    .note_answer(*suspect, self.began.elapsed());
            } else if self.network.permanent_failure(Recipient::Node(*suspect))
                == Some(PermanentFailure::Removed)
            {
                return false;
            }
        }
        // A newer view may have arrived during the pings.
        self.suspect_nodes
            .note_view(&node.router.view(), self.began.elapsed());
        true
    }

    /// `silent` holds how long each node has been silent; `before` is the previous round's diagnosis.
    async fn diagnose(&self, silent: &BTreeMap<NodeId, Duration>, before: &Diagnosis) -> Diagnosis {
        let node = self.monitor.db.node();
        let since = |(node, time): (&NodeId, &Duration)| {
            let computed = (OffsetDateTime::now_utc() - *time).unix_timestamp();
            (
                *node,
                before.silent_since.get(node).copied().unwrap_or(computed),
            )
        };
        let mut diagnosis = Diagnosis {
            node: node.id(),
            view: node.router.view(),
            silent_since: silent.iter().map(since).collect(),
            has_coordinator: self.suspect_nodes.has_coordinator(self.began.elapsed()),
            ..Diagnosis::default()
        };
        self.monitor.note_disks(&mut diagnosis);
        match silent.is_empty() {
            true => diagnosis.derive_availability(&[]),
            false => diagnosis.derive_availability(&node.router.range_voters()),
        }
        diagnosis.tables = match diagnosis.unavailable == before.unavailable {
            true => before.tables.clone(),
            false => self.unavailable_tables(&diagnosis).await,
        };
        diagnosis
    }

    async fn unavailable_tables(&self, diagnosis: &Diagnosis) -> Vec<String> {
        let engine = self.engine.get().and_then(Weak::upgrade);
        let needs_names = !diagnosis.unavailable.is_empty() && !diagnosis.blocks_all_statements();
        let Some(engine) = engine.filter(|_| needs_names) else {
            return Vec::new();
        };
        let spans: Vec<_> = diagnosis
            .unavailable
            .iter()
            .map(|(_, span)| span.clone())
            .collect();
        let named = engine.name_spans(&spans).await.unwrap_or_default();
        let tables: BTreeSet<String> = named.into_iter().flat_map(|span| span.tables).collect();
        tables.into_iter().collect()
    }

    fn log_changes(&mut self, diagnosis: &Diagnosis) {
        let was_full = self.debouncer.names_full_disk();
        if self.debouncer.should_log(diagnosis) {
            match diagnosis.advice() {
                Some(advice) => tracing::warn!("{}. {advice}", diagnosis.sentence()),
                None if was_full => tracing::info!("no disk is full now; {}", diagnosis.sentence()),
                None => tracing::info!("{}", diagnosis.sentence()),
            }
        }
        let coordinator = diagnosis.view.coordinator;
        if diagnosis.has_coordinator
            && let Some(before) = self.coordinator.replace(coordinator)
            && before != coordinator
            && coordinator == self.monitor.db.node().id()
        {
            tracing::info!("this node coordinates the cluster now");
        }
    }

    /// On the coordinator, removes the nodes that have been silent for too long.
    fn forget(&self, silent: &BTreeMap<NodeId, Duration>) {
        let db = &self.monitor.db;
        if self.coordinator != Some(db.node().id()) {
            return;
        }
        for (node, _) in silent
            .iter()
            .filter(|(_, time)| **time >= self.forget_after)
        {
            let (db, node) = (db.clone(), *node);
            tokio::spawn(tokio::time::timeout(INTERVAL, forget(db, node)));
        }
    }
}

/// Removes a silent node, unless the coordinator still gets its heartbeats, it is a member of a range, or
/// some range has no report from its leader and so might have it as a member.
async fn forget(db: Db, node: NodeId) {
    let Ok(overview) = db.node().coordinator.overview().await else {
        return;
    };
    let mut statuses = overview.view.nodes.iter();
    let sends_heartbeats =
        statuses.any(|status| status.row.node_store.node == node && status.alive);
    if sends_heartbeats || !overview.gaps().is_empty() || overview.memberships_of(node) > 0 {
        return;
    }
    let state = NodeState::Gone;
    if let Ok(CallAnswer::Done) = db.node().answer(Call::SetNodeState { node, state }).await {
        tracing::info!(
            "{node} is removed from the cluster: it has been unresponsive for longer than \
             --forget-dead-after, and no range has a replica there"
        );
    }
}
