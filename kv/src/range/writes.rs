//! [`Writes`]: a transaction's writes, sorted by key.
//!
//! A bulk load produces, merges and commits its rows in key order, so they stay in one array and never enter a
//! search tree.
//!
//! Invariant: the keys ascend strictly.

use std::ops::Bound;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::timestamp::Timestamp;

/// A buffered write.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WriteEntry {
    /// The new value, `None` to delete.
    pub value: Option<Bytes>,
    /// The transaction's read timestamp at the time of the write; a newer version is a conflict.
    pub base: Timestamp,
    /// The transaction saw, at or after `base`, that the key had neither a version nor a tombstone.
    pub is_new_key: bool,
}

impl WriteEntry {
    /// Makes this write replace an earlier one of its key. It takes over the older `base`, since the earlier
    /// write depended on that read.
    pub(crate) fn supersede(&mut self, earlier: &Self) {
        self.base = self.base.min(earlier.base);
        self.is_new_key &= earlier.is_new_key;
    }
}

/// Makes room for `more` items, growing fourfold. A load's arrays would otherwise be copied to fresh pages twice as
/// often, and pages that stay unused cost nothing.
pub(crate) fn reserve_generously<T>(items: &mut Vec<T>, more: usize) {
    if items.capacity() - items.len() < more {
        items.reserve_exact(more.max(3 * items.len()));
    }
}

/// Writes in key order, one for each key. Between nodes it has the encoding of a map.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Writes(Vec<(Bytes, WriteEntry)>);

impl Writes {
    /// Takes writes whose keys ascend strictly.
    pub(crate) fn from_sorted(writes: Vec<(Bytes, WriteEntry)>) -> Self {
        debug_assert!(
            writes.is_sorted_by(|(a, _), (b, _)| a < b),
            "Invariant: the keys ascend strictly"
        );
        Self(writes)
    }

    /// Bytes of storage for the intents that name `primary`, and for the versions that they become.
    pub(crate) fn intent_bytes(&self, primary: &[u8]) -> u64 {
        let bytes = |(key, write): (&Bytes, &WriteEntry)| {
            let value = write.value.as_ref().map_or(0, Bytes::len);
            (2 * (key.len() + value) + primary.len()) as u64
        };
        self.iter().map(bytes).sum()
    }

