//! The job of a type change: stages the rows and indexes, catches up with the writers, and runs the statement.
//!
//! Each transaction writes the job's [`RewritePosition`] with its rows, so a job that continues repeats nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt::Interrupts;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_catalog::locks::LockSet;
use pontoon_catalog::settings::values::SettingValues;
use pontoon_catalog::store::rows;
use pontoon_catalog::store::uncommitted::schema_conflict;
use pontoon_catalog::table::key;
use pontoon_engine::context::SharedSession;
use pontoon_engine::jobs::{Job, JobClient, JobKind};
use pontoon_engine::run::Runner;
use pontoon_engine::session_locks::table_lock::{QUEUED_MS, YIELD_FOR};
use pontoon_exec::is_rerun;
use pontoon_kv::{LockMode, Timestamp, Txn, TxnOptions};
use pontoon_parse::Statement;
use pontoon_parse::statement::SchemaChange;
use pontoon_types::Oid;
use serde::{Deserialize, Serialize};

use super::copy::TableCopy;
use super::plan::{RewriteMode, RewritePlan, type_change};
use crate::execute::Ddl;
use crate::publish::commit_catalog;

const KIND: &str = "rewrite";
const POSITION_NOTE: &[u8] = b"position";
/// The lock is taken after a round of at most this time.
const SHORT_ROUND: Duration = Duration::from_millis(150);
/// It is also taken after this many rounds that were no shorter than an earlier one: the writers outrun the job.
const FUTILE_ROUNDS_MAX: u32 = 5;
/// After this many copies that a schema change has outdated, the statement copies the rows under its lock.
const COPIES_MAX: u32 = 3;

#[derive(Serialize, Deserialize)]
struct RewriteWork {
    client: JobClient,
    statement: String,
}

/// What the staged storage holds.
#[derive(Clone, Default, Serialize, Deserialize)]
struct RewritePosition {
    /// That of the plan.
    fingerprint: u64,
    /// Counts the plans that the job has begun to stage.
    copies: u32,
    storages: BTreeMap<Oid, u32>,
    /// The timestamp of the staged rows.
    at: Timestamp,
    /// The tables whose rows are copied, and the first key that the next one lacks.
    tables_done: usize,
    next_key: Vec<u8>,
    rows_done: u64,
    indexes_done: usize,
}

impl RewritePosition {
    /// Marks the staged storage for removal.
    fn drop_storage(&self, txn: &Txn) -> Result<(), SqlError> {
        for storage in self.storages.values() {
            txn.put(
                rows::removal_marker_key(*storage),
                vec![rows::DROPPED_TABLE].into(),
            )?;
        }
        Ok(())
    }
}

/// Starts the job for a statement that is the whole transaction of `session`. `None` if the session has to run the
/// statement itself; it then also reports any error in it. `may_start` has the last word.
pub async fn start(
    session: &SharedSession,
    (statement, text): (&SchemaChange, &str),
    interrupts: &Interrupts,
    may_start: impl Future<Output = Result<bool, SqlError>>,
) -> Result<Option<u32>, SqlError> {
    let (engine, client) = (&session.engine, JobClient::of(session));
    if type_change(statement).is_none() || !engine.runs_jobs() {
        return Ok(None);
    }
    let reader = engine.begin_reading().await?;
    let runner = client.runner(engine, reader.clone(), interrupts).await?;
    let plan = Box::pin(RewritePlan::of(&runner, statement)).await;
    runner.shared.release_locks();
    let Ok(Some(plan)) = plan else {
        return Ok(None);
    };
    if !plan.is_large(&reader).await? || !may_start.await? {
        return Ok(None);
    }
    let (database, table) = (plan.base.database_name(), &plan.root);
    let description = format!(
        "rewrite of table {database}.{}.{}",
        table.schema_name, table.name
    );
    let (txn, owner) = (
        engine.db.begin(TxnOptions::default()).await?,
        client.owner(),
    );
    let work = RewriteWork {
        client,
        statement: text.to_owned(),
    };
    let job = engine
        .create_job(&txn, (KIND, description), owner, &work)
        .await?;
    txn.commit_under(&session.advisory.fence()?).await?;
    Ok(Some(engine.start_job(job).await))
}

