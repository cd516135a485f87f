//! Exclusion constraints: no two rows satisfy all operators of the constraint with each other.
//!
//! A write that changes a row's key or a column of the constraint rewrites all of the row's entries in the
//! constraint's index. The check searches the spans where a conflicting row would have an entry, and has the
//! commit validate them at every isolation level. Of two transactions that write conflicting rows, the later
//! one therefore sees the other's row or fails validation.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::desc::{IndexDesc, TableDesc};
use pontoon_catalog::table::key::{self, IndexedRow};
use pontoon_kv::{Key, Span, Txn};
use pontoon_types::{Datum, call};

use super::events::Event;
use crate::context::ExecContext;
use crate::search::rows_in;
use crate::write::{index_values_text, indexed_row};

/// Rows whose spans are registered for validation at once.
const BATCH_ROWS: usize = 256;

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

    fn conflict(&self, left: &[Datum], right: &[Datum]) -> Result<bool, SqlError> {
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

    /// The values of another row that conflicts with the row at `own_key`.
    async fn find_conflict(
        &self,
        own_key: &[u8],
        values: &[Datum],
        spans: Vec<Span>,
    ) -> Result<Option<Vec<Datum>>, SqlError> {
        for span in spans {
            let rows = rows_in(&self.reader, self.table.storage, span, usize::MAX).await?;
            for row_key in rows.unwrap_or_default() {
                if row_key != own_key
                    && let Some(other) = self.values_of(&row_key).await?
                    && self.conflict(values, &other)?
                {
                    return Ok(Some(other));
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

    /// Whether a written row conflicts with one that is not written yet. The commit validates the search.
    pub(crate) async fn excludes(&self, row: &[Datum]) -> Result<bool, SqlError> {
        let Some(indexed) =
            indexed_row(self.table, self.index, row, self.cx)?.filter(IndexedRow::can_conflict)
        else {
            return Ok(false);
        };
        let values = Vec::from_iter(indexed.values().cloned());
        let spans = self.spans(&values)?;
        self.cx.txn.guard(&spans).await?.validate_at_commit();
        Ok(self.find_conflict(&[], &values, spans).await?.is_some())
    }

    /// Checks a row of a table that gets the constraint. The schema change validates its scan of the table.
    pub(crate) async fn check_existing(
        &self,
        row_key: &[u8],
        values: &[Datum],
    ) -> Result<(), SqlError> {
        match self
            .find_conflict(row_key, values, self.spans(values)?)
            .await?
        {
            Some(other) => Err(self.violation(("could not create", "key"), [&other, values])),
            None => Ok(()),
        }
    }

    /// Checks the current version of each row in `events`, the row writes that await this check.
    pub(super) async fn check_written(&self, events: &[Event]) -> Result<(), SqlError> {
        // Newest first, so that the error names the earlier of two new rows as the existing one.
        for batch in events.rchunks(BATCH_ROWS) {
            let (mut rows, mut spans) = (Vec::new(), Vec::new());
            for event in batch.iter().rev() {
                let row_key = key::row_start(self.table, &event.related_key)?;
                if let Some(values) = self.values_of(&row_key).await? {
                    let own_spans = self.spans(&values)?;
                    spans.extend_from_slice(&own_spans);
                    rows.push((row_key, values, own_spans));
                }
            }
            self.cx.txn.guard(&spans).await?.validate_at_commit();
            for (row_key, values, spans) in rows {
                if let Some(other) = self.find_conflict(&row_key, &values, spans).await? {
                    return Err(self.violation(
                        ("conflicting key value violates", "existing key"),
                        [&values, &other],
                    ));
                }
            }
        }
        Ok(())
    }
}
