//! Assigns each field of the file to a column, of an existing table or of a new one.
//!
//! No field with values is dropped unless `--skip-column` names it or the server generates its column.

use super::options::ImportOptions;
use super::record::Field;
use super::survey::Profile;
use super::table::{NAME_BYTES_MAX, TableColumn, are_alike, name_key, sql_name};
use crate::files::column_type::ColumnType;
use crate::files::error::{FileError, counted, shown};
use crate::files::report::Report;

/// The names that no column of a table can have.
const SYSTEM_COLUMNS: [&str; 6] = ["tableoid", "xmin", "cmin", "xmax", "cmax", "ctid"];

/// A field that is loaded.
#[derive(Debug)]
pub(super) struct Assignment<'a> {
    /// The index of the field.
    pub(super) at: usize,
    pub(super) field: &'a Field,
    pub(super) profile: &'a Profile,
    pub(super) column: String,
    /// The type, if the table or `--type` gives it.
    pub(super) given_type: Option<ColumnType>,
    /// `--column` gives the column's name.
    is_renamed: bool,
}

/// The fields that the options leave, each with its own name or that of `--column`.
pub(super) fn select<'a>(
    fields: &'a [Field],
    profiles: &'a [Profile],
    options: &ImportOptions,
) -> Result<Vec<Assignment<'a>>, FileError> {
    let find = |name: &str, flag: &str| {
        let names = fields.iter().map(|field| field.name.as_str());
        // A position tells fields of the same name apart.
        let by_position = || {
            name.strip_prefix("column_")?
                .parse::<usize>()
                .ok()?
                .checked_sub(1)
        };
        let found =
            position(names.clone(), name).or_else(|| by_position().filter(|at| *at < fields.len()));
        found.ok_or_else(|| {
            let (name, all) = (shown(name), listed(names));
            FileError::Invalid(format!(
                "{flag} names {name}, but the fields of the file are {all}"
            ))
        })
    };
    let skipped = options
        .skipped_fields
        .iter()
        .map(|name| find(name, "--skip-column"));
    let skipped = skipped.collect::<Result<Vec<_>, _>>()?;
    let renames = options
        .renames
        .iter()
        .map(|(name, column)| Ok((find(name, "--column")?, column)));
    let renames = renames.collect::<Result<Vec<_>, FileError>>()?;
    let mut selected = Vec::new();
    for (at, (field, profile)) in fields.iter().zip(profiles).enumerate() {
        let rename = renames
            .iter()
            .find(|(of, _)| *of == at)
            .map(|(_, column)| *column);
        // Data frames write their index as a first field without a name.
        let needs_no_name =
            field.is_named || rename.is_some() || options.no_header || (at == 0 && options.create);
        match &profile.first {
            _ if skipped.contains(&at) => continue,
            None if !field.is_named && rename.is_none() && !options.no_header => continue,
            Some(value) if !needs_no_name => {
                let name = &field.name;
                return Err(FileError::Invalid(format!(
                    "field {} has no name in the header, but the value {value}\n\
                     Name it with --column {name}=NAME, leave it out with --skip-column {name}, or correct \
                     --header-line or --delimiter.",
                    at + 1
                )));
            }
            _ => {}
        }
        let column = rename.unwrap_or(&field.name).clone();
        selected.push(Assignment {
            at,
            field,
            profile,
            column,
            given_type: None,
            is_renamed: rename.is_some(),
        });
    }
    Ok(selected)
}

