//! The results of a test suite: passed records by file, and failures by cause, the most frequent first.
//!
//! A record is one statement or query of a test file, with its expected result.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};

use crate::wire::WireError;

/// How a record failed. Its text is the kind in a list of known failures.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FailureKind {
    /// Another answer than the expected one.
    Wrong,
    /// Success in place of an error.
    Accepted,
    /// SQLSTATE 0A000.
    Refused,
    /// A SQLSTATE of class XX.
    Internal,
    /// Any other unexpected SQLSTATE.
    Error(String),
    /// The session ended.
    Lost,
    /// No answer in time.
    Timeout,
    /// The record was not run, because its file was abandoned.
    Unreached,
}

impl FailureKind {
    pub(crate) fn of_sqlstate(code: &str) -> Self {
        match code {
            "0A000" => Self::Refused,
            _ if code.starts_with("XX") => Self::Internal,
            _ => Self::Error(code.to_owned()),
        }
    }

    pub(crate) fn of_error(error: &WireError) -> Self {
        match error {
            WireError::Server(server) => Self::of_sqlstate(&server.code),
            WireError::Timeout(_) => Self::Timeout,
            WireError::Closed | WireError::Io(_) | WireError::Protocol(_) => Self::Lost,
        }
    }
}

impl fmt::Display for FailureKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Wrong => "wrong",
            Self::Accepted => "accepted",
            Self::Refused => "refused",
            Self::Internal => "internal",
            Self::Error(code) => return write!(f, "error {code}"),
            Self::Lost => "lost",
            Self::Timeout => "timeout",
            Self::Unreached => "unreached",
        })
    }
}

/// One failed record.
#[derive(Debug, Clone)]
pub struct Failure {
    /// `file:line`.
    pub place: String,
    /// The statement.
    pub sql: String,
    /// The cause with everything specific taken out; failures with equal keys are counted together.
    pub key: String,
    /// The expected and the actual result.
    pub detail: String,
    /// How it failed.
    pub kind: FailureKind,
}

impl Failure {
    /// A wrong answer whose key is made from the text of an error or mismatch.
    pub fn new(place: String, sql: &str, cause: &str, detail: String) -> Self {
        Self {
            place,
            sql: sql.to_owned(),
            key: generalised(cause),
            detail,
            kind: FailureKind::Wrong,
        }
    }

    /// A failure whose kind is its only cause.
    pub(crate) fn of_kind(place: String, sql: &str, kind: FailureKind) -> Self {
        let failure = Self::new(place, sql, &kind.to_string(), String::new());
        Self { kind, ..failure }
    }
}

/// The results of the counted records of one file.
#[derive(Debug, Clone, Default)]
pub struct FileResult {
    /// The file's path relative to the suite's folder.
    pub name: String,
    /// Records that enter the pass rate; skipped and excluded ones, and those of included files, do not.
    pub counted: usize,
    /// Records that passed.
    pub passed: usize,
    /// The failed ones.
    pub failures: Vec<Failure>,
    /// The reason for each record that is skipped.
    pub skipped: Vec<String>,
    /// The places of those that are skipped as slow.
    pub slow: Vec<String>,
    /// Wall time in ms.
    pub elapsed_ms: u128,
    /// Why the file was abandoned, if it was: its remaining records were not run.
    pub broken: Option<String>,
}

/// The results of a whole suite.
#[derive(Debug, Default)]
pub struct Tally {
    /// Files in the order they ran.
    pub files: Vec<FileResult>,
}

impl Tally {
    /// Records that enter the pass rate.
    pub fn counted(&self) -> usize {
        self.files.iter().map(|file| file.counted).sum()
    }

    /// Records that passed.
    pub fn passed(&self) -> usize {
        self.files.iter().map(|file| file.passed).sum()
    }

    /// The failed records of all files.
    pub fn failures(&self) -> impl Iterator<Item = &Failure> {
        self.files.iter().flat_map(|file| &file.failures)
    }

    /// The number of skipped records by reason.
    pub fn skipped(&self) -> BTreeMap<&str, usize> {
        let mut counts = BTreeMap::new();
        for reason in self.files.iter().flat_map(|file| &file.skipped) {
            *counts.entry(reason.as_str()).or_default() += 1;
        }
        counts
    }

