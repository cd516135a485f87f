//! CREATE INDEX CONCURRENTLY as a job of many transactions, during which others write the table.
//!
//! 1. The statement commits the index as *building*, with a job row. From that commit on, every write of the
//!    table maintains the index, and no query reads it.
//! 2. The job locks the rows batch by batch, and writes their entries. The job row records how far it is.
//! 3. It marks the index as valid. After an error it drops the index instead.
//!
//! The node that runs a job holds a lock on the job row, its *claim*. If that node dies, another one continues.
//! Every step can be repeated, so two nodes that run the same job only waste work.

use std::sync::{Arc, Weak};
use std::time::Duration;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::definitions::index::BoundIndex;
use pontoon_catalog::desc::{CatalogSnapshot, IndexDesc, Relation, TableDesc};
use pontoon_catalog::locks::LockSet;
use pontoon_catalog::store::rows;
use pontoon_catalog::table::key;
use pontoon_exec::write::{backfill_rows, rows_per_batch};
use pontoon_kv::{
    IsolationLevel, Key, LockMode, LockStrength, LockWait, ScanOptions, Span, Txn, TxnOptions,
};
use pontoon_types::Oid;
use pontoon_types::context::backend::Progress;
use serde::{Deserialize, Serialize};

use crate::ddl::change::CatalogChange;
use crate::ddl::execute::Ddl;
use crate::engine::Engine;
use crate::engine::context::FunctionRunner;
use crate::engine::dependencies::Dependencies;
use crate::engine::run::Runner;
use crate::engine::table_lock::Queueing;

/// Maximum rows in one transaction. Their writers wait until it commits.
const BATCH_ROWS: usize = if cfg!(test) { 16 } else { 4_096 };
/// Bytes of rows at which a batch is full.
const BATCH_BYTES: usize = 8 << 20;
/// Batches between two updates of the job row.
const SAVED_EVERY: u64 = 8;
/// Maximum attempts of one transaction.
const ATTEMPTS_MAX: u32 = 64;
/// How long a failed job waits for other schema changes, in order to drop its index.
const DROP_WAIT_MS: u64 = 5_000;
/// Interval at which a node looks for jobs without a claim, while there may be any.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The job row.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct IndexJob {
    database: Oid,
    index: Oid,
    /// The rows with lower keys have their entries.
    next_key: Vec<u8>,
    /// The number of those rows, for progress reports.
    rows_done: u64,
}

/// A claimed job.
pub(crate) struct IndexBuild {
    job: IndexJob,
    _claim: Txn,
}

/// What a transaction of the job does.
enum Step<'a> {
    /// Writes the entries of those of these rows that it can lock.
    Backfill(&'a [Key]),
    /// Updates the job row.
    Save,
    /// Marks the index as valid.
    Publish,
    /// Drops the index.
    Abandon,
}

impl Ddl {
    /// Adds `index` to `table` as building. The caller runs the job after the commit.
    pub(crate) async fn begin_build(
        &mut self,
        mut table: TableDesc,
        mut index: IndexDesc,
    ) -> Result<(), SqlError> {
        // An index whose stored text does not bind would fail every write.
        let cx = self
            .runner
            .context(&self.change.snapshot_so_far(), Arc::from([]));
        BoundIndex::of(&cx.for_stored_expressions(), &table, &index)?;
        let job = IndexJob {
            database: self.catalog().database,
            index: index.oid,
            next_key: Vec::new(),
            rows_done: 0,
        };
        self.runner.txn.put(job.key(), rows::encode(&job)?)?;
        self.index_build = Some(IndexBuild::claim(self.engine(), job).await?);
        index.is_building = true;
        table.indexes.push(Arc::new(index));
        self.change.put_table(table).map(drop)
    }
}

impl IndexJob {
    fn key(&self) -> Key {
        rows::index_job_key(self.database, self.index)
    }

    /// The table and the index, while that is building.
    fn target(&self, catalog: &CatalogSnapshot) -> Option<(Arc<TableDesc>, Arc<IndexDesc>)> {
        match catalog.relation(self.index)? {
            Relation::Index(table, index) if index.is_building => Some((table, index)),
            _ => None,
        }
    }
}

impl IndexBuild {
    async fn claim(engine: &Engine, job: IndexJob) -> Result<Self, SqlError> {
        let options = TxnOptions {
            locks_only: true,
            ..TxnOptions::default()
        };
        let claim = engine.db.begin(options).await?;
        claim
            .lock(&[job.key()], LockStrength::Update, LockWait::NoWait)
            .await?;
        Ok(Self { job, _claim: claim })
    }

    /// Runs the job for the statement that began it. `runner` supplies the session; its transaction has ended.
    pub(crate) async fn run(mut self, runner: &Runner) -> Result<(), SqlError> {
        let built = runner.interrupts.run(Box::pin(self.build(runner))).await;
        runner.shared.activity.lock().progress = None;
        if built.is_err() {
            // If this fails too, the job stays, and a node finishes it.
            let _ = Box::pin(self.commit_step(runner, &Step::Abandon)).await;
            return built;
        }
        let txn = runner.shared.engine.begin_reading().await?;
        if (runner
            .shared
            .catalog
            .load(&txn)
            .await?
            .relation(self.job.index))
        .is_none()
        {
            let message = "the index was dropped while it was being built";
            return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
        }
        Ok(())
    }

