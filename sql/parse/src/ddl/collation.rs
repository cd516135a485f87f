//! The syntax of CREATE COLLATION and ALTER COLLATION.

use sqlparser::tokenizer::Token;

use super::user_type::{AlterType, common_action};
use crate::cursor::{Parse, Parser};
use crate::statement::{Name, SchemaChange, Statement};

/// CREATE COLLATION.
#[derive(Debug, Clone)]
pub struct CreateCollation {
    pub name: Name,
    pub if_not_exists: bool,
    /// The collation after FROM.
    pub copied: Option<Name>,
    /// The name and value of each attribute.
    pub attributes: Vec<(String, String)>,
}

fn attribute(p: &mut Parser<'_>) -> Parse<(String, String)> {
    let name = p.label()?.value;
    if !p.eat_token(&Token::Eq) {
        return Ok((name, "true".to_owned()));
    }
    let value = match p.eat_number() {
        Some(number) => number,
        None => p.string().or_else(|_| p.label().map(|word| word.value))?,
    };
    Ok((name, value))
}

/// The rest of CREATE COLLATION.
pub(crate) fn create(p: &mut Parser<'_>) -> Parse<Statement> {
    let (if_not_exists, name) = (p.eat(&["if", "not", "exists"]), p.qualified()?);
    let (copied, attributes) = match p.eat(&["from"]) {
        true => (Some(p.qualified()?), Vec::new()),
        false => (None, p.parens(|p| p.commas(attribute))?),
    };
    let create = CreateCollation {
        name,
        if_not_exists,
        copied,
        attributes,
    };
    Ok(Statement::Ddl(SchemaChange::CreateCollation(Box::new(
        create,
    ))))
}

/// The rest of ALTER COLLATION. The action is `None` for REFRESH VERSION.
pub(crate) fn alter(p: &mut Parser<'_>) -> Parse<Statement> {
    let (name, action): (Name, Option<AlterType>) = (p.qualified()?, common_action(p)?);
    if action.is_none() {
        p.expect_words(&["refresh", "version"])?;
    }
    Ok(Statement::Ddl(SchemaChange::AlterCollation(name, action)))
}
