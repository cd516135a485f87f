//! [`ClusterTimestamps`]: the client of the timestamp oracle on any node. It batches and retries requests, and keeps the
//! spare timestamps of their answers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use pontoon_raft::NodeId;
use tokio::sync::oneshot;

use crate::cluster::{
    Call, CallAnswer, CoordinatorHint, Feature, PeerError, Peers, Recipient, ViewCache,
};
use crate::error::Error;
use crate::oracle::{LeaseState, OracleReading, SPARES, SpareReading, Spares, TimestampSource};
use crate::range::Refusal;
use crate::routing::OracleService;
use crate::shell::Runtime;
use crate::timestamp::Timestamp;
use crate::traffic::RoundTrip;

/// The retry delay when no coordinator is found.
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// A request ends with the caller that brings it to this many timestamps.
const BATCH_MAX: u32 = 4_096;
/// How long one node may take to answer.
const RPC_TIMEOUT: Duration = Duration::from_millis(1_000);

/// Timestamps from whichever node leads range 1.
pub(crate) struct ClusterTimestamps {
    inner: Arc<OracleClient>,
}

struct OracleClient {
    local: Arc<OracleService>,
    peers: Arc<dyn Peers>,
    view_cache: Arc<ViewCache>,
    coordinator_hint: Arc<CoordinatorHint>,
    me: NodeId,
    runtime: Runtime,
    time_limit: Duration,
    /// Requests with a lease have a queue of their own: a commit must not wait for one that its start has sent.
    plain: Mutex<Queue>,
    leased: Mutex<Queue>,
    /// The next request of either queue asks for a lease.
    renews_lease: AtomicBool,
    spares: Mutex<Spares>,
}

/// Callers that wait for a timestamp from a remote oracle.
#[derive(Default)]
struct Queue {
    /// Each with the number of its timestamps.
    waiting: Vec<(u32, oneshot::Sender<Result<OracleReading, Error>>)>,
    /// A task is serving the queue.
    is_served: bool,
}

impl ClusterTimestamps {
    pub(crate) fn new(
        local: Arc<OracleService>,
        peers: Arc<dyn Peers>,
        (view_cache, coordinator_hint): (Arc<ViewCache>, Arc<CoordinatorHint>),
        me: NodeId,
        runtime: Runtime,
        time_limit: Duration,
    ) -> Self {
        let inner = OracleClient {
            local,
            peers,
            view_cache,
            coordinator_hint,
            me,
            runtime,
            time_limit,
            plain: Mutex::default(),
            leased: Mutex::default(),
            renews_lease: AtomicBool::new(false),
            spares: Mutex::default(),
        };
        Self {
            inner: Arc::new(inner),
        }
    }
}

impl TimestampSource for ClusterTimestamps {
    fn try_reading(&self) -> Option<OracleReading> {
        self.inner.local.take()
    }

    fn try_block(&self, count: u32) -> Option<OracleReading> {
        self.inner.local.try_block(count)
    }

    fn block(&self, count: u32) -> BoxFuture<'_, Result<OracleReading, Error>> {
        async move { self.inner.enqueue(count, false).await }.boxed()
    }

    fn for_catalog_change(&self) -> BoxFuture<'_, Result<Timestamp, Error>> {
        // Too rare to need batching.
        let response = self.inner.ask(OracleRequest::CatalogChange);
        response.map(|answer| Ok(answer?.reading.at)).boxed()
    }

    fn reading(&self) -> BoxFuture<'_, Result<OracleReading, Error>> {
        async move {
            if let Some(now) = self.inner.local.take() {
                return Ok(now);
            }
            self.inner.enqueue(1, false).await
        }
        .boxed()
    }

    fn try_spare(&self, known_change: Timestamp) -> Option<SpareReading> {
        let client = &self.inner;
        if client.local.leads() {
            return None;
        }
        let now = client.runtime.monotonic();
        let (spare, lease) = client.spares.lock().take(now, known_change)?;
        match lease {
            LeaseState::Ending => client.renews_lease.store(true, Ordering::Relaxed),
            LeaseState::Due if !client.leased.lock().is_served => drop(client.enqueue(1, true)),
            _ => {}
        }
        let fresh = (lease == LeaseState::Ended).then(|| client.enqueue(1, true).boxed().shared());
        Some(SpareReading { spare, fresh })
    }
}

