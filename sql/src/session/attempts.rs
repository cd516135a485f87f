//! Binds and runs a query or a write, with transparent retries.
//!
//! There are three kinds of retry. A *rerun* repeats a statement in the same transaction, after locking a row
//! has advanced the read timestamp. A *restart* repeats the transaction's first statement in a new KV
//! transaction after a conflict. A *replay* handles a later conflict: it repeats the earlier statements too,
//! and succeeds only if their results are unchanged. In a restart or a replay the new KV transaction inherits
//! the old one's locks, except after a deadlock ([`Session::prepare_retry`]).

use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, TryFutureExt};
use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::scheduling;
use pontoon_bind::routines::user_function::FunctionCalls;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_engine::catalog_view::{is_ahead, valid_at};
use pontoon_engine::run::{BoundExecutable, BoundedRows, Runner};
use pontoon_engine::state::SessionState;
use pontoon_exec as exec;
use pontoon_exec::unlocked::RowDemand;
use pontoon_plan::result::Outcome;
use pontoon_types::Datum;

use super::early_start::after_early_failure;
use super::retries::Opening;
use super::state::{Session, StatementToRun, check_read_only};
use crate::session::replay::is_conflict;

/// Maximum restarts of a statement that has sent no results yet, and maximum runs within each restart.
const ATTEMPTS_MAX: u32 = 64;

/// Maximum attempts of a statement outside a transaction block.
const SOLE_ATTEMPTS_MAX: u32 = 10_000;

/// The attempt from which such a statement makes the writers of its tables wait.
const EXCLUSIVE_ATTEMPT: u32 = 12;
/// Maximum backoff before a retry.
const PAUSE_MAX: Duration = Duration::from_millis(50);

impl Session {
    /// Whether a statement that failed with `error` may be retried in a new transaction.
    fn may_restart(&self, error: &SqlError, attempt: u32) -> bool {
        let is_in_block = self.transaction.as_ref().is_some_and(|tx| tx.block);
        self.may_succeed_on_retry(error)
            && attempt
                < if is_in_block {
                    ATTEMPTS_MAX
                } else {
                    SOLE_ATTEMPTS_MAX
                }
            && self.transaction.as_ref().is_none_or(|t| t.statements == 0)
    }

    /// Whether a retry could succeed. Advisory locks are held across retries, so a session that holds any
    /// would hit the same deadlock.
    pub(super) fn may_succeed_on_retry(&self, error: &SqlError) -> bool {
        let is_deadlock = error.state == SqlState::DEADLOCK_DETECTED;
        is_conflict(error)
            && !self.is_continued()
            && !(is_deadlock
                && (self.shared.advisory.holds_any()
                    || self
                        .transaction
                        .as_ref()
                        .is_some_and(|tx| tx.has_locked_tables)))
    }

    /// Backs off exponentially, with jitter, before the next attempt.
    pub(super) async fn back_off(&mut self, attempt: u32) -> Result<(), SqlError> {
        if attempt < 2 {
            tokio::task::yield_now().await;
            return Ok(());
        }
        let random = rand::random::<u64>() % 1_000;
        let longest = Duration::from_micros(500) * (1 << attempt.min(10));
        let pause = longest
            .min(PAUSE_MAX)
            .mul_f64(0.5 + random as f64 / 2_000.0);
        self.interrupts()
            .run(async {
                tokio::time::sleep(pause).await;
                Ok(())
            })
            .await
    }

    /// A nested session only reruns a statement. A handler in its function may catch any other conflict.
    pub(super) fn may_retry_after(&self, error: &SqlError) -> bool {
        exec::is_rerun(error)
            || (is_conflict(error) && self.caller.nesting.depth == 0 && !self.is_continued())
    }

    /// Prepares another attempt of a statement that has failed, or returns its error.
    pub(super) async fn restart_or_replay(
        &mut self,
        error: SqlError,
        attempt: u32,
    ) -> Result<(), SqlError> {
        if !self.may_restart(&error, attempt) {
            return self.replay(error, attempt, false).await;
        }
        self.interrupts().check()?;
        self.prepare_retry(&error);
        self.back_off(attempt).await?;
        self.restore_savepoints().await
    }

