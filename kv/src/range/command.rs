//! The replicated commands of a range, and their encoding.
//!
//! ```text
//! version (1) ‖ kind (1) ‖ term (8) ‖ generation (8) ‖ latch_holder (8) ‖ body
//! commit: count (4) ‖ { flags (1) ‖ key length (4) ‖ stored length (4) ‖ key ‖ stored
//!         ‖ [length (4) ‖ replaced version] }
//! timestamp window, catalog change, GC safe point: timestamp (8)
//! marked prewrite: mark ‖ prewrite
//! clear open mark: length (4) ‖ primary ‖ length (4) ‖ intent
//! prewrite: start (8) ‖ length (4) ‖ primary ‖ count (4)
//!           ‖ { flags (1) ‖ length (4) ‖ key ‖ length (4) ‖ value }
//! split: new range (8) ‖ length (4) ‖ key
//! freeze: left neighbour (8) ‖ length (4) ‖ its first key
//! unfreeze: nothing
//! merge: length (4) ‖ descriptor ‖ safe point (8) ‖ bytes (8) ‖ term (8) ‖ index (8)
//! abort merge: length (4) ‖ first key ‖ range (8) ‖ generation (8)
//! resolve: start (8) ‖ length (4) ‖ primary ‖ change of the record ‖ rows as in commit
//!          ‖ count (4) ‖ { length (4) ‖ key }
//! capture: id (8) ‖ length (4) ‖ first key ‖ length (4) ‖ end key
//! batch: count (4) ‖ { length (4) ‖ command }
//! claims: see `claims::stored`
//! link: see `link::stored`
//! load, resolve load: see `bulk::entries`
//! change of the record: 0, 1 (removed), or 2 ‖ length (4) ‖ record
//! ```
//!
//! Sizes are in bytes; `{ }` repeats and `[ ]` is optional. `stored` is a version as the engine stores it, so
//! that applying it copies nothing. `start` is a transaction's start timestamp, and `primary` the written key
//! that holds its record. A *mark* selects a variant of two-phase commit: async, or for large transactions.

use bytes::{Buf, Bytes};

use pontoon_raft::LogPosition;

use crate::keys::{ENGINE_KEY_BYTES_MAX, Span, meta};
use crate::mvcc::{CommitProtocolMark, Replaced, Write};
use crate::range::bulk::{LoadRows, ResolveLoad};
use crate::range::claims::ClaimRows;
use crate::range::descriptor::{Descriptor, Frozen};
use crate::range::link::LinkChange;
use crate::timestamp::Timestamp;

/// Maximum command size in bytes. A 256 MiB message between nodes must hold the command and the small entries
/// batched with it.
pub const COMMAND_BYTES_MAX: usize = 248 << 20;
/// Maximum value size in bytes; leaves room in a command for keys and other rows.
pub const VALUE_BYTES_MAX: usize = 224 << 20;

const VERSION: u8 = 1;
// Command kinds.
const COMMIT: u8 = 1;
const WINDOW: u8 = 2;
const SAFE_POINT: u8 = 3;
const PREWRITE: u8 = 4;
const RESOLVE: u8 = 5;
const SPLIT: u8 = 6;
const FREEZE: u8 = 7;
const UNFREEZE: u8 = 8;
const MERGE: u8 = 9;
const ABORT_MERGE: u8 = 10;
const CATALOG_CHANGE: u8 = 11;
const MARKED_PREWRITE: u8 = 12;
const CLEAR_OPEN_MARK: u8 = 13;
const LOAD: u8 = 14;
const RESOLVE_LOAD: u8 = 15;
const CAPTURE: u8 = 16;
const BATCH: u8 = 17;
const LINK: u8 = 18;
const CLAIMS: u8 = 19;
// Flags of a committed row; with 0, each replica looks up the replaced version.
const REPLACES_NOTHING: u8 = 1;
const REPLACES_VERSION: u8 = 2;
// The flag of an intent that deletes its key.
const TOMBSTONE: u8 = 1;
// Tags of `RecordChange`.
const RECORD_STAYS: u8 = 0;
const RECORD_REMOVED: u8 = 1;
const RECORD_PUT: u8 = 2;

/// A replicated command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Command {
    /// The term in which it was evaluated. It is rejected if logged in another term.
    pub term: u64,
    /// The generation of the range's descriptor for which it was evaluated.
    pub generation: u64,
    /// The request whose latches are released on apply; 0 for none.
    pub latch_holder: u64,
    /// The operation.
    pub body: Body,
}

