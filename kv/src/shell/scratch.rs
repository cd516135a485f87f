//! Temporary files for data that spills from memory.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;

/// A directory of anonymous files: each is unlinked right after creation, so a killed process
/// leaves nothing behind.
#[derive(Debug)]
pub(crate) struct ScratchDirectory {
    directory: PathBuf,
    /// Bytes of the file system that must stay free: the disk reserve.
    keep_free: u64,
    /// The number that names the next file.
    next: AtomicU64,
}

#[derive(Debug)]
struct AnonymousFile {
    file: File,
    directory: PathBuf,
    keep_free: u64,
}

impl ScratchDirectory {
    /// Opens the directory, creating it when there is none.
    pub(crate) fn open(directory: &Path, keep_free: u64) -> io::Result<Self> {
        fs::create_dir_all(directory)?;
        // Remove files of a process that was killed between creating and unlinking them.
        for entry in fs::read_dir(directory)? {
            fs::remove_file(entry?.path())?;
        }
        Ok(Self {
            directory: directory.to_path_buf(),
            keep_free,
            next: AtomicU64::new(1),
        })
    }
}

impl Scratch for ScratchDirectory {
    fn create(&self) -> io::Result<Box<dyn ScratchFile>> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let path = self.directory.join(number.to_string());
        let mut options = OpenOptions::new();
        options.create_new(true).read(true).write(true);
        let file = match options.open(&path) {
            // The directory was removed externally, by hand or by a cleanup job.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                fs::create_dir_all(&self.directory)?;
                options.open(&path)?
            }
            opened => opened?,
        };
        fs::remove_file(&path)?;
        Ok(Box::new(AnonymousFile {
            file,
            directory: self.directory.clone(),
            keep_free: self.keep_free,
        }))
    }
}

impl ScratchFile for AnonymousFile {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let free = fs2::available_space(&self.directory).unwrap_or(u64::MAX);
        if free.saturating_sub(bytes.len() as u64) < self.keep_free {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.file.write_all(bytes)
    }

    fn read(&self, at: u64, length: usize) -> io::Result<Bytes> {
        let mut bytes = vec![0; length];
        self.file.read_exact_at(&mut bytes, at)?;
        Ok(bytes.into())
    }

    fn write_back(&self) {
        if let Err(error) = self.file.sync_data() {
            tracing::warn!("could not write a temporary file to disk: {error}");
        }
    }
}

/// Creates anonymous temporary files.
pub trait Scratch: Send + Sync + 'static {
    /// An empty file. May block on the disk.
    fn create(&self) -> io::Result<Box<dyn ScratchFile>>;
}

/// A temporary file, deleted when it is dropped or the process exits.
pub trait ScratchFile: Send + Sync + 'static {
    /// Appends bytes. May block on the disk.
    ///
    /// # Errors
    /// [`io::ErrorKind::StorageFull`], also if the write would use the disk reserve.
    fn append(&mut self, bytes: &[u8]) -> io::Result<()>;

    /// Reads `length` bytes at offset `at`.
    fn read(&self, at: u64, length: usize) -> io::Result<Bytes>;

    /// Writes cached data to the disk now instead of when the kernel chooses. Blocks on the disk.
    fn write_back(&self) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scratch_files_are_unlinked_and_respect_the_disk_reserve() {
        let directory = tempfile::tempdir().unwrap();
        let names = || fs::read_dir(directory.path()).unwrap().count();
        fs::write(directory.path().join("7"), "left by another").unwrap();
        let scratch = ScratchDirectory::open(directory.path(), 0).unwrap();
        assert_eq!(names(), 0);
        let mut file = scratch.create().unwrap();
        file.append(b"one").unwrap();
        file.append(b"two").unwrap();
        assert_eq!(names(), 0);
        assert_eq!(&file.read(2, 3).unwrap()[..], b"etw");
        assert!(file.read(4, 3).is_err());
        fs::remove_dir(directory.path()).unwrap();
        let mut another = scratch.create().unwrap();
        another.append(b"after the directory was removed").unwrap();
        assert_eq!(names(), 0);
        let tight = ScratchDirectory::open(directory.path(), u64::MAX).unwrap();
        let refused = tight.create().unwrap().append(b"one").unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::StorageFull);
    }
}
