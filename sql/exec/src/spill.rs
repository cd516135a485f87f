//! [`SpillFiles`]: temporary files for rows that exceed query memory.
//!
//! They are in the store's scratch directory, inside the data directory. Files are anonymous and disappear
//! with the query or the process. Their total size per node is limited, and they leave enough free space for
//! commits.

use std::io::{self, Write};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use datafusion::common::Result as DfResult;
use datafusion::error::DataFusionError;
use datafusion::execution::spill_file::{SpillFile, SpillWriter, TempFileFactory};
use futures::Stream;
use futures::stream::try_unfold;
use parking_lot::RwLock;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_kv::shell::{Scratch, ScratchFile};
use pontoon_kv::storage::MemoryScratch;
use pontoon_kv::{Db, DiskStats};

/// Write buffer size.
const WRITE_BYTES: usize = 1 << 20;
/// Bytes that are read at once.
const READ_BYTES: usize = 256 << 10;

/// Commits are refused below a floor of free disk space. Spilling stops at this many floors.
const SPILL_FLOORS: u64 = 2;
/// The column cache drops its files below the first of these, and writes none below the second.
const CACHE_FLOORS: (u64, u64) = (3, 4);

/// Callback that reports free disk space.
type DiskStatsFn = dyn Fn() -> DiskStats + Send + Sync;

/// Creates spill files. Cheap to clone.
#[derive(Clone)]
pub struct SpillFiles(Arc<Shared>);

/// The directory and the size limit that all spill files of a node share.
struct Shared {
    scratch: Arc<dyn Scratch>,
    disk_stats: Arc<DiskStatsFn>,
    bytes_max: u64,
    /// Bytes of all files.
    used: AtomicU64,
}

impl SpillFiles {
    /// Spills to the store's scratch directory, up to `bytes_max` in total.
    pub fn in_scratch_of(store: &Db, bytes_max: u64) -> Self {
        let (scratch, store) = (store.scratch(), store.clone());
        Self::new(scratch, Arc::new(move || store.disk_stats()), bytes_max)
    }

    /// Files in memory, for tests.
    pub fn in_memory() -> Self {
        let (scratch, disk_stats) = (Arc::new(MemoryScratch), Arc::new(DiskStats::default));
        Self::new(scratch, disk_stats, u64::MAX)
    }

    pub(crate) fn new(
        scratch: Arc<dyn Scratch>,
        disk_stats: Arc<DiskStatsFn>,
        bytes_max: u64,
    ) -> Self {
        Self(Arc::new(Shared {
            scratch,
            disk_stats,
            bytes_max,
            used: AtomicU64::new(0),
        }))
    }

    /// Other files in the same place, up to `bytes_max` in total.
    pub fn with_limit(&self, bytes_max: u64) -> Self {
        Self::new(
            Arc::clone(&self.0.scratch),
            Arc::clone(&self.0.disk_stats),
            bytes_max,
        )
    }

    pub(crate) fn bytes_max(&self) -> u64 {
        self.0.bytes_max
    }

    /// Whether the column cache may write `bytes` more.
    pub(crate) fn has_room(&self, bytes: u64) -> bool {
        self.used_bytes().saturating_add(bytes) <= self.0.bytes_max
            && self.0.leaves_free(bytes, CACHE_FLOORS.1)
    }

    /// Whether commits and spills need the space of the column cache.
    pub(crate) fn is_disk_low(&self) -> bool {
        !self.0.leaves_free(0, CACHE_FLOORS.0)
    }

    /// An empty file.
    pub(crate) fn create(&self) -> Result<RandomFile, SqlError> {
        let file = self
            .0
            .scratch
            .create()
            .map_err(|error| io_error("create", &error))?;
        Ok(RandomFile(Contents {
            files: Arc::clone(&self.0),
            file: RwLock::new(file),
            length: AtomicU64::new(0),
        }))
    }

    /// Bytes of all files.
    pub fn used_bytes(&self) -> u64 {
        self.0.used.load(Ordering::Relaxed)
    }
}

impl Shared {
    fn leaves_free(&self, bytes: u64, floors: u64) -> bool {
        let disk = (self.disk_stats)();
        disk.free_bytes.is_none_or(|free| {
            free >= disk
                .floor_bytes
                .saturating_mul(floors)
                .saturating_add(bytes)
        })
    }

