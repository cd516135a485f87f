//! Adds restored databases to the catalog in one change. Their rows are in the store already.
//!
//! Objects keep their OIDs, as those of a template do. Roles are matched by name.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::access::role::{LoginDesc, RoleDesc, Roles};
use pontoon_catalog::access::securable::Securable;
use pontoon_catalog::database::{DatabaseDesc, POSTGRES_DATABASE};
use pontoon_catalog::desc::{CatalogSnapshot, FIRST_USER_OID};
use pontoon_catalog::relations::placement::{cluster_rule, default_replicas};
use pontoon_catalog::store::cache::initial_schemas;
use pontoon_catalog::store::rows;
use pontoon_engine::Engine;
use pontoon_engine::run::Runner;
use pontoon_kv::Txn;
use pontoon_kv::cluster::Rule;
use pontoon_types::Oid;

use crate::change::CatalogChange;

/// A database of a backup.
pub struct RestoredDatabase {
    /// Its descriptor in the backup, with the name that it gets.
    pub database: DatabaseDesc,
    /// Its objects, with the storage ids of this cluster.
    pub objects: Arc<CatalogSnapshot>,
}

/// The roles in the `regrole` values of restored databases, by their OIDs in the backup.
#[derive(Default)]
pub struct RoleValues {
    /// The OIDs that the values have now.
    pub oids: BTreeMap<Oid, Oid>,
    /// Those that occur.
    pub used: BTreeSet<Oid>,
}

impl RoleValues {
    /// The new OID of a role that a value names.
    pub fn map(&mut self, role: Oid) -> Oid {
        self.used.insert(role);
        self.oids.get(&role).copied().unwrap_or(role)
    }
}

fn is_empty(objects: &CatalogSnapshot) -> bool {
    let is_built_in = |oid: &Oid| oid.0 < FIRST_USER_OID;
    objects.tables.is_empty()
        && objects.sequences.is_empty()
        && objects.types.is_empty()
        && objects.functions.is_empty()
        && objects.collations.is_empty()
        && objects.extensions.is_empty()
        && objects.default_acls.is_empty()
        && objects.replication.is_empty()
        // A slot would not see the restored rows.
        && !objects.recording().is_on()
        && objects.schemas.keys().all(is_built_in)
}

/// The objects of the empty database that has this name, if there is one.
///
/// # Errors
/// `42P04` if that database is not empty.
pub async fn check_restorable(
    engine: &Engine,
    txn: &Txn,
    name: &str,
) -> Result<Option<Arc<CatalogSnapshot>>, SqlError> {
    let Ok(existing) = engine.catalogs.shared(txn).await?.databases.named(name) else {
        return Ok(None);
    };
    let objects = engine.catalogs.of(existing.oid).load(txn).await?;
    if is_empty(&objects) {
        return Ok(Some(objects));
    }
    let message = format!("database \"{name}\" already exists and is not empty");
    Err(SqlError::new(SqlState::DUPLICATE_DATABASE, message)
        .with_hint("Drop it, or restore it under another name with RESTORE DATABASE ... AS."))
}

/// The roles that the databases name.
fn used_roles(databases: &[RestoredDatabase]) -> BTreeSet<Oid> {
    let mut used = BTreeSet::new();
    for RestoredDatabase { database, objects } in databases {
        used.extend(database.grants.roles().chain([database.owner]));
        used.extend(objects.role_uses().iter().map(|own| own.role));
    }
    used
}

/// The OIDs that roles of a backup get among the `present` ones. A missing role keeps its `planned` OID, or else its
/// own, if that is free.
pub async fn match_roles(
    engine: &Engine,
    present: &Roles,
    roles: &[&RoleDesc],
    planned: &BTreeMap<Oid, Oid>,
    (is_cluster, oid_floor): (bool, u32),
) -> Result<BTreeMap<Oid, Oid>, SqlError> {
    // A renamed bootstrap role is still the bootstrap role, and another role of its old name is not.
    let is_fixed = |oid: Oid| oid.0 < FIRST_USER_OID && is_cluster;
    let mut oids = BTreeMap::new();
    for role in roles {
        let wanted = planned.get(&role.oid).copied().unwrap_or(role.oid);
        let oid = match present.named(&role.name) {
            _ if is_fixed(role.oid) => role.oid,
            Ok(existing) if !is_fixed(existing.oid) => existing.oid,
            _ if present.get(wanted).is_none() => wanted,
            _ => engine.oids.next(&engine.db, oid_floor).await?,
        };
        oids.insert(role.oid, oid);
    }
    Ok(oids)
}

impl RoleValues {
    /// Fails unless the values name the roles that the restore now matches.
    fn check(&self, roles: &Roles, matched: &BTreeMap<Oid, Oid>) -> Result<(), SqlError> {
        let mut used = self.used.iter().filter_map(|oid| roles.get(*oid));
        let Some(role) = used.find(|own| matched.get(&own.oid) != self.oids.get(&own.oid)) else {
            return Ok(());
        };
        let message = format!(
            "role \"{}\" was created or renamed during the restore",
            role.name
        );
        Err(
            SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_hint("Run the restore again."),
        )
    }
}

