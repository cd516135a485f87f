//! The spellings of numbers: either decimal mark, grouped digits, exponents and accountants' signs.
//!
//! A number is converted as text, so no digit is lost. Groups must be well formed, which is what rules out one
//! of the two marks for most values: `1,5` and `1.234,5` have a decimal comma, and `1.234` may have either.

use std::borrow::Cow;
use std::net::Ipv4Addr;

use crate::files::format::DecimalMark;
use crate::files::spreadsheet::DIGITS_MAX;

/// The largest exponent that is written out.
const EXPONENT_MAX: u16 = 1_000;
/// With a plus sign, this many digits are a telephone number.
const TELEPHONE_DIGITS_MIN: usize = 7;
const UNIT_CHARS_MAX: usize = 3;

/// How well a spelling shows that its field holds numbers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Likeness {
    Number,
    /// `(1)`, `555 123` or `NaN`: a number only among others.
    Doubtful,
    /// `007`, `12E5` or a card number: as a number it would lose something.
    Code,
}

/// The number in plain digits with a decimal point, if the text is one under this mark.
pub(super) fn read(text: &str, mark: DecimalMark) -> Option<String> {
    let text = folded(text.trim());
    let (is_negative, body) = split_sign(&text);
    let sign = if is_negative { "-" } else { "" };
    if !body.starts_with(|first: char| first.is_ascii_digit() || first == mark.character()) {
        let is = |word: &str| body.eq_ignore_ascii_case(word);
        let infinite = (is("inf") || is("infinity")).then(|| format!("{sign}Infinity"));
        return infinite.or_else(|| is("nan").then(|| "NaN".to_owned()));
    }
    let (mantissa, exponent) = match body.split_once(['e', 'E']) {
        Some((mantissa, exponent)) => (mantissa, Some(exponent.parse::<i16>().ok()?)),
        None => (body, None),
    };
    let (whole, fraction) = mantissa
        .split_once(mark.character())
        .unwrap_or((mantissa, ""));
    let whole = match is_digits(whole) {
        true => Cow::Borrowed(whole),
        false if exponent.is_none() => Cow::Owned(ungrouped(whole)?),
        false => return None,
    };
    if !is_digits(fraction) || whole.len() + fraction.len() == 0 {
        return None;
    }
    match exponent {
        Some(exponent) => shifted(sign, &whole, fraction, exponent),
        None => Some(joined(sign, &whole, fraction)),
    }
}

/// Classifies a text that [`read`] accepts.
pub(super) fn likeness(text: &str) -> Likeness {
    let folded = folded(text.trim());
    let body = split_sign(&folded).1;
    let has_mark = body.contains(['.', ',']);
    let is_code = matches!(body.as_bytes(), [b'0', b'0'..=b'9', ..])
        || (is_digits(body) && body.len() > DIGITS_MAX)
        || (folded.starts_with('+') && !has_mark && body.len() >= TELEPHONE_DIGITS_MIN)
        || (body.contains(['e', 'E']) && !has_mark && !body.contains(['+', '-']))
        || body.parse::<Ipv4Addr>().is_ok();
    let has_odd_form =
        folded.starts_with('+') || text.trim().contains(' ') || folded.ends_with([')', '-']);
    let is_word = body.starts_with(char::is_alphabetic);
    if is_code {
        Likeness::Code
    } else if is_word || body.ends_with(['.', ',']) || (has_odd_form && !has_mark) {
        Likeness::Doubtful
    } else {
        Likeness::Number
    }
}

/// A spelling of a number that also has other meanings.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Oddity {
    /// `(1)`, which may be a footnote.
    Brackets,
    /// `2-`, which may be a school mark.
    TrailingMinus,
    /// `101 205`, which may be a list.
    Spaces,
}

/// The oddity of a text that [`read`] accepts.
pub(super) fn oddity(text: &str) -> Option<Oddity> {
    match text.trim() {
        text if text.ends_with(')') => Some(Oddity::Brackets),
        text if text.ends_with('-') => Some(Oddity::TrailingMinus),
        text if text.contains(' ') => Some(Oddity::Spaces),
        _ => None,
    }
}

/// Whether the text is a number with a currency sign or a short unit, such as `$12.50` or `3 kg`.
pub(super) fn has_unit(text: &str) -> bool {
    let is_symbol = |c: char| "$€£¥₹%°".contains(c);
    let number = text.trim_end_matches(|c: char| is_symbol(c) || c.is_alphabetic());
    let is_short = text.chars().count() - number.chars().count() <= UNIT_CHARS_MAX;
    let number = number.trim_start_matches(is_symbol);
    let is_number = |mark| read(number, mark).is_some();
    is_short && (is_number(DecimalMark::Point) || is_number(DecimalMark::Comma))
}

/// Whether a result of [`read`] has only zeros beyond `scale` decimals. A negative scale counts whole digits.
pub(super) fn fits_scale(plain: &str, scale: i32) -> bool {
    let (whole, fraction) = plain.split_once('.').unwrap_or((plain, ""));
    let count = |digits: i32| usize::try_from(digits).unwrap_or(0);
    let dropped = whole.bytes().rev().take(count(-scale));
    !dropped
        .chain(fraction.bytes().skip(count(scale)))
        .any(|digit| matches!(digit, b'1'..=b'9'))
}

