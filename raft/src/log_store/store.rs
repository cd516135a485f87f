//! The write path of the log: writes batches of commands to segment files, and compacts and frees segments.
//!
//! A *frame* is a checksummed batch of records, written with one sync. The *manifest* is a file that records
//! which segments must exist. An entry is *live* while its group's index points to that copy of it.
//!
//! One thread at a time uses a [`Store`]. Invariant: a frame is written only after the previous one is
//! synced. Recovery relies on it: an invalid frame followed by a valid one is corruption.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::disk::{Disk, DiskFile};
use super::end::EndFile;
use super::engine::Done;
use super::frame::{self, ChecksumSeed, FRAME_HEADER_BYTES, Head, SEGMENT_HEAD_BYTES};
use super::index::{BytesBySegment, EntrySource, Location};
use super::manifest::{self, Manifest};
use super::record::{self, Record};
use super::recover::{Recovered, segment_file_name};
use super::shared::{LogOptions, Shared, WalGroup, refuse};
use super::spares::{Spare, Spares};
use crate::ids::{GroupId, LogPosition};
use crate::state_machine::{Entry, StorageError};

/// A frame's body is closed when it exceeds this.
const FRAME_BYTES: usize = 4 << 20;
/// Regular compaction runs only above this number of segments.
const SEGMENTS_KEPT: usize = 4;
/// Unused files kept for reuse.
const SPARES_MAX: usize = 4;
/// Spare files that a shrink (a request to free disk space) keeps, so that the log can continue on a full disk.
const SPARES_MIN: u64 = 2;

/// A queued write.
pub(super) enum Command {
    Append {
        group: Arc<WalGroup>,
        entries: Vec<Entry>,
        done: Done,
    },
    /// A metadata record, with the bytes that it makes obsolete and its callback.
    Metadata {
        group: GroupId,
        record: Record,
        dropped: BytesBySegment,
        done: Option<Done>,
    },
}

impl Command {
    /// Bytes of its entries.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Append { entries, .. } => entries.iter().map(record::entry_length).sum(),
            Self::Metadata { .. } => 0,
        }
    }
}

struct Segment {
    /// The number in the file's name.
    slot: u64,
    file: Arc<dyn DiskFile>,
    length: u64,
    /// Bytes written, including padding; set when the segment is closed. The file length if it was recovered.
    written_bytes: u64,
    /// Bytes of all entries in the segment.
    entry_bytes: u64,
    /// Bytes of its live entries.
    live: u64,
}

/// The contents of the frame being built.
#[derive(Default)]
struct PendingFrame {
    /// Records in it.
    count: u64,
    /// Per entry: its group, its position, and its record's offset in the frame and length.
    entries: Vec<(Arc<WalGroup>, LogPosition, usize, usize)>,
    done: Vec<Done>,
    /// Bytes of the entries that its records make obsolete.
    dropped: Vec<BytesBySegment>,
    /// The groups whose logs its records remove.
    removed: Vec<GroupId>,
    /// The frame header is final, so no more records can be added.
    sealed: bool,
}

/// The writing side of the log.
pub(super) struct Store {
    disk: Arc<dyn Disk>,
    options: LogOptions,
    shared: Arc<Shared>,
    spares: Arc<Spares>,
    manifest: Manifest,
    manifest_file: Arc<dyn DiskFile>,
    end_file: EndFile,
    segments: BTreeMap<u64, Segment>,
    /// Files of freed segments. They become spares once the manifest on disk no longer names them.
    released: Vec<Spare>,
    /// Sequence of the segment being written; 0 before the first.
    current: u64,
    /// The offset of the next frame in the current segment.
    tail: usize,
    /// The log sequence number of the next record.
    lsn: u64,
    /// The encoded bytes of the pending frame.
    buffer: Vec<u8>,
    pending_frame: PendingFrame,
    /// The end-of-log marker is written at the tail.
    has_end_marker: bool,
    /// A segment was started since the last compaction.
    compaction_due: bool,
    /// Whether write latency is measured; callers write inline only while it is low.
    times_writes: bool,
}

/// How long a frame write may block.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum WriteMode {
    /// May wait for a new segment and for free space.
    MayBlock,
    /// Waits only for the write and its sync.
    Inline,
}

