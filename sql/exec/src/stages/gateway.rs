//! Runs the stages of a plan from its gateway, by the library's `DistributedExec`.
//!
//! Invariant: the gateway returns no row before all nodes have accepted their tasks, and before the reads behind that
//! row are in the transaction's read set.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use arrow::array::RecordBatch;
use datafusion::common::{Result as DfResult, internal_datafusion_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion_distributed::{DistributedExec, RouteTasksEvent, RouteTasksEventResponse, TaskKey};
use futures::future::{BoxFuture, join_all};
use futures::{FutureExt, StreamExt, TryFutureExt, TryStreamExt, stream};
use parking_lot::Mutex;
use pontoon_base::error::SqlError;
use pontoon_kv::NodeId;
use pontoon_kv::range::ReadEntry;
use pontoon_plan::node::Plan;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::channel::url_of;
use super::cut::{Cut, Stage};
use super::fragment::{Fragment, Output, ScanSpans};
use super::message::{
    Exchange, QueryId, StageId, StageReply, StageRequest, StageSpec, TaskSnapshot, TaskSpec, build,
    is_lost,
};
use super::operator::StageExec;
use super::registry::{RENEW_INTERVAL, TaskRegistry};
use super::report::StageReport;
use crate::context::ExecContext;
use crate::error::{from_datafusion, into_datafusion};
use crate::rows::Executor;
use crate::vector::operators::custom::{lazily, renamed, schema_of, unordered};
use crate::vector::operators::{CustomExec, Operator};
use crate::vector::store::BatchStore;
use crate::vector::tasks::{TaskGroup, Workers};
use crate::vector::translate::{Translator, operator_for, stage_schema};

/// A stage with its tasks.
struct PlacedStage {
    spec: Arc<StageSpec>,
    /// For each task, the spans of each run of the fragment.
    runs: Vec<Vec<ScanSpans>>,
    report: Arc<StageReport>,
}

/// What the library's calls to its transport share.
pub(super) struct RunningQuery {
    id: QueryId,
    stages: BTreeMap<usize, PlacedStage>,
    /// The rows of the gateway's own subplans, until their tasks take them.
    stored: Mutex<HashMap<usize, Arc<BatchStore>>>,
    /// The number of accepted tasks, or the first refusal.
    opened: watch::Sender<Result<usize, SqlError>>,
    /// From the pages so far.
    pub(super) reads: Mutex<Vec<ReadEntry>>,
}

/// The operator for the rows of `plan`, and the id by which EXPLAIN measures it. `local` has the operators for
/// [`Cut::local_inputs`].
pub(crate) async fn gather(
    translator: &Translator<'_>,
    plan: &Plan,
    cut: Cut<'_>,
    local: Vec<(usize, Operator)>,
) -> Result<(Operator, u64), SqlError> {
    let mut query = RunningQuery {
        id: rand::random(),
        stages: BTreeMap::new(),
        stored: Mutex::default(),
        opened: watch::Sender::new(Ok(0)),
        reads: Mutex::default(),
    };
    let tasks = query.place(translator, &cut.root, 1).await?;
    let root = query.stage(cut.root.number).map_err(from_datafusion)?;
    let (order, report) = (
        key_order(&cut.root, root.spec.outputs),
        Arc::clone(&root.report),
    );
    let distributed: Operator = Arc::new(DistributedExec::new(StageExec::gather(tasks, order)));
    let shown = local
        .iter()
        .map(|(_, operator)| operator)
        .chain([&distributed])
        .cloned()
        .collect();
    let (query, cx, schema) = (
        Arc::new(query),
        translator.executor.cx.clone(),
        distributed.schema(),
    );
    let mut rows: Operator = Arc::new(CustomExec::new(
        "GatewayExec",
        unordered(Arc::clone(&schema), 1),
        shown,
        move |_, _| {
            let started = Gathering::start(
                cx.clone(),
                Arc::clone(&query),
                Arc::clone(&distributed),
                local.clone(),
            );
            let batches = started
                .map_ok(|own| stream::try_unfold(own, Gathering::next))
                .try_flatten_stream();
            Ok(renamed(
                batches.map_err(into_datafusion).boxed(),
                Arc::clone(&schema),
            ))
        },
    ));
    let mut id = 0;
    if let Some(aggregate) = partial_aggregate(&cut.root) {
        let halves = translator
            .halves_of(&aggregate.plan(&ScanSpans::new(), &Arc::default()))
            .await?;
        (rows, id) = (halves.merge(rows).map_err(from_datafusion)?, plan.id);
    }
    Ok((with_fallback(rows, &translator.executor, plan, report), id))
}

/// Computes the rows of `plan` on this node, at the same snapshot, if a task is lost before the first of `rows`.
fn with_fallback(
    rows: Operator,
    executor: &Arc<Executor>,
    plan: &Plan,
    report: Arc<StageReport>,
) -> Operator {
    let (executor, plan, schema) = (
        Arc::clone(executor),
        Arc::new(plan.clone()),
        schema_of(&plan.columns),
    );
    Arc::new(CustomExec::over(
        "FallbackExec",
        Arc::clone(&schema),
        rows,
        move |mut batches| {
            let (executor, plan, report) = (
                Arc::clone(&executor),
                Arc::clone(&plan),
                Arc::clone(&report),
            );
            let started = async move {
                let error = match batches.try_next().await.map_err(from_datafusion) {
                    Ok(Some(first)) => return Ok(stream::iter([Ok(first)]).chain(batches).boxed()),
                    Ok(None) => return Ok(stream::empty().boxed()),
                    Err(error) if is_lost(&error) => error,
                    Err(error) => return Err(into_datafusion(error)),
                };
                drop(batches);
                tracing::debug!(%error, "the stages of a query run on this node instead");
                report.fallback.get_or_init(|| {
                    format!(
                        "{}: {}",
                        error.message,
                        error.detail.as_deref().unwrap_or_default()
                    )
                });
                let alone = operator_for(&executor.undistributed(), &plan, &plan.columns)
                    .await
                    .map_err(into_datafusion)?;
                Ok(alone
                    .execute(0, executor.cx.node_resources.task_context())?
                    .boxed())
            };
            renamed(lazily(started), Arc::clone(&schema))
        },
    ))
}

fn partial_aggregate(stage: &Stage<'_>) -> Option<Fragment> {
    matches!(stage.output, Output::PartialGroups).then(|| stage.draft.fragment.without_inputs())
}

/// For an ordered scan whose tasks have up to `outputs` runs, the library's partition of each run in key order.
fn key_order(stage: &Stage<'_>, outputs: usize) -> Option<Arc<[usize]>> {
    let mut next = BTreeMap::from_iter(
        stage
            .draft
            .nodes
            .iter()
            .enumerate()
            .map(|(task, node)| (*node, task * outputs..)),
    );
    let partitions = stage
        .draft
        .runs
        .iter()
        .filter_map(|run| next.get_mut(&run.node)?.next());
    matches!(stage.output, Output::OrderedRows).then(|| partitions.collect())
}

/// The spans of each run of the fragment on a node. Only an ordered scan has several.
fn runs_on(stage: &Stage<'_>, node: NodeId) -> Vec<ScanSpans> {
    let own = stage.draft.runs.iter().filter(|run| run.node == node);
    if matches!(stage.output, Output::OrderedRows) {
        return own
            .map(|run| [(run.scan, run.spans.clone())].into())
            .collect();
    }
    let mut all = ScanSpans::new();
    own.for_each(|run| {
        all.entry(run.scan)
            .or_default()
            .extend_from_slice(&run.spans)
    });
    vec![all]
}

impl RunningQuery {
    pub(super) fn of(context: &TaskContext) -> DfResult<Arc<Self>> {
        context
            .session_config()
            .get_extension()
            .ok_or_else(|| internal_datafusion_err!("only a gateway starts tasks"))
    }

    fn stage(&self, number: usize) -> DfResult<&PlacedStage> {
        self.stages
            .get(&number)
            .ok_or_else(|| internal_datafusion_err!("a query lacks stage {number}"))
    }

    /// Adds a stage and its inputs, and records their spans as read. Returns the library's operator for its readers.
    fn place<'a>(
        &'a mut self,
        translator: &'a Translator<'_>,
        stage: &'a Stage<'_>,
        readers: usize,
    ) -> BoxFuture<'a, Result<Operator, SqlError>> {
        async move {
            let (cx, draft, mut inputs) = (&translator.executor.cx, &stage.draft, Vec::new());
            for input in &draft.inputs {
                inputs.push(self.place(translator, input, draft.nodes.len()).await?);
            }
            let read_at = cx.txn.read_timestamp();
            for span in draft
                .runs
                .iter()
                .flat_map(|run| &run.spans)
                .filter(|_| !translator.is_dry)
            {
                cx.txn.note_scan(span.clone(), read_at)?;
            }
            let runs = Vec::from_iter(draft.nodes.iter().map(|node| runs_on(stage, *node)));
            let spec = Arc::new(StageSpec {
                id: StageId {
                    query: self.id,
                    number: stage.number,
                },
                build: build(),
                snapshot: TaskSnapshot {
                    database: cx.catalog.database,
                    read_at,
                    returns_reads: draft.returns_reads,
                },
                fragment: draft.fragment.clone(),
                inputs: draft.inputs.iter().map(partial_aggregate).collect(),
                output: stage.output.clone(),
                exchange: stage.exchange,
                outputs: if stage.exchange == Exchange::Gather {
                    runs.iter().map(Vec::len).max().unwrap_or(1)
                } else {
                    readers
                },
                tasks: runs.len(),
                workers: cx.workers,
                forces_datafusion: cx.forces_datafusion,
                is_measured: cx.measurements.is_some(),
            });
            let (schema, keys) = match partial_aggregate(stage) {
                Some(aggregate) => translator
                    .halves_of(&aggregate.plan(&ScanSpans::new(), &Arc::default()))
                    .await?
                    .partial_schema(),
                None => stage_schema(&draft.fragment.columns, &stage.output),
            };
            let operator =
                StageExec::boundary(&spec, schema, keys, inputs).map_err(from_datafusion)?;
            let report = Arc::new(StageReport::new(stage, readers));
            cx.measurements
                .iter()
                .for_each(|all| all.stages.stages.lock().push(Arc::clone(&report)));
            self.stages
                .insert(stage.number, PlacedStage { spec, runs, report });
            Ok(operator)
        }
        .boxed()
    }

    /// Tells the library the nodes of a stage.
    pub(super) fn route(event: RouteTasksEvent<'_>) -> Option<DfResult<RouteTasksEventResponse>> {
        let (id, _) = StageExec::find(event.plan)?;
        let urls = Self::of(&event.task_ctx).and_then(|own| {
            own.stage(id.number)?
                .report
                .tasks
                .iter()
                .map(|task| url_of(task.node))
                .collect()
        });
        Some(urls.map(RouteTasksEventResponse::new))
    }

    /// A task without the library's plan.
    pub(super) fn task(&self, key: TaskKey) -> DfResult<TaskSpec> {
        let stage = self.stage(key.stage_id)?;
        Ok(TaskSpec {
            stage: Arc::clone(&stage.spec),
            number: key.task_number,
            runs: stage.runs.get(key.task_number).cloned().unwrap_or_default(),
            plan: bytes::Bytes::new(),
            local_plan: None,
            stored: self.stored.lock().remove(&key.stage_id),
        })
    }

    pub(super) fn note_opened(&self, outcome: DfResult<()>) {
        self.opened.send_modify(|all| {
            *all = all
                .clone()
                .and_then(|count| outcome.map(|()| count + 1).map_err(from_datafusion))
        });
    }

    async fn all_opened(&self) -> Result<(), SqlError> {
        let (tasks, mut opened) = (
            self.stages
                .values()
                .map(|stage| stage.runs.len())
                .sum::<usize>(),
            self.opened.subscribe(),
        );
        let outcome = opened
            .wait_for(|all| !matches!(all, Ok(count) if *count < tasks))
            .await;
        outcome.map_err(SqlError::internal)?.clone().map(drop)
    }

    fn nodes(&self) -> BTreeSet<NodeId> {
        self.stages
            .values()
            .flat_map(|stage| &stage.report.tasks)
            .map(|task| task.node)
            .collect()
    }

    async fn renew(self: Arc<Self>, registry: Arc<TaskRegistry>) {
        loop {
            tokio::time::sleep(RENEW_INTERVAL).await;
            // A lease outlasts several lost renewals.
            join_all(
                self.nodes()
                    .into_iter()
                    .map(|node| registry.channels.ask(node, StageRequest::Renew(self.id))),
            )
            .await;
        }
    }

    /// Ends the tasks of a node, and records their statistics.
    async fn finish_on(&self, registry: &TaskRegistry, node: NodeId) {
        let Some(StageReply::Finished(all)) = registry
            .channels
            .deliver(node, || StageRequest::Finish(self.id))
            .await
        else {
            return;
        };
        for (number, stats) in all {
            let mut tasks = self
                .stages
                .get(&number)
                .into_iter()
                .flat_map(|stage| &stage.report.tasks);
            if let Some(task) = tasks.find(|task| task.node == node) {
                task.stats.get_or_init(|| stats);
            }
        }
    }
}

