//! Access path selection. Conditions of the form `column op value` become terms on the leading columns of the
//! primary storage (the rows, keyed by primary key or row id) or of an index and, once the values are known,
//! key spans.
//!
//! Invariant: the spans cover exactly the rows for which the consumed conditions are true, so a
//! consumed condition is not evaluated again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use pontoon_base::error::SqlError;
use pontoon_bind::analysis::comparable::{is_int, share_sort_keys, strip_binary_casts};
use pontoon_bind::analysis::implication::implies;
use pontoon_bind::analysis::same::same;
use pontoon_bind::definitions::index::{BoundIndex, normalized};
use pontoon_bind::tree::{ColId, Expr};
use pontoon_catalog::desc::{IndexDesc, TableDesc};
use pontoon_catalog::table::key;
use pontoon_kv::{Key, Span};
use pontoon_types::registry::{Comparison, EvalContext};
use pontoon_types::terms::TermQuery;
use pontoon_types::{Datum, Oid};

use crate::eval::{Row, eval};
use crate::node::{Access, KeyAccess, KeyRange, KeyTerm};

/// Row estimate for a table of unknown size.
pub const UNKNOWN_ROWS: f64 = 1_000.0;
/// Limit on the product of the IN list lengths over the key columns. The list that exceeds it stays a filter.
/// An array whose length is unknown at planning counts as five items.
const COMBINATIONS_MAX: usize = 4_096;
/// The guessed share of a table's rows that a partial index has.
const PARTIAL_INDEX_SHARE: f64 = 0.1;
/// The guessed share of a table's rows that a search of inverted indexes finds: more than an equality, and less
/// than a range of keys.
const SEARCH_SHARE: f64 = 0.03;

/// The constraint that a condition puts on one column. A bound's flag is true if it is inclusive.
#[derive(Debug)]
pub(crate) enum ColumnConstraint {
    Term(KeyTerm),
    Low(Expr, bool),
    High(Expr, bool),
}

/// Whether an expression can be evaluated once, before a scan.
pub(crate) fn is_constant_in_scan(e: &Expr, scan_columns: &BTreeMap<ColId, usize>) -> bool {
    !e.has_subquery()
        && !pontoon_bind::analysis::walk::is_volatile(e)
        && !e.columns().iter().any(|id| scan_columns.contains_key(id))
}

/// The key (a column or an indexed expression) that a condition constrains, and how, if an index on that key
/// can enforce the condition. `key_of` returns the caller's number for an expression that is a key.
pub(crate) fn recognise(
    condition: &Expr,
    scan_columns: &BTreeMap<ColId, usize>,
    key_of: &dyn Fn(&Expr) -> Option<usize>,
) -> Option<(usize, ColumnConstraint)> {
    let column = |e: &Expr| {
        let e = strip_binary_casts(e);
        key_of(e).map(|key| (key, e.ty().oid))
    };
    let constant = |e: &Expr| is_constant_in_scan(e, scan_columns);
    match condition {
        Expr::Call {
            args,
            comparison: Some(comparison),
            ..
        } => {
            let [left, right] = args.as_slice() else {
                return None;
            };
            let (position, oid, value, comparison) = if let Some((p, oid)) = column(left) {
                (p, oid, right, *comparison)
            } else {
                let (p, oid) = column(right)?;
                (p, oid, left, comparison.flipped())
            };
            let value = strip_binary_casts(value);
            if !constant(value) || !share_sort_keys(oid, value.ty().oid) {
                return None;
            }
            let value = value.clone();
            let bound = match comparison {
                Comparison::Eq => ColumnConstraint::Term(KeyTerm::Equal(value)),
                Comparison::Lt => ColumnConstraint::High(value, false),
                Comparison::Le => ColumnConstraint::High(value, true),
                Comparison::Gt => ColumnConstraint::Low(value, false),
                Comparison::Ge => ColumnConstraint::Low(value, true),
                Comparison::Ne => return None,
            };
            Some((position, bound))
        }
        Expr::ArrayCompare {
            left,
            comparison: Some(Comparison::Eq),
            array,
            all: false,
            ..
        } => {
            let (position, oid) = column(left)?;
            if !constant(array) {
                return None;
            }
            let element = pontoon_types::registry::registry()
                .type_info(array.ty().oid)
                .map_or(Oid::INVALID, |t| t.element);
            if !share_sort_keys(oid, element) {
                return None;
            }
            let term = match array.as_ref() {
                // The items of a multidimensional array are arrays.
                Expr::Array { items, ty } if items.iter().all(|item| item.ty().oid != ty.oid) => {
                    KeyTerm::AnyOf(items.clone())
                }
                other => KeyTerm::AnyElement(other.clone()),
            };
            Some((position, ColumnConstraint::Term(term)))
        }
        Expr::IsNull {
            arg,
            negated: false,
        } => {
            let (position, _) = column(arg)?;
            Some((position, ColumnConstraint::Term(KeyTerm::IsNull)))
        }
        _ => None,
    }
}

