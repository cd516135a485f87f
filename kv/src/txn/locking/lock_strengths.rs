//! [`LockStrengths`]: the strengths in which a transaction has locked its rows, so that the rollback to a savepoint
//! also takes back the upgrade of a lock that precedes it.
//!
//! Invariant: a lock is weakened only to the union of all its strengths before the savepoint.

use std::collections::BTreeMap;

use crate::concurrency::LockStrength;
use crate::keys::Key;

/// A transaction that locks more rows keeps its upgrades until its end.
const LISTED_MAX: usize = 16_384;

#[derive(Default)]
pub(in crate::txn) struct LockStrengths {
    /// In order of acquisition, with repetitions.
    taken: Vec<(Key, LockStrength)>,
    has_overflowed: bool,
    /// `taken` lacks a lock that no write or foreign key accounts for.
    lacks_explicit_lock: bool,
    /// The strengths that a rollback has returned to, until the leaders are told.
    weakened: BTreeMap<Key, LockStrength>,
}

impl LockStrengths {
    pub(in crate::txn) fn note<'a>(
        &mut self,
        keys: impl ExactSizeIterator<Item = &'a Key>,
        strength: LockStrength,
    ) {
        self.has_overflowed |= self.taken.len() + keys.len() > LISTED_MAX;
        if !self.has_overflowed {
            self.taken.extend(keys.map(|key| (key.clone(), strength)));
        } else if matches!(strength, LockStrength::Share | LockStrength::Exclusive) {
            self.lacks_explicit_lock = true;
        }
    }

    /// The locks, with repetitions; `None` if one of `FOR UPDATE` or `FOR SHARE` is missing.
    pub(in crate::txn) fn listed(&self) -> Option<&[(Key, LockStrength)]> {
        (!self.lacks_explicit_lock).then_some(&self.taken)
    }

    /// The position for [`Self::roll_back_to`].
    pub(in crate::txn) fn count(&self) -> usize {
        self.taken.len()
    }

    /// Gives up what the locks after the first `count` have added to those.
    pub(in crate::txn) fn roll_back_to(&mut self, count: usize) {
        if self.has_overflowed || count >= self.taken.len() {
            return;
        }
        let mut later = BTreeMap::new();
        for (key, strength) in self.taken.drain(count..) {
            let union = later.entry(key).or_insert(strength);
            *union = union.union(strength);
        }
        let mut earlier = BTreeMap::new();
        for (key, strength) in self.taken.iter().filter(|(key, _)| later.contains_key(key)) {
            let union = earlier.entry(key.clone()).or_insert(*strength);
            *union = union.union(*strength);
        }
        earlier.retain(|key, kept| {
            later
                .get(key)
                .is_some_and(|added| kept.union(*added) != *kept)
        });
        self.weakened.extend(earlier);
    }

    pub(in crate::txn) fn has_weakened(&self) -> bool {
        !self.weakened.is_empty()
    }

    pub(in crate::txn) fn take_weakened(&mut self) -> BTreeMap<Key, LockStrength> {
        std::mem::take(&mut self.weakened)
    }
}
