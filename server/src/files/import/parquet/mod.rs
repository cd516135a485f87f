//! Parquet files of any writer.
//!
//! * `source`: reads the file in batches, and maps its schema to SQL types.
//! * `values`: converts Arrow's arrays to values that keep every digit.

mod source;
mod values;

pub(super) use source::ParquetSource;
