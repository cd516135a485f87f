//! The format of frames (the unit of writing and syncing) and of segment headers ("heads").
//!
//! ```text
//! segment = head (4096) | frame | frame | ... | stale bytes of an earlier use, or zeros
//! frame   = magic u32 | body length u32 | crc32c u32 | kind u8 | 0 u24 | lsn u64 | count u32
//!         | 0 u32 | body | zeros up to a multiple of the segment's block
//! ```
//! A segment is one file of the log. Its head holds its block size; in version 1, which is still readable,
//! the block size is always 16 bytes. A frame's body holds `count` *records*. Each is one change of a group's
//! log, such as an entry, a vote or a truncation; `lsn` is the log sequence number of the first.
//!
//! A frame's checksum also covers the store's nonce and the segment's sequence number, so frames left in a
//! recycled file or embedded in user data never validate.
//!
//! A *mark* is an end-of-log marker: an empty frame that an idle log writes, unsynced, where the next frame
//! will go. It proves that the previous frame was complete, which distinguishes corruption of the last frame
//! from a torn write.

use bytes::{BufMut, Bytes};

use crate::codec::{Malformed, Reader};

/// The smallest block size, used by version 1. Every frame is aligned to it.
pub(super) const BLOCK_MIN: usize = 16;
/// The largest block.
const BLOCK_MAX: usize = SEGMENT_HEAD_BYTES;
/// Bytes of a frame before its body.
pub(super) const FRAME_HEADER_BYTES: usize = 32;
/// Bytes of a segment before its first frame.
pub(super) const SEGMENT_HEAD_BYTES: usize = 4096;

const MAGIC: u32 = 0x504e_5442;
const HEAD_MAGIC: u64 = 0x504f_4e54_4c4f_4731;
/// Frame kind: a batch of records.
const BATCH: u8 = 1;
/// Frame kind: the end-of-log marker.
const MARK: u8 = 2;
/// Format version of segments.
pub(super) const VERSION: u32 = 2;
/// The version in which every block had [`BLOCK_MIN`] bytes.
const VERSION_UNBLOCKED: u32 = 1;

/// The seed of a frame's checksum.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct ChecksumSeed {
    /// Random, drawn when the log is created.
    pub(super) nonce: u64,
    /// The segment's sequence number.
    pub(super) sequence: u64,
}

impl ChecksumSeed {
    fn checksum(self, header: &[u8], body: &[u8]) -> u32 {
        let seed = crc32c::crc32c(&self.nonce.to_be_bytes());
        let seed = crc32c::crc32c_append(seed, &self.sequence.to_be_bytes());
        let seed = crc32c::crc32c_append(seed, header);
        crc32c::crc32c_append(seed, body)
    }
}

/// A frame that was read.
#[derive(Debug)]
pub(super) struct Frame {
    pub(super) is_end_marker: bool,
    /// The log sequence number (LSN) of its first record.
    pub(super) lsn: u64,
    /// Records in it.
    pub(super) count: u64,
    pub(super) body: Bytes,
    /// Its length without padding.
    pub(super) length: usize,
}

/// Reserves space for a frame's header in front of its body. Returns the header's offset in `buffer`.
pub(super) fn begin(buffer: &mut Vec<u8>) -> usize {
    let start = buffer.len();
    buffer.resize(start + FRAME_HEADER_BYTES, 0);
    start
}

/// Fills in the header reserved at `start` for the body that follows it. The caller adds the padding.
pub(super) fn finish(
    buffer: &mut [u8],
    start: usize,
    checksum_seed: ChecksumSeed,
    lsn: u64,
    count: u64,
) {
    finish_kind(buffer, start, checksum_seed, lsn, count, BATCH);
}

/// Appends an end-of-log marker.
pub(super) fn put_end_marker(buffer: &mut Vec<u8>, checksum_seed: ChecksumSeed, lsn: u64) {
    let start = begin(buffer);
    finish_kind(buffer, start, checksum_seed, lsn, 0, MARK);
}

fn finish_kind(
    buffer: &mut [u8],
    start: usize,
    checksum_seed: ChecksumSeed,
    lsn: u64,
    count: u64,
    kind: u8,
) {
    let body_length = buffer.len() - start - FRAME_HEADER_BYTES;
    // The header after its first 12 bytes: magic, body length and checksum.
    let mut tail = Vec::with_capacity(FRAME_HEADER_BYTES - 12);
    tail.put_u8(kind);
    tail.put_slice(&[0; 3]);
    tail.put_u64(lsn);
    tail.put_u32(u32::try_from(count).unwrap_or(u32::MAX));
    tail.put_u32(0);
    let length = u32::try_from(body_length).unwrap_or(u32::MAX).to_be_bytes();
    let mut covered = length.to_vec();
    covered.extend_from_slice(&tail);
    let body = buffer.get(start + FRAME_HEADER_BYTES..).unwrap_or_default();
    let checksum = checksum_seed.checksum(&covered, body);
    let mut header = Vec::with_capacity(FRAME_HEADER_BYTES);
    header.put_u32(MAGIC);
    header.put_slice(&length);
    header.put_u32(checksum);
    header.put_slice(&tail);
    if let Some(target) = buffer.get_mut(start..start + FRAME_HEADER_BYTES) {
        target.copy_from_slice(&header);
    }
}

