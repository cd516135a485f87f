//! The log entries of a load.
//!
//! ```text
//! load:         start (8) ‖ primary ‖ first key ‖ last key ‖ { key ‖ stored }
//! resolve load: start (8) ‖ commit (8; 0 for a rollback) ‖ first key ‖ end key
//! ```
//!
//! Each field without a size follows its length (4). The gateway packs the rows in stored form, and they stay
//! in one buffer until a replica applies them.

use bytes::{Buf, BufMut, Bytes};
use serde::{Deserialize, Serialize};

use crate::keys::{Span, after};
use crate::mvcc::{HEADER_LEN, Outcome, PENDING, encode_version};
use crate::range::command::{put_bytes, put_len, take_bytes};
use crate::timestamp::Timestamp;

/// Pending rows of one transaction.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LoadRows {
    /// The transaction's start timestamp, which identifies it.
    pub(crate) start: Timestamp,
    /// The key of its primary intent, which is not among the rows.
    pub(crate) primary: Bytes,
    pub(crate) first: Bytes,
    pub(crate) last: Bytes,
    pub(crate) packed: Bytes,
}

/// Resolves the pending rows of one transaction in a span.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ResolveLoad {
    pub(crate) start: Timestamp,
    pub(crate) outcome: Outcome,
    pub(crate) span: Span,
}

impl LoadRows {
    /// Packs keys and values whose keys ascend strictly; `None` if there are none.
    pub(crate) fn pack<'a>(
        start: Timestamp,
        primary: &Bytes,
        rows: impl DoubleEndedIterator<Item = (&'a [u8], &'a [u8])> + Clone,
    ) -> Option<Self> {
        let ((first, _), (last, _)) = (rows.clone().next()?, rows.clone().next_back()?);
        let lengths = rows
            .clone()
            .map(|(key, value)| 8 + HEADER_LEN + key.len() + value.len());
        let mut packed = Vec::with_capacity(lengths.sum());
        for (key, value) in rows {
            put_bytes(&mut packed, key);
            put_len(&mut packed, HEADER_LEN + value.len());
            encode_version(&mut packed, PENDING, start, Some(value));
        }
        Some(Self {
            start,
            primary: primary.clone(),
            first: Bytes::copy_from_slice(first),
            last: Bytes::copy_from_slice(last),
            packed: packed.into(),
        })
    }

    /// The keys with their stored versions.
    pub(super) fn rows(&self) -> impl Iterator<Item = (Bytes, Bytes)> {
        let mut left = self.packed.clone();
        std::iter::from_fn(move || Some((take_bytes(&mut left)?, take_bytes(&mut left)?)))
    }

    /// The least span that holds the rows. It shares no memory with them.
    pub(crate) fn span(&self) -> Span {
        Span {
            start: Bytes::copy_from_slice(&self.first),
            end: after(&self.last),
        }
    }

    pub(in crate::range) fn put(&self, to: &mut Vec<u8>) {
        to.put_u64(self.start.0);
        for key in [&self.primary, &self.first, &self.last] {
            put_bytes(to, key);
        }
        to.extend_from_slice(&self.packed);
    }

    pub(in crate::range) fn take(from: &mut Bytes) -> Option<Self> {
        Some(Self {
            start: Timestamp(from.try_get_u64().ok()?),
            primary: take_bytes(from)?,
            first: take_bytes(from)?,
            last: take_bytes(from)?,
            packed: std::mem::take(from),
        })
    }
}

impl ResolveLoad {
    pub(in crate::range) fn put(&self, to: &mut Vec<u8>) {
        to.put_u64(self.start.0);
        to.put_u64(match self.outcome {
            Outcome::Committed(commit) => commit.0,
            Outcome::RolledBack => 0,
        });
        put_bytes(to, &self.span.start);
        put_bytes(to, &self.span.end);
    }

    pub(in crate::range) fn take(from: &mut Bytes) -> Option<Self> {
        Some(Self {
            start: Timestamp(from.try_get_u64().ok()?),
            outcome: match from.try_get_u64().ok()? {
                0 => Outcome::RolledBack,
                commit => Outcome::Committed(Timestamp(commit)),
            },
            span: Span {
                start: take_bytes(from)?,
                end: take_bytes(from)?,
            },
        })
    }
}
