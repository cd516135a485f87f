//! Reports a session's statements to `pg_stat_activity`, `pg_stat_statements` and the node's log.

use std::sync::Arc;
use std::time::Duration;

use pontoon_base::error::SqlError;
use pontoon_catalog::settings::values::LoggedStatements;
use pontoon_engine::STATEMENT_LOG;
use pontoon_engine::context::now_micros;
use pontoon_engine::statistics::ConflictOutcome;
use pontoon_kv::Traffic;
use pontoon_parse::statement::SchemaChange;
use pontoon_parse::{Parsed, Statement};
use pontoon_plan::result::TransactionStatus;
use pontoon_types::context::backend::BackendState;

use super::replay::is_conflict;
use super::state::Session;
use super::utility::explain::explain_options;

/// Bytes of a text that `pg_stat_activity` shows, as in PostgreSQL.
const SHOWN_BYTES_MAX: usize = 1_023;
/// Bytes of a statement that the log shows.
const LOGGED_BYTES_MAX: usize = 64 << 10;

/// The whole characters within the first `bytes` of a text.
fn truncated(text: &str, bytes: usize) -> &str {
    let end = text.floor_char_boundary(bytes);
    text.get(..end).unwrap_or_default()
}

impl Session {
    /// Marks the session as running the query `text` since `now`, in microseconds since 1970.
    pub(super) fn report_active(&self, text: &str, now: i64) {
        let mut activity = self.shared.activity.lock();
        activity.state = BackendState::Active;
        activity.state_changed = now;
        activity.query_started = Some(now);
        activity.transaction_started.get_or_insert(now);
        activity.query.clear();
        let shown = pontoon_parse::without_secrets(truncated(text, SHOWN_BYTES_MAX));
        activity.query.push_str(&shown);
    }

    /// Marks the session as idle. The server calls it with each ReadyForQuery.
    pub fn report_idle(&mut self) {
        self.count_traffic_of_commit();
        // An idle session must not keep a large query string.
        let mut query = self.shared.query.lock();
        if query.len() > SHOWN_BYTES_MAX {
            *query = Arc::default();
        }
        drop(query);
        let mut activity = self.shared.activity.lock();
        (activity.state_changed, activity.progress) = (now_micros(), None);
        activity.state = match self.status() {
            TransactionStatus::Idle => BackendState::Idle,
            TransactionStatus::InBlock => BackendState::IdleInTransaction,
            TransactionStatus::Failed => BackendState::IdleInFailedTransaction,
        };
        if activity.state != BackendState::IdleInTransaction {
            activity.transaction_started = None;
            self.opening = None;
        }
    }

    /// Records the start of a statement, and logs it if `log_statement` covers its kind.
    pub(super) fn record_and_log_start(&mut self, parsed: &Parsed) {
        self.start_counting(parsed);
        let values = self.shared.values();
        let is_logged = values.log_statement != LoggedStatements::None
            && values.log_statement >= self.log_level_of(&parsed.statement);
        if is_logged {
            let text = truncated(&parsed.text, LOGGED_BYTES_MAX);
            tracing::info!(target: STATEMENT_LOG, pid = self.shared.pid, "statement: {text:?}");
        }
        self.duration_log = values
            .log_min_duration
            .map(|limit| (Arc::clone(&parsed.text), limit));
    }

    /// Records the end of a statement; `rows` is `None` after an error. Updates the statistics, and logs the
    /// statement if it took at least `log_min_duration_statement`.
    pub fn note_end(&mut self, duration: Duration, rows: Option<u64>) {
        self.end_counting(duration, rows);
        if rows.is_some() {
            self.note_possible_retry();
        }
        if let Some((text, limit)) = self.duration_log.take()
            && duration >= limit
        {
            let (ms, text) = (
                duration.as_secs_f64() * 1e3,
                truncated(&text, LOGGED_BYTES_MAX),
            );
            let pid = self.shared.pid;
            tracing::info!(target: STATEMENT_LOG, pid, "duration: {ms:.3} ms  statement: {text:?}");
        }
    }

