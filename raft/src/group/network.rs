//! openraft's network on top of a [`Transport`]: sends appends, votes, leadership transfers and, in chunks,
//! snapshots. Also notifies a peer that has lost entries that it acknowledged.
//!
//! Covers three pitfalls of openraft: the default `pre_vote` always grants, the default `transfer_leader`
//! fails, and the network must enforce RPC timeouts itself.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, Stream, StreamExt, unfold};
use openraft::RPCTypes;
use openraft::errors::{
    NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable,
};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    VoteRequest as RaftVoteRequest, VoteResponse,
};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{Semaphore, mpsc};

use super::acknowledged::Acknowledged;
use super::convert;
use super::types::{RaftVote, Types};
use super::unanswered::Unanswered;
use super::withdrawal::Withdrawal;
use crate::clock::runtime_now;
use crate::counts::Counters;
use crate::group::pacer::{AppendPacer, paced, send_next};
use crate::ids::{GroupId, LogPosition, ReplicaId};
use crate::membership::{NodeAndStore, Peer};
use crate::snapshot::SnapshotData;
use crate::state_machine::{AppliedState, SnapshotSource, StorageError};
use crate::transport::{
    AppendReply, AppendRequest, Envelope, LogLost, Refusal, Reply, Request, SnapshotChunk,
    SnapshotReply, Transport, TransportError, VoteRequest,
};

/// The stream of a peer's append responses.
type AppendResponses<'s> = BoxStream<'s, Result<AppendResult<Types>, RPCError<Types>>>;
type AppendResponsesFuture<'s> = BoxFuture<'s, Result<AppendResponses<'s>, RPCError<Types>>>;
type Snapshot = openraft::type_config::alias::SnapshotOf<Types, SnapshotData>;

/// Timeout of a snapshot chunk, on top of its transfer time. The chunk is then resent.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(5);
/// The lowest assumed rate at which a peer receives and persists data: 1 Mbit/s.
///
/// A request that times out in transit is resent and queues behind the first copy, so too short a timeout
/// stalls the peer forever. A long one costs nothing, since the connection detects a dead peer.
const BYTES_PER_MS_MIN: u64 = 128;
/// Attempts per chunk before the snapshot transfer is aborted.
const CHUNK_TRIES: usize = 4;
/// Snapshot chunks read ahead of the network.
const SNAPSHOT_READ_AHEAD: usize = 4;

/// Makes the connections of one replica to its peers.
pub(crate) struct Network {
    pub(crate) group: GroupId,
    pub(crate) from: Peer,
    pub(crate) transport: Arc<dyn Transport>,
    /// Numbers the snapshot transfers of this store, so that a receiver can tell their chunks apart.
    pub(crate) next_transfer_id: Arc<AtomicU64>,
    /// Limits the number of snapshots that this store sends at a time.
    pub(crate) snapshot_permits: Arc<Semaphore>,
    pub(crate) counters: Arc<Counters>,
    /// Delays appends to followers that the quorum does not need, in order to batch them.
    pub(super) pacer: Arc<AppendPacer>,
    /// What each peer has acknowledged, to detect one that has lost entries.
    pub(super) acknowledged: Arc<Acknowledged>,
    /// The peers with an outstanding reply. One that is overdue gets no appends until it answers a probe
    /// ([`Request::Wake`]).
    pub(super) unanswered: Arc<Unanswered>,
    /// Timeout of an append request, on top of its transfer time.
    pub(super) append_timeout: Duration,
    pub(super) withdrawal: Arc<Withdrawal>,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Connection;

    async fn new_client(&mut self, target: u64, node_store: &NodeAndStore) -> Connection {
        self.pacer.forget(ReplicaId(target));
        Connection {
            group: self.group,
            from: self.from,
            to: Peer {
                replica: ReplicaId(target),
                node_store: *node_store,
            },
            transport: Arc::clone(&self.transport),
            next_transfer_id: Arc::clone(&self.next_transfer_id),
            snapshot_permits: Arc::clone(&self.snapshot_permits),
            counters: Arc::clone(&self.counters),
            pacer: Arc::clone(&self.pacer),
            acknowledged: Arc::clone(&self.acknowledged),
            unanswered: Arc::clone(&self.unanswered),
            append_timeout: self.append_timeout,
            withdrawal: Arc::clone(&self.withdrawal),
            sends_heartbeats: false,
        }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node_store: &NodeAndStore) -> Connection {
        Connection {
            sends_heartbeats: true,
            ..self.new_client(target, node_store).await
        }
    }
}

