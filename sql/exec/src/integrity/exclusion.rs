//! Exclusion constraints: no two rows satisfy all operators of the constraint with each other.
//!
//! A write that changes a row's key or a column of the constraint rewrites all of the row's entries in the
//! constraint's index. The check searches the spans where a conflicting row would have an entry, and has the
//! commit validate them at every isolation level. Of two transactions that write conflicting rows, the later
//! one therefore sees the other's row or fails validation.
//!
//! A row is [announced](Txn::announce) before the search, so that the later writer waits instead. A span also holds
//! rows that do not conflict, which must not fail a transaction at READ COMMITTED. That level therefore repeats the
//! search at commit, under a lock, and validates only the second one ([`Recheck`]).

use futures::FutureExt;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::desc::{IndexDesc, TableDesc};
use pontoon_catalog::table::key::{self, IndexedRow};
use pontoon_kv::{IsolationLevel, Key, Span, Txn};
use pontoon_types::{Datum, Oid, call};

use super::events::Event;
use crate::context::ExecContext;
use crate::search::rows_in;
use crate::write::{index_values_text, indexed_row, lock_wait};

/// Rows whose spans are registered for validation at once.
const BATCH_ROWS: usize = 256;

/// A written row whose check the commit repeats.
pub(super) struct Recheck {
    table: Oid,
    index: Oid,
    group: Key,
    row_key: Key,
}

/// Checks these rows again, and has the commit validate the searches.
pub(super) async fn recheck(rows: Vec<Recheck>, cx: &ExecContext) -> Result<(), SqlError> {
    let groups = Vec::from_iter(rows.iter().map(|row| row.group.clone()));
    cx.txn
        .lock_groups(&groups, lock_wait(cx.eval.as_ref()))
        .await?;
    for row in rows {
        // A rewrite of the table has checked and validated all its rows.
        let table = cx
            .catalog
            .tables
            .get(&row.table)
            .filter(|table| key::table_span(table.storage).contains(&row.row_key));
        let Some((table, index)) = table.and_then(|table| {
            Some((
                table,
                table.indexes.iter().find(|own| own.oid == row.index)?,
            ))
        }) else {
            continue;
        };
        let exclusion = Exclusion::new(table, index, cx);
        if let Some(values) = exclusion.values_of(&row.row_key).await? {
            let spans = exclusion.spans(&values)?;
            cx.txn.guard(&spans).await?.validate_at_commit();
            exclusion.refuse(
                &values,
                exclusion
                    .find_conflict(&row.row_key, &values, &spans)
                    .await?,
            )?;
        }
    }
    Ok(())
}

/// The key of a conflicting row, and its values.
type Rival = (Key, Vec<Datum>);

/// The check of one constraint.
pub(crate) struct Exclusion<'a> {
    table: &'a TableDesc,
    index: &'a IndexDesc,
    cx: &'a ExecContext,
    /// The transaction, with reads that the commit does not validate; the searched spans are validated
    /// instead.
    reader: Txn,
}

impl<'a> Exclusion<'a> {
    pub(crate) fn new(table: &'a TableDesc, index: &'a IndexDesc, cx: &'a ExecContext) -> Self {
        Self {
            table,
            index,
            cx,
            reader: cx.txn.unvalidated(),
        }
    }

    /// The key values of a stored row; `None` if it is deleted or exempt from the constraint.
    async fn values_of(&self, row_key: &Key) -> Result<Option<Vec<Datum>>, SqlError> {
        self.cx.eval.check_cancelled()?;
        let Some(stored) = self.reader.get(row_key).await? else {
            return Ok(None);
        };
        let row = self.cx.layout(self.table)?.datums(&stored)?;
        let indexed =
            indexed_row(self.table, self.index, &row, self.cx)?.filter(IndexedRow::can_conflict);
        Ok(indexed.map(|indexed| indexed.values().cloned().collect()))
    }

    fn spans(&self, values: &[Datum]) -> Result<Vec<Span>, SqlError> {
        IndexedRow::of_values(self.index, values.to_vec())
            .conflict_spans(self.table, self.cx.eval.as_ref())
    }

