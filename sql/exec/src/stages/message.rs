//! The requests that start, read and end tasks, and their replies.

use std::sync::Arc;
use std::time::Duration;

use arrow::array::RecordBatch;
use bytes::Bytes;
use pontoon_base::error::{Recovery, SqlError, SqlState};
use pontoon_kv::range::ReadEntry;
use pontoon_kv::{NodeId, Timestamp};
use pontoon_types::Oid;
use serde::{Deserialize, Serialize};

use super::fragment::{Fragment, Output, ScanSpans};
use crate::measure::Measured;
use crate::vector::operators::Operator;
use crate::vector::operators::key_set::WantedKeys;
use crate::vector::store::BatchStore;

/// Random.
pub(super) type QueryId = u128;

/// Names a task to its node, which has at most one of each stage.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct StageId {
    pub(super) query: QueryId,
    pub(super) number: usize,
}

/// Requests may overtake each other.
#[derive(Serialize, Deserialize)]
pub(crate) enum StageRequest {
    /// Registers a task. It starts at the first request for a page.
    Open(Box<TaskSpec>),
    /// Fetches the next page of an output. The first request states the reader's demand.
    Next(StageId, usize, Option<Demand>),
    /// Closes an output whose reader needs no more rows.
    Release(StageId, usize),
    /// Renews the lease of a query's tasks.
    Renew(QueryId),
    /// Ends them, and returns their statistics.
    Finish(QueryId),
}

#[derive(Serialize, Deserialize)]
pub(crate) enum StageReply {
    Done,
    /// The task is not registered yet; the request may be repeated.
    Unknown,
    Page(Page),
    /// By the number of the stage.
    Finished(Vec<(usize, TaskStats)>),
}

/// Where the rows of a task go.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Exchange {
    /// To the gateway, with an output for each run of the fragment.
    Gather,
    /// Each to all tasks of the next stage.
    Broadcast,
    /// Each to one of them, by the hash of its keys.
    Shuffle,
}

/// What the transaction of a task reads.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct TaskSnapshot {
    /// The database of the tables.
    pub database: Oid,
    /// The gateway's read timestamp.
    pub read_at: Timestamp,
    /// The pages carry the read set.
    pub returns_reads: bool,
}

/// What all tasks of a stage share.
#[derive(Serialize, Deserialize)]
pub(super) struct StageSpec {
    pub(super) id: StageId,
    /// The gateway's [`build`].
    pub(super) build: String,
    pub(super) snapshot: TaskSnapshot,
    pub(super) fragment: Fragment,
    /// For each stage that it reads, the aggregate whose partial groups that returns, if so.
    pub(super) inputs: Vec<Option<Fragment>>,
    pub(super) output: Output,
    pub(super) exchange: Exchange,
    /// The outputs of each task.
    pub(super) outputs: usize,
    pub(super) tasks: usize,
    /// As in the gateway's `ExecContext`.
    pub(super) workers: usize,
    pub(super) forces_datafusion: bool,
    pub(super) is_measured: bool,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct TaskSpec {
    pub(super) stage: Arc<StageSpec>,
    /// Among the tasks of the stage.
    pub(super) number: usize,
    /// For each run of the fragment.
    pub(super) runs: Vec<ScanSpans>,
    /// The library's plan. A task on the gateway has `local_plan` instead.
    pub(super) plan: Bytes,
    #[serde(skip)]
    pub(super) local_plan: Option<Operator>,
    /// The rows that the gateway has computed for it.
    #[serde(skip)]
    pub(super) stored: Option<Arc<BatchStore>>,
}

/// What the reader of an output needs.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Demand {
    /// It runs on the same node, so its pages are not encoded.
    #[serde(skip)]
    pub(super) is_local: bool,
    /// For a shuffle, the library's partitioning.
    pub(super) partitioning: Option<Vec<u8>>,
    /// Its joins drop the rows that lack any of these keys.
    pub(super) keys: Vec<WantedKeys>,
}

/// Some rows of an output, or none.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Page {
    /// An Arrow IPC stream, or empty.
    pub(super) encoded: Bytes,
    #[serde(skip)]
    pub(super) batches: Vec<RecordBatch>,
    pub(super) is_last: bool,
    /// See [`TaskSnapshot::returns_reads`].
    pub(super) reads: Vec<ReadEntry>,
}

/// What a task has read, and what it has sent from all its outputs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct TaskStats {
    pub(crate) rows_read: u64,
    pub(crate) pages: u64,
    pub(crate) rows: u64,
    pub(crate) bytes: u64,
    /// From its registration to its first page, and to the last page of all outputs.
    pub(crate) first: Option<Duration>,
    pub(crate) last: Option<Duration>,
    /// By `Plan::id`, for EXPLAIN ANALYZE.
    pub(crate) operators: Vec<(u64, Measured)>,
}

/// What the hashes of a shuffle and the states of aggregates depend on. All tasks of a query must agree on it.
pub(super) fn build() -> String {
    format!(
        "{} with DataFusion {} on {}",
        env!("CARGO_PKG_VERSION"),
        datafusion::DATAFUSION_VERSION,
        std::env::consts::ARCH
    )
}

/// The error for a task that its node refuses or stops serving.
pub(super) fn lost(node: NodeId, reason: impl Into<String>) -> SqlError {
    SqlError::new(
        SqlState::CANNOT_CONNECT_NOW,
        format!("{node} did not finish its part of the query"),
    )
    .with_detail(reason)
    .with_hint("Run the statement again.")
    .with_recovery(Recovery::LostFragment)
}

/// Whether an error reports a lost task, detected here or by its reader on another node.
pub(crate) fn is_lost(error: &SqlError) -> bool {
    error.recovery == Some(Recovery::LostFragment)
}
