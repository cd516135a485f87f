//! The contract of a storage engine.

use std::ops::Bound;

use bytes::Bytes;

use crate::error::Error;
use crate::keys::ENGINE_KEY_BYTES_MAX;

/// Bytes of rows below which [`Engine::ingest`] is no cheaper than a batch, since a table file takes several syncs.
pub(crate) const INGESTED_BYTES_MIN: usize = if cfg!(test) { 4 << 10 } else { 4 << 20 };

/// A keyspace of the engine.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Space {
    /// Newest versions of user keys.
    Newest,
    /// Older versions.
    History,
    /// The store's own metadata.
    Meta,
    /// Intents. A large transaction writes them in key order. With no other keys among them their tables do
    /// not overlap, so compaction moves those instead of rewriting them.
    Intents,
}

impl Space {
    /// Every keyspace.
    pub const ALL: [Self; 4] = [Self::Newest, Self::History, Self::Meta, Self::Intents];
}

/// Changes that are written atomically.
#[derive(Clone, Debug, Default)]
pub struct WriteBatch {
    /// In order; of two changes of one key the later wins. A value of `None` removes the key.
    pub(crate) changes: Vec<(Space, Bytes, Option<Bytes>)>,
}

impl WriteBatch {
    /// A batch that sets keys of one keyspace.
    pub(super) fn of_rows(space: Space, rows: &[(Bytes, Bytes)]) -> Self {
        let changes = rows
            .iter()
            .map(|(key, value)| (space, key.clone(), Some(value.clone())));
        Self {
            changes: changes.collect(),
        }
    }

    /// Sets a key.
    pub fn put(&mut self, space: Space, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.changes.push((space, key.into(), Some(value.into())));
    }

    /// Removes a key.
    pub fn remove(&mut self, space: Space, key: impl Into<Bytes>) {
        self.changes.push((space, key.into(), None));
    }

    /// Makes room for `changes` more changes, and a few of metadata.
    pub(crate) fn reserve(&mut self, changes: usize) {
        self.changes.reserve(changes + 4);
    }

    /// Number of changes.
    pub fn len(&self) -> usize {
        self.changes.len()
    }

    /// Whether there is no change.
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Rejects a batch with an oversized key before any of it is written.
    ///
    /// # Errors
    /// [`Error::KeyTooLong`].
    pub(super) fn check(&self) -> Result<(), Error> {
        let mut lengths = self.changes.iter().map(|(_, key, _)| key.len());
        match lengths.find(|bytes| *bytes > ENGINE_KEY_BYTES_MAX) {
            None => Ok(()),
            Some(bytes) => Err(Error::KeyTooLong {
                bytes,
                limit: ENGINE_KEY_BYTES_MAX,
            }),
        }
    }
}

/// Truncates the scan bounds `start` (inclusive) and `end` (exclusive) to the engine's maximum key
/// length, so that they still select the same stored keys.
pub(super) fn bounds<'a>(start: &'a [u8], end: &'a [u8]) -> (Bound<&'a [u8]>, Bound<&'a [u8]>) {
    // No stored key is longer than `cut`, so none lies between `cut` and the full bound. `cut` itself sorts
    // before the full bound: it is outside the span at the start, and inside at the end.
    let start = match start.get(..ENGINE_KEY_BYTES_MAX) {
        Some(cut) if cut.len() < start.len() => Bound::Excluded(cut),
        _ => Bound::Included(start),
    };
    let end = match end.get(..ENGINE_KEY_BYTES_MAX) {
        Some(cut) if cut.len() < end.len() => Bound::Included(cut),
        _ => Bound::Excluded(end),
    };
    let (Bound::Included(from) | Bound::Excluded(from)) = start else {
        return (start, end);
    };
    let (Bound::Included(to) | Bound::Excluded(to)) = end else {
        return (start, end);
    };
    // Engines panic on an inverted span, and on equal bounds that are both exclusive.
    if from > to || (from == to && (start, end) != (Bound::Included(from), Bound::Included(to))) {
        return (Bound::Included(from), Bound::Excluded(from));
    }
    (start, end)
}

/// Computes [`Engine::span_bytes`] exactly, by a scan.
pub(super) fn count_bytes(
    snapshot: &dyn EngineSnapshot,
    space: Space,
    start: &[u8],
    end: &[u8],
) -> Result<u64, Error> {
    let mut bytes = 0;
    snapshot
        .scan(space, start, end, false)
        .for_each(&mut |key, value| {
            bytes += (key.len() + value.len()) as u64;
            true
        })?;
    Ok(bytes)
}

/// The disk space that an engine may still need for data that it has accepted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskNeeds {
    /// An upper bound on the space for flushes and compactions.
    pub headroom_bytes: u64,
    /// A flush or compaction is running.
    pub busy: bool,
    /// The next writes may run out of space.
    pub starved: bool,
}

