//! Transaction replay: records an open transaction's statements and results in a [`ReplayLog`], and runs them
//! again after a conflict.
//!
//! A transaction fails when another has changed rows that it read or wants to write. Replay hides the
//! conflict: if the same statements return the same results at a new timestamp, the transaction simply
//! serializes later. If any result differs, the client receives the conflict.
//!
//! Results are stored as digests. Row order counts only under an outermost ORDER BY: there the same rows can
//! come in another order if a sort key outside the result has changed. Sequence values from the first attempt
//! are reused.
//!
//! Invariant: a replay covers the whole transaction. It is refused if the log lacks a statement, such as a
//! change of a permanent object or COPY FROM, or if the client has not read a result to its end.

use std::fmt::{self, Write as _};
use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use sqlparser::ast::{Query, SetExpr};

use super::prepared::{Prepared, is_query_or_dml};
use super::state::{Session, StatementToRun};
use crate::bind::tree::OutputColumn;
use crate::error::{SqlError, SqlState};
use crate::parse;
use crate::result::{Outcome, RowBatch, RowSource};
use crate::settings::values::SettingValues;
use crate::types::{Datum, arrow};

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
}

enum Step {
    Statement(ReplayStatement),
    /// The savepoint of that number was set.
    Savepoint(u64),
    /// NOTIFY, with its channel and payload.
    Notify(String, String),
}

/// An executed query, write or change of a temporary object.
struct ReplayStatement {
    what: ReplaySource,
    params: Arc<[Datum]>,
    /// The variables at the time of execution.
    settings: Arc<SettingValues>,
    /// Microseconds since 1970 at its start.
    time: i64,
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
    tag: Option<String>,
    /// Number of rows; `u64::MAX` once it exceeds [`ROWS_MAX`].
    rows: u64,
    /// Sum of the row hashes.
    sum: u64,
    /// A row's hash includes its position.
    is_ordered: bool,
    /// The result was read to its end and all its rows are hashed, so the digest can be compared.
    ended: bool,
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
    fn of_tag(tag: &str) -> Self {
        Self {
            tag: Some(tag.to_owned()),
            ended: true,
            ..Self::default()
        }
    }

    fn add_row(&mut self, row: impl Iterator<Item = Datum>) {
        let mut hasher = Hashing(DefaultHasher::new());
        if self.is_ordered {
            hasher.0.write_u64(self.rows);
        }
        for value in row {
            // Neither formatting nor hashing fails.
            let _ = write!(hasher, "{value:?}\0");
        }
        self.rows += 1;
        self.sum = self.sum.wrapping_add(hasher.0.finish());
    }

