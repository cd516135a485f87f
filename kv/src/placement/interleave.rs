//! Gives neighbouring large ranges different leaders, so that several nodes share the scan of a table.
//!
//! Invariant: a step lowers the sum of [`Neighbours::crowding`], and makes neither the counts of leaders less even nor
//! a load that [`super::load`] would move. So the three kinds of balance do not undo each other.

use std::collections::{BTreeMap, BTreeSet};

use pontoon_raft::{NodeId, ReplicaId};

use crate::cluster::{ChangeKind, RangeReport};
use crate::placement::movable::Movable;
use crate::placement::plan::{Planned, PlannerInput, PlanningState};
use crate::range::SYSTEM_RANGE;

/// A new leader measures a range only up to this size.
const LARGE_BYTES: u64 = 32 << 20;
/// Between nodes that together have less load, no leader moves for load.
const QUIET_LOAD: u64 = 1_000;
/// The ranges that are tried in exchange for one.
const PARTNERS_MAX: usize = 16;
const REASON: &str = "neighbouring large ranges have the same leader";

/// The leaders of the large ranges, in key order.
struct Neighbours {
    leaders: Vec<NodeId>,
    /// By range id.
    positions: BTreeMap<u64, usize>,
}

impl Neighbours {
    fn of(ranges: &[RangeReport]) -> Self {
        let mut large = Vec::from_iter(ranges.iter().filter(|range| range.bytes >= LARGE_BYTES));
        large.sort_by_key(|range| &range.descriptor.span.start);
        Self {
            leaders: large
                .iter()
                .map(|range| range.leader.node_store.node)
                .collect(),
            positions: large
                .iter()
                .map(|range| range.descriptor.range)
                .zip(0..)
                .collect(),
        }
    }

    /// 2 for each next range with the same leader, and 1 for each next but one.
    fn crowding(&self, at: usize) -> i32 {
        let shares = |offset| {
            at.checked_add_signed(offset)
                .and_then(|other| self.leaders.get(other))
                == self.leaders.get(at)
        };
        [(-2, 1), (-1, 2), (1, 2), (2, 1)]
            .into_iter()
            .filter(|(offset, _)| shares(*offset))
            .map(|(_, weight)| weight)
            .sum()
    }

    /// The ids of the ranges whose transfer could lower the crowding.
    fn crowded(&self) -> BTreeSet<u64> {
        let crowded = self
            .positions
            .iter()
            .filter(|(_, at)| self.crowding(**at) > 0);
        crowded.map(|(range, _)| *range).collect()
    }

    /// Changes the leader of a range. Returns what that adds to the crowding.
    fn lead(&mut self, range: &RangeReport, node: NodeId) -> i32 {
        let Some(at) = self.positions.get(&range.descriptor.range).copied() else {
            return 0;
        };
        let before = self.crowding(at);
        self.leaders
            .get_mut(at)
            .into_iter()
            .for_each(|leader| *leader = node);
        self.crowding(at) - before
    }

    fn is_improved_by(&mut self, moves: &[(&RangeReport, NodeId)]) -> bool {
        let added: i32 = moves
            .iter()
            .map(|(range, node)| self.lead(range, *node))
            .sum();
        for (range, _) in moves {
            self.lead(range, range.leader.node_store.node);
        }
        added < 0
    }
}

impl PlanningState<'_> {
    /// One transfer of leadership among `stable`, or two in opposite directions.
    pub(super) fn interleave_leaders<'r>(
        &self,
        planner_input: &PlannerInput,
        stable: &Movable<'r>,
    ) -> Vec<Planned<'r>> {
        // The reports do not show the last step yet.
        if !planner_input.next_leaders.is_empty() || !planner_input.changing.is_empty() {
            return Vec::new();
        }
        let mut neighbours = Neighbours::of(&planner_input.ranges);
        let crowded = neighbours.crowded();
        let crowded = (stable.iter()).filter(|range| crowded.contains(&range.descriptor.range));
        let mut moves =
            crowded.flat_map(|range| self.next_leaders(range).map(move |to| (range, to)));
        moves
            .find_map(|(range, to)| self.transfers(range, to, stable, &mut neighbours))
            .unwrap_or_default()
    }

    fn next_leaders<'r>(
        &self,
        range: &'r RangeReport,
    ) -> impl Iterator<Item = (ReplicaId, NodeId)> + use<'r> {
        let all = self
            .successors(range, &self.leader_candidates(range))
            .into_iter();
        all.filter(|_| range.descriptor.range != SYSTEM_RANGE)
            .filter_map(|replica| Some((replica, range.membership.members.get(&replica)?.node)))
    }

    fn transfers<'r>(
        &self,
        range: &'r RangeReport,
        (replica, to): (ReplicaId, NodeId),
        stable: &Movable<'r>,
        neighbours: &mut Neighbours,
    ) -> Option<Vec<Planned<'r>>> {
        let from = range.leader.node_store.node;
        let (source, target) = (self.node_states.get(&from)?, self.node_states.get(&to)?);
        let keeps_load =
            |returned: u64| returned == range.load() || source.load + target.load < QUIET_LOAD;
        let transfer = neighbours.is_improved_by(&[(range, to)]).then_some((
            range,
            ChangeKind::Lead(replica),
            REASON,
        ))?;
        if source.leaders > target.leaders && keeps_load(0) {
            return Some(vec![transfer]);
        }
        // A size of 0 is not known yet.
        let partners = stable
            .led_by(to)
            .filter(|other| other.bytes > 0 && keeps_load(other.load()));
        let back = partners.take(PARTNERS_MAX).find_map(|other| {
            let (replica, _) = self.next_leaders(other).find(|(_, node)| *node == from)?;
            neighbours
                .is_improved_by(&[(range, to), (other, from)])
                .then_some((other, ChangeKind::Lead(replica), REASON))
        })?;
        Some(vec![transfer, back])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::tests::Model;

    #[test]
    fn a_table_whose_ranges_one_node_leads_is_spread() {
        for (large, count) in [(0..3, 9_u64), (0..9, 9), (1..5, 12), (0..4, 4), (0..30, 30)] {
            let members = |at| Vec::from_iter((0..3).map(|n| (at * 3 / count + n) % 3 + 1));
            let mut model = Model::of(3, &Vec::from_iter((0..count).map(members)));
            for (at, range) in model.planner_input.ranges[1..].iter_mut().enumerate() {
                range.bytes = if large.contains(&at) {
                    300 << 20
                } else {
                    20 << 20
                };
            }
            model.settle();
            let leaders = Neighbours::of(&model.planner_input.ranges).leaders;
            // Single exchanges may end short of the best order.
            let shared = leaders.windows(2).filter(|pair| pair[0] == pair[1]).count();
            assert!(shared <= leaders.len() / 20, "{leaders:?}");
        }
    }
}
