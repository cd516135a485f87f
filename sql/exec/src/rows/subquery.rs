//! Runs and memoizes the subqueries in expressions.
//!
//! The interpreter reads subquery results from its row, so they are computed before the expression. Only
//! those that PostgreSQL would run are run: subqueries in an untaken CASE branch, or after an operand that
//! short-circuits COALESCE, AND or OR, are skipped.
//!
//! Results are cached by the outer columns and CTEs that the subquery references. A subquery with volatile
//! functions runs for each row, or once per statement if it is uncorrelated.
//!
//! A large subquery without outer dependencies runs on DataFusion, as a statement would.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use parking_lot::Mutex;
use pontoon_base::error::SqlError;
use pontoon_base::memory_limit;
use pontoon_bind::analysis::comparable::share_sort_keys;
use pontoon_bind::analysis::walk;
use pontoon_bind::tree::{Expr, Subquery, SubqueryId, SubqueryKind};
use pontoon_plan::demand::works_by_row;
use pontoon_plan::eval::{Row, SubqueryRows};
use pontoon_plan::node::{Plan, SubPlan};
use pontoon_plan::plan_subquery;
use pontoon_types::Datum;
use pontoon_types::array::write_datum;
use pontoon_types::registry::Comparison;

use super::Values;
use super::deep::Deep;
use super::env::Env;
use super::executor::Executor;
use crate::query::collect_by_batches;

/// Cached results per subquery at which the cache is cleared.
const CACHED_RESULTS_MAX: usize = 10_000;

/// Maximum nesting of subqueries on DataFusion. A DataFusion plan runs its subqueries in advance; after a
/// data error the row engine runs one again if a row needs it, so the work may double at each level.
const VECTORIZED_DEPTH_MAX: usize = 3;

/// Results of subqueries for one row, by subquery id.
pub(crate) type Results = Vec<(SubqueryId, Arc<SubqueryRows>)>;

/// A subquery in one execution.
pub(super) struct RunningSubquery {
    planned: Arc<SubPlan>,
    results: Mutex<SubqueryCache>,
}

/// Cached results by outer column values, valid for one generation of the CTEs.
#[derive(Default)]
struct SubqueryCache {
    /// The generation of each of [`SubPlan::ctes`], which changes whenever that CTE is recomputed.
    generations: Vec<Option<u64>>,
    rows: HashMap<Vec<u8>, Arc<SubqueryRows>>,
}

impl RunningSubquery {
    /// The enclosing values that a result depends on.
    fn key(&self, env: &Env<'_>) -> Result<Vec<u8>, SqlError> {
        let mut key = Vec::new();
        for id in &self.planned.free {
            let value = env
                .column(*id)
                .ok_or_else(|| SqlError::internal(format!("column {} is not in scope", id.0)))?;
            write_datum(&value, &mut key);
        }
        Ok(key)
    }
}

impl SubqueryCache {
    /// Clears the cache if a CTE's generation has changed.
    fn renew(&mut self, generations: &[Option<u64>]) {
        if self.generations != generations {
            self.rows.clear();
            self.generations = generations.to_vec();
        }
    }
}

impl Executor {
    /// Makes the plans of an operator's subqueries known, before it evaluates an expression.
    pub(crate) fn register_subplans(&self, plan: &Plan) {
        for planned in &plan.subplans {
            self.register(planned);
        }
    }

    fn register(&self, planned: &Arc<SubPlan>) -> Arc<RunningSubquery> {
        let running = || {
            Arc::new(RunningSubquery {
                planned: Arc::clone(planned),
                results: Mutex::default(),
            })
        };
        Arc::clone(
            self.subqueries
                .lock()
                .entry(planned.id)
                .or_insert_with(running),
        )
    }

