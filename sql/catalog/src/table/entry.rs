//! [`EntryDecoder`]: reads columns from the entries of a b-tree, for index-only scans. The key of an entry has the
//! indexed columns, and its value those of the storage key.
//!
//! Only some sort keys determine their value: `numeric` loses its scale, and a float the sign of zero.

use pontoon_base::error::SqlError;
use pontoon_types::{Datum, Oid};

use super::key::{NOT_NULL_MARKER, PREFIX_LEN};
use crate::desc::{IndexDesc, TableDesc};

/// The length of the sort keys of a type, 0 if it varies; `None` if they cannot be decoded.
fn key_bytes(ty: Oid) -> Option<usize> {
    Some(match ty {
        Oid::TEXT | Oid::VARCHAR => 0,
        Oid::BOOL => 1,
        Oid::INT2 => 2,
        Oid::INT4 | Oid::DATE => 4,
        Oid::INT8 | Oid::TIME | Oid::TIMESTAMP | Oid::TIMESTAMPTZ => 8,
        Oid::UUID => 16,
        _ => return None,
    })
}

/// One column in the key or the value of an entry.
#[derive(Clone, Debug)]
struct EntryField {
    ty: Oid,
    /// 0xFF if the bytes are inverted for a descending order, else 0.
    mask: u8,
    /// Its place in the decoded row, if it is wanted.
    slot: Option<usize>,
}

impl EntryField {
    fn read(&self, from: &mut &[u8], row: &mut [Datum]) -> Option<()> {
        // A text has no zero byte, and ends with two.
        let (length, end) = match key_bytes(self.ty)? {
            0 => (from.iter().position(|byte| *byte == self.mask)?, 2),
            fixed => (fixed, 0),
        };
        let bytes = from.split_off(..length + end)?.get(..length)?;
        if let Some(slot) = self.slot {
            *row.get_mut(slot)? = self.value(bytes)?;
        }
        Some(())
    }

    fn array<const N: usize>(&self, bytes: &[u8]) -> Option<[u8; N]> {
        Some(bytes.first_chunk()?.map(|byte| byte ^ self.mask))
    }

    fn value(&self, bytes: &[u8]) -> Option<Datum> {
        let int4 = || Some(i32::from_be_bytes(self.array(bytes)?) ^ i32::MIN);
        let int8 = || Some(i64::from_be_bytes(self.array(bytes)?) ^ i64::MIN);
        Some(match self.ty {
            Oid::BOOL => Datum::Bool(self.array(bytes)? != [0]),
            Oid::INT2 => Datum::Int2(i16::from_be_bytes(self.array(bytes)?) ^ i16::MIN),
            Oid::INT4 => Datum::Int4(int4()?),
            Oid::DATE => Datum::Date(int4()?),
            Oid::INT8 => Datum::Int8(int8()?),
            Oid::TIME => Datum::Time(int8()?),
            Oid::TIMESTAMP => Datum::Timestamp(int8()?),
            Oid::TIMESTAMPTZ => Datum::Timestamptz(int8()?),
            Oid::UUID => Datum::Uuid(self.array(bytes)?),
            _ if self.mask == 0 => Datum::text(str::from_utf8(bytes).ok()?),
            _ => Datum::text(String::from_utf8(bytes.iter().map(|byte| !byte).collect()).ok()?),
        })
    }
}

/// Decodes some columns of a table from the entries of one index.
#[derive(Clone, Debug)]
pub struct EntryDecoder {
    key: Vec<EntryField>,
    value: Vec<EntryField>,
    width: usize,
}

impl EntryDecoder {
    /// A decoder of the columns at `positions`; `None` unless the entries determine them all.
    pub fn new(table: &TableDesc, index: &IndexDesc, positions: &[usize]) -> Option<Self> {
        if positions.len() > index.columns.len() + table.storage_key.len() {
            return None;
        }
        let field = |position: usize, ty: Oid, descending: bool| {
            let (slot, mask) = (
                positions.iter().position(|own| *own == position),
                if descending { 0xFF } else { 0 },
            );
            key_bytes(ty).map(|_| EntryField { ty, mask, slot })
        };
        let key = index
            .columns
            .iter()
            .map_while(|key| field(key.column, key.stored_ty(table)?.oid, key.descending));
        let value = table
            .storage_key
            .iter()
            .map_while(|at| field(*at, table.columns.get(*at)?.ty.oid, false));
        let (mut key, mut value) = (Vec::from_iter(key), Vec::from_iter(value));
        for fields in [&mut key, &mut value] {
            while fields.pop_if(|last| last.slot.is_none()).is_some() {}
        }
        let width = positions.len();
        let is_found = |slot| {
            key.iter()
                .chain(&value)
                .any(|field| field.slot == Some(slot))
        };
        (0..width)
            .all(is_found)
            .then_some(Self { key, value, width })
    }

    /// The columns of the row that an entry belongs to.
    pub fn decode(&self, key: &[u8], mut value: &[u8]) -> Result<Vec<Datum>, SqlError> {
        let (mut row, mut key) = (
            vec![Datum::Null; self.width],
            key.get(PREFIX_LEN..).unwrap_or_default(),
        );
        let of_key = self
            .key
            .iter()
            .try_for_each(|field| match *key.split_off_first()? {
                NOT_NULL_MARKER => field.read(&mut key, &mut row),
                _ => Some(()),
            });
        let of_value = self
            .value
            .iter()
            .try_for_each(|field| field.read(&mut value, &mut row));
        of_key
            .and(of_value)
            .map(|()| row)
            .ok_or_else(|| SqlError::internal("an index entry is damaged"))
    }
}
