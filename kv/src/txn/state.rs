//! The internal state of a transaction, and the release of its locks when it ends ([`HeldLocks`]).

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::Mutex;
use smallvec::SmallVec;

use crate::keys::{Key, Value};
use crate::oracle::OracleReading;
use crate::range::{DeferredLocks, ReadEntry, Unlock, WriteEntry};
use crate::requests::{CommitReceipt, LockedRanges};
use crate::routing::Route;
use crate::timestamp::Timestamp;
use crate::txn::TxnContext;
use crate::txn::api::TxnOptions;
use crate::txn::catalog_dependencies::CatalogDependencies;
use crate::txn::early::EarlyStart;
use crate::txn::events::UncommittedEvent;
use crate::txn::locking::absent::AbsentKeys;
use crate::txn::locking::lock_strengths::LockStrengths;
use crate::txn::locking::long_wait::WaitObserver;
use crate::txn::locking::object_locks::LockedTableReads;
use crate::txn::locking::prefetch::Prefetched;
use crate::txn::locking::remote_locks::{LockMark, RemoteLocks};
use crate::txn::optimistic::Optimism;
use crate::txn::reading::reads::ReadSet;
use crate::txn::reading::request_stats::RequestCounters;
use crate::txn::writing::buffer::{WriteBuffer, WriteView};
use crate::txn::writing::change_record::{ChangeRecord, RecordMark};
use crate::txn::writing::private::{PrivateBuffers, PrivateRows};
use crate::txn::writing::row_changes::RowChanges;
use crate::txn::writing::row_ids::UnusedRowIds;
use crate::txn::writing::spill::BackgroundSpill;
use crate::txn::writing::write_memory::BufferShare;

/// The value of a key if known without a read; `Some(None)` means known to be absent.
pub(super) type KnownValue = Option<Option<Value>>;

pub(super) struct SavepointState {
    pub(super) id: u64,
    pub(super) writes: WriteView,
    /// The rows of the session's temporary tables.
    pub(super) private: PrivateRows,
    pub(super) locks: LockMark,
    pub(super) record: RecordMark,
    /// [`ReadSet::covered_count`] at the savepoint.
    pub(super) covered_reads: usize,
    /// What the constraints of the writes since then have read, which a rollback makes irrelevant.
    pub(super) constraint_reads: Option<Box<ReadSet>>,
}

/// The mutable state of a transaction.
pub(super) struct State {
    /// The read timestamp.
    pub(super) read: Timestamp,
    /// The last catalog change as of the read timestamp; [`Timestamp::MAX`] if unknown.
    pub(super) catalog_changed_at: Timestamp,
    /// The catalog rows whose change fails the commit; `None` until the transaction depends on the catalog.
    pub(super) dependencies: Option<CatalogDependencies>,
    pub(super) writes: WriteBuffer,
    /// The rows of the session's temporary tables.
    pub(super) private: PrivateBuffers,
    /// Size of `writes`, in units of `BYTES_PER_CHECK`, at the last `Txn::spill_if_full`, which checks the
    /// compaction backlog whenever this number grows.
    pub(super) checked_size: usize,
    /// `None` until that size has first changed.
    pub(super) buffer_share: Option<BufferShare>,
    pub(super) background_spill: Option<BackgroundSpill>,
    pub(super) savepoints: Vec<SavepointState>,
    /// The id of the last savepoint created; 0 before the first.
    pub(super) next_savepoint: u64,
    pub(super) reads: ReadSet,
    /// The reads that the current statement has yet to keep or drop.
    pub(super) provisional_reads: Option<Box<ReadSet>>,
    /// The rows that it has changed, by table.
    pub(super) row_changes: SmallVec<(u32, RowChanges), 2>,
    /// The events that it has recorded.
    pub(super) events: Vec<UncommittedEvent>,
    /// `None` until it records a change for the stream.
    pub(super) record: Option<Box<ChangeRecord>>,
    pub(super) locked_table_reads: LockedTableReads,
    /// Keys locked at local leaders, in order of acquisition.
    pub(super) locks: Vec<Bytes>,
    /// It holds compressed locks (bulk row locks, not listed in `locks`) at local leaders.
    pub(super) has_compressed_locks: bool,
    /// Ranges with remote leaders in which it may hold locks.
    pub(super) remote: Vec<Route>,
    pub(super) remote_locks: RemoteLocks,
    pub(super) lock_strengths: LockStrengths,
    pub(super) absent_keys: AbsentKeys,
    pub(super) prefetched: Prefetched,
    pub(super) optimism: Optimism,
    /// Keys referenced by foreign keys, whose rows are locked and whose removal the commit validates.
    pub(super) referenced: BTreeSet<Key>,
    /// The keys of its announcements that have waited for all conflicting ones.
    pub(super) announced: BTreeSet<Key>,
    /// Unused row ids for tables without a primary key.
    pub(super) row_ids: UnusedRowIds,
    /// The prepared transaction whose claim has refused its commit.
    pub(super) claimant: Option<Timestamp>,
    pub(super) finished: bool,
}