fn is_digits(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Replaces full-width and typographic characters by those of ASCII.
fn folded(text: &str) -> Cow<'_, str> {
    if text.is_ascii() {
        return Cow::Borrowed(text);
    }
    let fold = |character: char| match character {
        '\u{2212}' => '-',
        '\u{2019}' => '\'',
        '\u{a0}' | '\u{2009}' | '\u{202f}' => ' ',
        '！'..='～' => char::from_u32(u32::from(character) - 0xfee0).unwrap_or(character),
        other => other,
    };
    text.chars().map(fold).collect()
}

/// Whether the number is negative, and the text without its sign.
fn split_sign(text: &str) -> (bool, &str) {
    let bracketed = text
        .strip_prefix('(')
        .and_then(|rest| rest.strip_suffix(')'));
    match text
        .strip_prefix('-')
        .or(bracketed)
        .or(text.strip_suffix('-'))
    {
        Some(body) => (true, body),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    }
}

/// The digits of `1,234,567`, or of `12,34,567` as India groups them.
fn ungrouped(whole: &str) -> Option<String> {
    let separator = whole
        .chars()
        .find(|c| !c.is_ascii_digit())
        .filter(|c| ".,' ".contains(*c))?;
    let groups = Vec::from_iter(whole.split(separator));
    let [first, middle @ .., last] = groups.as_slice() else {
        return None;
    };
    let has_size =
        |size| (1..=size).contains(&first.len()) && middle.iter().all(|group| group.len() == size);
    let digits = groups.concat();
    let is_grouped = last.len() == 3 && (has_size(3) || (separator == ',' && has_size(2)));
    (is_grouped && is_digits(&digits) && !first.starts_with('0')).then_some(digits)
}

fn joined(sign: &str, whole: &str, fraction: &str) -> String {
    let whole = Some(whole.trim_start_matches('0')).filter(|whole| !whole.is_empty());
    let point = if fraction.is_empty() { "" } else { "." };
    [sign, whole.unwrap_or("0"), point, fraction].concat()
}

/// Moves the decimal point by the exponent.
fn shifted(sign: &str, whole: &str, fraction: &str, exponent: i16) -> Option<String> {
    let places =
        usize::from(Some(exponent.unsigned_abs()).filter(|places| *places <= EXPONENT_MAX)?);
    let (digits, point) = match exponent < 0 {
        true => (
            format!("{whole:0>places$}{fraction}"),
            whole.len().saturating_sub(places),
        ),
        false => (format!("{whole}{fraction:0<places$}"), whole.len() + places),
    };
    let (whole, fraction) = digits.split_at_checked(point)?;
    Some(joined(sign, whole, fraction))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_mark_gives_its_own_reading_or_none() {
        for (text, point, comma) in [
            ("12", "12", "12"),
            ("1.234", "1.234", "1234"),
            ("1,234", "1234", "1.234"),
            ("0.123", "0.123", ""),
            ("1234,500", "", "1234.500"),
            ("-1.234.567,8", "", "-1234567.8"),
            ("12,34,567.8", "1234567.8", ""),
            ("1\u{a0}234,5", "", "1234.5"),
            ("1'234.50", "1234.50", ""),
            ("(.5)", "-0.5", ""),
            ("7,5-", "", "-7.5"),
            ("\u{2212}１２．５", "-12.5", ""),
            ("1.250E+03", "1250", ""),
            ("1,5e-3", "", "0.0015"),
            ("-inf", "-Infinity", "-Infinity"),
            ("1,23,4", "", ""),
            ("1e9999", "", ""),
            ("-", "", ""),
            (".", "", ""),
            ("12 kg", "", ""),
        ] {
            let reading = |mark| read(text, mark).unwrap_or_default();
            assert_eq!(
                [DecimalMark::Point, DecimalMark::Comma].map(reading),
                [point, comma],
                "{text}"
            );
        }
    }

    #[test]
    fn codes_are_told_from_numbers() {
        for (texts, expected) in [
            (
                &["0", "0.5", "-12", "1E+05", "(1.50)", "1\u{a0}234"][..],
                Likeness::Number,
            ),
            (&["(1)", "555 123", "NaN", "1.", "+1"], Likeness::Doubtful),
            (
                &[
                    "007",
                    "4111111111111111",
                    "+4930123456",
                    "12E5",
                    "192.168.100.200",
                ],
                Likeness::Code,
            ),
        ] {
            for text in texts {
                assert_eq!(likeness(text), expected, "{text}");
            }
        }
    }

    #[test]
    fn a_unit_is_short_and_beside_a_number() {
        assert!(["$1,250.50", "3 kg", "12,5%"].into_iter().all(has_unit));
        assert!(!["Room 12", "3 apples", "kg"].into_iter().any(has_unit));
    }

    #[test]
    fn only_zeros_may_lie_beyond_the_scale() {
        assert!(fits_scale("1.500", 1) && fits_scale("1200", -2) && fits_scale("NaN", -1));
        assert!(!fits_scale("1.501", 2) && !fits_scale("1250", -2));
    }
}
