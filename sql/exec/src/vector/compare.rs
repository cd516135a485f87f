//! Kernels of comparisons and of IN lists. An operand of one row stands for all rows.

use std::collections::HashSet;
use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, AsArray, BinaryViewArray, BooleanArray, Datum, Int64Array, Scalar,
};
use arrow::buffer::{BooleanBuffer, NullBuffer};
use arrow::compute::kernels::{boolean, cmp};
use arrow::datatypes::{DataType, Date32Type, Int64Type, TimestampMicrosecondType};
use arrow::error::ArrowError;
use datafusion::common::hash_utils::RandomState;
use pontoon_base::error::SqlError;
use pontoon_plan::eval::satisfies;
use pontoon_types::Oid;
use pontoon_types::arrow::{arrow_type, nulls_of};
use pontoon_types::datetime::{DATE_INFINITY, DATE_NEG_INFINITY, DAY, INFINITY, NEG_INFINITY};
use pontoon_types::numeric::{NumericOperand, ShortNumeric};
use pontoon_types::order::sort_key;
use pontoon_types::registry::Comparison;

use super::form::{Form, canonical_floats, is_integer};
use crate::error::from_arrow;

/// A list up to this length is compared item by item.
const COMPARED_ITEMS_MAX: usize = 16;
/// A search is faster from this length on, but is prepared for each batch.
const SEARCHED_ITEMS: std::ops::RangeInclusive<usize> = 5..=LIST_ITEMS_MAX;
/// A longer list is searched row by row, in the interpreter's hash set.
pub(super) const LIST_ITEMS_MAX: usize = 4_096;

/// Whether [`compared`] takes values of these types.
pub(super) fn have_kernel(a: Oid, b: Oid) -> bool {
    let is_native = |oid| oid == Oid::NUMERIC || !sort_key::needs_key(oid);
    match (a, b) {
        (Oid::DATE, Oid::TIMESTAMP) | (Oid::TIMESTAMP, Oid::DATE) => true,
        // These depend on the time zone.
        (Oid::TIMESTAMP, Oid::TIMESTAMPTZ) | (Oid::TIMESTAMPTZ, Oid::TIMESTAMP) => false,
        _ => {
            (is_integer(a) && is_integer(b))
                || (arrow_type(a) == arrow_type(b) && is_native(a) && is_native(b))
        }
    }
}

/// Compares the values of `rows` rows. At least one side has them all.
pub(super) fn compared(
    comparison: Comparison,
    left: &ArrayRef,
    right: &ArrayRef,
    rows: usize,
) -> Result<BooleanArray, SqlError> {
    if let (Some(a), Some(b)) = (left.as_binary_view_opt(), right.as_binary_view_opt()) {
        let truths = of_one_scale(comparison, a, b).unwrap_or_else(|| {
            numerics(
                comparison,
                NumericOperand::new(a),
                NumericOperand::new(b),
                rows,
            )
        });
        return Ok(BooleanArray::new(truths, nulls_of([left, right], rows)));
    }
    let [left, right] = with_common_type([left, right])?;
    let kernel = kernel_for(comparison);
    let done = match (left.len() == rows, right.len() == rows) {
        (false, _) => kernel(&Scalar::new(left), &right),
        (_, false) => kernel(&left, &Scalar::new(right)),
        _ => kernel(&left, &right),
    };
    done.map_err(from_arrow)
}

/// Compares short numerics that all have one scale with a constant, as integers; `None` for other operands.
fn of_one_scale(
    comparison: Comparison,
    values: &BinaryViewArray,
    constant: &BinaryViewArray,
) -> Option<BooleanBuffer> {
    let (&[constant], views) = (constant.views().as_ref(), values.views()) else {
        return None;
    };
    let (constant, scale) = (
        ShortNumeric::of_view(constant)?,
        views
            .iter()
            .find_map(|view| ShortNumeric::of_view(*view))?
            .scale,
    );
    let bound = constant
        .unscaled
        .checked_mul(10_i64.checked_pow(scale.checked_sub(constant.scale)?.into())?)?;
    let (mut unscaled, mut others) = (Vec::with_capacity(views.len()), 0);
    unscaled.extend(views.iter().map(|view| {
        let short = ShortNumeric::of_view(*view).filter(|short| short.scale == scale);
        // No value has an empty view, so that is a NULL.
        others += usize::from(short.is_none() && *view != 0);
        short.map_or(0, |short| short.unscaled)
    }));
    let truths = (others == 0).then(|| {
        kernel_for(comparison)(&Int64Array::from(unscaled), &Int64Array::new_scalar(bound))
    })?;
    Some(truths.ok()?.into_parts().0)
}

fn kernel_for(
    comparison: Comparison,
) -> fn(&dyn Datum, &dyn Datum) -> Result<BooleanArray, ArrowError> {
    match comparison {
        Comparison::Eq => cmp::eq,
        Comparison::Ne => cmp::neq,
        Comparison::Lt => cmp::lt,
        Comparison::Le => cmp::lt_eq,
        Comparison::Gt => cmp::gt,
        Comparison::Ge => cmp::gt_eq,
    }
}

