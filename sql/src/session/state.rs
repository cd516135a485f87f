//! One connection's session: the server's entry points.
//!
//! The server runs the statements of a query string one after another ([`Session::run`]) or steps through the
//! extended protocol ([`super::portals::extended`]), and calls [`Session::finish`] at the end of the string or at
//! Sync. After it has sent an error it calls [`Session::fail`].

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use hashbrown::HashMap;
use pontoon_base::admission::{Admission, admit};
use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt::{CancelHandle, Interrupts};
use pontoon_bind::routines::variable::Variables;
use pontoon_bind::tree::BoundStatement;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_catalog::settings::modes::DeclaredModes;
use pontoon_engine::binding::EmbeddedBinding;
use pontoon_engine::context::{SharedSession, StatementContext, now_micros};
use pontoon_engine::cursors::later_rows::LaterRows;
use pontoon_engine::identity::with_usable_path;
use pontoon_engine::registry::Registration;
use pontoon_engine::run::{BoundExecutable, Runner};
use pontoon_engine::session_locks::lock_log::LockLog;
use pontoon_engine::set_config::SettingsChanged;
use pontoon_engine::termination::Termination;
use pontoon_exec as exec;
use pontoon_exec::unlocked::RowDemand;
use pontoon_kv::Timestamp;
use pontoon_parse::lexer;
use pontoon_parse::statement::StatementClass;
use pontoon_parse::{Parsed, Statement};
use pontoon_plan::result::{Outcome, SideMessage, TransactionStatus};
use pontoon_plpgsql::CallSite;
use pontoon_types::Oid;
use pontoon_types::registry::EvalContext;

use super::functions::calls::{Caller, Nesting};
use super::portals::extended::Portal;
use super::portals::named::NamedObjects;
use super::portals::prepared::Prepared;
use super::portals::recent::{RecentStatement, RecentStatements};
use super::retries::Opening;
use super::transaction::Transaction;
use crate::session::portals::prefetch::PipelinedStatement;

/// The statement to run.
#[derive(Clone)]
pub(crate) enum StatementToRun<'a> {
    /// An unprepared statement, bound at execution.
    Unprepared(&'a Statement),
    /// One that the session has run before.
    Recent(&'a RecentStatement),
    /// A prepared one.
    Prepared(Arc<Prepared>),
    /// One of a function.
    Embedded(&'a Statement, &'a EmbeddedBinding),
}

impl StatementToRun<'_> {
    pub(super) fn statement(&self) -> &Statement {
        match self {
            Self::Unprepared(statement) | Self::Embedded(statement, _) => statement,
            Self::Recent(recent) => &recent.parsed.statement,
            Self::Prepared(prepared) => &prepared.parsed.statement,
        }
    }

    /// The `statement` nested in this DECLARE or EXPLAIN, in its prepared form if it has one.
    pub(super) fn inner<'s>(&self, statement: &'s Statement) -> StatementToRun<'s> {
        let prepared = match self {
            Self::Unprepared(_) | Self::Recent(_) | Self::Embedded(..) => None,
            Self::Prepared(prepared) => prepared.inner.clone(),
        };
        prepared.map_or(
            StatementToRun::Unprepared(statement),
            StatementToRun::Prepared,
        )
    }

    pub(super) fn bound(
        &self,
        runner: &Runner,
        catalog: &Arc<CatalogSnapshot>,
    ) -> Result<BoundExecutable, SqlError> {
        match self {
            Self::Unprepared(statement) => runner.bind(catalog, statement, &[]),
            Self::Recent(recent) => recent.bound(runner, catalog, &[]),
            Self::Prepared(prepared) => prepared.bound(runner, catalog),
            Self::Embedded(statement, binding) => binding.bound(statement, runner, catalog),
        }
    }
}

