//! The two updates of system catalogs that are accepted. Any other is refused when it is bound.

use sqlparser::tokenizer::Token;

use crate::cursor::{Parse, Parser};
use crate::expressions::expr::expr;
use crate::statement::{SchemaChange, Statement};

/// What an update sets.
#[derive(Debug, Clone)]
pub enum CatalogValue {
    /// `pg_constraint.convalidated = false`, after which Rails has the foreign keys of its fixtures validated.
    NotValidated,
    /// `pg_class.reltuples`, with the text of its expression.
    EstimatedRows(String),
}

#[derive(Debug, Clone)]
pub struct CatalogUpdate {
    pub is_qualified: bool,
    pub value: CatalogValue,
    /// The text of WHERE.
    pub condition: String,
}

impl CatalogUpdate {
    /// The catalog that it updates.
    pub fn table(&self) -> &'static str {
        match self.value {
            CatalogValue::NotValidated => "pg_constraint",
            CatalogValue::EstimatedRows(_) => "pg_class",
        }
    }
}

fn expression_text(p: &mut Parser<'_>) -> Parse<String> {
    let start = p.index();
    p.subtree(expr)?;
    Ok(p.text_since(start))
}

/// Fails for any other UPDATE.
pub(crate) fn catalog_update(p: &mut Parser<'_>) -> Parse<Statement> {
    p.expect_words(&["update"])?;
    let is_qualified = p.eat(&["pg_catalog"]);
    if is_qualified && !p.eat_token(&Token::Period) {
        return p.unexpected();
    }
    let value = if p.eat(&["pg_constraint", "set", "convalidated"]) && p.eat_token(&Token::Eq) {
        p.expect_words(&["false"])?;
        CatalogValue::NotValidated
    } else if p.eat(&["pg_class", "set", "reltuples"]) && p.eat_token(&Token::Eq) {
        CatalogValue::EstimatedRows(expression_text(p)?)
    } else {
        return p.unexpected();
    };
    p.expect_words(&["where"])?;
    let condition = expression_text(p)?;
    match p.finished() {
        true => Ok(Statement::Ddl(SchemaChange::UpdateCatalog(Box::new(
            CatalogUpdate {
                is_qualified,
                value,
                condition,
            },
        )))),
        false => p.unexpected(),
    }
}
