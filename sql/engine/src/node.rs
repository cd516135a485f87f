//! State shared by all sessions of a node: the store, the catalog cache, sequences and DataFusion's runtime.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use futures::future::BoxFuture;
use pontoon_base::error::SqlError;
use pontoon_base::threads::LongThreads;
use pontoon_catalog::Catalogs;
use pontoon_catalog::database::POSTGRES_DATABASE;
use pontoon_catalog::oids::OidAllocator;
use pontoon_catalog::store::cache::bootstrap;
use pontoon_catalog::virtual_tables::VirtualTable;
use pontoon_exec as exec;
use pontoon_kv::{Db, NodeId, Txn, TxnOptions};
use tokio::sync::Notify;

use super::jobs::NodeJobs;
use super::listener::ListenerSettings;
use super::notifications::notifier::Notifier;
use super::registry::OpenSessions;
use super::replication::ReplicationHost;
use super::retries::RetryWatch;
use super::sequences::Sequences;
use super::statistics::StatementStatsTable;

/// Resource limits of an engine.
#[derive(Clone, Debug)]
pub struct EngineConfig {
    /// Bytes that all queries together may hold in memory.
    pub memory_bytes: usize,
    /// Bytes that all queries together may spill to disk.
    pub disk_bytes: u64,
    /// Capacity in bytes of the column cache, which keeps scanned table rows in columnar form.
    pub columns_bytes: usize,
    /// Bytes of the files in which the column cache keeps large tables.
    pub columns_disk_bytes: u64,
}

impl Default for EngineConfig {
    fn default() -> Self {
        Self {
            memory_bytes: 512 << 20,
            disk_bytes: 100 << 30,
            columns_bytes: 512 << 20,
            columns_disk_bytes: 100 << 30,
        }
    }
}

/// Startup parameters of a session.
#[derive(Clone, Debug)]
pub struct SessionStart {
    /// Role.
    pub user: String,
    /// Database.
    pub database: String,
    /// Variables that the client set in its start-up message.
    pub settings: Vec<(String, String)>,
    /// Backend process id.
    pub pid: i32,
    /// `None` for an internal session.
    pub endpoints: Option<pontoon_types::context::backend::Endpoints>,
    /// `None` without TLS.
    pub encryption: Option<pontoon_types::context::backend::Encryption>,
}

/// The SQL layer of a node.
pub struct Engine {
    /// When it was opened, in microseconds since 1970.
    pub(crate) start_time: i64,
    pub db: Db,
    pub catalogs: Catalogs,
    pub(crate) sessions: OpenSessions,
    pub statement_stats: StatementStatsTable,
    pub replays: AtomicU64,
    pub retries: RetryWatch,
    /// Signals that a schema change or a change of roles has committed on any node.
    pub catalog_changed: Notify,
    pub oids: OidAllocator,
    pub sequences: Sequences,
    pub jobs: NodeJobs,
    pub node_resources: Arc<exec::NodeResources>,
    pub(super) notifier: Arc<Notifier>,
    /// Unset on a node that accepts no clients.
    pub(super) listener: OnceLock<ListenerSettings>,
    pub(super) replication: OnceLock<Arc<dyn ReplicationHost>>,
    threads: Arc<LongThreads>,
    /// Wakes the task that removes the data of dropped objects.
    removal: Arc<Notify>,
}

/// Expires the column cache's entries and the marks of contended tables.
async fn sweep(engine: std::sync::Weak<Engine>) {
    let mut known_dead = 0;
    while let Some(engine) = engine.upgrade() {
        engine.node_resources.column_cache().sweep();
        // A node may have died before it announced its job.
        let dead = engine
            .other_nodes()
            .iter()
            .filter(|(_, is_alive)| !is_alive)
            .count();
        let has_lost_node = std::mem::replace(&mut known_dead, dead) < dead;
        if engine.node_resources.contended_tables.expire() || has_lost_node {
            engine.jobs.wake();
        }
        drop(engine);
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    }
}

