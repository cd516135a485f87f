//! The extension unaccent: removes diacritics by PostgreSQL's default rules.

use std::collections::HashMap;
use std::sync::LazyLock;

use pontoon_base::error::SqlError;
use pontoon_base::interrupt::interruptible_chars;
use pontoon_types::Datum;
use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::extension::list::UNACCENT_DICTIONARY;
use pontoon_types::load::rows;
use pontoon_types::registry::EvalContext;

static REPLACEMENTS: LazyLock<HashMap<char, &str>> = LazyLock::new(|| {
    let rules = rows(include_str!("rows/unaccent.tsv"));
    rules
        .filter_map(|[from, to]| Some((from.chars().next()?, to)))
        .collect()
});

fn unaccent(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    if a.len() > 1 && a.oid(0)? != UNACCENT_DICTIONARY {
        return Err(SqlError::unsupported("unaccent with another dictionary"));
    }
    without_accents(a.text(a.len().saturating_sub(1))?).map(Datum::text)
}

pub(crate) fn without_accents(text: &str) -> Result<String, SqlError> {
    let mut plain = String::with_capacity(text.len());
    for c in interruptible_chars(text) {
        match (!c.is_ascii()).then(|| REPLACEMENTS.get(&c)).flatten() {
            Some(replacement) => plain.push_str(replacement),
            None => plain.push(c),
        }
    }
    Ok(plain)
}

pub(super) const SCALARS: &[Scalar] = &[("unaccent", unaccent)];
