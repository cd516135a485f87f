//! Intent resolution: for intents that block a request, that belong to finished transactions, or
//! that are abandoned. Also recording a commit, and recovering an async commit.
//!
//! A transaction is identified by its `start` timestamp; the range of its `primary` key holds its record.
//! A *push* asks that range for the transaction's status, and may abort it. An *async commit* is committed once
//! all its intents are written. The *sweep* periodically searches local ranges for abandoned transactions.
//! [`Status::Open`] means that a large transaction is still writing intents and has no commit timestamp yet.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;

use crate::error::Error;
use crate::fault::Fault;
use crate::keys::{self, Span, after};
use crate::mvcc::Outcome;
use crate::range::{ForeignIntent, Probe, Push, Refusal, Replica, Status, into_error};
use crate::requests::{Decide, ProbeKey, PushTxn, RaiseMinCommit, RemoveRecord, ResolveIntents};
use crate::routing::{Deadline, Router};
use crate::timestamp::Timestamp;

/// The maximum backoff between status checks of a blocking intent's transaction.
const RETRY_BACKOFF_MAX: Duration = Duration::from_millis(50);
/// The initial backoff; most intents are about to be resolved.
const RETRY_BACKOFF_FIRST: Duration = Duration::from_millis(2);
/// The age at which the sweep handles an intent or a transaction record.
const ABANDONED_AFTER: Duration = Duration::from_secs(10);
/// The maximum number of transactions, and of records, per range and sweep.
const SWEPT_MAX: usize = 256;

/// How a blocked request pushes the transaction of an intent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PushPolicy {
    /// The request needs all commits up to this timestamp; with [`Timestamp::MAX`], the intent must
    /// be resolved.
    pub(crate) upto: Timestamp,
    /// Aborts the transaction unless it has committed. A request with an `upto` below the maximum does not abort
    /// one that is [`Status::Open`].
    pub(crate) force: bool,
}

