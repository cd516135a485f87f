//! Text output of values, quoting of identifiers, and inference of a type from a value.

use std::borrow::Cow;

use pontoon_base::keywords;

use super::scalar::{ExtraDigits, write_bytea, write_float4, write_float8, write_uuid};
use crate::datum::Datum;
use crate::io::array_io;
use crate::oid::{Oid, PgType};
use crate::registry::{EvalContext, registry};
use crate::{datetime, geometry, regclass, xml};

/// Appends the text of a value (nothing for NULL). `bpchar(n)` is padded here.
pub fn output(value: &Datum, ty: PgType, cx: &dyn EvalContext, out: &mut String) {
    output_with(value, ty, cx.extra_float_digits(), cx, out);
}

/// Calls `f` with a context that has the default `DateStyle` and `IntervalStyle`, in which the catalog has its
/// constants.
pub fn in_default_styles<T>(cx: &dyn EvalContext, f: impl FnOnce(&dyn EvalContext) -> T) -> T {
    f(cx.with_default_styles().as_deref().unwrap_or(cx))
}

/// [`output`] for a text that is stored: any session reads it back as the same value.
pub(crate) fn output_exact(value: &Datum, ty: PgType, cx: &dyn EvalContext, out: &mut String) {
    in_default_styles(cx, |cx| output_with(value, ty, ExtraDigits::EXACT, cx, out));
}

/// [`output`] with `extra` in place of the session's `extra_float_digits`.
pub(crate) fn output_with(
    value: &Datum,
    ty: PgType,
    extra: ExtraDigits,
    cx: &dyn EvalContext,
    out: &mut String,
) {
    match value {
        Datum::Null => {}
        Datum::Bool(v) => out.push(if *v { 't' } else { 'f' }),
        Datum::Int2(v) => out.push_str(itoa::Buffer::new().format(*v)),
        Datum::Int4(v) => out.push_str(itoa::Buffer::new().format(*v)),
        Datum::Int8(v) => out.push_str(itoa::Buffer::new().format(*v)),
        Datum::Oid(v) => match ty.oid {
            Oid::OID | Oid::XID | Oid::CID | Oid::INVALID => {
                out.push_str(itoa::Buffer::new().format(v.0));
            }
            kind => regclass::output(*v, kind, cx, out),
        },
        Datum::Float4(v) => write_float4(*v, extra, out),
        Datum::Float8(v) => write_float8(*v, extra, out),
        Datum::Numeric(v) => v.write(out),
        Datum::Text(v) if ty.oid == Oid::XML => out.push_str(&xml::printed(v)),
        Datum::Text(v) => {
            out.push_str(v);
            if let Some(width) = ty.padded_width() {
                let have = if v.is_ascii() {
                    v.len()
                } else {
                    v.chars().count()
                };
                out.extend(std::iter::repeat_n(' ', width.saturating_sub(have)));
            }
        }
        Datum::Json(v) => out.push_str(v),
        Datum::Bytea(v) => write_bytea(v, cx.escapes_bytea(), out),
        Datum::Date(v) => cx.date_style().write_date(*v, out),
        Datum::Time(v) => datetime::write_time(*v, out),
        Datum::TimeTz(v, offset) => datetime::write_timetz(*v, *offset, out),
        Datum::Timestamp(v) => cx.date_style().write_timestamp(*v, None, out),
        Datum::Timestamptz(v) => cx
            .date_style()
            .write_timestamp(*v, Some(cx.time_zone()), out),
        Datum::Interval(v) => cx.interval_style().write(*v, out),
        Datum::Uuid(v) => write_uuid(v, out),
        Datum::Other(v) if geometry::is_geometric(v.ty()) => geometry::write(v, extra, out),
        Datum::Other(v) => v.output(cx, out),
        Datum::Array(v) => {
            if ty.oid.is_vector() {
                array_io::write_vector(v, cx, out);
            } else {
                let element = PgType::with_typmod(v.element_type(ty.oid), ty.typmod);
                array_io::write(v, element, extra, cx, out);
            }
        }
        Datum::Record(fields) => array_io::write_record(fields, extra, cx, out),
    }
}

/// The text of a value as a new string.
pub fn to_text(value: &Datum, ty: Oid, cx: &dyn EvalContext) -> String {
    let mut out = String::new();
    output(value, PgType::new(ty), cx, &mut out);
    out
}

/// Appends an identifier, quoted where it must be.
pub fn quote_identifier(name: &str, cx: &dyn EvalContext, out: &mut String) {
    match keywords::quoted(name) {
        Cow::Borrowed(plain) if cx.setting("quote_all_identifiers").as_deref() == Some("on") => {
            out.extend(["\"", plain, "\""]);
        }
        quoted => out.push_str(&quoted),
    }
}

/// Infers a type from a datum, for callers that hold only the value.
pub fn type_of(value: &Datum) -> Oid {
    match value {
        Datum::Null => Oid::UNKNOWN,
        Datum::Bool(_) => Oid::BOOL,
        Datum::Int2(_) => Oid::INT2,
        Datum::Int4(_) => Oid::INT4,
        Datum::Int8(_) => Oid::INT8,
        Datum::Oid(_) => Oid::OID,
        Datum::Float4(_) => Oid::FLOAT4,
        Datum::Float8(_) => Oid::FLOAT8,
        Datum::Numeric(_) => Oid::NUMERIC,
        Datum::Text(_) => Oid::TEXT,
        Datum::Json(_) => Oid::JSONB,
        Datum::Bytea(_) => Oid::BYTEA,
        Datum::Date(_) => Oid::DATE,
        Datum::Time(_) => Oid::TIME,
        Datum::TimeTz(..) => Oid::TIMETZ,
        Datum::Timestamp(_) => Oid::TIMESTAMP,
        Datum::Timestamptz(_) => Oid::TIMESTAMPTZ,
        Datum::Interval(_) => Oid::INTERVAL,
        Datum::Uuid(_) => Oid::UUID,
        Datum::Other(v) => v.ty(),
        Datum::Array(a) => registry().array_of(a.element).unwrap_or(Oid::TEXT_ARRAY),
        Datum::Record(record) => record.ty(),
    }
}