pub struct Rewrite;

impl JobKind for Rewrite {
    fn name(&self) -> &'static str {
        KIND
    }

    fn run<'a>(&'a self, job: &'a Job) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            let work: RewriteWork = job.work()?;
            let parsed = pontoon_parse::split(&work.statement)?;
            let Some(Statement::Ddl(statement)) = parsed.first().map(|own| &own.statement) else {
                return Err(SqlError::internal("a rewrite without a statement"));
            };
            let mut rewrite = RunningRewrite {
                job,
                statement,
                runner: job.runner_of(&work.client).await?,
                position: job.notes(POSITION_NOTE).await?.pop().unwrap_or_default(),
            };
            let ended = Box::pin(rewrite.run()).await;
            rewrite.runner.shared.release_locks();
            job.engine.wake_dropped_storage_removal();
            ended
        })
    }

    fn revert<'a>(&'a self, job: &'a Job) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            let txn = job.begin().await?;
            let position: Option<RewritePosition> = job.notes(POSITION_NOTE).await?.pop();
            position.unwrap_or_default().drop_storage(&txn)?;
            txn.commit().await?;
            job.engine.wake_dropped_storage_removal();
            Ok(())
        })
    }

    fn trusts_its_notes(&self) -> bool {
        true
    }
}

struct RunningRewrite<'a> {
    job: &'a Job,
    statement: &'a SchemaChange,
    runner: Runner,
    /// As committed.
    position: RewritePosition,
}

