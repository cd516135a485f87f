//! Bulk writes of rows and index entries, for COPY and schema changes.

use std::collections::HashSet;
use std::sync::Arc;

use pontoon_kv::ScanOptions;

use crate::bind::index::BoundIndex;
use crate::catalog::desc::{IndexDesc, TableDesc};
use crate::error::{SqlError, SqlState};
use crate::exec::context::ExecContext;
use crate::exec::integrity::Exclusion;
use crate::exec::vector::batch_size::{BATCH_ROWS, next_batch_length};
use crate::table::key;
use crate::types::Datum;
use crate::types::backend::Progress;

use super::change::{RowChange, apply, index_values_text, rows_per_batch};
use super::constraint::check_row;
use super::entries::indexed_row;
use super::partition::{all_or_nothing, grouped};
use super::row_id::RowIds;

/// Inserts complete rows: one value for each column that is neither dropped nor hidden, in the table's order
/// and of the column's type. Returns the row count.
pub async fn insert_rows(
    table: &Arc<TableDesc>,
    rows: &[Vec<Datum>],
    cx: &ExecContext,
) -> Result<u64, SqlError> {
    let positions: Vec<usize> = table.live_columns().map(|(p, _)| p).collect();
    if !table.is_partitioned() {
        return insert_at(table, &positions, rows, cx).await;
    }
    let (tree, count) = (cx.tree(table)?, rows.len() as u64);
    let groups = grouped(&tree, rows.to_vec(), cx)?.into_iter();
    let groups = groups.filter_map(|(number, (_, rows))| Some((tree.members.get(number)?, rows)));
    let groups: Vec<_> = groups.collect();
    let write = async {
        for (partition, rows) in groups {
            let own = partition.table.positions_like(table, &positions);
            insert_at(&partition.table, &own, &rows, cx).await?;
        }
        Ok(count)
    };
    all_or_nothing(cx, Box::pin(write)).await
}

/// Inserts rows that have the values of the columns at `positions`.
async fn insert_at(
    table: &Arc<TableDesc>,
    positions: &[usize],
    rows: &[Vec<Datum>],
    cx: &ExecContext,
) -> Result<u64, SqlError> {
    let checks = cx.node_resources.checks(table, cx)?;
    let mut ids = RowIds::take(table, rows.len(), &cx.txn).await?;
    let mut changes = Vec::with_capacity(rows.len());
    for source in rows {
        let mut row = vec![Datum::Null; table.columns.len()];
        for (value, position) in source.iter().zip(positions) {
            if let Some(place) = row.get_mut(*position) {
                place.clone_from(value);
            }
        }
        ids.assign(&mut row)?;
        check_row(table, &checks, &row, cx)?;
        changes.push(RowChange {
            old: None,
            new: Some(row),
        });
    }
    apply(table, &changes, cx).await?;
    Ok(changes.len() as u64)
}

/// [`insert_rows`] for any number of rows of any length. After an error some of them may be written.
pub async fn insert_in_batches(
    table: &Arc<TableDesc>,
    rows: Vec<Vec<Datum>>,
    cx: &ExecContext,
) -> Result<u64, SqlError> {
    let (mut rows, mut inserted) = (rows.into_iter(), 0);
    while rows.len() > 0 {
        let count = next_batch_length(rows.as_slice(), BATCH_ROWS.min(rows_per_batch(table)));
        let batch: Vec<_> = rows.by_ref().take(count).collect();
        inserted += insert_rows(table, &batch, cx).await?;
    }
    Ok(inserted)
}

/// Writes the entries of a new secondary index for all rows of a table. `table` describes the
/// rows as they are stored; the index need not be in it.
pub async fn backfill_index(
    table: &TableDesc,
    index: &IndexDesc,
    cx: &ExecContext,
) -> Result<(), SqlError> {
    let layout = cx.layout(table)?;
    // Also for an empty table: an index whose stored text does not bind would fail every write.
    BoundIndex::of(&cx.for_stored_expressions(), table, index)?;
    let mut scan = cx.txn.scan(
        key::index_span(table.storage, key::PRIMARY),
        ScanOptions::default(),
    );
    // The values seen in a deferrable unique index. In other unique indexes, duplicates have the same entry.
    let mut seen = HashSet::new();
    let exclusion = Exclusion::new(table, index, cx);
    let is_read = |at: &usize| index.is_partial_or_has_expressions() || index.depends_on(*at);
    let read: Vec<usize> = (0..layout.width()).filter(is_read).collect();
    let (mut row, mut rows) = (vec![Datum::Null; layout.width()], 0);
    while let Some(batch) = scan.next_batch().await? {
        cx.eval.check_cancelled()?;
        cx.eval.report_progress(Some(Progress::Index {
            table: table.oid,
            index: index.oid,
            rows,
            is_concurrent: false,
        }));
        for (row_key, value) in batch.iter() {
            rows += 1;
            layout.read_into(value, &read, &mut row)?;
            let Some(indexed) = indexed_row(table, index, &row, cx)? else {
                continue;
            };
            if indexed.can_conflict() {
                let values: Vec<Datum> = indexed.values().cloned().collect();
                Box::pin(exclusion.check_existing(row_key, &values)).await?;
            }
            indexed.for_each_entry(table, row_key, |entry, value| {
                let is_duplicate = match indexed.omits_row_key() {
                    true => cx
                        .txn
                        .written_value(&entry)?
                        .is_some_and(|other| other != value),
                    false => indexed.must_be_unique() && !seen.insert(indexed.prefix(table)?),
                };
                if is_duplicate {
                    let values: Vec<Datum> = indexed.values().cloned().collect();
                    return Err(duplicated_error(table, index, &values, cx));
                }
                key::check_length(table, Some(index), &entry)?;
                Ok(cx.txn.put(entry, value)?)
            })?;
            cx.txn.spill_if_full().await?;
        }
    }
    cx.eval.report_progress(None);
    Ok(())
}

/// The error for two rows with these values in a new unique index.
pub(super) fn duplicated_error(
    table: &TableDesc,
    index: &IndexDesc,
    values: &[Datum],
    cx: &ExecContext,
) -> SqlError {
    let text = index_values_text(table, index, values, cx.eval.as_ref());
    let message = format!("could not create unique index \"{}\"", index.name);
    SqlError::new(SqlState::UNIQUE_VIOLATION, message)
        .with_detail(format!("{text} is duplicated."))
        .with_constraint(&table.schema_name, &table.name, &index.name)
}

/// Deletes all rows and index entries under `table.storage`, the id that prefixes the table's keys.
pub async fn delete_storage(table: &TableDesc, cx: &ExecContext) -> Result<(), SqlError> {
    let mut scan = cx
        .txn
        .scan(key::table_span(table.storage), ScanOptions::default());
    while let Some(batch) = scan.next_batch().await? {
        cx.eval.check_cancelled()?;
        for (k, _) in batch.iter() {
            cx.txn.delete(pontoon_kv::Key::copy_from_slice(k))?;
        }
        cx.txn.spill_if_full().await?;
    }
    Ok(())
}
