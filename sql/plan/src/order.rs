//! Plans ORDER BY and LIMIT. An order comes from an index, from an index for its first keys and a sort of each
//! run, or from a sort.

use pontoon_bind::tree::{Expr, Rel, SortKey};

use crate::node::{Cost, Op, Plan};
use crate::planner::{Goal, Planner};
use crate::rules::late_projection;
use crate::{cost, prune};

/// The longest start of an order that is looked for in an index.
const PRESORTED_KEYS_MAX: usize = 3;
/// The guessed rows of a LIMIT or OFFSET whose value is not known.
const UNKNOWN_COUNT: f64 = 100.0;
/// The largest LIMIT, with its OFFSET, whose rows the row engine may collect.
const SHORT_LIMIT_MAX: f64 = 10_000.0;

fn sort(input: Plan, keys: &[SortKey]) -> Plan {
    let (rows, mut keys) = (input.rows, keys.to_vec());
    if matches!(input.op, Op::Distinct { .. }) {
        // Break ties by the remaining columns, to match PostgreSQL, which sorts by all columns for DISTINCT.
        for column in &input.columns {
            if !keys
                .iter()
                .any(|key| matches!(key.expr, Expr::Column(id, _) if id == column.id))
            {
                keys.push(SortKey {
                    expr: Expr::Column(column.id, column.ty),
                    descending: false,
                    nulls_first: false,
                });
            }
        }
    }
    input.below(rows, |input| Op::Sort { input, keys })
}

impl Planner<'_> {
    /// Plans `rel` in the goal's order.
    pub(crate) fn sorted(&mut self, rel: &Rel, conditions: Vec<Expr>, goal: Goal<'_>) -> Plan {
        if goal.order.is_empty() {
            return self.build(rel, conditions, goal.rows);
        }
        let mut ordered = self
            .explores()
            .then(|| self.build_for(rel, conditions.clone(), goal))
            .flatten();
        if let Some(plan) = ordered.take_if(|plan| plan.cost_of(goal.rows) < cost::NEGLIGIBLE) {
            return plan;
        }
        let mut best = goal.cheaper(
            sort(self.build(rel, conditions.clone(), None), goal.order),
            ordered,
        );
        for count in (1..goal.order.len()).take(PRESORTED_KEYS_MAX) {
            if self.explores() && best.cost.first > cost::BATCH_SETUP {
                let start = Goal {
                    order: goal.order.split_at(count).0,
                    ..goal
                };
                best = goal.cheaper(
                    best,
                    self.presorted(rel, conditions.clone(), start)
                        .map(|runs| sort(runs, goal.order)),
                );
            }
        }
        best
    }

    /// Plans `rel` for an operator that takes its first rows in runs of equal sort keys.
    pub(crate) fn presorted(
        &mut self,
        rel: &Rel,
        conditions: Vec<Expr>,
        goal: Goal<'_>,
    ) -> Option<Plan> {
        goal.rows.filter(|rows| *rows <= SHORT_LIMIT_MAX)?;
        let input = self.build_for(rel, conditions, goal)?;
        // With keys that the conditions fix, all rows would be one run.
        let first =
            std::iter::successors(Some(&input), |plan| prune::children(plan).first().copied())
                .last()?;
        if !matches!(&first.op, Op::Scan(scan) if scan.is_ordered) {
            return None;
        }
        let (rows, runs) = (
            input.rows,
            self.groups(goal.order.iter().map(|key| &key.expr), input.rows),
        );
        let cost = Cost {
            first: input.cost.of_share(1.0 / runs),
            ..input.cost
        };
        Some(Plan {
            cost,
            ..input.below(rows, |input| Op::Presorted {
                input,
                keys: goal.order.to_vec(),
            })
        })
    }

    /// Plans `rel` if it is a limit. With `may_project`, the plan may end with a projection instead.
    pub(crate) fn limit(&mut self, rel: &Rel, may_project: bool) -> Option<Plan> {
        let Rel::Limit {
            input,
            limit,
            offset,
            with_ties,
        } = rel
        else {
            return None;
        };
        let mut count = |expr: &Expr| {
            self.count(expr)
                .or(self.env.value(expr).is_none().then_some(UNKNOWN_COUNT))
        };
        let (taken, skipped) = (
            limit.as_ref().and_then(&mut count),
            offset.as_ref().and_then(count).unwrap_or(0.0).max(0.0),
        );
        let needed = taken
            .map(|taken| taken.max(1.0) + skipped)
            .filter(|_| with_ties.is_none());
        let split = (may_project && needed.is_some())
            .then(|| late_projection::split(input))
            .flatten();
        let plan = self.build(
            split.as_ref().map_or(input, |(early, _)| early),
            Vec::new(),
            needed,
        );
        let cost = Cost {
            first: plan.cost_of(Some(skipped)),
            total: plan.cost_of(needed),
        };
        let rows = (plan.rows - skipped)
            .min(taken.unwrap_or(f64::MAX))
            .max(1.0);
        let op = |input| Op::Limit {
            input,
            limit: limit.clone(),
            offset: offset.clone(),
            with_ties: with_ties.clone(),
            is_short: needed.is_some_and(|rows| rows <= SHORT_LIMIT_MAX),
        };
        let limited = Plan {
            cost,
            ..plan.below(rows, op)
        };
        Some(match split {
            Some((_, late)) => late.compute(limited, rel),
            None => limited,
        })
    }
}
