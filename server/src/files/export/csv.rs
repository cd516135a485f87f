//! [`CsvWriter`]: CSV with a header, in which an empty field is NULL and `""` is empty text, as in COPY.
//!
//! It quotes whatever an import might otherwise change or take for a delimiter. The spreadsheet form adds a
//! byte-order mark, CRLF, and formulas around text that a spreadsheet would convert.

use std::borrow::Cow;
use std::io;

use super::options::ExportOptions;
use super::writer::{FormatWriter, ResultColumn, Sink};
use crate::files::column_type::ColumnType;
use crate::files::copy_text::fields;
use crate::files::error::counted;
use crate::files::format::{DELIMITERS, DecimalMark};
use crate::files::report::Report;
use crate::files::spreadsheet::{DIGITS_MAX, formula, needs_formula};

const BYTE_ORDER_MARK: char = '\u{feff}';

/// Writes CSV.
pub(super) struct CsvWriter {
    columns: Vec<ResultColumn>,
    delimiter: char,
    has_decimal_comma: bool,
    is_for_spreadsheet: bool,
    /// Rows that have only NULL, and so look empty.
    empty_rows: u64,
}

impl CsvWriter {
    /// Writes the header.
    pub(super) fn begin(
        columns: Vec<ResultColumn>,
        options: &ExportOptions,
        out: &mut Sink<'_>,
    ) -> io::Result<Self> {
        let writer = Self {
            columns,
            delimiter: options.delimiter(),
            has_decimal_comma: options.decimal == Some(DecimalMark::Comma),
            is_for_spreadsheet: options.spreadsheet,
            empty_rows: 0,
        };
        if writer.is_for_spreadsheet {
            write!(out, "{BYTE_ORDER_MARK}")?;
        }
        let names = writer
            .columns
            .iter()
            .map(|column| Some(writer.spelled(&ColumnType::Other, column.name.as_str().into())));
        out.write_all(writer.line(names).as_bytes())?;
        Ok(writer)
    }

    /// The text of a value in this file.
    fn spelled<'a>(&self, column_type: &ColumnType, text: Cow<'a, str>) -> Cow<'a, str> {
        let (text, is_converted) = match column_type {
            ColumnType::Boolean => (Cow::from(if text == "t" { "true" } else { "false" }), false),
            ColumnType::Integer { .. } | ColumnType::Float { .. } | ColumnType::Numeric(_) => {
                let is_inexact = self.is_for_spreadsheet && !fits_spreadsheet(column_type, &text);
                (
                    if self.has_decimal_comma {
                        text.replace('.', ",").into()
                    } else {
                        text
                    },
                    is_inexact,
                )
            }
            // A spreadsheet has no days before 1900, and shows no fractions of seconds.
            ColumnType::Date
            | ColumnType::Time { .. }
            | ColumnType::Timestamp {
                has_zone: false, ..
            } => {
                let is_early = column_type.is_dated() && *text < *"1900-03";
                let is_inexact = is_early || text.contains(['.', 'B']);
                (text, is_inexact)
            }
            _ => {
                let is_converted = self.is_for_spreadsheet && needs_formula(&text);
                (text, is_converted)
            }
        };
        if self.is_for_spreadsheet && is_converted {
            formula(&text).into()
        } else {
            text
        }
    }

    fn line<'a>(&self, values: impl Iterator<Item = Option<Cow<'a, str>>>) -> String {
        let mut line = String::new();
        for (at, value) in values.enumerate() {
            line.extend((at > 0).then_some(self.delimiter));
            match value {
                Some(text) if self.needs_quotes(&text) => {
                    line.extend(["\"", &text.replace('"', "\"\""), "\""])
                }
                Some(text) => line.push_str(&text),
                None => {}
            }
        }
        line + if self.is_for_spreadsheet {
            "\r\n"
        } else {
            "\n"
        }
    }

    fn needs_quotes(&self, text: &str) -> bool {
        let is_special = |c: char| {
            c == self.delimiter
                || DELIMITERS.contains(&c)
                || matches!(c, '"' | '\r' | '\n')
                || (c == '\\' && self.delimiter == '\t')
        };
        let is_number = self.has_decimal_comma
            && self.delimiter != ','
            && text.replacen(',', ".", 1).parse::<f64>().is_ok();
        // Alone on a line, `\.` ends the data of COPY.
        matches!(text, "" | "\\.")
            || (text.contains(is_special) && !is_number)
            || text.trim().len() < text.len()
            || text.starts_with(['#', BYTE_ORDER_MARK])
    }
}

/// Whether a spreadsheet, which has doubles and shows 15 digits, reads the number as it is.
fn fits_spreadsheet(column_type: &ColumnType, text: &str) -> bool {
    let digits = text
        .bytes()
        .filter(u8::is_ascii_digit)
        .skip_while(|digit| *digit == b'0')
        .count();
    text.ends_with(|last: char| last.is_ascii_digit())
        && (digits <= DIGITS_MAX || matches!(column_type, ColumnType::Float { .. }))
}

impl FormatWriter for CsvWriter {
    fn write_row(&mut self, row: &str, out: &mut Sink<'_>) -> io::Result<()> {
        self.empty_rows += u64::from(fields(row).all(|value| value.is_none()));
        let values = self.columns.iter().zip(fields(row));
        let values =
            values.map(|(column, value)| value.map(|text| self.spelled(&column.column_type, text)));
        out.write_all(self.line(values).as_bytes())
    }

    fn finish(&mut self, _: &mut Sink<'_>, report: Report) -> io::Result<()> {
        if self.empty_rows > 0 {
            let rows = counted(self.empty_rows, "row");
            report.note(&format!(
                "an import needs --keep-empty-rows for the {rows} with only NULL"
            ));
        }
        Ok(())
    }
}
