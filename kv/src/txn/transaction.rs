//! [`Txn`]: a transaction, its life but for what it reads ([`super::read`]), locks ([`super::lock`]) and
//! commits ([`super::commit`]).

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use futures::FutureExt;
use parking_lot::Mutex;

use crate::concurrency::Owner;
use crate::db::Node;
use crate::error::Error;
use crate::keys;
use crate::oracle::Moment;
use crate::range::{VALUE_BYTES_MAX, WriteEntry};
use crate::routing::Route;
use crate::timestamp::Timestamp;
use crate::txn::ahead::Ahead;
use crate::txn::api::{IsolationLevel, Key, Savepoint, Span, TxnOptions, Value};
use crate::txn::asked::AskedRanges;
use crate::txn::backlog::{PIECE_BYTES, wait_for_merges};
use crate::txn::buffer::{WriteBuffer, WriteView};
use crate::txn::numbers::Numbers;
use crate::txn::private::{PrivateBuffers, PrivateRows, private_index, private_write};
use crate::txn::reads::ReadSet;
use crate::txn::run::Run;
use crate::txn::state::{HeldLocks, Inner, Saved, State, Unwritten};

/// Reads as of so long ago are answered by replicas that do not lead.
const NEAR_AFTER_MS: u64 = 100;

/// A transaction. Clones are handles of the same transaction; it is rolled back when the last one
/// is dropped uncommitted.
///
/// Cancellation: dropping the future of any method but [`Self::commit`] leaves the transaction as
/// it was, save that it may hold locks that it asked for. Dropping a running commit leaves its
/// outcome open.
#[derive(Clone)]
pub struct Txn {
    pub(super) inner: Arc<Inner>,
    /// Its own writes that this handle sees; `None`: all of them.
    pub(super) seen: Option<Arc<(WriteView, PrivateRows)>>,
    /// Reads through this handle are validated, where those of the transaction are.
    pub(super) is_validated: bool,
}

impl Txn {
    pub(crate) async fn begin(node: &Arc<Node>, options: TxnOptions) -> Result<Self, Error> {
        if let Some(at) = options.as_of.or(options.snapshot) {
            let now = node.timestamps.now().await?;
            // A read of the future would not be repeatable.
            if at > now {
                let message = format!("timestamp {at} lies in the future");
                return Err(Error::Unavailable { message });
            }
            node.active.enter(|| Some(at));
            if options.as_of.is_some() {
                let long_ago = at.millis() + NEAR_AFTER_MS <= now.millis();
                return Ok(Self::begun(node, options, Moment::alone(at), long_ago));
            }
        }
        let mut taken = None;
        let open = node.open_as(&options);
        open.enter(|| {
            taken = node.timestamps.try_moment();
            taken.map(|moment| moment.at)
        });
        let moment = match taken {
            Some(moment) => moment,
            None => {
                let moment = node.timestamps.moment().await?;
                open.enter(|| Some(moment.at));
                moment
            }
        };
        let txn = Self::begun(node, options, moment, false);
        if let Some(at) = txn.inner.options.snapshot {
            let mut state = txn.inner.state.lock();
            (state.read, state.announced) = (at, Timestamp::MAX);
        }
        Ok(txn)
    }

    /// A transaction like this one, which is over with this, in its place: it has its locks, and did none
    /// of its writes. So after a conflict the rows that were locked are as they were then.
    pub async fn begin_again(&self) -> Result<Self, Error> {
        let (node, holder) = (&self.inner.node, self.inner.holder);
        let txn = Self::begin(node, self.inner.options.clone()).await?;
        let mut inner = Arc::into_inner(txn.inner).ok_or(Error::Finished)?;
        // Whoever holds locks is open.
        node.holding.enter(|| Some(holder));
        inner.holder = holder;
        let mut old = self.inner.state.lock();
        old.end();
        HeldLocks::take(&self.inner, &mut old).put_into(inner.state.get_mut());
        drop(old);
        Ok(Self {
            inner: Arc::new(inner),
            seen: None,
            is_validated: true,
        })
    }

    /// A transaction that only reads, as of a timestamp that another one of this cluster reads at:
    /// it does a part of that one's work. The other one keeps the timestamp from being collected on
    /// its node, this one does on this node. It may note what it reads, for the other one to validate.
    pub(crate) fn begin_at(node: &Arc<Node>, at: Timestamp, notes_reads: bool) -> Self {
        node.active.enter(|| Some(at));
        let options = TxnOptions {
            read_only: true,
            as_of: Some(at),
            ..TxnOptions::default()
        };
        let txn = Self::begun(node, options, Moment::alone(at), false);
        let notes = &txn.inner.validates_now;
        notes.store(notes_reads, Ordering::Relaxed);
        txn
    }

