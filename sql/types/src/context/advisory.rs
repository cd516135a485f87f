//! Requests from the advisory lock functions to their session.

use crate::Oid;

/// The key of an advisory lock, as pg_locks shows it. The SQL functions take it as one int8 or as two int4
/// numbers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct AdvisoryLock {
    /// `classid`: the first of two numbers, or the upper half of one.
    pub class: u32,
    /// `objid`: the second of two numbers, or the lower half of one.
    pub object: u32,
    /// `objsubid`: 1 for one number, 2 for two, 0 for the lock of a table.
    pub key_count: u8,
}

impl AdvisoryLock {
    /// The stored part of the lock of LOCK TABLE, which outlasts a change of leader.
    pub fn of_table(table: Oid) -> Self {
        Self {
            class: 0,
            object: table.0,
            key_count: 0,
        }
    }

    /// Stands for a table or another object in the locks of writers and schema changes.
    pub fn of_object(object: Oid) -> Self {
        Self {
            class: 1,
            ..Self::of_table(object)
        }
    }

    /// The locked table, if this is the lock of a table.
    pub fn table(self) -> Option<Oid> {
        (self.key_count == 0).then_some(Oid(self.object))
    }
}

/// An advisory lock request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AdvisoryCall {
    /// Acquires a lock.
    Take {
        /// The lock.
        lock: AdvisoryLock,
        /// Shared rather than exclusive.
        shared: bool,
        /// Until the end of the transaction, not of the session.
        in_transaction: bool,
        /// Waits for a conflicting holder to release the lock.
        waits: bool,
    },
    /// Releases a session-level lock.
    Unlock {
        /// The lock.
        lock: AdvisoryLock,
        /// The mode in which it was acquired.
        shared: bool,
    },
    /// Releases all session-level locks.
    UnlockAll,
}
