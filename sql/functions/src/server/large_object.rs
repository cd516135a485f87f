//! The functions of large objects. Those that read or write a file of the server are left out.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::context::large_object::LargeObjectCall as Call;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid};

fn call(cx: &dyn EvalContext, call: Call<'_>) -> DatumResult {
    let mut rows = cx.transaction()?.large_objects(call)?;
    Ok(rows.pop().and_then(|mut row| row.pop()).unwrap_or_default())
}

fn from_bytea(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let created = [call(cx, Call::Create("lo_from_bytea", a.oid(0)?))?];
    call(cx, Call::Put(created.oid(0)?, 0, a.bytes(1)?))?;
    Ok(Datum::Oid(created.oid(0)?))
}

fn get_fragment(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let length = u64::try_from(a.int(2)?).map_err(|_| {
        let message = "requested length cannot be negative";
        SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
    })?;
    call(cx, Call::Get(a.oid(0)?, a.int(1)?, length))
}

fn seek(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    call(cx, Call::Seek(a.int4(0)?, a.int(1)?, a.int4(2)?))
}

fn tell(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    call(cx, Call::Seek(a.int4(0)?, 0, 1))
}

/// A position as the result of a `function` of 32 bits.
fn narrow(position: Datum, function: &str, a: &[Datum]) -> DatumResult {
    let (position, descriptor) = ([position].int(0)?, a.int4(0)?);
    i32::try_from(position).map(Datum::Int4).map_err(|_| {
        let message =
            format!("{function} result out of range for large-object descriptor {descriptor}");
        SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message)
    })
}

fn truncate(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    call(cx, Call::Truncate(a.int4(0)?, a.int(1)?)).map(|_| Datum::Int4(0))
}

/// Implementations by `pg_proc.prosrc`.
pub(crate) const SCALARS: &[Scalar] = &[
    ("be_lo_creat", |cx, _| {
        call(cx, Call::Create("lo_creat", Oid::INVALID))
    }),
    ("be_lo_create", |cx, a| {
        call(cx, Call::Create("lo_create", a.oid(0)?))
    }),
    ("be_lo_from_bytea", from_bytea),
    ("be_lo_unlink", |cx, a| {
        call(cx, Call::Unlink(a.oid(0)?)).map(|_| Datum::Int4(1))
    }),
    ("be_lo_get", |cx, a| {
        call(cx, Call::Get(a.oid(0)?, 0, u64::MAX))
    }),
    ("be_lo_get_fragment", get_fragment),
    ("be_lo_put", |cx, a| {
        call(cx, Call::Put(a.oid(0)?, a.int(1)?, a.bytes(2)?)).map(|_| Datum::void())
    }),
    ("be_lo_open", |cx, a| {
        call(cx, Call::Open(a.oid(0)?, a.int4(1)?))
    }),
    ("be_lo_close", |cx, a| {
        call(cx, Call::Close(a.int4(0)?)).map(|_| Datum::Int4(0))
    }),
    ("be_loread", |cx, a| {
        call(
            cx,
            Call::Read(a.int4(0)?, a.int(1)?.try_into().unwrap_or(0)),
        )
    }),
    ("be_lowrite", |cx, a| {
        let length = i32::try_from(a.bytes(1)?.len()).map_err(SqlError::internal)?;
        call(cx, Call::Write(a.int4(0)?, a.bytes(1)?)).map(|_| Datum::Int4(length))
    }),
    ("be_lo_lseek", |cx, a| narrow(seek(cx, a)?, "lo_lseek", a)),
    ("be_lo_lseek64", seek),
    ("be_lo_tell", |cx, a| narrow(tell(cx, a)?, "lo_tell", a)),
    ("be_lo_tell64", tell),
    ("be_lo_truncate", truncate),
    ("be_lo_truncate64", truncate),
];
