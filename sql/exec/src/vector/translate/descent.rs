//! [`Translator`]: visits the operators of a plan from the top. Subplans that read few rows go to the row engine.
//! Uncorrelated subqueries, limits and some CTEs are computed on the way.

use std::collections::HashMap;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, OnceLock};

use futures::FutureExt;
use futures::future::{BoxFuture, poll_fn};
use parking_lot::Mutex;
use pontoon_base::error::SqlError;
use pontoon_base::stack::with_ample_stack;
use pontoon_bind::tree::{Column, Expr};
use pontoon_plan::node::{Op, Plan};

use super::relation::Relation;
use crate::rows::Executor;
use crate::stages::StageInput;
use crate::vector::evaluate::as_column;
use crate::vector::form::Form;
use crate::vector::operators::Operator;
use crate::vector::operators::boundary::Passage;
use crate::vector::operators::table::KvTable;

/// A higher logical plan is ended. DataFusion's rules recurse, and some take quadratic time.
const HEIGHT_MAX: usize = 64;

/// What a consumer observes of the order of rows. It always gets that of a sort.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Order {
    /// Nothing.
    Any,
    /// A table's rows come in the order of their keys.
    OfKeys,
    /// Also joins return their rows in the same order each time, as pages by LIMIT and OFFSET need.
    Repeatable,
}

/// One translation of a plan.
pub(crate) struct Translator<'p> {
    pub(crate) executor: Arc<Executor>,
    pub(super) root: &'p Plan,
    /// For EXPLAIN: nothing runs, and the operators must not be executed.
    pub(crate) is_dry: bool,
    /// In a task: its inputs, by the numbers of their stages.
    pub(crate) stage_inputs: HashMap<usize, Arc<StageInput>>,
    pub(super) names: AtomicUsize,
    pub(super) workers: OnceLock<usize>,
    /// For EXPLAIN: the name of the first key of each join's left side, by the id of the join.
    pub(super) left_keys: Mutex<HashMap<u64, String>>,
}

/// The operator, with one partition, for the columns `wanted` of a plan.
pub(crate) fn operator_for<'a>(
    executor: &'a Arc<Executor>,
    plan: &'a Plan,
    wanted: &'a [Column],
) -> BoxFuture<'a, Result<Operator, SqlError>> {
    async move { Translator::new(executor, plan, false).whole(wanted).await }.boxed()
}

/// The internal error for a plan that does not have the shape that the caller requires.
pub(super) fn unexpected() -> SqlError {
    SqlError::internal("an operator of another kind was expected")
}

impl<'p> Translator<'p> {
    pub(crate) fn new(executor: &Arc<Executor>, root: &'p Plan, is_dry: bool) -> Self {
        Self {
            executor: Arc::clone(executor),
            root,
            is_dry,
            stage_inputs: HashMap::new(),
            names: AtomicUsize::new(0),
            workers: OnceLock::new(),
            left_keys: Mutex::default(),
        }
    }

