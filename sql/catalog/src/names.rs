//! Resolves relation names along the search path as PostgreSQL does, and generates default names for
//! constraints, indexes and sequences.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_parse::statement::Name;
use pontoon_types::Oid;
use sqlparser::ast::{Ident, ObjectName};

use crate::desc::{CatalogSnapshot, ColumnDesc, Relation, TableDesc};
use crate::relations::temporary::TEMPORARY;

/// Longest identifier in bytes.
pub const NAME_BYTES_MAX: usize = 63;

/// The parts of a name.
pub fn parts(name: &ObjectName) -> Vec<String> {
    name.0
        .iter()
        .map(|p| {
            p.as_ident()
                .map_or_else(|| p.to_string(), |i| i.value.clone())
        })
        .collect()
}

/// Position of a name in the statement, for errors: in characters from 1, or 0 if unknown.
pub fn position(name: &ObjectName) -> usize {
    name.0
        .first()
        .and_then(|p| p.as_ident())
        .map_or(0, ident_position)
}

/// Position of an identifier in the statement, in characters from 1.
pub fn ident_position(ident: &Ident) -> usize {
    pontoon_parse::lexer::char_position(ident.span.start)
}

/// Schema (if written) and name.
pub fn split(
    catalog: &CatalogSnapshot,
    name: &ObjectName,
) -> Result<(Option<String>, String), SqlError> {
    let mut parts = parts(name);
    let (Some(last), rest) = (parts.pop(), &parts) else {
        return Err(SqlError::new(
            SqlState::SYNTAX_ERROR,
            "improper relation name",
        ));
    };
    match rest.as_slice() {
        [] => Ok((None, last)),
        [schema] => Ok((Some(schema.clone()), last)),
        [database, schema] => {
            catalog.check_own_database([database, schema, &last])?;
            Ok((Some(schema.clone()), last))
        }
        _ => Err(SqlError::new(
            SqlState::SYNTAX_ERROR,
            format!(
                "improper relation name (too many dotted names): {}",
                parts.join(".")
            ),
        )),
    }
}

/// The schemas in which a name is looked for: the temporary one first, unless the search path lists it.
pub fn path_schemas<'a>(
    catalog: &'a CatalogSnapshot,
    search_path: &'a [String],
) -> impl Iterator<Item = Oid> + 'a {
    let first = catalog
        .searches_temporary_first(search_path)
        .then_some(TEMPORARY);
    first
        .into_iter()
        .chain(listed_schemas(catalog, search_path))
}

/// The schemas of a search path that exist.
pub fn listed_schemas<'a>(
    catalog: &'a CatalogSnapshot,
    search_path: &'a [String],
) -> impl Iterator<Item = Oid> + 'a {
    search_path
        .iter()
        .filter_map(|name| catalog.schema_named(name))
}

/// The relation of that name; `None` if it (or its schema) does not exist.
pub fn find(
    catalog: &CatalogSnapshot,
    search_path: &[String],
    schema: Option<&str>,
    name: &str,
) -> Option<Relation> {
    let oid = match schema {
        Some(schema) => catalog.relation_in(catalog.schema_named(schema)?, name)?,
        None => path_schemas(catalog, search_path).find_map(|s| catalog.relation_in(s, name))?,
    };
    catalog.relation(oid)
}

/// The error for a missing relation (`42P01`) or schema (`3F000`). `what` is the kind, such as "table".
pub fn missing(
    catalog: &CatalogSnapshot,
    what: &str,
    schema: Option<&str>,
    name: &str,
) -> SqlError {
    let shown = match schema {
        Some(schema) if catalog.schema_named(schema).is_none() => {
            return SqlError::new(
                SqlState::INVALID_SCHEMA_NAME,
                format!("schema \"{schema}\" does not exist"),
            );
        }
        Some(schema) => format!("{schema}.{name}"),
        None => name.to_owned(),
    };
    SqlError::new(
        SqlState::UNDEFINED_TABLE,
        format!("{what} \"{shown}\" does not exist"),
    )
}

/// The table of that name.
pub fn table(
    catalog: &CatalogSnapshot,
    search_path: &[String],
    name: &Name,
) -> Result<std::sync::Arc<TableDesc>, SqlError> {
    let (schema, relation) = split(catalog, name)?;
    match find(catalog, search_path, schema.as_deref(), &relation) {
        Some(Relation::Table(table)) => Ok(table),
        Some(other) => Err(SqlError::new(
            SqlState::WRONG_OBJECT_TYPE,
            format!("\"{}\" is not a table", other.name()),
        )),
        None => Err(missing(catalog, "relation", schema.as_deref(), &relation).at(position(name))),
    }
}

