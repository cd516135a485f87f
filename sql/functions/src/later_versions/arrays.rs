//! Rearranges the first dimension of an array: `array_reverse`, `array_sort`, `array_shuffle` and `array_sample`.

use std::cmp::Ordering;
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::errors::invalid_parameter;
use pontoon_types::order::compare::{compare_as, is_unordered};
use pontoon_types::registry::EvalContext;
use pontoon_types::{ArrayValue, Datum, PgType, format_type};

use super::numbers::random_up_to;

/// The elements, or the subarrays of the first dimension.
fn slices(array: &ArrayValue) -> Vec<&[Datum]> {
    let length = array
        .dims
        .first()
        .and_then(|(length, _)| usize::try_from(*length).ok());
    let size = array
        .items
        .len()
        .checked_div(length.unwrap_or(0))
        .unwrap_or(0);
    array.items.chunks(size.max(1)).collect()
}

/// An array of the same shape with these slices.
fn rebuilt(array: &ArrayValue, slices: &[&[Datum]], keeps_lower_bound: bool) -> Datum {
    let mut dims = array.dims.clone();
    match (dims.first_mut(), i32::try_from(slices.len())) {
        (Some(first), Ok(length @ 1..)) => {
            *first = (length, if keeps_lower_bound { first.1 } else { 1 })
        }
        _ => dims.clear(),
    }
    Datum::Array(Arc::new(ArrayValue {
        element: array.element,
        dims,
        items: slices.concat(),
    }))
}

fn reverse(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let mut all = slices(a.array(0)?);
    all.reverse();
    Ok(rebuilt(a.array(0)?, &all, true))
}

/// The further arguments are whether the order descends, and whether NULL comes first.
fn sort(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let array = a.array(0)?;
    let is_descending = a.datum(1).as_bool().unwrap_or(false);
    let has_null_first = a.datum(2).as_bool().unwrap_or(is_descending);
    let mut all = slices(array);
    if all.len() > 1 && is_unordered(array.element) {
        let name = format_type(PgType::new(array.element), cx.types());
        let message = format!("could not identify a comparison function for type {name}");
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    let directed = |order: Ordering, is_reversed| if is_reversed { order.reverse() } else { order };
    let of_elements = |(one, other): (&Datum, &Datum)| match (one.is_null(), other.is_null()) {
        (false, false) => directed(compare_as(array.element, one, other), is_descending),
        // Within a subarray, NULL is the greatest value.
        (one, other) => directed(
            one.cmp(&other),
            if array.dims.len() > 1 {
                is_descending
            } else {
                has_null_first
            },
        ),
    };
    all.sort_by(|one, other| {
        let mut orders = one.iter().zip(*other).map(of_elements);
        orders
            .find(|order| order.is_ne())
            .unwrap_or(Ordering::Equal)
    });
    Ok(rebuilt(array, &all, true))
}

/// `array_sample`, and without its count `array_shuffle`.
fn sample(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let mut all = slices(a.array(0)?);
    let count = match a.datum(1).as_i64().map(usize::try_from) {
        None => all.len(),
        Some(Ok(count)) if count <= all.len() => count,
        Some(_) => {
            return Err(invalid_parameter(format!(
                "sample size must be between 0 and {}",
                all.len()
            )));
        }
    };
    for at in 0..count {
        let offset = random_up_to(cx, (all.len() - at - 1) as u64)?;
        all.swap(at, at + usize::try_from(offset).unwrap_or_default());
    }
    all.truncate(count);
    Ok(rebuilt(a.array(0)?, &all, a.len() == 1))
}

pub(super) const SCALARS: &[Scalar] = &[
    ("array_reverse", reverse),
    ("array_sort", sort),
    ("array_sample", sample),
];
