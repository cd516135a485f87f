//! The hash of a partition key. It equals PostgreSQL's on a little-endian machine, because a dump copies rows
//! straight into their partitions.
//!
//! Invariant: the hash of a value never changes; it decides where stored rows are.

use pontoon_types::order::hash::hash_of_value;
use pontoon_types::{Datum, Oid, PgType};

const SEED: u64 = 0x7A5B_2236_7996_DCFD;

/// Whether a hash partition key can have this type.
pub fn is_hashable(ty: Oid) -> bool {
    is_integer(ty)
        || matches!(
            ty,
            Oid::TEXT
                | Oid::VARCHAR
                | Oid::BPCHAR
                | Oid::NAME
                | Oid::BYTEA
                | Oid::UUID
                | Oid::NUMERIC
                | Oid::FLOAT4
                | Oid::FLOAT8
        )
}

/// Whether the binary format of a type is one integer.
fn is_integer(ty: Oid) -> bool {
    matches!(
        ty,
        Oid::BOOL
            | Oid::INT2
            | Oid::INT4
            | Oid::INT8
            | Oid::DATE
            | Oid::TIME
            | Oid::TIMESTAMP
            | Oid::TIMESTAMPTZ
    )
}

/// The hash of a row's keys. NULLs do not count.
pub(crate) fn hash_of_row(values: &[Datum], types: &[PgType]) -> u64 {
    let present = values
        .iter()
        .zip(types)
        .filter(|(value, _)| !value.is_null());
    present.fold(0, |row: u64, (value, ty)| {
        let mixed = hash_of_value(value, ty.oid, SEED).wrapping_add(0x49A0_F4DD_15E5_A8E3);
        row ^ mixed.wrapping_add(row << 54).wrapping_add(row >> 7)
    })
}
