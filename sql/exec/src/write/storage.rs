//! Bulk writes of rows and index entries, for COPY and schema changes.

use std::collections::HashSet;
use std::hash::BuildHasher;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::threads::LongThreads;
use pontoon_base::{admission, memory_limit};
use pontoon_bind::definitions::index::BoundIndex;
use pontoon_catalog::desc::{IndexDesc, TableDesc};
use pontoon_catalog::table::key::{self, IndexedRow};
use pontoon_kv::{ScanOptions, Txn, UnsortedRows};
use pontoon_types::Datum;
use pontoon_types::context::backend::Progress;

use super::change::{RowChange, apply, apply_copied, index_values_text, rows_per_batch, values_at};
use super::completion::RowRules;
use super::entries::indexed_row;
use super::partition::{all_or_nothing, grouped};
use super::row_id::RowIds;
use crate::context::ExecContext;
use crate::integrity::Exclusion;
use crate::vector::batch_size::{BATCH_ROWS, next_batch_length};

/// A row of NULLs for all of a table's columns, dropped and hidden ones included.
pub fn null_row(table: &TableDesc) -> Vec<Datum> {
    table.columns.iter().map(|_| Datum::Null).collect()
}

/// The insert of a row that has the values of the columns at `positions`.
fn insert_of(table: &TableDesc, positions: &[usize], values: Vec<Datum>) -> RowChange {
    let mut row = null_row(table);
    for (value, position) in values.into_iter().zip(positions) {
        if let Some(place) = row.get_mut(*position) {
            *place = value;
        }
    }
    RowChange::insert(row)
}

/// Writes a batch of inserts whose values have the types of their columns. Only their row ids are changed, so
/// the caller can try them again.
pub fn insert_rows<'a>(
    table: &'a Arc<TableDesc>,
    rows: &'a mut [RowChange],
    cx: &'a ExecContext,
) -> BoxFuture<'a, Result<(), SqlError>> {
    Box::pin(async move {
        if !table.is_partitioned() {
            return insert_unrouted(table, rows, cx).await;
        }
        let positions: Vec<usize> = table.live_columns().map(|(p, _)| p).collect();
        let rows = rows.iter().flat_map(|row| &row.new);
        let tree = cx.tree(table)?;
        let groups = grouped(
            &tree,
            rows.map(|row| values_at(row, &positions)).collect(),
            cx,
        )?;
        let write = async {
            for (number, (_, rows)) in groups {
                let Some(partition) = tree.members.get(number).map(|member| &member.table) else {
                    continue;
                };
                let own = partition.positions_like(table, &positions);
                let rows = rows.into_iter().map(|row| insert_of(partition, &own, row));
                insert_unrouted(partition, &mut rows.collect::<Vec<_>>(), cx).await?;
            }
            Ok(())
        };
        all_or_nothing(cx, Box::pin(write)).await
    })
}

/// [`insert_rows`] for a table without partitions.
async fn insert_unrouted(
    table: &Arc<TableDesc>,
    rows: &mut [RowChange],
    cx: &ExecContext,
) -> Result<(), SqlError> {
    complete_inserts(table, rows, cx).await?;
    apply(table, rows, cx).await
}

/// Gives new rows their ids, and checks them.
async fn complete_inserts(
    table: &Arc<TableDesc>,
    rows: &mut [RowChange],
    cx: &ExecContext,
) -> Result<(), SqlError> {
    let rules = RowRules::of(table, cx)?;
    let mut ids = RowIds::take(table, rows.len(), &cx.txn).await?;
    for row in rows.iter_mut().flat_map(|row| &mut row.new) {
        ids.assign(row)?;
        rules.check(None, row, cx)?;
    }
    Ok(())
}

