//! [`SharedSession`], the state that a session shares with its statements, and [`StatementContext`], through
//! which a statement's SQL functions see the session, the transaction and the catalog.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::FutureExt;
use parking_lot::Mutex;
use pontoon_base::error::{Severity, SqlError, SqlState};
use pontoon_base::interrupt::{CancelHandle, Interrupts};
use pontoon_base::privileges::Privileges;
use pontoon_bind::BindContext;
use pontoon_bind::tree::Expr;
use pontoon_catalog::CatalogCache;
use pontoon_catalog::access::rights::{Rights, denied, denied_for};
use pontoon_catalog::access::securable::Securable;
use pontoon_catalog::desc::{CatalogSnapshot, Relation, SequenceDesc};
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_catalog::settings::modes::DeclaredModes;
use pontoon_catalog::settings::values::{SavedSettings, SettingValues, Settings};
use pontoon_catalog::settings::variables::check_settable;
use pontoon_catalog::table::key;
use pontoon_catalog::types::type_scope::TypeScope;
use pontoon_exec::integrity::Deferred;
use pontoon_exec::remote::{BackendsRequest, ForgetSequenceRequest, StatisticsRequest};
use pontoon_exec::write::table_lock::TransactionLocks;
use pontoon_kv::concurrency::blocking_sessions;
use pontoon_kv::{Key, StoredBytes, Timestamp, Txn};
use pontoon_parse::TEMPORARY_SCHEMA_NAME;
use pontoon_pg_catalog::{system_relation_name, system_relation_oid};
use pontoon_plan::eval::{NoRow, eval};
use pontoon_plan::result::SideMessage;
use pontoon_types::context::advisory::AdvisoryCall;
use pontoon_types::context::backend::{
    Activity, Backend, BackendState, Encryption, Endpoints, ListedCursor, ListedStatement,
    Progress, Signal,
};
use pontoon_types::context::statistics::{StatementFilter, StatementStatistics};
use pontoon_types::context::stored::StoredObject;
use pontoon_types::datetime::{DateStyle, IntervalStyle, Zone};
use pontoon_types::encoding::Encoding;
use pontoon_types::registry::{CatalogLookup, EvalContext};
use pontoon_types::{Datum, Oid, PgType, UserTypes};
use rand::rngs::SmallRng;
use rand::{RngCore, SeedableRng};

use super::advisory::{self, AdvisoryLocks};
use super::cancel::wait_blocking;
use super::catalog_view::SnapshotCatalog;
use super::channels::Channels;
use super::cursor_keys::CursorKeys;
use super::identity::{acting_as, is_role_variable};
use super::lock_log::STATEMENT_LOG;
use super::sequence_calls::{SequenceCall, SequenceCalls};
use super::sequences::{Position, Sequences};
use super::set_config::SettingsChanged;
use super::state::{RetryFlags, SessionState};
use super::table_lock::MarkedTables;
use super::termination::Termination;
use crate::engine::node::Engine;
use crate::engine::temporary::TemporaryObjects;

/// State that a session shares with its statements.
pub(crate) struct SharedSession {
    pub(crate) engine: Arc<Engine>,
    /// The catalog of the session's database.
    pub(crate) catalog: Arc<CatalogCache>,
    pub(crate) termination: Termination,
    /// Addresses and connection time in microseconds since 1970; `None` for an internal session.
    pub(crate) connection: Option<(Endpoints, i64)>,
    pub(crate) encryption: Option<Encryption>,
    pub(crate) activity: Mutex<Activity>,
    /// The role that has logged in, and its name at that time.
    pub(crate) login_role: Oid,
    pub(crate) user: String,
    pub(crate) pid: i32,
    pub(super) state: Mutex<SessionState>,
    pub(crate) cancel: CancelHandle,
    pub(crate) advisory: AdvisoryLocks,
    /// Constraint checks deferred to the end of the transaction.
    pub(crate) deferred: Arc<Deferred>,
    /// The object locks of the open transaction.
    pub(crate) locks: Arc<TransactionLocks>,
    pub(super) snapshot_catalog: Mutex<SnapshotCatalog>,
    /// The tables from which its schema changes keep writers out.
    pub(crate) marked_tables: MarkedTables,
    pub(crate) temporary: TemporaryObjects,
    pub(crate) cursor_keys: CursorKeys,
    /// The rows of `pg_prepared_statements`, by name.
    pub(crate) listed_statements: Mutex<BTreeMap<String, ListedStatement>>,
    pub(crate) channels: Channels,
    /// Notices queued for the client.
    pub(super) messages: Mutex<Vec<SideMessage>>,
    /// Locked before `state`.
    pub(super) sequence_calls: Mutex<SequenceCalls>,
    pub(super) retry: RetryFlags,
}

