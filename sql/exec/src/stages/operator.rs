//! [`StageExec`]: the operator that stands for a stage's fragment in the library's plan, and its codec.
//!
//! The library sends it to each node with the operators that read the stage's inputs, and puts the exchange above it.

use std::fmt;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use arrow::ipc::reader::StreamReader;
use bytes::Bytes;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Result, internal_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_expr::{Partitioning, PhysicalExpr};
use datafusion::physical_plan::repartition::RepartitionExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use datafusion_distributed::{
    BroadcastExec, NetworkBoundary, NetworkBroadcastExec, NetworkCoalesceExec, NetworkShuffleExec,
    Stage,
};
use datafusion_proto::physical_plan::{PhysicalExtensionCodec, PhysicalProtoConverterExtension};
use futures::{StreamExt, TryStreamExt, stream};
use uuid::Uuid;

use super::channel::Channels;
use super::message::{Exchange, StageId, StageSpec};
use crate::error::into_datafusion;
use crate::peers::{decode, encode};
use crate::vector::ipc::encode_batches;
use crate::vector::operators::Operator;
use crate::vector::operators::custom::{partitions_of, unordered};

/// The runs of an ordered scan whose first pages are fetched ahead of the reader, so that nodes work in parallel.
const RUNS_AHEAD: usize = 4;

#[derive(Clone, Debug)]
enum Role {
    /// Each partition is a run of the task's fragment.
    Task(StageId),
    /// On the gateway: concatenates these partitions of its input, or interleaves all.
    Gather(Option<Arc<[usize]>>),
}

#[derive(Clone, Debug)]
pub(super) struct StageExec {
    role: Role,
    inputs: Vec<Operator>,
    properties: Arc<PlanProperties>,
}

impl StageExec {
    /// The library's operator that reads a stage. A shuffle hashes the columns `keys`.
    pub(super) fn boundary(
        stage: &StageSpec,
        schema: SchemaRef,
        keys: std::ops::Range<usize>,
        inputs: Vec<Operator>,
    ) -> Result<Operator> {
        let keys = keys
            .map(|at| Arc::new(Column::new(schema.field(at).name(), at)) as _)
            .collect();
        let runs = if stage.exchange == Exchange::Gather {
            stage.outputs
        } else {
            1
        };
        let own = Arc::new(Self {
            role: Role::Task(stage.id),
            inputs,
            properties: unordered(schema, runs),
        });
        let boundary: Box<dyn NetworkBoundary> = match stage.exchange {
            Exchange::Gather => Box::new(NetworkCoalesceExec::try_new(own, stage.tasks, 1)?),
            Exchange::Broadcast => Box::new(NetworkBroadcastExec::try_new(
                Arc::new(BroadcastExec::new(own, 1)),
                stage.tasks,
            )?),
            Exchange::Shuffle => {
                let partitioned = RepartitionExec::try_new(own, Partitioning::Hash(keys, 1))?;
                Box::new(NetworkShuffleExec::try_new(
                    Arc::new(partitioned),
                    stage.tasks,
                )?)
            }
        };
        // The library's planner would number the stages too, but it moves one with a single task to its reader.
        let mut numbered = boundary.input_stage().clone();
        if let Stage::Local(local) = &mut numbered {
            (local.query_id, local.num) = (Uuid::from_u128(stage.id.query), stage.id.number);
        }
        Ok(boundary.with_input_stage(numbered)?)
    }

    /// The root of the library's plan.
    pub(super) fn gather(input: Operator, order: Option<Arc<[usize]>>) -> Operator {
        Arc::new(Self {
            role: Role::Gather(order),
            properties: unordered(input.schema(), 1),
            inputs: vec![input],
        })
    }

    /// The stage of a task's plan, and the operators that read its inputs.
    pub(super) fn find(plan: &Operator) -> Option<(StageId, &[Operator])> {
        match plan.downcast_ref::<Self>() {
            Some(Self {
                role: Role::Task(id),
                inputs,
                ..
            }) => Some((*id, inputs)),
            _ => Self::find(plan.children().first()?),
        }
    }
}

impl DisplayAs for StageExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for StageExec {
    fn name(&self) -> &'static str {
        match self.role {
            Role::Task(_) => "StageExec",
            Role::Gather(None) => "GatherExec",
            Role::Gather(Some(_)) => "GatherInOrderExec",
        }
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Operator> {
        self.inputs.iter().collect()
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(self: Arc<Self>, inputs: Vec<Operator>) -> Result<Operator> {
        Ok(Arc::new(Self {
            inputs,
            ..Self::clone(&self)
        }))
    }

    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let batches = match (&self.role, self.inputs.first().cloned()) {
            (Role::Task(id), _) => Channels::of(context.session_config())?
                .task(*id)?
                .run(partition, self.schema()),
            (Role::Gather(None), Some(input)) => {
                let all = (0..partitions_of(&input))
                    .map(|partition| input.execute(partition, Arc::clone(&context)));
                stream::select_all(all.collect::<Result<Vec<_>>>()?).boxed()
            }
            (Role::Gather(Some(order)), Some(input)) => {
                let opened = stream::iter(order.to_vec()).map(move |partition| {
                    let batches = input.execute(partition, Arc::clone(&context));
                    async move {
                        let (first, rest) = batches?.fuse().into_future().await;
                        Result::<_>::Ok(stream::iter(first).chain(rest))
                    }
                });
                opened.buffered(RUNS_AHEAD).try_flatten().boxed()
            }
            (Role::Gather(_), None) => return internal_err!("a gather lacks its input"),
        };
        Ok(Box::pin(RecordBatchStreamAdapter::new(
            self.schema(),
            batches,
        )))
    }
}

#[derive(Debug)]
pub(super) struct StageCodec;

impl PhysicalExtensionCodec for StageCodec {
    fn try_decode(
        &self,
        bytes: &[u8],
        inputs: &[Operator],
        _: &TaskContext,
        _: &dyn PhysicalProtoConverterExtension,
    ) -> Result<Operator> {
        let (id, runs, no_rows): (_, _, Bytes) = decode(bytes).map_err(into_datafusion)?;
        let properties = unordered(
            StreamReader::try_new(no_rows.as_ref(), None)?.schema(),
            runs,
        );
        Ok(Arc::new(StageExec {
            role: Role::Task(id),
            inputs: inputs.to_vec(),
            properties,
        }))
    }

    fn try_encode(
        &self,
        own: Operator,
        bytes: &mut Vec<u8>,
        _: &dyn PhysicalProtoConverterExtension,
    ) -> Result<()> {
        let Some(StageExec {
            role: Role::Task(id),
            ..
        }) = own.downcast_ref()
        else {
            return internal_err!("{} is not a stage", own.name());
        };
        let encoded = encode_batches(&[RecordBatch::new_empty(own.schema())])
            .and_then(|no_rows| encode(&(id, partitions_of(&own), no_rows)));
        bytes.extend(encoded.map_err(into_datafusion)?);
        Ok(())
    }
}
