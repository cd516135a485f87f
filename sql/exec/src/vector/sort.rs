//! Lowers sorts and DISTINCT to DataFusion.

use std::sync::Arc;

use arrow::compute::SortOptions;
use datafusion::physical_expr::expressions::Column as DfColumn;
use datafusion::physical_expr::{LexOrdering, PhysicalExpr, PhysicalSortExpr};
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode, PhysicalGroupBy};
use datafusion::physical_plan::sorts::sort::SortExec;
use pontoon_base::error::SqlError;
use pontoon_bind::tree::SortKey;
use pontoon_plan::node::Plan;

use super::batch_size::with_batch_limit;
use super::compact::with_slices_copied;
use super::expr::{Form, VectorExpr};
use super::lower::{Lowered, bridge_unary, compares_natively, lower, physical, prepare_exprs};
use crate::error::from_datafusion;
use crate::rows::Executor;

/// Largest limit for an in-memory top-N. Larger limits use a full sort, which can spill.
const TOP_N_ROWS_MAX: usize = 100_000;

/// Lowers a sort whose consumer needs only the first `fetch` rows; it may return more.
pub(super) async fn sort(
    executor: &Arc<Executor>,
    sort_node: &Plan,
    input: &Plan,
    keys: &[SortKey],
    fetch: Option<u64>,
) -> Result<Lowered, SqlError> {
    let below = lower(executor, input).await?;
    sort_lowered(executor, sort_node, below, keys, fetch).await
}

/// Sorts the rows of `below`. The row engine runs `sort_node` if the keys cannot be computed on columns.
pub(super) async fn sort_lowered(
    executor: &Arc<Executor>,
    sort_node: &Plan,
    below: Lowered,
    keys: &[SortKey],
    fetch: Option<u64>,
) -> Result<Lowered, SqlError> {
    let Some((evaluator, exprs)) = prepare_exprs(
        executor,
        keys.iter().map(|k| k.expr.clone()).collect(),
        &below.columns,
    )
    .await?
    else {
        return bridge_unary(executor, sort_node, below, false);
    };
    let ordering = LexOrdering::new(exprs.into_iter().zip(keys).map(|(expr, key)| {
        let expr = if compares_natively(expr.ty()) {
            physical(&evaluator, expr, &below)
        } else {
            VectorExpr::physical(Arc::clone(&evaluator), expr, Form::SortKey)
        };
        let options = SortOptions {
            descending: key.descending,
            nulls_first: key.nulls_first,
        };
        PhysicalSortExpr { expr, options }
    }));
    let Some(ordering) = ordering else {
        return Ok(below);
    };
    let fetch = fetch.and_then(|rows| usize::try_from(rows).ok());
    let fetch = fetch.filter(|rows| *rows <= TOP_N_ROWS_MAX);
    let make = move |[input]: [_; 1]| {
        let sort = SortExec::new(ordering.clone(), with_slices_copied(input));
        Ok(Arc::new(sort.with_fetch(fetch)) as _)
    };
    Ok(Lowered {
        exec: with_batch_limit(&executor.cx.node_resources, [below.exec], make)?,
        columns: below.columns,
    })
}

/// Removes duplicate rows from a lowered plan.
pub(super) fn distinct(below: Lowered) -> Result<Lowered, SqlError> {
    let schema = below.exec.schema();
    let group = schema
        .fields()
        .iter()
        .enumerate()
        .map(|(i, f)| {
            let column: Arc<dyn PhysicalExpr> = Arc::new(DfColumn::new(f.name(), i));
            (column, f.name().clone())
        })
        .collect();
    let exec = AggregateExec::try_new(
        AggregateMode::Single,
        PhysicalGroupBy::new_single(group),
        Vec::new(),
        Vec::new(),
        below.exec,
        schema,
    )
    .map_err(from_datafusion)?;
    Ok(Lowered {
        exec: Arc::new(exec),
        columns: below.columns,
    })
}
