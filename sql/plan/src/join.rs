//! Join planning: flattens a group of inner joins into leaves and conditions, orders the leaves greedily
//! (next is the smallest one connected by an equality), and chooses a hash, lookup or nested-loop join for
//! each pair. Outer and lateral joins keep their written order.
//!
//! A *lookup join* scans its right side once for each left row, by a key that this row supplies.

use std::collections::BTreeSet;

use pontoon_base::interrupt;
use pontoon_bind::analysis::comparable::{share_sort_keys, strip_binary_casts};
use pontoon_bind::tree::{ColId, Expr, JoinKind, Rel};
use pontoon_types::registry::Comparison;

use crate::build::{RowEstimates, build, empty_if_false, extract, filter, ids};
use crate::node::{Access, JoinKey, JoinType, Op, Plan};
use crate::postpone::Postponed;
use crate::{disjunction, free};

/// Plans a group of inner joins and filters. Its leaves are the inputs that are any other operator.
pub(crate) fn inner_joins(rel: &Rel, mut conditions: Vec<Expr>, sizes: &RowEstimates<'_>) -> Plan {
    let mut leaves = Vec::new();
    flatten(rel, &mut leaves, &mut conditions);
    if let Some(plan) = empty_if_false(rel, &conditions) {
        return plan;
    }
    if leaves.len() == 1 {
        return join_leaves(&leaves, conditions, sizes);
    }
    let used = BTreeSet::from_iter(conditions.iter().flat_map(free::of_expr));
    let mut postponed = Postponed::default();
    let changed = Vec::from_iter(leaves.iter().map(|leaf| postponed.take_from(leaf, &used)));
    let leaves = Vec::from_iter(
        changed
            .iter()
            .zip(leaves)
            .map(|(changed, leaf)| changed.as_ref().unwrap_or(leaf)),
    );
    postponed.compute(join_leaves(&leaves, conditions, sizes), rel)
}

fn join_leaves(leaves: &[&Rel], conditions: Vec<Expr>, sizes: &RowEstimates<'_>) -> Plan {
    let outputs: Vec<BTreeSet<ColId>> = leaves.iter().map(|l| ids(&l.output())).collect();
    let all: BTreeSet<ColId> = outputs.iter().flatten().copied().collect();
    // Precompute the group's columns that each condition references.
    let mut pending: Vec<(Expr, BTreeSet<ColId>)> = conditions
        .into_iter()
        .map(|c| {
            let used = &free::of_expr(&c) & &all;
            (c, used)
        })
        .collect();
    add_transitive(&mut pending);
    add_implied(&mut pending, &outputs);
    if let [leaf] = leaves {
        return build(leaf, pending.into_iter().map(|(c, _)| c).collect(), sizes);
    }
    // Volatile conditions and those with subqueries over several leaves stay on top.
    let by_leaf = take_leaf_conditions(&mut pending, &outputs);
    let mut remaining: Vec<Option<(&Rel, Vec<Expr>, Plan)>> = leaves
        .iter()
        .zip(by_leaf)
        .map(|(rel, leaf_filter)| Some((*rel, leaf_filter.clone(), build(rel, leaf_filter, sizes))))
        .collect();
    let rows = |entry: &Option<(&Rel, Vec<Expr>, Plan)>| {
        entry.as_ref().map_or(f64::MAX, |(_, _, p)| p.rows)
    };
    // The first in FROM order unless another one is much smaller.
    let first = first_leaf(&remaining.iter().map(rows).collect::<Vec<_>>());
    let Some((_, _, mut current)) = remaining.get_mut(first).and_then(Option::take) else {
        return Plan {
            op: Op::Unit,
            columns: Vec::new(),
            rows: 1.0,
        };
    };
    let mut joined_columns = outputs.get(first).cloned().unwrap_or_default();
    while remaining.iter().any(Option::is_some) {
        interrupt::checkpoint();
        let mut best: Option<(bool, f64, usize)> = None;
        for (i, entry) in remaining.iter().enumerate() {
            let (Some(_), Some(output)) = (entry, outputs.get(i)) else {
                continue;
            };
            let connected = pending.iter().any(|(c, used)| {
                !used.is_disjoint(output)
                    && used
                        .iter()
                        .all(|id| joined_columns.contains(id) || output.contains(id))
                    && equality(c, &joined_columns, output).is_some()
            });
            let candidate = (!connected, rows(entry), i);
            if best.is_none_or(|b| {
                candidate
                    .0
                    .cmp(&b.0)
                    .then(candidate.1.total_cmp(&b.1))
                    .is_lt()
            }) {
                best = Some(candidate);
            }
        }
        let Some((_, _, next)) = best else { break };
        let Some((rel, leaf_filter, right)) = remaining.get_mut(next).and_then(Option::take) else {
            break;
        };
        let output = outputs.get(next).cloned().unwrap_or_default();
        let both = &joined_columns | &output;
        let mut join_conditions = Vec::new();
        pending.retain(|(c, used)| {
            let is_usable = !used.is_empty()
                && used.is_subset(&both)
                && !c.has_subquery()
                && !pontoon_bind::analysis::walk::is_volatile(c);
            if is_usable {
                join_conditions.push(c.clone());
            }
            !is_usable
        });
        current = combine(
            current,
            rel,
            leaf_filter,
            right,
            (&joined_columns, &output),
            join_conditions,
            sizes,
        );
        joined_columns = both;
    }
    filter(
        current,
        pending.into_iter().map(|(c, _)| c).collect(),
        sizes,
    )
}

