//! FROM: tables, functions, subqueries and joins, as sqlparser syntax.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::stack::with_stack;
use sqlparser::ast::{
    Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Join, JoinConstraint, JoinOperator,
    ObjectName, ObjectNamePart, TableAlias, TableFactor, TableSampleMethod, TableWithJoins,
};
use sqlparser::tokenizer::Token;

use super::query::{paren_is_query, query, table_alias};
use crate::cursor::{Parse, Parser};
use crate::expressions::expr::{clause_expr, expr};
use crate::expressions::primary::{call, primary};
use crate::expressions::{special, sql_json};
use crate::lexer::char_position;
use crate::syntax::clauses::Sample;
use crate::syntax::node::SyntaxNode;

/// A table by name, without an alias.
pub(crate) fn plain_table(p: &mut Parser<'_>, name: ObjectName, only: bool) -> TableWithJoins {
    TableWithJoins {
        relation: table(p, name, only, None),
        joins: Vec::new(),
    }
}

fn table(
    p: &mut Parser<'_>,
    name: ObjectName,
    only: bool,
    alias: Option<TableAlias>,
) -> TableFactor {
    if only {
        p.clauses().only.insert(name.id());
    }
    TableFactor::Table {
        name,
        alias,
        args: None,
        with_hints: Vec::new(),
        version: None,
        with_ordinality: false,
        partitions: Vec::new(),
        json_path: None,
        sample: None,
        index_directives: Vec::new(),
        inheritance: None,
    }
}

/// Parses a comma-separated list of FROM items.
pub(crate) fn table_list(p: &mut Parser<'_>) -> Parse<Vec<TableWithJoins>> {
    p.commas(joined)
}

/// Parses one item of FROM: a table, function or subquery, with the joins that follow it.
pub(crate) fn joined(p: &mut Parser<'_>) -> Parse<TableWithJoins> {
    with_stack(|| {
        let relation = factor(p)?;
        let mut joins = Vec::new();
        while let Some(join) = join(p)? {
            joins.push(join);
        }
        Ok(TableWithJoins { relation, joins })
    })
}

pub(crate) fn join(p: &mut Parser<'_>) -> Parse<Option<Join>> {
    let plain = |relation, join_operator| Join {
        relation,
        global: false,
        join_operator,
    };
    if p.eat(&["cross", "join"]) {
        let relation = factor(p)?;
        return Ok(Some(plain(
            relation,
            JoinOperator::CrossJoin(JoinConstraint::None),
        )));
    }
    let natural = p.eat(&["natural"]);
    let make: fn(JoinConstraint) -> JoinOperator = match p.word() {
        Some("join") => JoinOperator::Inner,
        Some("inner") => {
            p.advance();
            JoinOperator::Inner
        }
        Some("left") => {
            p.advance();
            p.eat(&["outer"]);
            JoinOperator::LeftOuter
        }
        Some("right") => {
            p.advance();
            p.eat(&["outer"]);
            JoinOperator::RightOuter
        }
        Some("full") => {
            p.advance();
            p.eat(&["outer"]);
            JoinOperator::FullOuter
        }
        _ if natural => return p.unexpected(),
        _ => return Ok(None),
    };
    p.expect_words(&["join"])?;
    let mut relation = factor(p)?;
    if natural {
        return Ok(Some(plain(relation, make(JoinConstraint::Natural))));
    }
    // `a JOIN b JOIN c ON .. ON ..`: what comes before the first ON nests to the right.
    let mut nested = Vec::new();
    while !p.at(&["on"]) && !p.at(&["using"]) {
        match with_stack(|| join(p))? {
            Some(j) => nested.push(j),
            None => return p.unexpected(),
        }
    }
    if !nested.is_empty() {
        relation = TableFactor::NestedJoin {
            table_with_joins: Box::new(TableWithJoins {
                relation,
                joins: nested,
            }),
            alias: None,
        };
    }
    let constraint = if p.eat(&["on"]) {
        JoinConstraint::On(expr(p)?)
    } else {
        p.expect_words(&["using"])?;
        let names = Vec::from_iter(
            p.column_list()?
                .into_iter()
                .map(|c| ObjectName::from(vec![c])),
        );
        if p.eat(&["as"]) {
            JoinConstraint::UsingAlias(names, p.column_id()?)
        } else {
            JoinConstraint::Using(names)
        }
    };
    Ok(Some(plain(relation, make(constraint))))
}

