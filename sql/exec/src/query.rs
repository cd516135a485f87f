//! Runs a query on the row engine (a row-at-a-time interpreter) or, if the query is large, on DataFusion, and
//! streams or collects its rows.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use pontoon_base::admission::{self, Admission};
use pontoon_base::error::SqlError;
use pontoon_base::scheduling;
use pontoon_bind::tree::{BoundQuery, Column, Expr};
use pontoon_plan::demand::calls_on_demand;
use pontoon_plan::node::{Access, Op, Plan};
use pontoon_plan::prune::children;
use pontoon_plan::result::{Outcome, RowBatch, RowSource, RowsTag};
use pontoon_types::Datum;
use pontoon_types::registry::Meaning;

use crate::context::ExecContext;
use crate::prepared::Executable;
use crate::rows::{Executor, Slots};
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

/// The estimated microseconds from which a statement moves to the thread pool for long statements.
const LONG_PLAN_COST_MIN: f64 = 1_500.0;

/// Whether a plan is estimated to take long.
pub(crate) fn is_long(plan: &Plan) -> bool {
    plan.cost.total >= LONG_PLAN_COST_MIN
}

/// Whether a plan calls a function that returns a set, which cannot yield however many rows it makes.
fn has_set_function(plan: &Plan) -> bool {
    // An array among the parameters is short, or the statement has moved already.
    matches!(&plan.op, Op::Function { function, args, .. } if function.meaning() != Meaning::Unnest || !matches!(args.as_slice(), [Expr::Param(..)]))
        || matches!(plan.op, Op::ProjectSet { .. })
        || children(plan).into_iter().any(has_set_function)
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
    let enough = cx
        .enough_rows
        .filter(|_| query.takes_locks || calls_on_demand(&plan));
    // A lock may force a statement retry, so no row is sent before all are locked.
    if plan.starts_datafusion() && !query.takes_locks && enough.is_none() {
        let reader = Some(cx.snapshot());
        let executor = Executor::new(ExecContext { reader, ..cx });
        let source = vector::stream(&executor, &plan, &wanted).await?;
        return Ok(Outcome::Rows {
            columns,
            source,
            tag,
        });
    }
    let rows = match enough {
        None => collect(plan, &wanted, &cx).await?,
        enough => first_rows(&plan, &wanted, &cx, enough).await?,
    };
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
    if !plan.starts_datafusion() {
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
    first_rows(plan, wanted, cx, None).await
}

/// [`collect_by_rows`] that may stop once it has `enough` rows.
pub(crate) async fn first_rows(
    plan: &Plan,
    wanted: &[Column],
    cx: &ExecContext,
    enough: Option<u64>,
) -> Result<Vec<Vec<Datum>>, SqlError> {
    let is_long = is_long(plan);
    let _admission = match is_long {
        true => admission::admit().await?,
        false => Admission::default(),
    };
    if is_long || has_set_function(plan) {
        scheduling::move_to_pool().await;
    }
    let executor = Executor::new(cx.clone());
    let rows = executor.run(plan, None, enough).await?;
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
