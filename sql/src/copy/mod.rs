//! COPY: rows in and out as text, CSV or PostgreSQL's binary form, streamed in bounded batches.

mod decode;
mod encode;
mod from;
mod options;
mod to;

pub(crate) use from::{copied_table, copy_columns, copy_in};
pub(crate) use options::CopyOptions;
pub(crate) use to::CopyOut;
