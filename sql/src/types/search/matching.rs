//! `@@`: whether a document satisfies a query, and which lexemes it must have for that.

use std::collections::{BTreeMap, BTreeSet};

use super::query::{Connective, QueryTree, Term, TextQuery};
use super::vector::Vector;
use crate::error::SqlError;
use crate::interrupt;
use crate::types::terms::TermQuery;

impl Term {
    /// `weights` has a bit for each accepted weight; 0 accepts all.
    fn accepts(&self, weight: u8) -> bool {
        self.weights == 0 || self.weights >> weight & 1 == 1
    }
}

impl Vector {
    /// The positions and weights of each lexeme that a term names.
    fn term_positions<'a>(&'a self, term: &'a Term) -> impl Iterator<Item = &'a BTreeMap<u16, u8>> {
        let fits = |lexeme: &str| {
            lexeme == term.lexeme || (term.is_prefix && lexeme.starts_with(&term.lexeme))
        };
        let from = self.lexemes.range::<String, _>(&term.lexeme..);
        from.map_while(move |(lexeme, positions)| fits(lexeme).then_some(positions))
    }

    pub(super) fn satisfies(&self, query: &QueryTree) -> Result<bool, SqlError> {
        interrupt::check()?;
        Ok(match query {
            QueryTree::Term(term) => self.term_positions(term).any(|positions| {
                positions.is_empty() || positions.values().any(|w| term.accepts(*w))
            }),
            QueryTree::Not(operand) => !self.satisfies(operand)?,
            QueryTree::Pair(Connective::And, a, b) => self.satisfies(a)? && self.satisfies(b)?,
            QueryTree::Pair(Connective::Or, a, b) => self.satisfies(a)? || self.satisfies(b)?,
            QueryTree::Pair(Connective::Phrase(_), ..) => !self.starts(query)?.0.is_empty(),
        })
    }

    /// The start positions of a subphrase in the document, and its width: the distance from its first lexeme
    /// to its last, 0 for a single term or without a match.
    fn starts(&self, part: &QueryTree) -> Result<(BTreeSet<usize>, usize), SqlError> {
        interrupt::check()?;
        let (connective, left, right) = match part {
            QueryTree::Term(term) => {
                let positions = self
                    .term_positions(term)
                    .flatten()
                    .filter(|(_, w)| term.accepts(**w));
                return Ok((positions.map(|(at, _)| usize::from(*at)).collect(), 0));
            }
            QueryTree::Not(_) => return Err(SqlError::unsupported("! within a phrase")),
            QueryTree::Pair(connective, left, right) => (connective, left, right),
        };
        let ((mut left, left_width), (right, right_width)) =
            (self.starts(left)?, self.starts(right)?);
        Ok(match connective {
            Connective::Phrase(distance) => {
                let offset = left_width + usize::from(*distance);
                left.retain(|start| right.contains(&(start + offset)));
                let width = if left.is_empty() {
                    0
                } else {
                    offset + right_width
                };
                (left, width)
            }
            Connective::And if left.is_disjoint(&right) => (BTreeSet::new(), 0),
            Connective::And => (&left & &right, left_width.max(right_width)),
            Connective::Or => (&left | &right, left_width.max(right_width)),
        })
    }
}

impl QueryTree {
    fn required_lexemes(&self) -> TermQuery {
        match self {
            Self::Term(term) if term.is_prefix => TermQuery::prefix(&*term.lexeme),
            Self::Term(term) => TermQuery::term(&*term.lexeme),
            Self::Not(_) => TermQuery::all([]),
            Self::Pair(Connective::Or, a, b) => {
                TermQuery::any([a.required_lexemes(), b.required_lexemes()])
            }
            Self::Pair(_, a, b) => TermQuery::all([a.required_lexemes(), b.required_lexemes()]),
        }
    }
}

/// The search of an inverted index for the documents that may satisfy a `tsquery`.
pub(in crate::types) fn term_query(text: &str) -> Result<TermQuery, SqlError> {
    let tree = TextQuery::parse(text, None)?.tree;
    Ok(TermQuery::any(tree.map(|tree| tree.required_lexemes())))
}
