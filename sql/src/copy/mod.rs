//! COPY: rows in and out as text, CSV or PostgreSQL's binary form, streamed in bounded batches.
//!
//! `copied_table` and `copy_columns` resolve the table and the columns that a COPY statement names.

mod decode;
mod encode;
mod from;
mod options;
mod to;

pub(crate) use from::{copied_table, copy_columns, copy_in};
pub(crate) use options::CopyOptions;
pub(crate) use to::CopyOut;
