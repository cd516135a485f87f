//! [`Moment`]: the date, time or timestamp that `.datetime()` reads from a string.

use std::cmp::Ordering;

use pontoon_base::error::{SqlError, SqlState};

use crate::datetime::{self, DAY, StandardTemplate, Zone, civil};
use crate::datum::Datum;
use crate::order::compare::compare_operands;
use crate::registry::EvalContext;

/// Dates and timestamps count from 1970-01-01, as in a [`Datum`]. An offset is in seconds east of UTC.
#[derive(Clone, Copy)]
pub enum Moment {
    Date(i32),
    Time(i64),
    TimeTz(i64, i32),
    Timestamp(i64),
    /// The instant, and the offset with which it was written.
    TimestampTz(i64, i32),
}

/// The templates of the ISO formats.
fn iso_templates() -> impl Iterator<Item = String> {
    let times = ["", "yyyy-mm-dd ", "yyyy-mm-dd\"T\""]
        .into_iter()
        .flat_map(|date| {
            ["", "TZH", "TZH:TZM", ".US", ".USTZH", ".USTZH:TZM"]
                .map(|end| format!("{date}HH24:MI:SS{end}"))
        });
    std::iter::once("yyyy-mm-dd".to_owned()).chain(times)
}

impl Moment {
    /// A value of SQL as a moment. An instant gets the offset of the session's zone.
    pub fn of(value: &Datum, cx: &dyn EvalContext) -> Option<Self> {
        Some(match *value {
            Datum::Date(days) => Self::Date(days),
            Datum::Time(micros) => Self::Time(micros),
            Datum::TimeTz(micros, offset) => Self::TimeTz(micros, offset),
            Datum::Timestamp(micros) => Self::Timestamp(micros),
            Datum::Timestamptz(micros) => {
                Self::TimestampTz(micros, cx.time_zone().offset_at(micros))
            }
            _ => return None,
        })
    }

    /// Reads a text in any ISO format.
    pub fn recognize(text: &str) -> Option<Self> {
        iso_templates()
            .find_map(|template| Self::parse(text, &StandardTemplate::new(&template).ok()?).ok())
    }

    /// Reads a text as the type that has the fields of the template.
    pub fn parse(text: &str, template: &StandardTemplate<'_>) -> Result<Self, SqlError> {
        let read = template.parse(text)?;
        let offset = read.zone.map(|zone| zone.offset_at(0));
        let invalid = |message| Err(SqlError::new(SqlState::INVALID_DATETIME_FORMAT, message));
        let local = || civil::days_to_timestamp(read.days, read.micros);
        Ok(match (template.has_date(), template.has_time(), offset) {
            (true, true, Some(offset)) => {
                Self::TimestampTz(Zone::Fixed(offset).to_utc(local()?)?, offset)
            }
            (true, true, None) => Self::Timestamp(local()?),
            (true, false, Some(_)) => return invalid("datetime format is zoned but not timed"),
            (true, false, None) => Self::Date(civil::check_date(read.days)?),
            (false, true, Some(offset)) => Self::TimeTz(read.micros, offset),
            (false, true, None) => Self::Time(read.micros),
            (false, false, _) => return invalid("datetime format is not dated and not timed"),
        })
    }

    pub fn type_name(self) -> &'static str {
        match self {
            Self::Date(_) => "date",
            Self::Time(_) => "time without time zone",
            Self::TimeTz(..) => "time with time zone",
            Self::Timestamp(_) => "timestamp without time zone",
            Self::TimestampTz(..) => "timestamp with time zone",
        }
    }

    /// The text in JSON, which has a `T` before the time of a timestamp and always the minutes of an offset.
    pub fn to_text(self) -> String {
        let mut out = String::new();
        match self {
            Self::Date(days) => datetime::write_date(days, &mut out),
            Self::Time(micros) => datetime::write_time(micros, &mut out),
            Self::TimeTz(micros, offset) => datetime::write_timetz(micros, offset, &mut out),
            Self::Timestamp(micros) => datetime::write_timestamp(micros, &mut out),
            Self::TimestampTz(micros, offset) => {
                datetime::write_timestamptz(micros, Zone::Fixed(offset), &mut out);
            }
        }
        if matches!(self, Self::TimeTz(_, offset) | Self::TimestampTz(_, offset) if offset % 3600 == 0)
        {
            out.insert_str(out.trim_end_matches(" BC").len(), ":00");
        }
        match self {
            Self::Timestamp(_) | Self::TimestampTz(..) => out.replacen(' ', "T", 1),
            _ => out,
        }
    }

    /// Its value. A time gets the current offset of the session's zone if it `needs_zone`.
    pub fn datum(self, needs_zone: bool, cx: &dyn EvalContext) -> Datum {
        match self {
            Self::Date(days) => Datum::Date(days),
            Self::Time(micros) if needs_zone => {
                let zone = cx.time_zone();
                let midnight = zone.to_local(cx.clock().transaction_time()).div_euclid(DAY) * DAY;
                Datum::TimeTz(micros, zone.offset_of_local(midnight + micros))
            }
            Self::Time(micros) => Datum::Time(micros),
            Self::TimeTz(micros, offset) => Datum::TimeTz(micros, offset),
            Self::Timestamp(micros) => Datum::Timestamp(micros),
            Self::TimestampTz(micros, _) => Datum::Timestamptz(micros),
        }
    }

    /// The order of two moments; `None` if only one of them has a date. If only one has a zone, the other is
    /// taken to be in the session's zone, which is an error unless `uses_zone`.
    pub fn compare(
        self,
        other: Self,
        uses_zone: bool,
        cx: &dyn EvalContext,
    ) -> Result<Option<Ordering>, SqlError> {
        let is_time = |moment| matches!(moment, Self::Time(_) | Self::TimeTz(..));
        if is_time(self) != is_time(other) {
            return Ok(None);
        }
        let conversion = |from, to| match (from, to) {
            (Self::Date(_), Self::TimestampTz(..)) => Some("date to timestamptz"),
            (Self::Timestamp(_), Self::TimestampTz(..)) => Some("timestamp to timestamptz"),
            (Self::Time(_), Self::TimeTz(..)) => Some("time to timetz"),
            _ => None,
        };
        let conversion = conversion(self, other).or(conversion(other, self));
        if let Some(types) = conversion.filter(|_| !uses_zone) {
            let message = format!("cannot convert value from {types} without time zone usage");
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                .with_hint("Use *_tz() function for time zone support."));
        }
        let [left, right] = [self, other].map(|moment| moment.datum(conversion.is_some(), cx));
        Ok(Some(compare_operands(&left, &right, cx)))
    }
}
