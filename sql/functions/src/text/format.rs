//! `format`, `parse_ident`, `unistr`.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::escape::push_code_point;
use pontoon_base::memory_limit::{self, Buffer};
use pontoon_types::array::ArrayValue;
use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::datum::Datum;
use pontoon_types::defined::catalog_text::parse_value;
use pontoon_types::errors::invalid_parameter;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Oid, PgType, io};

use super::basic::char_count;
use super::bytes::literal;

fn number(chars: &mut std::iter::Peekable<std::str::Chars<'_>>) -> Result<Option<i64>, SqlError> {
    let mut out: Option<i64> = None;
    while let Some(d) = chars.peek().and_then(|c| c.to_digit(10)) {
        chars.next();
        out = Some(
            out.unwrap_or(0)
                .checked_mul(10)
                .and_then(|v| v.checked_add(i64::from(d)))
                .filter(|v| *v <= i64::from(i32::MAX))
                .ok_or_else(|| {
                    SqlError::new(
                        SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
                        "number is out of range",
                    )
                })?,
        );
    }
    Ok(out)
}

/// The index of the argument that `n$` names.
fn argument_position(n: i64) -> Result<usize, SqlError> {
    match n {
        0 => Err(invalid_parameter(
            "format specifies argument 0, but arguments are numbered from 1",
        )),
        _ => Ok(n as usize),
    }
}

/// The width that `*` takes from an argument of any type.
fn width_argument(value: &Datum, cx: &dyn EvalContext) -> Result<i64, SqlError> {
    if value.is_null() {
        return Ok(0);
    }
    let width = parse_value(&formatted('s', value, cx)?, PgType::new(Oid::INT4), cx)?;
    Ok(width.as_i64().unwrap_or(0))
}

/// `format(text, ...)`: %s, %I, %L with positions, widths and the minus flag.
fn format(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    if a.datum(0).is_null() {
        return Ok(Datum::Null);
    }
    let too_few_arguments = || invalid_parameter("too few arguments for format()");
    let mut out = Buffer::default();
    let mut next = 1;
    let mut chars = a.text(0)?.chars().peekable();
    let unterminated = || {
        invalid_parameter("unterminated format() type specifier")
            .with_hint("For a single \"%\" use \"%%\".")
    };
    while let Some(c) = chars.next() {
        if c != '%' {
            out.write(|out| out.push(c))?;
            continue;
        }
        if chars.peek() == Some(&'%') {
            chars.next();
            out.push("%")?;
            continue;
        }
        let mut position = None;
        let mut aligns_left = false;
        let mut width = 0i64;
        let lead = number(&mut chars)?;
        let mut may_have_flags = true;
        if let Some(n) = lead {
            if chars.peek() == Some(&'$') {
                chars.next();
                position = Some(argument_position(n)?);
            } else {
                width = n;
                may_have_flags = false;
            }
        }
        if may_have_flags {
            while chars.peek() == Some(&'-') {
                chars.next();
                aligns_left = true;
            }
            if chars.peek() == Some(&'*') {
                chars.next();
                let at = match number(&mut chars)? {
                    Some(n) => {
                        if chars.next() != Some('$') {
                            return Err(invalid_parameter(
                                "width argument position must be ended by \"$\"",
                            ));
                        }
                        next = argument_position(n)? + 1;
                        next - 1
                    }
                    None => {
                        next += 1;
                        next - 1
                    }
                };
                if at >= a.len() {
                    return Err(too_few_arguments());
                }
                width = width_argument(a.datum(at), cx)?;
                if width < 0 {
                    aligns_left = true;
                    width = -width;
                }
            } else {
                width = number(&mut chars)?.unwrap_or(0);
            }
        }
        let kind = chars.next().ok_or_else(unterminated)?;
        if !matches!(kind, 's' | 'I' | 'L') {
            return Err(invalid_parameter(format!(
                "unrecognized format() type specifier \"{kind}\""
            ))
            .with_hint("For a single \"%\" use \"%%\"."));
        }
        let at = position.unwrap_or(next);
        next = at + 1;
        if at >= a.len() {
            return Err(too_few_arguments());
        }
        let value = a.datum(at);
        let shown = formatted(kind, value, cx)?;
        let fill = (width as usize).saturating_sub(char_count(&shown));
        if !aligns_left {
            out.repeat(" ", fill)?;
        }
        out.push(&shown)?;
        if aligns_left {
            out.repeat(" ", fill)?;
        }
    }
    out.finish().map(Datum::Text)
}

