//! `pg_lsn`: a position in PostgreSQL's write-ahead log. Pontoon has only the data type; no function reports
//! a current position.
//!
//! A value is stored as its 64 bits, big endian, which sort by value and are also its binary format.

use crate::datum::Datum;
use crate::errors::invalid_input;
use crate::io::binary::fixed;
use crate::oid::Oid;
use crate::other::{OtherValue, TypeOps};

pub(crate) const PG_LSN: TypeOps = TypeOps {
    oid: Oid::PG_LSN,
    input: |text| {
        parse(text)
            .map(lsn)
            .ok_or_else(|| invalid_input("pg_lsn", text))
    },
    receive: |bytes| fixed(bytes).map(u64::from_be_bytes).map(lsn),
    output: |bytes| decode(bytes).map(|at| format!("{:X}/{:X}", at >> 32, at as u32)),
    send: |bytes| decode(bytes).map(|_| bytes.to_vec()),
};

pub fn lsn(position: u64) -> Datum {
    OtherValue::datum(Oid::PG_LSN, &position.to_be_bytes())
}

pub fn decode(bytes: &[u8]) -> Option<u64> {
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
