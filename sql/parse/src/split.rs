//! The parser's entry points. [`split`] splits a query string at semicolons, checks the nesting depth and
//! parses each statement; [`expression`] and [`parse_query`] parse SQL stored in the catalog.

#[cfg(test)]
mod tests;

use pontoon_base::error::{Severity, SqlError, SqlState};
use pontoon_base::memory_limit;
use pontoon_base::stack::with_stack;
use sqlparser::ast::{Expr, Query};
use sqlparser::tokenizer::Token;
use std::collections::BTreeSet;
use std::ops::Range;

use crate::command::statement;
use crate::cursor::{Parse, Parser};
use crate::ddl::policy::PolicyCondition;
use crate::lexer::{IDENTIFIER_BYTES_MAX, Lexed, char_position, lex};
use crate::queries::as_of;
use crate::statement::Parsed;
use crate::syntax::clauses::Tree;
use crate::{depth, normal};

/// Maximum number of statements in one query string.
const STATEMENTS_MAX: usize = 1_000_000;

/// Tells the semicolons that end a statement from those within `BEGIN ATOMIC ... END`, or between the commands of a
/// rule.
#[derive(Default)]
struct StatementEnds<'t> {
    /// The first word of the statement.
    command: Option<&'t str>,
    previous: Option<&'t Lexed>,
    is_in_body: bool,
    /// The open parentheses of a CREATE statement.
    depth: usize,
}

impl<'t> StatementEnds<'t> {
    fn is_end(&mut self, next: &'t Lexed) -> bool {
        let word = |lexed: &'t Lexed| crate::cursor::text_of(&lexed.token);
        let is_semicolon = |lexed: &Lexed| lexed.token.token == Token::SemiColon;
        let previous = self.previous.replace(next);
        match next.token.token {
            Token::LParen if self.command == Some("create") => self.depth += 1,
            Token::RParen => self.depth = self.depth.saturating_sub(1),
            _ => {}
        }
        match (self.is_in_body, word(next)) {
            (false, _) if is_semicolon(next) && self.depth == 0 => {
                self.command = None;
                return true;
            }
            (false, Some("atomic")) => {
                self.is_in_body =
                    self.command == Some("create") && previous.and_then(word) == Some("begin")
            }
            // The END of a CASE follows a value.
            (true, Some("end")) => {
                self.is_in_body =
                    !previous.is_some_and(|own| is_semicolon(own) || word(own) == Some("atomic"))
            }
            (_, own) => self.command = self.command.or(own),
        }
        false
    }
}

/// Parses a query string. Empty statements are dropped, so an empty string yields none.
pub fn split(sql: &str) -> Result<Vec<Parsed>, SqlError> {
    if sql.contains('\0') {
        return Err(SqlError::new(
            SqlState::CHARACTER_NOT_IN_REPERTOIRE,
            "invalid byte sequence for encoding \"UTF8\": 0x00",
        ));
    }
    let tokens = lex(sql)?;
    let mut out = Vec::new();
    let (mut ends, mut rest) = (StatementEnds::default(), tokens.as_slice());
    while !rest.is_empty() {
        let length = rest
            .iter()
            .position(|lexed| ends.is_end(lexed))
            .unwrap_or(rest.len());
        let (part, after) = rest.split_at(length);
        rest = after.get(1..).unwrap_or_default();
        let (Some(first), Some(last)) = (part.first(), part.last()) else {
            continue;
        };
        if out.len() == STATEMENTS_MAX {
            return Err(SqlError::new(
                SqlState::PROGRAM_LIMIT_EXCEEDED,
                "too many statements in one query string",
            ));
        }
        // Periodically checks the memory limit of the process as the list of statements grows.
        memory_limit::track_allocation(size_of::<Parsed>())?;
        depth::check(part)?;
        // AS OF SYSTEM TIME is parsed apart; the grammar sees the remaining tokens.
        let as_of = as_of::extract_as_of(sql, part)?;
        let tokens = as_of.as_ref().map_or(part, |(rest, _)| rest);
        let statement = match as_of
            .as_ref()
            .and_then(|_| as_of::bare_set_transaction(tokens))
        {
            Some(statement) => statement,
            None => run(sql, tokens, statement)?,
        };
        if as_of.is_some() {
            as_of::check(&statement)?;
        }
        let text = sql.get(first.start..last.end).unwrap_or("");
        out.push(Parsed {
            text: match statement {
                crate::Statement::Backup(_)
                | crate::Statement::Do(_)
                | crate::Statement::Ddl(crate::statement::SchemaChange::Replication(_)) => {
                    crate::without_secrets(text).into()
                }
                _ => text.into(),
            },
            fingerprint: normal::fingerprint(sql, part),
            statement,
            as_of: as_of.map(|(_, when)| when),
            offset: (char_position(first.token.span.start)).saturating_sub(1),
            notices: part
                .iter()
                .filter_map(|word| truncation_notice(sql, word))
                .collect(),
        });
    }
    Ok(out)
}

