//! [`RangeFigures`]: metrics of a node's ranges.

use crate::cluster::RangeReport;
use crate::counter::Histogram;
use crate::db::node::Node;
use crate::placement::has_caught_up;
use crate::range::StoredBytes;
use crate::storage::Space;

/// Metrics of a node's ranges.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RangeFigures {
    /// Replicas on the node.
    pub replicas: usize,
    /// Replicas that are leaders.
    pub leaders: usize,
    /// Replicas of idle ranges, which send no Raft messages.
    pub quiescent: usize,
    /// Replicas that neither lead with a quorum nor have recent leader contact, so they take no writes.
    pub without_quorum: usize,
    /// Members, on any node, of the ranges that this node leads whose lag is large or unknown.
    pub behind: usize,
    /// Requests per second to the ranges that the node leads.
    pub requests: u64,
    /// Bytes of the ranges that the node leads, roughly.
    pub bytes: u64,
}

impl Node {
    /// Commit latencies of this node's transactions, excluding read-only ones.
    pub fn commit_times(&self) -> &Histogram {
        &self.commit_times
    }

    /// The size of the data files of all replicas on this node.
    pub fn file_bytes(&self) -> StoredBytes {
        StoredBytes {
            rows: self.engine.file_bytes(Space::Kv),
            history: self.engine.file_bytes(Space::History),
        }
    }

    /// Collects the metrics of this node's ranges.
    pub fn range_figures(&self) -> RangeFigures {
        let (replicas, led) = (self.replicas(), self.report().leads);
        let behind = |range: &RangeReport| {
            let members = range.membership.members.keys();
            members
                .filter(|member| !has_caught_up(range, **member))
                .count()
        };
        let quiescent = replicas.iter().filter(|r| r.group().is_quiescent());
        let without_quorum = replicas.iter().filter(|r| !r.group().has_leader());
        RangeFigures {
            replicas: replicas.len(),
            leaders: led.len(),
            quiescent: quiescent.count(),
            without_quorum: without_quorum.count(),
            behind: led.iter().map(behind).sum(),
            requests: led.iter().map(|range| range.requests).sum(),
            bytes: led.iter().map(|range| range.bytes).sum(),
        }
    }
}
