//! The job of SCHEDULE BACKUP, which never ends. It records the changes every few seconds. Beside that it takes full
//! backups, reads each back, and removes those that have expired.
//!
//! Its position is what the target holds. After an error it reports the cause and begins again from there.
//!
//! Invariant: it removes a full backup, and the segments before the next, only once a later one has been verified.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use futures::future::{BoxFuture, try_join};
use parking_lot::Mutex;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_kv::{Feature, Timestamp, TxnOptions};
use pontoon_types::Oid;
use pontoon_types::acl::POSTGRES_ROLE;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::files::inventory::Series;
use super::files::location::Location;
use super::files::names::time_text;
use super::files::target::Target;
use super::full::{self, BackupWork, FullBackup};
use super::inspect::{Verification, verify_full};
use super::options::{BackupOptions, check_passphrase};
use super::record::{Recorder, prepare_ranges};
use super::scope::Scope;
use super::single::is_history_gone;
use crate::engine::jobs::{Job, JobKind, is_transient};
use crate::engine::{BackupStatus, Engine, ScheduleStatus};

const KIND: &str = "backup schedule";
/// Interval of segments. With the time to write one, it is what a restore of the latest state can lose.
const RECORD_INTERVAL: Duration = Duration::from_millis(if cfg!(test) { 50 } else { 3_000 });
/// Interval of empty segments, which show that nothing has changed.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
/// The shortest and the longest wait after a full backup has failed.
const RETRY_MIN: Duration = Duration::from_secs(5);
const RETRY_MAX: Duration = Duration::from_secs(1_800);
/// A recorder that has failed for this long stops holding back garbage collection.
const HOLD_MAX: Duration = Duration::from_secs(86_400);

#[derive(PartialEq, Serialize, Deserialize)]
struct ScheduleWork {
    backup: BackupWork,
    full_every: Duration,
    keep: Duration,
}

fn millis(duration: Duration) -> u64 {
    duration.as_millis().try_into().unwrap_or(u64::MAX)
}

