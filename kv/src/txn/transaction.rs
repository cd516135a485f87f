//! [`Txn`]: begin, statements, catalog dependencies, writes and savepoints. Reads, locks and the
//! commit are in [`super::reading::read`], [`super::locking::lock`] and [`super::commit`].
//!
//! *Private* keys and rows are those of the session's temporary tables. They never reach a range.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use smallvec::SmallVec;

use crate::concurrency::Owner;
use crate::error::Error;
use crate::fault::Fault;
use crate::keys::{self, Key, Span, Value};
use crate::oracle::OracleReading;
use crate::range::{VALUE_BYTES_MAX, WriteEntry};
use crate::routing::Route;
use crate::timestamp::Timestamp;
use crate::txn::TxnContext;
use crate::txn::api::{IsolationLevel, Savepoint, TxnOptions};
use crate::txn::catalog_dependencies::CatalogDependencies;
use crate::txn::early::EarlyStart;
use crate::txn::locking::absent::AbsentKeys;
use crate::txn::locking::lock_strengths::LockStrengths;
use crate::txn::locking::object_locks::LockedTableReads;
use crate::txn::locking::prefetch::Prefetched;
use crate::txn::locking::remote_locks::RemoteLocks;
use crate::txn::optimistic::Optimism;
use crate::txn::reading::reads::ReadSet;
use crate::txn::reading::request_stats::RequestCounters;
use crate::txn::state::{HeldLocks, Inner, SavepointState, State};
use crate::txn::writing::buffer::{WriteBuffer, WriteView};
use crate::txn::writing::private::{PrivateBuffers, PrivateRows, private_index, private_write};
use crate::txn::writing::row_ids::UnusedRowIds;

/// Minimum age of a read timestamp for follower reads.
const FOLLOWER_READ_AGE_MIN_MS: u64 = 100;

/// A transaction. Clones are handles of the same transaction; it is rolled back when the last one
/// is dropped uncommitted.
///
/// Cancellation: dropping the future of any method but [`Self::commit`] leaves the transaction unchanged,
/// except that it may hold the requested locks. Dropping a running commit leaves its outcome unknown.
#[derive(Clone)]
pub struct Txn {
    pub(super) inner: Arc<Inner>,
    /// The buffered writes that this handle sees; `None` for all.
    pub(super) visible_writes: Option<Arc<(WriteView, PrivateRows)>>,
    /// The timestamp at which this handle reads; `None` for the transaction's.
    pub(super) pinned_read: Option<Timestamp>,
    /// False exempts reads through this handle from validation; true leaves that to the transaction.
    pub(super) is_validated: bool,
    /// Reads through this handle go to [`State::provisional_reads`].
    pub(super) is_provisional: bool,
    /// The table and index of the rows that this handle reads through index entries.
    pub(super) rows_index: Option<(u32, u32)>,
}

/// Rejects a key or a value that is too long.
pub(super) fn check_put(key: &[u8], value: &[u8]) -> Result<(), Error> {
    keys::check_key_length(key)?;
    if value.len() > VALUE_BYTES_MAX {
        return Err(Error::ValueTooLong {
            bytes: value.len(),
            limit: VALUE_BYTES_MAX,
        });
    }
    Ok(())
}

