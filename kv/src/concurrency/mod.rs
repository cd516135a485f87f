//! Concurrency control on the leader of a range.
//!
//! * [`Latches`] belong to a request and last from its evaluation until its entry is applied. Correctness
//!   depends on them: a commit is evaluated against applied state, and a reader waits for a commit whose
//!   timestamp may be below its own.
//! * [`LockTable`] holds row locks, which last until their transaction ends. They are an optimization that
//!   makes writers queue instead of abort; a leader change can lose them.
//!
//! Both are in memory and independent of MVCC, the timestamp oracle and replication. [`Waits`] is per node:
//! it tracks the locks that the node's transactions are waiting for.
//!
//! * `compressed`: compact storage for the locks of requests of at least `RUN_MIN` rows.
//! * `LockWait`: the policy on a lock conflict. `LockTicket`: a position in a row's wait queue.
//! * `MovedLocks`: locks in transfer to a new leader, or to the new range of a split.
//! * `Owner`: the owner of a row lock. `WaitsFor`: the row or the lock holders for which a session waits.
//! * `WaitGuard`: keeps a wait registered in `Waits` until it is dropped.

mod compressed;
mod latches;
mod locks;
mod waits;

pub(crate) use compressed::RUN_MIN;
pub use latches::{LatchGuard, LatchRequest, Latches, ReadSpan};
pub(crate) use locks::deadlock;
pub use locks::{
    LockInfo, LockOutcome, LockTable, LockTicket, LockWait, MovedLocks, Owner, blocking_sessions,
};
pub use pontoon_kv_api::{LockMode, LockStrength};
pub use waits::{WaitGuard, Waits, WaitsFor};

#[cfg(test)]
mod tests;
