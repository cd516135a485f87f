//! The functions behind the system columns, and those of transaction ids.

use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::datum::Datum;
use pontoon_types::errors::wrong_argument;
use pontoon_types::kinds::lsn::decode;
use pontoon_types::kinds::tid::{as_bound, key_of, of_key};
use pontoon_types::kinds::xid8::xid8;
use pontoon_types::oid::Oid;
use pontoon_types::order::sort_key;
use pontoon_types::registry::{EvalContext, ScalarFn};

use crate::binary::send_function;

/// The `ctid` of the row whose key columns are the fields of the argument; NULL where an outer join has found
/// no row.
fn ctid(_: &dyn EvalContext, args: &[Datum]) -> DatumResult {
    let Datum::Record(columns) = args.datum(0) else {
        return Err(wrong_argument("pontoon_ctid"));
    };
    let mut key = Vec::new();
    for (ty, value) in columns.iter() {
        if value.is_null() {
            return Ok(Datum::Null);
        }
        sort_key::append(value, *ty, &mut key);
    }
    of_key(&key).ok_or_else(|| wrong_argument("pontoon_ctid"))
}

fn ctid_bound(_: &dyn EvalContext, args: &[Datum]) -> DatumResult {
    match args.datum(0) {
        Datum::Other(value) if let Some(bound) = as_bound(value.bytes()) => Ok(bound),
        _ => Err(wrong_argument("pontoon_ctid_bound")),
    }
}

/// The 32 bits of a transaction id that the type `xid` has.
fn xid(transaction: i64) -> Datum {
    Datum::Oid(Oid(transaction as u32))
}

/// The `xmin` of a row. The arguments are its `tableoid` and its `ctid`.
fn xmin(cx: &dyn EvalContext, args: &[Datum]) -> DatumResult {
    match args.datum(1) {
        Datum::Other(value) if let Some(key) = key_of(value.bytes()) => {
            let writer = cx.transaction()?.row_writer(args.oid(0)?, &key)?;
            Ok(writer.map_or(Datum::Null, xid))
        }
        _ => Err(wrong_argument("pontoon_xmin")),
    }
}

/// The body of a function that shares its `prosrc` with one that returns `bigint`.
pub(crate) fn returning_xid8(source: &str, result: Oid) -> Option<ScalarFn> {
    (source == "pg_current_xact_id" && result == Oid::XID8)
        .then_some(|cx, _| Ok(xid8(cx.transaction()?.transaction_id()?.cast_unsigned())))
}

fn xid8_to_xid(_: &dyn EvalContext, args: &[Datum]) -> DatumResult {
    match args.datum(0) {
        Datum::Other(value) if let Some(number) = decode(value.bytes()) => {
            Ok(xid(number.cast_signed()))
        }
        _ => Err(wrong_argument("xid")),
    }
}

pub(crate) const FUNCTIONS: &[Scalar] = &[
    ("tidsend", send_function),
    ("xid8send", send_function),
    ("xid8toxid", xid8_to_xid),
    ("pontoon_ctid", ctid),
    ("pontoon_ctid_bound", ctid_bound),
    ("pontoon_xmin", xmin),
    // An age is the distance covered towards wraparound, which does not occur here.
    ("xid_age", |_, _| Ok(Datum::Int4(0))),
    ("mxid_age", |_, _| Ok(Datum::Int4(0))),
    ("pontoon_xid", |cx, _| {
        cx.transaction()?.transaction_id().map(xid)
    }),
];
