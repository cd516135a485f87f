//! The syntax that `query_int` and `ltxtquery` share: operands combined by `&`, `|`, `!` and parentheses.

use std::fmt::{Display, Write};
use std::str::FromStr;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::stack::with_stack;

/// Maximum number of operands, negations and parentheses, since the tree is walked recursively.
const NODES_MAX: usize = 2_000;

pub enum BooleanQuery<T> {
    Operand(T),
    Not(Box<Self>),
    And(Box<[Self; 2]>),
    Or(Box<[Self; 2]>),
}

fn syntax_error() -> SqlError {
    SqlError::new(SqlState::SYNTAX_ERROR, "syntax error")
}

struct BooleanParser<'a> {
    rest: &'a str,
    nodes: usize,
}

impl BooleanParser<'_> {
    fn eat(&mut self, c: char) -> bool {
        self.rest = self.rest.trim_start();
        self.rest
            .strip_prefix(c)
            .map(|rest| self.rest = rest)
            .is_some()
    }

    fn disjunction<T: FromStr>(&mut self) -> Result<BooleanQuery<T>, SqlError> {
        let mut query = self.conjunction()?;
        while self.eat('|') {
            query = BooleanQuery::Or(Box::new([query, self.conjunction()?]));
        }
        Ok(query)
    }

    fn conjunction<T: FromStr>(&mut self) -> Result<BooleanQuery<T>, SqlError> {
        let mut query = self.operand()?;
        while self.eat('&') {
            query = BooleanQuery::And(Box::new([query, self.operand()?]));
        }
        Ok(query)
    }

    fn operand<T: FromStr>(&mut self) -> Result<BooleanQuery<T>, SqlError> {
        self.nodes += 1;
        if self.nodes > NODES_MAX {
            let error = SqlError::new(SqlState::STATEMENT_TOO_COMPLEX, "statement too complex");
            return Err(error.with_detail(format!("A query has at most {NODES_MAX} operands.")));
        }
        if self.eat('!') {
            return Ok(BooleanQuery::Not(Box::new(with_stack(|| self.operand())?)));
        }
        if self.eat('(') {
            let inner = with_stack(|| self.disjunction())?;
            return self.eat(')').then_some(inner).ok_or_else(syntax_error);
        }
        let end = self
            .rest
            .find(|c: char| c.is_whitespace() || "&|)".contains(c));
        let (operand, rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
        self.rest = rest;
        operand
            .parse()
            .map(BooleanQuery::Operand)
            .map_err(|_| syntax_error())
    }
}

impl<T: FromStr + Display> BooleanQuery<T> {
    pub fn parse(text: &str) -> Result<Self, SqlError> {
        let mut parser = BooleanParser {
            rest: text,
            nodes: 0,
        };
        let query = parser.disjunction()?;
        parser
            .rest
            .is_empty()
            .then_some(query)
            .ok_or_else(syntax_error)
    }

    /// The text as PostgreSQL prints it.
    pub fn text(&self) -> String {
        let mut text = String::new();
        self.write(false, &mut text);
        text
    }

    fn write(&self, in_parentheses: bool, out: &mut String) {
        out.extend(in_parentheses.then_some("( "));
        match self {
            Self::Operand(operand) => {
                let _ = write!(out, "{operand}");
            }
            Self::Not(inner) => {
                out.push('!');
                inner.write(!matches!(**inner, Self::Operand(_)), out);
            }
            Self::And(pair) | Self::Or(pair) => {
                let [left, right] = &**pair;
                left.write(matches!(left, Self::Or(_)), out);
                out.push_str(if matches!(self, Self::Or(_)) {
                    " | "
                } else {
                    " & "
                });
                right.write(matches!(right, Self::Or(_)), out);
            }
        }
        out.extend(in_parentheses.then_some(" )"));
    }

    /// Evaluates the query; `is_true` gives the value of each operand.
    pub fn holds(&self, is_true: &impl Fn(&T) -> bool) -> bool {
        match self {
            Self::Operand(operand) => is_true(operand),
            Self::Not(inner) => !inner.holds(is_true),
            Self::And(pair) => pair.iter().all(|side| side.holds(is_true)),
            Self::Or(pair) => pair.iter().any(|side| side.holds(is_true)),
        }
    }
}
