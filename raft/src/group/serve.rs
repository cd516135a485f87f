//! Handles the messages of other replicas. Appends, votes and leadership transfers go to the replica's
//! openraft instance ([`Core`]); the chunks of a snapshot are spooled until an empty one ends it. Quiescence
//! requests and a leader's report of lost entries are answered without openraft.
//!
//! The *vote guard*: except in a leadership transfer, votes are refused for one lease duration after a
//! replica restarts. Before it stopped it may have acknowledged a leader, whose lease counts on this
//! replica's refusal, and openraft does not remember that over a restart.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::{Fatal, RaftError};
use openraft::raft::{
    AppendEntriesRequest, AppendError, TransferLeaderRequest, VoteRequest as RaftVoteRequest,
    VoteResponse,
};

use super::convert;
use super::core::Core;
use super::handle::{Group, GroupInner, Running};
use super::types::seeded;
use crate::membership::{Membership, Peer};
use crate::snapshot::{Install, Received, SnapshotData, SpoolSlot};
use crate::state_machine::StorageError;
use crate::transport::{
    AppendReply, AppendRequest, Envelope, LogLost, Refusal, Reply, Request, SnapshotChunk,
    SnapshotReply, VoteReply, VoteRequest,
};

/// While a snapshot is being installed its sender gets an answer at least this often.
const INSTALL_REPLY_INTERVAL: Duration = Duration::from_secs(1);

impl Group {
    /// Makes this replica refuse entries and snapshots while the disk is full, or accept them again. It still
    /// handles heartbeats and votes; Raft treats the refused requests as lost messages.
    pub fn pause_following(&self, is_paused_for_full_disk: bool) {
        self.inner
            .is_paused_for_full_disk
            .store(is_paused_for_full_disk, Ordering::Relaxed);
    }
}

fn needs_disk_space(request: &Request) -> bool {
    match request {
        Request::Append(append) => !append.entries.is_empty(),
        Request::Snapshot(_) => true,
        _ => false,
    }
}

impl GroupInner {
    /// Handles a message; the host has checked that it is for this replica.
    pub(crate) async fn serve(&self, envelope: Envelope) -> Result<Reply, Refusal> {
        // Without openraft the replica is either stopped or the only member of its group.
        let Some(Running::OpenRaft(core)) = self.running() else {
            return Err(Refusal::NotAccepting);
        };
        if core.withdrawal.is_in_force() {
            return Err(Refusal::NotAccepting);
        }
        let Envelope { from, body, .. } = envelope;
        match body {
            Request::Quiesce(quiesce) => return Ok(self.serve_quiesce(&core, from, quiesce)),
            Request::Wake => return Ok(self.serve_wake(&core)),
            Request::LogLost(lost) => return Ok(self.serve_log_lost(&core, lost)),
            Request::PreVote(_) if core.is_quiescent() => {
                self.wake(&core);
                return Ok(refuse_vote(&core));
            }
            _ if self.is_paused_for_full_disk.load(Ordering::Relaxed)
                && needs_disk_space(&body) =>
            {
                return Err(Refusal::NotAccepting);
            }
            _ => {}
        }
        // A last heartbeat can follow the request to quiesce. It would wake a follower that then campaigns.
        let heartbeat = Duration::from_millis(self.host_context.config.timing.heartbeat_ms);
        let is_late = matches!(&body, Request::Append(append) if append.entries.is_empty())
            && core.has_just_stopped(2 * heartbeat);
        let served = self.serve_raft(&core, from, body).await;
        if !is_late {
            core.resume_timers();
        }
        served
    }

    /// Handles a Raft protocol message.
    async fn serve_raft(&self, core: &Core, from: Peer, body: Request) -> Result<Reply, Refusal> {
        match body {
            Request::Append(request) => self.serve_append(core, request).await,
            Request::Vote(request) => serve_vote(core, request, false).await,
            Request::PreVote(request) => serve_vote(core, request, true).await,
            Request::TransferLeader {
                vote,
                successor,
                last,
            } => {
                let request = TransferLeaderRequest::new(
                    convert::raft_vote(&vote),
                    successor.0,
                    last.map(convert::log_id),
                );
                let handled = core.raft.handle_transfer_leader(request);
                let accepted = seeded(self.host_context.next_seed(), handled)
                    .await
                    .map_err(stopped)?;
                Ok(Reply::TransferLeader {
                    accepted: accepted.is_ok(),
                })
            }
            Request::Snapshot(chunk) => self.serve_snapshot(core, from, chunk).await,
            Request::Quiesce(_) | Request::Wake | Request::LogLost(_) => Err(Refusal::Malformed),
        }
    }

