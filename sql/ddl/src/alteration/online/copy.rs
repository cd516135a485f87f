//! [`TableCopy`]: writes the converted rows of one table to its staged storage.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::{CatalogSnapshot, TableDesc};
use pontoon_catalog::store::uncommitted::unique_version;
use pontoon_catalog::table::key;
use pontoon_engine::run::Runner;
use pontoon_engine::scale::Scaled;
use pontoon_exec::ExecContext;
use pontoon_exec::write::{ByPosition, RowChange, RowRules, apply_copied, rows_per_batch};
use pontoon_kv::{Key, ScanOptions, Span, Txn};
use pontoon_plan::eval::eval;
use pontoon_types::{Datum, typmod};

use super::plan::{RewritePlan, TableRewrite};
use crate::alteration::rewrite::{
    as_stored_row, for_copied_rows, with_affected_checks, with_storage,
};

/// A transaction copies about this many bytes of rows.
const COPIED_BYTES: Scaled<usize> = Scaled::new(8 << 20, 2 << 10);
/// The rows that are converted at a time.
const BATCH_ROWS: Scaled<usize> = Scaled::new(2_048, 32);

/// The old and the staged form of a table.
pub(super) struct TableCopy<'a> {
    rewrite: &'a TableRewrite,
    pub(super) staged: Arc<TableDesc>,
    /// The positions of the columns that get new values.
    changed: Vec<usize>,
    /// The catalog with `staged`.
    catalog: Arc<CatalogSnapshot>,
}

impl<'a> TableCopy<'a> {
    pub(super) fn new(plan: &RewritePlan, rewrite: &'a TableRewrite, storage: u32) -> Self {
        let changed = Vec::from_iter(rewrite.values.iter().map(|(position, _)| *position));
        let new = with_storage(TableDesc::clone(&rewrite.new), storage);
        let (staged, mut catalog) = (
            for_copied_rows(&new, &changed),
            CatalogSnapshot::clone(&plan.changed),
        );
        catalog.add_table(Arc::new(new));
        catalog.version = unique_version();
        Self {
            rewrite,
            staged,
            changed,
            catalog: Arc::new(catalog),
        }
    }

    /// The keys of the old rows.
    pub(super) fn old_rows(&self) -> Span {
        key::index_span(self.rewrite.old.storage, key::PRIMARY)
    }

    /// Only the job's transactions write staged rows, and they exclude each other through its position.
    pub(super) fn context(&self, runner: &Runner, txn: &Txn) -> ExecContext {
        let runner = Runner {
            txn: txn.unvalidated(),
            ..runner.clone()
        };
        runner.context(&self.catalog, Arc::from([]))
    }