    /// Binds and runs a query or a write, with a restart or replay after a conflict. `is_whole_txn` means
    /// that the statement is the whole transaction and the client has seen no results, so a write commits at
    /// once.
    pub(crate) async fn run_bound(
        &mut self,
        work: &StatementToRun<'_>,
        params: Arc<[Datum]>,
        is_whole_txn: bool,
    ) -> Result<Outcome, SqlError> {
        self.replay_if_forced().await?;
        let (mut attempt, changes) = (0, self.named.changes_by_functions());
        loop {
            self.excludes_writers = is_whole_txn && attempt >= EXCLUSIVE_ATTEMPT;
            self.starts_early =
                is_whole_txn && attempt == 0 && self.may_start_early(work.statement());
            let result = self
                .run_with_retries(work, Arc::clone(&params), is_whole_txn)
                .await;
            (self.excludes_writers, self.starts_early) = (false, false);
            match result {
                Err(error) if self.named.changes_by_functions() == changes => {
                    self.restart_or_replay(error, attempt).boxed().await?;
                }
                other => return other,
            }
            attempt += 1;
        }
    }

    /// Runs a query or a write, with a rerun each time its transaction moves to a new snapshot.
    pub(super) async fn run_with_retries(
        &mut self,
        work: &StatementToRun<'_>,
        params: Arc<[Datum]>,
        is_whole_txn: bool,
    ) -> Result<Outcome, SqlError> {
        let (point, changes) = (self.shared.retry_point(), self.named.changes_by_functions());
        for _ in 0..ATTEMPTS_MAX {
            if self.named.changes_by_functions() != changes {
                break;
            }
            let result = self
                .try_bound((work, &point.state), Arc::clone(&params), is_whole_txn)
                .await
                .map_err(|error| match self.shared.is_early() {
                    true => after_early_failure(error),
                    false => error,
                });
            if result
                .as_ref()
                .is_err_and(|error| self.may_retry_after(error))
            {
                self.shared.rewind(&point);
            }
            match result {
                Err(error) if exec::is_rerun(&error) => self.interrupts().check()?,
                other => return other,
            }
        }
        let reason = pontoon_kv::ConflictReason::ConcurrentUpdate;
        Err(pontoon_kv::Error::Conflict { reason }.into())
    }

