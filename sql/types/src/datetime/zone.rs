//! Time zones: names, abbreviations, offsets at an instant and for a wall-clock time.

use std::collections::{BTreeMap, HashMap};
use std::sync::LazyLock;

use chrono::{DateTime, NaiveDateTime, Offset, TimeZone};
use chrono_tz::OffsetComponents;
use pontoon_base::error::{SqlError, SqlState};

use super::civil::{check_timestamp, civil_from_days, days_from_civil, is_leap, weekday};
use super::{DAY, HOUR, INFINITY, NEG_INFINITY, SECOND};
use crate::load::rows;
use crate::{Datum, Interval};

/// A time zone of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Zone {
    /// A named zone.
    Named(chrono_tz::Tz),
    /// Seconds east of UTC.
    Fixed(i32),
    /// An abbreviation whose offset has changed with this zone, and its usual seconds east of UTC.
    Abbreviated(chrono_tz::Tz, i32),
    /// Seconds east of UTC, under a name such as that of `GMT+3`.
    Labelled(i32, Label),
}

/// The letters before the offset of a POSIX zone, in upper case and padded with zeros.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Label([u8; 7]);

impl Label {
    fn text(&self) -> &str {
        str::from_utf8(&self.0)
            .unwrap_or_default()
            .trim_end_matches('\0')
    }
}

/// chrono-tz lists daylight saving transitions for some years only; its tables are used up to this one.
const LAST_YEAR: i64 = 2090;

/// Moves an instant from [`LAST_YEAR`] on to an earlier year with the same weekdays and length, and thus the
/// same daylight saving dates. The calendar repeats every 28 years.
fn shift_to_covered_year(micros: i64) -> i64 {
    if micros < days_from_civil(LAST_YEAR, 1, 1) * DAY {
        return micros;
    }
    let (year, _, _) = civil_from_days(micros.div_euclid(DAY));
    let start = days_from_civil(year, 1, 1);
    let alike = (LAST_YEAR - 28..LAST_YEAR)
        .find(|y| {
            is_leap(*y) == is_leap(year) && weekday(days_from_civil(*y, 1, 1)) == weekday(start)
        })
        .unwrap_or(LAST_YEAR - 1);
    micros - (start - days_from_civil(alike, 1, 1)) * DAY
}

/// The timestamp as chrono's date and time, in a year that the tables of chrono-tz cover.
fn naive(micros: i64, tz: chrono_tz::Tz) -> Option<NaiveDateTime> {
    let at = |micros| DateTime::from_timestamp_micros(micros).map(|t| t.naive_utc());
    if micros >= days_from_civil(LAST_YEAR, 1, 1) * DAY {
        // Morocco's listed changes end before that year, and no rule continues them.
        let [winter, summer] = [1, 7].map(|month| at(days_from_civil(LAST_YEAR, month, 15) * DAY));
        let offset = |time: Option<_>| time.map(|time| tz.offset_from_utc_datetime(&time).fix());
        if offset(winter) == offset(summer) {
            return winter;
        }
    }
    at(shift_to_covered_year(micros))
}

impl Zone {
    /// UTC.
    pub const UTC: Self = Self::Fixed(0);

    /// The zone of a name, an abbreviation or a POSIX-like offset; `22023` if there is none.
    pub fn parse(name: &str) -> Result<Self, SqlError> {
        Self::lookup(name).ok_or_else(|| {
            SqlError::new(
                SqlState::INVALID_PARAMETER_VALUE,
                format!("time zone \"{name}\" not recognized"),
            )
        })
    }

    /// The zone of a name, if there is one.
    pub fn lookup(name: &str) -> Option<Self> {
        let name = name.trim();
        if let Some(zone) = abbreviation(name) {
            return Some(zone);
        }
        Self::from_full_name(name).map(|zone| match zone {
            Self::Named(chrono_tz::Tz::UTC | chrono_tz::Tz::Etc__UTC) => Self::UTC,
            zone => zone,
        })
    }

    /// Looks up a zone by tz database name (case-insensitive) or POSIX offset, which is positive west of UTC
    /// (`UTC+3`, `<+03>-03`). Abbreviations are not accepted.
    pub fn from_full_name(name: &str) -> Option<Self> {
        named(name)
            .map(Self::Named)
            .or_else(|| posix(name).map(Self::Fixed))
    }

    /// [`Self::from_full_name`] for the zone of a session, which keeps the letters of a POSIX zone.
    pub fn of_session(name: &str) -> Option<Self> {
        let (zone, mut label) = (Self::from_full_name(name)?, [0; 7]);
        let letters = Vec::from_iter(name.bytes().take_while(u8::is_ascii_alphabetic));
        match (zone, label.get_mut(..letters.len())) {
            (Self::Fixed(seconds), Some(place)) if !letters.is_empty() => {
                place.copy_from_slice(&letters.to_ascii_uppercase());
                Some(Self::Labelled(seconds, Label(label)))
            }
            _ => Some(zone),
        }
    }

