//! `pontoon import`: reads a file twice, first to learn how it spells its values and then to load it.
//!
//! ```text
//! input --> text --> csv | json --+--> survey --> columns --> plan        how to read each field
//!      \-----------> parquet -----+--> load: BEGIN, CREATE TABLE, COPY, COMMIT
//! ```
//!
//! * `options`: the flags. `input`: a file that can be read again. `encoding`, `text`: its characters and lines.
//! * `record`: what every format yields. `numbers`, `dates`: the spellings of values.
//! * `survey`: what the values of each field prove. `table`, `columns`: the column and the type of each field.
//! * `plan`, `reading`: choose among spellings, and convert a value. `load`: the transaction.
//!
//! Invariant: a value with two readings is loaded only if an option, other values, the column's type or a stated
//! convention decides, and all but an option and the field's own values are reported in a note. No digit is
//! dropped without `--round`. All rows are committed, or none.

mod columns;
mod csv;
mod dates;
mod encoding;
mod input;
mod json;
mod load;
mod numbers;
mod options;
mod parquet;
mod plan;
mod reading;
mod record;
mod survey;
mod table;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod tests_of_writers;
mod text;

pub(crate) use load::import;
pub(crate) use options::ImportOptions;
