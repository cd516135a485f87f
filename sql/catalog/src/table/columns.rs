//! Decodes batches of rows into Arrow arrays: only the requested columns, with no intermediate datums.

use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanBuilder, FixedSizeBinaryBuilder, PrimitiveBuilder};
use arrow::datatypes::{
    ArrowPrimitiveType, Date32Type, Float32Type, Float64Type, Int16Type, Int32Type, Int64Type,
    Time64MicrosecondType, TimestampMicrosecondType, UInt32Type,
};
use pontoon_base::error::SqlError;
use pontoon_types::column_builder::{BytesBuilder, TextBuilder};
use pontoon_types::io::row_format::damaged;
use pontoon_types::numeric::NumericBuilder;
use pontoon_types::{Datum, Representation};

use super::layout::{Field, Layout, RowView};

/// Decodes columns from encoded rows; `positions` are indexes into `TableDesc::columns`. Each column has a
/// *slot*, its place in an encoded row, except the hidden row id: the generated key of a table created without
/// a primary key.
pub fn decode(
    layout: &Layout,
    rows: &[RowView<'_>],
    positions: &[usize],
) -> Result<Vec<ArrayRef>, SqlError> {
    positions
        .iter()
        .map(|p| decode_column(layout, rows, *p))
        .collect()
}

fn decode_column(
    layout: &Layout,
    rows: &[RowView<'_>],
    position: usize,
) -> Result<ArrayRef, SqlError> {
    let Some(slot) = layout.slot_number(position) else {
        let ids = rows
            .iter()
            .map(RowView::row_id)
            .collect::<Result<Vec<_>, _>>()?;
        return Ok(Arc::new(arrow::array::Int64Array::from(ids)));
    };
    let representation = layout.slot(position).ok_or_else(damaged)?.representation;
    let mut missing_bytes = Vec::new();
    let missing = match layout.missing(slot) {
        None | Some(Datum::Null) => None,
        Some(value) => {
            representation.append(value, &mut missing_bytes)?;
            Some(missing_bytes.as_slice())
        }
    };
    let source = Source {
        layout,
        rows,
        slot,
        missing,
    };
    match representation {
        Representation::Bool => {
            let mut b = BooleanBuilder::with_capacity(rows.len());
            source.each(|v| {
                b.append_option(v.map(|v| v != [0]));
                Ok(())
            })?;
            Ok(Arc::new(b.finish()))
        }
        Representation::Int2 => source.primitive::<Int16Type, 2>(i16::from_le_bytes),
        Representation::Int4 => source.primitive::<Int32Type, 4>(i32::from_le_bytes),
        Representation::Int8 => source.primitive::<Int64Type, 8>(i64::from_le_bytes),
        Representation::Oid => source.primitive::<UInt32Type, 4>(u32::from_le_bytes),
        Representation::Float4 => source.primitive::<Float32Type, 4>(f32::from_le_bytes),
        Representation::Float8 => source.primitive::<Float64Type, 8>(f64::from_le_bytes),
        Representation::Date => source.primitive::<Date32Type, 4>(i32::from_le_bytes),
        Representation::Time => source.primitive::<Time64MicrosecondType, 8>(i64::from_le_bytes),
        Representation::Timestamp | Representation::Timestamptz => {
            source.primitive::<TimestampMicrosecondType, 8>(i64::from_le_bytes)
        }
        Representation::Interval | Representation::Uuid | Representation::TimeTz => {
            let width = if representation == Representation::TimeTz {
                12
            } else {
                16
            };
            let mut b = FixedSizeBinaryBuilder::with_capacity(rows.len(), width);
            source.each(|v| match v {
                Some(v) => b.append_value(v).map_err(|_| damaged()),
                None => {
                    b.append_null();
                    Ok(())
                }
            })?;
            Ok(Arc::new(b.finish()))
        }
        Representation::Text | Representation::Json => {
            let mut b = TextBuilder::new(rows.len());
            source.each(|v| b.push(v.map(text).transpose()?))?;
            b.finish()
        }
        Representation::Numeric => {
            let mut b = NumericBuilder::new(rows.len());
            source.each(|v| b.push_stored(v))?;
            b.finish()
        }
        Representation::Bytea
        | Representation::Array
        | Representation::Record
        | Representation::Other(_) => {
            let mut b = BytesBuilder::new(rows.len());
            source.each(|v| b.push(v))?;
            b.finish()
        }
    }
}

fn text(bytes: &[u8]) -> Result<&str, SqlError> {
    std::str::from_utf8(bytes).map_err(|_| damaged())
}

/// One column of a batch of encoded rows.
struct Source<'a> {
    layout: &'a Layout,
    rows: &'a [RowView<'a>],
    /// The column's index within an encoded row: its attnum minus 1.
    slot: usize,
    /// The encoded value for rows that are older than the column; `None` is NULL.
    missing: Option<&'a [u8]>,
}

impl Source<'_> {
    /// Calls `take` with the column's bytes in each row; `None` is NULL.
    fn each(
        &self,
        mut take: impl FnMut(Option<&[u8]>) -> Result<(), SqlError>,
    ) -> Result<(), SqlError> {
        for row in self.rows {
            take(match self.layout.field(row, self.slot)? {
                Field::Bytes(_, bytes) => Some(bytes),
                Field::Null => None,
                Field::Missing(_) => self.missing,
            })?;
        }
        Ok(())
    }

    fn primitive<T: ArrowPrimitiveType, const N: usize>(
        &self,
        read: fn([u8; N]) -> T::Native,
    ) -> Result<ArrayRef, SqlError> {
        let mut b = PrimitiveBuilder::<T>::with_capacity(self.rows.len());
        self.each(|v| {
            match v {
                Some(v) => b.append_value(read(v.try_into().map_err(|_| damaged())?)),
                None => b.append_null(),
            }
            Ok(())
        })?;
        Ok(Arc::new(b.finish()))
    }
}
