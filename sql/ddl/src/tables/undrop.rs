//! UNDROP TABLE: restores a dropped table with its rows, indexes, constraints and sequences, as long as its
//! MVCC history is retained.
//!
//! The deleted rows are read at a timestamp before the drop. Rows and index entries are copied unchanged
//! under a new storage id (the table's key prefix). Only domains that have changed are tested again, and
//! foreign keys return as NOT VALID.
//!
//! Invariant: a role restores only what it owns, and no role gets more of the table than it had at the drop.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::Privileges;
use pontoon_bind::stored_view_text;
use pontoon_catalog::access::policy::StoredCondition;
use pontoon_catalog::access::rights::denied;
use pontoon_catalog::access::securable::Securable;
use pontoon_catalog::database::POSTGRES_DATABASE;
use pontoon_catalog::desc::{CatalogSnapshot, TableDesc};
use pontoon_catalog::names;
use pontoon_catalog::past::changed_since;
use pontoon_catalog::relations::inheritance::Inheritance;
use pontoon_catalog::store::rows::{self, DroppedName};
use pontoon_catalog::types::type_scope::types_in;
use pontoon_engine::run::Runner;
use pontoon_kv::{Key, ScanOptions, Timestamp, Value, keys};
use pontoon_parse::statement::Name;
use pontoon_types::Oid;
use pontoon_types::acl::Grants;

use crate::alteration::rewrite::{ColumnSource, ColumnSources};
use crate::definitions::{DefinitionForm, converted};
use crate::execute::Ddl;

const COPY_INSTEAD: &str = "Copy its rows with CREATE TABLE AS SELECT ... AS OF SYSTEM TIME.";