/// An argument as `%s`, `%L` or `%I` shows it.
fn formatted(kind: char, value: &Datum, cx: &dyn EvalContext) -> Result<String, SqlError> {
    let text = io::to_text(value, Oid::INVALID, cx);
    let shown = match (kind, value.is_null()) {
        ('s', true) => String::new(),
        ('s', false) => text,
        ('L', true) => "NULL".to_owned(),
        ('L', false) => literal(&text),
        (_, true) => {
            return Err(SqlError::new(
                SqlState::NULL_VALUE_NOT_ALLOWED,
                "null values cannot be formatted as an SQL identifier",
            ));
        }
        (_, false) => {
            let mut quoted = String::new();
            io::quote_identifier(&text, cx, &mut quoted);
            quoted
        }
    };
    Ok(shown)
}

/// The identifier at the start of a text, and the rest. A quoted one loses its quotes; any other is folded to
/// lower case.
fn identifier(text: &str) -> Option<(String, &str)> {
    let Some(mut rest) = text.strip_prefix('"') else {
        let is_letter = |c: char| c.is_ascii_alphabetic() || c == '_' || !c.is_ascii();
        let end = text.find(|c: char| !is_letter(c) && !c.is_ascii_digit() && c != '$');
        let (name, rest) = text.split_at(end.unwrap_or(text.len()));
        return name
            .starts_with(is_letter)
            .then(|| (name.to_ascii_lowercase(), rest));
    };
    let mut name = String::new();
    loop {
        let (part, after) = rest.split_once('"')?;
        name.push_str(part);
        match after.strip_prefix('"') {
            Some(more) => rest = more,
            None => return (!name.is_empty()).then_some((name, after)),
        }
        name.push('"');
    }
}

/// `parse_ident(text, strict)`: only the strict form rejects trailing text.
fn parse_ident(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (text, is_strict) = (a.text(0)?, a.len() < 2 || a.bool(1)?);
    let bad = || invalid_parameter(format!("string is not a valid identifier: \"{text}\""));
    let (mut items, mut rest) = (Vec::new(), text);
    loop {
        cx.check_cancelled()?;
        let (name, after) = identifier(rest.trim_ascii_start()).ok_or_else(bad)?;
        let bytes = name.len();
        memory_limit::push(&mut items, Datum::text(name), bytes)?;
        match after.trim_ascii_start().strip_prefix('.') {
            Some(more) => rest = more,
            None if is_strict && !after.trim_ascii().is_empty() => return Err(bad()),
            None => return Ok(Datum::Array(Arc::new(ArrayValue::vector(Oid::TEXT, items)))),
        }
    }
}

/// `unistr`: \XXXX, \+XXXXXX, \uXXXX, \UXXXXXXXX.
fn unistr(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let bad = || {
        SqlError::new(SqlState::SYNTAX_ERROR, "invalid Unicode escape")
            .with_hint("Unicode escapes must be \\XXXX, \\+XXXXXX, \\uXXXX, or \\UXXXXXXXX.")
    };
    let mut out = Vec::new();
    let mut rest = a.text(0)?;
    while let Some(at) = rest.find('\\') {
        out.extend(rest.get(..at).unwrap_or("").encode_utf16());
        rest = rest.get(at + 1..).unwrap_or("");
        if let Some(tail) = rest.strip_prefix('\\') {
            out.push(u16::from(b'\\'));
            rest = tail;
            continue;
        }
        let (skip, digits) = match rest.as_bytes().first() {
            Some(b'+') => (1, 6),
            Some(b'u') => (1, 4),
            Some(b'U') => (1, 8),
            _ => (0, 4),
        };
        let hex = rest.get(skip..skip + digits).ok_or_else(bad)?;
        if hex.starts_with('+') {
            return Err(bad());
        }
        let code = u32::from_str_radix(hex, 16).map_err(|_| bad())?;
        push_code_point(code, &mut out)
            .ok_or_else(|| invalid_parameter(format!("invalid Unicode code point: {code:04X}")))?;
        rest = rest.get(skip + digits..).unwrap_or("");
    }
    out.extend(rest.encode_utf16());
    String::from_utf16(&out)
        .map(Datum::text)
        .map_err(|_| SqlError::new(SqlState::SYNTAX_ERROR, "invalid Unicode surrogate pair"))
}

/// Implementations by `pg_proc.prosrc`.
pub(super) const SCALARS: &[Scalar] = &[
    ("text_format", format),
    ("text_format_nv", format),
    ("parse_ident", parse_ident),
    ("unistr", unistr),
];
