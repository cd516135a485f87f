//! Opens remote plan fragments and fetches their results page by page, for the operators [`gather`] and
//! [`in_order`].

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use datafusion::common::Result as DfResult;
use datafusion::execution::SendableRecordBatchStream;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use futures::stream::{self, BoxStream, StreamExt, try_unfold};
use pontoon_base::error::{Recovery, SqlError, SqlState};
use pontoon_kv::{NodeId, Txn};

use super::SqlPeers;
use super::distributed_scan::DistributedScan;
use super::lease::Renewal;
use super::serve::{FragmentId, PeerRequest};
use super::wire::{Page, Reply, UNFINISHED, decode, decode_batches, encode};
use crate::context::NodeResources;
use crate::error::into_datafusion;
use crate::remote::fragment::PlanFragment;
use crate::remote::stats::FragmentReport;
use crate::rows::Executor;
use crate::vector::operators::CustomExec;

/// Fragments opened ahead of the reader, so that nodes work in parallel.
const OPENED_AHEAD: usize = 4;
/// Maximum attempts to close an abandoned fragment.
const CLOSE_ATTEMPTS_MAX: usize = 3;
/// Delay between those attempts.
const CLOSE_RETRY_DELAY: Duration = Duration::from_secs(1);

pub(super) type Batches = BoxStream<'static, DfResult<RecordBatch>>;

/// A remote fragment.
#[derive(Clone)]
pub struct RemoteFragment {
    /// The node it is assigned to.
    pub node: NodeId,
    /// The fragment.
    pub fragment: PlanFragment,
    /// Local fallback if that node does not run it. A shuffle consumer has none: it may have taken pages
    /// that its producers do not send again.
    pub fallback: Option<Arc<dyn ExecutionPlan>>,
    /// Statistics for EXPLAIN (DIST).
    pub fragment_stats: Option<Arc<FragmentReport>>,
}

/// A local or remote fragment.
pub enum PreparedFragment {
    /// Local.
    Local(Arc<dyn ExecutionPlan>),
    /// Remote.
    Remote(RemoteFragment),
}

/// State shared by an operator's streams.
#[derive(Clone)]
pub(super) struct SharedReadState {
    pub(super) sql_peers: SqlPeers,
    pub(super) node_resources: Arc<NodeResources>,
    /// The transaction that records the fragments' reads. Shuffled rows carry no read set.
    pub(super) txn: Option<Txn>,
    /// Table rows read so far by all fragments.
    pub(super) rows_read: Arc<AtomicUsize>,
    pub(super) schema: SchemaRef,
    /// For a full scan, the table's id in keys: `rows_read` becomes that table's row count estimate.
    pub(super) full_scan_storage: Option<u32>,
}

impl SharedReadState {
    fn new(executor: &Executor, distributed: &DistributedScan, schema: SchemaRef) -> Self {
        let operators = &distributed.operators;
        Self {
            sql_peers: distributed.sql_peers.clone(),
            node_resources: Arc::clone(&executor.cx.node_resources),
            txn: Some(executor.cx.txn.clone()),
            rows_read: Arc::clone(&distributed.rows_read),
            schema,
            full_scan_storage: operators.whole_table(),
        }
    }

    /// Updates the table's row count estimate at the end of `batches`.
    fn counted(self, batches: Batches) -> SendableRecordBatchStream {
        let schema = Arc::clone(&self.schema);
        let end = stream::once(async move {
            if let Some(storage) = self.full_scan_storage {
                let rows = self.rows_read.load(Ordering::Relaxed);
                self.node_resources.note_count(storage, rows);
            }
            None
        });
        let all = batches.map(Some).chain(end);
        let all = all.filter_map(futures::future::ready);
        Box::pin(RecordBatchStreamAdapter::new(schema, all))
    }
}

/// An operator that gathers the rows of `local` and of all remote fragments, in any order.
pub fn gather(
    executor: &Executor,
    distributed: &DistributedScan,
    local: Arc<dyn ExecutionPlan>,
    remote: Vec<RemoteFragment>,
) -> Arc<dyn ExecutionPlan> {
    let schema = local.schema();
    let read_state = SharedReadState::new(executor, distributed, Arc::clone(&schema));
    let remote = Arc::new(remote);
    let start = move |inputs: Vec<SendableRecordBatchStream>| {
        let mut all: Vec<Batches> = Vec::new();
        for fragment in remote.iter() {
            all.push(open_later(&read_state, fragment));
        }
        // Last, so that the remote requests are sent before local work starts.
        all.extend(inputs.into_iter().map(StreamExt::boxed));
        let all = stream::select_all(all).boxed();
        Ok(read_state.clone().counted(all))
    };
    CustomExec::plan("GatherExec", schema, vec![local], Arc::new(start))
}

