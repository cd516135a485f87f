//! The catalogs of an open transaction: that of its *snapshot*, at its read timestamp, and the *newest* one.
//!
//! A catalog is *behind* if the node knows of a later schema change, and *ahead* if it is newer than the rows that the
//! transaction reads.
//!
//! Invariant: a statement reads no index and no copy of a table that was filled after its read timestamp.

use std::sync::Arc;

use futures::FutureExt;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::desc::{CatalogSnapshot, IndexDesc, TableDesc};
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_catalog::store::uncommitted::{schema_conflict, unique_version};
use pontoon_kv::{LockMode, Timestamp, Txn, TxnOptions, keys};

use super::context::SharedSession;
use super::dependencies::Dependencies;
use super::run::Runner;
use super::termination::Cause;

/// What a transaction keeps of the catalog of its snapshot.
#[derive(Default)]
pub(super) struct SnapshotCatalog {
    /// The committed catalog at a read timestamp. The node's cache keeps only the newest one.
    cached: Option<(Timestamp, Arc<CatalogSnapshot>)>,
    /// The read timestamp at which the transaction has written or locked a table of a newer catalog.
    left_at: Option<Timestamp>,
}

/// The latest timestamp at which the catalog of a statement that begins is known to be valid.
pub fn valid_at(txn: &Txn, catalog: &CatalogSnapshot) -> Timestamp {
    txn.read_timestamp().max(catalog.read_at)
}

/// Whether `catalog` may be newer than the rows that `txn` reads.
pub fn is_ahead(txn: &Txn, catalog: &CatalogSnapshot) -> bool {
    catalog.read_at > txn.read_timestamp() && txn.options().as_of.is_none()
}

/// Fails if a write meets a foreign key that is newer than its snapshot, and its tables have changed since. Writers
/// before that key have left none of the markers by which its checks detect a concurrent change.
async fn check_new_foreign_keys(
    txn: &Txn,
    snapshot: &CatalogSnapshot,
    newest: &CatalogSnapshot,
    used: &Dependencies,
) -> Result<(), SqlError> {
    let tables = Vec::from_iter(used.tables().filter_map(|oid| newest.tables.get(&oid)));
    let has_old_links = |new: &TableDesc| {
        snapshot.tables.get(&new.oid).is_some_and(|old| {
            (
                &old.foreign_keys,
                &old.disabled_constraints,
                &old.inheritance.parents,
            ) == (
                &new.foreign_keys,
                &new.disabled_constraints,
                &new.inheritance.parents,
            )
        })
    };
    if tables.iter().all(|table| table.foreign_keys.is_empty())
        || tables.iter().all(|table| has_old_links(table))
    {
        return Ok(());
    }
    let (spans, read) = (
        Vec::from_iter(tables.iter().map(|table| keys::table_span(table.storage))),
        txn.read_timestamp(),
    );
    drop(txn.guard(&spans).await?);
    match txn.read_timestamp() == read {
        true => Ok(()),
        false => Err(schema_conflict()),
    }
}

