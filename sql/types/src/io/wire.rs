//! Encodes values and cells of Arrow columns into a message of the PostgreSQL wire protocol; cells of the
//! most common types need no intermediate [`Datum`]. The caller writes the length and handles NULL.

use std::cell::RefCell;
use std::sync::Arc;

use arrow::array::{Array, AsArray};
use arrow::datatypes::{
    Date32Type, Float32Type, Float64Type, Int16Type, Int32Type, Int64Type, TimestampMicrosecondType,
};

use super::binary;
use crate::array::ArrayValue;
use crate::datum::Datum;
use crate::defined::user::UserTypes;
use crate::io;
use crate::oid::{Oid, PgType};
use crate::registry::EvalContext;

thread_local! {
    static TEXT_BUFFER: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Writes through a thread-local text buffer.
fn through_text(out: &mut Vec<u8>, write: impl FnOnce(&mut String)) {
    TEXT_BUFFER.with(|buffer| match buffer.try_borrow_mut() {
        Ok(mut text) => {
            text.clear();
            write(&mut text);
            out.extend_from_slice(text.as_bytes());
        }
        Err(_) => {
            let mut text = String::new();
            write(&mut text);
            out.extend_from_slice(text.as_bytes());
        }
    });
}

fn integer(v: impl itoa::Integer, out: &mut Vec<u8>) {
    out.extend_from_slice(itoa::Buffer::new().format(v).as_bytes());
}

/// Appends the text of a value.
pub fn wire_text(value: &Datum, ty: PgType, cx: &dyn EvalContext, out: &mut Vec<u8>) {
    match value {
        Datum::Null => {}
        Datum::Bool(v) => out.push(if *v { b't' } else { b'f' }),
        Datum::Int2(v) => integer(*v, out),
        Datum::Int4(v) => integer(*v, out),
        Datum::Int8(v) => integer(*v, out),
        Datum::Text(v) if !matches!(ty.oid, Oid::BPCHAR | Oid::XML) => {
            out.extend_from_slice(v.as_bytes())
        }
        Datum::Json(v) => out.extend_from_slice(v.as_bytes()),
        other => through_text(out, |text| io::output(other, ty, cx, text)),
    }
}

/// Appends the binary form of a value.
pub fn wire_binary(value: &Datum, ty: PgType, types: &dyn UserTypes, out: &mut Vec<u8>) {
    match ty.padded_width() {
        Some(width) => binary::send(&with_blanks(value, width), ty.oid, types, out),
        None if matches!(ty.oid, Oid::TID | Oid::TID_ARRAY) => {
            binary::send(&crate::kinds::tid::for_driver(value), ty.oid, types, out);
        }
        None => binary::send(value, ty.oid, types, out),
    }
}

/// Pads a `char(n)` value, or each in an array, with blanks to `width` characters: datums are unpadded.
pub(crate) fn with_blanks(value: &Datum, width: usize) -> Datum {
    match value {
        Datum::Text(v) => {
            let missing = width.saturating_sub(v.chars().count());
            let mut out = String::with_capacity(v.len() + missing);
            out.push_str(v);
            out.extend(std::iter::repeat_n(' ', missing));
            Datum::text(out)
        }
        Datum::Array(v) => Datum::Array(Arc::new(ArrayValue {
            element: v.element,
            dims: v.dims.clone(),
            items: v.items.iter().map(|i| with_blanks(i, width)).collect(),
        })),
        other => other.clone(),
    }
}

/// Appends the text of the value at a row of a column (nothing for NULL).
pub fn wire_text_at(
    column: &dyn Array,
    row: usize,
    ty: PgType,
    cx: &dyn EvalContext,
    out: &mut Vec<u8>,
) {
    if column.is_null(row) {
        return;
    }
    match ty.oid {
        Oid::INT4 => {
            if let Some(a) = column.as_primitive_opt::<Int32Type>() {
                return integer(a.value(row), out);
            }
        }
        Oid::INT8 => {
            if let Some(a) = column.as_primitive_opt::<Int64Type>() {
                return integer(a.value(row), out);
            }
        }
        Oid::INT2 => {
            if let Some(a) = column.as_primitive_opt::<Int16Type>() {
                return integer(a.value(row), out);
            }
        }
        Oid::TEXT | Oid::VARCHAR | Oid::NAME | Oid::JSON | Oid::JSONB | Oid::UNKNOWN => {
            if let Some(a) = column.as_string_opt::<i32>() {
                return out.extend_from_slice(a.value(row).as_bytes());
            }
        }
        Oid::BOOL => {
            if let Some(a) = column.as_boolean_opt() {
                return out.push(if a.value(row) { b't' } else { b'f' });
            }
        }
        Oid::FLOAT8 => {
            if let Some(a) = column.as_primitive_opt::<Float64Type>() {
                return through_text(out, |text| {
                    io::write_float8(a.value(row), cx.extra_float_digits(), text)
                });
            }
        }
        Oid::DATE => {
            if let Some(a) = column.as_primitive_opt::<Date32Type>() {
                return through_text(out, |text| cx.date_style().write_date(a.value(row), text));
            }
        }
        Oid::TIMESTAMP => {
            if let Some(a) = column.as_primitive_opt::<TimestampMicrosecondType>() {
                return through_text(out, |text| {
                    cx.date_style().write_timestamp(a.value(row), None, text)
                });
            }
        }
        _ => {}
    }
    let value = crate::arrow::datum_at(column, row, ty.oid);
    wire_text(&value, ty, cx, out);
}

/// Appends the binary form of the value at a row of a column (nothing for NULL).
pub fn wire_binary_at(
    column: &dyn Array,
    row: usize,
    ty: PgType,
    types: &dyn UserTypes,
    out: &mut Vec<u8>,
) {
    if column.is_null(row) {
        return;
    }
    match ty.oid {
        Oid::INT4 => {
            if let Some(a) = column.as_primitive_opt::<Int32Type>() {
                return out.extend_from_slice(&a.value(row).to_be_bytes());
            }
        }
        Oid::INT8 => {
            if let Some(a) = column.as_primitive_opt::<Int64Type>() {
                return out.extend_from_slice(&a.value(row).to_be_bytes());
            }
        }
        Oid::TEXT | Oid::VARCHAR | Oid::NAME | Oid::JSON | Oid::UNKNOWN => {
            if let Some(a) = column.as_string_opt::<i32>() {
                return out.extend_from_slice(a.value(row).as_bytes());
            }
        }
        Oid::FLOAT8 => {
            if let Some(a) = column.as_primitive_opt::<Float64Type>() {
                return out.extend_from_slice(&a.value(row).to_be_bytes());
            }
        }
        Oid::FLOAT4 => {
            if let Some(a) = column.as_primitive_opt::<Float32Type>() {
                return out.extend_from_slice(&a.value(row).to_be_bytes());
            }
        }
        Oid::TIMESTAMP | Oid::TIMESTAMPTZ => {
            if let Some(a) = column.as_primitive_opt::<TimestampMicrosecondType>() {
                return out.extend_from_slice(&binary::timestamp(a.value(row)).to_be_bytes());
            }
        }
        _ => {}
    }
    wire_binary(&crate::arrow::datum_at(column, row, ty.oid), ty, types, out);
}
