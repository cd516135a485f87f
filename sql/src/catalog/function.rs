//! Finds user-defined functions: by name, and in the SQL that the catalog stores. That qualifies one by a
//! pseudo-schema with its OID, as in `pg_function_16400.total(x)`, so that no rename changes its meaning.

use std::ops::Range;
use std::sync::Arc;

use sqlparser::tokenizer::Token;

use super::desc::CatalogSnapshot;
use super::names::listed_schemas;
use super::temporary::TEMPORARY;
use super::type_scope::types_in;
use crate::parse::keywords::quoted;
use crate::parse::lexer::{Lexed, lex_beginning};
use crate::types::{FunctionDesc, Oid};

const FUNCTION_SCHEMA: &str = "pg_function_";

/// The name of a function in stored SQL. `written` is its name in the call, which can name a result column.
pub(crate) fn stored_name(function: Oid, written: &str) -> String {
    format!("{FUNCTION_SCHEMA}{}.{}", function.0, quoted(written))
}

fn parse_schema(schema: &str) -> Option<Oid> {
    schema.strip_prefix(FUNCTION_SCHEMA)?.parse().ok().map(Oid)
}

/// The user-defined functions in stored SQL, each with the bytes of its name.
pub(super) fn functions_in(sql: &str) -> Vec<(Oid, Range<usize>)> {
    if !sql.contains(FUNCTION_SCHEMA) {
        return Vec::new();
    }
    let reference = |tokens: &[Lexed]| {
        let [schema, period, name, next] = tokens.first_chunk()?;
        match [schema, period, next].map(|lexed| &lexed.token.token) {
            [Token::Word(word), Token::Period, Token::LParen] => {
                Some((parse_schema(&word.value)?, schema.start..name.end))
            }
            _ => None,
        }
    };
    lex_beginning(sql)
        .windows(4)
        .filter_map(reference)
        .collect()
}

impl FunctionDesc {
    /// The user-defined types and extensions without which it cannot exist.
    pub(crate) fn required_types(&self) -> impl Iterator<Item = Oid> {
        let of_defaults = self.defaults.iter().flat_map(|sql| types_in(sql));
        self.types()
            .filter_map(Oid::defining_object)
            .chain(of_defaults)
    }
}

impl CatalogSnapshot {
    /// The overloads of a name in a schema.
    pub(crate) fn functions_in(
        &self,
        schema: Oid,
        name: &str,
    ) -> impl Iterator<Item = &Arc<FunctionDesc>> {
        self.functions
            .values()
            .filter(move |own| own.schema == schema && own.name == name)
    }

    /// The functions that a name can mean. One hides those with its parameter types later in the search path.
    pub(crate) fn functions_named(
        &self,
        search_path: &[String],
        schema: Option<&str>,
        name: &str,
    ) -> Vec<&Arc<FunctionDesc>> {
        let schemas = match schema {
            _ if self.functions.is_empty() => Vec::new(),
            Some(schema) if let Some(oid) = parse_schema(schema) => {
                return Vec::from_iter(self.functions.get(&oid));
            }
            Some(schema) => Vec::from_iter(self.schema_named(schema)),
            // As in PostgreSQL, a temporary function cannot hide another.
            None => listed_schemas(self, search_path)
                .filter(|schema| *schema != TEMPORARY)
                .collect(),
        };
        let mut found: Vec<&Arc<FunctionDesc>> = Vec::new();
        for function in schemas
            .into_iter()
            .flat_map(|schema| self.functions_in(schema, name))
        {
            if found
                .iter()
                .all(|earlier| earlier.parameter_types != function.parameter_types)
            {
                found.push(function);
            }
        }
        found
    }
}
