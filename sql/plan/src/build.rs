//! Builds a plan from a bound relation.
//!
//! Conditions are pushed down as conjuncts; correlated subqueries among them become semi joins where
//! possible. Joins are planned in the `join` module. Row estimates are table sizes scaled by fixed guesses,
//! and affect speed and memory use.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_base::interrupt;
use pontoon_base::stack::with_stack;
use pontoon_bind::definitions::index::BoundIndex;
use pontoon_bind::tree::{ColId, Column, Expr, JoinKind, Rel, RowLock, SortKey};
use pontoon_catalog::desc::TableDesc;
use pontoon_types::Datum;
use pontoon_types::registry::Function;

use crate::access::{self, UNKNOWN_ROWS};
use crate::join::{equality, inner_joins, join};
use crate::leakproof::is_leakproof;
use crate::node::{JoinKey, JoinType, Op, Plan, TableScan};
use crate::{empty, free, prune, semi};

/// Maximum subqueries per filter that become semi joins; each deepens the plan by one level.
const SEMI_JOINS_MAX: usize = 100;

/// Row count estimate for a table by storage id (its id in keys), if available.
pub type RowEstimates<'a> = dyn Fn(u32) -> Option<f64> + Send + Sync + 'a;

/// Builds a plan that produces at least the columns `wanted`.
///
/// # Errors
/// Those of [`interrupt::check`]: ordering hundreds of joins takes seconds.
pub fn plan(rel: &Rel, wanted: &[Column], sizes: &RowEstimates<'_>) -> Result<Plan, SqlError> {
    let mut plan = interrupt::catch_interrupt(|| build(rel, Vec::new(), sizes))?;
    empty::remove_empty_joins(&mut plan);
    let needed = wanted.iter().map(|c| c.id).collect();
    prune::prune(&mut plan, &needed);
    crate::order::remove_sorts(&mut plan);
    Ok(plan)
}

/// Applies conditions to rows: subqueries as semi joins where that is possible, the rest by a
/// filter.
pub(crate) fn filter(mut input: Plan, conditions: Vec<Expr>, sizes: &RowEstimates<'_>) -> Plan {
    let mut kept = Vec::with_capacity(conditions.len());
    let mut joins = Vec::new();
    for condition in conditions {
        let semi =
            (joins.len() < SEMI_JOINS_MAX).then(|| semi::semi_join(&condition, &input.columns));
        match semi
            .flatten()
            .and_then(|s| hashed_semi_join(s, &input, sizes))
        {
            Some(join) => joins.push(join),
            None => kept.push(condition),
        }
    }
    // Conditions without subqueries make the joins' input smaller.
    let (subqueries, plain): (Vec<_>, Vec<_>) = kept.into_iter().partition(Expr::has_subquery);
    let (first, last) = if joins.is_empty() {
        ([plain, subqueries].concat(), Vec::new())
    } else {
        (plain, subqueries)
    };
    input = filtered(input, first);
    for (kind, right, keys, residual) in joins {
        let (columns, rows) = (input.columns.clone(), (input.rows * 0.5).max(1.0));
        let op = Op::Join {
            kind,
            left: Box::new(input),
            right: Box::new(right),
            keys,
            residual,
            lateral: false,
        };
        input = Plan { op, columns, rows };
    }
    filtered(input, last)
}

/// Semi or anti, the right input, the hash keys, and the residual conditions.
type HashedSemi = (JoinType, Plan, Vec<JoinKey>, Vec<Expr>);

/// The parts of a semi join if it has a key to hash.
fn hashed_semi_join(
    join: semi::SemiJoin,
    input: &Plan,
    sizes: &RowEstimates<'_>,
) -> Option<HashedSemi> {
    let left = ids(&input.columns);
    let right_ids = ids(&join.right.output());
    let (mut keys, mut residual) = (Vec::new(), Vec::new());
    for condition in join.conditions {
        match equality(&condition, &left, &right_ids) {
            Some(key) => keys.push(key),
            None => residual.push(condition),
        }
    }
    (!keys.is_empty()).then(|| {
        (
            join.kind,
            build(&join.right, Vec::new(), sizes),
            keys,
            residual,
        )
    })
}

