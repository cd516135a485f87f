//! Checks that each row of a salvaged table can be read, and has no NULL where the catalog forbids it.
//!
//! A row that was written after a lost ADD COLUMN has columns of unknown types. It cannot be decoded, and would fail
//! every scan of its table.

use std::collections::BTreeSet;

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::TableDesc;
use pontoon_catalog::names;
use pontoon_catalog::table::key;
use pontoon_catalog::table::layout::Layout;
use pontoon_kv::{Db, Key, ScanOptions, Timestamp, Value};
use pontoon_types::{Datum, Oid};

use super::checker::Checker;

/// The last version of a row before it became unreadable; `None` if there is none. Bisects the timestamps below
/// `unreadable_at`.
async fn last_readable(
    db: &Db,
    layout: &Layout,
    key: &Key,
    mut unreadable_at: Timestamp,
) -> Result<Option<Value>, SqlError> {
    let (mut readable_at, mut readable) = (Timestamp::ZERO, None);
    while unreadable_at.0 - readable_at.0 > 1 {
        let middle = Timestamp(readable_at.0.midpoint(unreadable_at.0));
        match db.fragment_reader(middle, false).get(key).await {
            Ok(Some(stored)) if layout.datums(&stored).is_err() => unreadable_at = middle,
            Ok(stored) => (readable_at, readable) = (middle, stored),
            Err(pontoon_kv::Error::HistoryGone { .. }) => readable_at = middle,
            Err(error) => return Err(error.into()),
        }
    }
    Ok(readable)
}

impl Checker {
    /// Takes unreadable rows back to their last readable version, and drops NOT NULL where a row violates it.
    pub(super) async fn check_rows(&mut self, table: (Oid, Oid)) -> Result<(), SqlError> {
        let step = self.begin(table).await?;
        let (txn, layout) = (&step.runner.txn, step.context().layout(&step.table)?);
        let required = step
            .table
            .live_columns()
            .filter(|(_, column)| column.not_null);
        let required = Vec::from_iter(required.map(|(position, _)| position));
        let (mut with_nulls, mut reverted, mut removed) = (BTreeSet::new(), 0_u64, 0_u64);
        let reader = self.engine.begin_reading().await?;
        let span = key::index_span(step.table.storage, key::PRIMARY);
        let mut scan = reader.scan(span, ScanOptions::default());
        while let Some(batch) = scan.next_batch().await? {
            for (key, stored) in batch.iter() {
                let row = if let Ok(row) = layout.datums(stored) {
                    row
                } else {
                    let (key, now) = (Key::copy_from_slice(key), reader.read_timestamp());
                    let Some(earlier) = last_readable(&self.engine.db, &layout, &key, now).await?
                    else {
                        txn.delete(key)?;
                        removed += 1;
                        continue;
                    };
                    txn.put(key, earlier.clone())?;
                    reverted += 1;
                    layout.datums(&earlier)?
                };
                let is_null = |position: &&usize| row.get(**position).is_some_and(Datum::is_null);
                with_nulls.extend(required.iter().filter(is_null).copied());
            }
            txn.spill_if_full().await?;
        }
        self.result.tables += 1;
        if reverted + removed > 0 {
            let what = format!(
                "rows that were written after a lost schema change cannot be read; {reverted} have \
                 their earlier values, and {removed} are removed"
            );
            let remedy = "Repeat the schema change, and those writes.".to_owned();
            self.report(&step, &what, Some(remedy));
        }
        let mut new = TableDesc::clone(&step.table);
        let columns = new.columns.iter_mut().enumerate();
        for (_, column) in columns.filter(|(position, _)| with_nulls.contains(position)) {
            column.not_null = false;
            let what = format!(
                "column {} has NULLs, and is no longer NOT NULL",
                column.name
            );
            let remedy = format!(
                "Fill them in, then: ALTER TABLE {} ALTER {} SET NOT NULL",
                step.quoted(&step.table.name),
                names::always_quoted(&column.name)
            );
            self.report(&step, &what, Some(remedy));
        }
        step.commit(new, None).await
    }
}
