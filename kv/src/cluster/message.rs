//! Requests and responses between nodes, other than Raft messages. The coordinator is the leader of
//! range 1, the system range; it also runs the timestamp oracle.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use pontoon_raft::{LogPosition, Membership, NodeId, Peer, ReplicaId};
use serde::{Deserialize, Serialize};

use crate::cluster::{
    NodeRow, NodeState, Notice, Receipt, Report, ReportChanges, View, WatchRequest, WatchResponse,
};
use crate::concurrency::{LockInfo, MovedLocks, Owner};
use crate::keys::{self, Span};
use crate::oracle::{ClockChange, ClockReport, OracleReading};
use crate::range::{Descriptor, FrozenRange, RequestSource};
use crate::requests::{Request, Response};
use crate::timestamp::Timestamp;

/// The maximum lag, in log entries, of a member that counts as caught up.
const CAUGHT_UP_LAG_MAX: u64 = 1_000;

/// A request to a node. Append new variants at the end: the variant index is part of the encoding.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Call {
    /// A request to a range.
    Range {
        /// The range.
        range: u64,
        /// The sending node.
        from: NodeId,
        /// The request.
        request: Request,
    },
    /// Requests timestamps from the coordinator.
    Now {
        /// Number of timestamps.
        count: u32,
    },
    /// A new node's request to join the cluster.
    Join(JoinRequest),
    /// A node's heartbeat to the coordinator.
    Heartbeat(Report),
    /// Creates an empty replica, unless the node already has one that awaits a snapshot.
    Open(OpenReplica),
    /// Removes a replica that is no longer a member of its range.
    Close {
        /// The range.
        range: u64,
        /// The replica.
        replica: ReplicaId,
        /// The log position of a membership entry that excludes the replica.
        membership: Option<LogPosition>,
    },
    /// Changes the membership, leader or bounds of a range that the node leads.
    ChangeRange(RangeChange),
    /// Requests the cluster overview; other nodes forward this to the coordinator.
    Overview,
    /// Sets a node's lifecycle state on behalf of an operator.
    SetNodeState {
        /// The node.
        node: NodeId,
        /// Its new state.
        state: NodeState,
    },
    /// Transfers leadership of all ranges away from the node.
    Drain,
    /// A forwarded [`Self::Heartbeat`], which is not forwarded again.
    RelayedHeartbeat(Report),
    /// Waits until the node's replica of a range is durably frozen: it serves no requests, and awaits a merge.
    AwaitFrozen(FrozenRange),
    /// Asks whether the node knows that a range was merged into another.
    IsMerged {
        /// The range.
        range: u64,
    },
    /// A new node's request to join a cluster that uses node certificates. Handled above the store,
    /// which knows nothing of certificates.
    JoinByToken {
        /// The node.
        candidate: JoinRequest,
        /// The secret of its join token.
        secret: Secret,
        /// Its certificate signing request.
        request: Bytes,
    },
    /// Stores a join token, identified by the hash of its secret.
    StoreToken {
        /// SHA-256 of the secret.
        hash: TokenHash,
        /// The token's time to live.
        ttl_ms: u64,
    },
    /// An admin request to the coordinator to change a range. For a move, the response only
    /// means that it is scheduled.
    Operate(OperatorRequest),
    /// Requests changes to the cluster metadata. Other nodes redirect this to the coordinator.
    Watch(WatchRequest),
    /// Like [`Self::Now`], for one commit timestamp that the oracle then announces with every later
    /// timestamp, so that all nodes notice a catalog change.
    CatalogTimestamp,
    /// Asks which of these transactions, identified by their start timestamps, are open on the node.
    OpenTxns(Vec<Timestamp>),
    /// Requests the transactions that block the session of this transaction, which runs on the node.
    BlockersOf(Owner),
    /// Requests the contended row locks in the ranges that the node leads.
    Locks,
    /// Asks the coordinator for the time since a node's last heartbeat.
    HeartbeatAgeOf(NodeId),
    /// Transfers the row locks of a range to the node that is about to lead it.
    TransferLocks {
        /// The range.
        range: u64,
        /// The locks.
        locks: MovedLocks,
    },
    /// Requests the oldest read timestamp of the node's transactions.
    OldestRead,
    /// Requests the ranges that the node leads and that hold no intent of a transaction started
    /// before this timestamp.
    IntentFreeSpans(Timestamp),
    /// Erases all versions of the keys of a span that is no longer used, such as a dropped table.
    Discard {
        /// The keys.
        span: Span,
        /// No transaction that starts at or after this timestamp uses the keys.
        at: Timestamp,
    },
    /// The disk of a node is full except for its reserve, the space kept for deletes and metadata. Leaders of
    /// ranges with a replica there may refuse new rows, and the coordinator moves those replicas away.
    DiskFull(NodeId),
    /// Like [`Self::DiskFull`], but the reserve is used up too: the node's replicas accept no log entries.
    ReserveExhausted(NodeId),
    /// Requests the node's wall clock, and cluster time as it knows it.
    Clock,
    /// Changes cluster time; other nodes forward this to the coordinator.
    ChangeClock(ClockChange),
    /// Tells a node the sender's troubles, and asks for its own.
    Notice(Notice),
    /// Requests the node's initialized replicas, unless its store is in trouble.
    SoundReplicas,
    /// Compares the replicas of a range that the node leads, in one piece of its keys.
    Compare {
        /// The range.
        range: u64,
        /// The generation of the bounds that the caller knows; the request is refused at another.
        generation: u64,
        /// The first key of the piece; empty for the first piece.
        from: Bytes,
    },
    /// Requests the digest of what a replica has captured for a comparison.
    Digest {
        /// The range.
        range: u64,
        /// The replica.
        replica: ReplicaId,
        /// The id of the capture.
        id: Timestamp,
    },
    /// Permanently removes a replica that differs from the majority of its range.
    RemoveDamaged {
        /// The range.
        range: u64,
        /// The replica.
        replica: ReplicaId,
    },
    /// A starting node passes on a view that lists it as alive, ahead of the receiver's next heartbeat.
    Introduce(View),
    /// Like [`Self::Now`], and asks for a lease on the catalog. Needs [`crate::Feature::EarlyStarts`].
    NowWithLease {
        /// The number of timestamps.
        count: u32,
    },
    /// A heartbeat with what has changed since an earlier one. Needs [`crate::Feature::HeartbeatChanges`].
    HeartbeatChanges {
        /// The changes.
        changes: ReportChanges,
        /// Another node has forwarded it, so it is not forwarded again.
        is_relayed: bool,
    },
}

