//! The functions of `pg_snapshot` and `txid_snapshot`. The ids of the first are of the type `xid8`, those of the second
//! `bigint`.

use pontoon_base::error::SqlError;
use pontoon_types::body::{Args, Scalar, SetReturning};
use pontoon_types::errors::wrong_argument;
use pontoon_types::io::type_of;
use pontoon_types::kinds::lsn::decode;
use pontoon_types::kinds::snapshot::{PG_SNAPSHOT, Snapshot, TXID_SNAPSHOT};
use pontoon_types::kinds::xid8::xid8;
use pontoon_types::registry::ScalarFn;
use pontoon_types::{Datum, Oid};

use crate::binary::send_function;

fn snapshot(a: &[Datum], at: usize) -> Result<Snapshot, SqlError> {
    match a.datum(at) {
        Datum::Other(value) if let Some(own) = Snapshot::decode(value.bytes()) => Ok(own),
        _ => Err(wrong_argument("a function of snapshots")),
    }
}

/// An id of the snapshot in the first argument.
fn id(a: &[Datum], number: u64) -> Datum {
    match type_of(a.datum(0)) {
        PG_SNAPSHOT => xid8(number),
        _ => Datum::Int8(number.cast_signed()),
    }
}

/// The body of the function that returns the snapshot of the statement as a `result`.
pub(crate) fn current(source: &str, result: Oid) -> Option<ScalarFn> {
    Some(match (source, result) {
        ("pg_current_snapshot", PG_SNAPSHOT) => {
            |cx, _| Ok(cx.transaction()?.snapshot()?.datum(PG_SNAPSHOT))
        }
        ("pg_current_snapshot", _) => {
            |cx, _| Ok(cx.transaction()?.snapshot()?.datum(TXID_SNAPSHOT))
        }
        _ => return None,
    })
}

pub(crate) const FUNCTIONS: &[Scalar] = &[
    ("pg_snapshot_send", send_function),
    ("pg_snapshot_xmin", |_, a| Ok(id(a, snapshot(a, 0)?.xmin))),
    ("pg_snapshot_xmax", |_, a| Ok(id(a, snapshot(a, 0)?.xmax))),
    ("pg_visible_in_snapshot", |_, a| {
        let number = match a.datum(0) {
            Datum::Other(value) if let Some(number) = decode(value.bytes()) => number,
            _ => a.int(0)?.cast_unsigned(),
        };
        Ok(Datum::Bool(snapshot(a, 1)?.shows(number)))
    }),
];

pub(crate) const SET_FUNCTIONS: &[SetReturning] = &[(
    "pg_snapshot_xip",
    |_, a| {
        let running = snapshot(a, 0)?.running.into_iter();
        Ok(running.map(|own| vec![id(a, own)]).collect())
    },
    &[],
)];
