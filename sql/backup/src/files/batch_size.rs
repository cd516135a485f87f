//! How many rows of a Parquet file to decode at once. Arrow's reader limits a batch only by rows.
//!
//! The size of a column in the file says little about its decoded size: a dictionary holds a long value once,
//! however many rows have it.

use std::sync::Arc;

use parquet::basic::Type as PhysicalType;
use parquet::column::page::{Page, PageReader};
use parquet::errors::ParquetError;
use parquet::file::metadata::{ColumnChunkMetaData, RowGroupMetaData};
use parquet::file::reader::ChunkReader;
use parquet::file::serialized_reader::SerializedPageReader;

/// The least memory of a decoded value, NULL included.
const VALUE_BYTES_MIN: usize = 8;

/// How many rows of a row group take about `bytes` when decoded, if their sizes are equal; at least one.
///
/// # Errors
/// A dictionary of the file cannot be read.
pub fn parquet_batch_rows<R: ChunkReader>(
    file: &Arc<R>,
    group: &RowGroupMetaData,
    bytes: usize,
) -> Result<usize, ParquetError> {
    let (rows, mut decoded) = (size(group.num_rows()).max(1), 0_usize);
    for column in group.columns() {
        let values = size(column.num_values());
        let repeated = match column.unencoded_byte_array_data_bytes() {
            Some(exact) => size(exact),
            None => longest_in_dictionary(file, column, rows)?.saturating_mul(values),
        };
        decoded = decoded
            .saturating_add(repeated.max(size(column.uncompressed_size())))
            .saturating_add(values.saturating_mul(VALUE_BYTES_MIN));
    }
    Ok((bytes / decoded.div_ceil(rows).max(1)).max(1))
}

fn size(count: i64) -> usize {
    count.try_into().unwrap_or_default()
}

/// The length of the longest string that a column may repeat; 0 if it has no dictionary of strings.
fn longest_in_dictionary<R: ChunkReader>(
    file: &Arc<R>,
    column: &ColumnChunkMetaData,
    rows: usize,
) -> Result<usize, ParquetError> {
    match column.column_type() {
        PhysicalType::BYTE_ARRAY if column.num_values() > 0 => {}
        PhysicalType::FIXED_LEN_BYTE_ARRAY => {
            return Ok(size(column.column_descr().type_length().into()));
        }
        _ => return Ok(0),
    }
    let mut pages = SerializedPageReader::new(Arc::clone(file), column, rows, None)?;
    let Some(Page::DictionaryPage { buf, .. }) = pages.get_next_page()? else {
        return Ok(0);
    };
    // Each entry is its length in four bytes, and its bytes.
    let (mut rest, mut longest) = (&buf[..], 0);
    while let Some((length, after)) = rest.split_first_chunk() {
        let length = (u32::from_le_bytes(*length) as usize).min(after.len());
        longest = longest.max(length);
        rest = after.get(length..).unwrap_or_default();
    }
    Ok(longest)
}
