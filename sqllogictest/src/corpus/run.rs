//! Runs the files of a sqllogictest suite against a server (the target) and tallies passed and failed
//! records.
//!
//! A record that gets no answer in time is cancelled, counted as failed, and the file goes on in a new
//! session; after [`LOST_SESSIONS_MAX`] lost sessions, or when the server died, the rest of the file counts
//! as failed.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::compare::{Mismatch, check};
use super::exclude::{Exclusion, Exclusions};
use super::parse::{ParseFailure, parse_file};
use super::record::{Dialect, Expectation, Kind, Record};
use super::sample::{chosen, is_query, quotas};
use super::unstable::{Treatment, Unstable};
use crate::mode::Mode;
use crate::tally::{Failure, FailureKind, FileResult, Tally};
use crate::target::Target;
use crate::wire::{Client, Outcome, WireError};

/// Sessions that one file may lose before it is given up.
const LOST_SESSIONS_MAX: usize = 5;
/// The database in which the expected results of the suites other than SQLite's were recorded.
const RECORDING_DATABASE: &str = "cmp_f0ed1dac";
/// Expected and received lines that a failure shows at most.
const SHOWN_LINES_MAX: usize = 12;
/// A query is slow if it takes more than the time limit divided by this.
const SLOW_QUERY_DIVISOR: u32 = 15;
/// The same for a statement, which gets more time because later records need its effects.
const SLOW_STATEMENT_DIVISOR: u32 = 4;

/// Which records are skipped because they come too close to the time limit.
#[derive(Debug)]
pub enum SlowRecords {
    /// Those at these places.
    Listed(BTreeSet<String>),
    /// Those that exceed a fraction of the limit in this run. Their file then runs again without them, so that
    /// its other records have the results that they have with `Listed`.
    Measured,
}

/// Why a suite cannot run.
#[derive(Debug, thiserror::Error)]
pub enum SuiteError {
    /// A file cannot be parsed.
    #[error(transparent)]
    Parse(#[from] ParseFailure),
    /// The list of unstable records is out of date for this file and line.
    #[error("the unstable entry {0}:{1} covers no record")]
    Stale(String, usize),
}

/// A suite and how to run it.
#[derive(Debug)]
pub struct Suite {
    /// The folder of its files.
    pub folder: PathBuf,
    /// The files, relative to the folder.
    pub files: Vec<PathBuf>,
    /// How results are written.
    pub dialect: Dialect,
    /// The engine label of `skipif` and `onlyif` lines.
    pub label: String,
    /// Records that do not count.
    pub exclusions: Exclusions,
    /// About how many queries to run in all; `None` runs everything.
    pub query_budget: Option<usize>,
    /// Records whose result differs between runs.
    pub unstable: Vec<Unstable>,
    /// Records that take too long.
    pub slow: SlowRecords,
}

/// All files below a folder with this extension, sorted, relative to the folder.
pub fn list_files(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut todo = vec![folder.to_owned()];
    while let Some(current) = todo.pop() {
        for entry in std::fs::read_dir(&current).into_iter().flatten().flatten() {
            let path = entry.path();
            if path.is_dir() {
                todo.push(path);
            } else if path.extension().is_some_and(|found| found == extension)
                && let Ok(relative) = path.strip_prefix(folder)
            {
                found.push(relative.to_owned());
            }
        }
    }
    found.sort();
    found
}

impl Suite {
    /// Runs every file; `progress` is called after each.
    ///
    /// # Errors
    /// See [`SuiteError`]. A crashed server only fails records.
    pub fn run(
        &self,
        target: &mut Target,
        progress: &mut dyn FnMut(&FileResult),
    ) -> Result<Tally, SuiteError> {
        let mut parsed = Vec::new();
        for file in &self.files {
            let name = file.display().to_string();
            parsed.push((name.clone(), parse_file(&self.folder.join(file), &name)?));
        }
        for entry in &self.unstable {
            let mut records = parsed.iter().flat_map(|(_, records)| records);
            if !records.any(|record| entry.covers(record)) {
                return Err(SuiteError::Stale(entry.file.clone(), *entry.lines.start()));
            }
        }
        let counts: Vec<usize> = parsed
            .iter()
            .map(|(_, records)| records.iter().filter(|record| is_query(record)).count())
            .collect();
        let quota = match self.query_budget {
            Some(budget) => quotas(&counts, budget),
            None => counts,
        };
        let mut tally = Tally::default();
        for ((name, records), quota) in parsed.into_iter().zip(quota) {
            let sampled = chosen(&records, quota);
            let records: Vec<&Record> = records
                .iter()
                .zip(sampled)
                .filter(|(record, is_sampled)| *is_sampled && record.applies_to(&self.label))
                .map(|(record, _)| record)
                .take_while(|record| record.kind != Kind::Halt)
                .collect();
            let result = match &self.slow {
                SlowRecords::Listed(slow) => self.run_file(target, &name, &records, slow),
                SlowRecords::Measured => self.measure_file(target, &name, &records),
            };
            progress(&result);
            tally.files.push(result);
        }
        Ok(tally)
    }

