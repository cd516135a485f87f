//! Repairs the journal (write-ahead log) of the storage engine, fjall, after a power failure.
//!
//! Blocks reach the disk in any order, so the unsynced tail may have a hole followed by valid
//! batches. fjall treats a truncated batch as the end of its journal, but fails on a complete batch
//! that is corrupt. Unsynced batches are not needed, since the Raft log replays them. So a mark
//! file records how far the journal was synced, and the journal is truncated at a corrupt batch
//! after that point.
//!
//! Invariant: batches that the mark covers are never truncated: corruption there is reported to the
//! operator. After a power failure the mark may be older than the last sync; a corrupt batch
//! between the two is then treated as a hole.
//!
//! ```text
//! batch = 1 ‖ count (4) ‖ seqno (8) ‖ { item } ‖ 3 ‖ XXH3 of the items (8) ‖ magic (4)      little-endian
//! item  = 2 ‖ type ‖ compression ‖ keyspace (8) ‖ key (2) ‖ value (4) ‖ stored value (4) ‖ key ‖ stored value
//!       | 4 ‖ keyspace (8)
//! mark  = seqno (8) ‖ CRC-32C of it (4)
//! ```
//! Sizes in parentheses are bytes. The first `key`, `value` and `stored value` of an item are lengths.

use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::FileExt;
use std::path::Path;

use xxhash_rust::xxh3::Xxh3;

use crate::shell::disk::newest_journal;

/// The name of the mark file.
const MARK: &str = "synced";
const MARK_LEN: usize = 12;

// The tag bytes of the format above. `CLEAR` is the item that empties a keyspace.
const START: u8 = 1;
const ITEM: u8 = 2;
const END: u8 = 3;
const CLEAR: u8 = 4;
/// The size of the read buffer.
const READ_BUFFER_BYTES: usize = 64 << 10;

/// A file that records up to which batch the journal is synced.
#[derive(Debug)]
pub(crate) struct SyncedMark {
    file: File,
}

impl SyncedMark {
    /// Opens a database's mark. If there is no valid one, creates it by calling `sync`, which syncs
    /// the database and returns the next sequence number.
    pub(crate) fn open<E: From<io::Error>>(
        directory: &Path,
        sync: impl FnOnce() -> Result<u64, E>,
    ) -> Result<Self, E> {
        let mut options = OpenOptions::new();
        let options = options.write(true).create(true).truncate(false);
        let mark = Self {
            file: options.open(directory.join(MARK))?,
        };
        if read_mark(directory).is_none() {
            mark.set(sync()?)?;
            mark.file.sync_all()?;
            File::open(directory)?.sync_all()?;
        }
        Ok(mark)
    }

    /// Records that all batches with a sequence number below `next` are synced. The mark need not be durable.
    pub(crate) fn set(&self, next: u64) -> io::Result<()> {
        let next = next.to_le_bytes();
        let sum = crc32c::crc32c(&next).to_le_bytes();
        self.file.write_all_at(&[&next[..], &sum].concat(), 0)
    }
}

/// The sequence number below which all batches are synced; `None` if the mark is missing or corrupt.
fn read_mark(directory: &Path) -> Option<u64> {
    let mark = std::fs::read(directory.join(MARK)).ok()?;
    let mark: [u8; MARK_LEN] = mark.try_into().ok()?;
    let (next, sum) = mark.split_first_chunk::<8>()?;
    (crc32c::crc32c(next).to_le_bytes() == *sum).then(|| u64::from_le_bytes(*next))
}

/// Truncates a closed database's newest journal at its first corrupt batch, unless that batch was
/// synced. Returns whether it truncated.
pub(crate) fn cut_unsynced(directory: &Path) -> io::Result<bool> {
    let (Some(synced), Some(path)) = (read_mark(directory), newest_journal(directory)?) else {
        return Ok(false);
    };
    let file = OpenOptions::new().read(true).write(true).open(path)?;
    let mut batches = Batches {
        reader: BufReader::with_capacity(READ_BUFFER_BYTES, &file),
        offset: 0,
    };
    loop {
        let start = batches.offset;
        match batches.next() {
            Ok(Some(batch)) if batch.is_intact => {}
            Ok(Some(batch)) if batch.seqno >= synced => {
                file.set_len(start)?;
                file.sync_all()?;
                return Ok(true);
            }
            Ok(_) => return Ok(false),
            // The last batch is incomplete.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(false),
            Err(error) => return Err(error),
        }
    }
}

struct Batch {
    seqno: u64,
    is_intact: bool,
}

/// The batches of a journal.
struct Batches<R> {
    reader: R,
    offset: u64,
}

impl<R: BufRead> Batches<R> {
    fn take<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.reader.read_exact(&mut bytes)?;
        self.offset += N as u64;
        Ok(bytes)
    }

    /// The next batch; `None` if no batch starts here.
    fn next(&mut self) -> io::Result<Option<Batch>> {
        let [kind] = self.take()?;
        if kind != START {
            return Ok(None);
        }
        let count = u32::from_le_bytes(self.take()?);
        let seqno = u64::from_le_bytes(self.take()?);
        let mut sum = Xxh3::new();
        for _ in 0..count {
            if !self.item(&mut sum)? {
                let is_intact = false;
                return Ok(Some(Batch { seqno, is_intact }));
            }
        }
        let [kind] = self.take()?;
        let is_intact = u64::from_le_bytes(self.take()?) == sum.digest() && kind == END;
        let _magic: [u8; 4] = self.take()?;
        Ok(Some(Batch { seqno, is_intact }))
    }

    /// Reads an item and adds it to the checksum; false if the next tag byte starts no item.
    fn item(&mut self, sum: &mut Xxh3) -> io::Result<bool> {
        let [kind] = self.take()?;
        sum.update(&[kind]);
        match kind {
            CLEAR => {
                sum.update(&self.take::<8>()?);
                Ok(true)
            }
            ITEM => {
                sum.update(&self.take::<10>()?);
                let key: [u8; 2] = self.take()?;
                let value: [u8; 4] = self.take()?;
                let stored: [u8; 4] = self.take()?;
                for lengths in [&key[..], &value, &stored] {
                    sum.update(lengths);
                }
                let (key, stored) = (u16::from_le_bytes(key), u32::from_le_bytes(stored));
                self.hash_bytes(u64::from(key) + u64::from(stored), sum)?;
                Ok(true)
            }
            _ => Ok(false),
        }
    }

    fn hash_bytes(&mut self, mut left: u64, sum: &mut Xxh3) -> io::Result<()> {
        while left > 0 {
            let piece = self.reader.fill_buf()?;
            let length = usize::try_from(left).unwrap_or(usize::MAX);
            let piece = piece.get(..length).unwrap_or(piece);
            if piece.is_empty() {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            sum.update(piece);
            let length = piece.len();
            self.reader.consume(length);
            self.offset += length as u64;
            left -= length as u64;
        }
        Ok(())
    }
}
