//! FOREIGN KEY constraints: their definition, what other schema changes do to them, and ENABLE and DISABLE
//! TRIGGER, which switch their checks.
//!
//! The *child* is the referencing table, the *parent* the referenced one.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::Privileges;
use pontoon_bind::expressions::equated::not_for_nondeterministic;
use pontoon_catalog::access::rights::denied;
use pontoon_catalog::desc::{IndexDesc, Relation, TableDesc};
use pontoon_catalog::names;
use pontoon_catalog::relations::foreign_key::{ForeignKeyDesc, compared_types};
use pontoon_exec::integrity::validate_rows;
use pontoon_parse::ddl::trigger::TriggerMode;
use pontoon_parse::statement::{
    Constraint, ConstraintChange, ForeignKeyDef, ReferentialAction, Triggers,
};
use pontoon_types::{Oid, PgType, format_type};
use sqlparser::ast::Ident;

use super::constraint::{duplicate_constraint, no_constraint};
use super::temporary::check_parent_lifetime;
use crate::execute::Ddl;
use crate::objects::trigger::trigger_named;

/// Maximum number of columns in a foreign key, as in PostgreSQL.
const COLUMNS_MAX: usize = 32;

fn positions(table: &TableDesc, columns: &[Ident]) -> Result<Vec<usize>, SqlError> {
    if columns.len() > COLUMNS_MAX {
        let message = format!("cannot have more than {COLUMNS_MAX} keys in a foreign key");
        return Err(SqlError::new(SqlState::TOO_MANY_COLUMNS, message));
    }
    let position = |Ident { value: name, .. }: &Ident| {
        let found = table.live_columns().find(|(_, c)| c.name == *name);
        found.map(|(position, _)| position).ok_or_else(|| {
            let message =
                format!("column \"{name}\" referenced in foreign key constraint does not exist");
            SqlError::new(SqlState::UNDEFINED_COLUMN, message)
        })
    };
    columns.iter().map(position).collect()
}

/// Positions of the columns listed after ON DELETE SET NULL or SET DEFAULT, which must be among the foreign
/// key's `columns`.
fn delete_sets(
    table: &TableDesc,
    def: &ForeignKeyDef,
    columns: &[usize],
) -> Result<Vec<usize>, SqlError> {
    let mut sets = Vec::new();
    for (position, name) in positions(table, &def.delete_sets)?
        .into_iter()
        .zip(&def.delete_sets)
    {
        if !columns.contains(&position) {
            let message = format!(
                "column \"{}\" referenced in ON DELETE SET action must be part of foreign key",
                name.value
            );
            return Err(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, message));
        }
        if !sets.contains(&position) {
            sets.push(position);
        }
    }
    Ok(sets)
}

/// Positions of the referenced columns, `named` or else the primary key's, and the OID of their unique index.
fn referenced_key(parent: &TableDesc, named: &[Ident]) -> Result<(Vec<usize>, Oid), SqlError> {
    let refusal = |state, what: &str| {
        SqlError::new(
            state,
            format!("{what} for referenced table \"{}\"", parent.name),
        )
    };
    let deferrable = SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE;
    if named.is_empty() {
        return match parent
            .declared_primary_key()
            .filter(|key| parent.is_valid_index(key))
        {
            Some(key) if key.temporal.is_some() => Err(SqlError::new(
                SqlState::INVALID_FOREIGN_KEY,
                "foreign key uses PERIOD on the referenced table but not the referencing table",
            )),
            Some(key) if key.is_unique_not_deferrable() => Ok((key.positions(), key.oid)),
            Some(_) => Err(refusal(deferrable, "cannot use a deferrable primary key")),
            None => Err(refusal(
                SqlState::UNDEFINED_OBJECT,
                "there is no primary key",
            )),
        };
    }
    let columns = positions(parent, named)?;
    let sorted = |mut positions: Vec<usize>| {
        positions.sort_unstable();
        positions
    };
    let wanted = sorted(columns.clone());
    if !wanted.is_sorted_by(|a, b| a < b) {
        let message = "foreign key referenced-columns list must not contain duplicates";
        return Err(SqlError::new(SqlState::INVALID_FOREIGN_KEY, message));
    }
    let fits = |index: &&Arc<IndexDesc>| {
        index.is_unique()
            && parent.is_valid_index(index)
            && index.all_sql().next().is_none()
            // With the collation of its column, such a key is refused later.
            && (index.columns.iter()).all(|key| key.equating_locale.as_ref().and(key.collation).is_none())
            && sorted(index.positions()) == wanted
    };
    let fitting = parent.indexes.iter().filter(fits);
    match fitting.min_by_key(|index| index.deferral.is_deferrable()) {
        Some(index) if index.is_unique_not_deferrable() => Ok((columns, index.oid)),
        Some(_) => Err(refusal(
            deferrable,
            "cannot use a deferrable unique constraint",
        )),
        None => Err(refusal(
            SqlState::INVALID_FOREIGN_KEY,
            "there is no unique constraint matching given keys",
        )),
    }
}

