//! Access through inverted indexes. Conditions of the form `key operator value`, also under AND and OR, become
//! one search, which may use several indexes. It finds a superset of the rows, so the scan still tests every
//! condition.
//!
//! A *key* is an indexed column or expression. Its *terms* are the byte strings under which the index lists a
//! row, such as one for each element of an array.

use std::collections::BTreeMap;
use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_base::interrupt::catch_interrupt;
use pontoon_base::stack::with_stack;
use pontoon_bind::analysis::comparable::strip_binary_casts;
use pontoon_bind::analysis::implication::implies;
use pontoon_bind::analysis::same::same;
use pontoon_bind::definitions::index::{BoundIndex, normalized};
use pontoon_bind::tree::{ColId, Expr};
use pontoon_catalog::desc::{IndexDesc, TableDesc};
use pontoon_catalog::table::inverted::{key_prefix, span};
use pontoon_kv::Span;
use pontoon_types::registry::{EvalContext, Operator, registry};
use pontoon_types::terms::{TermKind, TermQuery};
use pontoon_types::{Datum, Oid};

use crate::access::is_constant_in_scan;
use crate::eval::{Row, eval};
use crate::node::{InvertedAccess, TermSearch};

/// A key of an inverted index that is not partial, or whose predicate the scan's conditions imply.
struct SearchableKey<'a> {
    index: &'a Arc<IndexDesc>,
    /// The number of the key in the index, from 0.
    number: u8,
    kind: TermKind,
    expr: Expr,
}

impl SearchableKey<'_> {
    /// The search for `left operator right`, if one side is this key.
    fn search(&self, operator: &Operator, [left, right]: &[Expr; 2]) -> Option<TermSearch> {
        let is_key = |side| same(strip_binary_casts(&self.expr), strip_binary_casts(side));
        let (name, operand) = match is_key(left) {
            true => (operator.name, right),
            false => (operator.commutator.filter(|_| is_key(right))?, left),
        };
        let kind_supports_operator = match self.kind {
            TermKind::Value => operator.comparison.is_some(),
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

fn search(
    condition: &Expr,
    keys: &[SearchableKey<'_>],
    scan_columns: &BTreeMap<ColId, usize>,
) -> Option<TermQuery<TermSearch>> {
    let part = |part| with_stack(|| search(part, keys, scan_columns));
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
            let operands = args.as_slice().try_into().ok()?;
            // ltree's operators with `^` have the same functions, and exist to avoid indexes.
            let operator = registry()
                .operators()
                .find(|o| o.function == *function && !o.name.starts_with('^'))?;
            let mut searches = keys.iter().filter_map(|key| key.search(operator, operands));
            searches
                .find(|found| is_constant_in_scan(&found.operand, scan_columns))
                .map(TermQuery::Leaf)
        }
        _ => None,
    }
}

/// The search that the inverted indexes of `table` offer for a scan's conditions. `bound` has the keys and
/// predicates of these indexes as bound expressions.
pub(crate) fn choose(
    table: &TableDesc,
    bound: &[Arc<BoundIndex>],
    scan_columns: &BTreeMap<ColId, usize>,
    conditions: &[Expr],
) -> Option<InvertedAccess> {
    let mut indexes = table
        .indexes
        .iter()
        .filter(|index| index.is_inverted() && !index.is_building)
        .peekable();
    indexes.peek()?;
    let conditions: Vec<Expr> = conditions.iter().cloned().map(normalized).collect();
    let mut keys = Vec::new();
    for index in indexes {
        let bound = bound.iter().find(|bound| bound.oid == index.oid);
        if let Some(bound) = bound.and_then(|bound| bound.with_statement_columns(scan_columns))
            && bound
                .predicate
                .iter()
                .all(|predicate| implies(&conditions, predicate))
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
    let searched = conditions
        .into_iter()
        .filter_map(|c| Some((search(&c, &keys, scan_columns)?, c)));
    let (searches, conditions): (Vec<_>, _) = searched.unzip();
    (!searches.is_empty()).then(|| InvertedAccess {
        search: TermQuery::all(searches),
        conditions,
    })
}

/// Computes the spans of entries to search. `row` supplies the values of outer references.
pub fn resolve(
    table: &TableDesc,
    access: &InvertedAccess,
    row: &dyn Row,
    cx: &dyn EvalContext,
    params: &[Datum],
) -> Result<TermQuery<Span>, SqlError> {
    access.search.expand(&|search| {
        let query = match eval(&search.operand, row, cx, params)? {
            Datum::Null => TermQuery::any([]),
            operand => catch_interrupt(|| (search.query)(&operand, cx))??,
        };
        let prefix = key_prefix(table, &search.index, search.key);
        query.expand(&|terms| Ok(TermQuery::Leaf(span(&prefix, terms))))
    })
}
