//! The file system of a data directory: free space, the ballast file, and the journals (write-ahead logs) of
//! the storage engine, fjall: their preallocation, replacement and eviction from the page cache.
//!
//! The *ballast* is a preallocated file that is deleted to free space when the disk is full.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use pontoon_raft::log_store::evict_from_page_cache;
use rustix::fs::{FallocateFlags, fallocate};

/// The file system on which a directory lies, with a ballast file in that directory.
#[derive(Debug)]
pub(crate) struct DirectoryVolume {
    directory: PathBuf,
    ballast_bytes: AtomicU64,
}

/// The name of the ballast file.
const BALLAST: &str = "ballast";

pub(crate) fn open_to_read(path: &Path) -> io::Result<File> {
    File::open(path)
}

/// Whether the error means that the disk is full or a quota is exceeded.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

/// Whether the file system does not support the operation.
fn is_unsupported(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::Unsupported | io::ErrorKind::InvalidInput
    )
}

impl DirectoryVolume {
    /// Opens the volume of a directory that this process has locked. Deletes a leftover ballast
    /// file, because opening a store on a full disk needs space.
    pub(crate) fn open(directory: &Path) -> Self {
        let volume = Self {
            directory: directory.to_path_buf(),
            ballast_bytes: AtomicU64::new(0),
        };
        if let Err(error) = volume.set_ballast(0) {
            tracing::warn!(
                "could not remove the file store/ballast of the data directory: {error}"
            );
        }
        volume
    }
}

impl Volume for DirectoryVolume {
    fn free_bytes(&self) -> Option<u64> {
        fs2::available_space(&self.directory).ok()
    }

    fn total_bytes(&self) -> Option<u64> {
        fs2::total_space(&self.directory).ok()
    }

    fn ballast_bytes(&self) -> u64 {
        self.ballast_bytes.load(Ordering::Acquire)
    }

    fn set_ballast(&self, bytes: u64) -> io::Result<()> {
        let path = self.directory.join(BALLAST);
        self.ballast_bytes.store(0, Ordering::Release);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        if bytes == 0 {
            return Ok(());
        }
        let file = File::create_new(&path)?;
        if let Err(error) = fallocate(&file, FallocateFlags::empty(), 0, bytes) {
            // Free the partial allocation.
            let _ = fs::remove_file(&path);
            return Err(error.into());
        }
        self.ballast_bytes.store(bytes, Ordering::Release);
        Ok(())
    }
}

/// The numbers of the files `NUMBER.EXTENSION` in a directory, in order.
pub(super) fn numbered_files(directory: &Path, extension: &str) -> io::Result<Vec<u64>> {
    let mut numbers = Vec::new();
    for entry in fs::read_dir(directory)? {
        let name = entry?.file_name();
        let stem = name
            .to_str()
            .and_then(|name| name.strip_suffix(extension)?.strip_suffix('.'));
        numbers.extend(stem.and_then(|stem| stem.parse::<u64>().ok()));
    }
    numbers.sort_unstable();
    Ok(numbers)
}

/// The numbers of the journal files in a directory, in order.
pub(super) fn journals(directory: &Path) -> io::Result<Vec<u64>> {
    numbered_files(directory, "jnl")
}

pub(super) fn journal_path(directory: &Path, number: u64) -> PathBuf {
    directory.join(format!("{number}.jnl"))
}

/// Evicts a closed database's journals from the page cache, so that recovery does not take the pages of a
/// failed sync for durable. Tables and manifests need no eviction: they take effect only after a successful
/// sync.
pub(crate) fn evict_journals_from_page_cache(directory: &Path) -> io::Result<()> {
    for number in journals(directory)? {
        evict_from_page_cache(&File::open(journal_path(directory, number))?);
    }
    Ok(())
}

