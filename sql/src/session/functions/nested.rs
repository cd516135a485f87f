//! [`NestedSession`]: runs the statements of one call of a function as a client's, in a transaction block that only
//! a procedure can end. It retries only a single statement; any other conflict goes to the client's session.

use std::sync::Arc;

use futures::FutureExt;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::memory_limit;
use pontoon_bind::routines::variable::Variables;
use pontoon_catalog::settings::modes::is_mode_variable;
use pontoon_catalog::settings::values::{SavedSettings, SessionRoles, SettingValues};
use pontoon_engine::binding::EmbeddedBinding;
use pontoon_engine::cancel::{finish_blocking, wait_blocking};
use pontoon_engine::context::{SharedSession, StatementContext};
use pontoon_engine::run::rows_of;
use pontoon_exec::unlocked::RowDemand;
use pontoon_kv::Txn;
use pontoon_parse::Statement;
use pontoon_parse::statement::{DiscardWhat, Execute, Fetch, FetchDirection};
use pontoon_plan::result::Outcome;
use pontoon_plpgsql::{CallSite, Environment, Host, StatementResult};
use pontoon_types::{Datum, FunctionDesc};

use super::calls::{CallEffects, Nesting};
use crate::session::portals::prepared::is_query_or_dml;
use crate::session::state::{Session, StatementToRun};

/// The name of every savepoint of a block. The latest one hides the others.
const BLOCK: &str = "block";

pub(in crate::session) struct NestedSession {
    session: Session,
    /// For each open block, the number of earlier calls on advisory locks.
    advisory_calls: Vec<usize>,
    /// Its procedure has begun a transaction, in which no statement has run yet.
    is_transaction_new: bool,
}

/// Reads an outcome to its end, and keeps the first `rows_max` rows.
pub(in crate::session) async fn collected(
    outcome: Outcome,
    rows_max: usize,
) -> Result<StatementResult, SqlError> {
    let mut result = StatementResult::default();
    match outcome {
        Outcome::Rows {
            columns,
            mut source,
            ..
        } => {
            while let Some(batch) = source.next().await? {
                result.count += batch.len();
                let wanted = rows_max - result.rows.len();
                for row in (wanted > 0)
                    .then(|| rows_of(batch, &columns))
                    .into_iter()
                    .flatten()
                    .take(wanted)
                {
                    memory_limit::track_allocation(row.iter().map(Datum::estimated_memory).sum())?;
                    memory_limit::push_row(&mut result.rows, row)?;
                }
            }
            result.columns = Some(columns);
        }
        Outcome::Done(tag) => result.count = tag.row_count(),
        Outcome::Empty | Outcome::CopyIn(_) | Outcome::CopyOut(_) => {}
    }
    Ok(result)
}

/// Refuses a utility statement that a function cannot run.
fn check_utility(statement: &Statement, nesting: &Nesting) -> Result<(), SqlError> {
    let command = match statement {
        Statement::Show(_) | Statement::Unsupported(_) => return Ok(()),
        Statement::Ddl(_) if nesting.has_fixed_catalog => {
            return Err(SqlError::unsupported(
                "a schema change in a BEFORE TRUNCATE trigger",
            ));
        }
        Statement::Ddl(change) => change.name(),
        Statement::Set(set) if !is_mode_variable(&set.name) => "SET",
        Statement::Reset(_) => "RESET",
        Statement::SetConstraints { .. } => "SET CONSTRAINTS",
        Statement::Do(_) => "DO",
        Statement::Prepare(_) => "PREPARE",
        Statement::Execute(_) => "EXECUTE",
        Statement::Deallocate(Some(_)) => "DEALLOCATE",
        Statement::Deallocate(None) => "DEALLOCATE ALL",
        Statement::Fetch(fetch) if fetch.is_move => "MOVE",
        Statement::Fetch(_) => "FETCH",
        Statement::Close(Some(_)) => "CLOSE CURSOR",
        Statement::Discard(DiscardWhat::Plans) => "DISCARD PLANS",
        Statement::Discard(DiscardWhat::Sequences) => "DISCARD SEQUENCES",
        Statement::Explain(_) => "EXPLAIN",
        Statement::Maintenance(statement) => statement.command(),
        Statement::Lock(_) => "LOCK TABLE",
        Statement::Listen(_) => "LISTEN",
        Statement::Unlisten(_) => "UNLISTEN",
        Statement::Notify(..) => "NOTIFY",
        Statement::Commit { .. } | Statement::Rollback { .. } => {
            return Err(SqlError::unsupported(
                "the end of a transaction in an SQL function or in EXECUTE",
            ));
        }
        _ => return Err(SqlError::unsupported("this statement in a function")),
    };
    nesting.check_access(command)
}

/// Whether a replay rewinds all that a utility statement of a function does.
fn is_repeatable(statement: &Statement) -> bool {
    use Statement::{Do, Notify, Reset, Set, Show};
    matches!(statement, Do(_) | Notify(..) | Reset(_) | Set(_) | Show(_))
}

