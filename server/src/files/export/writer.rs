//! [`FormatWriter`]: the interface of a format's writer, and the columns that it gets.

use std::io::{self, Write};

use crate::files::column_type::ColumnType;
use crate::files::report::Report;

/// A column of the result.
#[derive(Clone, Debug)]
pub(super) struct ResultColumn {
    pub(super) name: String,
    pub(super) column_type: ColumnType,
    pub(super) oid: u32,
    pub(super) typmod: i32,
}

/// The stream to which a format writes.
pub(super) type Sink<'a> = dyn Write + Send + 'a;

/// Writes rows in one format. The output is complete only after `finish`.
pub(super) trait FormatWriter {
    /// Takes one row in COPY's text format, with its line end.
    fn write_row(&mut self, row: &str, out: &mut Sink<'_>) -> io::Result<()>;

    /// Writes what follows the last row, and reports what the format could not keep.
    fn finish(&mut self, _out: &mut Sink<'_>, _report: Report) -> io::Result<()> {
        Ok(())
    }
}
