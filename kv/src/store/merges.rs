//! Range merges: the right range is *frozen* (it stops serving requests), then merged into its left
//! neighbour ([`crate::range`]).
//!
//! The leader of the left range drives the merge. If it fails or dies midway, the frozen range asks the
//! left range for the outcome, and resumes serving if the merge was aborted. A replica that has missed the
//! merge of its range is closed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::join_all;
use pontoon_raft::{LogPosition, Membership, NodeId};

use crate::cluster::{Call, CallAnswer, Recipient};
use crate::error::Error;
use crate::fault::Fault;
use crate::keys;
use crate::range::{
    AbortMerge, Descriptor, Frozen, FrozenRange, MergeOutcome, Refusal, Replica, SYSTEM_RANGE,
    into_error,
};
use crate::requests::{DecideMerge, Freeze, Unfreeze};
use crate::routing::Route;
use crate::store::Store;

/// Timeout for each member to freeze its replica durably, or to answer whether a range was merged.
const FREEZE_TIMEOUT: Duration = Duration::from_secs(2);
/// The poll interval while waiting for the local replica to freeze.
const POLL_DELAY: Duration = Duration::from_millis(2);
/// The interval between checks for ranges that stay frozen or leaderless.
const INTERVAL: Duration = Duration::from_millis(500);
/// The leader of a range that is frozen for this long queries the outcome of the merge.
const LEADER_QUERY_DELAY: Duration = Duration::from_secs(1);
/// The same delay for the other replicas, since the range may have no leader.
const FOLLOWER_QUERY_DELAY: Duration = Duration::from_secs(4);
/// A replica that is leaderless for this long asks whether its range was merged away.
const LEADERLESS_QUERY_DELAY: Duration = Duration::from_secs(10);

fn refuse(message: impl Into<String>) -> Refusal {
    Refusal::Error(Error::Unavailable {
        message: message.into(),
    })
}

/// The merge attempt of a frozen range, identified by the command that would abort it.
fn attempt(descriptor: &Descriptor) -> Option<AbortMerge> {
    descriptor.frozen.as_ref().map(|frozen| AbortMerge {
        start: frozen.start.clone(),
        right: descriptor.range,
        generation: descriptor.generation,
    })
}

fn nodes(membership: &Membership) -> BTreeSet<NodeId> {
    let stores = membership.members.values();
    stores.map(|node_store| node_store.node).collect()
}

impl Store {
    /// Merges the range `right` into `left`, which this node leads. `only_if` identifies the
    /// membership that the merge was planned for. The caller excludes other changes of `left`.
    pub(super) async fn merge_right(
        &self,
        left: &Replica,
        right: u64,
        only_if: Option<LogPosition>,
    ) -> Result<(), Refusal> {
        let members = left.steady_members()?;
        let span = left.state().descriptor().span;
        let position = members.position.filter(|position| {
            // A manual merge has no expected membership and accepts the current one.
            only_if.is_none_or(|only_if| only_if == *position)
        });
        let position = position.ok_or_else(|| refuse("the members of the range have changed"))?;
        let right_replica = self.router.ranges.of(right);
        let Some(right_replica) =
            right_replica.filter(|replica| replica.state().descriptor().span.start == span.end)
        else {
            return Err(refuse(format!(
                "range {right} is not its right neighbour, or has no replica on this node"
            )));
        };
        if left.state().range == SYSTEM_RANGE || span.end >= keys::user_span().end {
            return Err(refuse("the range cannot be merged"));
        }
        // Reported sizes may be stale, and are zero after a restart.
        let bytes = self
            .bytes_of(left)
            .await?
            .saturating_add(self.bytes_of(&right_replica).await?);
        if bytes > self.router.config.split_bytes / 2 {
            return Err(refuse(format!("{bytes} bytes exceed the range size limit")));
        }
        let frozen = Frozen {
            into: left.state().range,
            start: span.start,
        };
        let route = Route::Local(right_replica);
        // The freeze may take effect although its response is lost; the range then unfreezes itself.
        let frozen_range = self
            .router
            .send(&route, Freeze(frozen), &self.router.deadline())
            .await?;
        let result = self.merge_frozen(left, &frozen_range, &members, position);
        let result = result.await;
        if let (Err(_), Some(attempt)) = (&result, attempt(&frozen_range.descriptor())) {
            self.resolve_merge(&route, &attempt)
                .await
                .map_err(Refusal::Error)?;
        }
        result?;
        let left = left.state().range;
        tracing::debug!("range {right} is merged into range {left}");
        Ok(())
    }

