//! The regexp_* functions and substring by regular expression.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_base::memory_limit::{self, Buffer};
use pontoon_types::array::ArrayValue;
use pontoon_types::body::{Args, DatumResult, Scalar, SetReturning};
use pontoon_types::datum::Datum;
use pontoon_types::errors::invalid_parameter;
use pontoon_types::oid::Oid;
use pontoon_types::regex::cache::{compile, flags, for_matches, match_span};
use pontoon_types::regex::{Groups, Options, Regex};
use pontoon_types::registry::EvalContext;

use super::basic::char_count;

fn texts(items: Vec<Datum>) -> Datum {
    Datum::Array(Arc::new(ArrayValue::vector(Oid::TEXT, items)))
}

/// Parses argument `i`, the optional `flags`; also returns whether it contains `g`.
fn options(a: &[Datum], i: usize) -> Result<(Options, bool), SqlError> {
    if i >= a.len() {
        return Ok((Options::default(), false));
    }
    flags(a.text(i)?)
}

/// The options of a function that does not accept the `g` flag.
fn options_without_global(a: &[Datum], i: usize, function: &str) -> Result<Options, SqlError> {
    let (options, global) = options(a, i)?;
    if global {
        return Err(invalid_parameter(format!(
            "{function}() does not support the \"global\" option"
        )));
    }
    Ok(options)
}

/// The text captured by a group.
fn captured(text: &str, groups: &Groups, group: usize) -> Datum {
    let range = groups.get(group).copied().flatten();
    range
        .and_then(|(from, to)| text.get(from..to))
        .map_or(Datum::Null, Datum::text)
}

/// The captures of a match, or the whole match if the pattern has no groups.
fn captures(text: &str, groups: &Groups) -> Datum {
    let first = usize::from(groups.len() > 1);
    texts(
        (first..groups.len())
            .map(|i| captured(text, groups, i))
            .collect(),
    )
}

/// The byte offset of a 1-based character position; past the end if the text is shorter.
fn start_offset(text: &str, start: i64) -> usize {
    let before = usize::try_from(start - 1).unwrap_or(0);
    let mut rest = text.chars();
    for _ in 0..before {
        if rest.next().is_none() {
            return text.len() + 1;
        }
    }
    text.len() - rest.as_str().len()
}

/// An integer argument of at least `min`; the default if it is missing.
fn int_arg_at_least(
    a: &[Datum],
    i: usize,
    name: &str,
    min: i64,
    default: i64,
) -> Result<i64, SqlError> {
    let value = if i < a.len() { a.int(i)? } else { default };
    if value < min {
        return Err(invalid_value(name, value));
    }
    Ok(value)
}

fn invalid_value(name: &str, value: i64) -> SqlError {
    invalid_parameter(format!("invalid value for parameter \"{name}\": {value}"))
}

fn regexp_match(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (options, global) = options(a, 2)?;
    if global {
        return Err(
            invalid_parameter("regexp_match() does not support the \"global\" option")
                .with_hint("Use the regexp_matches function instead."),
        );
    }
    let text = a.text(0)?;
    let regex = compile(a.text(1)?, options)?;
    let found = regex.matcher(text)?.find(0)?;
    Ok(found.map_or(Datum::Null, |groups| captures(text, &groups)))
}
fn regexp_matches(_: &dyn EvalContext, a: &[Datum]) -> Result<Vec<Vec<Datum>>, SqlError> {
    if a.iter().any(Datum::is_null) {
        return Ok(Vec::new());
    }
    let (options, global) = options(a, 2)?;
    let text = a.text(0)?;
    let mut rows = Vec::new();
    for_matches(&*compile(a.text(1)?, options)?, text, 0, |groups| {
        rows.push(vec![captures(text, groups)]);
        global
    })?;
    Ok(rows)
}

/// Adds a replacement, in which `\1` to `\9` are groups, `\&` is the match and `\\` a backslash.
fn expand(template: &str, text: &str, groups: &Groups, out: &mut Buffer) -> Result<(), SqlError> {
    let mut rest = template;
    while let Some((plain, escaped)) = rest.split_once('\\') {
        out.push(plain)?;
        let mut after_backslash = escaped.chars();
        let group = match after_backslash.next() {
            Some('&') => 0,
            Some(digit @ '1'..='9') => digit as usize - '0' as usize,
            other => {
                out.push("\\")?;
                rest = if other == Some('\\') {
                    after_backslash.as_str()
                } else {
                    escaped
                };
                continue;
            }
        };
        if let Some((from, to)) = groups.get(group).copied().flatten() {
            out.push(text.get(from..to).unwrap_or(""))?;
        }
        rest = after_backslash.as_str();
    }
    out.push(rest)
}

