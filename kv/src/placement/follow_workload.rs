//! Follow-the-workload: moves a range's leader to the node that sends most of its requests.
//!
//! Each request costs a network round trip unless the sending node leads the range, and serving it
//! locally costs that node no more than forwarding it. Moving such a leader away would not relieve
//! the node, so rebalancing leaves it in place.
//!
//! Invariant: placement converges. A node gains leadership with two thirds of the requests, and
//! keeps it while it sends at least half.

use crate::cluster::{ChangeKind, RangeReport};
use crate::placement::hypothetical::voter;
use crate::placement::plan::PlanningState;
use crate::range::SYSTEM_RANGE;

/// The request count that a node needs to gain the leadership. Counts halve every 10 seconds, so this
/// corresponds to 35 requests per second.
const REQUESTS_TO_MOVE: u64 = 500;
/// The request count that a node needs to keep the leadership.
const REQUESTS_TO_STAY: u64 = 100;

const REASON: &str = "that node sends most of its requests";

/// Whether the leader's node sends at least half of the range's requests, and enough to keep the leader.
pub(super) fn is_led_by_top_requester(range: &RangeReport) -> bool {
    range.top_source.is_some_and(|source| {
        source.node == range.leader.node_store.node
            && source.requests >= REQUESTS_TO_STAY
            && source.requests >= source.total_requests / 2
    })
}

impl PlanningState<'_> {
    /// Transfers leadership to the range's main request source, if that node has an eligible voter.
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
        let to = voter(range, source.node)?;
        let has_no_learner = range.membership.learners().is_empty();
        let successors = self.successors(range, &self.leader_candidates(range));
        (has_no_learner && successors.contains(&to)).then_some((ChangeKind::Lead(to), REASON))
    }
}