    /// One attempt to bind and run a query or a write, which starts in the state `before`.
    async fn try_bound(
        &mut self,
        (work, before): (&StatementToRun<'_>, &SessionState),
        params: Arc<[Datum]>,
        is_whole_txn: bool,
    ) -> Result<Outcome, SqlError> {
        let may_be_optimistic = self.starts_early;
        let (txn, mut catalog) = self.begin_kv_statement().await?;
        let (mut runner, known) = (self.runner(txn), self.shared.last_catalog_change());
        if self
            .wait_for_target(work.statement(), &runner, &catalog)
            .await?
        {
            return Err(exec::rerun());
        }
        self.choose_catalog(&mut runner, &mut catalog, &|runner, catalog| {
            Ok(work.bound(runner, catalog)?.dependencies)
        })
        .await?;
        let interrupts = runner.interrupts.clone();
        let mut bound = work.bound(&runner, &catalog)?;
        if runner.txn.may_be_early() && !bound.suits_early_start() {
            runner.txn.require_fresh_start()?;
        }
        if bound.is_long && scheduling::is_on_session_thread() {
            scheduling::move_to_pool().await;
            // Bind again: slow calls are constant-folded only on the pool, where they block no other session.
            bound = work.bound(&runner, &catalog)?;
        }
        self.caller.nesting.check(&bound.statement)?;
        if runner.read_only {
            check_read_only(&bound.statement)?;
        }
        self.shared.used_tables.lock().add(&bound.dependencies);
        if self.opening.is_none() && bound.dependencies.tables().next().is_some() {
            let (query, params) = (Arc::clone(&self.shared.query.lock()), Arc::clone(&params));
            self.opening = Some(Opening { query, params });
        }
        if !is_whole_txn {
            self.shared
                .note_partitions_in_use(&runner.txn, &bound.dependencies);
        }
        if self.excludes_writers
            && interrupts
                .run(
                    self.exclude_writers(&runner, &catalog, &bound.dependencies)
                        .boxed(),
                )
                .await?
        {
            return Err(exec::rerun());
        }
        if !self
            .lock_tables_of(&runner, &bound.dependencies, known)
            .await?
        {
            return Err(exec::rerun());
        }
        if may_be_optimistic && bound.suits_optimism() {
            runner.txn.allow_optimism();
        }
        (runner.txn).allow_assumed_keys(!is_whole_txn && self.caller.nesting.depth == 0);
        let outcome = self
            .execute_bound(
                (work, &bound, before),
                (&runner, &catalog),
                params,
                is_whole_txn,
            )
            .await;
        if runner.txn.is_optimistic() && outcome.is_err() {
            self.shared.note_start(&runner.txn);
        }
        Ok(match outcome? {
            Outcome::Rows {
                columns,
                source,
                tag,
            } => Outcome::Rows {
                columns,
                source: Box::new(BoundedRows {
                    inner: source,
                    interrupts,
                }),
                tag,
            },
            other => other,
        })
    }

    /// Runs a bound statement, and then commits it or logs it for a replay.
    async fn execute_bound(
        &mut self,
        (work, bound, before): (&StatementToRun<'_>, &BoundExecutable, &SessionState),
        (runner, catalog): (&Runner, &Arc<CatalogSnapshot>),
        params: Arc<[Datum]>,
        is_whole_txn: bool,
    ) -> Result<Outcome, SqlError> {
        let catalog_at = valid_at(&runner.txn, catalog);
        if matches!(self.demand, RowDemand::Fetched | RowDemand::Portal(_))
            && let Some(outcome) = self
                .open_cursor_query(bound, (runner, catalog), &params)
                .boxed()
                .await?
        {
            bound
                .dependencies
                .require_unchanged(&runner.txn, catalog_at);
            self.note_tables_read(bound, (runner, catalog));
            self.transaction().statements += 1;
            if self.later.is_some() || matches!(outcome, Outcome::Empty) {
                self.transaction().replay_log = None;
                return Ok(outcome);
            }
            let may_write = bound.calls == FunctionCalls::Volatile;
            return Ok(self.record_for_replay(work, params, before, (outcome, may_write)));
        }
        let running = if bound.calls == FunctionCalls::None || self.shares_snapshot() {
            let mut context = runner.context(catalog, Arc::clone(&params));
            context.enough_rows = self.demand.enough_rows();
            if self.shared.engine.db.has_peers()
                && bound.calls == FunctionCalls::None
                && let Some(prefetch) = self.prefetch(&bound.statement, &context, runner)
            {
                runner.interrupts.run(prefetch.map(Ok).boxed()).await?;
            }
            exec::execute(&bound.statement, context)
        } else {
            let control = self.control_for(work.statement(), is_whole_txn);
            self.execute_with_calls(
                (bound, control),
                runner.clone(),
                catalog,
                Arc::clone(&params),
            )
            .boxed()
        };
        let outcome = runner.interrupts.run(running).await;
        // A rerun may have waited for a schema change, and uses the catalog after that.
        if !outcome.as_ref().is_err_and(exec::is_rerun) {
            bound
                .dependencies
                .require_unchanged(&runner.txn, catalog_at);
        }
        let outcome = super::functions::procedure::tagged(work.statement(), outcome?);
        if !is_whole_txn {
            self.note_tables_read(bound, (runner, catalog));
        } else if runner.txn.is_early() {
            let confirmed = runner.txn.confirm_start().map_err(SqlError::from);
            runner.interrupts.run(confirmed).await?;
        } else {
            // Rows that are read later are not confirmed.
            runner.txn.require_fresh_start()?;
        }

        let may_write =
            bound.statement.target_table().is_some() || bound.calls == FunctionCalls::Volatile;
        if may_write
            && is_whole_txn
            && !runner.values.forces_replay
            && self.may_commit_before(&outcome, runner)
        {
            let outcome = match runner.values.client_encoding {
                Some(encoding) => self.checked_for(encoding, outcome).boxed().await?,
                None => outcome,
            };
            return self.commit_sole_statement().await.map(|()| outcome);
        }
        if may_write {
            // Its rows precede the commit that would validate them.
            runner.txn.require_fresh_start()?;
        }
        self.transaction().statements += 1;
        Ok(self.record_for_replay(work, params, before, (outcome, may_write)))
    }

    fn note_tables_read(
        &mut self,
        bound: &BoundExecutable,
        (runner, catalog): (&Runner, &Arc<CatalogSnapshot>),
    ) {
        if !bound.dependencies.is_write && !is_ahead(&runner.txn, catalog) {
            let tables = bound.dependencies.tables();
            self.transaction().used_tables.extend(tables);
        }
    }
}
