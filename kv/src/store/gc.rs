//! The MVCC garbage collection task: advances the safe point of the ranges that this node leads, and removes
//! obsolete versions below the safe point from the local replicas. It skips ranges that are frozen for a
//! merge, and pauses while disk space is tight.
//!
//! A range's *safe point* is the timestamp below which its history may be gone. The task advances it at most
//! to one *retention period* before the present, which the cluster's timeline measures.
//!
//! Versions that an open transaction on any node may read are kept, up to [`HELD_MS_MAX`] beyond the retention: before it advances a
//! safe point, a pass asks the other nodes for their oldest read timestamp. Unresponsive nodes are ignored;
//! if one of their transactions needs removed history, its read fails.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;

use crate::cluster::{Call, CallAnswer, NOTIFICATION_RETENTION_MS};
use crate::error::Error;
use crate::events::EventKind;
use crate::fault::Fault;
use crate::keys::{self, Span};
use crate::mvcc;
use crate::oracle::SKEW_MAX_MS;
use crate::range::{Body, CLOSED_AGE_MAX_MS, RangeState, Replica, into_error};
use crate::store::Store;
use crate::timestamp::Timestamp;

/// Entries scanned per step, during which applies may be blocked.
const STEP_ENTRIES: usize = 512;

/// A range under continuous writes is scanned this many times per retention period. A scan reads all of the
/// range's history, but finds only the versions that the safe point has passed since the previous scan.
const SCANS_PER_RETENTION: u32 = 16;

/// How far open transactions can hold back a safe point.
const HELD_MS_MAX: u64 = 7 * 24 * 3_600_000;
/// A transaction that is open for this long is reported.
const REPORTED_AFTER: Duration = Duration::from_secs(24 * 3_600);

/// A span within a range, and the timestamp below which its history is not needed.
type Part = (Span, Timestamp);

/// The reason for a pass over a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PassReason {
    /// The range has changed since the last pass. Another pass follows.
    Changed,
    /// The versions that the last changes replaced have expired. This may be the last pass.
    Expired,
}

/// The garbage collection state of a range.
#[derive(Debug, Default)]
struct GcState {
    /// The replica's count of applied batches and installed snapshots at the last pass.
    applied_batches: u64,
    /// When the range was first found quiescent with changes since that pass.
    quiescent_since: Option<Duration>,
    /// When a pass last found changes. One retention period later the versions that they replaced have
    /// expired: another pass is due, and this is cleared.
    changed_at: Option<Duration>,
    /// The safe point of the last complete scan.
    scanned_safe_point: Option<Timestamp>,
    /// Whether the last pass failed and no other is sure to follow it.
    must_repeat: bool,
}

impl GcState {
    /// Why a pass is due, if there may be garbage. A quiescent range is woken only when its changes are older
    /// than `retention`.
    fn due_pass(
        &mut self,
        applied_batches: u64,
        is_quiescent: bool,
        now: Duration,
        retention: Duration,
    ) -> Option<PassReason> {
        let has_expired = |at: Duration| now.saturating_sub(at) >= retention;
        let changed = applied_batches != self.applied_batches;
        if self.must_repeat && !changed {
            return Some(PassReason::Expired);
        }
        if changed && is_quiescent {
            let since = *self.quiescent_since.get_or_insert(now);
            return has_expired(since).then_some(PassReason::Expired);
        }
        self.quiescent_since = None;
        if changed {
            self.changed_at = Some(now);
            return Some(PassReason::Changed);
        }
        let expired = self.changed_at.take_if(|at| has_expired(*at));
        expired.map(|_| PassReason::Expired)
    }

    /// Whether a pass that has brought the range to `safe_point` scans its history.
    fn needs_scan(&self, reason: PassReason, safe_point: Timestamp, retention: Duration) -> bool {
        let (PassReason::Changed, Some(scanned)) = (reason, self.scanned_safe_point) else {
            return true;
        };
        let advance = Duration::from_millis(safe_point.millis().saturating_sub(scanned.millis()));
        advance >= retention / SCANS_PER_RETENTION
    }

