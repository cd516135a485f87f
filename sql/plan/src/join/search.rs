//! Orders the leaves of a group: greedily first, and by dynamic programming over their subsets if that plan costs
//! more than the search.

use std::collections::BTreeSet;

use pontoon_base::interrupt;
use pontoon_bind::tree::ColId;

use super::equivalence::column_of;
use super::graph::Leaves;
use super::step::{JoinOrder, JoinPricer};
use crate::cost;
use crate::node::JoinType;
use crate::rules::decorrelation::equality;

/// Larger groups are ordered greedily, from [`GREEDY_STARTS_MAX`] of their smallest leaves.
const EXHAUSTIVE_LEAVES_MAX: usize = 10;
const GREEDY_STARTS_MAX: usize = 6;
/// The cost of pricing the steps from one subset.
const SUBSET_COST: f64 = 1.0;
/// Another order replaces the first only below this share of its cost, so that equal ones stay as written.
const IMPROVEMENT: f64 = 0.9;
/// The first order starts with the first leaf, unless another is this many times smaller.
const SMALLER_START: f64 = 5.0;

impl JoinPricer<'_, '_> {
    /// The columns by which a semi join matches, if it has only equalities with them. Their distinct values can
    /// then start an inner join.
    pub(super) fn semi_keys(&self, at: usize) -> Option<BTreeSet<ColId>> {
        let leaf = self
            .graph
            .leaves
            .get(at)
            .filter(|leaf| leaf.kind == JoinType::Semi)?;
        let own = self
            .graph
            .edges
            .iter()
            .filter(|edge| edge.owner == Some(at));
        let keys = own.map(|edge| equality(&edge.condition, &|id| leaf.columns.contains(id)));
        keys.map(|key| column_of(&key?.right)).collect()
    }

    /// The orders of one inner leaf.
    pub(super) fn starts(&self) -> Vec<JoinOrder> {
        let all = self.graph.leaves.iter().zip(&self.plans).enumerate();
        let inner = all.filter(|(_, (leaf, _))| leaf.kind == JoinType::Inner && leaf.requires == 0);
        inner
            .map(|(at, (_, plan))| JoinOrder::new(at, plan.rows, plan.cost.total))
            .collect()
    }

    /// The leaves that may follow. One without a condition is among them only if a side has about one row, or there
    /// is no other.
    fn candidates(&self, order: &JoinOrder, allows_products: bool) -> Vec<usize> {
        let missing = self
            .graph
            .edges
            .iter()
            .filter(|edge| edge.leaves & order.leaves != 0)
            .map(|edge| edge.leaves & !order.leaves);
        let connected: Leaves = missing
            .filter(|leaves| leaves.is_power_of_two())
            .fold(0, |all, one| all | one);
        let all = self.graph.leaves.iter().zip(&self.plans).enumerate();
        let ready = all.filter(|(at, (leaf, _))| {
            order.leaves & (1 << at) == 0 && leaf.requires & !order.leaves == 0
        });
        let near = ready.clone().filter(|(at, (leaf, plan))| {
            connected & (1 << at) != 0
                || leaf.is_lateral
                || (allows_products && plan.rows.min(order.rows) < 2.0)
        });
        match Vec::from_iter(near.map(|(at, _)| at)) {
            none if none.is_empty() => ready.map(|(at, _)| at).collect(),
            near => near,
        }
    }

    /// Completes an order, always by the step that leaves the fewest rows for its cost.
    pub(super) fn greedy(&mut self, mut order: JoinOrder, keeps_order: bool) -> Option<JoinOrder> {
        while order.steps.len() < self.plans.len() {
            interrupt::checkpoint();
            let longer = self
                .candidates(&order, false)
                .into_iter()
                .filter_map(|at| self.extend(&order, at, keeps_order));
            let rank =
                |next: &JoinOrder| (next.rows - order.rows) / (next.cost - order.cost).max(1.0);
            order = longer.min_by(|a, b| {
                rank(a)
                    .min(0.0)
                    .total_cmp(&rank(b).min(0.0))
                    .then(a.rows.total_cmp(&b.rows))
            })?;
        }
        Some(order)
    }

    /// The best order that costs less than `bound`.
    fn exhaustive(&mut self, starts: Vec<JoinOrder>, bound: f64) -> Option<JoinOrder> {
        let mut best: Vec<Option<JoinOrder>> = vec![None; 1 << self.plans.len()];
        let offer = |best: &mut [Option<JoinOrder>], order: JoinOrder| {
            if let Some(known) = usize::try_from(order.leaves)
                .ok()
                .and_then(|subset| best.get_mut(subset))
                && order.cost < known.as_ref().map_or(bound, |known| known.cost)
            {
                *known = Some(order);
            }
        };
        starts.into_iter().for_each(|start| offer(&mut best, start));
        for subset in 1..best.len() - 1 {
            let Some(order) = best.get_mut(subset)?.take() else {
                continue;
            };
            interrupt::checkpoint();
            for at in self.candidates(&order, true) {
                self.extend(&order, at, false)
                    .into_iter()
                    .for_each(|longer| offer(&mut best, longer));
            }
        }
        best.pop()?
    }

    /// An order that is quick to find.
    pub(super) fn first_order(&mut self) -> Option<JoinOrder> {
        let starts = self.starts();
        // A catalog table with a key passes its values on to the others.
        let size = |start: &JoinOrder| {
            if self.catalogs == 0 {
                start.rows
            } else {
                start.rows * start.cost.max(1.0)
            }
        };
        let (first, smallest) = (
            starts.first()?,
            starts.iter().min_by(|a, b| size(a).total_cmp(&size(b)))?,
        );
        let start = if size(smallest) * SMALLER_START < size(first) {
            smallest
        } else {
            first
        };
        self.greedy(start.clone(), false)
    }

    /// The best order for all rows.
    pub(super) fn improve(&mut self, first: JoinOrder) -> JoinOrder {
        let count = self.plans.len();
        // The estimates of catalog tables are too rough to choose by.
        if self.catalogs != 0
            || first.cost
                < cost::NEGLIGIBLE + SUBSET_COST * f64::from(1 << count.min(EXHAUSTIVE_LEAVES_MAX))
        {
            return first;
        }
        let mut starts = self.starts();
        let semi = self
            .plans
            .iter()
            .enumerate()
            .filter(|(at, _)| self.semi_keys(*at).is_some());
        starts.extend(semi.map(|(at, plan)| {
            JoinOrder::new(
                at,
                plan.rows,
                plan.cost.total + 2.0 * cost::of_rows(plan.rows),
            )
        }));
        let bound = first.cost * IMPROVEMENT;
        if count <= EXHAUSTIVE_LEAVES_MAX {
            return self.exhaustive(starts, bound).unwrap_or(first);
        }
        starts.sort_by(|a, b| a.rows.total_cmp(&b.rows));
        let orders = starts
            .into_iter()
            .take(GREEDY_STARTS_MAX)
            .filter_map(|start| self.greedy(start, false));
        orders
            .filter(|order| order.cost < bound)
            .min_by(|a, b| a.cost.total_cmp(&b.cost))
            .unwrap_or(first)
    }
}
