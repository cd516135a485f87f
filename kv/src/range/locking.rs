//! Row lock requests at the leader of a range, from local and remote transactions. A transaction is remote if
//! its gateway, the node that runs it, is not this node. It can also prefetch: read and lock in one request
//! the rows that it is about to use.
//!
//! A remote request waits only briefly. If the lock is not granted by then, it keeps its queue position for
//! the next request. So a lost message causes no hang, and a waiting transaction can check for deadlocks.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::concurrency::{LockOutcome, LockStrength, LockTable, LockWait, Owner};
use crate::error::Error;
use crate::range::replica::{Refusal, Replica};
use crate::timestamp::Timestamp;

/// Maximum bytes of rows that one request prefetches.
const PREFETCH_BYTES_MAX: usize = 1 << 20;

/// A remote transaction's request for row locks.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LockRequest {
    /// The requesting transaction.
    pub owner: Owner,
    /// The rows, sorted by key.
    pub keys: Vec<Bytes>,
    /// The lock strength.
    pub strength: LockStrength,
    /// The wait policy on conflict; its timeout applies to this request only.
    pub wait: LockWait,
}

/// The result of a lock request for one row.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Locked {
    /// Locked. Holds the row's last commit timestamp: `Some(None)` if it has no version, `None` if the lookup
    /// failed.
    Yes(Option<Option<Timestamp>>),
    /// Skipped because another transaction holds it.
    Skipped,
}

/// A remote transaction's request to prefetch and lock rows.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PrefetchRequest {
    /// The requesting transaction.
    pub owner: Owner,
    /// The rows, in order of use.
    pub rows: Vec<PrefetchRow>,
    /// The read timestamp.
    pub at: Timestamp,
}

/// A row to prefetch and optionally lock.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PrefetchRow {
    /// The key of the row or of an index entry.
    pub key: Bytes,
    /// Set if `key` is an index entry: the row's key is this prefix followed by the entry's value.
    pub row_key_prefix: Option<Bytes>,
    /// How it is to be locked.
    pub lock: PrefetchLock,
}

impl PrefetchRow {
    /// Whether it is to be locked.
    pub fn locks(&self) -> bool {
        self.lock != PrefetchLock::None
    }
}

/// The lock mode of a prefetch. The variant order is part of the wire format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum PrefetchLock {
    /// It is only read.
    None,
    /// Locked for any change.
    Update,
    /// `FOR NO KEY UPDATE`: locked for a change that keeps the row's keys. Other transactions can still insert
    /// rows that reference the row.
    NoKeyUpdate,
    /// `FOR KEY SHARE`: locked as the parent of a new row. Needs [`crate::Feature::CombinedReads`].
    KeyShare,
    /// Locked even if it has no value, as a key that is about to be written. An index entry is locked as well as its row.
    /// Needs [`crate::Feature::CombinedReads`].
    Key(LockStrength),
}

impl PrefetchLock {
    pub(crate) fn strength(self) -> Option<LockStrength> {
        match self {
            Self::None => None,
            Self::Update => Some(LockStrength::Update),
            Self::NoKeyUpdate => Some(LockStrength::NoKeyUpdate),
            Self::KeyShare => Some(LockStrength::KeyShare),
            Self::Key(strength) => Some(strength),
        }
    }

    /// The lock on the index entry through which the row is found.
    fn of_entry(self) -> Self {
        match self {
            Self::Key(_) => self,
            _ => Self::None,
        }
    }
}

/// A prefetched row or index entry.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PrefetchedRow {
    /// Its key.
    pub key: Bytes,
    /// Its value.
    pub value: Option<Bytes>,
    /// `None` if the prefetch did not lock it; otherwise its last commit timestamp, if it has a version.
    pub locked: Option<Option<Timestamp>>,
}

/// The row locks that an optimistic statement has not taken.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DeferredLocks {
    pub(crate) owner: Owner,
    pub(crate) rows: Vec<(Bytes, LockStrength)>,
}

/// The locks that a remote transaction releases.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Unlock {
    /// All its locks and queue positions.
    All,
    /// The locks of some rows.
    Keys(Vec<Bytes>),
    /// Its place in the queue for a row.
    Waiter(Bytes),
    /// The part of a lock that exceeds this strength. Needs [`crate::Feature::ObjectLocks`].
    DownTo(Bytes, LockStrength),
    /// Its place in the queue for a row, for the lock itself if no holder blocks it. Needs
    /// [`crate::Feature::PassingWaiters`].
    PassWaiters(Bytes),
}

