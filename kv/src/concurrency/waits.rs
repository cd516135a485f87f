//! [`Waits`]: the local or remote locks that a node's sessions are waiting for.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::Mutex;

use super::Owner;
use crate::timestamp::Timestamp;

/// Identifies a session as `(session id, ZERO)`, or a transaction without one as `(0, start timestamp)`. A
/// session may hold locks through several transactions but waits in one at a time.
type WaiterId = (i32, Timestamp);

fn waiter(owner: &Owner) -> WaiterId {
    match owner.session {
        0 => (0, owner.txn),
        session => (session, Timestamp::ZERO),
    }
}

impl Owner {
    /// Whether both owners are the same session or, without a session, the same transaction. Neither then
    /// proceeds while the other waits.
    pub fn is_same_waiter(&self, other: &Self) -> bool {
        self.node == other.node && waiter(self) == waiter(other)
    }
}

/// The target of a wait.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum WaitsFor {
    /// The lock of a row.
    Row(Bytes),
    /// The holders of a session lock (an advisory lock). They are recorded in a stored row, and the leader's
    /// lock table may not know them, so the wait lists them.
    Holders(Vec<Owner>),
}

/// The current lock waits of a node.
#[derive(Debug, Default)]
pub struct Waits {
    waiting: Mutex<BTreeMap<WaiterId, (Owner, WaitsFor)>>,
}

/// Keeps a wait registered until dropped.
#[derive(Debug)]
pub struct WaitGuard<'a> {
    waits: &'a Waits,
    waiter: WaiterId,
}

impl Waits {
    /// Registers a wait for a row lock.
    pub fn begin(&self, owner: Owner, key: Bytes) -> WaitGuard<'_> {
        self.begin_for(owner, WaitsFor::Row(key))
    }

    /// Registers a wait for the holders of a session lock.
    pub fn begin_for_holders(&self, owner: Owner, holders: Vec<Owner>) -> WaitGuard<'_> {
        self.begin_for(owner, WaitsFor::Holders(holders))
    }

    fn begin_for(&self, owner: Owner, what: WaitsFor) -> WaitGuard<'_> {
        let waiter = waiter(&owner);
        self.waiting.lock().insert(waiter, (owner, what));
        WaitGuard {
            waits: self,
            waiter,
        }
    }

    /// The waiting transaction of `owner`'s session, and the target of its wait.
    pub fn of(&self, owner: &Owner) -> Option<(Owner, WaitsFor)> {
        self.waiting.lock().get(&waiter(owner)).cloned()
    }
}

impl Drop for WaitGuard<'_> {
    fn drop(&mut self) {
        self.waits.waiting.lock().remove(&self.waiter);
    }
}
