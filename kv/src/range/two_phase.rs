//! The range side of multi-range commits: prewrite, decide, resolve.
//!
//! ```text
//!           prewrite (every range)       decide (range of the primary key)      resolve (others)
//!  nothing --------------------> intents ---------------------------------> record + versions
//!                                   \---- push by a blocked request ------> rollback record
//! ```
//!
//! A transaction's primary key is the written key that holds its record. Every step is safe to retry, and
//! evaluated under latches; only resolving may take several log entries. Requests blocked by an intent use
//! [`super::push`].
//!
//! Invariant: the first entry that writes a transaction's record decides its outcome. A commit requires the
//! primary intent, a rollback requires that the transaction has no version, and the primary intent requires
//! that there is no record.
//! Invariant: an async commit is committed once all its intents are written, and its record must agree. A
//! rollback first blocks a missing intent by writing a rollback record at its key.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::maybe_done;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::concurrency::{LatchRequest, ReadSpan};
use crate::error::{ConflictReason, Error};
use crate::fault::{Fault, PLANTED_STALL};
use crate::keys::{Packer, Span, after, meta};
use crate::mvcc::{self, CommitProtocolMark, Outcome, Record, Replaced, Write, encode_version};
use crate::oracle::{OracleReading, TimestampSource};
use crate::range::command::{Body, Prewrite, RecordChange, Resolve};
use crate::range::intents::ForeignIntent;
use crate::range::proposal::ProposalOutcome;
use crate::range::replica::{ATTEMPTS_MAX, NO_TXN, RETRY, Refusal, Replica};
use crate::range::writes::Writes;
use crate::storage::{Lookup, Space};
use crate::timestamp::Timestamp;

/// Intents resolved by one entry, at most.
pub(super) const RESOLVED_MAX: usize = if cfg!(test) { 2 } else { 4_096 };
/// Bytes of versions at which an entry that resolves intents is full.
const RESOLVED_BYTES: usize = 1 << 20;

/// Stands for the timestamp of a request that takes none.
const NO_READING: OracleReading = OracleReading::with_unknown_catalog(Timestamp::ZERO);

/// The part of a transaction that lies in one range.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PrewriteRequest {
    /// Its start timestamp, which is its identity.
    pub start: Timestamp,
    /// Its primary key, where the outcome is recorded.
    pub primary: Bytes,
    /// Its writes to this range.
    pub writes: Arc<Writes>,
    /// Its commit protocol.
    pub by: DecidedBy,
}

/// The commit point of a multi-range transaction.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum DecidedBy {
    /// The write of its record. The transaction may take its commit timestamp as soon as its intents exist.
    Record,
    /// Its record, for a large transaction. While it writes intents, its primary intent has
    /// [`CommitProtocolMark::Open`]. It takes its commit timestamp only after clearing that mark, so readers
    /// that see the mark need not wait.
    RecordLater,
    /// The presence of all its intents (async commit).
    AllIntents {
        /// All keys that it writes but the primary one, in order.
        others: Arc<[Bytes]>,
        /// The timestamp at which it read the SQL catalog. The prewrite fails if that may have changed since.
        catalog_at: Option<Timestamp>,
    },
}

impl DecidedBy {
    /// [`Self::AllIntents`] for a transaction that writes these keys.
    pub(crate) fn all_intents<'k>(
        keys: impl Iterator<Item = &'k Bytes>,
        primary: &Bytes,
        catalog_at: Option<Timestamp>,
    ) -> Self {
        let mut others = Vec::from_iter(keys.filter(|key| *key != primary).cloned());
        others.sort_unstable();
        Self::AllIntents {
            others: others.into(),
            catalog_at,
        }
    }
}

/// The result of a prewrite.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Prewritten {
    /// The intents are written. Holds the minimum commit timestamp of an async commit, otherwise zero.
    Written(Timestamp),
    /// This intent of another transaction conflicts; nothing was written.
    Blocked(ForeignIntent),
}

impl PrewriteRequest {
    /// Bytes of storage that it needs, for the intents and the versions they become.
    pub(crate) fn bytes(&self) -> u64 {
        self.writes.intent_bytes(&self.primary)
    }

