//! [`AbsentKeys`]: keys that had no version when the transaction locked them.
//!
//! The locks were taken after the read timestamp, so reads of these keys find nothing, and writes replace
//! nothing. The cache only saves lookups, and may forget any key.

use std::cell::Cell;
use std::cmp::Ordering;

use crate::keys::Key;
use crate::timestamp::Timestamp;

/// Maximum number of keys.
const KEYS_MAX: usize = 32_768;
/// With more keys than this, one that arrives out of order starts the cache anew instead of being inserted. Each
/// lock request is sorted, so such a key begins the next batch of a bulk write.
const INSERTED_AMONG_MAX: usize = if cfg!(test) { 4 } else { 256 };

#[derive(Default)]
pub(in crate::txn) struct AbsentKeys {
    /// The read timestamp for which `keys` is valid.
    read: Timestamp,
    /// Sorted.
    keys: Vec<Key>,
    /// The index after the last key found. Bulk writes ask in order, so it is tried first.
    next: Cell<usize>,
}

impl AbsentKeys {
    /// The index of a key, or where it would be inserted.
    fn search(&self, key: &[u8]) -> Result<usize, usize> {
        match self.keys.last().map(|last| (**last).cmp(key)) {
            None | Some(Ordering::Less) => return Err(self.keys.len()),
            Some(Ordering::Equal) => return Ok(self.keys.len() - 1),
            Some(Ordering::Greater) => {}
        }
        match self.keys.get(self.next.get()) {
            Some(next) if next == key => Ok(self.next.get()),
            _ => self.keys.binary_search_by(|own| (**own).cmp(key)),
        }
    }

    pub(in crate::txn) fn add(&mut self, read: Timestamp, key: Key) {
        if self.read != read || self.keys.len() >= KEYS_MAX {
            self.keys.clear();
            self.read = read;
        }
        match self.search(&key) {
            Ok(_) => {}
            Err(at) if at < self.keys.len() && self.keys.len() > INSERTED_AMONG_MAX => {
                self.keys.clear();
                self.keys.push(key);
            }
            Err(at) => self.keys.insert(at, key),
        }
    }

    pub(in crate::txn) fn holds(&self, read: Timestamp, key: &[u8]) -> bool {
        let found = self.search(key).ok().filter(|_| self.read == read);
        found.inspect(|at| self.next.set(at + 1)).is_some()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_holds_the_last_key_and_only_keys_added_at_the_timestamp(
            batches in prop::collection::vec((1u64..3, prop::collection::btree_set(0u8..40, 0..9)), 1..6),
        ) {
            let (mut absent, mut added) = (AbsentKeys::default(), BTreeSet::new());
            for (read, batch) in batches {
                for key in &batch {
                    absent.add(Timestamp(read), Key::from(vec![*key]));
                    added.insert((read, *key));
                }
                for (at, key) in (1..3).flat_map(|at| (0..40).map(move |key| (at, key))) {
                    prop_assert!(!absent.holds(Timestamp(at), &[key]) || added.contains(&(at, key)));
                }
                prop_assert!(absent.keys.is_sorted_by(|a, b| a < b));
                prop_assert!(batch.last().is_none_or(|key| absent.holds(Timestamp(read), &[*key])));
            }
        }
    }
}
