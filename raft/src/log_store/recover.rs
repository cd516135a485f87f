//! Recovery: replays the log at open and rejects a corrupt one.
//!
//! A valid log has the manifest's segments `oldest..=highest`, with no gap in their sequence numbers or in
//! the log sequence numbers (LSNs) of their records. Only the tail of the last segment may be invalid, with
//! no valid frame after it and not before the end that the [`EndFile`] records: that is a torn write, which was
//! never acknowledged. Anything else is corruption.
//!
//! A *slot* is the number in the name of a segment file. Files are recycled, so slots are not in log order. A
//! *frame* is a checksummed batch of records that is written at once.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use bytes::Bytes;

use super::disk::{Disk, DiskFile};
use super::end::EndFile;
use super::frame::{self, BLOCK_MIN, BadHead, ChecksumSeed, Head, SEGMENT_HEAD_BYTES};
use super::index::Location;
use super::manifest::{self, Manifest};
use super::record::{self, GroupMeta, Record};
use crate::error::LogOpenError;
use crate::ids::GroupId;

/// The most files that the error for a lost segment names.
const SUSPECTS_MAX: usize = 8;

/// The name of a segment file.
pub(super) fn segment_file_name(slot: u64) -> String {
    format!("segment-{slot:06}")
}

fn slot_of(name: &str) -> Option<u64> {
    name.strip_prefix("segment-")?.parse().ok()
}

/// A recovered group.
#[derive(Default)]
pub(super) struct RecoveredGroup {
    pub(super) meta: GroupMeta,
    /// The term and location of each entry, by index.
    pub(super) entries: BTreeMap<u64, (u64, Location)>,
}

/// A segment file in use.
pub(super) struct RecoveredSegment {
    pub(super) slot: u64,
    pub(super) file: Arc<dyn DiskFile>,
    pub(super) length: u64,
    /// Its frames begin at multiples of this.
    pub(super) block: usize,
    /// Bytes of the entries in it, including those that were purged, truncated or rewritten since.
    pub(super) entry_bytes: u64,
}

/// A recovered log.
pub(super) struct Recovered {
    pub(super) manifest: Manifest,
    pub(super) manifest_file: Arc<dyn DiskFile>,
    /// By sequence number.
    pub(super) segments: BTreeMap<u64, RecoveredSegment>,
    /// Unused segment files: slot, file and length.
    pub(super) free: Vec<(u64, Arc<dyn DiskFile>, u64)>,
    /// The slot for the next new file.
    pub(super) next_slot: u64,
    pub(super) groups: BTreeMap<GroupId, RecoveredGroup>,
    /// The offset of the next write in the last segment.
    pub(super) tail: usize,
    /// The LSN of the next record.
    pub(super) lsn: u64,
}

/// A segment file, in use or spare, whose header has been read.
struct SegmentFile {
    file: Arc<dyn DiskFile>,
    length: u64,
    head: Result<Head, BadHead>,
}

struct Recovery<'a> {
    disk: &'a dyn Disk,
    /// The id of the store that the log must belong to.
    store: u64,
    slots: BTreeMap<u64, SegmentFile>,
}

fn io_error<'a>(
    disk: &'a dyn Disk,
    action: &'static str,
    name: &'a str,
) -> impl Fn(io::Error) -> LogOpenError + 'a {
    move |source| LogOpenError::Io {
        action,
        path: disk.path(name),
        source,
    }
}

/// Recovers the log. `None` if the directory contains neither a log nor remnants of one.
pub(super) fn recover(disk: &dyn Disk, store: u64) -> Result<Option<Recovered>, LogOpenError> {
    let names = disk.list().map_err(io_error(disk, "read directory", ""))?;
    let mut recovery = Recovery {
        disk,
        store,
        slots: BTreeMap::new(),
    };
    for name in &names {
        if let Some(slot) = slot_of(name) {
            recovery.read_slot(slot, name)?;
        } else if name.ends_with(".new") {
            // A file whose creation was interrupted.
            disk.remove(name).map_err(io_error(disk, "remove", name))?;
        }
    }
    let Some((manifest_file, manifest)) = recovery.read_manifest()? else {
        return Ok(None);
    };
    recovery.recover(manifest_file, manifest).map(Some)
}

/// The manifest with the file that it was read from.
type OpenManifest = (Arc<dyn DiskFile>, Manifest);

