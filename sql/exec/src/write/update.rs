//! UPDATE and DELETE.

use futures::FutureExt;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt::InterruptCounter;
use pontoon_bind::tree::{BoundDelete, BoundUpdate, Column, Expr, Returning};
use pontoon_catalog::desc::TableDesc;
use pontoon_catalog::table::key;
use pontoon_plan::eval::eval;
use pontoon_types::Datum;

use super::batches::{BatchedWrite, Batching, reads_once};
use super::capture::check_statement;
use super::change::RowChange;
use super::completion::{RowCompleter, RowRules};
use super::partition::all_or_nothing;
use super::returning::Returned;
use super::written_rows::WrittenRows;
use crate::context::ExecContext;
use crate::prepared::Executable;
use crate::rows::{Env, Slots};

/// Extracts a row of `width` values from a source row. `columns` pairs a position in the table with the source column
/// that holds its value; other positions are NULL.
pub(super) fn row_of(
    width: usize,
    columns: &[(usize, Column)],
    slots: &Slots,
    row: &[Datum],
) -> Vec<Datum> {
    let mut out = vec![Datum::Null; width];
    for (position, column) in columns {
        let value = slots.get(column.id).and_then(|s| row.get(s));
        if let (Some(place), Some(value)) = (out.get_mut(*position), value) {
            *place = value.clone();
        }
    }
    out
}

/// The keys of the rows that a statement has changed, so that a row which a join returns twice changes once.
/// `None` if the source cannot repeat a row.
pub(super) struct ChangedRows(pub(super) Option<WrittenRows>);

impl ChangedRows {
    /// Whether the statement has not changed a row yet, here or in an earlier *step*: another write in WITH, or
    /// another action of MERGE. In MERGE a second change is an error.
    pub(super) fn insert_if_new(
        &mut self,
        table: &TableDesc,
        row: &[Datum],
        cx: &ExecContext,
    ) -> Result<bool, SqlError> {
        if self.0.is_none() && cx.step.is_none() {
            return Ok(true);
        }
        let row_key = key::row_key(table, row)?;
        let is_new = !cx.is_written_by_step(&row_key)
            && self
                .0
                .as_mut()
                .map_or(Ok(true), |seen| seen.insert(row_key))?;
        if !is_new && cx.step.as_ref().is_some_and(|step| step.is_merge_action) {
            let message = "MERGE command cannot affect row a second time";
            return Err(
                SqlError::new(SqlState::CARDINALITY_VIOLATION, message).with_hint(
                    "Ensure that not more than one source row matches any one target row.",
                ),
            );
        }
        Ok(is_new)
    }
}

/// Copies the new values from a source row into `row`.
pub(super) fn assign(update: &BoundUpdate, row: &mut [Datum], slots: &Slots, source: &[Datum]) {
    for (position, column) in &update.set {
        let value = slots.get(column.id).and_then(|s| source.get(s));
        if let (Some(place), Some(value)) = (row.get_mut(*position), value) {
            *place = value.clone();
        }
    }
}

/// Runs UPDATE.
pub async fn update(
    update: &BoundUpdate,
    executable: &Executable,
    cx: &ExecContext,
) -> Result<Returned, SqlError> {
    check_statement(&update.table, true, cx)?;
    let cx = &*cx.for_subqueries(update.tests.iter());
    if let Some(tree) = &update.tree {
        return all_or_nothing(
            cx,
            super::tree::update(update, tree, executable, cx).boxed(),
        )
        .await;
    }
    let table = &update.table;
    let (plan, wanted) = executable.plan(cx)?;
    let mut seen = ChangedRows((!reads_once(&plan)).then(WrittenRows::default));
    let slots = Slots::new(&wanted);
    let completer = RowCompleter::new(None);
    let mut batches = BatchedWrite::start(plan, &wanted, cx, Batching::ExchangingKeys).await?;
    let mut returned = Returned::default();
    while let Some(sources) = batches.next(table).await? {
        let (changes, source_rows) =
            changes_of(update, sources, &slots, &completer, &mut seen, cx).await?;
        batches.apply(table, &changes).await?;
        returned.count += changes.len();
        return_updated(
            update.returning.as_ref(),
            &update.returning_row,
            &changes,
            &source_rows,
            &slots,
            cx,
            &mut returned.rows,
        )?;
        batches.check_returning_memory(returned.rows.len(), table.columns.len())?;
    }
    batches.apply_postponed().await?;
    batches.end()?;
    Ok(returned)
}

