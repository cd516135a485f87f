//! The replica moves in progress, as the balance of replica counts sees them.
//!
//! Invariant: the balance does not overshoot, however long moves take. It starts one only if the source has two replicas
//! more than the target after every outcome of the others. An overshoot costs two more moves, which slow the rest.

use pontoon_raft::NodeId;

use crate::cluster::RangeReport;
use crate::placement::plan::{PlannedNode, PlanningState};

/// The balance adds no replica on a node that receives this many bytes for each round of a plan. No range counts more.
const INCOMING_BYTES_MAX: u64 = 64 << 20;

/// What the moves in progress mean for a node.
#[derive(Clone, Copy, Default)]
pub(super) struct NodeMoves {
    /// Its replicas that may be replaced. That is decided when a new one has caught up.
    may_leave: usize,
    /// The size of the replicas that it receives.
    incoming_bytes: u64,
}

impl PlanningState<'_> {
    /// Counts the move that a range's report shows, if any.
    pub(super) fn count_reported_move(&mut self, range: &RangeReport) {
        // A range at rest has an odd number of members.
        if !range.membership.members.len().is_multiple_of(2) {
            return;
        }
        let learners = range.membership.learners();
        for (replica, member) in &range.membership.members {
            self.count_member(range, member.node, learners.contains(replica));
        }
    }

    /// Counts a move to `target` that no report shows.
    pub(super) fn count_new_move(&mut self, range: &RangeReport, target: NodeId) {
        self.count_member(range, target, true);
        for member in range.membership.members.values() {
            self.count_member(range, member.node, false);
        }
    }

    fn count_member(&mut self, range: &RangeReport, node: NodeId, is_new: bool) {
        match self.node_states.get_mut(&node) {
            Some(state) if is_new => {
                state.moves.incoming_bytes += range.bytes.min(INCOMING_BYTES_MAX)
            }
            Some(state) => state.moves.may_leave += 1,
            None => {}
        }
    }

    /// Whether the balance may move a replica between two nodes now.
    pub(super) fn may_even_out(&self, from: &PlannedNode<'_>, to: &PlannedNode<'_>) -> bool {
        to.replicas + self.unreported_ranges + 2 + from.moves.may_leave <= from.replicas
            && self.has_room_for_move(to)
    }

    /// Whether a node receives little enough for another replica.
    pub(super) fn has_room_for_move(&self, to: &PlannedNode<'_>) -> bool {
        to.moves.incoming_bytes < INCOMING_BYTES_MAX * u64::from(self.rounds)
    }
}
