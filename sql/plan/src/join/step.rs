//! Prices the *steps* of a join order: each adds one leaf to the rows so far.

use pontoon_bind::analysis::walk::is_volatile;
use pontoon_bind::tree::{Expr, Rel};
use smallvec::SmallVec;

use super::graph::{Edge, JoinGraph, Leaf, Leaves};
use crate::node::{JoinType, Plan};
use crate::planner::Planner;
use crate::rules::decorrelation::equality;
use crate::{cost, free};

/// A lookup must cost at most this share of the whole leaf, or it uses no key.
const LOOKUP_SHARE_MAX: f64 = 0.9;
/// The row engine holds the result of lookups in memory.
const LOOKUP_ROWS_MAX: f64 = 200_000.0;
/// The least share of rows that an anti join, or a test of padded columns, is taken to keep.
const UNMATCHED_SHARE_MIN: f64 = 0.1;

/// Numbers of edges.
pub(super) type Edges = SmallVec<usize, 4>;

/// What an edge does to the number of rows.
struct EdgeEstimate {
    /// Of the pairs of rows.
    share: f64,
    /// The rows of the larger table of an equality; 0 for another condition.
    table_rows: f64,
    /// For each side of an equality that is part of a composite key: its leaf, and the columns and rows of that key.
    key_parts: SmallVec<(Leaves, usize, f64), 2>,
    /// The leaves for which it is a hash key.
    hashes: Leaves,
    cost: f64,
    may_push: bool,
}

#[derive(Clone, Copy)]
pub(super) struct Step {
    pub(super) leaf: usize,
    /// The number of its plan in [`JoinPricer::lookups`], if it runs for each row.
    pub(super) lookup: Option<usize>,
    /// The rows after it.
    pub(super) rows: f64,
}

/// The start of a join order.
#[derive(Clone)]
pub(super) struct JoinOrder {
    pub(super) leaves: Leaves,
    pub(super) steps: SmallVec<Step, 6>,
    pub(super) rows: f64,
    pub(super) cost: f64,
}

impl JoinOrder {
    pub(super) fn new(leaf: usize, rows: f64, cost: f64) -> Self {
        Self {
            leaves: 1 << leaf,
            steps: SmallVec::from([Step {
                leaf,
                lookup: None,
                rows,
            }]),
            rows,
            cost,
        }
    }
}

/// A leaf that is planned with the conditions of some edges.
pub(super) struct LookupPlan {
    leaf: usize,
    pub(super) edges: Edges,
    pub(super) plan: Plan,
    /// The cost of the first request to another node, and that of each run.
    pub(super) setup: f64,
    pub(super) run: f64,
}

/// The plans and estimates of a group's leaves.
pub(super) struct JoinPricer<'g, 'e> {
    pub(super) planner: &'g mut Planner<'e>,
    pub(super) graph: &'g JoinGraph<'g>,
    /// Each leaf with only its own conditions.
    pub(super) plans: Vec<Plan>,
    pub(super) lookups: Vec<LookupPlan>,
    estimates: Vec<EdgeEstimate>,
    /// The leaves that read catalog tables.
    pub(super) catalogs: Leaves,
    /// Whether each leaf may run more than once, if that has been asked.
    repeatable: Vec<Option<bool>>,
}

impl<'g, 'e> JoinPricer<'g, 'e> {
    pub(super) fn new(planner: &'g mut Planner<'e>, graph: &'g JoinGraph<'g>) -> Self {
        let (mut plans, mut catalogs) = (Vec::new(), 0);
        for (at, leaf) in graph.leaves.iter().enumerate() {
            let before = planner.catalog_scans;
            plans.push(
                planner.repeating(planner.is_repeated || leaf.is_lateral, |planner| {
                    planner.build(&leaf.rel, leaf.conditions.clone(), None)
                }),
            );
            catalogs |= Leaves::from(planner.catalog_scans > before) << at;
        }
        let mut pricer = Self {
            planner,
            graph,
            plans,
            lookups: Vec::new(),
            estimates: Vec::new(),
            catalogs,
            repeatable: vec![None; graph.leaves.len()],
        };
        pricer.estimates = graph
            .edges
            .iter()
            .map(|edge| pricer.estimate(edge))
            .collect();
        pricer
    }

