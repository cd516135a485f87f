//! [`LastingLock`]: a lock with a name that lasts until it is given back, and that nothing but the loss of
//! its node takes away. Row locks are a courtesy, since every commit is checked; nothing checks what a
//! client does under such a lock.
//!
//! It is two things:
//! * the row lock of its name, held by a transaction that does nothing else. That gives a fair queue,
//!   limits to waiting, and a place in the search for deadlocks. A change of leaders loses it.
//! * an entry in the row of its name, which says who has it: the node and the transaction. It holds for
//!   as long as that transaction is open, and decides.
//!
//! Invariant: of two that do not go together, the later one was entered after the transaction of the
//! earlier one was over, or its node counted as gone; by then the node itself knew that it was cut off
//! ([`LastingLock::is_held`]). For each entry is made by a serializable transaction that has read all the
//! others, and asked their nodes.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::cluster::{decode_row, encode_row};
use crate::concurrency::{LockInfo, Owner};
use crate::db::Node;
use crate::error::Error;
use crate::keys;
use crate::range::Unlock;
use crate::routing::Request;
use crate::timestamp::Timestamp;
use crate::txn::api::{Key, LockStrength, LockWait, ScanOptions, TxnOptions};
use crate::txn::long_wait::WaitObserver;
use crate::txn::transaction::Txn;

/// How often one looks again who has the row lock though the entry is another's.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// How often the same entry is tried for while others change the row.
const ATTEMPTS_MAX: u32 = 100;
/// How long the leader of a row may take to hear that its lock is free.
const ANSWER: Duration = Duration::from_secs(1);
/// Entries that mean nothing any more are removed so much later, many at once.
const REMOVED_AFTER: Duration = Duration::from_secs(1);
/// Of so many at most; others stay until the name is used again, or the node starts.
const LEFT_MAX: usize = 10_000;

/// Somebody who has a lock.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Holder {
    owner: Owner,
    exclusive: bool,
}

fn strength(exclusive: bool) -> LockStrength {
    if exclusive {
        LockStrength::Update
    } else {
        LockStrength::Share
    }
}

/// What is held: how much, and since which break of the node's touch with the cluster.
#[derive(Clone, Copy)]
struct Entered {
    exclusive: bool,
    touch: u64,
}

/// A lock with a name. It is given back when this is dropped.
pub struct LastingLock {
    txn: Txn,
    key: Key,
    held: Mutex<Option<Entered>>,
    /// An entry may have been made.
    tried: AtomicBool,
}

impl LastingLock {
    /// A lock that is not held yet, for a session as [`TxnOptions::session`] names it.
    pub async fn new(db: &super::Db, name: &[u8], session: i32) -> Result<Self, Error> {
        let options = TxnOptions {
            isolation: super::IsolationLevel::ReadCommitted,
            session,
            holds_only: true,
            ..TxnOptions::default()
        };
        Ok(Self {
            txn: db.begin(options).await?,
            key: keys::lasting_lock_key(name).into(),
            held: Mutex::default(),
            tried: AtomicBool::default(),
        })
    }

    /// [`Txn::observe_waits`].
    pub fn observe_waits(&self, observer: Arc<dyn WaitObserver>) {
        self.txn.observe_waits(observer);
    }

