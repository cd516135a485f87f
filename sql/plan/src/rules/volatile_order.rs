//! Sorts before a volatile filter under a limit, if an index has the order. PostgreSQL would read that index and call
//! the function for no row beyond the limit, so the calls must not depend on which plan is cheaper here.

use pontoon_base::stack::with_stack;
use pontoon_bind::tree::{ColId, Column, Expr, SortKey};

use crate::node::{Op, Plan};
use crate::prune;

/// Applies the rule to one operator.
pub(crate) fn sort_before_calls(plan: &mut Plan) {
    if let Op::Limit { input, .. } = &mut plan.op
        && let Op::Sort {
            input: sorted,
            keys,
        } = &mut input.op
        && sort_below_volatile_filter(sorted, keys)
    {
        **input = take(sorted);
    }
}

fn take(plan: &mut Plan) -> Plan {
    std::mem::replace(plan, Plan::new(Op::Empty, Vec::new(), 0.0))
}

/// The keys over the input of a projection, if it only passes them on.
fn keys_below(columns: &[Column], exprs: &[Expr], keys: &[SortKey]) -> Option<Vec<SortKey>> {
    let moved = keys.iter().map(|key| {
        let Expr::Column(id, _) = &key.expr else {
            return None;
        };
        let expr = exprs.get(columns.iter().position(|c| c.id == *id)?)?;
        matches!(expr, Expr::Column(..)).then(|| SortKey {
            expr: expr.clone(),
            ..key.clone()
        })
    });
    moved.collect()
}

/// Sorts the input of a volatile filter, if an index has the order; returns whether it did.
fn sort_below_volatile_filter(plan: &mut Plan, keys: &[SortKey]) -> bool {
    match (&mut plan.op, keys.first().map(|key| &key.expr)) {
        (Op::Project { input, exprs }, _) => keys_below(&plan.columns, exprs, keys)
            .is_some_and(|keys| with_stack(|| sort_below_volatile_filter(input, &keys))),
        (Op::Filter { input, conditions }, Some(Expr::Column(first, _)))
            if conditions
                .iter()
                .any(pontoon_bind::analysis::walk::is_volatile)
                && is_indexed(input, *first) =>
        {
            let (columns, rows) = (input.columns.clone(), input.rows);
            let op = Op::Sort {
                input: Box::new(take(input)),
                keys: keys.to_vec(),
            };
            **input = Plan::new(op, columns, rows);
            true
        }
        _ => false,
    }
}

/// Whether a column comes from a scan whose table has it in a b-tree.
fn is_indexed(plan: &Plan, column: ColId) -> bool {
    let Op::Scan(scan) = &plan.op else {
        return prune::children(plan)
            .into_iter()
            .any(|input| with_stack(|| is_indexed(input, column)));
    };
    let at = plan.columns.iter().position(|own| own.id == column);
    let position = at.and_then(|at| scan.positions.get(at));
    let ordered = scan
        .table
        .indexes
        .iter()
        .filter(|index| !index.is_inverted());
    ordered
        .flat_map(|index| &index.columns)
        .any(|key| Some(&key.column) == position)
}
