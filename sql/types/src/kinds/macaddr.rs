//! `macaddr` and `macaddr8`: hardware addresses of six octets (EUI-48) and of eight (EUI-64).
//!
//! A value is stored as its octets, which sort in PostgreSQL's order and are also its binary format.

use pontoon_base::error::{SqlError, SqlState};

use crate::datum::Datum;
use crate::errors::invalid_input;
use crate::io::binary::fixed;
use crate::io::is_space;
use crate::oid::Oid;
use crate::other::{OtherValue, TypeOps};

pub(crate) const MACADDR: TypeOps = TypeOps {
    oid: Oid(829),
    input: |text| parse_eui48(text).map(macaddr),
    receive: |bytes| fixed(bytes).map(macaddr),
    output: |bytes| Eui48::try_from(bytes).ok().map(format),
    send: |bytes| Eui48::try_from(bytes).ok().map(Vec::from),
};

pub(crate) const MACADDR8: TypeOps = TypeOps {
    oid: Oid(774),
    input: |text| {
        let octets = parse_eui64(text).ok_or_else(|| invalid_input("macaddr8", text));
        octets.map(macaddr8)
    },
    receive: |bytes| {
        let octets = Eui48::try_from(bytes).map(widen);
        octets.or_else(|_| fixed(bytes)).map(macaddr8)
    },
    output: |bytes| Eui64::try_from(bytes).ok().map(format),
    send: |bytes| Eui64::try_from(bytes).ok().map(Vec::from),
};

pub type Eui48 = [u8; 6];
pub type Eui64 = [u8; 8];

/// A way to write a `macaddr`.
struct Notation {
    /// The text between two groups of octets.
    separator: &'static str,
    /// The number of octets in a group.
    group: usize,
    /// The most characters of an octet.
    octet_chars_max: usize,
}

impl Notation {
    const fn new(separator: &'static str, group: usize, octet_chars_max: usize) -> Self {
        Self {
            separator,
            group,
            octet_chars_max,
        }
    }

    /// The six numbers of `text`, if it has this notation. They need not fit an octet.
    fn scan(&self, text: &str) -> Option<[i64; 6]> {
        let (mut numbers, mut rest) = ([0; 6], text);
        for (index, number) in numbers.iter_mut().enumerate() {
            if index > 0 && index.is_multiple_of(self.group) {
                rest = rest.strip_prefix(self.separator)?;
            }
            (*number, rest) = scan_hex(rest, self.octet_chars_max)?;
        }
        rest.chars().all(is_space).then_some(numbers)
    }
}

const NOTATIONS: &[Notation] = &[
    Notation::new(":", 1, usize::MAX),
    Notation::new("-", 1, usize::MAX),
    Notation::new(":", 3, 2),
    Notation::new("-", 3, 2),
    Notation::new(".", 2, 2),
    Notation::new("-", 2, 2),
    Notation::new("", 6, 2),
];

/// Reads a hexadecimal number of at most `chars_max` characters, and returns it with the rest of the text. As
/// in C's `scanf`, which PostgreSQL uses, white space, a sign and `0x` may precede the digits.
fn scan_hex(text: &str, chars_max: usize) -> Option<(i64, &str)> {
    let text = text.trim_start_matches(is_space);
    let field = text.get(..text.floor_char_boundary(chars_max))?;
    let unsigned = field.strip_prefix(['+', '-']).unwrap_or(field);
    let prefixed = ["0x", "0X"].iter().find_map(|x| unsigned.strip_prefix(x));
    let digits = prefixed.unwrap_or(unsigned);
    let values = || digits.chars().map_while(|digit| digit.to_digit(16));
    if prefixed.is_none() && values().next().is_none() {
        return None;
    }
    let number = values().fold(0_i64, |number, value| {
        number.saturating_mul(16).saturating_add(value.into())
    });
    let rest = text.get(field.len() - digits.len() + values().count()..)?;
    let sign = if field.starts_with('-') { -1 } else { 1 };
    Some((sign * number, rest))
}

fn parse_eui48(text: &str) -> Result<Eui48, SqlError> {
    let numbers = NOTATIONS.iter().find_map(|notation| notation.scan(text));
    let numbers = numbers.ok_or_else(|| invalid_input("macaddr", text))?;
    let mut octets = Eui48::default();
    for (octet, number) in octets.iter_mut().zip(numbers) {
        *octet = u8::try_from(number).map_err(|_| {
            let message = format!("invalid octet value in \"macaddr\" value: \"{text}\"");
            SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message)
        })?;
    }
    Ok(octets)
}

/// Six or eight pairs of digits. A separator may follow each, but all separators must be the same. As in
/// PostgreSQL, a single byte after the last pair and its separator is ignored.
fn parse_eui64(text: &str) -> Option<Eui64> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    let (mut octets, mut separator) = (Vec::new(), None);
    let mut rest = text.trim_start_matches(is_space).as_bytes();
    while let [high, low, after @ ..] = rest
        && octets.len() <= size_of::<Eui64>()
        && !rest.iter().all(|byte| is_space(*byte))
    {
        octets.push(u8::try_from(digit(high)? << 4 | digit(low)?).ok()?);
        rest = match after {
            [found @ (b':' | b'-' | b'.'), after @ ..] => {
                (separator.get_or_insert(*found) == found).then_some(after)?
            }
            _ => after,
        };
    }
    let widened = Eui48::try_from(octets.as_slice()).map(widen);
    widened.ok().or_else(|| octets.try_into().ok())
}

fn format<const N: usize>(octets: [u8; N]) -> String {
    octets.map(|octet| format!("{octet:02x}")).join(":")
}

pub fn macaddr(octets: Eui48) -> Datum {
    OtherValue::datum(MACADDR.oid, &octets)
}

pub fn macaddr8(octets: Eui64) -> Datum {
    OtherValue::datum(MACADDR8.oid, &octets)
}

/// The EUI-64 that stands for an EUI-48.
pub fn widen([a, b, c, d, e, f]: Eui48) -> Eui64 {
    [a, b, c, 0xff, 0xfe, d, e, f]
}
