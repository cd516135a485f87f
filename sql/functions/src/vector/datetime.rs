//! Kernels of dates and timestamps. They take the usual fields of the years 1 to 9999, and decline the rest.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Float64Array, PrimitiveArray};
use arrow::datatypes::{Date32Type, Int32Type, TimestampMicrosecondType};
use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::body::Vector;
use pontoon_types::datetime::civil::{civil_from_days, days_from_civil};
use pontoon_types::datetime::zone::Zone;
use pontoon_types::datetime::{DAY, HOUR, MINUTE};
use pontoon_types::numeric::{NumericBuilder, ShortNumeric};
use pontoon_types::registry::EvalContext;

use super::operands::{Column, binary, column, constant_text};

/// Days since 1970, with a margin for time zones.
const USUAL_DAYS: Range<i64> = -719_000..2_932_000;

type Timestamps = PrimitiveArray<TimestampMicrosecondType>;

/// Dates or timestamps as local microseconds; `None` if one is unusual.
fn local_times(values: &ArrayRef, zone: Option<Zone>) -> Option<Timestamps> {
    let times: Timestamps = match values.as_primitive_opt::<Date32Type>() {
        Some(dates) => dates.unary(|days| i64::from(days).saturating_mul(DAY)),
        None => values.as_primitive_opt()?.clone(),
    };
    let usual = USUAL_DAYS.start * DAY..USUAL_DAYS.end * DAY;
    times
        .values()
        .iter()
        .all(|micros| usual.contains(micros))
        .then(|| match zone {
            Some(zone) => times.unary(|micros| zone.to_local(micros)),
            None => times,
        })
}

fn civil(micros: i64) -> (i64, i64, i64) {
    civil_from_days(micros.div_euclid(DAY))
}

/// The field `c[0]` of the values `c[1]`.
fn fields(c: &[ArrayRef], zone: Option<Zone>) -> Option<Timestamps> {
    let (unit, values) = (constant_text(c, 0)?.to_ascii_lowercase(), c.get(1)?);
    let has_time = values.as_primitive_opt::<Date32Type>().is_none();
    let field: fn(i64) -> i64 = match unit.as_str() {
        "year" => |micros| civil(micros).0,
        "quarter" => |micros| (civil(micros).1 + 2) / 3,
        "month" => |micros| civil(micros).1,
        "day" => |micros| civil(micros).2,
        "hour" if has_time => |micros| micros.rem_euclid(DAY) / HOUR,
        "minute" if has_time => |micros| micros.rem_euclid(HOUR) / MINUTE,
        _ => return None,
    };
    Some(local_times(values, zone)?.unary(field))
}

fn extract(c: &[ArrayRef], zone: Option<Zone>) -> Column {
    let Some(fields) = fields(c, zone) else {
        return Ok(None);
    };
    let mut built = NumericBuilder::new(fields.len());
    fields
        .values()
        .iter()
        .for_each(|field| built.push_short(ShortNumeric::integer(*field)));
    built.finish_with(fields.nulls()).map(Some)
}

fn date_part(c: &[ArrayRef], zone: Option<Zone>) -> Column {
    Ok(fields(c, zone)
        .map(|fields| Arc::<Float64Array>::new(fields.unary(|field| field as f64)) as _))
}

/// `date_trunc` of timestamps whose zone is UTC or none.
fn truncated(c: &[ArrayRef]) -> Option<ArrayRef> {
    let start: fn(i64) -> i64 = match constant_text(c, 0)?.to_ascii_lowercase().as_str() {
        "year" => |micros| days_from_civil(civil(micros).0, 1, 1) * DAY,
        "month" => |micros| (micros.div_euclid(DAY) - civil(micros).2 + 1) * DAY,
        "day" => |micros| micros - micros.rem_euclid(DAY),
        "hour" => |micros| micros - micros.rem_euclid(HOUR),
        "minute" => |micros| micros - micros.rem_euclid(MINUTE),
        _ => return None,
    };
    Some(Arc::<Timestamps>::new(
        local_times(c.get(1)?, None)?.unary(start),
    ))
}

fn truncated_with_zone(cx: &dyn EvalContext, c: &[ArrayRef], _: usize) -> Column {
    let is_utc = matches!(cx.time_zone(), Zone::Fixed(0)) || cx.time_zone().name() == "UTC";
    Ok(is_utc.then(|| truncated(c)).flatten())
}

fn dates(c: &[ArrayRef], zone: Option<Zone>) -> Column {
    let times = c.first().and_then(|values| local_times(values, zone));
    Ok(times.map(|times| {
        Arc::new(times.unary::<_, Date32Type>(|micros| micros.div_euclid(DAY) as i32)) as _
    }))
}

fn days_between(_: &dyn EvalContext, c: &[ArrayRef], rows: usize) -> Column {
    binary::<Date32Type, Date32Type, Int32Type>(column(c, 0)?, column(c, 1)?, rows, |a, b| {
        let is_infinite = |v: i32| v == i32::MAX || v == i32::MIN;
        if is_infinite(a) || is_infinite(b) {
            return Err(SqlError::new(
                SqlState::DATETIME_FIELD_OVERFLOW,
                "cannot subtract infinite dates",
            ));
        }
        Ok(a.wrapping_sub(b))
    })
}

pub(super) const VECTORS: &[Vector] = &[
    ("extract_date", |_, c, _| extract(c, None)),
    ("extract_timestamp", |_, c, _| extract(c, None)),
    ("extract_timestamptz", |cx, c, _| {
        extract(c, Some(cx.time_zone()))
    }),
    ("timestamp_part", |_, c, _| date_part(c, None)),
    ("timestamptz_part", |cx, c, _| {
        date_part(c, Some(cx.time_zone()))
    }),
    ("timestamp_trunc", |_, c, _| Ok(truncated(c))),
    ("timestamptz_trunc", truncated_with_zone),
    ("timestamp_date", |_, c, _| dates(c, None)),
    ("timestamptz_date", |cx, c, _| {
        dates(c, Some(cx.time_zone()))
    }),
    ("date_timestamp", |_, c, _| {
        Ok(c.first()
            .and_then(|values| local_times(values, None))
            .map(|times| Arc::new(times) as _))
    }),
    ("date_mi", days_between),
];
