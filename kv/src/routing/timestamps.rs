//! [`OracleService`]: the timestamp oracle, which runs on the *coordinator*, the node that leads range 1.
//! [`ClusterTimestamps`]: its client on any node, which batches and retries requests.
//!
//! The oracle issues timestamps from a *window*: an interval whose upper bound is replicated first, so that
//! the next leader can start above it. A *reading* is a timestamp together with that of the last catalog
//! change, which tells the receiver whether its cached catalog is stale.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::RwLock;
use pontoon_raft::{Clock, NodeId};
use tokio::sync::{Mutex, Notify, oneshot};

use crate::cluster::{
    Call, CallAnswer, CoordinatorHint, Feature, PeerError, Peers, Recipient, ViewCache,
};
use crate::error::Error;
use crate::fault::{Fault, Planted};
use crate::oracle::{ClockStatus, ClusterClock, OracleReading, TimestampSource, Window, millis_of};
use crate::range::{Body, Refusal, Replica, into_error};
use crate::shell::Runtime;
use crate::timestamp::Timestamp;

/// The maximum number of attempts per request across leader changes.
const ATTEMPTS_MAX: usize = 8;
/// How long a node that has just started waits to learn cluster time, and how often it looks.
const CLOCK_WAIT_MAX: Duration = Duration::from_secs(10);
const CLOCK_POLL_INTERVAL: Duration = Duration::from_millis(2);

fn leader_changes_error() -> Error {
    Error::Unavailable {
        message: "the timestamp oracle is changing leaders".into(),
    }
}

/// Issues timestamps while this node leads range 1.
pub struct OracleService {
    /// The replica of range 1 on this node, if there is one.
    replica: RwLock<Option<Arc<Replica>>>,
    window: Window,
    pub(crate) clock: Arc<ClusterClock>,
    /// Has the cluster version; `None` if the nodes never compare their clocks.
    view_cache: Option<Arc<ViewCache>>,
    /// Where earlier timestamps ended when this process issued its first, minus the monotonic time of that.
    pub(crate) first_bound_origin_ms: OnceLock<i64>,
    runtime: Runtime,
    /// Serializes refills. A refill extends the window by replicating a new upper bound.
    refilling: Mutex<()>,
    /// The background task was asked to refill.
    refill_requested: AtomicBool,
    refill_wake: Notify,
    /// The bug that a test has injected, if any.
    pub(crate) planted: Planted,
}

impl OracleService {
    /// A service over the replica of range 1 on this node, if there is one.
    pub fn new(
        replica: Option<Arc<Replica>>,
        clock: Arc<dyn Clock>,
        view_cache: Option<Arc<ViewCache>>,
        runtime: Runtime,
    ) -> Arc<Self> {
        Arc::new(Self {
            replica: RwLock::new(replica),
            window: Window::default(),
            clock: Arc::new(ClusterClock::new(clock)),
            view_cache,
            first_bound_origin_ms: OnceLock::new(),
            runtime,
            refilling: Mutex::default(),
            refill_requested: AtomicBool::new(false),
            refill_wake: Notify::new(),
            planted: Planted::default(),
        })
    }

    #[cfg(test)]
    pub(crate) fn window(&self) -> &Window {
        &self.window
    }

    /// Whether the nodes compare their clocks and keep a timeline. Otherwise each coordinator begins at its wall
    /// clock.
    pub(crate) fn compares_clocks(&self) -> bool {
        let version = self.view_cache.as_ref().map(|view| view.cluster_version());
        version.is_some_and(|version| version.supports(Feature::Clocks))
    }

