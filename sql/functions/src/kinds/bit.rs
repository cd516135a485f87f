//! The functions of `bit` and `bit varying`. They work on the text, one digit for each bit.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::memory_limit;
use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::datum::Datum;
use pontoon_types::errors::{invalid_parameter, out_of_range};
use pontoon_types::kinds::bit::{BITS_MAX, bit, digit, digits_of, fit, value};
use pontoon_types::oid::{Oid, PgType};

use crate::binary::send_function;

fn argument(args: &[Datum], index: usize) -> Result<String, SqlError> {
    digits_of(args.datum(index))
}

fn fit_argument(args: &[Datum], ty: Oid) -> DatumResult {
    let ty = PgType::with_typmod(ty, args.int4(1)?);
    fit(args.datum(0), ty, args.bool(2)?)
}

/// Combines the bits of two strings of one length. `name` is that of the operator in errors.
fn combine(a: &Datum, b: &Datum, name: &str, operator: fn(u8, u8) -> u8) -> DatumResult {
    let (a, b) = (digits_of(a)?, digits_of(b)?);
    if a.len() != b.len() {
        let message = format!("cannot {name} bit strings of different sizes");
        return Err(SqlError::new(
            SqlState::STRING_DATA_LENGTH_MISMATCH,
            message,
        ));
    }
    let pairs = a.bytes().zip(b.bytes());
    let digits: String = pairs.map(|(a, b)| digit(operator(a, b) & 1 == 1)).collect();
    bit(&digits)
}

pub(crate) fn and(a: &Datum, b: &Datum) -> DatumResult {
    combine(a, b, "AND", |a, b| a & b)
}

pub(crate) fn or(a: &Datum, b: &Datum) -> DatumResult {
    combine(a, b, "OR", |a, b| a | b)
}

pub(crate) fn xor(a: &Datum, b: &Datum) -> DatumResult {
    combine(a, b, "XOR", |a, b| a ^ b)
}

/// The digits from `start` to before `end`, counted from 0, as far as they exist.
fn slice(digits: &str, start: i64, end: i64) -> &str {
    let [start, end] = [start, end].map(|at| at.clamp(0, digits.len() as i64) as usize);
    digits.get(start..end).unwrap_or_default()
}

fn shift_left(digits: &str, by: i64) -> DatumResult {
    let kept = slice(digits, by, by + digits.len() as i64);
    let zeros = "0".repeat(digits.len() - kept.len());
    bit(&if by < 0 {
        zeros + kept
    } else {
        [kept, &zeros].concat()
    })
}

fn negative_length() -> SqlError {
    SqlError::new(
        SqlState::SUBSTRING_ERROR,
        "negative substring length not allowed",
    )
}

fn substring(args: &[Datum]) -> DatumResult {
    let start = args.int(1)? - 1;
    let end = match args.datum(2).as_i64() {
        Some(..0) => return Err(negative_length()),
        Some(length) => start + length,
        None => i64::MAX,
    };
    bit(slice(&argument(args, 0)?, start, end))
}

fn overlay(args: &[Datum]) -> DatumResult {
    let (digits, placed, start) = (argument(args, 0)?, argument(args, 1)?, args.int(2)? - 1);
    let end = start + args.datum(3).as_i64().unwrap_or(placed.len() as i64);
    if start < 0 {
        return Err(negative_length());
    }
    i32::try_from(end + 1).map_err(|_| out_of_range("integer"))?;
    bit(&[
        slice(&digits, 0, start),
        &placed,
        slice(&digits, end, i64::MAX),
    ]
    .concat())
}

/// The first argument, and the second as a valid index in it.
fn indexed(args: &[Datum]) -> Result<(String, usize), SqlError> {
    let (digits, index) = (argument(args, 0)?, args.int(1)?);
    let last = digits.len() as i64 - 1;
    if !(0..=last).contains(&index) {
        let message = format!("bit index {index} out of valid range (0..{last})");
        return Err(SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message));
    }
    Ok((digits, index as usize))
}

