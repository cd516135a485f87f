//! [`NodeJobs`]: claims the jobs that no node runs, and supervises those of this node.
//!
//! A node reads the jobs at its start, after a notice, and then for as long as one is running. A running job repeats
//! its notice, so a lost one only delays a takeover, and an idle cluster is not polled.

use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::channel::oneshot;
use parking_lot::Mutex;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt::{CancelHandle, Interrupts};
use pontoon_catalog::store::rows;
use pontoon_exec::peers::JobRequest;
use pontoon_kv::{Feature, LockStrength, LockWait, Txn, TxnOptions};
use pontoon_types::context::job::{JobProgress, JobRecord, JobState};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::control::stored_error;
use super::job::{Job, JobKind, is_transient};
use super::store::{self, BackupStatus, JobRows, ScheduleStatus, StoredJob};
use crate::context::{FunctionRunner, now_micros};
use crate::node::Engine;

/// Interval at which a node tries to claim jobs, and a job reads its state and stores its progress.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which a running job tells the other nodes to watch it.
pub(super) const NOTICE_INTERVAL: Duration = Duration::from_secs(30);
/// A node gives a job up when it has not read the job's state for this long.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// The longest wait before a job is repeated after an error.
const BACKOFF_MAX: Duration = Duration::from_secs(10);

/// The lock of the node that runs a job. It ends with that node, and can be lost with a range's leader.
pub(super) struct Claim {
    _holder: Txn,
}

impl Claim {
    pub(super) async fn take(engine: &Engine, job: u32) -> Result<Self, SqlError> {
        let options = TxnOptions {
            locks_only: true,
            ..TxnOptions::default()
        };
        let holder = engine.db.begin(options).await?;
        let key = [JobRows::Claim.key(job)];
        holder
            .lock(&key, LockStrength::Update, LockWait::NoWait)
            .await?;
        Ok(Self { _holder: holder })
    }
}

struct JobHost {
    engine: Weak<Engine>,
    runtime: Handle,
    kinds: Vec<Arc<dyn JobKind>>,
    functions: fn() -> Arc<dyn FunctionRunner>,
}

/// The jobs, as one node sees them.
#[derive(Default)]
pub struct NodeJobs {
    host: OnceLock<JobHost>,
    changes: watch::Sender<()>,
    pub(super) running_here: Mutex<BTreeSet<u32>>,
    is_node_stopping: AtomicBool,
    backup_status: Mutex<BackupStatus>,
    /// Why the schedule that the node was started with does not exist.
    schedule_error: Mutex<Option<String>>,
    /// What tells the node's data directory from a copy.
    pub(super) data_directory: OnceLock<String>,
}

impl Engine {
    /// Starts to run jobs of these kinds. `functions` runs the user-defined functions of one statement.
    pub fn run_jobs(
        self: &Arc<Self>,
        kinds: Vec<Arc<dyn JobKind>>,
        functions: fn() -> Arc<dyn FunctionRunner>,
    ) {
        let host = JobHost {
            engine: Arc::downgrade(self),
            runtime: Handle::current(),
            kinds,
            functions,
        };
        if self.jobs.host.set(host).is_ok() {
            tokio::spawn(schedule(Arc::downgrade(self), self.jobs.subscribe()));
        }
    }

    /// Whether this node runs jobs, and all others can take them over.
    pub fn runs_jobs(&self) -> bool {
        self.jobs.host.get().is_some() && self.db.supports(Feature::Jobs)
    }

    /// Notes that the node stops, so the statements that it cancels from now on leave their jobs to other nodes.
    pub fn begin_stopping(&self) {
        self.jobs.is_node_stopping.store(true, Ordering::SeqCst);
    }

    /// What the backups cover, as this node has last read it.
    pub fn backup_status(&self) -> BackupStatus {
        let mut status = self.jobs.backup_status.lock().clone();
        let error = self.jobs.schedule_error.lock().clone();
        status.schedules.extend(error.map(|error| ScheduleStatus {
            error: Some(error),
            ..ScheduleStatus::default()
        }));
        status
    }

    /// Claims the jobs that have no claim. Returns whether any job is running.
    async fn claim_jobs(&self) -> Result<bool, SqlError> {
        let txn = self.begin_reading().await?;
        let status = BackupStatus::read(&txn).await?;
        *self.jobs.backup_status.lock() = status;
        let mut all: Vec<StoredJob> = JobRows::Unfinished.all(&txn).await?;
        all.retain(|job| job.record.state != JobState::Paused);
        for job in &all {
            let id = job.record.id;
            if !self.jobs.is_node_stopping()
                && !self.jobs.running_here.lock().contains(&id)
                && let Some(kind) = self.jobs.kind(&job.record.kind)
                && let Ok(claim) = Claim::take(self, id).await
                && (job.record.state == JobState::Reverting || kind.can_run_here(&job.work).await)
                && let Some(job) = self.take_over(id).await?
            {
                self.jobs.spawn(job, claim);
            }
        }
        Ok(!all.is_empty())
    }

