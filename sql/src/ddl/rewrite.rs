//! Table rewrite: copies all rows to a new storage id (key prefix) within the transaction.

use std::sync::Arc;

use super::constraint::{contains_nulls, violated_check};
use super::execute::Ddl;
use crate::catalog::desc::TableDesc;
use crate::catalog::names;
use crate::catalog::temporary::storage_id;
use crate::engine::run::rows_of;
use crate::error::{SqlError, SqlState};
use crate::exec;
use crate::types::{Datum, PgType, typmod};

/// `table` without the constraints that copied rows need not satisfy: the domains of the columns that are not
/// `changed`, NOT VALID checks, and its partition bound.
pub(super) fn for_copied_rows(table: &TableDesc, changed: &[(usize, String)]) -> Arc<TableDesc> {
    let mut table = table.clone();
    table.checks.retain(|check| !check.not_valid);
    table.inheritance.bound = None;
    for (position, column) in table.columns.iter_mut().enumerate() {
        if changed.iter().all(|(other, _)| *other != position) {
            column.domain = None;
        }
    }
    Arc::new(table)
}

/// Rewords the error of an insert into `table` for a row that the table already had.
fn as_stored_row(table: &TableDesc, error: SqlError) -> SqlError {
    // A domain's violation names no table.
    match (error.state, &error.table, &error.column, &error.constraint) {
        (SqlState::NOT_NULL_VIOLATION, Some(_), Some(column), _) => contains_nulls(table, column),
        (SqlState::CHECK_VIOLATION, Some(_), _, Some(check)) => violated_check(table, check),
        _ => error,
    }
}

impl Ddl {
    /// Replaces `old` with `new` and copies the rows. `changed` maps positions in `new` to expressions over
    /// the old columns; other columns are copied from `old` by name.
    pub(crate) async fn rewrite(
        &mut self,
        old: &Arc<TableDesc>,
        new: TableDesc,
        changed: &[(usize, String)],
    ) -> Result<(), SqlError> {
        self.rewrite_with(old, new, changed, None).await
    }

    /// [`Self::rewrite`] that also passes every value through `convert`.
    pub(super) async fn rewrite_with(
        &mut self,
        old: &Arc<TableDesc>,
        mut new: TableDesc,
        changed: &[(usize, String)],
        convert: Option<&(dyn Fn(&Datum) -> Datum + Sync)>,
    ) -> Result<(), SqlError> {
        self.lock_out_writers(old.oid).await?;
        let before = self.change.snapshot_so_far();
        let exprs: Vec<String> = new
            .live_columns()
            .map(
                |(position, column)| match changed.iter().find(|(p, _)| *p == position) {
                    Some((_, expr)) => format!("({expr})"),
                    None => names::always_quoted(&column.name),
                },
            )
            .collect();
        new.storage = storage_id(new.schema, self.new_oid().await?);
        for column in &mut new.columns {
            // Every new row stores all columns, so none needs the value for rows older than ADD COLUMN.
            column.missing = None;
        }
        let sql = format!(
            "SELECT {} FROM ONLY {}",
            exprs.join(", "),
            names::quote_qualified(&old.schema_name, &old.name)
        );
        let (mut source, columns) = self.runner.stream(&before, &sql).await?;
        let new = for_copied_rows(&*self.change.put_table(new)?, changed);
        let after = self.change.snapshot_so_far();
        let context = self.runner.context(&after, Arc::from([]));
        let live = new.live_columns().enumerate();
        let changed_types: Vec<(usize, PgType)> = live
            .filter(|(_, (position, _))| changed.iter().any(|(p, _)| p == position))
            .map(|(at, (_, column))| (at, column.ty))
            .collect();
        while let Some(batch) = source.next().await? {
            let mut rows = rows_of(batch, &columns);
            for (at, ty) in &changed_types {
                for value in rows.iter_mut().filter_map(|row| row.get_mut(*at)) {
                    *value = typmod::apply(std::mem::take(value), *ty, false)?;
                }
            }
            if let Some(convert) = convert {
                rows.iter_mut()
                    .flatten()
                    .for_each(|value| *value = convert(value));
            }
            let inserted = exec::insert_in_batches(&new, rows, &context).await;
            inserted.map_err(|error| as_stored_row(&new, error))?;
        }
        // The inserts do not check deferrable keys and exclusion constraints; a backfill does.
        for index in new
            .indexes
            .iter()
            .filter(|i| i.deferral.is_deferrable() || i.is_exclusion())
        {
            exec::backfill_index(&new, index, &context).await?;
        }
        self.change.drop_storage(old.storage)
    }
}
