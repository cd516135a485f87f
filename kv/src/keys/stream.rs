//! The keys of the [stream of changes](crate::stream). They have the form of a table's keys, so that a placement rule
//! gives them ranges and a retention of their own.

use crate::keys::{Key, Span, index_span, table_prefix};
use crate::timestamp::Timestamp;

/// Takes the place of a table id. It follows those of all permanent tables.
pub const STREAM_TABLE: u32 = (1 << 31) - 1;

/// A kind of rows, in the place of an index id.
#[derive(Clone, Copy)]
#[repr(u32)]
pub enum StreamPart {
    /// The end of the log, and how far it is trimmed.
    Bounds = 1,
    /// Rows whose keys and values the caller chooses: the state of consumers.
    Consumers = 2,
    /// The records that are not in the log yet, by the start of their transactions.
    Pending = 3,
    /// The log, by the position at the end of each row.
    Log = 4,
    /// The pieces of large records, by the start of their transactions and their numbers.
    Pieces = 5,
}

impl StreamPart {
    /// The key with this suffix.
    pub fn key(self, suffix: &[u8]) -> Key {
        let mut key = table_prefix(STREAM_TABLE, self as u32);
        key.extend_from_slice(suffix);
        key.into()
    }

    /// All its keys.
    pub fn span(self) -> Span {
        index_span(STREAM_TABLE, self as u32)
    }
}

pub(crate) fn pending_key(start: Timestamp) -> Key {
    StreamPart::Pending.key(&start.0.to_be_bytes())
}

pub(crate) fn log_key(end: u64) -> Key {
    StreamPart::Log.key(&end.to_be_bytes())
}

pub(crate) fn piece_key(start: Timestamp, number: usize) -> Key {
    StreamPart::Pieces.key(
        [start.0, number as u64]
            .map(u64::to_be_bytes)
            .as_flattened(),
    )
}
