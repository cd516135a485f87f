//! Compares PostgreSQL's and Pontoon's answers to one statement, and classifies the difference.

use super::session::Answer;
use crate::wire::{ServerError, WireError, data_row};

/// The SQLSTATE for an unsupported feature.
const NOT_SUPPORTED: &str = "0A000";
/// SQLSTATE of a statement that ran out of its time.
const CANCELED: &str = "57014";

/// How an answer of Pontoon differs from PostgreSQL's. When a failing statement is minimized, a smaller one
/// is accepted only if it differs by an equal `Kind`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Kind {
    /// Other rows.
    Rows,
    /// The same rows in another order, although the statement orders them.
    Order,
    /// Other names of columns.
    Names,
    /// Other types of columns.
    Types,
    /// Other types of parameters.
    Parameters,
    /// Another command tag: another number of affected rows.
    Tag,
    /// Another state of the transaction.
    Status,
    /// Another SQLSTATE, or an error on one side alone. Holds each server's SQLSTATE (`None`: it succeeded)
    /// and the [`error_template`] of Pontoon's error (empty if there is none).
    Error {
        postgres: Option<String>,
        pontoon: Option<String>,
        message: String,
    },
    /// Pontoon's session ended.
    SessionLost,
    /// Pontoon ran out of time although PostgreSQL did not, or it ignored its `statement_timeout`.
    Timeout,
}

/// The result of a comparison.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Both answered alike; true where the answer is an error.
    Same(bool),
    /// Only Pontoon refuses the statement as not supported. Holds the [`error_template`] of its error.
    Unsupported(String),
    /// PostgreSQL refuses the statement as not supported or does not end in time, so there is no reference.
    Unanswered,
    Different(Kind),
}

/// Compares answers; `is_ordered` says that the order of rows counts.
pub(super) fn compare(
    postgres: &Answer,
    pontoon: Result<&Answer, &WireError>,
    is_ordered: bool,
) -> Verdict {
    let pontoon = match pontoon {
        Ok(answer) => answer,
        Err(WireError::Timeout(_)) => return Verdict::Different(Kind::Timeout),
        Err(_) => return Verdict::Different(Kind::SessionLost),
    };
    let codes = [&postgres.error, &pontoon.error]
        .map(|error| error.as_ref().map(|error| error.code.clone()));
    let [expected, found] = codes;
    match (expected.as_deref(), found.as_deref()) {
        (_, Some(code)) if code.starts_with("XX") => {}
        (Some(NOT_SUPPORTED), Some(NOT_SUPPORTED)) => {}
        (Some(CANCELED | NOT_SUPPORTED), _) => return Verdict::Unanswered,
        (_, Some(CANCELED)) => return Verdict::Different(Kind::Timeout),
        (_, Some(NOT_SUPPORTED)) => {
            let refusal = pontoon.error.as_ref().map(error_template);
            return Verdict::Unsupported(refusal.unwrap_or_default());
        }
        _ => {}
    }
    if expected != found {
        return Verdict::Different(Kind::Error {
            postgres: expected,
            pontoon: found,
            message: pontoon
                .error
                .as_ref()
                .map(error_template)
                .unwrap_or_default(),
        });
    }
    if expected.is_some() {
        return Verdict::Same(true);
    }
    match result_difference(postgres, pontoon, is_ordered) {
        Some(kind) => Verdict::Different(kind),
        None => Verdict::Same(false),
    }
}

fn result_difference(postgres: &Answer, pontoon: &Answer, is_ordered: bool) -> Option<Kind> {
    if postgres.parameters != pontoon.parameters {
        return Some(Kind::Parameters);
    }
    if postgres.columns != pontoon.columns {
        let names = |answer: &Answer| -> Vec<String> {
            let columns = answer.columns.iter().flatten();
            columns.map(|column| column.name.clone()).collect()
        };
        return Some(match names(postgres) == names(pontoon) {
            true => Kind::Types,
            false => Kind::Names,
        });
    }
    if postgres.rows != pontoon.rows {
        let mut bags = [postgres.rows.clone(), pontoon.rows.clone()];
        bags.iter_mut().for_each(|rows| rows.sort_unstable());
        if bags[0] != bags[1] {
            return Some(Kind::Rows);
        }
        if is_ordered {
            return Some(Kind::Order);
        }
    }
    if postgres.tag != pontoon.tag {
        return Some(Kind::Tag);
    }
    (postgres.status != pontoon.status).then_some(Kind::Status)
}

