//! The contract of a storage engine.

use std::ops::Bound;

use bytes::Bytes;

use crate::error::Error;
use crate::keys::ENGINE_KEY_BYTES_MAX;

/// A keyspace of the engine.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Space {
    /// Newest versions of user keys.
    Kv,
    /// Older versions.
    History,
    /// What the store remembers for itself.
    Meta,
}

/// Changes that reach the engine together.
#[derive(Clone, Debug, Default)]
pub struct WriteBatch {
    /// In order; of two changes of one key the later wins.
    pub(crate) changes: Vec<(Space, Bytes, Option<Bytes>)>,
}

impl WriteBatch {
    /// Sets a key.
    pub fn put(&mut self, space: Space, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.changes.push((space, key.into(), Some(value.into())));
    }

    /// Removes a key.
    pub fn remove(&mut self, space: Space, key: impl Into<Bytes>) {
        self.changes.push((space, key.into(), None));
    }

    /// Number of changes.
    pub fn len(&self) -> usize {
        self.changes.len()
    }

    /// Whether there is no change.
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Refuses a batch with a key that no engine takes, before anything of it is written.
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

/// The bounds of a scan from `start` (inclusive) to `end` (exclusive), as long as keys of the engine are at
/// most: between them lie the same of those.
pub(super) fn bounds<'a>(start: &'a [u8], end: &'a [u8]) -> (Bound<&'a [u8]>, Bound<&'a [u8]>) {
    // No key of the engine goes on behind a bound that was cut off.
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
    // Engines panic on a span whose end lies before its start, or that leaves out its only key twice.
    if from > to || (from == to && (start, end) != (Bound::Included(from), Bound::Included(to))) {
        return (Bound::Included(from), Bound::Excluded(from));
    }
    (start, end)
}

/// [`Engine::span_bytes`], by reading them all.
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

/// What an engine may yet need of the disk for what has been written to it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskNeeds {
    /// Bytes for flushes and merges, at most.
    pub headroom_bytes: u64,
    /// It is flushing or merging now.
    pub busy: bool,
    /// Its next writes may find no room.
    pub starved: bool,
}

/// An ordered store of bytes in a few keyspaces.
///
/// Atomicity: a batch is seen whole or not at all by every snapshot, and by whoever opens the
/// engine after a crash. [`Self::get`] outside of a snapshot may see a part of a batch: changes
/// become visible to it in the order in which they stand in the batch.
///
/// Durability: a batch survives a power failure only once [`Self::persist`] has been called after
/// it; an engine that is opened after a crash holds a prefix of the batches written.
///
/// After a failed write every later write fails: the process should end. But a batch with a key above
/// [`ENGINE_KEY_BYTES_MAX`] is refused as a whole, and everything goes on. Such keys may be looked for, and
/// bound a scan; none is found.
pub trait Engine: Send + Sync + 'static {
    /// The newest value of a key.
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, Error>;

    /// A consistent view of all keyspaces as of now.
    fn snapshot(&self) -> Box<dyn EngineSnapshot>;

    /// Writes a batch. May block when the store cannot keep up.
    fn write(&self, batch: WriteBatch) -> Result<(), Error>;

    /// Whether the next write may be held up: by a flush or a merge, a sync, or a full disk. Cheap, and
    /// asked before each small write; large ones are taken for slow in any case.
    fn may_stall(&self) -> bool {
        false
    }

    /// Whether there is more to flush and merge than is done meanwhile. If it goes on, every write stalls, and
    /// for seconds: large transactions wait before that ([`crate::txn::Txn::make_room`]).
    fn is_behind(&self) -> bool {
        false
    }

    /// Makes everything written so far survive a power failure. Blocks on the disk.
    fn persist(&self) -> Result<(), Error>;

    /// Writes out what the next opening would have to read again, and makes it durable. For the
    /// end of a process; blocks on the disk.
    fn flush(&self) -> Result<(), Error> {
        self.persist()
    }

    /// An upper bound of the bytes of flushed writes that are still in memory. May block on the disk.
    fn stale_bytes(&self) -> u64 {
        0
    }

    /// Frees those of the [`Self::stale_bytes`] that no snapshot reads, and the files of merged tables likewise.
    /// Writes nothing, so it works on a full disk. Blocks on the disk.
    fn release_stale(&self) -> Result<(), Error> {
        Ok(())
    }

    /// Starts a flush where scans lose much time on overwritten entries; returns whether it has. Blocks on the
    /// disk.
    fn flush_shadowed(&self) -> Result<bool, Error> {
        Ok(false)
    }

    /// Frees the cached rows and blocks.
    fn clear_caches(&self) {}

    /// Writes the memtables to tables, unless they are small. Blocks on the disk.
    fn release_memtables(&self) -> Result<(), Error> {
        Ok(())
    }

    /// Removes the tables that hold only keys from `start` to `end`, without writing. Other keys of the span
    /// stay, older values of them may come to light, and a restart may bring some back from the journal: it is
    /// for keys that nobody reads or writes again. Blocks on the disk.
    fn drop_tables(&self, space: Space, start: &[u8], end: &[u8]) -> Result<(), Error> {
        let _ = (space, start, end);
        Ok(())
    }

    /// Gives the room of removed keys back to the file system, as far as `spare_bytes` suffice to do so.
    /// Blocks on the disk, for as long as it takes to write so many bytes.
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

    /// Allocates ahead what the next writes need, as far as the disk has room, and says what the
    /// engine may yet need. Called a few times a second; blocks on the disk.
    fn prepare_disk(&self) -> DiskNeeds {
        DiskNeeds::default()
    }
}

/// A consistent view of an engine. It holds back the removal of what it sees: drop it soon.
pub trait EngineSnapshot: Send + Sync {
    /// The value of a key.
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, Error>;

    /// The rows from `start` (inclusive) to `end` (exclusive).
    fn scan(&self, space: Space, start: &[u8], end: &[u8], reverse: bool) -> Box<dyn Cursor>;
}

/// A running scan. It keeps its snapshot alive by itself.
pub trait Cursor: Send + Sync {
    /// The next row.
    fn next(&mut self) -> Result<Option<(Bytes, Bytes)>, Error>;

    /// Hands rows to `visit` until it says false or there are none left; returns whether there
    /// may be more. Cheaper than [`Self::next`]: nothing is allocated for a row.
    fn for_each(&mut self, visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) -> Result<bool, Error>;
}
