//! [`OracleService`]: the timestamp oracle, which runs on the *coordinator*, the node that leads range 1.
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
use tokio::sync::{Mutex, Notify};

use crate::cluster::{Feature, ViewCache};
use crate::error::Error;
use crate::fault::{Fault, PLANTED_STALL, Planted};
use crate::oracle::{
    ClockStatus, ClusterClock, GrantedLeases, OracleReading, TimestampSource, Window, millis_of,
};
use crate::range::{Body, Replica, into_error};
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
    leases: GrantedLeases,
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
            leases: GrantedLeases::default(),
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
    pub(super) fn leads(&self) -> bool {
        let replica = self.replica.read();
        let leadership = replica.as_ref().and_then(|replica| replica.leadership());
        leadership.is_some()
    }

    /// The leader hint of the local replica of range 1.
    pub(super) fn led_by(&self) -> Option<NodeId> {
        let replica = self.replica.read().clone()?;
        replica
            .group()
            .leader_hint()
            .map(|peer| peer.node_store.node)
    }

    pub(super) fn take(&self) -> Option<OracleReading> {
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

    /// [`Self::next_block`], and the length of the caller's lease on the catalog, if it gets one.
    pub(crate) async fn next_block_with_lease(
        &self,
        count: u32,
    ) -> Result<(OracleReading, Option<Duration>), Error> {
        let lease = match self.planted.has(Fault::IgnoresLeases) {
            true => Some(5 * PLANTED_STALL),
            false => self.leases.grant(self.runtime.monotonic()),
        };
        Ok((self.next_block(count).await?, lease))
    }

    /// Allocates a commit timestamp for a catalog change, and announces it with every later timestamp.
    ///
    /// Invariant: it is replicated in the term that issues it before any commit uses it, so that
    /// every later leader announces it too.
    pub(crate) async fn next_for_catalog_change(&self) -> Result<Timestamp, Error> {
        if self.planted.has(Fault::UnreportedCatalogChange) {
            return Ok(self.next_block(1).await?.at);
        }
        let _pause = self.leases.pause(self.runtime.monotonic());
        // The window opens after the leases of earlier terms are accounted for.
        let for_catalog_change = |window: &Window, term, wall_ms| match window
            .is_open_in(term)
            .then(|| self.leases.remaining(self.runtime.monotonic()))?
        {
            Duration::ZERO => Some(Ok((term, window.for_catalog_change(term, wall_ms)?))),
            wait => Some(Err(wait)),
        };
        for _ in 0..ATTEMPTS_MAX {
            let taken = self.take_or_refill(|| self.try_take(for_catalog_change));
            let (term, at) = match taken.await? {
                Ok(taken) => taken,
                Err(wait) => {
                    self.runtime.sleep(wait).await;
                    continue;
                }
            };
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
            if self.view_cache.is_some() && !self.window.is_open_in(term) {
                self.leases.inherit(self.runtime.monotonic());
            }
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

    fn try_block(&self, count: u32) -> Option<OracleReading> {
        self.take_block(count)
    }

    fn block(&self, count: u32) -> BoxFuture<'_, Result<OracleReading, Error>> {
        self.next_block(count).boxed()
    }

    fn for_catalog_change(&self) -> BoxFuture<'_, Result<Timestamp, Error>> {
        self.next_for_catalog_change().boxed()
    }
}
