//! Replica lifecycle: start, restart, stop, and switching between openraft (a [`Core`]) and single-replica
//! mode, in which the only member of a group runs without openraft. The *host* owns all replicas of a store.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use openraft::async_runtime::Instant as _;
use parking_lot::{Mutex, RwLock};

use super::applier::{Applier, MachineFactory};
use super::core::Core;
use super::handle::{GroupInner, HostContext, Running, SnapshotFilter};
use super::leadership::{CellView, LeaderCell};
use super::log::LogAdapter;
use super::machine::Machine;
use super::network::Network;
use super::quiesce::Quiescence;
use super::types::{Instant, Raft, seeded};
use super::unanswered::Unanswered;
use super::unsynced::Unsynced;
use super::withdrawal::Withdrawal;
use crate::error::{MembershipError, OpenError};
use crate::group::pacer::AppendPacer;
use crate::group::single::{SingleReplica, is_sole_member};
use crate::group::task_set::{Panicked, spawn_as_one_task};
use crate::ids::{GroupId, ReplicaId};
use crate::log_store::GroupLog;
use crate::membership::{Membership, Peer};
use crate::snapshot::Staging;
use crate::state_machine::StorageError;

impl GroupInner {
    pub(crate) fn new(
        id: GroupId,
        replica: ReplicaId,
        host_context: Arc<HostContext>,
        factory: MachineFactory,
        snapshot_filter: Option<SnapshotFilter>,
    ) -> Self {
        Self {
            id,
            me: Peer {
                replica,
                node_store: host_context.config.node_store,
            },
            host_context,
            cell: Arc::new(LeaderCell::new(replica)),
            factory,
            snapshot_filter,
            running: RwLock::new(None),
            stays_awake: AtomicBool::new(false),
            is_paused_for_full_disk: AtomicBool::new(false),
            closed: AtomicBool::new(false),
            machine_alive: Mutex::default(),
            starting: tokio::sync::Mutex::new(false),
            reopen_failures: AtomicU32::new(0),
            reopen_wait_rounds: AtomicU32::new(0),
            panics: Mutex::default(),
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    /// Opens the log and the state machine and starts the replica for the first time.
    pub(crate) async fn start(&self) -> Result<(), OpenError> {
        let mut started = self.starting.lock().await;
        if self.is_closed() {
            return Err(OpenError::Stopped);
        }
        self.open().await?;
        *started = true;
        Ok(())
    }

    /// Restarts a failed replica. The supervisor, a periodic task, calls this once per round; attempts back
    /// off exponentially, up to `rounds_max` rounds. `Ok(false)`: no restart is needed, or it is not due yet.
    pub(crate) async fn restart(&self, rounds_max: u32) -> Result<bool, OpenError> {
        // Invariant: never two cores of one replica.
        let started = self.starting.lock().await;
        let due = *started
            && !self.is_closed()
            && self.running.read().is_none()
            && self.machine_alive.lock().strong_count() == 0;
        if !due || !self.restart_is_due(rounds_max) {
            return Ok(false);
        }
        let outcome = self.open().await;
        match &outcome {
            // After a panic the backoff stays: a successful open does not rule out another panic.
            Ok(()) if self.panics.lock().is_empty() => {
                self.reopen_failures.store(0, Ordering::Relaxed);
            }
            Ok(()) => {}
            Err(_) => {
                self.reopen_failures.fetch_add(1, Ordering::Relaxed);
            }
        }
        outcome.map(|()| true)
    }

    /// Counts rounds of the supervisor down; true when the next attempt is due.
    fn restart_is_due(&self, rounds_max: u32) -> bool {
        let wait = self.reopen_wait_rounds.load(Ordering::Relaxed);
        if wait > 0 {
            self.reopen_wait_rounds.store(wait - 1, Ordering::Relaxed);
            return false;
        }
        let failures = self.reopen_failures.load(Ordering::Relaxed).min(16);
        self.reopen_wait_rounds
            .store((1_u32 << failures).min(rounds_max), Ordering::Relaxed);
        true
    }

    async fn open(&self) -> Result<(), OpenError> {
        let log = self.host_context.log.open_group(self.id, self.me.replica)?;
        let machine = (self.factory)()?;
        let applied = machine.applied()?.position;
        let state = log.state();
        let end = state
            .last
            .max(state.expected_snapshot)
            .map_or(0, |position| position.index);
        if let Some(applied) = applied.filter(|applied| applied.index > end) {
            let last = state.last.unwrap_or_default();
            return Err(OpenError::LogBehindData {
                group: self.id,
                applied,
                last,
            });
        }
        let purged = state.purged.map_or(0, |position| position.index);
        if applied.map_or(0, |position| position.index) < purged {
            let purged = state.purged.unwrap_or_default();
            return Err(OpenError::DataBehindLog {
                group: self.id,
                applied,
                purged,
            });
        }

        let alive = Arc::new(());
        *self.machine_alive.lock() = Arc::downgrade(&alive);
        self.cell.reset();
        let applier = Applier::new(machine, Arc::clone(&self.cell), alive)?;
        let running = if is_sole_member(self.me.replica, &*log, &applier)? {
            Running::SingleReplica(self.start_single(log, applier, None).await?)
        } else {
            Running::OpenRaft(self.start_core(log, applier).await?)
        };
        *self.running.write() = Some(running);
        Ok(())
    }

    /// Starts the replica in single-replica mode; `initial_membership` founds a new group.
    async fn start_single(
        &self,
        log: Arc<dyn GroupLog>,
        applier: Applier,
        initial_membership: Option<Membership>,
    ) -> Result<Arc<SingleReplica>, StorageError> {
        let single = SingleReplica::start(
            self.me.replica,
            log,
            applier,
            &self.cell,
            initial_membership,
        );
        Ok(Arc::new(single.await?))
    }

    /// Makes this replica, which is open and empty, the only member of its group.
    pub(super) async fn bootstrap_single(&self) -> Result<(), MembershipError> {
        let _starting = self.starting.lock().await;
        let core = match self.running() {
            Some(Running::OpenRaft(core)) if !self.is_closed() => core,
            Some(Running::SingleReplica(_)) => return Err(MembershipError::already_initialized()),
            _ => return Err(MembershipError::Stopped),
        };
        let state = core.log.state();
        let is_empty = state.vote.is_none() && state.last.is_none() && core.applier.is_empty();
        // A replica with a snapshot filter joins an existing group, so it must not create one.
        if !is_empty || self.snapshot_filter.is_some() {
            return Err(MembershipError::already_initialized());
        }
        self.running.write().take();
        // No entry was applied, so the state machine can be reused.
        let _ = core.raft.shutdown().await;
        self.cell.reset();
        let members = BTreeMap::from([(self.me.replica, self.me.node_store)]);
        let initial_membership = Membership {
            position: None,
            configs: vec![members.keys().copied().collect()],
            members,
        };
        let (log, applier) = (Arc::clone(&core.log), core.applier.clone());
        let single = self
            .start_single(log, applier, Some(initial_membership))
            .await;
        let single = single.map_err(|_| MembershipError::Stopped)?;
        *self.running.write() = Some(Running::SingleReplica(single));
        Ok(())
    }

    /// Switches from single-replica mode to openraft, so that peers can be added, and waits until the replica
    /// leads again.
    ///
    /// Invariant: openraft starts on a log whose entries are all durable and applied, and is its only writer
    /// from then on.
    pub(super) async fn switch_to_openraft(&self) -> Result<Arc<Core>, MembershipError> {
        let core = {
            let _starting = self.starting.lock().await;
            let single = match self.running() {
                Some(Running::SingleReplica(single)) if !self.is_closed() => single,
                Some(Running::OpenRaft(core)) => return Ok(core),
                _ => return Err(MembershipError::Stopped),
            };
            // On failure, the host's supervisor stops the replica.
            single.drain().await.map_err(|_| MembershipError::Stopped)?;
            self.running.write().take();
            self.cell.reset();
            let (log, applier) = (Arc::clone(single.log()), single.applier().clone());
            drop(single);
            debug_assert_eq!(
                log.state().last,
                applier.applied(),
                "Invariant: openraft begins where everything is applied"
            );
            applier.publish_applied();
            let core = self.start_core(log, applier).await;
            let core = core.map_err(|error| {
                // The host reopens the replica from disk.
                tracing::error!("range {} cannot switch to openraft: {error}", self.id.0);
                MembershipError::Stopped
            })?;
            *self.running.write() = Some(Running::OpenRaft(Arc::clone(&core)));
            core
        };
        let leads = core.wait(|| matches!(self.cell.view(), CellView::Sole(_)));
        match tokio::time::timeout(self.host_context.config.timing.lease(), leads).await {
            Ok(true) => Ok(core),
            Ok(false) => Err(MembershipError::Stopped),
            Err(_) => Err(MembershipError::NotLeader { hint: None }),
        }
    }

    /// Starts openraft. The [`LeaderCell`] must already hold the applied position. A replica with a stored
    /// vote may have acknowledged a leader's lease before its restart, so it neither votes nor campaigns
    /// until that lease is over (`vote_guard`).
    async fn start_core(
        &self,
        log: Arc<dyn GroupLog>,
        applier: Applier,
    ) -> Result<Arc<Core>, StorageError> {
        let voted = log.state().vote.is_some();
        let has_started = Arc::new(AtomicBool::new(false));
        let unsynced = Arc::new(Unsynced::default());
        let machine = Machine::new(
            applier.clone(),
            Arc::clone(&log),
            Arc::clone(&unsynced),
            Arc::clone(&has_started),
        );
        let pacer = Arc::new(AppendPacer::new(
            applier.membership(),
            &self.host_context.spared,
        ));
        let withdrawal = Withdrawal::new(&self.host_context.substitutes);
        let network = self.network(&pacer, &withdrawal);
        let adapter = LogAdapter {
            log: Arc::clone(&log),
            cell: Arc::clone(&self.cell),
            unsynced,
            pacer,
            counters: Arc::clone(&self.host_context.counters),
        };
        let raft_config = Arc::clone(&self.host_context.raft_config);
        let new = Raft::new(self.me.replica.0, raft_config, network, adapter, machine);
        let fatal = |error: String| StorageError::new(format!("group {}: {error}", self.id));
        let panicked = Panicked::default();
        let raft = spawn_as_one_task(&panicked, seeded(self.host_context.next_seed(), new))
            .await
            .map_err(|error| fatal(error.to_string()))?;
        has_started.store(true, Ordering::Release);

        let me = self.me.replica.0;
        let is_sole_voter = raft
            .with_raft_state(move |state| {
                let voters: Vec<_> = state.membership_state.effective().voter_ids().collect();
                voters == [me]
            })
            .await
            .map_err(|error| fatal(error.to_string()))?;
        // No other leader's lease can depend on a sole voter.
        let vote_guard = (voted && !is_sole_voter)
            .then(|| Instant::now() + self.host_context.config.timing.vote_guard_duration());
        if vote_guard.is_none() {
            raft.runtime_config().elect(true);
        }
        if is_sole_voter {
            let elected = raft.trigger().elect(false).await;
            elected.map_err(|error| fatal(error.to_string()))?;
        }
        let metrics = raft.metrics();
        withdrawal.follow(&metrics);
        Ok(Arc::new(Core {
            raft,
            metrics,
            panicked,
            log,
            applier,
            staging: Mutex::new(Staging::default()),
            vote_guard,
            quiescence: Quiescence::default(),
            last_contact: Mutex::new(Instant::now()),
            log_loss: OnceLock::new(),
            withdrawal,
        }))
    }

    fn network(&self, pacer: &Arc<AppendPacer>, withdrawal: &Arc<Withdrawal>) -> Network {
        Network {
            group: self.id,
            from: self.me,
            transport: Arc::clone(&self.host_context.transport),
            next_transfer_id: Arc::clone(&self.host_context.next_transfer_id),
            snapshot_permits: Arc::clone(&self.host_context.snapshot_permits),
            counters: Arc::clone(&self.host_context.counters),
            pacer: Arc::clone(pacer),
            acknowledged: Arc::default(),
            unanswered: Arc::new(Unanswered::new(
                self.host_context.config.timing.reply_timeout(),
            )),
            append_timeout: self.host_context.config.timing.vote_guard_duration(),
            withdrawal: Arc::clone(withdrawal),
        }
    }

    /// Stops the replica permanently.
    pub(crate) async fn stop(&self) {
        self.closed.store(true, Ordering::Release);
        let _starting = self.starting.lock().await;
        self.stop_running().await;
    }

    /// Stops the running instance; the host may reopen the replica.
    pub(crate) async fn stop_running(&self) {
        let running = self.running.write().take();
        self.cell.reset();
        match running {
            Some(Running::OpenRaft(core)) => {
                let _ = core.raft.shutdown().await;
            }
            Some(Running::SingleReplica(single)) => single.stop().await,
            None => {}
        }
    }
}
