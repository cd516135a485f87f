//! State shared by the log thread and its callers: the write queue, the groups and the segment files. Also
//! [`LogOptions`], and [`WalGroup`], through which one Raft group reads and writes its part of the log.
//!
//! The *writer lock* is the mutex in `RaftLog` that a thread holds while it drains and writes the queue.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Condvar, Mutex, RwLock};
use tokio::sync::Notify;

use super::disk::DiskFile;
use super::engine::{Done, GroupLog, LogState};
use super::index::{BytesBySegment, EntrySource, GroupIndex, Location};
use super::record::{self, Record};
use super::store::Command;
use crate::ids::{GroupId, LogPosition, StoreId};
use crate::invariant::Violation;
use crate::state_machine::{Entry, StorageError};
use crate::transport::Vote;

/// Options for opening a log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogOptions {
    /// The store it belongs to.
    pub store: StoreId,
    /// The size of a segment file; a longer one is made for an entry that needs it.
    pub segment_bytes: u64,
    /// Writes are padded to a multiple of this: a power of two from 16 to 4096, normally the disk's block
    /// size. A smaller value saves space but causes read-modify-write cycles.
    pub block_bytes: usize,
    /// Bytes of the newest entries of each group held in memory.
    pub cache_bytes_per_group: usize,
    /// [`GroupLog::write_inline`] writes on the caller's thread while a write and its sync take
    /// less than this, in microseconds; 0: never.
    pub inline_us: u64,
}

impl LogOptions {
    /// The defaults.
    pub fn new(store: StoreId) -> Self {
        Self {
            store,
            segment_bytes: 16 << 20,
            block_bytes: 4096,
            cache_bytes_per_group: 1 << 20,
            inline_us: 2_000,
        }
    }
}

/// The current values of `LogStats`. `batches`, `records` and `bytes` count the synced writes and their
/// contents; `segments`, the files in use; `bytes_rewritten`, the entry bytes that compaction has copied.
#[derive(Default)]
pub(super) struct Stats {
    pub(super) batches: AtomicU64,
    pub(super) records: AtomicU64,
    pub(super) bytes: AtomicU64,
    pub(super) segments: AtomicU64,
    pub(super) bytes_rewritten: AtomicU64,
    /// Set while the disk is full and queued writes wait for free space.
    pub(super) waits_for_space: AtomicBool,
    /// Set while a batch is written.
    pub(super) is_writing: AtomicBool,
}

/// Commands that wait to be written.
#[derive(Default)]
pub(super) struct Queue {
    pub(super) commands: Vec<Command>,
    /// A write is due now: a caller waits for one, or a shrink is requested.
    pub(super) urgent: bool,
    /// The log thread sleeps.
    pub(super) asleep: bool,
    pub(super) stopped: bool,
}

/// Which thread writes a queued command, and when.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Urgency {
    /// The writer of the next batch: no caller waits for the command.
    None,
    /// The log thread, now.
    Thread,
    /// The caller, by calling [`Shared::inline_writer`] next.
    Caller,
}

/// Writes the queue on the calling thread, or wakes the log thread to do so.
pub(super) type InlineWriter = Box<dyn Fn() + Send + Sync>;

/// State shared by the log thread and its callers.
pub(super) struct Shared {
    pub(super) queue: Mutex<Queue>,
    /// A copy of `queue.urgent` that can be read without the queue's lock.
    pub(super) pending: AtomicBool,
    /// A shrink is requested: after its next batch the log thread frees disk space, by compacting segments
    /// and removing spare files.
    pub(super) shrink_due: AtomicBool,
    /// Wakes the log thread.
    pub(super) wake: Condvar,
    /// Wakes the task that replaces the log thread in a simulation.
    pub(super) wake_task: Notify,
    /// Unset if inline writes are disabled.
    pub(super) inline_writer: OnceLock<InlineWriter>,
    /// Latency of a synced write in nanoseconds: the minimum of the last two, to ignore a single outlier.
    pub(super) write_ns: AtomicU64,
    /// Latency of the last synced write alone.
    last_write_ns: AtomicU64,
    pub(super) groups: RwLock<BTreeMap<GroupId, Arc<WalGroup>>>,
    /// Segment files by sequence.
    pub(super) files: RwLock<BTreeMap<u64, Arc<dyn DiskFile>>>,
    /// The first failure; nothing is written after it.
    pub(super) failed: OnceLock<StorageError>,
    /// The first read that has found other bytes than were written.
    pub(super) damage: OnceLock<String>,
    pub(super) stats: Stats,
}

