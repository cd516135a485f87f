//! [`RaftLog`]: the Raft log that all groups of a node share, and its writer thread.
//!
//! Group commit: the thread drains the queue, writes the batch, syncs once and runs the callbacks. The next
//! batch accumulates during the sync, so there is no batching timer. In a simulation a tokio task on the
//! simulated clock does the same.
//!
//! While the disk is fast and the writer is idle, a caller can write the queue inline
//! ([`GroupLog::write_inline`]). The queue is drained under the writer lock, so batches stay in order
//! regardless of the thread. Slow cases (a new segment, a full disk) are left to the log thread.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;

use super::disk::Disk;
use super::engine::{Done, GroupLog, LogEngine, LogStats};
use super::file::FileDisk;
use super::index::{BytesBySegment, GroupIndex};
use super::manifest::{self, Manifest};
use super::record::{GroupMeta, Record};
use super::recover::{Recovered, recover};
use super::shared::{LogOptions, Queue, Shared, Urgency, WalGroup, refuse};
use super::sim_disk::SimDisk;
use super::spares::{Spare, Spares};
use super::store::{Command, Store};
use crate::error::{LogOpenError, OpenError};
use crate::ids::{GroupId, ReplicaId};
use crate::state_machine::StorageError;

/// Called once, when the log fails permanently.
pub type OnLogFailure = Box<dyn FnOnce(&StorageError) + Send>;

/// The log of a store: a directory of segment files, or a simulated one.
pub struct RaftLog {
    shared: Arc<Shared>,
    writer: Arc<Mutex<Writer>>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

struct Writer {
    store: Store,
    on_failure: Option<OnLogFailure>,
}

/// Idle time before the end-of-log marker is written, which proves to recovery that the last write completed.
const END_MARKER_AFTER: Duration = Duration::from_millis(200);
/// Limits on the commands and entry bytes of one inline write.
const INLINE_COMMANDS_MAX: usize = 64;
const INLINE_BYTES_MAX: usize = 256 << 10;

impl RaftLog {
    /// Opens the log in `directory`, creating it when there is none, and starts its thread.
    /// `on_failure` is called when a write or sync has failed: the process should end then.
    pub fn open(
        directory: &Path,
        options: LogOptions,
        on_failure: OnLogFailure,
    ) -> Result<Arc<Self>, LogOpenError> {
        let disk = FileDisk::open(directory).map_err(|source| LogOpenError::Io {
            action: "open directory",
            path: directory.to_owned(),
            source,
        })?;
        let nonce = crate::shell::entropy_seed();
        let log = Self::on_disk(disk, options, nonce, true, on_failure)?;
        log.let_callers_write(options);
        let (shared, writer) = (Arc::clone(&log.shared), Arc::clone(&log.writer));
        let thread =
            crate::shell::spawn_thread("raftlog", move || run_log_thread(&shared, &writer));
        let thread = thread.map_err(|source| LogOpenError::Io {
            action: "start a thread for",
            path: directory.to_owned(),
            source,
        })?;
        *log.thread.lock() = Some(thread);
        Ok(log)
    }

    /// Opens a log on a simulated disk. Each sync takes `sync_time` of the simulated clock. Call
    /// it inside the runtime.
    pub fn open_simulated(
        disk: &SimDisk,
        options: LogOptions,
        sync_time: Duration,
    ) -> Result<Arc<Self>, LogOpenError> {
        // No inline writes: only the task can wait for the simulated sync time.
        let options = LogOptions {
            inline_us: 0,
            ..options
        };
        let log = Self::on_disk(disk.attach(), options, 1, false, Box::new(|_| {}))?;
        let (shared, writer) = (Arc::clone(&log.shared), Arc::clone(&log.writer));
        shared.queue.lock().asleep = true;
        let disk = disk.clone();
        crate::shell::spawn_task(async move {
            loop {
                shared.wake_task.notified().await;
                tokio::time::sleep(sync_time).await;
                disk.wait_while_hanging().await;
                if !write_and_mark(&shared, &mut writer.lock()) {
                    return;
                }
            }
        });
        Ok(log)
    }