/// An operator that concatenates the rows of fragments in order.
pub fn in_order(
    executor: &Executor,
    distributed: &DistributedScan,
    schema: SchemaRef,
    fragments: Vec<PreparedFragment>,
) -> Arc<dyn ExecutionPlan> {
    let read_state = SharedReadState::new(executor, distributed, Arc::clone(&schema));
    let fragments = Arc::new(fragments);
    let start = move |_: Vec<SendableRecordBatchStream>| {
        let (read_state, fragments) = (read_state.clone(), Arc::clone(&fragments));
        let state_for_open = read_state.clone();
        let opened = (0..fragments.len()).map(move |n| {
            let (read_state, fragments) = (state_for_open.clone(), Arc::clone(&fragments));
            async move {
                match fragments.get(n) {
                    Some(PreparedFragment::Local(exec)) => execute(&read_state, exec),
                    Some(PreparedFragment::Remote(remote)) => open(&read_state, remote).await,
                    None => Ok(stream::empty().boxed()),
                }
            }
        });
        let rows = stream::iter(opened)
            .buffered(OPENED_AHEAD)
            .flat_map(|fragment| {
                fragment.unwrap_or_else(|error| {
                    stream::once(async { Err(into_datafusion(error)) }).boxed()
                })
            });
        Ok(read_state.counted(rows.boxed()))
    };
    CustomExec::plan("GatherInOrderExec", schema, Vec::new(), Arc::new(start))
}

fn execute(
    read_state: &SharedReadState,
    exec: &Arc<dyn ExecutionPlan>,
) -> Result<Batches, SqlError> {
    let stream = exec.execute(0, read_state.node_resources.task_context());
    let stream = stream.map_err(crate::error::from_datafusion)?;
    Ok(stream.boxed())
}

/// Streams a fragment's rows, opening it at the first poll.
pub(super) fn open_later(read_state: &SharedReadState, remote: &RemoteFragment) -> Batches {
    let (read_state, remote) = (read_state.clone(), remote.clone());
    let opened = async move {
        match open(&read_state, &remote).await {
            Ok(batches) => batches,
            Err(error) => stream::once(async { Err(into_datafusion(error)) }).boxed(),
        }
    };
    stream::once(opened).flatten().boxed()
}

/// Opens a fragment on its node, or its fallback if that node refuses or does not respond.
async fn open(read_state: &SharedReadState, remote: &RemoteFragment) -> Result<Batches, SqlError> {
    let cursor = Cursor {
        node: remote.node,
        fragment_id: read_state.node_resources.next_fragment_id(),
        partition: None,
        sql_peers: read_state.sql_peers.clone(),
        open: true,
        fragment_stats: remote.fragment_stats.clone(),
    };
    if let Some(fragment_stats) = &remote.fragment_stats {
        fragment_stats.begin();
    }
    let peer_request = PeerRequest::Open(cursor.fragment_id, remote.fragment.clone());
    let first = match (cursor.page(&peer_request).await?, &remote.fallback) {
        (Ok(page), _) => page,
        (Err(reason), None) => return Err(lost(cursor.node, reason)),
        (Err(reason), Some(fallback)) => {
            if let Some(fragment_stats) = &remote.fragment_stats {
                fragment_stats.fallback(&reason);
            }
            tracing::debug!(node = %remote.node, reason, "a fragment runs locally instead");
            return execute(read_state, fallback);
        }
    };
    let mut pages = Pages::of(cursor, read_state.clone());
    pages.take(first)?;
    if pages.cursor.open {
        let fragment = (pages.cursor.node, pages.cursor.fragment_id);
        pages.renewal = Some(Renewal::start(read_state.sql_peers.clone(), vec![fragment]));
    }
    Ok(pages.batches())
}

/// A cursor over a remote fragment. Dropping it early closes the fragment.
pub(super) struct Cursor {
    pub(super) node: NodeId,
    pub(super) fragment_id: FragmentId,
    /// The partition to read, if the output is shuffled.
    pub(super) partition: Option<u32>,
    pub(super) sql_peers: SqlPeers,
    /// The fragment may have more pages.
    pub(super) open: bool,
    pub(super) fragment_stats: Option<Arc<FragmentReport>>,
}

