//! The row engine's operator dispatch, row sources, filters and projections.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use futures::FutureExt;
use parking_lot::Mutex;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::{memory_limit, scheduling};
use pontoon_bind::tree::{Expr, SubqueryId};
use pontoon_catalog::table::key;
use pontoon_kv::{ScanOptions, Span};
use pontoon_plan::access::{Keys, resolve};
use pontoon_plan::eval::{NoRow, Row, eval};
use pontoon_plan::inverted;
use pontoon_plan::node::{Access, Op, Plan, TableScan};
use pontoon_types::registry::{Function, FunctionBody, SetBody};
use pontoon_types::{Datum, Oid, RecordValue};

use super::Values;
use super::computed::Cluster;
use super::deep::Deep;
use super::demand::{calls_on_demand, limits_volatile_calls};
use super::env::{Env, Slots};
use super::pipeline::Pipeline;
use super::subquery::SubPlan;
use crate::context::ExecContext;
use crate::reader::RowReader;
use crate::remote::ExchangeInput;

pub(super) use super::subquery::Subqueries;

/// Rows between two interrupt checks.
const CHECK_ROWS: usize = 16;

/// The rows of a CTE, with a generation that changes at each evaluation.
#[derive(Clone)]
struct CteRows {
    generation: u64,
    rows: Arc<Vec<Values>>,
}

/// One execution of a statement or plan fragment.
pub struct Executor {
    /// The execution context.
    pub cx: ExecContext,
    /// The rows that are broadcast or shuffled to a plan fragment; empty for a statement.
    pub exchange_inputs: Vec<ExchangeInput>,
    /// Planned subqueries by id.
    pub(super) subplans: Mutex<HashMap<SubqueryId, Arc<SubPlan>>>,
    /// Computed CTEs by id.
    ctes: Mutex<HashMap<u32, CteRows>>,
    next_generation: AtomicU64,
    pub(super) reserved_bytes: AtomicUsize,
    /// The cluster overview for virtual tables, fetched at most once.
    pub(super) cluster: Cluster,
    /// How many subqueries that run on DataFusion enclose this executor; 0 for the statement's own.
    pub(super) depth: usize,
}

impl Executor {
    /// An executor for one statement.
    pub fn new(cx: ExecContext) -> Arc<Self> {
        Self::for_fragment(cx, Vec::new())
    }

    /// An executor for a fragment with these exchange inputs.
    pub fn for_fragment(cx: ExecContext, exchange_inputs: Vec<ExchangeInput>) -> Arc<Self> {
        Self::at_depth(cx, exchange_inputs, 0)
    }

    /// An executor for a vectorized subquery of this one's plan.
    pub(super) fn nested(&self) -> Arc<Self> {
        Self::at_depth(self.cx.clone(), Vec::new(), self.depth + 1)
    }

    /// The same for a part of the plan, which may read the CTEs computed so far.
    pub(super) fn nested_with_ctes(&self) -> Arc<Self> {
        let (nested, generation) = (self.nested(), self.next_generation.load(Ordering::Relaxed));
        nested.ctes.lock().clone_from(&self.ctes.lock());
        nested.next_generation.store(generation, Ordering::Relaxed);
        nested
    }

    fn at_depth(
        mut cx: ExecContext,
        exchange_inputs: Vec<ExchangeInput>,
        depth: usize,
    ) -> Arc<Self> {
        if let Some(reader) = &cx.reader {
            cx.txn = reader.clone();
        }
        Arc::new(Self {
            cx,
            exchange_inputs,
            subplans: Mutex::default(),
            ctes: Mutex::default(),
            next_generation: AtomicU64::new(0),
            reserved_bytes: AtomicUsize::new(0),
            cluster: Cluster::default(),
            depth,
        })
    }

    /// Accounts for rows of `width` values that are held until the running operator ends, at a rough 24 bytes
    /// per row and 24 per value. Fails at the statement's memory limit.
    pub fn reserve_rows(&self, rows: usize, width: usize) -> Result<(), SqlError> {
        let bytes = rows.saturating_mul(24 + width * 24);
        let reserved_bytes = self.reserved_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        if reserved_bytes > self.cx.node_resources.memory_max() {
            return Err(
                SqlError::new(SqlState::OUT_OF_MEMORY, "out of memory").with_detail(format!(
                    "The statement's rows exceed {} bytes.",
                    self.cx.node_resources.memory_max()
                )),
            );
        }
        memory_limit::check_growth(reserved_bytes - bytes, reserved_bytes)
    }

