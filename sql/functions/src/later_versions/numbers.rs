//! Random numbers in a range or by a distribution, the error and gamma functions, checksums, and other bases.

use num_bigint::{BigInt, Sign};
use pontoon_base::error::SqlError;
use pontoon_types::Datum;
use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::errors::{float_overflow, float_underflow, invalid_parameter, wrong_argument};
use pontoon_types::numeric::Numeric;
use pontoon_types::registry::EvalContext;

/// A number from 0 to `last`, each equally likely.
pub(super) fn random_up_to(cx: &dyn EvalContext, last: u64) -> Result<u64, SqlError> {
    let session = cx.session()?;
    loop {
        match session.random_u64().unbounded_shr(last.leading_zeros()) {
            drawn if drawn <= last => return Ok(drawn),
            _ => {}
        }
    }
}

fn inverted_bounds() -> SqlError {
    invalid_parameter("lower bound must be less than or equal to upper bound")
}

fn random_integer(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (low, high) = (a.int(0)?, a.int(1)?);
    if low > high {
        return Err(inverted_bounds());
    }
    let drawn = low.wrapping_add_unsigned(random_up_to(cx, high.abs_diff(low))?);
    Ok(match (a.datum(0), i32::try_from(drawn)) {
        (Datum::Int4(_), Ok(drawn)) => Datum::Int4(drawn),
        _ => Datum::Int8(drawn),
    })
}

fn random_numeric(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (low, high) = (a.numeric(0)?, a.numeric(1)?);
    for (name, bound) in [("lower", &low), ("upper", &high)] {
        if !bound.is_finite() {
            let value = if bound.is_nan() { "NaN" } else { "infinity" };
            return Err(invalid_parameter(format!("{name} bound cannot be {value}")));
        }
    }
    let scale = low.scale().max(high.scale());
    let low = low.rescale(scale).unscaled();
    let last = high.rescale(scale).unscaled() - &low;
    if last.sign() == Sign::Minus {
        return Err(inverted_bounds());
    }
    let (session, words) = (cx.session()?, last.bits().div_ceil(64));
    loop {
        let bytes = Vec::from_iter((0..words).flat_map(|_| session.random_u64().to_le_bytes()));
        let drawn = BigInt::from_bytes_le(Sign::Plus, &bytes) >> (words * 64 - last.bits());
        if drawn <= last {
            return Ok(Datum::Numeric(Numeric::from_big(low + drawn, scale)));
        }
    }
}

/// By the method of Box and Muller.
fn random_normal(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let session = cx.session()?;
    let [radius, turn] =
        [(); 2].map(|()| 1.0 - (session.random_u64() >> 12) as f64 / (1_u64 << 52) as f64);
    let standard = (-2.0 * radius.ln()).sqrt() * (std::f64::consts::TAU * turn).sin();
    Ok(Datum::Float8(
        a.float(0).unwrap_or(0.0) + a.float(1).unwrap_or(1.0) * standard,
    ))
}

fn gamma(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let x = a.float(0)?;
    match libm::tgamma(x) {
        _ if x.is_nan() || x == f64::INFINITY => Ok(Datum::Float8(x)),
        0.0 => Err(float_underflow()),
        value if value.is_finite() => Ok(Datum::Float8(value)),
        _ => Err(float_overflow()),
    }
}

fn log_gamma(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    match libm::lgamma(a.float(0)?) {
        value if value.is_infinite() && a.float(0)?.is_finite() => Err(float_overflow()),
        value => Ok(Datum::Float8(value)),
    }
}

/// The two's complement of an integer.
fn bits(a: &[Datum]) -> Result<u64, SqlError> {
    match a.datum(0) {
        Datum::Int4(value) => Ok(value.cast_unsigned().into()),
        Datum::Int8(value) => Ok(value.cast_unsigned()),
        _ => Err(wrong_argument("to_bin")),
    }
}

fn crc32(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let mut sum = flate2::Crc::new();
    sum.update(a.bytes(0)?);
    Ok(Datum::Int8(sum.sum().into()))
}

pub(super) const SCALARS: &[Scalar] = &[
    ("random_integer", random_integer),
    ("numeric_random", random_numeric),
    ("drandom_normal", random_normal),
    ("derf", |_, a| Ok(Datum::Float8(libm::erf(a.float(0)?)))),
    ("derfc", |_, a| Ok(Datum::Float8(libm::erfc(a.float(0)?)))),
    ("dgamma", gamma),
    ("dlgamma", log_gamma),
    ("to_bin", |_, a| Ok(Datum::text(format!("{:b}", bits(a)?)))),
    ("to_oct", |_, a| Ok(Datum::text(format!("{:o}", bits(a)?)))),
    ("crc32_bytea", crc32),
    ("crc32c_bytea", |_, a| {
        Ok(Datum::Int8(crc32c::crc32c(a.bytes(0)?).into()))
    }),
    ("bytea_reverse", |_, a| {
        Ok(Datum::Bytea(a.bytes(0)?.iter().rev().copied().collect()))
    }),
];
