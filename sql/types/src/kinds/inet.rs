//! `inet` and `cidr`: an IPv4 or IPv6 address with the length of its network prefix. A `cidr` has no bits set
//! after the prefix.
//!
//! A value is stored as the address width, the network, the prefix length and the address; these bytes
//! sort in PostgreSQL's order.

use std::net::{Ipv4Addr, Ipv6Addr};

use pontoon_base::error::{SqlError, SqlState};

use crate::body::DatumResult;
use crate::datum::Datum;
use crate::errors::invalid_input;
use crate::oid::Oid;
use crate::other::{OtherValue, TypeOps};

pub(crate) const INET: TypeOps = TypeOps {
    oid: Oid::INET,
    input: |text| {
        Inet::parse(text, false)
            .ok_or_else(|| invalid_input("inet", text))
            .map(Inet::inet)
    },
    receive: |bytes| Inet::receive(bytes, "inet").map(Inet::inet),
    output: |bytes| Inet::decode(bytes).map(Inet::short_text),
    send: |bytes| Some(Inet::decode(bytes)?.send(false)),
};

pub(crate) const CIDR: TypeOps = TypeOps {
    oid: Oid(650),
    input: |text| {
        let value = Inet::parse(text, true).ok_or_else(|| invalid_input("cidr", text))?;
        value.exact_cidr(|| {
            SqlError::new(
                SqlState::INVALID_TEXT_REPRESENTATION,
                format!("invalid cidr value: \"{text}\""),
            )
        })
    },
    receive: |bytes| {
        let error = || {
            SqlError::new(
                SqlState::INVALID_BINARY_REPRESENTATION,
                "invalid external \"cidr\" value",
            )
        };
        Inet::receive(bytes, "cidr")?.exact_cidr(error)
    },
    output: |bytes| Inet::decode(bytes).map(Inet::text),
    send: |bytes| Some(Inet::decode(bytes)?.send(true)),
};

/// The bits of an IPv4 address.
pub const V4: u8 = 32;
/// The bits of an IPv6 address.
const V6: u8 = 128;

#[derive(Clone, Copy)]
pub struct Inet {
    /// [`V4`] or [`V6`].
    pub width: u8,
    /// The length of the network prefix in bits.
    pub prefix: u8,
    pub address: u128,
}

/// A number with its lowest `count` bits set.
fn ones(count: u8) -> u128 {
    u128::MAX.checked_shr(u32::from(V6 - count)).unwrap_or(0)
}

fn from_octets(octets: &[u8]) -> u128 {
    octets
        .iter()
        .fold(0, |sum, octet| sum << 8 | u128::from(*octet))
}

/// A decimal number without a sign.
fn decimal(text: &str) -> Option<u8> {
    text.parse().ok().filter(|_| !text.starts_with('+'))
}

/// The octets of an IPv4 address, of which trailing ones may be missing.
fn parse_octets(text: &str, is_cidr: bool) -> Option<Vec<u8>> {
    let hex_octet = |pair: &[u8]| {
        let digit = |at| char::from(pair.get(at).copied().unwrap_or(b'0')).to_digit(16);
        u8::try_from(digit(0_usize)? << 4 | digit(1)?).ok()
    };
    match text.strip_prefix("0x").or_else(|| text.strip_prefix("0X")) {
        Some(hex) if is_cidr => hex.as_bytes().chunks(2).map(hex_octet).collect(),
        _ => {
            let text = text.strip_suffix('.').filter(|_| !is_cidr).unwrap_or(text);
            text.split('.').map(decimal).collect()
        }
    }
}

/// The prefix length of a `cidr` written without one: that of its address class, widened to the `given` bits
/// of the written octets. A bare `224` is the multicast network 224/4.
fn classful_prefix(first_octet: u8, given: u8) -> u8 {
    match first_octet {
        224 if given == 8 => 4,
        0..128 | 224..240 => given,
        128..192 => given.max(16),
        192..224 => given.max(24),
        240.. => V4,
    }
}

impl Inet {
    pub fn new(width: u8, prefix: u8, address: u128) -> Option<Self> {
        (matches!(width, V4 | V6) && prefix <= width).then_some(Self {
            width,
            prefix,
            address,
        })
    }

    fn parse(text: &str, is_cidr: bool) -> Option<Self> {
        let (address, prefix) = match text.split_once('/') {
            Some((address, prefix)) => (address, Some(decimal(prefix)?)),
            None => (text, None),
        };
        if address.contains(':') {
            let has_leading_zero = text.contains("/0") && !text.ends_with("/0");
            let address: Ipv6Addr = address.parse().ok().filter(|_| !has_leading_zero)?;
            return Self::new(V6, prefix.unwrap_or(V6), address.to_bits());
        }
        let octets = parse_octets(address, is_cidr)?;
        let (first, given) = (*octets.first()?, u8::try_from(octets.len() * 8).ok()?);
        let missing = V4.checked_sub(given)?;
        let prefix = match is_cidr {
            true => prefix.unwrap_or(classful_prefix(first, given)),
            false => Some(prefix.unwrap_or(V4)).filter(|prefix| prefix / 8 <= given / 8)?,
        };
        Self::new(V4, prefix, from_octets(&octets) << missing)
    }