    /// Waits until every replica of `right` is durably frozen, then proposes the merge. `members` is the
    /// membership of `left`, and `position` that of its log entry.
    async fn merge_frozen(
        &self,
        left: &Replica,
        right: &FrozenRange,
        members: &Membership,
        position: LogPosition,
    ) -> Result<(), Refusal> {
        let nodes_of_both = nodes(members);
        if nodes(&right.membership) != nodes_of_both {
            return Err(refuse("the replicas of the ranges are on different nodes"));
        }
        let await_frozen_on = |node| {
            let call = Call::AwaitFrozen(right.clone());
            let response = self.router.call_node(node, call);
            self.runtime.timeout(FREEZE_TIMEOUT, response)
        };
        let planted = &self.router.planted;
        let nodes_of_both =
            match planted.has(Fault::SkipFreezeWait) || planted.has(Fault::SkipFreeze) {
                true => BTreeSet::new(),
                false => nodes_of_both,
            };
        for response in join_all(nodes_of_both.into_iter().map(await_frozen_on)).await {
            response.unwrap_or_else(|| Err(refuse("a node timed out freezing the range")))?;
        }
        left.merge_right(right, position).await
    }

    /// Waits until a range is frozen here with the descriptor `wanted` and its left neighbour is
    /// initialized, and makes that durable.
    pub(crate) async fn await_frozen(&self, wanted: &Descriptor) -> Result<(), Refusal> {
        let Some(replica) = self.router.ranges.of(wanted.range) else {
            return Err(refuse(format!("range {} is not local", wanted.range)));
        };
        let has_left = || {
            let left = wanted
                .frozen
                .as_ref()
                .and_then(|freeze| self.router.ranges.of(freeze.into));
            left.is_some_and(|left| left.state().is_initialized())
        };
        let frozen = async {
            while replica.state().descriptor() != *wanted || !has_left() {
                self.runtime.sleep(POLL_DELAY).await;
            }
        };
        if self.runtime.timeout(FREEZE_TIMEOUT, frozen).await.is_none() {
            return Err(refuse(format!("range {} is behind", wanted.range)));
        }
        // A damaged replica may have frozen while it was being removed. From now on that is refused.
        drop(self.replica_mutex.lock().await);
        let current = self.router.ranges.of(wanted.range);
        if !current.is_some_and(|current| Arc::ptr_eq(&current, &replica)) {
            return Err(refuse(format!("range {} is not local", wanted.range)));
        }
        Ok(self.sync_engine().await?)
    }

    /// Asks the left range for the outcome of a merge, which aborts the merge if it is still undecided.
    async fn merge_outcome(&self, attempt: &AbortMerge) -> Result<MergeOutcome, Error> {
        let request = DecideMerge(attempt.clone());
        self.router.send_to_key(&attempt.start, request).await
    }

    /// Determines the outcome of a frozen range's merge, and unfreezes the range if the merge is
    /// aborted.
    async fn resolve_merge(
        &self,
        route: &Route,
        attempt: &AbortMerge,
    ) -> Result<MergeOutcome, Error> {
        let merge_outcome = self.merge_outcome(attempt).await?;
        if merge_outcome == MergeOutcome::MergeAborted {
            // Invariant: a range is unfrozen only after its merge was aborted.
            let (generation, deadline) = (attempt.generation, &self.router.deadline());
            let unfrozen = self
                .router
                .send(route, Unfreeze { generation }, deadline)
                .await;
            unfrozen.map_err(into_error)?;
        }
        Ok(merge_outcome)
    }

