//! INSERT, UPDATE and DELETE of a table with partitions or inheriting tables. These tables and the root are
//! the *members* of a [`TableTree`]. The source has *tree rows*: the root's columns, then `tableoid`, then
//! the columns that only other members have. Each is turned into a change of the member that stores it.
//!
//! An update that changes a row's partition deletes it from the old one and inserts it into the new one.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_base::interrupt::InterruptCounter;
use pontoon_bind::analysis::walk::every_node_mut;
use pontoon_bind::queries::table_tree::{Member, TableTree};
use pontoon_bind::tree::{BoundDelete, BoundInsert, BoundUpdate, Expr};
use pontoon_catalog::table::key;
use pontoon_types::Datum;

use super::batches::{BatchedWrite, Batching, Pass, reads_once};
use super::change::RowChange;
use super::completion::{RowCompleter, RowRules};
use super::insert::{changes_of, return_inserted};
use super::partition::{Routed, grouped, route};
use super::returning::Returned;
use super::row_id::RowIds;
use super::update::{ChangedRows, assign, evaluated, return_updated, row_of};
use super::written_rows::WrittenRows;
use crate::context::ExecContext;
use crate::prepared::Executable;
use crate::rows::{Env, Slots};

fn no_member() -> SqlError {
    SqlError::internal("a row belongs to no table of its inheritance tree")
}

/// Changes the positions of a list from those in a tree row to those in a member.
fn move_positions<T>(list: &mut [(usize, T)], member: &Member) -> Result<(), SqlError> {
    for (position, _) in list {
        *position = member.position_of(*position).ok_or_else(no_member)?;
    }
    Ok(())
}

/// Rewrites an insert into a partitioned table to target `partition`. The result has no source relation.
pub(super) fn insert_into(
    partition: &Member,
    insert: &BoundInsert,
    cx: &ExecContext,
) -> Result<BoundInsert, SqlError> {
    let table = &partition.table;
    let mut own = BoundInsert {
        table: Arc::clone(table),
        ..insert.without_source()
    };
    move_positions(&mut own.columns, partition)?;
    move_positions(&mut own.previous, partition)?;
    move_positions(&mut own.tests.row, partition)?;
    // A partition with a primary key has no row id. Any position serves, since its `ctid` does not read it.
    if let Some((position, _)) = &mut own.row_id {
        *position = partition.position_of(*position).unwrap_or(usize::MAX);
    }
    if let Some(conflict) = &mut own.on_conflict {
        for arbiter in &mut conflict.arbiters {
            let index = cx.catalog.index_in_partition(table, arbiter.oid);
            *arbiter = Arc::clone(index.ok_or_else(no_member)?);
        }
        if let Some(update) = &mut conflict.update {
            move_positions(&mut update.existing, partition)?;
            move_positions(&mut update.set, partition)?;
            move_positions(&mut update.tests.row, partition)?;
        }
    }
    for expr in own
        .returning
        .iter_mut()
        .flat_map(|returning| &mut returning.exprs)
    {
        every_node_mut(expr, &mut |node| {
            if let (Expr::Column(id, ty), Some(table_oid)) = (&*node, &insert.table_oid)
                && *id == table_oid.id
            {
                *node = Expr::Const(Datum::Oid(table.oid), *ty);
            }
        });
    }
    Ok(own)
}

/// Inserts a batch into the partitions of `insert.table`. RETURNING keeps the order of `sources`.
pub(super) async fn insert_batch(
    insert: &BoundInsert,
    sources: Vec<Vec<Datum>>,
    batches: &mut BatchedWrite<'_>,
    returned: &mut Returned,
    cx: &ExecContext,
) -> Result<(), SqlError> {
    let (tree, mut numbered) = (cx.tree(&insert.table)?, Vec::new());
    // All changes are computed first, so that the subqueries of DO UPDATE see none of them.
    let mut decided = Vec::new();
    for (partition, (numbers, rows)) in grouped(&tree, sources, cx)? {
        let own = insert_into(
            tree.members.get(partition).ok_or_else(no_member)?,
            insert,
            cx,
        )?;
        let changes = changes_of(&own, rows, &batches.written, cx).await;
        let changes = batches.unless_stale(changes)?.unwrap_or_default();
        decided.push((own, numbers, changes));
    }
    for (own, numbers, changes) in decided {
        batches.apply(&own.table, &changes).await?;
        let written = numbers
            .into_iter()
            .zip(&changes)
            .filter(|(_, change)| change.new.is_some());
        let written: Vec<usize> = written.map(|(number, _)| number).collect();
        returned.count += written.len();
        numbered.extend(
            written
                .into_iter()
                .zip(return_inserted(&own, &changes, cx)?),
        );
    }
    numbered.sort_by_key(|(number, _)| *number);
    returned
        .rows
        .extend(numbered.into_iter().map(|(_, row)| row));
    Ok(())
}

/// The member that stores a tree row.
pub(super) fn member_of<'a>(
    tree: &'a TableTree,
    tree_row: &[Datum],
) -> Result<Routed<'a>, SqlError> {
    match tree_row.get(tree.oid_position()) {
        Some(Datum::Oid(oid)) => tree.member(*oid),
        _ => Err(no_member()),
    }
}