    /// Raises the epoch of a job, unless it has been paused or has ended.
    async fn take_over(&self, id: u32) -> Result<Option<StoredJob>, SqlError> {
        let txn = self.db.begin(TxnOptions::default()).await?;
        let stored: Option<StoredJob> = JobRows::Unfinished.get(&txn, id).await?;
        let Some(mut job) = stored.filter(|job| job.record.state != JobState::Paused) else {
            return Ok(None);
        };
        job.record.epoch += 1;
        job.record.node = self.node().0;
        job.put(&txn)?;
        txn.commit().await?;
        tracing::info!(job = id, "continuing: {}", job.record.description);
        Ok(Some(job))
    }
}

/// Ends with the engine, which it holds weakly while it waits.
async fn schedule(engine: Weak<Engine>, mut changes: watch::Receiver<()>) {
    while let Some(engine) = engine.upgrade() {
        let is_any_running = Box::pin(engine.claim_jobs()).await.unwrap_or(true);
        drop(engine);
        if is_any_running {
            drop(timeout(POLL_INTERVAL, changes.changed()).await);
        } else if changes.changed().await.is_err() {
            return;
        }
    }
}

impl NodeJobs {
    pub(crate) fn is_node_stopping(&self) -> bool {
        self.is_node_stopping.load(Ordering::SeqCst)
    }

    pub fn set_schedule_error(&self, error: Option<String>) {
        *self.schedule_error.lock() = error;
    }

    pub(crate) fn wake(&self) {
        self.changes.send_replace(());
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    pub(super) fn kind(&self, name: &str) -> Option<Arc<dyn JobKind>> {
        let mut kinds = self.host.get()?.kinds.iter();
        kinds.find(|kind| kind.name() == name).cloned()
    }

    /// What runs the user-defined functions of one statement.
    pub(super) fn function_runner(&self) -> Option<Arc<dyn FunctionRunner>> {
        self.host.get().map(|host| (host.functions)())
    }

    fn engine(&self) -> Option<Arc<Engine>> {
        self.host.get()?.engine.upgrade()
    }

    pub(crate) async fn answer(&self, request: JobRequest) -> Result<Vec<u8>, SqlError> {
        let JobRequest::Task { kind, task } = request else {
            self.wake();
            return Ok(Vec::new());
        };
        let absent = || SqlError::new(SqlState::CANNOT_CONNECT_NOW, "the node runs no jobs now");
        let (kind, engine) = self.kind(&kind).zip(self.engine()).ok_or_else(absent)?;
        engine
            .on_long_thread(kind.answer(Arc::clone(&engine), task))
            .await
    }

    /// Runs a job under its claim, until it ends, changes its state or loses the claim.
    pub(super) fn spawn(&self, stored: StoredJob, claim: Claim) {
        let id = stored.record.id;
        let (Some(host), Some(engine), Some(kind)) = (
            self.host.get(),
            self.engine(),
            self.kind(&stored.record.kind),
        ) else {
            return;
        };
        self.running_here.lock().insert(id);
        let job = Arc::new(Job {
            engine,
            interrupts: Interrupts {
                cancel: CancelHandle::default(),
                deadline: None,
            },
            stored,
            progress: Mutex::default(),
            next_turn: Mutex::new(Instant::now()),
        });
        host.runtime.spawn(async move {
            let work = job.engine.on_long_thread({
                let job = Arc::clone(&job);
                async move { job.interrupts.run(Box::pin(job.carry_out(&*kind))).await }
            });
            tokio::select! {
                ended = work => if ended.is_err() && !job.interrupts.cancel.is_raised() {
                    // Its failure could not be stored, so it will run again.
                    sleep(POLL_INTERVAL).await;
                },
                () = Box::pin(job.supervise()) => job.interrupts.cancel.cancel(),
            }
            drop(timeout(SILENCE_MAX, Box::pin(job.tidy())).await);
            drop(claim);
            job.engine.jobs.running_here.lock().remove(&id);
            job.engine.announce_jobs().await;
        });
    }
}

impl Engine {
    /// Runs `work` on the threads for long statements. Dropping the future ends it at its next wait.
    pub async fn on_long_thread<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, SqlError>> + Send + 'static,
    ) -> Result<T, SqlError> {
        let (mut done, outcome) = oneshot::channel();
        self.long_threads().spawn(async move {
            let result = tokio::select! {
                result = work => result,
                () = done.cancellation() => return,
            };
            drop(done.send(result));
        });
        outcome.await.unwrap_or_else(|_| Err(panicked()))
    }
}

