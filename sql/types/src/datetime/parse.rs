//! Date and time input: decodes the fields of a text into date, time and zone.

use pontoon_base::error::{SqlError, SqlState};

use super::civil::{
    check_date, check_timestamp, days_from_civil, days_in_month, days_to_timestamp,
};
use super::iso::read_iso;
use super::style::FieldOrder;
use super::words::{Field, Shape, fraction_micros, is_weekday, month, split};
use super::zone::{Zone, abbreviation, parse_hms};
use super::{DATE_INFINITY, DATE_NEG_INFINITY, DAY, HOUR, INFINITY, MINUTE, NEG_INFINITY, SECOND};
use crate::errors::{datetime_out_of_range, field_overflow, invalid_datetime};
use crate::registry::EvalContext;

/// Why a text was refused.
enum ParseFailure {
    Format,
    Overflow,
    /// The month is not 1 to 12 or the day not 1 to 31, which suggests another field order.
    MonthDay,
    /// The offset from UTC is out of range.
    Displacement,
    Other(SqlError),
}

impl ParseFailure {
    fn error(self, ty: &str, text: &str) -> SqlError {
        match self {
            Self::Format => invalid_datetime(ty, text),
            Self::Overflow => field_overflow(text),
            Self::MonthDay => field_overflow(text)
                .with_hint("Perhaps you need a different \"datestyle\" setting."),
            Self::Displacement => SqlError::new(
                SqlState::INVALID_TIME_ZONE_DISPLACEMENT_VALUE,
                format!("time zone displacement out of range: \"{text}\""),
            ),
            Self::Other(e) => e,
        }
    }
}

/// A word that stands for a date or time.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Special {
    Now,
    /// Days from today.
    Today(i64),
    Epoch,
    Infinity,
    NegInfinity,
    Midnight,
}

#[derive(Default)]
struct ParsedFields {
    order: FieldOrder,
    year: Option<i64>,
    two_digit_year: bool,
    month: Option<i64>,
    /// The month was given by name.
    text_month: bool,
    day: Option<i64>,
    day_of_year: Option<i64>,
    julian: Option<i64>,
    /// Microseconds since midnight, before AM or PM is applied.
    time: Option<i64>,
    zone: Option<Zone>,
    special: Option<Special>,
    bc: bool,
    pm: Option<bool>,
    /// A time is expected, as after `T`, so two digits alone are an hour.
    iso_time: bool,
}

impl ParsedFields {
    fn has_date(&self) -> bool {
        (self.year.is_some() && self.month.is_some() && self.day.is_some())
            || self.julian.is_some()
            || (self.year.is_some() && self.day_of_year.is_some())
    }

    /// Decodes `fields[i]` into `self`, according to its shape and to the fields decoded so far.
    fn field(&mut self, fields: &[Field], i: usize) -> Result<(), ParseFailure> {
        let Some((shape, text)) = fields.get(i) else {
            return Ok(());
        };
        match shape {
            Shape::Date => {
                if self.has_date() && self.time.is_some() && self.zone.is_none() {
                    // after a date and a time, a field with the separators of a date can only be a zone
                    self.zone = Some(Zone::lookup(text).ok_or(ParseFailure::Format)?);
                    return Ok(());
                }
                // "040506-08" after a date: a time without separators, and its zone
                if let Some((time, zone)) = text.split_once('-').filter(|_| self.has_date()) {
                    self.number(time, None)?;
                    return self.signed(&format!("-{zone}"));
                }
                if self.has_date() {
                    return Err(ParseFailure::Format);
                }
                self.date(text)
            }
            Shape::Time => {
                if self.time.is_some() {
                    return Err(ParseFailure::Format);
                }
                self.time = Some(time(text)?);
                Ok(())
            }
            Shape::Number => self.number(text, fields.get(i + 1)),
            Shape::Signed => self.signed(text),
            Shape::SignedWord => match text.as_str() {
                "-infinity" => self.set_special(Special::NegInfinity),
                "+infinity" => self.set_special(Special::Infinity),
                _ => Err(ParseFailure::Format),
            },
            Shape::Word => self.word(text),
        }
    }

