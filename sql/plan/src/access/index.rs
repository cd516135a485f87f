//! [`OrderedIndex`]: a b-tree or the primary storage, with its keys as expressions over a scan's columns. It
//! matches restrictions and sort keys with them.

use std::collections::BTreeMap;
use std::sync::Arc;

use pontoon_bind::analysis::comparable::strip_binary_casts;
use pontoon_bind::analysis::implication::implies;
use pontoon_bind::analysis::same::same;
use pontoon_bind::definitions::index::{BoundIndex, normalized};
use pontoon_bind::tree::{ColId, Column, Expr, SortKey};
use pontoon_catalog::desc::{IndexDesc, TableDesc};
use pontoon_catalog::table::key;
use pontoon_types::Datum;
use smallvec::SmallVec;

use super::restriction::{Constraint, Restriction};
use crate::node::{KeyAccess, KeyTerm};

/// Limit on the product of the lengths of several lists. The list that exceeds it stays a filter.
const COMBINATIONS_MAX: usize = 4_096;
/// A list whose length may differ between executions counts as this long.
const UNKNOWN_ITEMS: usize = 256;

/// The numbers of the restrictions on an index's leading keys, in the order of the keys.
pub(super) type Matched = SmallVec<usize, 4>;

pub(crate) struct OrderedIndex {
    /// `None` is the primary storage.
    pub(super) desc: Option<Arc<IndexDesc>>,
    /// The order of its entries, each key with whether it can be NULL: its own keys, then the storage key.
    order: Vec<(SortKey, bool)>,
    key_count: usize,
    pub(super) predicate: Option<Expr>,
}

pub(super) fn positions_by_id(columns: &[(usize, Column)]) -> BTreeMap<ColId, usize> {
    columns
        .iter()
        .map(|(at, column)| (column.id, *at))
        .collect()
}

