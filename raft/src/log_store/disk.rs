//! The file system interface of the log, implemented by the real disk and a simulated one.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// A directory of files.
pub(crate) trait Disk: Send + Sync + 'static {
    /// Opens a file; `None` if it does not exist. Data read from it is known to be durable only after
    /// [`DiskFile::sync`].
    fn open(&self, name: &str) -> io::Result<Option<Arc<dyn DiskFile>>>;

    /// Creates a file of `length` zero bytes whose blocks are allocated. The file, its length and
    /// its name are durable when this returns.
    fn create(&self, name: &str, length: u64) -> io::Result<Arc<dyn DiskFile>>;

    /// The names of all files, sorted.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Removes a file.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// The path of a file, for error messages.
    fn path(&self, name: &str) -> PathBuf;

    /// Called after a disk-full error: waits briefly and returns whether to retry.
    fn wait_for_space(&self) -> bool;
}

/// A file of a fixed length.
pub(crate) trait DiskFile: Send + Sync + 'static {
    /// Its length in bytes.
    fn length(&self) -> io::Result<u64>;

    /// Fills `buffer` from `offset` on.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;

    /// Writes `bytes` at `offset`, within the file's length. Not durable before [`Self::sync`].
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Makes every write before this call durable.
    fn sync(&self) -> io::Result<()>;

    /// Like [`Self::write_at`], but `bytes` are durable on return. Earlier writes elsewhere may not be.
    fn write_durably_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;
}
