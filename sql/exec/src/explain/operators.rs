//! [`PlanPrinter`]: turns a plan into PostgreSQL's nodes. A projection, a filter, a lookup and a WITH have no node of
//! their own, and add to that of their input.

use std::collections::HashMap;
use std::sync::Arc;

use pontoon_base::stack::with_stack;
use pontoon_bind::tree::{Column, Expr, SetOp, SubqueryKind};
use pontoon_plan::free;
use pontoon_plan::node::{HashedLookup, JoinKey, JoinType, Op, Plan};
use pontoon_plan::prune::{children, for_each_expr};
use pontoon_types::registry::registry;
use serde_json::Value;

use super::expression::Names;
use super::report::ShownNode;
use crate::context::ExecContext;
use crate::measure::{Choice, Measured};

/// The width that a value of variable length is shown with.
const VARIABLE_BYTES: u32 = 32;
/// A computed column with a longer expression is shown by its name: nested ones can double at each level.
const COMPUTED_TEXT_BYTES_MAX: usize = 2_000;

pub(super) struct PlanPrinter<'a> {
    pub(super) names: Names<'a>,
    /// How often each alias has been repeated.
    pub(super) aliases: HashMap<String, usize>,
    pub(super) ctes: HashMap<u32, String>,
    /// The CTEs whose recursive part is being printed.
    pub(super) recursions: Vec<u32>,
    measured: &'a HashMap<u64, Measured>,
    pub(super) choices: &'a HashMap<u64, Choice>,
    is_verbose: bool,
}

fn source_count(plan: &Plan) -> usize {
    let inputs = children(plan);
    let all = inputs
        .iter()
        .copied()
        .chain(plan.subplans.iter().map(|subplan| &*subplan.plan));
    usize::from(inputs.is_empty())
        + all
            .map(|own| with_stack(|| source_count(own)))
            .sum::<usize>()
}

fn references(columns: &[Column]) -> Vec<Expr> {
    columns
        .iter()
        .map(|column| Expr::Column(column.id, column.ty))
        .collect()
}

impl<'a> PlanPrinter<'a> {
    pub(super) fn new(
        cx: &'a ExecContext,
        plans: &[Arc<Plan>],
        (measured, choices): (&'a HashMap<u64, Measured>, &'a HashMap<u64, Choice>),
        is_verbose: bool,
    ) -> Self {
        let qualifies = plans.iter().map(|plan| source_count(plan)).sum::<usize>() > 1;
        Self {
            names: Names {
                cx,
                columns: HashMap::new(),
                subqueries: HashMap::new(),
                qualifies,
                scanned: None,
            },
            aliases: HashMap::new(),
            ctes: HashMap::new(),
            recursions: Vec::new(),
            measured,
            choices,
            is_verbose,
        }
    }

    pub(super) fn node(&mut self, plan: &Plan) -> ShownNode {
        let own = self.measured.get(&plan.id).copied();

        let mut node = with_stack(|| self.operator(plan));
        node.measured = match (&plan.op, node.measured, own) {
            (Op::Filter { .. }, Some(below), Some(own)) => Some(Measured {
                removed: below.removed + below.rows.saturating_sub(own.rows),
                ..own
            }),
            (Op::Project { .. }, Some(below), Some(own)) => Some(Measured {
                first: own.first,
                total: own.total,
                ..below
            }),
            (_, Some(below), _) => Some(below),
            (_, None, own) => Some(own.unwrap_or_default()),
        };
        let bytes = |column: &Column| {
            registry()
                .type_info(column.ty.oid)
                .and_then(|info| u32::try_from(info.len).ok())
        };
        (node.cost, node.rows) = (plan.cost, plan.rows);
        node.row_bytes = plan
            .columns
            .iter()
            .map(|column| bytes(column).unwrap_or(VARIABLE_BYTES))
            .sum();
        if self.is_verbose {
            node.output = self.texts(&references(&plan.columns));
        }
        node
    }

    fn texts(&self, exprs: &[Expr]) -> Vec<String> {
        exprs.iter().map(|expr| self.names.expr(expr)).collect()
    }

