//! Removes provably empty joins, so that their other input is not evaluated.

use pontoon_base::stack::with_stack;
use pontoon_bind::tree::SetOp;

use crate::node::{JoinType, Op, Plan};
use crate::prune;

/// Replaces each provably empty join with [`Op::Empty`]. Returns whether the plan is known to have no rows.
///
/// Other empty operators stay, because an invalid LIMIT or window frame offset must raise its error even
/// without input rows.
pub(crate) fn remove_empty_joins(plan: &mut Plan) -> bool {
    let inputs = prune::children_mut(plan).into_iter();
    let mut inputs = inputs.map(|input| with_stack(|| remove_empty_joins(input)));
    let (first, last) = (inputs.next() == Some(true), inputs.fold(false, |_, is| is));
    let is_empty = is_empty(&plan.op, first, last);
    if is_empty && matches!(plan.op, Op::Join { .. }) {
        (plan.op, plan.rows) = (Op::Empty, 0.0);
    }
    is_empty
}

/// Whether an operator has no rows, given whether its left (or only) and its right input have none.
fn is_empty(op: &Op, left: bool, right: bool) -> bool {
    match op {
        Op::Empty => true,
        Op::Project { .. }
        | Op::ProjectSet { .. }
        | Op::Filter { .. }
        | Op::Window { .. }
        | Op::Distinct { .. }
        | Op::Sort { .. }
        | Op::Limit { .. }
        | Op::Lookup { .. }
        | Op::Presorted { .. }
        | Op::Lock { .. } => left,
        Op::Aggregate { keys, sets, .. } => left && !keys.is_empty() && sets.is_none(),
        Op::Join { kind, .. } => match kind {
            JoinType::Inner | JoinType::Semi => left || right,
            JoinType::Left | JoinType::Anti => left,
            JoinType::Right => right,
            JoinType::Full => left && right,
        },
        Op::SetOp { op, .. } => match op {
            SetOp::Union => left && right,
            SetOp::Intersect => left || right,
            SetOp::Except => left,
        },
        Op::Unit
        | Op::Scan(_)
        | Op::Virtual { .. }
        | Op::Values(_)
        | Op::Function { .. }
        | Op::Append { .. }
        | Op::With { .. }
        | Op::CteRef { .. }
        | Op::ExchangeInput(_) => false,
    }
}
