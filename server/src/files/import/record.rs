//! The rows that every format yields, and [`Source`], the interface of a format's reader.

use std::borrow::Cow;
use std::ops::ControlFlow;

use indicatif::ProgressBar;
use serde_json::Value;

use super::options::ImportOptions;
use crate::files::error::{FileError, Position};
use crate::files::format::DecimalMark;
use crate::files::report::Amount;

/// A value as the file has it.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Cell {
    Null,
    /// A field of CSV, which may spell a value of any type.
    Spelled(String),
    /// A text that the spreadsheet form marks as text.
    Text(String),
    /// A value of JSON or Parquet other than null. Numbers keep their digits.
    Typed(Value),
}

impl Cell {
    pub(super) fn typed(value: Value, options: &ImportOptions) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::String(text) if options.is_null(&text) => Self::Null,
            other => Self::Typed(other),
        }
    }

    /// The value as a column of text gets it; empty for NULL.
    pub(super) fn text(&self) -> Cow<'_, str> {
        match self {
            Self::Null => Cow::Borrowed(""),
            Self::Spelled(text) | Self::Text(text) | Self::Typed(Value::String(text)) => {
                Cow::Borrowed(text)
            }
            Self::Typed(value) => Cow::Owned(value.to_string()),
        }
    }
}

/// A row of the file.
#[derive(Debug)]
pub(super) struct Record {
    pub(super) position: Position,
    /// One for each field; those missing at the end are NULL.
    pub(super) cells: Vec<Cell>,
}

impl Record {
    pub(super) fn cell(&self, field: usize) -> &Cell {
        self.cells.get(field).unwrap_or(&Cell::Null)
    }
}

/// The type that a file states for a field.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum DeclaredType {
    /// As SQL writes it. The text is this program's, never the file's.
    Named(String),
    /// A built-in type, by the metadata of an export.
    BuiltIn { oid: u32, typmod: i32 },
}

/// A column of the file.
#[derive(Clone, Debug)]
pub(super) struct Field {
    /// `column_N` if the file has no name for it.
    pub(super) name: String,
    pub(super) is_named: bool,
    pub(super) declared: Option<DeclaredType>,
}

impl Field {
    /// The field at an index, from 0.
    pub(super) fn new(name: &str, at: usize) -> Self {
        Self {
            name: match name {
                "" => format!("column_{}", at + 1),
                name => name.to_owned(),
            },
            is_named: !name.is_empty(),
            declared: None,
        }
    }
}

/// Receives the records of a scan, and may end it.
pub(super) type Visitor<'a> = dyn FnMut(Record) -> Result<ControlFlow<()>, FileError> + 'a;

/// A file in one of the formats.
pub(super) trait Source {
    /// Passes the records to `visit` in the order of the file. Every scan yields the same records.
    fn scan(&mut self, bar: &ProgressBar, visit: &mut Visitor<'_>) -> Result<(), FileError>;

    /// The fields. The list is complete after one scan.
    fn fields(&self) -> &[Field];

    /// The units by which a scan advances its bar.
    fn amount(&self) -> Amount;

    /// The decimal mark that files of this form usually have.
    fn usual_mark(&self) -> Option<DecimalMark> {
        Some(DecimalMark::Point)
    }

    /// What the last scan has left out or changed.
    fn notes(&self) -> Vec<String> {
        Vec::new()
    }
}
