//! Multi-range commits: two-phase commit with intents and one transaction record.
//!
//! The *primary key* is, as in Percolator, the written key at which that record is stored.
//!
//! ```text
//!  1 prewrite   intents in all written ranges, in parallel, each naming the primary key
//!  2 timestamp  take the commit timestamp c once all intents are written or latched
//!  3 validate   no read span has a newer version up to c, or another transaction's intent
//!               and the session's advisory locks, its *fence*, are still held at c
//!  4 decide     write the record at the primary key; that range's intents become versions at c
//!               meanwhile, release the row locks on other nodes
//!  5 resolve    the other intents, after the acknowledgement; then remove the record
//! ```
//!
//! With few keys and nothing to validate, the client waits only for step 1 (*async commit*): each range takes
//! a timestamp under its prewrite latches, the largest is c, and the record is written after the
//! acknowledgement. Reads allow that too, if the leaders validate them under their latches: each gets one request, a
//! [joint prewrite](super::joint). Through [links](crate::range::link) that leaves nothing to clean up.
//! Spilled writes are prewritten in batches ([`super::large`]).
//!
//! Invariant: c is taken when all intents are applied or latched. So of two transactions, the one with the
//! larger timestamp sees the other's intents or versions when it validates.
//! Invariant: a commit waits only for older transactions. It rolls back a conflicting younger one through its
//! primary key, unless that has committed (wound-wait). So there is no cycle.
//! Invariant: an async commit is committed once all its intents are written. After the first prewrite, any
//! error requires a lookup of the outcome, even a conflict: a retried prewrite can conflict with its own
//! versions if recovery has completed the commit meanwhile.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
#[cfg(test)]
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures::future::{Either, join, select, try_join, try_join_all};
use futures::{FutureExt, TryFutureExt};
use parking_lot::Mutex;
use tokio::task::AbortHandle;

use crate::Feature;
use crate::error::{ConflictReason, Error};
use crate::fault::Fault;
use crate::keys::{self, Span};
use crate::mvcc::Outcome;
use crate::oracle::OracleReading;
use crate::range::{
    DecidedBy, HEARTBEAT_INTERVAL, PrewriteRequest, Prewritten, Push, ReadEntry, Refusal, Status,
    Writes, commit_reading, into_error,
};
use crate::requests::{Decide, HeartbeatTxn, JointPrewrite, TimedPrewrite};
use crate::routing::{Deadline, PushPolicy, RangeWrites, Router, unambiguous};
use crate::timestamp::Timestamp;
use crate::traffic::{CommitKind, Traffic};
use crate::txn::TxnContext;
use crate::txn::catalog_dependencies::CatalogDependencies;
use crate::txn::large::in_order;
use crate::txn::locking::session_lock::{SessionLock, check_held_at};
use crate::txn::state::HeldLocks;
use crate::txn::writing::buffer::WriteView;

/// Keys that an async commit writes, at most: the intent at its primary key names them all.
const ASYNC_KEYS_MAX: usize = 256;

/// Whether an async commit can write these keys: they are few, and each is short enough for a record.
pub(super) fn suit_async_commit<'k>(mut keys: impl ExactSizeIterator<Item = &'k Bytes>) -> bool {
    keys.len() <= ASYNC_KEYS_MAX && keys.all(|key| keys::is_within_limit(key))
}

/// The write set of a transaction.
pub(super) enum WriteSet {
    /// All of it is in memory.
    Small(Arc<Writes>),
    /// All of it is in files.
    Large(WriteView),
}

impl WriteSet {
    /// The primary key: the first key short enough to derive a transaction record's key from it. For spilled
    /// writes it must be the very first key, because the first batch must write the primary intent. A commit that
    /// ends a prepared transaction takes its header, and so passes its claims.
    ///
    /// # Errors
    /// [`Error::KeyTooLong`] when there is none.
    fn primary(&self, router: &Router) -> Result<Bytes, Error> {
        if let Some(key) = (self.prepared_header()).or_else(|| self.first_local_key(router)) {
            return Ok(key.clone());
        }
        let (first, short_key) = match self {
            Self::Small(writes) => {
                let short_key = writes.keys().find(|key| keys::is_within_limit(key));
                (writes.first_key().cloned(), short_key.cloned())
            }
            Self::Large(writes) => {
                let first = writes.in_order().next().transpose()?;
                (first.map(|(key, _)| key), None)
            }
        };
        let primary = short_key.or(first).ok_or(Error::Finished)?;
        keys::check_key_length(&primary)?;
        Ok(primary)
    }

