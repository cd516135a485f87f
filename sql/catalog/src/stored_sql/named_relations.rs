//! Relations that the text of a stored expression names, as in `nextval('s'::regclass)`.
//!
//! They are stored as OIDs. Earlier releases store the name, in which the schema `public` may be omitted.

use pontoon_base::keywords::quoted;
use pontoon_types::Oid;

use super::constants::aliases_in;
use crate::desc::{CatalogSnapshot, ColumnDesc, SequenceDesc};
use crate::names;

/// Splits a name as a user writes it: quoted parts keep their case, others are folded.
pub fn name_parts(text: &str) -> Vec<String> {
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
pub fn visible_name(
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

/// The relations that a stored text names.
pub fn named_in(text: &str, catalog: &CatalogSnapshot) -> Vec<Oid> {
    let by_name = |text: &str| {
        let mut parts = name_parts(text);
        let (name, schema) = (parts.pop()?, parts.pop());
        catalog.relation_in(
            catalog.schema_named(schema.as_deref().unwrap_or("public"))?,
            &name,
        )
    };
    let constants = aliases_in(text).filter(|(_, ty)| *ty == Oid::REGCLASS);
    let oids =
        constants.filter_map(|(text, _)| text.parse().ok().map(Oid).or_else(|| by_name(&text)));
    oids.filter(|oid| catalog.relation(*oid).is_some())
        .collect()
}

/// Whether the default of a column uses a sequence.
pub fn uses_sequence(
    column: &ColumnDesc,
    sequence: &SequenceDesc,
    catalog: &CatalogSnapshot,
) -> bool {
    let names_it = |text: &String| named_in(text, catalog).contains(&sequence.oid);
    column.sequence == Some(sequence.oid) || column.default.as_ref().is_some_and(names_it)
}
