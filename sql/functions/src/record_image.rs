//! The operators `*=`, `*<` and their kin, which compare the bytes that PostgreSQL stores for the fields of two rows.
//! So `1.0` and `1.00` differ, and a type needs no equality of its own.

use std::cmp::Ordering;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::body::{Args, Scalar};
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid, PgType, format_type, io};

/// The order of a value that fits a machine word, which PostgreSQL compares as an unsigned number.
fn word(value: &Datum) -> Option<u64> {
    Some(match value {
        Datum::Bool(own) => u64::from(*own),
        Datum::Float4(own) => u64::from(own.to_bits()),
        Datum::Float8(own) => own.to_bits(),
        Datum::Int2(_) | Datum::Int4(_) | Datum::Int8(_) => value.as_i64()?.cast_unsigned(),
        _ => return None,
    })
}

fn order(cx: &dyn EvalContext, a: &[Datum]) -> Result<Ordering, SqlError> {
    let (Datum::Record(left), Datum::Record(right)) = (a.datum(0), a.datum(1)) else {
        return Err(SqlError::internal("the image of a value that is no row"));
    };
    let mismatch = |message| SqlError::new(SqlState::DATATYPE_MISMATCH, message);
    for (number, ((ty, left), (other, right))) in (1..).zip(left.iter().zip(right.iter())) {
        if ty != other && ![ty, other].contains(&&Oid::UNKNOWN) {
            let [a, b] = [ty, other].map(|ty| format_type(PgType::new(*ty), cx.types()));
            return Err(mismatch(format!(
                "cannot compare dissimilar column types {a} and {b} at record column {number}"
            )));
        }
        let image = |value: &Datum| {
            let mut bytes = Vec::new();
            if !value.is_null() && word(value).is_none() {
                io::binary::send(value, *ty, cx.types(), &mut bytes);
            }
            (value.is_null(), word(value), bytes)
        };
        match image(left).cmp(&image(right)) {
            Ordering::Equal => {}
            found => return Ok(found),
        }
    }
    match left.len() == right.len() {
        true => Ok(Ordering::Equal),
        false => Err(mismatch(
            "cannot compare record types with different numbers of columns".to_owned(),
        )),
    }
}

/// Implementations by `pg_proc.prosrc`.
pub(crate) const SCALARS: &[Scalar] = &[
    ("record_image_eq", |cx, a| {
        Ok(Datum::Bool(order(cx, a)?.is_eq()))
    }),
    ("record_image_ne", |cx, a| {
        Ok(Datum::Bool(order(cx, a)?.is_ne()))
    }),
    ("record_image_lt", |cx, a| {
        Ok(Datum::Bool(order(cx, a)?.is_lt()))
    }),
    ("record_image_le", |cx, a| {
        Ok(Datum::Bool(order(cx, a)?.is_le()))
    }),
    ("record_image_gt", |cx, a| {
        Ok(Datum::Bool(order(cx, a)?.is_gt()))
    }),
    ("record_image_ge", |cx, a| {
        Ok(Datum::Bool(order(cx, a)?.is_ge()))
    }),
];
