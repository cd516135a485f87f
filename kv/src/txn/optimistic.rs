//! *Optimistic statements*: a transaction of one statement reads from the followers on its node, and takes no lock on
//! another node. Its commit, or one round of checks, shows that it has read the present rows and that no other
//! transaction holds them. Otherwise the caller repeats the statement in [`Txn::begin_retry`].
//!
//! Invariant: each [stale read](crate::range::StaleRow) is validated from its own timestamp, at every isolation level.
//! So the statement has the results that the leaders would have given at its read timestamp.
//! Invariant: a *deferred lock* is checked while the transaction's writes are latched or have intents, and after its
//! timestamp is taken unless the row is among them. A transaction that takes the lock later then reads these writes.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::cluster::Feature;
use crate::concurrency::{LockStrength, ReadSpan};
use crate::fault::Fault;
use crate::keys::{self, Key, Span};
use crate::range::{DeferredLocks, ReadEntry, Replica, StaleRow, Writes};
use crate::requests::{RowPage, ScanPage};
use crate::routing::ScannedRows;
use crate::timestamp::Timestamp;
use crate::txn::locking::lock::NewestVersion;
use crate::txn::locking::prefetch::GrantedLock;
use crate::txn::state::State;
use crate::txn::{IsolationLevel, Txn};

/// Further reads of a statement go to the leaders.
const STALE_READS_MAX: usize = 256;
/// The rows of one stale scan.
const PAGE_ROWS_MAX: u64 = 256;

/// What a transaction has taken from followers.
#[derive(Default)]
pub(super) struct Optimism {
    /// Its stale reads, each with the timestamp from which it has to hold.
    reads: Vec<ReadEntry>,
    locks: Vec<(Key, LockStrength)>,
    /// The replicas that have served a statement. Those of [`Txn::assume_new_keys`] are not among them.
    followers: Vec<Arc<Replica>>,
}

impl Optimism {
    pub(super) fn reads(&self) -> &[ReadEntry] {
        &self.reads
    }

    /// Has the check of each write begin at the stale read of its key, which then needs no validation of its own.
    pub(super) fn lower_bases(&self, writes: &mut Arc<Writes>) {
        for read in &self.reads {
            if let ReadSpan::Point(key) = &read.span
                && writes.get(key).is_some_and(|write| write.base > read.at)
            {
                Arc::make_mut(writes).set_base(key, read.at);
            }
        }
    }
}

impl Txn {
    /// Lets a transaction of one statement be optimistic from now on. As after an early start, it reveals nothing before
    /// [`Self::confirm_start`].
    pub fn allow_optimism(&self) {
        let options = &self.inner.options;
        let is_allowed = self.supports(Feature::OptimisticStatements)
            && options.as_of.is_none()
            && options.snapshot.is_none();
        (self.inner.allows_optimism).store(is_allowed, Ordering::Relaxed);
    }

    /// Sends all further reads and locks to the leaders.
    pub(super) fn end_optimism(&self) {
        self.inner.allows_optimism.store(false, Ordering::Relaxed);
    }

    /// Whether it has read from a follower as an optimistic statement.
    #[inline]
    pub fn is_optimistic(&self) -> bool {
        self.inner.is_optimistic.load(Ordering::Relaxed)
    }

    /// The local follower with a key of a table, if it serves stale reads. Keeps its closed timestamp recent.
    fn usable_follower(&self, key: &[u8], at: Timestamp) -> Option<Arc<Replica>> {
        let router = &self.txn_context().router;
        let follower = router.ranges.at(key).filter(|replica| {
            key.first() == Some(&keys::TABLE) && !router.is_presumed_leader(replica)
        })?;
        router.renew_closed_timestamp(&follower, at);
        follower.serves_stale_reads(at).then_some(follower)
    }

    /// The follower from which this handle would read a key optimistically, with its read timestamp.
    pub(super) fn stale_source(&self, key: &[u8]) -> Option<(Arc<Replica>, Timestamp)> {
        if !self.inner.allows_optimism.load(Ordering::Relaxed) || self.pinned_read.is_some() {
            return None;
        }
        let at = {
            let state = self.inner.state.lock();
            (state.optimism.reads.len() < STALE_READS_MAX).then_some(state.read)?
        };
        Some((self.usable_follower(key, at)?, at))
    }

    /// Whether the statement assumes that a span at this key is current. The caller has the commit validate it.
    pub(super) fn leave_to_commit(&self, key: &[u8]) -> bool {
        let Some((follower, _)) = self.stale_source(key) else {
            return false;
        };
        self.rely_on(&mut self.inner.state.lock(), follower);
        true
    }

    fn rely_on(&self, state: &mut State, follower: Arc<Replica>) {
        self.inner.is_optimistic.store(true, Ordering::Relaxed);
        let followers = &mut state.optimism.followers;
        if !followers.iter().any(|known| Arc::ptr_eq(known, &follower)) {
            followers.push(follower);
        }
    }

