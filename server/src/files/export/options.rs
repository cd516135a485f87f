//! [`ExportOptions`]: the flags of `pontoon export`.

use std::path::PathBuf;

use clap::Args;

use crate::files::error::FileError;
use crate::files::format::{DecimalMark, Format, delimiter, extension, is_gzip_name};

/// What to export, and in which form.
#[derive(Args, Clone, Debug)]
pub(crate) struct ExportOptions {
    /// The file, which is replaced if it exists; - is standard output. A name that ends in .gz adds gzip.
    #[arg(value_name = "FILE", default_value = "-")]
    pub(super) file: PathBuf,
    /// The table or view, as SQL writes its name.
    #[arg(long, value_name = "NAME", required_unless_present = "query")]
    pub(super) table: Option<String>,
    /// The query whose rows are exported, instead of --table. It runs in a read-only transaction.
    #[arg(long, value_name = "SQL", conflicts_with = "table")]
    pub(super) query: Option<String>,
    /// The format [default: by the file's name; csv for standard output].
    #[arg(long, value_enum)]
    format: Option<Format>,
    /// Print no progress bar and no notes.
    #[arg(long)]
    pub(super) quiet: bool,
    /// Write CSV that a spreadsheet opens without changing or evaluating any text.
    #[arg(long, help_heading = "CSV")]
    pub(super) spreadsheet: bool,
    /// The character between fields, or `tab` [default: a comma; a tab for .tsv; a semicolon with --decimal
    /// comma].
    #[arg(long, value_name = "CHARACTER", value_parser = delimiter, help_heading = "CSV")]
    delimiter: Option<char>,
    /// The decimal mark of numbers [default: point].
    #[arg(long, value_enum, value_name = "MARK", help_heading = "CSV")]
    pub(super) decimal: Option<DecimalMark>,
}

impl ExportOptions {
    pub(super) fn is_standard_output(&self) -> bool {
        self.file.as_os_str() == "-"
    }

    /// The format, if the other flags apply to it.
    pub(super) fn format(&self) -> Result<Format, FileError> {
        let name = self.file.display();
        let format = match (self.format, extension(&self.file).as_str()) {
            (Some(format), _) => format,
            (None, "" | "txt") => Format::Csv,
            (None, _) => Format::of_name(&self.file).ok_or_else(|| {
                FileError::Invalid(format!(
                    "the name {name} implies no format\n\
                     End it in .csv, .tsv, .jsonl or .parquet, or add --format. For a spreadsheet, \
                     use .csv and --spreadsheet."
                ))
            })?,
        };
        if format != Format::Csv {
            format.refuse(&[
                ("--spreadsheet", self.spreadsheet),
                ("--delimiter", self.delimiter.is_some()),
                ("--decimal", self.decimal.is_some()),
                (
                    "the ending .gz",
                    format == Format::Parquet && is_gzip_name(&self.file),
                ),
            ])?;
        }
        Ok(format)
    }

    pub(super) fn delimiter(&self) -> char {
        self.delimiter
            .unwrap_or(match extension(&self.file).as_str() {
                "tsv" | "tab" => '\t',
                _ if self.decimal == Some(DecimalMark::Comma) => ';',
                _ => ',',
            })
    }
}