/// Computes the changes for a batch, and keeps the source rows for RETURNING.
async fn changes_of(
    update: &BoundUpdate,
    sources: Vec<Vec<Datum>>,
    slots: &Slots,
    completer: &RowCompleter,
    seen: &mut ChangedRows,
    cx: &ExecContext,
) -> Result<(Vec<RowChange>, Vec<Vec<Datum>>), SqlError> {
    let (table, rules) = (&update.table, RowRules::of(&update.table, cx)?);
    let (mut changes, mut source_rows) = (Vec::with_capacity(sources.len()), Vec::new());
    let mut steps = InterruptCounter::default();
    for source in sources {
        steps.steps(source.len())?;
        let old = row_of(table.columns.len(), &update.old, slots, &source);
        if !seen.insert_if_new(table, &old, cx)? {
            continue;
        }
        let mut new = old.clone();
        assign(update, &mut new, slots, &source);
        completer
            .finish(&rules, Some(&old), &mut new, &update.tests, cx)
            .await?;
        changes.push(RowChange {
            old: Some(old),
            new: Some(new),
        });
        if update.returning.is_some() {
            source_rows.push(source);
        }
    }
    Ok((changes, source_rows))
}

/// Evaluates RETURNING on the changed rows and appends the results.
pub(crate) fn return_updated(
    returning: Option<&Returning>,
    returning_row: &[(usize, Column)],
    changes: &[RowChange],
    source_rows: &[Vec<Datum>],
    slots: &Slots,
    cx: &ExecContext,
    rows: &mut Vec<Vec<Datum>>,
) -> Result<(), SqlError> {
    let Some(returning) = returning else {
        return Ok(());
    };
    let columns = returning_row.iter().map(|(_, c)| c.clone());
    let new_slots = Slots::new(&columns.collect::<Vec<_>>());
    for (change, source) in changes.iter().zip(source_rows) {
        let new = change.new.as_deref().unwrap_or_default();
        let row: Vec<Datum> = returning_row
            .iter()
            .map(|(p, _)| new.get(*p).cloned().unwrap_or_default())
            .collect();
        let outer = Env::new(slots, source, None);
        let env = Env::new(&new_slots, &row, Some(&outer));
        rows.push(evaluated(&returning.exprs, &env, cx)?);
    }
    Ok(())
}

/// Runs DELETE.
pub async fn delete(
    delete: &BoundDelete,
    executable: &Executable,
    cx: &ExecContext,
) -> Result<Returned, SqlError> {
    check_statement(&delete.table, false, cx)?;
    if let Some(tree) = &delete.tree {
        return all_or_nothing(
            cx,
            super::tree::delete(delete, tree, executable, cx).boxed(),
        )
        .await;
    }
    let table = &delete.table;
    let (plan, wanted) = executable.plan(cx)?;
    let mut seen = ChangedRows((!reads_once(&plan)).then(WrittenRows::default));
    let slots = Slots::new(&wanted);
    let mut batches = BatchedWrite::start(plan, &wanted, cx, Batching::Independent).await?;
    let mut returned = Returned::default();
    while let Some(sources) = batches.next(table).await? {
        let mut changes = Vec::with_capacity(sources.len());
        for source in sources {
            let old = row_of(table.columns.len(), &delete.old, &slots, &source);
            if !seen.insert_if_new(table, &old, cx)? {
                continue;
            }
            if let Some(returning) = &delete.returning {
                let env = Env::new(&slots, &source, None);
                returned.rows.push(evaluated(&returning.exprs, &env, cx)?);
            }
            changes.push(RowChange {
                old: Some(old),
                new: None,
            });
        }
        batches.apply(table, &changes).await?;
        returned.count += changes.len();
        batches.check_returning_memory(returned.rows.len(), table.columns.len())?;
    }
    batches.end()?;
    Ok(returned)
}

/// The values of `exprs` for the row in `env`.
pub(crate) fn evaluated(
    exprs: &[Expr],
    env: &Env<'_>,
    cx: &ExecContext,
) -> Result<Vec<Datum>, SqlError> {
    exprs
        .iter()
        .map(|e| eval(e, env, cx.eval.as_ref(), &cx.params))
        .collect()
}