    /// The header of a prepared transaction, if it is written.
    fn prepared_header(&self) -> Option<&Bytes> {
        let Self::Small(writes) = self else {
            return None;
        };
        let mut below_tables = writes.keys().take_while(|key| key[..] < [keys::TABLE][..]);
        below_tables.find(|key| keys::prepared::id_of_header(key).is_some())
    }

    /// A primary key whose record this node writes without a request. Writes of cluster metadata keep theirs in range 1,
    /// where the coordinator learns the outcome.
    fn first_local_key(&self, router: &Router) -> Option<&Bytes> {
        let writes = self.async_writes()?;
        let has_metadata = keys::system_span().contains(writes.first_key()?);
        let is_local = |key: &&Bytes| {
            let replica = router.ranges.at(key);
            replica.is_some_and(|replica| replica.is_presumed_leader())
        };
        (!has_metadata).then(|| writes.keys().find(is_local))?
    }

    /// The writes, if eligible for an async commit.
    fn async_writes(&self) -> Option<&Arc<Writes>> {
        let Self::Small(writes) = self else {
            return None;
        };
        suit_async_commit(writes.keys()).then_some(writes)
    }

    fn changes_catalog(&self) -> Result<bool, Error> {
        Ok(match self {
            Self::Small(writes) => writes.contains_key(keys::CATALOG_VERSION),
            Self::Large(writes) => writes.get(keys::CATALOG_VERSION)?.is_some(),
        })
    }
}

/// The request that writes intents.
#[derive(Clone, Copy)]
pub(super) enum PrewriteMode<'a> {
    Plain(&'a DecidedBy),
    /// A [`TimedPrewrite`]. The latest of their timestamps is from after the latches of all.
    Timed,
}

/// A multi-range commit in progress. Dropping it cleans up its intents and record in the background.
pub(super) struct Commit {
    pub(super) txn_context: Arc<TxnContext>,
    pub(super) start: Timestamp,
    pub(super) primary: Bytes,
    /// The spans that may contain its intents, by range id; empty before the first prewrite.
    spans: Mutex<BTreeMap<u64, Span>>,
    /// Its keys in the range of the primary key.
    primary_range_keys: Mutex<Arc<[Bytes]>>,
    /// How it ended, once that is known here.
    pub(super) known_outcome: Option<Outcome>,
    /// It is a successful async commit whose record is not written yet.
    pub(super) unrecorded: bool,
    /// It has few keys, so its clean-up delays no other.
    is_small: bool,
}

/// A transaction whose reads and writes span several ranges, whose writes have spilled, or that has a fence.
pub(super) struct CommitContents<'a> {
    pub(super) start: Timestamp,
    pub(super) written: WriteSet,
    pub(super) reads: &'a [ReadEntry],
    pub(super) dependencies: Option<CatalogDependencies>,
    pub(super) fence: &'a [Arc<SessionLock>],
}