/// Returns a function that turns an I/O error into "could not `action`" with the path of the file `name`.
fn failed(action: &str, disk: &dyn Disk, name: &str) -> impl Fn(io::Error) -> StorageError + use<> {
    let message = format!("could not {action} {}", disk.path(name).display());
    move |error| StorageError::new(format!("{message}: {error}"))
}

fn is_disk_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

impl Store {
    /// Resumes at the end of `recovered`, or starts a new log.
    pub(super) fn new(
        disk: Arc<dyn Disk>,
        options: LogOptions,
        shared: Arc<Shared>,
        spares: Arc<Spares>,
        recovered: Recovered,
    ) -> Result<Self, StorageError> {
        let mut segments = BTreeMap::new();
        let mut block = 0;
        for (sequence, found) in recovered.segments {
            shared
                .files
                .write()
                .insert(sequence, Arc::clone(&found.file));
            block = found.block;
            let segment = Segment {
                slot: found.slot,
                file: found.file,
                length: found.length,
                written_bytes: found.length,
                entry_bytes: found.entry_bytes,
                live: 0,
            };
            segments.insert(sequence, segment);
        }
        for group in shared.groups.read().values() {
            for (sequence, bytes) in group.index.lock().live() {
                if let Some(segment) = segments.get_mut(&sequence) {
                    segment.live += bytes;
                }
            }
        }
        let current = segments.keys().next_back().copied().unwrap_or(0);
        let mut store = Self {
            end_file: EndFile::open(&*disk, recovered.manifest.nonce),
            disk,
            options,
            shared,
            spares,
            manifest: recovered.manifest,
            manifest_file: recovered.manifest_file,
            segments,
            released: Vec::new(),
            current,
            tail: recovered.tail,
            lsn: recovered.lsn,
            buffer: Vec::new(),
            pending_frame: PendingFrame::default(),
            has_end_marker: false,
            compaction_due: false,
            times_writes: options.inline_us > 0,
        };
        match store.segments.get(&current) {
            // Recovered data from a killed process may still be unsynced.
            Some(segment) => {
                let error = failed("sync", &*store.disk, &segment_file_name(segment.slot));
                segment.file.sync().map_err(error)?;
                let error = failed("sync", &*store.disk, manifest::NAME);
                store.manifest_file.sync().map_err(error)?;
                if block != options.block_bytes || !store.has_first_frame() {
                    store.begin_segment(0)?;
                }
            }
            None => store.begin_segment(0)?,
        }
        store.publish_segment_count();
        Ok(store)
    }

    /// Writes and syncs a batch, completing every command. After an error everything later must
    /// be refused.
    pub(super) fn run(&mut self, commands: Vec<Command>) -> Result<(), StorageError> {
        let mut commands = commands.into_iter();
        let outcome = self.write_all(&mut commands);
        self.fail_remaining(outcome, commands)
    }

    /// Like [`Self::run`], but avoids slow operations. Returns false if the segment or the disk is full; the
    /// frame then stays pending and [`Self::run`] writes it first. Requires that `commands` fit in one frame
    /// and that no frame is pending.
    pub(super) fn run_inline(&mut self, commands: Vec<Command>) -> Result<bool, StorageError> {
        debug_assert!(!self.has_pending_frame(), "a frame waits to be written");
        let mut commands = commands.into_iter();
        let filled = self.fill(&mut commands);
        let outcome = filled.and_then(|()| self.flush(WriteMode::Inline));
        self.fail_remaining(outcome, commands)
    }

    /// Waits for background preallocation.
    pub(super) fn wait_for_preallocation(&self) {
        self.spares.wait_for_preallocation();
    }

    /// Whether a frame waits to be written by [`Self::run`].
    pub(super) fn has_pending_frame(&self) -> bool {
        self.pending_frame.count > 0
    }

    fn fail_remaining<T>(
        &mut self,
        outcome: Result<T, StorageError>,
        commands: impl Iterator<Item = Command>,
    ) -> Result<T, StorageError> {
        if let Err(error) = &outcome {
            for done in std::mem::take(&mut self.pending_frame).done {
                done(Err(error.clone()));
            }
            commands.for_each(|command| refuse(command, error));
        }
        outcome
    }