impl State {
    /// Advances the read timestamp to `reading`, if that is later.
    pub(super) fn move_to(&mut self, reading: OracleReading) {
        if reading.at > self.read {
            (self.read, self.catalog_changed_at) = (reading.at, reading.catalog_changed_at);
        }
    }

    /// The stored value of a key as of `read`, if that is known.
    pub(super) fn known(&self, key: &[u8], read: Timestamp) -> KnownValue {
        match self.absent_keys.holds(read, key) {
            true => Some(None),
            false => self.prefetched.value(read, key),
        }
    }

    /// A write of `key` that is based on the read timestamp.
    pub(super) fn write_entry(&self, key: &[u8], value: Option<Value>) -> WriteEntry {
        WriteEntry {
            value,
            base: self.read,
            is_new_key: self.absent_keys.holds(self.read, key),
        }
    }

    /// Finishes the transaction and discards its writes.
    pub(super) fn end(&mut self) {
        self.finished = true;
        self.savepoints.clear();
        self.record = None;
        (self.background_spill, self.buffer_share) = (None, None);
        self.writes = WriteBuffer::default();
    }

    /// Has the commit validate what a constraint has read, unless its write is rolled back.
    pub(super) fn keep_constraint_reads(&mut self, reads: Vec<ReadEntry>) {
        match self.savepoints.last_mut() {
            Some(saved) => saved.constraint_reads.get_or_insert_default().keep(reads),
            None => self.reads.keep(reads),
        }
    }

    /// Forgets the savepoints from this id on. The writes since then stay, and so do the reads of their constraints.
    pub(super) fn release_savepoints(&mut self, first: u64) {
        while let Some(saved) = self.savepoints.pop_if(|saved| saved.id >= first) {
            if let Some(mut reads) = saved.constraint_reads {
                self.keep_constraint_reads(reads.take());
            }
        }
    }

    /// Registers a range with a remote leader before locks are taken there.
    pub(super) fn note_remote(&mut self, route: &Route) {
        if !self
            .remote
            .iter()
            .any(|known| known.range() == route.range())
        {
            self.remote.push(route.clone());
        }
    }
}

/// What all handles of one transaction share.
pub(super) struct Inner {
    pub(super) txn_context: Arc<TxnContext>,
    pub(super) options: TxnOptions,
    /// The start timestamp, which is its id.
    pub(super) start: Timestamp,
    /// The owner id of its locks: `start` or, in a retry, that of the first attempt.
    pub(super) holder: Timestamp,
    /// The timestamp registered among the node's open transactions, until this is dropped.
    pub(super) registered_at: Timestamp,
    /// Set if it has begun at a spare timestamp.
    pub(super) early: Option<Box<EarlyStart>>,
    /// Reads and locks may use the followers on this node.
    pub(super) allows_optimism: AtomicBool,
    /// See [`super::Txn::allow_assumed_keys`].
    pub(super) allows_assumed_keys: AtomicBool,
    /// A read or a lock has used a follower.
    pub(super) is_optimistic: AtomicBool,
    /// Whether all reads are recorded for validation: the transaction is SERIALIZABLE and may write, or has begun early.
    pub(super) validates: bool,
    /// Whether all reads are recorded for another transaction to validate.
    pub(super) records_for_other: AtomicBool,
    /// False only if [`State::locked_table_reads`] is empty.
    pub(super) has_locked_tables: AtomicBool,
    /// The read timestamp is old enough for follower reads.
    pub(super) allows_follower_reads: bool,
    pub(super) request_stats: RequestCounters,
    pub(super) wait_observer: OnceLock<Arc<dyn WaitObserver>>,
    pub(super) state: Mutex<State>,
}

