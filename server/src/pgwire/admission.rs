//! Admission control for SQL connections.
//!
//! Every connection uses a file descriptor, so it holds a slot from `accept` on: first a startup
//! slot, then a session slot. Both pools are sized when the node starts.
//!
//! - A client that connects and sends nothing cannot lock others out: when all startup slots are taken, the
//!   oldest starting connection is closed.
//! - The last [`RESERVED_SESSIONS`] session slots are for superusers, so that an operator can connect when an
//!   application has taken the rest. An idle session in such a slot is evicted for the next superuser.
//!
//! `Invariant:` connections never exceed the startup and session slots together, plus the one that `accept`
//! has just returned.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use pontoon_sql::{SqlError, SqlState};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// Sessions that only superusers get: `superuser_reserved_connections`.
pub(crate) const RESERVED_SESSIONS: usize = 3;
/// At most the session limit divided by this is reserved.
const RESERVED_DIVISOR: usize = 8;
/// The grace period before a starting connection can be evicted.
const STARTING_TIME_MIN: Duration = Duration::from_secs(1);
/// A session in a reserved slot can be evicted after being idle this long.
const RESERVED_IDLE_MIN: Duration = Duration::from_secs(1);
/// How long a superuser waits for an evicted session to release its slot.
const HANDOVER_TIME_MAX: Duration = Duration::from_secs(5);

/// The connection slots of a node.
pub(crate) struct Admission {
    /// Startup slots.
    starting: Arc<Semaphore>,
    /// Connections in startup slots, oldest first.
    startup_queue: Mutex<VecDeque<Arc<Starting>>>,
    /// Session slots for any user.
    ordinary: Arc<Semaphore>,
    /// Session slots for superusers only.
    reserved: Arc<Semaphore>,
    /// Idle sessions in reserved slots, ordered by when they became idle.
    idle: Mutex<BTreeMap<(Instant, u64), Arc<Notify>>>,
    /// Breaks ties between sessions that became idle at the same instant.
    idle_sequence: AtomicU64,
}

/// A connection that has not started a session yet.
struct Starting {
    since: Instant,
    close: Notify,
}

/// The slot of a connection from `accept` to the start of its session.
pub(crate) struct StartupSlot {
    admission: Arc<Admission>,
    connection: Arc<Starting>,
    _permit: OwnedSemaphorePermit,
}

/// The slot of a session, released on drop.
pub(crate) struct SessionSlot {
    /// For a reserved slot: where the session registers as idle.
    reserved: Option<Arc<Admission>>,
    _permit: OwnedSemaphorePermit,
}

impl Admission {
    /// How many of `sessions_max` slots are for superusers.
    pub(crate) fn reserved_among(sessions_max: usize) -> usize {
        RESERVED_SESSIONS.min(sessions_max / RESERVED_DIVISOR)
    }

    /// Creates `sessions_max` session slots and `starting_max` startup slots.
    pub(crate) fn new(sessions_max: usize, starting_max: usize) -> Self {
        let slots = |n: usize| Arc::new(Semaphore::new(n.min(Semaphore::MAX_PERMITS)));
        let reserved = Self::reserved_among(sessions_max);
        Self {
            starting: slots(starting_max.max(1)),
            startup_queue: Mutex::default(),
            ordinary: slots(sessions_max - reserved),
            reserved: slots(reserved),
            idle: Mutex::default(),
            idle_sequence: AtomicU64::new(0),
        }
    }

    /// Acquires a startup slot. If none is free, evicts the oldest starting connection after its grace
    /// period. `None` only if the semaphore is closed.
    pub(crate) async fn startup_slot(self: &Arc<Self>) -> Option<StartupSlot> {
        let permit = match Arc::clone(&self.starting).try_acquire_owned() {
            Ok(permit) => permit,
            Err(_) => self.acquire_or_evict_oldest().await?,
        };
        let connection = Arc::new(Starting {
            since: Instant::now(),
            close: Notify::new(),
        });
        self.startup_queue.lock().push_back(Arc::clone(&connection));
        Some(StartupSlot {
            admission: Arc::clone(self),
            connection,
            _permit: permit,
        })
    }

    /// Waits for a free startup slot, closing the oldest starting connection if its grace period ends first.
    async fn acquire_or_evict_oldest(&self) -> Option<OwnedSemaphorePermit> {
        let freed = Arc::clone(&self.starting).acquire_owned();
        let mut freed = std::pin::pin!(freed);
        let oldest = self.startup_queue.lock().front().cloned();
        if let Some(oldest) = oldest {
            let due = oldest.since + STARTING_TIME_MIN;
            match tokio::time::timeout_at(due, freed.as_mut()).await {
                Ok(permit) => return permit.ok(),
                Err(_) => oldest.close.notify_one(),
            }
        }
        freed.await.ok()
    }

    /// Acquires a session slot. Superusers get a reserved one when all others are taken.
    pub(crate) async fn session(
        self: &Arc<Self>,
        is_superuser: bool,
    ) -> Result<SessionSlot, SqlError> {
        if let Ok(permit) = Arc::clone(&self.ordinary).try_acquire_owned() {
            return Ok(SessionSlot {
                reserved: None,
                _permit: permit,
            });
        }
        if !is_superuser {
            return Err(too_many());
        }
        let permit = match Arc::clone(&self.reserved).try_acquire_owned() {
            Ok(permit) => permit,
            Err(_) => self.take_over().await.ok_or_else(too_many)?,
        };
        Ok(SessionSlot {
            reserved: Some(Arc::clone(self)),
            _permit: permit,
        })
    }

