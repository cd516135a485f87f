//! A session's transaction, implicit or a block: lazy start of the KV transaction, savepoints, commit and
//! rollback.
//!
//! After a conflict the session may *replay* the transaction: run its logged statements again in a new KV
//! transaction, and continue if their results are unchanged.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use pontoon_base::error::{Severity, SqlError, SqlState};
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_catalog::settings::modes::{DeclaredModes, isolation_name, on_or_off};
use pontoon_catalog::settings::values::SavedSettings;
use pontoon_ddl as ddl;
use pontoon_engine::cancel::await_commit;
use pontoon_engine::catalog_view::is_ahead;
use pontoon_engine::context::now_micros;
use pontoon_engine::dependencies::is_harmless_change;
use pontoon_engine::jobs::ImportJob;
use pontoon_engine::session_locks::advisory;
use pontoon_engine::statistics::ConflictOutcome;
use pontoon_exec::integrity::DeferredMark;
use pontoon_kv::{IsolationLevel, Timestamp, Txn, TxnOptions};
use pontoon_parse::statement::TransactionModes;
use pontoon_types::Oid;

use super::functions::calls::CallEffects;
use super::state::Session;
use crate::session::replay::ReplayLog;

/// A named savepoint, with the transaction state that ROLLBACK TO restores.
pub(crate) struct SavepointEntry {
    name: String,
    /// Its number in the transaction.
    number: u64,
    /// The KV savepoint; `None` if a conflict ended the KV transaction and replay has not recreated it.
    point: Option<pontoon_kv::Savepoint>,
    catalog: Option<Arc<CatalogSnapshot>>,
    /// The position in the transaction's object locks.
    locks: usize,
    read_only: bool,
    is_made_read_only: bool,
    settings: SavedSettings,
    /// Number of transaction-level advisory locks acquired before the savepoint.
    advisory: usize,
    /// The state of the deferred constraint checks at the savepoint.
    deferred: DeferredMark,
    /// The number of notifications before the savepoint, and that of LISTEN and UNLISTEN.
    notifications: usize,
    channel_changes: usize,
    /// The number of cursors that functions had opened.
    function_cursors: u64,
}

/// The transaction that is open.
pub(crate) struct Transaction {
    /// The KV transaction, begun by the first statement that needs it.
    pub(crate) txn: Option<Txn>,
    /// The KV transaction that ended in a conflict. The next KV transaction inherits its locks.
    previous_attempt: Option<Txn>,
    /// Opened by BEGIN.
    pub(crate) block: bool,
    /// A statement of the block has failed.
    pub(crate) failed: bool,
    /// Its catalog snapshot.
    pub(crate) catalog: Option<Arc<CatalogSnapshot>>,
    /// The tables that its queries have read with the columns of its snapshot.
    pub(super) used_tables: BTreeSet<Oid>,
    /// It has run LOCK TABLE, which no retry repeats.
    pub(super) has_locked_tables: bool,
    pub(crate) modes: DeclaredModes,
    pub(crate) read_only: bool,
    /// The timestamp of a historical read, used instead of the start timestamp.
    as_of: Option<Timestamp>,
    /// `as_of` is an imported snapshot, which AND CHAIN does not pass on.
    is_as_of_imported: bool,
    /// A snapshot imported from another transaction; writes are allowed.
    snapshot: Option<Timestamp>,
    /// Microseconds since 1970 at its start.
    pub(crate) start_time: i64,
    /// Number of queries, writes and schema changes of this attempt; SET, SHOW and the like do not count.
    pub(crate) statements: u32,
    /// The replay log; `None` once replay is impossible.
    pub(super) replay_log: Option<ReplayLog>,
    /// Shared with the functions of COPY FROM, which run while the data arrives.
    pub(super) copy_effects: Option<Arc<Mutex<CallEffects>>>,
    /// The claims of the jobs that succeed with its commit.
    pub(super) imports: Vec<Arc<ImportJob>>,
    /// Number of savepoints ever set in it, including released ones.
    pub(super) savepoints_set: u64,
    savepoints: Vec<SavepointEntry>,
    /// The variables at its start, which a rollback restores.
    pub(super) settings: SavedSettings,
    /// A procedure has begun it, so its statement cannot run again.
    pub(super) is_continued: bool,
}

