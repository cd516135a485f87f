//! Lowers a plan to a tree of DataFusion physical operators.
//!
//! Operators that DataFusion cannot run are *bridged*: the row engine, a row-at-a-time interpreter, runs them
//! inside the tree. A distributed subplan becomes an operator that gathers the output of its plan fragments.

use std::sync::Arc;

use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::Column as DfColumn;
use datafusion::physical_expr::projection::ProjectionExpr;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::limit::GlobalLimitExec;
use datafusion::physical_plan::projection::ProjectionExec;
use futures::future::{BoxFuture, poll_fn};
use futures::{FutureExt, StreamExt};
use pontoon_base::error::SqlError;
use pontoon_base::stack::{with_ample_stack, with_stack};
use pontoon_bind::analysis::walk::is_volatile_rel;
use pontoon_bind::tree::{Column, Expr, SortKey, Subquery};
use pontoon_kv::NodeId;
use pontoon_plan::free;
use pontoon_plan::node::{Op, Plan};
use pontoon_types::order::sort_key;
use pontoon_types::{Oid, PgType};

use super::aggregate::aggregate;
use super::bridge::{Input, bridge, detach};
use super::custom::schema_of;
use super::evaluate::{Evaluator, SubqueryResults};
use super::expr::{Form, VectorExpr};
use super::filter::filter;
use super::interruptible::interruptible;
use super::join::join;
use super::measured::measured;
use super::scan::scan;
use super::sets::{append, distinct_on, distinct_rows, key_positions, set_operation};
use super::sort::{sort, sort_lowered};
use super::stream::rows_of;
use crate::error::from_datafusion;
use crate::query::{column_positions, is_worth_vectorizing};
use crate::remote::{
    self, DistributedScan, Distribution, Placement, PreparedFragment, RemoteFragment,
    RequestedResult, Top,
};
use crate::rows::{Env, Executor, Slots};

/// A DataFusion operator and the plan columns it produces, in output order.
pub struct Lowered {
    /// The operator.
    pub exec: Arc<dyn ExecutionPlan>,
    /// Its columns.
    pub columns: Vec<Column>,
}

/// Lowers a plan. Subplans that read few rows go to the row engine. Small CTEs and uncorrelated subqueries execute
/// during this call, except in the operators that go to the row engine.
pub fn lower<'a>(
    executor: &'a Arc<Executor>,
    plan: &'a Plan,
) -> BoxFuture<'a, Result<Lowered, SqlError>> {
    async move {
        executor.cx.eval.check_cancelled()?;
        if !is_worth_vectorizing(plan) {
            let Lowered { exec, columns } =
                on_row_engine(executor, plan.clone(), Vec::new(), false);
            return Ok(Lowered {
                exec: interruptible(&executor.cx, exec),
                columns,
            });
        }
        executor.register_subplans(plan);
        let mut lowering = operator(executor, plan);
        let lowering = poll_fn(|cx| with_ample_stack(|| lowering.poll_unpin(cx)));
        let Lowered { exec, columns } = lowering.await?;
        let exec = match plan.op {
            Op::Join { .. }
            | Op::Aggregate { .. }
            | Op::Distinct { .. }
            | Op::Sort { .. }
            | Op::Limit { .. }
            | Op::Append { .. }
            | Op::SetOp { .. } => interruptible(&executor.cx, exec),
            _ => exec,
        };
        Ok(measured(&executor.cx, plan.id, Lowered { exec, columns }))
    }
    .boxed()
}

