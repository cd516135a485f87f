//! The order in which the actions of one ALTER TABLE run: by [`Pass`], as in PostgreSQL, and as written within one.
//!
//! The passes that drop, retype and add columns change only descriptors. Then each table is rewritten at most
//! once, from its rows as they were before the statement. The later passes test constraints on the new rows.
//!
//! Invariant: no query reads a table whose rewrite is pending, since its descriptor does not fit its rows.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::{CatalogSnapshot, Relation, TableDesc};
use pontoon_parse::statement::{AlterAction, ConstraintKind};
use pontoon_types::Oid;

use super::online::RewriteMode;
use super::rewrite::{ColumnSource, ColumnSources};
use crate::execute::Ddl;

/// The kinds of action, in the order in which they run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Pass {
    Drop,
    SetType,
    AddColumn,
    AdoptIndex,
    AddIndex,
    SetNotNull,
    SetDefault,
    AddCheck,
    AddForeignKey,
    Other,
}

impl Pass {
    #[deny(clippy::wildcard_enum_match_arm)]
    pub(crate) fn of(action: &AlterAction) -> Self {
        match action {
            AlterAction::DropColumn { .. }
            | AlterAction::DropConstraint { .. }
            | AlterAction::DropDefault(_)
            | AlterAction::DropNotNull(_)
            | AlterAction::DropIdentity(..)
            | AlterAction::DropExpression(..) => Self::Drop,
            AlterAction::SetType { .. } => Self::SetType,
            AlterAction::AddColumn { .. } => Self::AddColumn,
            AlterAction::AddConstraint(new) => match new.kind {
                ConstraintKind::UsingIndex { .. } => Self::AdoptIndex,
                ConstraintKind::PrimaryKey { .. }
                | ConstraintKind::Unique { .. }
                | ConstraintKind::Exclude(_) => Self::AddIndex,
                ConstraintKind::Check(_) => Self::AddCheck,
                ConstraintKind::ForeignKey(_) => Self::AddForeignKey,
            },
            AlterAction::SetNotNull(..) => Self::SetNotNull,
            AlterAction::SetDefault(..) | AlterAction::AddIdentity(..) => Self::SetDefault,
            AlterAction::Rename(_)
            | AlterAction::RenameColumn(..)
            | AlterAction::RenameConstraint(..)
            | AlterAction::SetIdentity { .. }
            | AlterAction::Owner(_)
            | AlterAction::SetSchema(_)
            | AlterAction::AlterConstraint(..)
            | AlterAction::ValidateConstraint(_)
            | AlterAction::EnableTriggers(..)
            | AlterAction::EnableRule(..)
            | AlterAction::RowSecurity(_)
            | AlterAction::SetOptions(_)
            | AlterAction::ResetOptions(_)
            | AlterAction::Tune(_)
            | AlterAction::Relink(_)
            | AlterAction::Ignored => Self::Other,
        }
    }
}

/// The changes of columns that the stored rows do not have yet.
pub(crate) struct ColumnChanges {
    /// The catalog before the first action, which describes the stored rows.
    before: Arc<CatalogSnapshot>,
    /// The values of the new and the retyped columns of each table, in case it is rewritten.
    pub(super) sources: BTreeMap<Oid, ColumnSources>,
    /// The tables that need a rewrite.
    pub(crate) rewritten: BTreeSet<Oid>,
    /// The table and position of each retyped column.
    pub(crate) retyped: BTreeSet<(Oid, usize)>,
}

impl ColumnChanges {
    /// A table as it was before the first action.
    pub(crate) fn original(&self, table: Oid) -> Result<Arc<TableDesc>, SqlError> {
        let found = self.before.tables.get(&table).cloned();
        found.ok_or_else(|| SqlError::internal("ALTER TABLE reached a new table"))
    }

    /// Records the values of the column at `position`.
    pub(crate) fn fill(&mut self, table: Oid, position: usize, source: ColumnSource) {
        self.sources
            .entry(table)
            .or_default()
            .insert(position, source);
    }
}

impl Ddl {
    pub(crate) fn column_changes(&mut self) -> Result<&mut ColumnChanges, SqlError> {
        let changes = self.column_changes.as_mut();
        changes.ok_or_else(|| SqlError::internal("a column changed outside its pass"))
    }

