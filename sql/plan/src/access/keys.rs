//! Computes the keys of an access, once its operands have values.
//!
//! Invariant: the keys cover exactly the rows for which the exact conditions of the access are true, so these are
//! not evaluated again.

use bytes::Bytes;
use pontoon_base::error::SqlError;
use pontoon_base::interrupt::catch_interrupt;
use pontoon_bind::analysis::comparable::{is_int, share_sort_keys};
use pontoon_bind::tree::Expr;
use pontoon_catalog::desc::{IndexDesc, TableDesc};
use pontoon_catalog::table::{inverted, key};
use pontoon_kv::{Key, Span};
use pontoon_types::registry::EvalContext;
use pontoon_types::terms::TermQuery;
use pontoon_types::{Datum, Oid};

use super::ctid;
use super::enclose::enclose;
use crate::eval::{Row, eval};
use crate::node::{IndexSearch, KeyAccess, KeyRange, KeyTerm, SearchAccess};

/// The source of the operands' values.
#[derive(Clone, Copy)]
pub struct Operands<'a> {
    /// The enclosing rows, and the results of subqueries.
    pub row: &'a dyn Row,
    /// Evaluates functions.
    pub cx: &'a dyn EvalContext,
    /// Values of the parameters.
    pub params: &'a [Datum],
}

impl Operands<'_> {
    pub(super) fn value(self, operand: &Expr) -> Result<Datum, SqlError> {
        eval(operand, self.row, self.cx, self.params)
    }

    /// The values that a term lists.
    pub(super) fn values(self, term: &KeyTerm) -> Result<Vec<Datum>, SqlError> {
        match term {
            KeyTerm::Equal(_) | KeyTerm::AnyOf(_) | KeyTerm::IsNull => {
                let items = term.operands().iter();
                items.map(|item| self.value(item)).collect()
            }
            KeyTerm::AnyElement(array) => Ok(match self.value(array)? {
                Datum::Array(array) => array.items.clone(),
                _ => Vec::new(),
            }),
            KeyTerm::AnyRow(Expr::Subquery(query))
                if let Some(found) = self.row.subquery(query) =>
            {
                Ok(found.rows.concat())
            }
            KeyTerm::AnyRow(_) => Err(SqlError::internal("the subquery of a key has not run")),
        }
    }

    /// Whether one of `conditions` is not true whatever the table's row, so that the `error` of a key is void.
    pub fn exclude_all(self, conditions: &[Expr], error: &SqlError) -> bool {
        // A condition that needs a column of the table fails here.
        let is_not_true = |condition| {
            let value = self.value(condition);
            value.is_ok_and(|value| !matches!(value, Datum::Bool(true)))
        };
        (error.is_data_error() || error.is_raised()) && conditions.iter().any(is_not_true)
    }
}

/// The keys of an access with all values known.
#[derive(Debug)]
pub enum Keys {
    /// Exactly these keys (rows of the primary storage, or entries of a unique index), in order.
    Points(Vec<Key>),
    /// All keys in these spans, in order and without overlap.
    Spans(Vec<Span>),
    /// The rows that a search of these spans of indexes finds.
    Search(TermQuery<Span>),
}

/// The result of converting a value to the type of a key column, which may be a narrower integer.
enum Fit {
    Value(Datum),
    /// Smaller than every value of the column's type.
    Below,
    /// Larger.
    Above,
    Null,
}

fn fit(value: Datum, oid: Oid) -> Fit {
    let narrow = |v: i64| match oid {
        Oid::INT2 => i16::try_from(v).ok().map(Datum::Int2),
        Oid::INT4 => i32::try_from(v).ok().map(Datum::Int4),
        _ => Some(Datum::Int8(v)),
    };
    match value {
        Datum::Null => Fit::Null,
        Datum::Int2(_) | Datum::Int4(_) | Datum::Int8(_) if is_int(oid) => {
            let v = value.as_i64().unwrap_or_default();
            match narrow(v) {
                Some(value) => Fit::Value(value),
                None if v < 0 => Fit::Below,
                None => Fit::Above,
            }
        }
        value => Fit::Value(value),
    }
}

fn spans_of(
    table: &TableDesc,
    access: &KeyAccess,
    operands: Operands<'_>,
) -> Result<Vec<Span>, SqlError> {
    Ok(match resolve(table, access, operands)? {
        Keys::Points(keys) => keys.iter().map(|key| Span::point(key)).collect(),
        Keys::Spans(spans) => spans,
        Keys::Search(_) => return Err(SqlError::internal("a key access is no search")),
    })
}

/// Sorts spans, and joins those that touch.
fn merged(mut spans: Vec<Span>) -> Vec<Span> {
    spans.sort_by(|a, b| a.start.cmp(&b.start));
    spans.dedup_by(|next, kept| {
        let touches = next.start <= kept.end;
        if touches && next.end > kept.end {
            kept.end = next.end.clone();
        }
        touches
    });
    spans
}