fn numerics(
    comparison: Comparison,
    left: NumericOperand<'_>,
    right: NumericOperand<'_>,
    rows: usize,
) -> BooleanBuffer {
    use std::cmp::Ordering::{Equal, Greater, Less};
    let [if_less, if_equal, if_greater] =
        [Less, Equal, Greater].map(|order| satisfies(comparison, order));
    BooleanBuffer::collect_bool(rows, |row| {
        let short = left
            .short(row)
            .zip(right.short(row))
            .and_then(|(a, b)| a.checked_cmp(b));
        let order = short.unwrap_or_else(|| left.value(row).cmp(&right.value(row)));
        (order.is_lt() & if_less) | (order.is_eq() & if_equal) | (order.is_gt() & if_greater)
    })
}

fn with_common_type(sides: [&ArrayRef; 2]) -> Result<[ArrayRef; 2], SqlError> {
    let [left, right] = sides;
    if left.data_type() == right.data_type() {
        return Ok(sides.map(canonical_floats));
    }
    let widened = |side: &ArrayRef| match side.data_type() {
        DataType::Date32 => Ok(Arc::new(
            side.as_primitive::<Date32Type>()
                .unary::<_, TimestampMicrosecondType>(start_of_day),
        ) as _),
        DataType::Timestamp(..) => Ok(Arc::clone(side)),
        _ => Form::Widened.apply(Arc::clone(side), Oid::INT8),
    };
    // A constant takes the type of the column if it can, which saves converting that.
    if let Some(narrowed) = exactly_as(right, left.data_type()) {
        return Ok([Arc::clone(left), narrowed]);
    }
    Ok([widened(left)?, widened(right)?])
}

/// A single value in another type, if that has it.
pub(super) fn exactly_as(value: &ArrayRef, ty: &DataType) -> Option<ArrayRef> {
    if value.len() != 1 {
        return None;
    }
    let converted = match value.as_primitive_opt::<TimestampMicrosecondType>() {
        Some(times) => Arc::new(times.unary_opt::<_, Date32Type>(|micros| {
            i32::try_from(micros / DAY)
                .ok()
                .filter(|days| start_of_day(*days) == micros)
        })),
        None => arrow::compute::cast(value, ty)
            .ok()
            .filter(|_| ty.is_integer())?,
    };
    converted.is_valid(0).then_some(converted)
}

/// A date beyond the timestamps lies between the last of them and infinity.
fn start_of_day(days: i32) -> i64 {
    match days {
        DATE_INFINITY => INFINITY,
        DATE_NEG_INFINITY => NEG_INFINITY,
        _ => i64::from(days)
            .saturating_mul(DAY)
            .clamp(NEG_INFINITY + 1, INFINITY - 1),
    }
}

/// `values comparison ANY (items)`, or ALL; `None` if the list is too long for it.
pub(super) fn compared_with_list(
    comparison: Comparison,
    values: &ArrayRef,
    items: &ArrayRef,
    all: bool,
) -> Result<Option<BooleanArray>, SqlError> {
    if matches!(
        (comparison, all),
        (Comparison::Eq, false) | (Comparison::Ne, true)
    ) && SEARCHED_ITEMS.contains(&items.len())
        && let Some(found) = search(values, items)?
    {
        // With a NULL among the items, a value that is not found gives NULL.
        let nulls = NullBuffer::union(
            values.nulls(),
            (items.null_count() > 0)
                .then(|| NullBuffer::new(found.clone()))
                .as_ref(),
        );
        return Ok(Some(BooleanArray::new(
            if all { !&found } else { found },
            nulls,
        )));
    }
    if items.len() > COMPARED_ITEMS_MAX {
        return Ok(None);
    }
    let (rows, join) = (
        values.len(),
        if all {
            boolean::and_kleene
        } else {
            boolean::or_kleene
        },
    );
    let mut result = BooleanArray::new(
        if all {
            BooleanBuffer::new_set(rows)
        } else {
            BooleanBuffer::new_unset(rows)
        },
        None,
    );
    for at in 0..items.len() {
        result = join(
            &result,
            &compared(comparison, values, &items.slice(at, 1), rows)?,
        )
        .map_err(from_arrow)?;
    }
    Ok(Some(result))
}

/// Whether each integer or text is among the items; `None` for other types.
fn search(values: &ArrayRef, items: &ArrayRef) -> Result<Option<BooleanBuffer>, SqlError> {
    if let (Some(texts), Some(items)) =
        (values.as_string_opt::<i32>(), items.as_string_opt::<i32>())
    {
        let items: HashSet<&str, RandomState> = items.iter().flatten().collect();
        return Ok(Some(BooleanBuffer::collect_bool(texts.len(), |row| {
            items.contains(texts.value(row))
        })));
    }
    if !values.data_type().is_signed_integer() {
        return Ok(None);
    }
    let widened = |integers| Form::Widened.apply(Arc::clone(integers), Oid::INT8);
    let items: HashSet<i64, RandomState> = widened(items)?
        .as_primitive::<Int64Type>()
        .iter()
        .flatten()
        .collect();
    Ok(Some(
        widened(values)?
            .as_primitive::<Int64Type>()
            .values()
            .iter()
            .map(|value| items.contains(value))
            .collect(),
    ))
}
