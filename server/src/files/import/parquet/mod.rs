//! Parquet files of any writer.
//!
//! * `source`: reads the file in batches, and maps its schema to SQL types.
//! * `folder`: reads many files as one.
//! * `values`: converts Arrow's arrays to values that keep every digit.

mod folder;
mod source;
mod values;

pub(super) use folder::FolderSource;
pub(super) use source::ParquetSource;
