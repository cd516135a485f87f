//! Limits batches by bytes, those of DataFusion's joins and sorts included.
//!
//! DataFusion limits batches by row count. A join copies a value once per match, so 8,192 rows that match one
//! 1 MB document take 8 GB. An operator with variable-length input columns therefore starts only after its
//! row width is measured, over the whole build side and the first streamed batch.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::{DataType, SchemaRef};
use datafusion::common::Result;
use datafusion::execution::SendableRecordBatchStream;
use datafusion::execution::memory_pool::MemoryConsumer;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use futures::stream::{self, Stream, StreamExt, TryStreamExt};
use parking_lot::Mutex;
use pontoon_base::error::SqlError;
use pontoon_types::Datum;
use pontoon_types::arrow::value_offsets;

use super::custom::CustomExec;
use super::lower::unexpected;
use crate::context::NodeResources;
use crate::error::into_datafusion;

/// Rows per batch; fewer if the rows are wide.
pub const BATCH_ROWS: usize = 8_192;
/// Byte limit for a batch of wide rows.
pub const BATCH_BYTES: usize = 16 << 20;

type Operator = Arc<dyn ExecutionPlan>;

/// How many of `rows` make the next batch: at most `rows_max`, and about [`BATCH_BYTES`]. A value that rows
/// share counts once per row, because the batch copies it for each.
pub fn next_batch_length<'a>(
    rows: impl IntoIterator<Item = &'a Vec<Datum>>,
    rows_max: usize,
) -> usize {
    let mut bytes = 0;
    let fits = |row: &&Vec<Datum>| {
        let fits = bytes < BATCH_BYTES;
        bytes += row.iter().map(Datum::memory).sum::<usize>();
        fits
    };
    rows.into_iter().take(rows_max).take_while(fits).count()
}

/// Builds an operator over `inputs` with `make`, limiting its batches to about [`BATCH_BYTES`]. It streams
/// its last input and buffers the others.
pub(super) fn with_batch_limit<const N: usize>(
    node_resources: &Arc<NodeResources>,
    inputs: [Operator; N],
    make: impl Fn([Operator; N]) -> Result<Operator, SqlError> + Send + Sync + 'static,
) -> Result<Operator, SqlError> {
    let unlimited = make(inputs.clone())?;
    if !inputs
        .iter()
        .any(|input| has_variable_width(&input.schema()))
    {
        return Ok(unlimited);
    }
    let schema = unlimited.schema();
    let (node_resources, make, output_schema) = (
        Arc::clone(node_resources),
        Arc::new(make),
        Arc::clone(&schema),
    );
    let start = move |streams| {
        let (node_resources, make) = (Arc::clone(&node_resources), Arc::clone(&make));
        let started = async move {
            let (inputs, rows) = measure(&node_resources, streams).await?;
            let inputs = inputs.try_into().map_err(|_| unexpected());
            let operator = inputs.and_then(&*make).map_err(into_datafusion)?;
            operator.execute(0, node_resources.task_context_for(rows))
        };
        let batches = stream::once(started).try_flatten();
        Ok(Box::pin(RecordBatchStreamAdapter::new(
            Arc::clone(&output_schema),
            batches,
        )) as _)
    };
    Ok(CustomExec::plan(
        "limited",
        schema,
        inputs.into(),
        Arc::new(start),
    ))
}

fn has_variable_width(schema: &SchemaRef) -> bool {
    let mut fields = schema.fields().iter();
    fields.any(|field| matches!(field.data_type(), DataType::Utf8 | DataType::Binary))
}

/// Reads ahead to measure row width. Returns operators that replay the inputs, and the batch size in rows.
async fn measure(
    node_resources: &NodeResources,
    mut buffered: Vec<SendableRecordBatchStream>,
) -> Result<(Vec<Operator>, usize)> {
    let streamed = buffered
        .pop()
        .ok_or_else(|| into_datafusion(unexpected()))?;
    // Accounts for these rows until the operator reserves their memory.
    let reserved =
        MemoryConsumer::new("build side").register(node_resources.task_context().memory_pool());
    let (mut inputs, mut row_bytes, mut has_empty) = (Vec::new(), 0, false);
    for mut input in buffered {
        let mut batches = Vec::new();
        while let Some(batch) = input.try_next().await? {
            for column in batch.columns() {
                reserved.try_grow(column.to_data().get_slice_memory_size()?)?;
            }
            batches.push(batch);
        }
        has_empty |= batches.iter().all(|batch| batch.num_rows() == 0);
        row_bytes += batches.iter().map(row_bytes_max).max().unwrap_or(0);
        inputs.push(replay(input.schema(), stream::iter(batches).map(Ok)));
    }
    let schema = streamed.schema();
    let mut streamed = streamed.fuse();
    // A join with an empty side may never read the other one.
    let first = match has_empty {
        true => None,
        false => streamed.try_next().await?,
    };
    row_bytes += first.as_ref().map_or(0, row_bytes_max);
    let rows = (BATCH_BYTES / row_bytes.max(1)).clamp(1, BATCH_ROWS);
    // A nested loop join pairs a row with a whole streamed batch, whatever its own batch size, so a join's
    // streamed batches are sliced. A sort, which has no other input, needs no slicing.
    let rows_per_slice = if inputs.is_empty() { usize::MAX } else { rows };
    let batches = stream::iter(first).map(Ok).chain(streamed);
    let batches = batches.map_ok(move |batch| stream::iter(slices(batch, rows_per_slice)));
    inputs.push(replay(schema, batches.try_flatten()));
    Ok((inputs, rows))
}

/// An upper bound of the bytes that the values of variable length take in one row.
fn row_bytes_max(batch: &RecordBatch) -> usize {
    let longest = |column| value_offsets(column)?.lengths().max();
    batch.columns().iter().filter_map(longest).sum()
}

fn slices(batch: RecordBatch, rows: usize) -> impl Iterator<Item = Result<RecordBatch>> {
    let starts = (0..batch.num_rows()).step_by(rows);
    starts.map(move |start| Ok(batch.slice(start, rows.min(batch.num_rows() - start))))
}

/// An operator that emits these batches and can be executed once.
fn replay(
    schema: SchemaRef,
    batches: impl Stream<Item = Result<RecordBatch>> + Send + 'static,
) -> Operator {
    let batches = RecordBatchStreamAdapter::new(Arc::clone(&schema), batches);
    let batches = Mutex::new(Some(Box::pin(batches) as SendableRecordBatchStream));
    let twice = || into_datafusion(SqlError::internal("an input was started twice"));
    let start = move |_| batches.lock().take().ok_or_else(twice);
    CustomExec::plan("replay", schema, Vec::new(), Arc::new(start))
}
