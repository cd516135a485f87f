//! `to_char` for numbers: fills the patterns of a template with digits.

use pontoon_base::error::SqlError;
use pontoon_base::interrupt::InterruptCounter;
use pontoon_types::body::Args;
use pontoon_types::datetime::ordinal;
use pontoon_types::datum::Datum;
use pontoon_types::errors::out_of_range;
use pontoon_types::io::{ExtraDigits, write_float8};
use pontoon_types::numeric::Numeric;

use super::number_template::{Anchor, NumberPattern, Template};
use crate::cast::integral;

/// Guaranteed significant digits of float4 and float8.
const FLOAT4_DIGITS: usize = 6;
const FLOAT8_DIGITS: usize = 15;
/// Width of a roman number.
const ROMAN_WIDTH: usize = 15;

/// A number as text without its sign.
struct Digits {
    text: String,
    negative: bool,
}

impl From<String> for Digits {
    fn from(text: String) -> Self {
        match text.strip_prefix('-') {
            Some(rest) => Self {
                text: rest.to_owned(),
                negative: true,
            },
            None => Self {
                text,
                negative: false,
            },
        }
    }
}

/// `to_char(number, template)`.
pub(crate) fn write(value: &Datum, mut template: Template) -> Result<String, SqlError> {
    if template.roman {
        return Ok(write_roman(&template, whole(value)?));
    }
    if template.scientific {
        return scientific(value, &template);
    }
    let digits = digits(value, &mut template)?;
    lay_out(&template, digits)
}

/// The digits of a value, multiplied as `V` specifies and rounded to the template's scale. Adjusts the
/// template's digit counts to match.
fn digits(value: &Datum, template: &mut Template) -> Result<Digits, SqlError> {
    let shift = u32::try_from(template.shift).unwrap_or(u32::MAX);
    template.integer_digits += template.shift;
    let decimals = template.fraction_digits;
    Ok(match value {
        Datum::Int4(v) => {
            let shifted = 10i32.checked_pow(shift).and_then(|p| v.checked_mul(p));
            integer(shifted.ok_or_else(|| out_of_range("integer"))?, decimals)
        }
        Datum::Int8(v) => {
            let shifted = 10i64.checked_pow(shift).and_then(|p| v.checked_mul(p));
            integer(shifted.ok_or_else(|| out_of_range("bigint"))?, decimals)
        }
        Datum::Float4(v) => {
            let shifted = f64::from(*v * 10f64.powi(shift.cast_signed()) as f32);
            float(shifted, FLOAT4_DIGITS, template)
        }
        Datum::Float8(v) => float(v * 10f64.powi(shift.cast_signed()), FLOAT8_DIGITS, template),
        other => {
            let number = std::slice::from_ref(other).numeric(0)?;
            let shifted = number.scaled_by_ten(shift.cast_signed());
            let decimals = u16::try_from(decimals).unwrap_or(u16::MAX);
            shifted.rescale(decimals).to_string().into()
        }
    })
}

fn integer(value: impl std::fmt::Display, decimals: usize) -> Digits {
    let mut text = value.to_string();
    if decimals > 0 {
        text.push('.');
        text.extend(std::iter::repeat_n('0', decimals));
    }
    text.into()
}

/// Formats a float, dropping fractional digits beyond `significant` digits in total.
fn float(value: f64, significant: usize, template: &mut Template) -> Digits {
    let shown = |value: f64, decimals: usize| {
        if value.is_finite() {
            return format!("{value:.decimals$}");
        }
        let mut name = String::new();
        write_float8(value, ExtraDigits::EXACT, &mut name);
        name
    };
    let before = shown(value.abs(), 0).len();
    template.fraction_digits = template
        .fraction_digits
        .min(significant.saturating_sub(before));
    shown(value, template.fraction_digits).into()
}

