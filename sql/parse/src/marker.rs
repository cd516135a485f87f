//! Clauses that sqlparser's syntax has no place for. The parser writes each as a *marker*: an expression in a
//! nearby list of the syntax tree. The binder decodes the markers with this module.

use pontoon_base::error::{SqlError, SqlState};
use sqlparser::ast::{Expr, Ident, LockClause, ObjectName, ObjectNamePart};

use crate::cursor::{Parse, Parser};
use crate::expressions::expr::expr;
use crate::lexer::char_position;

/// The arguments of TABLESAMPLE.
pub struct Sample<'q> {
    pub method: &'q str,
    pub percent: &'q Expr,
    /// REPEATABLE.
    pub seed: Option<&'q Expr>,
}

/// ONLY and TABLESAMPLE of a table in FROM. Their markers are in sqlparser's list of table hints, `with_hints`.
pub struct TableHints<'q> {
    pub only: bool,
    pub sample: Option<Sample<'q>>,
}

impl<'q> TableHints<'q> {
    pub fn of(hints: &'q [Expr]) -> Self {
        let sample = match hints.last() {
            Some(Expr::Tuple(parts))
                if let [Expr::Identifier(method), percent, seed @ ..] = parts.as_slice() =>
            {
                Some(Sample {
                    method: &method.value,
                    percent,
                    seed: seed.first(),
                })
            }
            _ => None,
        };
        Self {
            only: matches!(hints.first(), Some(Expr::Identifier(_))),
            sample,
        }
    }

    /// The hint for ONLY.
    pub(crate) fn only() -> Expr {
        Expr::Identifier(Ident::new("only"))
    }

    /// Parses an optional TABLESAMPLE into a hint.
    pub(crate) fn parse_sample(p: &mut Parser<'_>) -> Parse<Option<Expr>> {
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
        arguments.insert(0, Expr::Identifier(method));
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
    pub(crate) fn parse(p: &mut Parser<'_>) -> Parse<Option<Expr>> {
        if !p.eat(&["exclude"]) || p.eat(&["no", "others"]) {
            return Ok(None);
        }
        match Self::WORDS.into_iter().find(|(_, words)| p.eat(words)) {
            Some((_, words)) => Ok(Some(Self::marker(words))),
            None => p.unexpected(),
        }
    }

    /// Separates the keys of PARTITION BY from the exclusion.
    pub fn split(keys: &[Expr]) -> (&[Expr], Option<Self>) {
        let found = keys.split_last().and_then(|(last, rest)| {
            let (exclusion, _) = Self::WORDS
                .into_iter()
                .find(|(_, words)| Self::marker(words) == *last)?;
            Some((rest, Some(exclusion)))
        });
        found.unwrap_or((keys, None))
    }
}

/// The parts of a locking clause that are in sqlparser's name after OF.
pub struct LockTarget<'q> {
    /// NO KEY UPDATE or KEY SHARE. The marker is an empty first part.
    pub is_weak: bool,
    /// Empty if the clause covers all items.
    pub name: &'q [ObjectNamePart],
}

impl<'q> LockTarget<'q> {
    pub fn of(clause: &'q LockClause) -> Self {
        match clause
            .of
            .as_ref()
            .map(|name| name.0.as_slice())
            .unwrap_or_default()
        {
            [ObjectNamePart::Identifier(first), name @ ..] if first.value.is_empty() => Self {
                is_weak: true,
                name,
            },
            name => Self {
                is_weak: false,
                name,
            },
        }
    }

    pub(crate) fn encoded(is_weak: bool, mut name: Option<ObjectName>) -> Option<ObjectName> {
        if is_weak {
            let parts = &mut name.get_or_insert(ObjectName(Vec::new())).0;
            parts.insert(0, ObjectNamePart::Identifier(Ident::new("")));
        }
        name
    }
}
