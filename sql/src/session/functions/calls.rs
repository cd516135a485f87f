//! Runs a statement that calls functions which are not inlined. Their statements run in [nested](super::nested)
//! sessions, within its transaction. `docs/internals/functions.md` has the argument.
//!
//! Invariants:
//! * The calling statement and its non-volatile functions read none of the writes that it causes.
//! * Every volatile function has run when the statement returns, and a retry undoes all that they have done. Those of
//!   a cursor run during its fetches, and a retry fails unless it opens the cursor again.
//! * No function changes the definition of a table that an enclosing write uses.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::threads::RUNNING_TASKS_MAX;
use pontoon_bind::routines::user_function::FunctionCalls;
use pontoon_bind::tree::BoundStatement;
use pontoon_catalog::desc::{CatalogSnapshot, TableDesc};
use pontoon_engine::context::{FunctionRunner, StatementContext};
use pontoon_engine::dependencies::Dependencies;
use pontoon_engine::run::{BoundExecutable, Runner};
use pontoon_exec::query::Materialised;
use pontoon_exec::write::TriggerState;
use pontoon_exec::{self as exec, ExecContext, Executable};
use pontoon_kv::Txn;
use pontoon_plan::result::Outcome;
use pontoon_plpgsql::{CallSite, Routine, Routines};
use pontoon_types::defined::user_function::{
    CalleeKind, EventRows, Language, TriggerCall, UserCallee,
};
use pontoon_types::{Datum, FunctionDesc, Oid};
use tokio::sync::{Semaphore, TryAcquireError};

use super::nested::{FunctionSettings, NestedSession, collected};
use crate::session::functions::procedure::TransactionControl;
use crate::session::portals::named::NamedObjects;
use crate::session::state::Session;

/// How deep calls may nest.
const CALL_DEPTH_MAX: usize = 1_000;

/// The most statements that are in a function at once. Each blocks a thread of the pool while it waits for a lock,
/// whose holder needs another one to commit.
const CALLERS_MAX: usize = 1_000;
const _: () = assert!(CALLERS_MAX < RUNNING_TASKS_MAX);
static CALLERS: Semaphore = Semaphore::const_new(CALLERS_MAX);

fn too_many_callers(_: TryAcquireError) -> SqlError {
    SqlError::new(
        SqlState::INSUFFICIENT_RESOURCES,
        "too many statements are running functions",
    )
    .with_detail(format!("A node runs at most {CALLERS_MAX} at a time."))
}

/// The error for a function's `command` on a table that an enclosing statement writes.
pub(in crate::session) fn table_in_use(command: &str, table: &TableDesc) -> SqlError {
    let name = &table.name;
    let message = format!(
        "cannot {command} \"{name}\" because it is being used by active queries in this session"
    );
    SqlError::new(SqlState::OBJECT_IN_USE, message)
}

/// What the statements of a session may do.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::session) enum WriteAccess {
    #[default]
    Full,
    /// They belong to a STABLE or IMMUTABLE function, and only read the snapshot of its caller.
    NotVolatile,
    /// The same for a volatile function whose caller cannot keep its effects.
    ReadingCaller,
}

/// The statements that enclose those of a session. A client's session has none.
#[derive(Clone, Default)]
pub(in crate::session) struct Nesting {
    pub(in crate::session) routines: Arc<Routines>,
    pub(in crate::session) named: Weak<NamedObjects>,
    pub(in crate::session) depth: usize,
    pub(in crate::session) access: WriteAccess,
    pub(in crate::session) trigger_depth: i32,
    /// What the innermost event trigger may ask about its command.
    pub(in crate::session) event_rows: Option<Arc<EventRows>>,
    /// The statement of a function that has made the call.
    pub(in crate::session) site: Option<Arc<CallSite>>,
    /// The innermost one that writes.
    pub(in crate::session) write: Option<Arc<EnclosingWrite>>,
    /// One of them is in the middle of its own change of the catalog: TRUNCATE, before it has emptied its tables.
    pub(in crate::session) has_fixed_catalog: bool,
    /// Set if all of them are CALL or DO outside a transaction block.
    pub(in crate::session) control: Option<Arc<TransactionControl>>,
}

/// A running write, with the descriptors to which it is bound.
pub(in crate::session) struct EnclosingWrite {
    used: Arc<Dependencies>,
    catalog: Arc<CatalogSnapshot>,
    outer: Option<Arc<EnclosingWrite>>,
}

