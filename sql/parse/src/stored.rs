//! Parses SQL that the catalog stores.

use std::ops::Range;

use pontoon_base::error::SqlError;
use sqlparser::ast::{ArrayElemTypeDef, DataType, Expr};
use sqlparser::tokenizer::Token;

use crate::cursor::Parser;
use crate::expressions::type_name::type_name;
use crate::lexer::lex_beginning;

/// A string literal before `::` and a type of no other schema than pg_catalog.
pub struct CastLiteral {
    /// The place of the literal, with its quotes.
    pub bytes: Range<usize>,
    pub text: String,
    pub type_name: String,
    pub is_array: bool,
}

/// Parses a stored expression that takes the place of a client's, as a check that LIKE copies does. The
/// binder [recognizes](crate::forms::as_stored) it, and treats it as stored SQL.
pub fn stored_expression(sql: &str) -> Result<Expr, SqlError> {
    Ok(Expr::Prior(Box::new(crate::expression(sql)?)))
}

pub fn cast_literals(sql: &str) -> Vec<CastLiteral> {
    if !sql.contains("'::") {
        return Vec::new();
    }
    let tokens = lex_beginning(sql);
    let literal_at = |index: usize| {
        let ([literal, colons], rest) = tokens.get(index..)?.split_first_chunk()?;
        let (Token::SingleQuotedString(text), Token::DoubleColon) =
            (&literal.token.token, &colons.token.token)
        else {
            return None;
        };
        let (element, is_array) = match Parser::new(sql, rest).attempt(type_name)? {
            DataType::Array(ArrayElemTypeDef::SquareBracket(element, _)) => (*element, true),
            ty => (ty, false),
        };
        let DataType::Custom(name, _) = element else {
            return None;
        };
        let mut parts = name.0.iter().filter_map(|part| part.as_ident());
        let type_name = parts.next_back()?.value.clone();
        let is_built_in = parts.all(|schema| schema.value == "pg_catalog");
        is_built_in.then(|| CastLiteral {
            bytes: literal.start..literal.end,
            text: text.clone(),
            type_name,
            is_array,
        })
    };
    (0..tokens.len()).filter_map(literal_at).collect()
}
