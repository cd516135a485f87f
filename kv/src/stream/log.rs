//! The stored forms of the stream, and the positions of a record.
//!
//! ```text
//! | gap | begin, gap | the record's bytes | commit, gap | gap |
//! ^ the end of the previous record                            ^ end
//! ```

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::cluster::decode_row;
use crate::error::Error;
use crate::keys::Key;
use crate::keys::stream::StreamPart;
use crate::timestamp::Timestamp;
use crate::txn::{RecordHead, Txn};

/// The distance between positions that no bytes separate. Consumers add 1 to a position that they confirm.
pub const POSITION_GAP: u64 = 8;

/// Whether rounds move records to the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) enum StreamState {
    /// The position of the cluster follows its timestamps.
    #[default]
    Closed,
    /// The next round moves the end above every position that the closed stream has reported.
    Opening,
    Open,
}

/// The row that every round writes.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct LogHead {
    pub(super) state: StreamState,
    pub(super) end: u64,
}

impl LogHead {
    pub(super) fn key() -> Key {
        StreamPart::Bounds.key(b"h")
    }

    pub(super) async fn read(txn: &Txn) -> Result<Self, Error> {
        let row = txn.get(&Self::key()).await?;
        row.map_or(Ok(Self::default()), |row| decode_row(&row))
    }
}

/// A committed record in the log. A row of the log is a list of these.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LoggedRecord {
    /// The end of the previous record.
    pub(super) after: u64,
    /// When its transaction has committed.
    pub commit: Timestamp,
    pub(super) head: RecordHead,
}

impl LoggedRecord {
    /// When its transaction has started.
    pub fn start(&self) -> Timestamp {
        self.head.start
    }

    /// What the writer has named as its scope.
    pub fn scope(&self) -> u32 {
        self.head.scope
    }

    /// See [`Txn::label_changes`].
    pub fn label(&self) -> &Bytes {
        &self.head.label
    }

    /// The position before its first byte.
    pub fn begin_position(&self) -> u64 {
        self.after + POSITION_GAP
    }

    /// The position of its first byte.
    pub(super) fn first_position(&self) -> u64 {
        self.begin_position() + POSITION_GAP
    }

    /// The position after its last byte.
    pub fn commit_position(&self) -> u64 {
        let stored = self.head.piece_ends.last().unwrap_or(&0);
        self.first_position() + stored + self.head.tail.len() as u64
    }

    /// The position from which a reader goes on after it.
    pub fn end_position(&self) -> u64 {
        self.commit_position() + 2 * POSITION_GAP
    }
}
