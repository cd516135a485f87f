//! Prunes unused columns top-down, so that scans decode only the needed ones. Also has the accessors for an
//! operator's inputs and expressions, which other passes over a plan use too.

use std::collections::BTreeSet;

use pontoon_base::stack::with_stack;
use pontoon_bind::tree::{ColId, Expr, FrameBound, SortKey};

use crate::free;
use crate::node::{Access, IndexSearch, KeyAccess, KeyTerm, Op, Plan};

type Needed = BTreeSet<ColId>;

fn add<'a>(needed: &mut Needed, exprs: impl IntoIterator<Item = &'a Expr>) {
    for expr in exprs {
        match expr {
            Expr::Column(id, _) => drop(needed.insert(*id)),
            other => needed.extend(free::of_expr(other)),
        }
    }
}

fn add_keys(needed: &mut Needed, keys: &[SortKey]) {
    add(needed, keys.iter().map(|k| &k.expr));
}

/// The operands that the keys of an access are computed from.
pub fn access_exprs(access: &Access) -> Vec<&Expr> {
    fn add<'a>(keys: &'a KeyAccess, out: &mut Vec<&'a Expr>) {
        out.extend(keys.equal.iter().flat_map(KeyTerm::operands));
        out.extend(keys.range.iter().flat_map(|range| range.operands()));
        keys.alternatives
            .iter()
            .for_each(|alternative| add(alternative, out));
    }
    let mut out = Vec::new();
    match access {
        Access::Full | Access::Part(_) => {}
        Access::Key(keys) => add(keys, &mut out),
        Access::Search(access) => access
            .search
            .leaves()
            .into_iter()
            .for_each(|leaf| match leaf {
                IndexSearch::Keys(keys) => add(keys, &mut out),
                IndexSearch::Terms(terms) => out.push(&terms.operand),
            }),
    }
    out
}

/// The scan by key with which each run of a plan begins. A nested loop fetches its first rows for many runs at once.
pub fn leading_scan(mut plan: &Plan) -> Option<&Plan> {
    loop {
        plan = match &plan.op {
            Op::Scan(scan) => {
                return (matches!(scan.access, Access::Key(_)) && !scan.is_batched).then_some(plan);
            }
            Op::Append { .. } | Op::With { .. } => return None,
            _ => children(plan).first()?,
        };
    }
}

/// Collects the columns that a plan references and produces. The difference is its outer references.
fn collect_column_usage(plan: &Plan, used: &mut Needed, produced: &mut Needed) {
    produced.extend(plan.columns.iter().map(|c| c.id));
    for_each_expr(plan, &mut |e| add(used, [e]));
    for child in children(plan) {
        collect_column_usage(child, used, produced);
    }
}

/// Defines the shared and the mutable accessor for an operator's inputs.
macro_rules! inputs {
    ($children:ident, $iter:ident, $as:ident, $($mutable:tt)?) => {
        /// The inputs of an operator, without the hashed alternative of a lookup.
        pub fn $children(plan: &$($mutable)? Plan) -> Vec<&$($mutable)? Plan> {
            match &$($mutable)? plan.op {
                Op::Unit
                | Op::Empty
                | Op::Scan(_)
                | Op::Virtual { .. }
                | Op::Values(_)
                | Op::Function { .. }
                | Op::CteRef { .. }
                | Op::ExchangeInput(_) => Vec::new(),
                Op::Project { input, .. }
                | Op::ProjectSet { input, .. }
                | Op::Filter { input, .. }
                | Op::Aggregate { input, .. }
                | Op::Window { input, .. }
                | Op::Distinct { input, .. }
                | Op::Sort { input, .. }
                | Op::Limit { input, .. }
                | Op::Lookup { input, .. }
                | Op::Presorted { input, .. }
                | Op::Lock { input, .. } => vec![input],
                Op::Join { left, right, .. } | Op::SetOp { left, right, .. } => vec![left, right],
                Op::Append { branches, .. } => branches.$iter().collect(),
                Op::With {
                    query,
                    recursive,
                    body,
                    ..
                } => {
                    let mut out: Vec<&$($mutable)? Plan> = vec![query];
                    out.extend(recursive.$iter().map(|(r, _)| r.$as()));
                    out.push(body);
                    out
                }
            }
        }
    };
}

