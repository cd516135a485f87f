//! `to_char` for timestamps and intervals.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::Interval;
use pontoon_types::datetime::civil::{
    Civil, day_of_year, days_from_civil, iso_week, iso_week_start, weekday,
};
use pontoon_types::datetime::template::{Case, Field, Key, Piece, tokenize};
use pontoon_types::datetime::words::{DAYS, MONTHS, ordinal};
use pontoon_types::datetime::{DAY, HOUR, MINUTE, SECOND, Zone};

/// Width of the names of months and days.
const NAME_WIDTH: usize = 9;
/// Width of the months in roman numbers.
const ROMAN_WIDTH: usize = 4;
/// Day number of 1970-01-01, counted from 4714-11-24 BC.
const JULIAN_1970: i64 = 2_440_588;

const ROMAN: [&str; 12] = [
    "I", "II", "III", "IV", "V", "VI", "VII", "VIII", "IX", "X", "XI", "XII",
];

/// The fields available to a template. Those of an interval may be negative and of any size.
struct Parts {
    /// For a timestamp, 0 is 1 BC.
    year: i64,
    month: i64,
    day: i64,
    hour: i64,
    minute: i64,
    second: i64,
    /// The fraction of the second.
    micros: i64,
    /// Days since 1970-01-01.
    days: i64,
    /// The value is an interval, not a timestamp.
    interval: bool,
    /// For a timestamptz: the instant in microseconds, and its display zone.
    utc: Option<(i64, Zone)>,
}

/// A number and the width to which it is padded with zeros. For most fields the width excludes a minus sign.
struct Number(i64, usize);

/// The error for a keyword that needs a calendar date or a zone, in the template of an interval.
fn no_calendar() -> SqlError {
    SqlError::new(
        SqlState::INVALID_DATETIME_FORMAT,
        "invalid format specification for an interval value",
    )
    .with_hint("Intervals are not tied to specific calendar dates.")
}

/// The last `digits` digits of a year; the whole year if `digits` is 4.
fn short_year(year: i64, digits: u8) -> Number {
    let cut = match digits {
        4 => year,
        3 => year % 1000,
        2 => year % 100,
        _ => year % 10,
    };
    Number(cut, usize::from(digits))
}

fn name_of<'a>(names: &[&'a str], at: i64) -> &'a str {
    let at = usize::try_from(at).ok();
    at.and_then(|at| names.get(at)).copied().unwrap_or("")
}

fn cased(text: &str, case: Case) -> String {
    match case {
        Case::Upper => text.to_ascii_uppercase(),
        Case::Title => text.to_owned(),
        Case::Lower => text.to_ascii_lowercase(),
    }
}

impl Parts {
    /// The year as printed: 0 (1 BC) becomes 1, -1 becomes 2. The years of an interval keep their sign.
    fn shown_year(&self, year: i64) -> i64 {
        if self.interval || year > 0 {
            year
        } else {
            1 - year
        }
    }

    fn century(&self) -> i64 {
        if self.interval {
            self.year / 100
        } else if self.year > 0 {
            (self.year - 1) / 100 + 1
        } else {
            self.year / 100 - 1
        }
    }

