//! A pass-through operator that yields and checks for interrupts.
//!
//! DataFusion's operators do not yield while their inputs are ready, and in-memory inputs always are. Scans
//! yield, but a join, sort or aggregate can emit many batches without polling a scan. This operator sits
//! above those, so that the session periodically polls its socket and timers.

use std::sync::Arc;

use datafusion::execution::SendableRecordBatchStream;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use futures::StreamExt;
use pontoon_base::scheduling;

use super::custom::CustomExec;
use crate::context::ExecContext;
use crate::error::into_datafusion;

/// Wraps `exec` with a yield and interrupt check per batch.
pub fn interruptible(cx: &ExecContext, exec: Arc<dyn ExecutionPlan>) -> Arc<dyn ExecutionPlan> {
    let schema = exec.schema();
    let (eval, output_schema) = (Arc::clone(&cx.eval), Arc::clone(&schema));
    let start = move |inputs: Vec<SendableRecordBatchStream>| {
        let eval = Arc::clone(&eval);
        let batches = futures::stream::iter(inputs).flatten().then(move |batch| {
            let eval = Arc::clone(&eval);
            async move {
                scheduling::yield_if_long().await;
                eval.check_cancelled().map_err(into_datafusion)?;
                batch
            }
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(
            Arc::clone(&output_schema),
            batches,
        )) as _)
    };
    CustomExec::plan("pass-through", schema, vec![exec], Arc::new(start))
}
