//! Reduces an outer join whose padded rows a condition above it rejects.

use std::collections::BTreeSet;

use pontoon_base::stack::with_stack;
use pontoon_bind::tree::{CastKind, ColId, Expr, JoinKind, Rel, SubqueryKind};

use crate::free;

/// Whether an expression is NULL if all of `padded` are.
fn is_null(expr: &Expr, padded: &BTreeSet<ColId>) -> bool {
    with_stack(|| match expr {
        Expr::Column(id, _) => padded.contains(id),
        // The variadic arguments of a strict function may be NULL.
        Expr::Call { function, args, .. } => {
            function.strict
                && function.variadic.is_none()
                && args.iter().any(|arg| is_null(arg, padded))
        }
        Expr::Cast {
            kind: CastKind::Domain(_),
            ..
        } => false,
        Expr::Cast { arg, .. } | Expr::Not(arg) => is_null(arg, padded),
        _ => false,
    })
}

/// Whether a condition is false or NULL if all of `padded` are NULL.
fn rejects(condition: &Expr, padded: &BTreeSet<ColId>) -> bool {
    with_stack(|| match condition {
        Expr::And(parts) => parts.iter().any(|part| rejects(part, padded)),
        Expr::Or(arms) => arms.iter().all(|arm| rejects(arm, padded)),
        Expr::IsNull { arg, negated: true }
        | Expr::IsBool {
            arg,
            value: Some(_),
            negated: false,
        } => is_null(arg, padded),
        Expr::ArrayCompare {
            left,
            function,
            all: false,
            ..
        } => function.strict && is_null(left, padded),
        Expr::Subquery(query)
            if let SubqueryKind::Compare {
                left, all: false, ..
            } = &query.kind =>
        {
            matches!(left.as_slice(), [only] if is_null(only, padded))
        }
        other => is_null(other, padded),
    })
}

/// The kind of a join all of whose rows must satisfy `conditions`.
pub(crate) fn reduced<'e>(
    kind: JoinKind,
    [left, right]: [&Rel; 2],
    conditions: impl Iterator<Item = &'e Expr> + Clone,
) -> JoinKind {
    let may_pad = |side: &Rel| {
        let padded = free::ids(&side.output());
        !conditions
            .clone()
            .any(|condition| rejects(condition, &padded))
    };
    let pads_left = matches!(kind, JoinKind::Right | JoinKind::Full) && may_pad(left);
    let pads_right = matches!(kind, JoinKind::Left | JoinKind::Full) && may_pad(right);
    match (pads_left, pads_right) {
        (true, true) => JoinKind::Full,
        (true, false) => JoinKind::Right,
        (false, true) => JoinKind::Left,
        (false, false) => JoinKind::Inner,
    }
}
