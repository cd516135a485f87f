//! Parses INSERT, UPDATE and DELETE.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::keywords;
use sqlparser::ast::{AccessExpr, Expr, Ident, ObjectName, With};
use sqlparser::tokenizer::Token;

use super::from::table_list;
use super::query::{query, target_list};
use crate::cursor::{Parse, Parser};
use crate::expressions::expr::expr;
use crate::statement::{
    ConflictTarget, Delete, Insert, InsertTarget, OnConflict, Overriding, ReturningList, RowAlias,
    SetClause, Statement, Update, WriteFilter,
};

/// Parses an optional alias of the target table. Without AS, a word in `clause_keywords` is not an alias.
fn alias(p: &mut Parser<'_>, clause_keywords: &[&str]) -> Parse<Option<Ident>> {
    if p.eat(&["as"]) {
        return Ok(Some(p.column_id()?));
    }
    match &p.peek().token {
        Token::Word(w)
            if w.quote_style.is_some()
                || (keywords::is_column_name(&w.value)
                    && !clause_keywords.contains(&w.value.as_str())) =>
        {
            Ok(Some(p.label()?))
        }
        _ => Ok(None),
    }
}

/// Parses the target table of UPDATE, DELETE or MERGE, whether it has ONLY, and its [`alias`].
pub(crate) fn target(
    p: &mut Parser<'_>,
    clause_keywords: &[&str],
) -> Parse<(ObjectName, bool, Option<Ident>)> {
    let (table, only) = crate::ddl::inheritance::table_name(p)?;
    Ok((table, only, alias(p, clause_keywords)?))
}

pub(super) fn returning(p: &mut Parser<'_>) -> Parse<ReturningList> {
    const ROWS: [&str; 2] = ["old", "new"];
    let mut list = ReturningList::default();
    if !p.eat(&["returning"]) {
        return Ok(list);
    }
    if p.eat(&["with"]) {
        p.parens(|p| {
            p.commas(|p| {
                let position = p.position();
                let mut rows = ROWS.into_iter().zip(&mut list.rows);
                let Some((word, row)) = rows.find(|(word, _)| p.eat(&[word])) else {
                    return p.unexpected();
                };
                p.expect_words(&["as"])?;
                let (name, is_declared) = (p.column_id()?, true);
                if row.replace(RowAlias { name, is_declared }).is_some() {
                    let message =
                        format!("{} cannot be specified multiple times", word.to_uppercase());
                    return Err(SqlError::new(SqlState::SYNTAX_ERROR, message)
                        .at(position)
                        .into());
                }
                Ok(())
            })
        })?;
    }
    let start = p.index();
    list.items = target_list(p)?;
    for token in (start..p.index()).map(|at| p.token_at(at)) {
        for (word, row) in ROWS.into_iter().zip(&mut list.rows) {
            if let (Token::Word(own), None) = (&token.token, &row)
                && own.value == word
            {
                let (name, is_declared) = (own.to_ident(token.span), false);
                *row = Some(RowAlias { name, is_declared });
            }
        }
    }
    Ok(list)
}

/// Parses a column, and the subscripts and fields that follow it.
fn column_and_path(p: &mut Parser<'_>) -> Parse<InsertTarget> {
    let (name, mut path) = (p.column_id()?, Vec::new());
    loop {
        if p.eat_token(&Token::LBracket) {
            path.push(AccessExpr::Subscript(
                crate::expressions::primary::subscript(p)?,
            ));
        } else if p.eat_token(&Token::Period) {
            path.push(AccessExpr::Dot(Expr::Identifier(p.label()?)));
        } else {
            return Ok(InsertTarget { name, path });
        }
    }
}

/// Parses a column of `SET (...)`; subscripts and fields are rejected.
fn target_column(p: &mut Parser<'_>) -> Parse<Ident> {
    let name = p.column_id()?;
    if matches!(p.peek().token, Token::LBracket | Token::Period) {
        return Err(
            SqlError::unsupported("this assignment to a part of a column")
                .at(p.position())
                .into(),
        );
    }
    Ok(name)
}

/// Parses INSERT after its WITH clause.
pub(crate) fn insert(p: &mut Parser<'_>, with: Option<With>) -> Parse<Statement> {
    p.expect_words(&["insert", "into"])?;
    let table = p.qualified()?;
    let alias = if p.eat(&["as"]) {
        Some(p.column_id()?)
    } else {
        None
    };
    let (columns, overriding) = insert_targets(p)?;
    let source = if columns.is_empty() && overriding.is_none() && p.eat(&["default", "values"]) {
        None
    } else {
        Some(query(p)?)
    };
    let on_conflict = if p.at(&["on", "conflict"]) {
        Some(conflict(p)?)
    } else {
        None
    };
    let returning = returning(p)?;
    Ok(Statement::Insert(p.tree(Box::new(Insert {
        with,
        table,
        alias,
        columns,
        overriding,
        source,
        on_conflict,
        returning,
    }))))
}

