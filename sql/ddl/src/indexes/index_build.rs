//! CREATE INDEX CONCURRENTLY as a job of many transactions, during which others write the table.
//!
//! 1. The statement commits the index as *building*, with the job. From that commit on, every write of the
//!    table maintains the index, and no query reads it.
//! 2. The job locks the rows batch by batch, and writes their entries. A note records how far it is.
//! 3. It marks the index as valid. After an error or a cancel it drops the index instead.
//!
//! A batch can be repeated, so it needs no claim: two nodes that run the same job only waste work.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::definitions::index::BoundIndex;
use pontoon_catalog::desc::{CatalogSnapshot, IndexDesc, Relation, TableDesc};
use pontoon_catalog::locks::LockSet;
use pontoon_catalog::store::rows;
use pontoon_catalog::table::key;
use pontoon_engine::Engine;
use pontoon_engine::dependencies::Dependencies;
use pontoon_engine::jobs::{Job, JobClient, JobKind, NewJob, is_transient};
use pontoon_engine::run::Runner;
use pontoon_engine::scale::Scaled;
use pontoon_engine::session_locks::table_lock::Queueing;
use pontoon_exec::write::{backfill_rows, rows_per_batch};
use pontoon_kv::{
    IsolationLevel, Key, LockMode, LockStrength, LockWait, ScanOptions, Span, Txn, TxnOptions,
};
use pontoon_types::Oid;
use serde::{Deserialize, Serialize};

use crate::change::CatalogChange;
use crate::execute::Ddl;

const KIND: &str = "index build";
const POSITION_NOTE: &[u8] = b"position";
/// Maximum rows in one transaction. Their writers wait until it commits.
const BATCH_ROWS: Scaled<usize> = Scaled::new(4_096, 16);
/// Bytes of rows at which a batch is full.
const BATCH_BYTES: usize = 8 << 20;
/// Batches between two updates of the note.
const SAVED_EVERY: u64 = 8;
/// Attempts of one batch, after which the job starts again from its note.
const ATTEMPTS_MAX: u32 = 64;
/// Interval at which a node looks for the builds of earlier releases, while there may be any.
const ADOPTION_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Serialize, Deserialize)]
struct IndexWork {
    client: JobClient,
    index: Oid,
}

#[derive(Default, Serialize, Deserialize)]
struct BuildPosition {
    /// The rows with lower keys have their entries.
    next_key: Vec<u8>,
    /// The number of those rows.
    rows_done: u64,
}

/// The job that a statement has written, and runs after its commit.
pub struct NewIndexBuild {
    pub job: NewJob,
    pub table: Oid,
    pub index: Oid,
}

async fn create_job(
    engine: &Engine,
    txn: &Txn,
    catalog: &CatalogSnapshot,
    work: IndexWork,
) -> Result<NewJob, SqlError> {
    let name = match catalog.relation(work.index) {
        Some(Relation::Index(table, index)) => format!("{}.{}", table.schema_name, index.name),
        _ => work.index.0.to_string(),
    };
    let description = format!("build of index {}.{name}", catalog.database_name());
    engine
        .create_job_in_any_version(txn, (KIND, description), work.client.owner(), &work)
        .await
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
        let work = IndexWork {
            client: JobClient::of(&self.runner.shared),
            index: index.oid,
        };
        index.is_building = true;
        table.indexes.push(Arc::new(index));
        self.index_build = Some(NewIndexBuild {
            table: self.change.put_table(table)?.oid,
            index: work.index,
            job: create_job(self.engine(), &self.runner.txn, self.catalog(), work).await?,
        });
        Ok(())
    }
}

pub struct IndexBuilder;

impl JobKind for IndexBuilder {
    fn name(&self) -> &'static str {
        KIND
    }

    fn run<'a>(&'a self, job: &'a Job) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            let (mut build, runner) = IndexBuild::of(job).await?;
            Box::pin(build.fill(&runner)).await?;
            Box::pin(build.end(&runner, true)).await
        })
    }

    fn revert<'a>(&'a self, job: &'a Job) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            let (build, mut runner) = IndexBuild::of(job).await?;
            Arc::make_mut(&mut runner.values).lock_timeout_ms = 0;
            Box::pin(build.end(&runner, false)).await?;
            job.engine.wake_dropped_storage_removal();
            Ok(())
        })
    }

    fn trusts_its_notes(&self) -> bool {
        true
    }
}

struct IndexBuild<'a> {
    job: &'a Job,
    index: Oid,
    position: BuildPosition,
}

impl<'a> IndexBuild<'a> {
    async fn of(job: &'a Job) -> Result<(Self, Runner), SqlError> {
        let IndexWork { client, index } = job.work()?;
        let position = job.notes(POSITION_NOTE).await?.pop().unwrap_or_default();
        Ok((
            Self {
                job,
                index,
                position,
            },
            job.runner_of(&client).await?,
        ))
    }

    /// The table and the index, while that is building.
    fn target(&self, catalog: &CatalogSnapshot) -> Option<(Arc<TableDesc>, Arc<IndexDesc>)> {
        match catalog.relation(self.index)? {
            Relation::Index(table, index) if index.is_building => Some((table, index)),
            _ => None,
        }
    }

    async fn fill(&mut self, runner: &Runner) -> Result<(), SqlError> {
        let mut batches = 0_u64;
        while let Some((storage, mut keys)) = self.next_batch(runner).await? {
            let next_key = keys.last().map(|last| [&last[..], &[0]].concat());
            self.position.rows_done += keys.len() as u64;
            while !keys.is_empty() {
                let done = self.commit_batch(runner, &keys).await?;
                keys.retain(|key| done.binary_search(key).is_err());
            }
            self.position.next_key = next_key.unwrap_or_default();
            self.job.report(|progress| {
                "writing entries".clone_into(&mut progress.status);
                progress.done = self.position.rows_done;
                progress.total = self.job.estimated_rows(storage);
            });
            batches += 1;
            if batches.is_multiple_of(SAVED_EVERY) {
                self.job.save_note(POSITION_NOTE, &self.position).await?;
            }
        }
        Ok(())
    }

