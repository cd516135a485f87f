//! Whether a condition is *leakproof*: nothing but its result depends on the row. It then may be evaluated for
//! rows that a barrier hides, and so can select them by key.

use std::collections::BTreeSet;

use pontoon_base::stack::with_stack;
use pontoon_bind::analysis::comparable::strip_binary_casts;
use pontoon_bind::tree::{ColId, Expr, SubqueryKind};
use pontoon_types::registry::{Function, Volatility, registry};

/// Whether a comparison function cannot fail. Those of arrays, rows and ranges call others, which may be missing.
fn never_fails(function: &Function) -> bool {
    let is_scalar = |ty| {
        registry()
            .type_info(ty)
            .is_some_and(|info| info.kind != 'p')
    };
    function.volatility == Volatility::Immutable && function.args.iter().copied().all(is_scalar)
}

/// Whether `expr` reveals nothing about the columns `hidden`, as an error would.
pub(crate) fn is_leakproof(expr: &Expr, hidden: &BTreeSet<ColId>) -> bool {
    let expr = strip_binary_casts(expr);
    let is_safe_operation = match expr {
        Expr::Column(..)
        | Expr::And(_)
        | Expr::Or(_)
        | Expr::Not(_)
        | Expr::IsNull { .. }
        | Expr::IsBool { .. } => true,
        Expr::Call {
            function,
            comparison: Some(_),
            ..
        }
        | Expr::ArrayCompare {
            function,
            comparison: Some(_),
            ..
        } => never_fails(function),
        // An uncorrelated subquery runs once, like a parameter.
        Expr::Subquery(query)
            if crate::free::of_subquery(query).is_empty()
                && !crate::free::has_effects(&query.rel) =>
        {
            match &query.kind {
                SubqueryKind::Compare { functions, .. } => {
                    functions.iter().copied().all(never_fails)
                }
                _ => true,
            }
        }
        _ => false,
    };
    if !is_safe_operation {
        // A subquery may run once for each row, which its effects or its plan's counters would show.
        return !expr.has_subquery()
            && !pontoon_bind::analysis::walk::is_volatile(expr)
            && expr.columns().is_disjoint(hidden);
    }
    let mut are_all = true;
    with_stack(|| {
        expr.for_each_child(&mut |child| are_all = are_all && is_leakproof(child, hidden))
    });
    are_all
}
