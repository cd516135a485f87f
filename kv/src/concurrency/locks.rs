//! Row locks: holders and their queues.
//!
//! A request is granted when it conflicts with no holder and no earlier waiter. On a table's row, a new request
//! that no holder blocks passes the waiters, as in PostgreSQL. A transaction never conflicts
//! with itself, and an upgrade goes to the front of the queue. The table only reports wait-for edges
//! ([`LockTable::blockers`]). A cycle can span ranges, so the waiters' nodes detect deadlocks
//! ([`crate::txn::TxnContext::detect_deadlock`]).
//!
//! A remote transaction (one on another node) waits by repeating its lock request, since messages may be
//! lost, and keeps its queue position between the requests ([`LockTicket::park`]). The table tracks all locks
//! of such a transaction and releases them together, on request or when its node reports that it has ended.
//!
//! Large batches of rows are locked in compressed form ([`LockTable::acquire_many`]): a *run* stores one hash
//! for each key of a sorted batch, locks only those keys and has no wait queues. Locks follow their rows
//! in a leadership transfer or a split ([`MovedLocks`]).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use pontoon_raft::NodeId;
#[cfg(test)]
use pontoon_raft::invariant::{Violation, ensure};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use tokio::sync::oneshot;

use crate::concurrency::LockStrength;
use crate::concurrency::compressed::{CompressedLocks, RUN_MIN};
use crate::error::Error;
use crate::keys::TABLE;
use crate::timestamp::Timestamp;

/// A transaction, named by its start timestamp.
type TxnId = Timestamp;

/// The owner of a lock.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Owner {
    /// The transaction, by its start timestamp.
    pub txn: Timestamp,
    /// The node that runs the transaction.
    pub node: NodeId,
    /// The id of its SQL session; 0 for none.
    pub session: i32,
}

/// A granted or requested row lock.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LockInfo {
    /// The row.
    pub key: Bytes,
    /// The holder or waiter.
    pub owner: Owner,
    /// The lock strength.
    pub strength: LockStrength,
    /// Whether it is held. Waiters are listed after holders, in queue order.
    pub granted: bool,
}

/// The sessions that block `session`: conflicting holders and conflicting earlier waiters. `locks` comes from
/// [`LockTable::contended`].
pub fn blocking_sessions(locks: &[LockInfo], session: i32) -> Vec<i32> {
    let waits = |lock: &&LockInfo| lock.owner.session == session && !lock.granted;
    let mut found = BTreeSet::new();
    for waiter in locks.iter().filter(waits) {
        let row = locks.iter().filter(|lock| lock.key == waiter.key);
        let before = row.take_while(|lock| lock.granted || lock.owner != waiter.owner);
        let before = before.map(|lock| (lock.owner, lock.strength));
        let owners = blocking(before, waiter.owner.txn, waiter.strength);
        found.extend(owners.map(|owner| owner.session));
    }
    found.into_iter().collect()
}

/// The error of a wait-for cycle, in PostgreSQL's words: each process waits for the next one's transaction.
pub(crate) fn deadlock(cycle: &[Owner]) -> Error {
    let mut detail = String::new();
    let next = cycle.iter().skip(1).chain(cycle.first());
    for (waiter, blocker) in cycle.iter().zip(next) {
        let line = if detail.is_empty() { "" } else { "\n" };
        let _ = write!(
            detail,
            "{line}Process {} waits for ShareLock on transaction {}; blocked by process {}.",
            waiter.session, blocker.txn.0, blocker.session
        );
    }
    Error::Deadlock { detail }
}

/// The result of a lock request.
#[derive(Debug)]
pub enum LockOutcome {
    /// The row was not locked by this transaction before.
    Granted,
    /// The transaction already held the row; its lock was upgraded if necessary.
    Held,
    /// The request conflicts and waits in the queue.
    Queued(LockTicket),
}

/// A position in a row's wait queue. Dropping it leaves the queue and releases a new lock whose grant has not
/// been observed.
#[derive(Debug)]
pub struct LockTicket {
    table: Arc<LockTable>,
    key: Bytes,
    txn: TxnId,
    /// Resolves when the lock is granted; fails when the table was cleared.
    granted: oneshot::Receiver<()>,
    /// The transaction holds the row in a weaker strength.
    upgrades: bool,
    /// The wait has ended or is parked, so dropping the ticket does nothing.
    done: bool,
}

