//! Transaction replay: records an open transaction's statements and results in a [`ReplayLog`], and runs them
//! again after a conflict.
//!
//! A transaction fails when another has changed rows that it read or wants to write. Replay hides the
//! conflict: if the same statements return the same results at a new timestamp, the transaction simply
//! serializes later. If any result differs, the client receives the conflict.
//!
//! Results are stored as digests. Row order counts only under an outermost ORDER BY: there the same rows can
//! come in another order if a sort key outside the result has changed.
//!
//! A replay starts in the [`SessionState`] of the first statement, and must pass through the same states.
//!
//! Invariant: a replay covers the whole transaction. It is refused if the log lacks a statement, such as a
//! change of a permanent object or COPY FROM, or if the client has not read a result to its end.

use std::borrow::Borrow;
use std::fmt::{self, Write as _};
use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::tree::OutputColumn;
use pontoon_engine::state::SessionState;
use pontoon_parse as parse;
use pontoon_plan::result::{CommandTag, Outcome, RowBatch, RowSource};
use pontoon_types::{Datum, arrow};
use sqlparser::ast::{Query, SetExpr};
use xxhash_rust::xxh3::xxh3_64;

use super::portals::prepared::{Prepared, is_query_or_dml};
use super::state::{Session, StatementToRun};

/// Maximum statements and savepoints logged per transaction.
const STEPS_MAX: usize = 1_000;
/// Maximum rows hashed per statement. A larger result prevents replay.
const ROWS_MAX: u64 = 10_000;
/// Maximum replay attempts.
const REPLAYS_MAX: u32 = 20;

/// The replay log of a transaction.
#[derive(Default)]
pub(crate) struct ReplayLog {
    steps: Vec<Step>,
    /// How many of the `steps` are statements.
    statements: u32,
    /// How many of them are [`Step::Utilities`], which [`STEPS_MAX`] does not count.
    utilities: usize,
    /// The state before the utility statements that have run since the last logged statement.
    before_utilities: Option<SessionState>,
}

enum Step {
    Statement(ReplayStatement),
    /// The savepoint of that number was set.
    Savepoint(u64),
    /// NOTIFY, with its channel and payload.
    Notify(String, String),
    /// The states before and after statements that use no table, such as SET and SHOW.
    Utilities(Box<(SessionState, SessionState)>),
}

/// An executed query, write or change of a temporary object.
struct ReplayStatement {
    what: ReplaySource,
    params: Arc<[Datum]>,
    before: SessionState,
    /// Microseconds since 1970 at its start.
    time: i64,
    /// `current_query()`.
    query: Arc<str>,
    result_digest: Arc<ResultDigest>,
}

enum ReplaySource {
    Text(Arc<str>),
    Prepared(Arc<Prepared>),
}

/// Digest of the result that one statement sent to the client.
#[derive(Default)]
struct ResultDigest(Mutex<Digest>);

#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Digest {
    /// The tag, of a statement without rows.
    tag: Option<CommandTag>,
    /// Number of rows; `u64::MAX` once it exceeds [`ROWS_MAX`].
    rows: u64,
    /// Sum of the row hashes.
    sum: u64,
    /// A row's hash includes its position.
    is_ordered: bool,
    /// The result was read to its end and all its rows are hashed, so the digest can be compared.
    ended: bool,
}