impl Inner {
    pub(super) fn records_all_reads(&self) -> bool {
        self.validates || self.records_for_other.load(Ordering::Relaxed)
    }

    pub(super) fn is_read_only(&self) -> bool {
        self.options.read_only || self.options.as_of.is_some()
    }

    /// Releases all locks, given as [`State::locks`], [`State::has_compressed_locks`] and [`State::remote`].
    pub(super) fn release_all(&self, keys: &[Bytes], has_compressed: bool, remote: &[Route]) {
        if has_compressed {
            self.release_compressed();
        }
        self.release(keys);
        for route in remote {
            self.unlock_remote(route, Unlock::All);
        }
    }
}

/// Releases locks on drop, even if a commit is cancelled.
pub(super) struct HeldLocks<'a> {
    inner: &'a Inner,
    keys: Vec<Bytes>,
    has_compressed: bool,
    remote: Vec<Route>,
    /// The locks that an optimistic statement has left to its commit.
    pub(super) deferred: Option<DeferredLocks>,
}

impl<'a> HeldLocks<'a> {
    pub(super) fn none(inner: &'a Inner) -> Self {
        Self {
            inner,
            keys: Vec::new(),
            has_compressed: false,
            remote: Vec::new(),
            deferred: None,
        }
    }

    /// All locks of a transaction.
    pub(super) fn take(inner: &'a Inner, state: &mut State) -> Self {
        Self {
            inner,
            keys: std::mem::take(&mut state.locks),
            has_compressed: std::mem::take(&mut state.has_compressed_locks),
            remote: std::mem::take(&mut state.remote),
            deferred: None,
        }
    }

    /// Records that the leader of `range` released its locks with the commit.
    pub(super) fn note_released_in(&mut self, range: u64) {
        // The leader releases by start timestamp, which misses the locks of a retried transaction.
        if self.inner.holder == self.inner.start {
            self.remote.retain(|remote| remote.range() != range);
        }
    }

    /// The ranges with remote leaders, for a commit that may release the locks there.
    pub(super) fn remote_ranges(&self) -> LockedRanges {
        LockedRanges {
            holder: self.inner.holder,
            ranges: self.remote.iter().map(Route::range).collect(),
            deferred: self.deferred.clone(),
        }
    }

    /// Records the locks that a commit has released, and returns its timestamp.
    pub(super) fn note_commit(&mut self, receipt: &CommitReceipt) -> Timestamp {
        self.remote
            .retain(|remote| !receipt.unlocked.contains(&remote.range()));
        receipt.timestamp
    }

    /// Releases the locks, and waits for the leaders on other nodes. After a cancellation the drop tells them again.
    pub(super) async fn release_and_wait(&mut self) {
        if self.remote.is_empty() {
            return;
        }
        let has_compressed = std::mem::take(&mut self.has_compressed);
        let keys = std::mem::take(&mut self.keys);
        self.inner.release_all(&keys, has_compressed, &[]);
        self.release_remote().await;
    }

    /// Releases the locks at the leaders on other nodes, and waits for them.
    pub(super) async fn release_remote(&mut self) {
        let unlocks = self.remote.iter().map(|route| (route.clone(), Unlock::All));
        Box::pin(self.inner.unlock_remote_now(unlocks.collect())).await;
        self.remote.clear();
    }

    /// Transfers the locks to a transaction that has none yet.
    pub(super) fn put_into(mut self, state: &mut State) {
        state.locks = std::mem::take(&mut self.keys);
        state.has_compressed_locks = std::mem::take(&mut self.has_compressed);
        state.remote = std::mem::take(&mut self.remote);
    }
}

impl Drop for HeldLocks<'_> {
    fn drop(&mut self) {
        self.inner
            .release_all(&self.keys, self.has_compressed, &self.remote);
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        let state = self.state.get_mut();
        let has_compressed = std::mem::take(&mut state.has_compressed_locks);
        let (keys, remote) = (
            std::mem::take(&mut state.locks),
            std::mem::take(&mut state.remote),
        );
        self.release_all(&keys, has_compressed, &remote);
        if self.holder != self.start {
            self.txn_context.lock_only_txns.leave(self.holder);
        }
        // Lock-only transactions have their own registry, which does not hold back garbage collection.
        let open = self.txn_context.registry_for(&self.options);
        open.leave(self.registered_at);
        if let Some(snapshot) = self.options.snapshot {
            open.leave(snapshot);
        }
    }
}
