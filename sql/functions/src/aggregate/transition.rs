//! The transition and final functions of PostgreSQL's own aggregates that user-defined aggregates commonly name.
//! The built-in aggregates do not call them.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::body::{Args, DatumResult, Scalar, array_of};
use pontoon_types::errors::wrong_argument;
use pontoon_types::numeric::Numeric;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid};

fn plus(a: i64, b: i64) -> Result<i64, SqlError> {
    a.checked_add(b)
        .ok_or_else(|| SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "bigint out of range"))
}

fn count<const STEP: i64>(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    plus(a.int(0)?, STEP).map(Datum::Int8)
}

/// Adds an integer to a sum, either of which may be NULL.
fn sum(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(match (a.datum(0).as_i64(), a.datum(1).as_i64()) {
        (Some(sum), Some(next)) => Datum::Int8(plus(sum, next)?),
        (sum, next) => sum.or(next).map_or(Datum::Null, Datum::Int8),
    })
}

/// The count and the sum in the state of an average of integers.
fn count_and_sum(a: &[Datum]) -> Result<[i64; 2], SqlError> {
    match a.datum(0).elements() {
        [Datum::Int8(count), Datum::Int8(sum)] => Ok([*count, *sum]),
        _ => Err(wrong_argument("an average's state")),
    }
}

fn integer_accumulate(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let [count, sum] = count_and_sum(a)?;
    Ok(array_of(
        Oid::INT8,
        [plus(count, 1)?, plus(sum, a.int(1)?)?]
            .into_iter()
            .map(Datum::Int8),
    ))
}

fn integer_average(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    match count_and_sum(a)? {
        [0, _] => Ok(Datum::Null),
        [count, sum] => Numeric::from_i64(sum)
            .div(&Numeric::from_i64(count))
            .map(Datum::Numeric),
    }
}

/// The count, the sum and the sum of squared deviations in the state of an average of floats.
fn moments(a: &[Datum]) -> Result<[f64; 3], SqlError> {
    match a.datum(0).elements() {
        [
            Datum::Float8(count),
            Datum::Float8(sum),
            Datum::Float8(squares),
        ] => Ok([*count, *sum, *squares]),
        _ => Err(wrong_argument("an average's state")),
    }
}

/// One step of the algorithm of Youngs and Cramer.
fn float_accumulate(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let ([before, sum, squares], next) = (moments(a)?, a.float(1)?);
    let (count, sum) = (before + 1.0, sum + next);
    let deviation = next * count - sum;
    let squares = match before > 0.0 {
        _ if !next.is_finite() => f64::NAN,
        true => squares + deviation * deviation / (count * before),
        false => squares,
    };
    Ok(array_of(
        Oid::FLOAT8,
        [count, sum, squares].into_iter().map(Datum::Float8),
    ))
}

/// The states of two parts of a group: a count, then the sum and the squared deviations of each variable, and for two
/// variables the sum of the products of their deviations.
fn combined<const LENGTH: usize>(first: &[Datum], second: &[Datum]) -> DatumResult {
    let numbers = |state: &[Datum]| {
        let all = (0..state.len())
            .map(|at| state.float(at))
            .collect::<Result<Vec<_>, _>>()?;
        <[f64; LENGTH]>::try_from(all).map_err(|_| wrong_argument("the state of an aggregate"))
    };
    let (a, b) = (numbers(first)?, numbers(second)?);
    let at = |state: &[f64], index: usize| state.get(index).copied().unwrap_or_default();
    let (m, n) = (at(&a, 0), at(&b, 0));
    let gap = |sum: usize| at(&a, sum) / m - at(&b, sum) / n;
    let value = |index: usize| {
        let gaps = match index {
            2 | 4 if m > 0.0 && n > 0.0 => gap(index - 1) * gap(index - 1),
            5 if m > 0.0 && n > 0.0 => gap(1) * gap(3),
            _ => return at(&a, index) + at(&b, index),
        };
        at(&a, index) + at(&b, index) + m * n * gaps / (m + n)
    };
    Ok(array_of(
        Oid::FLOAT8,
        (0..LENGTH).map(value).map(Datum::Float8),
    ))
}

fn regression_accumulate(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let row = [1.0, a.float(2)?, 0.0, a.float(1)?, 0.0, 0.0].map(Datum::Float8);
    combined::<6>(a.datum(0).elements(), &row)
}

fn float_average(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let [count, sum, _] = moments(a)?;
    Ok(if count == 0.0 {
        Datum::Null
    } else {
        Datum::Float8(sum / count)
    })
}

pub(crate) const SCALARS: &[Scalar] = &[
    ("booland_statefunc", |_, a| {
        Ok(Datum::Bool(a.bool(0)? && a.bool(1)?))
    }),
    ("boolor_statefunc", |_, a| {
        Ok(Datum::Bool(a.bool(0)? || a.bool(1)?))
    }),
    ("int8inc", count::<1>),
    ("int8inc_any", count::<1>),
    ("int8dec", count::<-1>),
    ("int8dec_any", count::<-1>),
    ("int2_sum", sum),
    ("int4_sum", sum),
    ("int2_avg_accum", integer_accumulate),
    ("int4_avg_accum", integer_accumulate),
    ("int8_avg", integer_average),
    ("float4_accum", float_accumulate),
    ("float8_accum", float_accumulate),
    ("float8_avg", float_average),
    ("float8_combine", |_, a| {
        combined::<3>(a.datum(0).elements(), a.datum(1).elements())
    }),
    ("float8_regr_accum", regression_accumulate),
    ("float8_regr_combine", |_, a| {
        combined::<6>(a.datum(0).elements(), a.datum(1).elements())
    }),
];
