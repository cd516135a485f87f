//! The *change record* of a transaction: bytes that the caller appends, and that enter the [stream](crate::stream) if
//! and when the transaction commits.
//!
//! The record is cut into *pieces* between changes. Full pieces are ordinary writes, so they spill and roll back as
//! those do. The commit writes the rest together with the record's head.
//!
//! Invariant: each piece holds the definitions of its changes, so a reader can begin at any piece.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::cluster::encode_row;
use crate::error::Error;
use crate::keys::stream::{pending_key, piece_key};
use crate::timestamp::Timestamp;
use crate::txn::Txn;
use crate::txn::state::State;
use crate::txn::transaction::check_put;
use crate::txn::writing::buffer::WriteBuffer;

/// A piece is full at this size.
const PIECE_BYTES: usize = if cfg!(test) { 96 } else { 64 << 10 };
/// A longer last piece is stored by itself, so that the log does not copy it.
const TAIL_BYTES_MAX: usize = PIECE_BYTES / 8;

/// Bytes that a reader needs before a change, such as the description of its table.
#[derive(Clone, Debug)]
pub struct ChangeDefinition {
    /// What it defines. A later definition of the same subject replaces it.
    pub subject: u32,
    /// What the record gets.
    pub bytes: Bytes,
}

/// The stored form of a record.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RecordHead {
    pub(crate) start: Timestamp,
    pub(crate) scope: u32,
    pub(crate) label: Bytes,
    /// Where each stored piece ends in the record.
    pub(crate) piece_ends: Vec<u64>,
    /// The last piece, if it is not stored by itself.
    pub(crate) tail: Bytes,
}

/// The record of an open transaction.
#[derive(Default)]
pub(in crate::txn) struct ChangeRecord {
    scope: u32,
    label: Bytes,
    piece_ends: Vec<u64>,
    tail: Vec<u8>,
    /// The definitions in `tail`, each with the offset of its end.
    defined: Vec<(ChangeDefinition, usize)>,
}

/// The length of a record at a savepoint.
#[derive(Default)]
pub(in crate::txn) struct RecordMark {
    pieces: usize,
    tail_bytes: usize,
    /// The piece that the tail has become since.
    stored_tail: Option<Bytes>,
}

impl ChangeRecord {
    pub(in crate::txn) fn mark(&self) -> RecordMark {
        RecordMark {
            pieces: self.piece_ends.len(),
            tail_bytes: self.tail.len(),
            stored_tail: None,
        }
    }

    /// Removes what was appended after a mark. The caller undoes the writes of the pieces.
    pub(in crate::txn) fn roll_back_to(&mut self, mark: &mut RecordMark) {
        if let Some(piece) = mark.stored_tail.take() {
            self.tail = piece.to_vec();
            self.defined.clear();
        }
        self.piece_ends.truncate(mark.pieces);
        self.tail.truncate(mark.tail_bytes);
        self.defined.retain(|(_, end)| *end <= mark.tail_bytes);
    }

    pub(in crate::txn) fn is_in_first_piece(&self) -> bool {
        self.piece_ends.is_empty()
    }

    fn define(&mut self, definition: &ChangeDefinition) {
        let mut earlier = self.defined.iter().rev().map(|(known, _)| known);
        let latest = earlier.find(|known| known.subject == definition.subject);
        if latest.is_none_or(|known| known.bytes != definition.bytes) {
            self.tail.extend_from_slice(&definition.bytes);
            self.defined.push((definition.clone(), self.tail.len()));
        }
    }
}

impl Txn {
    /// Appends a change to the record, after those of its `definitions` that the current piece lacks. Readers can tell
    /// records by their `scope`, of which a transaction has one. Needs [`crate::Feature::ChangeStream`].
    ///
    /// # Errors
    /// Those of [`Self::put`].
    pub fn record_change(
        &self,
        scope: u32,
        definitions: &[&ChangeDefinition],
        change: &[u8],
    ) -> Result<(), Error> {
        let mut state = self.inner.state.lock();
        self.check_can_buffer(&state, change.len())?;
        let record = state.record.get_or_insert_default();
        record.scope = scope;
        for definition in definitions {
            record.define(definition);
        }
        record.tail.extend_from_slice(change);
        match record.tail.len() >= PIECE_BYTES {
            true => self.store_piece(&mut state),
            false => Ok(()),
        }
    }

    /// Gives the record, if there is one, bytes that readers get before its changes.
    pub fn label_changes(&self, label: Bytes) {
        if let Some(record) = &mut self.inner.state.lock().record {
            record.label = label;
        }
    }

    /// Writes the tail of the record as a piece.
    fn store_piece(&self, state: &mut State) -> Result<(), Error> {
        let Some(record) = &mut state.record else {
            return Ok(());
        };
        let number = record.piece_ends.len();
        let key = piece_key(self.inner.start, number);
        check_put(&key, &record.tail)?;
        let piece = Bytes::from(std::mem::take(&mut record.tail));
        let end = record.piece_ends.last().unwrap_or(&0) + piece.len() as u64;
        record.piece_ends.push(end);
        record.defined.clear();
        let marks = state.savepoints.iter_mut().rev().map(|own| &mut own.record);
        for mark in marks.take_while(|mark| mark.pieces == number) {
            mark.stored_tail = Some(piece.clone());
        }
        let write = state.write_entry(&key, Some(piece));
        state.writes.put(key, write);
        Ok(())
    }

    /// Adds the record to the writes, just before the commit.
    pub(in crate::txn) fn write_record(&self) -> Result<(), Error> {
        let mut state = self.inner.state.lock();
        if (state.record.as_ref()).is_some_and(|record| record.tail.len() > TAIL_BYTES_MAX) {
            self.store_piece(&mut state)?;
        }
        let has_changes =
            |record: &ChangeRecord| !record.tail.is_empty() || !record.piece_ends.is_empty();
        let Some(record) = state.record.take().filter(|record| has_changes(record)) else {
            return Ok(());
        };
        let head = encode_row(&RecordHead {
            start: self.inner.start,
            scope: record.scope,
            label: record.label,
            piece_ends: record.piece_ends,
            tail: record.tail.into(),
        })?;
        let key = pending_key(self.inner.start);
        self.check_can_buffer(&state, WriteBuffer::cost(&key, Some(&head)))?;
        let write = state.write_entry(&key, Some(head));
        state.writes.put(key, write);
        Ok(())
    }
}
