//! COPY: rows in and out as text, CSV or PostgreSQL's binary form, streamed in bounded batches.
//!
//! Input passes through `decode` (lines), `fields` (their values) or `binary`, then `convert` (rows).
//! `reader` collects the rows in batches, and `from` inserts them. `copied_table` and `copy_columns` resolve the table and the columns that a COPY statement names.

mod binary;
mod convert;
mod decode;
mod encode;
mod fields;
mod from;
mod options;
mod reader;
mod to;

use pontoon_base::error::{SqlError, SqlState};

pub(crate) use from::{copied_table, copy_columns, copy_in};
pub(crate) use options::CopyOptions;
pub(crate) use to::CopyOut;

/// `22P04`: the input does not have the format that the options name.
fn format_error(message: impl Into<std::borrow::Cow<'static, str>>) -> SqlError {
    SqlError::new(SqlState::BAD_COPY_FILE_FORMAT, message)
}