    /// Recovers a replica that has been frozen for too long.
    async fn check_frozen(
        &self,
        replica: &Arc<Replica>,
        descriptor: &Descriptor,
    ) -> Result<(), Error> {
        let (Some(attempt), Some(frozen)) = (attempt(descriptor), &descriptor.frozen) else {
            return Ok(());
        };
        if !replica.is_presumed_leader() {
            if self.merge_outcome(&attempt).await? == MergeOutcome::Merged
                && self.router.ranges.of(frozen.into).is_none()
            {
                // The local replica of the left range, which would have applied the merge, was removed.
                self.close_merged_elsewhere(descriptor.range).await?;
            }
            return Ok(());
        }
        let route = Route::Local(Arc::clone(replica));
        self.resolve_merge(&route, &attempt).await.map(|_| ())
    }

    /// Recovers a replica that has been leaderless for too long: asks the other members whether the
    /// range was merged away meanwhile.
    async fn check_leaderless(&self, replica: &Replica) -> Result<(), Error> {
        let (Some(peers), range) = (&self.router.peers, replica.state().range) else {
            return Ok(());
        };
        for node in nodes(&replica.group().status().membership) {
            if node == self.router.me.node_store.node {
                continue;
            }
            let response = peers.call(Recipient::Node(node), Call::IsMerged { range });
            let answer = self.runtime.timeout(FREEZE_TIMEOUT, response).await;
            if let Some(Ok(CallAnswer::Merged(true))) = answer {
                return self.close_merged_elsewhere(range).await;
            }
        }
        Ok(())
    }
}

/// By range id: the descriptor generation in which a condition (frozen, leaderless) was first seen, and
/// when.
#[derive(Default)]
struct FirstSeen(BTreeMap<u64, (u64, Duration)>);

impl FirstSeen {
    /// Returns how long the condition has held in the range's current generation.
    fn note(&mut self, descriptor: &Descriptor, now: Duration) -> Duration {
        let entry = self
            .0
            .entry(descriptor.range)
            .or_insert((descriptor.generation, now));
        if entry.0 != descriptor.generation {
            *entry = (descriptor.generation, now);
        }
        now.saturating_sub(entry.1)
    }

    fn forget(&mut self, range: u64) {
        self.0.remove(&range);
    }
}

/// Recovers from interrupted merges until the node is dropped.
pub(super) async fn resolve_frozen_ranges(store: Weak<Store>) {
    let (mut frozen, mut leaderless) = (FirstSeen::default(), FirstSeen::default());
    loop {
        let Some(strong) = store.upgrade() else {
            return;
        };
        let runtime = strong.runtime.clone();
        drop(strong);
        runtime.sleep(INTERVAL).await;
        let Some(strong) = store.upgrade() else {
            return;
        };
        let now = runtime.monotonic();
        for replica in strong.router.replicas() {
            let descriptor = replica.state().descriptor();
            let mut result = Ok(());
            if descriptor.frozen.is_some() {
                let time_limit = match replica.is_presumed_leader() {
                    true => LEADER_QUERY_DELAY,
                    false => FOLLOWER_QUERY_DELAY,
                };
                if frozen.note(&descriptor, now) >= time_limit {
                    result = strong.check_frozen(&replica, &descriptor).await;
                }
            } else {
                frozen.forget(descriptor.range);
            }
            let group = replica.group();
            if group.leader_hint().is_none() && !group.is_presumed_leader() && !group.is_quiescent()
            {
                if leaderless.note(&descriptor, now) >= LEADERLESS_QUERY_DELAY {
                    result = result.and(strong.check_leaderless(&replica).await);
                }
            } else {
                leaderless.forget(descriptor.range);
            }
            if let Err(error) = result {
                let range = descriptor.range;
                tracing::debug!(range, %error, "could not determine the range's status yet");
            }
        }
    }
}
