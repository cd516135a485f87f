//! [`JobKind`]: the code of one kind of job. [`Job`]: a claimed job, as that code sees it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt::{Interrupts, cancelled};
use pontoon_catalog::store::rows;
use pontoon_kv::{Key, NodeId, Txn, TxnOptions};
use pontoon_types::Oid;
use pontoon_types::context::job::{JobProgress, JobRecord, JobState};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::store::{self, JobRows, StoredJob};
use crate::context::now_micros;
use crate::node::Engine;
use crate::run::Runner;

/// The code of one kind of job. Its futures run on the threads for long statements, which have a low priority.
///
/// Cancellation: the futures of [`Self::run`] and [`Self::revert`] may be dropped at any point, and are then called
/// again, on any node. So each begins from the job's notes.
pub trait JobKind: Send + Sync {
    /// The name in stored jobs.
    fn name(&self) -> &'static str;

    /// Does the work, and calls [`Job::succeed_in`] in its last transaction. After a [transient](is_transient) error
    /// it is called again; after any other the job reverts.
    fn run<'a>(&'a self, job: &'a Job) -> BoxFuture<'a, Result<(), SqlError>>;

    /// Removes what an unfinished job has made.
    fn revert<'a>(&'a self, _job: &'a Job) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async { Ok(()) })
    }

    /// Whether CANCEL JOB applies.
    fn is_cancellable(&self) -> bool {
        true
    }

    /// Whether its notes describe rows of other ranges, which a salvaged store may lack.
    fn trusts_its_notes(&self) -> bool {
        false
    }

    /// How often it is called again after it has run out of memory, which other work may hold.
    fn shortages_max(&self) -> u32 {
        0
    }

    /// Whether this node has what a job with this work needs, such as a folder.
    fn can_run_here<'a>(&'a self, _work: &'a str) -> BoxFuture<'a, bool> {
        Box::pin(async { true })
    }

    /// Runs a part of a job for the node that has the claim.
    fn answer(
        &self,
        _: Arc<Engine>,
        _task: Vec<u8>,
    ) -> BoxFuture<'static, Result<Vec<u8>, SqlError>> {
        Box::pin(async { Err(SqlError::internal("this kind of job has no tasks")) })
    }
}

/// Whether work may succeed if it is repeated.
pub fn is_transient(error: &SqlError) -> bool {
    !error.is_raised()
        && matches!(
            error.state,
            SqlState::SERIALIZATION_FAILURE
                | SqlState::DEADLOCK_DETECTED
                | SqlState::TRANSACTION_RESOLUTION_UNKNOWN
                | SqlState::CANNOT_CONNECT_NOW
        )
}

/// A job that this node has claimed.
pub struct Job {
    pub engine: Arc<Engine>,
    /// Raised when the job loses its claim or changes its state.
    pub interrupts: Interrupts,
    pub(super) stored: StoredJob,
    pub(super) progress: Mutex<JobProgress>,
    /// When the rate limit allows more work.
    pub(super) next_turn: Mutex<Instant>,
}

impl Job {
    pub fn record(&self) -> &JobRecord {
        &self.stored.record
    }

    /// What the job was created with.
    pub fn work<T: DeserializeOwned>(&self) -> Result<T, SqlError> {
        serde_json::from_str(&self.stored.work).map_err(|_| rows::damaged("the work of a job"))
    }

    /// Begins a serializable transaction that commits only under this claim.
    pub async fn begin(&self) -> Result<Txn, SqlError> {
        let txn = self.engine.db.begin(TxnOptions::default()).await?;
        self.guard(&txn).await.map(|()| txn)
    }

    /// Makes a serializable transaction commit only under this claim.
    pub(crate) async fn guard(&self, txn: &Txn) -> Result<(), SqlError> {
        let own = self.record();
        let stored: Option<StoredJob> = JobRows::Unfinished.get(txn, own.id).await?;
        if stored.is_some_and(|now| (now.record.epoch, now.record.state) == (own.epoch, own.state))
        {
            return Ok(());
        }
        self.interrupts.cancel.cancel();
        Err(cancelled())
    }