    /// Counts `bytes` against `bytes_max` before they are written. Fails at that limit or if the disk is
    /// nearly full.
    fn take(&self, bytes: u64) -> Result<(), SqlError> {
        if !self.leaves_free(bytes, SPILL_FLOORS) {
            return Err(full());
        }
        let add = |used: u64| Some(used.saturating_add(bytes)).filter(|sum| *sum <= self.bytes_max);
        let taken = self
            .used
            .try_update(Ordering::Relaxed, Ordering::Relaxed, add);
        taken.map(drop).map_err(|_| {
            SqlError::new(
                SqlState::CONFIGURATION_LIMIT_EXCEEDED,
                format!(
                    "temporary file size exceeds the limit of this node ({}kB)",
                    self.bytes_max / 1_024
                ),
            )
            .with_hint("Start the node with more --query-disk-bytes or --query-memory-bytes.")
        })
    }
}

fn full() -> SqlError {
    SqlError::new(
        SqlState::DISK_FULL,
        "could not write to a temporary file: No space left on device",
    )
    .with_hint("Free up space on the disk that holds the data directory.")
}

/// Converts an IO error to an SQL error.
fn io_error(action: &str, error: &io::Error) -> SqlError {
    if error.kind() == io::ErrorKind::StorageFull {
        return full();
    }
    SqlError::new(
        SqlState::IO_ERROR,
        format!("could not {action} a temporary file: {error}"),
    )
}

impl TempFileFactory for SpillFiles {
    fn create_temp_file(&self, _: &str) -> DfResult<Arc<dyn SpillFile>> {
        Ok(Arc::new(Spilled(Arc::new(
            self.create().map_err(into_datafusion_error)?.0,
        ))))
    }
}

fn into_datafusion_error(error: SqlError) -> DataFusionError {
    crate::error::into_datafusion(error)
}

/// A spill file that is read by position. Its methods block on the disk.
pub(crate) struct RandomFile(Contents);

/// The place of some bytes in a [`RandomFile`].
#[derive(Clone, Copy)]
pub(crate) struct Extent {
    start: u64,
    length: usize,
}

impl Extent {
    pub(crate) fn length(self) -> usize {
        self.length
    }

    pub(crate) fn end(self) -> u64 {
        self.start + self.length as u64
    }

    pub(crate) fn part(self, offset: u64, length: usize) -> Self {
        Self {
            start: self.start + offset,
            length,
        }
    }
}

impl RandomFile {
    pub(crate) fn append(&mut self, bytes: &[u8]) -> Result<Extent, SqlError> {
        let start = self.0.length.load(Ordering::Relaxed);
        self.0.append(bytes).map(|()| Extent {
            start,
            length: bytes.len(),
        })
    }

    pub(crate) fn read(&self, extent: Extent) -> Result<Bytes, SqlError> {
        self.0
            .file
            .read()
            .read(extent.start, extent.length)
            .map_err(|error| io_error("read", &error))
    }
}

/// DataFusion's handle of one spill file.
struct Spilled(Arc<Contents>);

/// The state of one file, shared with its writer and its readers.
struct Contents {
    files: Arc<Shared>,
    file: RwLock<Box<dyn ScratchFile>>,
    length: AtomicU64,
}

impl Contents {
    fn append(&self, bytes: &[u8]) -> Result<(), SqlError> {
        let length = bytes.len() as u64;
        self.files.take(length)?;
        let written = self.file.write().append(bytes);
        // The reservation is released with the file, even if the write fails.
        self.length.fetch_add(length, Ordering::Release);
        written.map_err(|error| io_error("write to", &error))
    }
}

impl Drop for Contents {
    fn drop(&mut self) {
        let length = self.length.load(Ordering::Relaxed);
        self.files.used.fetch_sub(length, Ordering::Relaxed);
    }
}

impl SpillFile for Spilled {
    fn size(&self) -> Option<u64> {
        Some(self.0.length.load(Ordering::Relaxed))
    }

