//! `extract`, `date_part` and `date_trunc`.
//!
//! `word` is the field or unit as the user wrote it, `ty` the type name for errors, and an offset is in
//! seconds east of UTC. A result of `None` is NULL.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::Interval;
use pontoon_types::datetime::civil::{Civil, day_of_year, iso_week, iso_week_start, weekday};
use pontoon_types::datetime::words::{Unit, unit, unknown_unit};
use pontoon_types::datetime::{DAY, HOUR, INFINITY, MINUTE, NEG_INFINITY, SECOND, Zone};
use pontoon_types::numeric::Numeric;

fn unsupported_unit(word: &str, ty: &str) -> SqlError {
    SqlError::new(
        SqlState::FEATURE_NOT_SUPPORTED,
        format!("unit \"{word}\" not supported for type {ty}"),
    )
}

/// Microseconds as seconds with six digits.
fn seconds(micros: i64) -> Numeric {
    Numeric::new(i128::from(micros), 6)
}

/// The century or millennium (`size` 100 or 1000) of a year; neither has a number 0.
fn group(year: i64, size: i64) -> i64 {
    if year > 0 {
        (year + size - 1) / size
    } else {
        -((size - year) / size)
    }
}

/// Extracts a field of a local time. For timestamptz, `utc` holds the instant and its offset.
pub(crate) fn extract_timestamp(
    word: &str,
    local: i64,
    utc: Option<(i64, i32)>,
) -> Result<Option<Numeric>, SqlError> {
    let ty = if utc.is_some() {
        "timestamp with time zone"
    } else {
        "timestamp without time zone"
    };
    let lower = word.to_ascii_lowercase();
    if local == INFINITY || local == NEG_INFINITY {
        return extract_infinite(word, &lower, local == INFINITY, ty);
    }
    if lower == "epoch" {
        return Ok(Some(seconds(utc.map_or(local, |(moment, _)| moment))));
    }
    let offset = utc.map(|(_, offset)| offset);
    extract_civil(word, &lower, Civil::from_micros(local), offset, ty)
}

/// Extracts a field of a finite date or local time, except the epoch of a timestamp. `lower` is `word` in
/// lower case.
fn extract_civil(
    word: &str,
    lower: &str,
    civil: Civil,
    offset: Option<i32>,
    ty: &str,
) -> Result<Option<Numeric>, SqlError> {
    let integer = |v: i64| Ok(Some(Numeric::from_i64(v)));
    let days = civil.days();
    match lower {
        "epoch" => return integer(days * (DAY / SECOND)),
        "dow" => return integer(weekday(days)),
        "isodow" => return integer((weekday(days) + 6) % 7 + 1),
        "doy" => return integer(day_of_year(days)),
        "isoyear" => {
            let year = iso_week(days).0;
            return integer(if year <= 0 { year - 1 } else { year });
        }
        "julian" => {
            let whole = Numeric::from_i64(days + 2_440_588);
            let part = Numeric::from_i64(civil.micros).div(&Numeric::from_i64(DAY))?;
            return whole
                .add(&part)
                .map(|v| Some(if civil.micros == 0 { whole } else { v }));
        }
        "timezone" | "timezone_hour" | "timezone_minute" => {
            let Some(offset) = offset else {
                return Err(unsupported_unit(word, ty));
            };
            let offset = i64::from(offset);
            return integer(match lower {
                "timezone" => offset,
                "timezone_hour" => offset / 3600,
                _ => offset % 3600 / 60,
            });
        }
        _ => {}
    }
    let Some(unit) = unit(lower) else {
        return Err(unknown_unit(word, ty));
    };
    if let Some(time) = time_part(unit, civil.micros) {
        return Ok(Some(time));
    }
    let year = civil.year;
    integer(match unit {
        Unit::Day => civil.day,
        Unit::Month => civil.month,
        Unit::Quarter => (civil.month - 1) / 3 + 1,
        Unit::Week => iso_week(days).1,
        Unit::Year => {
            if year > 0 {
                year
            } else {
                year - 1
            }
        }
        Unit::Decade => year.div_euclid(10),
        Unit::Century => group(year, 100),
        Unit::Millennium => group(year, 1000),
        _ => return Err(unsupported_unit(word, ty)),
    })
}

