//! The operator that scans a stored table: batches of the columns asked for, filtered, streamed.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use arrow::array::{RecordBatch, RecordBatchOptions};
use arrow::compute::filter_record_batch;
use arrow::datatypes::SchemaRef;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use futures::stream::try_unfold;
use futures::{TryFutureExt, TryStreamExt};
use pontoon_base::error::SqlError;
use pontoon_base::scheduling;
use pontoon_plan::access::Keys;
use pontoon_plan::node::{Access, Op, Plan, TableScan};

use super::columns::{ColumnReader, Columns};
use super::custom::{CustomExec, schema_of};
use super::evaluate::Evaluator;
use super::lower::{Lowered, unexpected};
use crate::context::ExecContext;
use crate::error::{from_arrow, into_datafusion};
use crate::rows::Executor;

/// The operator of a scan. `limit` may be given only if the scan has no filter.
pub(super) fn scan(executor: &Arc<Executor>, plan: &Plan, limit: Option<u64>) -> Lowered {
    let (executor, shared, schema) = (
        Arc::clone(executor),
        Arc::new(plan.clone()),
        schema_of(&plan.columns),
    );
    let start_schema = Arc::clone(&schema);
    let start = move |_| {
        let (executor, plan) = (Arc::clone(&executor), Arc::clone(&shared));
        let opened = async move {
            let Op::Scan(scan) = &plan.op else {
                return Err(unexpected());
            };
            let keys = executor.keys_of((&plan, scan), None).await?;
            let running =
                BatchedScan::new(&executor.cx, &plan, TableScan::clone(scan), keys, limit)?;
            Ok(try_unfold(running, |mut running| async move {
                Ok(running.next().await?.map(|batch| (batch, running)))
            }))
        };
        let batches = opened.try_flatten_stream().map_err(into_datafusion);
        Ok(Box::pin(RecordBatchStreamAdapter::new(
            Arc::clone(&start_schema),
            batches,
        )) as _)
    };
    Lowered {
        exec: CustomExec::plan("scan", schema, Vec::new(), Arc::new(start)),
        columns: plan.columns.clone(),
    }
}

/// A running scan that filters batches of columns.
pub(crate) struct BatchedScan {
    reader: ColumnReader,
    /// Its [`Plan::id`].
    operator: u64,
    scan: TableScan,
    evaluator: Evaluator,
    schema: SchemaRef,
    /// Rows read so far.
    read: usize,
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
            schema: schema_of(&plan.columns),
            read: 0,
            whole: limit.is_none() && matches!(scan.access, Access::Full),
            scan,
        })
    }

    pub(crate) async fn next(&mut self) -> Result<Option<RecordBatch>, SqlError> {
        loop {
            let Some(columns) = self.reader.next().await? else {
                if self.whole {
                    self.evaluator
                        .cx
                        .note_count(self.scan.table.storage, self.read);
                }
                return Ok(None);
            };
            self.read += columns.rows;
            // A plan fragment reports the rows it has read. Count per batch, because under a limit the scan
            // might never reach its end.
            if let Access::Part(part) = &self.scan.access {
                part.read.fetch_add(columns.rows, Ordering::Relaxed);
            }
            self.evaluator.cx.eval.check_cancelled()?;
            scheduling::yield_if_long().await;
            let batch = self.filtered(columns)?;
            if batch.num_rows() > 0 {
                return Ok(Some(batch));
            }
        }
    }

    fn filtered(&self, columns: Columns) -> Result<RecordBatch, SqlError> {
        let Columns { arrays, rows } = columns;
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        let batch = RecordBatch::try_new_with_options(Arc::clone(&self.schema), arrays, &options)
            .map_err(from_arrow)?;
        if self.scan.filter.is_empty() {
            return Ok(batch);
        }
        let mask = self.evaluator.mask(&self.scan.filter, &batch)?;
        if mask.true_count() == rows {
            return Ok(batch);
        }
        self.evaluator.cx.measure(self.operator, |measured| {
            measured.removed += rows - mask.true_count()
        });
        filter_record_batch(&batch, &mask).map_err(from_arrow)
    }
}