    /// The value of a field that is a number.
    fn number(&self, key: Key) -> Option<Number> {
        let iso = || iso_week(self.days);
        Some(match key {
            Key::Hour => Number(self.hour, 2),
            Key::Hour12 => Number(
                if self.hour % 12 == 0 {
                    12
                } else {
                    self.hour % 12
                },
                2,
            ),
            Key::Minute => Number(self.minute, 2),
            Key::Second => Number(self.second, 2),
            Key::SecondsOfDay => Number(self.hour * 3600 + self.minute * 60 + self.second, 0),
            Key::Year(digits) => short_year(self.shown_year(self.year), digits),
            Key::IsoYear(digits) => short_year(self.shown_year(iso().0), digits),
            Key::Month => Number(self.month, 2),
            Key::Day => Number(self.day, 2),
            Key::DayOfYear if self.interval => {
                Number((self.year * 12 + self.month) * 30 + self.day, 3)
            }
            Key::DayOfYear => Number(day_of_year(self.days), 3),
            Key::IsoDayOfYear => Number(self.days - iso_week_start(iso().0, 1) + 1, 3),
            Key::Weekday => Number(weekday(self.days) + 1, 0),
            Key::IsoWeekday => Number((weekday(self.days) + 6) % 7 + 1, 0),
            Key::WeekOfMonth => Number((self.day - 1) / 7 + 1, 0),
            Key::Week => {
                let Number(day, _) = self.number(Key::DayOfYear)?;
                Number((day - 1) / 7 + 1, 2)
            }
            Key::IsoWeek => Number(iso().1, 2),
            Key::Quarter => Number((self.month - 1) / 3 + 1, 0),
            Key::Julian => Number(self.days + JULIAN_1970, 0),
            Key::Century => Number(self.century(), 2),
            _ => return None,
        })
    }

    fn write(&self, field: Field<'_>, out: &mut String) -> Result<(), SqlError> {
        let start = out.len();
        if self.interval && self.needs_calendar(field.key) {
            return Err(no_calendar());
        }
        match field.key {
            // an interval of whole years has no month
            Key::Quarter | Key::MonthName | Key::ShortMonthName if self.month == 0 => return Ok(()),
            Key::Milliseconds => out.push_str(&format!("{:03}", self.micros / 1000)),
            Key::Microseconds => out.push_str(&format!("{:06}", self.micros)),
            Key::Fraction(digits) => {
                let width = usize::from(digits);
                let unit = 10i64.pow(6 - u32::from(digits.min(6)));
                out.push_str(&format!("{:0width$}", self.micros / unit));
            }
            Key::GroupedYear => {
                let year = self.shown_year(self.year);
                out.push_str(&format!("{},{:03}", year / 1000, year % 1000));
            }
            key => match self.number(key) {
                Some(Number(value, width)) => {
                    let counts_sign = matches!(
                        key,
                        Key::Day | Key::DayOfYear | Key::IsoDayOfYear | Key::Week | Key::IsoWeek
                    );
                    let sign = usize::from(value < 0 && !counts_sign);
                    let width = if field.fill_mode { 0 } else { width + sign };
                    out.push_str(&format!("{value:0width$}"));
                }
                None => {
                    self.write_word(field, out);
                    return Ok(());
                }
            },
        }
        if let Some(upper) = field.ordinal {
            let suffix = ordinal(out.get(start..).unwrap_or(""), upper)?;
            out.push_str(suffix);
        }
        Ok(())
    }

    fn needs_calendar(&self, key: Key) -> bool {
        matches!(
            key,
            Key::Era { .. }
                | Key::MonthName
                | Key::ShortMonthName
                | Key::DayName
                | Key::ShortDayName
                | Key::Weekday
                | Key::IsoWeekday
                | Key::Zone
                | Key::ZoneHour
                | Key::ZoneMinute
                | Key::Offset
        )
    }

