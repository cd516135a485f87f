//! CSV as people and spreadsheets save it.
//!
//! * `rows`: splits the text into rows and fields.
//! * `layout`, `header`: find the delimiter and the header in the first rows. `dialect`: finds the quoting.
//! * `source`: turns rows into records, and refuses those that are probably not data.

mod dialect;
mod header;
mod layout;
mod rows;
mod source;

pub(super) use rows::Dialect;
pub(super) use source::CsvSource;