    /// The name reported to clients and by SHOW TimeZone.
    pub fn name(&self) -> String {
        match self {
            Self::Named(tz) | Self::Abbreviated(tz, _) => tz.name().to_owned(),
            Self::Labelled(seconds, label) => {
                let mut west = String::new();
                write_offset(-*seconds, &mut west);
                let (sign, digits) = west.split_at(1);
                format!(
                    "{}{sign}{}",
                    label.text(),
                    digits.strip_prefix('0').unwrap_or(digits)
                )
            }
            Self::Fixed(0) => "UTC".to_owned(),
            Self::Fixed(seconds) => {
                let mut offset = String::new();
                write_offset(*seconds, &mut offset);
                let posix = offset.replace(['+', '-'], "");
                let sign = if *seconds > 0 { '-' } else { '+' };
                format!("<{offset}>{sign}{posix}")
            }
        }
    }

    /// Seconds east of UTC at an instant.
    pub fn offset_at(&self, utc_micros: i64) -> i32 {
        match self {
            Self::Fixed(seconds) | Self::Labelled(seconds, _) => *seconds,
            // Of these zones only Moscow's has names for its times, and `MSK` means none but its own.
            Self::Abbreviated(chrono_tz::Tz::Europe__Moscow, usual)
                if self.abbreviation_at(utc_micros) != "MSK" =>
            {
                *usual
            }
            Self::Named(tz) | Self::Abbreviated(tz, _) => naive(utc_micros, *tz).map_or(0, |t| {
                tz.offset_from_utc_datetime(&t).fix().local_minus_utc()
            }),
        }
    }

    /// Whether daylight saving time is in force at an instant.
    fn is_dst_at(&self, utc_micros: i64) -> bool {
        match self {
            Self::Fixed(_) | Self::Labelled(..) => false,
            Self::Named(tz) | Self::Abbreviated(tz, _) => naive(utc_micros, *tz)
                .is_some_and(|t| !tz.offset_from_utc_datetime(&t).dst_offset().is_zero()),
        }
    }

    /// Abbreviation at an instant ("CET").
    pub fn abbreviation_at(&self, utc_micros: i64) -> String {
        match self {
            Self::Labelled(_, label) => label.text().to_owned(),
            Self::Fixed(0) => "UTC".to_owned(),
            Self::Fixed(seconds) => {
                let mut out = String::new();
                write_offset(*seconds, &mut out);
                out
            }
            Self::Named(tz) | Self::Abbreviated(tz, _) => naive(utc_micros, *tz)
                .map_or_else(String::new, |t| tz.offset_from_utc_datetime(&t).to_string()),
        }
    }

    /// The rows of `pg_timezone_names` at an instant.
    pub fn catalog_rows(utc_micros: i64) -> Vec<Vec<Datum>> {
        let row = |tz: &chrono_tz::Tz| {
            let zone = Self::Named(*tz);
            vec![
                Datum::text(tz.name()),
                Datum::text(zone.abbreviation_at(utc_micros)),
                offset_interval(zone.offset_at(utc_micros)),
                Datum::Bool(zone.is_dst_at(utc_micros)),
            ]
        };
        chrono_tz::TZ_VARIANTS.iter().map(row).collect()
    }

    /// The rows of `pg_timezone_abbrevs`.
    pub fn abbreviation_rows() -> Vec<Vec<Datum>> {
        let all = ABBREVIATIONS.iter();
        all.map(|(name, (offset, is_dst, _))| {
            vec![
                Datum::text(*name),
                offset_interval(*offset),
                Datum::Bool(*is_dst),
            ]
        })
        .collect()
    }

    /// Seconds east of UTC for a local time. A time that a clock change skips gets the offset before the
    /// change; a time that occurs twice gets the offset after it.
    pub fn offset_of_local(&self, local_micros: i64) -> i32 {
        let tz = match self {
            Self::Named(tz) => tz,
            Self::Fixed(seconds) | Self::Labelled(seconds, _) => return *seconds,
            Self::Abbreviated(tz, _) => {
                let offset = Self::Named(*tz).offset_of_local(local_micros);
                return self.offset_at(local_micros.saturating_sub(i64::from(offset) * SECOND));
            }
        };
        let seconds = |t: &NaiveDateTime| match tz.offset_from_local_datetime(t) {
            chrono::LocalResult::Single(o) => Some(o.fix().local_minus_utc()),
            chrono::LocalResult::Ambiguous(_, later) => Some(later.fix().local_minus_utc()),
            chrono::LocalResult::None => None,
        };
        // A skipped time has no offset, so step back out of the gap. Some zones have skipped a whole day.
        let before = [0, 4 * HOUR, 25 * HOUR].map(|back| local_micros.saturating_sub(back));
        before
            .into_iter()
            .find_map(|local| seconds(&naive(local, *tz)?))
            .unwrap_or(0)
    }

    /// Converts a local time to UTC.
    pub fn to_utc(&self, local_micros: i64) -> Result<i64, SqlError> {
        if local_micros == INFINITY || local_micros == NEG_INFINITY {
            return Ok(local_micros);
        }
        check_timestamp(
            local_micros.saturating_sub(i64::from(self.offset_of_local(local_micros)) * SECOND),
        )
    }

