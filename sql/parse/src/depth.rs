//! Bounds on how deep a statement may nest, checked on its tokens before anything recurses.
//!
//! A chain of operators, such as `(a + b) + c + d`, deepens the tree above an operand whose parentheses are
//! closed already. The token check misses that, so the expression parser also bounds the tree's [`Height`].
//!
//! Invariant: recursion over a syntax tree that leaves the parser fits the stack of `with_stack`.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::stack::too_deep;
use sqlparser::tokenizer::Token;

use crate::lexer::Lexed;

/// Nesting of parentheses, operators, CASE, subqueries.
const DEPTH_MAX: usize = 1_000;
/// Length of a chain of AND / OR.
const CHAIN_MAX: usize = 20_000;

/// The error for a statement whose operands are repeated too often when it is expanded.
pub fn too_repetitive() -> SqlError {
    SqlError::new(SqlState::STATEMENT_TOO_COMPLEX, "statement is too complex")
        .with_detail("BETWEEN, CASE, NULLIF, IN and row comparisons repeat an operand at each level of nesting.")
        .with_hint("Compute inner operands as columns of a subquery in FROM.")
}

/// The weighted number of infix and postfix operators on the longest path of an expression tree.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Height(usize);

impl Height {
    /// The weight of an operator other than AND and OR. Those weigh 1: the binder flattens their chains into
    /// lists, so later passes do not recurse over them.
    const OPERATOR_WEIGHT: usize = 5;

    /// Adds an operator on top.
    pub(crate) fn grow(&mut self, is_and_or: bool) -> Result<(), SqlError> {
        self.0 += if is_and_or { 1 } else { Self::OPERATOR_WEIGHT };
        if self.0 > CHAIN_MAX + Self::OPERATOR_WEIGHT * DEPTH_MAX {
            return Err(too_deep());
        }
        Ok(())
    }
}

/// The nesting within one pair of parentheses or brackets.
#[derive(Clone, Copy, Default)]
struct Level {
    /// Operators of the current expression; each deepens the tree.
    operators: usize,
    /// AND and OR of the current expression.
    chain: usize,
    /// Open CASE expressions, JOINs and set operations; a comma does not reset this count.
    constructs: usize,
    /// The CASE expressions among the constructs. Without one, END is a label.
    cases: usize,
}

/// Fails for a statement that nests deeper than the bounds.
pub(crate) fn check(tokens: &[Lexed]) -> Result<(), SqlError> {
    let mut stack: Vec<Level> = vec![Level::default()];
    let mut outer_depth = 0usize;
    for lexed in tokens {
        let depth = stack.len();
        let Some(top) = stack.last_mut() else { break };
        match &lexed.token.token {
            Token::LParen | Token::LBracket => {
                outer_depth += top.operators + top.constructs;
                stack.push(Level::default());
            }
            Token::RParen | Token::RBracket if depth > 1 => {
                stack.pop();
                if let Some(top) = stack.last_mut() {
                    outer_depth = outer_depth.saturating_sub(top.operators + top.constructs);
                    if matches!(lexed.token.token, Token::RBracket) {
                        top.operators += 1;
                    }
                }
            }
            Token::Comma => {
                top.operators = 0;
                top.chain = 0;
            }
            Token::Word(w) if w.quote_style.is_none() => match w.value.as_str() {
                "and" | "or" => {
                    top.operators = 0;
                    top.chain += 1;
                }
                "select" | "from" | "where" | "values" | "set" | "when" | "then" | "else"
                | "having" => {
                    top.operators = 0;
                    top.chain = 0;
                }
                "case" => (top.constructs, top.cases) = (top.constructs + 1, top.cases + 1),
                "join" | "union" | "except" | "intersect" => top.constructs += 1,
                "end" if top.cases > 0 => {
                    (top.constructs, top.cases) = (top.constructs - 1, top.cases - 1)
                }
                "not" | "is" | "collate" | "at" | "like" | "ilike" | "in" | "between"
                | "isnull" | "notnull" => top.operators += 1,
                _ => {}
            },
            Token::Eq
            | Token::Neq
            | Token::Lt
            | Token::Gt
            | Token::LtEq
            | Token::GtEq
            | Token::Plus
            | Token::Minus
            | Token::Mul
            | Token::Div
            | Token::Mod
            | Token::Caret
            | Token::DoubleColon
            | Token::CustomBinaryOperator(_) => top.operators += 1,
            _ => {}
        }
        let (operators, constructs, chain) = stack
            .last()
            .map_or((0, 0, 0), |l| (l.operators, l.constructs, l.chain));
        if depth + outer_depth + operators + constructs > DEPTH_MAX || chain > CHAIN_MAX {
            return Err(too_deep());
        }
    }
    Ok(())
}
