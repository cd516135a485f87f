//! The catalog changes of one statement: descriptors are written to the statement's own copy of the catalog
//! snapshot, which keeps their rows until the [commit](super::publish). Also chooses the schema and name of new
//! relations.
//!
//! Invariant: a statement's changes take effect only through [`CatalogChange::finish`], which takes their locks.
//!
//! A `storage` is the id under which the keys of a table or sequence are stored; unlike the OID, it changes
//! when the data is replaced, as by TRUNCATE. Ids from `FIRST_PRIVATE_TABLE_ID` on belong to temporary objects, whose
//! keys exist only in their session.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::access::role::{LoginDesc, RoleDesc};
use pontoon_catalog::access::securable::Securable;
use pontoon_catalog::database::{DatabaseDesc, POSTGRES_DATABASE};
use pontoon_catalog::desc::{
    CatalogSnapshot, FIRST_USER_OID, PG_CATALOG, PG_TOAST, PONTOON_INTERNAL, PUBLIC, Relation,
    RelationKind, SchemaDesc, SequenceDesc, TableDesc,
};
use pontoon_catalog::locks::LockSet;
use pontoon_catalog::names;
use pontoon_catalog::object::{LOGIN, ObjectId};
use pontoon_catalog::relations::index::BoundCache;
use pontoon_catalog::relations::placement::{TENANT_GROUP, default_replicas, stored_rule};
use pontoon_catalog::relations::temporary::{self, TEMPORARY};
use pontoon_catalog::store::descriptor::Descriptor;
use pontoon_catalog::store::rows::{self, DroppedName, RowKind};
use pontoon_catalog::store::uncommitted::{UncommittedChanges, unique_version};
use pontoon_engine::run::Runner;
use pontoon_engine::session_locks::table_lock::Queueing;
use pontoon_kv::cluster::Rule;
use pontoon_kv::{FIRST_PRIVATE_TABLE_ID, Feature, Key, Txn, Value, keys};
use pontoon_parse::statement::Name;
use pontoon_parse::{TEMPORARY_SCHEMA_NAME, is_temporary};
use pontoon_types::Oid;

use super::definitions::upgrade_unfinished;
use super::events::record_changes;
use super::publish::is_outdated;
use super::tables::constraint::PRIMARY_INDEX_ID;

/// The catalog while a statement changes it.
pub struct CatalogChange {
    txn: Txn,
    snapshot: CatalogSnapshot,
    /// The catalog before the statement.
    before: Arc<CatalogSnapshot>,
    /// The permanent objects that the statement has written.
    changed: BTreeSet<ObjectId>,
    /// The changes of the transaction. `None` for a database that is created or dropped, whose rows are written at once.
    uncommitted: Option<UncommittedChanges>,
    /// The relations that are new or dropped, or whose columns have changed, each with its descriptor before.
    changed_row_types: BTreeMap<Oid, Option<Arc<TableDesc>>>,
    /// The objects that the statement has written or removed.
    written: BTreeSet<Oid>,
    /// The tables that it has truncated.
    pub(crate) truncated: BTreeSet<Oid>,
    /// The large objects whose owners or grants it has changed.
    pub(crate) large_objects: Vec<Arc<pontoon_catalog::large_objects::LargeObjectDesc>>,
}

impl CatalogChange {
    /// Begins to change the catalog.
    pub(crate) fn begin(txn: &Txn, base: &Arc<CatalogSnapshot>) -> Self {
        Self {
            txn: txn.clone(),
            snapshot: CatalogSnapshot::clone(base),
            before: Arc::clone(base),
            changed: BTreeSet::new(),
            uncommitted: Some(UncommittedChanges::of(base)),
            changed_row_types: BTreeMap::new(),
            written: BTreeSet::new(),
            truncated: BTreeSet::new(),
            large_objects: Vec::new(),
        }
    }

