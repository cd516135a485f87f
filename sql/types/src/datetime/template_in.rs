//! `to_date` and `to_timestamp`: parses a text according to a template.
//!
//! [`Reader`] extracts the fields, and [`super::template_day`] combines them.

use pontoon_base::error::{SqlError, SqlState};

use super::template::{Field, Key, Piece, is_separator, tokenize};
use super::template_day::{Calendar, Fields};
use super::words::{DAYS, MONTHS};
use super::zone::Zone;
use crate::io::is_space;

/// The parsed date, time and zone.
#[derive(Debug)]
pub struct ParsedDateTime {
    /// Days since 1970-01-01.
    pub days: i64,
    /// Microseconds of the day.
    pub micros: i64,
    /// The zone that the text named.
    pub zone: Option<Zone>,
}

/// The months in Roman numerals, from December down, so that a numeral is tried before its prefixes.
const ROMAN: [&str; 12] = [
    "XII", "XI", "X", "IX", "VIII", "VII", "VI", "V", "IV", "III", "II", "I",
];

pub(super) fn invalid(message: String, detail: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_DATETIME_FORMAT, message).with_detail(detail.into())
}

fn invalid_value(value: &str, word: &str, detail: impl Into<String>) -> SqlError {
    invalid(format!("invalid value \"{value}\" for \"{word}\""), detail)
}

/// Parses a text according to a template.
pub fn parse_with_template(text: &str, template: &str) -> Result<ParsedDateTime, SqlError> {
    parse(text, &tokenize(template), false)
}

/// A template under the rules of the SQL standard: the text must have each of its pieces, and no more.
pub struct StandardTemplate<'a>(Vec<Piece<'a>>);

impl<'a> StandardTemplate<'a> {
    /// `22007` if a character outside quotes is neither in a keyword nor one of the standard's separators.
    pub fn new(template: &'a str) -> Result<Self, SqlError> {
        let pieces = tokenize(template);
        for piece in &pieces {
            if let Piece::Separator(c) | Piece::Text(c) = piece
                && !"-./,':; ".contains(*c)
            {
                return Err(mismatch(format!(
                    "invalid datetime format separator: \"{c}\""
                )));
            }
        }
        Ok(Self(pieces))
    }

    pub fn parse(&self, text: &str) -> Result<ParsedDateTime, SqlError> {
        parse(text, &self.0, true)
    }

    fn keys(&self) -> impl Iterator<Item = Key> {
        self.0.iter().filter_map(|piece| match piece {
            Piece::Field(field) => Some(field.key),
            _ => None,
        })
    }

    pub(crate) fn has_time(&self) -> bool {
        self.keys().any(Key::is_of_time)
    }

    pub(crate) fn has_date(&self) -> bool {
        let is_neutral = |key| matches!(key, Key::Exact | Key::ZoneHour | Key::ZoneMinute);
        self.keys().any(|key| !key.is_of_time() && !is_neutral(key))
    }
}

fn mismatch(message: String) -> SqlError {
    SqlError::new(SqlState::INVALID_DATETIME_FORMAT, message)
}

/// With `is_standard`, the rules of a `StandardTemplate` apply.
fn parse(text: &str, pieces: &[Piece<'_>], is_standard: bool) -> Result<ParsedDateTime, SqlError> {
    let mut reader = Reader {
        rest: text,
        skipped: 0,
        exact: is_standard,
        after_minus: false,
    };
    let mut fields = Fields::default();
    for (i, piece) in pieces.iter().enumerate() {
        if reader.rest.is_empty() && is_standard {
            return Err(mismatch(
                "input string is too short for datetime format".into(),
            ));
        } else if reader.rest.is_empty() {
            break;
        }
        let is_value_field = matches!(piece, Piece::Field(f) if f.key != Key::Exact);
        if !reader.exact && (is_value_field || i == 0) {
            reader.spaces();
        }
        match piece {
            Piece::Separator(c) if is_standard => reader.literal(*c, "separator")?,
            Piece::Quoted(c) if is_standard => reader.literal(*c, "character")?,
            Piece::Separator(_) => reader.separator(),
            Piece::Text(_) | Piece::Quoted(_) => reader.text(),
            Piece::Field(field) => {
                let number_follows = match pieces.get(i + 1) {
                    _ if field.ordinal.is_some() => false,
                    Some(Piece::Field(next)) => next.key.is_number(),
                    Some(Piece::Text(c) | Piece::Quoted(c) | Piece::Separator(c)) => {
                        c.is_ascii_digit()
                    }
                    None => false,
                };
                reader.field(*field, !number_follows, &mut fields)?;
                if !reader.exact {
                    reader.skipped = 0;
                    reader.spaces();
                }
            }
        }
    }
    if is_standard && !reader.rest.chars().all(is_space) {
        let message = "trailing characters remain in input string after datetime format";
        return Err(mismatch(message.into()));
    }
    fields.finish(text)
}

/// A cursor in the input text. In its methods, `word` is the template keyword, for errors.
struct Reader<'a> {
    rest: &'a str,
    /// Input characters skipped since the last field, minus the template characters that account for them.
    /// Negative if template separators had no match in the input.
    skipped: i32,
    /// FX: each template character consumes exactly one input character.
    exact: bool,
    /// The last skipped character was a minus, which may be the sign of a following `TZH`.
    after_minus: bool,
}