impl WriteAccess {
    /// The error for a `command` that needs [`WriteAccess::Full`].
    fn check(self, command: &str) -> Result<(), SqlError> {
        match self {
            Self::Full => Ok(()),
            Self::NotVolatile => Err(SqlError::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                format!("{command} is not allowed in a non-volatile function"),
            )),
            Self::ReadingCaller => Err(SqlError::unsupported(format!(
                "{command} in a function that a utility statement or a non-volatile function calls"
            ))),
        }
    }
}

impl Nesting {
    /// The error for a `command` that needs [`WriteAccess::Full`].
    pub(in crate::session) fn check_access(&self, command: &str) -> Result<(), SqlError> {
        self.access.check(command)
    }

    /// Refuses a query or a write that cannot run here.
    pub(in crate::session) fn check(&self, bound: &Executable) -> Result<(), SqlError> {
        match &bound.statement {
            BoundStatement::Query(query) if query.takes_locks => {
                self.check_access("SELECT FOR UPDATE")?
            }
            BoundStatement::Query(_) => {}
            write => self.check_access(write.command())?,
        }
        Ok(())
    }

    /// Fails if a schema change has left a table of an enclosing write unlike its descriptor. It may gain children.
    pub(in crate::session) fn check_tables_kept(
        &self,
        command: &str,
        now: &CatalogSnapshot,
    ) -> Result<(), SqlError> {
        for write in std::iter::successors(self.write.as_ref(), |own| own.outer.as_ref()) {
            for old in write
                .used
                .tables()
                .filter_map(|oid| write.catalog.tables.get(&oid))
            {
                let is_kept = |new: &Arc<TableDesc>| {
                    let mut new = TableDesc {
                        version: old.version,
                        ..TableDesc::clone(new)
                    };
                    if !old.is_partitioned() {
                        new.inheritance
                            .children
                            .retain(|own| old.inheritance.children.contains(own));
                    }
                    new == **old
                };
                if !now.tables.get(&old.oid).is_some_and(is_kept) {
                    return Err(table_in_use(command, old));
                }
            }
        }
        Ok(())
    }
}

/// The state of the transaction that passes from one volatile call to the next, and then to the caller.
#[derive(Clone)]
pub(in crate::session) struct CallEffects {
    pub(in crate::session) catalog: Arc<CatalogSnapshot>,
    pub(in crate::session) read_only: bool,
}

/// Runs the functions that a statement calls.
#[derive(Default)]
pub(in crate::session) struct Caller {
    pub(in crate::session) nesting: Nesting,
    /// The transaction without the statement's writes.
    reader: Option<Txn>,
    has_open_readers: bool,
    /// `None` if the functions may only read.
    pub(in crate::session) effects: Option<Arc<Mutex<CallEffects>>>,
}

impl Caller {
    pub(in crate::session) fn within(nesting: Nesting) -> Self {
        Self {
            nesting,
            ..Self::default()
        }
    }

    /// The nesting of a function's statements.
    fn nesting_of(&self, function: &FunctionDesc) -> Result<Nesting, SqlError> {
        let mut nesting = self.nesting.clone();
        nesting.depth += 1;
        if nesting.depth > CALL_DEPTH_MAX {
            return Err(SqlError::new(
                SqlState::STATEMENT_TOO_COMPLEX,
                "stack depth limit exceeded",
            )
            .with_detail(format!(
                "Calls of functions can nest at most {CALL_DEPTH_MAX} deep."
            )));
        }
        if function.volatility != 'v' {
            nesting.access = WriteAccess::NotVolatile;
        } else if self.effects.is_none() {
            nesting.access = WriteAccess::ReadingCaller;
        }
        let may_commit = (function.is_procedure || function.oid == Oid::INVALID)
            && !function.is_security_definer
            && function.settings.is_empty()
            && function.language == Language::Plpgsql;
        nesting.control.take_if(|_| !may_commit);
        nesting.trigger_depth += i32::from(function.result == Oid::TRIGGER);
        Ok(nesting)
    }

    fn routine(
        &self,
        callee: &UserCallee,
        cx: &StatementContext,
    ) -> Result<Arc<Routine>, SqlError> {
        let collation = callee.signature.collation;
        match (
            cx.catalog.functions.get(&callee.signature.function),
            &callee.kind,
        ) {
            (Some(function), _) => {
                self.nesting
                    .routines
                    .of(function, None, collation, cx.values.plpgsql)
            }
            (None, CalleeKind::Block(body)) => {
                Routine::parse(FunctionDesc::code_block(body).into(), cx.values.plpgsql)
                    .map(Arc::new)
            }
            _ => Err(SqlError::internal("a bound function is missing")),
        }
    }

