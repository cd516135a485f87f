//! NOT NULL as a constraint with a name, which it is for a session that reports PostgreSQL 18.

use std::collections::BTreeSet;
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::desc::{RelationKind, TableDesc};
use pontoon_catalog::names;
use pontoon_parse::statement::{AlterAction, AlterTable};
use sqlparser::ast::Ident;

use crate::execute::Ddl;
use crate::tables::constraint::duplicate_constraint;

/// A stored name of NOT NULL that another constraint of the table has too.
fn repeated_name(table: &TableDesc) -> Option<&str> {
    let mut taken = BTreeSet::from_iter(names::constraint_names(table));
    let columns = table.live_columns().filter(|(_, own)| own.not_null);
    let mut stored = columns.filter_map(|(_, own)| own.tuning.not_null_name.as_deref());
    stored.find(|name| !taken.insert(name))
}

impl Ddl {
    /// Fails if the statement has given two constraints of a table one name. PostgreSQL 15 has no such rule for NOT NULL.
    pub(crate) fn check_not_null_names(&self) -> Result<(), SqlError> {
        let was_repeated = |oid| {
            self.change
                .before()
                .tables
                .get(oid)
                .is_some_and(|own| repeated_name(own).is_some())
        };
        for table in self.change.changed_tables() {
            if let Some(name) = repeated_name(table)
                && !was_repeated(&table.oid)
                && self.reports_later_version()
            {
                return Err(duplicate_constraint(&table.name, name));
            }
        }
        Ok(())
    }

    /// Restates the actions on NOT NULL constraints as actions on their columns. `None` if the statement has none and
    /// can go on with `table`.
    pub(super) fn with_not_null_actions(
        &mut self,
        alter: &AlterTable,
        table: &Arc<TableDesc>,
    ) -> Result<Option<AlterTable>, SqlError> {
        let is_rename = |own| {
            matches!(
                own,
                &(AlterAction::Rename(_) | AlterAction::RenameColumn(..))
            )
        };
        if alter.actions.iter().any(is_rename) {
            return Ok(self.keep_not_null_names(table)?.then(|| alter.clone()));
        }
        let column_of = |constraint: &Ident| {
            let mut columns = table.live_columns().map(|(_, own)| own);
            let found = columns.find(|own| {
                own.not_null && names::not_null_name(self.catalog(), table, own) == constraint.value
            });
            let is_other = names::constraint_names(table).contains(&&*constraint.value);
            found.filter(|_| !is_other).map(|own| Ident::new(&own.name))
        };
        let restated = |action: &AlterAction| match action {
            AlterAction::DropConstraint { name, .. } => {
                Some(AlterAction::DropNotNull(column_of(name)?))
            }
            AlterAction::ValidateConstraint(name) => {
                Some(AlterAction::SetNotNull(column_of(name)?, None))
            }
            AlterAction::RenameConstraint(from, to) => {
                Some(AlterAction::SetNotNull(column_of(from)?, Some(to.clone())))
            }
            _ => None,
        };
        for action in &alter.actions {
            if let AlterAction::DropConstraint { name, .. } = action
                && let Some(column) = column_of(name)
                && (self.catalog().parents_of(table))
                    .flat_map(|parent| parent.live_columns())
                    .any(|(_, own)| own.name == column.value && own.not_null)
            {
                let message = format!(
                    "cannot drop inherited constraint \"{}\" of relation \"{}\"",
                    name.value, table.name
                );
                return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message));
            }
        }
        if alter.actions.iter().all(|own| restated(own).is_none()) {
            return Ok(None);
        }
        let actions = alter.actions.iter();
        Ok(Some(AlterTable {
            actions: actions
                .map(|own| restated(own).unwrap_or_else(|| own.clone()))
                .collect(),
            ..alter.clone()
        }))
    }

    /// Stores the names that a rename would change; false if there are none.
    fn keep_not_null_names(&mut self, table: &TableDesc) -> Result<bool, SqlError> {
        let (mut new, mut has_changed) = (table.clone(), false);
        let is_table = table.kind == RelationKind::Table && table.view.is_none();
        for (column, old) in new.columns.iter_mut().zip(&table.columns) {
            if is_table && old.not_null && old.attnum > 0 && old.tuning.not_null_name.is_none() {
                column.tuning.not_null_name =
                    Some(names::not_null_name(self.catalog(), table, old));
                has_changed = true;
            }
        }
        if has_changed {
            self.change.put_table(new)?;
        }
        Ok(has_changed)
    }
}