/// The schedule of this scope at a location, if there is one.
async fn existing(
    txn: &pontoon_kv::Txn,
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
pub(crate) async fn start(
    engine: &Engine,
    backup: BackupWork,
    options: &BackupOptions,
    owner: Oid,
) -> Result<u32, SqlError> {
    let description = format!(
        "scheduled backups of {} to {}",
        backup.contents, backup.access.location
    );
    let work = ScheduleWork {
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

impl Engine {
    /// Makes sure, in the background, that the cluster has a schedule of backups to `url`. An existing one keeps its
    /// options, and gets the keys of `url`.
    ///
    /// # Errors
    /// If the URL or the passphrase is invalid. A target that fails is logged and tried again.
    pub fn keep_backup_schedule(
        self: &Arc<Self>,
        url: &str,
        passphrase: Option<String>,
    ) -> Result<(), SqlError> {
        passphrase.as_deref().map_or(Ok(()), check_passphrase)?;
        let (engine, location, url): (Weak<Self>, _, _) =
            (Arc::downgrade(self), Location::parse(url)?, url.to_owned());
        self.long_threads().spawn(async move {
            let mut wait = RETRY_MIN;
            while let Some(engine) = engine.upgrade() {
                let error = match engine.db.supports(Feature::Jobs) {
                    true => {
                        match Box::pin(engine.schedule_once(&location, &url, passphrase.clone()))
                            .await
                        {
                            Ok(()) => return engine.jobs.set_schedule_error(None),
                            Err(error) => Some(error).filter(|error| !is_transient(error)),
                        }
                    }
                    false => None,
                };
                if let Some(error) = &error {
                    tracing::warn!("could not schedule backups, will retry: {error}");
                    engine
                        .jobs
                        .set_schedule_error(Some(error.message.to_string()));
                    wait = Duration::from_secs(60).min(wait * 2);
                }
                drop(engine);
                sleep(if error.is_some() {
                    wait
                } else {
                    Duration::from_secs(1)
                })
                .await;
            }
        });
        Ok(())
    }

    async fn schedule_once(
        &self,
        location: &Location,
        url: &str,
        passphrase: Option<String>,
    ) -> Result<(), SqlError> {
        let mut options = BackupOptions {
            passphrase,
            ..BackupOptions::default()
        };
        if let Some((_, old)) =
            existing(&self.begin_reading().await?, location, &Scope::Cluster).await?
        {
            if !Target::is_shared(&old.backup.access).await {
                tracing::info!(
                    "this node does not share {location}, so another one writes the backups"
                );
                return Ok(());
            }
            (options.full_every, options.keep, options.rate) =
                (old.full_every, old.keep, old.backup.rate);
        }
        let backup = BackupWork::new(url, (Scope::Cluster, "the cluster".into()), &options).await?;
        start(self, backup, &options, POSTGRES_ROLE).await.map(drop)
    }
}

pub(super) struct Schedule;

impl JobKind for Schedule {
    fn name(&self) -> &'static str {
        KIND
    }

    fn run<'a>(&'a self, job: &'a Job) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            let work: ScheduleWork = job.work()?;
            loop {
                let Err(error) = Box::pin(RunningSchedule::run(job, &work)).await;
                job.interrupts.check()?;
                store_status(job, |own, _| own.error = Some(error.message.to_string())).await?;
                job.report(|progress| progress.status = format!("trying again after: {error}"));
                sleep(RETRY_MIN).await;
            }
        })
    }

    fn revert<'a>(&'a self, job: &'a Job) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            FullBackup::discard(job, &job.work::<ScheduleWork>()?.backup).await?;
            let txn = job.begin().await?;
            let mut status = BackupStatus::read(&txn).await?;
            status.schedules.retain(|own| own.job != job.record().id);
            status.put(&txn)?;
            Ok(txn.commit().await.map(drop)?)
        })
    }

    fn can_run_here<'a>(&'a self, work: &'a str) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            match serde_json::from_str::<ScheduleWork>(work) {
                Ok(work) => Target::is_shared(&work.backup.access).await,
                Err(_) => true,
            }
        })
    }

    fn answer(
        &self,
        engine: Arc<Engine>,
        task: Vec<u8>,
    ) -> BoxFuture<'static, Result<Vec<u8>, SqlError>> {
        full::answer(engine, task)
    }
}

/// Changes the status of the job's schedule, and the time of the last verification. A failure to store it is no
/// reason to stop the backups, unless the job has lost its claim.
async fn store_status(
    job: &Job,
    change: impl FnOnce(&mut ScheduleStatus, &mut Option<u64>),
) -> Result<(), SqlError> {
    let storing = async {
        let (txn, record) = (job.begin().await?, job.record());
        let old = BackupStatus::read(&txn).await?;
        let mut status = old.clone();
        let known = status.schedules.iter().position(|own| own.job == record.id);
        let mut own = known
            .map(|at| status.schedules.remove(at))
            .unwrap_or(ScheduleStatus {
                job: record.id,
                ..ScheduleStatus::default()
            });
        let error_before = own.error.clone();
        change(&mut own, &mut status.verified_at_ms);
        if let Some(error) = own.error.as_ref().filter(|_| own.error != error_before) {
            tracing::warn!(
                job = record.id,
                "{} fail, will retry: {error}",
                record.description
            );
        }
        status.restorable_until_ms = status.restorable_until_ms.max(own.restorable_until_ms);
        status.schedules.insert(known.unwrap_or(0), own);
        if status != old {
            status.put(&txn)?;
            txn.commit().await?;
        }
        Ok::<(), SqlError>(())
    };
    drop(storing.await);
    job.interrupts.check()
}

/// What the two halves of a schedule tell each other.
#[derive(Default)]
struct ChainState {
    /// The start of the unbroken segments that the recorder continues.
    start: Timestamp,
    /// Their end.
    end: Timestamp,
    /// The latest full backup that is not known to be damaged.
    full: Option<Timestamp>,
    is_full_running: bool,
    record_error: Option<String>,
    full_error: Option<String>,
}