    /// Runs a subquery for a row.
    pub async fn subquery(
        &self,
        query: &Subquery,
        env: &Env<'_>,
    ) -> Result<Arc<SubqueryRows>, SqlError> {
        let known = self.subqueries.lock().get(&query.id).cloned();
        let running = match known {
            Some(known) => known,
            None => self.register(&self.cx.planning(|env| plan_subquery(query, env))?),
        };
        let (subplan, key) = (&running.planned, running.key(env)?);
        let is_cacheable = !subplan.is_volatile
            || (subplan.free.is_empty() && !matches!(query.kind, SubqueryKind::PerRow));
        let generations: Vec<_> = subplan
            .ctes
            .iter()
            .map(|cte| self.generation_of(*cte))
            .collect();
        if is_cacheable {
            let mut results = running.results.lock();
            results.renew(&generations);
            if let Some(found) = results.rows.get(&key) {
                return Ok(Arc::clone(found));
            }
        }
        let rows = self.run_subplan(query, subplan, env).await?;
        let found = Arc::new(gathered(query, rows)?);
        if is_cacheable {
            let mut results = running.results.lock();
            results.renew(&generations);
            if results.rows.len() >= CACHED_RESULTS_MAX {
                results.rows.clear();
            }
            results.rows.insert(key, Arc::clone(&found));
        }
        Ok(found)
    }

    /// The rows of a subquery's plan, or enough of them for its value.
    fn run_subplan<'a>(
        &'a self,
        query: &Subquery,
        subplan: &'a SubPlan,
        env: &'a Env<'a>,
    ) -> Deep<'a, Result<Vec<Values>, SqlError>> {
        let plan = &subplan.plan;
        let wanted = match query.kind {
            SubqueryKind::Exists => Some(1),
            // A second row is an error.
            SubqueryKind::Scalar => Some(2),
            _ => None,
        };
        let is_vectorized = subplan.free.is_empty()
            && self.depth < VECTORIZED_DEPTH_MAX
            && plan.starts_datafusion()
            && !(wanted.is_some() && works_by_row(plan))
            && !subplan.is_volatile;
        if !is_vectorized {
            return self.run(plan, Some(env), wanted);
        }
        Deep::new(
            async move { collect_by_batches(&self.nested(), plan, &plan.columns, wanted).await },
        )
    }

    /// Runs the subqueries that the value of `expr` depends on for this row, in the order of evaluation.
    fn gather<'a>(
        &'a self,
        expr: &'a Expr,
        env: &'a Env<'a>,
        found: &'a mut Results,
    ) -> Deep<'a, Result<(), SqlError>> {
        Deep::new(async move {
            match expr {
                Expr::And(items) => {
                    let is_false = |v: &Datum| matches!(v, Datum::Bool(false));
                    self.gather_until(items, is_false, env, found).await
                }
                Expr::Or(items) => {
                    let is_true = |v: &Datum| matches!(v, Datum::Bool(true));
                    self.gather_until(items, is_true, env, found).await
                }
                Expr::Coalesce(items, _) => {
                    self.gather_until(items, |v| !v.is_null(), env, found).await
                }
                Expr::Case {
                    whens, otherwise, ..
                } => {
                    for (condition, result) in whens {
                        // A volatile condition must run only once, at evaluation, so either branch may be taken.
                        if walk::is_volatile(condition) {
                            self.gather_within(condition, env, found).await?;
                            self.gather_within(result, env, found).await?;
                        } else if let Datum::Bool(true) =
                            self.gathered_value(condition, env, found).await?
                        {
                            return self.gather_within(result, env, found).await;
                        }
                    }
                    match otherwise {
                        Some(e) => self.gather_within(e, env, found).await,
                        None => Ok(()),
                    }
                }
                other => {
                    let mut operands = Vec::new();
                    other.for_each_child(&mut |c| operands.push(c));
                    for operand in operands {
                        self.gather_within(operand, env, found).await?;
                    }
                    if let Expr::Subquery(query) = other {
                        self.gather_one(query, env, found).await?;
                    }
                    Ok(())
                }
            }
        })
    }

    /// Like [`Self::gather`], but skips an expression without subqueries.
    async fn gather_within(
        &self,
        expr: &Expr,
        env: &Env<'_>,
        found: &mut Results,
    ) -> Result<(), SqlError> {
        if expr.has_subquery() {
            self.gather(expr, env, found).await?;
        }
        Ok(())
    }

    /// The value of an operand, after its subqueries were run.
    async fn gathered_value(
        &self,
        expr: &Expr,
        env: &Env<'_>,
        found: &mut Results,
    ) -> Result<Datum, SqlError> {
        self.gather_within(expr, env, found).await?;
        self.eval(expr, &env.with(found))
    }

    /// Runs the subqueries of the operands up to the one that short-circuits.
    async fn gather_until(
        &self,
        items: &[Expr],
        decides: fn(&Datum) -> bool,
        env: &Env<'_>,
        found: &mut Results,
    ) -> Result<(), SqlError> {
        let Some(last) = items.iter().rposition(Expr::has_subquery) else {
            return Ok(());
        };
        for (i, item) in items.iter().enumerate().take(last + 1) {
            if i == last || walk::is_volatile(item) {
                self.gather_within(item, env, found).await?;
                continue;
            }
            let value = self.gathered_value(item, env, found).await?;
            if decides(&value) {
                return Ok(());
            }
        }
        Ok(())
    }

    async fn gather_one(
        &self,
        query: &Subquery,
        env: &Env<'_>,
        found: &mut Results,
    ) -> Result<(), SqlError> {
        if !found.iter().any(|(id, _)| *id == query.id) {
            let rows = self.subquery(query, env).await?;
            found.push((query.id, rows));
        }
        Ok(())
    }
}

