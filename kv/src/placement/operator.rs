//! Validates admin requests for single ranges, and plans the steps of a requested move.
//!
//! Invariant: a move or a transfer is rejected if the planner would undo it for a reason other than balance,
//! which is checked by planning on the hypothetical result. Rebalancing skips the range while it is
//! pinned ([`PlannerInput::pinned_ranges`]), and compensates with other ranges.

use std::collections::BTreeSet;

use pontoon_raft::NodeId;

use crate::cluster::{ChangeKind, NodeState, OperatorAction, RangeReport};
use crate::placement::hypothetical::{member, moved, node_store, peer, voter, without};
use crate::placement::merge;
use crate::placement::plan::{PlacementConfig, PlannerInput, PlanningState};
use crate::range::SYSTEM_RANGE;

const REASON: &str = "an operator requested it";

/// The reason to reject an admin request; `None` if it is valid.
pub fn objection(
    planner_input: &PlannerInput,
    placement_config: &PlacementConfig,
    range: &RangeReport,
    what: &OperatorAction,
) -> Option<String> {
    let plan = PlanningState::new(planner_input, placement_config);
    match *what {
        OperatorAction::Move { from, to } => move_objection(&plan, range, from, to),
        OperatorAction::Lead(node) => lead_objection(&plan, range, node),
        OperatorAction::Merge(right) => merge_objection(planner_input, range, right),
    }
}

/// Whether a move is complete: `to` has a voter and `from` has no member.
pub fn is_fulfilled(range: &RangeReport, (from, to): (NodeId, NodeId)) -> bool {
    voter(range, to).is_some() && member(range, from).is_none()
}

/// The next step of a requested move; `None` if it is complete, the learner is catching up, or the moving
/// leader has no successor yet.
pub(super) fn next(
    plan: &PlanningState<'_>,
    range: &RangeReport,
    replica_move: (NodeId, NodeId),
) -> Option<(ChangeKind, &'static str)> {
    next_step(plan, range, replica_move).map(|what| (what, REASON))
}

/// Like [`next`], without the reason; also used for moves that no administrator requested.
pub(super) fn next_step(
    plan: &PlanningState<'_>,
    range: &RangeReport,
    (from, to): (NodeId, NodeId),
) -> Option<ChangeKind> {
    let old = member(range, from)?;
    let Some(new) = member(range, to) else {
        return Some(ChangeKind::Add(to));
    };
    let mut voters = range.membership.voters();
    if voters.contains(&new) || !range.has_caught_up(new) {
        return None;
    }
    voters.remove(&old);
    if range.leader.replica == old {
        let transfer_target = plan.successor(range, &voters)?;
        return Some(ChangeKind::Lead(transfer_target));
    }
    voters.insert(new);
    Some(ChangeKind::Voters(voters))
}

fn move_objection(
    plan: &PlanningState<'_>,
    range: &RangeReport,
    from: NodeId,
    to: NodeId,
) -> Option<String> {
    let number = range.descriptor.range;
    let Some(old) = voter(range, from) else {
        return Some(not_a_voter(range, from));
    };
    if voter(range, to).is_some() {
        return Some(format!("{to} has a replica of range {number} already"));
    }
    if range.membership.voters().len() < 2 {
        return Some(format!(
            "range {number} has no other replica to lead it during the move"
        ));
    }
    if let Some(why) = ineligibility(plan, to) {
        return Some(format!("{to} cannot be given a replica: {why}"));
    }
    let before = without(range, member(range, to));
    let after = moved(&before, old, to);
    repair_objection(plan, &before, &after)
}

fn lead_objection(plan: &PlanningState<'_>, range: &RangeReport, node: NodeId) -> Option<String> {
    let number = range.descriptor.range;
    let Some(replica) = voter(range, node) else {
        return Some(not_a_voter(range, node));
    };
    if range.leader.replica == replica {
        return Some(format!("{node} leads range {number} already"));
    }
    if !plan
        .node_states
        .get(&node)
        .is_some_and(|node_state| node_state.may_lead)
    {
        let why = ineligibility(plan, node).unwrap_or_default();
        return Some(format!("{node} cannot lead: {why}"));
    }
    if !range.has_caught_up(replica) {
        return Some(format!(
            "the replica of range {number} on {node} is behind; try again in a moment"
        ));
    }
    let mut after = range.clone();
    after.leader = peer(replica, node_store(node));
    repair_objection(plan, range, &after)
}

fn merge_objection(
    planner_input: &PlannerInput,
    range: &RangeReport,
    right: u64,
) -> Option<String> {
    let number = range.descriptor.range;
    let other = planner_input.ranges.iter();
    let mut other = other.filter(|other| other.descriptor.range == right);
    let span = &range.descriptor.span;
    let other = other.find(|other| other.descriptor.span.start == span.end);
    let Some(other) = other else {
        return Some(format!(
            "range {right} does not begin where range {number} ends"
        ));
    };
    if number == SYSTEM_RANGE {
        return Some("range 1 cannot be merged".to_owned());
    }
    if planner_input.changing.contains(&right) || !other.is_membership_stable {
        return Some(format!("range {right} is being changed"));
    }
    if planner_input.manual_splits.contains(&span.end) {
        return Some(format!(
            "SPLIT AT has pinned the start of range {right}; run UNSPLIT first"
        ));
    }
    // A merged range takes the higher safe point, which would cut the longer retention short.
    let retention = |span| {
        planner_input
            .rules
            .of(span)
            .and_then(|rule| rule.retention_ms)
    };
    if retention(span) != retention(&other.descriptor.span) {
        return Some(format!(
            "ranges {number} and {right} differ in retention, so a merge would lose history"
        ));
    }
    (merge::nodes(range) != merge::nodes(other)).then(|| {
        format!(
            "the replicas of ranges {number} and {right} are on different nodes, and must be \
             colocated first"
        )
    })
}

/// The objection if the planner would itself change the range's members or leader, before or after the
/// requested change.
fn repair_objection(
    plan: &PlanningState<'_>,
    before: &RangeReport,
    after: &RangeReport,
) -> Option<String> {
    if let Some((_, why)) = plan.repair_members(before) {
        let number = before.descriptor.range;
        return Some(format!("range {number} needs another change first: {why}"));
    }
    let (_, why) = plan.repair_members(after)?;
    Some(format!("it would be undone: {why}"))
}

/// Why a node cannot receive replicas.
fn ineligibility(plan: &PlanningState<'_>, node: NodeId) -> Option<&'static str> {
    let Some(node_state) = plan.node_states.get(&node) else {
        return Some("there is no such node");
    };
    let status = node_state.status;
    match node_state.accepts_replicas {
        true => None,
        false if status.row.state != NodeState::Active => Some("it is leaving the cluster"),
        false if !status.row.roles.data => Some("it does not have the data role"),
        false if !status.alive => Some("it is unresponsive"),
        false if status.stopping => Some("it is about to stop"),
        false => Some("its disk is almost full"),
    }
}

/// The objection that `node` has no voter of the range.
fn not_a_voter(range: &RangeReport, node: NodeId) -> String {
    let number = range.descriptor.range;
    let voters: BTreeSet<_> = range.membership.voters();
    let members = range.membership.members.iter();
    let nodes = members.filter(|(replica, _)| voters.contains(replica));
    let nodes: Vec<_> = nodes
        .map(|(_, node_store)| node_store.node.to_string())
        .collect();
    format!(
        "{node} has no voting replica of range {number}; the voters are on {}",
        nodes.join(", ")
    )
}