impl Txn {
    pub(crate) async fn begin(
        txn_context: &Arc<TxnContext>,
        options: TxnOptions,
    ) -> Result<Self, Error> {
        if txn_context.router.troubles.is_withdrawn() {
            Box::pin(txn_context.wait_while_withdrawn()).await?;
        }
        if let Some(at) = options.as_of.or(options.snapshot) {
            let now = txn_context.router.timestamps.now().await?;
            // A read of the future would not be repeatable.
            if at > now {
                let message = format!("timestamp {at} is in the future");
                return Err(Error::Unavailable { message });
            }
            if options.as_of.is_some() {
                txn_context.active.enter(|| Some(at));
                let allows_follower_reads = at.millis() + FOLLOWER_READ_AGE_MIN_MS <= now.millis();
                return Ok(Self::begun(
                    txn_context,
                    options,
                    OracleReading::with_unknown_catalog(at),
                    allows_follower_reads,
                    None,
                ));
            }
        } else if options.may_start_early
            && let Some(txn) = Self::begin_early(txn_context, &options)
        {
            return Ok(txn);
        }
        let mut taken = None;
        let registry = txn_context.registry_for(&options);
        registry.enter(|| {
            taken = txn_context.router.timestamps.try_reading();
            taken.map(|reading| reading.at)
        });
        let reading = match taken {
            Some(reading) => reading,
            None => {
                let reading = txn_context.router.timestamps.reading().await?;
                registry.enter(|| Some(reading.at));
                reading
            }
        };
        let txn = Self::begun(txn_context, options, reading, false, None);
        if let Some(at) = txn.inner.options.snapshot {
            // Registered after the last await, so that cancellation cannot leak it: dropping `txn` removes
            // it. `Timestamp::MAX` means that the last catalog change is unknown.
            txn_context.active.enter(|| Some(at));
            let mut state = txn.inner.state.lock();
            (state.read, state.catalog_changed_at) = (at, Timestamp::MAX);
        }
        Ok(txn)
    }

    /// Ends this transaction and starts a new one with its options and locks but none of its writes. The
    /// locked rows therefore stay unchanged for the retry after a conflict.
    pub async fn begin_retry(&self) -> Result<Self, Error> {
        let (txn_context, holder) = (&self.inner.txn_context, self.inner.holder);
        let options = TxnOptions {
            may_start_early: false,
            ..self.inner.options.clone()
        };
        self.note_optimism(false);
        let requested = self.requested_reading().await?;
        let txn = match requested.filter(|reading| reading.at >= self.read_timestamp()) {
            Some(reading) => {
                txn_context.active.enter(|| Some(reading.at));
                Self::begun(txn_context, options, reading, false, None)
            }
            None => Self::begin(txn_context, options).await?,
        };
        let mut old = self.inner.state.lock();
        old.end();
        if old.locks.is_empty() && !old.has_compressed_locks && old.remote.is_empty() {
            return Ok(txn);
        }
        let mut inner = Arc::into_inner(txn.inner).ok_or(Error::Finished)?;
        // The lock owner must stay registered as open.
        txn_context.lock_only_txns.enter(|| Some(holder));
        inner.holder = holder;
        HeldLocks::take(&self.inner, &mut old).put_into(inner.state.get_mut());
        inner.state.get_mut().remote_locks = std::mem::take(&mut old.remote_locks);
        drop(old);
        Ok(Self {
            inner: Arc::new(inner),
            visible_writes: None,
            pinned_read: None,
            is_validated: true,
            is_provisional: false,
            rows_index: None,
        })
    }

    /// A read-only transaction that does part of another transaction's work, at that one's read timestamp.
    /// Each protects the timestamp from garbage collection on its own node. With `records_reads` it records its
    /// reads for the other to validate.
    pub(crate) fn begin_at(
        txn_context: &Arc<TxnContext>,
        at: Timestamp,
        records_reads: bool,
    ) -> Self {
        txn_context.active.enter(|| Some(at));
        let options = TxnOptions {
            read_only: true,
            as_of: Some(at),
            ..TxnOptions::default()
        };
        let txn = Self::begun(
            txn_context,
            options,
            OracleReading::with_unknown_catalog(at),
            false,
            None,
        );
        txn.inner
            .records_for_other
            .store(records_reads, Ordering::Relaxed);
        txn
    }

