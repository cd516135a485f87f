//! Commit and rollback. A transaction that writes one range commits with one Raft command. One that writes several
//! first writes intents ([`multi_range`]); a large one does so too, in batches read from its spill files.
//! So does one that session locks fence: its gateway has to check them after it takes the commit timestamp.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;

use crate::error::{ConflictReason, Error};
use crate::fault::Fault;
use crate::keys;
use crate::range::{COMMAND_BYTES_MAX, CommitRequest, ReadEntry, Refusal, not_current};
use crate::requests::{CommitInRange, CommitWithReads};
use crate::routing::{Deadline, PushPolicy, Route, partition_reads};
use crate::timestamp::Timestamp;
use crate::traffic::{CommitKind, Traffic};
use crate::txn::TxnContext;
use crate::txn::api::CommitInfo;
use crate::txn::catalog_dependencies::CatalogDependencies;
use crate::txn::large::bytes_in_flight;
use crate::txn::locking::session_lock::{SessionLock, check_held};
use crate::txn::multi_range::{self, CommitContents, WriteSet, may_commit_under_latches};
use crate::txn::state::{HeldLocks, State};
use crate::txn::transaction::Txn;
use crate::txn::writing::buffer::{WriteBuffer, WriteView};
use crate::txn::writing::run::Run;
use crate::txn::writing::write_memory::LARGE_BYTES_MIN;

/// Maximum bytes of writes committed with one command per range; leaves room for per-row overhead.
const SINGLE_COMMAND_BYTES_MAX: usize = COMMAND_BYTES_MAX / 4 * 3;
/// While small transactions commit on this node, a transaction with more bytes of writes commits in batches:
/// the small ones would wait while the store applies one large command.
const BUSY_NODE_BYTES_MAX: usize = 16 << 20;
/// The same threshold for the number of written keys: tens of milliseconds of apply time.
const BUSY_NODE_KEYS_MAX: usize = 16_384;

impl State {
    /// Takes the reads to validate and the catalog dependencies. `base` returns the timestamp from which a
    /// written key is checked for conflicts.
    pub(super) fn take_reads(
        &mut self,
        base: impl Fn(&[u8]) -> Option<Timestamp>,
    ) -> (Vec<ReadEntry>, Option<CatalogDependencies>) {
        self.reads.keep(self.optimism.reads().to_vec());
        let mut reads = self.reads.take_for_commit(|key| base(key));
        reads.extend(self.locked_table_reads.take());
        let mut dependencies = self.dependencies.take();
        if let Some(version) = base(keys::CATALOG_VERSION) {
            // The transaction changes the catalog, so it writes the version key, as every such change does.
            // That write conflicts with any change after `version`; only older dependencies need
            // validation.
            let unchecked = dependencies
                .take()
                .filter(|dependency| dependency.at < version);
            reads.extend(unchecked.iter().flat_map(CatalogDependencies::reads));
        }
        (reads, dependencies)
    }

    fn take_for_commit(
        &mut self,
        start: Timestamp,
    ) -> (CommitRequest, Option<CatalogDependencies>) {
        let mut writes = self.writes.take();
        self.optimism.lower_bases(&mut writes);
        let (reads, dependencies) = self.take_reads(|key| Some(writes.get(key)?.base));
        let request = CommitRequest {
            start,
            writes,
            reads,
            catalog_at: dependencies.as_ref().map(|dependency| dependency.at),
        };
        (request, dependencies)
    }
}

fn holds_reads(route: &Route, request: &CommitRequest) -> bool {
    request.reads.is_empty() || {
        let span = route.span();
        request.reads.iter().all(|read| read.span.lies_in(&span))
    }
}

/// A guard that, when dropped, records the duration of a commit, whatever the outcome.
struct CommitTimer<'a> {
    txn_context: &'a TxnContext,
    began: Duration,
}

impl<'a> CommitTimer<'a> {
    fn start(txn_context: &'a TxnContext) -> Self {
        let began = txn_context.runtime.monotonic();
        Self { txn_context, began }
    }
}

impl Drop for CommitTimer<'_> {
    fn drop(&mut self) {
        let duration = self
            .txn_context
            .runtime
            .monotonic()
            .saturating_sub(self.began);
        self.txn_context.commit_times.observe(duration);
    }
}

