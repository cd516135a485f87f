//! RANGE window frames: tests whether a value is within an offset of another.
//!
//! PostgreSQL has an `in_range` support function for each pair of types. Like those, this module computes
//! the bound as `+` and `-` do, except that integers do not overflow, times do not wrap around midnight, and
//! NaN is greater than any other value.

use std::cmp::Ordering;

use pontoon_base::error::{SqlError, SqlState};

use super::compare::compare;
use crate::datetime::arith;
use crate::datum::Datum;
use crate::errors::wrong_argument;
use crate::numeric::Numeric;
use crate::registry::EvalContext;

/// The direction of the offset and of the comparison.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Edge {
    /// The offset is subtracted rather than added.
    pub subtract: bool,
    /// Compares with `<=` rather than `>=`.
    pub less: bool,
}

impl Edge {
    fn holds(self, ordering: Ordering) -> bool {
        if self.less {
            ordering.is_le()
        } else {
            ordering.is_ge()
        }
    }
}

fn invalid_size() -> SqlError {
    SqlError::new(
        SqlState::INVALID_PRECEDING_OR_FOLLOWING_SIZE,
        "invalid preceding or following size in window function",
    )
}

/// Refuses offsets that are negative or NaN (`22013`).
pub fn check_offset(offset: &Datum) -> Result<(), SqlError> {
    let valid = match offset {
        Datum::Float4(v) => *v >= 0.0,
        Datum::Float8(v) => *v >= 0.0,
        Datum::Numeric(v) => !v.is_nan() && v.signum() >= 0,
        Datum::Interval(v) => v.total_micros() >= 0,
        other => other.as_i64().is_none_or(|v| v >= 0),
    };
    if valid { Ok(()) } else { Err(invalid_size()) }
}

/// Compares `value` with `base` plus or minus `offset`, as `edge` specifies. No argument is NULL, and
/// `offset` has passed [`check_offset`].
pub fn in_range(
    value: &Datum,
    base: &Datum,
    offset: &Datum,
    edge: Edge,
    cx: &dyn EvalContext,
) -> Result<bool, SqlError> {
    let ordering = match (value, base, offset) {
        (Datum::Float4(_) | Datum::Float8(_), _, _) => {
            return floats(float(value)?, float(base)?, float(offset)?, edge);
        }
        (Datum::Numeric(v), Datum::Numeric(b), Datum::Numeric(o)) => {
            return numerics(v, b, o, edge);
        }
        (_, _, Datum::Interval(span)) => {
            // times do not wrap around midnight and ignore the days of the offset
            if matches!(base, Datum::Time(_) | Datum::TimeTz(..)) && span.micros < 0 {
                return Err(invalid_size());
            }
            let span = if edge.subtract {
                arith::neg(*span)?
            } else {
                *span
            };
            let moved = |from: i64| match base {
                Datum::Timestamptz(_) => arith::add_interval_tz(from, span, cx.time_zone()),
                _ => arith::add_interval(from, span),
            };
            match (value, base) {
                (Datum::Date(v), Datum::Date(b)) => {
                    let midnight = arith::date_micros;
                    midnight(*v)?.cmp(&moved(midnight(*b)?)?)
                }
                (Datum::Timestamp(v), Datum::Timestamp(b))
                | (Datum::Timestamptz(v), Datum::Timestamptz(b)) => v.cmp(&moved(*b)?),
                (Datum::Time(v), Datum::Time(b)) => v.cmp(&b.saturating_add(span.micros)),
                (Datum::TimeTz(..), Datum::TimeTz(b, zone)) => {
                    compare(value, &Datum::TimeTz(b.saturating_add(span.micros), *zone))
                }
                (Datum::Interval(v), Datum::Interval(b)) => {
                    v.total_micros().cmp(&arith::add(*b, span)?.total_micros())
                }
                _ => return Err(unsupported()),
            }
        }
        _ => match (value.as_i64(), base.as_i64(), offset.as_i64()) {
            (Some(v), Some(b), Some(o)) => {
                let o = if edge.subtract {
                    -i128::from(o)
                } else {
                    i128::from(o)
                };
                i128::from(v).cmp(&(i128::from(b) + o))
            }
            _ => return Err(unsupported()),
        },
    };
    Ok(edge.holds(ordering))
}

fn unsupported() -> SqlError {
    SqlError::unsupported("RANGE with offset PRECEDING/FOLLOWING for these types")
}

