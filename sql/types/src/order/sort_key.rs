//! Sort keys: an encoding of any type that preserves PostgreSQL's order and equality. Keys are
//! self-delimiting, so they can be concatenated.
//!
//! Invariant: `append(a) < append(b)` exactly when `compare_as(ty, a, b)` is less.

use crate::datum::Datum;
use crate::oid::Oid;
use crate::{json, search};

/// Whether values of the type must be compared through their sort keys, because their Arrow form
/// does not compare as PostgreSQL compares.
pub fn needs_key(ty: Oid) -> bool {
    match ty {
        Oid::NUMERIC | Oid::INTERVAL | Oid::JSONB | Oid::TIMETZ | Oid::RECORD_ARRAY => true,
        _ if ty.is_record() => true,
        // Arrow differs only on -0 and negative NaN, so canonicalizing those suffices.
        Oid::FLOAT4 | Oid::FLOAT8 => false,
        Oid::INT2VECTOR | Oid::OIDVECTOR => true,
        _ if crate::other::has_spelling(ty) || search::has_key(ty) => true,
        _ => crate::registry::registry()
            .type_info(ty)
            .is_some_and(|t| t.category == 'A'),
    }
}

/// Appends the key of a value. NULL is the byte 0xFF, with which other keys may begin too, so a caller that
/// orders NULLs must mark them itself. Within arrays and records NULL is greater than everything.
pub fn append(value: &Datum, ty: Oid, out: &mut Vec<u8>) {
    match value {
        Datum::Null => out.push(0xFF),
        Datum::Json(text) if ty != Oid::JSON => json::append_key(text, out),
        Datum::Text(text) if ty == Oid::BPCHAR => {
            append_bytes(text.trim_end_matches(' ').as_bytes(), out)
        }
        Datum::Text(text) if ty == Oid::JSONB => json::append_key(text, out),
        Datum::Text(text) if search::has_key(ty) => search::append_key(text, ty, out),
        _ => append_value(value, out),
    }
}

/// [`append`] for a value whose datum determines its order.
pub(crate) fn append_value(value: &Datum, out: &mut Vec<u8>) {
    match value {
        Datum::Null => out.push(0xFF),
        Datum::Bool(v) => out.push(u8::from(*v)),
        Datum::Int2(v) => out.extend_from_slice(&((*v as u16) ^ 0x8000).to_be_bytes()),
        Datum::Int4(v) | Datum::Date(v) => {
            out.extend_from_slice(&((*v as u32) ^ 0x8000_0000).to_be_bytes());
        }
        Datum::Int8(v) | Datum::Time(v) | Datum::Timestamp(v) | Datum::Timestamptz(v) => {
            append_i64(*v, out);
        }
        Datum::Oid(v) => out.extend_from_slice(&v.0.to_be_bytes()),
        Datum::Float4(v) => append_f64(f64::from(*v), out),
        Datum::Float8(v) => append_f64(*v, out),
        Datum::Numeric(v) => v.append_key(out),
        Datum::Text(v) => append_bytes(v.as_bytes(), out),
        Datum::Json(v) => json::append_key(v, out),
        Datum::Bytea(v) => append_bytes(v, out),
        Datum::TimeTz(time, zone) => {
            // By UTC time, then by zone from east to west; `zone` is in seconds east of UTC.
            append_i64(time - i64::from(*zone) * 1_000_000, out);
            out.extend_from_slice(&((-*zone as u32) ^ 0x8000_0000).to_be_bytes());
        }
        Datum::Interval(v) => {
            out.extend_from_slice(&((v.total_micros() as u128) ^ (1 << 127)).to_be_bytes());
        }
        Datum::Uuid(v) => out.extend_from_slice(v),
        Datum::Other(v) => append_bytes(v.compared_bytes(), out),
        Datum::Array(array) => {
            for item in &array.items {
                append_item(item, array.element, out);
            }
            out.push(0);
            out.push(array.dims.len() as u8);
            for (length, lower) in &array.dims {
                append_value(&Datum::Int4(*length), out);
                append_value(&Datum::Int4(*lower), out);
            }
        }
        Datum::Record(fields) => {
            for (ty, item) in fields.iter() {
                // Stored keys of composite types have the padding of their fields.
                append_item(item, if *ty == Oid::BPCHAR { Oid::TEXT } else { *ty }, out);
            }
            out.push(0);
        }
    }
}

/// Appends an element or field after a marker. The markers order the end of the list (0) before a value (1),
/// and a value before NULL (2).
fn append_item(item: &Datum, ty: Oid, out: &mut Vec<u8>) {
    out.push(if item.is_null() { 2 } else { 1 });
    match item {
        Datum::Null => {}
        Datum::Text(_) if search::has_key(ty) || ty == Oid::BPCHAR => append(item, ty, out),
        _ => append_value(item, out),
    }
}

fn append_i64(v: i64, out: &mut Vec<u8>) {
    out.extend_from_slice(&((v as u64) ^ (1 << 63)).to_be_bytes());
}

fn append_f64(v: f64, out: &mut Vec<u8>) {
    let bits = if v.is_nan() {
        f64::NAN.to_bits() & !(1 << 63)
    } else if v == 0.0 {
        0
    } else {
        v.to_bits()
    };
    let ordered = if bits >> 63 == 1 {
        !bits
    } else {
        bits | (1 << 63)
    };
    out.extend_from_slice(&ordered.to_be_bytes());
}

/// Bytes with 0 escaped as 0 0xFF and 0 0 at the end.
pub(crate) fn append_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    for b in bytes {
        out.push(*b);
        if *b == 0 {
            out.push(0xFF);
        }
    }
    out.extend_from_slice(&[0, 0]);
}
