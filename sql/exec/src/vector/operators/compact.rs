//! Copies slices out of large shared buffers before an operator retains them.
//!
//! Aggregates and the column cache emit slices of large arrays. DataFusion accounts for the whole buffer per
//! slice, so an operator that retains kilobyte-sized batches appears to hold gigabytes. A slice also pins a
//! buffer that is otherwise unused.

use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, MutableArrayData, RecordBatch, RecordBatchOptions, make_array,
};
use arrow::error::ArrowError;
use datafusion::common::Result;

/// A slice is copied if its buffers exceed its size by this factor.
const SLACK_MAX: usize = 2;
/// Buffers up to this size are never copied.
const SMALL_BYTES: usize = 16 << 10;

/// The same rows in buffers of about their size.
pub(crate) fn compact(batch: RecordBatch) -> Result<RecordBatch> {
    let columns = batch.columns().iter().map(own_buffers);
    let columns = columns.collect::<Result<Vec<_>, _>>()?;
    let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
    let batch = RecordBatch::try_new_with_options(batch.schema(), columns, &options)?;
    Ok(batch)
}

/// Copies the array if it uses only a small part of its buffers.
fn own_buffers(array: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    let data = array.to_data();
    let used = data.get_slice_memory_size()?;
    if data.get_buffer_memory_size() <= used.saturating_mul(SLACK_MAX).max(SMALL_BYTES) {
        return Ok(Arc::clone(array));
    }
    let mut copy = MutableArrayData::new(vec![&data], false, data.len());
    copy.try_extend(0, 0, data.len())?;
    Ok(make_array(copy.freeze()))
}

#[cfg(test)]
mod tests {
    use arrow::array::{Int64Array, StringArray};

    use super::*;

    #[test]
    fn slices_of_large_arrays_are_copied_and_others_are_not() {
        let numbers: ArrayRef = Arc::new(Int64Array::from_iter(
            (0..100_000_i64).map(|n| (n % 7 != 0).then_some(n)),
        ));
        let texts = (0..100_000).map(|n| (n % 5 != 0).then(|| n.to_string()));
        let texts: ArrayRef = Arc::new(StringArray::from_iter(texts));
        for whole in [numbers, texts] {
            assert!(Arc::ptr_eq(&whole, &own_buffers(&whole).unwrap()));
            let slice = whole.slice(50_001, 1_000);
            let copy = own_buffers(&slice).unwrap();
            assert_eq!(&copy, &slice);
            assert!(copy.get_buffer_memory_size() < 20_000);
            assert!(slice.get_buffer_memory_size() > 400_000);
        }
    }
}
