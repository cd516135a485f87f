//! Turns an operator and its operand into a query for *terms*: the byte strings under which an inverted index
//! lists a row. `key` stands for the indexed column or expression.
//!
//! A range or multirange has a term for each *segment* (contiguous interval). That term is a *cell*: the
//! common prefix of the encodings of both bounds, which stands for all values with that prefix.

use pontoon_base::error::SqlError;

use super::extract::{
    EMPTY, TERM_BYTES_MAX, Term, TermKind, digits, element_terms, json_key_term, pair_term,
    path_term, text_of, value_term,
};
use crate::body::Args;
use crate::extension::lquery::is_of_label;
use crate::extension::trigram::{Extent, trigrams_of_pattern};
use crate::range::RangeSet;
use crate::registry::EvalContext;
use crate::{Datum, search};

/// A condition on the terms of a value. A leaf is an interval of terms with both its ends, or whatever
/// [`Self::expand`] has put in its place.
#[derive(Clone, Debug)]
pub enum TermQuery<Leaf = [Term; 2]> {
    /// The value has a term in the interval.
    Leaf(Leaf),
    /// At least that many parts hold. With 0, the index cannot exclude any row.
    AtLeast(usize, Vec<Self>),
}

/// Gives the query for `key operator operand` from the operand, which is not NULL.
pub type QueryFn = fn(&Datum, &dyn EvalContext) -> QueryResult;
type QueryResult = Result<TermQuery, SqlError>;

impl<Leaf> TermQuery<Leaf> {
    pub fn all(parts: impl IntoIterator<Item = Self>) -> Self {
        let parts = Vec::from_iter(parts);
        Self::AtLeast(parts.len(), parts)
    }

    pub fn any(parts: impl IntoIterator<Item = Self>) -> Self {
        Self::AtLeast(1, Vec::from_iter(parts))
    }

    /// Replaces each leaf by a query.
    pub fn expand<New>(
        &self,
        replace: &impl Fn(&Leaf) -> Result<TermQuery<New>, SqlError>,
    ) -> Result<TermQuery<New>, SqlError> {
        pontoon_base::stack::with_stack(|| match self {
            Self::Leaf(leaf) => replace(leaf),
            Self::AtLeast(count, parts) => {
                let parts = parts.iter().map(|part| part.expand(replace));
                Ok(TermQuery::AtLeast(*count, parts.collect::<Result<_, _>>()?))
            }
        })
    }

    pub fn leaves(&self) -> Vec<&Leaf> {
        match self {
            Self::Leaf(leaf) => vec![leaf],
            Self::AtLeast(_, parts) => parts.iter().flat_map(Self::leaves).collect(),
        }
    }
}

impl TermQuery {
    pub fn term(term: impl Into<Term>) -> Self {
        let term = term.into();
        Self::Leaf([term.clone(), term])
    }

    /// Any term that begins with `prefix`.
    pub(crate) fn prefix(prefix: impl Into<Term>) -> Self {
        let first = prefix.into();
        let mut last = first.clone();
        last.resize(TERM_BYTES_MAX, u8::MAX);
        Self::Leaf([first, last])
    }
}

fn has_all(kind: TermKind, operand: &Datum) -> QueryResult {
    Ok(TermQuery::all(
        kind.terms(operand)?.into_iter().map(TermQuery::term),
    ))
}

fn has_any(kind: TermKind, operand: &Datum) -> QueryResult {
    Ok(TermQuery::any(
        kind.terms(operand)?.into_iter().map(TermQuery::term),
    ))
}

/// Also admits empty arrays and ranges, which every operand contains.
fn or_empty(query: TermQuery) -> TermQuery {
    TermQuery::any([query, TermQuery::term([EMPTY])])
}

fn contains_elements(operand: &Datum, _: &dyn EvalContext) -> QueryResult {
    Ok(TermQuery::all(
        element_terms(operand).into_iter().map(TermQuery::term),
    ))
}

fn json_keys(operand: &Datum) -> impl Iterator<Item = TermQuery> {
    let keys = operand.elements().iter().filter_map(Datum::as_str);
    keys.map(|key| TermQuery::term(json_key_term(key)))
}

fn hstore_keys(operand: &Datum) -> impl Iterator<Item = TermQuery> {
    let keys = operand.elements().iter().filter_map(Datum::as_str);
    keys.map(|key| TermQuery::prefix(pair_term(key, None)))
}

fn like(pattern: &Datum, _: &dyn EvalContext) -> QueryResult {
    Ok(TermQuery::all(
        trigrams_of_pattern(&text_of(pattern))
            .into_iter()
            .map(TermQuery::term),
    ))
}

/// The query for a similarity operator of pg_trgm. A similarity is at most the share of the operand's trigrams
/// that the key has, so that share must reach the operator's threshold.
fn similar(extent: Extent, operand: &Datum, cx: &dyn EvalContext) -> QueryResult {
    let trigrams = TermKind::Trigrams.terms(operand)?;
    // A similarity is rounded to `real` before it is compared.
    let share = extent.threshold(cx)? - f64::from(f32::EPSILON);
    let count = (share * trigrams.len() as f64).ceil() as usize;
    Ok(TermQuery::AtLeast(
        count,
        trigrams.into_iter().map(TermQuery::term).collect(),
    ))
}

fn descendants(operand: &Datum, _: &dyn EvalContext) -> QueryResult {
    Ok(TermQuery::any(
        TermKind::Paths
            .terms(operand)?
            .into_iter()
            .map(TermQuery::prefix),
    ))
}

