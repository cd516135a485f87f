//! [`ReceivedTable`], the provider of the rows that a task gets from another stage, and its operator.
//!
//! The operator takes the key sets of the joins above it as a scan does, and sends them to the tasks of that stage.

use std::fmt;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Result, Statistics, project_schema};
use datafusion::config::ConfigOptions;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{Expr, TableType};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::filter_pushdown::{
    ChildPushdownResult, FilterPushdownPhase, FilterPushdownPropagation,
};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, StatisticsArgs,
};
use futures::{StreamExt, TryStreamExt, stream};
use tokio::sync::Mutex;

use super::boundary::PlannedOperator;
use super::custom::{Batches, Handover, Operator, estimated, lazily, renamed, unordered};
use super::halves::AggregateHalves;
use super::key_set::KeySet;
use crate::stages::StageInput;

#[derive(Clone)]
pub(crate) struct ReceivedTable {
    pub(crate) input: Arc<StageInput>,
    /// Set if the input has partial groups.
    pub(crate) halves: Option<AggregateHalves>,
    pub(crate) schema: SchemaRef,
    pub(crate) operator: PlannedOperator,
    pub(crate) partitions: usize,
}

impl fmt::Debug for ReceivedTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("received rows")
    }
}

#[async_trait]
impl TableProvider for ReceivedTable {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Temporary
    }

    async fn scan(
        &self,
        _: &dyn Session,
        projection: Option<&Vec<usize>>,
        _: &[Expr],
        _: Option<usize>,
    ) -> Result<Operator> {
        Ok(Arc::new(ReceivedExec {
            table: self.clone(),
            projection: projection
                .cloned()
                .unwrap_or_else(|| (0..self.schema.fields().len()).collect()),
            key_sets: Vec::new(),
            properties: unordered(project_schema(&self.schema, projection)?, self.partitions),
            batches: Arc::default(),
        }))
    }
}

#[derive(Clone)]
struct ReceivedExec {
    table: ReceivedTable,
    projection: Vec<usize>,
    key_sets: Vec<KeySet>,
    properties: Arc<PlanProperties>,
    /// The partitions take its batches in turn.
    batches: Arc<Mutex<Option<Batches>>>,
}

/// Tells the stages below an operator that it will not run.
pub(super) fn release_inputs(operator: &Operator) {
    match operator.downcast_ref::<ReceivedExec>() {
        Some(own) => own.table.input.release(),
        None => operator.children().into_iter().for_each(release_inputs),
    }
}

impl ReceivedExec {
    async fn start(self, context: Arc<TaskContext>) -> Result<Batches> {
        let wanted = self
            .key_sets
            .iter()
            .filter_map(|set| set.wanted(&self.projection))
            .collect();
        let received = self.table.input.read(wanted, &context)?;
        let Some(halves) = &self.table.halves else {
            return Ok(received);
        };
        let (schema, _) = halves.partial_schema();
        let partials = Handover::of(Arc::clone(&schema), renamed(received, schema));
        Ok(halves.merge(partials)?.execute(0, context)?.boxed())
    }

    async fn next(&self, context: &Arc<TaskContext>) -> Result<Option<RecordBatch>> {
        let start = || {
            lazily(
                Self {
                    batches: Arc::default(),
                    ..self.clone()
                }
                .start(Arc::clone(context)),
            )
            .fuse()
            .boxed()
        };
        let batch = self
            .batches
            .lock()
            .await
            .get_or_insert_with(start)
            .try_next()
            .await?;
        Ok(batch
            .map(|batch| batch.project(&self.projection))
            .transpose()?)
    }
}

impl fmt::Debug for ReceivedExec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl DisplayAs for ReceivedExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for ReceivedExec {
    fn name(&self) -> &'static str {
        "ReceivedExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Operator> {
        Vec::new()
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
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
        let key_sets = pushed
            .parent_filters
            .iter()
            .filter_map(|offered| offered.filter.downcast_ref::<KeySet>().cloned())
            .collect();
        Ok(
            FilterPushdownPropagation::all_unsupported(pushed).with_updated_node(Arc::new(Self {
                key_sets,
                ..self.clone()
            })
                as _),
        )
    }

    fn execute(&self, _: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let batches = stream::try_unfold((self.clone(), context), |(own, context)| async move {
            Ok(own
                .next(&context)
                .await?
                .map(|batch| (batch, (own, context))))
        });
        let batches = self
            .table
            .operator
            .observed(renamed(batches.boxed(), self.schema()));
        Ok(Box::pin(RecordBatchStreamAdapter::new(
            self.schema(),
            batches,
        )))
    }
}
