//! [`Group`]: the public handle to a replica. Also the state behind it ([`GroupInner`]) and the state that it
//! shares with the other replicas of its *host*, which runs the replicas of one store ([`HostContext`]).
//!
//! The handle outlives the [`Running`] instance behind it: when that fails, the host reopens the replica from
//! disk and the handle stays valid. In between, calls return `Stopped`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Semaphore, oneshot};

use super::applier::MachineFactory;
use super::core::Core;
use super::leadership::{CellView, LeaderCell, Leadership};
use super::suspension::SystemSleeps;
use super::withdrawal::Substitutes;
use crate::config::HostConfig;
use crate::counts::Counters;
use crate::error::{BarrierError, MembershipError, ProposeError};
use crate::group::single::SingleReplica;
use crate::ids::{GroupId, LogPosition, ReplicaId};
use crate::log_store::LogEngine;
use crate::membership::{Membership, Peer};
use crate::snapshot::SnapshotSpool;
use crate::transport::Transport;

/// A command that has been applied.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Proposed {
    /// Its position in the log.
    pub position: LogPosition,
    /// The state machine's reply.
    pub reply: Bytes,
}

/// A command that is committed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Committed {
    /// It is applied here.
    Applied(Proposed),
    /// It will be applied on every replica, including this one.
    Unapplied,
}

/// The status of a replica, for monitoring and placement. Must not be used to authorize reads.
#[derive(Clone, Debug, Default)]
pub struct GroupStatus {
    /// Whether the replica runs; false while its group is down.
    pub running: bool,
    /// The error that stopped the replica.
    pub failure: Option<String>,
    /// The current term.
    pub term: u64,
    /// Whether it believes that it leads.
    pub leads: bool,
    /// Whether its timers are off because the group is idle.
    pub quiescent: bool,
    /// The last known leader.
    pub leader: Option<Peer>,
    /// The end of its log.
    pub last: Option<LogPosition>,
    /// The last entry known to be committed.
    pub committed: Option<LogPosition>,
    /// The last applied entry.
    pub applied: Option<LogPosition>,
    /// The last purged entry.
    pub purged: Option<LogPosition>,
    /// The newest membership, committed or not.
    pub membership: Membership,
    /// Whether that membership is committed.
    pub membership_committed: bool,
    /// On a leader: how far each member's log matches.
    pub matched: BTreeMap<ReplicaId, Option<LogPosition>>,
}

/// A change of the members of a group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MemberChange {
    /// Adds a learner, which starts to receive the log. Its replica must already be open on its store.
    AddLearner(Peer),
    /// Replaces the set of voters; all must already be members. Former voters leave the group.
    Voters(BTreeSet<ReplicaId>),
    /// Removes learners.
    RemoveLearners(BTreeSet<ReplicaId>),
}

/// Decides from the first chunk of a snapshot whether an empty replica may be initialized from it.
pub(crate) type SnapshotFilter = Arc<dyn Fn(&Bytes) -> bool + Send + Sync>;

/// State shared by all groups of a host.
pub(crate) struct HostContext {
    pub(crate) config: HostConfig,
    pub(crate) raft_config: Arc<openraft::Config>,
    pub(crate) log: Arc<dyn LogEngine>,
    pub(crate) transport: Arc<dyn Transport>,
    /// Seeds openraft's random numbers, so that a simulation is repeatable.
    pub(crate) seed: u64,
    pub(crate) seeds_issued: AtomicU64,
    /// The id of the next outgoing snapshot transfer.
    pub(crate) next_transfer_id: Arc<AtomicU64>,
    /// One permit for each snapshot that is being sent.
    pub(crate) snapshot_permits: Arc<Semaphore>,
    /// Stores the chunks of incoming snapshots.
    pub(crate) spool: Arc<dyn SnapshotSpool>,
    pub(crate) counters: Arc<Counters>,
    /// Detects suspensions of the machine, which invalidate leases.
    pub(crate) system_sleeps: SystemSleeps,
    /// Set while the disk is low on space: logs retain almost no applied entries.
    pub(crate) keeps_logs_short: AtomicBool,
    /// The nodes to which the host leaves its groups while its disk does not work.
    pub(crate) substitutes: Arc<Substitutes>,
    pub(crate) spared: Arc<super::pacer::SparedNode>,
}

