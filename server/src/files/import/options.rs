//! [`ImportOptions`]: the flags of `pontoon import`. Each message about an ambiguity names one of them.

use std::path::PathBuf;

use clap::Args;
use encoding_rs::Encoding;

use super::csv::Dialect;
use super::dates::DateOrder;
use crate::files::error::FileError;
use crate::files::format::{DecimalMark, Format, delimiter};

/// What to import, and how to read it.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct ImportOptions {
    /// The file, which may be compressed, or a folder of Parquet files; - is standard input.
    #[arg(value_name = "FILE")]
    pub(super) file: PathBuf,
    /// The table, as SQL writes its name [default: the name of the file].
    #[arg(long, value_name = "NAME")]
    pub(super) table: Option<String>,
    /// Create the table, with the types that all rows of the file fit.
    #[arg(long)]
    pub(super) create: bool,
    /// The type of a column that --create makes, such as 'price=numeric(10,2)'; may be repeated.
    #[arg(long = "type", value_name = "COLUMN=TYPE", value_parser = pair, requires = "create")]
    pub(super) types: Vec<(String, String)>,
    /// Load a field of the file into a column of another name; may be repeated.
    #[arg(long = "column", value_name = "FIELD=COLUMN", value_parser = pair)]
    pub(super) renames: Vec<(String, String)>,
    /// Leave out a field of the file; may be repeated.
    #[arg(long = "skip-column", value_name = "FIELD")]
    pub(super) skipped_fields: Vec<String>,
    /// The format [default: by the file's name and content].
    #[arg(long, value_enum)]
    pub(super) format: Option<Format>,
    /// Print no progress bar and no notes.
    #[arg(long)]
    pub(super) quiet: bool,

    /// The encoding, such as windows-1252, shift_jis or utf-16le [default: detected].
    #[arg(long, value_name = "NAME", value_parser = encoding, help_heading = "Values")]
    pub(super) encoding: Option<&'static Encoding>,
    /// The decimal mark: 1,234.5 has a point and 1.234,5 a comma [default: detected].
    #[arg(long, value_enum, value_name = "MARK", help_heading = "Values")]
    pub(super) decimal: Option<DecimalMark>,
    /// The order of day, month and year in dates such as 01/02/03 [default: detected].
    #[arg(long, value_enum, value_name = "ORDER", help_heading = "Values")]
    pub(super) date_order: Option<DateOrder>,
    /// The earliest year that two digits stand for: with 1950, 49 is 2049 and 50 is 1950. It needs
    /// --date-order, since such a year can also come first.
    #[arg(
        long,
        value_name = "YEAR",
        value_parser = clap::value_parser!(i32).range(1..=9900),
        requires = "date_order",
        help_heading = "Values"
    )]
    pub(super) first_year: Option<i32>,
    /// A text that means NULL, such as n/a; may be repeated.
    #[arg(
        long = "null",
        value_name = "TEXT",
        allow_hyphen_values = true,
        help_heading = "Values"
    )]
    pub(super) nulls: Vec<String>,
    /// Round numbers and seconds that have more digits than their column keeps.
    #[arg(long, help_heading = "Values")]
    pub(super) round: bool,

    /// The character between fields, or `tab` [default: detected].
    #[arg(long, value_name = "CHARACTER", value_parser = delimiter, help_heading = "CSV")]
    pub(super) delimiter: Option<char>,
    /// How a value with a delimiter, a quote or a line break is written [default: detected].
    #[arg(long, value_enum, value_name = "NAME", help_heading = "CSV")]
    pub(super) dialect: Option<Dialect>,
    /// The line with the column names; those above it are left out [default: detected].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..), help_heading = "CSV")]
    pub(super) header_line: Option<u64>,
    /// The file has no column names; its fields are in the order of the table's columns.
    #[arg(long, conflicts_with = "header_line", help_heading = "CSV")]
    pub(super) no_header: bool,
    /// Leave out these lines, such as a row of units or of totals.
    #[arg(
        long,
        value_name = "N,...",
        value_delimiter = ',',
        help_heading = "CSV"
    )]
    pub(super) skip_lines: Vec<u64>,
    /// Import rows that look like units, totals, a footer or a repeated header.
    #[arg(long, help_heading = "CSV")]
    pub(super) keep_odd_rows: bool,
    /// Import rows that end early, with NULL for their last fields.
    #[arg(long, help_heading = "CSV")]
    pub(super) keep_short_rows: bool,
    /// Import empty rows as rows of NULL.
    #[arg(long, help_heading = "CSV")]
    pub(super) keep_empty_rows: bool,
    /// Keep the spaces around values without quotes.
    #[arg(long, help_heading = "CSV")]
    pub(super) keep_spaces: bool,
}

impl ImportOptions {
    /// Refuses the flags that do not apply to the format.
    pub(super) fn check(&self, format: Format) -> Result<(), FileError> {
        if format != Format::Csv {
            format.refuse(&[
                ("--delimiter", self.delimiter.is_some()),
                ("--dialect", self.dialect.is_some()),
                ("--header-line", self.header_line.is_some()),
                ("--no-header", self.no_header),
                ("--skip-lines", !self.skip_lines.is_empty()),
                ("--keep-odd-rows", self.keep_odd_rows),
                ("--keep-short-rows", self.keep_short_rows),
                ("--keep-empty-rows", self.keep_empty_rows),
                ("--keep-spaces", self.keep_spaces),
            ])?;
        }
        format.refuse(&[(
            "--encoding",
            format == Format::Parquet && self.encoding.is_some(),
        )])
    }

    /// Whether `--null` names the text.
    pub(super) fn is_null(&self, text: &str) -> bool {
        self.nulls.iter().any(|null| null == text)
    }
}

fn pair(text: &str) -> Result<(String, String), String> {
    match text.rsplit_once('=') {
        Some((name, value)) if !value.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("write two parts with = between them".to_owned()),
    }
}

fn encoding(label: &str) -> Result<&'static Encoding, String> {
    // The names that PostgreSQL, Python and Windows use for the same encodings.
    let label = match label.to_lowercase().as_str() {
        "latin-1" => "latin1".to_owned(),
        "cp932" => "shift_jis".to_owned(),
        "cp936" => "gbk".to_owned(),
        "cp949" => "euc-kr".to_owned(),
        "cp950" => "big5".to_owned(),
        other => other.replace("win12", "windows-12"),
    };
    Encoding::for_label_no_replacement(label.as_bytes())
        .ok_or_else(|| "give a label of https://encoding.spec.whatwg.org".to_owned())
}
