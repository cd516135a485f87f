//! Converts SQL values to json and jsonb: `to_json`, `row_to_json`, `array_to_json`, `json_build_object`,
//! `json_build_array` and `json_object`.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::memory_limit::OutputCheck;
use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::datum::Datum;
use pontoon_types::extension::hstore::{HSTORE, Hstore};
use pontoon_types::json::parse::parse_value;
use pontoon_types::json::value::{Json, quote};
use pontoon_types::numeric::Numeric;
use pontoon_types::registry::EvalContext;
use pontoon_types::{datetime, io};

/// The text of a timestamp with a `T` between date and time.
fn iso(text: String) -> String {
    text.replacen(' ', "T", 1)
}

/// The text of a scalar in JSON, before any quoting.
fn scalar_text(value: &Datum, cx: &dyn EvalContext) -> String {
    let mut out = String::new();
    match value {
        Datum::Bool(v) => out.push_str(if *v { "true" } else { "false" }),
        Datum::Int2(v) => out.push_str(&v.to_string()),
        Datum::Int4(v) => out.push_str(&v.to_string()),
        Datum::Int8(v) => out.push_str(&v.to_string()),
        Datum::Oid(v) => out.push_str(&v.0.to_string()),
        Datum::Float4(v) => io::write_float4(*v, cx.extra_float_digits(), &mut out),
        Datum::Float8(v) => io::write_float8(*v, cx.extra_float_digits(), &mut out),
        Datum::Numeric(v) => v.write(&mut out),
        Datum::Text(v) | Datum::Json(v) => out.push_str(v),
        Datum::Bytea(v) => io::write_bytea(v, cx.escapes_bytea(), &mut out),
        Datum::Date(v) => datetime::write_date(*v, &mut out),
        Datum::Time(v) => datetime::write_time(*v, &mut out),
        Datum::TimeTz(v, offset) => datetime::write_timetz(*v, *offset, &mut out),
        Datum::Timestamp(v) => {
            datetime::write_timestamp(*v, &mut out);
            return iso(out);
        }
        Datum::Timestamptz(v) => {
            datetime::write_timestamptz(*v, cx.time_zone(), &mut out);
            let mut out = iso(out);
            // JSON shows the minutes of the offset always
            let without_era = out.trim_end_matches(" BC");
            if matches!(without_era.as_bytes(), [.., b'+' | b'-', _, _]) {
                out.insert_str(without_era.len(), ":00");
            }
            return out;
        }
        Datum::Interval(v) => cx.interval_style().write(*v, &mut out),
        Datum::Uuid(v) => io::write_uuid(v, &mut out),
        Datum::Other(v) => return io::to_text(value, v.ty(), cx),
        Datum::Null | Datum::Array(_) | Datum::Record(_) => {}
    }
    out
}

fn is_finite_number(value: &Datum) -> bool {
    match value {
        Datum::Int2(_) | Datum::Int4(_) | Datum::Int8(_) => true,
        Datum::Float4(v) => v.is_finite(),
        Datum::Float8(v) => v.is_finite(),
        Datum::Numeric(v) => v.is_finite(),
        _ => false,
    }
}

/// Appends a value as JSON text, as to_json does.
pub(crate) fn append_datum(value: &Datum, cx: &dyn EvalContext, out: &mut String) {
    append_spaced(value, cx, ",", out);
}

/// Appends a value with `separator` between its top-level elements or fields.
fn append_spaced(value: &Datum, cx: &dyn EvalContext, separator: &str, out: &mut String) {
    match value {
        Datum::Null => out.push_str("null"),
        Datum::Bool(v) => out.push_str(if *v { "true" } else { "false" }),
        Datum::Json(v) => out.push_str(v),
        Datum::Array(array) => {
            append_level(&array.dims, &mut array.items.iter(), cx, separator, out);
        }
        Datum::Record(fields) => {
            out.push('{');
            for (i, (_, field)) in fields.iter().enumerate() {
                if i > 0 {
                    out.push_str(separator);
                }
                quote(&fields.name(i, cx.types()), out);
                out.push(':');
                append_datum(field, cx, out);
            }
            out.push('}');
        }
        Datum::Other(v) if v.ty() == HSTORE.oid => {
            out.extend(Hstore::of(value).map(|pairs| pairs.json(false)))
        }
        value if is_finite_number(value) => out.push_str(&scalar_text(value, cx)),
        other => quote(&scalar_text(other, cx), out),
    }
}

