//! Moves a replica to a locality that its range lacks. A range that is placed while some regions or zones have no node
//! would otherwise keep its majority in one of them.
//!
//! Invariant: each move lowers the number of tiers that the range's voters share, and no balance raises it.

use std::collections::BTreeMap;

use crate::cluster::{ChangeKind, NodeStatus, RangeReport};
use crate::placement::movable::Movable;
use crate::placement::plan::{Planned, PlanningState, common_tiers, shared_tiers};

impl PlanningState<'_> {
    /// Plans a few such moves. As in the balance, the surplus voter leaves in a later round.
    pub(super) fn spread_over_localities<'r>(&mut self, stable: &Movable<'r>) -> Vec<Planned<'r>> {
        let receivers = self.receivers().map(|node| node.status);
        let one_of_each = BTreeMap::from_iter(receivers.map(|node| (&node.row.locality, node)));
        let localities = Vec::from_iter(one_of_each.into_values());
        let [first, .., last] = localities[..] else {
            return Vec::new();
        };
        // They are sorted, so all share these.
        let least = common_tiers(first, last);
        self.plan_steps(stable, |plan, range| {
            plan.add_in_other_locality(range, &localities, least)
        })
    }

    /// `localities` has a node of each, and any two of them share `least` tiers.
    fn add_in_other_locality(
        &self,
        range: &RangeReport,
        localities: &[&NodeStatus],
        least: usize,
    ) -> Option<(ChangeKind, &'static str)> {
        let members = || {
            let all = range.membership.members.keys();
            all.filter_map(|replica| Some((*replica, self.node_state(range, *replica)?.status)))
        };
        let is_crowded = members().enumerate().any(|(n, (_, one))| {
            (members().skip(n + 1)).any(|(_, other)| common_tiers(one, other) > least)
        });
        if !is_crowded || !range.membership.learners().is_empty() {
            return None;
        }
        let leaving = self.surplus(range, &range.membership.voters(), &Default::default())?;
        let crowding = |node: &NodeStatus| -> usize {
            let staying = members().filter(|(replica, _)| *replica != leaving);
            shared_tiers(node, staying.map(|(_, other)| other))
        };
        let now = crowding(self.node_state(range, leaving)?.status);
        if localities.iter().all(|node| crowding(node) >= now) {
            return None;
        }
        let (node, target) = (self.candidates(range))
            .min_by_key(|(node, state)| (crowding(state.status), state.replicas, **node))?;
        let why = "its replicas can lie in more localities";
        (crowding(target.status) < now && self.has_room_for_move(target))
            .then_some((ChangeKind::Add(*node), why))
    }
}
