//! Moves conditions and sort keys below an operator. A volatile condition passes only operators that keep all rows.

use pontoon_bind::analysis::comparable::strip_binary_casts;
use pontoon_bind::analysis::same::same;
use pontoon_bind::analysis::walk::{is_volatile, is_volatile_rel, parts};
use pontoon_bind::tree::{ColId, Column, Expr, Rel, SetOp, SortKey};
use pontoon_types::Oid;

use super::leakproof::is_leakproof;
use crate::access::{IsOwn, Restriction};
use crate::free::{self, extract};

/// An expression over the input of the operator that computes these columns.
pub(crate) fn over(expr: &Expr, computed: &[(Expr, Column)]) -> Option<Expr> {
    let definition = |id: ColId| {
        computed
            .iter()
            .find(|(_, column)| column.id == id)
            .map(|(expr, _)| expr)
    };
    let is_repeatable = |expr: &Expr| !is_volatile(expr) && !expr.has_subquery();
    let moves = !is_volatile(expr)
        && free::of_expr(expr)
            .into_iter()
            .filter_map(definition)
            .all(is_repeatable);
    moves.then(|| free::substitute(expr, &|id| definition(id).cloned()))?
}

/// The same for sort keys.
pub(crate) fn order_over(order: &[SortKey], computed: &[(Expr, Column)]) -> Option<Vec<SortKey>> {
    order
        .iter()
        .map(|key| {
            Some(SortKey {
                expr: over(&key.expr, computed).filter(|expr| !expr.has_subquery())?,
                ..*key
            })
        })
        .collect()
}

fn extract_over(
    conditions: &mut Vec<Expr>,
    computed: &[(Expr, Column)],
    may_move: impl Fn(&Expr) -> bool,
) -> Vec<Expr> {
    let mut below = Vec::new();
    conditions.retain(|condition| {
        let moved = may_move(condition)
            .then(|| over(condition, computed))
            .flatten();
        moved.map(|moved| below.push(moved)).is_none()
    });
    below
}

/// Whether a condition keeps or drops each group of rows with equal `keys` as a whole. It must compare them: a
/// function can tell equal values apart, such as 1.0 and 1.00.
fn keeps_groups(condition: &Expr, keys: &[Expr], is_own: &IsOwn<'_>) -> bool {
    match condition {
        Expr::And(parts) | Expr::Or(parts) => parts
            .iter()
            .all(|part| pontoon_base::stack::with_stack(|| keeps_groups(part, keys, is_own))),
        _ => Restriction::all([condition], is_own).iter().any(|own| {
            keys.iter()
                .any(|key| same(strip_binary_casts(key), own.key))
        }),
    }
}

/// Removes the conditions that may move below the operator `rel`, and returns them over its input. Those of a set
/// operation stay over its own columns.
pub(crate) fn movable(rel: &Rel, conditions: &mut Vec<Expr>) -> Vec<Expr> {
    if conditions.is_empty() {
        return Vec::new();
    }
    let (mut produced, mut is_volatile_itself) = (Vec::new(), false);
    rel.for_each_produced(&mut |column| produced.push(column.id));
    parts(
        rel,
        &mut |expr| is_volatile_itself |= is_volatile(expr),
        &mut |_| {},
    );
    let avoids = |condition: &Expr, ids: &[ColId]| {
        !free::of_expr(condition).iter().any(|id| ids.contains(id))
    };
    let by_groups = |conditions: &mut Vec<Expr>, groupings: &[&[Expr]]| {
        let own = free::ids(&rel.output());
        extract(conditions, |c| {
            !is_volatile(c)
                && groupings
                    .iter()
                    .all(|keys| keeps_groups(c, keys, &|id| own.contains(&id)))
        })
    };
    match rel {
        Rel::Sort { .. } | Rel::With { .. } => std::mem::take(conditions),
        // A volatile select list must run for every row that LIMIT returns.
        Rel::Project { input, .. }
            if is_volatile_itself && matches!(**input, Rel::Limit { .. }) =>
        {
            Vec::new()
        }
        Rel::Project { exprs, .. } => extract_over(conditions, exprs, |_| true),
        Rel::ProjectSet { .. } => extract(conditions, |c| !is_volatile(c) && avoids(c, &produced)),
        Rel::Barrier { input } => {
            let hidden = free::ids(&input.output());
            extract(conditions, |c| is_leakproof(c, &hidden))
        }
        Rel::Aggregate {
            keys, sets: None, ..
        } if !keys.is_empty() && !keys.iter().any(|(key, _)| is_volatile(key)) => {
            extract_over(conditions, keys, |c| {
                avoids(c, produced.split_at(keys.len()).1)
            })
        }
        Rel::Window { calls, .. } if !is_volatile_itself => by_groups(
            conditions,
            &Vec::from_iter(calls.iter().map(|(call, _)| call.partition.as_slice())),
        ),
        Rel::Distinct { on, .. } if !on.is_empty() => by_groups(conditions, &[on]),
        // As in PostgreSQL, the rows that the enclosing query rejects are not locked, unless there is a LIMIT.
        Rel::Lock { input, .. } if matches!(**input, Rel::Limit { .. }) => Vec::new(),
        Rel::Distinct { .. } | Rel::Lock { .. } => extract(conditions, |c| !is_volatile(c)),
        Rel::SetOp {
            op,
            all,
            left,
            right,
            columns,
        } if !is_volatile_rel(rel) => {
            // The sides may differ in the padding of a `bpchar`.
            let sides = [left, right].map(|side| side.output());
            let differs = |(own, column): (&Column, &Column)| {
                (own.ty != column.ty && (own.ty.oid != column.ty.oid || own.ty.oid == Oid::BPCHAR))
                    .then_some(column.id)
            };
            let unequal = Vec::from_iter(
                sides
                    .iter()
                    .flat_map(|side| side.iter().zip(columns).filter_map(differs)),
            );
            let unchanged = Vec::from_iter(
                free::references(columns)
                    .into_iter()
                    .zip(columns.iter().cloned()),
            );
            extract_over(conditions, &unchanged, |c| {
                avoids(c, &unequal)
                    && ((*op == SetOp::Union && *all)
                        || keeps_groups(c, &free::references(columns), &|id| {
                            produced.contains(&id)
                        }))
            })
        }
        _ => Vec::new(),
    }
}
