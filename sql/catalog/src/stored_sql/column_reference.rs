//! How a stored expression refers to a column, and to an attribute of a composite type: by the OID of the
//! relation and the attnum. As typed, and as stored:
//!
//! ```text
//! price         pg_column_16400."2"
//! (home).city   (pg_column_16400."3").pg_field_16390_1
//! ```
//!
//! An expression that is copied to another table, as to a partition, means the columns of the same names there,
//! until the end of the statement gives it that table's references.

use std::ops::Range;

use pontoon_base::keywords::quoted;
use pontoon_parse::lexer::{Lexed, lex_beginning};
use pontoon_types::Oid;
use sqlparser::tokenizer::Token;

use crate::desc::CatalogSnapshot;

const COLUMN_PREFIX: &str = "pg_column_";
const FIELD_PREFIX: &str = "pg_field_";

/// A column of a table, view or composite type: its relation and attnum.
pub type ColumnKey = (Oid, i16);

pub fn column_reference((Oid(table), attnum): ColumnKey) -> String {
    format!("{COLUMN_PREFIX}{table}.\"{attnum}\"")
}

pub fn field_reference((Oid(relation), attnum): ColumnKey) -> String {
    format!("{FIELD_PREFIX}{relation}_{attnum}")
}

/// Reads the two identifiers of a [`column_reference`].
pub fn parse_column(qualifier: &str, number: &str) -> Option<ColumnKey> {
    let table = qualifier.strip_prefix(COLUMN_PREFIX)?;
    Some((Oid(table.parse().ok()?), number.parse().ok()?))
}

/// Reads a [`field_reference`].
pub fn parse_field(name: &str) -> Option<ColumnKey> {
    let (relation, attnum) = name.strip_prefix(FIELD_PREFIX)?.split_once('_')?;
    Some((Oid(relation.parse().ok()?), attnum.parse().ok()?))
}

/// The columns and attributes in a stored expression, each with the bytes of its reference.
pub fn columns_in(sql: &str) -> Vec<(ColumnKey, Range<usize>)> {
    if !sql.contains(COLUMN_PREFIX) && !sql.contains(FIELD_PREFIX) {
        return Vec::new();
    }
    let reference = |tokens: &[Lexed]| {
        let [first, period, last] = tokens.first_chunk()?;
        match [first, period, last].map(|lexed| &lexed.token.token) {
            [Token::Word(qualifier), Token::Period, Token::Word(number)]
                if let Some(key) = parse_column(&qualifier.value, &number.value) =>
            {
                Some((key, first.start..last.end))
            }
            [_, Token::Period, Token::Word(name)] => {
                Some((parse_field(&name.value)?, last.start..last.end))
            }
            _ => None,
        }
    };
    Vec::from_iter(lex_beginning(sql).windows(3).filter_map(reference))
}

/// A stored expression with the names of its columns and attributes.
pub fn with_column_names<'c>(sql: &str, name_of: impl Fn(ColumnKey) -> Option<&'c str>) -> String {
    let mut named = sql.to_owned();
    for (key, bytes) in columns_in(sql).into_iter().rev() {
        if let Some(name) = name_of(key) {
            named.replace_range(bytes, &quoted(name));
        }
    }
    named
}

impl CatalogSnapshot {
    /// The current name of a column; `None` if it is dropped.
    pub fn column_name(&self, (relation, attnum): ColumnKey) -> Option<&str> {
        let mut columns = self.typed_relation(relation)?.live_columns();
        columns.find_map(|(_, column)| (column.attnum == attnum).then_some(&*column.name))
    }
}