impl Shared {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            queue: Mutex::new(Queue::default()),
            pending: AtomicBool::new(false),
            shrink_due: AtomicBool::new(false),
            wake: Condvar::new(),
            wake_task: Notify::new(),
            inline_writer: OnceLock::new(),
            write_ns: AtomicU64::new(0),
            last_write_ns: AtomicU64::new(0),
            groups: RwLock::new(BTreeMap::new()),
            files: RwLock::new(BTreeMap::new()),
            failed: OnceLock::new(),
            damage: OnceLock::new(),
            stats: Stats::default(),
        })
    }

    /// Queues a command and wakes the log thread if `urgency` requires it.
    pub(super) fn push(&self, command: Command, urgency: Urgency) {
        if let Some(error) = self.failed.get() {
            return refuse(command, error);
        }
        let mut queue = self.queue.lock();
        if queue.stopped {
            drop(queue);
            return refuse(command, &StorageError::new("raft log is closed"));
        }
        queue.commands.push(command);
        if urgency == Urgency::None || queue.urgent {
            return;
        }
        queue.urgent = true;
        self.pending.store(true, Ordering::Release);
        drop(queue);
        if urgency == Urgency::Thread {
            self.wake_writer();
        }
    }

    /// Wakes the log thread if it sleeps. Invariant: a caller that finds `queue.urgent` set and does not
    /// write the queue calls this, unless the holder of the writer lock has yet to read the queue.
    pub(super) fn wake_writer(&self) {
        if self.queue.lock().asleep {
            self.wake.notify_one();
            self.wake_task.notify_one();
        }
    }

    /// Records the latency of a synced write. Called under the writer lock.
    pub(super) fn note_write(&self, took: Duration) {
        let took = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        let before = self.last_write_ns.swap(took, Ordering::Relaxed);
        self.write_ns.store(took.min(before), Ordering::Relaxed);
    }

    /// Reads an entry from its segment.
    pub(super) fn read_entry(
        &self,
        group: GroupId,
        position: LogPosition,
        location: Location,
    ) -> Result<Entry, StorageError> {
        let read_error = |reason: &str| {
            StorageError::new(format!(
                "could not read raft log entry {position} of group {group} \
                 from segment {} at offset {}: {reason}",
                location.segment, location.offset
            ))
        };
        let file = self.files.read().get(&location.segment).cloned();
        let file = file.ok_or_else(|| read_error("the segment is gone"))?;
        let mut bytes = vec![0; location.length as usize];
        let damaged = |reason: &str| {
            let error = read_error(reason);
            self.damage.get_or_init(|| error.message.clone());
            error
        };
        let read = file.read_at(u64::from(location.offset), &mut bytes);
        read.map_err(|error| match error.kind() {
            std::io::ErrorKind::UnexpectedEof => damaged("the file is cut"),
            _ => read_error(&error.to_string()),
        })?;
        match record::take(&mut Bytes::from(bytes)) {
            Ok((found, Record::Entry(entry), _))
                if found == group && entry.position == position =>
            {
                Ok(entry)
            }
            Ok(_) => Err(damaged("found a different record")),
            Err(error) => Err(damaged(&error.to_string())),
        }
    }
}

/// Calls a command's callback with `error`.
pub(super) fn refuse(command: Command, error: &StorageError) {
    match command {
        Command::Append { done, .. } => done(Err(error.clone())),
        Command::Metadata {
            done: Some(done), ..
        } => done(Err(error.clone())),
        Command::Metadata { done: None, .. } => {}
    }
}

/// The log of one group.
pub(super) struct WalGroup {
    pub(super) id: GroupId,
    pub(super) index: Mutex<GroupIndex>,
    shared: Arc<Shared>,
    this: std::sync::Weak<Self>,
}

/// Retries of a read whose entry is concurrently moved by compaction.
const READ_RETRIES: usize = 3;

impl WalGroup {
    pub(super) fn new(id: GroupId, index: GroupIndex, shared: Arc<Shared>) -> Arc<Self> {
        Arc::new_cyclic(|this| Self {
            id,
            index: Mutex::new(index),
            shared,
            this: std::sync::Weak::clone(this),
        })
    }

    /// Queues a record that is not an entry. `dropped` counts the bytes of the entries that it makes
    /// obsolete.
    fn queue_metadata(&self, record: Record, dropped: BytesBySegment, done: Option<Done>) {
        let urgency = match done {
            Some(_) => Urgency::Thread,
            None => Urgency::None,
        };
        self.shared.push(
            Command::Metadata {
                group: self.id,
                record,
                dropped,
                done,
            },
            urgency,
        );
    }