    pub(crate) fn conflict(&self, left: &[Datum], right: &[Datum]) -> Result<bool, SqlError> {
        for ((left, right), operator) in
            left.iter().zip(right).zip(self.index.exclusion_operators())
        {
            let holds = call(
                operator.function,
                &[left.clone(), right.clone()],
                self.cx.eval.as_ref(),
            )?;
            if holds.as_bool() != Some(true) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Another row that conflicts with the row at `own_key`.
    async fn find_conflict(
        &self,
        own_key: &[u8],
        values: &[Datum],
        spans: &[Span],
    ) -> Result<Option<Rival>, SqlError> {
        for span in spans.iter().cloned() {
            let rows = rows_in(&self.reader, self.table.storage, span, usize::MAX).await?;
            for row_key in rows.unwrap_or_default() {
                if row_key != own_key
                    && let Some(other) = self.values_of(&row_key).await?
                    && self.conflict(values, &other)?
                {
                    return Ok(Some((row_key, other)));
                }
            }
        }
        Ok(None)
    }

    /// The error "`message` ...", with the detail "Key ... conflicts with `other_key` ...".
    fn violation(&self, (message, other_key): (&str, &str), rows: [&[Datum]; 2]) -> SqlError {
        let Self {
            table, index, cx, ..
        } = self;
        let [own, other] =
            rows.map(|values| index_values_text(table, index, values, cx.eval.as_ref()));
        SqlError::new(
            SqlState::EXCLUSION_VIOLATION,
            format!("{message} exclusion constraint \"{}\"", index.name),
        )
        .with_detail(format!(
            "{own} conflicts with {}.",
            other.replacen("Key", other_key, 1)
        ))
        .with_constraint(&table.schema_name, &table.name, &index.name)
    }

    fn refuse(&self, values: &[Datum], rival: Option<Rival>) -> Result<(), SqlError> {
        rival.map_or(Ok(()), |(_, other)| {
            Err(self.violation(
                ("conflicting key value violates", "existing key"),
                [values, &other],
            ))
        })
    }

    fn is_read_committed(&self) -> bool {
        self.cx.txn.options().isolation == IsolationLevel::ReadCommitted
    }

    /// The group and the bytes under which a row is announced.
    fn announcement(&self, values: &[Datum]) -> Result<(Key, Vec<u8>), SqlError> {
        let group =
            IndexedRow::of_values(self.index, values.to_vec()).conflict_group(self.table)?;
        Ok((group, postcard::to_vec(values).map_err(SqlError::internal)?))
    }

    /// Waits for the open transactions that have written a conflicting row. Returns the row's group, if the row is
    /// announced.
    async fn announce(&self, values: &[Datum]) -> Result<Option<Key>, SqlError> {
        let (group, bytes) = self.announcement(values)?;
        // The search reports an error of an operator, should the other row commit.
        let conflicts = |other: &[u8]| {
            postcard::from_bytes::<Vec<Datum>>(other)
                .is_ok_and(|other| self.conflict(values, &other).unwrap_or(true))
        };
        let is_announced = self
            .cx
            .txn
            .announce(
                (&group, &bytes),
                &conflicts,
                lock_wait(self.cx.eval.as_ref()),
            )
            .boxed()
            .await?;
        Ok(is_announced.then_some(group))
    }

    /// [`Self::find_conflict`], but waits for a transaction that is changing or deleting the row that it finds.
    async fn find_settled_conflict(
        &self,
        own_key: &[u8],
        values: &[Datum],
        spans: &[Span],
    ) -> Result<Option<Rival>, SqlError> {
        let txn = &self.cx.txn;
        loop {
            let Some(rival) = self.find_conflict(own_key, values, spans).await? else {
                return Ok(None);
            };
            let before = txn.read_timestamp();
            txn.wait_for_writer(&rival.0, lock_wait(self.cx.eval.as_ref()))
                .boxed()
                .await?;
            drop(txn.guard(spans).await?);
            if txn.read_timestamp() == before {
                return Ok(Some(rival));
            }
        }
    }

    /// Has the commit validate the spans as they are now, unless it [repeats](Recheck) their search.
    async fn guard(&self, spans: &[Span], is_repeated: bool) -> Result<(), SqlError> {
        let guard = self.cx.txn.guard(spans).await?;
        if !is_repeated {
            guard.validate_at_commit();
        }
        Ok(())
    }

    /// Whether a written row conflicts with one that is not written yet.
    pub(crate) async fn excludes(&self, row: &[Datum]) -> Result<bool, SqlError> {
        let Some(indexed) =
            indexed_row(self.table, self.index, row, self.cx)?.filter(IndexedRow::can_conflict)
        else {
            return Ok(false);
        };
        let values = Vec::from_iter(indexed.values().cloned());
        let spans = self.spans(&values)?;
        let (group, bytes) = self.announcement(&values)?;
        let was_announced = self.cx.txn.has_announced(&group, &bytes);
        self.announce(&values).await?;
        self.guard(&spans, self.is_read_committed()).await?;
        let is_excluded = self
            .find_settled_conflict(&[], &values, &spans)
            .boxed()
            .await?
            .is_some();
        if is_excluded && !was_announced {
            self.cx.txn.withdraw(&group, &bytes).boxed().await?;
        }
        Ok(is_excluded)
    }

    /// Checks a row of a table that gets the constraint. The schema change validates its scan of the table.
    pub(crate) async fn check_existing(
        &self,
        row_key: &[u8],
        values: &[Datum],
    ) -> Result<(), SqlError> {
        match self
            .find_conflict(row_key, values, &self.spans(values)?)
            .await?
        {
            Some((_, other)) => Err(self.violation(("could not create", "key"), [&other, values])),
            None => Ok(()),
        }
    }

    /// Checks the current version of each row in `events`, the row writes that await this check.
    pub(super) async fn check_written(&self, events: &[Event]) -> Result<(), SqlError> {
        // Newest first, so that the error names the earlier of two new rows as the existing one.
        for batch in events.rchunks(BATCH_ROWS) {
            let (mut rows, mut spans, mut rechecks) = (Vec::new(), Vec::new(), Vec::new());
            for event in batch.iter().rev() {
                let row_key = key::row_start(self.table, &event.related_key)?;
                if let Some(values) = self.values_of(&row_key).await? {
                    let own_spans = self.spans(&values)?;
                    spans.extend_from_slice(&own_spans);
                    let group = self
                        .announce(&values)
                        .await?
                        .filter(|_| self.is_read_committed());
                    rechecks.extend(group.map(|group| Recheck {
                        table: self.table.oid,
                        index: self.index.oid,
                        group,
                        row_key: row_key.clone(),
                    }));
                    rows.push((row_key, values, own_spans));
                }
            }
            self.guard(&spans, rechecks.len() == rows.len()).await?;
            for (row_key, values, spans) in rows {
                self.refuse(
                    &values,
                    self.find_settled_conflict(&row_key, &values, &spans)
                        .boxed()
                        .await?,
                )?;
            }
            self.cx.deferred.recheck_at_commit(rechecks);
        }
        Ok(())
    }
}