impl Replica {
    /// Asks for a row lock; `None` when this replica does not lead or does not hold the key. With
    /// `queue` false a row that is not free is [`Error::LockNotAvailable`].
    pub fn request_lock(
        &self,
        owner: Owner,
        key: &Bytes,
        strength: LockStrength,
        queue: bool,
    ) -> Option<Result<LockOutcome, Error>> {
        let locks = self.lock_table_for(key)?;
        let unclaimed = self.check_lock_unclaimed(key, strength, queue);
        Some(unclaimed.and_then(|()| locks.acquire(owner, key, strength, queue)))
    }

    /// The lock table of the current term, if this replica is the leader.
    pub(crate) fn row_locks(&self) -> Option<&Arc<LockTable>> {
        let term = self.leadership()?.term;
        Some(self.state().locks_in(term))
    }

    /// Like `row_locks`, if the range also serves `key`.
    pub(crate) fn lock_table_for(&self, key: &Bytes) -> Option<&Arc<LockTable>> {
        self.row_locks().filter(|_| self.state().contains(key))
    }

    /// Locks an uncontended prefix of the sorted `keys` for a local transaction, storing only a hash per key
    /// (compressed locks). Returns the length of the prefix, or 0 if it is too short to be locked this way.
    pub fn request_many_locks(
        &self,
        owner: Owner,
        keys: &[Bytes],
        strength: LockStrength,
    ) -> usize {
        self.many_locks(owner, keys, strength, false)
    }

    fn many_locks(
        &self,
        owner: Owner,
        keys: &[Bytes],
        strength: LockStrength,
        is_remote: bool,
    ) -> usize {
        let Some(locks) = keys.first().and_then(|first| self.lock_table_for(first)) else {
            return 0;
        };
        let span = self.state().descriptor().span;
        let mut in_range = keys.partition_point(|key| *key < span.end);
        if !self.state().claims.is_empty() {
            let is_unclaimed =
                |key: &&Bytes| self.check_lock_unclaimed(key, strength, false).is_ok();
            in_range = keys.iter().take(in_range).take_while(is_unclaimed).count();
        }
        locks.acquire_many(
            owner,
            keys.get(..in_range).unwrap_or_default(),
            strength,
            is_remote,
        )
    }

    /// Locks rows in order for a remote transaction. The response covers a prefix of the keys: it ends before
    /// the first row whose wait times out.
    pub async fn lock_for_gateway(&self, request: &LockRequest) -> Result<Vec<Locked>, Refusal> {
        if self.leadership().is_none() {
            self.await_leadership().await?;
        }
        let LockRequest {
            owner,
            keys,
            strength,
            wait,
        } = request;
        let compressed_count = self.many_locks(*owner, keys, *strength, true);
        let mut locked = vec![Locked::Yes(None); compressed_count];
        for key in keys.iter().skip(compressed_count) {
            let queue = matches!(wait, LockWait::Wait(_));
            let locks = self.lock_table_for(key).ok_or(Refusal::NotServed)?;
            let unclaimed = self.check_lock_unclaimed(key, *strength, queue);
            match unclaimed.and_then(|()| locks.acquire_remote(*owner, key, *strength, queue)) {
                Ok(LockOutcome::Granted | LockOutcome::Held) => {}
                Ok(LockOutcome::Queued(mut ticket)) => {
                    let LockWait::Wait(ms) = wait else { break };
                    let ms = Duration::from_millis(ms.unwrap_or_default());
                    match self.runtime.timeout(ms, ticket.granted()).await {
                        Some(true) => {}
                        Some(false) => return Err(Refusal::NotLeader(None)),
                        None => {
                            ticket.park();
                            break;
                        }
                    }
                }
                Err(Error::LockNotAvailable) if *wait == LockWait::SkipLocked => {
                    locked.push(Locked::Skipped);
                    continue;
                }
                Err(error) => return Err(error.into()),
            }
            if queue {
                self.check_granted_unclaimed(key, *strength)?;
            }
            locked.push(Locked::Yes(None));
        }
        for (key, lock) in keys.iter().zip(&mut locked) {
            if let Locked::Yes(written) = lock {
                let found = match self.try_last_written(key) {
                    Some(found) => found.map_err(Refusal::from),
                    None => self.last_written(key, Timestamp::MAX).await,
                };
                // Unknown if an intent blocks the lookup: the requester must resolve it first.
                *written = found.ok();
            }
        }
        Ok(locked)
    }

