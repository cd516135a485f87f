//! Functions that report the state of a sequence.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::Oid;
use pontoon_types::body::{Args, DatumResult, Scalar, SetReturning};
use pontoon_types::datum::Datum;
use pontoon_types::record::SEQUENCE_COLUMNS;
use pontoon_types::registry::EvalContext;

/// NULL until the sequence has returned a value.
fn last_value(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (last, called) = cx.sequences()?.sequence_position(a.oid(0)?)?;
    Ok(if called {
        Datum::Int8(last)
    } else {
        Datum::Null
    })
}

/// The row of a sequence that is read as a table. `log_cnt`, the number of values that PostgreSQL has
/// reserved in its WAL, is always 0.
fn row(cx: &dyn EvalContext, a: &[Datum]) -> Result<Vec<Vec<Datum>>, SqlError> {
    let (last, called) = cx.sequences()?.sequence_position(a.oid(0)?)?;
    Ok(vec![vec![
        Datum::Int8(last),
        Datum::Int8(0),
        Datum::Bool(called),
    ]])
}

/// `pg_get_sequence_data`, which has NULLs for a sequence that is gone or that the role may not read.
fn data(cx: &dyn EvalContext, a: &[Datum]) -> Result<Vec<Vec<Datum>>, SqlError> {
    const UNREADABLE: [SqlState; 3] = [
        SqlState::INSUFFICIENT_PRIVILEGE,
        SqlState::UNDEFINED_TABLE,
        SqlState::WRONG_OBJECT_TYPE,
    ];
    Ok(vec![match cx.sequences()?.sequence_position(a.oid(0)?) {
        Ok((last, called)) => vec![Datum::Int8(last), Datum::Bool(called)],
        Err(error) if UNREADABLE.contains(&error.state) => vec![Datum::Null; 2],
        Err(error) => return Err(error),
    }])
}

/// Implementations by `pg_proc.prosrc`.
pub(crate) const SCALARS: &[Scalar] = &[("pg_sequence_last_value", last_value)];

pub(crate) const SET_FUNCTIONS: &[SetReturning] = &[
    ("pontoon_sequence_row", row, SEQUENCE_COLUMNS),
    (
        "pg_get_sequence_data",
        data,
        &[("last_value", Oid::INT8), ("is_called", Oid::BOOL)],
    ),
];