    /// Continues a job whose session is gone. An error that the rows cause drops the index; after any other the
    /// job stays.
    async fn resume(
        mut self,
        engine: Arc<Engine>,
        functions: NewFunctionRunner,
    ) -> Result<(), SqlError> {
        let mut runner =
            engine.internal_runner(self.job.database, engine.begin_reading().await?)?;
        runner.functions = Some(functions());
        runner.txn.rollback();
        let built = self.build(&runner).await;
        if built.as_ref().is_err_and(is_caused_by_rows) {
            self.commit_step(&runner, &Step::Abandon).await?;
        }
        built
    }

    async fn build(&mut self, runner: &Runner) -> Result<(), SqlError> {
        let mut batches = 0_u64;
        while let Some((table, mut keys)) = self.next_batch(runner).await? {
            let next_key = keys.last().map(|last| [&last[..], &[0]].concat());
            self.job.rows_done += keys.len() as u64;
            while !keys.is_empty() {
                let done = self.commit_step(runner, &Step::Backfill(&keys)).await?;
                keys.retain(|key| done.binary_search(key).is_err());
            }
            self.job.next_key = next_key.unwrap_or_default();
            runner.shared.activity.lock().progress = Some(Progress::Index {
                table,
                index: self.job.index,
                rows: self.job.rows_done,
                is_concurrent: true,
            });
            batches += 1;
            if batches.is_multiple_of(SAVED_EVERY) {
                self.commit_step(runner, &Step::Save).await?;
            }
        }
        self.commit_step(runner, &Step::Publish).await.map(drop)
    }

    /// The table and the keys of its next rows; `None` at the end, or if the index is no longer building.
    async fn next_batch(&self, runner: &Runner) -> Result<Option<(Oid, Vec<Key>)>, SqlError> {
        let txn = runner.shared.engine.begin_reading().await?;
        let Some((table, _)) = self.job.target(&*runner.shared.catalog.load(&txn).await?) else {
            return Ok(None);
        };
        let mut span: Span = key::index_span(table.storage, key::PRIMARY);
        // If the table has moved to other storage, the scan starts again.
        if span.contains(&self.job.next_key) {
            span.start = self.job.next_key.clone().into();
        }
        let options = ScanOptions {
            limit: Some(BATCH_ROWS.min(rows_per_batch(&table)) as u64),
            ..ScanOptions::default()
        };
        let (mut scan, mut keys, mut bytes) = (txn.scan(span, options), Vec::new(), 0);
        while bytes < BATCH_BYTES
            && let Some(batch) = scan.next_batch().await?
        {
            keys.extend(batch.iter().map(|(key, _)| Key::copy_from_slice(key)));
            bytes += batch.bytes();
        }
        Ok((!keys.is_empty()).then_some((table.oid, keys)))
    }

    /// Runs a step in a transaction of its own, with retries. Returns the rows that it has dealt with, in key
    /// order.
    async fn commit_step(&self, runner: &Runner, step: &Step<'_>) -> Result<Vec<Key>, SqlError> {
        let mut attempt = 0;
        loop {
            let options = TxnOptions {
                isolation: IsolationLevel::ReadCommitted,
                session: runner.shared.pid,
                ..TxnOptions::default()
            };
            let runner = Runner {
                txn: runner.shared.engine.db.begin(options).await?,
                ..runner.clone()
            };
            let committed = async {
                let done = match step {
                    Step::Backfill(keys) => self.backfill(&runner, keys).await?,
                    Step::Save => self.save(&runner.txn).await.map(|()| Vec::new())?,
                    Step::Publish => return self.end(&runner, true).await.map(|()| Vec::new()),
                    Step::Abandon => return self.end(&runner, false).await.map(|()| Vec::new()),
                };
                runner.txn.commit().await?;
                Ok(done)
            };
            let committed: Result<_, SqlError> = Box::pin(committed).await;
            runner.shared.release_locks();
            attempt += 1;
            match committed {
                Err(error) if is_transient(&error) && attempt < ATTEMPTS_MAX => {}
                other => return other,
            }
        }
    }

