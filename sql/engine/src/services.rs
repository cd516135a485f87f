//! The optional concerns of a [`StatementContext`]: how SQL functions reach the session, the transaction,
//! sequences and the cluster. A call that waits blocks its thread.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::Privileges;
use pontoon_bind::BindContext;
use pontoon_bind::tree::Expr;
use pontoon_catalog::access::rights::{Rights, denied, denied_for};
use pontoon_catalog::access::securable::Securable;
use pontoon_catalog::desc::{Relation, SequenceDesc};
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_catalog::table::key;
use pontoon_exec::peers::{BackendsRequest, ForgetSequenceRequest, StatisticsRequest};
use pontoon_kv::concurrency::blocking_sessions;
use pontoon_kv::{Key, StoredBytes, Timestamp, Txn};
use pontoon_plan::eval::{NoRow, eval};
use pontoon_types::context::advisory::AdvisoryCall;
use pontoon_types::context::backend::{
    Backend, BackendState, Endpoints, ListedCursor, ListedStatement, Progress, Signal,
};
use pontoon_types::context::eval::EvalContext;
use pontoon_types::context::job::{JobProgress, JobRecord};
use pontoon_types::context::large_object::LargeObjectCall;
use pontoon_types::context::replication::ReplicationCall;
use pontoon_types::context::services::{
    ClusterAccess, NotificationAccess, SequenceAccess, SessionAccess, TransactionAccess, UserCode,
    WriteSupport,
};
use pontoon_types::context::statistics::{
    StatementConflicts, StatementFilter, StatementStatistics, StatementTraffic,
};
use pontoon_types::context::stored::{DroppedTable, PreparedTransaction, StoredObject};
use pontoon_types::defined::user_function::{EventRows, TriggerCall, UserCallee};
use pontoon_types::kinds::snapshot::Snapshot;
use pontoon_types::{Datum, Oid, PgType};
use rand::Rng;

use super::cancel::wait_blocking;
use super::context::{StatementContext, snapshot_name};
use super::identity::acting_as;
use super::sequence_calls::SequenceCall;
use super::sequences::Position;
use super::session_locks::advisory;
use crate::context::FunctionRunner;
use crate::cursors::cursor_rows::CursorRows;

/// The privileges of which one is needed for `nextval`, and for reading the state of a sequence.
const DRAWING: Privileges = Privileges::USAGE.with(Privileges::UPDATE);
const READING: Privileges = Privileges::USAGE.with(Privileges::SELECT);

pub(crate) fn no_functions() -> SqlError {
    SqlError::unsupported("a user-defined function here")
}

/// The id of the transaction that started at a timestamp. Ids ascend with timestamps.
///
/// `xmin` has only the low 32 bits, in which a timestamp repeats every 16 seconds. Adding the milliseconds makes
/// them repeat no more often than random bits.
pub fn transaction_id(start: Timestamp) -> Result<i64, SqlError> {
    i64::try_from(start.0 + start.millis()).map_err(SqlError::internal)
}