    /// Writes a new or changed object. For relations use [`Self::put_table`] or [`Self::put_sequence`].
    pub(crate) fn put<D: Descriptor>(&mut self, object: D) -> Result<Arc<D>, SqlError> {
        self.write_descriptor(&object, Some(rows::encode(&object)?))?;
        let object = Arc::new(object);
        D::set(&mut self.snapshot, object.oid(), Some(Arc::clone(&object)));
        Ok(object)
    }

    /// Removes an object.
    pub(crate) fn remove<D: Descriptor>(&mut self, object: &D) -> Result<(), SqlError> {
        D::set(&mut self.snapshot, object.oid(), None);
        self.write_descriptor(object, None)
    }

    /// Writes or deletes the row of an object. Temporary objects have their own version row, in the session.
    fn write_descriptor<D: Descriptor>(
        &mut self,
        object: &D,
        row: Option<Value>,
    ) -> Result<(), SqlError> {
        self.written.insert(object.oid());
        if object.schema() != TEMPORARY {
            return self.write_object((D::KIND, object.oid()), row);
        }
        self.txn.put(
            temporary::version_key(),
            unique_version().to_be_bytes().to_vec().into(),
        )?;
        temporary::add_schema(&mut self.snapshot);
        self.write_at_once(temporary::key(D::KIND, object.oid()), row)
    }

    fn write_object(&mut self, (kind, oid): ObjectId, row: Option<Value>) -> Result<(), SqlError> {
        self.changed.insert((kind, oid));
        self.write_row(kind.key(self.snapshot.database, oid), row)
    }

    pub(crate) fn write_row(&mut self, key: Key, row: Option<Value>) -> Result<(), SqlError> {
        let Some(uncommitted) = &mut self.uncommitted else {
            return self.write_at_once(key, row);
        };
        uncommitted.rows.insert(key, row);
        Ok(())
    }

    fn write_at_once(&self, key: Key, row: Option<Value>) -> Result<(), SqlError> {
        match row {
            Some(row) => Ok(self.txn.put(key, row)?),
            None => Ok(self.txn.delete(key)?),
        }
    }

    /// Begins a nested change of the objects of a database that the statement creates or drops.
    pub(crate) fn of_database(&self, snapshot: &Arc<CatalogSnapshot>) -> Self {
        Self {
            uncommitted: None,
            ..Self::begin(&self.txn, snapshot)
        }
    }

    /// Records that the statement relies on the objects of another database.
    pub(crate) fn rely_on(&mut self, objects: &Arc<CatalogSnapshot>) {
        if let Some(own) = self
            .uncommitted
            .as_mut()
            .filter(|own| !own.other_databases.contains_key(&objects.database))
        {
            own.other_databases
                .insert(objects.database, Arc::clone(objects));
        }
    }

    /// Writes a database, new or changed.
    pub(crate) fn put_database(&mut self, database: DatabaseDesc) -> Result<(), SqlError> {
        self.write_object(
            (RowKind::Database, database.oid),
            Some(rows::encode(&database)?),
        )?;
        let databases = Arc::make_mut(&mut self.snapshot.databases);
        databases.0.insert(database.oid, Arc::new(database));
        Ok(())
    }

    /// Writes a role, new or changed.
    pub(crate) fn put_role(&mut self, role: RoleDesc) -> Result<(), SqlError> {
        self.write_object((RowKind::Role, role.oid), Some(rows::encode(&role)?))?;
        Arc::make_mut(&mut self.snapshot.roles)
            .by_oid
            .insert(role.oid, Arc::new(role));
        Ok(())
    }

    pub(crate) fn remove_role(&mut self, role: Oid) -> Result<(), SqlError> {
        Arc::make_mut(&mut self.snapshot.roles).by_oid.remove(&role);
        self.write_object((RowKind::Role, role), None)
    }

    pub(crate) fn put_login(&mut self, login: LoginDesc) -> Result<(), SqlError> {
        self.changed.insert(LOGIN);
        self.write_row(rows::login_key(), Some(rows::encode(&login)?))?;
        Arc::make_mut(&mut self.snapshot.roles).login = login;
        Ok(())
    }

