//! The distance operator `<->` of the extension btree_gist: the absolute difference of two values.

use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::call::call_built_in;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid, compare};

/// Subtracts the smaller argument from the larger with the built-in function `minus`.
fn distance(minus: &str, cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let mut operands = a.to_vec();
    operands.sort_by(|a, b| compare(b, a));
    call_built_in(minus, &operands, cx)
}

pub(super) const SCALARS: &[Scalar] = &[
    ("int2_dist", |cx, a| distance("int2mi", cx, a)),
    ("int4_dist", |cx, a| distance("int4mi", cx, a)),
    ("int8_dist", |cx, a| distance("int8mi", cx, a)),
    ("float4_dist", |cx, a| distance("float4mi", cx, a)),
    ("float8_dist", |cx, a| distance("float8mi", cx, a)),
    ("date_dist", |cx, a| distance("date_mi", cx, a)),
    ("time_dist", |cx, a| distance("time_mi_time", cx, a)),
    ("ts_dist", |cx, a| distance("timestamp_mi", cx, a)),
    ("tstz_dist", |cx, a| distance("timestamptz_mi", cx, a)),
    ("interval_dist", |cx, a| distance("interval_mi", cx, a)),
    ("cash_dist", |cx, a| distance("cash_mi", cx, a)),
    ("oid_dist", |_, a| {
        Ok(Datum::Oid(Oid(a.oid(0)?.0.abs_diff(a.oid(1)?.0))))
    }),
];
