//! [`JoinGraph`]: the leaves of a group, and the conditions between them.
//!
//! Invariant: any order is correct in which each leaf follows those that it requires. The right side of a left,
//! semi or anti join is one leaf, which requires the leaves that its ON names.

use std::borrow::Cow;
use std::collections::BTreeSet;

use pontoon_base::stack::with_stack;
use pontoon_bind::analysis::walk::is_volatile;
use pontoon_bind::tree::{ColId, Expr, JoinKind, Rel};

use crate::node::JoinType;
use crate::planner::Planner;
use crate::rules::guards::cannot_fail;
use crate::rules::postpone::Postponed;
use crate::rules::{outer_joins, semi};
use crate::{disjunction, free};

/// A bit for each leaf.
pub(super) type Leaves = u128;
/// Further joins form groups of their own.
const JOINS_MAX: usize = Leaves::BITS as usize - 2;

pub(super) struct Leaf<'r> {
    pub(super) rel: Cow<'r, Rel>,
    /// How it joins the leaves before it.
    pub(super) kind: JoinType,
    pub(super) columns: BTreeSet<ColId>,
    pub(super) requires: Leaves,
    /// It uses columns of other leaves itself.
    pub(super) is_lateral: bool,
    /// The conditions that need no other leaf.
    pub(super) conditions: Vec<Expr>,
}

/// A condition that is tested when the last of its leaves is joined.
pub(super) struct Edge {
    pub(super) condition: Expr,
    pub(super) leaves: Leaves,
    /// The left, semi or anti leaf in whose ON it is.
    pub(super) owner: Option<usize>,
    /// Identifies the columns that it and other edges make equal.
    pub(super) class: Option<usize>,
    /// Other edges imply it.
    pub(super) is_derived: bool,
    /// The conditions of its leaves give both sides the same value.
    pub(super) is_settled: bool,
}

impl Edge {
    pub(super) fn new(condition: Expr, leaves: Leaves, owner: Option<usize>) -> Self {
        Self {
            condition,
            leaves,
            owner,
            class: None,
            is_derived: false,
            is_settled: false,
        }
    }
}

/// The inner leaves whose rows a join hands to code that may fail or have effects. As in PostgreSQL, their own
/// conditions come first. Those of other leaves can wait until the joins have removed rows.
struct GuardedLeaves {
    by_lateral: Leaves,
    by_join: Leaves,
}

#[derive(Default)]
pub(super) struct JoinGraph<'r> {
    pub(super) leaves: Vec<Leaf<'r>>,
    pub(super) edges: Vec<Edge>,
    /// The conditions for the joined rows. At first, all that have no owner.
    pub(super) above: Vec<Expr>,
    pub(super) postponed: Postponed,
    joins: usize,
}

impl<'r> JoinGraph<'r> {
    /// Finds the leaves of `rel`. The conditions are not yet assigned to them.
    pub(super) fn of(planner: &mut Planner<'_>, rel: &'r Rel, conditions: Vec<Expr>) -> Self {
        let mut graph = Self {
            above: conditions,
            ..Self::default()
        };
        graph.flatten(planner, rel);
        if graph.above.iter().any(Expr::has_subquery) {
            graph.add_semi_joins(planner.is_repeated);
        }
        graph
    }

    fn add_leaf(&mut self, rel: Cow<'r, Rel>, kind: JoinType, on: Vec<Expr>, requires: Leaves) {
        let owner = Some(self.leaves.len());
        self.edges.extend(
            on.into_iter()
                .map(|condition| Edge::new(condition, 0, owner)),
        );
        let columns = free::ids(&rel.output());
        self.leaves.push(Leaf {
            rel,
            kind,
            columns,
            requires,
            is_lateral: requires != 0,
            conditions: Vec::new(),
        });
    }

    fn flatten(&mut self, planner: &mut Planner<'_>, rel: &'r Rel) {
        // A volatile condition stays with the join that it is written for.
        let may_move =
            |condition: Option<&Expr>| self.joins == 0 || !condition.is_some_and(is_volatile);
        match rel {
            Rel::Filter { input, predicate } if may_move(Some(predicate)) => {
                // An inner condition may guard an outer one.
                self.above.splice(..0, planner.conjuncts(predicate));
                return with_stack(|| self.flatten(planner, input));
            }
            Rel::Join {
                kind,
                left,
                right,
                on,
                lateral,
            } if self.joins < JOINS_MAX && may_move(on.as_ref()) => {
                let (first, second, kind) =
                    match outer_joins::reduced(*kind, [left, right], self.above.iter()) {
                        JoinKind::Inner => (left, right, JoinType::Inner),
                        JoinKind::Left => (left, right, JoinType::Left),
                        JoinKind::Right => (right, left, JoinType::Left),
                        JoinKind::Full => {
                            return self.add_leaf(
                                Cow::Borrowed(rel),
                                JoinType::Inner,
                                Vec::new(),
                                0,
                            );
                        }
                    };
                self.joins += 1;
                let mut on = on
                    .as_ref()
                    .map(|on| planner.conjuncts(on))
                    .unwrap_or_default();
                if kind == JoinType::Inner {
                    self.above.splice(..0, std::mem::take(&mut on));
                }
                let start = self.leaves.len();
                with_stack(|| self.flatten(planner, first));
                // The earlier joins may remove rows for which a lateral leaf would fail.
                let requires = if *lateral {
                    (1 << self.leaves.len()) - (1 << start)
                } else {
                    0
                };
                return match kind == JoinType::Inner && !lateral {
                    true => with_stack(|| self.flatten(planner, second)),
                    false => self.add_leaf(Cow::Borrowed(second), kind, on, requires),
                };
            }
            _ => {}
        }
        self.add_leaf(Cow::Borrowed(rel), JoinType::Inner, Vec::new(), 0);
    }