    /// The error of the first read that has found a damaged entry. The next [`Self::open`] names its file.
    pub fn damage(&self) -> Option<String> {
        self.shared.damage.get().cloned()
    }

    /// Recovers or creates the log, without starting a writer. `nonce` seeds the checksums of a new log; with
    /// `preallocates`, a background thread creates segment files ahead of need.
    fn on_disk(
        disk: Arc<dyn Disk>,
        options: LogOptions,
        nonce: u64,
        preallocates: bool,
        on_failure: OnLogFailure,
    ) -> Result<Arc<Self>, LogOpenError> {
        let recovered = match recover(&*disk, options.store.0)? {
            Some(recovered) => recovered,
            None => create(&*disk, options, nonce)?,
        };
        let shared = Shared::new();
        let mut recovered = recovered;
        for (id, found) in std::mem::take(&mut recovered.groups) {
            let index = GroupIndex::recovered(found.meta, found.entries);
            let group = WalGroup::new(id, index, Arc::clone(&shared));
            shared.groups.write().insert(id, group);
        }
        let free = std::mem::take(&mut recovered.free).into_iter();
        let free = free
            .map(|(slot, file, length)| Spare { slot, file, length })
            .collect();
        let spares = Spares::new(free, recovered.next_slot, preallocates);
        let path = disk.path("");
        let store = Store::new(disk, options, Arc::clone(&shared), spares, recovered);
        let store = store.map_err(|error| LogOpenError::Io {
            action: "begin",
            path,
            source: std::io::Error::from(error),
        })?;
        let writer = Writer {
            store,
            on_failure: Some(on_failure),
        };
        let writer = Arc::new(Mutex::new(writer));
        Ok(Arc::new(Self {
            shared,
            writer,
            thread: Mutex::new(None),
        }))
    }

    /// Makes [`GroupLog::write_inline`] write on the caller's thread, unless `options.inline_us` is 0.
    fn let_callers_write(&self, options: LogOptions) {
        if options.inline_us == 0 {
            return;
        }
        let limit = options.inline_us.saturating_mul(1_000);
        let shared = Arc::downgrade(&self.shared);
        let writer = Arc::downgrade(&self.writer);
        let inline_writer = move || {
            if let (Some(shared), Some(writer)) = (shared.upgrade(), writer.upgrade()) {
                write_inline(&shared, &writer, limit);
            }
        };
        // Cannot fail: it is set only once, at open.
        let _ = self.shared.inline_writer.set(Box::new(inline_writer));
    }
}

#[cfg(test)]
impl RaftLog {
    /// Opens a log that writes when [`Self::pump`] is called.
    pub(super) fn open_manual(
        disk: &SimDisk,
        options: LogOptions,
    ) -> Result<Arc<Self>, LogOpenError> {
        let log = Self::on_disk(disk.attach(), options, 1, false, Box::new(|_| {}))?;
        log.let_callers_write(options);
        Ok(log)
    }

    /// Lets the log of a group begin at any index, as openraft's test suite does.
    pub(crate) fn begin_anywhere(&self, group: GroupId) {
        if let Some(group) = self.shared.groups.read().get(&group) {
            group.begin_anywhere();
        }
    }

