//! The sizes and intervals of jobs. Unit tests shrink them, so that a small table takes many batches and files.

use std::sync::atomic::{AtomicBool, Ordering};

static IS_SHRUNK: AtomicBool = AtomicBool::new(false);

/// A size or an interval, with its value in unit tests.
#[derive(Clone, Copy)]
pub struct Scaled<T> {
    usual: T,
    shrunk: T,
}

impl<T: Copy> Scaled<T> {
    pub const fn new(usual: T, shrunk: T) -> Self {
        Self { usual, shrunk }
    }

    pub fn get(self) -> T {
        match IS_SHRUNK.load(Ordering::Relaxed) {
            true => self.shrunk,
            false => self.usual,
        }
    }
}

/// Applies to the whole process, from now on. Only unit tests call it.
pub fn shrink() {
    IS_SHRUNK.store(true, Ordering::Relaxed);
}