fn union_of(
    table: &TableDesc,
    alternatives: &[KeyAccess],
    operands: Operands<'_>,
) -> Result<Keys, SqlError> {
    let mut spans = Vec::new();
    for alternative in alternatives {
        spans.append(&mut spans_of(table, alternative, operands)?);
    }
    let spans = merged(spans);
    Ok(
        match alternatives.iter().all(|alternative| alternative.unique) {
            true => Keys::Points(spans.into_iter().map(|span| span.start).collect()),
            false => Keys::Spans(spans),
        },
    )
}

/// Computes the spans of entries to search.
pub fn resolve_search(
    table: &TableDesc,
    access: &SearchAccess,
    operands: Operands<'_>,
) -> Result<Keys, SqlError> {
    let spans = access.search.expand(&|search| match search {
        IndexSearch::Keys(keys) => Ok(TermQuery::any(
            spans_of(table, keys, operands)?
                .into_iter()
                .map(TermQuery::Leaf),
        )),
        IndexSearch::Terms(search) => {
            let query = match operands.value(&search.operand)? {
                Datum::Null => TermQuery::any([]),
                operand => catch_interrupt(|| (search.query)(&operand, operands.cx))??,
            };
            let prefix = inverted::key_prefix(table, &search.index, search.key);
            query.expand(&|terms| Ok(TermQuery::Leaf(inverted::span(&prefix, terms))))
        }
    });
    spans.map(Keys::Search)
}

/// Computes the keys of an access.
pub fn resolve(
    table: &TableDesc,
    access: &KeyAccess,
    operands: Operands<'_>,
) -> Result<Keys, SqlError> {
    if !access.alternatives.is_empty() {
        return union_of(table, &access.alternatives, operands);
    }
    if access.is_by_ctid {
        return Ok(Keys::Spans(merged(ctid::spans(table, access, operands)?)));
    }
    let index_id = access.index.as_ref().map_or(key::PRIMARY, |i| i.id);
    let mut prefixes = vec![key::prefix(table.storage, index_id)];
    for (at, term) in access.equal.iter().enumerate() {
        let column = KeyColumn::of(table, access.index.as_deref(), at)?;
        if let KeyTerm::Equal(operand) = term {
            match fit(operands.value(operand)?, column.oid) {
                Fit::Value(value) => prefixes
                    .iter_mut()
                    .for_each(|prefix| column.append(&value, prefix)),
                _ => prefixes.clear(),
            }
            continue;
        }
        let suffixes = column.suffixes(term, operands)?;
        if let [only] = suffixes.as_slice() {
            prefixes.iter_mut().for_each(|p| p.extend_from_slice(only));
        } else {
            prefixes = prefixes
                .iter()
                .flat_map(|p| suffixes.iter().map(move |e| [p.as_slice(), e].concat()))
                .collect();
        }
    }
    if access.unique {
        return Ok(Keys::Points(
            prefixes.into_iter().map(Bytes::from).collect(),
        ));
    }
    let Some(range) = &access.range else {
        return Ok(Keys::Spans(
            prefixes.iter().map(|p| Span::prefix(p)).collect(),
        ));
    };
    let column = KeyColumn::of(table, access.index.as_deref(), access.equal.len())?;
    let Some([start, end]) = column.bounds(range, operands)? else {
        return Ok(Keys::Spans(Vec::new()));
    };
    let spans = prefixes
        .iter()
        .map(|p| {
            let whole = Span::prefix(p);
            let at = |bytes: &Option<Vec<u8>>, otherwise: Bytes| match bytes {
                Some(b) => Bytes::from([p.as_slice(), b].concat()),
                None => otherwise,
            };
            Span {
                start: at(&start, whole.start.clone()),
                end: at(&end, whole.end),
            }
        })
        .filter(|s| s.start < s.end)
        .collect();
    Ok(Keys::Spans(spans))
}

/// The text before the first wildcard of a LIKE pattern.
fn fixed_start(pattern: &str) -> String {
    let mut chars = pattern.chars();
    let next = || match chars.next()? {
        '%' | '_' => None,
        '\\' => chars.next(),
        other => Some(other),
    };
    std::iter::from_fn(next).collect()
}

/// The start and the end of some keys, without their common prefix. `None` is unbounded within that.
type Suffixes = [Option<Vec<u8>>; 2];

/// The encoding of one column of a key.
pub(crate) struct KeyColumn {
    oid: Oid,
    /// The column belongs to a secondary index, where each value begins with a NULL / NOT NULL marker byte.
    secondary: bool,
    descending: bool,
    nulls_first: bool,
}

impl KeyColumn {
    /// Encodes values as their sort keys.
    pub(crate) fn plain(oid: Oid) -> Self {
        Self {
            oid,
            secondary: false,
            descending: false,
            nulls_first: false,
        }
    }