    /// The status of the clocks, once this node has learned it; `None` if they are not compared.
    pub(crate) async fn await_clock_status(&self) -> Result<Option<ClockStatus>, Error> {
        let mut status = self.clock.status();
        if status.is_some() || !self.compares_clocks() {
            return Ok(status);
        }
        self.clock.wanted.notify_one();
        let until = self.runtime.monotonic() + CLOCK_WAIT_MAX;
        while status.is_none() {
            if self.runtime.monotonic() >= until {
                let message = "this node has not learned the cluster's time yet".into();
                return Err(Error::Unavailable { message });
            }
            self.runtime.sleep(CLOCK_POLL_INTERVAL).await;
            status = self.clock.status();
        }
        Ok(status)
    }

    /// The timestamp below which all commits are at least `age_ms` old in real time. `now` is a recent timestamp.
    pub(crate) fn aged(&self, now: Timestamp, age_ms: u64) -> Timestamp {
        if !self.compares_clocks() || self.planted.has(Fault::AgesByTimestamps) {
            return Timestamp::from_millis(now.millis().saturating_sub(age_ms));
        }
        let status = self.clock.status();
        status.map_or(Timestamp::ZERO, |status| status.timeline.aged(now, age_ms))
    }

    /// Cluster time.
    fn now_ms(&self) -> u64 {
        let now_ms = match self.planted.has(Fault::FollowsClockJump) {
            true => self.clock.wall_ms(),
            false => self.clock.now_ms(),
        };
        now_ms.max(0).cast_unsigned()
    }

    /// Replaces the local replica of range 1.
    pub(crate) fn set_replica(&self, replica: Arc<Replica>) {
        *self.replica.write() = Some(replica);
    }

    fn replica(&self) -> Result<Arc<Replica>, Error> {
        self.replica
            .read()
            .clone()
            .ok_or_else(|| Error::Unavailable {
                message: "range 1 is not on this node".into(),
            })
    }

    /// Whether this node leads range 1.
    fn leads(&self) -> bool {
        let replica = self.replica.read();
        let leadership = replica.as_ref().and_then(|replica| replica.leadership());
        leadership.is_some()
    }

    /// The leader hint of the local replica of range 1.
    fn led_by(&self) -> Option<NodeId> {
        let replica = self.replica.read().clone()?;
        replica
            .group()
            .leader_hint()
            .map(|peer| peer.node_store.node)
    }

    fn take(&self) -> Option<OracleReading> {
        self.take_block(1)
    }

    fn take_block(&self, count: u32) -> Option<OracleReading> {
        self.try_take(|window, term, wall_ms| window.take_block(term, wall_ms, count))
    }

    /// Calls `take` with the window, the term and cluster time in ms, and requests a refill if one is due.
    /// `None` if this node does not lead range 1 or `take` finds no timestamp.
    fn try_take<T>(&self, take: impl FnOnce(&Window, u64, u64) -> Option<T>) -> Option<T> {
        // `leadership` checks the leader's lease, after the request has arrived. A pause after the check is
        // harmless: the window ends below the next leader's first timestamp.
        let term = self.replica.read().as_ref()?.leadership()?.term;
        let wall_ms = self.now_ms();
        let taken = take(&self.window, term, wall_ms)?;
        if self.window.wants_refill(term, wall_ms)
            && !self.refill_requested.swap(true, Ordering::Relaxed)
        {
            self.refill_wake.notify_one();
        }
        Some(taken)
    }

    /// Allocates `count` consecutive timestamps, above all issued before the call, and returns the
    /// first.
    pub(crate) async fn next_block(&self, count: u32) -> Result<OracleReading, Error> {
        self.take_or_refill(|| self.take_block(count)).await
    }