/// The changes of one batch, by their pass and the number of their member.
#[derive(Default)]
struct MemberChanges(BTreeMap<(Pass, usize), Vec<RowChange>>);

impl MemberChanges {
    fn push(&mut self, member: usize, old: Option<Vec<Datum>>, new: Option<Vec<Datum>>) {
        let pass = old.as_ref().map_or(Pass::Arrivals, |_| Pass::First);
        self.0
            .entry((pass, member))
            .or_default()
            .push(RowChange { old, new });
    }

    async fn apply(self, tree: &TableTree, batches: &mut BatchedWrite<'_>) -> Result<(), SqlError> {
        for ((pass, number), changes) in self.0 {
            let member = tree.members.get(number).ok_or_else(no_member)?;
            batches.apply_in(pass, &member.table, &changes).await?;
        }
        Ok(())
    }
}

/// Runs UPDATE.
pub(super) async fn update(
    update: &BoundUpdate,
    tree: &Arc<TableTree>,
    executable: &Executable,
    cx: &ExecContext,
) -> Result<Returned, SqlError> {
    let (plan, wanted) = executable.plan(cx)?;
    let mut seen = ChangedRows((!reads_once(&plan)).then(WrittenRows::default));
    let (completer, mut rules) = (RowCompleter::new(Some(Arc::clone(tree))), BTreeMap::new());
    let (slots, mut steps) = (Slots::new(&wanted), InterruptCounter::default());
    let mut batches = BatchedWrite::start(plan, &wanted, cx, Batching::ExchangingKeys).await?;
    let mut returned = Returned::default();
    while let Some(sources) = batches.next(&tree.root).await? {
        let mut changes = MemberChanges::default();
        for source in sources {
            steps.steps(source.len())?;
            let mut row = row_of(tree.width(), &update.old, &slots, &source);
            let (from, member) = member_of(tree, &row)?;
            let old = member.row_of(&row);
            if !seen.insert_if_new(&member.table, &old, cx)? {
                continue;
            }
            assign(update, &mut row, &slots, &source);
            let (to, target) = match tree.root.is_partitioned() {
                true => route(tree, &row, cx)?,
                false => (from, member),
            };
            let rules = match rules.entry(to) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(place) => place.insert(RowRules::of(&target.table, cx)?),
            };
            let (mut new, replaced) = (target.row_of(&row), (to == from).then_some(old.as_slice()));
            completer
                .finish(rules, replaced, &mut new, &update.tests, cx)
                .await?;
            if to != from {
                RowIds::take(&target.table, 1, &cx.txn)
                    .await?
                    .assign(&mut new)?;
            }
            if update.returning.is_some() {
                let change = RowChange::insert(completer.widened(&target.table, &new)?);
                return_updated(
                    update.returning.as_ref(),
                    &update.returning_row,
                    &[change],
                    &[source],
                    &slots,
                    cx,
                    &mut returned.rows,
                )?;
            }
            if to == from {
                changes.push(from, Some(old), Some(new));
            } else {
                if let Some(events) = &cx.changes_to_check {
                    let as_before = member.row_of(&completer.widened(&target.table, &new)?);
                    events.note_move(key::row_key(&member.table, &old)?, as_before);
                }
                changes.push(from, Some(old), None);
                changes.push(to, None, Some(new));
            }
            returned.count += 1;
        }
        changes.apply(tree, &mut batches).await?;
        batches.check_returning_memory(returned.rows.len(), tree.width())?;
    }
    batches.apply_postponed().await?;
    batches.end()?;
    Ok(returned)
}

/// Runs DELETE.
pub(super) async fn delete(
    delete: &BoundDelete,
    tree: &TableTree,
    executable: &Executable,
    cx: &ExecContext,
) -> Result<Returned, SqlError> {
    let (plan, wanted) = executable.plan(cx)?;
    let mut seen = ChangedRows((!reads_once(&plan)).then(WrittenRows::default));
    let slots = Slots::new(&wanted);
    let mut batches = BatchedWrite::start(plan, &wanted, cx, Batching::Independent).await?;
    let mut returned = Returned::default();
    while let Some(sources) = batches.next(&tree.root).await? {
        let mut changes = MemberChanges::default();
        for source in sources {
            let row = row_of(tree.width(), &delete.old, &slots, &source);
            let (number, member) = member_of(tree, &row)?;
            let old = member.row_of(&row);
            if !seen.insert_if_new(&member.table, &old, cx)? {
                continue;
            }
            if let Some(returning) = &delete.returning {
                let env = Env::new(&slots, &source, None);
                returned.rows.push(evaluated(&returning.exprs, &env, cx)?);
            }
            changes.push(number, Some(old), None);
            returned.count += 1;
        }
        changes.apply(tree, &mut batches).await?;
        batches.check_returning_memory(returned.rows.len(), tree.width())?;
    }
    batches.end()?;
    Ok(returned)
}
