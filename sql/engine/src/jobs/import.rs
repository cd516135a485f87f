//! [`ImportJob`]: the job of a COPY. Its rows come from a client, so that client's session holds the claim and does
//! the work. A node that finds the job without a claim only records its end.
//!
//! Invariant: the job succeeds in the transaction that has the rows.

use std::sync::Arc;
use std::time::Instant;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::store::rows;
use pontoon_kv::{Timestamp, Txn, TxnOptions};
use pontoon_types::Oid;
use pontoon_types::context::job::{JobProgress, JobRecord, JobState};
use tokio::runtime::Handle;
use tokio::time::timeout;

use super::control::{NewJob, was_cancelled};
use super::job::{Job, JobKind};
use super::scheduler::{NOTICE_INTERVAL, POLL_INTERVAL};
use super::store::{self, JobRows, StoredJob};
use crate::context::now_micros;
use crate::node::Engine;

const KIND: &str = "import";

/// Ends the imports whose transactions have ended without a commit.
pub struct AbandonedImport;

fn abandoned() -> SqlError {
    let message = "the import has lost its connection or its node, or has rolled back";
    SqlError::new(SqlState::CONNECTION_FAILURE, message)
}

impl JobKind for AbandonedImport {
    fn name(&self) -> &'static str {
        KIND
    }

    fn run<'a>(&'a self, _: &'a Job) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async { Err(abandoned()) })
    }
}

/// The claim of an import, which its transaction keeps until it ends.
pub struct ImportJob {
    engine: Arc<Engine>,
    job: NewJob,
    /// The rows that the client has announced.
    total: u64,
    /// When it last read its state, and when it last told the other nodes of itself.
    polled_and_announced: Mutex<(Instant, Instant)>,
}

impl ImportJob {
    /// Commits a new job. `None` if the cluster has no jobs yet.
    pub async fn begin(
        engine: &Arc<Engine>,
        description: String,
        owner: Oid,
        total: u64,
    ) -> Result<Option<Arc<Self>>, SqlError> {
        if !engine.runs_jobs() {
            return Ok(None);
        }
        let txn = engine.db.begin(TxnOptions::default()).await?;
        let import = Self {
            engine: Arc::clone(engine),
            job: engine
                .create_job(&txn, (KIND, description), owner, &())
                .await?,
            total,
            polled_and_announced: Mutex::new((Instant::now(), Instant::now())),
        };
        engine.jobs.running_here.lock().insert(import.record().id);
        txn.commit().await?;
        engine.announce_jobs().await;
        Ok(Some(Arc::new(import)))
    }

    fn record(&self) -> &JobRecord {
        &self.job.stored.record
    }

    /// Waits while the job is paused. Returns a timestamp at which it is running.
    async fn await_running(&self) -> Result<Timestamp, SqlError> {
        let (own, mut changes) = (self.record(), self.engine.jobs.subscribe());
        loop {
            let txn = self.engine.begin_reading().await?;
            let now = match JobRows::Unfinished.get::<StoredJob>(&txn, own.id).await? {
                Some(stored) => Some(stored.record),
                None => JobRows::Finished.get(&txn, own.id).await?,
            };
            match now.map(|now| (now.epoch == own.epoch, now.state, now.error)) {
                Some((true, JobState::Running, _)) => return Ok(txn.read_timestamp()),
                Some((true, JobState::Paused, _)) => {}
                Some((_, JobState::Reverting | JobState::Cancelled, None)) => {
                    return Err(was_cancelled(own.id));
                }
                _ => return Err(abandoned()),
            }
            drop(txn);
            drop(timeout(POLL_INTERVAL, changes.changed()).await);
        }
    }

    /// Stores the progress and follows PAUSE and CANCEL, at most once a second.
    pub async fn poll(&self, rows_done: u64) -> Result<(), SqlError> {
        let (polled_at, mut announced_at) = *self.polled_and_announced.lock();
        if polled_at.elapsed() < POLL_INTERVAL {
            return Ok(());
        }
        let progress = JobProgress {
            status: "loading rows".to_owned(),
            done: rows_done,
            total: self.total,
        };
        let txn = self.engine.db.begin(TxnOptions::default()).await?;
        let key = JobRows::Progress.key(self.record().id);
        txn.put(key, rows::encode(&progress)?)?;
        // The import goes on without its progress.
        drop(txn.commit().await);
        self.await_running().await?;
        if announced_at.elapsed() >= NOTICE_INTERVAL {
            announced_at = Instant::now();
            self.engine.announce_jobs().await;
        }
        *self.polled_and_announced.lock() = (Instant::now(), announced_at);
        Ok(())
    }

    /// Ends the job when `txn` commits. That conflicts with a later PAUSE, CANCEL or takeover.
    pub async fn succeed_in(&self, txn: &Txn, rows_done: u64) -> Result<(), SqlError> {
        let (id, running_at) = (self.record().id, self.await_running().await?);
        let record = JobRecord {
            state: JobState::Succeeded,
            finished_at: Some(now_micros()),
            outcome: Some(format!("{rows_done} rows")),
            ..self.record().clone()
        };
        txn.write_as_of(JobRows::Unfinished.key(id), None, running_at)?;
        let row = Some(rows::encode(&record)?);
        Ok(txn.write_as_of(JobRows::Finished.key(id), row, running_at)?)
    }
}

impl Drop for ImportJob {
    fn drop(&mut self) {
        let (engine, id) = (Arc::clone(&self.engine), self.record().id);
        engine.jobs.running_here.lock().remove(&id);
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(async move {
                drop(Box::pin(store::tidy(&engine.db, id)).await);
                engine.announce_jobs().await;
            });
        }
    }
}
