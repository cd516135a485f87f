//! Kernels of `numeric`: in 64 bits where a value and its result fit them, and else with all digits.

use arrow::array::{Array, ArrayRef, ArrowPrimitiveType, AsArray};
use arrow::datatypes::{Int16Type, Int32Type, Int64Type};
use pontoon_base::error::SqlError;
use pontoon_base::interrupt::InterruptCounter;
use pontoon_types::arrow::nulls_of;
use pontoon_types::body::Vector;
use pontoon_types::numeric::{Numeric, NumericBuilder, NumericOperand, ShortNumeric};
use pontoon_types::registry::EvalContext;

use super::operands::{Column, column, wrong_type};

/// An operation with all digits counts as this many cheap steps.
const EXACT_STEPS: usize = 256;

fn arithmetic(
    columns: &[ArrayRef],
    rows: usize,
    short: impl Fn(ShortNumeric, ShortNumeric) -> Option<ShortNumeric>,
    exact: fn(&Numeric, &Numeric) -> Result<Numeric, SqlError>,
) -> Column {
    let [a, b] = columns else {
        return Err(wrong_type());
    };
    let operand = |column| {
        AsArray::as_binary_view_opt(column)
            .map(NumericOperand::new)
            .ok_or_else(wrong_type)
    };
    let (left, right) = (operand(a)?, operand(b)?);
    let (mut built, mut steps) = (NumericBuilder::new(rows), InterruptCounter::default());
    for row in 0..rows {
        if let (Some(x), Some(y)) = (left.short(row), right.short(row))
            && let Some(value) = short(x, y)
        {
            built.push_short(value);
        } else {
            steps.steps(EXACT_STEPS)?;
            built.push(
                left.value(row)
                    .zip(right.value(row))
                    .map(|(x, y)| exact(&x, &y))
                    .transpose()?
                    .as_ref(),
            )?;
        }
    }
    built.finish_with(nulls_of([a, b], rows).as_ref()).map(Some)
}

fn from_integers<T: ArrowPrimitiveType<Native: Into<i64>>>(
    _: &dyn EvalContext,
    c: &[ArrayRef],
    _: usize,
) -> Column {
    let integers = column::<T>(c, 0)?;
    let mut built = NumericBuilder::new(integers.len());
    integers
        .values()
        .iter()
        .for_each(|value| built.push_short(ShortNumeric::integer((*value).into())));
    built.finish_with(integers.nulls()).map(Some)
}

pub(super) const VECTORS: &[Vector] = &[
    ("numeric_add", |_, c, rows| {
        arithmetic(c, rows, ShortNumeric::checked_add, Numeric::add)
    }),
    ("numeric_sub", |_, c, rows| {
        arithmetic(c, rows, ShortNumeric::checked_sub, Numeric::sub)
    }),
    ("numeric_mul", |_, c, rows| {
        arithmetic(c, rows, ShortNumeric::checked_mul, Numeric::mul)
    }),
    ("int2_numeric", from_integers::<Int16Type>),
    ("int4_numeric", from_integers::<Int32Type>),
    ("int8_numeric", from_integers::<Int64Type>),
];