/// The SQLSTATE and the start of the message, with `…` for quoted text and `#` for numbers.
fn error_template(error: &ServerError) -> String {
    let mut out = format!("{} ", error.code);
    let mut quote = None;
    for letter in error.message.chars().take(160) {
        match quote {
            Some(end) if letter == end => quote = None,
            Some(_) => {}
            None if letter == '"' => {
                out.push('…');
                quote = Some(letter);
            }
            None if letter.is_ascii_digit() => {
                if !out.ends_with('#') {
                    out.push('#');
                }
            }
            None => out.push(letter),
        }
    }
    out
}

/// Formats an answer for the report: at most `rows_max` rows.
pub(super) fn shown(answer: Result<&Answer, &WireError>, rows_max: usize) -> String {
    let answer = match answer {
        Ok(answer) => answer,
        Err(error) => return error.to_string(),
    };
    if let Some(error) = &answer.error {
        return error.to_string();
    }
    let mut out = String::new();
    if let Some(columns) = &answer.columns {
        let names: Vec<String> = columns
            .iter()
            .map(|column| format!("{}:{}", column.name, column.type_oid))
            .collect();
        out.push_str(&names.join(" | "));
        out.push('\n');
    }
    for row in answer.rows.iter().take(rows_max) {
        let values = data_row(row)
            .into_iter()
            .map(|value| value.unwrap_or_else(|| "NULL".to_owned()));
        out.push_str(&values.collect::<Vec<_>>().join(" | "));
        out.push('\n');
    }
    if answer.rows.len() > rows_max {
        out.push_str("...\n");
    }
    out.push_str(&answer.tag);
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(rows: &[&[u8]]) -> Answer {
        Answer {
            rows: rows.iter().map(|row| row.to_vec()).collect(),
            ..Answer::default()
        }
    }

    fn failed(code: &str) -> Answer {
        Answer {
            error: Some(ServerError {
                code: code.to_owned(),
                message: "relation \"t1\" has 12 faults".to_owned(),
                ..ServerError::default()
            }),
            ..Answer::default()
        }
    }

    #[test]
    fn row_order_matters_only_for_ordered_queries() {
        let (one, other) = (answer(&[b"a", b"b"]), answer(&[b"b", b"a"]));
        assert_eq!(compare(&one, Ok(&other), false), Verdict::Same(false));
        assert_eq!(
            compare(&one, Ok(&other), true),
            Verdict::Different(Kind::Order)
        );
        let third = answer(&[b"b", b"b"]);
        assert_eq!(
            compare(&one, Ok(&third), false),
            Verdict::Different(Kind::Rows)
        );
    }

    #[test]
    fn an_unsupported_feature_is_not_reported_as_a_difference() {
        let verdict = compare(&answer(&[]), Ok(&failed("0A000")), false);
        assert_eq!(
            verdict,
            Verdict::Unsupported("0A000 relation … has # faults".to_owned())
        );
    }

    #[test]
    fn a_timeout_of_pontoon_is_a_difference() {
        let (late, timeout) = (failed(CANCELED), Verdict::Different(Kind::Timeout));
        assert_eq!(compare(&answer(&[]), Ok(&late), false), timeout);
        assert_eq!(compare(&late, Err(&WireError::Timeout(1)), false), timeout);
        assert_eq!(compare(&late, Ok(&late), false), Verdict::Unanswered);
    }

    #[test]
    fn an_internal_error_is_a_difference_even_without_a_reference() {
        let verdict = compare(&failed(NOT_SUPPORTED), Ok(&failed("XX000")), false);
        assert!(matches!(verdict, Verdict::Different(_)));
    }

    #[test]
    fn errors_are_compared_by_sqlstate() {
        assert_eq!(
            compare(&failed("22012"), Ok(&failed("22012")), false),
            Verdict::Same(true)
        );
        let verdict = compare(&failed("22012"), Ok(&failed("22003")), false);
        assert!(matches!(verdict, Verdict::Different(Kind::Error { .. })));
        assert!(matches!(
            compare(&failed("22012"), Ok(&answer(&[])), false),
            Verdict::Different(_)
        ));
    }
}
