//! The functions and operators of `hstore`.

use std::collections::HashSet;
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::memory_limit;
use pontoon_types::body::{Args, DatumResult, Scalar, SetReturning, array_of};
use pontoon_types::defined::composite;
use pontoon_types::extension::hstore::value::{Hstore, Pair, hstore, null_key};
use pontoon_types::registry::EvalContext;
use pontoon_types::{ArrayValue, Datum, Oid, PgType, RecordValue, compare, io, json};

fn argument(a: &[Datum], i: usize) -> Result<Hstore<'_>, SqlError> {
    Hstore::of(a.datum(i))
}

fn text(value: Option<&str>) -> Datum {
    value.map_or(Datum::Null, Datum::text)
}

/// The second argument, or its elements other than NULL if it is an array.
fn keys(a: &[Datum]) -> impl Iterator<Item = &str> {
    a.datum(1).elements().iter().filter_map(Datum::as_str)
}

/// For each of the [`keys`], its pair in the first argument.
fn lookups(a: &[Datum]) -> Result<impl Iterator<Item = Option<Pair<'_>>>, SqlError> {
    let value = argument(a, 0)?;
    Ok(keys(a).map(move |key| value.pair(key)))
}

/// `hstore -> key`: the value of the key; `None` if the key is missing or its value is NULL.
fn fetch(a: &[Datum]) -> Result<Option<&str>, SqlError> {
    Ok(argument(a, 0)?
        .pair(a.text(1)?)
        .and_then(|(_, value)| value))
}

fn exists_any(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(Datum::Bool(lookups(a)?.any(|pair| pair.is_some())))
}

fn slice_array(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (value, mut array) = (argument(a, 0)?, ArrayValue::clone(a.array(1)?));
    for item in &mut array.items {
        *item = text(item.as_str().and_then(|key| value.pair(key)?.1));
        memory_limit::track_allocation(item.memory())?;
    }
    Ok(Datum::Array(Arc::new(array)))
}

fn delete(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let pairs = argument(a, 0)?.0.into_iter();
    if let Datum::Other(_) = a.datum(1) {
        let removed = argument(a, 1)?;
        return hstore(pairs.filter(|pair| removed.pair(pair.0) != Some(*pair)));
    }
    let removed: HashSet<&str> = keys(a).collect();
    hstore(pairs.filter(|(key, _)| !removed.contains(key)))
}

fn contains(whole: &Hstore<'_>, part: &Hstore<'_>) -> DatumResult {
    Ok(Datum::Bool(
        part.0.iter().all(|pair| whole.pair(pair.0) == Some(*pair)),
    ))
}

fn from_datums<'a>(pairs: impl Iterator<Item = (&'a Datum, &'a Datum)>) -> DatumResult {
    let pairs = pairs.map(|(key, value)| Some((key.as_str()?, value.as_str())));
    hstore(pairs.collect::<Option<Vec<_>>>().ok_or_else(null_key)?)
}

fn from_record(record: &RecordValue, cx: &dyn EvalContext) -> DatumResult {
    let fields = record.iter().enumerate().map(|(at, (ty, value))| {
        (
            record.name(at, cx.types()),
            (!value.is_null()).then(|| io::to_text(value, *ty, cx)),
        )
    });
    hstore(
        Vec::from_iter(fields)
            .iter()
            .map(|(name, value)| (&**name, value.as_deref())),
    )
}

/// `populate_record` and `#=`: a row with the fields replaced that the pairs name. The third argument is its type.
fn populate(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (base, ty) = match a.datum(0) {
        Datum::Record(base) => (Some(base), base.ty()),
        _ => (None, a.oid(2)?),
    };
    if !ty.is_record() {
        let message = "first argument must be a rowtype";
        return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message));
    }
    if a.datum(1).is_null() {
        return Ok(a.datum(0).clone());
    }
    let pairs = argument(a, 1)?;
    let value_of = |at: usize, name: &str, ty: PgType| match pairs.pair(name) {
        Some((_, Some(text))) => io::input(text, ty, cx),
        Some((_, None)) => Ok(Datum::Null),
        None => Ok(base
            .and_then(|own| Some(own.get(at)?.1.clone()))
            .unwrap_or_default()),
    };
    if let Some(base) = base.filter(|_| ty == Oid::RECORD) {
        let names = Vec::from_iter((0..base.len()).map(|at| base.name(at, cx.types())));
        let fields = base.iter().zip(&names).enumerate();
        let fields =
            fields.map(|(at, ((ty, _), name))| Ok((*ty, value_of(at, name, PgType::new(*ty))?)));
        let fields = fields.collect::<Result<_, SqlError>>()?;
        return Ok(Datum::Record(Arc::new(RecordValue::named(
            fields,
            names.into(),
        ))));
    }
    let row = composite::build(ty, cx.types(), |at, own| value_of(at, &own.name, own.ty))?;
    if composite::has_domain(ty, cx.types()) {
        cx.user_code()?
            .check_domains(std::slice::from_ref(&row), ty)?;
    }
    Ok(row)
}

