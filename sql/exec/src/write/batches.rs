//! [`BatchedWrite`]: reads a write's source rows in batches, so that disk rather than memory limits their number.
//!
//! All rows are read as of the start of the statement, so it never sees its own writes. If locking a batch
//! reveals a concurrent change, the statement must run again at a newer snapshot. It first locks the
//! remaining rows and undoes its writes, keeping the locks, so that no other transaction can change those
//! rows under the retry.

use std::sync::Arc;

use pontoon_base::admission::{self, Admission};
use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::tree::Column;
use pontoon_catalog::desc::TableDesc;
use pontoon_catalog::table::key;
use pontoon_kv::Savepoint;
use pontoon_plan::node::{Op, Plan};
use pontoon_plan::result::{RowBatch, RowSource};
use pontoon_types::Datum;

use super::change::{RowChange, apply, lock, rows_per_batch};
use crate::context::ExecContext;
use crate::error::{is_rerun, rerun};
use crate::rows::Executor;
use crate::vector::batch_size::{batch_bytes, next_batch_length};
use crate::{query, vector};

/// Rows to read ahead, rounded up to whole batches; fewer if the rows are wide.
const READ_AHEAD_ROWS: usize = 16_384;

/// Whether a plan returns each table row at most once.
pub(super) fn reads_once(plan: &Plan) -> bool {
    match &plan.op {
        Op::Scan(_) | Op::Append { .. } => true,
        Op::Project { input, .. } | Op::Filter { input, .. } => reads_once(input),
        _ => false,
    }
}

/// Reads a write's source rows and applies their changes in batches.
pub(super) struct BatchedWrite<'a> {
    cx: &'a ExecContext,
    /// The columns of a source row.
    wanted: &'a [Column],
    /// `None`: all rows were read.
    source: Option<Box<dyn RowSource>>,
    /// Rows read but not yet returned.
    collected: std::vec::IntoIter<Vec<Datum>>,
    /// All rows form one batch.
    single_batch: bool,
    /// The savepoint before the first batch, if there are several.
    savepoint: Option<Savepoint>,
    /// A row has changed since it was read.
    is_stale: bool,
    /// Of a write that streams its rows, until its end.
    admission: Admission,
}

impl<'a> BatchedWrite<'a> {
    /// Starts reading. With `in_one_batch`, all rows form one batch, for writes whose checks need them all.
    pub(super) async fn start(
        plan: Arc<Plan>,
        wanted: &'a [Column],
        cx: &'a ExecContext,
        in_one_batch: bool,
    ) -> Result<Self, SqlError> {
        let mut batches = Self {
            cx,
            wanted,
            source: None,
            collected: Vec::new().into_iter(),
            single_batch: in_one_batch,
            savepoint: None,
            is_stale: false,
            admission: Admission::default(),
        };
        if in_one_batch || !query::runs_on_datafusion(&plan, cx) {
            batches.collected = query::collect(plan, wanted, cx).await?.into_iter();
        } else {
            batches.admission = admission::admit().await?;
            let reader = ExecContext {
                txn: cx.txn.with_current_writes(),
                ..cx.clone()
            };
            // The executor holds this execution's state, for the vectorized engine too.
            let executor = Executor::new(reader);
            batches.source = Some(vector::stream(&executor, &plan, wanted).await?);
        }
        Ok(batches)
    }

    /// The next rows to be written to `table`; `None` at the end.
    pub(super) async fn next(
        &mut self,
        table: &TableDesc,
    ) -> Result<Option<Vec<Vec<Datum>>>, SqlError> {
        if self.collected.len() == 0 {
            self.collected = self.read_ahead().await?.into_iter();
        }
        let count = match self.single_batch {
            true => self.collected.len(),
            false => next_batch_length(self.collected.as_slice(), rows_per_batch(table)),
        };
        if count == 0 {
            return Ok(None);
        }
        let has_more = self.source.is_some() || self.collected.len() > count;
        if has_more && self.savepoint.is_none() {
            self.savepoint = Some(self.cx.txn.savepoint());
        }
        Ok(Some(self.collected.by_ref().take(count).collect()))
    }

    async fn read_ahead(&mut self) -> Result<Vec<Vec<Datum>>, SqlError> {
        let (mut buffered, mut counted, mut bytes) = (Vec::new(), 0, 0);
        while buffered.len() < READ_AHEAD_ROWS
            && bytes < batch_bytes()
            && let Some(source) = &mut self.source
        {
            match source.next().await? {
                Some(RowBatch::Rows(rows)) => buffered.extend(rows),
                Some(RowBatch::Columns { columns, rows }) => {
                    vector::rows_of(&columns, rows, self.wanted, &mut buffered)?;
                }
                None => self.source = None,
            }
            let new = buffered.iter().skip(counted).flatten();
            bytes += new.map(Datum::memory).sum::<usize>();
            counted = buffered.len();
        }
        Ok(buffered)
    }

    /// Applies the changes of one batch; once a row was found stale, only locks their rows.
    pub(super) async fn apply(
        &mut self,
        table: &Arc<TableDesc>,
        changes: &[RowChange],
    ) -> Result<(), SqlError> {
        if let Some(step) = &self.cx.step {
            step.state.note_written(table, changes)?;
        }
        let applied = if self.is_stale {
            let rows = changes
                .iter()
                .filter_map(|c| c.old.as_ref().or(c.new.as_ref()));
            let keys = rows.map(|row| key::row_key(table, row));
            lock(self.cx, &keys.collect::<Result<Vec<_>, _>>()?).await
        } else {
            apply(table, changes, self.cx).await
        };
        match applied {
            Err(error) if is_rerun(&error) && self.savepoint.is_some() => {
                self.is_stale = true;
                Ok(())
            }
            other => other,
        }
    }

    /// Finishes the write.
    ///
    /// # Errors
    /// [`rerun`] if a row changed after it was read; the statement's writes are then undone.
    pub(super) fn end(self) -> Result<(), SqlError> {
        let Some(before) = self.savepoint else {
            return Ok(());
        };
        if self.is_stale {
            self.cx.txn.undo_writes(before)?;
            return Err(rerun());
        }
        Ok(self.cx.txn.release(before)?)
    }

    /// Fails if the rows of RETURNING exceed the memory limit.
    pub(super) fn check_returning_memory(&self, rows: usize, width: usize) -> Result<(), SqlError> {
        // One statement may hold as much as the node's whole query memory pool.
        let bytes_max = self.cx.node_resources.memory_max();
        // An estimate: 24 bytes for a row's `Vec` and for each of its `width` values, without their heap
        // data.
        if rows.saturating_mul(24 + width * 24) > bytes_max {
            return Err(SqlError::new(SqlState::OUT_OF_MEMORY, "out of memory")
                .with_detail(format!("The rows of RETURNING exceed {bytes_max} bytes.")));
        }
        Ok(())
    }
}