/// Puts `conditions`, if there are any, into one `Op::Filter`. Unlike `filter`, it builds no semi joins.
fn filtered(input: Plan, conditions: Vec<Expr>) -> Plan {
    if conditions.is_empty() {
        return input;
    }
    let columns = input.columns.clone();
    let rows = (input.rows * 0.3_f64.powi(i32::try_from(conditions.len()).unwrap_or(3))).max(1.0);
    Plan {
        op: Op::Filter {
            input: Box::new(input),
            conditions,
        },
        columns,
        rows,
    }
}

/// Builds a plan with exactly the columns of `rel` in their order, which join ordering may otherwise change.
/// Set operations and CTEs match columns by position.
fn build_positional(rel: &Rel, sizes: &RowEstimates<'_>) -> Plan {
    let wanted = rel.output();
    let plan = build(rel, Vec::new(), sizes);
    if plan
        .columns
        .iter()
        .map(|c| c.id)
        .eq(wanted.iter().map(|c| c.id))
    {
        return plan;
    }
    let rows = plan.rows;
    let exprs = wanted.iter().map(|c| Expr::Column(c.id, c.ty)).collect();
    Plan {
        op: Op::Project {
            input: Box::new(plan),
            exprs,
        },
        columns: wanted,
        rows,
    }
}

pub(crate) fn ids(columns: &[Column]) -> BTreeSet<ColId> {
    columns.iter().map(|c| c.id).collect()
}

/// Removes and returns the elements for which `f` is true.
pub(crate) fn extract(from: &mut Vec<Expr>, mut f: impl FnMut(&Expr) -> bool) -> Vec<Expr> {
    let (out, kept) = std::mem::take(from).into_iter().partition(|e| f(e));
    *from = kept;
    out
}

/// An operator with the conditions that stay above it.
fn with_conditions(
    op: Op,
    columns: Vec<Column>,
    rows: f64,
    conditions: Vec<Expr>,
    sizes: &RowEstimates<'_>,
) -> Plan {
    filter(Plan { op, columns, rows }, conditions, sizes)
}

/// Builds `rel` with `conditions` applied; they name columns of `rel` or of enclosing rows.
pub(crate) fn build(rel: &Rel, conditions: Vec<Expr>, sizes: &RowEstimates<'_>) -> Plan {
    interrupt::checkpoint();
    with_stack(|| build_operator(rel, conditions, sizes))
}

/// An empty plan if a condition is constant false or NULL. The input is then never evaluated, so it cannot
/// fail.
pub(crate) fn empty_if_false(rel: &Rel, conditions: &[Expr]) -> Option<Plan> {
    let is_never = |condition: &Expr| {
        let constant = matches!(condition, Expr::Const(..));
        constant && !matches!(condition, Expr::Const(Datum::Bool(true), _))
    };
    conditions.iter().any(is_never).then(|| Plan {
        op: Op::Empty,
        columns: rel.output(),
        rows: 0.0,
    })
}

