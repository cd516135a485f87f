//! Assignment to a part of a value, as in `SET a[1] = x`: to elements and slices of arrays, and to members of
//! `jsonb`. Each function takes the old value, the new part, and a row of the subscripts.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::memory_limit;
use pontoon_types::Oid;
use pontoon_types::array::{ARRAY_FILL_ITEMS_MAX, ArrayValue, check_bounds};
use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::datum::Datum;
use pontoon_types::io::binary::{receive, send};
use pontoon_types::json::{Json, compare_object_keys, parse_value};
use pontoon_types::registry::EvalContext;

/// The first and the last index in one dimension.
type Span = (i64, i64);

fn subscript_error(message: &'static str) -> SqlError {
    SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message)
}

/// The subscripts, none of which may be NULL. `kind` names the type in the error.
fn subscripts<'a>(a: &'a [Datum], kind: &str) -> Result<Vec<&'a Datum>, SqlError> {
    let Datum::Record(row) = a.datum(2) else {
        return Err(SqlError::internal("subscripts without a row"));
    };
    if row.iter().any(|(_, subscript)| subscript.is_null()) {
        let message = format!("{kind} subscript in assignment must not be null");
        return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
    }
    Ok(row.iter().map(|(_, subscript)| subscript).collect())
}

/// The number of items in an array with these dimensions; `54000` if it exceeds the size limit of arrays.
fn item_count(spans: &[Span]) -> Result<usize, SqlError> {
    let count = spans.iter().fold(1_i64, |count, (first, last)| {
        count.saturating_mul(last - first + 1)
    });
    let count = usize::try_from(count)
        .ok()
        .filter(|_| count <= ARRAY_FILL_ITEMS_MAX)
        .ok_or_else(|| {
            let message =
                format!("array size exceeds the maximum allowed ({ARRAY_FILL_ITEMS_MAX})");
            SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
        })?;
    memory_limit::track_allocation(count * size_of::<Datum>())?;
    Ok(count)
}

fn spans_of(array: &ArrayValue) -> Vec<Span> {
    let span = |(length, lower): &(i32, i32)| {
        (
            i64::from(*lower),
            i64::from(*lower) + i64::from(*length) - 1,
        )
    };
    array.dims.iter().map(span).collect()
}

/// Copies `items` to the part `target` of an array with the dimensions `whole`, in row-major order.
fn copy_into(array: &mut [Datum], whole: &[Span], target: &[Span], items: &[Datum]) {
    for (mut rest, item) in (0_i64..).zip(items) {
        let (mut offset, mut stride) = (0, 1);
        for ((first, last), (lowest, highest)) in target.iter().zip(whole).rev() {
            offset += (first + rest % (last - first + 1) - lowest) * stride;
            rest /= last - first + 1;
            stride *= highest - lowest + 1;
        }
        if let Some(place) = usize::try_from(offset)
            .ok()
            .and_then(|at| array.get_mut(at))
        {
            place.clone_from(item);
        }
    }
}

/// `old` with `items` in the part `target`. Only an array of at most one dimension grows.
fn assigned(old: &ArrayValue, target: &[Span], items: &[Datum]) -> DatumResult {
    let before = spans_of(old);
    if target.iter().any(|(first, last)| first > last) {
        return Err(subscript_error(
            "upper bound cannot be less than lower bound",
        ));
    }
    let whole = match (before.as_slice(), target) {
        ([], _) => target.to_vec(),
        _ if before.len() != target.len() => {
            return Err(subscript_error("wrong number of array subscripts"));
        }
        ([own], [new]) => vec![(own.0.min(new.0), own.1.max(new.1))],
        _ if before
            .iter()
            .zip(target)
            .all(|(own, new)| own.0 <= new.0 && new.1 <= own.1) =>
        {
            before.clone()
        }
        _ => return Err(subscript_error("array subscript out of range")),
    };
    let mut array = ArrayValue {
        element: old.element,
        dims: Vec::new(),
        items: vec![Datum::Null; item_count(&whole)?],
    };
    let narrow = |number: i64| i32::try_from(number).unwrap_or(i32::MAX);
    array.dims.extend(
        whole
            .iter()
            .map(|(first, last)| (narrow(last - first + 1), narrow(*first))),
    );
    check_bounds(&array.dims)?;
    let items = items
        .get(..item_count(target)?)
        .ok_or_else(|| subscript_error("source array too small"))?;
    copy_into(&mut array.items, &whole, &before, &old.items);
    copy_into(&mut array.items, &whole, target, items);
    Ok(Datum::Array(Arc::new(array)))
}

fn old_array(a: &[Datum]) -> Result<&ArrayValue, SqlError> {
    match a.datum(0) {
        Datum::Array(array) => Ok(array),
        _ => Err(SqlError::internal("assignment to no array")),
    }
}

