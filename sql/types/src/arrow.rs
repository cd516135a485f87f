//! Converts between datums and Arrow columns, in the representations that [`crate::datum`] lists.

use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, AsArray, BooleanBuilder, FixedSizeBinaryBuilder, NullArray, PrimitiveBuilder,
};
use arrow::buffer::{NullBuffer, OffsetBuffer};
use arrow::datatypes::{
    ArrowPrimitiveType, DataType, Date32Type, Float32Type, Float64Type, Int16Type, Int32Type,
    Int64Type, Time64MicrosecondType, TimeUnit, TimestampMicrosecondType, UInt32Type, UInt64Type,
};
use bytes::Bytes;
use pontoon_base::error::SqlError;
use pontoon_base::{interrupt, memory_limit};

use crate::array::{ArrayValue, read_record, write_record};
use crate::column_builder::{BytesBuilder, TextBuilder};
use crate::datum::{Datum, Interval};
use crate::numeric::{Numeric, NumericBuilder, numeric_at};
use crate::oid::Oid;
use crate::other::{OtherValue, is_other};
use crate::representation::Representation;

/// The Arrow type of a PostgreSQL type.
pub fn arrow_type(ty: Oid) -> DataType {
    Representation::of(ty).arrow_type()
}

/// The value at a row. An Arrow type other than [`arrow_type`] is converted where possible (wider integers,
/// string views); otherwise the result is NULL.
pub fn datum_at(column: &dyn Array, row: usize, ty: Oid) -> Datum {
    if row >= column.len() || column.is_null(row) {
        return Datum::Null;
    }
    match column.data_type() {
        DataType::Boolean => Datum::Bool(column.as_boolean().value(row)),
        DataType::Int16 => integer(i64::from(column.as_primitive::<Int16Type>().value(row)), ty),
        DataType::Int32 => integer(i64::from(column.as_primitive::<Int32Type>().value(row)), ty),
        DataType::Int64 => integer(column.as_primitive::<Int64Type>().value(row), ty),
        DataType::UInt32 => integer(
            i64::from(column.as_primitive::<UInt32Type>().value(row)),
            ty,
        ),
        DataType::UInt64 => integer(column.as_primitive::<UInt64Type>().value(row) as i64, ty),
        DataType::Float32 => {
            let v = column.as_primitive::<Float32Type>().value(row);
            if ty == Oid::FLOAT8 {
                Datum::Float8(f64::from(v))
            } else {
                Datum::Float4(v)
            }
        }
        DataType::Float64 => {
            let v = column.as_primitive::<Float64Type>().value(row);
            if ty == Oid::FLOAT4 {
                Datum::Float4(v as f32)
            } else {
                Datum::Float8(v)
            }
        }
        DataType::Utf8 => text(column.as_string::<i32>().value(row), ty),
        DataType::LargeUtf8 => text(column.as_string::<i64>().value(row), ty),
        DataType::Utf8View => text(column.as_string_view().value(row), ty),
        DataType::Date32 => Datum::Date(column.as_primitive::<Date32Type>().value(row)),
        DataType::Time64(TimeUnit::Microsecond) => {
            Datum::Time(column.as_primitive::<Time64MicrosecondType>().value(row))
        }
        DataType::Timestamp(TimeUnit::Microsecond, _) => {
            let v = column.as_primitive::<TimestampMicrosecondType>().value(row);
            if ty == Oid::TIMESTAMPTZ {
                Datum::Timestamptz(v)
            } else {
                Datum::Timestamp(v)
            }
        }
        DataType::FixedSizeBinary(_) => fixed(column.as_fixed_size_binary().value(row), ty),
        DataType::Binary => binary(column.as_binary::<i32>().value(row), ty),
        DataType::LargeBinary => binary(column.as_binary::<i64>().value(row), ty),
        DataType::BinaryView => {
            numeric_at(column.as_binary_view(), row).map_or(Datum::Null, Datum::Numeric)
        }
        DataType::Dictionary(_, _) => arrow::compute::cast(&column.slice(row, 1), &arrow_type(ty))
            .map_or(Datum::Null, |plain| datum_at(&plain, 0, ty)),
        _ => Datum::Null,
    }
}

