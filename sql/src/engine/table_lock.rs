//! Keeps writers out of a table while a schema change reads its rows. Without that, the commit of the change
//! would fail whenever another transaction had written the table meanwhile.
//!
//! The change first marks the table as contended on all nodes. From then on writers take a shared lock
//! ([`crate::exec::write::table_lock`]), and each node takes it for the transactions that have already written
//! the table. The change then takes the lock in exclusive mode. It is an ordinary row lock, so `lock_timeout`,
//! deadlock detection and the release after a node's death apply.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use futures::future::join_all;
use parking_lot::Mutex;
use pontoon_kv::{LockStrength, LockWait};
use tokio::time::sleep;

use super::context::SharedSession;
use super::node::Engine;
use super::run::Runner;
use crate::catalog::desc::TableDesc;
use crate::error::{SqlError, SqlState};
use crate::exec::remote::ContendedTablesRequest;
use crate::exec::write::table_lock::{CONTENDED_FOR, lock_as_writer, table_lock_key};
use crate::types::Oid;

/// Interval at which the marks are renewed.
const RENEW_INTERVAL: Duration = Duration::from_secs(CONTENDED_FOR.as_secs() / 4);
/// How long a node waits for the commits that are under way when a table is marked.
const COMMIT_WAIT_MAX: Duration = Duration::from_secs(1);
/// Polling interval during that wait.
const COMMIT_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How long [`Queueing::Blocking`] waits.
const BLOCKING_MS: u64 = 5_000;
/// How long [`Queueing::Yielding`] stays in the lock's queue.
const QUEUED_MS: u64 = 250;
/// How long it then lets writers pass.
const YIELD_FOR: Duration = Duration::from_secs(1);

/// How a schema change waits for open writers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Queueing {
    /// New writers wait behind it. After [`BLOCKING_MS`] it goes on without the lock, so that a forgotten
    /// transaction stops neither the change nor the table. The change and that transaction then conflict:
    /// the one that commits second is retried or fails with 40001.
    Blocking,
    /// It leaves the queue at intervals, so that a long transaction does not hold up all other writers.
    Yielding,
}

/// The tables that a session's transaction has marked. Their marks are renewed until the list is dropped.
#[derive(Default)]
pub(crate) struct MarkedTables(Mutex<Option<Arc<Mutex<Vec<Oid>>>>>);

impl MarkedTables {
    /// Called at the end of the transaction.
    pub(crate) fn clear(&self) {
        *self.0.lock() = None;
    }
}

async fn renew(engine: Weak<Engine>, database: Oid, tables: Weak<Mutex<Vec<Oid>>>) {
    loop {
        sleep(RENEW_INTERVAL).await;
        let tables = tables.upgrade().map(|tables| tables.lock().clone());
        let Some((engine, tables)) = engine.upgrade().zip(tables) else {
            return;
        };
        let request = ContendedTablesRequest { database, tables };
        engine.mark_contended_everywhere(request).await;
    }
}

impl SharedSession {
    /// Marks a table as contended on all nodes, until the end of the transaction.
    async fn mark_contended(&self, table: Oid) {
        let database = self.catalog.database;
        {
            let mut marked = self.marked_tables.0.lock();
            let marked = marked.get_or_insert_with(|| {
                let tables = Arc::default();
                let engine = Arc::downgrade(&self.engine);
                tokio::spawn(renew(engine, database, Arc::downgrade(&tables)));
                tables
            });
            let mut marked = marked.lock();
            if marked.contains(&table) {
                return;
            }
            marked.push(table);
        }
        let tables = vec![table];
        let request = ContendedTablesRequest { database, tables };
        self.engine.mark_contended_everywhere(request).await;
    }

    /// Takes the writer's lock for this session's transaction, if that has written the table. A transaction that
    /// is committing takes no more locks, so this waits for its end instead.
    async fn lock_if_writing(&self, table: Oid) {
        let Some(txn) = self.written_tables.writer_of(table) else {
            return;
        };
        let locked = lock_as_writer(&txn, (self.catalog.database, table), LockWait::NoWait).await;
        let is_open = || {
            let writer = self.written_tables.writer_of(table);
            writer.is_some_and(|writer| writer.start_timestamp() == txn.start_timestamp())
        };
        let began = Instant::now();
        while locked.is_err() && is_open() && began.elapsed() < COMMIT_WAIT_MAX {
            sleep(COMMIT_POLL_INTERVAL).await;
        }
    }
}

