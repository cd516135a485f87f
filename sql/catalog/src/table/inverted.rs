//! The entries of inverted indexes (`gin`, `gist`). The value of each key (an indexed column or expression)
//! is split into *terms*: byte strings to search by, such as one for each element of an array. A row has an
//! entry for each term of each key:
//!
//! ```text
//! index prefix ‖ number of the key (1 byte) ‖ term ‖ row key without its prefix
//! ```
//!
//! An exclusion constraint adds entries that put possibly conflicting rows next to each other:
//!
//! ```text
//! index prefix ‖ 0xff ‖ values of the keys WITH = ‖ term of the first key WITH && ‖ row key without its prefix
//! ```

use pontoon_base::error::SqlError;
use pontoon_base::memory_limit;
use pontoon_kv::{Key, Span};
use pontoon_types::Datum;
use pontoon_types::registry::EvalContext;
use pontoon_types::terms::{Term, TermKind, TermQuery, append_term, value_term};

use super::key::{self, IndexedRow};
use crate::desc::{IndexColumn, IndexDesc, TableDesc};

/// Takes the place of a key's number in the entries of an exclusion constraint.
const EXCLUSION: u8 = u8::MAX;

/// The start of the entries for the key with this number.
pub fn key_prefix(table: &TableDesc, index: &IndexDesc, number: u8) -> Vec<u8> {
    let mut prefix = key::prefix(table.storage, index.id);
    prefix.push(number);
    prefix
}

fn with_term(prefix: &[u8], term: &[u8]) -> Vec<u8> {
    let mut key = prefix.to_vec();
    append_term(term, &mut key);
    key
}

/// The entries under `prefix` whose term is from `first` to `last`, inclusive.
pub fn span(prefix: &[u8], [first, last]: &[Term; 2]) -> Span {
    Span {
        start: with_term(prefix, first).into(),
        end: Span::prefix(&with_term(prefix, last)).end,
    }
}

impl IndexedRow<'_> {
    fn keys_and_values(&self) -> impl Iterator<Item = (&IndexColumn, &Datum)> {
        self.index.columns.iter().zip(self.values())
    }

    /// The keys of the row's entries in an inverted index.
    pub(crate) fn inverted_entries(
        &self,
        table: &TableDesc,
        row_key_suffix: &[u8],
    ) -> Result<Vec<Key>, SqlError> {
        let mut entries = Vec::new();
        let mut add = |prefix: Vec<u8>, terms: Vec<Term>| {
            terms.iter().try_for_each(|term| {
                let mut entry = with_term(&prefix, term);
                entry.extend_from_slice(row_key_suffix);
                let bytes = entry.len();
                memory_limit::push(&mut entries, entry.into(), bytes)
            })
        };
        for (number, (key, value)) in (0..EXCLUSION).zip(self.keys_and_values()) {
            add(
                key_prefix(table, self.index, number),
                key.term_kind().terms(value)?,
            )?;
        }
        if self.can_conflict() {
            let terms = self
                .overlap_key()
                .map(|(kind, value)| kind.terms(value))
                .transpose()?;
            add(
                self.exclusion_prefix(table),
                terms.unwrap_or_else(|| vec![Term::new()]),
            )?;
        }
        Ok(entries)
    }

    /// Whether the index has an exclusion constraint that applies to the row: no value is NULL.
    pub fn can_conflict(&self) -> bool {
        self.index.is_exclusion() && !self.values().any(Datum::is_null)
    }

    /// The keys that the exclusion constraint compares with `operator`, and their values.
    fn keys_with(&self, operator: &str) -> impl Iterator<Item = (&IndexColumn, &Datum)> {
        let keys = self.keys_and_values().zip(self.index.exclusion_operators());
        keys.filter_map(move |(key, own)| (own.name == operator).then_some(key))
    }

    fn exclusion_prefix(&self, table: &TableDesc) -> Vec<u8> {
        let mut prefix = key_prefix(table, self.index, EXCLUSION);
        for (key, value) in self.keys_with("=") {
            let term = match key.term_kind() {
                TermKind::TrimmedValue => value_term(&value.without_blanks()),
                _ => value_term(value),
            };
            append_term(&term, &mut prefix);
        }
        prefix
    }

    /// The first key WITH && whose terms can find overlaps.
    fn overlap_key(&self) -> Option<(TermKind, &Datum)> {
        let mut keys = self
            .keys_with("&&")
            .map(|(key, value)| (key.term_kind(), value));
        keys.find(|(kind, _)| kind.query("&&").is_some())
    }

    /// A key that all rows share which can conflict with this one under an exclusion constraint. It is only locked.
    pub fn conflict_group(&self, table: &TableDesc) -> Result<Key, SqlError> {
        let equal = match self.index.is_inverted() {
            true => self.exclusion_prefix(table),
            false => self.prefix(table)?,
        };
        let mut group = key_prefix(table, self.index, EXCLUSION);
        group.extend(xxhash_rust::xxh3::xxh3_64(&equal).to_be_bytes());
        Ok(group.into())
    }

    /// Spans that have an entry of every row that conflicts with this one under an exclusion constraint.
    pub fn conflict_spans(
        &self,
        table: &TableDesc,
        cx: &dyn EvalContext,
    ) -> Result<Vec<Span>, SqlError> {
        if !self.index.is_inverted() {
            return Ok(vec![Span::prefix(&self.prefix(table)?)]);
        }
        let query = self
            .overlap_key()
            .and_then(|(kind, value)| Some(kind.query("&&")?(value, cx)));
        let query = query.transpose()?.unwrap_or_else(|| TermQuery::term([]));
        let prefix = self.exclusion_prefix(table);
        Ok(query
            .leaves()
            .into_iter()
            .map(|terms| span(&prefix, terms))
            .collect())
    }
}