/// Builds a subquery's result, with a hash set for IN lookups.
fn gathered(query: &Subquery, rows: Vec<Values>) -> Result<SubqueryRows, SqlError> {
    let SubqueryKind::Compare {
        left,
        comparison,
        all,
        ..
    } = &query.kind
    else {
        return Ok(SubqueryRows {
            rows,
            ..SubqueryRows::default()
        });
    };
    let by_key = matches!(
        (comparison, all),
        (Comparison::Eq, false) | (Comparison::Ne, true)
    ) && left
        .iter()
        .zip(&query.columns)
        .all(|(l, c)| share_sort_keys(l.ty().oid, c.ty.oid));
    if !by_key {
        return Ok(SubqueryRows {
            rows,
            ..SubqueryRows::default()
        });
    }
    let mut keys = HashSet::with_capacity(rows.len());
    let mut has_null = false;
    for row in &rows {
        if row.iter().any(Datum::is_null) {
            has_null = true;
            continue;
        }
        let key = SubqueryRows::key_of(query, row);
        memory_limit::track_allocation(key.len())?;
        keys.insert(key);
    }
    Ok(SubqueryRows {
        rows,
        keys: Some(keys),
        has_null,
    })
}

/// The expressions of an operator that have subqueries.
pub(crate) struct Subqueries<'a>(Vec<&'a Expr>);

impl<'a> Subqueries<'a> {
    /// Selects the expressions that contain subqueries.
    pub(crate) fn of(exprs: impl IntoIterator<Item = &'a Expr>) -> Self {
        Self(exprs.into_iter().filter(|e| e.has_subquery()).collect())
    }

    /// Whether there is none.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Runs the subqueries needed for a row.
    pub(crate) async fn run(
        &self,
        executor: &Executor,
        env: &Env<'_>,
    ) -> Result<Results, SqlError> {
        let mut found = Results::new();
        for expr in &self.0 {
            executor.gather(expr, env, &mut found).await?;
        }
        Ok(found)
    }

    /// Evaluates `exprs`, from which these were selected, from left to right. A subquery runs just before its
    /// expression, so it follows the volatile calls of the earlier ones.
    pub(crate) async fn values(
        &self,
        executor: &Executor,
        exprs: &[Expr],
        env: Env<'_>,
    ) -> Result<Values, SqlError> {
        let (mut found, mut values) = (Results::new(), Vec::with_capacity(exprs.len()));
        let mut selected = self.0.iter().peekable();
        for expr in exprs {
            if selected.next_if(|e| std::ptr::eq(**e, expr)).is_some() {
                executor.gather(expr, &env, &mut found).await?;
            }
            values.push(executor.eval(expr, &env.with(&found))?);
        }
        Ok(values)
    }
}
