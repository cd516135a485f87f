//! Runs a query on the row engine (a row-at-a-time interpreter) or, if the query is large, on DataFusion, and
//! streams or collects its rows.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use pontoon_base::error::SqlError;
use pontoon_base::scheduling;
use pontoon_bind::tree::{BoundQuery, Column, Expr};
use pontoon_plan::node::{Access, Op, Plan};
use pontoon_plan::prune::children;
use pontoon_plan::result::{Outcome, RowBatch, RowSource, RowsTag};
use pontoon_types::Datum;

use crate::context::{ExecContext, NodeResources};
use crate::prepared::Executable;
use crate::rows::{Executor, Slots, limits_volatile_calls};
use crate::vector;
use crate::write::Returned;

/// Rows of one batch to the client.
const BATCH_ROWS: usize = 1_024;

/// Rows that were computed before the client reads them.
pub struct Materialised {
    rows: std::vec::IntoIter<Vec<Datum>>,
}

impl Materialised {
    /// A source of these rows.
    pub fn new(rows: Vec<Vec<Datum>>) -> Self {
        Self {
            rows: rows.into_iter(),
        }
    }
}

impl RowSource for Materialised {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<RowBatch>, SqlError>> {
        let rows: Vec<_> = self.rows.by_ref().take(BATCH_ROWS).collect();
        let batch = (!rows.is_empty()).then_some(RowBatch::Rows(rows));
        async move { Ok(batch) }.boxed()
    }
}

/// A table of up to this many rows is read whole by the row engine.
const SMALL_TABLE_ROWS_MAX: f64 = 500.0;

/// Whether DataFusion is worth its set-up: the plan reads a whole table that is not known to be small, a
/// large key range, or the input of a plan fragment.
pub fn is_worth_vectorizing(plan: &Plan, node_resources: &NodeResources) -> bool {
    match &plan.op {
        Op::Scan(scan) => match &scan.access {
            Access::Full => node_resources
                .row_estimate(scan.table.storage)
                .is_none_or(|n| n > SMALL_TABLE_ROWS_MAX),
            Access::Key(access) => !access.unique && plan.rows > SMALL_TABLE_ROWS_MAX,
            Access::Inverted(_) => plan.rows > SMALL_TABLE_ROWS_MAX,
            Access::Part(_) => true,
        },
        Op::ExchangeInput(_) => true,
        // Only the row engine takes locks.
        Op::Lock { .. } => false,
        // The first rows of a scan: the row engine stops when it has them.
        Op::Limit {
            input,
            limit: Some(Expr::Const(n, _)),
            ..
        } if is_scan(input) && n.as_i64().is_some_and(|n| n <= SMALL_LIMIT) => false,
        Op::Limit {
            input,
            limit: Some(Expr::Param(..)),
            ..
        } if is_scan(input) => false,
        // DataFusion would call the function for a whole batch.
        _ if limits_volatile_calls(plan) => false,
        Op::Join {
            lateral: true,
            left,
            ..
        } => is_worth_vectorizing(left, node_resources),
        _ => children(plan)
            .into_iter()
            .any(|p| is_worth_vectorizing(p, node_resources)),
    }
}

/// A LIMIT up to this many rows over a plain scan is run by the row engine.
const SMALL_LIMIT: i64 = 1_000;

/// Whether a plan only scans, so that the row engine stops when it has enough rows.
pub fn is_scan(plan: &Plan) -> bool {
    match &plan.op {
        // A plan fragment's scan (`Part`) reports how many rows it read; only DataFusion's scan counts them.
        Op::Scan(scan) => !matches!(scan.access, Access::Part(_)),
        Op::Project { input, .. } => is_scan(input),
        Op::Append { branches, .. } => branches.iter().all(is_scan),
        _ => false,
    }
}

/// Total rows of a plan's operators above which the statement moves to the thread pool for long statements.
const SHORT_PLAN_ROWS_MAX: f64 = 1_000.0;

/// Estimates the total rows that a plan's operators process.
fn estimated_rows(plan: &Plan) -> f64 {
    let below: f64 = children(plan).into_iter().map(estimated_rows).sum();
    let own = match &plan.op {
        // No estimate is available.
        Op::Virtual { .. } | Op::Function { .. } | Op::ProjectSet { .. } | Op::With { .. } => {
            f64::INFINITY
        }
        Op::Join {
            left, right, keys, ..
        } if keys.is_empty() => left.rows * right.rows,
        _ => plan.rows,
    };
    below + own
}