    /// The table's storage and the keys of its next rows; `None` at the end, or if the index is no longer building.
    async fn next_batch(&self, runner: &Runner) -> Result<Option<(u32, Vec<Key>)>, SqlError> {
        let txn = runner.shared.engine.begin_reading().await?;
        let Some((table, _)) = self.target(&*runner.shared.catalog.load(&txn).await?) else {
            return Ok(None);
        };
        let mut span: Span = key::index_span(table.storage, key::PRIMARY);
        // If the table has moved to other storage, the scan starts again.
        if span.contains(&self.position.next_key) {
            span.start = self.position.next_key.clone().into();
        }
        let options = ScanOptions {
            limit: Some(BATCH_ROWS.get().min(rows_per_batch(&table)) as u64),
            ..ScanOptions::default()
        };
        let (mut scan, mut keys, mut bytes) = (txn.scan(span, options), Vec::new(), 0);
        while bytes < BATCH_BYTES
            && let Some(batch) = scan.next_batch().await?
        {
            keys.extend(batch.iter().map(|(key, _)| Key::copy_from_slice(key)));
            bytes += batch.bytes();
        }
        Ok((!keys.is_empty()).then_some((table.storage, keys)))
    }

    /// Writes the entries of those of these rows that it can lock, with retries. Returns their keys, in order.
    async fn commit_batch(&self, runner: &Runner, keys: &[Key]) -> Result<Vec<Key>, SqlError> {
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
                let done = self.backfill(&runner, keys).await?;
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
        let Some((table, index)) = self.target(&catalog).filter(is_stored) else {
            return Ok(keys.to_vec());
        };
        Dependencies::of_load(&catalog, &table).require_unchanged(txn, txn.read_timestamp());
        let cx = runner
            .as_role(table.owner, &catalog)
            .context(&catalog, Arc::from([]));
        backfill_rows(&table, &index, &locked, &cx).await?;
        Ok(locked)
    }

    /// Marks the index as valid, and ends the job; or else drops the index.
    async fn end(&self, runner: &Runner, is_built: bool) -> Result<(), SqlError> {
        let runner = Runner {
            txn: self.job.begin().await?,
            ..runner.clone()
        };
        let ended = Box::pin(self.change_descriptor(&runner, is_built)).await;
        runner.shared.release_locks();
        ended
    }

    async fn change_descriptor(&self, runner: &Runner, is_built: bool) -> Result<(), SqlError> {
        let mode = match is_built {
            true => LockMode::ShareRowExclusive,
            false => LockMode::ShareUpdateExclusive,
        };
        let (_, catalog) = runner.shared.refresh_catalog().await?;
        let table = self.target(&catalog).map(|(table, _)| table.oid);
        let locks = LockSet::of_objects(catalog.database, table, mode);
        runner
            .lock_objects(&locks, &catalog, Queueing::Yielding)
            .await?;
        let (_, catalog) = runner.shared.refresh_catalog().await?;
        let mut change = CatalogChange::begin(&runner.txn, &catalog);
        if let Some((table, index)) = self.target(&catalog) {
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
        }
        if is_built {
            if catalog.relation(self.index).is_none() {
                let message = "the index was dropped while it was being built";
                return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
            }
            let outcome = format!("{} rows", self.position.rows_done);
            self.job
                .succeed_in(&runner.txn, outcome, Vec::new())
                .await?;
        }
        change.commit(runner, Queueing::Yielding).await
    }
}

/// The row of a build in data formats 1 and 2. The node that runs it holds a lock on it.
#[derive(Deserialize)]
struct EarlierBuild {
    database: Oid,
    index: Oid,
}

/// Replaces the rows of earlier builds that no node runs with jobs. Returns whether there were any rows.
async fn adopt_unclaimed(engine: &Engine) -> Result<bool, SqlError> {
    let reader = engine.begin_reading().await?;
    let (mut scan, mut is_any) = (
        reader.scan(rows::index_job_span(), ScanOptions::default()),
        false,
    );
    while let Some(batch) = scan.next_batch().await? {
        for (_, stored) in batch.iter() {
            is_any = true;
            let EarlierBuild { database, index } = rows::decode(stored)?;
            let txn = engine.db.begin(TxnOptions::default()).await?;
            let key = rows::index_job_key(database, index);
            let claim = txn
                .lock(
                    std::slice::from_ref(&key),
                    LockStrength::Update,
                    LockWait::NoWait,
                )
                .await;
            if claim.is_ok() && txn.get(&key).await?.is_some() {
                txn.delete(key)?;
                let catalog = engine.catalogs.of(database).load(&reader).await?;
                let client = JobClient::internal(database);
                let job = create_job(engine, &txn, &catalog, IndexWork { client, index }).await?;
                txn.commit().await?;
                engine.start_job(job).await;
            }
        }
    }
    Ok(is_any)
}

/// Continues the builds that earlier releases have left. Ends when no node can begin another.
pub async fn adopt_earlier_builds(engine: Weak<Engine>) {
    while let Some(engine) = engine.upgrade() {
        let is_upgraded = engine.runs_jobs();
        if matches!(Box::pin(adopt_unclaimed(&engine)).await, Ok(false)) && is_upgraded {
            return;
        }
        drop(engine);
        tokio::time::sleep(ADOPTION_INTERVAL).await;
    }
}
