//! [`CompressedLocks`]: compressed row locks, at a few bytes per row.
//!
//! A statement that changes millions of rows locks them all. Uncontended rows are locked in runs: batches
//! that store their bounds and a hash per key. A request for such a row that the requester does not hold yet
//! converts it into a regular lock with a wait queue ([`CompressedLocks::decompress_row`]). A hash collision,
//! one pair of keys in four billion, causes only an unnecessary wait.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::concurrency::LockStrength;
use crate::concurrency::locks::Owner;
use crate::timestamp::Timestamp;

/// Minimum number of rows in a run.
pub(crate) const RUN_MIN: usize = if cfg!(test) { 2 } else { 1_024 };

/// The overlapping runs in which a new run looks for its rows.
const SEARCHED_RUNS_MAX: usize = 8;

/// Rows of one transaction that were locked at once.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct LockRun {
    strength: LockStrength,
    first: Bytes,
    last: Bytes,
    /// Hashes of the keys, sorted.
    hashes: Vec<u32>,
}

fn hash(key: &[u8]) -> u32 {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    (hasher.finish() >> 32) as u32
}

impl LockRun {
    fn has(&self, key: &Bytes) -> bool {
        self.first <= *key && *key <= self.last && self.hashes.binary_search(&hash(key)).is_ok()
    }
}

/// The compressed locks of one transaction.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct OwnerRuns {
    owner: Owner,
    key_runs: Vec<LockRun>,
    /// Rows whose locks have been converted to regular ones. Their hashes stay in the runs.
    decompressed: Vec<Bytes>,
}

impl OwnerRuns {
    fn strength(&self, key: &Bytes) -> Option<LockStrength> {
        let containing = self.key_runs.iter().filter(|key_run| key_run.has(key));
        containing.map(|key_run| key_run.strength).max()
    }
}

/// The compressed locks of a range, by the start timestamp of the owning transaction.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct CompressedLocks(BTreeMap<Timestamp, OwnerRuns>);

impl CompressedLocks {
    /// Whether there are no compressed locks.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The owning transactions.
    pub(super) fn owners(&self) -> impl Iterator<Item = Owner> {
        self.0.values().map(|runs| runs.owner)
    }

    /// The strength of a transaction's compressed lock on a row.
    pub(super) fn held_by(&self, txn: Timestamp, key: &Bytes) -> Option<LockStrength> {
        self.0.get(&txn)?.strength(key)
    }

    /// Length of the prefix of the sorted `keys` that no transaction other than `txn` holds.
    pub(super) fn free_prefix_len(&self, txn: Timestamp, keys: &[Bytes]) -> usize {
        let others = self.0.iter().filter(|(other, _)| **other != txn);
        let first_held = |key_run: &LockRun| {
            let from = keys.partition_point(|key| *key < key_run.first);
            let within = keys
                .iter()
                .skip(from)
                .take_while(|key| **key <= key_run.last);
            within
                .map(|key| key_run.has(key))
                .position(|is_held| is_held)
                .map(|at| from + at)
        };
        let key_runs = others.flat_map(|(_, runs)| &runs.key_runs);
        key_runs.filter_map(first_held).min().unwrap_or(keys.len())
    }

    /// Adds a run of sorted `keys`, unless the transaction's recent runs hold them all.
    pub(super) fn add(&mut self, owner: Owner, strength: LockStrength, keys: &[Bytes]) {
        let (Some(first), Some(last)) = (keys.first(), keys.last()) else {
            return;
        };
        let runs = self.0.entry(owner.txn).or_insert_with(|| OwnerRuns {
            owner,
            key_runs: Vec::new(),
            decompressed: Vec::new(),
        });
        // A search of all runs would make a long statement quadratic. A repeated run costs only memory.
        let recent = runs
            .key_runs
            .iter()
            .rev()
            .filter(|run| run.strength >= strength && run.first <= *last && *first <= run.last);
        let recent = Vec::from_iter(recent.take(SEARCHED_RUNS_MAX));
        if keys.iter().all(|key| recent.iter().any(|run| run.has(key))) {
            return;
        }
        let mut hashes: Vec<u32> = keys.iter().map(|key| hash(key)).collect();
        hashes.sort_unstable();
        runs.key_runs.push(LockRun {
            strength,
            first: Bytes::copy_from_slice(first),
            last: Bytes::copy_from_slice(last),
            hashes,
        });
    }

    /// Returns the holders of a row and records its conversion to a regular lock.
    pub(super) fn decompress_row(&mut self, key: &Bytes) -> Vec<(Owner, LockStrength)> {
        let mut holders = Vec::new();
        for runs in self.0.values_mut() {
            if let Some(strength) = runs.strength(key) {
                runs.decompressed.push(key.clone());
                holders.push((runs.owner, strength));
            }
        }
        holders
    }

    /// Removes a transaction's runs; returns the rows that were converted to regular locks.
    pub(super) fn remove(&mut self, txn: Timestamp) -> Vec<Bytes> {
        self.0
            .remove(&txn)
            .map_or_else(Vec::new, |runs| runs.decompressed)
    }

    /// The runs that may contain rows at or above `key`.
    pub(super) fn clone_from_key(&self, key: &[u8]) -> Self {
        let mut found = self.clone();
        for runs in found.0.values_mut() {
            runs.key_runs.retain(|key_run| &key_run.last[..] >= key);
            runs.decompressed.retain(|row| &row[..] >= key);
        }
        found.0.retain(|_, runs| !runs.key_runs.is_empty());
        found
    }
}

#[cfg(test)]
mod tests {
    /// Locks move between nodes of different releases, and the standard library may change its hash.
    #[test]
    fn a_key_has_the_hash_of_earlier_releases() {
        assert_eq!(super::hash(b"some key of a row"), 3_120_633_684);
    }
}
