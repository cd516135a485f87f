//! Key encoding for rows and index entries.
//!
//! The rows of a table are stored as its index 1, the *primary storage*. A row key is the prefix of that
//! index followed by the sort keys (order-preserving encodings) of the storage key's columns, which are never
//! NULL. The key of a b-tree entry is the index prefix followed, per column, by a NULL-ordering marker and
//! the sort key (inverted for DESC). In a non-deferrable unique index, a key that must be unique ends there;
//! any other key has the row key appended, without its prefix. An entry's value is always the row key without
//! its prefix.
//!
//! `storage` is the id of a table in keys; TRUNCATE assigns a new one. The *storage key* is the primary key
//! that orders the rows, or else a hidden row id.

use std::sync::Arc;

use bytes::Bytes;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_kv::keys::TooLong;
use pontoon_kv::{Key, Span, Value};
use pontoon_types::order::sort_key;
use pontoon_types::{Datum, Oid};

use crate::desc::{IndexDesc, TableDesc};

/// Index id of the primary storage.
pub const PRIMARY: u32 = 1;
/// Index id of foreign key markers: keys without a value, written so that a transaction that adds a
/// referencing row conflicts with one that removes the referenced row ([`pontoon_kv::ForeignKeyMarkerPrefixes`]).
pub const MARKERS: u32 = 0;
/// Length of a [`prefix`].
pub const PREFIX_LEN: usize = 9;
/// Bytes reserved for a key.
const USUAL_KEY_BYTES: usize = 48;
/// First byte of every row key and index key.
const TABLE: u8 = 0x20;

const NULL_FIRST: u8 = 0x00;
const NOT_NULL: u8 = 0x01;
const NULL_LAST: u8 = 0x02;

/// The common prefix of all keys of an index.
pub fn prefix(storage: u32, index: u32) -> Vec<u8> {
    let mut key = Vec::new();
    put_prefix(storage, index, &mut key);
    key
}

fn put_prefix(storage: u32, index: u32, key: &mut Vec<u8>) {
    key.reserve(USUAL_KEY_BYTES);
    append_prefix(storage, index, key);
}

fn append_prefix(storage: u32, index: u32, key: &mut Vec<u8>) {
    key.push(TABLE);
    key.extend_from_slice(&storage.to_be_bytes());
    key.extend_from_slice(&index.to_be_bytes());
}

/// All keys of a table, rows and indexes.
pub fn table_span(storage: u32) -> Span {
    let mut key = vec![TABLE];
    key.extend_from_slice(&storage.to_be_bytes());
    Span::prefix(&key)
}

/// All keys of one index.
pub fn index_span(storage: u32, index: u32) -> Span {
    Span::prefix(&prefix(storage, index))
}

/// Appends one column of the primary storage's key.
pub fn append_primary(value: &Datum, ty: Oid, to: &mut Vec<u8>) {
    sort_key::append(value, ty, to);
}

/// Appends one column of a secondary index.
pub fn append_secondary(
    value: &Datum,
    ty: Oid,
    descending: bool,
    nulls_first: bool,
    to: &mut Vec<u8>,
) {
    if value.is_null() {
        to.push(if nulls_first { NULL_FIRST } else { NULL_LAST });
        return;
    }
    to.push(NOT_NULL);
    let from = to.len();
    sort_key::append(value, ty, to);
    if descending {
        to.iter_mut().skip(from).for_each(|b| *b = !*b);
    }
}

/// The byte that precedes every non-NULL column value in a secondary index key.
pub const NOT_NULL_MARKER: u8 = NOT_NULL;

/// The key of `row`, whose values are in the order of `table.columns`.
pub fn row_key(table: &TableDesc, row: &[Datum]) -> Result<Key, SqlError> {
    let mut key = Vec::new();
    put_row_key(table, row, &mut key)?;
    Ok(Bytes::from(key))
}

/// Appends the [`row_key`].
pub fn put_row_key(table: &TableDesc, row: &[Datum], key: &mut Vec<u8>) -> Result<(), SqlError> {
    put_prefix(table.storage, PRIMARY, key);
    for &position in &table.storage_key {
        let (Some(value), Some(column)) = (row.get(position), table.columns.get(position)) else {
            return Err(SqlError::internal("a key column is missing"));
        };
        append_primary(value, column.ty.oid, key);
    }
    Ok(())
}

/// The start key of the rows whose leading key columns equal `values`.
///
/// # Errors
/// `22004` if a value is NULL, because key columns never are.
pub fn row_start(table: &TableDesc, values: &[Datum]) -> Result<Key, SqlError> {
    let mut key = prefix(table.storage, PRIMARY);
    for (value, position) in values.iter().zip(&table.storage_key) {
        let Some(column) = table.columns.get(*position) else {
            return Err(SqlError::internal("a key column is missing"));
        };
        if value.is_null() {
            let message = format!(
                "column \"{}\" of the primary key cannot be null",
                column.name
            );
            return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
        }
        append_primary(value, column.ty.oid, &mut key);
    }
    Ok(Bytes::from(key))
}

/// The start key of the secondary index entries whose leading columns equal `values`.
pub fn index_start<'a>(
    table: &TableDesc,
    index: &IndexDesc,
    values: impl IntoIterator<Item = &'a Datum>,
) -> Result<Vec<u8>, SqlError> {
    let mut key = Vec::new();
    put_index_start(table, index, values, &mut key).map(|()| key)
}

fn put_index_start<'a>(
    table: &TableDesc,
    index: &IndexDesc,
    values: impl IntoIterator<Item = &'a Datum>,
    key: &mut Vec<u8>,
) -> Result<(), SqlError> {
    put_prefix(table.storage, index.id, key);
    for (value, c) in values.into_iter().zip(&index.columns) {
        let Some(ty) = c.stored_ty(table) else {
            return Err(SqlError::internal("an index column is missing"));
        };
        append_secondary(value, ty.oid, c.descending, c.nulls_first, key);
    }
    Ok(())
}

