//! The rows that hold claims, the command that changes them, and [`Claims`], their index in a replica.
//!
//! ```text
//! command = count (4) ‖ { length (4) ‖ key of the row ‖ length (4) ‖ value }     an empty value removes the row
//! value   = version (1) ‖ `ClaimRow` in postcard
//! ```
//!
//! A row ([`meta::claim_row`]) is stored at the first key that its range had then, and claims nothing below that key. So
//! it follows its keys through merges and snapshots. A split copies it to the new range, and leaves the original whole.
//!
//! Invariant: each claimed key has a row in the range that holds the key. The index has a row from before the latches
//! of its request end.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::{Buf, Bytes};
use parking_lot::RwLock;
#[cfg(test)]
use pontoon_raft::invariant::{Violation, ensure};
use serde::{Deserialize, Serialize};

use super::ClaimSet;
use crate::error::Error;
use crate::keys::{self, Malformed, Span, meta};
use crate::range::command::{put_bytes, put_len, take_bytes};
use crate::storage::{Engine, Space, WriteBatch};
use crate::timestamp::Timestamp;

/// The version of the storage format.
const VERSION: u8 = 1;

/// The value of a row.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct ClaimRow {
    /// The prepared transaction.
    pub(super) id: Timestamp,
    /// Tells the requests of one transaction apart, so that a late one replaces no other.
    pub(super) number: u32,
    pub(super) set: ClaimSet,
}

/// Rows to write or, with an empty value, to remove.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClaimRows(pub(crate) Vec<(Bytes, Bytes)>);

impl ClaimRow {
    /// Writes it in the range that starts at `first_key`.
    pub(super) fn put_at(&self, first_key: &[u8]) -> Result<ClaimRows, Error> {
        let key = meta::claim_row(first_key, self.id, self.number);
        let mut value = vec![VERSION];
        postcard::to_extend(self, &mut value).map_err(|_| Malformed)?;
        Ok(ClaimRows(vec![(key.into(), value.into())]))
    }

    fn decode(stored: &[u8]) -> Result<Self, Malformed> {
        let row = stored.strip_prefix(&[VERSION]).ok_or(Malformed)?;
        postcard::from_bytes(row).map_err(|_| Malformed)
    }
}

impl ClaimRows {
    pub(in crate::range) fn put(&self, to: &mut Vec<u8>) {
        put_len(to, self.0.len());
        for (key, value) in &self.0 {
            put_bytes(to, key);
            put_bytes(to, value);
        }
    }

    pub(in crate::range) fn take(from: &mut Bytes) -> Option<Self> {
        let rows = (0..from.try_get_u32().ok()?).map(|_| take_bytes(from).zip(take_bytes(from)));
        rows.collect::<Option<_>>().map(Self)
    }

    pub(in crate::range) fn stage(&self, batch: &mut WriteBatch) {
        for (key, value) in &self.0 {
            match value.is_empty() {
                true => batch.remove(Space::Meta, key.clone()),
                false => batch.put(Space::Meta, key.clone(), value.clone()),
            }
        }
    }
}

/// The stored rows of a span, by their keys.
fn read_rows(engine: &dyn Engine, span: &Span) -> Result<BTreeMap<Bytes, ClaimRow>, Error> {
    let (from, to) = (meta::claim_bound(&span.start), meta::claim_bound(&span.end));
    let mut rows = engine.snapshot().scan(Space::Meta, &from, &to, false);
    let mut found = BTreeMap::new();
    while let Some((key, stored)) = rows.next()? {
        found.insert(Bytes::copy_from_slice(&key), ClaimRow::decode(&stored)?);
    }
    Ok(found)
}

/// Copies the rows of `left` that reach into `right`, for a split between the two. A change of claims is applied alone,
/// so the store has all of them.
pub(crate) fn stage_split(
    engine: &dyn Engine,
    [left, right]: [&Span; 2],
    batch: &mut WriteBatch,
) -> Result<(), Error> {
    // Not only up to the end of `right`, so that all copies of a row at one key are equal.
    let upper = Span {
        start: right.start.clone(),
        end: keys::END.into(),
    };
    for mut row in read_rows(engine, left)?.into_values() {
        if (row.set.first_from(&right.start)).is_some_and(|first| first < right.end) {
            row.set = row.set.within(&upper);
            row.put_at(&right.start)?.stage(batch);
        }
    }
    Ok(())
}

/// The claims in a range.
#[derive(Default)]
pub(crate) struct Claims {
    rows: RwLock<BTreeMap<Bytes, ClaimRow>>,
    /// Whether there are rows, to skip the lock otherwise.
    is_any: AtomicBool,
}

impl Claims {
    /// Replaces the index by the stored rows of a span.
    pub(crate) fn load(&self, engine: &dyn Engine, span: &Span) -> Result<(), Error> {
        let (found, mut rows) = (read_rows(engine, span)?, self.rows.write());
        *rows = found;
        self.is_any.store(!rows.is_empty(), Ordering::SeqCst);
        Ok(())
    }

    /// Follows a change that is in the store by now.
    pub(in crate::range) fn publish(&self, change: &ClaimRows) -> Result<(), Error> {
        let mut rows = self.rows.write();
        for (key, value) in &change.0 {
            match value.is_empty() {
                true => rows.remove(key),
                false => rows.insert(Bytes::copy_from_slice(key), ClaimRow::decode(value)?),
            };
        }
        self.is_any.store(!rows.is_empty(), Ordering::SeqCst);
        Ok(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        !self.is_any.load(Ordering::SeqCst)
    }

    /// The transactions that have claims.
    pub(crate) fn ids(&self) -> BTreeSet<Timestamp> {
        self.rows.read().values().map(|row| row.id).collect()
    }

    /// A transaction with a row for which `conflicts` holds.
    pub(super) fn find(&self, conflicts: impl Fn(&ClaimRow) -> bool) -> Option<Timestamp> {
        if self.is_empty() {
            return None;
        }
        let rows = self.rows.read();
        rows.values().find(|row| conflicts(row)).map(|row| row.id)
    }

    /// Removes all rows of a transaction.
    pub(super) fn removal_of(&self, id: Timestamp) -> ClaimRows {
        let rows = self.rows.read();
        let own = rows.iter().filter(|(_, row)| row.id == id);
        ClaimRows(own.map(|(key, _)| (key.clone(), Bytes::new())).collect())
    }

    /// Verifies that the index is that of the store.
    #[cfg(test)]
    pub(crate) fn check(&self, engine: &dyn Engine, span: &Span) -> Result<(), Violation> {
        let stored = read_rows(engine, span).map_err(|_| Violation("the store is readable"))?;
        ensure(
            stored == *self.rows.read() && stored.is_empty() == self.is_empty(),
            "the claims in memory are the stored ones",
        )
    }
}
