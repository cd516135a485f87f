//! What schema changes do to the policies and rules that depend on their objects.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::Privileges;
use pontoon_bind::stored_view_text;
use pontoon_catalog::access::policy::StoredCondition;
use pontoon_catalog::desc::TableDesc;
use pontoon_catalog::relations::rule::QueryHolder;
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_catalog::stored_sql::column_reference::ColumnKey;
use pontoon_types::Oid;

use crate::drop::refuse_drop;
use crate::execute::Ddl;

/// A policy or a rule that uses a column.
struct ColumnUser {
    table: Oid,
    holder: Oid,
    is_rule: bool,
    description: String,
}

impl Ddl {
    /// The stored form of a query, or of a rule's body, that a part of `table` holds.
    pub(crate) fn held_query(
        &mut self,
        table: &TableDesc,
        sql: &str,
    ) -> Result<StoredCondition, SqlError> {
        let catalog = self.change.snapshot_so_far();
        let stored = self.runner.view_text(&catalog, sql)?;
        for relation in stored.reads.iter().filter_map(|oid| catalog.relation(*oid)) {
            if relation.schema() == TEMPORARY && table.schema != TEMPORARY {
                return Err(SqlError::unsupported(
                    "a policy or a rule of a permanent table that uses a temporary one",
                ));
            }
            self.rights()
                .check_schema(relation.schema(), Privileges::USAGE)?;
        }
        Ok(StoredCondition {
            sql: stored.sql,
            names: Some(stored.names),
            depends: stored.depends,
        })
    }

    /// Describes a policy or a rule for dependency messages.
    pub(crate) fn holder_text(&self, table: &TableDesc, holder: &QueryHolder<'_>) -> String {
        let kind = if holder.is_rule { "rule" } else { "policy" };
        let relation = self.catalog().relation(table.oid);
        let relation =
            relation.map(|own| format!("{} {}", own.kind_name(), self.display_name(&own)));
        format!("{kind} {} on {}", holder.name, relation.unwrap_or_default())
    }

    pub(crate) fn remove_holder(&mut self, table: Oid, holder: Oid) -> Result<(), SqlError> {
        let mut new = Arc::unwrap_or_clone(self.table_now(table)?);
        new.row_security.policies.retain(|own| own.oid != holder);
        new.rules.retain(|own| own.oid != holder);
        self.change.put_table(new).map(drop)
    }

    /// Removes the policies and rules of other tables that use a relation.
    pub(crate) fn remove_holders_using(&mut self, relation: Oid) -> Result<(), SqlError> {
        let all = self.catalog().holders_using(relation);
        let all = all.map(|(table, holder)| (table.oid, holder.oid));
        let others = Vec::from_iter(all.filter(|(table, _)| *table != relation));
        others
            .into_iter()
            .try_for_each(|(table, holder)| self.remove_holder(table, holder))
    }

    fn holders_of_column(&mut self, column: ColumnKey) -> Vec<ColumnUser> {
        if self.catalog().users_of(column.0).next().is_none() {
            return Vec::new();
        }
        let catalog = self.change.snapshot_so_far();
        let uses_it = |held: &&StoredCondition| {
            let text = self
                .runner
                .with_bind_context(&catalog, |cx| stored_view_text(cx, held.query()));
            text.is_ok_and(|text| {
                text.used_columns.contains(&column) || text.aliased_columns.contains(&column)
            })
        };
        let using = catalog
            .users_of(column.0)
            .flat_map(|table| std::iter::repeat(table).zip(table.query_holders()))
            .filter(|(_, holder)| holder.texts.iter().any(uses_it));
        Vec::from_iter(using.map(|(table, holder)| ColumnUser {
            table: table.oid,
            holder: holder.oid,
            is_rule: holder.is_rule,
            description: self.holder_text(table, &holder),
        }))
    }

    /// Drops the policies and rules that use a column, or fails without `cascade`. `shown` names the column in the
    /// error.
    pub(crate) fn drop_holders_of_column(
        &mut self,
        column: ColumnKey,
        shown: &str,
        cascade: bool,
    ) -> Result<(), SqlError> {
        let users = self.holders_of_column(column);
        let texts = users.iter().map(|own| own.description.clone());
        if !users.is_empty() && !cascade {
            return Err(refuse_drop(
                &[shown.to_owned()],
                texts.map(|text| (text, shown.to_owned())).collect(),
            ));
        }
        self.cascade_notice(texts.collect());
        users
            .into_iter()
            .try_for_each(|own| self.remove_holder(own.table, own.holder))
    }

    /// Fails if a policy or a rule uses a column whose type changes.
    pub(crate) fn check_no_holder_of_column(
        &mut self,
        column: ColumnKey,
        name: &str,
    ) -> Result<(), SqlError> {
        let Some(user) = self.holders_of_column(column).into_iter().next() else {
            return Ok(());
        };
        let detail = format!("{} depends on column \"{name}\"", user.description);
        if user.is_rule {
            return Err(super::view_use::used_by_rule(detail));
        }
        let message = "cannot alter type of a column used in a policy definition";
        Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_detail(detail))
    }
}
