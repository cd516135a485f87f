//! [`SharedSession`], the state that a session shares with its statements, and [`StatementContext`], through
//! which a statement's SQL functions see the session, the transaction and the catalog.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{SystemTime, UNIX_EPOCH};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use pontoon_base::error::{Severity, SqlError};
use pontoon_base::interrupt::{CancelHandle, Interrupts};
use pontoon_catalog::CatalogCache;
use pontoon_catalog::desc::{CatalogSnapshot, SequenceDesc};
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_catalog::settings::ignored::notice_of_assignment;
use pontoon_catalog::settings::modes::DeclaredModes;
use pontoon_catalog::settings::values::{SavedSettings, SettingValues, Settings};
use pontoon_catalog::settings::variables::check_settable;
use pontoon_catalog::types::type_scope::TypeScope;
use pontoon_exec::integrity::Deferred;
use pontoon_exec::write::table_lock::TransactionLocks;
use pontoon_kv::{Timestamp, Txn};
use pontoon_parse::TEMPORARY_SCHEMA_NAME;
use pontoon_pg_catalog::{system_relation_name, system_relation_oid};
use pontoon_plan::result::SideMessage;
use pontoon_types::context::backend::{Activity, Encryption, Endpoints, ListedStatement};
use pontoon_types::context::catalog::{CatalogFunction, CatalogLookup};
use pontoon_types::context::eval::{Clock, EvalContext, SettingSource};
use pontoon_types::context::services::Services;
use pontoon_types::datetime::{DateStyle, IntervalStyle, Zone};
use pontoon_types::defined::user_function::{EventRows, TriggerCall, UserCallee};
use pontoon_types::encoding::Encoding;
use pontoon_types::{Datum, Oid, UserTypes};
use rand::SeedableRng;
use rand_xoshiro::Xoroshiro128StarStar;

use super::catalog_view::SnapshotCatalog;
use super::cursors::cursor_keys::CursorKeys;
use super::identity::is_role_variable;
use super::notifications::channels::Channels;
use super::sequence_calls::SequenceCalls;
use super::sequences::Sequences;
use super::session_locks::advisory::AdvisoryLocks;
use super::session_locks::lock_log::STATEMENT_LOG;
use super::session_locks::table_lock::MarkedTables;
use super::set_config::SettingsChanged;
use super::state::{RetryFlags, SessionState};
use super::termination::Termination;
use crate::dependencies::UsedTables;
use crate::node::Engine;
use crate::replication::SessionReplication;
use crate::run::Runner;
use crate::temporary::TemporaryObjects;

/// State that a session shares with its statements.
pub struct SharedSession {
    pub engine: Arc<Engine>,
    /// The catalog of the session's database.
    pub catalog: Arc<CatalogCache>,
    pub termination: Termination,
    /// Addresses and connection time in microseconds since 1970; `None` for an internal session.
    pub connection: Option<(Endpoints, i64)>,
    pub encryption: Option<Encryption>,
    pub activity: Mutex<Activity>,
    /// `current_query()`: the whole query string, or the text of the prepared statement that runs.
    pub query: Mutex<Arc<str>>,
    /// The role that has logged in, and its name at that time.
    pub login_role: Oid,
    pub(crate) user: String,
    pub pid: i32,
    pub(super) state: Mutex<SessionState>,
    pub cancel: CancelHandle,
    pub advisory: AdvisoryLocks,
    /// Constraint checks deferred to the end of the transaction.
    pub deferred: Arc<Deferred>,
    /// The object locks of the open transaction.
    pub locks: Arc<TransactionLocks>,
    pub(super) snapshot_catalog: Mutex<SnapshotCatalog>,
    /// The tables from which its schema changes keep writers out.
    pub(crate) marked_tables: MarkedTables,
    pub temporary: TemporaryObjects,
    pub cursor_keys: CursorKeys,
    /// What the open or the last transaction has used, also in its functions, for the detail of a conflict.
    pub used_tables: Mutex<UsedTables>,
    /// The rows of `pg_prepared_statements`, by name.
    pub listed_statements: Mutex<BTreeMap<String, ListedStatement>>,
    pub channels: Channels,
    /// Unset until the session uses logical replication.
    pub replication: OnceLock<Box<dyn SessionReplication>>,
    /// Notices queued for the client.
    pub(super) messages: Mutex<Vec<SideMessage>>,
    /// Locked before `state`.
    pub(super) sequence_calls: Mutex<SequenceCalls>,
    pub(super) retry: RetryFlags,
    /// Set when a statement reads the clock or uses a service of the session.
    pub was_consulted: AtomicBool,
}