    /// Writes an object of any kind.
    pub(crate) fn put_securable(&mut self, object: Securable) -> Result<(), SqlError> {
        match object {
            Securable::Relation(table) => self.put_table(Arc::unwrap_or_clone(table)).map(drop),
            Securable::Sequence(sequence) => self.put_sequence(Arc::unwrap_or_clone(sequence)),
            Securable::Schema(schema) => self.put_schema(Arc::unwrap_or_clone(schema)),
            Securable::Database(database) => self.put_database(Arc::unwrap_or_clone(database)),
            Securable::Type(ty) => self.put(Arc::unwrap_or_clone(ty)).map(drop),
            Securable::Function(function) => self.put(Arc::unwrap_or_clone(function)).map(drop),
            Securable::Collation(collation) => self.put(Arc::unwrap_or_clone(collation)).map(drop),
            Securable::Extension(extension) => self.put(Arc::unwrap_or_clone(extension)).map(drop),
            Securable::LargeObject(own) => {
                self.large_objects.push(own);
                Ok(())
            }
            Securable::Replication(own) => self.put(Arc::unwrap_or_clone(own)).map(drop),
        }
    }

    /// Removes a database with all of its objects; their storage is deleted after the commit.
    pub(crate) fn remove_database(
        &mut self,
        objects: &Arc<CatalogSnapshot>,
    ) -> Result<(), SqlError> {
        self.rely_on(objects);
        let mut nested = self.of_database(objects);
        for table in objects.tables.values() {
            nested.erase_table(table)?;
        }
        for sequence in objects.sequences.values() {
            nested.remove_sequence(sequence)?;
        }
        for extension in objects.extensions.values() {
            nested.remove(&**extension)?;
        }
        for collation in objects.collations.values() {
            nested.remove(&**collation)?;
        }
        for function in objects.functions.values() {
            nested.remove(&**function)?;
        }
        for own in objects.replication.values() {
            nested.remove(&**own)?;
        }
        for default_acl in objects.default_acls.values() {
            nested.remove(&**default_acl)?;
        }
        for ty in objects.types.values() {
            nested.remove(&**ty)?;
        }
        for schema in objects.schemas.keys().chain([&PUBLIC]) {
            nested.write_object((RowKind::Schema, *schema), None)?;
        }
        let oid = objects.database;
        Arc::make_mut(&mut self.snapshot.databases).0.remove(&oid);
        self.remove_row((RowKind::Database, oid), oid.0 < FIRST_USER_OID)
    }

    /// Deletes a descriptor row. A built-in object, which exists without a row, gets a `null` row instead.
    fn remove_row(&mut self, id: ObjectId, is_built_in: bool) -> Result<(), SqlError> {
        self.write_object(
            id,
            is_built_in.then(|| rows::encode(&None::<()>)).transpose()?,
        )
    }

    /// Takes the locks of the changes, and returns the changed catalog; `None` if no permanent object changed.
    ///
    /// # Errors
    /// [`rerun`](pontoon_exec::rerun) if a conflicting change has committed meanwhile.
    pub(crate) async fn finish(
        mut self,
        runner: &Runner,
        queueing: Queueing,
    ) -> Result<Option<Arc<CatalogSnapshot>>, SqlError> {
        let Some(mut own) = self.uncommitted.take().filter(|_| !self.changed.is_empty()) else {
            return Ok(None);
        };
        let locks = LockSet::of_change(&self.before, &self.snapshot, &self.changed);
        runner.lock_objects(&locks, &self.before, queueing).await?;
        own.add(&self.changed, locks);
        let (reader, newest) = runner.shared.refresh_catalog().await?;
        if is_outdated(&own, &runner.shared, &reader, &newest).await? {
            return Err(pontoon_exec::rerun());
        }
        record_changes(runner, [&self.before, &self.snapshot], &self.changed).await?;
        self.record_reloads(&self.txn, &self.changed)?;
        self.snapshot.uncommitted = Some(Arc::new(own));
        Ok(Some(self.snapshot_so_far()))
    }