    fn name_as(&mut self, column: &Column, text: String) {
        let text = if text.len() > COMPUTED_TEXT_BYTES_MAX {
            column.name.to_string()
        } else {
            text
        };
        self.names.columns.insert(column.id, (None, text));
    }

    /// Names columns by the expressions that compute them.
    fn name_all(&mut self, columns: &[Column], exprs: &[Expr]) {
        for (column, expr) in columns.iter().zip(exprs) {
            match expr {
                Expr::Column(id, _) if let Some(known) = self.names.columns.get(id).cloned() => {
                    drop(self.names.columns.insert(column.id, known))
                }
                other => self.name_as(column, format!("({})", self.names.expr(other))),
            }
        }
    }

    pub(super) fn add_conditions(
        &mut self,
        node: &mut ShownNode,
        name: &'static str,
        conditions: &[Expr],
    ) {
        if conditions.is_empty() {
            return;
        }
        self.names.scanned = node.alias.clone().filter(|_| !self.is_verbose);
        let text = self.names.conditions(conditions);
        self.names.scanned = None;
        match node.details.iter_mut().find(|(own, _)| *own == name) {
            Some((_, Value::String(earlier))) => *earlier = format!("({earlier} AND {text})"),
            _ => node.details.push((name, text.into())),
        }
    }

    /// Adds the plans of an operator's subqueries, each where it first occurs.
    pub(super) fn add_subplans(&mut self, plan: &Plan, node: &mut ShownNode) {
        let mut queries = Vec::new();
        for_each_expr(plan, &mut |expr| free::subqueries(expr, &mut queries));
        for (query, subplan) in queries.into_iter().zip(&plan.subplans) {
            if self.names.subqueries.contains_key(&query.id) {
                continue;
            }
            let (shown, earlier) = (self.node(&subplan.plan), self.names.subqueries.len());
            let (number, is_comparison) = (
                earlier + 1,
                matches!(query.kind, SubqueryKind::Compare { .. }),
            );
            if subplan.free.is_empty() && !is_comparison {
                let at = node
                    .inputs
                    .iter()
                    .take_while(|input| input.label.is_some())
                    .count();
                node.inputs.insert(
                    at,
                    shown.labelled(
                        "InitPlan",
                        format!("InitPlan {number} (returns ${earlier})"),
                    ),
                );
                self.names
                    .subqueries
                    .insert(query.id, format!("${earlier}"));
            } else {
                node.inputs
                    .push(shown.labelled("SubPlan", format!("SubPlan {number}")));
                self.names
                    .subqueries
                    .insert(query.id, format!("(SubPlan {number})"));
            }
        }
    }

    fn hash_conditions(&self, keys: &[JoinKey]) -> String {
        let parts = Vec::from_iter(keys.iter().map(|key| {
            format!(
                "({} = {})",
                self.names.expr(&key.left),
                self.names.expr(&key.right)
            )
        }));
        if parts.len() == 1 {
            parts.concat()
        } else {
            format!("({})", parts.join(" AND "))
        }
    }

    /// Shows the hash table of a lookup if it was built, or would be after a few runs.
    fn lookup(&mut self, input: &Plan, hashed: &HashedLookup) -> ShownNode {
        let mut node = self.node(input);
        if self.measured.contains_key(&hashed.all.id)
            || (self.measured.is_empty() && hashed.all.cost.total < 2.0 * input.cost.total)
        {
            let names = self.names.columns.clone();
            let all = self.node(&hashed.all);
            let table = ShownNode::new("Hash")
                .with("Hash Cond", self.hash_conditions(&hashed.keys))
                .above(all);
            node.inputs
                .push(table.labelled("SubPlan", "Later Loops".to_owned()));
            self.names.columns = names;
        }
        node
    }