/// The operation of a command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Body {
    /// Writes new versions.
    Commit(Vec<Write>),
    /// Raises the bound below which the timestamp oracle may issue timestamps.
    Window(u64),
    /// Raises the timestamp of the last catalog change announced by the oracle.
    CatalogChange(Timestamp),
    /// Raises the timestamp below which history may be removed.
    SafePoint(Timestamp),
    /// Writes intents.
    Prewrite(Prewrite),
    /// Clears [`CommitProtocolMark::Open`] ("still writing intents, no commit timestamp yet") from a primary
    /// intent.
    ClearOpenMark(ClearOpenMark),
    /// Resolves intents and updates their transaction's record.
    Resolve(Resolve),
    /// Splits the range at a key.
    Split(Split),
    /// Stops serving requests, in preparation for a merge into the left neighbour.
    Freeze(Frozen),
    /// Resumes serving after an aborted merge.
    Unfreeze,
    /// Merges the right neighbour into this range.
    Merge(Merge),
    /// Records that a merge is aborted.
    AbortMerge(AbortMerge),
    /// Writes pending rows.
    Load(LoadRows),
    /// Commits or removes pending rows.
    ResolveLoad(ResolveLoad),
    /// Changes nothing. Each replica keeps a view of the span under this id, for a comparison.
    Capture(Timestamp, Span),
    /// Commands for the same term and bounds, whose keys differ. None is a batch.
    Batch(Vec<Command>),
    /// Changes a link between two ranges.
    Link(LinkChange),
    /// Places or releases claims of a prepared transaction.
    Claims(ClaimRows),
}

/// A merge with the right neighbour.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Merge {
    /// The frozen right range.
    pub right: Descriptor,
    /// The right range's safe point, below which its history may be gone.
    pub safe_point: Timestamp,
    /// Bytes of its rows, roughly.
    pub bytes: u64,
    /// Log position of this range's membership. The right range is durably frozen on the nodes of all these
    /// members.
    pub membership: LogPosition,
}

/// Aborts a merge attempt, which is identified by the generation of the frozen range.
#[derive(Clone, PartialEq, Eq, Debug, serde::Serialize, serde::Deserialize)]
pub struct AbortMerge {
    /// Start key of the left range.
    pub start: Bytes,
    /// Id of the right range.
    pub right: u64,
    /// Its generation while frozen.
    pub generation: u64,
}

/// A split, which moves the upper part of a range to a new range.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Split {
    /// The new range.
    pub child: u64,
    /// Its first key.
    pub key: Bytes,
}

/// Intents of a multi-range transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Prewrite {
    /// The transaction's start timestamp, which identifies it.
    pub start: Timestamp,
    /// The written key under which the transaction's outcome is recorded.
    pub primary: Bytes,
    /// Each key with its new value, `None` to delete, in the order of the keys.
    pub intents: Vec<(Bytes, Option<Bytes>)>,
    /// The transaction's commit protocol, as its primary intent stores it.
    pub mark: CommitProtocolMark,
}

/// Ends the prewrite phase of a large transaction, which then takes its commit timestamp.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClearOpenMark {
    /// The key of its primary intent.
    pub primary: Bytes,
    /// That intent without its mark, as stored.
    pub intent: Bytes,
}

/// Resolves intents of one transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Resolve {
    /// The transaction's start timestamp, which identifies it.
    pub start: Timestamp,
    /// The written key under which the transaction's outcome is recorded.
    pub primary: Bytes,
    /// The change to its record. A changed record must be in this range.
    pub record: RecordChange,
    /// Intents that become versions.
    pub writes: Vec<Write>,
    /// Keys whose intents are removed without becoming versions.
    pub removed: Vec<Bytes>,
}

/// A change to a transaction record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RecordChange {
    /// No change.
    Stays,
    /// Writes this encoded record.
    Put(Bytes),
    /// Removes the record, which is no longer needed.
    Removed,
}

/// The result of applying a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// It took effect.
    Applied,
    /// Nothing happened: another term has begun since it was evaluated.
    OtherTerm,
    /// Nothing happened: the range is frozen, or its bounds (for a merge, also its members) have changed
    /// since the evaluation.
    OtherBounds,
    /// Nothing happened: a key exceeds the engine's limit. Only older releases propose such commands.
    KeyTooLong,
}

/// A command that this version cannot read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Unreadable;

