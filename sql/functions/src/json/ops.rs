//! Operators and functions that extract from, test or modify JSON, or expand it into rows.
//!
//! Functions on json use [`Raw`], which keeps the source text; most on jsonb use the normalized [`Json`].

use std::collections::HashSet;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::memory_limit;
use pontoon_types::body::{Args, DatumResult, Scalar, SetReturning};
use pontoon_types::datum::Datum;
use pontoon_types::errors::invalid_parameter;
use pontoon_types::json::parse::{Raw, RawKind, parse_raw, parse_structure, parse_value};
use pontoon_types::json::value::{Json, existing_keys, position};
use pontoon_types::oid::Oid;
use pontoon_types::registry::EvalContext;

use super::field::{field, plain_string};
use super::record::{fields_of, populate, populate_one, to_records};

fn jsonb(value: Json) -> Datum {
    Datum::Json(value.to_text().into())
}
fn jsonb_arg(a: &[Datum], i: usize) -> Result<Json, SqlError> {
    parse_value(a.text(i)?)
}

/// A jsonb value as the text operators return it: strings unquoted, null as NULL.
fn as_text(value: &Json) -> Datum {
    match value {
        Json::Null => Datum::Null,
        Json::String(s) => Datum::text(s.as_str()),
        other => Datum::text(other.to_text()),
    }
}
/// Like `as_text` for a json value, keeping its source text.
fn raw_text(value: &Raw<'_>) -> Datum {
    match &value.kind {
        RawKind::Null => Datum::Null,
        RawKind::String(s) => Datum::text(s.as_str()),
        _ => Datum::text(value.text),
    }
}
fn raw_json(value: &Raw<'_>) -> Datum {
    Datum::Json(value.text.into())
}

pub(super) fn member<'a, 'b>(value: &'b Raw<'a>, key: &str) -> Option<&'b Raw<'a>> {
    match &value.kind {
        RawKind::Object(pairs) => pairs.iter().rev().find(|(k, _)| k == key).map(|(_, v)| v),
        _ => None,
    }
}
fn element<'a, 'b>(value: &'b Raw<'a>, index: i64) -> Option<&'b Raw<'a>> {
    match &value.kind {
        RawKind::Array(items) => position(index, items.len()).and_then(|i| items.get(i)),
        _ => None,
    }
}

fn json_field(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(member(&parse_raw(a.text(0)?)?, a.text(1)?).map_or(Datum::Null, raw_json))
}
fn json_field_text(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(member(&parse_raw(a.text(0)?)?, a.text(1)?).map_or(Datum::Null, raw_text))
}
fn json_element(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(element(&parse_raw(a.text(0)?)?, a.int(1)?).map_or(Datum::Null, raw_json))
}
fn json_element_text(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(element(&parse_raw(a.text(0)?)?, a.int(1)?).map_or(Datum::Null, raw_text))
}
fn jsonb_field(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    match field(a.text(0)?, a.text(1)?) {
        Some("") => return Ok(Datum::Null),
        Some(value) => return Ok(Datum::Json(value.into())),
        None => {}
    }
    Ok(jsonb_arg(a, 0)?
        .get(a.text(1)?)
        .map_or(Datum::Null, |v| jsonb(v.clone())))
}
fn jsonb_field_text(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    match field(a.text(0)?, a.text(1)?) {
        Some("" | "null") => return Ok(Datum::Null),
        Some(value) if !value.starts_with('"') => return Ok(Datum::text(value)),
        Some(value) if let Some(content) = plain_string(value) => return Ok(Datum::text(content)),
        _ => {}
    }
    Ok(jsonb_arg(a, 0)?
        .get(a.text(1)?)
        .map_or(Datum::Null, as_text))
}
/// The element of an array; a scalar counts as an array of itself.
fn find_jsonb_element(a: &[Datum]) -> Result<Option<Json>, SqlError> {
    let value = jsonb_arg(a, 0)?;
    let index = a.int(1)?;
    if value.is_scalar() {
        return Ok((index == 0 || index == -1).then_some(value));
    }
    Ok(value.at(index).cloned())
}
fn jsonb_element(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(find_jsonb_element(a)?.map_or(Datum::Null, jsonb))
}
fn jsonb_element_text(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(find_jsonb_element(a)?.as_ref().map_or(Datum::Null, as_text))
}

