//! The syntax of CREATE INDEX, REINDEX and exclusion constraints.

use sqlparser::ast::Expr;
use sqlparser::tokenizer::Token;

use super::constraint::{eat_nulls_not_distinct, include};
use super::storage::index_options;
use super::table::refuse;
use crate::cursor::{Parse, Parser};
use crate::expressions::expr::{any_operator, expr, operator_name};
use crate::expressions::primary::primary;
use crate::queries::query::nulls_first;
use crate::statement::{CreateIndex, IndexDefinition, IndexElement, Name, SchemaChange, Statement};

/// REINDEX.
#[derive(Debug, Clone)]
pub struct Reindex {
    pub scope: ReindexScope,
    pub name: Name,
    pub is_verbose: bool,
    pub concurrently: bool,
}

/// The kind of object whose indexes REINDEX builds.
#[derive(Debug, Clone, Copy)]
pub enum ReindexScope {
    Index,
    Table,
    Schema,
    Database,
    System,
}

/// Parses the rest of CREATE INDEX.
pub(crate) fn create(p: &mut Parser<'_>, unique: bool) -> Parse<Statement> {
    let concurrently = p.eat(&["concurrently"]);
    let if_not_exists = p.eat(&["if", "not", "exists"]);
    let name = (!p.at(&["on"])).then(|| p.column_id()).transpose()?;
    p.expect_words(&["on"])?;
    let (table, only) = super::inheritance::table_name(p)?;
    let mut definition = definition(p, index_element)?;
    definition.unique = unique;
    definition.filter = p.eat(&["where"]).then(|| expr(p)).transpose()?;
    let create = CreateIndex {
        concurrently,
        if_not_exists,
        name,
        table,
        only,
        definition,
    };
    Ok(Statement::Ddl(SchemaChange::CreateIndex(Box::new(create))))
}

/// Parses the rest of EXCLUDE.
pub(crate) fn exclusion(p: &mut Parser<'_>) -> Parse<IndexDefinition> {
    let mut operators = Vec::new();
    let mut definition = definition(p, |p| {
        let key = index_element(p)?;
        p.expect_words(&["with"])?;
        operators.push(if p.at(&["operator"]) {
            operator_name(p)?
        } else {
            any_operator(p)?
        });
        Ok(key)
    })?;
    definition.exclusion = operators;
    definition.filter = p.eat(&["where"]).then(|| p.parens(expr)).transpose()?;
    Ok(definition)
}

/// Parses from USING to before WHERE.
fn definition(
    p: &mut Parser<'_>,
    mut key: impl FnMut(&mut Parser<'_>) -> Parse<IndexElement>,
) -> Parse<IndexDefinition> {
    let method = p.eat(&["using"]).then(|| p.column_id()).transpose()?;
    let definition = IndexDefinition {
        method: method.map(|name| name.value),
        columns: p.parens(|p| p.commas(|p| key(p)))?,
        include: include(p)?,
        nulls_not_distinct: eat_nulls_not_distinct(p),
        options: index_options(p)?,
        unique: false,
        exclusion: Vec::new(),
        temporal: None,
        filter: None,
    };
    if p.eat(&["tablespace"]) {
        super::storage::tablespace(p)?;
    }
    Ok(definition)
}

/// Parses a key of an index or a partition key, without an ordering.
pub(crate) fn index_key(p: &mut Parser<'_>) -> Parse<IndexElement> {
    let e = match p.peek().token {
        Token::LParen => p.parens(expr)?,
        // A function call, perhaps qualified or with special syntax.
        _ if matches!(p.ahead(1), Token::LParen | Token::Period) => primary(p)?,
        _ => Expr::Identifier(p.column_id()?),
    };
    let e = if p.eat(&["collate"]) {
        Expr::Collate {
            expr: Box::new(e),
            collation: p.qualified()?,
        }
    } else {
        e
    };
    let class = match p.word() {
        Some("asc" | "desc" | "nulls" | "with") | None => None,
        Some(_) => Some(p.qualified()?),
    };
    let has_options = class.is_some() && matches!(p.peek().token, Token::LParen);
    let class_options = has_options.then(|| super::storage::parenthesized(p));
    Ok(IndexElement {
        expr: e,
        class,
        class_options: class_options.transpose()?.unwrap_or_default(),
        descending: false,
        nulls_first: None,
    })
}

fn index_element(p: &mut Parser<'_>) -> Parse<IndexElement> {
    let key = index_key(p)?;
    Ok(IndexElement {
        descending: !p.eat(&["asc"]) && p.eat(&["desc"]),
        nulls_first: nulls_first(p),
        ..key
    })
}

pub(crate) fn reindex(p: &mut Parser<'_>) -> Parse<Statement> {
    p.expect_words(&["reindex"])?;
    let (mut is_verbose, mut concurrently) = (false, false);
    let mut option = |p: &mut Parser<'_>| {
        let flag = match p.word() {
            Some("verbose") => &mut is_verbose,
            Some("concurrently") => &mut concurrently,
            Some("tablespace") => return refuse(p, "TABLESPACE"),
            _ => return p.unexpected(),
        };
        p.advance();
        *flag = p.eat(&["true"]) || p.eat(&["on"]) || !(p.eat(&["false"]) || p.eat(&["off"]));
        Ok(())
    };
    if matches!(p.peek().token, Token::LParen) {
        p.parens(|p| p.commas(&mut option))?;
    }
    let scope = match p.word() {
        Some("index") => ReindexScope::Index,
        Some("table") => ReindexScope::Table,
        Some("schema") => ReindexScope::Schema,
        Some("database") => ReindexScope::Database,
        Some("system") => ReindexScope::System,
        _ => return p.unexpected(),
    };
    p.advance();
    concurrently |= p.eat(&["concurrently"]);
    Ok(Statement::Ddl(SchemaChange::Reindex(Reindex {
        scope,
        name: p.qualified()?,
        is_verbose,
        concurrently,
    })))
}