impl Body {
    /// The length of a written key that exceeds the engine's limit, if any.
    ///
    /// Invariant: no replica rejects a command that another applies. Older releases apply every key up to the
    /// engine's limit and panic above it, so this uses that limit, not the lower one for new writes. For a
    /// version only the key itself must fit: if the longer history key does not, no history is kept.
    pub(super) fn too_long(&self) -> Option<usize> {
        let long = |bytes: &usize| *bytes > ENGINE_KEY_BYTES_MAX;
        let intent = |key: &Bytes| Some(meta::INTENT_PREFIX_LEN + key.len()).filter(long);
        match self {
            Self::Commit(writes) => writes.iter().map(|write| write.key.len()).find(long),
            Self::Prewrite(prewrite) => prewrite.intents.iter().find_map(|(key, _)| intent(key)),
            Self::ClearOpenMark(clear) => intent(&clear.primary),
            Self::Resolve(resolve) => {
                let record = match resolve.record {
                    RecordChange::Stays => None,
                    _ => Some(meta::record(&resolve.primary, resolve.start).len()),
                };
                let record = record.filter(long);
                record.or_else(|| resolve.keys().find_map(intent))
            }
            Self::AbortMerge(AbortMerge {
                start,
                right,
                generation,
            }) => Some(meta::merge_outcome(start, *right, *generation).len()).filter(long),
            // Only keys within the limit for new writes are loaded.
            Self::Load(_) | Self::ResolveLoad(_) => None,
            // The same holds for the keys of linked commits. The commands of a batch are checked singly.
            Self::Link(_) | Self::Batch(_) => None,
            // Range boundaries are short enough for their derived keys.
            Self::Merge(_)
            | Self::Claims(_)
            | Self::Split(_)
            | Self::Window(_)
            | Self::CatalogChange(_)
            | Self::SafePoint(_)
            | Self::Freeze(_)
            | Self::Capture(..)
            | Self::Unfreeze => None,
        }
    }

    /// Roughly the bytes of its encoding. Marks, records and removed keys are not counted: they are rare or short.
    pub(super) fn bytes(&self) -> usize {
        let length = |write: &Write| {
            let old = match &write.replaces {
                Replaced::Version(old) => 4 + old.len(),
                _ => 0,
            };
            9 + write.key.len() + write.stored.len() + old
        };
        match self {
            Self::Commit(writes) => writes.iter().map(length).sum(),
            Self::Prewrite(Prewrite {
                primary, intents, ..
            }) => {
                let length = |(key, value): &(Bytes, Option<Bytes>)| {
                    9 + key.len() + value.as_ref().map_or(0, Bytes::len)
                };
                13 + primary.len() + intents.iter().map(length).sum::<usize>()
            }
            Self::Resolve(Resolve {
                primary, writes, ..
            }) => 17 + primary.len() + writes.iter().map(length).sum::<usize>(),
            Self::Batch(commands) => commands.iter().map(|own| 34 + own.body.bytes()).sum(),
            Self::Link(change) => change.bytes(),
            _ => 8,
        }
    }
}

impl Command {
    /// The encoding.
    pub fn encode(&self) -> Bytes {
        let mut to = Vec::with_capacity(30 + self.body.bytes());
        self.put(&mut to);
        to.into()
    }

    fn put(&self, to: &mut Vec<u8>) {
        to.extend_from_slice(&[VERSION, self.kind()]);
        to.extend_from_slice(&self.term.to_be_bytes());
        to.extend_from_slice(&self.generation.to_be_bytes());
        to.extend_from_slice(&self.latch_holder.to_be_bytes());
        match &self.body {
            Body::Commit(writes) => put_writes(to, writes),
            Body::Window(at)
            | Body::CatalogChange(Timestamp(at))
            | Body::SafePoint(Timestamp(at)) => {
                to.extend_from_slice(&at.to_be_bytes());
            }
            Body::Prewrite(prewrite) => {
                if prewrite.mark != CommitProtocolMark::None {
                    prewrite.mark.put(to);
                }
                prewrite.put(to);
            }
            Body::ClearOpenMark(clear) => {
                put_bytes(to, &clear.primary);
                put_bytes(to, &clear.intent);
            }
            Body::Resolve(resolve) => resolve.put(to),
            Body::Load(rows) => rows.put(to),
            Body::ResolveLoad(resolve) => resolve.put(to),
            Body::Split(split) => {
                to.extend_from_slice(&split.child.to_be_bytes());
                put_bytes(to, &split.key);
            }
            Body::Freeze(frozen) => {
                to.extend_from_slice(&frozen.into.to_be_bytes());
                put_bytes(to, &frozen.start);
            }
            Body::Unfreeze => {}
            Body::Capture(id, span) => {
                to.extend_from_slice(&id.0.to_be_bytes());
                put_bytes(to, &span.start);
                put_bytes(to, &span.end);
            }
            Body::Merge(merge_right) => merge_right.put(to),
            Body::AbortMerge(abort) => {
                put_bytes(to, &abort.start);
                to.extend_from_slice(&abort.right.to_be_bytes());
                to.extend_from_slice(&abort.generation.to_be_bytes());
            }
            Body::Batch(commands) => put_batch(to, commands),
            Body::Link(change) => change.put(to),
            Body::Claims(rows) => rows.put(to),
        }
    }