impl Txn {
    /// Makes all writes visible at one timestamp, durably, or none. After a conflict the locks stay, for
    /// [`Self::begin_retry`], until the transaction is dropped or rolled back.
    pub fn commit(&self) -> impl Future<Output = Result<CommitInfo, Error>> {
        self.commit_under(&[])
    }

    /// [`Self::commit`] for a session that holds the locks of `fence`. The writes commit before any of them
    /// passes to another session, or never. That also holds if the outcome is unknown and the caller then
    /// releases the locks.
    ///
    /// # Errors
    /// Also [`Error::SessionLockLost`].
    pub async fn commit_under(&self, fence: &[Arc<SessionLock>]) -> Result<CommitInfo, Error> {
        let mut locks = HeldLocks::none(&self.inner);
        let committed = match self.commit_with_locks(&mut locks, fence).await {
            Err(Error::LockNotAvailable) if locks.deferred.is_some() => Err(not_current()),
            committed => committed,
        };
        if let Err(Error::Conflict { reason }) = committed {
            let mut state = self.inner.state.lock();
            locks.put_into(&mut state);
            if let ConflictReason::Prepared(id) = reason {
                state.claimant = Some(id);
            }
        } else if committed.is_ok() {
            self.note_optimism(true);
            self.publish_row_changes();
            locks.release_and_wait().await;
        }
        committed
    }

