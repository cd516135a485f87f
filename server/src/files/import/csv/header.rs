//! Finds the header among the first rows of a CSV file.
//!
//! For an existing table, it is the row with the most names of columns. For a new one, it is the first row that is
//! as wide as the data. Rows above it are dropped only if something shows that they are a title; otherwise the user
//! must decide.

use std::collections::BTreeSet;

use super::layout::{Sample, most_common};
use super::rows::Row;
use crate::files::error::{FileError, shown};
use crate::files::format::DecimalMark;
use crate::files::import::dates::SpelledDate;
use crate::files::import::numbers;
use crate::files::import::options::ImportOptions;
use crate::files::spreadsheet::unwrap_formula;

const HEADER_ADVICE: &str = "Name the line of the column names with --header-line N, or add --no-header. \
    If the fields are split wrongly, add --delimiter.";
/// What files have in the place of a missing number, in lower case.
const PLACEHOLDERS: [&str; 14] = [
    "na", "n/a", "#n/a", "n.a.", "nan", "null", "none", "nil", "\\n", "-", "--", "?", ".", "..",
];

/// The header for an existing table.
pub(super) fn named_header<'a>(
    sample: &'a Sample,
    first: &Row,
    expected: &BTreeSet<&str>,
) -> Result<&'a Row, FileError> {
    let Some((_, header)) = sample.best_match(expected) else {
        return Err(first.error(format!(
            "{} names no column of the table, and neither does a line below it\n\
             Assign the fields with --column FIELD=COLUMN, or add --no-header.",
            first.shown()
        )));
    };
    let mut above = sample
        .filled_rows()
        .take_while(|row| row.line < header.line);
    match above.find(|row| !is_comment(row) && row.filled().count() >= header.filled().count()) {
        Some(row) if !follows_blank(sample, header) || row.filled().count() > 2 => {
            Err(row.error(format!(
                "{} may be data, but the column names are below it in line {line}\n\
             To leave out the lines above them, add --header-line {line}.",
                row.shown(),
                line = header.line
            )))
        }
        _ => Ok(header),
    }
}

/// The header for a new table, and a note if it is in doubt.
pub(super) fn widest_header<'a>(
    sample: &'a Sample,
    first: &'a Row,
    options: &ImportOptions,
) -> Result<(&'a Row, Option<String>), FileError> {
    let (extent, _) = most_common(
        sample
            .filled_rows()
            .filter(|row| !is_comment(row))
            .map(Row::extent),
    );
    let rows_below = |row: &Row| {
        let line = row.line;
        Vec::from_iter(sample.filled_rows().filter(|other| other.line > line))
    };
    let signs = |row: &Row| title_signs(sample, row, &rows_below(row), options);
    let is_header = |row: &&Row| {
        row.extent() >= extent && !(is_comment(row) && row.filled().count() == 1) && signs(row) < 2
    };
    let header = sample.filled_rows().find(is_header).unwrap_or(first);
    let below = rows_below(header);
    let value = header.filled().find(|text| is_value(text));
    if let Some(value) = value.filter(|_| !names_periods(header, &below)) {
        let problem = format!(
            "{} looks like a value, not like the name of a column",
            shown(value)
        );
        return Err(header.error(format!("{problem}\n{HEADER_ADVICE}")));
    }
    let mut above = sample
        .filled_rows()
        .take_while(|row| row.line < header.line);
    let is_confirmed = above.all(|row| is_comment(row) || signs(row) >= 2)
        || follows_blank(sample, header)
        || header
            .texts()
            .enumerate()
            .any(|(at, name)| !name.is_empty() && count_values(&below, at, options) > Some(0));
    let doubt = (value.is_some() || signs(header) > 0).then(|| {
        format!(
            "{} in line {} is taken as the column names (--header-line, --no-header)",
            header.shown(),
            header.line
        )
    });
    match is_confirmed {
        true => Ok((header, doubt)),
        false => Err(first.error(format!(
            "either {} or {} in line {} has the column names\n{HEADER_ADVICE}",
            first.shown(),
            header.shown(),
            header.line
        ))),
    }
}

