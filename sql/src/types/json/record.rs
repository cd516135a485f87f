//! `json_to_record` and its family: turns JSON objects into rows with the columns that the query defines.

use super::ops::member;
use super::parse::{Raw, RawKind, parse_raw};
use crate::error::{SqlError, SqlState};
use crate::memory_limit;
use crate::parse::depth::with_stack;
use crate::types::body::Args;
use crate::types::errors::invalid_parameter;
use crate::types::registry::{EvalContext, registry};
use crate::types::{Datum, Oid, PgType, io};

/// Implements `json_to_record`, `json_to_recordset` and their `jsonb` variants. After the JSON value, the
/// binder passes the name of the called function, and the name and type of each column.
pub(super) fn to_records(
    cx: &dyn EvalContext,
    args: &[Datum],
) -> Result<Vec<Vec<Datum>>, SqlError> {
    let [json, Datum::Text(function), columns @ ..] = args else {
        let message = "could not determine row type for result of json_to_recordset";
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
            .with_hint("Call the function in the FROM clause using a column definition list."));
    };
    let is_set = function.ends_with("set");
    let json = parse_raw(match (json, is_set) {
        (Datum::Null, true) => "[]",
        (Datum::Null, false) => "{}",
        _ => args.text(0)?,
    })?;
    let refuse = |kind| {
        Err(invalid_parameter(format!(
            "cannot call {function} on {kind}"
        )))
    };
    let objects = match (&json.kind, is_set) {
        (RawKind::Array(items), true) => items.as_slice(),
        (RawKind::Object(_), false) => std::slice::from_ref(&json),
        (RawKind::Array(_), false) => return refuse("an array"),
        (RawKind::Object(_), true) => return refuse("an object"),
        _ => return refuse("a scalar"),
    };
    let mut rows = Vec::new();
    for object in objects {
        cx.check_cancelled()?;
        if !matches!(object.kind, RawKind::Object(_)) {
            return Err(invalid_parameter(format!(
                "argument of {function} must be an array of objects"
            )));
        }
        let row = columns
            .chunks(2)
            .map(|column| field(object, column.text(0)?, column.oid(1)?, cx));
        memory_limit::push_row(&mut rows, row.collect::<Result<Vec<_>, _>>()?)?;
    }
    Ok(rows)
}

fn field(object: &Raw<'_>, key: &str, ty: Oid, cx: &dyn EvalContext) -> Result<Datum, SqlError> {
    let Some(value) = member(object, key) else {
        return Ok(Datum::Null);
    };
    match (&value.kind, registry().element_of(ty)) {
        (RawKind::Null, _) => Ok(Datum::Null),
        (_, None) | (RawKind::String(_), _) => {
            io::input(input_text(value, ty), PgType::new(ty), cx)
        }
        (RawKind::Array(_), Some(element)) => {
            let mut literal = String::new();
            append_literal(value, element, &mut literal);
            io::input(&literal, PgType::new(ty), cx)
        }
        (_, Some(_)) => Err(SqlError::new(
            SqlState::INVALID_TEXT_REPRESENTATION,
            "expected JSON array",
        )
        .with_hint(format!("See the value of key \"{key}\"."))),
    }
}

/// The text for the input function of `ty`. A string loses its quotes unless `ty` is `json` or `jsonb`.
fn input_text<'a>(value: &'a Raw<'_>, ty: Oid) -> &'a str {
    match &value.kind {
        RawKind::String(text) if !matches!(ty, Oid::JSON | Oid::JSONB) => text,
        _ => value.text,
    }
}

/// Writes a JSON array, or a part of it, in the text format of SQL arrays.
fn append_literal(value: &Raw<'_>, element: Oid, out: &mut String) {
    match &value.kind {
        RawKind::Null => out.push_str("NULL"),
        RawKind::Array(items) => {
            out.push('{');
            for (n, item) in items.iter().enumerate() {
                out.extend((n > 0).then_some(','));
                with_stack(|| append_literal(item, element, out));
            }
            out.push('}');
        }
        _ => out.extend([
            "\"",
            &input_text(value, element)
                .replace('\\', "\\\\")
                .replace('"', "\\\""),
            "\"",
        ]),
    }
}