/// A session.
pub struct Session {
    /// The state shared with running statements: settings, notices, advisory locks and the like.
    pub(crate) shared: Arc<SharedSession>,
    pub(crate) transaction: Option<Transaction>,
    pub(super) named: Arc<NamedObjects>,
    pub(super) recent: RecentStatements,
    pub(crate) portals: HashMap<String, Portal>,
    /// In a function, the place of the running statement.
    pub(super) call_site: Option<Arc<CallSite>>,
    /// Which rows of the running query its caller takes.
    pub(super) demand: RowDemand,
    /// The rows that the running query leaves to later fetches, until its caller takes them.
    pub(super) later: Option<Box<LaterRows>>,
    /// The text of the latest statement that is not a prepared query or write. A replay parses it again.
    pub(super) text: Arc<str>,
    /// An earlier statement of the transaction may still stream rows to the client.
    pub(super) has_open_readers: bool,
    /// The last statement's catalog, if it has user-defined types. Formatting their values needs it, and may
    /// happen after the transaction has ended.
    pub(super) result_catalog: Option<Arc<CatalogSnapshot>>,
    /// The role of the last statement and, unless that is a superuser, its catalog. They decide what its error
    /// shows, after the transaction has rolled back.
    pub(super) last_rights: (Oid, Option<Arc<CatalogSnapshot>>),
    /// Set while a statement that has lost too many conflicts runs.
    pub(super) excludes_writers: bool,
    /// Set during the first attempt of a statement whose KV transaction may start early.
    pub(super) starts_early: bool,
    /// Start of the current statement, in microseconds since 1970.
    pub(super) statement_time: i64,
    /// The AS OF timestamp of a schema change's source query, if any.
    pub(super) source_as_of: Option<Timestamp>,
    /// When `statement_timeout` expires.
    deadline: Option<Instant>,
    /// When `transaction_timeout` passes, as of the start of the last statement.
    transaction_deadline: Option<Instant>,
    /// The running statement and its `log_min_duration_statement`, if enabled.
    pub(super) duration_log: Option<(Arc<str>, Duration)>,
    /// The query id and the text under which the running statement counts in `pg_stat_statements`.
    pub(super) statistics_key: Option<(i64, Arc<str>)>,
    /// The query id of the latest statement other than COMMIT, for which conflicts count.
    pub(super) conflicts_id: Option<i64>,
    /// Of the open transaction, or the last one until the session is idle.
    pub(super) opening: Option<Opening>,
    /// Statements that the client has sent ahead, next to run first, so that their rows can be prefetched.
    pub(super) pipelined_statements: VecDeque<PipelinedStatement>,
    /// From the parsing of a long text to the end of its query string, or Sync.
    text_admission: Option<Admission>,
    /// An Execute is running outside a block. Its procedure may end the transaction, whatever precedes or follows.
    pub(super) is_implicit_execute: bool,
    /// Runs the functions of a statement that cannot keep their effects.
    pub(super) caller: Arc<Caller>,
    /// The variables of a function, while a utility statement of it runs.
    pub(super) variables: Option<Arc<Variables>>,
    /// Keeps a client's session in this node's list of open sessions.
    registration: Option<Registration>,
}

impl Drop for Session {
    fn drop(&mut self) {
        // The query of a function's cursor refers to the state that holds it.
        if self.is_client() {
            let cursors = std::mem::take(&mut self.shared.state().cursors);
            drop(cursors);
        }
    }
}

impl Session {
    pub(crate) fn new(shared: SharedSession) -> Self {
        let (shared, named) = (Arc::new(shared), Arc::default());
        let nesting = Nesting {
            named: Arc::downgrade(&named),
            ..Nesting::default()
        };
        let mut session = Self::unregistered(shared, nesting);
        session.registration = Some(Registration::of(&session.shared));
        session
    }

    /// The session for the statements of a function that the statement of `cx` calls.
    pub(super) fn within(cx: &StatementContext, nesting: Nesting) -> Self {
        let mut session = Self::unregistered(Arc::clone(&cx.shared), nesting);
        (session.statement_time, session.deadline) = (cx.statement_time, cx.interrupts.deadline);
        session
    }