    /// A transaction whose timestamp was entered among those that are read at.
    fn begun(node: &Arc<Node>, options: TxnOptions, moment: Moment, reads_past: bool) -> Self {
        let (start, announced) = (moment.at, moment.announced);
        if announced < Timestamp::MAX && announced.0 > node.announced.load(Ordering::Relaxed) {
            node.announced.fetch_max(announced.0, Ordering::Relaxed);
        }
        let read_only = options.read_only || options.as_of.is_some();
        let validates = !read_only && options.isolation == IsolationLevel::Serializable;
        let state = State {
            read: start,
            announced: moment.announced,
            rests_on: None,
            writes: WriteBuffer::default(),
            private: PrivateBuffers::default(),
            pieces: 0,
            saved: Vec::new(),
            next_savepoint: 0,
            reads: ReadSet::of_first_statement(),
            locks: Vec::new(),
            many_locks: false,
            away: Vec::new(),
            unwritten: Unwritten::default(),
            ahead: Ahead::default(),
            referenced: BTreeSet::new(),
            numbers: Numbers::of(start),
            finished: false,
        };
        let inner = Inner {
            node: Arc::clone(node),
            options,
            start,
            holder: start,
            entered: start,
            validates,
            validates_now: AtomicBool::new(false),
            reads_past,
            asked: AskedRanges::default(),
            wait_observer: OnceLock::new(),
            state: Mutex::new(state),
        };
        Self {
            inner: Arc::new(inner),
            seen: None,
            is_validated: true,
        }
    }

    /// A handle that sees what the transaction has written up to now, and nothing that it writes later:
    /// a statement can read on through it while it writes.
    pub fn as_written(&self) -> Self {
        let mut state = self.inner.state.lock();
        let seen = (state.writes.view(), state.private.view());
        Self {
            inner: Arc::clone(&self.inner),
            seen: Some(Arc::new(seen)),
            is_validated: self.is_validated,
        }
    }

    /// Its own write of a key, as this handle sees it. A private key always has one.
    pub(super) fn own_write(&self, state: &State, key: &[u8]) -> Result<Option<WriteEntry>, Error> {
        let private = match (private_index(key), self.seen.as_deref()) {
            (None, Some((seen, _))) => return seen.get(key),
            (None, None) => return state.writes.get(key),
            (Some(index), Some((_, seen))) => seen.0.get(&index).map(|rows| rows.get(key)),
            (Some(index), None) => state.private.0.get(&index).map(|rows| rows.get(key)),
        };
        Ok(private.transpose()?.flatten().or(Some(private_write(None))))
    }

    /// Its own writes that may lie in a span, as this handle sees them.
    pub(super) fn own_writes(&self, state: &mut State, span: &Span) -> WriteView {
        let private = match (private_index(&span.start), self.seen.as_deref()) {
            (None, Some((seen, _))) => return seen.clone(),
            (None, None) => return state.writes.view(),
            (Some(index), Some((_, seen))) => seen.0.get(&index).cloned(),
            (Some(index), None) => state.private.0.get_mut(&index).map(WriteBuffer::view),
        };
        private.unwrap_or_default()
    }

    /// Its identity: the timestamp with which it began.
    pub fn start_timestamp(&self) -> Timestamp {
        self.inner.start
    }

    /// The timestamp at which it reads.
    pub fn read_timestamp(&self) -> Timestamp {
        self.inner.state.lock().read
    }

    /// How it was opened.
    pub fn options(&self) -> &TxnOptions {
        &self.inner.options
    }

    /// Whether it sees rows that no range has: buffered writes, or private rows.
    pub fn has_writes(&self) -> bool {
        let state = self.inner.state.lock();
        match self.seen.as_deref() {
            Some((seen, private)) => !seen.is_empty() || !private.is_empty(),
            None => !state.writes.is_empty() || !state.private.0.is_empty(),
        }
    }

    /// Begins a statement: at READ COMMITTED the read timestamp moves to now. Call it before every
    /// statement but the first at every isolation level: what the statement reads is given up when
    /// [`Self::lock`] moves the read timestamp and the statement is run again; but not when it runs
    /// `beside_others`, earlier statements that read yet: their reads cannot be told from its own.
    pub async fn begin_statement(&self, beside_others: bool) -> Result<(), Error> {
        let moves = self.inner.options.isolation == IsolationLevel::ReadCommitted
            && self.inner.options.as_of.is_none();
        let now = if moves {
            Some(self.inner.node.timestamps.next().await?)
        } else {
            None
        };
        let mut state = self.inner.state.lock();
        if state.finished {
            return Err(Error::Finished);
        }
        state.reads.begin_statement(!beside_others);
        state.numbers.begin_statement();
        if let Some(rests_on) = &mut state.rests_on {
            rests_on.begin_statement();
        }
        if let Some(now) = now {
            state.move_to(now);
        }
        Ok(())
    }

