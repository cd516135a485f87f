//! CREATE, ALTER and DROP TRIGGER, and what other schema changes do to triggers.
//!
//! Invariant: each partition has a copy of every row trigger of its parent, under the same name.

use std::sync::Arc;

use futures::future::BoxFuture;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::Privileges;
use pontoon_catalog::access::securable::Securable;
use pontoon_catalog::desc::{Relation, TableDesc};
use pontoon_catalog::names;
use pontoon_catalog::relations::trigger::TriggerDesc;
use pontoon_catalog::stored_sql::column_reference::ColumnKey;
use pontoon_parse::ddl::trigger::{TriggerAction, TriggerChange};
use pontoon_parse::statement::Name;
use pontoon_types::Oid;

use crate::drop::refuse_drop;
use crate::execute::Ddl;

pub(crate) fn trigger_named<'t>(
    table: &'t TableDesc,
    name: &str,
) -> Result<&'t Arc<TriggerDesc>, SqlError> {
    table
        .triggers
        .iter()
        .find(|own| own.name == name)
        .ok_or_else(|| {
            SqlError::new(
                SqlState::UNDEFINED_OBJECT,
                format!(
                    "trigger \"{name}\" for table \"{}\" does not exist",
                    table.name
                ),
            )
        })
}

/// The error for dropping a part of `whole`.
pub(crate) fn required_by(part: &str, whole: &str) -> SqlError {
    SqlError::new(
        SqlState::DEPENDENT_OBJECTS_STILL_EXIST,
        format!("cannot drop {part} because {whole} requires it"),
    )
    .with_hint(format!("You can drop {whole} instead."))
}

/// Fails if a table cannot be a partition or a child. The transition tables would have the rows of its parent.
pub(crate) fn check_may_inherit(table: &TableDesc) -> Result<(), SqlError> {
    match table
        .triggers
        .iter()
        .any(|own| own.clauses.is_for_row && own.has_transition_tables())
    {
        true => Err(transition_tables_in_tree()),
        false => Ok(()),
    }
}

pub(super) fn transition_tables_in_tree() -> SqlError {
    SqlError::unsupported(
        "a ROW trigger with transition tables on a partitioned table, a partition or a child",
    )
}

fn duplicate(table: &TableDesc, name: &str, fault: &str) -> SqlError {
    SqlError::new(
        SqlState::DUPLICATE_OBJECT,
        format!("trigger \"{name}\" for relation \"{}\" {fault}", table.name),
    )
}

impl Ddl {
    pub(crate) fn check_may_add_trigger(&self, table: &Name) -> Result<(), SqlError> {
        self.rights().check(
            &Securable::Relation(self.triggered_relation(table)?),
            Privileges::TRIGGER,
        )
    }

    fn triggered_relation(&self, name: &Name) -> Result<Arc<TableDesc>, SqlError> {
        self.rights().check_qualifier(name)?;
        match self
            .find(name)?
            .ok_or_else(|| self.missing("relation", name))?
        {
            Relation::Table(own) | Relation::View(own) if !own.is_materialized() => Ok(own),
            other => Err(SqlError::new(
                SqlState::WRONG_OBJECT_TYPE,
                format!("relation \"{}\" cannot have triggers", other.name()),
            )),
        }
    }

    pub(crate) async fn change_trigger(
        &mut self,
        TriggerChange {
            name,
            table: written,
            action,
        }: &TriggerChange,
    ) -> Result<(), SqlError> {
        let table = self.triggered_relation(written);
        if let TriggerAction::Drop { if_exists: true } = action {
            let missing = match &table {
                Ok(table) if trigger_named(table, name).is_err() => Some(format!(
                    "trigger \"{name}\" for relation \"{}\" does not exist",
                    names::parts(written).join(".")
                )),
                Err(error)
                    if matches!(
                        error.state,
                        SqlState::UNDEFINED_TABLE | SqlState::INVALID_SCHEMA_NAME
                    ) =>
                {
                    Some(error.message.to_string())
                }
                _ => None,
            };
            if let Some(missing) = missing {
                self.notice(
                    SqlState::SUCCESSFUL_COMPLETION,
                    format!("{missing}, skipping"),
                );
                return Ok(());
            }
        }
        let table = table?;
        match action {
            TriggerAction::Create(create) => {
                self.require_server_code()?;
                let trigger = self.defined_trigger(&table, name, create)?;
                self.add_trigger(table.oid, trigger, create.replace).await
            }
            TriggerAction::Rename(to) => match trigger_named(&table, name)? {
                own if own.parent.is_some() => Err(SqlError::unsupported(
                    "renaming the copy of a trigger on a partition",
                )
                .with_hint("Rename the trigger on the partitioned table instead.")),
                own => self.rename_trigger(table.oid, own.oid, to),
            },
            TriggerAction::Drop { .. } => {
                let trigger = trigger_named(&table, name)?;
                match trigger
                    .parent
                    .and_then(|oid| self.catalog().owning_table(oid))
                {
                    Some(parent) => Err(required_by(
                        &self.trigger_text(&table, trigger),
                        &self.trigger_text(parent, trigger),
                    )),
                    None => self.remove_trigger(table.oid, trigger.oid),
                }
            }
        }
    }

