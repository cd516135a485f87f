//! Keeps views valid when the relations that they use change: finds the views of a column, and rewrites
//! their texts after a rename. Each step also handles the policies, by [`super::policy`].

use std::collections::BTreeMap;
use std::sync::Arc;

use super::execute::Ddl;
use crate::bind::{ViewText, renamed_view_text};
use crate::catalog::desc::{CatalogSnapshot, ColumnDesc, Relation, TableDesc};
use crate::error::{SqlError, SqlState};
use crate::types::Oid;

impl Ddl {
    /// The views that depend on `table` and for which `matches` holds. Omits a view whose query does not
    /// bind: it already fails, so no change can break it.
    fn views_where(
        &mut self,
        table: Oid,
        matches: impl Fn(&ViewText) -> bool,
    ) -> Vec<Arc<TableDesc>> {
        let mut views = self.dependent_views(table);
        if !views.is_empty() {
            let catalog = self.change.snapshot_so_far();
            views.retain(|view| {
                let text = self
                    .runner
                    .view_text(&catalog, view.view.as_deref().unwrap_or_default());
                text.is_ok_and(|text| matches(&text))
            });
        }
        views
    }

    /// Drops the views and policies that use a column. Fails without `cascade` if there is one.
    pub(super) fn drop_views_of_column(
        &mut self,
        table: &Arc<TableDesc>,
        column: &ColumnDesc,
        cascade: bool,
    ) -> Result<(), SqlError> {
        let key = (table.oid, column.attnum);
        let views = self.views_where(table.oid, |text| text.used_columns.contains(&key));
        let shown = self.display_name(&Relation::Table(Arc::clone(table)));
        let shown = format!("column {} of table {shown}", column.name);
        self.drop_policies_of_column(key, &shown, cascade)?;
        self.drop_views_of(&shown, &views, cascade)?;
        // An alias list, t(a, b), is positional and would shift to other columns.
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
    pub(super) fn check_no_view_of_column(
        &mut self,
        table: &TableDesc,
        column: &ColumnDesc,
    ) -> Result<(), SqlError> {
        let key = (table.oid, column.attnum);
        let views = self.views_where(table.oid, |text| text.used_columns.contains(&key));
        let Some(view) = views.first() else {
            return self.check_no_policy_of_column(key, &column.name);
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
        let message = "cannot alter type of a column used by a view or rule";
        Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_detail(detail))
    }

    /// Runs `rename`, which changes the names, schemas or column names of `relations`, and writes the new names
    /// into the views and policies that use them.
    pub(super) fn renaming(
        &mut self,
        relations: &[Oid],
        rename: impl FnOnce(&mut Self) -> Result<(), SqlError>,
    ) -> Result<(), SqlError> {
        let views = relations.iter().flat_map(|oid| self.dependent_views(*oid));
        let views: BTreeMap<Oid, Arc<TableDesc>> = views.map(|view| (view.oid, view)).collect();
        let has_policy = |oid: &Oid| self.catalog().policies_using(*oid).next().is_some();
        if views.is_empty() && !relations.iter().any(has_policy) {
            return rename(self);
        }
        let before = self.change.snapshot_so_far();
        rename(self)?;
        // A view binds the views below it, so those are rewritten first.
        let mut pending = Vec::from_iter(views.into_values());
        while !pending.is_empty() {
            let (count, mut failed) = (pending.len(), Vec::new());
            for view in pending {
                if !self.follow_rename(&before, &view)? {
                    failed.push(view);
                }
            }
            if let Some(view) = failed.first().filter(|_| failed.len() == count) {
                let what = format!(
                    "a new name that changes the meaning of view \"{}\"",
                    view.name
                );
                return Err(SqlError::unsupported(what)
                    .with_hint("Drop the view first, and create it again afterwards."));
            }
            pending = failed;
        }
        self.rename_in_policies(&before, relations)
    }

    /// Rewrites the text of one view from the names in the catalog `before` to the current ones. Returns
    /// whether that is possible.
    fn follow_rename(
        &mut self,
        before: &Arc<CatalogSnapshot>,
        view: &TableDesc,
    ) -> Result<bool, SqlError> {
        self.runner.interrupts.check()?;
        let after = self.change.snapshot_so_far();
        let sql = view.view.as_deref().unwrap_or_default();
        let text = self.runner.with_bind_context(before, |old| {
            self.runner
                .with_bind_context(&after, |new| renamed_view_text((old, new), sql, true))
        })?;
        let (Some(text), Some(now)) = (text, after.tables.get(&view.oid)) else {
            return Ok(false);
        };
        self.change.put_table(TableDesc {
            view: Some(text),
            ..TableDesc::clone(now)
        })?;
        Ok(true)
    }
}
