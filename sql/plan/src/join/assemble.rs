//! Builds the plan of a group. For a consumer of its first rows it also tries to start with a leaf that delivers
//! these early, in the wanted order, and to look the others up.

use pontoon_bind::tree::{Expr, Rel};

use super::graph::{JoinGraph, Leaves};
use super::step::{JoinOrder, JoinPricer, Step};
use crate::build::empty_if_false;
use crate::node::{Cost, HashedLookup, JoinType, Op, Plan};
use crate::planner::{Goal, Planner};
use crate::rules::decorrelation::{ctes_if_independent, keys_and_residual, with_hash_table};
use crate::rules::guards;
use crate::{cost, free};

/// The leaves that are tried as the start for the first rows in any order.
const EARLY_STARTS_MAX: usize = 3;

/// With `lateral`, `right` runs for each left row.
fn join(
    kind: JoinType,
    [left, right]: [Plan; 2],
    conditions: Vec<Expr>,
    lateral: bool,
    rows: f64,
) -> Plan {
    let (keys, residual) = match lateral {
        true => (Vec::new(), conditions),
        false => keys_and_residual(conditions, &free::ids(&right.columns)),
    };
    // DataFusion cannot run a subquery for each pair within a join.
    if kind == JoinType::Inner && !keys.is_empty() && residual.iter().any(Expr::has_subquery) {
        let columns = left.columns.iter().chain(&right.columns).cloned().collect();
        let (left, right) = (Box::new(left), Box::new(right));
        let pairs = Plan::new(
            Op::Join {
                kind,
                left,
                right,
                keys,
                residual: Vec::new(),
                lateral,
            },
            columns,
            rows,
        );
        return pairs.below(rows, |input| Op::Filter {
            input,
            conditions: residual,
        });
    }
    let joined = right
        .columns
        .iter()
        .filter(|_| !matches!(kind, JoinType::Semi | JoinType::Anti));
    let columns = left.columns.iter().chain(joined).cloned().collect();
    Plan::new(
        Op::Join {
            kind,
            left: Box::new(left),
            right: Box::new(right),
            keys,
            residual,
            lateral,
        },
        columns,
        rows,
    )
}

impl Planner<'_> {
    /// Plans the group that `rel` is the top of.
    pub(crate) fn join_group(
        &mut self,
        rel: &Rel,
        conditions: Vec<Expr>,
        goal: Goal<'_>,
    ) -> Option<Plan> {
        if !matches!(rel, Rel::Join { .. }) && !conditions.iter().any(Expr::has_subquery) {
            return self.build_for(rel, conditions, goal);
        }
        let mut graph = JoinGraph::of(self, rel, conditions);
        if let Some(plan) = empty_if_false(rel, &graph.above) {
            return Some(plan);
        }
        match graph.leaves.as_slice() {
            [only]
                if let Rel::Join {
                    left, right, on, ..
                } = &*only.rel =>
            {
                let joined = goal
                    .order
                    .is_empty()
                    .then(|| self.full_join([left, right], on.as_ref()))?;
                return Some(self.filter(joined, graph.above));
            }
            [only] => return self.build_for(&only.rel, graph.above, goal),
            _ if !goal.order.is_empty() && goal.rows.is_none() => return None,
            _ => {}
        }
        graph.assign_conditions();
        graph.derive_values();
        graph.derive_edges();
        let is_own = |id| graph.leaves.iter().any(|leaf| leaf.columns.contains(&id));
        let goal = goal.before(self.share(&graph.above, &is_own));
        let joined = JoinPricer::new(self, &graph).best(goal)?;
        Some(
            graph
                .postponed
                .compute(self.filter(joined, graph.above), rel),
        )
    }

    fn full_join(&mut self, sides: [&Rel; 2], on: Option<&Expr>) -> Plan {
        let sides = sides.map(|side| self.build(side, Vec::new(), None));
        let rows = sides.iter().map(|side| side.rows).fold(1.0, f64::max);
        join(
            JoinType::Full,
            sides,
            on.map(|on| self.conjuncts(on)).unwrap_or_default(),
            false,
            rows,
        )
    }
}

