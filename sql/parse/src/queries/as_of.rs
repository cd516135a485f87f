//! `AS OF SYSTEM TIME expression`: historical reads, an extension of PostgreSQL's grammar.
//!
//! The clause applies to the whole statement. It usually follows the FROM clause or BEGIN, but is accepted
//! anywhere outside parentheses: it is removed from the tokens before the rest is parsed. No PostgreSQL
//! statement has these four words in a row.

use pontoon_base::error::SqlError;
use sqlparser::ast::Expr;
use sqlparser::tokenizer::Token;

use crate::cursor::text_of;
use crate::expressions::expr::expr;
use crate::lexer::{Lexed, char_position};
use crate::split::run_prefix;
use crate::statement::{SchemaChange, Statement, TransactionModes};

/// The clause.
const WORDS: [&str; 4] = ["as", "of", "system", "time"];

/// Where the clause begins, and whether it is in parentheses.
fn find(tokens: &[Lexed]) -> Option<(usize, bool)> {
    let word = |at: usize| tokens.get(at).and_then(|lexed| text_of(&lexed.token));
    let mut depth = 0_usize;
    for (at, lexed) in tokens.iter().enumerate() {
        match &lexed.token.token {
            Token::LParen => depth += 1,
            Token::RParen => depth = depth.saturating_sub(1),
            // OF is rare, so testing for it first costs one comparison per token.
            Token::Word(_) if at > 0 && word(at) == Some(WORDS[1]) => {
                let begin = at - 1;
                if (begin..)
                    .zip(WORDS)
                    .all(|(at, wanted)| word(at) == Some(wanted))
                {
                    return Some((begin, depth > 0));
                }
            }
            _ => {}
        }
    }
    None
}

/// Removes the clause from a statement's tokens; returns the remaining tokens and the expression.
pub(crate) fn extract_as_of(
    sql: &str,
    tokens: &[Lexed],
) -> Result<Option<(Vec<Lexed>, Expr)>, SqlError> {
    let Some((at, in_parentheses)) = find(tokens) else {
        return Ok(None);
    };
    if in_parentheses {
        let position = tokens
            .get(at)
            .map_or(0, |l| char_position(l.token.span.start));
        return Err(
            SqlError::unsupported("AS OF SYSTEM TIME for a part of a statement")
                .with_hint("Put it after the FROM clause of the top-level statement.")
                .at(position),
        );
    }
    let begin = at + WORDS.len();
    let (when, used) = run_prefix(sql, tokens.get(begin..).unwrap_or_default(), |p| {
        let when = expr(p)?;
        Ok((when, p.index()))
    })?;
    let before = tokens.get(..at).unwrap_or_default();
    let after = tokens.get(begin + used..).unwrap_or_default();
    Ok(Some(([before, after].concat(), when)))
}

/// Recognizes SET TRANSACTION with only this clause, which does not parse once the clause is removed.
pub(crate) fn bare_set_transaction(rest: &[Lexed]) -> Option<Statement> {
    let [set, transaction] = rest else {
        return None;
    };
    let words = (text_of(&set.token), text_of(&transaction.token));
    (words == (Some("set"), Some("transaction"))).then(|| Statement::SetTransaction {
        session: false,
        modes: TransactionModes::default(),
    })
}

/// Rejects statements to which the clause does not apply.
pub(crate) fn check(statement: &Statement) -> Result<(), SqlError> {
    match statement {
        Statement::Query(_)
        | Statement::Begin(..)
        | Statement::Ddl(SchemaChange::Undrop(_))
        | Statement::SetTransaction { session: false, .. } => Ok(()),
        Statement::Ddl(SchemaChange::CreateTableAs(create)) if matches!(create.query, Statement::Query(_)) => Ok(()),
        Statement::Explain(explain) if matches!(explain.statement, Statement::Query(_)) => Ok(()),
        _ => Err(
            SqlError::unsupported("AS OF SYSTEM TIME in this statement").with_hint(
                "Read in a transaction started with BEGIN AS OF SYSTEM TIME, or copy the historical rows \
                 with CREATE TABLE AS SELECT ... AS OF SYSTEM TIME.",
            ),
        ),
    }
}
