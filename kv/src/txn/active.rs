//! The transactions that are open on this node.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::timestamp::Timestamp;

/// The timestamps of open transactions. Garbage collection does not pass the oldest in `TxnContext::active`.
///
/// A transaction is registered in the same critical section in which it gets its timestamp, so that the
/// safe point never overtakes one that is about to begin. A timestamp from another node's oracle is
/// registered only on arrival; until then only the MVCC retention period protects it.
#[derive(Debug, Default)]
pub struct ActiveTxns {
    /// The number of transactions registered with each timestamp.
    open: Mutex<BTreeMap<Timestamp, u32>>,
}

impl ActiveTxns {
    /// Registers the timestamp that `take` returns.
    pub fn enter(&self, take: impl FnOnce() -> Option<Timestamp>) -> Option<Timestamp> {
        let mut open = self.open.lock();
        let at = take()?;
        *open.entry(at).or_default() += 1;
        Some(at)
    }

    /// Removes one registration of `at`.
    pub fn leave(&self, at: Timestamp) {
        let mut open = self.open.lock();
        if let Some(count) = open.get_mut(&at) {
            *count -= 1;
            if *count == 0 {
                open.remove(&at);
            }
        }
    }

    /// The oldest registered timestamp.
    pub fn oldest(&self) -> Option<Timestamp> {
        self.open.lock().keys().next().copied()
    }

    /// The registered timestamps.
    pub(crate) fn timestamps(&self) -> Vec<Timestamp> {
        self.open.lock().keys().copied().collect()
    }

    /// Whether an open transaction is registered with this timestamp.
    pub fn has(&self, at: Timestamp) -> bool {
        self.open.lock().contains_key(&at)
    }

    /// Number of open transactions.
    pub fn len(&self) -> usize {
        self.open.lock().values().map(|count| *count as usize).sum()
    }

    /// Whether none is open.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}