    /// Evicts the longest-idle session in a reserved slot and takes its slot.
    async fn take_over(&self) -> Option<OwnedSemaphorePermit> {
        let idle = {
            let mut idle = self.idle.lock();
            let (since, _) = *idle.first_key_value()?.0;
            if since.elapsed() < RESERVED_IDLE_MIN {
                return None;
            }
            idle.pop_first()?.1
        };
        idle.notify_one();
        let freed = Arc::clone(&self.reserved).acquire_owned();
        let freed = tokio::time::timeout(HANDOVER_TIME_MAX, freed).await;
        freed.ok()?.ok()
    }
}

fn too_many() -> SqlError {
    SqlError::new(
        SqlState::TOO_MANY_CONNECTIONS,
        "sorry, too many clients already",
    )
}

impl StartupSlot {
    /// Completes when the connection is evicted and must close.
    pub(crate) async fn closed(&self) {
        self.connection.close.notified().await;
    }
}

impl Drop for StartupSlot {
    fn drop(&mut self) {
        let mut queue = self.admission.startup_queue.lock();
        queue.retain(|other| !Arc::ptr_eq(other, &self.connection));
    }
}

impl SessionSlot {
    /// Registers the session as idle and completes when a superuser evicts it. Never completes for an
    /// ordinary slot.
    pub(crate) async fn taken_over(&self) {
        let Some(admission) = &self.reserved else {
            return std::future::pending().await;
        };
        let end = Arc::new(Notify::new());
        let key = (
            Instant::now(),
            admission.idle_sequence.fetch_add(1, Ordering::Relaxed),
        );
        admission.idle.lock().insert(key, Arc::clone(&end));
        let _listed = IdleGuard { admission, key };
        end.notified().await;
    }

    /// Whether the slot is reserved for superusers.
    pub(crate) fn is_reserved(&self) -> bool {
        self.reserved.is_some()
    }
}

/// Removes a session from the idle list on drop.
struct IdleGuard<'a> {
    admission: &'a Admission,
    key: (Instant, u64),
}

impl Drop for IdleGuard<'_> {
    fn drop(&mut self) {
        self.admission.idle.lock().remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SESSIONS: usize = RESERVED_SESSIONS * RESERVED_DIVISOR;

    #[tokio::test(start_paused = true)]
    async fn the_last_session_slots_are_reserved_for_superusers() {
        let admission = Arc::new(Admission::new(SESSIONS, 1));
        let mut slots = Vec::new();
        for _ in 0..SESSIONS - RESERVED_SESSIONS {
            slots.push(admission.session(false).await.unwrap());
        }
        let refused = admission.session(false).await.err().unwrap();
        assert_eq!(refused.state, SqlState::TOO_MANY_CONNECTIONS);
        for _ in 0..RESERVED_SESSIONS {
            let slot = admission.session(true).await.unwrap();
            assert!(slot.is_reserved());
            slots.push(slot);
        }
        assert!(
            admission.session(true).await.is_err(),
            "none of them is idle"
        );
        slots.clear();
        assert!(!admission.session(true).await.unwrap().is_reserved());
        let few = Arc::new(Admission::new(1, 1));
        assert!(
            !few.session(false).await.unwrap().is_reserved(),
            "the only one"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_superuser_evicts_an_idle_reserved_session() {
        let admission = Arc::new(Admission::new(SESSIONS, 1));
        let mut slots = Vec::new();
        for _ in 0..SESSIONS - RESERVED_SESSIONS {
            slots.push(admission.session(true).await.unwrap());
        }
        for _ in 0..RESERVED_SESSIONS {
            let slot = admission.session(true).await.unwrap();
            tokio::spawn(async move { slot.taken_over().await });
        }
        tokio::task::yield_now().await;
        assert!(
            admission.session(true).await.is_err(),
            "idle for too short a time"
        );
        tokio::time::advance(RESERVED_IDLE_MIN).await;
        assert!(admission.session(true).await.unwrap().is_reserved());
        assert_eq!(admission.idle.lock().len(), RESERVED_SESSIONS - 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_startup_queue_closes_its_oldest_connection() {
        let admission = Arc::new(Admission::new(9, 2));
        let silent = admission.startup_slot().await.unwrap();
        let (sender, mut closed) = tokio::sync::mpsc::unbounded_channel();
        tokio::spawn(async move {
            silent.closed().await;
            sender.send(()).unwrap();
        });
        let quick = admission.startup_slot().await.unwrap();
        let next = admission.startup_slot().await.unwrap();
        closed.recv().await.unwrap();
        drop(quick);
        let last = admission.startup_slot().await.unwrap();
        assert!(closed.try_recv().is_err(), "a place was free");
        assert_eq!(admission.startup_queue.lock().len(), 2);
        drop((next, last));
        assert!(admission.startup_queue.lock().is_empty());
    }
}