/// Lowers the root operator of `plan` over its inputs. A recursive CTE under a LIMIT goes to the row engine,
/// which can end the recursion once it has enough rows.
#[expect(clippy::too_many_lines, reason = "one arm for each operator")]
fn operator<'a>(
    executor: &'a Arc<Executor>,
    plan: &'a Plan,
) -> BoxFuture<'a, Result<Lowered, SqlError>> {
    async move {
        match &plan.op {
            Op::Scan(_) => {
                let exec = match remote::distribution(executor, plan, RequestedResult::Scan).await?
                {
                    Some(Distribution::Scan(distributed)) => {
                        gather_ordered(executor, plan, &distributed).await?
                    }
                    _ => scan(executor, plan, None).exec,
                };
                Ok(Lowered {
                    exec,
                    columns: plan.columns.clone(),
                })
            }
            Op::Filter { input, conditions } => filtered(executor, plan, input, conditions).await,
            Op::Project { input, exprs } => project(executor, plan, input, exprs).await,
            Op::ProjectSet { input, .. } => {
                let below = lower(executor, input).await?;
                bridge_unary(executor, plan, below, true)
            }
            Op::Join {
                lateral: true,
                left,
                ..
            } => lateral_join(executor, plan, left).await,
            Op::Join { .. } => {
                match remote::distribution(executor, plan, RequestedResult::Joined).await? {
                    Some(distribution) => Ok(Lowered {
                        exec: gather_unordered(executor, plan, distribution).await?,
                        columns: plan.columns.clone(),
                    }),
                    None => join(executor, plan).await,
                }
            }
            Op::Aggregate { .. } => aggregate(executor, plan).await,
            Op::Distinct { input, on } => {
                let below = lower(executor, input).await?;
                if on.is_empty() {
                    return distinct_rows(executor, below);
                }
                match key_positions(on, &below.columns) {
                    Some(positions) => Ok(distinct_on(executor, below, positions)),
                    None => bridge_unary(executor, plan, below, false),
                }
            }
            Op::Window { input, .. } => {
                let below = lower(executor, input).await?;
                bridge_unary(executor, plan, below, false)
            }
            Op::Sort { input, keys } => sort(executor, plan, input, keys, None).await,
            Op::Limit {
                input,
                limit,
                offset,
                with_ties,
                ..
            } => {
                if with_ties.is_some() {
                    let below = lower(executor, input).await?;
                    return bridge_unary(executor, plan, below, false);
                }
                let (limit, offset) = executor
                    .limit_and_offset(limit.as_ref(), offset.as_ref(), None)
                    .await?;
                limited(executor, plan, input, limit, offset).await
            }
            Op::SetOp {
                op,
                all,
                left,
                right,
            } => {
                let left = lower(executor, left).await?;
                let right = lower(executor, right).await?;
                set_operation(executor, &plan.columns, *op, *all, [left, right])
            }
            Op::Append {
                branches, pruning, ..
            } => {
                let mut inputs = Vec::new();
                for branch in executor
                    .cx
                    .selected_branches(branches, pruning.as_deref(), None)
                {
                    inputs.push(lower(executor, branch).await?);
                }
                Ok(append(&plan.columns, inputs))
            }
            Op::With {
                cte,
                query,
                recursive,
                body,
                ..
            } => {
                match recursive {
                    None if is_worth_vectorizing(query)
                        && let Some(own) = executor.for_deferred_cte() =>
                    {
                        let lowered = lower(&own, query).await?;
                        let mut rows = async move { collect(&own, lowered).await }.boxed();
                        executor.defer_cte(
                            *cte,
                            poll_fn(move |cx| with_ample_stack(|| rows.poll_unpin(cx))),
                        );
                    }
                    None => {
                        let lowered = lower(executor, query).await?;
                        let rows = collect(executor, lowered).await?;
                        executor.set_cte(*cte, rows);
                    }
                    Some(_) if matches!(body.op, Op::Limit { .. }) => {
                        return Ok(on_row_engine(executor, plan.clone(), Vec::new(), false));
                    }
                    Some(_) => {
                        // Running it with a trivial body materializes the CTE.
                        run_recursive_cte(executor, plan).await?;
                    }
                }
                lower(executor, body).await
            }
            Op::ExchangeInput(number) => Ok(Lowered {
                exec: remote::exchange_input(executor, *number, schema_of(&plan.columns)),
                columns: plan.columns.clone(),
            }),
            Op::Unit
            | Op::Empty
            | Op::Virtual { .. }
            | Op::Values(_)
            | Op::Function { .. }
            | Op::Lock { .. }
            | Op::Lookup { .. }
            | Op::Presorted { .. }
            | Op::CteRef { .. } => Ok(on_row_engine(executor, plan.clone(), Vec::new(), false)),
        }
    }
    .boxed()
}

