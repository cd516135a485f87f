//! Storage format of versions. The keyspace `kv` holds a key's newest version, `history` the replaced ones.

use bytes::{Buf, Bytes};

use crate::error::Error;
use crate::keys::{self, ENGINE_KEY_BYTES_MAX};
use crate::timestamp::Timestamp;

/// Bytes before the value of a version.
pub const HEADER_LEN: usize = 17;

/// In place of the commit timestamp, marks a row of a load that is not known to have committed.
pub(crate) const PENDING: Timestamp = Timestamp::MAX;

const TOMBSTONE: u8 = 1;
const GC_MARKER: u8 = 2;

/// Metadata of a version.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Header {
    /// The version says that the key was deleted.
    pub tombstone: bool,
    /// Not a version, but an entry in `history` by which garbage collection finds a tombstone in `kv`.
    pub is_gc_marker: bool,
    /// When it became visible.
    pub commit: Timestamp,
    /// Start timestamp, and so the identity, of the transaction that wrote it.
    pub start: Timestamp,
}

/// A version with its value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Version {
    /// Its header.
    pub header: Header,
    /// Its value; empty for a tombstone.
    pub value: Bytes,
}

fn damaged() -> Error {
    Error::Storage {
        message: "a version in the store is damaged".into(),
    }
}

impl Header {
    /// Reads the header at the front of a stored version.
    #[inline]
    pub fn decode(stored: &[u8]) -> Result<Self, Error> {
        let (head, _) = stored
            .split_first_chunk::<HEADER_LEN>()
            .ok_or_else(damaged)?;
        let [
            flags,
            c0,
            c1,
            c2,
            c3,
            c4,
            c5,
            c6,
            c7,
            s0,
            s1,
            s2,
            s3,
            s4,
            s5,
            s6,
            s7,
        ] = *head;
        if flags > TOMBSTONE | GC_MARKER {
            return Err(damaged());
        }
        Ok(Self {
            tombstone: flags & TOMBSTONE != 0,
            is_gc_marker: flags & GC_MARKER != 0,
            commit: Timestamp(u64::from_be_bytes([c0, c1, c2, c3, c4, c5, c6, c7])),
            start: Timestamp(u64::from_be_bytes([s0, s1, s2, s3, s4, s5, s6, s7])),
        })
    }

    /// Whether this is a pending row of a load. Its key has no version.
    pub(crate) fn is_pending(&self) -> bool {
        self.commit == PENDING
    }

    /// Replaces the commit timestamp of a stored version.
    pub(super) fn set_commit(stored: &mut [u8], commit: Timestamp) {
        if let Some(field) = stored.get_mut(1..9) {
            field.copy_from_slice(&commit.0.to_be_bytes());
        }
    }

    /// The value that follows the header of a stored version.
    pub(crate) fn value_of(stored: &[u8]) -> &[u8] {
        stored.get(HEADER_LEN..).unwrap_or_default()
    }

    pub(crate) fn put(self, to: &mut Vec<u8>) {
        to.push(u8::from(self.tombstone) * TOMBSTONE + u8::from(self.is_gc_marker) * GC_MARKER);
        to.extend_from_slice(&self.commit.0.to_be_bytes());
        to.extend_from_slice(&self.start.0.to_be_bytes());
    }
}

impl Version {
    /// Reads a stored version without copying its value.
    pub fn decode(mut stored: Bytes) -> Result<Self, Error> {
        let header = Header::decode(&stored)?;
        stored.advance(HEADER_LEN);
        Ok(Self {
            header,
            value: stored,
        })
    }

    /// The value, `None` for a tombstone.
    pub fn into_value(self) -> Option<Bytes> {
        (!self.header.tombstone).then_some(self.value)
    }
}

/// Appends a version (`None`: a tombstone) as it is stored.
pub fn encode_version(to: &mut Vec<u8>, commit: Timestamp, start: Timestamp, value: Option<&[u8]>) {
    to.reserve_exact(HEADER_LEN + value.map_or(0, <[u8]>::len));
    Header {
        tombstone: value.is_none(),
        is_gc_marker: false,
        commit,
        start,
    }
    .put(to);
    to.extend_from_slice(value.unwrap_or_default());
}

/// The key in `history` of the version of `key` at `commit`. Newer versions sort before older.
pub fn history_key(key: &[u8], commit: Timestamp) -> Vec<u8> {
    let mut to = Vec::with_capacity(key.len() + 16);
    keys::encode_bytes(&mut to, key, false);
    to.extend_from_slice(&(!commit.0).to_be_bytes());
    to
}

/// Whether `history` keeps versions of `key`. False for overlong keys written by older releases.
pub(crate) fn has_history(key: &[u8]) -> bool {
    // Escaping at most doubles the length; 16 leaves room for the terminator and the timestamp.
    key.len() < ENGINE_KEY_BYTES_MAX / 2 - 16
        || history_key(key, Timestamp::ZERO).len() <= ENGINE_KEY_BYTES_MAX
}

/// The end of the versions of `key` in `history`.
pub(crate) fn history_end(key: &[u8]) -> Vec<u8> {
    let mut to = Vec::with_capacity(key.len() + 16);
    keys::encode_bytes(&mut to, key, false);
    // Sorts after every timestamp, which has eight bytes.
    to.extend_from_slice(&[0xff; 9]);
    to
}

/// The first key in `history` of keys at or above `key`.
pub(crate) fn history_bound(key: &[u8]) -> Vec<u8> {
    let mut to = Vec::with_capacity(key.len() + 8);
    keys::encode_bytes(&mut to, key, false);
    // "a" ends with 00 01 and "a\0" continues with 00 ff: without the terminator they share a prefix.
    to.truncate(to.len().saturating_sub(2));
    to
}

/// Splits a key of `history` into the user key and the timestamp.
pub(crate) fn decode_history_key(mut from: &[u8]) -> Result<(Vec<u8>, Timestamp), Error> {
    let mut key = Vec::with_capacity(from.len());
    keys::decode_bytes(&mut from, false, &mut key)?;
    let inverted: [u8; 8] = from.try_into().map_err(|_| damaged())?;
    Ok((key, Timestamp(!u64::from_be_bytes(inverted))))
}