    /// Runs a file until no further record is slow.
    fn measure_file(&self, target: &mut Target, name: &str, records: &[&Record]) -> FileResult {
        let mut slow = BTreeSet::new();
        loop {
            let result = self.run_file(target, name, records, &slow);
            let before = slow.len();
            let late = result
                .failures
                .iter()
                .filter(|failure| failure.kind == FailureKind::Timeout);
            slow.extend(late.map(|failure| failure.place.clone()));
            if slow.len() == before {
                return result;
            }
        }
    }

    /// How long a counted record may take.
    fn time_limit(&self, record: &Record, limit: Duration) -> Duration {
        match self.slow {
            SlowRecords::Listed(_) => limit,
            SlowRecords::Measured if is_query(record) => limit / SLOW_QUERY_DIVISOR,
            SlowRecords::Measured => limit / SLOW_STATEMENT_DIVISOR,
        }
    }

    /// Whether a record must run, and if so whether it counts. Notes the reason of a skip in `result`.
    fn admit(
        &self,
        record: &Record,
        slow: &BTreeSet<String>,
        result: &mut FileResult,
    ) -> Option<bool> {
        let (reason, is_run) = if record.is_from_include {
            return Some(false);
        } else if let Some(exclusion) = self.exclusions.of(&record.file, record.line) {
            (
                "PostgreSQL fails the record too",
                exclusion != Exclusion::Skip,
            )
        } else if expects_database_name(record) {
            (
                "the expected rows name the database of their recording",
                true,
            )
        } else if let Some(entry) = self.unstable_entry(record, Treatment::Skip) {
            (entry.reason.as_str(), false)
        } else if slow.contains(&place(record)) {
            result.slow.push(place(record));
            ("too slow when the list was written", false)
        } else {
            return Some(true);
        };
        result.skipped.push(reason.to_owned());
        is_run.then_some(false)
    }

    fn unstable_entry(&self, record: &Record, treatment: Treatment) -> Option<&Unstable> {
        self.unstable
            .iter()
            .find(|entry| entry.treatment == treatment && entry.covers(record))
    }

    fn count(&self, record: &Record, failure: Option<Failure>, result: &mut FileResult) {
        if let Some(entry) = self.unstable_entry(record, Treatment::AnyRows)
            && failure
                .as_ref()
                .is_none_or(|failure| failure.kind == FailureKind::Wrong)
        {
            result.skipped.push(entry.reason.clone());
            return;
        }
        result.counted += 1;
        result.passed += usize::from(failure.is_none());
        result.failures.extend(failure);
    }

    fn run_file(
        &self,
        target: &mut Target,
        name: &str,
        records: &[&Record],
        slow: &BTreeSet<String>,
    ) -> FileResult {
        let limit = target.address().wait_max;
        let started = Instant::now();
        let mut result = FileResult {
            name: name.to_owned(),
            ..FileResult::default()
        };
        let mut lost_sessions = 0;
        let mut client = match target.connect_to_new() {
            Ok(client) => Some(client),
            Err(error) => {
                result.broken = Some(format!("no empty database: {error}"));
                None
            }
        };
        for record in records {
            let Some(counts) = self.admit(record, slow, &mut result) else {
                continue;
            };
            let failure = match client.as_mut() {
                Some(session) => {
                    session.set_wait_max(if counts {
                        self.time_limit(record, limit)
                    } else {
                        limit
                    });
                    self.run_record(session, record, target.mode).err()
                }
                None => Some(Failure::of_kind(
                    place(record),
                    &record.sql,
                    FailureKind::Unreached,
                )),
            };
            if counts {
                self.count(record, failure, &mut result);
            }
            if client.as_ref().is_some_and(Client::is_dead) {
                lost_sessions += 1;
                client = if lost_sessions < LOST_SESSIONS_MAX {
                    target.reconnect()
                } else {
                    None
                };
                if client.is_none() {
                    let what = if target.alive() {
                        "given up"
                    } else {
                        "the server died"
                    };
                    result.broken = Some(format!("{what} at line {}", record.line));
                }
            }
        }
        result.elapsed_ms = started.elapsed().as_millis();
        result
    }

