//! Moves the replicas of small neighbouring ranges onto the same nodes, so that the ranges can be merged
//! ([`super::merge`]).
//!
//! One replica moves at a time, by the same steps as a move that an administrator requests, and only when
//! there is no other work. The pass is stateless: each round picks the pair that differs in the fewest nodes,
//! then the smallest. Each step reduces that difference and rebalancing skips the pair, so it stays
//! chosen unless another pair gets closer.
//!
//! Invariant: a move does not change whether a pair can be colocated. All nodes of both ranges
//! accept replicas, so any may replace any other.

use std::collections::BTreeSet;

use pontoon_raft::{NodeId, ReplicaId};

use crate::cluster::{ChangeKind, RangeReport};
use crate::placement::hypothetical::{member, moved, needs_no_member_repair, without};
use crate::placement::merge::{Pair, bytes, nodes};
use crate::placement::operator;
use crate::placement::plan::{PlannerInput, PlanningState, common_tiers};

const REASON: &str = "two small ranges are colocated for a merge";

/// The colocation of a range with its neighbour.
pub(super) struct Colocation {
    /// The range that moves.
    range: u64,
    /// Its neighbour.
    other: u64,
    /// The next replica move: source and target.
    replica_move: (NodeId, NodeId),
}

impl Colocation {
    /// Whether `range` is one of the pair, which rebalancing skips.
    pub(super) fn involves(&self, range: &RangeReport) -> bool {
        [self.range, self.other].contains(&range.descriptor.range)
    }

    /// Whether `range` is the moving range and already has a learner.
    pub(super) fn is_in_progress(&self, range: &RangeReport) -> bool {
        self.range == range.descriptor.range && !range.membership.learners().is_empty()
    }

    /// The next step for the moving range.
    pub(super) fn step(
        &self,
        plan: &PlanningState<'_>,
        range: &RangeReport,
    ) -> Option<(ChangeKind, &'static str)> {
        operator::next_step(plan, range, self.replica_move).map(|what| (what, REASON))
    }

    /// The moving range, if both ranges are in `healthy`, the ranges that need no repair.
    pub(super) fn ready<'r>(&self, healthy: &[&'r RangeReport]) -> Option<&'r RangeReport> {
        let find = |range_id| {
            healthy
                .iter()
                .find(|range| range.descriptor.range == range_id)
        };
        find(self.other)?;
        find(self.range).copied()
    }
}