impl LockTicket {
    /// Whether the transaction already holds the row in a weaker strength.
    pub fn upgrades(&self) -> bool {
        self.upgrades
    }

    /// Waits for the lock. Returns false if the range dropped its locks: the caller retries at the current
    /// leader. Cancellation: the queue position is kept.
    pub async fn granted(&mut self) -> bool {
        let granted = (&mut self.granted).await;
        self.done = true;
        granted.is_ok()
    }

    /// Keeps the queue position without a waiting task. A repeated request finds the lock granted or resumes
    /// waiting.
    pub fn park(mut self) {
        self.done = true;
        let mut rows = self.table.rows.lock();
        let row = rows.rows.get_mut(&self.key);
        let mut queue = row.into_iter().flat_map(|row| row.queue.iter_mut());
        if let Some(waiter) = queue.find(|waiter| waiter.owner.txn == self.txn) {
            waiter.wake = None;
        }
    }
}

impl Drop for LockTicket {
    fn drop(&mut self) {
        if !self.done {
            let was_queued = self.table.leave(&self.key, self.txn);
            if !was_queued && !self.upgrades {
                self.table.release(self.txn, [&self.key]);
            }
        }
    }
}

struct Waiter {
    owner: Owner,
    strength: LockStrength,
    /// Wakes the waiting task; `None` while parked.
    wake: Option<oneshot::Sender<()>>,
}

#[derive(Default)]
struct Row {
    holders: SmallVec<(Owner, LockStrength), 1>,
    queue: VecDeque<Waiter>,
}

#[derive(Default)]
struct LockedRows {
    rows: BTreeMap<Bytes, Row>,
    /// Rows with waiters.
    contended: BTreeSet<Bytes>,
    /// The keys requested by each remote transaction, whether granted or not.
    remote_owners: BTreeMap<Owner, BTreeSet<Bytes>>,
    /// The compressed locks.
    key_runs: CompressedLocks,
}

/// Locks in transfer to a new leader, or to the new range of a split.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct MovedLocks {
    /// By row, holders before waiters.
    rows: Vec<LockInfo>,
    key_runs: CompressedLocks,
}

impl MovedLocks {
    /// Whether there are no locks.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty() && self.key_runs.is_empty()
    }

    /// The transactions that hold or wait for them.
    pub(crate) fn owners(&self) -> BTreeSet<TxnId> {
        let rows = self.rows.iter().map(|lock| lock.owner.txn);
        let key_runs = self.key_runs.owners().map(|owner| owner.txn);
        rows.chain(key_runs).collect()
    }
}

/// The row locks of one range.
#[derive(Default)]
pub struct LockTable {
    rows: Mutex<LockedRows>,
    /// Number of entries in `LockedRows::rows`, readable without the mutex.
    count: AtomicUsize,
}

impl std::fmt::Debug for LockTable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "LockTable({} rows)", self.count.load(Ordering::Relaxed))
    }
}

/// The owners of the `locks` that block a request of `txn`.
fn blocking(
    locks: impl Iterator<Item = (Owner, LockStrength)>,
    txn: TxnId,
    strength: LockStrength,
) -> impl Iterator<Item = Owner> {
    locks
        .filter(move |(other, held)| other.txn != txn && held.conflicts_with(strength))
        .map(|(other, _)| other)
}

impl Row {
    /// Whether the request of `txn` is compatible with the holders and the first `ahead` waiters.
    fn admits(&self, txn: TxnId, strength: LockStrength, ahead: usize) -> bool {
        let all = self.held().chain(self.waiting(ahead));
        blocking(all, txn, strength).next().is_none()
    }

    fn held(&self) -> impl Iterator<Item = (Owner, LockStrength)> {
        self.holders.iter().copied()
    }

    /// The first `ahead` waiters.
    fn waiting(&self, ahead: usize) -> impl Iterator<Item = (Owner, LockStrength)> {
        let queue = self.queue.iter().take(ahead);
        queue.map(|waiter| (waiter.owner, waiter.strength))
    }

    fn held_by(&self, txn: TxnId) -> Option<LockStrength> {
        let held = self.holders.iter().find(|(holder, _)| holder.txn == txn);
        held.map(|(_, strength)| *strength)
    }

