//! [`Layout`]: the delimiter and the header of a CSV file, found in its first rows.
//!
//! For an existing table, the header is the row with the most names of columns. For a new one, it is the first
//! row that is as wide as the data. Rows above it are dropped only if something shows that they are a title;
//! otherwise, and if two delimiters fit equally well, the user must decide.

use std::collections::{BTreeMap, BTreeSet};

use encoding_rs::Encoding;
use indicatif::ProgressBar;

use super::rows::{Row, RowReader, declared_delimiter};
use crate::files::error::{FileError, shown};
use crate::files::format::{DELIMITERS, DecimalMark};
use crate::files::import::dates::SpelledDate;
use crate::files::import::input::Input;
use crate::files::import::numbers;
use crate::files::import::options::ImportOptions;
use crate::files::import::table::name_key;
use crate::files::import::text::TextReader;
use crate::files::spreadsheet::unwrap_formula;

/// The sample ends at the first of these limits.
const SAMPLE_ROWS_MAX: usize = 200;
const SAMPLE_BYTES_MAX: usize = 4 << 20;

const HEADER_ADVICE: &str = "Name the line of the column names with --header-line N, or add --no-header. \
    If the fields are split wrongly, add --delimiter.";

/// The shape of a file.
#[derive(Debug)]
pub(super) struct Layout {
    pub(super) delimiter: char,
    pub(super) header: Option<Row>,
    /// The first row of a title above the header.
    pub(super) title: Option<Row>,
    /// The number of fields that most data rows have.
    pub(super) width: usize,
    /// Even numbers are in quotes, so `""` is the file's only way to write NULL.
    pub(super) quotes_all: bool,
}

/// The first rows under one delimiter.
struct Sample {
    delimiter: char,
    rows: Vec<Row>,
    /// The error that has ended the sample.
    error: Option<FileError>,
}

