//! The job of RESTORE: stages the rows, and then adds the objects to the catalog.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::database::{DatabaseDesc, TEMPLATE0};
use pontoon_catalog::desc::{CatalogSnapshot, RelationKind};
use pontoon_ddl::{RestoredDatabase, restore_databases};
use pontoon_engine::Engine;
use pontoon_engine::jobs::{Job, JobKind};
use pontoon_engine::session_locks::table_lock::Queueing;
use pontoon_kv::{Timestamp, Txn};
use pontoon_types::Oid;

use super::plan::{OpenBackup, RestoreWork, RestoredObjects, table_choices};
use super::staging::{RestoreOutcome, Staging, StorageMap};
use super::tables::create_tables;
use crate::files::inventory::Series;
use crate::files::names::time_text;
use crate::files::target::{Target, TargetAccess};
use crate::history::note_restored;
use crate::scope::with_partitions;
use crate::timeline::with_timeline;

pub(super) const KIND: &str = "restore";
/// How long a restore waits for the cluster's time to pass that of the backup.
const CLOCK_WAIT_MAX: Duration = Duration::from_secs(60);
/// With the waits between the attempts, a restore outlasts a shortage of memory of two minutes or more.
const SHORTAGES_MAX: u32 = 20;

/// The manifest and the moment of each unfinished restore from a target.
pub(crate) async fn running(
    txn: &Txn,
    access: &TargetAccess,
) -> Result<Vec<(String, Timestamp)>, SqlError> {
    let all = Engine::unfinished_jobs(txn, KIND).await?.into_iter();
    let all = all.filter_map(|(_, work)| serde_json::from_str::<RestoreWork>(&work).ok());
    let here = all.filter(|work| work.access.id == access.id);
    Ok(here.map(|work| (work.manifest, work.at)).collect())
}

pub(crate) struct Restore;

impl JobKind for Restore {
    fn name(&self) -> &'static str {
        KIND
    }

    fn run<'a>(&'a self, job: &'a Job) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            let work: RestoreWork = job.work()?;
            await_clock(job, work.at).await?;
            let target = Target::reopen(&work.access).await?;
            let series = with_timeline(&target, Series::read(&target, &work.series).await?).await;
            let backup = OpenBackup::read(&target, &series, &work.manifest, work.at).await?;
            let (databases, chosen) = match &work.objects {
                RestoredObjects::Databases(all, _) => {
                    (Vec::from_iter(all.iter().map(|(oid, _)| *oid)), None)
                }
                RestoredObjects::Tables { source, chosen, .. } => (
                    vec![*source],
                    Some(Vec::from_iter(chosen.iter().map(|(oid, _)| *oid))),
                ),
            };
            let catalogs = databases.iter().map(|oid| backup.snapshot(*oid));
            let catalogs: Vec<_> = catalogs.collect::<Result<_, _>>()?;
            let (tables, sequences) = storages(&catalogs, chosen.as_deref());
            let map = StorageMap::of(job, tables, sequences).await?;
            let staging = Staging {
                job,
                work: &work,
                target: &target,
                backup: &backup,
                map: &map,
            };
            Box::pin(staging.load_rows(&databases)).await?;
            Box::pin(staging.apply_changes(&series)).await?;
            let notices = unfinished_indexes(&catalogs, &map);
            let catalogs = Vec::from_iter(catalogs.iter().map(|own| map.staged(own)));
            let text = format!(
                "restored as of {} from series {}",
                backup.moment, work.series
            );
            let outcome = RestoreOutcome { text, notices };
            match (&work.objects, catalogs.first()) {
                (RestoredObjects::Databases(all, is_cluster), _) => {
                    Box::pin(add_databases(&staging, all, catalogs, *is_cluster, outcome)).await
                }
                (RestoredObjects::Tables { target, chosen, .. }, Some(source)) => {
                    job.report(|progress| {
                        (progress.status, progress.total) = ("creating the tables".into(), 0)
                    });
                    Box::pin(create_tables(
                        &staging,
                        source,
                        &table_choices(chosen),
                        *target,
                        outcome,
                    ))
                    .await
                }
                (RestoredObjects::Tables { .. }, None) => {
                    Err(SqlError::internal("a restore without a database"))
                }
            }
        })
    }

    fn revert<'a>(&'a self, job: &'a Job) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            let txn = job.begin().await?;
            StorageMap::noted(job)
                .await?
                .unwrap_or_default()
                .drop_all(&txn)?;
            txn.commit().await?;
            job.engine.wake_dropped_storage_removal();
            Ok(())
        })
    }

    fn trusts_its_notes(&self) -> bool {
        true
    }

    fn shortages_max(&self) -> u32 {
        SHORTAGES_MAX
    }

    fn can_run_here<'a>(&'a self, work: &'a str) -> BoxFuture<'a, bool> {
        Box::pin(Target::is_shared_for(work, |work: RestoreWork| work.access))
    }
}

