//! `enum_first`, `enum_last` and `enum_range`.

use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::array::ArrayValue;
use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::datum::Datum;
use pontoon_types::defined::enumeration::{EnumValue, values};
use pontoon_types::format_type;
use pontoon_types::oid::{Oid, PgType};
use pontoon_types::other::OtherValue;
use pontoon_types::registry::EvalContext;

/// The enum type of a call. The binder passes its OID as an extra last argument, because the other
/// arguments may be NULL, which carries no type.
fn type_argument(args: &[Datum]) -> Result<Oid, SqlError> {
    args.oid(args.len().saturating_sub(1))
}

/// `enum_first` or `enum_last`, according to `pick`.
fn end(
    cx: &dyn EvalContext,
    args: &[Datum],
    pick: fn(&[EnumValue]) -> Option<&EnumValue>,
) -> DatumResult {
    let ty = type_argument(args)?;
    let value = pick(values(ty, cx.types())).ok_or_else(|| {
        let name = format_type(PgType::new(ty), cx.types());
        let message = format!("enum {name} contains no values");
        SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
    })?;
    Ok(OtherValue::datum(ty, &value.key))
}

/// The values between two bounds, inclusive; NULL is no bound.
fn range(cx: &dyn EvalContext, args: &[Datum], bounds: [&Datum; 2]) -> DatumResult {
    let ty = type_argument(args)?;
    let [low, high] = bounds.map(|bound| match bound {
        Datum::Other(value) => Bound::Included(value.bytes()),
        _ => Bound::Unbounded,
    });
    let keys = values(ty, cx.types()).iter().map(|value| &*value.key);
    let within = keys.filter(|key| RangeBounds::<[u8]>::contains(&(low, high), *key));
    let items = within.map(|key| OtherValue::datum(ty, key)).collect();
    Ok(Datum::Array(Arc::new(ArrayValue::vector(ty, items))))
}

/// Implementations by `pg_proc.prosrc`.
pub(crate) const SCALARS: &[Scalar] = &[
    ("enum_first", |cx, args| end(cx, args, <[_]>::first)),
    ("enum_last", |cx, args| end(cx, args, <[_]>::last)),
    ("enum_range_all", |cx, args| {
        range(cx, args, [&Datum::Null; 2])
    }),
    ("enum_range_bounds", |cx, args| {
        range(cx, args, [args.datum(0), args.datum(1)])
    }),
];