/// The offsets of a variable-length column.
pub fn value_offsets(column: &ArrayRef) -> Option<&OffsetBuffer<i32>> {
    match column.data_type() {
        DataType::Utf8 => Some(column.as_string().offsets()),
        DataType::Binary => Some(column.as_binary().offsets()),
        _ => None,
    }
}

/// The rows in which either column is NULL. A column of one row stands for all `rows`.
pub fn nulls_of(columns: [&dyn Array; 2], rows: usize) -> Option<NullBuffer> {
    let [a, b] = columns.map(|column| match column.len() {
        1 => column.is_null(0).then(|| NullBuffer::new_null(rows)),
        _ => column.nulls().cloned(),
    });
    NullBuffer::union(a.as_ref(), b.as_ref())
}

fn integer(v: i64, ty: Oid) -> Datum {
    match ty {
        Oid::INT2 => Datum::Int2(v as i16),
        Oid::INT4 => Datum::Int4(v as i32),
        Oid::INT8 => Datum::Int8(v),
        Oid::NUMERIC => Datum::Numeric(Numeric::from_i64(v)),
        _ => Datum::Oid(Oid(v as u32)),
    }
}

fn text(v: &str, ty: Oid) -> Datum {
    if ty == Oid::JSON || ty == Oid::JSONB {
        Datum::Json(v.into())
    } else {
        Datum::Text(v.into())
    }
}

/// Decodes a value of a `FixedSizeBinary` column: an interval, a timetz or a uuid.
fn fixed(bytes: &[u8], ty: Oid) -> Datum {
    match ty {
        Oid::INTERVAL => Interval::from_bytes(bytes).map_or(Datum::Null, Datum::Interval),
        Oid::TIMETZ => bytes
            .split_first_chunk::<8>()
            .and_then(|(time, zone)| {
                let zone: [u8; 4] = zone.try_into().ok()?;
                Some(Datum::TimeTz(
                    i64::from_be_bytes(*time),
                    i32::from_be_bytes(zone),
                ))
            })
            .unwrap_or_default(),
        _ => bytes.try_into().map_or(Datum::Null, Datum::Uuid),
    }
}

fn binary(bytes: &[u8], ty: Oid) -> Datum {
    match ty {
        Oid::BYTEA => Datum::Bytea(Bytes::copy_from_slice(bytes)),
        _ if ty.is_record() => read_record(&mut &*bytes).unwrap_or_default(),
        _ if is_other(ty) => OtherValue::datum(ty, bytes),
        _ => ArrayValue::from_bytes(bytes).map_or(Datum::Null, |a| Datum::Array(Arc::new(a))),
    }
}

fn primitive<'a, T: ArrowPrimitiveType>(
    values: impl Iterator<Item = &'a Datum>,
    read: impl Fn(&Datum) -> Option<T::Native>,
) -> Result<ArrayRef, SqlError> {
    let mut builder = PrimitiveBuilder::<T>::with_capacity(values.size_hint().0);
    for value in values {
        match read(value) {
            Some(v) => builder.append_value(v),
            None if value.is_null() => builder.append_null(),
            None => return Err(mismatch(value)),
        }
    }
    Ok(Arc::new(builder.finish()))
}

fn mismatch(value: &Datum) -> SqlError {
    SqlError::internal(format!("value {value:?} does not match the column type"))
}

