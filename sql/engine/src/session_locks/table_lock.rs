//! Takes the table locks of statements, and tells all nodes which tables are *contended*: a transaction holds or
//! wants a lock on them that excludes writers. [`pontoon_exec::write::table_lock`] has the writers' side.
//!
//! `lock_timeout`, deadlock detection and the release after a node's death are those of row locks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::join_all;
use parking_lot::Mutex;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::advisory::decode_key;
use pontoon_catalog::desc::{CatalogSnapshot, SequenceDesc, TableDesc};
use pontoon_catalog::locks::LockSet;
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_exec::peers::{ContendedTablesRequest, SchemaNotice};
use pontoon_exec::write::lock_wait;
use pontoon_exec::write::table_lock::{CONTENDED_FOR, NoteOutcome};
use pontoon_kv::{IsolationLevel, Key, LockMode, LockWait, Timestamp, Txn};
use pontoon_types::Oid;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::sleep;

use crate::cancel::wait_blocking;
use crate::context::{SharedSession, StatementContext};
use crate::dependencies::{Dependencies, readers_of};
use crate::node::Engine;
use crate::run::Runner;

/// Interval at which the marks are renewed.
const RENEW_INTERVAL: Duration = Duration::from_secs(CONTENDED_FOR.as_secs() / 4);
/// How long [`Queueing::Yielding`] stays in the lock's queue.
pub const QUEUED_MS: u64 = 250;
/// How long it then lets writers pass.
pub const YIELD_FOR: Duration = Duration::from_secs(1);

/// The most statements that wait for the lock of a sequence. Each blocks a thread, and the holder needs one too.
const SEQUENCE_WAITERS_MAX: usize = 400;
static SEQUENCE_WAITERS: Semaphore = Semaphore::const_new(SEQUENCE_WAITERS_MAX);

/// How a statement waits for a lock.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Queueing {
    /// New writers wait behind it.
    Blocking(LockWait),
    /// It leaves the queue at intervals, so that a long transaction does not hold up all other writers.
    Yielding,
}

/// The marks of one transaction. They are renewed until this is dropped, and then removed.
struct TableMarks {
    engine: Weak<Engine>,
    database: Oid,
    /// The id of the transaction that holds the locks.
    holder: Timestamp,
    tables: Mutex<BTreeSet<Oid>>,
}

impl TableMarks {
    fn notice(&self, tables: Vec<Oid>) -> SchemaNotice {
        SchemaNotice::Contended(
            self.holder,
            ContendedTablesRequest {
                database: self.database,
                tables,
            },
        )
    }

    async fn renew(marks: Weak<Self>) -> Option<()> {
        loop {
            sleep(RENEW_INTERVAL).await;
            let (engine, notice) = {
                let marks = marks.upgrade()?;
                let tables = Vec::from_iter(marks.tables.lock().iter().copied());
                (marks.engine.upgrade()?, marks.notice(tables))
            };
            engine.announce(notice).await;
        }
    }
}

impl Drop for TableMarks {
    fn drop(&mut self) {
        if let Some((engine, runtime)) = self.engine.upgrade().zip(Handle::try_current().ok()) {
            let notice = SchemaNotice::Released(self.holder);
            runtime.spawn(async move { engine.announce(notice).await });
        }
    }
}

/// The tables that a session's transaction has marked.
#[derive(Default)]
pub(crate) struct MarkedTables(Mutex<Option<Arc<TableMarks>>>);

/// Has `txn` validate its reads of a locked table and of its descendants, since the lock can be lost.
fn validate_reads_of(txn: &Txn, catalog: &CatalogSnapshot, table: Oid) {
    let committed = catalog.committed();
    if let Some(table) = committed.tables.get(&table) {
        for own in committed.descendants(table).into_iter().chain([table]) {
            txn.validate_reads_of(own.storage);
        }
    }
}

impl SharedSession {
    /// Marks tables as contended on all nodes, until the end of the transaction.
    async fn mark_contended(&self, mut tables: Vec<Oid>) -> Result<(), SqlError> {
        if tables.is_empty() {
            return Ok(());
        }
        let holder = self.locks.taken().await?.holder().start_timestamp();
        let marks = Arc::clone(self.marked_tables.0.lock().get_or_insert_with(|| {
            let (engine, database) = (Arc::downgrade(&self.engine), self.catalog.database);
            let marks = Arc::new(TableMarks {
                engine,
                database,
                holder,
                tables: Mutex::default(),
            });
            tokio::spawn(TableMarks::renew(Arc::downgrade(&marks)));
            marks
        }));
        tables.retain(|table| marks.tables.lock().insert(*table));
        if !tables.is_empty() {
            self.engine.announce(marks.notice(tables)).await;
        }
        Ok(())
    }

