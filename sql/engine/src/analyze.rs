//! Samples tables and stores their statistics: for ANALYZE, and in the background once enough rows have changed.
//!
//! A task on each node attends to the tables that this node has written or planned, and starts a [job](super::jobs)
//! for a large one. While the node plans statements, the task also loads what other nodes have stored. On an idle node
//! it sends no request.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::desc::{CatalogSnapshot, RelationKind, TableDesc};
use pontoon_catalog::settings::variables::option_flag;
use pontoon_catalog::statistics::{CHANGED_ROWS_MIN, TableStatistics, stored};
use pontoon_exec::analyze::sample;
use pontoon_kv::{FIRST_PRIVATE_TABLE_ID, Feature, RowChanges, Txn};
use pontoon_types::Oid;

use super::context::now_micros;
use super::jobs::{Job, JobKind};
use super::node::Engine;
use super::scale::Scaled;

/// `default_statistics_target` of automatic samples.
pub const DEFAULT_TARGET: usize = 100;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// After a sample, the task leaves the table alone for this time plus [`REST_FACTOR`] times that of the sample,
/// unless the table doubles.
const REST_MIN: Duration = Duration::from_secs(5);
const REST_FACTOR: u32 = 50;
const KIND: &str = "statistics";
/// A table with fewer rows is sampled in about the time that it takes to start a job.
const JOB_ROWS_MIN: Scaled<f64> = Scaled::new(200_000.0, 20_000.0);
/// How long the task waits for a job, which may be paused.
const JOB_WAIT_MAX: Duration = Duration::from_secs(30);
/// Attempts to store statistics. They conflict only if a lock is lost.
const ATTEMPTS_MAX: usize = 8;

/// Whether a relation has rows of its own.
pub fn holds_rows(table: &TableDesc) -> bool {
    table.kind == RelationKind::Table && !table.is_partitioned()
}

/// The table with this storage, unless it is gone or has `autovacuum_enabled` off.
fn table_to_sample(catalog: &CatalogSnapshot, storage: u32) -> Option<&Arc<TableDesc>> {
    let is_wanted = |table: &&Arc<TableDesc>| {
        table.storage == storage
            && holds_rows(table)
            && option_flag("", table.option("autovacuum_enabled")).unwrap_or(true)
    };
    let original = catalog.tables.get(&Oid(storage)).filter(is_wanted);
    original.or_else(|| catalog.tables.values().find(is_wanted))
}

/// Samples one large table. Its work is the database and the storage id.
pub struct Sampling;

impl JobKind for Sampling {
    fn name(&self) -> &'static str {
        KIND
    }

    fn run<'a>(&'a self, job: &'a Job) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            let (database, storage) = job.work()?;
            job.report(|progress| progress.status = "sampling rows".to_owned());
            Box::pin(Arc::clone(&job.engine).analyze_automatically(database, storage)).await?;
            job.succeed("sampled".to_owned()).await
        })
    }
}

impl Engine {
    /// Publishes statistics that `txn` has sampled after these changes.
    pub async fn publish_statistics(
        &self,
        txn: &Txn,
        storage: u32,
        mut statistics: TableStatistics,
        changes: RowChanges,
        is_committed: bool,
    ) -> Result<(), SqlError> {
        let (mut revision, is_shared) = (
            None,
            storage < FIRST_PRIVATE_TABLE_ID && txn.supports(Feature::Statistics),
        );
        statistics.sampled_at = now_micros();
        if is_shared && !is_committed {
            // The task samples the table again if the transaction commits.
            txn.note_row_changes(
                storage,
                RowChanges {
                    changed: u32::MAX.into(),
                    growth: 0,
                    ..changes
                },
            );
        }
        for attempt in 1..=ATTEMPTS_MAX {
            if is_shared && is_committed && revision.is_none() {
                match stored::write(&self.db, storage, Some(&statistics)).await {
                    Err(error)
                        if error.state == SqlState::SERIALIZATION_FAILURE
                            && attempt < ATTEMPTS_MAX => {}
                    written => revision = Some(written?),
                }
            }
        }
        self.node_resources
            .statistics
            .install(storage, statistics, revision, changes);
        Ok(())
    }

