//! Decides which expressions evaluate identically on every node.
//!
//! Only those go into plan fragments. The others stay on the *gateway*, the node of the session.

use pontoon_bind::analysis::immutable::reads_session;
use pontoon_bind::analysis::walk::children_mut;
use pontoon_bind::tree::{CastKind, Expr};
use pontoon_types::Datum;
use pontoon_types::registry::{Function, FunctionBody, Volatility};

/// Deeper expressions stay on the gateway, because the receiver decodes them recursively.
const DEPTH_MAX: usize = 64;

/// Substitutes parameter values into expressions. Returns false if one must be evaluated on the gateway: it
/// reads the session, is nested too deeply, or has a subquery, a row constructor or a field selection.
pub(super) fn make_portable<'a>(
    exprs: impl IntoIterator<Item = &'a mut Expr>,
    params: &[Datum],
) -> bool {
    exprs.into_iter().all(|expr| visit(expr, params, 0))
}

fn visit(expr: &mut Expr, params: &[Datum], depth: usize) -> bool {
    let is_root_portable = depth < DEPTH_MAX
        && match expr {
            Expr::Param(n, ty) => match params.get(*n) {
                Some(value) => {
                    *expr = Expr::Const(value.clone(), *ty);
                    true
                }
                None => false,
            },
            Expr::Call { function, .. } | Expr::ArrayCompare { function, .. } => {
                is_immutable_scalar(function)
            }
            Expr::IsDistinct { equals, .. } => is_immutable_scalar(equals),
            Expr::Extreme { less, .. } => is_immutable_scalar(less),
            Expr::Cast { kind, .. } => is_immutable_cast(kind),
            Expr::Row(..) | Expr::Field { .. } | Expr::Subquery(_) => false,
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
    let mut all = is_root_portable;
    children_mut(expr, &mut |child| {
        all = all && visit(child, params, depth + 1)
    });
    all
}

fn is_immutable_scalar(function: &Function) -> bool {
    function.volatility == Volatility::Immutable
        && !reads_session(function)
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
