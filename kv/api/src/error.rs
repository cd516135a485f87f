//! The errors of the key-value layer: one variant for each failure that callers handle differently.

use serde::{Deserialize, Serialize};

use crate::timestamp::Timestamp;

/// An error of the store.
#[derive(Clone, Debug, thiserror::Error, Serialize, Deserialize)]
pub enum Error {
    /// Another transaction changed what this one read or wrote. Nothing was committed; the same
    /// work at a new timestamp may succeed (SQLSTATE 40001).
    #[error("could not serialize access due to {reason}")]
    Conflict {
        /// The kind of conflict.
        reason: ConflictReason,
    },
    /// This transaction was chosen as the victim of a deadlock (SQLSTATE 40P01).
    #[error("deadlock detected")]
    Deadlock {
        /// The wait-for cycle, in PostgreSQL's wording.
        detail: String,
    },
    /// The lock is held, and the caller asked not to wait or the wait timed out (55P03).
    #[error("could not obtain lock")]
    LockNotAvailable,
    /// The outcome of the commit is unknown: it may have happened (SQLSTATE 08007).
    #[error("the outcome of the commit is unknown")]
    Ambiguous,
    /// The transaction is over: committed, rolled back or failed.
    #[error("the transaction is no longer active")]
    Finished,
    /// No leader answered in time, the node is shutting down, or the cluster coordinator (the node that manages
    /// membership and replica placement) refused the request; the operation did not happen (57P03).
    #[error("range is unavailable: {message}")]
    Unavailable {
        /// What is unavailable, and why.
        message: String,
    },
    /// The transaction's buffered writes exceed the limit (53200).
    #[error(
        "transaction is too large: {bytes} bytes of buffered writes exceed the limit of {limit}"
    )]
    TooLarge {
        /// Bytes buffered.
        bytes: usize,
        /// Bytes allowed.
        limit: usize,
    },
    /// The read timestamp lies below the versions that are still kept (22023 / 55000).
    #[error("history before {safe_point} has been removed")]
    HistoryGone {
        /// Oldest timestamp that can still be read.
        safe_point: Timestamp,
    },
    /// The commit would use the disk reserve, the space that commits leave free. Nothing was proposed; reads
    /// still work (SQLSTATE 53100).
    #[error("could not extend the data directory: no space left on device")]
    LowDiskSpace {
        /// Estimated disk space that the commit needs.
        needed_bytes: u64,
        /// Bytes that are free.
        free_bytes: u64,
        /// Bytes that commits must leave free.
        floor_bytes: u64,
    },
    /// The disk is full; nothing was written (53100).
    #[error("no space left in the data directory")]
    DiskFull,
    /// The store cannot be read or written (58030).
    #[error("{message}")]
    Storage {
        /// What failed, which file, what to do.
        message: String,
    },
    /// The node's request to join the cluster was rejected permanently (58030).
    #[error("{message}")]
    NotAdmitted {
        /// Why, and what to do.
        message: String,
    },
    /// The operation was cancelled by its caller.
    #[error("operation was cancelled")]
    Cancelled,
    /// A key exceeds the size limit; nothing was written (54000).
    #[error("key size {bytes} exceeds maximum {limit}")]
    KeyTooLong {
        /// Size of the encoded key.
        bytes: usize,
        /// Bytes allowed.
        limit: usize,
    },
    /// A value exceeds the size limit; nothing was written (54000).
    #[error("row is too big: size {bytes}, maximum size {limit}")]
    ValueTooLong {
        /// Bytes of the value.
        bytes: usize,
        /// Bytes allowed.
        limit: usize,
    },
    /// [`Self::LowDiskSpace`] on another node that holds a replica of the range (53100).
    #[error("could not extend the data directory of n{node}: no space left on device")]
    ReplicaFull {
        /// The id of the node with the full disk.
        node: u64,
    },
    /// A session lock that fences the commit may have passed to another session. Nothing was committed (57P01).
    #[error("could not commit because the advisory locks of this session were lost")]
    SessionLockLost,
    /// A file of the store does not hold what was written to it (XX001).
    #[error("{message}")]
    Damaged {
        /// Which file, and how it shows.
        message: String,
    },
}

/// The kind of conflict between two transactions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ConflictReason {
    /// Both wrote the same key.
    ConcurrentUpdate,
    /// One wrote a key that the other read.
    ReadWrite,
    /// The prepared transaction with this id has read, written or locked the key.
    Prepared(Timestamp),
}

impl std::fmt::Display for ConflictReason {
    /// In PostgreSQL's words.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::ConcurrentUpdate => "concurrent update",
            Self::ReadWrite => "read/write dependencies among transactions",
            Self::Prepared(_) => "a conflict with a prepared transaction",
        })
    }
}

impl Error {
    /// Whether the same transaction, run again from its start, may succeed.
    pub fn is_retryable(&self) -> bool {
        matches!(self, Self::Conflict { .. } | Self::Deadlock { .. })
    }

    /// Whether the operation may have taken effect although it failed.
    pub fn is_ambiguous(&self) -> bool {
        matches!(self, Self::Ambiguous)
    }

    /// The message without the "range is unavailable" prefix, for callers that name the range.
    pub fn reason(self) -> String {
        match self {
            Self::Unavailable { message } => message,
            other => other.to_string(),
        }
    }
}
