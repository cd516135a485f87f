//! Keeps an expression from being computed for rows that a condition, its *guard*, excludes.
//!
//! PostgreSQL promises no order of conditions, but tests those of inner queries and cheap ones first. Programs rely
//! on that. Here only conditions that cannot fail move ahead, so no move causes an error, and [`all_hold`] drops the
//! error of a row that a later condition excludes.

use std::collections::BTreeSet;

use pontoon_base::error::SqlError;
use pontoon_base::stack::with_stack;
use pontoon_bind::analysis::walk::is_volatile;
use pontoon_bind::tree::{CastKind, ColId, Expr, SortKey};
use pontoon_types::Datum;
use pontoon_types::registry::{EvalContext, Failure, Function, Volatility};

use crate::eval::{Row, holds};
use crate::node::{Op, Plan};
use crate::prune;

fn is_total(function: &Function, args: &[Expr]) -> bool {
    match function.properties.failure {
        Failure::Never => true,
        Failure::ForPattern => matches!(args, [_, Expr::Const(..)]),
        Failure::Possible => false,
    }
}

/// Whether an expression has no effect, and a result for every row.
pub(crate) fn cannot_fail(expr: &Expr) -> bool {
    let mut holds = match expr {
        Expr::Call {
            function,
            args,
            comparison,
            ..
        } => comparison.is_some() || is_total(function, args),
        Expr::ArrayCompare { comparison, .. } => comparison.is_some(),
        Expr::Cast { kind, .. } => matches!(kind, CastKind::Binary | CastKind::Collate(_)),
        Expr::Array { .. } | Expr::Subscript { .. } | Expr::Subquery(_) | Expr::UserCall { .. } => {
            false
        }
        _ => true,
    };
    with_stack(|| expr.for_each_child(&mut |child| holds = holds && cannot_fail(child)));
    holds
}

/// Whether an expression has no effect and shows its row to no code of a user.
fn is_builtin(expr: &Expr) -> bool {
    fn checks_domain(kind: &CastKind) -> bool {
        matches!(kind, CastKind::Domain(_))
            || matches!(kind, CastKind::Array(element) if checks_domain(element))
    }
    let mut holds = match expr {
        Expr::Call { function, .. } => function.volatility != Volatility::Volatile,
        Expr::Cast { kind, .. } => !checks_domain(kind),
        Expr::Subquery(_) | Expr::UserCall { .. } => false,
        _ => true,
    };
    with_stack(|| expr.for_each_child(&mut |child| holds = holds && is_builtin(child)));
    holds
}

/// Moves the conditions that cannot fail before those that run a user's code. Built-in ones keep their order, in
/// which users put the cheap ones first.
pub fn put_guards_first(conditions: &mut [Expr]) {
    if conditions.len() > 1
        && let Some(first) = conditions.iter().position(|own| !is_builtin(own))
        && let Some(rest) = conditions.get_mut(first..)
    {
        rest.sort_by_cached_key(|condition| !cannot_fail(condition));
    }
}

/// Whether all conditions are true on `row`. The error of one is void if a later built-in one is not true.
pub fn all_hold<'e>(
    conditions: impl IntoIterator<Item = &'e Expr>,
    row: &dyn Row,
    cx: &dyn EvalContext,
    params: &[Datum],
) -> Result<bool, SqlError> {
    let mut conditions = conditions.into_iter();
    while let Some(condition) = conditions.next() {
        match holds(condition, row, cx, params) {
            Ok(true) => {}
            Ok(false) => return Ok(false),
            Err(error) => {
                let excludes =
                    |own| is_builtin(own) && matches!(holds(own, row, cx, params), Ok(false));
                let is_void =
                    error.is_data_error() && !is_volatile(condition) && conditions.any(excludes);
                return if is_void { Ok(false) } else { Err(error) };
            }
        }
    }
    Ok(true)
}

/// Orders the conditions of one operator.
pub(crate) fn order_conditions(plan: &mut Plan) {
    match &mut plan.op {
        Op::Scan(scan) => put_guards_first(&mut scan.filter),
        Op::Filter { conditions, .. }
        | Op::Join {
            residual: conditions,
            ..
        } => put_guards_first(conditions),
        _ => {}
    }
}

/// The key of a join's left rows, made NULL for those that `conditions` without a column of `right` exclude.
pub(crate) fn guarded_key(key: Expr, conditions: &[Expr], right: &BTreeSet<ColId>) -> Expr {
    let is_guard = |own: &&Expr| own.columns().is_disjoint(right) && cannot_fail(own);
    let guards = Vec::from_iter(conditions.iter().filter(is_guard).cloned());
    if guards.is_empty() || cannot_fail(&key) {
        return key;
    }
    Expr::Case {
        ty: key.ty(),
        whens: vec![(Expr::And(guards), key)],
        otherwise: None,
    }
}

/// Whether a plan in this order may feed an operator that drops rows: it computes no key that can fail, or that
/// shows a hidden row to a user's function. An index has its keys already.
pub(crate) fn may_sort_early(plan: &Plan, order: &[SortKey]) -> bool {
    fn sorts(plan: &Plan) -> bool {
        matches!(plan.op, Op::Sort { .. })
            || with_stack(|| prune::children(plan).into_iter().any(sorts))
    }
    order.iter().all(|key| cannot_fail(&key.expr)) || !sorts(plan)
}
