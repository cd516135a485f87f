//! PostgreSQL's binary forms: what drivers send and receive.

use std::sync::Arc;

use bytes::Bytes;
use pontoon_base::error::{SqlError, SqlState};

use crate::array::ArrayValue;
use crate::datetime::{
    DATE_INFINITY, DATE_NEG_INFINITY, INFINITY, NEG_INFINITY, POSTGRES_EPOCH_DAYS,
    POSTGRES_EPOCH_MICROS, civil,
};
use crate::datum::{Datum, Interval};
use crate::defined::user::UserTypes;
use crate::defined::{composite, enumeration};
use crate::io;
use crate::numeric::Numeric;
use crate::oid::{Oid, PgType};
use crate::other::TypeOps;
use crate::range::RangeType;
use crate::registry::{EvalContext, registry};

fn bad(what: &str) -> SqlError {
    SqlError::new(SqlState::INVALID_BINARY_REPRESENTATION, what.to_owned())
}

pub(crate) fn incorrect() -> SqlError {
    bad("incorrect binary data format")
}

/// The bytes of a value whose binary format has a fixed length.
pub(crate) fn fixed<const N: usize>(bytes: &[u8]) -> Result<[u8; N], SqlError> {
    bytes.try_into().map_err(|_| {
        if bytes.len() < N {
            SqlError::new(
                SqlState::PROTOCOL_VIOLATION,
                "insufficient data left in message",
            )
        } else {
            incorrect()
        }
    })
}

/// Reads the fields of a binary format from left to right.
pub struct BinaryReader<'a>(pub(crate) &'a [u8]);

impl<'a> BinaryReader<'a> {
    /// A text that a zero byte ends.
    pub fn string(&mut self) -> Result<&'a str, SqlError> {
        let length = self.0.iter().take_while(|byte| **byte != 0).count();
        let bytes = self.0.split_off(..length).unwrap_or_default();
        self.take::<1>().and_then(|_| text(bytes))
    }

    pub fn take<const N: usize>(&mut self) -> Result<[u8; N], SqlError> {
        fixed(self.0.split_off(..N).unwrap_or_default())
    }

    /// Fails if bytes remain.
    pub fn finish(self) -> Result<(), SqlError> {
        self.0.is_empty().then_some(()).ok_or_else(incorrect)
    }
}

/// The bytes as text; `22021` if they are not UTF-8 or contain a zero byte.
pub(crate) fn text(bytes: &[u8]) -> Result<&str, SqlError> {
    let text = std::str::from_utf8(bytes).map_err(|e| invalid_utf8(bytes, e.valid_up_to()))?;
    if text.contains('\0') {
        return Err(invalid_utf8(bytes, text.find('\0').unwrap_or(0)));
    }
    Ok(text)
}

/// `22021`: invalid UTF-8 at offset `at` of `bytes`.
pub fn invalid_utf8(bytes: &[u8], at: usize) -> SqlError {
    let shown: Vec<String> = bytes
        .get(at..)
        .unwrap_or(&[])
        .iter()
        .take(1)
        .map(|b| format!("0x{b:02x}"))
        .collect();
    SqlError::new(
        SqlState::CHARACTER_NOT_IN_REPERTOIRE,
        format!(
            "invalid byte sequence for encoding \"UTF8\": {}",
            shown.join(" ")
        ),
    )
}

