//! The paths in a target. A file's *stem* is its path without checksum and extension.
//!
//! ```text
//! SERIES/full/STAMP/manifest                          written last
//! SERIES/full/STAMP/catalog, globals
//! SERIES/full/STAMP/DATABASE/schema
//! SERIES/full/STAMP/DATABASE/SCHEMA.TABLE/rows
//! SERIES/changes/DAY/STAMP_STAMP_PART[c][z]           c: changes the catalog; z: the last part
//! histories/HISTORY/turn-NUMBER, follows-STAMP        plain, without checksum and extension
//! ```
//!
//! A *stamp* is a timestamp in UTC, with its logical counter: `20270104T010953.123Z000017`.

use chrono::{DateTime, NaiveDateTime};
use pontoon_kv::Timestamp;
use pontoon_kv::oracle::Timeline;
use pontoon_kv::timestamp::LOGICAL_BITS;

use super::target::split_path;

const STAMP_TIME: &str = "%Y%m%dT%H%M%S%.3f";
const HISTORIES: &str = "histories";
pub(crate) const MANIFEST: &str = "manifest";

fn formatted(at: Timestamp, format: &str) -> String {
    let time = i64::try_from(at.millis())
        .ok()
        .and_then(DateTime::from_timestamp_millis);
    time.unwrap_or_default().format(format).to_string()
}

pub(crate) fn stamp(at: Timestamp) -> String {
    format!(
        "{}Z{:06}",
        formatted(at, STAMP_TIME),
        at.0 & ((1 << LOGICAL_BITS) - 1)
    )
}

/// Reads a [`stamp`].
pub fn timestamp_named(stamp: &str) -> Option<Timestamp> {
    let (time, counter) = stamp.split_once('Z')?;
    let millis = NaiveDateTime::parse_from_str(time, STAMP_TIME)
        .ok()?
        .and_utc()
        .timestamp_millis();
    let counter = counter
        .parse::<u64>()
        .ok()
        .filter(|own| own >> LOGICAL_BITS == 0)?;
    Some(Timestamp(
        Timestamp::from_millis(millis.try_into().ok()?).0 | counter,
    ))
}

/// A timestamp as a constant of `timestamptz`.
pub(crate) fn time_text(at: Timestamp) -> String {
    formatted(at, "%Y-%m-%d %H:%M:%S%.3f+00")
}

/// The real time of a timestamp, as a constant of `timestamptz`.
pub(crate) fn real_time_text(timeline: &Timeline, at: Timestamp) -> String {
    time_text(as_timestamp(timeline.time_of(at)))
}

pub(crate) fn as_timestamp(time_ms: i64) -> Timestamp {
    Timestamp::from_millis(time_ms.max(0).cast_unsigned())
}

pub(crate) fn full_folder(series: &str, at: Timestamp) -> String {
    format!("{series}/full/{}", stamp(at))
}

pub(crate) fn changes_folder(series: &str, day: Timestamp) -> String {
    format!("{series}/changes/{}", formatted(day, "%Y%m%d"))
}

/// The history in the name of a series.
pub(crate) fn history_of(series: &str) -> &str {
    series
        .split_once('-')
        .map_or(series, |(history, _)| history)
}

pub(crate) fn history_folder(history: &str) -> String {
    format!("{HISTORIES}/{history}")
}

/// These paths sort by turn.
pub(crate) fn turn_path(history: &str, turn: u64) -> String {
    format!("{}/turn-{turn:012}", history_folder(history))
}

/// Reads a [`turn_path`].
pub(crate) fn turn_in(path: &str) -> Option<u64> {
    path.rsplit_once("/turn-")?.1.parse().ok()
}

/// Says that a history continues the one without turns of its cluster, which has ended at `until`.
pub(crate) fn follows_path(history: &str, until: Timestamp) -> String {
    format!("{}/follows-{}", history_folder(history), stamp(until))
}

/// Reads a [`follows_path`]: the earlier history, the later one, and the end of the earlier.
pub(crate) fn follows_in(path: &str) -> Option<(&str, &str, Timestamp)> {
    let path = path.strip_prefix(HISTORIES)?.strip_prefix('/')?;
    let (later, until) = path.split_once("/follows-")?;
    Some((later.split_once('_')?.0, later, timestamp_named(until)?))
}

/// The folder of an object: its name if any file system takes that, and otherwise its OID too.
pub(crate) fn folder_of(name: &str, oid: u32, is_secret: bool) -> String {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '_' | '.');
    if is_secret {
        oid.to_string()
    } else if name.chars().all(is_plain) && !name.starts_with('.') {
        name.to_owned()
    } else {
        format!(
            "{}-{oid}",
            name.replace(|c: char| !c.is_ascii_alphanumeric(), "_")
        )
    }
}

/// A file of a segment, which has the changes after `from` and up to `to`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct PartName {
    pub(crate) from: Timestamp,
    pub(crate) to: Timestamp,
    pub(crate) number: u32,
    pub(crate) has_catalog: bool,
    pub(crate) is_last: bool,
}

impl PartName {
    pub(crate) fn stem(&self, series: &str) -> String {
        let (folder, from, to) = (
            changes_folder(series, self.to),
            stamp(self.from),
            stamp(self.to),
        );
        let flags = [(self.has_catalog, 'c'), (self.is_last, 'z')];
        let flags = String::from_iter(
            flags
                .iter()
                .filter(|(is_set, _)| *is_set)
                .map(|(_, flag)| flag),
        );
        format!("{folder}/{from}_{to}_{}{flags}", self.number)
    }

    fn parse(name: &str) -> Option<Self> {
        let (from, rest) = name.split_once('_')?;
        let (to, part) = rest.split_once('_')?;
        Some(Self {
            from: timestamp_named(from)?,
            to: timestamp_named(to)?,
            number: part.trim_end_matches(['c', 'z']).parse().ok()?,
            has_catalog: part.contains('c'),
            is_last: part.contains('z'),
        })
    }
}

/// What a file is.
#[derive(PartialEq, Debug)]
pub(super) enum FileRole {
    Manifest(Timestamp),
    /// Any other file of the full backup at this timestamp.
    OfFull(Timestamp),
    Part(PartName),
}

/// The series and the role of a file; `None` for one that belongs to no backup.
pub(super) fn role_of(path: &str) -> Option<(&str, FileRole)> {
    let mut parts = path.splitn(4, '/');
    let (series, kind, folder, rest) = (parts.next()?, parts.next()?, parts.next()?, parts.next()?);
    let stem = split_path(rest).map(|(stem, _)| stem);
    let role = match kind {
        "full" if stem == Some(MANIFEST) => FileRole::Manifest(timestamp_named(folder)?),
        "full" => FileRole::OfFull(timestamp_named(folder)?),
        "changes" => FileRole::Part(PartName::parse(stem?)?),
        _ => return None,
    };
    Some((series, role))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_back() {
        let from = Timestamp(Timestamp::from_millis(1_799_024_993_123).0 + 17);
        assert_eq!(stamp(from), "20270104T010953.123Z000017");
        let name = PartName {
            from,
            to: Timestamp(from.0 + 1),
            number: 12,
            has_catalog: false,
            is_last: true,
        };
        let path = format!("{}.0123456789abcdef.parquet", name.stem("s"));
        assert_eq!(role_of(&path), Some(("s", FileRole::Part(name))));
        assert_eq!(role_of(&format!("{path}.1f-partial")), None);
        assert_eq!(folder_of("../Ä", 7, false), "____-7");
    }
}
