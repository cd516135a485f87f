//! The row engine's operator dispatch, row sources, filters and projections.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::{memory_limit, scheduling};
use pontoon_bind::tree::{Callee, Expr, SubqueryId};
use pontoon_catalog::table::Layout;
use pontoon_plan::all_hold;
use pontoon_plan::demand::needs_pipeline;
use pontoon_plan::eval::{Row, eval};
use pontoon_plan::node::{Op, Plan};
use pontoon_types::defined::user_function::CalleeKind;
use pontoon_types::registry::{FunctionBody, SetBody};
use pontoon_types::{Datum, Oid, RecordValue};

use super::Values;
use super::computed::Cluster;
use super::deep::Deep;
use super::env::{Env, Slots};
use super::lookup::LookupState;
use super::pipeline::Pipeline;
use super::scan::{READ_AHEAD_RUNS, RowScan};
use super::subquery::RunningSubquery;
use crate::context::ExecContext;
use crate::vector::store::BatchStore;
use crate::vector::tasks::{TaskGroup, Workers};

pub(super) use super::subquery::Subqueries;

/// Rows between two interrupt checks.
const CHECK_ROWS: usize = 16;
/// Operators that start between two chances to yield. In a deep plan, resuming alone makes a poll long.
const PAUSE_OPERATORS: usize = 32;
/// Further CTEs are computed at once, since each deferred one runs within its reader.
const DEFERRED_CTES_MAX: usize = 4;

static NEXT_GENERATION: AtomicU64 = AtomicU64::new(0);

/// The batches of a CTE, which their first reader computes.
pub(crate) type CteBatches = Shared<BoxFuture<'static, Result<Arc<BatchStore>, SqlError>>>;

/// The rows of a CTE, with a generation that changes at each evaluation.
#[derive(Clone)]
struct CteRows {
    generation: u64,
    rows: Shared<BoxFuture<'static, Result<Arc<Vec<Values>>, SqlError>>>,
    /// Set if DataFusion computes it.
    batches: Option<CteBatches>,
}

/// One execution of a statement or plan fragment.
pub struct Executor {
    /// The execution context.
    pub cx: ExecContext,
    /// The subqueries of the operators that have started, shared with nested executors.
    pub(super) subqueries: Arc<Mutex<HashMap<SubqueryId, Arc<RunningSubquery>>>>,
    /// By operator id: the state of each lookup, and the scans that are opened for their next run.
    lookups: Mutex<BTreeMap<u64, LookupState>>,
    pub(super) opened: Mutex<BTreeMap<u64, Box<RowScan>>>,
    /// By storage id.
    pub(super) layouts: Mutex<BTreeMap<u32, Arc<Layout>>>,
    /// Computed CTEs by id.
    ctes: Mutex<HashMap<u32, CteRows>>,

    started_operators: AtomicUsize,
    pub(super) reserved_bytes: AtomicUsize,
    /// The cluster overview for virtual tables, fetched at most once.
    pub(super) cluster: Cluster,
    /// How many subqueries that run on DataFusion enclose this executor; 0 for the statement's own.
    pub(crate) depth: usize,
    /// The tasks of its parallel plans, shared with nested executors.
    tasks: OnceLock<Arc<TaskGroup>>,
    /// If it runs one partition of an operator: the executor whose lookups all partitions share.
    whole: Option<Arc<Self>>,
}

impl Executor {
    /// An executor for one statement or task.
    pub fn new(cx: ExecContext) -> Arc<Self> {
        Arc::new(Self::outermost(cx))
    }

    /// An executor for a vectorized part of this one's plan, which may read the CTEs computed so far.
    pub(super) fn nested(&self) -> Arc<Self> {
        Arc::new(Self {
            depth: self.depth + 1,
            ..self.sibling()
        })
    }

    /// An executor for one partition of an operator, which runs beside the others.
    pub(crate) fn for_partition(self: &Arc<Self>) -> Arc<Self> {
        Arc::new(Self {
            whole: Some(Arc::clone(self)),
            ..self.sibling()
        })
    }

    /// An executor with the same subqueries, tasks and CTEs so far.
    fn sibling(&self) -> Self {
        Self {
            subqueries: Arc::clone(&self.subqueries),
            ctes: Mutex::new(self.ctes.lock().clone()),
            depth: self.depth,
            tasks: Arc::clone(self.tasks()).into(),
            ..Self::outermost(self.cx.clone())
        }
    }

