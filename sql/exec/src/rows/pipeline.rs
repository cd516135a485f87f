//! [`Pipeline`]: computes rows as they are asked for, so that LIMIT, EXISTS, SKIP LOCKED or a cursor reads little more
//! than it takes. A volatile function is called for exactly the rows that are taken. [`super::demand`] selects the
//! operators; their inputs run on either engine.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use pontoon_base::error::SqlError;
use pontoon_base::memory_limit;
use pontoon_bind::tree::{Expr, SortKey};
use pontoon_plan::demand::{
    any_streamed, calls_on_demand, defines_streamed_cte, has_inner_calls, is_always_streamed,
    is_reference, limit_of_skip_locked, reads_on_demand, skips_locked, streamed_inputs,
    works_by_row,
};
use pontoon_plan::eval::Row;
use pontoon_plan::node::{Op, Plan, TableScan};
use pontoon_plan::result::{RowBatch, RowSource};

use super::Values;
use super::aggregate::Grouper;
use super::deep::Deep;
use super::env::{Env, Slots};
use super::executor::{Executor, Subqueries, columns_at};
use super::join::HashedRows;
use super::merge::{KeyedRow, MergedInputs, SortedRuns};
use super::row_filter::{RowFilter, row_key};
use super::scan::ScanCursor;
use crate::on_demand::OnDemandRows;
use crate::query::is_scan;
use crate::vector;

/// The most rows that an operator passes on at a time.
const STEP_ROWS_MAX: usize = 1_024;
/// A join takes no further left row once it has this many rows ready.
const JOINED_ROWS_MAX: usize = 8_192;