/// Appends bytes that identify a value among those of its type, also when others follow.
pub(super) fn append_value(value: &Datum, out: &mut Vec<u8>) {
    let start = out.len();
    match value {
        Datum::Null => return out.extend(u32::MAX.to_le_bytes()),
        Datum::Bool(value) => out.push(u8::from(*value)),
        Datum::Int4(value) | Datum::Date(value) => out.extend(value.to_le_bytes()),
        Datum::Int8(value) | Datum::Timestamp(value) | Datum::Timestamptz(value) => {
            out.extend(value.to_le_bytes())
        }
        Datum::Numeric(value) => value.append_bytes(out),
        Datum::Uuid(bytes) => out.extend(bytes),
        Datum::Text(text) | Datum::Json(text) => out.extend(xxh3_64(text.as_bytes()).to_le_bytes()),
        Datum::Bytea(bytes) => out.extend(xxh3_64(bytes).to_le_bytes()),
        other => {
            let mut hasher = Hashing(DefaultHasher::new());
            // Neither formatting nor hashing fails.
            let _ = write!(hasher, "{other:?}");
            out.extend(hasher.0.finish().to_le_bytes());
        }
    }
    out.extend(u32::try_from(out.len() - start).unwrap_or(0).to_le_bytes());
}

/// Feeds formatted text to a hasher.
struct Hashing(DefaultHasher);

impl fmt::Write for Hashing {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0.write(text.as_bytes());
        Ok(())
    }
}

impl Digest {
    fn of_tag(tag: CommandTag) -> Self {
        Self {
            tag: Some(tag),
            ended: true,
            ..Self::default()
        }
    }

    fn add_row(&mut self, row: impl Iterator<Item = impl Borrow<Datum>>, bytes: &mut Vec<u8>) {
        bytes.clear();
        if self.is_ordered {
            bytes.extend(self.rows.to_le_bytes());
        }
        row.for_each(|value| append_value(value.borrow(), bytes));
        self.rows += 1;
        self.sum = self.sum.wrapping_add(xxh3_64(bytes));
    }

    /// Adds rows; `None` marks the end of the result.
    fn add(&mut self, batch: Option<&RowBatch>, columns: &[OutputColumn]) {
        let bytes = &mut Vec::with_capacity(256);
        match batch {
            None => self.ended = self.rows <= ROWS_MAX,
            Some(batch) if self.rows.saturating_add(batch.len() as u64) > ROWS_MAX => {
                self.rows = u64::MAX;
            }
            Some(RowBatch::Rows(rows)) => {
                for row in rows {
                    self.add_row(row.iter(), bytes);
                }
            }
            Some(RowBatch::Columns {
                columns: arrays,
                rows,
            }) => {
                for row in 0..*rows {
                    let values = arrays.iter().zip(columns);
                    self.add_row(
                        values.map(|(array, c)| arrow::datum_at(array.as_ref(), row, c.ty.oid)),
                        bytes,
                    );
                }
            }
        }
    }

    /// Drains a statement's result and returns its digest.
    async fn of(outcome: Outcome, is_ordered: bool) -> Result<Self, SqlError> {
        let mut digest = Self {
            is_ordered,
            ..Self::default()
        };
        match outcome {
            Outcome::Done(tag) => {
                digest.tag = Some(tag);
                digest.ended = true;
            }
            Outcome::Rows {
                columns,
                mut source,
                ..
            } => {
                while !digest.ended && digest.rows <= ROWS_MAX {
                    digest.add(source.next().await?.as_ref(), &columns);
                }
            }
            _ => {}
        }
        Ok(digest)
    }
}

/// A row source that hashes the rows sent to the client.
struct DigestedRows {
    inner: Box<dyn RowSource>,
    columns: Arc<[OutputColumn]>,
    result_digest: Arc<ResultDigest>,
}

impl RowSource for DigestedRows {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<RowBatch>, SqlError>> {
        async {
            let batch = self.inner.next().await?;
            self.result_digest
                .0
                .lock()
                .add(batch.as_ref(), &self.columns);
            Ok(batch)
        }
        .boxed()
    }
}

impl ReplayLog {
    /// Records a savepoint.
    pub(super) fn add_savepoint(&mut self, number: u64) {
        self.steps.push(Step::Savepoint(number));
    }

    /// Records NOTIFY.
    pub(super) fn add_notification(&mut self, channel: &str, payload: &str) {
        if self.len() < STEPS_MAX {
            self.statements += 1;
            self.steps
                .push(Step::Notify(channel.to_owned(), payload.to_owned()));
        }
    }