/// The steps of a path, from an array or variadic texts; `None` if one is NULL.
fn path(a: &[Datum], from: usize) -> Result<Option<Vec<String>>, SqlError> {
    let items: Vec<&Datum> = match a.datum(from) {
        Datum::Array(array) if a.len() == from + 1 => array.items.iter().collect(),
        _ => a.iter().skip(from).collect(),
    };
    if items.iter().any(|i| i.is_null()) {
        return Ok(None);
    }
    Ok(Some(
        items
            .into_iter()
            .filter_map(|i| i.as_str().map(str::to_owned))
            .collect(),
    ))
}

fn raw_walk<'a, 'b>(mut value: &'b Raw<'a>, path: &[String]) -> Option<&'b Raw<'a>> {
    for step in path {
        value = match &value.kind {
            RawKind::Object(_) => member(value, step)?,
            RawKind::Array(_) => element(value, step.trim().parse().ok()?)?,
            _ => return None,
        };
    }
    Some(value)
}
fn walk<'a>(mut value: &'a Json, path: &[String]) -> Option<&'a Json> {
    for step in path {
        value = match value {
            Json::Object(_) => value.get(step)?,
            Json::Array(_) => value.at(step.trim().parse().ok()?)?,
            _ => return None,
        };
    }
    Some(value)
}

fn json_extract_path(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let Some(path) = path(a, 1)? else {
        return Ok(Datum::Null);
    };
    Ok(raw_walk(&parse_raw(a.text(0)?)?, &path).map_or(Datum::Null, raw_json))
}
fn json_extract_path_text(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let Some(path) = path(a, 1)? else {
        return Ok(Datum::Null);
    };
    Ok(raw_walk(&parse_raw(a.text(0)?)?, &path).map_or(Datum::Null, raw_text))
}
fn jsonb_extract_path(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let Some(path) = path(a, 1)? else {
        return Ok(Datum::Null);
    };
    Ok(walk(&jsonb_arg(a, 0)?, &path).map_or(Datum::Null, |v| jsonb(v.clone())))
}
fn jsonb_extract_path_text(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let Some(path) = path(a, 1)? else {
        return Ok(Datum::Null);
    };
    Ok(walk(&jsonb_arg(a, 0)?, &path).map_or(Datum::Null, as_text))
}

fn contains(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(Datum::Bool(jsonb_arg(a, 0)?.contains(&jsonb_arg(a, 1)?)?))
}
fn contained(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(Datum::Bool(jsonb_arg(a, 1)?.contains(&jsonb_arg(a, 0)?)?))
}
fn exists(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (value, key) = (jsonb_arg(a, 0)?, a.text(1)?);
    Ok(Datum::Bool(match &value {
        Json::Object(_) => value.get(key).is_some(),
        other => existing_keys(other).contains(key),
    }))
}
fn exists_any(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let value = jsonb_arg(a, 0)?;
    let keys = existing_keys(&value);
    let mut wanted = a.array(1)?.items.iter().filter_map(Datum::as_str);
    Ok(Datum::Bool(wanted.any(|key| keys.contains(key))))
}
fn exists_all(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let value = jsonb_arg(a, 0)?;
    let keys = existing_keys(&value);
    let mut wanted = a.array(1)?.items.iter().filter_map(Datum::as_str);
    Ok(Datum::Bool(wanted.all(|key| keys.contains(key))))
}
fn concat(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(jsonb(jsonb_arg(a, 0)?.concat(jsonb_arg(a, 1)?)))
}