    fn run_record(&self, client: &mut Client, record: &Record, mode: Mode) -> Result<(), Failure> {
        let data = match &record.kind {
            Kind::Copy(_, lines) => Some(
                lines
                    .iter()
                    .map(|line| line.clone() + "\n")
                    .collect::<String>(),
            ),
            _ => None,
        };
        let answer = match data {
            Some(data) => client.simple_with_copy(&record.sql, Some(data.as_bytes())),
            None => mode.query_all(client, &record.sql),
        };
        if matches!(answer, Err(WireError::Timeout(_))) {
            // The session is dropped; without a cancel its statement would keep running.
            let _ = client.cancel();
        }
        let kind = match &answer {
            Err(error) => FailureKind::of_error(error),
            Ok(_) if is_query(record) => FailureKind::Wrong,
            Ok(_) => FailureKind::Accepted,
        };
        let fail = |cause: &str, detail: String| Failure {
            kind: kind.clone(),
            ..Failure::new(place(record), &record.sql, cause, detail)
        };
        match &record.kind {
            Kind::Statement(expectation) | Kind::Copy(expectation, _) => {
                judge(expectation, &answer).map_err(|cause| fail(&cause, cause.clone()))
            }
            Kind::Query {
                types,
                sort,
                expected,
            } => {
                let outcome = answer.map_err(|error| {
                    let cause = error_cause(&error);
                    fail(&cause, cause.clone())
                })?;
                // Of several statements in one record, the last that returned rows is meant.
                let last = outcome.iter().rev().find(|one| one.columns.is_some());
                let rows = last.map(|last| last.rows.as_slice()).unwrap_or_default();
                check(self.dialect, types, *sort, rows, expected)
                    .map_err(|mismatch| fail("wrong result", shown(&mismatch)))
            }
            Kind::Halt => Ok(()),
        }
    }
}

fn place(record: &Record) -> String {
    format!("{}:{}", record.file, record.line)
}

/// Whether the expected lines contain [`RECORDING_DATABASE`]. Such a record cannot pass in a database of
/// another name, so it is not counted.
fn expects_database_name(record: &Record) -> bool {
    matches!(&record.kind, Kind::Query { expected, .. }
        if expected.iter().any(|line| line.contains(RECORDING_DATABASE)))
}

fn judge(
    expectation: &Expectation,
    answer: &Result<Vec<Outcome>, WireError>,
) -> Result<(), String> {
    match (expectation, answer) {
        (Expectation::Success, Ok(_)) => Ok(()),
        (Expectation::Success, Err(error)) => Err(error_cause(error)),
        (Expectation::Error(code), Ok(_)) => Err(format!(
            "expected error {}, got none",
            code.as_deref().unwrap_or("of any kind")
        )),
        (Expectation::Error(None), Err(WireError::Server(error)))
            if FailureKind::of_sqlstate(&error.code) != FailureKind::Internal =>
        {
            Ok(())
        }
        (Expectation::Error(Some(code)), Err(error)) if error.code() == Some(code) => Ok(()),
        (Expectation::Error(code), Err(error)) => Err(format!(
            "expected error {}, got {}",
            code.as_deref().unwrap_or("of any kind"),
            error_cause(error)
        )),
    }
}

fn error_cause(error: &WireError) -> String {
    match error {
        WireError::Server(server) => format!("{}: {}", server.code, server.message),
        other => other.to_string(),
    }
}

fn shown(mismatch: &Mismatch) -> String {
    let lines = |all: &[String]| {
        let mut text: Vec<&str> = all
            .iter()
            .take(SHOWN_LINES_MAX)
            .map(String::as_str)
            .collect();
        if all.len() > SHOWN_LINES_MAX {
            text.push("…");
        }
        text.join("\n      ")
    };
    format!(
        "expected {} lines:\n      {}\n    got {} lines:\n      {}",
        mismatch.expected.len(),
        lines(&mismatch.expected),
        mismatch.got.len(),
        lines(&mismatch.got)
    )
}
