//! [`Capture`]: a span of a replica at one log position, and the digest by which replicas compare it.
//!
//! Invariant: sound replicas that have applied the same entries have the same digest. So the digest leaves out what
//! each of them changes on its own:
//!
//! * the versions that garbage collection may have removed, and its markers;
//! * the commit timestamp of a load that is not resolved here, which a store may know from another range.

use std::collections::BTreeSet;

use bytes::{Buf, Bytes};
use xxhash_rust::xxh3::Xxh3Default;

use crate::error::Error;
use crate::keys::{self, Malformed, Span, after, meta};
use crate::mvcc::{Header, decode_history_key, history_bound};
use crate::range::contents::snapshot::spaces;
use crate::range::state::RangeState;
use crate::storage::{EngineSnapshot, Space};
use crate::timestamp::Timestamp;

/// A view of a replica. It keeps old memtables and tables from being freed, so it must not last.
pub(crate) struct Capture {
    snapshot: Box<dyn EngineSnapshot>,
    span: Span,
    /// The bounds of the whole range.
    bounds: Span,
    safe_point: Timestamp,
    /// The history of these keys is collected ahead of the safe point.
    notifications: Span,
}

/// Sums up rows, each with its length.
struct RowHasher(Xxh3Default);

impl RowHasher {
    fn add(&mut self, tag: u8, key: &[u8], value: &[u8]) {
        let lengths = (key.len() as u128) << 72 | (value.len() as u128) << 8 | u128::from(tag);
        self.0.update(&lengths.to_le_bytes());
        self.0.update(key);
        self.0.update(value);
    }
}

impl Capture {
    /// Captures `span` of a replica. No entry may be applied meanwhile.
    pub(crate) fn take(state: &RangeState, span: Span) -> Self {
        Self {
            snapshot: state.engine.snapshot(),
            span,
            bounds: state.descriptor().span,
            safe_point: state.safe_point(),
            notifications: keys::notification_span(),
        }
    }

    pub(crate) fn span(&self) -> &Span {
        &self.span
    }

    /// Reads the span. Blocks on the disk.
    pub(crate) fn digest(&self) -> Result<u128, Error> {
        let (mut hasher, loads) = (RowHasher(Xxh3Default::new()), self.unresolved_loads()?);
        // The last key that has had an entry in `history` at or below the safe point.
        let mut last_key = Vec::new();
        for (space, tag, from, to) in spaces(&self.span) {
            let mut rows = self.snapshot.scan(space, &from, &to, false);
            while let Some((key, stored)) = rows.next()? {
                match (space, Header::decode(&stored)) {
                    (Space::Newest, Ok(header)) => {
                        if loads.contains(&header.start) {
                            hasher.add(tag, &key, Header::value_of(&stored));
                        } else if !header.tombstone || header.commit > self.safe_point_of(&key) {
                            hasher.add(tag, &key, &stored);
                        }
                    }
                    (Space::History, Ok(header))
                        if !self.is_readable(&key, header, &mut last_key)? => {}
                    _ => hasher.add(tag, &key, &stored),
                }
            }
        }
        Ok(hasher.0.digest128())
    }

    fn safe_point_of(&self, key: &[u8]) -> Timestamp {
        match self.notifications.contains(key) {
            true => Timestamp::MAX,
            false => self.safe_point,
        }
    }

    /// Whether an entry of `history` is a version that every replica keeps. The entries of a key come newest first.
    fn is_readable(
        &self,
        history_key: &[u8],
        header: Header,
        last_key: &mut Vec<u8>,
    ) -> Result<bool, Error> {
        let (key, commit) = decode_history_key(history_key)?;
        let safe_point = self.safe_point_of(&key);
        if commit > safe_point {
            return Ok(!header.is_gc_marker);
        }
        if *last_key == key {
            return Ok(false);
        }
        // A read at the safe point finds this version, unless it finds the newest.
        let newest = self.snapshot.get(Space::Newest, &key)?;
        let newest = newest.and_then(|newest| Header::decode(&newest).ok());
        *last_key = key;
        Ok(!header.tombstone && newest.is_some_and(|newest| newest.commit > safe_point))
    }

    /// The start timestamps of the loads that have runs in the range.
    fn unresolved_loads(&self) -> Result<BTreeSet<Timestamp>, Error> {
        let (from, to) = (
            meta::loaded_run(&self.bounds.start),
            meta::loaded_run(&self.bounds.end),
        );
        let mut runs = self.snapshot.scan(Space::Meta, &from, &to, false);
        let mut starts = BTreeSet::new();
        while let Some((_, mut run)) = runs.next()? {
            starts.insert(Timestamp(run.try_get_u64().map_err(|_| Malformed)?));
        }
        Ok(starts)
    }
}

/// Shortens `span` to about `bytes_max` bytes each of rows, history and intents. It keeps at least one key. Blocks
/// on the disk.
pub(crate) fn first_piece(
    snapshot: &dyn EngineSnapshot,
    mut span: Span,
    bytes_max: usize,
) -> Result<Span, Error> {
    for space in [Space::Newest, Space::History, Space::Intents] {
        let bound = |key: &[u8]| match space {
            Space::History => history_bound(key),
            Space::Intents => meta::intent(key),
            _ => key.to_vec(),
        };
        let (mut bytes, mut last) = (0, None);
        let mut rows = snapshot.scan(space, &bound(&span.start), &bound(&span.end), false);
        rows.for_each(&mut |key, value| {
            bytes += key.len() + value.len();
            last = (bytes >= bytes_max).then(|| Bytes::copy_from_slice(key));
            last.is_none()
        })?;
        let last = match (space, last) {
            (_, None) => continue,
            (Space::History, Some(key)) => decode_history_key(&key)?.0.into(),
            (Space::Intents, Some(key)) => meta::user_key_of_intent(&key),
            (_, Some(key)) => key,
        };
        span.end = span.end.min(after(&last));
    }
    Ok(span)
}