impl StatementContext {
    fn rights(&self) -> Rights<'_> {
        self.catalog.rights(self.current_role())
    }

    /// A read-only transaction may change a temporary sequence.
    fn check_sequence_writable(&self, sequence: Oid, function: &str) -> Result<(), SqlError> {
        match self.catalog.sequences.get(&sequence) {
            Some(own) if own.schema == TEMPORARY => Ok(()),
            _ => self.check_writable(function),
        }
    }

    /// A sequence on which the current role has one of the privileges.
    fn sequence(&self, oid: Oid, any_of: Privileges) -> Result<Arc<SequenceDesc>, SqlError> {
        let rights = self.rights();
        match self.catalog.relation(oid) {
            Some(Relation::Sequence(sequence)) => {
                let now = rights.catalog.sequences.get(&oid).unwrap_or(&sequence);
                let object = Securable::Sequence(Arc::clone(now));
                let is_allowed = rights.has(&object, any_of)
                    || (any_of == DRAWING && rights.may_fill_identity(&sequence));
                is_allowed
                    .then_some(sequence)
                    .ok_or_else(|| denied_for(&object))
            }
            Some(other) => Err(SqlError::new(
                SqlState::WRONG_OBJECT_TYPE,
                format!("\"{}\" is not a sequence", other.name()),
            )),
            None => Err(SqlError::new(
                SqlState::UNDEFINED_TABLE,
                format!("could not open relation with OID {}", oid.0),
            )),
        }
    }

    /// Fails in a read-only transaction.
    pub fn check_writable(&self, function: &str) -> Result<(), SqlError> {
        if self.is_read_only() {
            return Err(SqlError::new(
                SqlState::READ_ONLY_SQL_TRANSACTION,
                format!("cannot execute {function}() in a read-only transaction"),
            ));
        }
        Ok(())
    }
}

impl SessionAccess for StatementContext {
    fn session_role(&self) -> Oid {
        self.read_values(|values| values.identity.session.0)
    }

    fn current_database(&self) -> &str {
        self.catalog.database_name()
    }

    fn current_query(&self) -> Arc<str> {
        Arc::clone(&self.shared.query.lock())
    }

    fn backend_pid(&self) -> i32 {
        self.shared.pid
    }

    fn endpoints(&self) -> Option<Endpoints> {
        self.shared.connection.map(|(ends, _)| ends)
    }

    fn set_setting(
        &self,
        name: &str,
        value: Option<&str>,
        local: bool,
    ) -> Result<String, SqlError> {
        self.set_config(name, value, local)?;
        Ok(self.show(name).unwrap_or_default())
    }

    fn prepared_statements(&self) -> Vec<ListedStatement> {
        self.shared.prevent_replay();
        self.shared
            .listed_statements
            .lock()
            .values()
            .cloned()
            .collect()
    }

    fn cursors(&self) -> Vec<ListedCursor> {
        self.shared.prevent_replay();
        let mut all = self.shared.cursor_keys.listed();
        all.extend(self.shared.state().cursors.listed());
        all
    }

    fn advisory(&self, call: AdvisoryCall) -> Result<bool, SqlError> {
        self.txn.iter().try_for_each(Txn::require_fresh_start)?;
        wait_blocking(self.interrupts.run(advisory::call(&self.shared, call)))
    }

    fn notice(&self, notice: SqlError) {
        self.shared.notice(notice);
    }

    fn random_u64(&self) -> u64 {
        let seeded = &mut self.shared.state().seeded_random;
        seeded.as_mut().map_or_else(rand::random, Rng::next_u64)
    }

    fn sleep(&self, micros: i64) -> Result<(), SqlError> {
        self.txn.iter().try_for_each(Txn::require_fresh_start)?;
        let span = Duration::from_micros(u64::try_from(micros).unwrap_or(0));
        self.shared.activity.lock().state = BackendState::Sleeping;
        let slept = wait_blocking(self.interrupts.run(async {
            tokio::time::sleep(span).await;
            Ok(())
        }));
        self.shared.activity.lock().state = BackendState::Active;
        slept
    }
}

impl TransactionAccess for StatementContext {
    fn transaction_id(&self) -> Result<i64, SqlError> {
        // Ids ascend in real time.
        self.txn()?.require_fresh_start()?;
        transaction_id(self.txn()?.start_timestamp())
    }

    fn row_writer(&self, table: Oid, key: &[u8]) -> Result<Option<i64>, SqlError> {
        let Some(table) = self.catalog.tables.get(&table) else {
            return Ok(None);
        };
        let (txn, prefix) = (self.txn()?, key::prefix(table.storage, key::PRIMARY));
        let key = Key::from([&prefix[..], key].concat());
        let writer = async { Ok(txn.writer_of(&key).await?) };
        let start = wait_blocking(self.interrupts.run(writer))?;
        start.map(transaction_id).transpose()
    }

