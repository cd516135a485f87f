//! The last step of a hypothetical-set aggregate: places a row among those of a group.

use std::cmp::Ordering;

use pontoon_base::error::SqlError;
use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::order::compare::compare_as;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid};

fn fields(row: &Datum) -> &[(Oid, Datum)] {
    match row {
        Datum::Record(fields) => fields,
        _ => &[],
    }
}

/// Each key has a direction, whose bit 0 is DESC and bit 1 NULLS FIRST.
fn order(a: &Datum, b: &Datum, directions: &[u8]) -> Ordering {
    let keys = fields(a).iter().zip(fields(b)).zip(directions);
    let mut orders = keys.map(|(((ty, a), (_, b)), direction)| {
        let bit = if a.is_null() || b.is_null() { 2 } else { 1 };
        match direction & bit {
            0 => compare_as(*ty, a, b),
            _ => compare_as(*ty, b, a),
        }
    });
    orders.find(|own| own.is_ne()).unwrap_or(Ordering::Equal)
}

/// The arguments are the name of the aggregate, the directions, the hypothetical row and the group's rows.
fn place(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (directions, row, rows) = (a.bytes(1)?, a.datum(2), a.datum(3).elements());
    let mut before = Vec::from_iter(
        rows.iter()
            .filter(|own| order(own, row, directions).is_lt()),
    );
    Ok(match a.text(0)? {
        "rank" => Datum::Int8(before.len() as i64 + 1),
        "dense_rank" => {
            before.sort_by(|a, b| order(a, b, directions));
            before.dedup_by(|a, b| order(a, b, directions).is_eq());
            Datum::Int8(before.len() as i64 + 1)
        }
        "percent_rank" => Datum::Float8(before.len() as f64 / rows.len().max(1) as f64),
        "cume_dist" => {
            let reached = rows
                .iter()
                .filter(|own| order(own, row, directions).is_le());
            Datum::Float8((reached.count() + 1) as f64 / (rows.len() + 1) as f64)
        }
        _ => return Err(SqlError::unsupported("this hypothetical-set aggregate")),
    })
}

/// Implementations by `pg_proc.prosrc`.
pub(crate) const SCALARS: &[Scalar] = &[("pontoon_place_among", place)];
