//! Creates, pauses, resumes, cancels and awaits jobs, on any node.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::{BoxFuture, join_all};
use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt::Interrupts;
use pontoon_catalog::access::rights::denied;
use pontoon_exec::peers::JobRequest;
use pontoon_kv::{Feature, Txn, TxnOptions};
use pontoon_parse::statement::JobAction;
use pontoon_types::Oid;
use pontoon_types::acl::POSTGRES_ROLE;
use pontoon_types::context::job::{JobError, JobProgress, JobRecord, JobState};
use serde::Serialize;
use tokio::time::timeout;

use super::job::{JobKind, is_transient};
use super::scheduler::Claim;
use super::store::{self, JobRows, StoredJob};
use crate::context::now_micros;
use crate::node::Engine;

/// How long a node may take to acknowledge that jobs have changed.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval at which a waiting statement reads its job, in case a notice is lost.
const WAIT_INTERVAL: Duration = Duration::from_secs(1);
/// How long a statement waits for its job to remove what it has made.
const REVERT_WAIT: Duration = Duration::from_secs(5);
/// Attempts of a transaction that changes the state of a job.
const ATTEMPTS_MAX: u32 = 20;

/// A job that is written but not yet committed. This node holds its claim.
pub struct NewJob {
    pub(super) stored: StoredJob,
    claim: Claim,
}

impl NewJob {
    pub fn id(&self) -> u32 {
        self.stored.record.id
    }
}

impl Engine {
    /// Writes a job in `txn`. After the commit the caller passes it to [`Self::start_job`].
    pub async fn create_job(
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
        self.create_job_in_any_version(txn, (kind, description), owner, work)
            .await
    }

    /// [`Self::create_job`] for work that earlier releases offer too. Their nodes ignore the job.
    pub async fn create_job_in_any_version(
        &self,
        txn: &Txn,
        (kind, description): (&str, String),
        owner: Oid,
        work: &(impl Serialize + Sync),
    ) -> Result<NewJob, SqlError> {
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
    pub async fn start_job(&self, job: NewJob) -> u32 {
        let id = job.stored.record.id;
        self.jobs.spawn(job.stored, job.claim);
        self.announce_jobs().await;
        id
    }

    /// Starts a job that no client has asked for, unless an unfinished one has the same work.
    pub async fn start_job_once(
        &self,
        (kind, description): (&str, String),
        work: &(impl Serialize + Sync),
    ) -> Result<Option<u32>, SqlError> {
        let txn = self.db.begin(TxnOptions::default()).await?;
        let text = serde_json::to_string(work).map_err(SqlError::internal)?;
        let others = Self::unfinished_jobs(&txn, kind).await?;
        if others.iter().any(|(_, other)| *other == text) {
            return Ok(None);
        }
        let job = self
            .create_job(&txn, (kind, description), POSTGRES_ROLE, work)
            .await?;
        txn.commit().await?;
        Ok(Some(self.start_job(job).await))
    }

    /// Tells all nodes that answer to read the jobs.
    pub(super) async fn announce_jobs(&self) {
        self.jobs.wake();
        let sql_peers = self.node_resources.sql_peers();
        let Some(sql_peers) = &sql_peers.filter(|_| self.db.supports(Feature::Jobs)) else {
            return;
        };
        let live = self.other_nodes().into_iter().filter(|(_, alive)| *alive);
        let tell = |(node, _)| timeout(NOTICE_TIMEOUT, JobRequest::Changed.ask(sql_peers, node));
        join_all(live.map(tell)).await;
    }

    pub fn all_jobs(&self) -> BoxFuture<'_, Result<Vec<(JobRecord, JobProgress)>, SqlError>> {
        Box::pin(async { store::all_jobs(&self.begin_reading().await?).await })
    }

    /// The unfinished jobs of a kind, each with its work.
    pub async fn unfinished_jobs(
        txn: &Txn,
        kind: &str,
    ) -> Result<Vec<(JobRecord, String)>, SqlError> {
        let all: Vec<StoredJob> = JobRows::Unfinished.all(txn).await?;
        let of_kind = all.into_iter().filter(|job| job.record.kind == kind);
        Ok(of_kind.map(|job| (job.record, job.work)).collect())
    }

