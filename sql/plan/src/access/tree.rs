//! Plans the scan of a table with partitions or inheriting tables as one scan, a *branch*, for each of them.
//!
//! Constants, parameters and stable functions prune partitions when the plan is built, and enclosing rows when it runs.

use std::cell::Cell;
use std::sync::Arc;

use pontoon_base::interrupt;
use pontoon_bind::analysis::same::same;
use pontoon_bind::analysis::walk::is_volatile;
use pontoon_bind::definitions::index::remap_columns;
use pontoon_bind::queries::table_tree::{Member, TableTree};
use pontoon_bind::tree::{ColId, Column, Expr, SortKey};
use pontoon_catalog::relations::inheritance::Strategy;
use pontoon_types::Datum;

use super::index::positions_by_id;
use super::partitions::Pruning;
use super::scan::ScannedTable;
use crate::free;
use crate::guard::Guard;
use crate::node::{Op, Plan};
use crate::planner::{Goal, Planner};

/// Whether the rows of each member come before those of the next in the ascending order of `key`.
fn are_in_order(
    tree: &TableTree,
    members: &[usize],
    columns: &[(usize, Column)],
    key: &SortKey,
) -> bool {
    let Some(by) = tree
        .members
        .first()
        .and_then(|root| root.partitioning.as_ref())
    else {
        return false;
    };
    let mut keys = by.keys.clone();
    let is_range =
        |member: &Member| member.parent == Some(0) && Some(member.table.oid) != by.map.default;
    by.map.strategy == Strategy::Range
        && remap_columns(&mut keys, &positions_by_id(columns))
        && matches!(keys.as_slice(), [only] if same(only, &key.expr))
        && members
            .iter()
            .filter_map(|number| tree.members.get(*number))
            .all(is_range)
}

impl Planner<'_> {
    /// Drops the branches that this execution excludes. Returns whether enclosing rows may exclude more.
    fn prune_branches(&mut self, pruning: &mut Pruning) -> bool {
        let (has_known, has_unknown) = (Cell::new(false), Cell::new(false));
        let value = |operand: &Expr| {
            let value = self.env.value(operand);
            if value.is_some() {
                &has_known
            } else {
                &has_unknown
            }
            .set(true);
            value
        };
        let selected = pruning.selects(&value, self.env.eval);
        if has_known.get() {
            self.assume(Guard::Partitions(pruning.clone(), selected.clone()));
        }
        let mut selected = selected.into_iter();
        pruning.branches.retain(|_| selected.next() == Some(true));
        has_unknown.get()
    }

    /// Plans the scan of a tree. Conditions on `tableoid` and volatile ones stay above the branches.
    pub(crate) fn tree_scan(
        &mut self,
        (tree, alias): (&Arc<TableTree>, Option<&Arc<str>>),
        columns: &[(usize, Column)],
        mut conditions: Vec<Expr>,
        goal: Goal<'_>,
    ) -> Option<Plan> {
        let positions = positions_by_id(columns);
        let is_of_root = |id: &ColId| positions.get(id).is_none_or(|at| *at < tree.oid_position());
        let is_common =
            |expr: &Expr| !is_volatile(expr) && free::of_expr(expr).iter().all(is_of_root);
        if !goal
            .order
            .iter()
            .all(|key| is_common(&key.expr) && !key.expr.has_subquery())
        {
            return None;
        }
        let above = free::extract(&mut conditions, |condition| !is_common(condition));
        let mut pruning = Pruning::new(tree, &conditions, &positions);
        let prunes_later = self.prune_branches(&mut pruning);
        let mut merge = goal.order.to_vec();
        if let Some(first) = goal.order.first()
            && are_in_order(tree, &pruning.branches, columns, first)
        {
            merge.clear();
            if first.descending {
                pruning.branches.reverse();
            }
        }
        // A merge holds its result in memory.
        if !merge.is_empty() && pruning.branches.len() > 1 && goal.rows.is_none() {
            return None;
        }
        let (mut branches, mut table_rows) = (Vec::new(), 0.0);
        for member in pruning
            .branches
            .iter()
            .filter_map(|number| tree.members.get(*number))
        {
            branches.push(self.branch((tree, member, alias), columns, conditions.clone(), goal)?);
            table_rows += self.table(member.table.storage).rows();
        }
        // The statistics of the last branch stand for all.
        for (_, column) in columns {
            self.columns
                .entry(column.id)
                .and_modify(|facts| facts.rows = f64::max(table_rows, 1.0));
        }
        let rows = branches.iter().map(|branch| branch.rows).sum();
        let columns = columns.iter().map(|(_, column)| column.clone()).collect();
        let plan = match branches.len() {
            0 => Plan::new(Op::Empty, columns, 0.0),
            1 => branches.pop()?,
            count => {
                let mut plan = Plan::new(
                    Op::Append {
                        branches,
                        pruning: prunes_later.then(|| Arc::new(pruning)),
                        merge,
                    },
                    columns,
                    rows,
                );
                if prunes_later {
                    plan.cost.total = plan.cost.of_share(1.0 / count as f64);
                }
                plan
            }
        };
        Some(self.filter(plan, above))
    }

    /// The scan of one member, projected to `columns`. All branches use the same column ids.
    fn branch(
        &mut self,
        (tree, member, alias): (&TableTree, &Member, Option<&Arc<str>>),
        columns: &[(usize, Column)],
        conditions: Vec<Expr>,
        goal: Goal<'_>,
    ) -> Option<Plan> {
        interrupt::checkpoint();
        let (mut own, mut exprs) = (Vec::new(), Vec::new());
        for (at, column) in columns {
            exprs.push(match member.position_of(*at) {
                Some(position) => {
                    own.push((position, column.clone()));
                    Expr::Column(column.id, column.ty)
                }
                None if *at == tree.oid_position() => {
                    Expr::Const(Datum::Oid(member.table.oid), column.ty)
                }
                None => Expr::Const(Datum::Null, column.ty),
            });
        }
        let scanned = ScannedTable {
            table: &member.table,
            columns: &own,
            computed: &member.indexes,
            alias,
        };
        let scan = self.table_scan(scanned, conditions, goal)?;
        Some(scan.projected(
            exprs,
            columns.iter().map(|(_, column)| column.clone()).collect(),
        ))
    }
}