impl Recovery<'_> {
    fn damaged(&self, name: &str, offset: usize, reason: impl Into<String>) -> LogOpenError {
        let (path, offset) = (self.disk.path(name), offset as u64);
        LogOpenError::Damaged {
            path,
            offset,
            reason: reason.into(),
        }
    }

    fn read_slot(&mut self, slot: u64, name: &str) -> Result<(), LogOpenError> {
        let error = io_error(self.disk, "read", name);
        let file = match self.disk.open(name).map_err(&error)? {
            Some(file) => file,
            None => return Ok(()),
        };
        let length = file.length().map_err(&error)?;
        let mut head =
            vec![0; SEGMENT_HEAD_BYTES.min(usize::try_from(length).unwrap_or(SEGMENT_HEAD_BYTES))];
        file.read_at(0, &mut head).map_err(&error)?;
        let head = Head::read(&head);
        if let Err(BadHead::Version(found)) = head {
            let (path, expected) = (self.disk.path(name), frame::VERSION);
            return Err(LogOpenError::Version {
                path,
                found,
                expected,
            });
        }
        if let Ok(head) = head
            && head.store != self.store
        {
            let (path, expected) = (self.disk.path(name), self.store);
            return Err(LogOpenError::OtherStore {
                path,
                found: head.store,
                expected,
            });
        }
        self.slots.insert(slot, SegmentFile { file, length, head });
        Ok(())
    }

    fn read_manifest(&self) -> Result<Option<OpenManifest>, LogOpenError> {
        let name = manifest::NAME;
        let path = || self.disk.path(name);
        let error = io_error(self.disk, "read", name);
        let used = self.slots.values().any(|slot| slot.head.is_ok());
        let Some(file) = self.disk.open(name).map_err(&error)? else {
            return if used {
                Err(LogOpenError::Missing { path: path() })
            } else {
                Ok(None)
            };
        };
        match Manifest::read(&file).map_err(&error)? {
            manifest::ManifestState::Valid(manifest) if manifest.store != self.store => {
                let (found, expected) = (manifest.store, self.store);
                Err(LogOpenError::OtherStore {
                    path: path(),
                    found,
                    expected,
                })
            }
            manifest::ManifestState::Valid(manifest) => Ok(Some((file, manifest))),
            manifest::ManifestState::Empty if !used => Ok(None),
            manifest::ManifestState::Empty | manifest::ManifestState::Damaged => {
                Err(self.damaged(name, 0, "no valid copy of the manifest"))
            }
            manifest::ManifestState::Version(found) => Err(LogOpenError::Version {
                path: path(),
                found,
                expected: manifest::VERSION,
            }),
        }
    }

    fn recover(
        mut self,
        manifest_file: Arc<dyn DiskFile>,
        manifest: Manifest,
    ) -> Result<Recovered, LogOpenError> {
        let sequences = self.slots_by_sequence(&manifest)?;
        let mut replay = Replay {
            groups: BTreeMap::new(),
            lsn: None,
            entry_bytes: 0,
        };
        let mut segments = BTreeMap::new();
        let mut tail = SEGMENT_HEAD_BYTES;
        let mut buffer = Vec::new();
        for (position, (sequence, slot_number)) in sequences.iter().enumerate() {
            let is_last = position + 1 == sequences.len();
            let Some(slot) = self.slots.get(slot_number) else {
                continue;
            };
            // The segment before this one has ended at a bad frame.
            if let (Some(lsn), Ok(head), Some((_, before))) = (
                replay.lsn,
                slot.head,
                sequences.range(..sequence).next_back(),
            ) && head.lsn != lsn
            {
                let reason = format!(
                    "it ends before record {lsn}, and the next segment begins with {}",
                    head.lsn
                );
                return Err(self.damaged(&segment_file_name(*before), tail, reason));
            }
            tail = self.read_segment(&mut replay, *slot_number, slot, is_last, &mut buffer)?;
            let segment = RecoveredSegment {
                slot: *slot_number,
                file: Arc::clone(&slot.file),
                length: slot.length,
                block: slot.head.map_or(BLOCK_MIN, |head| head.block),
                entry_bytes: std::mem::take(&mut replay.entry_bytes),
            };
            segments.insert(*sequence, segment);
        }
        let lsn = replay.lsn.unwrap_or(1);
        if let Some(end) = EndFile::read(self.disk, manifest.nonce).filter(|end| *end > lsn) {
            let name = segment_file_name(manifest.slot);
            let reason = format!("the synced records {lsn} to {} are missing", end - 1);
            return Err(self.damaged(&name, tail, reason));
        }
        let used: BTreeSet<u64> = sequences.values().copied().collect();
        let next_slot = self.slots.keys().next_back().map_or(0, |slot| slot + 1);
        self.slots.retain(|slot, _| !used.contains(slot));
        let free = self
            .slots
            .into_iter()
            .map(|(slot, found)| (slot, found.file, found.length));
        let free = free.collect();
        let groups = replay.finish(|reason| LogOpenError::Damaged {
            path: self.disk.path(manifest::NAME),
            offset: 0,
            reason,
        })?;
        let recovered = Recovered {
            manifest,
            manifest_file,
            segments,
            free,
            next_slot,
            groups,
            tail,
            lsn,
        };
        Ok(recovered)
    }

    /// The slots of the segments that are needed, by sequence number.
    fn slots_by_sequence(&self, manifest: &Manifest) -> Result<BTreeMap<u64, u64>, LogOpenError> {
        let mut sequences = BTreeMap::new();
        for (number, slot) in &self.slots {
            let Ok(head) = slot.head else { continue };
            if head.checksum_seed.nonce != manifest.nonce
                || head.checksum_seed.sequence < manifest.oldest
            {
                continue;
            }
            if sequences
                .insert(head.checksum_seed.sequence, *number)
                .is_some()
            {
                let name = segment_file_name(*number);
                return Err(self.damaged(&name, 0, "two segments have the same sequence"));
            }
        }
        let highest = sequences
            .keys()
            .next_back()
            .copied()
            .unwrap_or(0)
            .max(manifest.highest);
        for sequence in manifest.oldest..=highest {
            if sequences.contains_key(&sequence) {
                continue;
            }
            let checksum_seed = ChecksumSeed {
                nonce: manifest.nonce,
                sequence,
            };
            // A header is synced before any frame, so valid frames behind an invalid one prove corruption.
            for (number, slot) in &self.slots {
                if slot.head.is_err() && self.has_valid_frame(*number, slot, checksum_seed)? {
                    let name = segment_file_name(*number);
                    return Err(self.damaged(&name, 0, "the segment header is damaged"));
                }
            }
            let name = segment_file_name(manifest.slot);
            let Some(slot) = self.slots.get(&manifest.slot) else {
                return Err(LogOpenError::Missing {
                    path: self.disk.path(&name),
                });
            };
            if sequence != manifest.highest {
                return Err(self.lost_segment(sequence, &sequences));
            }
            if slot.length < manifest.slot_length {
                return Err(self.damaged(&name, SEGMENT_HEAD_BYTES, "the file has been truncated"));
            }
            // The power failed between the manifest and the first write to the segment.
        }
        Ok(sequences)
    }

    /// The error for a segment that no file holds. Only its own header records its slot, so the suspects are the
    /// slots that hold no needed segment, with or without a file.
    fn lost_segment(&self, sequence: u64, sequences: &BTreeMap<u64, u64>) -> LogOpenError {
        let used = BTreeSet::from_iter(sequences.values());
        let last_slot = self.slots.keys().next_back().copied().unwrap_or_default();
        let unused = (0..=last_slot).rev().filter(|slot| !used.contains(slot));
        let mut slots = Vec::from_iter(unused.take(SUSPECTS_MAX));
        if slots.is_empty() {
            slots.push(last_slot + 1);
        }
        let suspects = slots
            .iter()
            .map(|slot| self.disk.path(&segment_file_name(*slot)));
        LogOpenError::LostSegment {
            sequence,
            suspects: suspects.collect(),
        }
    }

    /// Reads a file, reusing `buffer`: allocating fresh memory costs more than the read.
    fn read_file(
        &self,
        number: u64,
        slot: &SegmentFile,
        buffer: Vec<u8>,
    ) -> Result<Bytes, LogOpenError> {
        let name = segment_file_name(number);
        let mut bytes = buffer;
        bytes.resize(usize::try_from(slot.length).unwrap_or(usize::MAX), 0);
        slot.file
            .read_at(0, &mut bytes)
            .map_err(io_error(self.disk, "read", &name))?;
        Ok(Bytes::from(bytes))
    }

    fn has_valid_frame(
        &self,
        number: u64,
        slot: &SegmentFile,
        checksum_seed: ChecksumSeed,
    ) -> Result<bool, LogOpenError> {
        let bytes = self.read_file(number, slot, Vec::new())?;
        Ok(later_frame(
            &bytes,
            SEGMENT_HEAD_BYTES.min(bytes.len()),
            checksum_seed,
            0,
        )
        .is_some())
    }

    /// Replays the segment in slot `number`; returns where its valid part ends. `is_last`: it ends the log.
    fn read_segment(
        &self,
        replay: &mut Replay,
        number: u64,
        slot: &SegmentFile,
        is_last: bool,
        buffer: &mut Vec<u8>,
    ) -> Result<usize, LogOpenError> {
        let name = segment_file_name(number);
        let Ok(head) = slot.head else {
            return Ok(SEGMENT_HEAD_BYTES);
        };
        if slot.length < head.length {
            let end = usize::try_from(slot.length).unwrap_or(usize::MAX);
            return Err(self.damaged(&name, end, "the file has been truncated"));
        }
        let mut lsn = *replay.lsn.get_or_insert(head.lsn);
        let bytes = self.read_file(number, slot, std::mem::take(buffer))?;
        let mut at = SEGMENT_HEAD_BYTES;
        while let Some(frame) = frame::read(&bytes.slice(at.min(bytes.len())..), head.checksum_seed)
        {
            if frame.lsn != lsn {
                let reason = format!("record {} where {lsn} should be", frame.lsn);
                return Err(self.damaged(&name, at, reason));
            }
            if frame.is_end_marker {
                break;
            }
            replay
                .frame(
                    &frame,
                    head.checksum_seed.sequence,
                    at + frame::FRAME_HEADER_BYTES,
                )
                .map_err(|reason| self.damaged(&name, at, reason))?;
            lsn += frame.count;
            at += frame.length.next_multiple_of(head.block);
        }
        replay.lsn = Some(lsn);
        if is_last && let Some(found) = later_frame(&bytes, at + BLOCK_MIN, head.checksum_seed, lsn)
        {
            let reason = format!("record {lsn} is damaged, records after it are at offset {found}");
            return Err(self.damaged(&name, at, reason));
        }
        *buffer = bytes.try_into_mut().map(Vec::from).unwrap_or_default();
        Ok(at)
    }
}

