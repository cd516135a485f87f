//! Routes rows to their partitions, and checks that a row which is written to a partition belongs there.
//!
//! Invariant: every row of a partition routes to it from the top of its tree.
//!
//! A *tree* is a table with all its partitions, and a *member* is one of those tables, numbered by its index
//! in `TableTree::members`. A *tree row* has the values of a row at the positions of the root's columns,
//! which may differ from those in a partition.

use std::collections::BTreeMap;
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt::InterruptCounter;
use pontoon_bind::definitions::stored::check_calls;
use pontoon_bind::queries::table_tree::{Member, Partitioning, TableTree};
use pontoon_bind::tree::Expr;
use pontoon_catalog::desc::TableDesc;
use pontoon_catalog::table::key;
use pontoon_kv::ScanOptions;
use pontoon_plan::eval::eval;
use pontoon_types::Datum;

use super::change::listed_values;
use super::completion::{ByPosition, failing_row};
use crate::context::ExecContext;

/// The number of a member of a tree, and the member.
pub(crate) type Routed<'a> = (usize, &'a Member);

fn key_values(
    by: &Partitioning,
    tree_row: &[Datum],
    cx: &ExecContext,
) -> Result<Vec<Datum>, SqlError> {
    let value = |key: &Expr| {
        // The statement has named only the topmost table.
        if !cx.catalog.functions.is_empty() && !matches!(key, Expr::Column(..)) {
            check_calls(key, &cx.catalog.rights(cx.eval.current_role()))?;
        }
        eval(key, &ByPosition(tree_row), cx.eval.as_ref(), &[])
    };
    by.keys.iter().map(value).collect()
}

/// Follows a tree row down from the root. Returns the partition that stores it, or else the partitioned member
/// that has no partition for it.
pub(crate) fn descend<'a>(
    tree: &'a TableTree,
    tree_row: &[Datum],
    cx: &ExecContext,
) -> Result<Routed<'a>, SqlError> {
    let mut reached = tree.member(tree.root.oid)?;
    while let Some(by) = &reached.1.partitioning
        && let Some(partition) = by.map.find(&key_values(by, tree_row, cx)?)
    {
        reached = tree.member(partition)?;
    }
    Ok(reached)
}

/// The partition for a new tree row.
pub(super) fn route<'a>(
    tree: &'a TableTree,
    tree_row: &[Datum],
    cx: &ExecContext,
) -> Result<Routed<'a>, SqlError> {
    check_bounds(&tree.root, tree_row, cx)?;
    let (number, member) = descend(tree, tree_row, cx)?;
    let (Some(by), Some(key)) = (&member.partitioning, &member.table.inheritance.key) else {
        return Ok((number, member));
    };
    let (table, session) = (&member.table, cx.eval.as_ref());
    let names = key
        .columns
        .iter()
        .map(|key| key.bare_text(table, true, session));
    let values = key_values(by, tree_row, cx)?;
    let (names, values) = listed_values(names.zip(by.map.types.iter().copied()), &values, session);
    let message = format!("no partition of relation \"{}\" found for row", table.name);
    Err(SqlError::new(SqlState::CHECK_VIOLATION, message)
        .with_detail(format!(
            "Partition key of the failing row contains ({names}) = ({values})."
        ))
        .with_table(&table.schema_name, &table.name))
}

/// The rows for one partition: the number of each in the input, and its values.
pub(super) type PartitionRows = (Vec<usize>, Vec<Vec<Datum>>);

/// Groups rows by the number of their partition. Each has a value for every live column of the root.
pub(super) fn grouped(
    tree: &TableTree,
    rows: Vec<Vec<Datum>>,
    cx: &ExecContext,
) -> Result<BTreeMap<usize, PartitionRows>, SqlError> {
    let positions: Vec<usize> = tree
        .root
        .live_columns()
        .map(|(position, _)| position)
        .collect();
    let (mut groups, mut steps) = (
        BTreeMap::<usize, PartitionRows>::new(),
        InterruptCounter::default(),
    );
    let mut tree_row = vec![Datum::Null; tree.oid_position()];
    for (number, row) in rows.into_iter().enumerate() {
        steps.steps(row.len())?;
        for (value, position) in row.iter().zip(&positions) {
            if let Some(place) = tree_row.get_mut(*position) {
                place.clone_from(value);
            }
        }
        let (numbers, rows) = groups.entry(route(tree, &tree_row, cx)?.0).or_default();
        numbers.push(number);
        rows.push(row);
    }
    Ok(groups)
}

/// Whether a row of `table` lies within its bounds and those of the tables above it.
pub(super) fn is_within_bounds(
    table: &TableDesc,
    row: &[Datum],
    cx: &ExecContext,
) -> Result<bool, SqlError> {
    let Some(top) = cx.catalog.partition_ancestors(table).last() else {
        return Ok(true);
    };
    let tree = cx.tree(top)?;
    let (_, mut member) = tree.member(table.oid)?;
    let mut tree_row = vec![Datum::Null; tree.oid_position()];
    for (value, at) in row.iter().zip(&member.tree_positions) {
        if let Some(place) = at.and_then(|at| tree_row.get_mut(at)) {
            place.clone_from(value);
        }
    }
    while let Some(parent) = member.parent.and_then(|number| tree.members.get(number))
        && let Some(by) = &parent.partitioning
    {
        if by.map.find(&key_values(by, &tree_row, cx)?) != Some(member.table.oid) {
            return Ok(false);
        }
        member = parent;
    }
    Ok(true)
}

/// Fails unless [`is_within_bounds`].
pub(super) fn check_bounds(
    table: &TableDesc,
    row: &[Datum],
    cx: &ExecContext,
) -> Result<(), SqlError> {
    if !table.is_partition() || is_within_bounds(table, row, cx)? {
        return Ok(());
    }
    let message = format!(
        "new row for relation \"{}\" violates partition constraint",
        table.name
    );
    Err(SqlError::new(SqlState::CHECK_VIOLATION, message)
        .with_detail(failing_row(table, row, cx.eval.as_ref()))
        .with_table(&table.schema_name, &table.name))
}

/// Whether a stored row of a partition lies outside its bounds.
pub async fn has_row_out_of_bounds(
    table: &Arc<TableDesc>,
    cx: &ExecContext,
) -> Result<bool, SqlError> {
    let layout = cx.layout(table)?;
    let rows = key::index_span(table.storage, key::PRIMARY);
    let mut scan = cx.txn.scan(rows, ScanOptions::default());
    while let Some(batch) = scan.next_batch().await? {
        cx.eval.check_cancelled()?;
        for (_, stored) in batch.iter() {
            if !is_within_bounds(table, &layout.datums(stored)?, cx)? {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Runs a write of several tables, and undoes all of it if it fails.
pub(super) async fn all_or_nothing<T>(
    cx: &ExecContext,
    write: impl Future<Output = Result<T, SqlError>>,
) -> Result<T, SqlError> {
    let before = cx.txn.savepoint();
    match write.await {
        Ok(result) => {
            cx.txn.release(before)?;
            Ok(result)
        }
        // A transaction that cannot undo has ended, which `error` explains better.
        Err(error) => Err(match cx.txn.undo_writes(before) {
            Err(failure) if crate::is_rerun(&error) => failure.into(),
            _ => error,
        }),
    }
}
