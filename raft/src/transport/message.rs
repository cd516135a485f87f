//! Raft messages. They own their bytes and are independent of the wire format: transports encode them through
//! serde, so new variants must be added at the end.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::ids::{GroupId, LogPosition, ReplicaId};
use crate::membership::Peer;
use crate::state_machine::Entry;

/// A vote as stored and sent: a term's candidate, and whether a quorum has elected it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Vote {
    /// The term.
    pub term: u64,
    /// The replica voted for.
    pub candidate: ReplicaId,
    /// Whether `candidate` has been elected.
    pub committed: bool,
}

/// A message with its address.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Envelope {
    /// The group.
    pub group: GroupId,
    /// The sender.
    pub from: Peer,
    /// The recipient.
    pub to: Peer,
    /// The message.
    pub body: Request,
}

/// A message to a replica.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Request {
    /// Log entries, or a heartbeat without any.
    Append(AppendRequest),
    /// A candidate asks for a vote.
    Vote(VoteRequest),
    /// A would-be candidate asks whether it would get a vote. Changes no term or vote at the receiver.
    PreVote(VoteRequest),
    /// A leader gives up its lease in favour of a successor. Sent to every peer: all forget the
    /// lease, the successor campaigns.
    TransferLeader {
        /// The replica that should campaign.
        successor: ReplicaId,
        /// The leader's vote.
        vote: Vote,
        /// The end of the leader's log, which the successor must hold first.
        last: Option<LogPosition>,
    },
    /// A chunk of a snapshot.
    Snapshot(SnapshotChunk),
    /// The leader of an idle group quiesces (stops heartbeats), or a quiescent follower probes its leader.
    Quiesce(Quiesce),
    /// A quiescent follower wakes its leader. Leaders also send it to check that a peer is reachable.
    Wake,
    /// The receiver lacks entries that it has acknowledged to the sending leader.
    LogLost(LogLost),
}

/// Notifies a follower that it has lost acknowledged entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LogLost {
    /// The term of the leader.
    pub term: u64,
    /// The last entry that the follower has acknowledged in that term.
    pub acknowledged: LogPosition,
}

/// The state on which a leader and its followers must agree to quiesce.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Quiesce {
    /// The term of the leader.
    pub term: u64,
    /// The end of its log, which is committed and applied.
    pub last: LogPosition,
}

/// Log entries, or a heartbeat without any.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AppendRequest {
    /// The leader's vote.
    pub vote: Vote,
    /// The entry before the first of `entries`.
    pub previous: Option<LogPosition>,
    /// Entries in log order, without holes.
    pub entries: Vec<Entry>,
    /// The leader's commit position.
    pub committed: Option<LogPosition>,
}

/// A request for a vote.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct VoteRequest {
    /// The vote asked for.
    pub vote: Vote,
    /// The end of the candidate's log.
    pub last: Option<LogPosition>,
    /// The leader itself asked the candidate to campaign, so the leader's lease does not block the vote.
    pub transfer: bool,
}

/// A chunk of a snapshot. Chunks are sent in order; each carries the position and membership.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SnapshotChunk {
    /// The leader's vote.
    pub vote: Vote,
    /// Identifies the transfer among those of the same sender.
    pub transfer: u64,
    /// The chunk's number, starting at 0.
    pub sequence: u64,
    /// The last entry included in the snapshot.
    pub position: Option<LogPosition>,
    /// The membership as of `position`, in this crate's encoding.
    pub membership: Bytes,
    /// The bytes of this chunk.
    pub data: Bytes,
    /// CRC-32C of `data`.
    pub checksum: u32,
    /// This is the last chunk, the only one with empty `data`: the receiver installs the snapshot.
    pub last: bool,
}

/// A reply to a message.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Reply {
    /// To [`Request::Append`].
    Append(AppendReply),
    /// To [`Request::Vote`] and [`Request::PreVote`].
    Vote(VoteReply),
    /// To [`Request::TransferLeader`].
    TransferLeader {
        /// False: the receiver's vote has changed or it lacks entries.
        accepted: bool,
    },
    /// To [`Request::Snapshot`].
    Snapshot(SnapshotReply),
    /// To [`Request::Quiesce`].
    Quiesce {
        /// Whether the receiver is quiescent at the same term and log position.
        agreed: bool,
    },
    /// To [`Request::Wake`].
    Wake {
        /// Whether the receiver leads, and is awake now.
        leads: bool,
    },
    /// To [`Request::LogLost`].
    LogLost {
        /// Whether the receiver confirms the loss, in which case it stops.
        confirmed: bool,
    },
}

/// The reply to an append. Entries reported as stored are durable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AppendReply {
    /// All entries are in the log.
    Stored,
    /// Entries up to here are in the log; send the rest again.
    StoredUpTo(Option<LogPosition>),
    /// The entry before the first is not in the log.
    Conflict,
    /// The receiver has seen a higher vote.
    HigherVote(Vote),
}

/// The reply to a request for a vote.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoteReply {
    /// The receiver's vote after the request.
    pub vote: Vote,
    /// Whether it was granted.
    pub granted: bool,
    /// The end of the receiver's log.
    pub last: Option<LogPosition>,
}

/// The reply to a snapshot chunk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotReply {
    /// Send the next chunk.
    Next,
    /// The whole snapshot has been installed, or was not needed; the receiver's vote.
    Installed(Vote),
    /// Restart from the first chunk.
    Restart,
    /// The receiver is still installing the snapshot: poll by resending the last chunk.
    Installing,
}

/// Why the receiving node does not handle a message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum Refusal {
    /// The group is not open here (yet, or any more).
    #[error("group {0} is not open here")]
    NoSuchGroup(GroupId),
    /// Another replica of the group lives here.
    #[error("message is for replica {wanted}, this is {here}")]
    OtherReplica {
        /// The addressed replica.
        wanted: ReplicaId,
        /// The local replica.
        here: ReplicaId,
    },
    /// The message was delivered to a node or store that it is not addressed to.
    #[error("message is for another store")]
    OtherStore,
    /// The replica has stopped, expects no messages because it is its group's only member, refuses data
    /// while its disk is full, or has withdrawn.
    #[error("replica does not accept this message")]
    NotAccepting,
    /// The message is invalid.
    #[error("malformed message")]
    Malformed,
    /// A replica that has just joined needs a snapshot before it takes entries.
    #[error("replica is waiting for a snapshot")]
    AwaitsSnapshot,
}
