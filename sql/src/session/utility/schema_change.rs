//! Runs a schema change in the session's transaction, on the newest catalog.
//!
//! The statement finds its locks as it goes. If it has one too late, it is undone and runs again with that lock.

use std::sync::Arc;

use futures::FutureExt;
use pontoon_base::error::SqlError;
use pontoon_bind::routines::user_function::FunctionCalls;
use pontoon_catalog::desc::{CatalogSnapshot, TableDesc};
use pontoon_catalog::store::uncommitted::schema_conflict;
use pontoon_ddl as ddl;
use pontoon_engine::catalog_view::is_ahead;
use pontoon_engine::run::Runner;
use pontoon_engine::state::{RetryPoint, SessionState};
use pontoon_exec::write::fire_truncate_triggers;
use pontoon_exec::{is_rerun, rerun};
use pontoon_parse::ddl::trigger::TriggerTiming;
use pontoon_parse::statement::SchemaChange;
use pontoon_plan::result::{CommandTag, Outcome};

use crate::session::catalog_choice::is_validated;
use crate::session::functions::calls::Nesting;
use crate::session::state::Session;

/// Maximum runs of one statement in one attempt of its transaction.
const RUNS_MAX: u32 = 64;

/// Whether a statement runs the query of a materialized view, whose changes of variables end with it.
fn fills_materialized_view(statement: &SchemaChange) -> bool {
    match statement {
        SchemaChange::CreateTableAs(create) => create.view_text.is_some(),
        other => matches!(other, SchemaChange::Refresh(_)),
    }
}

impl Session {
    /// Runs a schema change, with a restart or replay after a conflict.
    pub(crate) async fn run_ddl(
        &mut self,
        statement: &SchemaChange,
        is_whole_txn: bool,
    ) -> Result<Outcome, SqlError> {
        self.replay_if_forced().await?;
        let (mut attempt, changes) = (0, self.named.changes_by_functions());
        loop {
            match self.try_ddl(statement, is_whole_txn).await {
                Ok(tag) => return Ok(Outcome::Done(tag)),
                Err(error) if self.named.changes_by_functions() != changes => return Err(error),
                Err(error) => self.restart_or_replay(error, attempt).boxed().await?,
            }
            attempt += 1;
        }
    }

    /// Runs a schema change in the current attempt of the transaction.
    pub(in crate::session) async fn try_ddl(
        &mut self,
        statement: &SchemaChange,
        is_whole_txn: bool,
    ) -> Result<CommandTag, SqlError> {
        let point = Box::new(self.shared.retry_point());
        let (changes, mut started) = (self.named.changes_by_functions(), None);
        for run in 0..RUNS_MAX {
            if self.named.changes_by_functions() != changes {
                break;
            }
            let points = (&point.state, &mut started);
            let result = Box::pin(self.execute_ddl(statement, points, is_whole_txn, run > 0)).await;
            match &result {
                // The triggers of the start do not fire again, so their effects stay with their writes.
                Err(error) if is_rerun(error) => {
                    self.shared.rewind(started.as_ref().unwrap_or(&point))
                }
                Err(error) if self.may_retry_after(error) => {
                    self.shared.rewind(&point);
                    return result;
                }
                _ => return result,
            }
        }
        Err(schema_conflict())
    }

    /// Begins a run. Only the first run of a change of temporary objects keeps the catalog of the snapshot.
    async fn begin_ddl(
        &mut self,
        statement: &SchemaChange,
        is_repeated: bool,
    ) -> Result<(Runner, Arc<CatalogSnapshot>), SqlError> {
        let (txn, catalog) = self.begin_kv_statement().await?;
        let runner = self.runner(txn.clone());
        let is_permanent =
            !ddl::changes_only_temporary(statement, &catalog, &runner.values.search_path);
        let is_out_of_step = self.shared.is_behind(&txn, &catalog) || is_ahead(&txn, &catalog);
        if !(is_repeated || (is_permanent && is_out_of_step)) {
            return Ok((runner, catalog));
        }
        if !self.move_snapshot(&txn).await? {
            // The commit would fail, and after this statement no replay is possible.
            if is_permanent && is_validated(&txn) {
                let reason = pontoon_kv::ConflictReason::ConcurrentUpdate;
                return Err(pontoon_kv::Error::Conflict { reason }.into());
            }
            self.shared.refresh_catalog().await?;
        }
        let catalog = self.adopt_newest(&txn, &catalog).await?;
        Ok((self.runner(txn), catalog))
    }