/// The leaf to start with, by estimated rows: the first as written, unless another is much smaller.
fn first_leaf(rows: &[f64]) -> usize {
    let smallest = rows.iter().enumerate().min_by(|a, b| a.1.total_cmp(b.1));
    match (rows.first(), smallest) {
        (Some(first), Some((leaf, fewest))) if fewest * 5.0 < *first => leaf,
        _ => 0,
    }
}

/// Removes the conditions that need only one leaf, and returns them by leaf.
fn take_leaf_conditions(
    pending: &mut Vec<(Expr, BTreeSet<ColId>)>,
    outputs: &[BTreeSet<ColId>],
) -> Vec<Vec<Expr>> {
    let mut by_leaf: Vec<Vec<Expr>> = vec![Vec::new(); outputs.len()];
    pending.retain(|(c, used)| {
        if used.is_empty() || pontoon_bind::analysis::walk::is_volatile(c) {
            return true;
        }
        match outputs.iter().position(|o| used.is_subset(o)) {
            Some(i) => {
                if let Some(list) = by_leaf.get_mut(i) {
                    list.push(c.clone());
                }
                false
            }
            None => true,
        }
    });
    by_leaf
}

/// Adds the per-leaf conditions implied by an OR over several leaves.
fn add_implied(pending: &mut Vec<(Expr, BTreeSet<ColId>)>, outputs: &[BTreeSet<ColId>]) {
    let over_several = |used: &BTreeSet<ColId>| !outputs.iter().any(|o| used.is_subset(o));
    let mut added = Vec::new();
    for (condition, _) in pending.iter().filter(|(_, used)| over_several(used)) {
        for output in outputs {
            if let Some(implied) = disjunction::implied(condition, output) {
                let used = free::of_expr(&implied);
                added.push((implied, used));
            }
        }
    }
    pending.extend(added);
}

/// Derives `b = constant` from `a = b` and `a = constant`.
fn add_transitive(pending: &mut Vec<(Expr, BTreeSet<ColId>)>) {
    let columns = |e: &Expr| match e {
        Expr::Call {
            args,
            comparison: Some(Comparison::Eq),
            ..
        } => match args.as_slice() {
            [Expr::Column(a, ta), Expr::Column(b, tb)] if ta.oid == tb.oid => Some((*a, *b)),
            _ => None,
        },
        _ => None,
    };
    let mut added = Vec::new();
    for (condition, used) in pending.iter() {
        let (
            Expr::Call {
                args,
                comparison: Some(Comparison::Eq),
                ..
            },
            1,
        ) = (condition, used.len())
        else {
            continue;
        };
        let [Expr::Column(id, ty), Expr::Const(..) | Expr::Param(..)] = args.as_slice() else {
            continue;
        };
        interrupt::checkpoint();
        for (other, both) in pending.iter() {
            let Some((a, b)) = columns(other) else {
                continue;
            };
            if both.len() != 2 || (a != *id && b != *id) {
                continue;
            }
            let target = if a == *id { b } else { a };
            if let Some(moved) = free::substitute(condition, &|c| {
                (c == *id).then(|| Expr::Column(target, *ty))
            }) {
                added.push((moved, BTreeSet::from([target])));
            }
        }
    }
    pending.extend(added);
}

