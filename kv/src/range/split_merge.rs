//! Range splits and merges.
//!
//! [`crate::store`] merges a range into its left neighbour in three steps:
//!
//! 1. [`Replica::freeze`]: the right range stops serving reads and writes.
//! 2. All its members, which are on the same nodes as those of the left range, durably apply the freeze.
//! 3. [`Replica::merge_right`]: an entry of the left range takes over the keys. No rows move, since their keys
//!    contain no range id.
//!
//! The first entry that records a [`MergeOutcome`] at the left range's start key decides the merge. If a range
//! stays frozen for long, recovery queries that record and aborts the merge if there is none. A range is
//! unfrozen only after such an abort.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use pontoon_raft::{Leadership, LogPosition, Membership};
use serde::{Deserialize, Serialize};

use crate::concurrency::{LatchGuard, LatchRequest, ReadSpan};
use crate::error::Error;
use crate::fault::Fault;
use crate::keys::meta;
use crate::range::command::{AbortMerge, Body, Merge, Split};
use crate::range::descriptor::{Descriptor, Frozen};
use crate::range::machine::MERGED;
use crate::range::proposal::ProposalOutcome;
use crate::range::replica::{Refusal, Replica};
use crate::range::two_phase::Evaluated;
use crate::storage::Space;
use crate::timestamp::Timestamp;

/// Polling interval while waiting for new bounds to be applied.
const APPLY_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The key that every change of the bounds latches for writing. No row has it.
pub(super) const BOUNDS_LATCH: Bytes = Bytes::new();

/// A range that is frozen, as its leader describes it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FrozenRange {
    /// Its descriptor. Serialization drops the descriptor's `frozen`, hence the next field.
    pub bounds: Descriptor,
    /// The pending merge.
    pub frozen: Frozen,
    /// Its members: all voters, and fixed while it is frozen.
    pub membership: Membership,
    /// Below this, history may be gone.
    pub safe_point: Timestamp,
    /// Bytes of its rows, roughly.
    pub bytes: u64,
}

impl FrozenRange {
    /// The descriptor as its replicas store it.
    pub fn descriptor(&self) -> Descriptor {
        Descriptor {
            frozen: Some(self.frozen.clone()),
            ..self.bounds.clone()
        }
    }
}

/// The outcome of a merge.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum MergeOutcome {
    /// The range was merged into its left neighbour.
    Merged,
    /// The merge was aborted.
    MergeAborted,
}

fn unavailable(message: String) -> Refusal {
    Refusal::Error(Error::Unavailable { message })
}

impl Replica {
    /// Gives the keys from `key` on to the new range `child`, on every replica. Returns when that is applied
    /// here.
    ///
    /// Invariant: no write to the moved keys is in flight: the split latches the whole range from evaluation
    /// to apply.
    pub async fn split(&self, key: &Bytes, child: u64) -> Result<(), Refusal> {
        let (guard, leadership) = self.latch_range().await?;
        let before = self.state().descriptor();
        if !before.serves(key) || before.span.start == *key {
            return Err(Refusal::NotServed);
        }
        let split = Split {
            child,
            key: key.clone(),
        };
        let body = Body::Split(split);
        self.change_bounds(guard, leadership, body, before.generation)
            .await
    }

    /// Freezes the range for a merge into its left neighbour. Returns when that is applied here. Idempotent.
    ///
    /// Invariant: the membership of a frozen range is fixed: no change is in progress at the freeze, and none
    /// starts before the thaw.
    pub async fn freeze(&self, frozen: &Frozen) -> Result<FrozenRange, Refusal> {
        let range = self.state().range;
        let Ok(_guard) = self.state().reconfiguration_lock.try_lock() else {
            return Err(unavailable(format!("range {range} is being changed")));
        };
        if self.state().planted.has(Fault::SkipFreeze) {
            return Ok(self.frozen_range(frozen));
        }
        self.unlink().await;
        let (guard, leadership) = self.latch_range().await?;
        if !self.state().links.is_empty() {
            return Err(unavailable(format!("range {range} is linked to another")));
        }
        let before = self.state().descriptor();
        if before.frozen.as_ref() == Some(frozen) {
            return Ok(self.frozen_range(frozen));
        }
        self.steady_members()?;
        let body = Body::Freeze(frozen.clone());
        self.change_bounds(guard, leadership, body, before.generation)
            .await?;
        Ok(self.frozen_range(frozen))
    }

    fn frozen_range(&self, frozen: &Frozen) -> FrozenRange {
        let state = self.state();
        let (bytes, written) = (&state.bytes, &state.written);
        let relaxed = std::sync::atomic::Ordering::Relaxed;
        FrozenRange {
            bounds: state.descriptor(),
            frozen: frozen.clone(),
            membership: self.group().status().membership,
            safe_point: state.safe_point(),
            bytes: bytes.load(relaxed) + written.load(relaxed),
        }
    }

    /// The membership, if all members are voters and no change is in progress.
    pub fn steady_members(&self) -> Result<Membership, Refusal> {
        let status = self.group().status();
        let members = status.membership;
        let settled = status.membership_committed && members.configs.len() == 1;
        if settled && members.learners().is_empty() {
            Ok(members)
        } else {
            let range = self.state().range;
            let message = format!("the members of range {range} are being changed");
            Err(unavailable(message))
        }
    }