/// openraft's client for one peer.
pub(crate) struct Connection {
    group: GroupId,
    from: Peer,
    to: Peer,
    transport: Arc<dyn Transport>,
    next_transfer_id: Arc<AtomicU64>,
    snapshot_permits: Arc<Semaphore>,
    counters: Arc<Counters>,
    pacer: Arc<AppendPacer>,
    acknowledged: Arc<Acknowledged>,
    unanswered: Arc<Unanswered>,
    append_timeout: Duration,
    withdrawal: Arc<Withdrawal>,
    sends_heartbeats: bool,
}

impl Connection {
    async fn call(
        &self,
        body: Request,
        action: RPCTypes,
        ttl: Duration,
    ) -> Result<Reply, RPCError<Types>> {
        if self.withdrawal.is_in_force() {
            let reason = "this replica has withdrawn";
            return Err(RPCError::Unreachable(Unreachable::from_string(reason)));
        }
        let envelope = Envelope {
            group: self.group,
            from: self.from,
            to: self.to,
            body,
        };
        let answer = match tokio::time::timeout(ttl, self.transport.send(envelope, ttl)).await {
            Ok(answer) => answer,
            Err(_) => Err(TransportError::Timeout),
        };
        if matches!(answer, Ok(_) | Err(TransportError::Refused(_))) {
            self.unanswered.note_reply(self.to.replica);
        }
        answer.map_err(|error| self.failure(error, action, ttl))
    }

    fn failure(&self, error: TransportError, action: RPCTypes, ttl: Duration) -> RPCError<Types> {
        match error {
            TransportError::Timeout => RPCError::Timeout(Timeout {
                action,
                id: self.from.replica.0,
                target: self.to.replica.0,
                timeout: ttl,
            }),
            error => RPCError::Unreachable(Unreachable::new(&error)),
        }
    }

    /// Notifies the peer that it has lost entries that it acknowledged, up to `acknowledged`. Returns the
    /// error with which the current append fails.
    async fn report_log_loss(&self, term: u64, acknowledged: LogPosition) -> RPCError<Types> {
        let lost = Request::LogLost(LogLost { term, acknowledged });
        let reported = self.call(lost, RPCTypes::AppendEntries, self.append_timeout);
        if let Ok(Reply::LogLost { confirmed: false }) = reported.await {
            // The peer has the entries again, or never lost them.
            self.acknowledged.forget(self.to.replica);
        }
        let reason = "the peer lacks entries that it has acknowledged";
        RPCError::Unreachable(Unreachable::from_string(reason))
    }

    /// Handles an append conflict: records and logs a loss if the peer has acknowledged the `missing` entry.
    fn note_missing(&self, term: u64, missing: Option<LogPosition>) {
        let peer = self.to.replica;
        if missing.is_some_and(|missing| self.acknowledged.note_missing_entry(term, peer, missing))
        {
            tracing::error!(
                "{} lacks writes that it has acknowledged: its data directory is an old copy, \
                 and must be rebuilt",
                self.to.node_store.node
            );
        }
    }

    /// openraft sends no heartbeat while the last one is in flight, so a lost one must end after `ttl`.
    async fn append_within(
        &self,
        request: AppendEntriesRequest<Types>,
        ttl: Duration,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        if !self.sends_heartbeats {
            return self.append(request).await;
        }
        let answer = tokio::time::timeout(ttl, self.append(request)).await;
        answer.map_err(|_| self.failure(TransportError::Timeout, RPCTypes::AppendEntries, ttl))?
    }

