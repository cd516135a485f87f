//! UNDROP TABLE: restores a dropped table with its rows, indexes, constraints and sequences, as long as its
//! MVCC history is retained.
//!
//! The deleted rows are read at a timestamp before the drop. Rows and index entries are copied unchanged
//! under a new storage id (the table's key prefix): nothing is revalidated or rebuilt, and foreign keys
//! return as NOT VALID.

use std::sync::Arc;

use pontoon_kv::{Key, ScanOptions, Timestamp, Value, keys};

use super::execute::Ddl;
use crate::catalog::database::POSTGRES_DATABASE;
use crate::catalog::desc::{CatalogSnapshot, TableDesc};
use crate::catalog::inheritance::Inheritance;
use crate::catalog::names;
use crate::catalog::rights::denied;
use crate::catalog::rows::{self, DroppedName};
use crate::catalog::securable::Securable;
use crate::engine::run::Runner;
use crate::error::{SqlError, SqlState};
use crate::parse::statement::Name;
use crate::types::acl::Privileges;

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
        self.authorize_undrop(&old)?;
        self.check_restorable_names(&old)?;
        self.restore_types(&past, &old)?;
        let mut table = TableDesc::clone(&old);
        table.storage = self.new_oid().await?.0;
        table.foreign_keys.clear();
        table.of_type = self.surviving_type(&table);
        // The restored table has no inheritance parents, children or partitions.
        table.inheritance = Inheritance {
            key: table.inheritance.key,
            no_inherit_checks: table.inheritance.no_inherit_checks,
            ..Inheritance::default()
        };
        // The schema may have been renamed since.
        if let Some(schema) = self.catalog().schemas.get(&table.schema) {
            table.schema_name.clone_from(&schema.name);
        }
        self.restore_sequences(&reader, &past, &table).await?;
        let storage = table.storage;
        self.restore(Securable::Relation(table.into()))?;
        self.runner
            .txn
            .delete(rows::undrop_key(past.database, old.oid))?;
        self.copy_keys(&reader, old.storage, storage).await?;
        self.restore_foreign_keys(&old).await?;
        Ok("UNDROP TABLE")
    }

    /// The last owner may restore a table. At another time it may have had another owner, so naming one takes a
    /// superuser.
    fn authorize_undrop(&self, table: &Arc<TableDesc>) -> Result<(), SqlError> {
        let rights = self.rights();
        if self.runner.source_as_of.is_some() && !rights.is_superuser() {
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
        let txn = &self.runner.txn;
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
            return Err(SqlError::new(SqlState::INVALID_SCHEMA_NAME, message)
                .with_hint("Copy its rows with CREATE TABLE AS SELECT ... AS OF SYSTEM TIME."));
        }
        for index in &table.indexes {
            self.change.check_free(table.schema, &index.name)?;
        }
        Ok(())
    }

    /// Restores the extensions, collations, functions and types of the table that were dropped since `past`.
    fn restore_types(&mut self, past: &CatalogSnapshot, table: &TableDesc) -> Result<(), SqlError> {
        let used = past.with_used_types(table.used_types());
        for extension in used.iter().filter_map(|oid| past.extensions.get(oid)) {
            let mut extension = extension.as_ref().clone();
            if !self.catalog().schemas.contains_key(&extension.schema) {
                extension.schema = table.schema;
            }
            if !self.catalog().extensions.contains_key(&extension.oid) {
                self.put_extension(extension.clone())?;
                self.restore(Securable::Extension(extension.into()))?;
            }
        }
        for collation in used.iter().filter_map(|oid| past.collations.get(oid)) {
            let mut collation = collation.as_ref().clone();
            if !self.catalog().schemas.contains_key(&collation.schema) {
                collation.schema = table.schema;
            }
            if !self.catalog().collations.contains_key(&collation.oid) {
                self.put_collation(collation.clone())?;
                self.restore(Securable::Collation(collation.into()))?;
            }
        }
        for function in used.iter().filter_map(|oid| past.functions.get(oid)) {
            let mut function = function.as_ref().clone();
            if !self.catalog().schemas.contains_key(&function.schema) {
                function.schema = table.schema;
            }
            if !self.catalog().functions.contains_key(&function.oid) {
                let function = self.put_function(function)?;
                self.restore(Securable::Function(function))?;
            }
        }
        for ty in used.iter().filter_map(|oid| past.types.get(oid)) {
            if self.catalog().types.contains_key(&ty.oid) {
                continue;
            }
            let mut ty = ty.as_ref().clone();
            if !self.catalog().schemas.contains_key(&ty.schema) {
                ty.schema = table.schema;
            }
            self.check_free_type(ty.schema, &ty.name)?;
            self.restore(Securable::Type(ty.into()))?;
        }
        Ok(())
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
            self.restore(Securable::Sequence(sequence.into()))?;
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