    async fn commit_with_locks<'a>(
        &'a self,
        locks: &mut HeldLocks<'a>,
        fence: &[Arc<SessionLock>],
    ) -> Result<CommitInfo, Error> {
        self.write_record()?;
        if self.would_block_others() {
            // If spilling fails for lack of space, the writes stay in memory; one command may still be
            // admitted.
            let _ = self.spill_to_disk().await;
        }
        let txn_context = &self.inner.txn_context;
        let taken = {
            let mut state = self.inner.state.lock();
            if self.exceeds_one_command(&state) {
                None
            } else if state.writes.is_empty() {
                *locks = self.finish(&mut state)?;
                return Ok(CommitInfo {
                    timestamp: state.read,
                });
            } else {
                *locks = self.finish(&mut state)?;
                let bytes = state.writes.bytes();
                let request = state.take_for_commit(self.inner.start);
                Some((request, state.read, bytes))
            }
        };
        let Some(((request, dependencies), read, bytes)) = taken else {
            let _timer = CommitTimer::start(&self.inner.txn_context);
            return self.commit_large(locks, fence).await;
        };
        // A rollback to a savepoint can leave empty layers.
        if request.writes.is_empty() {
            return Ok(CommitInfo { timestamp: read });
        }
        let _timer = CommitTimer::start(&self.inner.txn_context);
        let _turn = match bytes >= LARGE_BYTES_MIN {
            true => Box::pin(txn_context.write_memory.commit_turn(bytes)).await,
            false => None,
        };
        let router = &self.inner.txn_context.router;
        let deadline = &router.deadline();
        let fence = self.needed_fence(fence)?;
        let timestamp = match self.written_range(&request)?.filter(|_| fence.is_empty()) {
            Some(route) => match self
                .commit_in_range(&route, &request, locks, deadline)
                .await
            {
                Ok(timestamp) => timestamp,
                Err(refused) => {
                    self.retry_commit(request, dependencies, refused, locks, deadline)
                        .await?
                }
            },
            None => {
                self.commit_multi_range(request, dependencies, fence, locks)
                    .await?
            }
        };
        if router.has_peers() {
            txn_context
                .last_commit
                .fetch_max(timestamp.0, Ordering::Relaxed);
        }
        Ok(CommitInfo { timestamp })
    }

    pub(super) fn exceeds_one_command(&self, state: &State) -> bool {
        let config = &self.inner.txn_context.router.config;
        let bytes_max = (config.txn_spill_bytes())
            .min(config.commit_bytes() / 2)
            .min(SINGLE_COMMAND_BYTES_MAX);
        state.writes.is_spilled() || state.writes.bytes() > bytes_max
    }

    /// Commits in the range that holds all writes.
    async fn commit_in_range(
        &self,
        route: &Route,
        request: &CommitRequest,
        locks: &mut HeldLocks<'_>,
        deadline: &Deadline,
    ) -> Result<Timestamp, Refusal> {
        let router = &self.inner.txn_context.router;
        if (!holds_reads(route, request) || locks.deferred.is_some())
            && may_commit_under_latches(self.txn_context(), &request.writes)
        {
            let (reads, outside) = partition_reads(&request.reads, &route.span());
            let request = CommitRequest {
                reads,
                writes: Arc::clone(&request.writes),
                ..*request
            };
            let request = CommitWithReads {
                commit: CommitInRange {
                    request,
                    is_retry: false,
                },
                outside,
                locks: locks.remote_ranges(),
            };
            let receipt = Box::pin(router.send(route, request, deadline)).await?;
            Traffic::note_commit(CommitKind::SingleRange);
            return Ok(locks.note_commit(&receipt));
        }
        let committed = router.commit(route, request, deadline).await?;
        Traffic::note_commit(CommitKind::SingleRange);
        if committed.unlocked {
            locks.note_released_in(route.range());
        }
        Ok(committed.timestamp)
    }

    /// The locks that the commit has to check; fails early if one is lost. A standalone node needs no fence: it
    /// loses no lock, and takes the commit timestamp under latches within the caller's future.
    fn needed_fence<'a>(
        &self,
        fence: &'a [Arc<SessionLock>],
    ) -> Result<&'a [Arc<SessionLock>], Error> {
        check_held(fence)?;
        let router = &self.inner.txn_context.router;
        let is_needed = router.peers.is_some() && !router.planted.has(Fault::UnfencedCommit);
        Ok(if is_needed { fence } else { &[] })
    }

    /// Whether to commit in batches although the writes fit into one command: they are large, and would
    /// delay the small transactions that have been committing on this node. Batches that replace versions are
    /// written twice, as intents and as versions, so an otherwise idle node avoids them.
    pub(super) fn would_block_others(&self) -> bool {
        let is_large = {
            let writes = &self.inner.state.lock().writes;
            let has_many_keys = || writes.keys_in_memory().nth(BUSY_NODE_KEYS_MAX).is_some();
            (writes.bytes() > BUSY_NODE_BYTES_MAX || has_many_keys())
                && writes
                    .keys_in_memory()
                    .all(|key| keys::is_within_limit(key))
        };
        is_large
            && self
                .inner
                .txn_context
                .router
                .replicas()
                .iter()
                .any(|replica| {
                    let recent = replica.state().recent_writes.lock();
                    recent.last_small_commit() > self.inner.start
                })
    }

    /// Marks the transaction finished and returns a guard that releases its locks.
    pub(super) fn finish(&self, state: &mut State) -> Result<HeldLocks<'_>, Error> {
        if std::mem::replace(&mut state.finished, true) {
            return Err(Error::Finished);
        }
        state.release_savepoints(0);
        let mut locks = HeldLocks::take(&self.inner, state);
        locks.deferred = self.deferred_locks(state);
        Ok(locks)
    }

    /// Spills the writes and commits them in batches.
    fn commit_large<'a: 'b, 'b>(
        &'a self,
        locks: &'b mut HeldLocks<'a>,
        fence: &'b [Arc<SessionLock>],
    ) -> BoxFuture<'b, Result<CommitInfo, Error>> {
        Box::pin(async move {
            self.spill_to_disk().await?;
            let (writes, (reads, dependencies)) = {
                let mut state = self.inner.state.lock();
                *locks = self.finish(&mut state)?;
                let writes = state.writes.view();
                state.writes = WriteBuffer::default();
                // On a read error the key counts as not written, which is safe: its read is then validated.
                let base = |key: &[u8]| Some(writes.get(key).ok()??.base);
                let reads = state.take_reads(base);
                (writes, reads)
            };
            let (txn_context, start) = (&self.inner.txn_context, self.inner.start);
            let in_flight = bytes_in_flight(&txn_context.router.config);
            let _turn = txn_context.write_memory.commit_turn(in_flight).await;
            let contents = CommitContents {
                start,
                written: WriteSet::Large(writes),
                reads: &reads,
                dependencies,
                fence: self.needed_fence(fence)?,
            };
            let timestamp = multi_range::commit(txn_context, contents, locks).await?;
            Ok(CommitInfo { timestamp })
        })
    }

    /// Commits in batches what a leader has refused as one command, for the size of the versions that it replaces.
    async fn commit_in_pieces(
        &self,
        request: CommitRequest,
        dependencies: Option<CatalogDependencies>,
        locks: &mut HeldLocks<'_>,
    ) -> Result<Timestamp, Error> {
        let (txn_context, writes) = (&self.inner.txn_context, request.writes);
        let scratch = Arc::clone(&txn_context.scratch);
        let spill = move || Run::write(&*scratch, &[writes]);
        let run = txn_context.runtime.try_blocking(spill).await?;
        let contents = CommitContents {
            start: request.start,
            written: WriteSet::Large(WriteView::of_run(run)),
            reads: &request.reads,
            dependencies,
            fence: &[],
        };
        multi_range::commit(txn_context, contents, locks).await
    }

    /// Retries a commit after a blocking intent, a moved range, a possible catalog change or a refusal of its size.
    fn retry_commit<'a>(
        &'a self,
        mut request: CommitRequest,
        mut dependencies: Option<CatalogDependencies>,
        mut refused: Refusal,
        locks: &'a mut HeldLocks<'_>,
        deadline: &'a Deadline,
    ) -> BoxFuture<'a, Result<Timestamp, Error>> {
        Box::pin(async move {
            let txn_context = &self.inner.txn_context;
            loop {
                match refused {
                    Refusal::Error(Error::TooLarge { .. }) => {
                        return self.commit_in_pieces(request, dependencies, locks).await;
                    }
                    Refusal::Error(error) => return Err(error),
                    Refusal::NeedsTwoPhases => break,
                    Refusal::NotServed | Refusal::NotLeader(_) => {
                        txn_context.router.wait_for_ranges(deadline).await?
                    }
                    Refusal::Intent(foreign) => {
                        // Wound-wait: `force` aborts the intent's transaction if it is the younger one.
                        let policy = PushPolicy {
                            upto: Timestamp::MAX,
                            force: self.inner.start < foreign.start,
                        };
                        txn_context.router.wait_for_intent(&foreign, policy).await?;
                        deadline.reset();
                    }
                    Refusal::CatalogChange => {
                        request.catalog_at = None;
                        let reads = dependencies.take();
                        request
                            .reads
                            .extend(reads.iter().flat_map(CatalogDependencies::reads));
                    }
                }
                let Some(route) = self.written_range(&request)? else {
                    break;
                };
                match self
                    .commit_in_range(&route, &request, locks, deadline)
                    .await
                {
                    Ok(timestamp) => return Ok(timestamp),
                    Err(again) => refused = again,
                }
            }
            self.commit_multi_range(request, dependencies, &[], locks)
                .await
        })
    }

    fn commit_multi_range<'a>(
        &'a self,
        request: CommitRequest,
        dependencies: Option<CatalogDependencies>,
        fence: &'a [Arc<SessionLock>],
        locks: &'a mut HeldLocks<'_>,
    ) -> BoxFuture<'a, Result<Timestamp, Error>> {
        Box::pin(async move {
            let contents = CommitContents {
                start: request.start,
                written: WriteSet::Small(request.writes),
                reads: &request.reads,
                dependencies,
                fence,
            };
            multi_range::commit(&self.inner.txn_context, contents, locks).await
        })
    }

    /// The range that holds every key written, if there is one and its leader can validate all reads.
    fn written_range(&self, request: &CommitRequest) -> Result<Option<Route>, Error> {
        let (writes, txn_context) = (&request.writes, self.txn_context());
        let Some((first, last)) = writes.first_key().zip(writes.last_key()) else {
            return Err(Error::Finished);
        };
        let route = txn_context.router.route(first).ok();
        Ok(route.filter(|route| {
            route.span().contains(last)
                && (holds_reads(route, request) || may_commit_under_latches(txn_context, writes))
        }))
    }

    /// Discards the writes and releases the locks.
    pub fn rollback(&self) {
        drop(self.end_for_rollback());
    }

    /// Discards the writes, and returns the locks.
    pub(super) fn end_for_rollback(&self) -> HeldLocks<'_> {
        let mut state = self.inner.state.lock();
        state.end();
        HeldLocks::take(&self.inner, &mut state)
    }
}