/// Parses the optional column list and OVERRIDING of INSERT.
pub(crate) fn insert_targets(p: &mut Parser<'_>) -> Parse<(Vec<InsertTarget>, Option<Overriding>)> {
    let mut columns = Vec::new();
    if matches!(p.peek().token, Token::LParen) && !super::query::paren_is_query(p) {
        columns = p.parens(|p| p.commas(column_and_path))?;
    }
    let overriding = if p.eat(&["overriding"]) {
        let which = if p.eat(&["system"]) {
            Overriding::System
        } else {
            p.expect_words(&["user"])?;
            Overriding::User
        };
        p.expect_words(&["value"])?;
        Some(which)
    } else {
        None
    };
    Ok((columns, overriding))
}

fn conflict(p: &mut Parser<'_>) -> Parse<OnConflict> {
    let position = p.position();
    p.expect_words(&["on", "conflict"])?;
    let target = if p.eat(&["on", "constraint"]) {
        Some(ConflictTarget::Constraint(p.column_id()?))
    } else if matches!(p.peek().token, Token::LParen) {
        let columns = p.parens(|p| {
            p.commas(|p| {
                let e = expr(p)?;
                // An operator class is ignored.
                if matches!(p.peek().token, Token::Word(_)) {
                    p.qualified()?;
                }
                Ok(match e {
                    Expr::Nested(inner) => *inner,
                    e => e,
                })
            })
        })?;
        let filter = if p.eat(&["where"]) {
            Some(expr(p)?)
        } else {
            None
        };
        Some(ConflictTarget::Columns(columns, filter.map(Box::new)))
    } else {
        None
    };
    p.expect_words(&["do"])?;
    if p.eat(&["nothing"]) {
        return Ok(OnConflict {
            target,
            update: None,
            position,
        });
    }
    p.expect_words(&["update", "set"])?;
    let set = p.commas(set_clause)?;
    let filter = if p.eat(&["where"]) {
        Some(expr(p)?)
    } else {
        None
    };
    Ok(OnConflict {
        target,
        update: Some((set, filter)),
        position,
    })
}

pub(crate) fn set_clause(p: &mut Parser<'_>) -> Parse<SetClause> {
    if matches!(p.peek().token, Token::LParen) {
        let columns = p.parens(|p| p.commas(target_column))?;
        if !p.eat_token(&Token::Eq) {
            return p.unexpected();
        }
        return Ok(SetClause::Many(columns, expr(p)?));
    }
    let InsertTarget { name: column, path } = column_and_path(p)?;
    if !p.eat_token(&Token::Eq) {
        return p.unexpected();
    }
    Ok(match path.is_empty() {
        true => SetClause::One(column, expr(p)?),
        false => SetClause::Part(column, path, expr(p)?),
    })
}

fn where_clause(p: &mut Parser<'_>) -> Parse<Option<WriteFilter>> {
    if !p.eat(&["where"]) {
        return Ok(None);
    }
    Ok(Some(match p.eat(&["current", "of"]) {
        true => WriteFilter::CurrentOf(p.column_id()?),
        false => WriteFilter::Condition(Box::new(expr(p)?)),
    }))
}

/// Parses UPDATE after its WITH clause.
pub(crate) fn update(p: &mut Parser<'_>, with: Option<With>) -> Parse<Statement> {
    p.expect_words(&["update"])?;
    let (table, only, alias) = target(p, &["set"])?;
    p.expect_words(&["set"])?;
    let set = p.commas(set_clause)?;
    let from = if p.eat(&["from"]) {
        table_list(p)?
    } else {
        Vec::new()
    };
    let filter = where_clause(p)?;
    let returning = returning(p)?;
    Ok(Statement::Update(p.tree(Box::new(Update {
        with,
        table,
        alias,
        only,
        set,
        from,
        filter,
        returning,
    }))))
}

/// Parses DELETE after its WITH clause.
pub(crate) fn delete(p: &mut Parser<'_>, with: Option<With>) -> Parse<Statement> {
    p.expect_words(&["delete", "from"])?;
    let (table, only, alias) = target(p, &[])?;
    let using = if p.eat(&["using"]) {
        table_list(p)?
    } else {
        Vec::new()
    };
    let filter = where_clause(p)?;
    let returning = returning(p)?;
    Ok(Statement::Delete(p.tree(Box::new(Delete {
        with,
        table,
        alias,
        only,
        using,
        filter,
        returning,
    }))))
}
