//! Range requests and responses, and the transport trait.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use pontoon_raft::{LogPosition, NodeId};
use serde::{Deserialize, Serialize};

use crate::cluster::{Answer, Call};
use crate::concurrency::Owner;
use crate::keys::Span;
use crate::mvcc::Outcome as Ending;
use crate::range::{
    AbortMerge, AheadRequest, CommitRequest, Frozen, FrozenRange, LockRequest, Locked,
    MergeOutcome, PrewriteRequest, Prewritten, Probe, Push, ReadEntry, Refusal, RowAhead, Status,
    StoredBytes, Unlock, plain,
};
use crate::timestamp::Timestamp;

/// A request to a range. See the corresponding methods of [`crate::range::Replica`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Request {
    /// The value of a key as of a timestamp.
    Get {
        /// The key.
        key: Bytes,
        /// The read timestamp.
        at: Timestamp,
    },
    /// The values of a prefix of `keys` as of a timestamp.
    GetMany {
        /// The keys.
        keys: Vec<Bytes>,
        /// The read timestamp.
        at: Timestamp,
        /// The response ends once the values reach this size.
        bytes_max: usize,
    },
    /// The first rows of a span as of a timestamp; in reverse the last ones.
    Scan {
        /// The span, which the range holds.
        span: Span,
        /// Scan in descending order.
        reverse: bool,
        /// The read timestamp.
        at: Timestamp,
        /// No more rows than this.
        rows_max: u64,
        /// The response ends once the rows reach this size.
        bytes_max: usize,
    },
    /// Validates that the read spans have not been written since.
    Validate {
        /// The read set.
        reads: Vec<ReadEntry>,
        /// The transaction that asks.
        own: Timestamp,
        /// The timestamp to validate up to.
        upto: Timestamp,
    },
    /// The last commit timestamps of a prefix of `keys`.
    LastWritten {
        /// The keys.
        keys: Vec<Bytes>,
        /// Commits at or below it are waited for.
        upto: Timestamp,
    },
    /// A commit in one range.
    Commit {
        /// The transaction.
        request: CommitRequest,
        /// It was sent before, and may have taken effect.
        again: bool,
    },
    /// Writes intents.
    Prewrite(PrewriteRequest),
    /// Commits a multi-range transaction by writing its record.
    Decide {
        /// The transaction's primary key.
        primary: Bytes,
        /// The transaction.
        start: Timestamp,
        /// The commit timestamp.
        commit: Timestamp,
        /// Its keys in this range, resolved together with the decision.
        keys: Arc<[Bytes]>,
        /// Spans that cover its other intents.
        spans: Vec<Span>,
    },
    /// Queries a transaction's status, and may roll it back.
    Push {
        /// The transaction's primary key.
        primary: Bytes,
        /// The transaction.
        start: Timestamp,
        /// The push mode.
        push: Push,
    },
    /// Probes one key of an async commit.
    Probe {
        /// The key.
        key: Bytes,
        /// The transaction.
        start: Timestamp,
    },
    /// Clears a large transaction's open mark before it takes its commit timestamp.
    Close {
        /// The transaction's primary key.
        primary: Bytes,
        /// The transaction.
        start: Timestamp,
    },
    /// Requests a closed timestamp and its log position.
    CloseUpto,
    /// Reports a lower bound on the commit timestamp of a transaction with intents in the range.
    Pass {
        /// The transaction.
        start: Timestamp,
        /// The exclusive lower bound.
        at: Timestamp,
    },
    /// A transaction heartbeat.
    TxnHeartbeat {
        /// The transaction's primary key.
        primary: Bytes,
        /// The transaction.
        start: Timestamp,
    },
    /// Resolves a transaction's intents.
    Resolve {
        /// The transaction's primary key.
        primary: Bytes,
        /// The transaction.
        start: Timestamp,
        /// How it ended.
        ending: Ending,
        /// The span of its intents.
        span: Span,
        /// Maximum number of log entries to propose.
        entries: usize,
    },
    /// Removes a transaction record that is no longer needed.
    Forget {
        /// The transaction's primary key.
        primary: Bytes,
        /// The transaction.
        start: Timestamp,
    },
    /// Splits off a new range.
    Split {
        /// Its first key.
        key: Bytes,
        /// Its id.
        child: u64,
    },
    /// Freezes the range for a merge.
    Freeze(Frozen),
    /// Queries the outcome of a merge, aborting it if undecided.
    MergeOutcome(AbortMerge),
    /// Unfreezes the range after an aborted merge.
    Thaw {
        /// The generation as of which it is frozen.
        generation: u64,
    },
    /// Acquires row locks.
    Lock(LockRequest),
    /// Prefetches and locks rows.
    Ahead(AheadRequest),
    /// Releases row locks.
    Unlock {
        /// The transaction.
        txn: Timestamp,
        /// The locks to release.
        what: Unlock,
    },
    /// The transactions that block a lock request.
    Blockers {
        /// The transaction.
        txn: Timestamp,
        /// The row.
        key: Bytes,
    },
    /// The storage size of a span.
    Stored(Span),
}