/// Fails unless the columns of both tables are compatible with each other and with the actions.
fn check_columns(
    child: &TableDesc,
    parent: &TableDesc,
    key: &ForeignKeyDesc,
    scope: &Ddl,
) -> Result<(), SqlError> {
    let sets_on_delete = key.on_delete.writes() && key.on_delete != ReferentialAction::Cascade;
    if (key.on_update.writes() || sets_on_delete)
        && child
            .columns_at(&key.columns)
            .any(|c| c.generated.is_some())
    {
        let event = if key.on_update.writes() {
            "UPDATE"
        } else {
            "DELETE"
        };
        let message = format!(
            "invalid ON {event} action for foreign key constraint containing generated column"
        );
        return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
    }
    if key.columns.len() != key.parent_columns.len() {
        let message = "number of referencing and referenced columns for foreign key disagree";
        return Err(SqlError::new(SqlState::INVALID_FOREIGN_KEY, message));
    }
    for (own, other) in child
        .columns_at(&key.columns)
        .zip(parent.columns_at(&key.parent_columns))
    {
        let locales = [own, other].map(|column| scope.catalog().equating_locale(column.collation));
        if locales != [None; 2] {
            return Err(not_for_nondeterministic("foreign keys")
                .with_hint("Refer to another key of the table, such as a number."));
        }
        if compared_types(other.ty.oid, own.ty.oid).is_none() {
            let [own_type, other_type] =
                [own, other].map(|c| format_type(PgType::new(c.ty.oid), scope));
            let message = format!(
                "foreign key constraint \"{}\" cannot be implemented",
                key.name
            );
            let detail = format!(
                "Key columns \"{}\" and \"{}\" are of incompatible types: {own_type} and {other_type}.",
                own.name, other.name
            );
            return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message).with_detail(detail));
        }
    }
    Ok(())
}

impl Ddl {
    /// Adds a foreign key, and checks the table's rows unless it is `not_valid`.
    pub(crate) async fn add_foreign_key(
        &mut self,
        table: Oid,
        constraint: &Constraint,
        def: &ForeignKeyDef,
        not_valid: bool,
    ) -> Result<(), SqlError> {
        let table = self.table_now(table)?;
        let name = self.foreign_key_name(&table, constraint, def)?;
        let parent = match self.find(&def.parent)? {
            Some(Relation::Table(parent)) if !parent.is_materialized() => parent,
            Some(other) => {
                let message = format!("referenced relation \"{}\" is not a table", other.name());
                return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
            }
            None => return Err(self.missing("relation", &def.parent)),
        };
        check_parent_lifetime(&table, &parent)?;
        let columns = positions(&table, &def.columns)?;
        let delete_sets = delete_sets(&table, def, &columns)?;
        let (parent_columns, parent_index) = referenced_key(&parent, &def.parent_columns)?;
        let referenced = Vec::from_iter(
            parent
                .columns_at(&parent_columns)
                .map(|column| column.attnum),
        );
        self.rights()
            .check_columns(&parent, Privileges::REFERENCES, &referenced)?;
        let key = ForeignKeyDesc {
            oid: self.new_oid().await?,
            name,
            columns,
            parent: parent.oid,
            parent_columns,
            parent_index,
            match_full: def.match_full,
            on_update: def.on_update,
            on_delete: def.on_delete,
            delete_sets,
            deferral: constraint.deferral,
            not_valid: not_valid || constraint.is_unenforced,
            is_unenforced: constraint.is_unenforced,
        };
        self.check_enforceability(key.is_unenforced)?;
        self.put_foreign_key(table.oid, key).await
    }

