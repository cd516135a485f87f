//! Row locks at the leader of a range: for transactions of its node by calls, for those of others by
//! messages.
//!
//! A message waits for a moment only. What it has not got by then keeps its place in the queue, and
//! whoever asks again takes it up. So nothing hangs on a message that is lost, and a transaction hears
//! of a deadlock while it waits.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::concurrency::{LockOutcome, LockTable, Owner};
use crate::error::Error;
use crate::range::replica::{Refusal, Replica};
use crate::timestamp::Timestamp;
use crate::txn::{LockStrength, LockWait};

/// Bytes of rows that are read ahead by one message.
const AHEAD_BYTES_MAX: usize = 1 << 20;

/// A transaction of another node asks for row locks.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LockRequest {
    /// Whose they will be.
    pub owner: Owner,
    /// The rows, in order.
    pub keys: Vec<Bytes>,
    /// How strong.
    pub strength: LockStrength,
    /// What to do about those that are not free; how long to wait here and now.
    pub wait: LockWait,
}

/// What became of one row that was asked for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Locked {
    /// It is locked, and was last written then, if ever; `None` when that could not be said.
    Yes(Option<Option<Timestamp>>),
    /// Somebody else has it.
    Skipped,
}

/// What a transaction of another node is about to read and to lock.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AheadRequest {
    /// Whose the locks will be.
    pub owner: Owner,
    /// The rows, in the order in which they are wanted.
    pub rows: Vec<RowWanted>,
    /// As of when it reads.
    pub at: Timestamp,
}

/// A row that is about to be read, and perhaps locked.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RowWanted {
    /// Its key, or that of an entry of an index.
    pub key: Bytes,
    /// That is an entry of an index: the row has this key and, behind it, what the entry says.
    pub through: Option<Bytes>,
    /// How it is to be locked.
    pub lock: AheadLock,
}

impl RowWanted {
    /// Whether it is to be locked.
    pub fn locks(&self) -> bool {
        self.lock != AheadLock::None
    }
}

/// How a row is locked ahead. The order of the variants is an encoding between nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum AheadLock {
    /// It is only read.
    None,
    /// For any change.
    Update,
    /// For a change that keeps its keys: other transactions can add children to it meanwhile.
    NoKeyUpdate,
}

impl AheadLock {
    pub(crate) fn strength(self) -> Option<LockStrength> {
        match self {
            Self::None => None,
            Self::Update => Some(LockStrength::Update),
            Self::NoKeyUpdate => Some(LockStrength::NoKeyUpdate),
        }
    }
}

/// A row, or an entry of an index, that was read, and perhaps locked, ahead.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RowAhead {
    /// Its key.
    pub key: Bytes,
    /// Its value.
    pub value: Option<Bytes>,
    /// If it is locked, when it was last written, if ever.
    pub locked: Option<Option<Timestamp>>,
}

/// What a transaction of another node gives back.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Unlock {
    /// All that it has or waits for.
    All,
    /// The locks of some rows.
    Keys(Vec<Bytes>),
    /// Its place in the queue for a row.
    Place(Bytes),
}

impl Replica {
    /// Asks for a row lock; `None` when this replica does not lead or does not hold the key. With
    /// `queue` false a row that is not free is [`Error::LockNotAvailable`].
    pub fn ask_lock(
        &self,
        owner: Owner,
        key: &Bytes,
        strength: LockStrength,
        queue: bool,
    ) -> Option<Result<LockOutcome, Error>> {
        let locks = self.locks_of(key)?;
        Some(locks.acquire(owner, key, strength, queue))
    }

    /// The row locks of this leadership, if there is one.
    pub(crate) fn row_locks(&self) -> Option<&Arc<LockTable>> {
        let term = self.leadership()?.term;
        Some(self.state().locks_in(term))
    }

    /// The same, if the range holds the key.
    fn locks_of(&self, key: &Bytes) -> Option<&Arc<LockTable>> {
        self.row_locks().filter(|_| self.state().contains(key))
    }

    /// Locks many rows at once, as far as they are free: see [`LockTable::acquire_many`].
    pub fn ask_many_locks(&self, owner: Owner, keys: &[Bytes], strength: LockStrength) -> usize {
        self.many_locks(owner, keys, strength, false)
    }

    fn many_locks(
        &self,
        owner: Owner,
        keys: &[Bytes],
        strength: LockStrength,
        guest: bool,
    ) -> usize {
        let Some(locks) = keys.first().and_then(|first| self.locks_of(first)) else {
            return 0;
        };
        let span = self.state().descriptor().span;
        let here = keys.partition_point(|key| *key < span.end);
        locks.acquire_many(owner, keys.get(..here).unwrap_or_default(), strength, guest)
    }