fn scalar_error(what: &str) -> SqlError {
    invalid_parameter(format!("cannot {what} scalar"))
}
fn without_keys(value: Json, keys: &HashSet<&str>) -> Result<Json, SqlError> {
    match value {
        Json::Object(pairs) => Ok(Json::Object(
            pairs
                .into_iter()
                .filter(|(k, _)| !keys.contains(k.as_str()))
                .collect(),
        )),
        Json::Array(items) => Ok(Json::Array(
            items
                .into_iter()
                .filter(|i| !matches!(i, Json::String(s) if keys.contains(s.as_str())))
                .collect(),
        )),
        _ => Err(scalar_error("delete from")),
    }
}
fn delete(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(jsonb(without_keys(
        jsonb_arg(a, 0)?,
        &HashSet::from([a.text(1)?]),
    )?))
}
fn delete_listed_keys(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let keys: HashSet<&str> = match a.datum(1) {
        Datum::Array(array) => array.items.iter().filter_map(Datum::as_str).collect(),
        _ => a.iter().skip(1).filter_map(Datum::as_str).collect(),
    };
    Ok(jsonb(without_keys(jsonb_arg(a, 0)?, &keys)?))
}
fn delete_index(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    match jsonb_arg(a, 0)? {
        Json::Array(mut items) => {
            if let Some(i) = position(a.int(1)?, items.len()) {
                items.remove(i);
            }
            Ok(jsonb(Json::Array(items)))
        }
        Json::Object(_) => Err(invalid_parameter(
            "cannot delete from object using integer index",
        )),
        _ => Err(scalar_error("delete from")),
    }
}

/// The operation to apply at the end of a path. `create` is `create_if_missing` of jsonb_set, and `after` is
/// `insert_after` of jsonb_insert.
enum Change {
    Delete,
    Set { value: Json, create: bool },
    Insert { value: Json, after: bool },
}

impl Change {
    /// Whether it adds a value where the last step of the path finds none.
    fn creates(&self) -> bool {
        !matches!(self, Self::Delete | Self::Set { create: false, .. })
    }
}

fn step_index(step: &str, depth: usize) -> Result<i64, SqlError> {
    step.trim().parse().map_err(|_| {
        SqlError::new(
            SqlState::INVALID_TEXT_REPRESENTATION,
            format!("path element at position {depth} is not an integer: \"{step}\""),
        )
    })
}

/// Applies `what` at the end of `path`. `depth` is the position of its first step, from 1, for errors.
fn change(
    value: Json,
    path: &[Option<String>],
    depth: usize,
    what: &Change,
) -> Result<Json, SqlError> {
    let Some((step, rest)) = path.split_first() else {
        return Ok(value);
    };
    let Some(step) = step else {
        return Err(SqlError::new(
            SqlState::NULL_VALUE_NOT_ALLOWED,
            format!("path element at position {depth} is null"),
        ));
    };
    match value {
        Json::Object(mut pairs) => {
            let at = pairs.iter().position(|(k, _)| k == step);
            match (at, rest.is_empty(), what) {
                (Some(i), true, Change::Delete) => {
                    pairs.remove(i);
                }
                (Some(i), true, Change::Set { value, .. }) => {
                    if let Some((_, slot)) = pairs.get_mut(i) {
                        *slot = value.clone();
                    }
                }
                (Some(_), true, Change::Insert { .. }) => {
                    return Err(invalid_parameter("cannot replace existing key")
                        .with_hint("Try using the function jsonb_set to replace key value."));
                }
                (
                    None,
                    true,
                    Change::Set {
                        value,
                        create: true,
                    }
                    | Change::Insert { value, .. },
                ) => {
                    pairs.push((step.clone(), value.clone()));
                    return Ok(Json::object(pairs));
                }
                (Some(i), false, _) => {
                    if let Some((_, slot)) = pairs.get_mut(i) {
                        *slot = change(slot.clone(), rest, depth + 1, what)?;
                    }
                }
                _ => {}
            }
            Ok(Json::Object(pairs))
        }
        Json::Array(mut items) => {
            let index = step_index(step, depth)?;
            let at = position(index, items.len());
            match (at, rest.is_empty(), what) {
                (Some(i), true, Change::Delete) => {
                    items.remove(i);
                }
                (Some(i), true, Change::Set { value, .. }) => {
                    if let Some(slot) = items.get_mut(i) {
                        *slot = value.clone();
                    }
                }
                (Some(i), true, Change::Insert { value, after }) => {
                    items.insert(i + usize::from(*after), value.clone());
                }
                (
                    None,
                    true,
                    Change::Set {
                        value,
                        create: true,
                    }
                    | Change::Insert { value, .. },
                ) => {
                    if index < 0 {
                        items.insert(0, value.clone());
                    } else {
                        items.push(value.clone());
                    }
                }
                (Some(i), false, _) => {
                    if let Some(slot) = items.get_mut(i) {
                        *slot = change(slot.clone(), rest, depth + 1, what)?;
                    }
                }
                _ => {}
            }
            Ok(Json::Array(items))
        }
        scalar => Ok(scalar),
    }
}

