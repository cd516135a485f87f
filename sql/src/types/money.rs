//! `money`: an amount in cents, with the notation of the locale `C` (`-$1,234.50`).
//!
//! A value is stored as its 64 bits, big endian and with the sign bit inverted, so that the bytes sort by value.

use super::binary::{fixed, send_function};
use super::body::{Args, DatumResult, Scalar};
use super::checked_float::CheckedFloat;
use super::datum::Datum;
use super::errors::{
    division_by_zero, invalid_input, out_of_range, text_out_of_range, wrong_argument,
};
use super::functions::{check_monetary, integral};
use super::io::is_space;
use super::numeric::Numeric;
use super::oid::Oid;
use super::other::{OtherValue, TypeOps};
use super::registry::EvalContext;
use crate::error::SqlError;

pub(super) const MONEY: TypeOps = TypeOps {
    oid: Oid::MONEY,
    input: |text| parse(text).map(money),
    receive: |bytes| fixed(bytes).map(i64::from_be_bytes).map(money),
    output: |bytes| decode(bytes).map(format),
    send: |bytes| Some(decode(bytes)?.to_be_bytes().to_vec()),
    functions: FUNCTIONS,
};

const FRACTION_DIGITS: usize = 2;
const CENTS_PER_UNIT: u64 = 100;

fn money(cents: i64) -> Datum {
    OtherValue::datum(Oid::MONEY, &(cents ^ i64::MIN).to_be_bytes())
}

fn decode(bytes: &[u8]) -> Option<i64> {
    Some(i64::from_be_bytes(bytes.try_into().ok()?) ^ i64::MIN)
}

