//! [`Layout`]: the delimiter, the dialect and the header of a CSV file.
//!
//! The delimiter is the one that splits the first rows best. If two fit equally well, the user must decide.

use std::collections::{BTreeMap, BTreeSet};

use encoding_rs::Encoding;
use indicatif::ProgressBar;

use super::dialect;
use super::header::{count_values, named_header, refuse_second_header, widest_header};
use super::rows::{Dialect, Row, RowReader, Syntax, declared_delimiter};
use crate::files::error::FileError;
use crate::files::format::DELIMITERS;
use crate::files::import::input::Input;
use crate::files::import::options::ImportOptions;
use crate::files::import::table::name_key;
use crate::files::import::text::TextReader;
use crate::files::report::Report;
use crate::files::spreadsheet::unwrap_formula;

/// The sample ends at the first of these limits.
const SAMPLE_ROWS_MAX: usize = 200;
const SAMPLE_BYTES_MAX: usize = 4 << 20;
/// Fewer rows that end early are taken as damage.
const SHORT_ROWS_MIN: usize = 2;

/// The shape of a file.
#[derive(Debug)]
pub(super) struct Layout {
    pub(super) syntax: Syntax,
    pub(super) header: Option<Row>,
    /// The first row of a title above the header.
    pub(super) title: Option<Row>,
    /// The number of fields that most data rows have.
    pub(super) width: usize,
    /// Even numbers are in quotes, so `""` is the file's only way to write NULL.
    pub(super) quotes_all: bool,
    /// A row may leave off its last fields.
    pub(super) has_short_rows: bool,
    /// What is assumed about the dialect and the header.
    pub(super) notes: Vec<String>,
}

/// The first rows under one syntax.
pub(super) struct Sample {
    delimiter: char,
    pub(super) rows: Vec<Row>,
    /// The error that has ended the sample.
    error: Option<FileError>,
}

impl Sample {
    /// Reads by the first dialect that can.
    fn read_somehow(
        file: (&Input, &'static Encoding),
        delimiter: char,
        options: &ImportOptions,
    ) -> Result<Self, FileError> {
        let read = |dialect| Self::read(file, Syntax { delimiter, dialect }, options);
        let sample = read(options.dialect.unwrap_or(Dialect::Csv))?;
        if sample.error.is_none() || options.dialect.is_some() {
            return Ok(sample);
        }
        let other = read(match delimiter {
            '\t' => Dialect::Plain,
            _ => Dialect::Backslash,
        })?;
        Ok(if other.error.is_none() { other } else { sample })
    }

    fn read(
        file: (&Input, &'static Encoding),
        syntax: Syntax,
        options: &ImportOptions,
    ) -> Result<Self, FileError> {
        let mut reader = RowReader::new(file, syntax, options, &ProgressBar::hidden())?;
        let (mut sample, mut bytes) = (
            Self {
                delimiter: syntax.delimiter,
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

    pub(super) fn filled_rows(&self) -> impl Iterator<Item = &Row> + Clone {
        self.rows.iter().filter(|row| !row.is_blank())
    }

    /// The first row with the most expected names, and their number.
    pub(super) fn best_match(&self, expected: &BTreeSet<&str>) -> Option<(usize, &Row)> {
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
        report: Report,
    ) -> Result<Self, FileError> {
        let expected = expected.filter(|_| !options.no_header);
        let expected = expected.map(|keys| BTreeSet::from_iter(keys.iter().map(String::as_str)));
        let delimiter = choose_delimiter(file, expected.as_ref(), options)?;
        let (dialect, note) = dialect::detect(file, delimiter, options, report)?;
        let (syntax, mut notes) = (Syntax { delimiter, dialect }, Vec::from_iter(note));
        let mut sample = Sample::read(file, syntax, options)?;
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
            None => {
                let (header, doubt) = widest_header(&sample, first, options)?;
                notes.extend(doubt);
                Some(header)
            }
        };
        let data = sample
            .filled_rows()
            .filter(|row| header.is_none_or(|header| row.line > header.line));
        let data_rows = Vec::from_iter(data.clone());
        if header.is_some() && expected.is_none() && !options.keep_odd_rows {
            refuse_second_header(&data_rows, options)?;
        }
        let mut fields = header
            .into_iter()
            .chain(data.clone())
            .flat_map(|row| &row.fields);
        Ok(Self {
            syntax,
            header: header.cloned(),
            title: header
                .filter(|header| header.line > first.line)
                .map(|_| first.clone()),
            width: most_common(data.map(|row| row.fields.len())).0,
            quotes_all: dialect != Dialect::Copy
                && fields.all(|field| field.is_quoted && !field.text.starts_with("=\"")),
            has_short_rows: options.keep_short_rows
                || header.is_some_and(|header| has_short_rows(header, &data_rows, options)),
            notes,
        })
    }
}

fn choose_delimiter(
    file: (&Input, &'static Encoding),
    expected: Option<&BTreeSet<&str>>,
    options: &ImportOptions,
) -> Result<char, FileError> {
    let mut first_line = String::new();
    TextReader::new(file.0, file.1, &ProgressBar::hidden())?.read_line(&mut first_line)?;
    if let Some(delimiter) = options.delimiter.or(declared_delimiter(&first_line)) {
        return Ok(delimiter);
    }
    let [first, others @ ..] = DELIMITERS;
    let (mut best, mut rival) = (Sample::read_somehow(file, first, options)?, None);
    let rank = |sample: &Sample| (sample.score(expected), sample.error.is_none());
    let mut best_rank = rank(&best);
    for delimiter in others {
        let sample = Sample::read_somehow(file, delimiter, options)?;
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
        _ => Ok(best.delimiter),
    }
}

/// Whether many rows leave off their last fields. The fields that they have must look like those of their columns,
/// or else a line break within a value has cut a row in two.
fn has_short_rows(header: &Row, data: &[&Row], options: &ImportOptions) -> bool {
    let (short, whole): (Vec<&Row>, Vec<&Row>) =
        (data.iter()).partition(|row| row.fields.len() < header.extent());
    let fits_column = |at| {
        let has_values = count_values(&whole, at, options) > Some(0);
        !has_values || count_values(&short, at, options).is_some()
    };
    short.len() >= SHORT_ROWS_MIN.max(data.len() / 20)
        && short.iter().all(|row| row.fields.len() > 1)
        && (0..header.extent()).all(fits_column)
}

/// The most frequent number, the larger one of a tie, and how often it occurs.
pub(super) fn most_common(numbers: impl Iterator<Item = usize>) -> (usize, usize) {
    let mut counts = BTreeMap::new();
    for number in numbers {
        *counts.entry(number).or_insert(0) += 1;
    }
    counts
        .into_iter()
        .max_by_key(|(_, count)| *count)
        .unwrap_or_default()
}