fn float(value: &Datum) -> Result<f64, SqlError> {
    match value {
        Datum::Float4(v) => Ok(f64::from(*v)),
        Datum::Float8(v) => Ok(*v),
        _ => Err(wrong_argument("in_range")),
    }
}

/// NaN is the greatest value for any offset. If an infinite offset cancels an infinite base, every value is
/// in range.
fn floats(value: f64, base: f64, offset: f64, edge: Edge) -> Result<bool, SqlError> {
    if value.is_nan() || base.is_nan() {
        return Ok(edge.holds(super::compare::float(value, base)));
    }
    let sum = if edge.subtract {
        base - offset
    } else {
        base + offset
    };
    Ok(sum.is_nan() || edge.holds(super::compare::float(value, sum)))
}

/// Like `floats`, for numerics.
fn numerics(
    value: &Numeric,
    base: &Numeric,
    offset: &Numeric,
    edge: Edge,
) -> Result<bool, SqlError> {
    if value.is_nan() || base.is_nan() {
        return Ok(edge.holds(value.cmp(base)));
    }
    let sum = if edge.subtract {
        base.sub(offset)?
    } else {
        base.add(offset)?
    };
    Ok(sum.is_nan() || edge.holds(value.cmp(&sum)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::datetime::Zone;
    use crate::testing::FixedContext;
    use crate::{Oid, PgType, io};

    /// `values` are the value and the base, of type `ty`, and the offset, of type `by`. `None` is an error.
    fn check(ty: Oid, by: Oid, values: [&str; 3], subtract: bool, less: bool) -> Option<bool> {
        let cx = FixedContext::in_zone(Zone::parse("Europe/Berlin").unwrap());
        let [value, base] = [0, 1].map(|i| io::input(values[i], PgType::new(ty), &cx).unwrap());
        let offset = io::input(values[2], PgType::new(by), &cx).unwrap();
        check_offset(&offset).ok()?;
        in_range(&value, &base, &offset, Edge { subtract, less }, &cx).ok()
    }

    // Answers of PostgreSQL 15 to `in_range(value, base, offset, subtract, less)`.
    #[test]
    fn in_range_matches_postgresql() {
        let span = Oid::INTERVAL;
        let cases = [
            (
                Oid::INT4,
                Oid::INT4,
                ["5", "2147483647", "10"],
                false,
                true,
                Some(true),
            ),
            (
                Oid::INT4,
                Oid::INT4,
                ["5", "2147483647", "10"],
                false,
                false,
                Some(false),
            ),
            (Oid::INT4, Oid::INT4, ["5", "5", "-1"], false, false, None),
            (
                Oid::FLOAT8,
                Oid::FLOAT8,
                ["NaN", "1", "5"],
                false,
                true,
                Some(false),
            ),
            (
                Oid::FLOAT8,
                Oid::FLOAT8,
                ["1", "NaN", "5"],
                true,
                true,
                Some(true),
            ),
            (
                Oid::FLOAT8,
                Oid::FLOAT8,
                ["1", "Infinity", "Infinity"],
                true,
                false,
                Some(true),
            ),
            (
                Oid::FLOAT8,
                Oid::FLOAT8,
                ["1", "2", "NaN"],
                true,
                false,
                None,
            ),
            (
                Oid::NUMERIC,
                Oid::NUMERIC,
                ["NaN", "1", "5"],
                false,
                false,
                Some(true),
            ),
            (
                Oid::DATE,
                span,
                ["2020-01-03", "2020-01-09", "6 days"],
                true,
                false,
                Some(true),
            ),
            (
                Oid::DATE,
                span,
                ["2020-01-02", "2020-01-09", "6 days"],
                true,
                false,
                Some(false),
            ),
            (
                Oid::TIME,
                span,
                ["00:30", "23:30", "1 hour"],
                false,
                true,
                Some(true),
            ),
            (
                Oid::TIME,
                span,
                ["00:30", "23:30", "1 hour"],
                false,
                false,
                Some(false),
            ),
            (
                Oid::INTERVAL,
                span,
                ["1 mon", "1 day", "29 days"],
                false,
                true,
                Some(true),
            ),
        ];
        for (ty, by, values, subtract, less, expected) in cases {
            let got = check(ty, by, values, subtract, less);
            assert_eq!(got, expected, "{values:?} {subtract} {less}");
        }
    }
}