impl SharedSession {
    pub fn new(engine: Arc<Engine>, database: Oid, pid: i32, settings: Settings) -> Self {
        let (login_role, user) = settings.current().identity.session.clone();
        Self {
            login_role,
            catalog: engine.catalogs.of(database),
            locks: Arc::new(TransactionLocks::new(&engine.db, pid, database)),
            channels: Channels::new(&engine.notifier, database),
            termination: Termination::default(),
            replication: OnceLock::new(),
            connection: None,
            encryption: None,
            activity: Mutex::default(),
            used_tables: Mutex::default(),
            query: Mutex::default(),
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
            was_consulted: AtomicBool::default(),
        }
    }

    /// The allocator for `sequence`: the session's if it is temporary, otherwise the node's.
    pub fn sequences_of(&self, sequence: &SequenceDesc) -> &Sequences {
        match sequence.schema {
            TEMPORARY => &self.temporary.sequences,
            _ => &self.engine.sequences,
        }
    }

    /// The current values of the session's settings.
    #[inline]
    pub fn values(&self) -> Arc<SettingValues> {
        Arc::clone(self.settings().current())
    }

    /// A variable of the node or of the session, as SHOW prints it.
    pub fn show(&self, name: &str) -> Option<String> {
        let of_node = self.engine.listener.get().and_then(|own| own.show(name));
        of_node
            .or_else(|| self.locale_setting(name))
            .or_else(|| self.settings().show(name))
    }

    /// `lc_collate` or `lc_ctype`, which are those of the database.
    fn locale_setting(&self, name: &str) -> Option<String> {
        let is_collate = name.eq_ignore_ascii_case("lc_collate");
        let catalog =
            (is_collate || name.eq_ignore_ascii_case("lc_ctype")).then(|| self.catalog.latest())?;
        let locale = &catalog.databases.0.get(&catalog.database)?.locale;
        Some(
            if is_collate {
                &locale.collate
            } else {
                &locale.ctype
            }
            .clone(),
        )
    }

    /// SET, or SET LOCAL if `local`; a `value` of `None` is RESET. `catalog` decides whether the session
    /// may set a [guarded](super::identity::is_guarded_variable) variable.
    pub fn assign(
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
            // The generator and the scale of the seed are PostgreSQL's, and so is the sequence.
            #[expect(
                clippy::cast_possible_truncation,
                reason = "the seed is between -1 and 1"
            )]
            let scaled = (seed * ((1_u64 << 52) - 1) as f64) as i64;
            self.state().seeded_random =
                Some(Xoroshiro128StarStar::seed_from_u64(scaled.cast_unsigned()));
        }
        Ok(())
    }

    /// Tells the client if a variable that it has just set has no effect.
    pub fn note_assignment(&self, name: &str, value: Option<&str>) {
        if let Some(notice) = value.and_then(|value| notice_of_assignment(name, value)) {
            self.notice(notice);
        }
    }

    /// Queues a notice or warning for the client, subject to `client_min_messages`.
    pub fn notice(&self, notice: SqlError) {
        if self.admit(&notice) {
            self.messages.lock().push(SideMessage::Notice(notice));
        }
    }

    /// The same for RAISE, which can show the client what a function has read.
    pub fn raise(&self, notice: SqlError) {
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
    pub fn notice_all(&self, notices: &[SqlError]) {
        for notice in notices {
            self.notice(notice.clone());
        }
    }

    /// Drains the queued notices and parameter reports.
    pub fn take_messages(&self) -> Vec<SideMessage> {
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
    pub fn end_transaction(&self) {
        self.settings().end_transaction();
        self.clear_transaction_state();
    }

    /// Restores the variables and clears per-transaction state after a rollback.
    pub fn end_rolled_back_transaction(&self, settings: &SavedSettings) {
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
pub fn now_micros() -> i64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .ok()
        .and_then(|d| i64::try_from(d.as_micros()).ok())
        .unwrap_or(0)
}

/// Runs user-defined functions, whose statements need a session.
pub trait FunctionRunner: Send + Sync {
    fn call(
        &self,
        cx: &StatementContext,
        callee: &UserCallee,
        args: &[Datum],
    ) -> Result<Vec<Datum>, SqlError>;

    fn call_trigger(
        &self,
        cx: &StatementContext,
        call: &TriggerCall<'_>,
    ) -> Result<Datum, SqlError>;

    fn trigger_depth(&self) -> i32;

    fn event_rows(&self) -> Option<Arc<EventRows>>;

    /// Fails unless the statement can keep or undo what the built-in `function` writes.
    fn check_may_write(&self, function: &str) -> Result<(), SqlError>;

    /// A catalog that has the tables of large objects.
    fn add_large_object_tables<'a>(
        &self,
        cx: &'a StatementContext,
    ) -> BoxFuture<'a, Result<Arc<CatalogSnapshot>, SqlError>>;
}

/// The evaluation context of one statement.
#[derive(Clone)]
pub struct StatementContext {
    pub shared: Arc<SharedSession>,
    pub catalog: Arc<CatalogSnapshot>,
    /// The session's settings.
    pub values: Arc<SettingValues>,
    pub interrupts: Interrupts,
    /// Start of the transaction. Like `statement_time`, in microseconds since 1970.
    pub transaction_time: i64,
    pub statement_time: i64,
    pub modes: DeclaredModes,
    pub read_only: bool,
    /// `None` where values are only converted, as the parameters and results of the extended protocol are.
    pub txn: Option<Txn>,
    pub functions: Option<Arc<dyn FunctionRunner>>,
    pub settings_changed: SettingsChanged,
    /// It runs the action of a foreign key.
    pub is_in_action: bool,
}

impl StatementContext {
    pub fn txn(&self) -> Result<&Txn, SqlError> {
        let txn = self.txn.as_ref();
        txn.ok_or_else(|| SqlError::unsupported("a function of the transaction here"))
    }

    /// The runner for further statements within this one.
    pub fn runner(&self) -> Result<Runner, SqlError> {
        Ok(Runner {
            shared: Arc::clone(&self.shared),
            txn: self.txn()?.clone(),
            values: Arc::clone(&self.values),
            interrupts: self.interrupts.clone(),
            transaction_time: self.transaction_time,
            statement_time: self.statement_time,
            modes: self.modes,
            read_only: self.read_only,
            source_as_of: None,
            functions: self.functions.clone(),
            variables: None,
        })
    }

    /// Value of a variable as SHOW prints it.
    pub(crate) fn show(&self, name: &str) -> Option<String> {
        let mode = self.modes.show(name, self.is_read_only());
        mode.or_else(|| self.shared.show(name))
    }
}

impl EvalContext for StatementContext {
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

    fn check_cancelled(&self) -> Result<(), SqlError> {
        self.interrupts.check()
    }

    fn clock(&self) -> &dyn Clock {
        self.shared.was_consulted.store(true, Ordering::Relaxed);
        self
    }

    fn services(&self) -> Services<'_> {
        self.shared.was_consulted.store(true, Ordering::Relaxed);
        Services {
            session: Some(self),
            transaction: Some(self),
            sequences: Some(self),
            notifications: Some(self),
            cluster: Some(self),
            user_code: Some(self),
            writes: Some(self),
        }
    }
}