    /// The lowest value of `log_statement` that logs a statement.
    fn log_level_of(&self, statement: &Statement) -> LoggedStatements {
        match statement {
            Statement::Insert(_)
            | Statement::Update(_)
            | Statement::Delete(_)
            | Statement::Merge(_)
            | Statement::WithWrites(_)
            | Statement::Ddl(SchemaChange::Truncate(_)) => LoggedStatements::Mod,
            Statement::Copy(copy) if copy.from => LoggedStatements::Mod,
            Statement::Explain(explain)
                if explain_options(explain).is_ok_and(|options| options.analyze) =>
            {
                self.log_level_of(&explain.statement)
            }
            Statement::Execute(execute) => match self.named.statement(&execute.name) {
                Some(prepared)
                    if !matches!(
                        prepared.parsed.statement,
                        Statement::Execute(_) | Statement::Explain(_)
                    ) =>
                {
                    self.log_level_of(&prepared.parsed.statement)
                }
                _ => LoggedStatements::All,
            },
            Statement::Ddl(_) => LoggedStatements::Ddl,
            _ => LoggedStatements::All,
        }
    }
}

impl Session {
    /// Sets the key for `pg_stat_statements`. As in PostgreSQL, EXECUTE counts as the statement that it runs.
    pub(super) fn start_counting(&mut self, parsed: &Parsed) {
        self.count_traffic_of_commit();
        let key = |parsed: &Parsed| (parsed.fingerprint, Arc::clone(&parsed.text));
        self.statistics_key = match &parsed.statement {
            Statement::Empty | Statement::Prepare(_) | Statement::Deallocate(_) => None,
            Statement::Execute(execute) => self
                .named
                .statement(&execute.name)
                .map(|prepared| key(&prepared.parsed)),
            _ => Some(key(parsed)),
        };
        if !matches!(parsed.statement, Statement::Commit { .. }) {
            self.conflicts_id = self.fingerprint();
        }
        self.last_rights.0 = self.shared.settings().current().identity.current();
    }

    /// Counts the statement that has just ended, unless it has failed and so has no `rows`.
    pub(super) fn end_counting(&mut self, duration: Duration, rows: Option<u64>) {
        if let Some(rows) = rows
            && let Some((id, text)) = self.statistics_key.take()
        {
            let key = (self.last_rights.0, self.shared.catalog.database, id);
            self.shared
                .engine
                .statement_stats
                .record_call(key, &text, duration, rows);
        }
        let traffic = Traffic::take();
        if rows.is_some() {
            self.count_traffic(traffic);
        }
    }

    /// Counts a commit that has followed the end of its last statement.
    fn count_traffic_of_commit(&self) {
        if Traffic::current().commit.is_some() {
            self.count_traffic(Traffic::take());
        }
    }

    /// The traffic of a commit counts for the last statement of the transaction.
    fn count_traffic(&self, traffic: Traffic) {
        let engine = &self.shared.engine;
        if traffic != Traffic::default()
            && engine.db.has_peers()
            && let Some(id) = self.conflicts_id
        {
            let key = (self.last_rights.0, self.shared.catalog.database, id);
            engine.statement_stats.record_traffic(key, traffic);
        }
    }

    /// Records the error that the client gets for the latest statement, or for its commit.
    pub fn note_error(&mut self, error: &SqlError) {
        self.count_conflict(error, ConflictOutcome::Failed);
        self.await_retry(error);
        self.statistics_key = None;
    }

    /// Counts `error` if it is a conflict. One at a commit counts for the last statement of the transaction.
    pub(super) fn count_conflict(&self, error: &SqlError, outcome: ConflictOutcome) {
        let Some(id) = self.conflicts_id.filter(|_| is_conflict(error)) else {
            return;
        };
        let running = self.statistics_key.as_ref().filter(|(own, _)| *own == id);
        let key = (self.last_rights.0, self.shared.catalog.database, id);
        let statistics = &self.shared.engine.statement_stats;
        statistics.record_conflict(key, running.map(|(_, text)| &**text), outcome);
    }

    /// The query id of the running statement in `pg_stat_statements`, for [`Self::record_resumed_portal`].
    pub fn fingerprint(&self) -> Option<i64> {
        self.statistics_key.as_ref().map(|(id, _)| *id)
    }

    /// Adds the further rows of a suspended portal, and their time, to the totals of its statement.
    pub fn record_resumed_portal(&self, fingerprint: i64, duration: Duration, rows: u64) {
        let key = (
            self.last_rights.0,
            self.shared.catalog.database,
            fingerprint,
        );
        self.shared
            .engine
            .statement_stats
            .add_to_call(key, duration, rows);
    }
}
