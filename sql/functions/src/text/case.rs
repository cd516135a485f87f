//! `lower`, `upper` and `initcap`.

use pontoon_base::interrupt::interruptible_chars;
use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::case::{is_of_word, lower, lower_char, upper_char};
use pontoon_types::datum::Datum;
use pontoon_types::registry::EvalContext;

fn upper(text: &str) -> String {
    if text.is_ascii() {
        text.to_ascii_uppercase()
    } else {
        interruptible_chars(text).map(upper_char).collect()
    }
}

fn initcap(text: &str) -> String {
    let mut in_word = false;
    let one = |c: char| {
        let mapped = if in_word {
            lower_char(c)
        } else {
            upper_char(c)
        };
        in_word = is_of_word(c);
        mapped
    };
    interruptible_chars(text).map(one).collect()
}

fn lower_of(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(Datum::text(lower(a.text(0)?)))
}
fn upper_of(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(Datum::text(upper(a.text(0)?)))
}
fn initcap_of(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(Datum::text(initcap(a.text(0)?)))
}

/// Implementations by `pg_proc.prosrc`.
pub(super) const SCALARS: &[Scalar] = &[
    ("lower", lower_of),
    ("upper", upper_of),
    ("initcap", initcap_of),
];
