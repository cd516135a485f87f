//! [`Replica`]: reads, validation and single-range commits on the leader of a range, and what all requests
//! share: waiting for leadership and latches, proposing commands to Raft, and [`Refusal`].

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use pontoon_raft::{BarrierError, Committed, Group, Leadership, Peer, ProposeError};
use serde::{Deserialize, Serialize};

use crate::concurrency::{LatchGuard, LatchRequest, ReadSpan};
use crate::error::{ConflictReason, Error};
use crate::fault::Fault;
use crate::keys::{self, ENGINE_KEY_BYTES_MAX, Span, after};
use crate::mvcc::{self, Version, VersionScan};
use crate::oracle::TimestampSource;
use crate::range::command::{Body, Command, Outcome};
use crate::range::evaluate::{self, Checked, CommitRequest, ReadEntry};
use crate::range::history::watch::Watch;
use crate::range::intents::ForeignIntent;
use crate::range::state::RangeState;
use crate::shell::Runtime;
use crate::storage::{DiskBudget, Lookup, Space};
use crate::timestamp::Timestamp;

/// Delay before retrying a wait for leadership, or a proposal that had no effect.
pub(super) const RETRY: Duration = Duration::from_millis(20);
/// If the simulator enables delays, every nth proposal is delayed.
#[cfg(test)]
const DELAY_EVERY: u64 = 4;
/// Attempts to commit before giving up.
pub(super) const ATTEMPTS_MAX: usize = 64;
/// The interval at which a request that waits for latches checks that its replica still leads.
const LEADERSHIP_CHECK: Duration = Duration::from_millis(250);

/// A replica with its Raft group. Clones are the same replica.
#[derive(Clone)]
pub struct Replica {
    group: Group,
    state: Arc<RangeState>,
    pub(super) runtime: Runtime,
    /// How long an operation waits for this replica to lead.
    pub(super) time_limit: Duration,
    /// Admission of commits by free space on the disk.
    pub(super) disk_budget: Arc<DiskBudget>,
    pub(super) replaced_limit: ReplacedLimit,
}

/// The most bytes of versions that one entry replaces. Its batch holds them all, to move them to the history.
#[derive(Clone)]
pub struct ReplacedLimit {
    pub(crate) bytes: usize,
    /// Whether all nodes repeat a refused commit in pieces.
    pub(crate) is_understood: Arc<dyn Fn() -> bool + Send + Sync>,
}

/// The `own_txn` of a reader without intents. Transactions are identified by their start timestamp, and none
/// has this one.
pub(super) const NO_TXN: Timestamp = Timestamp::ZERO;

/// The result of a commit attempt.
enum Attempt {
    Committed(Timestamp),
    /// No effect; retry.
    Again,
    /// The outcome is ambiguous.
    Unknown,
}

/// The result of proposing a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ProposalOutcome {
    /// It takes effect.
    Done,
    /// It has no effect.
    Refused,
    /// The outcome is ambiguous.
    Unknown,
}

/// Why a request to a range failed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Refusal {
    /// An intent of another transaction blocks the request.
    Intent(ForeignIntent),
    /// The range does not hold the keys, is frozen for a merge, or has no replica on this node. Nothing
    /// happened.
    NotServed,
    /// Any other failure. After [`Error::Ambiguous`] the request may have been applied.
    Error(Error),
    /// This replica is not the leader; holds the leader, if known. Nothing happened.
    NotLeader(Option<Peer>),
    /// The catalog may have changed, so the commit must validate its catalog reads at their range. Nothing
    /// happened.
    CatalogChange,
    /// A commit cannot finish under latches now, and needs two phases. Nothing happened.
    NeedsTwoPhases,
}

/// Validates reads in other ranges for a commit at a timestamp. It must not wait for long.
pub(crate) type OutsideValidation<'a> =
    &'a (dyn Fn(Timestamp) -> BoxFuture<'a, Result<(), Refusal>> + Sync);

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        Self::Error(error)
    }
}

