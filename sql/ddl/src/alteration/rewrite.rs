//! Table rewrite: copies all rows to a new storage id (key prefix) within the transaction.

use std::collections::BTreeMap;
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::bind_stored_expression;
use pontoon_bind::definitions::stored::table_columns;
use pontoon_bind::tree::{ColId, Expr};
use pontoon_catalog::desc::{CatalogSnapshot, IndexDesc, TableDesc};
use pontoon_catalog::names;
use pontoon_catalog::relations::temporary::storage_id;
use pontoon_engine::run::rows_of;
use pontoon_exec::{self as exec, ExecContext};
use pontoon_plan::eval::{Row, eval};
use pontoon_types::{Datum, PgType, typmod};

use crate::execute::Ddl;
use crate::tables::constraint::{contains_nulls, violated_check};

/// The expression that gives a column its values in a rewrite.
pub(crate) enum ColumnSource {
    /// Over the old row.
    OldRow(String),
    /// Over the other columns of the new row.
    Generated(String),
}

/// By position in the new table. The other columns are copied.
pub(crate) type ColumnSources = BTreeMap<usize, ColumnSource>;

/// The values of the live columns of a table, whose positions are `positions`.
struct LiveRow<'a> {
    positions: &'a [usize],
    values: &'a [Datum],
}

impl Row for LiveRow<'_> {
    fn column(&self, id: ColId) -> Option<Datum> {
        let at = self.positions.binary_search(&(id.0 as usize)).ok()?;
        self.values.get(at).cloned()
    }
}

/// What the rows of a rewrite's query still lack: the typmods of changed columns, and generated values.
struct RowCompletion {
    /// The positions of the live columns.
    positions: Vec<usize>,
    /// The place in a row, type and generation expression of each changed column; generated ones last.
    changed: Vec<(usize, PgType, Option<Expr>)>,
}

impl RowCompletion {
    fn new(table: &TableDesc, sources: &ColumnSources, cx: &ExecContext) -> Result<Self, SqlError> {
        let (columns, mut changed) = (table_columns(&table.columns), Vec::new());
        for (at, (position, column)) in table.live_columns().enumerate() {
            let generated = match sources.get(&position) {
                None => continue,
                Some(ColumnSource::OldRow(_)) => None,
                Some(ColumnSource::Generated(text)) => Some(bind_stored_expression(
                    &cx.for_stored_expressions(),
                    text,
                    &columns,
                )?),
            };
            changed.push((at, column.ty, generated));
        }
        changed.sort_by_key(|(.., generated)| generated.is_some());
        let positions = table.live_columns().map(|(position, _)| position).collect();
        Ok(Self { positions, changed })
    }

    fn apply(&self, values: &mut [Datum], cx: &ExecContext) -> Result<(), SqlError> {
        for (at, ty, generated) in &self.changed {
            let row = LiveRow {
                positions: &self.positions,
                values,
            };
            let generated = generated
                .as_ref()
                .map(|expr| eval(expr, &row, &*cx.eval, &[]));
            if let Some(value) = values.get_mut(*at) {
                let new = generated.unwrap_or_else(|| Ok(std::mem::take(value)))?;
                *value = typmod::apply(new, *ty, false)?;
            }
        }
        Ok(())
    }
}

/// `table` without the constraints that copied rows need not satisfy: the domains of the columns that are not
/// `changed`, NOT VALID checks, and its partition bound.
pub fn for_copied_rows(table: &TableDesc, changed: &[usize]) -> Arc<TableDesc> {
    let mut table = table.clone();
    table.checks.retain(|check| !check.not_valid);
    table.inheritance.bound = None;
    for (position, column) in table.columns.iter_mut().enumerate() {
        if !changed.contains(&position) {
            column.domain = None;
        }
    }
    Arc::new(table)
}

/// `table` without the checks that name no `changed` column. Its rows satisfy those already, and the role that
/// alters the table must not run the owner's code for nothing.
pub(super) fn with_affected_checks(
    table: Arc<TableDesc>,
    changed: &[usize],
    cx: &ExecContext,
) -> Result<Arc<TableDesc>, SqlError> {
    let (mut table, stored) = (Arc::unwrap_or_clone(table), cx.for_stored_expressions());
    let columns = table_columns(&table.columns);
    for check in std::mem::take(&mut table.checks) {
        let used = bind_stored_expression(&stored, &check.expr, &columns)?.columns();
        if used.iter().any(|id| changed.contains(&(id.0 as usize))) {
            table.checks.push(check);
        }
    }
    Ok(Arc::new(table))
}

/// `table` over a copy of its rows.
pub(super) fn with_storage(mut table: TableDesc, storage: u32) -> TableDesc {
    table.storage = storage;
    for column in &mut table.columns {
        // Every new row stores all columns, so none needs the value for rows older than ADD COLUMN.
        column.missing = None;
    }
    table
}