/// Frees the caches when statements wait for memory.
async fn yield_caches(engine: std::sync::Weak<Engine>) {
    /// The least time between two releases, after which reads are slower for a while.
    const PAUSE: std::time::Duration = std::time::Duration::from_secs(3);
    loop {
        pontoon_base::memory_limit::shortage().await;
        let Some(engine) = engine.upgrade() else {
            return;
        };
        engine.node_resources.column_cache().shrink();
        engine.db.node().store.release_memory().await;
        drop(engine);
        tokio::time::sleep(PAUSE).await;
    }
}

impl Engine {
    /// Opens the SQL layer over a store; a new store gets its first catalog rows.
    pub fn open(db: Db, config: EngineConfig) -> BoxFuture<'static, Result<Arc<Self>, SqlError>> {
        Box::pin(async move {
            bootstrap(&db).await?;
            let files = exec::SpillFiles::in_scratch_of(&db, config.disk_bytes);
            let columns = exec::ColumnCache::new(config.columns_bytes)
                .with_files(files.with_limit(config.columns_disk_bytes));
            let node_resources = exec::NodeResources::new(config.memory_bytes, files, columns)?;
            let threads = LongThreads::start().map_err(SqlError::internal)?;
            node_resources.set_threads(Arc::clone(&threads));
            let engine = Arc::new(Self {
                start_time: super::context::now_micros(),
                notifier: Notifier::new(db.clone()),
                db,
                catalogs: Catalogs::default(),
                sessions: OpenSessions::default(),
                statement_stats: StatementStatsTable::default(),
                replays: AtomicU64::new(0),
                retries: RetryWatch::default(),
                catalog_changed: Notify::new(),
                oids: OidAllocator::default(),
                sequences: Sequences::default(),
                jobs: NodeJobs::default(),
                node_resources: Arc::new(node_resources),
                listener: OnceLock::new(),
                replication: OnceLock::new(),
                threads,
                removal: Arc::new(Notify::new()),
            });
            engine.node_resources.set_store(engine.db.clone());
            let txn = engine.begin_reading().await?;
            engine.catalogs.of(POSTGRES_DATABASE).load(&txn).await?;
            pontoon_catalog::statistics::stored::refresh(
                &engine.db,
                &engine.node_resources.statistics,
            )
            .await?;
            tokio::spawn(super::analyze::run(Arc::downgrade(&engine)));
            tokio::spawn(sweep(Arc::downgrade(&engine)));
            tokio::spawn(yield_caches(Arc::downgrade(&engine)));
            let wake = Arc::clone(&engine.removal);
            tokio::spawn(super::removal::run(Arc::downgrade(&engine), wake));
            engine.removal.notify_one();
            Ok(engine)
        })
    }

    /// The id of this engine's node.
    pub fn node(&self) -> NodeId {
        self.db.node().id()
    }

    /// Memory used by the column cache.
    pub fn column_cache_bytes(&self) -> u64 {
        self.node_resources.column_cache().memory() as u64
    }

    /// Disk space used by the column cache.
    pub fn column_cache_disk_bytes(&self) -> u64 {
        self.node_resources.column_cache().disk_bytes()
    }

    /// How many replays of transactions have succeeded.
    pub fn replays(&self) -> u64 {
        self.replays.load(Ordering::Relaxed)
    }

    /// The thread pool to which long-running statements move, so that they do not delay Raft or other
    /// sessions.
    pub fn long_threads(&self) -> Arc<LongThreads> {
        Arc::clone(&self.threads)
    }

    /// Begins a read-only transaction.
    pub async fn begin_reading(&self) -> Result<Txn, SqlError> {
        let options = TxnOptions {
            read_only: true,
            ..TxnOptions::default()
        };
        Ok(self.db.begin(options).await?)
    }

    /// Wakes the task that removes dropped storage; called after every commit that changed the catalog.
    pub fn wake_dropped_storage_removal(&self) {
        self.removal.notify_one();
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        // Wakes the removal task so that it exits.
        self.removal.notify_one();
    }
}

/// Looks up a virtual table by name.
pub fn virtual_table(schema: &str, name: &str) -> Option<&'static VirtualTable> {
    pontoon_pg_catalog::find(schema, name)
}