impl Replica {
    /// A replica over its group and its state.
    pub fn new(
        group: Group,
        state: Arc<RangeState>,
        runtime: Runtime,
        time_limit: Duration,
        disk_budget: Arc<DiskBudget>,
        replaced_limit: ReplacedLimit,
    ) -> Self {
        Self {
            group,
            state,
            runtime,
            time_limit,
            disk_budget,
            replaced_limit,
        }
    }

    /// The Raft group.
    pub fn group(&self) -> &Group {
        &self.group
    }

    /// The state.
    pub fn state(&self) -> &Arc<RangeState> {
        &self.state
    }

    /// Whether this replica may serve now. Lock-free for a single voter.
    pub fn leadership(&self) -> Option<Leadership> {
        self.group.leadership()
    }

    /// Whether this replica leads, or led when its group became quiescent. Only a hint, which does not wake
    /// the group; reads use [`Self::leadership`].
    pub fn is_presumed_leader(&self) -> bool {
        self.group.is_presumed_leader()
    }

    /// Waits up to `time_limit` for this replica to lead. Fails with [`Refusal::NotLeader`] as soon as another
    /// leader is known.
    pub async fn await_leadership(&self) -> Result<Leadership, Refusal> {
        self.await_leadership_within(self.time_limit).await
    }

    /// [`Self::await_leadership`] with the time that is left of a request's deadline.
    pub(crate) async fn await_leadership_within(
        &self,
        timeout: Duration,
    ) -> Result<Leadership, Refusal> {
        if let Some(leadership) = self.leadership() {
            return Ok(leadership);
        }
        let waited = self
            .runtime
            .timeout(timeout, self.lead_when_elected())
            .await;
        waited.unwrap_or_else(|| {
            let message = match self.group.leader_hint() {
                Some(peer) => format!(
                    "range {} is led by {}",
                    self.state.range, peer.node_store.node
                ),
                None => format!("range {} has no leader", self.state.range),
            };
            Err(Error::Unavailable { message }.into())
        })
    }

    async fn lead_when_elected(&self) -> Result<Leadership, Refusal> {
        loop {
            let group = self.group.clone();
            let barrier = self
                .runtime
                .run(async move { group.read_barrier().await })
                .await;
            match barrier {
                Some(Ok(leadership)) => return Ok(leadership),
                // Another replica leads, so waiting is unlikely to help.
                Some(Err(BarrierError::NotLeader { hint: Some(peer) }))
                    if peer.replica != self.group.replica() =>
                {
                    return Err(Refusal::NotLeader(Some(peer)));
                }
                Some(Err(_)) => {
                    if let Some(reason) = self.group.failure() {
                        let message = format!(
                            "range {} has failed: {reason}. Its data on this node is damaged, or \
                             this is a bug in Pontoon: restore the directory, or replace the node",
                            self.state.range
                        );
                        return Err(Error::Storage { message }.into());
                    }
                    self.runtime.sleep(RETRY).await;
                }
                None => {
                    let message = format!("range {} is shutting down", self.state.range);
                    return Err(Error::Unavailable { message }.into());
                }
            }
        }
    }

    /// Rejects a read below the safe point, under which garbage collection may have removed versions.
    pub(super) fn check_history(&self, at: Timestamp) -> Result<(), Error> {
        let safe_point = self.state.safe_point();
        if at < safe_point {
            Err(Error::HistoryGone { safe_point })
        } else {
            Ok(())
        }
    }

    /// The value of `key` as of `at`, if that needs no waiting: this replica leads, and no latch or intent
    /// blocks the read.
    pub fn try_get(&self, key: &[u8], at: Timestamp) -> Option<Result<Option<Bytes>, Error>> {
        let epoch = self.rows_epoch();
        self.leadership()?;
        if !self.state.contains(key) {
            return None;
        }
        self.state.load.note_read(key);
        if !self.state.latches.is_empty() || !self.state.intents.is_empty() {
            let span = ReadSpan::Point(Bytes::copy_from_slice(key));
            if self.state.latches.blocks_read(&span, at).is_some() {
                return None;
            }
            match self.foreign_intent(&span, NO_TXN, at) {
                Ok(None) => {}
                Ok(Some(_)) => return None,
                Err(error) => return Some(Err(error)),
            }
        }
        let value = self
            .check_history(at)
            .and_then(|()| mvcc::get(&*self.state.engine, key, at));
        (epoch == self.rows_epoch()).then_some(value)
    }