    fn read_stream(&self) -> DfResult<Pin<Box<dyn Stream<Item = DfResult<Bytes>> + Send>>> {
        let contents = Arc::clone(&self.0);
        Ok(Box::pin(try_unfold(0, move |at: u64| {
            let contents = Arc::clone(&contents);
            async move {
                // An exchange reads a file while it is still being written, so its end moves.
                let length = usize::try_from(contents.length.load(Ordering::Acquire) - at)
                    .unwrap_or(READ_BYTES);
                let length = length.min(READ_BYTES);
                if length == 0 {
                    return Ok(None);
                }
                // It blocks, as writes do. A hand-over for each read would move the statement through dozens of threads, whose
                // heaps all keep memory.
                pontoon_base::scheduling::yield_if_long().await;
                pontoon_base::interrupt::check().map_err(into_datafusion_error)?;
                let read = contents.file.read().read(at, length);
                let bytes =
                    read.map_err(|error| into_datafusion_error(io_error("read", &error)))?;
                Ok::<_, DataFusionError>(Some((bytes, at + length as u64)))
            }
        })))
    }

    fn open_writer(&self) -> DfResult<Box<dyn SpillWriter>> {
        Ok(Box::new(Writer {
            contents: Arc::clone(&self.0),
            buffer: Vec::with_capacity(WRITE_BYTES),
        }))
    }
}

/// A buffered writer for a spill file.
struct Writer {
    contents: Arc<Contents>,
    buffer: Vec<u8>,
}

impl Write for Writer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() + bytes.len() > WRITE_BYTES {
            self.flush()?;
        }
        if bytes.len() >= WRITE_BYTES {
            self.contents.append(bytes).map_err(io::Error::other)?;
        } else {
            self.buffer.extend_from_slice(bytes);
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        if !self.buffer.is_empty() {
            let written = self.contents.append(&self.buffer);
            self.buffer.clear();
            written.map_err(io::Error::other)?;
        }
        Ok(())
    }
}

impl SpillWriter for Writer {
    fn finish(&mut self) -> DfResult<()> {
        Ok(self.flush()?)
    }
}

#[cfg(test)]
mod tests {
    use futures::TryStreamExt;

    use super::*;
    use crate::error::from_datafusion;

    /// A file with these bytes.
    fn written(files: &SpillFiles, bytes: &[u8]) -> Result<Arc<dyn SpillFile>, SqlError> {
        let write = || -> DfResult<Arc<dyn SpillFile>> {
            let file = files.create_temp_file("a test")?;
            let mut writer = file.open_writer()?;
            for piece in bytes.chunks(WRITE_BYTES / 3 + 1) {
                writer.write_all(piece)?;
            }
            writer.finish()?;
            Ok(file)
        };
        write().map_err(from_datafusion)
    }

    #[tokio::test]
    async fn a_reader_gets_the_bytes_that_are_flushed_after_its_start() {
        let file = SpillFiles::in_memory().create_temp_file("a test").unwrap();
        let (mut writer, mut reader) = (file.open_writer().unwrap(), file.read_stream().unwrap());
        for bytes in [b"first", b"later"] {
            writer
                .write_all(bytes)
                .and_then(|()| writer.flush())
                .unwrap();
            assert_eq!(reader.try_next().await.unwrap().unwrap(), bytes.as_slice());
        }
    }

    #[tokio::test]
    async fn bytes_round_trip_and_a_dropped_file_frees_its_space() {
        let files = SpillFiles::in_memory();
        let bytes: Vec<u8> = (0..3 * WRITE_BYTES + 7).map(|n| (n % 251) as u8).collect();
        let file = written(&files, &bytes).unwrap();
        assert_eq!(files.used_bytes(), bytes.len() as u64);
        for _ in 0..2 {
            let read: Vec<Bytes> = file.read_stream().unwrap().try_collect().await.unwrap();
            assert_eq!(read.concat(), bytes);
        }
        drop(file);
        assert_eq!(files.used_bytes(), 0);
    }

    #[test]
    fn spill_files_respect_their_total_limit_and_the_disk_reserve() {
        let with = |free, bytes_max| {
            let disk_stats = move || DiskStats {
                free_bytes: Some(free),
                floor_bytes: 1_000,
                ..DiskStats::default()
            };
            SpillFiles::new(Arc::new(MemoryScratch), Arc::new(disk_stats), bytes_max)
        };
        let files = with(u64::MAX, 10);
        let first = written(&files, b"123456").unwrap();
        let state = |written: Result<_, SqlError>| written.map(drop).unwrap_err().state;
        assert_eq!(
            state(written(&files, b"12345")),
            SqlState::CONFIGURATION_LIMIT_EXCEEDED
        );
        drop(first);
        written(&files, b"12345").unwrap();
        assert_eq!(
            state(written(&with(2_004, 10), b"12345")),
            SqlState::DISK_FULL
        );
        written(&with(2_005, 10), b"12345").unwrap();
    }
}