/// Aligns the number with the template's digit positions; prints `#` on overflow.
fn lay_out(template: &Template, digits: Digits) -> Result<String, SqlError> {
    let Digits { mut text, negative } = digits;
    let length = text.find('.').unwrap_or(text.len());
    if length > template.integer_digits {
        text = format!(
            "{}.{}",
            "#".repeat(template.integer_digits),
            "#".repeat(template.fraction_digits)
        );
    }
    let pad = template.integer_digits.saturating_sub(length);
    let mut writer = Writer::new(template, text.as_bytes(), negative, pad);
    let mut steps = InterruptCounter::default();
    for pattern in &template.patterns {
        steps.step()?;
        writer.write_pattern(*pattern)?;
    }
    Ok(writer.out)
}

/// Iterates over the template's patterns and the digits together.
struct Writer<'a> {
    template: &'a Template,
    /// The unsigned text of the number, including the decimal point.
    digits: &'a [u8],
    negative: bool,
    /// Unused leading digit positions.
    pad: usize,
    /// With FM: the index in `digits` of the last fractional digit to print, or else of the decimal point.
    last: Option<usize>,
    /// The side of the number on which `S` prints the sign.
    anchor: Option<Anchor>,
    has_angle_brackets: bool,
    /// The leading sign is already written or is suppressed.
    sign_done: bool,
    /// How many digit and point patterns are written before the closing sign (`>` or a trailing `S`), unless FM
    /// ends the number earlier. It is computed as in PostgreSQL, where a leading sign or padding counts as one.
    closing_sign_after: usize,
    /// The number of digit and point patterns written so far.
    place: usize,
    /// The next index in `digits`.
    next: usize,
    /// The last digit pattern wrote a digit.
    wrote_digit: bool,
    /// `digits` ran out before the digit patterns did; all further output is dropped.
    ended: bool,
    out: String,
}

impl<'a> Writer<'a> {
    fn new(template: &'a Template, digits: &'a [u8], negative: bool, pad: usize) -> Self {
        let has_explicit_sign = template.plus || template.minus;
        let sign_done = if has_explicit_sign {
            template.minus
        } else {
            !negative && template.fill_mode && template.sign.is_none()
        };
        let anchor = template.sign.map(|anchor| match anchor {
            // all digits precede the sign
            Anchor::Front if template.digits_before_sign == template.integer_digits => Anchor::Back,
            anchor => anchor,
        });
        Self {
            template,
            digits,
            negative,
            pad,
            last: last_digit(template, digits, pad),
            anchor,
            has_angle_brackets: template.has_angle_brackets && (negative || !template.fill_mode),
            sign_done,
            closing_sign_after: (template.integer_digits
                + template.fraction_digits
                + usize::from(!sign_done && pad == 0))
            .saturating_sub(1)
                + usize::from(pad > 0)
                + usize::from(template.point),
            place: 0,
            next: 0,
            wrote_digit: false,
            ended: false,
            out: String::new(),
        }
    }

    fn push(&mut self, c: char) {
        if !self.ended {
            self.out.push(c);
        }
    }

    fn sign(&self) -> char {
        if self.negative { '-' } else { '+' }
    }

    /// A character, or a blank that FM leaves out.
    fn push_or_blank(&mut self, condition: bool, c: char) {
        if condition {
            self.push(c);
        } else if !self.template.fill_mode {
            self.push(' ');
        }
    }

    fn write_pattern(&mut self, pattern: NumberPattern) -> Result<(), SqlError> {
        match pattern {
            NumberPattern::Nine | NumberPattern::Zero | NumberPattern::Point => {
                self.opening_sign();
                self.digit(pattern == NumberPattern::Zero);
                self.closing_sign();
                self.place += 1;
            }
            NumberPattern::Group => self.push_or_blank(self.wrote_digit, ','),
            NumberPattern::Currency => self.push(' '),
            NumberPattern::Minus => self.push_or_blank(self.negative, '-'),
            NumberPattern::Plus => self.push_or_blank(!self.negative, '+'),
            NumberPattern::PlusOrMinus => self.push(self.sign()),
            NumberPattern::Ordinal { upper } => {
                let overflow = self.digits.first() == Some(&b'#');
                if !overflow && !self.negative && !self.template.point {
                    let text = std::str::from_utf8(self.digits).unwrap_or("");
                    let suffix = ordinal(text, upper)?;
                    suffix.chars().for_each(|c| self.push(c));
                }
            }
            NumberPattern::Roman { .. } => {}
            NumberPattern::Literal(c) => self.push(c),
        }
        Ok(())
    }