#[expect(clippy::too_many_lines, reason = "one arm for each operator")]
fn build_operator(rel: &Rel, conditions: Vec<Expr>, sizes: &RowEstimates<'_>) -> Plan {
    if let Some(plan) = empty_if_false(rel, &conditions) {
        return plan;
    }
    match rel {
        Rel::Unit => with_conditions(Op::Unit, Vec::new(), 1.0, conditions, sizes),
        Rel::Scan {
            table,
            columns,
            indexes,
        } => {
            table.check_populated().unwrap_or_else(interrupt::unwind);
            table_scan(table, columns, indexes, conditions, sizes)
        }
        Rel::TreeScan { tree, columns } => {
            crate::append::tree_scan(tree, columns, conditions, sizes)
        }
        Rel::Virtual { table, columns } => {
            let key = crate::catalog_key::find(table, columns, &conditions).map(Box::new);
            let rows = if key.is_some() { 10.0 } else { 200.0 };
            let op = Op::Virtual {
                table,
                key,
                positions: columns.iter().map(|(p, _)| *p).collect(),
            };
            let columns = columns.iter().map(|(_, c)| c.clone()).collect();
            with_conditions(op, columns, rows, conditions, sizes)
        }
        Rel::Values { rows, columns } => {
            let guess = rows.len() as f64;
            let op = Op::Values(rows.clone());
            with_conditions(op, columns.clone(), guess, conditions, sizes)
        }
        Rel::FunctionScan {
            function,
            args,
            columns,
            ordinality,
        } => {
            let op = Op::Function {
                function,
                args: args.clone(),
                ordinality: ordinality.is_some(),
            };
            let columns = columns.iter().chain(ordinality).cloned().collect();
            with_conditions(op, columns, 100.0, conditions, sizes)
        }
        Rel::Project { input, exprs } => project(input, exprs, conditions, sizes),
        Rel::ProjectSet { input, sets } => project_set(input, sets, conditions, sizes),
        Rel::Filter { .. } => inner_joins(rel, conditions, sizes),
        Rel::Barrier { input } => barrier(input, conditions, sizes),
        Rel::Join {
            kind: JoinKind::Inner,
            lateral: false,
            ..
        } => inner_joins(rel, conditions, sizes),
        Rel::Join {
            kind,
            left,
            right,
            on,
            lateral,
        } => join(*kind, left, right, on.as_ref(), *lateral, conditions, sizes),
        Rel::Aggregate { .. } => aggregate(rel, conditions, sizes),
        Rel::Window { input, calls } => {
            let input = build(input, Vec::new(), sizes);
            let (mut columns, rows) = (input.columns.clone(), input.rows);
            columns.extend(calls.iter().map(|(_, c)| c.clone()));
            let op = Op::Window {
                input: Box::new(input),
                calls: calls.iter().map(|(c, _)| c.clone()).collect(),
            };
            with_conditions(op, columns, rows, conditions, sizes)
        }
        Rel::Distinct { input, on } => distinct(input, on, conditions, sizes),
        Rel::Sort { input, keys } => sort(build(input, conditions, sizes), keys),
        Rel::Limit {
            input,
            limit,
            offset,
            with_ties,
        } => {
            let input = build(input, Vec::new(), sizes);
            let (columns, mut rows) = (input.columns.clone(), input.rows);
            if let Some(Expr::Const(n, _)) = limit {
                rows = rows.min(n.as_i64().unwrap_or(i64::MAX) as f64);
            }
            let op = Op::Limit {
                input: Box::new(input),
                limit: limit.clone(),
                offset: offset.clone(),
                with_ties: with_ties.clone(),
            };
            with_conditions(op, columns, rows, conditions, sizes)
        }
        Rel::Lock { input, locks } => lock(input, locks, conditions, sizes),
        Rel::SetOp {
            op,
            all,
            left,
            right,
            columns,
        } => {
            let (left, right) = (
                build_positional(left, sizes),
                build_positional(right, sizes),
            );
            let rows = left.rows + right.rows;
            let op = Op::SetOp {
                op: *op,
                all: *all,
                left: Box::new(left),
                right: Box::new(right),
            };
            with_conditions(op, columns.clone(), rows, conditions, sizes)
        }
        Rel::With { .. } => with(rel, conditions, sizes),
        Rel::CteRef { cte, columns } => {
            let op = Op::CteRef {
                cte: *cte,
                positions: (0..columns.len()).collect(),
            };
            with_conditions(op, columns.clone(), UNKNOWN_ROWS, conditions, sizes)
        }
    }
}

/// Builds a scan with key access derived from the conditions. Volatile conditions and subqueries stay above
/// it.
pub(crate) fn table_scan(
    table: &Arc<TableDesc>,
    columns: &[(usize, Column)],
    indexes: &[Arc<BoundIndex>],
    mut conditions: Vec<Expr>,
    sizes: &RowEstimates<'_>,
) -> Plan {
    let scan_columns: BTreeMap<_, _> = columns.iter().map(|(p, c)| (c.id, *p)).collect();
    let table_rows = sizes(table.storage).unwrap_or(UNKNOWN_ROWS).max(1.0);
    let above = extract(&mut conditions, |c| {
        c.has_subquery() || pontoon_bind::analysis::walk::is_volatile(c)
    });
    let (access, rows) = access::choose(table, indexes, &scan_columns, &mut conditions, table_rows);
    let rows = (rows * 0.3_f64.powi(i32::try_from(conditions.len()).unwrap_or(3))).max(1.0);
    let scan = TableScan {
        table: Arc::clone(table),
        positions: columns.iter().map(|(p, _)| *p).collect(),
        access,
        filter: conditions,
        reverse: false,
    };
    let columns = columns.iter().map(|(_, c)| c.clone()).collect();
    with_conditions(Op::Scan(Box::new(scan)), columns, rows, above, sizes)
}

