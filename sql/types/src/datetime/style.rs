//! `DateStyle` and `IntervalStyle`, and the output of dates, timestamps and intervals in each of them.

use std::fmt::{self, Write as _};

use super::civil::{Civil, weekday};
use super::output::{fraction, write_date, write_time, write_timestamp, write_timestamptz};
use super::words::{DAYS, MONTHS};
use super::{
    DATE_INFINITY, DATE_NEG_INFINITY, HOUR, INFINITY, MINUTE, NEG_INFINITY, SECOND, Zone,
    write_interval,
};
use crate::Interval;

/// The order of the fields of a date that is written with numbers only.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FieldOrder {
    #[default]
    Mdy,
    Dmy,
    Ymd,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum DateFormat {
    #[default]
    Iso,
    Sql,
    Postgres,
    German,
}

/// A value of the variable `DateStyle`. The default is `ISO, MDY`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DateStyle {
    format: DateFormat,
    pub order: FieldOrder,
}

impl fmt::Display for DateStyle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let format = match self.format {
            DateFormat::Iso => "ISO",
            DateFormat::Sql => "SQL",
            DateFormat::Postgres => "Postgres",
            DateFormat::German => "German",
        };
        let order = match self.order {
            FieldOrder::Mdy => "MDY",
            FieldOrder::Dmy => "DMY",
            FieldOrder::Ymd => "YMD",
        };
        write!(f, "{format}, {order}")
    }
}

/// Sets a part of a style, and returns whether it had another value.
fn conflicts<T: Copy + PartialEq>(part: &mut Option<T>, value: T) -> bool {
    part.replace(value).is_some_and(|before| before != value)
}

impl DateStyle {
    /// The style after `SET DateStyle = list`, which may give only the format or only the order. The word DEFAULT
    /// stands for `initial`. An error is the detail of the message.
    pub fn changed(mut self, list: &str, initial: Self) -> Result<Self, String> {
        let (mut format, mut order) = (None, None);
        for word in list.split(',').map(|word| word.trim().to_ascii_lowercase()) {
            let is_conflict = match word.as_str() {
                "iso" => conflicts(&mut format, DateFormat::Iso),
                "sql" => conflicts(&mut format, DateFormat::Sql),
                word if word.starts_with("postgres") => {
                    conflicts(&mut format, DateFormat::Postgres)
                }
                "german" => {
                    self.order = FieldOrder::Dmy;
                    conflicts(&mut format, DateFormat::German)
                }
                "ymd" => conflicts(&mut order, FieldOrder::Ymd),
                word if word == "dmy" || word.starts_with("euro") => {
                    conflicts(&mut order, FieldOrder::Dmy)
                }
                word if matches!(word, "mdy" | "us") || word.starts_with("noneuro") => {
                    conflicts(&mut order, FieldOrder::Mdy)
                }
                "default" => {
                    self = initial;
                    false
                }
                word => return Err(format!("Unrecognized key word: \"{word}\".")),
            };
            if is_conflict {
                return Err("Conflicting \"datestyle\" specifications.".to_owned());
            }
        }
        Ok(Self {
            format: format.unwrap_or(self.format),
            order: order.unwrap_or(self.order),
        })
    }

    /// Writes a date.
    pub fn write_date(self, days: i32, out: &mut String) {
        if self.format == DateFormat::Iso || matches!(days, DATE_INFINITY | DATE_NEG_INFINITY) {
            return write_date(days, out);
        }
        let civil = Civil::from_days(i64::from(days));
        self.write_numbers(civil, out);
        write_era(civil, out);
    }

    /// Writes a timestamp, or a timestamptz as the time of `zone`.
    pub fn write_timestamp(self, micros: i64, zone: Option<Zone>, out: &mut String) {
        if self.format == DateFormat::Iso || matches!(micros, INFINITY | NEG_INFINITY) {
            return match zone {
                Some(zone) => write_timestamptz(micros, zone, out),
                None => write_timestamp(micros, out),
            };
        }
        let civil = Civil::from_micros(zone.map_or(micros, |zone| zone.to_local(micros)));
        if self.format == DateFormat::Postgres {
            self.write_words(civil, out);
        } else {
            self.write_numbers(civil, out);
            out.push(' ');
            write_time(civil.micros, out);
        }
        if let Some(zone) = zone {
            out.extend([" ", &zone.abbreviation_at(micros)]);
        }
        write_era(civil, out);
    }

    /// Writes a date as "12/17/1997", "17.12.1997" or "12-17-1997".
    fn write_numbers(self, civil: Civil, out: &mut String) {
        let separator = match self.format {
            DateFormat::Sql => '/',
            DateFormat::German => '.',
            DateFormat::Iso | DateFormat::Postgres => '-',
        };
        let [first, second] =
            match self.format == DateFormat::German || self.order == FieldOrder::Dmy {
                true => [civil.day, civil.month],
                false => [civil.month, civil.day],
            };
        let _ = write!(
            out,
            "{first:02}{separator}{second:02}{separator}{:04}",
            year_of_era(civil)
        );
    }

