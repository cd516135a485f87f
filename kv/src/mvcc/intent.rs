//! Storage format of the intents and records of multi-range transactions.
//!
//! ```text
//! intent = version (1) ‖ start (8) ‖ flags (1) ‖ length (4) ‖ primary key ‖ [mark] ‖ value
//! mark   = timestamp (8) ‖ count (4) ‖ { length (4) ‖ key }          of an async commit
//! record = version (1) ‖ outcome (1) ‖ commit (8) ‖ count (4) ‖ { length (4) ‖ start ‖ length (4) ‖ end }
//! ```
//!
//! A transaction's primary key is one of the keys that it writes, as in Percolator.
//! An intent is stored beside the versions of its key and names the primary key of its transaction. The
//! record, stored at the primary key, holds the outcome and the spans that may still contain intents. A
//! commit record exists until all intents are resolved. A rollback record has no spans, and stays until the
//! GC safe point passes the transaction: it blocks a late intent at the key where it is stored. For an async
//! commit that may be any written key, since one blocked intent prevents the commit.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::keys::Span;
use crate::timestamp::Timestamp;

/// The version of the storage format.
const VERSION: u8 = 1;
// Bits of an intent's `flags`.
const TOMBSTONE: u8 = 1;
const OPEN: u8 = 2;
const ASYNC: u8 = 4;
// Values of a record's `outcome`.
const COMMITTED: u8 = 1;
const ROLLED_BACK: u8 = 2;

/// A write whose transaction is not decided yet.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Intent {
    /// The start timestamp, which identifies the transaction.
    pub start: Timestamp,
    /// The transaction's primary key, where its outcome is recorded.
    pub primary: Bytes,
    /// The new value, `None` to delete.
    pub value: Option<Bytes>,
    /// The commit protocol of its transaction.
    pub mark: CommitProtocolMark,
}

/// The variant of two-phase commit that an intent's transaction uses.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum CommitProtocolMark {
    /// Plain two-phase commit: the transaction may already have its commit timestamp.
    #[default]
    None,
    /// A large transaction is still writing intents. It takes its commit timestamp only after clearing this
    /// mark from its primary intent, so readers need not wait for it.
    Open,
    /// Async commit: committed once all intents are written, at the largest of their `from` timestamps.
    Async {
        /// The minimum commit timestamp that this intent allows: above all earlier reads of its key.
        from: Timestamp,
        /// At the primary key: all other keys that the transaction writes. Empty elsewhere.
        others: Arc<[Bytes]>,
    },
}

impl CommitProtocolMark {
    /// The mark for the transaction's secondary intents.
    pub(crate) fn for_secondary(&self) -> Self {
        match self {
            Self::None | Self::Open => Self::None,
            Self::Async { from, .. } => Self::Async {
                from: *from,
                others: Arc::from([]),
            },
        }
    }

    fn flag(&self) -> u8 {
        match self {
            Self::None => 0,
            Self::Open => OPEN,
            Self::Async { .. } => ASYNC,
        }
    }

    /// Appends the flag and its payload.
    pub(crate) fn put(&self, to: &mut Vec<u8>) {
        to.push(self.flag());
        self.put_payload(to);
    }

    /// Reads what [`Self::put`] wrote.
    pub(crate) fn take(from: &mut Bytes) -> Option<Self> {
        let flag = from.try_get_u8().ok()?;
        Self::take_payload(flag, from)
    }

    fn put_payload(&self, to: &mut Vec<u8>) {
        let Self::Async { from, others } = self else {
            return;
        };
        to.put_u64(from.0);
        to.put_u32(u32::try_from(others.len()).unwrap_or(u32::MAX));
        for key in others.iter() {
            put_bytes(to, key);
        }
    }

    fn take_payload(flag: u8, from: &mut Bytes) -> Option<Self> {
        match flag {
            0 => Some(Self::None),
            OPEN => Some(Self::Open),
            ASYNC => {
                let at = Timestamp(from.try_get_u64().ok()?);
                let count = from.try_get_u32().ok()? as usize;
                let mut others = Vec::with_capacity(count.min(from.len() / 4));
                for _ in 0..count {
                    others.push(take_bytes(from)?);
                }
                let others = others.into();
                Some(Self::Async { from: at, others })
            }
            _ => None,
        }
    }
}

/// How a transaction ended.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Outcome {
    /// Its writes are visible from this timestamp on.
    Committed(Timestamp),
    /// None of its writes take effect.
    RolledBack,
}

/// The record of a multi-range transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Record {
    /// How it ended.
    pub outcome: Outcome,
    /// Spans that may still contain its intents.
    pub spans: Vec<Span>,
}

fn damaged(what: &str) -> Error {
    Error::Storage {
        message: format!("{what} in the store is damaged"),
    }
}