    fn of(table: &TableDesc, index: Option<&IndexDesc>, at: usize) -> Result<Self, SqlError> {
        let key = match index {
            Some(index) => index
                .columns
                .get(at)
                .map(|c| (c.stored_ty(table), c.descending, c.nulls_first)),
            None => table
                .storage_key
                .get(at)
                .map(|p| (table.columns.get(*p).map(|c| c.ty), false, false)),
        };
        let Some((Some(ty), descending, nulls_first)) = key else {
            return Err(SqlError::internal("a key has fewer columns"));
        };
        Ok(Self {
            oid: ty.oid,
            secondary: index.is_some(),
            descending,
            nulls_first,
        })
    }

    fn append(&self, value: &Datum, to: &mut Vec<u8>) {
        if self.secondary {
            key::append_secondary(value, self.oid, self.descending, self.nulls_first, to);
        } else {
            key::append_primary(value, self.oid, to);
        }
    }

    fn encoded(&self, value: &Datum) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(16);
        self.append(value, &mut bytes);
        bytes
    }

    /// The encoded values of a term, sorted and distinct.
    pub(crate) fn suffixes(
        &self,
        term: &KeyTerm,
        operands: Operands<'_>,
    ) -> Result<Vec<Vec<u8>>, SqlError> {
        if matches!(term, KeyTerm::IsNull) {
            return Ok(vec![self.encoded(&Datum::Null)]);
        }
        let values = operands.values(term)?;
        let encode = |value| match fit(value, self.oid) {
            Fit::Value(value) => Some(self.encoded(&value)),
            _ => None,
        };
        let mut suffixes = Vec::from_iter(values.into_iter().filter_map(encode));
        suffixes.sort_unstable();
        suffixes.dedup();
        Ok(suffixes)
    }

    /// Each bound of a range as the bytes that the keys at it begin with, whether it is inclusive, and whether it is
    /// a lower one. `None` if no value satisfies them.
    #[expect(clippy::type_complexity, reason = "named by the doc comment")]
    fn limits(
        &self,
        range: &KeyRange,
        operands: Operands<'_>,
    ) -> Result<Option<Vec<(Vec<u8>, bool, bool)>>, SqlError> {
        let mut limits = Vec::new();
        let lows = range.low.iter().map(|(e, i)| (e, *i, true));
        let highs = range.high.iter().map(|(e, i)| (e, *i, false));
        for (expr, inclusive, low) in lows.chain(highs) {
            let (value, from) = (operands.value(expr)?, expr.ty().oid);
            if !value.is_null() && !share_sort_keys(self.oid, from) {
                limits.extend(
                    enclose(value, from, self.oid, low, operands.cx)
                        .map(|value| (self.encoded(&value), true, low)),
                );
                continue;
            }
            match (fit(value, self.oid), low) {
                (Fit::Value(value), _) => limits.push((self.encoded(&value), inclusive, low)),
                (Fit::Below, true) | (Fit::Above, false) => {}
                _ => return Ok(None),
            }
        }
        for (expr, is_pattern) in &range.prefixes {
            let Datum::Text(text) = operands.value(expr)? else {
                return Ok(None);
            };
            let mut bytes = self.encoded(&if *is_pattern {
                Datum::text(fixed_start(&text))
            } else {
                Datum::Text(text)
            });
            // Without the two bytes that end a text.
            bytes.truncate(bytes.len().saturating_sub(2));
            limits.extend([(bytes.clone(), true, true), (bytes, true, false)]);
        }
        Ok(Some(limits))
    }

    /// The keys within a range; `None` if no value satisfies it.
    pub(crate) fn bounds(
        &self,
        range: &KeyRange,
        operands: Operands<'_>,
    ) -> Result<Option<Suffixes>, SqlError> {
        let Some(limits) = self.limits(range, operands)? else {
            return Ok(None);
        };
        // In key order; a descending column swaps low and high.
        let (mut start, mut end): (Option<Vec<u8>>, Option<Vec<u8>>) = (None, None);
        if self.secondary {
            start = Some(vec![key::NOT_NULL_MARKER]);
            end = Some(vec![key::NOT_NULL_MARKER + 1]);
        }
        for (bytes, inclusive, low) in limits {
            let at_start = low != self.descending;
            // A span includes its start and excludes its end, so an exclusive start or an inclusive end lies
            // after all keys that begin with `bytes`.
            let after = inclusive != at_start;
            let bytes = if after {
                let next = Span::prefix(&bytes).end;
                // The maximum value of a type has no successor within the prefix.
                match (next.is_empty(), at_start) {
                    (true, true) => return Ok(None),
                    (true, false) => continue,
                    (false, _) => next.to_vec(),
                }
            } else {
                bytes
            };
            if at_start {
                start = Some(start.map_or(bytes.clone(), |s| s.max(bytes)));
            } else {
                end = Some(end.map_or(bytes.clone(), |e| e.min(bytes)));
            }
        }
        Ok(Some([start, end]))
    }
}