    /// Writes a timestamp as "Wed Dec 17 07:37:16 1997".
    fn write_words(self, civil: Civil, out: &mut String) {
        let short = |names: &[&'static str], index: i64| {
            let name = usize::try_from(index)
                .ok()
                .and_then(|index| names.get(index));
            name.and_then(|name| name.get(..3)).unwrap_or_default()
        };
        let (weekday, month) = (
            short(&DAYS, weekday(civil.days())),
            short(&MONTHS, civil.month - 1),
        );
        let _ = match self.order {
            FieldOrder::Dmy => write!(out, "{weekday} {:02} {month} ", civil.day),
            _ => write!(out, "{weekday} {month} {:02} ", civil.day),
        };
        write_time(civil.micros, out);
        let _ = write!(out, " {:04}", year_of_era(civil));
    }
}

fn year_of_era(civil: Civil) -> i64 {
    if civil.year > 0 {
        civil.year
    } else {
        1 - civil.year
    }
}

fn write_era(civil: Civil, out: &mut String) {
    if civil.year <= 0 {
        out.push_str(" BC");
    }
}

/// A value of the variable `IntervalStyle`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IntervalStyle {
    /// `1 year 2 mons 3 days 04:05:06`
    #[default]
    Postgres,
    /// `@ 1 year 2 mons 3 days 4 hours 5 mins 6 secs`
    Verbose,
    /// `+1-2 +3 +4:05:06`
    Standard,
    /// `P1Y2M3DT4H5M6S`
    Iso,
}

/// Years, months, days, hours, minutes and microseconds.
fn fields(value: Interval) -> [i64; 6] {
    let (months, micros) = (i64::from(value.months), value.micros);
    [
        months / 12,
        months % 12,
        i64::from(value.days),
        micros / HOUR,
        micros % HOUR / MINUTE,
        micros % MINUTE,
    ]
}

/// Writes microseconds as seconds, with a minus sign if they are negative.
fn write_seconds(micros: i64, out: &mut String) {
    let _ = write!(
        out,
        "{}{}",
        if micros < 0 { "-" } else { "" },
        micros.abs() / SECOND
    );
    fraction(micros % SECOND, out);
}

impl IntervalStyle {
    /// The style of a canonical value of the variable.
    pub fn named(name: &str) -> Self {
        match name {
            "postgres_verbose" => Self::Verbose,
            "sql_standard" => Self::Standard,
            "iso_8601" => Self::Iso,
            _ => Self::Postgres,
        }
    }

    /// Writes an interval.
    pub fn write(self, value: Interval, out: &mut String) {
        match self {
            Self::Postgres => write_interval(value, out),
            Self::Verbose => write_verbose(fields(value), out),
            Self::Standard => write_standard(value, out),
            Self::Iso => write_iso(fields(value), out),
        }
    }
}

/// The sign of the first field becomes "ago", and the others are relative to it.
fn write_verbose(fields: [i64; 6], out: &mut String) {
    let Some(sign) = fields
        .iter()
        .map(|field| field.signum())
        .find(|sign| *sign != 0)
    else {
        return out.push_str("@ 0");
    };
    out.push('@');
    let [whole @ .., micros] = fields.map(|field| field * sign);
    for (value, unit) in whole.into_iter().zip(["year", "mon", "day", "hour", "min"]) {
        if value != 0 {
            let _ = write!(out, " {value} {unit}{}", if value == 1 { "" } else { "s" });
        }
    }
    if micros != 0 {
        out.push(' ');
        write_seconds(micros, out);
        out.push_str(if micros.abs() == SECOND {
            " sec"
        } else {
            " secs"
        });
    }
    if sign < 0 {
        out.push_str(" ago");
    }
}

/// The standard has one sign, and either years and months or the other fields. Any other value has three signs.
fn write_standard(value: Interval, out: &mut String) {
    let signed = fields(value);
    let [years, months, days, hours, minutes, micros] = signed.map(i64::abs);
    let (is_negative, is_positive) = (signed.iter().any(|f| *f < 0), signed.iter().any(|f| *f > 0));
    let has_day_time = value.days != 0 || value.micros != 0;
    let sign = |is_negative| if is_negative { "-" } else { "+" };
    let lead = if is_negative { "-" } else { "" };
    let _ = if (is_negative && is_positive) || (value.months != 0 && has_day_time) {
        let [of_months, of_days, of_time] =
            [value.months < 0, value.days < 0, value.micros < 0].map(sign);
        write!(out, "{of_months}{years}-{months} {of_days}{days} {of_time}")
    } else if value.months != 0 {
        return out.push_str(&format!("{lead}{years}-{months}"));
    } else if !has_day_time {
        return out.push('0');
    } else if days != 0 {
        write!(out, "{lead}{days} ")
    } else {
        write!(out, "{lead}")
    };
    let _ = write!(out, "{hours}:{minutes:02}:{:02}", micros / SECOND);
    fraction(micros % SECOND, out);
}

fn write_iso([years, months, days, hours, minutes, micros]: [i64; 6], out: &mut String) {
    let write_fields = |fields: &[(i64, char)], out: &mut String| {
        for (value, unit) in fields.iter().filter(|(value, _)| *value != 0) {
            let _ = write!(out, "{value}{unit}");
        }
    };
    let is_zero = [years, months, days, hours, minutes, micros] == [0; 6];
    out.push('P');
    write_fields(&[(years, 'Y'), (months, 'M'), (days, 'D')], out);
    if is_zero || [hours, minutes, micros] != [0; 3] {
        out.push('T');
    }
    write_fields(&[(hours, 'H'), (minutes, 'M')], out);
    if is_zero || micros != 0 {
        write_seconds(micros, out);
        out.push('S');
    }
}
