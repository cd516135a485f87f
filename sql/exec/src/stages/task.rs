//! [`Task`]: one node's part of a stage. It has an *output* for each reader, which it fills one page ahead.
//!
//! Invariant: a stopped task returns no page. The library's exchanges end their streams without an error when their
//! input is dropped, so a last page would hide missing rows.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::{Duration, Instant};

use arrow::datatypes::SchemaRef;
use datafusion::common::Result as DfResult;
use datafusion::execution::SendableRecordBatchStream;
use datafusion::prelude::SessionConfig;
use datafusion_distributed::{
    ExecuteTaskRequest, MaybeEncoded, ProducerHead, SetPlanRequest, TaskKey,
};
use futures::future::{BoxFuture, join_all};
use futures::{FutureExt, StreamExt, TryFutureExt, stream};
use parking_lot::Mutex;
use pontoon_base::error::SqlError;
use pontoon_base::interrupt::CancelHandle;
use tokio::sync::{mpsc, watch};
use uuid::Uuid;

use super::channel::url_of;
use super::cut::STORED_INPUT;
use super::fragment::Output;
use super::input::StageInput;
use super::message::{Demand, Exchange, Page, TaskSpec, TaskStats};
use super::pages::Pages;
use super::registry::TaskRegistry;
use crate::context::ExecContext;
use crate::error::{from_datafusion, into_datafusion};
use crate::rows::Executor;
use crate::vector::operators::custom::{lazily, renamed};
use crate::vector::operators::key_set::WantedKeys;
use crate::vector::operators::{Batches, Operator};
use crate::vector::store::BatchStore;
use crate::vector::tasks::Workers;
use crate::vector::translate::Translator;

/// How long after one reader's keys a task waits for those of the others. Without them it sends all rows.
const KEYS_WAIT_MAX: Duration = Duration::from_secs(1);

type PageResult = Result<Page, SqlError>;

#[derive(Clone)]
enum Reader {
    Expected,
    Reading(Demand),
    Released,
}

pub(super) struct Task {
    spec: TaskSpec,
    registry: Arc<TaskRegistry>,
    executor: Arc<Executor>,
    pub(super) workers: Workers,
    stopped: CancelHandle,
    /// One of each for an output.
    readers: watch::Sender<Vec<Reader>>,
    pages: Vec<tokio::sync::Mutex<mpsc::Receiver<PageResult>>>,
    /// By the number of the stage. Dropping one releases it.
    inputs: Mutex<HashMap<usize, Arc<StageInput>>>,
    /// The keys that any reader needs.
    wanted: OnceLock<Vec<WantedKeys>>,
    registered: Instant,
    rows_read: Arc<AtomicUsize>,
    /// With the number of outputs that have their last page.
    sent: Mutex<(TaskStats, usize)>,
}

impl Task {
    /// Returns it with the work for its [`Self::workers`]. `stopped` interrupts the functions that `cx` evaluates.
    pub(super) fn new(
        registry: &Arc<TaskRegistry>,
        mut spec: TaskSpec,
        (cx, stopped): (ExecContext, CancelHandle),
    ) -> (Arc<Self>, BoxFuture<'static, ()>) {
        let stage = &spec.stage;
        let executor = Executor::new(ExecContext {
            distribute: false,
            workers: stage.workers,
            forces_datafusion: stage.forces_datafusion,
            measurements: stage.is_measured.then(Arc::default),
            ..cx
        });
        let outputs = if stage.exchange == Exchange::Gather {
            spec.runs.len()
        } else {
            stage.outputs
        };
        let (senders, pages): (Vec<_>, Vec<_>) = (0..outputs).map(|_| mpsc::channel(1)).unzip();
        let stored = spec
            .stored
            .take()
            .map(|rows| (STORED_INPUT, Arc::new(StageInput::stored(rows))));
        let task = Arc::new(Self {
            workers: Workers::new(Arc::clone(executor.tasks()), Arc::clone(&registry.threads)),
            registry: Arc::clone(registry),
            readers: watch::Sender::new(vec![Reader::Expected; outputs]),
            pages: pages.into_iter().map(tokio::sync::Mutex::new).collect(),
            inputs: Mutex::new(stored.into_iter().collect()),
            wanted: OnceLock::new(),
            registered: Instant::now(),
            rows_read: Arc::default(),
            sent: Mutex::default(),
            spec,
            executor,
            stopped,
        });
        (Arc::clone(&task), task.work(senders).boxed())
    }