    /// The tables that the statement has written.
    pub(super) fn changed_tables(&self) -> impl Iterator<Item = &Arc<TableDesc>> {
        (self.changed.iter()).filter_map(|(_, oid)| self.snapshot.tables.get(oid))
    }

    /// The catalog before the statement.
    pub(super) fn before(&self) -> &Arc<CatalogSnapshot> {
        &self.before
    }

    /// The catalog as changed so far.
    pub(crate) fn catalog(&self) -> &CatalogSnapshot {
        &self.snapshot
    }

    /// Returns the catalog as changed so far under a unique version, for running statements on it.
    pub(crate) fn snapshot_so_far(&mut self) -> Arc<CatalogSnapshot> {
        self.snapshot.version = unique_version();
        Arc::new(self.snapshot.clone())
    }

    /// Puts a table in the snapshot, or removes it, without a write.
    pub(super) fn set_unwritten(&mut self, oid: Oid, table: Option<Arc<TableDesc>>) {
        <TableDesc as Descriptor>::set(&mut self.snapshot, oid, table);
    }

    /// Writes a new or changed table or view and increments its version.
    pub(crate) fn put_table(&mut self, mut table: TableDesc) -> Result<Arc<TableDesc>, SqlError> {
        self.check_no_type(table.schema, &table.name)?;
        self.check_not_own_member(&table)?;
        table.version += 1;
        table.derived_type = BoundCache::default();
        table.trim_inheritance();
        table.referencing_tables = self.referencing_tables(&table, table.oid);
        let constraints: Vec<Oid> = table.constraints().map(|(oid, ..)| oid).collect();
        table
            .constraint_comments
            .retain(|(oid, _)| constraints.contains(oid));
        table.grants.columns.retain(|attnum, _| {
            table
                .columns
                .iter()
                .any(|c| c.attnum == *attnum && !c.dropped)
        });
        let old = self.snapshot.tables.get(&table.oid).map(Arc::clone);
        self.sync_placement_rule(old.as_deref(), Some(&table))?;
        if old.as_ref().is_none_or(|old| old.columns != table.columns) {
            self.changed_row_types
                .entry(table.oid)
                .or_insert_with(|| old.clone());
        }
        let table = self.put(table)?;
        for version in old.iter().chain([&table]) {
            self.update_referenced_tables(version)?;
        }
        Ok(table)
    }