inputs!(children, iter, as_ref,);
inputs!(children_mut, iter_mut, as_mut, mut);

/// Calls `f` for each expression of the operator itself.
pub fn for_each_expr<'a>(plan: &'a Plan, f: &mut dyn FnMut(&'a Expr)) {
    match &plan.op {
        Op::Unit | Op::Empty | Op::SetOp { .. } | Op::With { .. } => {}
        // The operands that prune the branches of an `Append`, or the objects of a catalog, are in conditions too.
        Op::Virtual { .. } | Op::CteRef { .. } | Op::ExchangeInput(_) => {}
        Op::Scan(scan) => {
            scan.filter.iter().for_each(&mut *f);
            access_exprs(&scan.access).into_iter().for_each(f);
        }
        Op::Values(rows) => rows.iter().flatten().for_each(f),
        Op::Function { args, .. } => args.iter().for_each(f),
        Op::Project { exprs, .. } => exprs.iter().for_each(f),
        Op::ProjectSet { sets, .. } => sets.iter().flat_map(|(_, a)| a).for_each(f),
        Op::Filter { conditions, .. } => conditions.iter().for_each(f),
        Op::Join { keys, residual, .. } => {
            for key in keys {
                f(&key.left);
                f(&key.right);
            }
            residual.iter().for_each(f);
        }
        Op::Aggregate { keys, calls, .. } => {
            keys.iter().for_each(&mut *f);
            for call in calls {
                call.args.iter().for_each(&mut *f);
                call.order.iter().for_each(|k| f(&k.expr));
                call.filter.iter().for_each(&mut *f);
            }
        }
        Op::Window { calls, .. } => {
            for call in calls {
                call.args.iter().for_each(&mut *f);
                call.filter.iter().for_each(&mut *f);
                call.partition.iter().for_each(&mut *f);
                call.order.iter().for_each(|k| f(&k.expr));
                if let Some((_, a, b)) = &call.frame {
                    for bound in [a, b] {
                        if let FrameBound::Preceding(e) | FrameBound::Following(e) = bound {
                            f(e);
                        }
                    }
                }
            }
        }
        Op::Distinct { on, .. } => on.iter().for_each(f),
        Op::Lock { locks, .. } => locks.iter().flat_map(|lock| &lock.key).for_each(f),
        Op::Lookup { hashed, .. } => hashed
            .keys
            .iter()
            .flat_map(|key| [&key.left, &key.right])
            .chain(&hashed.residual)
            .for_each(f),
        Op::Sort { keys, .. } | Op::Presorted { keys, .. } | Op::Append { merge: keys, .. } => {
            keys.iter().for_each(|k| f(&k.expr))
        }
        Op::Limit {
            limit,
            offset,
            with_ties,
            ..
        } => {
            limit.iter().chain(offset).for_each(&mut *f);
            with_ties.iter().flatten().for_each(|k| f(&k.expr));
        }
    }
}

/// Keeps of `plan`'s columns at least those in `needed`.
pub fn prune(plan: &mut Plan, needed: &Needed) {
    with_stack(|| pruned(plan, needed));
}

