//! Free-variable analysis: the columns and CTEs that an expression or relation references but does not
//! produce. Also the rewrites that moving a condition needs: splitting into conjuncts, and substituting
//! columns.

use std::collections::BTreeSet;

use pontoon_base::stack::with_stack;
use pontoon_bind::analysis::walk::{every_node_mut, is_volatile_rel, node_count, parts};
use pontoon_bind::tree::{ColId, Column, Expr, Rel, Subquery};

use crate::disjunction;

/// The columns used and produced by the expressions and relations visited so far.
#[derive(Default)]
pub struct Usage {
    /// Referenced by expressions.
    pub used: BTreeSet<ColId>,
    /// Produced by operators.
    pub produced: BTreeSet<ColId>,
}

impl Usage {
    /// Adds what an expression uses, its subqueries included.
    pub fn expr(&mut self, expr: &Expr) {
        match expr {
            Expr::Column(id, _) => {
                self.used.insert(*id);
            }
            Expr::Subquery(query) => self.rel(&query.rel),
            _ => {}
        }
        expr.for_each_child(&mut |c| self.expr(c));
    }

    /// Adds what a relation uses and produces.
    pub fn rel(&mut self, rel: &Rel) {
        rel.for_each_produced(&mut |c| {
            self.produced.insert(c.id);
        });
        with_stack(|| parts(rel, &mut |e| self.expr(e), &mut |_| {}));
        parts(rel, &mut |_| {}, &mut |input| {
            with_stack(|| self.rel(input));
        });
    }
}

/// The free columns of an expression: those of its input row or of enclosing rows.
pub fn of_expr(expr: &Expr) -> BTreeSet<ColId> {
    let mut usage = Usage::default();
    usage.expr(expr);
    usage.used.retain(|id| !usage.produced.contains(id));
    usage.used
}

/// The outer references of a subquery, excluding the `x` of `x IN (subquery)` or `x = ANY (subquery)`.
pub fn of_subquery(query: &Subquery) -> BTreeSet<ColId> {
    let mut usage = Usage::default();
    usage.rel(&query.rel);
    &usage.used - &usage.produced
}

/// The outer references of a relation.
pub fn of_rel(rel: &Rel) -> BTreeSet<ColId> {
    let mut usage = Usage::default();
    usage.rel(rel);
    &usage.used - &usage.produced
}

/// The CTEs that a relation reads and does not compute itself.
pub fn ctes_of(rel: &Rel) -> BTreeSet<u32> {
    fn expr(e: &Expr, used: &mut BTreeSet<u32>, defined: &mut BTreeSet<u32>) {
        if let Expr::Subquery(query) = e {
            walk(&query.rel, used, defined);
        }
        e.for_each_child(&mut |c| expr(c, used, defined));
    }
    fn walk(rel: &Rel, used: &mut BTreeSet<u32>, defined: &mut BTreeSet<u32>) {
        match rel {
            Rel::CteRef { cte, .. } => {
                used.insert(*cte);
            }
            Rel::With { cte, .. } => {
                defined.insert(*cte);
            }
            _ => {}
        }
        with_stack(|| parts(rel, &mut |e| expr(e, used, defined), &mut |_| {}));
        parts(rel, &mut |_| {}, &mut |input| {
            with_stack(|| walk(input, used, defined));
        });
    }
    let (mut used, mut defined) = (BTreeSet::new(), BTreeSet::new());
    walk(rel, &mut used, &mut defined);
    &used - &defined
}

/// The ids of columns.
pub fn ids(columns: &[Column]) -> BTreeSet<ColId> {
    columns.iter().map(|c| c.id).collect()
}

/// A reference to each column.
pub(crate) fn references(columns: &[Column]) -> Vec<Expr> {
    columns.iter().map(|c| Expr::Column(c.id, c.ty)).collect()
}

/// Adds the columns that `rel` needs in order to produce those in `used`.
pub(crate) fn add_used(rel: &Rel, used: &mut BTreeSet<ColId>) {
    fn add(expr: &Expr, used: &mut BTreeSet<ColId>) {
        match expr {
            Expr::Column(id, _) => drop(used.insert(*id)),
            Expr::Subquery(query) => {
                if !matches!(query.kind, pontoon_bind::tree::SubqueryKind::Exists) {
                    used.extend(ids(&query.columns));
                }
                add_used(&query.rel, used);
            }
            _ => {}
        }
        expr.for_each_child(&mut |child| add(child, used));
    }
    match rel {
        Rel::Project { exprs, .. } => {
            for (expr, column) in exprs {
                if used.contains(&column.id) {
                    add(expr, used);
                }
            }
        }
        Rel::SetOp { .. } | Rel::Distinct { .. } | Rel::With { .. } => {
            parts(rel, &mut |_| {}, &mut |input| {
                used.extend(ids(&input.output()))
            })
        }
        _ => parts(rel, &mut |expr| add(expr, used), &mut |_| {}),
    }
    parts(rel, &mut |_| {}, &mut |input| {
        with_stack(|| add_used(input, used))
    });
}

/// Whether `test` holds for an operator of `rel`, outside of its subqueries.
pub fn any_operator(rel: &Rel, test: &dyn Fn(&Rel) -> bool) -> bool {
    let mut found = test(rel);
    parts(rel, &mut |_| {}, &mut |input| {
        found = found || with_stack(|| any_operator(input, test))
    });
    found
}

/// Whether it is observable how often, and for which rows, a relation runs.
pub(crate) fn has_effects(rel: &Rel) -> bool {
    is_volatile_rel(rel) || any_operator(rel, &|own| matches!(own, Rel::Lock { .. }))
}

/// Removes and returns the conditions for which `f` is true.
pub(crate) fn extract(from: &mut Vec<Expr>, mut f: impl FnMut(&Expr) -> bool) -> Vec<Expr> {
    from.extract_if(.., |condition| f(condition)).collect()
}

/// The subqueries of an expression, not those within them.
pub fn subqueries<'a>(expr: &'a Expr, out: &mut Vec<&'a Subquery>) {
    if let Expr::Subquery(query) = expr {
        out.push(query);
    }
    expr.for_each_child(&mut |c| subqueries(c, out));
}

/// Splits into conjuncts; conditions that all branches of an OR share are taken out of it.
pub fn conjuncts(expr: &Expr, out: &mut Vec<Expr>) {
    match expr {
        // The branches are split in turn, as deep as they nest.
        Expr::Or(branches) => with_stack(|| disjunction::factor(branches, out)),
        Expr::And(items) => items.iter().for_each(|i| conjuncts(i, out)),
        other => out.push(other.clone()),
    }
}

/// Limit on the expression nodes that a substitution adds. Without it, a condition pushed through nested
/// subqueries like `SELECT x + x AS x` would double in size at every level.
const ADDED_NODES_MAX: usize = 2_000;

/// Replaces each column for which `by` returns an expression. `None` if a subquery in `expr` references such
/// a column, or if `expr` would grow by more than `ADDED_NODES_MAX`.
pub fn substitute(expr: &Expr, by: &dyn Fn(ColId) -> Option<Expr>) -> Option<Expr> {
    let (mut failed, mut added) = (false, 0);
    let mut out = expr.clone();
    every_node_mut(&mut out, &mut |e| match e {
        Expr::Column(id, _) if !failed => {
            if let Some(new) = by(*id) {
                added += node_count(&new) - 1;
                failed = added > ADDED_NODES_MAX;
                *e = new;
            }
        }
        Expr::Subquery(query) if of_subquery(query).into_iter().any(|id| by(id).is_some()) => {
            failed = true;
        }
        _ => {}
    });
    (!failed).then_some(out)
}
