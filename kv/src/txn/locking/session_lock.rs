//! [`SessionLock`]: a named advisory lock, held until it is released or its node is lost. A row lock alone
//! would not do: a leader change can lose it, which commit validation makes harmless for transactions, but
//! nothing validates what a client does under a session lock.
//!
//! The lock's name maps to the key of a row, and the lock has two parts:
//! * A row lock on that key, held by a dedicated transaction. This provides a fair queue, timeouts and
//!   deadlock detection.
//! * An entry in that row's value with the holder's node and transaction. The entry is authoritative, and
//!   valid while that transaction is open.
//!
//! Invariant: of two conflicting entries, the later one is written only after the earlier one's transaction
//! has ended or its node is considered dead. By then that node knows that its lease has expired
//! ([`SessionLock::is_held`]). This holds because each entry is written by a serializable transaction that
//! reads all others and queries their nodes.
//!
//! A commit is *fenced* by the locks of its session ([`Txn::commit_under`]).
//!
//! Invariant: a fenced transaction commits only if the entry of each lock exists at its commit timestamp, and all
//! its intents are written before that timestamp is taken. So the next holder reads above it, and meets its
//! intents or versions, however late the decision arrives.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::cluster::{decode_row, encode_row};
use crate::concurrency::{LockInfo, LockStrength, LockWait, Owner};
use crate::error::Error;
use crate::keys::{self, Key};
use crate::range::Unlock;
use crate::requests::ReleaseLocks;
use crate::timestamp::Timestamp;
use crate::txn::TxnContext;
use crate::txn::api::{ScanOptions, TxnOptions};
use crate::txn::locking::long_wait::WaitObserver;
use crate::txn::transaction::Txn;

/// Polling interval while holding the row lock but blocked by another holder's entry.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum attempts to update a contended row of entries.
const ATTEMPTS_MAX: u32 = 100;
/// Timeout of the unlock request to the row's leader.
const RPC_TIMEOUT: Duration = Duration::from_secs(1);
/// Delay before stale entries are removed in one batch.
const REMOVAL_DELAY: Duration = Duration::from_secs(1);
/// Maximum entries queued for removal; others stay until a conflicting request or a restart.
const QUEUED_REMOVALS_MAX: usize = 10_000;

/// A holder of a lock.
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

/// The held mode, and the epoch of the node's lease at acquisition.
#[derive(Clone, Copy)]
struct HeldMode {
    exclusive: bool,
    lease_epoch: u64,
}

/// A named session lock, released on drop.
pub struct SessionLock {
    txn: Txn,
    key: Key,
    held: Mutex<Option<HeldMode>>,
    /// A holder entry may have been written, so dropping the lock queues its removal.
    may_have_entry: AtomicBool,
    /// A commit has found that another session removed the entry.
    is_taken_over: AtomicBool,
}

impl SessionLock {
    /// Creates an unacquired lock for a session (see [`TxnOptions::session`]).
    pub async fn new(
        txn_context: &Arc<TxnContext>,
        name: &[u8],
        session: i32,
    ) -> Result<Self, Error> {
        let options = TxnOptions {
            isolation: crate::txn::IsolationLevel::ReadCommitted,
            session,
            locks_only: true,
            ..TxnOptions::default()
        };
        Ok(Self {
            txn: Txn::begin(txn_context, options).await?,
            key: keys::session_lock_key(name).into(),
            held: Mutex::default(),
            may_have_entry: AtomicBool::default(),
            is_taken_over: AtomicBool::default(),
        })
    }

    /// Sets the observer of long waits for this lock.
    pub fn observe_waits(&self, observer: Arc<dyn WaitObserver>) {
        self.txn.observe_waits(observer);
    }