    fn cursor_key(&self, cursor: &str, table: Oid, at: i16) -> Result<Option<Datum>, SqlError> {
        let name = self.catalog.tables.get(&table).map_or("", |t| &t.name);
        let of_function = self
            .shared
            .state()
            .cursors
            .find(cursor)
            .map(CursorRows::key);
        match of_function {
            Some(key) => key.value((table, at), name),
            None => self.shared.cursor_keys.value(cursor, (table, at), name),
        }
    }

    fn large_objects(&self, call: LargeObjectCall<'_>) -> Result<Vec<Vec<Datum>>, SqlError> {
        self.call_large_object(call)
    }

    fn snapshot(&self) -> Result<Snapshot, SqlError> {
        Err(SqlError::unsupported("function pg_current_snapshot"))
    }

    fn export_snapshot(&self) -> Result<String, SqlError> {
        self.shared.prevent_replay();
        self.txn()?.require_fresh_start()?;
        Ok(snapshot_name(self.txn()?.read_timestamp()))
    }
}

impl SequenceAccess for StatementContext {
    fn sequence_next(&self, sequence: Oid) -> Result<i64, SqlError> {
        self.check_sequence_writable(sequence, "nextval")?;
        let desc = self.lock_sequence(self.sequence(sequence, DRAWING)?)?;
        let engine = &self.shared.engine;
        let position = self.shared.call_sequence(&desc, SequenceCall::Next, || {
            let last = self
                .shared
                .sequences_of(&desc)
                .next(&engine.db, &self.catalog, &desc)?;
            Ok(Position { last, called: true })
        })?;
        Ok(position.last)
    }

    fn sequence_current(&self, sequence: Option<Oid>) -> Result<i64, SqlError> {
        let not_yet = |what: String| {
            SqlError::new(
                SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                format!("{what} is not yet defined in this session"),
            )
        };
        let value_of = |oid: Oid| self.shared.state().sequences().current.get(&oid).copied();
        let Some(oid) = sequence else {
            let last = self.shared.state().sequences().last;
            let last = last.filter(|oid| self.catalog.sequences.contains_key(oid));
            last.map(|oid| self.sequence(oid, READING)).transpose()?;
            return last
                .and_then(value_of)
                .ok_or_else(|| not_yet("lastval".to_owned()));
        };
        let desc = self.sequence(oid, READING)?;
        value_of(oid).ok_or_else(|| not_yet(format!("currval of sequence \"{}\"", desc.name)))
    }

    fn sequence_set(&self, sequence: Oid, last: i64, called: bool) -> Result<i64, SqlError> {
        self.check_sequence_writable(sequence, "setval")?;
        self.txn.iter().try_for_each(Txn::require_fresh_start)?;
        let (shared, desc) = (
            &self.shared,
            self.lock_sequence(self.sequence(sequence, Privileges::UPDATE)?)?,
        );
        let position = Position { last, called };
        shared.call_sequence(&desc, SequenceCall::Set(position), || {
            shared.sequences_of(&desc).set(
                &shared.engine.db,
                self.catalog.database,
                &desc,
                position,
                &shared.advisory.fence()?,
            )?;
            if desc.schema != TEMPORARY {
                let storage = desc.storage;
                wait_blocking(shared.forget_sequence_on_peers(ForgetSequenceRequest { storage }));
            }
            Ok(position)
        })?;
        Ok(last)
    }

    fn sequence_position(&self, sequence: Oid) -> Result<(i64, bool), SqlError> {
        let (shared, desc) = (&self.shared, self.sequence(sequence, READING)?);
        let position = shared.call_sequence(&desc, SequenceCall::Read, || {
            let reading = shared
                .sequences_of(&desc)
                .position(&shared.engine.db, &desc);
            wait_blocking(self.interrupts.run(reading))
        })?;
        Ok((position.last, position.called))
    }
}