impl Cursor {
    /// Requests a page and returns it with the response size. The inner error is a refusal or a transport
    /// failure.
    async fn page(
        &self,
        peer_request: &PeerRequest,
    ) -> Result<Result<(Page, usize), String>, SqlError> {
        match ask(&self.sql_peers, self.node, peer_request).await? {
            Ok((Reply::Page(page), bytes)) => Ok(Ok((page, bytes))),
            Ok((Reply::Refused(reason), _)) | Err(reason) => Ok(Err(reason)),
            Ok((Reply::Failed(failure), _)) => Err(failure.into()),
            Ok(_) => Err(SqlError::internal("unexpected response to a page request")),
        }
    }
}

/// The error for a lost fragment: one that its node refuses or stops serving.
pub(super) fn lost(node: NodeId, reason: String) -> SqlError {
    SqlError::new(SqlState::CANNOT_CONNECT_NOW, format!("{node} {UNFINISHED}"))
        .with_detail(reason)
        .with_hint("Run the statement again.")
        .with_recovery(Recovery::LostFragment)
}

/// Whether an error reports a lost fragment, detected here or by a consumer on another node.
pub fn is_lost(error: &SqlError) -> bool {
    error.recovery == Some(Recovery::LostFragment)
}

/// Sends a request and returns the response with its size. The inner error is a transport failure.
pub(super) async fn ask(
    sql_peers: &SqlPeers,
    node: NodeId,
    peer_request: &PeerRequest,
) -> Result<Result<(Reply, usize), String>, SqlError> {
    match sql_peers.transport.ask(node, encode(peer_request)?).await {
        Ok(reply) => Ok(Ok((decode(&reply)?, reply.len()))),
        Err(reason) => Ok(Err(reason)),
    }
}

impl Drop for Cursor {
    fn drop(&mut self) {
        let peer_request = match self.partition {
            None => PeerRequest::Close(self.fragment_id),
            Some(partition) => PeerRequest::ClosePartition(self.fragment_id, partition),
        };
        if self.open
            && let Ok(peer_request) = encode(&peer_request)
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let (sql_peers, node) = (self.sql_peers.clone(), self.node);
            runtime.spawn(async move {
                // If no request arrives, the fragment's lease expires.
                for _ in 0..CLOSE_ATTEMPTS_MAX {
                    if sql_peers
                        .transport
                        .ask(node, peer_request.clone())
                        .await
                        .is_ok()
                    {
                        return;
                    }
                    tokio::time::sleep(CLOSE_RETRY_DELAY).await;
                }
            });
        }
    }
}

/// The paged rows of a fragment.
pub(super) struct Pages {
    cursor: Cursor,
    ready: VecDeque<RecordBatch>,
    read_state: SharedReadState,
    /// Renews the fragment's lease until dropped.
    renewal: Option<Renewal>,
}

impl Pages {
    pub(super) fn of(cursor: Cursor, read_state: SharedReadState) -> Self {
        Self {
            cursor,
            ready: VecDeque::new(),
            read_state,
            renewal: None,
        }
    }

    /// Streams all batches.
    pub(super) fn batches(self) -> Batches {
        let batches = try_unfold(self, |mut pages| async move {
            let batch = pages.next().await.map_err(into_datafusion)?;
            Ok(batch.map(|batch| (batch, pages)))
        });
        batches.boxed()
    }

    /// Queues the batches of a received page and records its read set. Only the last page has `read`, the
    /// number of table rows read.
    fn take(&mut self, (page, bytes): (Page, usize)) -> Result<(), SqlError> {
        let batches = decode_batches(&page.batches, &self.read_state.schema)?;
        if let Some(fragment_stats) = &self.cursor.fragment_stats {
            let rows = batches.iter().map(|batch| batch.num_rows() as u64);
            fragment_stats.page(rows.sum(), bytes as u64, page.rows_read);
        }
        if let Some(txn) = &self.read_state.txn {
            txn.note_reads(page.reads)?;
        }
        self.ready.extend(batches);
        if let Some(read) = page.rows_read {
            self.cursor.open = false;
            let read = usize::try_from(read).unwrap_or(usize::MAX);
            self.read_state.rows_read.fetch_add(read, Ordering::Relaxed);
        }
        Ok(())
    }

    async fn next(&mut self) -> Result<Option<RecordBatch>, SqlError> {
        loop {
            if let Some(batch) = self.ready.pop_front() {
                return Ok(Some(batch));
            }
            if !self.cursor.open {
                return Ok(None);
            }
            let peer_request = match self.cursor.partition {
                None => PeerRequest::Next(self.cursor.fragment_id),
                Some(partition) => PeerRequest::NextOfPartition(self.cursor.fragment_id, partition),
            };
            match self.cursor.page(&peer_request).await? {
                Ok(page) => self.take(page)?,
                Err(reason) => return Err(lost(self.cursor.node, reason)),
            }
        }
    }
}