impl HostContext {
    /// Bytes of applied entries that the log of a group keeps now.
    pub(crate) fn log_bytes_kept(&self) -> u64 {
        const SHORT_LOG_BYTES: u64 = 256 << 10;
        match self.keeps_logs_short.load(Ordering::Relaxed) {
            true => self.config.log_bytes_kept.min(SHORT_LOG_BYTES),
            false => self.config.log_bytes_kept,
        }
    }

    /// The next of a sequence of seeds that depends on the host's seed only.
    pub(crate) fn next_seed(&self) -> u64 {
        let draw = self.seeds_issued.fetch_add(1, Ordering::Relaxed);
        self.seed
            .wrapping_add(draw.wrapping_mul(0x9e37_79b9_7f4a_7c15))
    }
}

/// How a replica runs: under openraft, or without it as the only member of its group.
#[derive(Clone)]
pub(crate) enum Running {
    /// A *core* is the openraft instance of one replica.
    OpenRaft(Arc<Core>),
    SingleReplica(Arc<SingleReplica>),
}

/// The state of a replica that survives a reopen and a switch between the variants of [`Running`].
pub(crate) struct GroupInner {
    pub(crate) id: GroupId,
    pub(crate) me: Peer,
    pub(crate) host_context: Arc<HostContext>,
    /// The term that this replica leads and its applied position, readable without a lock.
    pub(crate) cell: Arc<LeaderCell>,
    /// Opens the state machine.
    pub(crate) factory: MachineFactory,
    /// Set if the replica joins an existing group: it starts from a snapshot that this callback accepts, not
    /// from the log.
    pub(crate) snapshot_filter: Option<SnapshotFilter>,
    /// `None` while the replica is down.
    pub(crate) running: RwLock<Option<Running>>,
    /// Set when the group must not become quiescent.
    pub(crate) stays_awake: AtomicBool,
    /// Set while the disk is full: the replica refuses entries and snapshots from its leader.
    pub(crate) is_paused_for_full_disk: AtomicBool,
    /// Set when the group is closed on purpose: it must not be reopened.
    pub(crate) closed: AtomicBool,
    /// Whether the previous core's state machine still exists. It may still be applying after its core has
    /// failed, and no second one may be opened until it is dropped.
    pub(crate) machine_alive: Mutex<Weak<()>>,
    /// Held while a core is started or stopped; true once one has been started.
    pub(crate) starting: tokio::sync::Mutex<bool>,
    /// Consecutive failures to reopen the group.
    pub(crate) reopen_failures: AtomicU32,
    /// Rounds of the host's periodic supervisor task until the next attempt to reopen.
    pub(crate) reopen_wait_rounds: AtomicU32,
    /// The last panics of the state machine.
    pub(crate) panics: Mutex<Panics>,
}

/// Consecutive state machine panics at the same applied index.
#[derive(Default)]
pub(crate) struct Panics {
    /// The applied index at the time of the panics.
    applied: u64,
    /// The number of panics.
    count: u32,
    reason: String,
}

impl Panics {
    pub(crate) fn is_empty(&self) -> bool {
        self.count == 0
    }
}

/// After this many panics at the same entry, the failure counts as permanent.
const PANICS_MAX: u32 = 3;

impl GroupInner {
    /// Whether the replica is waiting for its initial snapshot.
    ///
    /// Invariant: it applies no entry until then, since it lacks the state that the entries build on.
    pub(crate) fn awaits_snapshot(&self) -> bool {
        self.snapshot_filter.is_some() && self.cell.applied_index() == 0
    }