/// Applies `what` to the jsonb `a[0]` at the path `a[1]`. `verb` completes the error "cannot ... scalar".
fn change_at(a: &[Datum], verb: &str, what: &Change) -> DatumResult {
    let array = a.array(1)?;
    if array.dims.len() > 1 {
        return Err(SqlError::new(
            SqlState::ARRAY_SUBSCRIPT_ERROR,
            "wrong number of array subscripts",
        ));
    }
    let path: Vec<Option<String>> = array
        .items
        .iter()
        .map(|i| i.as_str().map(str::to_owned))
        .collect();
    let value = jsonb_arg(a, 0)?;
    if value.is_scalar() {
        return Err(scalar_error(verb));
    }
    let empty = matches!(&value, Json::Array(items) if items.is_empty())
        || matches!(&value, Json::Object(pairs) if pairs.is_empty());
    if empty && !what.creates() {
        return Ok(a.datum(0).clone());
    }
    Ok(jsonb(change(value, &path, 1, what)?))
}
fn delete_path(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    change_at(a, "delete path in", &Change::Delete)
}
fn set(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let create = a.len() < 4 || a.bool(3)?;
    change_at(
        a,
        "set path in",
        &Change::Set {
            value: jsonb_arg(a, 2)?,
            create,
        },
    )
}
fn invalid_null_value_treatment() -> SqlError {
    invalid_parameter(
        "null_value_treatment must be \"delete_key\", \"return_target\", \"use_json_null\", \
             or \"raise_exception\"",
    )
}
fn set_lax(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    if a.datum(0).is_null() || a.datum(1).is_null() || (a.len() > 3 && a.datum(3).is_null()) {
        return Ok(Datum::Null);
    }
    if a.len() > 4 && a.datum(4).is_null() {
        return Err(invalid_null_value_treatment());
    }
    if !a.datum(2).is_null() {
        return set(cx, a.get(..4.min(a.len())).unwrap_or(a));
    }
    let mode = if a.len() > 4 {
        a.text(4)?
    } else {
        "use_json_null"
    };
    let create = a.len() < 4 || a.bool(3)?;
    match mode {
        "raise_exception" => Err(SqlError::new(
            SqlState::NULL_VALUE_NOT_ALLOWED,
            "JSON value must not be null",
        )),
        "use_json_null" => change_at(
            a,
            "set path in",
            &Change::Set {
                value: Json::Null,
                create,
            },
        ),
        "delete_key" => change_at(a, "delete path in", &Change::Delete),
        "return_target" => Ok(a.datum(0).clone()),
        _ => Err(invalid_null_value_treatment()),
    }
}
fn insert(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let after = a.len() > 3 && a.bool(3)?;
    change_at(
        a,
        "set path in",
        &Change::Insert {
            value: jsonb_arg(a, 2)?,
            after,
        },
    )
}