fn panicked() -> SqlError {
    SqlError::internal("a job has ended unexpectedly")
}

impl Job {
    /// Runs or reverts the job, and repeats that after errors that may pass.
    async fn carry_out(&self, kind: &dyn JobKind) -> Result<(), SqlError> {
        let (id, mut backoff) = (self.record().id, Duration::from_millis(100));
        let is_reverting = self.record().state == JobState::Reverting;
        let mut shortages = 0;
        loop {
            let attempt = match is_reverting {
                true => self.revert(kind).boxed(),
                false => kind.run(self),
            };
            let error = match AssertUnwindSafe(attempt).catch_unwind().await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(error)) => error,
                Err(_) => panicked(),
            };
            self.interrupts.check()?;
            let is_shortage = error.state == SqlState::OUT_OF_MEMORY;
            shortages += u32::from(is_shortage);
            let may_pass =
                is_transient(&error) || (is_shortage && shortages <= kind.shortages_max());
            if !is_reverting && !may_pass {
                let description = &self.record().description;
                return self.fail(&error).await.inspect_err(|_| {
                    tracing::warn!(job = id, "{description} failed: {error}");
                });
            }
            self.report(|progress| progress.status = format!("trying again after: {error}"));
            sleep(backoff).await;
            backoff = BACKOFF_MAX.min(backoff * 2);
        }
    }

    async fn fail(&self, error: &SqlError) -> Result<(), SqlError> {
        let (txn, stored) = (self.begin().await?, self.stored.clone());
        stored.put_failed(&txn, stored_error(error)).await?;
        Ok(txn.commit().await.map(drop)?)
    }

    async fn revert(&self, kind: &dyn JobKind) -> Result<(), SqlError> {
        kind.revert(self).await?;
        let record = JobRecord {
            state: match self.record().error {
                Some(_) => JobState::Failed,
                None => JobState::Cancelled,
            },
            finished_at: Some(now_micros()),
            ..self.record().clone()
        };
        let txn = self.begin().await?;
        store::finish(&txn, &record).await?;
        Ok(txn.commit().await.map(drop)?)
    }

    /// Stores the progress, and returns when the job must stop on this node.
    async fn supervise(&self) {
        let mut changes = self.engine.jobs.subscribe();
        let (mut stored, mut read_at, mut announced_at) =
            (JobProgress::default(), Instant::now(), Instant::now());
        while read_at.elapsed() < SILENCE_MAX {
            drop(timeout(POLL_INTERVAL, changes.changed()).await);
            match timeout(SILENCE_MAX, self.store_progress(&mut stored)).await {
                Ok(Ok(true)) => read_at = Instant::now(),
                Ok(Ok(false)) => return,
                Ok(Err(_)) | Err(_) => {}
            }
            if announced_at.elapsed() >= NOTICE_INTERVAL {
                announced_at = Instant::now();
                self.engine.announce_jobs().await;
            }
        }
    }

    /// Returns whether the job may go on. A finished one may: it completes the commit that has finished it.
    async fn store_progress(&self, stored: &mut JobProgress) -> Result<bool, SqlError> {
        let (own, progress) = (self.record(), self.progress.lock().clone());
        let txn = self.engine.db.begin(TxnOptions::default()).await?;
        let Some(now) = JobRows::Unfinished.get::<StoredJob>(&txn, own.id).await? else {
            let finished: Option<JobRecord> = JobRows::Finished.get(&txn, own.id).await?;
            return Ok(finished.is_some_and(|finished| finished.epoch == own.epoch));
        };
        if (now.record.epoch, now.record.state) != (own.epoch, own.state) {
            return Ok(false);
        }
        // On a full disk the job goes on without its progress.
        if progress != *stored {
            txn.put(JobRows::Progress.key(own.id), rows::encode(&progress)?)?;
            if txn.commit().await.is_ok() {
                *stored = progress;
            }
        }
        Ok(true)
    }

    async fn tidy(&self) -> Result<(), SqlError> {
        self.engine.jobs.wake();
        store::tidy(&self.engine.db, self.record().id).await
    }
}
