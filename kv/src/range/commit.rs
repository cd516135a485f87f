//! Commits within one range: evaluation under latches, and retries that take effect exactly once.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use pontoon_raft::Leadership;

use crate::concurrency::{LatchGuard, LatchRequest, ReadSpan};
use crate::error::Error;
use crate::fault::Fault;
use crate::keys;
use crate::mvcc::{self, Replaced};
use crate::oracle::TimestampSource;
use crate::range::command::Body;
use crate::range::evaluate::{self, Checked, CommitRequest};
use crate::range::link::Carriage;
use crate::range::locking::DeferredLocks;
use crate::range::proposal::ProposalOutcome;
use crate::range::queue::{
    CheckedCommit, CheckedWrites, CommitTime, QUEUED_BYTES_MAX, QueuedWork, commit_bytes,
};
use crate::range::replica::{ATTEMPTS_MAX, RETRY, Refusal, Replica};
use crate::timestamp::Timestamp;

/// Validates reads in other ranges for a commit at a timestamp. It must not wait for long.
pub(crate) type OutsideValidation<'a> =
    &'a (dyn Fn(Timestamp) -> BoxFuture<'a, Result<(), Refusal>> + Sync);

/// A commit whose writes lie in one range.
#[derive(Clone, Copy)]
pub(crate) struct RangeCommit<'a> {
    pub(crate) request: &'a CommitRequest,
    /// Locks in this range that have to be free.
    pub(crate) locks: Option<&'a DeferredLocks>,
    /// Checks what lies in other ranges.
    pub(crate) outside: Option<OutsideValidation<'a>>,
}

impl<'a> From<&'a CommitRequest> for RangeCommit<'a> {
    fn from(request: &'a CommitRequest) -> Self {
        Self {
            request,
            locks: None,
            outside: None,
        }
    }
}

/// The result of a commit attempt.
enum Attempt {
    Committed(Timestamp),
    /// No effect; retry.
    Again,
    /// The outcome is ambiguous.
    Unknown,
}

impl Attempt {
    fn of((outcome, commit): (ProposalOutcome, Timestamp)) -> Self {
        match outcome {
            ProposalOutcome::Done => Self::Committed(commit),
            ProposalOutcome::Refused => Self::Again,
            ProposalOutcome::Unknown => Self::Unknown,
        }
    }
}

impl Replica {
    /// Commits a transaction whose writes lie in this range, exactly once. So do the reads of its request.
    /// `is_retry` marks a request that may have committed.
    ///
    /// Durability: on `Ok` a quorum has the commit on disk. Until it is applied, its latches block readers of
    /// its writes. An unknown outcome is looked up in the next term, by the start timestamp in the versions;
    /// [`Error::Ambiguous`] if this replica cannot do so. [`Error::LowDiskSpace`] if the disk is too full: nothing
    /// was proposed. Cancellation: dropping the future leaves the outcome unknown.
    pub(crate) async fn commit(
        &self,
        commit: RangeCommit<'_>,
        is_retry: bool,
        timestamps: &Arc<dyn TimestampSource>,
    ) -> Result<Timestamp, Refusal> {
        let request = commit.request;
        // Admit only once, before proposing: a proposal must run to completion, and a retried request may
        // already have committed.
        if !is_retry {
            self.admit(&request.writes, request.bytes())?;
        }
        let keys: Arc<[Bytes]> = request.writes.keys().cloned().collect();
        self.state().load.note_commit(&keys);
        let mut may_have_committed = is_retry;
        for _ in 0..ATTEMPTS_MAX {
            let attempt = if may_have_committed {
                let again = self.attempt(commit, &keys, timestamps, true);
                let again = self.runtime.timeout(self.time_limit, again).boxed().await;
                again.unwrap_or(Err(Error::Ambiguous.into()))
            } else {
                self.attempt(commit, &keys, timestamps, false).boxed().await
            };
            match attempt {
                Ok(Attempt::Committed(at)) => return Ok(at),
                Ok(Attempt::Again) => self.runtime.sleep(RETRY).boxed().await,
                Ok(Attempt::Unknown) => may_have_committed = true,
                Err(
                    Refusal::Error(Error::Unavailable { .. } | Error::Storage { .. })
                    | Refusal::NotLeader(_),
                ) if may_have_committed => return Err(Error::Ambiguous.into()),
                Err(refusal) => return Err(refusal),
            }
        }
        if may_have_committed {
            return Err(Error::Ambiguous.into());
        }
        let message = format!("range {} changes leaders too often", self.state().range);
        Err(Error::Unavailable { message }.into())
    }