/// Chooses a scan's access path and removes the conditions it consumes from `conditions`. `computed` has the
/// table's partial, expression and inverted indexes. `scan_columns` maps each column of the scan to its index
/// in `table.columns`. `table_rows` is an estimate. Also returns the estimated rows before the remaining
/// conditions apply.
pub fn choose(
    table: &Arc<TableDesc>,
    computed: &[Arc<BoundIndex>],
    scan_columns: &BTreeMap<ColId, usize>,
    conditions: &mut Vec<Expr>,
    table_rows: f64,
) -> (Access, f64) {
    let position_of = |e: &Expr| match e {
        Expr::Column(id, _) => scan_columns.get(id).copied(),
        _ => None,
    };
    let bounds: Vec<Option<(usize, ColumnConstraint)>> = conditions
        .iter()
        .map(|c| recognise(c, scan_columns, &position_of))
        .collect();
    let secondary = table.indexes.iter().filter(|i| !key::is_primary(i));
    let plain = secondary.filter(|i| i.is_simple() && !i.is_building);
    let plain = plain.map(|index| candidate(Some(index), &index.positions(), &bounds, table_rows));
    let primary = candidate(None, &table.storage_key, &bounds, table_rows);
    let others = computed_candidates(table, computed, scan_columns, conditions, table_rows);
    let mut best: Option<(f64, f64, Candidate)> = None;
    for candidate in primary.into_iter().chain(plain.flatten()).chain(others) {
        let reads_per_row = if candidate.index.is_some() { 2.0 } else { 1.0 };
        let cost = candidate.rows * reads_per_row;
        if best.as_ref().is_none_or(|(c, ..)| cost < *c) {
            best = Some((cost, candidate.rows, candidate));
        }
    }
    let found_rows = (table_rows * SEARCH_SHARE).max(1.0);
    if best
        .as_ref()
        .is_none_or(|(cost, ..)| *cost > 2.0 * found_rows)
        && let Some(access) = crate::inverted::choose(table, computed, scan_columns, conditions)
    {
        return (Access::Inverted(access), found_rows);
    }
    let Some((_, rows, candidate)) = best.filter(|(cost, ..)| *cost < table_rows.max(4.0)) else {
        return (Access::Full, table_rows);
    };
    let mut are_consumed = (0..).map(|at| candidate.consumed.contains(&at));
    let consumed = conditions.extract_if(.., |_| are_consumed.next() == Some(true));
    let access = KeyAccess {
        index: candidate.index,
        equal: candidate.equal,
        range: candidate.range,
        unique: candidate.unique,
        conditions: consumed.collect(),
    };
    (Access::Key(access), rows)
}

/// A possible [`KeyAccess`], with the estimated `rows` that it reads.
struct Candidate {
    index: Option<Arc<IndexDesc>>,
    equal: Vec<KeyTerm>,
    range: Option<KeyRange>,
    unique: bool,
    /// The positions of the conditions that the keys enforce.
    consumed: BTreeSet<usize>,
    rows: f64,
}