    fn set_special(&mut self, special: Special) -> Result<(), ParseFailure> {
        if self.special.is_some() {
            return Err(ParseFailure::Format);
        }
        self.special = Some(special);
        Ok(())
    }

    /// Decodes a keyword, or the name of a month, weekday or zone.
    fn word(&mut self, word: &str) -> Result<(), ParseFailure> {
        match word {
            "now" => return self.set_special(Special::Now),
            "today" => return self.set_special(Special::Today(0)),
            "tomorrow" => return self.set_special(Special::Today(1)),
            "yesterday" => return self.set_special(Special::Today(-1)),
            "epoch" => return self.set_special(Special::Epoch),
            "infinity" => return self.set_special(Special::Infinity),
            "allballs" => {
                self.time = Some(0);
                self.zone = Some(Zone::UTC);
                return Ok(());
            }
            "midnight" => return self.set_special(Special::Midnight),
            "am" => self.pm = Some(false),
            "pm" => self.pm = Some(true),
            "ad" => {}
            "bc" => self.bc = true,
            "at" | "on" | "timezone" => {}
            "dst" => match &mut self.zone {
                Some(Zone::Fixed(seconds)) => *seconds += 3600,
                _ => return Err(ParseFailure::Format),
            },
            "t" => {
                self.iso_time = true;
            }
            "j" | "jd" | "julian" => {}
            _ if is_weekday(word) => {}
            _ => {
                if let Some(m) = month(word) {
                    if self.month.is_some() {
                        // the number parsed as the month is the day
                        if self.day.is_some() || self.text_month {
                            return Err(ParseFailure::Format);
                        }
                        self.day = self.month;
                    }
                    self.month = Some(m);
                    self.text_month = true;
                } else if let Some(zone) = abbreviation(word) {
                    if self.zone.is_some() {
                        return Err(ParseFailure::Format);
                    }
                    self.zone = Some(zone);
                } else if word.contains('/') || word.len() > 2 {
                    if self.zone.is_some() {
                        return Err(ParseFailure::Format);
                    }
                    match Zone::lookup(word) {
                        Some(zone) => self.zone = Some(zone),
                        None if word.contains('/') => {
                            return Err(ParseFailure::Other(SqlError::new(
                                SqlState::INVALID_PARAMETER_VALUE,
                                format!("time zone \"{word}\" not recognized"),
                            )));
                        }
                        None => return Err(ParseFailure::Format),
                    }
                } else {
                    return Err(ParseFailure::Format);
                }
            }
        }
        Ok(())
    }

