//! [`TemporaryObjects`]: holds a session's temporary tables, views and sequences between transactions.

use std::sync::Arc;

use futures::FutureExt;
use parking_lot::Mutex;
use pontoon_base::error::SqlError;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_catalog::relations::temporary;
use pontoon_kv::{PrivateRows, Txn};

use crate::sequences::Sequences;

/// The temporary objects of a session.
#[derive(Default)]
pub struct TemporaryObjects {
    /// Descriptors and rows as of the last commit. They are private to the session: read and written through
    /// its transactions, but never sent to the store.
    committed: Mutex<PrivateRows>,
    /// The cached result of [`Self::merge`]: a catalog snapshot that includes the temporary objects.
    merged: Mutex<Option<Arc<CatalogSnapshot>>>,
    /// Sequence positions, unaffected by rollback.
    pub(crate) sequences: Sequences,
}

impl TemporaryObjects {
    /// Attaches the committed state to a new transaction.
    pub fn attach(&self, txn: &Txn) {
        let committed = self.committed.lock();
        if !committed.is_empty() {
            txn.set_private_rows(&committed);
        }
    }

    /// Saves the temporary objects of a committed transaction, and forgets the positions of the sequences
    /// that its final `catalog` lacks. A `temporary_version` of 0 means a catalog without temporary objects.
    pub fn keep(&self, txn: &Txn, catalog: Option<&CatalogSnapshot>) {
        *self.committed.lock() = txn.private_rows();
        if let Some(catalog) = catalog.filter(|catalog| catalog.temporary_version != 0) {
            self.sequences
                .retain(|storage| catalog.sequences.values().any(|s| s.storage == storage));
        }
    }

    /// Whether a transaction has changed temporary objects or their rows.
    pub fn are_changed_by(&self, txn: &Txn) -> bool {
        txn.has_changed_private_rows(&self.committed.lock())
    }

    /// Drops all temporary objects, outside of a transaction.
    pub fn discard(&self) {
        *self.committed.lock() = PrivateRows::default();
        self.sequences.retain(|_| false);
    }

    /// The catalog with the temporary objects that the transaction has now.
    pub async fn merge(
        &self,
        catalog: Arc<CatalogSnapshot>,
        txn: &Txn,
    ) -> Result<Arc<CatalogSnapshot>, SqlError> {
        if !txn.has_private_rows() && catalog.temporary_version == 0 {
            return Ok(catalog);
        }
        let wanted = (catalog.version, temporary::version(txn).boxed().await?);
        let cached = self.merged.lock().clone();
        if let Some(cached) = cached.filter(|cached| cached.versions() == wanted) {
            return Ok(cached);
        }
        let merged = Arc::new(temporary::merged(&catalog, txn).await?);
        *self.merged.lock() = Some(Arc::clone(&merged));
        Ok(merged)
    }
}
