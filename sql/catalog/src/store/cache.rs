//! Caches catalog snapshots by version, and bootstraps the catalog of a new store.
//!
//! With each timestamp, the timestamp oracle reports when the catalog last changed. If it has not changed
//! since the cached snapshot was loaded, nothing is read. Otherwise the *version row*, a counter that every
//! change of a permanent object increments, is read, and descriptors are read only if the version
//! differs: those that [`RecentChanges`] lists, or else all.

use std::collections::HashMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use pontoon_base::error::{SqlError, SqlState};
use pontoon_kv::{CatalogCacheEntry, Db, Timestamp, Txn, TxnOptions};
use pontoon_types::Oid;
use pontoon_types::acl::POSTGRES_ROLE;

use super::descriptor::{load_all, scan};
use super::recent::RecentChanges;
use super::rows::{self, RowKind};
use super::shared_map::SharedMap;
use crate::access::role::Roles;
use crate::database::{Databases, POSTGRES_DATABASE, TEMPLATE0};
use crate::desc::{
    CatalogSnapshot, FIRST_USER_OID, INFORMATION_SCHEMA, PG_CATALOG, PG_TOAST, PONTOON_INTERNAL,
    PUBLIC, SchemaDesc,
};

/// Versions from this one on identify snapshots with uncommitted changes; committed versions are lower.
pub const UNCOMMITTED_VERSIONS: u64 = 1 << 63;

/// Number of caches at which those that no session uses are evicted.
const CACHES_MAX: usize = 64;

/// The objects that all databases share.
#[derive(Clone)]
pub struct SharedObjects {
    pub databases: Arc<Databases>,
    pub roles: Arc<Roles>,
}

impl Default for SharedObjects {
    fn default() -> Self {
        Self {
            databases: Arc::default(),
            roles: Roles::built_in(),
        }
    }
}

impl SharedObjects {
    /// A snapshot of a database that has these objects and none of its own.
    pub fn snapshot(self, database: Oid) -> CatalogSnapshot {
        CatalogSnapshot {
            roles: self.roles,
            ..CatalogSnapshot::empty(database, self.databases)
        }
    }
}

/// The newest shared objects that the node has loaded, preceded by their catalog version.
type NewestShared = Mutex<(u64, SharedObjects)>;

/// The caches of a node, one for each database in use.
#[derive(Default)]
pub struct Catalogs {
    caches: Mutex<HashMap<Oid, Arc<CatalogCache>>>,
    shared: Arc<NewestShared>,
}

impl Catalogs {
    /// The cache of a database.
    pub fn of(&self, database: Oid) -> Arc<CatalogCache> {
        let mut caches = self.caches.lock();
        if let Some(cache) = caches.get(&database) {
            return Arc::clone(cache);
        }
        if caches.len() >= CACHES_MAX {
            caches.retain(|_, cache| Arc::strong_count(cache) > 1);
        }
        let cache = Arc::new(CatalogCache {
            database,
            shared: Arc::clone(&self.shared),
            current: RwLock::new(Arc::new(self.latest_shared().snapshot(database))),
            valid_snapshot: CatalogCacheEntry::default(),
        });
        caches.insert(database, Arc::clone(&cache));
        cache
    }

    /// The databases and roles that the transaction sees.
    pub async fn shared(&self, txn: &Txn) -> Result<SharedObjects, SqlError> {
        // Every snapshot has them, and `template0` has nothing else to load.
        let snapshot = self.of(TEMPLATE0).load(txn).await?;
        Ok(SharedObjects {
            databases: Arc::clone(&snapshot.databases),
            roles: Arc::clone(&snapshot.roles),
        })
    }

    /// The newest databases and roles that this node has loaded; they may be stale.
    pub fn latest_shared(&self) -> SharedObjects {
        self.shared.lock().1.clone()
    }
}

/// The newest snapshot of one database that this node has loaded.
pub struct CatalogCache {
    /// The database.
    pub database: Oid,
    shared: Arc<NewestShared>,
    current: RwLock<Arc<CatalogSnapshot>>,
    /// A snapshot with the timestamps at which it is known to be valid; a hit saves reading the version row.
    valid_snapshot: CatalogCacheEntry<CatalogSnapshot>,
}

impl CatalogCache {
    /// The snapshot that the transaction sees.
    pub async fn load(&self, txn: &Txn) -> Result<Arc<CatalogSnapshot>, SqlError> {
        if let Some(snapshot) = self.valid_snapshot.get(txn) {
            return Ok(snapshot);
        }
        // An early start cannot fill the cache, so each further one would read the version row again.
        txn.require_fresh_start()?;
        let snapshot = self.read(txn).await?;
        self.valid_snapshot.note(txn, Arc::clone(&snapshot));
        Ok(snapshot)
    }

    fn read<'a>(&'a self, txn: &'a Txn) -> BoxFuture<'a, Result<Arc<CatalogSnapshot>, SqlError>> {
        Box::pin(async move {
            let in_the_past = txn.options().as_of.is_some();
            // These reads are not tracked: each statement registers its own catalog dependencies.
            let txn = &txn.unvalidated_reader();
            let version = match txn.get(&rows::version_key()).await? {
                Some(bytes) => rows::decode_u64(&bytes)?,
                None if in_the_past => {
                    return Err(SqlError::new(
                        SqlState::INVALID_PARAMETER_VALUE,
                        "the database did not exist at that time",
                    ));
                }
                None => return Err(rows::damaged("there is no version row")),
            };
            let cached = self.latest();
            if cached.version == version {
                return Ok(cached);
            }
            let mut snapshot = self.updated(&cached, txn, version).await?;
            snapshot.read_at = txn.read_timestamp();
            let snapshot = Arc::new(snapshot);
            let mut current = self.current.write();
            if current.version < version {
                *current = Arc::clone(&snapshot);
            }
            Ok(snapshot)
        })
    }

