//! The encoding of each type within a row: fixed-width or variable-length bytes.
//!
//! Little endian, because rows are decoded far more often than they are compared; keys use a separate
//! encoding. Intervals, timetz and variable-length values have the bytes by which Pontoon represents them in
//! Arrow's binary arrays, which may be big endian.

use std::sync::Arc;

use bytes::Bytes;
use pontoon_base::error::{SqlError, SqlState};

use crate::array::{read_record, write_record};
use crate::numeric::Numeric;
use crate::{ArrayValue, Datum, Interval, Oid, OtherValue, Representation};

/// The error for a corrupt row.
pub fn damaged() -> SqlError {
    SqlError::new(SqlState::DATA_CORRUPTED, "a stored row is damaged")
}

impl Representation {
    /// `None` for types that no column can have.
    pub fn of_column(oid: Oid) -> Option<Self> {
        (oid != Oid::RECORD).then(|| Self::of(oid))
    }

    /// Bytes of the fixed slot; `None` for variable length.
    pub fn width(self) -> Option<usize> {
        match self {
            Self::Bool => Some(1),
            Self::Int2 => Some(2),
            Self::Int4 | Self::Oid | Self::Float4 | Self::Date => Some(4),
            Self::Int8 | Self::Float8 | Self::Time | Self::Timestamp | Self::Timestamptz => Some(8),
            Self::Interval | Self::Uuid => Some(16),
            Self::TimeTz => Some(12),
            Self::Text
            | Self::Json
            | Self::Bytea
            | Self::Numeric
            | Self::Array
            | Self::Record
            | Self::Other(_) => None,
        }
    }

    /// Appends a value that is not NULL.
    pub fn append(self, value: &Datum, to: &mut Vec<u8>) -> Result<(), SqlError> {
        match (self, value) {
            (Self::Bool, Datum::Bool(v)) => to.push(u8::from(*v)),
            (Self::Int2, Datum::Int2(v)) => to.extend_from_slice(&v.to_le_bytes()),
            (Self::Int4, Datum::Int4(v)) | (Self::Date, Datum::Date(v)) => {
                to.extend_from_slice(&v.to_le_bytes());
            }
            (Self::Int8, Datum::Int8(v))
            | (Self::Time, Datum::Time(v))
            | (Self::Timestamp, Datum::Timestamp(v))
            | (Self::Timestamptz, Datum::Timestamptz(v)) => to.extend_from_slice(&v.to_le_bytes()),
            (Self::Oid, Datum::Oid(v)) => to.extend_from_slice(&v.0.to_le_bytes()),
            (Self::Float4, Datum::Float4(v)) => to.extend_from_slice(&v.to_le_bytes()),
            (Self::Float8, Datum::Float8(v)) => to.extend_from_slice(&v.to_le_bytes()),
            (Self::Interval, Datum::Interval(v)) => to.extend_from_slice(&v.to_bytes()),
            (Self::TimeTz, Datum::TimeTz(time, zone)) => {
                to.extend_from_slice(&time.to_be_bytes());
                to.extend_from_slice(&zone.to_be_bytes());
            }
            (Self::Uuid, Datum::Uuid(v)) => to.extend_from_slice(v),
            (Self::Text | Self::Json, Datum::Text(v) | Datum::Json(v)) => {
                to.extend_from_slice(v.as_bytes())
            }
            (Self::Bytea, Datum::Bytea(v)) => to.extend_from_slice(v),
            (Self::Numeric, Datum::Numeric(v)) => v.append_bytes(to),
            (Self::Array, Datum::Array(v)) => to.extend_from_slice(&v.to_bytes()),
            (Self::Record, Datum::Record(v)) => write_record(v, to),
            (Self::Other(_), Datum::Other(v)) => to.extend_from_slice(v.bytes()),
            (stored, value) => {
                return Err(SqlError::internal(format!(
                    "value {value:?} does not fit a column stored as {stored:?}"
                )));
            }
        }
        Ok(())
    }

    /// Reads a value from exactly the bytes that [`Self::append`] wrote.
    pub fn read(self, bytes: &[u8]) -> Result<Datum, SqlError> {
        fn fixed<const N: usize>(bytes: &[u8]) -> Result<[u8; N], SqlError> {
            bytes.try_into().map_err(|_| damaged())
        }
        Ok(match self {
            Self::Bool => Datum::Bool(fixed::<1>(bytes)? != [0]),
            Self::Int2 => Datum::Int2(i16::from_le_bytes(fixed(bytes)?)),
            Self::Int4 => Datum::Int4(i32::from_le_bytes(fixed(bytes)?)),
            Self::Int8 => Datum::Int8(i64::from_le_bytes(fixed(bytes)?)),
            Self::Oid => Datum::Oid(Oid(u32::from_le_bytes(fixed(bytes)?))),
            Self::Float4 => Datum::Float4(f32::from_le_bytes(fixed(bytes)?)),
            Self::Float8 => Datum::Float8(f64::from_le_bytes(fixed(bytes)?)),
            Self::Date => Datum::Date(i32::from_le_bytes(fixed(bytes)?)),
            Self::Time => Datum::Time(i64::from_le_bytes(fixed(bytes)?)),
            Self::Timestamp => Datum::Timestamp(i64::from_le_bytes(fixed(bytes)?)),
            Self::Timestamptz => Datum::Timestamptz(i64::from_le_bytes(fixed(bytes)?)),
            Self::Interval => Datum::Interval(Interval::from_bytes(bytes).ok_or_else(damaged)?),
            Self::TimeTz => {
                let [a, b, c, d, e, f, g, h, zone @ ..] = fixed::<12>(bytes)?;
                Datum::TimeTz(
                    i64::from_be_bytes([a, b, c, d, e, f, g, h]),
                    i32::from_be_bytes(zone),
                )
            }
            Self::Uuid => Datum::Uuid(fixed(bytes)?),
            Self::Text => Datum::Text(Arc::from(
                std::str::from_utf8(bytes).map_err(|_| damaged())?,
            )),
            Self::Json => Datum::Json(Arc::from(
                std::str::from_utf8(bytes).map_err(|_| damaged())?,
            )),
            Self::Bytea => Datum::Bytea(Bytes::copy_from_slice(bytes)),
            Self::Numeric => Datum::Numeric(Numeric::from_bytes(bytes).ok_or_else(damaged)?),
            Self::Other(ty) => OtherValue::stored(ty, bytes).ok_or_else(damaged)?,
            Self::Record => read_record(&mut &*bytes).ok_or_else(damaged)?,
            Self::Array => {
                Datum::Array(Arc::new(ArrayValue::from_bytes(bytes).ok_or_else(damaged)?))
            }
        })
    }
}
