//! The catalog snapshot of a transaction, cached by version, and the first rows of a new store.
//!
//! A transaction rests on the descriptors of the tables that its statements name: a change of one of
//! them by another counts as a change of what it has read. [`CatalogCache::hold`] does the same for
//! writers at the isolation levels that do not validate what they read. As long as no change is announced, nothing is read; after one, the
//! version row is, and the descriptors are scanned only when the version is new.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use futures::FutureExt;
use parking_lot::{Mutex, RwLock};
use pontoon_kv::{Db, Remembered, ScanOptions, Span, Txn, TxnOptions};
use serde::de::DeserializeOwned;

use super::database::{Databases, POSTGRES_DATABASE, TEMPLATE0};
use super::desc::{
    CatalogSnapshot, FIRST_USER_OID, INFORMATION_SCHEMA, PG_CATALOG, PONTOON_INTERNAL, PUBLIC,
    SchemaDesc,
};
use super::rows::{self, RowKind};
use crate::error::{SqlError, SqlState};
use crate::types::Oid;

/// The role that exists from the start.
pub const POSTGRES_ROLE: Oid = Oid(10);
/// Snapshots with uncommitted changes of their own have versions from here on.
pub const OWN_VERSIONS: u64 = 1 << 63;

/// Caches that are kept before those without a session are thrown out.
const CACHES_MAX: usize = 64;

/// The list of databases that was loaded last, with its version of the catalog.
type NewestDatabases = Mutex<(u64, Arc<Databases>)>;

/// The caches of a node, one for each database in use.
#[derive(Default)]
pub struct Catalogs {
    caches: Mutex<HashMap<Oid, Arc<CatalogCache>>>,
    databases: Arc<NewestDatabases>,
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
            databases: Arc::clone(&self.databases),
            current: RwLock::new(Arc::new(CatalogSnapshot::empty(
                database,
                self.latest_databases(),
            ))),
            remembered: Remembered::default(),
        });
        caches.insert(database, Arc::clone(&cache));
        cache
    }

    /// The databases that the transaction sees.
    pub async fn databases(&self, txn: &Txn) -> Result<Arc<Databases>, SqlError> {
        // Every snapshot lists them, and this one has nothing else to load.
        let snapshot = self.of(TEMPLATE0).load(txn).await?;
        Ok(Arc::clone(&snapshot.databases))
    }

    /// The newest list that was loaded; possibly not the newest there is.
    pub fn latest_databases(&self) -> Arc<Databases> {
        Arc::clone(&self.databases.lock().1)
    }
}

/// The newest snapshot of one database that this node has loaded.
pub struct CatalogCache {
    /// The database.
    pub database: Oid,
    databases: Arc<NewestDatabases>,
    current: RwLock<Arc<CatalogSnapshot>>,
    remembered: Remembered<CatalogSnapshot>,
}

impl CatalogCache {
    /// The snapshot that the transaction sees.
    pub async fn load(&self, txn: &Txn) -> Result<Arc<CatalogSnapshot>, SqlError> {
        if let Some(snapshot) = self.remembered.recall(txn) {
            return Ok(snapshot);
        }
        let snapshot = self.read(txn).await?;
        self.remembered.note(txn, Arc::clone(&snapshot));
        Ok(snapshot)
    }

    async fn read(&self, txn: &Txn) -> Result<Arc<CatalogSnapshot>, SqlError> {
        let in_the_past = txn.options().as_of.is_some();
        // What of it counts is said by each statement.
        let txn = &txn.beside();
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
        {
            let cached = self.current.read();
            if cached.version == version {
                return Ok(Arc::clone(&cached));
            }
        }
        let snapshot = Arc::new(self.scan(txn, version).boxed().await?);
        let mut current = self.current.write();
        if current.version < version {
            *current = Arc::clone(&snapshot);
        }
        Ok(snapshot)
    }

    /// Before a transaction writes rows: its commit fails if the catalog has changed since the
    /// snapshot that it writes by. Otherwise a writer at READ COMMITTED, whose reads nobody
    /// validates, would leave rows without entries in an index that was made meanwhile.
    pub fn hold(&self, txn: &Txn) {
        txn.require_catalog();
    }