    fn foreign_key_name(
        &self,
        table: &TableDesc,
        constraint: &Constraint,
        def: &ForeignKeyDef,
    ) -> Result<String, SqlError> {
        if let Some(Ident { value: name, .. }) = &constraint.name {
            return match table.constraints().any(|(_, known, _)| known == name) {
                true => Err(duplicate_constraint(&table.name, name)),
                false => Ok(name.clone()),
            };
        }
        let columns: Vec<&str> = def.columns.iter().map(|c| c.value.as_str()).collect();
        let columns = names::index_columns(&columns);
        Ok(names::choose(&table.name, Some(&columns), "fkey", |name| {
            let mut tables = self.catalog().tables_with_constraint(table.schema, name);
            tables.next().is_some()
        }))
    }

    /// Writes a new or changed foreign key after a check of its columns and, unless NOT VALID, of all rows.
    pub(crate) async fn put_foreign_key(
        &mut self,
        table: Oid,
        key: ForeignKeyDesc,
    ) -> Result<(), SqlError> {
        self.write_foreign_key(table, key, false).await
    }

    /// Whether the rows of the snapshot satisfy a foreign key. It takes no lock, so later rows may not.
    pub(crate) async fn holds_at_snapshot(
        &mut self,
        table: Oid,
        key: &ForeignKeyDesc,
    ) -> Result<bool, SqlError> {
        let mut cx = self
            .runner
            .context(&self.change.snapshot_so_far(), Arc::from([]));
        cx.txn = cx.txn.unvalidated();
        match validate_rows(table, key, &cx).await {
            Err(error) if error.state == SqlState::FOREIGN_KEY_VIOLATION => Ok(false),
            other => other.map(|()| true),
        }
    }

    /// [`Self::put_foreign_key`] that reads no row if the key `is_proven`: it has held, and its values are the same.
    async fn write_foreign_key(
        &mut self,
        table: Oid,
        key: ForeignKeyDesc,
        is_proven: bool,
    ) -> Result<(), SqlError> {
        let mut child = Arc::unwrap_or_clone(self.table_now(table)?);
        check_columns(&child, &*self.table_now(key.parent)?, &key, self)?;
        let existing = child.foreign_keys.iter_mut().find(|k| k.oid == key.oid);
        if !key.not_valid {
            let mut scanned = Vec::new();
            for root in [table, key.parent] {
                scanned.extend(self.with_descendants(root)?.iter().map(|member| member.oid));
            }
            let is_enforced = existing
                .as_ref()
                .is_some_and(|existing| existing.not_valid && !existing.is_unenforced)
                && self.are_constraints_enforced(table, &scanned).await?;
            for member in scanned.into_iter().filter(|_| !is_enforced) {
                self.lock_out_writers(member).await?;
            }
            let mut cx = self
                .runner
                .context(&self.change.snapshot_so_far(), Arc::from([]));
            if is_enforced {
                // VALIDATE CONSTRAINT: concurrent writers already enforce the NOT VALID key, so this scan
                // need not be checked for conflicts with them at commit.
                cx.txn = cx.txn.unvalidated();
            }
            if !is_proven {
                validate_rows(table, &key, &cx).await?;
            }
        }
        match existing {
            Some(existing) => *existing = key,
            None => child.foreign_keys.push(key),
        }
        self.change.put_table(child).map(drop)
    }

    /// ALTER CONSTRAINT. A foreign key that becomes enforced is checked for all rows.
    pub(crate) async fn alter_constraint(
        &mut self,
        table: &TableDesc,
        name: &str,
        change: ConstraintChange,
    ) -> Result<(), SqlError> {
        let mut new = table.clone();
        let Some(key) = new.foreign_keys.iter_mut().find(|key| key.name == name) else {
            return Err(no_constraint(table, name, "a foreign key"));
        };
        key.deferral = change.deferral.unwrap_or(key.deferral);
        if change.is_enforced != Some(key.is_unenforced) {
            return self.change.put_table(new).map(drop);
        }
        let key = ForeignKeyDesc {
            not_valid: !key.is_unenforced,
            is_unenforced: !key.is_unenforced,
            ..key.clone()
        };
        self.check_enforceability(key.is_unenforced)?;
        // The writers of the referenced tables have to start or stop the key's checks and actions too.
        for parent in self.with_descendants(key.parent)? {
            self.lock_out_writers(parent.oid).await?;
            self.change.put_table(TableDesc::clone(&parent))?;
        }
        Box::pin(self.put_foreign_key(table.oid, key)).await
    }