impl Reader<'_> {
    fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    fn skip(&mut self) {
        let mut chars = self.rest.chars();
        self.after_minus = chars.next() == Some('-');
        self.rest = chars.as_str();
    }

    fn spaces(&mut self) {
        while self.peek().is_some_and(is_space) {
            self.skip();
            self.skipped += 1;
        }
    }

    /// Consumes exactly this character; `kind` names it in the error.
    fn literal(&mut self, c: char, kind: &str) -> Result<(), SqlError> {
        if self.peek() != Some(c) {
            return Err(mismatch(format!("unmatched format {kind} \"{c}\"")));
        }
        self.skip();
        Ok(())
    }

    /// A template separator consumes one input separator, if present.
    fn separator(&mut self) {
        if self.exact {
            return self.skip();
        }
        self.skipped -= 1;
        if self.peek().is_some_and(|c| is_space(c) || is_separator(c)) {
            self.skip();
            self.skipped += 1;
        }
    }

    /// Any other template character consumes one input character, possibly one skipped earlier.
    fn text(&mut self) {
        if !self.exact && self.skipped > 0 {
            self.skipped -= 1;
        } else {
            self.skip();
        }
    }

    /// Parses an integer of `width` digits, or of any width if `any_width`; also returns its length in characters.
    fn number(
        &mut self,
        word: &str,
        width: usize,
        any_width: bool,
    ) -> Result<(i64, usize), SqlError> {
        self.spaces();
        let hint = "If your source string is not fixed-width, try using the \"FM\" modifier.";
        let source: String = if any_width {
            self.rest.to_owned()
        } else {
            self.rest.chars().take(width).collect()
        };
        let have = source.chars().count();
        if !any_width && have < width {
            return Err(invalid(
                format!("source string too short for \"{word}\" formatting field"),
                format!("Field requires {width} characters, but only {have} remain."),
            )
            .with_hint(hint));
        }
        let sign = usize::from(source.starts_with(['+', '-']));
        let digits = source
            .bytes()
            .skip(sign)
            .take_while(u8::is_ascii_digit)
            .count();
        let used = if digits == 0 { 0 } else { sign + digits };
        let shown = || self.rest.chars().take(width).collect::<String>();
        if used == 0 {
            return Err(invalid_value(&shown(), word, "Value must be an integer."));
        }
        if !any_width && used < width {
            return Err(invalid_value(
                &shown(),
                word,
                format!("Field requires {width} characters, but only {used} could be parsed."),
            )
            .with_hint(hint));
        }
        let number = source.get(..used).unwrap_or("");
        let value = number
            .parse::<i64>()
            .ok()
            .filter(|v| i32::try_from(*v).is_ok());
        let value = value.ok_or_else(|| {
            SqlError::new(
                SqlState::DATETIME_FIELD_OVERFLOW,
                format!("value for \"{word}\" in source string is out of range"),
            )
            .with_detail(format!(
                "Value must be in the range {} to {}.",
                i32::MIN,
                i32::MAX
            ))
        })?;
        self.rest = self.rest.get(used..).unwrap_or("");
        Ok((value, used))
    }

    /// Matches one of `names`, each truncated to `letters` characters, and returns its index.
    fn name(&mut self, names: &[&str], letters: usize, word: &str) -> Result<i64, SqlError> {
        for (i, name) in names.iter().enumerate() {
            let name = name.get(..letters).unwrap_or(name);
            if let Some((head, tail)) = self.rest.split_at_checked(name.len())
                && head.eq_ignore_ascii_case(name)
            {
                self.rest = tail;
                return Ok(i as i64);
            }
        }
        let shown = self.rest.split(is_space).next();
        Err(invalid_value(
            shown.unwrap_or(""),
            word,
            "The given value did not match any of the allowed values for this field.",
        ))
    }

    /// Skips the two characters of an ordinal suffix without checking them.
    fn ordinal(&mut self, field: Field<'_>) {
        if field.ordinal.is_some() {
            self.skip();
            self.skip();
        }
    }

    /// Parses the value of one keyword into `fields`. `any_width`: no number follows directly in the
    /// template, so this one takes all digits.
    fn field(
        &mut self,
        field: Field<'_>,
        any_width: bool,
        fields: &mut Fields,
    ) -> Result<(), SqlError> {
        let word = field.word;
        let any_width = any_width || field.fill_mode;
        let width = word.len();
        let full = usize::MAX;
        fields.use_calendar(Calendar::of(field.key))?;
        match field.key {
            Key::Exact => self.exact = true,
            Key::Meridiem { dots } => {
                let names = if dots { ["A.M.", "P.M."] } else { ["AM", "PM"] };
                fields.pm.set(self.name(&names, full, word)?, word)?;
                fields.is_12_hour = true;
            }
            Key::Era { dots } => {
                let names = if dots { ["A.D.", "B.C."] } else { ["AD", "BC"] };
                fields.bc.set(self.name(&names, full, word)?, word)?;
            }
            Key::MonthName => fields
                .month
                .set(self.name(&MONTHS, full, word)? + 1, word)?,
            Key::ShortMonthName => fields.month.set(self.name(&MONTHS, 3, word)? + 1, word)?,
            Key::RomanMonth => fields
                .month
                .set(12 - self.name(&ROMAN, full, word)?, word)?,
            Key::DayName => fields
                .weekday
                .set(self.name(&DAYS, full, word)? + 1, word)?,
            Key::ShortDayName => fields.weekday.set(self.name(&DAYS, 3, word)? + 1, word)?,
            Key::Zone | Key::Offset => {
                return Err(SqlError::new(
                    SqlState::FEATURE_NOT_SUPPORTED,
                    format!("formatting field \"{word}\" is only supported in to_char"),
                ));
            }
            Key::ZoneHour => {
                let minus = match self.peek() {
                    Some(sign @ ('+' | '-' | ' ')) => {
                        self.skip();
                        sign == '-'
                    }
                    _ => self.skipped > 0 && self.after_minus,
                };
                fields.zone_sign = if minus { -1 } else { 1 };
                let hours = self.number(word, 2, any_width)?.0;
                fields.zone_hours.set(hours, word)?;
            }
            Key::ZoneMinute => {
                if fields.zone_sign == 0 {
                    fields.zone_sign = 1;
                }
                let minutes = self.number(word, 2, any_width)?.0;
                fields.zone_minutes.set(minutes, word)?;
            }
            Key::GroupedYear => self.grouped_year(word, fields)?,
            key => {
                let width = match key {
                    Key::Hour12 | Key::Hour => 2,
                    Key::Fraction(digits) => usize::from(digits),
                    Key::Microseconds => 6,
                    Key::Milliseconds | Key::IsoDayOfYear => 3,
                    Key::IsoWeekday => 1,
                    _ => width,
                };
                let (value, used) = self.number(word, width, any_width)?;
                fields.set_number(key, value, used, word)?;
            }
        }
        if field.key.is_number() {
            self.ordinal(field);
        }
        Ok(())
    }

    /// Parses `Y,YYY`: a year with a comma after the thousands.
    fn grouped_year(&mut self, word: &str, fields: &mut Fields) -> Result<(), SqlError> {
        let digits = |text: &str, max: usize| {
            let found = text.bytes().take_while(u8::is_ascii_digit).take(max);
            found.count()
        };
        let thousands = digits(self.rest, 6);
        let parts = self
            .rest
            .split_at_checked(thousands)
            .and_then(|(head, tail)| {
                let tail = tail.strip_prefix(',')?;
                let (years, rest) = tail.split_at_checked(digits(tail, 3))?;
                let value = head.parse::<i64>().ok()? * 1000 + years.parse::<i64>().ok()?;
                Some((value, rest))
            });
        let Some((year, rest)) = parts else {
            return Err(SqlError::new(
                SqlState::INVALID_DATETIME_FORMAT,
                "invalid input string for \"Y,YYY\"",
            ));
        };
        self.rest = rest;
        fields.set_number(Key::Year(4), year, 4, word)
    }
}
