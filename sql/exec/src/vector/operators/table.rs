//! [`KvTable`], the provider of one scan of a stored table, and its operator [`KvScanExec`].
//!
//! The partitions of a scan take chunks and ranges from one queue, in key order. So they finish together, and each is
//! sorted by key. A scan tests the planner's conditions, and takes dynamic filters as hints.

use std::fmt;
use std::sync::Arc;

use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::kernels::boolean::and;
use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Result, Statistics, project_schema};
use datafusion::config::ConfigOptions;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{ColumnarValue, Expr, TableType};
use datafusion::physical_expr::expressions::{CastExpr, Column};
use datafusion::physical_expr::{EquivalenceProperties, PhysicalExpr, PhysicalSortExpr};
use datafusion::physical_plan::execution_plan::apply_expression_roots;
use datafusion::physical_plan::filter_pushdown::{
    ChildPushdownResult, FilterPushdownPhase, FilterPushdownPropagation,
};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, StatisticsArgs,
};
use futures::stream::try_unfold;
use futures::{StreamExt, TryFutureExt};
use parking_lot::Mutex;
use pontoon_base::error::SqlError;
use pontoon_plan::access::Keys;
use pontoon_plan::node::{Access, Op, Plan, SpanPart, TableScan};
use pontoon_types::Oid;
use tokio::sync::OnceCell;

use super::boundary::PlannedOperator;
use super::custom::{Operator, batch_with, estimated, lazily, properties_of};
use crate::error::{from_arrow, from_datafusion, into_datafusion};
use crate::vector::columns::{Columns, SpanQueue};
use crate::vector::form::{booleans, mask_of};
use crate::vector::scan::{BatchedScan, ScanProgress};

/// A dynamic filter that keeps more than half of a batch is skipped for this many batches.
const SKIPPED_BATCHES: usize = 15;

#[derive(Clone)]
pub(crate) struct KvTable {
    /// An [`Op::Scan`].
    pub(crate) plan: Arc<Plan>,
    pub(crate) schema: SchemaRef,
    pub(crate) operator: PlannedOperator,
    pub(crate) partitions: usize,
}

impl KvTable {
    fn table_scan(&self) -> Result<&TableScan, SqlError> {
        match &self.plan.op {
            Op::Scan(scan) => Ok(scan),
            _ => Err(SqlError::internal("a table lacks its scan")),
        }
    }

    /// The leading columns of the key, as far as `schema` has them and Arrow sorts them alike.
    fn order(&self, schema: &SchemaRef) -> Result<Vec<PhysicalSortExpr>, SqlError> {
        let scan = self.table_scan()?;
        let sorted = |position: &usize| {
            let at = scan.positions.iter().position(|own| own == position)?;
            let is_plain = matches!(
                self.plan.columns.get(at)?.ty.oid,
                Oid::INT2 | Oid::INT4 | Oid::INT8 | Oid::DATE | Oid::TIMESTAMP | Oid::TIMESTAMPTZ
            );
            let column = Column::new_with_schema(self.schema.fields().get(at)?.name(), schema)
                .ok()
                .filter(|_| is_plain)?;
            Some(PhysicalSortExpr::new_default(Arc::new(column)).nulls_last())
        };
        let is_in_key_order = matches!(
            scan.access,
            Access::Full
                | Access::Part(SpanPart {
                    is_full_scan: true,
                    ..
                })
        ) && !scan.reverse;
        Ok(scan
            .table
            .storage_key
            .iter()
            .filter(|_| is_in_key_order)
            .map_while(sorted)
            .collect())
    }
}

impl fmt::Debug for KvTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.table_scan().map_or("", |scan| &scan.table.name))
    }
}

#[async_trait]
impl TableProvider for KvTable {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    async fn scan(
        &self,
        _: &dyn Session,
        projection: Option<&Vec<usize>>,
        _: &[Expr],
        limit: Option<usize>,
    ) -> Result<Operator> {
        let (schema, scan) = (
            project_schema(&self.schema, projection)?,
            self.table_scan().map_err(into_datafusion)?,
        );
        let order = self.order(&schema).map_err(into_datafusion)?;
        Ok(Arc::new(KvScanExec {
            table: self.clone(),
            projection: projection
                .cloned()
                .unwrap_or_else(|| (0..self.schema.fields().len()).collect()),
            limit: limit
                .filter(|_| scan.filter.is_empty() && self.partitions == 1)
                .map(|rows| rows as u64),
            filters: Vec::new(),
            properties: properties_of(
                EquivalenceProperties::new_with_orderings(schema, [order]),
                self.partitions,
            ),
            work: Arc::default(),
        }))
    }
}

/// What the partitions of a scan share.
struct Work {
    /// The keys that cannot be divided; the first partition takes them.
    keys: Mutex<Option<Keys>>,
    spans: Option<Arc<SpanQueue>>,
    progress: Arc<ScanProgress>,
}

#[derive(Clone)]
pub(crate) struct KvScanExec {
    pub(crate) table: KvTable,
    projection: Vec<usize>,
    limit: Option<u64>,
    /// Over the projected columns.
    pub(crate) filters: Vec<Arc<dyn PhysicalExpr>>,
    properties: Arc<PlanProperties>,
    work: Arc<OnceCell<Work>>,
}