fn flatten<'a>(rel: &'a Rel, leaves: &mut Vec<&'a Rel>, conditions: &mut Vec<Expr>) {
    match rel {
        Rel::Filter { input, predicate } => {
            free::conjuncts(predicate, conditions);
            flatten(input, leaves, conditions);
        }
        Rel::Join {
            kind: JoinKind::Inner,
            left,
            right,
            on,
            lateral: false,
        } => {
            if let Some(on) = on {
                free::conjuncts(on, conditions);
            }
            flatten(left, leaves, conditions);
            flatten(right, leaves, conditions);
        }
        leaf => leaves.push(leaf),
    }
}

/// The sides of an equality between `left` and `right` columns that can be hashed.
pub(crate) fn equality(
    condition: &Expr,
    left: &BTreeSet<ColId>,
    right: &BTreeSet<ColId>,
) -> Option<JoinKey> {
    let Expr::Call {
        args,
        comparison: Some(Comparison::Eq),
        ..
    } = condition
    else {
        return None;
    };
    let [a, b] = args.as_slice() else { return None };
    let (a, b) = (strip_binary_casts(a), strip_binary_casts(b));
    if a.has_subquery() || b.has_subquery() || !share_sort_keys(a.ty().oid, b.ty().oid) {
        return None;
    }
    let (in_a, in_b) = (a.columns(), b.columns());
    let uses_only = |used: &BTreeSet<ColId>, l: &BTreeSet<ColId>, r: &BTreeSet<ColId>| {
        !used.is_disjoint(l) && used.is_disjoint(r)
    };
    if uses_only(&in_a, left, right) && uses_only(&in_b, right, left) {
        Some(JoinKey {
            left: a.clone(),
            right: b.clone(),
        })
    } else if uses_only(&in_a, right, left) && uses_only(&in_b, left, right) {
        Some(JoinKey {
            left: b.clone(),
            right: a.clone(),
        })
    } else {
        None
    }
}

/// Joins `current` with the next leaf, `rel`, on `join_conditions`. `right` is the plan of `rel` with
/// its own conditions, `leaf_filter`; a lookup join plans it again with both sets of conditions.
/// `joined_columns` are the columns of `current`, `output` those of the leaf.
fn combine(
    current: Plan,
    rel: &Rel,
    mut leaf_filter: Vec<Expr>,
    right: Plan,
    (joined_columns, output): (&BTreeSet<ColId>, &BTreeSet<ColId>),
    join_conditions: Vec<Expr>,
    sizes: &RowEstimates<'_>,
) -> Plan {
    // Look-up: the right side's scan takes its key from the left row.
    if is_scan(rel) && !join_conditions.is_empty() && current.rows <= 100.0 {
        leaf_filter.extend(join_conditions.iter().cloned());
        let lookup = build(rel, leaf_filter, sizes);
        if is_lookup(&lookup) && lookup.rows * current.rows < right.rows {
            let columns = [current.columns.as_slice(), &lookup.columns].concat();
            let rows = (current.rows * lookup.rows).max(1.0);
            let op = Op::Join {
                kind: JoinType::Inner,
                left: Box::new(current),
                right: Box::new(lookup),
                keys: Vec::new(),
                residual: Vec::new(),
                lateral: true,
            };
            return Plan { op, columns, rows };
        }
    }
    let (mut keys, mut residual) = (Vec::new(), Vec::new());
    for condition in join_conditions {
        match equality(&condition, joined_columns, output) {
            Some(key) => keys.push(key),
            None => residual.push(condition),
        }
    }
    let columns = [current.columns.as_slice(), &right.columns].concat();
    let rows = if keys.is_empty() {
        current.rows * right.rows
    } else {
        current.rows.max(right.rows)
    };
    let op = Op::Join {
        kind: JoinType::Inner,
        left: Box::new(current),
        right: Box::new(right),
        keys,
        residual,
        lateral: false,
    };
    Plan { op, columns, rows }
}

