//! Runs a statement that calls functions which are not inlined. Their statements run in [nested](super::nested)
//! sessions, within its transaction. `docs/internals/functions.md` has the argument.
//!
//! Invariants:
//! * The calling statement and its non-volatile functions read none of the writes that it causes.
//! * Every volatile function has run when the statement returns, and a retry undoes all that they have done. Those of
//!   a cursor run during FETCH, which is not retried.
//! * No function writes a table of which an enclosing statement holds old rows.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::threads::RUNNING_TASKS_MAX;
use pontoon_bind::routines::user_function::FunctionCalls;
use pontoon_bind::tree::BoundStatement;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_exec::on_demand::rows_on_demand;
use pontoon_exec::query::Materialised;
use pontoon_exec::{self as exec, Executable};
use pontoon_kv::Txn;
use pontoon_plan::result::{Outcome, RowSource};
use pontoon_types::defined::user_function::CallSignature;
use pontoon_types::{Datum, FunctionDesc, Oid};
use tokio::sync::{Semaphore, TryAcquireError};

use super::nested::{FunctionSettings, NestedSession, collected};
use super::state::Session;
use super::transaction::Transaction;
use crate::engine::context::{FunctionRunner, StatementContext};
use crate::engine::run::{BoundExecutable, Runner};
use crate::plpgsql::{Routine, Routines};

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

/// What the statements of a session may do.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum WriteAccess {
    #[default]
    Full,
    /// They belong to a STABLE or IMMUTABLE function, and only read the snapshot of its caller.
    NotVolatile,
    /// The same for a volatile function whose caller cannot keep its effects.
    ReadingCaller,
}

/// The statements that enclose those of a session. A client's session has none.
#[derive(Clone, Default)]
pub(super) struct Nesting {
    routines: Arc<Routines>,
    pub(super) depth: usize,
    pub(super) access: WriteAccess,
    /// One of them is a write.
    pub(super) is_in_write: bool,
    /// The tables of which they hold old rows.
    changed_tables: Vec<Oid>,
    /// The tables for which they may have computed rows that are not written yet.
    pending_tables: Vec<Oid>,
}

impl Nesting {
    /// The error for a `command` that needs [`WriteAccess::Full`].
    pub(super) fn check_access(&self, command: &str) -> Result<(), SqlError> {
        match self.access {
            WriteAccess::Full => Ok(()),
            WriteAccess::NotVolatile => Err(SqlError::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                format!("{command} is not allowed in a non-volatile function"),
            )),
            WriteAccess::ReadingCaller => Err(SqlError::unsupported(format!(
                "{command} in a function that a utility statement or a non-volatile function calls"
            ))),
        }
    }

    /// Refuses a query or a write that cannot run here.
    pub(super) fn check(&self, bound: &Executable) -> Result<(), SqlError> {
        match &bound.statement {
            BoundStatement::Query(query) if query.takes_locks => {
                self.check_access("SELECT FOR UPDATE")?
            }
            BoundStatement::Query(_) => {}
            write => self.check_access(write.command())?,
        }
        if self
            .pending_tables
            .iter()
            .any(|table| bound.requirements().iter().any(|own| own.is_on(*table)))
        {
            return Err(SqlError::unsupported(
                "a write that repeatedly calls a volatile function that uses the written table",
            )
            .with_hint("Declare the function STABLE, or write one row at a time."));
        }
        Ok(())
    }
}

/// The state of the transaction that passes from one volatile call to the next, and then to the caller.
#[derive(Clone)]
pub(super) struct CallEffects {
    pub(super) catalog: Arc<CatalogSnapshot>,
    pub(super) read_only: bool,
}

/// Runs the functions that a statement calls.
#[derive(Default)]
pub(super) struct Caller {
    pub(super) nesting: Nesting,
    /// The transaction without the statement's writes.
    reader: Option<Txn>,
    /// The tables that the statement writes, and whether it reads their old rows to do so.
    targets: (Vec<Oid>, bool),
    has_open_readers: bool,
    has_called: AtomicBool,
    /// `None` if the functions may only read.
    effects: Option<Arc<Mutex<CallEffects>>>,
}

/// The tables that a statement writes, with those that share rows with them.
fn targets_of(statement: &BoundStatement, catalog: &CatalogSnapshot) -> (Vec<Oid>, bool) {
    let roots = match statement {
        BoundStatement::Steps(steps) => Vec::from_iter(steps.target_tables()),
        _ => Vec::from_iter(statement.target_table()),
    };
    let tables = roots.into_iter().flat_map(|root| {
        catalog
            .descendants(root)
            .into_iter()
            .map(|own| own.oid)
            .chain([root.oid])
    });
    (
        tables.collect(),
        !matches!(statement, BoundStatement::Insert(insert) if insert.on_conflict.is_none()),
    )
}

impl Caller {
    pub(super) fn within(nesting: Nesting) -> Self {
        Self {
            nesting,
            ..Self::default()
        }
    }