    /// One attempt of [`Self::commit`]. `keys` are the written keys; with `retry`, an earlier attempt may
    /// have committed.
    async fn attempt(
        &self,
        commit: RangeCommit<'_>,
        keys: &Arc<[Bytes]>,
        timestamps: &Arc<dyn TimestampSource>,
        retry: bool,
    ) -> Result<Attempt, Refusal> {
        let (request, outside) = (commit.request, commit.outside);
        if self.leadership().is_none() {
            self.await_leadership().await?;
        }
        let reads = request.reads.iter().map(|read| read.span.clone()).collect();
        let latches = LatchRequest {
            writes: Arc::clone(keys),
            reads,
        };
        let guard = self.latched(latches).await;
        // Check leadership under the latches: the state read below is from this term or later.
        let (Some(guard), Some(leadership)) = (guard, self.leadership()) else {
            return Ok(Attempt::Again);
        };
        guard.set_deletes(
            request
                .writes
                .iter()
                .filter(|(_, write)| write.value.is_none())
                .map(|(key, _)| key),
        );
        let moved = self
            .check_serves_first_and_last(keys.first(), keys.last())
            .is_err()
            || !request
                .reads
                .iter()
                .all(|read| self.state().serves_span(&read.span));
        if moved {
            // Only the range that now holds the keys knows the outcome of the earlier attempt.
            return Err(if retry {
                Error::Ambiguous.into()
            } else {
                Refusal::NotServed
            });
        }
        if retry && let Some(at) = self.committed(request)? {
            return Ok(Attempt::Committed(at));
        }
        // Below the safe point, the transaction's versions or conflicting ones may have been collected.
        if request.start < self.state().safe_point() {
            return Err(Refusal::Error(if retry {
                Error::Ambiguous
            } else {
                Error::HistoryGone {
                    safe_point: self.state().safe_point(),
                }
            }));
        }
        self.no_intent_on(request.start, keys.iter())?;
        let replaced = match evaluate::check_writes(self, request, &**timestamps)? {
            Checked::Free(replaced) => replaced,
            Checked::Committed(at) => return Ok(Attempt::Committed(at)),
        };
        self.check_unclaimed(keys.iter(), None)?;
        (commit.locks).map_or(Ok(()), |locks| self.check_unlocked(locks))?;
        let latched = (guard, leadership);
        let is_batched = outside.is_none()
            && request.writes.keys().all(|key| keys::is_within_limit(key))
            && self.queues_commands()
            && commit_bytes(&request.writes, &replaced) <= QUEUED_BYTES_MAX
            && !request.writes.contains_key(keys::CATALOG_VERSION);
        match is_batched {
            true => Box::pin(self.commit_in_batch(latched, request, replaced, timestamps)).await,
            false => {
                self.commit_alone(latched, (request, outside), replaced, &**timestamps)
                    .await
            }
        }
    }