    /// Whether an encoded command writes or resolves pending rows.
    pub(super) fn is_of_load(encoded: &[u8]) -> bool {
        matches!(encoded, [VERSION, LOAD | RESOLVE_LOAD, ..])
    }

    /// Whether an encoded command is a [`Body::Capture`].
    pub(super) fn is_capture(encoded: &[u8]) -> bool {
        matches!(encoded, [VERSION, CAPTURE, ..])
    }

    /// Whether an encoded command is a [`Body::Claims`].
    pub(super) fn is_of_claims(encoded: &[u8]) -> bool {
        matches!(encoded, [VERSION, CLAIMS, ..])
    }

    /// The tag of its body.
    fn kind(&self) -> u8 {
        match &self.body {
            Body::Commit(_) => COMMIT,
            Body::Window(_) => WINDOW,
            Body::CatalogChange(_) => CATALOG_CHANGE,
            Body::SafePoint(_) => SAFE_POINT,
            Body::Prewrite(prewrite) if prewrite.mark == CommitProtocolMark::None => PREWRITE,
            Body::Prewrite(_) => MARKED_PREWRITE,
            Body::ClearOpenMark(_) => CLEAR_OPEN_MARK,
            Body::Resolve(_) => RESOLVE,
            Body::Split(_) => SPLIT,
            Body::Freeze(_) => FREEZE,
            Body::Unfreeze => UNFREEZE,
            Body::Merge(_) => MERGE,
            Body::AbortMerge(_) => ABORT_MERGE,
            Body::Load(_) => LOAD,
            Body::ResolveLoad(_) => RESOLVE_LOAD,
            Body::Capture(..) => CAPTURE,
            Body::Batch(_) => BATCH,
            Body::Link(_) => LINK,
            Body::Claims(_) => CLAIMS,
        }
    }

    /// Reads what [`Self::encode`] wrote; keys and rows share the memory of `from`.
    pub fn decode(mut from: Bytes) -> Result<Self, Unreadable> {
        if from.len() < 26 || from.get_u8() != VERSION {
            return Err(Unreadable);
        }
        let kind = from.get_u8();
        let (term, generation, latch_holder) = (from.get_u64(), from.get_u64(), from.get_u64());
        let body = match kind {
            COMMIT => Body::Commit(decode_writes(&mut from)?),
            WINDOW if from.len() == 8 => Body::Window(from.get_u64()),
            CATALOG_CHANGE if from.len() == 8 => Body::CatalogChange(Timestamp(from.get_u64())),
            SAFE_POINT if from.len() == 8 => Body::SafePoint(Timestamp(from.get_u64())),
            PREWRITE => Body::Prewrite(
                Prewrite::take(&mut from, CommitProtocolMark::None).ok_or(Unreadable)?,
            ),
            MARKED_PREWRITE => {
                let mark = CommitProtocolMark::take(&mut from).ok_or(Unreadable)?;
                Body::Prewrite(Prewrite::take(&mut from, mark).ok_or(Unreadable)?)
            }
            CLEAR_OPEN_MARK => Body::ClearOpenMark(ClearOpenMark {
                primary: take_bytes(&mut from).ok_or(Unreadable)?,
                intent: take_bytes(&mut from).ok_or(Unreadable)?,
            }),
            RESOLVE => Body::Resolve(Resolve::take(&mut from)?),
            SPLIT => Body::Split(Split {
                child: from.try_get_u64().map_err(|_| Unreadable)?,
                key: take_bytes(&mut from).ok_or(Unreadable)?,
            }),
            FREEZE => Body::Freeze(Frozen {
                into: from.try_get_u64().map_err(|_| Unreadable)?,
                start: take_bytes(&mut from).ok_or(Unreadable)?,
            }),
            UNFREEZE => Body::Unfreeze,
            MERGE => Body::Merge(Merge::take(&mut from).ok_or(Unreadable)?),
            ABORT_MERGE => Body::AbortMerge(AbortMerge {
                start: take_bytes(&mut from).ok_or(Unreadable)?,
                right: from.try_get_u64().map_err(|_| Unreadable)?,
                generation: from.try_get_u64().map_err(|_| Unreadable)?,
            }),
            LOAD => Body::Load(LoadRows::take(&mut from).ok_or(Unreadable)?),
            RESOLVE_LOAD => Body::ResolveLoad(ResolveLoad::take(&mut from).ok_or(Unreadable)?),
            CAPTURE => Body::Capture(
                Timestamp(from.try_get_u64().map_err(|_| Unreadable)?),
                Span {
                    start: take_bytes(&mut from).ok_or(Unreadable)?,
                    end: take_bytes(&mut from).ok_or(Unreadable)?,
                },
            ),
            BATCH => Body::Batch(take_batch(&mut from)?),
            CLAIMS => Body::Claims(ClaimRows::take(&mut from).ok_or(Unreadable)?),
            LINK => Body::Link(LinkChange::take(&mut from).ok_or(Unreadable)?),
            _ => return Err(Unreadable),
        };
        if from.is_empty() {
            Ok(Self {
                term,
                generation,
                latch_holder,
                body,
            })
        } else {
            Err(Unreadable)
        }
    }
}

