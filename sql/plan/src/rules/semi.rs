//! Rewrites EXISTS and IN subqueries as semi and anti joins.
//!
//! The rewrite applies only if the correlation is in filters and projections above the subquery's joins and
//! aggregates, and has an equality. All other subqueries stay expressions. NOT IN
//! is never rewritten: its NULL semantics differ from an anti join's.

use std::collections::BTreeSet;

use pontoon_bind::tree::{ColId, Expr, Rel, Subquery, SubqueryKind};
use pontoon_types::registry::Comparison;
use pontoon_types::{Oid, PgType};

use super::decorrelation::equality;
use crate::free;
use crate::node::JoinType;

/// The join that replaces an EXISTS, NOT EXISTS or IN condition.
pub(crate) struct SemiJoin {
    /// Semi or anti.
    pub(crate) kind: JoinType,
    /// The right side, without the correlation.
    pub(crate) right: Rel,
    /// Conditions between the sides.
    pub(crate) conditions: Vec<Expr>,
}

/// Converts a WHERE condition on rows with the columns `left` to a join; `None` if it must stay a subquery.
/// Where the rows are repeated for enclosing ones, an uncorrelated subquery stays, since it runs only once.
pub(crate) fn semi_join(
    condition: &Expr,
    left: &BTreeSet<ColId>,
    is_repeated: bool,
) -> Option<SemiJoin> {
    let (query, negated) = match condition {
        Expr::Subquery(query) => (query, false),
        Expr::Not(inner) => match inner.as_ref() {
            Expr::Subquery(query) => (query, true),
            _ => return None,
        },
        _ => return None,
    };
    let outer = free::of_subquery(query);
    if !free::of_expr(condition).is_subset(left)
        || (outer.is_empty() && (is_repeated || free::has_effects(&query.rel)))
    {
        return None;
    }
    let mut conditions = match &query.kind {
        SubqueryKind::Exists => Vec::new(),
        SubqueryKind::Compare {
            left,
            functions,
            comparison: Comparison::Eq,
            all: false,
        } if !negated => left
            .iter()
            .zip(functions)
            .zip(&query.columns)
            .map(|((l, function), column)| Expr::Call {
                function,
                args: vec![l.clone(), Expr::Column(column.id, column.ty)],
                ty: PgType::new(Oid::BOOL),
                comparison: Some(Comparison::Eq),
            })
            .collect(),
        _ => return None,
    };
    if conditions
        .iter()
        .any(|own| own.has_subquery() || pontoon_bind::analysis::walk::is_volatile(own))
    {
        return None;
    }
    let right = match outer.is_empty() {
        true => query.rel.clone(),
        false => decorrelate(query, &outer, &mut conditions)?,
    };
    conditions
        .iter()
        .find_map(|own| equality(own, &|id| !left.contains(id)))?;
    // Copies of one subquery have the same column ids.
    if right
        .output()
        .iter()
        .any(|column| left.contains(&column.id))
    {
        return None;
    }
    let kind = if negated {
        JoinType::Anti
    } else {
        JoinType::Semi
    };
    Some(SemiJoin {
        kind,
        right,
        conditions,
    })
}

/// The subquery's relation with the correlated conditions moved to `conditions`.
fn decorrelate(
    query: &Subquery,
    outer: &BTreeSet<ColId>,
    conditions: &mut Vec<Expr>,
) -> Option<Rel> {
    let exists = matches!(query.kind, SubqueryKind::Exists);
    let mut rel = &query.rel;
    let mut uncorrelated: Vec<Expr> = Vec::new();
    loop {
        match rel {
            Rel::Project { input, exprs } => {
                // Inline the projection's expressions into the conditions.
                for condition in conditions.iter_mut().chain(&mut uncorrelated) {
                    let by = |id| {
                        exprs
                            .iter()
                            .find(|(_, c)| c.id == id)
                            .map(|(e, _): &(Expr, _)| e.clone())
                    };
                    *condition = free::substitute(condition, &by)?;
                }
                if conditions.iter().any(Expr::has_subquery)
                    || conditions
                        .iter()
                        .any(pontoon_bind::analysis::walk::is_volatile)
                    || uncorrelated
                        .iter()
                        .any(pontoon_bind::analysis::walk::is_volatile)
                {
                    return None;
                }
                rel = input;
            }
            Rel::Distinct { input, on } if on.is_empty() => rel = input,
            Rel::Sort { input, .. } => rel = input,
            Rel::Limit {
                input,
                limit: Some(Expr::Const(n, _)),
                offset: None,
                with_ties: None,
            } if exists
                && n.as_i64().is_some_and(|n| n > 0)
                && conditions.is_empty()
                && uncorrelated.is_empty() =>
            {
                // A positive LIMIT does not change EXISTS, unless a condition above it filters its rows.
                rel = input;
            }
            // The subquery makes its calls for each outer row, and only until it finds a match.
            Rel::Filter { predicate, .. }
                if pontoon_bind::analysis::walk::is_volatile(predicate) =>
            {
                return None;
            }
            Rel::Filter { input, predicate } => {
                let mut found = Vec::new();
                free::conjuncts(predicate, &mut found);
                for condition in found {
                    if free::of_expr(&condition).is_disjoint(outer) {
                        uncorrelated.push(condition);
                    } else if condition.has_subquery() {
                        return None;
                    } else {
                        conditions.push(condition);
                    }
                }
                rel = input;
            }
            _ => break,
        }
    }
    let core = rel.clone();
    let right = if uncorrelated.is_empty() {
        core
    } else {
        Rel::Filter {
            input: Box::new(core),
            predicate: Expr::And(uncorrelated),
        }
    };
    // An inlined projection may have brought outer columns into the filter.
    free::of_rel(&right).is_disjoint(outer).then_some(right)
}