    fn estimate(&mut self, edge: &Edge) -> EdgeEstimate {
        let (graph, mut hashes, mut key) = (self.graph, 0, None);
        for (at, leaf) in graph
            .leaves
            .iter()
            .enumerate()
            .filter(|(at, _)| edge.leaves & (1 << at) != 0)
        {
            if let Some(found) = equality(&edge.condition, &|id| leaf.columns.contains(id)) {
                (hashes, key) = (hashes | (1 << at), Some(found));
            }
        }
        // The distinct values, the rows of the table and the share without NULL. An unknown column counts as unique.
        let side = |expr: &Expr| match self.planner.facts(expr) {
            Some(facts) => (facts.distinct(), facts.rows, facts.present_share()),
            None => {
                let leaf = self
                    .plans
                    .get(graph.leaves_of(&expr.columns()).trailing_zeros() as usize);
                leaf.map_or((1.0, 1.0, 1.0), |plan| {
                    (plan.rows.max(1.0), plan.rows.max(1.0), 1.0)
                })
            }
        };
        let key_part = |expr: &Expr| {
            let facts = self
                .planner
                .facts(expr)
                .filter(|facts| facts.key_columns > 1)?;
            Some((
                graph.leaves_of(&expr.columns()),
                facts.key_columns,
                facts.rows,
            ))
        };
        let key_parts = key
            .iter()
            .flat_map(|key| [&key.left, &key.right])
            .filter_map(key_part)
            .collect();
        let (share, table_rows) = match key.map(|key| (side(&key.left), side(&key.right))) {
            Some(_) if edge.is_settled => (1.0, 0.0),
            Some((a, b)) => (a.2 * b.2 / a.0.max(b.0), a.1.max(b.1)),
            None => {
                let is_own = |id| graph.leaves.iter().any(|leaf| leaf.columns.contains(&id));
                let least = if edge.leaves.is_power_of_two() {
                    UNMATCHED_SHARE_MIN
                } else {
                    1e-4
                };
                (
                    self.planner
                        .share(std::slice::from_ref(&edge.condition), &is_own)
                        .max(least),
                    0.0,
                )
            }
        };
        let may_push = !edge.is_settled && !is_volatile(&edge.condition);
        EdgeEstimate {
            share,
            table_rows,
            key_parts,
            hashes,
            cost: cost::of_exprs([&edge.condition]),
            may_push,
        }
    }

    /// The edges that join a leaf to `joined`, and those that filter the result.
    pub(super) fn edges_of(&self, joined: Leaves, at: usize, leaf: &Leaf<'_>) -> (Edges, Edges) {
        let (mut on, mut after, mut classes) = (Edges::new(), Edges::new(), Edges::new());
        for (number, edge) in self.graph.edges.iter().enumerate() {
            if edge.leaves & !joined == 1 << at
                && !(edge.is_derived && edge.class.is_some_and(|class| classes.contains(&class)))
            {
                classes.extend(edge.class);
                if leaf.kind == JoinType::Inner || edge.owner == Some(at) {
                    &mut on
                } else {
                    &mut after
                }
                .push(number);
            }
        }
        (on, after)
    }

    fn estimates_of<'s>(&'s self, edges: &'s [usize]) -> impl Iterator<Item = &'s EdgeEstimate> {
        edges
            .iter()
            .filter_map(|number| self.estimates.get(*number))
    }

    /// The share of the pairs that satisfy these edges. Equalities together select at least one row of a table.
    fn share(&self, edges: &[usize]) -> f64 {
        let (mut equal, mut other, mut table_rows, mut classes) = (1.0, 1.0, 1.0, Edges::new());
        for (estimate, edge) in self.estimates_of(edges).zip(
            edges
                .iter()
                .filter_map(|number| self.graph.edges.get(*number)),
        ) {
            if edge.class.is_none_or(|class| !classes.contains(&class)) {
                *if estimate.table_rows > 0.0 {
                    &mut equal
                } else {
                    &mut other
                } *= estimate.share;
                table_rows = estimate.table_rows.max(table_rows);
            }
            classes.extend(edge.class);
        }
        // Columns that match a whole key are likely to reference it.
        let parts = || {
            self.estimates_of(edges)
                .flat_map(|estimate| &estimate.key_parts)
        };
        let whole_keys = parts().filter(|(leaf, columns, _)| {
            parts().filter(|(own, ..)| own == leaf).count() >= *columns
        });
        let key_rows = whole_keys.map(|(.., rows)| *rows).reduce(f64::max);
        f64::max(equal, 1.0 / key_rows.unwrap_or(table_rows).max(1.0)) * other
    }

    pub(super) fn conditions(&self, edges: &[usize]) -> Vec<Expr> {
        edges
            .iter()
            .filter_map(|number| self.graph.edges.get(*number))
            .map(|edge| edge.condition.clone())
            .collect()
    }

