//! Compares the clocks of the nodes, and keeps cluster time and its [`Timeline`].
//!
//! The coordinator asks every node for its wall clock, advances the timeline, and stores it in the system range.
//! The other nodes copy the result. A coordinator that has just started takes cluster time from a node that knows
//! it, or else from the median of the wall clocks, before the oracle issues a timestamp.
//!
//! Invariant: a change of the timeline is stored before any node uses it. The stored end of its last period may
//! be old, which after a stop of all nodes only makes the gap longer.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use pontoon_raft::NodeId;

use crate::cluster::{Call, CallAnswer, NodeState, decode_row, encode_row};
use crate::coordinator::Coordinator;
use crate::error::{ConflictReason, Error, shutting_down};
use crate::events::EventKind;
use crate::fault::Fault;
use crate::oracle::{
    CATCH_UP_MAX_MS, ClockChange, ClockReport, ClockStatus, ClusterClock, SKEW_MAX_MS, Timeline,
    WALL_MAX_MS, duration_text, medians, millis_of, skew_text,
};
use crate::range::{Refusal, Replica, into_error};
use crate::routing::unexpected_response;
use crate::timestamp::Timestamp;
use crate::txn::TxnOptions;
use crate::{keys, mvcc};

/// The interval of the comparisons while this node does not know cluster time.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// A reading whose request took longer is too imprecise.
const ROUND_TRIP_MAX_MS: i64 = 1_500;
/// How often an unchanged timeline is stored with its new end.
const STORE_INTERVAL_MS: i64 = 300_000;
/// Timeout of a change that is forwarded to the coordinator.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// A node's report, with the monotonic time of this node at which it held.
struct ClockSample {
    node: NodeId,
    report: ClockReport,
    at_ms: i64,
}

impl ClockSample {
    /// The node's wall clock at a monotonic time.
    fn wall_ms(&self, at_ms: i64) -> i64 {
        self.report.wall_ms + at_ms - self.at_ms
    }
}

fn refused(message: &str) -> Refusal {
    let message = message.to_owned();
    Error::Unavailable { message }.into()
}

/// Compares or copies clocks until the node is dropped.
pub(crate) async fn compare_clocks(coordinator: Weak<Coordinator>) {
    while let Some(strong) = coordinator.upgrade() {
        let (runtime, clock) = (
            strong.runtime.clone(),
            Arc::clone(&strong.store.oracle.clock),
        );
        let mut pause = Duration::from_millis(strong.router.config.clock_interval_ms);
        if strong.store.oracle.compares_clocks() {
            if strong.router.coordinating().is_err() {
                strong.copy_clock_status().await;
            } else if let Err(refusal) = strong.keep_time(None).await {
                tracing::debug!(error = %into_error(refusal), "could not compare the clocks");
            }
            if clock.status().is_none() {
                pause = RETRY_INTERVAL;
            }
        }
        drop(strong);
        runtime.timeout(pause, clock.wanted.notified()).await;
    }
}

impl Coordinator {
    fn clock(&self) -> &ClusterClock {
        &self.store.oracle.clock
    }