impl KvScanExec {
    async fn open(self) -> Result<ScanPartition, SqlError> {
        let KvTable {
            plan,
            operator,
            partitions,
            ..
        } = &self.table;
        let (executor, scan) = (&operator.executor, self.table.table_scan()?);
        let divide = || async {
            let (keys, spans) = match executor.keys_of((plan, scan), None).await? {
                Keys::Spans(spans) if *partitions > 1 => {
                    (None, Some(Arc::new(SpanQueue::new(spans.into()))))
                }
                keys => (Some(keys), None),
            };
            Ok::<_, SqlError>(Work {
                keys: Mutex::new(keys),
                spans,
                progress: ScanProgress::new(*partitions),
            })
        };
        let work = self.work.get_or_try_init(divide).await?;
        let keys = work.keys.lock().take().unwrap_or(Keys::Spans(Vec::new()));
        let positions = Vec::from_iter(
            self.projection
                .iter()
                .filter_map(|at| scan.positions.get(*at).copied()),
        );
        let mut scan = BatchedScan::new(&executor.cx, plan, scan.clone(), keys, self.limit)?
            .sharing(work.spans.clone(), Arc::clone(&work.progress));
        for filter in &self.filters {
            scan.pruner
                .add(Arc::clone(filter), self.schema(), positions.clone());
        }
        Ok(ScanPartition {
            scan,
            skipped: vec![0; self.filters.len()],
            exec: self,
        })
    }
}

struct ScanPartition {
    exec: KvScanExec,
    scan: BatchedScan,
    /// For each dynamic filter, the batches until it is tried again.
    skipped: Vec<usize>,
}

impl ScanPartition {
    async fn next(&mut self) -> Result<Option<RecordBatch>, SqlError> {
        while let Some(all) = self.scan.read().await? {
            let columns = Columns {
                arrays: self
                    .exec
                    .projection
                    .iter()
                    .filter_map(|at| all.arrays.get(*at).cloned())
                    .collect(),
                rows: all.rows,
            };
            let wanted = self.wanted_rows(&columns)?;
            let kept = self.scan.filtered(&all, wanted, columns)?;
            if kept.rows > 0 {
                return batch_with(&self.exec.schema(), kept.arrays, kept.rows)
                    .map(Some)
                    .map_err(from_datafusion);
            }
        }
        Ok(None)
    }

    /// The rows that the dynamic filters keep; `None` for all.
    fn wanted_rows(&mut self, columns: &Columns) -> Result<Option<BooleanArray>, SqlError> {
        if self.skipped.is_empty() {
            return Ok(None);
        }
        let batch = batch_with(&self.exec.schema(), columns.arrays.clone(), columns.rows)
            .map_err(from_datafusion)?;
        let mut wanted: Option<BooleanArray> = None;
        for (filter, skipped) in self.exec.filters.iter().zip(&mut self.skipped) {
            if *skipped > 0 {
                *skipped -= 1;
            } else if let ColumnarValue::Array(truths) =
                filter.evaluate(&batch).map_err(from_datafusion)?
            {
                let mask = mask_of(booleans(&truths)?);
                match &wanted {
                    _ if mask.true_count() > columns.rows / 2 => *skipped = SKIPPED_BATCHES,
                    Some(earlier) => wanted = Some(and(earlier, &mask).map_err(from_arrow)?),
                    None => wanted = Some(mask),
                }
            }
        }
        Ok(wanted)
    }
}

/// Whether an operand of a dynamic filter cannot fail. The scan tests rows that later conditions may hide.
fn is_plain(operand: &Arc<dyn PhysicalExpr>) -> bool {
    operand
        .downcast_ref::<CastExpr>()
        .map_or(operand, CastExpr::expr)
        .is::<Column>()
}

impl fmt::Debug for KvScanExec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl DisplayAs for KvScanExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let schema = self.schema();
        let columns =
            Vec::from_iter(schema.fields().iter().map(|field| field.name().as_str())).join(", ");
        write!(
            f,
            "{}: table={:?}, partitions={}, projection=[{columns}]",
            self.name(),
            self.table,
            self.table.partitions
        )?;
        self.limit
            .iter()
            .try_for_each(|rows| write!(f, ", fetch={rows}"))?;
        self.filters
            .iter()
            .try_for_each(|filter| write!(f, ", {filter}"))
    }
}

impl ExecutionPlan for KvScanExec {
    fn name(&self) -> &'static str {
        "KvScanExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Operator> {
        Vec::new()
    }

    fn apply_expressions(
        &self,
        f: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        apply_expression_roots(&self.filters, f)
    }

    fn with_new_children(self: Arc<Self>, _: Vec<Operator>) -> Result<Operator> {
        Ok(self)
    }

    fn statistics_from_inputs(
        &self,
        _: &[Arc<Statistics>],
        _: &StatisticsArgs,
    ) -> Result<Arc<Statistics>> {
        Ok(estimated(&self.schema(), self.table.operator.rows))
    }

    fn handle_child_pushdown_result(
        &self,
        _: FilterPushdownPhase,
        pushed: ChildPushdownResult,
        _: &ConfigOptions,
    ) -> Result<FilterPushdownPropagation<Operator>> {
        let mut own = self.clone();
        let offered = pushed.parent_filters.iter().map(|offered| &offered.filter);
        own.filters.extend(
            offered
                .filter(|filter| filter.children().into_iter().all(is_plain))
                .cloned(),
        );
        // It may skip a filter, so it reports none as enforced.
        let result = FilterPushdownPropagation::all_unsupported(pushed);
        Ok(if own.filters.is_empty() {
            result
        } else {
            result.with_updated_node(Arc::new(own) as _)
        })
    }

    fn execute(&self, _: usize, _: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let batches = self
            .clone()
            .open()
            .map_err(into_datafusion)
            .map_ok(|partition| {
                try_unfold(partition, |mut partition| async move {
                    Ok(partition
                        .next()
                        .await
                        .map_err(into_datafusion)?
                        .map(|batch| (batch, partition)))
                })
                .boxed()
            });
        Ok(Box::pin(RecordBatchStreamAdapter::new(
            self.schema(),
            self.table.operator.observed(lazily(batches)),
        )))
    }
}