impl Request {
    /// Marks the request as a retry of an attempt that may have been executed.
    pub(crate) fn repeat(&mut self) {
        if let Self::Commit { again, .. } = self {
            *again = true;
        }
    }

    /// The number of requests that it counts as in the range's load.
    pub(crate) fn uses(&self) -> u64 {
        match self {
            Self::Get { .. } | Self::GetMany { .. } | Self::Scan { .. } => 1,
            Self::Commit { .. } | Self::Prewrite(_) => 1,
            Self::Ahead(asked) => asked.rows.len() as u64,
            _ => 0,
        }
    }

    /// Approximate bytes that it writes.
    pub(crate) fn written_bytes(&self) -> u64 {
        match self {
            Self::Commit { request, .. } => request.bytes(),
            Self::Prewrite(request) => request.bytes(),
            _ => 0,
        }
    }

    /// Whether it commits a transaction, so that an unknown outcome must be reported as ambiguous.
    pub(crate) fn decides(&self) -> bool {
        matches!(self, Self::Commit { .. } | Self::Decide { .. })
    }
}

/// The response of a range.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Response {
    /// To [`Request::Get`].
    Value(Option<Bytes>),
    /// To [`Request::Scan`].
    Rows {
        /// Keys and values in the order of the scan.
        rows: Vec<(Bytes, Bytes)>,
        /// A scanned key has a version above the read timestamp.
        met_newer: bool,
        /// More rows may follow.
        more: bool,
    },
    /// To [`Request::GetMany`].
    Values(Vec<Option<Bytes>>),
    /// To [`Request::LastWritten`].
    Timestamps(Vec<Option<Timestamp>>),
    /// To [`Request::Commit`]: its timestamp.
    Committed(Timestamp),
    /// To [`Request::Prewrite`].
    Prewritten(Prewritten),
    /// To [`Request::Decide`].
    Ending(Ending),
    /// To [`Request::Push`].
    Status(Status),
    /// To [`Request::Probe`].
    Probe(Probe),
    /// To [`Request::CloseUpto`].
    Closed(Timestamp, Option<LogPosition>),
    /// To [`Request::Resolve`]: the resume key, if intents remain.
    Resolved(Option<Bytes>),
    /// To everything else.
    Done,
    /// To [`Request::Freeze`].
    Frozen(FrozenRange),
    /// To [`Request::MergeOutcome`].
    MergeOutcome(MergeOutcome),
    /// To [`Request::Lock`]: the results for a prefix of the rows.
    Locked(Vec<Locked>),
    /// To [`Request::Ahead`]: a prefix of the rows.
    Ahead(Vec<RowAhead>),
    /// To [`Request::Blockers`].
    Blockers(Vec<Owner>),
    /// To [`Request::Stored`].
    Stored(StoredBytes),
}

/// Why a request to another node failed.
#[derive(Clone, Debug, Serialize, Deserialize, thiserror::Error)]
pub enum PeerError {
    /// The request has not arrived.
    #[error("{reason}")]
    Unreachable {
        /// The transport's error message.
        reason: String,
    },
    /// It may have arrived, and may yet be carried out.
    #[error("no answer")]
    Lost,
    /// The other node has refused it.
    #[error("{}", plain(.0.clone()))]
    Refused(Refusal),
}

/// The target of a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Recipient {
    /// A node of the cluster.
    Node(NodeId),
    /// A network address, `host:port`.
    Address(String),
}

impl fmt::Display for Recipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(node) => node.fmt(f),
            Self::Address(address) => address.fmt(f),
        }
    }
}

/// The transport for requests to other nodes.
///
/// Delivery: at most once per call, in any order, with any delay. A lost request or response becomes
/// [`PeerError::Lost`] a few seconds after the other node stops responding. The caller sets any timeout on
/// processing. Cancellation: dropping the future discards the response; the request may still execute.
pub trait Peers: Send + Sync + 'static {
    /// Sends a request, which the target handles in [`crate::db::Node::answer`].
    fn call(
        &self,
        recipient: Recipient,
        call: Call,
    ) -> BoxFuture<'static, Result<Answer, PeerError>>;
}