    /// Locks rows for a transaction of another node, one after the other. The answer is for the first
    /// of them: it ends before one for which the transaction has to wait on.
    pub async fn lock_for_another(&self, asked: &LockRequest) -> Result<Vec<Locked>, Refusal> {
        if self.leadership().is_none() {
            self.lead().await?;
        }
        let LockRequest {
            owner,
            keys,
            strength,
            wait,
        } = asked;
        let at_once = self.many_locks(*owner, keys, *strength, true);
        let mut locked = vec![Locked::Yes(None); at_once];
        for key in keys.iter().skip(at_once) {
            let queue = matches!(wait, LockWait::Wait(_));
            let locks = self.locks_of(key).ok_or(Refusal::Moved)?;
            match locks.acquire_as_guest(*owner, key, *strength, queue) {
                Ok(LockOutcome::Granted | LockOutcome::Held) => {}
                Ok(LockOutcome::Queued(mut ticket)) => {
                    let LockWait::Wait(ms) = wait else { break };
                    let ms = Duration::from_millis(ms.unwrap_or_default());
                    match self.runtime.timeout(ms, ticket.granted()).await {
                        Some(true) => {}
                        Some(false) => return Err(Refusal::Elsewhere(None)),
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
            locked.push(Locked::Yes(None));
        }
        for (key, lock) in keys.iter().zip(&mut locked) {
            if let Locked::Yes(written) = lock {
                let found = match self.try_last_written(key) {
                    Some(found) => found.map_err(Refusal::from),
                    None => self.last_written(key, Timestamp::MAX).await,
                };
                // Where an intent is in the way, whoever asks has to settle it first.
                *written = found.ok();
            }
        }
        Ok(locked)
    }

    /// Reads and locks the first of some rows for a transaction of another node, up to one that cannot be had
    /// at once, or that needs more than that. A row that is not there is not locked: whoever wants to change
    /// it finds nothing to change.
    pub async fn read_ahead(&self, asked: &AheadRequest) -> Result<Vec<RowAhead>, Refusal> {
        if self.leadership().is_none() {
            self.lead().await?;
        }
        let (mut found, mut bytes) = (Vec::with_capacity(asked.rows.len()), 0);
        for RowWanted { key, through, lock } in &asked.rows {
            let mut row = key.clone();
            if let Some(prefix) = through {
                let Ok(entry) = self.get(key, asked.at).await else {
                    break;
                };
                found.push(RowAhead {
                    key: key.clone(),
                    value: entry.clone(),
                    locked: None,
                });
                let Some(entry) = entry else { continue };
                row = [&prefix[..], &entry].concat().into();
            }
            let Some(read) = self.read_one_ahead(asked, row, lock.strength()).await? else {
                break;
            };
            bytes += read.key.len() + read.value.as_ref().map_or(0, Bytes::len);
            found.push(read);
            if bytes >= AHEAD_BYTES_MAX {
                break;
            }
        }
        Ok(found)
    }

    /// Reads a row, and locks it if it is there; `None` when it cannot be had at once.
    async fn read_one_ahead(
        &self,
        asked: &AheadRequest,
        key: Bytes,
        strength: Option<LockStrength>,
    ) -> Result<Option<RowAhead>, Refusal> {
        let (txn, mut is_new) = (asked.owner.txn, false);
        if let Some(strength) = strength {
            let Some(table) = self.locks_of(&key) else {
                return Ok(None);
            };
            match table.acquire_as_guest(asked.owner, &key, strength, false) {
                Ok(outcome) => is_new = matches!(outcome, LockOutcome::Granted),
                Err(_) => return Ok(None),
            }
        }
        let Ok(value) = self.get(&key, asked.at).await else {
            return Ok(None);
        };
        let mut locked = None;
        if is_new && value.is_none() {
            let table = self.locks_of(&key).ok_or(Refusal::Moved)?;
            table.release(txn, [&key]);
        } else if strength.is_some() {
            let Ok(written) = self.last_written(&key, Timestamp::MAX).await else {
                return Ok(None);
            };
            locked = Some(written);
        }
        Ok(Some(RowAhead { key, value, locked }))
    }

    /// Takes locks back from a transaction of another node.
    ///
    /// # Errors
    /// [`Refusal::Elsewhere`] when this replica does not lead: they may have gone to its successor.
    pub fn unlock_for_another(&self, txn: Timestamp, what: &Unlock) -> Result<(), Refusal> {
        let locks = self.row_locks().ok_or(Refusal::Elsewhere(None))?;
        match what {
            Unlock::All => locks.dismiss(txn),
            Unlock::Keys(keys) => locks.release(txn, keys),
            Unlock::Place(key) => {
                locks.leave(key, txn);
            }
        }
        Ok(())
    }
}
