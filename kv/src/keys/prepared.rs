//! The rows of prepared transactions.
//!
//! ```text
//! PREPARED ‖ h ‖ id (8)                header
//! PREPARED ‖ n ‖ name                  the id that has the name
//! PREPARED ‖ w ‖ id (8) ‖ number (8)   a piece of its writes
//! ```

use crate::keys::space::PREPARED;
use crate::keys::{Key, Span};
use crate::timestamp::Timestamp;

const HEADER: [u8; 2] = [PREPARED, b'h'];
const NAME: [u8; 2] = [PREPARED, b'n'];
/// The prefix of all pieces.
pub(crate) const PIECE: [u8; 2] = [PREPARED, b'w'];

/// All rows.
pub(crate) fn span() -> Span {
    Span::prefix(&[PREPARED])
}

pub(crate) fn header_key(id: Timestamp) -> Key {
    [&HEADER[..], &id.0.to_be_bytes()].concat().into()
}

/// The inverse of [`header_key`]; `None` for any other key.
pub(crate) fn id_of_header(key: &[u8]) -> Option<Timestamp> {
    let id = key.strip_prefix(&HEADER)?.try_into().ok()?;
    Some(Timestamp(u64::from_be_bytes(id)))
}

pub(crate) fn header_span() -> Span {
    Span::prefix(&HEADER)
}

pub(crate) fn name_key(name: &str) -> Key {
    [&NAME[..], name.as_bytes()].concat().into()
}

pub(crate) fn piece_key(id: Timestamp, number: u64) -> Key {
    let parts = [&PIECE[..], &id.0.to_be_bytes(), &number.to_be_bytes()];
    parts.concat().into()
}
