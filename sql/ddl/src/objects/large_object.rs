//! Creates the tables of large objects, and finds the objects whose owners or grants a statement changes.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use pontoon_base::error::SqlError;
use pontoon_catalog::access::securable::Securable;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_catalog::large_objects::STORAGE_TABLES;
use pontoon_engine::context::now_micros;
use pontoon_engine::large_objects::LargeObjectStore;
use pontoon_engine::node::Engine;
use pontoon_engine::run::Runner;
use pontoon_engine::session_locks::table_lock::Queueing;
use pontoon_kv::{Feature, IsolationLevel, TxnOptions};
use pontoon_types::Oid;

use crate::execute::Ddl;

/// How often the tables are created again after a conflict with another schema change.
const ATTEMPTS_MAX: usize = 20;

/// A catalog of a database that has the tables of large objects. Creates them in a transaction of its own, so that
/// the caller's holds no lock of a schema change.
pub fn with_large_object_tables(
    engine: &Arc<Engine>,
    database: Oid,
) -> BoxFuture<'_, Result<Arc<CatalogSnapshot>, SqlError>> {
    Box::pin(async move {
        let mut outcome = Ok(());
        for _ in 0..ATTEMPTS_MAX {
            let options = TxnOptions {
                isolation: IsolationLevel::ReadCommitted,
                ..TxnOptions::default()
            };
            let mut runner = engine.internal_runner(database, engine.db.begin(options).await?)?;
            runner.transaction_time = now_micros();
            let (_, catalog) = runner.shared.refresh_catalog().await?;
            if catalog.has_large_objects() {
                return Ok(catalog);
            }
            outcome = add_tables(runner, &catalog).boxed().await;
            if outcome.as_ref().is_err_and(|error| {
                !error.state.0.starts_with(b"40") && !pontoon_exec::is_rerun(error)
            }) {
                break;
            }
        }
        outcome.and(Err(SqlError::internal(
            "the tables of large objects vanish",
        )))
    })
}

async fn add_tables(runner: Runner, catalog: &Arc<CatalogSnapshot>) -> Result<(), SqlError> {
    let mut ddl = Ddl::new(runner, catalog);
    ddl.require_feature(Feature::LargeObjects)?;
    for table in STORAGE_TABLES {
        let oids = [ddl.new_oid().await?, ddl.new_oid().await?];
        ddl.change.put_table(table.descriptor(oids))?;
    }
    ddl.change.commit(&ddl.runner, Queueing::Yielding).await
}

impl Ddl {
    fn large_objects(&self) -> Option<LargeObjectStore> {
        LargeObjectStore::of_transaction(&self.runner, self.change.before())
    }

    /// The large object with this OID, to be changed.
    pub(crate) async fn large_object(&self, oid: Oid) -> Result<Securable, SqlError> {
        let store = LargeObjectStore::required(self.large_objects(), oid)?;
        Ok(Securable::LargeObject(store.lock(oid).await?.into()))
    }

    /// The large objects that name one of these roles, to be changed.
    pub(crate) async fn large_objects_of(&self, roles: &[Oid]) -> Result<Vec<Securable>, SqlError> {
        let Some(store) = self.large_objects() else {
            return Ok(Vec::new());
        };
        let all = store.of_roles(roles, true).await?.into_iter();
        Ok(all.map(|own| Securable::LargeObject(own.into())).collect())
    }

    /// The number of large objects in another database that name a role.
    pub(crate) async fn count_large_objects(
        &self,
        catalog: &Arc<CatalogSnapshot>,
        role: Oid,
    ) -> Result<usize, SqlError> {
        let engine = self.engine();
        let runner = engine.internal_runner(catalog.database, engine.begin_reading().await?)?;
        match LargeObjectStore::new(&runner, catalog) {
            Some(store) => Ok(store.of_roles(&[role], false).await?.len()),
            None => Ok(0),
        }
    }

    pub(crate) async fn remove_large_object(&mut self, oid: Oid) -> Result<(), SqlError> {
        LargeObjectStore::required(self.large_objects(), oid)?
            .remove(oid)
            .await
    }

    /// Ends a statement: writes the large objects that it has changed.
    pub(crate) async fn store_large_objects(&mut self) -> Result<(), SqlError> {
        for object in std::mem::take(&mut self.change.large_objects) {
            let store = LargeObjectStore::required(self.large_objects(), object.oid)?;
            store.put(&object).await?;
        }
        Ok(())
    }
}
