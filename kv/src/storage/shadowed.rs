//! [`ShadowedVersions`]: how many overwritten entries of a memtable the scans have skipped.
//!
//! fjall keeps each write of a key in the memtable, and a scan steps over all of them: 100 rows that were
//! updated 100,000 times take as long as 100,000 rows. A flush drops those that no snapshot reads. fjall
//! does not report what a scan has skipped, so a sample of the scans counts it, and the engine flushes
//! early when the count is high.

use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use fjall::{AbstractTree, Keyspace};
use lsm_tree::{InternalValue, Memtable, MemtableId, SeqNo, ValueType};
use parking_lot::Mutex;

use crate::error::Error;
use crate::storage::engine::{Cursor, bounds};

/// One in this many scans is sampled.
const SAMPLE_EVERY: u64 = 16;
/// A scan that skips fewer entries is fast enough, and is not counted.
const SKIPPED_MIN: u64 = 512;
/// Skipping this many entries takes about a second, which is more than a flush costs.
const SKIPPED_PER_FLUSH: u64 = 2_000_000;
/// 2^64 divided by the golden ratio. Its multiples have no period that a workload could share.
const GOLDEN_RATIO: u64 = 0x9E37_79B9_7F4A_7C15;

/// The count for one keyspace.
#[derive(Default)]
pub(super) struct ShadowedVersions {
    /// Advances by [`GOLDEN_RATIO`] per scan, wrapping; a scan that finds it small is sampled.
    phase: AtomicU64,
    /// A memtable, and an estimate of the entries that all scans have skipped in it.
    skipped: Mutex<(MemtableId, u64)>,
}

impl ShadowedVersions {
    /// Whether scans have lost more time in the active memtable than its flush takes.
    pub(super) fn is_worth_a_flush(&self, space: &Keyspace) -> bool {
        let (memtable, skipped) = *self.skipped.lock();
        skipped >= SKIPPED_PER_FLUSH && memtable == space.tree.active_memtable().id()
    }

    /// Wraps the cursor of a scan from `start` to `end` in a counting one, if the scan is sampled.
    pub(super) fn sample(
        self: &Arc<Self>,
        rows: Box<dyn Cursor>,
        space: &Keyspace,
        (start, end): (&[u8], &[u8]),
        reverse: bool,
    ) -> Box<dyn Cursor> {
        if self.phase.fetch_add(GOLDEN_RATIO, Ordering::Relaxed) > u64::MAX / SAMPLE_EVERY {
            return rows;
        }
        // lsm-tree panics on a key that is empty or too long.
        let (Bound::Included(start @ [_, ..]), Bound::Excluded(end)) = bounds(start, end) else {
            return rows;
        };
        Box::new(CountingCursor {
            rows,
            shadowed: Arc::clone(self),
            memtable: space.tree.active_memtable(),
            start: start.to_vec(),
            end: end.to_vec(),
            reverse,
            last_key: Vec::new(),
            has_ended: false,
        })
    }

    fn add(&self, memtable: MemtableId, entries: u64) {
        let (newest, skipped) = &mut *self.skipped.lock();
        if memtable > *newest {
            (*newest, *skipped) = (memtable, 0);
        }
        if memtable == *newest {
            *skipped += entries * SAMPLE_EVERY;
        }
    }
}

/// A cursor that, when dropped, counts the overwritten entries in the span that it has scanned.
struct CountingCursor {
    rows: Box<dyn Cursor>,
    shadowed: Arc<ShadowedVersions>,
    memtable: Arc<Memtable>,
    start: Vec<u8>,
    end: Vec<u8>,
    reverse: bool,
    /// Where the reader has stopped; empty before the first row.
    last_key: Vec<u8>,
    has_ended: bool,
}

impl Cursor for CountingCursor {
    fn next(&mut self) -> Result<Option<(Bytes, Bytes)>, Error> {
        let row = self.rows.next()?;
        match &row {
            Some((key, _)) => key.as_ref().clone_into(&mut self.last_key),
            None => self.has_ended = true,
        }
        Ok(row)
    }

    fn for_each(&mut self, visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) -> Result<bool, Error> {
        let has_more = self.rows.for_each(&mut |key, value| {
            let continues = visit(key, value);
            if !continues {
                key.clone_into(&mut self.last_key);
            }
            continues
        })?;
        self.has_ended = !has_more;
        Ok(has_more)
    }
}

impl Drop for CountingCursor {
    fn drop(&mut self) {
        let (start, end) = match (self.has_ended, self.reverse) {
            (true, _) => (&self.start, &self.end),
            _ if self.last_key.is_empty() => return,
            (false, true) => (&self.last_key, &self.end),
            (false, false) => {
                self.last_key.push(0);
                (&self.start, &self.last_key)
            }
        };
        let entries = count_shadowed(&self.memtable, start, end);
        if entries >= SKIPPED_MIN {
            self.shadowed.add(self.memtable.id(), entries);
        }
    }
}

/// Counts the entries from `start` to `end` that have a newer entry for the same key.
fn count_shadowed(memtable: &Memtable, start: &[u8], end: &[u8]) -> u64 {
    let first = InternalValue::from_components(start, &[][..], SeqNo::MAX, ValueType::Value).key;
    let entries = memtable.items.range(first..);
    let (mut previous, mut count) = (None, 0);
    for entry in entries.take_while(|entry| *entry.key().user_key < *end) {
        let before = previous.replace(entry.clone());
        let is_shadowed =
            before.is_some_and(|before| before.key().user_key == entry.key().user_key);
        count += u64::from(is_shadowed);
    }
    count
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::shell::wait_for;
    use crate::storage::{Engine, FjallConfig, FjallEngine, Space, WriteBatch};

    const UPDATES: u64 = 20_000;

    /// Reads the first `rows` of keys 1 to 3, often enough for a flush if the updates of key 2 are skipped.
    fn scan_often(engine: &FjallEngine, rows: usize, reverse: bool) {
        for _ in 0..2 * SKIPPED_PER_FLUSH / UPDATES {
            let mut cursor = engine.snapshot().scan(Space::Newest, &[1], &[4], reverse);
            let mut left = rows;
            let mut visit = |_: &[u8], _: &[u8]| {
                left -= 1;
                left > 0
            };
            cursor.for_each(&mut visit).unwrap();
        }
    }

    #[test]
    fn a_memtable_is_flushed_once_scans_have_skipped_many_updates_in_it() {
        for (rows, reverse) in [(2, false), (2, true), (usize::MAX, false)] {
            let directory = tempfile::tempdir().unwrap();
            let engine = FjallEngine::open(directory.path(), FjallConfig::default()).unwrap();
            let updates = (1..=UPDATES).map(|value| (2, value));
            for (key, value) in updates.chain([(1, 0), (3, 0)]) {
                let mut batch = WriteBatch::default();
                batch.put(Space::Newest, vec![key], value.to_be_bytes().to_vec());
                engine.write(batch).unwrap();
            }
            scan_often(&engine, 1, reverse);
            assert!(!engine.flush_shadowed().unwrap(), "stopped before key 2");
            scan_often(&engine, rows, reverse);
            assert!(engine.flush_shadowed().unwrap());
            assert!(!engine.flush_shadowed().unwrap(), "a new memtable");
            let bytes = || engine.file_bytes(Space::Newest);
            assert!(wait_for(Duration::from_secs(60), || bytes() > 0));
            assert!(bytes() < UPDATES, "the file has old values: {}", bytes());
            let newest = engine.get(Space::Newest, &[2]).unwrap().unwrap();
            assert_eq!(newest, UPDATES.to_be_bytes().to_vec());
        }
    }
}