/// Replaces the journals in `directory` with an empty one, as fjall does after flushing their
/// contents. The database must be closed and fully flushed.
pub(super) fn restart_journal(directory: &Path) -> io::Result<()> {
    let old = journals(directory)?;
    let Some(newest) = old.iter().max() else {
        return Ok(());
    };
    let path = |number: u64| journal_path(directory, number);
    // Create the new one first: without any journal, fjall restarts its sequence numbers.
    File::create_new(path(newest + 1))?.sync_all()?;
    File::open(directory)?.sync_all()?;
    for number in old {
        fs::remove_file(path(number))?;
    }
    File::open(directory)?.sync_all()
}

/// Preallocates disk blocks for the engine's journal.
///
/// fjall creates its journal as a sparse file, so any write may hit a full disk, which poisons the
/// database. A write that has reserved space with [`Self::reserve`] finds its blocks already
/// allocated.
///
/// Not covered: the first writes to a journal that fjall has created since the last [`Self::check_space`].
#[derive(Debug)]
pub(crate) struct JournalSpace {
    directory: PathBuf,
    state: Mutex<Preallocated>,
    /// The last check or reservation could not preallocate enough; readable without the lock of `state`.
    lacks_space: AtomicBool,
}

#[derive(Debug, Default)]
struct Preallocated {
    /// The number of the journal at the last check.
    journal: u64,
    /// Preallocated bytes that are still unused.
    left: u64,
    /// The file system does not support preallocation.
    is_unsupported_here: bool,
}

/// Bytes of journal to preallocate.
const JOURNAL_AHEAD: u64 = 16 << 20;
/// The journal is short of space if less than this is left after an attempt to extend it.
const JOURNAL_AHEAD_MIN: u64 = 4 << 20;
/// A generous bound on the bytes that fjall buffers.
const JOURNAL_SLACK: u64 = 64 << 10;
/// How long to wait before trying again on a full disk.
const SPACE_RETRY_DELAY: Duration = Duration::from_millis(20);

impl JournalSpace {
    /// Tracks the newest journal in `directory`. Preallocation starts with the first [`Self::reserve`] or
    /// [`Self::check_space`].
    pub(crate) fn new(directory: &Path) -> Self {
        Self {
            directory: directory.to_path_buf(),
            state: Mutex::default(),
            lacks_space: AtomicBool::new(false),
        }
    }

    /// Reserves `bytes` of preallocated space. Blocks while the disk is too full to extend it,
    /// which is safe because nothing has been written yet.
    pub(crate) fn reserve(&self, bytes: u64) {
        let mut preallocated = self.state.lock();
        while preallocated.left < bytes.saturating_add(JOURNAL_SLACK) {
            let wanted = bytes.saturating_add(JOURNAL_AHEAD);
            if self.extend(&mut preallocated, wanted) {
                self.lacks_space.store(false, Ordering::Release);
            } else {
                self.lacks_space.store(true, Ordering::Release);
                std::thread::sleep(SPACE_RETRY_DELAY);
            }
        }
        preallocated.left = preallocated.left.saturating_sub(bytes);
    }

    /// Tops up the preallocation; returns whether less than [`JOURNAL_AHEAD_MIN`] is left even so.
    pub(crate) fn check_space(&self) -> bool {
        // The lock may be held by a writer that waits for space.
        let Some(mut preallocated) = self.state.try_lock() else {
            return self.lacks_space.load(Ordering::Acquire);
        };
        if preallocated.left < JOURNAL_AHEAD / 2 || self.newest() != Some(preallocated.journal) {
            self.extend(&mut preallocated, JOURNAL_AHEAD);
        }
        let lacks_space = preallocated.left < JOURNAL_AHEAD_MIN;
        self.lacks_space.store(lacks_space, Ordering::Release);
        lacks_space
    }

    /// Whether writes may block for lack of space.
    pub(crate) fn is_short_of_space(&self) -> bool {
        self.lacks_space.load(Ordering::Acquire)
    }

    fn newest(&self) -> Option<u64> {
        journals(&self.directory).ok()?.into_iter().max()
    }

