//! The manifest: the range of segments (the files of the Raft log) that must exist.
//!
//! It is written and synced before a new segment starts, alternating between two copies. It lets recovery
//! detect a missing first or last segment; other gaps show in the sequence numbers.

use std::io;
use std::sync::Arc;

use bytes::{BufMut, Bytes};

use super::disk::DiskFile;
use crate::codec::{Malformed, Reader};

/// The file's name.
pub(super) const NAME: &str = "manifest";
/// Its length: two copies.
pub(super) const LENGTH: u64 = 2 * COPY_BYTES as u64;

const COPY_BYTES: usize = 4096;
const MAGIC: u64 = 0x504f_4e54_4d41_4e31;
/// Format version.
pub(super) const VERSION: u32 = 1;
/// Magic, version and padding, then the seven fields of [`Manifest`].
const CHECKSUMMED_BYTES: usize = 16 + 7 * 8;

/// The contents of the manifest.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Manifest {
    /// The id of the store that owns the log.
    pub(super) store: u64,
    /// Random, drawn when the log is created; seeds the checksums of its frames (batches of records).
    pub(super) nonce: u64,
    /// Counts the writes of the manifest.
    pub(super) generation: u64,
    /// The sequence number of the first segment that is needed.
    pub(super) oldest: u64,
    /// The sequence number of the last segment, whose header may not be written yet.
    pub(super) highest: u64,
    /// The number in the name of the last segment's file. Files are recycled, so it differs from `highest`.
    pub(super) slot: u64,
    /// The length of that file.
    pub(super) slot_length: u64,
}

/// The result of reading the manifest file.
pub(super) enum ManifestState {
    /// Nothing was ever written.
    Empty,
    Valid(Manifest),
    /// It has this unsupported format version.
    Version(u32),
    Damaged,
}

impl Manifest {
    /// Writes and syncs the manifest, leaving the copy of the previous generation alone.
    pub(super) fn write(&self, file: &Arc<dyn DiskFile>) -> io::Result<()> {
        let mut buffer = Vec::with_capacity(COPY_BYTES);
        buffer.put_u64(MAGIC);
        buffer.put_u32(VERSION);
        buffer.put_u32(0);
        for value in [
            self.store,
            self.nonce,
            self.generation,
            self.oldest,
            self.highest,
            self.slot,
            self.slot_length,
        ] {
            buffer.put_u64(value);
        }
        debug_assert_eq!(buffer.len(), CHECKSUMMED_BYTES);
        buffer.put_u32(crc32c::crc32c(&buffer));
        file.write_at((self.generation % 2) * COPY_BYTES as u64, &buffer)?;
        file.sync()
    }

    /// Reads the newest valid copy.
    pub(super) fn read(file: &Arc<dyn DiskFile>) -> io::Result<ManifestState> {
        let length = usize::try_from(file.length()?)
            .unwrap_or(usize::MAX)
            .min(2 * COPY_BYTES);
        let mut bytes = vec![0; length];
        file.read_at(0, &mut bytes)?;
        if bytes.iter().all(|byte| *byte == 0) {
            return Ok(ManifestState::Empty);
        }
        let mut newest: Option<Self> = None;
        let mut version = None;
        for copy in bytes.chunks(COPY_BYTES) {
            match Self::parse(copy) {
                Ok(Ok(manifest)) => {
                    if newest.is_none_or(|newest| newest.generation < manifest.generation) {
                        newest = Some(manifest);
                    }
                }
                Ok(Err(other)) => version = Some(other),
                Err(Malformed) => {}
            }
        }
        Ok(match (newest, version) {
            (_, Some(version)) => ManifestState::Version(version),
            (Some(manifest), None) => ManifestState::Valid(manifest),
            (None, None) => ManifestState::Damaged,
        })
    }

    /// Parses one copy. The inner error is the version of an intact copy in an unsupported format.
    fn parse(copy: &[u8]) -> Result<Result<Self, u32>, Malformed> {
        let covered = copy.get(..CHECKSUMMED_BYTES).ok_or(Malformed)?;
        let whole = copy.get(..CHECKSUMMED_BYTES + 4).ok_or(Malformed)?;
        let mut reader = Reader::new(Bytes::copy_from_slice(whole));
        if reader.u64()? != MAGIC {
            return Err(Malformed);
        }
        let version = reader.u32()?;
        let _ = reader.u32()?;
        let manifest = Self {
            store: reader.u64()?,
            nonce: reader.u64()?,
            generation: reader.u64()?,
            oldest: reader.u64()?,
            highest: reader.u64()?,
            slot: reader.u64()?,
            slot_length: reader.u64()?,
        };
        if crc32c::crc32c(covered) != reader.u32()? {
            return Err(Malformed);
        }
        Ok(if version == VERSION {
            Ok(manifest)
        } else {
            Err(version)
        })
    }
}
