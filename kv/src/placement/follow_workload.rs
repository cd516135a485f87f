//! Follow-the-workload: moves a range's leader to the node that sends most of its requests, and first a replica
//! if that node has none.
//!
//! Each request costs a network round trip unless the sending node leads the range, and serving it
//! locally costs that node no more than forwarding it. Moving such a leader away would not relieve
//! the node, so rebalancing leaves it in place.
//!
//! Invariant: placement converges. A node gains leadership with two thirds of the requests, and
//! keeps it and its replica while it sends at least half. It gets no more replicas this way than the
//! average node holds, so other ranges can always even out the counts.

use pontoon_raft::NodeId;

use crate::cluster::{ChangeKind, RangeReport};
use crate::placement::hypothetical::voter;
use crate::placement::load::can_move_replicas;
use crate::placement::plan::PlanningState;
use crate::range::SYSTEM_RANGE;

/// The request count that a node needs to gain the leadership. Counts halve every 10 seconds, so this
/// corresponds to 35 requests per second.
const REQUESTS_TO_MOVE: u64 = 500;
/// The request count that a node needs to keep the leadership.
const REQUESTS_TO_STAY: u64 = 100;
/// The request count that a node needs to gain a replica: 70 requests per second.
const REQUESTS_TO_COPY: u64 = 1_000;
/// A large range needs one request for this many of its bytes.
const COPIED_BYTES_PER_REQUEST: u64 = 64 << 10;

/// A request count that moves any range.
pub(super) const DECISIVE_REQUESTS: u64 = 1 << 32;

const REASON_ANCHOR: &str = "that node leads the range with which it commits";
const REASON: &str = "that node sends most of its requests";

/// The node that sends at least half of the range's requests, and enough to keep the leader.
pub(super) fn top_requester(range: &RangeReport) -> Option<NodeId> {
    let source = range.top_source?;
    (source.requests >= REQUESTS_TO_STAY && source.requests >= source.total_requests / 2)
        .then_some(source.node)
}

/// Whether the leader is on the node of [`top_requester`].
pub(super) fn is_led_by_top_requester(range: &RangeReport) -> bool {
    top_requester(range) == Some(range.leader.node_store.node)
}

/// Whether both ranges are in use, and a merge would take the leader of one away from its clients.
pub(super) fn serve_different_nodes(one: &RangeReport, other: &RangeReport) -> bool {
    let is_used = |range: &RangeReport| {
        (range.top_source).is_some_and(|source| source.total_requests >= REQUESTS_TO_STAY)
    };
    is_used(one) && is_used(other) && top_requester(one) != top_requester(other)
}

impl PlanningState<'_> {
    /// Transfers leadership to the range's main request source, or adds a replica there.
    pub(super) fn follow_workload(
        &self,
        range: &RangeReport,
    ) -> Option<(ChangeKind, &'static str)> {
        let source = range.top_source?;
        let dominates =
            source.requests >= REQUESTS_TO_MOVE && source.requests / 2 >= source.total_requests / 3;
        if !dominates || range.descriptor.range == SYSTEM_RANGE {
            return None;
        }
        let reason = range.anchor.map_or(REASON, |_| REASON_ANCHOR);
        let Some(to) = voter(range, source.node) else {
            let requests_min = REQUESTS_TO_COPY.max(range.bytes / COPIED_BYTES_PER_REQUEST);
            let is_copied = source.requests >= requests_min && self.can_follow(range, source.node);
            return is_copied.then_some((ChangeKind::Add(source.node), reason));
        };
        let has_no_learner = range.membership.learners().is_empty();
        let successors = self.successors(range, &self.preferred_voters(range));
        (has_no_learner && successors.contains(&to)).then_some((ChangeKind::Lead(to), reason))
    }

    /// Whether `node` can take a replica that would stay and lead.
    fn can_follow(&self, range: &RangeReport, node: NodeId) -> bool {
        let Some((_, target)) = self.candidates(range).find(|(id, _)| **id == node) else {
            return false;
        };
        can_move_replicas(range)
            && target.may_lead
            && target.is_responsive
            && target.requested_replicas * self.receivers().count() < self.voter_count
            && (self.rule(range)).is_none_or(|rule| rule.prefers(&target.status.row))
            && self.displaced_node(range, node).is_some()
    }
}
