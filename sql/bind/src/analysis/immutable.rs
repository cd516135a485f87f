//! The gap between `IMMUTABLE` as PostgreSQL declares it and a value that depends on the row alone.
//!
//! PostgreSQL evaluates an expression in the session that needs it, once. Pontoon also evaluates it in plan
//! fragments, which have neither the session's settings nor a catalog, and again to remove an index entry.

use pontoon_base::stack::with_stack;
use pontoon_types::registry::{Volatility, registry};
use pontoon_types::{Oid, RangeType, Representation};

use crate::tree::{CastKind, Expr};

/// Whether an expression calls a function that is declared immutable, but reads settings or the catalog.
pub(crate) fn depends_on_session(expr: &Expr) -> bool {
    let mut any = matches!(expr, Expr::Call { function, .. } if function.properties.reads_session);
    with_stack(|| expr.for_each_child(&mut |child| any |= depends_on_session(child)));
    any
}

/// The type of the operand that `||` turns into a text. PostgreSQL inlines that operator as a cast.
pub(crate) fn concatenated_type(expr: &Expr) -> Option<Oid> {
    match expr {
        Expr::Call { function, args, .. } if function.name == "anytextcat" => args.first(),
        Expr::Call { function, args, .. } if function.name == "textanycat" => args.last(),
        _ => None,
    }
    .map(|operand| operand.ty().oid)
}

/// Whether PostgreSQL counts an expression as immutable, which it requires of a generated column.
pub(crate) fn is_declared_immutable(expr: &Expr) -> bool {
    let mut all = match expr {
        _ if let Some(ty) = concatenated_type(expr) => has_immutable_output(ty),
        Expr::Call { function, .. }
        | Expr::ArrayCompare { function, .. }
        | Expr::IsDistinct {
            equals: function, ..
        }
        | Expr::Extreme { less: function, .. } => function.volatility == Volatility::Immutable,
        Expr::UserCall { callee, .. } => callee.volatility == Volatility::Immutable,
        Expr::Cast { arg, kind, ty, .. } => is_immutable_cast(kind, arg.ty().oid, ty.oid),
        _ => true,
    };
    with_stack(|| expr.for_each_child(&mut |child| all &= is_declared_immutable(child)));
    all
}

fn is_immutable_cast(kind: &CastKind, from: Oid, to: Oid) -> bool {
    match kind {
        CastKind::Function(function) => function.volatility == Volatility::Immutable,
        CastKind::InOut => has_immutable_output(from) && has_immutable_input(to),
        CastKind::Array(kind) => {
            let [from, to] = [from, to].map(|ty| registry().element_of(ty).unwrap_or(ty));
            is_immutable_cast(kind, from, to)
        }
        CastKind::Binary
        | CastKind::Typmod
        | CastKind::Domain(_)
        | CastKind::Row
        | CastKind::Collate(_) => true,
    }
}

pub(crate) fn has_immutable_output(ty: Oid) -> bool {
    use Representation as Stored;
    match Stored::of(ty) {
        Stored::Date
        | Stored::Timestamp
        | Stored::Timestamptz
        | Stored::Interval
        | Stored::Record => false,
        Stored::Array => ty.is_vector(),
        Stored::Oid => matches!(ty, Oid::OID | Oid::XID | Oid::CID),
        _ => {
            !(matches!(ty, Oid::MONEY | Oid::ACLITEM)
                || ty.is_enum()
                || RangeType::of(ty).is_some())
        }
    }
}

pub(crate) fn has_immutable_input(ty: Oid) -> bool {
    has_immutable_output(ty) && !matches!(ty, Oid::TIME | Oid::TIMETZ | Oid::XML)
}
