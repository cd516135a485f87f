//! Serves plan fragments for other nodes and manages their lifetime. Also dispatches their requests for this
//! node's sessions and statement statistics.
//!
//! Invariant: a fragment runs only while it is in the [`Registry`]. It is removed when it is closed or
//! its lease expires. Unless it feeds a shuffle, it is also removed when its last page is fetched or a
//! request for its next page is dropped (the caller disconnected).
//!
//! The *gateway* is the node of the session that runs the statement.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{AbortHandle, abortable};
use parking_lot::Mutex;
use pontoon_base::error::SqlError;
use pontoon_base::interrupt::{CancelHandle, Interrupts};
use pontoon_base::threads::LongThreads;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::produce::{PageResult, Progress, produce};
use super::sessions::{
    BackendsRequest, ContendedTablesRequest, DatabaseSessionsRequest, ForgetSequenceRequest,
    LocalSessions, SchemaNotice, StatisticsRequest,
};
use super::wire::{Page, Reply, decode, encode};
use crate::context::ExecContext;
use crate::remote::fragment::PlanFragment;

/// Maximum concurrent fragments per node. Further ones are refused and run on their gateway.
const CURSORS_MAX: usize = 1_024;
/// A fragment expires after this long without a request.
const LEASE: Duration = Duration::from_secs(60);
/// Interval at which the gateway renews the lease.
pub(super) const RENEW_INTERVAL: Duration = Duration::from_secs(15);

/// A request from a peer.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum PeerRequest {
    /// Starts a fragment under this id and returns its first page. A shuffle producer is only registered.
    Open(FragmentId, PlanFragment),
    /// Fetches the next page.
    Next(FragmentId),
    /// Closes the fragment.
    Close(FragmentId),
    /// Fetches the next page of a partition.
    NextOfPartition(FragmentId, u32),
    /// Closes a partition whose consumer needs no more rows.
    ClosePartition(FragmentId, u32),
    /// Renews the lease.
    RenewLease(FragmentId),
    /// Returns the final statistics and closes the fragment.
    Finish(FragmentId),
    /// Starts the producer and returns whether its partial aggregate is small enough for the gateway to
    /// merge.
    IsAggregateSmall(FragmentId),
    /// Counts or terminates the sessions of a database.
    Sessions(DatabaseSessionsRequest),
    /// Lists session activity, or signals a session.
    Backends(BackendsRequest),
    /// Fetches or resets statement statistics.
    Statistics(StatisticsRequest),
    /// Drops the reserved values of a sequence.
    ForgetSequence(ForgetSequenceRequest),
    /// Makes the writers of tables take locks.
    ContendedTables(ContendedTablesRequest),
    /// Asks for the progress of long statements.
    Progress,
    /// Like `Backends`, with each session's TLS and the OID of its role.
    BackendsWithLogins(BackendsRequest),
    /// Replaces `ContendedTables` from [`pontoon_kv::Feature::ObjectLocks`] on.
    Schema(SchemaNotice),
}

/// Cluster-wide id of a running fragment: a random id of the gateway's process, and a counter.
pub type FragmentId = (u64, u64);

/// The fragments that this node runs for peers.
pub struct Cursors {
    registry: Arc<Mutex<Registry>>,
    threads: Arc<LongThreads>,
}

#[derive(Default)]
struct Registry {
    running: HashMap<FragmentId, Running>,
    /// Recent fragments that were closed while not running. Requests are handled concurrently, so a `Close`
    /// can overtake its `Open`.
    closed_early: VecDeque<FragmentId>,
}

/// Stops a fragment when dropped, even if requests still hold its cursor.
struct Running {
    cursor: Arc<Cursor>,
    /// Aborts the producer task at an await point.
    producer: AbortHandle,
    /// The task that removes the fragment when its lease expires. It is separate from the producer, which
    /// might not yield.
    expiry: JoinHandle<()>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.cursor.cancel.cancel();
        self.producer.abort();
        self.expiry.abort();
    }
}

/// State shared by the requests for a fragment.
struct Cursor {
    /// One per partition, or a single one without a shuffle.
    output_queues: Vec<tokio::sync::Mutex<mpsc::Receiver<PageResult>>>,
    /// The fragment feeds a shuffle, so it stays registered after the last page of a partition.
    shuffles: bool,
    progress: Arc<Progress>,
    /// When the lease was last renewed.
    renewed: Mutex<Instant>,
    /// Interrupts a CPU-bound producer and the requests that wait for it.
    cancel: CancelHandle,
}

/// Removes fragment `id` when dropped; `id` is `None` if the fragment is to stay registered.
struct Removal<'a> {
    registry: &'a Mutex<Registry>,
    id: Option<FragmentId>,
}

impl Drop for Removal<'_> {
    fn drop(&mut self) {
        if let Some(id) = self.id {
            self.registry.lock().running.remove(&id);
        }
    }
}

