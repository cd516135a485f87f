//! Combines the fields parsed by `to_date` and `to_timestamp` into a date and time.
//!
//! As in PostgreSQL, a field that is 0 counts as missing.

use pontoon_base::error::{SqlError, SqlState};

use super::civil::{civil_from_days, days_from_civil, days_in_month, is_leap, iso_week_start};
use super::template::Key;
use super::template_in::{ParsedDateTime, invalid};
use super::zone::Zone;
use super::{HOUR, MINUTE, SECOND};

/// Day number of 1970-01-01, counted from 4714-11-24 BC.
const JULIAN_1970: i64 = 2_440_588;
/// The greatest hour of an offset from UTC.
const ZONE_HOURS_MAX: i64 = 15;
/// Minutes of an hour, and seconds of a minute.
const SIXTY: i64 = 60;

/// The date convention of a field; a template may not mix the two.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Calendar {
    Gregorian,
    IsoWeek,
}

impl Calendar {
    pub(super) fn of(key: Key) -> Option<Self> {
        match key {
            Key::IsoDayOfYear | Key::IsoWeekday | Key::IsoWeek | Key::IsoYear(_) => {
                Some(Self::IsoWeek)
            }
            Key::DayOfYear
            | Key::Day
            | Key::Weekday
            | Key::Month
            | Key::MonthName
            | Key::ShortMonthName
            | Key::RomanMonth
            | Key::Week
            | Key::WeekOfMonth
            | Key::GroupedYear
            | Key::Year(_) => Some(Self::Gregorian),
            _ => None,
        }
    }
}

/// A field of the text; 0 is missing.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Slot(i64);

impl Slot {
    /// Sets the field; rejects a value that conflicts with an earlier one. `word` is the template keyword,
    /// for the error.
    pub(super) fn set(&mut self, value: i64, word: &str) -> Result<(), SqlError> {
        if self.0 != 0 && self.0 != value {
            return Err(invalid(
                format!("conflicting values for \"{word}\" field in formatting string"),
                "This value contradicts a previous setting for the same field type.",
            ));
        }
        self.0 = value;
        Ok(())
    }

    fn known(self) -> bool {
        self.0 != 0
    }
}

/// The fields parsed from the text so far.
#[derive(Default, Debug)]
pub(super) struct Fields {
    calendar: Option<Calendar>,
    /// 1 for BC; 0 for AD or missing.
    pub(super) bc: Slot,
    century: Slot,
    year: Slot,
    /// The year has no more than two digits in the template.
    short_year: bool,
    pub(super) month: Slot,
    day: Slot,
    day_of_year: Slot,
    /// Sunday is 1.
    pub(super) weekday: Slot,
    week: Slot,
    week_of_month: Slot,
    julian: Slot,
    hour: Slot,
    minute: Slot,
    second: Slot,
    seconds_of_day: Slot,
    millis: Slot,
    micros: Slot,
    /// The number of fractional digits to which the seconds are rounded, from the keywords FF1 to FF6.
    precision: Option<u8>,
    /// 1 for PM; 0 for AM or missing.
    pub(super) pm: Slot,
    /// The hour uses the 12-hour clock.
    pub(super) is_12_hour: bool,
    /// 1 east of UTC, -1 west; 0 if the text names no zone.
    pub(super) zone_sign: i32,
    pub(super) zone_hours: Slot,
    pub(super) zone_minutes: Slot,
}

/// Expands a year of fewer than four digits into 1970 to 2069 if it is below 100, else into 1520 to 2519.
fn near_2020(year: i64) -> i64 {
    match year {
        ..70 => year + 2000,
        70..100 => year + 1900,
        100..520 => year + 2000,
        520..1000 => year + 1000,
        _ => year,
    }
}

fn out_of_range(text: &str) -> SqlError {
    SqlError::new(
        SqlState::DATETIME_FIELD_OVERFLOW,
        format!("date/time field value out of range: \"{text}\""),
    )
}

/// Scales a fraction of a second from `used` digits to `width` digits.
fn fraction(value: i64, used: usize, width: usize) -> i64 {
    value * 10i64.pow(width.saturating_sub(used) as u32)
}

