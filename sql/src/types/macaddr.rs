//! `macaddr` and `macaddr8`: hardware addresses of six octets (EUI-48) and of eight (EUI-64).
//!
//! A value is stored as its octets, which sort in PostgreSQL's order and are also its binary format.

use super::binary::fixed;
use super::body::{Args, DatumResult, Scalar};
use super::datum::Datum;
use super::errors::{invalid_input, wrong_argument};
use super::io::is_space;
use super::oid::Oid;
use super::other::{OtherValue, TypeOps};
use crate::error::{SqlError, SqlState};

pub(super) const MACADDR: TypeOps = TypeOps {
    oid: Oid(829),
    input: |text| parse_eui48(text).map(macaddr),
    receive: |bytes| fixed(bytes).map(macaddr),
    output: |bytes| Eui48::try_from(bytes).ok().map(format),
    send: |bytes| Eui48::try_from(bytes).ok().map(Vec::from),
    functions: EUI48_FUNCTIONS,
};

pub(super) const MACADDR8: TypeOps = TypeOps {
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
    functions: EUI64_FUNCTIONS,
};

type Eui48 = [u8; 6];
type Eui64 = [u8; 8];

/// The leading octets of an address that identify its manufacturer.
const MANUFACTURER_OCTETS: usize = 3;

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

fn macaddr(octets: Eui48) -> Datum {
    OtherValue::datum(MACADDR.oid, &octets)
}

fn macaddr8(octets: Eui64) -> Datum {
    OtherValue::datum(MACADDR8.oid, &octets)
}

/// The EUI-64 that stands for an EUI-48.
fn widen([a, b, c, d, e, f]: Eui48) -> Eui64 {
    [a, b, c, 0xff, 0xfe, d, e, f]
}

/// The inverse of [`widen`].
fn narrow(octets: Eui64) -> Result<Eui48, SqlError> {
    let [a, b, c, 0xff, 0xfe, d, e, f] = octets else {
        return Err(SqlError::new(
            SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
            "macaddr8 data out of range to convert to macaddr",
        )
        .with_hint(
            "Only addresses that have FF and FE as values in the 4th and 5th bytes from the left, for example \
             xx:xx:xx:ff:fe:xx:xx:xx, are eligible to be converted from macaddr8 to macaddr.",
        ));
    };
    Ok([a, b, c, d, e, f])
}

fn argument<const N: usize>(args: &[Datum], index: usize) -> Result<[u8; N], SqlError> {
    let octets = match args.datum(index) {
        Datum::Other(value) => value.bytes().try_into().ok(),
        _ => None,
    };
    octets.ok_or_else(|| wrong_argument("macaddr function"))
}

/// Clears all octets but the manufacturer's.
fn truncate<const N: usize>(args: &[Datum]) -> Result<[u8; N], SqlError> {
    let mut octets = argument::<N>(args, 0)?;
    for octet in octets.iter_mut().skip(MANUFACTURER_OCTETS) {
        *octet = 0;
    }
    Ok(octets)
}

fn invert<const N: usize>(args: &[Datum]) -> Result<[u8; N], SqlError> {
    Ok(argument::<N>(args, 0)?.map(|octet| !octet))
}

fn bitwise<const N: usize>(
    args: &[Datum],
    operator: fn(u8, u8) -> u8,
) -> Result<[u8; N], SqlError> {
    let mut octets = argument::<N>(args, 0)?;
    for (left, right) in octets.iter_mut().zip(argument::<N>(args, 1)?) {
        *left = operator(*left, right);
    }
    Ok(octets)
}

fn send<const N: usize>(args: &[Datum]) -> DatumResult {
    Ok(Datum::Bytea(argument::<N>(args, 0)?.to_vec().into()))
}

const EUI48_FUNCTIONS: &[Scalar] = &[
    ("macaddr_trunc", |_, args| truncate(args).map(macaddr)),
    ("macaddr_not", |_, args| invert(args).map(macaddr)),
    ("macaddr_and", |_, args| {
        bitwise(args, |a, b| a & b).map(macaddr)
    }),
    ("macaddr_or", |_, args| {
        bitwise(args, |a, b| a | b).map(macaddr)
    }),
    ("macaddr_send", |_, args| send::<6>(args)),
    ("macaddr8tomacaddr", |_, args| {
        narrow(argument(args, 0)?).map(macaddr)
    }),
];

const EUI64_FUNCTIONS: &[Scalar] = &[
    ("macaddr8_trunc", |_, args| truncate(args).map(macaddr8)),
    ("macaddr8_not", |_, args| invert(args).map(macaddr8)),
    ("macaddr8_and", |_, args| {
        bitwise(args, |a, b| a & b).map(macaddr8)
    }),
    ("macaddr8_or", |_, args| {
        bitwise(args, |a, b| a | b).map(macaddr8)
    }),
    ("macaddr8_send", |_, args| send::<8>(args)),
    ("macaddrtomacaddr8", |_, args| {
        argument(args, 0).map(widen).map(macaddr8)
    }),
    // Sets the universal/local bit, which makes the address an IPv6 interface identifier.
    ("macaddr8_set7bit", |_, args| {
        let mut octets: Eui64 = argument(args, 0)?;
        octets[0] |= 0x02;
        Ok(macaddr8(octets))
    }),
];