    /// A holder that waits for the lock of `txn`, and blocks its upgrade to `strength`.
    fn rival_upgrader(&self, txn: TxnId, strength: LockStrength) -> Option<Owner> {
        let held = self.held_by(txn)?;
        blocking(self.waiting(usize::MAX), txn, held).find(|rival| {
            self.held_by(rival.txn)
                .is_some_and(|its| its.conflicts_with(strength))
        })
    }

    fn queue_position(&self, txn: TxnId) -> Option<usize> {
        self.queue.iter().position(|waiter| waiter.owner.txn == txn)
    }

    fn hold(&mut self, owner: Owner, strength: LockStrength) {
        let mut holders = self.holders.iter_mut();
        match holders.find(|(holder, _)| holder.txn == owner.txn) {
            Some((_, held)) => *held = held.union(strength),
            None => self.holders.push((owner, strength)),
        }
    }
}

impl LockedRows {
    /// Grants the lock to compatible waiters in queue order. Returns true if the row has neither holders nor
    /// waiters and was removed.
    fn promote(&mut self, key: &Bytes) -> bool {
        let Some(row) = self.rows.get_mut(key) else {
            return false;
        };
        let mut at = 0;
        while let Some(waiter) = row.queue.get(at) {
            let (owner, strength) = (waiter.owner, waiter.strength);
            if !row.admits(owner.txn, strength, at) {
                at += 1;
                continue;
            }
            let Some(waiter) = row.queue.remove(at) else {
                break;
            };
            // Skip a waiter whose ticket was just dropped.
            if waiter.wake.is_none_or(|wake| wake.send(()).is_ok()) {
                row.hold(owner, strength);
            }
        }
        if row.queue.is_empty() {
            self.contended.remove(key);
            if row.holders.is_empty() {
                self.rows.remove(key);
                return true;
            }
        }
        false
    }
}

impl LockTable {
    /// Asks for a lock. With `queue` false a row that is not free is
    /// [`Error::LockNotAvailable`].
    pub fn acquire(
        self: &Arc<Self>,
        owner: Owner,
        key: &Bytes,
        strength: LockStrength,
        queue: bool,
    ) -> Result<LockOutcome, Error> {
        self.acquire_as(owner, key, strength, queue, false)
    }

    /// The same for a transaction of another node.
    ///
    /// Invariant: the lock is acquired and registered in `remote_owners` atomically. If the table were
    /// cleared between the two steps, a lock could stay unregistered, and [`Self::release_remote`] would miss
    /// it.
    pub fn acquire_remote(
        self: &Arc<Self>,
        owner: Owner,
        key: &Bytes,
        strength: LockStrength,
        queue: bool,
    ) -> Result<LockOutcome, Error> {
        self.acquire_as(owner, key, strength, queue, true)
    }

    fn acquire_as(
        self: &Arc<Self>,
        owner: Owner,
        key: &Bytes,
        strength: LockStrength,
        queue: bool,
        is_remote: bool,
    ) -> Result<LockOutcome, Error> {
        let txn = owner.txn;
        let mut rows = self.rows.lock();
        let rows = &mut *rows;
        let mut run_holders = Vec::new();
        if !rows.key_runs.is_empty() && !rows.rows.contains_key(key) {
            if rows.key_runs.held_by(txn, key) >= Some(strength) {
                return Ok(LockOutcome::Held);
            }
            run_holders = rows.key_runs.decompress_row(key);
        }
        if is_remote {
            rows.remote_owners
                .entry(owner)
                .or_default()
                .insert(key.clone());
        }
        let row = rows.rows.entry(key.clone()).or_insert_with(|| {
            self.count.fetch_add(1, Ordering::Relaxed);
            Row::default()
        });
        for (holder, strength) in run_holders {
            row.hold(holder, strength);
        }
        let held = row.held_by(txn);
        if held.is_some_and(|held| held.union(strength) == held) {
            return Ok(LockOutcome::Held);
        }
        let position = row.queue_position(txn);
        let ahead = match position {
            Some(position) => position,
            None if held.is_some() => 0,
            None => row.queue.len(),
        };
        let passes_waiters = position.is_none() && key.first() == Some(&TABLE);
        if row.admits(txn, strength, if passes_waiters { 0 } else { ahead }) {
            row.hold(owner, strength);
            if position.is_some() {
                row.queue.remove(ahead);
                self.promote(rows, key);
            }
            return Ok(match held {
                Some(_) => LockOutcome::Held,
                None => LockOutcome::Granted,
            });
        }
        if !queue {
            return Err(Error::LockNotAvailable);
        }
        if position.is_none()
            && matches!(strength, LockStrength::Object(_))
            && let Some(rival) = row.rival_upgrader(txn, strength)
        {
            return Err(deadlock(&[owner, rival]));
        }
        let (wake, granted) = oneshot::channel();
        match row.queue.get_mut(ahead).filter(|_| position.is_some()) {
            Some(waiter) => {
                waiter.wake = Some(wake);
                waiter.strength = waiter.strength.union(strength);
            }
            None => {
                let wake = Some(wake);
                let waiter = Waiter {
                    owner,
                    strength,
                    wake,
                };
                row.queue.insert(ahead, waiter);
            }
        }
        rows.contended.insert(key.clone());
        Ok(LockOutcome::Queued(LockTicket {
            table: Arc::clone(self),
            key: key.clone(),
            txn,
            granted,
            upgrades: held.is_some(),
            done: false,
        }))
    }

