//! Turns the assigned fields into readings: the type of each new column, and the conventions of each field.
//!
//! The type of a new column comes from `--type`, or else from the file's schema, or else from its values.

use pontoon_client::Client;

use super::columns::{self, Assignment};
use super::options::ImportOptions;
use super::reading::{Decision, Reading, decide_mark, decide_order};
use super::record::DeclaredType;
use super::survey::NamedType;
use crate::files::column_type::ColumnType;
use crate::files::error::{FileError, shown};
use crate::files::format::DecimalMark;
use crate::files::report::Report;

/// Words in the name of a column that suggest dates.
const DATE_WORDS: [&str; 6] = ["date", "day", "at", "timestamp", "birthday", "fecha"];

/// Names the columns of a new table, and returns the type of each that `--type` or the file states.
pub(super) fn prepare_new_columns(
    client: &mut Client,
    assignments: &mut [Assignment<'_>],
    options: &ImportOptions,
    report: Report,
) -> Result<Vec<Option<String>>, FileError> {
    columns::name_new_columns(assignments, report);
    let mut chosen = Vec::new();
    for (column, name) in &options.types {
        let names = assignments
            .iter()
            .map(|assignment| assignment.column.as_str());
        let at = columns::position(names.clone(), column).ok_or_else(|| {
            let (column, all) = (shown(column), columns::listed(names));
            FileError::Invalid(format!("--type names {column}, but the columns are {all}"))
        })?;
        chosen.push((at, name));
    }
    let mut type_names = Vec::new();
    for (at, assignment) in assignments.iter_mut().enumerate() {
        let declared = assignment.field.declared.as_ref();
        let excess = declared.and_then(|declared| assignment.profile.exceeds(declared));
        let name = match (chosen.iter().find(|(of, _)| *of == at), declared, excess) {
            (Some((_, name)), ..) => Some((*name).clone()),
            (None, Some(DeclaredType::Named(name)), Some(reason)) if !options.round => {
                note_text(&assignment.column, &reason, report);
                Some(
                    if name.ends_with("[]") {
                        "text[]"
                    } else {
                        "text"
                    }
                    .to_owned(),
                )
            }
            (None, Some(DeclaredType::Named(name)), _) => Some(name.clone()),
            (None, Some(DeclaredType::BuiltIn { oid, typmod }), _) => {
                client.scalar(&format!("SELECT pg_catalog.format_type({oid}, {typmod})"))?
            }
            (None, None, _) => None,
        };
        if let Some(name) = &name {
            assignment.given_type = Some(ColumnType::named(client, name)?);
        }
        type_names.push(name);
    }
    Ok(type_names)
}

fn note_text(column: &str, reason: &str, report: Report) {
    report.note(&format!(
        "the column {} is text, since {reason} (--type, --null)",
        shown(column)
    ));
}

/// Decides how each field is read. The names of the types that it infers are added to `type_names`.
pub(super) fn plan(
    assignments: &[Assignment<'_>],
    type_names: &mut Vec<Option<String>>,
    usual_mark: Option<DecimalMark>,
    options: &ImportOptions,
    report: Report,
) -> Vec<Reading> {
    type_names.resize(assignments.len(), None);
    let mut readings = Vec::new();
    for (assignment, type_name) in assignments.iter().zip(type_names) {
        let mark = decide_mark(assignment, assignments, usual_mark, options, report);
        let column_type = assignment.given_type.clone().unwrap_or_else(|| {
            let (name, column_type) = infer(assignment, &mark, options, report);
            *type_name = Some(name.to_owned());
            column_type
        });
        if let Some((_, example, plain)) = &assignment.profile.odd_number
            && column_type.is_number()
            && !assignment.profile.has_odd_fraction
        {
            report.note(&format!("{example} is read as the number {plain}"));
        }
        readings.push(Reading {
            at: assignment.at,
            column: assignment.column.clone(),
            column_type,
            mark,
            order: None,
            first_year: options.first_year,
            rounds: options.round,
        });
    }
    let dated = assignments
        .iter()
        .zip(&readings)
        .filter(|(_, reading)| reading.column_type.is_dated());
    let dated = Vec::from_iter(dated.map(|(assignment, _)| assignment));
    for (assignment, reading) in assignments.iter().zip(&mut readings) {
        reading.order = decide_order(assignment, &dated, options, report);
    }
    readings
}

fn infer(
    of: &Assignment<'_>,
    mark: &Decision<DecimalMark>,
    options: &ImportOptions,
    report: Report,
) -> NamedType {
    let (inferred, reason) = of.profile.inferred_type(
        mark.as_ref().map(|(mark, _)| *mark),
        options.first_year.is_some(),
    );
    if let Some(reason) = reason {
        note_text(&of.column, &reason, report);
    }
    let is_date_word = |word: &str| DATE_WORDS.contains(&word) || word.ends_with("datum");
    if let Some(serial) = of
        .profile
        .serial_day()
        .filter(|_| of.column.split('_').any(is_date_word))
    {
        report.note(&format!(
            "the column {} holds numbers; if {serial} is a spreadsheet's serial number, save the column as dates",
            shown(&of.column)
        ));
    }
    inferred
}

/// States the time zone in which the server reads times that have none.
pub(super) fn note_time_zone(
    client: &mut Client,
    assignments: &[Assignment<'_>],
    readings: &[Reading],
    report: Report,
) -> Result<(), FileError> {
    let local = assignments
        .iter()
        .zip(readings)
        .find_map(|(assignment, reading)| {
            let has_zone = matches!(
                reading.column_type,
                ColumnType::Timestamp { has_zone: true, .. }
            );
            assignment
                .profile
                .without_offset
                .as_ref()
                .filter(|_| has_zone)
        });
    if let Some(local) = local {
        let zone = client.scalar("SHOW timezone")?.unwrap_or_default();
        report.note(&format!("{local} is read in the time zone {zone} (PGTZ)"));
    }
    Ok(())
}
