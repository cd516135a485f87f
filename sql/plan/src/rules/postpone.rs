//! Moves the subqueries and costly calls of a derived table's select list above the joins that read the table, so
//! that they run only for the rows that are joined. PostgreSQL has that effect by flattening the table.

use std::collections::BTreeSet;

use pontoon_bind::tree::{ColId, Column, Expr, Rel};

use crate::cost;
use crate::free::{self, ids};
use crate::node::Plan;

/// The cost from which an expression is worth moving.
const COST_MIN: f64 = 3.0;

/// The expressions that are computed after a group of inner joins.
#[derive(Default)]
pub(crate) struct Postponed(Vec<(Expr, Column)>);

impl Postponed {
    /// Takes from a leaf of the group the costly expressions whose columns are not `used` by its conditions. Returns the
    /// leaf without them, which outputs their inputs instead; `None` if it has none.
    pub(crate) fn take_from(&mut self, leaf: &Rel, used: &BTreeSet<ColId>) -> Option<Rel> {
        let Rel::Project { input, exprs } = leaf else {
            return None;
        };
        let may_move = |(expr, column): &(Expr, Column)| {
            !used.contains(&column.id)
                && cost::of_exprs([expr]) >= COST_MIN
                && !pontoon_bind::analysis::walk::is_volatile(expr)
        };
        if !exprs.iter().any(may_move) {
            return None;
        }
        let inputs = input.output();
        let input_ids = ids(&inputs);
        let is_correlated = |expr: &Expr| !free::of_expr(expr).is_disjoint(&input_ids);
        let all = exprs.iter().cloned();
        let (late, mut early): (Vec<_>, Vec<_>) =
            all.partition(|item| may_move(item) && is_correlated(&item.0));
        if late.is_empty() {
            return None;
        }
        let mut needed = BTreeSet::from_iter(late.iter().flat_map(|(expr, _)| free::of_expr(expr)));
        for (_, column) in &early {
            needed.remove(&column.id);
        }
        let passed = inputs
            .into_iter()
            .filter(|column| needed.contains(&column.id));
        early.extend(passed.map(|column| (Expr::Column(column.id, column.ty), column)));
        self.0.extend(late);
        let input = input.clone();
        Some(Rel::Project {
            input,
            exprs: early,
        })
    }

    /// Completes the plan of the group `rel`.
    pub(crate) fn compute(self, joined: Plan, rel: &Rel) -> Plan {
        if self.0.is_empty() {
            return joined;
        }
        let columns = rel.output();
        let value = |column: &Column| match self.0.iter().find(|(_, own)| own.id == column.id) {
            Some((expr, _)) => expr.clone(),
            None => Expr::Column(column.id, column.ty),
        };
        let exprs = columns.iter().map(value).collect();
        joined.projected(exprs, columns)
    }
}