    /// Checks the leader's claim that this replica has lost acknowledged entries. If it holds, the store is a
    /// stale copy that may lack entries and votes of other groups too.
    fn serve_log_lost(&self, core: &Core, lost: LogLost) -> Reply {
        let LogLost { term, acknowledged } = lost;
        let state = core.log.state();
        let end = state.last.max(state.expected_snapshot).unwrap_or_default();
        let voted_term = state.vote.map_or(0, |vote| vote.term);
        // After a vote in a later term, a newer leader may have truncated the entries legitimately.
        let confirmed = end.index < acknowledged.index && voted_term <= term;
        if confirmed {
            core.log_loss.get_or_init(|| {
                format!(
                    "the raft log ends at {end}, and this replica has acknowledged entries up to \
                     {acknowledged}: the data directory is an old copy"
                )
            });
        }
        Reply::LogLost { confirmed }
    }

    async fn serve_append(&self, core: &Core, request: AppendRequest) -> Result<Reply, Refusal> {
        if request.previous.is_none() && !request.entries.is_empty() && self.awaits_snapshot() {
            return Err(Refusal::AwaitsSnapshot);
        }
        let last = request.entries.last().map(|entry| entry.position);
        let last = last.or(request.previous).map(convert::log_id);
        let entries: Result<Vec<_>, _> = request
            .entries
            .into_iter()
            .map(convert::raft_entry)
            .collect();
        let request = AppendEntriesRequest {
            vote: convert::raft_vote(&request.vote),
            prev_log_id: request.previous.map(convert::log_id),
            entries: entries.map_err(|_| Refusal::Malformed)?,
            leader_commit: request.committed.map(convert::log_id),
        };
        let reply = core.raft.append_entries(request).await.map_err(no_reply)?;
        if !matches!(reply, Err(AppendError::HigherVote(_))) {
            core.note_leader();
        }
        Ok(Reply::Append(match reply {
            Ok(upto) if upto == last => AppendReply::Stored,
            Ok(upto) => AppendReply::StoredUpTo(upto.as_ref().map(convert::position)),
            Err(AppendError::Conflict { .. }) => AppendReply::Conflict,
            Err(AppendError::HigherVote(vote)) => AppendReply::HigherVote(convert::vote(&vote)),
        }))
    }

    /// Whether a joining replica may be initialized from the snapshot that starts with the chunk `first`.
    ///
    /// Invariant: the replica is a member in its initial snapshot, so it never applies an entry from before
    /// it was added.
    fn may_begin_with(&self, first: &SnapshotChunk) -> bool {
        let membership = Membership::decode(&first.membership);
        let member = membership.is_ok_and(|known| known.members.contains_key(&self.me.replica));
        let snapshot_filter = self.snapshot_filter.as_ref();
        member && snapshot_filter.is_none_or(|accepts| accepts(&first.data))
    }

    async fn serve_snapshot(
        &self,
        core: &Core,
        from: Peer,
        chunk: SnapshotChunk,
    ) -> Result<Reply, Refusal> {
        core.note_leader();
        if chunk.sequence == 0 && self.awaits_snapshot() && !self.may_begin_with(&chunk) {
            return Ok(Reply::Snapshot(SnapshotReply::Restart));
        }
        let received = core.staging.lock().receive(from, &chunk);
        let staged = match received {
            Received::Append(slot) => return Ok(self.spool_chunk(core, slot, &chunk).await),
            Received::Duplicate => return Ok(Reply::Snapshot(SnapshotReply::Next)),
            Received::Restart => return Ok(Reply::Snapshot(SnapshotReply::Restart)),
            Received::Installing(install) => return await_installation(core, install).await,
            Received::Complete(slot) => slot.lock().await.take(),
        };
        let staged = match staged {
            None if chunk.sequence == 0 => self.host_context.spool.begin(self.id).ok(),
            staged => staged,
        };
        // An earlier chunk could not be spooled.
        let Some(staged) = staged else {
            return Ok(Reply::Snapshot(SnapshotReply::Restart));
        };
        let membership = Membership::decode(&chunk.membership).map_err(|_| Refusal::Malformed)?;
        let last_membership =
            convert::raft_stored(&membership.encode()).map_err(|_| Refusal::Malformed)?;
        let meta = openraft::type_config::alias::SnapshotMetaOf::<super::types::Types> {
            last_log_id: chunk.position.map(convert::log_id),
            last_membership,
        };
        let snapshot =
            openraft::type_config::alias::SnapshotOf::<super::types::Types, SnapshotData> {
                meta,
                snapshot: SnapshotData::Staged(staged),
            };
        let vote = convert::raft_vote(&chunk.vote);
        let (raft, counters) = (core.raft.clone(), Arc::clone(&self.host_context.counters));
        let done = async move {
            let installed = raft.install_full_snapshot(vote, snapshot).await.ok()?;
            counters.snapshots_received.add();
            Some(convert::vote(&installed.vote))
        };
        await_installation(core, Install::new(from, &chunk, Box::pin(done))).await
    }