/// How a transaction that has succeeded ends.
#[derive(Clone, Copy)]
pub(super) enum Ending<'a> {
    Commit,
    /// PREPARE TRANSACTION with this identifier.
    Prepare(&'a str),
}

/// The modes and AS OF timestamp that AND CHAIN passes to the next transaction.
type ChainedModes = (TransactionModes, Option<Timestamp>);

pub(super) fn inside_block(what: &str) -> SqlError {
    let message = format!("{what} cannot run inside a transaction block");
    SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, message)
}

fn not_in_block(what: &str) -> SqlError {
    SqlError::new(
        SqlState::NO_ACTIVE_SQL_TRANSACTION,
        format!("{what} can only be used in transaction blocks"),
    )
}

/// `25001`, for a command that must precede the transaction's first query.
pub(super) fn before_any_query(what: &'static str) -> SqlError {
    SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, what)
}

pub(super) fn warning(state: SqlState, message: &'static str) -> SqlError {
    SqlError::notice(Severity::Warning, state, message)
}

impl Transaction {
    pub(super) fn call_effects(&self) -> Result<CallEffects, SqlError> {
        Ok(CallEffects {
            catalog: self
                .catalog
                .clone()
                .ok_or_else(|| SqlError::internal("a call outside a statement"))?,
            read_only: self.read_only,
        })
    }

    pub(super) fn take_over(&mut self, effects: &CallEffects) {
        self.catalog = Some(Arc::clone(&effects.catalog));
    }

    pub(super) fn has_changed_catalog(&self) -> bool {
        self.catalog
            .as_ref()
            .is_some_and(|catalog| catalog.uncommitted.is_some())
    }

    /// Whether it has run a query, a write or a schema change, or holds a savepoint.
    pub(super) fn has_begun(&self) -> bool {
        self.statements > 0 || !self.savepoints.is_empty()
    }

    pub(super) fn has_savepoints(&self) -> bool {
        !self.savepoints.is_empty()
    }

    /// Rolls back the KV transaction and the previous attempt, if any.
    fn roll_back(&mut self) {
        for txn in [self.txn.take(), self.previous_attempt.take()]
            .into_iter()
            .flatten()
        {
            txn.rollback();
        }
    }

    /// Imports another transaction's snapshot. Must precede the first statement.
    pub(super) fn import_snapshot(&mut self, at: Timestamp) {
        if self.read_only {
            self.set_as_of(at);
            self.is_as_of_imported = true;
            return;
        }
        // No replay: a new timestamp would not be the imported snapshot.
        (self.snapshot, self.replay_log) = (Some(at), None);
        (self.txn, self.catalog) = (None, None);
    }

    /// Makes the transaction read-only as of `at`. Must precede the first statement.
    pub(super) fn set_as_of(&mut self, at: Timestamp) {
        (self.as_of, self.read_only, self.replay_log) = (Some(at), true, None);
        self.is_as_of_imported = false;
        (self.txn, self.catalog) = (None, None);
    }
}

impl Session {
    /// The open transaction; an implicit one is opened when there is none.
    pub(crate) fn transaction(&mut self) -> &mut Transaction {
        let shared = &self.shared;
        self.transaction.get_or_insert_with(|| {
            if self.caller.nesting.depth == 0 {
                shared.used_tables.lock().clear();
                self.opening = None;
            }
            let settings = shared.settings();
            let values = settings.current();
            Transaction {
                txn: None,
                previous_attempt: None,
                block: false,
                failed: false,
                catalog: None,
                used_tables: BTreeSet::new(),
                has_locked_tables: false,
                modes: values.modes,
                read_only: values.read_only,
                as_of: None,
                is_as_of_imported: false,
                snapshot: None,
                start_time: now_micros(),
                statements: 0,
                replay_log: (!values.read_only).then(ReplayLog::default),
                copy_effects: None,
                imports: Vec::new(),
                savepoints_set: 0,
                is_continued: false,
                savepoints: Vec::new(),
                settings: settings.save(),
            }
        })
    }