    /// Parses a field with a leading sign as an offset from UTC.
    fn signed(&mut self, text: &str) -> Result<(), ParseFailure> {
        let (sign, digits) = match text.split_at_checked(1) {
            Some(("-", digits)) => (-1, digits),
            Some((_, digits)) => (1, digits),
            None => return Err(ParseFailure::Format),
        };
        let is_number = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_digit());
        if !digits.splitn(3, ':').all(is_number) {
            return Err(ParseFailure::Format);
        }
        let seconds = parse_hms(digits).filter(|seconds| *seconds < 16 * 3600);
        let seconds = seconds.ok_or(ParseFailure::Displacement)?;
        match self.zone {
            // "UTC+3" is a zone of POSIX style: its offset counts westwards
            Some(Zone::Fixed(_) | Zone::Abbreviated(..)) => {
                self.zone = Some(Zone::Fixed(-sign * seconds))
            }
            Some(Zone::Named(_) | Zone::Labelled(..)) => return Err(ParseFailure::Format),
            None => self.zone = Some(Zone::Fixed(sign * seconds)),
        }
        Ok(())
    }

    /// Decodes a date with separators, such as "1999-01-08" or "08-jan-1999".
    fn date(&mut self, text: &str) -> Result<(), ParseFailure> {
        let mut parts: Vec<&str> = Vec::new();
        let mut rest = text;
        while !rest.is_empty() {
            let first = rest.as_bytes().first().copied().unwrap_or(0);
            let length = rest
                .find(|c: char| {
                    if first.is_ascii_digit() {
                        !c.is_ascii_digit()
                    } else {
                        !c.is_ascii_alphabetic()
                    }
                })
                .unwrap_or(rest.len());
            let (part, tail) = rest.split_at_checked(length).ok_or(ParseFailure::Format)?;
            if part.is_empty() {
                return Err(ParseFailure::Format);
            }
            parts.push(part);
            rest = tail.trim_start_matches(|c: char| !c.is_ascii_alphanumeric());
        }
        if parts.len() > 3 {
            return Err(ParseFailure::Format);
        }
        let mut numbers = Vec::new();
        for part in parts {
            if part.bytes().all(|b| b.is_ascii_digit()) {
                numbers.push(part);
            } else if let Some(m) = month(part)
                && self.month.is_none()
            {
                self.month = Some(m);
                self.text_month = true;
            } else {
                return Err(ParseFailure::Format);
            }
        }
        for number in numbers {
            self.date_number(number)?;
        }
        Ok(())
    }

    /// Assigns a number to a date field, based on which fields are still missing.
    fn date_number(&mut self, digits: &str) -> Result<(), ParseFailure> {
        let value = i64::from(digits.parse::<i32>().map_err(|_| ParseFailure::Overflow)?);
        let year = |read: &mut Self| {
            read.two_digit_year = digits.len() <= 2;
            read.year = Some(value);
        };
        let is_year = digits.len() >= 3 || self.order == FieldOrder::Ymd;
        match (
            self.year.is_some(),
            self.month.is_some(),
            self.day.is_some(),
        ) {
            (false, false, false) if is_year => year(self),
            (false, false, false) if self.order == FieldOrder::Dmy => self.day = Some(value),
            (false, false, false) => self.month = Some(value),
            (false, true, false) if self.text_month && is_year => year(self),
            (false, true, false) => self.day = Some(value),
            (false, true, true) => year(self),
            (false, false, true) => self.month = Some(value),
            (true, false, false) if digits.len() == 3 => self.day_of_year = Some(value),
            (true, false, false) => self.month = Some(value),
            // "08 Jan 1999" in the order YMD: the first number was the day.
            (true, true, false) if self.text_month && self.two_digit_year && digits.len() >= 3 => {
                self.day = self.year;
                year(self);
            }
            (true, true, false) => self.day = Some(value),
            (true, false, true) => self.month = Some(value),
            (true, true, true) => {
                if self.text_month && self.two_digit_year && digits.len() > 2 {
                    // a further number of over two digits is the year; the short year becomes the day
                    self.day = self.year;
                    year(self);
                } else {
                    return Err(ParseFailure::Format);
                }
            }
        }
        Ok(())
    }

    /// Parses a numeric field: a time ("040506") once the date is complete, else a whole date ("19990108",
    /// "1999.008") or one part of it.
    fn number(&mut self, text: &str, next: Option<&Field>) -> Result<(), ParseFailure> {
        let (digits, fraction) = match text.split_once('.') {
            Some((d, f)) => (d, Some(f)),
            None => (text, None),
        };
        let part = |from: usize, to: usize| -> i64 {
            digits
                .get(from..to)
                .and_then(|d| d.parse().ok())
                .unwrap_or(0)
        };
        if self.has_date() && self.time.is_none() {
            let n = digits.len();
            if n == 6 || n == 4 || (n == 2 && self.iso_time) {
                let (m, s) = (
                    if n >= 4 { part(2, 4) } else { 0 },
                    if n == 6 { part(4, 6) } else { 0 },
                );
                let micros = fraction.map_or(0, fraction_micros);
                self.time = Some(clock(part(0, 2), m, s, micros)?);
                return Ok(());
            }
            // "8 am"
            if matches!(next, Some((Shape::Word, w)) if w == "am" || w == "pm") && n <= 2 {
                self.time = Some(clock(part(0, n), 0, 0, 0)?);
                return Ok(());
            }
            return Err(ParseFailure::Format);
        }
        if fraction.is_some() {
            if let Some(f) = fraction
                && f.len() == 3
                && digits.len() == 4
                && self.year.is_none()
            {
                self.year = Some(part(0, 4));
                self.day_of_year = f.parse().ok();
                return Ok(());
            }
            return Err(ParseFailure::Format);
        }
        let date_is_empty = self.year.is_none() && self.month.is_none() && self.day.is_none();
        match digits.len() {
            8 if date_is_empty => {
                self.year = Some(part(0, 4));
                self.month = Some(part(4, 6));
                self.day = Some(part(6, 8));
                Ok(())
            }
            6 if date_is_empty => {
                self.year = Some(part(0, 2));
                self.two_digit_year = true;
                self.month = Some(part(2, 4));
                self.day = Some(part(4, 6));
                Ok(())
            }
            n if n > 8 && date_is_empty => {
                self.date_number(digits.get(..n - 4).unwrap_or_default())?;
                self.month = Some(part(n - 4, n - 2));
                self.day = Some(part(n - 2, n));
                Ok(())
            }
            _ => self.date_number(digits),
        }
    }

    /// The validated date, as days since 1970-01-01 (Julian day 2,440,588).
    fn days(&self) -> Result<i64, ParseFailure> {
        if let Some(julian) = self.julian {
            return Ok(julian - 2_440_588);
        }
        let mut year = self.year.ok_or(ParseFailure::Format)?;
        if self.bc {
            if year <= 0 {
                return Err(ParseFailure::Overflow);
            }
            year = 1 - year;
        } else if self.two_digit_year {
            year += if year < 70 { 2000 } else { 1900 };
        } else if year <= 0 {
            return Err(ParseFailure::Overflow);
        }
        if let Some(of_year) = self.day_of_year {
            if !(1..=366).contains(&of_year) {
                return Err(ParseFailure::Format);
            }
            return Ok(days_from_civil(year, 1, 1) + of_year - 1);
        }
        let (month, day) = (
            self.month.ok_or(ParseFailure::Format)?,
            self.day.ok_or(ParseFailure::Format)?,
        );
        if !(1..=12).contains(&month) || !(1..=31).contains(&day) {
            return Err(ParseFailure::MonthDay);
        }
        if day > days_in_month(year, month) {
            return Err(ParseFailure::Overflow);
        }
        Ok(days_from_civil(year, month, day))
    }

    /// The time of day with AM and PM applied.
    fn clock(&self) -> Result<Option<i64>, ParseFailure> {
        let (Some(time), Some(pm)) = (self.time, self.pm) else {
            return Ok(self.time);
        };
        if time > 12 * HOUR + HOUR - 1 {
            return Err(ParseFailure::Overflow);
        }
        let hour12 = time / HOUR == 12;
        Ok(Some(match (pm, hour12) {
            (false, true) => time - 12 * HOUR,
            (true, false) => time + 12 * HOUR,
            _ => time,
        }))
    }
}

