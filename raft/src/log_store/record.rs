//! The format of log records: entries, votes and other changes to a group's log.
//!
//! ```text
//! record = length u32 | crc32c u32 | kind u8 | group u64 | payload
//! ```
//! The length and the checksum cover the bytes from `kind` on. The checksum protects a record that is read on
//! its own to serve an entry from disk. Recovery finds torn writes by the checksum of the frame, the batch of
//! records that is written at once ([`super::frame`]).

use bytes::{BufMut, Bytes};

use crate::codec::{Malformed, Reader};
use crate::ids::{GroupId, LogPosition, ReplicaId};
use crate::state_machine::{Entry, EntryPayload};
use crate::transport::Vote;

/// Bytes before `kind`.
pub(super) const PREFIX: usize = 8;
/// Bytes of an entry record besides its command or membership: prefix, kind, group, and 17 for term, index
/// and payload kind.
const ENTRY_OVERHEAD: usize = PREFIX + 1 + 8 + 17;

// Record kinds.
const ENTRY: u8 = 1;
const VOTE: u8 = 2;
const TRUNCATE: u8 = 3;
const PURGE: u8 = 4;
const EXPECT_SNAPSHOT: u8 = 5;
const GROUP: u8 = 6;
const REMOVE: u8 = 7;

// Payload kinds of an entry.
const BLANK: u8 = 0;
const COMMAND: u8 = 1;
const MEMBERSHIP: u8 = 2;

/// One change to a group's log.
#[derive(Clone, Debug)]
pub(super) enum Record {
    /// An entry, new or rewritten by compaction.
    Entry(Entry),
    /// The newest vote.
    Vote(Vote),
    /// Removes the entries above this index; 0 removes all.
    Truncate(u64),
    /// Removes the entries up to this position.
    Purge(LogPosition),
    /// A snapshot may put the state machine ahead of the log, up to this position.
    ExpectSnapshot(LogPosition),
    /// The group's complete metadata, written when its log is created and at the start of every segment.
    Group(GroupMeta),
    /// Removes the group and its whole log from this store.
    Remove,
}

/// The metadata of a group's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct GroupMeta {
    /// The local replica of the group, which owns the log.
    pub(super) replica: ReplicaId,
    pub(super) vote: Option<Vote>,
    /// The last entry that was purged.
    pub(super) purged: Option<LogPosition>,
    /// The position of the last `Record::ExpectSnapshot`.
    pub(super) expected_snapshot: Option<LogPosition>,
}

/// Bytes of the entry's record.
pub(super) fn entry_length(entry: &Entry) -> usize {
    ENTRY_OVERHEAD + entry.payload.bytes()
}

/// Appends a record; returns its length.
pub(super) fn put(buffer: &mut Vec<u8>, group: GroupId, record: &Record) -> usize {
    match record {
        Record::Entry(entry) => put_entry(buffer, group, entry),
        Record::Vote(vote) => put_record(buffer, VOTE, group, |buffer| put_vote(buffer, vote)),
        Record::Truncate(index) => {
            put_record(buffer, TRUNCATE, group, |buffer| buffer.put_u64(*index))
        }
        Record::Purge(position) => put_record(buffer, PURGE, group, |buffer| {
            put_position(buffer, position)
        }),
        Record::ExpectSnapshot(position) => put_record(buffer, EXPECT_SNAPSHOT, group, |buffer| {
            put_position(buffer, position)
        }),
        Record::Group(meta) => put_record(buffer, GROUP, group, |buffer| {
            buffer.put_u64(meta.replica.0);
            put_option(buffer, meta.vote.as_ref(), put_vote);
            put_option(buffer, meta.purged.as_ref(), put_position);
            put_option(buffer, meta.expected_snapshot.as_ref(), put_position);
        }),
        Record::Remove => put_record(buffer, REMOVE, group, |_| {}),
    }
}