/// Commits a transaction, and releases some of its `locks` on other nodes meanwhile.
///
/// # Errors
/// [`Error::Conflict`] on a conflict with another transaction; [`Error::Ambiguous`] when the decision was
/// proposed and its outcome cannot be determined.
pub(super) async fn commit(
    txn_context: &Arc<TxnContext>,
    contents: CommitContents<'_>,
    locks: &mut HeldLocks<'_>,
) -> Result<Timestamp, Error> {
    let CommitContents {
        start,
        ref written,
        reads,
        ref dependencies,
        fence,
    } = contents;
    let mut commit = Commit {
        txn_context: Arc::clone(txn_context),
        start,
        primary: written.primary(&txn_context.router)?,
        spans: Mutex::default(),
        primary_range_keys: Mutex::new(Arc::from([])),
        known_outcome: None,
        unrecorded: false,
        is_small: written.async_writes().is_some(),
    };
    if let Some(writes) = written.async_writes()
        && fence.is_empty()
        && may_commit_under_latches(txn_context, writes)
        && commit.is_catalog_unchanged(dependencies.as_ref())
    {
        let request = JointPrewrite {
            start,
            primary: commit.primary.clone(),
            writes: Arc::clone(writes),
            elsewhere: Vec::new(),
            reads: reads.to_vec(),
            catalog_at: dependencies.as_ref().map(|dependencies| dependencies.at),
            locks: locks.remote_ranges(),
        };
        if let Some(receipt) = commit.prewrite_jointly(request).boxed().await? {
            Traffic::note_commit(match receipt.has_intents {
                true => CommitKind::Async,
                false => CommitKind::Linked,
            });
            return Ok(locks.note_commit(&receipt));
        }
    }
    commit.run(&contents, locks).await
}

/// Whether the leader of `writes` may validate reads in other ranges while it holds their latches.
pub(super) fn may_commit_under_latches(txn_context: &TxnContext, writes: &Writes) -> bool {
    let router = &txn_context.router;
    router
        .view_cache
        .cluster_version()
        .supports(Feature::LatchedCommits)
        && !writes.contains_key(keys::CATALOG_VERSION)
        && !router.planted.needs_two_phases()
}

fn conflict() -> Error {
    let reason = ConflictReason::ConcurrentUpdate;
    Error::Conflict { reason }
}

impl Commit {
    /// A known catalog change needs validation, which rules out an async commit. A change that this node has not seen
    /// yet makes the leaders refuse one.
    fn is_catalog_unchanged(&self, dependencies: Option<&CatalogDependencies>) -> bool {
        let catalog_changed_at = self.txn_context.last_catalog_change();
        dependencies.is_none_or(|dependencies| catalog_changed_at <= dependencies.at)
    }

    async fn run(
        &mut self,
        contents: &CommitContents<'_>,
        locks: &mut HeldLocks<'_>,
    ) -> Result<Timestamp, Error> {
        let CommitContents {
            written,
            reads,
            dependencies,
            fence,
            ..
        } = contents;
        let changes_catalog = written.changes_catalog()?;
        let is_catalog_unchanged = self.is_catalog_unchanged(dependencies.as_ref());
        let validates = !reads.is_empty() || !fence.is_empty() || locks.deferred.is_some();
        let async_writes = match !validates && !changes_catalog && is_catalog_unchanged {
            true => written.async_writes(),
            false => None,
        };
        let async_writes =
            async_writes.filter(|_| !self.txn_context.router.planted.needs_txn_record());
        let _own_task = matches!(written, WriteSet::Large(_)).then(|| HeartbeatTask::start(self));
        let outcome = {
            let heartbeats = send_txn_heartbeats(&self.txn_context, &self.primary, self.start);
            let working = async {
                match async_writes {
                    Some(writes) => self.commit_async(writes, dependencies.as_ref()).await,
                    None => self.prewrite_and_decide(contents, locks).await,
                }
            };
            while_sending(heartbeats, working.boxed()).await
        };
        let commit = match outcome {
            Ok(decided_outcome) => {
                self.unrecorded = async_writes.is_some();
                self.end(decided_outcome)
            }
            Err(error) if async_writes.is_some() || error.is_ambiguous() => {
                self.resolve_outcome(error).await
            }
            Err(error) => Err(error),
        }?;
        Traffic::note_commit(match written {
            _ if async_writes.is_some() => CommitKind::Async,
            WriteSet::Small(writes) if !self.goes_in_pieces(writes) => CommitKind::TwoPhase,
            _ => CommitKind::Large,
        });
        Ok(commit)
    }

    /// Keeps `outcome` for the cleanup on drop; returns the commit timestamp, or a conflict for a rollback.
    fn end(&mut self, outcome: Outcome) -> Result<Timestamp, Error> {
        self.known_outcome = Some(outcome);
        match outcome {
            Outcome::Committed(commit) => Ok(commit),
            Outcome::RolledBack => Err(conflict()),
        }
    }