    fn queue_append(&self, entries: Vec<Entry>, done: Done, urgency: Urgency) {
        let Some(group) = self.this.upgrade() else {
            return;
        };
        let mut index = self.index.lock();
        if index.removed {
            return done(Err(self.removed_error()));
        }
        if let Err(error) = index.append(&entries) {
            drop(index);
            return done(Err(error));
        }
        // Under the lock: the order of the queue is that of the index.
        self.shared.push(
            Command::Append {
                group,
                entries,
                done,
            },
            urgency,
        );
    }

    /// Lets an empty log begin at any index, as openraft's test suite does.
    #[cfg(test)]
    pub(super) fn begin_anywhere(&self) {
        self.index.lock().begin_anywhere = true;
    }

    fn removed_error(&self) -> StorageError {
        StorageError::new(format!("raft log of group {} has been removed", self.id))
    }

    fn read(&self, found: EntrySource) -> Result<Entry, StorageError> {
        let (position, mut location) = match found {
            EntrySource::Memory(entry) => return Ok(entry),
            EntrySource::Disk(position, location) => (position, location),
        };
        for _ in 0..READ_RETRIES {
            let outcome = self.shared.read_entry(self.id, position, location);
            if outcome.is_ok() {
                return outcome;
            }
            // Compaction may have moved the entry and released its segment.
            let again = self
                .index
                .lock()
                .find(position.index, position.index + 1, usize::MAX);
            match again.into_iter().next() {
                Some(EntrySource::Memory(entry)) if entry.position == position => return Ok(entry),
                Some(EntrySource::Disk(now, moved)) if now == position && moved != location => {
                    location = moved;
                }
                _ => return outcome,
            }
        }
        self.shared.read_entry(self.id, position, location)
    }
}

impl GroupLog for WalGroup {
    fn check(&self) -> Result<(), Violation> {
        self.index.lock().check()
    }

    fn state(&self) -> LogState {
        self.index.lock().state()
    }

    fn append(&self, entries: Vec<Entry>, done: Done) {
        self.queue_append(entries, done, Urgency::Thread);
    }

    fn append_without_wake(&self, entries: Vec<Entry>, done: Done) {
        let urgency = match self.shared.inline_writer.get() {
            Some(_) => Urgency::Caller,
            None => Urgency::Thread,
        };
        self.queue_append(entries, done, urgency);
    }

    fn write_inline(&self) {
        if let Some(write_inline) = self.shared.inline_writer.get() {
            write_inline();
        }
    }

    fn save_vote(&self, vote: Vote, done: Done) {
        let mut index = self.index.lock();
        if index.removed {
            return done(Err(self.removed_error()));
        }
        index.meta.vote = Some(vote);
        self.queue_metadata(Record::Vote(vote), BytesBySegment::new(), Some(done));
    }

    fn expect_snapshot(&self, position: LogPosition, done: Done) {
        let mut index = self.index.lock();
        if index.removed {
            return done(Err(self.removed_error()));
        }
        index.meta.expected_snapshot = Some(position);
        self.queue_metadata(
            Record::ExpectSnapshot(position),
            BytesBySegment::new(),
            Some(done),
        );
    }

    fn truncate_after(&self, last: Option<LogPosition>) {
        let keep = last.map_or(0, |position| position.index);
        let mut index = self.index.lock();
        if index.removed {
            return;
        }
        let dropped = index.truncate(keep);
        self.queue_metadata(Record::Truncate(keep), dropped, None);
    }

    fn purge(&self, upto: LogPosition) {
        let mut index = self.index.lock();
        if index.removed {
            return;
        }
        let dropped = index.purge(upto);
        self.queue_metadata(Record::Purge(upto), dropped, None);
    }

    fn entries(&self, from: u64, to: u64, bytes_max: usize) -> Result<Vec<Entry>, StorageError> {
        let found = self.index.lock().find(from, to, bytes_max);
        found.into_iter().map(|found| self.read(found)).collect()
    }

    fn bytes(&self) -> u64 {
        self.index.lock().bytes()
    }

    fn first_index_of_suffix(&self, bytes: u64) -> u64 {
        self.index.lock().first_index_of_suffix(bytes)
    }

    fn position(&self, index: u64) -> Option<LogPosition> {
        self.index.lock().position(index)
    }
}
