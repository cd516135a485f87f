//! [`Core`]: proposals, read barriers, membership changes, leadership transfer, status and failure detection
//! of a replica that runs under openraft.
//!
//! openraft's "node id" is a [`ReplicaId`], and its "node" is the replica's node and store.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use openraft::async_runtime::{Instant as _, WatchReceiver};
use openraft::errors::{
    ChangeMembershipError, ClientWriteError, Fatal, ForwardReason, ForwardToLeader,
    InitializeError, LinearizableReadError, RaftError,
};
use openraft::raft::Precondition;
use openraft::{ChangeMembers, ReadPolicy, ServerState};
use parking_lot::Mutex;

use super::applier::Applier;
use super::convert;
use super::handle::{Committed, GroupInner, GroupStatus, MemberChange, Proposed};
use super::leadership::{CellView, Leadership};
use super::proposal::{Proposal, ProposalEvent, ProposalResponder, Proposer};
use super::quiesce::Quiescence;
use super::types::{Command, Instant, LogId, MetricsWatch, Raft, Types};
use super::withdrawal::Withdrawal;
use crate::error::{BarrierError, MembershipError, ProposeError};
use crate::group::task_set::Panicked;
use crate::ids::{LogPosition, ReplicaId};
use crate::log_store::GroupLog;
use crate::membership::Peer;
use crate::snapshot::Staging;

/// Retries of a call that finds the lease expired, each after a quorum round trip.
const LEASE_RETRIES: usize = 2;

/// A running openraft core and the state that shares its lifetime.
pub(crate) struct Core {
    pub(crate) raft: Raft,
    pub(crate) metrics: MetricsWatch,
    /// Whether one of openraft's tasks has panicked.
    pub(crate) panicked: Panicked,
    pub(crate) log: Arc<dyn GroupLog>,
    pub(crate) applier: Applier,
    /// The snapshot that this replica is receiving or installing.
    pub(crate) staging: Mutex<Staging>,
    /// Until this instant the replica neither grants votes nor campaigns: a leader's lease may rely on an
    /// acknowledgement that it sent before its restart.
    pub(crate) vote_guard: Option<Instant>,
    /// Tracks whether the group is idle, so that its timers can stop.
    pub(crate) quiescence: Quiescence,
    /// When the last message from a leader arrived, or when the core started.
    pub(crate) last_contact: Mutex<Instant>,
    /// The error to report once the log is found to have lost acknowledged entries.
    pub(crate) log_loss: OnceLock<String>,
    /// Decides whether the replica may send and accept messages.
    pub(crate) withdrawal: Arc<Withdrawal>,
}

/// Why a core has ended although it was not shut down.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum CoreFailure {
    /// One of its tasks has panicked.
    Panic(String),
    /// The log or the state machine has failed.
    Storage(String),
    /// It has ended for another reason.
    Ended(String),
}

impl From<Fatal<Types>> for CoreFailure {
    fn from(error: Fatal<Types>) -> Self {
        let reason = error.to_string();
        match error {
            Fatal::StorageError(_) => {
                // openraft offers the cause only as text, behind its own types.
                let cause_prefix = format!("{}: ", std::any::type_name::<std::io::Error>());
                let cause = reason.split_once(&cause_prefix).map(|(_, cause)| cause);
                Self::Storage(cause.unwrap_or(&reason).to_owned())
            }
            Fatal::Panicked => Self::Panic(reason),
            Fatal::Stopped => Self::Ended(reason),
        }
    }
}

impl Core {
    /// Why openraft has ended here, if it has.
    ///
    /// The metrics show an orderly end only. After a panic they keep their last value; [`Panicked`] is
    /// set then, and the metrics channel has no sender any more.
    pub(crate) fn failure(&self) -> Option<CoreFailure> {
        if let Some(reason) = self.log_loss.get() {
            return Some(CoreFailure::Storage(reason.clone()));
        }
        // Checked before the metrics, in which an error caused by a panic looks like a storage error.
        if self.panicked.is_set() {
            return Some(CoreFailure::Panic(
                "a task of openraft has panicked".to_owned(),
            ));
        }
        let mut metrics = self.metrics.clone();
        if let Err(error) = metrics.borrow_and_update().running_state.clone() {
            return Some(error.into());
        }
        let closed = matches!(metrics.changed().now_or_never(), Some(Err(_)));
        closed.then(|| CoreFailure::Ended("openraft has ended".to_owned()))
    }

