//! Creates the job of a schedule, or gives an existing one new options, keys or a replaced location.

use std::sync::{Arc, Weak};
use std::time::Duration;

use pontoon_base::error::SqlError;
use pontoon_engine::Engine;
use pontoon_engine::jobs::is_transient;
use pontoon_kv::{EventKind, Feature, Txn, TxnOptions};
use pontoon_types::Oid;
use pontoon_types::acl::POSTGRES_ROLE;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::files::location::Location;
use crate::files::target::{Target, TargetAccess};
use crate::full::BackupWork;
use crate::options::{BackupOptions, check_passphrase};
use crate::questions::node_with_folder;
use crate::scope::Scope;

pub(super) const KIND: &str = "backup schedule";
/// The first wait after a failure.
pub(super) const RETRY_MIN: Duration = Duration::from_secs(5);

#[derive(PartialEq, Serialize, Deserialize)]
pub(super) struct ScheduleWork {
    pub(super) backup: BackupWork,
    pub(super) full_every: Duration,
    pub(super) keep: Duration,
    /// The names by which the statement has chosen the databases of the scope.
    #[serde(default)]
    pub(super) databases: Vec<String>,
}

impl ScheduleWork {
    /// Whether the statement has named this database. Earlier releases stored the names only in the description.
    pub(super) fn names_database(&self, name: &str) -> bool {
        match self.backup.contents.strip_prefix("database ") {
            Some(list) if self.databases.is_empty() => list.split(", ").any(|own| own == name),
            _ => self.databases.iter().any(|own| own == name),
        }
    }
}

/// The schedule of this scope at a location, if there is one.
async fn existing(
    txn: &Txn,
    location: &Location,
    scope: &Scope,
) -> Result<Option<(u32, ScheduleWork)>, SqlError> {
    let all = Engine::unfinished_jobs(txn, KIND).await?.into_iter();
    let mut all = all.filter_map(|(job, work)| {
        Some((job.id, serde_json::from_str::<ScheduleWork>(&work).ok()?))
    });
    let place = location.to_string();
    Ok(all.find(|(_, work)| {
        work.backup.scope == *scope && work.backup.access.location.to_string() == place
    }))
}

/// Starts a schedule, or gives the one of this scope and location these options. Returns the id of its job.
pub async fn start(
    engine: &Engine,
    backup: BackupWork,
    options: &BackupOptions,
    owner: Oid,
) -> Result<u32, SqlError> {
    let description = format!(
        "scheduled backups of {} to {}",
        backup.contents, backup.access.location
    );
    let shared = engine
        .catalogs
        .shared(&engine.begin_reading().await?)
        .await?;
    let chosen = backup.scope.chosen_databases();
    let chosen = chosen.filter_map(|oid| shared.databases.0.get(&oid));
    let work = ScheduleWork {
        databases: chosen.map(|database| database.name.clone()).collect(),
        backup,
        full_every: options.full_every,
        keep: options.keep,
    };
    let txn = engine.db.begin(TxnOptions::default()).await?;
    if let Some((id, old)) =
        existing(&txn, &work.backup.access.location, &work.backup.scope).await?
    {
        if old != work {
            engine.replace_work(id, &description, &work).await?;
        }
        return Ok(id);
    }
    let job = engine
        .create_job(&txn, (KIND, description), owner, &work)
        .await?;
    txn.commit().await?;
    Ok(engine.start_job(job).await)
}

/// Makes sure, in the background, that the cluster has a schedule of backups to `url`. An existing one keeps its
/// options, and gets the keys of `url`.
///
/// # Errors
/// If the URL or the passphrase is invalid. A target that fails is logged and tried again.
pub fn keep_backup_schedule(
    engine: &Arc<Engine>,
    url: &str,
    passphrase: Option<String>,
) -> Result<(), SqlError> {
    passphrase.as_deref().map_or(Ok(()), check_passphrase)?;
    let (weak, location, url): (Weak<Engine>, _, _) = (
        Arc::downgrade(engine),
        Location::parse(url)?,
        url.to_owned(),
    );
    engine.long_threads().spawn(async move {
        // The earlier disk may only have been mounted late, and then hides the folder that has replaced it.
        while let Some(replaced) = keep_trying(&weak, &location, &url, passphrase.as_deref()).await
        {
            while weak.strong_count() > 0 && !Target::is_shared(&replaced).await {
                sleep(RETRY_MIN).await;
            }
        }
    });
    Ok(())
}

/// Returns the earlier target of the schedule, if the location no longer is that.
async fn schedule_once(
    engine: &Engine,
    location: &Location,
    url: &str,
    passphrase: Option<&str>,
) -> Result<Option<TargetAccess>, SqlError> {
    let mut options = BackupOptions {
        passphrase: passphrase.map(str::to_owned),
        ..BackupOptions::default()
    };
    let (txn, mut replaced) = (engine.begin_reading().await?, None);
    if let Some((_, old)) = existing(&txn, location, &Scope::Cluster).await? {
        if !Target::is_shared(&old.backup.access).await {
            if let Some(node) = node_with_folder(engine, &old.backup.access).await? {
                tracing::info!(
                    "this node does not share {location}; {node} has it, and can write the backups"
                );
                return Ok(None);
            }
            replaced = Some(old.backup.access);
        }
        (options.full_every, options.keep, options.rate) =
            (old.full_every, old.keep, old.backup.rate);
    }
    let backup = BackupWork::new(url, (Scope::Cluster, "the cluster".into()), &options).await?;
    start(engine, backup, &options, POSTGRES_ROLE).await?;
    if replaced.is_some() {
        let message = format!(
            "no node finds the schedule's backups in {location}, so it goes on with the folder that is there now"
        );
        engine.db.record_event(EventKind::BackupFault, message);
    }
    Ok(replaced)
}

/// Repeats [`schedule_once`] until it succeeds or the engine is gone.
async fn keep_trying(
    engine: &Weak<Engine>,
    location: &Location,
    url: &str,
    passphrase: Option<&str>,
) -> Option<TargetAccess> {
    let mut wait = RETRY_MIN;
    loop {
        let (engine, mut pause) = (engine.upgrade()?, Duration::from_secs(1));
        if engine.db.supports(Feature::Jobs) {
            match Box::pin(schedule_once(&engine, location, url, passphrase)).await {
                Ok(replaced) => {
                    engine.jobs.set_schedule_error(None);
                    return replaced;
                }
                Err(error) if is_transient(&error) => {}
                Err(error) => {
                    let message = format!("could not schedule backups, will retry: {error}");
                    match wait == RETRY_MIN {
                        true => engine.db.record_event(EventKind::BackupFault, message),
                        false => tracing::warn!("{message}"),
                    }
                    engine
                        .jobs
                        .set_schedule_error(Some(error.message.to_string()));
                    (pause, wait) = (wait, Duration::from_secs(60).min(wait * 2));
                }
            }
        }
        drop(engine);
        sleep(pause).await;
    }
}