    /// Takes the library's operators for its inputs, which run with `config`.
    pub(super) fn connect(&self, operators: &[Operator], config: &SessionConfig) -> DfResult<()> {
        for (operator, aggregate) in operators.iter().zip(&self.spec.stage.inputs) {
            let (stage, input) = StageInput::exchanged(
                &self.registry,
                (operator, config),
                self.spec.number,
                aggregate.as_ref(),
            )?;
            self.inputs.lock().insert(stage, Arc::new(input));
        }
        Ok(())
    }

    pub(super) fn stop(&self) {
        self.stopped.cancel();
        self.executor.tasks().stop();
        self.inputs.lock().clear();
    }

    pub(super) fn release(&self, output: usize) {
        self.readers.send_modify(|all| {
            all.get_mut(output)
                .into_iter()
                .for_each(|own| *own = Reader::Released)
        });
        // One that has not started still has to release its own inputs.
        if self.wanted.get().is_some()
            && self
                .readers
                .borrow()
                .iter()
                .all(|own| matches!(own, Reader::Released))
        {
            self.stop();
        }
    }

    /// Dropping the future loses no page.
    pub(super) async fn next_page(&self, output: usize, demand: Option<Demand>) -> PageResult {
        if let Some(demand) = demand {
            self.readers.send_modify(|all| {
                if let Some(own @ Reader::Expected) = all.get_mut(output) {
                    *own = Reader::Reading(demand);
                }
            });
        }
        let page = async { self.pages.get(output)?.lock().await.recv().await };
        let page = tokio::select! {
            page = page => page,
            () = self.stopped.raised() => None,
        };
        page.filter(|_| !self.stopped.is_raised())
            .unwrap_or_else(|| Err(self.registry.ended()))
    }

    pub(super) fn stats(&self) -> TaskStats {
        TaskStats {
            rows_read: self.rows_read.load(Ordering::Relaxed) as u64,
            operators: self
                .executor
                .cx
                .measurements
                .iter()
                .flat_map(|all| all.operators.lock().clone())
                .collect(),
            ..self.sent.lock().0.clone()
        }
    }

    /// The rows of one run of the fragment, which is planned at the first poll.
    pub(super) fn run(self: Arc<Self>, run: usize, schema: SchemaRef) -> Batches {
        let planned = async move {
            let spans = self
                .spec
                .runs
                .get(run)
                .ok_or_else(|| SqlError::internal("a task lacks its spans"))?;
            let plan = self.spec.stage.fragment.plan(spans, &self.rows_read);
            let mut translator = Translator::new(&self.executor, &plan, false);
            translator.stage_inputs = std::mem::take(&mut self.inputs.lock());
            let operator = translator
                .stage(
                    &self.spec.stage.output,
                    self.wanted.get().map_or(&[], Vec::as_slice),
                )
                .await?;
            operator
                .execute(0, self.executor.cx.node_resources.task_context())
                .map_err(from_datafusion)
        };
        renamed(lazily(planned.map_err(into_datafusion)), schema)
    }

    async fn work(self: Arc<Self>, senders: Vec<mpsc::Sender<PageResult>>) {
        match self.start().await {
            Ok(outputs) => {
                let outputs = outputs.into_iter().zip(senders).enumerate();
                join_all(outputs.map(|(output, (batches, to))| self.serve(output, batches, to)))
                    .await;
            }
            Err(error) => {
                let error = from_datafusion(error);
                join_all(senders.iter().map(|to| to.send(Err(error.clone())))).await;
            }
        }
        self.inputs.lock().clear();
    }

