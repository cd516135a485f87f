//! The arguments of a kernel, and the loops over those of fixed width. A column of one row stands for all rows.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, ArrowPrimitiveType, AsArray, PrimitiveArray, StringArray};
use pontoon_base::error::SqlError;

/// The result of a kernel; `None` if it declines.
pub(super) type Column = Result<Option<ArrayRef>, SqlError>;

pub(super) fn wrong_type() -> SqlError {
    SqlError::internal("a kernel got a column of another type")
}

pub(super) fn column<T: ArrowPrimitiveType>(
    columns: &[ArrayRef],
    i: usize,
) -> Result<&PrimitiveArray<T>, SqlError> {
    columns
        .get(i)
        .and_then(|c| c.as_primitive_opt::<T>())
        .ok_or_else(wrong_type)
}

pub(super) fn strings(columns: &[ArrayRef], i: usize) -> Result<&StringArray, SqlError> {
    columns
        .get(i)
        .and_then(|c| c.as_string_opt::<i32>())
        .ok_or_else(wrong_type)
}

/// The text that an argument has for all rows, if it has one.
pub(super) fn constant_text(columns: &[ArrayRef], i: usize) -> Option<&str> {
    let texts = columns.get(i)?.as_string_opt::<i32>()?;
    (texts.len() == 1 && texts.is_valid(0)).then(|| texts.value(0))
}

/// Applies a function to the rows where neither side is NULL.
pub(super) fn binary<A, B, R>(
    a: &PrimitiveArray<A>,
    b: &PrimitiveArray<B>,
    rows: usize,
    f: impl Fn(A::Native, B::Native) -> Result<R::Native, SqlError>,
) -> Column
where
    A: ArrowPrimitiveType,
    B: ArrowPrimitiveType,
    R: ArrowPrimitiveType,
{
    let mask = |len: usize| if len == 1 { 0 } else { usize::MAX };
    let (of_a, of_b, nulls) = (
        mask(a.len()),
        mask(b.len()),
        pontoon_types::arrow::nulls_of([a, b], rows),
    );
    let (a, b, mut values) = (&a.values()[..], &b.values()[..], Vec::with_capacity(rows));
    for row in 0..rows {
        values.push(match (a.get(row & of_a), b.get(row & of_b)) {
            (Some(x), Some(y)) if nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row)) => {
                f(*x, *y)?
            }
            _ => R::Native::default(),
        });
    }
    Ok(Some(Arc::new(PrimitiveArray::<R>::new(
        values.into(),
        nulls,
    ))))
}

/// Applies a function to the values that are not NULL.
pub(super) fn unary<A: ArrowPrimitiveType, R: ArrowPrimitiveType>(
    a: &PrimitiveArray<A>,
    f: impl Fn(A::Native) -> Result<R::Native, SqlError>,
) -> Column {
    Ok(Some(Arc::new(a.try_unary::<_, R, _>(f)?)))
}