/// Parses an operand of a join: a table, a function, a subquery, or a join in parentheses.
fn factor(p: &mut Parser<'_>) -> Parse<TableFactor> {
    let lateral = p.eat(&["lateral"]);
    if matches!(p.peek().token, Token::LParen) {
        if paren_is_query(p) {
            let subquery = p.parens(query)?;
            let alias = table_alias(p, false)?;
            if alias.is_none() {
                p.implied_aliases.insert(p.index(), None);
            }
            return Ok(TableFactor::Derived {
                lateral,
                subquery,
                alias,
                sample: None,
            });
        }
        if lateral {
            return p.unexpected();
        }
        let inside = p.parens(joined)?;
        let alias = table_alias(p, false)?;
        if inside.joins.is_empty() && !matches!(inside.relation, TableFactor::NestedJoin { .. }) {
            return p.unexpected();
        }
        return Ok(TableFactor::NestedJoin {
            table_with_joins: Box::new(inside),
            alias,
        });
    }
    if p.eat(&["rows", "from"]) {
        return rows_from(p);
    }
    if p.at(&["xmltable"]) && *p.ahead(1) == Token::LParen {
        return crate::ddl::table::refuse(p, "XMLTABLE");
    }
    if sql_json::at_json_table(p) {
        let expr = sql_json::json_table(p)?;
        let alias = table_alias(p, false)?;
        return Ok(TableFactor::TableFunction { expr, alias });
    }
    let only = p.eat(&["only"]);
    if only && matches!(p.peek().token, Token::LParen) {
        let name = p.parens(Parser::qualified)?;
        return after_table_name(p, name, true);
    }
    let token = p.peek().clone();
    if let Token::Word(w) = &token.token
        && w.quote_style.is_none()
        && !only
        && starts_special_call(&w.value, matches!(p.ahead(1), Token::LParen))
    {
        let Some(e) = special::keyword_expr(p, &w.value, token.span)? else {
            return p.unexpected();
        };
        return function(p, e, lateral);
    }
    let name = table_or_function_name(p)?;
    if !only && matches!(p.peek().token, Token::LParen) {
        let f = call(p, name)?;
        return function(p, Expr::Function(f), lateral);
    }
    if lateral {
        return p.unexpected();
    }
    let _ = p.eat_token(&Token::Mul);
    after_table_name(p, name, only)
}

fn after_table_name(p: &mut Parser<'_>, name: ObjectName, only: bool) -> Parse<TableFactor> {
    let alias = table_alias(p, false)?;
    if p.eat(&["tablesample"]) {
        let sample = Arc::new(sample(p)?);
        p.clauses().samples.insert(name.id(), sample);
    }
    Ok(table(p, name, only, alias))
}

/// Parses the rest of TABLESAMPLE.
fn sample(p: &mut Parser<'_>) -> Parse<Sample> {
    let written = p.column_id()?;
    let arguments = p.parens(|p| p.commas(clause_expr))?;
    let (name, count) = (&written.value, arguments.len());
    let refuse = |state, message| {
        Err(SqlError::new(state, message)
            .at(char_position(written.span.start))
            .into())
    };
    let method = match name.as_str() {
        "bernoulli" => TableSampleMethod::Bernoulli,
        "system" => TableSampleMethod::System,
        _ => {
            let message = format!("tablesample method {name} does not exist");
            return refuse(SqlState::UNDEFINED_OBJECT, message);
        }
    };
    let Ok([percent]) = <[Expr; 1]>::try_from(arguments) else {
        let message = format!("tablesample method {name} requires 1 argument, not {count}");
        return refuse(SqlState::INVALID_TABLESAMPLE_ARGUMENT, message);
    };
    let seed = p
        .eat(&["repeatable"])
        .then(|| p.parens(clause_expr))
        .transpose()?;
    Ok(Sample {
        method,
        percent,
        seed,
    })
}