impl ChainState {
    /// The full backup from which the segments continue.
    fn base(&self) -> Option<Timestamp> {
        self.full.filter(|full| *full >= self.start)
    }
}

struct RunningSchedule<'a> {
    job: &'a Job,
    work: &'a ScheduleWork,
    target: Target,
    series: String,
    state: Mutex<ChainState>,
}

impl RunningSchedule<'_> {
    async fn run(job: &Job, work: &ScheduleWork) -> Result<std::convert::Infallible, SqlError> {
        store_status(job, |_, _| {}).await?;
        let (target, db) = (Target::reopen(&work.backup.access).await?, &job.engine.db);
        let series = work.backup.scope.series(db);
        let found = Series::read(&target, &series).await?;
        let full = found.finished().next_back().map(|(at, _)| at);
        prepare_ranges(job).await?;
        let unfinished = FullBackup::unfinished(job).await?;
        // Segments after a gap belong to the unfinished full backup, if to any.
        let start = full.filter(|at| {
            unfinished.is_none_or(|later| {
                found.end_of_chain(*at) >= later
                    || found.gap_after(found.end_of_chain(*at)).is_none()
            })
        });
        let start = match start.or(unfinished) {
            Some(start) => start,
            None => db.now().await?,
        };
        let end = found.end_of_chain(start);
        let running = RunningSchedule {
            job,
            work,
            target,
            series,
            state: Mutex::new(ChainState {
                start,
                end,
                full,
                ..ChainState::default()
            }),
        };
        drop(found);
        let (never, _) = try_join(
            Box::pin(running.keep_recording()),
            Box::pin(running.keep_taking_fulls()),
        )
        .await?;
        Ok(never)
    }

    async fn publish_status(&self, verified_at: Option<Timestamp>) -> Result<(), SqlError> {
        let (until, error, is_full_running) = {
            let state = self.state.lock();
            let error = state.record_error.clone().or(state.full_error.clone());
            (
                state.base().map(|full| full.max(state.end)),
                error,
                state.is_full_running,
            )
        };
        self.job.report(|progress| match (&error, until) {
            (Some(error), _) => progress.status = format!("trying again after: {error}"),
            (None, Some(until)) if !is_full_running => {
                (progress.status, progress.total) =
                    (format!("restorable until {}", time_text(until)), 0);
            }
            (None, _) => {}
        });
        store_status(self.job, |own, verified_at_ms| {
            own.restorable_until_ms = own.restorable_until_ms.max(until.map(Timestamp::millis));
            own.error = error;
            *verified_at_ms = verified_at.map(Timestamp::millis).or(*verified_at_ms);
        })
        .await
    }

    async fn keep_recording(&self) -> Result<std::convert::Infallible, SqlError> {
        let (mut recorder, mut written_at) = (None, Instant::now());
        loop {
            let (began, end) = (Instant::now(), self.state.lock().end);
            let round = async {
                let recorder = match &mut recorder {
                    Some(recorder) => recorder,
                    none => none.insert(
                        Recorder::at(self.job, &self.target, &self.work.backup, end).await?,
                    ),
                };
                let written = recorder
                    .advance(written_at.elapsed() >= IDLE_INTERVAL)
                    .await?;
                Ok::<_, SqlError>(written.map(|_| recorder.position()))
            };
            match round.await {
                Ok(end) => {
                    let mut state = self.state.lock();
                    state.record_error = None;
                    if let Some(end) = end {
                        (state.end, written_at) = (end, Instant::now());
                    }
                }
                Err(error) if is_history_gone(&error) => {
                    tracing::warn!(
                        "the changes since the last backup are gone, so a full backup follows"
                    );
                    prepare_ranges(self.job).await?;
                    let now = self.job.engine.db.now().await?;
                    let mut state = self.state.lock();
                    (state.start, state.end, recorder) = (now, now, None);
                }
                Err(error) => {
                    self.state.lock().record_error =
                        Some(error.message.to_string()).filter(|_| !is_transient(&error));
                    recorder = recorder.filter(|_| written_at.elapsed() < HOLD_MAX);
                }
            }
            self.publish_status(None).await?;
            sleep(
                RECORD_INTERVAL
                    .saturating_sub(began.elapsed())
                    .max(RECORD_INTERVAL / 6),
            )
            .await;
        }
    }

    async fn keep_taking_fulls(&self) -> Result<std::convert::Infallible, SqlError> {
        let mut wait = RETRY_MIN;
        loop {
            let now = self.job.engine.db.now().await?;
            let base = self.state.lock().base();
            let is_due = base.is_none_or(|base| {
                now.millis().saturating_sub(base.millis()) >= millis(self.work.full_every)
            });
            // The notes of a full backup stay until it is verified.
            if !is_due && FullBackup::unfinished(self.job).await?.is_none() {
                sleep(RECORD_INTERVAL).await;
                continue;
            }
            self.state.lock().is_full_running = true;
            let taken = Box::pin(self.take_full()).await;
            {
                let mut state = self.state.lock();
                state.is_full_running = false;
                state.full_error = taken
                    .as_ref()
                    .err()
                    .filter(|error| !is_transient(error))
                    .map(|error| error.message.to_string());
            }
            self.publish_status(taken.as_ref().ok().copied()).await?;
            match taken {
                Ok(_) => wait = RETRY_MIN,
                Err(error) if is_transient(&error) => sleep(RECORD_INTERVAL).await,
                Err(error) => {
                    if is_history_gone(&error) || is_damage(&error) {
                        FullBackup::discard(self.job, &self.work.backup).await?;
                    }
                    sleep(wait).await;
                    wait = RETRY_MAX.min(wait * 2);
                }
            }
        }
    }

    /// Writes, verifies and expires. Returns the time of the verification.
    async fn take_full(&self) -> Result<Timestamp, SqlError> {
        let (job, target) = (self.job, &self.target);
        let unfinished = FullBackup::unfinished(job).await?;
        let at = match self.state.lock().full {
            full @ Some(_) if full == unfinished => full,
            _ => None,
        };
        let at = match at {
            Some(at) => at,
            None => {
                FullBackup::begin(job, target, &self.work.backup)
                    .await?
                    .write()
                    .await?
                    .at
            }
        };
        self.state.lock().full = Some(at);
        job.report(|progress| (progress.status, progress.total) = ("verifying".into(), 0));
        let series = Series::read(target, &self.series).await?;
        let manifest = series.fulls.get(&at).and_then(|own| own.manifest.clone());
        let manifest = manifest.ok_or_else(|| super::files::target::missing("manifest"))?;
        let mut verification = Verification::default();
        verify_full(target, &manifest, &mut verification, &|_| {}).await?;
        if let Some(fault) = verification.faults.into_iter().next() {
            // Without its manifest no restore chooses it.
            self.state.lock().full = series.finished().map(|(own, _)| own).rfind(|own| *own < at);
            return target.delete(vec![manifest]).await.and(Err(fault));
        }
        let now = job.engine.db.now().await?;
        for paths in expired(
            &series,
            Timestamp::from_millis(now.millis().saturating_sub(millis(self.work.keep))).min(at),
        ) {
            target.delete(paths).await?;
        }
        FullBackup::forget(job).await.map(|()| now)
    }
}

fn is_damage(error: &SqlError) -> bool {
    matches!(
        error.state,
        SqlState::DATA_CORRUPTED | SqlState::UNDEFINED_FILE
    )
}

/// The files that no moment from `oldest` on needs: first the manifests, then the others.
fn expired(series: &Series, oldest: Timestamp) -> [Vec<String>; 2] {
    let Some((base, _)) = series.finished().rfind(|(at, _)| *at <= oldest) else {
        return Default::default();
    };
    let fulls = || series.fulls.range(..base).map(|(_, files)| files);
    let segments = series.segments.iter().filter(|((to, _), _)| *to <= base);
    let others = fulls()
        .flat_map(|own| &own.others)
        .chain(segments.flat_map(|(_, own)| own.0.values()));
    [
        fulls().filter_map(|own| own.manifest.clone()).collect(),
        others.map(|file| file.path.clone()).collect(),
    ]
}
