//! ``: whether a document satisfies a query, and which lexemes it must have for that.
//!
//! Ranking and headlines test parts of a document by the same rules, through [`Document`].

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::RangeInclusive;

use pontoon_base::error::SqlError;
use pontoon_base::interrupt;

use super::query::{Connective, QueryTree, Term, TextQuery};
use super::vector::Vector;
use crate::terms::TermQuery;

impl Term {
    /// `weights` has a bit for each accepted weight; 0 accepts all.
    pub fn accepts(&self, weight: u8) -> bool {
        self.weights == 0 || self.weights >> weight & 1 == 1
    }

    pub fn matches_lexeme(&self, lexeme: &str) -> bool {
        lexeme == self.lexeme || (self.is_prefix && lexeme.starts_with(&self.lexeme))
    }
}

/// Where a part of a phrase matches.
#[derive(Default)]
struct PhraseMatches {
    /// The positions of its last lexeme.
    ends: BTreeSet<usize>,
    /// It matches everywhere but at `ends`.
    is_negated: bool,
    /// The distance from its first lexeme to its last.
    width: usize,
}

impl PhraseMatches {
    fn is_empty(&self) -> bool {
        self.ends.is_empty() && !self.is_negated
    }

    /// Moves the ends to the right, as if the part had this width.
    fn widened(self, width: usize) -> Self {
        let ends = self
            .ends
            .iter()
            .map(|end| end + width - self.width)
            .collect();
        Self {
            ends,
            width,
            ..self
        }
    }

    /// The positions for which `operator` holds, given whether each of the two matches there.
    fn combine(&self, other: &Self, operator: fn(bool, bool) -> bool) -> Self {
        let is_negated = operator(self.is_negated, other.is_negated);
        let matches = |side: &Self, end| side.ends.contains(end) != side.is_negated;
        let ends = self.ends.union(&other.ends);
        let ends =
            ends.filter(|end| operator(matches(self, *end), matches(other, *end)) != is_negated);
        Self {
            ends: ends.copied().collect(),
            is_negated,
            width: self.width,
        }
    }
}

/// What a query is tested against.
pub trait Document {
    fn has(&self, term: &Term) -> bool;

    /// `None` if the term names a lexeme whose positions are not known.
    fn positions(&self, term: &Term) -> Option<BTreeSet<usize>>;
}

impl QueryTree {
    pub fn matches(&self, document: &impl Document) -> Result<bool, SqlError> {
        interrupt::check()?;
        Ok(match self {
            Self::Term(term) => document.has(term),
            Self::Not(operand) => !operand.matches(document)?,
            Self::Pair(Connective::And, a, b) => a.matches(document)? && b.matches(document)?,
            Self::Pair(Connective::Or, a, b) => a.matches(document)? || b.matches(document)?,
            Self::Pair(Connective::Phrase(_), ..) => self
                .locate(document)?
                .is_some_and(|found| !found.is_empty()),
        })
    }

    /// The positions at which the query matches as a part of a phrase; `None` if the answer depends on a
    /// lexeme whose positions are not known.
    fn locate(&self, document: &impl Document) -> Result<Option<PhraseMatches>, SqlError> {
        interrupt::check()?;
        let (connective, left, right) = match self {
            Self::Term(term) => {
                return Ok(document.positions(term).map(|ends| PhraseMatches {
                    ends,
                    ..PhraseMatches::default()
                }));
            }
            Self::Not(operand) => {
                return Ok(operand.locate(document)?.map(|found| PhraseMatches {
                    is_negated: !found.is_negated,
                    ..found
                }));
            }
            Self::Pair(connective, left, right) => (*connective, left, right),
        };
        let sides = [left.locate(document)?, right.locate(document)?];
        if connective != Connective::Or && sides.iter().flatten().any(PhraseMatches::is_empty) {
            return Ok(Some(PhraseMatches::default()));
        }
        let sides = sides.map(|side| {
            side.map(|s| {
                if s.is_empty() {
                    PhraseMatches::default()
                } else {
                    s
                }
            })
        });
        let [Some(left), Some(right)] = sides else {
            return Ok(None);
        };
        let (left, right) = match connective {
            Connective::Phrase(distance) => {
                let width = left.width + usize::from(distance) + right.width;
                (left.widened(width), right)
            }
            _ => {
                let width = left.width.max(right.width);
                (left.widened(width), right.widened(width))
            }
        };
        Ok(Some(match connective {
            Connective::Or => left.combine(&right, |a, b| a || b),
            _ => left.combine(&right, |a, b| a && b),
        }))
    }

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

impl Vector {
    /// Each lexeme that a term names, with its positions and weights.
    pub fn lexemes_matching<'a>(
        &'a self,
        term: &'a Term,
    ) -> impl Iterator<Item = (&'a String, &'a BTreeMap<u16, u8>)> {
        let from = self.lexemes.range::<String, _>(&term.lexeme..);
        from.take_while(|(lexeme, _)| term.matches_lexeme(lexeme))
    }
}

impl Document for Vector {
    fn has(&self, term: &Term) -> bool {
        self.lexemes_matching(term).any(|(_, positions)| {
            positions.is_empty() || positions.values().any(|weight| term.accepts(*weight))
        })
    }

    fn positions(&self, term: &Term) -> Option<BTreeSet<usize>> {
        let lists = || self.lexemes_matching(term).map(|(_, positions)| positions);
        let accepted = lists()
            .flatten()
            .filter(|(_, weight)| term.accepts(**weight));
        (!lists().any(BTreeMap::is_empty))
            .then(|| accepted.map(|(at, _)| usize::from(*at)).collect())
    }
}

/// For each term, its matches in the sequence of words that a ranking or a headline scans, in order: the index
/// in that sequence, and the position in the document. A term is
/// identified by its address, so that a query can have equal ones.
pub type TermHits = HashMap<*const Term, Vec<(usize, usize)>>;

/// A part of a document: the words whose index in `hits` lies within `items`.
pub struct Excerpt<'a> {
    pub hits: &'a TermHits,
    pub items: RangeInclusive<usize>,
}

impl Excerpt<'_> {
    fn hits_of(&self, term: &Term) -> impl Iterator<Item = usize> {
        let all = self
            .hits
            .get(&std::ptr::from_ref(term))
            .map_or(&[][..], Vec::as_slice);
        let from = all
            .iter()
            .skip(all.partition_point(|(index, _)| index < self.items.start()));
        from.map_while(|(index, position)| self.items.contains(index).then_some(*position))
    }
}

impl Document for Excerpt<'_> {
    fn has(&self, term: &Term) -> bool {
        self.hits_of(term).next().is_some()
    }

    fn positions(&self, term: &Term) -> Option<BTreeSet<usize>> {
        Some(self.hits_of(term).collect())
    }
}

/// The condition on lexemes by which an inverted index finds the documents that may satisfy a `tsquery`.
pub(crate) fn term_query(text: &str) -> Result<TermQuery, SqlError> {
    let tree = TextQuery::parse(text, None)?.tree;
    Ok(TermQuery::any(tree.map(|tree| tree.required_lexemes())))
}