/// The accesses through those of the partial and expression indexes `computed` that the conditions can use.
///
/// Invariant: a partial index is read only if the conditions imply its predicate. The conditions still
/// filter the rows, unless the keys enforce them.
fn computed_candidates(
    table: &TableDesc,
    computed: &[Arc<BoundIndex>],
    scan_columns: &BTreeMap<ColId, usize>,
    conditions: &[Expr],
    table_rows: f64,
) -> Vec<Candidate> {
    if computed.is_empty() || conditions.is_empty() {
        return Vec::new();
    }
    let conditions: Vec<Expr> = conditions.iter().cloned().map(normalized).collect();
    let through = |bound: &Arc<BoundIndex>| {
        let index = table
            .indexes
            .iter()
            .find(|index| index.oid == bound.oid && !index.is_inverted() && !index.is_building)?;
        let BoundIndex {
            keys, predicate, ..
        } = bound.with_statement_columns(scan_columns)?;
        let rows = match &predicate {
            Some(predicate) if !implies(&conditions, predicate) => return None,
            Some(_) => (table_rows * PARTIAL_INDEX_SHARE).max(1.0),
            None => table_rows,
        };
        let key_of = |e: &Expr| keys.iter().position(|key| same(strip_binary_casts(key), e));
        let bounds = conditions
            .iter()
            .map(|c| recognise(c, scan_columns, &key_of));
        let numbers: Vec<usize> = (0..keys.len()).collect();
        candidate(Some(index), &numbers, &bounds.collect::<Vec<_>>(), rows)
    };
    computed.iter().filter_map(through).collect()
}

/// The access through `index` (`None`: the primary storage), if it enforces any condition or is partial.
/// `bounds` has the result of [`recognise`] for each condition, and `columns` the numbers that it gives to
/// the index's keys. The selectivities are fixed guesses.
fn candidate(
    index: Option<&Arc<IndexDesc>>,
    columns: &[usize],
    bounds: &[Option<(usize, ColumnConstraint)>],
    table_rows: f64,
) -> Option<Candidate> {
    let (mut equal, mut consumed, mut range) = (Vec::new(), BTreeSet::new(), None);
    let (mut rows, mut alternatives, mut nulls) = (table_rows, 1.0, false);
    for column in columns {
        let term = bounds.iter().enumerate().find_map(|(i, b)| match b {
            Some((p, ColumnConstraint::Term(term))) if p == column => Some((i, term)),
            _ => None,
        });
        if let Some((i, term)) = term {
            if index.is_none() && matches!(term, KeyTerm::IsNull) {
                break;
            }
            let values = match term {
                KeyTerm::AnyOf(items) => items.len() as f64,
                KeyTerm::AnyElement(_) => 5.0,
                KeyTerm::IsNull => {
                    nulls = true;
                    1.0
                }
                KeyTerm::Equal(_) => 1.0,
            };
            if alternatives * values > COMBINATIONS_MAX as f64 {
                break;
            }
            alternatives *= values;
            rows /= 50.0;
            equal.push(term.clone());
            consumed.insert(i);
            continue;
        }
        let mut found = KeyRange::default();
        for (i, bound) in bounds.iter().enumerate() {
            match bound {
                Some((p, ColumnConstraint::Low(e, inclusive))) if p == column => {
                    found.low.push((e.clone(), *inclusive));
                    consumed.insert(i);
                }
                Some((p, ColumnConstraint::High(e, inclusive))) if p == column => {
                    found.high.push((e.clone(), *inclusive));
                    consumed.insert(i);
                }
                _ => {}
            }
        }
        if !(found.low.is_empty() && found.high.is_empty()) {
            rows *= if found.low.is_empty() || found.high.is_empty() {
                0.33
            } else {
                0.1
            };
            range = Some(found);
        }
        break;
    }
    if consumed.is_empty() && index.is_none_or(|index| index.predicate.is_none()) {
        return None;
    }
    let unique = equal.len() == columns.len()
        && !nulls
        && index.is_none_or(|i| i.is_unique_not_deferrable());
    let rows = if unique {
        alternatives
    } else {
        (rows * alternatives).clamp(1.0, table_rows.max(1.0))
    };
    Some(Candidate {
        index: index.cloned(),
        equal,
        range,
        unique,
        consumed,
        rows,
    })
}