    fn write_all(
        &mut self,
        commands: &mut impl Iterator<Item = Command>,
    ) -> Result<(), StorageError> {
        if self.has_pending_frame() {
            self.flush(WriteMode::MayBlock)?;
        }
        self.fill(commands)?;
        self.flush(WriteMode::MayBlock)?;
        if std::mem::take(&mut self.compaction_due) {
            // Padding does not count as garbage here. With one client each small entry is padded to a block,
            // so every segment would look sparse and every entry would be rewritten.
            self.compact(SEGMENTS_KEPT, |segment| segment.entry_bytes)?;
        }
        if self.shared.shrink_due.swap(false, Ordering::AcqRel) {
            self.shrink()?;
        }
        Ok(())
    }

    /// Puts commands into the frame, writing it each time it is full.
    fn fill(&mut self, commands: &mut impl Iterator<Item = Command>) -> Result<(), StorageError> {
        for command in commands {
            self.begin_frame();
            match command {
                Command::Append {
                    group,
                    entries,
                    done,
                } => {
                    // Register the callback first, so that it receives any error.
                    self.pending_frame.done.push(done);
                    for entry in &entries {
                        self.put_entry(&group, entry)?;
                    }
                }
                Command::Metadata {
                    group,
                    record,
                    dropped,
                    done,
                } => {
                    self.pending_frame.done.extend(done);
                    self.pending_frame.dropped.push(dropped);
                    if matches!(record, Record::Remove) {
                        self.pending_frame.removed.push(group);
                    }
                    record::put(&mut self.buffer, group, &record);
                    self.pending_frame.count += 1;
                }
            }
        }
        Ok(())
    }

    fn begin_frame(&mut self) {
        if self.pending_frame.count == 0 {
            self.buffer.clear();
            frame::begin(&mut self.buffer);
        }
    }

    /// Adds an entry to the frame, flushing the frame first if it is full. The callback of the current append
    /// then moves to the next frame.
    fn put_entry(&mut self, group: &Arc<WalGroup>, entry: &Entry) -> Result<(), StorageError> {
        if self.buffer.len() > FRAME_BYTES {
            let last = self.pending_frame.done.pop();
            let flushed = self.flush(WriteMode::MayBlock);
            self.pending_frame.done.extend(last);
            flushed?;
            self.begin_frame();
        }
        let at = self.buffer.len();
        let length = record::put_entry(&mut self.buffer, group.id, entry);
        self.pending_frame
            .entries
            .push((Arc::clone(group), entry.position, at, length));
        self.pending_frame.count += 1;
        Ok(())
    }

    fn checksum_seed(&self) -> ChecksumSeed {
        ChecksumSeed {
            nonce: self.manifest.nonce,
            sequence: self.current,
        }
    }

    /// Writes and syncs the frame, then runs its callbacks. Returns false, with the frame still pending, if
    /// that would block longer than `mode` allows.
    fn flush(&mut self, mode: WriteMode) -> Result<bool, StorageError> {
        if self.pending_frame.count == 0 {
            let idle = std::mem::take(&mut self.pending_frame);
            idle.done.into_iter().for_each(|done| done(Ok(())));
            return Ok(true);
        }
        if !self.pending_frame.sealed {
            if !self.fits(self.buffer.len()) {
                if mode == WriteMode::Inline {
                    return Ok(false);
                }
                self.begin_segment(self.buffer.len())?;
            }
            let checksum_seed = self.checksum_seed();
            frame::finish(
                &mut self.buffer,
                0,
                checksum_seed,
                self.lsn,
                self.pending_frame.count,
            );
            self.pad_to_block();
            self.pending_frame.sealed = true;
        }
        let at = self.tail;
        if !self.write_synced(at, mode)? {
            return Ok(false);
        }
        self.tail += self.buffer.len();
        self.lsn += self.pending_frame.count;
        self.end_file.set(self.lsn);
        self.has_end_marker = false;
        self.complete(at);
        Ok(true)
    }

    /// Pads the buffer to a block boundary.
    fn pad_to_block(&mut self) {
        let whole = self.padded_len(self.buffer.len());
        self.buffer.resize(whole, 0);
    }

    /// Rounds `bytes` up to whole blocks.
    fn padded_len(&self, bytes: usize) -> usize {
        bytes.next_multiple_of(self.options.block_bytes)
    }

