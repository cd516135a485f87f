//! Decides which expressions evaluate identically on every node.
//!
//! Only those go into plan fragments. The others stay on the *gateway*, the node of the session.

use pontoon_bind::analysis::walk::children_mut;
use pontoon_bind::tree::{CastKind, Expr};
use pontoon_plan::eval::{NoRow, eval};
use pontoon_types::Datum;
use pontoon_types::registry::{Function, FunctionBody, Volatility};

use crate::context::ExecContext;
use crate::vector::translate::is_safe_expr;

/// Deeper expressions stay on the gateway, because the receiver decodes them recursively.
const DEPTH_MAX: usize = 64;

/// Replaces parameters and stable operands, such as `now() - interval '1 day'`, by their values. Returns false if an
/// expression must still be evaluated on the gateway: it reads the session, is nested too deeply, or has a subquery, a
/// row constructor or a field selection.
pub(super) fn make_portable<'a>(
    exprs: impl IntoIterator<Item = &'a mut Expr>,
    cx: &ExecContext,
) -> bool {
    exprs.into_iter().all(|expr| visit(expr, cx, 0))
}

/// The value of an expression that is the same for all rows. An error is left to the rows that need it.
fn stable_value(expr: &Expr, cx: &ExecContext) -> Option<Datum> {
    let is_stable = !expr.has_subquery() && expr.columns().is_empty() && is_safe_expr(expr);
    is_stable.then(|| eval(expr, &NoRow, cx.eval.as_ref(), &cx.params).ok())?
}

fn visit(expr: &mut Expr, cx: &ExecContext, depth: usize) -> bool {
    let is_root_portable = depth < DEPTH_MAX
        && match expr {
            Expr::Call { function, .. } | Expr::ArrayCompare { function, .. } => {
                is_immutable_scalar(function)
            }
            Expr::IsDistinct { equals, .. } => is_immutable_scalar(equals),
            Expr::Extreme { less, .. } => is_immutable_scalar(less),
            Expr::Cast { kind, .. } => is_immutable_cast(kind),
            // A value of a row type needs the catalog.
            Expr::Row(..) => return false,
            Expr::Param(..) | Expr::Field { .. } | Expr::Subquery(_) | Expr::UserCall { .. } => {
                false
            }
            Expr::Const(..)
            | Expr::Column(..)
            | Expr::And(_)
            | Expr::Or(_)
            | Expr::Not(_)
            | Expr::IsNull { .. }
            | Expr::IsBool { .. }
            | Expr::Case { .. }
            | Expr::Coalesce(..)
            | Expr::Array { .. }
            | Expr::Subscript { .. } => true,
        };
    if !is_root_portable {
        return stable_value(expr, cx)
            .map(|value| *expr = Expr::Const(value, expr.ty()))
            .is_some();
    }
    let mut all = true;
    children_mut(expr, &mut |child| all = all && visit(child, cx, depth + 1));
    all
}

fn is_immutable_scalar(function: &Function) -> bool {
    function.volatility == Volatility::Immutable
        && !function.properties.reads_session
        && matches!(function.body, FunctionBody::Scalar { .. })
}

/// I/O casts depend on session settings, and domains on the catalog.
fn is_immutable_cast(kind: &CastKind) -> bool {
    match kind {
        CastKind::Function(function) => is_immutable_scalar(function),
        CastKind::Binary | CastKind::Typmod => true,
        CastKind::InOut | CastKind::Domain(_) | CastKind::Row | CastKind::Collate(_) => false,
        CastKind::Array(element) => is_immutable_cast(element),
    }
}