/// All overloads of `hstore(...)`.
fn construct(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let wrong_shape = |message| Err(SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message));
    match a {
        [Datum::Record(record)] => from_record(record, cx),
        [Datum::Array(pairs)] => match pairs.dims.as_slice() {
            [(length, _)] if length % 2 == 1 => {
                wrong_shape("array must have even number of elements")
            }
            [] | [_] | [_, (2, _)] => from_datums(
                pairs
                    .items
                    .as_chunks()
                    .0
                    .iter()
                    .map(|[key, value]| (key, value)),
            ),
            [_, _] => wrong_shape("array must have two columns"),
            _ => wrong_shape("wrong number of array subscripts"),
        },
        [Datum::Array(keys), _] if keys.dims.len() > 1 => {
            wrong_shape("wrong number of array subscripts")
        }
        [Datum::Array(keys), Datum::Array(values)] if keys.dims != values.dims => {
            wrong_shape("arrays must have same bounds")
        }
        [keys, values] if !keys.is_null() => {
            from_datums(keys.elements().iter().zip(values.elements().iter().cycle()))
        }
        _ => Ok(Datum::Null),
    }
}

fn to_matrix(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let value = argument(a, 0)?;
    let mut array = ArrayValue::vector(Oid::TEXT, value.strings().map(text).collect());
    if !value.0.is_empty() {
        array.dims = vec![(value.0.len() as i32, 1), (2, 1)];
    }
    Ok(Datum::Array(Arc::new(array)))
}

/// With `IS_LOOSE`, the values `t`, `f` and numbers become JSON booleans and numbers instead of strings.
fn to_json<const IS_LOOSE: bool>(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(Datum::Json(argument(a, 0)?.json(IS_LOOSE).into()))
}

fn to_jsonb_loose(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(Datum::Json(
        json::parse_value(&argument(a, 0)?.json(true))?
            .to_text()
            .into(),
    ))
}

fn rows(a: &[Datum], row: fn(Pair<'_>) -> Vec<Datum>) -> Result<Vec<Vec<Datum>>, SqlError> {
    memory_limit::collect_rows(argument(a, 0)?.0.into_iter().map(row))
}

#[rustfmt::skip]
pub(super) const SCALARS: &[Scalar] = &[
    ("hstore", construct),
    ("tconvert", construct),
    ("populate_record", populate),
    ("fetchval", |_, a| fetch(a).map(text)),
    ("slice_array", slice_array),
    ("slice", |_, a| hstore(lookups(a)?.flatten())),
    ("exist", exists_any),
    ("isexists", exists_any),
    ("exists_any", exists_any),
    ("exists_all", |_, a| Ok(Datum::Bool(lookups(a)?.all(|pair| pair.is_some())))),
    ("defined", |_, a| Ok(Datum::Bool(fetch(a)?.is_some()))),
    ("isdefined", |_, a| Ok(Datum::Bool(fetch(a)?.is_some()))),
    ("delete", delete),
    ("hs_concat", |_, a| hstore([argument(a, 1)?.0, argument(a, 0)?.0].concat())),
    ("hs_contains", |_, a| contains(&argument(a, 0)?, &argument(a, 1)?)),
    ("hs_contained", |_, a| contains(&argument(a, 1)?, &argument(a, 0)?)),
    ("hstore_to_json", to_json::<false>),
    ("hstore_to_jsonb", to_json::<false>),
    ("hstore_to_json_loose", to_json::<true>),
    ("hstore_to_jsonb_loose", to_jsonb_loose),
    ("hstore_to_array", |_, a| Ok(array_of(Oid::TEXT, argument(a, 0)?.strings().map(text)))),
    ("hstore_to_matrix", to_matrix),
    ("akeys", |_, a| Ok(array_of(Oid::TEXT, argument(a, 0)?.0.iter().map(|(key, _)| Datum::text(*key))))),
    ("avals", |_, a| Ok(array_of(Oid::TEXT, argument(a, 0)?.0.iter().map(|(_, value)| text(*value))))),
    ("hstore_lt", |_, a| Ok(Datum::Bool(compare(a.datum(0), a.datum(1)).is_lt()))),
    ("hstore_le", |_, a| Ok(Datum::Bool(compare(a.datum(0), a.datum(1)).is_le()))),
    ("hstore_gt", |_, a| Ok(Datum::Bool(compare(a.datum(0), a.datum(1)).is_gt()))),
    ("hstore_ge", |_, a| Ok(Datum::Bool(compare(a.datum(0), a.datum(1)).is_ge()))),
];

pub(super) const SET_FUNCTIONS: &[SetReturning] = &[
    (
        "skeys",
        |_, a| rows(a, |(key, _)| vec![Datum::text(key)]),
        &[],
    ),
    ("svals", |_, a| rows(a, |(_, value)| vec![text(value)]), &[]),
    (
        "each",
        |_, a| rows(a, |(key, value)| vec![Datum::text(key), text(value)]),
        &[("key", Oid::TEXT), ("value", Oid::TEXT)],
    ),
];