    /// Prefetches and locks rows for a remote transaction, stopping at the first with a lock conflict or whose
    /// read fails. Only [`PrefetchLock::Key`] locks a missing row.
    pub async fn prefetch(&self, request: &PrefetchRequest) -> Result<Vec<PrefetchedRow>, Refusal> {
        if self.leadership().is_none() {
            self.await_leadership().await?;
        }
        let (mut found, mut bytes) = (Vec::with_capacity(request.rows.len()), 0);
        for PrefetchRow {
            key,
            row_key_prefix,
            lock,
        } in &request.rows
        {
            let mut row = key.clone();
            if let Some(prefix) = row_key_prefix {
                let entry = self.prefetch_row(request, key.clone(), lock.of_entry());
                let Some(entry) = entry.await? else { break };
                let value = entry.value.clone();
                found.push(entry);
                let Some(value) = value else { continue };
                row = [&prefix[..], &value].concat().into();
            }
            let Some(read) = self.prefetch_row(request, row, *lock).await? else {
                break;
            };
            bytes += read.key.len() + read.value.as_ref().map_or(0, Bytes::len);
            found.push(read);
            if bytes >= PREFETCH_BYTES_MAX {
                break;
            }
        }
        Ok(found)
    }

    /// Reads and locks a row; `None` on a lock conflict or if the read fails.
    async fn prefetch_row(
        &self,
        request: &PrefetchRequest,
        key: Bytes,
        lock: PrefetchLock,
    ) -> Result<Option<PrefetchedRow>, Refusal> {
        let (txn, strength, mut is_new_lock) = (request.owner.txn, lock.strength(), false);
        if let Some(strength) = strength {
            let Some(table) = self.lock_table_for(&key) else {
                return Ok(None);
            };
            let unclaimed = self.check_lock_unclaimed(&key, strength, false);
            match unclaimed
                .and_then(|()| table.acquire_remote(request.owner, &key, strength, false))
            {
                Ok(outcome) => is_new_lock = matches!(outcome, LockOutcome::Granted),
                Err(_) => return Ok(None),
            }
        }
        let read = async {
            let value = self.get(&key, request.at).await.ok()?;
            let is_kept = value.is_some() || !is_new_lock || matches!(lock, PrefetchLock::Key(_));
            let locked = match strength.is_some() && is_kept {
                true => Some(self.last_written(&key, Timestamp::MAX).await.ok()?),
                false => None,
            };
            Some((value, locked))
        };
        let read = read.await;
        // The transaction can release only the locks that the reply lists.
        if is_new_lock && !matches!(read, Some((_, Some(_)))) {
            let table = self.lock_table_for(&key).ok_or(Refusal::NotServed)?;
            table.release(txn, [&key]);
        }
        Ok(read.map(|(value, locked)| PrefetchedRow { key, value, locked }))
    }

    /// Checks that the locks would be granted now.
    ///
    /// # Errors
    /// [`Error::LockNotAvailable`]
    pub(crate) fn check_unlocked(&self, locks: &DeferredLocks) -> Result<(), Refusal> {
        for (key, strength) in &locks.rows {
            let table = self.lock_table_for(key).ok_or(Refusal::NotServed)?;
            self.check_lock_unclaimed(key, *strength, false)?;
            if let LockOutcome::Granted = table.acquire(locks.owner, key, *strength, false)? {
                table.release(locks.owner.txn, [key]);
            }
        }
        Ok(())
    }

    /// Releases locks of a remote transaction.
    ///
    /// # Errors
    /// [`Refusal::NotLeader`] when this replica does not lead: the locks may have moved to the new leader.
    pub fn unlock_for_gateway(&self, txn: Timestamp, what: &Unlock) -> Result<(), Refusal> {
        let locks = self.row_locks().ok_or(Refusal::NotLeader(None))?;
        match what {
            Unlock::All => locks.release_remote(txn),
            Unlock::Keys(keys) => locks.release(txn, keys),
            Unlock::DownTo(key, strength) => locks.weaken(txn, key, *strength),
            Unlock::PassWaiters(key) => locks.pass_waiters(txn, key),
            Unlock::Waiter(key) => {
                locks.leave(key, txn);
            }
        }
        Ok(())
    }
}