    /// Preallocates until `wanted` bytes are available; false if the disk is full.
    fn extend(&self, preallocated: &mut Preallocated, wanted: u64) -> bool {
        if preallocated.is_unsupported_here {
            preallocated.left = u64::MAX;
            return true;
        }
        let newest = self.newest();
        if newest != Some(preallocated.journal) {
            preallocated.left = 0;
            preallocated.journal = newest.unwrap_or_default();
        }
        let path = journal_path(&self.directory, preallocated.journal);
        let missing = wanted.saturating_sub(preallocated.left);
        let allocated = OpenOptions::new().write(true).open(&path).and_then(|file| {
            // A new journal is sparse and has its full length from the start, so its block count
            // covers the written and the preallocated part. A journal that was reopened, or has
            // outgrown that length, ends at the write position.
            let metadata = file.metadata()?;
            let (length, blocks) = (metadata.len(), metadata.blocks().saturating_mul(512));
            let end = blocks.saturating_add(missing);
            let end = end.min(length.saturating_add(wanted));
            // The length must stay: fjall appends at the end.
            fallocate(&file, FallocateFlags::KEEP_SIZE, 0, end)?;
            Ok(())
        });
        match allocated {
            Ok(()) => preallocated.left = preallocated.left.max(wanted),
            Err(error) if is_full(&error) => return false,
            Err(error) if is_unsupported(&error) => {
                tracing::warn!(
                    "the file system cannot reserve space, so a full disk may stop this node: {error}"
                );
                preallocated.is_unsupported_here = true;
                preallocated.left = u64::MAX;
            }
            Err(error) => {
                // The error may be transient, such as a lack of file descriptors: this write
                // proceeds unprotected, and a later one retries the allocation.
                tracing::warn!("could not reserve space for {}: {error}", path.display());
                preallocated.left = preallocated.left.max(wanted);
            }
        }
        true
    }
}

/// The file system on which a store lies.
pub trait Volume: Send + Sync + 'static {
    /// Bytes available to this process; `None` if unknown.
    fn free_bytes(&self) -> Option<u64>;

    /// Size of the file system; `None` if unknown.
    fn total_bytes(&self) -> Option<u64> {
        None
    }

    /// The current size of the ballast file.
    fn ballast_bytes(&self) -> u64;

    /// Resizes the ballast file; zero releases it. After an error the ballast counts as released.
    fn set_ballast(&self, bytes: u64) -> io::Result<()>;
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `TMPFS_MAGIC` of statfs(2).
    const TMPFS: i64 = 0x0102_1994;

    /// A transient error, such as a lack of file descriptors, must not disable preallocation.
    #[test]
    fn preallocation_resumes_after_a_transient_error() {
        let directory = tempfile::tempdir().unwrap();
        let space = JournalSpace::new(directory.path());
        // There is no journal yet: it cannot be opened.
        space.reserve(1);
        let journal = directory.path().join("1.jnl");
        File::create(&journal).unwrap();
        space.reserve(JOURNAL_AHEAD);
        let blocks = fs::metadata(&journal).unwrap().blocks() * 512;
        assert!(blocks >= JOURNAL_AHEAD, "{blocks} bytes are allocated");
    }

    /// Pages that a failed sync has left in the page cache would be mistaken for durable data.
    #[test]
    fn journals_are_read_from_the_disk() {
        use rustix::io::{ReadWriteFlags, preadv2};
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("1.jnl");
        fs::write(&path, [7; 64 << 10]).unwrap();
        let journal = File::open(&path).unwrap();
        journal.sync_all().unwrap();
        let in_memory = || {
            let (mut page, flags) = ([0; 1], ReadWriteFlags::NOWAIT);
            preadv2(&journal, &mut [io::IoSliceMut::new(&mut page)], 0, flags)
        };
        // tmpfs cannot evict pages, and some kernels do not support the probe.
        if in_memory().is_ok() && rustix::fs::fstatfs(&journal).unwrap().f_type != TMPFS {
            // The probe starts a readahead, which may finish before the probe does.
            let is_evicted = (0..100).any(|_| {
                evict_journals_from_page_cache(directory.path()).unwrap();
                in_memory() == Err(rustix::io::Errno::AGAIN)
            });
            assert!(is_evicted);
        }
    }
}