    /// Converts a UTC instant to local time.
    pub fn to_local(&self, utc_micros: i64) -> i64 {
        if utc_micros == INFINITY || utc_micros == NEG_INFINITY {
            return utc_micros;
        }
        utc_micros.saturating_add(i64::from(self.offset_at(utc_micros)) * SECOND)
    }
}

/// Looks up a zone of the tz database, ignoring case.
pub(super) fn named(name: &str) -> Option<chrono_tz::Tz> {
    static NAMES: LazyLock<HashMap<String, chrono_tz::Tz>> = LazyLock::new(|| {
        chrono_tz::TZ_VARIANTS
            .iter()
            .map(|tz| (tz.name().to_ascii_lowercase(), *tz))
            .collect()
    });
    match name.parse() {
        Ok(tz) => Some(tz),
        Err(_) => NAMES.get(&name.to_ascii_lowercase()).copied(),
    }
}

/// Writes "+02", "+05:30", "-00:01:15".
pub fn write_offset(seconds: i32, out: &mut String) {
    use std::fmt::Write;
    let magnitude = seconds.unsigned_abs();
    let (h, m, s) = (magnitude / 3600, magnitude / 60 % 60, magnitude % 60);
    out.push(if seconds < 0 { '-' } else { '+' });
    let _ = write!(out, "{h:02}");
    if m != 0 || s != 0 {
        let _ = write!(out, ":{m:02}");
    }
    if s != 0 {
        let _ = write!(out, ":{s:02}");
    }
}

/// Parses "+5:30", "-08", "<+05>-05", "EST5" to seconds east of UTC. In the text, positive is west, unlike in
/// ISO offsets: PostgreSQL reads zone *names* the POSIX way.
fn posix(name: &str) -> Option<i32> {
    let rest = if let Some(quoted) = name.strip_prefix('<') {
        quoted.split_once('>')?.1
    } else {
        let letters = name.find(|c: char| !c.is_ascii_alphabetic())?;
        if letters != 0 && letters < 3 {
            return None;
        }
        name.get(letters..)?
    };
    let (sign, digits) = match rest.as_bytes().first()? {
        b'+' => (-1, rest.get(1..)?),
        b'-' => (1, rest.get(1..)?),
        b'0'..=b'9' => (-1, rest),
        _ => return None,
    };
    // Without a colon all digits are hours here.
    let seconds = match digits.contains(':') {
        true => parse_hms(digits),
        false => parse_hms(&format!("{digits}:0")),
    };
    seconds.map(|s| sign * s)
}

/// "5", "05", "0530", "5:30", "5:30:15" as seconds. As in PostgreSQL, an offset is less than a week.
pub fn parse_hms(text: &str) -> Option<i32> {
    let all_digits = |t: &str| !t.is_empty() && t.bytes().all(|b| b.is_ascii_digit());
    let parts: Vec<&str> = text.split(':').collect();
    let (h, m, s) = match parts.as_slice() {
        [one] if all_digits(one) => match one.len() {
            1 | 2 => (one.parse::<i32>().ok()?, 0, 0),
            3 | 4 => {
                let v: i32 = one.parse().ok()?;
                (v / 100, v % 100, 0)
            }
            5 | 6 => {
                let v: i32 = one.parse().ok()?;
                (v / 10_000, v / 100 % 100, v % 100)
            }
            _ => return None,
        },
        [h, m] if all_digits(h) && all_digits(m) => (h.parse().ok()?, m.parse().ok()?, 0),
        [h, m, s] if all_digits(h) && all_digits(m) && all_digits(s) => {
            (h.parse().ok()?, m.parse().ok()?, s.parse().ok()?)
        }
        _ => return None,
    };
    (h <= 167 && m < 60 && s < 60).then(|| h * 3600 + m * 60 + s)
}

/// PostgreSQL's default abbreviations, each with its seconds east of UTC and whether that is summer time.
static ABBREVIATIONS: LazyLock<BTreeMap<&'static str, (i32, bool, Zone)>> = LazyLock::new(|| {
    let all = rows(include_str!("abbreviations.tsv"));
    all.filter_map(|[name, offset, is_dst, zone]| {
        let offset = offset.parse().ok()?;
        let zone = zone
            .parse()
            .map_or(Zone::Fixed(offset), |tz| Zone::Abbreviated(tz, offset));
        Some((name, (offset, is_dst == "t", zone)))
    })
    .collect()
});

/// The zone that an abbreviation means.
pub fn abbreviation(name: &str) -> Option<Zone> {
    let found = ABBREVIATIONS.get(name.to_ascii_uppercase().as_str());
    found.map(|(.., zone)| *zone)
}

fn offset_interval(seconds: i32) -> Datum {
    Datum::Interval(Interval {
        months: 0,
        days: 0,
        micros: i64::from(seconds) * SECOND,
    })
}