    fn unregistered(shared: Arc<SharedSession>, nesting: Nesting) -> Self {
        Self {
            registration: None,
            named: nesting.named.upgrade().unwrap_or_default(),
            caller: Arc::new(Caller::within(nesting)),
            variables: None,
            last_rights: (shared.login_role, None),
            excludes_writers: false,
            starts_early: false,
            shared,
            transaction: None,
            recent: RecentStatements::default(),
            portals: HashMap::new(),
            call_site: None,
            demand: RowDemand::All,
            later: None,
            text: Arc::from(""),
            has_open_readers: false,
            result_catalog: None,
            statement_time: now_micros(),
            source_as_of: None,
            deadline: None,
            transaction_deadline: None,
            duration_log: None,
            statistics_key: None,
            conflicts_id: None,
            opening: None,
            pipelined_statements: VecDeque::new(),
            text_admission: None,
            is_implicit_execute: false,
        }
    }

    /// Waits for the memory of a long text's syntax tree and plan, which take hundreds of times its size.
    pub async fn admit_text(&mut self, sql: &str) -> Result<(), SqlError> {
        const LONG_BYTES: usize = 32 << 10;
        if sql.len() >= LONG_BYTES && self.text_admission.is_none() {
            self.reset_cancel_and_deadline();
            self.text_admission = Some(self.interrupts().run(Box::pin(admit())).await?);
        }
        Ok(())
    }

    /// Parses a whole query string.
    pub fn split(&mut self, sql: &str) -> Result<Vec<Arc<Parsed>>, SqlError> {
        self.reset_cancel_and_deadline();
        self.report_active(sql, now_micros());
        *self.shared.query.lock() = sql.into();
        let statements = self.interrupts().sync_scope(|| self.parse(sql))?;
        for statement in &statements {
            self.shared.notice_all(&statement.notices);
        }
        Ok(statements)
    }

    /// Parses a client's text by the session's rule for backslashes.
    pub(super) fn parse(&mut self, sql: &str) -> Result<Vec<Arc<Parsed>>, SqlError> {
        if !sql.contains('\\') {
            return self.recent.split(sql);
        }
        let (values, mut warnings) = (self.shared.values(), Vec::new());
        let escaped = values
            .escapes_plain_strings
            .then(|| lexer::with_escape_strings(sql, |own| warnings.push(own)));
        let sql = escaped.as_deref().unwrap_or(sql);
        if values.value("backslash_quote") == Some("off") {
            lexer::refuse_escaped_quotes(sql)?;
        }
        if values.value("escape_string_warning") == Some("on") {
            self.shared.notice_all(&warnings);
        }
        self.recent.split(sql)
    }