    /// Runs the body of a function in a nested session.
    fn run<T>(
        &self,
        function: &FunctionDesc,
        cx: &StatementContext,
        body: impl FnOnce(&mut NestedSession) -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        cx.interrupts.check()?;
        let (mut nesting, txn) = (self.nesting_of(function)?, cx.txn()?);
        // A handler in the function could catch the conflict that repeats an early start.
        txn.require_fresh_start()?;
        nesting.trigger_depth += i32::from(cx.is_in_action);
        let _permit = (nesting.depth == 1)
            .then(|| CALLERS.try_acquire().map_err(too_many_callers))
            .transpose()?;
        let _settings = FunctionSettings::enter(function, cx)?;
        let Some(effects) = self
            .effects
            .as_ref()
            .filter(|_| nesting.access == WriteAccess::Full)
        else {
            let effects = CallEffects {
                catalog: Arc::clone(&cx.catalog),
                read_only: cx.read_only,
            };
            let reader = self.reader.as_ref().unwrap_or(txn);
            return body(&mut NestedSession::new(
                cx,
                nesting,
                (reader, true),
                &effects,
            ));
        };
        let mut effects = effects.lock();
        let mut session = NestedSession::new(cx, nesting, (txn, self.has_open_readers), &effects);
        let result = txn.with_nested_statements(|| body(&mut session))?;
        *effects = session.effects()?;
        Ok(result)
    }

    /// The context of its statement, whose `runner` has it as its functions.
    pub(in crate::session) fn context(
        &self,
        runner: &Runner,
        catalog: &Arc<CatalogSnapshot>,
        params: Arc<[Datum]>,
        has_volatile_calls: bool,
    ) -> ExecContext {
        let cx = runner.context(catalog, params);
        match self.effects {
            None => cx,
            // The fast path reads through the transaction itself, and a query starts again if it loses a fragment.
            Some(_) => ExecContext {
                reader: self.reader.clone(),
                fast_path: false,
                distribute: false,
                triggers: Some(Arc::new(TriggerState::new(has_volatile_calls))),
                ..cx
            },
        }
    }
}

/// Bodies are always read with `standard_conforming_strings = on`.
fn check_backslashes(function: &FunctionDesc, cx: &StatementContext) -> Result<(), SqlError> {
    match cx.values.escapes_plain_strings && function.body.contains('\\') {
        true => Err(SqlError::unsupported(
            "a backslash in a function body under standard_conforming_strings = off",
        )),
        false => Ok(()),
    }
}

impl FunctionRunner for Caller {
    fn call(
        &self,
        cx: &StatementContext,
        callee: &UserCallee,
        arguments: &[Datum],
    ) -> Result<Vec<Datum>, SqlError> {
        let signature = &callee.signature;
        let function = cx.catalog.functions.get(&signature.function);
        if let Some(operator) = function.and_then(|own| own.as_operator()) {
            return operator
                .apply(signature, arguments, cx)
                .map(|value| vec![value]);
        }
        let routine = self.routine(callee, cx)?;
        check_backslashes(&routine.function, cx)?;

        if routine.function.is_strict && arguments.iter().any(Datum::is_null) {
            return Ok(Vec::new());
        }
        self.run(&routine.function, cx, |host| {
            routine.call(signature, arguments, host)
        })
    }

    fn call_trigger(
        &self,
        cx: &StatementContext,
        call: &TriggerCall<'_>,
    ) -> Result<Datum, SqlError> {
        let function = cx
            .catalog
            .functions
            .get(&call.function)
            .ok_or_else(|| SqlError::internal("the function of a trigger is missing"))?;
        let routine = self
            .nesting
            .routines
            .of(function, Some(call), None, cx.values.plpgsql)?;
        check_backslashes(function, cx)?;
        self.run(function, cx, |host| routine.call_trigger(call, host))
    }

    fn event_rows(&self) -> Option<Arc<EventRows>> {
        self.nesting.event_rows.clone()
    }

    fn check_may_write(&self, function: &str) -> Result<(), SqlError> {
        let access = match self.effects {
            Some(_) => self.nesting.access,
            None => WriteAccess::ReadingCaller,
        };
        access.check(&format!("{function}()"))
    }

    fn add_large_object_tables<'a>(
        &self,
        cx: &'a StatementContext,
    ) -> futures::future::BoxFuture<'a, Result<Arc<CatalogSnapshot>, SqlError>> {
        pontoon_ddl::with_large_object_tables(&cx.shared.engine, cx.catalog.database)
    }

    fn trigger_depth(&self) -> i32 {
        self.nesting.trigger_depth
    }
}