    pub(crate) fn vote_guard_holds(&self) -> bool {
        self.vote_guard.is_some_and(|until| Instant::now() < until)
    }

    /// Records a message from a leader.
    pub(super) fn note_leader(&self) {
        *self.last_contact.lock() = Instant::now();
    }

    /// Whether a message from a leader arrived, or the core started, within the last `time`.
    pub(super) fn had_contact_within(&self, time: Duration) -> bool {
        Instant::now() < *self.last_contact.lock() + time
    }

    pub(super) async fn initialize(&self, members: &[Peer]) -> Result<(), MembershipError> {
        let nodes: BTreeMap<u64, _> = members
            .iter()
            .map(|peer| (peer.replica.0, peer.node_store))
            .collect();
        let initialized = self.raft.initialize(nodes).await;
        initialized.map_err(|error| match error {
            RaftError::APIError(InitializeError::NotAllowed(_)) => {
                MembershipError::already_initialized()
            }
            RaftError::APIError(InitializeError::NotInMembers(_)) => MembershipError::Refused {
                reason: "this replica is not an initial member".to_owned(),
            },
            RaftError::APIError(InitializeError::InvalidMembership(error)) => {
                MembershipError::Refused {
                    reason: error.to_string(),
                }
            }
            RaftError::Fatal(_) => MembershipError::Stopped,
        })
    }

    /// Proposes a command. May return before apply if it commits in the term `early_ack_term`; 0 disables that.
    pub(super) async fn submit(
        &self,
        group: &GroupInner,
        command: Bytes,
        early_ack_term: u64,
    ) -> Result<Committed, ProposeError> {
        for _ in 0..=LEASE_RETRIES {
            let proposal = Proposal::new(early_ack_term);
            let proposer = Proposer::new(&proposal);
            let write = self
                .raft
                .write(Command(command.clone()))
                .responder(ProposalResponder::new(&proposal));
            write.await.map_err(|_| ProposeError::Stopped)?;
            let outcome = match proposer.next_event().await {
                ProposalEvent::Committed => return Ok(Committed::Unapplied),
                ProposalEvent::Answered(outcome) => outcome,
                ProposalEvent::Dropped => return Err(ProposeError::Ambiguous { hint: None }),
            };
            match outcome {
                Ok(done) => {
                    let position = convert::position(&done.log_id);
                    return Ok(Committed::Applied(Proposed {
                        position,
                        reply: done.data.0,
                    }));
                }
                Err(ClientWriteError::LogEntryDiscarded(forward)) => {
                    return Err(ProposeError::Ambiguous {
                        hint: hint(&forward),
                    });
                }
                Err(ClientWriteError::ForwardToLeader(forward)) => {
                    if forward.reason != ForwardReason::LeaseExpired
                        || self.confirm(group).await.is_err()
                    {
                        return Err(ProposeError::NotLeader {
                            hint: hint(&forward),
                        });
                    }
                }
                Err(_) => return Err(ProposeError::NotLeader { hint: None }),
            }
        }
        Err(ProposeError::NotLeader { hint: None })
    }

    /// Whether this replica leads `term` and a quorum has acknowledged it within the lease duration.
    pub(super) fn holds_lease(&self, group: &GroupInner, term: u64) -> bool {
        let lease = group.host_context.config.timing.lease();
        // The clock stops while the machine is suspended, so earlier acknowledgements do not count.
        let suspended = group.host_context.system_sleeps.last_detected();
        let metrics = self.metrics.borrow_watched();
        metrics.last_quorum_acked.is_some_and(|acked| {
            let acked = acked.into_inner();
            metrics.current_term == term
                && metrics.state == ServerState::Leader
                && suspended.is_none_or(|at| at < acked)
                && Instant::now() < acked + lease
        })
    }