fn set_element(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let indexes = subscripts(a, "array")?
        .into_iter()
        .filter_map(Datum::as_i64);
    let target = Vec::from_iter(indexes.map(|index| (index, index)));
    assigned(old_array(a)?, &target, std::slice::from_ref(a.datum(1)))
}

/// Replaces a coordinate of a point or a line, or a point of a segment or a box. A NULL changes nothing.
fn set_coordinate(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (Datum::Other(shape), false) = (a.datum(0), a.datum(1).is_null()) else {
        return Ok(a.datum(0).clone());
    };
    let (mut whole, mut part) = (Vec::new(), Vec::new());
    send(a.datum(0), shape.ty(), cx.types(), &mut whole);
    send(a.datum(1), Oid::INVALID, cx.types(), &mut part);
    let [index] = subscripts(a, "array")?[..] else {
        return Err(subscript_error("wrong number of array subscripts"));
    };
    let index = index.as_i64().and_then(|own| usize::try_from(own).ok());
    let place = index.and_then(|own| whole.chunks_exact_mut(part.len().max(1)).nth(own));
    let place = place.ok_or_else(|| subscript_error("array subscript out of range"))?;
    place.iter_mut().zip(part).for_each(|(old, new)| *old = new);
    receive(&whole, shape.ty(), cx)
}

/// The subscripts are pairs of a lower and an upper bound. The binder passes an omitted bound, as in `a[:2]`,
/// as a boolean; the array's current bound takes its place.
fn set_slice(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (old, bounds) = (old_array(a)?, subscripts(a, "array")?);
    let Datum::Array(source) = a.datum(1) else {
        return Ok(a.datum(0).clone());
    };
    let own = spans_of(old);
    let mut target = Vec::with_capacity(own.len());
    for [first, last] in bounds.as_chunks::<2>().0 {
        let own = own.get(target.len());
        let span = first
            .as_i64()
            .or(own.map(|own| own.0))
            .zip(last.as_i64().or(own.map(|own| own.1)));
        target.push(span.ok_or_else(|| {
            subscript_error("array slice subscript must provide both boundaries").with_detail(
                "When assigning to a slice of an empty array value, slice boundaries must be fully specified.",
            )
        })?);
    }
    target.extend(own.iter().skip(target.len()));
    assigned(old, &target, &source.items)
}

/// The member `key` of a container, which is added as `missing` if there is none. `position` counts the
/// subscripts from 1.
fn member<'j>(
    container: &'j mut Json,
    key: &str,
    position: usize,
    missing: Json,
) -> Result<Option<&'j mut Json>, SqlError> {
    let invalid = |message: String| SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message);
    match container {
        Json::Object(pairs) => {
            let at = pairs
                .binary_search_by(|(own, _)| compare_object_keys(own, key))
                .unwrap_or_else(|at| {
                    pairs.insert(at, (key.to_owned(), missing));
                    at
                });
            Ok(pairs.get_mut(at).map(|(_, value)| value))
        }
        Json::Array(items) => {
            let index: i32 = key.trim_start().parse().map_err(|_| {
                let message =
                    format!("path element at position {position} is not an integer: \"{key}\"");
                SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, message)
            })?;
            let at = usize::try_from(index)
                .ok()
                .or_else(|| items.len().checked_add_signed(index as isize));
            let at = at.ok_or_else(|| {
                invalid(format!(
                    "path element at position {position} is out of range: {index}"
                ))
            })?;
            if at >= items.len() {
                item_count(&[(0, index.into())])?;
                items.resize(at, Json::Null);
                items.push(missing);
            }
            Ok(items.get_mut(at))
        }
        _ => Err(invalid("cannot replace existing key".to_owned())
            .with_detail("The path assumes key is a composite object, but it is a scalar value.")),
    }
}

/// Missing containers are created: an array before a subscript that is an integer, else an object.
fn set_member(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let keys = Vec::from_iter(
        subscripts(a, "jsonb")?
            .into_iter()
            .filter_map(Datum::as_str),
    );
    let mut whole = parse_value(a.text(0)?)?;
    let mut place = &mut whole;
    for (n, key) in keys.iter().enumerate() {
        let missing = match keys.get(n + 1).map(|next| next.parse::<i32>()) {
            Some(Ok(_)) => Json::Array(Vec::new()),
            _ => Json::Object(Vec::new()),
        };
        place = member(place, key, n + 1, missing)?
            .ok_or_else(|| SqlError::internal("a missing member"))?;
    }
    *place = if a.datum(1).is_null() {
        Json::Null
    } else {
        parse_value(a.text(1)?)?
    };
    let text = whole.to_text();
    // The result may be nested deeper than a value can be.
    parse_value(&text)?;
    Ok(Datum::Json(text.into()))
}

pub(crate) const SCALARS: &[Scalar] = &[
    ("pontoon_set_coordinate", set_coordinate),
    ("pontoon_set_element", set_element),
    ("pontoon_set_slice", set_slice),
    ("pontoon_set_member", set_member),
];