    /// Runs the callbacks of the frame that is now durable at offset `at`, and indexes its entries.
    fn complete(&mut self, at: usize) {
        let stats = &self.shared.stats;
        stats.batches.fetch_add(1, Ordering::Relaxed);
        stats
            .records
            .fetch_add(self.pending_frame.count, Ordering::Relaxed);
        stats
            .bytes
            .fetch_add(self.buffer.len() as u64, Ordering::Relaxed);
        let built = std::mem::take(&mut self.pending_frame);
        // Not earlier: until the removal is durable, a new segment must still list these groups.
        // Not later: a callback may open the group again.
        for group in built.removed {
            self.shared.groups.write().remove(&group);
        }
        // Callbacks next, to keep other bookkeeping out of the commit latency.
        for done in built.done {
            done(Ok(()));
        }
        for (group, position, offset, length) in built.entries {
            let location = Location {
                segment: self.current,
                offset: u32::try_from(at + offset).unwrap_or(u32::MAX),
                length: u32::try_from(length).unwrap_or(u32::MAX),
            };
            let mut index = group.index.lock();
            let placed = index.set_location(position, location);
            index.evict(self.options.cache_bytes_per_group);
            drop(index);
            if let Ok(before) = placed {
                self.add_live(self.current, u64::from(location.length));
                if let Some(before) = before {
                    self.sub_live(before.segment, u64::from(before.length));
                }
            }
        }
        for (sequence, bytes) in built.dropped.into_iter().flatten() {
            self.sub_live(sequence, bytes);
        }
    }

    fn add_live(&mut self, sequence: u64, bytes: u64) {
        if let Some(segment) = self.segments.get_mut(&sequence) {
            segment.entry_bytes += bytes;
            segment.live += bytes;
        }
    }

    fn sub_live(&mut self, sequence: u64, bytes: u64) {
        if let Some(segment) = self.segments.get_mut(&sequence) {
            debug_assert!(segment.live >= bytes, "more bytes dropped than were live");
            segment.live = segment.live.saturating_sub(bytes);
        }
    }

    /// Whether the current segment has its first frame, which a power failure may have torn.
    fn has_first_frame(&self) -> bool {
        self.tail > SEGMENT_HEAD_BYTES
    }

    fn fits(&self, bytes: usize) -> bool {
        let room = self
            .segments
            .get(&self.current)
            .map_or(0, |segment| segment.length);
        // Leave space for the end-of-log marker.
        let end = self.tail + self.padded_len(bytes) + self.padded_len(FRAME_HEADER_BYTES);
        self.tail >= SEGMENT_HEAD_BYTES && end as u64 <= room
    }

    /// Returns false if the disk is full and `mode` forbids waiting.
    fn write_synced(&self, at: usize, mode: WriteMode) -> Result<bool, StorageError> {
        let Some(segment) = self.segments.get(&self.current) else {
            return Err(StorageError::new("raft log has no segment"));
        };
        let begun = self.times_writes.then(crate::shell::now);
        let attempt = || segment.file.write_durably_at(at as u64, &self.buffer);
        let written = match mode {
            WriteMode::MayBlock => self.retry_while_full(attempt),
            WriteMode::Inline => attempt(),
        };
        if mode == WriteMode::Inline && written.as_ref().is_err_and(is_disk_full) {
            return Ok(false);
        }
        written.map_err(|error| {
            failed("write", &*self.disk, &segment_file_name(segment.slot))(error)
        })?;
        if let Some(begun) = begun {
            self.shared.note_write(begun.elapsed());
        }
        Ok(true)
    }

    /// Runs `attempt`, retrying while the disk is full.
    ///
    /// Any other error is fatal, since it leaves the on-disk state unknown. Retrying after "no space" is
    /// safe: the failed write was not acknowledged, and all acknowledged data precedes it and is synced. The
    /// retry rewrites every byte at the same offset and syncs, so it does not matter which pages of the
    /// failed attempt the kernel kept. A crash in between leaves at most a torn last frame (or manifest
    /// copy), which recovery expects. On file systems that write in place, only creating a segment can run
    /// out of space, since segments are preallocated.
    fn retry_while_full<T>(&self, mut attempt: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        let mut waits = false;
        let outcome = loop {
            let outcome = attempt();
            if !outcome.as_ref().is_err_and(is_disk_full)
                || self.shared.queue.lock().stopped
                || !self.disk.wait_for_space()
            {
                break outcome;
            }
            if !waits {
                waits = true;
                self.shared
                    .stats
                    .waits_for_space
                    .store(true, Ordering::Relaxed);
                tracing::warn!("the Raft log is out of disk space: free some, or enlarge the disk");
            }
        };
        if waits {
            self.shared
                .stats
                .waits_for_space
                .store(false, Ordering::Relaxed);
            if outcome.is_ok() {
                tracing::info!("the Raft log has disk space again");
            }
        }
        outcome
    }

