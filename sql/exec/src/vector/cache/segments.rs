//! [`Segments`]: the temporary files that hold the Parquet files of chunks, many in each.
//!
//! A temporary file has no name, so it needs a descriptor for as long as it exists. Its space is freed with its last
//! chunk.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use pontoon_base::error::SqlError;

use crate::spill::{Extent, RandomFile, SpillFiles};

/// A full cache has about this many segments.
const SEGMENTS: u64 = 128;
/// The chunks of a segment are dropped when they fill less than one of this many parts of it.
const LIVE_PARTS: usize = 4;

pub(super) struct Segments {
    files: SpillFiles,
    /// The segment that takes new chunks.
    open: Mutex<Weak<Segment>>,
}

struct Segment {
    file: RwLock<RandomFile>,
    /// Bytes of its remaining chunks.
    live: AtomicUsize,
    /// Its size once it takes no more chunks, and 0 before.
    closed_size: AtomicUsize,
}

/// The bytes of one chunk in a segment.
pub(super) struct Stored {
    segment: Arc<Segment>,
    extent: Extent,
}

impl Segments {
    pub(super) fn new(files: SpillFiles) -> Self {
        Self {
            files,
            open: Mutex::default(),
        }
    }

    pub(super) fn files(&self) -> &SpillFiles {
        &self.files
    }

    fn segment_bytes(&self) -> u64 {
        self.files.bytes_max() / SEGMENTS
    }

    /// Whether another chunk is likely to fit.
    pub(super) fn has_room(&self) -> bool {
        self.files.has_room(self.segment_bytes())
    }

    pub(super) fn store(&self, bytes: &[u8]) -> Result<Stored, SqlError> {
        let mut open = self.open.lock();
        // After a failed write, the end of the segment is unknown. It then stays closed.
        let segment = match std::mem::take(&mut *open).upgrade() {
            Some(segment) => segment,
            None => Arc::new(Segment {
                file: RwLock::new(self.files.create()?),
                live: AtomicUsize::new(0),
                closed_size: AtomicUsize::new(0),
            }),
        };
        let extent = segment.file.write().append(bytes)?;
        segment.live.fetch_add(bytes.len(), Ordering::Relaxed);
        if extent.end() < self.segment_bytes() {
            *open = Arc::downgrade(&segment);
        } else {
            segment.closed_size.store(
                usize::try_from(extent.end()).unwrap_or(usize::MAX),
                Ordering::Relaxed,
            );
        }
        Ok(Stored { segment, extent })
    }
}

impl Stored {
    pub(super) fn read(&self, offset: u64, length: usize) -> Result<Bytes, SqlError> {
        self.segment
            .file
            .read()
            .read(self.extent.part(offset, length))
    }

    /// Whether its segment consists mostly of dropped chunks.
    pub(super) fn pins_much_space(&self) -> bool {
        self.segment.live.load(Ordering::Relaxed)
            < self.segment.closed_size.load(Ordering::Relaxed) / LIVE_PARTS
    }
}

impl Drop for Stored {
    fn drop(&mut self) {
        self.segment
            .live
            .fetch_sub(self.extent.length(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_is_freed_with_its_last_chunk() {
        let segments = Segments::new(SpillFiles::in_memory().with_limit(SEGMENTS * 80));
        let mut stored = Vec::from_iter((0..9).map(|n| segments.store(&[n; 10]).unwrap()));
        assert_eq!(stored[3].read(8, 2).unwrap(), [3, 3].as_slice());
        assert_eq!(stored[8].read(0, 1).unwrap(), [8].as_slice());
        stored.drain(..6);
        assert!(!stored[0].pins_much_space());
        stored.remove(0);
        assert!(stored[0].pins_much_space() && !stored[1].pins_much_space());
        assert_eq!(segments.files().used_bytes(), 90);
        stored.remove(0);
        assert_eq!(segments.files().used_bytes(), 10);
    }
}