/// Runs a query.
pub async fn run(
    query: &BoundQuery,
    executable: &Executable,
    cx: ExecContext,
) -> Result<Outcome, SqlError> {
    let (plan, wanted) = executable.plan(&cx)?;
    let tag = RowsTag::Counted("SELECT");
    let columns = Arc::clone(&query.output);
    // A lock may force a statement retry, so no row is sent before all are locked.
    if is_worth_vectorizing(&plan, &cx.node_resources) && !query.takes_locks {
        let executor = Executor::new(cx.clone());
        let source = vector::stream(&executor, &plan, &wanted).await?;
        return Ok(Outcome::Rows {
            columns,
            source,
            tag,
        });
    }
    let rows = collect(plan, &wanted, &cx).await?;
    Ok(Outcome::Rows {
        columns,
        source: Box::new(Materialised::new(rows)),
        tag,
    })
}

/// Runs a query and collects its rows.
pub(crate) async fn run_to_end(
    executable: &Executable,
    cx: &ExecContext,
) -> Result<Returned, SqlError> {
    let (plan, wanted) = executable.plan(cx)?;
    let rows = collect(plan, &wanted, cx).await?;
    Ok(Returned {
        count: rows.len(),
        rows,
    })
}

/// All rows of a plan, with the wanted columns in their order.
pub async fn collect(
    plan: Arc<Plan>,
    wanted: &[Column],
    cx: &ExecContext,
) -> Result<Vec<Vec<Datum>>, SqlError> {
    if !is_worth_vectorizing(&plan, &cx.node_resources) {
        return collect_by_rows(&plan, wanted, cx).await;
    }
    collect_by_batches(&Executor::new(cx.clone()), &plan, wanted, None).await
}

/// Collects rows through DataFusion. Stops after the batch that reaches `enough` rows.
pub async fn collect_by_batches(
    executor: &Arc<Executor>,
    plan: &Arc<Plan>,
    wanted: &[Column],
    enough: Option<u64>,
) -> Result<Vec<Vec<Datum>>, SqlError> {
    let cx = &executor.cx;
    let mut source = vector::stream(executor, plan, wanted).await?;
    let mut out = Vec::new();
    while enough.is_none_or(|enough| (out.len() as u64) < enough)
        && let Some(batch) = source.next().await?
    {
        match batch {
            RowBatch::Rows(rows) => out.extend(rows),
            RowBatch::Columns { columns, rows } => {
                vector::rows_of(&columns, rows, wanted, &mut out)?;
            }
        }
        // A rough estimate: 24 bytes per row and 24 per value.
        if out.len().saturating_mul(24 + wanted.len() * 24) > cx.node_resources.memory_max() {
            return Err(SqlError::new(
                pontoon_base::error::SqlState::OUT_OF_MEMORY,
                "out of memory",
            ));
        }
    }
    Ok(out)
}

/// Collects rows through the row engine.
pub async fn collect_by_rows(
    plan: &Plan,
    wanted: &[Column],
    cx: &ExecContext,
) -> Result<Vec<Vec<Datum>>, SqlError> {
    if estimated_rows(plan) > SHORT_PLAN_ROWS_MAX {
        scheduling::move_to_pool().await;
    }
    let executor = Executor::new(cx.clone());
    let rows = executor.run(plan, None, None).await?;
    project(rows, &plan.columns, wanted)
}

/// Projects rows onto the wanted columns.
pub(crate) fn project(
    rows: Vec<Vec<Datum>>,
    columns: &[Column],
    wanted: &[Column],
) -> Result<Vec<Vec<Datum>>, SqlError> {
    if columns.iter().map(|c| c.id).eq(wanted.iter().map(|c| c.id)) {
        return Ok(rows);
    }
    let slots = Slots::new(columns);
    let order = column_positions(&slots, wanted)?;
    Ok(rows
        .into_iter()
        .map(|row| {
            order
                .iter()
                .map(|i| row.get(*i).cloned().unwrap_or_default())
                .collect()
        })
        .collect())
}

/// The positions of the wanted columns.
pub fn column_positions(slots: &Slots, wanted: &[Column]) -> Result<Vec<usize>, SqlError> {
    wanted
        .iter()
        .map(|c| slots.get(c.id))
        .collect::<Option<Vec<_>>>()
        .ok_or_else(|| SqlError::internal("a plan lacks a column"))
}
