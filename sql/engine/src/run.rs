//! Binds a statement and builds its execution context. Also runs the internal statements that schema changes,
//! COPY and EXECUTE issue in the same transaction, and defines simple [`RowSource`]s.

use std::cell::Cell;
use std::collections::HashSet;
use std::sync::Arc;

use futures::future::BoxFuture;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt::Interrupts;
use pontoon_bind::definitions::stored::table_columns;
use pontoon_bind::rights::policy::PolicyScope;
use pontoon_bind::routines::user_function::FunctionCalls;
use pontoon_bind::routines::variable::Variables;
use pontoon_bind::tree::{BoundStatement, Expr, OutputColumn};
use pontoon_bind::{BindContext, Binder, GuardedStatement, ViewText, bind_stored_expression};
use pontoon_catalog::access::rights::Rights;
use pontoon_catalog::desc::{CatalogSnapshot, TableDesc};
use pontoon_catalog::settings::modes::DeclaredModes;
use pontoon_catalog::settings::values::SettingValues;
use pontoon_catalog::stored_sql::defined_names::StoredQuery;
use pontoon_exec::write::table_lock::NoteOutcome;
use pontoon_exec::{self as exec, ExecContext, Executable};
use pontoon_kv::{IsolationLevel, LockMode, LockWait, Timestamp, Txn};
use pontoon_parse::{self as parse, Statement};
use pontoon_plan::result::{Outcome, RowBatch, RowSource};
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid, arrow};

use super::catalog_view::valid_at;
use super::dependencies::Dependencies;
use super::set_config::SettingsChanged;
use crate::context::{FunctionRunner, SharedSession, StatementContext};
use crate::node::virtual_table;

/// The session and transaction state of one statement. Cheap to clone.
#[derive(Clone)]
pub struct Runner {
    pub shared: Arc<SharedSession>,
    pub txn: Txn,
    /// The session's settings.
    pub values: Arc<SettingValues>,
    pub interrupts: Interrupts,
    /// Start of the transaction. Like `statement_time`, in microseconds since 1970.
    pub transaction_time: i64,
    pub statement_time: i64,
    pub modes: DeclaredModes,
    pub read_only: bool,
    /// The AS OF SYSTEM TIME at which a schema change, such as CREATE TABLE AS or UNDROP, reads its rows.
    pub source_as_of: Option<Timestamp>,
    /// `None` for a plan fragment.
    pub functions: Option<Arc<dyn FunctionRunner>>,
    /// For a statement of a function, its variables.
    pub variables: Option<Arc<Variables>>,
}

impl Runner {
    /// The evaluation context for SQL functions over `catalog`.
    pub fn eval(&self, catalog: &Arc<CatalogSnapshot>) -> Arc<dyn EvalContext> {
        Arc::new(StatementContext {
            shared: Arc::clone(&self.shared),
            catalog: Arc::clone(catalog),
            values: Arc::clone(&self.values),
            interrupts: self.interrupts.clone(),
            transaction_time: self.transaction_time,
            statement_time: self.statement_time,
            modes: self.modes,
            read_only: self.read_only,
            txn: Some(self.txn.clone()),
            functions: self.functions.clone(),
            settings_changed: SettingsChanged::default(),
            is_in_action: false,
        })
    }

    /// The execution context.
    pub fn context(&self, catalog: &Arc<CatalogSnapshot>, params: Arc<[Datum]>) -> ExecContext {
        ExecContext {
            txn: self.txn.clone(),
            reader: None,
            catalog: Arc::clone(catalog),
            eval: self.eval(catalog),
            params,
            node_resources: Arc::clone(&self.shared.engine.node_resources),
            fast_path: self.values.fast_path,
            allows_full_scans: self.values.allows_full_scans,
            workers: if self.values.allows_workers {
                self.values.workers
            } else {
                1
            },
            forces_datafusion: self.values.forces_datafusion,
            measurements: None,
            enough_rows: None,
            distribute: self.values.distribute,
            broadcast_max_bytes: self.values.broadcast_max_bytes,
            deferred: Arc::clone(&self.shared.deferred),
            locks: Arc::clone(&self.shared.locks),
            changes_to_check: None,
            step: None,
            triggers: None,
        }
    }