/// Extracts a field of an infinity: monotonic fields are infinite, the others NULL.
fn extract_infinite(
    word: &str,
    lower: &str,
    positive: bool,
    ty: &str,
) -> Result<Option<Numeric>, SqlError> {
    let is_monotonic = matches!(lower, "epoch" | "julian" | "isoyear")
        || matches!(
            unit(lower),
            Some(Unit::Year | Unit::Decade | Unit::Century | Unit::Millennium)
        );
    let known = is_monotonic
        || unit(lower).is_some()
        || matches!(
            lower,
            "dow" | "isodow" | "doy" | "timezone" | "timezone_hour" | "timezone_minute"
        );
    match (known, is_monotonic) {
        (false, _) => Err(unknown_unit(word, ty)),
        (true, false) => Ok(None),
        (true, true) => Ok(Some(if positive {
            Numeric::PosInfinity
        } else {
            Numeric::NegInfinity
        })),
    }
}

/// Extracts a time field from the microseconds of a day or an interval.
fn time_part(unit: Unit, micros: i64) -> Option<Numeric> {
    Some(match unit {
        Unit::Microsecond => Numeric::from_i64(micros % MINUTE),
        Unit::Millisecond => Numeric::new(i128::from(micros % MINUTE), 3),
        Unit::Second => seconds(micros % MINUTE),
        Unit::Minute => Numeric::from_i64(micros % HOUR / MINUTE),
        Unit::Hour => Numeric::from_i64(micros / HOUR),
        _ => return None,
    })
}

/// Extracts a field of a date.
pub(crate) fn extract_date(word: &str, days: i32) -> Result<Option<Numeric>, SqlError> {
    let lower = word.to_ascii_lowercase();
    let below_day = unit(&lower).is_some_and(|u| {
        matches!(
            u,
            Unit::Microsecond | Unit::Millisecond | Unit::Second | Unit::Minute | Unit::Hour
        )
    });
    if below_day || lower.starts_with("timezone") {
        return Err(unsupported_unit(word, "date"));
    }
    let civil = match days {
        pontoon_types::datetime::DATE_INFINITY | pontoon_types::datetime::DATE_NEG_INFINITY => {
            let part = extract_infinite(
                word,
                &lower,
                days == pontoon_types::datetime::DATE_INFINITY,
                "date",
            );
            return part.map_err(|_| unknown_unit(word, "date"));
        }
        // Dates have a wider range than timestamps.
        _ => Civil::from_days(days.into()),
    };
    let integral = |v: Numeric| if v.is_finite() { v.truncate(0) } else { v };
    match extract_civil(word, &lower, civil, None, "date") {
        Ok(v) => Ok(v.map(integral)),
        Err(_) => Err(unknown_unit(word, "date")),
    }
}

/// Extracts a field of a time of day.
pub(crate) fn extract_time(
    word: &str,
    micros: i64,
    offset: Option<i32>,
) -> Result<Numeric, SqlError> {
    let ty = if offset.is_some() {
        "time with time zone"
    } else {
        "time without time zone"
    };
    let lower = word.to_ascii_lowercase();
    match (lower.as_str(), offset) {
        ("epoch", _) => {
            return Ok(seconds(micros - i64::from(offset.unwrap_or(0)) * SECOND));
        }
        ("timezone", Some(o)) => return Ok(Numeric::from_i64(i64::from(o))),
        ("timezone_hour", Some(o)) => return Ok(Numeric::from_i64(i64::from(o / 3600))),
        ("timezone_minute", Some(o)) => return Ok(Numeric::from_i64(i64::from(o % 3600 / 60))),
        _ => {}
    }
    match unit(&lower) {
        Some(unit) => time_part(unit, micros).ok_or_else(|| unsupported_unit(word, ty)),
        None if matches!(
            lower.as_str(),
            "dow"
                | "isodow"
                | "doy"
                | "isoyear"
                | "julian"
                | "timezone"
                | "timezone_hour"
                | "timezone_minute"
        ) =>
        {
            Err(unsupported_unit(word, ty))
        }
        None => Err(unknown_unit(word, ty)),
    }
}

/// Whether this `extract` field requires a date or a time zone.
fn is_calendar_word(word: &str) -> bool {
    matches!(
        word,
        "dow"
            | "doy"
            | "isodow"
            | "isoyear"
            | "julian"
            | "timezone"
            | "timezone_hour"
            | "timezone_minute"
    )
}