/// The validated time of day, as microseconds since midnight.
fn clock(h: i64, m: i64, s: i64, micros: i64) -> Result<i64, ParseFailure> {
    let total = || h * HOUR + m * MINUTE + s * SECOND + micros;
    if h > 24 || m > 59 || s > 60 || total() > DAY {
        return Err(ParseFailure::Overflow);
    }
    Ok(total())
}

/// "hh:mm", "hh:mm:ss", "hh:mm:ss.ffffff", "mm:ss.fff".
fn time(text: &str) -> Result<i64, ParseFailure> {
    let (text, fraction) = match text.split_once('.') {
        Some((t, f)) if f.bytes().all(|b| b.is_ascii_digit()) => (t, Some(f)),
        Some(_) => return Err(ParseFailure::Format),
        None => (text, None),
    };
    let mut numbers = Vec::new();
    for part in text.split(':') {
        numbers.push(part.parse::<i64>().map_err(|_| {
            if part.is_empty() {
                ParseFailure::Format
            } else {
                ParseFailure::Overflow
            }
        })?);
    }
    let micros = fraction.map_or(0, fraction_micros);
    match (numbers.as_slice(), fraction) {
        ([h, m], None) => clock(*h, *m, 0, 0),
        ([m, s], Some(_)) => clock(0, *m, *s, micros),
        ([h, m, s], _) => clock(*h, *m, *s, micros),
        _ => Err(ParseFailure::Format),
    }
}