    /// Whether the next digit is the 0 of `0.x` and the template has no `0` for it, which makes it optional.
    fn bare_zero(&self) -> bool {
        self.template.zeros_from.is_none()
            && self.next == 0
            && self.digits.first() == Some(&b'0')
            && self.template.fraction_digits != 0
    }

    fn ends_with_point(&self) -> bool {
        self.last.and_then(|l| self.digits.get(l)) == Some(&b'.')
    }

    fn opening_sign(&mut self) {
        let begins = self.place >= self.pad || self.template.zeros_from == Some(self.place);
        if self.sign_done || !begins || (self.bare_zero() && !self.ends_with_point()) {
            return;
        }
        if self.template.sign.is_some() {
            if self.anchor == Some(Anchor::Front) {
                self.push(self.sign());
                self.sign_done = true;
            }
            return;
        }
        self.sign_done = true;
        if self.has_angle_brackets {
            self.push(if self.negative { '<' } else { ' ' });
        } else {
            self.push_or_blank(self.negative, '-');
        }
    }

    /// Fills one `9`, `0` or point pattern with padding, the next digit or the decimal point.
    fn digit(&mut self, is_zero_pattern: bool) {
        self.wrote_digit = false;
        if self.place < self.pad {
            if self.template.zeros_from.is_some_and(|z| z <= self.place) {
                self.push('0');
                self.wrote_digit = true;
            } else if !self.template.fill_mode {
                self.push(' ');
            }
            return;
        }
        match self.digits.get(self.next) {
            Some(b'.') => self.push('.'),
            _ if self.last.is_some_and(|l| self.next > l) && !is_zero_pattern => {}
            _ if self.bare_zero() => {
                if !self.template.fill_mode {
                    self.push(' ');
                } else if self.ends_with_point() {
                    self.push('0');
                }
            }
            Some(digit) => {
                self.push(char::from(*digit));
                self.wrote_digit = true;
            }
            None => self.ended = true,
        }
        if self.next < self.digits.len() {
            self.next += 1;
        }
    }

    fn closing_sign(&mut self) {
        let mut end = self.closing_sign_after;
        if self.last == Some(self.next) {
            end = self.place;
        }
        if self.place + 1 != end {
            return;
        }
        if self.sign_done && self.has_angle_brackets {
            self.push(if self.negative { '>' } else { ' ' });
        } else if self.template.sign.is_some() && self.anchor == Some(Anchor::Back) {
            self.push(self.sign());
        }
    }
}

/// The last digit that FM keeps: the last that is not 0, or that has a `0` in the template.
fn last_digit(template: &Template, digits: &[u8], pad: usize) -> Option<usize> {
    if !template.fill_mode || !template.point {
        return None;
    }
    let point = digits.iter().position(|b| *b == b'.')?;
    let last_nonzero = digits.iter().rposition(|b| *b != b'0').unwrap_or(point);
    let kept = template.zeros_to.saturating_sub(pad).min(digits.len() - 1);
    Some(last_nonzero.max(kept))
}

/// The integer value to print as a Roman numeral.
fn whole(value: &Datum) -> Result<i64, SqlError> {
    match value {
        Datum::Float4(v) => Ok(f64::from(*v).round_ties_even() as i64),
        Datum::Float8(v) => Ok(v.round_ties_even() as i64),
        other => {
            let number = std::slice::from_ref(other).numeric(0)?;
            let whole = integral(&number, "integer")?.filter(|v| i32::try_from(*v).is_ok());
            whole.ok_or_else(|| out_of_range("integer"))
        }
    }
}

