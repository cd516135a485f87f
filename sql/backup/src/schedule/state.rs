//! [`ScheduleState`]: what the steps of a schedule tell each other, and the status that follows from it.
//!
//! Invariant: the status names a restorable moment only while the last check has found the location, a verified full
//! backup in it, and the segments from there on.

use pontoon_base::error::SqlError;
use pontoon_engine::jobs::{Job, is_transient};
use pontoon_engine::{BackupStatus, ScheduleStatus};
use pontoon_kv::Timestamp;
use pontoon_kv::oracle::Timeline;
use serde::{Deserialize, Serialize};

use super::job::RunningSchedule;
use crate::files::names::real_time_text;
use crate::report;

const VERIFIED_NOTE: &[u8] = b"verified";

/// A full backup and the segments after it that were read back.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct VerifiedChain {
    pub(super) full: Timestamp,
    pub(super) until: Timestamp,
}

impl VerifiedChain {
    /// The chain that an earlier claim has verified in a series.
    pub(super) async fn noted(job: &Job, series: &str) -> Result<Option<Self>, SqlError> {
        let note: Option<(String, Option<Self>)> = job.notes(VERIFIED_NOTE).await?.pop();
        Ok(note.and_then(|(name, chain)| chain.filter(|_| name == series)))
    }

    pub(super) async fn note(job: &Job, series: &str, chain: Option<Self>) -> Result<(), SqlError> {
        job.save_note(VERIFIED_NOTE, &(series, chain)).await
    }
}

#[derive(Default)]
pub(super) struct ScheduleState {
    /// The start of the unbroken segments that the recorder continues.
    pub(super) start: Timestamp,
    /// Their end.
    pub(super) end: Timestamp,
    /// The latest full backup that is not known to be damaged.
    pub(super) full: Option<Timestamp>,
    /// The latest full backup that this claim has written.
    pub(super) written: Option<Timestamp>,
    pub(super) verified: Option<VerifiedChain>,
    /// When this claim last verified a full backup.
    pub(super) verified_at: Option<Timestamp>,
    /// Whether this claim has checked the location, or has failed to.
    pub(super) is_checked: bool,
    /// Whether a full backup is being written or verified, which shows its own progress.
    pub(super) is_writing: bool,
    pub(super) is_verifying: bool,
    /// Whether all databases of the scope are dropped.
    pub(super) is_scope_gone: bool,
    /// The losses since the latest full backup last passed a check.
    pub(super) losses: u32,
    /// What the location has lost, until a verified full backup replaces it.
    pub(super) loss: Option<String>,
    pub(super) scope_error: Option<String>,
    pub(super) record_error: Option<String>,
    pub(super) full_error: Option<String>,
    pub(super) check_error: Option<String>,
    /// It is no error of the schedule, since a location may refuse deletes on purpose.
    pub(super) expiry_error: Option<String>,
}

/// The text of a step's error; `None` for a transient one.
pub(super) fn lasting(error: &SqlError) -> Option<String> {
    (!is_transient(error)).then(|| error.message.to_string())
}

impl ScheduleState {
    /// The full backup from which the segments continue.
    pub(super) fn base(&self) -> Option<Timestamp> {
        self.full.filter(|full| *full >= self.start)
    }

    /// The latest moment that the location can restore.
    fn restorable_until(&self) -> Option<Timestamp> {
        let chain = self.verified.filter(|_| self.check_error.is_none())?;
        Some(match chain.full >= self.start {
            true => chain.until.max(self.end),
            false => chain.until,
        })
    }

    fn error(&self) -> Option<String> {
        let errors = [
            &self.scope_error,
            &self.record_error,
            &self.full_error,
            &self.check_error,
            &self.loss,
        ];
        errors.into_iter().flatten().next().cloned()
    }

    /// The status of the job, unless a full backup shows its progress there.
    fn progress_text(&self, timeline: &Timeline) -> Option<String> {
        if let Some(error) = self.error() {
            return Some(format!("trying again after: {error}"));
        }
        let is_quiet = self.is_checked && !self.is_writing && !self.is_verifying;
        let until = real_time_text(timeline, self.restorable_until().filter(|_| is_quiet)?);
        Some(match &self.expiry_error {
            Some(error) => format!("restorable until {until}; old backups stay: {error}"),
            None => format!("restorable until {until}"),
        })
    }
}

impl RunningSchedule<'_> {
    /// Stores the status, and fails if the schedule has to begin again.
    pub(super) async fn publish_status(&self) -> Result<(), SqlError> {
        self.history.check()?;
        let timeline = self.job.engine.db.timeline().await.unwrap_or_default();
        if let Some(text) = self.state.lock().progress_text(&timeline) {
            self.job
                .report(|progress| (progress.status, progress.total) = (text, 0));
        }
        store_status(self.job, |status, verified_at_ms| {
            let state = self.state.lock();
            // Until the first check, the status of the previous claim holds.
            if state.is_checked {
                status.restorable_until_ms = state.restorable_until().map(Timestamp::millis);
            }
            if state.is_checked || state.error().is_some() {
                status.error = state.error();
            }
            *verified_at_ms = state
                .verified_at
                .map(Timestamp::millis)
                .max(*verified_at_ms);
        })
        .await
    }
}

/// Changes the status of the job's schedule, and the time of the last verification. A failure to store it is no
/// reason to stop the backups, unless the job has lost its claim.
pub(super) async fn store_status(
    job: &Job,
    change: impl FnOnce(&mut ScheduleStatus, &mut Option<u64>),
) -> Result<(), SqlError> {
    let storing = async {
        let (txn, id) = (job.begin().await?, job.record().id);
        let old = BackupStatus::read(&txn).await?;
        let mut status = old.clone();
        let known = status.schedules.iter().position(|other| other.job == id);
        let before = known.map(|at| status.schedules.remove(at));
        let before = before.unwrap_or(ScheduleStatus {
            job: id,
            ..ScheduleStatus::default()
        });
        let mut after = before.clone();
        change(&mut after, &mut status.verified_at_ms);
        // After a loss the cluster's moment may be one of the lost ones.
        if after.restorable_until_ms < before.restorable_until_ms {
            let others = status.schedules.iter();
            status.restorable_until_ms = others.filter_map(|other| other.restorable_until_ms).max();
        }
        status.restorable_until_ms = status.restorable_until_ms.max(after.restorable_until_ms);
        status.schedules.insert(known.unwrap_or(0), after.clone());
        if status != old {
            status.put(&txn)?;
            txn.commit().await?;
        }
        report::schedule_status(job, before.error.as_deref(), after.error.as_deref());
        Ok::<(), SqlError>(())
    };
    drop(storing.await);
    job.interrupts.check()
}