/// Reads a value in binary form. The offset of a timetz counts west of UTC on the wire, and east in a datum.
pub fn receive(bytes: &[u8], ty: Oid, cx: &dyn EvalContext) -> Result<Datum, SqlError> {
    let since_1970 = |v: i64| {
        if v == INFINITY || v == NEG_INFINITY {
            return Ok(v);
        }
        v.checked_add(POSTGRES_EPOCH_MICROS).map_or_else(
            || Err(crate::errors::datetime_out_of_range("timestamp")),
            civil::check_timestamp,
        )
    };
    Ok(match ty {
        Oid::BOOL => Datum::Bool(fixed::<1>(bytes)? != [0]),
        Oid::INT2 => Datum::Int2(i16::from_be_bytes(fixed(bytes)?)),
        Oid::INT4 => Datum::Int4(i32::from_be_bytes(fixed(bytes)?)),
        Oid::INT8 => Datum::Int8(i64::from_be_bytes(fixed(bytes)?)),
        Oid::OID
        | Oid::XID
        | Oid::CID
        | Oid::REGCLASS
        | Oid::REGTYPE
        | Oid::REGPROC
        | Oid::REGPROCEDURE
        | Oid::REGNAMESPACE
        | Oid::REGCONFIG
        | Oid::REGDICTIONARY
        | Oid::REGCOLLATION
        | Oid::REGROLE
        | Oid::REGOPER
        | Oid::REGOPERATOR => Datum::Oid(Oid(u32::from_be_bytes(fixed(bytes)?))),
        Oid::FLOAT4 => Datum::Float4(f32::from_be_bytes(fixed(bytes)?)),
        Oid::FLOAT8 => Datum::Float8(f64::from_be_bytes(fixed(bytes)?)),
        Oid::NUMERIC => Datum::Numeric(Numeric::receive(bytes)?),
        Oid::XML => io::input(text(bytes)?, PgType::new(ty), cx)?,
        Oid::TEXT | Oid::VARCHAR | Oid::UNKNOWN | Oid::CSTRING => Datum::text(text(bytes)?),
        Oid::BPCHAR => Datum::text(text(bytes)?),
        Oid::NAME => io::input(text(bytes)?, PgType::new(Oid::NAME), cx)?,
        // A zero byte is the empty "char".
        Oid::CHAR if bytes == [0] => Datum::text(""),
        Oid::CHAR => Datum::text(text(bytes)?),
        Oid::JSON => io::input(text(bytes)?, PgType::new(ty), cx)?,
        Oid::JSONB => match bytes.split_first() {
            Some((1, rest)) => io::input(text(rest)?, PgType::new(ty), cx)?,
            Some((version, _)) => {
                return Err(SqlError::new(
                    SqlState::INTERNAL_ERROR,
                    format!("unsupported jsonb version number {version}"),
                ));
            }
            None => {
                return Err(SqlError::new(
                    SqlState::PROTOCOL_VIOLATION,
                    "no data left in message",
                ));
            }
        },
        Oid::BYTEA => Datum::Bytea(Bytes::copy_from_slice(bytes)),
        Oid::DATE => Datum::Date(match i32::from_be_bytes(fixed(bytes)?) {
            v @ (DATE_INFINITY | DATE_NEG_INFINITY) => v,
            v => civil::check_date(i64::from(v) + i64::from(POSTGRES_EPOCH_DAYS))?,
        }),
        Oid::TIME => Datum::Time(time_of_day(i64::from_be_bytes(fixed(bytes)?))?),
        Oid::TIMETZ => {
            let (time, zone) = bytes.split_at_checked(8).ok_or_else(incorrect)?;
            Datum::TimeTz(
                time_of_day(i64::from_be_bytes(fixed(time)?))?,
                zone_offset(i32::from_be_bytes(fixed(zone)?))?,
            )
        }
        Oid::TIMESTAMP => Datum::Timestamp(since_1970(i64::from_be_bytes(fixed(bytes)?))?),
        Oid::TIMESTAMPTZ => Datum::Timestamptz(since_1970(i64::from_be_bytes(fixed(bytes)?))?),
        Oid::INTERVAL => {
            let all: [u8; 16] = fixed(bytes)?;
            let (micros, rest) = all.split_at(8);
            let (days, months) = rest.split_at(4);
            Datum::Interval(Interval {
                micros: i64::from_be_bytes(fixed(micros)?),
                days: i32::from_be_bytes(fixed(days)?),
                months: i32::from_be_bytes(fixed(months)?),
            })
        }
        Oid::UUID => Datum::Uuid(fixed(bytes)?),
        Oid::TSVECTOR | Oid::TSQUERY => crate::search::receive(bytes, ty)?,
        Oid::VOID => Datum::void(),
        other if other.is_composite() => composite::receive(bytes, other, cx)?,
        other if other.is_enum() => {
            let label = receive(bytes, Oid::TEXT, cx)?;
            enumeration::input(label.as_str().unwrap_or_default(), other, cx.types())?
        }
        other if let Some(ops) = TypeOps::of(other) => (ops.receive)(bytes)?,
        other if let Some(types) = RangeType::of(other) => types.receive(bytes, other, cx)?,
        other => match registry().type_info(other) {
            Some(info) if info.category == 'A' => array(bytes, info.element, cx)?,
            _ => {
                crate::errors::check_type_exists(other)?;
                return Err(SqlError::unsupported(format!(
                    "binary input of type {}",
                    other.0
                )));
            }
        },
    })
}

