//! The encoding of a transaction's changes in its change record.
//!
//! ```text
//! event        kind 1 | length 4 | body
//! 'R'          a TableDescription
//! 'I' 'U' 'D'  table 4 | old row: none, key or whole 1 | old row | new row
//! 'd' 'i'      the same, for the halves of an update
//! 'T'          cascade 1 | restart identity 1 | tables 4 each
//! 'M'          transactional 1 | prefix as a value | content
//! 'L'          the watched tables whose rows a schema change has altered, 4 each
//! row          a value for each described column
//! value        length + 1 as a varint, 0 for NULL | the stored form
//! ```
//!
//! Invariant: a record is read without the catalog. Descriptions are in the record, and a value of a user-defined type
//! is its text and its binary form.

use bytes::Bytes;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::{Datum, Oid, PgType, Representation};
use serde::{Deserialize, Serialize};

use super::desc::PublishedActions;

/// The names of a type that is not built in.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TypeNames {
    /// The type of the column, which may be a domain.
    pub declared: Oid,
    /// As `format_type` prints that, with its schema.
    pub shown: String,
    /// The schema and the name of the type below any domain.
    pub base: (String, String),
    /// The [`stored_parts`](super::capture::stored_parts) of the type.
    pub parts: Vec<(Oid, i16)>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DescribedColumn {
    pub attnum: i16,
    pub name: String,
    /// Below any domain.
    pub ty: PgType,
    pub type_names: Option<TypeNames>,
    pub collation: Option<Oid>,
    /// It is a part of the replica identity.
    pub is_key: bool,
    pub is_primary_key: bool,
    pub is_generated: bool,
    pub is_nullable: bool,
}

impl DescribedColumn {
    /// Whether its values are recorded as [`RecordedValue::Printed`].
    pub fn is_printed(&self) -> bool {
        self.ty.oid.underlying_user_type().is_some()
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DescribedTable {
    pub oid: Oid,
    pub storage: u32,
    pub schema: String,
    pub name: String,
    /// `relreplident`.
    pub identity: char,
    pub columns: Vec<DescribedColumn>,
}

/// How one publication has the changes of a table.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DescribedPublication {
    pub name: String,
    pub actions: PublishedActions,
    /// The partitioned table under whose name it has them, and how many levels that is above the table.
    pub root: Option<(usize, DescribedTable)>,
    /// The names in its column list.
    pub columns: Option<Vec<String>>,
    /// Its row filter, with the names of the columns.
    pub filter: Option<String>,
}

/// A table as its writer has seen it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TableDescription {
    pub table: DescribedTable,
    /// The tables whose queries have its rows too.
    pub ancestors: Vec<Oid>,
    pub publications: Vec<DescribedPublication>,
}

/// How much of an old row is recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum OldRow {
    /// Nothing: it is an insert, an update that keeps its key, or the table has no replica identity.
    None = 0,
    /// The replica identity; the other values are NULL.
    Key = 1,
    Whole = 2,
}

/// A value of a recorded row.
#[derive(Clone, Debug)]
pub enum RecordedValue {
    /// NULL, or a value of a type that needs no catalog.
    Plain(Datum),
    Printed {
        text: Bytes,
        binary: Bytes,
        /// As the table holds it, which keeps its meaning when a label is renamed.
        stored: Bytes,
    },
}

/// An insert, an update or a delete.
#[derive(Clone, Debug)]
pub struct RowEvent {
    /// `I`, `U` or `D`.
    pub kind: u8,
    /// A delete or an insert that stands for one half of an update.
    pub is_half: bool,
    pub table: Oid,
    pub old: OldRow,
    rows: Bytes,
}

#[derive(Clone, Debug)]
pub enum Event {
    /// The encoding of a [`TableDescription`].
    Description(Bytes),
    Row(RowEvent),
    Truncate {
        tables: Vec<Oid>,
        cascades: bool,
        restarts_identity: bool,
    },
    Message {
        is_transactional: bool,
        prefix: Bytes,
        content: Bytes,
    },
    Reload(Vec<Oid>),
}

fn damaged() -> SqlError {
    SqlError::new(SqlState::DATA_CORRUPTED, "a change record is damaged")
}

/// Appends an event whose body `write` appends.
pub(super) fn put_event(
    kind: u8,
    out: &mut Vec<u8>,
    write: impl FnOnce(&mut Vec<u8>) -> Result<(), SqlError>,
) -> Result<(), SqlError> {
    out.extend([kind, 0, 0, 0, 0]);
    let start = out.len();
    write(out)?;
    let length = u32::try_from(out.len() - start).map_err(SqlError::internal)?;
    let place = out.get_mut(start - 4..start).ok_or_else(damaged)?;
    place.copy_from_slice(&length.to_le_bytes());
    Ok(())
}

#[expect(clippy::cast_possible_truncation, reason = "seven bits at a time")]
pub(super) fn put_value(value: Option<&[u8]>, out: &mut Vec<u8>) {
    let mut rest = value.map_or(0, |value| value.len() + 1);
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
    out.extend_from_slice(value.unwrap_or_default());
}

fn take(from: &mut Bytes, length: usize) -> Result<Bytes, SqlError> {
    let has_them = length <= from.len();
    has_them.then(|| from.split_to(length)).ok_or_else(damaged)
}