    /// Counts changes of the rows that bypass the log: snapshot installation, erasure, closing the replica. A
    /// read loads it before checking leadership, and discards its result if the value differs afterwards.
    ///
    /// Invariant: while it is unchanged, the rows are those the leader had, or newer: only a non-leader
    /// installs snapshots.
    pub(super) fn rows_epoch(&self) -> u64 {
        self.state.rows_epoch.load(Ordering::SeqCst)
    }

    /// Rejects a read if [`Self::rows_epoch`] no longer equals `before`.
    pub(super) fn check_rows_epoch(&self, before: u64) -> Result<(), Refusal> {
        if self.rows_epoch() == before {
            Ok(())
        } else {
            Err(Refusal::NotServed)
        }
    }

    /// The value of `key` as of `at`.
    pub async fn get(&self, key: &[u8], at: Timestamp) -> Result<Option<Bytes>, Refusal> {
        Ok(self
            .version_at(key, at)
            .await?
            .and_then(Version::into_value))
    }

    /// The version of `key` that a read at `at` sees, which may be a tombstone.
    pub(crate) async fn version_at(
        &self,
        key: &[u8],
        at: Timestamp,
    ) -> Result<Option<Version>, Refusal> {
        let span = ReadSpan::Point(Bytes::copy_from_slice(key));
        let epoch = self.rows_epoch();
        self.prepare_read(&span, NO_TXN, at).await?;
        self.state.load.note_read(key);
        self.check_history(at)?;
        let version = mvcc::version_at(&*self.state.engine, key, at)?;
        self.check_rows_epoch(epoch)?;
        Ok(version)
    }

    /// An intent in `span` of a transaction other than `own_txn` that may have committed at or below `at`.
    fn foreign_intent(
        &self,
        span: &ReadSpan,
        own_txn: Timestamp,
        at: Timestamp,
    ) -> Result<Option<ForeignIntent>, Error> {
        self.state.intents.foreign(span, own_txn, at)
    }

    /// Waits until all commits that a read of `span` at `at` must see are applied; fails on a blocking
    /// intent.
    ///
    /// Invariant: on success the read sees every commit at or below `at`. A multi-range transaction takes its
    /// commit timestamp after its prewrites or, for an async commit, under their latches. So one without
    /// intents here commits above `at`.
    pub(super) async fn prepare_read(
        &self,
        span: &ReadSpan,
        own_txn: Timestamp,
        at: Timestamp,
    ) -> Result<(), Refusal> {
        if self.leadership().is_none() {
            self.await_leadership().await?;
        }
        if !self.state.latches.is_empty() {
            self.wait_for_commits(span, at).await?;
        }
        self.check_readable(span, own_txn, at)
    }

    /// The checks of [`Self::prepare_read`] that follow its waits.
    pub(super) fn check_readable(
        &self,
        span: &ReadSpan,
        own_txn: Timestamp,
        at: Timestamp,
    ) -> Result<(), Refusal> {
        // If the keys move after this check, writes in their new range commit above `at`.
        if !self.state.serves_span(span) {
            return Err(Refusal::NotServed);
        }
        if self.state.planted.has(Fault::SkipIntents) {
            return Ok(());
        }
        match self.foreign_intent(span, own_txn, at)? {
            Some(foreign) => Err(Refusal::Intent(foreign)),
            None => Ok(()),
        }
    }

    /// The keys of `within` that were written between the beginning of `watch` and `at`, in order; `None` if
    /// the watch does not cover them or may have missed writes.
    pub async fn written_since(
        &self,
        watch: &Watch,
        within: &Span,
        at: Timestamp,
    ) -> Result<Option<Vec<Bytes>>, Refusal> {
        let read = ReadSpan::Range(within.clone());
        self.prepare_read(&read, NO_TXN, at).await?;
        self.check_history(at)?;
        if watch.is_of(&self.state.watches) {
            Ok(watch.written_until(within, at))
        } else {
            Ok(None)
        }
    }

    /// Starts tracking writes to `span`, for a caller that then scans it at `at`.
    pub fn watch(&self, span: Span, at: Timestamp) -> Watch {
        self.state.watches.begin(span, at)
    }