/// How many facts suggest that a row is a title, and the next one the header. The next row's words above numbers
/// count only with another fact, since a row of units has them too.
fn title_signs(sample: &Sample, row: &Row, below: &[&Row], options: &ImportOptions) -> usize {
    let Some((next, data)) = below.split_first() else {
        return 0;
    };
    let has_names = !next.filled().any(is_value) || names_periods(next, data);
    if data.is_empty() || !has_names || next.extent() < row.extent() {
        return 0;
    }
    let has_spaces =
        |row: &Row| (row.fields.iter().skip(1)).any(|field| field.text.starts_with(' '));
    let has_sentence = row.filled().any(|text| text.split(' ').count() > 3);
    // Spaces also follow the commas of a typed header.
    let has_only_names =
        (row.filled()).all(|text| text.split(' ').count() < 3 && !text.contains(char::is_numeric));
    let is_typed_header = has_only_names && !is_comment(row) && !follows_blank(sample, next);
    let is_prose = (has_spaces(row) && !has_spaces(next) && !is_typed_header)
        || (is_comment(row) && has_sentence);
    let is_apart =
        follows_blank(sample, next) && !data.iter().any(|row| follows_blank(sample, row));
    // `#` alone or before a word is often the name of a column.
    let is_remark = is_comment(row)
        && row
            .texts()
            .next()
            .is_some_and(|text| text.starts_with("# ") && !text.starts_with("# of "));
    match usize::from(is_remark) + usize::from(is_prose) + usize::from(is_apart) {
        0 => 0,
        signs => signs + usize::from(is_above_values(next, data, options)),
    }
}

/// Whether the numbers and dates in a row are the years or days of a table of statistics: they run in one
/// direction, a word is beside them, and the rows below have something else.
fn names_periods(row: &Row, below: &[&Row]) -> bool {
    let year = |text: &str| (text.parse::<u16>().ok()).filter(|year| (1500..2300).contains(year));
    let is_period = |text: &str| year(text).is_some() || SpelledDate::parse(text).is_some();
    let periods = Vec::from_iter(row.texts().enumerate().filter(|(_, text)| is_value(text)));
    let years = Vec::from_iter(periods.iter().filter_map(|(_, text)| year(text)));
    let has_other_values = |at: usize| {
        let mut texts = below.iter().filter_map(|row| row.texts().nth(at));
        let mut values = texts.by_ref().filter(|text| is_value(text));
        values.any(|text| !is_period(text))
    };
    periods.len() < row.fields.len()
        && periods.iter().all(|(_, text)| is_period(text))
        && (years.is_sorted_by(|a, b| a < b) || years.is_sorted_by(|a, b| a > b))
        && periods
            .iter()
            .filter(|(at, _)| has_other_values(*at))
            .count()
            * 2
            > periods.len()
}

/// Whether the row has a word above a column of numbers or dates.
fn is_above_values(row: &Row, below: &[&Row], options: &ImportOptions) -> bool {
    row.texts().enumerate().any(|(at, text)| {
        !is_missing(text, options)
            && unwrap_formula(text).is_none()
            && count_values(below, at, options) > Some(0)
    })
}

fn is_missing(text: &str, options: &ImportOptions) -> bool {
    text.is_empty() || options.is_null(text) || PLACEHOLDERS.contains(&&*text.to_lowercase())
}

/// Refuses a first data row that has only words, some of them above numbers or dates. It would turn those
/// columns into text.
pub(super) fn refuse_second_header(
    data: &[&Row],
    options: &ImportOptions,
) -> Result<(), FileError> {
    let Some((first, below)) = data.split_first() else {
        return Ok(());
    };
    if first.filled().any(is_value) || !is_above_values(first, below, options) {
        return Ok(());
    }
    Err(first.error(format!(
        "{} looks like a second header or a row of units\n\
         Add --header-line {line} if it has the column names, --skip-lines {line} to leave it out, or \
         --keep-odd-rows to import it.",
        first.shown(),
        line = first.line
    )))
}

/// Whether the text is a number or a date.
pub(super) fn is_value(text: &str) -> bool {
    let is_number = |mark| numbers::read(text, mark).is_some();
    text.contains(char::is_numeric)
        && (is_number(DecimalMark::Point)
            || is_number(DecimalMark::Comma)
            || SpelledDate::parse(text).is_some())
}

/// The number of numbers and dates in a column; `None` if it has other text.
pub(super) fn count_values(rows: &[&Row], at: usize, options: &ImportOptions) -> Option<usize> {
    let texts = rows.iter().filter_map(|row| row.texts().nth(at));
    let filled = texts.filter(|text| !is_missing(text, options));
    filled.map(|text| is_value(text).then_some(1)).sum()
}

fn is_comment(row: &Row) -> bool {
    row.fields
        .first()
        .is_some_and(|first| !first.is_quoted && first.text.starts_with('#'))
}

fn follows_blank(sample: &Sample, row: &Row) -> bool {
    sample
        .rows
        .iter()
        .rfind(|other| other.line < row.line)
        .is_some_and(Row::is_blank)
}