/// Computes the rows of a recursive WITH, without its body.
async fn run_recursive_cte(executor: &Arc<Executor>, plan: &Plan) -> Result<(), SqlError> {
    let mut without_body = plan.clone();
    without_body.columns.clear();
    if let Op::With { body, .. } = &mut without_body.op {
        **body = Plan::new(Op::Unit, Vec::new(), 1.0);
    }
    executor.run(&without_body, None, None).await?;
    Ok(())
}

/// LIMIT and OFFSET; a sort, a scan or plan fragments below produce only the rows that are needed.
async fn limited(
    executor: &Arc<Executor>,
    plan: &Plan,
    input: &Plan,
    limit: Option<u64>,
    offset: u64,
) -> Result<Lowered, SqlError> {
    if limit == Some(0) {
        // DataFusion's top-N sort rejects a limit of 0, and no input should be read.
        let none = Plan::new(Op::Empty, plan.columns.clone(), 0.0);
        return Ok(on_row_engine(executor, none, Vec::new(), false));
    }
    let wanted = limit.map(|l| l.saturating_add(offset));
    executor.register_subplans(input);
    let limited = match &input.op {
        Op::Sort {
            input: sorted,
            keys,
        } => Some(
            match push_down_limit(executor, sorted, keys, wanted).await? {
                Some(below) => {
                    sort_lowered(
                        executor,
                        input,
                        measured(&executor.cx, sorted.id, below),
                        keys,
                        wanted,
                    )
                    .await?
                }
                None => sort(executor, input, sorted, keys, wanted).await?,
            },
        ),
        Op::Scan(s) if s.filter.is_empty() => Some(scan(executor, input, wanted)),
        _ => push_down_limit(executor, input, &[], wanted).await?,
    };
    let below = match limited {
        Some(below) => measured(&executor.cx, input.id, below),
        None => lower(executor, input).await?,
    };
    let size = |n: u64| usize::try_from(n).unwrap_or(usize::MAX);
    let exec = GlobalLimitExec::new(below.exec, size(offset), limit.map(size));
    Ok(Lowered {
        exec: Arc::new(exec),
        columns: below.columns,
    })
}

/// Lowers the left side; the row engine joins each of its batches with the right side.
async fn lateral_join(
    executor: &Arc<Executor>,
    plan: &Plan,
    left: &Plan,
) -> Result<Lowered, SqlError> {
    let below = lower(executor, left).await?;
    let mut copy = plan.clone();
    let Op::Join { left, .. } = &mut copy.op else {
        return Err(unexpected());
    };
    left.columns.clone_from(&below.columns);
    let cte = detach(left);
    let right = copy
        .columns
        .split_off(below.columns.len().min(copy.columns.len()));
    copy.columns = below.columns.iter().cloned().chain(right).collect();
    let input = Input {
        cte,
        exec: below.exec,
        columns: below.columns,
    };
    Ok(on_row_engine(executor, copy, vec![input], true))
}

async fn filtered(
    executor: &Arc<Executor>,
    plan: &Plan,
    input: &Plan,
    conditions: &[Expr],
) -> Result<Lowered, SqlError> {
    let below = lower(executor, input).await?;
    let all = Expr::And(conditions.to_vec());
    match prepare_exprs(executor, vec![all], &below.columns).await? {
        Some((evaluator, conditions)) => {
            let predicate = VectorExpr::physical(evaluator, single_expr(conditions)?, Form::Mask);
            Ok(Lowered {
                exec: filter(below.exec, predicate),
                columns: below.columns,
            })
        }
        None => bridge_unary(executor, plan, below, true),
    }
}

