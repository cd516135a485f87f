//! The `*_send` functions, which return a value's binary format.

use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::datum::Datum;
use pontoon_types::io;
use pontoon_types::io::binary::send;
use pontoon_types::oid::Oid;
use pontoon_types::registry::EvalContext;

/// Implements the `_send` function of any type that can be inferred from the argument's datum.
pub(crate) fn send_function(cx: &dyn EvalContext, args: &[Datum]) -> DatumResult {
    send_as(io::type_of(args.datum(0)), cx, args)
}

fn send_as(ty: Oid, cx: &dyn EvalContext, args: &[Datum]) -> DatumResult {
    let mut out = Vec::new();
    send(args.datum(0), ty, cx.types(), &mut out);
    Ok(Datum::Bytea(out.into()))
}

/// The `_send` functions of the types with a [`Datum`] variant, by `pg_proc.prosrc`.
pub(crate) const SCALARS: &[Scalar] = &[
    ("boolsend", send_function),
    ("byteasend", send_function),
    ("int2send", send_function),
    ("int4send", send_function),
    ("int8send", send_function),
    ("oidsend", send_function),
    ("float4send", send_function),
    ("float8send", send_function),
    ("numeric_send", send_function),
    ("textsend", send_function),
    ("varcharsend", send_function),
    ("namesend", send_function),
    ("date_send", send_function),
    ("time_send", send_function),
    ("timetz_send", send_function),
    ("timestamp_send", send_function),
    ("timestamptz_send", send_function),
    ("interval_send", send_function),
    ("uuid_send", send_function),
    ("jsonb_send", send_function),
    ("array_send", send_function),
    ("record_send", send_function),
    ("enum_send", send_function),
    ("range_send", send_function),
    ("multirange_send", send_function),
    ("charsend", |cx, args| send_as(Oid::CHAR, cx, args)),
    ("json_send", |cx, args| send_as(Oid::JSON, cx, args)),
    ("tsvectorsend", |cx, args| send_as(Oid::TSVECTOR, cx, args)),
    ("tsquerysend", |cx, args| send_as(Oid::TSQUERY, cx, args)),
];
