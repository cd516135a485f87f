//! [`Run`]: a sorted spill file of a transaction's writes.
//!
//! ```text
//! block = { flags (1) ‖ base (8) ‖ length (4) ‖ key ‖ length (4) ‖ value }
//! ```
//! `base` is the transaction's read timestamp at its first write of the key; a newer version conflicts.
//!
//! The first key of each block and a Bloom filter of all keys stay in memory. Fewer than 1% of lookups of
//! absent keys read the file.

use std::borrow::Cow;
use std::io;
use std::ops::Bound;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use crate::error::Error;
use crate::range::{WriteEntry, Writes};
use crate::shell::{Scratch, ScratchFile};
use crate::timestamp::Timestamp;
use crate::txn::writing::newest::MergeNewest;

/// Bytes after which a block ends.
const BLOCK_BYTES: usize = if cfg!(test) { 64 } else { 32 << 10 };
/// Bytes that are written at once.
const WRITE_BUFFER_BYTES: usize = 1 << 20;
/// Bits that the filter has for a key, and how many of them it sets.
const FILTER_BITS: usize = 16;
const FILTER_HASHES: u64 = 6;

/// Flag: the write is a deletion.
const TOMBSTONE: u8 = 1;
/// Flag: the transaction saw that the key had no version, not even a tombstone.
const NEW_KEY: u8 = 2;

type Entry = (Bytes, WriteEntry);

/// A Bloom filter in which the bits of a key lie in one word, so that a key costs one cache miss.
#[derive(Debug)]
struct Filter(Vec<u64>);

impl Filter {
    fn of(keys: usize) -> Self {
        Self(vec![0; (keys * FILTER_BITS).div_ceil(64).max(1)])
    }

    /// The index of a key's word, and its bits there.
    fn bits_of(&self, key: &[u8]) -> (usize, u64) {
        let hash = xxh3_64(key);
        // The low bits of the hash choose the bits, six for each; the high ones choose the word.
        let bits = (0..FILTER_HASHES).fold(0, |bits, n| bits | 1 << (hash >> (6 * n) & 63));
        let word = (u128::from(hash) * self.0.len() as u128) >> 64;
        (usize::try_from(word).unwrap_or_default(), bits)
    }

    fn add(&mut self, key: &[u8]) {
        let (word, bits) = self.bits_of(key);
        if let Some(word) = self.0.get_mut(word) {
            *word |= bits;
        }
    }

    fn may_have(&self, key: &[u8]) -> bool {
        let (word, bits) = self.bits_of(key);
        self.0.get(word).is_some_and(|word| word & bits == bits)
    }
}

/// The first key of a block, and its offset and length in the file.
#[derive(Debug)]
struct Block {
    first: Bytes,
    at: u64,
    length: usize,
}

/// Writes in a file.
pub(in crate::txn) struct Run {
    file: Box<dyn ScratchFile>,
    blocks: Vec<Block>,
    /// The greatest key.
    last: Bytes,
    filter: Filter,
    /// An upper bound of the number of keys.
    keys: usize,
    /// How often its writes have been merged.
    pub(in crate::txn) level: u8,
    /// The number and entries of the last block read, cached for sequential access.
    cached_block: Mutex<Option<(usize, Arc<[Entry]>)>>,
}

impl std::fmt::Debug for Run {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Run({} blocks)", self.blocks.len())
    }
}

fn spill_error(error: &io::Error) -> Error {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Error::DiskFull,
        _ => Error::Storage {
            message: format!("could not keep the writes of a large transaction on disk: {error}"),
        },
    }
}

fn damaged() -> Error {
    spill_error(&io::Error::new(io::ErrorKind::InvalidData, "damaged"))
}

struct Writer {
    run: Run,
    block: Vec<u8>,
    /// The first key of `block`, the block being filled.
    first: Option<Bytes>,
    /// Whole blocks that are yet to be written.
    pending_blocks: Vec<u8>,
    /// The file offset at which `block` will start.
    end: u64,
}

impl Writer {
    fn create(scratch: &dyn Scratch, keys: usize) -> Result<Self, Error> {
        Ok(Self {
            run: Run {
                file: scratch.create().map_err(|error| spill_error(&error))?,
                blocks: Vec::new(),
                last: Bytes::new(),
                filter: Filter::of(keys),
                keys,
                level: 0,
                cached_block: Mutex::default(),
            },
            block: Vec::new(),
            first: None,
            pending_blocks: Vec::new(),
            end: 0,
        })
    }