    /// Fails if a column of `table` holds values of the table's own row type.
    fn check_not_own_member(&self, table: &TableDesc) -> Result<(), SqlError> {
        let holds = |own: Oid| {
            table
                .column_types()
                .any(|ty| self.snapshot.types_holding(own).contains(&ty))
        };
        if !table.oid.row_type().is_some_and(holds) {
            return Ok(());
        }
        let message = format!(
            "composite type {} cannot be made a member of itself",
            table.name
        );
        Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message))
    }

    /// Takes the OIDs of the objects that the statement has written or removed.
    pub(super) fn take_written(&mut self) -> BTreeSet<Oid> {
        std::mem::take(&mut self.written)
    }

    /// Takes one of the relations whose row types the statement has changed: its OID and its earlier descriptor.
    pub(crate) fn take_changed_row_type(&mut self) -> Option<(Oid, Option<Arc<TableDesc>>)> {
        self.changed_row_types.pop_first()
    }

    /// The tables with a foreign key to `table`, among those known to have had one, and `candidate`. For a
    /// self-reference, `table` is examined rather than its descriptor in the snapshot, which may be older.
    fn referencing_tables(&self, table: &TableDesc, candidate: Oid) -> Vec<Oid> {
        let stored = self
            .snapshot
            .tables
            .get(&table.oid)
            .into_iter()
            .flat_map(|stored| &stored.referencing_tables);
        let known: BTreeSet<&Oid> = stored
            .chain(&table.referencing_tables)
            .chain([&candidate])
            .collect();
        let children = known.into_iter().filter_map(|oid| match *oid == table.oid {
            true => Some(table),
            false => self.snapshot.tables.get(oid).map(Arc::as_ref),
        });
        let children =
            children.filter(|t| t.foreign_keys.iter().any(|key| key.parent == table.oid));
        children.map(|child| child.oid).collect()
    }

    /// Updates the list of referencing tables in each table that a foreign key of `child` references.
    fn update_referenced_tables(&mut self, child: &TableDesc) -> Result<(), SqlError> {
        for key in &child.foreign_keys {
            let Some(parent) = self.snapshot.tables.get(&key.parent) else {
                continue;
            };
            let referencing_tables = self.referencing_tables(parent, child.oid);
            if parent.referencing_tables != referencing_tables {
                self.put_table(TableDesc {
                    referencing_tables,
                    ..TableDesc::clone(parent)
                })?;
            }
        }
        Ok(())
    }

    /// Keeps a table's placement rule (number and location of replicas, retention) in sync with its
    /// descriptor. `old` is `None` for a new table, `new` for a dropped one.
    fn sync_placement_rule(
        &mut self,
        old: Option<&TableDesc>,
        new: Option<&TableDesc>,
    ) -> Result<(), SqlError> {
        let database = self.snapshot.databases.0.get(&self.snapshot.database);
        // Earlier releases stored any variable with a dot in its name.
        let database = database.filter(|_| self.txn.supports(Feature::ServerCode));
        let of_database = database.and_then(|database| default_replicas(&database.settings));
        let placement_of = |table: &TableDesc| {
            let rule = stored_rule(table, self.snapshot.database, of_database)?;
            Some((table.storage, rule))
        };
        let is_grouped = new.is_some_and(|table| table.option(TENANT_GROUP).is_some());
        if is_grouped && !self.txn.supports(Feature::TenantGroups) {
            return Err(upgrade_unfinished());
        }
        let (old, new) = (old.and_then(placement_of), new.and_then(placement_of));
        if old == new {
            return Ok(());
        }
        if new
            .as_ref()
            .is_some_and(|(storage, _)| *storage >= FIRST_PRIVATE_TABLE_ID)
        {
            return Err(SqlError::unsupported("placement of a temporary table"));
        }
        if let Some((storage, _)) = old {
            self.write_rule(storage, None)?;
        }
        if let Some((storage, rule)) = new {
            self.write_rule(storage, Some(rule))?;
        }
        Ok(())
    }

    /// Writes or deletes the placement rule under a storage id.
    pub(crate) fn write_rule(&mut self, storage: u32, rule: Option<Rule>) -> Result<(), SqlError> {
        let row = rule.map(|rule| rule.encode()).transpose()?;
        self.write_row(keys::placement_rule_key(storage).into(), row)
    }

    /// Removes a table from the children of `parent`, unless that is dropped.
    pub(crate) fn remove_child(&mut self, parent: Oid, child: Oid) -> Result<(), SqlError> {
        let Some(mut parent) = self
            .snapshot
            .tables
            .get(&parent)
            .map(|t| TableDesc::clone(t))
        else {
            return Ok(());
        };
        parent.inheritance.children.retain(|oid| *oid != child);
        self.put_table(parent).map(drop)
    }

    /// Removes a table or view, and records a permanent table's name so that UNDROP TABLE can restore it.
    pub(crate) fn remove_table(&mut self, table: &TableDesc) -> Result<(), SqlError> {
        let old = self.snapshot.tables.get(&table.oid).cloned();
        self.changed_row_types.insert(table.oid, old);
        self.erase_table(table)?;
        self.update_referenced_tables(table)?;
        for parent in &table.inheritance.parents {
            self.remove_child(*parent, table.oid)?;
        }
        if table.view.is_none() && !table.is_composite() && table.schema != TEMPORARY {
            let database = self.snapshot.database;
            let is_changed = !self
                .before
                .agrees_on(self.before.committed(), (RowKind::Table, table.oid));
            let is_recorded = is_changed && self.txn.supports(Feature::BoundDefinitions);
            let dropped_name = DroppedName {
                uncommitted_form: self
                    .before
                    .tables
                    .get(&table.oid)
                    .filter(|_| is_recorded)
                    .cloned(),
                database: Some(database),
                schema_name: table.schema_name.clone(),
                name: table.name.clone(),
            };
            self.txn.put(
                rows::undrop_key(database, table.oid),
                rows::encode(&dropped_name)?,
            )?;
        }
        Ok(())
    }

    /// Removes the descriptor of a table or view; its storage is deleted after the commit.
    fn erase_table(&mut self, table: &TableDesc) -> Result<(), SqlError> {
        self.remove(table)?;
        self.sync_placement_rule(Some(table), None)?;

        match table.kind {
            RelationKind::Table => self.drop_storage(table.storage),
            RelationKind::View | RelationKind::Composite => Ok(()),
        }
    }

    /// Marks the storage of a table for removal after the commit.
    pub(crate) fn drop_storage(&mut self, storage: u32) -> Result<(), SqlError> {
        if storage >= FIRST_PRIVATE_TABLE_ID {
            self.txn.drop_private(storage, None);
            return Ok(());
        }
        Ok(self.txn.put(
            rows::removal_marker_key(storage),
            vec![rows::DROPPED_TABLE].into(),
        )?)
    }

    /// Marks the keys of an index for removal after the commit.
    pub(crate) fn drop_index_storage(&mut self, storage: u32, index: u32) -> Result<(), SqlError> {
        if index == PRIMARY_INDEX_ID {
            return Err(SqlError::internal(
                "dropping the primary index would delete the table's rows",
            ));
        }
        if storage >= FIRST_PRIVATE_TABLE_ID {
            self.txn.drop_private(storage, Some(index));
            return Ok(());
        }
        let key = rows::index_removal_marker_key(storage, index);
        Ok(self.txn.put(key, vec![rows::DROPPED_INDEX].into())?)
    }

    fn drop_sequence_storage(&mut self, storage: u32) -> Result<(), SqlError> {
        if storage >= FIRST_PRIVATE_TABLE_ID {
            // The session discards the counter of a temporary sequence.
            return Ok(());
        }
        Ok(self.txn.put(
            rows::removal_marker_key(storage),
            vec![rows::DROPPED_SEQUENCE].into(),
        )?)
    }

    /// Writes a sequence, new or changed.
    pub(crate) fn put_sequence(&mut self, sequence: SequenceDesc) -> Result<(), SqlError> {
        if let Some(old) = self.snapshot.sequences.get(&sequence.oid)
            && old.storage != sequence.storage
        {
            self.drop_sequence_storage(old.storage)?;
        }
        self.put(sequence).map(drop)
    }

    /// Removes a sequence; its counter is deleted after the commit.
    pub(crate) fn remove_sequence(&mut self, sequence: &SequenceDesc) -> Result<(), SqlError> {
        self.remove(sequence)?;
        self.drop_sequence_storage(sequence.storage)
    }

    /// Writes a schema, new or changed.
    pub(crate) fn put_schema(&mut self, schema: SchemaDesc) -> Result<(), SqlError> {
        if matches!(schema.oid, PG_TOAST | PONTOON_INTERNAL | TEMPORARY) {
            return Err(SqlError::new(
                SqlState::INSUFFICIENT_PRIVILEGE,
                format!("permission denied for schema {}", schema.name),
            )
            .with_detail("The schema is virtual and cannot be modified."));
        }
        self.put(schema).map(drop)
    }

    /// Removes a schema.
    pub(crate) fn remove_schema(&mut self, schema: Oid) -> Result<(), SqlError> {
        let own = self
            .snapshot
            .default_acls
            .values()
            .filter(|own| own.schema == schema);
        Vec::from_iter(own.cloned())
            .iter()
            .try_for_each(|own| self.remove(&**own))?;
        // `public` exists without a row in every database but `postgres`.
        let is_built_in = schema == PUBLIC && self.snapshot.database != POSTGRES_DATABASE;
        self.remove_row((RowKind::Schema, schema), is_built_in)?;
        self.snapshot.schemas.remove(&schema);
        Ok(())
    }

    /// The relation of that name, if there is one.
    pub(crate) fn relation_in(&self, schema: Oid, name: &str) -> Option<Relation> {
        self.snapshot
            .relation_in(schema, name)
            .and_then(|oid| self.snapshot.relation(oid))
    }

    /// Fails with 42710 if a type has this name: in PostgreSQL each table and view has a row type of its
    /// name.
    fn check_no_type(&self, schema: Oid, name: &str) -> Result<(), SqlError> {
        if self.snapshot.type_in(schema, name).is_none() {
            return Ok(());
        }
        let message = format!("type \"{name}\" already exists");
        Err(
            SqlError::new(SqlState::DUPLICATE_OBJECT, message).with_hint(
                "A relation has an associated type of the same name, so you must use a name that \
             doesn't conflict with any existing type.",
            ),
        )
    }

    /// Fails with 42P07 when the name of a relation is taken.
    pub(crate) fn check_free(&self, schema: Oid, name: &str) -> Result<(), SqlError> {
        match self.snapshot.relation_in(schema, name) {
            Some(_) => Err(SqlError::new(
                SqlState::DUPLICATE_TABLE,
                format!("relation \"{name}\" already exists"),
            )),
            None => Ok(()),
        }
    }
}