    /// Builds a transaction whose timestamp is already registered as active.
    pub(super) fn begun(
        txn_context: &Arc<TxnContext>,
        options: TxnOptions,
        reading: OracleReading,
        allows_follower_reads: bool,
        early: Option<Box<EarlyStart>>,
    ) -> Self {
        let (start, catalog_changed_at) = (reading.at, reading.catalog_changed_at);
        txn_context.note_catalog_change(catalog_changed_at);
        let read_only = options.read_only || options.as_of.is_some();
        let validates =
            early.is_some() || (!read_only && options.isolation == IsolationLevel::Serializable);
        let state = State {
            read: start,
            catalog_changed_at: reading.catalog_changed_at,
            dependencies: None,
            writes: WriteBuffer::default(),
            private: PrivateBuffers::default(),
            checked_size: 0,
            buffer_share: None,
            background_spill: None,
            savepoints: Vec::new(),
            next_savepoint: 0,
            reads: ReadSet::of_first_statement(),
            provisional_reads: None,
            row_changes: SmallVec::new(),
            events: Vec::new(),
            record: None,
            locked_table_reads: LockedTableReads::default(),
            locks: Vec::new(),
            has_compressed_locks: false,
            remote: Vec::new(),
            remote_locks: RemoteLocks::default(),
            lock_strengths: LockStrengths::default(),
            absent_keys: AbsentKeys::default(),
            prefetched: Prefetched::default(),
            optimism: Optimism::default(),
            referenced: BTreeSet::new(),
            announced: BTreeSet::new(),
            row_ids: UnusedRowIds::of(start),
            claimant: None,
            finished: false,
        };
        let inner = Inner {
            txn_context: Arc::clone(txn_context),
            options,
            start,
            holder: start,
            registered_at: start,
            early,
            allows_optimism: AtomicBool::new(false),
            allows_assumed_keys: AtomicBool::new(false),
            is_optimistic: AtomicBool::new(false),
            validates,
            records_for_other: AtomicBool::new(false),
            has_locked_tables: AtomicBool::new(false),
            allows_follower_reads,
            request_stats: RequestCounters::default(),
            wait_observer: OnceLock::new(),
            state: Mutex::new(state),
        };
        Self {
            inner: Arc::new(inner),
            visible_writes: None,
            pinned_read: None,
            is_validated: true,
            is_provisional: false,
            rows_index: None,
        }
    }

    /// A handle that sees the transaction's writes so far but no later ones, so a statement can keep reading
    /// while it writes.
    pub fn with_current_writes(&self) -> Self {
        let mut state = self.inner.state.lock();
        let visible = (state.writes.view(), state.private.view());
        Self {
            visible_writes: Some(Arc::new(visible)),
            ..self.clone()
        }
    }

    /// A handle that goes on reading what this one reads now, whatever later statements write or see. It must
    /// neither lock nor write.
    ///
    /// Only READ COMMITTED needs a timestamp of its own. At other levels the timestamp moves only if all reads
    /// so far would be the same there.
    pub fn with_snapshot(&self) -> Self {
        let is_read_committed = self.inner.options.isolation == IsolationLevel::ReadCommitted;
        let handle = match self.visible_writes {
            Some(_) => self.clone(),
            None => self.with_current_writes(),
        };
        Self {
            pinned_read: is_read_committed.then(|| self.read_timestamp()),
            ..handle
        }
    }

    /// The timestamp at which this handle reads.
    #[inline]
    pub(super) fn read_at(&self, state: &State) -> Timestamp {
        self.pinned_read.unwrap_or(state.read)
    }

    /// The buffered write of a key, as this handle sees it. An unwritten private key yields a deletion, so
    /// that the caller does not look for it in a range.
    pub(super) fn own_write(&self, state: &State, key: &[u8]) -> Result<Option<WriteEntry>, Error> {
        let private = match (private_index(key), self.visible_writes.as_deref()) {
            (None, Some((visible, _))) => return visible.get(key),
            (None, None) => return state.writes.get(key),
            (Some(index), Some((_, visible))) => visible.0.get(&index).map(|rows| rows.get(key)),
            (Some(index), None) => state.private.0.get(&index).map(|rows| rows.get(key)),
        };
        Ok(private.transpose()?.flatten().or(Some(private_write(None))))
    }

