//! [`RowCache`]: a write-through cache of recently read rows in front of an engine.
//!
//! With cold CPU caches an engine lookup costs about ten microseconds: it searches a memtable and
//! probes each table that may hold the key. A statement that changes a row looks it up three times:
//! to read it, after locking it, and at commit.
//!
//! The cache is direct-mapped: a key hashes to one slot, which keeps the most recently read row. A
//! write refills the slot only if it held that key, so rows that are never read, as on followers,
//! are not copied. While the rows have reached the limit in bytes, a further one only empties its slot.
//!
//! Invariant: a hit returns the same value as the engine. A write evicts its keys before it starts,
//! and their slots are not filled until it ends. A reader fills a slot only if no write to that
//! slot has started or ended since before its engine lookup.
//!
//! A large batch skips per-slot invalidation, which would cost a bulk load a sixth of its time. It
//! invalidates the whole cache instead, and reads bypass the cache until it ends.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::error::Error;
use crate::storage::engine::{DiskNeeds, Engine, EngineSnapshot, Space, WriteBatch};

/// The most slots; a power of two.
const SLOTS: usize = if cfg!(test) { 8 } else { 1 << 17 };
/// The maximum size of a cached row, including its key.
const ROW_BYTES_MAX: usize = 4_096;
/// The cache has a slot for each so many bytes of its limit.
const BYTES_PER_SLOT: usize = 512;
/// A batch with more changes counts as large. A batch of many clients' small commits stays below this.
const BATCH_MAX: usize = if cfg!(test) { 8 } else { 1_024 };

/// Counts large batches: those in progress in the low 32 bits, all started ones in the high 32 bits.
#[derive(Default)]
struct LargeBatches(AtomicU64);

impl LargeBatches {
    /// One started batch: the unit of the high 32 bits.
    const BEGUN: u64 = 1 << 32;

    /// The cache epoch, which changes with each large batch.
    fn epoch(&self) -> u64 {
        self.0.load(Ordering::SeqCst)
    }

    /// Whether no large batch was in progress when `epoch` was read.
    fn is_idle(epoch: u64) -> bool {
        epoch.is_multiple_of(Self::BEGUN)
    }

    /// Runs `write` as a large batch, which invalidates all cached rows.
    fn write<T>(&self, write: impl FnOnce() -> T) -> T {
        self.0.fetch_add(Self::BEGUN + 1, Ordering::SeqCst);
        let written = write();
        self.0.fetch_sub(1, Ordering::SeqCst);
        written
    }
}

/// A key and its value in one allocation.
struct Row {
    bytes: Bytes,
    key_len: usize,
    /// The cache epoch in which the row is valid.
    epoch: u64,
}

impl Row {
    fn new(key: &[u8], value: &[u8], epoch: u64) -> Option<Self> {
        let fits = key.len() + value.len() <= ROW_BYTES_MAX;
        // Copied: the value may be a slice of an SSTable block or a Raft entry, and would keep all of it in
        // memory.
        fits.then(|| Self {
            bytes: [key, value].concat().into(),
            key_len: key.len(),
            epoch,
        })
    }

    fn is_of(&self, key: &[u8]) -> bool {
        self.key_len == key.len() && self.bytes.starts_with(key)
    }

    fn value_of(&self, key: &[u8], epoch: u64) -> Option<Bytes> {
        let is_hit = self.epoch == epoch && self.is_of(key);
        is_hit.then(|| self.bytes.slice(self.key_len..))
    }
}

#[derive(Default)]
struct Slot {
    row: Option<Row>,
    /// Writes under way to keys of this slot.
    writes: u32,
    /// Counts the beginnings and ends of writes.
    stamp: u64,
}

