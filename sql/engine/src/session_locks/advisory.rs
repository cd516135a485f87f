//! A session's advisory locks, with their hold counts and scopes.
//!
//! Each maps to one session lock in the store ([`SessionLock`]), whatever its hold count. Once acquired
//! exclusively, it stays exclusive until every hold is released.
//!
//! After a conflict the session may rerun a statement, or all statements of the transaction (a *replay*). The
//! first attempt's lock and unlock calls stay in effect and must not count twice. The transaction's calls are
//! therefore recorded with their results, and a repeated call returns the recorded result.
//!
//! The locks fence the session's commits ([`AdvisoryLocks::fence`]).

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::FutureExt;
use parking_lot::Mutex;
use pontoon_base::error::{Severity, SqlError, SqlState};
use pontoon_catalog::advisory::name;
use pontoon_kv::{LockWait, SessionLock, Txn};
use pontoon_types::context::advisory::{AdvisoryCall, AdvisoryLock};

use super::lock_log::LockLog;
use crate::context::SharedSession;

/// Maximum locks per session, and calls per transaction.
const LOCKS_MAX: usize = 10_000;

/// Session-level hold counts.
#[derive(Clone, Copy, Default)]
struct HoldCounts {
    exclusive: u32,
    shared: u32,
}

impl HoldCounts {
    fn of(&mut self, shared: bool) -> &mut u32 {
        if shared {
            &mut self.shared
        } else {
            &mut self.exclusive
        }
    }

    fn is_zero(self) -> bool {
        self.exclusive == 0 && self.shared == 0
    }
}

struct HeldLock {
    lock: Arc<SessionLock>,
    for_session: HoldCounts,
    /// Transaction-level hold count.
    for_transaction: u32,
}

impl HeldLock {
    fn is_free(&self) -> bool {
        self.for_session.is_zero() && self.for_transaction == 0
    }
}

#[derive(Default)]
struct State {
    held: BTreeMap<AdvisoryLock, HeldLock>,
    /// Transaction-level locks, in acquisition order.
    in_transaction: Vec<AdvisoryLock>,
    /// The open transaction's calls and their results.
    calls: Vec<(AdvisoryCall, bool)>,
    /// Calls and results of the previous attempt.
    previous_calls: VecDeque<(AdvisoryCall, bool)>,
    /// A lock was acquired after the transaction took its read timestamp.
    snapshot_stale: bool,
    /// A lock was lost before its release, so what the session did under it was not protected.
    has_released_lost_lock: bool,
}

impl State {
    /// Removes and returns a lock if no holds remain.
    fn take_free(&mut self, lock: &AdvisoryLock) -> Option<Arc<SessionLock>> {
        self.held.get(lock).filter(|held| held.is_free())?;
        let free = self.held.remove(lock)?.lock;
        self.has_released_lost_lock |= !free.is_held();
        Some(free)
    }

    /// Drops the transaction-level holds from index `from` on; returns the locks to release.
    fn drop_holds_from(&mut self, from: usize) -> Vec<Arc<SessionLock>> {
        let from = from.min(self.in_transaction.len());
        let mut free = Vec::new();
        for lock in self.in_transaction.split_off(from) {
            if let Some(held) = self.held.get_mut(&lock) {
                held.for_transaction = held.for_transaction.saturating_sub(1);
            }
            free.extend(self.take_free(&lock));
        }
        free
    }
}

/// The advisory locks of a session.
#[derive(Default)]
pub struct AdvisoryLocks {
    /// Whether the session has ever used an advisory lock; most never do.
    used: AtomicBool,
    /// Serializes concurrent calls within a statement.
    call_mutex: tokio::sync::Mutex<()>,
    state: Mutex<State>,
}