impl NotificationAccess for StatementContext {
    fn notify(&self, channel: &str, payload: &str) -> Result<(), SqlError> {
        self.shared.channels.send(channel, payload)
    }

    fn listening_channels(&self) -> Vec<Arc<str>> {
        self.shared.channels.active()
    }

    fn notification_queue_usage(&self) -> f64 {
        self.shared.engine.notifier.usage()
    }
}

impl ClusterAccess for StatementContext {
    fn replication(
        &self,
        call: ReplicationCall,
        args: &[Datum],
    ) -> Result<Vec<Vec<Datum>>, SqlError> {
        self.txn.iter().try_for_each(Txn::require_fresh_start)?;
        match (self.shared.engine.replication(), call) {
            (Err(_), ReplicationCall::View(_)) => Ok(Vec::new()),
            (host, _) => host?.call(self, call, args),
        }
    }

    fn jobs(&self) -> Result<Vec<(JobRecord, JobProgress)>, SqlError> {
        self.shared.prevent_replay();
        wait_blocking(self.interrupts.run(self.shared.engine.all_jobs()))
    }

    fn node_start_time(&self) -> i64 {
        self.shared.engine.start_time
    }

    fn blocking_pids(&self, backend: i32) -> Result<Vec<i32>, SqlError> {
        let node = self.shared.engine.db.node();
        let locks = wait_blocking(
            self.interrupts
                .run(async { Ok(node.txn_context.locks().await) }),
        )?;
        Ok(blocking_sessions(&locks, backend))
    }

    fn backends(&self) -> Result<Vec<Backend>, SqlError> {
        self.shared.prevent_replay();
        let all = self.shared.backends(BackendsRequest::default());
        wait_blocking(self.interrupts.run(all.map(Ok)))
    }

    fn backends_with_progress(&self) -> Result<Vec<Backend>, SqlError> {
        wait_blocking(
            self.interrupts
                .run(self.shared.backends_with_progress().map(Ok)),
        )
    }

    fn statement_statistics(&self) -> Result<Vec<StatementStatistics>, SqlError> {
        let all = self.shared.statistics(StatisticsRequest::default());
        wait_blocking(self.interrupts.run(all.map(Ok)))
    }

    fn statement_traffic(&self) -> Result<Vec<StatementTraffic>, SqlError> {
        self.shared.prevent_replay();
        wait_blocking(self.interrupts.run(self.shared.traffic().map(Ok)))
    }

    fn statement_conflicts(&self) -> Result<Vec<StatementConflicts>, SqlError> {
        // A replay counts as a retry, and so changes these rows.
        self.shared.prevent_replay();
        wait_blocking(self.interrupts.run(self.shared.conflicts().map(Ok)))
    }

    fn dropped_tables(&self) -> Result<Vec<DroppedTable>, SqlError> {
        self.shared.prevent_replay();
        let listing = self.shared.engine.dropped_tables(self.catalog.database);
        wait_blocking(self.interrupts.run(listing))
    }

    fn prepared_transactions(&self) -> Result<Vec<PreparedTransaction>, SqlError> {
        self.shared.prevent_replay();
        let listing = async { Ok(self.shared.engine.db.prepared().list().await?) };
        let describe = |txn: pontoon_kv::PreparedTxn| {
            let xid = transaction_id(txn.id)? & i64::from(u32::MAX);
            Ok(PreparedTransaction {
                xid: Oid(u32::try_from(xid).map_err(SqlError::internal)?),
                name: txn.name,
                prepared_at: txn.time_micros,
                owner: Oid(txn.user),
                database: Oid(txn.scope),
            })
        };
        let all = wait_blocking(self.interrupts.run(listing))?;
        all.into_iter().map(describe).collect()
    }