    /// Starts a scan of `span` as of `at`.
    pub async fn scan(
        &self,
        span: &Span,
        reverse: bool,
        at: Timestamp,
    ) -> Result<VersionScan, Refusal> {
        self.scan_as(span, reverse, at, false).await
    }

    /// [`Self::scan`]. A provisional one leaves out the keys that commits in flight delete, instead of waiting for them:
    /// their rows are locked now, and gone if the commits succeed.
    pub(crate) async fn scan_as(
        &self,
        span: &Span,
        reverse: bool,
        at: Timestamp,
        is_provisional: bool,
    ) -> Result<VersionScan, Refusal> {
        let read = ReadSpan::Range(span.clone());
        let epoch = self.rows_epoch();
        let skipper = self.state.dead_spans.skipper(span, reverse, at);
        let deleted = (is_provisional && self.leadership().is_some())
            .then(|| self.state.latches.pending_deletes(span, at))
            .flatten();
        match deleted {
            Some(_) => self.check_readable(&read, NO_TXN, at)?,
            None => self.prepare_read(&read, NO_TXN, at).await?,
        }
        self.state.load.note_read(&span.start);
        self.check_history(at)?;
        let snapshot = self.state.engine.snapshot();
        self.check_rows_epoch(epoch)?;
        Ok(VersionScan::skipping(snapshot, skipper, at).without(deleted.unwrap_or_default()))
    }

    /// Waits until every commit at or below `at` that writes to the span is applied here.
    ///
    /// Invariant: a subsequent read at `at` sees all of them. A commit that arrives later takes its latches
    /// later, and so gets a later timestamp.
    ///
    /// # Errors
    /// [`Refusal::NotLeader`] when this replica stops leading first.
    pub(crate) async fn wait_for_commits(
        &self,
        span: &ReadSpan,
        at: Timestamp,
    ) -> Result<(), Refusal> {
        if self.state.latches.blocks_read(span, at).is_none() {
            return Ok(());
        }
        let applied = self.state.latches.wait_for_present_writers(span, at);
        let waited = self.while_leading(applied).boxed().await;
        waited.ok_or_else(|| Refusal::NotLeader(self.group.leader_hint()))
    }

    /// Takes latches; `None` when this replica has stopped leading while it waited for them.
    pub(super) async fn latched(&self, request: LatchRequest) -> Option<LatchGuard> {
        self.while_leading(self.state.latches.acquire(request))
            .await
    }

    /// Awaits a latch wait, checking periodically for leadership; `None` once that is lost. Latches are
    /// released on apply, which may never happen without a leader or on a closed replica.
    async fn while_leading<T>(&self, wait: impl Future<Output = T>) -> Option<T> {
        let mut wait = std::pin::pin!(wait);
        loop {
            let waited = self.runtime.timeout(LEADERSHIP_CHECK, wait.as_mut()).await;
            if waited.is_some() || self.leadership().is_none() {
                return waited;
            }
        }
    }

    /// Waits for the commits up to `upto`, then checks that nothing in `reads` has a version newer than the
    /// read, even one above `upto`. Ignores the intents of `own_txn`.
    pub async fn validate(
        &self,
        reads: &[ReadEntry],
        own_txn: Timestamp,
        upto: Timestamp,
        timestamps: &dyn TimestampSource,
    ) -> Result<(), Refusal> {
        let epoch = self.rows_epoch();
        for read in reads {
            self.prepare_read(&read.span, own_txn, upto).await?;
            // Tombstones written since the read may have been collected: the safe point can pass a
            // transaction of another node.
            self.check_history(read.at)?;
        }
        if self.state.planted.has(Fault::SkipValidation) {
            return Ok(());
        }
        evaluate::validate(&self.state, reads, timestamps)?;
        self.check_rows_epoch(epoch)
    }

    /// When `key` was last written, once every commit at or below `upto` is applied.
    pub async fn last_written(
        &self,
        key: &Bytes,
        upto: Timestamp,
    ) -> Result<Option<Timestamp>, Refusal> {
        let epoch = self.rows_epoch();
        self.prepare_read(&ReadSpan::Point(key.clone()), NO_TXN, upto)
            .await?;
        let newest = mvcc::newest(&*self.state.engine, key)?;
        self.check_rows_epoch(epoch)?;
        Ok(newest.map(|newest| newest.commit))
    }

