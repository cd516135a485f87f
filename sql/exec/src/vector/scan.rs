//! [`BatchedScan`]: a running scan of a stored table, or of one partition of it, that filters batches of columns.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use arrow::array::BooleanArray;
use arrow::compute::FilterBuilder;
use pontoon_base::error::SqlError;
use pontoon_base::scheduling;
use pontoon_plan::access::Keys;
use pontoon_plan::node::{Access, Plan, TableScan};

use super::cache::{Chunk, Pruner};
use super::columns::{ColumnReader, Columns, SpanQueue};
use super::evaluate::Evaluator;
use crate::context::ExecContext;
use crate::error::from_arrow;

/// What all partitions of a scan have read.
pub(crate) struct ScanProgress {
    rows: AtomicUsize,
    unfinished: AtomicUsize,
}

impl ScanProgress {
    pub(crate) fn new(partitions: usize) -> Arc<Self> {
        Arc::new(Self {
            rows: AtomicUsize::new(0),
            unfinished: AtomicUsize::new(partitions),
        })
    }

    fn count(&self, scan: &TableScan, rows: usize) {
        self.rows.fetch_add(rows, Ordering::Relaxed);
        // A plan fragment reports the rows it has read. Count per batch, because under a limit the scan
        // might never reach its end.
        if let Access::Part(part) = &scan.access {
            part.read.fetch_add(rows, Ordering::Relaxed);
        }
    }
}

pub(crate) struct BatchedScan {
    reader: ColumnReader,
    /// Its [`Plan::id`].
    operator: u64,
    scan: TableScan,
    evaluator: Evaluator,
    pub(crate) pruner: Pruner,
    progress: Arc<ScanProgress>,
    /// The scan covers the whole table, so its row count updates the table's estimate.
    whole: bool,
}

impl BatchedScan {
    /// `scan` is that of `plan`, with a filter that uses no enclosing row.
    pub(crate) fn new(
        cx: &ExecContext,
        plan: &Plan,
        scan: TableScan,
        keys: Keys,
        limit: Option<u64>,
    ) -> Result<Self, SqlError> {
        Ok(Self {
            reader: ColumnReader::new(cx, &scan, cx.layout(&scan.table)?, keys, limit),
            operator: plan.id,
            evaluator: Evaluator::new(cx.clone(), &plan.columns, Vec::new()),
            pruner: Pruner::default(),
            progress: ScanProgress::new(1),
            whole: limit.is_none() && matches!(scan.access, Access::Full),
            scan,
        })
    }

    /// Makes it a partition, which also reads from `spans`.
    pub(crate) fn sharing(
        mut self,
        spans: Option<Arc<SpanQueue>>,
        progress: Arc<ScanProgress>,
    ) -> Self {
        self.reader.shared_spans = spans;
        Self { progress, ..self }
    }

    /// The next rows that satisfy the filter.
    pub(crate) async fn next(&mut self) -> Result<Option<Columns>, SqlError> {
        while let Some(all) = self.read().await? {
            let kept = self.filtered(&all, None, all.clone())?;
            if kept.rows > 0 {
                return Ok(Some(kept));
            }
        }
        Ok(None)
    }

    /// The next rows, before the filter.
    pub(crate) async fn read(&mut self) -> Result<Option<Columns>, SqlError> {
        let is_pruned = |chunk: &Chunk| {
            let is_pruned = self.pruner.excludes(chunk, &self.scan, &self.evaluator);
            if is_pruned {
                self.progress.count(&self.scan, chunk.len());
                self.evaluator
                    .cx
                    .measure(self.operator, |measured| measured.pruned_chunks += 1);
            }
            is_pruned
        };
        let Some(columns) = self.reader.next(is_pruned).await? else {
            if std::mem::take(&mut self.whole)
                && self.progress.unfinished.fetch_sub(1, Ordering::AcqRel) == 1
            {
                self.evaluator.cx.note_count(
                    self.scan.table.storage,
                    self.progress.rows.load(Ordering::Relaxed),
                );
            }
            return Ok(None);
        };
        self.progress.count(&self.scan, columns.rows);
        self.evaluator.cx.eval.check_cancelled()?;
        scheduling::yield_if_long().await;
        Ok(Some(columns))
    }

    /// `output` at the rows where `all`, the scan's columns, satisfy the filter. Only `wanted` rows count, if given.
    pub(crate) fn filtered(
        &self,
        all: &Columns,
        wanted: Option<BooleanArray>,
        output: Columns,
    ) -> Result<Columns, SqlError> {
        if self.scan.filter.is_empty() && wanted.is_none() {
            return Ok(output);
        }
        let mask = self.evaluator.mask(&self.scan.filter, all, wanted)?;
        let filter = if output.arrays.len() > 1 {
            FilterBuilder::new(&mask).optimize().build()
        } else {
            FilterBuilder::new(&mask).build()
        };
        self.evaluator.cx.measure(self.operator, |measured| {
            measured.removed += all.rows - filter.count()
        });
        let arrays = output
            .arrays
            .iter()
            .map(|array| filter.filter(array).map_err(from_arrow));
        Ok(Columns {
            arrays: arrays.collect::<Result<_, _>>()?,
            rows: filter.count(),
        })
    }
}
