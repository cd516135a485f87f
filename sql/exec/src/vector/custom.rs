//! The generic DataFusion operator behind all custom operators: a name, inputs, and a function that builds
//! the output stream.

use std::fmt;
use std::sync::Arc;

use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::common::Result;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::DataFusionError;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::{EquivalenceProperties, Partitioning, PhysicalExpr};
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use pontoon_bind::tree::Column;
use pontoon_types::arrow::arrow_type;

/// Makes the stream of an operator out of the streams of its inputs.
pub type StreamFactory =
    Arc<dyn Fn(Vec<SendableRecordBatchStream>) -> Result<SendableRecordBatchStream> + Send + Sync>;

/// A custom operator.
pub struct CustomExec {
    name: &'static str,
    inputs: Vec<Arc<dyn ExecutionPlan>>,
    make_stream: StreamFactory,
    properties: Arc<PlanProperties>,
}

/// The Arrow schema of columns: named `c<column id>`, all nullable.
pub fn schema_of(columns: &[Column]) -> SchemaRef {
    let field = |c: &Column| -> Field {
        let ty: DataType = arrow_type(c.ty.oid);
        Field::new(format!("c{}", c.id.0), ty, true)
    };
    Arc::new(Schema::new(columns.iter().map(field).collect::<Vec<_>>()))
}

impl CustomExec {
    /// An operator with one partition.
    pub fn plan(
        name: &'static str,
        schema: SchemaRef,
        inputs: Vec<Arc<dyn ExecutionPlan>>,
        make_stream: StreamFactory,
    ) -> Arc<dyn ExecutionPlan> {
        let properties = PlanProperties::new(
            EquivalenceProperties::new(schema),
            Partitioning::UnknownPartitioning(1),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        Arc::new(Self {
            name,
            inputs,
            make_stream,
            properties: Arc::new(properties),
        })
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

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        self.inputs.iter().collect()
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(
        self: Arc<Self>,
        inputs: Vec<Arc<dyn ExecutionPlan>>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(Arc::new(Self {
            name: self.name,
            inputs,
            make_stream: Arc::clone(&self.make_stream),
            properties: Arc::clone(&self.properties),
        }))
    }

    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        if partition != 0 {
            return Err(DataFusionError::Internal(format!(
                "no partition {partition}"
            )));
        }
        let inputs = self
            .inputs
            .iter()
            .map(|i| i.execute(0, Arc::clone(&context)))
            .collect::<Result<Vec<_>>>()?;
        (self.make_stream)(inputs)
    }
}
