//! Load-based rebalancing of leaders and replicas.
//!
//! A node's load is the [cost](RangeReport::load) of the ranges that it leads. Leadership moves to a member on a
//! much less loaded node. If there is none, a replica moves to such a node first, and leadership
//! follows once it is a voter. A replica is moved only if leadership would follow.
//!
//! Invariant: replica counts end as even as they were, and leader counts within [`LEADER_IMBALANCE_MAX`]. If
//! a move would unbalance them, a less loaded range moves the other way. So rebalancing converges: each step
//! removes a fraction of the load difference, and [`super::balance`] undoes none. A preparatory move, which
//! only lowers a node's replica count, changes no load; it starts only when nothing else is moving, so the
//! room that it makes goes to a move that does.
//!
//! Measurements are noisy, so only large differences count, and copying a replica has a higher
//! threshold than transferring leadership.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use pontoon_raft::{NodeId, ReplicaId};

use crate::cluster::{ChangeKind, RangeReport};
use crate::placement::balance::LEADER_IMBALANCE_MAX;
use crate::placement::follow_workload::is_led_by_top_requester;
use crate::placement::hypothetical::{member, moved, needs_no_member_repair, voter, with_voter};
use crate::placement::movable::Movable;
use crate::placement::plan::{Planned, PlannedNode, PlannerInput, PlanningState};
use crate::range::SYSTEM_RANGE;

/// The minimum load difference that moves a leader.
const LOAD_MIN: u64 = 1_000;
/// The maximum number of candidate replica moves evaluated per round, best first.
const TRIED_MAX: usize = 64;

const REASON_LEAD: &str = "load is uneven";
const REASON_ADD: &str = "load is uneven, and a less loaded node will lead it";
const REASON_FREE_SLOT: &str = "it frees capacity on a less loaded node for another range's leader";

/// A node's leader count, and the total load of those ranges.
#[derive(Clone, Copy)]
struct NodeLoad {
    ranges: usize,
    load: u64,
}

impl NodeLoad {
    fn of(node_state: &PlannedNode<'_>) -> Self {
        Self {
            ranges: node_state.leaders,
            load: node_state.load,
        }
    }

    /// The amount by which this load exceeds `other`, if it is significant.
    fn significant_excess(self, other: u64) -> Option<u64> {
        let excess = self.load.checked_sub(other)?;
        (excess > LOAD_MIN && excess > self.load / 3).then_some(excess)
    }

    /// Half the average load of the ranges that the node leads. A move is worthwhile if it shifts more load
    /// than the smaller of this and a fixed share of the imbalance: with many small ranges, no move would reach
    /// that share.
    fn small_move_threshold(self) -> u64 {
        self.load / (self.ranges.max(1) as u64) / 2
    }

    /// Whether moving `moved_load` to a node with load `other` reduces the imbalance
    /// by enough that measurement noise cannot reverse the move.
    fn reduces_imbalance(self, other: u64, moved_load: u64) -> bool {
        self.significant_excess(other).is_some_and(|excess| {
            moved_load > (excess / 10).min(self.small_move_threshold())
                && moved_load < excess / 3 * 2
        })
    }

    /// Like [`Self::reduces_imbalance`], with the higher thresholds that justify copying the range.
    fn justifies_move(self, other: u64, moved_load: u64) -> bool {
        self.significant_excess(other).is_some_and(|excess| {
            let is_large = excess > LOAD_MIN * 2 && excess > self.load / 2;
            is_large
                && moved_load > (excess / 5).min(self.small_move_threshold())
                && moved_load < excess / 5 * 3
        })
    }
}

/// The target of a leadership transfer and, if needed, the range and target of a transfer in the opposite
/// direction.
type LoadMove<'r> = (ReplicaId, Option<(&'r RangeReport, ReplicaId)>);

