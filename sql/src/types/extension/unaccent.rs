//! The extension unaccent: removes diacritics by PostgreSQL's default rules.

use std::collections::HashMap;
use std::sync::LazyLock;

use crate::interrupt::interruptible_chars;
use crate::types::Datum;
use crate::types::body::{Args, DatumResult, Scalar};
use crate::types::load::rows;
use crate::types::registry::EvalContext;

static REPLACEMENTS: LazyLock<HashMap<char, &str>> = LazyLock::new(|| {
    let rules = rows(include_str!("rows/unaccent.tsv"));
    rules
        .filter_map(|[from, to]| Some((from.chars().next()?, to)))
        .collect()
});

fn unaccent(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let mut plain = String::with_capacity(a.text(0)?.len());
    for c in interruptible_chars(a.text(0)?) {
        match (!c.is_ascii()).then(|| REPLACEMENTS.get(&c)).flatten() {
            Some(replacement) => plain.push_str(replacement),
            None => plain.push(c),
        }
    }
    Ok(Datum::text(plain))
}

pub(super) const SCALARS: &[Scalar] = &[("unaccent", unaccent)];