/// Rejects a row key, or a key of `index`, that is too long for the store.
///
/// # Errors
/// `54000`, as in PostgreSQL, whose limit is lower.
pub fn check_length(
    table: &TableDesc,
    index: Option<&IndexDesc>,
    key: &[u8],
) -> Result<(), SqlError> {
    let Err(TooLong { bytes, limit }) = pontoon_kv::keys::check_key_length(key) else {
        return Ok(());
    };
    let primary = || table.indexes.iter().find(|index| is_primary(index));
    let index = index.or_else(|| primary().map(Arc::as_ref));
    let name = index.map_or(&table.name, |index| &index.name);
    let message = format!("index row size {bytes} exceeds maximum {limit} for index \"{name}\"");
    let detail = format!("Index row references a row in relation \"{}\".", table.name);
    Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
        .with_detail(detail)
        .with_hint(
            "Values larger than 64 kB cannot be indexed.\n\
             Consider a column with an MD5 hash of the value, and an index on that.",
        )
        .with_constraint(&table.schema_name, &table.name, name))
}

/// Whether the index is the primary storage itself.
pub fn is_primary(index: &IndexDesc) -> bool {
    index.id == PRIMARY
}

/// A row's values for the *keys* of a secondary index: the indexed columns or expressions.
pub struct IndexedRow<'a> {
    pub(super) index: &'a IndexDesc,
    source: Source<'a>,
}

enum Source<'a> {
    /// The table's row; all keys are columns.
    Row(&'a [Datum]),
    /// A value for each key.
    Values(Vec<Datum>),
}

impl<'a> IndexedRow<'a> {
    /// For an index without expressions. `row` is in the order of the table's columns.
    pub fn of_columns(index: &'a IndexDesc, row: &'a [Datum]) -> Self {
        let source = Source::Row(row);
        Self { index, source }
    }

    /// From a value for each key of the index.
    pub fn of_values(index: &'a IndexDesc, values: Vec<Datum>) -> Self {
        let source = Source::Values(values);
        Self { index, source }
    }

    /// The value of each key.
    pub fn values(&self) -> impl Iterator<Item = &Datum> {
        let keys = self.index.columns.iter().enumerate();
        keys.map_while(|(at, key)| match &self.source {
            Source::Row(row) => row.get(key.column),
            Source::Values(values) => values.get(at),
        })
    }

    /// Whether the entry's key omits the row key, so that a duplicate collides with it and violates the
    /// index.
    pub fn omits_row_key(&self) -> bool {
        !self.index.deferral.is_deferrable() && self.must_be_unique()
    }

    /// Whether the index forbids another row with the same values: it is unique, and none of them is NULL or
    /// it is NULLS NOT DISTINCT.
    pub fn must_be_unique(&self) -> bool {
        self.index.is_unique()
            && (self.index.nulls_not_distinct || !self.values().any(Datum::is_null))
    }

    /// The start of the entry's key: the [`prefix`] and the values, without the row key.
    pub fn prefix(&self, table: &TableDesc) -> Result<Vec<u8>, SqlError> {
        let mut key = Vec::new();
        self.put_prefix(table, &mut key).map(|()| key)
    }

    fn put_prefix(&self, table: &TableDesc, key: &mut Vec<u8>) -> Result<(), SqlError> {
        if self.values().count() < self.index.columns.len() {
            return Err(SqlError::internal("an index column is missing"));
        }
        put_index_start(table, self.index, self.values(), key)
    }

    /// Calls `f` with the key and the value of each index entry of the row stored at `row_key`.
    pub fn for_each_entry(
        &self,
        table: &TableDesc,
        row_key: &[u8],
        mut f: impl FnMut(Key, Value) -> Result<(), SqlError>,
    ) -> Result<(), SqlError> {
        if !self.index.is_inverted() {
            return self
                .entry(table, row_key)
                .and_then(|(key, value)| f(key, value));
        }
        let value = Bytes::copy_from_slice(row_key.get(PREFIX_LEN..).unwrap_or_default());
        let entries = self.inverted_entries(table, &value)?;
        entries
            .into_iter()
            .try_for_each(|key| f(key, value.clone()))
    }

    /// The key and the value of the b-tree entry of the row stored at `row_key`.
    pub fn entry(&self, table: &TableDesc, row_key: &[u8]) -> Result<(Key, Value), SqlError> {
        let mut key = Vec::new();
        let value = self.put_entry(table, row_key, &mut key)?;
        Ok((Bytes::from(key), Bytes::copy_from_slice(value)))
    }

    /// Appends the key of [`Self::entry`], and returns its value.
    pub fn put_entry<'k>(
        &self,
        table: &TableDesc,
        row_key: &'k [u8],
        key: &mut Vec<u8>,
    ) -> Result<&'k [u8], SqlError> {
        self.put_prefix(table, key)?;
        let row_key_suffix = row_key.get(PREFIX_LEN..).unwrap_or_default();
        if !self.omits_row_key() {
            key.extend_from_slice(row_key_suffix);
        }
        Ok(row_key_suffix)
    }
}

/// The key of the row that an index entry's value points to.
pub fn row_key_of_entry(storage: u32, value: &[u8]) -> Key {
    // With no spare capacity, `Bytes` needs no second allocation.
    let mut key = Vec::with_capacity(PREFIX_LEN + value.len());
    append_prefix(storage, PRIMARY, &mut key);
    key.extend_from_slice(value);
    Bytes::from(key)
}