    /// Has its range admit it, and count it in its load. Returns its keys.
    pub(super) fn admit(&self, replica: &Replica) -> Result<Arc<[Bytes]>, Refusal> {
        replica.admit(&self.writes, self.bytes())?;
        let keys: Arc<[Bytes]> = self.writes.keys().cloned().collect();
        let others = match &self.by {
            DecidedBy::AllIntents { others, .. } => Some(&others[..]),
            DecidedBy::Record | DecidedBy::RecordLater => None,
        };
        (replica.state().load).note_prewrite(&keys, &self.primary, others);
        Ok(keys)
    }

    /// The commit protocol as the primary intent stores it, for a prewrite at `now`.
    fn mark(&self, now: Timestamp) -> CommitProtocolMark {
        match &self.by {
            DecidedBy::Record => CommitProtocolMark::None,
            DecidedBy::RecordLater => CommitProtocolMark::Open,
            DecidedBy::AllIntents { others, .. } => CommitProtocolMark::Async {
                from: now,
                others: Arc::clone(others),
            },
        }
    }
}

/// The result of an evaluation.
pub(super) enum Evaluated<T> {
    /// There is nothing to replicate.
    Done(T),
    /// The result `T` is valid once the command is applied. Readers below the timestamp need not wait for the
    /// command; [`Timestamp::MAX`] is for one that changes no visible data.
    Replicate(Body, Timestamp, T),
}

pub(super) fn write_latches(writes: Arc<[Bytes]>) -> LatchRequest {
    let reads = Vec::new();
    LatchRequest { writes, reads }
}

pub(super) fn conflict() -> Refusal {
    let reason = ConflictReason::ConcurrentUpdate;
    Error::Conflict { reason }.into()
}

impl Replica {
    /// Evaluates under latches on `keys` and replicates the resulting command.
    ///
    /// # Errors
    /// [`Error::Ambiguous`] if the command was proposed and this replica cannot determine its outcome. Any
    /// other error means that the last attempt had no effect.
    pub(super) async fn under_latches<T>(
        &self,
        keys: &Arc<[Bytes]>,
        evaluate: impl Fn() -> Result<Evaluated<T>, Refusal>,
    ) -> Result<T, Refusal> {
        self.under_latches_at(&write_latches(Arc::clone(keys)), None, |_| evaluate())
            .await
    }

    /// Like `under_latches`; if `timestamps` is given, `evaluate` receives a timestamp taken under the latches.
    pub(super) async fn under_latches_at<T>(
        &self,
        latches: &LatchRequest,
        timestamps: Option<&dyn TimestampSource>,
        evaluate: impl Fn(OracleReading) -> Result<Evaluated<T>, Refusal>,
    ) -> Result<T, Refusal> {
        let mut may_have_applied = false;
        for _ in 0..ATTEMPTS_MAX {
            let attempt = self.attempt_under_latches(latches, timestamps, &evaluate);
            let attempt = if may_have_applied {
                let attempt = self.runtime.timeout(self.time_limit, attempt).await;
                attempt.unwrap_or(Err(Error::Ambiguous.into()))
            } else {
                attempt.await
            };
            match attempt {
                Ok((ProposalOutcome::Done, Some(result))) => return Ok(result),
                Ok((ProposalOutcome::Unknown, _)) => may_have_applied = true,
                Ok(_) => self.runtime.sleep(RETRY).await,
                // Only another leader or range knows the outcome of the earlier attempt.
                Err(
                    Refusal::Error(Error::Unavailable { .. } | Error::Storage { .. })
                    | Refusal::NotServed
                    | Refusal::NotLeader(_),
                ) if may_have_applied => return Err(Error::Ambiguous.into()),
                Err(refusal) => return Err(refusal),
            }
        }
        Err(Refusal::Error(if may_have_applied {
            Error::Ambiguous
        } else {
            let message = format!("range {} changes leaders too often", self.state().range);
            Error::Unavailable { message }
        }))
    }