    /// Async commit: the transaction is committed once all intents are written.
    async fn commit_async(
        &self,
        writes: &Arc<Writes>,
        dependencies: Option<&CatalogDependencies>,
    ) -> Result<Outcome, Error> {
        let catalog_at = dependencies.map(|dependencies| dependencies.at);
        let by = DecidedBy::all_intents(writes.keys(), &self.primary, catalog_at);
        let latest = self.prewrite_all(writes, PrewriteMode::Plain(&by)).await?;
        Ok(Outcome::Committed(latest.ok_or(Error::Ambiguous)?.at))
    }

    /// Steps 1 to 4 of a commit that its record decides. The `planted` faults are bugs that tests inject.
    async fn prewrite_and_decide(
        &self,
        contents: &CommitContents<'_>,
        locks: &mut HeldLocks<'_>,
    ) -> Result<Outcome, Error> {
        let CommitContents {
            written,
            reads,
            dependencies,
            fence,
            ..
        } = contents;
        let router = &self.txn_context.router;
        let early = match router.planted.has(Fault::EarlyTimestamps) {
            true => Some(router.timestamps.now().await?),
            false => None,
        };
        // No error before the decision is ambiguous: the transaction can still be rolled back.
        let reading = self.prewrite_for_record(contents).await;
        let reading = match reading.map_err(unambiguous)? {
            Some(reading) => reading,
            None => commit_reading(written.changes_catalog()?, &*router.timestamps).await?,
        };
        let commit = reading.at;
        let commit = early.unwrap_or(commit);
        debug_assert!(
            self.start < commit && reads.iter().all(|read| read.at < commit),
            "Invariant: a commit timestamp is above everything the transaction has read"
        );
        let valid = router.validate(reads, self.start, commit, true);
        let unlocked = router.check_locks(locks.deferred.as_ref());
        let checked = try_join(valid, unlocked.map_err(into_error)).await;
        checked.map_err(unambiguous)?;
        if let Some(dependencies) = dependencies
            && !reading.catalog_unchanged_since(dependencies.at)
        {
            let reads = dependencies.reads();
            let valid = router.validate(&reads, self.start, commit, true).await;
            valid.map_err(unambiguous)?;
        }
        if !fence.is_empty() {
            let held = check_held_at(&self.txn_context, fence, commit).await;
            held.map_err(unambiguous)?;
        }
        #[cfg(test)]
        if let late_ms @ 1.. = router.planted.decides_late_ms.load(Ordering::Relaxed) {
            router
                .runtime
                .sleep(std::time::Duration::from_millis(late_ms))
                .await;
        }
        let primary_range_keys = Arc::clone(&self.primary_range_keys.lock());
        let (at, spans) = ((self.start, commit), self.spans());
        let decided = router.record_commit(&self.primary, at, &primary_range_keys, &spans);
        // The next holder of a lock reads above `commit`, and so waits at the intents for the decision.
        join(decided, locks.release_remote()).await.0
    }

    /// Writes the intents of a commit that its record decides. Returns its timestamp, if the leaders have taken that.
    async fn prewrite_for_record(
        &self,
        contents: &CommitContents<'_>,
    ) -> Result<Option<OracleReading>, Error> {
        let (router, written) = (&self.txn_context.router, &contents.written);
        let pieces = match written {
            WriteSet::Small(writes) if !self.goes_in_pieces(writes) => {
                // A fence needs a timestamp of the gateway, and a catalog change an announced one.
                let saves_a_wait = router.check_coordinator().is_err()
                    && contents.fence.is_empty()
                    && !written.changes_catalog()?
                    && (router.view_cache.cluster_version()).supports(Feature::TimedPrewrites);
                if saves_a_wait {
                    return self.prewrite_all(writes, PrewriteMode::Timed).await;
                }
                let mode = PrewriteMode::Plain(&DecidedBy::Record);
                return self.prewrite_all(writes, mode).await.map(|_| None);
            }
            WriteSet::Small(writes) => in_order(Arc::clone(writes)),
            WriteSet::Large(writes) => Box::new(writes.in_order()),
        };
        self.prewrite_in_pieces(pieces).await.map(|()| None)
    }

