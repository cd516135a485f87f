//! The extension unaccent: removes diacritics by PostgreSQL's default rules.

use std::collections::HashMap;
use std::sync::LazyLock;

use crate::error::SqlError;
use crate::interrupt::interruptible_chars;
use crate::types::body::{Args, DatumResult, Scalar};
use crate::types::load::rows;
use crate::types::registry::EvalContext;
use crate::types::{Datum, Oid};

/// The extension's dictionary `unaccent`, which the function takes as an optional first argument.
pub(crate) const DICTIONARY: Oid = Oid(0x3004_0001);

static REPLACEMENTS: LazyLock<HashMap<char, &str>> = LazyLock::new(|| {
    let rules = rows(include_str!("rows/unaccent.tsv"));
    rules
        .filter_map(|[from, to]| Some((from.chars().next()?, to)))
        .collect()
});

fn unaccent(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    if a.len() > 1 && a.oid(0)? != DICTIONARY {
        return Err(SqlError::unsupported("unaccent with another dictionary"));
    }
    let text = a.text(a.len().saturating_sub(1))?;
    let mut plain = String::with_capacity(text.len());
    for c in interruptible_chars(text) {
        match (!c.is_ascii()).then(|| REPLACEMENTS.get(&c)).flatten() {
            Some(replacement) => plain.push_str(replacement),
            None => plain.push(c),
        }
    }
    Ok(Datum::text(plain))
}

pub(super) const SCALARS: &[Scalar] = &[("unaccent", unaccent)];
