//! The functions behind the system columns.

use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::datum::Datum;
use pontoon_types::errors::wrong_argument;
use pontoon_types::kinds::tid::{key_of, of_key};
use pontoon_types::oid::Oid;
use pontoon_types::order::sort_key;
use pontoon_types::registry::EvalContext;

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

pub(crate) const FUNCTIONS: &[Scalar] = &[
    ("tidsend", send_function),
    ("pontoon_ctid", ctid),
    ("pontoon_xmin", xmin),
    // An age is the distance covered towards wraparound, which does not occur here.
    ("xid_age", |_, _| Ok(Datum::Int4(0))),
    ("mxid_age", |_, _| Ok(Datum::Int4(0))),
    ("pontoon_xid", |cx, _| {
        cx.transaction()?.transaction_id().map(xid)
    }),
];