    /// Writes the queue.
    pub(super) fn pump(&self) {
        write_and_mark(&self.shared, &mut self.writer.lock());
    }
}

/// Creates the manifest file and returns the state of an empty log; [`Store::new`] begins the first segment.
fn create(disk: &dyn Disk, options: LogOptions, nonce: u64) -> Result<Recovered, LogOpenError> {
    let error = |source| LogOpenError::Io {
        action: "create",
        path: disk.path(manifest::NAME),
        source,
    };
    let manifest_file = match disk.open(manifest::NAME).map_err(error)? {
        Some(file) => file,
        None => disk
            .create(manifest::NAME, manifest::LENGTH)
            .map_err(error)?,
    };
    let manifest = Manifest {
        store: options.store.0,
        nonce,
        generation: 0,
        oldest: 1,
        highest: 0,
        slot: 0,
        slot_length: 0,
    };
    // Files left by an attempt to create the log hold nothing; they are written over.
    Ok(Recovered {
        manifest,
        manifest_file,
        segments: Default::default(),
        free: Vec::new(),
        next_slot: 0,
        groups: Default::default(),
        tail: 0,
        lsn: 1,
    })
}

/// The log thread.
fn run_log_thread(shared: &Shared, writer: &Mutex<Writer>) {
    loop {
        while !wait_for_work(shared) {
            mark_end(shared, &mut writer.lock());
        }
        let mut writer = writer.lock();
        if !write_queued(shared, &mut writer) {
            mark_end(shared, &mut writer);
            return;
        }
    }
}

/// Sleeps until there is something to write or the log is closed; false on the idle timeout.
fn wait_for_work(shared: &Shared) -> bool {
    let mut queue = shared.queue.lock();
    while !queue.urgent && !queue.stopped {
        queue.asleep = true;
        if shared
            .wake
            .wait_for(&mut queue, END_MARKER_AFTER)
            .timed_out()
        {
            break;
        }
    }
    queue.asleep = false;
    queue.urgent || queue.stopped
}

/// Writes the queue inline if that is fast; otherwise wakes the log thread.
fn write_inline(shared: &Shared, writer: &Mutex<Writer>, limit_ns: u64) {
    let written = shared.write_ns.load(Ordering::Relaxed) <= limit_ns
        && writer
            .try_lock()
            .is_some_and(|mut writer| try_write(shared, &mut writer));
    if !written {
        shared.wake_writer();
    }
}

/// Writes the queue unless that may be slow; false if work remains for the log thread.
fn try_write(shared: &Shared, writer: &mut Writer) -> bool {
    if writer.store.has_pending_frame() {
        return false;
    }
    let batch = {
        let mut queue = shared.queue.lock();
        if queue.stopped || !is_small(&queue) {
            return false;
        }
        take(shared, &mut queue)
    };
    let outcome = write(shared, writer, batch, Store::run_inline);
    // The segment or the disk is full: the batch stays in the store, for the log thread to write.
    if outcome == Some(false) {
        shared.queue.lock().urgent = true;
        shared.pending.store(true, Ordering::Release);
        return false;
    }
    true
}

fn is_small(queue: &Queue) -> bool {
    queue.commands.len() <= INLINE_COMMANDS_MAX
        && queue.commands.iter().map(Command::bytes).sum::<usize>() <= INLINE_BYTES_MAX
}

fn take(shared: &Shared, queue: &mut Queue) -> Vec<Command> {
    queue.urgent = false;
    shared.pending.store(false, Ordering::Release);
    std::mem::take(&mut queue.commands)
}

/// Writes a batch with `run`; `None` if the log has failed.
fn write<T>(
    shared: &Shared,
    writer: &mut Writer,
    batch: Vec<Command>,
    run: impl FnOnce(&mut Store, Vec<Command>) -> Result<T, StorageError>,
) -> Option<T> {
    let Writer { store, on_failure } = writer;
    if let Some(error) = shared.failed.get() {
        batch.into_iter().for_each(|command| refuse(command, error));
        return None;
    }
    shared.stats.is_writing.store(true, Ordering::Relaxed);
    // A panic leaves the state unknown, so it fails the log like a write error. Otherwise every later call
    // would hang.
    let outcome = catch_unwind(AssertUnwindSafe(|| run(store, batch)))
        .unwrap_or_else(|_| Err(StorageError::new("the raft log writer has panicked")));
    shared.stats.is_writing.store(false, Ordering::Relaxed);
    match outcome {
        Ok(done) => Some(done),
        Err(error) => {
            tracing::error!("the Raft log has failed; check the disk: {error}");
            let _ = shared.failed.set(error.clone());
            if let Some(on_failure) = on_failure.take() {
                on_failure(&error);
            }
            None
        }
    }
}

/// Writes the queue; false once the log is closed and drained.
fn write_queued(shared: &Shared, writer: &mut Writer) -> bool {
    let (batch, stopped) = {
        let mut queue = shared.queue.lock();
        (take(shared, &mut queue), queue.stopped)
    };
    write(shared, writer, batch, Store::run);
    !stopped
}

/// Like [`write_queued`], then writes the end-of-log marker if the log is idle.
fn write_and_mark(shared: &Shared, writer: &mut Writer) -> bool {
    let is_open = write_queued(shared, writer);
    mark_end(shared, writer);
    is_open
}

/// Writes the end-of-log marker unless writes are pending.
fn mark_end(shared: &Shared, writer: &mut Writer) {
    let is_idle = !shared.pending.load(Ordering::Acquire) && !writer.store.has_pending_frame();
    if is_idle && shared.failed.get().is_none() {
        writer.store.write_end_marker();
    }
}

impl LogEngine for RaftLog {
    fn open_group(
        &self,
        group: GroupId,
        replica: ReplicaId,
    ) -> Result<Arc<dyn GroupLog>, OpenError> {
        let mut groups = self.shared.groups.write();
        if let Some(found) = groups.get(&group) {
            let (owner, removed) = {
                let index = found.index.lock();
                (index.meta.replica, index.removed)
            };
            if removed {
                return Err(StorageError::new("raft log of the group is being removed").into());
            }
            if owner != replica {
                return Err(OpenError::OtherReplica {
                    group,
                    expected: replica,
                    found: owner,
                });
            }
            return Ok(Arc::clone(found) as Arc<dyn GroupLog>);
        }
        let meta = GroupMeta {
            replica,
            ..GroupMeta::default()
        };
        let opened = WalGroup::new(group, GroupIndex::new(meta), Arc::clone(&self.shared));
        groups.insert(group, Arc::clone(&opened));
        // Queued under the `groups` lock, so it precedes the group's other records. It becomes durable with
        // the first of them.
        let (record, dropped) = (Record::Group(meta), BytesBySegment::new());
        self.shared.push(
            Command::Metadata {
                group,
                record,
                dropped,
                done: None,
            },
            Urgency::None,
        );
        Ok(opened)
    }