    /// A superuser's context for statements of `txn` in a database.
    pub fn runner(&self, database: Oid, txn: Txn) -> Result<Runner, SqlError> {
        let now = now_micros();
        Ok(Runner {
            interrupts: self.interrupts.clone(),
            transaction_time: now,
            statement_time: now,
            functions: self.engine.jobs.function_runner(),
            ..self.engine.internal_runner(database, txn)?
        })
    }

    fn note_key(&self, name: &[u8]) -> Key {
        [&JobRows::Notes.key(self.record().id)[..], name]
            .concat()
            .into()
    }

    /// Writes a note. Notes last until the job ends.
    pub fn put_note(&self, txn: &Txn, name: &[u8], note: &impl Serialize) -> Result<(), SqlError> {
        Ok(txn.put(self.note_key(name), rows::encode(note)?)?)
    }

    /// Writes a note in a transaction of its own.
    pub async fn save_note(
        &self,
        name: &[u8],
        note: &(impl Serialize + Sync),
    ) -> Result<(), SqlError> {
        let txn = self.begin().await?;
        self.put_note(&txn, name, note)?;
        Ok(txn.commit().await.map(drop)?)
    }

    pub async fn delete_notes(&self, txn: &Txn, prefix: &[u8]) -> Result<(), SqlError> {
        let key_of = |key: &[u8], _: &[u8]| Ok(Key::copy_from_slice(key));
        let notes = store::scan(txn, &self.note_key(prefix), key_of).await?;
        Ok(notes.into_iter().try_for_each(|note| txn.delete(note))?)
    }

    /// The notes whose names begin with `prefix`, in the order of their names.
    pub async fn notes<T: DeserializeOwned>(&self, prefix: &[u8]) -> Result<Vec<T>, SqlError> {
        let txn = self.engine.begin_reading().await?;
        store::scan(&txn, &self.note_key(prefix), |_, row| rows::decode(row)).await
    }

    /// Ends the job when `txn` commits, which must be [guarded](Self::guard).
    pub async fn succeed_in(
        &self,
        txn: &Txn,
        outcome: String,
        notices: Vec<String>,
    ) -> Result<(), SqlError> {
        let record = JobRecord {
            state: JobState::Succeeded,
            finished_at: Some(now_micros()),
            outcome: Some(outcome),
            notices,
            ..self.record().clone()
        };
        store::finish(txn, &record).await
    }

    /// Ends the job in a transaction of its own.
    pub async fn succeed(&self, outcome: String) -> Result<(), SqlError> {
        let txn = self.begin().await?;
        self.succeed_in(&txn, outcome, Vec::new()).await?;
        Ok(txn.commit().await.map(drop)?)
    }

    /// The rows of a storage by its statistics, as a total for the progress; 0 if it has none.
    #[expect(clippy::cast_possible_truncation, reason = "an estimate")]
    pub fn estimated_rows(&self, storage: u32) -> u64 {
        let sampled = self.engine.node_resources.statistics.of(storage);
        sampled.map_or(0, |own| own.rows as u64)
    }

    /// Changes what the view shows, within a second.
    pub fn report(&self, change: impl FnOnce(&mut JobProgress)) {
        change(&mut self.progress.lock());
    }

    /// Waits as long as work on `bytes` takes at `rate` bytes a second. Parallel callers share the rate.
    pub async fn pace(&self, bytes: u64, rate: Option<u64>) {
        let Some(rate) = rate else { return };
        let until = {
            let mut next_turn = self.next_turn.lock();
            *next_turn = Instant::now().max(*next_turn)
                + Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64);
            *next_turn
        };
        tokio::time::sleep_until(until.into()).await;
    }

    /// Has `node` run a task of a kind; `None` if it does not answer.
    pub async fn ask(&self, node: NodeId, task: Vec<u8>) -> Option<Result<Vec<u8>, SqlError>> {
        let kind = self.record().kind.clone();
        let request = pontoon_exec::peers::JobRequest::Task { kind, task };
        if node == self.engine.node() {
            return Some(self.engine.jobs.answer(request).await);
        }
        request
            .ask(&self.engine.node_resources.sql_peers()?, node)
            .await
    }
}