impl Slot {
    /// Caches a row, unless a write is in progress or has started or ended since `stamp`.
    fn keep(&mut self, row: Row, stamp: u64, free_bytes: &AtomicUsize) {
        if self.stamp == stamp && self.writes == 0 {
            self.evict(free_bytes);
            let take = |free: usize| free.checked_sub(row.bytes.len());
            let taken = free_bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, take);
            self.row = taken.is_ok().then_some(row);
        }
    }

    fn evict(&mut self, free_bytes: &AtomicUsize) {
        if let Some(row) = self.row.take() {
            free_bytes.fetch_add(row.bytes.len(), Ordering::Relaxed);
        }
    }
}

/// An engine wrapper that caches the newest versions of recently read rows.
pub struct RowCache {
    engine: Arc<dyn Engine>,
    slots: Box<[Mutex<Slot>]>,
    large: LargeBatches,
    /// The bytes that further rows may take.
    free_bytes: AtomicUsize,
}

/// A write to a key that is under way. `stamp` is the slot's as the write began, and `row` is cached on
/// drop.
struct PendingWrite<'a> {
    slot: &'a Mutex<Slot>,
    free_bytes: &'a AtomicUsize,
    stamp: u64,
    row: Option<Row>,
}

impl RowCache {
    /// A cache of the largest size.
    #[cfg(test)]
    pub fn over(engine: Arc<dyn Engine>) -> Self {
        Self::within(engine, usize::MAX)
    }

    /// Wraps an engine, and keeps at most `bytes` of its rows. All writes to it must go through the cache.
    pub fn within(engine: Arc<dyn Engine>, bytes: usize) -> Self {
        let count = 1 << (bytes / BYTES_PER_SLOT).clamp(1, SLOTS).ilog2();
        let slots = std::iter::repeat_with(Mutex::default);
        Self {
            engine,
            slots: slots.take(count).collect(),
            large: LargeBatches::default(),
            free_bytes: AtomicUsize::new(bytes),
        }
    }

    fn slot(&self, key: &[u8]) -> Option<&Mutex<Slot>> {
        self.slots
            .get(crc32c::crc32c(key) as usize & (self.slots.len() - 1))
    }

    /// Evicts the keys of `batch`. Their slots cannot be filled until the result is dropped.
    fn begin<'a>(&'a self, batch: &WriteBatch) -> Vec<PendingWrite<'a>> {
        let epoch = self.large.epoch();
        let rows = batch.changes.iter();
        let rows = rows.filter(|(space, ..)| *space == Space::Newest);
        let touch = |(_, key, value): &(Space, Bytes, Option<Bytes>)| {
            let slot = self.slot(key)?;
            let (was_read, stamp) = {
                let mut slot = slot.lock();
                slot.writes += 1;
                slot.stamp += 1;
                let was_read = slot.row.as_ref().is_some_and(|row| row.is_of(key));
                if was_read {
                    slot.evict(&self.free_bytes);
                }
                (was_read, slot.stamp)
            };
            let value = value.as_ref().filter(|_| was_read);
            let row = value.and_then(|value| Row::new(key, value, epoch));
            Some(PendingWrite {
                slot,
                free_bytes: &self.free_bytes,
                stamp,
                row,
            })
        };
        rows.filter_map(touch).collect()
    }
}

impl Drop for PendingWrite<'_> {
    fn drop(&mut self) {
        let mut slot = self.slot.lock();
        slot.writes -= 1;
        if let Some(row) = self.row.take() {
            slot.keep(row, self.stamp, self.free_bytes);
        }
        slot.stamp += 1;
    }
}

impl Engine for RowCache {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, Error> {
        let epoch = self.large.epoch();
        let is_cacheable = space == Space::Newest && LargeBatches::is_idle(epoch);
        let slot = self.slot(key).filter(|_| is_cacheable);
        let Some(slot) = slot else {
            return self.engine.get(space, key);
        };
        let stamp = {
            let slot = slot.lock();
            if let Some(value) = slot.row.as_ref().and_then(|row| row.value_of(key, epoch)) {
                return Ok(Some(value));
            }
            slot.stamp
        };
        let found = self.engine.get(space, key)?;
        if let Some(row) = found.as_ref().and_then(|value| Row::new(key, value, epoch)) {
            slot.lock().keep(row, stamp, &self.free_bytes);
        }
        Ok(found)
    }