/// `<table>_<column>_<label>`, as in `t_a_key`, cut to [`NAME_BYTES_MAX`] like PostgreSQL's makeObjectName.
pub(crate) fn object_name(table: &str, column: Option<&str>, label: &str) -> String {
    let clip = |s: &str, n: usize| {
        let mut end = n.min(s.len());
        while !s.is_char_boundary(end) {
            end -= 1;
        }
        s.get(..end).unwrap_or_default().to_owned()
    };
    let overhead = 1 + label.len() + usize::from(column.is_some());
    let room = NAME_BYTES_MAX.saturating_sub(overhead);
    let (mut a, mut b) = (table.len(), column.map_or(0, str::len));
    while a + b > room {
        if a > b { a -= 1 } else { b -= 1 }
    }
    match column {
        Some(column) => format!("{}_{}_{label}", clip(table, a), clip(column, b)),
        None => format!("{}_{label}", clip(table, a)),
    }
}

/// The first of `t_c_label`, `t_c_label1`, ... that is not taken.
pub fn choose(
    table: &str,
    column: Option<&str>,
    label: &str,
    taken: impl Fn(&str) -> bool,
) -> String {
    let mut name = object_name(table, column, label);
    let mut pass = 0_u32;
    while taken(&name) {
        pass += 1;
        name = object_name(table, column, &format!("{label}{pass}"));
    }
    name
}

/// Column names joined for the name of an index, as PostgreSQL joins them.
pub fn index_columns(columns: &[&str]) -> String {
    let mut out = String::new();
    for column in columns {
        if !out.is_empty() {
            out.push('_');
        }
        out.push_str(column);
        if out.len() >= NAME_BYTES_MAX {
            break;
        }
    }
    out
}

/// All names of constraints of a table.
pub fn constraint_names(table: &TableDesc) -> Vec<&str> {
    table.constraints().map(|(_, name, _)| name).collect()
}

/// The name of the constraint NOT NULL of a column, which a session sees as PostgreSQL 18. A child has its parent's.
pub fn not_null_name(catalog: &CatalogSnapshot, table: &TableDesc, column: &ColumnDesc) -> String {
    let (mut table, mut column) = (table, column);
    while column.tuning.not_null_name.is_none()
        && let Some(source) = catalog.parents_of(table).find_map(|parent| {
            let mut columns = parent.live_columns().map(|(_, own)| own);
            Some((
                parent,
                columns.find(|own| own.name == column.name && own.not_null)?,
            ))
        })
    {
        (table, column) = (source.0, source.1);
    }
    let taken = constraint_names(table);
    let chosen = || {
        choose(&table.name, Some(&column.name), "not_null", |name| {
            taken.contains(&name)
        })
    };
    // A session of PostgreSQL 15 may have repeated a name.
    let earlier = table
        .columns
        .iter()
        .take_while(|own| own.attnum != column.attnum);
    let earlier = Vec::from_iter(earlier.filter_map(|own| own.tuning.not_null_name.as_deref()));
    let stored = column.tuning.not_null_name.as_deref();
    let stored = stored.filter(|name| !taken.contains(name) && !earlier.contains(name));
    stored.map_or_else(chosen, str::to_owned)
}

/// A schema-qualified name, always quoted, for internal statements.
pub fn quote_qualified(schema: &str, name: &str) -> String {
    format!("{}.{}", always_quoted(schema), always_quoted(name))
}

/// An identifier, always quoted, for internal statements.
pub fn always_quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_numbered_and_shortened() {
        assert_eq!(choose("t", Some("a"), "key", |_| false), "t_a_key");
        assert_eq!(
            choose("t", Some("a"), "key", |n| n == "t_a_key"),
            "t_a_key1"
        );
        assert_eq!(choose("t", None, "pkey", |n| n == "t_pkey"), "t_pkey1");
        let long = "x".repeat(63);
        let name = object_name(&long, Some("column"), "seq");
        assert_eq!(name.len(), 63);
        assert!(name.ends_with("_column_seq"), "{name}");
    }
}
