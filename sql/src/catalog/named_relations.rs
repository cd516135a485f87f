//! Relations that the text of a stored expression names, as in `nextval('s'::regclass)`.
//!
//! They are stored with their schema, so that the expression means the same on every search path, and
//! shown without it where the search path finds them. Stored names without a schema are in `public`.

use super::names;
use crate::catalog::desc::{CatalogSnapshot, ColumnDesc, Relation, SequenceDesc};
use crate::parse::keywords::quoted;
use crate::types::Oid;

/// Splits a name as a user writes it: quoted parts keep their case, others are folded.
pub(crate) fn name_parts(text: &str) -> Vec<String> {
    let (mut parts, mut part, mut is_quoted) = (Vec::new(), String::new(), false);
    let mut chars = text.trim().chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '"' if is_quoted && chars.next_if_eq(&'"').is_some() => part.push('"'),
            '"' => is_quoted = !is_quoted,
            _ if is_quoted => part.push(c),
            '.' => parts.push(std::mem::take(&mut part)),
            _ => part.push(c.to_ascii_lowercase()),
        }
    }
    parts.push(part);
    parts
}

/// A relation's name, with its schema unless the search path finds it.
pub(crate) fn visible_name(
    catalog: &CatalogSnapshot,
    search_path: &[String],
    schema: Oid,
    name: &str,
) -> String {
    let found = names::find(catalog, search_path, None, name);
    match catalog.schemas.get(&schema) {
        Some(own) if found.is_none_or(|found| found.schema() != schema) => {
            format!("{}.{}", quoted(&own.name), quoted(name))
        }
        _ => quoted(name).into_owned(),
    }
}

/// Rewrites each relation name in the text that `search_path` resolves, using `spell`.
fn rewrite_names(
    text: &str,
    catalog: &CatalogSnapshot,
    search_path: &[String],
    mut spell: impl FnMut(&Relation) -> String,
) -> String {
    let (mut out, mut chars) = (String::with_capacity(text.len()), text.chars());
    while let Some(quote) = chars.next() {
        out.push(quote);
        if !matches!(quote, '\'' | '"') {
            continue;
        }
        let mut inside: String = chars.by_ref().take_while(|c| *c != quote).collect();
        while chars.as_str().starts_with(quote) {
            inside.extend(chars.next());
            inside.extend(chars.by_ref().take_while(|c| *c != quote));
        }
        if quote == '\'' && chars.as_str().starts_with("::regclass") {
            let mut parts = name_parts(&inside);
            let (name, schema) = (parts.pop().unwrap_or_default(), parts.pop());
            if let Some(relation) = names::find(catalog, search_path, schema.as_deref(), &name) {
                inside = spell(&relation);
            }
        }
        out.push_str(&inside.replace(quote, &format!("{quote}{quote}")));
        out.push(quote);
    }
    out
}

/// Converts text printed under `search_path` to its stored form.
pub(crate) fn to_store(text: &str, catalog: &CatalogSnapshot, search_path: &[String]) -> String {
    rewrite_names(text, catalog, search_path, |r| {
        visible_name(catalog, &[], r.schema(), r.name())
    })
}

/// A stored text as a session with this search path sees it.
pub(crate) fn for_search_path(
    text: &str,
    catalog: &CatalogSnapshot,
    search_path: &[String],
) -> String {
    rewrite_names(text, catalog, &["public".to_owned()], |r| {
        visible_name(catalog, search_path, r.schema(), r.name())
    })
}

/// The relations that a stored text names.
pub(crate) fn named_in(text: &str, catalog: &CatalogSnapshot) -> Vec<Oid> {
    let mut found = Vec::new();
    rewrite_names(text, catalog, &["public".to_owned()], |relation| {
        found.push(relation.oid());
        String::new()
    });
    found
}

/// Whether the default of a column uses a sequence.
pub(crate) fn uses_sequence(
    column: &ColumnDesc,
    sequence: &SequenceDesc,
    catalog: &CatalogSnapshot,
) -> bool {
    let names_it = |text: &String| named_in(text, catalog).contains(&sequence.oid);
    column.sequence == Some(sequence.oid) || column.default.as_ref().is_some_and(names_it)
}

/// Updates stored text for a sequence that is about to get the name and schema of `moved`.
pub(crate) fn after_sequence_move(
    text: &str,
    moved: &SequenceDesc,
    catalog: &CatalogSnapshot,
) -> String {
    rewrite_names(text, catalog, &["public".to_owned()], |r| {
        match r.oid() == moved.oid {
            true => format!("{}.{}", quoted(&moved.schema_name), quoted(&moved.name)),
            false => visible_name(catalog, &[], r.schema(), r.name()),
        }
    })
}
