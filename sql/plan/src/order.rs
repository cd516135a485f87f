//! Removes sorts whose order the underlying scan already provides.
//!
//! The primary storage (the table's rows) is ordered by primary key or row id, an index by its columns.
//! Leading key columns that the scan fixes to one value are left out of its order. A sort in exactly the
//! opposite order reverses the scan.

use std::sync::Arc;

use pontoon_base::stack::with_stack;
use pontoon_bind::tree::{ColId, Column, Expr, SortKey};
use pontoon_catalog::desc::IndexDesc;

use crate::node::{Access, KeyTerm, Op, Plan, TableScan};
use crate::prune;

/// One column of a scan's output order.
struct OrderColumn {
    column: ColId,
    descending: bool,
    /// Where NULLs are; `None` if the column has none.
    nulls_first: Option<bool>,
}

/// Removes needless sorts in the whole plan.
pub fn remove_sorts(plan: &mut Plan) {
    for child in prune::children_mut(plan) {
        with_stack(|| remove_sorts(child));
    }
    if let Op::Limit { input, .. } = &mut plan.op
        && let Op::Sort {
            input: sorted,
            keys,
        } = &mut input.op
        && sort_below_volatile_filter(sorted, keys)
    {
        **input = take(sorted);
    }
    let Op::Sort { input, keys } = &mut plan.op else {
        return;
    };
    let Some(reverse) = scan_direction_for(input, keys) else {
        return;
    };
    let mut below = take(input);
    if reverse && let Some(scan) = scan_below(&mut below) {
        scan.reverse = true;
    }
    *plan = below;
}

fn take(plan: &mut Plan) -> Plan {
    let (op, columns, rows) = (Op::Empty, Vec::new(), 0.0);
    std::mem::replace(plan, Plan { op, columns, rows })
}

/// The keys over the input of a projection, if it only passes them on.
fn keys_below(columns: &[Column], exprs: &[Expr], keys: &[SortKey]) -> Option<Vec<SortKey>> {
    let moved = keys.iter().map(|key| {
        let Expr::Column(id, _) = &key.expr else {
            return None;
        };
        let expr = exprs.get(columns.iter().position(|c| c.id == *id)?)?;
        matches!(expr, Expr::Column(..)).then(|| SortKey {
            expr: expr.clone(),
            ..key.clone()
        })
    });
    moved.collect()
}

/// Sorts the input of a volatile filter, if an index has the order; returns whether it did. PostgreSQL would read
/// that index, and call the function for no row beyond a LIMIT.
fn sort_below_volatile_filter(plan: &mut Plan, keys: &[SortKey]) -> bool {
    match (&mut plan.op, keys.first().map(|key| &key.expr)) {
        (Op::Project { input, exprs }, _) => keys_below(&plan.columns, exprs, keys)
            .is_some_and(|keys| with_stack(|| sort_below_volatile_filter(input, &keys))),
        (Op::Filter { input, conditions }, Some(Expr::Column(first, _)))
            if conditions
                .iter()
                .any(pontoon_bind::analysis::walk::is_volatile)
                && is_indexed(input, *first) =>
        {
            let (columns, rows) = (input.columns.clone(), input.rows);
            let op = Op::Sort {
                input: Box::new(take(input)),
                keys: keys.to_vec(),
            };
            **input = Plan { op, columns, rows };
            true
        }
        _ => false,
    }
}

/// Whether a column comes from a scan whose table has it in a b-tree.
fn is_indexed(plan: &Plan, column: ColId) -> bool {
    let Op::Scan(scan) = &plan.op else {
        return prune::children(plan)
            .into_iter()
            .any(|input| with_stack(|| is_indexed(input, column)));
    };
    let at = plan.columns.iter().position(|own| own.id == column);
    let position = at.and_then(|at| scan.positions.get(at));
    let ordered = scan
        .table
        .indexes
        .iter()
        .filter(|index| !index.is_inverted());
    ordered
        .flat_map(|index| &index.columns)
        .any(|key| Some(&key.column) == position)
}

/// The scan under operators that keep the order of rows.
fn scan_below(plan: &mut Plan) -> Option<&mut TableScan> {
    match &mut plan.op {
        Op::Scan(scan) => Some(scan),
        Op::Filter { input, .. } | Op::Project { input, .. } => scan_below(input),
        _ => None,
    }
}

/// Whether the scan under `plan` must be reversed to yield the order of `keys`; `None` if neither way does.
fn scan_direction_for(plan: &Plan, keys: &[SortKey]) -> Option<bool> {
    match &plan.op {
        Op::Filter { input, .. } => scan_direction_for(input, keys),
        Op::Project { input, exprs } => {
            scan_direction_for(input, &keys_below(&plan.columns, exprs, keys)?)
        }
        Op::Scan(scan) if !scan.reverse => {
            let order = order_of(scan, &plan.columns)?;
            let matches = |reverse: bool| {
                keys.len() <= order.len()
                    && keys.iter().zip(&order).all(|(key, have)| {
                        matches!(&key.expr, Expr::Column(id, _) if *id == have.column)
                            && key.descending == (have.descending != reverse)
                            && have
                                .nulls_first
                                .is_none_or(|n| key.nulls_first == (n != reverse))
                    })
            };
            if matches(false) {
                Some(false)
            } else if matches(true) {
                Some(true)
            } else {
                None
            }
        }
        _ => None,
    }
}

fn order_of(scan: &TableScan, columns: &[Column]) -> Option<Vec<OrderColumn>> {
    let (index, fixed): (Option<&Arc<IndexDesc>>, usize) = match &scan.access {
        Access::Full => (None, 0),
        Access::Inverted(_) => return None,
        Access::Part(part) if part.through_index => return None,
        Access::Part(_) => (None, 0),
        Access::Key(access) => {
            let single = |t: &KeyTerm| matches!(t, KeyTerm::Equal(_) | KeyTerm::IsNull);
            if access.unique || !access.equal.iter().all(single) {
                return None;
            }
            (access.index.as_ref(), access.equal.len())
        }
    };
    let column_at = |position: usize| -> Option<ColId> {
        let at = scan.positions.iter().position(|p| *p == position)?;
        columns.get(at).map(|c| c.id)
    };
    let mut order = Vec::new();
    match index {
        None => {
            for position in scan.table.storage_key.iter().skip(fixed) {
                let Some(column) = column_at(*position) else {
                    break;
                };
                order.push(OrderColumn {
                    column,
                    descending: false,
                    nulls_first: None,
                });
            }
        }
        Some(index) => {
            for c in index.columns.iter().skip(fixed) {
                let Some(column) = column_at(c.column) else {
                    break;
                };
                let not_null = scan.table.columns.get(c.column).is_some_and(|d| d.not_null);
                order.push(OrderColumn {
                    column,
                    descending: c.descending,
                    nulls_first: (!not_null).then_some(c.nulls_first),
                });
            }
        }
    }
    Some(order)
}
