//! [`RequestStats`]: per-range request statistics of a transaction.
//!
//! Collection is off by default; a read then pays only for checking a flag.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use pontoon_raft::NodeId;

/// Maximum number of tracked ranges; requests to further ones are not counted.
const RANGES_MAX: usize = 4_096;

/// Statistics of a transaction's requests to one range.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RequestStats {
    /// The range.
    pub range: u64,
    /// The presumed leader at the time of the response; this node for a follower read.
    pub leader: Option<NodeId>,
    /// Number of requests.
    pub requests: u64,
    /// Rows that came from another node.
    pub rows_received: u64,
    /// Bytes of their keys and values.
    pub bytes_received: u64,
}

/// Collects a transaction's request statistics while enabled.
#[derive(Debug, Default)]
pub(crate) struct RequestCounters {
    is_enabled: AtomicBool,
    /// By range id and presumed leader.
    ranges: Mutex<BTreeMap<(u64, Option<NodeId>), RequestStats>>,
}

impl RequestCounters {
    /// Whether collection is enabled.
    pub(crate) fn is_enabled(&self) -> bool {
        self.is_enabled.load(Ordering::Relaxed)
    }

    /// Resets the statistics and enables collection.
    pub(crate) fn begin(&self) {
        self.ranges.lock().clear();
        self.is_enabled.store(true, Ordering::Relaxed);
    }

    /// Disables collection and returns the statistics, by range id.
    pub(crate) fn take(&self) -> Vec<RequestStats> {
        self.is_enabled.store(false, Ordering::Relaxed);
        let ranges = std::mem::take(&mut *self.ranges.lock());
        ranges.into_values().collect()
    }

    /// Notes a request, with the rows that came from another node.
    pub(crate) fn note<'a>(
        &self,
        range: u64,
        leader: Option<NodeId>,
        received: impl IntoIterator<Item = (&'a [u8], &'a Bytes)>,
    ) {
        let mut ranges = self.ranges.lock();
        let known = ranges.contains_key(&(range, leader));
        if !known && ranges.len() >= RANGES_MAX {
            return;
        }
        let stats = ranges.entry((range, leader)).or_insert(RequestStats {
            range,
            leader,
            ..RequestStats::default()
        });
        stats.requests += 1;
        for (key, value) in received {
            stats.rows_received += 1;
            stats.bytes_received += (key.len() + value.len()) as u64;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_counted_by_range_and_leader() {
        let counters = RequestCounters::default();
        assert!(!counters.is_enabled());
        counters.begin();
        assert!(counters.is_enabled());
        let value = Bytes::from_static(b"value");
        counters.note(2, Some(NodeId(3)), [(&b"key"[..], &value)]);
        counters.note(2, Some(NodeId(3)), []);
        counters.note(1, None, []);
        let one = RequestStats {
            range: 1,
            requests: 1,
            ..RequestStats::default()
        };
        let two = RequestStats {
            range: 2,
            leader: Some(NodeId(3)),
            requests: 2,
            rows_received: 1,
            bytes_received: 8,
        };
        assert_eq!(counters.take(), [one, two]);
        assert!(!counters.is_enabled());
        assert_eq!(counters.take(), []);
    }
}