    /// Moves the read timestamp to now, if nothing has changed of what was read; says whether it did.
    /// For who has waited for something else than a row, and wants to see what was done meanwhile.
    /// Call it after [`Self::begin_statement`].
    pub async fn catch_up(&self) -> Result<bool, Error> {
        // What was read must be known, or the snapshot stays one.
        if !self.inner.validates {
            return Ok(false);
        }
        match self.refresh().await {
            Ok(()) => Ok(true),
            Err(Error::Conflict { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// When the catalog is read that this transaction sees, for what was read of it before to serve
    /// again ([`super::Remembered`]). That counts as a read. `None` when the transaction itself has
    /// changed the catalog.
    pub(super) fn catalog_moment(&self) -> Option<Moment> {
        let mut state = self.inner.state.lock();
        if state.finished || !matches!(state.writes.get(keys::CATALOG_VERSION), Ok(None)) {
            return None;
        }
        if self.inner.notes_reads() {
            state.rest_on_catalog();
        }
        Some(Moment {
            at: state.read,
            announced: state.announced,
        })
    }

    /// Makes the commit depend on the catalog: whatever the isolation level, it fails with
    /// [`Error::Conflict`] if another transaction has changed the catalog after the read timestamp of
    /// this moment. For what is written rests on it, though no row that was read shows that.
    pub fn require_catalog(&self) {
        if !self.inner.is_read_only() {
            self.inner.state.lock().rest_on_catalog();
        }
    }

    /// Says of which rows of the catalog the current statement depends: changes of others are no
    /// conflict for it then.
    ///
    /// Invariant: all that it reads or writes is as these rows say.
    pub fn rest_on(&self, rows: &[Key]) {
        if let Some(rests_on) = &mut self.inner.state.lock().rests_on {
            rests_on.say(rows);
        }
    }

    /// A transaction that reads what this one does, but for its own writes, and nobody validates that. For
    /// what the caller validates in another way.
    pub fn beside(&self) -> Self {
        Self::begin_at(self.node(), self.read_timestamp(), false)
    }

    /// From now on, or until it is turned off, all reads are validated at commit, also at the
    /// isolation levels that do not ask for it. For reads that constraints and indexes rest on.
    pub fn validate_reads(&self, on: bool) {
        let on = on && !self.inner.is_read_only();
        self.inner.validates_now.store(on, Ordering::Relaxed);
    }

    /// Whether what it reads is noted, to be validated at commit.
    pub fn notes_reads(&self) -> bool {
        self.is_validated && self.inner.notes_reads()
    }

    /// Whose its locks are.
    pub(super) fn owner(&self) -> Owner {
        self.inner.owner()
    }

    /// The ranges that are led elsewhere in which it may have locks.
    pub(super) fn ranges_away(&self) -> Vec<Route> {
        self.inner.state.lock().away.clone()
    }

    /// The node that holds it.
    pub(super) fn node(&self) -> &Arc<Node> {
        &self.inner.node
    }

    /// Buffers a write.
    ///
    /// # Errors
    /// [`Error::KeyTooLong`], [`Error::ValueTooLong`]: nothing was buffered.
    pub fn put(&self, key: Key, value: Value) -> Result<(), Error> {
        keys::check_room(&key)?;
        if value.len() > VALUE_BYTES_MAX {
            return Err(Error::ValueTooLong {
                bytes: value.len(),
                limit: VALUE_BYTES_MAX,
            });
        }
        self.write(key, Some(value))
    }

    /// Buffers a deletion. Stores of earlier versions may have keys that are too long for [`Self::put`]: those
    /// can be deleted, too.
    ///
    /// # Errors
    /// [`Error::KeyTooLong`] when there can be no such key.
    pub fn delete(&self, key: Key) -> Result<(), Error> {
        if !keys::fits_engine(&key) {
            keys::check_room(&key)?;
        }
        self.write(key, None)
    }

    fn write(&self, key: Key, value: Option<Value>) -> Result<(), Error> {
        if let Some(index) = private_index(&key) {
            return self.inner.state.lock().private.put(index, key, value);
        }
        debug_assert!(
            !self.inner.options.read_only && self.inner.options.as_of.is_none(),
            "a read-only transaction does not write"
        );
        let mut state = self.inner.state.lock();
        if state.finished || self.inner.options.read_only || self.inner.options.as_of.is_some() {
            return Err(Error::Finished);
        }
        let bytes = state.writes.bytes() + WriteBuffer::cost(&key, value.as_ref());
        // Whoever writes much makes room, long before this.
        let limit = self.inner.node.config.txn_bytes_max.saturating_mul(2);
        if bytes > limit {
            return Err(Error::TooLarge { bytes, limit });
        }
        let base = state.read;
        let unwritten = state.unwritten.holds(base, &key);
        let write = WriteEntry {
            value,
            base,
            unwritten,
        };
        state.writes.put(key, write)
    }

    /// Moves its writes to the disk when they are more than it may have in memory. To be called now and
    /// then by whatever writes much. It also waits here while the store falls behind: writes that come
    /// faster than they can be merged would stall all others.
    ///
    /// # Errors
    /// [`Error::DiskFull`].
    pub async fn make_room(&self) -> Result<(), Error> {
        let most = self.inner.node.config.txn_bytes_max;
        let (bytes, has_grown, private) = {
            let mut state = self.inner.state.lock();
            let bytes = state.writes.bytes();
            let pieces = bytes / PIECE_BYTES;
            let has_grown = std::mem::replace(&mut state.pieces, pieces) < pieces;
            (bytes, has_grown, state.private.surplus())
        };
        if let Some((index, view)) = private {
            let run = self.write_run(&view).boxed().await?;
            if let Some(rows) = self.inner.state.lock().private.0.get_mut(&index) {
                rows.replace(&view, run);
            }
        }
        if has_grown {
            let node = &self.inner.node;
            wait_for_merges(&*node.engine, &node.runtime).boxed().await;
        }
        if bytes > most {
            return self.spill().boxed().await;
        }
        Ok(())
    }

    /// Moves all of its writes to the disk.
    pub(crate) async fn spill(&self) -> Result<(), Error> {
        let view = {
            let mut state = self.inner.state.lock();
            // Only spares looks for keys that were inserted.
            state.unwritten = Unwritten::default();
            state.writes.view()
        };
        if view.layers().1.is_empty() {
            return Ok(());
        }
        let run = self.write_run(&view).await?;
        self.inner.state.lock().writes.replace(&view, run);
        Ok(())
    }

    /// Writes what a view has in memory to a file.
    async fn write_run(&self, view: &WriteView) -> Result<Run, Error> {
        let (scratch, written) = (Arc::clone(&self.inner.node.scratch), view.clone());
        let write = move || Run::write(&*scratch, written.layers().1);
        let run = self.inner.node.runtime.blocking(write).await;
        run.ok_or_else(|| Error::Unavailable {
            message: "the node is shutting down".into(),
        })?
    }

    /// Marks a point to which [`Self::rollback_to`] can return.
    pub fn savepoint(&self) -> Savepoint {
        let mut state = self.inner.state.lock();
        state.next_savepoint += 1;
        let id = state.next_savepoint;
        let (writes, locks) = (state.writes.view(), state.locks.len());
        let private = state.private.view();
        state.saved.push(Saved {
            id,
            writes,
            private,
            locks,
        });
        Savepoint(id)
    }

    /// Takes back all writes since the savepoint, which stays usable, and gives back the locks
    /// taken since; those in ranges that are led elsewhere stay until the end.
    pub fn rollback_to(&self, savepoint: Savepoint) -> Result<(), Error> {
        let mut guard = self.inner.state.lock();
        let state = &mut *guard;
        if !state.saved.iter().any(|saved| saved.id == savepoint.0) {
            return Err(Error::Finished);
        }
        state.saved.retain(|saved| saved.id <= savepoint.0);
        let Some(saved) = state.saved.last() else {
            return Err(Error::Finished);
        };
        state.writes.restore(&saved.writes);
        state.private.restore(&saved.private);
        state.referenced.clear();
        let released = state.locks.split_off(saved.locks.min(state.locks.len()));
        drop(guard);
        self.inner.release(&released);
        Ok(())
    }

    /// Takes back all writes since the savepoint, and forgets it; the locks stay: for a statement that is
    /// to run again.
    pub fn unwrite(&self, savepoint: Savepoint) -> Result<(), Error> {
        let mut guard = self.inner.state.lock();
        let state = &mut *guard;
        let at = state.saved.iter().position(|saved| saved.id == savepoint.0);
        let Some(saved) = at.and_then(|at| state.saved.drain(at..).next()) else {
            return Err(Error::Finished);
        };
        state.writes.restore(&saved.writes);
        state.private.restore(&saved.private);
        Ok(())
    }

    /// Forgets the savepoint and those after it; the writes stay.
    pub fn release(&self, savepoint: Savepoint) -> Result<(), Error> {
        self.inner
            .state
            .lock()
            .saved
            .retain(|saved| saved.id < savepoint.0);
        Ok(())
    }
}
