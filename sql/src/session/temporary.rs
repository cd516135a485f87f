//! [`TemporaryObjects`]: holds a session's temporary tables, views and sequences between transactions.

use std::sync::Arc;

use futures::FutureExt;
use parking_lot::Mutex;
use pontoon_kv::{PrivateRows, Txn};

use super::sequences::Sequences;
use super::state::Session;
use crate::catalog::desc::CatalogSnapshot;
use crate::catalog::temporary;
use crate::ddl::apply_on_commit;
use crate::error::SqlError;

/// The temporary objects of a session.
#[derive(Default)]
pub(super) struct TemporaryObjects {
    /// Descriptors and rows as of the last commit.
    committed: Mutex<PrivateRows>,
    /// The snapshot into which they were merged last.
    merged: Mutex<Option<Arc<CatalogSnapshot>>>,
    /// Sequence positions, unaffected by rollback.
    pub(super) sequences: Sequences,
}

impl TemporaryObjects {
    /// Attaches the committed state to a new transaction.
    pub(super) fn lend(&self, txn: &Txn) {
        let committed = self.committed.lock();
        if !committed.is_empty() {
            txn.set_private_rows(&committed);
        }
    }

    /// Saves the state of a transaction that committed with `catalog`.
    pub(super) fn keep(&self, txn: &Txn, catalog: Option<&CatalogSnapshot>) {
        *self.committed.lock() = txn.private_rows();
        if let Some(catalog) = catalog.filter(|catalog| catalog.temporary_version != 0) {
            self.sequences
                .retain(|storage| catalog.sequences.values().any(|s| s.storage == storage));
        }
    }

    /// Drops them all, outside of a transaction.
    pub(super) fn discard(&self) {
        *self.committed.lock() = PrivateRows::default();
        self.sequences.retain(|_| false);
    }

    /// The catalog with the temporary objects that the transaction has now.
    pub(super) async fn merge(
        &self,
        catalog: Arc<CatalogSnapshot>,
        txn: &Txn,
    ) -> Result<Arc<CatalogSnapshot>, SqlError> {
        if !txn.has_private_rows() && catalog.temporary_version == 0 {
            return Ok(catalog);
        }
        let wanted = (catalog.version, temporary::version(txn).boxed().await?);
        let known = self.merged.lock().clone();
        if let Some(known) = known.filter(|known| known.versions() == wanted) {
            return Ok(known);
        }
        let merged = Arc::new(temporary::merged(&catalog, txn).boxed().await?);
        *self.merged.lock() = Some(Arc::clone(&merged));
        Ok(merged)
    }
}

impl Session {
    /// Applies each temporary table's ON COMMIT action.
    pub(super) async fn apply_on_commit(&mut self) -> Result<(), SqlError> {
        let (runner, catalog) = self.catalog_now().await?;
        apply_on_commit(runner, &catalog)
    }

    /// DISCARD TEMP; a rollback undoes it.
    pub(super) async fn discard_temporary(&mut self) -> Result<(), SqlError> {
        let (txn, _) = self.begin_work().await?;
        txn.rest_on(&[]);
        if txn.has_private_rows() {
            txn.set_private_rows(&PrivateRows::default());
            self.transaction().statements += 1;
        }
        Ok(())
    }
}
