//! [`TxnHeartbeats`]: transaction heartbeats, used to detect abandoned transactions.
//!
//! This affects liveness only: rolling back a live transaction loses its work but is safe. The state is in
//! the leader's memory and is not passed to the next leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use pontoon_raft::NodeId;

use crate::timestamp::Timestamp;

/// A transaction counts as abandoned after this long without a heartbeat.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(3);
/// The heartbeat interval.
pub(crate) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
const _: () = assert!(HEARTBEAT_INTERVAL.as_millis() * 2 < TIMEOUT.as_millis());

/// Number of tracked transactions at which long-expired ones are evicted.
const EVICTION_THRESHOLD: usize = 4_096;

/// The last heartbeat of each transaction, by `primary` (the written key that holds its record) and start
/// timestamp.
#[derive(Debug, Default)]
pub(crate) struct TxnHeartbeats {
    last: Mutex<BTreeMap<(Bytes, Timestamp), Duration>>,
    /// The ascending start timestamps of the transactions that each node has last given up.
    abandoned: Mutex<BTreeMap<NodeId, Arc<[Timestamp]>>>,
}

impl TxnHeartbeats {
    /// Records a heartbeat at `now`.
    pub(crate) fn note(&self, primary: &Bytes, start: Timestamp, now: Duration) {
        self.last.lock().insert((primary.clone(), start), now);
    }

    /// Whether the heartbeat has expired. The first check of an unknown transaction starts its timeout.
    pub(crate) fn is_expired(&self, primary: &Bytes, start: Timestamp, now: Duration) -> bool {
        let lists = |txns: &Arc<[Timestamp]>| txns.binary_search(&start).is_ok();
        if self.abandoned.lock().values().any(lists) {
            return true;
        }
        let mut last = self.last.lock();
        if last.len() >= EVICTION_THRESHOLD {
            last.retain(|_, at| now.saturating_sub(*at) < TIMEOUT * 4);
        }
        let at = *last.entry((primary.clone(), start)).or_insert(now);
        now.saturating_sub(at) >= TIMEOUT
    }

    /// Expires the transactions that `node` has given up, by ascending start timestamp.
    pub(crate) fn expire(&self, node: NodeId, txns: Arc<[Timestamp]>) {
        self.abandoned.lock().insert(node, txns);
    }

    /// Stops tracking a decided transaction.
    pub(crate) fn forget(&self, primary: &Bytes, start: Timestamp) {
        self.last.lock().remove(&(primary.clone(), start));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_expires_without_heartbeats() {
        let (heartbeats, key) = (TxnHeartbeats::default(), Bytes::from_static(b"k"));
        let (start, second) = (Timestamp(7), Duration::from_secs(1));
        assert!(!heartbeats.is_expired(&key, start, second));
        assert!(!heartbeats.is_expired(&key, start, second * 3));
        assert!(heartbeats.is_expired(&key, start, second * 4));
        heartbeats.note(&key, start, second * 4);
        assert!(!heartbeats.is_expired(&key, start, second * 5));
        heartbeats.forget(&key, start);
        assert!(!heartbeats.is_expired(&key, start, second * 50));
    }
}