/// A prepared statement outlives the call, so it sees no variables of the function.
fn sees_variables(statement: &Statement) -> bool {
    match statement {
        Statement::Explain(explain) => sees_variables(&explain.statement),
        other => !matches!(other, Statement::Prepare(_) | Statement::Execute(_)),
    }
}

impl Session {
    async fn execute_in_function(&mut self, execute: &Execute) -> Result<Outcome, SqlError> {
        let (prepared, params) = self.resolve_execute(execute).await?;
        // The extended protocol can prepare any statement.
        if !is_query_or_dml(&prepared.parsed.statement) {
            return Err(SqlError::unsupported("this statement in a function"));
        }
        let work = StatementToRun::Prepared(prepared);
        Ok(match self.run_with_retries(&work, params, false).await? {
            // As in PostgreSQL, ROW_COUNT is 0.
            Outcome::Done(_) => Outcome::Empty,
            rows => rows,
        })
    }
}

impl NestedSession {
    /// `has_open_readers`: earlier statements of `txn` may still read.
    pub(in crate::session) fn new(
        cx: &StatementContext,
        nesting: Nesting,
        (txn, has_open_readers): (&Txn, bool),
        effects: &CallEffects,
    ) -> Self {
        let mut session = Session::within(cx, nesting);
        session.has_open_readers = has_open_readers;
        let tx = session.transaction();
        (tx.modes, tx.read_only, tx.start_time) =
            (cx.modes, effects.read_only, cx.transaction_time);
        // After its first statement and without a log, a transaction is neither restarted nor replayed.
        (tx.txn, tx.block, tx.statements, tx.replay_log) = (Some(txn.clone()), true, 1, None);
        tx.take_over(effects);
        Self {
            session,
            advisory_calls: Vec::new(),
            is_transaction_new: false,
        }
    }

    pub(in crate::session) fn effects(&mut self) -> Result<CallEffects, SqlError> {
        self.session.transaction().call_effects()
    }
}

impl Host for NestedSession {
    fn environment(&mut self) -> Result<Environment, SqlError> {
        let txn = self
            .session
            .transaction()
            .txn
            .clone()
            .ok_or_else(|| SqlError::internal("a call outside a transaction"))?;
        let routines = Arc::clone(&self.session.caller.nesting.routines);
        Ok(Environment::new(
            self.session.runner(txn),
            self.effects()?.catalog,
            routines,
        ))
    }

    fn is_current(&self, environment: &Environment) -> bool {
        let session = &self.session;
        let catalog = session
            .transaction
            .as_ref()
            .and_then(|tx| tx.catalog.as_ref());
        catalog.is_some_and(|catalog| {
            environment.has(&session.shared.values(), catalog, session.is_read_only())
        })
    }

    fn caller(&self) -> Option<Arc<CallSite>> {
        self.session.caller.nesting.site.clone()
    }

    fn end_transaction(&mut self, commits: bool, chain: bool) -> Result<(), SqlError> {
        wait_blocking(self.session.end_in_procedure(commits, chain).boxed())?;
        self.is_transaction_new = true;
        Ok(())
    }

    fn run(
        &mut self,
        (statement, binding): (&Statement, &EmbeddedBinding),
        site: CallSite,
        values: Arc<[Datum]>,
        (rows_max, demand): (usize, RowDemand),
    ) -> Result<StatementResult, SqlError> {
        if std::mem::take(&mut self.is_transaction_new)
            && let Statement::SetTransaction {
                session: false,
                modes,
            } = statement
        {
            // A transaction has its modes from its start, so another one takes the place of the empty one.
            self.session.transaction().statements = 0;
            self.session.set_transaction(false, modes)?;
            return self
                .end_transaction(true, true)
                .map(|()| StatementResult::default());
        }
        let (interrupts, session) = (self.session.interrupts(), &mut self.session);
        let work = StatementToRun::Embedded(statement, binding);
        session.transaction().statements = 1;
        session.call_site = Some(Arc::new(site));
        let running = if is_query_or_dml(statement) {
            session.demand = demand;
            session.run_with_retries(&work, values, false).boxed()
        } else {
            check_utility(statement, &session.caller.nesting)?;
            if !is_repeatable(statement) {
                session.shared.before_unrecorded_effect()?;
            }
            if let Statement::Prepare(_)
            | Statement::Deallocate(_)
            | Statement::Fetch(_)
            | Statement::Close(_) = statement
            {
                session.named.note_change_by_function();
            }
            if let Statement::Prepare(prepare) = statement {
                session.text = format!("PREPARE {} AS {}", prepare.name, prepare.text).into();
            }
            session.variables = sees_variables(statement).then(|| {
                Arc::new(Variables {
                    constants: Some(values),
                    ..Variables::clone(&binding.variables)
                })
            });
            async {
                if let Statement::Execute(execute) = statement {
                    return session.execute_in_function(execute).await;
                }
                let outcome = session
                    .dispatch(statement, work, Arc::default(), false)
                    .await?;
                if let Statement::Ddl(change) = statement {
                    // Brings a change of temporary objects into the catalog of the next expression.
                    let (_, catalog) = session.catalog_for_lookup().await?;
                    session
                        .caller
                        .nesting
                        .check_tables_kept(change.name(), &catalog)?;
                }
                Ok(outcome)
            }
            .boxed()
        };
        let result =
            finish_blocking(interrupts.run(async { collected(running.await?, rows_max).await }));
        session.variables = None;
        let later = session.take_later();
        // A handler can read the error's detail.
        let result = result.map_err(|error| session.redacted(error))?;
        Ok(StatementResult { later, ..result })
    }