/// The inserts of rows that have one value for each column that is neither dropped nor hidden.
fn batches_of(table: &TableDesc, rows: Vec<Vec<Datum>>) -> impl Iterator<Item = Vec<RowChange>> {
    let positions: Vec<usize> = table.live_columns().map(|(p, _)| p).collect();
    let mut rows = rows.into_iter();
    std::iter::from_fn(move || {
        (rows.len() > 0).then(|| {
            let count = next_batch_length(rows.as_slice(), BATCH_ROWS.min(rows_per_batch(table)));
            let batch = rows.by_ref().take(count);
            batch.map(|row| insert_of(table, &positions, row)).collect()
        })
    })
}

/// [`insert_in_batches`] for the rewrite of a table without partitions: as in PostgreSQL, checks run as the current
/// role, and the expressions of indexes as the owner.
pub async fn insert_rewritten(
    table: &Arc<TableDesc>,
    rows: Vec<Vec<Datum>>,
    cx: &ExecContext,
) -> Result<(), SqlError> {
    let as_owner = cx.acting_as(table.owner);
    for mut batch in batches_of(table, rows) {
        complete_inserts(table, &mut batch, cx).await?;
        Box::pin(apply_copied(table, &batch, &as_owner)).await?;
    }
    Ok(())
}

/// Inserts any number of rows that have one value for each column that is neither dropped nor hidden, and
/// returns their number. After an error some of them may be written.
pub async fn insert_in_batches(
    table: &Arc<TableDesc>,
    rows: Vec<Vec<Datum>>,
    cx: &ExecContext,
) -> Result<u64, SqlError> {
    let inserted = rows.len() as u64;
    for mut batch in batches_of(table, rows) {
        insert_rows(table, &mut batch, cx).await?;
    }
    Ok(inserted)
}

/// The entries of a new index on their way to the transaction.
#[derive(Default)]
struct NewEntries<'t> {
    unwritten: UnsortedRows,
    /// The entries before those, which another thread sorts meanwhile.
    writing: Option<BoxFuture<'t, pontoon_kv::Result<()>>>,
    /// The hashes of the unwritten keys that must be unique.
    unique_hashes: HashSet<u64>,
    /// The values seen in a deferrable unique index. In other unique indexes, duplicates have the same key.
    deferrable_values: HashSet<Vec<u8>>,
    /// The buffer for a key.
    key: Vec<u8>,
}

impl<'t> NewEntries<'t> {
    /// Adds the entries of a row. Returns false if it is a duplicate.
    async fn add(
        &mut self,
        table: &TableDesc,
        index: &IndexDesc,
        row: &IndexedRow<'_>,
        row_key: &[u8],
        txn: &'t Txn,
    ) -> Result<bool, SqlError> {
        if self.unwritten.is_full(txn) {
            self.begin_write(txn).await?;
        }
        if index.is_inverted() {
            row.for_each_entry(table, row_key, |entry, value| {
                key::check_length(table, Some(index), &entry)?;
                Ok(self.unwritten.push(&entry, &value)?)
            })?;
            return Ok(true);
        }
        self.key.clear();
        let value = row.put_entry(table, row_key, &mut self.key)?;
        if row.omits_row_key() {
            self.finish_write().await?;
            let hash = self.unique_hashes.hasher().hash_one(&self.key);
            while !self.unique_hashes.insert(hash) {
                self.write(txn).await?;
            }
            if txn
                .written_value(&self.key)?
                .is_some_and(|other| other != value)
            {
                return Ok(false);
            }
        } else if row.must_be_unique() && !self.deferrable_values.insert(row.prefix(table)?) {
            return Ok(false);
        }
        key::check_length(table, Some(index), &self.key)?;
        self.unwritten.push(&self.key, value)?;
        Ok(true)
    }

    /// Starts to write the entries so far, and completes the previous write.
    async fn begin_write(&mut self, txn: &'t Txn) -> Result<(), SqlError> {
        self.finish_write().await?;
        self.unique_hashes.clear();
        self.writing = Some(txn.put_unsorted(std::mem::take(&mut self.unwritten)));
        Ok(())
    }