/// PostgreSQL's truncation notice, if the token is an overlong identifier.
fn truncation_notice(sql: &str, lexed: &Lexed) -> Option<SqlError> {
    let Token::Word(word) = &lexed.token.token else {
        return None;
    };
    // The source text is at least as long as the identifier.
    let text = sql.get(lexed.start..lexed.end)?;
    if text.len() <= IDENTIFIER_BYTES_MAX {
        return None;
    }
    let whole = match text.strip_prefix('"').and_then(|t| t.strip_suffix('"')) {
        Some(quoted) => quoted.replace("\"\"", "\""),
        None => text.to_ascii_lowercase(),
    };
    (whole.len() > IDENTIFIER_BYTES_MAX && whole.starts_with(&word.value)).then(|| {
        let message = format!(
            "identifier \"{whole}\" will be truncated to \"{}\"",
            word.value
        );
        SqlError::notice(Severity::Notice, SqlState::NAME_TOO_LONG, message)
    })
}

/// Parses a standalone expression (a stored default, a check).
pub fn expression(sql: &str) -> Result<Expr, SqlError> {
    let tokens = lex(sql)?;
    depth::check(&tokens)?;
    run(sql, &tokens, crate::expressions::expr::expr)
}

/// Parses a standalone query, such as a view's.
pub fn parse_query(sql: &str) -> Result<Tree<Query>, SqlError> {
    let tokens = lex(sql)?;
    depth::check(&tokens)?;
    run(sql, &tokens, crate::queries::query::query_tree)
}

/// Parses the stored form of a policy's condition, `SELECT FROM ONLY table WHERE (condition)`.
pub fn stored_policy(sql: &str) -> Result<PolicyCondition, SqlError> {
    run(sql, &lex(sql)?, |p| {
        p.expect_words(&["select", "from", "only"])?;
        p.qualified()?;
        p.expect_words(&["where"])?;
        crate::ddl::policy::condition(p)
    })
}

/// Parses the stored body of a rule.
pub fn stored_rule(sql: &str) -> Result<crate::ddl::rule::RuleBody, SqlError> {
    let tokens = lex(sql)?;
    depth::check(&tokens)?;
    run(sql, &tokens, crate::ddl::rule::body)
}

/// The character positions of each NATURAL JOIN of a query, from that keyword to the end of the right
/// operand. The syntax tree does not have them.
pub fn natural_joins(sql: &str) -> Result<Vec<Range<usize>>, SqlError> {
    let tokens = lex(sql)?;
    let join_at = |index: usize| {
        let mut p = Parser::new(sql, tokens.get(index..)?);
        let start = p.at(&["natural"]).then(|| p.position())?;
        // The word can also be a label.
        p.attempt(crate::queries::from::join)?;
        Some(start..char_position(p.previous().span.end))
    };
    Ok((0..tokens.len()).filter_map(join_at).collect())
}

/// A superset of the names of a query's WITH queries: each word between WITH, RECURSIVE or a comma, and AS or a
/// parenthesis.
pub fn cte_names(sql: &str) -> BTreeSet<String> {
    let tokens = lex(sql).unwrap_or_default();
    let name_in = |window| {
        let mut p = Parser::new(sql, window);
        let is_first = p.eat(&["with"]) || p.eat(&["recursive"]) || p.eat_token(&Token::Comma);
        let name = p.label().ok().filter(|_| is_first)?;
        (p.at(&["as"]) || p.eat_token(&Token::LParen)).then_some(name.value)
    };
    tokens.windows(3).filter_map(name_in).collect()
}

/// A superset of the items of a query's select lists: each expression after SELECT, DISTINCT, ALL, a comma or a
/// closing parenthesis, with its character positions. The syntax tree does not record where an expression ends.
pub fn list_items(sql: &str) -> Result<Vec<(Expr, Range<usize>)>, SqlError> {
    let tokens = lex(sql)?;
    let item_after = |index: usize| {
        let mut p = Parser::new(sql, tokens.get(index..)?);
        let is_before_item = matches!(p.word(), Some("select" | "distinct" | "all"))
            || matches!(p.peek().token, Token::Comma | Token::RParen);
        p.advance();
        let start = is_before_item.then(|| p.position())?;
        let item = p.attempt(crate::expressions::expr::expr)?;
        Some((item, start..char_position(p.previous().span.end)))
    };
    Ok((0..tokens.len()).filter_map(item_after).collect())
}

/// Runs a parser over all tokens of one statement.
fn run<T>(
    sql: &str,
    tokens: &[Lexed],
    f: impl FnOnce(&mut Parser<'_>) -> Parse<T>,
) -> Result<T, SqlError> {
    run_prefix(sql, tokens, |p| {
        let out = f(p)?;
        if p.finished() {
            Ok(out)
        } else {
            p.unexpected()
        }
    })
}

/// Runs a parser that need not consume all tokens.
pub(crate) fn run_prefix<T>(
    sql: &str,
    tokens: &[Lexed],
    f: impl FnOnce(&mut Parser<'_>) -> Parse<T>,
) -> Result<T, SqlError> {
    memory_limit::reserve(size_of_val(tokens))?;
    let mut p = Parser::new(sql, tokens);
    with_stack(|| f(&mut p)).map_err(|error| p.report(error))
}