    /// The nesting of a function's statements.
    fn nesting_of(&self, function: &FunctionDesc) -> Result<Nesting, SqlError> {
        let (mut nesting, (targets, holds_old_rows)) = (self.nesting.clone(), &self.targets);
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
        } else if self.has_called.swap(true, Ordering::Relaxed) {
            nesting.pending_tables.extend(targets);
        }
        nesting.is_in_write |= !targets.is_empty();
        nesting
            .changed_tables
            .extend(targets.iter().filter(|_| *holds_old_rows));
        Ok(nesting)
    }

    fn routine(
        &self,
        function: Oid,
        name: &Datum,
        cx: &StatementContext,
    ) -> Result<Arc<Routine>, SqlError> {
        match (cx.catalog.functions.get(&function), name.as_str()) {
            (Some(function), _) => self.nesting.routines.of(function),
            (None, Some(body)) if function == Oid::INVALID => {
                Routine::parse(FunctionDesc::code_block(body).into()).map(Arc::new)
            }
            _ => Err(SqlError::internal("a bound function is missing")),
        }
    }
}

impl FunctionRunner for Caller {
    fn call(&self, cx: &StatementContext, args: &[Datum]) -> Result<Vec<Datum>, SqlError> {
        let malformed = || SqlError::internal("a malformed call of a function");
        let ([name, signature], arguments) = args.split_first_chunk().ok_or_else(malformed)?;
        let signature =
            CallSignature::from_datum(signature, arguments.len()).ok_or_else(malformed)?;
        let (routine, txn) = (self.routine(signature.function, name, cx)?, cx.txn()?);
        if routine.function.is_strict && arguments.iter().any(Datum::is_null) {
            return Ok(Vec::new());
        }
        cx.interrupts.check()?;
        let nesting = self.nesting_of(&routine.function)?;
        let _permit = (nesting.depth == 1)
            .then(|| CALLERS.try_acquire().map_err(too_many_callers))
            .transpose()?;
        let _settings = FunctionSettings::enter(&routine.function, cx)?;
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
            return routine.call(
                &signature,
                arguments,
                &mut NestedSession::new(cx, nesting, (reader, true), &effects),
            );
        };
        let mut effects = effects.lock();
        let mut session = NestedSession::new(cx, nesting, (txn, self.has_open_readers), &effects);
        let result =
            txn.with_nested_statements(|| routine.call(&signature, arguments, &mut session))?;
        *effects = session.effects()?;
        Ok(result)
    }

    fn is_changed_by_caller(&self, table: Oid) -> bool {
        self.nesting.changed_tables.contains(&table)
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

/// Reads rows of cursors, whose functions continue from the present state of the transaction.
pub(super) async fn with_cursor_calls<T>(
    tx: Option<&mut Transaction>,
    read: impl Future<Output = Result<T, SqlError>>,
) -> Result<T, SqlError> {
    let Some((effects, tx)) = tx.and_then(|tx| Some((tx.cursor_effects.clone()?, tx))) else {
        return read.await;
    };
    *effects.lock() = tx.call_effects()?;
    let rows = read.await?;
    tx.take_over(&effects.lock());
    Ok(rows)
}

impl Session {
    /// Whether its statements share the snapshot of an enclosing statement.
    pub(super) fn shares_snapshot(&self) -> bool {
        self.caller.nesting.access != WriteAccess::Full
    }

    /// The rows of a cursor with volatile calls. They are read within [`with_cursor_calls`].
    pub(super) fn open_on_demand(
        &mut self,
        bound: &Executable,
        mut runner: Runner,
        catalog: &Arc<CatalogSnapshot>,
        params: Arc<[Datum]>,
    ) -> Result<Box<dyn RowSource>, SqlError> {
        let tx = self.transaction();
        let effects = Arc::new(Mutex::new(tx.call_effects()?));
        let effects = Arc::clone(tx.cursor_effects.get_or_insert(effects));
        runner.functions = Some(Arc::new(Caller {
            reader: Some(runner.txn.with_current_writes()),
            has_open_readers: true,
            effects: Some(effects),
            ..Caller::within(self.caller.nesting.clone())
        }));
        rows_on_demand(bound, runner.context(catalog, params))
    }

    /// [`exec::execute`] for a statement with calls.
    pub(super) async fn execute_with_calls(
        &mut self,
        bound: &BoundExecutable,
        mut runner: Runner,
        catalog: &Arc<CatalogSnapshot>,
        params: Arc<[Datum]>,
    ) -> Result<Outcome, SqlError> {
        let effects = (bound.calls == FunctionCalls::Volatile)
            .then(|| self.transaction().call_effects())
            .transpose()?;
        let caller = Arc::new(Caller {
            reader: Some(runner.txn.with_current_writes()),
            targets: targets_of(&bound.statement.statement, catalog),
            has_open_readers: self.has_open_readers,
            effects: effects.map(|effects| Arc::new(Mutex::new(effects))),
            ..Caller::within(self.caller.nesting.clone())
        });
        runner.functions = Some(Arc::<Caller>::clone(&caller));
        let mut cx = runner.context(catalog, params);
        let Some(effects) = &caller.effects else {
            return exec::execute(&bound.statement, cx).await;
        };
        // The fast path reads through the transaction itself, and a query starts again if it loses a fragment.
        (cx.reader, cx.fast_path, cx.distribute) = (caller.reader.clone(), false, false);
        let before = runner.txn.savepoint();
        let outcome = async { completed(exec::execute(&bound.statement, cx).await?).await }.await;
        match &outcome {
            Err(error) if exec::is_rerun(error) => runner.txn.undo_writes(before)?,
            _ => runner.txn.release(before)?,
        }
        if outcome.is_ok() {
            self.transaction().take_over(&effects.lock());
        }
        outcome
    }
}