impl Engine {
    /// Marks tables as contended on this node, and takes the locks of their open writers.
    pub(super) async fn mark_contended_here(&self, request: ContendedTablesRequest) {
        let ContendedTablesRequest { database, tables } = request;
        for table in tables {
            // A writer notes its table before it looks for the mark, so it either sees the mark or is found here.
            if self.node_resources.contended_tables.mark((database, table)) {
                let sessions = self.sessions.of_database(database);
                join_all(sessions.iter().map(|shared| shared.lock_if_writing(table))).await;
            }
        }
    }
}

impl Runner {
    /// Waits for the open writers of a table, keeps others out until the transaction ends, and moves the read
    /// timestamp past their commits if the isolation level allows it.
    pub(crate) async fn lock_out_writers(
        &self,
        table: Oid,
        queueing: Queueing,
    ) -> Result<(), SqlError> {
        // No other transaction can write a temporary table, or one that this transaction has created.
        if !self.shared.catalog.latest().tables.contains_key(&table) {
            return Ok(());
        }
        self.shared.mark_contended(table).await;
        let key = [table_lock_key(self.shared.catalog.database, table)];
        let (began, timeout_ms) = (Instant::now(), self.values.lock_timeout_ms);
        let queued_ms = match queueing {
            Queueing::Blocking => BLOCKING_MS,
            Queueing::Yielding => QUEUED_MS,
        };
        let is_timed_out = |waited_ms: u64| (1..=waited_ms).contains(&timeout_ms);
        let wait_ms = if is_timed_out(queued_ms) {
            timeout_ms
        } else {
            queued_ms
        };
        let wait = LockWait::Wait(Some(wait_ms));
        while let Err(error) = self.txn.lock(&key, LockStrength::Update, wait).await {
            let waited_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
            match error {
                pontoon_kv::Error::LockNotAvailable if is_timed_out(waited_ms.max(wait_ms)) => {
                    return Err(lock_timeout());
                }
                pontoon_kv::Error::LockNotAvailable if queueing == Queueing::Blocking => break,
                pontoon_kv::Error::LockNotAvailable => sleep(YIELD_FOR).await,
                other => return Err(other.into()),
            }
        }
        match self.txn.advance().await {
            // The transaction keeps its snapshot, and commits only if the table is unchanged since.
            Ok(()) | Err(pontoon_kv::Error::Conflict { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Waits while a schema change keeps writers out of `table`. Returns true if it has waited; the statement's
    /// catalog is then out of date, and it must start again.
    ///
    /// Call it before the statement records the descriptors that must be unchanged at commit. A write that waits
    /// later, as it applies its rows, conflicts with the schema change, and its whole transaction is retried.
    pub(crate) async fn wait_for_schema_change(&self, table: &TableDesc) -> Result<bool, SqlError> {
        let table = (self.shared.catalog.database, table.oid);
        if lock_as_writer(&self.txn, table, LockWait::NoWait)
            .await
            .is_ok()
        {
            return Ok(false);
        }
        self.txn.narrow_catalog_dependencies(&[]);
        lock_as_writer(&self.txn, table, self.lock_wait()).await?;
        self.txn.begin_statement(true).await?;
        self.txn.catch_up().await?;
        Ok(true)
    }

    /// Whether a write of `table` has to call [`Self::wait_for_schema_change`].
    pub(crate) fn is_contended(&self, table: &TableDesc) -> bool {
        let contended = &self.shared.engine.node_resources.contended_tables;
        contended.contains((self.shared.catalog.database, table.oid))
    }
}

fn lock_timeout() -> SqlError {
    let message = "canceling statement due to lock timeout";
    SqlError::new(SqlState::LOCK_NOT_AVAILABLE, message)
}
