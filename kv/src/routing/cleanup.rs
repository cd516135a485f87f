//! [`CleanupLanes`]: the work after small commits with intents, in one request for many transactions.
//!
//! ```text
//!  record the commit --> resolve the intents in each range --> remove the record
//! ```
//!
//! Each range has a *lane* with one request in flight, and the steps that gather meanwhile share the next. A removal is
//! not urgent, so removals have a lane of their own, which waits for more.
//!
//! Invariant: a step begins after the previous one of its transaction has succeeded. Each is idempotent, so after any
//! failure the transaction's own [`Router::clean_up`] begins again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::cluster::Feature;
use crate::fault::Fault;
use crate::mvcc::Outcome;
use crate::requests::{CleanUp, CleanupStep, Decide, RemoveRecord, ResolveIntents};
use crate::routing::{Route, Router};

/// The most steps of a request.
const STEPS_MAX: usize = 256;
/// How long a request may take.
const TIMEOUT: Duration = Duration::from_secs(1);
/// How long removals gather.
const REMOVAL_DELAY: Duration = Duration::from_millis(50);

/// A range, and whether the lane is for removals.
type LaneId = (u64, bool);
/// A step, and where to report whether it has succeeded.
type WaitingStep = (CleanupStep, oneshot::Sender<bool>);

/// The waiting steps of each lane that a task serves.
#[derive(Default)]
pub(crate) struct CleanupLanes(Mutex<BTreeMap<LaneId, Vec<WaitingStep>>>);

impl CleanupLanes {
    /// Whether the lane is new, and needs a task.
    fn add(&self, lane: LaneId, step: WaitingStep) -> bool {
        let mut lanes = self.0.lock();
        let is_new = !lanes.contains_key(&lane);
        lanes.entry(lane).or_default().push(step);
        is_new
    }

    /// Whether a lane waits for more steps. One with a full request does not, or its queue would grow under load.
    fn gathers(&self, lane @ (_, is_of_removals): LaneId) -> bool {
        is_of_removals && self.0.lock().get(&lane).map_or(0, Vec::len) < STEPS_MAX
    }

    /// The steps of the next request. Without any, the lane ends.
    fn take(&self, lane: LaneId) -> Option<Vec<WaitingStep>> {
        let mut lanes = self.0.lock();
        let waiting = lanes.get_mut(&lane)?;
        if waiting.is_empty() {
            lanes.remove(&lane);
            return None;
        }
        Some(waiting.drain(..waiting.len().min(STEPS_MAX)).collect())
    }
}

impl Router {
    /// Cleans up after a small commit, together with others; false if something may be left. `decision` is sent unless
    /// the commit `is_recorded`.
    pub(crate) async fn clean_up_in_lanes(
        self: &Arc<Self>,
        decision: Decide,
        is_recorded: bool,
    ) -> bool {
        let version = self.view_cache.cluster_version();
        if !self.has_peers() || !version.supports(Feature::CleanupBatches) {
            return false;
        }
        let (primary, start) = (decision.primary.clone(), decision.start);
        let mut resolutions = Vec::from_iter(decision.spans.iter().map(|span| ResolveIntents {
            primary: primary.clone(),
            start,
            ending: Outcome::Committed(decision.commit),
            span: span.clone(),
            entries: ResolveIntents::ENTRIES_MAX,
        }));
        if !is_recorded && !self.run_step(CleanupStep::Record(decision)).await {
            return false;
        }
        if self.planted.has(Fault::ForgetsUnresolved) {
            resolutions.pop();
        }
        let resolve = |request| self.run_step(CleanupStep::Resolve(request));
        let resolved = join_all(resolutions.into_iter().map(resolve)).await;
        let removal = CleanupStep::Remove(RemoveRecord { primary, start });
        resolved.into_iter().all(|is_done| is_done) && self.run_step(removal).await
    }

    async fn run_step(self: &Arc<Self>, step: CleanupStep) -> bool {
        let Ok(route) = self.route(step.first_key()) else {
            return false;
        };
        let lane = (route.range(), matches!(step, CleanupStep::Remove(_)));
        let (done, is_done) = oneshot::channel();
        if self.cleanup_lanes.add(lane, (step, done)) {
            self.runtime.spawn(Arc::clone(self).serve_lane(lane));
        }
        is_done.await.unwrap_or(false)
    }

    async fn serve_lane(self: Arc<Self>, lane @ (range, _): LaneId) {
        loop {
            if self.cleanup_lanes.gathers(lane) {
                self.runtime.sleep(REMOVAL_DELAY).await;
            }
            let Some(waiting) = self.cleanup_lanes.take(lane) else {
                return;
            };
            let (steps, waiters): (Vec<_>, Vec<_>) = waiting.into_iter().unzip();
            let route = steps.first().map(|step| self.route(step.first_key()));
            let is_of_lane = |route: &Route| route.range() == range;
            let Some(route) = route.and_then(Result::ok).filter(is_of_lane) else {
                continue;
            };
            let done = self.send_once(&route, CleanUp(steps), TIMEOUT).await;
            for (waiter, is_done) in waiters.into_iter().zip(done.unwrap_or_default()) {
                // The node may be stopping.
                let _ = waiter.send(is_done);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::timestamp::Timestamp;

    #[test]
    fn a_backlog_of_removals_is_served_without_a_delay() {
        let (lanes, lane) = (CleanupLanes::default(), (2, true));
        for count in 0..=2 * STEPS_MAX {
            let (primary, start) = ("key".into(), Timestamp::ZERO);
            let step = CleanupStep::Remove(RemoveRecord { primary, start });
            assert_eq!(lanes.add(lane, (step, oneshot::channel().0)), count == 0);
        }
        let next = || Some((lanes.gathers(lane), lanes.take(lane)?.len()));
        let requests = Vec::from_iter(std::iter::from_fn(next));
        assert_eq!(
            requests,
            [(false, STEPS_MAX), (false, STEPS_MAX), (true, 1)]
        );
        assert!(lanes.0.lock().is_empty());
    }
}
