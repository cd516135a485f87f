//! `tid`, the type of the system column `ctid`: a pair `(block,offset)`.
//!
//! In PostgreSQL the pair is a row's place on disk. Here a row is identified by its key in the store, so the
//! block is that key read as a number, and the offset is its length in bytes. The block may therefore exceed
//! PostgreSQL's 32 bits. A `bigint` below 2^47 is spread over block and offset instead, so that clients can decode it.
//! A value is stored in a form that sorts by block, then offset:
//!
//! ```text
//! bytes of the block (2) ‖ block, big endian, without leading zeros ‖ offset (2)
//! ```

use std::sync::LazyLock;

use num_bigint::BigUint;
use pontoon_base::error::{SqlError, SqlState};

use crate::datum::Datum;
use crate::errors::invalid_input;
use crate::oid::Oid;
use crate::other::{OtherValue, TypeOps};

/// Bytes of the block in PostgreSQL's binary format; a larger block takes more.
const BLOCK_BYTES_MIN: usize = 4;
/// Digits of the largest block, which has 65,535 bytes.
const BLOCK_DIGITS_MAX: usize = 157_825;

pub(crate) const TID: TypeOps = TypeOps {
    oid: Oid::TID,
    input: |text| parse(text).ok_or_else(|| invalid_input("tid", text)),
    receive: |bytes| {
        let parts = bytes.split_last_chunk();
        let value = parts
            .filter(|(block, _)| block.len() >= BLOCK_BYTES_MIN)
            .and_then(|(block, offset)| tid(block, u16::from_be_bytes(*offset)));
        let message = "insufficient data left in message";
        value.ok_or_else(|| SqlError::new(SqlState::PROTOCOL_VIOLATION, message))
    },
    output: |bytes| {
        let (block, offset) = decode(bytes)?;
        Some(format!("({},{offset})", BigUint::from_bytes_be(block)))
    },
    send: |bytes| {
        let (block, offset) = decode(bytes)?;
        Some([&padded(block, BLOCK_BYTES_MIN)[..], &offset.to_be_bytes()].concat())
    },
};

/// A value from a big-endian block; `None` if that is too long.
fn tid(block: &[u8], offset: u16) -> Option<Datum> {
    let zeros = block.iter().take_while(|byte| **byte == 0).count();
    let block = block.get(zeros..)?;
    let length = u16::try_from(block.len()).ok()?.to_be_bytes();
    let bytes = [&length[..], block, &offset.to_be_bytes()].concat();
    Some(OtherValue::datum(Oid::TID, &bytes))
}

/// The key of a `bigint` of 0. Keys of 8 bytes from there on have the short form.
const BIGINT_ZERO: u64 = 1 << 63;

/// Marks the offset of the short form, whose other bits are the lowest of the number.
const SHORT: u16 = 1 << 15;

/// The `ctid` of the row with a key; `None` if that is too long.
pub fn of_key(key: &[u8]) -> Option<Datum> {
    let number = key
        .try_into()
        .ok()
        .and_then(|bytes| u64::from_be_bytes(bytes).checked_sub(BIGINT_ZERO));
    let (block, low) = number
        .map(|own| {
            (
                u32::try_from(own / u64::from(SHORT)),
                u16::try_from(own % u64::from(SHORT)),
            )
        })
        .unzip();
    match (block, low) {
        (Some(Ok(block)), Some(Ok(low))) => tid(&block.to_be_bytes(), SHORT | low),
        _ => tid(key, u16::try_from(key.len()).ok()?),
    }
}

/// A stored value as the bound of a range of `ctid`. Tools end their last range at the highest block of PostgreSQL,
/// so that becomes a value above all keys.
pub fn as_bound(bytes: &[u8]) -> Option<Datum> {
    static ABOVE_ALL_KEYS: LazyLock<Option<Datum>> =
        LazyLock::new(|| tid(&vec![u8::MAX; u16::MAX.into()], u16::MAX));
    let (block, offset) = decode(bytes)?;
    // The other offsets of that block are those of keys.
    match block == [u8::MAX; BLOCK_BYTES_MIN] && matches!(offset, 0 | 1 | u16::MAX) {
        true => ABOVE_ALL_KEYS.clone(),
        false => tid(block, offset),
    }
}

/// The key of the row with a stored `ctid`.
pub fn key_of(bytes: &[u8]) -> Option<Vec<u8>> {
    let (block, offset) = decode(bytes)?;
    Some(match padded(block, BLOCK_BYTES_MIN).try_into() {
        Ok(block) if offset >= SHORT => {
            let number =
                u64::from(u32::from_be_bytes(block)) * u64::from(SHORT) + u64::from(offset - SHORT);
            (BIGINT_ZERO + number).to_be_bytes().into()
        }
        _ => padded(block, offset.into()),
    })
}

/// The block and the offset of a stored value.
fn decode(bytes: &[u8]) -> Option<(&[u8], u16)> {
    let (block, offset) = bytes.get(2..)?.split_last_chunk()?;
    Some((block, u16::from_be_bytes(*offset)))
}

/// A big-endian number with leading zeros up to `length` bytes.
fn padded(number: &[u8], length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length.saturating_sub(number.len())];
    bytes.extend_from_slice(number);
    bytes
}

fn parse(text: &str) -> Option<Datum> {
    let pair = text.trim().strip_prefix('(')?.strip_suffix(')')?;
    let (block, offset) = pair.split_once(',')?;
    let block = block.trim_start();
    if block.len() > BLOCK_DIGITS_MAX || block.contains('_') {
        return None;
    }
    let block: BigUint = block.parse().ok()?;
    tid(&block.to_bytes_be(), offset.trim_start().parse().ok()?)
}
