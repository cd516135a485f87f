//! Adapts DataFusion's sorts: limits their batches by bytes, and sorts the inputs of a merge in parallel.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::physical_plan::execution_plan::{ChildrenPropertiesMode, ReplaceChildrenOptions};
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::sorts::sort_preserving_merge::SortPreservingMergeExec;
use datafusion::physical_plan::stream::RecordBatchReceiverStreamBuilder;
use futures::StreamExt;

use super::compact::compact;
use super::custom::{CustomExec, Handover, Operator, lazily};
use crate::vector::batch_size::{context_with, rows_per_batch, with_first_batch};

/// The replacement for a sort or a merge of sorted partitions.
pub(crate) fn replacement(operator: &Operator) -> Result<Option<Operator>> {
    if let Some(merge) = operator.downcast_ref::<SortPreservingMergeExec>() {
        return with_input(operator, in_tasks(merge.input())).map(Some);
    }
    operator
        .is::<SortExec>()
        .then(|| bounded(Arc::clone(operator)))
        .transpose()
}

/// `input` must have the properties of the present one.
fn with_input(operator: &Operator, input: Operator) -> Result<Operator> {
    Arc::clone(operator).replace_children(
        vec![input],
        ReplaceChildrenOptions::new(ChildrenPropertiesMode::Keep),
    )
}

/// A sort that takes its batch size from the widest row of its first input batch.
pub(super) fn bounded(sort: Operator) -> Result<Operator> {
    let Some(input) = sort.children().first().copied().cloned() else {
        return Ok(sort);
    };
    let (handover, handed) = Handover::new(Arc::clone(input.properties()));
    let inner = with_input(&sort, handed)?;
    Ok(Arc::new(CustomExec::new(
        "BatchLimitExec",
        Arc::clone(sort.properties()),
        vec![sort],
        move |partition, context| {
            let (batches, inner, handover) = (
                input.execute(partition, Arc::clone(&context))?,
                Arc::clone(&inner),
                handover.clone(),
            );
            Ok(lazily(async move {
                let (row_bytes, batches) =
                    with_first_batch(batches.map(|batch| compact(batch?)).boxed()).await?;
                handover.put(partition, batches);
                let rows = rows_per_batch(row_bytes);
                match rows < context.session_config().batch_size() {
                    true => inner.execute(
                        partition,
                        context_with(
                            context.session_config().clone().with_batch_size(rows),
                            context.runtime_env(),
                        ),
                    ),
                    false => inner.execute(partition, context),
                }
            }))
        },
    )))
}

/// Runs each partition in a task. DataFusion's merge does that itself only on a multi-threaded runtime.
fn in_tasks(input: &Operator) -> Operator {
    let input = Arc::clone(input);
    Arc::new(CustomExec::new(
        "TaskExec",
        Arc::clone(input.properties()),
        vec![Arc::clone(&input)],
        move |partition, context| {
            let (mut batches, mut builder) = (
                input.execute(partition, context)?,
                RecordBatchReceiverStreamBuilder::new(input.schema(), 1),
            );
            let sender = builder.tx();
            builder.spawn(async move {
                while let Some(batch) = batches.next().await {
                    if sender.send(Ok(batch?)).await.is_err() {
                        break;
                    }
                }
                Ok(())
            });
            Ok(builder.build().boxed())
        },
    ))
}