    fn add_semi_joins(&mut self, is_repeated: bool) {
        let mut columns =
            BTreeSet::from_iter(self.leaves.iter().flat_map(|leaf| &leaf.columns).copied());
        for condition in std::mem::take(&mut self.above) {
            match (self.joins < JOINS_MAX)
                .then(|| semi::semi_join(&condition, &columns, is_repeated))
                .flatten()
            {
                Some(join) => {
                    self.joins += 1;
                    columns.extend(free::ids(&join.right.output()));
                    self.add_leaf(Cow::Owned(join.right), join.kind, join.conditions, 0);
                }
                None => self.above.push(condition),
            }
        }
    }

    pub(super) fn leaves_of(&self, columns: &BTreeSet<ColId>) -> Leaves {
        let named = self
            .leaves
            .iter()
            .enumerate()
            .filter(|(_, leaf)| columns.iter().any(|id| leaf.columns.contains(id)));
        named.map(|(at, _)| 1 << at).sum()
    }

    /// The leaf of a set of one.
    pub(super) fn sole(&mut self, leaves: Leaves) -> Option<&mut Leaf<'r>> {
        self.leaves
            .get_mut(leaves.trailing_zeros() as usize)
            .filter(|_| leaves.is_power_of_two())
    }

    /// Assigns each condition to a leaf or an edge, if it may move there.
    pub(super) fn assign_conditions(&mut self) {
        self.postpone_projections();
        for mut edge in std::mem::take(&mut self.edges) {
            let own = edge.owner.map_or(0, |owner| 1 << owner);
            edge.leaves = self.leaves_of(&free::of_expr(&edge.condition)) | own;
            let Some(leaf) = self.sole(own) else { continue };
            leaf.requires |= edge.leaves & !own;
            match edge.leaves == own && !is_volatile(&edge.condition) {
                true => leaf.conditions.push(edge.condition),
                false => self.edges.push(edge),
            }
        }
        let guarded = self.guarded_leaves();
        for condition in std::mem::take(&mut self.above) {
            let (leaves, mut queries) = (self.leaves_of(&free::of_expr(&condition)), Vec::new());
            free::subqueries(&condition, &mut queries);
            // The results of a subquery are kept by its operands, so it runs least often after all joins.
            let is_costly = leaves.is_power_of_two()
                && queries
                    .iter()
                    .any(|query| self.leaves_of(&free::of_subquery(query)) != 0);
            let is_guard = |among: Leaves| leaves.is_power_of_two() && leaves & among != 0;
            let is_late = match is_volatile(&condition) {
                true => !is_guard(guarded.by_lateral | guarded.by_join),
                false => is_costly && !is_guard(guarded.by_lateral),
            };
            if leaves == 0 || is_late {
                self.above.push(condition);
            } else if let Some(leaf) = self
                .sole(leaves)
                .filter(|leaf| leaf.kind == JoinType::Inner)
            {
                leaf.conditions.push(condition);
            } else {
                for leaf in self
                    .leaves
                    .iter_mut()
                    .filter(|leaf| leaf.kind == JoinType::Inner)
                {
                    leaf.conditions
                        .extend(disjunction::implied(&condition, &leaf.columns));
                }
                self.edges.push(Edge::new(condition, leaves, None));
            }
        }
    }

    fn guarded_leaves(&self) -> GuardedLeaves {
        let inner = self
            .leaves
            .iter()
            .enumerate()
            .filter(|(_, leaf)| leaf.kind == JoinType::Inner);
        let inner: Leaves = inner.map(|(at, _)| 1 << at).sum();
        let lateral = self.leaves.iter().filter(|leaf| leaf.is_lateral);
        let by_lateral = lateral.fold(0, |all, leaf| {
            all | self.leaves_of(&free::of_rel(&leaf.rel))
        });
        let mut by_join = 0;
        for condition in self
            .edges
            .iter()
            .map(|edge| &edge.condition)
            .chain(&self.above)
        {
            if self.leaves_of(&free::of_expr(condition)).count_ones() > 1 {
                let mut add = |part: &Expr| {
                    if !cannot_fail(part) {
                        by_join |= self.leaves_of(&free::of_expr(part));
                    }
                };
                match condition {
                    Expr::Call {
                        args,
                        comparison: Some(_),
                        ..
                    } => args.iter().for_each(add),
                    whole => add(whole),
                }
            }
        }
        GuardedLeaves {
            by_lateral: by_lateral & inner,
            by_join: by_join & inner,
        }
    }

    fn postpone_projections(&mut self) {
        if !self
            .leaves
            .iter()
            .any(|leaf| matches!(*leaf.rel, Rel::Project { .. }))
        {
            return;
        }
        let conditions = self
            .edges
            .iter()
            .map(|edge| &edge.condition)
            .chain(&self.above);
        let lateral = self
            .leaves
            .iter()
            .filter(|leaf| leaf.is_lateral)
            .flat_map(|leaf| free::of_rel(&leaf.rel));
        let used = BTreeSet::from_iter(conditions.flat_map(free::of_expr).chain(lateral));
        for leaf in self
            .leaves
            .iter_mut()
            .filter(|leaf| leaf.kind == JoinType::Inner)
        {
            if let Some(changed) = self.postponed.take_from(&leaf.rel, &used) {
                (leaf.columns, leaf.rel) = (free::ids(&changed.output()), Cow::Owned(changed));
            }
        }
    }
}