    /// Acquires the lock in exclusive or shared mode, or upgrades it. Returns false on a conflict if `wait`
    /// forbids waiting. Must not be called concurrently.
    ///
    /// Cancellation: a previously held mode stays held.
    ///
    /// # Errors
    /// [`Error::LockNotAvailable`] on timeout, [`Error::Deadlock`], [`Error::SessionLockLost`] if the mode
    /// that it upgrades was lost.
    pub fn take(&self, exclusive: bool, wait: LockWait) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(async move {
            let enough = |held: HeldMode| held.exclusive || !exclusive;
            let before = *self.held.lock();
            if before.is_some_and(enough) {
                return Ok(true);
            }
            let txn_context = self.txn.txn_context();
            let began = txn_context.runtime.monotonic();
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
                if txn_context.is_abandoned(me.owner.txn) {
                    let message = "the wait for the lock has ended: this node's disk did not work";
                    return Err(Error::Unavailable {
                        message: message.into(),
                    });
                }
                let lease_epoch = txn_context.wait_for_lease().await?;
                // A new entry would hide that other sessions may have held the lock meanwhile.
                if before.is_some_and(|held| held.lease_epoch != lease_epoch) {
                    return Err(Error::SessionLockLost);
                }
                self.may_have_entry.store(true, Ordering::Relaxed);
                let others = add_holder(txn_context, &self.key, me, before.is_some());
                let others = others.boxed().await.inspect_err(|error| {
                    if matches!(error, Error::SessionLockLost) {
                        self.is_taken_over.store(true, Ordering::Relaxed);
                    }
                })?;
                if others.is_empty() {
                    *self.held.lock() = Some(HeldMode {
                        exclusive,
                        lease_epoch,
                    });
                    if self.is_held() {
                        self.txn.note_granted(&timer);
                        return Ok(true);
                    }
                    continue;
                }
                // The row lock was granted despite other holders: a leader change lost their locks.
                match wait {
                    LockWait::Wait(None) => {}
                    LockWait::Wait(Some(ms)) => {
                        let waited = txn_context.runtime.monotonic().saturating_sub(began);
                        if waited >= Duration::from_millis(ms) {
                            return Err(Error::LockNotAvailable);
                        }
                    }
                    LockWait::NoWait | LockWait::SkipLocked => return Ok(false),
                }
                let _waiting = txn_context.waits.begin_for_holders(me.owner, others);
                txn_context.detect_deadlock(me.owner).boxed().await?;
                self.txn.note_waiting(&mut timer).await;
                txn_context.runtime.sleep(POLL_INTERVAL).await;
            }
        })
    }

    /// Whether the lock is still held. False once the node's lease has lapsed, since another session may then
    /// hold it.
    pub fn is_held(&self) -> bool {
        let lease_epoch = self.txn.txn_context().valid_lease();
        let held = *self.held.lock();
        held.is_some_and(|held| lease_epoch == Some(held.lease_epoch))
            && !self.is_taken_over.load(Ordering::Relaxed)
            && !self.txn.txn_context().is_abandoned(self.txn.owner().txn)
    }

    /// Releases the row lock at a remote leader and drops this handle. The session lock is free on return
    /// only if `self` was the last handle.
    pub fn unlock(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let (txn_context, txn) = (self.txn.txn_context(), self.txn.start_timestamp());
            for route in self.txn.remote_ranges() {
                let what = Unlock::All;
                let request = ReleaseLocks { txn, what };
                // If the request is lost, the leader finds out later that the transaction has ended.
                txn_context
                    .router
                    .send_once(&route, request, RPC_TIMEOUT)
                    .await;
            }
        })
    }
}

impl Drop for SessionLock {
    fn drop(&mut self) {
        if *self.may_have_entry.get_mut() {
            let entry = (self.key.clone(), self.txn.start_timestamp());
            self.txn.txn_context().queue_entry_removal(entry);
        }
    }
}

/// Fails with [`Error::SessionLockLost`] if this node knows that one of the locks is lost.
pub(in crate::txn) fn check_held(locks: &[Arc<SessionLock>]) -> Result<(), Error> {
    match locks.iter().all(|lock| lock.is_held()) {
        true => Ok(()),
        false => Err(Error::SessionLockLost),
    }
}

/// Fails with [`Error::SessionLockLost`] unless every lock has its entry at `commit`. No clock decides that.
pub(in crate::txn) fn check_held_at<'a>(
    txn_context: &'a Arc<TxnContext>,
    locks: &'a [Arc<SessionLock>],
    commit: Timestamp,
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        let keys = Vec::from_iter(locks.iter().map(|lock| lock.key.clone()));
        let reader = Txn::begin_at(txn_context, commit, false);
        for (lock, stored) in locks.iter().zip(reader.multi_get(&keys).await?) {
            let holders: Vec<Holder> = stored.map_or(Ok(Vec::new()), |row| decode_row(&row))?;
            let own = lock.txn.start_timestamp();
            if holders.iter().all(|holder| holder.owner.txn != own) {
                lock.is_taken_over.store(true, Ordering::Relaxed);
            }
        }
        check_held(locks)
    })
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

