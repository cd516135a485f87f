//! [`CustomExec`]: an operator made of a name and a function that starts each partition, and the helpers that all
//! operators share. To DataFusion it is a leaf, so no rule changes its inputs.

use std::fmt;
use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions};
use arrow::datatypes::{Field, Schema, SchemaRef};
use datafusion::common::stats::Precision;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Result, Statistics, internal_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::{EquivalenceProperties, Partitioning, PhysicalExpr};
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, ExecutionPlanProperties, PlanProperties,
    StatisticsArgs,
};
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt, TryStreamExt};
use parking_lot::Mutex;
use pontoon_bind::tree::Column;
use pontoon_types::arrow::arrow_type;

/// Larger estimates could overflow in DataFusion's arithmetic.
const ESTIMATED_ROWS_MAX: f64 = 1e12;

pub(crate) type Operator = Arc<dyn ExecutionPlan>;
pub(crate) type Batches = BoxStream<'static, Result<RecordBatch>>;

type Start = Box<dyn Fn(usize, Arc<TaskContext>) -> Result<Batches> + Send + Sync>;

pub(crate) struct CustomExec {
    name: &'static str,
    /// The operators that it runs, for EXPLAIN.
    pub(crate) inputs: Vec<Operator>,
    start: Start,
    properties: Arc<PlanProperties>,
    rows: Option<f64>,
}

/// The Arrow schema of columns: named `c<column id>`, all nullable.
pub(crate) fn schema_of(columns: &[Column]) -> SchemaRef {
    let field = |c: &Column| Field::new(format!("c{}", c.id.0), arrow_type(c.ty.oid), true);
    Arc::new(Schema::new(Vec::from_iter(columns.iter().map(field))))
}

/// The properties of an operator that promises no order.
pub(crate) fn unordered(schema: SchemaRef, partitions: usize) -> Arc<PlanProperties> {
    properties_of(EquivalenceProperties::new(schema), partitions)
}

pub(super) fn properties_of(
    known: EquivalenceProperties,
    partitions: usize,
) -> Arc<PlanProperties> {
    Arc::new(PlanProperties::new(
        known,
        Partitioning::UnknownPartitioning(partitions),
        EmissionType::Incremental,
        Boundedness::Bounded,
    ))
}

pub(crate) fn partitions_of(operator: &Operator) -> usize {
    operator.output_partitioning().partition_count()
}

/// The planner's estimate of an operator's rows.
#[expect(clippy::cast_possible_truncation, reason = "limited before")]
pub(super) fn estimated(schema: &Schema, rows: f64) -> Arc<Statistics> {
    Arc::new(Statistics {
        num_rows: Precision::Inexact(rows.min(ESTIMATED_ROWS_MAX) as usize),
        ..Statistics::new_unknown(schema)
    })
}

/// A batch that may have no columns.
pub(crate) fn batch_with(
    schema: &SchemaRef,
    columns: Vec<ArrayRef>,
    rows: usize,
) -> Result<RecordBatch> {
    Ok(RecordBatch::try_new_with_options(
        Arc::clone(schema),
        columns,
        &RecordBatchOptions::new().with_row_count(Some(rows)),
    )?)
}

/// The same batches as `schema`, whose types they must have.
pub(crate) fn renamed(batches: Batches, schema: SchemaRef) -> Batches {
    batches
        .map(move |batch| {
            let (_, columns, rows) = batch?.into_parts();
            batch_with(&schema, columns, rows)
        })
        .boxed()
}

/// The batches of a stream that starts at the first poll, and is dropped at its end.
pub(crate) fn lazily<S>(start: impl Future<Output = Result<S>> + Send + 'static) -> Batches
where
    S: Stream<Item = Result<RecordBatch>> + Send + 'static,
{
    stream::once(start).try_flatten().boxed()
}

impl CustomExec {
    /// An operator whose `start` takes the number of a partition, and runs what it needs of `inputs`.
    pub(crate) fn new(
        name: &'static str,
        properties: Arc<PlanProperties>,
        inputs: Vec<Operator>,
        start: impl Fn(usize, Arc<TaskContext>) -> Result<Batches> + Send + Sync + 'static,
    ) -> Self {
        Self {
            name,
            inputs,
            start: Box::new(start),
            properties,
            rows: None,
        }
    }

    /// An operator that turns each partition of `input` into one of its own.
    pub(crate) fn over(
        name: &'static str,
        schema: SchemaRef,
        input: Operator,
        map: impl Fn(Batches) -> Batches + Send + Sync + 'static,
    ) -> Self {
        Self::new(
            name,
            unordered(schema, partitions_of(&input)),
            vec![Arc::clone(&input)],
            move |partition, context| Ok(map(input.execute(partition, context)?.boxed())),
        )
    }

    /// States the planner's estimate of its rows.
    pub(super) fn with_estimate(self, rows: f64) -> Self {
        Self {
            rows: Some(rows),
            ..self
        }
    }
}

/// Passes running streams to a DataFusion operator, one for each partition.
#[derive(Clone)]
pub(super) struct Handover(Arc<Mutex<Vec<Option<Batches>>>>);

impl Handover {
    /// Returns it with the operator that emits its streams.
    pub(super) fn new(properties: Arc<PlanProperties>) -> (Self, Operator) {
        let places = (0..properties.output_partitioning().partition_count()).map(|_| None);
        let own = Self(Arc::new(Mutex::new(places.collect())));
        let streams = own.clone();
        let start = move |partition: usize, _| match streams
            .0
            .lock()
            .get_mut(partition)
            .and_then(Option::take)
        {
            Some(batches) => Ok(batches),
            None => internal_err!("an input was started twice"),
        };
        (
            own,
            Arc::new(CustomExec::new("Handover", properties, Vec::new(), start)),
        )
    }

    /// An operator that emits these batches once.
    pub(super) fn of(schema: SchemaRef, batches: Batches) -> Operator {
        let (own, operator) = Self::new(unordered(schema, 1));
        own.put(0, batches);
        operator
    }

    pub(super) fn put(&self, partition: usize, batches: Batches) {
        if let Some(place) = self.0.lock().get_mut(partition) {
            *place = Some(batches);
        }
    }
}

impl fmt::Debug for CustomExec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

impl DisplayAs for CustomExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

impl ExecutionPlan for CustomExec {
    fn name(&self) -> &'static str {
        self.name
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
        let schema = self.schema();
        Ok(self.rows.map_or_else(
            || Arc::new(Statistics::new_unknown(&schema)),
            |rows| estimated(&schema, rows),
        ))
    }

    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let batches = pontoon_base::stack::with_stack(|| (self.start)(partition, context))?;
        Ok(Box::pin(RecordBatchStreamAdapter::new(
            self.schema(),
            batches,
        )))
    }
}
