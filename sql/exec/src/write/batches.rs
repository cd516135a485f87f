//! [`BatchedWrite`]: reads a write's source rows in batches, so that disk rather than memory limits their number.
//!
//! All rows are read as of the start of the statement, so it never sees its own writes. If locking a batch
//! reveals a concurrent change, the statement must run again at a newer snapshot. It first locks the
//! remaining rows and undoes its writes, keeping the locks, so that no other transaction can change those
//! rows under the retry.
//!
//! One row of an UPDATE may take a unique key that a row of a later batch frees. A batch that finds a key taken is
//! therefore postponed, and the postponed ones are applied together at the end.

use std::collections::BTreeMap;
use std::sync::Arc;

use pontoon_base::admission::{self, Admission};
use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::memory_limit;
use pontoon_bind::tree::Column;
use pontoon_catalog::desc::TableDesc;
use pontoon_catalog::table::key;
use pontoon_kv::Savepoint;
use pontoon_plan::demand::has_volatile_call;
use pontoon_plan::node::{Op, Plan};
use pontoon_plan::result::{RowBatch, RowSource};
use pontoon_types::{Datum, Oid};

use super::change::{RowChange, apply, lock, rows_per_batch};
use super::written_rows::WrittenRows;
use crate::context::ExecContext;
use crate::error::{is_rerun, rerun};
use crate::rows::Executor;
use crate::vector::batch_size::{batch_bytes, next_batch_length};
use crate::{query, vector};

/// Rows to read ahead, rounded up to whole batches; fewer if the rows are wide.
const READ_AHEAD_ROWS: usize = 16_384;
/// The row engine holds the source rows of about this many batches.
const HELD_BATCHES: usize = 4;
/// The memory of a row of a table without statistics, and that of any row at least.
const UNKNOWN_ROW_BYTES: f64 = 1_024.0;
const ROW_BYTES_MIN: f64 = 256.0;

/// Whether a plan returns each table row at most once.
pub(super) fn reads_once(plan: &Plan) -> bool {
    match &plan.op {
        Op::Scan(_) | Op::Append { .. } => true,
        Op::Project { input, .. } | Op::Filter { input, .. } => reads_once(input),
        _ => false,
    }
}

/// The number of rows at which the row engine gives up a source that was planned as small, and DataFusion reads it
/// again as a stream. `None` for a source that cannot stream, or must not run twice.
fn held_rows_max(plan: &Plan, cx: &ExecContext) -> Option<u64> {
    fn row_bytes(plan: &Plan, cx: &ExecContext) -> Option<f64> {
        match &plan.op {
            Op::Scan(scan) => {
                let statistics = cx.estimate(scan.table.storage).statistics;
                Some(statistics.map_or(UNKNOWN_ROW_BYTES, |known| known.row_bytes))
            }
            Op::Project { input, .. } | Op::Filter { input, .. } => row_bytes(input, cx),
            Op::Append { branches, .. } => branches.iter().find_map(|branch| row_bytes(branch, cx)),
            _ => None,
        }
    }
    let row_bytes = row_bytes(plan, cx).filter(|_| !has_volatile_call(plan))?;
    #[expect(clippy::cast_possible_truncation, reason = "an estimate")]
    let rows = ((HELD_BATCHES * batch_bytes()) as f64 / row_bytes.max(ROW_BYTES_MIN)) as u64;
    Some(rows.max(1))
}

fn batch_scans(plan: &mut Plan) {
    match &mut plan.op {
        Op::Scan(scan) => scan.is_batched = true,
        Op::Project { input, .. } | Op::Filter { input, .. } => batch_scans(input),
        Op::Append { branches, .. } => branches.iter_mut().for_each(batch_scans),
        _ => {}
    }
}

/// How the rows of a write depend on each other.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Batching {
    Independent,
    /// A row may take a unique key that another frees.
    ExchangingKeys,
    /// ON CONFLICT DO UPDATE, which must not meet a row of an earlier batch.
    Upserting,
    /// The checks need all rows in one batch.
    Single,
}

/// A row that changes its partition is deleted in the first pass and inserted in the second, so that the stream of
/// changes never has it twice.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Pass {
    First,
    Arrivals,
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
    batching: Batching,
    /// The changes of the batches that have found a unique key taken, by table.
    postponed: BTreeMap<(Pass, Oid), (Arc<TableDesc>, Vec<RowChange>)>,
    /// The rows of the batches so far, if later batches or later steps of the statement ask for them.
    pub(super) written: WrittenRows,
    /// The savepoint before the first batch, if there are several.
    savepoint: Option<Savepoint>,
    /// A row has changed since it was read.
    is_stale: bool,
    /// Of a write that streams its rows, until its end.
    admission: Admission,
}

