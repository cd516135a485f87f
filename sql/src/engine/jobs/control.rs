//! Creates, pauses, resumes, cancels and awaits jobs, on any node.

use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::access::rights::denied;
use pontoon_exec::peers::JobRequest;
use pontoon_kv::{Feature, Txn, TxnOptions};
use pontoon_parse::statement::JobAction;
use pontoon_types::Oid;
use pontoon_types::context::job::{JobError, JobProgress, JobRecord, JobState};
use serde::Serialize;
use tokio::time::timeout;

use super::job::is_transient;
use super::scheduler::Claim;
use super::store::{self, JobRows, StoredJob};
use crate::engine::context::now_micros;
use crate::engine::node::Engine;

/// How long a node may take to acknowledge that jobs have changed.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval at which a waiting statement reads its job, in case a notice is lost.
const WAIT_INTERVAL: Duration = Duration::from_secs(1);
/// Attempts of a transaction that changes the state of a job.
const ATTEMPTS_MAX: u32 = 20;

/// A job that is written but not yet committed. This node holds its claim.
pub(crate) struct NewJob {
    stored: StoredJob,
    claim: Claim,
}

impl Engine {
    /// Writes a job in `txn`. After the commit the caller passes it to [`Self::start_job`].
    pub(crate) async fn create_job(
        &self,
        txn: &Txn,
        (kind, description): (&str, String),
        owner: Oid,
        work: &(impl Serialize + Sync),
    ) -> Result<NewJob, SqlError> {
        if !self.db.supports(Feature::Jobs) {
            let message = format!("a {kind} needs all nodes to run this release");
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                .with_hint("Finish the upgrade; \"pontoon node status\" names the nodes."));
        }
        let record = JobRecord {
            id: self.oids.next(&self.db, 0).await?.0,
            kind: kind.to_owned(),
            description,
            owner,
            state: JobState::Running,
            node: self.node().0,
            epoch: 1,
            created_at: now_micros(),
            finished_at: None,
            outcome: None,
            notices: Vec::new(),
            error: None,
        };
        let claim = Claim::take(self, record.id).await?;
        let work = serde_json::to_string(work).map_err(SqlError::internal)?;
        let stored = StoredJob { record, work };
        stored.put(txn)?;
        Ok(NewJob { stored, claim })
    }

    /// Runs a committed job on this node, and tells the others to watch it. Returns its id.
    pub(crate) async fn start_job(&self, job: NewJob) -> u32 {
        let id = job.stored.record.id;
        self.jobs.spawn(job.stored, job.claim);
        self.announce_jobs().await;
        id
    }

    /// Tells all nodes that answer to read the jobs.
    pub(super) async fn announce_jobs(&self) {
        self.jobs.wake();
        let Some(sql_peers) = &self.node_resources.sql_peers() else {
            return;
        };
        let live = self.other_nodes().into_iter().filter(|(_, alive)| *alive);
        let tell = |(node, _)| timeout(NOTICE_TIMEOUT, JobRequest::Changed.ask(sql_peers, node));
        join_all(live.map(tell)).await;
    }

    pub(crate) fn all_jobs(
        &self,
    ) -> BoxFuture<'_, Result<Vec<(JobRecord, JobProgress)>, SqlError>> {
        Box::pin(async { store::all_jobs(&self.begin_reading().await?).await })
    }

    /// The unfinished jobs of a kind, each with its work.
    pub(crate) async fn unfinished_jobs(
        txn: &Txn,
        kind: &str,
    ) -> Result<Vec<(JobRecord, String)>, SqlError> {
        let all: Vec<StoredJob> = JobRows::Unfinished.all(txn).await?;
        let of_kind = all.into_iter().filter(|job| job.record.kind == kind);
        Ok(of_kind.map(|job| (job.record, job.work)).collect())
    }

    /// Gives an unfinished job other work, with which it starts again from its notes.
    pub(crate) async fn replace_work(
        &self,
        id: u32,
        description: &str,
        work: &(impl Serialize + Sync),
    ) -> Result<(), SqlError> {
        let work = serde_json::to_string(work).map_err(SqlError::internal)?;
        self.change_job(id, |job| {
            job.work.clone_from(&work);
            description.clone_into(&mut job.record.description);
            job.record.epoch += 1;
            Ok(())
        })
        .await
    }

    /// PAUSE, RESUME or CANCEL JOB. `may_control` tells whether the caller may do that to the jobs of a role.
    pub(crate) async fn control_job(
        &self,
        id: u32,
        action: JobAction,
        may_control: Option<&(dyn Fn(Oid) -> bool + Sync)>,
    ) -> Result<(), SqlError> {
        self.change_job(id, |job| {
            if may_control.is_some_and(|may_control| !may_control(job.record.owner)) {
                return Err(denied(format!("must be owner of job {id}")));
            }
            let record = &mut job.record;
            record.state = match (action, record.state) {
                (JobAction::Cancel, _) => JobState::Reverting,
                (_, JobState::Reverting) => return Err(wrong_state(record)),
                (JobAction::Pause, _) => JobState::Paused,
                (JobAction::Resume, _) => JobState::Running,
            };
            Ok(())
        })
        .await
    }

    pub(super) async fn change_job(
        &self,
        id: u32,
        change: impl Fn(&mut StoredJob) -> Result<(), SqlError> + Send + Sync,
    ) -> Result<(), SqlError> {
        for attempt in 1.. {
            let txn = self.db.begin(TxnOptions::default()).await?;
            let Some(mut job) = JobRows::Unfinished.get::<StoredJob>(&txn, id).await? else {
                let finished: Option<JobRecord> = JobRows::Finished.get(&txn, id).await?;
                return Err(finished.map_or_else(|| no_job(id), |own| wrong_state(&own)));
            };
            change(&mut job)?;
            job.put(&txn)?;
            match txn.commit().await.map_err(SqlError::from) {
                Ok(_) => break,
                Err(error) if is_transient(&error) && attempt < ATTEMPTS_MAX => {}
                Err(error) => return Err(error),
            }
        }
        self.announce_jobs().await;
        Ok(())
    }

    /// Waits until a job has succeeded, wherever it runs.
    ///
    /// # Errors
    /// The job's own, or `57014` if it was cancelled.
    pub(crate) async fn await_job(&self, id: u32) -> Result<JobRecord, SqlError> {
        let mut changes = self.jobs.subscribe();
        let record = loop {
            let read = async {
                let txn = self.begin_reading().await?;
                JobRows::Finished.get::<JobRecord>(&txn, id).await
            };
            match read.await {
                Ok(Some(record)) => break record,
                Err(error) if !is_transient(&error) => return Err(error),
                _ => drop(timeout(WAIT_INTERVAL, changes.changed()).await),
            }
        };
        match (record.state, &record.error) {
            (JobState::Succeeded, _) => Ok(record),
            (_, Some(error)) => Err(restored_error(error.clone())),
            (_, None) => Err(SqlError::new(
                SqlState::QUERY_CANCELED,
                format!("job {id} was cancelled"),
            )),
        }
    }
}

fn no_job(id: u32) -> SqlError {
    SqlError::new(
        SqlState::UNDEFINED_OBJECT,
        format!("job {id} does not exist"),
    )
    .with_hint("The view pontoon_internal.jobs lists the jobs.")
}

fn wrong_state(job: &JobRecord) -> SqlError {
    let message = format!("job {} is in the state \"{}\"", job.id, job.state.name());
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}

pub(super) fn stored_error(error: &SqlError) -> JobError {
    JobError {
        state: error.state.0,
        message: error.message.to_string(),
        detail: error.detail.clone(),
        hint: error.hint.clone(),
    }
}

fn restored_error(stored: JobError) -> SqlError {
    let mut error = SqlError::new(SqlState(stored.state), stored.message);
    (error.0.detail, error.0.hint) = (stored.detail, stored.hint);
    error
}
