//! The descent through a bound relation. Each operator passes the conditions that may move below it, and its goal,
//! on to its input.

use pontoon_base::error::SqlError;
use pontoon_base::interrupt;
use pontoon_base::stack::with_stack;
use pontoon_bind::tree::{Column, Expr, Rel, SetOp};
use pontoon_types::Datum;

use crate::access::{ScannedTable, catalog_key};
use crate::node::{Op, Plan};
use crate::planner::{Goal, Planner};
use crate::rules::{claims, early_end, guards, pushdown};
use crate::{cost, free};

/// The guessed rows of a catalog table with and without a key, and of the result of an earlier step.
const KEYED_CATALOG_ROWS: f64 = 10.0;
const CATALOG_ROWS: f64 = 200.0;
const STEP_ROWS: f64 = 1_000.0;
/// The guessed rows of a set-returning function in a select list.
const SET_ROWS: f64 = 10.0;
/// The share of its input that an operator is taken to keep, before that input is planned.
const KEPT_SHARE: f64 = 0.3;

/// An empty plan if a condition is constant false or NULL. The input is then never evaluated, so it cannot
/// fail.
pub(crate) fn empty_if_false<'e>(
    rel: &Rel,
    conditions: impl IntoIterator<Item = &'e Expr>,
) -> Option<Plan> {
    let is_never = |condition: &Expr| matches!(condition, Expr::Const(value, _) if !matches!(value, Datum::Bool(true)));
    conditions
        .into_iter()
        .any(is_never)
        .then(|| Plan::new(Op::Empty, rel.output(), 0.0))
}

/// The plan with exactly these of its columns, in this order.
pub(crate) fn with_columns(plan: Plan, columns: Vec<Column>) -> Plan {
    match plan
        .columns
        .iter()
        .map(|c| c.id)
        .eq(columns.iter().map(|c| c.id))
    {
        true => plan,
        false => plan.projected(free::references(&columns), columns),
    }
}