/// Appends the first of `dims`, which are (length, lower bound), and nested in it the others.
fn append_level(
    dims: &[(i32, i32)],
    items: &mut std::slice::Iter<'_, Datum>,
    cx: &dyn EvalContext,
    separator: &str,
    out: &mut String,
) {
    out.push('[');
    if let Some(((length, _), rest)) = dims.split_first() {
        let mut output_check = OutputCheck::new(out);
        for i in 0..*length {
            output_check.checkpoint(out);
            if i > 0 {
                out.push_str(separator);
            }
            if rest.is_empty() {
                append_datum(items.next().unwrap_or(&Datum::Null), cx, out);
            } else {
                append_level(rest, items, cx, ",", out);
            }
        }
    }
    out.push(']');
}

/// A value as jsonb.
pub(crate) fn datum_to_value(value: &Datum, cx: &dyn EvalContext) -> Result<Json, SqlError> {
    Ok(match value {
        Datum::Null => Json::Null,
        Datum::Bool(v) => Json::Bool(*v),
        Datum::Json(v) => parse_value(v)?,
        Datum::Numeric(v) if v.is_finite() => Json::Number(v.clone()),
        value if is_finite_number(value) => Json::Number(Numeric::parse(&scalar_text(value, cx))?),
        Datum::Array(_) | Datum::Record(_) => {
            let mut text = String::new();
            append_datum(value, cx, &mut text);
            parse_value(&text)?
        }
        Datum::Other(v) if v.ty() == HSTORE.oid => parse_value(&Hstore::of(value)?.json(false))?,
        other => Json::String(scalar_text(other, cx)),
    })
}

fn to_json(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let mut out = String::new();
    append_datum(a.datum(0), cx, &mut out);
    Ok(Datum::Json(out.into()))
}
fn to_jsonb(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let value = datum_to_value(a.datum(0), cx)?;
    Ok(Datum::Json(value.to_text().into()))
}

/// An array or a row, with line feeds between its elements if the second argument says so.
fn to_json_pretty(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let separator = if a.len() > 1 && a.bool(1)? {
        ",\n "
    } else {
        ","
    };
    let mut out = String::new();
    append_spaced(a.datum(0), cx, separator, &mut out);
    Ok(Datum::Json(out.into()))
}

fn build_error(message: String) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

/// Converts the argument at `position` to an object key.
fn key(value: &Datum, position: usize, cx: &dyn EvalContext) -> Result<String, SqlError> {
    if value.is_null() {
        return Err(build_error(format!(
            "argument {position}: key must not be null"
        )));
    }
    key_text(value, cx)
}

/// A value as the key of an object.
pub(crate) fn key_text(value: &Datum, cx: &dyn EvalContext) -> Result<String, SqlError> {
    match value {
        Datum::Array(_) | Datum::Record(_) | Datum::Json(_) => Err(build_error(
            "key value must be scalar, not array, composite, or json".to_owned(),
        )),
        other => Ok(scalar_text(other, cx)),
    }
}

fn check_even_count(a: &[Datum]) -> Result<(), SqlError> {
    if a.len().is_multiple_of(2) {
        return Ok(());
    }
    Err(
        build_error("argument list must have even number of elements".to_owned()).with_hint(
            "The arguments of json_build_object() must consist of alternating keys and values.",
        ),
    )
}

pub(super) fn build_object(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    check_even_count(a)?;
    let mut out = String::from("{");
    for (i, pair) in a.chunks(2).enumerate() {
        if i > 0 {
            out.push_str(", ");
        }
        quote(&key(pair.datum(0), 2 * i + 1, cx)?, &mut out);
        out.push_str(" : ");
        append_datum(pair.datum(1), cx, &mut out);
    }
    out.push('}');
    Ok(Datum::Json(out.into()))
}
pub(super) fn jsonb_build_object(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    check_even_count(a)?;
    let pairs = a
        .chunks(2)
        .enumerate()
        .map(|(i, pair)| {
            Ok((
                key(pair.datum(0), 2 * i + 1, cx)?,
                datum_to_value(pair.datum(1), cx)?,
            ))
        })
        .collect::<Result<_, SqlError>>()?;
    Ok(Datum::Json(Json::object(pairs).to_text().into()))
}
pub(super) fn build_array(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let mut out = String::from("[");
    for (i, value) in a.iter().enumerate() {
        if i > 0 {
            out.push_str(", ");
        }
        append_datum(value, cx, &mut out);
    }
    out.push(']');
    Ok(Datum::Json(out.into()))
}
pub(super) fn jsonb_build_array(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let items = a.iter().map(|v| datum_to_value(v, cx));
    let items = items.collect::<Result<_, _>>()?;
    Ok(Datum::Json(Json::Array(items).to_text().into()))
}