impl Router {
    /// Waits until an intent no longer blocks the request. Resolves the intent if its transaction
    /// has ended, and aborts the transaction if its heartbeat has expired or `policy` forces that.
    pub(crate) fn wait_for_intent<'a>(
        &'a self,
        foreign: &'a ForeignIntent,
        policy: PushPolicy,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let mut backoff = RETRY_BACKOFF_FIRST;
            loop {
                let routed = || async { self.route(&foreign.key) };
                let route = self
                    .while_ranges_move(&self.deadline(), routed)
                    .await
                    .map_err(into_error)?;
                // A follower's state may be stale.
                let leading = route
                    .local_replica()
                    .filter(|replica| replica.leadership().is_some());
                if let Some(replica) = leading
                    && !replica.state().intents.is_unresolved(foreign)?
                {
                    return Ok(());
                }
                if self.push_intent(foreign, policy, 1).await? {
                    return Ok(());
                }
                match leading {
                    Some(replica) => {
                        let removal = replica.state().intents.wait_for_removal(foreign);
                        self.runtime.timeout(backoff, removal).await;
                    }
                    None => self.runtime.sleep(backoff).await,
                }
                backoff = (backoff * 2).min(RETRY_BACKOFF_MAX);
            }
        })
    }

    /// Pushes an intent's transaction once and, if possible, unblocks the request: resolves its
    /// intents from this key on, in at most `entries` log entries, or tells the range that it
    /// commits after `policy.upto`. Returns whether it did either.
    async fn push_intent(
        &self,
        foreign: &ForeignIntent,
        policy: PushPolicy,
        entries: usize,
    ) -> Result<bool, Error> {
        let ForeignIntent {
            key,
            start,
            primary,
        } = foreign;
        let only_reads = policy.upto < Timestamp::MAX;
        let push = match (policy.force, only_reads) {
            (false, _) => Push::Query,
            (true, true) => Push::EndUnlessOpen,
            (true, false) => Push::End,
        };
        let status = self
            .push(primary, *start, push)
            .await
            .map_err(unambiguous)?;
        let resolve_as = match status.for_found_intent() {
            // An open transaction commits above `upto`: it takes its commit timestamp after this response,
            // and `upto` was issued before the push.
            Status::Open if only_reads => None,
            Status::Ended(Outcome::Committed(at)) if policy.upto < at => None,
            Status::Ended(ending) => Some(ending),
            Status::Pending | Status::Open | Status::AsyncUndecided { .. } | Status::Forgotten => {
                return Ok(false);
            }
        };
        let Some(ending) = resolve_as else {
            let (start, at) = (*start, policy.upto);
            let raised = self.send_to_key(key, RaiseMinCommit { start, at }).await;
            return raised.map(|()| true).map_err(unambiguous);
        };
        let request = ResolveIntents {
            primary: primary.clone(),
            start: *start,
            ending,
            span: Span {
                start: key.clone(),
                end: keys::user_span().end,
            },
            entries,
        };
        self.resolve_first(&request).await.map_err(unambiguous)?;
        Ok(true)
    }

    /// Pushes a transaction. Recovers the outcome of an async commit.
    pub(crate) async fn push(
        &self,
        primary: &Bytes,
        start: Timestamp,
        push: Push,
    ) -> Result<Status, Error> {
        match self.push_primary(primary, start, push).await? {
            Status::AsyncUndecided { from, others } => {
                self.recover_async_commit(primary, start, from, &others)
                    .boxed()
                    .await
            }
            status => Ok(status),
        }
    }

    async fn push_primary(
        &self,
        primary: &Bytes,
        start: Timestamp,
        push: Push,
    ) -> Result<Status, Error> {
        let request = PushTxn {
            primary: primary.clone(),
            start,
            push,
        };
        self.send_to_key(primary, request).await
    }

    async fn remove_record(&self, primary: &Bytes, start: Timestamp) -> Result<(), Error> {
        let request = RemoveRecord {
            primary: primary.clone(),
            start,
        };
        self.send_to_key(primary, request).await
    }

    /// Resolves intents in the first range of the request's span; returns the key at which to resume.
    async fn resolve_first(&self, request: &ResolveIntents) -> Result<Bytes, Error> {
        let deadline = &self.deadline();
        let resolve = || async {
            let (route, span) = self.route_part(&request.span, false)?;
            let end = span.end.clone();
            let request = ResolveIntents {
                span,
                ..request.clone()
            };
            Ok(self.send(&route, request, deadline).await?.unwrap_or(end))
        };
        self.while_ranges_move(deadline, resolve)
            .await
            .map_err(into_error)
    }

    /// Recovers an async commit: probes its keys to determine the outcome, and records that.
    ///
    /// Invariant: an intent that a probe finds stays until the transaction is decided, and a
    /// missing one can never be written afterwards. So all recoveries reach the same outcome.
    pub(crate) async fn recover_async_commit(
        &self,
        primary: &Bytes,
        start: Timestamp,
        min_commit: Timestamp,
        others: &[Bytes],
    ) -> Result<Status, Error> {
        let mut commit = min_commit;
        let others = match self.planted.has(Fault::SkipsProbes) {
            true => &[],
            false => others,
        };
        for key in others {
            let request = ProbeKey {
                key: key.clone(),
                start,
            };
            match self.send_to_key(key, request).await? {
                Probe::Intent(min_commit) => commit = commit.max(min_commit),
                Probe::Committed(at) => {
                    commit = at;
                    break;
                }
                Probe::Never => {
                    let status = self.push_primary(primary, start, Push::EndFenced).await?;
                    return match status {
                        Status::Ended(_) | Status::Forgotten => Ok(status),
                        _ => Err(Error::Ambiguous),
                    };
                }
            }
        }
        let spans = match others {
            [first, .., last] => vec![Span {
                start: first.clone(),
                end: after(last),
            }],
            _ => others.iter().map(|key| Span::point(key)).collect(),
        };
        let primary_range_keys = Arc::from([primary.clone()]);
        let recorded = self.record_commit(primary, (start, commit), &primary_range_keys, &spans);
        recorded.await.map(Status::Ended)
    }

    /// Records a transaction as committed unless it was rolled back, and returns the outcome.
    /// `primary_range_keys` holds the primary key and other keys in its range, whose intents are resolved
    /// immediately; after a split between them only the primary intent is. The intents in `spans` are
    /// resolved later.
    pub(crate) async fn record_commit(
        &self,
        primary: &Bytes,
        (start, commit): (Timestamp, Timestamp),
        primary_range_keys: &Arc<[Bytes]>,
        spans: &[Span],
    ) -> Result<Outcome, Error> {
        let deadline = &self.deadline();
        let decided = || async {
            let route = self.route(primary)?;
            let (range_span, ends) = (
                route.span(),
                primary_range_keys.first().zip(primary_range_keys.last()),
            );
            let has_all_keys = ends.is_some_and(|(first, last)| {
                range_span.contains(first) && range_span.contains(last)
            });
            let keys = match has_all_keys {
                true => Arc::clone(primary_range_keys),
                false => Arc::from([primary.clone()]),
            };
            let request = Decide {
                primary: primary.clone(),
                start,
                commit,
                keys,
                spans: spans.to_vec(),
            };
            self.send(&route, request, deadline).await
        };
        self.while_ranges_move(deadline, decided)
            .await
            .map_err(into_error)
    }

    /// Retries `operation` while ranges move, or while it is blocked by intents of transactions that may
    /// have committed at or before `upto`.
    pub(crate) async fn retry_past_intents<T, F>(
        &self,
        upto: Timestamp,
        deadline: &Deadline,
        mut operation: impl FnMut() -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Refusal>>,
    {
        loop {
            match operation().await {
                Ok(done) => return Ok(done),
                Err(Refusal::NotServed | Refusal::NotLeader(_)) => {
                    self.wait_for_ranges(deadline).await?;
                }
                Err(Refusal::Intent(foreign)) => {
                    let force = false;
                    self.wait_for_intent(&foreign, PushPolicy { upto, force })
                        .await?;
                    deadline.reset();
                }
                Err(refusal) => return Err(into_error(refusal)),
            }
        }
    }

    /// Cleans up after a transaction: aborts it if it is undecided, resolves its intents in `spans`
    /// and, if it committed, deletes its record. `ending` is its outcome, if the caller knows it.
    pub(crate) async fn clean_up(
        &self,
        primary: &Bytes,
        start: Timestamp,
        ending: Option<Outcome>,
        spans: &[Span],
    ) -> Result<(), Error> {
        let ending = match ending {
            Some(ending) => ending,
            None => match self
                .push(primary, start, Push::End)
                .await?
                .for_found_intent()
            {
                Status::Ended(ending) => ending,
                // `Push::End` always ends the transaction.
                _ => return Ok(()),
            },
        };
        for span in spans {
            let mut request = ResolveIntents {
                primary: primary.clone(),
                start,
                ending,
                span: span.clone(),
                entries: ResolveIntents::ENTRIES_MAX,
            };
            while request.span.start < request.span.end {
                request.span.start = self.resolve_first(&request).await?;
            }
        }
        if let Outcome::Committed(_) = ending {
            self.remove_record(primary, start).await?;
        }
        Ok(())
    }

    /// Sweeps all local ranges for abandoned intents and transaction records.
    pub(crate) async fn sweep_intents(&self, sweeps: &mut SweepTimes) -> Result<(), Error> {
        let mut replicas = self.replicas();
        replicas.retain(|replica| {
            let state = replica.state();
            !state.intents.is_empty() || state.records.load(Ordering::Acquire) > 0
        });
        if replicas.is_empty() {
            sweeps.0.clear();
            return Ok(());
        }
        let before = sweeps.note(self.runtime.monotonic(), self.timestamps.now().await?);
        for replica in replicas {
            if let Err(error) = self.sweep_range(&replica, before).await {
                let range = replica.state().range;
                tracing::debug!(range, %error, "the intent sweep failed, will retry");
            }
        }
        Ok(())
    }

    /// Cleans up the intents and records of transactions started before `before`, if this node
    /// leads the range.
    async fn sweep_range(&self, replica: &Replica, before: Timestamp) -> Result<(), Error> {
        if !replica.is_presumed_leader() || replica.state().is_frozen() {
            return Ok(());
        }
        let policy = PushPolicy {
            upto: Timestamp::MAX,
            force: false,
        };
        for foreign in replica.state().intents.older_than(before, SWEPT_MAX)? {
            // If the transaction is still live, the next sweep checks it again.
            self.push_intent(&foreign, policy, ResolveIntents::ENTRIES_MAX)
                .await?;
        }
        let safe_point = replica.state().safe_point();
        for (primary, start, record) in replica.records(SWEPT_MAX)? {
            match record.outcome {
                Outcome::Committed(_) if start < before => {
                    let spans = &record.spans;
                    self.clean_up(&primary, start, Some(record.outcome), spans)
                        .await?;
                }
                // Below the safe point late intents are rejected even without the record.
                Outcome::RolledBack if start < safe_point => {
                    self.remove_record(&primary, start).await?
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// The monotonic time and cluster timestamp of recent sweeps. Timestamps alone cannot measure age:
/// they stall while the wall clock of the node that issues them is behind that of the previous issuer.
#[derive(Debug, Default)]
pub(crate) struct SweepTimes(VecDeque<(Duration, Timestamp)>);

impl SweepTimes {
    /// Records a sweep. Transactions started before the returned timestamp are at least [`ABANDONED_AFTER`] old.
    fn note(&mut self, at: Duration, now: Timestamp) -> Timestamp {
        let Self(sweeps) = self;
        sweeps.push_back((at, now));
        let is_old_enough = |sweep: Option<&(Duration, Timestamp)>| {
            sweep.is_some_and(|l| l.0 + ABANDONED_AFTER <= at)
        };
        while is_old_enough(sweeps.get(1)) {
            sweeps.pop_front();
        }
        let first = sweeps.front().filter(|first| is_old_enough(Some(first)));
        first.map_or(Timestamp::ZERO, |first| first.1)
    }
}

/// Maps an ambiguous error to a definite one: an unknown result of resolving another transaction's
/// intents does not make the caller's outcome unknown.
pub(crate) fn unambiguous(error: Error) -> Error {
    match error {
        Error::Ambiguous => Error::Unavailable {
            message: "a range has changed leaders".into(),
        },
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn age_is_measured_by_the_monotonic_clock() {
        let (mut sweeps, second) = (SweepTimes::default(), Duration::from_secs(1));
        for n in 0..5 {
            assert_eq!(
                sweeps.note(second * n * 2, Timestamp(100 + u64::from(n))),
                Timestamp::ZERO
            );
        }
        assert_eq!(sweeps.note(second * 10, Timestamp(105)), Timestamp(100));
        assert_eq!(sweeps.note(second * 13, Timestamp(106)), Timestamp(101));
        assert_eq!(sweeps.note(second * 60, Timestamp(107)), Timestamp(106));
        assert_eq!(sweeps.0.len(), 2);
    }
}
