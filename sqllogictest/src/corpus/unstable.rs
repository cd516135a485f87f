//! The records whose result differs between runs: `suite/file<TAB>first-last<TAB>treatment<TAB>reason`.
//!
//! An entry covers the records that begin in those lines. The treatment `skip` does not run them; `any-rows`
//! runs them and accepts any rows, but no error. Both count as skipped, never as passed. `any-time` is for
//! a suite whose own script has a fixed time limit: it turns a timeout, and nothing else, into a skip.

use std::ops::RangeInclusive;
use std::path::Path;
use std::{fs, io};

use super::record::Record;
use crate::tally::{Failure, FailureKind};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Treatment {
    Skip,
    AnyRows,
    AnyTime,
}

/// One entry of the list.
#[derive(Debug)]
pub struct Unstable {
    /// The file, relative to its suite.
    pub file: String,
    pub(super) lines: RangeInclusive<usize>,
    pub(super) treatment: Treatment,
    pub(crate) reason: String,
}

impl Unstable {
    /// Reads the entries of one suite.
    ///
    /// # Errors
    /// When the list is unreadable, or an entry is malformed or has no reason.
    pub fn read(path: &Path, suite: &str) -> io::Result<Vec<Self>> {
        let failed = |why: String| io::Error::other(format!("{}: {why}", path.display()));
        let text = fs::read_to_string(path).map_err(|error| failed(error.to_string()))?;
        text.lines()
            .filter_map(|line| line.strip_prefix(suite)?.strip_prefix('/'))
            .map(|line| {
                Self::parse(line).ok_or_else(|| failed(format!("malformed entry {line:?}")))
            })
            .collect()
    }

    fn parse(line: &str) -> Option<Self> {
        let fields: Vec<&str> = line.trim_end().split('\t').collect();
        let &[file, lines, treatment, reason] = fields.as_slice() else {
            return None;
        };
        let (first, last) = lines.split_once('-').unwrap_or((lines, lines));
        Some(Self {
            file: file.to_owned(),
            lines: first.parse().ok()?..=last.parse().ok()?,
            treatment: match treatment {
                "skip" => Treatment::Skip,
                "any-rows" => Treatment::AnyRows,
                "any-time" => Treatment::AnyTime,
                _ => return None,
            },
            reason: reason.to_owned(),
        })
    }

    /// Whether the failure is a timeout that this entry turns into a skip.
    pub(crate) fn excuses_timeout(&self, failure: &Failure) -> bool {
        self.treatment == Treatment::AnyTime
            && failure.kind == FailureKind::Timeout
            && self
                .lines
                .clone()
                .any(|line| failure.place == format!("{}:{line}", self.file))
    }

    pub(super) fn covers(&self, record: &Record) -> bool {
        self.file == *record.file && self.lines.contains(&record.line)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_time_excuses_only_a_timeout_in_its_lines() {
        let entry = Unstable::parse("a\t7-8\tany-time\twhy").unwrap();
        let excuses = |place: &str, kind| {
            entry.excuses_timeout(&Failure::of_kind(place.to_owned(), "", kind))
        };
        assert!(excuses("a:7", FailureKind::Timeout));
        assert!(!excuses("a:6", FailureKind::Timeout));
        assert!(!excuses("a:7", FailureKind::Wrong));
    }
}
