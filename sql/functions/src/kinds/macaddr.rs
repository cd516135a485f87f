//! The functions of `macaddr` and `macaddr8`.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::datum::Datum;
use pontoon_types::errors::wrong_argument;
use pontoon_types::kinds::macaddr::{Eui48, Eui64, macaddr, macaddr8, widen};

/// The leading octets of an address that identify its manufacturer.
const MANUFACTURER_OCTETS: usize = 3;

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

pub(crate) const EUI48_FUNCTIONS: &[Scalar] = &[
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

pub(crate) const EUI64_FUNCTIONS: &[Scalar] = &[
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
