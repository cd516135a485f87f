//! LIKE, ILIKE, SIMILAR TO and the regular expression operators.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt::InterruptCounter;
use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::datum::Datum;
use pontoon_types::regex::Options;
use pontoon_types::regex::cache::compile;
use pontoon_types::registry::EvalContext;

pub(crate) fn trailing_escape_error() -> SqlError {
    SqlError::new(
        SqlState::INVALID_ESCAPE_SEQUENCE,
        "LIKE pattern must not end with escape character",
    )
}

/// The offset of the character after the one at `at`.
fn next_char(text: &[u8], at: usize) -> usize {
    let mut next = at + 1;
    while text.get(next).is_some_and(|b| b & 0xC0 == 0x80) {
        next += 1;
    }
    next
}

/// Whether text matches a LIKE pattern with backslash escapes. A trailing backslash is an error only if
/// unmatched text remains or it follows `%`, as in PostgreSQL's like_match.c.
/// `next_char` steps over one character, which for bytea is one byte.
fn like(
    text: &[u8],
    pattern: &[u8],
    next_char: impl Fn(&[u8], usize) -> usize,
) -> Result<bool, SqlError> {
    let (mut t, mut p) = (0, 0);
    // backtrack point of the last %: pattern position, text position
    let mut retry: Option<(usize, usize)> = None;
    let mut steps = InterruptCounter::default();
    loop {
        if t >= text.len() {
            // Backtracking cannot help: a longer match of `%` leaves even less text for the rest.
            let rest = pattern.get(p..).unwrap_or_default();
            return Ok(rest.iter().all(|b| *b == b'%'));
        }
        let matched = match pattern.get(p) {
            Some(b'%') => {
                loop {
                    match pattern.get(p) {
                        Some(b'%') => {}
                        Some(b'_') if t >= text.len() => return Ok(false),
                        Some(b'_') => t = next_char(text, t),
                        Some(_) => break,
                        None => return Ok(true),
                    }
                    p += 1;
                }
                if pattern.get(p..) == Some(b"\\") {
                    return Err(trailing_escape_error());
                }
                retry = Some((p, t));
                continue;
            }
            Some(b'_') => {
                t = next_char(text, t);
                p += 1;
                true
            }
            Some(b'\\') => {
                let Some(literal) = pattern.get(p + 1) else {
                    return Err(trailing_escape_error());
                };
                let same = text.get(t) == Some(literal);
                if same {
                    t += 1;
                    p += 2;
                }
                same
            }
            Some(literal) => {
                let same = text.get(t) == Some(literal);
                if same {
                    t += 1;
                    p += 1;
                }
                same
            }
            None => false,
        };
        if !matched {
            let Some((after, start)) = retry else {
                return Ok(false);
            };
            // Count the text that is rescanned after backtracking.
            steps.steps(t.saturating_sub(start) + 1)?;
            t = next_char(text, start);
            p = after;
            retry = Some((p, t));
        }
    }
}

/// LIKE on two texts or on two bytea values.
fn text_like(a: &[Datum]) -> Result<bool, SqlError> {
    match (a.datum(0), a.datum(1)) {
        (Datum::Bytea(t), Datum::Bytea(p)) => like(t, p, |_, at| at + 1),
        _ => like(a.text(0)?.as_bytes(), a.text(1)?.as_bytes(), next_char),
    }
}
fn is_like(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(Datum::Bool(text_like(a)?))
}
fn is_not_like(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(Datum::Bool(!text_like(a)?))
}
fn text_ilike(a: &[Datum]) -> Result<bool, SqlError> {
    like(
        pontoon_types::case::lower(a.text(0)?).as_bytes(),
        pontoon_types::case::lower(a.text(1)?).as_bytes(),
        next_char,
    )
}
fn is_ilike(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(Datum::Bool(text_ilike(a)?))
}
fn is_not_ilike(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(Datum::Bool(!text_ilike(a)?))
}

/// `like_escape(pattern, escape)` on characters or bytes: the pattern with backslash as its escape.
fn with_backslashes<T: PartialEq + From<u8>>(
    mut pattern: impl Iterator<Item = T>,
    mut escapes: impl Iterator<Item = T>,
    out: &mut impl Extend<T>,
) -> Result<(), SqlError> {
    let (escape, backslash) = (escapes.next(), || T::from(b'\\'));
    if escapes.next().is_some() {
        return Err(escape_error());
    }
    while let Some(c) = pattern.next() {
        if Some(&c) == escape.as_ref() {
            out.extend([backslash()]);
            out.extend(pattern.next());
        } else {
            out.extend((c == backslash()).then(backslash));
            out.extend([c]);
        }
    }
    Ok(())
}

fn like_escape(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let mut out = String::new();
    with_backslashes(a.text(0)?.chars(), a.text(1)?.chars(), &mut out)?;
    Ok(Datum::text(out))
}

