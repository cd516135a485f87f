//! `bit` and `bit varying`: strings of bits.
//!
//! Both types are stored in groups of seven bits, so that the bytes sort as the strings do. The lowest bit
//! of a byte tells a full group from the last one, which has zero to six bits and is padded with zeros:
//!
//! ```text
//! (7 bits ‖ 1)* ‖ (padded bits ‖ 0) ‖ number of bits in the last group (1 byte)
//! ```

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt::{self, InterruptCounter};
use pontoon_base::memory_limit;

use crate::body::DatumResult;
use crate::datum::Datum;
use crate::errors::wrong_argument;
use crate::io::binary::BinaryReader;
use crate::oid::{Oid, PgType};
use crate::other::{OtherValue, TypeOps};

pub(crate) const BIT: TypeOps = TypeOps {
    oid: Oid::BIT,
    input: |text| bit(&parse(text)?),
    receive: |bytes| bit(&receive(bytes)?),
    output: digits,
    send,
};

pub(crate) const VARBIT: TypeOps = TypeOps {
    oid: Oid::VARBIT,
    input: |text| value(Oid::VARBIT, &parse(text)?),
    receive: |bytes| value(Oid::VARBIT, &receive(bytes)?),
    output: digits,
    send,
};

/// The maximum number of bits in a value, as in PostgreSQL.
pub const BITS_MAX: usize = i32::MAX as usize - 7;
const GROUP_BITS: usize = 7;

pub fn digit(is_set: bool) -> char {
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
pub fn value(ty: Oid, digits: &str) -> DatumResult {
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

pub fn bit(digits: &str) -> DatumResult {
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

pub fn digits_of(value: &Datum) -> Result<String, SqlError> {
    let Datum::Other(value) = value else {
        return Err(wrong_argument("bit string function"));
    };
    // For the digits, and for a result that is made of them.
    let _reservation = memory_limit::reserve(2 * GROUP_BITS * value.bytes().len())?;
    digits(value.bytes()).ok_or_else(|| wrong_argument("bit string function"))
}

/// Fits a value to the length of `ty`. Only an `explicit` cast pads or truncates it.
pub fn fit(bits: &Datum, ty: PgType, explicit: bool) -> DatumResult {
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