impl RunningRewrite<'_> {
    async fn run(&mut self) -> Result<(), SqlError> {
        let (mut waiting_since, timeout_ms) = (None, self.runner.values.lock_timeout_ms);
        loop {
            let plan = self.plan().await?;
            if let Some(plan) = &plan {
                Box::pin(self.stage(plan)).await?;
                Box::pin(self.catch_up(plan)).await?;
            }
            self.begin_step("waiting for the table's lock", 0, 0);
            let since = *waiting_since.get_or_insert_with(Instant::now);
            let finished = Box::pin(self.finish(plan)).await;
            self.runner.shared.release_locks();
            let has_time = timeout_ms == 0
                || (timeout_ms > QUEUED_MS && since.elapsed() < Duration::from_millis(timeout_ms));
            match finished {
                Ok(true) => return Ok(()),
                Ok(false) => waiting_since = None,
                Err(error) if error.state == SqlState::LOCK_NOT_AVAILABLE && has_time => {
                    tokio::time::sleep(YIELD_FOR).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    fn begin_step(&self, status: &str, done: u64, total: u64) {
        self.job.report(|progress| {
            (progress.status, progress.done, progress.total) = (status.to_owned(), done, total);
        });
    }

    /// The plan on the newest catalog. Starts again with empty storage if the staged rows are of another.
    async fn plan(&mut self) -> Result<Option<Arc<RewritePlan>>, SqlError> {
        let plan = Box::pin(RewritePlan::of(&self.runner, self.statement)).await?;
        let is_staged = |plan: &RewritePlan| {
            plan.fingerprint == self.position.fingerprint && !self.position.storages.is_empty()
        };
        let plan = plan.filter(|plan| is_staged(plan) || self.position.copies < COPIES_MAX);
        if !plan.as_ref().is_some_and(is_staged) {
            let (txn, engine) = (self.job.begin().await?, &self.job.engine);
            let mut position = RewritePosition {
                copies: self.position.copies + 1,
                at: txn.read_timestamp(),
                ..RewritePosition::default()
            };
            if let Some(plan) = &plan {
                if self.is_outdated(plan, &txn).await? {
                    return Err(schema_conflict());
                }
                position.fingerprint = plan.fingerprint;
                for table in &plan.tables {
                    let storage = engine
                        .oids
                        .next(&engine.db, plan.base.roles.login.oid_floor);
                    position.storages.insert(table.old.oid, storage.await?.0);
                }
            }
            self.position.drop_storage(&txn)?;
            self.commit(&txn, position).await?;
        }
        Ok(plan.map(Arc::new))
    }

    async fn commit(&mut self, txn: &Txn, position: RewritePosition) -> Result<(), SqlError> {
        self.job.put_note(txn, POSITION_NOTE, &position)?;
        txn.commit().await?;
        self.runner.shared.release_locks();
        self.position = position;
        Ok(())
    }

    fn copies<'p>(&self, plan: &'p RewritePlan) -> Result<Vec<TableCopy<'p>>, SqlError> {
        let copies = plan.tables.iter().map(|table| {
            let storage = self.position.storages.get(&table.old.oid);
            let storage = storage.ok_or_else(|| SqlError::internal("a table is not staged"))?;
            Ok(TableCopy::new(plan, table, *storage))
        });
        copies.collect()
    }

    /// Reads the old rows as they are staged. It holds back garbage collection.
    async fn staged_reader(&self) -> Result<Txn, SqlError> {
        let options = TxnOptions {
            as_of: Some(self.position.at),
            read_only: true,
            ..TxnOptions::default()
        };
        Ok(self.job.engine.db.begin(options).await?)
    }

    /// Copies the rows of one timestamp, and builds their indexes.
    async fn stage(&mut self, plan: &RewritePlan) -> Result<(), SqlError> {
        let (copies, reader) = (self.copies(plan)?, self.staged_reader().await?);
        let total = plan
            .tables
            .iter()
            .map(|own| self.job.estimated_rows(own.old.storage))
            .sum();
        while let Some(copy) = copies.get(self.position.tables_done) {
            self.begin_step("copying rows", self.position.rows_done, total);
            let (txn, mut position) = (self.job.begin().await?, self.position.clone());
            let cx = copy.context(&self.runner, &txn);
            let (count, next_key) = copy.copy_rows(&reader, &position.next_key, &cx).await?;
            position.rows_done += count;
            position.tables_done += usize::from(next_key.is_none());
            position.next_key = next_key.unwrap_or_default();
            self.commit(&txn, position).await?;
        }
        let mut indexes = Vec::new();
        for copy in &copies {
            let secondary = copy
                .staged
                .indexes
                .iter()
                .filter(|own| !key::is_primary(own));
            indexes.extend(secondary.map(|index| (copy, index)));
        }
        while let Some((copy, index)) = indexes.get(self.position.indexes_done) {
            let (txn, mut position) = (self.job.begin().await?, self.position.clone());
            self.begin_step(
                "building indexes",
                position.indexes_done as u64,
                indexes.len() as u64,
            );
            let cx = copy.context(&self.runner, &txn);
            pontoon_exec::backfill_index(&copy.staged, index, &cx).await?;
            position.indexes_done += 1;
            self.commit(&txn, position).await?;
        }
        Ok(())
    }

    /// Writes the changes up to the read timestamp of `txn`.
    async fn apply_changes(&self, copies: &[TableCopy<'_>], txn: &Txn) -> Result<(), SqlError> {
        let (before, after) = (self.staged_reader().await?, txn.unvalidated_reader());
        for copy in copies {
            let cx = copy.context(&self.runner, txn);
            Box::pin(copy.apply_changes((&before, &after), &cx)).await?;
        }
        Ok(())
    }

    /// Applies changes until a round is short.
    async fn catch_up(&mut self, plan: &RewritePlan) -> Result<(), SqlError> {
        self.begin_step("applying changes", 0, 0);
        let (copies, mut shortest, mut futile) = (self.copies(plan)?, Duration::MAX, 0);
        // The ranges keep their changes in memory from the first listing on, which the third one can use.
        for round in 1.. {
            let (began, txn) = (Instant::now(), self.job.begin().await?);
            // Rows that were written after a schema change may not fit the plan's descriptors.
            if self.is_outdated(plan, &txn).await? {
                break;
            }
            self.apply_changes(&copies, &txn).await?;
            let position = RewritePosition {
                at: txn.read_timestamp(),
                ..self.position.clone()
            };
            self.commit(&txn, position).await?;
            let took = began.elapsed();
            (futile, shortest) = (futile + u32::from(took >= shortest), shortest.min(took));
            if (round >= 2 && took <= SHORT_ROUND) || futile >= FUTILE_ROUNDS_MAX {
                break;
            }
        }
        Ok(())
    }

    /// Whether the rows that `txn` reads have other storage or columns than in the plan.
    async fn is_outdated(&self, plan: &RewritePlan, txn: &Txn) -> Result<bool, SqlError> {
        let catalog = self
            .runner
            .shared
            .catalog
            .load(&txn.unvalidated_reader())
            .await?;
        Ok(plan.tables.iter().any(|own| {
            let now = catalog.tables.get(&own.old.oid);
            now.is_none_or(|now| (now.storage, &now.columns) != (own.old.storage, &own.old.columns))
        }))
    }

    /// Takes the locks, and commits the last changes together with the statement. Returns false if `staged` is not
    /// the plan of the newest catalog.
    ///
    /// # Errors
    /// `55P03` if a lock is not free soon: writers queue behind the request.
    async fn finish(&self, staged: Option<Arc<RewritePlan>>) -> Result<bool, SqlError> {
        let mut values = SettingValues::clone(&self.runner.values);
        values.lock_timeout_ms = match values.lock_timeout_ms {
            0 => QUEUED_MS,
            own => own.min(QUEUED_MS),
        };
        let runner = Runner {
            values: Arc::new(values),
            ..self.runner.clone()
        };
        if let Some(plan) = &staged {
            lock_tree(&runner, plan).await?;
        }
        loop {
            let plan = match &staged {
                None => None,
                Some(staged) => match Box::pin(RewritePlan::of(&runner, self.statement)).await? {
                    Some(plan) if plan.fingerprint == staged.fingerprint => Some(Arc::new(plan)),
                    _ => return Ok(false),
                },
            };
            match Box::pin(self.run_statement(&runner, plan)).await {
                // It has taken a further lock, which it keeps.
                Err(error) if is_rerun(&error) => {}
                ended => return ended.map(|()| true),
            }
        }
    }

    async fn run_statement(
        &self,
        runner: &Runner,
        plan: Option<Arc<RewritePlan>>,
    ) -> Result<(), SqlError> {
        let catalog: Arc<CatalogSnapshot> = match &plan {
            Some(plan) => Arc::clone(&plan.base),
            None => runner.shared.refresh_catalog().await?.1,
        };
        let txn = self.job.begin().await?;
        let runner = Runner {
            txn: txn.clone(),
            ..runner.clone()
        };
        let mut ddl = Ddl::new(runner.clone(), &catalog);
        if let Some(plan) = plan {
            let copies = self.copies(&plan)?;
            for copy in &copies {
                // The lock may be lost.
                txn.note_scan(copy.old_rows(), txn.read_timestamp())?;
            }
            self.apply_changes(&copies, &txn).await?;
            drop(copies);
            ddl.rewrite_mode = RewriteMode::Staged(self.position.storages.clone(), plan);
        }
        let done = Box::pin(ddl.run(self.statement)).await?;
        let notices = done.notices.iter().map(|own| own.message.to_string());
        let outcome = format!("{} rows", self.position.rows_done);
        self.job
            .succeed_in(&txn, outcome, notices.collect())
            .await?;
        commit_catalog(&runner, done.catalog.as_deref()).await
    }
}

/// Locks the table of the statement, and then its descendants, as writers do.
async fn lock_tree(runner: &Runner, plan: &RewritePlan) -> Result<(), SqlError> {
    let descendants = plan.base.descendants(&plan.root);
    for tables in [
        vec![plan.root.oid],
        descendants.iter().map(|own| own.oid).collect(),
    ] {
        let locks = LockSet::of_objects(plan.base.database, tables, LockMode::AccessExclusive);
        runner
            .lock_objects(&locks, &plan.base, runner.blocking())
            .await?;
    }
    Ok(())
}
