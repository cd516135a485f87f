//! [`TransactionLocks`]: the locks of a session's transaction on tables and other objects.
//! `pontoon_sql::engine` takes those of schema changes.
//!
//! A lock for each written table would cost every transaction a message. So a session only *notes* the modes up to
//! ROW EXCLUSIVE, which do not conflict with each other. A transaction that wants a conflicting mode first marks the
//! table as *contended* on all nodes. Each node then takes the noted locks, and its writers take theirs at once.
//!
//! Invariant: a session looks for the mark and notes its lock under one mutex, which the node takes after it has set
//! the mark. So a writer either sees the mark, or its note is found.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use pontoon_base::error::SqlError;
use pontoon_catalog::locks::object_lock_key;
use pontoon_kv::{Db, Key, LockMode, LockWait, ObjectLocks, Timestamp, TxnOptions, WaitObserver};
use pontoon_types::Oid;
use tokio::sync::OnceCell;

use super::change::lock_wait;
use crate::context::ExecContext;

/// How long a table stays contended unless the mark is renewed.
pub const CONTENDED_FOR: Duration = Duration::from_secs(5);

/// The tables whose writers on this node take locks.
#[derive(Default)]
pub struct ContendedTables {
    /// False only if `until` is empty.
    is_any: AtomicBool,
    /// A mark has existed since the last [`Self::expire`].
    was_any: AtomicBool,
    /// When each mark expires, by database, table and the transaction that has set it.
    until: Mutex<BTreeMap<(Oid, Oid, Timestamp), Instant>>,
}

impl ContendedTables {
    /// Marks a table or renews its mark.
    pub fn mark(&self, database: Oid, table: Oid, by: Timestamp) {
        let mut until = self.until.lock();
        self.is_any.store(true, Ordering::SeqCst);
        until.insert((database, table, by), Instant::now() + CONTENDED_FOR);
    }

    /// Removes the marks of a transaction, and the expired ones.
    pub fn unmark(&self, by: Option<Timestamp>) {
        let (now, mut until) = (Instant::now(), self.until.lock());
        self.was_any.fetch_or(!until.is_empty(), Ordering::SeqCst);
        until.retain(|(.., own), until| *until > now && Some(*own) != by);
        self.is_any.store(!until.is_empty(), Ordering::SeqCst);
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        !self.is_any.load(Ordering::SeqCst)
    }

    pub fn contains(&self, database: Oid, table: Oid) -> bool {
        let marks = (database, table, Timestamp::ZERO)..=(database, table, Timestamp::MAX);
        !self.is_empty()
            && self
                .until
                .lock()
                .range(marks)
                .any(|(_, until)| *until > Instant::now())
    }

    /// Removes the expired marks. Returns whether there have been any marks since the last call.
    pub fn expire(&self) -> bool {
        self.unmark(None);
        self.was_any.swap(false, Ordering::SeqCst)
    }
}

/// The result of [`TransactionLocks::note`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum NoteOutcome {
    /// The transaction has had the lock before.
    Held,
    Noted,
    /// The caller must take the lock.
    Contended,
}

/// How a transaction has obtained a lock.
enum Obtained {
    Noted(Oid),
    Requested(Key),
}

#[derive(Default)]
struct LockState {
    /// In order, for the rollback to a savepoint.
    log: Vec<(Obtained, LockMode)>,
    /// The strongest noted mode of each table, in OID order.
    noted: Vec<(Oid, LockMode)>,
    /// The locks that the store knows.
    taken: Option<Arc<OnceCell<ObjectLocks>>>,
    /// Counts the transactions of the session.
    serial: u64,
}

impl LockState {
    fn noted_mode(&self, table: Oid) -> Option<LockMode> {
        let at = self
            .noted
            .binary_search_by_key(&table, |(own, _)| *own)
            .ok()?;
        self.noted.get(at).map(|(_, mode)| *mode)
    }

    fn push(&mut self, obtained: Obtained, mode: LockMode) {
        if let Obtained::Noted(table) = obtained {
            let at = self.noted.partition_point(|(own, _)| *own < table);
            match self.noted.get_mut(at) {
                Some((own, noted)) if *own == table => *noted = mode,
                _ => self.noted.insert(at, (table, mode)),
            }
        }
        self.log.push((obtained, mode));
    }

    fn taken(&self) -> Option<&ObjectLocks> {
        self.taken.as_ref()?.get()
    }
}

/// The object locks of a session's open transaction. They stay held across its retries.
pub struct TransactionLocks {
    db: Db,
    session: i32,
    database: Oid,
    /// Logs long waits.
    pub observer: OnceLock<Arc<dyn WaitObserver>>,
    state: Mutex<LockState>,
}

impl TransactionLocks {
    pub fn new(db: &Db, session: i32, database: Oid) -> Self {
        Self {
            db: db.clone(),
            session,
            database,
            observer: OnceLock::new(),
            state: Mutex::default(),
        }
    }

    /// Obtains a lock of a mode up to ROW EXCLUSIVE without a message, unless the table is contended.
    pub fn note(&self, contended: &ContendedTables, table: Oid, mode: LockMode) -> NoteOutcome {
        debug_assert!(
            mode <= LockMode::RowExclusive,
            "only compatible modes are noted"
        );
        let mut state = self.state.lock();
        if state.noted_mode(table) >= Some(mode) {
            return NoteOutcome::Held;
        }
        if !contended.contains(self.database, table) {
            state.push(Obtained::Noted(table), mode);
            return NoteOutcome::Noted;
        }
        drop(state);
        match self.covers(&self.key(table), mode) {
            true => NoteOutcome::Held,
            false => NoteOutcome::Contended,
        }
    }