/// SHA-256 of the secret of a join token.
pub type TokenHash = [u8; 32];

/// Secret bytes, redacted in `Debug` output.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret(pub Bytes);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

/// Why a join request is rejected permanently.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
pub enum Denial {
    /// The token is invalid. No detail is given, because the caller is not authenticated.
    #[error("the join token is not valid: it was used, or it has expired")]
    Token,
    /// The node was decommissioned.
    #[error("{0} was removed from the cluster")]
    Gone(NodeId),
    /// The node has an id from another cluster.
    #[error("the data directory belongs to a node of another cluster")]
    OtherCluster,
}

/// The coordinator's view of the nodes, together with the ranges, for operators.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Overview {
    /// The nodes.
    pub view: View,
    /// The ranges, in the order of their keys.
    pub ranges: Vec<RangeReport>,
    /// Under-replicated ranges for which no node can take another replica: range id and reason.
    pub stuck: Vec<(u64, String)>,
    /// Range changes in progress.
    pub moves: Vec<RunningChange>,
}

impl Overview {
    /// The key spans that no recent leader report covers.
    pub fn gaps(&self) -> Vec<Span> {
        let mut gaps = Vec::new();
        let mut from = keys::system_span().start;
        for range in &self.ranges {
            let Span { start, end } = &range.descriptor.span;
            if from < *start {
                gaps.push(Span {
                    start: from.clone(),
                    end: start.clone(),
                });
            }
            from = from.max(end.clone());
        }
        let end = keys::user_span().end;
        if from < end {
            gaps.push(Span { start: from, end });
        }
        gaps
    }

    /// Number of reported ranges with a member on `node`.
    pub fn memberships_of(&self, node: NodeId) -> usize {
        let is_member = |range: &&RangeReport| {
            let mut stores = range.membership.members.values();
            stores.any(|node_store| node_store.node == node)
        };
        self.ranges.iter().filter(is_member).count()
    }
}

/// A range change in progress.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RunningChange {
    /// The range.
    pub range: u64,
    /// What changes.
    pub what: ChangeKind,
    /// A human-readable reason.
    pub why: String,
}

