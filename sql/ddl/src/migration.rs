//! Converts the [definitions](super::definitions) of earlier releases, once the cluster version allows it.
//!
//! Each object is converted in a transaction of its own. Converting twice changes nothing, so every node runs the
//! job until one has recorded its end.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use pontoon_base::error::SqlError;
use pontoon_catalog::database::DatabaseDesc;
use pontoon_catalog::settings::values::Settings;
use pontoon_catalog::store::rows;
use pontoon_engine::Engine;
use pontoon_engine::context::now_micros;
use pontoon_engine::run::Runner;
use pontoon_engine::session_locks::table_lock::Queueing;
use pontoon_kv::{Feature, IsolationLevel, TxnOptions};
use pontoon_types::Oid;

use super::change::CatalogChange;
use super::definitions::{DefinitionForm, converted};

/// Interval at which a node tests the cluster version, and repeats a job that has failed.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long the start of a node waits for the job.
const START_WAIT: Duration = Duration::from_secs(2);

/// Starts the background task that migrates stored definitions. If it can run now, waits briefly for its end.
pub fn start_migrating_definitions(engine: &Arc<Engine>) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        let job = tokio::spawn(run(Arc::downgrade(engine)));
        if engine.db.supports(Feature::BoundDefinitions) {
            // After a timeout the job continues beside the sessions.
            let _ = tokio::time::timeout(START_WAIT, job).await;
        }
    })
}

async fn migrate_definitions(engine: &Arc<Engine>) -> Result<(), SqlError> {
    let txn = engine.begin_reading().await?;
    if txn.get(&rows::migrated_definitions_key()).await?.is_some() {
        return Ok(());
    }
    for database in engine.catalogs.shared(&txn).await?.databases.0.values() {
        let runner = migration_runner(engine, database).await?;
        let catalog = runner.shared.catalog.load(&runner.txn).await?;
        let objects = catalog.tables.keys().chain(catalog.types.keys());
        let objects = Vec::from_iter(objects.chain(catalog.functions.keys()).copied());
        for oid in objects {
            if converted(&runner, &catalog, oid, DefinitionForm::Identities)?.is_some() {
                Box::pin(migrate_object(
                    migration_runner(engine, database).await?,
                    oid,
                ))
                .await?;
            }
            tokio::task::yield_now().await;
        }
    }
    let txn = engine.db.begin(TxnOptions::default()).await?;
    txn.put(rows::migrated_definitions_key(), vec![1].into())?;
    txn.commit().await?;
    Ok(())
}

/// A new transaction with the time zone and the search path of the database, which stand in for those of the
/// defining sessions.
async fn migration_runner(
    engine: &Arc<Engine>,
    database: &DatabaseDesc,
) -> Result<Runner, SqlError> {
    let options = TxnOptions {
        isolation: IsolationLevel::ReadCommitted,
        ..TxnOptions::default()
    };
    let mut runner = engine.internal_runner(database.oid, engine.db.begin(options).await?)?;
    let mut settings = database.settings.clone();
    settings.retain(|(name, _)| ["timezone", "search_path"].contains(&&*name.to_lowercase()));
    runner.values = Arc::clone(Settings::new(&settings)?.current());
    runner.transaction_time = now_micros();
    Ok(runner)
}

async fn migrate_object(runner: Runner, oid: Oid) -> Result<(), SqlError> {
    let (_, catalog) = runner.shared.refresh_catalog().await?;
    let Some(object) = converted(&runner, &catalog, oid, DefinitionForm::Identities)? else {
        return Ok(());
    };
    let mut change = CatalogChange::begin(&runner.txn, &catalog);
    change.put_securable(object)?;
    change.commit(&runner, Queueing::Yielding).await
}

async fn run(engine: Weak<Engine>) {
    while let Some(engine) = engine.upgrade() {
        if engine.db.supports(Feature::BoundDefinitions) {
            match Box::pin(migrate_definitions(&engine)).await {
                Ok(()) => return,
                Err(error) => tracing::debug!("could not migrate stored definitions: {error}"),
            }
        }
        drop(engine);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