impl Planner<'_> {
    /// Plans `rel` with `conditions` applied, for a consumer of its first `rows` rows in any order.
    pub(crate) fn build(&mut self, rel: &Rel, conditions: Vec<Expr>, rows: Option<f64>) -> Plan {
        self.build_for(rel, conditions, Goal { order: &[], rows })
            .unwrap_or_else(|| {
                interrupt::unwind(SqlError::internal("an operator has no plan"));
                Plan::new(Op::Empty, rel.output(), 0.0)
            })
    }

    /// Plans `rel` with `conditions` applied; they name columns of `rel` or of enclosing rows. `None` if the goal's
    /// order needs a sort.
    pub(crate) fn build_for(
        &mut self,
        rel: &Rel,
        conditions: Vec<Expr>,
        goal: Goal<'_>,
    ) -> Option<Plan> {
        interrupt::checkpoint();
        self.operators += 1;
        if let Some(plan) = empty_if_false(rel, &conditions) {
            return Some(plan);
        }
        with_stack(|| match rel {
            Rel::Scan {
                table,
                columns,
                indexes,
                alias,
            } => self.table_scan(
                ScannedTable {
                    table,
                    columns,
                    computed: indexes,
                    alias: alias.as_ref(),
                },
                conditions,
                goal,
            ),
            Rel::TreeScan {
                tree,
                columns,
                alias,
            } => self.tree_scan((tree, alias.as_ref()), columns, conditions, goal),
            Rel::Filter { input, predicate } => self.filtered(input, predicate, conditions, goal),
            Rel::Join { .. } => self.join_group(rel, conditions, goal),
            _ => {
                let mut above = conditions;
                let below = pushdown::movable(rel, &mut above);
                let goal = if above.is_empty() {
                    goal
                } else {
                    goal.before(KEPT_SHARE)
                };
                let plan = match rel {
                    _ if !goal.order.is_empty() && !keeps_order(rel) => return None,
                    Rel::Unit
                    | Rel::Virtual { .. }
                    | Rel::Values { .. }
                    | Rel::FunctionScan { .. }
                    | Rel::CteRef { .. } => self.source(rel, &above),
                    _ => self.operator(rel, below, goal)?,
                };
                (above.is_empty() || guards::may_sort_early(&plan, goal.order))
                    .then(|| self.filter(plan, above))
            }
        })
    }

    /// Puts `conditions`, if there are any, into a filter.
    pub(crate) fn filter(&mut self, input: Plan, conditions: Vec<Expr>) -> Plan {
        if conditions.is_empty() {
            return input;
        }
        let rows = input.rows
            * self.share(&conditions, &|id| {
                input.columns.iter().any(|own| own.id == id)
            });
        input.below(rows.max(1.0), |input| Op::Filter { input, conditions })
    }

    /// Plans an operator without inputs, whose rows `conditions` will filter.
    fn source(&mut self, rel: &Rel, conditions: &[Expr]) -> Plan {
        let (op, rows) = match rel {
            Rel::Virtual { table, columns } => {
                self.catalog_scans += 1;
                let key = catalog_key::find(table, columns, conditions).map(Box::new);
                let rows = if key.is_some() {
                    KEYED_CATALOG_ROWS
                } else {
                    CATALOG_ROWS
                };
                (
                    Op::Virtual {
                        table,
                        key,
                        positions: columns.iter().map(|(at, _)| *at).collect(),
                    },
                    rows,
                )
            }
            Rel::Values { rows, .. } => (Op::Values(rows.clone()), rows.len() as f64),
            Rel::FunctionScan {
                function,
                args,
                ordinality,
                ..
            } => (
                Op::Function {
                    function: function.clone(),
                    args: args.clone(),
                    ordinality: ordinality.is_some(),
                },
                self.function_rows(function, args),
            ),
            Rel::CteRef { cte, columns } => {
                let is_on_demand = self.env.has_steps_on_demand && !self.ctes.contains_key(cte);
                // Its rows come one at a time, so each looks up its matches until a hash table is cheaper.
                let of_step = if is_on_demand { 1.0 } else { STEP_ROWS };
                let (rows, defined) = self.ctes.get(cte).cloned().unwrap_or((of_step, Vec::new()));
                free::references(&defined)
                    .iter()
                    .zip(columns)
                    .for_each(|(expr, column)| self.inherit_facts(expr, column));
                (
                    Op::CteRef {
                        cte: *cte,
                        positions: (0..columns.len()).collect(),
                        is_batched: self.batched_ctes.contains(cte) && !self.is_repeated,
                        is_on_demand,
                    },
                    rows,
                )
            }
            _ => (Op::Unit, 1.0),
        };
        Plan::new(op, rel.output(), rows)
    }

    /// Plans an operator with inputs. `below` is the result of [`pushdown::movable`].
    fn operator(&mut self, rel: &Rel, below: Vec<Expr>, goal: Goal<'_>) -> Option<Plan> {
        Some(match rel {
            Rel::Project { input, exprs } => {
                let order = pushdown::order_over(goal.order, exprs)?;
                let input = self.build_for(
                    input,
                    below,
                    Goal {
                        order: &order,
                        ..goal
                    },
                )?;
                exprs
                    .iter()
                    .for_each(|(expr, column)| self.inherit_facts(expr, column));
                let (exprs, columns) = exprs.iter().cloned().unzip();
                input.projected(exprs, columns)
            }
            Rel::ProjectSet { input, sets } => {
                let input = Box::new(self.build(input, below, None));
                let columns = input
                    .columns
                    .iter()
                    .chain(sets.iter().map(|(.., column)| column))
                    .cloned()
                    .collect();
                let (rows, sets) = (
                    input.rows * SET_ROWS,
                    sets.iter()
                        .map(|(function, args, _)| (function.clone(), args.clone()))
                        .collect(),
                );
                Plan::new(Op::ProjectSet { input, sets }, columns, rows)
            }
            // The input's own conditions go first: a pushed one may have an operand that fails for any row.
            Rel::Barrier { input } if let Rel::Filter { input, predicate } = &**input => {
                let own = self.conjuncts(predicate);
                self.build_for(input, own.into_iter().chain(below).collect(), goal)?
            }
            Rel::Barrier { input } => self.build_for(input, below, goal)?,
            Rel::Aggregate { .. } => self.aggregate(rel, below, goal)?,
            Rel::Window { input, calls } => {
                let input = Box::new(self.build(input, below, None));
                let columns = input
                    .columns
                    .iter()
                    .chain(calls.iter().map(|(_, column)| column))
                    .cloned()
                    .collect();
                let (rows, calls) = (
                    input.rows,
                    calls.iter().map(|(call, _)| call.clone()).collect(),
                );
                Plan::new(Op::Window { input, calls }, columns, rows)
            }
            Rel::Distinct { input, on } => self.distinct(input, on, below, goal)?,
            Rel::Sort { input, keys } => self.sorted(
                input,
                below,
                Goal {
                    order: keys,
                    ..goal
                },
            ),
            Rel::Limit { .. } => self.limit(rel, true)?,
            Rel::Lock { input, locks } => {
                let mut input = self
                    .limit(input, false)
                    .unwrap_or_else(|| self.build(input, below, goal.rows));
                // Without a limit the result depends on every row that the search passes over.
                if matches!(input.op, Op::Limit { .. }) || goal.rows.is_some() {
                    claims::mark_candidates(&mut input, locks);
                }
                let rows = input.rows;
                input.below(rows, |input| Op::Lock {
                    input,
                    locks: locks.clone(),
                })
            }
            Rel::SetOp { .. } => self.set_operation(rel, &below, goal)?,
            _ => self.with(rel, below, goal)?,
        })
    }

    fn aggregate(&mut self, rel: &Rel, below: Vec<Expr>, goal: Goal<'_>) -> Option<Plan> {
        let Rel::Aggregate {
            input,
            keys,
            sets,
            grouping,
            calls,
        } = rel
        else {
            return None;
        };
        let is_total = keys.is_empty() && sets.is_none() && grouping.is_empty();
        let input = if !goal.order.is_empty() {
            let is_key = |expr: &Expr| matches!(expr, Expr::Column(id, _) if keys.iter().any(|(_, key)| key.id == *id));
            let order = pushdown::order_over(goal.order, keys)
                .filter(|_| sets.is_none() && goal.order.iter().all(|key| is_key(&key.expr)))?;
            self.presorted(
                input,
                below,
                Goal {
                    order: &order,
                    ..goal.before(KEPT_SHARE)
                },
            )?
        } else if is_total && calls.is_empty() {
            // HAVING alone: one row, whatever the input has.
            return Some(Plan::new(Op::Unit, Vec::new(), 1.0));
        } else {
            let extremes = is_total.then(|| self.extreme_rows(input, calls)).flatten();
            Goal::default().cheaper(self.build(input, below, None), extremes)
        };
        keys.iter()
            .for_each(|(expr, column)| self.inherit_facts(expr, column));
        let rows = self.groups(keys.iter().map(|(expr, _)| expr), input.rows);
        let op = Op::Aggregate {
            input: Box::new(input),
            keys: keys.iter().map(|(e, _)| e.clone()).collect(),
            sets: sets.clone(),
            grouping: grouping.iter().map(|(g, _)| g.clone()).collect(),
            calls: calls.iter().map(|(c, _)| c.clone()).collect(),
        };
        Some(Plan::new(op, rel.output(), rows))
    }

    fn distinct(
        &mut self,
        input: &Rel,
        on: &[Expr],
        below: Vec<Expr>,
        goal: Goal<'_>,
    ) -> Option<Plan> {
        let all = free::references(&input.output());
        let (input, on) = match (goal.order, on) {
            ([], []) => (self.build(input, below, None), on),
            ([], _) => (self.build(input, below, goal.before(KEPT_SHARE).rows), on),
            // DISTINCT ON keeps the order in both engines.
            (_, []) if goal.rows.is_some() => (
                self.build_for(input, below, goal.before(KEPT_SHARE))?,
                all.as_slice(),
            ),
            _ => return None,
        };
        let rows = self.groups(if on.is_empty() { &all } else { on }, input.rows);
        Some(input.below(rows, |input| Op::Distinct {
            input,
            on: on.to_vec(),
        }))
    }

    fn set_operation(&mut self, rel: &Rel, below: &[Expr], goal: Goal<'_>) -> Option<Plan> {
        let Rel::SetOp {
            op,
            all,
            left,
            right,
            columns,
        } = rel
        else {
            return None;
        };
        let goal = Goal {
            rows: goal.rows.filter(|_| *op == SetOp::Union && *all),
            ..goal
        };
        if !goal.order.is_empty() && goal.rows.is_none() {
            return None;
        }
        let mut side = |side: &Rel| {
            let own = side.output();
            let exprs = Vec::from_iter(
                free::references(&own)
                    .into_iter()
                    .zip(columns.iter().cloned()),
            );
            let below = below
                .iter()
                .map(|condition| pushdown::over(condition, &exprs))
                .collect::<Option<_>>()?;
            let plan = self.sorted(
                side,
                below,
                Goal {
                    order: &pushdown::order_over(goal.order, &exprs)?,
                    ..goal
                },
            );
            exprs
                .iter()
                .for_each(|(expr, column)| self.inherit_facts(expr, column));
            Some(match goal.order {
                [] => with_columns(plan, own),
                _ => plan.projected(free::references(&own), columns.clone()),
            })
        };
        let (right, left) = (side(right)?, side(left)?);
        let rows = if *op == SetOp::Union {
            left.rows + right.rows
        } else {
            left.rows
        };
        let op = match goal.order {
            [] => Op::SetOp {
                op: *op,
                all: *all,
                left: Box::new(left),
                right: Box::new(right),
            },
            order => Op::Append {
                branches: vec![left, right],
                pruning: None,
                merge: order.to_vec(),
            },
        };
        Some(Plan::new(op, columns.clone(), rows))
    }

    fn with(&mut self, rel: &Rel, below: Vec<Expr>, goal: Goal<'_>) -> Option<Plan> {
        let Rel::With {
            cte,
            query,
            recursive,
            body,
            name,
            ..
        } = rel
        else {
            return None;
        };
        if let Some(body) = early_end::within_its_reader(rel) {
            return self.build_for(&body, below, goal);
        }
        let may_be_batched = recursive.is_none() && !self.is_repeated && !free::has_effects(query);
        let query = Box::new(with_columns(
            self.build(query, Vec::new(), None),
            query.output(),
        ));
        self.ctes.insert(*cte, (query.rows, query.columns.clone()));
        if may_be_batched && (query.rows > cost::BATCHED_ROWS_MIN || self.env.forces_batches) {
            self.batched_ctes.insert(*cte);
        }
        let recursive = recursive.as_ref().map(|(step, all)| {
            let plan = self.repeating(true, |planner| planner.build(step, Vec::new(), None));
            self.ctes.insert(
                *cte,
                (
                    query.rows + plan.rows * cost::ITERATIONS,
                    query.columns.clone(),
                ),
            );
            (Box::new(with_columns(plan, step.output())), *all)
        });
        let body = self.build_for(body, below, goal)?;
        let rows = body.rows;
        Some(body.below(rows, |body| Op::With {
            cte: *cte,
            query,
            recursive,
            body,
            name: std::sync::Arc::clone(name),
        }))
    }
}

/// Whether an operator can pass on an order that its input has.
fn keeps_order(rel: &Rel) -> bool {
    matches!(
        rel,
        Rel::Project { .. }
            | Rel::Barrier { .. }
            | Rel::Aggregate { .. }
            | Rel::Distinct { .. }
            | Rel::SetOp { .. }
            | Rel::With { .. }
    )
}