impl Ddl {
    pub(crate) async fn undrop(&mut self, name: &Name) -> Result<&'static str, SqlError> {
        if let Some(relation) = self.find(name)? {
            let message = format!("relation \"{}\" already exists", relation.name());
            return Err(SqlError::new(SqlState::DUPLICATE_TABLE, message)
                .with_hint("Rename the existing relation before restoring the dropped table."));
        }
        let (reader, past) = match self.runner.source_runner().await? {
            Some(past) => past,
            None => {
                let at = self.dropped_at(name).await?;
                self.runner.as_of(at).await?
            }
        };
        let old = names::table(&past, self.search_path(), name)?;
        if let Some(now) = self.catalog().tables.get(&old.oid) {
            let message = format!("table \"{}\" was not dropped", old.name);
            return Err(SqlError::new(SqlState::DUPLICATE_TABLE, message)
                .with_detail(format!("Its name is \"{}\" now.", now.name)));
        }
        let last = Box::pin(self.last_form(old.oid)).await?;
        self.authorize_undrop(&old, last.as_deref())?;
        let last = self.uncommitted_form(old.oid).await?.or(last);
        self.check_restorable_names(&old)?;
        let mut table = match converted(&reader, &past, old.oid, DefinitionForm::Identities)? {
            Some(Securable::Relation(table)) => Arc::unwrap_or_clone(table),
            _ => TableDesc::clone(&old),
        };
        (table.owner, table.grants) = self.restored_rights(&old, last.as_deref());
        table.storage = self.new_oid().await?.0;
        table.foreign_keys.clear();
        table.of_type = self.surviving_type(&table);
        // The restored table has no inheritance parents, children or partitions.
        table.triggers.retain(|own| own.parent.is_none());
        table.inheritance = Inheritance {
            key: table.inheritance.key,
            no_inherit_checks: table.inheritance.no_inherit_checks,
            ..Inheritance::default()
        };
        // The schema may have been renamed since.
        if let Some(schema) = self.catalog().schemas.get(&table.schema) {
            table.schema_name.clone_from(&schema.name);
        }
        self.restore_dependencies(&reader, &past, &table)?;
        self.restore_sequences(&reader, &past, &table).await?;
        self.drop_orphaned_defaults(&past, &mut table);
        let storage = table.storage;
        self.restore(Securable::Relation(table.into()))?;
        for condition in self.table_now(old.oid)?.held_queries() {
            self.check_restored_condition(&past, condition)?;
        }
        self.runner
            .txn
            .delete(rows::undrop_key(past.database, old.oid))?;
        self.copy_keys(&reader, old.storage, storage).await?;
        Box::pin(self.test_changed_domains(&past, old.oid)).await?;
        self.restore_foreign_keys(&old).await?;
        Ok("UNDROP TABLE")
    }

    /// The descriptor of a table just before its drop; `None` if the record of the drop is gone.
    async fn last_form(&self, table: Oid) -> Result<Option<Arc<TableDesc>>, SqlError> {
        let record = rows::undrop_key(self.catalog().database, table);
        let Some(at) = self.runner.txn.written_at(&record).await? else {
            return Ok(None);
        };
        let (_, catalog) = self.runner.as_of(Timestamp(at.0.saturating_sub(1))).await?;
        Ok(catalog.tables.get(&table).cloned())
    }

    /// The descriptor that the dropping transaction has given a table, if any. Fails unless the role owned that one too.
    async fn uncommitted_form(&self, table: Oid) -> Result<Option<Arc<TableDesc>>, SqlError> {
        let record = self
            .runner
            .txn
            .get(&rows::undrop_key(self.catalog().database, table))
            .await?;
        let record: Option<DroppedName> = record.as_deref().map(rows::decode).transpose()?;
        let form = record.and_then(|record| record.uncommitted_form);
        if let Some(form) = &form {
            self.rights()
                .check_owner(&Securable::Relation(Arc::clone(form)))?;
        }
        Ok(form)
    }

    /// The owner and the grants of the `last` form of a table. An earlier form that shows more than that did goes
    /// to the current role alone.
    fn restored_rights(&mut self, table: &TableDesc, last: Option<&TableDesc>) -> (Oid, Grants) {
        match last.filter(|last| table.shows_no_more_than(last)) {
            Some(last) => (last.owner, last.grants.clone()),
            None => {
                let message = format!(
                    "table \"{}\" is restored without its owner and privileges because its columns or policies changed later",
                    table.name
                );
                self.notice(SqlState::SUCCESSFUL_COMPLETION, message);
                (self.user(), Grants::default())
            }
        }
    }

    /// The last owner may restore a table. At another time it may have had another owner, so naming one takes a
    /// superuser.
    fn authorize_undrop(
        &self,
        table: &Arc<TableDesc>,
        last: Option<&TableDesc>,
    ) -> Result<(), SqlError> {
        let rights = self.rights();
        let is_last = self.runner.source_as_of.is_none() && last == Some(&**table);
        if !is_last && !rights.is_superuser() {
            return Err(denied(
                "must be superuser to restore a table as of a given time",
            ));
        }
        rights.check_owner(&Securable::Relation(Arc::clone(table)))?;
        rights.check_schema(table.schema, Privileges::CREATE)
    }

    /// Writes an object of the past.
    fn restore(&mut self, object: Securable) -> Result<(), SqlError> {
        self.change.put_securable(self.with_existing_roles(object)?)
    }

    /// The timestamp just before the latest drop of a table of that name. Each drop leaves a [`DroppedName`]
    /// record.
    async fn dropped_at(&self, name: &Name) -> Result<Timestamp, SqlError> {
        let (schema, table) = names::split(self.catalog(), name)?;
        let matches_schema = |dropped: &DroppedName| match &schema {
            Some(schema) => *schema == dropped.schema_name,
            None => self.search_path().contains(&dropped.schema_name),
        };
        // The drop of another table is no conflict.
        let txn = &self.runner.txn.unvalidated();
        let mut scan = txn.scan(rows::undrop_span(), ScanOptions::default());
        let mut last = None;
        while let Some(batch) = scan.next_batch().await? {
            for (key, value) in batch.iter() {
                let dropped: DroppedName = rows::decode(value)?;
                let database = dropped.database.unwrap_or(POSTGRES_DATABASE);
                if database == self.catalog().database
                    && dropped.name == table
                    && matches_schema(&dropped)
                {
                    last = last.max(txn.written_at(&Key::copy_from_slice(key)).await?);
                }
            }
        }
        // The dropping transaction wrote the record, so `last` is the drop's commit timestamp.
        let before = last.map(|at| Timestamp(at.0.saturating_sub(1)));
        before.ok_or_else(|| {
            self.missing("table", name).with_hint(
                "No dropped table of that name was found. If it was renamed, give its earlier name and a \
                 time when it had that name: UNDROP TABLE name AS OF SYSTEM TIME '-1 hour'.",
            )
        })
    }

    /// Fails unless the schema exists and the names of the table's indexes are free.
    fn check_restorable_names(&self, table: &TableDesc) -> Result<(), SqlError> {
        if !self.catalog().schemas.contains_key(&table.schema) {
            let message = format!("schema \"{}\" does not exist", table.schema_name);
            return Err(
                SqlError::new(SqlState::INVALID_SCHEMA_NAME, message).with_hint(COPY_INSTEAD)
            );
        }
        for index in &table.indexes {
            self.change.check_free(table.schema, &index.name)?;
        }
        Ok(())
    }

    /// Restores the extensions, collations, functions and types of the table that were dropped since `past`. Fails
    /// if one that still exists no longer fits the table's values.
    fn restore_dependencies(
        &mut self,
        reader: &Runner,
        past: &Arc<CatalogSnapshot>,
        table: &TableDesc,
    ) -> Result<(), SqlError> {
        let mut used = past.dependencies(table.used_types());
        used.retain(|object| object.oid() != table.oid);
        for object in &used {
            if self.catalog().form_of(object).is_none() {
                let bound = converted(reader, past, object.oid(), DefinitionForm::Identities)?;
                self.restore_dependency(bound.unwrap_or_else(|| object.clone()), table.schema)?;
            }
        }
        let checked = self.catalog().check_reads_values_of(&used);
        checked.map_err(|error| error.with_hint(COPY_INSTEAD))
    }

    /// Restores a dropped object of the role into its schema, or into `fallback` if that is dropped too.
    fn restore_dependency(&mut self, mut object: Securable, fallback: Oid) -> Result<(), SqlError> {
        let detail = "The table depends on it, and it has been dropped.";
        self.rights()
            .check_owner(&object)
            .map_err(|error| error.with_detail(detail))?;
        let has_owner = self.catalog().roles.get(object.owner()).is_some();
        let unrestorable = changed_since(&object).with_hint(COPY_INSTEAD);
        let old_schema = match &object {
            Securable::Extension(extension) => Some(extension.schema),
            other => other.schema(),
        };
        let schema = old_schema
            .filter(|own| self.catalog().schemas.contains_key(own))
            .unwrap_or(fallback);
        self.rights().check_schema(schema, Privileges::CREATE)?;
        match &mut object {
            Securable::Extension(extension) => {
                self.rights().check_database(Privileges::CREATE)?;
                Arc::make_mut(extension).schema = schema;
                self.put_extension((**extension).clone())?;
            }
            Securable::Collation(collation) => {
                Arc::make_mut(collation).schema = schema;
                self.put_collation((**collation).clone())?;
            }
            // Under a new owner, the body of a SECURITY DEFINER function would gain that role's rights.
            Securable::Function(function) if has_owner || !function.is_security_definer => {
                Arc::make_mut(function).schema = schema;
                self.put_function((**function).clone())?;
            }
            Securable::Type(ty) => {
                Arc::make_mut(ty).schema = schema;
                self.check_free_type(schema, &ty.name)?;
            }
            Securable::Relation(ty) if ty.is_composite() => {
                self.change.check_free(schema, &ty.name)?;
                let name = self
                    .catalog()
                    .schemas
                    .get(&schema)
                    .map(|own| own.name.clone());
                let ty = Arc::make_mut(ty);
                (ty.schema, ty.schema_name) = (schema, name.unwrap_or_default());
            }
            _ => return Err(unrestorable),
        }
        self.restore(object)
    }

    /// Fails unless the condition of a policy uses the same relations and columns as in the `past`.
    fn check_restored_condition(
        &mut self,
        past: &Arc<CatalogSnapshot>,
        condition: &StoredCondition,
    ) -> Result<(), SqlError> {
        let present = self.change.snapshot_so_far();
        let uses = |catalog: &Arc<CatalogSnapshot>| {
            let text = self
                .runner
                .with_bind_context(catalog, |cx| stored_view_text(cx, condition.query()))
                .ok()?;
            let typed = text.used_columns.iter().map(|(oid, attnum)| {
                let mut columns = catalog.tables.get(oid)?.columns.iter();
                Some((
                    *oid,
                    *attnum,
                    columns.find(|own| own.attnum == *attnum)?.ty.oid,
                ))
            });
            Some((Vec::from_iter(typed), text.depends))
        };
        if uses(past) == uses(&present)
            && condition
                .depends
                .iter()
                .all(|oid| present.relation(*oid).is_some())
        {
            return Ok(());
        }
        let message = "a relation or column that a policy or a rule of the table uses has been dropped or changed";
        Err(
            SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_hint("Restore the tables that it uses first."),
        )
    }

    /// Tests the restored values of the domains whose definitions have changed since `past`.
    async fn test_changed_domains(
        &mut self,
        past: &CatalogSnapshot,
        table: Oid,
    ) -> Result<(), SqlError> {
        let (table, present) = (self.table_now(table)?, self.change.snapshot_so_far());
        let mut sources = ColumnSources::new();
        for (position, column) in table.live_columns() {
            let declared = column.domain.and_then(Oid::underlying_user_type);
            let used = past.with_used_types(declared.into_iter().collect());
            if used
                .iter()
                .any(|ty| past.domain(*ty) != present.domain(*ty))
            {
                sources.insert(
                    position,
                    ColumnSource::OldRow(names::always_quoted(&column.name)),
                );
            }
        }
        if sources.is_empty() {
            return Ok(());
        }
        self.rewrite_from(&present, Arc::unwrap_or_clone(table), &sources, None)
            .await
    }

    /// Removes the defaults whose sequences have been dropped since `past`, as CASCADE would have.
    fn drop_orphaned_defaults(&mut self, past: &CatalogSnapshot, table: &mut TableDesc) {
        for column in &mut table.columns {
            let is_gone =
                |oid| past.sequences.contains_key(&oid) && !self.catalog().has_object(oid);
            if column
                .default
                .iter()
                .flat_map(|sql| types_in(sql))
                .any(is_gone)
            {
                (column.default, column.sequence) = (None, None);
                let message = format!(
                    "default of column \"{}\" is not restored because its sequence is gone",
                    column.name
                );
                self.notice(SqlState::SUCCESSFUL_COMPLETION, message);
            }
        }
    }

    /// Restores the sequences that the table's columns own. `reader` and `past` see the state before the
    /// drop.
    async fn restore_sequences(
        &mut self,
        reader: &Runner,
        past: &CatalogSnapshot,
        table: &TableDesc,
    ) -> Result<(), SqlError> {
        let owned = past.sequences.values();
        let owned = owned.filter(|s| s.owned_by.is_some_and(|(owner, _)| owner == table.oid));
        for old in owned {
            self.change.check_free(old.schema, &old.name)?;
            let mut sequence = old.as_ref().clone();
            if sequence.schema == table.schema {
                sequence.schema_name.clone_from(&table.schema_name);
            }
            sequence.storage = self.new_oid().await?.0;
            if let Some(position) = reader.txn.get(&rows::sequence_key(old.storage)).await? {
                let key = rows::sequence_key(sequence.storage);
                self.runner.txn.put(key, position)?;
            }
            let mut sequence = Securable::Sequence(sequence.into());
            sequence.set_owner(table.owner);
            self.restore(sequence)?;
        }
        Ok(())
    }

    /// Copies rows and index entries, as of `reader`'s snapshot, from one storage to another.
    pub(crate) async fn copy_keys(
        &self,
        reader: &Runner,
        from: u32,
        to: u32,
    ) -> Result<(), SqlError> {
        let txn = &self.runner.txn;
        let (old, new) = (keys::table_span(from), keys::table_span(to));
        let mut scan = reader.txn.scan(old.clone(), ScanOptions::default());
        while let Some(batch) = scan.next_batch().await? {
            self.runner.interrupts.check()?;
            for (key, value) in batch.iter() {
                let rest = key.strip_prefix(&old.start[..]);
                let rest = rest.ok_or_else(|| SqlError::internal("a key of another table"))?;
                let key = [&new.start[..], rest].concat();
                txn.put(key.into(), Value::copy_from_slice(value))?;
            }
            txn.spill_if_full().await?;
        }
        Ok(())
    }
}
