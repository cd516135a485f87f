//! [`TaskRegistry`]: the tasks that this node runs, and the library's worker for them.
//!
//! Invariant: a task runs only while its query is registered. That ends when the gateway finishes it, when its lease
//! expires, or when a connection breaks during a request for a page, which may then be lost.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use datafusion::execution::runtime_env::RuntimeEnv;
use datafusion::execution::{SessionStateBuilder, TaskContext};
use datafusion::prelude::SessionConfig;
use datafusion_distributed::{
    DistributedExt, DistributedTaskContext, Worker, WorkerPlanRewriteEvent,
    WorkerPlanRewriteEventResponse, WorkerQueryContext,
};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use pontoon_base::error::SqlError;
use pontoon_base::threads::LongThreads;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::channel::Channels;
use super::gateway::RunningQuery;
use super::message::{Page, QueryId, StageId, StageReply, StageRequest, TaskSpec, build, lost};
use super::operator::{StageCodec, StageExec};
use super::task::Task;
use crate::peers::SqlPeers;
use crate::vector::batch_size::context_with;

/// Further queries are refused, and run on their gateway.
const QUERIES_MAX: usize = 1_024;
/// The tasks of a query end after this long without a renewal.
const LEASE: Duration = Duration::from_secs(60);
pub(super) const RENEW_INTERVAL: Duration = Duration::from_secs(15);
/// A request waits this long for a task or a page. A connection limits its requests in flight, so waiting ones would
/// otherwise keep out those that they wait for.
const WAIT_MAX: Duration = Duration::from_secs(5);

pub(crate) struct TaskRegistry {
    pub(super) channels: Channels,
    pub(super) worker: Worker,
    pub(super) threads: Arc<LongThreads>,
    config: SessionConfig,
    environment: Arc<RuntimeEnv>,
    queries: Mutex<Queries>,
}

#[derive(Default)]
struct Queries {
    running: HashMap<QueryId, QueryTasks>,
    /// The last ones that have ended, whose late requests must not register them again.
    ended: VecDeque<QueryId>,
}

/// Stops the tasks when dropped.
struct QueryTasks {
    /// By the number of the stage.
    tasks: watch::Sender<HashMap<usize, Arc<Task>>>,
    expiry: JoinHandle<()>,
}

impl Drop for QueryTasks {
    fn drop(&mut self) {
        self.expiry.abort();
        self.tasks.borrow().values().for_each(|task| task.stop());
    }
}

/// Ends a query when dropped, if it has one.
struct EndOnDrop<'a>(&'a TaskRegistry, Option<QueryId>);

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        drop(self.1.and_then(|query| self.0.end(query)));
    }
}

/// The settings of the library's operators. Those of a fragment have the node's own.
fn config(channels: &Channels) -> SessionConfig {
    SessionConfig::new()
        .with_create_default_catalog_and_schema(false)
        // A shuffle would collect this many rows, however wide they are.
        .with_batch_size(1)
        .with_extension(Arc::new(channels.clone()))
        .with_distributed_channel_resolver(channels.clone())
        .with_distributed_user_codec(StageCodec)
        .with_distributed_route_tasks_handler(RunningQuery::route)
        .with_distributed_worker_plan_rewrite_handler(connect_inputs)
}

/// Gives a task the operators for its inputs, once the library has decoded them.
fn connect_inputs(
    event: WorkerPlanRewriteEvent<'_>,
) -> datafusion::common::Result<WorkerPlanRewriteEventResponse> {
    if let Some((id, inputs)) = StageExec::find(&event.plan) {
        Channels::of(event.session_config)?
            .task(id)?
            .connect(inputs, event.session_config)?;
    }
    Ok(WorkerPlanRewriteEventResponse::new(event.plan))
}

fn worker(config: SessionConfig, environment: &Arc<RuntimeEnv>) -> Worker {
    let state = SessionStateBuilder::new()
        .with_config(config)
        .with_runtime_env(Arc::clone(environment))
        .build();
    Worker::from_session_builder(move |mut query: WorkerQueryContext| {
        let mut state = state.clone();
        if let Some(task) = query
            .builder
            .config()
            .as_ref()
            .and_then(SessionConfig::get_extension::<DistributedTaskContext>)
        {
            state.config_mut().set_extension(task);
        }
        std::future::ready(Ok(state))
    })
}

impl TaskRegistry {
    pub(crate) fn new(
        peers: SqlPeers,
        threads: Arc<LongThreads>,
        environment: Arc<RuntimeEnv>,
    ) -> Arc<Self> {
        Arc::new_cyclic(|local| {
            let channels = Channels {
                peers,
                local: std::sync::Weak::clone(local),
            };
            let config = config(&channels);
            Self {
                worker: worker(config.clone(), &environment),
                channels,
                threads,
                config,
                environment,
                queries: Mutex::default(),
            }
        })
    }

    /// The number of registered tasks.
    pub(crate) fn tasks(&self) -> usize {
        self.queries
            .lock()
            .running
            .values()
            .map(|query| query.tasks.borrow().len())
            .sum()
    }

