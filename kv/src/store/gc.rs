//! The MVCC garbage collection task: advances the safe point of the ranges that this node leads, and removes
//! obsolete versions below the safe point from the local replicas. It skips ranges that are frozen for a
//! merge, and pauses while disk space is tight.
//!
//! Versions that an open transaction on any node may read are kept, however old it is: before it advances a
//! safe point, a pass asks the other nodes for their oldest read timestamp. Unresponsive nodes are ignored;
//! if one of their transactions needs removed history, its read fails.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;

use crate::cluster::{Answer, Call};
use crate::error::Error;
use crate::fault::Fault;
use crate::mvcc;
use crate::range::{Body, RangeState, Replica, into_error};
use crate::store::Store;
use crate::timestamp::Timestamp;

/// Entries scanned per step, during which applies may be blocked.
const STEP_ENTRIES: usize = 512;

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
}

impl GcState {
    /// Whether there may be garbage. A quiescent range is woken only when its changes are older
    /// than `retention`.
    fn is_due(&mut self, replica: &Replica, now: Duration, retention: Duration) -> bool {
        let changed =
            replica.state().applied_batches.load(Ordering::Acquire) != self.applied_batches;
        if changed && replica.group().is_quiescent() {
            return now.saturating_sub(*self.quiescent_since.get_or_insert(now)) >= retention;
        }
        self.quiescent_since = None;
        if changed {
            self.changed_at = Some(now);
            return true;
        }
        let expired = self
            .changed_at
            .take_if(|at| now.saturating_sub(*at) >= retention);
        expired.is_some()
    }
}

/// Runs garbage collection passes until the node is dropped.
pub(super) async fn collect_garbage(store: Weak<Store>) {
    let mut gc_state: BTreeMap<u64, GcState> = BTreeMap::new();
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
            if !gc_state.is_due(&replica, strong.runtime.monotonic(), retention) {
                continue;
            }
            // A follower does not advance the safe point, so it need not ask other nodes.
            let oldest_remote_read = match oldest_remote_read {
                Some(known) => known,
                None if !replica.leads() => Timestamp::ZERO,
                None => *oldest_remote_read.insert(strong.oldest_read_elsewhere().await),
            };
            if let Err(error) = strong.collect(&replica, oldest_remote_read).await {
                tracing::debug!(%error, "garbage collection postponed");
            }
            // Advancing the safe point counts as a change too.
            gc_state.applied_batches = replica.state().applied_batches.load(Ordering::Acquire);
            gc_state.quiescent_since = None;
        }
    }
}

impl Store {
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
            if let Some(Answer::OldestRead(Some(node_oldest))) = answer {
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
        if replica.leads() && !replica.state().is_frozen() {
            // In this order: a transaction that begins between the two lines has a timestamp above `now`.
            let now = self.router.timestamps.now().await?;
            let oldest = self.gateway.active.oldest();
            let retention_ms = self
                .metadata
                .retention_ms(&replica.state().descriptor().span);
            let retained_from_ms = now.millis().saturating_sub(retention_ms);
            // Invariant: the safe point never passes an active read timestamp.
            let oldest = oldest.unwrap_or(now).min(oldest_remote_read);
            let safe_point = Timestamp::from_millis(retained_from_ms).min(oldest);
            if safe_point > replica.state().safe_point() {
                let proposed = replica.propose(Body::SafePoint(safe_point)).await;
                proposed.map_err(into_error)?;
            }
        }
        let mut from = None;
        let mut removed = 0;
        loop {
            let (state, start) = (Arc::clone(replica.state()), from.take());
            let step = self.runtime.blocking(move || step(&state, start)).await;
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
fn step(state: &RangeState, from: Option<Bytes>) -> Result<(usize, Option<Bytes>), Error> {
    // Scan without the lock first: most steps find nothing and need not block applies.
    let found = find_garbage(state, from.as_deref())?;
    if found.batch.is_empty() {
        return Ok((0, found.next));
    }
    // Invariant: only garbage found under the lock is removed.
    let _guard = state.write_mutex.lock();
    let found = find_garbage(state, from.as_deref())?;
    let removed = found.batch.len();
    if removed > 0 {
        state.engine.write(found.batch)?;
    }
    Ok((removed, found.next))
}

fn find_garbage(state: &RangeState, from: Option<&[u8]>) -> Result<mvcc::GcProgress, Error> {
    // A frozen range's rows may pass to another range by a merge at any moment.
    let descriptor = state.descriptor();
    if descriptor.frozen.is_some() {
        return Ok(mvcc::GcProgress::default());
    }
    let span = descriptor.span;
    let bounds = (&*span.start, &*span.end);
    let safe_point = state.safe_point();
    let safe_point = match state.planted.has(Fault::CollectsEarly) {
        true => Timestamp::MAX,
        false => safe_point,
    };
    mvcc::collect(&*state.engine, bounds, from, safe_point, STEP_ENTRIES)
}