    /// Writes a name, an era, AM or PM, a roman month or a zone offset. These take no ordinal suffix.
    fn write_word(&self, field: Field<'_>, out: &mut String) {
        let padded = |text: &str, width: usize| {
            let text = cased(text, field.case);
            if field.fill_mode || field.translated {
                text
            } else {
                format!("{text:<width$}")
            }
        };
        let marker = |dots: bool, letter: &str, last: &str| {
            let dot = if dots { "." } else { "" };
            cased(&format!("{letter}{dot}{last}{dot}"), field.case)
        };
        let offset = i64::from(self.utc.map_or(0, |(utc, zone)| zone.offset_at(utc)));
        let sign = if offset < 0 { '-' } else { '+' };
        let short = |name: &'static str| name.get(..3).unwrap_or(name);
        out.push_str(&match field.key {
            Key::Meridiem { dots } => {
                marker(dots, if self.hour % 24 >= 12 { "P" } else { "A" }, "M")
            }
            Key::Era { dots: true } => {
                cased(if self.year <= 0 { "B.C." } else { "A.D." }, field.case)
            }
            Key::Era { dots: false } => cased(if self.year <= 0 { "BC" } else { "AD" }, field.case),
            Key::MonthName => padded(name_of(&MONTHS, self.month - 1), NAME_WIDTH),
            Key::ShortMonthName => cased(short(name_of(&MONTHS, self.month - 1)), field.case),
            Key::DayName => padded(name_of(&DAYS, weekday(self.days)), NAME_WIDTH),
            Key::ShortDayName => cased(short(name_of(&DAYS, weekday(self.days))), field.case),
            Key::RomanMonth => match self.roman_month() {
                Some(month) => padded(month, ROMAN_WIDTH),
                None => String::new(),
            },
            Key::Zone => {
                let name = self.utc.map(|(utc, zone)| zone.abbreviation_at(utc));
                let name = name.unwrap_or_default();
                if field.case == Case::Lower {
                    name.to_ascii_lowercase()
                } else {
                    name
                }
            }
            Key::Offset => {
                let width = if field.fill_mode { 0 } else { 2 };
                let minutes = offset.abs() % 3600 / 60;
                let rest = if offset % 3600 == 0 {
                    String::new()
                } else {
                    format!(":{minutes:02}")
                };
                format!("{sign}{:0width$}{rest}", offset.abs() / 3600)
            }
            Key::ZoneHour => format!("{sign}{:02}", offset.abs() / 3600),
            Key::ZoneMinute => format!("{:02}", offset.abs() % 3600 / 60),
            _ => String::new(),
        });
    }

    /// The month as a roman number. Months of an interval below 0 count back from December; whole
    /// years are December, or January if they are below 0.
    fn roman_month(&self) -> Option<&'static str> {
        let at = match (self.month, self.year) {
            (0, 0) => return None,
            (0, year) => {
                if year >= 0 {
                    11
                } else {
                    0
                }
            }
            (month, _) if month < 0 => 12 + month,
            (month, _) => month - 1,
        };
        Some(name_of(&ROMAN, at))
    }

    fn fill(&self, template: &str) -> Result<String, SqlError> {
        let mut out = String::new();
        for piece in tokenize(template) {
            match piece {
                Piece::Separator(c) | Piece::Quoted(c) | Piece::Text(c) => out.push(c),
                Piece::Field(field) => self.write(field, &mut out)?,
            }
        }
        Ok(out)
    }
}

/// `to_char(timestamp, template)` of a finite timestamp, converted to `zone` if given.
pub(crate) fn timestamp_to_char(
    micros: i64,
    zone: Option<Zone>,
    template: &str,
) -> Result<String, SqlError> {
    let local = zone.map_or(micros, |z| z.to_local(micros));
    let civil = Civil::from_micros(local);
    Parts {
        year: civil.year,
        month: civil.month,
        day: civil.day,
        hour: civil.micros / HOUR,
        minute: civil.micros % HOUR / MINUTE,
        second: civil.micros % MINUTE / SECOND,
        micros: civil.micros % SECOND,
        days: local.div_euclid(DAY),
        interval: false,
        utc: zone.map(|z| (micros, z)),
    }
    .fill(template)
}

/// `to_char(interval, template)`.
pub(crate) fn interval_to_char(span: Interval, template: &str) -> Result<String, SqlError> {
    let months = i64::from(span.months);
    let (year, month, day) = (months / 12, months % 12, i64::from(span.days));
    Parts {
        year,
        month,
        day,
        hour: span.micros / HOUR,
        minute: span.micros % HOUR / MINUTE,
        second: span.micros % MINUTE / SECOND,
        micros: span.micros % SECOND,
        days: days_from_civil(year, month, 1) + day - 1,
        interval: true,
        utc: None,
    }
    .fill(template)
}