    fn snapshot(&self) -> Box<dyn EngineSnapshot> {
        self.engine.snapshot()
    }

    fn write(&self, batch: WriteBatch) -> Result<(), Error> {
        if batch.len() > BATCH_MAX {
            return self.large.write(|| self.engine.write(batch));
        }
        let mut touched = self.begin(&batch);
        let written = self.engine.write(batch);
        if written.is_err() {
            touched.iter_mut().for_each(|touched| touched.row = None);
        }
        written
    }

    fn ingest(&self, space: Space, rows: &[(Bytes, Bytes)]) -> Result<(), Error> {
        self.large.write(|| self.engine.ingest(space, rows))
    }

    fn may_stall(&self) -> bool {
        self.engine.may_stall()
    }

    fn is_behind(&self) -> bool {
        self.engine.is_behind()
    }

    fn persist(&self) -> Result<(), Error> {
        self.engine.persist()
    }

    fn flush(&self) -> Result<(), Error> {
        self.engine.flush()
    }

    /// The memory that the engine's flushed memtables still hold. Cached rows do not count.
    fn flushed_memtable_bytes(&self) -> u64 {
        self.engine.flushed_memtable_bytes()
    }

    /// Frees the engine's flushed memtables and compacted SSTables. Cached rows stay.
    fn release_stale(&self) -> Result<(), Error> {
        self.engine.release_stale()
    }

    fn release_journals(&self) -> Result<(), Error> {
        self.engine.release_journals()
    }

    fn clear_caches(&self) {
        for slot in &self.slots {
            slot.lock().evict(&self.free_bytes);
        }
        self.engine.clear_caches();
    }

    fn release_memtables(&self) -> Result<(), Error> {
        self.engine.release_memtables()
    }

    fn drop_tables(&self, space: Space, start: &[u8], end: &[u8]) -> Result<(), Error> {
        self.large
            .write(|| self.engine.drop_tables(space, start, end))
    }

    fn shrink(&self, spare_bytes: u64) -> Result<(), Error> {
        self.engine.shrink(spare_bytes)
    }

    fn disk_bytes(&self) -> u64 {
        self.engine.disk_bytes()
    }

    fn file_bytes(&self, space: Space) -> u64 {
        self.engine.file_bytes(space)
    }

    fn span_bytes(&self, space: Space, start: &[u8], end: &[u8]) -> Result<u64, Error> {
        self.engine.span_bytes(space, start, end)
    }

    fn prepare_disk(&self) -> DiskNeeds {
        self.engine.prepare_disk()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, Sender, channel};

    use super::*;
    use crate::storage::MemoryEngine;

    /// An engine that can pause a call midway.
    #[derive(Default)]
    struct PausableEngine {
        engine: MemoryEngine,
        pause: Mutex<Option<(Sender<()>, Receiver<()>)>>,
    }

    impl PausableEngine {
        /// Makes the next call signal its arrival and wait.
        fn hold(&self) -> (Receiver<()>, Sender<()>) {
            let (arrive, arrived) = channel();
            let (resume, resumed) = channel();
            *self.pause.lock() = Some((arrive, resumed));
            (arrived, resume)
        }

        fn wait_if_paused(&self) {
            let channels = self.pause.lock().take();
            if let Some((arrive, resumed)) = channels {
                arrive.send(()).unwrap();
                resumed.recv().unwrap();
            }
        }
    }

    impl Engine for PausableEngine {
        fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, Error> {
            let found = self.engine.get(space, key);
            self.wait_if_paused();
            found
        }

        fn snapshot(&self) -> Box<dyn EngineSnapshot> {
            self.engine.snapshot()
        }