/// Decodes the text of a date or timestamp.
fn read(text: &str, cx: &dyn EvalContext) -> Result<ParsedFields, ParseFailure> {
    let Some(iso) = read_iso(text) else {
        return read_any_form(text, cx.date_style().order);
    };
    let [year, month, day] = iso.date.map(Some);
    Ok(ParsedFields {
        year,
        month,
        day,
        time: iso
            .time
            .map(|[h, m, s, micros]| clock(h, m, s, micros))
            .transpose()?,
        zone: iso.offset.map(Zone::Fixed),
        ..ParsedFields::default()
    })
}

/// Splits a text into fields and decodes them.
fn read_any_form(text: &str, order: FieldOrder) -> Result<ParsedFields, ParseFailure> {
    let fields = split(text).ok_or(ParseFailure::Format)?;
    if fields.is_empty() {
        return Err(ParseFailure::Format);
    }
    let mut read = ParsedFields {
        order,
        ..ParsedFields::default()
    };
    // "J2451187", perhaps with a fraction of the day and a zone
    if let [
        (Shape::Word, word),
        (Shape::Number | Shape::Date, number),
        ..,
    ] = fields.as_slice()
        && matches!(word.as_str(), "j" | "jd" | "julian")
    {
        let (number, zone) = number.split_at(number.find('-').unwrap_or(number.len()));
        let (days, fraction) = number.split_at(number.find('.').unwrap_or(number.len()));
        read.julian = Some(
            days.parse::<i32>()
                .map_err(|_| ParseFailure::Format)?
                .into(),
        );
        if !fraction.is_empty() {
            let share: f64 = format!("0{fraction}")
                .parse()
                .map_err(|_| ParseFailure::Format)?;
            read.time = Some((share * DAY as f64) as i64);
        }
        if !zone.is_empty() {
            read.signed(zone)?;
        }
        for i in 2..fields.len() {
            read.field(&fields, i)?;
        }
        return Ok(read);
    }
    for i in 0..fields.len() {
        read.field(&fields, i)?;
    }
    Ok(read)
}

/// A parsed instant or local time, with the zone given in the text.
enum Moment {
    /// Local days since 1970-01-01, microseconds since midnight, and the zone if the text names one.
    Local(i64, i64, Option<Zone>),
    /// `now` as microseconds since 1970, or 0 for `epoch`, which is never shifted into the session's zone.
    Utc(i64),
    /// [`INFINITY`] or [`NEG_INFINITY`].
    Infinite(i64),
}

/// Parses the text of a date or timestamp, and resolves words such as `today`.
fn temporal(text: &str, cx: &dyn EvalContext) -> Result<Moment, ParseFailure> {
    let read = read(text, cx)?;
    let today = || {
        cx.time_zone()
            .to_local(cx.clock().transaction_time())
            .div_euclid(DAY)
    };
    let has_no_date = read.year.is_none() && read.month.is_none() && read.day.is_none();
    if let Some(special) = read.special {
        if !has_no_date {
            return Err(ParseFailure::Format);
        }
        let time = read.clock()?.unwrap_or(0);
        return Ok(match special {
            Special::Infinity => Moment::Infinite(INFINITY),
            Special::NegInfinity => Moment::Infinite(NEG_INFINITY),
            Special::Now => Moment::Utc(cx.clock().transaction_time()),
            Special::Epoch => Moment::Utc(0),
            Special::Today(by) => Moment::Local(today() + by, time, read.zone),
            Special::Midnight => return Err(ParseFailure::Format),
        });
    }
    Ok(Moment::Local(
        read.days()?,
        read.clock()?.unwrap_or(0),
        read.zone,
    ))
}

