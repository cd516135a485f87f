//! The extension intarray: arrays of integers as lists and sets. The functions flatten arrays of several
//! dimensions, and refuse NULL elements.

use std::collections::BTreeSet;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::body::{Args, DatumResult, Scalar, array_of};
use pontoon_types::errors::invalid_parameter;
use pontoon_types::extension::boolean_query::BooleanQuery;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid};

/// The elements of an array argument, or an integer argument as the only one.
fn list(a: &[Datum], i: usize) -> Result<Vec<i32>, SqlError> {
    let Datum::Array(array) = a.datum(i) else {
        return Ok(vec![a.int4(i)?]);
    };
    let element = |item: &Datum| match item {
        Datum::Int4(value) => Ok(*value),
        _ => Err(SqlError::new(
            SqlState::NULL_VALUE_NOT_ALLOWED,
            "array must not contain nulls",
        )),
    };
    array.items.iter().map(element).collect()
}

fn set(a: &[Datum], i: usize) -> Result<BTreeSet<i32>, SqlError> {
    list(a, i).map(BTreeSet::from_iter)
}

fn sorted(a: &[Datum], i: usize) -> Result<Vec<i32>, SqlError> {
    let mut items = list(a, i)?;
    items.sort_unstable();
    Ok(items)
}

fn array(items: impl IntoIterator<Item = i32>) -> DatumResult {
    Ok(array_of(Oid::INT4, items.into_iter().map(Datum::Int4)))
}

fn sort(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let items = sorted(a, 0)?;
    match a
        .datum(1)
        .as_str()
        .unwrap_or("asc")
        .to_ascii_lowercase()
        .as_str()
    {
        "desc" => array(items.into_iter().rev()),
        direction if direction == "asc" || items.len() < 2 => array(items),
        _ => Err(invalid_parameter(
            "second parameter must be \"ASC\" or \"DESC\"",
        )),
    }
}

fn uniq(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let mut items = list(a, 0)?;
    items.dedup();
    array(items)
}

fn idx(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let wanted = a.int4(1)?;
    let found = (1..).zip(list(a, 0)?).find(|(_, item)| *item == wanted);
    Ok(Datum::Int4(found.map_or(0, |(position, _)| position)))
}

/// A negative start counts from the end, and a negative length leaves off that many elements.
fn subarray(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let items = list(a, 0)?;
    let count = items.len() as i64;
    let start = match a.int(1)? {
        from_end @ ..0 => count + from_end,
        start => (start - 1).max(0),
    };
    let end = match a.datum(2).as_i64().unwrap_or(0) {
        left_off @ ..=0 => count + left_off,
        length => start + length,
    };
    array(
        (0..end)
            .zip(items)
            .filter(|(at, _)| *at >= start)
            .map(|(_, item)| item),
    )
}

fn without_element(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let removed = a.int4(1)?;
    array(list(a, 0)?.into_iter().filter(|item| *item != removed))
}

fn satisfies(items: &BTreeSet<i32>, query: &str) -> DatumResult {
    let query = BooleanQuery::<i32>::parse(query)?;
    Ok(Datum::Bool(query.holds(&|item| items.contains(item))))
}

#[rustfmt::skip]
pub(super) const SCALARS: &[Scalar] = &[
    ("_int_contains", |_, a| Ok(Datum::Bool(set(a, 0)?.is_superset(&set(a, 1)?)))),
    ("_int_contained", |_, a| Ok(Datum::Bool(set(a, 0)?.is_subset(&set(a, 1)?)))),
    ("_int_overlap", |_, a| Ok(Datum::Bool(!set(a, 0)?.is_disjoint(&set(a, 1)?)))),
    ("_int_same", |_, a| Ok(Datum::Bool(sorted(a, 0)? == sorted(a, 1)?))),
    ("_int_different", |_, a| Ok(Datum::Bool(sorted(a, 0)? != sorted(a, 1)?))),
    ("_int_union", |_, a| array(&set(a, 0)? | &set(a, 1)?)),
    ("intset_union_elem", |_, a| array(&set(a, 0)? | &set(a, 1)?)),
    ("_int_inter", |_, a| array(&set(a, 0)? & &set(a, 1)?)),
    ("intset_subtract", |_, a| array(&set(a, 0)? - &set(a, 1)?)),
    ("intset", |_, a| array(list(a, 0)?)),
    ("icount", |_, a| Ok(Datum::Int4(a.array(0)?.items.len() as i32))),
    ("sort", sort),
    ("sort_asc", sort),
    ("sort_desc", |_, a| array(sorted(a, 0)?.into_iter().rev())),
    ("uniq", uniq),
    ("idx", idx),
    ("subarray", subarray),
    ("intarray_push_elem", |_, a| array([list(a, 0)?, list(a, 1)?].concat())),
    ("intarray_push_array", |_, a| array([list(a, 0)?, list(a, 1)?].concat())),
    ("intarray_del_elem", without_element),
    ("boolop", |_, a| satisfies(&set(a, 0)?, a.stored_text(1)?)),
    ("rboolop", |_, a| satisfies(&set(a, 1)?, a.stored_text(0)?)),
];