    /// Takes compressed locks on an uncontended prefix of the sorted `keys` and returns its length, or 0 if
    /// it is too short. The locks are released together ([`Self::release_compressed`]).
    pub fn acquire_many(
        &self,
        owner: Owner,
        keys: &[Bytes],
        strength: LockStrength,
        is_remote: bool,
    ) -> usize {
        let (Some(first), Some(last)) = (keys.first(), keys.last()) else {
            return 0;
        };
        if keys.len() < RUN_MIN || matches!(strength, LockStrength::Object(_)) {
            return 0;
        }
        let mut rows = self.rows.lock();
        let first_locked = rows.rows.range::<Bytes, _>(first..=last).next();
        let before =
            first_locked.map_or(keys.len(), |(row, _)| keys.partition_point(|key| key < row));
        let free = keys.get(..before).unwrap_or_default();
        let free = free
            .get(..rows.key_runs.free_prefix_len(owner.txn, free))
            .unwrap_or_default();
        if free.len() < RUN_MIN {
            return 0;
        }
        rows.key_runs.add(owner, strength, free);
        if is_remote {
            rows.remote_owners.entry(owner).or_default();
        }
        free.len()
    }

    /// Releases the locks that a transaction took with [`Self::acquire_many`].
    pub fn release_compressed(&self, txn: TxnId) {
        let mut rows = self.rows.lock();
        for key in rows.key_runs.remove(txn) {
            if let Some(row) = rows.rows.get_mut(&key) {
                row.holders.retain(|(holder, _)| holder.txn != txn);
                self.promote(&mut rows, &key);
            }
        }
    }

    /// A copy of all locks and queue positions, for the next leader of the range.
    pub fn all(&self) -> MovedLocks {
        self.export_from(&[], false)
    }

    /// Takes out the locks on rows from `key` on, which are another range's now. Runs are copied, and also
    /// stay here until their transaction releases them.
    pub fn split_off(&self, key: &[u8]) -> MovedLocks {
        self.export_from(key, true)
    }

    /// Copies the locks on rows from `from` on; `removes` also drops the uncompressed ones from this table.
    fn export_from(&self, from: &[u8], removes: bool) -> MovedLocks {
        let mut rows = self.rows.lock();
        let mut moved = MovedLocks {
            rows: Vec::new(),
            key_runs: rows.key_runs.clone_from_key(from),
        };
        let from = Bytes::copy_from_slice(from);
        for (key, row) in rows.rows.range::<Bytes, _>(&from..) {
            let held = row.held().map(|lock| (lock, true));
            let waiting = row.waiting(usize::MAX).map(|lock| (lock, false));
            let infos = held.chain(waiting);
            moved
                .rows
                .extend(infos.map(|((owner, strength), granted)| LockInfo {
                    key: key.clone(),
                    owner,
                    strength,
                    granted,
                }));
        }
        if removes {
            // Dropping the rows wakes their waiters, which retry at the new range.
            let removed = rows.rows.split_off(&from).len();
            rows.contended.split_off(&from);
            self.count.fetch_sub(removed, Ordering::Relaxed);
        }
        moved
    }