    /// The new forms of old rows.
    fn convert<'r>(
        &self,
        stored: impl Iterator<Item = &'r [u8]>,
        cx: &ExecContext,
    ) -> Result<Vec<Vec<Datum>>, SqlError> {
        cx.eval.check_cancelled()?;
        let (layout, mut rows) = (cx.layout(&self.rewrite.old)?, Vec::new());
        let mut values = Vec::with_capacity(self.rewrite.values.len());
        for stored in stored {
            let mut row = layout.datums(stored)?;
            for (position, value) in &self.rewrite.values {
                values.push((*position, eval(value, &ByPosition(&row), &*cx.eval, &[])?));
            }
            for (at, value) in values.drain(..) {
                if let Some((place, column)) = row.get_mut(at).zip(self.staged.columns.get(at)) {
                    *place = typmod::apply(value, column.ty, false)?;
                }
            }
            let columns = row.iter_mut().zip(&self.staged.columns);
            columns
                .filter(|(_, column)| column.dropped)
                .for_each(|(value, _)| *value = Datum::Null);
            rows.push(row);
        }
        Ok(rows)
    }

    /// Tests and writes converted rows, with their entries in the indexes of `table`.
    async fn insert(
        &self,
        table: &Arc<TableDesc>,
        rows: Vec<Vec<Datum>>,
        cx: &ExecContext,
    ) -> Result<(), SqlError> {
        let as_owner = cx.acting_as(table.owner);
        let inserting = async {
            let rules = RowRules::of(
                &with_affected_checks(Arc::clone(&self.staged), &self.changed, cx)?,
                cx,
            )?;
            for row in &rows {
                rules.check(None, row, cx)?;
            }
            let changes = Vec::from_iter(rows.into_iter().map(RowChange::insert));
            for batch in changes.chunks(rows_per_batch(table)) {
                Box::pin(apply_copied(table, batch, &as_owner)).await?;
            }
            Ok(())
        };
        inserting.await.map_err(|error| as_stored_row(table, error))
    }

    /// Copies some of the rows that `reader` sees from `first` on, without index entries. Returns their number and
    /// the key of the rest, if there may be any.
    pub(super) async fn copy_rows(
        &self,
        reader: &Txn,
        first: &[u8],
        cx: &ExecContext,
    ) -> Result<(u64, Option<Vec<u8>>), SqlError> {
        let (mut span, mut without_entries) = (self.old_rows(), TableDesc::clone(&self.staged));
        span.start = span.start.max(Key::copy_from_slice(first));
        without_entries.indexes.retain(|own| key::is_primary(own));
        let options = ScanOptions {
            batch_rows: BATCH_ROWS.get(),
            ..ScanOptions::default()
        };
        let (table, mut scan) = (Arc::new(without_entries), reader.scan(span, options));
        let (mut count, mut bytes) = (0, 0);
        while let Some(batch) = scan.next_batch().await? {
            let rows = self.convert(batch.iter().map(|(_, row)| row), cx)?;
            self.insert(&table, rows, cx).await?;
            (count, bytes) = (count + batch.len() as u64, bytes + batch.bytes());
            if let Some((last, _)) = batch.iter().last().filter(|_| bytes >= COPIED_BYTES.get()) {
                return Ok((count, Some([last, &[0]].concat())));
            }
        }
        Ok((count, None))
    }

    /// Turns the copy of the rows that `before` sees into that of the rows that `after` sees. All outdated rows go
    /// first, so a duplicate is one that `after` sees.
    pub(super) async fn apply_changes(
        &self,
        (before, after): (&Txn, &Txn),
        cx: &ExecContext,
    ) -> Result<(), SqlError> {
        for (reader, removes) in [(before, true), (after, false)] {
            let mut listing = after.written_since(self.old_rows(), before.read_timestamp());
            let mut last = None;
            while let Some(page) = listing.next_page().await? {
                let mut keys = Vec::from_iter(page.into_iter().map(|version| version.key));
                keys.dedup();
                // The versions of one row may span pages.
                keys.retain(|key| Some(key) != last.as_ref());
                last = keys.last().cloned().or(last);
                for keys in keys.chunks(BATCH_ROWS.get().min(rows_per_batch(&self.staged))) {
                    let stored = reader.multi_get(keys).await?;
                    let rows = self.convert(stored.iter().flatten().map(|row| &row[..]), cx)?;
                    match removes {
                        true => self.remove(&rows, cx).await?,
                        false => self.insert(&self.staged, rows, cx).await?,
                    }
                }
            }
        }
        Ok(())
    }

    /// Deletes the staged rows with the keys of these.
    async fn remove(&self, rows: &[Vec<Datum>], cx: &ExecContext) -> Result<(), SqlError> {
        let keys = rows.iter().map(|row| key::row_key(&self.staged, row));
        let keys: Vec<Key> = keys.collect::<Result<_, _>>()?;
        let (layout, mut changes) = (cx.layout(&self.staged)?, Vec::new());
        for stored in cx.txn.multi_get(&keys).await? {
            let stored = stored.ok_or_else(|| {
                SqlError::internal("the new key of a row has changed during its table's rewrite")
            })?;
            changes.push(RowChange {
                old: Some(layout.datums(&stored)?),
                new: None,
            });
        }
        let as_owner = cx.acting_as(self.staged.owner);
        Box::pin(apply_copied(&self.staged, &changes, &as_owner)).await
    }
}