    /// [`Self::last_written`], if that needs no waiting.
    pub fn try_last_written(&self, key: &Bytes) -> Option<Result<Option<Timestamp>, Error>> {
        let written = self.try_last_written_of(std::slice::from_ref(key))?;
        Some(written.map(|written| written.into_iter().next().flatten()))
    }

    /// The same for all of `keys`, which are in order; `None` unless the range holds them all.
    pub fn try_last_written_of(
        &self,
        keys: &[Bytes],
    ) -> Option<Result<Vec<Option<Timestamp>>, Error>> {
        let epoch = self.rows_epoch();
        self.leadership()?;
        let (first, last) = (keys.first()?, keys.last()?);
        if !self.state.contains(first) || !self.state.contains(last) {
            return None;
        }
        if !self.state.latches.is_empty() || !self.state.intents.is_empty() {
            let span = match keys {
                [key] => ReadSpan::Point(key.clone()),
                _ => ReadSpan::Range(Span {
                    start: first.clone(),
                    end: after(last),
                }),
            };
            let latched = self.state.latches.blocks_read(&span, Timestamp::MAX);
            if latched.is_some() {
                return None;
            }
            match self.foreign_intent(&span, NO_TXN, Timestamp::MAX) {
                Ok(None) => {}
                Ok(Some(_)) => return None,
                Err(error) => return Some(Err(error)),
            }
        }
        let engine = &*self.state.engine;
        let mut versions = Lookup::new(engine, Space::Newest, keys.len(), last);
        let written = keys.iter().map(|key| {
            let newest = mvcc::newest_of(&mut versions, key)?;
            Ok(newest.map(|newest| newest.commit))
        });
        let written = written.collect();
        (epoch == self.rows_epoch()).then_some(written)
    }

