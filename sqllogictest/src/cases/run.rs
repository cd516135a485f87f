//! Runs the project's own `.slt` files and tallies their records (statements and queries). A failed record
//! does not stop its file.

use std::path::{Path, PathBuf};
use std::time::Instant;

use sqllogictest::{ColumnType, Normalizer, Record, Runner, strict_column_validator};

use super::database::{Letter, Session};
use crate::tally::{Failure, FileResult, Tally};
use crate::target::{Target, TargetFailure};

/// Runs the files, each on an empty database; names in reports are relative to `folder`.
///
/// # Errors
/// A database that cannot be emptied. Unreadable files count as one failed record.
pub fn run_cases(
    folder: &Path,
    files: &[PathBuf],
    target: &mut Target,
    progress: &mut dyn FnMut(&FileResult),
) -> Result<Tally, TargetFailure> {
    let mut tally = Tally::default();
    for file in files {
        let name = file.display().to_string();
        drop(target.connect_to_empty()?);
        let mut result = FileResult {
            name,
            ..FileResult::default()
        };
        let started = Instant::now();
        run_file(&folder.join(file), target, &mut result);
        result.elapsed_ms = started.elapsed().as_millis();
        progress(&result);
        tally.files.push(result);
    }
    Ok(tally)
}

fn run_file(path: &Path, target: &mut Target, result: &mut FileResult) {
    let records = match sqllogictest::parse_file::<Letter>(path) {
        Ok(records) => records,
        Err(error) => {
            result.counted = 1;
            let place = result.name.clone();
            result
                .failures
                .push(Failure::new(place, "", "not readable", error.to_string()));
            return;
        }
    };
    let engine = target.engine();
    let (address, mode) = (target.address(), target.mode);
    let mut runner = Runner::new(|| {
        let opened = Session::open(&address, engine, mode);
        async { opened }
    });
    let labels = [engine.label(), mode.label()];
    labels.iter().for_each(|label| runner.add_label(label));
    runner.with_validator(rows_match_exactly);
    runner.with_column_validator(strict_column_validator);
    for record in records {
        if matches!(record, Record::Halt { .. }) {
            break;
        }
        let Some((line, sql)) = counted_line_and_sql(&record, &labels) else {
            // Comments, directives and records for another engine are not tallied.
            let _ = runner.run(record);
            continue;
        };
        if mode.changes_plans() && sql.starts_with("EXPLAIN (") && sql.contains("COSTS") {
            // The plan names its engine, and the settings.
            continue;
        }
        result.counted += 1;
        if result.broken.is_some() {
            continue;
        }
        match runner.run(record) {
            Ok(_) => result.passed += 1,
            Err(error) => {
                let detail = error.display(false).to_string();
                let cause = detail.lines().find(|text| !text.trim().is_empty());
                let cause = cause.unwrap_or_default().to_owned();
                let place = format!("{}:{line}", result.name);
                result
                    .failures
                    .push(Failure::new(place, &sql, &cause, detail));
            }
        }
        if !target.alive() {
            result.broken = Some(format!("the server died at line {line}"));
        }
    }
}

/// The line number and SQL of a record that counts in the tally: a statement or query that `skipif` and
/// `onlyif` admit for the `labels` of the engine and the mode.
fn counted_line_and_sql<T: ColumnType>(
    record: &Record<T>,
    labels: &[&str],
) -> Option<(u32, String)> {
    let (loc, conditions, sql) = match record {
        Record::Statement {
            loc,
            conditions,
            sql,
            ..
        }
        | Record::Query {
            loc,
            conditions,
            sql,
            ..
        } => (loc, conditions, sql),
        _ => return None,
    };
    let skipped = conditions.iter().any(|condition| match condition {
        sqllogictest::Condition::OnlyIf { label: wanted } => !labels.contains(&wanted.as_str()),
        sqllogictest::Condition::SkipIf { label: unwanted } => labels.contains(&unwanted.as_str()),
    });
    (!skipped).then(|| (loc.line(), sql.clone()))
}

/// Lines must be identical; the crate's default validator normalizes white space.
fn rows_match_exactly(_: Normalizer, actual: &[Vec<String>], expected: &[String]) -> bool {
    actual.len() == expected.len()
        && actual
            .iter()
            .zip(expected)
            .all(|(row, line)| row.join("\t") == *line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whitespace_is_significant() {
        let normalizer: Normalizer = sqllogictest::default_normalizer;
        let rows = [vec!["a".to_owned(), "b c".to_owned()]];
        assert!(rows_match_exactly(
            normalizer,
            &rows,
            &["a\tb c".to_owned()]
        ));
        assert!(!rows_match_exactly(
            normalizer,
            &rows,
            &["a\tb  c".to_owned()]
        ));
        assert!(!rows_match_exactly(
            normalizer,
            &rows,
            &["a b c".to_owned()]
        ));
    }
}