/// An ordered store of bytes in a few keyspaces.
///
/// Atomicity: snapshots and crash recovery see a batch entirely or not at all. [`Self::get`]
/// outside of a snapshot may see part of a batch: its changes become visible in batch order.
///
/// Durability: a batch survives a power failure only once [`Self::persist`] has been called after
/// it; an engine that is opened after a crash holds a prefix of the batches written.
///
/// After a failed write every later write fails, and the process should exit. The exception is a
/// batch with a key longer than [`ENGINE_KEY_BYTES_MAX`], which is rejected as a whole and leaves
/// the engine usable. Such keys are valid in lookups, which find nothing, and as scan bounds.
pub trait Engine: Send + Sync + 'static {
    /// The newest value of a key.
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, Error>;

    /// A consistent view of all keyspaces as of now.
    fn snapshot(&self) -> Box<dyn EngineSnapshot>;

    /// Writes a batch. May block when the store cannot keep up.
    fn write(&self, batch: WriteBatch) -> Result<(), Error>;

    /// Writes rows as one batch, with the guarantees of [`Self::write`]. If they are many and their keys ascend, an
    /// engine may write them straight to a table file. Blocks on the disk.
    fn ingest(&self, space: Space, rows: &[(Bytes, Bytes)]) -> Result<(), Error> {
        self.write(WriteBatch::of_rows(space, rows))
    }

    /// Whether the next write may stall on a flush, a compaction, a sync or a full disk. Cheap, and
    /// called before each small write; large writes are always assumed to be slow.
    fn may_stall(&self) -> bool {
        false
    }

    /// Whether flushes and compactions are falling behind. If that continues, every write stalls
    /// for seconds, so large transactions are throttled first ([`crate::txn::Txn::spill_if_full`]).
    fn is_behind(&self) -> bool {
        false
    }

    /// Makes everything written so far survive a power failure. Blocks on the disk.
    fn persist(&self) -> Result<(), Error>;

    /// Durably flushes the data that the next start would have to replay. For shutdown; blocks on
    /// the disk.
    fn flush(&self) -> Result<(), Error> {
        self.persist()
    }

    /// An upper bound of the bytes of flushed writes that are still in memory. May block on the disk.
    fn flushed_memtable_bytes(&self) -> u64 {
        0
    }

    /// Frees the [`Self::flushed_memtable_bytes`] and the compacted table files that no snapshot reads. Writes
    /// nothing, so it works on a full disk. Blocks on the disk.
    fn release_stale(&self) -> Result<(), Error> {
        Ok(())
    }

    /// Starts the flushes that let the engine delete old journal files, if they accumulate. Blocks on the
    /// disk.
    fn release_journals(&self) -> Result<(), Error> {
        Ok(())
    }

    /// Frees the cached rows and blocks.
    fn clear_caches(&self) {}

    /// Writes the memtables to tables, unless they are small. Blocks on the disk.
    fn release_memtables(&self) -> Result<(), Error> {
        Ok(())
    }

    /// Drops the table files that lie entirely between `start` and `end`, without writing rows.
    /// Other keys of the span stay, older values may reappear, and a restart may restore some from
    /// the journal, so use it only for keys that are never read or written again. Blocks on the
    /// disk.
    fn drop_tables(&self, space: Space, start: &[u8], end: &[u8]) -> Result<(), Error> {
        let _ = (space, start, end);
        Ok(())
    }

    /// Returns the space of removed keys to the file system, using at most `spare_bytes` for
    /// compaction. Blocks on the disk for as long as it takes to write that much.
    fn shrink(&self, spare_bytes: u64) -> Result<(), Error> {
        let _ = spare_bytes;
        Ok(())
    }

    /// Bytes on disk, roughly.
    fn disk_bytes(&self) -> u64;

    /// Bytes of the files of one keyspace.
    fn file_bytes(&self, space: Space) -> u64 {
        let _ = space;
        0
    }

    /// Bytes that the keys from `start` to `end` and their values take. An engine may estimate them from
    /// the sizes of its files. Blocks on the disk.
    fn span_bytes(&self, space: Space, start: &[u8], end: &[u8]) -> Result<u64, Error> {
        count_bytes(&*self.snapshot(), space, start, end)
    }

    /// Preallocates space for the next writes, if the disk has it, and returns the engine's
    /// remaining needs. Called a few times a second; blocks on the disk.
    fn prepare_disk(&self) -> DiskNeeds {
        DiskNeeds::default()
    }
}

/// A consistent view of an engine. It keeps the data that it sees, and all later writes, in memory, so drop it soon.
pub trait EngineSnapshot: Send + Sync {
    /// The value of a key.
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, Error>;

    /// The rows from `start` (inclusive) to `end` (exclusive).
    fn scan(&self, space: Space, start: &[u8], end: &[u8], reverse: bool) -> Box<dyn Cursor>;
}

/// A running scan. It outlives its snapshot, and then keeps only the data of that time from being freed.
pub trait Cursor: Send + Sync {
    /// The next row.
    fn next(&mut self) -> Result<Option<(Bytes, Bytes)>, Error>;

    /// Passes rows to `visit` until it returns false or the scan ends; returns whether there may be
    /// more. Cheaper than [`Self::next`]: nothing is allocated per row.
    fn for_each(&mut self, visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) -> Result<bool, Error>;
}