/// A running query. Dropping it ends the tasks on all nodes.
struct Gathering {
    cx: ExecContext,
    registry: Arc<TaskRegistry>,
    query: Arc<RunningQuery>,
    /// The library's own tasks. They use nothing of the session, so they need not pause with it.
    group: Arc<TaskGroup>,
    batches: SendableRecordBatchStream,
    renewal: JoinHandle<()>,
}

impl Gathering {
    async fn start(
        cx: ExecContext,
        query: Arc<RunningQuery>,
        plan: Operator,
        local: Vec<(usize, Operator)>,
    ) -> Result<Self, SqlError> {
        let resources = &cx.node_resources;
        let registry = Arc::clone(resources.task_registry()?);
        for (stage, operator) in local {
            let rows = BatchStore::of(
                resources,
                operator
                    .execute(0, resources.task_context())
                    .map_err(from_datafusion)?,
            )
            .await?;
            query.stored.lock().insert(stage, rows);
        }
        let (group, context) = (
            Arc::<TaskGroup>::default(),
            registry.context_for(Arc::clone(&query)),
        );
        let batches = Workers::new(Arc::clone(&group), Arc::clone(&registry.threads))
            .scope(|| plan.execute(0, context));
        Ok(Self {
            batches: batches.map_err(from_datafusion)?,
            renewal: registry.spawn(Arc::clone(&query).renew(Arc::clone(&registry))),
            cx,
            registry,
            query,
            group,
        })
    }