    /// Records the end of a pass. A failed [`PassReason::Expired`] pass is repeated; a failed
    /// [`PassReason::Changed`] pass has a successor anyway.
    fn end_pass(&mut self, reason: PassReason, has_failed: bool, applied_batches: u64) {
        self.must_repeat = has_failed && reason == PassReason::Expired;
        self.applied_batches = applied_batches;
        self.quiescent_since = None;
    }
}

/// The oldest open transaction of a node.
#[derive(Debug, Default)]
struct OldestTxn {
    at: Option<Timestamp>,
    /// When it became the oldest; `None` once it is reported.
    since: Option<Duration>,
}

impl OldestTxn {
    /// Returns true once for a transaction that has been the oldest for [`REPORTED_AFTER`].
    fn is_due(&mut self, at: Option<Timestamp>, now: Duration) -> bool {
        if std::mem::replace(&mut self.at, at) != at {
            self.since = at.map(|_| now);
        }
        let is_old = |since: &mut Duration| now.saturating_sub(*since) >= REPORTED_AFTER;
        self.since.take_if(is_old).is_some()
    }
}

/// Runs garbage collection passes until the node is dropped.
pub(super) async fn collect_garbage(store: Weak<Store>) {
    let mut gc_state: BTreeMap<u64, GcState> = BTreeMap::new();
    let mut oldest_txn = OldestTxn::default();
    loop {
        let Some(strong) = store.upgrade() else {
            return;
        };
        let every = Duration::from_millis(strong.router.config.gc_interval_ms.max(1));
        let runtime = strong.runtime.clone();
        drop(strong);
        runtime.sleep(every).await;
        let Some(strong) = store.upgrade() else {
            return;
        };
        strong.report_old_transaction(&mut oldest_txn);
        // Removal writes tombstones before it frees any space.
        if strong.disk_budget.is_tight() {
            continue;
        }
        let replicas = strong.router.replicas();
        let mut oldest_remote_read = None;
        let local_ranges: BTreeSet<u64> = replicas
            .iter()
            .map(|replica| replica.state().range)
            .collect();
        gc_state.retain(|range, _| local_ranges.contains(range));
        for replica in replicas {
            let retention = strong
                .metadata
                .retention_ms(&replica.state().descriptor().span);
            let retention = Duration::from_millis(retention);
            let gc_state = gc_state.entry(replica.state().range).or_default();
            let applied_batches = || replica.state().applied_batches.load(Ordering::Acquire);
            let (is_quiescent, now) = (replica.group().is_quiescent(), strong.runtime.monotonic());
            let Some(reason) = gc_state.due_pass(applied_batches(), is_quiescent, now, retention)
            else {
                continue;
            };
            // A follower does not advance the safe point, so it need not ask other nodes.
            let oldest_remote_read = match oldest_remote_read {
                Some(known) => known,
                None if !replica.is_presumed_leader() => Timestamp::ZERO,
                None => *oldest_remote_read.insert(strong.oldest_read_elsewhere().await),
            };
            let pass = async {
                strong
                    .advance_safe_point(&replica, oldest_remote_read)
                    .await?;
                let safe_point = replica.state().safe_point();
                if gc_state.needs_scan(reason, safe_point, retention) {
                    strong.remove_garbage(&replica, None).await?;
                    gc_state.scanned_safe_point = Some(safe_point);
                }
                strong
                    .remove_old_notifications(&replica, strong.router.config.retention_ms)
                    .await
            };
            let outcome = pass.await;
            if let Err(error) = &outcome {
                tracing::debug!(%error, "garbage collection postponed");
            }
            // Read again: advancing the safe point applies a batch too.
            gc_state.end_pass(reason, outcome.is_err(), applied_batches());
        }
    }
}

impl Store {
    fn report_old_transaction(&self, oldest: &mut OldestTxn) {
        if oldest.is_due(self.txn_context.active.oldest(), self.runtime.monotonic()) {
            let message = "a transaction has been open for a day, and keeps old versions on all nodes; \
                           see xact_start in pg_stat_activity";
            self.router.record_event(EventKind::OldTransaction, message);
        }
    }