    /// The newest snapshot that was loaded; possibly not the newest there is.
    pub fn latest(&self) -> Arc<CatalogSnapshot> {
        Arc::clone(&self.current.read())
    }

    async fn scan(&self, txn: &Txn, version: u64) -> Result<CatalogSnapshot, SqlError> {
        let mut snapshot =
            CatalogSnapshot::empty(self.database, self.scan_databases(txn, version).await?);
        snapshot.version = version;
        if self.database != POSTGRES_DATABASE {
            snapshot.schemas = first_schemas().map(|s| (s.oid, Arc::new(s))).into();
        }
        let span = |kind: RowKind| kind.span(self.database);
        scan_into(&mut snapshot.schemas, txn, span(RowKind::Schema)).await?;
        scan_into(&mut snapshot.tables, txn, span(RowKind::Table)).await?;
        scan_into(&mut snapshot.sequences, txn, span(RowKind::Sequence)).await?;
        snapshot.index_names();
        add_internal(&mut snapshot);
        Ok(snapshot)
    }

    async fn scan_databases(&self, txn: &Txn, version: u64) -> Result<Arc<Databases>, SqlError> {
        let (known_version, known) = self.databases.lock().clone();
        if known_version == version {
            return Ok(known);
        }
        let mut databases = Databases::default();
        scan_into(&mut databases.0, txn, RowKind::Database.span(self.database)).await?;
        let databases = if databases == *known {
            known
        } else {
            Arc::new(databases)
        };
        let mut newest = self.databases.lock();
        if newest.0 < version {
            *newest = (version, Arc::clone(&databases));
        }
        Ok(databases)
    }
}

/// Adds the descriptors of a span to those that exist without a row, and takes out the dropped ones.
pub(super) async fn scan_into<T: DeserializeOwned>(
    objects: &mut BTreeMap<Oid, Arc<T>>,
    txn: &Txn,
    span: Span,
) -> Result<(), SqlError> {
    let prefix = span.start.len();
    let mut scan = txn.scan(span, ScanOptions::default());
    while let Some(batch) = scan.next_batch().await? {
        for (key, value) in batch.iter() {
            let oid = Oid(rows::decode_u32(key.get(prefix..).unwrap_or_default())?);
            match rows::decode(value)? {
                Some(object) => objects.insert(oid, Arc::new(object)),
                None => objects.remove(&oid),
            };
        }
    }
    Ok(())
}

/// The schemas of a new database. Only in `postgres` are they rows from the start.
pub(crate) fn first_schemas() -> [SchemaDesc; 3] {
    let schemas = [
        (PG_CATALOG, "pg_catalog", Some("system catalog schema")),
        (PUBLIC, "public", Some("standard public schema")),
        (INFORMATION_SCHEMA, "information_schema", None),
    ];
    schemas.map(|(oid, name, comment)| SchemaDesc {
        oid,
        name: name.to_owned(),
        owner: POSTGRES_ROLE,
        comment: comment.map(str::to_owned),
    })
}

/// Enters the schema pontoon_internal. It is computed, not stored, so that stores of older versions
/// have it too; should users of such a version have made one of that name, theirs stays.
fn add_internal(snapshot: &mut CatalogSnapshot) {
    const NAME: &str = "pontoon_internal";
    if snapshot.schema_named(NAME).is_some() {
        return;
    }
    let schema = SchemaDesc {
        oid: PONTOON_INTERNAL,
        name: NAME.to_owned(),
        owner: POSTGRES_ROLE,
        comment: Some("the cluster as its coordinator sees it".to_owned()),
    };
    snapshot.schemas.insert(PONTOON_INTERNAL, Arc::new(schema));
}

/// Writes the first rows of the catalog unless they are there.
pub(crate) async fn bootstrap(db: &Db) -> Result<(), SqlError> {
    for attempt in 0.. {
        let txn = db.begin(TxnOptions::default()).await?;
        if txn.get(&rows::version_key()).await?.is_some() {
            return Ok(());
        }
        for schema in first_schemas() {
            let key = RowKind::Schema.key(POSTGRES_DATABASE, schema.oid);
            txn.put(key, rows::encode(&schema)?)?;
        }
        txn.put(
            rows::oid_key(),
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
}
