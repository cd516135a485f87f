//! Finds user-defined functions: by name, and in the SQL that the catalog stores. That qualifies one by a
//! pseudo-schema with its OID, as in `pg_function_16400.total(x)`, so that no rename changes its meaning.

use std::ops::Range;
use std::sync::Arc;

use pontoon_base::keywords::quoted;
use pontoon_parse::lexer::{Lexed, lex_beginning};
use pontoon_types::registry::{Function, registry};
use pontoon_types::{FunctionDesc, Oid, RangeType, UserTypes};
use sqlparser::tokenizer::Token;

use crate::desc::CatalogSnapshot;
use crate::names::listed_schemas;
use crate::relations::temporary::TEMPORARY;

const FUNCTION_SCHEMA: &str = "pg_function_";

/// The name of a function in stored SQL. `written` is its name in the call, which can name a result column.
pub fn stored_name(function: Oid, written: &str) -> String {
    format!("{FUNCTION_SCHEMA}{}.{}", function.0, quoted(written))
}

/// The qualifier of a function or an operator in stored SQL.
pub fn stored_schema(function: Oid) -> String {
    format!("{FUNCTION_SCHEMA}{}", function.0)
}

fn parse_schema(schema: &str) -> Option<Oid> {
    schema.strip_prefix(FUNCTION_SCHEMA)?.parse().ok().map(Oid)
}

/// The user-defined functions and operators in stored SQL, each with the bytes of its name or of `OPERATOR(...)`.
pub fn functions_in(sql: &str) -> Vec<(Oid, Range<usize>)> {
    if !sql.contains(FUNCTION_SCHEMA) {
        return Vec::new();
    }
    let tokens = lex_beginning(sql);
    let reference = |at: usize| {
        let [schema, period, name, next]: &[Lexed; 4] = tokens.get(at..)?.first_chunk()?;
        let (Token::Word(word), Token::Period) = (&schema.token.token, &period.token.token) else {
            return None;
        };
        let bytes = match (&name.token.token, &next.token.token) {
            (Token::Word(_), Token::LParen) => schema.start..name.end,
            (Token::Word(_), _) => return None,
            _ => tokens.get(at.checked_sub(2)?)?.start..next.end,
        };
        Some((parse_schema(&word.value)?, bytes))
    };
    (0..tokens.len()).filter_map(reference).collect()
}

/// Whether a user-defined function can take a printed call from a built-in one. Such a call has casts to the
/// parameter types, so only a polymorphic parameter leaves a better match.
fn can_capture(own: &FunctionDesc, built_in: &Function) -> bool {
    let fits = |(ty, declared): (&Oid, &Oid)| match *declared {
        Oid::ANY | Oid::ANYELEMENT | Oid::ANYNONARRAY | Oid::ANYCOMPATIBLE => true,
        Oid::ANYARRAY | Oid::ANYCOMPATIBLEARRAY => registry().element_of(*ty).is_some(),
        Oid::ANYRANGE | Oid::ANYMULTIRANGE => RangeType::of(*ty).is_some(),
        Oid::ANYENUM | Oid::RECORD => ty.underlying_user_type().is_some(),
        _ => ty == declared,
    };
    let declared = built_in.args.iter().chain(built_in.variadic.iter().cycle());
    (built_in.variadic.is_some() || own.parameter_types.len() == built_in.args.len())
        && built_in.args != own.parameter_types
        && own.parameter_types.iter().zip(declared).all(fits)
}

/// Stored SQL with `pg_catalog` before each built-in function whose call one on the search path could take.
pub(crate) fn with_qualified_calls(sql: &str, scope: &dyn UserTypes) -> String {
    let (mut out, tokens) = (sql.to_owned(), lex_beginning(sql));
    let token = |at: usize| tokens.get(at).map(|lexed| &lexed.token.token);
    for (at, lexed) in tokens.iter().enumerate().rev() {
        let (Token::Word(name), Some(Token::LParen)) = (&lexed.token.token, token(at + 1)) else {
            continue;
        };
        // The name of an alias or of a WITH query can have a list too.
        let is_call = match at.checked_sub(1).and_then(token) {
            Some(Token::Period | Token::RParen) => false,
            Some(Token::Word(word)) if word.quote_style.is_some() => false,
            Some(Token::Word(word)) => {
                !matches!(&*word.value, "as" | "with") && quoted(&word.value) != word.value
            }
            _ => true,
        };
        let built_in = registry().functions_named(&name.value);
        let is_captured =
            |own: &&FunctionDesc| built_in.iter().any(|other| can_capture(own, other));
        if is_call
            && !built_in.is_empty()
            && scope
                .user_functions_named(None, &name.value)
                .iter()
                .any(is_captured)
        {
            out.insert_str(lexed.start, "pg_catalog.");
        }
    }
    out
}

impl CatalogSnapshot {
    pub(crate) fn add_function(&mut self, new: Arc<FunctionDesc>) {
        if !new.is_routine() {
            self.non_routines.insert(new.oid, Arc::clone(&new));
        }
        self.functions.insert(new.oid, new);
    }

    pub(crate) fn remove_function(&mut self, oid: Oid) {
        self.non_routines.remove(&oid);
        self.functions.remove(&oid);
    }

    /// The overloads of a name in a schema.
    pub fn functions_in(
        &self,
        schema: Oid,
        name: &str,
    ) -> impl Iterator<Item = &Arc<FunctionDesc>> {
        self.functions
            .values()
            .filter(move |own| own.schema == schema && own.name == name)
    }

    /// The functions that a name can mean. One hides those with its parameter types later in the search path.
    pub fn functions_named(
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