/// Refuses to create an object in pg_catalog or pontoon_internal.
pub(crate) fn check_user_schema(
    schema: Oid,
    schema_name: &str,
    name: &str,
) -> Result<(), SqlError> {
    if matches!(schema, PG_CATALOG | PG_TOAST | PONTOON_INTERNAL) {
        return Err(SqlError::new(
            SqlState::INSUFFICIENT_PRIVILEGE,
            format!("permission denied to create \"{schema_name}.{name}\""),
        )
        .with_detail("System catalog modifications are currently disallowed."));
    }
    Ok(())
}

/// Resolves the name of a new relation to schema OID, schema name and relation name.
pub(crate) fn creation_target(
    catalog: &CatalogSnapshot,
    search_path: &[String],
    name: &Name,
) -> Result<(Oid, String, String), SqlError> {
    let (schema, relation) = names::split(catalog, name)?;
    if schema
        .as_ref()
        .or(search_path.first())
        .is_some_and(|name| is_temporary(name))
    {
        return Ok((TEMPORARY, TEMPORARY_SCHEMA_NAME.to_owned(), relation));
    }
    let oid = match &schema {
        Some(schema) => catalog.schema_named(schema).ok_or_else(|| {
            SqlError::new(
                SqlState::INVALID_SCHEMA_NAME,
                format!("schema \"{schema}\" does not exist"),
            )
            .at(names::position(name))
        })?,
        None => names::listed_schemas(catalog, search_path)
            .next()
            .ok_or_else(|| {
                SqlError::new(
                    SqlState::INVALID_SCHEMA_NAME,
                    "no schema has been selected to create in",
                )
                .at(names::position(name))
            })?,
    };
    let schema_name = catalog
        .schemas
        .get(&oid)
        .map(|s| s.name.clone())
        .unwrap_or_default();
    check_user_schema(oid, &schema_name, &relation)?;
    Ok((oid, schema_name, relation))
}

/// A free name `table_column_label` for a relation in `schema`, such as `t_id_seq`, numbered if needed.
/// `reserved` are names that the statement has taken and the catalog lacks so far.
pub(crate) fn choose_relation_name(
    change: &CatalogChange,
    schema: Oid,
    table: &str,
    column: Option<&str>,
    label: &str,
    reserved: &[String],
) -> String {
    names::choose(table, column, label, |name| {
        change.catalog().relation_in(schema, name).is_some() || reserved.iter().any(|a| a == name)
    })
}