    fn prepare_move(&mut self, cursor: &str, direction: FetchDirection) -> Result<(), SqlError> {
        self.is_transaction_new = false;
        finish_blocking(self.session.prepare_move(cursor, direction).boxed())
    }

    fn may_end_transaction(&self) -> bool {
        self.session.caller.nesting.control.is_some()
    }

    fn fetch(&mut self, fetch: &Fetch) -> Result<StatementResult, SqlError> {
        self.session.shared.before_unrecorded_effect()?;
        self.session.named.note_change_by_function();
        let fetching = async { collected(self.session.fetch(fetch).await?, 1).await };
        finish_blocking(fetching.boxed())
    }

    fn close_cursor(&mut self, name: &str) -> Result<(), SqlError> {
        self.session.shared.before_unrecorded_effect()?;
        self.session.named.note_change_by_function();
        self.session.close_cursor(Some(name)).map(drop)
    }

    fn begin_block(&mut self) -> Result<(), SqlError> {
        self.is_transaction_new = false;
        finish_blocking(self.session.savepoint(BLOCK).boxed())?;
        self.advisory_calls
            .push(self.session.shared.advisory.call_count());
        Ok(())
    }

    fn end_block(&mut self, has_failed: bool) -> Result<(), SqlError> {
        if let Some(calls) = self.advisory_calls.pop().filter(|_| has_failed) {
            wait_blocking(self.session.rollback_to(BLOCK).boxed())?;
            self.session
                .shared
                .advisory
                .forget_transaction_calls_from(calls);
        }
        self.session.release(BLOCK)
    }
}

/// The role and the SET clauses of a running function. Dropping it restores those of the caller.
pub(in crate::session) struct FunctionSettings<'a> {
    shared: &'a SharedSession,
    function: &'a FunctionDesc,
    before: (SavedSettings, Arc<SettingValues>),
    was_made_read_only: bool,
    /// The values with which the body starts; `None` if no change that it makes may stay.
    entered: Option<Arc<SettingValues>>,
}

impl<'a> FunctionSettings<'a> {
    /// `None` if the function runs with the settings of the session.
    pub(in crate::session) fn enter(
        function: &'a FunctionDesc,
        cx: &'a StatementContext,
    ) -> Result<Option<Self>, SqlError> {
        let (shared, values, caller) = (
            &*cx.shared,
            cx.shared.values(),
            cx.values.identity.current(),
        );
        // The statement acts for another role than the session's, as REFRESH MATERIALIZED VIEW does.
        let is_restricted = cx.values.identity.definer.is_some()
            && cx.values.identity.definer != values.identity.definer;
        let role = function
            .is_security_definer
            .then_some(function.owner)
            .or(is_restricted.then_some(caller));
        if role.is_none() && function.settings.is_empty() {
            return Ok(None);
        }
        // Its body or its owner may have been changed for a reason.
        if let Some(present) = cx
            .catalog
            .present
            .as_ref()
            .filter(|_| function.is_security_definer)
            && present
                .functions
                .get(&function.oid)
                .is_none_or(|now| **now != *function)
        {
            return Err(SqlError::new(
                SqlState::INSUFFICIENT_PRIVILEGE,
                format!("permission denied for function {}", function.name),
            )
            .with_detail(
                "It has been dropped or redefined since the time that the transaction reads.",
            ));
        }
        let saved = shared.settings().save();
        let mut own = Self {
            shared,
            function,
            before: (saved, Arc::clone(&values)),
            was_made_read_only: shared.state().is_made_read_only,
            entered: None,
        };
        if let Some(role) = role {
            let definer = Some((role, cx.catalog.roles.name_of(role)));
            shared.settings().assume(
                &SessionRoles {
                    definer,
                    ..values.identity.clone()
                },
                true,
            );
        }
        for (name, value) in &function.settings {
            cx.assign(name, Some(value), true)?;
        }
        own.entered = (!is_restricted).then(|| shared.values());
        Ok(Some(own))
    }
}

impl Drop for FunctionSettings<'_> {
    fn drop(&mut self) {
        let names = || self.function.settings.iter().map(|(name, _)| name);
        if names().any(|name| name == "transaction_read_only") {
            self.shared.state().is_made_read_only = self.was_made_read_only;
        }
        let (mut settings, (saved, values)) = (self.shared.settings(), &self.before);
        if self
            .entered
            .as_ref()
            .is_none_or(|entered| Arc::ptr_eq(entered, settings.current()))
        {
            return settings.restore(saved);
        }
        if self.function.is_security_definer {
            settings.assume(&values.identity, true);
        }
        for name in names() {
            // The variable has had this value, so it accepts it.
            let _ = settings.assign(name, values.value(name), true, false);
        }
    }
}