    /// `started` is the session after the triggers of `ddl_command_start`, once they have fired.
    async fn execute_ddl(
        &mut self,
        statement: &SchemaChange,
        (before, started): (&SessionState, &mut Option<Box<RetryPoint>>),
        is_whole_txn: bool,
        is_repeated: bool,
    ) -> Result<CommandTag, SqlError> {
        let interrupts = self.interrupts();
        let beginning = async {
            let (runner, catalog) = self.begin_ddl(statement, is_repeated).await?;
            if started.is_some() || !self.fire_start_event(statement, &catalog).await? {
                return Ok((runner, catalog));
            }
            *started = Some(Box::new(self.shared.retry_point()));
            self.begin_ddl(statement, false).await
        };
        let (mut runner, catalog) = interrupts.run(beginning.boxed()).await?;
        let earlier = self
            .has_end_events(statement, &catalog)
            .then(|| Arc::clone(&catalog));
        if let SchemaChange::Truncate(_) = statement {
            let nesting = Nesting {
                has_fixed_catalog: true,
                ..self.nesting_within(None)
            };
            self.begin_calls(&mut runner, nesting, FunctionCalls::Volatile)?;
        }
        let is_repeatable = runner.source_as_of.is_none()
            && ddl::is_repeatable(statement, &catalog, &runner.values.search_path);
        let may_lack_objects = !is_repeated && self.shared.is_behind(&runner.txn, &catalog);
        let writes = runner.txn.savepoint();
        let is_in_block = self.in_block() || !self.is_client();
        let running = ddl::execute(
            statement,
            runner.clone(),
            catalog,
            is_whole_txn,
            is_in_block,
        );
        let mut done = match interrupts.run(Box::pin(running)).await {
            Err(error)
                if is_rerun(&error) || (may_lack_objects && error.state.0.starts_with(b"42")) =>
            {
                runner.txn.undo_writes(writes)?;
                return Err(rerun());
            }
            other => other?,
        };
        runner.txn.release(writes)?;
        if fills_materialized_view(statement) {
            self.shared.state().restore_settings(before);
        }
        let tx = self.transaction();
        tx.catalog = done.catalog.or(tx.catalog.take());
        if !done.truncated.is_empty() {
            self.fire_after_truncate(&done.truncated).boxed().await?;
        }
        if let (Some(table), SchemaChange::CreateTableAs(create)) = (done.unfilled, statement) {
            let count = interrupts
                .run(self.fill_table(table, &create.query).boxed())
                .await?;
            done.tag = CommandTag::counted("SELECT", count);
        }
        if let Some(earlier) = earlier {
            done.notices
                .drain(..)
                .for_each(|notice| self.shared.notice(notice));
            self.fire_end_events(statement, &[earlier, done.outcome])
                .boxed()
                .await?;
        }
        self.transaction().statements += 1;
        if is_whole_txn {
            self.commit_sole_statement().await?;
        } else if is_repeatable {
            self.record_change_for_replay(before, done.tag);
        }
        for notice in done.notices {
            self.shared.notice(notice);
        }
        if let Some(build) = done.index_build {
            self.build_index(build).boxed().await?;
        }
        Ok(done.tag)
    }

    async fn fire_after_truncate(&mut self, tables: &[Arc<TableDesc>]) -> Result<(), SqlError> {
        let (mut runner, catalog) = self.catalog_for_lookup().await?;
        let caller = self.begin_calls(
            &mut runner,
            self.nesting_within(None),
            FunctionCalls::Volatile,
        )?;
        fire_truncate_triggers(
            tables,
            TriggerTiming::After,
            &runner.context(&catalog, Arc::default()),
        )?;
        self.end_calls(&caller);
        Ok(())
    }
}
