//! Parses WITH clauses. Only the clause of a top-level statement may contain a write.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use sqlparser::ast::helpers::attached_token::AttachedToken;
use sqlparser::ast::{Cte, CteAsMaterialized, Expr, TableAlias, TableAliasColumnDef, Value, With};
use sqlparser::tokenizer::Token;

use super::query::{query, query_after_with};
use super::{dml, merge};
use crate::cursor::{Parse, Parser};
use crate::ddl::table::select_into;
use crate::expressions::expr::clause_expr;
use crate::lexer::char_position;
use crate::statement::{SchemaChange, Statement};
use crate::syntax::clauses::{Cycle, Search, Traversal};
use crate::syntax::node::SyntaxNode;

/// A statement whose WITH clause has a data-modifying statement.
#[derive(Debug, Clone)]
pub struct WithWrites {
    pub recursive: bool,
    pub items: Vec<WithItem>,
    /// The statement after the clause.
    pub body: Statement,
}

#[derive(Debug, Clone)]
pub enum WithItem {
    Query(Box<Cte>),
    Write(Box<TableAlias>, Box<Statement>),
}

impl WithItem {
    pub fn alias(&self) -> &TableAlias {
        match self {
            Self::Query(cte) => &cte.alias,
            Self::Write(alias, _) => alias,
        }
    }
}

/// Parses a query, SELECT INTO or a write, with its optional WITH clause.
pub(crate) fn top_statement(p: &mut Parser<'_>) -> Parse<Statement> {
    with_writes(p, body)
}

/// Parses the query of CREATE TABLE AS.
pub(crate) fn query_with_writes(p: &mut Parser<'_>) -> Parse<Statement> {
    with_writes(p, |p, with| {
        query_after_with(p, with).map(|query| Statement::Query(p.tree(query)))
    })
}

/// Parses an optional WITH clause that may have writes, and then the `body`.
fn with_writes(
    p: &mut Parser<'_>,
    body: fn(&mut Parser<'_>, Option<With>) -> Parse<Statement>,
) -> Parse<Statement> {
    if !p.at(&["with"]) {
        return body(p, None);
    }
    let with_token = AttachedToken(p.next_token());
    let recursive = p.eat(&["recursive"]);
    let items = p.commas(|p| p.subtree(|p| item(p, true)))?;
    if items.iter().all(|item| matches!(item, WithItem::Query(_))) {
        return body(p, Some(of_queries(with_token, recursive, items)));
    }
    let after_writes = |p: &mut Parser<'_>, body| {
        Statement::WithWrites(p.tree(Box::new(WithWrites {
            recursive,
            items,
            body,
        })))
    };
    Ok(match p.subtree(|p| body(p, None))? {
        Statement::Ddl(SchemaChange::CreateTableAs(mut create)) => {
            create.query = after_writes(p, create.query);
            Statement::Ddl(SchemaChange::CreateTableAs(create))
        }
        body => after_writes(p, body),
    })
}

fn body(p: &mut Parser<'_>, with: Option<With>) -> Parse<Statement> {
    match p.word() {
        Some("insert") => dml::insert(p, with),
        Some("update") => dml::update(p, with),
        Some("delete") => dml::delete(p, with),
        Some("merge") => merge::merge(p, with),
        _ => query_after_with(p, with).and_then(|query| select_into(p.tree(query))),
    }
}

/// Parses the optional WITH clause of a nested query.
pub(crate) fn with_clause(p: &mut Parser<'_>) -> Parse<Option<With>> {
    if !p.at(&["with"]) {
        return Ok(None);
    }
    let with_token = AttachedToken(p.next_token());
    let recursive = p.eat(&["recursive"]);
    Ok(Some(of_queries(
        with_token,
        recursive,
        p.commas(|p| item(p, false))?,
    )))
}

fn of_queries(with_token: AttachedToken, recursive: bool, items: Vec<WithItem>) -> With {
    let queries = items.into_iter().filter_map(|item| match item {
        WithItem::Query(cte) => Some(*cte),
        WithItem::Write(..) => None,
    });
    With {
        with_token,
        recursive,
        cte_tables: queries.collect(),
    }
}

fn item_alias(p: &mut Parser<'_>) -> Parse<TableAlias> {
    let name = p.column_id()?;
    let columns = match p.peek().token {
        Token::LParen => p.column_list()?,
        _ => Vec::new(),
    };
    let columns = columns.into_iter().map(|name| TableAliasColumnDef {
        name,
        data_type: None,
    });
    Ok(TableAlias {
        explicit: true,
        name,
        columns: columns.collect(),
        at: None,
    })
}

fn item(p: &mut Parser<'_>, may_write: bool) -> Parse<WithItem> {
    let alias = item_alias(p)?;
    p.expect_words(&["as"])?;
    let materialized = if p.eat(&["materialized"]) {
        Some(CteAsMaterialized::Materialized)
    } else {
        p.eat(&["not", "materialized"])
            .then_some(CteAsMaterialized::NotMaterialized)
    };
    let position = char_position(alias.name.span.start);
    let refuse = |message| {
        Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
            .at(position)
            .into())
    };
    let item = p.parens(|p| {
        let with = if may_write { with_clause(p)? } else { None };
        let query = match p.word() {
            Some("insert" | "update" | "delete" | "merge") if may_write => {
                return Ok(WithItem::Write(Box::new(alias), Box::new(body(p, with)?)));
            }
            Some("insert" | "update" | "delete" | "merge") => {
                refuse("WITH clause containing a data-modifying statement must be at the top level")
            }
            _ if with.is_some() => query_after_with(p, with),
            _ => query(p),
        }?;
        Ok(WithItem::Query(Box::new(Cte {
            alias,
            query,
            from: None,
            materialized,
            closing_paren_token: AttachedToken::empty(),
        })))
    })?;
    if let WithItem::Query(cte) = &item
        && matches!(p.word(), Some("search" | "cycle"))
    {
        let traversal = Arc::new(Traversal {
            search: p.eat(&["search"]).then(|| search(p)).transpose()?,
            cycle: p.eat(&["cycle"]).then(|| cycle(p)).transpose()?,
        });
        p.clauses()
            .traversals
            .insert(cte.alias.name.id(), traversal);
    }
    Ok(item)
}

/// Parses the rest of SEARCH.
fn search(p: &mut Parser<'_>) -> Parse<Search> {
    let is_breadth_first = p.at(&["breadth"]);
    let order = if is_breadth_first { "breadth" } else { "depth" };
    p.expect_words(&[order, "first", "by"])?;
    let columns = p.commas(Parser::column_id)?;
    p.expect_words(&["set"])?;
    Ok(Search {
        is_breadth_first,
        columns,
        sequence: p.column_id()?,
    })
}

/// Parses the rest of CYCLE.
fn cycle(p: &mut Parser<'_>) -> Parse<Cycle> {
    let columns = p.commas(Parser::column_id)?;
    p.expect_words(&["set"])?;
    let mark = p.column_id()?;
    let values = if p.eat(&["to"]) {
        let of_cycle = clause_expr(p)?;
        p.expect_words(&["default"])?;
        [of_cycle, clause_expr(p)?]
    } else {
        [true, false].map(|value| Expr::value(Value::Boolean(value)))
    };
    p.expect_words(&["using"])?;
    Ok(Cycle {
        columns,
        mark,
        values,
        path: p.column_id()?,
    })
}
