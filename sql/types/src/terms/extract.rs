//! Splits a value into *terms*: the byte strings under which an inverted index lists a row, such as one for
//! each element of an array.
//!
//! A range or multirange consists of *segments*, its contiguous intervals. Each lies between two *cuts*:
//! positions just before or after a value, or beyond all values. A *sort key* is an order-preserving encoding
//! of a value.

use std::borrow::Cow;

use pontoon_base::error::SqlError;
use pontoon_base::interrupt::catch_interrupt;
use pontoon_base::memory_limit;

use crate::Datum;
use crate::body::Args;
use crate::extension::citext::CITEXT;
use crate::extension::hstore::Hstore;
use crate::extension::trigram::trigrams;
use crate::json::{Json, parse_value};
use crate::order::opclass::OperatorClass;
use crate::order::sort_key;
use crate::range::{Cut, RangeSet};
use crate::search::Vector;

pub type Term = Vec<u8>;

/// Longer terms are truncated, which keeps their order.
pub(super) const TERM_BYTES_MAX: usize = 256;
/// The only term of an empty array or range. No other term of a range begins with this byte.
pub(super) const EMPTY: u8 = 0x10;
/// The hexadecimal digits of a range's bound that count.
const CELL_DIGITS_MAX: usize = 16;

/// What the terms of an operator class are.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TermKind {
    /// The sort key of the value itself.
    Value,
    /// That of a `bpchar`, without trailing blanks.
    TrimmedValue,
    /// The elements of an array.
    Elements,
    /// Each scalar of a jsonb value, with a hash of the keys above it.
    JsonScalars,
    /// Those, and the keys at the top level.
    JsonScalarsAndKeys,
    /// The pairs of an hstore.
    Pairs,
    /// The lexemes of a tsvector.
    Lexemes,
    /// The trigrams of a text.
    Trigrams,
    /// An ltree, or each in an array.
    Paths,
    /// For each segment of a range its *cell*: the hexadecimal digits that the sort keys of both bounds
    /// begin with. A cell contains the values whose keys begin with it, and so the whole segment.
    Cells,
}

/// Appends the form of a term in a key, which is self-delimiting and keeps the order of terms.
pub fn append_term(term: &[u8], key: &mut Vec<u8>) {
    sort_key::append_bytes(term.get(..TERM_BYTES_MAX).unwrap_or(term), key);
}

/// The sort key of a value, in which integers have one width.
pub fn value_term(value: &Datum) -> Term {
    let mut term = Vec::new();
    sort_key::append_value(
        value.as_i64().map(Datum::Int8).as_ref().unwrap_or(value),
        &mut term,
    );
    term
}

/// The leading hexadecimal digits of the sort key of a cut's value, one in each byte. The digits of a greater
/// cut never sort lower.
pub(super) fn digits(cut: &Cut) -> Term {
    let mut key = Vec::new();
    match cut {
        Cut::BelowAll => {}
        Cut::Before(value) | Cut::After(value) => sort_key::append_value(value, &mut key),
        Cut::AboveAll => key.resize(CELL_DIGITS_MAX, u8::MAX),
    }
    key.iter()
        .flat_map(|byte| [byte >> 4, byte & 15])
        .take(CELL_DIGITS_MAX)
        .collect()
}

/// The term of each element of an array.
pub(super) fn element_terms(array: &Datum) -> Vec<Term> {
    let items = array.elements().iter();
    match array {
        Datum::Array(array) if array.element == crate::Oid::BPCHAR => {
            items.map(|own| value_term(&own.without_blanks())).collect()
        }
        _ => items.map(value_term).collect(),
    }
}

fn cell([lower, upper]: &[Cut; 2]) -> Term {
    let pairs = digits(lower).into_iter().zip(digits(upper));
    pairs.map_while(|(a, b)| (a == b).then_some(a)).collect()
}

/// The text of a textual value or of a citext.
pub(super) fn text_of(value: &Datum) -> Cow<'_, str> {
    match value {
        Datum::Other(value) => (CITEXT.output)(value.bytes()).unwrap_or_default().into(),
        other => other.as_str().unwrap_or_default().into(),
    }
}

pub(super) fn json_key_term(key: &str) -> Term {
    [b"k", key.as_bytes()].concat()
}

