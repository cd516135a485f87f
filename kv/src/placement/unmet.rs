//! Checks whether a placement rule is satisfied, and explains violations.

use pontoon_raft::NodeId;

use crate::cluster::{Constraint, NodeStatus, Overview, RangeReport, Rule};
use crate::keys::Span;
use crate::placement::PlacementConfig;

/// Explains how the ranges that overlap `span` violate a rule; `None` if they satisfy it.
pub fn unmet(rule: &Rule, span: &Span, overview: &Overview) -> Option<String> {
    let overlaps = |range: &&RangeReport| range.descriptor.span.intersection(span).is_some();
    let ranges = overview.ranges.iter().filter(overlaps);
    let mut unreported = vec![span.clone()];
    let mut violation = None;
    for range in ranges {
        let range_span = &range.descriptor.span;
        unreported = unreported
            .iter()
            .flat_map(|part| part.without(range_span))
            .collect();
        violation = violation.or_else(|| first_violation(rule, range, &overview.view.nodes));
    }
    if !unreported.is_empty() {
        return Some("no leader reports some of its keys".to_owned());
    }
    let violation = violation?;
    Some(match unsatisfiable_reason(rule, &overview.view.nodes) {
        Some(reason) => format!("{violation}; {reason}"),
        None => violation,
    })
}

/// A range's first violation of the rule.
fn first_violation(rule: &Rule, range: &RangeReport, nodes: &[NodeStatus]) -> Option<String> {
    let number = range.descriptor.range;
    let row = |node: NodeId| {
        let mut rows = nodes.iter().map(|status| &status.row);
        rows.find(|row| row.node_store.node == node)
    };
    let voters = range.membership.voters();
    let members = range.membership.members.values();
    let mut misplaced =
        members.filter(|node_store| row(node_store.node).is_none_or(|r| !rule.admits(r)));
    if let (Some(node_store), Some(constraint)) = (misplaced.next(), &rule.constraint) {
        let node = node_store.node;
        return Some(format!(
            "range {number} has a replica on {node}, which is not {constraint}"
        ));
    }
    let wanted = rule.replicas.map_or(voters.len(), usize::from);
    if voters.len() != wanted {
        let actual = voters.len();
        return Some(format!(
            "range {number} has {actual} replicas that vote, not {wanted}"
        ));
    }
    let leader = range.leader.node_store.node;
    match (&rule.leaders, row(leader)) {
        (Some(leaders), Some(row)) if !leaders.holds(row) => Some(format!(
            "range {number} is led by {leader}, which is not {leaders}"
        )),
        _ => None,
    }
}

/// Why a rule cannot be satisfied by the nodes there are now; `None` when it can.
pub fn unsatisfiable_reason(rule: &Rule, nodes: &[NodeStatus]) -> Option<String> {
    let (eligible, preferred) = rule.count_eligible(nodes);
    let default_replicas = match rule.constraint {
        Some(_) => PlacementConfig::default().replicas,
        // Without a constraint, a small cluster does not violate the rule.
        None => 1,
    };
    let describe = |locality: &Option<Constraint>| {
        locality
            .as_ref()
            .map_or_else(String::new, |constraint| format!(" of {constraint}"))
    };
    let locality = describe(&rule.constraint);
    let wanted = rule.replicas.map_or(default_replicas, usize::from);
    if eligible < wanted {
        return Some(format!(
            "there are live nodes{locality} for {eligible} of {wanted} replicas"
        ));
    }
    let leaders = describe(&rule.leaders);
    (preferred == 0).then(|| format!("there is no live node{leaders} that could lead it"))
}
