//! The functions of the extension citext. They call built-in text functions, with the flag that ignores case
//! or on converted arguments.

use pontoon_base::error::SqlError;
use pontoon_types::body::{Args, DatumResult, Scalar, SetReturning};
use pontoon_types::call::{built_in, call_built_in};
use pontoon_types::case::lower;
use pontoon_types::extension::citext::{CITEXT, citext};
use pontoon_types::registry::{EvalContext, FunctionBody, SetBody};
use pontoon_types::{Datum, compare};

/// The arguments with text in place of citext.
fn as_texts(a: &[Datum]) -> Vec<Datum> {
    let text = |value: &Datum| match value {
        Datum::Other(value) => Datum::text((CITEXT.output)(value.bytes()).unwrap_or_default()),
        other => other.clone(),
    };
    a.iter().map(text).collect()
}

/// The arguments of a regular expression function, with `i` (ignore case) put before the flags argument at
/// `flags_at`. A `c` among the caller's flags overrides the `i`.
fn ignoring_case(a: &[Datum], flags_at: usize) -> Vec<Datum> {
    let mut a = as_texts(a);
    let flags = Datum::text(format!(
        "i{}",
        a.datum(flags_at).as_str().unwrap_or_default()
    ));
    a.truncate(flags_at);
    a.push(flags);
    a
}

fn regexp_rows(name: &str, cx: &dyn EvalContext, a: &[Datum]) -> Result<Vec<Vec<Datum>>, SqlError> {
    let a = ignoring_case(a, 2);
    match built_in(name, &a)?.body {
        FunctionBody::Set {
            body: SetBody::Computed(rows),
            ..
        } => rows(cx, &a),
        _ => Err(SqlError::internal(format!("{name} does not return a set"))),
    }
}

fn replace(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let mut a = as_texts(a);
    a.push(Datum::text("giq"));
    call_built_in("regexp_replace", &a, cx)
}

fn split_part(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let mut split = as_texts(a);
    split.splice(2.., [Datum::text("iq")]);
    let parts = [call_built_in("regexp_split_to_array", &split, cx)?];
    let at = usize::try_from(a.int(2)? - 1).unwrap_or(usize::MAX);
    Ok(parts.array(0)?.items.datum(at).clone())
}

fn strpos(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let a = as_texts(a);
    let folded = [a.text(0)?, a.text(1)?].map(|text| Datum::text(lower(text)));
    call_built_in("strpos", &folded, cx)
}

fn translate(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let a = as_texts(a);
    ["lower", "upper"]
        .into_iter()
        .try_fold(a.datum(0).clone(), |text, case| {
            let from = call_built_in(case, std::slice::from_ref(a.datum(1)), cx)?;
            call_built_in("translate", &[text, from, a.datum(2).clone()], cx)
        })
}

/// The casts from `bpchar`, `boolean` and `inet`.
fn cast(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    match a.datum(0).as_str() {
        Some(padded) => Ok(citext(padded.trim_end_matches(' '))),
        None => [call_built_in("text", a, cx)?].text(0).map(citext),
    }
}

#[rustfmt::skip]
pub(super) const SCALARS: &[Scalar] = &[
    ("citext", cast),
    ("citext_pattern_lt", |_, a| Ok(Datum::Bool(compare(a.datum(0), a.datum(1)).is_lt()))),
    ("citext_pattern_le", |_, a| Ok(Datum::Bool(compare(a.datum(0), a.datum(1)).is_le()))),
    ("citext_pattern_gt", |_, a| Ok(Datum::Bool(compare(a.datum(0), a.datum(1)).is_gt()))),
    ("citext_pattern_ge", |_, a| Ok(Datum::Bool(compare(a.datum(0), a.datum(1)).is_ge()))),
    ("texticlike", |cx, a| call_built_in("texticlike", &as_texts(a), cx)),
    ("texticnlike", |cx, a| call_built_in("texticnlike", &as_texts(a), cx)),
    ("texticregexeq", |cx, a| call_built_in("texticregexeq", &as_texts(a), cx)),
    ("texticregexne", |cx, a| call_built_in("texticregexne", &as_texts(a), cx)),
    ("regexp_match", |cx, a| call_built_in("regexp_match", &ignoring_case(a, 2), cx)),
    ("regexp_replace", |cx, a| call_built_in("regexp_replace", &ignoring_case(a, 3), cx)),
    ("regexp_split_to_array", |cx, a| call_built_in("regexp_split_to_array", &ignoring_case(a, 2), cx)),
    ("replace", replace),
    ("split_part", split_part),
    ("strpos", strpos),
    ("translate", translate),
];

#[rustfmt::skip]
pub(super) const SET_FUNCTIONS: &[SetReturning] = &[
    ("regexp_matches", |cx, a| regexp_rows("regexp_matches", cx, a), &[]),
    ("regexp_split_to_table", |cx, a| regexp_rows("regexp_split_to_table", cx, a), &[]),
];
