//! CSV as people and spreadsheets save it.
//!
//! * `rows`: splits the text into rows and fields.
//! * `layout`: finds the delimiter and the header in the first rows.
//! * `source`: turns rows into records, and refuses those that are probably not data.

mod layout;
mod rows;
mod source;

pub(super) use source::CsvSource;