/// The keys of an access with all values known.
#[derive(Debug)]
pub enum Keys {
    /// Exactly these keys (rows of the primary storage, or entries of a unique index), in order.
    Points(Vec<Key>),
    /// All keys in these spans, in order and without overlap.
    Spans(Vec<Span>),
    /// The rows that a search of these spans of inverted indexes finds.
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

/// Computes the keys of an access. `row` supplies the values of outer references.
pub fn resolve(
    table: &TableDesc,
    access: &KeyAccess,
    row: &dyn Row,
    cx: &dyn EvalContext,
    params: &[Datum],
) -> Result<Keys, SqlError> {
    let index_id = access.index.as_ref().map_or(key::PRIMARY, |i| i.id);
    let mut prefixes = vec![key::prefix(table.storage, index_id)];
    let mut part = Vec::new();
    for (at, term) in access.equal.iter().enumerate() {
        let column = KeyColumn::of(table, access.index.as_deref(), at)?;
        let values = match term {
            KeyTerm::Equal(e) => vec![eval(e, row, cx, params)?],
            KeyTerm::AnyOf(items) => items
                .iter()
                .map(|e| eval(e, row, cx, params))
                .collect::<Result<Vec<_>, _>>()?,
            KeyTerm::AnyElement(array) => match eval(array, row, cx, params)? {
                Datum::Array(array) => array.items.clone(),
                _ => Vec::new(),
            },
            KeyTerm::IsNull => vec![Datum::Null],
        };
        let is_null = matches!(term, KeyTerm::IsNull);
        let mut suffixes: Vec<Vec<u8>> = Vec::with_capacity(values.len());
        for value in values {
            part.clear();
            match fit(value, column.oid) {
                Fit::Value(value) => column.append(&value, &mut part),
                Fit::Null if is_null => column.append(&Datum::Null, &mut part),
                _ => continue,
            }
            suffixes.push(part.clone());
        }
        if suffixes.len() > 1 {
            suffixes.sort_unstable();
            suffixes.dedup();
        }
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
    let Some((start, end)) = column.bounds(range, row, cx, params)? else {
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

struct KeyColumn {
    oid: Oid,
    /// The column belongs to a secondary index, where each value begins with a NULL / NOT NULL marker byte.
    secondary: bool,
    descending: bool,
    nulls_first: bool,
}

impl KeyColumn {
    fn of(table: &TableDesc, index: Option<&IndexDesc>, at: usize) -> Result<Self, SqlError> {
        let key = match index {
            Some(index) => index
                .columns
                .get(at)
                .map(|c| (c.ty(table), c.descending, c.nulls_first)),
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

    /// The start and end key suffixes after the prefix (`None`: unbounded within the prefix), or `None` if no
    /// value satisfies `range`.
    #[expect(clippy::type_complexity, reason = "named by the doc comment")]
    fn bounds(
        &self,
        range: &KeyRange,
        row: &dyn Row,
        cx: &dyn EvalContext,
        params: &[Datum],
    ) -> Result<Option<(Option<Vec<u8>>, Option<Vec<u8>>)>, SqlError> {
        // In key order; a descending column swaps low and high.
        let (mut start, mut end): (Option<Vec<u8>>, Option<Vec<u8>>) = (None, None);
        if self.secondary {
            start = Some(vec![key::NOT_NULL_MARKER]);
            end = Some(vec![key::NOT_NULL_MARKER + 1]);
        }
        let lows = range.low.iter().map(|(e, i)| (e, *i, true));
        let highs = range.high.iter().map(|(e, i)| (e, *i, false));
        for (expr, inclusive, low) in lows.chain(highs) {
            let value = match fit(eval(expr, row, cx, params)?, self.oid) {
                Fit::Value(value) => value,
                Fit::Below if low => continue,
                Fit::Above if !low => continue,
                _ => return Ok(None),
            };
            let mut bytes = Vec::new();
            self.append(&value, &mut bytes);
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
        Ok(Some((start, end)))
    }
}