    /// Passed in per cent of counted; 0 when nothing counts.
    pub fn rate(&self) -> f64 {
        percent(self.passed(), self.counted())
    }

    /// One line a file.
    pub fn file_table(&self) -> String {
        let mut out = String::new();
        for file in &self.files {
            let note = file
                .broken
                .as_deref()
                .map(|why| format!("  {why}"))
                .unwrap_or_default();
            let _ = writeln!(
                out,
                "{:>6} of {:>6}  {:>6.2} %  {:>7.1} s  {}{note}",
                file.passed,
                file.counted,
                percent(file.passed, file.counted),
                file.elapsed_ms as f64 / 1000.0,
                file.name,
            );
        }
        out
    }

    /// The most frequent causes with one example each.
    pub fn causes(&self, limit: usize) -> String {
        let mut groups: BTreeMap<&str, (usize, &Failure)> = BTreeMap::new();
        for failure in self.failures() {
            groups.entry(&failure.key).or_insert((0, failure)).0 += 1;
        }
        let mut ordered: Vec<_> = groups.into_iter().collect();
        ordered.sort_by(|a, b| b.1.0.cmp(&a.1.0).then(a.0.cmp(b.0)));
        let mut out = String::new();
        for (key, (count, example)) in ordered.iter().take(limit) {
            let _ = writeln!(out, "{count:>6}  {key}");
            let _ = writeln!(
                out,
                "        {}  {}",
                example.place,
                shortened(&example.sql, 160)
            );
        }
        if ordered.len() > limit {
            let _ = writeln!(out, "        and {} rarer causes", ordered.len() - limit);
        }
        out
    }
}

/// `part` in per cent of `whole`; 0 when the whole is empty.
pub fn percent(part: usize, whole: usize) -> f64 {
    if whole == 0 {
        0.0
    } else {
        part as f64 * 100.0 / whole as f64
    }
}

/// The text on one line, cut to a number of characters.
pub fn shortened(text: &str, limit: usize) -> String {
    let flat = text.split_whitespace().collect::<Vec<_>>().join(" ");
    if flat.chars().count() <= limit {
        return flat;
    }
    let mut cut: String = flat.chars().take(limit).collect();
    cut.push('…');
    cut
}

/// Replaces quoted names and numbers, so that equal causes look equal.
fn generalised(text: &str) -> String {
    let mut out = String::new();
    let mut letters = text.lines().next().unwrap_or_default().chars().peekable();
    while let Some(letter) = letters.next() {
        match letter {
            '"' => {
                let name: String = letters.by_ref().take_while(|c| *c != '"').collect();
                // A built-in name identifies a missing feature; a test's own name does not.
                let shown = if name.starts_with("pg_") {
                    name.as_str()
                } else {
                    "…"
                };
                let _ = write!(out, "\"{shown}\"");
            }
            '0'..='9' if !out.ends_with(|c: char| c.is_alphanumeric()) => {
                let mut number = letter.to_string();
                while let Some(digit) = letters.next_if(|c| c.is_alphanumeric() || *c == '.') {
                    number.push(digit);
                }
                // A SQLSTATE names the cause; any other number is incidental.
                let keep = number.len() == 5 && number.chars().all(|c| c.is_ascii_alphanumeric());
                out.push_str(if keep { &number } else { "N" });
            }
            other => out.push(other),
        }
    }
    shortened(&out, 200)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn causes_that_differ_only_in_names_and_numbers_share_a_key() {
        let a = generalised("42P01: relation \"t1\" does not exist at 17");
        let b = generalised("42P01: relation \"other\" does not exist at 9");
        assert_eq!(a, b);
        assert_eq!(a, "42P01: relation \"…\" does not exist at N");
    }

    #[test]
    fn the_most_frequent_cause_is_listed_first() {
        let failure = |cause: &str| Failure::new("f:1".to_owned(), "s", cause, String::new());
        let tally = Tally {
            files: vec![FileResult {
                failures: vec![failure("rare"), failure("often 1"), failure("often 2")],
                counted: 4,
                passed: 1,
                ..FileResult::default()
            }],
        };
        assert!(tally.causes(5).trim_start().starts_with("2  often N"));
        assert!((tally.rate() - 25.0).abs() < f64::EPSILON);
    }
}