    async fn attempt_under_latches<T>(
        &self,
        latches: &LatchRequest,
        timestamps: Option<&dyn TimestampSource>,
        evaluate: &impl Fn(OracleReading) -> Result<Evaluated<T>, Refusal>,
    ) -> Result<(ProposalOutcome, Option<T>), Refusal> {
        if self.leadership().is_none() {
            self.await_leadership().await?;
        }
        let guard = self.latched(latches.clone()).await;
        // The epoch changes when a snapshot replaces the rows or the replica is removed.
        let epoch = self.rows_epoch();
        // Check leadership under the latches: the state read below is from this term or later.
        let (Some(guard), Some(leadership)) = (guard, self.leadership()) else {
            return Ok((ProposalOutcome::Refused, None));
        };
        // Invariant: the timestamp is taken in the term of the entry. Another leader could serve reads above it.
        let reading = match timestamps {
            Some(timestamps) => timestamps.next_reading().await?,
            None => NO_READING,
        };
        let evaluated = evaluate(reading);
        if epoch != self.rows_epoch() {
            return Ok((ProposalOutcome::Refused, None));
        }
        match evaluated? {
            Evaluated::Done(result) => Ok((ProposalOutcome::Done, Some(result))),
            Evaluated::Replicate(body, visible_at, result) => {
                guard.set_commit(visible_at);
                let sent = self.propose_latched(guard, leadership, body).await?;
                Ok((sent, Some(result)))
            }
        }
    }

    /// Writes intents, unless an intent of another transaction conflicts.
    ///
    /// # Errors
    /// [`Error::Conflict`] when a key has a version newer than the write's `base` (the transaction's read
    /// timestamp when it wrote), or the transaction has ended, even by a commit. [`Refusal::CatalogChange`]
    /// when an async commit depends on a catalog that may have changed.
    pub async fn prewrite(
        &self,
        request: &PrewriteRequest,
        timestamps: &dyn TimestampSource,
    ) -> Result<Prewritten, Refusal> {
        let keys = request.admit(self)?;
        let is_async = matches!(request.by, DecidedBy::AllIntents { .. });
        if self.state().planted.has(Fault::IntentAfterRollback)
            && !request.writes.contains_key(&request.primary)
        {
            self.runtime.sleep(PLANTED_STALL).await;
        }
        let timestamps = is_async.then_some(timestamps);
        let evaluate = |reading| self.evaluate_prewrite(request, reading);
        self.under_latches_at(&write_latches(keys), timestamps, evaluate)
            .await
    }

    /// [`Self::prewrite`] for a commit that its record decides. It also requests a timestamp, beside the consensus.
    ///
    /// Invariant: from before that is issued, the keys are latched in the term of the entry or have the intents.
    pub(crate) async fn prewrite_with_timestamp(
        &self,
        request: &PrewriteRequest,
        timestamps: &dyn TimestampSource,
    ) -> Result<(Prewritten, Option<OracleReading>), Refusal> {
        let keys = request.admit(self)?;
        let start_request = || {
            let mut requested = Box::pin(maybe_done(timestamps.reading()));
            requested.as_mut().now_or_never();
            requested
        };
        let is_early = self.state().planted.has(Fault::TimesBeforeLatches);
        let requested = Mutex::new(is_early.then(start_request));
        if is_early {
            self.runtime.sleep(PLANTED_STALL).await;
        }
        let evaluate = || {
            let evaluated = self.evaluate_prewrite(request, NO_READING)?;
            if !is_early {
                *requested.lock() = Some(start_request());
            }
            Ok(evaluated)
        };
        let prewritten = self.under_latches(&keys, evaluate).await?;
        let Some(mut requested) = requested.into_inner() else {
            return Ok((prewritten, None));
        };
        requested.as_mut().await;
        let reading = requested.as_mut().take_output().and_then(Result::ok);
        Ok((prewritten, reading))
    }