    /// Starts a segment with space for a frame of `bytes`. It begins with the metadata of every group, so
    /// that recovery needs older segments only for their entries.
    fn begin_segment(&mut self, bytes: usize) -> Result<(), StorageError> {
        let pending = std::mem::take(&mut self.buffer);
        let sequence = self.current + 1;
        let checksum_seed = ChecksumSeed {
            nonce: self.manifest.nonce,
            sequence,
        };

        let start = frame::begin(&mut self.buffer);
        let mut count = 0;
        for group in self.shared.groups.read().values() {
            let meta = group.index.lock().meta;
            record::put(&mut self.buffer, group.id, &Record::Group(meta));
            count += 1;
        }
        frame::finish(&mut self.buffer, start, checksum_seed, self.lsn, count);
        self.pad_to_block();
        let needed = SEGMENT_HEAD_BYTES
            + self.buffer.len()
            + self.padded_len(bytes)
            + self.padded_len(FRAME_HEADER_BYTES);
        let length = (self.options.segment_bytes).max((needed as u64).next_multiple_of(4096));
        let taken = self.retry_while_full(|| self.spares.take(&*self.disk, length));
        let Spare { slot, file, length } =
            taken.map_err(failed("extend raft log in", &*self.disk, ""))?;

        if let Some(ended) = self.segments.get_mut(&self.current) {
            ended.written_bytes = self.tail as u64;
        }
        if self.has_first_frame() {
            self.release();
        }
        self.write_manifest(sequence, slot, length)?;

        self.shared
            .files
            .write()
            .insert(sequence, Arc::clone(&file));
        self.segments.insert(
            sequence,
            Segment {
                slot,
                file,
                length,
                written_bytes: 0,
                entry_bytes: 0,
                live: 0,
            },
        );
        self.current = sequence;
        self.write_head(length)?;
        self.write_synced(SEGMENT_HEAD_BYTES, WriteMode::MayBlock)?;
        self.tail = SEGMENT_HEAD_BYTES + self.buffer.len();
        self.lsn += count;
        self.buffer = pending;
        self.has_end_marker = false;
        self.compaction_due = true;
        self.publish_segment_count();
        self.spares.prepare(&self.disk, self.options.segment_bytes);
        Ok(())
    }

    /// Writes and syncs the header of the current segment.
    ///
    /// Invariant: the header is durable before the segment's first frame is written, so a valid frame after
    /// an invalid header proves corruption.
    fn write_head(&mut self, length: u64) -> Result<(), StorageError> {
        let head = Head {
            store: self.options.store.0,
            checksum_seed: self.checksum_seed(),
            lsn: self.lsn,
            length,
            block: self.options.block_bytes,
        };
        let frame = std::mem::take(&mut self.buffer);
        head.put(&mut self.buffer);
        self.write_synced(0, WriteMode::MayBlock)?;
        self.buffer = frame;
        Ok(())
    }

    /// Writes a manifest that ends with segment `highest`, in the file `slot`, and makes spares of the
    /// released files.
    fn write_manifest(
        &mut self,
        highest: u64,
        slot: u64,
        slot_length: u64,
    ) -> Result<(), StorageError> {
        self.manifest = Manifest {
            generation: self.manifest.generation + 1,
            oldest: self.segments.keys().next().copied().unwrap_or(highest),
            highest,
            slot,
            slot_length,
            ..self.manifest
        };
        let written = self.retry_while_full(|| self.manifest.write(&self.manifest_file));
        written.map_err(failed("write", &*self.disk, manifest::NAME))?;
        for spare in std::mem::take(&mut self.released) {
            self.spares.put(&*self.disk, spare, SPARES_MAX);
        }
        Ok(())
    }

    fn publish_segment_count(&self) {
        self.shared
            .stats
            .segments
            .store(self.segments.len() as u64, Ordering::Relaxed);
    }