    /// Whether a block is open.
    pub(crate) fn in_block(&self) -> bool {
        self.transaction.as_ref().is_some_and(|t| t.block)
    }

    /// Whether the open transaction, or else the next one, is read-only.
    pub(super) fn is_read_only(&self) -> bool {
        match &self.transaction {
            Some(tx) => tx.read_only || self.shared.state().is_made_read_only,
            None => self.shared.values().read_only,
        }
    }

    /// Begins the KV transaction, or a new statement in it. Returns it with its catalog snapshot.
    pub(crate) async fn begin_kv_statement(
        &mut self,
    ) -> Result<(Txn, Arc<CatalogSnapshot>), SqlError> {
        if self.shares_snapshot()
            && let Some(Transaction {
                txn: Some(txn),
                catalog: Some(catalog),
                ..
            }) = &self.transaction
        {
            return Ok((txn.clone(), Arc::clone(catalog)));
        }
        let interrupts = self.interrupts();
        interrupts.run(self.begin_uninterrupted()).await
    }

    /// [`Self::begin_kv_statement`] without the checks for cancellation and timeout.
    async fn begin_uninterrupted(&mut self) -> Result<(Txn, Arc<CatalogSnapshot>), SqlError> {
        let shared = Arc::clone(&self.shared);
        let (engine, advisory) = (&shared.engine, &shared.advisory);
        let (has_open_readers, session) = (self.has_open_readers, self.shared.pid);
        let (is_nested, may_start_early) = (
            self.caller.nesting.depth > 0,
            std::mem::take(&mut self.starts_early),
        );
        let tx = self.transaction();
        let mut is_new = false;
        let txn = match &tx.txn {
            Some(txn) => txn.clone(),
            None => {
                is_new = true;
                let options = TxnOptions {
                    isolation: tx.modes.level(),
                    read_only: tx.read_only,
                    as_of: tx.as_of,
                    snapshot: tx.snapshot,
                    session,
                    may_start_early,
                    ..TxnOptions::default()
                };
                let txn = match tx.previous_attempt.take() {
                    Some(previous) => previous.begin_retry().boxed().await?,
                    None => engine.db.begin(options).await?,
                };
                shared.note_start(&txn);
                shared.temporary.attach(&txn);
                tx.txn = Some(txn.clone());
                txn
            }
        };
        if !is_new {
            let has_open_readers = has_open_readers || shared.state().cursors.has_later_rows();
            txn.begin_statement(has_open_readers).await?;
            // After acquiring an advisory lock, the transaction must see the previous holder's writes.
            if tx.modes.level() == IsolationLevel::Serializable && advisory.take_snapshot_stale() {
                txn.catch_up().boxed().await?;
            }
        }
        let catalog = match &tx.catalog {
            // A function keeps a newer catalog that its caller has chosen.
            Some(own)
                if !is_new
                    && (own.uncommitted.is_some()
                        || shared.has_written_ahead(&txn)
                        || (is_nested && is_ahead(&txn, own))) =>
            {
                shared.newest_catalog(&txn, own).boxed().await?
            }
            _ => shared.load_catalog(&txn).await?,
        };
        if is_new {
            shared.validate_locked_tables(&txn, &catalog);
        }
        let catalog = shared.temporary.merge(catalog, &txn).await?;
        let catalog = shared.with_present(catalog, &txn).await?;
        self.adopt_catalog(&catalog);
        Ok((txn, catalog))
    }