    /// Validates the reads, and leaves the timestamp to the next batch.
    async fn commit_in_batch(
        &self,
        latched: (LatchGuard, Leadership),
        request: &CommitRequest,
        replaced: Vec<Replaced>,
        timestamps: &Arc<dyn TimestampSource>,
    ) -> Result<Attempt, Refusal> {
        self.validate_latched(request, Timestamp::MAX, &**timestamps)?;
        #[cfg(test)]
        self.delay_proposal().await;
        let (bytes, writes) = (
            commit_bytes(&request.writes, &replaced),
            Arc::clone(&request.writes),
        );
        let time = CommitTime::Batched {
            timestamps: Arc::clone(timestamps),
            catalog_at: request.catalog_at,
        };
        let checked = CheckedWrites { writes, replaced };
        if let Some(carriage) = Carriage::find([(self, latched.1)].into_iter(), request.bytes()) {
            let carried = carriage.commit((request.start, time), vec![(latched.0, checked)]);
            return carried.await.map(Attempt::of);
        }
        let commit = CheckedCommit {
            start: request.start,
            time,
            checked: Some(checked),
            linked: Vec::new(),
        };
        let queued = self.enqueue(latched, QueuedWork::Commit(commit), bytes);
        queued.await.map(Attempt::of)
    }

    /// Takes a timestamp, validates the reads up to it, and proposes the versions.
    async fn commit_alone(
        &self,
        (guard, leadership): (LatchGuard, Leadership),
        (request, outside): (&CommitRequest, Option<OutsideValidation<'_>>),
        replaced: Vec<Replaced>,
        timestamps: &dyn TimestampSource,
    ) -> Result<Attempt, Refusal> {
        let changes_catalog = request.writes.contains_key(keys::CATALOG_VERSION);
        let reading = evaluate::commit_reading(changes_catalog, timestamps).await?;
        let commit = reading.at;
        guard.set_commit(commit);
        debug_assert!(
            request.reads.iter().all(|read| read.at < commit),
            "Invariant: a commit timestamp is above everything the transaction has read"
        );
        self.validate_latched(request, commit, timestamps)?;
        if request
            .catalog_at
            .is_some_and(|at| !reading.catalog_unchanged_since(at))
        {
            return Err(Refusal::CatalogChange);
        }
        guard.release_reads();
        if let Some(validate) = outside {
            validate(commit).await?;
        }
        let rows = evaluate::rows(&request.writes, replaced, (request.start, commit));
        let proposed = self.propose_latched(guard, leadership, Body::Commit(rows));
        Ok(Attempt::of((proposed.await?, commit)))
    }

    /// Checks that the reads of `request` are unchanged at `commit`. The caller holds latches on them.
    fn validate_latched(
        &self,
        request: &CommitRequest,
        commit: Timestamp,
        timestamps: &dyn TimestampSource,
    ) -> Result<(), Refusal> {
        if request.reads.is_empty() || self.state().planted.has(Fault::SkipValidation) {
            return Ok(());
        }
        for read in &request.reads {
            // A transaction that starts after `commit` also commits after it.
            if let Some(foreign) = self.foreign_intent(&read.span, request.start, commit)? {
                return Err(Refusal::Intent(foreign));
            }
        }
        Ok(evaluate::validate(
            self.state(),
            &request.reads,
            timestamps,
        )?)
    }

    /// Refuses when one of `keys` has an intent of another transaction.
    pub(super) fn no_intent_on<'k>(
        &self,
        own_txn: Timestamp,
        keys: impl Iterator<Item = &'k Bytes>,
    ) -> Result<(), Refusal> {
        if self.state().intents.is_empty() {
            return Ok(());
        }
        for key in keys {
            let point = ReadSpan::Point(key.clone());
            if let Some(foreign) = self.foreign_intent(&point, own_txn, Timestamp::MAX)? {
                return Err(Refusal::Intent(foreign));
            }
        }
        Ok(())
    }

    /// The commit timestamp, if an earlier attempt of this request has committed in this range.
    fn committed(&self, request: &CommitRequest) -> Result<Option<Timestamp>, Error> {
        if self.state().planted.has(Fault::CommitsAgain) {
            return Ok(None);
        }
        // All of its writes are in one entry, so any of its keys will do.
        let Some(key) = request.writes.first_key() else {
            return Ok(None);
        };
        mvcc::committed_by(&*self.state().engine, key, request.start)
    }
}