    async fn append(
        &self,
        request: AppendEntriesRequest<Types>,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let request = AppendRequest {
            vote: convert::vote(&request.vote),
            previous: request.prev_log_id.as_ref().map(convert::position),
            entries: request.entries.into_iter().map(convert::entry).collect(),
            committed: request.leader_commit.as_ref().map(convert::position),
        };
        let (term, previous) = (request.vote.term, request.previous);
        if let Some(acknowledged) = self.acknowledged.lost_by(term, self.to.replica) {
            return Err(self.report_log_loss(term, acknowledged).await);
        }
        if self.unanswered.note_append(self.to.replica, runtime_now()) {
            let probe = self.call(Request::Wake, RPCTypes::AppendEntries, self.append_timeout);
            probe.await?;
        }
        // openraft's timeout is one heartbeat interval, regardless of latency and request size, so it is
        // ignored here.
        let bytes = request.entries.iter().map(|entry| entry.payload.bytes());
        let ttl = self.append_timeout + transfer_time(bytes.sum());
        let last = request.entries.last().map(|entry| entry.position);
        let (body, sent_at) = (Request::Append(request), runtime_now());
        match self.call(body, RPCTypes::AppendEntries, ttl).await? {
            Reply::Append(AppendReply::Stored) => {
                if let Some(last) = last {
                    self.pacer.note_stored(self.to.replica, last.index);
                    let elapsed = runtime_now() - sent_at;
                    self.pacer.note_round_trip(self.to.replica, elapsed);
                    self.acknowledged.note(term, self.to.replica, last);
                }
                Ok(Ok(last.or(previous).map(convert::log_id)))
            }
            Reply::Append(AppendReply::StoredUpTo(upto)) => Ok(Ok(upto.map(convert::log_id))),
            Reply::Append(AppendReply::Conflict) => {
                self.note_missing(term, previous);
                let log_id = convert::log_id(previous.ok_or_else(unexpected_reply)?);
                Ok(Err(AppendError::Conflict { log_id, hint: None }))
            }
            Reply::Append(AppendReply::HigherVote(vote)) => {
                Ok(Err(AppendError::HigherVote(convert::raft_vote(&vote))))
            }
            _ => Err(unexpected_reply()),
        }
    }

    async fn ask_vote(
        &self,
        request: RaftVoteRequest<Types>,
        is_pre_vote: bool,
        option: &RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let request = VoteRequest {
            vote: convert::vote(&request.vote),
            last: request.last_log_id.as_ref().map(convert::position),
            transfer: request.leadership_transfer_from.is_some(),
        };
        let body = if is_pre_vote {
            Request::PreVote(request)
        } else {
            Request::Vote(request)
        };
        match self.call(body, RPCTypes::Vote, option.soft_ttl()).await? {
            Reply::Vote(reply) => Ok(VoteResponse {
                vote: convert::raft_vote(&reply.vote),
                vote_granted: reply.granted,
                last_log_id: reply.last.map(convert::log_id),
            }),
            _ => Err(unexpected_reply()),
        }
    }

    /// Sends one chunk, retrying on timeout; the last chunk is repeated until the snapshot is installed.
    /// Returns `None` if the peer expects the next chunk, or the peer's vote if the transfer is over.
    async fn send_chunk(
        &self,
        chunk: SnapshotChunk,
    ) -> Result<Option<RaftVote>, StreamingError<Types>> {
        let mut tries = 0;
        let ttl = CHUNK_TIMEOUT + transfer_time(chunk.data.len());
        loop {
            let sent = self.call(
                Request::Snapshot(chunk.clone()),
                RPCTypes::InstallSnapshot,
                ttl,
            );
            tries += 1;
            let reply = match sent.await {
                Err(RPCError::Timeout(_)) if tries < CHUNK_TRIES => continue,
                reply => reply?,
            };
            return match reply {
                Reply::Snapshot(SnapshotReply::Next) => Ok(None),
                Reply::Snapshot(SnapshotReply::Installing) => {
                    tries = 0;
                    continue;
                }
                Reply::Snapshot(SnapshotReply::Installed(vote)) => {
                    Ok(Some(convert::raft_vote(&vote)))
                }
                Reply::Snapshot(SnapshotReply::Restart) => Err(StreamingError::Network(
                    NetworkError::from_string("snapshot must start again"),
                )),
                _ => Err(unexpected_reply().into()),
            };
        }
    }

    async fn send_snapshot(
        &self,
        vote: RaftVote,
        snapshot: Snapshot,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let SnapshotData::Live(source) = snapshot.snapshot else {
            let error = NetworkError::from_string("a snapshot without data cannot be sent");
            return Err(StreamingError::Network(error));
        };
        let Ok(_permit) = self.snapshot_permits.acquire().await else {
            let error = NetworkError::from_string("the host has stopped");
            return Err(StreamingError::Network(error));
        };
        let AppliedState {
            position,
            membership,
        } = source.state();
        let mut chunks = SnapshotChunks::read(source);
        let mut next = SnapshotChunk {
            vote: convert::vote(&vote),
            transfer: self.next_transfer_id.fetch_add(1, Ordering::Relaxed),
            sequence: 0,
            position,
            membership,
            data: Bytes::new(),
            checksum: 0,
            last: false,
        };
        let read_error = |error| StreamingError::Network(NetworkError::new(&error));
        while let Some(data) = chunks.next().await.map_err(read_error)? {
            next.checksum = crc32c::crc32c(&data);
            next.data = data;
            if let Some(vote) = self.send_chunk(next.clone()).await? {
                return Ok(SnapshotResponse::new(vote));
            }
            next.sequence += 1;
        }
        next.data = Bytes::new();
        next.checksum = crc32c::crc32c(&[]);
        next.last = true;
        match self.send_chunk(next).await? {
            Some(vote) => {
                self.counters.snapshots_sent.add();
                Ok(SnapshotResponse::new(vote))
            }
            None => Err(unexpected_reply().into()),
        }
    }
}