    /// Runs one statement of a query string; `last` says that it is the only or last one.
    pub fn run<'a>(
        &'a mut self,
        statement: &'a Parsed,
        last: bool,
    ) -> BoxFuture<'a, Result<Outcome, SqlError>> {
        Box::pin(async move {
            self.begin_command();
            if self.has_waiting_portal(None)
                && statement.statement.class() != StatementClass::EndsBlock
                && let Err(error) = self.start_waiting_portals(None).await
            {
                self.abort();
                return Err(error);
            }
            self.record_and_log_start(statement);
            self.text = Arc::clone(&statement.text);
            self.has_open_readers = self.has_open_portals(None);
            let is_whole_txn = last && self.is_before_first_statement();
            let recent = self.recent.of(statement);
            let work = recent.as_deref().map_or(
                StatementToRun::Unprepared(&statement.statement),
                StatementToRun::Recent,
            );
            let as_of_applied = match statement.as_of {
                Some(_) => Box::pin(self.apply_as_of(statement, &[], &[])).await,
                None => Ok(()),
            };
            let result = match as_of_applied {
                Ok(()) => {
                    let interrupts = self.interrupts();
                    let done =
                        self.dispatch(&statement.statement, work, Arc::from([]), is_whole_txn);
                    interrupts.scope(std::pin::pin!(done)).await
                }
                Err(error) => Err(error),
            };
            if result.is_err() {
                self.abort();
            }
            result
        })
    }

    /// Whether the next statement is the first of an implicit transaction.
    pub(super) fn is_before_first_statement(&self) -> bool {
        let transaction = self.transaction.as_ref();
        transaction.is_none_or(|tx| !tx.block && tx.statements == 0)
    }

    /// End of a query string, or Sync: commits an implicit transaction.
    pub async fn finish(&mut self) -> Result<(), SqlError> {
        self.text_admission = None;
        if self.in_block() {
            return Ok(());
        }
        // The last statement's deadline may have passed long before Sync arrives.
        self.reset_cancel_and_deadline();
        let done = self.commit_work().await;
        self.drop_portals();
        done
    }

    /// Called after an error is sent to the client. Rolls back an implicit transaction or marks a block as
    /// failed. The session does this itself for its own errors; this call covers errors raised by the server.
    pub fn fail(&mut self) {
        self.text_admission = None;
        self.abort();
        if !self.in_block() {
            self.drop_portals();
        }
    }

    /// The transaction status for ReadyForQuery.
    pub fn status(&self) -> TransactionStatus {
        match &self.transaction {
            Some(t) if t.block && t.failed => TransactionStatus::Failed,
            Some(t) if t.block => TransactionStatus::InBlock,
            _ => TransactionStatus::Idle,
        }
    }

    /// Notices and changed variables since the last call.
    #[inline]
    pub fn take_messages(&mut self) -> Vec<SideMessage> {
        self.shared.take_messages()
    }

    /// A handle by which another task cancels the statement that runs.
    pub fn cancel_handle(&self) -> CancelHandle {
        self.shared.cancel.clone()
    }

    /// A handle that signals termination by another session.
    pub fn termination(&self) -> Termination {
        self.shared.termination.clone()
    }

    /// The names and values to send as ParameterStatus at the start of the connection.
    pub fn parameter_statuses(&self) -> Vec<(&'static str, String)> {
        let values = self.shared.values();
        pontoon_catalog::settings::table::VARIABLES
            .iter()
            .filter(|v| v.reported)
            .map(|v| (v.name, values.show(v.name).unwrap_or_default()))
            .collect()
    }

    /// `exit_on_error`.
    pub fn exits_on_error(&self) -> bool {
        self.shared.values().value("exit_on_error") == Some("on")
    }

    /// `client_encoding`, unless that needs no conversion.
    pub fn client_encoding(&self) -> Option<pontoon_types::encoding::Encoding> {
        self.shared.settings().current().client_encoding
    }

    /// The context for formatting results as text.
    pub fn output_context(&self) -> Arc<dyn EvalContext> {
        self.context_with_fallback_catalog(self.result_catalog.clone())
    }

    /// A context over the catalog of the open transaction, else over `fallback`, else over the node's latest.
    pub(super) fn context_with_fallback_catalog(
        &self,
        fallback: Option<Arc<CatalogSnapshot>>,
    ) -> Arc<dyn EvalContext> {
        let catalog = match &self.transaction {
            Some(Transaction {
                catalog: Some(catalog),
                ..
            }) => Arc::clone(catalog),
            _ => fallback.unwrap_or_else(|| self.shared.catalog.latest()),
        };
        Arc::new(StatementContext {
            shared: Arc::clone(&self.shared),
            catalog,
            values: self.shared.values(),
            interrupts: self.interrupts(),
            transaction_time: self.statement_time,
            statement_time: self.statement_time,
            modes: DeclaredModes::default(),
            read_only: false,
            txn: None,
            functions: None,
            settings_changed: SettingsChanged::default(),
            is_in_action: false,
        })
    }

    /// The idle timeout: `idle_in_transaction_session_timeout` while a block is open, otherwise
    /// `idle_session_timeout`. `transaction_timeout` shortens it.
    pub fn idle_timeout(&self) -> Option<Duration> {
        let values = self.shared.values();
        let ms = match self.in_block() {
            true => values.idle_in_transaction_timeout_ms,
            false => values.idle_session_timeout_ms,
        };
        let idle = (ms > 0).then(|| Duration::from_millis(ms));
        let left = self.transaction_time_left().filter(|_| self.in_block());
        idle.into_iter().chain(left).min()
    }

    /// What `transaction_timeout` leaves to the open transaction, or else to that of the current statement.
    fn transaction_time_left(&self) -> Option<Duration> {
        let ms = Some(self.shared.values().transaction_timeout_ms).filter(|ms| *ms > 0)?;
        let block = self.transaction.as_ref().filter(|tx| tx.block);
        if block.is_some_and(|tx| tx.failed) {
            return None;
        }
        let spent = now_micros() - block.map_or(self.statement_time, |tx| tx.start_time);
        let spent = Duration::from_micros(spent.try_into().unwrap_or_default());
        Some(Duration::from_millis(ms).saturating_sub(spent))
    }

    /// The error that ends the session if `transaction_timeout` has passed.
    pub fn transaction_timeout_error(&self) -> Option<SqlError> {
        // The timers use another clock than the start of a transaction.
        let is_spent = |left: Duration| left < Duration::from_millis(2);
        // The statement that it cancels has already failed the block, which then has no timeout.
        let has_passed = self.transaction_time_left().is_some_and(is_spent)
            || (self.transaction_deadline).is_some_and(|at| at <= Instant::now());
        let message = "terminating connection due to transaction timeout";
        has_passed.then(|| SqlError::new(SqlState::TRANSACTION_TIMEOUT, message))
    }

    /// The error that ends a session after [`Self::idle_timeout`].
    pub fn idle_error(&self) -> SqlError {
        let is_timed = self.in_block() && self.transaction_time_left().is_some();
        if let Some(error) = self.transaction_timeout_error().filter(|_| is_timed) {
            return error;
        }
        let (state, kind) = match self.in_block() {
            true => (
                SqlState::IDLE_IN_TRANSACTION_SESSION_TIMEOUT,
                "in-transaction",
            ),
            false => (SqlState::IDLE_SESSION_TIMEOUT, "session"),
        };
        SqlError::new(
            state,
            format!("terminating connection due to idle-{kind} timeout"),
        )
    }

    /// Sets the start time and deadline of a new statement.
    pub(crate) fn begin_command(&mut self) {
        self.statement_time = now_micros();
        self.source_as_of = None;
        self.shared.forget_unrepeated_calls();
        self.reset_cancel_and_deadline();
    }

    /// Discards earlier cancel requests and starts `statement_timeout`.
    pub(crate) fn reset_cancel_and_deadline(&mut self) {
        self.shared.cancel.clear();
        if self.shared.termination.is_requested() {
            self.shared.cancel.cancel();
        }
        let ms = self.shared.values().statement_timeout_ms;
        let own = (ms > 0).then(|| Instant::now() + Duration::from_millis(ms));
        self.transaction_deadline =
            (self.transaction_time_left()).map(|left| Instant::now() + left);
        self.deadline = own.into_iter().chain(self.transaction_deadline).min();
    }

    /// The query of a cursor has none: its rows are subject to the timeouts of the statements that fetch them.
    pub(crate) fn set_deadline(&mut self, deadline: Option<Instant>) {
        self.deadline = deadline;
    }

    pub(crate) fn interrupts(&self) -> Interrupts {
        Interrupts {
            cancel: self.shared.cancel.clone(),
            deadline: self.deadline,
        }
    }

    /// Builds the runner: the session and transaction state with which one statement is bound and executed.
    pub(crate) fn runner(&mut self, txn: pontoon_kv::Txn) -> Runner {
        let interrupts = self.interrupts();
        let statement_time = self.statement_time;
        let shared = Arc::clone(&self.shared);
        let (values, read_only) = (shared.values(), self.is_read_only());
        if values.logs_lock_waits {
            txn.observe_waits(LockLog::of(&shared));
            shared.locks.observer.get_or_init(|| LockLog::of(&shared));
        }
        let source_as_of = self.source_as_of;
        let (caller, variables) = (Arc::clone(&self.caller), self.variables.clone());
        let tx = self.transaction();
        if tx.statements == 0 && !tx.block {
            tx.start_time = statement_time;
        }
        let values = match &tx.catalog {
            Some(catalog) => with_usable_path(values, catalog),
            None => values,
        };
        Runner {
            shared,
            txn,
            values,
            interrupts,
            transaction_time: tx.start_time,
            statement_time,
            modes: tx.modes,
            read_only,
            source_as_of,
            functions: Some(caller),
            variables,
        }
    }

    /// Refuses everything but the end of the block while it is failed.
    pub(crate) fn check_not_failed(&self, statement: &Statement) -> Result<(), SqlError> {
        let ends = statement.class() == StatementClass::EndsBlock;
        if self.status() == TransactionStatus::Failed && !ends {
            return Err(SqlError::new(
                SqlState::IN_FAILED_SQL_TRANSACTION,
                "current transaction is aborted, commands ignored until end of transaction block",
            ));
        }
        Ok(())
    }

    /// The error that must end the session, if any: it was terminated, it has missed notifications, or its node
    /// was partitioned from the cluster and other sessions may hold its advisory locks.
    pub fn reason_to_end(&self) -> Option<SqlError> {
        if let Some(error) = self.shared.termination.error() {
            return Some(error);
        }
        if let Some(error) = self.shared.channels.loss() {
            return Some(error);
        }
        self.shared.advisory.has_lost_lock().then(|| {
            let message = "terminating connection because its advisory locks were lost";
            SqlError::new(SqlState::ADMIN_SHUTDOWN, message)
                .with_detail("The node had no contact with the others for several seconds.")
                .with_hint("Connect again, and take the locks again.")
        })
    }

    /// Whether the session holds advisory locks or has an uncommitted schema change. If so, the server polls
    /// [`Self::reason_to_end`] while the session is idle.
    pub fn has_locks(&self) -> bool {
        self.shared.advisory.holds_any()
            || self
                .transaction
                .as_ref()
                .is_some_and(Transaction::has_changed_catalog)
    }

    /// A runner and catalog for name lookups, as in Parse. Uses the session's KV transaction if that has
    /// begun, else a separate read-only one, so that the lookup does not fix the session's snapshot.
    pub(crate) async fn catalog_for_lookup(
        &mut self,
    ) -> Result<(Runner, Arc<CatalogSnapshot>), SqlError> {
        if self.transaction.as_ref().is_some_and(|t| t.txn.is_some()) {
            let (txn, catalog) = self.begin_kv_statement().await?;
            return Ok((self.runner(txn), catalog));
        }
        let shared = Arc::clone(&self.shared);
        let begun = async {
            let txn = shared.engine.begin_reading().await?;
            shared.temporary.attach(&txn);
            let catalog = shared.load_catalog(&txn).await?;
            let catalog = shared.temporary.merge(catalog, &txn).await?;
            Ok((txn, catalog))
        };
        let (txn, catalog) = self.interrupts().run(begun).await?;
        let had_no_transaction = self.transaction.is_none();
        let mut runner = self.runner(txn);
        runner.values = with_usable_path(runner.values, &catalog);
        if had_no_transaction {
            self.transaction = None;
        }
        Ok((runner, catalog))
    }

    /// The declared parameter types, with `unknown` left to be inferred.
    pub(crate) fn declared_param_types(types: &[Oid]) -> Vec<Oid> {
        types
            .iter()
            .map(|t| if *t == Oid::UNKNOWN { Oid::INVALID } else { *t })
            .collect()
    }

    /// Whether a cursor, or a portal other than `portal`, may still read rows of an earlier statement.
    pub(super) fn has_open_portals(&self, portal: Option<&str>) -> bool {
        let mut portals = self.portals.iter();
        (self.is_client() && !self.named.cursors.lock().is_empty())
            || portals.any(|(name, other)| other.is_started() && Some(name.as_str()) != portal)
    }

    /// Closes all portals, and the cursors that do not outlive the transaction.
    pub(crate) fn drop_portals(&mut self) {
        self.portals.clear();
        self.close_cursors_after(0);
    }

    /// Whether it is not the session of a function.
    pub(super) fn is_client(&self) -> bool {
        self.registration.is_some()
    }
}

/// Refuses a statement that a read-only transaction may not run.
pub(super) fn check_read_only(bound: &exec::Executable) -> Result<(), SqlError> {
    let command = match &bound.statement {
        BoundStatement::Query(query) if query.takes_locks => "SELECT FOR UPDATE",
        BoundStatement::Query(_) => return Ok(()),
        _ if bound.target_table().is_some_and(|t| t.schema == TEMPORARY) => return Ok(()),
        write => write.command(),
    };
    Err(read_only_error(command))
}

/// The error for running the command `what` in a read-only transaction.
pub(crate) fn read_only_error(what: &str) -> SqlError {
    SqlError::new(
        SqlState::READ_ONLY_SQL_TRANSACTION,
        format!("cannot execute {what} in a read-only transaction"),
    )
}