    /// The buffered writes that may lie in a span, as this handle sees them.
    pub(super) fn own_writes(&self, state: &mut State, span: &Span) -> WriteView {
        let private = match (private_index(&span.start), self.visible_writes.as_deref()) {
            (None, Some((visible, _))) => return visible.clone(),
            (None, None) => return state.writes.view(),
            (Some(index), Some((_, visible))) => visible.0.get(&index).cloned(),
            (Some(index), None) => state.private.0.get_mut(&index).map(WriteBuffer::view),
        };
        private.unwrap_or_default()
    }

    /// The start timestamp, which identifies the transaction.
    pub fn start_timestamp(&self) -> Timestamp {
        self.inner.start
    }

    /// The timestamp at which it reads.
    #[inline]
    pub fn read_timestamp(&self) -> Timestamp {
        self.read_at(&self.inner.state.lock())
    }

    /// How it was opened.
    pub fn options(&self) -> &TxnOptions {
        &self.inner.options
    }

    /// Whether it sees rows that no range has: buffered writes, or private rows.
    pub fn has_writes(&self) -> bool {
        let state = self.inner.state.lock();
        match self.visible_writes.as_deref() {
            Some((visible, private)) => !visible.is_empty() || !private.is_empty(),
            None => !state.writes.is_empty() || !state.private.0.is_empty(),
        }
    }

    /// Begins a statement; at READ COMMITTED this advances the read timestamp. Call it before every statement
    /// but the first, at every isolation level, so that the statement's reads can be discarded when
    /// [`Self::lock`] forces a rerun. With `has_earlier_readers`, earlier statements are still reading; the reads
    /// cannot be separated, so all are kept.
    pub async fn begin_statement(&self, has_earlier_readers: bool) -> Result<(), Error> {
        let takes_new_snapshot = self.inner.options.isolation == IsolationLevel::ReadCommitted
            && self.inner.options.as_of.is_none();
        let now = if takes_new_snapshot {
            Some(
                self.inner
                    .txn_context
                    .router
                    .timestamps
                    .next_reading()
                    .await?,
            )
        } else {
            None
        };
        let mut state = self.inner.state.lock();
        if state.finished {
            return Err(Error::Finished);
        }
        state.reads.begin_statement(!has_earlier_readers);
        state.row_ids.begin_statement();

        if let Some(now) = now {
            state.move_to(now);
        }
        Ok(())
    }

    /// Runs statements within the current one, as a function does. At READ COMMITTED the current statement then
    /// continues at its own read timestamp. At other levels that moves only if the reads so far are unchanged.
    ///
    /// Invariant: a statement locks a row against the timestamp at which it has read that row, or the read is
    /// validated. Otherwise it would overwrite a version that was committed during the nested statements.
    pub fn with_nested_statements<T>(&self, statements: impl FnOnce() -> T) -> T {
        let outer = {
            let state = self.inner.state.lock();
            (state.read, state.catalog_changed_at)
        };
        let result = statements();
        if self.inner.options.isolation == IsolationLevel::ReadCommitted {
            let mut state = self.inner.state.lock();
            (state.read, state.catalog_changed_at) = outer;
        }
        result
    }

