//! The arithmetic of `pg_lsn`.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::datum::Datum;
use pontoon_types::errors::{invalid_parameter, wrong_argument};
use pontoon_types::kinds::lsn::{decode, lsn};
use pontoon_types::numeric::Numeric;

use crate::binary::send_function;
use crate::cast::integral;

fn position(args: &[Datum], index: usize) -> Result<Numeric, SqlError> {
    match args.datum(index) {
        Datum::Other(value) if let Some(at) = decode(value.bytes()) => {
            Ok(Numeric::new(at.into(), 0))
        }
        _ => Err(wrong_argument("pg_lsn function")),
    }
}

fn from_numeric(number: &Numeric) -> DatumResult {
    integral(number, "pg_lsn")?;
    let position = u64::try_from(number.round_to_integer());
    position
        .map(lsn)
        .map_err(|_| invalid_parameter("pg_lsn out of range"))
}

/// Moves a position. `nan_message` is the error for a distance that is not a number.
fn advance(from: &Numeric, bytes: &Numeric, nan_message: &'static str) -> DatumResult {
    if bytes.is_nan() {
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, nan_message));
    }
    from_numeric(&from.add(bytes)?)
}

fn add(args: &[Datum], lsn_index: usize) -> DatumResult {
    let bytes = args.numeric(1 - lsn_index)?;
    advance(
        &position(args, lsn_index)?,
        &bytes,
        "cannot add NaN to pg_lsn",
    )
}

fn distance(args: &[Datum]) -> DatumResult {
    position(args, 0)?
        .sub(&position(args, 1)?)
        .map(Datum::Numeric)
}

/// Implementations by `pg_proc.prosrc`, or by `sql_<OID>` where PostgreSQL defines the function in SQL.
pub(crate) const FUNCTIONS: &[Scalar] = &[
    ("pg_lsn_send", send_function),
    ("numeric_pg_lsn", |_, a| from_numeric(&a.numeric(0)?)),
    ("pg_lsn_mi", |_, a| distance(a)),
    ("pg_wal_lsn_diff", |_, a| distance(a)),
    ("pg_lsn_pli", |_, a| add(a, 0)),
    // `numeric + pg_lsn`
    ("sql_5023", |_, a| add(a, 1)),
    ("pg_lsn_mii", |_, a| {
        advance(
            &position(a, 0)?,
            &a.numeric(1)?.neg(),
            "cannot subtract NaN from pg_lsn",
        )
    }),
];
