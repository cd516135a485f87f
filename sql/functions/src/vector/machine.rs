//! Kernels of integers and floats: arithmetic and casts.
//!
//! Digits in a kernel's name are the byte widths of its operands: `add48` adds an int4 and an int8.

use arrow::array::ArrayRef;
use arrow::datatypes::{Float32Type, Float64Type, Int16Type, Int32Type, Int64Type};
use pontoon_base::error::SqlError;
use pontoon_types::body::Vector;
use pontoon_types::errors::{division_by_zero, float_overflow, float_underflow, out_of_range};
use pontoon_types::registry::EvalContext;

use super::operands::{Column, binary, column, unary};

macro_rules! integers {
    ($($name:ident $a:ty, $b:ty => $r:ty, $n:ty, $method:ident, $what:literal;)*) => {$(
        fn $name(_: &dyn EvalContext, c: &[ArrayRef], rows: usize) -> Column {
            binary::<$a, $b, $r>(column(c, 0)?, column(c, 1)?, rows, |x, y| {
                <$n>::from(x).$method(<$n>::from(y)).ok_or_else(|| out_of_range($what))
            })
        }
    )*};
}

integers! {
    add22 Int16Type, Int16Type => Int16Type, i16, checked_add, "smallint";
    sub22 Int16Type, Int16Type => Int16Type, i16, checked_sub, "smallint";
    mul22 Int16Type, Int16Type => Int16Type, i16, checked_mul, "smallint";
    add44 Int32Type, Int32Type => Int32Type, i32, checked_add, "integer";
    sub44 Int32Type, Int32Type => Int32Type, i32, checked_sub, "integer";
    mul44 Int32Type, Int32Type => Int32Type, i32, checked_mul, "integer";
    add88 Int64Type, Int64Type => Int64Type, i64, checked_add, "bigint";
    sub88 Int64Type, Int64Type => Int64Type, i64, checked_sub, "bigint";
    mul88 Int64Type, Int64Type => Int64Type, i64, checked_mul, "bigint";
    add48 Int32Type, Int64Type => Int64Type, i64, checked_add, "bigint";
    sub48 Int32Type, Int64Type => Int64Type, i64, checked_sub, "bigint";
    mul48 Int32Type, Int64Type => Int64Type, i64, checked_mul, "bigint";
    add84 Int64Type, Int32Type => Int64Type, i64, checked_add, "bigint";
    sub84 Int64Type, Int32Type => Int64Type, i64, checked_sub, "bigint";
    mul84 Int64Type, Int32Type => Int64Type, i64, checked_mul, "bigint";
}

macro_rules! divisions {
    ($($div:ident $rem:ident $t:ty, $what:literal;)*) => {$(
        fn $div(_: &dyn EvalContext, c: &[ArrayRef], rows: usize) -> Column {
            binary::<$t, $t, $t>(column(c, 0)?, column(c, 1)?, rows, |x, y| {
                if y == 0 {
                    return Err(division_by_zero());
                }
                x.checked_div(y).ok_or_else(|| out_of_range($what))
            })
        }
        fn $rem(_: &dyn EvalContext, c: &[ArrayRef], rows: usize) -> Column {
            binary::<$t, $t, $t>(column(c, 0)?, column(c, 1)?, rows, |x, y| {
                if y == 0 { Err(division_by_zero()) } else { Ok(x.checked_rem(y).unwrap_or(0)) }
            })
        }
    )*};
}

divisions! {
    div44 rem44 Int32Type, "integer";
    div88 rem88 Int64Type, "bigint";
}

/// Rejects an infinite result unless an operand was infinite.
fn check_overflow(v: f64, a: f64, b: f64) -> Result<f64, SqlError> {
    if v.is_infinite() && !a.is_infinite() && !b.is_infinite() {
        Err(float_overflow())
    } else {
        Ok(v)
    }
}

fn float_kernel(
    c: &[ArrayRef],
    rows: usize,
    f: impl Fn(f64, f64) -> Result<f64, SqlError>,
) -> Column {
    binary::<Float64Type, Float64Type, Float64Type>(column(c, 0)?, column(c, 1)?, rows, f)
}