fn json_typeof(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(Datum::text(parse_structure(a.text(0)?)?.type_name()))
}
fn array_length(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    match parse_structure(a.text(0)?)?.kind {
        RawKind::Array(items) => Ok(Datum::Int4(items.len() as i32)),
        RawKind::Object(_) => Err(invalid_parameter("cannot get array length of a non-array")),
        _ => Err(invalid_parameter("cannot get array length of a scalar")),
    }
}
fn pretty(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let mut out = String::new();
    jsonb_arg(a, 0)?.write_pretty(0, &mut out);
    Ok(Datum::text(out))
}
fn strip_nulls(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(jsonb(
        jsonb_arg(a, 0)?.strip_nulls(a.datum(1).as_bool() == Some(true)),
    ))
}
fn json_strip_nulls(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    fn write(value: &Raw<'_>, in_arrays: bool, out: &mut String) {
        match &value.kind {
            RawKind::Array(items) => {
                out.push('[');
                let kept = items
                    .iter()
                    .filter(|own| !(in_arrays && matches!(own.kind, RawKind::Null)));
                for (i, item) in kept.enumerate() {
                    if i > 0 {
                        out.push(',');
                    }
                    write(item, in_arrays, out);
                }
                out.push(']');
            }
            RawKind::Object(pairs) => {
                out.push('{');
                let kept = pairs
                    .iter()
                    .filter(|(_, v)| !matches!(v.kind, RawKind::Null));
                for (i, (key, item)) in kept.enumerate() {
                    if i > 0 {
                        out.push(',');
                    }
                    pontoon_types::json::quote(key, out);
                    out.push(':');
                    write(item, in_arrays, out);
                }
                out.push('}');
            }
            RawKind::String(text) => pontoon_types::json::quote(text, out),
            _ => out.push_str(value.text),
        }
    }
    let mut out = String::new();
    write(
        &parse_raw(a.text(0)?)?,
        a.datum(1).as_bool() == Some(true),
        &mut out,
    );
    Ok(Datum::Json(out.into()))
}

type Rows = Result<Vec<Vec<Datum>>, SqlError>;