    /// The lock key of an object in the session's database.
    pub fn key(&self, object: Oid) -> Key {
        object_lock_key(self.database, object)
    }

    /// Whether the store knows a lock with all conflicts of `mode`.
    pub fn covers(&self, key: &Key, mode: LockMode) -> bool {
        self.state
            .lock()
            .taken()
            .is_some_and(|taken| taken.covers(key, mode))
    }

    /// A new, empty set of locks of this session.
    pub async fn begin_holder(&self) -> Result<ObjectLocks, SqlError> {
        let options = TxnOptions {
            locks_only: true,
            session: self.session,
            ..TxnOptions::default()
        };
        let holder = self.db.begin(options).await?;
        if let Some(observer) = self.observer.get() {
            holder.observe_waits(Arc::clone(observer));
        }
        Ok(ObjectLocks::new(holder))
    }

    /// The transaction's locks in the store.
    pub async fn taken(&self) -> Result<ObjectLocks, SqlError> {
        let cell = Arc::clone(self.state.lock().taken.get_or_insert_default());
        cell.get_or_try_init(|| self.begin_holder()).await.cloned()
    }

    /// Takes locks in the store. Returns whether it has waited.
    pub async fn take(
        &self,
        keys: &[Key],
        mode: LockMode,
        wait: LockWait,
    ) -> Result<bool, SqlError> {
        let taken = self.taken().await?;
        for key in keys {
            self.state
                .lock()
                .push(Obtained::Requested(key.clone()), mode);
        }
        match taken.lock(keys, mode, LockWait::NoWait).await {
            Err(pontoon_kv::Error::LockNotAvailable) if wait != LockWait::NoWait => {}
            other => return Ok(other.map(|()| false)?),
        }
        Ok(taken.lock(keys, mode, wait).await.map(|()| true)?)
    }

    /// Takes the noted lock on a table that has become contended. It runs beside the session.
    pub fn take_noted(&self, table: Oid) -> Option<impl Future<Output = Result<(), SqlError>>> {
        let mut state = self.state.lock();
        let (mode, key) = (state.noted_mode(table)?, self.key(table));
        // If the transaction ends meanwhile, this is the last handle, and dropping it releases the lock.
        let cell = Arc::clone(state.taken.get_or_insert_default());
        Some(async move {
            let taken = cell.get_or_try_init(|| self.begin_holder()).await?;
            if !taken.covers(&key, mode) {
                taken.lock(&[key], mode, LockWait::NoWait).await?;
            }
            Ok(())
        })
    }

    /// If the open transaction holds or awaits the lock of a write, a number that tells it from the session's others.
    pub fn writer(&self) -> Option<u64> {
        let state = self.state.lock();
        let writes = |(_, mode): &(_, LockMode)| *mode >= LockMode::RowExclusive;
        state.log.iter().any(writes).then_some(state.serial)
    }

    /// All locks, noted or taken.
    pub fn all(&self) -> Vec<(Key, LockMode)> {
        let with_key = |(obtained, mode): &(Obtained, LockMode)| match obtained {
            Obtained::Noted(table) => (self.key(*table), *mode),
            Obtained::Requested(key) => (key.clone(), *mode),
        };
        self.state.lock().log.iter().map(with_key).collect()
    }

    /// The position for [`Self::roll_back_to`].
    pub fn mark(&self) -> usize {
        self.state.lock().log.len()
    }

    /// Gives up what the transaction has obtained since a mark.
    pub async fn roll_back_to(&self, mark: usize) -> Result<(), SqlError> {
        let Some((taken, remaining)) = self.truncate(mark) else {
            return Ok(());
        };
        for (key, mode) in remaining {
            taken.weaken(&key, mode).await?;
        }
        Ok(())
    }

    /// Shortens the log. Returns the mode that remains of each lock that it affects, if the store knows any.
    fn truncate(&self, mark: usize) -> Option<(ObjectLocks, BTreeMap<Key, Option<LockMode>>)> {
        let mut state = self.state.lock();
        if state.log.len() <= mark {
            return None;
        }
        let key = |obtained: &Obtained| match obtained {
            Obtained::Noted(table) => self.key(*table),
            Obtained::Requested(key) => key.clone(),
        };
        let mut log = std::mem::take(&mut state.log);
        let mut remaining = BTreeMap::from_iter(
            log.drain(mark..)
                .map(|(obtained, _)| (key(&obtained), None)),
        );
        state.noted.clear();
        for (obtained, mode) in log {
            if let Some(kept) = remaining.get_mut(&key(&obtained)) {
                *kept = Some(mode.union(kept.unwrap_or(mode)));
            }
            state.push(obtained, mode);
        }
        Some((state.taken()?.clone(), remaining))
    }

    /// Releases all locks.
    #[inline]
    pub fn clear(&self) {
        let mut state = self.state.lock();
        state.log.clear();
        state.noted.clear();
        state.taken = None;
        state.serial += 1;
    }
}

impl ExecContext {
    /// Locks a table that a running statement reaches, such as a partition. Returns whether it has waited.
    pub async fn lock_table(&self, table: Oid, mode: LockMode) -> Result<bool, SqlError> {
        if self
            .locks
            .note(&self.node_resources.contended_tables, table, mode)
            != NoteOutcome::Contended
        {
            return Ok(false);
        }
        self.txn.require_fresh_start()?;
        Box::pin(async {
            let (key, wait) = ([self.locks.key(table)], lock_wait(self.eval.as_ref()));
            let has_waited = self.locks.take(&key, mode, wait).await?;
            if has_waited {
                // With a new transaction the node learns of the holder's schema change.
                self.locks.db.begin(TxnOptions::default()).await?;
            }
            Ok(has_waited)
        })
        .await
    }
}