impl Fields {
    pub(super) fn use_calendar(&mut self, calendar: Option<Calendar>) -> Result<(), SqlError> {
        if calendar.is_some() && self.calendar.is_some() && self.calendar != calendar {
            return Err(SqlError::new(
                SqlState::INVALID_DATETIME_FORMAT,
                "invalid combination of date conventions",
            )
            .with_hint(
                "Do not mix Gregorian and ISO week date conventions in a formatting template.",
            ));
        }
        self.calendar = self.calendar.or(calendar);
        Ok(())
    }

    /// Stores a number that was parsed from `used` characters.
    pub(super) fn set_number(
        &mut self,
        key: Key,
        value: i64,
        used: usize,
        word: &str,
    ) -> Result<(), SqlError> {
        let (slot, value) = match key {
            Key::Year(digits) | Key::IsoYear(digits) => {
                self.short_year = digits <= 2;
                let short = digits < 4 && used < 4;
                (&mut self.year, if short { near_2020(value) } else { value })
            }
            Key::Hour12 => {
                self.is_12_hour = true;
                (&mut self.hour, value)
            }
            Key::Hour => (&mut self.hour, value),
            Key::Minute => (&mut self.minute, value),
            Key::Second => (&mut self.second, value),
            Key::SecondsOfDay => (&mut self.seconds_of_day, value),
            Key::Milliseconds => (&mut self.millis, fraction(value, used, 3)),
            Key::Microseconds => (&mut self.micros, fraction(value, used, 6)),
            Key::Fraction(digits) => {
                self.precision = Some(digits);
                (&mut self.micros, fraction(value, used, 6))
            }
            Key::Month => (&mut self.month, value),
            Key::Day => (&mut self.day, value),
            Key::DayOfYear | Key::IsoDayOfYear => (&mut self.day_of_year, value),
            Key::Weekday => (&mut self.weekday, value),
            Key::IsoWeekday => (&mut self.weekday, if value >= 7 { 1 } else { value + 1 }),
            Key::Week | Key::IsoWeek => (&mut self.week, value),
            Key::WeekOfMonth => (&mut self.week_of_month, value),
            Key::Century => (&mut self.century, value),
            Key::Julian => (&mut self.julian, value),
            // a quarter does not determine the date
            _ => return Ok(()),
        };
        slot.set(value, word)
    }

    /// The resulting date and time; `22007` or `22008`, quoting the text, if the fields are invalid.
    pub(super) fn finish(mut self, text: &str) -> Result<ParsedDateTime, SqlError> {
        let micros = self.time(text)?;
        Ok(ParsedDateTime {
            days: self.date(text)?,
            micros,
            zone: self.zone(text)?,
        })
    }

    /// Microseconds since midnight.
    fn time(&self, text: &str) -> Result<i64, SqlError> {
        let of_day = self.seconds_of_day.0;
        let or = |slot: Slot, other: i64| if slot.known() { slot.0 } else { other };
        let mut hour = or(self.hour, of_day / 3600);
        let minute = or(self.minute, of_day % 3600 / 60);
        let second = or(self.second, of_day % 60);
        if self.is_12_hour {
            if !(1..=12).contains(&hour) {
                return Err(SqlError::new(
                    SqlState::INVALID_DATETIME_FORMAT,
                    format!("hour \"{hour}\" is invalid for the 12-hour clock"),
                )
                .with_hint("Use the 24-hour clock, or give an hour between 1 and 12."));
            }
            hour = hour % 12 + if self.pm.known() { 12 } else { 0 };
        }
        let fraction = self.millis.0 * 1000 + self.micros.0;
        let valid = (0..24).contains(&hour)
            && (0..SIXTY).contains(&minute)
            && (0..SIXTY).contains(&second)
            && (0..SECOND).contains(&fraction);
        if !valid {
            return Err(out_of_range(text));
        }
        let step = 10_i64.pow(self.precision.map_or(0, |digits| 6 - u32::from(digits)));
        Ok(hour * HOUR + minute * MINUTE + second * SECOND + (fraction + step / 2) / step * step)
    }