    async fn sample_or_start_job(
        self: &Arc<Self>,
        database: Oid,
        storage: u32,
    ) -> Result<(), SqlError> {
        let txn = self.begin_reading().await?;
        let sampled = self.node_resources.statistics.of(storage);
        let rows = sampled
            .map_or(0.0, |own| own.rows)
            .max(txn.row_changes(storage).growth as f64);
        if rows < JOB_ROWS_MIN.get() || !self.runs_jobs() {
            let sampling = Arc::clone(self).analyze_automatically(database, storage);
            return self.on_long_thread(sampling).await;
        }
        let catalog = self.catalogs.of(database).load(&txn).await?;
        drop(txn);
        let Some(table) = table_to_sample(&catalog, storage) else {
            return Ok(());
        };
        let (schema, name) = (&table.schema_name, &table.name);
        let description = format!(
            "statistics of table {}.{schema}.{name}",
            catalog.database_name()
        );
        if let Some(id) = self
            .start_job_once((KIND, description), &(database, storage))
            .await?
        {
            drop(tokio::time::timeout(JOB_WAIT_MAX, self.await_job(id, &|_| ())).await);
        }
        Ok(())
    }

    /// Samples a [`table_to_sample`]. One that has hardly changed gets statistics only if it is large.
    async fn analyze_automatically(
        self: Arc<Self>,
        database: Oid,
        storage: u32,
    ) -> Result<(), SqlError> {
        let known = self.catalogs.of(database);
        let txn = self.begin_reading().await?;
        let (changes, catalog) = (txn.row_changes(storage), known.load(&txn).await?);
        let Some(table) = table_to_sample(&catalog, storage) else {
            return Ok(());
        };
        let rows_min = if self.node_resources.statistics.is_stale(storage, changes) {
            0
        } else {
            CHANGED_ROWS_MIN
        };
        let cx = self
            .internal_runner(database, txn)?
            .context(&catalog, Arc::from([]));
        let statistics = TableStatistics {
            is_automatic: true,
            ..sample(&cx, table, DEFAULT_TARGET, rows_min).await?
        };
        if statistics.rows < rows_min as f64 {
            return Ok(());
        }
        self.publish_statistics(&cx.txn, storage, statistics, changes, true)
            .await
    }
}

/// The state of the task.
#[derive(Default)]
struct AnalyzeTask {
    /// The tables that may need a sample, by storage id, with their databases.
    pending: BTreeMap<u32, Oid>,
    /// The changed rows of each table when it last became pending.
    seen: HashMap<u32, u64>,
    /// Until when a table rests, and its growth at the last sample.
    resting: HashMap<u32, (Instant, i64)>,
}

impl AnalyzeTask {
    async fn round(&mut self, engine: &Arc<Engine>) -> Result<(), SqlError> {
        let (cache, committed) = (
            &engine.node_resources.statistics,
            &engine.db.node().txn_context.row_changes,
        );
        let seen = std::mem::take(&mut self.seen);
        for (storage, changes) in committed.at_least(CHANGED_ROWS_MIN) {
            self.seen.insert(storage, changes.changed);
            self.pending.extend(
                (seen.get(&storage) != Some(&changes.changed))
                    .then_some((storage, Oid(changes.database))),
            );
        }
        self.pending.append(&mut cache.take_doubtful());
        self.pending
            .retain(|storage, _| *storage < FIRST_PRIVATE_TABLE_ID);
        self.resting.retain(|storage, (until, growth)| {
            Instant::now() < *until
                && (committed.of(*storage).growth - *growth) as f64
                    <= cache.of(*storage).map_or(0.0, |known| known.rows)
        });
        let due = Vec::from_iter(
            self.pending
                .keys()
                .copied()
                .filter(|storage| !self.resting.contains_key(storage)),
        );
        if cache.take_use() || !due.is_empty() {
            engine.node_resources.refresh_statistics().await?;
        }
        for storage in due {
            let (started, changes) = (Instant::now(), committed.of(storage));
            if !engine.db.disk_stats().is_nearly_full
                && let Some(database) = self.pending.remove(&storage)
                && (cache.of(storage).is_none() || cache.is_stale(storage, changes))
            {
                if let Err(error) = engine.sample_or_start_job(database, storage).await {
                    tracing::debug!(%error, storage, "could not sample a table");
                    self.pending.extend(
                        (error.state == SqlState::CANNOT_CONNECT_NOW)
                            .then_some((storage, database)),
                    );
                }
                self.resting.insert(
                    storage,
                    (
                        Instant::now() + REST_MIN + started.elapsed() * REST_FACTOR,
                        changes.growth,
                    ),
                );
            }
        }
        Ok(())
    }
}

/// Ends with the engine, which it holds weakly while it waits.
pub(super) async fn run(engine: Weak<Engine>) {
    let mut task = AnalyzeTask::default();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Some(engine) = engine.upgrade() else {
            return;
        };
        if let Err(error) = task.round(&engine).await {
            tracing::debug!(%error, "could not load statistics");
        }
    }
}