impl Cursors {
    /// Creates an empty registry whose fragments run on `threads`.
    pub fn new(threads: Arc<LongThreads>) -> Self {
        Self {
            registry: Arc::default(),
            threads,
        }
    }

    /// Handles a request. `context` builds a fragment's execution context and cancel handle.
    pub async fn answer(
        &self,
        peer_request: &[u8],
        context: impl FnOnce(&PlanFragment) -> Result<(ExecContext, Interrupts), SqlError>,
        sessions: &impl LocalSessions,
    ) -> Result<Bytes, SqlError> {
        let reply = match decode(peer_request)? {
            PeerRequest::Open(id, fragment) => match context(&fragment) {
                Ok((cx, _)) if !cx.txn.supports(pontoon_kv::Feature::NumericViews) => {
                    Reply::Refused("the nodes run different releases".into())
                }
                Ok((cx, interrupts)) => match self.open(id, fragment, cx, interrupts) {
                    Ok(cursor) if cursor.shuffles => Reply::Page(Page::default()),
                    Ok(_) => self.next(id, 0).await,
                    Err(refusal) => refusal,
                },
                Err(error) => Reply::Failed(error.into()),
            },
            PeerRequest::Sessions(request) => Reply::Sessions(sessions.count(request)),
            PeerRequest::Backends(request) => Reply::Backends(sessions.backends(request)),
            PeerRequest::Statistics(request) => Reply::Statistics(sessions.statistics(request)),
            PeerRequest::ForgetSequence(request) => {
                sessions.forget_sequence(request);
                Reply::Page(Page::default())
            }
            PeerRequest::ContendedTables(request) => {
                sessions
                    .receive(SchemaNotice::Contended(
                        pontoon_kv::Timestamp::ZERO,
                        request,
                    ))
                    .await;
                Reply::Page(Page::default())
            }
            PeerRequest::Schema(notice) => {
                sessions.receive(notice).await;
                Reply::Page(Page::default())
            }
            PeerRequest::BackendsWithLogins(request) => {
                let all = sessions.backends(request).into_iter();
                Reply::BackendsWithLogins(
                    all.map(|one| (one.role, one.encryption.clone(), one))
                        .collect(),
                )
            }
            PeerRequest::Progress => {
                let all = sessions.backends(BackendsRequest::default()).into_iter();
                Reply::Progress(
                    all.filter_map(|one| Some((one.pid, one.activity.progress?)))
                        .collect(),
                )
            }
            PeerRequest::Next(id) => self.next(id, 0).await,
            PeerRequest::NextOfPartition(id, partition) => self.next(id, partition).await,
            PeerRequest::Close(id) => {
                self.registry.lock().close(id);
                Reply::Page(Page::default())
            }
            PeerRequest::ClosePartition(id, partition) => {
                let cursor = self.find(id);
                if let Some(output_queue) = cursor
                    .as_ref()
                    .and_then(|cursor| cursor.output_queue(partition))
                {
                    let mut output_queue = output_queue.lock().await;
                    output_queue.close();
                    while output_queue.try_recv().is_ok() {}
                }
                Reply::Page(Page::default())
            }
            PeerRequest::RenewLease(id) => {
                if let Some(cursor) = self.find(id) {
                    cursor.renew();
                }
                Reply::Page(Page::default())
            }
            PeerRequest::IsAggregateSmall(id) => match self.find(id) {
                Some(cursor) => cursor
                    .is_partial_small()
                    .await
                    .map_or_else(abandoned, Reply::IsAggregateSmall),
                None => abandoned(),
            },
            PeerRequest::Finish(id) => match self.registry.lock().running.remove(&id) {
                Some(running) => Reply::Finished(*running.cursor.progress.finished.lock()),
                None => abandoned(),
            },
        };
        encode(&reply)
    }

    fn find(&self, id: FragmentId) -> Option<Arc<Cursor>> {
        let registry = self.registry.lock();
        Some(Arc::clone(&registry.running.get(&id)?.cursor))
    }

    fn open(
        &self,
        id: FragmentId,
        fragment: PlanFragment,
        cx: ExecContext,
        interrupts: Interrupts,
    ) -> Result<Arc<Cursor>, Reply> {
        let mut registry = self.registry.lock();
        if registry.running.len() >= CURSORS_MAX {
            return Err(Reply::Refused("too many plan fragments are running".into()));
        }
        if registry.closed_early.contains(&id) {
            return Err(abandoned());
        }
        let partitions = fragment
            .operators
            .shuffle()
            .map(|shuffle| shuffle.partitions);
        let channels = (0..partitions.unwrap_or(1)).map(|_| mpsc::channel(1));
        let (senders, output_queues): (Vec<_>, Vec<_>) = channels.unzip();
        let cursor = Arc::new(Cursor {
            output_queues: output_queues
                .into_iter()
                .map(tokio::sync::Mutex::new)
                .collect(),
            shuffles: partitions.is_some(),
            progress: Arc::default(),
            renewed: Mutex::new(Instant::now()),
            cancel: interrupts.cancel.clone(),
        });
        let (operators, producer) =
            abortable(produce(fragment, cx, senders, Arc::clone(&cursor.progress)));
        self.threads.spawn(async move {
            // An error means that the fragment was aborted.
            let _ = interrupts.scope(operators).await;
        });
        let (all, leased) = (Arc::clone(&self.registry), Arc::clone(&cursor));
        let expiry = tokio::spawn(async move {
            leased.expired().await;
            all.lock().running.remove(&id);
        });
        let running = Running {
            cursor: Arc::clone(&cursor),
            producer,
            expiry,
        };
        registry.running.insert(id, running);
        Ok(cursor)
    }

