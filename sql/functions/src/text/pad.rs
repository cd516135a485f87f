//! The SQL functions that trim and pad text.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::memory_limit::Buffer;
use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::datum::Datum;
use pontoon_types::registry::EvalContext;

use super::basic::{char_count, slice};

/// The characters to trim: the second argument, or a space.
fn set(a: &[Datum]) -> Result<Vec<char>, SqlError> {
    Ok(if a.len() > 1 {
        a.text(1)?.chars().collect()
    } else {
        vec![' ']
    })
}
fn btrim(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let set = set(a)?;
    Ok(Datum::text(a.text(0)?.trim_matches(|c| set.contains(&c))))
}
fn ltrim(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let set = set(a)?;
    Ok(Datum::text(
        a.text(0)?.trim_start_matches(|c| set.contains(&c)),
    ))
}
fn rtrim(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let set = set(a)?;
    Ok(Datum::text(
        a.text(0)?.trim_end_matches(|c| set.contains(&c)),
    ))
}

fn padded(a: &[Datum], left: bool) -> DatumResult {
    let text = a.text(0)?;
    let width = a.int(1)?.max(0) as usize;
    let fill = if a.len() > 2 { a.text(2)? } else { " " };
    // At up to four bytes a character, the result could exceed PostgreSQL's limit of 1 GiB.
    if width > 1 << 28 {
        return Err(SqlError::new(
            SqlState::PROGRAM_LIMIT_EXCEEDED,
            "requested length too large",
        ));
    }
    let text_chars = char_count(text);
    if text_chars >= width {
        return Ok(Datum::text(slice(text, 0, width)));
    }
    if fill.is_empty() {
        return Ok(Datum::text(text));
    }
    let (missing, fill_chars) = (width - text_chars, char_count(fill));
    let (times, rest) = (missing / fill_chars, slice(fill, 0, missing % fill_chars));
    let (before, after) = if left { ("", text) } else { (text, "") };
    let mut out = Buffer::with_capacity(text.len() + fill.len() * times + rest.len())?;
    out.push(before)?;
    out.repeat(fill, times)?;
    out.push(rest)?;
    out.push(after)?;
    Ok(Datum::Text(out.finish()?))
}
fn lpad(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    padded(a, true)
}
fn rpad(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    padded(a, false)
}

/// Implementations by `pg_proc.prosrc`, or by `sql_<OID>` where PostgreSQL defines the function in SQL.
pub(super) const SCALARS: &[Scalar] = &[
    ("btrim", btrim),
    ("btrim1", btrim),
    ("ltrim", ltrim),
    ("ltrim1", ltrim),
    ("rtrim", rtrim),
    ("rtrim1", rtrim),
    ("lpad", lpad),
    ("rpad", rpad),
    ("sql_879", lpad),
    ("sql_880", rpad),
];