/// Input of `date`.
pub fn parse_date(text: &str, cx: &dyn EvalContext) -> Result<i32, SqlError> {
    let out_of_range = || {
        SqlError::new(
            SqlState::DATETIME_FIELD_OVERFLOW,
            format!("date out of range: \"{text}\""),
        )
    };
    match temporal(text, cx).map_err(|e| e.error("date", text))? {
        Moment::Local(days, ..) => check_date(days).map_err(|_| out_of_range()),
        Moment::Utc(0) => Ok(0),
        Moment::Utc(micros) => check_date(cx.time_zone().to_local(micros).div_euclid(DAY)),
        Moment::Infinite(INFINITY) => Ok(DATE_INFINITY),
        Moment::Infinite(_) => Ok(DATE_NEG_INFINITY),
    }
}

/// Input of `timestamp`: a zone in the text is read and ignored.
pub fn parse_timestamp(text: &str, cx: &dyn EvalContext) -> Result<i64, SqlError> {
    let quote_text_in_error = |r: Result<i64, SqlError>| {
        r.map_err(|_| {
            SqlError::new(
                SqlState::DATETIME_FIELD_OVERFLOW,
                format!("timestamp out of range: \"{text}\""),
            )
        })
    };
    match temporal(text, cx).map_err(|e| e.error("timestamp", text))? {
        Moment::Local(days, micros, _) => quote_text_in_error(days_to_timestamp(days, micros)),
        Moment::Utc(0) => Ok(0),
        Moment::Utc(micros) => Ok(cx.time_zone().to_local(micros)),
        Moment::Infinite(v) => Ok(v),
    }
}

/// Input of `timestamptz`.
pub fn parse_timestamptz(text: &str, cx: &dyn EvalContext) -> Result<i64, SqlError> {
    match temporal(text, cx).map_err(|e| e.error("timestamp with time zone", text))? {
        Moment::Local(days, micros, zone) => days_to_timestamp(days, micros)
            .and_then(|local| zone.unwrap_or_else(|| cx.time_zone()).to_utc(local))
            .and_then(check_timestamp)
            .map_err(|_| {
                SqlError::new(
                    SqlState::DATETIME_FIELD_OVERFLOW,
                    format!("timestamp out of range: \"{text}\""),
                )
            }),
        Moment::Utc(micros) | Moment::Infinite(micros) => Ok(micros),
    }
}

