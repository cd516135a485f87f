//! The hash functions, such as `hashtext`. They equal PostgreSQL's on a little-endian machine, because
//! applications store their results and derive advisory locks from them.
//!
//! The function is Bob Jenkins's lookup3 (public domain), with PostgreSQL's initial state.
//!
//! Invariant: the hash of a value never changes.

use crate::{Datum, NoUserTypes, Oid, io};

/// The 64-bit hash of a value with a hash function in SQL, or of a `bool`, `date` or `bytea`. The 32-bit hash is
/// the lower half of the 64-bit hash with the seed 0.
pub fn hash_of_value(value: &Datum, ty: Oid, seed: u64) -> u64 {
    let mut bytes = Vec::new();
    io::send(value, ty, &NoUserTypes, &mut bytes);
    match value {
        Datum::Float4(number) => hash_of_float(f64::from(*number), seed),
        Datum::Float8(number) => hash_of_float(*number, seed),
        Datum::Numeric(_) => hash_of_numeric(&bytes, seed),
        Datum::Interval(span) => hash_of_integer(&(span.total_micros() as i64).to_be_bytes(), seed),
        Datum::Text(text) if ty == Oid::BPCHAR => {
            hash_of_bytes(text.trim_end_matches(' ').as_bytes(), seed)
        }
        Datum::Text(_) | Datum::Bytea(_) | Datum::Uuid(_) => hash_of_bytes(&bytes, seed),
        _ => hash_of_integer(&bytes, seed),
    }
}

/// `bytes` is a signed big-endian integer. Equal values of all widths have the same hash.
fn hash_of_integer(bytes: &[u8], seed: u64) -> u64 {
    let is_negative = bytes.first().is_some_and(|byte| *byte >= 0x80);
    let sign = if is_negative { u64::MAX } else { 0 };
    let number = bytes
        .iter()
        .fold(sign, |number, byte| number << 8 | u64::from(*byte));
    let folded = number ^ ((number ^ sign) >> 32);
    let [a, b, c, d, ..] = folded.to_le_bytes();
    hash_of_bytes(&[a, b, c, d], seed)
}

fn hash_of_float(number: f64, seed: u64) -> u64 {
    match number {
        0.0 => seed,
        _ if number.is_nan() => hash_of_bytes(&f64::NAN.to_le_bytes(), seed),
        _ => hash_of_bytes(&number.to_le_bytes(), seed),
    }
}

/// `bytes` is the binary format: digit count, weight, sign, scale, then digits without zeros at either end.
fn hash_of_numeric(bytes: &[u8], seed: u64) -> u64 {
    /// The sign of NaN and the infinities has these bits.
    const SPECIAL: u8 = 0xC0;
    match bytes {
        [_, _, _, _, sign, ..] if sign & SPECIAL == SPECIAL => seed,
        [_, _, high, low, _, _, _, _, digits @ ..] if !digits.is_empty() => {
            let swapped: Vec<u8> = digits
                .chunks(2)
                .flat_map(|digit| digit.iter().rev())
                .copied()
                .collect();
            hash_of_bytes(&swapped, seed)
                ^ i64::from(i16::from_be_bytes([*high, *low])).cast_unsigned()
        }
        _ => seed.wrapping_sub(1),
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

fn hash_of_bytes(bytes: &[u8], seed: u64) -> u64 {
    let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
    let mut state = Lookup3([0x9E37_79B9_u32.wrapping_add(length).wrapping_add(3_923_095); 3]);
    if seed != 0 {
        state.add(&seed.rotate_left(32).to_le_bytes());
        state.mix();
    }
    let (blocks, rest) = bytes.as_chunks::<12>();
    let mut rest = rest.to_vec();
    for block in blocks {
        state.add(block);
        state.mix();
    }
    // As in PostgreSQL, the last partial block skips the lowest byte of the third word.
    if rest.len() > 8 {
        rest.insert(8, 0);
    }
    state.add(&rest);
    state.finish()
}
