//! [`ClusterClock`]: cluster time as one node knows it. Every node keeps it on its monotonic clock, so that any
//! of them can take over the oracle without trusting its wall clock.
//!
//! Invariant: the oracle reads this node's wall clock only while that is within [`SKEW_MAX_MS`] of cluster time.
//!
//! An *origin* is the reading of a clock minus that of this node's monotonic clock. It stays the same as time
//! passes, so origins that were measured at different moments can be compared.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use parking_lot::Mutex;
use pontoon_kv_api::clock::{duration_text, skew_text};
use pontoon_raft::{Clock, NodeId};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use super::timeline::{SKEW_MAX_MS, Timeline};

/// Later readings of a wall clock count as this one, in the year 2527, which leaves room in a timestamp.
pub(crate) const WALL_MAX_MS: u64 = 1 << 44;
/// Shorter gaps are not worth an operator's attention.
const REPORTED_GAP_MIN_MS: i64 = 3_600_000;
/// How long after its end a gap is reported: the default retention.
const GAP_REPORTED_FOR_MS: i64 = 86_400_000;

/// A node's answer to a request for its clocks.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClockReport {
    /// Its wall clock, in milliseconds since 1970.
    pub wall_ms: i64,
    /// `None` until it has learned cluster time.
    pub status: Option<ClockStatus>,
}

/// The time of a cluster, and what the coordinator has last seen of the clocks.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClockStatus {
    /// Cluster time.
    pub now_ms: i64,
    /// Its relation to real time.
    pub timeline: Timeline,
    /// The skew of each node that has answered.
    pub skews: Vec<(NodeId, i64)>,
}

/// A requested change of cluster time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ClockChange {
    /// An operator states that the wall clocks of most nodes are right.
    Confirm,
    /// New timestamps have to be above this cluster time.
    SkipTo(i64),
}

impl ClockStatus {
    /// The nodes whose clocks are wrong, with their skews.
    pub fn wrong_clocks(&self) -> impl Iterator<Item = (NodeId, i64)> {
        self.skews
            .iter()
            .copied()
            .filter(|(_, skew)| skew.abs() > SKEW_MAX_MS)
    }

    /// A line for each wrong clock.
    pub fn findings(&self) -> Vec<String> {
        let line = |(node, skew)| format!("the clock of {node} is {}", skew_text(skew));
        self.wrong_clocks().map(line).collect()
    }

    /// What an operator can do about the [`Self::findings`].
    pub fn advice(&self) -> Option<&'static str> {
        match self.timeline.disputed_by_ms() {
            Some(_) => Some(
                "The cluster keeps its own time. Set the clocks or, if they are right, run: pontoon clock confirm",
            ),
            None => self
                .wrong_clocks()
                .next()
                .map(|_| "The cluster keeps its own time. Set that clock."),
        }
    }

    /// Says that a long gap delays retention, if there is a recent one.
    pub fn gap_notice(&self) -> Option<String> {
        let gaps_ms = self.timeline.recent_gaps_ms(GAP_REPORTED_FOR_MS);
        (gaps_ms >= REPORTED_GAP_MIN_MS).then(|| {
            format!(
                "the clocks have advanced by {} while the cluster was stopped, which does not age its history \
                 and backups. If the clocks are right, run: pontoon clock confirm",
                duration_text(gaps_ms)
            )
        })
    }

    /// Says that recent times cannot be read, if timestamps are waiting for the clocks.
    pub fn catch_up_notice(&self) -> Option<String> {
        let left = duration_text(self.timeline.catches_up_for_ms()?);
        Some(format!(
            "timestamps are {left} ahead of the clocks, as after a start with a clock that was ahead. Times until \
             the clocks have caught up cannot be read or restored"
        ))
    }

    /// All of the above as lines; empty if the clocks are in order.
    pub fn lines(&self) -> String {
        let lines = self
            .findings()
            .into_iter()
            .chain(self.advice().map(str::to_owned));
        lines
            .chain(self.catch_up_notice())
            .chain(self.gap_notice())
            .map(|line| line + "\n")
            .collect()
    }
}

/// One node's knowledge of cluster time. All methods may be called concurrently.
pub(crate) struct ClusterClock {
    clock: Arc<dyn Clock>,
    /// The origin of cluster time.
    origin_ms: AtomicI64,
    /// A copy of [`Timeline::lead_ms`].
    lead_ms: AtomicI64,
    /// The status, and the monotonic time at which it held.
    status: Mutex<Option<(ClockStatus, i64)>>,
    /// Wakes the task that compares the clocks.
    pub(crate) wanted: Notify,
}

impl ClusterClock {
    /// A clock that begins at the wall clock, and has no status.
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        let new = Self {
            clock,
            origin_ms: AtomicI64::new(0),
            lead_ms: AtomicI64::new(0),
            status: Mutex::default(),
            wanted: Notify::new(),
        };
        new.follow_own_clock(true);
        new
    }

    /// This node's wall clock.
    pub(crate) fn wall_ms(&self) -> i64 {
        self.clock.wall_ms().min(WALL_MAX_MS).cast_signed()
    }

    /// This node's monotonic clock, which counts a suspension.
    pub(crate) fn monotonic_ms(&self) -> i64 {
        (self.clock.boottime_ns() / 1_000_000).cast_signed()
    }

    /// Cluster time. It is the wall clock plus the lead if that is plausible, since clients compare timestamps with
    /// that clock to the millisecond.
    pub(crate) fn now_ms(&self) -> i64 {
        let steady_ms = self.monotonic_ms() + self.origin_ms.load(Ordering::Relaxed);
        let own_ms = self.wall_ms() + self.lead_ms.load(Ordering::Relaxed);
        match (own_ms - steady_ms).abs() <= SKEW_MAX_MS {
            true => own_ms,
            false => steady_ms,
        }
    }

    /// Without a status, follows the small steps of the wall clock or, with `trusts_any`, every step.
    pub(crate) fn follow_own_clock(&self, trusts_any: bool) {
        let status = self.status.lock();
        if status.is_none() {
            let now_ms = if trusts_any {
                self.wall_ms()
            } else {
                self.now_ms()
            };
            self.origin_ms
                .store(now_ms - self.monotonic_ms(), Ordering::Relaxed);
        }
    }

    /// The status at a monotonic time.
    pub(crate) fn status_at(&self, monotonic_ms: i64) -> Option<ClockStatus> {
        let (mut status, at_ms) = self.status.lock().clone()?;
        status.now_ms += monotonic_ms - at_ms;
        status.timeline.until_ms += monotonic_ms - at_ms;
        Some(status)
    }

    /// The present status; `None` until the node has learned one.
    pub(crate) fn status(&self) -> Option<ClockStatus> {
        self.status_at(self.monotonic_ms())
    }

    /// Adopts a status that held at a monotonic time.
    pub(crate) fn set(&self, status: ClockStatus, monotonic_ms: i64) {
        let mut known = self.status.lock();
        self.origin_ms
            .store(status.now_ms - monotonic_ms, Ordering::Relaxed);
        self.lead_ms
            .store(status.timeline.lead_ms(), Ordering::Relaxed);
        *known = Some((status, monotonic_ms));
    }

    /// This node's answer to a request for its clocks.
    pub(crate) fn report(&self) -> ClockReport {
        ClockReport {
            wall_ms: self.wall_ms(),
            status: self.status(),
        }
    }
}
