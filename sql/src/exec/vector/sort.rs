//! Lowers sorts and DISTINCT to DataFusion.

use std::sync::Arc;

use arrow::compute::SortOptions;
use datafusion::physical_expr::expressions::Column as DfColumn;
use datafusion::physical_expr::{LexOrdering, PhysicalExpr, PhysicalSortExpr};
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode, PhysicalGroupBy};
use datafusion::physical_plan::sorts::sort::SortExec;

use crate::bind::tree::SortKey;
use crate::error::SqlError;
use crate::exec::error::from_datafusion;
use crate::exec::rows::Executor;
use crate::plan::node::Plan;

use super::batch_size::with_batch_limit;
use super::compact::compacted;
use super::expr::{Form, VectorExpr};
use super::lower::{Lowered, bridge_one, lower, physical, plain_key, ready};

/// Largest limit for an in-memory top-N. Larger limits use a full sort, which can spill.
const FIRST_ROWS_MAX: usize = 100_000;

/// Lowers a sort, of which at most `fetch` rows are wanted.
pub(super) async fn sort(
    executor: &Arc<Executor>,
    plan: &Plan,
    input: &Plan,
    keys: &[SortKey],
    fetch: Option<u64>,
) -> Result<Lowered, SqlError> {
    let below = lower(executor, input).await?;
    sort_of(executor, plan, below, keys, fetch).await
}

/// Sorts rows of a lowered plan.
pub(super) async fn sort_of(
    executor: &Arc<Executor>,
    plan: &Plan,
    below: Lowered,
    keys: &[SortKey],
    fetch: Option<u64>,
) -> Result<Lowered, SqlError> {
    let Some((evaluator, exprs)) = ready(
        executor,
        keys.iter().map(|k| k.expr.clone()).collect(),
        &below.columns,
    )
    .await?
    else {
        return bridge_one(executor, plan, below, false);
    };
    let ordering = LexOrdering::new(exprs.into_iter().zip(keys).map(|(expr, key)| {
        let expr = if plain_key(expr.ty().oid) {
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
    let fetch = fetch.filter(|rows| *rows <= FIRST_ROWS_MAX);
    let make = move |[input]: [_; 1]| {
        let sort = SortExec::new(ordering.clone(), compacted(input));
        Ok(Arc::new(sort.with_fetch(fetch)) as _)
    };
    Ok(Lowered {
        exec: with_batch_limit(&executor.cx.runtime, [below.exec], make)?,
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