impl Clock for StatementContext {
    fn transaction_time(&self) -> i64 {
        self.transaction_time
    }

    fn statement_time(&self) -> i64 {
        self.statement_time
    }

    fn clock_time(&self) -> i64 {
        now_micros()
    }
}

impl SettingSource for StatementContext {
    fn time_zone(&self) -> Zone {
        self.read_values(|values| values.time_zone)
    }

    fn extra_float_digits(&self) -> pontoon_types::io::ExtraDigits {
        pontoon_types::io::ExtraDigits(self.read_values(|values| values.extra_float_digits))
    }

    fn setting(&self, name: &str) -> Option<String> {
        self.show(name)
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

    fn escapes_bytea(&self) -> bool {
        self.read_values(|values| values.escapes_bytea)
    }

    fn client_encoding(&self) -> Option<Encoding> {
        self.values.client_encoding
    }

    fn lock_timeout_ms(&self) -> u64 {
        self.values.lock_timeout_ms
    }

    fn is_replica(&self) -> bool {
        self.values.is_replica
    }

    fn is_applying(&self) -> bool {
        let functions = self.functions.as_ref();
        self.values.is_applying && functions.is_none_or(|own| own.trigger_depth() == 0)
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

    fn role_name(&self, oid: Oid) -> Option<String> {
        self.catalog.roles.get(oid).map(|role| role.name.clone())
    }

    fn describe(&self, function: CatalogFunction, args: &[Datum]) -> Result<Datum, SqlError> {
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
pub fn snapshot_name(at: Timestamp) -> String {
    format!("{:08X}-{:08X}-1", at.0 >> 32, at.0 & 0xffff_ffff)
}

/// Parses a [`snapshot_name`].
pub fn snapshot_named(name: &str) -> Option<Timestamp> {
    let (high, low) = name.strip_suffix("-1")?.split_once('-')?;
    let number = |part| u32::from_str_radix(part, 16).ok().map(u64::from);
    let at = Timestamp((number(high)? << 32) | number(low)?);
    (snapshot_name(at) == name).then_some(at)
}