impl SharedSession {
    /// The catalog that a transaction of this session sees.
    pub async fn load_catalog(&self, txn: &Txn) -> Result<Arc<CatalogSnapshot>, SqlError> {
        let catalog = self.catalog_of_snapshot(txn).await?;
        if catalog.databases.0.contains_key(&catalog.database) {
            return Ok(catalog);
        }
        if txn.options().as_of.or(txn.options().snapshot).is_some() {
            let message = "the database did not exist at that time";
            return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message));
        }
        self.termination.request(Cause::DatabaseDropped);
        Err(Cause::DatabaseDropped.error())
    }

    #[inline]
    pub fn last_catalog_change(&self) -> Timestamp {
        self.engine.db.node().txn_context.last_catalog_change()
    }

    /// Whether the node knows of a change that `catalog` may lack.
    #[inline]
    pub fn is_behind(&self, txn: &Txn, catalog: &CatalogSnapshot) -> bool {
        self.last_catalog_change() > valid_at(txn, catalog) && txn.options().as_of.is_none()
    }

    /// The committed catalog at the read timestamp.
    pub async fn catalog_of_snapshot(&self, txn: &Txn) -> Result<Arc<CatalogSnapshot>, SqlError> {
        let read = txn.read_timestamp();
        if let Some((_, catalog)) = self
            .snapshot_catalog
            .lock()
            .cached
            .as_ref()
            .filter(|(at, _)| *at == read)
        {
            return Ok(Arc::clone(catalog));
        }
        let catalog = self.catalog.load(txn).await?;
        self.snapshot_catalog.lock().cached = Some((read, Arc::clone(&catalog)));
        Ok(catalog)
    }

    /// Records that the transaction writes or locks tables of `catalog`. If that is ahead, it cannot go back to older
    /// definitions, with which its queries and deferred checks would miss those writes.
    pub fn note_writes_under(&self, txn: &Txn, catalog: &CatalogSnapshot) {
        if is_ahead(txn, catalog) {
            self.snapshot_catalog.lock().left_at = Some(txn.read_timestamp());
        }
    }

    pub fn has_written_ahead(&self, txn: &Txn) -> bool {
        let left_at = self.snapshot_catalog.lock().left_at;
        left_at.is_some_and(|at| at == txn.read_timestamp())
    }

    /// The committed catalog as of now, which the node knows from then on, and the transaction that has read it.
    pub async fn refresh_catalog(&self) -> Result<(Txn, Arc<CatalogSnapshot>), SqlError> {
        let reader = self.engine.begin_reading().boxed().await?;
        let catalog = self.catalog.load_newest(&reader).boxed().await?;
        self.engine
            .db
            .node()
            .txn_context
            .note_catalog_change(catalog.read_at);
        Ok((reader, catalog))
    }

    /// The newest catalog that the node knows of, with the changes that the transaction has made in `own`.
    pub async fn newest_catalog(
        &self,
        txn: &Txn,
        own: &Arc<CatalogSnapshot>,
    ) -> Result<Arc<CatalogSnapshot>, SqlError> {
        let changed_at = self.last_catalog_change();
        let committed = if changed_at <= txn.read_timestamp() || txn.options().as_of.is_some() {
            self.catalog_of_snapshot(txn).await?
        } else if let Some(cached) = self.catalog.since(changed_at) {
            cached
        } else {
            self.refresh_catalog().await?.1
        };
        self.temporary.merge(own.rebased(committed)?, txn).await
    }

    /// The catalog with which a statement may read the transaction's snapshot: `catalog` itself, or a copy in which
    /// queries skip the indexes that were built since.
    ///
    /// # Errors
    /// A conflict if the statement needs rows that have moved since.
    pub async fn readable_catalog(
        &self,
        txn: &Txn,
        catalog: &Arc<CatalogSnapshot>,
        used: &Dependencies,
    ) -> Result<Arc<CatalogSnapshot>, SqlError> {
        let mut readable = Arc::clone(catalog);
        if !is_ahead(txn, catalog) {
            return Ok(readable);
        }
        let snapshot = self.catalog_of_snapshot(txn).await?;
        if used.is_write {
            self.note_writes_under(txn, catalog);
            check_new_foreign_keys(txn, &snapshot, catalog.committed(), used).await?;
        }
        for oid in used.tables() {
            let Some((table, committed)) = catalog
                .tables
                .get(&oid)
                .zip(catalog.committed().tables.get(&oid))
            else {
                continue;
            };
            // A new table is empty in the snapshot, unless it replaces one of its name.
            let replaced = || {
                snapshot
                    .tables
                    .get(&snapshot.relation_in(committed.schema, &committed.name)?)
            };
            let old = snapshot.tables.get(&oid).or_else(replaced);
            let Some(old) =
                old.filter(|_| table.storage == committed.storage && table.schema != TEMPORARY)
            else {
                continue;
            };
            if used.insert_target == Some(oid)
                && !used.locks.contains(&(oid, LockMode::AccessShare))
            {
                continue;
            }
            let has = |table: &TableDesc, index: &IndexDesc| {
                table
                    .indexes
                    .iter()
                    .any(|own| own.id == index.id && !own.is_building)
            };
            let built = Vec::from_iter(
                table
                    .indexes
                    .iter()
                    .filter(|index| has(committed, index) && !has(old, index)),
            );
            let children = &committed.inheritance.children;
            let has_lost_child =
                (old.inheritance.children.iter()).any(|own| !children.contains(own));
            if old.storage != table.storage
                || has_lost_child
                || (used.is_write && !built.is_empty())
            {
                return Err(schema_conflict());
            }
            if !built.is_empty() {
                let mut table = TableDesc::clone(table);
                for index in built {
                    table.replace_index(IndexDesc {
                        is_building: true,
                        ..IndexDesc::clone(index)
                    });
                }
                let readable = Arc::make_mut(&mut readable);
                readable.add_table(Arc::new(table));
                readable.version = unique_version();
            }
        }
        Ok(readable)
    }
}

impl Runner {
    /// The runner (statement context) and catalog with which CREATE TABLE AS or UNDROP reads its past source;
    /// `None` without an AS OF clause.
    pub async fn source_runner(&self) -> Result<Option<(Self, Arc<CatalogSnapshot>)>, SqlError> {
        match self.source_as_of {
            Some(at) => self.as_of(at).await.map(Some),
            None => Ok(None),
        }
    }

    /// A read-only runner and catalog as of `at`.
    pub async fn as_of(&self, at: Timestamp) -> Result<(Self, Arc<CatalogSnapshot>), SqlError> {
        let engine = &self.shared.engine;
        let options = TxnOptions {
            as_of: Some(at),
            session: self.shared.pid,
            ..TxnOptions::default()
        };
        let txn = engine.db.begin(options).await?;
        let catalog = self.shared.load_catalog(&txn).await?;
        let catalog = self.shared.with_present(catalog, &txn).await?;
        let reader = Self {
            txn,
            read_only: true,
            source_as_of: None,
            ..self.clone()
        };
        Ok((reader, catalog))
    }
}
