//! The locks of a transaction and of its session: rows, objects and advisory locks, and the waits for them.
//!
//! * `lock_strengths`: takes back the upgrades of row locks at a rollback to a savepoint.
//! * `remote_locks`: releases row locks on other nodes before a rollback or a commit answers.
//! * `announcement`: locks that show an uncommitted value to the writers of conflicting ones.
//! * `prefetch`: reads and locks the rows of the next statements in one request.

pub(crate) mod absent;
pub(crate) mod announcement;
pub(crate) mod deadlock;
pub(crate) mod lock;
pub(crate) mod lock_strengths;
pub(crate) mod long_wait;
pub(crate) mod node_lease;
pub(crate) mod object_locks;
pub(crate) mod prefetch;
pub(crate) mod remote_locks;
pub(crate) mod session_lock;
