//! `bit` and `bit varying`: strings of bits. The functions work on their text, one digit for each bit.
//!
//! Both types are stored in groups of seven bits, so that the bytes sort as the strings do. The lowest bit
//! of a byte tells a full group from the last one, which has zero to six bits and is padded with zeros:
//!
//! ```text
//! (7 bits ‖ 1)* ‖ (padded bits ‖ 0) ‖ number of bits in the last group (1 byte)
//! ```

use super::binary::{BinaryReader, send_function};
use super::body::{Args, DatumResult, Scalar};
use super::datum::Datum;
use super::errors::{invalid_parameter, out_of_range, wrong_argument};
use super::oid::{Oid, PgType};
use super::other::{OtherValue, TypeOps};
use crate::error::{SqlError, SqlState};
use crate::interrupt::{self, InterruptCounter};
use crate::memory_limit;

pub(super) const BIT: TypeOps = TypeOps {
    oid: Oid::BIT,
    input: |text| bit(&parse(text)?),
    receive: |bytes| bit(&receive(bytes)?),
    output: digits,
    send,
    functions: FUNCTIONS,
};

pub(super) const VARBIT: TypeOps = TypeOps {
    oid: Oid::VARBIT,
    input: |text| value(Oid::VARBIT, &parse(text)?),
    receive: |bytes| value(Oid::VARBIT, &receive(bytes)?),
    output: digits,
    send,
    functions: &[],
};

/// The maximum number of bits in a value, as in PostgreSQL.
const BITS_MAX: usize = i32::MAX as usize - 7;
const GROUP_BITS: usize = 7;

fn digit(is_set: bool) -> char {
    if is_set { '1' } else { '0' }
}

/// A byte that begins with these digits, at most eight.
fn pack(digits: &[u8]) -> u8 {
    let bits = digits.iter().zip((0..8).rev());
    bits.fold(0, |byte, (digit, shift)| byte | (digit & 1) << shift)
}

/// The first `count` digits of a byte.
fn unpack(byte: u8, count: usize) -> impl Iterator<Item = char> {
    let shifts = (0..8).rev().take(count);
    shifts.map(move |shift| digit(byte >> shift & 1 == 1))
}

/// The datum of type `ty` (`bit` or `bit varying`) with these binary digits.
fn value(ty: Oid, digits: &str) -> DatumResult {
    if digits.len() > BITS_MAX {
        let message = format!("bit string length exceeds the maximum allowed ({BITS_MAX})");
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }
    let (full, last) = digits.as_bytes().as_chunks::<GROUP_BITS>();
    let (mut bytes, mut steps) = (Vec::new(), InterruptCounter::default());
    for group in full {
        steps.step()?;
        bytes.push(pack(group) | 1);
    }
    bytes.extend([pack(last), last.len() as u8]);
    Ok(OtherValue::datum(ty, &bytes))
}

fn bit(digits: &str) -> DatumResult {
    value(Oid::BIT, digits)
}

/// The digits of stored bytes.
fn digits(bytes: &[u8]) -> Option<String> {
    let [full @ .., last, count @ 0..7] = bytes else {
        return None;
    };
    let mut steps = InterruptCounter::default();
    let full = full.iter().inspect(|_| steps.checkpoint());
    let full = full.flat_map(|byte| unpack(*byte, GROUP_BITS));
    Some(full.chain(unpack(*last, (*count).into())).collect())
}

/// Binary digits, optionally after `b`, or hexadecimal ones after `x`.
fn parse(text: &str) -> Result<String, SqlError> {
    let (text, width, name) = match text.strip_prefix(['x', 'X']) {
        Some(hex) => (hex, 4, "hexadecimal"),
        None => (text.strip_prefix(['b', 'B']).unwrap_or(text), 1, "binary"),
    };
    let _reservation = memory_limit::reserve(text.len() * width)?;
    let mut digits = String::with_capacity(text.len() * width);
    for c in interrupt::interruptible_chars(text) {
        let number = c.to_digit(1 << width).ok_or_else(|| {
            let message = format!("\"{c}\" is not a valid {name} digit");
            SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, message)
        })?;
        digits.extend(unpack((number << (8 - width)) as u8, width));
    }
    Ok(digits)
}

/// The binary format is the number of bits, then the bits in whole bytes.
fn send(bytes: &[u8]) -> Option<Vec<u8>> {
    let digits = digits(bytes)?;
    let length = u32::try_from(digits.len()).ok()?.to_be_bytes();
    let packed = digits.as_bytes().chunks(8).map(pack);
    Some(length.into_iter().chain(packed).collect())
}

fn receive(bytes: &[u8]) -> Result<String, SqlError> {
    let mut reader = BinaryReader(bytes);
    let length = u32::from_be_bytes(reader.take()?) as usize;
    if length > BITS_MAX {
        let message = "invalid length in external bit string";
        return Err(SqlError::new(
            SqlState::INVALID_BINARY_REPRESENTATION,
            message,
        ));
    }
    let _reservation = memory_limit::reserve(length.min(bytes.len() * 8))?;
    let mut digits = String::new();
    while digits.len() < length {
        let [byte] = reader.take()?;
        digits.extend(unpack(byte, length - digits.len()));
    }
    reader.finish().map(|()| digits)
}

fn digits_of(value: &Datum) -> Result<String, SqlError> {
    let Datum::Other(value) = value else {
        return Err(wrong_argument("bit string function"));
    };
    // For the digits, and for a result that is made of them.
    let _reservation = memory_limit::reserve(2 * GROUP_BITS * value.bytes().len())?;
    digits(value.bytes()).ok_or_else(|| wrong_argument("bit string function"))
}

fn argument(args: &[Datum], index: usize) -> Result<String, SqlError> {
    digits_of(args.datum(index))
}

/// Fits a value to the length of `ty`. Only an `explicit` cast pads or truncates it.
pub(super) fn fit(bits: &Datum, ty: PgType, explicit: bool) -> DatumResult {
    let mut digits = digits_of(bits)?;
    let (length, limit) = (digits.len(), usize::try_from(ty.typmod).unwrap_or(0));
    if (1..=BITS_MAX).contains(&limit) && (length > limit || length < limit && ty.oid == Oid::BIT) {
        if !explicit && ty.oid == Oid::BIT {
            let message = format!("bit string length {length} does not match type bit({limit})");
            return Err(SqlError::new(
                SqlState::STRING_DATA_LENGTH_MISMATCH,
                message,
            ));
        } else if !explicit {
            let message = format!("bit string too long for type bit varying({limit})");
            return Err(SqlError::new(
                SqlState::STRING_DATA_RIGHT_TRUNCATION,
                message,
            ));
        }
        let _reservation = memory_limit::reserve(limit)?;
        digits.truncate(limit);
        digits.push_str(&"0".repeat(limit.saturating_sub(length)));
    }
    value(ty.oid, &digits)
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

pub(super) fn and(a: &Datum, b: &Datum) -> DatumResult {
    combine(a, b, "AND", |a, b| a & b)
}

pub(super) fn or(a: &Datum, b: &Datum) -> DatumResult {
    combine(a, b, "OR", |a, b| a | b)
}

pub(super) fn xor(a: &Datum, b: &Datum) -> DatumResult {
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
const FUNCTIONS: &[Scalar] = &[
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
