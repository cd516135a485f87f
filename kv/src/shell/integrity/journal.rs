//! [`JournalReader`]: reads the batches of a journal, and sums them up in a [`JournalPrefix`].
//!
//! ```text
//! batch = 1 ‖ count (4) ‖ seqno (8) ‖ { item } ‖ 3 ‖ XXH3 of the items (8) ‖ magic (4)      little-endian
//! item  = 2 ‖ type ‖ compression ‖ keyspace (8) ‖ key (2) ‖ value (4) ‖ stored value (4) ‖ key ‖ stored value
//!       | 4 ‖ keyspace (8)
//! ```
//! Sizes in parentheses are bytes. The first `key`, `value` and `stored value` of an item are lengths. fjall's
//! checksum leaves out the sequence number, which decides whether a batch is replayed.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::path::Path;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3Default;

// The tag bytes of the format above. `CLEAR` is the item that empties a keyspace.
const START: u8 = 1;
const ITEM: u8 = 2;
const END: u8 = 3;
const CLEAR: u8 = 4;
const MAGIC: [u8; 4] = *b"FJL\x03";
/// The size of the read buffer.
const READ_BUFFER_BYTES: usize = 64 << 10;

/// The first batches of a journal.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct JournalPrefix {
    pub(super) bytes: u64,
    /// CRC-32C of their sequence numbers and checksums.
    digest: u32,
}

/// What stands at a position of a journal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Found {
    /// A whole batch with this sequence number.
    Batch(u64),
    /// A batch with this sequence number begins, and is incomplete or fails its checksum.
    BadBatch(u64),
    /// No batch begins, or one that is not asked for.
    Nothing,
}

pub(super) struct JournalReader {
    file: BufReader<File>,
    /// The whole batches so far.
    pub(super) prefix: JournalPrefix,
    /// The bytes read after them.
    batch_bytes: u64,
    items: Xxh3Default,
}

impl JournalReader {
    /// Opens a journal, to read the batches after `prefix`.
    pub(super) fn open(path: &Path, prefix: JournalPrefix) -> io::Result<Self> {
        let mut file = File::open(path)?;
        file.seek(SeekFrom::Start(prefix.bytes))?;
        Ok(Self {
            file: BufReader::with_capacity(READ_BUFFER_BYTES, file),
            prefix,
            batch_bytes: 0,
            items: Xxh3Default::new(),
        })
    }

    /// Reads the next batch, if its sequence number is below `seqno_end`. No call may follow one that finds no
    /// whole batch.
    pub(super) fn next(&mut self, seqno_end: u64) -> io::Result<Found> {
        self.batch_bytes = 0;
        let Some([START, c0, c1, c2, c3, seqno @ ..]) = self.take::<13>()? else {
            return Ok(Found::Nothing);
        };
        let (count, seqno) = (
            u32::from_le_bytes([c0, c1, c2, c3]),
            u64::from_le_bytes(seqno),
        );
        if seqno >= seqno_end {
            return Ok(Found::Nothing);
        }
        self.items.reset();
        for _ in 0..count {
            if !self.item()? {
                return Ok(Found::BadBatch(seqno));
            }
        }
        let sum = self.items.digest();
        let is_whole = matches!(self.take::<13>()?, Some([END, stored @ .., m0, m1, m2, m3])
            if u64::from_le_bytes(stored) == sum && [m0, m1, m2, m3] == MAGIC);
        if !is_whole {
            return Ok(Found::BadBatch(seqno));
        }
        let summary = (u128::from(seqno) << 64 | u128::from(sum)).to_le_bytes();
        self.prefix = JournalPrefix {
            bytes: self.prefix.bytes + self.batch_bytes,
            digest: crc32c::crc32c_append(self.prefix.digest, &summary),
        };
        Ok(Found::Batch(seqno))
    }

    /// Whether only zeros follow the whole batches, as in the preallocated part of a journal.
    pub(super) fn ends_cleanly(mut self) -> io::Result<bool> {
        self.file.seek(SeekFrom::Start(self.prefix.bytes))?;
        let zeros = vec![0; READ_BUFFER_BYTES];
        loop {
            let piece = self.file.fill_buf()?;
            if piece.is_empty() || !zeros.starts_with(piece) {
                return Ok(piece.is_empty());
            }
            let length = piece.len();
            self.file.consume(length);
        }
    }

    /// `None` at the end of the file.
    fn take<const N: usize>(&mut self) -> io::Result<Option<[u8; N]>> {
        let mut bytes = [0; N];
        self.batch_bytes += N as u64;
        match self.file.read_exact(&mut bytes) {
            Ok(()) => Ok(Some(bytes)),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Adds an item to the checksum; false if no whole item follows.
    fn item(&mut self) -> io::Result<bool> {
        let Some(head @ [ITEM | CLEAR, ..]) = self.take::<9>()? else {
            return Ok(false);
        };
        self.items.update(&head);
        if let [CLEAR, ..] = head {
            return Ok(true);
        }
        let Some(lengths @ [_, _, k0, k1, .., s0, s1, s2, s3]) = self.take::<12>()? else {
            return Ok(false);
        };
        self.items.update(&lengths);
        let (key, stored) = (
            u16::from_le_bytes([k0, k1]),
            u32::from_le_bytes([s0, s1, s2, s3]),
        );
        self.hash_bytes(usize::from(key) + stored as usize)
    }

    /// False if the file ends first.
    fn hash_bytes(&mut self, mut left: usize) -> io::Result<bool> {
        self.batch_bytes += left as u64;
        while left > 0 {
            let piece = self.file.fill_buf()?;
            let piece = piece.get(..left).unwrap_or(piece);
            if piece.is_empty() {
                return Ok(false);
            }
            self.items.update(piece);
            let length = piece.len();
            self.file.consume(length);
            left -= length;
        }
        Ok(true)
    }
}