/// The offset of the first valid frame or end marker at or after `from` whose LSN is at least `lsn`.
fn later_frame(bytes: &Bytes, from: usize, checksum_seed: ChecksumSeed, lsn: u64) -> Option<usize> {
    let mut at = from.next_multiple_of(BLOCK_MIN);
    while at < bytes.len() {
        if frame::looks_like_frame(bytes.get(at..).unwrap_or_default())
            && let Some(frame) = frame::read(&bytes.slice(at..), checksum_seed)
            && frame.lsn >= lsn
        {
            return Some(at);
        }
        at += BLOCK_MIN;
    }
    None
}

/// The groups as the records read so far describe them.
struct Replay {
    groups: BTreeMap<GroupId, RecoveredGroup>,
    /// The LSN with which the next segment must begin; `None` before the first one.
    lsn: Option<u64>,
    /// Bytes of the entries of the segment that is being read.
    entry_bytes: u64,
}

impl Replay {
    /// Replays a frame whose body is at offset `start` of the segment with sequence number `segment`.
    fn frame(&mut self, frame: &frame::Frame, segment: u64, start: usize) -> Result<(), String> {
        let mut body = frame.body.clone();
        let mut count = 0;
        while !body.is_empty() {
            let at = start + frame.body.len() - body.len();
            let (group, record, length) =
                record::take(&mut body).map_err(|error| error.to_string())?;
            let offset = u32::try_from(at).map_err(|_| "offset out of range".to_owned())?;
            let length = u32::try_from(length).map_err(|_| "length out of range".to_owned())?;
            self.record(
                group,
                record,
                Location {
                    segment,
                    offset,
                    length,
                },
            )?;
            count += 1;
        }
        if count == frame.count {
            Ok(())
        } else {
            Err(format!("{count} records where {} should be", frame.count))
        }
    }