    /// Refreshes the read timestamp of a read-write SERIALIZABLE transaction if its reads are unchanged;
    /// returns whether it did. Lets a caller that waited for something other than a row lock see the commits
    /// made meanwhile. Call it after [`Self::begin_statement`].
    pub async fn catch_up(&self) -> Result<bool, Error> {
        // A refresh needs a read set to validate.
        if !self.inner.validates {
            return Ok(false);
        }
        match self.refresh().await {
            Ok(()) => Ok(true),
            Err(Error::Conflict { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Moves the read timestamp to now, at any isolation level, unless the snapshot is historical or imported. The
    /// caller must have used nothing that the transaction has read.
    pub async fn renew_snapshot(&self) -> Result<(), Error> {
        if self
            .inner
            .options
            .as_of
            .or(self.inner.options.snapshot)
            .is_none()
        {
            let now = self.txn_context().router.timestamps.next_reading().await?;
            self.inner.state.lock().move_to(now);
        }
        Ok(())
    }

    /// The timestamp for catalog cache lookups ([`super::CatalogCacheEntry`]). `None` if the transaction itself has
    /// changed the catalog.
    pub(super) fn catalog_reading(&self) -> Option<OracleReading> {
        let state = self.inner.state.lock();
        if state.finished || !matches!(state.writes.get(keys::CATALOG_VERSION), Ok(None)) {
            return None;
        }
        Some(OracleReading {
            at: self.read_at(&state),
            catalog_changed_at: state.catalog_changed_at,
        })
    }

    /// Makes the commit depend on catalog rows: at any isolation level it fails with [`Error::Conflict`] if one
    /// of them changes after `at`. Writes depend on the schema even though the read set does not show that.
    pub fn require_unchanged(&self, rows: &[Key], at: Timestamp) {
        if !self.inner.is_read_only() && !rows.is_empty() {
            let dependencies = &mut self.inner.state.lock().dependencies;
            dependencies
                .get_or_insert_with(|| CatalogDependencies::new(at))
                .add(rows, at);
        }
    }

    /// Makes the commit depend on the whole catalog as of the read timestamp.
    #[cfg(test)]
    pub(crate) fn require_unchanged_catalog(&self) {
        self.require_unchanged(&[keys::CATALOG_VERSION.into()], self.read_timestamp());
    }

    /// A read-only transaction at the same read timestamp, without this one's writes. Its reads are not
    /// validated: the caller must do that by other means.
    pub fn unvalidated_reader(&self) -> Self {
        Self::begin_at(self.txn_context(), self.read_timestamp(), false)
    }

    /// Whether any reads are recorded for validation at commit.
    pub fn records_reads(&self) -> bool {
        self.is_validated
            && (self.inner.records_all_reads()
                || self.inner.has_locked_tables.load(Ordering::Relaxed))
    }

    /// The owner of its locks.
    pub(super) fn owner(&self) -> Owner {
        self.inner.owner()
    }

    /// The ranges with remote leaders in which it may hold locks.
    pub(super) fn remote_ranges(&self) -> Vec<Route> {
        self.inner.state.lock().remote.clone()
    }

    /// The state that this node's transactions share.
    pub(super) fn txn_context(&self) -> &Arc<TxnContext> {
        &self.inner.txn_context
    }

    /// Buffers a write.
    ///
    /// # Errors
    /// [`Error::KeyTooLong`], [`Error::ValueTooLong`]: nothing was buffered.
    pub fn put(&self, key: Key, value: Value) -> Result<(), Error> {
        check_put(&key, &value)?;
        self.write(key, Some(value))
    }

    /// Buffers a deletion. Also accepts keys that are too long for [`Self::put`], which older releases may
    /// have written.
    ///
    /// # Errors
    /// [`Error::KeyTooLong`] when there can be no such key.
    pub fn delete(&self, key: Key) -> Result<(), Error> {
        if !keys::fits_with_intent_key(&key) {
            keys::check_key_length(&key)?;
        }
        self.write(key, None)
    }

    /// Buffers a write, or a deletion, of a key that the caller has read at `base` through another transaction. It
    /// conflicts only with versions after that.
    pub fn write_as_of(
        &self,
        key: Key,
        value: Option<Value>,
        base: Timestamp,
    ) -> Result<(), Error> {
        value.iter().try_for_each(|value| check_put(&key, value))?;
        let mut state = self.inner.state.lock();
        self.check_can_buffer(&state, WriteBuffer::cost(&key, value.as_ref()))?;
        state.writes.put(
            key,
            WriteEntry {
                value,
                base,
                is_new_key: false,
            },
        );
        Ok(())
    }

    fn write(&self, key: Key, value: Option<Value>) -> Result<(), Error> {
        let mut state = self.inner.state.lock();
        if let Some(index) = private_index(&key) {
            state.private.put(index, key, value);
            return Ok(());
        }
        self.check_can_buffer(&state, WriteBuffer::cost(&key, value.as_ref()))?;
        let write = state.write_entry(&key, value);
        state.writes.put(key, write);
        Ok(())
    }

    /// Fails unless the transaction may write, and has memory for `more_bytes` of writes.
    pub(super) fn check_can_buffer(&self, state: &State, more_bytes: usize) -> Result<(), Error> {
        debug_assert!(
            !self.inner.options.read_only && self.inner.options.as_of.is_none(),
            "a read-only transaction does not write"
        );
        if state.finished || self.inner.options.read_only || self.inner.options.as_of.is_some() {
            return Err(Error::Finished);
        }
        let bytes = state.writes.bytes() + more_bytes;
        // Bulk writers call `spill_if_full`, which spills well below this limit.
        let limit = self
            .inner
            .txn_context
            .router
            .config
            .txn_bytes_max
            .saturating_mul(2);
        if bytes > limit {
            return Err(Error::TooLarge { bytes, limit });
        }
        Ok(())
    }

    /// Marks a point to which [`Self::rollback_to`] can return.
    pub fn savepoint(&self) -> Savepoint {
        let mut state = self.inner.state.lock();
        state.next_savepoint += 1;
        let id = state.next_savepoint;
        let (writes, locks) = (state.writes.view(), state.lock_mark());
        let (private, covered_reads) = (state.private.view(), state.reads.covered_count());
        let record = state.record.as_ref().map(|record| record.mark());
        state.savepoints.push(SavepointState {
            id,
            record: record.unwrap_or_default(),
            writes,
            private,
            locks,
            covered_reads,
            constraint_reads: None,
        });
        Savepoint(id)
    }

    /// Undoes all writes since the savepoint, which stays usable, and releases the locks taken since.
    /// [`Self::release_undone_locks`] completes that at remote leaders. Compressed (bulk) row locks stay until the
    /// transaction ends.
    pub fn rollback_to(&self, savepoint: Savepoint) -> Result<(), Error> {
        let mut guard = self.inner.state.lock();
        let state = &mut *guard;
        if !state.savepoints.iter().any(|saved| saved.id == savepoint.0) {
            return Err(Error::Finished);
        }
        state.savepoints.retain(|saved| saved.id <= savepoint.0);
        let Some(saved) = state.savepoints.last_mut() else {
            return Err(Error::Finished);
        };
        saved.constraint_reads = None;
        let planted = &self.inner.txn_context.router.planted;
        if let Some(record) = &mut state.record
            && !(planted.has(Fault::KeepsUndoneChanges) && record.is_in_first_piece())
        {
            record.roll_back_to(&mut saved.record);
        }
        state.writes.restore(&saved.writes);
        state.private.restore(&saved.private);
        state.reads.uncover(saved.covered_reads);
        state.referenced.clear();
        state.announced.clear();
        state.locked_table_reads.roll_back_to(savepoint);
        let mark = saved.locks;
        let released = state.give_up_locks_after(mark);
        state.undo_events(savepoint);
        drop(guard);
        self.inner.release(&released);
        Ok(())
    }

    /// Undoes all writes since the savepoint and releases the savepoint, but keeps the locks, for a statement
    /// rerun.
    pub fn undo_writes(&self, savepoint: Savepoint) -> Result<(), Error> {
        let mut guard = self.inner.state.lock();
        let state = &mut *guard;
        let at = state
            .savepoints
            .iter()
            .position(|saved| saved.id == savepoint.0);
        let Some(mut saved) = at.and_then(|at| state.savepoints.drain(at..).next()) else {
            return Err(Error::Finished);
        };
        if let Some(record) = &mut state.record {
            record.roll_back_to(&mut saved.record);
        }
        state.writes.restore(&saved.writes);
        state.private.restore(&saved.private);
        state.referenced.clear();
        state.undo_events(savepoint);
        Ok(())
    }

    /// Forgets the savepoint and those after it; the writes stay.
    pub fn release(&self, savepoint: Savepoint) -> Result<(), Error> {
        self.inner.state.lock().release_savepoints(savepoint.0);
        Ok(())
    }
}
