//! Basic SQL functions on text: length, position, substring, concatenation, replacement, character codes.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt::InterruptCounter;
use pontoon_base::memory_limit::{Buffer, GrowthCheck, TEXT_BYTES_MAX};
use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::datum::Datum;
use pontoon_types::errors::invalid_parameter;
use pontoon_types::io;
use pontoon_types::oid::Oid;
use pontoon_types::registry::EvalContext;
use unicode_normalization::UnicodeNormalization;

/// Number of characters.
pub(super) fn char_count(text: &str) -> usize {
    if text.is_ascii() {
        text.len()
    } else {
        text.chars().count()
    }
}

/// The characters from `from` up to `to`, counted from 0.
pub(crate) fn slice(text: &str, from: usize, to: usize) -> &str {
    if text.is_ascii() {
        let end = to.min(text.len());
        return text.get(from.min(end)..end).unwrap_or("");
    }
    let offset = |n: usize| text.char_indices().nth(n).map_or(text.len(), |(i, _)| i);
    let (start, end) = (offset(from), offset(to.max(from)));
    text.get(start..end).unwrap_or("")
}

fn length(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(Datum::Int4(char_count(a.text(0)?) as i32))
}
fn octet_length(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(Datum::Int4(a.text(0)?.len() as i32))
}
fn bit_length(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(Datum::Int4(match a.datum(0) {
        Datum::Bytea(v) => v.len() as i32 * 8,
        _ => a.text(0)?.len() as i32 * 8,
    }))
}

/// `||` of two texts.
fn concat2(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (x, y) = (a.text(0)?, a.text(1)?);
    let mut out = Buffer::with_capacity(x.len() + y.len())?;
    out.push(x)?;
    out.push(y)?;
    out.finish().map(Datum::Text)
}

/// A value as concat shows it.
fn shown(value: &Datum, cx: &dyn EvalContext) -> String {
    match value {
        Datum::Text(v) | Datum::Json(v) => v.to_string(),
        other => io::to_text(other, Oid::INVALID, cx),
    }
}
/// `||` of a text and any other type, which is cast to text. A boolean casts to `true`, while its output is
/// `t`.
fn any_concat(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let cast = |value: &Datum| match value {
        Datum::Bool(v) => v.to_string(),
        other => shown(other, cx),
    };
    joined(&[cast(a.datum(0)), cast(a.datum(1))], "")
}
/// Texts with a separator between them.
fn joined(parts: &[String], separator: &str) -> DatumResult {
    let mut out = Buffer::default();
    for (i, part) in parts.iter().enumerate() {
        if i > 0 {
            out.push(separator)?;
        }
        out.push(part)?;
    }
    out.finish().map(Datum::Text)
}
fn concat(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let parts: Vec<String> = a.iter().map(|v| shown(v, cx)).collect();
    joined(&parts, "")
}
fn concat_ws(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    if a.datum(0).is_null() {
        return Ok(Datum::Null);
    }
    let parts: Vec<String> = a
        .iter()
        .skip(1)
        .filter(|v| !v.is_null())
        .map(|v| shown(v, cx))
        .collect();
    joined(&parts, a.text(0)?)
}

fn negative_length() -> SqlError {
    SqlError::new(
        SqlState::SUBSTRING_ERROR,
        "negative substring length not allowed",
    )
}

/// The zero-based bounds of `substr(x, from, for)`; positions before the start count towards the length, as
/// in PostgreSQL.
pub(crate) fn substr_bounds(a: &[Datum]) -> Result<(usize, usize), SqlError> {
    let start = a.int(1)?;
    let end = if a.len() > 2 {
        let count = a.int(2)?;
        if count < 0 {
            return Err(negative_length());
        }
        start + count
    } else {
        i64::MAX
    };
    Ok(((start.max(1) - 1) as usize, (end.max(1) - 1) as usize))
}

/// The zero-based end of the prefix and start of the suffix that `overlay(x, new, from, for)` keeps; `length`
/// is the length of `new`.
pub(super) fn overlay_bounds(a: &[Datum], length: usize) -> Result<(usize, usize), SqlError> {
    let start = a.int(2)?;
    let count = if a.len() > 3 {
        a.int(3)?
    } else {
        length as i64
    };
    if start + count > i64::from(i32::MAX) {
        return Err(pontoon_types::errors::out_of_range("integer"));
    }
    if start <= 0 {
        return Err(negative_length());
    }
    Ok(((start - 1) as usize, (start - 1 + count).max(0) as usize))
}

fn substr(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (from, to) = substr_bounds(a)?;
    Ok(Datum::text(slice(a.text(0)?, from, to)))
}

fn position(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let text = a.text(0)?;
    Ok(Datum::Int4(match text.find(a.text(1)?) {
        Some(at) => char_count(text.get(..at).unwrap_or("")) as i32 + 1,
        None => 0,
    }))
}

fn overlay(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (text, new) = (a.text(0)?, a.text(1)?);
    let (head, tail) = overlay_bounds(a, char_count(new))?;
    Ok(Datum::text(format!(
        "{}{new}{}",
        slice(text, 0, head),
        slice(text, tail, usize::MAX)
    )))
}

