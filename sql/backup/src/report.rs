//! The events of backups: what an operator must know afterwards, even if health is good again by then.

use pontoon_base::error::SqlError;
use pontoon_engine::jobs::Job;
use pontoon_kv::EventKind;

use super::files::location::Location;

/// Records an event whose subject is the job.
fn record(job: &Job, kind: EventKind, predicate: &str) {
    let message = format!("{} {predicate}", job.record().description);
    job.engine.db.record_event(kind, message);
}

/// `kind` tells a series that continues the earlier one from one that competes with it.
pub(super) fn new_series(
    job: &Job,
    location: &Location,
    history: &str,
    (kind, reason): (EventKind, &str),
) {
    let message = format!("backups to {location} begin the new series {history}, because {reason}");
    job.engine.db.record_event(kind, message);
}

/// Records the beginning and the end of a schedule's failure. A change of its cause is only logged.
pub(super) fn schedule_status(job: &Job, before: Option<&str>, after: Option<&str>) {
    match (before, after) {
        (None, Some(error)) => record(
            job,
            EventKind::BackupFault,
            &format!("fail, will retry: {error}"),
        ),
        (Some(old), Some(error)) if old != error => {
            let record = job.record();
            tracing::warn!(
                job = record.id,
                "{} fail, will retry: {error}",
                record.description
            );
        }
        (Some(_), None) => record(job, EventKind::Backup, "work again"),
        _ => {}
    }
}

pub(super) fn loss(job: &Job, error: &SqlError) {
    let predicate = format!(
        "have lost a file, so a full backup follows: {}",
        error.message
    );
    record(job, EventKind::BackupFault, &predicate);
}

pub(super) fn expiry_failure(job: &Job, error: &str) {
    record(
        job,
        EventKind::BackupFault,
        &format!("go on, but old ones do not expire: {error}"),
    );
}