/// Reads the frame at the start of `bytes`, if there is a valid one.
pub(super) fn read(bytes: &Bytes, checksum_seed: ChecksumSeed) -> Option<Frame> {
    let mut reader = Reader::new(
        bytes
            .get(..FRAME_HEADER_BYTES)
            .map(Bytes::copy_from_slice)?,
    );
    if reader.u32().ok()? != MAGIC {
        return None;
    }
    let body_length = usize::try_from(reader.u32().ok()?).ok()?;
    let checksum = reader.u32().ok()?;
    let kind = reader.u8().ok()?;
    let _ = (reader.u8().ok()?, reader.u8().ok()?, reader.u8().ok()?);
    let lsn = reader.u64().ok()?;
    let count = u64::from(reader.u32().ok()?);
    let end = FRAME_HEADER_BYTES.checked_add(body_length)?;
    let body = bytes.get(FRAME_HEADER_BYTES..end)?;
    let mut covered = bytes.get(4..8)?.to_vec();
    covered.extend_from_slice(bytes.get(12..FRAME_HEADER_BYTES)?);
    if checksum_seed.checksum(&covered, body) != checksum || !matches!(kind, BATCH | MARK) {
        return None;
    }
    Some(Frame {
        is_end_marker: kind == MARK,
        lsn,
        count,
        body: bytes.slice(FRAME_HEADER_BYTES..end),
        length: end,
    })
}

/// Cheap check for a frame's magic number, for the scan past an invalid frame.
pub(super) fn looks_like_frame(bytes: &[u8]) -> bool {
    bytes.starts_with(&MAGIC.to_be_bytes())
}

/// The header of a segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Head {
    /// The id of the store that owns the log.
    pub(super) store: u64,
    pub(super) checksum_seed: ChecksumSeed,
    /// The LSN of the segment's first record.
    pub(super) lsn: u64,
    /// The length of the segment file.
    pub(super) length: u64,
    /// Its frames begin at multiples of this.
    pub(super) block: usize,
}

/// Why a segment header is rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum BadHead {
    /// It is unwritten, torn or corrupt.
    Invalid,
    /// It has another format version.
    Version(u32),
}

impl Head {
    /// Appends the header, padded to [`SEGMENT_HEAD_BYTES`] bytes.
    pub(super) fn put(&self, buffer: &mut Vec<u8>) {
        let start = buffer.len();
        buffer.put_u64(HEAD_MAGIC);
        if self.block == BLOCK_MIN {
            buffer.put_u32(VERSION_UNBLOCKED);
            buffer.put_u32(0);
        } else {
            buffer.put_u32(VERSION);
            buffer.put_u32(u32::try_from(self.block).unwrap_or(0));
        }
        buffer.put_u64(self.store);
        buffer.put_u64(self.checksum_seed.nonce);
        buffer.put_u64(self.checksum_seed.sequence);
        buffer.put_u64(self.lsn);
        buffer.put_u64(self.length);
        let checksum = crc32c::crc32c(buffer.get(start..).unwrap_or_default());
        buffer.put_u32(checksum);
        buffer.resize(start + SEGMENT_HEAD_BYTES, 0);
    }

    /// Parses the header at the start of a segment.
    pub(super) fn read(bytes: &[u8]) -> Result<Self, BadHead> {
        Self::parse(bytes).unwrap_or(Err(BadHead::Invalid))
    }

    /// The outer error means invalid bytes; the inner one, an intact header of an unsupported version.
    fn parse(bytes: &[u8]) -> Result<Result<Self, BadHead>, Malformed> {
        // 56 bytes of fields, then 4 of their checksum.
        let covered = bytes.get(..56).ok_or(Malformed)?;
        let mut reader = Reader::new(Bytes::copy_from_slice(bytes.get(..60).ok_or(Malformed)?));
        if reader.u64()? != HEAD_MAGIC {
            return Err(Malformed);
        }
        let (version, block) = (reader.u32()?, reader.u32()?);
        let store = reader.u64()?;
        let checksum_seed = ChecksumSeed {
            nonce: reader.u64()?,
            sequence: reader.u64()?,
        };
        let (lsn, length) = (reader.u64()?, reader.u64()?);
        if crc32c::crc32c(covered) != reader.u32()? {
            return Err(Malformed);
        }
        let block = match version {
            VERSION_UNBLOCKED => BLOCK_MIN,
            VERSION => usize::try_from(block).map_err(|_| Malformed)?,
            other => return Ok(Err(BadHead::Version(other))),
        };
        if !block.is_power_of_two() || !(BLOCK_MIN..=BLOCK_MAX).contains(&block) {
            return Err(Malformed);
        }
        Ok(Ok(Self {
            store,
            checksum_seed,
            lsn,
            length,
            block,
        }))
    }
}