    /// Unfreezes the range if it is frozen at `generation`. The merge must have been aborted.
    pub async fn unfreeze(&self, generation: u64) -> Result<(), Refusal> {
        if self.state().descriptor().generation > generation {
            return Ok(());
        }
        let (guard, leadership) = self.latch_range().await?;
        let before = self.state().descriptor();
        if before.generation != generation || before.frozen.is_none() {
            return Ok(());
        }
        self.change_bounds(guard, leadership, Body::Unfreeze, generation)
            .await
    }

    /// Merges the right neighbour `other` into this range, and returns when that is applied here. `other`
    /// must be durably frozen on the nodes of all members of this range. `membership` is the log position of
    /// the entry that set those members; the merge is rejected if they have changed since.
    pub async fn merge_right(
        &self,
        other: &FrozenRange,
        membership: LogPosition,
    ) -> Result<(), Refusal> {
        let right = other.descriptor();
        let (guard, leadership) = self.latch_range().await?;
        let before = self.state().descriptor();
        if before.frozen.is_some() || before.span.end != right.span.start {
            return Err(Refusal::NotServed);
        }
        let abort = AbortMerge {
            start: before.span.start.clone(),
            right: right.range,
            generation: right.generation,
        };
        if self.recorded_merge_outcome(&abort)?.is_some() {
            return Err(unavailable(format!(
                "range {} was not merged in time",
                right.range
            )));
        }
        let merge_right = Merge {
            right,
            safe_point: other.safe_point,
            bytes: other.bytes,
            membership,
        };
        let body = Body::Merge(merge_right);
        self.change_bounds(guard, leadership, body, before.generation)
            .await
    }

    /// The outcome of the merge attempt `attempt`. Aborts the merge if no outcome is recorded yet.
    pub async fn decide_merge(&self, attempt: &AbortMerge) -> Result<MergeOutcome, Refusal> {
        let keys: Arc<[Bytes]> = Arc::from([attempt.start.clone()]);
        let evaluate = || {
            self.check_serves_first_and_last(Some(&attempt.start), None)?;
            Ok(match self.recorded_merge_outcome(attempt)? {
                Some(merge_outcome) => Evaluated::Done(merge_outcome),
                None => {
                    let body = Body::AbortMerge(attempt.clone());
                    Evaluated::Replicate(body, Timestamp::MAX, MergeOutcome::MergeAborted)
                }
            })
        };
        self.under_latches(&keys, evaluate).await
    }

    fn recorded_merge_outcome(&self, attempt: &AbortMerge) -> Result<Option<MergeOutcome>, Error> {
        let key = meta::merge_outcome(&attempt.start, attempt.right, attempt.generation);
        let stored = self.state().engine.get(Space::Meta, &key)?;
        Ok(stored.map(|stored| {
            if stored == MERGED {
                MergeOutcome::Merged
            } else {
                MergeOutcome::MergeAborted
            }
        }))
    }

    /// Latches the whole range, waiting for writes in flight.
    ///
    /// Invariant: at most one change of the bounds is between evaluation and apply. The read latch on
    /// the span excludes writers only; [`BOUNDS_LATCH`] excludes other changes.
    async fn latch_range(&self) -> Result<(LatchGuard, Leadership), Refusal> {
        if self.leadership().is_none() {
            self.await_leadership().await?;
        }
        let span = self.state().descriptor().span;
        let latches_span = !self.state().planted.has(Fault::SkipBounds);
        let latches_bounds = latches_span && !self.state().planted.has(Fault::OverlapsSplits);
        let latches = LatchRequest {
            writes: Arc::from_iter(latches_bounds.then_some(BOUNDS_LATCH)),
            reads: Vec::from_iter(latches_span.then(|| ReadSpan::Range(span.clone()))),
        };
        let guard = self.latched(latches).await;
        let (Some(guard), Some(leadership)) = (guard, self.leadership()) else {
            return Err(self.leader_changed_error());
        };
        // A merge may have widened the range during the wait.
        if self.state().descriptor().span.end > span.end {
            return Err(Refusal::NotServed);
        }
        Ok((guard, leadership))
    }

    fn leader_changed_error(&self) -> Refusal {
        let range = self.state().range;
        unavailable(format!("range {range} has changed leader"))
    }

    /// Replicates a change of the descriptor (split, merge, freeze or unfreeze), and waits until it is
    /// applied here.
    async fn change_bounds(
        &self,
        guard: LatchGuard,
        leadership: Leadership,
        body: Body,
        old_generation: u64,
    ) -> Result<(), Refusal> {
        match self.propose_latched(guard, leadership, body).await? {
            ProposalOutcome::Done => {}
            ProposalOutcome::Refused => return Err(self.leader_changed_error()),
            ProposalOutcome::Unknown => return Err(Error::Ambiguous.into()),
        }
        let applied = async {
            while self.state().descriptor.read().generation == old_generation {
                self.runtime.sleep(APPLY_POLL_INTERVAL).await;
            }
        };
        // A stopped replica applies the change only when it is opened again, so the wait needs a limit.
        let applied = self.runtime.timeout(self.time_limit, applied).await;
        applied.ok_or(Refusal::Error(Error::Ambiguous))
    }
}
