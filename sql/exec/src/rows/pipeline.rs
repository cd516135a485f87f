//! [`Pipeline`]: runs operators one row at a time, so that a volatile function is called only for the rows that
//! LIMIT, EXISTS or a cursor takes. [`super::demand`] selects the operators; their inputs run on either engine.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use pontoon_base::error::SqlError;
use pontoon_base::memory_limit;
use pontoon_bind::tree::Expr;
use pontoon_kv::ScanOptions;
use pontoon_plan::eval::Row;
use pontoon_plan::node::{JoinKey, Op, Plan, TableScan};
use pontoon_plan::result::{RowBatch, RowSource};

use super::Values;
use super::deep::Deep;
use super::demand::{
    any_streamed, calls_on_demand, defines_streamed_cte, is_reference, limit_of_skip_locked,
    streamed_inputs,
};
use super::env::{Env, Slots};
use super::executor::{Executor, Subqueries, columns_at};
use super::row_filter::{RowFilter, row_key};
use crate::query::{is_scan, is_worth_vectorizing};
use crate::reader::RowReader;
use crate::vector;

/// Rows that a scan reads at a time.
const SCAN_ROWS: usize = 128;

/// Where an operator gets its next rows.
enum Source<'a> {
    Unopened,
    Ended,
    Scan(&'a TableScan, Box<RowReader>),
    Batches(Box<dyn RowSource>),
    Values(std::slice::Iter<'a, Vec<Expr>>),
    /// The inputs that have rows left.
    Inputs(VecDeque<Pipeline<'a>>),
    Recursion(Box<Recursion<'a>>),
}

/// A recursive CTE between two iterations.
struct Recursion<'a> {
    cte: u32,
    /// The plan of the next iteration, and that of all later ones.
    next: &'a Plan,
    step: &'a Plan,
    /// `None` for UNION ALL.
    distinct: Option<RowFilter>,
}

/// The right side of a join, and the positions of its rows by key.
type HashedRows = (Vec<Values>, HashMap<Vec<u8>, Vec<u32>>);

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
        }
    }

    /// The first `wanted` rows.
    pub(super) async fn first_rows(mut self, wanted: Option<u64>) -> Result<Vec<Values>, SqlError> {
        let (mut rows, executor) = (Vec::new(), self.executor);
        let before = executor.reserved_bytes.load(Ordering::Relaxed);
        while wanted != Some(rows.len() as u64)
            && let Some(row) = self.next_row().await?
        {
            executor.reserve_rows(1, row.len())?;
            memory_limit::push_row(&mut rows, row)?;
        }
        executor.reserved_bytes.fetch_min(before, Ordering::Relaxed);
        Ok(rows)
    }

    /// `None` at the end.
    pub fn next_row(&mut self) -> Deep<'_, Result<Option<Values>, SqlError>> {
        Deep::new(async move {
            let executor = self.executor;
            while self.ready.is_empty() && !matches!(self.source, Source::Ended) {
                executor.pause().await?;
                let before = executor.reserved_bytes.load(Ordering::Relaxed);
                match self.advance().await? {
                    Some(rows) => self.ready = rows.into(),
                    None => self.source = Source::Ended,
                }
                executor.reserved_bytes.fetch_min(before, Ordering::Relaxed);
            }
            Ok(self.ready.pop_front())
        })
    }

    /// The output for the next part of the source, which may be empty; `None` at the end.
    async fn advance(&mut self) -> Result<Option<Vec<Values>>, SqlError> {
        let (executor, plan, outer) = (self.executor, self.plan, self.outer);
        let mut rows = Vec::new();
        match &mut self.source {
            Source::Unopened => rows = Box::pin(self.open()).await?,
            Source::Ended => return Ok(None),
            Source::Scan(scan, reader) => {
                let Some(block) = reader.next().await? else {
                    return Ok(None);
                };
                let layout = executor.cx.layout(&scan.table)?;
                for at in 0..block.len() {
                    let view = layout.view(block.value(at))?;
                    let values = scan.positions.iter().map(|p| layout.datum(&view, *p));
                    rows.push(values.collect::<Result<Values, _>>()?);
                }
                rows = executor
                    .filter(rows, plan, &scan.filter, outer, None)
                    .await?;
            }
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
                    return Ok(None);
                };
                let next = input.next_row().await?;
                match next {
                    Some(row) => rows = self.output_for(row).await?,
                    None => drop(inputs.pop_front()),
                }
            }
            Source::Recursion(recursion) => {
                let next = std::mem::replace(&mut recursion.next, recursion.step);
                let mut working = executor.run(next, outer, None).await?;
                if let Some(distinct) = &mut recursion.distinct {
                    working = distinct.filter_rows(working)?;
                }
                if working.is_empty() {
                    return Ok(None);
                }
                executor.set_cte(recursion.cte, working.clone());
                for row in working {
                    rows.extend(self.output_for(row).await?);
                }
            }
        }
        Ok(Some(rows))
    }

    /// Chooses the source. Returns the rows of a plan that runs at once.
    async fn open(&mut self) -> Result<Vec<Values>, SqlError> {
        let (executor, plan, outer) = (self.executor, self.plan, self.outer);
        let is_streamed = streamed_inputs(plan).next().is_some()
            && (is_scan(plan)
                || calls_on_demand(plan)
                || any_streamed(plan, &|own| self.definition_of(own).is_some()));
        self.source = match (&plan.op, self.definition_of(plan)) {
            (Op::Scan(scan), _) => {
                let options = ScanOptions {
                    reverse: scan.reverse,
                    limit: None,
                    batch_rows: SCAN_ROWS,
                };
                let (txn, keys) = (executor.cx.txn.clone(), executor.keys_of(scan, outer)?);
                let reader =
                    RowReader::new(txn, scan.table.storage, keys, scan.through_index(), options);
                Source::Scan(scan, Box::new(reader))
            }
            (Op::Values(list), _) => Source::Values(list.iter()),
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
                })),
            },
            _ if is_streamed => {
                let inputs = self.prepare_inputs().await?;
                self.source_of(inputs)
            }
            _ if outer.is_none() && is_worth_vectorizing(plan, &executor.cx.node_resources) => {
                let (nested, copy) = (executor.nested_with_ctes(), Arc::new(plan.clone()));
                Source::Batches(vector::stream(&nested, &copy, &plan.columns).await?)
            }
            _ => {
                self.source = Source::Ended;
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
        let pipelines = inputs.into_iter().map(|input| Self {
            streamed_ctes: self.streamed_ctes.clone(),
            ..Self::new(self.executor, input, self.outer)
        });
        Source::Inputs(pipelines.collect())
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
            Op::Append { branches, pruning } => {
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

    /// The output for one row of an input.
    async fn output_for(&mut self, row: Values) -> Result<Vec<Values>, SqlError> {
        let (executor, plan, outer) = (self.executor, self.plan, self.outer);
        let key = match &plan.op {
            Op::Project { exprs, .. } => {
                return Ok(vec![
                    executor.eval_all(exprs, &self.slots, &row, outer).await?,
                ]);
            }
            Op::ProjectSet { input, sets } => {
                return Box::pin(executor.project_set(vec![row], input, sets, outer)).await;
            }
            Op::Filter { input, conditions } => {
                return executor
                    .filter(vec![row], input, conditions, outer, None)
                    .await;
            }
            Op::Join { lateral: true, .. } => {
                return Box::pin(executor.lateral_join(plan, vec![row], outer)).await;
            }
            Op::Join { right, keys, .. } => return Box::pin(self.joined(row, right, keys)).await,
            Op::CteRef { positions, .. } => return Ok(vec![columns_at(&row, positions)]),
            Op::Limit { .. } | Op::Lock { .. } => {
                return Box::pin(self.locked_and_counted(vec![row])).await;
            }
            Op::Distinct { on, .. } if !on.is_empty() => {
                let (env, subqueries) = (Env::new(&self.slots, &row, outer), Subqueries::of(on));
                let results = subqueries.run(executor, &env).await?;
                executor.key_of(on, &env.with(&results))?
            }
            Op::Distinct { .. } | Op::SetOp { all: false, .. } => row_key(&row, &plan.columns)?,
            _ => return Ok(vec![row]),
        };
        Ok(Vec::from_iter(self.keys.insert(key).then_some(row)))
    }

    /// The output of a join for one left row.
    async fn joined(
        &mut self,
        row: Values,
        right: &Plan,
        keys: &[JoinKey],
    ) -> Result<Vec<Values>, SqlError> {
        let (executor, outer) = (self.executor, self.outer);
        let side = match self.right_side.take() {
            Some(side) => side,
            None => {
                let rows = executor.run(right, outer, None).await?;
                let by_key = executor.hash_rows(keys, &rows, &Slots::new(&right.columns), outer)?;
                (rows, by_key)
            }
        };
        let (rows, by_key) = &*self.right_side.insert(side);
        let key = executor.join_key(keys, true, &Env::new(&self.slots, &row, outer))?;
        let positions = key.and_then(|key| by_key.get(&key)).into_iter().flatten();
        let candidates = Vec::from_iter(positions.filter_map(|at| rows.get(*at as usize).cloned()));
        executor
            .join_rows(self.plan, vec![row], candidates, outer)
            .await
    }

    /// Applies the operator's locks, OFFSET and LIMIT to a single row.
    async fn locked_and_counted(&mut self, mut rows: Vec<Values>) -> Result<Vec<Values>, SqlError> {
        let (executor, plan) = (self.executor, self.plan);
        if let Op::Lock { locks, .. } = &plan.op {
            rows = executor.lock_rows(rows, locks, &self.slots).await?;
        }
        if rows.is_empty() || self.offset > 0 {
            self.offset -= rows.len() as u64;
            return Ok(Vec::new());
        }
        self.limit = self.limit.map(|limit| limit.saturating_sub(1));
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