fn take_array<const N: usize>(from: &mut Bytes) -> Result<[u8; N], SqlError> {
    let array = *from.first_chunk().ok_or_else(damaged)?;
    bytes::Buf::advance(from, N);
    Ok(array)
}

fn take_value(from: &mut Bytes) -> Result<Option<Bytes>, SqlError> {
    let mut length = 0;
    for shift in (0..35).step_by(7) {
        let [byte] = take_array(from)?;
        length |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return length
                .checked_sub(1)
                .map(|length| take(from, length))
                .transpose();
        }
    }
    Err(damaged())
}

impl TableDescription {
    pub(super) fn encode(&self) -> Result<Bytes, SqlError> {
        let mut out = Vec::new();
        put_event(b'R', &mut out, |out| {
            out.extend(postcard::to_vec(self).map_err(SqlError::internal)?);
            Ok(())
        })?;
        Ok(out.into())
    }

    /// The table of an encoded description.
    pub fn table_of(bytes: &[u8]) -> Result<Oid, SqlError> {
        postcard::take_from_bytes(bytes)
            .map(|(oid, _)| oid)
            .map_err(|_| damaged())
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, SqlError> {
        postcard::from_bytes(bytes).map_err(|_| damaged())
    }
}

/// The event of a TRUNCATE.
pub fn truncate_event(
    tables: &[Oid],
    cascades: bool,
    restarts_identity: bool,
) -> Result<Vec<u8>, SqlError> {
    let mut out = Vec::new();
    put_event(b'T', &mut out, |out| {
        out.extend([cascades, restarts_identity].map(u8::from));
        out.extend(tables.iter().flat_map(|table| table.0.to_le_bytes()));
        Ok(())
    })?;
    Ok(out)
}

/// The event that tells the watches of these tables to read them again.
pub fn reload_event(tables: impl IntoIterator<Item = Oid>) -> Result<Vec<u8>, SqlError> {
    let mut out = Vec::new();
    put_event(b'L', &mut out, |out| {
        out.extend(tables.into_iter().flat_map(|table| table.0.to_le_bytes()));
        Ok(())
    })?;
    Ok(out)
}

fn oids(bytes: &[u8]) -> Vec<Oid> {
    let all = bytes.as_chunks().0.iter();
    all.map(|oid| Oid(u32::from_le_bytes(*oid))).collect()
}

/// The event of `pg_logical_emit_message`.
pub fn message_event(
    is_transactional: bool,
    prefix: &str,
    content: &[u8],
) -> Result<Vec<u8>, SqlError> {
    let mut out = Vec::new();
    put_event(b'M', &mut out, |out| {
        out.push(is_transactional.into());
        put_value(Some(prefix.as_bytes()), out);
        out.extend_from_slice(content);
        Ok(())
    })?;
    Ok(out)
}

impl Event {
    /// Removes the first event of a piece.
    pub fn take(piece: &mut Bytes) -> Result<Self, SqlError> {
        let ([kind], length) = (take_array(piece)?, u32::from_le_bytes(take_array(piece)?));
        let mut body = take(piece, length as usize)?;
        Ok(match kind {
            b'R' => Self::Description(body),
            b'I' | b'U' | b'D' | b'i' | b'd' => Self::Row(RowEvent {
                kind: kind.to_ascii_uppercase(),
                is_half: kind.is_ascii_lowercase(),
                table: Oid(u32::from_le_bytes(take_array(&mut body)?)),
                old: match take_array(&mut body)? {
                    [0] => OldRow::None,
                    [1] => OldRow::Key,
                    [2] => OldRow::Whole,
                    _ => return Err(damaged()),
                },
                rows: body,
            }),
            b'T' => {
                let [cascades, restarts_identity] = take_array(&mut body)?.map(|flag| flag != 0);
                Self::Truncate {
                    tables: oids(&body),
                    cascades,
                    restarts_identity,
                }
            }
            b'L' => Self::Reload(oids(&body)),
            b'M' => Self::Message {
                is_transactional: take_array(&mut body)? != [0],
                prefix: take_value(&mut body)?.ok_or_else(damaged)?,
                content: body,
            },
            _ => return Err(damaged()),
        })
    }
}

fn take_row(from: &mut Bytes, table: &DescribedTable) -> Result<Vec<RecordedValue>, SqlError> {
    let value = |column: &DescribedColumn| {
        Ok(match take_value(from)? {
            None => RecordedValue::Plain(Datum::Null),
            Some(text) if column.is_printed() => RecordedValue::Printed {
                text,
                binary: take_value(from)?.ok_or_else(damaged)?,
                stored: take_value(from)?.ok_or_else(damaged)?,
            },
            Some(stored) => RecordedValue::Plain(Representation::of(column.ty.oid).read(&stored)?),
        })
    };
    table.columns.iter().map(value).collect()
}

impl RowEvent {
    /// The old and the new row, as far as it has them.
    pub fn rows(
        &self,
        table: &DescribedTable,
    ) -> Result<[Option<Vec<RecordedValue>>; 2], SqlError> {
        let mut rest = self.rows.clone();
        let mut row = |has_it: bool| has_it.then(|| take_row(&mut rest, table)).transpose();
        Ok([row(self.old != OldRow::None)?, row(self.kind != b'D')?])
    }
}
