//! Count-based rebalancing: equalizes the numbers of replicas and leaders per node.
//!
//! Load-based rebalancing ([`super::load`]) keeps these counts nearly equal, so that the two kinds of
//! rebalancing do not undo each other.

use crate::cluster::{ChangeKind, NodeStatus, RangeReport};
use crate::placement::movable::Movable;
use crate::placement::plan::{Planned, PlanningState, shared_tiers};
use crate::range::SYSTEM_RANGE;

/// The maximum number of rebalancing moves per round.
pub(super) const BALANCING_MAX: usize = 2;
/// Leader counts may differ by this much if that balances load.
pub(super) const LEADER_IMBALANCE_MAX: usize = 2;

impl PlanningState<'_> {
    /// Plans the first few steps that `next` proposes for `stable`, the ranges that rebalancing may move.
    /// Each step updates the counts that the next one sees.
    pub(super) fn plan_steps<'r>(
        &mut self,
        stable: &Movable<'r>,
        next: impl Fn(&Self, &RangeReport) -> Option<(ChangeKind, &'static str)>,
    ) -> Vec<Planned<'r>> {
        let mut planned = Vec::new();
        for range in stable.iter() {
            if planned.len() >= self.balancing_max {
                break;
            }
            if let Some((what, why)) = next(self, range) {
                self.count_step(&what, range);
                planned.push((range, what, why));
            }
        }
        planned
    }

    /// Plans steps that even out the replica and leader counts. It reads a range's members only if the counts of the
    /// nodes allow a step: no step lowers the least count, and only uneven replica counts change.
    pub(super) fn even_out_counts<'r>(&mut self, stable: &Movable<'r>) -> Vec<Planned<'r>> {
        let fewest = self.receivers().map(|node| node.replicas).min();
        let nodes = || self.node_states.values();
        let has_surplus =
            fewest.is_some_and(|fewest| nodes().any(|node| fewest + 2 <= node.replicas));
        let successors = nodes().filter(|node| node.may_lead && node.is_responsive);
        let fewest_led = successors
            .map(|node| node.leaders)
            .min()
            .unwrap_or_default();
        self.plan_steps(stable, |plan, range| {
            let leads_many = (plan.node_states.get(&range.leader.node_store.node))
                .is_some_and(|leader| leader.leaders >= fewest_led + LEADER_IMBALANCE_MAX);
            (has_surplus || leads_many).then(|| plan.evening_step(range, fewest))?
        })
    }

    /// A step that evens out the replica or leader counts, and its reason. A replica move only adds the new
    /// replica here; the planner removes the surplus voter in a later round. No node that accepts replicas has
    /// less than `fewest`.
    fn evening_step(
        &self,
        range: &RangeReport,
        fewest: Option<usize>,
    ) -> Option<(ChangeKind, &'static str)> {
        let system = range.descriptor.range == SYSTEM_RANGE;
        if system || !range.membership.learners().is_empty() {
            return None;
        }
        let voters = range.membership.voters();
        let movable = voters
            .iter()
            .filter(|replica| !self.is_only_preferred_voter(range, &voters, **replica))
            .filter_map(|replica| self.node_state(range, *replica))
            .filter(|node_state| !self.keeps_replica(range, node_state));
        let most = movable.max_by_key(|node_state| node_state.replicas);
        if let Some(most) = most
            && fewest.is_some_and(|fewest| fewest + 2 <= most.replicas)
            && let Some((node, least)) = self
                .candidates(range)
                .min_by_key(|(node, node_state)| (node_state.replicas, **node))
            && self.may_even_out(most, least)
            && self.keeps_diversity(range, least.status, most.status)
        {
            return Some((
                ChangeKind::Add(*node),
                "nodes hold unequal numbers of replicas",
            ));
        }
        let leader = self.node_states.get(&range.leader.node_store.node)?;
        let to = self.successor(range, &self.leader_candidates(range))?;
        let successor = self.node_state(range, to)?;
        let excess = leader.leaders.checked_sub(successor.leaders)?;
        // Load-based rebalancing may create a difference of `LEADER_IMBALANCE_MAX`. Reduce that one only if
        // load does not become less even.
        let keeps_load_even = leader.load.saturating_sub(successor.load) >= range.load();
        let uneven = excess > LEADER_IMBALANCE_MAX
            || excess == LEADER_IMBALANCE_MAX && (keeps_load_even || range.load() == 0);
        uneven.then_some((ChangeKind::Lead(to), "nodes lead unequal numbers of ranges"))
    }

    /// Whether replacing `old` by `new` preserves the locality diversity of the replicas.
    pub(super) fn keeps_diversity(
        &self,
        range: &RangeReport,
        new: &NodeStatus,
        old: &NodeStatus,
    ) -> bool {
        let others = (range.membership.members.values())
            .filter(|node_store| node_store.node != old.row.node_store.node)
            .filter_map(|node_store| Some(self.node_states.get(&node_store.node)?.status));
        shared_tiers(new, others.clone()) <= shared_tiers(old, others)
    }
}
