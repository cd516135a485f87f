//! Derives conditions from an OR: those common to all branches, and those implied for a single relation.
//!
//! An OR over several relations can be evaluated only after the join. A derived condition can serve as a join
//! key or be pushed below the join, as in PostgreSQL.

use std::collections::BTreeSet;

use pontoon_bind::analysis::same::same;
use pontoon_bind::tree::{ColId, Expr};

use crate::free;

/// Factors an OR into the conjuncts common to all branches and the OR of the rest.
pub(crate) fn factor(branches: &[Expr], out: &mut Vec<Expr>) {
    let mut branches: Vec<Vec<Expr>> = branches.iter().map(conjuncts_of).collect();
    let Some((first, others)) = branches.split_first() else {
        return out.push(Expr::Or(Vec::new()));
    };
    let everywhere = |c: &&Expr| {
        others.iter().all(|b| b.iter().any(|d| same(c, d)))
            && !c.has_subquery()
            && !pontoon_bind::analysis::walk::is_volatile(c)
    };
    let shared: Vec<Expr> = first.iter().filter(everywhere).cloned().collect();
    for branch in &mut branches {
        branch.retain(|c| !shared.iter().any(|s| same(s, c)));
    }
    out.extend(shared);
    // An empty branch is true, and so is the rest of the OR: `a OR (a AND b)` is just `a`.
    if !branches.iter().any(Vec::is_empty) {
        out.push(Expr::Or(branches.into_iter().map(all_of).collect()));
    }
}

/// The condition that an OR implies for the `columns` of one relation, if every branch constrains them.
pub(crate) fn implied(condition: &Expr, columns: &BTreeSet<ColId>) -> Option<Expr> {
    let Expr::Or(branches) = condition else {
        return None;
    };
    let restriction = |branch: &Expr| {
        let mut own = conjuncts_of(branch);
        own.retain(|c| {
            let used = free::of_expr(c);
            !used.is_empty()
                && used.is_subset(columns)
                && !c.has_subquery()
                && !pontoon_bind::analysis::walk::is_volatile(c)
        });
        (!own.is_empty()).then(|| all_of(own))
    };
    let branches: Option<Vec<Expr>> = branches.iter().map(restriction).collect();
    branches.map(Expr::Or)
}

fn conjuncts_of(expr: &Expr) -> Vec<Expr> {
    let mut out = Vec::new();
    free::conjuncts(expr, &mut out);
    out
}

fn all_of(mut conditions: Vec<Expr>) -> Expr {
    match conditions.len() {
        1 => conditions.remove(0),
        _ => Expr::And(conditions),
    }
}