    /// Adds rows; `None` marks the end of the result.
    fn add(&mut self, batch: Option<&RowBatch>, columns: &[OutputColumn]) {
        match batch {
            None => self.ended = self.rows <= ROWS_MAX,
            Some(batch) if self.rows.saturating_add(batch.len() as u64) > ROWS_MAX => {
                self.rows = u64::MAX;
            }
            Some(RowBatch::Rows(rows)) => {
                for row in rows {
                    self.add_row(row.iter().cloned());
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
        if self.steps.len() < STEPS_MAX {
            self.statements += 1;
            self.steps
                .push(Step::Notify(channel.to_owned(), payload.to_owned()));
        }
    }

    /// Whether the log covers all `statements` of the transaction.
    fn covers_all(&self, statements: u32) -> bool {
        self.statements > 0 && self.statements == statements && self.steps.len() <= STEPS_MAX
    }
}

impl Session {
    /// Logs an executed statement and hashes its result as it streams. `values` are the variables it ran
    /// with.
    pub(super) fn record_for_replay(
        &mut self,
        work: &StatementToRun<'_>,
        params: Arc<[Datum]>,
        values: &Arc<SettingValues>,
        (outcome, may_write): (Outcome, bool),
    ) -> Outcome {
        // A query outside a block usually ends its transaction, so it is not logged.
        let is_loggable = self.in_block() || may_write;
        let prepared = match work {
            StatementToRun::Unprepared(_) | StatementToRun::Embedded(..) => None,
            StatementToRun::Prepared(prepared) => Some(prepared),
        };
        if let Some(tx) = self.transaction.as_mut().filter(|_| !is_loggable) {
            tx.replay_log = None;
        }
        let Some(result_digest) = self.log_statement(prepared, params, values) else {
            return outcome;
        };
        result_digest.0.lock().is_ordered = has_order_by(work);
        match outcome {
            Outcome::Done(tag) => {
                *result_digest.0.lock() = Digest::of_tag(&tag);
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

    /// Logs a schema change for which [`crate::ddl::is_repeatable`] holds.
    pub(super) fn record_change_for_replay(&mut self, values: &Arc<SettingValues>, tag: &str) {
        if let Some(result_digest) = self.log_statement(None, Arc::from([]), values) {
            *result_digest.0.lock() = Digest::of_tag(tag);
        }
    }

    /// Appends the current statement to the log, and returns its empty digest. Discards a log that is full.
    fn log_statement(
        &mut self,
        prepared: Option<&Arc<Prepared>>,
        params: Arc<[Datum]>,
        values: &Arc<SettingValues>,
    ) -> Option<Arc<ResultDigest>> {
        let log = &mut self.transaction.as_mut()?.replay_log;
        log.take_if(|log| log.steps.len() >= STEPS_MAX);
        let log = log.as_mut()?;
        let result_digest = Arc::new(ResultDigest::default());
        log.statements += 1;
        log.steps.push(Step::Statement(ReplayStatement {
            what: match prepared {
                Some(prepared) => ReplaySource::Prepared(Arc::clone(prepared)),
                None => ReplaySource::Text(Arc::clone(&self.text)),
            },
            params,
            settings: Arc::clone(values),
            time: self.statement_time,
            result_digest: Arc::clone(&result_digest),
        }));
        Some(result_digest)
    }

    /// Replays the open transaction in a new KV transaction after a conflict.
    ///
    /// # Errors
    /// The conflict, if a result differs or the attempts are exhausted; a cancel or timeout of the current
    /// statement.
    pub(super) fn replay(
        &mut self,
        conflict: SqlError,
        attempt: u32,
    ) -> BoxFuture<'_, Result<(), SqlError>> {
        async move {
            let is_retryable = self.may_succeed_on_retry(&conflict);
            let Some(tx) = self.transaction.as_mut().filter(|_| is_retryable) else {
                return Err(conflict);
            };
            let whole = |log: &ReplayLog| log.covers_all(tx.statements);
            let Some(log) = tx.replay_log.take().filter(whole) else {
                return Err(conflict);
            };
            let mut last_conflict = None;
            for attempt in attempt..REPLAYS_MAX {
                self.prepare_retry(last_conflict.as_ref().unwrap_or(&conflict));
                self.back_off(attempt).await?;
                match self.repeat(&log).await {
                    Ok(true) => {
                        self.transaction().replay_log = Some(log);
                        return Ok(());
                    }
                    Err(error) if is_conflict(&error) => last_conflict = Some(error),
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
        let (time, messages_before) = (self.statement_time, self.shared.begin_retry());
        self.transaction().statements = 0;
        let mut same = Ok(true);
        for step in &log.steps {
            same = match step {
                Step::Savepoint(number) => self.restore_savepoint(*number).await.map(|()| true),
                Step::Notify(channel, payload) => self.notify(channel, payload).map(|()| true),
                Step::Statement(logged) => self.repeat_one(logged).await,
            };
            if !matches!(same, Ok(true)) {
                break;
            }
        }
        self.replayed_settings = None;
        self.statement_time = time;
        self.shared.end_retry(messages_before);
        same
    }

    async fn repeat_one(&mut self, logged: &ReplayStatement) -> Result<bool, SqlError> {
        let result_digest = logged.result_digest.0.lock().clone();
        if !result_digest.ended {
            return Ok(false);
        }
        self.replayed_settings = Some(Arc::clone(&logged.settings));
        self.statement_time = logged.time;
        let params = Arc::clone(&logged.params);
        let outcome = match &logged.what {
            ReplaySource::Prepared(prepared) => {
                let work = StatementToRun::Prepared(Arc::clone(prepared));
                self.run_with_retries(&work, params, false).await?
            }
            ReplaySource::Text(text) => {
                let parsed = parse::split(text)?;
                // The text may be that of a COPY or DECLARE around the logged query; these are not replayed.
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
