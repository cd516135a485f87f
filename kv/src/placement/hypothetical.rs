//! Hypothetical range states, with which the placement planner checks that it would not undo a replica move.

use pontoon_raft::{NodeAndStore, NodeId, Peer, ReplicaId};

use crate::cluster::{ChangeKind, RangeReport};
use crate::placement::plan::PlanningState;

/// The placeholder id of a hypothetical replica.
const NEW: ReplicaId = ReplicaId(u64::MAX);

/// The replica of a range on a node.
pub(super) fn member(range: &RangeReport, node: NodeId) -> Option<ReplicaId> {
    let mut members = range.membership.members.iter();
    let found = members.find(|(_, node_store)| node_store.node == node);
    found.map(|(replica, _)| *replica)
}

/// [`member`], if it votes.
pub(super) fn voter(range: &RangeReport, node: NodeId) -> Option<ReplicaId> {
    let voters = range.membership.voters();
    member(range, node).filter(|replica| voters.contains(replica))
}

/// A copy of the range without the member.
pub(super) fn without(range: &RangeReport, replica: Option<ReplicaId>) -> RangeReport {
    let mut range = range.clone();
    if let Some(replica) = replica {
        range.membership.members.remove(&replica);
        range.lags.retain(|(member, _)| *member != replica);
        for config in &mut range.membership.configs {
            config.remove(&replica);
        }
    }
    range
}

/// Returns a copy of the range with a new voter on `node`, and that voter's id. `node` must hold no replica.
pub(super) fn with_voter(range: &RangeReport, node: NodeId) -> (RangeReport, ReplicaId) {
    let mut range = range.clone();
    range.membership.members.insert(NEW, node_store(node));
    range.lags.push((NEW, Some(0)));
    for config in &mut range.membership.configs {
        config.insert(NEW);
    }
    (range, NEW)
}

/// A copy of the range with `old` replaced by a voter on `to`. If `old` led, another of the earlier members
/// leads, if there is one.
pub(super) fn moved(range: &RangeReport, old: ReplicaId, to: NodeId) -> RangeReport {
    let (after, new) = with_voter(&without(range, member(range, to)), to);
    let mut after = without(&after, Some(old));
    if after.leader.replica == old {
        let others = after.membership.members.iter();
        let mut others = others.filter(|(replica, _)| **replica != new);
        if let Some((replica, node_store)) = others.next() {
            after.leader = peer(*replica, *node_store);
        }
    }
    after
}

/// Whether the planner would keep the range's members, ignoring leadership transfers.
pub(super) fn needs_no_member_repair(plan: &PlanningState<'_>, range: RangeReport) -> bool {
    let mut range = range;
    // Up to two transfers: to an eligible node, then to a preferred one.
    for _ in 0..2 {
        match plan.repair_members(&range) {
            None => return true,
            Some((ChangeKind::Lead(to), _)) => {
                let Some(node_store) = range.membership.members.get(&to) else {
                    return false;
                };
                range.leader = peer(to, *node_store);
            }
            Some(_) => return false,
        }
    }
    plan.repair_members(&range).is_none()
}

/// A replica location on `node`, with a placeholder for the store id.
pub(super) fn node_store(node: NodeId) -> NodeAndStore {
    NodeAndStore {
        node,
        ..NodeAndStore::default()
    }
}

pub(super) fn peer(replica: ReplicaId, node_store: NodeAndStore) -> Peer {
    Peer {
        replica,
        node_store,
    }
}
