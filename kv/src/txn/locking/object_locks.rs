//! [`ObjectLocks`]: locks on keys that stand for objects, such as tables, and the validation that backs them.
//!
//! They are row locks of a dedicated transaction, so they outlast the retries and the commit of the transaction that
//! they protect. Like all row locks they are lost with their range's leader.
//!
//! Invariant: a transaction that has called [`Txn::validate_reads_of`] for a table commits only if no other one has
//! changed what it has read of that table since. So a writer that gets past a lock causes a conflict, not a lost row.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;

use crate::cluster::Feature;
use crate::concurrency::{LockMode, LockStrength, LockWait};
use crate::error::Error;
use crate::fault::Fault;
use crate::keys::{Key, TABLE};
use crate::range::{ReadEntry, Unlock};
use crate::requests::ReleaseLocks;
use crate::txn::api::Savepoint;
use crate::txn::reading::reads::ReadSet;
use crate::txn::state::State;
use crate::txn::transaction::Txn;

/// The object locks of one transaction. Clones are handles of the same locks; dropping the last releases them.
#[derive(Clone)]
pub struct ObjectLocks {
    holder: Txn,
    held: Arc<Mutex<BTreeMap<Key, LockMode>>>,
}

impl ObjectLocks {
    /// `holder` is a new transaction that [only takes locks](crate::txn::TxnOptions::locks_only), in the session of the
    /// protected one.
    pub fn new(holder: Txn) -> Self {
        debug_assert!(holder.options().locks_only, "the holder only takes locks");
        Self {
            holder,
            held: Arc::default(),
        }
    }

    /// The transaction that owns the locks.
    pub fn holder(&self) -> &Txn {
        &self.holder
    }

    /// Whether the key is locked with all conflicts of `mode`.
    pub fn covers(&self, key: &Key, mode: LockMode) -> bool {
        self.held
            .lock()
            .get(key)
            .is_some_and(|held| held.covers(mode))
    }

    /// Locks the keys. After an error some of them may be locked.
    ///
    /// # Errors
    /// [`Error::LockNotAvailable`], [`Error::Deadlock`].
    pub async fn lock(&self, keys: &[Key], mode: LockMode, wait: LockWait) -> Result<(), Error> {
        let strength = match self.holder.supports(Feature::ObjectLocks) {
            true => LockStrength::Object(mode),
            false => mode.as_row_lock(),
        };
        if !self
            .holder
            .txn_context()
            .router
            .planted
            .has(Fault::SkipsTableLock)
        {
            self.holder.acquire(keys, strength, wait).await?;
        }
        let mut held = self.held.lock();
        for key in keys {
            let held = held.entry(key.clone()).or_insert(mode);
            *held = held.union(mode);
        }
        Ok(())
    }

    /// Reduces the lock on a key to `mode`, or releases it. It waits for the leader, so that the request does not
    /// overtake a later lock of the key.
    pub async fn weaken(&self, key: &Key, mode: Option<LockMode>) -> Result<(), Error> {
        let what = match mode {
            None => {
                self.held.lock().remove(key);
                Unlock::Keys(vec![key.clone()])
            }
            Some(mode) if self.covers(key, mode) && self.holder.supports(Feature::ObjectLocks) => {
                self.held.lock().insert(key.clone(), mode);
                Unlock::DownTo(key.clone(), LockStrength::Object(mode))
            }
            Some(_) => return Ok(()),
        };
        let (router, txn) = (&self.holder.txn_context().router, self.holder.inner.holder);
        router.send_to_key(key, ReleaseLocks { txn, what }).await
    }
}

/// The reads of each locked table, with the id of the last savepoint before its lock.
#[derive(Default)]
pub(in crate::txn) struct LockedTableReads(BTreeMap<u32, (u64, ReadSet)>);

impl LockedTableReads {
    /// Forgets the tables that were locked after a savepoint.
    pub(in crate::txn) fn roll_back_to(&mut self, savepoint: Savepoint) {
        self.0.retain(|_, (after, _)| *after < savepoint.0);
    }

    pub(in crate::txn) fn entries(&self) -> impl Iterator<Item = &ReadEntry> {
        self.0.values().flat_map(|(_, reads)| reads.entries())
    }

    /// Takes out all reads.
    pub(in crate::txn) fn take(&mut self) -> impl Iterator<Item = ReadEntry> {
        self.0.values_mut().flat_map(|(_, reads)| reads.take())
    }
}

impl Txn {
    /// From now on validates the reads of a table at commit, at any isolation level. Call it under a lock that
    /// excludes the table's writers. A rollback to an earlier savepoint ends it.
    pub fn validate_reads_of(&self, table: u32) {
        let planted = &self.txn_context().router.planted;
        if self.inner.is_read_only()
            || planted.has(Fault::SkipsTableLock)
            || planted.has(Fault::TrustsTableLock)
        {
            return;
        }
        self.inner.has_locked_tables.store(true, Ordering::Relaxed);
        let state = &mut *self.inner.state.lock();
        state
            .locked_table_reads
            .0
            .entry(table)
            .or_insert((state.next_savepoint, ReadSet::default()));
    }

    /// The set that records a read of `key`; `None` if that read is not validated.
    pub(in crate::txn) fn read_set<'a>(
        &self,
        state: &'a mut State,
        key: &[u8],
    ) -> Option<&'a mut ReadSet> {
        if self.inner.records_all_reads() {
            return Some(match self.is_provisional {
                true => state.provisional_reads.get_or_insert_default(),
                false => &mut state.reads,
            });
        }
        // The span of a whole table begins without an index.
        let table = u32::from_be_bytes(*key.strip_prefix(&[TABLE])?.first_chunk()?);
        state
            .locked_table_reads
            .0
            .get_mut(&table)
            .map(|(_, reads)| reads)
    }
}
