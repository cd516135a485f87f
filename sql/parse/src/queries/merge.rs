//! Parses MERGE.

use pontoon_base::error::{SqlError, SqlState};
use sqlparser::ast::{Expr, Ident, TableWithJoins, With};

use super::dml::{insert_targets, returning, set_clause, target};
use super::from::joined;
use crate::cursor::{Parse, Parser};
use crate::expressions::expr::expr;
use crate::statement::{InsertTarget, Name, Overriding, ReturningList, SetClause, Statement};

/// `MERGE INTO table USING source ON condition WHEN ...`.
#[derive(Debug, Clone)]
pub struct Merge {
    pub with: Option<With>,
    pub table: Name,
    pub only: bool,
    pub alias: Option<Ident>,
    pub source: TableWithJoins,
    pub on: Expr,
    pub clauses: Vec<WhenClause>,
    /// RETURNING, of PostgreSQL 17.
    pub returning: ReturningList,
}

/// The rows of the join that a WHEN clause is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MatchKind {
    Matched,
    /// NOT MATCHED, or NOT MATCHED BY TARGET.
    SourceOnly,
    /// NOT MATCHED BY SOURCE.
    TargetOnly,
}

/// `WHEN [NOT] MATCHED [BY ...] [AND condition] THEN action`.
#[derive(Debug, Clone)]
pub struct WhenClause {
    pub kind: MatchKind,
    pub condition: Option<Expr>,
    /// `None` for DO NOTHING.
    pub action: Option<MergeAction>,
}

#[derive(Debug, Clone)]
pub enum MergeAction {
    Delete,
    Update(Vec<SetClause>),
    Insert {
        columns: Vec<InsertTarget>,
        overriding: Option<Overriding>,
        /// Empty for DEFAULT VALUES.
        values: Vec<Expr>,
    },
}

/// Parses MERGE after its WITH clause.
pub(crate) fn merge(p: &mut Parser<'_>, with: Option<With>) -> Parse<Statement> {
    p.expect_words(&["merge", "into"])?;
    let (table, only, alias) = target(p, &[])?;
    p.expect_words(&["using"])?;
    let source = joined(p)?;
    p.expect_words(&["on"])?;
    let on = expr(p)?;
    let mut clauses = vec![when_clause(p)?];
    while p.at(&["when"]) {
        let clause = when_clause(p)?;
        let previous = clauses.iter().rfind(|other| other.kind == clause.kind);
        if previous.is_some_and(|previous| previous.condition.is_none()) {
            let message = "unreachable WHEN clause specified after unconditional WHEN clause";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).into());
        }
        clauses.push(clause);
    }
    let returning = returning(p)?;
    Ok(Statement::Merge(p.tree(Box::new(Merge {
        with,
        returning,
        table,
        only,
        alias,
        source,
        on,
        clauses,
    }))))
}

fn when_clause(p: &mut Parser<'_>) -> Parse<WhenClause> {
    p.expect_words(&["when"])?;
    let is_matched = !p.eat(&["not"]);
    p.expect_words(&["matched"])?;
    let kind = if is_matched {
        MatchKind::Matched
    } else if p.eat(&["by", "source"]) {
        MatchKind::TargetOnly
    } else {
        p.eat(&["by", "target"]);
        MatchKind::SourceOnly
    };
    let condition = p.eat(&["and"]).then(|| expr(p)).transpose()?;
    p.expect_words(&["then"])?;
    let action = if p.eat(&["do", "nothing"]) {
        None
    } else if kind == MatchKind::SourceOnly {
        Some(insert(p)?)
    } else if p.eat(&["delete"]) {
        Some(MergeAction::Delete)
    } else {
        p.expect_words(&["update", "set"])?;
        Some(MergeAction::Update(p.commas(set_clause)?))
    };
    Ok(WhenClause {
        kind,
        condition,
        action,
    })
}

fn insert(p: &mut Parser<'_>) -> Parse<MergeAction> {
    p.expect_words(&["insert"])?;
    let (columns, overriding) = insert_targets(p)?;
    let mut values = Vec::new();
    if !(columns.is_empty() && overriding.is_none() && p.eat(&["default", "values"])) {
        p.expect_words(&["values"])?;
        values = p.parens(|p| p.commas(expr))?;
    }
    Ok(MergeAction::Insert {
        columns,
        overriding,
        values,
    })
}
