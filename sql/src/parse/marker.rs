//! Clauses that sqlparser's syntax has no place for. The parser writes each as a *marker*: an expression in a
//! nearby list of the syntax tree. The binder decodes the markers with this module.

use sqlparser::ast::{Expr, Ident};

use super::cursor::{Parse, Parser};
use super::expr::expr;
use super::lexer::char_position;
use crate::error::{SqlError, SqlState};

/// The arguments of TABLESAMPLE.
pub(crate) struct Sample<'q> {
    pub(crate) percent: &'q Expr,
    /// REPEATABLE.
    pub(crate) seed: Option<&'q Expr>,
}

/// ONLY and TABLESAMPLE of a table in FROM. Their markers are in sqlparser's list of table hints, `with_hints`.
pub(crate) struct TableHints<'q> {
    pub(crate) only: bool,
    pub(crate) sample: Option<Sample<'q>>,
}

impl<'q> TableHints<'q> {
    pub(crate) fn of(hints: &'q [Expr]) -> Self {
        let sample = match hints.last() {
            Some(Expr::Tuple(arguments)) => arguments.first().map(|percent| Sample {
                percent,
                seed: arguments.get(1),
            }),
            _ => None,
        };
        Self {
            only: matches!(hints.first(), Some(Expr::Identifier(_))),
            sample,
        }
    }

    /// The hint for ONLY.
    pub(super) fn only() -> Expr {
        Expr::Identifier(Ident::new("only"))
    }

    /// Parses an optional TABLESAMPLE into a hint.
    pub(super) fn parse_sample(p: &mut Parser<'_>) -> Parse<Option<Expr>> {
        if !p.eat(&["tablesample"]) {
            return Ok(None);
        }
        let method = p.column_id()?;
        let mut arguments = p.parens(|p| p.commas(expr))?;
        let (name, count) = (&method.value, arguments.len());
        let refuse = |state, message| {
            Err(SqlError::new(state, message)
                .at(char_position(method.span.start))
                .into())
        };
        if !matches!(name.as_str(), "bernoulli" | "system") {
            return refuse(
                SqlState::UNDEFINED_OBJECT,
                format!("tablesample method {name} does not exist"),
            );
        }
        if count != 1 {
            let message = format!("tablesample method {name} requires 1 argument, not {count}");
            return refuse(SqlState::INVALID_TABLESAMPLE_ARGUMENT, message);
        }
        if p.eat(&["repeatable"]) {
            arguments.push(p.parens(expr)?);
        }
        Ok(Some(Expr::Tuple(arguments)))
    }
}

/// EXCLUDE of a window frame. Its marker is appended to the keys of PARTITION BY: an identifier with the quote
/// character `!`, which the lexer never produces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exclusion {
    /// The row itself.
    CurrentRow,
    /// The row and its peers.
    Group,
    /// The peers of the row.
    Ties,
}

impl Exclusion {
    const WORDS: [(Self, &'static [&'static str]); 3] = [
        (Self::CurrentRow, &["current", "row"]),
        (Self::Group, &["group"]),
        (Self::Ties, &["ties"]),
    ];

    fn marker(words: &[&str]) -> Expr {
        Expr::Identifier(Ident {
            quote_style: Some('!'),
            ..Ident::new(words.concat())
        })
    }

    /// Parses an optional EXCLUDE into a marker.
    pub(super) fn parse(p: &mut Parser<'_>) -> Parse<Option<Expr>> {
        if !p.eat(&["exclude"]) || p.eat(&["no", "others"]) {
            return Ok(None);
        }
        match Self::WORDS.into_iter().find(|(_, words)| p.eat(words)) {
            Some((_, words)) => Ok(Some(Self::marker(words))),
            None => p.unexpected(),
        }
    }

    /// Separates the keys of PARTITION BY from the exclusion.
    pub(crate) fn split(keys: &[Expr]) -> (&[Expr], Option<Self>) {
        let found = keys.split_last().and_then(|(last, rest)| {
            let (exclusion, _) = Self::WORDS
                .into_iter()
                .find(|(_, words)| Self::marker(words) == *last)?;
            Some((rest, Some(exclusion)))
        });
        found.unwrap_or((keys, None))
    }
}