impl JoinPricer<'_, '_> {
    fn best(mut self, goal: Goal<'_>) -> Option<Plan> {
        let first = self.first_order()?;
        let share = goal.rows.map_or(1.0, |rows| rows / first.rows);
        let mut starts = self.starts();
        if !goal.order.is_empty() {
            let sorted = goal
                .order
                .iter()
                .flat_map(|key| free::of_expr(&key.expr))
                .collect();
            let at = self
                .graph
                .leaves
                .iter()
                .position(|leaf| leaf.columns.is_superset(&sorted))?;
            let (start, order) = self.early(
                starts.iter().find(|start| start.leaves == 1 << at)?,
                goal,
                share,
            )?;
            return self.assemble(start, &order);
        }
        let (mut start, mut order) = (None, self.improve(first));
        starts.retain(|_| share < 0.5 && order.cost > cost::NEGLIGIBLE && self.planner.explores());
        for other in starts.iter().take(EARLY_STARTS_MAX) {
            if let Some((plan, early)) = self
                .early(other, goal, share)
                .filter(|(_, early)| early.cost < order.cost)
            {
                (start, order) = (Some(plan), early);
            }
        }
        let start = start.or_else(|| self.start_of(order.steps.first()?.leaf))?;
        self.assemble(start, &order)
    }

    /// The plan of a first leaf, and the order of lookups from it, for this share of the group's rows.
    fn early(
        &mut self,
        start: &JoinOrder,
        goal: Goal<'_>,
        share: f64,
    ) -> Option<(Plan, JoinOrder)> {
        let mut order = self.greedy(
            JoinOrder {
                cost: 0.0,
                ..start.clone()
            },
            true,
        )?;
        let (leaf, rows) = (
            self.graph.leaves.get(start.steps.first()?.leaf)?,
            Some((start.rows * share).max(1.0)),
        );
        let plan = self
            .planner
            .sorted(&leaf.rel, leaf.conditions.clone(), Goal { rows, ..goal });
        order.cost = order.cost * share.max(1.0 / start.rows).min(1.0) + plan.cost_of(rows);
        guards::may_sort_early(&plan, goal.order).then_some((plan, order))
    }

    fn take_whole(&mut self, leaf: usize) -> Option<Plan> {
        Some(std::mem::replace(
            self.plans.get_mut(leaf)?,
            Plan::new(Op::Empty, Vec::new(), 0.0),
        ))
    }

    fn start_of(&mut self, leaf: usize) -> Option<Plan> {
        let plan = self.take_whole(leaf)?;
        let Some(keys) = self.semi_keys(leaf) else {
            return Some(plan);
        };
        let (rows, keys) = (
            plan.rows,
            Vec::from_iter(
                plan.columns
                    .iter()
                    .filter(|own| keys.contains(&own.id))
                    .cloned(),
            ),
        );
        Some(
            plan.projected(free::references(&keys), keys)
                .below(rows, |input| Op::Distinct {
                    input,
                    on: Vec::new(),
                }),
        )
    }

    fn assemble(&mut self, mut plan: Plan, order: &JoinOrder) -> Option<Plan> {
        let (first, rest) = order.steps.split_first()?;
        let mut joined = 1 << first.leaf;
        for step in rest {
            plan = self.join_step(plan, joined, *step)?;
            joined |= 1 << step.leaf;
        }
        Some(plan)
    }

    fn join_step(&mut self, left: Plan, joined: Leaves, step: Step) -> Option<Plan> {
        let (leaf, all) = (
            self.graph.leaves.get(step.leaf)?,
            self.take_whole(step.leaf)?,
        );
        let (mut on, after) = self.edges_of(joined, step.leaf, leaf);
        let rows = if after.is_empty() {
            step.rows
        } else {
            step.rows.max(left.rows)
        };
        let plan = match step.lookup.and_then(|number| self.lookups.get_mut(number)) {
            None => join(leaf.kind, [left, all], self.conditions(&on), false, rows),
            Some(lookup) => {
                let cost = Cost {
                    first: left.cost.first + lookup.setup + lookup.run * left.rows.min(1.0),
                    total: left.cost.total + lookup.setup + left.rows * lookup.run,
                };
                let (pushed, mut right) = (
                    lookup.edges.clone(),
                    std::mem::replace(&mut lookup.plan, Plan::new(Op::Empty, Vec::new(), 0.0)),
                );
                on.retain(|edge| !pushed.contains(edge));
                let (keys, residual) = keys_and_residual(self.conditions(&pushed), &leaf.columns);
                if !keys.is_empty()
                    && let Some(ctes) =
                        ctes_if_independent(&leaf.rel, &leaf.columns, &leaf.conditions)
                {
                    right = with_hash_table(
                        right,
                        HashedLookup {
                            all,
                            keys,
                            residual,
                            ctes,
                        },
                    );
                }
                Plan {
                    cost,
                    ..join(leaf.kind, [left, right], self.conditions(&on), true, rows)
                }
            }
        };
        Some(match after.is_empty() {
            true => plan,
            false => plan.below(step.rows, |input| Op::Filter {
                input,
                conditions: self.conditions(&after),
            }),
        })
    }
}