fn raw_items<'a>(raw: &'a Raw<'a>) -> Result<&'a [Raw<'a>], SqlError> {
    match &raw.kind {
        RawKind::Array(items) => Ok(items),
        RawKind::Object(_) => Err(invalid_parameter("cannot extract elements from an object")),
        _ => Err(invalid_parameter("cannot extract elements from a scalar")),
    }
}
fn raw_pairs<'a>(raw: &'a Raw<'a>, function: &str) -> Result<&'a [(String, Raw<'a>)], SqlError> {
    match &raw.kind {
        RawKind::Object(pairs) => Ok(pairs),
        RawKind::Array(_) => Err(invalid_parameter(format!(
            "cannot call {function} on an array"
        ))),
        _ => Err(invalid_parameter(format!(
            "cannot call {function} on a scalar"
        ))),
    }
}
fn elements(_: &dyn EvalContext, a: &[Datum]) -> Rows {
    if a.datum(0).is_null() {
        return Ok(Vec::new());
    }
    let raw = parse_raw(a.text(0)?)?;
    let items = raw_items(&raw)?;
    memory_limit::collect_rows(items.iter().map(|v| vec![raw_json(v)]))
}
fn elements_text(_: &dyn EvalContext, a: &[Datum]) -> Rows {
    if a.datum(0).is_null() {
        return Ok(Vec::new());
    }
    let raw = parse_raw(a.text(0)?)?;
    let items = raw_items(&raw)?;
    memory_limit::collect_rows(items.iter().map(|v| vec![raw_text(v)]))
}
fn each_of(a: &[Datum], function: &str, value: fn(&Raw<'_>) -> Datum) -> Rows {
    if a.datum(0).is_null() {
        return Ok(Vec::new());
    }
    let raw = parse_raw(a.text(0)?)?;
    let pairs = raw_pairs(&raw, function)?;
    memory_limit::collect_rows(
        pairs
            .iter()
            .map(|(k, v)| vec![Datum::text(k.as_str()), value(v)]),
    )
}
fn each(_: &dyn EvalContext, a: &[Datum]) -> Rows {
    each_of(a, "json_each", raw_json)
}
fn each_text(_: &dyn EvalContext, a: &[Datum]) -> Rows {
    each_of(a, "json_each_text", raw_text)
}
fn jsonb_each(_: &dyn EvalContext, a: &[Datum]) -> Rows {
    each_of(a, "jsonb_each", raw_json)
}
fn jsonb_each_text(_: &dyn EvalContext, a: &[Datum]) -> Rows {
    each_of(a, "jsonb_each_text", raw_text)
}
fn keys_of(a: &[Datum], function: &str) -> Rows {
    if a.datum(0).is_null() {
        return Ok(Vec::new());
    }
    let raw = parse_raw(a.text(0)?)?;
    let pairs = raw_pairs(&raw, function)?;
    memory_limit::collect_rows(pairs.iter().map(|(k, _)| vec![Datum::text(k.as_str())]))
}
fn keys(_: &dyn EvalContext, a: &[Datum]) -> Rows {
    keys_of(a, "json_object_keys")
}
fn jsonb_keys(_: &dyn EvalContext, a: &[Datum]) -> Rows {
    keys_of(a, "jsonb_object_keys")
}

/// Implementations by `pg_proc.prosrc`.
pub(crate) const SCALARS: &[Scalar] = &[
    ("json_object_field", json_field),
    ("json_object_field_text", json_field_text),
    ("json_array_element", json_element),
    ("json_array_element_text", json_element_text),
    ("jsonb_object_field", jsonb_field),
    ("jsonb_object_field_text", jsonb_field_text),
    ("jsonb_array_element", jsonb_element),
    ("jsonb_array_element_text", jsonb_element_text),
    ("json_extract_path", json_extract_path),
    ("json_extract_path_text", json_extract_path_text),
    ("jsonb_extract_path", jsonb_extract_path),
    ("jsonb_extract_path_text", jsonb_extract_path_text),
    ("jsonb_contains", contains),
    ("jsonb_contained", contained),
    ("jsonb_exists", exists),
    ("jsonb_exists_any", exists_any),
    ("jsonb_exists_all", exists_all),
    ("jsonb_concat", concat),
    ("jsonb_delete", delete),
    ("jsonb_delete_array", delete_listed_keys),
    ("jsonb_delete_idx", delete_index),
    ("jsonb_delete_path", delete_path),
    ("jsonb_set", set),
    ("jsonb_set_lax", set_lax),
    ("jsonb_insert", insert),
    ("json_typeof", json_typeof),
    ("jsonb_typeof", json_typeof),
    ("json_array_length", array_length),
    ("jsonb_array_length", array_length),
    ("jsonb_pretty", pretty),
    ("jsonb_strip_nulls", strip_nulls),
    ("json_strip_nulls", json_strip_nulls),
    ("json_populate_record", |cx, a| {
        populate_one(cx, a, "json_populate_record")
    }),
    ("jsonb_populate_record", |cx, a| {
        populate_one(cx, a, "jsonb_populate_record")
    }),
];

/// Set-returning functions: `pg_proc.prosrc`, implementation, and the named result columns, if any.
pub(crate) const SET_FUNCTIONS: &[SetReturning] = &[
    ("json_to_recordset", to_records, &[]),
    ("pontoon_fields_of", fields_of, &[]),
    (
        "json_populate_recordset",
        |cx, a| populate(cx, a, "json_populate_recordset"),
        &[],
    ),
    (
        "jsonb_populate_recordset",
        |cx, a| populate(cx, a, "jsonb_populate_recordset"),
        &[],
    ),
    ("json_array_elements", elements, &[("value", Oid::JSON)]),
    ("jsonb_array_elements", elements, &[("value", Oid::JSONB)]),
    (
        "json_array_elements_text",
        elements_text,
        &[("value", Oid::TEXT)],
    ),
    (
        "jsonb_array_elements_text",
        elements_text,
        &[("value", Oid::TEXT)],
    ),
    (
        "json_each",
        each,
        &[("key", Oid::TEXT), ("value", Oid::JSON)],
    ),
    (
        "jsonb_each",
        jsonb_each,
        &[("key", Oid::TEXT), ("value", Oid::JSONB)],
    ),
    (
        "json_each_text",
        each_text,
        &[("key", Oid::TEXT), ("value", Oid::TEXT)],
    ),
    (
        "jsonb_each_text",
        jsonb_each_text,
        &[("key", Oid::TEXT), ("value", Oid::TEXT)],
    ),
    ("json_object_keys", keys, &[]),
    ("jsonb_object_keys", jsonb_keys, &[]),
];