    /// The context in which the gateway runs the library's plan.
    pub(super) fn context_for(&self, query: Arc<RunningQuery>) -> Arc<TaskContext> {
        context_with(
            self.config.clone().with_extension(query),
            Arc::clone(&self.environment),
        )
    }

    /// Runs work that only waits.
    pub(super) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        let _runtime = self.threads.enter();
        tokio::spawn(work)
    }

    /// Answers another node. The transport drops the future only if the connection breaks.
    pub(crate) async fn answer_peer(
        self: &Arc<Self>,
        request: StageRequest,
    ) -> Result<StageReply, SqlError> {
        let mut guard = EndOnDrop(
            self,
            if let StageRequest::Next(id, ..) = &request {
                Some(id.query)
            } else {
                None
            },
        );
        let reply = self.answer(request).await;
        guard.1.take();
        reply
    }

    pub(super) fn answer(
        self: &Arc<Self>,
        request: StageRequest,
    ) -> BoxFuture<'_, Result<StageReply, SqlError>> {
        async move {
            match request {
                StageRequest::Open(spec) => self.open(*spec)?,
                StageRequest::Next(id, output, demand) => {
                    let Some(task) = self.wait_for(id).await? else {
                        return Ok(StageReply::Unknown);
                    };
                    let page = timeout(WAIT_MAX, task.next_page(output, demand)).await;
                    return page
                        .unwrap_or_else(|_| Ok(Page::default()))
                        .map(StageReply::Page);
                }
                StageRequest::Release(id, output) => match self.wait_for(id).await {
                    Ok(Some(task)) => task.release(output),
                    Ok(None) => return Ok(StageReply::Unknown),
                    // The query has ended, and with it the output.
                    Err(_) => {}
                },
                StageRequest::Renew(id) => self.with_query(id, |query| {
                    std::mem::replace(&mut query.expiry, self.expiry(id)).abort()
                })?,
                StageRequest::Finish(id) => {
                    let tasks = self
                        .end(id)
                        .map(|query| query.tasks.borrow().clone())
                        .unwrap_or_default();
                    return Ok(StageReply::Finished(
                        tasks
                            .into_iter()
                            .map(|(stage, task)| (stage, task.stats()))
                            .collect(),
                    ));
                }
            }
            Ok(StageReply::Done)
        }
        .boxed()
    }

    fn open(self: &Arc<Self>, spec: TaskSpec) -> Result<(), SqlError> {
        let (id, peers) = (spec.stage.id, &self.channels.peers);
        if spec.stage.build != build() {
            return Err(lost(
                peers.me,
                format!("it runs {}, and the gateway {}", build(), spec.stage.build),
            ));
        }
        let host = peers
            .host
            .upgrade()
            .ok_or_else(|| lost(peers.me, "the node is stopping"))?;
        let context = host.task_context(spec.stage.snapshot)?;
        let (task, work) = Task::new(self, spec, context);
        self.with_query(id.query, |query| {
            query
                .tasks
                .send_modify(|all| drop(all.insert(id.number, Arc::clone(&task))))
        })?;
        task.workers.spawn(work);
        Ok(())
    }

    /// Registers a query at its first request of any kind.
    fn with_query<T>(
        self: &Arc<Self>,
        id: QueryId,
        body: impl FnOnce(&mut QueryTasks) -> T,
    ) -> Result<T, SqlError> {
        let mut queries = self.queries.lock();
        if let Some(query) = queries.running.get_mut(&id) {
            return Ok(body(query));
        }
        if queries.ended.contains(&id) {
            return Err(self.ended());
        }
        if queries.running.len() >= QUERIES_MAX {
            return Err(lost(self.channels.peers.me, "too many queries are running"));
        }
        Ok(body(queries.running.entry(id).or_insert(QueryTasks {
            tasks: watch::Sender::default(),
            expiry: self.expiry(id),
        })))
    }

    fn expiry(self: &Arc<Self>, id: QueryId) -> JoinHandle<()> {
        let own = Arc::downgrade(self);
        self.spawn(async move {
            tokio::time::sleep(LEASE).await;
            drop(own.upgrade().and_then(|own| own.end(id)));
        })
    }

    /// The error for a request to a task that has been stopped.
    pub(super) fn ended(&self) -> SqlError {
        lost(self.channels.peers.me, "the task was closed or has expired")
    }

    fn end(&self, id: QueryId) -> Option<QueryTasks> {
        let mut queries = self.queries.lock();
        queries.ended.push_front(id);
        queries.ended.truncate(QUERIES_MAX);
        queries.running.remove(&id)
    }

    pub(super) fn find(&self, id: StageId) -> Option<Arc<Task>> {
        self.queries
            .lock()
            .running
            .get(&id.query)?
            .tasks
            .borrow()
            .get(&id.number)
            .cloned()
    }

    async fn wait_for(self: &Arc<Self>, id: StageId) -> Result<Option<Arc<Task>>, SqlError> {
        let mut tasks = self.with_query(id.query, |query| query.tasks.subscribe())?;
        match timeout(WAIT_MAX, tasks.wait_for(|all| all.contains_key(&id.number))).await {
            Ok(all) => Ok(all.map_err(|_| self.ended())?.get(&id.number).cloned()),
            Err(_) => Ok(None),
        }
    }
}