    /// Allocates a commit timestamp for a catalog change, and announces it with every later timestamp.
    ///
    /// Invariant: it is replicated in the term that issues it before any commit uses it, so that
    /// every later leader announces it too.
    pub(crate) async fn next_for_catalog_change(&self) -> Result<Timestamp, Error> {
        if self.planted.has(Fault::UnreportedCatalogChange) {
            return Ok(self.next_block(1).await?.at);
        }
        let for_catalog_change = |window: &Window, term, wall_ms| {
            let at = window.for_catalog_change(term, wall_ms)?;
            Some((term, at))
        };
        for _ in 0..ATTEMPTS_MAX {
            let (term, at) = self
                .take_or_refill(|| self.try_take(for_catalog_change))
                .await?;
            if self.planted.has(Fault::UnreplicatedCatalogChange)
                && self
                    .replica()?
                    .state()
                    .catalog_changed_at
                    .load(Ordering::Acquire)
                    != 0
            {
                return Ok(at);
            }
            let replicated = self.replica()?.propose(Body::CatalogChange(at)).await;
            if replicated.map_err(into_error)?.term == term {
                return Ok(at);
            }
        }
        Err(leader_changes_error())
    }

    /// Runs `take` on the window, refilling the window when it is exhausted.
    async fn take_or_refill<T>(&self, take: impl Fn() -> Option<T>) -> Result<T, Error> {
        // A refill may race with a leader change; the retry runs in the new term.
        for _ in 0..ATTEMPTS_MAX {
            if let Some(taken) = take() {
                return Ok(taken);
            }
            self.refill().await?;
        }
        Err(leader_changes_error())
    }

    /// Replicates a new bound and opens the window up to it.
    async fn refill(&self) -> Result<(), Error> {
        let _guard = self.refilling.lock().await;
        let replica = self.replica()?;
        let term = replica.await_leadership().await.map_err(into_error)?.term;
        if self.await_clock_status().await?.is_none() {
            self.clock.follow_own_clock(!self.window.is_open_in(term));
        }
        let wall_ms = self.now_ms();
        if !self.window.wants_refill(term, wall_ms) {
            return Ok(());
        }
        let previous_bound = replica.state().window.load(Ordering::Acquire);
        let bound_ms = match previous_bound {
            0 => wall_ms.cast_signed(),
            bound => millis_of(Timestamp(bound)),
        };
        self.first_bound_origin_ms
            .get_or_init(|| bound_ms - self.clock.monotonic_ms());
        let catalog_changed_at = match replica.state().catalog_changed_at.load(Ordering::Acquire) {
            // No change is recorded, so the last one may lie anywhere below the previous bound.
            0 => previous_bound,
            catalog_changed_at => catalog_changed_at,
        };
        let bound = self.window.next_bound(wall_ms, previous_bound);
        let leadership = replica
            .propose(Body::Window(bound))
            .await
            .map_err(into_error)?;
        if leadership.term == term {
            self.window
                .open(term, previous_bound, catalog_changed_at, bound);
        }
        Ok(())
    }

    /// Refills the window before it runs out. Never returns.
    pub(crate) async fn run_refill_loop(self: Arc<Self>) {
        loop {
            self.refill_wake.notified().await;
            if let Err(error) = self.refill().await {
                tracing::debug!(%error, "could not extend the timestamp window");
            }
            self.refill_requested.store(false, Ordering::Relaxed);
        }
    }
}

impl TimestampSource for OracleService {
    fn try_reading(&self) -> Option<OracleReading> {
        self.take()
    }

    fn reading(&self) -> BoxFuture<'_, Result<OracleReading, Error>> {
        self.next_block(1).boxed()
    }

    fn try_block(&self, count: u32) -> Option<Timestamp> {
        self.take_block(count).map(|reading| reading.at)
    }

    fn block(&self, count: u32) -> BoxFuture<'_, Result<Timestamp, Error>> {
        let block = self.next_block(count);
        block.map(|reading| Ok(reading?.at)).boxed()
    }

    fn for_catalog_change(&self) -> BoxFuture<'_, Result<Timestamp, Error>> {
        self.next_for_catalog_change().boxed()
    }
}

/// The retry delay when no coordinator is found.
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// The maximum number of callers batched into one request.
const BATCH_MAX: usize = 4_096;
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
    queue: parking_lot::Mutex<Queue>,
}

/// Callers that wait for a timestamp from a remote oracle.
#[derive(Default)]
struct Queue {
    waiting: Vec<oneshot::Sender<Result<OracleReading, Error>>>,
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
            queue: parking_lot::Mutex::default(),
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