    /// Evaluates an expression whose subqueries have been run.
    pub(super) fn eval(&self, expr: &Expr, env: &Env<'_>) -> Result<Datum, SqlError> {
        eval(expr, env, self.cx.eval.as_ref(), &self.cx.params)
    }

    /// Whether all conditions are true.
    pub(super) fn all_true(&self, conditions: &[Expr], env: &Env<'_>) -> Result<bool, SqlError> {
        for condition in conditions {
            if !matches!(self.eval(condition, env)?, Datum::Bool(true)) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Runs a plan within the enclosing rows `outer`. Only `wanted` rows are needed; it may return more.
    pub fn run<'a>(
        &'a self,
        plan: &'a Plan,
        outer: Option<&'a Env<'a>>,
        wanted: Option<u64>,
    ) -> Deep<'a, Result<Vec<Values>, SqlError>> {
        if limits_volatile_calls(plan) || (wanted.is_some() && calls_on_demand(plan)) {
            return Deep::new(Pipeline::new(self, plan, outer).first_rows(wanted));
        }
        self.run_whole(plan, outer, wanted)
    }

    /// [`Self::run`] for an operator that takes the rows of its inputs at once.
    pub(super) fn run_whole<'a>(
        &'a self,
        plan: &'a Plan,
        outer: Option<&'a Env<'a>>,
        wanted: Option<u64>,
    ) -> Deep<'a, Result<Vec<Values>, SqlError>> {
        Deep::new(async move {
            self.pause().await?;
            let before = self.reserved_bytes.load(Ordering::Relaxed);
            let rows = self.run_op(plan, outer, wanted).await?;
            // Release the operator's memory. Then reserve its result only to check it against the limit: a
            // caller that keeps the rows reserves them itself.
            self.reserved_bytes.fetch_min(before, Ordering::Relaxed);
            self.reserve_rows(rows.len(), plan.columns.len())?;
            self.reserved_bytes.fetch_min(before, Ordering::Relaxed);
            Ok(rows)
        })
    }

    /// Checks for an interrupt every few rows, because one row may take milliseconds.
    #[inline]
    pub(super) fn check_interrupt(&self, row: usize) -> Result<(), SqlError> {
        if row % CHECK_ROWS == CHECK_ROWS - 1 {
            self.cx.eval.check_cancelled()?;
        }
        Ok(())
    }

    /// Checks for an interrupt, and yields if this poll has run long.
    pub(super) async fn pause(&self) -> Result<(), SqlError> {
        self.cx.eval.check_cancelled()?;
        scheduling::yield_if_long().await;
        Ok(())
    }

    #[expect(clippy::too_many_lines, reason = "one arm for each operator")]
    async fn run_op<'a>(
        &'a self,
        plan: &'a Plan,
        outer: Option<&'a Env<'a>>,
        wanted: Option<u64>,
    ) -> Result<Vec<Values>, SqlError> {
        match &plan.op {
            Op::Unit => Ok(vec![Vec::new()]),
            Op::Empty => Ok(Vec::new()),
            Op::Scan(scan) => self.scan(scan, plan, outer, wanted).await,
            Op::Virtual {
                table,
                positions,
                key,
            } => {
                let listing = self.listing(key.as_deref(), outer);
                self.computed_table(table, positions, &listing).await
            }
            Op::Values(rows) => {
                let slots = Slots::default();
                let mut out = Vec::with_capacity(rows.len());
                for exprs in rows {
                    out.push(self.eval_all(exprs, &slots, &[], outer).await?);
                }
                Ok(out)
            }
            Op::Function {
                function,
                args,
                ordinality,
            } => {
                let args = self.eval_all(args, &Slots::default(), &[], outer).await?;
                let mut rows = self.call_set(function, &args).await?;
                if *ordinality {
                    let _reservation = memory_limit::reserve(rows.len() * size_of::<Datum>())?;
                    for (i, row) in rows.iter_mut().enumerate() {
                        row.reserve_exact(1);
                        row.push(Datum::Int8(i64::try_from(i).unwrap_or(i64::MAX - 1) + 1));
                    }
                }
                Ok(rows)
            }
            Op::Project { input, exprs } => {
                let rows = self.run(input, outer, wanted).await?;
                let slots = Slots::new(&input.columns);
                let simple: Option<Vec<usize>> = exprs
                    .iter()
                    .map(|e| match e {
                        Expr::Column(id, _) => slots.get(*id),
                        _ => None,
                    })
                    .collect();
                if let Some(order) = simple {
                    return memory_limit::collect_rows(
                        rows.into_iter().map(|row| columns_at(&row, &order)),
                    );
                }
                let subqueries = Subqueries::of(exprs);
                let mut out = Vec::with_capacity(rows.len());
                for (n, row) in rows.iter().enumerate() {
                    self.check_interrupt(n)?;
                    let env = Env::new(&slots, row, outer);
                    let results = subqueries.run(self, &env).await?;
                    let env = env.with(&results);
                    let mut values = Vec::with_capacity(exprs.len());
                    for expr in exprs {
                        values.push(self.eval(expr, &env)?);
                    }
                    memory_limit::push_row(&mut out, values)?;
                }
                Ok(out)
            }
            Op::ProjectSet { input, sets } => {
                let rows = self.run(input, outer, None).await?;
                self.project_set(rows, input, sets, outer).await
            }
            Op::Filter { input, conditions } => {
                let rows = self.run(input, outer, None).await?;
                self.filter(rows, input, conditions, outer, wanted).await
            }
            Op::Join { .. } => self.join(plan, outer).await,
            Op::Aggregate { .. } => self.aggregate(plan, outer).await,
            Op::Window { input, calls } => self.window(input, calls, outer).await,
            Op::Distinct { input, on } => self.distinct(input, on, outer).await,
            Op::Sort { input, keys } => self.sort(input, keys, outer).await,
            Op::Limit {
                input,
                limit,
                offset,
                with_ties,
            } => {
                self.limit(
                    input,
                    limit.as_ref(),
                    offset.as_ref(),
                    with_ties.as_deref(),
                    outer,
                )
                .await
            }
            Op::Lock { input, locks } => self.lock(input, locks, outer, wanted).boxed().await,
            Op::SetOp {
                op,
                all,
                left,
                right,
            } => self.set_operation(*op, *all, left, right, outer).await,
            Op::Append { branches, pruning } => {
                let outer_row = outer.map(|env| env as &(dyn Row + Sync));
                let selected = self
                    .cx
                    .selected_branches(branches, pruning.as_deref(), outer_row);
                self.append(selected, outer, wanted).await
            }
            Op::With {
                cte,
                query,
                recursive,
                body,
                ..
            } => {
                self.compute_cte(*cte, (&**query, recursive.as_ref()), body, outer)
                    .await?;
                self.run(body, outer, wanted).await
            }
            Op::CteRef { cte, positions } => {
                let rows = self.ctes.lock().get(cte).map(|c| Arc::clone(&c.rows));
                let rows = rows.or_else(|| self.cx.step.as_ref()?.state.result(*cte));
                let rows = rows.ok_or_else(|| SqlError::internal("a CTE was not computed"))?;
                memory_limit::collect_rows(rows.iter().map(|row| columns_at(row, positions)))
            }
            Op::ExchangeInput(_) => Err(SqlError::internal(
                "the row executor cannot read an exchange input",
            )),
        }
    }

    /// The first `wanted` of `rows`, which have the columns of `input`, that satisfy all conditions.
    pub(super) async fn filter(
        &self,
        mut rows: Vec<Values>,
        input: &Plan,
        conditions: &[Expr],
        outer: Option<&Env<'_>>,
        wanted: Option<u64>,
    ) -> Result<Vec<Values>, SqlError> {
        let slots = Slots::new(&input.columns);
        let subqueries = Subqueries::of(conditions);
        if subqueries.is_empty() && wanted.is_none() {
            let (mut failed, mut n) = (None, 0);
            rows.retain(|row| {
                let env = Env::new(&slots, row, outer);
                let checked = self.check_interrupt(n);
                n += 1;
                failed.is_none()
                    && match checked.and_then(|()| self.all_true(conditions, &env)) {
                        Ok(keep) => keep,
                        Err(e) => {
                            failed = Some(e);
                            false
                        }
                    }
            });
            return failed.map_or(Ok(rows), Err);
        }
        // Conditions without subqueries first: they are cheaper.
        let (heavy, light): (Vec<_>, Vec<_>) = conditions.iter().partition(|c| c.has_subquery());
        let mut out = Vec::new();
        'rows: for (n, row) in rows.into_iter().enumerate() {
            if wanted == Some(out.len() as u64) {
                break;
            }
            self.check_interrupt(n)?;
            let env = Env::new(&slots, &row, outer);
            for condition in &light {
                if !matches!(self.eval(condition, &env)?, Datum::Bool(true)) {
                    continue 'rows;
                }
            }
            for condition in &heavy {
                let results = Subqueries::of(std::iter::once(*condition))
                    .run(self, &env)
                    .await?;
                let env = env.with(&results);
                if !matches!(self.eval(condition, &env)?, Datum::Bool(true)) {
                    continue 'rows;
                }
            }
            memory_limit::push_row(&mut out, row)?;
        }
        Ok(out)
    }

    /// Sets the rows of a CTE, invalidating cached results of the subqueries that read it.
    pub fn set_cte(&self, cte: u32, rows: Vec<Values>) {
        let generation = self.next_generation.fetch_add(1, Ordering::Relaxed);
        let rows = Arc::new(rows);
        self.ctes.lock().insert(cte, CteRows { generation, rows });
    }

    /// The current generation of a CTE.
    pub(super) fn generation_of(&self, cte: u32) -> Option<u64> {
        self.ctes.lock().get(&cte).map(|c| c.generation)
    }

    /// The values of expressions on one row.
    pub(super) async fn eval_all(
        &self,
        exprs: &[Expr],
        slots: &Slots,
        row: &[Datum],
        outer: Option<&Env<'_>>,
    ) -> Result<Values, SqlError> {
        let env = Env::new(slots, row, outer);
        let results = Subqueries::of(exprs).run(self, &env).await?;
        let env = env.with(&results);
        exprs.iter().map(|e| self.eval(e, &env)).collect()
    }

    /// Calls a set-returning function.
    pub(super) async fn call_set(
        &self,
        function: &Function,
        args: &[Datum],
    ) -> Result<Vec<Values>, SqlError> {
        match &function.body {
            FunctionBody::Set { .. } if function.strict && args.iter().any(Datum::is_null) => {
                Ok(Vec::new())
            }
            FunctionBody::Set { body, .. } => match body {
                SetBody::Computed(rows) => rows(self.cx.eval.as_ref(), args),
                SetBody::Cluster(call) => self.ask_cluster(*call, args).await,
            },
            // A scalar function in FROM gives one row.
            _ => Ok(vec![vec![pontoon_types::call(
                function,
                args,
                self.cx.eval.as_ref(),
            )?]]),
        }
    }

    /// Runs the set-returning functions of a select list in lockstep for each input row, and appends their
    /// values to it. Shorter results are padded with NULL.
    pub(super) async fn project_set(
        &self,
        rows: Vec<Values>,
        input: &Plan,
        sets: &[(&'static Function, Vec<Expr>)],
        outer: Option<&Env<'_>>,
    ) -> Result<Vec<Values>, SqlError> {
        let slots = Slots::new(&input.columns);
        let mut out = Vec::new();
        for (n, row) in rows.into_iter().enumerate() {
            self.check_interrupt(n)?;
            let mut parts = Vec::with_capacity(sets.len());
            for (function, args) in sets {
                let args = self.eval_all(args, &slots, &row, outer).await?;
                parts.push(self.call_set(function, &args).await?);
            }
            let longest = parts.iter().map(Vec::len).max().unwrap_or(0);
            self.reserve_rows(longest, row.len() + sets.len())?;
            for i in 0..longest {
                self.check_interrupt(i)?;
                let mut new = Vec::with_capacity(row.len() + sets.len());
                new.extend_from_slice(&row);
                for (part, (function, _)) in parts.iter_mut().zip(sets) {
                    let value = part.get_mut(i).map(std::mem::take).unwrap_or_default();
                    new.push(one_value(function, value));
                }
                memory_limit::push_row(&mut out, new)?;
            }
        }
        Ok(out)
    }

    /// The keys that a scan reads.
    pub fn keys_of(&self, scan: &TableScan, env: Option<&Env<'_>>) -> Result<Keys, SqlError> {
        keys_of(&self.cx, scan, env)
    }

    async fn scan(
        &self,
        scan: &TableScan,
        plan: &Plan,
        outer: Option<&Env<'_>>,
        wanted: Option<u64>,
    ) -> Result<Vec<Values>, SqlError> {
        let layout = self.cx.layout(&scan.table)?;
        let keys = self.keys_of(scan, outer)?;
        let is_unfiltered = scan.filter.is_empty();
        let through_index = scan.through_index();
        let most = usize::try_from(wanted.unwrap_or(u64::MAX)).unwrap_or(usize::MAX);
        let options = ScanOptions {
            reverse: scan.reverse,
            limit: wanted.filter(|_| is_unfiltered),
            batch_rows: most
                .saturating_mul(2)
                .clamp(16, ScanOptions::default().batch_rows),
        };
        let wanted = most;
        let mut reader = RowReader::new(
            self.cx.txn.clone(),
            scan.table.storage,
            keys,
            through_index,
            options,
        );
        let slots = Slots::new(&plan.columns);
        let mut out = Vec::new();
        let mut read = 0;
        while let Some(block) = reader.next().await? {
            self.pause().await?;
            read += block.len();
            let before = out.len();
            for i in 0..block.len() {
                self.check_interrupt(i)?;
                let view = layout.view(block.value(i))?;
                let row = scan
                    .positions
                    .iter()
                    .map(|p| layout.datum(&view, *p))
                    .collect::<Result<Values, _>>()?;
                if is_unfiltered || self.all_true(&scan.filter, &Env::new(&slots, &row, outer))? {
                    memory_limit::track_allocation(row.iter().map(Datum::estimated_memory).sum())?;
                    memory_limit::push_row(&mut out, row)?;
                    if out.len() >= wanted {
                        return Ok(out);
                    }
                }
            }
            self.reserve_rows(out.len() - before, plan.columns.len())?;
        }
        if matches!(scan.access, Access::Full) && (wanted == usize::MAX || !is_unfiltered) {
            self.cx
                .node_resources
                .set_row_estimate(scan.table.storage, read);
        }
        Ok(out)
    }
}

/// The keys that a scan reads, with columns of enclosing rows from `env`.
pub fn keys_of(
    cx: &ExecContext,
    scan: &TableScan,
    env: Option<&Env<'_>>,
) -> Result<Keys, SqlError> {
    let (outer, eval) = (env.map_or(&NoRow as &dyn Row, |env| env), cx.eval.as_ref());
    match &scan.access {
        Access::Full => {
            let span: Span = key::index_span(scan.table.storage, key::PRIMARY);
            Ok(Keys::Spans(vec![span]))
        }
        Access::Part(part) => Ok(Keys::Spans(part.spans.to_vec())),
        Access::Key(access) => resolve(&scan.table, access, outer, eval, &cx.params),
        Access::Inverted(access) => {
            inverted::resolve(&scan.table, access, outer, eval, &cx.params).map(Keys::Search)
        }
    }
}

pub(super) fn columns_at(row: &[Datum], positions: &[usize]) -> Values {
    let value = |p: &usize| row.get(*p).cloned().unwrap_or_default();
    positions.iter().map(value).collect()
}

/// A row of a set-returning function as one value.
fn one_value(function: &Function, mut row: Values) -> Datum {
    if row.len() < 2 {
        return row.pop().unwrap_or_default();
    }
    let FunctionBody::Set { columns, .. } = &function.body else {
        return Datum::record(row.into_iter().map(|v| (Oid::UNKNOWN, v)).collect());
    };
    let names = columns.iter().map(|(name, _)| Arc::from(*name)).collect();
    let types = columns.iter().map(|(_, ty)| *ty);
    let fields = types.zip(row).collect();
    Datum::Record(Arc::new(RecordValue::named(fields, names)))
}