    /// Confirms with a quorum round trip (ReadIndex) that this replica led at some instant during the call.
    pub(super) async fn confirm(&self, group: &GroupInner) -> Result<Leadership, BarrierError> {
        let timeout = group.host_context.config.timing.lease();
        for _ in 0..=LEASE_RETRIES {
            let term = group.cell.led_term();
            if term == 0 {
                return Err(BarrierError::NotLeader {
                    hint: self.leader_hint(),
                });
            }
            let linearizer = match self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await {
                Ok(linearizer) => linearizer,
                Err(RaftError::Fatal(_)) => return Err(BarrierError::Stopped),
                Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
                    return Err(BarrierError::NoQuorum);
                }
                Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
                    if forward.reason == ForwardReason::LeaseExpired {
                        continue;
                    }
                    return Err(BarrierError::NotLeader {
                        hint: hint(&forward),
                    });
                }
            };
            match linearizer.try_await_ready(&self.raft, Some(timeout)).await {
                Ok(Ok(_)) => {}
                Ok(Err(_)) => return Err(BarrierError::NoQuorum),
                Err(_) => return Err(BarrierError::Stopped),
            }
            let leads_same_term = match group.cell.view() {
                CellView::Sole(now) | CellView::Leased(now) => now == term,
                CellView::NotServing => false,
            };
            if leads_same_term {
                return Ok(Leadership { term });
            }
        }
        Err(BarrierError::NotLeader {
            hint: self.leader_hint(),
        })
    }

    pub(super) fn term(&self) -> u64 {
        self.metrics.borrow_watched().current_term
    }

    pub(super) fn leader_hint(&self) -> Option<Peer> {
        let metrics = self.metrics.borrow_watched();
        let leader = metrics.current_leader?;
        let node_store = *metrics.membership_config.get_node(&leader)?;
        Some(Peer {
            replica: ReplicaId(leader),
            node_store,
        })
    }

    /// Waits until `condition` holds, checking on each change of openraft's metrics. Returns false if openraft
    /// stops first.
    pub(super) async fn wait(&self, condition: impl Fn() -> bool) -> bool {
        let mut metrics = self.metrics.clone();
        loop {
            if condition() {
                return true;
            }
            if metrics.changed().await.is_err() {
                return false;
            }
        }
    }

    /// With `only_if`, the change is refused unless the newest membership entry is at that position.
    pub(super) async fn change_members(
        &self,
        change: MemberChange,
        only_if: Option<LogPosition>,
    ) -> Result<(), MembershipError> {
        let ids = |replicas: BTreeSet<ReplicaId>| replicas.into_iter().map(|r| r.0).collect();
        let (change, retain_as_learners) = match change {
            MemberChange::AddLearner(peer) => {
                let node = BTreeMap::from([(peer.replica.0, peer.node_store)]);
                (ChangeMembers::AddNodes(node), true)
            }
            MemberChange::Voters(voters) => (ChangeMembers::ReplaceAllVoters(ids(voters)), false),
            MemberChange::RemoveLearners(learners) => {
                (ChangeMembers::RemoveNodes(ids(learners)), false)
            }
        };
        let conditions = only_if.map(|position| Precondition::LastMembershipLogId {
            last_membership_log_id: Some(convert::log_id(position)),
        });
        let changed = self
            .raft
            .change_membership_if(change, retain_as_learners, conditions);
        changed.await.map(|_| ()).map_err(membership_error)
    }

    fn voter(&self, replica: ReplicaId) -> Option<Peer> {
        let metrics = self.metrics.borrow_watched();
        let members = &metrics.membership_config;
        let is_voter = members.voter_ids().any(|id| id == replica.0);
        let node_store = *members.get_node(&replica.0).filter(|_| is_voter)?;
        Some(Peer {
            replica,
            node_store,
        })
    }

    pub(super) async fn transfer_leader(
        &self,
        group: &GroupInner,
        to: ReplicaId,
    ) -> Result<(), MembershipError> {
        let successor = self.voter(to).ok_or(MembershipError::not_a_voter(to))?;
        // The group has no leader until the successor takes over, so check first that it is reachable.
        if !group.is_responsive(successor).await {
            return Err(MembershipError::no_answer(to));
        }
        let term = group.cell.led_term();
        if term == 0 {
            return Err(MembershipError::NotLeader {
                hint: self.leader_hint(),
            });
        }
        let mut metrics = self.metrics.clone();
        group.cell.on_transfer();
        self.raft
            .trigger()
            .transfer_leader(to.0)
            .await
            .map_err(|_| MembershipError::Stopped)?;
        let moved = async {
            loop {
                let done = {
                    let metrics = metrics.borrow_and_update();
                    metrics.current_term > term && metrics.current_leader.is_some()
                };
                if done {
                    return Ok(());
                }
                metrics
                    .changed()
                    .await
                    .map_err(|_| MembershipError::Stopped)?;
            }
        };
        let time_limit = group.host_context.config.timing.lease() * 2;
        tokio::time::timeout(time_limit, moved)
            .await
            .unwrap_or(Err(MembershipError::Ambiguous))
    }

    pub(super) fn status(&self) -> GroupStatus {
        let log = self.log.state();
        let metrics = self.metrics.borrow_watched();
        let at = |id: &Option<LogId>| id.as_ref().map(convert::position);
        let peer = |id: u64| {
            let node_store = *metrics.membership_config.get_node(&id)?;
            Some(Peer {
                replica: ReplicaId(id),
                node_store,
            })
        };
        GroupStatus {
            running: metrics.running_state.is_ok(),
            failure: metrics
                .running_state
                .as_ref()
                .err()
                .map(ToString::to_string),
            term: metrics.current_term,
            leads: metrics.state == ServerState::Leader,
            quiescent: self.is_quiescent(),
            leader: metrics.current_leader.and_then(peer),
            last: log.last,
            committed: at(&metrics.local_committed),
            applied: at(&metrics.last_applied),
            purged: log.purged,
            membership: convert::stored(&metrics.membership_config),
            membership_committed: metrics.membership_config == metrics.committed_membership_config,
            matched: metrics
                .replication
                .iter()
                .flatten()
                .map(|(id, matched)| (ReplicaId(*id), at(matched)))
                .collect(),
        }
    }
}