impl OrderedIndex {
    /// The primary storage and the usable b-trees of a table. `computed` has those that are partial or have
    /// expressions.
    pub(super) fn all<'a>(
        table: &'a TableDesc,
        computed: &'a [Arc<BoundIndex>],
        columns: &'a [(usize, Column)],
        only_unique: bool,
    ) -> impl Iterator<Item = Self> {
        let is_usable = move |index: &&Arc<IndexDesc>| {
            !(key::is_primary(index) || index.is_inverted() || index.is_building)
                && (index.is_unique() || !only_unique)
        };
        let secondary = table.indexes.iter().filter(is_usable).map(Some);
        [None]
            .into_iter()
            .chain(secondary)
            .filter_map(|desc| Self::of(table, desc, computed, columns))
    }

    fn of(
        table: &TableDesc,
        desc: Option<&Arc<IndexDesc>>,
        computed: &[Arc<BoundIndex>],
        columns: &[(usize, Column)],
    ) -> Option<Self> {
        // A key that the scan lacks matches nothing.
        let column = |position: usize| match columns.iter().find(|(at, _)| *at == position) {
            Some((_, column)) => Expr::Column(column.id, column.ty),
            None => Expr::Or(Vec::new()),
        };
        let bound = match desc.filter(|index| !index.is_simple()) {
            Some(index) => Some(
                computed
                    .iter()
                    .find(|bound| bound.oid == index.oid)?
                    .with_statement_columns(&positions_by_id(columns))?,
            ),
            None => None,
        };
        let own = desc
            .iter()
            .flat_map(|index| &index.columns)
            .enumerate()
            .map(|(at, key)| {
                let expr = bound.as_ref().and_then(|bound| bound.keys.get(at));
                let expr = expr.map_or_else(
                    || column(key.column),
                    |expr| strip_binary_casts(expr).clone(),
                );
                let is_nullable = table
                    .columns
                    .get(key.column)
                    .is_none_or(|column| !column.not_null);
                (
                    SortKey {
                        expr,
                        descending: key.descending,
                        nulls_first: key.nulls_first,
                    },
                    is_nullable,
                )
            });
        let stored = table.storage_key.iter().map(|at| {
            (
                SortKey {
                    expr: column(*at),
                    descending: false,
                    nulls_first: false,
                },
                false,
            )
        });
        Some(Self {
            desc: desc.cloned(),
            order: own.chain(stored).collect(),
            key_count: desc.map_or(table.storage_key.len(), |index| index.columns.len()),
            predicate: bound.and_then(|bound| bound.predicate),
        })
    }

    pub(super) fn id(&self) -> u32 {
        self.desc.as_ref().map_or(key::PRIMARY, |index| index.id)
    }

    pub(super) fn keys(&self) -> impl ExactSizeIterator<Item = &Expr> {
        self.order
            .iter()
            .take(self.key_count)
            .map(|(key, _)| &key.expr)
    }

    pub(super) fn is_unique(&self) -> bool {
        self.desc
            .as_ref()
            .is_none_or(|index| index.is_unique_not_deferrable())
    }

    /// Finds terms for the leading keys, and a range for the next.
    pub(super) fn matched(&self, restrictions: &[Restriction<'_>]) -> Matched {
        let (mut matched, mut combinations) = (Matched::new(), 1);
        for key in self.keys() {
            let values = |restriction: &Restriction<'_>| {
                let count = match &restriction.constraint {
                    Constraint::Range(_) => return Some(usize::MAX),
                    Constraint::Term(KeyTerm::IsNull) => return self.desc.is_some().then_some(1),
                    Constraint::Term(KeyTerm::AnyElement(Expr::Const(Datum::Array(array), _))) => {
                        array.items.len()
                    }
                    Constraint::Term(KeyTerm::AnyElement(_) | KeyTerm::AnyRow(_)) => UNKNOWN_ITEMS,
                    Constraint::Term(term) => term.operands().len(),
                };
                (count.min(combinations) == 1 || count * combinations <= COMBINATIONS_MAX)
                    .then_some(count)
            };
            let own = restrictions
                .iter()
                .enumerate()
                .filter(|(_, restriction)| same(restriction.key, key));
            let Some((count, at)) = own
                .filter_map(|(at, restriction)| Some((values(restriction)?, at)))
                .min()
            else {
                break;
            };
            matched.push(at);
            if count == usize::MAX {
                break;
            }
            combinations *= count;
        }
        matched
    }

    /// The access by some restrictions that it has matched, without their conditions.
    pub(super) fn access(&self, restrictions: &[Restriction<'_>], matched: &Matched) -> KeyAccess {
        let mut access = KeyAccess {
            index: self.desc.clone(),
            ..KeyAccess::default()
        };
        for restriction in matched.iter().filter_map(|at| restrictions.get(*at)) {
            match restriction.constraint.clone() {
                Constraint::Term(term) => access.equal.push(term),
                Constraint::Range(range) => access.range = Some(range),
            }
        }
        let has_null = access
            .equal
            .iter()
            .any(|term| matches!(term, KeyTerm::IsNull));
        access.unique = access.equal.len() == self.key_count && !has_null && self.is_unique();
        access
    }

    /// Whether it has to be read backwards for the order `wanted` among the rows that satisfy `restrictions`;
    /// `None` if neither direction has that order.
    pub(super) fn direction(
        &self,
        wanted: &[SortKey],
        restrictions: &[Restriction<'_>],
    ) -> Option<bool> {
        let is_single = |expr: &Expr| {
            restrictions
                .iter()
                .any(|own| own.is_single() && same(own.key, expr))
        };
        let (mut keys, mut passed, mut reverse) = (self.order.iter(), Vec::new(), None);
        for wanted in wanted {
            let expr = strip_binary_casts(&wanted.expr);
            let is_settled = |expr: &Expr| {
                is_single(expr) || passed.iter().any(|earlier: &&Expr| same(earlier, expr))
            };
            if is_settled(expr) {
                continue;
            }
            // After the whole storage key there are no ties.
            let Some((key, is_nullable)) = keys.find(|(key, _)| !is_settled(&key.expr)) else {
                break;
            };
            let is_reversed = *reverse.get_or_insert(key.descending != wanted.descending);
            let has_nulls = *is_nullable && !restrictions.iter().any(|own| same(own.key, expr));
            if !same(&key.expr, expr)
                || (key.descending != wanted.descending) != is_reversed
                || (has_nulls && (key.nulls_first != wanted.nulls_first) != is_reversed)
            {
                return None;
            }
            passed.push(expr);
        }
        Some(reverse == Some(true))
    }
}

/// The numbers of the conditions of the matched restrictions, each with whether it is exact.
pub(super) fn conditions_of(
    restrictions: &[Restriction<'_>],
    matched: &Matched,
) -> Vec<(usize, bool)> {
    matched
        .iter()
        .filter_map(|at| restrictions.get(*at))
        .flat_map(|own| own.conditions.iter().copied())
        .collect()
}

/// The access to rows by whole unique keys, if the conditions give one. It removes those that it enforces.
pub fn by_unique_key(
    table: &TableDesc,
    computed: &[Arc<BoundIndex>],
    columns: &[(usize, Column)],
    conditions: &mut Vec<Expr>,
) -> Option<KeyAccess> {
    if !computed.is_empty() {
        *conditions = conditions.drain(..).map(normalized).collect();
    }
    let restrictions = Restriction::all(&*conditions, &|id| {
        columns.iter().any(|(_, own)| own.id == id)
    });
    let (access, used) = OrderedIndex::all(table, computed, columns, true).find_map(|index| {
        let matched = index.matched(&restrictions);
        let access =
            (matched.len() == index.key_count).then(|| index.access(&restrictions, &matched))?;
        let has_all_rows = index
            .predicate
            .is_none_or(|predicate| implies(conditions, &predicate));
        (access.unique && has_all_rows).then(|| (access, conditions_of(&restrictions, &matched)))
    })?;
    drop(restrictions);
    let mut numbers = 0..;
    conditions.retain(|_| numbers.next().is_some_and(|at| !used.contains(&(at, true))));
    Some(access)
}
