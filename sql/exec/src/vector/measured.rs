//! A pass-through operator that counts rows and time for EXPLAIN ANALYZE.

use std::sync::Arc;

use datafusion::execution::SendableRecordBatchStream;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use futures::{StreamExt, stream};

use super::custom::CustomExec;
use super::lower::Lowered;
use crate::context::ExecContext;

/// Measures `lowered` as the plan's operator with this id, if measurements are taken.
pub(super) fn measured(cx: &ExecContext, operator: u64, lowered: Lowered) -> Lowered {
    if cx.measurements.is_none() {
        return lowered;
    }
    let (cx, schema) = (cx.clone(), lowered.exec.schema());
    let start = move |inputs: Vec<SendableRecordBatchStream>| {
        let batches = stream::unfold(
            (stream::iter(inputs).flatten(), cx.clone(), true),
            move |(mut input, cx, is_first)| async move {
                let (started, batch) = (cx.start_measuring(), input.next().await);
                cx.measure_rows(
                    operator,
                    started,
                    batch.iter().flatten().map(|batch| batch.num_rows()).sum(),
                    is_first,
                );
                Some((batch?, (input, cx, false)))
            },
        );
        Ok(Box::pin(RecordBatchStreamAdapter::new(
            Arc::clone(&schema),
            batches.fuse(),
        )) as _)
    };
    Lowered {
        exec: CustomExec::plan(
            "measured",
            lowered.exec.schema(),
            vec![lowered.exec],
            Arc::new(start),
        ),
        ..lowered
    }
}