/// Pushes a limit, or a top-N if there are `keys`, down to the fragments of a distributed plan. Their
/// combined output contains the wanted rows.
async fn push_down_limit(
    executor: &Arc<Executor>,
    plan: &Plan,
    keys: &[SortKey],
    wanted: Option<u64>,
) -> Result<Option<Lowered>, SqlError> {
    let Some(rows_max) = wanted else {
        return Ok(None);
    };
    let (sorts, keys) = (!keys.is_empty(), keys.to_vec());
    let wanted = RequestedResult::TopN(Top {
        keys,
        limit: rows_max,
    });
    let exec = match remote::distribution(executor, plan, wanted).await? {
        None => return Ok(None),
        Some(Distribution::Scan(distributed)) if !sorts => {
            gather_ordered(executor, plan, &distributed).await?
        }
        Some(distribution) => gather_unordered(executor, plan, distribution).await?,
    };
    let columns = plan.columns.clone();
    Ok(Some(Lowered { exec, columns }))
}

/// Gathers the output of a distributed plan, in any order.
async fn gather_unordered(
    executor: &Arc<Executor>,
    plan: &Plan,
    distribution: Distribution,
) -> Result<Arc<dyn ExecutionPlan>, SqlError> {
    match distribution {
        Distribution::Scan(distributed) => {
            let local = distributed
                .local_fragment()
                .lowered(&executor.cx, &distributed.rows_read)
                .await?;
            let remotes = remote_fragments(executor, &distributed).await?;
            Ok(remote::gather(executor, &distributed, local, remotes))
        }
        Distribution::Shuffled(shuffled) => Ok(remote::shuffle(
            executor,
            shuffled,
            schema_of(&plan.columns),
        )),
    }
}

/// The fragments of a distributed scan that other nodes run.
pub(super) async fn remote_fragments(
    executor: &Arc<Executor>,
    distributed: &DistributedScan,
) -> Result<Vec<RemoteFragment>, SqlError> {
    let mut remotes = Vec::new();
    for (node, placement) in distributed.remote_fragments() {
        remotes.push(remote_fragment(executor, distributed, node, placement).await?);
    }
    Ok(remotes)
}

/// A fragment for `node`, with the same fragment lowered here as a fallback in case that node cannot run it.
async fn remote_fragment(
    executor: &Arc<Executor>,
    distributed: &DistributedScan,
    node: NodeId,
    placement: Placement,
) -> Result<RemoteFragment, SqlError> {
    let Placement {
        fragment: part,
        fragment_stats,
        ..
    } = placement;
    let fallback = part.lowered(&executor.cx, &distributed.rows_read).await?;
    Ok(RemoteFragment {
        node,
        fragment: part,
        fallback: Some(fallback),
        fragment_stats,
    })
}

/// Concatenates the output of a distributed scan's fragments in key order.
async fn gather_ordered(
    executor: &Arc<Executor>,
    plan: &Plan,
    distributed: &DistributedScan,
) -> Result<Arc<dyn ExecutionPlan>, SqlError> {
    let mut placed = Vec::new();
    for placement in distributed.in_order() {
        placed.push(match placement.node {
            None => {
                let part = placement.fragment;
                PreparedFragment::Local(part.lowered(&executor.cx, &distributed.rows_read).await?)
            }
            Some(node) => PreparedFragment::Remote(
                remote_fragment(executor, distributed, node, placement).await?,
            ),
        });
    }
    let schema = schema_of(&plan.columns);
    Ok(remote::in_order(executor, distributed, schema, placed))
}

