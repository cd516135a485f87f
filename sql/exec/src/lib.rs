//! Runs bound statements.
//!
//! [`execute`] first tries a point plan ([`point`]): the fast path that bypasses the planner for
//! INSERT of VALUES and for reads, updates and deletes by unique key. Otherwise a query
//! is planned ([`pontoon_plan`]) and run row by row ([`rows`]) or through DataFusion ([`vector`]),
//! and a write is such a query whose rows are materialised first and then applied (`write`).
//! After a write, [`integrity`] checks foreign keys, deferrable unique keys and exclusion constraints against
//! its row changes ("events"). Nothing here begins or ends transactions.
//!
//! * `Executable`: a bound statement with its cached point plan and query plan.
//! * `steps`: runs MERGE, or a statement with writes in WITH, as a sequence of queries and writes.
//! * `reader`: reads a table's rows. `search`: finds rows through inverted indexes (`gin`, `gist`).
//! * `NodeResources`: the memory pool, spill files and caches that a node's statements share.
//! * `rerun`: the signal to retry a statement whose read timestamp has advanced.
//! * `stages`: runs a query across nodes. `peers`: the requests between them.
//! * `analyze`: computes the statistics of a table.
//! * `measure`: the rows and times of operators, for EXPLAIN ANALYZE.
//! * `ColumnCache`: caches table data as columns for scans, in memory and in Parquet files.
//! * `delete_storage`: deletes all rows and index entries of a table.

// Nested async state machines exceed the default recursion limit.
#![recursion_limit = "256"]
#![allow(
    missing_docs,
    reason = "`pub` here means visible to the other SQL crates"
)]
#![cfg_attr(
    test,
    allow(
        clippy::cast_possible_truncation,
        clippy::too_many_lines,
        reason = "tests cast small numbers and list many cases"
    )
)]

pub mod analyze;
pub mod context;
pub mod error;
pub mod explain;

pub mod integrity;
mod measure;
pub mod memory;
pub mod on_demand;
pub mod peers;
pub mod point;
pub mod prepared;
pub mod query;
pub mod reader;
pub mod rows;
mod search;
pub mod spill;
pub mod stages;
pub mod steps;
#[cfg(test)]
mod tests;
pub mod unlocked;
pub mod vector;
pub mod write;

use futures::FutureExt;
use futures::future::BoxFuture;
use pontoon_base::error::SqlError;
use pontoon_bind::tree::BoundStatement;
use pontoon_kv::PrefetchRow;
use pontoon_plan::result::Outcome;

#[cfg(test)]
use pontoon_functions as _;

pub use context::{ExecContext, NodeResources};
pub use error::{is_rerun, rerun};
pub use explain::{ExplainOptions, explain};
pub use prepared::Executable;
pub use spill::SpillFiles;
pub use vector::cache::ColumnCache;
pub use write::{
    backfill_index, delete_storage, has_row_out_of_bounds, insert_in_batches, insert_rewritten,
    insert_rows,
};

/// Runs a statement. Its writes are buffered in the transaction when this returns; the rows of a
/// large query are computed while they are read.
///
/// An error for which [`is_rerun`] holds asks the caller to run the whole statement again: its
/// transaction has moved to a newer snapshot. Nothing was written then.
pub fn execute(
    executable: &Executable,
    mut cx: ExecContext,
) -> BoxFuture<'_, Result<Outcome, SqlError>> {
    Box::pin(async move {
        executable.check_runnable(&cx.catalog, &*cx.eval)?;
        if executable.has_triggers && cx.triggers.is_none() {
            return Err(SqlError::internal("a write would skip its triggers"));
        }
        if let Some(table) = executable.target_table() {
            cx.collect_events(table);
        }
        if cx.fast_path
            && let Some(point) = executable.point()
            && let Some(outcome) = point::run(point, &cx).await?
        {
            if cx.changes_to_check.is_some() {
                integrity::run_actions_and_checks(&cx).await?;
            }
            return Ok(outcome);
        }
        let statement = &executable.statement;
        if let BoundStatement::Query(query) = statement {
            return query::run(query, executable, cx).await;
        }
        let returned = run_to_end(executable, &cx).await?;
        integrity::run_actions_and_checks(&cx).await?;
        Ok(returned.into_outcome(statement.output(), statement.tag()))
    })
}

/// Plans and runs a statement, and collects its rows.
fn run_to_end<'a>(
    executable: &'a Executable,
    cx: &'a ExecContext,
) -> BoxFuture<'a, Result<write::Returned, SqlError>> {
    match &executable.statement {
        BoundStatement::Query(_) => query::run_to_end(executable, cx).boxed(),
        BoundStatement::Steps(all) => steps::run(all, executable.position, cx).boxed(),
        _ if cx.triggers.is_some() => write::row_by_row(executable, cx).boxed(),
        BoundStatement::Insert(insert) => write::insert(insert, executable, cx).boxed(),
        BoundStatement::Update(update) => write::update(update, executable, cx).boxed(),
        BoundStatement::Delete(delete) => write::delete(delete, executable, cx).boxed(),
    }
}

/// The rows that a statement will read by key and possibly lock; `None` if unknown before execution.
pub fn rows_to_prefetch(executable: &Executable, cx: &ExecContext) -> Option<Vec<PrefetchRow>> {
    let point = executable.point().filter(|_| cx.fast_path)?;
    point.rows_to_prefetch(cx)
}