    fn len(&self) -> usize {
        self.steps.len() - self.utilities
    }

    fn logged_statements(&self) -> impl Iterator<Item = &ReplayStatement> {
        self.steps.iter().filter_map(|step| match step {
            Step::Statement(logged) => Some(logged),
            _ => None,
        })
    }

    fn end_utilities(&mut self, after: &SessionState) {
        if let Some(before) = self.before_utilities.take() {
            self.utilities += 1;
            self.steps
                .push(Step::Utilities(Box::new((before, after.clone()))));
        }
    }

    /// Whether the log has all `statements` of the transaction, with their whole results.
    fn covers_all(&self, statements: u32) -> bool {
        self.statements > 0
            && self.statements == statements
            && self.len() <= STEPS_MAX
            && self
                .logged_statements()
                .all(|logged| logged.result_digest.0.lock().ended)
    }
}

impl Session {
    /// Called before each statement. One that is not logged may read and change the session's state all the same.
    pub(super) fn record_utility_for_replay(&mut self, statement: &parse::Statement) {
        if let parse::Statement::Copy(_) = statement {
            self.transaction().replay_log = None;
        }
        if !is_query_or_dml(statement)
            && let Some(log) = self
                .transaction
                .as_mut()
                .and_then(|tx| tx.replay_log.as_mut())
            && log.logged_statements().next().is_some()
        {
            log.before_utilities
                .get_or_insert_with(|| self.shared.state().clone());
        }
    }

    /// Logs a statement that has started in the state `before`, and hashes its result as it streams.
    pub(super) fn record_for_replay(
        &mut self,
        work: &StatementToRun<'_>,
        params: Arc<[Datum]>,
        before: &SessionState,
        (outcome, may_write): (Outcome, bool),
    ) -> Outcome {
        // A query outside a block usually ends its transaction, so it is not logged.
        let is_loggable = self.in_block() || may_write;
        let prepared = match work {
            StatementToRun::Unprepared(_)
            | StatementToRun::Recent(_)
            | StatementToRun::Embedded(..) => None,
            StatementToRun::Prepared(prepared) => Some(prepared),
        };
        if let Some(tx) = self.transaction.as_mut().filter(|_| !is_loggable) {
            tx.replay_log = None;
        }
        let Some(result_digest) = self.log_statement(prepared, params, before) else {
            return outcome;
        };
        result_digest.0.lock().is_ordered = has_order_by(work);
        match outcome {
            Outcome::Done(tag) => {
                *result_digest.0.lock() = Digest::of_tag(tag);
                Outcome::Done(tag)
            }
            Outcome::Rows {
                columns,
                source,
                tag,
            } => Outcome::Rows {
                source: Box::new(DigestedRows {
                    inner: source,
                    columns: Arc::clone(&columns),
                    result_digest,
                }),
                columns,
                tag,
            },
            other => other,
        }
    }

    /// Logs a schema change for which [`pontoon_ddl::is_repeatable`] holds.
    pub(super) fn record_change_for_replay(&mut self, before: &SessionState, tag: CommandTag) {
        if let Some(result_digest) = self.log_statement(None, Arc::from([]), before) {
            *result_digest.0.lock() = Digest::of_tag(tag);
        }
    }

    /// Appends the current statement to the log, and returns its empty digest. Discards a log that is full.
    fn log_statement(
        &mut self,
        prepared: Option<&Arc<Prepared>>,
        params: Arc<[Datum]>,
        before: &SessionState,
    ) -> Option<Arc<ResultDigest>> {
        let log = &mut self.transaction.as_mut()?.replay_log;
        log.take_if(|log| log.len() >= STEPS_MAX);
        let log = log.as_mut()?;
        let result_digest = Arc::new(ResultDigest::default());
        log.end_utilities(before);
        log.statements += 1;
        log.steps.push(Step::Statement(ReplayStatement {
            what: match prepared {
                Some(prepared) => ReplaySource::Prepared(Arc::clone(prepared)),
                None => ReplaySource::Text(Arc::clone(&self.text)),
            },
            params,
            before: before.clone(),
            time: self.statement_time,
            query: Arc::clone(&self.shared.query.lock()),
            result_digest: Arc::clone(&result_digest),
        }));
        Some(result_digest)
    }

