//! Widens different integer types to a common hash key.

use pontoon_types::{Datum, Oid};

/// Widens an operand of an equality to int8 if the operands have different integer types, so that equal
/// numbers hash alike. `left` and `right` are the types of the equality's two sides; `value` may come from
/// either. Returns the value and the type to encode it as.
pub fn widen_integer(value: Datum, left: Oid, right: Oid) -> (Datum, Oid) {
    if left == right {
        return (value, left);
    }
    match value.as_i64() {
        Some(v) if left != Oid::OID && right != Oid::OID => (Datum::Int8(v), Oid::INT8),
        _ => (value, left),
    }
}
