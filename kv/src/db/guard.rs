//! [`StoreGuard`]: finds damage in the files of a running node, and takes the node out of service for it.
//!
//! All replicas of a node share its tables, and a compaction cannot pass a damaged one. So the guard gives up the
//! whole store: it transfers the leaderships and starts the process anew, which [empties](super::damaged_start) it.
//! A node that the cluster cannot do without goes on, and fails the reads of the damaged blocks.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use pontoon_raft::log_store::RaftLog;
use pontoon_raft::{HostEvents, Peer, StorageError};

use crate::cluster::{ClusterVersion, NodeRow, TroubleKind};
use crate::config::DbConfig;
use crate::db::Node;
use crate::db::damaged_start::why_irreplaceable;
use crate::db::node_record::{NodeRecord, StoreCondition};
use crate::error::Error;
use crate::events::EventKind;
use crate::shell::integrity::Damage;
use crate::shell::{Runtime, abort};
use crate::storage::{FjallEngine, TablePosition};
use crate::store::SpareCheck;

/// The interval between rounds.
const INTERVAL: Duration = Duration::from_millis(500);
/// The bytes of tables that a round checks: 16 MiB a second.
const CHECKED_BYTES_PER_ROUND: u64 = 8 << 20;
/// A smaller table counts as this size, since it costs a seek.
const TABLE_BYTES_MIN: u64 = 256 << 10;
/// After a pass over the tables, the guard pauses for a round for each multiple of this size: an hour for 900 MiB.
const BYTES_PER_PAUSED_ROUND: u64 = 128 << 10;
/// The shortest and the longest such pause, in rounds: half a minute and a day.
const PAUSED_ROUNDS: (u64, u64) = (60, 2 * 24 * 3_600);
/// The time for the transfer of leaderships in one round.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(3);

/// Receives the fatal errors of a store.
pub(super) struct StoreGuard {
    pub(super) record: Arc<NodeRecord>,
    engine: Weak<FjallEngine>,
    pub(super) log: OnceLock<Weak<RaftLog>>,
    restart_process: fn() -> !,
    allows_damage: bool,
}

impl HostEvents for StoreGuard {
    fn fatal(&self, error: StorageError) {
        let log = self.log.get().and_then(Weak::upgrade);
        // The recovery of the log finds the record again, and names its file.
        if let Some(damage) = log.and_then(|log| log.damage()) {
            self.restart(&damage);
        }
        // A disk that cannot take the mark has failed as a whole.
        if let Some(damage) = self.search().filter(|_| !self.allows_damage)
            && self.mark_suspect(&damage)
        {
            self.restart(&damage.to_string());
        }
        abort(&error.message);
    }

    fn log_lost(&self, error: StorageError) {
        let condition = StoreCondition::Unusable(error.message.clone());
        match self.record.set_condition(condition) {
            Ok(()) => self.restart(&error.message),
            Err(_) => abort(&error.message),
        }
    }
}

/// The progress of the periodic check of all tables.
#[derive(Default)]
struct TablePass {
    after: Option<TablePosition>,
    bytes: u64,
    /// The rounds until the next table is checked.
    paused_rounds: u64,
}

impl TablePass {
    fn run_round(&mut self, engine: &FjallEngine) {
        let mut bytes = 0;
        while bytes < CHECKED_BYTES_PER_ROUND {
            let Some((position, table_bytes)) = engine.table_checks().check_next(self.after) else {
                let rounds = (self.bytes + bytes) / BYTES_PER_PAUSED_ROUND;
                *self = Self {
                    paused_rounds: rounds.clamp(PAUSED_ROUNDS.0, PAUSED_ROUNDS.1),
                    ..Self::default()
                };
                return;
            };
            self.after = Some(position);
            bytes += table_bytes.max(TABLE_BYTES_MIN);
        }
        self.bytes += bytes;
        self.paused_rounds = bytes / CHECKED_BYTES_PER_ROUND - 1;
    }
}

/// What the record holds of the cluster.
type RecordedCluster = (Vec<NodeRow>, Vec<Peer>, ClusterVersion);

impl StoreGuard {
    pub(super) fn new(
        record: &Arc<NodeRecord>,
        engine: &Arc<FjallEngine>,
        config: &DbConfig,
    ) -> Self {
        Self {
            record: Arc::clone(record),
            engine: Arc::downgrade(engine),
            log: OnceLock::new(),
            restart_process: config.restart_process,
            allows_damage: config.allows_damage,
        }
    }

    /// The damaged table, if one is known or an error has hinted at one. Blocks on the disk.
    pub(super) fn search(&self) -> Option<Damage> {
        let engine = self.engine.upgrade()?;
        let checks = engine.table_checks();
        match checks.is_suspected() {
            true => checks.search().cloned(),
            false => checks.found().cloned(),
        }
    }

    fn restart(&self, damage: &str) -> ! {
        tracing::error!("the node starts again to check its store: {damage}");
        (self.restart_process)()
    }