/// Hidden row ids are timestamps, so new ones must be above those of the backup.
async fn await_clock(job: &Job, at: Timestamp) -> Result<(), SqlError> {
    loop {
        let now = job.engine.db.now().await?;
        let behind = Duration::from_millis((at.millis() + 1).saturating_sub(now.millis()));
        if now > at {
            return Ok(());
        }
        if behind > CLOCK_WAIT_MAX && job.engine.db.supports(pontoon_kv::Feature::Clocks) {
            job.engine.db.skip_timestamps_to(at).await?;
            continue;
        }
        if behind > CLOCK_WAIT_MAX {
            let message = format!(
                "the backup is of {}, but the cluster's time is {}",
                time_text(at),
                time_text(now)
            );
            return Err(
                SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                    .with_hint("Set the clocks of the nodes."),
            );
        }
        tokio::time::sleep(behind).await;
    }
}

/// The storage ids of the tables, or of the `chosen` ones, and those of all sequences.
fn storages(catalogs: &[Arc<CatalogSnapshot>], chosen: Option<&[Oid]>) -> (Vec<u32>, Vec<u32>) {
    let (mut tables, mut sequences) = (Vec::new(), Vec::new());
    for catalog in catalogs {
        let own = match chosen {
            Some(chosen) => with_partitions(catalog, chosen),
            None => catalog
                .tables
                .values()
                .filter(|own| own.kind == RelationKind::Table)
                .collect(),
        };
        tables.extend(own.iter().map(|table| table.storage));
        sequences.extend(catalog.sequences.values().map(|own| own.storage));
    }
    (tables, sequences)
}

/// A notice for each index of the restored tables that was not valid in the backup.
fn unfinished_indexes(catalogs: &[Arc<CatalogSnapshot>], map: &StorageMap) -> Vec<String> {
    let tables = catalogs.iter().flat_map(|catalog| catalog.tables.values());
    let tables = tables.filter(|table| map.staged_storage(table.storage).is_some());
    let mut notices = Vec::new();
    for table in tables {
        for index in table.indexes.iter().filter(|index| index.is_building) {
            let (schema, name) = (&table.schema_name, &index.name);
            notices.push(format!(
                "index \"{schema}.{name}\" is left out, since it was not valid in the backup"
            ));
        }
    }
    notices
}

async fn add_databases(
    staging: &Staging<'_>,
    names: &[(Oid, String)],
    mut catalogs: Vec<Arc<CatalogSnapshot>>,
    is_cluster: bool,
    mut outcome: RestoreOutcome,
) -> Result<(), SqlError> {
    let Staging { job, backup, .. } = staging;
    let role_values = staging.renumber_roles(&mut catalogs, is_cluster).await?;
    let (catalogs, invalid) = Box::pin(staging.build_indexes(&catalogs)).await?;
    outcome.add_faults("invalid indexes", invalid);
    let mut databases = Vec::new();
    for ((oid, name), objects) in names.iter().zip(catalogs) {
        let database = backup.shared.databases.0.get(oid);
        let database =
            database.ok_or_else(|| SqlError::internal("a restored database has no descriptor"))?;
        let database = DatabaseDesc {
            name: name.clone(),
            ..DatabaseDesc::clone(database)
        };
        databases.push(RestoredDatabase { database, objects });
    }
    // No restore changes this database.
    let runner = job.runner(TEMPLATE0, job.begin().await?)?;
    let roles = (
        &*backup.shared.roles,
        &role_values,
        backup.image.oid_ceiling()?,
    );
    let adding = async {
        let (change, notices) = restore_databases(&runner, &databases, roles, is_cluster).await?;
        outcome.notices.extend(notices);
        job.succeed_in(&runner.txn, outcome.text, outcome.notices)
            .await?;
        change.commit(&runner, Queueing::Yielding).await
    };
    let added = Box::pin(adding).await;
    runner.shared.release_locks();
    if is_cluster && added.is_ok() {
        let (series, until) = (&staging.work.series, runner.txn.read_timestamp());
        note_restored(&job.engine, staging.target, series, until).await;
    }
    added
}
