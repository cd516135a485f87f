//! generate_series.

use std::cmp::Ordering;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::memory_limit;
use pontoon_types::body::{Args, SetReturning};
use pontoon_types::datetime::{INFINITY, NEG_INFINITY, arith};
use pontoon_types::datum::{Datum, Interval};
use pontoon_types::numeric::Numeric;
use pontoon_types::registry::EvalContext;

type Rows = Result<Vec<Vec<Datum>>, SqlError>;

fn invalid(message: &'static str) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

fn integers(cx: &dyn EvalContext, a: &[Datum], make: fn(i64) -> Datum) -> Rows {
    if a.iter().any(Datum::is_null) {
        return Ok(Vec::new());
    }
    let (start, stop) = (a.int(0)?, a.int(1)?);
    let step = if a.len() > 2 { a.int(2)? } else { 1 };
    if step == 0 {
        return Err(invalid("step size cannot equal zero"));
    }
    let mut out = Vec::new();
    let mut at = Some(start);
    while let Some(v) = at {
        if (step > 0 && v > stop) || (step < 0 && v < stop) {
            break;
        }
        if out.len() % 4096 == 0 {
            cx.check_cancelled()?;
        }
        memory_limit::push_row(&mut out, vec![make(v)])?;
        at = v.checked_add(step);
    }
    Ok(out)
}

fn int4(cx: &dyn EvalContext, a: &[Datum]) -> Rows {
    integers(cx, a, |v| Datum::Int4(v as i32))
}
fn int8(cx: &dyn EvalContext, a: &[Datum]) -> Rows {
    integers(cx, a, Datum::Int8)
}

fn numeric(cx: &dyn EvalContext, a: &[Datum]) -> Rows {
    if a.iter().any(Datum::is_null) {
        return Ok(Vec::new());
    }
    let (start, stop) = (a.numeric(0)?, a.numeric(1)?);
    let step = if a.len() > 2 {
        a.numeric(2)?
    } else {
        Numeric::new(1, 0)
    };
    let finite = |v: &Numeric, what: &str| {
        if v.is_finite() {
            return Ok(());
        }
        let kind = if v.is_nan() { "NaN" } else { "infinity" };
        Err(SqlError::new(
            SqlState::INVALID_PARAMETER_VALUE,
            format!("{what} cannot be {kind}"),
        ))
    };
    finite(&start, "start value")?;
    finite(&stop, "stop value")?;
    finite(&step, "step size")?;
    if step.is_zero() {
        return Err(invalid("step size cannot equal zero"));
    }
    let past_stop = if step.signum() > 0 {
        Ordering::Greater
    } else {
        Ordering::Less
    };
    let mut out = Vec::new();
    let mut at = start;
    while at.cmp(&stop) != past_stop {
        if out.len() % 4096 == 0 {
            cx.check_cancelled()?;
        }
        let value = Datum::Numeric(at.clone());
        let value_bytes = value.memory();
        memory_limit::push(&mut out, vec![value], value_bytes)?;
        at = at.add(&step)?;
    }
    Ok(out)
}

fn timestamp_series(
    cx: &dyn EvalContext,
    a: &[Datum],
    make: fn(i64) -> Datum,
    add: &dyn Fn(i64, Interval) -> Result<i64, SqlError>,
) -> Rows {
    if a.iter().any(Datum::is_null) {
        return Ok(Vec::new());
    }
    let (start, stop, step) = (a.temporal(0)?, a.temporal(1)?, a.interval(2)?);
    let sign = step.total_micros().cmp(&0);
    if sign.is_eq() {
        return Err(invalid("step size cannot equal zero"));
    }
    if start == INFINITY || start == NEG_INFINITY {
        return Ok(Vec::new());
    }
    let mut out = Vec::new();
    let mut at = start;
    while (sign.is_gt() && at <= stop) || (sign.is_lt() && at >= stop) {
        if out.len() % 4096 == 0 {
            cx.check_cancelled()?;
        }
        memory_limit::push_row(&mut out, vec![make(at)])?;
        at = add(at, step)?;
    }
    Ok(out)
}

fn timestamp(cx: &dyn EvalContext, a: &[Datum]) -> Rows {
    timestamp_series(cx, a, Datum::Timestamp, &arith::add_interval)
}
fn timestamptz(cx: &dyn EvalContext, a: &[Datum]) -> Rows {
    let zone = crate::datetime::functions::zone_argument(cx, a, 3)?;
    timestamp_series(cx, a, Datum::Timestamptz, &|t, step| {
        arith::add_interval_tz(t, step, zone)
    })
}

/// Set-returning functions: `prosrc`, implementation, and named result columns (none here).
pub(crate) const SET_FUNCTIONS: &[SetReturning] = &[
    ("generate_series_int4", int4, &[]),
    ("generate_series_step_int4", int4, &[]),
    ("generate_series_int8", int8, &[]),
    ("generate_series_step_int8", int8, &[]),
    ("generate_series_numeric", numeric, &[]),
    ("generate_series_step_numeric", numeric, &[]),
    ("generate_series_timestamp", timestamp, &[]),
    ("generate_series_timestamptz", timestamptz, &[]),
];