fn cents(value: &Datum) -> Result<i64, SqlError> {
    match value {
        Datum::Other(value) if let Some(cents) = decode(value.bytes()) => Ok(cents),
        _ => Err(wrong_argument("money function")),
    }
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

fn format(cents: i64) -> String {
    let magnitude = cents.unsigned_abs();
    let units = (magnitude / CENTS_PER_UNIT).to_string();
    let mut out = String::from(if cents < 0 { "-$" } else { "$" });
    for (index, digit) in units.char_indices() {
        out.extend((index > 0 && (units.len() - index).is_multiple_of(3)).then_some(','));
        out.push(digit);
    }
    format!("{out}.{:02}", magnitude % CENTS_PER_UNIT)
}

/// The English for a number below 1,000.
fn small_number_words(number: u64) -> String {
    const SMALL: &str = "zero one two three four five six seven eight nine ten eleven twelve thirteen \
                         fourteen fifteen sixteen seventeen eighteen nineteen";
    const TENS: &str = "twenty thirty forty fifty sixty seventy eighty ninety";
    let word =
        |list: &'static str, index: u64| list.split(' ').nth(index as usize).unwrap_or_default();
    let (hundreds, rest) = (word(SMALL, number / 100), number % 100);
    match number {
        ..20 => word(SMALL, number).to_owned(),
        20..100 if number.is_multiple_of(10) => word(TENS, number / 10 - 2).to_owned(),
        20..100 => format!(
            "{} {}",
            word(TENS, number / 10 - 2),
            word(SMALL, number % 10)
        ),
        _ if rest == 0 => format!("{hundreds} hundred"),
        _ if rest < 20 => format!("{hundreds} hundred and {}", small_number_words(rest)),
        _ => format!("{hundreds} hundred {}", small_number_words(rest)),
    }
}

/// `cash_words`. As in PostgreSQL, two blanks precede "dollars" after whole thousands.
fn words(cents: i64) -> String {
    const POWERS: [&str; 6] = [
        "",
        " thousand ",
        " million ",
        " billion ",
        " trillion ",
        " quadrillion ",
    ];
    let (units, fraction) = (
        cents.unsigned_abs() / CENTS_PER_UNIT,
        cents.unsigned_abs() % CENTS_PER_UNIT,
    );
    let mut out = String::from(if cents < 0 { "minus " } else { "" });
    for (exponent, power) in POWERS.iter().enumerate().rev() {
        let group = units / 1_000_u64.pow(exponent as u32) % 1_000;
        if group > 0 || units == 0 && exponent == 0 {
            out.extend([&small_number_words(group), *power]);
        }
    }
    let plural = |count| if count == 1 { "" } else { "s" };
    let fraction_words = small_number_words(fraction);
    out.extend([
        " dollar",
        plural(units),
        " and ",
        &fraction_words,
        " cent",
        plural(fraction),
    ]);
    out.get_mut(..1)
        .into_iter()
        .for_each(str::make_ascii_uppercase);
    out
}

/// The result of checked arithmetic as a value; `None` gives the out-of-range error.
fn checked(cents: Option<i64>) -> DatumResult {
    cents.map(money).ok_or_else(|| out_of_range("money"))
}

fn rounded(cents: CheckedFloat) -> DatumResult {
    let cents = cents.value()?.round_ties_even();
    let limit = -(i64::MIN as f64);
    checked((-limit..limit).contains(&cents).then_some(cents as i64))
}

pub(super) fn add(a: &Datum, b: &Datum) -> DatumResult {
    checked(cents(a)?.checked_add(cents(b)?))
}

/// The product of an amount and an integer or a float, in either order.
fn multiply(_: &dyn EvalContext, args: &[Datum]) -> DatumResult {
    let factor = usize::from(matches!(args.datum(0), Datum::Other(_)));
    let amount = cents(args.datum(1 - factor))?;
    match args.datum(factor).as_i64() {
        Some(factor) => checked(amount.checked_mul(factor)),
        None => rounded(CheckedFloat::of(amount as f64) * args.float(factor)?),
    }
}

/// Division by an integer truncates, and by a float it rounds.
fn divide(_: &dyn EvalContext, args: &[Datum]) -> DatumResult {
    let amount = cents(args.datum(0))?;
    match args.datum(1).as_i64() {
        Some(0) => Err(division_by_zero()),
        Some(divisor) => checked(amount.checked_div(divisor)),
        None => rounded(CheckedFloat::of(amount as f64) / args.float(1)?),
    }
}

fn from_number(cx: &dyn EvalContext, args: &[Datum]) -> DatumResult {
    check_monetary(cx)?;
    let cents = args
        .numeric(0)?
        .mul(&Numeric::new(CENTS_PER_UNIT.into(), 0))?;
    integral(&cents, "bigint")?
        .map(money)
        .ok_or_else(|| out_of_range("bigint"))
}

const FUNCTIONS: &[Scalar] = &[
    ("cash_send", send_function),
    ("cash_pl", |_, a| add(a.datum(0), a.datum(1))),
    ("cash_mi", |_, a| {
        checked(cents(a.datum(0))?.checked_sub(cents(a.datum(1))?))
    }),
    ("cash_mul_int2", multiply),
    ("cash_mul_int4", multiply),
    ("cash_mul_int8", multiply),
    ("cash_mul_flt4", multiply),
    ("cash_mul_flt8", multiply),
    ("int2_mul_cash", multiply),
    ("int4_mul_cash", multiply),
    ("int8_mul_cash", multiply),
    ("flt4_mul_cash", multiply),
    ("flt8_mul_cash", multiply),
    ("cash_div_int2", divide),
    ("cash_div_int4", divide),
    ("cash_div_int8", divide),
    ("cash_div_flt4", divide),
    ("cash_div_flt8", divide),
    ("cash_div_cash", |_, a| {
        let quotient = CheckedFloat::of(cents(a.datum(0))? as f64) / cents(a.datum(1))? as f64;
        quotient.value().map(Datum::Float8)
    }),
    ("cash_words", |_, a| {
        Ok(Datum::text(words(cents(a.datum(0))?)))
    }),
    ("cash_numeric", |_, a| {
        let cents = cents(a.datum(0))?.into();
        Ok(Datum::Numeric(Numeric::new(cents, FRACTION_DIGITS as u16)))
    }),
    ("int4_cash", from_number),
    ("int8_cash", from_number),
    ("numeric_cash", from_number),
];