/// Arrays add nothing to the path, since containment ignores positions.
fn add_json_scalars(value: &Json, path_hash: u32, terms: &mut Vec<Term>) {
    match value {
        Json::Array(items) => items
            .iter()
            .for_each(|item| add_json_scalars(item, path_hash, terms)),
        Json::Object(members) => {
            for (key, member) in members {
                add_json_scalars(
                    member,
                    crc32c::crc32c_append(path_hash, &json_key_term(key)),
                    terms,
                );
            }
        }
        scalar => {
            let mut term = [&b"s"[..], &path_hash.to_be_bytes()].concat();
            scalar.append_key(&crate::json::by_bytes, &mut term);
            terms.push(term);
        }
    }
}

/// The term of a pair; without a value, the start of all terms of that key.
pub(super) fn pair_term(key: &str, value: Option<&str>) -> Term {
    format!("{key}\0{}", value.unwrap_or_default()).into_bytes()
}

/// A path with a dot after each label, so that the terms of its ancestors are its prefixes.
pub(super) fn path_term(path: &str) -> Term {
    path.bytes()
        .chain((!path.is_empty()).then_some(b'.'))
        .collect()
}

impl TermKind {
    pub fn of(class: &OperatorClass) -> Self {
        match class.name {
            "array_ops" | "gin__int_ops" | "gist__int_ops" | "gist__intbig_ops" => Self::Elements,
            "jsonb_ops" => Self::JsonScalarsAndKeys,
            "jsonb_path_ops" => Self::JsonScalars,
            "gin_hstore_ops" | "gist_hstore_ops" => Self::Pairs,
            "tsvector_ops" => Self::Lexemes,
            "gin_trgm_ops" | "gist_trgm_ops" => Self::Trigrams,
            "gist_ltree_ops" | "gist__ltree_ops" => Self::Paths,
            "range_ops" | "multirange_ops" => Self::Cells,
            "bpchar_ops" | "gist_bpchar_ops" => Self::TrimmedValue,
            _ => Self::Value,
        }
    }

    /// The terms of a value: truncated, sorted and distinct. NULL has none.
    pub fn terms(self, value: &Datum) -> Result<Vec<Term>, SqlError> {
        if value.is_null() {
            return Ok(Vec::new());
        }
        let _reservation = memory_limit::reserve(value.estimated_memory().saturating_mul(4))?;
        let mut terms = catch_interrupt(|| self.split(value))??;
        if terms.is_empty() && matches!(self, Self::Elements | Self::Cells) {
            terms.push(vec![EMPTY]);
        }
        terms
            .iter_mut()
            .for_each(|term| term.truncate(TERM_BYTES_MAX));
        pontoon_base::interrupt::sort_by(&mut terms, Ord::cmp)?;
        terms.dedup();
        Ok(terms)
    }

    fn split(self, value: &Datum) -> Result<Vec<Term>, SqlError> {
        Ok(match self {
            Self::Value => vec![value_term(value)],
            Self::TrimmedValue => vec![value_term(&value.without_blanks())],
            Self::Elements => element_terms(value),
            Self::JsonScalars | Self::JsonScalarsAndKeys => {
                let (json, mut terms) = (parse_value(&text_of(value))?, Vec::new());
                add_json_scalars(&json, 0, &mut terms);
                if self == Self::JsonScalarsAndKeys {
                    terms.extend(
                        crate::json::existing_keys(&json)
                            .into_iter()
                            .map(json_key_term),
                    );
                }
                terms
            }
            Self::Pairs => Hstore::of(value)?
                .0
                .iter()
                .map(|(key, value)| pair_term(key, *value))
                .collect(),
            Self::Lexemes => Vector::parse(&text_of(value))?
                .into_lexemes()
                .map(Term::from)
                .collect(),
            Self::Trigrams => trigrams(&text_of(value))
                .into_iter()
                .map(Term::from)
                .collect(),
            Self::Paths => {
                let paths = value.elements();
                (0..paths.len())
                    .flat_map(|at| paths.stored_text(at))
                    .map(path_term)
                    .collect()
            }
            Self::Cells => RangeSet::of(value)?.0.iter().map(cell).collect(),
        })
    }
}