    pub(super) fn evaluate_prewrite(
        &self,
        request: &PrewriteRequest,
        reading: OracleReading,
    ) -> Result<Evaluated<Prewritten>, Refusal> {
        let (state, start) = (self.state(), request.start);
        let writes = &request.writes;
        self.check_serves_first_and_last(writes.first_key(), writes.last_key())?;
        self.check_not_fenced(request)?;
        let mut min_commit = Timestamp::ZERO;
        let mut intents = Vec::with_capacity(request.writes.len());
        let ends = writes.first_key().zip(writes.last_key());
        let may_meet_intent =
            ends.is_some_and(|(first, last)| state.intents.may_have_any(first, last));
        let last = writes.last_key().map_or(&[][..], |key| key);
        let mut versions = Lookup::new(&*state.engine, Space::Newest, writes.len(), last);
        for (key, write) in request.writes.iter() {
            if may_meet_intent && let Some(intent) = state.intents.get(key, start)? {
                if let CommitProtocolMark::Async { from, .. } = intent.mark {
                    min_commit = min_commit.max(from);
                }
                continue;
            }
            if may_meet_intent && state.intents.has_loaded(key, start)? {
                continue;
            }
            // Below the safe point, a conflicting tombstone may have been collected.
            if write.base < state.safe_point() {
                return Err(conflict());
            }
            let read = || ReadSpan::Point(key.clone());
            if may_meet_intent
                && let Some(foreign) = state.intents.foreign(&read(), start, Timestamp::MAX)?
            {
                return Ok(Evaluated::Done(Prewritten::Blocked(foreign)));
            }
            let newest = mvcc::newest_of(&mut versions, key)?;
            if newest.is_some_and(|newest| newest.commit > write.base) {
                return Err(conflict());
            }
            intents.push((key.clone(), write.value.clone()));
        }
        if intents.is_empty() {
            return Ok(Evaluated::Done(Prewritten::Written(min_commit)));
        }
        self.check_unclaimed(intents.iter().map(|(key, _)| key), Some(&request.primary))?;
        if let DecidedBy::AllIntents { catalog_at, .. } = &request.by
            && catalog_at.is_some_and(|at| !reading.catalog_unchanged_since(at))
        {
            return Err(Refusal::CatalogChange);
        }
        let prewrite = Prewrite {
            start,
            primary: request.primary.clone(),
            intents,
            mark: request.mark(reading.at),
        };
        let reply = Prewritten::Written(min_commit.max(reading.at));
        // Readers above the start timestamp must see the intents.
        Ok(Evaluated::Replicate(Body::Prewrite(prewrite), start, reply))
    }

    /// Rejects a late prewrite: the transaction already has a record at its primary key or, for an async
    /// commit, at any written key.
    fn check_not_fenced(&self, request: &PrewriteRequest) -> Result<(), Refusal> {
        let PrewriteRequest {
            start,
            primary,
            writes,
            by,
        } = request;
        let is_async = matches!(by, DecidedBy::AllIntents { .. });
        if !is_async && !writes.contains_key(primary) {
            return Ok(());
        }
        // Below the safe point the record of a rollback may be gone.
        if *start < self.state().safe_point() {
            return Err(conflict());
        }
        if self.state().planted.has(Fault::IntentAfterRollback) {
            return Ok(());
        }
        let fenced = |key: &Bytes| Ok::<_, Error>(self.record(key, *start)?.is_some());
        if !is_async {
            let has_primary = writes.contains_key(primary);
            return if has_primary && fenced(primary)? {
                Err(conflict())
            } else {
                Ok(())
            };
        }
        for key in writes.keys() {
            if fenced(key)? {
                return Err(conflict());
            }
        }
        Ok(())
    }

    /// Fails with [`Refusal::NotServed`] unless the range serves `first` and `last`, and so all keys between
    /// them. `None` is not checked.
    pub(super) fn check_serves_first_and_last(
        &self,
        first: Option<&Bytes>,
        last: Option<&Bytes>,
    ) -> Result<(), Refusal> {
        let mut ends = first.into_iter().chain(last);
        if ends.all(|key| self.state().contains(key)) {
            Ok(())
        } else {
            Err(Refusal::NotServed)
        }
    }