    /// Has the coordinator, which may be another node, change cluster time. Returns its report after that.
    pub(crate) fn change_clock(
        &self,
        change: ClockChange,
    ) -> BoxFuture<'_, Result<ClockReport, Refusal>> {
        Box::pin(async move {
            if !self.store.oracle.compares_clocks() {
                return Err(refused(
                    "the cluster's time can be changed once all nodes run this release",
                ));
            }
            if self.lead().is_ok() {
                self.keep_time(Some(change)).await?;
                return Ok(self.clock().report());
            }
            let call = Call::ChangeClock(change);
            match self.router.call_coordinator(call, CHANGE_TIMEOUT).await? {
                CallAnswer::Clock(report) => Ok(report),
                _ => Err(unexpected_response()),
            }
        })
    }

    async fn sample_clock(&self, node: NodeId) -> Option<ClockSample> {
        let sent_ms = self.clock().monotonic_ms();
        let report = match node == self.router.id() {
            true => self.clock().report(),
            false => match self.router.try_call_node(node, Call::Clock).await? {
                CallAnswer::Clock(report) => report,
                _ => return None,
            },
        };
        let round_trip_ms = self.clock().monotonic_ms() - sent_ms;
        let at_ms = sent_ms + round_trip_ms / 2;
        (round_trip_ms <= ROUND_TRIP_MAX_MS).then_some(ClockSample {
            node,
            report,
            at_ms,
        })
    }

    /// The clocks of all nodes that answer, this one included.
    async fn sample_clocks(&self) -> Vec<ClockSample> {
        let is_new = self.clock().status().is_none();
        let members = self
            .router
            .view()
            .nodes
            .into_iter()
            .filter(|status| status.row.state != NodeState::Gone && (status.alive || is_new));
        let nodes = members.map(|status| status.row.node_store.node);
        let nodes = BTreeSet::from_iter(nodes.chain([self.router.id()]));
        let samples = join_all(nodes.into_iter().map(|node| self.sample_clock(node))).await;
        samples.into_iter().flatten().collect()
    }

    /// Copies the status of the coordinator.
    async fn copy_clock_status(&self) {
        let coordinator = self.router.view_cache.coordinator();
        let Some(coordinator) = coordinator.filter(|node| *node != self.router.id()) else {
            return;
        };
        let Some(ClockSample { report, at_ms, .. }) = self.sample_clock(coordinator).await else {
            return;
        };
        let known = self.clock().status().map(|known| known.timeline.revision);
        if let Some(status) = report
            .status
            .filter(|new| Some(new.timeline.revision) >= known)
        {
            self.adopt_clock_status(status, at_ms);
        }
    }

    /// Adopts the status of another node, and logs what has changed.
    fn adopt_clock_status(&self, status: ClockStatus, at_ms: i64) {
        for (kind, message) in changes_between(self.clock().status().as_ref(), &status) {
            kind.log(&message, None);
        }
        self.clock().set(status, at_ms);
    }

    /// One comparison by the coordinator, and the requested change.
    async fn keep_time(&self, change: Option<ClockChange>) -> Result<(), Refusal> {
        let _turn = self.clock_turn.lock().await;
        let samples = self.sample_clocks().await;
        let system = self.lead()?.system;
        // A minority may be the one node whose clock is wrong.
        if samples.len() <= system.group().status().membership.voters().len() / 2 {
            return Err(refused("too few nodes have answered"));
        }
        let stored = stored_timeline(&system)?;
        let bound_ms = millis_of(Timestamp(system.state().window.load(Ordering::Acquire)));
        if self.clock().status().is_none() {
            self.find_time(&samples, stored.as_ref(), bound_ms);
        }
        let at_ms = self.clock().monotonic_ms();
        let mut status = self.clock().status_at(at_ms).ok_or_else(shutting_down)?;
        let stored = stored.unwrap_or_default();
        if stored.revision > status.timeline.revision {
            let until_ms = stored.until_ms.max(status.timeline.until_ms);
            status.timeline = stored.clone();
            status.timeline.until_ms = until_ms;
        }
        let mut before = status.timeline.clone();
        let skews = |status: &ClockStatus| {
            let time_ms = status.now_ms - status.timeline.lead_ms();
            Vec::from_iter(
                samples
                    .iter()
                    .map(|own| (own.node, own.wall_ms(at_ms) - time_ms)),
            )
        };
        let middle =
            |status: &ClockStatus| medians(skews(status).into_iter().map(|(_, skew)| skew));
        let seen = middle(&status);
        status.now_ms = status.timeline.advance(status.now_ms, bound_ms, seen);
        status.skews = skews(&status);
        let outcome = change
            .map(|change| apply(&mut status, change))
            .transpose()?;
        status.skews = skews(&status);
        before.until_ms = status.timeline.until_ms;
        let has_changed = status.timeline != before;
        status.timeline.revision += u64::from(has_changed);
        if has_changed || status.timeline.until_ms - stored.until_ms >= STORE_INTERVAL_MS {
            self.store_timeline(&status.timeline, before.revision)
                .await?;
        }
        let changes = changes_between(self.clock().status().as_ref(), &status);
        self.clock().set(status, at_ms);
        for (kind, message) in outcome.into_iter().chain(changes) {
            self.router.record_event(kind, message);
        }
        Ok(())
    }

    /// Gives a coordinator that has just started its first status.
    fn find_time(&self, samples: &[ClockSample], stored: Option<&Timeline>, bound_ms: i64) {
        let trusts_own = self.router.planted.has(Fault::TrustsOwnClock);
        let samples = samples
            .iter()
            .filter(|own| !trusts_own || own.node == self.router.id());
        let known = samples
            .clone()
            .filter_map(|own| Some((own.report.status.as_ref()?, own.at_ms)));
        // The time of a node whose machine was paused is behind.
        let newest =
            known.max_by_key(|(status, at_ms)| (status.timeline.revision, status.now_ms - at_ms));
        if let Some((status, at_ms)) = newest {
            self.adopt_clock_status(status.clone(), at_ms);
            return;
        }
        let at_ms = self.clock().monotonic_ms();
        let mut timeline = stored.cloned().unwrap_or_default();
        let (low, high) = medians(samples.map(|own| own.wall_ms(at_ms) + timeline.lead_ms()));
        // Of two times the earlier one does less harm, unless the timestamps refute it.
        let is_possible = low >= bound_ms - CATCH_UP_MAX_MS;
        timeline.is_lower_bound = is_possible && high - low > SKEW_MAX_MS;
        let now_ms = if is_possible { low } else { high };
        if stored.is_none() {
            timeline.until_ms = match self.store.oracle.first_bound_origin_ms.get() {
                Some(origin_ms) => origin_ms + at_ms,
                None if bound_ms == 0 => now_ms,
                None => bound_ms,
            };
        }
        let status = ClockStatus {
            now_ms,
            timeline,
            skews: Vec::new(),
        };
        self.clock().set(status, at_ms);
    }

    /// Stores a timeline, unless another coordinator has stored one after the revision that it is based on.
    async fn store_timeline(&self, timeline: &Timeline, base: u64) -> Result<(), Error> {
        let txn = self.txn_context.internal_txn(TxnOptions::default()).await?;
        let (txn, key) = (txn.ok_or_else(shutting_down)?, keys::timeline_key());
        let stored = txn.get(&key).await?.map(|row| decode_row::<Timeline>(&row));
        if stored
            .transpose()?
            .is_some_and(|stored| stored.revision > base)
        {
            let reason = ConflictReason::ConcurrentUpdate;
            return Err(Error::Conflict { reason });
        }
        txn.put(key.into(), encode_row(timeline)?)?;
        txn.commit().await.map(drop)
    }
}