pub(super) fn put_len(to: &mut Vec<u8>, len: usize) {
    // The limit on the bytes of a transaction keeps every length far below `u32::MAX`.
    let len = u32::try_from(len).unwrap_or(u32::MAX);
    to.extend_from_slice(&len.to_be_bytes());
}

pub(super) fn put_bytes(to: &mut Vec<u8>, bytes: &[u8]) {
    put_len(to, bytes.len());
    to.extend_from_slice(bytes);
}

pub(super) fn take_bytes(from: &mut Bytes) -> Option<Bytes> {
    let length = from.try_get_u32().ok()? as usize;
    (length <= from.len()).then(|| from.split_to(length))
}

fn put_batch(to: &mut Vec<u8>, commands: &[Command]) {
    put_len(to, commands.len());
    let mut encoded = Vec::new();
    for command in commands {
        encoded.clear();
        command.put(&mut encoded);
        put_bytes(to, &encoded);
    }
}

fn take_batch(from: &mut Bytes) -> Result<Vec<Command>, Unreadable> {
    let count = from.try_get_u32().map_err(|_| Unreadable)?;
    let take = |_| {
        let encoded = take_bytes(from).filter(|encoded| encoded.get(1) != Some(&BATCH));
        Command::decode(encoded.ok_or(Unreadable)?)
    };
    (0..count).map(take).collect()
}

pub(super) fn put_writes(to: &mut Vec<u8>, writes: &[Write]) {
    put_len(to, writes.len());
    for write in writes {
        to.push(match write.replaces {
            Replaced::Unknown => 0,
            Replaced::Nothing => REPLACES_NOTHING,
            Replaced::Version(_) => REPLACES_VERSION,
        });
        put_len(to, write.key.len());
        put_len(to, write.stored.len());
        to.extend_from_slice(&write.key);
        to.extend_from_slice(&write.stored);
        if let Replaced::Version(old) = &write.replaces {
            put_bytes(to, old);
        }
    }
}

impl Prewrite {
    fn put(&self, to: &mut Vec<u8>) {
        to.extend_from_slice(&self.start.0.to_be_bytes());
        put_bytes(to, &self.primary);
        put_len(to, self.intents.len());
        for (key, value) in &self.intents {
            to.push(if value.is_none() { TOMBSTONE } else { 0 });
            put_bytes(to, key);
            put_bytes(to, value.as_deref().unwrap_or_default());
        }
    }

    fn take(from: &mut Bytes, mark: CommitProtocolMark) -> Option<Self> {
        let start = Timestamp(from.try_get_u64().ok()?);
        let primary = take_bytes(from)?;
        let count = from.try_get_u32().ok()? as usize;
        let mut intents = Vec::with_capacity(count.min(from.len() / 9));
        for _ in 0..count {
            let tombstone = from.try_get_u8().ok()? & TOMBSTONE != 0;
            let (key, value) = (take_bytes(from)?, take_bytes(from)?);
            intents.push((key, (!tombstone).then_some(value)));
        }
        Some(Self {
            start,
            primary,
            intents,
            mark,
        })
    }
}

