//! `pg_lsn`: a position in PostgreSQL's write-ahead log. Pontoon has only the data type; no function reports
//! a current position.
//!
//! A value is stored as its 64 bits, big endian, which sort by value and are also its binary format.

use super::binary::{fixed, send_function};
use super::body::{Args, DatumResult, Scalar};
use super::datum::Datum;
use super::errors::{invalid_input, invalid_parameter, wrong_argument};
use super::functions::integral;
use super::numeric::Numeric;
use super::oid::Oid;
use super::other::{OtherValue, TypeOps};
use crate::error::{SqlError, SqlState};

pub(super) const PG_LSN: TypeOps = TypeOps {
    oid: Oid::PG_LSN,
    input: |text| {
        parse(text)
            .map(lsn)
            .ok_or_else(|| invalid_input("pg_lsn", text))
    },
    receive: |bytes| fixed(bytes).map(u64::from_be_bytes).map(lsn),
    output: |bytes| decode(bytes).map(|at| format!("{:X}/{:X}", at >> 32, at as u32)),
    send: |bytes| decode(bytes).map(|_| bytes.to_vec()),
    functions: FUNCTIONS,
};

fn lsn(position: u64) -> Datum {
    OtherValue::datum(Oid::PG_LSN, &position.to_be_bytes())
}

fn decode(bytes: &[u8]) -> Option<u64> {
    bytes.try_into().ok().map(u64::from_be_bytes)
}

/// The two halves in hexadecimal, with a slash between them.
fn parse(text: &str) -> Option<u64> {
    let half = |digits: &str| {
        let is_plain = digits.len() <= 8 && !digits.starts_with('+');
        u64::from_str_radix(digits, 16).ok().filter(|_| is_plain)
    };
    let (high, low) = text.split_once('/')?;
    Some(half(high)? << 32 | half(low)?)
}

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
const FUNCTIONS: &[Scalar] = &[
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