    fn may_replay(&self) -> bool {
        let tx = self.transaction.as_ref();
        let log = tx.and_then(|tx| {
            tx.replay_log
                .as_ref()
                .filter(|log| log.covers_all(tx.statements))
        });
        log.is_some()
            && !self.shared.is_replay_prevented()
            && self.shared.state().cursors.is_empty()
    }

    /// Implements `pontoon.force_replay`, at a point where a conflict can occur.
    pub(super) async fn replay_if_forced(&mut self) -> Result<(), SqlError> {
        let is_forced = self.shared.settings().current().forces_replay;
        if !is_forced || !self.may_replay() {
            return Ok(());
        }
        let message = "a forced replay differs from the first run";
        self.replay(
            SqlError::new(SqlState::SERIALIZATION_FAILURE, message),
            0,
            false,
        )
        .await
    }

    /// Replays the open transaction in a new KV transaction after a conflict.
    ///
    /// # Errors
    /// The conflict, if a result differs or the attempts are exhausted; a cancel or timeout of the current
    /// statement. If the transaction `is_ending`, also the violation of an exclusion constraint by a row that another
    /// has committed meanwhile, which no retry would avoid.
    pub(super) fn replay(
        &mut self,
        conflict: SqlError,
        attempt: u32,
        is_ending: bool,
    ) -> BoxFuture<'_, Result<(), SqlError>> {
        async move {
            let is_retryable = self.may_succeed_on_retry(&conflict) && self.may_replay();
            let tx = self.transaction.as_mut().filter(|_| is_retryable);
            let Some(mut log) = tx.and_then(|tx| tx.replay_log.take()) else {
                return Err(conflict);
            };
            log.end_utilities(&self.shared.state());
            let mut last_conflict = None;
            for attempt in attempt..REPLAYS_MAX {
                self.prepare_retry(last_conflict.as_ref().unwrap_or(&conflict));
                self.back_off(attempt).await?;
                match self.repeat(&log).await {
                    Ok(true) => {
                        self.shared.engine.replays.fetch_add(1, Ordering::Relaxed);
                        self.transaction().replay_log = Some(log);
                        return Ok(());
                    }
                    Err(error) if is_conflict(&error) && !self.shared.is_replay_prevented() => {
                        last_conflict = Some(error)
                    }
                    Err(error) if is_ending && error.state == SqlState::EXCLUSION_VIOLATION => {
                        return Err(error);
                    }
                    // The statement was cancelled or timed out.
                    Err(error) if self.interrupts().check().is_err() => return Err(error),
                    Ok(false) | Err(_) => return Err(conflict),
                }
            }
            Err(conflict)
        }
        .boxed()
    }

    /// Replays the log; returns whether all results match.
    async fn repeat(&mut self, log: &ReplayLog) -> Result<bool, SqlError> {
        let first = log.logged_statements().next();
        let start = first.map_or_else(|| self.shared.state().clone(), |first| first.before.clone());
        let (time, running) = (self.statement_time, self.shared.begin_replay(&start));
        let query = Arc::clone(&self.shared.query.lock());
        // It belongs to the statement that has met the conflict.
        let demand = std::mem::take(&mut self.demand);
        self.transaction().statements = 0;
        let mut same = Ok(true);
        for step in &log.steps {
            same = match step {
                Step::Savepoint(number) => self.restore_savepoint(*number).await.map(|()| true),
                Step::Notify(channel, payload) => self.notify(channel, payload).map(|()| true),
                Step::Utilities(states) => {
                    Ok(self.shared.state().repeat_utilities(&states.0, &states.1))
                }
                Step::Statement(logged) => {
                    // The detail of the error names only the tables of the statement that differs.
                    let earlier = std::mem::take(&mut *self.shared.used_tables.lock());
                    let same = self.repeat_one(logged).await;
                    let mut used = self.shared.used_tables.lock();
                    if matches!(same, Ok(true)) || used.all().is_empty() {
                        used.add_all(&earlier);
                    }
                    same
                }
            };
            if !matches!(same, Ok(true)) {
                break;
            }
        }
        (self.statement_time, self.demand) = (time, demand);
        *self.shared.query.lock() = query;
        Ok(same? && running.finish())
    }

    async fn repeat_one(&mut self, logged: &ReplayStatement) -> Result<bool, SqlError> {
        let result_digest = logged.result_digest.0.lock().clone();
        if !self.shared.state().agrees_with(&logged.before) {
            return Ok(false);
        }
        self.statement_time = logged.time;
        self.shared.query.lock().clone_from(&logged.query);
        let params = Arc::clone(&logged.params);
        let outcome = match &logged.what {
            ReplaySource::Prepared(prepared) => {
                let work = StatementToRun::Prepared(Arc::clone(prepared));
                self.run_with_retries(&work, params, false).await?
            }
            ReplaySource::Text(text) => {
                let parsed = parse::split(text)?;
                let [one] = parsed.as_slice() else {
                    return Ok(false);
                };
                match &one.statement {
                    parse::Statement::Ddl(change) => {
                        // The statement that has met the conflict may read the past.
                        let as_of = self.source_as_of.take();
                        let tag = self.try_ddl(change, false).boxed().await;
                        self.source_as_of = as_of;
                        Outcome::Done(tag?)
                    }
                    statement
                        if is_query_or_dml(statement)
                            || matches!(statement, parse::Statement::Do(_)) =>
                    {
                        let work = StatementToRun::Unprepared(statement);
                        self.run_with_retries(&work, params, false).await?
                    }
                    _ => return Ok(false),
                }
            }
        };
        Ok(Digest::of(outcome, result_digest.is_ordered).await? == result_digest)
    }
}

