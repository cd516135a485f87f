//! The constructors of SQL/JSON, and the entry of its internal function, whose arguments the binder describes.

use std::collections::HashSet;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::stack::with_stack;
use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::json::{Raw, RawKind, parse_raw, quote};
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid, PgType, io, typmod};

use super::build::{
    append_datum, build_array, build_object, jsonb_build_array, jsonb_build_object, key_text,
};

pub(crate) fn has_unique_keys(value: &Raw<'_>) -> bool {
    with_stack(|| match &value.kind {
        RawKind::Array(items) => items.iter().all(has_unique_keys),
        RawKind::Object(members) => {
            let mut keys = HashSet::new();
            members
                .iter()
                .all(|(key, value)| keys.insert(key) && has_unique_keys(value))
        }
        _ => true,
    })
}

fn duplicate_key(key: Option<&str>) -> SqlError {
    let mut message = "duplicate JSON object key value".to_owned();
    if let Some(key) = key {
        message.push_str(": ");
        quote(key, &mut message);
    }
    SqlError::new(SqlState::DUPLICATE_JSON_OBJECT_KEY_VALUE, message)
}

/// Fails for a repeated key. As in PostgreSQL, only the error of `json` names it.
pub(crate) fn check_unique_keys<'a>(
    keys: impl Iterator<Item = &'a Datum>,
    is_jsonb: bool,
    cx: &dyn EvalContext,
) -> Result<(), SqlError> {
    let mut seen = HashSet::new();
    for key in keys {
        if let Some(key) = seen.replace(key_text(key, cx)?) {
            return Err(duplicate_key((!is_jsonb).then_some(&key)));
        }
    }
    Ok(())
}

/// Reads a text as a value of the type, and refuses one that its modifier would cut.
pub(super) fn read_as(text: &str, ty: PgType, cx: &dyn EvalContext) -> DatumResult {
    typmod::apply(io::input(text, PgType::new(ty.oid), cx)?, ty, false)
}

fn object(cx: &dyn EvalContext, operands: &[Datum], clauses: &str, is_jsonb: bool) -> DatumResult {
    let pairs = operands.as_chunks::<2>().0;
    if pairs.iter().any(|[key, _]| key.is_null()) {
        let message = "null value not allowed for object key";
        return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
    }
    if clauses.contains("WITH UNIQUE") {
        check_unique_keys(pairs.iter().map(|[key, _]| key), is_jsonb, cx)?;
    }
    let kept = pairs
        .iter()
        .filter(|[_, value]| !(value.is_null() && clauses.contains("ABSENT")));
    let kept = Vec::from_iter(kept.flatten().cloned());
    (if is_jsonb {
        jsonb_build_object
    } else {
        build_object
    })(cx, &kept)
}

fn sql_json(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (form, clauses) = (a.text(0)?, a.text(3)?);
    let ty = PgType::with_typmod(a.oid(1)?, a.int4(2)?);
    let (operands, is_jsonb) = (a.get(4..).unwrap_or_default(), ty.oid == Oid::JSONB);
    let json = match form {
        "JSON_OBJECT" => object(cx, operands, clauses, is_jsonb)?,
        "JSON_ARRAY" => {
            let kept = operands
                .iter()
                .filter(|own| !own.is_null() || clauses == "NULL ON NULL");
            (if is_jsonb {
                jsonb_build_array
            } else {
                build_array
            })(cx, &Vec::from_iter(kept.cloned()))?
        }
        _ if operands.datum(0).is_null() => return Ok(Datum::Null),
        "JSON_SCALAR" => {
            let mut text = String::new();
            append_datum(operands.datum(0), cx, &mut text);
            Datum::Json(text.into())
        }
        "JSON" if !clauses.is_empty() && !has_unique_keys(&parse_raw(operands.text(0)?)?) => {
            return Err(duplicate_key(None));
        }
        "JSON" | "JSON_SERIALIZE" => operands.datum(0).clone(),
        _ => return super::standard_query::query(cx, (form, clauses), ty, operands),
    };
    let text = json.as_str().unwrap_or_default();
    match ty.oid {
        Oid::JSON | Oid::JSONB => Ok(json),
        Oid::BYTEA => Ok(Datum::Bytea(text.as_bytes().to_vec().into())),
        _ => read_as(text, ty, cx),
    }
}

pub(crate) const SCALARS: &[Scalar] = &[("pontoon_sql_json", sql_json)];