/// Writes the databases in the serializable transaction of `runner`, and returns the change to commit and notices.
///
/// With `is_cluster` the roles, host rules and settings of the backup replace the present ones. Otherwise only the
/// missing roles are created, and without the right to log in: the backup may have some that were dropped on purpose.
pub async fn restore_databases(
    runner: &Runner,
    databases: &[RestoredDatabase],
    (roles, values, oid_ceiling): (&Roles, &RoleValues, u32),
    is_cluster: bool,
) -> Result<(CatalogChange, Vec<String>), SqlError> {
    let (engine, txn) = (&runner.shared.engine, &runner.txn);
    // Any other change of the catalog then fails the commit, so the empty databases stay empty.
    txn.get(&rows::version_key()).await?;
    let present = runner.shared.catalog.load(txn).await?;
    let mut change = CatalogChange::begin(txn, &present);
    let oid_floor = present.roles.login.oid_floor.max(oid_ceiling);

    let used = &used_roles(databases) | &values.used;
    let needed = Vec::from_iter(
        roles
            .all()
            .filter(|own| is_cluster || used.contains(&own.oid)),
    );
    let scope = (is_cluster, oid_floor);
    let role_oids = match_roles(engine, &present.roles, &needed, &values.oids, scope).await?;
    values.check(roles, &role_oids)?;
    let counterpart = |role: Oid| role_oids.get(&role).copied().unwrap_or(role);

    let mut database_oids = BTreeMap::new();
    for restored in databases {
        let existing = check_restorable(engine, txn, &restored.database.name).await?;
        let oid = match &existing {
            Some(empty) => empty.database,
            None => engine.oids.next(&engine.db, oid_floor).await?,
        };
        database_oids.insert(restored.database.oid.0, oid.0);
        change.put_restored(restored, oid, existing.as_ref(), &counterpart)?;
    }

    let mut notices = Vec::new();
    for role in roles.all().filter(|own| role_oids.contains_key(&own.oid)) {
        let (oid, existing) = (
            counterpart(role.oid),
            present.roles.get(counterpart(role.oid)),
        );
        let mut new = match existing {
            _ if is_cluster => whole_role(role, &counterpart),
            Some(existing) => existing.clone(),
            None => {
                notices.push(format!("role \"{}\" is created with NOLOGIN", role.name));
                RoleDesc::new(oid, &role.name)
            }
        };
        for (database, settings) in &role.settings {
            let restored = database_oids.get(database);
            new.settings
                .extend(restored.map(|oid| (*oid, settings.clone())));
        }
        if existing != Some(&new) {
            change.put_role(new)?;
        }
    }
    let login = if is_cluster {
        &roles.login
    } else {
        &present.roles.login
    };
    let replicas = default_replicas(&login.settings);
    if replicas != default_replicas(&present.roles.login.settings) {
        change.write_rule(Rule::OF_CLUSTER, replicas.map(cluster_rule))?;
    }
    change.put_login(LoginDesc {
        oid_floor,
        ..login.clone()
    })?;
    Ok((change, notices))
}

/// A role with its attributes, its memberships and its settings for all databases.
fn whole_role(role: &RoleDesc, counterpart: &dyn Fn(Oid) -> Oid) -> RoleDesc {
    let mut new = role.clone();
    new.oid = counterpart(role.oid);
    new.settings.retain(|database, _| *database == 0);
    for membership in &mut new.member_of {
        membership.role = counterpart(membership.role);
        membership.grantor = counterpart(membership.grantor);
    }
    new
}

impl CatalogChange {
    /// Writes a database under `oid`, in place of the `empty` one if there is one.
    fn put_restored(
        &mut self,
        RestoredDatabase { database, objects }: &RestoredDatabase,
        oid: Oid,
        empty: Option<&Arc<CatalogSnapshot>>,
        counterpart: &dyn Fn(Oid) -> Oid,
    ) -> Result<(), SqlError> {
        if let Some(empty) = empty {
            self.rely_on(empty);
            let mut reset = self.of_database(empty);
            for schema in initial_schemas() {
                if oid == POSTGRES_DATABASE
                    || empty
                        .schemas
                        .get(&schema.oid)
                        .is_none_or(|own| **own != schema)
                {
                    reset.put_schema(schema)?;
                }
            }
        }
        let present = self.catalog().databases.0.get(&oid);
        let mut database = Securable::Database(Arc::new(DatabaseDesc {
            oid,
            recording: present.map(|own| own.recording.clone()).unwrap_or_default(),
            ..database.clone()
        }));
        database.map_roles(counterpart);
        // Before the tables, whose placement rules follow its default.
        self.put_securable(database)?;
        let mut copy = self.of_new_database(objects, oid, counterpart)?;
        let tables = objects.tables.values().cloned().map(Securable::Relation);
        let sequences = objects.sequences.values().cloned().map(Securable::Sequence);
        let subscriptions = objects
            .subscriptions()
            .map(|(own, _)| own.clone().copied_to(oid));
        let subscriptions = subscriptions.map(|own| Securable::Replication(own.into()));
        for mut object in tables.chain(sequences).chain(subscriptions) {
            object.map_roles(counterpart);
            copy.put_securable(object)?;
        }
        Ok(())
    }
}
