//! `money`: an amount in cents, with the notation of the locale `C` (`-$1,234.50`).
//!
//! A value is stored as its 64 bits, big endian and with the sign bit inverted, so that the bytes sort by value.

use pontoon_base::error::SqlError;

use crate::datum::Datum;
use crate::errors::{invalid_input, text_out_of_range};
use crate::io::binary::fixed;
use crate::io::is_space;
use crate::oid::Oid;
use crate::other::{OtherValue, TypeOps};

pub(crate) const MONEY: TypeOps = TypeOps {
    oid: Oid::MONEY,
    input: |text| parse(text).map(money),
    receive: |bytes| fixed(bytes).map(i64::from_be_bytes).map(money),
    output: |bytes| decode(bytes).map(format),
    send: |bytes| Some(decode(bytes)?.to_be_bytes().to_vec()),
};

pub const FRACTION_DIGITS: usize = 2;
pub const CENTS_PER_UNIT: u64 = 100;

pub fn money(cents: i64) -> Datum {
    OtherValue::datum(Oid::MONEY, &(cents ^ i64::MIN).to_be_bytes())
}

pub fn decode(bytes: &[u8]) -> Option<i64> {
    Some(i64::from_be_bytes(bytes.try_into().ok()?) ^ i64::MIN)
}

fn skip_currency(text: &str) -> &str {
    let text = text.trim_start_matches(is_space);
    text.strip_prefix('$')
        .unwrap_or(text)
        .trim_start_matches(is_space)
}

/// Commas can stand anywhere among the digits. A minus before or after them, or an opening parenthesis,
/// makes the amount negative. It is rounded to cents.
fn parse(text: &str) -> Result<i64, SqlError> {
    let signed = skip_currency(text);
    let mut rest = skip_currency(signed.strip_prefix(['-', '(', '+']).unwrap_or(signed)).as_bytes();
    let (mut magnitude, mut decimals) = (0_i128, None);
    while let [next, after @ ..] = rest {
        match next {
            b'0'..=b'9' if decimals < Some(FRACTION_DIGITS) => {
                magnitude = magnitude
                    .saturating_mul(10)
                    .saturating_add((next - b'0').into());
                decimals = decimals.map(|count| count + 1);
            }
            b'.' if decimals.is_none() => decimals = Some(0),
            b',' => {}
            _ => break,
        }
        rest = after;
    }
    let scale = 10_i128.pow((FRACTION_DIGITS - decimals.unwrap_or(0)) as u32);
    let rounding = i128::from(matches!(rest, [b'5'..=b'9', ..]));
    let magnitude = magnitude.saturating_mul(scale).saturating_add(rounding);
    let too_large = |_| text_out_of_range(text, "money");
    i64::try_from(-magnitude).map_err(too_large)?;
    let mut suffix = rest.iter().skip_while(|byte| byte.is_ascii_digit());
    if !suffix.all(|byte| is_space(*byte) || b")-+$".contains(byte)) {
        return Err(invalid_input("money", text));
    }
    let is_negative = signed.starts_with(['-', '(']) || rest.contains(&b'-');
    i64::try_from(if is_negative { -magnitude } else { magnitude }).map_err(too_large)
}

pub fn format(cents: i64) -> String {
    let magnitude = cents.unsigned_abs();
    let units = (magnitude / CENTS_PER_UNIT).to_string();
    let mut out = String::from(if cents < 0 { "-$" } else { "$" });
    for (index, digit) in units.char_indices() {
        out.extend((index > 0 && (units.len() - index).is_multiple_of(3)).then_some(','));
        out.push(digit);
    }
    format!("{out}.{:02}", magnitude % CENTS_PER_UNIT)
}