/// The timeline in the leader's replica of the system range. Reading it takes no timestamp.
fn stored_timeline(system: &Replica) -> Result<Option<Timeline>, Error> {
    let stored = mvcc::get(
        &*system.state().engine,
        &keys::timeline_key(),
        Timestamp::MAX,
    )?;
    stored.map(|row| decode_row(&row)).transpose()
}

/// Applies a change to a status that is up to date, and describes it.
fn apply(status: &mut ClockStatus, change: ClockChange) -> Result<(EventKind, String), Refusal> {
    match change {
        ClockChange::Confirm => {
            let skews = || status.skews.iter().map(|(_, skew)| *skew);
            let (low, high) = medians(skews());
            let skew_ms = 0.clamp(low, high);
            let agreeing = skews().filter(|skew| (skew - skew_ms).abs() <= SKEW_MAX_MS);
            if agreeing.count() <= status.skews.len() / 2 {
                return Err(refused("no majority of the clocks agrees: set them first"));
            }
            let mut message = "an operator has confirmed the clocks".to_owned();
            if status.timeline.disputed_by_ms().is_some() {
                message = format!("{message}, which were {}", skew_text(skew_ms));
            }
            status.now_ms = status.timeline.confirm(skew_ms);
            Ok((EventKind::ClockBack, message))
        }
        ClockChange::SkipTo(to_ms) if to_ms > WALL_MAX_MS.cast_signed() => {
            Err(refused("the timestamp is too far in the future"))
        }
        ClockChange::SkipTo(to_ms) => {
            let skipped = duration_text(to_ms.max(status.now_ms) - status.now_ms);
            status.now_ms = status.timeline.skip_to(to_ms);
            let message = format!("timestamps have skipped {skipped}, to pass those of a backup");
            Ok((EventKind::ClockJump, message))
        }
    }
}

/// What an operator has to know of a new status.
fn changes_between(before: Option<&ClockStatus>, status: &ClockStatus) -> Vec<(EventKind, String)> {
    let was_wrong = |node: NodeId| {
        let mut wrong = before.into_iter().flat_map(ClockStatus::wrong_clocks);
        wrong.find_map(|(other, skew)| (other == node).then_some(skew))
    };
    let mut changes = Vec::new();
    for &(node, skew) in &status.skews {
        match (was_wrong(node), skew.abs() > SKEW_MAX_MS) {
            (Some(_), false) => {
                let message = format!("the clock of {node} agrees with the cluster's time again");
                changes.push((EventKind::ClockBack, message));
            }
            (old, true) if old.is_none_or(|old| (old - skew).abs() > SKEW_MAX_MS) => {
                let (skew, advice) = (skew_text(skew), status.advice().unwrap_or_default());
                let message = format!("the clock of {node} is {skew}. {advice}");
                changes.push((EventKind::ClockJump, message));
            }
            _ => {}
        }
    }
    if before.is_none_or(|before| before.catch_up_notice().is_none()) {
        let notice = status.catch_up_notice();
        changes.extend(notice.map(|notice| (EventKind::ClockJump, notice)));
    }
    let all_gaps_ms = |status: &ClockStatus| status.timeline.recent_gaps_ms(status.now_ms);
    if before.is_none_or(|before| all_gaps_ms(before) < all_gaps_ms(status)) {
        changes.extend(
            status
                .gap_notice()
                .map(|notice| (EventKind::ClockJump, notice)),
        );
    }
    changes
}