fn roman(value: i64) -> String {
    const PARTS: [(i64, &str); 13] = [
        (1000, "M"),
        (900, "CM"),
        (500, "D"),
        (400, "CD"),
        (100, "C"),
        (90, "XC"),
        (50, "L"),
        (40, "XL"),
        (10, "X"),
        (9, "IX"),
        (5, "V"),
        (4, "IV"),
        (1, "I"),
    ];
    if !(1..4000).contains(&value) {
        return "#".repeat(ROMAN_WIDTH);
    }
    let mut out = String::new();
    let mut rest = value;
    for (n, letters) in PARTS {
        while rest >= n {
            out.push_str(letters);
            rest -= n;
        }
    }
    out
}

/// Writes a Roman numeral; digit and sign patterns print no digits or signs.
fn write_roman(template: &Template, value: i64) -> String {
    let mut out = String::new();
    for pattern in &template.patterns {
        match pattern {
            NumberPattern::Roman { upper } => {
                let mut text = roman(value);
                if !upper {
                    text.make_ascii_lowercase();
                }
                if template.fill_mode {
                    out.push_str(&text);
                } else {
                    out.push_str(&format!("{text:>ROMAN_WIDTH$}"));
                }
            }
            NumberPattern::Literal(c) => out.push(*c),
            NumberPattern::Currency => out.push(' '),
            NumberPattern::Group | NumberPattern::Minus | NumberPattern::Plus
                if !template.fill_mode =>
            {
                out.push(' ')
            }
            NumberPattern::PlusOrMinus => break,
            _ => {}
        }
    }
    out
}

/// PostgreSQL prints zeros after this many decimals of a float.
const FLOAT_DECIMALS_MAX: usize = 350;

/// `EEEE`: one digit before the point, and the exponent.
fn scientific(value: &Datum, template: &Template) -> Result<String, SqlError> {
    let decimals = template.fraction_digits;
    let float = |value: f64| {
        let exact = decimals.min(FLOAT_DECIMALS_MAX);
        format!("{value:.exact$e}").replace('e', &("0".repeat(decimals - exact) + "e"))
    };
    let text = match value {
        Datum::Int4(v) => float(f64::from(*v)),
        Datum::Float4(v) if v.is_finite() => float(f64::from(*v)),
        Datum::Float8(v) if v.is_finite() => float(*v),
        Datum::Float4(_) | Datum::Float8(_) => return Ok(non_finite_placeholder(template)),
        other => {
            let number = std::slice::from_ref(other).numeric(0)?;
            match scientific_text(&number, decimals) {
                Some(text) => text,
                None => return Ok(non_finite_placeholder(template)),
            }
        }
    };
    let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let exponent: i64 = exponent.parse().unwrap_or(0);
    let blank = if mantissa.starts_with('-') { "" } else { " " };
    Ok(format!("{blank}{mantissa}e{exponent:+03}"))
}

/// The placeholder for NaN and the infinities, with positions for the sign, point and exponent.
fn non_finite_placeholder(template: &Template) -> String {
    let after_point = "#".repeat(template.fraction_digits + 4);
    format!(" {}.{after_point}", "#".repeat(template.integer_digits))
}

/// A numeric in the form `1.23e4`; `None` if it is not finite or the template has too many digits.
fn scientific_text(number: &Numeric, decimals: usize) -> Option<String> {
    if !number.is_finite() {
        return None;
    }
    let exponent = number.decimal_exponent().unwrap_or(0);
    let shifted = number.scaled_by_ten(i32::try_from(-exponent).ok()?);
    let rounded = shifted.rescale(u16::try_from(decimals).ok()?);
    Some(format!("{rounded}e{exponent}"))
}