    /// Spools a snapshot chunk until the transfer is complete.
    async fn spool_chunk(&self, core: &Core, slot: SpoolSlot, chunk: &SnapshotChunk) -> Reply {
        let mut slot_guard = Arc::clone(&slot).lock_owned().await;
        let (spool, group) = (Arc::clone(&self.host_context.spool), self.id);
        let (is_first, data) = (chunk.sequence == 0, chunk.data.clone());
        let append_chunk = move || -> Result<(), StorageError> {
            let mut spooled = match slot_guard.take() {
                Some(spooled) => spooled,
                None if is_first => spool.begin(group)?,
                // An earlier chunk could not be spooled.
                None => return Err(StorageError::new("a chunk is missing")),
            };
            spooled.append(data)?;
            *slot_guard = Some(spooled);
            Ok(())
        };
        let appended = crate::shell::blocking(append_chunk).await;
        let appended = appended.map_err(|error| StorageError::new(error.to_string()));
        if let Err(error) = appended.flatten() {
            tracing::warn!("could not store a range snapshot, the leader will resend it: {error}");
            core.staging.lock().give_up(&slot);
            return Reply::Snapshot(SnapshotReply::Restart);
        }
        Reply::Snapshot(SnapshotReply::Next)
    }
}

/// Responds when the snapshot is installed, or with `Installing` after a while, so that the sender does not
/// time out.
async fn await_installation(core: &Core, mut install: Install) -> Result<Reply, Refusal> {
    Ok(Reply::Snapshot(
        match install.wait(INSTALL_REPLY_INTERVAL).await {
            Some(Some(vote)) => SnapshotReply::Installed(vote),
            // The installation ended without a result: openraft has stopped.
            Some(None) => return Err(Refusal::NotAccepting),
            None => {
                core.staging.lock().installing(install);
                SnapshotReply::Installing
            }
        },
    ))
}

async fn serve_vote(
    core: &Core,
    request: VoteRequest,
    is_pre_vote: bool,
) -> Result<Reply, Refusal> {
    if !request.transfer && core.vote_guard_holds() {
        return Ok(refuse_vote(core));
    }
    // openraft wants the vote of the leader that chose the successor, which the message lacks. That leader's
    // term is the one before the successor's, and a term has one leader.
    let followed = core.metrics.borrow_watched().vote;
    let is_successor = request.transfer && convert::vote(&followed).term + 1 == request.vote.term;
    let request = RaftVoteRequest {
        vote: convert::raft_vote(&request.vote),
        last_log_id: request.last.map(convert::log_id),
        leadership_transfer_from: is_successor.then_some(followed),
    };
    let reply = if is_pre_vote {
        core.raft.pre_vote(request).await
    } else {
        core.raft.vote(request).await
    };
    let VoteResponse {
        vote,
        vote_granted,
        last_log_id,
    } = reply.map_err(no_reply)?;
    Ok(Reply::Vote(VoteReply {
        vote: convert::vote(&vote),
        granted: vote_granted,
        last: last_log_id.as_ref().map(convert::position),
    }))
}

fn refuse_vote(core: &Core) -> Reply {
    let state = core.log.state();
    Reply::Vote(VoteReply {
        vote: state.vote.unwrap_or_default(),
        granted: false,
        last: state.last,
    })
}

fn stopped(_: Fatal<super::types::Types>) -> Refusal {
    Refusal::NotAccepting
}

fn no_reply<E>(_: RaftError<super::types::Types, E>) -> Refusal {
    Refusal::NotAccepting
}