    async fn next(mut self) -> Result<Option<(RecordBatch, Self)>, SqlError> {
        let batch = self.batches.try_next().map_err(from_datafusion);
        let ((), batch) = futures::try_join!(self.query.all_opened(), batch)?;
        let reads = std::mem::take(&mut *self.query.reads.lock());
        if !reads.is_empty() {
            self.cx.txn.note_reads(reads)?;
        }
        Ok(batch.map(|batch| (batch, self)))
    }
}

impl Drop for Gathering {
    fn drop(&mut self) {
        self.renewal.abort();
        self.group.stop();
        let (query, registry, statistics) = (
            Arc::clone(&self.query),
            Arc::clone(&self.registry),
            Arc::clone(&self.cx.node_resources.statistics),
        );
        let counts = Vec::from_iter(
            query
                .stages
                .values()
                .filter(|_| self.cx.txn.options().as_of.is_none())
                .filter_map(|stage| {
                    let storage = stage.spec.fragment.whole_table()?;
                    Some((
                        storage,
                        self.cx.txn.row_changes(storage),
                        Arc::clone(&stage.report),
                    ))
                }),
        );
        let finished = self.registry.spawn(async move {
            join_all(
                query
                    .nodes()
                    .into_iter()
                    .map(|node| query.finish_on(&registry, node)),
            )
            .await;
            for (storage, changes, report) in counts {
                let ended = report
                    .tasks
                    .iter()
                    .map(|task| task.stats.get().filter(|stats| stats.last.is_some()));
                if let Some(rows) = ended
                    .map(|stats| usize::try_from(stats?.rows_read).ok())
                    .sum()
                {
                    statistics.note_count(storage, rows, changes);
                }
            }
        });
        if let Some(all) = &self.cx.measurements {
            all.stages.pending.lock().push(finished);
        }
    }
}