/// Writes a holder entry and returns an empty list, or returns the conflicting holders. An upgrade requires the
/// entry that it replaces.
async fn add_holder(
    txn_context: &Arc<TxnContext>,
    key: &Key,
    me: Holder,
    is_upgrade: bool,
) -> Result<Vec<Owner>, Error> {
    let mut attempt = 0;
    loop {
        let txn = Txn::begin(txn_context, TxnOptions::default()).await?;
        let mut all = holders(&txn, key).await?;
        if is_upgrade && all.iter().all(|holder| holder.owner.txn != me.owner.txn) {
            return Err(Error::SessionLockLost);
        }
        all.retain(|holder| holder.owner.txn != me.owner.txn);
        let is_compatible = |holder: &Holder| !(me.exclusive || holder.exclusive);
        let (mut compatible, conflicting): (Vec<_>, Vec<_>) =
            all.into_iter().partition(is_compatible);
        let mut others: Vec<Owner> = conflicting.iter().map(|holder| holder.owner).collect();
        if !others.is_empty() {
            let open = txn_context.filter_open(others.iter().copied()).await;
            others.retain(|owner| open.contains(&owner.txn));
            if !others.is_empty() {
                return Ok(others);
            }
        }
        compatible.push(me);
        store(&txn, key.clone(), &compatible)?;
        match txn.commit().await {
            Ok(_) => return Ok(others),
            // The next attempt sees whether the entry was written.
            Err(error)
                if (error.is_retryable() || error.is_ambiguous()) && attempt < ATTEMPTS_MAX =>
            {
                attempt += 1;
            }
            Err(error) => return Err(error),
        }
    }
}

/// Identifies a holder entry by row and transaction.
pub(crate) type HolderEntryId = (Bytes, Timestamp);

impl TxnContext {
    /// Queues the entry of a released lock for removal in the background; it is already invalid.
    fn queue_entry_removal(&self, entry: HolderEntryId) {
        let mut stale = self.stale_lock_entries.lock();
        if stale.len() >= QUEUED_REMOVALS_MAX {
            return;
        }
        let is_first = stale.is_empty();
        stale.insert(entry);
        drop(stale);
        if is_first {
            let (txn_context, runtime) = (Weak::clone(&self.weak_self), self.runtime.clone());
            self.runtime.spawn(async move {
                runtime.sleep(REMOVAL_DELAY).await;
                if let Some(txn_context) = txn_context.upgrade() {
                    txn_context.remove_queued_lock_entries().await;
                }
            });
        }
    }

    async fn remove_queued_lock_entries(self: &Arc<Self>) {
        let stale = std::mem::take(&mut *self.stale_lock_entries.lock());
        for attempt in 1..=ATTEMPTS_MAX {
            match remove(self, &stale).await {
                Ok(()) => return,
                Err(error) if error.is_retryable() && attempt < ATTEMPTS_MAX => {}
                Err(error) => {
                    tracing::debug!(%error, "could not remove entries of released locks");
                    return;
                }
            }
        }
    }

    /// Removes the entries left by dead nodes, or by this node before a restart.
    pub(crate) async fn remove_orphaned_lock_entries(self: &Arc<Self>) -> Result<(), Error> {
        let txn = Txn::begin(self, read_only()).await?;
        let mut old = BTreeSet::new();
        let entries = entries(&txn).await?;
        let open = self.filter_open(owners(&entries)).await;
        for (key, holder) in entries {
            if !open.contains(&holder.owner.txn) {
                old.insert((key, holder.owner.txn));
            }
        }
        remove(self, &old).await
    }

    /// The session locks held in the whole cluster.
    pub(crate) async fn session_locks(self: &Arc<Self>) -> Result<Vec<LockInfo>, Error> {
        let txn = Txn::begin(self, read_only()).await?;
        let mut entries = entries(&txn).await?;
        let open = self.filter_open(owners(&entries)).await;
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
    let mut scan = txn.scan(keys::session_lock_span(), ScanOptions::default());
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

async fn remove(
    txn_context: &Arc<TxnContext>,
    entries: &BTreeSet<HolderEntryId>,
) -> Result<(), Error> {
    let txn = Txn::begin(txn_context, TxnOptions::default()).await?;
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