/// The prefixes of a term, from the empty one to the term itself.
fn prefixes(term: &[u8]) -> impl Iterator<Item = &[u8]> {
    (0..=term.len()).filter_map(|length| term.get(..length))
}

fn ancestors(operand: &Datum, _: &dyn EvalContext) -> QueryResult {
    let paths = TermKind::Paths.terms(operand)?;
    let is_path =
        |prefix: &&[u8]| matches!(prefix, [] | [.., b'.']) || prefix.len() == TERM_BYTES_MAX;
    Ok(TermQuery::any(
        paths
            .iter()
            .flat_map(|path| prefixes(path))
            .filter(is_path)
            .map(TermQuery::term),
    ))
}

/// A match of an `lquery` descends from the plain labels that the pattern begins with.
fn lquery(operand: &Datum, _: &dyn EvalContext) -> QueryResult {
    let items = operand.elements().stored_text(0)?.split('.');
    let labels: Vec<&str> = items
        .take_while(|item| item.chars().all(is_of_label))
        .collect();
    let below = (!labels.is_empty()).then(|| TermQuery::prefix(path_term(&labels.join("."))));
    Ok(TermQuery::all(below))
}

/// A cell that overlaps a range contains its lower bound, or begins between its bounds.
fn overlapping(operand: &Datum, _: &dyn EvalContext) -> QueryResult {
    let Some([lower, upper]) = RangeSet::of(operand)?
        .hull()
        .map(|hull| hull.map(|cut| digits(&cut)))
    else {
        return Ok(TermQuery::any([]));
    };
    let around = prefixes(&lower).take(lower.len()).map(TermQuery::term);
    Ok(TermQuery::any(
        around.chain([TermQuery::Leaf([lower.clone(), upper])]),
    ))
}

/// A segment that contains a range, or an element, contains its lower bound.
fn containing(operand: &Datum, _: &dyn EvalContext) -> QueryResult {
    let lower = RangeSet::of(operand)?
        .hull()
        .map(|[lower, _]| digits(&lower));
    Ok(TermQuery::all(lower.map(|lower| {
        TermQuery::any(prefixes(&lower).map(TermQuery::term))
    })))
}

impl TermKind {
    /// The query for `key operator operand`; `None` if the terms say nothing about that operator. For
    /// [`Self::Value`], the operand must have the byte encoding of the indexed type.
    #[rustfmt::skip]
    pub fn query(self, operator: &str) -> Option<QueryFn> {
        Some(match (self, operator) {
            (Self::Value, "=") => |v, _| has_all(Self::Value, v),
            (Self::Value, "<" | "<=") => |v, _| Ok(TermQuery::Leaf([Vec::new(), value_term(v)])),
            (Self::Value, ">" | ">=") => |v, _| Ok(TermQuery::Leaf([value_term(v), vec![u8::MAX; TERM_BYTES_MAX]])),
            (Self::TrimmedValue, "=") => |v, _| has_all(Self::TrimmedValue, v),
            (Self::TrimmedValue, "<" | "<=") => return Self::Value.query(operator),
            (Self::TrimmedValue, ">" | ">=") => |v, _| Ok(TermQuery::Leaf([value_term(&v.without_blanks()), vec![u8::MAX; TERM_BYTES_MAX]])),
            (Self::Elements, "=") => |v, _| has_all(Self::Elements, v),
            (Self::Elements, "@>") => contains_elements,
            (Self::Elements, "&&") => |v, _| has_any(Self::Elements, v),
            (Self::Elements, "<@") => |v, _| has_any(Self::Elements, v).map(or_empty),
            (Self::JsonScalars | Self::JsonScalarsAndKeys, "@>") => |v, _| has_all(Self::JsonScalars, v),
            (Self::JsonScalarsAndKeys, "?" | "?|") => |v, _| Ok(TermQuery::any(json_keys(v))),
            (Self::JsonScalarsAndKeys, "?&") => |v, _| Ok(TermQuery::all(json_keys(v))),
            (Self::Pairs, "@>") => |v, _| has_all(Self::Pairs, v),
            (Self::Pairs, "?" | "?|") => |v, _| Ok(TermQuery::any(hstore_keys(v))),
            (Self::Pairs, "?&") => |v, _| Ok(TermQuery::all(hstore_keys(v))),
            (Self::Lexemes, "@@" | "@@@") => |v, _| search::term_query(&text_of(v)),
            (Self::Trigrams, "=") => |v, _| has_all(Self::Trigrams, v),
            (Self::Trigrams, "~~" | "~~*") => like,
            (Self::Trigrams, "%") => |v, cx| similar(Extent::Whole, v, cx),
            (Self::Trigrams, "%>") => |v, cx| similar(Extent::AnyRun, v, cx),
            (Self::Trigrams, "%>>") => |v, cx| similar(Extent::Words, v, cx),
            (Self::Paths, "=") => |v, _| has_all(Self::Paths, v),
            (Self::Paths, "<@") => descendants,
            (Self::Paths, "@>") => ancestors,
            (Self::Paths, "~") => lquery,
            (Self::Cells, "=") => |v, _| has_all(Self::Cells, v),
            (Self::Cells, "&&") => overlapping,
            (Self::Cells, "@>") => containing,
            (Self::Cells, "<@") => |v, cx| overlapping(v, cx).map(or_empty),
            _ => return None,
        })
    }
}