/// Parses the rest of ROWS FROM, which sqlparser's syntax has only for `unnest`.
fn rows_from(p: &mut Parser<'_>) -> Parse<TableFactor> {
    let item = |p: &mut Parser<'_>| match primary(p)? {
        Expr::Identifier(_) | Expr::CompoundIdentifier(_) | Expr::Value(_) => p.unexpected(),
        Expr::Function(call) if p.at(&["as"]) && *p.ahead(1) == Token::LParen => {
            if let Some(list) = table_alias(p, true)? {
                p.clauses().column_lists.insert(call.name.id(), list);
            }
            Ok(Expr::Function(call))
        }
        call => Ok(call),
    };
    Ok(TableFactor::UNNEST {
        array_exprs: p.parens(|p| p.commas(item))?,
        with_ordinality: p.eat(&["with", "ordinality"]),
        alias: table_alias(p, true)?,
        with_offset: false,
        with_offset_alias: None,
    })
}

/// Whether a keyword starts a function with special SQL syntax. `paren`: a parenthesis follows it.
fn starts_special_call(word: &str, paren: bool) -> bool {
    match word {
        "current_date" | "current_user" | "session_user" | "user" | "current_role"
        | "current_catalog" | "current_time" | "current_timestamp" | "localtime"
        | "localtimestamp" => true,
        "current_schema" => !paren,
        "coalesce" | "nullif" | "greatest" | "least" | "extract" | "position" | "substring"
        | "overlay" | "trim" | "cast" => paren,
        _ => paren && sql_json::is_sql_json(word),
    }
}

/// A table or function name; functions may have names that tables may not.
fn table_or_function_name(p: &mut Parser<'_>) -> Parse<ObjectName> {
    let is_call = matches!(p.ahead(1), Token::LParen);
    let function_word = match &p.peek().token {
        Token::Word(w) => {
            is_call && w.quote_style.is_none() && pontoon_base::keywords::is_function_name(&w.value)
        }
        _ => false,
    };
    if function_word {
        return Ok(ObjectName(vec![ObjectNamePart::Identifier(p.label()?)]));
    }
    p.qualified()
}

/// A function in FROM.
fn function(p: &mut Parser<'_>, e: Expr, lateral: bool) -> Parse<TableFactor> {
    let with_ordinality = p.eat(&["with", "ordinality"]);
    let alias = table_alias(p, true)?;
    let is_sql_json = matches!(&e, Expr::Function(f) if f.uses_odbc_syntax && f.name.0.len() == 1);
    match e {
        Expr::Function(f)
            if f.filter.is_none()
                && f.over.is_none()
                && f.within_group.is_empty()
                && !is_sql_json =>
        {
            let args = match f.args {
                FunctionArguments::List(list)
                    if list.duplicate_treatment.is_none() && list.clauses.is_empty() =>
                {
                    list.args
                }
                FunctionArguments::None => Vec::new(),
                FunctionArguments::Subquery(q) => {
                    vec![FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Subquery(
                        q,
                    )))]
                }
                FunctionArguments::List(_) => return p.unexpected(),
            };
            Ok(TableFactor::Function {
                lateral,
                name: f.name,
                args,
                with_ordinality,
                alias,
            })
        }
        expr if !with_ordinality => Ok(TableFactor::TableFunction { expr, alias }),
        _ => p.unexpected(),
    }
}
