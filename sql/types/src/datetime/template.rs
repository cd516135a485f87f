//! Tokenizes the date/time templates of `to_char`, `to_date` and `to_timestamp`.

use pontoon_base::interrupt::InterruptCounter;

use crate::io::is_space;

/// A template keyword.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Key {
    /// `AD`, `BC`; with dots `A.D.`
    Era { dots: bool },
    /// `AM`, `PM`; with dots `A.M.`
    Meridiem { dots: bool },
    /// `CC`
    Century,
    /// `DAY`
    DayName,
    /// `DY`
    ShortDayName,
    /// `DDD`
    DayOfYear,
    /// `DD`
    Day,
    /// `D`: Sunday is 1
    Weekday,
    /// `FF1` to `FF6`
    Fraction(u8),
    /// `FX`: fixed format; on input, each separator of the template consumes exactly one character.
    Exact,
    /// `HH24`
    Hour,
    /// `HH12`, `HH`
    Hour12,
    /// `IDDD`
    IsoDayOfYear,
    /// `ID`
    IsoWeekday,
    /// `IW`
    IsoWeek,
    /// `IYYY` to `I`, with the number of digits
    IsoYear(u8),
    /// `J`
    Julian,
    /// `MI`
    Minute,
    /// `MM`
    Month,
    /// `MONTH`
    MonthName,
    /// `MON`
    ShortMonthName,
    /// `MS`
    Milliseconds,
    /// `OF`
    Offset,
    /// `Q`
    Quarter,
    /// `RM`
    RomanMonth,
    /// `SSSSS`, `SSSS`
    SecondsOfDay,
    /// `SS`
    Second,
    /// `TZH`
    ZoneHour,
    /// `TZM`
    ZoneMinute,
    /// `TZ`
    Zone,
    /// `US`
    Microseconds,
    /// `WW`
    Week,
    /// `W`
    WeekOfMonth,
    /// `Y,YYY`
    GroupedYear,
    /// `YYYY` to `Y`, with the number of digits
    Year(u8),
}

/// The keywords in upper case; each precedes the keywords that are its prefixes.
const KEYWORDS: &[(&str, Key)] = &[
    ("A.D.", Key::Era { dots: true }),
    ("A.M.", Key::Meridiem { dots: true }),
    ("AD", Key::Era { dots: false }),
    ("AM", Key::Meridiem { dots: false }),
    ("B.C.", Key::Era { dots: true }),
    ("BC", Key::Era { dots: false }),
    ("CC", Key::Century),
    ("DAY", Key::DayName),
    ("DDD", Key::DayOfYear),
    ("DD", Key::Day),
    ("DY", Key::ShortDayName),
    ("D", Key::Weekday),
    ("FF1", Key::Fraction(1)),
    ("FF2", Key::Fraction(2)),
    ("FF3", Key::Fraction(3)),
    ("FF4", Key::Fraction(4)),
    ("FF5", Key::Fraction(5)),
    ("FF6", Key::Fraction(6)),
    ("FX", Key::Exact),
    ("HH24", Key::Hour),
    ("HH12", Key::Hour12),
    ("HH", Key::Hour12),
    ("IDDD", Key::IsoDayOfYear),
    ("ID", Key::IsoWeekday),
    ("IW", Key::IsoWeek),
    ("IYYY", Key::IsoYear(4)),
    ("IYY", Key::IsoYear(3)),
    ("IY", Key::IsoYear(2)),
    ("I", Key::IsoYear(1)),
    ("J", Key::Julian),
    ("MI", Key::Minute),
    ("MM", Key::Month),
    ("MONTH", Key::MonthName),
    ("MON", Key::ShortMonthName),
    ("MS", Key::Milliseconds),
    ("OF", Key::Offset),
    ("P.M.", Key::Meridiem { dots: true }),
    ("PM", Key::Meridiem { dots: false }),
    ("Q", Key::Quarter),
    ("RM", Key::RomanMonth),
    ("SSSSS", Key::SecondsOfDay),
    ("SSSS", Key::SecondsOfDay),
    ("SS", Key::Second),
    ("TZH", Key::ZoneHour),
    ("TZM", Key::ZoneMinute),
    ("TZ", Key::Zone),
    ("US", Key::Microseconds),
    ("WW", Key::Week),
    ("W", Key::WeekOfMonth),
    ("Y,YYY", Key::GroupedYear),
    ("YYYY", Key::Year(4)),
    ("YYY", Key::Year(3)),
    ("YY", Key::Year(2)),
    ("Y", Key::Year(1)),
];

/// The letter case of a keyword, which determines that of its output.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Case {
    /// `MONTH`
    Upper,
    /// `Month`
    Title,
    /// `month`
    Lower,
}

/// A keyword with its modifiers.
#[derive(Clone, Copy, Debug)]
pub struct Field<'a> {
    pub key: Key,
    /// As written.
    pub word: &'a str,
    pub case: Case,
    /// FM: no padding.
    pub fill_mode: bool,
    /// TM: localized day and month names, without padding. Only English names are implemented.
    pub translated: bool,
    /// The ordinal suffix: `Some(true)` for `TH`, `Some(false)` for `th`.
    pub ordinal: Option<bool>,
}