/// The pair that is closest to being colocated, among those that can be. Skips ranges whose size is unknown,
/// which is reported as 0.
pub(super) fn next(
    plan: &PlanningState<'_>,
    planner_input: &PlannerInput,
    pairs: &[Pair<'_>],
) -> Option<Colocation> {
    let mut apart: Vec<_> = pairs
        .iter()
        .filter(|(left, right)| left.bytes > 0 && right.bytes > 0)
        .map(|pair| (distance(pair), bytes(pair), pair))
        .filter(|(distance, ..)| *distance > 0)
        .collect();
    apart.sort_by_key(|(distance, bytes, (left, _))| (*distance, *bytes, left.descriptor.range));
    let mut found = apart
        .into_iter()
        .filter_map(|(.., pair)| colocation_step(plan, planner_input, *pair));
    found.next()
}

/// How many nodes hold a replica of only one of the two ranges.
fn distance((left, right): &Pair<'_>) -> usize {
    nodes(left).symmetric_difference(&nodes(right)).count()
}

/// The range of the pair that moves, and its next replica move; `None` if the pair cannot be colocated.
fn colocation_step(
    plan: &PlanningState<'_>,
    planner_input: &PlannerInput,
    (left, right): Pair<'_>,
) -> Option<Colocation> {
    let range_ids = [left, right].map(|range| range.descriptor.range);
    let all: BTreeSet<NodeId> = nodes(left).union(&nodes(right)).copied().collect();
    let accepts_replicas = |node: &NodeId| {
        plan.node_states
            .get(node)
            .is_some_and(|node_state| node_state.accepts_replicas)
    };
    let same_voter_count = voter_count(left) == voter_count(right);
    if !same_voter_count
        || !all.iter().all(accepts_replicas)
        || range_ids
            .iter()
            .any(|id| planner_input.pinned_ranges.contains(id))
    {
        return None;
    }
    let (moving, other) = direction(plan, (left, right))?;
    let replica_move = next_move(plan, moving, other)?;
    let is_settled = |range: &RangeReport| {
        range.is_membership_stable && !planner_input.changing.contains(&range.descriptor.range)
    };
    // The result of a change in progress is not known yet; a later round checks it.
    (!is_settled(moving) || !is_settled(other) || is_stable(plan, (moving, other), replica_move))
        .then_some(Colocation {
            range: moving.descriptor.range,
            other: other.descriptor.range,
            replica_move,
        })
}

/// How many voters a range has, or is about to have.
pub(super) fn voter_count(range: &RangeReport) -> usize {
    range.membership.configs.last().map_or(0, BTreeSet::len)
}

/// Orders the pair with the moving range first: the one that has started to move, else the one with
/// less locality diversity, so that the merged range keeps the better placement, else the smaller
/// one.
fn direction<'r>(plan: &PlanningState<'_>, (left, right): Pair<'r>) -> Option<Pair<'r>> {
    let key = |range: &RangeReport| {
        let (tiers, range_id) = (shared_tiers(plan, range), range.descriptor.range);
        (usize::MAX - tiers, range.bytes, range_id)
    };
    let is_moving_to = |range: &RangeReport, other: &RangeReport| {
        let learners = range.membership.learners();
        let node = |learner| range.membership.members.get(learner);
        let mut learner_stores = learners.iter().filter_map(node);
        learners.len() == 1
            && learner_stores.all(|node_store| nodes(other).contains(&node_store.node))
    };
    let has_no_learner = |range: &RangeReport| range.membership.learners().is_empty();
    match (has_no_learner(left), has_no_learner(right)) {
        (true, true) if key(left) <= key(right) => Some((left, right)),
        (true, true) => Some((right, left)),
        (false, true) => is_moving_to(left, right).then_some((left, right)),
        (true, false) => is_moving_to(right, left).then_some((right, left)),
        (false, false) => None,
    }
}

/// The number of leading locality tiers (such as region and zone) that two voters share, summed over all pairs
/// of voters. A higher sum means less diversity.
fn shared_tiers(plan: &PlanningState<'_>, range: &RangeReport) -> usize {
    let voters: Vec<ReplicaId> = range.membership.voters().into_iter().collect();
    let node_states: Vec<_> = voters
        .iter()
        .filter_map(|id| plan.node_state(range, *id))
        .collect();
    let pairs = node_states.iter().enumerate().flat_map(|(n, one)| {
        let others = node_states.iter().skip(n + 1);
        others.map(move |other| common_tiers(one.status, other.status))
    });
    pairs.sum()
}

/// The next replica move. The source is the node with the most replicas; the target is the node of
/// an existing learner, else one that matches the leader preference, else the one with the fewest
/// replicas.
fn next_move(
    plan: &PlanningState<'_>,
    moving: &RangeReport,
    other: &RangeReport,
) -> Option<(NodeId, NodeId)> {
    let (moving_nodes, other_nodes) = (nodes(moving), nodes(other));
    let count = |node: &NodeId| {
        plan.node_states
            .get(node)
            .map_or(0, |node_state| node_state.replicas)
    };
    let rule = plan.rule(moving);
    let prefers = |node: &NodeId| {
        let node_state = plan.node_states.get(node);
        node_state
            .is_some_and(|node_state| rule.is_none_or(|rule| rule.prefers(&node_state.status.row)))
    };
    let from = moving_nodes.difference(&other_nodes).copied();
    let from = from.max_by_key(|node| (count(node), *node))?;
    let learners = moving.membership.learners();
    let learner_stores = learners
        .iter()
        .filter_map(|id| moving.membership.members.get(id));
    let to = learner_stores
        .map(|node_store| node_store.node)
        .next()
        .or_else(|| {
            let to = other_nodes.difference(&moving_nodes).copied();
            to.min_by_key(|node| (!prefers(node), count(node), *node))
        })?;
    Some((from, to))
}

/// Whether both ranges need no repair, before and after the move.
fn is_stable(
    plan: &PlanningState<'_>,
    (moving, other): Pair<'_>,
    (from, to): (NodeId, NodeId),
) -> bool {
    let before = without(moving, member(moving, to));
    let Some(old) = member(&before, from) else {
        return false;
    };
    let after = moved(&before, old, to);
    needs_no_member_repair(plan, before)
        && needs_no_member_repair(plan, after)
        && needs_no_member_repair(plan, other.clone())
}
