//! Which types and casts preserve a value's sort key, so that keys can decide comparisons between them.

use pontoon_types::{Oid, TypeOps};

use crate::tree::{CastKind, Expr};

pub fn is_int(oid: Oid) -> bool {
    matches!(oid, Oid::INT2 | Oid::INT4 | Oid::INT8)
}

fn is_text(oid: Oid) -> bool {
    matches!(oid, Oid::TEXT | Oid::VARCHAR)
}

/// Whether equal values of the two types have the same sort key (order-preserving byte encoding), for
/// integers after conversion to one width.
pub fn share_sort_keys(a: Oid, b: Oid) -> bool {
    a == b || (is_int(a) && is_int(b)) || share_keys(a, b)
}

/// Whether both types encode their sort keys alike, as text and varchar do, or inet and cidr.
fn share_keys(a: Oid, b: Oid) -> bool {
    is_text(a) && is_text(b) || TypeOps::share_bytes(a, b)
}

/// Strips casts that do not change the sort key.
pub fn strip_binary_casts(expr: &Expr) -> &Expr {
    match expr {
        Expr::Cast {
            arg,
            kind: CastKind::Binary,
            ty,
            ..
        } if share_keys(ty.oid, arg.ty().oid) => strip_binary_casts(arg),
        other => other,
    }
}
