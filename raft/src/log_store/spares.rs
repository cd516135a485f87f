//! Spare segment files: recycled ones, and one preallocated in the background.
//!
//! A new file is zero-filled, so that later syncs need not allocate blocks. That takes milliseconds, so a
//! separate thread does it.

use std::io;
use std::sync::Arc;

use parking_lot::{Condvar, Mutex};

use super::disk::{Disk, DiskFile};
use super::recover::segment_file_name;

/// A file that is not in use.
pub(super) struct Spare {
    /// The number in the file's name.
    pub(super) slot: u64,
    pub(super) file: Arc<dyn DiskFile>,
    pub(super) length: u64,
}

impl Spare {
    fn remove(self, disk: &dyn Disk) {
        if let Err(error) = disk.remove(&segment_file_name(self.slot)) {
            tracing::warn!("could not remove an unused file of the Raft log: {error}");
        }
    }
}

/// Segment files that are not in use.
pub(super) struct Spares {
    state: Mutex<State>,
    /// Notified when a preallocation ends.
    made: Condvar,
    /// Whether [`Self::prepare`] creates files in the background; false on a simulated disk.
    preallocates: bool,
}

struct State {
    free: Vec<Spare>,
    next_slot: u64,
    is_preallocating: bool,
}

impl State {
    fn bytes(&self) -> u64 {
        self.free.iter().map(|spare| spare.length).sum()
    }
}

impl Spares {
    pub(super) fn new(free: Vec<Spare>, next_slot: u64, preallocates: bool) -> Arc<Self> {
        let state = State {
            free,
            next_slot,
            is_preallocating: false,
        };
        Arc::new(Self {
            state: Mutex::new(state),
            made: Condvar::new(),
            preallocates,
        })
    }

    /// Takes or creates a file of at least `length` bytes. An error leaves the state unchanged.
    pub(super) fn take(&self, disk: &dyn Disk, length: u64) -> io::Result<Spare> {
        let mut state = self.state.lock();
        while state.is_preallocating {
            self.made.wait(&mut state);
        }
        let fits = |spare: &Spare| spare.length >= length;
        if let Some(found) = state.free.iter().position(fits) {
            return Ok(state.free.swap_remove(found));
        }
        let slot = state.next_slot;
        let file = disk.create(&segment_file_name(slot), length)?;
        state.next_slot += 1;
        Ok(Spare { slot, file, length })
    }

    /// Waits for background preallocation to finish, so that it no longer writes to the directory.
    pub(super) fn wait_for_preallocation(&self) {
        let mut state = self.state.lock();
        while state.is_preallocating {
            self.made.wait(&mut state);
        }
    }

    /// Returns a file to the pool, or removes it if the pool already has `keep` files.
    pub(super) fn put(&self, disk: &dyn Disk, spare: Spare, keep: usize) {
        let mut state = self.state.lock();
        if state.free.len() < keep {
            state.free.push(spare);
        } else {
            spare.remove(disk);
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.state.lock().bytes()
    }

    /// Removes the longest files until the others have at most `bytes_max` bytes.
    pub(super) fn trim(&self, disk: &dyn Disk, bytes_max: u64) {
        let mut state = self.state.lock();
        state.free.sort_by_key(|spare| spare.length);
        while state.bytes() > bytes_max
            && let Some(longest) = state.free.pop()
        {
            longest.remove(disk);
        }
    }

    /// Preallocates a file in the background if there is no spare.
    pub(super) fn prepare(self: &Arc<Self>, disk: &Arc<dyn Disk>, length: u64) {
        let mut state = self.state.lock();
        if !self.preallocates || state.is_preallocating || !state.free.is_empty() {
            return;
        }
        let slot = state.next_slot;
        state.next_slot += 1;
        state.is_preallocating = true;
        drop(state);
        let (spares, disk) = (Arc::clone(self), Arc::clone(disk));
        let make = move || {
            let made = disk.create(&segment_file_name(slot), length);
            let mut state = spares.state.lock();
            match made {
                Ok(file) => state.free.push(Spare { slot, file, length }),
                // It is tried again, and reported, when a file is needed.
                Err(error) => tracing::debug!(%error, "could not preallocate a raft log segment"),
            }
            state.is_preallocating = false;
            spares.made.notify_all();
        };
        if let Err(error) = crate::shell::spawn_thread("raftlog-spare", make) {
            // The file will be made when it is needed.
            tracing::warn!("could not start a thread for the Raft log: {error}");
            self.state.lock().is_preallocating = false;
        }
    }
}