        fn write(&self, batch: WriteBatch) -> Result<(), Error> {
            self.wait_if_paused();
            self.engine.write(batch)
        }

        fn persist(&self) -> Result<(), Error> {
            Ok(())
        }

        fn disk_bytes(&self) -> u64 {
            0
        }
    }

    /// Writes the key in a batch with `others` more changes.
    fn put_with(engine: &dyn Engine, value: &str, others: usize) {
        let mut batch = WriteBatch::default();
        batch.put(Space::Newest, "key", value.to_owned());
        for _ in 0..others {
            batch.put(Space::Newest, "other", value.to_owned());
        }
        engine.write(batch).unwrap();
    }

    fn put(engine: &dyn Engine, value: &str) {
        put_with(engine, value, 0);
    }

    fn get(engine: &dyn Engine) -> Bytes {
        engine.get(Space::Newest, b"key").unwrap().unwrap()
    }

    #[test]
    fn a_read_before_a_write_is_not_cached_after_it() {
        for others in [0, BATCH_MAX] {
            let pausable = Arc::new(PausableEngine::default());
            let cache = RowCache::over(Arc::clone(&pausable) as Arc<dyn Engine>);
            put(&*pausable, "old");
            std::thread::scope(|scope| {
                let (arrived, resume) = pausable.hold();
                let reader = scope.spawn(|| get(&cache));
                arrived.recv().unwrap();
                put_with(&cache, "new", others);
                resume.send(()).unwrap();
                assert_eq!(reader.join().unwrap(), "old");
            });
            assert_eq!(get(&cache), "new");
        }
    }

    #[test]
    fn a_read_during_a_write_is_not_cached_after_it() {
        // Too long to cache, so the write cannot mask a stale row left by the reader.
        let new = "new".repeat(ROW_BYTES_MAX);
        for others in [0, BATCH_MAX] {
            let pausable = Arc::new(PausableEngine::default());
            let cache = RowCache::over(Arc::clone(&pausable) as Arc<dyn Engine>);
            put(&cache, "old");
            assert_eq!(get(&cache), "old");
            std::thread::scope(|scope| {
                let (arrived, resume) = pausable.hold();
                let writer = scope.spawn(|| put_with(&cache, &new, others));
                arrived.recv().unwrap();
                assert_eq!(get(&cache), "old", "it is not written yet");
                resume.send(()).unwrap();
                writer.join().unwrap();
            });
            assert_eq!(get(&cache), new);
        }
    }

    #[test]
    fn wide_rows_stay_within_the_limit() {
        let limit = SLOTS * BYTES_PER_SLOT;
        let cache = RowCache::within(Arc::new(MemoryEngine::default()), limit);
        let held = || -> usize {
            let bytes = |slot: &Mutex<Slot>| Some(slot.lock().row.as_ref()?.bytes.len());
            cache.slots.iter().filter_map(bytes).sum()
        };
        for key in (0..20_u8).chain(0..20) {
            let mut batch = WriteBatch::default();
            batch.put(Space::Newest, vec![key], vec![key; 1_000]);
            cache.write(batch).unwrap();
            assert_eq!(cache.get(Space::Newest, &[key]).unwrap().unwrap()[0], key);
            assert_eq!(held() + cache.free_bytes.load(Ordering::Relaxed), limit);
        }
        assert!(held() > limit / 2);
        cache.clear_caches();
        assert_eq!(cache.free_bytes.load(Ordering::Relaxed), limit);
    }

    #[test]
    fn a_cached_row_needs_no_engine_read() {
        let pausable = Arc::new(PausableEngine::default());
        let cache = RowCache::over(Arc::clone(&pausable) as Arc<dyn Engine>);
        put(&cache, "read");
        assert_eq!(get(&cache), "read");
        put(&cache, "written");
        let (arrived, _resume) = pausable.hold();
        assert_eq!(get(&cache), "written");
        assert!(arrived.try_recv().is_err(), "the engine was asked");
    }
}