impl AdvisoryLocks {
    /// `None`, without taking the mutex, if the session has never used an advisory lock.
    fn state(&self) -> Option<parking_lot::MutexGuard<'_, State>> {
        self.used.load(Ordering::Acquire).then(|| self.state.lock())
    }

    async fn execute(
        &self,
        shared: &Arc<SharedSession>,
        call: AdvisoryCall,
    ) -> Result<bool, SqlError> {
        match call {
            AdvisoryCall::Take {
                lock,
                shared: is_shared,
                in_transaction,
                waits,
            } => {
                let ms = shared.values().lock_timeout_ms;
                let wait = match waits {
                    true => LockWait::Wait((ms > 0).then_some(ms)),
                    false => LockWait::NoWait,
                };
                let Some(taken) = self.take(shared, lock, is_shared, wait).boxed().await? else {
                    return Ok(false);
                };
                let mut state = self.state.lock();
                let held = state.held.entry(lock).or_insert_with(|| HeldLock {
                    lock: taken,
                    for_session: HoldCounts::default(),
                    for_transaction: 0,
                });
                if in_transaction {
                    held.for_transaction += 1;
                    state.in_transaction.push(lock);
                } else {
                    *held.for_session.of(is_shared) += 1;
                }
                state.snapshot_stale = true;
                Ok(true)
            }
            AdvisoryCall::Unlock {
                lock,
                shared: is_shared,
            } => {
                let free = {
                    let mut state = self.state.lock();
                    let held = state.held.get_mut(&lock);
                    let count = held.map(|held| held.for_session.of(is_shared));
                    let Some(count) = count.filter(|count| **count > 0) else {
                        let mode = if is_shared {
                            "ShareLock"
                        } else {
                            "ExclusiveLock"
                        };
                        shared.notice(SqlError::notice(
                            Severity::Warning,
                            SqlState::WARNING,
                            format!("you don't own a lock of type {mode}"),
                        ));
                        return Ok(false);
                    };
                    *count -= 1;
                    state.take_free(&lock)
                };
                unlock(free).boxed().await;
                Ok(true)
            }
            AdvisoryCall::UnlockAll => {
                self.unlock_all().boxed().await;
                Ok(true)
            }
        }
    }

    /// Acquires the lock; `None` if it is unavailable and the call does not wait.
    async fn take(
        &self,
        session: &Arc<SharedSession>,
        lock: AdvisoryLock,
        shared: bool,
        wait: LockWait,
    ) -> Result<Option<Arc<SessionLock>>, SqlError> {
        let known = {
            let state = self.state.lock();
            if state.held.len() >= LOCKS_MAX && !state.held.contains_key(&lock) {
                return Err(too_many("too many advisory locks held by one session"));
            }
            state.held.get(&lock).map(|held| Arc::clone(&held.lock))
        };
        let session_lock = match known {
            Some(session_lock) => session_lock,
            None => {
                let name = name(lock, session.catalog.database);
                Arc::new(
                    SessionLock::new(&session.engine.db.node().txn_context, &name, session.pid)
                        .await?,
                )
            }
        };
        session_lock.observe_waits(LockLog::of(session));
        match session_lock.take(!shared, wait).await {
            Ok(acquired) => Ok(acquired.then_some(session_lock)),
            Err(pontoon_kv::Error::LockNotAvailable) => Err(SqlError::new(
                SqlState::LOCK_NOT_AVAILABLE,
                "canceling statement due to lock timeout",
            )),
            Err(error) => Err(error.into()),
        }
    }

    /// Releases all session-level holds.
    pub async fn unlock_all(&self) {
        let free: Vec<_> = {
            let Some(mut state) = self.state() else {
                return;
            };
            for held in state.held.values_mut() {
                held.for_session = HoldCounts::default();
            }
            let free = state.held.iter().filter(|(_, held)| held.is_free());
            let free: Vec<AdvisoryLock> = free.map(|(lock, _)| *lock).collect();
            let free = free.iter().filter_map(|lock| state.take_free(lock));
            free.collect()
        };
        unlock(free).await;
    }

    /// Drops all transaction-level holds; returns the locks to release.
    pub fn end_transaction(&self) -> Vec<Arc<SessionLock>> {
        let Some(mut state) = self.state() else {
            return Vec::new();
        };
        state.calls.clear();
        state.previous_calls.clear();
        state.snapshot_stale = false;
        state.drop_holds_from(0)
    }

    /// How many locks were taken for the transaction, for [`Self::truncate_holds`].
    pub fn transaction_hold_count(&self) -> usize {
        self.state().map_or(0, |state| state.in_transaction.len())
    }

    /// Drops the transaction-level holds after the first `count`; returns the locks to release.
    pub fn truncate_holds(&self, count: usize) -> Vec<Arc<SessionLock>> {
        self.state()
            .map_or_else(Vec::new, |mut state| state.drop_holds_from(count))
    }

    /// Number of calls the transaction has made, for [`Self::replay_calls_from`].
    pub fn call_count(&self) -> usize {
        self.state().map_or(0, |state| state.calls.len())
    }

    /// Prepares to replay the transaction's calls from index `from` on: a repeated call returns its recorded
    /// result instead of locking or unlocking again.
    pub fn replay_calls_from(&self, from: usize) {
        if let Some(mut state) = self.state() {
            let from = from.min(state.calls.len());
            let repeated_calls = state.calls.split_off(from);
            let rest = std::mem::take(&mut state.previous_calls);
            state.previous_calls = repeated_calls.into_iter().chain(rest).collect();
        }
    }

    /// Discards the calls of the previous attempt that the retry has not repeated.
    pub(crate) fn forget_previous_calls(&self) {
        if let Some(mut state) = self.state() {
            state.previous_calls.clear();
        }
    }

    /// Makes a retry take again the transaction-level locks from the call `from` on, which a rollback has released.
    pub fn forget_transaction_calls_from(&self, from: usize) {
        if let Some(mut state) = self.state() {
            let from = from.min(state.calls.len());
            let is_released = |(call, _): &mut (AdvisoryCall, bool)| ends_with_transaction(*call);
            state.calls.extract_if(from.., is_released).for_each(drop);
        }
    }

    /// Whether the transaction's snapshot predates a lock it now holds, and so may miss the previous holder's
    /// writes. Clears the flag.
    pub fn take_snapshot_stale(&self) -> bool {
        self.state()
            .is_some_and(|mut state| std::mem::take(&mut state.snapshot_stale))
    }

    /// Whether the session holds any lock.
    pub fn holds_any(&self) -> bool {
        self.state().is_some_and(|state| !state.held.is_empty())
    }

    /// Whether a lock was lost because this node's lease lapsed, so that another session may hold it.
    pub fn has_lost_lock(&self) -> bool {
        self.state().is_some_and(|state| {
            state.has_released_lost_lock || state.held.values().any(|held| !held.lock.is_held())
        })
    }

    /// The locks under which the session commits a write ([`Txn::commit_under`]).
    ///
    /// # Errors
    /// `57P01` if the session has released a lock that it had lost.
    pub fn fence(&self) -> Result<Vec<Arc<SessionLock>>, SqlError> {
        let Some(state) = self.state() else {
            return Ok(Vec::new());
        };
        if state.has_released_lost_lock {
            return Err(pontoon_kv::Error::SessionLockLost.into());
        }
        let held = state.held.values();
        Ok(held.map(|held| Arc::clone(&held.lock)).collect())
    }

    /// [`Self::fence`], which is empty for a transaction that only reads.
    pub fn fence_of(&self, txn: &Txn) -> Result<Vec<Arc<SessionLock>>, SqlError> {
        match self.used.load(Ordering::Acquire) && txn.has_writes() {
            true => self.fence(),
            false => Ok(Vec::new()),
        }
    }
}