    /// Takes over the locks of the previous leader, or of the parent range after a split. All owners are
    /// treated as remote, since they may be on any node.
    pub fn adopt(&self, moved: MovedLocks) {
        let mut rows = self.rows.lock();
        let rows = &mut *rows;
        for info in moved.rows {
            rows.remote_owners
                .entry(info.owner)
                .or_default()
                .insert(info.key.clone());
            let row = rows.rows.entry(info.key.clone()).or_insert_with(|| {
                self.count.fetch_add(1, Ordering::Relaxed);
                Row::default()
            });
            if info.granted {
                row.hold(info.owner, info.strength);
                continue;
            }
            row.queue.push_back(Waiter {
                owner: info.owner,
                strength: info.strength,
                wake: None,
            });
            rows.contended.insert(info.key);
        }
        for owner in moved.key_runs.owners() {
            rows.remote_owners.entry(owner).or_default();
        }
        rows.key_runs = moved.key_runs;
    }

    /// Leaves the queue of a row; whether the transaction was in it.
    pub fn leave(&self, key: &Bytes, txn: TxnId) -> bool {
        let mut rows = self.rows.lock();
        let Some(row) = rows.rows.get_mut(key) else {
            return false;
        };
        let position = row.queue_position(txn);
        if let Some(position) = position {
            row.queue.remove(position);
        }
        self.promote(&mut rows, key);
        position.is_some()
    }

