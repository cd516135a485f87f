//! [`LoadHistory`]: carries a range's load statistics across leader changes.

use std::collections::BTreeMap;
use std::time::Duration;

use pontoon_raft::NodeId;

use crate::cluster::RangeReport;
use crate::range::RequestSource;

/// The time that a new leader needs to measure its range's load.
const MEASURED_AFTER: Duration = Duration::from_secs(8);
/// A new leader's main request source (the node that sends it the most requests) is trusted after this many
/// requests.
const SOURCE_REQUESTS_MIN: u64 = 300;
/// After a node has led for this long, its main request source replaces that of the previous leader, even with
/// fewer than `SOURCE_REQUESTS_MIN` requests. A range that is not reported for this long is forgotten.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(60);

/// The last complete measurement of each range's request rate and main request source. Without it,
/// a node that has just gained leaderships would look idle and be given too many, and a leader that
/// was moved to its request source would be moved away again.
#[derive(Debug, Default)]
pub(super) struct LoadHistory(BTreeMap<u64, LoadSample>);

#[derive(Debug)]
struct LoadSample {
    leader: NodeId,
    /// When `leader` was first seen to lead the range.
    since: Duration,
    /// When the range was last reported.
    reported: Duration,
    /// Requests per second.
    requests: u64,
    cost: u64,
    anchor: Option<u64>,
    top_source: Option<RequestSource>,
}

impl LoadHistory {
    /// Fills in the previous load, as a lower bound, for ranges whose leader is new. They are in the order of
    /// their ids.
    pub(super) fn carry_over(&mut self, ranges: &mut [RangeReport], now: Duration) {
        // Between two leaders, no node reports a range.
        self.0
            .retain(|_, sample| now < sample.reported + FORGOTTEN_AFTER);
        for range in ranges {
            let leader = range.leader.node_store.node;
            let sample = self.0.entry(range.descriptor.range).or_insert(LoadSample {
                leader,
                since: now,
                reported: now,
                requests: 0,
                cost: 0,
                anchor: None,
                top_source: None,
            });
            sample.reported = now;
            if sample.leader != leader {
                (sample.leader, sample.since) = (leader, now);
            }
            let leader_age = now.saturating_sub(sample.since);
            if leader_age < MEASURED_AFTER {
                range.requests = range.requests.max(sample.requests);
                range.cost = range.cost.max(sample.cost);
                range.anchor = range.anchor.or(sample.anchor);
            } else {
                (sample.requests, sample.cost) = (range.requests, range.cost);
                sample.anchor = range.anchor;
            }
            let total_requests = range.top_source.map_or(0, |source| source.total_requests);
            if total_requests < SOURCE_REQUESTS_MIN && leader_age < FORGOTTEN_AFTER {
                range.top_source = sample.top_source.or(range.top_source);
            } else {
                sample.top_source = range.top_source;
            }
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use bytes::Bytes;
    use pontoon_raft::{Membership, NodeAndStore, Peer, ReplicaId};

    use super::*;
    use crate::keys::Span;
    use crate::range::Descriptor;

    pub(crate) fn report(leader: u64, requests: u64) -> RangeReport {
        RangeReport {
            descriptor: Descriptor {
                frozen: None,
                range: 7,
                generation: 1,
                span: Span {
                    start: Bytes::new(),
                    end: Bytes::new(),
                },
            },
            membership: Membership::default(),
            is_membership_stable: true,
            leader: Peer {
                replica: ReplicaId(leader),
                node_store: NodeAndStore {
                    node: NodeId(leader),
                    ..NodeAndStore::default()
                },
            },
            lags: Vec::new(),
            bytes: 0,
            requests,
            top_source: Some(RequestSource {
                node: NodeId(leader),
                requests,
                total_requests: requests,
            }),
            term: 1,
            cost: 0,
            anchor: None,
        }
    }

    #[test]
    fn a_new_leader_inherits_the_load_until_it_has_measured_it() {
        let mut history = LoadHistory::default();
        let mut seen = |seconds, leader, requests| {
            let mut ranges = [report(leader, requests)];
            history.carry_over(&mut ranges, Duration::from_secs(seconds));
            (ranges[0].requests, ranges[0].top_source.unwrap().node.0)
        };
        assert_eq!(seen(7, 1, 3_000), (3_000, 1));
        assert_eq!(seen(15, 1, 4_000), (4_000, 1));
        assert_eq!(seen(16, 2, 0), (4_000, 1));
        let unmeasured = "the range was not measured in between";
        assert_eq!(seen(17, 3, 100), (4_000, 1), "{unmeasured}");
        assert_eq!(seen(18, 3, 5_000), (5_000, 3));
        assert_eq!(seen(25, 3, 900), (900, 3));
        assert_eq!(seen(26, 1, 0), (900, 3));
        assert_eq!(seen(85, 1, 10), (10, 3), "it may be a pause");
        assert_eq!(seen(86, 1, 10), (10, 1));
    }

    #[test]
    fn the_load_outlasts_a_round_without_a_leader() {
        let mut history = LoadHistory::default();
        let mut requests_at = |seconds, mut ranges: Vec<RangeReport>| {
            history.carry_over(&mut ranges, Duration::from_secs(seconds));
            ranges.first().map(|range| range.requests)
        };
        for seconds in [0, 10] {
            requests_at(seconds, vec![report(1, 900)]);
        }
        requests_at(11, Vec::new());
        assert_eq!(requests_at(12, vec![report(2, 0)]), Some(900));
        assert_eq!(requests_at(80, vec![report(1, 0)]), Some(0));
    }
}
