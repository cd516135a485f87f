//! The leader's side of a commit that validates reads in several ranges under the latches of its writes.
//!
//! ```text
//!  latch the writes, range by range --> timestamp c --> validate the reads below c --> propose in all ranges
//! ```
//!
//! Ranges that are [linked](crate::range::link) need a proposal only in the first, unless other nodes lead further
//! writes of the commit.
//!
//! Invariant: every intent or version is proposed after a validation up to its timestamp, and its key is latched
//! from before that timestamp is taken.
//! Invariant: no cycle of waits. Latches are taken in key order, and block no reader until the request has all. It then
//! waits only for the oracle and for commits below c.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all, try_join};
use futures::{FutureExt, TryFutureExt};

use crate::error::Error;
use crate::fault::{Fault, PLANTED_STALL};
use crate::range::{
    CommitTime, DecidedBy, LatchedPrewrite, LinkCheck, PrewriteRequest, ReadEntry, Refusal,
};
use crate::requests::{CommitReceipt, JointPrewrite, LockedRanges, OtherRanges};
use crate::routing::Router;
use crate::timestamp::Timestamp;

/// How long latches wait for a validation. Two phases then hold up no split, and no other writer of the range.
const VALIDATION_TIMEOUT: Duration = Duration::from_secs(1);

impl Router {
    async fn commit_under_latches(&self, joint: &JointPrewrite) -> Result<CommitReceipt, Refusal> {
        let keys = joint.writes.keys().chain(&joint.elsewhere);
        let by = DecidedBy::all_intents(keys, &joint.primary, joint.catalog_at);
        let request = |writes| PrewriteRequest {
            start: joint.start,
            primary: joint.primary.clone(),
            writes,
            by: by.clone(),
        };
        let parts = self.group_by_range(&joint.writes)?.into_iter();
        let parts = Vec::from_iter(parts.map(|part| (part.route, request(part.writes))));
        let mut replicas = Vec::with_capacity(parts.len());
        for (route, _) in &parts {
            // Before any latch, since a quiescent range has to confirm its leadership.
            let leader = self.local_leader(route, &self.deadline()).await?;
            replicas.push(leader.ok_or(Refusal::NeedsTwoPhases)?);
        }
        let mut latched = Vec::with_capacity(parts.len());
        for (replica, (_, request)) in replicas.into_iter().zip(&parts) {
            latched.push(replica.latch_prewrite(request).await?);
        }
        if !self.planted.has(Fault::AdmitsLateReaders) {
            latched.iter().for_each(LatchedPrewrite::block_readers);
        }
        let check = match joint.elsewhere.is_empty() {
            true => LatchedPrewrite::check_links(&mut latched, &*self.timestamps)?,
            false => LinkCheck::NeedsIntents,
        };
        let (timestamp, has_intents) = match check {
            LinkCheck::Committed(at) => (at, true),
            LinkCheck::NeedsIntents => (self.write_intents(latched, joint).await?, true),
            LinkCheck::Linked(links) => {
                let time = self.time_linked_commit(&latched, joint).await?;
                let committed = LatchedPrewrite::commit_linked(latched, links, time);
                (committed.await?, false)
            }
        };
        Ok(CommitReceipt {
            timestamp,
            unlocked: Vec::new(),
            has_intents,
        })
    }

    /// Validates the reads of a linked commit. Without any, its batch takes the timestamp.
    async fn time_linked_commit(
        &self,
        latched: &[LatchedPrewrite<'_>],
        joint: &JointPrewrite,
    ) -> Result<CommitTime, Refusal> {
        if joint.reads.is_empty() {
            // The row of a deferred lock is written or validated, so these are all written.
            let checked = self.check_locks(joint.locks.deferred.as_ref());
            let checked = self.runtime.timeout(VALIDATION_TIMEOUT, checked).await;
            checked.ok_or(Refusal::NeedsTwoPhases)??;
            return Ok(CommitTime::Batched {
                timestamps: Arc::clone(&self.timestamps),
                catalog_at: joint.catalog_at,
            });
        }
        let reading = self.timestamps.next_reading().await?;
        if (joint.catalog_at).is_some_and(|at| !reading.catalog_unchanged_since(at)) {
            return Err(Refusal::CatalogChange);
        }
        latched.iter().for_each(|part| part.set_commit(reading.at));
        self.validate_for((&joint.reads, &joint.locks), joint.start, reading.at)
            .await?;
        Ok(CommitTime::At(reading.at))
    }

    async fn write_intents(
        &self,
        mut latched: Vec<LatchedPrewrite<'_>>,
        joint: &JointPrewrite,
    ) -> Result<Timestamp, Refusal> {
        let reading = self.timestamps.next_reading().await?;
        if self.planted.has(Fault::AdmitsLateReaders) {
            self.runtime.sleep(PLANTED_STALL).await;
        }
        let mut commit = Timestamp::ZERO;
        for part in &mut latched {
            commit = commit.max(part.evaluate(reading)?);
        }
        self.validate_for((&joint.reads, &joint.locks), joint.start, reading.at)
            .await?;
        let proposed = join_all(latched.into_iter().map(LatchedPrewrite::propose)).await;
        match proposed
            .iter()
            .all(|is_written| matches!(is_written, Ok(true)))
        {
            true => Ok(commit),
            false => Err(Error::Ambiguous.into()),
        }
    }
}

/// Two phases can wait for ranges that move.
fn or_two_phases(refusal: Refusal) -> Refusal {
    match refusal {
        Refusal::NotServed | Refusal::NotLeader(_) => Refusal::NeedsTwoPhases,
        other => other,
    }
}

impl OtherRanges for Router {
    fn validate_for<'a>(
        &'a self,
        (reads, locks): (&'a [ReadEntry], &'a LockedRanges),
        own: Timestamp,
        commit: Timestamp,
    ) -> BoxFuture<'a, Result<(), Refusal>> {
        Box::pin(async move {
            if self.planted.has(Fault::SkipsOutsideReads) {
                return Ok(());
            }
            // No other commit has this timestamp, and the caller's own latches must not block it.
            let upto = Timestamp(commit.0.saturating_sub(1));
            let (mut left, deadline) = (reads.to_vec(), self.deadline());
            let validated = self.try_validate(&mut left, own, upto, &deadline);
            let validated = try_join(validated, self.check_locks(locks.deferred.as_ref()));
            let validated = validated.map_ok(drop);
            let validated = self.runtime.timeout(VALIDATION_TIMEOUT, validated).await;
            validated
                .unwrap_or(Err(Refusal::NeedsTwoPhases))
                .map_err(or_two_phases)
        })
    }

    fn prewrite_jointly<'a>(
        &'a self,
        request: &'a JointPrewrite,
    ) -> BoxFuture<'a, Result<CommitReceipt, Refusal>> {
        let prewritten = self.commit_under_latches(request);
        prewritten.map(|done| done.map_err(or_two_phases)).boxed()
    }

    fn release(&self, locks: &LockedRanges) -> Vec<u64> {
        let release = |range: &u64| {
            self.ranges
                .of(*range)?
                .row_locks()?
                .release_remote(locks.holder);
            Some(*range)
        };
        locks.ranges.iter().filter_map(release).collect()
    }
}
