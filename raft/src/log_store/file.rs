//! The Raft log's [`Disk`] on the real file system.
//!
//! Small block-aligned writes use direct I/O where supported: syncing a cached page adds 20 us to the disk's
//! latency, mostly for the page lookup. Direct and buffered writes never share a page, since segments are
//! written in page-sized blocks.

#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "this module performs the file I/O of the log"
)]

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::direct::{AlignedBuffer, Direct};
use super::disk::{Disk, DiskFile};

/// How long to wait before trying again on a full disk.
const SPACE_RETRY_DELAY: Duration = Duration::from_millis(50);

/// A directory of the file system.
#[derive(Debug)]
pub(crate) struct FileDisk {
    directory: PathBuf,
    aligned_buffer: Arc<AlignedBuffer>,
}

impl FileDisk {
    /// A disk in `directory`, which is created when it is missing.
    pub(crate) fn open(directory: &Path) -> io::Result<Arc<Self>> {
        fs::create_dir_all(directory)?;
        if let Some(parent) = directory
            .parent()
            .filter(|parent| !parent.as_os_str().is_empty())
        {
            File::open(parent)?.sync_all()?;
        }
        Ok(Arc::new(Self {
            directory: directory.to_owned(),
            aligned_buffer: Arc::default(),
        }))
    }

    fn file(&self, name: &str, file: File) -> Arc<dyn DiskFile> {
        let direct = Direct::open(&self.directory.join(name), &file, &self.aligned_buffer);
        Arc::new(RealFile { file, direct })
    }

    fn sync_directory(&self) -> io::Result<()> {
        File::open(&self.directory)?.sync_all()
    }
}

impl Disk for FileDisk {
    fn open(&self, name: &str) -> io::Result<Option<Arc<dyn DiskFile>>> {
        match OpenOptions::new()
            .read(true)
            .write(true)
            .open(self.directory.join(name))
        {
            Ok(file) => {
                evict_from_page_cache(&file);
                Ok(Some(self.file(name, file)))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn create(&self, name: &str, length: u64) -> io::Result<Arc<dyn DiskFile>> {
        // Under another name until it is complete: a crash must not leave a short segment.
        let temporary = self.directory.join(format!("{name}.new"));
        let path = self.directory.join(name);
        let file = write_zeros(&temporary, length).inspect_err(|_| {
            // A partial file may be filling the disk.
            let _ = fs::remove_file(&temporary);
        })?;
        fs::rename(&temporary, &path)?;
        self.sync_directory()?;
        Ok(self.file(name, file))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.directory)? {
            names.extend(entry?.file_name().into_string().ok());
        }
        names.sort();
        Ok(names)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.directory.join(name))?;
        self.sync_directory()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    fn wait_for_space(&self) -> bool {
        crate::shell::pause(SPACE_RETRY_DELAY);
        true
    }
}

/// Evicts a file's clean pages from the page cache, so that reads go to the disk.
///
/// After a failed sync, Linux keeps the unwritten pages and marks them clean: a restarted process would read
/// them, sync successfully and take them for durable. Dirty pages are not evicted.
pub fn evict_from_page_cache(file: &File) {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed) {
        tracing::debug!(%error, "the page cache cannot be dropped");
    }
    #[cfg(not(target_os = "linux"))]
    let _ = file;
}

fn write_zeros(path: &Path, length: u64) -> io::Result<File> {
    // The kernel caches a large write as one folio, and each later small write to it walks all of its blocks:
    // 4 us instead of 1 with 1 MiB chunks, and more at the sync.
    const CHUNK: usize = 8 << 10;
    let mut options = OpenOptions::new();
    let mut file = options
        .read(true)
        .write(true)
        .create(true)
        .truncate(true)
        .open(path)?;
    let zeros = vec![0; CHUNK];
    let mut left = length;
    while left > 0 {
        let chunk = usize::try_from(left).unwrap_or(CHUNK).min(CHUNK);
        file.write_all(zeros.get(..chunk).unwrap_or(&zeros))?;
        left -= chunk as u64;
    }
    file.sync_all()?;
    Ok(file)
}

struct RealFile {
    file: File,
    /// The handle for direct writes.
    direct: Direct,
}

impl DiskFile for RealFile {
    fn length(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.file.read_exact_at(buffer, offset)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        match self.direct.write(offset, bytes, false) {
            Some(outcome) => outcome,
            None => self.file.write_all_at(bytes, offset),
        }
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn write_durably_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        match self.direct.write(offset, bytes, true) {
            Some(outcome) => outcome,
            None => {
                self.file.write_all_at(bytes, offset)?;
                self.file.sync_data()
            }
        }
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::io::IoSliceMut;

    use rustix::fs::statfs;
    use rustix::io::{ReadWriteFlags, preadv2};

    use super::*;

    /// `TMPFS_MAGIC` of statfs(2): tmpfs files exist only in the page cache.
    const TMPFS: i64 = 0x0102_1994;

    /// Whether the first page is cached; `None` if that cannot be determined.
    fn is_cached(path: &Path) -> Option<bool> {
        let file = File::open(path).unwrap();
        let mut page = [0; 4096];
        let read = preadv2(
            &file,
            &mut [IoSliceMut::new(&mut page)],
            0,
            ReadWriteFlags::NOWAIT,
        );
        match read {
            Ok(count) => Some(count > 0),
            Err(rustix::io::Errno::AGAIN) => Some(false),
            Err(_) => None,
        }
    }

    #[test]
    fn a_file_is_read_from_the_disk_when_it_is_opened() {
        let directory = tempfile::tempdir().unwrap();
        let disk = FileDisk::open(directory.path()).unwrap();
        let file = disk.create("a", 64 << 10).unwrap();
        // An unaligned write goes through the page cache.
        file.write_at(1, &[7; 40_000]).unwrap();
        file.sync().unwrap();
        drop(file);
        let path = directory.path().join("a");
        let is_on_disk = statfs(&path).unwrap().f_type != TMPFS;
        if !is_on_disk || is_cached(&path) != Some(true) {
            return;
        }
        // `is_cached` itself starts a readahead, which may cache the page before the call returns: so retry.
        let file = (0..100)
            .map(|_| disk.open("a").unwrap().unwrap())
            .find(|_| is_cached(&path) == Some(false))
            .expect("what a failed sync has left would be read");
        let mut read = [0; 2];
        file.read_at(0, &mut read).unwrap();
        assert_eq!(read, [0, 7]);
    }
}