    /// The record of a transaction at one of its keys.
    pub(super) fn record(&self, key: &[u8], start: Timestamp) -> Result<Option<Record>, Error> {
        let state = self.state();
        if state.records.load(std::sync::atomic::Ordering::Acquire) == 0 {
            return Ok(None);
        }
        let stored = state.engine.get(Space::Meta, &meta::record(key, start))?;
        stored.map(Record::decode).transpose()
    }

    /// How the transaction ended, if it has.
    pub(super) fn txn_outcome(
        &self,
        primary: &[u8],
        start: Timestamp,
    ) -> Result<Option<Outcome>, Error> {
        if let Some(record) = self.record(primary, start)? {
            return Ok(Some(record.outcome));
        }
        let committed = mvcc::committed_by(&*self.state().engine, primary, start)?;
        Ok(committed.map(Outcome::Committed))
    }

    /// Builds versions from the transaction's intents on `keys`, stopping once they or the versions that they
    /// replace reach `bytes` bytes.
    fn versions(
        &self,
        keys: &[Bytes],
        (start, commit): (Timestamp, Timestamp),
        mut bytes: usize,
    ) -> Result<Vec<Write>, Error> {
        let state = self.state();
        let (mut writes, mut packer) = (Vec::with_capacity(keys.len()), Packer::new(keys.len()));
        let (engine, last) = (&*state.engine, keys.last().map_or(&[][..], |last| last));
        let last_intent = meta::intent(last);
        let mut stored = Lookup::new(engine, Space::Intents, keys.len(), &last_intent);
        let mut versions = Lookup::new(engine, Space::Newest, keys.len(), last);
        for key in keys {
            let Some(intent) = state.intents.get_of(&mut stored, key, start)? else {
                continue;
            };
            let newest = mvcc::newest_stored(&mut versions, key)?;
            debug_assert!(
                newest
                    .as_ref()
                    .is_none_or(|(newest, _)| newest.commit < commit),
                "Invariant: no other transaction writes a key that has an intent"
            );
            let version =
                packer.pack(|to| encode_version(to, commit, start, intent.value.as_deref()));
            let replaced = newest.as_ref().map_or(0, |(_, stored)| stored.len());
            bytes = bytes.saturating_sub(key.len() + version.len().max(replaced));
            writes.push(Write {
                key: key.clone(),
                stored: version,
                replaces: Replaced::new(newest, keys.len()),
            });
            if bytes == 0 {
                break;
            }
        }
        Ok(writes)
    }

    /// Commits a transaction at `commit` unless it has ended, and returns its outcome. The same entry
    /// resolves the intents on `keys`, which include the primary key, as far as memory allows; `spans` cover all.
    pub async fn decide(
        &self,
        primary: &Bytes,
        start: Timestamp,
        commit: Timestamp,
        keys: &Arc<[Bytes]>,
        spans: &[Span],
    ) -> Result<Outcome, Refusal> {
        debug_assert!(keys.contains(primary), "the primary key is among the keys");
        let evaluate = || {
            self.check_serves_first_and_last(keys.first(), keys.last())?;
            if let Some(outcome) = self.txn_outcome(primary, start)? {
                return Ok(Evaluated::Done(outcome));
            }
            if !self.state().intents.has(primary, start)? {
                // On a retry this late, the versions of an earlier commit may have been collected.
                if commit < self.state().safe_point() {
                    return Err(Error::Ambiguous.into());
                }
                return Ok(Evaluated::Done(Outcome::RolledBack));
            }
            let outcome = Outcome::Committed(commit);
            let record = Record {
                outcome,
                spans: spans.to_vec(),
            };
            let resolve = Resolve {
                start,
                primary: primary.clone(),
                record: RecordChange::Put(record.encode()),
                writes: self.versions(keys, (start, commit), self.services.replaced_limit.bytes)?,
                removed: Vec::new(),
            };
            let body = Body::Resolve(resolve);
            Ok(Evaluated::Replicate(body, commit, outcome))
        };
        let outcome = self.under_latches(keys, evaluate).await?;
        self.state().heartbeats.forget(primary, start);
        Ok(outcome)
    }