    /// The rights of the current role.
    pub fn rights<'a>(&self, catalog: &'a CatalogSnapshot) -> Rights<'a> {
        catalog.rights(self.values.identity.current())
    }

    /// The lock wait policy, from `lock_timeout`.
    pub fn lock_wait(&self) -> LockWait {
        let ms = self.values.lock_timeout_ms;
        LockWait::Wait((ms > 0).then_some(ms))
    }

    /// Binds a query or a write.
    pub fn bind(
        &self,
        catalog: &Arc<CatalogSnapshot>,
        statement: &Statement,
        params: &[Oid],
    ) -> Result<BoundExecutable, SqlError> {
        self.bind_as_of(catalog, statement, None, params)
    }

    /// A binding is valid only while this stays the same.
    pub fn is_read_committed(&self) -> bool {
        self.txn.options().isolation == IsolationLevel::ReadCommitted
    }

    /// Binds a query or a write together with its AS OF SYSTEM TIME expression.
    pub fn bind_as_of(
        &self,
        catalog: &Arc<CatalogSnapshot>,
        statement: &Statement,
        as_of: Option<&sqlparser::ast::Expr>,
        params: &[Oid],
    ) -> Result<BoundExecutable, SqlError> {
        let (needs_calls, has_reader) = (Cell::new(false), Cell::new(false));
        let bind = |excludes_readers| {
            self.bind_with(catalog, params, |binder| {
                binder.set_variables(self.variables.clone());
                if self.is_read_committed() {
                    binder.exclude_volatile_readers();
                }
                if excludes_readers {
                    binder.exclude_inlined_readers();
                }
                let bound = binder.statement(statement)?;
                needs_calls.set(binder.has_inlined_under_changing_role());
                has_reader.set(binder.has_inlined_reader());
                if let Some(when) = as_of {
                    // Bound only to infer its parameter types.
                    binder.standalone(when, None, AS_OF_CLAUSE)?;
                }
                Ok(bound)
            })
        };
        let bound = bind(false);
        // A function needs the privileges for its tables only when a row calls it.
        let is_denied = |bound: &BoundExecutable| {
            let checked = bound
                .statement
                .check_runnable(catalog, &*self.eval(catalog));
            checked.is_err_and(|error| error.state == SqlState::INSUFFICIENT_PRIVILEGE)
        };
        match needs_calls.get() || (has_reader.get() && bound.as_ref().is_ok_and(is_denied)) {
            true => bind(true),
            false => bound,
        }
    }

    fn bind_with(
        &self,
        catalog: &Arc<CatalogSnapshot>,
        params: &[Oid],
        bind: impl FnOnce(&mut Binder<'_>) -> Result<BoundStatement, SqlError>,
    ) -> Result<BoundExecutable, SqlError> {
        self.with_bind_context(catalog, |cx| {
            BindContext { params, ..*cx }.bind_statement(bind, BoundExecutable::new)
        })
    }

    /// Binds a statement to which row-level security does not apply.
    pub fn bind_without_policies(
        &self,
        catalog: &Arc<CatalogSnapshot>,
        statement: &Statement,
    ) -> Result<BoundExecutable, SqlError> {
        self.bind_with(catalog, &[], |binder| {
            binder.waive_policies();
            binder.statement(statement)
        })
    }

    /// The stored form of a view's query.
    pub fn view_text(
        &self,
        catalog: &Arc<CatalogSnapshot>,
        sql: &str,
    ) -> Result<ViewText, SqlError> {
        self.with_bind_context(catalog, |cx| pontoon_bind::view_text(cx, sql))
    }

    /// Calls `bind` with the context of a statement without parameters.
    pub fn with_bind_context<T>(
        &self,
        catalog: &Arc<CatalogSnapshot>,
        bind: impl FnOnce(&BindContext<'_>) -> T,
    ) -> T {
        let eval = self.eval(catalog);
        let cx = BindContext {
            catalog,
            search_path: &self.values.search_path,
            params: &[],
            eval: eval.as_ref(),
            virtual_table,
        };
        bind(&cx)
    }

    /// Runs an internal statement and collects its rows.
    pub async fn query(
        &self,
        catalog: &Arc<CatalogSnapshot>,
        sql: &str,
    ) -> Result<Vec<Vec<Datum>>, SqlError> {
        self.query_with(catalog, sql, Vec::new()).await
    }

    /// [`Self::query`] with the types and values of its parameters.
    pub async fn query_with(
        &self,
        catalog: &Arc<CatalogSnapshot>,
        sql: &str,
        parameters: Vec<(Oid, Datum)>,
    ) -> Result<Vec<Vec<Datum>>, SqlError> {
        let (types, values): (Vec<_>, Vec<_>) = parameters.into_iter().unzip();
        let (bound, mut rows) = (self.bind_internal(catalog, sql, &types)?, Vec::new());
        let (mut source, columns) = self
            .stream_bound(catalog, &bound.statement, values.into())
            .await?;
        while let Some(batch) = source.next().await? {
            for row in rows_of(batch, &columns) {
                pontoon_base::memory_limit::push_row(&mut rows, row)?;
            }
        }
        Ok(rows)
    }

    /// Runs an internal query and streams its rows. It needs no privilege on its tables and sees all rows: the
    /// caller has checked the statement on whose behalf it runs. It is bound as stored SQL.
    pub async fn stream(
        &self,
        catalog: &Arc<CatalogSnapshot>,
        sql: &str,
    ) -> Result<(Box<dyn RowSource>, Arc<[OutputColumn]>), SqlError> {
        let bound = self.bind_internal(catalog, sql, &[])?;
        self.stream_bound(catalog, &bound.statement, Arc::default())
            .await
    }

    fn bind_internal(
        &self,
        catalog: &Arc<CatalogSnapshot>,
        sql: &str,
        params: &[Oid],
    ) -> Result<BoundExecutable, SqlError> {
        let parsed = parse::split(sql)?;
        let Some(first) = parsed.first() else {
            return Err(SqlError::internal("empty internal statement"));
        };
        self.bind_with(catalog, params, |binder| {
            binder.waive_policies();
            let bound = binder.in_stored_sql(|binder| binder.statement(&first.statement))?;
            binder.waive_relation_privileges();
            Ok(bound)
        })
    }

    /// Runs a query of the client within another statement, and streams its rows.
    pub async fn stream_statement(
        &self,
        catalog: &Arc<CatalogSnapshot>,
        statement: &Statement,
    ) -> Result<(Box<dyn RowSource>, Arc<[OutputColumn]>), SqlError> {
        self.stream_readable(catalog, |catalog| self.bind(catalog, statement, &[]))
            .await
    }

    /// Runs the query of a materialized view, and streams its rows.
    pub async fn stream_stored(
        &self,
        catalog: &Arc<CatalogSnapshot>,
        query: StoredQuery<'_>,
    ) -> Result<(Box<dyn RowSource>, Arc<[OutputColumn]>), SqlError> {
        let bind = |catalog: &_| {
            self.bind_with(catalog, &[], |binder| {
                binder.stored_query(query).map(BoundStatement::Query)
            })
        };
        self.stream_readable(catalog, bind).await
    }

    /// Streams the query that fills a table. Its catalog may be newer than the transaction's snapshot.
    async fn stream_readable(
        &self,
        catalog: &Arc<CatalogSnapshot>,
        bind: impl Fn(&Arc<CatalogSnapshot>) -> Result<BoundExecutable, SqlError>,
    ) -> Result<(Box<dyn RowSource>, Arc<[OutputColumn]>), SqlError> {
        let mut bound = bind(catalog)?;
        let locks = Vec::from_iter(
            bound
                .dependencies
                .tables()
                .map(|table| (table, LockMode::AccessShare)),
        );
        if self.txn.options().as_of.is_none()
            && self.shared.note_locks(&locks) == NoteOutcome::Contended
        {
            Box::pin(self.shared.wait_for_locks(&locks, self.lock_wait())).await?;
            return Err(exec::rerun());
        }
        let readable = self
            .shared
            .readable_catalog(&self.txn, catalog, &bound.dependencies);
        let readable = Box::pin(readable).await?;
        if !Arc::ptr_eq(&readable, catalog) {
            bound = bind(&readable)?;
        }
        bound
            .dependencies
            .require_unchanged(&self.txn, valid_at(&self.txn, catalog));
        self.stream_bound(&readable, &bound.statement, Arc::default())
            .await
    }

    async fn stream_bound(
        &self,
        catalog: &Arc<CatalogSnapshot>,
        bound: &Executable,
        params: Arc<[Datum]>,
    ) -> Result<(Box<dyn RowSource>, Arc<[OutputColumn]>), SqlError> {
        let context = self.context(catalog, params);
        match exec::execute(bound, context).await? {
            Outcome::Rows {
                columns, source, ..
            } => Ok((source, columns)),
            _ => Ok((Box::new(NoRows), Arc::from([]))),
        }
    }
}

/// A query or a write that was bound.
#[derive(Clone)]
pub struct BoundExecutable {
    pub statement: Arc<Executable>,
    /// Types of its parameters.
    pub params: Arc<[Oid]>,
    pub dependencies: Arc<Dependencies>,
    /// It calls a potentially slow function, and so runs on the thread pool for long statements.
    pub is_long: bool,
    pub calls: FunctionCalls,
    /// It names a volatile function, or writes row by row for the order of its calls. For `calls`, a trigger counts as one too.
    pub has_volatile_calls: bool,
    /// For each output of CALL, the parameter that is its argument, if one is.
    pub call_outputs: Vec<Option<usize>>,
    /// If it uses a table with row-level security, the state of the session for which it is valid.
    pub(crate) policy_scope: Option<PolicyScope>,
}

/// The distinct CHECK constraints of a table and its descendants. The write reports one that does not bind.
fn checks_within(table: &TableDesc, cx: &BindContext<'_>) -> Vec<Expr> {
    let stored = BindContext {
        search_path: &[],
        params: &[],
        ..*cx
    };
    let (mut seen, mut checks) = (HashSet::new(), Vec::new());
    let below = cx.catalog.descendants(table).into_iter();
    for table in below.map(Arc::as_ref).chain([table]) {
        for check in table.checks.iter().filter(|own| seen.insert(&own.expr)) {
            let columns = table_columns(&table.columns);
            checks.extend(bind_stored_expression(&stored, &check.expr, &columns));
        }
    }
    checks
}

impl BoundExecutable {
    /// Whether it may run in a transaction that has [started early](Txn::confirm_start).
    pub fn suits_early_start(&self) -> bool {
        self.calls == FunctionCalls::None
            && !self.is_long
            && !self.dependencies.lists_catalog
            && self.statement.is_repeatable()
    }

    /// Whether it may be [optimistic](Txn::allow_optimism), and gains by that. A query of one table takes one request
    /// anyway.
    pub fn suits_optimism(&self) -> bool {
        let dependencies = &self.dependencies;
        self.suits_early_start()
            && (dependencies.is_write || dependencies.tables().nth(1).is_some())
    }

    /// A statement with what its binder has collected.
    fn new(bound: GuardedStatement, binder: &Binder<'_>) -> Result<Self, SqlError> {
        let (uses, cx) = (binder.uses(), binder.context());
        let mut executable = Executable::new(bound);
        executable.has_triggers = uses.has_triggers();
        let checks_of = |table: &TableDesc| checks_within(table, cx);
        let calls = match pontoon_plan::are_writes_ordered(&executable.statement, &checks_of) {
            true => FunctionCalls::Volatile,
            false => uses.function_calls(),
        };
        executable.constant_error = executable
            .statement
            .source_mut()
            .and_then(|source| pontoon_bind::constant_error(source, cx.eval));
        Ok(Self {
            is_long: uses.has_long_call() || calls != uses.function_calls(),
            calls: if uses.has_triggers() {
                FunctionCalls::Volatile
            } else {
                calls
            },
            has_volatile_calls: calls == FunctionCalls::Volatile,
            call_outputs: uses.call_outputs().to_vec(),
            params: binder.parameter_types()?.into(),
            policy_scope: binder.policy_scope(),
            dependencies: Arc::new(Dependencies::of_statement(
                cx.catalog,
                (&executable.statement, executable.requirements()),
                (uses.tables(), uses.types_and_extensions()),
            )),
            statement: Arc::new(executable),
        })
    }
}

/// The result columns of a bound statement; `None` for a write without RETURNING.
pub fn output_of(bound: &Executable) -> Option<Arc<[OutputColumn]>> {
    bound.statement.output().cloned()
}

/// Converts a batch, which may be columnar, to rows of datums.
pub fn rows_of(batch: RowBatch, columns: &[OutputColumn]) -> Vec<Vec<Datum>> {
    match batch {
        RowBatch::Rows(rows) => rows,
        RowBatch::Columns {
            columns: arrays,
            rows,
        } => (0..rows)
            .map(|row| {
                arrays
                    .iter()
                    .zip(columns)
                    .map(|(array, c)| arrow::datum_at(array.as_ref(), row, c.ty.oid))
                    .collect()
            })
            .collect(),
    }
}

/// A source without rows.
pub(crate) struct NoRows;

impl RowSource for NoRows {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<RowBatch>, SqlError>> {
        Box::pin(async { Ok(None) })
    }
}

/// A source of materialized rows.
pub struct ReadyRows(pub Option<Vec<Vec<Datum>>>);

impl RowSource for ReadyRows {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<RowBatch>, SqlError>> {
        let rows = self.0.take().filter(|r| !r.is_empty());
        Box::pin(async move { Ok(rows.map(RowBatch::Rows)) })
    }
}

/// A source that ends with an error when its statement is cancelled or takes too long.
pub struct BoundedRows {
    pub inner: Box<dyn RowSource>,
    pub interrupts: Interrupts,
}

impl RowSource for BoundedRows {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<RowBatch>, SqlError>> {
        Box::pin(async {
            self.interrupts.check()?;
            self.interrupts.run(self.inner.next()).await
        })
    }
}

/// The clause's name in error messages.
pub const AS_OF_CLAUSE: &str = "AS OF SYSTEM TIME";