    /// The oldest timestamp that a transaction of another node reads at, or [`Timestamp::MAX`].
    pub(crate) async fn oldest_read_elsewhere(&self) -> Timestamp {
        let view = self.router.view();
        let others = view.nodes.iter().filter(|node| node.alive);
        // `row` is the node's record in the cluster metadata.
        let others = others.map(|node| node.row.node_store.node);
        let requests = others
            .filter(|node| *node != self.router.id())
            .map(|node| self.router.try_call_node(node, Call::OldestRead));
        let mut oldest = Timestamp::MAX;
        for answer in futures::future::join_all(requests).await {
            if let Some(CallAnswer::OldestRead(Some(node_oldest))) = answer {
                oldest = oldest.min(node_oldest);
            }
        }
        oldest
    }

    /// Advances a range's safe point, at most to `oldest_remote_read`, if this node leads it, and removes
    /// the garbage below the safe point. Returns the number of removed entries.
    pub(crate) async fn collect(
        &self,
        replica: &Replica,
        oldest_remote_read: Timestamp,
    ) -> Result<usize, Error> {
        self.advance_safe_point(replica, oldest_remote_read).await?;
        self.remove_garbage(replica, None).await
    }

    async fn advance_safe_point(
        &self,
        replica: &Replica,
        oldest_remote_read: Timestamp,
    ) -> Result<(), Error> {
        if replica.is_presumed_leader() && !replica.state().is_frozen() {
            // In this order: a transaction that begins between the two lines has a timestamp above `now`.
            let now = self.router.timestamps.now().await?;
            let oldest = self.txn_context.active.oldest();
            let retention_ms = self
                .metadata
                .retention_ms(&replica.state().descriptor().span);
            // Invariant: the safe point passes no active read timestamp within the limit.
            let limit = self
                .oracle
                .aged(now, retention_ms.saturating_add(HELD_MS_MAX));
            let oldest = oldest.unwrap_or(now).min(oldest_remote_read);
            // The stale reads of a transaction lie before its start. Only tests have a retention that this exceeds.
            let oldest = match retention_ms > CLOSED_AGE_MAX_MS && self.router.has_peers() {
                true => {
                    Timestamp::from_millis(oldest.millis().saturating_sub(CLOSED_AGE_MAX_MS + 1))
                }
                false => oldest,
            };
            let oldest = oldest.max(limit);
            let safe_point = self.oracle.aged(now, retention_ms).min(oldest);
            if safe_point > replica.state().safe_point() {
                let proposed = replica.propose(Body::SafePoint(safe_point)).await;
                proposed.map_err(into_error)?;
            }
        }
        Ok(())
    }

    /// Removes replaced notifications earlier than the other history of their range. Only watches read them.
    pub(crate) async fn remove_old_notifications(
        &self,
        replica: &Replica,
        retention_ms: u64,
    ) -> Result<(), Error> {
        let lead_ms = retention_ms.saturating_sub(NOTIFICATION_RETENTION_MS);
        let (state, span) = (replica.state(), keys::notification_span());
        let safe_ms = state.safe_point().millis();
        if lead_ms > 0 && safe_ms > 0 && state.descriptor().span.contains(&span.start) {
            // No rule covers the span, so its safe point is at least the default retention behind the present.
            // Its timestamps are closer than that if a confirmed jump of the clocks has used up their lead.
            let age_ms = self.router.config.retention_ms.saturating_sub(lead_ms);
            let aged_ms = self.oracle.aged(Timestamp::MAX, age_ms).millis();
            let expired_ms = (safe_ms + lead_ms).min(aged_ms + SKEW_MAX_MS.unsigned_abs());
            let expired = Timestamp::from_millis(expired_ms);
            self.remove_garbage(replica, Some((span, expired))).await?;
        }
        Ok(())
    }

    /// Scans a replica's history, or only a part with its own safe point, and removes the garbage. Returns the
    /// number of removed entries.
    async fn remove_garbage(&self, replica: &Replica, part: Option<Part>) -> Result<usize, Error> {
        let mut from = None;
        let mut removed = 0;
        loop {
            let (state, part, start) = (Arc::clone(replica.state()), part.clone(), from.take());
            let step = self
                .runtime
                .blocking(move || step(&state, part.as_ref(), start))
                .await;
            let Some(step) = step else { return Ok(removed) };
            let (count, next) = step?;
            removed += count;
            if next.is_none() {
                return Ok(removed);
            }
            from = next;
        }
    }
}

