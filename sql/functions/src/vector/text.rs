//! Kernels of texts.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, BooleanArray, Int32Array};
use memchr::memmem::Finder;
use pontoon_types::Oid;
use pontoon_types::arrow::datum_at;
use pontoon_types::body::Vector;
use pontoon_types::column_builder::TextBuilder;
use pontoon_types::registry::EvalContext;

use super::operands::{Column, constant_text, strings};
use crate::text::basic::{slice, substr_bounds};

/// A LIKE pattern whose only wildcard is `%`.
struct LiteralPattern<'a> {
    prefix: &'a [u8],
    /// The parts between two `%`.
    middle: Vec<Finder<'a>>,
    /// `None` without a `%`.
    suffix: Option<&'a [u8]>,
}

impl<'a> LiteralPattern<'a> {
    fn new(pattern: &'a str) -> Option<Self> {
        let mut parts = pattern.split('%').map(str::as_bytes);
        let (prefix, suffix) = (parts.next()?, parts.next_back());
        (!pattern.contains(['_', '\\'])).then(|| Self {
            prefix,
            suffix,
            middle: parts.map(Finder::new).collect(),
        })
    }

    fn matches(&self, text: &[u8]) -> bool {
        let Some(suffix) = self.suffix else {
            return text == self.prefix;
        };
        // The tests for an empty part save a call of `memcmp`.
        let rest = if self.prefix.is_empty() {
            Some(text)
        } else {
            text.strip_prefix(self.prefix)
        };
        let rest = if suffix.is_empty() {
            rest
        } else {
            rest.and_then(|rest| rest.strip_suffix(suffix))
        };
        let after = |rest: &'_ [u8], start: usize, part: &Finder<'_>| {
            Some(start + part.find(rest.get(start..)?)? + part.needle().len())
        };
        rest.is_some_and(|rest| {
            self.middle
                .iter()
                .try_fold(0, |start, part| after(rest, start, part))
                .is_some()
        })
    }
}

fn like<const IS_NEGATED: bool>(_: &dyn EvalContext, c: &[ArrayRef], _: usize) -> Column {
    let Some(pattern) = constant_text(c, 1).and_then(LiteralPattern::new) else {
        return Ok(None);
    };
    let truths = BooleanArray::from_unary(strings(c, 0)?, |text| {
        pattern.matches(text.as_bytes()) != IS_NEGATED
    });
    Ok(Some(Arc::new(truths)))
}

fn substr(_: &dyn EvalContext, c: &[ArrayRef], _: usize) -> Column {
    if c.iter().skip(1).any(|bound| bound.len() != 1) {
        return Ok(None);
    }
    // Bounds that are NULL or invalid matter only for rows with a text.
    let Ok((from, to)) = substr_bounds(&Vec::from_iter(
        c.iter().map(|arg| datum_at(arg, 0, Oid::INT4)),
    )) else {
        return Ok(None);
    };
    let texts = strings(c, 0)?;
    let mut out = TextBuilder::new(texts.len());
    for text in texts {
        out.push(text.map(|text| slice(text, from, to)))?;
    }
    out.finish().map(Some)
}

fn length(_: &dyn EvalContext, c: &[ArrayRef], _: usize) -> Column {
    let out: Int32Array = strings(c, 0)?
        .iter()
        .map(|v| {
            v.map(|t| if t.is_ascii() { t.len() } else { t.chars().count() } as i32)
        })
        .collect();
    Ok(Some(Arc::new(out)))
}
fn lower(_: &dyn EvalContext, c: &[ArrayRef], _: usize) -> Column {
    let texts = strings(c, 0)?;
    let mut out = TextBuilder::new(texts.len());
    for text in texts {
        out.push(text.map(pontoon_types::case::lower).as_deref())?;
    }
    out.finish().map(Some)
}
fn concat(_: &dyn EvalContext, c: &[ArrayRef], rows: usize) -> Column {
    let (a, b) = (strings(c, 0)?, strings(c, 1)?);
    let at = |len: usize, row: usize| if len == 1 { 0 } else { row };
    let mut out = TextBuilder::new(rows);
    let mut text = String::new();
    for row in 0..rows {
        let (i, j) = (at(a.len(), row), at(b.len(), row));
        if a.is_null(i) || b.is_null(j) {
            out.push(None)?;
        } else {
            text.clear();
            text.push_str(a.value(i));
            text.push_str(b.value(j));
            out.push(Some(&text))?;
        }
    }
    out.finish().map(Some)
}

pub(super) const VECTORS: &[Vector] = &[
    ("textlen", length),
    ("lower", lower),
    ("textcat", concat),
    ("text_substr", substr),
    ("text_substr_no_len", substr),
    ("textlike", like::<false>),
    ("textnlike", like::<true>),
];