/// A node that requests to join.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct JoinRequest {
    /// Its entry for the cluster's node list (addresses, locality, roles); the cluster assigns the node id.
    pub row: NodeRow,
}

/// A request to create a replica on a node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OpenReplica {
    /// The leader's descriptor of the range.
    pub descriptor: Descriptor,
    /// The replica id.
    pub replica: ReplicaId,
}

/// A change of a range's membership, leader or bounds.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RangeChange {
    /// The range.
    pub range: u64,
    /// The log position of the membership entry that the change is conditional on.
    pub membership: Option<LogPosition>,
    /// What changes.
    pub what: ChangeKind,
}

/// The kind of range change. Append new variants at the end: the variant index is part of the encoding.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ChangeKind {
    /// Adds a learner on the node.
    Add(NodeId),
    /// Makes exactly these members the voters; other former voters leave the range.
    Voters(BTreeSet<ReplicaId>),
    /// Removes a learner.
    Remove(ReplicaId),
    /// Transfers leadership to the member.
    Lead(ReplicaId),
    /// Merges the right neighbour, which has this id, into the range.
    Merge(u64),
    /// Splits the range at this key.
    Split(Bytes),
}

impl ChangeKind {
    /// Describes the change for humans; `membership` maps replicas to nodes.
    pub fn describe(&self, membership: &Membership) -> String {
        let node = |replica: &ReplicaId| {
            let node_store = membership.members.get(replica);
            node_store.map_or_else(
                || "a former member".to_owned(),
                |member| member.node.to_string(),
            )
        };
        match self {
            Self::Add(node) => format!("gets a replica on {node}"),
            Self::Voters(voters) => {
                let nodes: Vec<String> = voters.iter().map(node).collect();
                format!("changes its voters to {}", nodes.join(", "))
            }
            Self::Remove(replica) => format!("removes its replica on {}", node(replica)),
            Self::Lead(replica) => format!("transfers leadership to {}", node(replica)),
            Self::Merge(range) => format!("absorbs range {range}"),
            Self::Split(_) => "is split".to_owned(),
        }
    }
}

/// An admin request to change a range.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OperatorRequest {
    /// The range.
    pub range: u64,
    /// The log position of the membership entry that the operator saw.
    pub membership: Option<LogPosition>,
    /// The requested change.
    pub what: OperatorAction,
}

/// A range change that an operator can request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum OperatorAction {
    /// Moves a replica between nodes.
    Move {
        /// The source node.
        from: NodeId,
        /// The target node.
        to: NodeId,
    },
    /// Transfers leadership to the replica on the node.
    Lead(NodeId),
    /// Merges the right neighbour, which has this id, into the range.
    Merge(u64),
}

/// The response to a successful join request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Joined {
    /// The cluster id.
    pub cluster: u64,
    /// The id of the new node.
    pub node: NodeId,
    /// The current cluster view.
    pub view: View,
}