    fn reset_statistics(&self, filter: StatementFilter) -> Result<(), SqlError> {
        if !self.rights().is_superuser() {
            return Err(denied(
                "permission denied for function pg_stat_statements_reset",
            ));
        }
        self.txn.iter().try_for_each(Txn::require_fresh_start)?;
        self.shared.before_unrecorded_effect()?;
        let reset = self.shared.statistics(StatisticsRequest {
            reset: Some(filter),
        });
        wait_blocking(self.interrupts.run(reset.map(|_| Ok(()))))
    }

    fn stored_bytes(&self, object: StoredObject) -> Result<StoredBytes, SqlError> {
        wait_blocking(
            self.interrupts
                .run(self.shared.engine.stored_bytes(object).boxed()),
        )
    }

    fn signal(&self, backend: i32, signal: Signal, wait_max: Duration) -> Result<bool, SqlError> {
        if !self.rights().is_superuser() {
            let found = self.shared.backends(BackendsRequest {
                pid: Some(backend),
                signal: None,
            });
            match wait_blocking(self.interrupts.run(found.map(Ok)))?.first() {
                Some(found) => self
                    .rights()
                    .check_signal(found.role, signal == Signal::Cancel)?,
                None => {
                    self.shared.warn_of_unknown_pid(backend);
                    return Ok(false);
                }
            }
        }
        self.txn.iter().try_for_each(Txn::require_fresh_start)?;
        self.shared.before_unrecorded_effect()?;
        let signalled = self.shared.signal(backend, signal, wait_max);
        let is_done = wait_blocking(self.interrupts.run(signalled.map(Ok)))?;
        // The session may have signalled itself.
        self.interrupts.check().map(|()| is_done)
    }
}

impl UserCode for StatementContext {
    fn call_function(&self, callee: &UserCallee, args: &[Datum]) -> Result<Vec<Datum>, SqlError> {
        self.with_functions(|functions| functions.call(self, callee, args))
    }

    fn call_trigger(&self, call: &TriggerCall<'_>) -> Result<Datum, SqlError> {
        self.with_functions(|functions| functions.call_trigger(self, call))
    }

    fn event_rows(&self) -> Option<Arc<EventRows>> {
        self.functions.as_ref()?.event_rows()
    }

    fn trigger_depth(&self) -> i32 {
        self.functions.as_ref().map_or(0, |own| own.trigger_depth()) + i32::from(self.is_in_action)
    }

    fn check_domains(&self, values: &[Datum], ty: Oid) -> Result<(), SqlError> {
        let cx = BindContext {
            catalog: &self.catalog,
            search_path: &[],
            params: &[],
            eval: self,
            virtual_table: |_, _| None,
        };
        let test = cx.bind(|binder| binder.cast_to_domain(Expr::Param(0, PgType::new(ty)), ty))?;
        values
            .chunks(1)
            .try_for_each(|value| eval(&test, &NoRow, self, value).map(drop))
    }
}

impl WriteSupport for StatementContext {
    fn acting_as(&self, role: Oid) -> Option<Arc<dyn EvalContext>> {
        if role == self.current_role() {
            return None;
        }
        let values = acting_as(&self.values, role, &self.catalog);
        Some(Arc::new(Self {
            values,
            ..self.clone()
        }))
    }

    fn within_action(&self) -> Option<Arc<dyn EvalContext>> {
        Some(Arc::new(Self {
            is_in_action: true,
            ..self.clone()
        }))
    }

    fn report_progress(&self, progress: Option<Progress>) {
        self.shared.activity.lock().progress = progress;
    }
}

impl StatementContext {
    fn with_functions<T>(
        &self,
        call: impl FnOnce(&dyn FunctionRunner) -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        let functions = self.functions.as_deref();
        let functions = functions.ok_or_else(no_functions)?;
        let before = self.shared.values();
        let result = call(functions)?;
        if !Arc::ptr_eq(&before, self.shared.settings().current()) {
            self.settings_changed.set();
        }
        Ok(result)
    }
}