    fn promote(&self, rows: &mut LockedRows, key: &Bytes) {
        if rows.promote(key) {
            self.count.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Releases the locks of `txn` on `keys`, except compressed ones.
    pub fn release<'a>(&self, txn: TxnId, keys: impl IntoIterator<Item = &'a Bytes>) {
        let mut rows = self.rows.lock();
        for key in keys {
            if let Some(row) = rows.rows.get_mut(key) {
                row.holders.retain(|(holder, _)| holder.txn != txn);
                self.promote(&mut rows, key);
            }
        }
    }

    /// Reduces the lock of `txn` on `key` to `strength`, if the lock has all conflicts of that.
    pub fn weaken(&self, txn: TxnId, key: &Bytes, strength: LockStrength) {
        let mut rows = self.rows.lock();
        let mut holders = rows
            .rows
            .get_mut(key)
            .into_iter()
            .flat_map(|row| &mut row.holders);
        if let Some((_, held)) = holders.find(|(holder, _)| holder.txn == txn)
            && held.union(strength) == *held
        {
            *held = strength;
        }
        self.promote(&mut rows, key);
    }

    /// Grants the lock that `txn` waits for on `key`, if only earlier waiters block it.
    pub fn pass_waiters(&self, txn: TxnId, key: &Bytes) {
        let mut rows = self.rows.lock();
        if let Some(row) = rows.rows.get_mut(key)
            && let Some(position) = row.queue_position(txn)
            && (row.queue.get(position)).is_some_and(|waiter| row.admits(txn, waiter.strength, 0))
            && let Some(waiter) = row.queue.remove(position)
        {
            row.queue.push_front(waiter);
            self.promote(&mut rows, key);
        }
    }

    /// Releases all locks and queue positions of a remote transaction.
    pub fn release_remote(&self, txn: TxnId) {
        self.release_compressed(txn);
        let mut rows = self.rows.lock();
        let from = Owner {
            txn,
            node: NodeId(0),
            session: i32::MIN,
        };
        let next = rows.remote_owners.range(from..).next();
        let Some(remote_holder) = next
            .map(|(remote_holder, _)| *remote_holder)
            .filter(|owner| owner.txn == txn)
        else {
            return;
        };
        for key in rows
            .remote_owners
            .remove(&remote_holder)
            .unwrap_or_default()
        {
            if let Some(row) = rows.rows.get_mut(&key) {
                row.holders.retain(|(holder, _)| holder.txn != txn);
                row.queue.retain(|waiter| waiter.owner.txn != txn);
                self.promote(&mut rows, &key);
            }
        }
    }

    /// The remote transactions that have requested locks here and not released them.
    pub fn remote_owners(&self) -> Vec<Owner> {
        self.rows.lock().remote_owners.keys().copied().collect()
    }

    /// The transactions that block `txn` on a row: the conflicting holders or, if there are none, the
    /// conflicting earlier waiters.
    ///
    /// While a holder conflicts, earlier waiters are left out: they too wait for holders of this row,
    /// directly or transitively. A deadlock that runs only through such a waiter is detected later, once no
    /// holder conflicts with `txn` and the waiters are reported.
    pub fn blockers(&self, txn: TxnId, key: &Bytes) -> Vec<Owner> {
        let rows = self.rows.lock();
        let Some(row) = rows.rows.get(key) else {
            return Vec::new();
        };
        let Some(position) = row.queue_position(txn) else {
            return Vec::new();
        };
        let Some(strength) = row.queue.get(position).map(|waiter| waiter.strength) else {
            return Vec::new();
        };
        let mut owners: Vec<Owner> = blocking(row.held(), txn, strength).collect();
        if owners.is_empty() {
            owners.extend(blocking(row.waiting(position), txn, strength));
        }
        owners
    }

    /// The locks that other transactions than `txn` hold for writing on the keys with a prefix, without compressed ones.
    pub fn of_other_writers(&self, txn: TxnId, prefix: &Bytes) -> Vec<LockInfo> {
        let (rows, mut found) = (self.rows.lock(), Vec::new());
        for (key, row) in rows
            .rows
            .range(prefix.clone()..)
            .take_while(|(key, _)| key.starts_with(prefix))
        {
            let writers = row.held().filter(|(owner, strength)| {
                owner.txn != txn && *strength >= LockStrength::NoKeyUpdate
            });
            found.extend(writers.map(|(owner, strength)| LockInfo {
                key: key.clone(),
                owner,
                strength,
                granted: true,
            }));
        }
        found
    }

    /// The locks on rows that have waiters, by row, for up to `rows_max` rows.
    pub fn contended(&self, rows_max: usize) -> Vec<LockInfo> {
        let rows = self.rows.lock();
        let mut found = Vec::new();
        for key in rows.contended.iter().take(rows_max) {
            let Some(row) = rows.rows.get(key) else {
                continue;
            };
            let held = row.held().map(|lock| (lock, true));
            let waiting = row.waiting(usize::MAX).map(|lock| (lock, false));
            let infos = held.chain(waiting);
            found.extend(infos.map(|((owner, strength), granted)| LockInfo {
                key: key.clone(),
                owner,
                strength,
                granted,
            }));
        }
        found
    }

    /// Drops all locks and wakes the waiters, whose [`LockTicket::granted`] returns false.
    pub fn clear(&self) {
        *self.rows.lock() = LockedRows::default();
        self.count.store(0, Ordering::Relaxed);
    }

    /// Number of rows that are locked or waited for, without those of [`Self::acquire_many`].
    pub fn len(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    /// Whether no row is locked.
    pub fn is_empty(&self) -> bool {
        self.len() == 0 && self.rows.lock().key_runs.is_empty()
    }
}

/// The policy on a lock conflict.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum LockWait {
    /// Wait in the queue, with a timeout in milliseconds (`None`: until cancelled).
    Wait(Option<u64>),
    /// Fail with [`crate::Error::LockNotAvailable`].
    NoWait,
    /// Leave the key out.
    SkipLocked,
}

#[cfg(test)]
impl LockTable {
    /// Verifies the invariants.
    pub(crate) fn check(&self) -> Result<(), Violation> {
        let table = self.rows.lock();
        ensure(
            self.len() == table.rows.len(),
            "the count of locked rows is exact",
        )?;
        let contended = table.rows.iter().filter(|(_, row)| !row.queue.is_empty());
        ensure(
            contended.map(|(key, _)| key).eq(&table.contended),
            "the contended rows are those with waiters",
        )?;
        for row in table.rows.values() {
            ensure(!row.holders.is_empty(), "a locked row has a holder")?;
            ensure(
                row.held()
                    .all(|(owner, strength)| row.admits(owner.txn, strength, 0)),
                "the holders of a row are compatible",
            )?;
            let mut waiters = row.waiting(usize::MAX).enumerate();
            ensure(
                !waiters.any(|(ahead, (owner, strength))| row.admits(owner.txn, strength, ahead)),
                "every waiter is blocked",
            )?;
        }
        Ok(())
    }
}
