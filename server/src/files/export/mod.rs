//! `pontoon export`: writes the rows of one `COPY (...) TO STDOUT`, and so of one snapshot, to a file.
//!
//! * `options`: the flags. `run`: the statement. `output`: the file, which gets its name only when it is complete.
//! * `writer`: the interface of a format. `csv`, `json`, `parquet`: the formats. `arrays`: Parquet's columns.
//!
//! Invariant: no value is rounded. One that the format has no exact form for is written as text.

mod arrays;
mod csv;
mod json;
mod options;
mod output;
mod parquet;
mod run;
mod writer;

pub(crate) use options::ExportOptions;
pub(crate) use run::export;