/// Builds an object from a row. The first argument is the array of column names, the others are the values.
fn named_row(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let mut out = String::from("{");
    for (i, (name, value)) in a.array(0)?.items.iter().zip(a.iter().skip(1)).enumerate() {
        if i > 0 {
            out.push(',');
        }
        quote(name.as_str().unwrap_or(""), &mut out);
        out.push(':');
        append_datum(value, cx, &mut out);
    }
    out.push('}');
    Ok(Datum::Json(out.into()))
}

/// The keys and values in the arguments of `json_object(text[])` or `json_object(text[], text[])`.
fn pairs(a: &[Datum]) -> Result<Vec<(String, Option<String>)>, SqlError> {
    let owned = |v: &Datum| v.as_str().map(str::to_owned);
    let first = a.array(0)?;
    let list: Vec<(Option<String>, Option<String>)> = if a.len() > 1 {
        let second = a.array(1)?;
        if first.dims.len().max(second.dims.len()) > 1 {
            let message = "wrong number of array subscripts";
            return Err(SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message));
        }
        if first.items.len() != second.items.len() {
            return Err(SqlError::new(
                SqlState::ARRAY_SUBSCRIPT_ERROR,
                "mismatched array dimensions",
            ));
        }
        first
            .items
            .iter()
            .zip(&second.items)
            .map(|(k, v)| (owned(k), owned(v)))
            .collect()
    } else {
        if first.dims.len() == 1 && first.items.len() % 2 != 0 {
            return Err(SqlError::new(
                SqlState::ARRAY_SUBSCRIPT_ERROR,
                "array must have even number of elements",
            ));
        }
        if first.dims.len() > 2
            || (first.dims.len() == 2 && first.dims.get(1).is_some_and(|d| d.0 != 2))
        {
            return Err(SqlError::new(
                SqlState::ARRAY_SUBSCRIPT_ERROR,
                "array must have two columns",
            ));
        }
        first
            .items
            .chunks(2)
            .map(|p| (owned(p.datum(0)), owned(p.datum(1))))
            .collect()
    };
    list.into_iter()
        .map(|(k, v)| {
            k.map(|k| (k, v)).ok_or_else(|| {
                SqlError::new(
                    SqlState::NULL_VALUE_NOT_ALLOWED,
                    "null value not allowed for object key",
                )
            })
        })
        .collect()
}
fn json_object(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let mut out = String::from("{");
    for (i, (key, value)) in pairs(a)?.into_iter().enumerate() {
        if i > 0 {
            out.push_str(", ");
        }
        quote(&key, &mut out);
        out.push_str(" : ");
        match value {
            Some(v) => quote(&v, &mut out),
            None => out.push_str("null"),
        }
    }
    out.push('}');
    Ok(Datum::Json(out.into()))
}
fn jsonb_object(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let pairs = pairs(a)?
        .into_iter()
        .map(|(k, v)| (k, v.map_or(Json::Null, Json::String)))
        .collect();
    Ok(Datum::Json(Json::object(pairs).to_text().into()))
}

pub(crate) const SCALARS: &[Scalar] = &[
    ("to_json", to_json),
    ("to_jsonb", to_jsonb),
    ("row_to_json", to_json),
    ("row_to_json_pretty", to_json_pretty),
    ("array_to_json", to_json),
    ("array_to_json_pretty", to_json_pretty),
    ("json_build_object", build_object),
    ("json_build_object_noargs", build_object),
    ("jsonb_build_object", jsonb_build_object),
    ("jsonb_build_object_noargs", jsonb_build_object),
    ("json_build_array", build_array),
    ("json_build_array_noargs", build_array),
    ("jsonb_build_array", jsonb_build_array),
    ("jsonb_build_array_noargs", jsonb_build_array),
    ("pontoon_json_row", named_row),
    ("json_object", json_object),
    ("json_object_two_arg", json_object),
    ("jsonb_object", jsonb_object),
    ("jsonb_object_two_arg", jsonb_object),
];