/// Executes an advisory lock function. Returns false if a `pg_try_*` call finds the lock taken, or an unlock
/// finds no hold to release.
pub async fn call(shared: &Arc<SharedSession>, call: AdvisoryCall) -> Result<bool, SqlError> {
    let locks = &shared.advisory;
    locks.used.store(true, Ordering::Release);
    let _guard = locks.call_mutex.lock().await;
    if !ends_with_transaction(call) {
        shared.state().note_effect(format!("{call:?}"));
    }
    {
        let mut state = locks.state.lock();
        if let Some(at) = state
            .previous_calls
            .iter()
            .position(|(recorded, _)| *recorded == call)
            && let Some(recorded) = state.previous_calls.remove(at)
        {
            state.calls.push(recorded);
            return Ok(recorded.1);
        }
        if state.calls.len() >= LOCKS_MAX {
            return Err(too_many(
                "too many advisory lock requests in one transaction",
            ));
        }
    }
    if !ends_with_transaction(call) {
        shared.check_not_replaying()?;
    }
    let answer = locks.execute(shared, call).await?;
    locks.state.lock().calls.push((call, answer));
    Ok(answer)
}

fn ends_with_transaction(call: AdvisoryCall) -> bool {
    matches!(call, AdvisoryCall::Take { in_transaction, .. } if in_transaction)
}

/// Releases locks and waits until the release is visible to other sessions.
pub async fn unlock(locks: impl IntoIterator<Item = Arc<SessionLock>>) {
    for lock in locks {
        lock.unlock().await;
    }
}

fn too_many(detail: &'static str) -> SqlError {
    SqlError::new(SqlState::OUT_OF_MEMORY, "out of shared memory")
        .with_detail(format!("At {LOCKS_MAX}, {detail}."))
}
