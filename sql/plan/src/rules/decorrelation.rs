//! Gives rows that are selected by equalities with an enclosing row a second plan: all of them, computed once, in a
//! hash table. The executor switches to it when the single runs have cost as much.
//!
//! The operators above still run for each enclosing row. So this serves any subquery in any place, and changes
//! neither the count of no rows nor the NULLs of NOT IN.

use std::collections::BTreeSet;

use pontoon_bind::analysis::comparable::{share_sort_keys, strip_binary_casts};
use pontoon_bind::analysis::walk::is_volatile;
use pontoon_bind::tree::{ColId, Expr, Rel};
use pontoon_types::registry::Comparison;

use super::guards::guarded_key;
use crate::free;
use crate::node::{HashedLookup, JoinKey, Op, Plan};
use crate::planner::{Goal, Planner};

/// An equality that can be hashed, between an expression over columns that are `is_right` and one over other columns.
pub(crate) fn equality(condition: &Expr, is_right: &dyn Fn(&ColId) -> bool) -> Option<JoinKey> {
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
    if condition.has_subquery() || !share_sort_keys(a.ty().oid, b.ty().oid) {
        return None;
    }
    let side = |expr: &Expr| {
        let columns = expr.columns();
        let side = is_right(columns.first()?);
        columns
            .iter()
            .all(|id| is_right(id) == side)
            .then_some(side)
    };
    match (side(a)?, side(b)?) {
        (false, true) => Some(JoinKey {
            left: a.clone(),
            right: b.clone(),
        }),
        (true, false) => Some(JoinKey {
            left: b.clone(),
            right: a.clone(),
        }),
        _ => None,
    }
}

/// Divides the conditions of a join into hash keys and the rest.
pub(crate) fn keys_and_residual(
    mut conditions: Vec<Expr>,
    right: &BTreeSet<ColId>,
) -> (Vec<JoinKey>, Vec<Expr>) {
    let mut keys = Vec::new();
    conditions.retain(|condition| {
        equality(condition, &|id| right.contains(id))
            .map(|key| keys.push(key))
            .is_none()
    });
    let guarded = |key: JoinKey| JoinKey {
        left: guarded_key(key.left, &conditions, right),
        right: key.right,
    };
    (keys.into_iter().map(guarded).collect(), conditions)
}

/// The CTEs that `rel` with these conditions reads, if its rows are the same for all enclosing rows.
pub(crate) fn ctes_if_independent(
    rel: &Rel,
    own: &BTreeSet<ColId>,
    conditions: &[Expr],
) -> Option<Vec<u32>> {
    let is_independent =
        |condition: &Expr| !is_volatile(condition) && free::of_expr(condition).is_subset(own);
    if !conditions.iter().all(is_independent)
        || free::has_effects(rel)
        || !free::of_rel(rel).is_empty()
    {
        return None;
    }
    let mut queries = Vec::new();
    conditions
        .iter()
        .for_each(|condition| free::subqueries(condition, &mut queries));
    let rels = queries.into_iter().map(|query| &query.rel);
    (!rels.clone().any(free::has_effects))
        .then(|| rels.chain([rel]).flat_map(free::ctes_of).collect())
}

/// Adds the second plan to `single`, which finds the rows for one enclosing row.
pub(crate) fn with_hash_table(single: Plan, hashed: HashedLookup) -> Plan {
    let rows = single.rows;
    single.below(rows, |input| Op::Lookup {
        input,
        hashed: Box::new(hashed),
    })
}

impl Planner<'_> {
    /// Plans a filter, with the conditions that are `pushed` into it. Its own come first, since they may guard those.
    pub(crate) fn filtered(
        &mut self,
        input: &Rel,
        predicate: &Expr,
        pushed: Vec<Expr>,
        goal: Goal<'_>,
    ) -> Option<Plan> {
        let mut conditions = self.conjuncts(predicate);
        let written = conditions.len();
        conditions.extend(pushed);
        let may_hash = self.is_repeated && goal.order.is_empty() && self.explores();
        let hashed = may_hash
            .then(|| self.hashed_alternative(input, &conditions, written))
            .flatten();
        let single = self.join_group(input, conditions, goal)?;
        Some(match hashed {
            Some(hashed) => with_hash_table(single, hashed),
            None => single,
        })
    }

    /// Only the first `written` conditions call for a hash table: the operator that the others come from has one.
    fn hashed_alternative(
        &mut self,
        input: &Rel,
        conditions: &[Expr],
        written: usize,
    ) -> Option<HashedLookup> {
        let own = free::ids(&input.output());
        conditions
            .iter()
            .take(written)
            .find_map(|condition| equality(condition, &|id| own.contains(id)))?;
        let (independent, correlated): (Vec<_>, Vec<_>) = conditions
            .iter()
            .cloned()
            .partition(|c| is_volatile(c) || free::of_expr(c).is_subset(&own));
        let ctes = ctes_if_independent(input, &own, &independent)?;
        let all = self.repeating(false, |planner| {
            planner.join_group(input, independent, Goal::default())
        })?;
        let (keys, residual) = keys_and_residual(correlated, &own);
        Some(HashedLookup {
            all,
            keys,
            residual,
            ctes,
        })
    }
}