    /// Hands the plan to the library's worker, and waits for the readers. Returns the rows of each output.
    async fn start(&self) -> DfResult<Vec<Batches>> {
        let (stage, worker, stopped) = (
            &self.spec.stage,
            &self.registry.worker,
            self.stopped.clone(),
        );
        let task_key = TaskKey {
            query_id: Uuid::from_u128(stage.id.query),
            stage_id: stage.id.number,
            task_number: self.spec.number,
        };
        let request = SetPlanRequest {
            task_key,
            task_count: stage.tasks,
            plan: self.spec.local_plan.clone().map_or_else(
                || MaybeEncoded::Encoded(self.spec.plan.to_vec()),
                MaybeEncoded::Decoded,
            ),
            work_unit_feed_declarations: Vec::new(),
            target_worker_url: url_of(self.registry.channels.peers.me)?,
            query_start_time_ns: 0,
        };
        // The worker keeps the plan until this stream ends.
        let messages = stream::pending().take_until(async move { stopped.raised().await });
        drop(
            worker
                .coordinator_channel(http::HeaderMap::new(), request, messages.boxed())
                .await?,
        );
        let Some(demand) = self.demand().await else {
            return Ok(Vec::new());
        };
        self.wanted.get_or_init(|| demand.keys);
        let is_broadcast = stage.exchange == Exchange::Broadcast;
        let is_shuffle = demand.partitioning.is_some();
        let request = ExecuteTaskRequest {
            task_key,
            target_partition_start: 0,
            target_partition_end: if is_broadcast { 1 } else { self.pages.len() },
            producer_head: demand.partitioning.map_or(ProducerHead::None, |encoded| {
                ProducerHead::RepartitionExec {
                    partitioning: MaybeEncoded::Encoded(encoded),
                }
            }),
        };
        let (mut outputs, _) = worker.execute_task(request).await?;
        // The library's own buffer for a broadcast has no limit and does not spill.
        Ok(match outputs.pop_if(|_| is_broadcast) {
            Some(all) => {
                let store = BatchStore::of(&self.executor.cx.node_resources, all)
                    .await
                    .map_err(into_datafusion)?;
                self.pages
                    .iter()
                    .map(|_| Arc::clone(&store).stream())
                    .collect()
            }
            None if is_shuffle => join_all(outputs.into_iter().map(claimed)).await,
            None => outputs.into_iter().map(StreamExt::boxed).collect(),
        })
    }

    /// What the readers need together; `None` if all have released their outputs.
    async fn demand(&self) -> Option<Demand> {
        let mut readers = self.readers.subscribe();
        let are_known = |all: &[Reader]| !all.iter().any(|own| matches!(own, Reader::Expected));
        readers
            .wait_for(|all| are_known(all) || demands(all).next().is_some())
            .await
            .ok()?;
        let decided =
            readers.wait_for(|all| are_known(all) || demands(all).any(|own| own.keys.is_empty()));
        drop(tokio::time::timeout(KEYS_WAIT_MAX, decided).await);
        let all = readers.borrow().clone();
        let keys = demands(&all)
            .filter(|_| are_known(&all))
            .map(|own| own.keys.clone())
            .reduce(WantedKeys::either);
        Some(Demand {
            keys: keys.unwrap_or_default(),
            ..demands(&all).next()?.clone()
        })
    }

    /// Fills an output from its first request until its end or release.
    async fn serve(
        &self,
        output: usize,
        batches: Batches,
        to: mpsc::Sender<PageResult>,
    ) -> Option<()> {
        let mut readers = self.readers.subscribe();
        let is_local = match readers
            .wait_for(|all| !matches!(all.get(output), Some(Reader::Expected)))
            .await
            .ok()?
            .get(output)?
        {
            Reader::Reading(demand) => demand.is_local,
            _ => return None,
        };
        let stage = &self.spec.stage;
        let width = matches!(stage.output, Output::Rows(_)).then_some(stage.fragment.columns.len());
        let mut pages = Pages::new(batches, width);
        let fill = async {
            while let Some(page) = pages.next().await {
                to.send(page.and_then(|page| self.finish_page(page, is_local)))
                    .await
                    .ok()?;
            }
            Some(())
        };
        tokio::select! {
            ended = fill => ended,
            _ = readers.wait_for(|all| matches!(all.get(output), Some(Reader::Released))).map(drop) => None,
        }
    }

    fn finish_page(&self, mut page: Page, is_local: bool) -> PageResult {
        let (rows, bytes) = page.size();
        if !is_local {
            page.encode()?;
        }
        page.reads = self.executor.cx.txn.take_reads();
        let (stats, ended) = &mut *self.sent.lock();
        *ended += usize::from(page.is_last);
        (stats.pages, stats.rows, stats.bytes) =
            (stats.pages + 1, stats.rows + rows, stats.bytes + bytes);
        stats.first.get_or_insert_with(|| self.registered.elapsed());
        stats.last = (*ended == self.pages.len()).then(|| self.registered.elapsed());
        Ok(page)
    }
}

/// Polls an output once, which moves its buffer from the shuffle's operator to the stream. The library's cache drops
/// the operator only during some later query, so an output that no reader asks for would keep its rows until then.
async fn claimed(mut output: SendableRecordBatchStream) -> Batches {
    match futures::poll!(output.next()) {
        Poll::Ready(None) => stream::empty().boxed(),
        Poll::Ready(Some(first)) => stream::iter([first]).chain(output).boxed(),
        Poll::Pending => output.boxed(),
    }
}

fn demands(readers: &[Reader]) -> impl Iterator<Item = &Demand> {
    readers.iter().filter_map(|reader| match reader {
        Reader::Reading(demand) => Some(demand),
        Reader::Expected | Reader::Released => None,
    })
}