    /// `last` is the greatest key.
    fn finish(mut self, last: &[u8]) -> Result<Run, Error> {
        self.end_block()?;
        self.flush_blocks()?;
        self.run.last = Bytes::copy_from_slice(last);
        Ok(self.run)
    }

    fn add(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        base: Timestamp,
        is_new_key: bool,
    ) -> Result<(), Error> {
        if self.first.is_none() {
            // Copy the key, so that it does not pin a shared buffer.
            self.first = Some(Bytes::copy_from_slice(key));
        }
        self.run.filter.add(key);
        let length = |bytes: &[u8]| u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        let tombstone = u8::from(value.is_none()) * TOMBSTONE;
        let value = value.unwrap_or_default();
        self.block
            .push(tombstone | (u8::from(is_new_key) * NEW_KEY));
        self.block.put_u64(base.0);
        self.block.put_u32(length(key));
        self.block.extend_from_slice(key);
        self.block.put_u32(length(value));
        self.block.extend_from_slice(value);
        if self.block.len() >= BLOCK_BYTES {
            self.end_block()?;
        }
        Ok(())
    }

    fn end_block(&mut self) -> Result<(), Error> {
        let Some(first) = self.first.take() else {
            return Ok(());
        };
        let length = self.block.len();
        self.run.blocks.push(Block {
            first,
            at: self.end,
            length,
        });
        self.end += length as u64;
        self.pending_blocks.append(&mut self.block);
        if self.pending_blocks.len() >= WRITE_BUFFER_BYTES {
            self.flush_blocks()?;
        }
        Ok(())
    }

    fn flush_blocks(&mut self) -> Result<(), Error> {
        let written = self.run.file.append(&self.pending_blocks);
        self.pending_blocks.clear();
        written.map_err(|error| spill_error(&error))
    }
}

impl Run {
    /// Writes layers of writes, given from old to new, to a new file. Blocks on the disk.
    pub(in crate::txn) fn write(
        scratch: &dyn Scratch,
        layers: &[Arc<Writes>],
    ) -> Result<Self, Error> {
        let keys = layers.iter().map(|layer| layer.len()).sum();
        let last = layers.iter().filter_map(|layer| layer.last_key()).max();
        let mut writer = Writer::create(scratch, keys)?;
        let layers = layers.iter().map(|layer| {
            layer
                .iter()
                .map(|(key, write)| Ok((key, Cow::Borrowed(write))))
        });
        for write in MergeNewest::of(layers.collect()) {
            let (key, write) = write?;
            writer.add(key, write.value.as_deref(), write.base, write.is_new_key)?;
        }
        writer.finish(last.map_or(&[], |key| key))
    }

    /// Merges files, given from old to new, into a new one. Blocks on the disk.
    pub(in crate::txn) fn merge(scratch: &dyn Scratch, runs: &[Arc<Self>]) -> Result<Self, Error> {
        let mut writer = Writer::create(scratch, runs.iter().map(|run| run.keys).sum())?;
        writer.run.level = runs.iter().map(|run| run.level + 1).max().unwrap_or(0);
        for write in MergeNewest::of(runs.iter().map(Self::entries).collect()) {
            let (key, write) = write?;
            writer.add(&key, write.value.as_deref(), write.base, write.is_new_key)?;
        }
        let last = runs.iter().map(|run| &run.last).max();
        writer.finish(last.map_or(&[], |key| key))
    }