    /// Takes writes in the order in which they were made.
    pub(crate) fn from_unsorted(mut writes: Vec<(Bytes, WriteEntry)>) -> Self {
        if !writes.is_sorted_by(|(a, _), (b, _)| a < b) {
            writes.sort_by(|(a, _), (b, _)| a.cmp(b));
            writes.dedup_by(|(key, later), (kept_key, kept)| {
                let is_same = key == kept_key;
                if is_same {
                    std::mem::swap(later, kept);
                    kept.supersede(later);
                }
                is_same
            });
        }
        Self(writes)
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn as_slice(&self) -> &[(Bytes, WriteEntry)] {
        &self.0
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (&Bytes, &WriteEntry)> {
        self.0.iter().map(|(key, write)| (key, write))
    }

    pub(crate) fn keys(&self) -> impl ExactSizeIterator<Item = &Bytes> {
        self.0.iter().map(|(key, _)| key)
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &WriteEntry> {
        self.0.iter().map(|(_, write)| write)
    }

    pub(crate) fn first_key(&self) -> Option<&Bytes> {
        self.0.first().map(|(key, _)| key)
    }

    pub(crate) fn last_key(&self) -> Option<&Bytes> {
        self.0.last().map(|(key, _)| key)
    }

    /// The write of a key. Keys often arrive in ascending order, so one beyond the last skips the search.
    pub(crate) fn get(&self, key: &[u8]) -> Option<&WriteEntry> {
        self.last_key().filter(|last| key <= &last[..])?;
        let at = self.0.binary_search_by(|(own, _)| own[..].cmp(key)).ok()?;
        self.0.get(at).map(|(_, write)| write)
    }

    /// Replaces the timestamp from which a written key is checked.
    pub(crate) fn set_base(&mut self, key: &[u8], base: Timestamp) {
        let at = self.0.binary_search_by(|(own, _)| own[..].cmp(key));
        if let Some((_, write)) = at.ok().and_then(|at| self.0.get_mut(at)) {
            write.base = base;
        }
    }

    pub(crate) fn contains_key(&self, key: &[u8]) -> bool {
        self.get(key).is_some()
    }

    /// The writes between two keys.
    pub(crate) fn between(&self, from: Bound<&Bytes>, to: Bound<&Bytes>) -> &[(Bytes, WriteEntry)] {
        let below = |bound: &Bytes| self.0.partition_point(|(key, _)| key < bound);
        let up_to = |bound: &Bytes| match self.last_key() {
            Some(last) if bound < last => self.0.partition_point(|(key, _)| key <= bound),
            _ => self.len(),
        };
        let start = match from {
            Bound::Included(from) => below(from),
            Bound::Excluded(from) => up_to(from),
            Bound::Unbounded => 0,
        };
        let end = match to {
            Bound::Included(to) => up_to(to),
            Bound::Excluded(to) if self.last_key().is_some_and(|last| to <= last) => below(to),
            Bound::Excluded(_) | Bound::Unbounded => self.len(),
        };
        self.0.get(start..end).unwrap_or_default()
    }

    /// Whether all keys of `other` follow all of these.
    pub(crate) fn precedes(&self, other: &Self) -> bool {
        let ends = self.last_key().zip(other.first_key());
        ends.is_none_or(|(last, first)| last < first)
    }

    /// Adds writes that were made later. Those of these writes that precede all of `later` are not moved.
    pub(crate) fn merge(&mut self, later: Self) {
        let Some(first) = later.first_key() else {
            return;
        };
        let kept = self.0.partition_point(|(key, _)| key < first);
        let mut earlier = self.0.split_off(kept).into_iter().peekable();
        match earlier.len() {
            0 => reserve_generously(&mut self.0, later.len()),
            moved => self.0.reserve(moved + later.len()),
        }
        for (key, mut write) in later.0 {
            while let Some(before) = earlier.next_if(|(own, _)| *own <= key) {
                match before.0 == key {
                    true => write.supersede(&before.1),
                    false => self.0.push(before),
                }
            }
            self.0.push((key, write));
        }
        self.0.extend(earlier);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    fn key(n: u8) -> Bytes {
        Bytes::from(vec![n])
    }

    fn writes() -> impl Strategy<Value = Vec<(Bytes, WriteEntry)>> {
        let write = (0u8..12, any::<u8>(), 1u64..9, any::<bool>());
        let write = write.prop_map(|(n, value, base, is_new_key)| {
            let write = WriteEntry {
                value: Some(key(value)),
                base: Timestamp(base),
                is_new_key,
            };
            (key(n), write)
        });
        prop::collection::vec(write, 0..10)
    }

    proptest! {
        #[test]
        fn merged_writes_match_a_map_and_are_encoded_like_it(
            earlier in writes(),
            later in writes(),
            (from, to) in (0u8..6, 6u8..13),
        ) {
            let mut model: BTreeMap<Bytes, WriteEntry> = BTreeMap::new();
            for (key, write) in earlier.iter().chain(&later) {
                let kept = model.entry(key.clone()).or_insert_with(|| write.clone());
                kept.value = write.value.clone();
                kept.base = kept.base.min(write.base);
                kept.is_new_key &= write.is_new_key;
            }
            let mut merged = Writes::from_unsorted(earlier);
            merged.merge(Writes::from_unsorted(later));
            prop_assert_eq!(postcard::to_vec(&merged).unwrap(), postcard::to_vec(&model).unwrap());
            for n in 0..13 {
                prop_assert_eq!(merged.get(&key(n)), model.get(&key(n)));
            }
            let (from, to) = (key(from), key(to));
            for from in [Bound::Included(&from), Bound::Excluded(&from), Bound::Unbounded] {
                for to in [Bound::Included(&to), Bound::Excluded(&to), Bound::Unbounded] {
                    let found = merged.between(from, to).iter().map(|(key, _)| key);
                    prop_assert!(found.eq(model.range::<Bytes, _>((from, to)).map(|(key, _)| key)));
                }
            }
        }
    }
}
