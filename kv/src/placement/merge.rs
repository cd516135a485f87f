//! Chooses the ranges to merge.

use std::collections::BTreeSet;

use pontoon_raft::NodeId;

use crate::cluster::RangeReport;
use crate::keys;
use crate::placement::follow_workload::serve_different_nodes;
use crate::placement::plan::{PlannerInput, PlanningState};
use crate::range::SYSTEM_RANGE;

/// Two neighbours, in the order of their keys.
pub(super) type Pair<'r> = (&'r RangeReport, &'r RangeReport);

/// Merge candidates, wherever their replicas are: small, lightly loaded neighbours whose bounds
/// have been stable, whose replication factors agree, and whose boundary is not pinned by SPLIT AT or by a
/// placement rule.
pub(super) fn pairs<'r>(
    plan: &PlanningState<'_>,
    planner_input: &'r PlannerInput,
) -> Vec<Pair<'r>> {
    let placement_config = plan.placement_config;
    let is_candidate = |range: &&RangeReport| {
        let range_id = &range.descriptor.range;
        let age = planner_input.bounds_age.get(range_id);
        *range_id != SYSTEM_RANGE
            && !planner_input.requested_moves.contains_key(range_id)
            && age.is_some_and(|age| *age >= placement_config.merge_after)
            && plan.rule_split_key(range).is_none()
    };
    let mut ranges: Vec<&RangeReport> = planner_input.ranges.iter().filter(is_candidate).collect();
    ranges.sort_by(|one, other| one.descriptor.span.start.cmp(&other.descriptor.span.start));
    let pairs = ranges.windows(2).filter_map(|pair| match pair {
        [left, right] => Some((*left, *right)),
        _ => None,
    });
    pairs
        .filter(|(left, right)| {
            let key = &right.descriptor.span.start;
            left.descriptor.span.end == *key
                && !planner_input.manual_splits.contains(key)
                && !planner_input.rules.is_boundary(key)
                && !planner_input.group_bounds.contains(key)
                && left.anchor == right.anchor
                && plan.replication_factor(left) == plan.replication_factor(right)
        })
        // The merge's outcome is recorded under the left start key, which must not be too long.
        .filter(|(left, _)| keys::is_within_limit(&left.descriptor.span.start))
        .filter(|pair| {
            bytes(pair) <= placement_config.merge_bytes && placement_config.merge_bytes > 0
        })
        // Busy ranges would be split again, or would put two nodes' load on one.
        .filter(|(left, right)| left.load() + right.load() <= placement_config.merge_load)
        .filter(|(left, right)| !serve_different_nodes(left, right))
        .collect()
}

/// The smallest candidate pair that is on the same nodes and needs no repair. A merge moves no rows.
pub(super) fn next<'r>(pairs: &[Pair<'r>], healthy: &[&RangeReport]) -> Option<Pair<'r>> {
    let healthy: BTreeSet<u64> = healthy.iter().map(|range| range.descriptor.range).collect();
    let is_stable = |range: &RangeReport| {
        healthy.contains(&range.descriptor.range) && range.membership.learners().is_empty()
    };
    let pairs = pairs.iter().copied();
    pairs
        .filter(|(left, right)| is_stable(left) && is_stable(right) && nodes(left) == nodes(right))
        .min_by_key(bytes)
}

/// How many bytes two ranges have together.
pub(super) fn bytes((left, right): &Pair<'_>) -> u64 {
    left.bytes.saturating_add(right.bytes)
}

/// The nodes of a range's members.
pub(super) fn nodes(range: &RangeReport) -> BTreeSet<NodeId> {
    let members = range.membership.members.values();
    members.map(|node_store| node_store.node).collect()
}