/// Converts seconds west of Greenwich, which are less than 16 hours, to seconds east.
fn zone_offset(west: i32) -> Result<i32, SqlError> {
    if west.unsigned_abs() < 16 * 3_600 {
        return Ok(-west);
    }
    let message = "time zone displacement out of range";
    Err(SqlError::new(
        SqlState::INVALID_TIME_ZONE_DISPLACEMENT_VALUE,
        message,
    ))
}

fn time_of_day(micros: i64) -> Result<i64, SqlError> {
    if (0..=crate::datetime::DAY).contains(&micros) {
        Ok(micros)
    } else {
        Err(crate::errors::datetime_out_of_range("time"))
    }
}

fn array(bytes: &[u8], element: Oid, cx: &dyn EvalContext) -> Result<Datum, SqlError> {
    let mut rest = bytes;
    let mut read_i32 = || -> Result<i32, SqlError> {
        let (head, tail) = rest.split_at_checked(4).ok_or_else(|| {
            SqlError::new(
                SqlState::PROTOCOL_VIOLATION,
                "insufficient data left in message",
            )
        })?;
        rest = tail;
        Ok(i32::from_be_bytes(fixed(head)?))
    };
    let dims = read_i32()?;
    if !(0..=6).contains(&dims) {
        return Err(bad("invalid number of dimensions"));
    }
    let _flags = read_i32()?;
    let sent_element = Oid(read_i32()? as u32);
    if sent_element.contradicts(element) {
        return Err(SqlError::new(
            SqlState::DATATYPE_MISMATCH,
            format!(
                "binary data has array element type {} ({}) instead of expected {} ({})",
                sent_element.0,
                crate::format_type::without_typmod(sent_element, cx.types()),
                element.0,
                crate::format_type::without_typmod(element, cx.types())
            ),
        ));
    }
    let mut shape = Vec::new();
    let mut count = 1i64;
    for _ in 0..dims {
        let (length, lower) = (read_i32()?, read_i32()?);
        if length < 0 {
            return Err(bad("invalid array dimension"));
        }
        count = count.saturating_mul(i64::from(length));
        shape.push((length, lower));
    }
    crate::array::check_bounds(&shape)?;
    let count = if dims == 0 { 0 } else { count };
    let mut items = Vec::new();
    for _ in 0..count {
        let item = length_prefixed(&mut rest)?;
        items.push(item.map_or(Ok(Datum::Null), |item| receive(item, element, cx))?);
    }
    if items.is_empty() {
        shape.clear();
    }
    Ok(Datum::Array(Arc::new(ArrayValue {
        element,
        dims: shape,
        items,
    })))
}