/// A lowered plan with its columns in this order.
pub fn with_columns(
    lowered: Lowered,
    columns: &[Column],
) -> Result<Arc<dyn ExecutionPlan>, SqlError> {
    let Lowered {
        exec,
        columns: produced,
    } = lowered;
    if produced
        .iter()
        .map(|c| c.id)
        .eq(columns.iter().map(|c| c.id))
    {
        return Ok(exec);
    }
    let order = column_positions(&Slots::new(&produced), columns)?;
    let projections = order.into_iter().zip(columns).map(|(at, column)| {
        let alias = format!("c{}", column.id.0);
        ProjectionExpr {
            expr: Arc::new(DfColumn::new(&alias, at)),
            alias,
        }
    });
    let projections: Vec<_> = projections.collect();
    let exec = ProjectionExec::try_new(projections, exec).map_err(from_datafusion)?;
    Ok(Arc::new(exec))
}

/// The internal error for a plan that does not have the shape that the caller requires.
pub(super) fn unexpected() -> SqlError {
    SqlError::internal("an operator of another kind was expected")
}

/// Whether Arrow's equality and order of a type's values are PostgreSQL's.
pub(super) fn compares_natively(ty: PgType) -> bool {
    !sort_key::needs_key(ty.oid)
        && !ty.has_blanks()
        && !matches!(ty.oid, Oid::FLOAT4 | Oid::FLOAT8 | Oid::TIMETZ)
}

/// The one expression of a list.
pub(super) fn single_expr(exprs: Vec<Arc<Expr>>) -> Result<Arc<Expr>, SqlError> {
    exprs.into_iter().next().ok_or_else(unexpected)
}

/// All rows of a lowered plan.
async fn collect(
    executor: &Arc<Executor>,
    lowered: Lowered,
) -> Result<Vec<Vec<pontoon_types::Datum>>, SqlError> {
    let mut stream = lowered
        .exec
        .execute(0, executor.cx.node_resources.task_context())
        .map_err(from_datafusion)?;
    let mut rows = Vec::new();
    while let Some(batch) = stream.next().await {
        let batch = batch.map_err(from_datafusion)?;
        executor.reserve_rows(batch.num_rows(), lowered.columns.len())?;
        rows_of(
            batch.columns(),
            batch.num_rows(),
            &lowered.columns,
            &mut rows,
        )?;
    }
    Ok(rows)
}

/// Runs the subqueries of `exprs` and builds their evaluator. `None` if the row engine must evaluate them: a
/// subquery is correlated, or eager evaluation or the order of calls would be observable.
pub(super) async fn prepare_exprs(
    executor: &Arc<Executor>,
    exprs: Vec<Expr>,
    columns: &[Column],
) -> Result<Option<(Arc<Evaluator>, Vec<Arc<Expr>>)>, SqlError> {
    // Batch evaluation finishes one call for all rows before the next call, so `currval` would not see the
    // `nextval` of its own row.
    if exprs.iter().map(sequence_calls).sum::<usize>() > 1 {
        return Ok(None);
    }
    let exprs: Vec<Arc<Expr>> = exprs.into_iter().map(Arc::new).collect();
    let mut results: SubqueryResults = Vec::new();
    for expr in &exprs {
        let mut queries = Vec::new();
        free::subqueries(expr, &mut queries);
        let by_row = |q: &&Subquery| !free::of_subquery(q).is_empty() || is_volatile_rel(&q.rel);
        if queries.iter().any(by_row) {
            return Ok(None);
        }
        for query in queries {
            let slots = Slots::default();
            let env = Env::new(&slots, &[], None);
            match executor.subquery(query, &env).await {
                Ok(rows) => results.push((query.id, rows)),
                // The row engine raises the error only if a row needs the subquery. A context shows that
                // the error comes from a function.
                Err(e) if e.is_data_error() || e.context.is_some() => return Ok(None),
                Err(e) => return Err(e),
            }
        }
    }
    let evaluator = Evaluator::new(executor.cx.clone(), columns, results);
    Ok(Some((Arc::new(evaluator), exprs)))
}