impl Merge {
    fn put(&self, to: &mut Vec<u8>) {
        put_bytes(to, &self.right.encode());
        for number in [
            self.safe_point.0,
            self.bytes,
            self.membership.term,
            self.membership.index,
        ] {
            to.extend_from_slice(&number.to_be_bytes());
        }
    }

    fn take(from: &mut Bytes) -> Option<Self> {
        let right = Descriptor::decode(&take_bytes(from)?).ok()?;
        Some(Self {
            right,
            safe_point: Timestamp(from.try_get_u64().ok()?),
            bytes: from.try_get_u64().ok()?,
            membership: LogPosition {
                term: from.try_get_u64().ok()?,
                index: from.try_get_u64().ok()?,
            },
        })
    }
}

impl Resolve {
    /// The keys whose intents are resolved.
    pub(super) fn keys(&self) -> impl Iterator<Item = &Bytes> {
        let written = self.writes.iter().map(|write| &write.key);
        written.chain(&self.removed)
    }

    fn put(&self, to: &mut Vec<u8>) {
        to.extend_from_slice(&self.start.0.to_be_bytes());
        put_bytes(to, &self.primary);
        match &self.record {
            RecordChange::Stays => to.push(RECORD_STAYS),
            RecordChange::Removed => to.push(RECORD_REMOVED),
            RecordChange::Put(stored) => {
                to.push(RECORD_PUT);
                put_bytes(to, stored);
            }
        }
        put_writes(to, &self.writes);
        put_len(to, self.removed.len());
        for key in &self.removed {
            put_bytes(to, key);
        }
    }

    fn take(from: &mut Bytes) -> Result<Self, Unreadable> {
        let mut head = || {
            let start = Timestamp(from.try_get_u64().ok()?);
            let primary = take_bytes(from)?;
            let record = match from.try_get_u8().ok()? {
                RECORD_STAYS => RecordChange::Stays,
                RECORD_REMOVED => RecordChange::Removed,
                RECORD_PUT => RecordChange::Put(take_bytes(from)?),
                _ => return None,
            };
            Some((start, primary, record))
        };
        let (start, primary, record) = head().ok_or(Unreadable)?;
        let writes = decode_writes(from)?;
        let count = from.try_get_u32().map_err(|_| Unreadable)? as usize;
        let mut removed = Vec::with_capacity(count.min(from.len() / 4));
        for _ in 0..count {
            removed.push(take_bytes(from).ok_or(Unreadable)?);
        }
        Ok(Self {
            start,
            primary,
            record,
            writes,
            removed,
        })
    }
}

pub(super) fn decode_writes(from: &mut Bytes) -> Result<Vec<Write>, Unreadable> {
    if from.len() < 4 {
        return Err(Unreadable);
    }
    let count = from.get_u32() as usize;
    let mut writes = Vec::with_capacity(count.min(from.len() / 9));
    for _ in 0..count {
        if from.len() < 9 {
            return Err(Unreadable);
        }
        let flags = from.get_u8();
        let (key, stored) = (from.get_u32() as usize, from.get_u32() as usize);
        if from.len() < key.saturating_add(stored) {
            return Err(Unreadable);
        }
        let (key, stored) = (from.split_to(key), from.split_to(stored));
        let replaces = match flags {
            REPLACES_NOTHING => Replaced::Nothing,
            REPLACES_VERSION => Replaced::Version(take_bytes(from).ok_or(Unreadable)?),
            _ => Replaced::Unknown,
        };
        writes.push(Write {
            key,
            stored,
            replaces,
        });
    }
    Ok(writes)
}

impl Outcome {
    /// The encoding, as replied by the state machine.
    pub fn encode(self) -> Bytes {
        Bytes::from_static(match self {
            Self::Applied => b"a",
            Self::OtherTerm => b"t",
            Self::OtherBounds => b"b",
            Self::KeyTooLong => b"k",
        })
    }

    /// Reads what [`Self::encode`] wrote.
    pub fn decode(from: &[u8]) -> Option<Self> {
        match from {
            b"a" => Some(Self::Applied),
            b"t" => Some(Self::OtherTerm),
            b"b" => Some(Self::OtherBounds),
            b"k" => Some(Self::KeyTooLong),
            _ => None,
        }
    }
}
