//! Encodes batches as Arrow IPC streams, for other nodes and for spill files.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, RecordBatch};
use arrow::ipc::reader::StreamReader;
use arrow::ipc::writer::StreamWriter;
use bytes::Bytes;
use pontoon_base::error::SqlError;

use super::operators::custom::batch_with;
use crate::error::{from_arrow, from_datafusion};

/// No batches give no bytes.
pub(crate) fn encode_batches(batches: &[RecordBatch]) -> Result<Bytes, SqlError> {
    let Some(first) = batches.first() else {
        return Ok(Bytes::new());
    };
    // Headers, bitmaps and padding add a little.
    let bytes = batches
        .iter()
        .map(super::batch_size::bytes_of)
        .sum::<usize>()
        / 8
        * 9;
    let mut writer =
        StreamWriter::try_new(Vec::with_capacity(bytes), &first.schema()).map_err(from_arrow)?;
    for batch in batches {
        let columns = batch.columns().iter().map(without_unused_bytes).collect();
        let batch =
            batch_with(&batch.schema(), columns, batch.num_rows()).map_err(from_datafusion)?;
        writer.write(&batch).map_err(from_arrow)?;
    }
    Ok(writer.into_inner().map_err(from_arrow)?.into())
}

/// The writer copies all buffers that a column of views shares with the columns that it was taken from.
fn without_unused_bytes(column: &ArrayRef) -> ArrayRef {
    match column.as_binary_view_opt() {
        Some(views) if !views.data_buffers().is_empty() => Arc::new(views.gc()),
        _ => Arc::clone(column),
    }
}

pub(crate) fn decode_batches(bytes: Bytes) -> Result<Vec<RecordBatch>, SqlError> {
    if bytes.is_empty() {
        return Ok(Vec::new());
    }
    StreamReader::try_new(bytes.as_ref(), None)
        .and_then(Iterator::collect)
        .map_err(from_arrow)
}
