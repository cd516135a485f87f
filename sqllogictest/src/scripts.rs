//! The suites of the corpus that bring their own `run.sh`: runs it, and reads which checks failed, and how.
//!
//! The failures that are found must add up to the number that the script prints, so a change of its output
//! cannot hide one.

use std::path::Path;
use std::process::{Command, Stdio};
use std::{fs, io};

use crate::corpus::{Unstable, list_files};
use crate::tally::{Failure, FailureKind, FileResult, Tally};
use crate::target::Target;

/// The names of these suites.
pub const SCRIPT_SUITES: [&str; 3] = ["realfiles", "reports", "differences"];

/// Runs the suite `name` in `folder`. A file or case may take as long as the target gives a statement.
///
/// # Errors
/// When the script cannot be run, or its results cannot be read.
pub fn run_script(
    name: &str,
    folder: &Path,
    unstable: &[Unstable],
    target: &Target,
) -> io::Result<Tally> {
    let scratch = tempfile::tempdir()?;
    let answers = scratch.path().join("answers");
    let seconds = target.address().wait_max.as_secs().to_string();
    let output = Command::new(folder.join("run.sh"))
        .envs(target.libpq_variables())
        .envs([("RF_OUT", &answers), ("KEEP", &answers)])
        .envs([("RF_LIMIT", &seconds), ("CASE_SECONDS", &seconds)])
        .env_remove("RECORD")
        .stderr(Stdio::inherit())
        .output()?;
    let printed = String::from_utf8_lossy(&output.stdout);
    let failures = match name {
        "realfiles" => real_file_failures(folder, &answers)?,
        "reports" => report_failures(folder, &answers)?,
        _ => printed
            .lines()
            .filter_map(|line| line.split_once(": "))
            .map(|(case, title)| Failure::of_kind(case.to_owned(), title, FailureKind::Wrong))
            .collect(),
    };
    let ending = format!(" passed, {} failed", failures.len());
    let last = printed.lines().last().unwrap_or_default();
    let passed = last
        .strip_suffix(&ending)
        .and_then(|count| count.parse::<usize>().ok());
    let passed = passed.ok_or_else(|| {
        io::Error::other(format!(
            "{name}: the output does not end with \"N{ending}\":\n{printed}"
        ))
    })?;
    let mut file = FileResult {
        name: name.to_owned(),
        passed,
        ..FileResult::default()
    };
    for failure in failures {
        match unstable
            .iter()
            .find(|entry| entry.excuses_timeout(&failure))
        {
            Some(entry) => file.skipped.push(entry.reason.clone()),
            None => file.failures.push(failure),
        }
    }
    file.counted = passed + file.failures.len();
    Ok(Tally { files: vec![file] })
}

fn read(path: &Path) -> io::Result<String> {
    Ok(String::from_utf8_lossy(&fs::read(path)?).into_owned())
}

fn report_failures(folder: &Path, answers: &Path) -> io::Result<Vec<Failure>> {
    let mut failures = Vec::new();
    for file in list_files(answers, "got") {
        let expected = read(&folder.join(file.with_extension("out")))?;
        let got = read(&answers.join(&file))?;
        if got != expected {
            let (line, kind) = difference(&expected, &got, "ERROR:  ");
            let place = format!("{}:{line}", file.with_extension("").display());
            failures.push(Failure {
                detail: got,
                ..Failure::of_kind(place, "", kind)
            });
        }
    }
    Ok(failures)
}

/// The number of the first line that differs, and the kind of failure. A timeout, a lost session or an internal
/// error decides the kind even in a later line. A SQLSTATE follows `error_prefix`.
fn difference(expected: &str, got: &str, error_prefix: &str) -> (usize, FailureKind) {
    let equal = expected
        .lines()
        .zip(got.lines())
        .take_while(|(a, b)| a == b)
        .count();
    let kind_of = |line: &str| match line.strip_prefix(error_prefix) {
        Some(code) if code.len() == 5 => FailureKind::of_sqlstate(code),
        _ if line.starts_with("over ") && line.ends_with(" s") => FailureKind::Timeout,
        _ if line == "no answer in time" => FailureKind::Timeout,
        _ if matches!(line, "(no answer)" | "(ended early)") => FailureKind::Unreached,
        _ if line.contains("connection to server") => FailureKind::Lost,
        _ => FailureKind::Wrong,
    };
    let kinds: Vec<_> = got.lines().skip(equal).map(kind_of).collect();
    let grave = [
        FailureKind::Timeout,
        FailureKind::Unreached,
        FailureKind::Lost,
        FailureKind::Internal,
    ];
    let kind = grave
        .iter()
        .find(|kind| kinds.contains(kind))
        .or(kinds.first());
    (equal + 1, kind.cloned().unwrap_or(FailureKind::Wrong))
}

fn real_file_failures(folder: &Path, answers: &Path) -> io::Result<Vec<Failure>> {
    let mut failures = Vec::new();
    for file in list_files(answers, "txt") {
        let name = file.with_extension("").display().to_string();
        let expected = read(&folder.join(format!("expected/{name}.out")))?;
        let text = read(&answers.join(&file))?;
        let mut parts = text.split("check differs: ");
        let statements = parts.next().unwrap_or_default().lines();
        failures.extend(statements.filter_map(|line| failed_statement(&name, line)));
        failures.extend(parts.filter_map(|part| failed_check(&name, part, &expected)));
    }
    Ok(failures)
}

/// Reads `statement NUMBER, line LINE: SQLSTATE MESSAGE`.
fn failed_statement(file: &str, line: &str) -> Option<Failure> {
    let (number, rest) = line.strip_prefix("statement ")?.split_once(", line ")?;
    let kind = match rest.split(' ').nth(1)? {
        "-----" => FailureKind::Unreached,
        code => FailureKind::of_sqlstate(code),
    };
    Some(Failure::of_kind(
        format!("{file}/statement:{number}"),
        line,
        kind,
    ))
}

/// Reads the heading and both answers of a check. Its number is its position among the expected answers.
fn failed_check(file: &str, text: &str, answers: &str) -> Option<Failure> {
    let (heading, rest) = text.split_once("\n--- PostgreSQL\n")?;
    let (expected, got) = rest.split_once("\n+++ here\n")?;
    let mut headings = answers.lines().filter_map(|line| line.strip_prefix("== "));
    let number = headings.position(|other| other == heading)? + 1;
    let (_, kind) = difference(expected, got, "error ");
    let failure = Failure::of_kind(format!("{file}/check:{number}"), heading, kind);
    Some(Failure {
        detail: got.to_owned(),
        ..failure
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_does_not_hide_a_later_internal_error_or_timeout() {
        for (got, kind) in [
            ("a\n(ended early)\nno answer in time", FailureKind::Timeout),
            ("a", FailureKind::Wrong),
            ("a\nc\nerror 0A000", FailureKind::Wrong),
            ("a\nerror 0A000\nc", FailureKind::Refused),
            ("a\nerror 0A000\nerror XX000", FailureKind::Internal),
            ("a\nerror 0A000\nover 9 s", FailureKind::Timeout),
        ] {
            assert_eq!(difference("a\nb", got, "error "), (2, kind), "{got}");
        }
    }
}