/// Whether inserts leave the constraint of an index unchecked, which a backfill checks.
fn is_checked_by_backfill(index: &IndexDesc) -> bool {
    index.deferral.is_deferrable() || index.is_exclusion()
}

/// Rewords the error of an insert into `table` for a row that the table already had.
pub(super) fn as_stored_row(table: &TableDesc, mut error: SqlError) -> SqlError {
    // A domain's violation names no table.
    match (error.state, &error.table, &error.column, &error.constraint) {
        (SqlState::NOT_NULL_VIOLATION, Some(_), Some(column), _) => contains_nulls(table, column),
        (SqlState::CHECK_VIOLATION, Some(_), _, Some(check)) => violated_check(table, check),
        (SqlState::UNIQUE_VIOLATION, Some(_), _, Some(index)) => {
            let message = format!("could not create unique index \"{index}\"");
            let key = error
                .detail
                .as_ref()
                .and_then(|text| text.strip_suffix("already exists."));
            error.0.detail = key.map(|key| format!("{key}is duplicated."));
            error.0.message = message.into();
            error
        }
        _ => error,
    }
}

impl Ddl {
    /// Writes `new`, a table with another storage key, and copies its rows. ALTER TABLE copies them once all of
    /// its columns have changed.
    pub(crate) async fn rewrite(&mut self, new: TableDesc) -> Result<(), SqlError> {
        if let Some(changes) = &mut self.column_changes {
            changes.rewritten.insert(new.oid);
            return self.change.put_table(new).map(drop);
        }
        let before = self.change.snapshot_so_far();
        self.rewrite_from(&before, new, &ColumnSources::new(), None)
            .await
    }

    /// Writes `new` with a copy of its rows, which `before` describes. Every value passes through `convert`.
    pub(crate) async fn rewrite_from(
        &mut self,
        before: &Arc<CatalogSnapshot>,
        new: TableDesc,
        sources: &ColumnSources,
        convert: Option<&(dyn Fn(&Datum) -> Datum + Sync)>,
    ) -> Result<(), SqlError> {
        self.lock_out_writers(new.oid).await?;
        let exprs: Vec<String> = new
            .live_columns()
            .map(|(position, column)| match sources.get(&position) {
                Some(ColumnSource::OldRow(expr)) => format!("({expr})"),
                Some(ColumnSource::Generated(_)) => "NULL".to_owned(),
                None => names::always_quoted(&column.name),
            })
            .collect();
        let old_storage = new.storage;
        let storage = storage_id(new.schema, self.new_oid().await?);
        let new = with_storage(new, storage);
        let sql = format!(
            "SELECT {} FROM ONLY {}",
            exprs.join(", "),
            names::quote_qualified(&new.schema_name, &new.name)
        );
        let (mut source, columns) = self.runner.stream(before, &sql).await?;
        let changed = Vec::from_iter(sources.keys().copied());
        let mut new = for_copied_rows(&*self.change.put_table(new)?, &changed);
        let after = self.change.snapshot_so_far();
        let context = self.runner.context(&after, Arc::from([]));
        if convert.is_none() {
            new = with_affected_checks(new, &changed, &context)?;
        }
        let completion = RowCompletion::new(&new, sources, &context)?;
        while let Some(batch) = source.next().await? {
            let mut rows = rows_of(batch, &columns);
            for row in &mut rows {
                completion.apply(row, &context)?;
            }
            if let Some(convert) = convert {
                rows.iter_mut()
                    .flatten()
                    .for_each(|value| *value = convert(value));
            }
            let inserted = exec::insert_rewritten(&new, rows, &context).await;
            inserted.map_err(|error| as_stored_row(&new, error))?;
        }
        for index in new.indexes.iter().filter(|own| is_checked_by_backfill(own)) {
            exec::backfill_index(&new, index, &context).await?;
        }
        self.change.drop_storage(old_storage)
    }

    /// Writes `new` over the rows that a job has copied to `storage`.
    pub(super) async fn adopt_storage(
        &mut self,
        new: TableDesc,
        storage: u32,
        sources: &ColumnSources,
    ) -> Result<(), SqlError> {
        self.change.drop_storage(new.storage)?;
        let new = self.change.put_table(with_storage(new, storage))?;
        let after = self.change.snapshot_so_far();
        let context = self.runner.context(&after, Arc::from([]));
        // The old table has enforced the constraints on the other columns.
        let is_changed = |index: &IndexDesc| sources.keys().any(|at| index.depends_on(*at));
        for index in &new.indexes {
            if is_checked_by_backfill(index) && is_changed(index) {
                exec::backfill_index(&new, index, &context).await?;
            }
        }
        Ok(())
    }
}