    fn operator(&mut self, plan: &Plan) -> ShownNode {
        let mut node = match &plan.op {
            Op::Lookup { input, hashed } => return self.lookup(input, hashed),
            Op::Project { input, .. } | Op::Filter { input, .. } | Op::Presorted { input, .. } => {
                self.node(input)
            }
            Op::With {
                cte,
                query,
                recursive,
                body,
                name,
            } => {
                self.ctes.insert(*cte, name.to_string());
                let mut defined = self.node(query);
                if let Some((step, _)) = recursive {
                    self.recursions.push(*cte);
                    defined = recursive_union(defined, self.node(step));
                    self.recursions.pop();
                }
                let mut node = self.node(body);
                node.inputs
                    .insert(0, defined.labelled("InitPlan", format!("CTE {name}")));
                node
            }
            // PostgreSQL has the limit on top. With SKIP LOCKED, it counts only the rows that get their locks.
            Op::Lock { input, .. } if let Op::Limit { input, .. } = &input.op => {
                let measured = self
                    .measured
                    .get(&plan.id)
                    .copied()
                    .or(Some(Measured::default()));
                ShownNode::new("Limit").above(ShownNode {
                    measured,
                    ..ShownNode::new("LockRows").above(self.node(input))
                })
            }
            _ if children(plan).is_empty() => self.source(plan),
            _ => return self.with_inputs(plan),
        };
        self.add_subplans(plan, &mut node);
        match &plan.op {
            Op::Project { exprs, .. } => self.name_all(&plan.columns, exprs),
            Op::Filter { conditions, .. } => self.add_conditions(&mut node, "Filter", conditions),
            _ => {}
        }
        node
    }

    fn with_inputs(&mut self, plan: &Plan) -> ShownNode {
        let mut below = ShownNode::default();
        let mut inputs = Vec::from_iter(children(plan).into_iter().map(|input| self.node(input)));
        if self.builds_left(plan) {
            inputs.reverse();
        }
        for (at, input) in inputs.into_iter().enumerate() {
            let (relationship, input) = match (&plan.op, at) {
                (Op::Append { .. } | Op::SetOp { .. }, _) => ("Member", input),
                (_, 0) => ("Outer", input),
                (Op::Join { keys, .. }, _) if !keys.is_empty() => {
                    ("Inner", ShownNode::new("Hash").above(input))
                }
                _ => ("Inner", input),
            };
            below.inputs.push(ShownNode {
                relationship: Some(relationship),
                ..input
            });
        }
        self.add_subplans(plan, &mut below);
        ShownNode {
            inputs: below.inputs,
            ..self.heading(plan)
        }
    }

    /// Whether a join is shown with its sides exchanged, so that the hashed one is the inner.
    fn builds_left(&self, plan: &Plan) -> bool {
        self.choices
            .get(&plan.id)
            .is_some_and(|choice| choice.builds_left)
    }

