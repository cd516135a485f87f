//! Access through inverted indexes. Conditions of the form `key operator value`, also under AND and OR, become
//! one search, which may use several indexes. It finds a superset of the rows, so the scan still tests every
//! condition.
//!
//! A *key* is an indexed column or expression. Its *terms* are the byte strings under which the index lists a
//! row, such as one for each element of an array.

use std::sync::Arc;

use pontoon_base::stack::with_stack;
use pontoon_bind::analysis::comparable::strip_binary_casts;
use pontoon_bind::analysis::same::same;
use pontoon_bind::tree::Expr;
use pontoon_catalog::desc::IndexDesc;
use pontoon_types::Oid;
use pontoon_types::registry::{Operator, registry};
use pontoon_types::terms::{TermKind, TermQuery};

use super::index::positions_by_id;
use super::restriction::{IsOwn, is_fixed};
use super::scan::ScannedTable;
use crate::node::{IndexSearch, TermSearch};
use crate::planner::Planner;

/// A key of an inverted index that is not partial, or whose predicate the scan's conditions imply.
pub(super) struct SearchableKey<'a> {
    index: &'a Arc<IndexDesc>,
    /// The number of the key in the index, from 0.
    number: u8,
    kind: TermKind,
    expr: Expr,
}

impl SearchableKey<'_> {
    fn is(&self, expr: &Expr) -> bool {
        same(strip_binary_casts(&self.expr), strip_binary_casts(expr))
    }

    /// The search for `left operator right`, if one side is this key.
    fn search(&self, operator: &Operator, [left, right]: &[Expr; 2]) -> Option<TermSearch> {
        let (name, operand) = match self.is(left) {
            true => (operator.name, right),
            false => (operator.commutator.filter(|_| self.is(right))?, left),
        };
        let kind_supports_operator = match self.kind {
            TermKind::Value | TermKind::TrimmedValue => operator.comparison.is_some(),
            // The operators of arrays have the same names, and another meaning for empty arrays.
            TermKind::Paths => operator.left != Oid::ANYARRAY,
            _ => true,
        };
        Some(TermSearch {
            query: self.kind.query(name).filter(|_| kind_supports_operator)?,
            index: Arc::clone(self.index),
            key: self.number,
            operand: operand.clone(),
        })
    }
}

/// The search that inverted indexes offer for a condition.
pub(super) fn search(
    condition: &Expr,
    keys: &[SearchableKey<'_>],
    is_own: &IsOwn<'_>,
) -> Option<TermQuery<IndexSearch>> {
    let part = |part| with_stack(|| search(part, keys, is_own));
    match condition {
        Expr::And(parts) => {
            let parts: Vec<_> = parts.iter().filter_map(part).collect();
            (!parts.is_empty()).then(|| TermQuery::all(parts))
        }
        Expr::Or(parts) => parts
            .iter()
            .map(part)
            .collect::<Option<Vec<_>>>()
            .map(TermQuery::any),
        Expr::Call { function, args, .. } => {
            let operands: &[Expr; 2] = args.as_slice().try_into().ok()?;
            keys.iter()
                .find(|key| operands.iter().any(|side| key.is(side)))?;
            // ltree's operators with `^` have the same functions, and exist to avoid indexes.
            let operator = registry()
                .operators()
                .find(|o| o.function == *function && !o.name.starts_with('^'))?;
            let mut searches = keys.iter().filter_map(|key| key.search(operator, operands));
            searches
                .find(|found| is_fixed(&found.operand, is_own))
                .map(|found| TermQuery::Leaf(IndexSearch::Terms(found)))
        }
        _ => None,
    }
}

impl Planner<'_> {
    /// The keys of the inverted indexes that have all rows that satisfy `conditions`.
    pub(super) fn searchable_keys<'t>(
        &mut self,
        scanned: ScannedTable<'t>,
        conditions: &[Expr],
    ) -> Vec<SearchableKey<'t>> {
        let mut keys = Vec::new();
        for index in scanned
            .table
            .indexes
            .iter()
            .filter(|index| index.is_inverted() && !index.is_building)
        {
            if let Some(bound) = scanned.computed.iter().find(|bound| bound.oid == index.oid)
                && let Some(bound) = bound.with_statement_columns(&positions_by_id(scanned.columns))
                && bound
                    .predicate
                    .is_none_or(|predicate| self.implies(conditions, &predicate))
            {
                for ((number, key), expr) in (0..).zip(&index.columns).zip(bound.keys) {
                    keys.push(SearchableKey {
                        index,
                        number,
                        kind: key.term_kind(),
                        expr,
                    });
                }
            }
        }
        keys
    }
}
