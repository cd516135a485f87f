//! The job of BACKUP: one full backup, or one segment that continues the series.

use std::sync::Arc;

use futures::future::BoxFuture;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_engine::jobs::{Job, JobKind};
use pontoon_engine::{BackupStatus, Engine};
use pontoon_kv::{Timestamp, Txn, TxnOptions};
use pontoon_types::Oid;
use serde::{Deserialize, Serialize};

use super::files::inventory::Series;
use super::files::location::Location;
use super::files::names::real_time_text;
use super::files::target::Target;
use super::full::{self, BackupWork, FullBackup};
use super::history::History;
use super::inspect::size_text;
use super::options::{BackupOptions, check_passphrase};
use super::questions::{self, KIND};
use super::record::{Recorder, prepare_ranges};
use super::scope::Scope;

#[derive(Serialize, Deserialize)]
struct SingleWork {
    backup: BackupWork,
    is_incremental: bool,
}

impl BackupWork {
    /// Opens the target, and creates it if necessary.
    pub async fn new(
        url: &str,
        (scope, contents): (Scope, String),
        options: &BackupOptions,
    ) -> Result<Self, SqlError> {
        let passphrase = options.passphrase.as_deref();
        passphrase.map_or(Ok(()), check_passphrase)?;
        Ok(Self {
            access: Target::create(Location::parse(url)?, passphrase)
                .await?
                .access,
            scope,
            contents,
            rate: options.rate,
        })
    }
}

/// Fails for a scope whose changes are not recorded: partitions may join or leave a table.
pub fn check_recordable(scope: &Scope) -> Result<(), SqlError> {
    match scope {
        Scope::Tables(..) => Err(SqlError::unsupported(
            "an incremental or scheduled backup of single tables",
        )
        .with_hint("Back up their database. RESTORE TABLE takes single tables from that backup.")),
        Scope::Cluster | Scope::Databases(_) => Ok(()),
    }
}

/// Whether the error says that garbage collection has removed what a backup was to read.
pub(super) fn is_history_gone(error: &SqlError) -> bool {
    error.state == SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE
}

/// Starts a backup, and returns the id of its job.
pub async fn start(
    engine: &Engine,
    backup: BackupWork,
    is_incremental: bool,
    owner: Oid,
) -> Result<u32, SqlError> {
    let description = format!(
        "backup of {} to {}",
        backup.contents, backup.access.location
    );
    let txn = engine.db.begin(TxnOptions::default()).await?;
    let work = SingleWork {
        backup,
        is_incremental,
    };
    let job = engine
        .create_job(&txn, (KIND, description), owner, &work)
        .await?;
    txn.commit().await?;
    Ok(engine.start_job(job).await)
}

/// Whether the cluster has an unfinished BACKUP.
pub(super) async fn is_any_running(txn: &Txn) -> Result<bool, SqlError> {
    Ok(!Engine::unfinished_jobs(txn, KIND).await?.is_empty())
}

pub(super) struct SingleBackup;

impl JobKind for SingleBackup {
    fn name(&self) -> &'static str {
        KIND
    }

    fn run<'a>(&'a self, job: &'a Job) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            let SingleWork {
                backup,
                is_incremental,
            } = job.work()?;
            let (target, mut notices, mut written) =
                (Target::reopen(&backup.access).await?, Vec::new(), None);
            let history = History::open(job, &target).await?;
            let is_new = FullBackup::unfinished_in(&history, &backup)
                .await?
                .is_none();
            if is_new {
                check_databases(job, &backup).await?;
            }
            if is_incremental && is_new {
                match write_increment(&history, &backup).await? {
                    Ok(increment) => written = Some(increment),
                    Err(reason) => {
                        notices.push(format!("the backup is a full one, because {reason}"))
                    }
                }
            }
            let (at, outcome) = match written {
                Some(increment) => increment,
                None => write_full(&history, &backup).await?,
            };
            let txn = job.begin().await?;
            let mut status = BackupStatus::read(&txn).await?;
            status.restorable_until_ms = status.restorable_until_ms.max(Some(at.millis()));
            status.put(&txn)?;
            job.succeed_in(&txn, outcome, notices).await?;
            Ok(txn.commit().await.map(drop)?)
        })
    }

    fn revert<'a>(&'a self, job: &'a Job) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move { FullBackup::discard(job, &job.work::<SingleWork>()?.backup).await })
    }

    fn can_run_here<'a>(&'a self, work: &'a str) -> BoxFuture<'a, bool> {
        Box::pin(Target::is_shared_for(work, |work: SingleWork| {
            work.backup.access
        }))
    }

    fn answer(
        &self,
        engine: Arc<Engine>,
        task: Vec<u8>,
    ) -> BoxFuture<'static, Result<Vec<u8>, SqlError>> {
        questions::answer(&engine, &task).unwrap_or_else(|| full::answer(engine, task))
    }
}

/// Fails if a database of the scope was dropped since the statement.
async fn check_databases(job: &Job, work: &BackupWork) -> Result<(), SqlError> {
    let txn = job.engine.begin_reading().await?;
    let present = job.engine.catalogs.shared(&txn).await?.databases;
    if work
        .scope
        .chosen_databases()
        .all(|oid| present.0.contains_key(&oid))
    {
        return Ok(());
    }
    let message = format!(
        "a database was dropped before the backup of {}",
        work.contents
    );
    Err(SqlError::new(SqlState::INVALID_CATALOG_NAME, message))
}

/// Returns the moment of the backup, and its description.
async fn write_full(
    history: &History<'_>,
    work: &BackupWork,
) -> Result<(Timestamp, String), SqlError> {
    if check_recordable(&work.scope).is_ok() {
        prepare_ranges(history.job).await?;
    }
    let manifest = FullBackup::begin(history, work).await?.write().await?;
    let rows: u64 = manifest.rows_files().map(|own| own.rows).sum();
    let (size, at) = (
        size_text(manifest.files().map(|own| own.bytes).sum()),
        real_time_text(&history.job.engine.db.timeline().await?, manifest.at),
    );
    Ok((manifest.at, format!("{rows} rows in {size}, as of {at}")))
}

/// Like [`write_full`]. The inner error says why there can be no increment.
async fn write_increment(
    history: &History<'_>,
    work: &BackupWork,
) -> Result<Result<(Timestamp, String), &'static str>, SqlError> {
    let series = Series::read(history.target, &history.series(&work.scope)).await?;
    let Some((full, _)) = series.finished().next_back() else {
        return Ok(Err("the location has none to continue"));
    };
    history
        .job
        .report(|progress| progress.status = "writing changes".into());
    let recording = async {
        let mut recorder = Recorder::at(history, work, series.end_of_chain(full)).await?;
        let written = recorder.advance(true).await?.unwrap_or_default();
        let timeline = history.job.engine.db.timeline().await?;
        let (size, at) = (size_text(written.bytes), recorder.position());
        Ok((
            at,
            format!(
                "{} changes in {size}, up to {}",
                written.versions,
                real_time_text(&timeline, at)
            ),
        ))
    };
    match recording.await {
        Err(error) if is_history_gone(&error) => {
            Ok(Err("the history since the last one has expired"))
        }
        other => other.map(Ok),
    }
}