/// The response to a [`Call`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum CallAnswer {
    /// To [`Call::Range`].
    Range(Response),
    /// To [`Call::Now`]: the first of the consecutive timestamps. Also to [`Call::CatalogTimestamp`].
    Now(OracleReading),
    /// To [`Call::Join`].
    Joined(Joined),
    /// To [`Call::Heartbeat`].
    View(View),
    /// To any request without a result.
    Done,
    /// To [`Call::Open`]: the id of the replica that the node now holds.
    Opened(ReplicaId),
    /// To [`Call::Open`]: the node has removed this replica permanently.
    Closed,
    /// To [`Call::Overview`].
    Overview(Overview),
    /// To [`Call::Drain`]: the number of leaderships that remain to be transferred.
    Drained(u64),
    /// To [`Call::IsMerged`].
    Merged(bool),
    /// To [`Call::JoinByToken`].
    Certified {
        /// As in [`Self::Joined`].
        joined: Joined,
        /// The certificate of the node.
        certificate: Bytes,
        /// The certificate of the signing CA.
        authority: Bytes,
    },
    /// To [`Call::Join`] and [`Call::JoinByToken`].
    Denied(Denial),
    /// To [`Call::Watch`].
    Watched(WatchResponse),
    /// To [`Call::OpenTxns`].
    OpenTxns(Vec<Timestamp>),
    /// To [`Call::BlockersOf`]; `None` when the session is not waiting.
    Blocked(Option<Blocked>),
    /// To [`Call::Locks`].
    Locks(Vec<LockInfo>),
    /// To [`Call::HeartbeatAgeOf`], in milliseconds.
    HeartbeatAge(u64),
    /// To [`Call::OldestRead`]; `None` when there is no such transaction.
    OldestRead(Option<Timestamp>),
    /// To [`Call::IntentFreeSpans`]: the spans of those ranges.
    Spans(Vec<Span>),
    /// To [`Call::Discard`]: whether the node has finished erasing the span.
    DiscardComplete(bool),
    /// To [`Call::Clock`] and [`Call::ChangeClock`].
    Clock(ClockReport),
    /// To [`Call::Notice`].
    Notice(Notice),
    /// To [`Call::SoundReplicas`]: each with its range.
    Replicas(Vec<(u64, ReplicaId)>),
    /// To [`Call::Compare`].
    Compared(Comparison),
    /// To [`Call::Digest`]; `None` if the rows are being erased.
    Digest(Option<u128>),
    /// To [`Call::NowWithLease`] if the lease is granted; otherwise the answer is [`Self::Now`].
    Leased(OracleReading, Duration),
    /// To [`Call::HeartbeatChanges`].
    Heard(View, Receipt),
    /// To [`Call::HeartbeatChanges`] if the coordinator lacks the earlier report.
    UnknownBase,
}

/// The voters of a range, by the result of comparing one piece of its keys.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Comparison {
    /// The first key of the next piece, if there is one.
    pub next: Option<Bytes>,
    /// The largest group with equal rows.
    pub equal: Vec<NodeId>,
    /// Those with other rows.
    pub different: Vec<NodeId>,
    /// Those that are down or behind.
    pub unanswered: Vec<NodeId>,
    /// The equal ones are a majority, so the different ones are removed and rebuilt.
    pub is_decided: bool,
}

/// A session that waits for a row lock.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Blocked {
    /// The waiting transaction.
    pub waiter: Owner,
    /// The transactions that block it.
    pub by: Vec<Owner>,
}

/// A range as its leader reports it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RangeReport {
    /// Its bounds.
    pub descriptor: Descriptor,
    /// Its members.
    pub membership: Membership,
    /// Whether the membership is stable: it is committed, not a joint configuration, and the range
    /// is not frozen for a merge.
    pub is_membership_stable: bool,
    /// The leader.
    pub leader: Peer,
    /// Each member's replication lag in log entries, if the leader knows it.
    pub lags: Vec<(ReplicaId, Option<u64>)>,
    /// Approximate size in bytes; 0 if unknown.
    pub bytes: u64,
    /// Requests per second at the leader.
    pub requests: u64,
    /// The node that sends the most requests, not necessarily a majority.
    pub top_source: Option<RequestSource>,
    /// The leader's term.
    pub term: u64,
    /// The cost per second of its requests, in reads by key; 0 if unknown. Only [`Call::HeartbeatChanges`] carries it.
    #[serde(skip)]
    pub cost: u64,
    /// The lower range in which most of its commits begin. It travels as the cost does.
    #[serde(skip)]
    pub anchor: Option<u64>,
}

impl RangeReport {
    /// What placement balances: the cost per second, which is at least one read for each request.
    pub fn load(&self) -> u64 {
        self.cost.max(self.requests)
    }

    /// Whether the log of a member is near that of the leader.
    pub(crate) fn has_caught_up(&self, replica: ReplicaId) -> bool {
        let behind = self.lags.iter().find(|(member, _)| *member == replica);
        behind.is_some_and(|(_, behind)| behind.is_some_and(|n| n <= CAUGHT_UP_LAG_MAX))
    }
}

/// Sends join requests, with the authentication that the cluster requires.
pub trait JoinClient: Send + Sync {
    /// Sends one join request to `address` (`host:port`), without retries.
    fn ask(
        &self,
        address: String,
        candidate: JoinRequest,
    ) -> BoxFuture<'static, Result<Joined, NotJoined>>;
}

/// Why a join attempt failed, with a message for the operator.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum NotJoined {
    /// Transient: a retry may succeed, at this address or another.
    Transient(String),
    /// Permanent for this address; another address may succeed.
    RefusedHere(String),
    /// Permanent for all addresses.
    Permanent(String),
}