    /// Writes all intents. Returns the latest timestamp that their ranges have taken, if each has taken one.
    async fn prewrite_all(
        &self,
        writes: &Arc<Writes>,
        by: PrewriteMode<'_>,
    ) -> Result<Option<OracleReading>, Error> {
        let router = &self.txn_context.router;
        let deadline = &router.deadline();
        let attempt = || self.try_prewrite_all(writes, by, deadline);
        router
            .while_ranges_move(deadline, attempt)
            .await
            .map_err(into_error)
    }

    async fn try_prewrite_all(
        &self,
        writes: &Arc<Writes>,
        by: PrewriteMode<'_>,
        deadline: &Deadline,
    ) -> Result<Option<OracleReading>, Refusal> {
        let mut parts = self.txn_context.router.group_by_range(writes)?;
        self.note_parts(&parts)?;
        if self.txn_context.router.planted.has(Fault::DecidesEarly) {
            parts.retain(|part| part.writes.contains_key(&self.primary));
        }
        let prewrites = parts
            .iter()
            .map(|part| self.prewrite(part, by, deadline).boxed());
        let readings = Option::<Vec<_>>::from_iter(try_join_all(prewrites).await?);
        Ok(readings.and_then(|all| all.into_iter().max_by_key(|reading| reading.at)))
    }

    /// Notes all parts of the writes for the cleanup, and returns that of the primary key.
    pub(super) fn note_parts<'p>(
        &self,
        parts: &'p [RangeWrites],
    ) -> Result<&'p RangeWrites, Refusal> {
        self.record_spans(parts);
        let part = parts
            .iter()
            .find(|part| part.writes.contains_key(&self.primary));
        let part = part.ok_or(Refusal::NotServed)?;
        *self.primary_range_keys.lock() = part.writes.keys().cloned().collect();
        Ok(part)
    }

    /// Notes where intents are about to be written.
    pub(super) fn record_spans(&self, parts: &[RangeWrites]) {
        for part in parts {
            if let Some(span) = part.span() {
                self.record_span(part.route.range(), span);
            }
        }
    }

    /// [`Self::record_spans`] for one span of a range.
    pub(super) fn record_span(&self, range: u64, span: Span) {
        let mut spans = self.spans.lock();
        let known = spans.entry(range).or_insert_with(|| span.clone());
        known.start = span.start.min(known.start.clone());
        known.end = span.end.max(known.end.clone());
    }

    /// Notes that it has no intents.
    pub(super) fn forget_spans(&self) {
        self.spans.lock().clear();
    }

    fn spans(&self) -> Vec<Span> {
        self.spans.lock().values().cloned().collect()
    }

    /// Writes the intents of one range, waiting for older transactions and rolling back younger ones. Returns the
    /// timestamp that the range has taken for an async commit or a timed prewrite.
    pub(super) async fn prewrite(
        &self,
        part: &RangeWrites,
        by: PrewriteMode<'_>,
        deadline: &Deadline,
    ) -> Result<Option<OracleReading>, Refusal> {
        let request = PrewriteRequest {
            start: self.start,
            primary: self.primary.clone(),
            writes: Arc::clone(&part.writes),
            by: match by {
                PrewriteMode::Plain(by) => by.clone(),
                PrewriteMode::Timed => DecidedBy::Record,
            },
        };
        let (router, route) = (&self.txn_context.router, &part.route);
        loop {
            let request = request.clone();
            let (prewritten, reading) = match by {
                PrewriteMode::Plain(_) => (router.send(route, request, deadline).await?, None),
                PrewriteMode::Timed => router.send(route, TimedPrewrite(request), deadline).await?,
            };
            match prewritten {
                Prewritten::Written(at)
                    if matches!(by, PrewriteMode::Plain(DecidedBy::AllIntents { .. })) =>
                {
                    return Ok(Some(OracleReading::with_unknown_catalog(at)));
                }
                // The timestamp in the intents of a joint prewrite may precede the latches of other keys.
                Prewritten::Written(_) => return Ok(reading),
                Prewritten::Blocked(foreign) => {
                    let policy = PushPolicy {
                        upto: Timestamp::MAX,
                        force: self.start < foreign.start,
                    };
                    self.txn_context
                        .router
                        .wait_for_intent(&foreign, policy)
                        .await?;
                    deadline.reset();
                }
            }
        }
    }

    /// Determines the outcome of a commit that failed with `error`. If it did not commit, returns `error`, or
    /// a conflict in place of [`Error::Ambiguous`].
    pub(super) async fn resolve_outcome(&mut self, error: Error) -> Result<Timestamp, Error> {
        match self
            .txn_context
            .router
            .push(&self.primary, self.start, Push::End)
            .await
        {
            Ok(Status::Ended(outcome)) => self.end(outcome).map_err(|conflict| match error {
                Error::Ambiguous => conflict,
                other => other,
            }),
            _ => Err(Error::Ambiguous),
        }
    }
}