    /// Runs actions on a relation and, unless `only`, on its descendants.
    pub(crate) async fn alter_in_passes(
        &mut self,
        relation: Oid,
        actions: &[AlterAction],
        only: bool,
    ) -> Result<(), SqlError> {
        let of_pass = |pass| Vec::from_iter(actions.iter().filter(|own| Pass::of(own) == pass));
        self.column_changes = Some(ColumnChanges {
            before: self.change.snapshot_so_far(),
            sources: BTreeMap::new(),
            rewritten: BTreeSet::new(),
            retyped: BTreeSet::new(),
        });
        for action in [of_pass(Pass::Drop), of_pass(Pass::SetType)].concat() {
            self.run_action(relation, action, only).await?;
        }
        self.rebind_retyped()?;
        if matches!(self.rewrite_mode, RewriteMode::Rehearsal) {
            return Ok(());
        }
        let mut later = Vec::new();
        for action in of_pass(Pass::AddColumn) {
            // IF NOT EXISTS skips a column together with its constraints.
            if let AlterAction::AddColumn { column, .. } = action
                && let Some(table) = self.catalog().tables.get(&relation)
                && table.position_of(&column.name.value).is_none()
            {
                let constraints = column.constraints.iter().cloned();
                later.extend(constraints.map(AlterAction::AddConstraint).map(Cow::Owned));
            }
            self.run_action(relation, action, only).await?;
        }
        Box::pin(self.apply_column_changes()).await?;
        later.extend(
            actions
                .iter()
                .filter(|own| Pass::of(own) > Pass::AddColumn)
                .map(Cow::Borrowed),
        );
        later.sort_by_key(|action| Pass::of(action));
        for action in &later {
            self.run_action(relation, action, only).await?;
        }
        Ok(())
    }

    async fn run_action(
        &mut self,
        relation: Oid,
        action: &AlterAction,
        only: bool,
    ) -> Result<(), SqlError> {
        match (self.catalog().relation(relation), action) {
            (None, _) => Ok(()),
            (Some(relation), AlterAction::Relink(action)) => {
                Box::pin(self.relink(&relation, action)).await
            }
            (Some(Relation::Table(table)), _) if table.is_in_tree() => {
                Box::pin(self.alter_in_tree(table, action, only)).await
            }
            (Some(relation), _) => Box::pin(self.alter_one(relation, action)).await,
        }
    }

    /// Binds checks and indexes again, once all of their columns have the new types.
    fn rebind_retyped(&mut self) -> Result<(), SqlError> {
        for (oid, position) in self.column_changes()?.retyped.clone() {
            let original = self.column_changes()?.original(oid)?;
            let mut table = Arc::unwrap_or_clone(self.table_now(oid)?);
            self.rebind_checks(&mut table)?;
            self.rebind_indexes(&original, &mut table, position)?;
            self.change.put_table(table)?;
        }
        Ok(())
    }

    /// Rewrites the tables that need it, and then checks the foreign keys of their retyped columns.
    async fn apply_column_changes(&mut self) -> Result<(), SqlError> {
        let Some(mut changes) = self.column_changes.take() else {
            return Ok(());
        };
        // The old tables, with the sequences that new columns draw from.
        let mut stored = Arc::unwrap_or_clone(self.change.snapshot_so_far());
        for oid in &changes.rewritten {
            stored.add_table(changes.original(*oid)?);
        }
        let stored = Arc::new(stored);
        let (storages, plan) = match std::mem::take(&mut self.rewrite_mode) {
            RewriteMode::Staged(storages, plan) => (storages, Some(plan)),
            RewriteMode::Inline | RewriteMode::Rehearsal => (BTreeMap::new(), None),
        };
        for oid in &changes.rewritten {
            let sources = changes.sources.remove(oid).unwrap_or_default();
            let new = Arc::unwrap_or_clone(self.table_now(*oid)?);
            match storages.get(oid) {
                Some(storage) => self.adopt_storage(new, *storage, &sources).await?,
                None => self.rewrite_from(&stored, new, &sources, None).await?,
            }
        }
        for (oid, position) in changes.retyped {
            if changes.rewritten.contains(&oid) {
                let is_proven = plan
                    .as_ref()
                    .is_some_and(|own| own.keeps_values(oid, position));
                self.recheck_foreign_keys(oid, position, is_proven).await?;
            }
        }
        Ok(())
    }
}