    fn groups(&self) -> Vec<(GroupId, ReplicaId)> {
        let groups = self.shared.groups.read();
        groups
            .iter()
            .map(|(id, group)| (*id, group.index.lock().meta.replica))
            .collect()
    }

    fn owner(&self, group: GroupId) -> Option<ReplicaId> {
        let groups = self.shared.groups.read();
        Some(groups.get(&group)?.index.lock().meta.replica)
    }

    fn remove_group(&self, group: GroupId, done: Done) {
        let Some(removed) = self.shared.groups.read().get(&group).cloned() else {
            return done(Ok(()));
        };
        let dropped = removed.index.lock().clear();
        let record = Record::Remove;
        self.shared.push(
            Command::Metadata {
                group,
                record,
                dropped,
                done: Some(done),
            },
            Urgency::Thread,
        );
    }

    fn stats(&self) -> LogStats {
        let stats = &self.shared.stats;
        LogStats {
            batches: stats.batches.load(Ordering::Relaxed),
            records: stats.records.load(Ordering::Relaxed),
            bytes: stats.bytes.load(Ordering::Relaxed),
            segments: stats.segments.load(Ordering::Relaxed),
            bytes_rewritten: stats.bytes_rewritten.load(Ordering::Relaxed),
            waits_for_space: stats.waits_for_space.load(Ordering::Relaxed),
            is_busy: stats.is_writing.load(Ordering::Relaxed)
                || self.shared.pending.load(Ordering::Relaxed),
        }
    }

    /// Asks the writer thread to compact segments and to delete spare ones.
    fn shrink(&self) {
        self.shared.shrink_due.store(true, Ordering::Release);
        let mut queue = self.shared.queue.lock();
        queue.urgent = true;
        self.shared.pending.store(true, Ordering::Release);
        drop(queue);
        self.shared.wake_writer();
    }

    fn shutdown(&self) {
        self.shared.queue.lock().stopped = true;
        self.shared.wake.notify_all();
        self.shared.wake_task.notify_one();
        if let Some(thread) = self.thread.lock().take() {
            // An error means that the thread panicked, and the process is exiting anyway.
            let _ = thread.join();
        } else {
            write_and_mark(&self.shared, &mut self.writer.lock());
        }
        self.writer.lock().store.wait_for_preallocation();
    }
}

impl Drop for RaftLog {
    fn drop(&mut self) {
        self.shutdown();
        // Break the reference cycle between the groups and the shared state.
        self.shared.groups.write().clear();
    }
}