/// A column of values of one type.
pub fn build_array<'a>(
    ty: Oid,
    values: impl Iterator<Item = &'a Datum>,
) -> Result<ArrayRef, SqlError> {
    match arrow_type(ty) {
        DataType::Boolean => {
            let mut builder = BooleanBuilder::with_capacity(values.size_hint().0);
            for value in values {
                match value {
                    Datum::Bool(v) => builder.append_value(*v),
                    Datum::Null => builder.append_null(),
                    other => return Err(mismatch(other)),
                }
            }
            Ok(Arc::new(builder.finish()))
        }
        DataType::Int16 => {
            primitive::<Int16Type>(values, |d| d.as_i64().and_then(|v| i16::try_from(v).ok()))
        }
        DataType::Int32 => {
            primitive::<Int32Type>(values, |d| d.as_i64().and_then(|v| i32::try_from(v).ok()))
        }
        DataType::Int64 => primitive::<Int64Type>(values, Datum::as_i64),
        DataType::UInt32 => {
            primitive::<UInt32Type>(values, |d| d.as_i64().and_then(|v| u32::try_from(v).ok()))
        }
        DataType::Float32 => primitive::<Float32Type>(values, |d| match d {
            Datum::Float4(v) => Some(*v),
            _ => None,
        }),
        DataType::Float64 => primitive::<Float64Type>(values, |d| match d {
            Datum::Float8(v) => Some(*v),
            Datum::Float4(v) => Some(f64::from(*v)),
            _ => None,
        }),
        DataType::Date32 => primitive::<Date32Type>(values, |d| match d {
            Datum::Date(v) => Some(*v),
            _ => None,
        }),
        DataType::Time64(_) => primitive::<Time64MicrosecondType>(values, |d| match d {
            Datum::Time(v) => Some(*v),
            _ => None,
        }),
        DataType::Timestamp(..) => primitive::<TimestampMicrosecondType>(values, |d| match d {
            Datum::Timestamp(v) | Datum::Timestamptz(v) => Some(*v),
            _ => None,
        }),
        DataType::Utf8 => {
            let mut builder = TextBuilder::new(values.size_hint().0);
            for value in values {
                builder.push(match value {
                    Datum::Text(v) | Datum::Json(v) => Some(v),
                    Datum::Null => None,
                    other => return Err(mismatch(other)),
                })?;
            }
            builder.finish()
        }
        DataType::Binary => build_binary(values),
        DataType::BinaryView => build_numeric(values),
        DataType::FixedSizeBinary(width) => build_fixed(width, values),
        _ => Ok(Arc::new(NullArray::new(values.count()))),
    }
}

fn build_numeric<'a>(values: impl Iterator<Item = &'a Datum>) -> Result<ArrayRef, SqlError> {
    let mut builder = NumericBuilder::new(values.size_hint().0);
    for value in values {
        builder.push(match value {
            Datum::Numeric(v) => Some(v),
            Datum::Null => None,
            other => return Err(mismatch(other)),
        })?;
    }
    builder.finish()
}

fn build_binary<'a>(values: impl Iterator<Item = &'a Datum>) -> Result<ArrayRef, SqlError> {
    let mut builder = BytesBuilder::new(values.size_hint().0);
    let mut buffer = Vec::new();
    for value in values {
        buffer.clear();
        match value {
            Datum::Null => builder.push(None)?,
            Datum::Bytea(v) => builder.push(Some(v))?,
            Datum::Other(v) => builder.push(Some(v.bytes()))?,
            Datum::Array(v) => {
                interrupt::check()?;
                let _reservation = memory_limit::reserve(value.estimated_memory())?;
                builder.push(Some(&v.to_bytes()))?;
            }
            Datum::Record(fields) => {
                write_record(fields, &mut buffer);
                builder.push(Some(&buffer))?;
            }
            other => return Err(mismatch(other)),
        }
    }
    builder.finish()
}

fn build_fixed<'a>(
    width: i32,
    values: impl Iterator<Item = &'a Datum>,
) -> Result<ArrayRef, SqlError> {
    let mut builder = FixedSizeBinaryBuilder::new(width);
    let failed = |e: arrow::error::ArrowError| SqlError::internal(e);
    for value in values {
        match value {
            Datum::Null => builder.append_null(),
            Datum::Uuid(v) => builder.append_value(v).map_err(failed)?,
            Datum::Interval(v) => builder.append_value(v.to_bytes()).map_err(failed)?,
            Datum::TimeTz(time, zone) => {
                let mut bytes = [0; 12];
                let parts = time.to_be_bytes().into_iter().chain(zone.to_be_bytes());
                for (to, from) in bytes.iter_mut().zip(parts) {
                    *to = from;
                }
                builder.append_value(bytes).map_err(failed)?;
            }
            other => return Err(mismatch(other)),
        }
    }
    Ok(Arc::new(builder.finish()))
}