    fn record(&mut self, id: GroupId, record: Record, at: Location) -> Result<(), String> {
        if let Record::Group(meta) = record {
            self.groups.entry(id).or_default().meta = meta;
            return Ok(());
        }
        if matches!(record, Record::Remove) {
            self.groups.remove(&id);
            return Ok(());
        }
        let group = self
            .groups
            .get_mut(&id)
            .ok_or_else(|| format!("record of unknown group {id}"))?;
        match record {
            Record::Entry(entry) => {
                self.entry_bytes += u64::from(at.length);
                group
                    .entries
                    .insert(entry.position.index, (entry.position.term, at));
            }
            Record::Vote(vote) => group.meta.vote = Some(vote),
            Record::Truncate(keep) => {
                group.entries.split_off(&keep.saturating_add(1));
            }
            Record::Purge(upto) => {
                if group
                    .meta
                    .purged
                    .is_none_or(|purged| purged.index < upto.index)
                {
                    group.meta.purged = Some(upto);
                }
            }
            Record::ExpectSnapshot(position) => group.meta.expected_snapshot = Some(position),
            Record::Group(_) | Record::Remove => {}
        }
        Ok(())
    }

    /// Drops what is purged and checks that the rest has no hole.
    fn finish(
        mut self,
        damaged: impl Fn(String) -> LogOpenError,
    ) -> Result<BTreeMap<GroupId, RecoveredGroup>, LogOpenError> {
        for (id, group) in &mut self.groups {
            let purged = group.meta.purged.map_or(0, |position| position.index);
            group.entries = group.entries.split_off(&(purged + 1));
            for (expected, found) in (purged + 1..).zip(group.entries.keys()) {
                if *found != expected {
                    return Err(damaged(format!(
                        "the log of group {id} lacks entries {expected} to {}",
                        found - 1
                    )));
                }
            }
        }
        Ok(self.groups)
    }
}