fn put_bytes(to: &mut Vec<u8>, bytes: &[u8]) {
    // The length fits: keys are far shorter than `u32::MAX` bytes.
    to.put_u32(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
    to.extend_from_slice(bytes);
}

fn take_bytes(from: &mut Bytes) -> Option<Bytes> {
    let length = from.try_get_u32().ok()? as usize;
    (length <= from.len()).then(|| from.split_to(length))
}

impl Intent {
    /// The stored form.
    pub fn encode(
        start: Timestamp,
        primary: &[u8],
        value: Option<&[u8]>,
        mark: &CommitProtocolMark,
    ) -> Bytes {
        let mut to = Vec::new();
        Self::put(&mut to, start, primary, value, mark);
        to.into()
    }

    /// Appends the stored form.
    pub fn put(
        to: &mut Vec<u8>,
        start: Timestamp,
        primary: &[u8],
        value: Option<&[u8]>,
        mark: &CommitProtocolMark,
    ) {
        let bytes = value.unwrap_or_default();
        to.reserve_exact(14 + primary.len() + bytes.len());
        to.push(VERSION);
        to.put_u64(start.0);
        to.push((u8::from(value.is_none()) * TOMBSTONE) | mark.flag());
        put_bytes(to, primary);
        mark.put_payload(to);
        to.extend_from_slice(bytes);
    }

    /// Reads a stored intent without copying.
    pub fn decode(stored: Bytes) -> Result<Self, Error> {
        Self::read(stored).ok_or_else(|| damaged("an intent"))
    }

    fn read(mut from: Bytes) -> Option<Self> {
        if from.try_get_u8().ok()? != VERSION {
            return None;
        }
        let start = Timestamp(from.try_get_u64().ok()?);
        let flags = from.try_get_u8().ok()?;
        let primary = take_bytes(&mut from)?;
        let mark = CommitProtocolMark::take_payload(flags & !TOMBSTONE, &mut from)?;
        Some(Self {
            start,
            primary,
            value: (flags & TOMBSTONE == 0).then_some(from),
            mark,
        })
    }
}

impl Record {
    /// The stored form.
    pub fn encode(&self) -> Bytes {
        let mut to = Vec::with_capacity(32);
        to.push(VERSION);
        match self.outcome {
            Outcome::Committed(at) => {
                to.push(COMMITTED);
                to.put_u64(at.0);
            }
            Outcome::RolledBack => {
                to.push(ROLLED_BACK);
                to.put_u64(0);
            }
        }
        to.put_u32(u32::try_from(self.spans.len()).unwrap_or(u32::MAX));
        for span in &self.spans {
            put_bytes(&mut to, &span.start);
            put_bytes(&mut to, &span.end);
        }
        to.into()
    }

    /// Reads a stored record.
    pub fn decode(stored: Bytes) -> Result<Self, Error> {
        Self::read(stored).ok_or_else(|| damaged("a transaction record"))
    }

    fn read(mut from: Bytes) -> Option<Self> {
        if from.try_get_u8().ok()? != VERSION {
            return None;
        }
        let kind = from.try_get_u8().ok()?;
        let commit = Timestamp(from.try_get_u64().ok()?);
        let outcome = match kind {
            COMMITTED => Outcome::Committed(commit),
            ROLLED_BACK => Outcome::RolledBack,
            _ => return None,
        };
        let count = from.try_get_u32().ok()? as usize;
        let mut spans = Vec::with_capacity(count.min(from.len() / 8));
        for _ in 0..count {
            spans.push(Span {
                start: take_bytes(&mut from)?,
                end: take_bytes(&mut from)?,
            });
        }
        from.is_empty().then_some(Self { outcome, spans })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn bytes() -> impl Strategy<Value = Bytes> {
        prop::collection::vec(any::<u8>(), 0..6).prop_map(Bytes::from)
    }

    fn mark() -> impl Strategy<Value = CommitProtocolMark> {
        let others = prop::collection::vec(bytes(), 0..4);
        prop_oneof![
            Just(CommitProtocolMark::None),
            Just(CommitProtocolMark::Open),
            (any::<u64>(), others).prop_map(|(from, others)| CommitProtocolMark::Async {
                from: Timestamp(from),
                others: others.into(),
            }),
        ]
    }

    proptest! {
        #[test]
        fn intents_round_trip_and_short_ones_are_refused(
            start: u64,
            primary in bytes(),
            value in prop::option::of(bytes()),
            mark in mark(),
        ) {
            let start = Timestamp(start);
            let stored = Intent::encode(start, &primary, value.as_deref(), &mark);
            let head = stored.len() - value.as_ref().map_or(0, Bytes::len);
            for cut in 0..head {
                prop_assert!(Intent::decode(stored.slice(..cut)).is_err());
            }
            prop_assert_eq!(Intent::decode(stored).unwrap(), Intent { start, primary, value, mark });
        }

        #[test]
        fn records_round_trip_and_truncated_ones_are_refused(
            commit in prop::option::of(any::<u64>()),
            spans in prop::collection::vec((bytes(), bytes()), 0..4),
        ) {
            let outcome = commit.map_or(Outcome::RolledBack, |at| Outcome::Committed(Timestamp(at)));
            let spans = spans.into_iter().map(|(start, end)| Span { start, end }).collect();
            let record = Record { outcome, spans };
            let stored = record.encode();
            for cut in 0..stored.len() {
                prop_assert!(Record::decode(stored.slice(..cut)).is_err());
            }
            prop_assert_eq!(Record::decode(stored).unwrap(), record);
        }
    }
}