/// Removes garbage among the next entries; returns the count and the resume key.
fn step(
    state: &RangeState,
    part: Option<&Part>,
    from: Option<Bytes>,
) -> Result<(usize, Option<Bytes>), Error> {
    // Scan without the lock first: most steps find nothing and need not block applies.
    let found = find_garbage(state, part, from.as_deref())?;
    if found.batch.is_empty() {
        return Ok((0, found.next));
    }
    // Invariant: only garbage found under the lock is removed.
    let _guard = state.write_mutex.lock();
    let found = find_garbage(state, part, from.as_deref())?;
    let removed = found.batch.len();
    if removed > 0 {
        state.engine.write(found.batch)?;
    }
    Ok((removed, found.next))
}

fn find_garbage(
    state: &RangeState,
    part: Option<&Part>,
    from: Option<&[u8]>,
) -> Result<mvcc::GcProgress, Error> {
    // A frozen range's rows may pass to another range by a merge at any moment.
    let descriptor = state.descriptor();
    if descriptor.frozen.is_some() {
        return Ok(mvcc::GcProgress::default());
    }
    let (span, safe_point) = part
        .cloned()
        .unwrap_or((descriptor.span, state.safe_point()));
    let bounds = (&*span.start, &*span.end);
    let safe_point = match state.planted.has(Fault::CollectsEarly) {
        true => Timestamp::MAX,
        false => safe_point,
    };
    mvcc::collect(&*state.engine, bounds, from, safe_point, STEP_ENTRIES)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);
    const RETENTION_MINUTES: u32 = 24 * 60;

    #[test]
    fn a_transaction_is_reported_once_after_a_day() {
        let mut oldest = OldestTxn::default();
        let at = |hour| {
            [
                None,
                None,
                Some(Timestamp(1)),
                Some(Timestamp(1)),
                Some(Timestamp(2)),
            ][hour as usize / 30]
        };
        let reported = (0..150_u32).filter(|hour| oldest.is_due(at(*hour), MINUTE * 60 * *hour));
        assert_eq!(Vec::from_iter(reported), [84, 144]);
    }

    /// Runs the task's decisions once a minute for three retention periods, over a range that is written
    /// until `last_write` and whose pass fails at `failure`. Returns the minutes of the complete scans.
    fn scan_minutes(last_write: u32, failure: Option<u32>) -> Vec<u32> {
        let (mut state, mut scans) = (GcState::default(), Vec::new());
        let retention = MINUTE * RETENTION_MINUTES;
        for minute in 1..=3 * RETENTION_MINUTES {
            let (batches, now) = (u64::from(minute.min(last_write)), MINUTE * minute);
            let Some(reason) = state.due_pass(batches, false, now, retention) else {
                continue;
            };
            let safe_point = Timestamp::from_millis(now.as_secs() * 1_000);
            let has_failed = failure == Some(minute);
            if !has_failed && state.needs_scan(reason, safe_point, retention) {
                state.scanned_safe_point = Some(safe_point);
                scans.push(minute);
            }
            state.end_pass(reason, has_failed, batches);
        }
        scans
    }

    #[test]
    fn a_written_range_is_scanned_at_intervals_and_when_its_last_write_expires() {
        assert_eq!(
            scan_minutes(200, None),
            [1, 91, 181, 200 + RETENTION_MINUTES]
        );
    }

    #[test]
    fn a_failed_scan_is_repeated() {
        let expiry = 100 + RETENTION_MINUTES;
        assert_eq!(scan_minutes(100, Some(91)), [1, 92, expiry]);
        assert_eq!(scan_minutes(100, Some(expiry)), [1, 91, expiry + 1]);
    }

    #[test]
    fn the_last_pass_scans_although_a_transaction_holds_the_safe_point_back() {
        let safe_point = Timestamp::from_millis(1_000);
        let state = GcState {
            scanned_safe_point: Some(safe_point),
            ..GcState::default()
        };
        assert!(!state.needs_scan(PassReason::Changed, safe_point, MINUTE));
        assert!(state.needs_scan(PassReason::Expired, safe_point, MINUTE));
    }
}
