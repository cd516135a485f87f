//! The functions of the extension ltree.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt::InterruptCounter;
use pontoon_types::Datum;
use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::errors::invalid_parameter;
use pontoon_types::extension::lquery::{matches_lquery, matches_ltxtquery};
use pontoon_types::extension::ltree::parse;
use pontoon_types::registry::EvalContext;

fn labels(a: &[Datum], i: usize) -> Result<Vec<&str>, SqlError> {
    Ok(a.stored_text(i)?.split_terminator('.').collect())
}

/// The elements of an array, or another value as the only one.
fn elements(value: &Datum) -> Result<&[Datum], SqlError> {
    match value {
        Datum::Array(array) if array.dims.len() > 1 => Err(SqlError::new(
            SqlState::ARRAY_SUBSCRIPT_ERROR,
            "array must be one-dimensional",
        )),
        Datum::Array(array) if array.items.iter().any(Datum::is_null) => Err(SqlError::new(
            SqlState::NULL_VALUE_NOT_ALLOWED,
            "array must not contain nulls",
        )),
        _ => Ok(value.elements()),
    }
}

fn slice(labels: &[&str], start: i64, end: i64) -> DatumResult {
    let bounds = usize::try_from(start).ok().zip(usize::try_from(end).ok());
    let bounds = bounds.filter(|(start, _)| *start < labels.len());
    let part = bounds.and_then(|(start, end)| labels.get(start..end.min(labels.len())));
    parse(
        &part
            .ok_or_else(|| invalid_parameter("invalid positions"))?
            .join("."),
    )
}

/// A negative offset counts from the end, and a negative length leaves off that many labels.
fn subpath(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let labels = labels(a, 0)?;
    let count = labels.len() as i64;
    let from_start = |offset: i64| if offset < 0 { offset + count } else { offset };
    // PostgreSQL 15 wraps around twice.
    let start = from_start(from_start(a.int(1)?));
    let end = match a.datum(2).as_i64() {
        None => count,
        Some(left_off @ ..0) => count + left_off,
        Some(length) => start + length,
    };
    slice(&labels, start, end)
}

fn index(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (path, wanted) = (labels(a, 0)?, labels(a, 1)?);
    let start = match a.datum(2).as_i64().unwrap_or(0) {
        from_end @ ..0 => path.len() as i64 + from_end,
        start => start,
    };
    let mut steps = InterruptCounter::default();
    for (at, run) in (0..).zip(path.windows(wanted.len().max(1))) {
        steps.steps(run.len())?;
        if i64::from(at) >= start && *run == *wanted {
            return Ok(Datum::Int4(at));
        }
    }
    Ok(Datum::Int4(-1))
}

/// The longest common proper ancestor.
fn lca(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let paths = if let [array] = a { elements(array)? } else { a };
    let mut common: Option<Vec<&str>> = None;
    for at in 0..paths.len() {
        let mut parent = labels(paths, at)?;
        if parent.pop().is_none() {
            return Ok(Datum::Null);
        }
        if let Some(common) = &common {
            parent.truncate(
                common
                    .iter()
                    .zip(&parent)
                    .take_while(|(a, b)| a == b)
                    .count(),
            );
        }
        common = Some(parent);
    }
    common.map_or(Ok(Datum::Null), |labels| parse(&labels.join(".")))
}

/// `||`: joins two paths. Either argument may be a `text`, which is parsed as a path.
fn concatenate(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let path = |i| {
        a.datum(i)
            .as_str()
            .map_or_else(|| Ok(a.datum(i).clone()), parse)
    };
    let paths = [path(0)?, path(1)?];
    parse(&[labels(&paths, 0)?, labels(&paths, 1)?].concat().join("."))
}

/// A test of a path against another path or a pattern.
type PathTest = fn(&str, &str) -> Result<bool, SqlError>;

fn is_ancestor(path: &str, other: &str) -> Result<bool, SqlError> {
    let below = other.strip_prefix(path);
    Ok(path.is_empty() || below.is_some_and(|below| below.is_empty() || below.starts_with('.')))
}

fn is_descendant(path: &str, other: &str) -> Result<bool, SqlError> {
    is_ancestor(other, path)
}

/// The first path of the argument at `paths_at` that passes the test with the other argument, or NULL. Either
/// argument may be an array.
fn first(a: &[Datum], paths_at: usize, test: PathTest) -> DatumResult {
    let (paths, operands) = (
        elements(a.datum(paths_at))?,
        elements(a.datum(1 - paths_at))?,
    );
    let mut steps = InterruptCounter::default();
    for path in 0..paths.len() {
        for operand in 0..operands.len() {
            steps.step()?;
            if test(paths.stored_text(path)?, operands.stored_text(operand)?)? {
                return Ok(paths.datum(path).clone());
            }
        }
    }
    Ok(Datum::Null)
}

fn any(a: &[Datum], paths_at: usize, test: PathTest) -> DatumResult {
    Ok(Datum::Bool(!first(a, paths_at, test)?.is_null()))
}

#[rustfmt::skip]
pub(super) const SCALARS: &[Scalar] = &[
    ("subltree", |_, a| slice(&labels(a, 0)?, a.int(1)?, a.int(2)?)),
    ("subpath", subpath),
    ("index", index),
    ("nlevel", |_, a| Ok(Datum::Int4(labels(a, 0)?.len() as i32))),
    ("ltree2text", |_, a| a.stored_text(0).map(Datum::text)),
    ("text2ltree", |_, a| parse(a.text(0)?)),
    ("lca", lca),
    ("ltree_addltree", concatenate),
    ("ltree_addtext", concatenate),
    ("ltree_textadd", concatenate),
    ("ltree_isparent", |_, a| any(a, 0, is_ancestor)),
    ("_ltree_isparent", |_, a| any(a, 0, is_ancestor)),
    ("_ltree_r_isparent", |_, a| any(a, 1, is_ancestor)),
    ("_ltree_extract_isparent", |_, a| first(a, 0, is_ancestor)),
    ("ltree_risparent", |_, a| any(a, 0, is_descendant)),
    ("_ltree_risparent", |_, a| any(a, 0, is_descendant)),
    ("_ltree_r_risparent", |_, a| any(a, 1, is_descendant)),
    ("_ltree_extract_risparent", |_, a| first(a, 0, is_descendant)),
    ("ltq_regex", |_, a| any(a, 0, matches_lquery)),
    ("ltq_rregex", |_, a| any(a, 1, matches_lquery)),
    ("lt_q_regex", |_, a| any(a, 0, matches_lquery)),
    ("lt_q_rregex", |_, a| any(a, 1, matches_lquery)),
    ("_ltq_regex", |_, a| any(a, 0, matches_lquery)),
    ("_ltq_rregex", |_, a| any(a, 1, matches_lquery)),
    ("_lt_q_regex", |_, a| any(a, 0, matches_lquery)),
    ("_lt_q_rregex", |_, a| any(a, 1, matches_lquery)),
    ("_ltq_extract_regex", |_, a| first(a, 0, matches_lquery)),
    ("ltxtq_exec", |_, a| any(a, 0, matches_ltxtquery)),
    ("ltxtq_rexec", |_, a| any(a, 1, matches_ltxtquery)),
    ("_ltxtq_exec", |_, a| any(a, 0, matches_ltxtquery)),
    ("_ltxtq_rexec", |_, a| any(a, 1, matches_ltxtquery)),
    ("_ltxtq_extract_exec", |_, a| first(a, 0, matches_ltxtquery)),
];