    /// Reads PostgreSQL's binary format: family 2 is IPv4, 3 is IPv6. `name` is the type, for errors.
    fn receive(bytes: &[u8], name: &str) -> Result<Self, SqlError> {
        let invalid = |part| {
            SqlError::new(
                SqlState::INVALID_BINARY_REPRESENTATION,
                format!("invalid {part} in external \"{name}\" value"),
            )
        };
        let [family, prefix, _, length, octets @ ..] = bytes else {
            return Err(invalid("length"));
        };
        let width = match family {
            2 => V4,
            3 => V6,
            _ => return Err(invalid("address family")),
        };
        if *length != width / 8 || octets.len() != usize::from(*length) {
            return Err(invalid("length"));
        }
        Self::new(width, *prefix, from_octets(octets)).ok_or_else(|| invalid("bits"))
    }

    pub fn send(self, is_cidr: bool) -> Vec<u8> {
        let family = if self.width == V4 { 2 } else { 3 };
        [family, self.prefix, u8::from(is_cidr), self.width / 8]
            .into_iter()
            .chain(self.octets())
            .collect()
    }

    fn encode(self) -> Vec<u8> {
        [self.width]
            .into_iter()
            .chain(self.network().octets())
            .chain([self.prefix])
            .chain(self.octets())
            .collect()
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (width, rest) = bytes.split_first()?;
        let (network, rest) = rest.split_at_checked(usize::from(width / 8))?;
        let (prefix, octets) = rest.split_first()?;
        Self::new(*width, *prefix, from_octets(octets)).filter(|_| octets.len() == network.len())
    }

    fn octets(self) -> impl Iterator<Item = u8> {
        self.address
            .to_be_bytes()
            .into_iter()
            .skip(usize::from((V6 - self.width) / 8))
    }

    pub fn inet(self) -> Datum {
        OtherValue::datum(INET.oid, &self.encode())
    }

    pub fn cidr(self) -> Datum {
        OtherValue::datum(CIDR.oid, &self.network().encode())
    }

    /// The value as a `cidr`; fails if host bits are set, which [`Self::cidr`] would clear.
    fn exact_cidr(self, error: impl FnOnce() -> SqlError) -> DatumResult {
        match self.address & self.host_mask() {
            0 => Ok(self.cidr()),
            _ => Err(error().with_detail("Value has bits set to right of mask.")),
        }
    }

    pub fn with_address(self, address: u128) -> Self {
        Self {
            address: address & ones(self.width),
            ..self
        }
    }

    pub fn with_prefix(self, prefix: u8) -> Self {
        Self { prefix, ..self }
    }

    pub fn host_mask(self) -> u128 {
        ones(self.width - self.prefix)
    }

    fn network(self) -> Self {
        self.with_address(self.address & !self.host_mask())
    }

    /// A mask as an address of the same family.
    pub fn mask(self, bits: u128) -> Datum {
        self.with_address(bits).with_prefix(self.width).inet()
    }

    /// Whether `other` is this network or lies in it.
    pub fn contains(self, other: Self) -> bool {
        self.width == other.width
            && self.prefix <= other.prefix
            && (self.address ^ other.address) & !self.host_mask() == 0
    }

    pub fn contains_strictly(self, other: Self) -> bool {
        self.prefix < other.prefix && self.contains(other)
    }

    pub fn host(self) -> String {
        match u32::try_from(self.address) {
            Ok(low) if self.width == V4 => Ipv4Addr::from_bits(low).to_string(),
            Ok(low @ 0x1_0000..) => format!("::{}", Ipv4Addr::from_bits(low)),
            _ => Ipv6Addr::from_bits(self.address).to_string(),
        }
    }

    pub fn text(self) -> String {
        format!("{}/{}", self.host(), self.prefix)
    }

    /// The text of an `inet`: without the prefix length if the prefix is the whole address.
    pub fn short_text(self) -> String {
        if self.prefix == self.width {
            self.host()
        } else {
            self.text()
        }
    }

    /// The network without the octets after its prefix.
    pub fn abbreviated(self) -> DatumResult {
        if self.width == V6 {
            return Err(SqlError::unsupported("abbrev of an IPv6 cidr"));
        }
        let octets = self.octets().take(self.prefix.div_ceil(8).max(1).into());
        let octets: Vec<String> = octets.map(|octet| octet.to_string()).collect();
        Ok(Datum::text(format!("{}/{}", octets.join("."), self.prefix)))
    }

    pub fn plus(self, offset: i128) -> DatumResult {
        let sum = self
            .address
            .checked_add_signed(offset)
            .filter(|sum| *sum <= ones(self.width));
        Ok(self.with_address(sum.ok_or_else(out_of_range)?).inet())
    }
}

pub fn out_of_range() -> SqlError {
    SqlError::new(
        SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
        "result is out of range",
    )
}