/// A piece of a template.
#[derive(Clone, Copy, Debug)]
pub enum Piece<'a> {
    /// A keyword.
    Field(Field<'a>),
    /// A space or punctuation character outside quotes.
    Separator(char),
    /// A character within quotes.
    Quoted(char),
    /// Any other character.
    Text(char),
}

/// Whether a character is a separator of fields other than white space.
pub(super) fn is_separator(c: char) -> bool {
    c.is_ascii_punctuation()
}

impl Key {
    /// Whether the keyword stands for a part of the time of day.
    pub(super) fn is_of_time(self) -> bool {
        matches!(
            self,
            Self::Meridiem { .. }
                | Self::Hour
                | Self::Hour12
                | Self::Minute
                | Self::Second
                | Self::SecondsOfDay
                | Self::Milliseconds
                | Self::Microseconds
                | Self::Fraction(_)
        )
    }

    /// Whether the value that the keyword stands for begins with a digit.
    pub(super) fn is_number(self) -> bool {
        !matches!(
            self,
            Self::Era { .. }
                | Self::Meridiem { .. }
                | Self::DayName
                | Self::ShortDayName
                | Self::Exact
                | Self::MonthName
                | Self::ShortMonthName
                | Self::Offset
                | Self::RomanMonth
                | Self::ZoneHour
                | Self::Zone
        )
    }
}

/// The keyword at the start of `text`: its key, its case, its spelling, and the remaining text.
fn keyword(text: &str) -> Option<(Key, Case, &str, &str)> {
    let first = text.as_bytes().first()?.to_ascii_uppercase();
    KEYWORDS.iter().find_map(|(word, key)| {
        if word.as_bytes().first() != Some(&first) {
            return None;
        }
        let (head, tail) = text.split_at_checked(word.len())?;
        let case = if head == *word {
            Case::Upper
        } else if head.eq_ignore_ascii_case(word) {
            let mut letters = head.bytes();
            let first_is_lower = letters.next().is_some_and(|b| !b.is_ascii_uppercase());
            let names = [
                Key::DayName,
                Key::ShortDayName,
                Key::MonthName,
                Key::ShortMonthName,
            ];
            match (first_is_lower, letters.all(|b| !b.is_ascii_uppercase())) {
                (true, true) => Case::Lower,
                (false, true) if names.contains(key) => Case::Title,
                _ => return None,
            }
        } else {
            return None;
        };
        Some((*key, case, head, tail))
    })
}

/// Strips either spelling from the start of `text`; returns whether it was the upper-case one.
fn strip(text: &mut &str, upper: &str, lower: &str) -> Option<bool> {
    let (tail, capitals) = match text.strip_prefix(upper) {
        Some(tail) => (tail, true),
        None => (text.strip_prefix(lower)?, false),
    };
    *text = tail;
    Some(capitals)
}

/// Whether a template has names of days or months that follow `lc_time`.
pub fn follows_locale(template: &str) -> bool {
    let may_have_modifier = template.contains("TM") || template.contains("tm");
    may_have_modifier
        && tokenize(template).iter().any(|piece| {
            matches!(
                piece,
                Piece::Field(Field {
                    translated: true,
                    key: Key::DayName | Key::ShortDayName | Key::MonthName | Key::ShortMonthName,
                    ..
                })
            )
        })
}

/// Tokenizes a template. A modifier that precedes no keyword is dropped.
pub fn tokenize(template: &str) -> Vec<Piece<'_>> {
    let (mut out, mut steps) = (Vec::new(), InterruptCounter::default());
    let mut rest = template;
    while !rest.is_empty() {
        steps.checkpoint();
        let fill = strip(&mut rest, "FM", "fm").is_some();
        let translated = !fill && strip(&mut rest, "TM", "tm").is_some();
        if let Some((key, case, word, tail)) = keyword(rest) {
            rest = tail;
            let ordinal = strip(&mut rest, "TH", "th");
            // PostgreSQL accepts the suffix SP (spell mode) and ignores it.
            if ordinal.is_none() {
                rest = rest.strip_prefix("SP").unwrap_or(rest);
            }
            out.push(Piece::Field(Field {
                key,
                word,
                case,
                fill_mode: fill,
                translated,
                ordinal,
            }));
            continue;
        }
        if let Some(tail) = rest.strip_prefix('"') {
            rest = quoted(tail, &mut out);
            continue;
        }
        if rest.starts_with("\\\"") {
            rest = rest.get(1..).unwrap_or("");
        }
        let mut chars = rest.chars();
        out.extend(chars.next().map(|c| {
            if is_separator(c) || is_space(c) {
                Piece::Separator(c)
            } else {
                Piece::Text(c)
            }
        }));
        rest = chars.as_str();
    }
    out
}

/// Copies up to the next quote and returns the remaining text.
fn quoted<'a>(text: &'a str, out: &mut Vec<Piece<'a>>) -> &'a str {
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match c {
            '"' => break,
            '\\' => out.push(Piece::Quoted(chars.next().unwrap_or('\\'))),
            c => out.push(Piece::Quoted(c)),
        }
    }
    chars.as_str()
}