    pub(crate) fn tasks(&self) -> &Arc<TaskGroup> {
        self.tasks.get_or_init(Arc::default)
    }

    /// Where its tasks run; `None` on a node without a pool.
    pub(crate) fn workers(&self) -> Option<Workers> {
        Some(Workers::new(
            Arc::clone(self.tasks()),
            Arc::clone(self.cx.node_resources.threads()?),
        ))
    }

    pub(super) fn lookups(&self) -> &Mutex<BTreeMap<u64, LookupState>> {
        &self.whole.as_deref().unwrap_or(self).lookups
    }

    /// An executor that runs the same plan again, without other nodes.
    pub(crate) fn undistributed(&self) -> Arc<Self> {
        let cx = ExecContext {
            distribute: false,
            ..self.cx.clone()
        };
        Arc::new(Self {
            ctes: Mutex::new(self.ctes.lock().clone()),
            tasks: Arc::clone(self.tasks()).into(),
            ..Self::outermost(cx)
        })
    }

    fn outermost(mut cx: ExecContext) -> Self {
        if let Some(reader) = &cx.reader {
            cx.txn = reader.clone();
        }
        Self {
            cx,
            subqueries: Arc::default(),
            lookups: Mutex::default(),
            opened: Mutex::default(),
            layouts: Mutex::default(),
            ctes: Mutex::default(),

            started_operators: AtomicUsize::new(0),
            reserved_bytes: AtomicUsize::new(0),
            cluster: Cluster::default(),
            depth: 0,
            tasks: OnceLock::new(),
            whole: None,
        }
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
    pub(crate) fn eval(&self, expr: &Expr, env: &Env<'_>) -> Result<Datum, SqlError> {
        eval(expr, env, self.cx.eval.as_ref(), &self.cx.params)
    }

    /// Whether all conditions are true.
    pub(super) fn all_true(&self, conditions: &[Expr], env: &Env<'_>) -> Result<bool, SqlError> {
        all_hold(conditions, env, self.cx.eval.as_ref(), &self.cx.params)
    }

    /// [`Self::all_true`] for conditions that may have subqueries. These are tested last, since they cost most.
    pub(super) async fn satisfies(
        &self,
        conditions: &[Expr],
        env: &Env<'_>,
    ) -> Result<bool, SqlError> {
        let plain = conditions.iter().filter(|own| !own.has_subquery());
        if !all_hold(plain, env, self.cx.eval.as_ref(), &self.cx.params)? {
            return Ok(false);
        }
        for condition in conditions {
            if condition.has_subquery() {
                let results = Subqueries::of(Some(condition)).run(self, env).await?;
                if !matches!(
                    self.eval(condition, &env.with(&results))?,
                    Datum::Bool(true)
                ) {
                    return Ok(false);
                }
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
        // A pipeline hands a large scan to the nodes that hold its rows.
        let is_distributed = matches!(&plan.op, Op::Scan(scan) if scan.is_batched)
            && outer.is_none()
            && self.cx.node_resources.has_peers();
        if is_distributed || needs_pipeline(plan, wanted.is_some()) {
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
            match self.started_operators.fetch_add(1, Ordering::Relaxed) % PAUSE_OPERATORS {
                0 => self.pause().await?,
                _ => self.cx.eval.check_cancelled()?,
            }
            let before = self.reserved_bytes.load(Ordering::Relaxed);
            self.register_subplans(plan);
            let started = self.cx.start_measuring();
            let rows = self.run_op(plan, outer, wanted).await?;
            self.cx.measure_rows(plan.id, started, rows.len(), true);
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
    pub(crate) async fn pause(&self) -> Result<(), SqlError> {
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
            Op::Scan(scan) => self.scan((plan, scan), outer, wanted).await,
            Op::Lookup { input, hashed } => {
                self.lookup((plan.id, input, hashed), outer, wanted).await
            }
            Op::Presorted { input, .. } => self.run(input, outer, wanted).await,
            Op::Virtual {
                table,
                positions,
                key,
            } => {
                let listing = self.listing(key.as_deref(), outer);
                Box::pin(self.computed_table(table, positions, listing)).await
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
                let mut rows = Box::pin(self.call_set(function, &args)).await?;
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
                let mut rows = self.run(input, outer, wanted).await?;
                rows.truncate(
                    wanted
                        .and_then(|rows| usize::try_from(rows).ok())
                        .unwrap_or(usize::MAX),
                );
                self.project(plan, exprs, (&Slots::new(&input.columns), rows), outer)
                    .await
            }
            Op::ProjectSet { input, sets } => {
                let rows = self.run(input, outer, None).await?;
                Box::pin(self.project_set(rows, input, sets, outer)).await
            }
            Op::Filter { input, conditions } => {
                let rows = self.run(input, outer, None).await?;
                Box::pin(self.filter(rows, input, conditions, outer, wanted)).await
            }
            Op::Join { .. } => Box::pin(self.join(plan, outer)).await,
            Op::Aggregate { .. } => Box::pin(self.aggregate(plan, outer)).await,
            Op::Window { input, calls } => Box::pin(self.window((plan, input), calls, outer)).await,
            Op::Distinct { input, on } => Box::pin(self.distinct(input, on, outer)).await,
            Op::Sort { input, keys } => {
                self.sort(
                    self.run(input, outer, None).await?,
                    &input.columns,
                    keys,
                    outer,
                )
                .await
            }
            Op::Limit {
                input,
                limit,
                offset,
                with_ties,
                ..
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
            Op::Lock { input, locks } => Box::pin(self.lock(input, locks, outer, wanted)).await,
            Op::SetOp {
                op,
                all,
                left,
                right,
            } => Box::pin(self.set_operation(*op, *all, left, right, outer)).await,
            Op::Append {
                branches, pruning, ..
            } => {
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
                Box::pin(self.compute_cte(*cte, (&**query, recursive.as_ref()), body, outer))
                    .await?;
                self.run(body, outer, wanted).await
            }
            Op::CteRef { cte, positions, .. } => {
                let own = self.ctes.lock().get(cte).map(|c| c.rows.clone());
                let rows = match own {
                    Some(rows) => rows.await?,
                    None => Box::pin(self.cx.rows_of_step(*cte)).await?,
                };
                memory_limit::collect_rows(rows.iter().map(|row| columns_at(row, positions)))
            }
            Op::ExchangeInput(_) => Err(SqlError::internal(
                "the row executor cannot read an exchange input",
            )),
        }
    }

    /// Computes the expressions of the projection `plan` for each row.
    pub(super) async fn project(
        &self,
        plan: &Plan,
        exprs: &[Expr],
        (slots, rows): (&Slots, Vec<Values>),
        outer: Option<&Env<'_>>,
    ) -> Result<Vec<Values>, SqlError> {
        let position = |expr: &Expr| match expr {
            Expr::Column(id, _) => slots.get(*id),
            _ => None,
        };
        if let Some(order) = exprs.iter().map(position).collect::<Option<Vec<_>>>() {
            return match rows
                .first()
                .is_none_or(|row| order.iter().copied().eq(0..row.len()))
            {
                true => Ok(rows),
                false => rearranged(rows, &order),
            };
        }
        let (subqueries, mut out) = (Subqueries::of(exprs), Vec::with_capacity(rows.len()));
        for rows in rows.chunks(READ_AHEAD_RUNS) {
            let mut ahead = Vec::new();
            for subplan in &plan.subplans {
                if !subplan.free.is_empty() {
                    ahead.push(
                        self.read_ahead(&subplan.plan, (slots, rows), outer, None)
                            .await?,
                    );
                }
            }
            for (n, row) in rows.iter().enumerate() {
                self.check_interrupt(n)?;
                let _offered =
                    Vec::from_iter(ahead.iter_mut().filter_map(|ahead| ahead.next_run(self)));
                let env = Env::new(slots, row, outer);
                let values = subqueries.values(self, exprs, env).await?;
                memory_limit::push_row(&mut out, values)?;
            }
        }
        Ok(out)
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
        let mut out = Vec::new();
        for (n, row) in rows.into_iter().enumerate() {
            if wanted == Some(out.len() as u64) {
                break;
            }
            self.check_interrupt(n)?;
            if self
                .satisfies(conditions, &Env::new(&slots, &row, outer))
                .await?
            {
                memory_limit::push_row(&mut out, row)?;
            }
        }
        Ok(out)
    }

    /// Sets the rows of a CTE, invalidating cached results of the subqueries that read it.
    pub fn set_cte(&self, cte: u32, rows: Vec<Values>) {
        self.defer_cte(cte, std::future::ready(Ok(rows)), None);
    }

    /// Whether a CTE may run when it is first read; false if such CTEs might nest deeply.
    pub(crate) fn may_defer_cte(&self) -> bool {
        self.depth == 0 && self.ctes.lock().len() < DEFERRED_CTES_MAX
    }

    /// The executor for the query of a CTE, which this one will own.
    pub(crate) fn for_cte(&self, is_deferred: bool) -> Arc<Self> {
        Arc::new(Self {
            depth: self.depth + usize::from(is_deferred),
            ..self.sibling()
        })
    }

    /// The batches of a CTE, if DataFusion computes it.
    pub(crate) fn batches_of(&self, cte: u32) -> Option<CteBatches> {
        self.ctes.lock().get(&cte)?.batches.clone()
    }

    /// [`Self::set_cte`] with rows that their first reader computes. They must not own this executor.
    pub(crate) fn defer_cte(
        &self,
        cte: u32,
        rows: impl Future<Output = Result<Vec<Values>, SqlError>> + Send + 'static,
        batches: Option<CteBatches>,
    ) {
        let generation = NEXT_GENERATION.fetch_add(1, Ordering::Relaxed);
        let rows = rows.map(|rows| rows.map(Arc::new)).boxed().shared();
        self.ctes.lock().insert(
            cte,
            CteRows {
                generation,
                rows,
                batches,
            },
        );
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
        Subqueries::of(exprs).values(self, exprs, env).await
    }

    /// Calls a set-returning function.
    pub(super) async fn call_set(
        &self,
        function: &Callee,
        args: &[Datum],
    ) -> Result<Vec<Values>, SqlError> {
        let function = match function {
            Callee::BuiltIn(function) => function,
            Callee::User(callee) if callee.kind == CalleeKind::Set => {
                let values = callee.rows(args, self.cx.eval.as_ref())?;
                return memory_limit::collect_rows(values.into_iter().map(|value| vec![value]));
            }
            Callee::User(callee) => {
                return Ok(vec![vec![callee.value(args, self.cx.eval.as_ref())?]]);
            }
        };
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
        sets: &[(Callee, Vec<Expr>)],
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
}

/// [`columns_at`] for each row. It moves the values unless a position repeats.
pub(crate) fn rearranged(
    mut rows: Vec<Values>,
    positions: &[usize],
) -> Result<Vec<Values>, SqlError> {
    if positions
        .iter()
        .enumerate()
        .any(|(at, position)| positions.iter().take(at).any(|earlier| earlier == position))
    {
        return memory_limit::collect_rows(rows.into_iter().map(|row| columns_at(&row, positions)));
    }
    let mut spare = Vec::new();
    for row in &mut rows {
        spare.clear();
        spare.extend(
            positions
                .iter()
                .map(|at| row.get_mut(*at).map(std::mem::take).unwrap_or_default()),
        );
        std::mem::swap(row, &mut spare);
    }
    Ok(rows)
}

pub(super) fn columns_at(row: &[Datum], positions: &[usize]) -> Values {
    let value = |p: &usize| row.get(*p).cloned().unwrap_or_default();
    positions.iter().map(value).collect()
}

/// A row of a set-returning function as one value.
fn one_value(function: &Callee, mut row: Values) -> Datum {
    if row.len() < 2 {
        return row.pop().unwrap_or_default();
    }
    let Some(FunctionBody::Set { columns, .. }) =
        function.built_in().map(|built_in| &built_in.body)
    else {
        return Datum::record(row.into_iter().map(|v| (Oid::UNKNOWN, v)).collect());
    };
    let names = columns.iter().map(|(name, _)| Arc::from(*name)).collect();
    let types = columns.iter().map(|(_, ty)| *ty);
    let fields = types.zip(row).collect();
    Datum::Record(Arc::new(RecordValue::named(fields, names)))
}
