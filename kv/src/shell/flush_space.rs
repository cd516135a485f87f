//! [`FlushSpace`]: blocks a write that would trigger a flush while the disk has no space for one.
//!
//! Another process may fill the disk at any time. A memtable flush would then fail, and the engine would
//! reject all later writes. The periodic disk check learns of a blocked write from
//! [`FlushSpace::check_space`], and deletes the *ballast*, a file that holds space for this case.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

/// The poll interval of a blocked write.
const RETRY: Duration = Duration::from_millis(20);

/// The free bytes of a file system; `None` when they are not known.
type FreeBytes = Box<dyn Fn() -> Option<u64> + Send + Sync>;

/// Whether the memtables fit on the disk, and the writes that wait for that.
pub(crate) struct FlushSpace {
    free_bytes: FreeBytes,
    /// The last check found too little space for a flush.
    was_lacking: AtomicBool,
    /// The number of blocked writes.
    waiting: AtomicUsize,
}

impl FlushSpace {
    pub(crate) fn new(free_bytes: impl Fn() -> Option<u64> + Send + Sync + 'static) -> Self {
        Self {
            free_bytes: Box::new(free_bytes),
            was_lacking: AtomicBool::new(false),
            waiting: AtomicUsize::new(0),
        }
    }

    /// Whether less than `bytes` is free now.
    pub(crate) fn lacks(&self, bytes: u64) -> bool {
        (self.free_bytes)().is_some_and(|free| free < bytes)
    }

    /// Notes whether a flush of `bytes` fits; returns whether a write waits.
    pub(crate) fn check_space(&self, bytes: u64) -> bool {
        self.was_lacking.store(self.lacks(bytes), Ordering::Release);
        self.waiting.load(Ordering::Acquire) > 0
    }

    /// Whether a write must check for space. Stays true while one is blocked, so that none
    /// overtakes it.
    pub(crate) fn is_lacking(&self) -> bool {
        self.was_lacking.load(Ordering::Acquire) || self.waiting.load(Ordering::Acquire) > 0
    }

    /// Blocks until `bytes` are free.
    pub(crate) fn wait_for(&self, bytes: u64) {
        self.waiting.fetch_add(1, Ordering::AcqRel);
        while self.lacks(bytes) {
            std::thread::sleep(RETRY);
        }
        self.waiting.fetch_sub(1, Ordering::AcqRel);
    }
}
