//! Raft snapshots: a replica's whole state, encoded for a peer that is too far behind.
//!
//! ```text
//! oracle window (8) ‖ last catalog change (8) ‖ safe point (8) ‖ descriptor   the first chunk
//! { tag (1) ‖ key length (4) ‖ value length (4) ‖ key ‖ value }               the others
//! ```
//!
//! Sizes are in bytes. The first three fields are timestamps; the oracle window is the bound below which the
//! timestamp oracle may issue them.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use pontoon_raft::{AppliedState, SnapshotSource, StorageError};

use crate::error::Error;
use crate::keys::{Span, meta};
use crate::mvcc::history_bound;
use crate::range::descriptor::Descriptor;
use crate::range::machine::storage_error;
use crate::range::state::{RangeState, decode_applied};
use crate::storage::{Cursor, Space};

/// A chunk ends with the row that reaches this size.
const CHUNK_BYTES: usize = 1 << 20;
// Tags of the rows in a chunk: newest version, older version, intent, transaction record, merge outcome,
// run of a load, row of a link, row of claims.
const KV: u8 = 1;
const HISTORY: u8 = 2;
const INTENT: u8 = 3;
const RECORD: u8 = 4;
const MERGE_OUTCOME: u8 = 5;
const LOADED_RUN: u8 = 6;
const LINK: u8 = 7;
const CLAIM: u8 = 8;
/// Bytes before the descriptor.
const DESCRIPTOR_OFFSET: usize = 24;

/// A view of a replica at one applied position.
pub(in crate::range) struct ReplicaView {
    /// The scan of each space, with its tag. A transfer takes too long for an engine snapshot to stay open.
    scans: [(u8, Box<dyn Cursor>); 8],
    descriptor: Descriptor,
    window: u64,
    catalog_changed_at: u64,
    safe_point: u64,
    applied: AppliedState,
}

/// Opens a view. The applied position is read from the same snapshot as the data.
pub(in crate::range) fn open(state: &RangeState) -> Result<ReplicaView, Error> {
    let snapshot = state.engine.snapshot();
    let number = |key: Vec<u8>| -> Result<u64, Error> {
        Ok(snapshot
            .get(Space::Meta, &key)?
            .and_then(|mut n| n.try_get_u64().ok())
            .unwrap_or(0))
    };
    let window = number(meta::window(state.range))?;
    let catalog_changed_at = number(meta::catalog_changed_at(state.range))?;
    let safe_point = number(meta::safe_point(state.range))?;
    let descriptor = match snapshot.get(Space::Meta, &meta::descriptor(state.range))? {
        Some(stored) => Descriptor::decode(&stored)?,
        None => state.descriptor(),
    };
    let applied = snapshot
        .get(Space::Meta, &meta::applied(state.range))?
        .and_then(decode_applied)
        .unwrap_or_default();
    let scans = spaces(&descriptor.span)
        .map(|(space, tag, start, end)| (tag, snapshot.scan(space, &start, &end, false)));
    Ok(ReplicaView {
        scans,
        descriptor,
        window,
        catalog_changed_at,
        safe_point,
        applied,
    })
}

/// The engine spans that hold a range's data: keyspace, tag in a chunk, start and end.
pub(crate) fn spaces(span: &Span) -> [(Space, u8, Vec<u8>, Vec<u8>); 8] {
    [
        (Space::Newest, KV, span.start.to_vec(), span.end.to_vec()),
        (
            Space::History,
            HISTORY,
            history_bound(&span.start),
            history_bound(&span.end),
        ),
        (
            Space::Intents,
            INTENT,
            meta::intent(&span.start),
            meta::intent(&span.end),
        ),
        (
            Space::Meta,
            RECORD,
            meta::record_bound(&span.start),
            meta::record_bound(&span.end),
        ),
        (
            Space::Meta,
            MERGE_OUTCOME,
            meta::merge_outcome_bound(&span.start),
            meta::merge_outcome_bound(&span.end),
        ),
        (
            Space::Meta,
            LOADED_RUN,
            meta::loaded_run(&span.start),
            meta::loaded_run(&span.end),
        ),
        (
            Space::Meta,
            LINK,
            meta::link_bound(&span.start),
            meta::link_bound(&span.end),
        ),
        (
            Space::Meta,
            CLAIM,
            meta::claim_bound(&span.start),
            meta::claim_bound(&span.end),
        ),
    ]
}

impl SnapshotSource for ReplicaView {
    fn state(&self) -> AppliedState {
        self.applied.clone()
    }

    fn write(
        self: Box<Self>,
        sink: &mut dyn FnMut(Bytes) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let descriptor = self.descriptor.encode();
        let mut head = BytesMut::with_capacity(descriptor.len() + DESCRIPTOR_OFFSET);
        head.put_u64(self.window);
        head.put_u64(self.catalog_changed_at);
        head.put_u64(self.safe_point);
        head.extend_from_slice(&descriptor);
        sink(head.freeze())?;
        for (tag, mut rows) in self.scans {
            loop {
                let mut chunk = BytesMut::with_capacity(CHUNK_BYTES / 8);
                let more = rows.for_each(&mut |key, value| {
                    chunk.put_u8(tag);
                    chunk.put_u32(u32::try_from(key.len()).unwrap_or(u32::MAX));
                    chunk.put_u32(u32::try_from(value.len()).unwrap_or(u32::MAX));
                    chunk.extend_from_slice(key);
                    chunk.extend_from_slice(value);
                    chunk.len() < CHUNK_BYTES
                });
                let more = more.map_err(storage_error)?;
                if !chunk.is_empty() {
                    sink(chunk.freeze())?;
                }
                if !more {
                    break;
                }
            }
        }
        Ok(())
    }
}

/// Decodes the descriptor from a snapshot's first chunk.
pub(crate) fn bounds(first: &Bytes) -> Option<Descriptor> {
    Descriptor::decode(first.get(DESCRIPTOR_OFFSET..)?).ok()
}

/// The error for a malformed snapshot.
pub(in crate::range) fn malformed() -> StorageError {
    StorageError::new("a snapshot received from a peer is malformed")
}

/// Takes the first row of a chunk.
pub(in crate::range) fn take_row(chunk: &mut Bytes) -> Result<(Space, Bytes, Bytes), StorageError> {
    // The tag and the two lengths.
    if chunk.len() < 9 {
        return Err(malformed());
    }
    let space = match chunk.get_u8() {
        KV => Space::Newest,
        HISTORY => Space::History,
        INTENT => Space::Intents,
        RECORD | MERGE_OUTCOME | LOADED_RUN | LINK | CLAIM => Space::Meta,
        _ => return Err(malformed()),
    };
    let (key_len, value_len) = (chunk.get_u32() as usize, chunk.get_u32() as usize);
    if chunk.len() < key_len.saturating_add(value_len) {
        return Err(malformed());
    }
    let key = chunk.split_to(key_len);
    Ok((space, key, chunk.split_to(value_len)))
}