    /// ENABLE and DISABLE TRIGGER. ALL includes the checks and actions of constraints. Rows
    /// that were written while triggers were disabled stay unchecked, as in PostgreSQL.
    pub(crate) fn enable_triggers(
        &mut self,
        table: &TableDesc,
        triggers: &Triggers,
        mode: TriggerMode,
    ) -> Result<(), SqlError> {
        let mut new = table.clone();
        let named = match triggers {
            Triggers::Named(name) => Some(trigger_named(table, &name.value)?.oid),
            Triggers::User | Triggers::All => None,
        };
        for trigger in new
            .triggers
            .iter_mut()
            .filter(|own| named.is_none_or(|oid| own.oid == oid))
        {
            Arc::make_mut(trigger).mode = mode;
        }
        new.disabled_constraints = match triggers {
            Triggers::User | Triggers::Named(_) => new.disabled_constraints,
            Triggers::All if !self.rights().is_superuser() && table.has_checks_after_write() => {
                return Err(denied(
                    "permission denied: the triggers of constraints are system triggers",
                ));
            }
            Triggers::All if mode != TriggerMode::Disabled => Vec::new(),
            Triggers::All => {
                let referring = self.catalog().references_to(table).map(|(_, key)| key.oid);
                let own = table.constraints().map(|(oid, ..)| oid);
                own.chain(referring).collect()
            }
        };
        if new != *table {
            self.change.put_table(new)?;
        }
        Ok(())
    }

    /// Checks the foreign keys on either side of a column whose type or values have changed.
    pub(crate) async fn recheck_foreign_keys(
        &mut self,
        table: Oid,
        column: usize,
        is_proven: bool,
    ) -> Result<(), SqlError> {
        let table = self.table_now(table)?;
        let own = table
            .foreign_keys
            .iter()
            .filter(|key| key.columns.contains(&column));
        let mut keys: Vec<_> = own.map(|key| (table.oid, key.clone())).collect();
        for (child, key) in self.catalog().references_to(&table) {
            if key.parent_columns.contains(&column) {
                keys.push((child.oid, key.clone()));
            }
        }
        for (child, key) in keys {
            self.write_foreign_key(child, key, is_proven).await?;
        }
        Ok(())
    }

    /// Removes a foreign key from its table.
    pub(crate) fn remove_foreign_key(&mut self, table: Oid, key: Oid) -> Result<(), SqlError> {
        let mut child = Arc::unwrap_or_clone(self.table_now(table)?);
        child.foreign_keys.retain(|existing| existing.oid != key);
        self.change.put_table(child).map(drop)
    }

    /// Restores the foreign keys of `old`, a dropped table that UNDROP TABLE recovers, as NOT VALID: parent
    /// rows may have been deleted since. Skips those whose referenced key is dropped or no longer compatible.
    pub(crate) async fn restore_foreign_keys(&mut self, old: &TableDesc) -> Result<(), SqlError> {
        for key in &old.foreign_keys {
            let fits = self
                .catalog()
                .tables
                .get(&key.parent)
                .is_some_and(|parent| {
                    let is_key = |i: &Arc<IndexDesc>| {
                        i.oid == key.parent_index && i.is_unique_not_deferrable()
                    };
                    parent.indexes.iter().any(is_key)
                        && check_columns(old, parent, key, self).is_ok()
                });
            let may_reference = |parent: &Arc<TableDesc>| {
                let columns =
                    Vec::from_iter(parent.columns_at(&key.parent_columns).map(|c| c.attnum));
                self.rights()
                    .check_columns(parent, Privileges::REFERENCES, &columns)
                    .is_ok()
            };
            let outcome = if fits && !may_reference(&self.table_now(key.parent)?) {
                "is not restored without the REFERENCES privilege"
            } else if fits {
                let key = ForeignKeyDesc {
                    not_valid: true,
                    ..key.clone()
                };
                self.put_foreign_key(old.oid, key).await?;
                "is restored as NOT VALID"
            } else {
                "is not restored because its referenced key is gone"
            };
            let message = format!("foreign key constraint \"{}\" {outcome}", key.name);
            self.notice(SqlState::SUCCESSFUL_COMPLETION, message);
        }
        Ok(())
    }

    /// Rejects a command on a table with pending deferred constraint checks.
    pub(crate) fn check_nothing_deferred(
        &self,
        table: &TableDesc,
        command: &str,
    ) -> Result<(), SqlError> {
        let session = &self.runner.shared;
        if session.deferred.is_pending(Some(table.oid)) {
            let name = &table.name;
            let message =
                format!("cannot {command} \"{name}\" because it has pending trigger events");
            return Err(SqlError::new(SqlState::OBJECT_IN_USE, message));
        }
        Ok(())
    }
}
