//! The spellings of dates and timestamps: numbers in any order, names of months, and 12-hour clocks.
//!
//! [`SpelledDate`] keeps the three parts as written. Which is the day, and the century of a short year, are the
//! caller's decisions.

use chrono::NaiveDate;
use clap::ValueEnum;

/// A longer text is not tried.
const TEXT_BYTES_MAX: usize = 64;

/// The names of the months in English, German, French, Spanish, Italian, Portuguese and Dutch. Three or more
/// letters abbreviate a name.
const MONTHS: [&str; 12] = [
    "january januar jänner janvier enero gennaio janeiro januari",
    "february februar février febrero febbraio fevereiro februari",
    "march märz mrz mars marzo março maart mrt",
    "april avril abril aprile",
    "may mai mayo maggio maio mei",
    "june juni juin junio giugno junho",
    "july juli juillet julio luglio julho",
    "august août agosto augustus",
    "september septembre septiembre settembre setembro",
    "october oktober octobre octubre ottobre outubro",
    "november novembre noviembre novembro",
    "december dezember décembre diciembre dicembre dezembro",
];
const WEEKDAYS: &str = "monday tuesday wednesday thursday friday saturday sunday";

/// The order of day, month and year.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(super) enum DateOrder {
    Dmy,
    Mdy,
    Ymd,
}

impl DateOrder {
    pub(super) fn description(self) -> &'static str {
        match self {
            Self::Dmy => "the day first",
            Self::Mdy => "the month first",
            Self::Ymd => "the year first",
        }
    }
}

/// A time of day.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Clock {
    /// `HH:MM:SS` with all digits of the fraction.
    pub(super) time: String,
    /// `+HH:MM`, or as the file has it.
    pub(super) offset: Option<String>,
}

/// A date before its order is known.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct SpelledDate {
    parts: [u32; 3],
    /// The order, if the spelling fixes it.
    order: Option<DateOrder>,
    /// The index of the part that is the name of a month.
    named_month: Option<usize>,
    pub(super) has_short_year: bool,
    /// Written as in `31.01.2024`.
    pub(super) is_dotted: bool,
    pub(super) clock: Option<Clock>,
}

impl SpelledDate {
    /// Parses a date with an optional time. The day need not exist.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let text = Some(text.trim()).filter(|text| text.len() <= TEXT_BYTES_MAX)?;
        let (date, clock) = match text.split_once(':') {
            Some((before, _)) => {
                let date = before.trim_end_matches(|c: char| c.is_ascii_digit());
                (
                    date.strip_suffix(['T', 't', ' '])?,
                    Some(clock(text.get(date.len()..)?)?),
                )
            }
            None => (text, None),
        };
        let date = date.trim_end_matches([' ', ',']).to_lowercase();
        let mut words = date
            .split(|c| "-/., 年月日".contains(c))
            .filter(|word| !matches!(*word, "" | "de"))
            .peekable();
        words.next_if(|word| abbreviates(word, WEEKDAYS));
        let words: [&str; 3] = Vec::from_iter(words).try_into().ok()?;
        let named_month = words
            .iter()
            .position(|word| word.starts_with(char::is_alphabetic));
        let is_separated_by = |separator| date.matches(separator).count() >= 2;
        if named_month.is_none()
            && !['-', '/', '.'].into_iter().any(is_separated_by)
            && !date.contains('年')
        {
            return None;
        }
        let [first, second, third] = words.map(without_ordinal);
        let part = |at, word: &str| match named_month == Some(at) {
            true => month(word),
            false => word
                .parse()
                .ok()
                .filter(|_| word.starts_with(|c: char| c.is_ascii_digit())),
        };
        let parts = [part(0, first)?, part(1, second)?, part(2, third)?];
        let digits = |at, word: &str| {
            if named_month == Some(at) {
                1
            } else {
                word.len()
            }
        };
        let (order, has_short_year) = match (
            digits(0, first),
            digits(1, second),
            third.len(),
            named_month,
        ) {
            (_, _, _, Some(2)) => return None,
            (4, 1 | 2, 1 | 2, _) => (Some(DateOrder::Ymd), false),
            (_, 1 | 2, year @ (2 | 4), Some(0)) => (Some(DateOrder::Mdy), year == 2),
            (1 | 2, _, 4, Some(1)) => (Some(DateOrder::Dmy), false),
            (1 | 2, 1 | 2, year @ (2 | 4), _) => (None, year == 2),
            _ => return None,
        };
        Some(Self {
            parts,
            order,
            named_month,
            has_short_year,
            is_dotted: is_separated_by('.'),
            clock,
        })
    }

    /// The day under an order, unless the spelling fixes another. A short year is `first_year` or one of the
    /// 99 after it.
    pub(super) fn day(&self, order: DateOrder, first_year: i32) -> Option<NaiveDate> {
        let [first, second, third] = self.parts;
        let (year, month, day) = match self.order.unwrap_or(order) {
            DateOrder::Ymd if self.order.is_none() && !self.has_short_year => return None,
            DateOrder::Ymd => (first, second, third),
            DateOrder::Mdy if self.named_month != Some(1) => (third, first, second),
            DateOrder::Mdy | DateOrder::Dmy => (third, second, first),
        };
        let year = match i32::try_from(year).ok()? {
            short if self.has_short_year => first_year + (short - first_year).rem_euclid(100),
            0 => return None,
            year => year,
        };
        NaiveDate::from_ymd_opt(year, month, day)
    }
}