impl<'a> PlanningState<'a> {
    /// Plans leadership transfers to much less loaded nodes.
    pub(super) fn spread_leaders<'r>(&mut self, stable: &Movable<'r>) -> Vec<Planned<'r>> {
        let mut remaining = stable.clone();
        let mut planned: Vec<Planned<'r>> = Vec::new();
        let mut moves = 0;
        // No move leaves a node with less than this.
        let least_load = self.node_states.values().map(|node| node.load).min();
        for range in stable.iter() {
            if moves >= self.balancing_max {
                break;
            }
            if self.busy_leader(range, least_load).is_none() {
                continue;
            }
            let range_id = range.descriptor.range;
            if planned
                .iter()
                .any(|(candidate, ..)| candidate.descriptor.range == range_id)
            {
                continue;
            }
            let Some((to, back)) = self.transfer_target(range, &remaining) else {
                continue;
            };
            let both = [Some((range, to)), back];
            for (range, to) in both.into_iter().flatten() {
                remaining.remove(range);
                let what = ChangeKind::Lead(to);
                self.count_step(&what, range);
                planned.push((range, what, REASON_LEAD));
            }
            moves += 1;
        }
        planned
    }

    /// The node that leads a range, if its load is significantly above `least_load`. It is checked first, since reading
    /// the members of all ranges is slow in a large cluster.
    fn busy_leader(
        &self,
        range: &RangeReport,
        least_load: Option<u64>,
    ) -> Option<&PlannedNode<'a>> {
        let leader = self.node_states.get(&range.leader.node_store.node)?;
        NodeLoad::of(leader).significant_excess(least_load?)?;
        Some(leader)
    }

    /// The least loaded member to which a leadership transfer is worthwhile, if any.
    fn transfer_target<'r>(
        &self,
        range: &RangeReport,
        stable: &Movable<'r>,
    ) -> Option<LoadMove<'r>> {
        if range.descriptor.range == SYSTEM_RANGE || !range.membership.learners().is_empty() {
            return None;
        }
        let leader = self.node_states.get(&range.leader.node_store.node)?;
        let others = self
            .successors(range, &self.leader_candidates(range))
            .into_iter();
        let mut others: Vec<(ReplicaId, &PlannedNode<'_>)> = others
            .filter_map(|to| Some((to, self.node_state(range, to)?)))
            .collect();
        others.sort_by_key(|(to, node_state)| (node_state.load, *to));
        let mut targets = others.into_iter().filter_map(|(to, node_state)| {
            Some((to, self.counter_move(range, leader, node_state, stable)?))
        });
        targets.next()
    }

    /// The leadership that `other` must give up in exchange for this range: `Some(None)` if the
    /// leader counts need no exchange, `None` if the transfer would not improve balance.
    fn counter_move<'r>(
        &self,
        range: &RangeReport,
        leader: &PlannedNode<'_>,
        other: &PlannedNode<'_>,
        stable: &Movable<'r>,
    ) -> Option<Option<(&'r RangeReport, ReplicaId)>> {
        // Most nodes have similar loads, and need no search for a range that moves back.
        NodeLoad::of(leader).significant_excess(other.load)?;
        let improves = |moved_load| NodeLoad::of(leader).reduces_imbalance(other.load, moved_load);
        if other.leaders < leader.leaders {
            return improves(range.load()).then_some(None);
        }
        let back = self.swap_candidate(range, leader, other, stable);
        if back.is_some() || other.leaders > leader.leaders || !self.stays_even(leader, other) {
            return back.map(Some);
        }
        improves(range.load()).then_some(None)
    }

    /// A range led by `other` that can swap leaders with `range`, if that improves load balance, and its
    /// replica on the node `leader`.
    fn swap_candidate<'r>(
        &self,
        range: &RangeReport,
        leader: &PlannedNode<'_>,
        other: &PlannedNode<'_>,
        stable: &Movable<'r>,
    ) -> Option<(&'r RangeReport, ReplicaId)> {
        let node = leader.status.row.node_store.node;
        let mut led = stable
            .led_by(other.status.row.node_store.node)
            .filter(|candidate| {
                candidate.descriptor.range != SYSTEM_RANGE
                    && member(candidate, node).is_some()
                    && candidate.membership.learners().is_empty()
            });
        let (back, transfer_target) = led.find_map(|candidate| {
            let transfer_target = voter(candidate, node)?;
            let successors = self.successors(candidate, &self.leader_candidates(candidate));
            successors
                .contains(&transfer_target)
                .then_some((candidate, transfer_target))
        })?;
        // Ranges with similar load would otherwise swap on measurement noise.
        let moved_load = range.load().saturating_sub(back.load());
        (moved_load >= back.load()
            && NodeLoad::of(leader).reduces_imbalance(other.load, moved_load))
        .then_some((back, transfer_target))
    }

    /// Whether all leader counts stay within [`LEADER_IMBALANCE_MAX`] of each other when one leadership
    /// moves from `from` to `to`.
    fn stays_even(&self, from: &PlannedNode<'_>, to: &PlannedNode<'_>) -> bool {
        let node_states = self
            .node_states
            .values()
            .filter(|node_state| node_state.may_lead);
        let counts = || node_states.clone().map(|node_state| node_state.leaders);
        let least = counts()
            .min()
            .unwrap_or(0)
            .min(from.leaders.saturating_sub(1));
        let most = counts().max().unwrap_or(0).max(to.leaders + 1);
        most - least <= LEADER_IMBALANCE_MAX
    }

    /// Plans a replica move to a node much less loaded than the range's leader, and any move needed
    /// to keep replica counts even. Skips nodes with moves in progress, whose load has not shifted
    /// yet.
    pub(super) fn spread_replicas<'r>(
        &mut self,
        planner_input: &PlannerInput,
        stable: &Movable<'r>,
    ) -> Vec<Planned<'r>> {
        let in_progress = nodes_in_change(planner_input);
        let least_load = self.receivers().map(|node_state| node_state.load).min();
        let mut best = Vec::new();
        for range in stable.iter() {
            let Some(leader) = self.busy_leader(range, least_load) else {
                continue;
            };
            let may_move = can_move_replicas(range) && !is_led_by_top_requester(range);
            if !may_move || in_progress.contains(&range.leader.node_store.node) {
                continue;
            }
            for (node, node_state) in self.candidates(range) {
                let (most, least) = (leader.load, node_state.load);
                let worth = NodeLoad::of(leader).justifies_move(least, range.load());
                if worth && !in_progress.contains(node) {
                    let excess = most.saturating_sub(least);
                    // Proportional to the decrease in the sum of squared loads.
                    let gain = range.load() * (excess - range.load());
                    best.push((Reverse(gain), range.descriptor.range, *node, range));
                }
            }
        }
        best.sort_by_key(|(gain, range_id, node, _)| (*gain, *range_id, *node));
        let tried: Vec<_> = best.into_iter().take(TRIED_MAX).collect();
        for (_, _, node, range) in &tried {
            let planned = self.add_leader_replica(range, *node, stable);
            if !planned.is_empty() {
                return planned;
            }
        }
        // Invariant: only one preparatory move runs at a time. A second could fill the slot that
        // the first frees.
        if !in_progress.is_empty() {
            return Vec::new();
        }
        let mut room = tried
            .iter()
            .filter_map(|(_, _, node, range)| self.free_slot(range, *node, stable));
        room.next().into_iter().collect()
    }

    /// The steps that add a replica on the node that should lead the range; none if they would be
    /// undone.
    fn add_leader_replica<'r>(
        &mut self,
        range: &'r RangeReport,
        node: NodeId,
        stable: &Movable<'r>,
    ) -> Vec<Planned<'r>> {
        let Some(displaced) = self.displaced_by_leader(range, node, stable) else {
            return Vec::new();
        };
        let add_step = (range, ChangeKind::Add(node), REASON_ADD);
        let (target_replicas, source_replicas) =
            (self.replica_count(node), self.replica_count(displaced));
        if target_replicas < source_replicas {
            return vec![add_step];
        }
        // The target has at least as many replicas as the source. Move another replica the opposite
        // way, unless counts would be too uneven while both moves run.
        let fewest = self.receivers().map(|node_state| node_state.replicas).min();
        if fewest.is_none_or(|fewest| target_replicas > fewest) {
            return Vec::new();
        }
        self.count_step(&add_step.1, range);
        let mut others = stable.iter().filter(|other| !is_same(other, range));
        if let Some(other) = others.find(|other| self.can_move(other, node, displaced)) {
            return vec![
                add_step,
                (other, ChangeKind::Add(displaced), REASON_FREE_SLOT),
            ];
        }
        if let Some(node_state) = self.node_states.get_mut(&node) {
            node_state.replicas -= 1;
        }
        Vec::new()
    }

    /// A preparatory move: takes another replica off `node`, so that it can receive one of `range`.
    /// This move leaves the counts as even as they are.
    fn free_slot<'r>(
        &mut self,
        range: &RangeReport,
        node: NodeId,
        stable: &Movable<'r>,
    ) -> Option<Planned<'r>> {
        self.displaced_by_leader(range, node, stable)?;
        let node_replicas = self.replica_count(node);
        let is_on_node =
            |other: &&RangeReport| !is_same(other, range) && member(other, node).is_some();
        for other in stable.iter().filter(is_on_node) {
            let candidates = self.candidates(other);
            let fewer = candidates.filter(|(_, node_state)| node_state.replicas < node_replicas);
            let fewest = fewer.min_by_key(|(to, node_state)| (node_state.replicas, **to));
            let Some(to) = fewest.map(|(to, _)| *to) else {
                continue;
            };
            if !self.can_move(other, node, to) {
                continue;
            }
            self.count_move(node, to);
            let displaced = self.displaced_by_leader(range, node, stable);
            let has_slot = displaced
                .is_some_and(|displaced| self.replica_count(node) < self.replica_count(displaced));
            self.count_move(to, node);
            if has_slot {
                return Some((other, ChangeKind::Add(to), REASON_FREE_SLOT));
            }
        }
        None
    }

    fn replica_count(&self, node: NodeId) -> usize {
        self.node_states
            .get(&node)
            .map_or(0, |node_state| node_state.replicas)
    }

    /// Moves one replica from one node's count to another's.
    fn count_move(&mut self, from: NodeId, to: NodeId) {
        if let Some(node_state) = self.node_states.get_mut(&from) {
            node_state.replicas = node_state.replicas.saturating_sub(1);
        }
        if let Some(node_state) = self.node_states.get_mut(&to) {
            node_state.replicas += 1;
        }
    }

    /// [`Self::displaced_node`], if `node` would lead the range after the move.
    fn displaced_by_leader(
        &self,
        range: &RangeReport,
        node: NodeId,
        stable: &Movable<'_>,
    ) -> Option<NodeId> {
        let displaced = self.displaced_node(range, node)?;
        self.would_lead(range, node, displaced, stable)
            .then_some(displaced)
    }

    /// The node that would lose its replica if `node` gained one; `None` if the move would reduce
    /// locality diversity or be undone.
    pub(super) fn displaced_node(&self, range: &RangeReport, node: NodeId) -> Option<NodeId> {
        let (enlarged, new) = with_voter(range, node);
        let voters = enlarged.membership.voters();
        let old = self.surplus(&enlarged, &voters, &BTreeSet::from([new]))?;
        let (incoming, outgoing) = (self.node_states.get(&node)?, self.node_state(range, old)?);
        let after = moved(range, old, node);
        (self.keeps_diversity(range, incoming.status, outgoing.status)
            && needs_no_member_repair(self, after))
        .then_some(outgoing.status.row.node_store.node)
    }

    /// Whether a node would lead a range if it had a replica in place of the one on `displaced`.
    fn would_lead(
        &self,
        range: &RangeReport,
        node: NodeId,
        displaced: NodeId,
        stable: &Movable<'_>,
    ) -> bool {
        let node_states = |node: NodeId| self.node_states.get(&node);
        let (Some(leader), Some(incoming)) =
            (node_states(range.leader.node_store.node), node_states(node))
        else {
            return false;
        };
        let rule = self.rule(range);
        let prefers = |node_state: &PlannedNode<'_>| {
            rule.is_none_or(|rule| rule.prefers(&node_state.status.row))
        };
        if prefers(leader) && !prefers(incoming) {
            return false;
        }
        if displaced != range.leader.node_store.node {
            return self.counter_move(range, leader, incoming, stable).is_some();
        }
        // The leader's replica is removed, so another member leads in the interim.
        let voters = range.membership.voters();
        let transfer_target = self.successor(range, &voters);
        let transfer_target =
            transfer_target.and_then(|transfer_target| self.node_state(range, transfer_target));
        transfer_target.is_some_and(|transfer_target| {
            let meanwhile = NodeLoad {
                ranges: transfer_target.leaders + 1,
                load: transfer_target.load + range.load(),
            };
            incoming.leaders < leader.leaders
                && meanwhile.reduces_imbalance(incoming.load, range.load())
        })
    }

    /// Whether a follower replica can move from one node to another.
    fn can_move(&self, range: &RangeReport, from: NodeId, to: NodeId) -> bool {
        let mut free = self.candidates(range);
        member(range, from).is_some() && can_move_replicas(range)
            // A leader would have to transfer leadership first.
            && range.leader.node_store.node != from
            && voter(range, from).is_some()
            && free.any(|(node, _)| *node == to)
            && self.displaced_node(range, to) == Some(from)
    }
}

fn is_same(one: &RangeReport, other: &RangeReport) -> bool {
    one.descriptor.range == other.descriptor.range
}

/// Whether a user range has several voters and no learners. A sole replica would have to transfer
/// leadership to the new one before its removal.
pub(super) fn can_move_replicas(range: &RangeReport) -> bool {
    range.descriptor.range != SYSTEM_RANGE
        && range.membership.learners().is_empty()
        && range.membership.voters().len() > 1
}

/// The nodes of ranges with a learner, those that get one, and the leaders of ranges that are being changed.
fn nodes_in_change(planner_input: &PlannerInput) -> BTreeSet<NodeId> {
    let mut nodes = BTreeSet::from_iter(planner_input.next_members.values().copied());
    for range in &planner_input.ranges {
        if !range.membership.learners().is_empty() {
            let stores = range.membership.members.values();
            nodes.extend(stores.map(|node_store| node_store.node));
        }
        if planner_input.changing.contains(&range.descriptor.range) {
            nodes.insert(range.leader.node_store.node);
        }
    }
    nodes
}