/// Appends the record of an entry; returns its length.
pub(super) fn put_entry(buffer: &mut Vec<u8>, group: GroupId, entry: &Entry) -> usize {
    put_record(buffer, ENTRY, group, |buffer| {
        put_position(buffer, &entry.position);
        match &entry.payload {
            EntryPayload::Blank => buffer.put_u8(BLANK),
            EntryPayload::Command(bytes) => {
                buffer.put_u8(COMMAND);
                buffer.put_slice(bytes);
            }
            EntryPayload::Membership(bytes) => {
                buffer.put_u8(MEMBERSHIP);
                buffer.put_slice(bytes);
            }
        }
    })
}

fn put_record(
    buffer: &mut Vec<u8>,
    kind: u8,
    group: GroupId,
    payload: impl FnOnce(&mut Vec<u8>),
) -> usize {
    let start = buffer.len();
    buffer.put_u64(0);
    buffer.put_u8(kind);
    buffer.put_u64(group.0);
    payload(buffer);
    let body = buffer.get(start + PREFIX..).unwrap_or_default();
    // Commands are bounded far below 4 GiB; see `HostConfig::command_bytes_max`.
    let length = u32::try_from(body.len()).unwrap_or(u32::MAX).to_be_bytes();
    let checksum = crc32c::crc32c(body).to_be_bytes();
    if let Some(prefix) = buffer.get_mut(start..start + PREFIX) {
        let (first, second) = prefix.split_at_mut(4);
        first.copy_from_slice(&length);
        second.copy_from_slice(&checksum);
    }
    buffer.len() - start
}

fn put_vote(buffer: &mut Vec<u8>, vote: &Vote) {
    buffer.put_u64(vote.term);
    buffer.put_u64(vote.candidate.0);
    buffer.put_u8(u8::from(vote.committed));
}

fn put_position(buffer: &mut Vec<u8>, position: &LogPosition) {
    buffer.put_u64(position.term);
    buffer.put_u64(position.index);
}

fn put_option<T>(buffer: &mut Vec<u8>, value: Option<&T>, put: impl FnOnce(&mut Vec<u8>, &T)) {
    buffer.put_u8(u8::from(value.is_some()));
    if let Some(value) = value {
        put(buffer, value);
    }
}

/// Splits the first record off `bytes`. Returns its group, the decoded record and its encoded length.
pub(super) fn take(bytes: &mut Bytes) -> Result<(GroupId, Record, usize), Malformed> {
    let mut reader = Reader::new(bytes.clone());
    let length = usize::try_from(reader.u32()?).map_err(|_| Malformed)?;
    let checksum = reader.u32()?;
    let whole = PREFIX.checked_add(length).ok_or(Malformed)?;
    if whole > bytes.len() {
        return Err(Malformed);
    }
    let record = bytes.split_to(whole);
    let body = record.slice(PREFIX..);
    if crc32c::crc32c(&body) != checksum {
        return Err(Malformed);
    }
    let (group, record) = parse(body)?;
    Ok((group, record, whole))
}

fn parse(body: Bytes) -> Result<(GroupId, Record), Malformed> {
    let mut reader = Reader::new(body);
    let kind = reader.u8()?;
    let group = GroupId(reader.u64()?);
    let record = match kind {
        ENTRY => {
            let position = read_position(&mut reader)?;
            let payload = match reader.u8()? {
                BLANK => EntryPayload::Blank,
                COMMAND => EntryPayload::Command(reader.rest()),
                MEMBERSHIP => EntryPayload::Membership(reader.rest()),
                _ => return Err(Malformed),
            };
            return Ok((group, Record::Entry(Entry { position, payload })));
        }
        VOTE => Record::Vote(read_vote(&mut reader)?),
        TRUNCATE => Record::Truncate(reader.u64()?),
        PURGE => Record::Purge(read_position(&mut reader)?),
        EXPECT_SNAPSHOT => Record::ExpectSnapshot(read_position(&mut reader)?),
        GROUP => Record::Group(GroupMeta {
            replica: ReplicaId(reader.u64()?),
            vote: read_option(&mut reader, read_vote)?,
            purged: read_option(&mut reader, read_position)?,
            expected_snapshot: read_option(&mut reader, read_position)?,
        }),
        REMOVE => Record::Remove,
        _ => return Err(Malformed),
    };
    reader.end()?;
    Ok((group, record))
}