impl Sample {
    fn read(
        file: (&Input, &'static Encoding),
        delimiter: char,
        options: &ImportOptions,
    ) -> Result<Self, FileError> {
        let mut reader = RowReader::new(file, delimiter, options, &ProgressBar::hidden())?;
        let (mut sample, mut bytes) = (
            Self {
                delimiter,
                rows: Vec::new(),
                error: None,
            },
            0,
        );
        while sample.rows.len() < SAMPLE_ROWS_MAX && bytes < SAMPLE_BYTES_MAX {
            match reader.next_row() {
                Ok(Some(row)) => {
                    bytes += row
                        .fields
                        .iter()
                        .map(|field| field.text.len() + 1)
                        .sum::<usize>();
                    sample.rows.push(row);
                }
                end => {
                    sample.error = end.err();
                    break;
                }
            }
        }
        Ok(sample)
    }

    fn filled_rows(&self) -> impl Iterator<Item = &Row> + Clone {
        self.rows.iter().filter(|row| !row.is_blank())
    }

    /// The first row with the most expected names, and their number.
    fn best_match(&self, expected: &BTreeSet<&str>) -> Option<(usize, &Row)> {
        let is_expected = |text: &&str| {
            let name = unwrap_formula(text);
            expected.contains(name_key(name.as_deref().unwrap_or(text)).as_str())
        };
        let counts = self
            .filled_rows()
            .map(|row| (row.filled().filter(is_expected).count(), row));
        counts
            .filter(|(count, _)| *count > 0)
            .reduce(|best, next| if next.0 > best.0 { next } else { best })
    }

    /// How well the delimiter fits: the names that it finds, and the rows that it splits into equally many fields.
    fn score(&self, expected: Option<&BTreeSet<&str>>) -> (usize, usize) {
        let names = expected
            .and_then(|expected| self.best_match(expected))
            .map_or(0, |(count, _)| count);
        let (width, rows) = most_common(self.filled_rows().map(|row| row.fields.len()));
        (names, if width > 1 { rows } else { 0 })
    }
}

impl Layout {
    /// `expected` has the keys of the names that the header may have, unless the table is created.
    pub(super) fn find(
        file: (&Input, &'static Encoding),
        expected: Option<&[String]>,
        options: &ImportOptions,
    ) -> Result<Self, FileError> {
        let expected = expected.filter(|_| !options.no_header);
        let expected = expected.map(|keys| BTreeSet::from_iter(keys.iter().map(String::as_str)));
        let mut sample = choose_delimiter(file, expected.as_ref(), options)?;
        // The error is within the sample, and may be the reason why no header is found.
        if let Some(error) = sample.error.take() {
            return Err(error);
        }
        let Some(first) = sample.filled_rows().next() else {
            return Err(FileError::Invalid(match options.header_line {
                Some(line) => format!("the file has nothing from line {line} on"),
                None => "the file is empty".to_owned(),
            }));
        };
        let header = match &expected {
            _ if options.no_header => None,
            _ if options.header_line.is_some() => Some(first),
            Some(expected) => Some(named_header(&sample, first, expected)?),
            None => Some(widest_header(&sample, first, options)?),
        };
        let data = sample
            .filled_rows()
            .filter(|row| header.is_none_or(|header| row.line > header.line));
        if header.is_some() && expected.is_none() && !options.keep_odd_rows {
            refuse_second_header(&Vec::from_iter(data.clone()), options)?;
        }
        let mut fields = header
            .into_iter()
            .chain(data.clone())
            .flat_map(|row| &row.fields);
        Ok(Self {
            delimiter: sample.delimiter,
            header: header.cloned(),
            title: header
                .filter(|header| header.line > first.line)
                .map(|_| first.clone()),
            width: most_common(data.map(|row| row.fields.len())).0,
            quotes_all: fields.all(|field| field.is_quoted && !field.text.starts_with("=\"")),
        })
    }
}

fn choose_delimiter(
    file: (&Input, &'static Encoding),
    expected: Option<&BTreeSet<&str>>,
    options: &ImportOptions,
) -> Result<Sample, FileError> {
    let mut first_line = String::new();
    TextReader::new(file.0, file.1, &ProgressBar::hidden())?.read_line(&mut first_line)?;
    if let Some(delimiter) = options.delimiter.or(declared_delimiter(&first_line)) {
        return Sample::read(file, delimiter, options);
    }
    let [first, others @ ..] = DELIMITERS;
    let (mut best, mut rival) = (Sample::read(file, first, options)?, None);
    let rank = |sample: &Sample| (sample.score(expected), sample.error.is_none());
    let mut best_rank = rank(&best);
    for delimiter in others {
        let sample = Sample::read(file, delimiter, options)?;
        let own_rank = rank(&sample);
        if own_rank.0 > best_rank.0 || (own_rank > best_rank && own_rank.0.1 > 0) {
            (best, best_rank, rival) = (sample, own_rank, None);
        } else if own_rank == best_rank && own_rank.0.1 > 0 {
            rival = Some(delimiter);
        }
    }
    let first_row = best.filled_rows().next();
    match (rival, first_row) {
        (Some(rival), Some(row)) => {
            let [one, other] = [best.delimiter, rival].map(|delimiter| match delimiter {
                '\t' => "tab".to_owned(),
                other => format!("'{other}'"),
            });
            Err(row.error(format!(
                "the delimiter is ambiguous, since both {one} and {other} split the rows evenly\n\
                 Add --delimiter {one} or --delimiter {other}."
            )))
        }
        _ => Ok(best),
    }
}

/// The header for an existing table.
fn named_header<'a>(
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

/// The header for a new table.
fn widest_header<'a>(
    sample: &'a Sample,
    first: &'a Row,
    options: &ImportOptions,
) -> Result<&'a Row, FileError> {
    let (extent, _) = most_common(
        sample
            .filled_rows()
            .filter(|row| !is_comment(row))
            .map(Row::extent),
    );
    let is_header =
        |row: &&Row| row.extent() >= extent && !(is_comment(row) && row.filled().count() == 1);
    let header = sample.filled_rows().find(is_header).unwrap_or(first);
    if let Some(value) = header.filled().find(|text| is_value(text)) {
        let problem = format!(
            "{} looks like a value, not like the name of a column",
            shown(value)
        );
        return Err(header.error(format!("{problem}\n{HEADER_ADVICE}")));
    }
    let mut above = sample
        .filled_rows()
        .take_while(|row| row.line < header.line);
    let below = Vec::from_iter(sample.filled_rows().filter(|row| row.line > header.line));
    let is_confirmed = above.all(is_comment)
        || follows_blank(sample, header)
        || header
            .texts()
            .enumerate()
            .any(|(at, name)| !name.is_empty() && count_values(&below, at, options) > Some(0));
    match is_confirmed {
        true => Ok(header),
        false => Err(first.error(format!(
            "either {} or {} in line {} has the column names\n{HEADER_ADVICE}",
            first.shown(),
            header.shown(),
            header.line
        ))),
    }
}

/// Refuses a first data row that has only words, some of them above numbers or dates. It would turn those
/// columns into text.
fn refuse_second_header(data: &[&Row], options: &ImportOptions) -> Result<(), FileError> {
    let Some((first, below)) = data.split_first() else {
        return Ok(());
    };
    let is_word =
        |text: &str| !text.is_empty() && !options.is_null(text) && unwrap_formula(text).is_none();
    let is_above_values = |(at, text)| is_word(text) && count_values(below, at, options) > Some(0);
    if first.filled().any(is_value) || !first.texts().enumerate().any(is_above_values) {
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
fn count_values(rows: &[&Row], at: usize, options: &ImportOptions) -> Option<usize> {
    let texts = rows.iter().filter_map(|row| row.texts().nth(at));
    let filled = texts.filter(|text| !text.is_empty() && !options.is_null(text));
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

/// The most frequent number, the larger one of a tie, and how often it occurs.
fn most_common(numbers: impl Iterator<Item = usize>) -> (usize, usize) {
    let mut counts = BTreeMap::new();
    for number in numbers {
        *counts.entry(number).or_insert(0) += 1;
    }
    counts
        .into_iter()
        .max_by_key(|(_, count)| *count)
        .unwrap_or_default()
}