/// An answer of the oracle.
#[derive(Clone, Copy)]
struct OracleAnswer {
    /// The first of its timestamps.
    reading: OracleReading,
    lease: Option<Duration>,
}

impl From<OracleReading> for OracleAnswer {
    fn from(reading: OracleReading) -> Self {
        Self {
            reading,
            lease: None,
        }
    }
}

/// A request to the oracle.
#[derive(Clone, Copy)]
enum OracleRequest {
    /// This many consecutive timestamps.
    Block(u32),
    /// The same, with a lease on the catalog.
    LeasedBlock(u32),
    /// The commit timestamp of a catalog change, which later readings report.
    CatalogChange,
}

fn no_coordinator(reason: &str) -> Error {
    Error::Unavailable {
        message: format!("no node issues timestamps: {reason}"),
    }
}

impl OracleClient {
    fn queue(&self, wants_lease: bool) -> MutexGuard<'_, Queue> {
        match wants_lease {
            true => self.leased.lock(),
            false => self.plain.lock(),
        }
    }

    /// Joins the next batch for `count` timestamps, whether or not the result is awaited.
    fn enqueue(
        self: &Arc<Self>,
        count: u32,
        wants_lease: bool,
    ) -> impl Future<Output = Result<OracleReading, Error>> + use<> {
        let (sender, receiver) = oneshot::channel();
        let is_first = {
            let mut queue = self.queue(wants_lease);
            queue.waiting.push((count, sender));
            !std::mem::replace(&mut queue.is_served, true)
        };
        if is_first {
            // A separate task, so that cancelling this caller does not affect the other waiters.
            self.runtime.spawn(Arc::clone(self).serve_all(wants_lease));
        }
        let trip = (!self.local.leads()).then(RoundTrip::begin);
        receiver.map(|answer| {
            trip.into_iter().for_each(RoundTrip::end);
            answer.unwrap_or_else(|_| Err(no_coordinator("the node is shutting down")))
        })
    }

    /// Requests the timestamps of a batch, and spares above them.
    async fn ask_for_batch(&self, count: u32, wants_lease: bool) -> Result<OracleReading, Error> {
        if !self
            .view_cache
            .cluster_version()
            .supports(Feature::EarlyStarts)
        {
            return Ok(self.ask(OracleRequest::Block(count)).await?.reading);
        }
        let requested_at = self.runtime.monotonic();
        let request = match self.renews_lease.swap(false, Ordering::Relaxed) || wants_lease {
            true => OracleRequest::LeasedBlock(count + SPARES),
            false => OracleRequest::Block(count + SPARES),
        };
        let OracleAnswer { reading, lease } = self.ask(request).await?;
        let at = Timestamp(reading.at.0 + u64::from(count));
        self.spares
            .lock()
            .refill(OracleReading { at, ..reading }, requested_at, lease);
        Ok(reading)
    }

    /// Serves a queue until it is empty, one request at a time. A request serves only callers
    /// that arrived before it was sent, so each gets a timestamp above all issued before its call.
    async fn serve_all(self: Arc<Self>, wants_lease: bool) {
        // The ranges that a gate has just released join the first request.
        self.runtime.yield_now().await;
        loop {
            let waiting = {
                let mut queue = self.queue(wants_lease);
                if queue.waiting.is_empty() {
                    queue.is_served = false;
                    return;
                }
                let mut count = 0;
                let batch = queue.waiting.iter().take_while(|(own, _)| {
                    let fits = count < BATCH_MAX;
                    count = count.saturating_add(*own);
                    fits
                });
                let batch_len = batch.count();
                let later = queue.waiting.split_off(batch_len);
                std::mem::replace(&mut queue.waiting, later)
            };
            let count = waiting.iter().map(|(count, _)| count).sum();
            let mut next = self.ask_for_batch(count, wants_lease).await;
            for (count, waiter) in waiting {
                // Each caller gets distinct timestamps, because they also identify transactions.
                let own = next.clone();
                next.iter_mut()
                    .for_each(|next| next.at.0 += u64::from(count));
                // The caller may have been cancelled.
                let _ = waiter.send(own);
            }
        }
    }

    /// Requests timestamps from the leader of range 1, with retries, and returns the first.
    async fn ask(&self, wanted: OracleRequest) -> Result<OracleAnswer, Error> {
        let until = self.runtime.monotonic() + self.time_limit;
        loop {
            let here = Recipient::Node(self.me);
            let recipient = match self.local.leads() {
                true => Some(here.clone()),
                false => self
                    .coordinator_hint
                    .next(self.local.led_by(), &self.view_cache, None),
            };
            // Without another candidate, this node may be about to become the leader.
            let answer = match recipient.unwrap_or(here.clone()) {
                recipient if recipient == here => self.request_local(wanted).await,
                recipient => self.request_remote(recipient, wanted).await,
            };
            let reason = match answer {
                Ok(now) => return Ok(now),
                Err(reason) => reason,
            };
            if self.runtime.monotonic() >= until {
                return Err(no_coordinator(&reason));
            }
            self.runtime.sleep(RETRY_DELAY).await;
        }
    }

    async fn request_local(&self, wanted: OracleRequest) -> Result<OracleAnswer, String> {
        let taken = async {
            match wanted {
                OracleRequest::Block(count) | OracleRequest::LeasedBlock(count) => {
                    self.local.next_block(count).await
                }
                OracleRequest::CatalogChange => self
                    .local
                    .next_for_catalog_change()
                    .await
                    .map(OracleReading::with_unknown_catalog),
            }
        };
        let reason = match self.runtime.timeout(RPC_TIMEOUT, taken).await {
            Some(Ok(now)) => {
                self.coordinator_hint.found(self.me);
                return Ok(now.into());
            }
            Some(Err(error)) => error.to_string(),
            None => "range 1 has no leader".to_owned(),
        };
        self.coordinator_hint.failed(&Recipient::Node(self.me));
        Err(reason)
    }

    async fn request_remote(
        &self,
        recipient: Recipient,
        wanted: OracleRequest,
    ) -> Result<OracleAnswer, String> {
        let call = match wanted {
            OracleRequest::Block(count) => Call::Now { count },
            OracleRequest::LeasedBlock(count) => Call::NowWithLease { count },
            OracleRequest::CatalogChange => Call::CatalogTimestamp,
        };
        let response = self.peers.call(recipient.clone(), call);
        let reason = match self.runtime.timeout(RPC_TIMEOUT, response).await {
            Some(Ok(ref answer @ (CallAnswer::Now(reading) | CallAnswer::Leased(reading, _)))) => {
                if let Recipient::Node(node) = recipient {
                    self.coordinator_hint.found(node);
                }
                let lease = match answer {
                    CallAnswer::Leased(_, lease) => Some(*lease),
                    _ => None,
                };
                return Ok(OracleAnswer { reading, lease });
            }
            Some(Err(PeerError::Refused(Refusal::NotLeader(peer)))) => {
                let leader_node = peer.map(|peer| peer.node_store.node);
                self.coordinator_hint.redirected(&recipient, leader_node);
                return Err(format!("{recipient} is not the coordinator"));
            }
            Some(Ok(_)) => format!("{recipient} sent an unexpected response"),
            Some(Err(error)) => format!("{recipient}: {error}"),
            None => format!("{recipient} does not answer"),
        };
        self.coordinator_hint.failed(&recipient);
        Err(reason)
    }
}
