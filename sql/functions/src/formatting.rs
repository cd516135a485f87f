//! to_char (also of numbers), to_number, to_date, to_timestamp, date_bin, OVERLAPS.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::datetime::{INFINITY, NEG_INFINITY, arith, civil};
use pontoon_types::datum::Datum;
use pontoon_types::errors::datetime_out_of_range;
use pontoon_types::registry::EvalContext;

use crate::numbers::number_template::Template;
use crate::numbers::{number_read, number_write};
use crate::{datetime, locale};

fn is_infinite(micros: i64) -> bool {
    micros == INFINITY || micros == NEG_INFINITY
}

/// The second argument as a template of dates and times.
fn time_template<'a>(cx: &dyn EvalContext, a: &'a [Datum]) -> Result<&'a str, SqlError> {
    let template = a.text(1)?;
    locale::check_time(cx, template)?;
    Ok(template)
}

/// The second argument as a template of numbers.
fn number_template(cx: &dyn EvalContext, a: &[Datum]) -> Result<Template, SqlError> {
    let template = Template::parse(a.text(1)?)?;
    locale::check_number(cx, &template)?;
    Ok(template)
}

fn timestamp_to_char(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    if is_infinite(a.temporal(0)?) || a.text(1)?.is_empty() {
        return Ok(Datum::Null);
    }
    datetime::timestamp_to_char(a.temporal(0)?, None, time_template(cx, a)?).map(Datum::text)
}
fn timestamptz_to_char(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    if is_infinite(a.temporal(0)?) || a.text(1)?.is_empty() {
        return Ok(Datum::Null);
    }
    datetime::timestamp_to_char(a.temporal(0)?, Some(cx.time_zone()), time_template(cx, a)?)
        .map(Datum::text)
}
fn interval_to_char(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    if a.text(1)?.is_empty() {
        return Ok(Datum::Null);
    }
    datetime::interval_to_char(a.interval(0)?, a.text(1)?).map(Datum::text)
}
fn to_date(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    civil::check_date(
        pontoon_types::datetime::parse_with_template(a.text(0)?, time_template(cx, a)?)?.days,
    )
    .map(Datum::Date)
}
fn to_timestamp(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let read = pontoon_types::datetime::parse_with_template(a.text(0)?, time_template(cx, a)?)?;
    let local = civil::days_to_timestamp(read.days, read.micros)?;
    let zone = read.zone.unwrap_or_else(|| cx.time_zone());
    zone.to_utc(local).map(Datum::Timestamptz)
}

/// `date_bin(stride, source, origin)`
fn date_bin(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (stride, source, origin) = (a.interval(0)?, a.temporal(1)?, a.temporal(2)?);
    if is_infinite(source) {
        return Ok(a.datum(1).clone());
    }
    if is_infinite(origin) {
        return Err(datetime_out_of_range("origin"));
    }
    if stride.months != 0 {
        return Err(SqlError::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            "timestamps cannot be binned into intervals containing months or years",
        ));
    }
    let step = i64::try_from(stride.total_micros()).map_err(|_| arith::interval_out_of_range())?;
    if step <= 0 {
        return Err(SqlError::new(
            SqlState::DATETIME_FIELD_OVERFLOW,
            "stride must be greater than zero",
        ));
    }
    let bin = source
        .checked_sub(origin)
        .and_then(|d| d.div_euclid(step).checked_mul(step)?.checked_add(origin))
        .ok_or_else(arith::interval_out_of_range)?;
    civil::check_timestamp(bin)?;
    Ok(match a.datum(1) {
        Datum::Timestamptz(_) => Datum::Timestamptz(bin),
        _ => Datum::Timestamp(bin),
    })
}

/// One side of OVERLAPS as (start, end), in order. If one end is NULL, the other is the start; `None` if both
/// are. The argument `end` may be an interval from `start`.
fn period(
    cx: &dyn EvalContext,
    start: &Datum,
    end: &Datum,
) -> Result<Option<(i64, Option<i64>)>, SqlError> {
    let point = |d: &Datum| -> Result<Option<i64>, SqlError> {
        match d {
            Datum::Null => Ok(None),
            Datum::TimeTz(time, zone) => Ok(Some(time - i64::from(*zone) * 1_000_000)),
            other => std::slice::from_ref(other).temporal(0).map(Some),
        }
    };
    let from = point(start)?;
    let to = match end {
        Datum::Interval(span) => match (start, from) {
            (_, None) => None,
            (Datum::Timestamptz(_), Some(t)) => {
                Some(arith::add_interval_tz(t, *span, cx.time_zone())?)
            }
            (Datum::Time(_), Some(t)) => Some(arith::add_time(t, span.micros)),
            (_, Some(t)) => Some(arith::add_interval(t, *span)?),
        },
        other => point(other)?,
    };
    Ok(match (from, to) {
        (None, None) => None,
        (Some(a), None) | (None, Some(a)) => Some((a, None)),
        (Some(a), Some(b)) => Some((a.min(b), Some(a.max(b)))),
    })
}
fn overlaps(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (Some(x), Some(y)) = (
        period(cx, a.datum(0), a.datum(1))?,
        period(cx, a.datum(2), a.datum(3))?,
    ) else {
        return Ok(Datum::Null);
    };
    // The periods overlap if the later start precedes the earlier period's end. Otherwise the later period's
    // end matters only if it is NULL.
    let ((_, early_end), (late, late_end)) = if x.0 <= y.0 { (x, y) } else { (y, x) };
    if x.0 == y.0 {
        return Ok(if early_end.is_none() || late_end.is_none() {
            Datum::Null
        } else {
            Datum::Bool(true)
        });
    }
    Ok(match early_end {
        None => Datum::Null,
        Some(end) if late < end => Datum::Bool(true),
        Some(_) if late_end.is_none() => Datum::Null,
        Some(_) => Datum::Bool(false),
    })
}

fn number_to_char(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    number_write::write(a.datum(0), number_template(cx, a)?).map(Datum::text)
}
fn to_number(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    if a.text(1)?.is_empty() {
        return Ok(Datum::Null);
    }
    number_read::read(a.text(0)?, &number_template(cx, a)?).map(Datum::Numeric)
}

/// Implementations by `pg_proc.prosrc`, or by `sql_<OID>` where PostgreSQL defines the function in SQL.
pub(crate) const SCALARS: &[Scalar] = &[
    ("timestamp_to_char", timestamp_to_char),
    ("timestamptz_to_char", timestamptz_to_char),
    ("interval_to_char", interval_to_char),
    ("to_date", to_date),
    ("to_timestamp", to_timestamp),
    ("timestamp_bin", date_bin),
    ("timestamptz_bin", date_bin),
    ("overlaps_timestamp", overlaps),
    ("overlaps_time", overlaps),
    ("overlaps_timetz", overlaps),
    // The forms of OVERLAPS with an interval, which PostgreSQL defines in SQL, by OID.
    ("sql_1305", overlaps),
    ("sql_1306", overlaps),
    ("sql_1307", overlaps),
    ("sql_1309", overlaps),
    ("sql_1310", overlaps),
    ("sql_1311", overlaps),
    ("sql_2042", overlaps),
    ("sql_2043", overlaps),
    ("sql_2044", overlaps),
    ("int4_to_char", number_to_char),
    ("int8_to_char", number_to_char),
    ("float4_to_char", number_to_char),
    ("float8_to_char", number_to_char),
    ("numeric_to_char", number_to_char),
    ("numeric_to_number", to_number),
];
