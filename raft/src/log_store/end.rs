//! [`EndFile`]: a file beside the segments that records how far the log was synced.
//!
//! A last segment that has lost its last frames, or is an older copy of itself, looks like a shorter log. This
//! file tells the two apart. It is written after each sync and before the acknowledgement, and is never synced
//! itself.
//!
//! Invariant: the recorded end is never beyond the synced one. After a kill the two are equal. After a power
//! failure it may be earlier, and a file that is missing or invalid says nothing.
//!
//! ```text
//! nonce of the log (8) ‖ number of the next record (8) ‖ CRC-32C of both (4)
//! ```

use std::io;
use std::sync::Arc;

use super::disk::{Disk, DiskFile};

const NAME: &str = "end";
const LENGTH: usize = 20;

/// The file of an open log.
pub(super) struct EndFile {
    /// `None` if it could not be created, as on a full disk.
    file: Option<Arc<dyn DiskFile>>,
    nonce: u64,
}

fn open_whole(disk: &dyn Disk) -> io::Result<Option<Arc<dyn DiskFile>>> {
    match disk.open(NAME)? {
        Some(file) if file.length()? >= LENGTH as u64 => Ok(Some(file)),
        _ => Ok(None),
    }
}

fn encode(nonce: u64, lsn: u64) -> [u8; LENGTH] {
    let numbers = (u128::from(nonce) << 64 | u128::from(lsn)).to_be_bytes();
    let mut encoded = [0; LENGTH];
    let (covered, sum) = encoded.split_at_mut(numbers.len());
    covered.copy_from_slice(&numbers);
    sum.copy_from_slice(&crc32c::crc32c(&numbers).to_be_bytes());
    encoded
}

impl EndFile {
    /// The number of the record after the last synced one, if the file records one for the log with `nonce`.
    pub(super) fn read(disk: &dyn Disk, nonce: u64) -> Option<u64> {
        let mut stored = [0; LENGTH];
        open_whole(disk).ok()??.read_at(0, &mut stored).ok()?;
        let lsn = u64::from_be_bytes(*stored.get(8..)?.first_chunk()?);
        (stored == encode(nonce, lsn)).then_some(lsn)
    }

    /// Opens or creates the file.
    pub(super) fn open(disk: &dyn Disk, nonce: u64) -> Self {
        let file = open_whole(disk)
            .transpose()
            .unwrap_or_else(|| disk.create(NAME, LENGTH as u64));
        if let Err(error) = &file {
            let path = disk.path(NAME);
            tracing::warn!(
                "could not create {}, so a loss of the log's last records may go unnoticed: {error}",
                path.display()
            );
        }
        Self {
            file: file.ok(),
            nonce,
        }
    }

    /// Records that all records before `lsn` are synced.
    pub(super) fn set(&self, lsn: u64) {
        if let Some(file) = &self.file {
            // An earlier end is still true, and a failing disk fails the next frame.
            let _ = file.write_at(0, &encode(self.nonce, lsn));
        }
    }
}
