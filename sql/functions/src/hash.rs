//! The hash functions of SQL, such as `hashtext`.

use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::order::hash::hash_of_value;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, io};

/// The 32-bit hash of the argument.
fn short_hash(_: &dyn EvalContext, args: &[Datum]) -> DatumResult {
    let value = args.datum(0);
    Ok(Datum::Int4(
        hash_of_value(value, io::type_of(value), 0) as i32
    ))
}

fn seeded_hash(_: &dyn EvalContext, args: &[Datum]) -> DatumResult {
    let (value, seed) = (args.datum(0), args.int(1)?.cast_unsigned());
    Ok(Datum::Int8(
        hash_of_value(value, io::type_of(value), seed).cast_signed(),
    ))
}

/// Implementations by `pg_proc.prosrc`.
pub(crate) const SCALARS: &[Scalar] = &[
    ("hashint2", short_hash),
    ("hashint2extended", seeded_hash),
    ("hashint4", short_hash),
    ("hashint4extended", seeded_hash),
    ("hashint8", short_hash),
    ("hashint8extended", seeded_hash),
    ("hashoid", short_hash),
    ("hashoidextended", seeded_hash),
    ("hashfloat4", short_hash),
    ("hashfloat4extended", seeded_hash),
    ("hashfloat8", short_hash),
    ("hashfloat8extended", seeded_hash),
    ("hashtext", short_hash),
    ("hashtextextended", seeded_hash),
    ("hashname", short_hash),
    ("hashnameextended", seeded_hash),
    ("hashbpchar", |cx, a| {
        short_hash(cx, &[a.datum(0).without_blanks()])
    }),
    ("hashbpcharextended", |cx, a| {
        seeded_hash(cx, &[a.datum(0).without_blanks(), a.datum(1).clone()])
    }),
    ("hash_numeric", short_hash),
    ("hash_numeric_extended", seeded_hash),
    ("uuid_hash", short_hash),
    ("uuid_hash_extended", seeded_hash),
    ("time_hash", short_hash),
    ("time_hash_extended", seeded_hash),
    ("timestamp_hash", short_hash),
    ("timestamp_hash_extended", seeded_hash),
    ("interval_hash", short_hash),
    ("interval_hash_extended", seeded_hash),
    ("pg_lsn_hash", short_hash),
    ("pg_lsn_hash_extended", seeded_hash),
];