    async fn finish_write(&mut self) -> Result<(), SqlError> {
        match self.writing.take() {
            Some(writing) => Ok(writing.await?),
            None => Ok(()),
        }
    }

    /// Makes all entries so far visible to the transaction.
    async fn write(&mut self, txn: &'t Txn) -> Result<(), SqlError> {
        self.begin_write(txn).await?;
        self.finish_write().await
    }
}

/// An index build reads on another thread after this many rows, up to this many batches ahead.
const READ_AHEAD_ROWS_MIN: u64 = 20_000;
const READ_AHEAD_BATCHES: usize = 4;

type Reads<T> = BoxStream<'static, Result<T, SqlError>>;

/// The same items, which another thread reads until the result is dropped.
fn read_ahead<T: Send + 'static>(mut items: Reads<T>, threads: &LongThreads) -> Reads<T> {
    let (sender, receiver) = tokio::sync::mpsc::channel(READ_AHEAD_BATCHES);
    threads.spawn(async move {
        let mut has_more = true;
        while has_more && let Ok(place) = sender.reserve().await {
            let item = items.try_next().await;
            has_more = matches!(item, Ok(Some(_)));
            place.send(item);
        }
    });
    let received = stream::try_unfold(receiver, |mut receiver| async {
        let item = receiver
            .recv()
            .await
            .ok_or_else(|| SqlError::internal("the scan of an index build has stopped"))??;
        Ok(item.map(|item| (item, receiver)))
    });
    received.boxed()
}

/// Writes the entries of a new secondary index for all rows of a table. `table` describes the
/// rows as they are stored; the index need not be in it.
pub fn backfill_index<'a>(
    table: &'a TableDesc,
    index: &'a IndexDesc,
    cx: &'a ExecContext,
) -> BoxFuture<'a, Result<(), SqlError>> {
    Box::pin(async move {
        let cx = &cx.acting_as(table.owner);
        let layout = cx.layout(table)?;
        // Also for an empty table: an index whose stored text does not bind would fail every write.
        BoundIndex::of(&cx.for_stored_expressions(), table, index)?;
        let _admission = admission::admit().await?;
        let scan = cx.txn.scan(
            key::index_span(table.storage, key::PRIMARY),
            ScanOptions::default(),
        );
        let mut batches = stream::try_unfold(scan, |mut scan| async {
            Ok(scan.next_batch().await?.map(|batch| (batch, scan)))
        })
        .boxed();
        // An expression may call a function that uses the transaction.
        let mut threads = cx
            .node_resources
            .threads()
            .filter(|_| !index.is_partial_or_has_expressions());
        let mut entries = NewEntries::default();
        let exclusion = Exclusion::new(table, index, cx);
        let is_read = |at: &usize| index.is_partial_or_has_expressions() || index.depends_on(*at);
        let read: Vec<usize> = (0..layout.width()).filter(is_read).collect();
        let (mut row, mut rows) = (vec![Datum::Null; layout.width()], 0);
        while let Some(batch) = batches.try_next().await? {
            if let Some(threads) = threads.take_if(|_| rows >= READ_AHEAD_ROWS_MIN) {
                batches = read_ahead(batches, threads);
            }
            cx.eval.check_cancelled()?;
            memory_limit::check_ceiling()?;
            cx.eval.writes()?.report_progress(Some(Progress::Index {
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
                    // The check reads the entries of the earlier rows.
                    entries.write(&cx.txn).await?;
                    let values: Vec<Datum> = indexed.values().cloned().collect();
                    Box::pin(exclusion.check_existing(row_key, &values)).await?;
                }
                if !entries
                    .add(table, index, &indexed, row_key, &cx.txn)
                    .await?
                {
                    let values: Vec<Datum> = indexed.values().cloned().collect();
                    return Err(duplicated_error(table, index, &values, cx));
                }
            }
        }
        entries.write(&cx.txn).await?;
        cx.eval.writes()?.report_progress(None);
        Ok(())
    })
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