    /// Sets the KV transaction aside after a conflict, before a restart or a replay. The new transaction
    /// inherits its locks, to avoid queueing again on contended rows. After a deadlock they are released
    /// instead, because other transactions wait for them.
    pub(crate) fn prepare_retry(&mut self, conflict: &SqlError) {
        if !self.shared.is_early() {
            self.count_conflict(conflict, ConflictOutcome::Retried);
        }
        let keeps_locks = conflict.state == SqlState::SERIALIZATION_FAILURE;
        if !keeps_locks {
            self.shared.release_locks();
        }
        self.shared.advisory.replay_calls_from(0);
        self.shared.deferred.forget_events();
        self.shared.channels.truncate_sent(0);
        if let Some(tx) = &mut self.transaction {
            tx.catalog = None;
            tx.used_tables.clear();
            for entry in &mut tx.savepoints {
                entry.point = None;
            }
            tx.previous_attempt = tx.previous_attempt.take().or(tx.txn.take());
            if !keeps_locks && let Some(previous) = tx.previous_attempt.take() {
                previous.rollback();
            }
        }
    }

    /// Commits and closes the open transaction. On a conflict, replays it if the results stay the same.
    pub(crate) fn commit_work(&mut self) -> BoxFuture<'_, Result<(), SqlError>> {
        self.end_work(Ending::Commit)
    }

    /// [`Self::commit_work`] for either ending. The session is left in the same state.
    pub(super) fn end_work<'a>(
        &'a mut self,
        ending: Ending<'a>,
    ) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            if let Err(error) = self.replay_if_forced().await {
                self.rollback_work().await;
                return Err(error);
            }
            let mut attempt = 0;
            loop {
                let txn = self.transaction.as_ref().and_then(|tx| tx.txn.clone());
                let before_triggers = self
                    .shared
                    .deferred
                    .has_triggers()
                    .then(|| Box::new(self.shared.retry_point()));
                let committed = match &txn {
                    _ if let Ending::Prepare(name) = ending => {
                        self.prepare_once(name).boxed().await
                    }
                    Some(txn) => self.commit_once(txn).await,
                    None if self.shared.channels.is_used() => self.commit_in_store(None).await,
                    None => Ok(()),
                };
                let Err(error) = committed else {
                    break;
                };
                if let Some(point) = before_triggers.filter(|_| self.may_retry_after(&error)) {
                    self.shared.rewind(&point);
                }
                if let Err(error) = self.replay(error, attempt, true).await {
                    self.rollback_work().await;
                    return Err(error);
                }
                attempt += 1;
            }
            self.close_committed().await;
            Ok(())
        })
    }

    /// Commits a transaction of one write or schema change. After a conflict the caller *restarts* it: runs the
    /// statement again without comparing results, because the client has seen none.
    ///
    /// After an error the transaction stays open without its writes and row locks, so that the restart keeps what
    /// SET has changed earlier in the same query string.
    pub(super) async fn commit_sole_statement(&mut self) -> Result<(), SqlError> {
        let tx = self.transaction();
        (tx.statements, tx.replay_log) = (0, None);
        if let Some(txn) = tx.txn.clone()
            && let Err(error) = self.commit_once(&txn).await
        {
            self.transaction().roll_back();
            // The restart must not repeat the calls on session-level locks.
            self.shared.advisory.forget_transaction_calls_from(0);
            advisory::unlock(self.shared.advisory.truncate_holds(0))
                .boxed()
                .await;
            return Err(error);
        }
        self.close_committed().await;
        Ok(())
    }

    async fn close_committed(&mut self) {
        self.commit_cursors();
        if let Some(tx) = self.transaction.take() {
            if let Some(txn) = &tx.txn {
                self.shared.temporary.keep(txn, tx.catalog.as_deref());
            }
            if tx.has_changed_catalog() {
                self.shared.announce_schema_change().boxed().await;
                self.shared.engine.wake_dropped_storage_removal();
            }
            self.shared.end_transaction();
        }
        self.release_advisory().await;
    }

    /// Runs the deferred checks and triggers, and writes what describes the commit.
    pub(super) async fn complete_writes(&mut self, txn: &Txn) -> Result<(), SqlError> {
        self.check_deferred(true).await?;
        if let Some(replication) = self.shared.replication.get() {
            replication.before_commit(txn).await?;
        }
        Ok(())
    }

    /// Keeps changes of the catalog on which no row depends from failing the commit.
    pub(super) async fn accept_harmless_changes(&mut self, txn: &Txn) -> Result<(), SqlError> {
        if txn.is_older_than_catalog() && txn.has_writes() {
            let database = self.shared.catalog.database;
            let is_harmless =
                |key: &[u8], old: &[u8], new: &[u8]| is_harmless_change(database, key, old, new);
            txn.accept_catalog_changes(&is_harmless).await?;
        }
        Ok(())
    }

    async fn commit_once(&mut self, txn: &Txn) -> Result<(), SqlError> {
        self.complete_writes(txn).await?;
        if txn.has_private_rows() {
            self.apply_on_commit().boxed().await?;
        }
        let catalog = self.transaction().catalog.as_ref();
        let turn = match catalog.and_then(|catalog| catalog.uncommitted.clone()) {
            Some(own) => Some(
                self.interrupts()
                    .run(ddl::publish(&own, &self.shared, txn).boxed())
                    .await?,
            ),
            None => None,
        };
        self.accept_harmless_changes(txn).await?;
        let committed = self.commit_in_store(Some(txn)).await;
        // Other schema changes go on during the wait.
        drop(turn);
        if committed.is_err() && txn.has_claimant() {
            self.wait_for_claimant(txn).await?;
        }
        committed
    }

    async fn commit_in_store(&mut self, txn: Option<&Txn>) -> Result<(), SqlError> {
        let interrupts = self.interrupts();
        match txn {
            Some(txn) if !self.shared.channels.is_used() => {
                let fence = self.shared.advisory.fence_of(txn)?;
                await_commit(&interrupts, txn, &fence).await.map(drop)
            }
            _ => {
                self.shared
                    .commit_with_channels(txn, &interrupts)
                    .boxed()
                    .await
            }
        }
    }

    /// Rolls the open transaction back and closes it.
    pub(crate) async fn rollback_work(&mut self) {
        if let Some(mut tx) = self.transaction.take() {
            self.shared.end_rolled_back_transaction(&tx.settings);
            if let Some(txn) = &tx.txn {
                txn.rollback_and_wait().boxed().await;
            }
            tx.roll_back();
        }
        self.release_advisory().await;
    }

    /// Releases transaction-level advisory locks.
    async fn release_advisory(&mut self) {
        let locks = self.shared.advisory.end_transaction();
        if !locks.is_empty() {
            advisory::unlock(locks).boxed().await;
        }
    }

    /// Handles an error: rolls back an implicit transaction, or marks a block as failed.
    pub(crate) fn abort(&mut self) {
        self.pipelined_statements.clear();
        let Some(tx) = &mut self.transaction else {
            return;
        };
        tx.replay_log = None;
        if tx.block {
            tx.failed = true;
            if !tx.savepoints.is_empty() {
                return;
            }
        } else {
            self.shared.end_rolled_back_transaction(&tx.settings);
        }
        // Locks are released now, not when the client sends ROLLBACK.
        self.shared.release_locks();
        tx.roll_back();
        let locks = self.shared.advisory.end_transaction();
        if !locks.is_empty() {
            match tokio::runtime::Handle::try_current() {
                Ok(runtime) => {
                    runtime.spawn(advisory::unlock(locks));
                }
                Err(_) => drop(locks),
            }
        }
        if !tx.block {
            self.transaction = None;
        }
    }

    fn apply_modes(&mut self, modes: &TransactionModes) -> Result<(), SqlError> {
        let is_read_only = self.is_read_only();
        let tx = self.transaction();
        let (begun, before) = (tx.has_begun(), tx.modes);
        if let Some(isolation) = modes.isolation {
            let new = DeclaredModes {
                isolation,
                ..tx.modes
            };
            if begun && new.level() != tx.modes.level() {
                return Err(before_any_query(
                    "SET TRANSACTION ISOLATION LEVEL must be called before any query",
                ));
            }
            tx.modes = new;
        }
        tx.modes.is_deferrable = modes.deferrable.unwrap_or(tx.modes.is_deferrable);
        // The earlier statements would see the new modes.
        tx.replay_log.take_if(|_| begun && tx.modes != before);
        match modes.read_only {
            Some(true) => (tx.read_only, tx.replay_log) = (true, None),
            Some(false) if tx.as_of.is_some() => {
                return Err(SqlError::new(
                    SqlState::READ_ONLY_SQL_TRANSACTION,
                    "a transaction AS OF SYSTEM TIME cannot be READ WRITE",
                ));
            }
            Some(false) if is_read_only && begun => {
                return Err(before_any_query(
                    "transaction read-write mode must be set before any query",
                ));
            }
            Some(false) => {
                tx.read_only = false;
                if !begun && tx.snapshot.is_none() {
                    tx.replay_log = Some(ReplayLog::default());
                }
            }
            None => {}
        }
        if !tx.has_begun() {
            // A KV transaction may be open with the old modes. No query has used it, so it is discarded.
            tx.txn = None;
            tx.catalog = None;
        }
        Ok(())
    }

    /// BEGIN.
    pub(crate) fn begin_block(&mut self, modes: &TransactionModes) -> Result<(), SqlError> {
        if self.in_block() {
            self.shared.notice(warning(
                SqlState::ACTIVE_SQL_TRANSACTION,
                "there is already a transaction in progress",
            ));
        }
        self.apply_modes(modes)?;
        self.transaction().block = true;
        Ok(())
    }

    /// COMMIT; returns the command tag.
    pub(crate) async fn commit_block(&mut self, chain: bool) -> Result<&'static str, SqlError> {
        let (next, failed) = self.end_of_block("COMMIT", chain)?;
        if failed {
            self.rollback_work().await;
        } else {
            let done = match self.prepare_held_cursors().await {
                Ok(()) => self.commit_work().await,
                Err(error) => {
                    self.rollback_work().await;
                    Err(error)
                }
            };
            self.drop_portals();
            done?;
        }
        self.drop_portals();
        self.chain(next)?;
        Ok(if failed { "ROLLBACK" } else { "COMMIT" })
    }

    /// ROLLBACK; returns the command tag.
    pub(crate) async fn rollback_block(&mut self, chain: bool) -> Result<&'static str, SqlError> {
        let (next, _) = self.end_of_block("ROLLBACK", chain)?;
        self.rollback_work().await;
        self.drop_portals();
        self.chain(next)?;
        Ok("ROLLBACK")
    }

    /// Validates COMMIT or ROLLBACK. Returns the modes for AND CHAIN, and whether the block has failed.
    fn end_of_block(
        &mut self,
        what: &str,
        chain: bool,
    ) -> Result<(Option<ChainedModes>, bool), SqlError> {
        let Some(tx) = self.transaction.as_ref().filter(|t| t.block) else {
            if chain {
                return Err(not_in_block(&format!("{what} AND CHAIN")));
            }
            self.shared.notice(warning(
                SqlState::NO_ACTIVE_SQL_TRANSACTION,
                "there is no transaction in progress",
            ));
            return Ok((None, false));
        };
        let modes = TransactionModes {
            isolation: Some(tx.modes.isolation),
            read_only: Some(self.is_read_only()),
            deferrable: Some(tx.modes.is_deferrable),
        };
        let as_of = tx.as_of.filter(|_| !tx.is_as_of_imported);
        Ok((chain.then_some((modes, as_of)), tx.failed))
    }

    fn chain(&mut self, next: Option<ChainedModes>) -> Result<(), SqlError> {
        if let Some((modes, as_of)) = next {
            self.begin_block(&modes)?;
            if let Some(at) = as_of {
                self.transaction().set_as_of(at);
            }
        }
        Ok(())
    }

    /// SET TRANSACTION or, with `session`, SET SESSION CHARACTERISTICS.
    pub(crate) fn set_transaction(
        &mut self,
        session: bool,
        modes: &TransactionModes,
    ) -> Result<(), SqlError> {
        if session {
            // Opens an implicit transaction if there is none, so that a later error in it undoes the SET.
            self.transaction();
            for (name, value) in [
                (
                    "default_transaction_isolation",
                    modes.isolation.map(isolation_name),
                ),
                (
                    "default_transaction_read_only",
                    modes.read_only.map(on_or_off),
                ),
                (
                    "default_transaction_deferrable",
                    modes.deferrable.map(on_or_off),
                ),
            ] {
                if value.is_some() {
                    self.shared.settings().assign(name, value, false, false)?;
                }
            }
            return Ok(());
        }
        if !self.in_block() {
            self.shared.notice(warning(
                SqlState::NO_ACTIVE_SQL_TRANSACTION,
                "SET TRANSACTION can only be used in transaction blocks",
            ));
        }
        self.apply_modes(modes)
    }

    /// SAVEPOINT.
    pub(crate) async fn savepoint(&mut self, name: &str) -> Result<(), SqlError> {
        if !self.in_block() {
            return Err(not_in_block("SAVEPOINT"));
        }
        let (txn, _) = self.begin_kv_statement().await?;
        let locks = self.shared.locks.mark();
        let settings = self.shared.settings().save();
        let is_made_read_only = self.shared.state().is_made_read_only;
        let advisory = self.shared.advisory.transaction_hold_count();
        let deferred = self.shared.deferred.mark();
        let function_cursors = self.shared.state().cursors.opened;
        let channels = &self.shared.channels;
        let (notifications, channel_changes) = (channels.sent_count(), channels.change_count());
        let tx = self.transaction();
        tx.savepoints_set += 1;
        if let Some(log) = &mut tx.replay_log {
            log.add_savepoint(tx.savepoints_set);
        }
        tx.savepoints.push(SavepointEntry {
            name: name.to_owned(),
            number: tx.savepoints_set,
            point: Some(txn.savepoint()),
            catalog: tx.catalog.clone(),
            locks,
            read_only: tx.read_only,
            is_made_read_only,
            settings,
            advisory,
            deferred,
            notifications,
            channel_changes,
            function_cursors,
        });
        Ok(())
    }

    /// Recreates the savepoints that precede a restarted statement.
    pub(super) async fn restore_savepoints(&mut self) -> Result<(), SqlError> {
        let savepoints = self.transaction.iter().flat_map(|tx| &tx.savepoints);
        let numbers = Vec::from_iter(savepoints.map(|entry| entry.number));
        for number in numbers {
            self.restore_savepoint(number).await?;
        }
        Ok(())
    }

    /// Recreates a savepoint during replay, unless it has been released.
    pub(super) async fn restore_savepoint(&mut self, number: u64) -> Result<(), SqlError> {
        let (txn, catalog) = self.begin_kv_statement().await?;
        let (deferred, notifications) = (
            self.shared.deferred.mark(),
            self.shared.channels.sent_count(),
        );
        let mut savepoints = self.transaction().savepoints.iter_mut();
        if let Some(entry) = savepoints.find(|entry| entry.number == number) {
            (entry.point, entry.catalog) = (Some(txn.savepoint()), Some(catalog));
            (entry.deferred, entry.notifications) = (deferred, notifications);
        }
        Ok(())
    }

    fn savepoint_position(&mut self, name: &str, what: &str) -> Result<usize, SqlError> {
        if !self.in_block() {
            return Err(not_in_block(what));
        }
        self.transaction()
            .savepoints
            .iter()
            .rposition(|s| s.name == name)
            .ok_or_else(|| {
                SqlError::new(
                    SqlState::INVALID_SAVEPOINT_SPECIFICATION,
                    format!("savepoint \"{name}\" does not exist"),
                )
            })
    }

    /// RELEASE SAVEPOINT.
    pub(crate) fn release(&mut self, name: &str) -> Result<(), SqlError> {
        let position = self.savepoint_position(name, "RELEASE SAVEPOINT")?;
        let tx = self.transaction();
        let point = tx.savepoints.get(position).and_then(|entry| entry.point);
        if let (Some(point), Some(txn)) = (point, &tx.txn) {
            txn.release(point)?;
        }
        let released = tx.savepoints.drain(position..).next();
        if let Some(entry) = released {
            tx.read_only = entry.read_only;
            self.shared.state().is_made_read_only = entry.is_made_read_only;
        }
        Ok(())
    }

    /// ROLLBACK TO SAVEPOINT.
    pub(crate) async fn rollback_to(&mut self, name: &str) -> Result<(), SqlError> {
        let position = self.savepoint_position(name, "ROLLBACK TO SAVEPOINT")?;
        self.undo_to(position).await
    }

    /// After an error, undoes what a block has done since its last savepoint, so that those locks hold up no other
    /// session while the client decides. The block stays failed.
    pub async fn undo_failed_savepoint(&mut self) {
        let failed = self.transaction.as_ref().filter(|tx| tx.failed);
        if let Some(last) = failed.and_then(|tx| tx.savepoints.len().checked_sub(1)) {
            // ROLLBACK TO meets the same error, and reports it.
            let _ = self.undo_to(last).await;
            self.transaction().failed = true;
        }
    }

    async fn undo_to(&mut self, position: usize) -> Result<(), SqlError> {
        let shared = Arc::clone(&self.shared);
        let tx = self.transaction();
        if tx
            .savepoints
            .get(position)
            .is_some_and(|s| s.point.is_none())
        {
            let reason = pontoon_kv::ConflictReason::ConcurrentUpdate;
            return Err(pontoon_kv::Error::Conflict { reason }.into());
        }
        let (mut locks, mut object_locks) = (Vec::new(), usize::MAX);
        if let Some(entry) = tx.savepoints.get(position) {
            locks = shared.advisory.truncate_holds(entry.advisory);
            object_locks = entry.locks;
        }
        if let (Some(entry), Some(txn)) = (tx.savepoints.get(position), &tx.txn)
            && let Some(point) = entry.point
        {
            txn.rollback_to(point)?;
            tx.catalog.clone_from(&entry.catalog);
            tx.read_only = entry.read_only;
            shared.state().is_made_read_only = entry.is_made_read_only;
            shared.settings().restore(&entry.settings);
            shared.deferred.roll_back_to(&entry.deferred);
            shared.state().cursors.close_after(entry.function_cursors);
            shared.channels.truncate_sent(entry.notifications);
            shared.channels.truncate_changes(entry.channel_changes);
        }
        tx.savepoints.truncate(position + 1);
        // The log does not track rolled-back statements, so replay is disabled.
        (tx.failed, tx.replay_log) = (false, None);
        if let Some(number) = tx.savepoints.last().map(|entry| entry.number) {
            self.close_cursors_after(number);
        }
        if let Some(txn) = &self.transaction().txn {
            txn.release_undone_locks().await;
        }
        advisory::unlock(locks).boxed().await;
        shared.locks.roll_back_to(object_locks).boxed().await
    }

    /// Refuses statements that cannot run inside a block.
    pub(crate) fn require_no_block(&self, what: &str) -> Result<(), SqlError> {
        if self.in_block() {
            return Err(inside_block(what));
        }
        Ok(())
    }

    /// Refuses a statement inside a block, or after writes in the same query message or pipeline.
    pub(crate) fn require_nothing_to_commit(&self, what: &str) -> Result<(), SqlError> {
        let has_writes = |tx: &Transaction| {
            tx.has_changed_catalog() || tx.txn.as_ref().is_some_and(Txn::has_writes)
        };
        if self
            .transaction
            .as_ref()
            .is_some_and(|tx| tx.has_begun() && has_writes(tx))
        {
            return Err(inside_block(what));
        }
        self.require_no_block(what)
    }

    /// Refuses statements that make sense only inside a block.
    pub(crate) fn require_block(&self, what: &str) -> Result<(), SqlError> {
        if self.in_block() {
            Ok(())
        } else {
            Err(not_in_block(what))
        }
    }
}