/// Whether a statement is a query with an outermost ORDER BY, possibly in parentheses.
fn has_order_by(work: &StatementToRun<'_>) -> bool {
    fn is_sorted(query: &Query) -> bool {
        query.order_by.is_some()
            || matches!(&*query.body, SetExpr::Query(inner) if is_sorted(inner))
    }
    matches!(work.statement(), parse::Statement::Query(query) if is_sorted(query))
}

/// Whether an error is a serialization failure or a deadlock.
pub(super) fn is_conflict(error: &SqlError) -> bool {
    !error.is_raised()
        && matches!(
            error.state,
            SqlState::SERIALIZATION_FAILURE | SqlState::DEADLOCK_DETECTED
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unordered_digest_depends_on_rows_but_not_on_their_order() {
        let row = |n: i64, text: &str| vec![Datum::Int8(n), Datum::text(text)];
        let digest_of = |rows: &[Vec<Datum>]| {
            let mut digest = Digest::default();
            digest.add(Some(&RowBatch::Rows(rows.to_vec())), &[]);
            digest.add(None, &[]);
            digest
        };
        let one = digest_of(&[row(1, "a"), row(2, "b")]);
        assert_eq!(one, digest_of(&[row(2, "b"), row(1, "a")]));
        assert_ne!(one, digest_of(&[row(2, "a"), row(1, "b")]));
        assert_ne!(one, digest_of(&[row(1, "a")]));
        assert_ne!(
            digest_of(&[vec![Datum::Null]]),
            digest_of(&[vec![Datum::text("NULL")]])
        );
        let many = vec![row(1, "a"); 10_001];
        assert!(!digest_of(&many).ended, "so many rows are not looked at");
    }
}
