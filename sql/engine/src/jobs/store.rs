//! The rows of jobs. All values are catalog rows: a format byte and JSON.
//!
//! ```text
//! jobs ‖ 'j' ‖ id (4)            an unfinished job, with its work
//! jobs ‖ 'f' ‖ id (4)            a finished job, without it
//! jobs ‖ 'p' ‖ id (4)            progress
//! jobs ‖ 'n' ‖ id (4) ‖ name     a note
//! jobs ‖ 'c' ‖ id (4)            the claim; only locked
//! jobs ‖ 'b'                     the status of backups
//! jobs ‖ 'h' ‖ target            the history of the backups in a target
//! ```

use pontoon_base::error::SqlError;
use pontoon_catalog::store::rows;
use pontoon_kv::{Db, EventKind, Key, ScanOptions, Span, Txn, TxnOptions, keys};
use pontoon_types::context::job::{JobError, JobProgress, JobRecord, JobState};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The finished jobs of one kind that are kept.
const FINISHED_MAX: usize = 200;

/// A kind of rows, by its byte.
#[derive(Clone, Copy)]
#[repr(u8)]
pub(super) enum JobRows {
    Unfinished = b'j',
    Finished = b'f',
    Progress = b'p',
    Notes = b'n',
    Claim = b'c',
    BackupStatus = b'b',
    BackupHistory = b'h',
}

impl JobRows {
    pub(super) fn prefix(self) -> Vec<u8> {
        let mut prefix = keys::jobs_prefix();
        prefix.push(self as u8);
        prefix
    }

    pub(super) fn key(self, job: u32) -> Key {
        [&self.prefix()[..], &job.to_be_bytes()].concat().into()
    }

    pub(super) async fn get<T: DeserializeOwned>(
        self,
        txn: &Txn,
        job: u32,
    ) -> Result<Option<T>, SqlError> {
        let row = txn.get(&self.key(job)).await?;
        row.as_deref().map(rows::decode).transpose()
    }

    pub(super) async fn all<T: DeserializeOwned>(self, txn: &Txn) -> Result<Vec<T>, SqlError> {
        scan(txn, &self.prefix(), |_, row| rows::decode(row)).await
    }
}

/// Maps the rows under a prefix.
pub(super) async fn scan<T>(
    txn: &Txn,
    prefix: &[u8],
    map: impl Fn(&[u8], &[u8]) -> Result<T, SqlError>,
) -> Result<Vec<T>, SqlError> {
    let mut all = Vec::new();
    let mut scan = txn.scan(Span::prefix(prefix), ScanOptions::default());
    while let Some(batch) = scan.next_batch().await? {
        for (key, row) in batch.iter() {
            all.push(map(key, row)?);
        }
    }
    Ok(all)
}

/// An unfinished job.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct StoredJob {
    pub(super) record: JobRecord,
    /// What its kind needs to know, as JSON. It may hold secrets.
    pub(super) work: String,
}

impl StoredJob {
    pub(super) fn put(&self, txn: &Txn) -> Result<(), SqlError> {
        let key = JobRows::Unfinished.key(self.record.id);
        Ok(txn.put(key, rows::encode(self)?)?)
    }

    /// Stores the job as reverting after `error`, and records that as an event.
    pub(super) async fn put_failed(mut self, txn: &Txn, error: JobError) -> Result<(), SqlError> {
        let JobRecord {
            id, description, ..
        } = &self.record;
        let message = format!("job {id} ({description}) has failed: {}", error.message);
        txn.record_event(EventKind::JobFailed, None, &message)
            .await?;
        self.record.state = JobState::Reverting;
        self.record.error = Some(error);
        self.put(txn)
    }
}

/// Replaces all rows of a job with its final record.
pub(super) async fn finish(txn: &Txn, record: &JobRecord) -> Result<(), SqlError> {
    let id = record.id;
    txn.delete(JobRows::Unfinished.key(id))?;
    let key_of = |key: &[u8], _: &[u8]| Ok(Key::copy_from_slice(key));
    for note in scan(&txn.unvalidated(), &JobRows::Notes.key(id), key_of).await? {
        txn.delete(note)?;
    }
    Ok(txn.put(JobRows::Finished.key(id), rows::encode(record)?)?)
}

/// If a job has finished, removes its progress and the oldest records of its kind.
pub(super) async fn tidy(db: &Db, job: u32) -> Result<(), SqlError> {
    let txn = db.begin(TxnOptions::default()).await?;
    let Some(finished) = JobRows::Finished.get::<JobRecord>(&txn, job).await? else {
        return Ok(());
    };
    txn.delete(JobRows::Progress.key(job))?;
    let mut all: Vec<JobRecord> = JobRows::Finished.all(&txn.unvalidated()).await?;
    all.retain(|record| record.kind == finished.kind);
    all.sort_by_key(|record| std::cmp::Reverse(record.finished_at));
    for old in all.iter().skip(FINISHED_MAX) {
        txn.delete(JobRows::Finished.key(old.id))?;
    }
    Ok(txn.commit().await.map(drop)?)
}

/// All jobs, oldest first.
pub(super) async fn all_jobs(txn: &Txn) -> Result<Vec<(JobRecord, JobProgress)>, SqlError> {
    let finished: Vec<JobRecord> = JobRows::Finished.all(txn).await?;
    let mut all = Vec::from_iter(
        finished
            .into_iter()
            .map(|own| (own, JobProgress::default())),
    );
    for StoredJob { record, .. } in JobRows::Unfinished.all(txn).await? {
        let progress = JobRows::Progress.get(txn, record.id).await?;
        all.push((record, progress.unwrap_or_default()));
    }
    all.sort_by_key(|(record, _)| record.created_at);
    Ok(all)
}

/// The key of the cluster's history in the target with this id.
pub fn backup_history_key(target: &str) -> Key {
    [&JobRows::BackupHistory.prefix()[..], target.as_bytes()]
        .concat()
        .into()
}

/// What the backups of a cluster cover. Times are milliseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct BackupStatus {
    /// The latest moment that a backup can restore.
    pub restorable_until_ms: Option<u64>,
    /// When a schedule last read a full backup back and found it whole.
    pub verified_at_ms: Option<u64>,
    /// The schedules, which all should keep up.
    pub schedules: Vec<ScheduleStatus>,
}

/// Where one schedule stands.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ScheduleStatus {
    /// Its job; 0 if that could not be created.
    pub job: u32,
    /// The latest moment that its backups can restore.
    pub restorable_until_ms: Option<u64>,
    /// Why it is behind, or what is damaged.
    pub error: Option<String>,
}

impl BackupStatus {
    pub async fn read(txn: &Txn) -> Result<Self, SqlError> {
        let row = txn.get(&JobRows::BackupStatus.prefix()).await?;
        Ok(row
            .as_deref()
            .map(rows::decode)
            .transpose()?
            .unwrap_or_default())
    }

    pub fn put(&self, txn: &Txn) -> Result<(), SqlError> {
        Ok(txn.put(JobRows::BackupStatus.prefix().into(), rows::encode(self)?)?)
    }
}