/// The privileges of which one is needed for `nextval`, and for reading the state of a sequence.
const DRAWING: Privileges = Privileges::USAGE.with(Privileges::UPDATE);
const READING: Privileges = Privileges::USAGE.with(Privileges::SELECT);

impl SharedSession {
    pub(crate) fn new(engine: Arc<Engine>, database: Oid, pid: i32, settings: Settings) -> Self {
        let (login_role, user) = settings.current().identity.session.clone();
        Self {
            login_role,
            catalog: engine.catalogs.of(database),
            locks: Arc::new(TransactionLocks::new(&engine.db, pid, database)),
            channels: Channels::new(&engine.notifier, database),
            termination: Termination::default(),
            connection: None,
            encryption: None,
            activity: Mutex::default(),
            engine,
            user,
            pid,
            state: Mutex::new(SessionState::new(settings)),
            cancel: CancelHandle::default(),
            advisory: AdvisoryLocks::default(),
            deferred: Arc::default(),
            snapshot_catalog: Mutex::default(),
            marked_tables: MarkedTables::default(),
            temporary: TemporaryObjects::default(),
            cursor_keys: CursorKeys::default(),
            listed_statements: Mutex::default(),
            messages: Mutex::default(),
            sequence_calls: Mutex::default(),
            retry: RetryFlags::default(),
        }
    }

    /// The allocator for `sequence`: the session's if it is temporary, otherwise the node's.
    pub(crate) fn sequences_of(&self, sequence: &SequenceDesc) -> &Sequences {
        match sequence.schema {
            TEMPORARY => &self.temporary.sequences,
            _ => &self.engine.sequences,
        }
    }

    /// The current values of the session's settings.
    pub(crate) fn values(&self) -> Arc<SettingValues> {
        Arc::clone(self.settings().current())
    }

    /// SET, or SET LOCAL if `local`; a `value` of `None` is RESET. `catalog` decides whether the session
    /// may set a [guarded](super::identity::is_guarded_variable) variable.
    pub(crate) fn assign(
        &self,
        name: &str,
        value: Option<&str>,
        local: bool,
        catalog: &CatalogSnapshot,
    ) -> Result<(), SqlError> {
        if is_role_variable(name) {
            return self.assign_role(name, value, local, catalog);
        }
        check_settable(
            name,
            catalog
                .rights(self.values().identity.current())
                .is_superuser(),
        )?;
        self.settings().assign(name, value, local, false)?;
        if name.eq_ignore_ascii_case("seed") {
            let seed: f64 = value.and_then(|v| v.trim().parse().ok()).unwrap_or(0.0);
            self.state().seeded_random = Some(SmallRng::seed_from_u64(seed.to_bits()));
        }
        Ok(())
    }

    /// Queues a notice or warning for the client, subject to `client_min_messages`.
    pub(crate) fn notice(&self, notice: SqlError) {
        if self.admit(&notice) {
            self.messages.lock().push(SideMessage::Notice(notice));
        }
    }

    /// The same for RAISE, which can show the client what a function has read.
    pub(crate) fn raise(&self, notice: SqlError) {
        if self.admit(&notice) {
            self.state()
                .note_effect((&notice.message, &notice.detail, &notice.hint));
            self.messages.lock().push(SideMessage::Notice(notice));
        }
    }

    /// Logs a notice of the level LOG. Returns whether the client receives the notice.
    fn admit(&self, notice: &SqlError) -> bool {
        let values = self.values();
        let level = || values.value("client_min_messages").unwrap_or_default();
        match notice.severity {
            Severity::Info => true,
            Severity::Notice => values.notices,
            Severity::Debug => level().starts_with("debug"),
            Severity::Log => {
                tracing::info!(target: STATEMENT_LOG, pid = self.pid, "{}", notice.message);
                values.notices && level() != "notice"
            }
            Severity::Warning | Severity::Error | Severity::Fatal => values.warnings,
        }
    }

