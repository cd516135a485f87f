//! Spools the chunks of an incoming snapshot until it is complete and installed.
//!
//! *Sealing* makes a complete snapshot durable, under a number by which it is found after a restart.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::ids::GroupId;
use crate::state_machine::{SpooledSnapshot, StorageError};

/// A node's staging area for incoming snapshots.
pub trait SnapshotSpool: Send + Sync + 'static {
    /// Creates an empty spooled snapshot. May block on the disk.
    fn begin(&self, group: GroupId) -> Result<Box<dyn SpooledSnapshot>, StorageError>;

    /// The snapshot sealed under `number`, if it exists.
    ///
    /// # Errors
    /// When it exists but cannot be opened.
    fn find(
        &self,
        group: GroupId,
        number: u64,
    ) -> Result<Option<Box<dyn SpooledSnapshot>>, StorageError>;

    /// Removes all snapshots except `wanted`, each given by its group and the number under which it is
    /// sealed.
    fn keep_only(&self, wanted: &[(GroupId, u64)]);
}

/// The chunks of the sealed snapshots, by group and number.
type Sealed = Arc<Mutex<BTreeMap<(GroupId, u64), VecDeque<Bytes>>>>;

/// An in-memory spool for tests and simulations. Sealed snapshots last as long as the spool.
#[derive(Default)]
pub struct MemorySpool {
    sealed: Sealed,
}

/// A snapshot in memory.
struct MemorySpooled {
    group: GroupId,
    /// The number under which it is sealed; 0 until then.
    number: u64,
    chunks: VecDeque<Bytes>,
    sealed: Sealed,
}

impl MemorySpool {
    fn new_snapshot(
        &self,
        group: GroupId,
        number: u64,
        chunks: VecDeque<Bytes>,
    ) -> Box<dyn SpooledSnapshot> {
        Box::new(MemorySpooled {
            group,
            number,
            chunks,
            sealed: Arc::clone(&self.sealed),
        })
    }
}

impl SnapshotSpool for MemorySpool {
    fn begin(&self, group: GroupId) -> Result<Box<dyn SpooledSnapshot>, StorageError> {
        Ok(self.new_snapshot(group, 0, VecDeque::new()))
    }

    fn find(
        &self,
        group: GroupId,
        number: u64,
    ) -> Result<Option<Box<dyn SpooledSnapshot>>, StorageError> {
        let sealed = self.sealed.lock().get(&(group, number)).cloned();
        Ok(sealed.map(|chunks| self.new_snapshot(group, number, chunks)))
    }

    fn keep_only(&self, wanted: &[(GroupId, u64)]) {
        self.sealed.lock().retain(|name, _| wanted.contains(name));
    }
}

impl SpooledSnapshot for MemorySpooled {
    fn append(&mut self, chunk: Bytes) -> Result<(), StorageError> {
        self.chunks.push_back(chunk);
        Ok(())
    }

    fn seal(&mut self) -> Result<u64, StorageError> {
        let mut sealed = self.sealed.lock();
        let of_group = sealed.range((self.group, 0)..=(self.group, u64::MAX));
        let number = of_group.last().map_or(0, |((_, number), _)| *number) + 1;
        sealed.insert((self.group, number), self.chunks.clone());
        self.number = number;
        Ok(number)
    }

    fn next(&mut self) -> Result<Option<Bytes>, StorageError> {
        Ok(self.chunks.pop_front())
    }

    fn discard(&mut self) {
        self.sealed.lock().remove(&(self.group, self.number));
    }
}