    async fn next(&self, id: FragmentId, partition: u32) -> Reply {
        let Some(cursor) = self.find(id) else {
            return abandoned();
        };
        let mut removal = Removal {
            registry: &self.registry,
            id: (!cursor.shuffles).then_some(id),
        };
        match cursor.next(partition).await {
            Some(Ok(page)) => {
                // Keep the fragment if more pages follow: only the last one has `rows_read`.
                removal.id.take_if(|_| page.rows_read.is_none());
                Reply::Page(page)
            }
            Some(Err(failure)) => Reply::Failed(failure),
            None => abandoned(),
        }
    }
}

/// The reply for a fragment that was closed or has expired.
fn abandoned() -> Reply {
    Reply::Refused("the plan fragment was closed or has expired".into())
}

impl Registry {
    fn close(&mut self, id: FragmentId) {
        if self.running.remove(&id).is_none() {
            self.closed_early.push_front(id);
            self.closed_early.truncate(CURSORS_MAX);
        }
    }
}

impl Cursor {
    fn output_queue(
        &self,
        partition: u32,
    ) -> Option<&tokio::sync::Mutex<mpsc::Receiver<PageResult>>> {
        self.output_queues.get(usize::try_from(partition).ok()?)
    }

    fn renew(&self) {
        *self.renewed.lock() = Instant::now();
    }

    /// The next page of a partition.
    async fn next(&self, partition: u32) -> Option<PageResult> {
        let mut output_queue = self.output_queue(partition)?.lock().await;
        self.produced(output_queue.recv()).await?
    }

    /// Whether the partial aggregate is small.
    async fn is_partial_small(&self) -> Option<bool> {
        let mut is_small = self.progress.is_small.subscribe();
        *self
            .produced(is_small.wait_for(Option::is_some))
            .await?
            .ok()?
    }

    /// Starts the producer and awaits `result`; `None` if the fragment is stopped first.
    async fn produced<T>(&self, result: impl Future<Output = T>) -> Option<T> {
        self.renew();
        self.progress.begin.notify_one();
        let result = tokio::select! {
            result = result => Some(result),
            () = self.cancel.raised() => None,
        };
        self.renew();
        // A stopped producer fails with `57014` (query canceled), which must not reach the client.
        result.filter(|_| !self.cancel.is_raised())
    }

    /// Waits until the lease expires. A pending request renews it only if it comes from the gateway: requests
    /// for shuffled rows come from other fragments, which can outlive the gateway.
    async fn expired(&self) {
        loop {
            if !self.shuffles
                && self
                    .output_queues
                    .iter()
                    .any(|output_queue| output_queue.try_lock().is_err())
            {
                self.renew();
            }
            let until = *self.renewed.lock() + LEASE;
            if until <= Instant::now() {
                return;
            }
            tokio::time::sleep_until(until).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    fn cursor(shuffles: bool) -> (mpsc::Sender<PageResult>, Cursor) {
        let (producer, output_queue) = mpsc::channel(1);
        let cursor = Cursor {
            output_queues: vec![output_queue.into()],
            shuffles,
            progress: Arc::default(),
            renewed: Mutex::new(Instant::now()),
            cancel: CancelHandle::default(),
        };
        (producer, cursor)
    }

    #[tokio::test(start_paused = true)]
    async fn a_lease_expires_unless_the_statement_waits_for_a_page() {
        for shuffles in [false, true] {
            let (_producer, cursor) = cursor(shuffles);
            let (_, expired) = tokio::join!(
                timeout(LEASE * 4, cursor.next(0)),
                timeout(LEASE * 3, cursor.expired())
            );
            assert_eq!(expired.is_ok(), shuffles);
            assert!(timeout(LEASE * 2, cursor.expired()).await.is_ok());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_requests_end_with_their_fragment() {
        let (producer, cursor) = cursor(true);
        let end = async {
            tokio::time::sleep(LEASE).await;
            cursor.cancel.cancel();
            let cancelled = Err(pontoon_base::interrupt::cancelled().into());
            producer.send(cancelled).await.unwrap();
        };
        let (page, is_small, ()) = tokio::join!(cursor.next(0), cursor.is_partial_small(), end);
        assert!(page.is_none() && is_small.is_none());
    }
}