    /// Releases the oldest segments while they have no live entries. Invariant: their files are reused or
    /// removed only after a manifest that excludes them is durable.
    fn release(&mut self) {
        while let Some((sequence, segment)) = self.segments.first_key_value() {
            if segment.live > 0 || *sequence >= self.current {
                return;
            }
            let sequence = *sequence;
            self.shared.files.write().remove(&sequence);
            if let Some(Segment {
                slot, file, length, ..
            }) = self.segments.remove(&sequence)
            {
                self.released.push(Spare { slot, file, length });
            }
        }
    }

    /// Frees disk space: compacts sparse segments, counting padding as garbage, and removes surplus spares.
    fn shrink(&mut self) -> Result<(), StorageError> {
        self.release();
        self.compact(1, |segment| segment.written_bytes.max(segment.entry_bytes))?;
        let spare_bytes = SPARES_MIN * self.options.segment_bytes;
        if (!self.released.is_empty() || self.spares.bytes() > spare_bytes)
            && let Some(&Segment { slot, length, .. }) = self.segments.get(&self.current)
        {
            // Needed even if nothing was released: after a crash, the manifest may name a spare file as the
            // next segment, and recovery would fail if `trim` removed that file.
            self.write_manifest(self.current, slot, length)?;
            self.spares.trim(&*self.disk, spare_bytes);
        }
        // Repeated shrinks can keep the log thread from going idle and writing the end marker.
        self.write_end_marker();
        Ok(())
    }

    /// Rewrites the live entries of the oldest segments, while there are more than `kept` segments and at
    /// most half of the whole log is live; `bytes` gives a segment's size for that ratio. This keeps an idle
    /// group from pinning old segments.
    fn compact(&mut self, kept: usize, bytes: fn(&Segment) -> u64) -> Result<(), StorageError> {
        let newest = self.current;
        while self.segments.len() > kept {
            let written: u64 = self.segments.values().map(bytes).sum();
            let live: u64 = self.segments.values().map(|segment| segment.live).sum();
            let Some(oldest) = self.segments.keys().next().copied() else {
                break;
            };
            if live * 2 > written || oldest >= newest {
                break;
            }
            self.rewrite(oldest)?;
            self.release();
            if self.segments.contains_key(&oldest) {
                break;
            }
        }
        self.publish_segment_count();
        Ok(())
    }

    /// Copies the live entries of the segment `sequence` to the end of the log.
    fn rewrite(&mut self, sequence: u64) -> Result<(), StorageError> {
        let groups: Vec<_> = self.shared.groups.read().values().cloned().collect();
        for group in groups {
            let found = group.index.lock().in_segment(sequence);
            for found in found {
                let entry = match found {
                    EntrySource::Memory(entry) => entry,
                    EntrySource::Disk(position, location) => {
                        self.shared.read_entry(group.id, position, location)?
                    }
                };
                self.begin_frame();
                let bytes = record::entry_length(&entry) as u64;
                self.shared
                    .stats
                    .bytes_rewritten
                    .fetch_add(bytes, Ordering::Relaxed);
                self.put_entry(&group, &entry)?;
            }
        }
        self.flush(WriteMode::MayBlock).map(|_| ())
    }

    /// Writes the end-of-log marker without syncing, and frees an oversized buffer. Called when the log is
    /// idle and after a shrink. The marker is an empty frame; it proves to recovery that the frame before it
    /// was complete, so that damage to that frame is not taken for a torn write.
    pub(super) fn write_end_marker(&mut self) {
        // After one large entry the buffer would otherwise keep up to twice that entry's size.
        if self.buffer.capacity() > FRAME_BYTES && !self.has_pending_frame() {
            self.buffer = Vec::new();
        }
        if self.has_end_marker {
            return;
        }
        if let Some(segment) = self.segments.get(&self.current) {
            let mut mark = Vec::with_capacity(self.padded_len(FRAME_HEADER_BYTES));
            frame::put_end_marker(&mut mark, self.checksum_seed(), self.lsn);
            mark.resize(self.padded_len(mark.len()), 0);
            // Best effort: if this write fails, the next frame's will too and report the error.
            self.has_end_marker = segment.file.write_at(self.tail as u64, &mark).is_ok();
        }
    }
}