/// The chunks of a snapshot that is being read.
enum SnapshotChunks {
    /// Read up front on a single-threaded runtime, where another thread would break determinism. The result
    /// is that of the read, and is reported after the last chunk.
    Buffered(VecDeque<Bytes>, Result<(), StorageError>),
    /// Read by another thread, with backpressure; the channel closes after the last chunk.
    Reading(mpsc::Receiver<Result<Bytes, StorageError>>),
}

impl SnapshotChunks {
    fn read(source: Box<dyn SnapshotSource>) -> Self {
        if Handle::current().runtime_flavor() != RuntimeFlavor::MultiThread {
            let mut chunks = VecDeque::new();
            let outcome = source.write(&mut |chunk| {
                chunks.push_back(chunk);
                Ok(())
            });
            return Self::Buffered(chunks, outcome);
        }
        let (sender, chunks) = mpsc::channel(SNAPSHOT_READ_AHEAD);
        tokio::task::spawn_blocking(move || {
            let given_up = |_| StorageError::new("snapshot was aborted");
            let outcome =
                source.write(&mut |chunk| sender.blocking_send(Ok(chunk)).map_err(given_up));
            if let Err(error) = outcome {
                let _ = sender.blocking_send(Err(error));
            }
        });
        Self::Reading(chunks)
    }

    async fn next(&mut self) -> Result<Option<Bytes>, StorageError> {
        match self {
            Self::Buffered(chunks, outcome) => match chunks.pop_front() {
                Some(chunk) => Ok(Some(chunk)),
                None => std::mem::replace(outcome, Ok(())).map(|()| None),
            },
            Self::Reading(chunks) => chunks.recv().await.transpose(),
        }
    }
}

fn unexpected_reply() -> RPCError<Types> {
    RPCError::Unreachable(Unreachable::new(&Refusal::Malformed))
}

/// The time allowed for a peer to receive and persist `bytes` bytes.
fn transfer_time(bytes: usize) -> Duration {
    Duration::from_millis(bytes as u64 / BYTES_PER_MS_MIN)
}

impl RaftNetworkV2<Types> for Connection {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        self.append_within(request, option.hard_ttl()).await
    }

    fn stream_append<'s, S>(&'s mut self, input: S, option: RPCOption) -> AppendResponsesFuture<'s>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        let requests = paced(input, Arc::clone(&self.pacer), self.to.replica);
        let (connection, ttl) = (&*self, option.hard_ttl());
        let send = move |request: AppendEntriesRequest<Types>| async move {
            let last = request.entries.last().map(|entry| entry.log_id);
            let last = last.or(request.prev_log_id);
            (connection.append_within(request, ttl).await, last)
        };
        let responses = unfold(Some(requests), move |requests| async move {
            let mut requests = requests?;
            let (response, last) = send_next(&mut requests, send).await?;
            // The next request follows all entries of this one.
            let goes_on = matches!(&response, Ok(Ok(stored)) if *stored == last);
            Some((response, goes_on.then_some(requests)))
        });
        Box::pin(async move { Ok(responses.boxed()) })
    }

    async fn vote(
        &mut self,
        request: RaftVoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.ask_vote(request, false, &option).await
    }

    async fn pre_vote(
        &mut self,
        request: RaftVoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.ask_vote(request, true, &option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: RaftVote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = self.send_snapshot(vote, snapshot) => sent,
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<openraft::raft::TransferLeaderResponse<Types>, RPCError<Types>> {
        let body = Request::TransferLeader {
            vote: convert::vote(request.from_leader()),
            last: request.last_log_id().map(convert::position),
            successor: ReplicaId(*request.to_node_id()),
        };
        match self
            .call(body, RPCTypes::TransferLeader, option.soft_ttl())
            .await?
        {
            Reply::TransferLeader { accepted: true } => Ok(Ok(())),
            Reply::TransferLeader { accepted: false } => Err(RPCError::Network(
                NetworkError::from_string("the successor did not start an election"),
            )),
            _ => Err(unexpected_reply()),
        }
    }
}