/// Whether the text starts with a date in ISO 8601, which the server reads the same under every setting.
pub(super) fn starts_as_iso(text: &str) -> bool {
    let after_year = text.trim_start_matches(|c: char| c.is_ascii_digit());
    let is_month_and_day = matches!(
        after_year.as_bytes(),
        [
            b'-',
            b'0'..=b'9',
            b'0'..=b'9',
            b'-',
            b'0'..=b'9',
            b'0'..=b'9',
            ..
        ]
    );
    text.len() - after_year.len() >= 4 && is_month_and_day
}

/// Whether each fraction in the text has only zeros beyond `digits`.
pub(super) fn fits_second_digits(text: &str, digits: usize) -> bool {
    text.split('.').skip(1).all(|after| {
        after
            .bytes()
            .take_while(u8::is_ascii_digit)
            .skip(digits)
            .all(|digit| digit == b'0')
    })
}

fn abbreviates(word: &str, names: &str) -> bool {
    word.len() >= 3
        && word.starts_with(char::is_alphabetic)
        && names.split(' ').any(|name| name.starts_with(word))
}

fn month(word: &str) -> Option<u32> {
    let mut matching = (1..)
        .zip(MONTHS)
        .filter(|(_, names)| abbreviates(word, names));
    matching
        .next()
        .map(|(number, _)| number)
        .filter(|_| matching.next().is_none())
}

/// Turns `1st` into `1`.
fn without_ordinal(word: &str) -> &str {
    let stripped = ["st", "nd", "rd", "th"]
        .into_iter()
        .find_map(|end| word.strip_suffix(end));
    stripped
        .filter(|number| number.parse::<u8>().is_ok())
        .unwrap_or(word)
}

/// Parses `H:MM[:SS[.F]] [AM|PM] [Z|UTC|+HH[:MM]]`.
fn clock(text: &str) -> Option<Clock> {
    let text = text.to_ascii_uppercase();
    let rest = text.trim_start_matches(|c: char| c.is_ascii_digit() || ":.,".contains(c));
    let time = text.strip_suffix(rest)?;
    let (time, fraction) = time.split_once(['.', ',']).unwrap_or((time, ""));
    let numbers: Option<Vec<u8>> = time.split(':').map(|part| part.parse().ok()).collect();
    let (hour, minute, second) = match *numbers?.as_slice() {
        [hour, minute] if fraction.is_empty() => (hour, minute, 0),
        [hour, minute, second] => (hour, minute, second),
        _ => return None,
    };
    let rest = rest.trim_start();
    let (hour, zone) = match (rest.strip_prefix("AM"), rest.strip_prefix("PM")) {
        (None, None) => (hour, rest),
        _ if !(1..=12).contains(&hour) => return None,
        (Some(zone), _) => (hour % 12, zone),
        (_, Some(zone)) => (hour % 12 + 12, zone),
    };
    if hour > 23
        || minute > 59
        || second > 59
        || !fraction.bytes().all(|byte| byte.is_ascii_digit())
    {
        return None;
    }
    let offset = match zone.trim_start() {
        "" => None,
        "Z" | "UTC" | "GMT" => Some("+00:00".to_owned()),
        offset => {
            let digits = offset.strip_prefix(['+', '-'])?.replace(':', "");
            let is_offset = matches!(digits.len(), 1..=4 | 6)
                && digits.bytes().all(|byte| byte.is_ascii_digit());
            Some(is_offset.then(|| offset.to_owned())?)
        }
    };
    let point = if fraction.is_empty() { "" } else { "." };
    let time = format!("{hour:02}:{minute:02}:{second:02}{point}{fraction}");
    Some(Clock { time, offset })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn day(text: &str, order: DateOrder) -> String {
        let day = SpelledDate::parse(text).and_then(|date| date.day(order, 1950));
        day.map(|day| day.to_string()).unwrap_or_default()
    }

    #[test]
    fn a_name_or_a_leading_year_fixes_the_order() {
        for text in [
            "2024-02-01",
            "2024/2/1",
            "2024年2月1日",
            "1 Feb 2024",
            "1. Februar 2024",
            "1 févr. 2024",
            "1 de febrero de 2024",
            "Thursday, February 1st, 2024",
            "01-Feb-24",
            "Feb 1, 2024 3:04 PM",
        ] {
            for order in [DateOrder::Dmy, DateOrder::Mdy] {
                assert_eq!(day(text, order), "2024-02-01", "{text}");
            }
        }
    }

    #[test]
    fn numbers_alone_follow_the_order() {
        for (text, expected) in [
            ("01/02/2024", ["2024-02-01", "2024-01-02", ""]),
            ("31.1.2024", ["2024-01-31", "", ""]),
            ("01-02-03", ["2003-02-01", "2003-01-02", "2001-02-03"]),
            ("1/31/50", ["", "1950-01-31", ""]),
            ("30/02/2024", ["", "", ""]),
            ("1 2 2024", ["", "", ""]),
            ("1.2.3", ["", "", ""]),
            ("1 jui 2024", ["", "", ""]),
        ] {
            let orders = [DateOrder::Dmy, DateOrder::Mdy, DateOrder::Ymd];
            assert_eq!(orders.map(|order| day(text, order)), expected, "{text}");
        }
    }

    #[test]
    fn a_clock_keeps_its_fraction_and_offset() {
        for (text, time, offset) in [
            ("12:05 am", "00:05:00", None),
            ("1:02:03,123456789\u{202f}PM", "13:02:03.123456789", None),
            ("23:59:59Z", "23:59:59", Some("+00:00")),
            ("08:00 -0530", "08:00:00", Some("-0530")),
        ] {
            let clock = clock(text).unwrap();
            assert_eq!(
                (clock.time.as_str(), clock.offset.as_deref()),
                (time, offset)
            );
        }
        for text in ["13:00 PM", "24:01", "1:2:3:4", "10:00 CST"] {
            assert_eq!(clock(text), None, "{text}");
        }
    }
}
