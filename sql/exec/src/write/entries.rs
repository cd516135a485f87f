//! Finds a row's key values in an index: evaluates key expressions and the predicate of a partial index.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::definitions::index::BoundIndex;
use pontoon_catalog::desc::{IndexDesc, TableDesc};
use pontoon_catalog::table::key::IndexedRow;
use pontoon_plan::eval::{eval, holds};
use pontoon_types::Datum;
use pontoon_types::context::fixed_settings::FixedSettings;

use super::completion::ByPosition;
use crate::context::ExecContext;

/// Refuses an empty range in a key WITHOUT OVERLAPS, since that overlaps not even itself.
fn check_period(table: &TableDesc, index: &IndexDesc, row: &[Datum]) -> Result<(), SqlError> {
    let position = index.columns.last().map_or(0, |key| key.column);
    match (table.columns.get(position), row.get(position)) {
        (Some(column), Some(Datum::Other(period))) if period.is_empty_range() => {
            let message = format!(
                "empty WITHOUT OVERLAPS value found in column \"{}\" in relation \"{}\"",
                column.name, table.name
            );
            Err(SqlError::new(SqlState::CHECK_VIOLATION, message))
        }
        _ => Ok(()),
    }
}

/// The key values of `row` in `index`; `None` if a partial index has no entry for the row.
pub(crate) fn indexed_row<'a>(
    table: &TableDesc,
    index: &'a IndexDesc,
    row: &'a [Datum],
    cx: &ExecContext,
) -> Result<Option<IndexedRow<'a>>, SqlError> {
    if index.temporal.is_some() {
        check_period(table, index, row)?;
    }
    if !index.is_partial_or_has_expressions() {
        return Ok(Some(IndexedRow::of_columns(index, row)));
    }
    let bound = BoundIndex::of(&cx.for_stored_expressions(), table, index)?;
    let (input, context) = (ByPosition(row), &FixedSettings(cx.eval.as_ref()));
    // First the predicate: a key expression may fail for the rows that it excludes.
    if let Some(predicate) = &bound.predicate
        && !holds(predicate, &input, context, &[])?
    {
        return Ok(None);
    }
    let values = bound.keys.iter().map(|key| eval(key, &input, context, &[]));
    let values = values.collect::<Result<_, _>>()?;
    Ok(Some(IndexedRow::of_values(index, values)))
}