    /// The number of the leaf's plan for one row, with those of the edges `on` that may enter it.
    fn lookup(&mut self, at: usize, leaf: &Leaf<'_>, on: &[usize]) -> Option<usize> {
        // The cost of a function is unknown, and the executor passes keys to a catalog table itself.
        let is_opaque = |rel: &Rel| matches!(rel, Rel::FunctionScan { .. } | Rel::Virtual { .. });
        let is_repeatable =
            || !free::has_effects(&leaf.rel) && !free::any_operator(&leaf.rel, &is_opaque);
        let may_push = (self.planner.explores() || matches!(*leaf.rel, Rel::Scan { .. }))
            && *self
                .repeatable
                .get_mut(at)?
                .get_or_insert_with(is_repeatable);
        if !may_push && !leaf.is_lateral {
            return None;
        }
        let edges = Edges::from_iter(
            on.iter()
                .zip(self.estimates_of(on))
                .filter(|(_, own)| may_push && own.may_push)
                .map(|(number, _)| *number),
        );
        if let Some(known) = self
            .lookups
            .iter()
            .position(|known| known.leaf == at && known.edges == edges)
        {
            return Some(known);
        }
        let plan = if edges.is_empty() {
            self.plans.get(at)?.clone()
        } else {
            let conditions = leaf
                .conditions
                .iter()
                .cloned()
                .chain(self.conditions(&edges))
                .collect();
            self.planner.repeating(true, |planner| {
                planner.build(&leaf.rel, conditions, leaf.kind.rows_per_match())
            })
        };
        let (has_peers, wanted) = (self.planner.env.has_peers, leaf.kind.rows_per_match());
        let setup = if has_peers {
            cost::of_shared_requests(&plan)
        } else {
            0.0
        };
        let run = cost::of_run(&plan, wanted, wanted.unwrap_or(plan.rows), has_peers);
        self.lookups.push(LookupPlan {
            leaf: at,
            edges,
            plan,
            setup,
            run,
        });
        Some(self.lookups.len() - 1)
    }

    /// Adds a leaf by the cheaper method, or by lookups if the join must keep the order of its left rows.
    pub(super) fn extend(
        &mut self,
        order: &JoinOrder,
        at: usize,
        keeps_order: bool,
    ) -> Option<JoinOrder> {
        let (leaf, whole) = (self.graph.leaves.get(at)?, self.plans.get(at)?);
        let (on, after) = self.edges_of(order.leaves, at, leaf);
        let (whole_cost, mut matches) = (whole.cost.total, whole.rows * self.share(&on));
        let is_key = |edge: &EdgeEstimate| edge.hashes & (1 << at) != 0;
        let is_hashed = self.estimates_of(&on).any(is_key);
        let residual = self
            .estimates_of(&on)
            .filter(|edge| !is_key(edge))
            .map(|edge| edge.cost)
            .sum();
        let (mut cost, mut lookup) = (
            whole_cost
                + cost::of_join(
                    (order.rows, whole.rows),
                    is_hashed,
                    residual,
                    order.rows * matches,
                ),
            None,
        );
        let is_forced = keeps_order || leaf.is_lateral;
        if (is_forced || (!on.is_empty() && order.rows * (cost::LOOP + cost::GET) < cost))
            && let Some(number) = self.lookup(at, leaf, &on)
        {
            let found = self.lookups.get(number)?;
            if !is_hashed {
                matches = matches.min(found.plan.rows);
            }
            let total = found.setup + order.rows * found.run;
            let uses_key =
                found.plan.cost.total - found.setup < (whole_cost - found.setup) * LOOKUP_SHARE_MAX;
            // A small table looks as cheap as a lookup, but all of it joins the read set.
            if is_forced
                || (uses_key
                    && order.rows * leaf.kind.rows_per_match().unwrap_or(matches)
                        <= LOOKUP_ROWS_MAX
                    && total < cost + cost::SEEK)
            {
                (cost, lookup) = (total, Some(number));
            }
        }
        let growth = match leaf.kind {
            JoinType::Semi => matches.min(1.0),
            JoinType::Anti => (1.0 - matches).max(UNMATCHED_SHARE_MIN),
            JoinType::Inner => matches,
            _ => matches.max(1.0),
        };
        let rows = (order.rows * growth * self.share(&after)).clamp(1.0, cost::ROWS_MAX);
        let mut steps = order.steps.clone();
        steps.push(Step {
            leaf: at,
            lookup,
            rows,
        });
        (lookup.is_some() || !is_forced).then_some(JoinOrder {
            leaves: order.leaves | (1 << at),
            steps,
            rows,
            cost: order.cost + cost,
        })
    }
}