impl<'a> BatchedWrite<'a> {
    /// Starts reading.
    pub(super) async fn start(
        mut plan: Arc<Plan>,
        wanted: &'a [Column],
        cx: &'a ExecContext,
        batching: Batching,
    ) -> Result<Self, SqlError> {
        let mut batches = Self {
            cx,
            wanted,
            source: None,
            collected: Vec::new().into_iter(),
            batching,
            postponed: BTreeMap::new(),
            written: WrittenRows::default(),
            savepoint: None,
            is_stale: false,
            admission: Admission::default(),
        };
        if batching == Batching::Single {
            batches.collected = query::collect(plan, wanted, cx).await?.into_iter();
            return Ok(batches);
        }
        if !plan.starts_datafusion() {
            let rows_max = held_rows_max(&plan, cx);
            let rows = query::first_rows(&plan, wanted, cx, rows_max).await?;
            if rows_max.is_none_or(|rows_max| (rows.len() as u64) < rows_max) {
                batches.collected = rows.into_iter();
                return Ok(batches);
            }
            let larger = Arc::make_mut(&mut plan);
            batch_scans(larger);
            larger.vectorize();
        }
        batches.admission = admission::admit().await?;
        let reader = ExecContext {
            txn: cx.txn.with_current_writes(),
            ..cx.clone()
        };
        // The executor holds this execution's state, for the vectorized engine too.
        let executor = Executor::new(reader);
        batches.source = Some(vector::stream(&executor, &plan, wanted).await?);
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
        let count = match self.batching == Batching::Single {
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
        self.apply_in(Pass::First, table, changes).await
    }

    pub(super) async fn apply_in(
        &mut self,
        pass: Pass,
        table: &Arc<TableDesc>,
        changes: &[RowChange],
    ) -> Result<(), SqlError> {
        let step = self.cx.step.as_ref();
        if (self.batching == Batching::Upserting && self.savepoint.is_some())
            || step.is_some_and(|step| step.state.tracks(table))
        {
            self.written.note(table, changes)?;
        }
        if pass == Pass::First || self.postponed.is_empty() {
            match self.apply_or_lock(table, changes).await {
                // The keys are checked before the first write.
                Err(error)
                    if error.state == SqlState::UNIQUE_VIOLATION
                        && self.batching == Batching::ExchangingKeys
                        && self.savepoint.is_some() => {}
                other => return other,
            }
        }
        let entry = self.postponed.entry((pass, table.oid));
        let (_, all) = entry.or_insert_with(|| (Arc::clone(table), Vec::new()));
        all.extend_from_slice(changes);
        memory_limit::check_ceiling()
    }

    /// Applies the postponed changes, after the last batch.
    pub(super) async fn apply_postponed(&mut self) -> Result<(), SqlError> {
        while let Some((_, (table, changes))) = self.postponed.pop_first() {
            Box::pin(self.apply_or_lock(&table, &changes)).await?;
        }
        Ok(())
    }

    async fn apply_or_lock(
        &mut self,
        table: &Arc<TableDesc>,
        changes: &[RowChange],
    ) -> Result<(), SqlError> {
        let applied = if self.is_stale {
            let rows = changes
                .iter()
                .filter_map(|c| c.old.as_ref().or(c.new.as_ref()));
            let keys = rows.map(|row| key::row_key(table, row));
            lock(self.cx, &keys.collect::<Result<Vec<_>, _>>()?).await
        } else {
            apply(table, changes, self.cx).await
        };
        self.unless_stale(applied).map(drop)
    }

    /// `None` if the work on a batch has found a concurrent change, which [`Self::end`] then reports.
    pub(super) fn unless_stale<T>(
        &mut self,
        outcome: Result<T, SqlError>,
    ) -> Result<Option<T>, SqlError> {
        match outcome {
            Err(error) if is_rerun(&error) && self.savepoint.is_some() => {
                self.is_stale = true;
                Ok(None)
            }
            other => other.map(Some),
        }
    }

    /// Finishes the write.
    ///
    /// # Errors
    /// [`rerun`] if a row changed after it was read; the statement's writes are then undone.
    pub(super) fn end(self) -> Result<(), SqlError> {
        debug_assert!(self.postponed.is_empty(), "all changes are applied");
        // Not earlier: the new key of one row may be the old key of a row in a later batch.
        if let Some(step) = &self.cx.step {
            step.state.note_written(self.written);
        }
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