    /// The title and details of an operator with inputs. It names the columns that the operator adds.
    fn heading(&mut self, plan: &Plan) -> ShownNode {
        match &plan.op {
            Op::Join {
                kind,
                keys,
                residual,
                ..
            } => self.join(*kind, keys, residual, self.builds_left(plan)),
            Op::Aggregate {
                input,
                keys,
                sets,
                calls,
                ..
            } => {
                plan.columns
                    .iter()
                    .skip(keys.len())
                    .for_each(|column| self.name_as(column, column.name.to_string()));
                self.name_all(&plan.columns, keys);
                for (column, call) in plan.columns.iter().rev().zip(calls.iter().rev()) {
                    self.name_as(column, format!("({})", self.names.aggregate(call)));
                }
                self.grouping(
                    keys,
                    sets.is_some(),
                    matches!(input.op, Op::Presorted { .. }),
                )
            }
            Op::Distinct { on, .. } if on.is_empty() => {
                self.grouping(&references(&plan.columns), false, false)
            }
            Op::Distinct { .. } => ShownNode::new("Unique"),
            Op::Window { calls, .. } => {
                for (column, call) in plan.columns.iter().rev().zip(calls.iter().rev()) {
                    let text = self.names.call(&call.function, &call.args);
                    self.name_as(column, format!("({text} OVER (?))"));
                }
                ShownNode::new("WindowAgg")
            }
            Op::ProjectSet { sets, .. } => {
                for (column, (function, args)) in plan.columns.iter().rev().zip(sets.iter().rev()) {
                    self.name_as(column, format!("({})", self.names.call(function, args)));
                }
                ShownNode::new("ProjectSet")
            }
            Op::Sort { input, keys } if let Op::Presorted { keys: start, .. } = &input.op => {
                ShownNode::new("Incremental Sort")
                    .with("Sort Key", self.names.keys(keys))
                    .with("Presorted Key", self.names.keys(start))
            }
            Op::Sort { keys, .. } => ShownNode::new("Sort").with("Sort Key", self.names.keys(keys)),
            Op::Append { merge, .. } if merge.is_empty() => ShownNode::new("Append"),
            Op::Append { merge, .. } => {
                ShownNode::new("Merge Append").with("Sort Key", self.names.keys(merge))
            }
            Op::SetOp { op, all, left, .. } => {
                self.name_all(&plan.columns, &references(&left.columns));
                let command = format!("{op:?}{}", if *all { " All" } else { "" });
                match (op, all) {
                    (SetOp::Union, true) => ShownNode::new("Append"),
                    _ => ShownNode::new("SetOp").titled(
                        format!("HashSetOp {command}"),
                        "Command",
                        &command,
                    ),
                }
            }
            Op::Lock { .. } => ShownNode::new("LockRows"),
            _ => ShownNode::new("Limit"),
        }
    }

    fn grouping(&self, keys: &[Expr], has_sets: bool, is_sorted: bool) -> ShownNode {
        let (title, strategy) = match (has_sets, is_sorted) {
            _ if keys.is_empty() => {
                return ShownNode::new("Aggregate").titled("Aggregate", "Strategy", "Plain");
            }
            (true, _) => ("MixedAggregate", "Mixed"),
            (_, true) => ("GroupAggregate", "Sorted"),
            _ => ("HashAggregate", "Hashed"),
        };
        ShownNode::new("Aggregate")
            .titled(title, "Strategy", strategy)
            .with("Group Key", self.texts(keys))
    }

    fn join(
        &mut self,
        kind: JoinType,
        keys: &[JoinKey],
        residual: &[Expr],
        is_mirrored: bool,
    ) -> ShownNode {
        let mirrored = Vec::from_iter(keys.iter().map(|key| JoinKey {
            left: key.right.clone(),
            right: key.left.clone(),
        }));
        let (kind, keys) = match kind {
            _ if !is_mirrored => (format!("{kind:?}"), keys),
            JoinType::Left => ("Right".to_owned(), &mirrored[..]),
            JoinType::Right => ("Left".to_owned(), &mirrored[..]),
            JoinType::Semi | JoinType::Anti => (format!("Right {kind:?}"), &mirrored[..]),
            JoinType::Inner | JoinType::Full => (format!("{kind:?}"), &mirrored[..]),
        };
        let method = if keys.is_empty() {
            "Nested Loop"
        } else {
            "Hash Join"
        };
        let title = match kind.as_str() {
            "Inner" => method.to_owned(),
            other => format!("{} {other} Join", method.trim_end_matches(" Join")),
        };
        let mut node = ShownNode::new(method).titled(title, "Join Type", &kind);
        node.details
            .extend((!keys.is_empty()).then(|| ("Hash Cond", self.hash_conditions(keys).into())));
        self.add_conditions(&mut node, "Join Filter", residual);
        node
    }
}

/// Its figures are the sums of both parts, before duplicates are removed.
fn recursive_union(first: ShownNode, step: ShownNode) -> ShownNode {
    let mut union = ShownNode::new("Recursive Union").above(first);
    (union.rows, union.cost.total) = (union.rows + step.rows, union.cost.total + step.cost.total);
    union.measured = union.measured.zip(step.measured).map(|(a, b)| Measured {
        rows: a.rows + b.rows,
        total: a.total + b.total,
        ..a
    });
    union.inputs.push(ShownNode {
        relationship: Some("Inner"),
        ..step
    });
    union
}
