//! [`Replica`]: reads and validation on the leader of a range, and what all requests share: waiting for leadership and
//! latches, and [`Refusal`].

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use pontoon_raft::{BarrierError, Group, Leadership, Peer};
use serde::{Deserialize, Serialize};

use crate::concurrency::{LatchGuard, LatchRequest, ReadSpan};
use crate::error::{ConflictReason, Error};
use crate::fault::Fault;
use crate::keys::{Span, after};
use crate::mvcc::{self, Version, VersionScan};
use crate::oracle::TimestampSource;
use crate::range::evaluate::{self, ReadEntry};
use crate::range::gate::BatchGate;
use crate::range::history::watch::Watch;
use crate::range::intents::ForeignIntent;
use crate::range::link::{CarrierChoice, LinkWork};
use crate::range::state::RangeState;
use crate::shell::Runtime;
use crate::storage::{DiskBudget, Lookup, Space};
use crate::timestamp::Timestamp;

/// Delay before retrying a wait for leadership, or a proposal that had no effect.
pub(super) const RETRY: Duration = Duration::from_millis(20);
/// The interval at which a request checks whether the links of earlier terms are settled.
const SETTLEMENT_CHECK: Duration = Duration::from_millis(2);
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
    pub(super) services: Arc<ReplicaServices>,
}

/// What the replicas of a node share.
pub struct ReplicaServices {
    pub(crate) replaced_limit: ReplacedLimit,
    /// Whether all nodes apply entries with several commands.
    pub(crate) supports_batches: Arc<dyn Fn() -> bool + Send + Sync>,
    pub(crate) link_work: Arc<LinkWork>,
    pub(crate) gate: Arc<BatchGate>,
    pub(crate) carrier: CarrierChoice,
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
        services: Arc<ReplicaServices>,
    ) -> Self {
        Self {
            group,
            state,
            runtime,
            time_limit,
            disk_budget,
            services,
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
        let leadership = self.group.leadership()?;
        let is_settled = self.state.links.are_settled_before(leadership.term)
            || self.state.planted.has(Fault::ServesUnsettled);
        is_settled.then_some(leadership)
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
                _ if self.group.leadership().is_some() => format!(
                    "range {} waits for its last commits, which are in a range that does not answer",
                    self.state.range
                ),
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
            let elected = self.lead_group().await?;
            if self.state.links.are_settled_before(elected.term) {
                return Ok(elected);
            }
            self.services.link_work.add(self.state.range);
            self.runtime.sleep(SETTLEMENT_CHECK).await;
        }
    }

    /// Waits until this replica leads its group. It may still have to settle links before it serves.
    pub(super) async fn lead_group(&self) -> Result<Leadership, Refusal> {
        if let Some(leadership) = self.group.leadership() {
            return Ok(leadership);
        }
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
    pub(super) fn foreign_intent(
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
            self.wait_for_commits(span, own_txn, at).await?;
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

    /// Waits until every commit at or below `at` that writes to the span is applied here, but for the joint prewrites
    /// of `own_txn`.
    ///
    /// Invariant: a subsequent read at `at` sees all of them. A commit that arrives later takes its latches
    /// later, and so gets a later timestamp.
    ///
    /// # Errors
    /// [`Refusal::NotLeader`] when this replica stops leading first.
    pub(crate) async fn wait_for_commits(
        &self,
        span: &ReadSpan,
        own_txn: Timestamp,
        at: Timestamp,
    ) -> Result<(), Refusal> {
        if self.state.latches.blocks_read(span, at).is_none() {
            return Ok(());
        }
        let applied = self
            .state
            .latches
            .wait_for_present_writers(span, own_txn, at);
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
    pub(super) async fn while_leading<T>(&self, wait: impl Future<Output = T>) -> Option<T> {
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
