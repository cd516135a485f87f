//! Widens different integer types to a common hash key.

use crate::types::{Datum, Oid};

/// Widens a value to int8 if the sides of an equality have different integer types.
pub fn widened(value: Datum, left: Oid, right: Oid) -> (Datum, Oid) {
    if left == right {
        return (value, left);
    }
    match value.as_i64() {
        Some(v) if left != Oid::OID && right != Oid::OID => (Datum::Int8(v), Oid::INT8),
        _ => (value, left),
    }
}