/// Replaces the `nth` match (0: all) from a byte offset on.
fn replace(regex: &Regex, text: &str, template: &str, from: usize, nth: i64) -> DatumResult {
    let mut out = Buffer::default();
    let mut copied = 0;
    let mut count = 0;
    let mut added = Ok(());
    for_matches(regex, text, from, |groups| {
        count += 1;
        if nth == 0 || count == nth {
            let (start, end) = match_span(groups);
            added = out
                .push(text.get(copied..start).unwrap_or(""))
                .and_then(|()| expand(template, text, groups, &mut out));
            copied = end;
        }
        count != nth && added.is_ok()
    })?;
    added?;
    out.push(text.get(copied..).unwrap_or(""))?;
    out.finish().map(Datum::Text)
}
fn regexp_replace(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    if let Some(flag) = a.datum(3).as_str()
        && flag.bytes().next().is_some_and(|b| b.is_ascii_digit())
    {
        return Err(invalid_parameter(format!(
            "invalid regular expression option: \"{}\"",
            flag.chars().next().unwrap_or(' ')
        ))
        .with_hint(
            "If you meant to use regexp_replace() with a start parameter, cast the fourth \
             argument to integer explicitly.",
        ));
    }
    let (options, global) = options(a, 3)?;
    let regex = compile(a.text(1)?, options)?;
    let nth = i64::from(!global);
    replace(&regex, a.text(0)?, a.text(2)?, 0, nth)
}
/// `regexp_replace(text, pattern, replacement, start, n, flags)`
fn regexp_replace_at(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let text = a.text(0)?;
    let start = int_arg_at_least(a, 3, "start", 1, 1)?;
    let nth = int_arg_at_least(a, 4, "n", 0, 1)?;
    // Flags can only follow an explicit `n`, which overrides `g`.
    let (options, _) = options(a, 5)?;
    let regex = compile(a.text(1)?, options)?;
    let from = start_offset(text, start);
    replace(&regex, text, a.text(2)?, from, nth)
}

/// The pieces between matches. An empty match does not split at the ends of the text or directly after
/// another match.
fn pieces(a: &[Datum], function: &str) -> Result<Vec<Datum>, SqlError> {
    let options = options_without_global(a, 2, function)?;
    let text = a.text(0)?;
    let mut pieces = Vec::new();
    let mut last = 0;
    let mut previous_match_end = 0;
    for_matches(&*compile(a.text(1)?, options)?, text, 0, |groups| {
        let (start, end) = match_span(groups);
        if start < text.len() && end > previous_match_end {
            pieces.push(Datum::text(text.get(last..start).unwrap_or("")));
            last = end;
        }
        previous_match_end = end;
        true
    })?;
    pieces.push(Datum::text(text.get(last..).unwrap_or("")));
    Ok(pieces)
}
fn split_to_array(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(texts(pieces(a, "regexp_split_to_array")?))
}
fn split_to_table(_: &dyn EvalContext, a: &[Datum]) -> Result<Vec<Vec<Datum>>, SqlError> {
    if a.iter().any(Datum::is_null) {
        return Ok(Vec::new());
    }
    let pieces = pieces(a, "regexp_split_to_table")?;
    memory_limit::collect_rows(pieces.into_iter().map(|p| vec![p]))
}

/// `substring(text from pattern)`: what the first group captures, or the whole match.
fn substring(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let text = a.text(0)?;
    let regex = compile(a.text(1)?, Options::default())?;
    let group = usize::from(regex.groups() > 0);
    let found = regex.matcher(text)?.find(0)?;
    Ok(found.map_or(Datum::Null, |groups| captured(text, &groups, group)))
}
/// `substring(text similar pattern escape e)`
fn substring_similar(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let escaped = super::pattern::similar_to_escape(cx, a.get(1..).unwrap_or(&[]))?;
    substring(cx, &[a.datum(0).clone(), escaped])
}

fn regexp_like(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let options = options_without_global(a, 2, "regexp_like")?;
    let regex = compile(a.text(1)?, options)?;
    regex.is_match(a.text(0)?).map(Datum::Bool)
}
fn regexp_count(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let text = a.text(0)?;
    let start = int_arg_at_least(a, 2, "start", 1, 1)?;
    let options = options_without_global(a, 3, "regexp_count")?;
    let regex = compile(a.text(1)?, options)?;
    let mut count = 0;
    for_matches(&regex, text, start_offset(text, start), |_| {
        count += 1;
        true
    })?;
    Ok(Datum::Int4(count))
}