/// Extracts a field of an interval.
pub(crate) fn extract_interval(word: &str, span: Interval) -> Result<Numeric, SqlError> {
    let lower = word.to_ascii_lowercase();
    let months = i64::from(span.months);
    if lower == "epoch" {
        // A year counts 365.25 days of 86,400 seconds (36,525 * 864), and a remaining month 30 days.
        let whole_seconds = i128::from(months / 12) * 36_525 * 864
            + (i128::from(months % 12) * 30 + i128::from(span.days)) * 86_400;
        return Ok(Numeric::new(
            whole_seconds * 1_000_000 + i128::from(span.micros),
            6,
        ));
    }
    let Some(unit) = unit(&lower) else {
        return Err(if is_calendar_word(&lower) {
            unsupported_unit(word, "interval")
        } else {
            unknown_unit(word, "interval")
        });
    };
    if let Some(time) = time_part(unit, span.micros) {
        return Ok(time);
    }
    Ok(Numeric::from_i64(match unit {
        Unit::Day => i64::from(span.days),
        Unit::Month => months % 12,
        Unit::Quarter => months % 12 / 3 + 1,
        Unit::Year => months / 12,
        Unit::Decade => months / 120,
        Unit::Century => months / 1200,
        Unit::Millennium => months / 12_000,
        _ => return Err(unsupported_unit(word, "interval")),
    }))
}

/// `date_trunc` on a wall-clock time.
pub(crate) fn truncate(word: &str, local: i64, ty: &str) -> Result<i64, SqlError> {
    if local == INFINITY || local == NEG_INFINITY {
        return Ok(local);
    }
    let lower = word.to_ascii_lowercase();
    let Some(unit) = unit(&lower) else {
        return Err(if lower.starts_with("timezone") {
            unsupported_unit(word, ty)
        } else {
            unknown_unit(word, ty)
        });
    };
    let mut civil = Civil::from_micros(local);
    let step = match unit {
        Unit::Microsecond => 1,
        Unit::Millisecond => 1000,
        Unit::Second => SECOND,
        Unit::Minute => MINUTE,
        Unit::Hour => HOUR,
        _ => DAY,
    };
    civil.micros -= civil.micros % step;
    match unit {
        Unit::Week => {
            let (year, week) = iso_week(civil.days());
            return pontoon_types::datetime::civil::days_to_timestamp(
                iso_week_start(year, week),
                0,
            );
        }
        Unit::Month => civil.day = 1,
        Unit::Quarter => {
            civil.day = 1;
            civil.month = (civil.month - 1) / 3 * 3 + 1;
        }
        Unit::Year | Unit::Decade | Unit::Century | Unit::Millennium => {
            civil.day = 1;
            civil.month = 1;
            civil.year = truncate_year(civil.year, unit);
        }
        _ => {}
    }
    civil.to_micros()
}

fn truncate_year(year: i64, unit: Unit) -> i64 {
    let by = |size: i64| {
        if year > 0 {
            (year + size - 1) / size * size - size + 1
        } else {
            -((size - 1 - (year - 1)) / size * size) + 1
        }
    };
    match unit {
        Unit::Decade => year.div_euclid(10) * 10,
        Unit::Century => by(100),
        Unit::Millennium => by(1000),
        _ => year,
    }
}

/// `date_trunc` on a timestamptz, in a zone.
pub(crate) fn truncate_tz(word: &str, utc: i64, zone: Zone) -> Result<i64, SqlError> {
    let local = zone.to_local(utc);
    let truncated = truncate(word, local, "timestamp with time zone")?;
    if truncated == INFINITY || truncated == NEG_INFINITY {
        return Ok(truncated);
    }
    // units below a day keep the input's offset, so a repeated DST hour stays unambiguous
    if matches!(
        unit(&word.to_ascii_lowercase()),
        Some(Unit::Microsecond | Unit::Millisecond | Unit::Second | Unit::Minute | Unit::Hour)
    ) {
        return Ok(truncated - i64::from(zone.offset_at(utc)) * SECOND);
    }
    zone.to_utc(truncated)
}

/// `date_trunc` on an interval.
pub(crate) fn truncate_interval(word: &str, span: Interval) -> Result<Interval, SqlError> {
    let lower = word.to_ascii_lowercase();
    let Some(unit) = unit(&lower) else {
        return Err(if lower.starts_with("timezone") {
            unsupported_unit(word, "interval")
        } else {
            unknown_unit(word, "interval")
        });
    };
    let step = match unit {
        Unit::Microsecond => 1,
        Unit::Millisecond => 1000,
        Unit::Second => SECOND,
        Unit::Minute => MINUTE,
        Unit::Hour => HOUR,
        Unit::Day => return Ok(Interval { micros: 0, ..span }),
        Unit::Week => {
            return Err(unsupported_unit(word, "interval")
                .with_detail("Months usually have fractional weeks."));
        }
        _ => {
            let months = match unit {
                Unit::Month => 1,
                Unit::Quarter => 3,
                Unit::Year => 12,
                Unit::Decade => 120,
                Unit::Century => 1200,
                _ => 12_000,
            };
            return Ok(Interval {
                months: span.months / months * months,
                days: 0,
                micros: 0,
            });
        }
    };
    Ok(Interval {
        micros: span.micros / step * step,
        ..span
    })
}
