//! `pontoon import` and `pontoon export`: CSV, JSON lines and Parquet, as a client of COPY.
//!
//! Both directions use COPY's text format on the wire. So the server parses and prints every type, checks
//! privileges and constraints, and keeps PostgreSQL's behaviour; all knowledge of files is here.
//!
//! * `import`, `export`: the two commands. `error`: their failures. `report`: progress and notes.
//! * `format`: the formats and their options. `spreadsheet`: the form in which text stays text.
//! * `column_type`: what a column's type means for a file. `copy_text`: the text of rows and arrays.
//!
//! Invariant: memory does not grow with the number of rows.

mod column_type;
mod copy_text;
mod error;
mod export;
mod format;
mod import;
mod report;
mod spreadsheet;

pub(crate) use error::FileError;
pub(crate) use export::{ExportOptions, export};
pub(crate) use import::{ImportOptions, import};
pub(crate) use report::{Amount, Report};
