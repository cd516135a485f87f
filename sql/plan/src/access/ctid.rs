//! Reads a table by conditions on its `ctid`, which encodes a row's key.
//!
//! The spans may hold other rows too, so the conditions stay in the scan's filter.

use bytes::Bytes;
use pontoon_base::error::SqlError;
use pontoon_bind::analysis::same::same;
use pontoon_bind::tree::Expr;
use pontoon_catalog::desc::TableDesc;
use pontoon_catalog::table::key;
use pontoon_kv::Span;
use pontoon_types::Datum;
use pontoon_types::kinds::tid::{key_of, key_ranges};
use pontoon_types::registry::Meaning;

use super::index::OrderedIndex;
use super::keys::Operands;
use super::restriction::{Constraint, Restriction};
use super::scan::{Path, ScanChoice};
use crate::cost;
use crate::node::{Access, KeyAccess, KeyTerm};
use crate::planner::Planner;

fn is_ctid_of(primary: &OrderedIndex, expr: &Expr) -> bool {
    match expr {
        Expr::Call { function, args, .. } if function.meaning() == Meaning::CtidBound => {
            args.iter().all(|arg| is_ctid_of(primary, arg))
        }
        Expr::Call { function, args, .. } if function.meaning() == Meaning::Ctid => {
            matches!(args.as_slice(), [Expr::Row(columns, _)]
                if columns.len() == primary.keys().len()
                    && primary.keys().zip(columns).all(|(key, column)| same(key, column)))
        }
        _ => false,
    }
}

impl Planner<'_> {
    /// The path through the primary storage by a restriction on `ctid`, if there is one.
    pub(super) fn ctid_path(
        &mut self,
        choice: &ScanChoice<'_>,
        primary: &OrderedIndex,
        restrictions: &[Restriction<'_>],
    ) -> Option<Path> {
        let restriction = restrictions
            .iter()
            .filter(|own| is_ctid_of(primary, own.key) && own.constraint.operands().count() > 0)
            .min_by_key(|own| matches!(own.constraint, Constraint::Range(_)))?;
        let mut access = KeyAccess {
            is_by_ctid: true,
            ..KeyAccess::default()
        };
        let (lookups, rows) = match restriction.constraint.clone() {
            Constraint::Term(term) => {
                let values = self.term_values(&term);
                access.equal.push(term);
                (values, values.max(1.0))
            }
            // One range of pages often holds all rows.
            Constraint::Range(range) => {
                access.range = Some(range);
                (1.0, choice.estimate.rows().max(1.0))
            }
        };
        let used = restriction.conditions.iter().map(|(at, _)| (*at, false));
        let seeks = lookups * (cost::of_cache_miss(choice.estimate) + cost::SEEK);
        Some(Path::new(Access::Key(access), used.collect(), seeks, rows))
    }
}

/// The stored form of a `tid`; `None` for NULL.
fn stored(value: &Datum) -> Option<Vec<u8>> {
    match value {
        Datum::Other(value) => Some(value.bytes().to_vec()),
        _ => None,
    }
}

/// The spans of an access by `ctid`, in any order.
pub(super) fn spans(
    table: &TableDesc,
    access: &KeyAccess,
    operands: Operands<'_>,
) -> Result<Vec<Span>, SqlError> {
    let prefix = key::prefix(table.storage, key::PRIMARY);
    let whole = |suffix: &[u8]| [&prefix, suffix].concat();
    let Some(range) = &access.range else {
        let values = operands.values(access.equal.first().unwrap_or(&KeyTerm::IsNull))?;
        let keys = values.iter().filter_map(|value| key_of(&stored(value)?));
        return Ok(keys.map(|key| Span::point(&whole(&key))).collect());
    };
    let bounds = |bounds: &[(Expr, bool)]| -> Result<Option<Vec<_>>, SqlError> {
        let values = bounds.iter().map(|(bound, _)| operands.value(bound));
        values.map(|value| Ok(stored(&value?))).collect()
    };
    let (Some(lows), Some(highs)) = (bounds(&range.low)?, bounds(&range.high)?) else {
        return Ok(Vec::new());
    };
    let columns = table.storage_key.iter();
    let types = Vec::from_iter(columns.filter_map(|at| Some(table.columns.get(*at)?.ty.oid)));
    let (low, high) = (lows.into_iter().max(), highs.into_iter().min());
    let span = |[first, last]: [Vec<u8>; 2]| Span {
        start: Bytes::from(whole(&first)),
        end: Span::prefix(&whole(&last)).end,
    };
    let ranges = key_ranges(low.as_deref(), high.as_deref(), &types);
    Ok(ranges.into_iter().map(span).collect())
}