    /// Makes the next start check the table; false if that fails. Blocks on the disk.
    fn mark_suspect(&self, damage: &Damage) -> bool {
        let within = damage.path.strip_prefix(self.record.files.engine_path());
        let path = within.unwrap_or(&damage.path).to_owned();
        let marked = self.record.set_condition(StoreCondition::Suspect(path));
        let warn = |error: &Error| {
            tracing::warn!("could not record the damage for the next start: {error}")
        };
        marked.inspect_err(warn).is_ok()
    }

    /// Runs until the node is dropped.
    pub(super) async fn run(self: Arc<Self>, node: Weak<Node>, runtime: Runtime) {
        let (mut pass, mut recorded) = (TablePass::default(), None);
        let (mut has_old_files, mut damage, mut is_marked) = (true, None, false);
        loop {
            runtime.sleep(INTERVAL).await;
            let (Some(node), Some(engine)) = (node.upgrade(), self.engine.upgrade()) else {
                return;
            };
            self.record_cluster(&node, &mut recorded).await;
            if has_old_files && !node.store.is_rebuilding() {
                has_old_files = !self.remove_old_files(&runtime).await;
            }
            let (checks, is_reported) = (engine.table_checks(), damage.is_some());
            if pass.paused_rounds > 0 && !checks.is_suspected() && checks.found().is_none() {
                pass.paused_rounds -= 1;
                continue;
            }
            if !is_reported {
                let guard = Arc::clone(&self);
                let round = move || {
                    if guard.search().is_none() && pass.paused_rounds == 0 {
                        pass.run_round(&engine);
                    }
                    (pass, engine.table_checks().found().cloned())
                };
                (pass, damage) = runtime.blocking(round).await.unwrap_or_default();
            }
            let Some(damage) = &damage else { continue };
            is_marked = is_marked || self.mark_in_background(&runtime, damage).await;
            if !is_reported {
                Self::report(&node, damage);
            }
            self.leave_if_spare(&node, damage, is_marked).await;
        }
    }

    fn report(node: &Node, damage: &Damage) {
        let message = format!("the store of {} is damaged: {damage}", node.id());
        node.router.record_event(EventKind::Damage, message);
        let troubles = &node.router.troubles;
        troubles.set(TroubleKind::Damaged, Some(damage.to_string()));
    }

    async fn mark_in_background(self: &Arc<Self>, runtime: &Runtime, damage: &Damage) -> bool {
        let (guard, damage) = (Arc::clone(self), damage.clone());
        runtime.blocking(move || guard.mark_suspect(&damage)).await == Some(true)
    }

    /// Transfers the leaderships, and starts anew if the other nodes can rebuild the store.
    async fn leave_if_spare(&self, node: &Node, damage: &Damage, is_marked: bool) {
        let router = &node.router;
        let has_others = router.view_cache.view().nodes.len() > 1;
        let Some(peers) = router.peers.as_deref().filter(|_| has_others) else {
            return;
        };
        node.store.drain(DRAIN_TIME_MAX).await;
        // Without the mark, the next start might not find the damage.
        if !is_marked || self.allows_damage {
            return;
        }
        if let Some(why) = why_irreplaceable(&router.view_cache, node.id()) {
            return tracing::warn!("the damaged store cannot be rebuilt. {why}");
        }
        let check = SpareCheck {
            runtime: &router.runtime,
            peers,
            view_cache: &router.view_cache,
            node: node.id(),
        };
        match check.why_needed().await {
            Some(why) => tracing::warn!("the damaged store cannot be rebuilt yet: {why}"),
            None => self.restart(&damage.to_string()),
        }
    }

    /// Copies the addresses of the other nodes to the record, if they differ from `recorded`.
    async fn record_cluster(&self, node: &Node, recorded: &mut Option<RecordedCluster>) {
        let view_cache = Arc::clone(&node.router.view_cache);
        let (view, version) = (view_cache.view(), view_cache.cluster_version());
        let rows = view.nodes.into_iter().map(|status| status.row).collect();
        let current = Some((rows, view.system, version));
        if current == *recorded {
            return;
        }
        let record = Arc::clone(&self.record);
        let write = move || -> Result<(), Error> {
            let view = view_cache.encode()?;
            record.change(|node| (node.view, node.cluster_version) = (view, version.0))
        };
        match node.router.runtime.try_blocking(write).await {
            Ok(()) => *recorded = current,
            Err(error) => tracing::debug!(%error, "could not record the other nodes"),
        }
    }

    /// Removes the files of the store before its rebuild; false if that fails.
    async fn remove_old_files(&self, runtime: &Runtime) -> bool {
        let files = self.record.files.clone();
        let removed = runtime.try_blocking(move || files.remove_damaged()).await;
        let removed = removed.inspect_err(|error| tracing::warn!("{error}"));
        removed.is_ok()
    }
}
