//! `tid`, the type of the system column `ctid`: a pair `(block,offset)`.
//!
//! In PostgreSQL the pair is a row's place on disk. Here a row is identified by its key in the store, so the
//! block is that key read as a number, and the offset is its length in bytes. The block may therefore exceed
//! PostgreSQL's 32 bits. A `bigint` up to about 2^46 is spread over block and offset instead, so that clients can decode
//! it. No offset reaches 2^15, since DuckDB takes it for signed.
//! Other long blocks reach a driver as an [alias](super::tid_alias).
//! A value is stored in a form that sorts by block, then offset:
//!
//! ```text
//! bytes of the block (2) ‖ block, big endian, without leading zeros ‖ offset (2)
//! ```

use std::ops::RangeInclusive;

use num_bigint::BigUint;
use pontoon_base::error::{SqlError, SqlState};

use super::tid_alias;
use crate::ArrayValue;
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
    input: |text| without_alias(parse(text).ok_or_else(|| invalid_input("tid", text))?),
    receive: |bytes| {
        let parts = bytes.split_last_chunk();
        let value = parts
            .filter(|(block, _)| block.len() >= BLOCK_BYTES_MIN)
            .and_then(|(block, offset)| tid(block, u16::from_be_bytes(*offset)));
        let message = "insufficient data left in message";
        without_alias(value.ok_or_else(|| SqlError::new(SqlState::PROTOCOL_VIOLATION, message))?)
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

/// What a client means by a value.
fn without_alias(value: Datum) -> Result<Datum, SqlError> {
    let Datum::Other(stored) = &value else {
        return Ok(value);
    };
    let alias = decode(stored.bytes()).and_then(|(block, offset)| {
        let block = u32::from_be_bytes(padded(block, BLOCK_BYTES_MIN).try_into().ok()?);
        Some((block, offset)).filter(tid_alias::is_alias)
    });
    match alias {
        Some(alias) => Ok(OtherValue::datum(Oid::TID, &tid_alias::value_of(alias)?)),
        None => Ok(value),
    }
}

/// A `tid`, or an array of them, with an alias in place of each value that a driver could not decode.
pub fn for_driver(value: &Datum) -> Datum {
    match value {
        Datum::Other(stored)
            if decode(stored.bytes()).is_some_and(|(block, _)| block.len() > BLOCK_BYTES_MIN) =>
        {
            let (block, offset) = tid_alias::alias_of(stored.bytes());
            tid(&block.to_be_bytes(), offset).unwrap_or_default()
        }
        Datum::Array(array) => {
            let mut array = ArrayValue::clone(array);
            array.items = array.items.iter().map(for_driver).collect();
            Datum::Array(array.into())
        }
        other => other.clone(),
    }
}

/// The key of a `bigint` of 0. Keys of 8 bytes from there on have the short form.
const BIGINT_ZERO: u64 = 1 << 63;

/// Marks the offset of the short form, whose other bits are the lowest of the number.
const SHORT: u16 = 1 << 14;
/// The last key with the short form. The highest block is left to the bounds of ranges.
const SHORT_LAST: u64 = BIGINT_ZERO + u32::MAX as u64 * SHORT as u64 - 1;

/// The `ctid` of the row with a key; `None` if that is too long.
pub fn of_key(key: &[u8]) -> Option<Datum> {
    let number = key
        .try_into()
        .ok()
        .map(u64::from_be_bytes)
        .filter(|own| *own <= SHORT_LAST)
        .and_then(|own| own.checked_sub(BIGINT_ZERO));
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
/// so that becomes a block above all keys.
pub fn as_bound(bytes: &[u8]) -> Option<Datum> {
    /// In that block these offsets are the lengths of keys.
    const OF_KEYS: RangeInclusive<u16> = 4..=255;
    let (block, offset) = decode(bytes)?;
    match block == [u8::MAX; BLOCK_BYTES_MIN] && !OF_KEYS.contains(&offset) {
        true => tid(&vec![u8::MAX; u16::MAX.into()], offset),
        false => tid(block, offset),
    }
}

/// Whether a stored value lies below PostgreSQL's highest block, so that [`as_bound`] changes no comparison with it.
pub fn is_below_bounds(bytes: &[u8]) -> bool {
    decode(bytes).is_some_and(|(block, _)| {
        block.len() <= BLOCK_BYTES_MIN && block != [u8::MAX; BLOCK_BYTES_MIN]
    })
}

/// The key of the row with a stored `ctid`.
pub fn key_of(bytes: &[u8]) -> Option<Vec<u8>> {
    let (block, offset) = decode(bytes)?;
    Some(match padded(block, BLOCK_BYTES_MIN).try_into() {
        Ok(block) if (SHORT..2 * SHORT).contains(&offset) => {
            let number =
                u64::from(u32::from_be_bytes(block)) * u64::from(SHORT) + u64::from(offset - SHORT);
            (BIGINT_ZERO + number).to_be_bytes().into()
        }
        _ => padded(block, offset.into()),
    })
}

/// The least length of a key with columns of these types, and whether all keys have it. A shorter key consists of
/// zeros.
fn key_length(types: &[Oid]) -> (usize, bool) {
    let of_column = |ty: &Oid| match *ty {
        Oid::BOOL => (1, true),
        Oid::INT2 => (2, true),
        Oid::INT4 | Oid::DATE | Oid::OID => (4, true),
        Oid::INT8 | Oid::TIMESTAMP | Oid::TIMESTAMPTZ => (8, true),
        Oid::UUID => (16, true),
        Oid::TEXT | Oid::VARCHAR | Oid::BPCHAR | Oid::BYTEA => {
            (if types.len() == 1 { 3 } else { 2 }, false)
        }
        _ => (1, false),
    };
    let columns = types.iter().map(of_column);
    columns.fold((0, true), |all, own| (all.0 + own.0, all.1 && own.1))
}

/// Ranges that hold each key with columns of `types` whose `ctid` lies between two stored values. A range is its
/// first key, and the bytes that its last keys begin with. Ranges may overlap and hold other keys too.
pub fn key_ranges(low: Option<&[u8]>, high: Option<&[u8]>, types: &[Oid]) -> Vec<[Vec<u8>; 2]> {
    let (length, is_fixed) = key_length(types);
    let low = low.and_then(decode).map_or(&[][..], |(block, _)| block);
    let high = high.and_then(decode).map(|(block, _)| block);
    let last = match high {
        Some(high) if high.len() <= length => padded(high, length),
        _ => vec![u8::MAX; length],
    };
    let key = |number: u64| number.to_be_bytes().to_vec();
    let mut ranges = match is_fixed {
        false => vec![[Vec::new(), last]],
        true if low.len() > length => Vec::new(),
        true if length == size_of::<u64>() => vec![
            [padded(low, length), last.clone().min(key(BIGINT_ZERO - 1))],
            [padded(low, length).max(key(SHORT_LAST + 1)), last],
        ],
        true => vec![[padded(low, length), last]],
    };
    let first_short = |block: &[u8]| {
        let block = u32::from_be_bytes(padded(block, BLOCK_BYTES_MIN).try_into().ok()?);
        Some(BIGINT_ZERO + u64::from(block) * u64::from(SHORT))
    };
    if let Some(first) = first_short(low)
        && (length == size_of::<u64>() || (length < size_of::<u64>() && !is_fixed))
    {
        let last = high.and_then(first_short);
        let last = last.map_or(SHORT_LAST, |first| first + u64::from(SHORT - 1));
        ranges.push([key(first), key(last)]);
    }
    ranges.retain(|[first, last]| first <= last);
    ranges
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

/// As PostgreSQL does, it skips what surrounds the pair, and takes a negative block for one of 32 bits.
fn parse(text: &str) -> Option<Datum> {
    let (pair, _) = text.split_once('(')?.1.split_once(')')?;
    let (block, offset) = pair.split_once(',')?;
    let (block, offset) = (block.trim_start(), offset.trim_start().parse().ok()?);
    if block.len() > BLOCK_DIGITS_MAX || block.contains('_') {
        return None;
    }
    match block.starts_with('-') {
        true => tid(&block.parse::<i32>().ok()?.to_be_bytes(), offset),
        false => tid(&block.parse::<BigUint>().ok()?.to_bytes_be(), offset),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::order::sort_key;

    fn stored(value: Option<Datum>) -> Vec<u8> {
        match value {
            Some(Datum::Other(value)) => value.bytes().to_vec(),
            other => panic!("{other:?}"),
        }
    }

    fn column() -> impl Strategy<Value = (Oid, Datum)> {
        let int8 = prop_oneof![
            any::<i64>(),
            -9..99_999_i64,
            (1_i64 << 46) - 16_390..(1 << 46) + 2
        ];
        prop_oneof![
            any::<bool>().prop_map(|v| (Oid::BOOL, Datum::Bool(v))),
            any::<i16>().prop_map(|v| (Oid::INT2, Datum::Int2(v))),
            prop_oneof![any::<i32>(), -2..3, i32::MIN..i32::MIN + 999]
                .prop_map(|v| (Oid::INT4, Datum::Int4(v))),
            int8.prop_map(|v| (Oid::INT8, Datum::Int8(v))),
            (any::<u128>(), 0..128_u32)
                .prop_map(|(v, shift)| (Oid::UUID, Datum::Uuid((v >> shift).to_be_bytes()))),
            "[\\x01a]{0,3}".prop_map(|v| (Oid::TEXT, Datum::text(v))),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(5000))]
        #[test]
        fn the_ranges_of_keys_hold_each_row_between_the_bounds(
            columns in prop::collection::vec(column(), 1..3),
            blocks in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..6), 2),
        ) {
            let (mut key, types) = (Vec::new(), Vec::from_iter(columns.iter().map(|(ty, _)| *ty)));
            for (ty, value) in &columns {
                sort_key::append(value, *ty, &mut key);
            }
            let own = stored(of_key(&key));
            prop_assert_eq!(&key_of(&own), &Some(key.clone()));
            prop_assert_eq!(&stored(as_bound(&own)), &own);
            prop_assert!(i16::try_from(decode(&own).unwrap().1).is_ok());
            let others = Vec::from_iter(blocks.iter().map(|block| stored(tid(block, 0))));
            let bounds = |is_low: bool| {
                let others = others.iter().filter(|other| (**other <= own) == is_low);
                let all = others.chain([&own]).map(|bound| Some(bound.as_slice()));
                Vec::from_iter(all.chain([None]))
            };
            for low in bounds(true) {
                for high in bounds(false) {
                    let ranges = key_ranges(low, high, &types);
                    let holds = |[first, last]: &[Vec<u8>; 2]| {
                        *first <= key && (key <= *last || key.starts_with(last))
                    };
                    prop_assert!(ranges.iter().any(holds), "{:?} {:?} {:?}", low, high, ranges);
                }
            }
        }
    }
}