    /// Queues several notices.
    pub(crate) fn notice_all(&self, notices: &[SqlError]) {
        for notice in notices {
            self.notice(notice.clone());
        }
    }

    /// Drains the queued notices and parameter reports.
    pub(crate) fn take_messages(&self) -> Vec<SideMessage> {
        let mut messages = std::mem::take(&mut *self.messages.lock());
        let reports = self.settings().take_reports();
        messages.extend(
            reports
                .into_iter()
                .map(|(name, v)| SideMessage::Parameter(name, v)),
        );
        messages
    }

    /// Clears per-transaction state after a commit.
    pub(crate) fn end_transaction(&self) {
        self.settings().end_transaction();
        self.clear_transaction_state();
    }

    /// Restores the variables and clears per-transaction state after a rollback.
    pub(crate) fn end_rolled_back_transaction(&self, settings: &SavedSettings) {
        self.settings().restore(settings);
        self.clear_transaction_state();
    }

    fn clear_transaction_state(&self) {
        self.channels.end_transaction();
        self.deferred.clear();
        self.release_locks();
        *self.snapshot_catalog.lock() = SnapshotCatalog::default();
        self.clear_retry_state();
    }
}

/// Microseconds since 1970.
pub(crate) fn now_micros() -> i64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .ok()
        .and_then(|d| i64::try_from(d.as_micros()).ok())
        .unwrap_or(0)
}

/// Implements the methods of [`EvalContext`] for user-defined functions, whose statements need a session.
pub(crate) trait FunctionRunner: Send + Sync {
    fn call(&self, cx: &StatementContext, args: &[Datum]) -> Result<Vec<Datum>, SqlError>;

    fn is_changed_by_caller(&self, table: Oid) -> bool;
}

/// The evaluation context of one statement.
#[derive(Clone)]
pub(crate) struct StatementContext {
    pub(crate) shared: Arc<SharedSession>,
    pub(crate) catalog: Arc<CatalogSnapshot>,
    /// The session's settings.
    pub(crate) values: Arc<SettingValues>,
    pub(crate) interrupts: Interrupts,
    /// Start of the transaction. Like `statement_time`, in microseconds since 1970.
    pub(crate) transaction_time: i64,
    pub(crate) statement_time: i64,
    pub(crate) modes: DeclaredModes,
    pub(crate) read_only: bool,
    /// `None` where values are only converted, as the parameters and results of the extended protocol are.
    pub(crate) txn: Option<Txn>,
    pub(crate) functions: Option<Arc<dyn FunctionRunner>>,
    pub(crate) settings_changed: SettingsChanged,
}

/// The id of the transaction that started at a timestamp. Ids ascend with timestamps.
///
/// `xmin` has only the low 32 bits, in which a timestamp repeats every 16 seconds. Adding the milliseconds makes
/// them repeat no more often than random bits.
fn transaction_id(start: Timestamp) -> Result<i64, SqlError> {
    i64::try_from(start.0 + start.millis()).map_err(SqlError::internal)
}

impl StatementContext {
    pub(crate) fn txn(&self) -> Result<&Txn, SqlError> {
        let txn = self.txn.as_ref();
        txn.ok_or_else(|| SqlError::unsupported("a function of the transaction here"))
    }

    fn rights(&self) -> Rights<'_> {
        self.catalog.rights(self.current_role())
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

    fn check_writable(&self, function: &str) -> Result<(), SqlError> {
        if self.is_read_only() {
            return Err(SqlError::new(
                SqlState::READ_ONLY_SQL_TRANSACTION,
                format!("cannot execute {function}() in a read-only transaction"),
            ));
        }
        Ok(())
    }

    /// Value of a variable as SHOW prints it.
    pub(crate) fn show(&self, name: &str) -> Option<String> {
        let mode = self.modes.show(name, self.is_read_only());
        mode.or_else(|| self.shared.settings().show(name))
    }
}

impl EvalContext for StatementContext {
    fn transaction_time(&self) -> i64 {
        self.transaction_time
    }

    fn statement_time(&self) -> i64 {
        self.statement_time
    }

    fn clock_time(&self) -> i64 {
        now_micros()
    }

    fn time_zone(&self) -> Zone {
        self.read_values(|values| values.time_zone)
    }