/// Where an operator gets its next rows.
enum Source<'a> {
    Unopened,
    Ended,
    Scan(&'a TableScan, ScanCursor),
    Merge(MergedInputs<'a>),
    Runs(Box<SortedRuns<'a>>),
    Batches(Box<dyn RowSource>),
    Values(std::slice::Iter<'a, Vec<Expr>>),
    /// The inputs that have rows left.
    Inputs(VecDeque<Pipeline<'a>>),
    Recursion(Box<Recursion<'a>>),
    /// The rows of a window or a nested loop.
    OnDemand(OnDemandRows<'a>),
    /// The CTE of another step, and how many of its rows were read.
    Step(u32, usize),
}

/// A running recursive CTE.
struct Recursion<'a> {
    cte: u32,
    /// The plan of the next iteration, and that of all later ones.
    next: &'a Plan,
    step: &'a Plan,
    /// `None` for UNION ALL.
    distinct: Option<RowFilter>,
    /// An iteration with volatile calls, which makes one row at a time.
    running: Option<Pipeline<'a>>,
    /// The rows of the present iteration.
    working: Vec<Values>,
}

impl<'a> Recursion<'a> {
    /// The next rows, which may be none; `None` at the end.
    async fn advance(
        &mut self,
        executor: &'a Executor,
        outer: Option<&'a Env<'a>>,
    ) -> Result<Option<Vec<Values>>, SqlError> {
        let mut rows = if let Some(running) = &mut self.running {
            let row = running.next_row().await?;
            self.running.take_if(|_| row.is_none());
            Vec::from_iter(row)
        } else {
            let next = std::mem::replace(&mut self.next, self.step);
            if calls_on_demand(next) {
                self.running = Some(Pipeline::new(executor, next, outer));
                return Ok(Some(Vec::new()));
            }
            executor.run(next, outer, None).await?
        };
        if let Some(distinct) = &mut self.distinct {
            rows = distinct.filter_rows(rows)?;
        }
        self.working.extend_from_slice(&rows);
        if self.running.is_none() {
            if self.working.is_empty() {
                return Ok(None);
            }
            executor.set_cte(self.cte, std::mem::take(&mut self.working));
        }
        Ok(Some(rows))
    }
}

/// An operator that computes rows as they are asked for.
pub struct Pipeline<'a> {
    executor: &'a Executor,
    plan: &'a Plan,
    outer: Option<&'a Env<'a>>,
    /// The enclosing WITH operators whose rows the reader computes, by CTE.
    streamed_ctes: Vec<(u32, &'a Plan)>,
    source: Source<'a>,
    /// The positions in a row of the source.
    slots: Slots,
    ready: VecDeque<Values>,
    /// What remains of LIMIT and OFFSET.
    limit: Option<u64>,
    offset: u64,
    /// The keys of the rows that DISTINCT has returned, or that of the last row of WITH TIES.
    keys: HashSet<Vec<u8>>,
    right_side: Option<HashedRows>,
    /// The left rows that a join has yet to match.
    unjoined: std::vec::IntoIter<Values>,
    /// The rows that it has taken from its inputs, and returned.
    taken: usize,
    returned: usize,
    /// It takes one row at a time.
    is_exact: bool,
    /// Another engine runs, and measures, the operator.
    is_delegated: bool,
}

impl<'a> Pipeline<'a> {
    /// Reads nothing before the first row is asked for.
    pub fn new(executor: &'a Executor, plan: &'a Plan, outer: Option<&'a Env<'a>>) -> Self {
        Self {
            executor,
            plan,
            outer,
            streamed_ctes: Vec::new(),
            source: Source::Unopened,
            slots: Slots::new(&streamed_inputs(plan).next().unwrap_or(plan).columns),
            ready: VecDeque::new(),
            limit: None,
            offset: 0,
            keys: HashSet::new(),
            right_side: None,
            unjoined: Vec::new().into_iter(),
            taken: 0,
            returned: 0,
            is_exact: false,
            is_delegated: false,
        }
    }

    /// The first `wanted` rows.
    pub(super) async fn first_rows(mut self, wanted: Option<u64>) -> Result<Vec<Values>, SqlError> {
        let (mut rows, executor) = (Vec::new(), self.executor);
        let before = executor.reserved_bytes.load(Ordering::Relaxed);
        let wanted = wanted
            .and_then(|rows| usize::try_from(rows).ok())
            .unwrap_or(usize::MAX);
        while rows.len() < wanted
            && let Some(more) = self.next_rows(wanted - rows.len()).await?
        {
            executor.reserve_rows(more.len(), self.plan.columns.len())?;
            more.into_iter()
                .try_for_each(|row| memory_limit::push_row(&mut rows, row))?;
        }
        executor.reserved_bytes.fetch_min(before, Ordering::Relaxed);
        Ok(rows)
    }

    /// The next rows with their sort keys: about `wanted`, and more as it goes on. Empty at the end.
    pub(super) async fn next_keyed(
        &mut self,
        wanted: usize,
        keys: &[SortKey],
    ) -> Result<Vec<KeyedRow>, SqlError> {
        let rows = self
            .next_rows(wanted.max(self.returned / 2))
            .await?
            .unwrap_or_default();
        self.executor
            .keyed(rows, &self.plan.columns, keys, self.outer)
            .await
    }

    pub(super) async fn next_row(&mut self) -> Result<Option<Values>, SqlError> {
        Ok(self.next_rows(1).await?.and_then(|mut rows| rows.pop()))
    }

    /// At least one row and at most `wanted`; `None` at the end.
    pub fn next_rows(&mut self, wanted: usize) -> Deep<'_, Result<Option<Vec<Values>>, SqlError>> {
        Deep::new(async move {
            let (executor, wanted) = (self.executor, wanted.clamp(1, STEP_ROWS_MAX));
            let (started, is_first) = (
                executor.cx.start_measuring(),
                matches!(self.source, Source::Unopened),
            );
            while self.ready.is_empty() && !matches!(self.source, Source::Ended) {
                executor.pause().await?;
                let before = executor.reserved_bytes.load(Ordering::Relaxed);
                match self.advance(wanted).await? {
                    Some(rows) => self.ready = rows.into(),
                    None => self.source = Source::Ended,
                }
                executor.reserved_bytes.fetch_min(before, Ordering::Relaxed);
            }
            let rows = Vec::from_iter(self.ready.drain(..wanted.min(self.ready.len())));
            self.returned += rows.len();
            executor.cx.measure_rows(
                self.plan.id,
                started.filter(|_| !self.is_delegated),
                rows.len(),
                is_first,
            );
            Ok((!rows.is_empty()).then_some(rows))
        })
    }

    /// How many rows to take from an input for `wanted` rows of output.
    fn step(&self, wanted: usize) -> usize {
        let count = |rows: u64| usize::try_from(rows).unwrap_or(usize::MAX);
        match self.plan.op {
            _ if self.is_exact => 1,
            Op::Limit {
                with_ties: Some(_), ..
            } => 1,
            // The more rows it has dropped, the more it asks for.
            Op::Filter { .. } | Op::Join { .. } | Op::Distinct { .. } => {
                wanted.max(self.taken.saturating_sub(self.returned) / 2)
            }
            _ => wanted
                .min(self.limit.map_or(usize::MAX, count))
                .saturating_add(count(self.offset)),
        }
    }

    /// The output for the next part of the source, which may be empty; `None` at the end.
    async fn advance(&mut self, wanted: usize) -> Result<Option<Vec<Values>>, SqlError> {
        let (executor, plan, outer) = (self.executor, self.plan, self.outer);
        if self.unjoined.len() > 0 {
            return Box::pin(self.joined()).await.map(Some);
        }
        let (mut rows, step) = (Vec::new(), self.step(wanted));
        match &mut self.source {
            Source::Unopened => rows = Box::pin(self.open()).await?,
            Source::Ended => return Ok(None),
            Source::Scan(scan, cursor) => {
                if !cursor
                    .read(executor, (plan, scan), outer, wanted, &mut rows)
                    .await?
                {
                    self.source = Source::Ended;
                }
            }
            Source::Merge(inputs) => return Box::pin(inputs.next(wanted)).await,
            Source::Runs(runs) => match Box::pin(runs.next(wanted)).await? {
                Some(runs) => rows = self.output_for(runs).await?,
                None => return Ok(None),
            },
            Source::Batches(batches) => match batches.next().await? {
                Some(RowBatch::Rows(batch)) => rows = batch,
                Some(RowBatch::Columns {
                    columns,
                    rows: count,
                }) => vector::rows_of(&columns, count, &plan.columns, &mut rows)?,
                None => return Ok(None),
            },
            Source::Values(list) => match list.next() {
                Some(exprs) => rows.push(
                    executor
                        .eval_all(exprs, &Slots::default(), &[], outer)
                        .await?,
                ),
                None => return Ok(None),
            },
            Source::Inputs(inputs) => {
                let Some(input) = inputs.front_mut() else {
                    if skips_locked(plan) {
                        executor
                            .cx
                            .txn
                            .settle_provisional_reads((self.taken > 0).then_some(&[]))?;
                    }
                    return Ok(None);
                };
                let next = input.next_rows(step).await?;
                match next {
                    Some(more) => rows = self.output_for(more).await?,
                    None => drop(inputs.pop_front()),
                }
            }
            Source::OnDemand(source) => {
                return Ok(source.take(1).await?.pop().map(|row| vec![row]));
            }
            Source::Step(cte, read) => {
                *read += 1;
                match Box::pin(executor.cx.row_of_step(*cte, *read - 1)).await? {
                    Some(row) => rows = self.output_for(vec![row]).await?,
                    None => return Ok(None),
                }
            }
            Source::Recursion(recursion) => {
                match Box::pin(recursion.advance(executor, outer)).await? {
                    Some(more) => rows = self.output_for(more).await?,
                    None => return Ok(None),
                }
            }
        }
        Ok(Some(rows))
    }

    /// Chooses the source. Returns the rows of a plan that runs at once.
    async fn open(&mut self) -> Result<Vec<Values>, SqlError> {
        let (executor, plan, outer) = (self.executor, self.plan, self.outer);
        if let Op::Lock { .. } = plan.op {
            // SKIP LOCKED does not validate the rows that it passes.
            executor.cx.txn.require_fresh_start()?;
        }
        executor.register_subplans(plan);
        self.is_exact = plan.is_interleaved
            || calls_on_demand(plan)
            || (!self.streamed_ctes.is_empty()
                && any_streamed(plan, &|own| self.definition_of(own).is_some()));
        let is_batched = outer.is_none()
            && (executor.cx.node_resources.has_peers() || !is_scan(plan))
            && plan.starts_datafusion();
        let is_streamed = streamed_inputs(plan).next().is_some()
            && (self.is_exact
                || is_always_streamed(plan)
                || if is_batched {
                    works_by_row(plan)
                } else {
                    reads_on_demand(plan)
                });
        self.source = match (&plan.op, self.definition_of(plan)) {
            (Op::Scan(scan), _) if !is_batched => {
                Source::Scan(scan, executor.open_scan((plan, scan), outer).await?)
            }
            (Op::Values(list), _) => Source::Values(list.iter()),
            (
                Op::CteRef {
                    cte,
                    is_on_demand: true,
                    ..
                },
                _,
            ) => Source::Step(*cte, 0),
            (
                _,
                Some(Op::With {
                    cte,
                    query,
                    recursive,
                    ..
                }),
            ) => match recursive {
                None => self.source_of(vec![&**query]),
                Some((step, all)) => Source::Recursion(Box::new(Recursion {
                    cte: *cte,
                    next: query,
                    step,
                    distinct: (!all).then(|| RowFilter::distinct(&query.columns)),
                    running: None,
                    working: Vec::new(),
                })),
            },
            _ if is_streamed => {
                let inputs = self.prepare_inputs().await?;
                self.source_of(inputs)
            }
            _ if is_batched => {
                self.is_delegated = true;
                let (nested, copy) = (executor.nested(), Arc::new(plan.clone()));
                Source::Batches(vector::stream(&nested, &copy, &plan.columns).await?)
            }
            _ => {
                (self.source, self.is_delegated) = (Source::Ended, true);
                return executor.run_whole(plan, outer, None).await;
            }
        };
        Ok(Vec::new())
    }

    /// For a reference to a streamed CTE, its WITH.
    fn definition_of(&self, reference: &Plan) -> Option<&'a Op> {
        let (_, with) = *self
            .streamed_ctes
            .iter()
            .find(|(cte, _)| is_reference(reference, *cte))?;
        Some(&with.op)
    }

    fn source_of(&self, inputs: Vec<&'a Plan>) -> Source<'a> {
        let mut pipelines = inputs.into_iter().map(|input| Self {
            streamed_ctes: self.streamed_ctes.clone(),
            ..Self::new(self.executor, input, self.outer)
        });
        let (executor, plan, outer) = (self.executor, self.plan, self.outer);
        match &plan.op {
            Op::Window { .. } if let Some(input) = pipelines.next() => {
                Source::OnDemand(OnDemandRows::new(|outlet| {
                    executor.send_window_rows((plan, input), outer, outlet)
                }))
            }
            Op::Join { .. }
                if has_inner_calls(plan)
                    && let Some(left) = pipelines.next() =>
            {
                Source::OnDemand(OnDemandRows::new(|outlet| {
                    executor.send_joined((plan, left), outer, outlet)
                }))
            }
            Op::Append { merge, .. } if !merge.is_empty() => {
                Source::Merge(MergedInputs::new(pipelines, merge))
            }
            Op::Sort { input, .. } | Op::Aggregate { input, .. }
                if let Op::Presorted { keys, .. } = &input.op =>
            {
                pipelines.next().map_or(Source::Ended, |input| {
                    Source::Runs(Box::new(SortedRuns::new(input, keys)))
                })
            }
            _ => Source::Inputs(pipelines.collect()),
        }
    }

    /// Computes what the operator needs before its first row, and returns the inputs to read.
    async fn prepare_inputs(&mut self) -> Result<Vec<&'a Plan>, SqlError> {
        let (executor, outer) = (self.executor, self.outer);
        let plan = limit_of_skip_locked(self.plan).unwrap_or(self.plan);
        match &plan.op {
            Op::Limit { limit, offset, .. } => {
                (self.limit, self.offset) = executor
                    .limit_and_offset(limit.as_ref(), offset.as_ref(), outer)
                    .await?;
            }
            Op::Append {
                branches, pruning, ..
            } => {
                let outer = outer.map(|env| env as &(dyn Row + Sync));
                return Ok(executor
                    .cx
                    .selected_branches(branches, pruning.as_deref(), outer));
            }
            Op::With { cte, .. } if defines_streamed_cte(plan) => {
                self.streamed_ctes.push((*cte, plan))
            }
            Op::With {
                cte,
                query,
                recursive,
                body,
                ..
            } => {
                executor
                    .compute_cte(*cte, (&**query, recursive.as_ref()), body, outer)
                    .await?
            }
            _ => {}
        }
        Ok(streamed_inputs(plan)
            .filter(|_| self.limit != Some(0))
            .collect())
    }

    /// The output for some rows of an input.
    async fn output_for(&mut self, rows: Vec<Values>) -> Result<Vec<Values>, SqlError> {
        let (executor, plan, outer) = (self.executor, self.plan, self.outer);
        self.taken += rows.len();
        match &plan.op {
            Op::Project { exprs, .. } => {
                executor
                    .project(plan, exprs, (&self.slots, rows), outer)
                    .await
            }
            Op::ProjectSet { input, sets } => {
                Box::pin(executor.project_set(rows, input, sets, outer)).await
            }
            Op::Filter { input, conditions } => {
                executor.filter(rows, input, conditions, outer, None).await
            }
            Op::Join { .. } => {
                self.unjoined = rows.into_iter();
                Box::pin(self.joined()).await
            }
            Op::CteRef { positions, .. } => {
                Ok(rows.iter().map(|row| columns_at(row, positions)).collect())
            }
            Op::Limit { .. } | Op::Lock { .. } => Box::pin(self.locked_and_counted(rows)).await,
            Op::Distinct { on, .. } => Box::pin(self.first_of_each(rows, on)).await,
            Op::SetOp { all: false, .. } => Box::pin(self.first_of_each(rows, &[])).await,
            Op::Sort { keys, .. } => {
                Box::pin(executor.sort(rows, &plan.columns, keys, outer)).await
            }
            Op::Aggregate { .. } => {
                let mut grouper = Grouper::new(plan)?;
                Box::pin(grouper.feed(plan, executor, &rows, outer)).await?;
                grouper.finish(plan, &executor.cx.eval)
            }
            _ => Ok(rows),
        }
    }

    /// The rows whose values of `on`, or of all columns if that is empty, are new.
    async fn first_of_each(
        &mut self,
        rows: Vec<Values>,
        on: &[Expr],
    ) -> Result<Vec<Values>, SqlError> {
        let (subqueries, mut out) = (Subqueries::of(on), Vec::new());
        for row in rows {
            let env = Env::new(&self.slots, &row, self.outer);
            let results = subqueries.run(self.executor, &env).await?;
            let key = match on {
                [] => row_key(&row, &self.plan.columns)?,
                _ => self.executor.key_of(on, &env.with(&results))?,
            };
            out.extend(self.keys.insert(key).then_some(row));
        }
        Ok(out)
    }

    /// The output of a join for some of its `unjoined` rows.
    async fn joined(&mut self) -> Result<Vec<Values>, SqlError> {
        let (executor, outer) = (self.executor, self.outer);
        let rows = (&mut self.unjoined, JOINED_ROWS_MAX);
        let Op::Join {
            lateral: false,
            right,
            keys,
            ..
        } = &self.plan.op
        else {
            return executor.lateral_join(self.plan, rows, outer).await;
        };
        let side = match self.right_side.take() {
            Some(side) => side,
            None => executor.hash_rows(
                keys,
                executor.run(right, outer, None).await?,
                &right.columns,
                outer,
            )?,
        };
        executor
            .join_rows(self.plan, rows, self.right_side.insert(side), outer)
            .await
    }

    /// Applies the operator's locks, OFFSET and LIMIT to at most the rows of [`Self::step`].
    async fn locked_and_counted(&mut self, mut rows: Vec<Values>) -> Result<Vec<Values>, SqlError> {
        let (executor, plan) = (self.executor, self.plan);
        if let Op::Lock { locks, .. } = &plan.op {
            rows = executor.lock_rows(rows, locks, &self.slots).await?;
        }
        self.offset -= rows
            .drain(
                ..rows
                    .len()
                    .min(usize::try_from(self.offset).unwrap_or(usize::MAX)),
            )
            .len() as u64;
        self.limit = self
            .limit
            .map(|limit| limit.saturating_sub(rows.len() as u64));
        if self.limit != Some(0) {
            return Ok(rows);
        }
        if let Op::Limit {
            with_ties: Some(order),
            ..
        } = &plan.op
        {
            let keyed = executor
                .keyed(rows.clone(), &plan.columns, order, self.outer)
                .await?;
            self.keys.extend(keyed.into_iter().map(|(key, _)| key));
            if self.keys.len() == 1 {
                return Ok(rows);
            }
            rows.clear();
        }
        self.source = Source::Ended;
        Ok(rows)
    }
}
