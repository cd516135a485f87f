//! Finds the views that use a column or an attribute that is dropped or gets another type. Each step also handles
//! the policies, by [`crate::rights::policy`].

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::{ViewText, stored_view_text};
use pontoon_catalog::desc::{ColumnDesc, Relation, TableDesc};
use pontoon_types::Oid;

use crate::execute::Ddl;

pub(super) fn used_by_rule(detail: String) -> SqlError {
    let message = "cannot alter type of a column used by a view or rule";
    SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_detail(detail)
}

impl Ddl {
    /// The views that depend on `table` and for which `matches` holds. Omits a view whose query does not
    /// bind: it already fails, so no change can break it.
    fn views_where(
        &mut self,
        table: Oid,
        matches: impl Fn(&ViewText) -> bool,
    ) -> Vec<Arc<TableDesc>> {
        let users = self.catalog().users_of(table);
        let mut views = Vec::from_iter(users.filter(|user| user.view.is_some()).cloned());
        if !views.is_empty() {
            let catalog = self.change.snapshot_so_far();
            views.retain(|view| {
                let text = self
                    .runner
                    .with_bind_context(&catalog, |cx| stored_view_text(cx, view.query()?).ok());
                text.is_some_and(|text| matches(&text))
            });
        }
        views
    }

    /// Drops the views and policies that use a column. Fails without `cascade` if there is one.
    pub(crate) fn drop_views_of_column(
        &mut self,
        table: &Arc<TableDesc>,
        column: &ColumnDesc,
        cascade: bool,
    ) -> Result<(), SqlError> {
        let key = (table.oid, column.attnum);
        let views = self.views_where(table.oid, |text| text.used_columns.contains(&key));
        let shown = self.display_name(&Relation::Table(Arc::clone(table)));
        let kind = if table.is_composite() {
            "composite type"
        } else {
            "table"
        };
        let shown = format!("column {} of {kind} {shown}", column.name);
        self.drop_holders_of_column(key, &shown, cascade)?;
        self.drop_entries_of_column(key, &shown, cascade)?;
        self.drop_triggers_of_column(key, &shown, cascade)?;
        self.drop_views_of(&shown, &views, cascade)?;
        // The alias list of a join or a function is positional and would shift to other columns.
        let Some(view) = self
            .views_where(table.oid, |text| text.aliased_columns.contains(&key))
            .pop()
        else {
            return Ok(());
        };
        let what = format!(
            "dropping column \"{}\", which view \"{}\" renames in FROM,",
            column.name, view.name
        );
        Err(SqlError::unsupported(what).with_hint("Drop or replace the view first."))
    }

    /// Fails if a view or a policy uses a column whose type changes.
    pub(crate) fn check_no_view_of_column(
        &mut self,
        table: &TableDesc,
        column: &ColumnDesc,
    ) -> Result<(), SqlError> {
        let key = (table.oid, column.attnum);
        let views = self.views_where(table.oid, |text| text.used_columns.contains(&key));
        let Some(view) = views.first() else {
            self.check_no_trigger_of_column(key, &column.name)?;
            self.check_no_entry_of_column(key, &column.name)?;
            return self.check_no_holder_of_column(key, &column.name);
        };
        let kind = if view.is_materialized() {
            "materialized view"
        } else {
            "view"
        };
        let detail = format!(
            "rule _RETURN on {kind} {} depends on column \"{}\"",
            view.name, column.name
        );
        Err(used_by_rule(detail))
    }
}