fn left(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (text, n) = (a.text(0)?, a.int(1)?);
    let count = if n < 0 {
        (char_count(text) as i64 + n).max(0)
    } else {
        n
    } as usize;
    Ok(Datum::text(slice(text, 0, count)))
}
fn right(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (text, n) = (a.text(0)?, a.int(1)?);
    let from = if n < 0 {
        -n
    } else {
        (char_count(text) as i64 - n).max(0)
    };
    Ok(Datum::text(slice(text, from as usize, usize::MAX)))
}

fn reverse(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (text, mut steps) = (a.text(0)?, InterruptCounter::default());
    let letters = text.chars().rev().inspect(|_| steps.checkpoint());
    Ok(Datum::text(letters.collect::<String>()))
}
fn repeat(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (text, n) = (a.text(0)?, a.int(1)?.max(0) as usize);
    let length = text.len().saturating_mul(n);
    // PostgreSQL's limit includes the four-byte varlena header.
    if length > TEXT_BYTES_MAX - 4 {
        return Err(SqlError::new(
            SqlState::PROGRAM_LIMIT_EXCEEDED,
            "requested length too large",
        ));
    }
    let mut out = Buffer::with_capacity(length)?;
    out.repeat(text, n)?;
    out.finish().map(Datum::Text)
}
fn replace(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (text, from, to) = (a.text(0)?, a.text(1)?, a.text(2)?);
    if from.is_empty() {
        return Ok(a.datum(0).clone());
    }
    let (mut out, mut steps) = (Buffer::default(), InterruptCounter::default());
    for (i, part) in text.split(from).enumerate() {
        steps.step()?;
        if i > 0 {
            out.push(to)?;
        }
        out.push(part)?;
    }
    out.finish().map(Datum::Text)
}
fn translate(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let from: Vec<char> = a.text(1)?.chars().collect();
    let to: Vec<char> = a.text(2)?.chars().collect();
    let mut out = String::new();
    let (mut steps, mut growth) = (InterruptCounter::default(), GrowthCheck::default());
    for c in a.text(0)?.chars() {
        let found = from.iter().position(|f| *f == c);
        steps.steps(found.unwrap_or(from.len()) + 1)?;
        match found {
            Some(i) => out.extend(to.get(i)),
            None => out.push(c),
        }
        growth.check_size(out.len())?;
    }
    Ok(Datum::text(out))
}
fn starts_with(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(Datum::Bool(a.text(0)?.starts_with(a.text(1)?)))
}
fn ascii(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(Datum::Int4(
        a.text(0)?.chars().next().map_or(0, |c| c as i32),
    ))
}
fn chr(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let error = |message: String| Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    match a.int(0)? {
        0 => error("null character not permitted".to_owned()),
        n if n < 0 => Err(invalid_parameter("character number must be positive")),
        n => match u32::try_from(n).ok().and_then(char::from_u32) {
            Some(c) => Ok(Datum::text(c.to_string())),
            None => error(format!("requested character too large for encoding: {n}")),
        },
    }
}
fn name_concat_oid(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(Datum::text(format!("{}_{}", a.text(0)?, a.oid(1)?.0)))
}
fn normalized(a: &[Datum]) -> Result<String, SqlError> {
    let (text, form) = (
        a.text(0)?,
        a.get(1).and_then(Datum::as_str).unwrap_or("NFC"),
    );
    Ok(match form.to_ascii_uppercase().as_str() {
        "NFC" => text.nfc().collect(),
        "NFD" => text.nfd().collect(),
        "NFKC" => text.nfkc().collect(),
        "NFKD" => text.nfkd().collect(),
        _ => {
            return Err(invalid_parameter(format!(
                "invalid normalization form: {form}"
            )));
        }
    })
}

/// Implementations by `pg_proc.prosrc`, or by `sql_<OID>` where PostgreSQL defines the function in SQL.
pub(super) const SCALARS: &[Scalar] = &[
    ("textlen", length),
    ("bpcharlen", |cx, a| {
        length(cx, &[a.datum(0).without_blanks()])
    }),
    ("textoctetlen", octet_length),
    ("bpcharoctetlen", octet_length),
    ("sql_1811", bit_length),
    ("sql_1810", bit_length),
    ("textcat", concat2),
    ("sql_2003", any_concat),
    ("sql_2004", any_concat),
    ("text_concat", concat),
    ("text_concat_ws", concat_ws),
    ("text_substr", substr),
    ("text_substr_no_len", substr),
    ("textpos", position),
    ("textoverlay", overlay),
    ("textoverlay_no_len", overlay),
    ("text_left", left),
    ("text_right", right),
    ("text_reverse", reverse),
    ("repeat", repeat),
    ("replace_text", replace),
    ("translate", translate),
    ("text_starts_with", starts_with),
    ("ascii", ascii),
    ("chr", chr),
    ("nameconcatoid", name_concat_oid),
    ("unicode_normalize_func", |_, a| {
        normalized(a).map(Datum::text)
    }),
    ("unicode_is_normalized", |_, a| {
        Ok(Datum::Bool(normalized(a)? == a.text(0)?))
    }),
];
