//! An operator that passes batches on and looks whether the statement must end.
//!
//! DataFusion's operators go on for as long as their inputs give batches at once, and rows that lie in
//! memory do. One that makes many batches of a few, or gives them after the end of its input, has this
//! one above it: the plan is left now and then, so that the session sees its socket and its clock.

use std::sync::Arc;

use datafusion::execution::SendableRecordBatchStream;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use futures::StreamExt;

use crate::exec::context::ExecContext;
use crate::exec::error::into_datafusion;
use crate::place;

use super::leaf::OwnExec;

/// The same batches, one after the other.
pub fn pass(cx: &ExecContext, exec: Arc<dyn ExecutionPlan>) -> Arc<dyn ExecutionPlan> {
    let schema = exec.schema();
    let (eval, own) = (Arc::clone(&cx.eval), Arc::clone(&schema));
    let start = move |inputs: Vec<SendableRecordBatchStream>| {
        let eval = Arc::clone(&eval);
        let batches = futures::stream::iter(inputs).flatten().then(move |batch| {
            let eval = Arc::clone(&eval);
            async move {
                place::pause_when_long().await;
                eval.check_cancelled().map_err(into_datafusion)?;
                batch
            }
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(Arc::clone(&own), batches)) as _)
    };
    OwnExec::plan("pass", schema, vec![exec], Arc::new(start))
}