/// Microseconds since midnight and, if the text determines it, the offset in seconds east of UTC. `ty` is the
/// type name for errors.
fn parse_time_and_offset(
    text: &str,
    ty: &str,
    cx: &dyn EvalContext,
) -> Result<(i64, Option<i32>), SqlError> {
    let bad = |e: ParseFailure| e.error(ty, text);
    let mut fields = split(text).ok_or_else(|| bad(ParseFailure::Format))?;
    if matches!(fields.as_slice(), [(Shape::Word, word), _, ..] if word == "t") {
        fields.remove(0);
    }
    // "040506-08": a time without separators and its zone
    if let [(Shape::Date, both)] = fields.as_slice()
        && let Some((time, zone)) = both.split_once('-')
        && matches!(time.len(), 4 | 6)
    {
        let zone = format!("-{zone}");
        fields = vec![(Shape::Number, time.to_owned()), (Shape::Signed, zone)];
    }
    // "040506": digits alone are a time here
    let mut parsed = ParsedFields {
        iso_time: true,
        order: cx.date_style().order,
        ..ParsedFields::default()
    };
    if let Some((shape @ Shape::Number, digits)) = fields.first_mut() {
        let (head, fraction) = digits.split_once('.').unwrap_or((digits, ""));
        let head = head.to_owned();
        if matches!(head.len(), 4 | 6) {
            let colons = match head.len() {
                4 => format!(
                    "{}:{}",
                    head.get(..2).unwrap_or(""),
                    head.get(2..).unwrap_or("")
                ),
                6 => format!(
                    "{}:{}:{}.{fraction}",
                    head.get(..2).unwrap_or(""),
                    head.get(2..4).unwrap_or(""),
                    head.get(4..).unwrap_or("")
                ),
                _ => head,
            };
            *digits = colons.trim_end_matches('.').to_owned();
            *shape = Shape::Time;
        }
    }
    for i in 0..fields.len() {
        parsed.field(&fields, i).map_err(bad)?;
    }
    let now = || {
        let zone = cx.time_zone();
        let utc = cx.clock().transaction_time();
        (
            zone.to_local(utc).rem_euclid(DAY),
            Some(zone.offset_at(utc)),
        )
    };
    match parsed.special {
        Some(Special::Now) => return Ok(now()),
        Some(Special::Midnight) => return Ok((0, None)),
        Some(Special::Today(_)) if parsed.time.is_none() => return Ok((0, None)),
        Some(Special::Epoch) => return Ok((0, Some(0))),
        Some(_) => return Err(bad(ParseFailure::Format)),
        None => {}
    }
    let time = parsed
        .clock()
        .map_err(bad)?
        .ok_or_else(|| bad(ParseFailure::Format))?;
    let offset = match parsed.zone.or(parsed.has_date().then(|| cx.time_zone())) {
        None => None,
        Some(Zone::Fixed(seconds) | Zone::Labelled(seconds, _)) => Some(seconds),
        Some(zone @ Zone::Abbreviated(..)) if !parsed.has_date() => {
            Some(zone.offset_at(cx.clock().transaction_time()))
        }
        Some(zone) => {
            let days = parsed.days().map_err(bad)?;
            let local = days_to_timestamp(days, time)?;
            Some(zone.offset_of_local(local))
        }
    };
    Ok((time, offset))
}

/// Input of `time`.
pub fn parse_time(text: &str, cx: &dyn EvalContext) -> Result<i64, SqlError> {
    parse_time_and_offset(text, "time", cx).map(|(time, _)| time)
}

/// Input of `timetz`: time and seconds east of UTC.
pub fn parse_timetz(text: &str, cx: &dyn EvalContext) -> Result<(i64, i32), SqlError> {
    let (time, offset) = parse_time_and_offset(text, "time with time zone", cx)?;
    Ok((
        time,
        offset.unwrap_or_else(|| cx.time_zone().offset_at(cx.clock().transaction_time())),
    ))
}

/// Rejects an infinite timestamp, for operations that are undefined on it.
pub(super) fn finite(micros: i64) -> Result<i64, SqlError> {
    if micros == INFINITY || micros == NEG_INFINITY {
        Err(datetime_out_of_range("timestamp"))
    } else {
        Ok(micros)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn iso_forms_read_as_in_the_general_parser(
            text in "[0-2]0[0-9]{2}-[01][0-3]-[0-3][0-29]([ T][0-2][0-5]:[056][09]:[056][019](\\.[059]{1,9})?(Z|[-+][01][0-6](:[0356]0)?)?)?",
        ) {
            let outcome = |read: Result<ParsedFields, ParseFailure>| {
                let fields = read.and_then(|read| Ok((read.days()?, read.clock()?, read.zone)));
                fields.map_err(|failure| format!("{:?}", failure.error("timestamp", &text)))
            };
            let general = outcome(read_any_form(&text, FieldOrder::Dmy));
            prop_assert!(general.is_err() || read_iso(&text).is_some());
            prop_assert_eq!(outcome(read(&text, &crate::testing::FixedContext::UTC)), general);
        }
    }
}