/// Reads the rows of an outcome, so that all its calls are made.
async fn completed(outcome: Outcome) -> Result<Outcome, SqlError> {
    let Outcome::Rows { columns, tag, .. } = &outcome else {
        return Ok(outcome);
    };
    let (columns, tag) = (Arc::clone(columns), tag.clone());
    let source = Box::new(Materialised::new(
        collected(outcome, usize::MAX).await?.rows,
    ));
    Ok(Outcome::Rows {
        columns,
        source,
        tag,
    })
}

impl Session {
    /// Whether its statements share the snapshot of an enclosing statement.
    pub(in crate::session) fn shares_snapshot(&self) -> bool {
        self.caller.nesting.access != WriteAccess::Full
    }

    /// The runner for a fetch from a query that reads `snapshot`, and the caller of its functions. These continue from
    /// the present state of the transaction.
    pub(in crate::session) fn begin_fetch(
        &mut self,
        snapshot: &Txn,
    ) -> Result<(Runner, Arc<Caller>), SqlError> {
        let tx = self.transaction();
        let (effects, txn) = (tx.call_effects()?, tx.txn.clone());
        let txn = txn.ok_or_else(|| SqlError::internal("a fetch outside a transaction"))?;
        let caller = Arc::new(Caller {
            reader: Some(snapshot.clone()),
            has_open_readers: true,
            effects: Some(Arc::new(Mutex::new(effects))),
            nesting: self.nesting_within(None),
        });
        let mut runner = self.runner(txn);
        runner.functions = Some(Arc::<Caller>::clone(&caller));
        Ok((runner, caller))
    }

    /// The nesting of the functions that a statement calls, which uses these descriptors.
    pub(in crate::session) fn nesting_within(
        &self,
        statement: Option<(&Arc<Dependencies>, &Arc<CatalogSnapshot>)>,
    ) -> Nesting {
        let mut nesting = Nesting {
            control: None,
            site: self.call_site.clone(),
            ..self.caller.nesting.clone()
        };
        if let Some((used, catalog)) = statement.filter(|(used, _)| used.is_write) {
            nesting.write = Some(Arc::new(EnclosingWrite {
                used: Arc::clone(used),
                catalog: Arc::clone(catalog),
                outer: nesting.write.take(),
            }));
        }
        nesting
    }

    /// Gives a statement a caller whose functions see its snapshot or, if volatile, may write.
    pub(in crate::session) fn begin_calls(
        &mut self,
        runner: &mut Runner,
        nesting: Nesting,
        calls: FunctionCalls,
    ) -> Result<Arc<Caller>, SqlError> {
        let effects = (calls == FunctionCalls::Volatile)
            .then(|| self.transaction().call_effects())
            .transpose()?;
        // With volatile calls the statement itself reads through it, and may lock. Its rows do not outlive it.
        let reader = match effects {
            Some(_) => runner.txn.with_current_writes(),
            None => runner.txn.with_snapshot(),
        };
        let caller = Arc::new(Caller {
            nesting,
            reader: Some(reader),
            has_open_readers: self.has_open_readers,
            effects: effects.map(|effects| Arc::new(Mutex::new(effects))),
        });
        runner.functions = Some(Arc::<Caller>::clone(&caller));
        Ok(caller)
    }

    /// Takes over what the functions of a finished statement have changed.
    pub(in crate::session) fn end_calls(&mut self, caller: &Caller) {
        if let Some(effects) = &caller.effects {
            self.transaction().take_over(&effects.lock());
        }
    }

    /// [`exec::execute`] for a statement with calls. With `control`, its procedure may end the transaction.
    pub(in crate::session) async fn execute_with_calls(
        &mut self,
        (bound, control): (&BoundExecutable, Option<Arc<TransactionControl>>),
        mut runner: Runner,
        catalog: &Arc<CatalogSnapshot>,
        params: Arc<[Datum]>,
    ) -> Result<Outcome, SqlError> {
        let nesting = Nesting {
            control,
            ..self.nesting_within(Some((&bound.dependencies, catalog)))
        };
        let caller = self.begin_calls(&mut runner, nesting, bound.calls)?;
        let context = ExecContext {
            enough_rows: self.demand.enough_rows(),
            ..caller.context(&runner, catalog, params, bound.has_volatile_calls)
        };
        let running = exec::execute(&bound.statement, context);
        if caller.effects.is_none() {
            return running.await;
        }
        let before = runner.txn.savepoint();
        let outcome = async { completed(running.await?).await }.await;
        match &outcome {
            Err(error) if exec::is_rerun(error) => runner.txn.undo_writes(before)?,
            _ => runner.txn.release(before)?,
        }
        if let Some(control) = &caller.nesting.control {
            self.follow(control);
        }
        if outcome.is_ok() {
            self.end_calls(&caller);
        }
        outcome
    }
}