    /// Takes the lock, for itself alone or together with others; or more of it than before. False when
    /// somebody else has it and `wait` is not to wait. One call at a time.
    ///
    /// Cancellation: what was held before is held.
    ///
    /// # Errors
    /// [`Error::LockNotAvailable`] when the time to wait is over, [`Error::Deadlock`].
    pub async fn take(&self, exclusive: bool, wait: LockWait) -> Result<bool, Error> {
        let enough = |held: Entered| held.exclusive || !exclusive;
        if self.held.lock().is_some_and(enough) {
            return Ok(true);
        }
        let node = self.txn.node();
        let began = node.runtime.monotonic();
        let row = std::slice::from_ref(&self.key);
        match self.txn.lock(row, strength(exclusive), wait).boxed().await {
            Ok(_) => {}
            Err(Error::LockNotAvailable) if wait == LockWait::NoWait => return Ok(false),
            Err(error) => return Err(error),
        }
        let me = Holder {
            owner: self.txn.owner(),
            exclusive,
        };
        let mut timer = self.txn.time_wait(&self.key, strength(exclusive));
        loop {
            let touch = node.be_in_touch().await?;
            self.tried.store(true, Ordering::Relaxed);
            let others = enter(node, &self.key, me).boxed().await?;
            if others.is_empty() {
                *self.held.lock() = Some(Entered { exclusive, touch });
                if self.is_held() {
                    self.txn.note_granted(&timer);
                    return Ok(true);
                }
                continue;
            }
            // The leader of the row is new, and knows of no locks.
            match wait {
                LockWait::Wait(None) => {}
                LockWait::Wait(Some(ms)) => {
                    let waited = node.runtime.monotonic().saturating_sub(began);
                    if waited >= Duration::from_millis(ms) {
                        return Err(Error::LockNotAvailable);
                    }
                }
                LockWait::NoWait | LockWait::SkipLocked => return Ok(false),
            }
            let _waiting = node.waits.begin_behind(me.owner, others);
            node.look_for_deadlock(me.owner).boxed().await?;
            self.txn.note_waiting(&mut timer).await;
            node.runtime.sleep(LOOK_EVERY).await;
        }
    }

    /// Whether it is still held. Not if its node was cut off from the cluster for so long that somebody
    /// else may have it.
    pub fn is_held(&self) -> bool {
        let touch = self.txn.node().in_touch();
        self.held
            .lock()
            .is_some_and(|held| touch == Some(held.touch))
    }

    /// Gives it back. Whoever asks when this has returned, and `self` was the last handle, finds it free.
    pub async fn give_back(self: Arc<Self>) {
        let (node, txn) = (self.txn.node(), self.txn.start_timestamp());
        for route in self.txn.ranges_away() {
            let what = Unlock::All;
            let request = Request::Unlock { txn, what };
            // Should that be lost: the transaction is over, and the leader will ask.
            let _ = node.ask_once(&route, &request, ANSWER).boxed().await;
        }
    }
}

impl Drop for LastingLock {
    fn drop(&mut self) {
        if *self.tried.get_mut() {
            let left = (self.key.clone(), self.txn.start_timestamp());
            self.txn.node().leave_entry(left);
        }
    }
}

async fn holders(txn: &Txn, key: &[u8]) -> Result<Vec<Holder>, Error> {
    match txn.get(key).await? {
        Some(stored) => decode_row(&stored),
        None => Ok(Vec::new()),
    }
}

fn store(txn: &Txn, key: Key, holders: &[Holder]) -> Result<(), Error> {
    if holders.is_empty() {
        txn.delete(key)
    } else {
        txn.put(key, encode_row(&holders)?)
    }
}

/// Makes an entry, unless others have the lock: returns them.
async fn enter(node: &Arc<Node>, key: &Key, me: Holder) -> Result<Vec<Owner>, Error> {
    let mut attempt = 0;
    loop {
        let txn = Txn::begin(node, TxnOptions::default()).await?;
        let mut all = holders(&txn, key).await?;
        all.retain(|holder| holder.owner.txn != me.owner.txn);
        let goes_with = |holder: &Holder| !(me.exclusive || holder.exclusive);
        let (mut stay, against): (Vec<_>, Vec<_>) = all.into_iter().partition(goes_with);
        let mut others: Vec<Owner> = against.iter().map(|holder| holder.owner).collect();
        if !others.is_empty() {
            let open = node.open_of(others.iter().copied()).await;
            others.retain(|owner| open.contains(&owner.txn));
            if !others.is_empty() {
                return Ok(others);
            }
        }
        stay.push(me);
        store(&txn, key.clone(), &stay)?;
        match txn.commit().await {
            Ok(_) => return Ok(others),
            // Whether it was made is seen next time.
            Err(error)
                if (error.is_retryable() || error.is_ambiguous()) && attempt < ATTEMPTS_MAX =>
            {
                attempt += 1;
            }
            Err(error) => return Err(error),
        }
    }
}

