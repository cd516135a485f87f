//! Direct I/O (`O_DIRECT`) for log writes.
//!
//! A direct write must be block-aligned in memory and in the file, so it is copied through an aligned buffer.
//! If the platform or file system does not support it, the caller falls back to a buffered write.
//!
//! Buffered reads of the file must not read ahead into blocks that are being written, so [`Direct::open`]
//! disables readahead.

use std::path::Path;
use std::sync::Arc;

#[cfg(target_os = "linux")]
pub(super) use linux::Direct;
#[cfg(not(target_os = "linux"))]
pub(super) use other::Direct;

use parking_lot::Mutex;

/// Alignment of direct writes: one page, and a multiple of any disk's sector size.
const BLOCK: usize = 4096;
/// The longest direct write. Longer ones gain nothing from direct I/O and go through the page cache.
const BYTES_MAX: usize = 256 << 10;

/// The aligned buffer for direct writes, shared by a directory's files, which are written one at a time.
#[derive(Debug, Default)]
pub(super) struct AlignedBuffer {
    bytes: Mutex<Vec<u8>>,
}

impl AlignedBuffer {
    /// Calls `body` with a copy of `bytes` whose address is a multiple of [`BLOCK`]; `None` if it does not
    /// fit.
    fn with<T>(&self, bytes: &[u8], body: impl FnOnce(&[u8]) -> T) -> Option<T> {
        let mut memory = self.bytes.lock();
        if memory.is_empty() {
            memory.resize(BYTES_MAX + BLOCK, 0);
        }
        let start = memory.as_ptr().align_offset(BLOCK);
        let copy = memory.get_mut(start..start.checked_add(bytes.len())?)?;
        copy.copy_from_slice(bytes);
        Some(body(copy))
    }
}

/// Whether a write's alignment and size allow direct I/O.
fn is_eligible(offset: u64, bytes: &[u8]) -> bool {
    let is_aligned = offset.is_multiple_of(BLOCK as u64) && bytes.len().is_multiple_of(BLOCK);
    is_aligned && (1..=BYTES_MAX).contains(&bytes.len())
}

#[cfg(target_os = "linux")]
mod linux {
    #![expect(
        clippy::disallowed_types,
        reason = "this module performs the file I/O of the log"
    )]

    use std::fs::{File, OpenOptions};
    use std::io::{self, IoSlice};
    use std::os::unix::fs::OpenOptionsExt;
    use std::sync::atomic::{AtomicBool, Ordering};

    use rustix::fs::{Advice, OFlags};
    use rustix::io::{Errno, ReadWriteFlags};

    use super::{AlignedBuffer, Arc, Path, is_eligible};

    /// A file opened for direct writes.
    pub(in super::super) struct Direct {
        /// `None` if direct I/O is unavailable.
        file: Option<File>,
        /// The file system has rejected a direct write as unsupported, so no more are tried.
        refused: AtomicBool,
        aligned_buffer: Arc<AlignedBuffer>,
    }

    impl Direct {
        /// Opens `path` for direct writes; `cached` is the same file's handle for buffered reads.
        pub(in super::super) fn open(
            path: &Path,
            cached: &File,
            aligned_buffer: &Arc<AlignedBuffer>,
        ) -> Self {
            let flags = i32::try_from(OFlags::DIRECT.bits()).unwrap_or(0);
            let file = OpenOptions::new()
                .write(true)
                .custom_flags(flags)
                .open(path)
                .ok()
                // Readahead that races with a direct write could leave a stale page in the cache.
                .filter(|_| rustix::fs::fadvise(cached, 0, None, Advice::Random).is_ok());
            Self {
                file,
                refused: AtomicBool::new(false),
                aligned_buffer: Arc::clone(aligned_buffer),
            }
        }

        /// Writes `bytes` at `offset`, durably if requested. `None`: nothing was written, and the caller must
        /// use a buffered write.
        pub(in super::super) fn write(
            &self,
            offset: u64,
            bytes: &[u8],
            durably: bool,
        ) -> Option<io::Result<()>> {
            let file = self.file.as_ref().filter(|_| is_eligible(offset, bytes))?;
            if self.refused.load(Ordering::Relaxed) {
                return None;
            }
            let flags = match durably {
                true => ReadWriteFlags::DSYNC,
                false => ReadWriteFlags::empty(),
            };
            let write = |bytes: &[u8]| write_all(file, offset, bytes, flags);
            match self.aligned_buffer.with(bytes, write)? {
                // Direct I/O is unsupported; nothing was written.
                Err(Errno::INVAL | Errno::OPNOTSUPP | Errno::NOSYS) => {
                    self.refused.store(true, Ordering::Relaxed);
                    None
                }
                outcome => Some(outcome.map_err(io::Error::from)),
            }
        }
    }

    fn write_all(
        file: &File,
        offset: u64,
        bytes: &[u8],
        flags: ReadWriteFlags,
    ) -> Result<(), Errno> {
        let mut written = 0;
        while let Some(rest) = bytes.get(written..).filter(|rest| !rest.is_empty()) {
            let at = offset.saturating_add(written as u64);
            match rustix::io::pwritev2(file, &[IoSlice::new(rest)], at, flags) {
                Ok(0) => return Err(Errno::IO),
                Ok(count) => written += count,
                Err(Errno::INTR) => {}
                // After a partial write it is too late to fall back.
                Err(Errno::INVAL | Errno::OPNOTSUPP) if written > 0 => return Err(Errno::IO),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

#[cfg(not(target_os = "linux"))]
mod other {
    #![expect(
        clippy::disallowed_types,
        reason = "this module performs the file I/O of the log"
    )]

    use std::fs::File;
    use std::io;

    use super::{AlignedBuffer, Arc, Path};

    /// A stub for platforms without direct I/O.
    pub(in super::super) struct Direct;

    impl Direct {
        /// Nothing to open.
        pub(in super::super) fn open(_: &Path, _: &File, _: &Arc<AlignedBuffer>) -> Self {
            Self
        }

        /// Never writes.
        pub(in super::super) fn write(&self, _: u64, _: &[u8], _: bool) -> Option<io::Result<()>> {
            None
        }
    }
}