/// Plans the input of a barrier with the leakproof conditions, and applies the others to its rows.
fn barrier(input: &Rel, mut conditions: Vec<Expr>, sizes: &RowEstimates<'_>) -> Plan {
    let hidden = ids(&input.output());
    // The input's own conditions go first: a pushed one may have an operand that fails for any row.
    let (mut input, mut below) = (input, Vec::new());
    if let Rel::Filter {
        input: unfiltered,
        predicate,
    } = input
    {
        free::conjuncts(predicate, &mut below);
        input = unfiltered;
    }
    below.extend(extract(&mut conditions, |c| is_leakproof(c, &hidden)));
    filter(build(input, below, sizes), conditions, sizes)
}

/// Plans set-returning functions, pushing down conditions that do not reference their columns.
fn project_set(
    input: &Rel,
    sets: &[(&'static Function, Vec<Expr>, Column)],
    mut conditions: Vec<Expr>,
    sizes: &RowEstimates<'_>,
) -> Plan {
    let produced: BTreeSet<_> = sets.iter().map(|(_, _, c)| c.id).collect();
    let below = extract(&mut conditions, |c| {
        free::of_expr(c).is_disjoint(&produced) && !pontoon_bind::analysis::walk::is_volatile(c)
    });
    let input = build(input, below, sizes);
    let mut columns = input.columns.clone();
    columns.extend(sets.iter().map(|(_, _, c)| c.clone()));
    let rows = input.rows * 10.0;
    let op = Op::ProjectSet {
        input: Box::new(input),
        sets: sets.iter().map(|(f, a, _)| (*f, a.clone())).collect(),
    };
    with_conditions(op, columns, rows, conditions, sizes)
}

/// Plans an aggregate, pushing down conditions that reference only grouping keys.
fn aggregate(rel: &Rel, mut conditions: Vec<Expr>, sizes: &RowEstimates<'_>) -> Plan {
    let Rel::Aggregate {
        input,
        keys,
        sets,
        grouping,
        calls,
    } = rel
    else {
        return build(rel, conditions, sizes);
    };
    if keys.is_empty() && sets.is_none() && grouping.is_empty() && calls.is_empty() {
        // HAVING alone: one row, whatever the input has.
        return build(&Rel::Unit, conditions, sizes);
    }
    let by_key: BTreeMap<_, _> = keys.iter().map(|(e, c)| (c.id, e)).collect();
    let mut below = Vec::new();
    if sets.is_none() && !keys.is_empty() {
        let produced: BTreeSet<_> = grouping
            .iter()
            .map(|(_, c)| c.id)
            .chain(calls.iter().map(|(_, c)| c.id))
            .collect();
        conditions.retain(|c| {
            if pontoon_bind::analysis::walk::is_volatile(c)
                || !free::of_expr(c).is_disjoint(&produced)
            {
                return true;
            }
            match free::substitute(c, &|id| by_key.get(&id).map(|e| (*e).clone())) {
                Some(moved)
                    if !keys
                        .iter()
                        .any(|(e, _)| pontoon_bind::analysis::walk::is_volatile(e)) =>
                {
                    below.push(moved);
                    false
                }
                _ => true,
            }
        });
    }
    let input = build(input, below, sizes);
    let rows = if keys.is_empty() {
        1.0
    } else {
        (input.rows / 3.0).max(1.0)
    };
    let op = Op::Aggregate {
        input: Box::new(input),
        keys: keys.iter().map(|(e, _)| e.clone()).collect(),
        sets: sets.clone(),
        grouping: grouping.iter().map(|(g, _)| g.clone()).collect(),
        calls: calls.iter().map(|(c, _)| c.clone()).collect(),
    };
    with_conditions(op, rel.output(), rows, conditions, sizes)
}

/// Distinct rows; with DISTINCT ON all conditions stay above, since they would change which row
/// is the first.
fn distinct(input: &Rel, on: &[Expr], mut conditions: Vec<Expr>, sizes: &RowEstimates<'_>) -> Plan {
    let below = if on.is_empty() {
        extract(&mut conditions, |c| {
            !pontoon_bind::analysis::walk::is_volatile(c)
        })
    } else {
        Vec::new()
    };
    let input = build(input, below, sizes);
    let (columns, rows) = (input.columns.clone(), input.rows);
    let op = Op::Distinct {
        input: Box::new(input),
        on: on.to_vec(),
    };
    with_conditions(op, columns, rows, conditions, sizes)
}

/// Plans FOR UPDATE / FOR SHARE. As in PostgreSQL, conditions of the enclosing query are pushed below the
/// lock, so the rows that they reject are not locked. With a LIMIT they stay above, and all its rows are
/// locked.
fn lock(
    input: &Rel,
    locks: &[RowLock],
    mut conditions: Vec<Expr>,
    sizes: &RowEstimates<'_>,
) -> Plan {
    let is_limited = matches!(input, Rel::Limit { .. });
    let below = extract(&mut conditions, |c| {
        !is_limited && !pontoon_bind::analysis::walk::is_volatile(c)
    });
    let input = Box::new(build(input, below, sizes));
    let (columns, rows, locks) = (input.columns.clone(), input.rows, locks.to_vec());
    with_conditions(Op::Lock { input, locks }, columns, rows, conditions, sizes)
}

fn sort(input: Plan, keys: &[SortKey]) -> Plan {
    let (columns, rows) = (input.columns.clone(), input.rows);
    let mut keys = keys.to_vec();
    if matches!(input.op, Op::Distinct { .. }) {
        // Break ties by the remaining columns, to match PostgreSQL, which sorts by all columns for DISTINCT.
        let named: Vec<_> = keys
            .iter()
            .filter_map(|k| match &k.expr {
                Expr::Column(id, _) => Some(*id),
                _ => None,
            })
            .collect();
        let rest = columns.iter().filter(|c| !named.contains(&c.id));
        keys.extend(rest.map(|c| SortKey {
            expr: Expr::Column(c.id, c.ty),
            descending: false,
            nulls_first: false,
        }));
    }
    let op = Op::Sort {
        input: Box::new(input),
        keys,
    };
    Plan { op, columns, rows }
}

fn with(rel: &Rel, conditions: Vec<Expr>, sizes: &RowEstimates<'_>) -> Plan {
    let Rel::With {
        cte,
        query,
        recursive,
        body,
        ..
    } = rel
    else {
        return build(rel, conditions, sizes);
    };
    let query = build_positional(query, sizes);
    let body = build(body, conditions, sizes);
    let recursive = recursive
        .as_ref()
        .map(|(r, all)| (Box::new(build_positional(r, sizes)), *all));
    let (out, rows) = (body.columns.clone(), body.rows);
    let op = Op::With {
        cte: *cte,
        query: Box::new(query),
        recursive,
        body: Box::new(body),
    };
    Plan {
        op,
        columns: out,
        rows,
    }
}

fn project(
    input: &Rel,
    exprs: &[(Expr, Column)],
    mut conditions: Vec<Expr>,
    sizes: &RowEstimates<'_>,
) -> Plan {
    let by: BTreeMap<_, _> = exprs.iter().map(|(e, c)| (c.id, e)).collect();
    let mut below = Vec::new();
    // A volatile select list must run for every row that LIMIT returns, so no filter may come between them.
    let blocks_pushdown = matches!(input, Rel::Limit { .. })
        && exprs
            .iter()
            .any(|(e, _)| pontoon_bind::analysis::walk::is_volatile(e));
    conditions.retain(|c| {
        let moves = !blocks_pushdown
            && !pontoon_bind::analysis::walk::is_volatile(c)
            && free::of_expr(c)
                .iter()
                .filter_map(|id| by.get(id))
                .all(|e| !pontoon_bind::analysis::walk::is_volatile(e) && !e.has_subquery());
        let moved = moves
            .then(|| free::substitute(c, &|id| by.get(&id).map(|e| (*e).clone())))
            .flatten();
        match moved {
            Some(moved) => {
                below.push(moved);
                false
            }
            None => true,
        }
    });
    let input = build(input, below, sizes);
    let rows = input.rows;
    let op = Op::Project {
        input: Box::new(input),
        exprs: exprs.iter().map(|(e, _)| e.clone()).collect(),
    };
    let columns = exprs.iter().map(|(_, c)| c.clone()).collect();
    filter(Plan { op, columns, rows }, conditions, sizes)
}
