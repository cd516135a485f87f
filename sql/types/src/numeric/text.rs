//! Input and output of numerics, as text and in PostgreSQL's binary form (base-10000 digits).

use std::fmt;

use num_bigint::BigInt;
use pontoon_base::error::{SqlError, SqlState};

use super::value::{MAX_INTEGER_DIGITS, MAX_SCALE, Numeric, overflow, pow10};
use crate::errors::invalid_input;
use crate::io::is_space;

/// Digits that always fit an `i128`.
const SMALL_DIGITS: usize = 38;
/// The scale field in the binary form of an infinity. It has no meaning: PostgreSQL reads a bit of its
/// infinity marker as the scale and so sends 32. Sending the same keeps the bytes identical.
const SCALE_OF_INFINITY: u16 = 32;

impl Numeric {
    /// PostgreSQL's input.
    pub fn parse(text: &str) -> Result<Self, SqlError> {
        let bad = || invalid_input("numeric", text);
        let trimmed = text.trim_matches(is_space);
        let (negative, body) = match trimmed.as_bytes().first() {
            Some(b'-') => (true, trimmed.get(1..).unwrap_or("")),
            Some(b'+') => (false, trimmed.get(1..).unwrap_or("")),
            _ => (false, trimmed),
        };
        match body.as_bytes().first() {
            Some(b'0'..=b'9' | b'.') => {}
            _ => {
                let lower = body.to_ascii_lowercase();
                return match lower.as_str() {
                    "nan" if body.len() == trimmed.len() => Ok(Self::NaN),
                    "infinity" | "inf" if negative => Ok(Self::NegInfinity),
                    "infinity" | "inf" => Ok(Self::PosInfinity),
                    _ => Err(bad()),
                };
            }
        }
        let bytes = body.as_bytes();
        let (mut at, mut has_digit, mut has_point) = (0, false, false);
        // `digits` counts from the first non-zero one. They accumulate in `small`, or in `long` if too many.
        let (mut small, mut digits, mut scale) = (0i128, 0usize, 0i64);
        let mut long = String::new();
        while let Some(&b) = bytes.get(at) {
            match b {
                b'0'..=b'9' => {
                    has_digit = true;
                    digits += usize::from(digits > 0 || b != b'0');
                    if digits <= SMALL_DIGITS {
                        small = small * 10 + i128::from(b - b'0');
                    } else {
                        if long.is_empty() {
                            long = small.to_string();
                        }
                        long.push(char::from(b));
                    }
                    scale += i64::from(has_point);
                }
                b'.' if !has_point => has_point = true,
                _ => break,
            }
            at += 1;
        }
        if !has_digit {
            return Err(bad());
        }
        if let Some(b'e' | b'E') = bytes.get(at) {
            let exponent = body.get(at + 1..).unwrap_or("");
            let unsigned = exponent.strip_prefix(['+', '-']).unwrap_or(exponent);
            if unsigned.is_empty() || !unsigned.bytes().all(|b| b.is_ascii_digit()) {
                return Err(bad());
            }
            let exponent: i64 = exponent
                .parse()
                .ok()
                .filter(|e: &i64| e.saturating_abs() < i64::from(i32::MAX / 2))
                .ok_or_else(overflow)?;
            scale -= exponent;
        } else if at != bytes.len() {
            return Err(bad());
        }
        if digits == 0 {
            scale = scale.max(0);
        }
        // Check the limits first: converting the digits takes quadratic time.
        let integer_digits = i64::try_from(digits).unwrap_or(i64::MAX) - scale;
        if scale > i64::from(MAX_SCALE) || integer_digits > MAX_INTEGER_DIGITS {
            return Err(overflow());
        }
        if scale >= 0 && digits <= SMALL_DIGITS {
            let unscaled = if negative { -small } else { small };
            return Ok(Self::new(unscaled, scale as u16));
        }
        let mut unscaled = if digits <= SMALL_DIGITS {
            BigInt::from(small)
        } else {
            long.parse::<BigInt>().map_err(|_| bad())?
        };
        if negative {
            unscaled = -unscaled;
        }
        match u32::try_from(scale) {
            Ok(scale) => Self::checked(unscaled, scale),
            Err(_) => Self::checked(unscaled * pow10(scale.unsigned_abs() as u32), 0),
        }
    }

    /// PostgreSQL's output.
    pub fn write(&self, out: &mut String) {
        match self {
            Self::NaN => out.push_str("NaN"),
            Self::PosInfinity => out.push_str("Infinity"),
            Self::NegInfinity => out.push_str("-Infinity"),
            Self::Small { unscaled, scale } => {
                if *unscaled < 0 {
                    out.push('-');
                }
                let mut buffer = itoa::Buffer::new();
                place_point(
                    buffer.format(unscaled.unsigned_abs()),
                    usize::from(*scale),
                    out,
                );
            }
            Self::Big { unscaled, scale } => {
                if self.signum() < 0 {
                    out.push('-');
                }
                place_point(&unscaled.magnitude().to_string(), usize::from(*scale), out);
            }
        }
    }

