//! The hash of a partition key. It equals PostgreSQL's on a little-endian machine, because a dump copies rows
//! straight into their partitions.
//!
//! The function is Bob Jenkins's lookup3 (public domain), with PostgreSQL's initial state and seed.
//!
//! Invariant: the hash of a value never changes; it decides where stored rows are.

use crate::types::{Datum, NoUserTypes, Oid, PgType, io};

const SEED: u64 = 0x7A5B_2236_7996_DCFD;

/// Whether a hash partition key can have this type.
pub(crate) fn is_hashable(ty: Oid) -> bool {
    is_integer(ty)
        || matches!(
            ty,
            Oid::TEXT
                | Oid::VARCHAR
                | Oid::BPCHAR
                | Oid::NAME
                | Oid::BYTEA
                | Oid::UUID
                | Oid::NUMERIC
                | Oid::FLOAT4
                | Oid::FLOAT8
        )
}

/// Whether the binary format of a type is one integer.
fn is_integer(ty: Oid) -> bool {
    matches!(
        ty,
        Oid::BOOL
            | Oid::INT2
            | Oid::INT4
            | Oid::INT8
            | Oid::DATE
            | Oid::TIME
            | Oid::TIMESTAMP
            | Oid::TIMESTAMPTZ
    )
}

/// The hash of a row's keys. NULLs do not count.
pub(crate) fn hash_of_row(values: &[Datum], types: &[PgType]) -> u64 {
    let present = values
        .iter()
        .zip(types)
        .filter(|(value, _)| !value.is_null());
    present.fold(0, |row: u64, (value, ty)| {
        let mixed = hash_of_value(value, ty.oid).wrapping_add(0x49A0_F4DD_15E5_A8E3);
        row ^ mixed.wrapping_add(row << 54).wrapping_add(row >> 7)
    })
}

fn hash_of_value(value: &Datum, ty: Oid) -> u64 {
    match value {
        Datum::Float4(number) => return hash_of_float(f64::from(*number)),
        Datum::Float8(number) => return hash_of_float(*number),
        _ => {}
    }
    let mut bytes = Vec::new();
    io::send(value, ty, &NoUserTypes, &mut bytes);
    match ty {
        Oid::NUMERIC => hash_of_numeric(&bytes),
        _ if is_integer(ty) => hash_of_integer(&bytes),
        _ => hash_of_bytes(&bytes),
    }
}

/// `bytes` is a signed big-endian integer. Equal values of all widths have the same hash.
fn hash_of_integer(bytes: &[u8]) -> u64 {
    let is_negative = bytes.first().is_some_and(|byte| *byte >= 0x80);
    let sign = if is_negative { u64::MAX } else { 0 };
    let number = bytes
        .iter()
        .fold(sign, |number, byte| number << 8 | u64::from(*byte));
    let folded = number ^ ((number ^ sign) >> 32);
    let [a, b, c, d, ..] = folded.to_le_bytes();
    hash_of_bytes(&[a, b, c, d])
}

fn hash_of_float(number: f64) -> u64 {
    match number {
        0.0 => SEED,
        _ if number.is_nan() => hash_of_bytes(&f64::NAN.to_le_bytes()),
        _ => hash_of_bytes(&number.to_le_bytes()),
    }
}

/// `bytes` is the binary format: digit count, weight, sign, scale, then digits without zeros at either end.
fn hash_of_numeric(bytes: &[u8]) -> u64 {
    /// The sign of NaN and the infinities has these bits.
    const SPECIAL: u8 = 0xC0;
    match bytes {
        [_, _, _, _, sign, ..] if sign & SPECIAL == SPECIAL => SEED,
        [_, _, high, low, _, _, _, _, digits @ ..] if !digits.is_empty() => {
            let swapped: Vec<u8> = digits
                .chunks(2)
                .flat_map(|digit| digit.iter().rev())
                .copied()
                .collect();
            hash_of_bytes(&swapped) ^ i64::from(i16::from_be_bytes([*high, *low])).cast_unsigned()
        }
        _ => SEED - 1,
    }
}

/// The three words of lookup3's state.
struct Lookup3([u32; 3]);

impl Lookup3 {
    /// Adds up to twelve bytes as little-endian words.
    fn add(&mut self, bytes: &[u8]) {
        for (word, part) in self.0.iter_mut().zip(bytes.chunks(4)) {
            let value = part
                .iter()
                .rev()
                .fold(0, |value, byte| value << 8 | u32::from(*byte));
            *word = word.wrapping_add(value);
        }
    }

    fn mix(&mut self) {
        for bits in [4, 6, 8, 16, 19, 4] {
            let [a, b, c] = self.0;
            self.0 = [
                b,
                c.wrapping_add(b),
                a.wrapping_sub(c) ^ c.rotate_left(bits),
            ];
        }
    }

    fn finish(self) -> u64 {
        let [mut a, mut b, mut c] = self.0;
        let fold =
            |word: u32, other: u32, bits| (word ^ other).wrapping_sub(other.rotate_left(bits));
        c = fold(c, b, 14);
        for [first, second, third] in [[11, 25, 16], [4, 14, 24]] {
            a = fold(a, c, first);
            b = fold(b, a, second);
            c = fold(c, b, third);
        }
        u64::from(b) << 32 | u64::from(c)
    }
}

fn hash_of_bytes(bytes: &[u8]) -> u64 {
    let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
    let mut state = Lookup3([0x9E37_79B9_u32.wrapping_add(length).wrapping_add(3_923_095); 3]);
    state.add(&SEED.rotate_left(32).to_le_bytes());
    state.mix();
    let blocks = bytes.chunks_exact(12);
    let mut rest = blocks.remainder().to_vec();
    for block in blocks {
        state.add(block);
        state.mix();
    }
    // The lowest byte of the third word stays free.
    if rest.len() > 8 {
        rest.insert(8, 0);
    }
    state.add(&rest);
    state.finish()
}