fn hint(forward: &ForwardToLeader<Types>) -> Option<Peer> {
    Some(Peer {
        replica: ReplicaId(forward.leader_id?),
        node_store: forward.leader_node?,
    })
}

fn membership_error(error: RaftError<Types, ClientWriteError<Types>>) -> MembershipError {
    match error {
        RaftError::Fatal(Fatal::Stopped) => MembershipError::Stopped,
        RaftError::Fatal(_) => MembershipError::Ambiguous,
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
            MembershipError::NotLeader {
                hint: hint(&forward),
            }
        }
        RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) => MembershipError::Ambiguous,
        RaftError::APIError(ClientWriteError::ChangeMembershipError(
            ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_),
        )) => MembershipError::InProgress,
        RaftError::APIError(ClientWriteError::ChangeMembershipError(error)) => {
            MembershipError::Refused {
                reason: error.to_string(),
            }
        }
        RaftError::APIError(ClientWriteError::PreconditionFailed(error)) => {
            MembershipError::Refused {
                reason: error.to_string(),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use openraft::{ErrorSubject, ErrorVerb};

    use super::*;

    #[test]
    fn a_storage_failure_is_reported_by_its_cause_alone() {
        let cause = std::io::Error::other("could not write: bad sector");
        let subject = ErrorSubject::Snapshot(None);
        let error = openraft::StorageError::from_io_error(subject, ErrorVerb::Write, cause);
        let CoreFailure::Storage(reason) = Fatal::<Types>::StorageError(error).into() else {
            panic!("not a failure of storage");
        };
        assert_eq!(reason, "could not write: bad sector");
    }
}
