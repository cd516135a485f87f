//! [`RunningSchedule`]: a schedule under one claim and one history.
//!
//! Its position is what the target holds. After an error that no step handles, it reports the cause and begins again
//! from there.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, try_join4};
use parking_lot::Mutex;
use pontoon_base::error::SqlError;
use pontoon_engine::jobs::{Job, JobKind, is_transient};
use pontoon_engine::{BackupStatus, Engine};
use tokio::sync::Notify;
use tokio::time::sleep;

use super::start::{KIND, RETRY_MIN, ScheduleWork};
use super::state::{ScheduleState, VerifiedChain, store_status};
use crate::files::inventory::Series;
use crate::files::target::Target;
use crate::full::{self, FullBackup};
use crate::history::History;
use crate::record::prepare_ranges;

/// The wait before the schedule begins again after a transient error.
const RESTART_DELAY: Duration = Duration::from_millis(500);

pub(crate) struct Schedule;

impl JobKind for Schedule {
    fn name(&self) -> &'static str {
        KIND
    }

    fn run<'a>(&'a self, job: &'a Job) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            let work: ScheduleWork = job.work()?;
            let has_recorded = AtomicBool::new(false);
            loop {
                let Err(error) = Box::pin(RunningSchedule::run(job, &work, &has_recorded)).await;
                job.interrupts.check()?;
                job.report(|progress| progress.status = format!("trying again after: {error}"));
                if is_transient(&error) {
                    sleep(RESTART_DELAY).await;
                    continue;
                }
                store_status(job, |status, _| {
                    (status.error, status.restorable_until_ms) =
                        (Some(error.message.to_string()), None);
                })
                .await?;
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
        Box::pin(Target::is_shared_for(work, |work: ScheduleWork| {
            work.backup.access
        }))
    }

    fn answer(
        &self,
        engine: Arc<Engine>,
        task: Vec<u8>,
    ) -> BoxFuture<'static, Result<Vec<u8>, SqlError>> {
        full::answer(engine, task)
    }
}

/// What the steps of a schedule share.
pub(super) struct RunningSchedule<'a> {
    pub(super) job: &'a Job,
    pub(super) work: &'a ScheduleWork,
    pub(super) target: &'a Target,
    pub(super) history: &'a History<'a>,
    /// Whether the job has written a segment under this claim.
    pub(super) has_recorded: &'a AtomicBool,
    pub(super) series: String,
    pub(super) state: Mutex<ScheduleState>,
    pub(super) check_is_due: Notify,
    pub(super) expiry_is_due: Notify,
}

impl RunningSchedule<'_> {
    async fn run(
        job: &Job,
        work: &ScheduleWork,
        has_recorded: &AtomicBool,
    ) -> Result<Infallible, SqlError> {
        store_status(job, |_, _| {}).await?;
        let target = Target::reopen(&work.backup.access).await?;
        let history = History::reopen(job, &target, has_recorded.load(Ordering::Relaxed)).await?;
        let series = history.series(&work.backup.scope);
        let running = RunningSchedule {
            job,
            work,
            target: &target,
            history: &history,
            has_recorded,
            state: Mutex::new(Box::pin(position(&history, work, &series)).await?),
            series,
            check_is_due: Notify::new(),
            expiry_is_due: Notify::new(),
        };
        running.check_scope().await?;
        let Err(error) = try_join4(
            Box::pin(running.keep_recording()),
            Box::pin(running.keep_taking_fulls()),
            Box::pin(running.keep_checking()),
            Box::pin(running.keep_expiring()),
        )
        .await;
        Err(error)
    }
}

/// Where a series stands, by the names of its files.
async fn position(
    history: &History<'_>,
    work: &ScheduleWork,
    series: &str,
) -> Result<ScheduleState, SqlError> {
    let (job, found) = (history.job, Series::read(history.target, series).await?);
    let full = found.finished().next_back().map(|(at, _)| at);
    prepare_ranges(job).await?;
    let mut unfinished = FullBackup::unfinished_in(history, &work.backup).await?;
    if found.finished().any(|(at, _)| Some(at) == unfinished) {
        FullBackup::forget(job).await?;
        unfinished = None;
    }
    // Segments after a gap belong to the unfinished full backup, if to any.
    let start = full.filter(|at| {
        let end = found.end_of_chain(*at);
        unfinished.is_none_or(|later| end >= later || found.gap_after(end).is_none())
    });
    let start = match start.or(unfinished) {
        Some(start) => start,
        None => job.engine.db.now().await?,
    };
    Ok(ScheduleState {
        start,
        end: found.end_of_chain(start),
        full,
        verified: VerifiedChain::noted(job, series).await?,
        ..ScheduleState::default()
    })
}