    /// Records a state machine panic after the index `applied`. Reopening backs off, since the panic is
    /// likely to repeat.
    pub(crate) fn note_panic(&self, applied: u64, reason: String) {
        let mut panics = self.panics.lock();
        if panics.applied != applied {
            panics.count = 0;
        }
        *panics = Panics {
            applied,
            count: panics.count + 1,
            reason,
        };
        self.reopen_failures.store(panics.count, Ordering::Relaxed);
    }

    /// The failure reason, if the group keeps panicking at the same entry.
    pub(crate) fn failure(&self) -> Option<String> {
        let panics = self.panics.lock();
        let stuck = panics.count >= PANICS_MAX && self.cell.applied_index() <= panics.applied;
        stuck.then(|| panics.reason.clone())
    }

    pub(crate) fn running(&self) -> Option<Running> {
        self.running.read().clone()
    }
}

/// A replica of a group. Clones are the same replica.
#[derive(Clone)]
pub struct Group {
    pub(crate) inner: Arc<GroupInner>,
}

impl Group {
    /// The group.
    pub fn id(&self) -> GroupId {
        self.inner.id
    }

    /// This replica.
    pub fn replica(&self) -> ReplicaId {
        self.inner.me.replica
    }

    /// Sets the initial members of a new group. A call on one member suffices: the others learn the
    /// membership from the leader. Several may call it with the same `members`; an initialized replica
    /// refuses.
    pub fn initialize(&self, members: Vec<Peer>) -> BoxFuture<'_, Result<(), MembershipError>> {
        Box::pin(async move {
            match self.inner.running() {
                None => Err(MembershipError::Stopped),
                Some(Running::SingleReplica(_)) => Err(MembershipError::already_initialized()),
                Some(Running::OpenRaft(_)) if members == [self.inner.me] => {
                    let inner = Arc::clone(&self.inner);
                    run_to_completion(async move { inner.bootstrap_single().await }).await
                }
                Some(Running::OpenRaft(core)) => core.initialize(&members).await,
            }
        })
    }

    /// Replicates a command and waits until it is applied here.
    ///
    /// Durability: when this returns `Ok`, a majority has the entry on disk. Cancellation: dropping
    /// the future leaves the outcome unknown.
    pub async fn propose(&self, command: Bytes) -> Result<Proposed, ProposeError> {
        match self.submit(command, 0).await? {
            Committed::Applied(proposed) => Ok(proposed),
            // Not reached: `Unapplied` is returned only on request.
            Committed::Unapplied => Err(ProposeError::Ambiguous { hint: None }),
        }
    }

    /// Like [`Self::propose`], but may return as soon as the command is committed in `term`, before it is
    /// applied. The caller must know the state machine's reply to a command of that term in advance, and must
    /// block reads of the affected state until the command is applied.
    pub async fn propose_unapplied(
        &self,
        command: Bytes,
        term: u64,
    ) -> Result<Committed, ProposeError> {
        self.submit(command, term).await
    }

    /// Proposes a command. May return before apply if it commits in the term `early_ack_term`; 0 disables that.
    async fn submit(&self, command: Bytes, early_ack_term: u64) -> Result<Committed, ProposeError> {
        let limit = self.inner.host_context.config.command_bytes_max;
        if command.len() > limit {
            return Err(ProposeError::TooLarge {
                bytes: command.len(),
                limit,
            });
        }
        self.inner.host_context.counters.proposals.add();
        match self.inner.running().ok_or(ProposeError::Stopped)? {
            Running::SingleReplica(single) => single.submit(command, early_ack_term).await,
            Running::OpenRaft(core) => {
                self.inner.note_use_and_wake(&core);
                core.submit(&self.inner, command, early_ack_term).await
            }
        }
    }

    /// Whether this replica may serve reads now: it leads, an entry of its own term is applied, and its lease
    /// is valid at a clock reading taken inside this call. Costs a few atomic loads for a single voter;
    /// otherwise it also reads openraft's metrics and the clock.
    ///
    /// A read of the state after this call is linearizable. A delay between the two does not matter, since
    /// this call can serve as the linearization point.
    pub fn leadership(&self) -> Option<Leadership> {
        let term = match self.inner.cell.view() {
            CellView::NotServing => return None,
            CellView::Sole(term) => return Some(Leadership { term }),
            CellView::Leased(term) => term,
        };
        let running = self.inner.running.read();
        let Some(Running::OpenRaft(core)) = &*running else {
            return None;
        };
        let holds = core.holds_lease(&self.inner, term);
        // Check again: a leadership transfer may have started meanwhile.
        let leads = holds && self.inner.cell.view() == CellView::Leased(term);
        if leads {
            core.note_use();
        }
        leads.then_some(Leadership { term })
    }

    /// Whether this replica leads as the only voter, so that a commit waits for no other node.
    pub fn is_sole_voter(&self) -> bool {
        matches!(self.inner.cell.view(), CellView::Sole(_))
    }

    /// Like [`Self::leadership`], asking a majority when the lease does not hold and waiting for
    /// this leader's first entry to be applied.
    pub fn read_barrier(&self) -> BoxFuture<'_, Result<Leadership, BarrierError>> {
        Box::pin(async move {
            if let Some(leadership) = self.leadership() {
                return Ok(leadership);
            }
            match self.inner.running().ok_or(BarrierError::Stopped)? {
                Running::OpenRaft(core) => {
                    self.inner.note_use_and_wake(&core);
                    core.confirm(&self.inner).await
                }
                // A group's only member leads as soon as its log is applied.
                Running::SingleReplica(single) => {
                    let ready = single.wait(|| self.leadership().is_some());
                    let _ = tokio::time::timeout(self.lease(), ready).await;
                    self.leadership().ok_or(BarrierError::NoQuorum)
                }
            }
        })
    }

    /// The current term as far as this replica knows; 0 while it is down.
    pub fn term(&self) -> u64 {
        match &*self.inner.running.read() {
            None => 0,
            Some(Running::OpenRaft(core)) => core.term(),
            Some(Running::SingleReplica(single)) => single.term(),
        }
    }

    /// The last known leader.
    pub fn leader_hint(&self) -> Option<Peer> {
        match &*self.inner.running.read() {
            None => None,
            Some(Running::OpenRaft(core)) => core.leader_hint(),
            Some(Running::SingleReplica(_)) => Some(self.inner.me),
        }
    }

    /// Whether this replica leads with a quorum, has recently heard from a leader, or is quiescent. For
    /// monitoring only: it may be stale by two election timeouts.
    pub fn has_leader(&self) -> bool {
        match self.inner.running() {
            None => false,
            Some(Running::SingleReplica(_)) => true,
            Some(Running::OpenRaft(core)) => {
                let time_limit = self.inner.host_context.config.timing.vote_guard_duration();
                core.is_quiescent()
                    || self.is_presumed_leader()
                    || core.had_contact_within(time_limit * 2)
            }
        }
    }

    /// Waits until this replica may serve reads, without contacting peers. Fails when the group stops.
    pub async fn wait_leadership(&self) -> Result<Leadership, BarrierError> {
        self.wait(|| self.leadership().is_some()).await?;
        self.leadership().ok_or(BarrierError::Stopped)
    }

    /// Waits until the entry at `index` is applied here. Fails when the group stops.
    pub async fn wait_applied(&self, index: u64) -> Result<(), BarrierError> {
        self.wait(|| self.inner.cell.applied_index() >= index).await
    }

    async fn wait(&self, condition: impl Fn() -> bool) -> Result<(), BarrierError> {
        let is_met = match self.inner.running().ok_or(BarrierError::Stopped)? {
            Running::OpenRaft(core) => core.wait(condition).await,
            Running::SingleReplica(single) => single.wait(condition).await,
        };
        is_met.then_some(()).ok_or(BarrierError::Stopped)
    }

    /// Changes the membership, in one or two log entries, and returns when the change is committed. With
    /// `only_if`, the change is refused unless the newest membership is the one at that position, so a
    /// decision based on a stale membership has no effect.
    pub fn change_members(
        &self,
        change: MemberChange,
        only_if: Option<LogPosition>,
    ) -> BoxFuture<'_, Result<(), MembershipError>> {
        Box::pin(async move {
            let core = match self.inner.running().ok_or(MembershipError::Stopped)? {
                Running::OpenRaft(core) => core,
                Running::SingleReplica(single) => {
                    let newest = single.applier().membership().position;
                    if only_if.is_some() && only_if != newest {
                        return Err(MembershipError::Refused {
                            reason: "the membership has since changed".to_owned(),
                        });
                    }
                    drop(single);
                    let inner = Arc::clone(&self.inner);
                    run_to_completion(async move { inner.switch_to_openraft().await }).await?
                }
            };
            self.inner.note_use_and_wake(&core);
            core.change_members(change, only_if).await
        })
    }

    /// Transfers leadership to another voter and waits up to two lease durations for a new leader. If the
    /// target does not respond, the transfer is refused and this replica remains leader. Otherwise this
    /// replica stops serving reads; if the target then fails, the group has no leader until an election
    /// timeout expires.
    pub fn transfer_leader(&self, to: ReplicaId) -> BoxFuture<'_, Result<(), MembershipError>> {
        Box::pin(async move {
            match self.inner.running().ok_or(MembershipError::Stopped)? {
                Running::OpenRaft(core) => {
                    self.inner.note_use_and_wake(&core);
                    core.transfer_leader(&self.inner, to).await
                }
                Running::SingleReplica(_) => Err(MembershipError::not_a_voter(to)),
            }
        })
    }

    /// Campaigns without waiting for an election timeout, unless this replica or a quorum has recently heard
    /// from a leader, whose lease must be respected. Used after a split by the parent range's leader.
    pub fn campaign(&self) -> BoxFuture<'_, Result<(), BarrierError>> {
        Box::pin(async move {
            match self.inner.running().ok_or(BarrierError::Stopped)? {
                Running::OpenRaft(core) => {
                    core.resume_timers();
                    // The replica may have acknowledged a leader before it was reopened.
                    if core.vote_guard_holds() {
                        return Ok(());
                    }
                    // `true`: with a pre-vote.
                    let elected = core.raft.trigger().elect(true).await;
                    elected.map_err(|_| BarrierError::Stopped)
                }
                // A group's only member is always the leader.
                Running::SingleReplica(_) => Ok(()),
            }
        })
    }

    /// The current status of the replica.
    pub fn status(&self) -> GroupStatus {
        match &*self.inner.running.read() {
            None => GroupStatus::default(),
            Some(Running::OpenRaft(core)) => core.status(),
            Some(Running::SingleReplica(single)) => single.status(self.inner.me),
        }
    }

    /// The failure reason, if the state machine panics at the same entry after every reopen. The host keeps
    /// retrying with backoff.
    pub fn failure(&self) -> Option<String> {
        self.inner.failure()
    }

    /// The lease duration of this replica's host; see [`crate::Timing`].
    pub fn lease(&self) -> Duration {
        self.inner.host_context.config.timing.lease()
    }
}

/// Runs `change` to completion in its own task, even if the caller is cancelled.
async fn run_to_completion<T: Send + 'static>(
    change: impl Future<Output = Result<T, MembershipError>> + Send + 'static,
) -> Result<T, MembershipError> {
    let (sender, receiver) = oneshot::channel();
    crate::shell::spawn_task(async move {
        // The caller may have been cancelled.
        let _ = sender.send(change.await);
    });
    receiver.await.unwrap_or(Err(MembershipError::Stopped))
}
