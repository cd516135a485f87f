//! The functions of `money`.

use pontoon_base::error::SqlError;
use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::checked_float::CheckedFloat;
use pontoon_types::datum::Datum;
use pontoon_types::errors::{division_by_zero, out_of_range, wrong_argument};
use pontoon_types::kinds::money::{CENTS_PER_UNIT, FRACTION_DIGITS, decode, money};
use pontoon_types::locale::check_monetary;
use pontoon_types::numeric::Numeric;
use pontoon_types::registry::EvalContext;

use crate::binary::send_function;
use crate::cast::integral;

fn cents(value: &Datum) -> Result<i64, SqlError> {
    match value {
        Datum::Other(value) if let Some(cents) = decode(value.bytes()) => Ok(cents),
        _ => Err(wrong_argument("money function")),
    }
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

pub(crate) fn add(a: &Datum, b: &Datum) -> DatumResult {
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

pub(crate) const FUNCTIONS: &[Scalar] = &[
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