fn like_escape_bytea(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let mut out = Vec::new();
    with_backslashes(
        a.bytes(0)?.iter().copied(),
        a.bytes(1)?.iter().copied(),
        &mut out,
    )?;
    Ok(Datum::Bytea(out.into()))
}

fn escape_error() -> SqlError {
    SqlError::new(SqlState::INVALID_ESCAPE_SEQUENCE, "invalid escape string")
        .with_hint("Escape string must be empty or one character.")
}

/// The regular expression of a SIMILAR TO pattern.
fn similar_to_regex(pattern: &str, escape: Option<char>) -> Result<String, SqlError> {
    let mut out = String::from("^(?:");
    let mut bracket_depth = 0_usize;
    // 1 after the opening `[`, 2 after `[^`, else more: a `]` is literal at 1 and 2.
    let mut bracket_position = 0_usize;
    let mut escaped = false;
    let mut quotes = 0;
    for c in pattern.chars() {
        if escaped {
            // the parts of substring(... similar ...) between escape-double-quotes
            if c == '"' && bracket_depth == 0 {
                out.push_str(match quotes {
                    0 => "){1,1}?(",
                    1 => "){1,1}(?:",
                    _ => {
                        return Err(SqlError::new(
                            SqlState::INVALID_USE_OF_ESCAPE_CHARACTER,
                            "SQL regular expression may not contain more than two \
                             escape-double-quote separators",
                        ));
                    }
                });
                quotes += 1;
            } else {
                out.push('\\');
                out.push(c);
            }
            escaped = false;
            bracket_position = 3;
        } else if Some(c) == escape {
            escaped = true;
        } else if bracket_depth > 0 {
            if c == '\\' {
                out.push('\\');
            }
            out.push(c);
            match c {
                ']' if bracket_position > 2 => bracket_depth -= 1,
                '[' => bracket_depth += 1,
                _ => {}
            }
            bracket_position = if c == '^' { bracket_position + 1 } else { 3 };
        } else {
            match c {
                '[' => {
                    (bracket_depth, bracket_position) = (1, 1);
                    out.push('[');
                }
                '%' => out.push_str(".*"),
                '_' => out.push('.'),
                '(' => out.push_str("(?:"),
                '\\' | '.' | '^' | '$' => {
                    out.push('\\');
                    out.push(c);
                }
                _ => out.push(c),
            }
        }
    }
    out.push_str(")$");
    Ok(out)
}

pub(super) fn similar_to_escape(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let escape = if a.len() > 1 {
        if a.datum(1).is_null() {
            return Ok(Datum::Null);
        }
        let mut chars = a.text(1)?.chars();
        let first = chars.next();
        if chars.next().is_some() {
            return Err(escape_error());
        }
        first
    } else {
        Some('\\')
    };
    if a.datum(0).is_null() {
        return Ok(Datum::Null);
    }
    similar_to_regex(a.text(0)?, escape).map(Datum::text)
}
/// `similar_to_escape` as it is called before PostgreSQL 13: a NULL escape means the default, a backslash.
fn similar_escape(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    if a.datum(1).is_null() {
        similar_to_escape(cx, a.get(..1).unwrap_or(a))
    } else {
        similar_to_escape(cx, a)
    }
}

/// `text ~ pattern`, or the case-insensitive `~*`.
fn matches(a: &[Datum], insensitive: bool) -> Result<bool, SqlError> {
    let options = Options::default().with_insensitive(insensitive);
    compile(a.text(1)?, options)?.is_match(a.text(0)?)
}
fn regex_eq(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(Datum::Bool(matches(a, false)?))
}
fn regex_ne(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(Datum::Bool(!matches(a, false)?))
}
fn iregex_eq(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(Datum::Bool(matches(a, true)?))
}
fn iregex_ne(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(Datum::Bool(!matches(a, true)?))
}

/// Implementations by `pg_proc.prosrc`.
pub(super) const SCALARS: &[Scalar] = &[
    ("textlike", is_like),
    ("textnlike", is_not_like),
    ("namelike", is_like),
    ("namenlike", is_not_like),
    ("like_escape_bytea", like_escape_bytea),
    ("bytealike", is_like),
    ("byteanlike", is_not_like),
    ("texticlike", is_ilike),
    ("texticnlike", is_not_ilike),
    ("nameiclike", is_ilike),
    ("nameicnlike", is_not_ilike),
    ("like_escape", like_escape),
    ("similar_to_escape_1", similar_to_escape),
    ("similar_to_escape_2", similar_to_escape),
    ("similar_escape", similar_escape),
    ("textregexeq", regex_eq),
    ("textregexne", regex_ne),
    ("nameregexeq", regex_eq),
    ("nameregexne", regex_ne),
    ("texticregexeq", iregex_eq),
    ("texticregexne", iregex_ne),
    ("nameicregexeq", iregex_eq),
    ("nameicregexne", iregex_ne),
];