    fn try_block(&self, count: u32) -> Option<Timestamp> {
        self.inner.local.try_block(count)
    }

    fn block(&self, count: u32) -> BoxFuture<'_, Result<Timestamp, Error>> {
        let response = self.inner.ask(OracleRequest::Block(count));
        response.map(|answer| Ok(answer?.at)).boxed()
    }

    fn for_catalog_change(&self) -> BoxFuture<'_, Result<Timestamp, Error>> {
        // Too rare to need batching.
        let response = self.inner.ask(OracleRequest::CatalogChange);
        response.map(|answer| Ok(answer?.at)).boxed()
    }

    fn reading(&self) -> BoxFuture<'_, Result<OracleReading, Error>> {
        async move {
            if let Some(now) = self.inner.local.take() {
                return Ok(now);
            }
            let (sender, receiver) = oneshot::channel();
            let first = {
                let mut queue = self.inner.queue.lock();
                queue.waiting.push(sender);
                !std::mem::replace(&mut queue.is_served, true)
            };
            if first {
                // A separate task, so that cancelling this caller does not affect the other waiters.
                let client = Arc::clone(&self.inner);
                self.inner.runtime.spawn(client.serve_all());
            }
            receiver
                .await
                .unwrap_or_else(|_| Err(no_coordinator("the node is shutting down")))
        }
        .boxed()
    }
}

/// A request to the oracle.
#[derive(Clone, Copy)]
enum OracleRequest {
    /// This many consecutive timestamps.
    Block(u32),
    /// The commit timestamp of a catalog change, which later readings report.
    CatalogChange,
}

fn no_coordinator(reason: &str) -> Error {
    Error::Unavailable {
        message: format!("no node issues timestamps: {reason}"),
    }
}

impl OracleClient {
    /// Serves the queue until it is empty, one request at a time. A request serves only callers
    /// that arrived before it was sent, so each gets a timestamp above all issued before its call.
    async fn serve_all(self: Arc<Self>) {
        loop {
            let waiting = {
                let mut queue = self.queue.lock();
                if queue.waiting.is_empty() {
                    queue.is_served = false;
                    return;
                }
                let batch_len = queue.waiting.len().min(BATCH_MAX);
                let later = queue.waiting.split_off(batch_len);
                std::mem::replace(&mut queue.waiting, later)
            };
            let count = u32::try_from(waiting.len()).unwrap_or(1);
            let answer = self.ask(OracleRequest::Block(count)).await;
            for (n, waiter) in (0..).zip(waiting) {
                // Each caller gets a distinct timestamp, because it is also the transaction id.
                let own = answer.clone().map(
                    |OracleReading {
                         at,
                         catalog_changed_at,
                     }| OracleReading {
                        at: Timestamp(at.0 + n),
                        catalog_changed_at,
                    },
                );
                // The caller may have been cancelled.
                let _ = waiter.send(own);
            }
        }
    }

    /// Requests timestamps from the leader of range 1, with retries, and returns the first.
    async fn ask(&self, wanted: OracleRequest) -> Result<OracleReading, Error> {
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

    async fn request_local(&self, wanted: OracleRequest) -> Result<OracleReading, String> {
        let taken = async {
            match wanted {
                OracleRequest::Block(count) => self.local.next_block(count).await,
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
                return Ok(now);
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
    ) -> Result<OracleReading, String> {
        let call = match wanted {
            OracleRequest::Block(count) => Call::Now { count },
            OracleRequest::CatalogChange => Call::CatalogTimestamp,
        };
        let response = self.peers.call(recipient.clone(), call);
        let reason = match self.runtime.timeout(RPC_TIMEOUT, response).await {
            Some(Ok(CallAnswer::Now(now))) => {
                if let Recipient::Node(node) = recipient {
                    self.coordinator_hint.found(node);
                }
                return Ok(now);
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
