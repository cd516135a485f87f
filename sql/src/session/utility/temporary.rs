//! ON COMMIT actions of temporary tables, and DISCARD TEMP.
//!
//! Temporary objects are stored as the KV transaction's *private rows*: writes that reach no range, and that
//! the session passes from each committed transaction to its next.

use pontoon_base::error::SqlError;
use pontoon_ddl::apply_on_commit;
use pontoon_kv::PrivateRows;

use crate::session::state::Session;

impl Session {
    /// Applies each temporary table's ON COMMIT action.
    pub(in crate::session) async fn apply_on_commit(&mut self) -> Result<(), SqlError> {
        let (runner, catalog) = self.catalog_for_lookup().await?;
        apply_on_commit(runner, &catalog)
    }

    /// DISCARD TEMP; a rollback undoes it.
    pub(in crate::session) async fn discard_temporary(&mut self) -> Result<(), SqlError> {
        let (txn, _) = self.begin_kv_statement().await?;
        if txn.has_private_rows() {
            txn.set_private_rows(&PrivateRows::default());
            self.transaction().statements += 1;
        }
        Ok(())
    }
}
