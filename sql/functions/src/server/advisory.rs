//! Advisory locks: `pg_advisory_lock` and family.

use pontoon_base::error::SqlError;
use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::context::advisory::{AdvisoryCall, AdvisoryLock};
use pontoon_types::datum::Datum;
use pontoon_types::registry::EvalContext;

/// The lock that one bigint or two integers name.
fn lock(a: &[Datum]) -> Result<AdvisoryLock, SqlError> {
    let bits = |n: i32| u32::from_ne_bytes(n.to_ne_bytes());
    if a.len() > 1 {
        return Ok(AdvisoryLock {
            class: bits(a.int4(0)?),
            object: bits(a.int4(1)?),
            key_count: 2,
        });
    }
    let [c0, c1, c2, c3, o0, o1, o2, o3] = a.int(0)?.to_be_bytes();
    Ok(AdvisoryLock {
        class: u32::from_be_bytes([c0, c1, c2, c3]),
        object: u32::from_be_bytes([o0, o1, o2, o3]),
        key_count: 1,
    })
}

/// Acquires a lock. The non-blocking variants return whether they succeeded. With `in_transaction` the lock
/// lasts until the end of the transaction, otherwise until it is unlocked or the session ends.
fn take(
    cx: &dyn EvalContext,
    a: &[Datum],
    shared: bool,
    in_transaction: bool,
    waits: bool,
) -> DatumResult {
    let taken = cx.session()?.advisory(AdvisoryCall::Take {
        lock: lock(a)?,
        shared,
        in_transaction,
        waits,
    })?;
    Ok(if waits {
        Datum::void()
    } else {
        Datum::Bool(taken)
    })
}

macro_rules! takes {
    ($($body:ident $shared:literal $in_transaction:literal $waits:literal;)*) => {$(
        fn $body(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
            take(cx, a, $shared, $in_transaction, $waits)
        }
    )*};
}

// Columns: function, shared, in_transaction, waits.
takes! {
    take_exclusive false false true;
    take_shared true false true;
    take_in_transaction false true true;
    take_shared_in_transaction true true true;
    try_take false false false;
    try_take_shared true false false;
    try_take_in_transaction false true false;
    try_take_shared_in_transaction true true false;
}

fn unlock(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (lock, shared) = (lock(a)?, false);
    let call = AdvisoryCall::Unlock { lock, shared };
    cx.session()?.advisory(call).map(Datum::Bool)
}

fn unlock_shared(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (lock, shared) = (lock(a)?, true);
    let call = AdvisoryCall::Unlock { lock, shared };
    cx.session()?.advisory(call).map(Datum::Bool)
}

fn unlock_all(cx: &dyn EvalContext, _: &[Datum]) -> DatumResult {
    cx.session()?.advisory(AdvisoryCall::UnlockAll)?;
    Ok(Datum::void())
}

/// Implementations by `pg_proc.prosrc`.
pub(crate) const SCALARS: &[Scalar] = &[
    ("pg_advisory_lock_int8", take_exclusive),
    ("pg_advisory_lock_int4", take_exclusive),
    ("pg_advisory_lock_shared_int8", take_shared),
    ("pg_advisory_lock_shared_int4", take_shared),
    ("pg_advisory_xact_lock_int8", take_in_transaction),
    ("pg_advisory_xact_lock_int4", take_in_transaction),
    (
        "pg_advisory_xact_lock_shared_int8",
        take_shared_in_transaction,
    ),
    (
        "pg_advisory_xact_lock_shared_int4",
        take_shared_in_transaction,
    ),
    ("pg_try_advisory_lock_int8", try_take),
    ("pg_try_advisory_lock_int4", try_take),
    ("pg_try_advisory_lock_shared_int8", try_take_shared),
    ("pg_try_advisory_lock_shared_int4", try_take_shared),
    ("pg_try_advisory_xact_lock_int8", try_take_in_transaction),
    ("pg_try_advisory_xact_lock_int4", try_take_in_transaction),
    (
        "pg_try_advisory_xact_lock_shared_int8",
        try_take_shared_in_transaction,
    ),
    (
        "pg_try_advisory_xact_lock_shared_int4",
        try_take_shared_in_transaction,
    ),
    ("pg_advisory_unlock_int8", unlock),
    ("pg_advisory_unlock_int4", unlock),
    ("pg_advisory_unlock_shared_int8", unlock_shared),
    ("pg_advisory_unlock_shared_int4", unlock_shared),
    ("pg_advisory_unlock_all", unlock_all),
];