/// Prunes one operator. It recurses through [`prune`], which grows the stack when needed.
#[expect(clippy::too_many_lines, reason = "one arm for each operator")]
fn pruned(plan: &mut Plan, needed: &Needed) {
    let mut input_needs = needed.clone();
    if !matches!(plan.op, Op::Project { .. }) {
        for_each_expr(plan, &mut |e| add(&mut input_needs, [e]));
    }
    let Plan { op, columns, .. } = plan;
    match op {
        Op::Unit | Op::Empty | Op::Values(_) | Op::Function { .. } | Op::ExchangeInput(_) => {}
        Op::Virtual { positions, .. } | Op::CteRef { positions, .. } => {
            keep(columns, positions, needed);
        }
        Op::Scan(scan) => keep(columns, &mut scan.positions, &input_needs),
        Op::Project { input, exprs } => {
            let mut kept: Vec<bool> = columns.iter().map(|c| needed.contains(&c.id)).collect();
            // A volatile expression is evaluated even if its result is unused.
            for (keep, expr) in kept.iter_mut().zip(exprs.iter()) {
                *keep |= pontoon_bind::analysis::walk::is_volatile(expr);
            }
            let mut flags = kept.iter();
            columns.retain(|_| flags.next().copied().unwrap_or(true));
            let mut flags = kept.iter();
            exprs.retain(|_| flags.next().copied().unwrap_or(true));
            let mut used = Needed::new();
            add(&mut used, exprs.iter());
            prune(input, &used);
        }
        Op::ProjectSet { input, .. } | Op::Window { input, .. } => {
            let own = columns.split_off(input.columns.len());
            prune(input, &input_needs);
            columns.clone_from(&input.columns);
            columns.extend(own);
        }
        Op::Filter { input, .. }
        | Op::Sort { input, .. }
        | Op::Limit { input, .. }
        | Op::Presorted { input, .. }
        | Op::Lock { input, .. } => {
            prune(input, &input_needs);
            columns.clone_from(&input.columns);
        }
        Op::Lookup { input, hashed } => {
            prune(input, needed);
            prune(&mut hashed.all, &input_needs);
            columns.clone_from(&input.columns);
        }
        Op::Distinct { input, on } => {
            if on.is_empty() {
                input_needs.extend(input.columns.iter().map(|c| c.id));
            }
            prune(input, &input_needs);
            columns.clone_from(&input.columns);
        }
        Op::Join {
            left,
            right,
            lateral,
            kind,
            ..
        } => {
            prune(right, &input_needs);
            if *lateral {
                let (mut used, mut produced) = (Needed::new(), Needed::new());
                collect_column_usage(right, &mut used, &mut produced);
                input_needs.append(&mut (&used - &produced));
            }
            prune(left, &input_needs);
            columns.clone_from(&left.columns);
            if !matches!(
                kind,
                crate::node::JoinType::Semi | crate::node::JoinType::Anti
            ) {
                columns.extend(right.columns.iter().cloned());
            }
        }
        Op::Aggregate {
            input,
            keys,
            sets: _,
            grouping,
            calls,
        } => {
            let fixed = keys.len() + grouping.len();
            let mut at = fixed;
            let own = columns.split_off(fixed.min(columns.len()));
            let mut own = own.into_iter();
            calls.retain(|_| {
                at += 1;
                match own.next() {
                    Some(column) if needed.contains(&column.id) => {
                        columns.push(column);
                        true
                    }
                    _ => false,
                }
            });
            let mut used = Needed::new();
            add(&mut used, keys.iter());
            for call in calls.iter() {
                add(&mut used, &call.args);
                add_keys(&mut used, &call.order);
                add(&mut used, &call.filter);
            }
            prune(input, &used);
        }
        Op::Append { branches, .. } => {
            branches
                .iter_mut()
                .for_each(|branch| prune(branch, &input_needs));
            columns.retain(|column| input_needs.contains(&column.id));
        }
        Op::SetOp { left, right, .. } => {
            for side in [left, right] {
                let every = side.columns.iter().map(|c| c.id).collect();
                prune(side, &every);
            }
        }
        Op::With {
            query,
            recursive,
            body,
            ..
        } => {
            for part in std::iter::once(query).chain(recursive.iter_mut().map(|(r, _)| r)) {
                let every = part.columns.iter().map(|c| c.id).collect();
                prune(part, &every);
            }
            prune(body, needed);
            columns.clone_from(&body.columns);
        }
    }
}

/// Retains the `needed` columns and their entries in `positions`.
fn keep(
    columns: &mut Vec<pontoon_bind::tree::Column>,
    positions: &mut Vec<usize>,
    needed: &Needed,
) {
    let kept: Vec<bool> = columns.iter().map(|c| needed.contains(&c.id)).collect();
    let mut flags = kept.iter();
    columns.retain(|_| flags.next().copied().unwrap_or(true));
    let mut flags = kept.iter();
    positions.retain(|_| flags.next().copied().unwrap_or(true));
}