    fn date_style(&self) -> DateStyle {
        self.read_values(|values| values.date_style)
    }

    fn interval_style(&self) -> IntervalStyle {
        self.read_values(|values| values.interval_style)
    }

    fn with_default_styles(&self) -> Option<Box<dyn EvalContext>> {
        let defaults = Default::default();
        if (self.date_style(), self.interval_style()) == defaults {
            return None;
        }
        let mut own = self.clone();
        let values = Arc::make_mut(&mut own.values);
        (values.date_style, values.interval_style) = defaults;
        Some(Box::new(own))
    }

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
        self.shared.cursor_keys.listed()
    }

    fn extra_float_digits(&self) -> pontoon_types::io::ExtraDigits {
        pontoon_types::io::ExtraDigits(self.read_values(|values| values.extra_float_digits))
    }

    fn setting(&self, name: &str) -> Option<String> {
        self.show(name)
    }

    fn lock_timeout_ms(&self) -> u64 {
        self.values.lock_timeout_ms
    }

    fn is_replica(&self) -> bool {
        self.values.is_replica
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

    fn sequence_next(&self, sequence: Oid) -> Result<i64, SqlError> {
        self.check_writable("nextval")?;
        let desc = self.lock_sequence(self.sequence(sequence, DRAWING)?)?;
        let engine = &self.shared.engine;
        let position = self.shared.call_sequence(&desc, SequenceCall::Next, || {
            let last =
                self.shared
                    .sequences_of(&desc)
                    .next(&engine.db, self.catalog.database, &desc)?;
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
        self.check_writable("setval")?;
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

    fn catalog(&self) -> &dyn CatalogLookup {
        self
    }

    fn types(&self) -> &dyn UserTypes {
        self
    }

    fn current_role(&self) -> Oid {
        match self.values.identity.definer {
            Some((owner, _)) => owner,
            None => self.read_values(|values| values.identity.current()),
        }
    }

    fn session_role(&self) -> Oid {
        self.read_values(|values| values.identity.session.0)
    }

    fn current_database(&self) -> &str {
        self.catalog.database_name()
    }

    fn backend_pid(&self) -> i32 {
        self.shared.pid
    }

    fn blocking_pids(&self, backend: i32) -> Result<Vec<i32>, SqlError> {
        let node = self.shared.engine.db.node();
        let locks = wait_blocking(
            self.interrupts
                .run(async { Ok(node.txn_context.locks().await) }),
        )?;
        Ok(blocking_sessions(&locks, backend))
    }

    fn endpoints(&self) -> Option<Endpoints> {
        self.shared.connection.map(|(ends, _)| ends)
    }

    fn node_start_time(&self) -> Option<i64> {
        Some(self.shared.engine.start_time)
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

    fn reset_statistics(&self, filter: StatementFilter) -> Result<(), SqlError> {
        if !self.rights().is_superuser() {
            return Err(denied(
                "permission denied for function pg_stat_statements_reset",
            ));
        }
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
        self.shared.before_unrecorded_effect()?;
        let signalled = self.shared.signal(backend, signal, wait_max);
        let is_done = wait_blocking(self.interrupts.run(signalled.map(Ok)))?;
        // The session may have signalled itself.
        self.interrupts.check().map(|()| is_done)
    }

    fn transaction_id(&self) -> Result<i64, SqlError> {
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
        self.shared.cursor_keys.value(cursor, (table, at), name)
    }

    fn client_encoding(&self) -> Option<Encoding> {
        self.values.client_encoding
    }

    fn export_snapshot(&self) -> Result<String, SqlError> {
        self.shared.prevent_replay();
        Ok(snapshot_name(self.txn()?.read_timestamp()))
    }

    fn advisory(&self, call: AdvisoryCall) -> Result<bool, SqlError> {
        wait_blocking(self.interrupts.run(advisory::call(&self.shared, call)))
    }

    fn call_function(&self, args: &[Datum]) -> Result<Vec<Datum>, SqlError> {
        let functions = self.functions.as_ref();
        let functions =
            functions.ok_or_else(|| SqlError::unsupported("a user-defined function here"))?;
        let before = self.shared.values();
        let result = functions.call(self, args)?;
        if !Arc::ptr_eq(&before, self.shared.settings().current()) {
            self.settings_changed.set();
        }
        Ok(result)
    }

    fn is_changed_by_caller(&self, table: Oid) -> bool {
        self.functions
            .as_ref()
            .is_some_and(|own| own.is_changed_by_caller(table))
    }

    fn notify(&self, channel: &str, payload: &str) -> Result<(), SqlError> {
        self.shared.channels.send(channel, payload)
    }

    fn listening_channels(&self) -> Vec<Arc<str>> {
        self.shared.channels.active()
    }

    fn notification_queue_usage(&self) -> f64 {
        self.shared.engine.notifier.usage()
    }

    fn random_u64(&self) -> u64 {
        let seeded = &mut self.shared.state().seeded_random;
        seeded
            .as_mut()
            .map_or_else(rand::random, SmallRng::next_u64)
    }

    fn check_cancelled(&self) -> Result<(), SqlError> {
        self.interrupts.check()
    }

    fn report_progress(&self, progress: Option<Progress>) {
        self.shared.activity.lock().progress = progress;
    }

    fn sleep(&self, micros: i64) -> Result<(), SqlError> {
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

pontoon_catalog::user_types_by_scope!(StatementContext);

impl TypeScope for StatementContext {
    fn lookup_role(&self) -> Option<Oid> {
        Some(self.current_role())
    }

    fn scope(&self) -> (&CatalogSnapshot, &[String]) {
        (&self.catalog, &self.values.search_path)
    }
}

impl CatalogLookup for StatementContext {
    fn relation_oid(&self, schema: Option<&str>, name: &str) -> Option<Oid> {
        match schema {
            Some(schema) => system_relation_oid(schema, name).or_else(|| {
                self.catalog
                    .relation_in(self.catalog.schema_named(schema)?, name)
            }),
            None => system_relation_oid("pg_catalog", name).or_else(|| {
                pontoon_catalog::names::path_schemas(&self.catalog, &self.values.search_path)
                    .find_map(|s| self.catalog.relation_in(s, name))
            }),
        }
    }

    fn relation_name(&self, oid: Oid) -> Option<(String, String, bool)> {
        let Some(relation) = self.catalog.relation(oid) else {
            let (schema, name) = system_relation_name(oid)?;
            return Some((schema.to_owned(), name.to_owned(), schema == "pg_catalog"));
        };
        let schema = self.catalog.schemas.get(&relation.schema())?.name.clone();
        let name = relation.name().to_owned();
        let visible = self.relation_oid(None, &name) == Some(oid);
        Some((schema, name, visible))
    }

    fn schema_oid(&self, name: &str) -> Option<Oid> {
        self.catalog.schema_named(name)
    }

    fn schema_name(&self, oid: Oid) -> Option<String> {
        self.catalog.schemas.get(&oid).map(|s| s.name.clone())
    }

    fn search_path(&self, implicit: bool) -> Vec<String> {
        let mut path: Vec<String> = self
            .values
            .search_path
            .iter()
            .filter(|n| self.catalog.schema_named(n).is_some())
            .cloned()
            .collect();
        if implicit && !path.iter().any(|n| n == "pg_catalog") {
            path.insert(0, "pg_catalog".to_owned());
        }
        if implicit
            && self
                .catalog
                .searches_temporary_first(&self.values.search_path)
        {
            path.insert(0, TEMPORARY_SCHEMA_NAME.to_owned());
        }
        path
    }

    fn describe(&self, function: &str, args: &[Datum]) -> Result<Datum, SqlError> {
        pontoon_pg_catalog::describe(
            &self.catalog,
            self,
            &self.values.search_path,
            function,
            args,
        )
    }
}

/// The result of `pg_export_snapshot`: the read timestamp `at`, formatted like PostgreSQL's snapshot ids.
pub(crate) fn snapshot_name(at: Timestamp) -> String {
    format!("{:08X}-{:08X}-1", at.0 >> 32, at.0 & 0xffff_ffff)
}

/// Parses a [`snapshot_name`].
pub(crate) fn snapshot_named(name: &str) -> Option<Timestamp> {
    let (high, low) = name.strip_suffix("-1")?.split_once('-')?;
    let number = |part| u32::from_str_radix(part, 16).ok().map(u64::from);
    let at = Timestamp((number(high)? << 32) | number(low)?);
    (snapshot_name(at) == name).then_some(at)
}
