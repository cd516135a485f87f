//! [`StageInput`]: the rows that a task gets from the tasks of another stage, or from the gateway's own plan.
//!
//! Invariant: each output is read to its end or released. Its task would otherwise wait for this reader's keys, and
//! keep its rows.

use std::sync::Arc;

use datafusion::common::{Result, internal_err};
use datafusion::execution::TaskContext;
use datafusion::prelude::SessionConfig;
use datafusion_distributed::{NetworkBoundaryExt, Stage};
use futures::future::join_all;
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use pontoon_kv::NodeId;
use pontoon_plan::node::Plan;

use super::channel::node_of;
use super::fragment::{Fragment, ScanSpans};
use super::message::{StageId, StageRequest};
use super::registry::TaskRegistry;
use crate::vector::batch_size::context_with;
use crate::vector::operators::key_set::WantedKeys;
use crate::vector::operators::{Batches, Operator};
use crate::vector::store::BatchStore;

pub(crate) struct StageInput {
    /// The aggregate whose partial groups the rows are, if so.
    pub(crate) aggregate: Option<Plan>,
    /// Until it is read or released.
    origin: Mutex<Option<Origin>>,
}

enum Origin {
    Stored(Arc<BatchStore>),
    /// The library's operator and its settings.
    Exchanged(Operator, SessionConfig, OpenOutputs),
}

/// Releases this reader's output of the tasks on `nodes` when dropped.
struct OpenOutputs {
    registry: Arc<TaskRegistry>,
    stage: StageId,
    output: usize,
    nodes: Vec<NodeId>,
}

impl Drop for OpenOutputs {
    fn drop(&mut self) {
        let (stage, output, nodes) = (self.stage, self.output, std::mem::take(&mut self.nodes));
        if !nodes.is_empty() {
            let channels = self.registry.channels.clone();
            self.registry.spawn(async move {
                join_all(nodes.into_iter().map(|node| {
                    channels.deliver(node, move || StageRequest::Release(stage, output))
                }))
                .await;
            });
        }
    }
}

impl StageInput {
    pub(super) fn stored(rows: Arc<BatchStore>) -> Self {
        Self {
            aggregate: None,
            origin: Mutex::new(Some(Origin::Stored(rows))),
        }
    }

    /// The input of task `output` that `operator` reads, with the number of its stage.
    pub(super) fn exchanged(
        registry: &Arc<TaskRegistry>,
        (operator, config): (&Operator, &SessionConfig),
        output: usize,
        aggregate: Option<&Fragment>,
    ) -> Result<(usize, Self)> {
        let Some(Stage::Remote(from)) = operator.as_network_boundary().map(|own| own.input_stage())
        else {
            return internal_err!("{} reads no other stage", operator.name());
        };
        let outputs = OpenOutputs {
            registry: Arc::clone(registry),
            stage: StageId {
                query: from.query_id.as_u128(),
                number: from.num,
            },
            output,
            nodes: from.workers.iter().map(node_of).collect::<Result<_>>()?,
        };
        let aggregate = aggregate.map(|own| own.plan(&ScanSpans::new(), &Arc::default()));
        Ok((
            from.num,
            Self {
                aggregate,
                origin: Mutex::new(Some(Origin::Exchanged(
                    Arc::clone(operator),
                    config.clone(),
                    outputs,
                ))),
            },
        ))
    }

    /// States that no row is needed.
    pub(crate) fn release(&self) {
        self.origin.lock().take();
    }

    /// The rows, under any names. Those that lack one of the `wanted` keys may be left out.
    pub(crate) fn read(&self, wanted: Vec<WantedKeys>, context: &TaskContext) -> Result<Batches> {
        let (operator, config, outputs) = match self.origin.lock().take() {
            Some(Origin::Exchanged(operator, config, outputs)) => (operator, config, outputs),
            Some(Origin::Stored(rows)) => return Ok(rows.stream()),
            None => return internal_err!("an input was started twice"),
        };
        let batches = operator.execute(
            0,
            context_with(
                config.with_extension(Arc::new(wanted)),
                context.runtime_env(),
            ),
        )?;
        let batches = stream::try_unfold(
            (batches, outputs),
            |(mut batches, mut outputs)| async move {
                let batch = batches.try_next().await?;
                if batch.is_none() {
                    outputs.nodes.clear();
                }
                Ok(batch.map(|batch| (batch, (batches, outputs))))
            },
        );
        Ok(batches.boxed())
    }
}
