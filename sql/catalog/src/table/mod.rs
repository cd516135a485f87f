//! Rows and index entries as keys and values of the store.
//!
//! A table's rows are in its primary storage, `table/<storage>/1/<key columns>`; index entries are under
//! `table/<storage>/<index id>/`. [`layout`] defines the row format, [`columns`] decodes rows into Arrow, and
//! [`key`] encodes keys; `inverted` encodes those of `gin` and `gist` indexes. Nothing here reads or writes
//! the store.
//!
//! `<storage>` is the id of a table in keys; TRUNCATE assigns a new one.
//!
//! `pontoon_types::io::row_format` encodes a value of each SQL type within a row.
//! `RowView` gives access to an encoded row.

pub mod columns;
#[cfg(test)]
mod encoding_tests;
pub mod entry;
pub mod inverted;
pub mod key;
pub mod layout;
#[cfg(test)]
mod tests;

pub use layout::{Layout, RowView};