    /// Resolves a transaction's intents in `span` according to `outcome`, in up to `entries` log entries of a
    /// few thousand intents each. Returns the resume key; `None` if no intents remain in `span`.
    ///
    /// Invariant: `None` is definitive, because the transaction record may then be removed. So at the check
    /// this replica leads, has applied all acknowledged commands and holds all of `span`. A concurrent split
    /// yields [`Refusal::NotServed`].
    pub async fn resolve(
        &self,
        primary: &Bytes,
        start: Timestamp,
        outcome: Outcome,
        span: &Span,
        entries: usize,
    ) -> Result<Option<Bytes>, Refusal> {
        let mut entries_left = entries;
        // Resume after the last resolved key: restarting would rescan the engine's tombstones each time.
        let mut from = span.start.clone();
        loop {
            if self.leadership().is_none() {
                self.await_leadership().await?;
            }
            let Some(mut unresolved) = self.state().descriptor().span.intersection(span) else {
                return Err(Refusal::NotServed);
            };
            unresolved.start = unresolved.start.max(from.clone());
            if !self.state().latches.is_empty() {
                let in_progress = ReadSpan::Range(unresolved.clone());
                self.wait_for_commits(&in_progress, NO_TXN, Timestamp::MAX)
                    .await?;
            }
            let leads = self.leadership().is_some();
            let mut keys = self
                .state()
                .intents
                .keys_of_txn(start, &unresolved, RESOLVED_MAX)?;
            let runs = self
                .state()
                .intents
                .loaded_by(start, &unresolved, RESOLVED_MAX);
            // In key order, so that nothing is left below the resume key.
            let next_run = runs
                .first()
                .map(|run| (&run.span.start).max(&unresolved.start));
            keys.retain(|key| next_run.is_none_or(|next_run| key < next_run));
            let Some(first) = keys.first().or(next_run) else {
                let holds = self.state().serves_span(&ReadSpan::Range(span.clone()));
                match (leads, holds) {
                    (true, true) => return Ok(None),
                    (true, false) => return Err(Refusal::NotServed),
                    (false, _) => continue,
                }
            };
            if entries_left == 0 {
                return Ok(Some(first.clone()));
            }
            entries_left -= 1;
            if keys.is_empty()
                && let Some(ends) = runs.first().zip(runs.last())
            {
                Box::pin(self.resolve_runs(ends, outcome, first)).await?;
                continue;
            }
            let keys: Arc<[Bytes]> = keys.into();
            let evaluate = || self.evaluate_resolve(primary, start, outcome, &keys);
            if let Some(last) = self.under_latches(&keys, evaluate).await? {
                from = after(&last);
            }
        }
    }

    /// The result is the key up to which all intents on `keys` are resolved.
    fn evaluate_resolve(
        &self,
        primary: &Bytes,
        start: Timestamp,
        outcome: Outcome,
        keys: &[Bytes],
    ) -> Result<Evaluated<Option<Bytes>>, Refusal> {
        // After a merge, only the surviving range may write these rows.
        self.check_serves_first_and_last(keys.first(), keys.last())?;
        let (mut writes, mut removed, mut visible_at) = (Vec::new(), Vec::new(), Timestamp::MAX);
        let mut last = keys.last().cloned();
        match outcome {
            Outcome::Committed(commit) => {
                writes = self.versions(keys, (start, commit), RESOLVED_BYTES)?;
                if let Some(written) = writes.last() {
                    last = Some(written.key.clone());
                }
                visible_at = commit;
            }
            Outcome::RolledBack => {
                for key in keys {
                    if self.state().intents.has(key, start)? {
                        removed.push(key.clone());
                    }
                }
            }
        }
        if writes.is_empty() && removed.is_empty() {
            return Ok(Evaluated::Done(last));
        }
        let resolve = Resolve {
            start,
            primary: primary.clone(),
            record: RecordChange::Stays,
            writes,
            removed,
        };
        Ok(Evaluated::Replicate(
            Body::Resolve(resolve),
            visible_at,
            last,
        ))
    }
}