/// Appends the binary form of a value (nothing for NULL).
pub fn send(value: &Datum, ty: Oid, types: &dyn UserTypes, out: &mut Vec<u8>) {
    match value {
        Datum::Null => {}
        Datum::Bool(v) => out.push(u8::from(*v)),
        Datum::Int2(v) => out.extend_from_slice(&v.to_be_bytes()),
        Datum::Int4(v) => out.extend_from_slice(&v.to_be_bytes()),
        Datum::Int8(v) => out.extend_from_slice(&v.to_be_bytes()),
        Datum::Oid(v) => out.extend_from_slice(&v.0.to_be_bytes()),
        Datum::Float4(v) => out.extend_from_slice(&v.to_be_bytes()),
        Datum::Float8(v) => out.extend_from_slice(&v.to_be_bytes()),
        Datum::Numeric(v) => v.send(out),
        // A "char" is always one byte: zero if it is empty.
        Datum::Text(v) if ty == Oid::CHAR && v.is_empty() => out.push(0),
        Datum::Text(v) if matches!(ty, Oid::TSVECTOR | Oid::TSQUERY) => {
            crate::search::send(v, ty, out)
        }
        Datum::Text(v) => out.extend_from_slice(v.as_bytes()),
        Datum::Json(v) => {
            if ty == Oid::JSONB {
                out.push(1);
            }
            out.extend_from_slice(v.as_bytes());
        }
        Datum::Bytea(v) => out.extend_from_slice(v),
        Datum::Date(v) => out.extend_from_slice(&date(*v).to_be_bytes()),
        Datum::Time(v) => out.extend_from_slice(&v.to_be_bytes()),
        Datum::TimeTz(v, zone) => {
            out.extend_from_slice(&v.to_be_bytes());
            out.extend_from_slice(&(-zone).to_be_bytes());
        }
        Datum::Timestamp(v) | Datum::Timestamptz(v) => {
            out.extend_from_slice(&timestamp(*v).to_be_bytes());
        }
        Datum::Interval(v) => {
            out.extend_from_slice(&v.micros.to_be_bytes());
            out.extend_from_slice(&v.days.to_be_bytes());
            out.extend_from_slice(&v.months.to_be_bytes());
        }
        Datum::Uuid(v) => out.extend_from_slice(v),
        Datum::Other(v) => v.send(types, out),
        Datum::Array(v) => send_array(v, v.element_type(ty), types, out),
        Datum::Record(fields) => {
            out.extend_from_slice(&(fields.len() as i32).to_be_bytes());
            // Clients compare the types with those of `pg_attribute`, which has an attribute's domain.
            let attributes = composite::attributes(fields.ty(), types).unwrap_or_default();
            for (at, (ty, value)) in fields.iter().enumerate() {
                let declared = attributes.get(at).map_or(*ty, |own| own.declared);
                out.extend_from_slice(&declared.0.to_be_bytes());
                send_with_length(value, *ty, types, out);
            }
        }
    }
}

/// Converts days since 1970-01-01, as in a datum, to days since 2000-01-01, as on the wire.
pub(crate) fn date(days: i32) -> i32 {
    match days {
        DATE_INFINITY | DATE_NEG_INFINITY => days,
        _ => days.wrapping_sub(POSTGRES_EPOCH_DAYS),
    }
}

/// Converts microseconds since 1970-01-01, as in a datum, to microseconds since 2000-01-01, as on the wire.
pub(crate) fn timestamp(micros: i64) -> i64 {
    match micros {
        INFINITY | NEG_INFINITY => micros,
        _ => micros.wrapping_sub(POSTGRES_EPOCH_MICROS),
    }
}

pub(crate) fn send_with_length(value: &Datum, ty: Oid, types: &dyn UserTypes, out: &mut Vec<u8>) {
    if value.is_null() {
        out.extend_from_slice(&(-1i32).to_be_bytes());
        return;
    }
    let at = out.len();
    out.extend_from_slice(&[0; 4]);
    send(value, ty, types, out);
    let length = (out.len() - at - 4) as i32;
    if let Some(slot) = out.get_mut(at..at + 4) {
        slot.copy_from_slice(&length.to_be_bytes());
    }
}

fn send_array(array: &ArrayValue, element: Oid, types: &dyn UserTypes, out: &mut Vec<u8>) {
    out.extend_from_slice(&(array.dims.len() as i32).to_be_bytes());
    let nulls = i32::from(array.items.iter().any(Datum::is_null));
    out.extend_from_slice(&nulls.to_be_bytes());
    out.extend_from_slice(&element.0.to_be_bytes());
    for (length, lower) in &array.dims {
        out.extend_from_slice(&length.to_be_bytes());
        out.extend_from_slice(&lower.to_be_bytes());
    }
    for item in &array.items {
        send_with_length(item, element, types, out);
    }
}

/// Reads a length of four bytes and that many bytes; `None` for NULL.
pub(crate) fn length_prefixed<'a>(rest: &mut &'a [u8]) -> Result<Option<&'a [u8]>, SqlError> {
    let (length, tail) = rest.split_first_chunk().ok_or_else(incorrect)?;
    *rest = tail;
    let length = usize::try_from(i32::from_be_bytes(*length)).ok();
    length
        .map(|length| rest.split_off(..length).ok_or_else(incorrect))
        .transpose()
}