pub(super) enum Never {}

pub(super) async fn while_sending<T>(
    heartbeats: impl Future<Output = Never>,
    work: impl Future<Output = T>,
) -> T {
    match select(pin!(heartbeats), pin!(work)).await {
        Either::Left((never, _)) => match never {},
        Either::Right((done, _)) => done,
    }
}

/// Sends the heartbeats of a large commit until it is dropped. The commit's own task may not be polled for seconds: it
/// reads files, and the thread of a long statement has a low priority.
struct HeartbeatTask(AbortHandle);

impl HeartbeatTask {
    fn start(commit: &Commit) -> Self {
        let txn_context = Arc::clone(&commit.txn_context);
        let (primary, start) = (commit.primary.clone(), commit.start);
        let send = async move { match send_txn_heartbeats(&txn_context, &primary, start).await {} };
        Self(commit.txn_context.runtime.spawn(send).abort_handle())
    }
}

impl Drop for HeartbeatTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Sends transaction heartbeats until dropped.
pub(super) async fn send_txn_heartbeats(
    txn_context: &TxnContext,
    primary: &Bytes,
    start: Timestamp,
) -> Never {
    loop {
        txn_context.runtime.sleep(HEARTBEAT_INTERVAL).await;
        if txn_context.is_abandoned(start) {
            continue;
        }
        let request = HeartbeatTxn {
            primary: primary.clone(),
            start,
        };
        // A lost heartbeat risks only a rollback.
        let _ = txn_context.router.send_to_key(primary, request).await;
    }
}

impl Drop for Commit {
    fn drop(&mut self) {
        let spans = self.spans();
        if spans.is_empty() {
            return;
        }
        let txn_context = Arc::clone(&self.txn_context);
        let (primary, start, known_outcome) =
            (self.primary.clone(), self.start, self.known_outcome);
        let primary_range_keys = Arc::clone(&self.primary_range_keys.lock());
        let (unrecorded, is_small) = (self.unrecorded, self.is_small);
        let runtime = txn_context.runtime.clone();
        runtime.spawn(async move {
            if let (true, Some(Outcome::Committed(commit))) = (is_small, known_outcome) {
                let decision = Decide {
                    primary: primary.clone(),
                    start,
                    commit,
                    keys: Arc::clone(&primary_range_keys),
                    spans: spans.clone(),
                };
                if (txn_context.router.clean_up_in_lanes(decision, !unrecorded)).await {
                    return;
                }
            }
            let cleared = async {
                if let (true, Some(Outcome::Committed(commit))) = (unrecorded, known_outcome) {
                    let recorded = txn_context.router.record_commit(
                        &primary,
                        (start, commit),
                        &primary_range_keys,
                        &spans,
                    );
                    let recorded = recorded.await?;
                    debug_assert_eq!(
                        recorded,
                        Outcome::Committed(commit),
                        "Invariant: the record agrees with an acknowledged commit"
                    );
                }
                txn_context
                    .router
                    .clean_up(&primary, start, known_outcome, &spans)
                    .await
            };
            if let Err(error) = Box::pin(cleared).await {
                tracing::debug!(%error, %start, "intent cleanup is left to readers and the sweep");
            }
        });
    }
}
