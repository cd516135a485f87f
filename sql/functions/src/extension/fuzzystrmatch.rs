//! The extension fuzzystrmatch: Levenshtein distance and Soundex.

use pontoon_base::error::SqlError;
use pontoon_types::Datum;
use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::errors::{invalid_parameter, out_of_range};
use pontoon_types::registry::EvalContext;

const LEVENSHTEIN_CHARS_MAX: usize = 255;

/// The distance of the first two arguments. Three more give the costs of insertion, deletion and substitution.
fn edit_distance(a: &[Datum]) -> Result<i64, SqlError> {
    let (source, target) = (a.text(0)?, a.text(1)?);
    let [insert, delete, substitute] = match a.len() {
        5.. => [a.int(2)?, a.int(3)?, a.int(4)?],
        _ => [1; 3],
    };
    let [source_chars, target_chars] = [source, target].map(|text| text.chars().count());
    if source_chars == 0 || target_chars == 0 {
        return Ok(source_chars as i64 * delete + target_chars as i64 * insert);
    }
    if source_chars.max(target_chars) > LEVENSHTEIN_CHARS_MAX {
        return Err(invalid_parameter(format!(
            "levenshtein argument exceeds maximum length of {LEVENSHTEIN_CHARS_MAX} characters"
        )));
    }
    // The distances from each nonempty prefix of the source to the prefix of the target so far.
    let mut row: Vec<i64> = (1..=source_chars as i64)
        .map(|count| count * delete)
        .collect();
    for (count, wanted) in (0..).zip(target.chars()) {
        let (mut diagonal, mut left) = (count * insert, (count + 1) * insert);
        for (above, c) in row.iter_mut().zip(source.chars()) {
            let substituted = diagonal + if c == wanted { 0 } else { substitute };
            left = substituted.min(*above + insert).min(left + delete);
            diagonal = std::mem::replace(above, left);
        }
    }
    Ok(row.pop().unwrap_or(0))
}

fn integer(distance: i64) -> DatumResult {
    i32::try_from(distance)
        .map(Datum::Int4)
        .map_err(|_| out_of_range("integer"))
}

/// The distance, capped at one more than the last argument, unless that is negative.
fn levenshtein_less_equal(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (distance, bound) = (edit_distance(a)?, a.int(a.len().saturating_sub(1))?);
    integer(if bound < 0 {
        distance
    } else {
        distance.min(bound + 1)
    })
}

/// The first letter and three digits; empty for a text without ASCII letters.
fn soundex(text: &str) -> String {
    const DIGIT_OF_LETTER: &[u8; 26] = b"01230120022455012623010202";
    let digit = |c: u8| DIGIT_OF_LETTER.get(usize::from(c.to_ascii_uppercase().wrapping_sub(b'A')));
    let text = text.trim_start_matches(|c: char| !c.is_ascii_alphabetic());
    let Some(first) = text.chars().next() else {
        return String::new();
    };
    let digits = text
        .bytes()
        .zip(text.bytes().skip(1))
        .filter_map(|(before, c)| {
            digit(c).filter(|own| **own != b'0' && *own != digit(before).unwrap_or(&before))
        });
    let digits = digits.chain(b"000").take(3).map(|digit| char::from(*digit));
    std::iter::once(first.to_ascii_uppercase())
        .chain(digits)
        .collect()
}

/// The number of positions, 0 to 4, at which the Soundex codes of the arguments are equal.
fn difference(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (left, right) = (soundex(a.text(0)?), soundex(a.text(1)?));
    let equal = (0..4).filter(|at| left.as_bytes().get(*at) == right.as_bytes().get(*at));
    integer(equal.count() as i64)
}

pub(super) const SCALARS: &[Scalar] = &[
    ("levenshtein", |_, a| integer(edit_distance(a)?)),
    ("levenshtein_less_equal", levenshtein_less_equal),
    ("soundex", |_, a| Ok(Datum::text(soundex(a.text(0)?)))),
    ("text_soundex", |_, a| Ok(Datum::text(soundex(a.text(0)?)))),
    ("difference", difference),
];