    /// Gives a trigger its OIDs, and adds it to a relation and its partitions.
    fn add_trigger(
        &mut self,
        table: Oid,
        mut trigger: TriggerDesc,
        replace: bool,
    ) -> BoxFuture<'_, Result<(), SqlError>> {
        Box::pin(async move {
            let (old, name) = (self.table_now(table)?, &trigger.name);
            self.rights()
                .check(&Securable::Relation(Arc::clone(&old)), Privileges::TRIGGER)?;
            (trigger.oid, trigger.comment) = match trigger_named(&old, name).ok() {
                None => (self.new_oid().await?, None),
                Some(_) if !replace => return Err(duplicate(&old, name, "already exists")),
                Some(own) if own.parent.is_some() && trigger.parent.is_none() => {
                    return Err(duplicate(&old, name, "is an internal or a child trigger"));
                }
                Some(own) if own.constraint.is_some() => {
                    return Err(duplicate(&old, name, "is a constraint trigger"));
                }
                Some(own) => self
                    .remove_trigger(table, own.oid)
                    .map(|()| (own.oid, own.comment.clone()))?,
            };
            if let Some((oid, name)) = &mut trigger.constraint {
                if old.constraints().any(|(_, own, _)| own == name) {
                    return Err(SqlError::new(
                        SqlState::DUPLICATE_OBJECT,
                        format!(
                            "constraint \"{name}\" for relation \"{}\" already exists",
                            old.name
                        ),
                    ));
                }
                *oid = self.new_oid().await?;
            }
            self.change_triggers(table, |all| all.push(Arc::new(trigger.clone())))?;
            if old.is_partitioned() {
                for partition in &old.inheritance.children {
                    self.inherit_trigger(*partition, &old, &trigger, replace)
                        .await?;
                }
            }
            Ok(())
        })
    }

    /// Copies a row trigger of its parent to a partition.
    pub(crate) async fn inherit_trigger(
        &mut self,
        partition: Oid,
        parent: &TableDesc,
        trigger: &TriggerDesc,
        replace: bool,
    ) -> Result<(), SqlError> {
        if !trigger.clauses.is_for_row {
            return Ok(());
        }
        let table = self.table_now(partition)?;
        let own = |attnum: &i16| {
            Some(
                table
                    .columns
                    .get(table.position_of(self.catalog().column_name((parent.oid, *attnum))?)?)?
                    .attnum,
            )
        };
        let copy = TriggerDesc {
            parent: Some(trigger.oid),
            columns: trigger.columns.iter().filter_map(own).collect(),
            ..trigger.clone()
        };
        self.add_trigger(partition, copy, replace).await
    }

    fn change_triggers(
        &mut self,
        table: Oid,
        change: impl FnOnce(&mut Vec<Arc<TriggerDesc>>),
    ) -> Result<(), SqlError> {
        let mut table = Arc::unwrap_or_clone(self.table_now(table)?);
        change(&mut table.triggers);
        table.triggers.sort_by(|a, b| a.name.cmp(&b.name));
        self.change.put_table(table).map(drop)
    }

    /// A trigger and all its copies, each with its table.
    fn with_copies(
        &self,
        table: Oid,
        trigger: Oid,
    ) -> Result<Vec<(Arc<TableDesc>, Oid)>, SqlError> {
        let (mut pending, mut all) = (vec![(self.table_now(table)?, trigger)], Vec::new());
        while let Some((table, trigger)) = pending.pop() {
            for child in table
                .inheritance
                .children
                .iter()
                .filter_map(|oid| self.catalog().tables.get(oid))
            {
                pending.extend(
                    child
                        .triggers
                        .iter()
                        .filter(|own| own.parent == Some(trigger))
                        .map(|own| (Arc::clone(child), own.oid)),
                );
            }
            all.push((table, trigger));
        }
        Ok(all)
    }

    pub(crate) fn remove_trigger(&mut self, table: Oid, trigger: Oid) -> Result<(), SqlError> {
        self.with_copies(table, trigger)?
            .into_iter()
            .try_for_each(|(table, oid)| {
                self.change_triggers(table.oid, |all| all.retain(|own| own.oid != oid))
            })
    }

    fn update_trigger(
        &mut self,
        table: Oid,
        trigger: Oid,
        change: impl FnMut(&mut TriggerDesc),
    ) -> Result<(), SqlError> {
        self.change_triggers(table, |all| {
            all.iter_mut()
                .filter(|own| own.oid == trigger)
                .map(Arc::make_mut)
                .for_each(change)
        })
    }

    fn rename_trigger(&mut self, table: Oid, trigger: Oid, name: &str) -> Result<(), SqlError> {
        for (table, oid) in self.with_copies(table, trigger)? {
            if trigger_named(&table, name).is_ok_and(|other| other.oid != oid) {
                return Err(duplicate(&table, name, "already exists"));
            }
            self.update_trigger(table.oid, oid, |own| name.clone_into(&mut own.name))?;
        }
        Ok(())
    }

    pub(crate) fn comment_trigger(
        &mut self,
        name: &str,
        table: &Name,
        mut text: Option<String>,
    ) -> Result<(), SqlError> {
        let table = self.triggered_relation(table)?;
        self.update_trigger(table.oid, trigger_named(&table, name)?.oid, |own| {
            own.comment = text.take()
        })
    }

    /// Describes a trigger for messages.
    pub(crate) fn trigger_text(&self, table: &Arc<TableDesc>, trigger: &TriggerDesc) -> String {
        let kind = if table.view.is_some() {
            "view"
        } else {
            "table"
        };
        format!(
            "trigger {} on {kind} {}",
            trigger.name,
            self.display_name(&Relation::Table(Arc::clone(table)))
        )
    }

    /// Removes the constraint triggers that name a dropped relation after FROM.
    pub(crate) fn remove_triggers_from(&mut self, relation: Oid) -> Result<(), SqlError> {
        let refers = |own: &Arc<TriggerDesc>| own.referenced == Some(relation);
        let users = self
            .catalog()
            .users_of(relation)
            .filter(|own| own.oid != relation && own.triggers.iter().any(refers));
        Vec::from_iter(users.map(|own| own.oid))
            .into_iter()
            .try_for_each(|table| self.change_triggers(table, |all| all.retain(|own| !refers(own))))
    }

    /// The triggers that use a column, with their descriptions. A copy goes with its original.
    fn triggers_of_column(
        &self,
        (table, attnum): ColumnKey,
    ) -> Result<Vec<(Oid, String)>, SqlError> {
        let table = self.table_now(table)?;
        let users = table
            .triggers
            .iter()
            .filter(|own| own.parent.is_none() && own.used_columns(table.oid).contains(&attnum));
        Ok(users
            .map(|own| (own.oid, self.trigger_text(&table, own)))
            .collect())
    }

    /// Drops the triggers that use a column, or fails without `cascade`. `shown` names the column in the error.
    pub(crate) fn drop_triggers_of_column(
        &mut self,
        column: ColumnKey,
        shown: &str,
        cascade: bool,
    ) -> Result<(), SqlError> {
        let (triggers, texts): (Vec<_>, Vec<_>) =
            self.triggers_of_column(column)?.into_iter().unzip();
        if !triggers.is_empty() && !cascade {
            return Err(refuse_drop(
                &[shown.to_owned()],
                texts
                    .into_iter()
                    .map(|text| (text, shown.to_owned()))
                    .collect(),
            ));
        }
        self.cascade_notice(texts);
        triggers
            .into_iter()
            .try_for_each(|trigger| self.remove_trigger(column.0, trigger))
    }

    /// Fails if a trigger uses a column whose type changes.
    pub(crate) fn check_no_trigger_of_column(
        &self,
        column: ColumnKey,
        name: &str,
    ) -> Result<(), SqlError> {
        let Some((_, trigger)) = self.triggers_of_column(column)?.into_iter().next() else {
            return Ok(());
        };
        Err(SqlError::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            "cannot alter type of a column used in a trigger definition",
        )
        .with_detail(format!("{trigger} depends on column \"{name}\"")))
    }
}