    /// Commits a transaction whose writes lie in this range, exactly once. So do the reads of `request`; `outside`
    /// validates any others. `is_retry` marks a request that may have committed.
    ///
    /// Durability: on `Ok` a quorum has the commit on disk. Until it is applied, its latches block readers of
    /// its writes. An unknown outcome is looked up in the next term, by the start timestamp in the versions;
    /// [`Error::Ambiguous`] if this replica cannot do so. [`Error::LowDiskSpace`] if the disk is too full: nothing
    /// was proposed. Cancellation: dropping the future leaves the outcome unknown.
    pub(crate) async fn commit(
        &self,
        (request, outside): (&CommitRequest, Option<OutsideValidation<'_>>),
        is_retry: bool,
        timestamps: &dyn TimestampSource,
    ) -> Result<Timestamp, Refusal> {
        // Admit only once, before proposing: a proposal must run to completion, and a retried request may
        // already have committed.
        if !is_retry {
            self.admit(&request.writes, request.bytes())?;
        }
        let keys: Arc<[Bytes]> = request.writes.keys().cloned().collect();
        self.state.load.note_commit(&keys);
        let mut may_have_committed = is_retry;
        for _ in 0..ATTEMPTS_MAX {
            let attempt = if may_have_committed {
                let again = self.attempt((request, outside), &keys, timestamps, true);
                let again = self.runtime.timeout(self.time_limit, again).boxed().await;
                again.unwrap_or(Err(Error::Ambiguous.into()))
            } else {
                self.attempt((request, outside), &keys, timestamps, false)
                    .boxed()
                    .await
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
        let message = format!("range {} changes leaders too often", self.state.range);
        Err(Error::Unavailable { message }.into())
    }

    /// One attempt of [`Self::commit`]. `keys` are the written keys; with `retry`, an earlier attempt may
    /// have committed.
    async fn attempt(
        &self,
        (request, outside): (&CommitRequest, Option<OutsideValidation<'_>>),
        keys: &Arc<[Bytes]>,
        timestamps: &dyn TimestampSource,
        retry: bool,
    ) -> Result<Attempt, Refusal> {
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
                .all(|read| self.state.serves_span(&read.span));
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
        if request.start < self.state.safe_point() {
            return Err(Refusal::Error(if retry {
                Error::Ambiguous
            } else {
                Error::HistoryGone {
                    safe_point: self.state.safe_point(),
                }
            }));
        }
        self.no_intent_on(request.start, keys)?;
        let replaced = match evaluate::check_writes(self, request, timestamps)? {
            Checked::Free(replaced) => replaced,
            Checked::Committed(at) => return Ok(Attempt::Committed(at)),
        };
        let changes_catalog = request.writes.contains_key(keys::CATALOG_VERSION);
        let reading = evaluate::commit_reading(changes_catalog, timestamps).await?;
        let commit = reading.at;
        guard.set_commit(commit);
        debug_assert!(
            request.reads.iter().all(|read| read.at < commit)
                && request.writes.values().all(|write| write.base < commit),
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
        let body = Body::Commit(evaluate::rows(request, replaced, commit));
        Ok(match self.propose_latched(guard, leadership, body).await? {
            ProposalOutcome::Done => Attempt::Committed(commit),
            ProposalOutcome::Refused => Attempt::Again,
            ProposalOutcome::Unknown => Attempt::Unknown,
        })
    }

    /// Checks that the reads of `request` are unchanged at `commit`. The caller holds latches on them.
    fn validate_latched(
        &self,
        request: &CommitRequest,
        commit: Timestamp,
        timestamps: &dyn TimestampSource,
    ) -> Result<(), Refusal> {
        if request.reads.is_empty() || self.state.planted.has(Fault::SkipValidation) {
            return Ok(());
        }
        for read in &request.reads {
            // A transaction that starts after `commit` also commits after it.
            if let Some(foreign) = self.foreign_intent(&read.span, request.start, commit)? {
                return Err(Refusal::Intent(foreign));
            }
        }
        Ok(evaluate::validate(&self.state, &request.reads, timestamps)?)
    }

    /// Replicates a command evaluated under `guard` in `leadership`. The latches are released on apply.
    pub(super) async fn propose_latched(
        &self,
        guard: LatchGuard,
        leadership: Leadership,
        body: Body,
    ) -> Result<ProposalOutcome, Error> {
        let command = Command {
            term: leadership.term,
            generation: self.state.descriptor.read().generation,
            latch_holder: guard.id(),
            body,
        };
        #[cfg(test)]
        self.delay_proposal().await;
        // Invariant: a frozen range proposes only `Unfreeze`. Freezing latches the whole range, so every later
        // latch holder sees the frozen state.
        if self.state.is_frozen() && command.body != Body::Unfreeze {
            return Ok(ProposalOutcome::Refused);
        }
        // Invariant: every proposed command can be applied.
        check_keys(&command.body)?;
        // Invariant: a proposal runs to completion even if the caller is cancelled, because a rejected
        // proposal has no entry that would release its latches.
        let replicated = replicate(self.group.clone(), guard, command);
        self.runtime.run_to_completion(replicated).await
    }

    /// Delays some proposals before they reach the log.
    #[cfg(test)]
    async fn delay_proposal(&self) {
        let delay_ms_max = self.state.proposal_delay_ms.load(Ordering::Relaxed);
        if delay_ms_max == 0 {
            return;
        }
        let turn = self.state.delayed_proposals.fetch_add(1, Ordering::Relaxed);
        if turn.is_multiple_of(DELAY_EVERY) {
            let wait = turn.wrapping_mul(0x9e37_79b9_7f4a_7c15) % delay_ms_max;
            self.runtime.sleep(Duration::from_millis(wait)).await;
        }
    }

    /// Refuses when one of `keys` has an intent of another transaction.
    fn no_intent_on(&self, own_txn: Timestamp, keys: &[Bytes]) -> Result<(), Refusal> {
        if self.state.intents.is_empty() {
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
        if self.state.planted.has(Fault::CommitsAgain) {
            return Ok(None);
        }
        // All of its writes are in one entry, so any of its keys will do.
        let Some(key) = request.writes.first_key() else {
            return Ok(None);
        };
        mvcc::committed_by(&*self.state.engine, key, request.start)
    }

    /// Replicates a command that writes no rows, without latches. It skips the check for free disk space: the
    /// timestamp oracle reserves its timestamps this way, and without them reads would stop too.
    pub(crate) async fn propose(&self, body: Body) -> Result<Leadership, Refusal> {
        check_keys(&body)?;
        let leadership = self.await_leadership().await?;
        let generation = self.state.descriptor.read().generation;
        let command = Command {
            term: leadership.term,
            generation,
            latch_holder: 0,
            body,
        };
        let unavailable = |message: String| Refusal::from(Error::Unavailable { message });
        let done = self.group.propose(command.encode()).await;
        let done = done.map_err(|error| unavailable(error.to_string()))?;
        match Outcome::decode(&done.reply) {
            Some(Outcome::Applied) => Ok(leadership),
            _ => Err(unavailable(format!(
                "range {} has changed leader",
                self.state.range
            ))),
        }
    }
}

/// Commands up to this size are acknowledged before they are applied. A stream of larger ones could build an
/// unbounded apply backlog.
const EARLY_ACK_BYTES_MAX: usize = 64 << 10;

/// Rejects a command with a key that exceeds the engine's limit.
fn check_keys(body: &Body) -> Result<(), Error> {
    match body.too_long() {
        None => Ok(()),
        Some(bytes) => Err(Error::KeyTooLong {
            bytes,
            limit: ENGINE_KEY_BYTES_MAX,
        }),
    }
}

/// Proposes a command under the latches of `guard`.
async fn replicate(
    group: Group,
    mut guard: LatchGuard,
    command: Command,
) -> Result<ProposalOutcome, Error> {
    let (term, encoded) = (command.term, command.encode());
    guard.in_flight(term);
    // A merge can be rejected on apply for reasons other than term and bounds. The latches of a load do not
    // block readers.
    let waits_for_apply = matches!(command.body, Body::Merge(_))
        || Command::is_of_load(&encoded)
        || encoded.len() > EARLY_ACK_BYTES_MAX;
    drop(command);
    let proposed = if waits_for_apply {
        group.propose(encoded).await.map(Committed::Applied)
    } else {
        group.propose_unapplied(encoded, term).await
    };
    match proposed {
        // Invariant: a command acknowledged before apply takes effect. Its entry has the term of its
        // evaluation, and its latches block any change of the bounds until it is applied. They also block
        // readers and other requests until then.
        Ok(Committed::Unapplied) => {
            guard.mark_acknowledged();
            Ok(ProposalOutcome::Done)
        }
        Ok(Committed::Applied(done)) => match Outcome::decode(&done.reply) {
            Some(Outcome::Applied) => Ok(ProposalOutcome::Done),
            Some(Outcome::OtherTerm | Outcome::OtherBounds | Outcome::KeyTooLong) => {
                Ok(ProposalOutcome::Refused)
            }
            None => Ok(ProposalOutcome::Unknown),
        },
        Err(ProposeError::Ambiguous { .. }) => Ok(ProposalOutcome::Unknown),
        Err(ProposeError::NotLeader { .. } | ProposeError::Stopped) => {
            guard.not_proposed();
            Ok(ProposalOutcome::Refused)
        }
        Err(ProposeError::TooLarge { bytes, limit }) => {
            guard.not_proposed();
            Err(Error::TooLarge { bytes, limit })
        }
    }
}

/// Converts a refusal into an error, for operations that intents do not block.
pub(crate) fn into_error(refusal: Refusal) -> Error {
    match refusal {
        Refusal::Error(error) => error,
        Refusal::Intent(foreign) => Error::Unavailable {
            message: format!("blocked by an intent of {}", foreign.start),
        },
        Refusal::CatalogChange => Error::Conflict {
            reason: ConflictReason::ReadWrite,
        },
        Refusal::NotServed | Refusal::NeedsTwoPhases => Error::Unavailable {
            message: "the range does not hold the key any more".into(),
        },
        Refusal::NotLeader(leader) => Error::Unavailable {
            message: match leader {
                Some(leader) => format!("the range is led by {}", leader.node_store.node),
                None => "the range is led elsewhere".into(),
            },
        },
    }
}
