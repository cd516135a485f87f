//! The operator that keeps the rows for which a condition is true.
//!
//! It emits each filtered batch at once. DataFusion's own filter first collects 8,192 rows, which takes too
//! much memory if they are wide.

use std::sync::Arc;

use datafusion::execution::SendableRecordBatchStream;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::filter::batch_filter;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use futures::{StreamExt, TryStreamExt, future, stream};

use super::custom::CustomExec;

/// The rows of `input` that satisfy `predicate`.
pub(super) fn filter(
    input: Arc<dyn ExecutionPlan>,
    predicate: Arc<dyn PhysicalExpr>,
) -> Arc<dyn ExecutionPlan> {
    let schema = input.schema();
    let output_schema = Arc::clone(&schema);
    let start = move |inputs: Vec<SendableRecordBatchStream>| {
        let predicate = Arc::clone(&predicate);
        let batches = stream::iter(inputs)
            .flatten()
            .map(move |batch| batch_filter(&batch?, &predicate))
            .try_filter(|batch| future::ready(batch.num_rows() > 0));
        Ok(Box::pin(RecordBatchStreamAdapter::new(
            Arc::clone(&output_schema),
            batches,
        )) as _)
    };
    CustomExec::plan("filter", schema, vec![input], Arc::new(start))
}
