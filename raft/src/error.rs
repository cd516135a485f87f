//! Errors of proposals, read barriers, membership changes, and opening a group or a log.

use std::io;
use std::path::PathBuf;

use crate::ids::{GroupId, LogPosition, ReplicaId};
use crate::membership::Peer;
use crate::state_machine::StorageError;

/// Why a proposal has no reply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This replica is not the leader; nothing was proposed. Retry at `hint` or another replica.
    #[error("replica is not the raft leader")]
    NotLeader {
        /// The last known leader.
        hint: Option<Peer>,
    },
    /// The entry was proposed and its outcome is unknown: it may be applied now, later or never. Retry only
    /// idempotent commands.
    #[error("outcome of the proposal is unknown")]
    Ambiguous {
        /// The last known leader.
        hint: Option<Peer>,
    },
    /// The command is longer than [`crate::HostConfig::command_bytes_max`]; nothing was proposed.
    #[error("command of {bytes} bytes exceeds the limit of {limit} bytes")]
    TooLarge {
        /// Length of the command.
        bytes: usize,
        /// The maximum length.
        limit: usize,
    },
    /// The group is shut down, or is down until it has been reopened; nothing was proposed.
    #[error("replica is stopped")]
    Stopped,
}

impl ProposeError {
    /// Whether the entry may yet take effect.
    pub fn is_ambiguous(&self) -> bool {
        matches!(self, Self::Ambiguous { .. })
    }
}

/// Why a read barrier failed. All are safe to retry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BarrierError {
    /// This replica is not the leader. Retry at `hint` or another replica.
    #[error("replica is not the raft leader")]
    NotLeader {
        /// The last known leader.
        hint: Option<Peer>,
    },
    /// No quorum confirmed this replica's leadership in time.
    #[error("no majority of the group answered")]
    NoQuorum,
    /// The group is shut down, or is down until it has been reopened.
    #[error("replica is stopped")]
    Stopped,
}

/// Why a change of membership or of leadership failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// This replica does not lead.
    #[error("replica is not the raft leader")]
    NotLeader {
        /// The last known leader.
        hint: Option<Peer>,
    },
    /// Another change is in progress: wait for it, then re-read the membership.
    #[error("a membership change is in progress")]
    InProgress,
    /// The change is invalid for the current membership, or the target of a transfer does not respond.
    #[error("membership change refused: {reason}")]
    Refused {
        /// Why the change is refused.
        reason: String,
    },
    /// The change was proposed and its outcome is unknown: re-read the membership.
    #[error("outcome of the membership change is unknown")]
    Ambiguous,
    /// The group is shut down, or is down until it has been reopened.
    #[error("replica is stopped")]
    Stopped,
}

impl MembershipError {
    pub(crate) fn already_initialized() -> Self {
        Self::Refused {
            reason: "the group has members already".to_owned(),
        }
    }

    pub(crate) fn not_a_voter(replica: ReplicaId) -> Self {
        Self::Refused {
            reason: format!("{replica} is not a voter"),
        }
    }

    pub(crate) fn no_answer(replica: ReplicaId) -> Self {
        Self::Refused {
            reason: format!("{replica} does not answer"),
        }
    }
}

/// Why a group could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The group is open already on this host.
    #[error("group {group} is already open")]
    AlreadyOpen {
        /// The group.
        group: GroupId,
    },
    /// The log belongs to another replica of the group: replica ids are never reused.
    #[error("log of group {group} belongs to replica {found}, not to {expected}")]
    OtherReplica {
        /// The group.
        group: GroupId,
        /// The replica id that the caller passed.
        expected: ReplicaId,
        /// The replica id in the log on disk.
        found: ReplicaId,
    },
    /// The state machine's data is ahead of the log: synced log records are gone, so votes and
    /// acknowledgements may be forgotten. The replica must not run; replace it under a new replica id.
    #[error(
        "group {group}: data has applied {applied} but the log ends at {last}, so the raft log has \
         lost records"
    )]
    LogBehindData {
        /// The group.
        group: GroupId,
        /// The last applied entry.
        applied: LogPosition,
        /// Where the log ends.
        last: LogPosition,
    },
    /// The log has been purged beyond what the data holds: the data was lost or replaced by an
    /// older copy. The replica must not run; replace it under a new replica id.
    #[error(
        "group {group}: data has applied {} but the log is purged up to {purged}, so the data has \
         lost writes",
        applied.unwrap_or_default()
    )]
    DataBehindLog {
        /// The group.
        group: GroupId,
        /// The last applied entry.
        applied: Option<LogPosition>,
        /// The last purged entry.
        purged: LogPosition,
    },
    /// The configuration is invalid.
    #[error("raft configuration is invalid: {reason}")]
    Config {
        /// The validation error.
        reason: String,
    },
    /// The host is shut down.
    #[error("host is stopped")]
    Stopped,
    /// The log or the state machine failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// Why the log of a store could not be opened. None is retryable.
#[derive(Debug, thiserror::Error)]
pub enum LogOpenError {
    /// A synced part of the log is corrupt. Acknowledged records after that offset are lost on this store, so
    /// it must not serve.
    #[error("raft log is damaged: {} at offset {offset}: {reason}", path.display())]
    Damaged {
        /// The segment file.
        path: PathBuf,
        /// The byte offset in the file.
        offset: u64,
        /// The kind of corruption.
        reason: String,
    },
    /// A segment before the last is in no file.
    #[error(
        "raft log is damaged: no file holds segment {sequence}, so {} is missing, emptied or an older copy",
        suspects.iter().map(|path| path.to_string_lossy()).collect::<Vec<_>>().join(" or ")
    )]
    LostSegment {
        /// Its sequence number.
        sequence: u64,
        /// The files that may have held it.
        suspects: Vec<PathBuf>,
    },
    /// The manifest or the file of the last segment is gone.
    #[error("raft log is damaged: {} is missing", path.display())]
    Missing {
        /// The file that should be there.
        path: PathBuf,
    },
    /// The directory was written by another version of the program.
    #[error("raft log {} has format version {found}, this program reads {expected}", path.display())]
    Version {
        /// The file.
        path: PathBuf,
        /// The format version in the file.
        found: u32,
        /// The supported format version.
        expected: u32,
    },
    /// The directory belongs to another store.
    #[error("raft log {} belongs to store {found}, not to {expected}", path.display())]
    OtherStore {
        /// The file.
        path: PathBuf,
        /// The store id in the file.
        found: u64,
        /// The store id that the caller passed.
        expected: u64,
    },
    /// An I/O operation failed.
    #[error("could not {action} {}: {source}", path.display())]
    Io {
        /// The operation that failed.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
}

impl StorageError {
    /// A storage error.
    pub fn new(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
        }
    }
}

impl From<StorageError> for io::Error {
    fn from(error: StorageError) -> Self {
        Self::other(error.message)
    }
}
