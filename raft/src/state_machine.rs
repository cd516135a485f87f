//! The replicated state machine: the contract between a Raft group and the layer above.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::ids::LogPosition;

/// A disk failure in a state machine or a log. It stops the replica and is not retried, since a failed write
/// leaves the on-disk state unknown.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{message}")]
pub struct StorageError {
    /// What failed and where, for the operator.
    pub message: String,
}

/// The payload of a log entry.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum EntryPayload {
    /// Written by a new leader; carries nothing.
    Blank,
    /// A command of the layer above, opaque to this one.
    Command(Bytes),
    /// A change of membership, in this crate's encoding. The state machine stores the newest one
    /// beside its applied position and gives it back in [`AppliedState`].
    Membership(Bytes),
}

impl EntryPayload {
    /// The size of the payload in bytes.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Blank => 0,
            Self::Command(bytes) | Self::Membership(bytes) => bytes.len(),
        }
    }
}

/// One log entry. A state machine receives only committed ones.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Entry {
    /// Its position in the log.
    pub position: LogPosition,
    /// Its payload.
    pub payload: EntryPayload,
}

/// The applied position and membership of a state machine, as stored with its data.
#[derive(Clone, Debug, Default)]
pub struct AppliedState {
    /// Position of the last applied entry, `None` before the first.
    pub position: Option<LogPosition>,
    /// This crate's encoding of the last applied membership with its log position; empty before
    /// the first.
    pub membership: Bytes,
}

/// Whether a batch of this size is too large to apply on a runtime worker thread, even with a fast store.
pub fn takes_long(entries: usize, bytes: usize) -> bool {
    entries > 64 || bytes > 64 << 10
}

/// The data of one replica.
///
/// The group makes one call at a time, from varying threads. [`Self::apply`] runs on a runtime worker unless
/// [`Self::apply_may_block`] returns true.
pub trait StateMachine: Send + 'static {
    /// The applied position and membership. The position is at or after that of `durable_applied`.
    fn applied(&self) -> Result<AppliedState, StorageError>;

    /// Applies committed entries in log order and returns one reply for each, in order (replies
    /// to blank and membership entries are ignored).
    ///
    /// Atomicity: the effect of the entries and the new applied position (and membership) reach
    /// the store in one batch. Durability is not asked for here: see [`Self::durable_applied`].
    /// Determinism: the outcome depends on the entries and the applied state only. A command that
    /// is refused (wrong term, wrong bounds) is a reply, not an error.
    fn apply(&mut self, entries: &[Entry]) -> Result<Vec<Bytes>, StorageError>;

    /// Whether applying `entries` entries with `bytes` bytes of commands may block a runtime worker for too
    /// long (a stalled store, a large batch). If so, the group applies them on the blocking pool, at the cost
    /// of a thread switch.
    ///
    /// Invariant: runtime workers also handle heartbeats, votes and leases. Blocking one stalls every group
    /// of the node and causes leader changes.
    fn apply_may_block(&self, entries: usize, bytes: usize) -> bool {
        takes_long(entries, bytes)
    }

    /// The last position known to survive a power failure. The log may be purged up to it and
    /// never above.
    fn durable_applied(&self) -> Option<LogPosition>;

    /// Writes all data as of the applied position to `sink` in chunks. Returns that position and its
    /// membership.
    fn write_snapshot(
        &self,
        sink: &mut dyn FnMut(Bytes) -> Result<(), StorageError>,
    ) -> Result<AppliedState, StorageError>;

    /// A consistent view of the state as of the applied position, to be read while entries go on
    /// being applied. Called by the group's task when a peer needs a snapshot: it should be cheap.
    ///
    /// The default copies the state into memory by [`Self::write_snapshot`].
    fn open_snapshot(&self) -> Result<Box<dyn SnapshotSource>, StorageError> {
        let mut chunks = Vec::new();
        let state = self.write_snapshot(&mut |chunk| {
            chunks.push(chunk);
            Ok(())
        })?;
        Ok(Box::new(CopiedSnapshot { state, chunks }))
    }

    /// Replaces the whole state by a snapshot, durably and atomically: after a crash the state
    /// machine opens with either the old or the new state. `chunks` is complete but not sealed; the
    /// implementation seals it, and discards it at the end.
    fn install_snapshot(
        &mut self,
        state: AppliedState,
        chunks: &mut dyn SpooledSnapshot,
    ) -> Result<(), StorageError>;
}

/// A view of a state machine at one position.
pub trait SnapshotSource: Send + 'static {
    /// The position and membership of the view.
    fn state(&self) -> AppliedState;

    /// Writes the view to `sink` in non-empty chunks of about 1 MiB. Runs where blocking is allowed.
    fn write(
        self: Box<Self>,
        sink: &mut dyn FnMut(Bytes) -> Result<(), StorageError>,
    ) -> Result<(), StorageError>;
}

struct CopiedSnapshot {
    state: AppliedState,
    chunks: Vec<Bytes>,
}

impl SnapshotSource for CopiedSnapshot {
    fn state(&self) -> AppliedState {
        self.state.clone()
    }

    fn write(
        self: Box<Self>,
        sink: &mut dyn FnMut(Bytes) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        self.chunks.into_iter().try_for_each(sink)
    }
}

/// The chunks of an incoming snapshot, stored until it is installed. Dropping it before [`Self::seal`]
/// deletes them.
pub trait SpooledSnapshot: Send + 'static {
    /// Appends a chunk, which must not be empty. May block on the disk.
    fn append(&mut self, chunk: Bytes) -> Result<(), StorageError>;

    /// Makes the snapshot durable and returns its non-zero id. The state machine stores the id, to find the
    /// snapshot and resume the installation after a crash.
    fn seal(&mut self) -> Result<u64, StorageError>;

    /// The next chunk of a sealed snapshot, in append order.
    fn next(&mut self) -> Result<Option<Bytes>, StorageError>;

    /// Removes a sealed snapshot that is no longer needed.
    fn discard(&mut self);
}