/// The byte span that `group` captures in the `nth` match from the 1-based character position `start` on.
fn nth_match(
    a: &[Datum],
    (start, nth, group): (i64, i64, i64),
    options: Options,
) -> Result<Option<(usize, usize)>, SqlError> {
    let text = a.text(0)?;
    let regex = compile(a.text(1)?, options)?;
    let group = match usize::try_from(group).unwrap_or(usize::MAX) {
        // the whole match is the only group of a pattern without any
        1 if regex.groups() == 0 => 0,
        group => group,
    };
    let mut left = nth;
    let mut found = None;
    for_matches(&regex, text, start_offset(text, start), |groups| {
        left -= 1;
        if left == 0 {
            found = groups.get(group).copied().flatten();
        }
        left > 0
    })?;
    Ok(found)
}
fn regexp_substr(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let start = int_arg_at_least(a, 2, "start", 1, 1)?;
    let nth = int_arg_at_least(a, 3, "n", 1, 1)?;
    let group = int_arg_at_least(a, 5, "subexpr", 0, 0)?;
    let options = options_without_global(a, 4, "regexp_substr")?;
    let found = nth_match(a, (start, nth, group), options)?;
    let text = a.text(0)?;
    Ok(found
        .and_then(|(from, to)| text.get(from..to))
        .map_or(Datum::Null, Datum::text))
}
fn regexp_instr(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let start = int_arg_at_least(a, 2, "start", 1, 1)?;
    let nth = int_arg_at_least(a, 3, "n", 1, 1)?;
    let end = int_arg_at_least(a, 4, "endoption", 0, 0)?;
    if end > 1 {
        return Err(invalid_value("endoption", end));
    }
    let group = int_arg_at_least(a, 6, "subexpr", 0, 0)?;
    let options = options_without_global(a, 5, "regexp_instr")?;
    let text = a.text(0)?;
    let position = nth_match(a, (start, nth, group), options)?.map_or(0, |(from, to)| {
        let at = if end == 1 { to } else { from };
        char_count(text.get(..at).unwrap_or("")) + 1
    });
    Ok(Datum::Int4(i32::try_from(position).unwrap_or(i32::MAX)))
}

/// Implementations by `pg_proc.prosrc`, or by `sql_<OID>` where PostgreSQL defines the function in SQL.
pub(super) const SCALARS: &[Scalar] = &[
    ("regexp_match", regexp_match),
    ("regexp_match_no_flags", regexp_match),
    ("textregexreplace", regexp_replace),
    ("textregexreplace_noopt", regexp_replace),
    ("textregexreplace_extended", regexp_replace_at),
    ("textregexreplace_extended_no_flags", regexp_replace_at),
    ("textregexreplace_extended_no_n", regexp_replace_at),
    ("regexp_split_to_array", split_to_array),
    ("regexp_split_to_array_no_flags", split_to_array),
    ("textregexsubstr", substring),
    ("sql_2074", substring_similar),
    ("regexp_like", regexp_like),
    ("regexp_like_no_flags", regexp_like),
    ("regexp_count", regexp_count),
    ("regexp_count_no_start", regexp_count),
    ("regexp_count_no_flags", regexp_count),
    ("regexp_substr", regexp_substr),
    ("regexp_substr_no_start", regexp_substr),
    ("regexp_substr_no_n", regexp_substr),
    ("regexp_substr_no_flags", regexp_substr),
    ("regexp_substr_no_subexpr", regexp_substr),
    ("regexp_instr", regexp_instr),
    ("regexp_instr_no_start", regexp_instr),
    ("regexp_instr_no_n", regexp_instr),
    ("regexp_instr_no_endoption", regexp_instr),
    ("regexp_instr_no_flags", regexp_instr),
    ("regexp_instr_no_subexpr", regexp_instr),
];

/// Set-returning functions: `prosrc`, implementation, and named result columns (none here).
pub(super) const SET_FUNCTIONS: &[SetReturning] = &[
    ("regexp_matches", regexp_matches, &[]),
    ("regexp_matches_no_flags", regexp_matches, &[]),
    ("regexp_split_to_table", split_to_table, &[]),
    ("regexp_split_to_table_no_flags", split_to_table, &[]),
];