/// Outer and lateral joins.
pub(crate) fn join(
    kind: JoinKind,
    left: &Rel,
    right: &Rel,
    on: Option<&Expr>,
    lateral: bool,
    mut conditions: Vec<Expr>,
    sizes: &RowEstimates<'_>,
) -> Plan {
    let (left_ids, right_ids) = (ids(&left.output()), ids(&right.output()));
    let mut on_conditions = Vec::new();
    if let Some(on) = on {
        free::conjuncts(on, &mut on_conditions);
    }
    let movable = |c: &Expr| !pontoon_bind::analysis::walk::is_volatile(c);
    let within = |c: &Expr, side: &BTreeSet<ColId>, other: &BTreeSet<ColId>| {
        let used = free::of_expr(c);
        !used.is_disjoint(side) && used.is_disjoint(other)
    };
    // Push down WHERE conditions on the preserved side and ON conditions on the other side.
    let (mut left_filter, mut right_filter) = (Vec::new(), Vec::new());
    if matches!(kind, JoinKind::Inner | JoinKind::Left) {
        left_filter = extract(&mut conditions, |c| {
            movable(c) && within(c, &left_ids, &right_ids)
        });
        right_filter = extract(&mut on_conditions, |c| {
            movable(c) && within(c, &right_ids, &left_ids)
        });
    }
    if kind == JoinKind::Right {
        right_filter = extract(&mut conditions, |c| {
            movable(c) && within(c, &right_ids, &left_ids)
        });
        left_filter = extract(&mut on_conditions, |c| {
            movable(c) && within(c, &left_ids, &right_ids)
        });
    }
    if kind == JoinKind::Inner {
        on_conditions.append(&mut conditions);
    }
    let left_plan = build(left, left_filter, sizes);
    let mut right_plan = build(right, right_filter.clone(), sizes);
    let mut lateral = lateral;
    if kind == JoinKind::Left
        && !lateral
        && is_scan(right)
        && left_plan.rows <= 100.0
        && on_conditions
            .iter()
            .all(|c| !c.has_subquery() && !pontoon_bind::analysis::walk::is_volatile(c))
    {
        let leaf_filter = right_filter
            .into_iter()
            .chain(on_conditions.iter().cloned())
            .collect();
        let lookup = build(right, leaf_filter, sizes);
        if is_lookup(&lookup) && lookup.rows * left_plan.rows < right_plan.rows {
            right_plan = lookup;
            on_conditions.clear();
            lateral = true;
        }
    }
    let (mut keys, mut residual) = (Vec::new(), Vec::new());
    for condition in on_conditions {
        match equality(&condition, &left_ids, &right_ids) {
            Some(key) if !lateral => keys.push(key),
            _ => residual.push(condition),
        }
    }
    let columns = [left_plan.columns.as_slice(), &right_plan.columns].concat();
    let rows = left_plan.rows.max(right_plan.rows);
    let op = Op::Join {
        kind: match kind {
            JoinKind::Inner => JoinType::Inner,
            JoinKind::Left => JoinType::Left,
            JoinKind::Right => JoinType::Right,
            JoinKind::Full => JoinType::Full,
        },
        left: Box::new(left_plan),
        right: Box::new(right_plan),
        keys,
        residual,
        lateral,
    };
    filter(Plan { op, columns, rows }, conditions, sizes)
}

/// Whether `rel` is a scan, perhaps limited by policies.
fn is_scan(rel: &Rel) -> bool {
    match rel {
        Rel::Barrier { input } => matches!(&**input, Rel::Filter { input, .. } if is_scan(input)),
        rel => matches!(rel, Rel::Scan { .. } | Rel::TreeScan { .. }),
    }
}

/// Whether `plan` is a scan by primary or index key, as the right side of a lookup join must be.
fn is_lookup(plan: &Plan) -> bool {
    let scan = match &plan.op {
        Op::Scan(scan) => scan,
        Op::Append { branches, .. } => return branches.iter().all(is_lookup),
        Op::Project { input, .. } => return is_lookup(input),
        _ => return false,
    };
    // Without conditions it reads the whole of a partial index.
    matches!(&scan.access, Access::Key(key) if !key.conditions.is_empty())
        || matches!(scan.access, Access::Inverted(_))
}