    fn note_stale_read(&self, state: &mut State, follower: Arc<Replica>, read: ReadEntry) {
        self.rely_on(state, follower);
        let reads = &mut state.optimism.reads;
        let is_trusted = (self.txn_context().router.planted).has(Fault::TrustsStaleReads);
        if !is_trusted && !reads.contains(&read) {
            reads.push(read);
        }
    }

    /// Reads a key from the local follower, if the statement is optimistic.
    pub(super) fn stale_row(&self, key: &[u8]) -> Option<StaleRow> {
        let (follower, at) = self.stale_source(key)?;
        let key = Key::copy_from_slice(key);
        let row = follower.stale_row(&key, at)?;
        let (span, at) = (ReadSpan::Point(key), row.since);
        let read = ReadEntry { span, at };
        self.note_stale_read(&mut self.inner.state.lock(), follower, read);
        Some(row)
    }

    /// Reads the first page of a scan from the local follower, and returns the part of the span that it covers.
    pub(super) fn stale_page(&self, request: &ScanPage) -> Option<(ScannedRows, Span)> {
        if !self.inner.allows_optimism.load(Ordering::Relaxed) {
            return None;
        }
        let router = &self.txn_context().router;
        let (_, span) = router.route_part(&request.span, request.reverse).ok()?;
        let (follower, at) = self.stale_source(&span.start)?;
        let (mut scan, since) = follower.stale_scan(&span, request.reverse, at)?;
        let rows_max = request.rows_max.min(PAGE_ROWS_MAX);
        let page = RowPage::read(&mut scan, rows_max, request.bytes_max).ok()?;
        // The validation would fail.
        if page.saw_newer_version || at != request.at {
            return None;
        }
        let (rows, covered) = ScannedRows::of_page(page, span, request.reverse);
        let (span, at) = (ReadSpan::Range(covered.clone()), since);
        let read = ReadEntry { span, at };
        self.note_stale_read(&mut self.inner.state.lock(), follower, read);
        Some((rows, covered))
    }

    /// Leaves the lock of a row to the commit, if the statement is optimistic.
    pub(super) fn defer_lock(&self, key: &Key, strength: LockStrength) -> Option<NewestVersion> {
        if matches!(strength, LockStrength::Object(_)) {
            return None;
        }
        let row = self.stale_row(key)?;
        let locks = &mut self.inner.state.lock().optimism.locks;
        locks.push((key.clone(), strength));
        Some(NewestVersion::found(row.written))
    }

    /// The locks that the commit has to find free.
    pub(super) fn deferred_locks(&self, state: &State) -> Option<DeferredLocks> {
        let rows = &state.optimism.locks;
        (!rows.is_empty()).then(|| DeferredLocks {
            owner: self.inner.owner(),
            rows: rows.clone(),
        })
    }

    /// Tells the followers whether their reads have spared the statement a second run.
    pub(super) fn note_optimism(&self, has_held: bool) {
        if self.is_optimistic() {
            let now = self.txn_context().runtime.monotonic();
            for follower in &self.inner.state.lock().optimism.followers {
                follower.state().stale_reads.note_outcome(has_held, now);
            }
        }
    }

    /// Whether [`Self::assume_new_keys`] has an effect in the next statement.
    #[inline]
    pub fn allow_assumed_keys(&self, is_allowed: bool) {
        (self.inner.allows_assumed_keys).store(is_allowed, Ordering::Relaxed);
    }

    /// Takes keys with a new value of a sequence, or a random one, for locked and absent if the local follower has no
    /// version of them. The commit then fails if another transaction has written one. That would be too late for a
    /// savepoint, and clients at `READ COMMITTED` do not retry, so those transactions assume nothing.
    pub fn assume_new_keys(&self, keys: &[Key]) {
        let at = self.read_timestamp();
        if !self.inner.allows_assumed_keys.load(Ordering::Relaxed)
            || self.inner.options.isolation == IsolationLevel::ReadCommitted
            || !self.may_prefetch(keys.len())
            || !self.supports(Feature::OptimisticStatements)
            || !self.inner.state.lock().savepoints.is_empty()
        {
            return;
        }
        for key in keys {
            let follower = self.usable_follower(key, at);
            let row = follower.and_then(|follower| follower.stale_row(key, at));
            let Some(row) = row.filter(|row| row.written.is_none()) else {
                continue;
            };
            let mut state = self.inner.state.lock();
            if state.optimism.reads.len() >= STALE_READS_MAX {
                return;
            }
            let span = ReadSpan::Point(key.clone());
            (state.optimism.reads).push(ReadEntry {
                span,
                at: row.since,
            });
            state.prefetched.note_values(at, [(key.clone(), None)]);
            let lock = GrantedLock {
                strength: LockStrength::Update,
                written: None,
                read: at,
            };
            state.prefetched.note_lock(key.clone(), lock);
        }
    }
}
