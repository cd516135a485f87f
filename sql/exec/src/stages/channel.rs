//! [`Channels`]: the transport of datafusion-distributed, over the cluster's own authenticated connections.
//!
//! A reader fetches one page at a time, so a slow one delays no other on the same connection. A request to this node
//! is a call, and encodes nothing.

use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use datafusion::common::{Result, internal_datafusion_err};
use datafusion::execution::TaskContext;
use datafusion::physical_plan::metrics::ExecutionPlanMetricsSet;
use datafusion::prelude::SessionConfig;
use datafusion_distributed::{
    ChannelResolver, CoordinatorToWorkerMsg, ExecuteTaskRequest, GetWorkerInfoRequest,
    GetWorkerInfoResponse, MaybeEncoded, ProducerHead, SetPlanRequest, WorkerChannel,
    WorkerToCoordinatorMsg,
};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use http::HeaderMap;
use pontoon_base::error::SqlError;
use pontoon_kv::NodeId;
use url::Url;

use super::gateway::RunningQuery;
use super::message::{Demand, StageId, StageReply, StageRequest, build, lost};
use super::registry::TaskRegistry;
use super::task::Task;
use crate::error::into_datafusion;
use crate::peers::SqlPeers;
use crate::vector::ipc::decode_batches;
use crate::vector::operators::Batches;
use crate::vector::operators::key_set::WantedKeys;

/// How often a request that frees tasks is sent. If none arrives, their lease expires.
const ATTEMPTS_MAX: usize = 3;
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The library's name for a node.
pub(super) fn url_of(node: NodeId) -> Result<Url> {
    Url::parse(&format!("node:{}", node.0)).map_err(|error| internal_datafusion_err!("{error}"))
}

pub(super) fn node_of(url: &Url) -> Result<NodeId> {
    url.path()
        .parse()
        .map(NodeId)
        .map_err(|_| internal_datafusion_err!("{url} is not a node"))
}

#[derive(Clone)]
pub(super) struct Channels {
    pub(super) peers: SqlPeers,
    pub(super) local: Weak<TaskRegistry>,
}

impl Channels {
    pub(super) fn of(config: &SessionConfig) -> Result<Arc<Self>> {
        config
            .get_extension()
            .ok_or_else(|| internal_datafusion_err!("a stage lacks its transport"))
    }

    /// A task of this node.
    pub(super) fn task(&self, id: StageId) -> Result<Arc<Task>> {
        let task = self.local.upgrade().and_then(|local| local.find(id));
        task.ok_or_else(|| into_datafusion(lost(self.peers.me, "the task has ended")))
    }

    /// Sends a request. Without an answer, the error is [`lost`].
    pub(super) async fn ask(
        &self,
        node: NodeId,
        request: StageRequest,
    ) -> Result<StageReply, SqlError> {
        match self.local.upgrade().filter(|_| node == self.peers.me) {
            Some(local) => local.answer(request).await,
            None => self
                .peers
                .ask_stage(node, request)
                .await?
                .map_err(|reason| lost(node, reason)),
        }
    }

    /// Repeats an idempotent request until the node has followed it.
    pub(super) async fn deliver(
        &self,
        node: NodeId,
        request: impl Fn() -> StageRequest,
    ) -> Option<StageReply> {
        for _ in 0..ATTEMPTS_MAX {
            match self.ask(node, request()).await {
                Ok(StageReply::Unknown) | Err(_) => tokio::time::sleep(RETRY_DELAY).await,
                Ok(reply) => return Some(reply),
            }
        }
        None
    }
}

#[async_trait]
impl ChannelResolver for Channels {
    async fn get_worker_client_for_url(&self, url: &Url) -> Result<Box<dyn WorkerChannel>> {
        Ok(Box::new(NodeChannel {
            channels: self.clone(),
            node: node_of(url)?,
        }))
    }
}

#[derive(Clone)]
struct NodeChannel {
    channels: Channels,
    node: NodeId,
}

impl NodeChannel {
    fn is_local(&self) -> bool {
        self.node == self.channels.peers.me
    }

    /// The rows of an output. They end only with a page that the task has marked as its last.
    fn pages(
        self,
        (id, output): (StageId, usize),
        demand: Demand,
        query: Option<Arc<RunningQuery>>,
    ) -> Batches {
        let pages = stream::try_unfold(
            (self, query, Some(demand), false),
            move |(own, query, demand, has_ended)| async move {
                if has_ended {
                    return Ok(None);
                }
                let StageReply::Page(mut page) = own
                    .channels
                    .ask(own.node, StageRequest::Next(id, output, demand.clone()))
                    .await?
                else {
                    return Ok(Some((Vec::new(), (own, query, demand, false))));
                };
                page.batches.extend(decode_batches(page.encoded)?);
                if let Some(query) = &query {
                    query.reads.lock().extend(page.reads);
                }
                Ok(Some((page.batches, (own, query, None, page.is_last))))
            },
        );
        pages
            .map_err(into_datafusion)
            .map_ok(|batches| stream::iter(batches).map(Ok))
            .try_flatten()
            .boxed()
    }
}

#[async_trait]
impl WorkerChannel for NodeChannel {
    /// No message follows the plan: [`RunningQuery`] ends the tasks, and collects their statistics.
    async fn coordinator_channel(
        &mut self,
        _: HeaderMap,
        request: SetPlanRequest,
        _: BoxStream<'static, CoordinatorToWorkerMsg>,
        _: ExecutionPlanMetricsSet,
        context: &Arc<TaskContext>,
    ) -> Result<BoxStream<'static, Result<WorkerToCoordinatorMsg>>> {
        let query = RunningQuery::of(context)?;
        let opened = async {
            let mut task = query.task(request.task_key)?;
            match request.plan {
                MaybeEncoded::Decoded(plan) if self.is_local() => task.local_plan = Some(plan),
                plan => task.plan = plan.encode(context)?.into(),
            }
            self.channels
                .ask(self.node, StageRequest::Open(Box::new(task)))
                .await
                .map_err(into_datafusion)
        };
        // The library would report an error only after the last row.
        query.note_opened(opened.await.map(drop));
        Ok(stream::empty().boxed())
    }

    async fn execute_task(
        &mut self,
        _: HeaderMap,
        request: ExecuteTaskRequest,
        _: ExecutionPlanMetricsSet,
        context: &Arc<TaskContext>,
    ) -> Result<Vec<Batches>> {
        let config = context.session_config();
        let demand = Demand {
            is_local: self.is_local(),
            partitioning: match request.producer_head {
                ProducerHead::RepartitionExec { partitioning } => {
                    Some(partitioning.encode(context)?)
                }
                ProducerHead::BroadcastExec { .. } | ProducerHead::None => None,
            },
            keys: config
                .get_extension::<Vec<WantedKeys>>()
                .map(Arc::unwrap_or_clone)
                .unwrap_or_default(),
        };
        let id = StageId {
            query: request.task_key.query_id.as_u128(),
            number: request.task_key.stage_id,
        };
        let outputs = request.target_partition_start..request.target_partition_end;
        Ok(outputs
            .map(|output| {
                self.clone()
                    .pages((id, output), demand.clone(), config.get_extension())
            })
            .collect())
    }

    /// A node of another build refuses the task itself.
    async fn get_worker_info(&mut self, _: GetWorkerInfoRequest) -> Result<GetWorkerInfoResponse> {
        Err(internal_datafusion_err!(
            "all tasks of a query run on {}",
            build()
        ))
    }
}