fn read_vote(reader: &mut Reader) -> Result<Vote, Malformed> {
    let term = reader.u64()?;
    let candidate = ReplicaId(reader.u64()?);
    let committed = read_bool(reader)?;
    Ok(Vote {
        term,
        candidate,
        committed,
    })
}

fn read_position(reader: &mut Reader) -> Result<LogPosition, Malformed> {
    Ok(LogPosition {
        term: reader.u64()?,
        index: reader.u64()?,
    })
}

fn read_bool(reader: &mut Reader) -> Result<bool, Malformed> {
    match reader.u8()? {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(Malformed),
    }
}

fn read_option<T>(
    reader: &mut Reader,
    read: impl FnOnce(&mut Reader) -> Result<T, Malformed>,
) -> Result<Option<T>, Malformed> {
    if read_bool(reader)? {
        read(reader).map(Some)
    } else {
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn position() -> impl Strategy<Value = LogPosition> {
        any::<(u64, u64)>().prop_map(|(term, index)| LogPosition { term, index })
    }

    fn vote() -> impl Strategy<Value = Vote> {
        any::<(u64, u64, bool)>().prop_map(|(term, candidate, committed)| Vote {
            term,
            candidate: ReplicaId(candidate),
            committed,
        })
    }

    fn record() -> impl Strategy<Value = Record> {
        let bytes = || proptest::collection::vec(any::<u8>(), 0..100).prop_map(Bytes::from);
        let payload = prop_oneof![
            Just(EntryPayload::Blank),
            bytes().prop_map(EntryPayload::Command),
            bytes().prop_map(EntryPayload::Membership),
        ];
        let meta = (
            any::<u64>(),
            proptest::option::of(vote()),
            proptest::option::of(position()),
            proptest::option::of(position()),
        );
        prop_oneof![
            (position(), payload)
                .prop_map(|(position, payload)| Record::Entry(Entry { position, payload })),
            vote().prop_map(Record::Vote),
            any::<u64>().prop_map(Record::Truncate),
            position().prop_map(Record::Purge),
            position().prop_map(Record::ExpectSnapshot),
            meta.prop_map(
                |(replica, vote, purged, expected)| Record::Group(GroupMeta {
                    replica: ReplicaId(replica),
                    vote,
                    purged,
                    expected_snapshot: expected
                })
            ),
            Just(Record::Remove),
        ]
    }

    proptest! {
        #[test]
        fn round_trip(records in proptest::collection::vec((any::<u64>(), record()), 1..8)) {
            let mut buffer = Vec::new();
            for (group, record) in &records {
                let length = put(&mut buffer, GroupId(*group), record);
                if let Record::Entry(entry) = record {
                    prop_assert_eq!(length, entry_length(entry));
                }
            }
            let mut bytes = Bytes::from(buffer);
            for (group, record) in &records {
                let (found_group, found, _) = take(&mut bytes).unwrap();
                prop_assert_eq!(found_group, GroupId(*group));
                prop_assert_eq!(format!("{found:?}"), format!("{record:?}"));
            }
            prop_assert!(bytes.is_empty());
        }

        #[test]
        fn a_flipped_bit_is_found(record in record(), bit in any::<prop::sample::Index>()) {
            let mut buffer = Vec::new();
            put(&mut buffer, GroupId(1), &record);
            let bit = bit.index(buffer.len() * 8);
            buffer[bit / 8] ^= 1 << (bit % 8);
            prop_assert!(take(&mut Bytes::from(buffer)).is_err());
        }
    }
}