    /// See [`operator_for`].
    pub(crate) fn whole<'a>(
        &'a self,
        wanted: &'a [Column],
    ) -> BoxFuture<'a, Result<Operator, SqlError>> {
        on_ample_stack(async move {
            self.finish(self.translate(self.root, Order::OfKeys).await?, wanted)
                .await
        })
    }

    /// A relation with the columns of `plan`.
    pub(super) fn translate<'a>(
        &'a self,
        plan: &'a Plan,
        order: Order,
    ) -> BoxFuture<'a, Result<Relation, SqlError>> {
        on_ample_stack(async move {
            self.executor.cx.eval.check_cancelled()?;
            if !plan.is_vectorized() {
                return self.on_row_engine(plan);
            }
            self.executor.register_subplans(plan);
            self.explain_subplans(plan).await?;
            // A computation at the root of a stage might widen the rows that it sends.
            let computes = matches!(&plan.op, Op::Project { exprs, .. } if exprs.iter().any(|expr| as_column(expr).is_none()));
            if !computes && let Some(gathered) = self.distributed(plan, order, None).await? {
                return Ok(gathered);
            }
            let relation = self.operator(plan, order).await?;
            match relation.height > HEIGHT_MAX {
                true => self.source(
                    self.partitioned(relation).await?,
                    &plan.columns,
                    (0, plan.rows),
                ),
                false => Ok(relation),
            }
        })
    }

    fn operator<'a>(
        &'a self,
        plan: &'a Plan,
        order: Order,
    ) -> BoxFuture<'a, Result<Relation, SqlError>> {
        match &plan.op {
            Op::Scan(_) => std::future::ready(self.scan(plan, order)).boxed(),
            Op::Filter { input, conditions } => self.filter(plan, input, conditions, order).boxed(),
            Op::Project { input, exprs } => self.projection(plan, input, exprs, order).boxed(),
            Op::ProjectSet { input, .. }
            | Op::Join {
                lateral: true,
                left: input,
                ..
            } => async move {
                self.by_batches(plan, self.translate(input, order).await?)
                    .await
            }
            .boxed(),
            Op::Join { .. } => self.join(plan, order).boxed(),
            Op::Aggregate { .. } => self.aggregate(plan).boxed(),
            Op::Distinct { input, on } => self.distinct(plan, input, on).boxed(),
            Op::Window { input, calls } => self.window(plan, input, calls).boxed(),
            Op::Sort { input, keys } => async move {
                self.sort(plan, self.translate(input, Order::Any).await?, keys, None)
                    .await
            }
            .boxed(),
            Op::Limit { .. } => self.limit(plan).boxed(),
            Op::SetOp { .. } | Op::Append { .. } => self.set_operation(plan, order).boxed(),
            Op::With { .. } => self.with(plan, order).boxed(),
            Op::CteRef { cte, positions, .. } => {
                std::future::ready(self.cte_scan(plan, *cte, positions)).boxed()
            }
            Op::ExchangeInput(stage) => self.received(plan, *stage).boxed(),
            Op::Function { args, .. } => std::future::ready(self.series(plan, args)).boxed(),
            Op::Unit
            | Op::Empty
            | Op::Virtual { .. }
            | Op::Values(_)
            | Op::Lock { .. }
            | Op::Lookup { .. }
            | Op::Presorted { .. } => std::future::ready(self.on_row_engine(plan)).boxed(),
        }
    }

    /// A scan on this node.
    pub(super) fn scan(&self, plan: &Plan, order: Order) -> Result<Relation, SqlError> {
        let Op::Scan(scan) = &plan.op else {
            return Err(unexpected());
        };
        let partitions = if order == Order::Any {
            self.partitions_of_scan(plan, scan)
        } else {
            1
        };
        let table = KvTable {
            plan: Arc::new(plan.clone()),
            schema: self.new_schema(&plan.columns),
            operator: self.planned_operator(plan.id, plan.rows),
            partitions,
        };
        Relation::scan(&scan.table.name, Arc::new(table), &plan.columns, partitions)
    }

    async fn filter(
        &self,
        plan: &Plan,
        input: &Plan,
        conditions: &[Expr],
        order: Order,
    ) -> Result<Relation, SqlError> {
        let (below, all) = (
            self.translate(input, order).await?,
            Expr::And(conditions.to_vec()),
        );
        match self.scope(&[&below], vec![&all]).await? {
            Some(scope) => self.bound(
                below,
                plan,
                Some(scope.expr(&all, Form::Mask)?),
                Passage::ColumnsAndRows,
            ),
            None => self.by_batches(plan, below).await,
        }
    }

    async fn projection(
        &self,
        plan: &Plan,
        input: &Plan,
        exprs: &[Expr],
        order: Order,
    ) -> Result<Relation, SqlError> {
        let mut below = self.translate(input, order).await?;
        let Some(scope) = self.scope(&[&below], exprs.iter().collect()).await? else {
            return self.by_batches(plan, below).await;
        };
        self.select(&mut below, scope.values(exprs)?, &plan.columns)?;
        // Without a boundary it may merge with its neighbours, which take the same rows.
        match super::parallel::has_effects(plan) {
            true => self.bound(below, plan, None, Passage::Nothing),
            false => Ok(below),
        }
    }
}

/// Plans nest as deep as statements do.
pub(super) fn on_ample_stack<'a, T: 'a>(
    work: impl Future<Output = T> + Send + 'a,
) -> BoxFuture<'a, T> {
    let mut work = work.boxed();
    poll_fn(move |cx| with_ample_stack(|| work.poll_unpin(cx))).boxed()
}
