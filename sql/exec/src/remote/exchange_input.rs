//! The operator that reads a plan fragment's exchange input: broadcast or shuffled rows.

use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use datafusion::common::Result as DfResult;
use datafusion::execution::SendableRecordBatchStream;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use futures::stream::{self, StreamExt};
use pontoon_base::error::SqlError;
use pontoon_kv::NodeId;

use super::fetch::{Batches, Cursor, Pages, SharedReadState};
use super::serve::FragmentId;
use super::wire::decode_batches;
use crate::error::into_datafusion;
use crate::remote::fragment::ExchangeInput;
use crate::rows::Executor;
use crate::vector::operators::CustomExec;

/// An operator over exchange input `number`, with this schema. The input is resolved at execution.
pub fn exchange_input(
    executor: &Arc<Executor>,
    number: usize,
    schema: SchemaRef,
) -> Arc<dyn ExecutionPlan> {
    let (executor, stream_schema) = (Arc::clone(executor), Arc::clone(&schema));
    let start = move |_: Vec<SendableRecordBatchStream>| -> DfResult<SendableRecordBatchStream> {
        let batches = batches(&executor, number, &stream_schema).map_err(into_datafusion)?;
        Ok(Box::pin(RecordBatchStreamAdapter::new(
            Arc::clone(&stream_schema),
            batches,
        )))
    };
    CustomExec::plan("ExchangeInputExec", schema, Vec::new(), Arc::new(start))
}

fn batches(executor: &Executor, number: usize, schema: &SchemaRef) -> Result<Batches, SqlError> {
    match executor.exchange_inputs.get(number) {
        None => Err(SqlError::internal("a fragment lacks its exchange input")),
        Some(ExchangeInput::Rows(rows)) => {
            let batches = decode_batches(rows, schema)?;
            Ok(stream::iter(batches.into_iter().map(Ok)).boxed())
        }
        Some(ExchangeInput::Shuffled { from, partitions }) => {
            let node_resources = &executor.cx.node_resources;
            let sql_peers = node_resources.sql_peers();
            let read_state = SharedReadState {
                sql_peers: sql_peers.ok_or_else(|| SqlError::internal("there is no other node"))?,
                node_resources: Arc::clone(node_resources),
                txn: None,
                rows_read: Arc::default(),
                schema: Arc::clone(schema),
                full_scan_storage: None,
            };
            // Poll all producers concurrently to avoid deadlock: one may be blocked on another partition,
            // whose consumer waits for a producer that is blocked on this one.
            let pages = partitions.clone().flat_map(|partition| {
                let input_from = |from| shuffled(&read_state, from, partition);
                from.iter().copied().map(input_from).collect::<Vec<_>>()
            });
            Ok(stream::select_all(pages).boxed())
        }
    }
}

/// Streams one partition of a producer's output.
fn shuffled(
    read_state: &SharedReadState,
    (node, fragment_id): (NodeId, FragmentId),
    partition: u32,
) -> Batches {
    let cursor = Cursor {
        node,
        fragment_id,
        partition: Some(partition),
        sql_peers: read_state.sql_peers.clone(),
        open: true,
        fragment_stats: None,
    };
    Pages::of(cursor, read_state.clone()).batches()
}