fn set_bit(args: &[Datum]) -> DatumResult {
    let (mut digits, index) = indexed(args)?;
    match args.int(2)? {
        new @ (0 | 1) => digits.replace_range(index..=index, &new.to_string()),
        _ => return Err(invalid_parameter("new bit must be 0 or 1")),
    }
    bit(&digits)
}

/// The lowest bits of an integer, with its sign extended. Their number is the second argument, or else 1.
fn from_integer(args: &[Datum]) -> DatumResult {
    let length = args.datum(1).as_i64().and_then(|n| usize::try_from(n).ok());
    let length = length.filter(|n| (1..=BITS_MAX).contains(n)).unwrap_or(1);
    let _reservation = memory_limit::reserve(length)?;
    let number = args.int(0)?;
    let sign = digit(number < 0)
        .to_string()
        .repeat(length.saturating_sub(64));
    bit(&(sign + slice(&format!("{number:064b}"), 64 - length as i64, 64)))
}

fn to_integer(args: &[Datum], bits_max: usize, ty: &'static str) -> Result<u64, SqlError> {
    let digits = argument(args, 0)?;
    if digits.len() > bits_max {
        return Err(out_of_range(ty));
    }
    Ok(digits
        .bytes()
        .fold(0, |n, digit| n << 1 | u64::from(digit & 1)))
}

fn length(args: &[Datum]) -> DatumResult {
    Ok(Datum::Int4(argument(args, 0)?.len() as i32))
}

/// Implementations by `pg_proc.prosrc`, or by `sql_<OID>` where PostgreSQL defines the function in SQL.
pub(crate) const FUNCTIONS: &[Scalar] = &[
    ("bit", |_, a| fit_argument(a, Oid::BIT)),
    ("varbit", |_, a| fit_argument(a, Oid::VARBIT)),
    ("bit_send", send_function),
    ("varbit_send", send_function),
    ("bit_and", |_, a| and(a.datum(0), a.datum(1))),
    ("bit_or", |_, a| or(a.datum(0), a.datum(1))),
    ("bitxor", |_, a| xor(a.datum(0), a.datum(1))),
    ("bitnot", |_, a| {
        let digits: String = argument(a, 0)?.chars().map(|c| digit(c == '0')).collect();
        bit(&digits)
    }),
    ("bitshiftleft", |_, a| {
        shift_left(&argument(a, 0)?, a.int(1)?)
    }),
    ("bitshiftright", |_, a| {
        shift_left(&argument(a, 0)?, -a.int(1)?)
    }),
    ("bitcat", |_, a| {
        value(Oid::VARBIT, &(argument(a, 0)? + &argument(a, 1)?))
    }),
    ("bitsubstr", |_, a| substring(a)),
    ("bitsubstr_no_len", |_, a| substring(a)),
    ("bitoverlay", |_, a| overlay(a)),
    ("bitoverlay_no_len", |_, a| overlay(a)),
    ("bitposition", |_, a| {
        let (digits, part) = (argument(a, 0)?, argument(a, 1)?);
        let found = digits.find(&part).filter(|_| !digits.is_empty());
        Ok(Datum::Int4(found.map_or(0, |at| at as i32 + 1)))
    }),
    ("bitgetbit", |_, a| {
        let (digits, index) = indexed(a)?;
        Ok(Datum::Int4((digits.get(index..=index) == Some("1")).into()))
    }),
    ("bitsetbit", |_, a| set_bit(a)),
    ("bitlength", |_, a| length(a)),
    // `bit_length`
    ("sql_1812", |_, a| length(a)),
    ("bitoctetlength", |_, a| {
        Ok(Datum::Int4(argument(a, 0)?.len().div_ceil(8) as i32))
    }),
    ("bit_bit_count", |_, a| {
        Ok(Datum::Int8(argument(a, 0)?.matches('1').count() as i64))
    }),
    ("bitfromint4", |_, a| from_integer(a)),
    ("bitfromint8", |_, a| from_integer(a)),
    ("bittoint4", |_, a| {
        Ok(Datum::Int4(to_integer(a, 32, "integer")? as i32))
    }),
    ("bittoint8", |_, a| {
        Ok(Datum::Int8(to_integer(a, 64, "bigint")? as i64))
    }),
];