/// How many calls in an expression move or read a sequence.
fn sequence_calls(expr: &Expr) -> usize {
    let names = ["nextval", "currval", "lastval", "setval"];
    let mut calls =
        usize::from(matches!(expr, Expr::Call { function, .. } if names.contains(&function.name)));
    with_stack(|| expr.for_each_child(&mut |child| calls += sequence_calls(child)));
    calls
}

/// Runs a plan on the row engine over lowered `inputs`: once, or with `by_batch` once per input batch.
pub(super) fn on_row_engine(
    executor: &Arc<Executor>,
    mut plan: Plan,
    inputs: Vec<Input>,
    by_batch: bool,
) -> Lowered {
    if !inputs.is_empty() {
        // Its batches are measured, not its runs.
        plan.id = 0;
    }
    let columns = plan.columns.clone();
    Lowered {
        exec: bridge(executor, plan, inputs, by_batch),
        columns,
    }
}

/// Runs an operator of one input by the row engine over a lowered input.
pub(super) fn bridge_unary(
    executor: &Arc<Executor>,
    plan: &Plan,
    below: Lowered,
    by_batch: bool,
) -> Result<Lowered, SqlError> {
    let mut copy = plan.clone();
    // The flag says whether the operator's output begins with its input's columns.
    let unary = match &mut copy.op {
        Op::ProjectSet { input, .. } | Op::Window { input, .. } => Some((input, true)),
        Op::Filter { input, .. }
        | Op::Distinct { input, .. }
        | Op::Sort { input, .. }
        | Op::Limit { input, .. } => Some((input, true)),
        Op::Project { input, .. } | Op::Aggregate { input, .. } => Some((input, false)),
        _ => None,
    };
    let Some((input, passes_columns)) = unary else {
        return Err(unexpected());
    };
    let input_width = input.columns.len();
    input.columns.clone_from(&below.columns);
    let cte = detach(input);
    if passes_columns {
        let own = copy.columns.split_off(input_width.min(copy.columns.len()));
        copy.columns = below.columns.iter().cloned().chain(own).collect();
    }
    let input = Input {
        cte,
        exec: below.exec,
        columns: below.columns,
    };
    Ok(on_row_engine(executor, copy, vec![input], by_batch))
}

async fn project(
    executor: &Arc<Executor>,
    plan: &Plan,
    input: &Plan,
    exprs: &[Expr],
) -> Result<Lowered, SqlError> {
    let below = lower(executor, input).await?;
    let Some((evaluator, exprs)) = prepare_exprs(executor, exprs.to_vec(), &below.columns).await?
    else {
        return bridge_unary(executor, plan, below, true);
    };
    let projections: Vec<ProjectionExpr> = exprs
        .into_iter()
        .zip(&plan.columns)
        .map(|(expr, column)| ProjectionExpr {
            alias: format!("c{}", column.id.0),
            expr: physical(&evaluator, expr, &below),
        })
        .collect();
    let exec = ProjectionExec::try_new(projections, below.exec).map_err(from_datafusion)?;
    Ok(Lowered {
        exec: Arc::new(exec),
        columns: plan.columns.clone(),
    })
}

/// Lowers an expression; plain columns become native DataFusion columns.
pub(super) fn physical(
    evaluator: &Arc<Evaluator>,
    expr: Arc<Expr>,
    below: &Lowered,
) -> Arc<dyn PhysicalExpr> {
    if let Expr::Column(id, _) = expr.as_ref()
        && let Some(at) = evaluator.slots.get(*id)
        && let Some(field) = below.exec.schema().fields().get(at)
    {
        return Arc::new(DfColumn::new(field.name(), at));
    }
    VectorExpr::physical(Arc::clone(evaluator), expr, Form::Plain)
}