    /// Gives an unfinished job other work, with which it starts again from its notes.
    pub async fn replace_work(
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
    pub async fn control_job(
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
            let kind = self.jobs.kind(&record.kind);
            if action == JobAction::Cancel && kind.is_some_and(|kind| !kind.is_cancellable()) {
                let message = format!("a {} cannot be cancelled", record.kind);
                return Err(
                    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                        .with_hint("Use PAUSE JOB to put it off."),
                );
            }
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

    /// Makes the unfinished jobs fail that a salvaged store cannot continue.
    pub async fn fail_salvaged_jobs(&self, kinds: &[Arc<dyn JobKind>]) -> Result<(), SqlError> {
        let txn = self.db.begin(TxnOptions::default()).await?;
        let error = SqlError::new(SqlState::DATA_CORRUPTED, "the cluster was salvaged")
            .with_hint("Run the statement again.");
        for job in JobRows::Unfinished.all::<StoredJob>(&txn).await? {
            if kinds
                .iter()
                .any(|own| own.name() == job.record.kind && own.trusts_its_notes())
            {
                job.put_failed(&txn, stored_error(&error)).await?;
            }
        }
        txn.commit().await?;
        self.jobs.wake();
        Ok(())
    }

    /// [`Self::await_job`] for a statement. Its interruption cancels the job, unless that has succeeded by then.
    pub async fn await_job_of_statement(
        &self,
        id: u32,
        interrupts: &Interrupts,
        observe: &(dyn Fn(&JobProgress) + Sync),
    ) -> Result<JobRecord, SqlError> {
        match interrupts.run(Box::pin(self.await_job(id, observe))).await {
            Err(error) if interrupts.check().is_err() && !self.jobs.is_node_stopping() => {
                let cancelling = async {
                    drop(self.control_job(id, JobAction::Cancel, None).await);
                    self.await_job(id, observe).await
                };
                let ended = timeout(REVERT_WAIT, Box::pin(cancelling)).await;
                ended.ok().and_then(Result::ok).ok_or(error)
            }
            ended => ended,
        }
    }

    /// Waits until a job has succeeded, wherever it runs. `observe` gets its progress.
    ///
    /// # Errors
    /// The job's own, or `57014` if it was cancelled. It may still be reverting then.
    pub(crate) async fn await_job(
        &self,
        id: u32,
        observe: &(dyn Fn(&JobProgress) + Sync),
    ) -> Result<JobRecord, SqlError> {
        let (mut changes, mut reverting_since) = (self.jobs.subscribe(), None);
        let read = || async {
            let txn = self.begin_reading().await?;
            let Some(job) = JobRows::Unfinished.get::<StoredJob>(&txn, id).await? else {
                return JobRows::Finished
                    .get(&txn, id)
                    .await?
                    .ok_or_else(|| no_job(id));
            };
            observe(&JobRows::Progress.get(&txn, id).await?.unwrap_or_default());
            Ok(job.record)
        };
        let record: JobRecord = loop {
            match read().await {
                Ok(record) if record.state.is_finished() => break record,
                Ok(record)
                    if record.state == JobState::Reverting
                        && reverting_since.get_or_insert_with(Instant::now).elapsed()
                            >= REVERT_WAIT =>
                {
                    break record;
                }
                Err(error) if !is_transient(&error) => return Err(error),
                _ => drop(timeout(WAIT_INTERVAL, changes.changed()).await),
            }
        };
        match (record.state, &record.error) {
            (JobState::Succeeded, _) => Ok(record),
            (_, Some(error)) => Err(restored_error(error.clone())),
            (_, None) => Err(was_cancelled(id)),
        }
    }
}

pub(super) fn was_cancelled(id: u32) -> SqlError {
    SqlError::new(SqlState::QUERY_CANCELED, format!("job {id} was cancelled"))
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
        context: error.context.clone(),
        objects: [
            &error.schema,
            &error.table,
            &error.column,
            &error.constraint,
        ]
        .map(Clone::clone),
    }
}

fn restored_error(stored: JobError) -> SqlError {
    let mut error = SqlError::new(SqlState(stored.state), stored.message);
    (error.0.detail, error.0.hint) = (stored.detail, stored.hint);
    error.0.context = stored.context;
    [
        error.0.schema,
        error.0.table,
        error.0.column,
        error.0.constraint,
    ] = stored.objects;
    error
}