    fn zone(&self, text: &str) -> Result<Option<Zone>, SqlError> {
        if self.zone_sign == 0 {
            return Ok(None);
        }
        let (hours, minutes) = (self.zone_hours.0, self.zone_minutes.0);
        if !(0..=ZONE_HOURS_MAX).contains(&hours) || !(0..SIXTY).contains(&minutes) {
            return Err(SqlError::new(
                SqlState::INVALID_TIME_ZONE_DISPLACEMENT_VALUE,
                format!("time zone displacement out of range: \"{text}\""),
            ));
        }
        let seconds = (hours * 3600 + minutes * 60) as i32;
        Ok(Some(Zone::Fixed(self.zone_sign * seconds)))
    }

    /// The year, where 0 is 1 BC; `None` if the text has none.
    fn astronomical_year(&self) -> Option<i64> {
        let bc = self.bc.known();
        let century = if bc { -self.century.0 } else { self.century.0 };
        if self.year.known() && !(self.century.known() && self.short_year) {
            let year = if bc { -self.year.0 } else { self.year.0 };
            return Some(if year < 0 { year + 1 } else { year });
        }
        if !self.century.known() {
            return None;
        }
        // the last two digits within the century, whose last year ends in 00
        let of_century = self.year.0 % 100;
        Some(match (self.year.known(), century >= 0) {
            (false, true) => (century - 1) * 100 + 1,
            (false, false) => century * 100 + 1,
            (true, true) if of_century == 0 => century * 100,
            (true, false) if of_century == 0 => century * 100 + 1,
            (true, true) => (century - 1) * 100 + of_century,
            (true, false) => (century + 1) * 100 - of_century + 1,
        })
    }

    /// Days since 1970-01-01.
    fn date(&mut self, text: &str) -> Result<i64, SqlError> {
        let named_year = self.astronomical_year();
        let mut year = named_year.unwrap_or(0);
        let is_iso_week = self.calendar == Some(Calendar::IsoWeek);
        let mut start = None; // The date that a Julian day or an ISO week gives.
        if self.julian.known() {
            start = Some(self.julian.0 - JULIAN_1970);
        }
        if self.week.known() {
            if is_iso_week {
                start = Some(iso_week_start(year, self.week.0) + days_after_monday(self.weekday.0));
            } else {
                self.day_of_year.0 = (self.week.0 - 1) * 7 + 1;
            }
        }
        if self.week_of_month.known() {
            self.day.0 = (self.week_of_month.0 - 1) * 7 + 1;
        }
        let (mut month, mut day) = (1, 1);
        if let Some(days) = start {
            (year, month, day) = civil_from_days(days);
        }
        if self.day.known() {
            day = self.day.0;
        }
        if self.month.known() {
            month = self.month.0;
        }
        let of_year = self.day_of_year.0;
        if of_year != 0 && (month <= 1 || day <= 1) {
            if year == 0 && !self.bc.known() {
                return Err(SqlError::new(
                    SqlState::INVALID_DATETIME_FORMAT,
                    "cannot calculate day of year without year information",
                ));
            }
            if is_iso_week {
                return Ok(iso_week_start(year, 1) + of_year - 1);
            }
            let (derived_month, derived_day) = month_and_day(year, of_year);
            if month <= 1 {
                month = derived_month;
            }
            if day <= 1 {
                day = derived_day;
            }
        }
        let days = if named_year.or(start).is_some() {
            days_in_month(year, month)
        } else {
            31
        };
        if !(1..=12).contains(&month) || !(1..=days).contains(&day) {
            return Err(out_of_range(text));
        }
        Ok(days_from_civil(year, month, 1) + day - 1)
    }
}

/// Converts a day of the year to month and day; the month is 13 past the end of the year.
fn month_and_day(year: i64, of_year: i64) -> (i64, i64) {
    let mut day = of_year;
    for month in 1..=12 {
        let length = days_in_month(year, month);
        if day <= length {
            return (month, day);
        }
        day -= length;
    }
    debug_assert!(of_year > 365 + i64::from(is_leap(year)));
    (13, day)
}

/// `weekday` counts from 1 for Sunday; 0 stands for none.
fn days_after_monday(weekday: i64) -> i64 {
    match weekday {
        0 => 0,
        1 => 6,
        day => day - 2,
    }
}