    /// Writes keys and values, whose keys ascend strictly, to a new file. Blocks on the disk.
    pub(in crate::txn) fn of_rows<'a>(
        scratch: &dyn Scratch,
        rows: impl ExactSizeIterator<Item = (&'a [u8], &'a [u8])>,
        base: Timestamp,
    ) -> Result<Self, Error> {
        let (mut writer, mut last) = (Writer::create(scratch, rows.len())?, &[][..]);
        for (key, value) in rows {
            debug_assert!(last < key, "Invariant: the keys ascend strictly");
            writer.add(key, Some(value), base, false)?;
            last = key;
        }
        writer.finish(last)
    }

    /// Writes the file from the page cache to the disk. Blocks on the disk.
    pub(in crate::txn) fn write_back(&self) {
        self.file.write_back();
    }

    fn block(&self, number: usize) -> Result<Arc<[Entry]>, Error> {
        if let Some((read, entries)) = &*self.cached_block.lock()
            && *read == number
        {
            return Ok(Arc::clone(entries));
        }
        let entries: Arc<[Entry]> = self.read_block(number)?.into();
        *self.cached_block.lock() = Some((number, Arc::clone(&entries)));
        Ok(entries)
    }

    fn read_block(&self, number: usize) -> Result<Vec<Entry>, Error> {
        let Some(block) = self.blocks.get(number) else {
            return Ok(Vec::new());
        };
        let read = self.file.read(block.at, block.length);
        let mut left = read.map_err(|error| spill_error(&error))?;
        let mut entries = Vec::new();
        while !left.is_empty() {
            entries.push(entry(&mut left).ok_or_else(damaged)?);
        }
        Ok(entries)
    }

    /// The block in which `key` would be.
    fn block_of(&self, key: &[u8]) -> usize {
        let next_block = self.blocks.partition_point(|block| block.first <= key);
        next_block.saturating_sub(1)
    }

    /// The write of a key.
    pub(in crate::txn) fn get(&self, key: &[u8]) -> Result<Option<WriteEntry>, Error> {
        if key > &self.last[..] || !self.filter.may_have(key) {
            return Ok(None);
        }
        let entries = self.block(self.block_of(key))?;
        let found = entries.binary_search_by(|(probe, _)| probe.as_ref().cmp(key));
        let entry = found.ok().and_then(|at| entries.get(at));
        Ok(entry.map(|(_, write)| write.clone()))
    }

    /// The first write (the last, for `reverse`) between two keys. `None` also if the bound at which the
    /// search starts is `Unbounded`.
    pub(in crate::txn) fn next(
        &self,
        from: Bound<&Bytes>,
        to: Bound<&Bytes>,
        reverse: bool,
    ) -> Result<Option<Entry>, Error> {
        let is_past_start = |key: &Bytes| match from {
            Bound::Included(from) => key >= from,
            Bound::Excluded(from) => key > from,
            Bound::Unbounded => true,
        };
        let is_past_end = |key: &Bytes| match to {
            Bound::Included(to) => key > to,
            Bound::Excluded(to) => key >= to,
            Bound::Unbounded => false,
        };
        let (Bound::Included(near) | Bound::Excluded(near)) = (if reverse { to } else { from })
        else {
            return Ok(None);
        };
        let mut number = self.block_of(near);
        loop {
            let entries = self.block(number)?;
            let found = if reverse {
                entries
                    .partition_point(|(key, _)| !is_past_end(key))
                    .checked_sub(1)
            } else {
                Some(entries.partition_point(|(key, _)| !is_past_start(key)))
            };
            if let Some(entry) = found.and_then(|at| entries.get(at)) {
                let within = is_past_start(&entry.0) && !is_past_end(&entry.0);
                return Ok(within.then(|| entry.clone()));
            }
            // It may be in the next block, or, in reverse, in the one before.
            number = match (reverse, number.checked_sub(1)) {
                (true, Some(before)) => before,
                (false, _) if number + 1 < self.blocks.len() => number + 1,
                _ => return Ok(None),
            };
        }
    }

    /// All writes in order.
    pub(in crate::txn) fn entries(self: &Arc<Self>) -> Entries {
        Entries {
            run: Arc::clone(self),
            next: 0,
            block: Vec::new().into_iter(),
        }
    }
}

/// Decodes the entry at the front of `from`; `None` if it is truncated.
fn entry(from: &mut Bytes) -> Option<Entry> {
    let bytes = |from: &mut Bytes| {
        let length = from.try_get_u32().ok()? as usize;
        (length <= from.len()).then(|| from.split_to(length))
    };
    let flags = from.try_get_u8().ok()?;
    let base = Timestamp(from.try_get_u64().ok()?);
    let (key, value) = (bytes(from)?, bytes(from)?);
    let write = WriteEntry {
        value: (flags & TOMBSTONE == 0).then_some(value),
        base,
        is_new_key: flags & NEW_KEY != 0,
    };
    Some((key, write))
}

/// The writes of a [`Run`] in order.
pub(in crate::txn) struct Entries {
    run: Arc<Run>,
    /// The number of the next block to read.
    next: usize,
    block: std::vec::IntoIter<Entry>,
}

impl Iterator for Entries {
    type Item = Result<(Bytes, Cow<'static, WriteEntry>), Error>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.block.len() == 0 && self.next < self.run.blocks.len() {
            match self.run.read_block(self.next) {
                Ok(entries) => self.block = entries.into_iter(),
                Err(error) => return Some(Err(error)),
            }
            self.next += 1;
        }
        let (key, write) = self.block.next()?;
        Some(Ok((key, Cow::Owned(write))))
    }
}