    /// [`validate_reads_of`] all tables whose writers the session excludes, for a new attempt of its transaction.
    pub fn validate_locked_tables(&self, txn: &Txn, catalog: &CatalogSnapshot) {
        let Some(marks) = self.marked_tables.0.lock().clone() else {
            return;
        };
        for oid in marks
            .tables
            .lock()
            .iter()
            .filter(|oid| self.excludes_writers_of(**oid))
        {
            validate_reads_of(txn, catalog, *oid);
        }
    }

    pub fn excludes_writers_of(&self, table: Oid) -> bool {
        self.locks.covers(&self.locks.key(table), LockMode::Share)
    }

    /// Notes the weak locks of a statement.
    pub fn note_locks(&self, locks: &[(Oid, LockMode)]) -> NoteOutcome {
        let (contended, mut outcome) = (
            &self.engine.node_resources.contended_tables,
            NoteOutcome::Held,
        );
        // While it waits for one lock, a statement must not hold those that follow.
        for (table, mode) in locks {
            if outcome != NoteOutcome::Contended {
                outcome = outcome.max(self.locks.note(contended, *table, *mode));
            }
        }
        outcome
    }

    /// Has a concurrent detach wait for the transaction, unless that has begun to wait already. At READ
    /// COMMITTED a plain query leaves nothing to wait for, since the next statement takes the newest partitions.
    pub fn note_partitions_in_use(&self, txn: &Txn, used: &Dependencies) {
        if txn.options().isolation == IsolationLevel::ReadCommitted && used.locks.is_empty() {
            return;
        }
        for readers in &used.partitioned_readers {
            self.note_locks(&[(*readers, LockMode::AccessShare)]);
        }
    }

    /// Obtains weak locks of which some are contended, and then learns of the previous holders' schema changes.
    pub async fn wait_for_locks(
        &self,
        locks: &[(Oid, LockMode)],
        wait: LockWait,
    ) -> Result<(), SqlError> {
        for &(table, mode) in locks {
            if self.note_locks(&[(table, mode)]) == NoteOutcome::Contended {
                self.locks
                    .take(&[self.locks.key(table)], mode, wait)
                    .await?;
            }
        }
        self.refresh_catalog().await.map(drop)
    }

    /// Releases the object locks of the transaction.
    pub fn release_locks(&self) {
        self.locks.clear();
        *self.marked_tables.0.lock() = None;
    }

    /// [`Self::release_locks`] after the commit of a schema change. The marks stay until all nodes know of the change,
    /// since a writer that takes no lock relies on that.
    pub async fn announce_schema_change(&self) {
        self.locks.clear();
        // Without a timestamp the nodes learn of the change with their next transaction.
        if let Ok(now) = self.engine.db.now().await {
            self.engine.announce(SchemaNotice::Committed(now)).await;
        }
        self.release_locks();
    }
}

impl Engine {
    /// Applies a notice on this node.
    pub(crate) async fn apply_notice(&self, notice: SchemaNotice) {
        let contended = &self.node_resources.contended_tables;
        match notice {
            SchemaNotice::Committed(at) => {
                self.db.node().txn_context.note_catalog_change(at);
                self.catalog_changed.notify_one();
                // It may have enabled a subscription.
                self.jobs.wake();
            }
            SchemaNotice::Released(holder) => contended.unmark(Some(holder)),
            SchemaNotice::Contended(holder, ContendedTablesRequest { database, tables }) => {
                tables
                    .iter()
                    .for_each(|table| contended.mark(database, *table, holder));
                let (sessions, mut requests) = (self.sessions.of_database(database), Vec::new());
                for shared in &sessions {
                    requests.extend(
                        tables
                            .iter()
                            .filter_map(|table| Some(shared.locks.take_noted(*table)?.boxed())),
                    );
                }
                // A writer that does not get its lock conflicts with the schema change at commit.
                join_all(requests).await;
            }
        }
    }
}

impl Runner {
    /// The usual way to wait: in the queue, for at most `lock_timeout`.
    pub fn blocking(&self) -> Queueing {
        Queueing::Blocking(self.lock_wait())
    }

