//! Produces the result pages of a plan fragment that this node runs for another.
//!
//! The *gateway* is the node of the session that runs the statement.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use arrow::array::RecordBatch;
use datafusion::execution::SendableRecordBatchStream;
use futures::stream::{self, StreamExt};
use parking_lot::Mutex;
use pontoon_base::error::SqlError;
use tokio::sync::{Notify, mpsc, watch};

use super::partitioner::Partitioner;
use super::wire::{Failure, Finished, Page, encode_batches};
use crate::context::ExecContext;
use crate::error::from_datafusion;
use crate::remote::fragment::PlanFragment;
use crate::remote::operators::Shuffle;
use crate::rows::Executor;
use crate::vector::batch_size::bytes_of;

/// Bytes of rows after which a page is sent.
pub(super) const PAGE_BYTES: usize = 1 << 20;

/// A page of a fragment, or its error.
pub(super) type PageResult = Result<Page, Failure>;

/// The progress of a shuffle producer.
#[derive(Default)]
pub(super) struct Progress {
    /// Signals the producer to start.
    pub(super) begin: Notify,
    /// The statistics that the gateway fetches at the end.
    pub(super) finished: Mutex<Finished>,
    /// Whether the partial aggregate fits [`Shuffle::small_bytes_max`], once known. If that holds for all
    /// producers, the gateway merges their output itself.
    pub(super) is_small: watch::Sender<Option<bool>>,
}

/// Runs a fragment one page ahead of its readers. `to` has a sender per partition, or one without a shuffle.
pub(super) async fn produce(
    fragment: PlanFragment,
    cx: ExecContext,
    to: Vec<mpsc::Sender<PageResult>>,
    progress: Arc<Progress>,
) {
    if let Some(shuffle) = fragment.operators.shuffle() {
        progress.begin.notified().await;
        to_partitions(&fragment, shuffle, cx, to, &progress).await;
    } else if let Some(to) = to.first() {
        to_one(&fragment, cx, to).await;
    }
}

/// Executes a fragment and streams its batches.
async fn batches_of(
    fragment: &PlanFragment,
    cx: &ExecContext,
    rows_read: &Arc<AtomicUsize>,
) -> Result<SendableRecordBatchStream, SqlError> {
    let exec = fragment
        .operator(
            &Executor::for_fragment(cx.clone(), fragment.exchange_inputs.clone()),
            rows_read,
        )
        .await?;
    let stream = exec.execute(0, cx.node_resources.task_context());
    stream.map_err(from_datafusion)
}

/// Runs a fragment and sends its pages on demand.
async fn to_one(fragment: &PlanFragment, cx: ExecContext, to: &mpsc::Sender<PageResult>) {
    if let Err(error) = pages(fragment, cx, to).await {
        // The receiver may be gone.
        let _ = to.send(Err(error.into())).await;
    }
}

async fn pages(
    fragment: &PlanFragment,
    cx: ExecContext,
    to: &mpsc::Sender<PageResult>,
) -> Result<(), SqlError> {
    let rows_read = Arc::new(AtomicUsize::new(0));
    let mut stream = batches_of(fragment, &cx, &rows_read).await?;
    let (mut batches, mut bytes) = (Vec::new(), 0);
    while let Some(batch) = stream.next().await {
        for batch in pieces(batch.map_err(from_datafusion)?) {
            bytes += bytes_of(&batch);
            batches.push(batch);
            if bytes >= PAGE_BYTES {
                let page = Page {
                    batches: encode_batches(&std::mem::take(&mut batches))?,
                    rows_read: None,
                    reads: cx.txn.take_reads(),
                };
                bytes = 0;
                if to.send(Ok(page)).await.is_err() {
                    return Ok(());
                }
            }
        }
    }
    let page = Page {
        batches: encode_batches(&batches)?,
        rows_read: Some(rows_read.load(Ordering::Relaxed) as u64),
        reads: cx.txn.take_reads(),
    };
    // The receiver may be gone.
    let _ = to.send(Ok(page)).await;
    Ok(())
}

/// Runs a fragment and shuffles its rows.
async fn to_partitions(
    fragment: &PlanFragment,
    shuffle: &Shuffle,
    cx: ExecContext,
    to: Vec<mpsc::Sender<PageResult>>,
    progress: &Progress,
) {
    let finished = &progress.finished;
    let mut partitioner = Partitioner::new(to, finished);
    let shuffle_rows = async {
        let rows_read = Arc::new(AtomicUsize::new(0));
        let mut stream = batches_of(fragment, &cx, &rows_read).await?;
        partitioner.shuffle_by(&cx, shuffle, &fragment.columns());
        // Buffer a partial aggregate until it ends, and so is small, or exceeds the limit.
        let (mut first, mut bytes, mut is_small) = (Vec::new(), 0, false);
        while fragment.operators.stage().is_some() && bytes <= shuffle.small_bytes_max && !is_small
        {
            match stream.next().await {
                Some(batch) => {
                    bytes += batch.as_ref().map_or(0, bytes_of);
                    first.push(batch);
                }
                None => is_small = true,
            }
        }
        progress.is_small.send_replace(Some(is_small));
        let mut stream = stream::iter(first).chain(stream);
        let mut is_complete = true;
        while let Some(batch) = stream.next().await {
            for batch in pieces(batch.map_err(from_datafusion)?) {
                partitioner.take(&batch).await?;
            }
            if partitioner.has_no_consumers() {
                is_complete = false;
                break;
            }
        }
        {
            let mut finished = finished.lock();
            finished.rows_read = rows_read.load(Ordering::Relaxed) as u64;
            finished.all = is_complete;
        }
        partitioner.end().await
    };
    if let Err(error) = shuffle_rows.await {
        // The gateway may be waiting for `is_small`. Any value will do: the error follows with the pages.
        progress.is_small.send_replace(Some(true));
        partitioner.fail(error).await;
    }
}

/// Splits a batch into page-sized slices.
fn pieces(batch: RecordBatch) -> Vec<RecordBatch> {
    let (rows, bytes) = (batch.num_rows(), bytes_of(&batch));
    if rows == 0 {
        return Vec::new();
    }
    let each = (rows / (bytes / PAGE_BYTES + 1)).max(1);
    let starts = (0..rows).step_by(each);
    starts
        .map(|from| batch.slice(from, each.min(rows - from)))
        .collect()
}