/// An entry: the row, and the transaction that it is of.
pub(crate) type Entry = (Bytes, Timestamp);

impl Node {
    /// Has an entry removed whose lock was given back. It means nothing any more, so that is not waited
    /// for.
    fn leave_entry(&self, entry: Entry) {
        let mut left = self.entries_left.lock();
        if left.len() >= LEFT_MAX {
            return;
        }
        let begins = left.is_empty();
        left.insert(entry);
        drop(left);
        if begins {
            let (node, runtime) = (Weak::clone(&self.myself), self.runtime.clone());
            self.runtime.spawn(async move {
                runtime.sleep(REMOVED_AFTER).await;
                if let Some(node) = node.upgrade() {
                    node.remove_entries().await;
                }
            });
        }
    }

    async fn remove_entries(self: &Arc<Self>) {
        let left = std::mem::take(&mut *self.entries_left.lock());
        for attempt in 1..=ATTEMPTS_MAX {
            match remove(self, &left).await {
                Ok(()) => return,
                Err(error) if error.is_retryable() && attempt < ATTEMPTS_MAX => {}
                Err(error) => {
                    tracing::debug!(%error, "entries of locks that were given back stay");
                    return;
                }
            }
        }
    }

    /// Removes the entries that an earlier life of this node has left, and those of nodes that are gone.
    pub(crate) async fn remove_old_entries(self: &Arc<Self>) -> Result<(), Error> {
        let txn = Txn::begin(self, read_only()).await?;
        let mut old = BTreeSet::new();
        let entries = entries(&txn).await?;
        let open = self.open_of(owners(&entries)).await;
        for (key, holder) in entries {
            if !open.contains(&holder.owner.txn) {
                old.insert((key, holder.owner.txn));
            }
        }
        remove(self, &old).await
    }

    /// The lasting locks of the whole cluster that are held.
    pub(crate) async fn lasting_locks(self: &Arc<Self>) -> Result<Vec<LockInfo>, Error> {
        let txn = Txn::begin(self, read_only()).await?;
        let mut entries = entries(&txn).await?;
        let open = self.open_of(owners(&entries)).await;
        entries.retain(|(_, holder)| open.contains(&holder.owner.txn));
        let lock = |(key, holder): (Bytes, Holder)| LockInfo {
            key,
            owner: holder.owner,
            strength: strength(holder.exclusive),
            granted: true,
        };
        Ok(entries.into_iter().map(lock).collect())
    }
}

fn owners(entries: &[(Bytes, Holder)]) -> impl Iterator<Item = Owner> {
    entries.iter().map(|(_, holder)| holder.owner)
}

fn read_only() -> TxnOptions {
    TxnOptions {
        read_only: true,
        ..TxnOptions::default()
    }
}

async fn entries(txn: &Txn) -> Result<Vec<(Bytes, Holder)>, Error> {
    let mut scan = txn.scan(keys::lasting_lock_span(), ScanOptions::default());
    let mut found = Vec::new();
    while let Some(batch) = scan.next_batch().await? {
        for (key, stored) in batch.iter() {
            let key = Bytes::copy_from_slice(key);
            let holders: Vec<Holder> = decode_row(stored)?;
            found.extend(holders.into_iter().map(|holder| (key.clone(), holder)));
        }
    }
    Ok(found)
}

async fn remove(node: &Arc<Node>, entries: &BTreeSet<Entry>) -> Result<(), Error> {
    let txn = Txn::begin(node, TxnOptions::default()).await?;
    let keys: BTreeSet<&Bytes> = entries.iter().map(|(key, _)| key).collect();
    for key in keys {
        let mut found = holders(&txn, key).await?;
        let before = found.len();
        found.retain(|holder| !entries.contains(&(key.clone(), holder.owner.txn)));
        if found.len() < before {
            store(&txn, key.clone(), &found)?;
        }
    }
    if txn.has_writes() {
        txn.commit().await?;
    }
    Ok(())
}