    /// [`Self::load`] for a transaction that has just begun, after which [`Self::since`] its timestamp has a result.
    pub async fn load_newest(&self, txn: &Txn) -> Result<Arc<CatalogSnapshot>, SqlError> {
        let snapshot = self.load(txn).await?;
        self.valid_snapshot.note(txn, Arc::clone(&snapshot));
        Ok(snapshot)
    }

    /// A snapshot with all changes up to `at`, if one is cached.
    pub fn since(&self, at: Timestamp) -> Option<Arc<CatalogSnapshot>> {
        self.valid_snapshot.since(at)
    }

    /// The most recently loaded snapshot; it may be stale.
    #[inline]
    pub fn latest(&self) -> Arc<CatalogSnapshot> {
        Arc::clone(&self.current.read())
    }

    /// Reads what has changed since `cached` if that is known, and else all descriptors.
    async fn updated(
        &self,
        cached: &CatalogSnapshot,
        txn: &Txn,
        version: u64,
    ) -> Result<CatalogSnapshot, SqlError> {
        if let Some(snapshot) = RecentChanges::read(txn, version)
            .await?
            .apply(cached, txn)
            .await?
        {
            return Ok(snapshot);
        }
        let mut snapshot = self
            .scan_shared(txn, version)
            .await?
            .snapshot(self.database);
        snapshot.version = version;
        if self.database != POSTGRES_DATABASE {
            snapshot.schemas =
                SharedMap::from_iter(initial_schemas().map(|s| (s.oid, Arc::new(s))));
        }
        load_all(&mut snapshot, txn).await?;

        add_internal(&mut snapshot);
        Ok(snapshot)
    }

    async fn scan_shared(&self, txn: &Txn, version: u64) -> Result<SharedObjects, SqlError> {
        let (known_version, mut shared) = self.shared.lock().clone();
        if known_version == version {
            return Ok(shared);
        }
        let (mut databases, mut roles) = (Databases::default(), Roles::clone(&Roles::built_in()));
        let store = |oid, database| match database {
            Some(database) => drop(databases.0.insert(oid, database)),
            None => drop(databases.0.remove(&oid)),
        };
        scan(txn, RowKind::Database.span(self.database), store).await?;
        let store = |oid, role: Option<_>| roles.by_oid.extend(role.map(|role| (oid, role)));
        scan(txn, RowKind::Role.span(self.database), store).await?;
        if let Some(row) = txn.get(&rows::login_key()).await? {
            roles.login = rows::decode(&row)?;
        }
        // Snapshots share what has not changed.
        if databases != *shared.databases {
            shared.databases = Arc::new(databases);
        }
        if roles != *shared.roles {
            shared.roles = Arc::new(roles);
        }
        let mut newest = self.shared.lock();
        if newest.0 < version {
            *newest = (version, shared.clone());
        }
        Ok(shared)
    }
}

/// The schemas of a new database. [`bootstrap`] stores them as rows for `postgres`; in other databases they
/// exist without a row until they are changed.
pub fn initial_schemas() -> [SchemaDesc; 3] {
    let schemas = [
        (PG_CATALOG, "pg_catalog", Some("system catalog schema")),
        (PUBLIC, "public", Some("standard public schema")),
        (INFORMATION_SCHEMA, "information_schema", None),
    ];
    schemas.map(|(oid, name, comment)| {
        SchemaDesc {
            oid,
            name: name.to_owned(),
            owner: POSTGRES_ROLE,
            comment: comment.map(str::to_owned),
            grants: None.into(),
        }
        .with_initial_grants()
    })
}

/// Adds the schemas that are not stored, so that stores of older versions have them too. An existing user schema
/// of such a name takes precedence.
pub(super) fn add_internal(snapshot: &mut CatalogSnapshot) {
    for (oid, name, comment) in [
        (PG_TOAST, "pg_toast", "reserved schema for TOAST tables"),
        (
            PONTOON_INTERNAL,
            "pontoon_internal",
            "cluster state as reported by the coordinator",
        ),
    ] {
        let schema = SchemaDesc {
            oid,
            name: name.to_owned(),
            owner: POSTGRES_ROLE,
            comment: Some(comment.to_owned()),
            grants: None.into(),
        };
        if snapshot.schema_named(name).is_none() {
            snapshot
                .schemas
                .insert(oid, Arc::new(schema.with_initial_grants()));
        }
    }
}

/// Writes the initial catalog rows unless they exist.
pub fn bootstrap(db: &Db) -> BoxFuture<'_, Result<(), SqlError>> {
    Box::pin(async move {
        for attempt in 0.. {
            let txn = db.begin(TxnOptions::default()).await?;
            if txn.get(&rows::version_key()).await?.is_some() {
                return Ok(());
            }
            for schema in initial_schemas() {
                let key = RowKind::Schema.key(POSTGRES_DATABASE, schema.oid);
                txn.put(key, rows::encode(&schema)?)?;
            }
            txn.put(
                rows::next_oid_key(),
                FIRST_USER_OID.to_be_bytes().to_vec().into(),
            )?;
            txn.put(rows::version_key(), 1_u64.to_be_bytes().to_vec().into())?;
            match txn.commit().await {
                Ok(_) => return Ok(()),
                Err(e) if (e.is_retryable() || e.is_ambiguous()) && attempt < 10 => {}
                Err(e) => return Err(e.into()),
            }
        }
        Ok(())
    })
}
