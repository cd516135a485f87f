//! `xid8`: the number of a transaction.
//!
//! A value is stored as its 64 bits, big endian, which sort by value and are also its binary format.

use super::lsn::decode;
use crate::datum::Datum;
use crate::io::binary::fixed;
use crate::oid::Oid;
use crate::other::{OtherValue, TypeOps};

pub(crate) const XID8: TypeOps = TypeOps {
    oid: Oid::XID8,
    input: |text| Ok(xid8(parse(text))),
    receive: |bytes| fixed(bytes).map(u64::from_be_bytes).map(xid8),
    output: |bytes| decode(bytes).map(|number| number.to_string()),
    send: |bytes| decode(bytes).map(|_| bytes.to_vec()),
};

pub fn xid8(number: u64) -> Datum {
    OtherValue::datum(Oid::XID8, &number.to_be_bytes())
}

/// Reads the start of a text as C's `strtoull` does, so that no input is an error.
fn parse(text: &str) -> u64 {
    let text = text.trim_ascii_start();
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (digits, radix) = match unsigned.strip_prefix("0x").or(unsigned.strip_prefix("0X")) {
        Some(digits) => (digits, 16),
        None if unsigned.starts_with('0') => (unsigned, 8),
        None => (unsigned, 10),
    };
    let mut digits = digits.chars().map_while(|c| c.to_digit(radix));
    let number = digits.try_fold(0_u64, |sum, digit| {
        sum.checked_mul(radix.into())?.checked_add(digit.into())
    });
    match number {
        Some(number) if text.starts_with('-') => number.wrapping_neg(),
        number => number.unwrap_or(u64::MAX),
    }
}