/// Gives the fields distinct names for a new table.
pub(super) fn name_new_columns(assignments: &mut [Assignment<'_>], report: Report) {
    let renamed = assignments
        .iter()
        .filter(|assignment| assignment.is_renamed);
    let mut taken = Vec::from_iter(renamed.map(|assignment| assignment.column.clone()));
    for assignment in assignments
        .iter_mut()
        .filter(|assignment| !assignment.is_renamed)
    {
        let base = Some(sql_name(&assignment.column)).filter(|name| !name.is_empty());
        let mut base = base.unwrap_or_else(|| Field::new("", assignment.at).name);
        if SYSTEM_COLUMNS.contains(&base.as_str()) {
            report.note(&format!(
                "the field {base} gets the column {base}_, since a system column has its name (--column)"
            ));
            base.push('_');
        }
        assignment.column.clone_from(&base);
        let mut number = 1;
        while taken.contains(&assignment.column) {
            number += 1;
            let suffix = format!("_{number}");
            let kept = base.get(..base.floor_char_boundary(NAME_BYTES_MAX - suffix.len()));
            assignment.column = kept.unwrap_or_default().to_owned() + &suffix;
        }
        taken.push(assignment.column.clone());
    }
}

/// Finds the column of each field by its name, or by its position if the file has no header.
pub(super) fn match_columns<'a>(
    mut assignments: Vec<Assignment<'a>>,
    columns: &[TableColumn],
    options: &ImportOptions,
    report: Report,
) -> Result<Vec<Assignment<'a>>, FileError> {
    let names = || columns.iter().map(|column| column.name.as_str());
    let stored = || columns.iter().filter(|column| !column.is_generated);
    if options.no_header && options.renames.is_empty() {
        let count = stored().count();
        while assignments.len() > count
            && assignments
                .pop_if(|last| last.profile.first.is_none())
                .is_some()
        {}
        if assignments.len() != count {
            return Err(FileError::Invalid(format!(
                "the file has {}, but the table has {}\n\
                 Assign each field with --column column_1=NAME, or leave it out with --skip-column.",
                counted(assignments.len() as u64, "field"),
                counted(count as u64, "column")
            )));
        }
        for (assignment, column) in assignments.iter_mut().zip(stored()) {
            assignment.column.clone_from(&column.name);
        }
    }
    let mut matched: Vec<Assignment<'a>> = Vec::new();
    for mut assignment in assignments {
        let field = shown(&assignment.field.name);
        let Some(column) = position(names(), &assignment.column).and_then(|at| columns.get(at))
        else {
            return Err(FileError::Invalid(format!(
                "the table has no column {}; its columns are {}\n\
                 Assign the field with --column {field}=COLUMN, or leave it out with --skip-column {field}.",
                shown(&assignment.column),
                listed(names())
            )));
        };
        if let Some(other) = matched.iter().find(|other| other.column == column.name) {
            let (first, second) = (other.at + 1, assignment.at + 1);
            return Err(FileError::Invalid(format!(
                "fields {first} and {second} both belong to the column {}\n\
                 Add --column column_{second}=COLUMN or --skip-column column_{second}.",
                shown(&column.name)
            )));
        }
        if column.is_generated {
            report.note(&format!(
                "{field} is left out, since the table generates that column"
            ));
            continue;
        }
        assignment.column.clone_from(&column.name);
        assignment.given_type = Some(column.column_type.clone());
        matched.push(assignment);
    }
    let missing = stored().filter(|column| matched.iter().all(|of| of.column != column.name));
    let missing = listed(missing.map(|column| column.name.as_str()));
    if !missing.is_empty() {
        report.note(&format!(
            "the file has no field for {missing}; the rows get the default"
        ));
    }
    Ok(matched)
}

/// The index of the one name that equals `wanted`, or else of the one that is like it.
pub(super) fn position<'a>(
    names: impl Iterator<Item = &'a str> + Clone,
    wanted: &str,
) -> Option<usize> {
    let only = |is_match: &dyn Fn(&str) -> bool| {
        let mut found = names.clone().enumerate().filter(|(_, name)| is_match(name));
        found
            .next()
            .filter(|_| found.next().is_none())
            .map(|(at, _)| at)
    };
    only(&|name| name == wanted)
        .or_else(|| only(&|name| name == sql_name(wanted)))
        .or_else(|| only(&|name| are_alike(name, wanted)))
}

/// The keys of the names that a header for this table may have.
pub(super) fn expected_keys(columns: &[TableColumn], options: &ImportOptions) -> Vec<String> {
    let renamed = options.renames.iter().map(|(field, _)| field);
    let names = columns
        .iter()
        .map(|column| &column.name)
        .chain(renamed)
        .chain(&options.skipped_fields);
    names.map(|name| name_key(name)).collect()
}

pub(super) fn listed<'a>(names: impl Iterator<Item = &'a str>) -> String {
    Vec::from_iter(names.map(shown)).join(", ")
}