    /// Appends PostgreSQL's binary form: 16-bit words for the digit count, weight, sign and display scale,
    /// then the digits. The sign word is 0 for positive, 0x4000 for negative, or the marker of a special
    /// value.
    pub fn send(&self, out: &mut Vec<u8>) {
        let header = |n: u16, weight: i16, sign: u16, scale: u16, out: &mut Vec<u8>| {
            out.extend_from_slice(&n.to_be_bytes());
            out.extend_from_slice(&weight.to_be_bytes());
            out.extend_from_slice(&sign.to_be_bytes());
            out.extend_from_slice(&scale.to_be_bytes());
        };
        match self {
            Self::NaN => return header(0, 0, 0xC000, 0, out),
            Self::PosInfinity => return header(0, 0, 0xD000, SCALE_OF_INFINITY, out),
            Self::NegInfinity => return header(0, 0, 0xF000, SCALE_OF_INFINITY, out),
            _ => {}
        }
        let scale = usize::from(self.scale());
        let mut digits = self.digits().into_bytes();
        while digits.len() <= scale {
            digits.insert(0, b'0');
        }
        let pad = |v: usize| (4 - v % 4) % 4;
        let integer = digits.len() - scale;
        let mut groups = vec![b'0'; pad(integer)];
        groups.append(&mut digits);
        groups.extend(std::iter::repeat_n(b'0', pad(scale)));
        let mut weight = (integer + pad(integer)) as i64 / 4 - 1;
        let mut values: Vec<u16> = groups
            .chunks(4)
            .map(|c| c.iter().fold(0, |v, d| v * 10 + u16::from(d - b'0')))
            .collect();
        while values.last() == Some(&0) {
            values.pop();
        }
        let zeros = values.iter().take_while(|v| **v == 0).count();
        values.drain(..zeros);
        weight -= zeros as i64;
        if values.is_empty() {
            weight = 0;
        }
        let sign = if self.signum() < 0 { 0x4000 } else { 0 };
        header(values.len() as u16, weight as i16, sign, self.scale(), out);
        for v in values {
            out.extend_from_slice(&v.to_be_bytes());
        }
    }

    /// Reads PostgreSQL's binary form.
    pub fn receive(bytes: &[u8]) -> Result<Self, SqlError> {
        let bad = |what: &str| {
            SqlError::new(
                SqlState::INVALID_BINARY_REPRESENTATION,
                format!("invalid {what} in external \"numeric\" value"),
            )
        };
        let word = |i: usize| -> Option<u16> {
            Some(u16::from_be_bytes([
                *bytes.get(i * 2)?,
                *bytes.get(i * 2 + 1)?,
            ]))
        };
        let (Some(n), Some(weight), Some(sign), Some(scale)) = (word(0), word(1), word(2), word(3))
        else {
            return Err(bad("length"));
        };
        match sign {
            0xC000 => return Ok(Self::NaN),
            0xD000 => return Ok(Self::PosInfinity),
            0xF000 => return Ok(Self::NegInfinity),
            0 | 0x4000 => {}
            _ => return Err(bad("sign")),
        }
        if bytes.len() != 8 + usize::from(n) * 2 {
            return Err(bad("length"));
        }
        let mut value = BigInt::from(0);
        for i in 0..usize::from(n) {
            let digit = word(4 + i)
                .filter(|d| *d < 10_000)
                .ok_or_else(|| bad("digit"))?;
            value = value * 10_000u32 + digit;
        }
        let exponent = (i64::from(weight as i16) - i64::from(n) + 1) * 4;
        if sign == 0x4000 {
            value = -value;
        }
        let target = i64::from(scale);
        let shift = exponent + target;
        let value = if shift >= 0 {
            value * pow10(shift as u32)
        } else {
            value / pow10((-shift) as u32)
        };
        Self::checked(value, u32::from(scale))
    }
}

/// Writes digits with a point before the last `scale` of them.
fn place_point(digits: &str, scale: usize, out: &mut String) {
    if scale == 0 {
        out.push_str(digits);
    } else if digits.len() > scale {
        let (integer, fraction) = digits.split_at(digits.len() - scale);
        out.push_str(integer);
        out.push('.');
        out.push_str(fraction);
    } else {
        out.push_str("0.");
        out.extend(std::iter::repeat_n('0', scale - digits.len()));
        out.push_str(digits);
    }
}

impl fmt::Display for Numeric {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = String::new();
        self.write(&mut text);
        f.write_str(&text)
    }
}
