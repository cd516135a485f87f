//! [`CatalogImage`]: the rows of the catalog at one timestamp, outside the store. A backup holds one, and a restore
//! applies recorded changes to it and reads its snapshots.

use std::collections::BTreeMap;
use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_kv::{Key, ScanOptions, Span, Txn, Value, keys};
use pontoon_types::Oid;
use serde::de::DeserializeOwned;

use super::cache::{SharedObjects, add_internal, initial_schemas};
use super::descriptor::add_all;
use super::rows::{self, RowKind};
use super::shared_map::SharedMap;
use super::uncommitted::unique_version;
use crate::access::role::Roles;
use crate::database::{DatabaseDesc, Databases, POSTGRES_DATABASE};
use crate::desc::{CatalogSnapshot, FIRST_USER_OID};

/// The database that a row of the catalog describes, if it describes one.
pub fn described_database(key: &[u8], row: Option<&Value>) -> Result<Option<Oid>, SqlError> {
    let row = row.filter(|_| RowKind::Database.span(POSTGRES_DATABASE).contains(key));
    let database: Option<Option<DatabaseDesc>> = row.map(|row| rows::decode(row)).transpose()?;
    Ok(database.flatten().map(|database| database.oid))
}

/// Catalog rows by key.
#[derive(Default)]
pub struct CatalogImage(pub BTreeMap<Key, Value>);

impl CatalogImage {
    /// The keys of all catalog rows.
    pub fn span() -> Span {
        Span::prefix(&keys::catalog_prefix())
    }

    /// The rows that `txn` sees and that `is_wanted` accepts by their keys.
    pub async fn read(txn: &Txn, is_wanted: impl Fn(&[u8]) -> bool) -> Result<Self, SqlError> {
        let (mut image, mut scan) = (
            Self::default(),
            txn.scan(Self::span(), ScanOptions::default()),
        );
        while let Some(batch) = scan.next_batch().await? {
            for (key, value) in batch.iter().filter(|(key, _)| is_wanted(key)) {
                image.set(
                    Key::copy_from_slice(key),
                    Some(Value::copy_from_slice(value)),
                );
            }
        }
        Ok(image)
    }

    /// Writes or deletes a row.
    pub fn set(&mut self, key: Key, value: Option<Value>) {
        match value {
            Some(value) => self.0.insert(key, value),
            None => self.0.remove(&key),
        };
    }

    /// Like [`super::descriptor::scan`].
    pub(super) fn decode<T: DeserializeOwned>(
        &self,
        span: Span,
        mut store: impl FnMut(Oid, Option<Arc<T>>),
    ) -> Result<(), SqlError> {
        let prefix = span.start.len();
        for (key, value) in self.0.range(span.start..span.end) {
            let oid = Oid(rows::decode_u32(key.get(prefix..).unwrap_or_default())?);
            store(oid, rows::decode::<Option<T>>(value)?.map(Arc::new));
        }
        Ok(())
    }

    /// Its databases and roles.
    pub fn shared(&self) -> Result<SharedObjects, SqlError> {
        let (mut databases, mut roles) = (Databases::default(), Roles::clone(&Roles::built_in()));
        self.decode(
            RowKind::Database.span(POSTGRES_DATABASE),
            |oid, database| {
                match database {
                    Some(database) => databases.0.insert(oid, database),
                    None => databases.0.remove(&oid),
                };
            },
        )?;
        self.decode(RowKind::Role.span(POSTGRES_DATABASE), |oid, role| {
            roles.by_oid.extend(role.map(|role| (oid, role)));
        })?;
        if let Some(row) = self.0.get(&rows::login_key()) {
            roles.login = rows::decode(row)?;
        }
        Ok(SharedObjects {
            databases: Arc::new(databases),
            roles: Arc::new(roles),
        })
    }

    /// The snapshot of one of its databases, under a version that no other snapshot has.
    pub fn snapshot(
        &self,
        shared: &SharedObjects,
        database: Oid,
    ) -> Result<CatalogSnapshot, SqlError> {
        let mut snapshot = shared.clone().snapshot(database);
        snapshot.version = unique_version();
        if database != POSTGRES_DATABASE {
            snapshot.schemas =
                SharedMap::from_iter(initial_schemas().map(|s| (s.oid, Arc::new(s))));
        }
        add_all(&mut snapshot, self)?;
        add_internal(&mut snapshot);
        Ok(snapshot)
    }

    /// An OID above those of all its objects.
    pub fn oid_ceiling(&self) -> Result<u32, SqlError> {
        let counter = self.0.get(&rows::next_oid_key());
        let counter = counter.map_or(Ok(FIRST_USER_OID), |row| rows::decode_u32(row))?;
        Ok(counter.max(self.shared()?.roles.login.oid_floor))
    }
}