fn float_add(_: &dyn EvalContext, c: &[ArrayRef], rows: usize) -> Column {
    float_kernel(c, rows, |a, b| check_overflow(a + b, a, b))
}
fn float_sub(_: &dyn EvalContext, c: &[ArrayRef], rows: usize) -> Column {
    float_kernel(c, rows, |a, b| check_overflow(a - b, a, b))
}
fn float_mul(_: &dyn EvalContext, c: &[ArrayRef], rows: usize) -> Column {
    float_kernel(c, rows, |a, b| {
        let v = a * b;
        if v == 0.0 && a != 0.0 && b != 0.0 {
            return Err(float_underflow());
        }
        check_overflow(v, a, b)
    })
}
fn float_div(_: &dyn EvalContext, c: &[ArrayRef], rows: usize) -> Column {
    float_kernel(c, rows, |a, b| {
        if b == 0.0 && !a.is_nan() {
            return Err(division_by_zero());
        }
        let v = a / b;
        if v == 0.0 && a != 0.0 && !b.is_infinite() {
            return Err(float_underflow());
        }
        check_overflow(v, a, b)
    })
}

fn int8_int4(_: &dyn EvalContext, c: &[ArrayRef], _: usize) -> Column {
    unary::<Int64Type, Int32Type>(column(c, 0)?, |v| {
        i32::try_from(v).map_err(|_| out_of_range("integer"))
    })
}
fn int4_int8(_: &dyn EvalContext, c: &[ArrayRef], _: usize) -> Column {
    unary::<Int32Type, Int64Type>(column(c, 0)?, |v| Ok(i64::from(v)))
}
fn int4_float8(_: &dyn EvalContext, c: &[ArrayRef], _: usize) -> Column {
    unary::<Int32Type, Float64Type>(column(c, 0)?, |v| Ok(f64::from(v)))
}
fn int8_float8(_: &dyn EvalContext, c: &[ArrayRef], _: usize) -> Column {
    unary::<Int64Type, Float64Type>(column(c, 0)?, |v| Ok(v as f64))
}
fn float4_float8(_: &dyn EvalContext, c: &[ArrayRef], _: usize) -> Column {
    unary::<Float32Type, Float64Type>(column(c, 0)?, |v| Ok(f64::from(v)))
}
fn abs4(_: &dyn EvalContext, c: &[ArrayRef], _: usize) -> Column {
    unary::<Int32Type, Int32Type>(column(c, 0)?, |v| {
        v.checked_abs().ok_or_else(|| out_of_range("integer"))
    })
}
fn abs8(_: &dyn EvalContext, c: &[ArrayRef], _: usize) -> Column {
    unary::<Int64Type, Int64Type>(column(c, 0)?, |v| {
        v.checked_abs().ok_or_else(|| out_of_range("bigint"))
    })
}
fn neg4(_: &dyn EvalContext, c: &[ArrayRef], _: usize) -> Column {
    unary::<Int32Type, Int32Type>(column(c, 0)?, |v| {
        v.checked_neg().ok_or_else(|| out_of_range("integer"))
    })
}

pub(super) const VECTORS: &[Vector] = &[
    ("int2pl", add22),
    ("int2mi", sub22),
    ("int2mul", mul22),
    ("int4pl", add44),
    ("int4mi", sub44),
    ("int4mul", mul44),
    ("int4div", div44),
    ("int4mod", rem44),
    ("int8pl", add88),
    ("int8mi", sub88),
    ("int8mul", mul88),
    ("int8div", div88),
    ("int8mod", rem88),
    ("int48pl", add48),
    ("int48mi", sub48),
    ("int48mul", mul48),
    ("int84pl", add84),
    ("int84mi", sub84),
    ("int84mul", mul84),
    ("float8pl", float_add),
    ("float8mi", float_sub),
    ("float8mul", float_mul),
    ("float8div", float_div),
    ("int84", int8_int4),
    ("int48", int4_int8),
    ("i4tod", int4_float8),
    ("i8tod", int8_float8),
    ("ftod", float4_float8),
    ("int4abs", abs4),
    ("int8abs", abs8),
    ("int4um", neg4),
];