    /// Takes locks until the end of the transaction. Returns whether any is new; `catalog` may then be out of date.
    pub async fn lock_objects(
        &self,
        locks: &LockSet,
        catalog: &CatalogSnapshot,
        queueing: Queueing,
    ) -> Result<bool, SqlError> {
        let (mut by_mode, mut contended) = (BTreeMap::<_, Vec<Key>>::new(), Vec::new());
        for (key, mode) in &locks.0 {
            let object = decode_key(key).and_then(|(lock, _)| lock.table());
            let excluded =
                object.filter(|oid| mode.excludes_writers() && catalog.relation(*oid).is_some());
            // Also under a lock of an earlier run, before which the rows may have moved.
            if let Some(table) = excluded {
                validate_reads_of(&self.txn, catalog, table);
            }
            if !self.shared.locks.covers(key, *mode) {
                by_mode.entry(*mode).or_default().push(key.clone());
                contended.extend(excluded);
            }
        }
        self.shared.mark_contended(contended).boxed().await?;
        for (mode, keys) in &by_mode {
            match queueing {
                Queueing::Blocking(wait) => {
                    self.shared.locks.take(keys, *mode, wait).boxed().await?
                }
                Queueing::Yielding => self.lock_yielding(keys, *mode).boxed().await?,
            };
        }
        Ok(!by_mode.is_empty())
    }

    /// The [`readers_of`] a partitioned table, unless the transaction has waited for them.
    pub fn unawaited_readers(&self, table: &TableDesc) -> Option<Oid> {
        let locks = &self.shared.locks;
        readers_of(table).filter(|oid| !locks.covers(&locks.key(*oid), LockMode::AccessExclusive))
    }

    /// Waits for the transactions that have used a partitioned table.
    pub async fn await_readers(&self, readers: Oid) -> Result<(), SqlError> {
        self.shared.mark_contended(vec![readers]).boxed().await?;
        let (locks, mode) = (&self.shared.locks, LockMode::AccessExclusive);
        let keys = [locks.key(readers)];
        locks.take(&keys, mode, self.lock_wait()).boxed().await?;
        Ok(())
    }

    async fn lock_yielding(&self, keys: &[Key], mode: LockMode) -> Result<bool, SqlError> {
        let (began, timeout_ms) = (
            Instant::now(),
            Some(self.values.lock_timeout_ms).filter(|ms| *ms > 0),
        );
        let wait = LockWait::Wait(Some(timeout_ms.map_or(QUEUED_MS, |ms| ms.min(QUEUED_MS))));
        let has_time = || {
            timeout_ms
                .is_none_or(|ms| ms > QUEUED_MS && began.elapsed() < Duration::from_millis(ms))
        };
        loop {
            match self.shared.locks.take(keys, mode, wait).await {
                Err(error) if error.state == SqlState::LOCK_NOT_AVAILABLE && has_time() => {
                    sleep(YIELD_FOR).await
                }
                other => return other,
            }
        }
    }
}

impl StatementContext {
    /// Locks a sequence for `nextval` or `setval`. Returns its newest descriptor: a counter belongs to no snapshot.
    pub(crate) fn lock_sequence(
        &self,
        sequence: Arc<SequenceDesc>,
    ) -> Result<Arc<SequenceDesc>, SqlError> {
        let (shared, oid) = (&self.shared, sequence.oid);
        let Some(txn) = self.txn.as_ref().filter(|_| sequence.schema != TEMPORARY) else {
            return Ok(sequence);
        };
        let locks = [(oid, LockMode::RowExclusive)];
        if shared.note_locks(&locks) == NoteOutcome::Contended {
            let _permit = SEQUENCE_WAITERS.try_acquire().map_err(|_| {
                SqlError::new(
                    SqlState::INSUFFICIENT_RESOURCES,
                    "too many statements are waiting for sequences",
                )
                .with_detail(format!("At most {SEQUENCE_WAITERS_MAX} wait on one node."))
            })?;
            wait_blocking(
                self.interrupts
                    .run(shared.wait_for_locks(&locks, lock_wait(self)).boxed()),
            )?;
        }
        if !shared.is_behind(txn, &self.catalog) || shared.excludes_writers_of(oid) {
            return Ok(sequence);
        }
        let newest = match shared.catalog.since(shared.last_catalog_change()) {
            Some(cached) => cached,
            None => wait_blocking(self.interrupts.run(shared.refresh_catalog()))?.1,
        };
        Ok(newest.sequences.get(&oid).map_or(sequence, Arc::clone))
    }
}