    /// Skips the rows that writers have locked. It waits for one only if it holds no other, so it is never part
    /// of a deadlock.
    async fn backfill(&self, runner: &Runner, keys: &[Key]) -> Result<Vec<Key>, SqlError> {
        let txn = &runner.txn;
        let mut locked = (txn.lock(keys, LockStrength::Share, LockWait::SkipLocked)).await?;
        if locked.is_empty() {
            let first = keys.get(..1).unwrap_or_default();
            locked = (txn.lock(first, LockStrength::Share, runner.lock_wait())).await?;
        }
        let catalog = runner.shared.catalog.load(txn).await?;
        let is_stored = |(table, _): &(Arc<TableDesc>, _)| {
            let span = key::table_span(table.storage);
            locked.first().is_some_and(|first| span.contains(first))
        };
        let Some((table, index)) = self.job.target(&catalog).filter(is_stored) else {
            return Ok(keys.to_vec());
        };
        Dependencies::of_load(&catalog, &table).require_unchanged(txn, txn.read_timestamp());
        let cx = runner
            .as_role(table.owner, &catalog)
            .context(&catalog, Arc::from([]));
        backfill_rows(&table, &index, &locked, &cx).await?;
        Ok(locked)
    }

    async fn save(&self, txn: &Txn) -> Result<(), SqlError> {
        if txn.get(&self.job.key()).await?.is_some() {
            txn.put(self.job.key(), rows::encode(&self.job)?)?;
        }
        Ok(())
    }

    /// Removes the job row, marks the index as valid or drops it, and commits.
    async fn end(&self, runner: &Runner, is_built: bool) -> Result<(), SqlError> {
        let (mode, queueing) = match is_built {
            true => (LockMode::ShareRowExclusive, Queueing::Yielding),
            false => (
                LockMode::ShareUpdateExclusive,
                Queueing::Blocking(LockWait::Wait(Some(DROP_WAIT_MS))),
            ),
        };
        let (_, catalog) = runner.shared.refresh_catalog().await?;
        let table = self.job.target(&catalog).map(|(table, _)| table.oid);
        runner
            .lock_objects(
                &LockSet::of_objects(catalog.database, table, mode),
                &catalog,
                queueing,
            )
            .await?;
        let (_, catalog) = runner.shared.refresh_catalog().await?;
        let mut change = CatalogChange::begin(&runner.txn, &catalog);
        runner.txn.delete(self.job.key())?;
        let Some((table, index)) = self.job.target(&catalog) else {
            return change.commit(runner, queueing).await;
        };
        let mut new = TableDesc::clone(&table);
        if is_built {
            new.replace_index(IndexDesc {
                is_building: false,
                ..IndexDesc::clone(&index)
            });
        } else {
            new.indexes.retain(|other| other.oid != index.oid);
            change.drop_index_storage(table.storage, index.id)?;
        }
        change.put_table(new)?;
        change.commit(runner, queueing).await
    }
}

/// Whether a step may succeed if it is repeated.
fn is_transient(error: &SqlError) -> bool {
    matches!(
        error.state,
        SqlState::SERIALIZATION_FAILURE
            | SqlState::DEADLOCK_DETECTED
            | SqlState::TRANSACTION_RESOLUTION_UNKNOWN
    )
}

/// Whether the error is a duplicate, a failed expression or a key that is too long.
fn is_caused_by_rows(error: &SqlError) -> bool {
    [b"22", b"23", b"54"]
        .iter()
        .any(|class| error.state.0.starts_with(*class))
}

type NewFunctionRunner = fn() -> Arc<dyn FunctionRunner>;

impl Engine {
    /// Starts the task that continues abandoned builds. `functions` runs the user-defined functions of one build.
    pub(crate) fn spawn_index_builder(self: &Arc<Self>, functions: NewFunctionRunner) {
        tokio::spawn(resume_builds(Arc::downgrade(self), functions));
    }

    /// Continues the jobs that have no claim. Returns whether any job exists.
    async fn resume_unclaimed(
        self: &Arc<Self>,
        functions: NewFunctionRunner,
    ) -> Result<bool, SqlError> {
        let txn = self.begin_reading().await?;
        let (mut scan, mut is_any) = (
            txn.scan(rows::index_job_span(), ScanOptions::default()),
            false,
        );
        while let Some(batch) = scan.next_batch().await? {
            for (_, stored) in batch.iter() {
                is_any = true;
                let Ok(build) = IndexBuild::claim(self, rows::decode(stored)?).await else {
                    continue;
                };
                let (engine, index) = (Arc::clone(self), build.job.index.0);
                tracing::info!(index, "continuing an interrupted index build");
                self.long_threads().spawn(async move {
                    match build.resume(Arc::clone(&engine), functions).await {
                        Ok(()) => {}
                        Err(error) => tracing::warn!(index, "could not build an index: {error}"),
                    }
                    engine.wake_dropped_storage_removal();
                });
            }
        }
        Ok(is_any)
    }
}

/// Reads the job rows at startup, while jobs exist, and after a schema change has told this node that a table's
/// writers must take its lock. Every build begins by telling all nodes that, so an idle cluster is not polled.
async fn resume_builds(engine: Weak<Engine>, functions: NewFunctionRunner) {
    let mut may_have_jobs = true;
    while let Some(engine) = engine.upgrade() {
        if engine.node_resources.contended_tables.expire() || may_have_jobs {
            may_have_jobs = engine.resume_unclaimed(functions).await.unwrap_or(true);
        }
        drop(engine);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
