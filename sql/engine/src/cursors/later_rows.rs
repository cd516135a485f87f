//! [`LaterRows`]: the rows of a query whose locks or volatile calls wait until they are fetched.
//!
//! Invariant: a copy either continues where it was made, or fails. A retry rewinds the session to such a copy.

use std::sync::Arc;

use parking_lot::Mutex;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::scheduling;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_exec::Executable;
use pontoon_exec::on_demand::{OnDemandRows, rows_on_demand};
use pontoon_exec::unlocked::UnlockedRows;
use pontoon_kv::Txn;
use pontoon_types::Datum;
use pontoon_types::defined::user_function::{EventRows, TriggerCall, UserCallee};

use crate::context::{FunctionRunner, StatementContext};
use crate::run::Runner;

/// With both parts, `uncomputed` makes the candidates of `unlocked`.
#[derive(Clone, Default)]
pub struct LaterRows {
    pub uncomputed: Option<UncomputedRows>,
    pub unlocked: Option<UnlockedRows>,
}

impl LaterRows {
    pub fn is_exhausted(&self) -> bool {
        self.uncomputed.is_none()
            && self
                .unlocked
                .as_ref()
                .is_none_or(UnlockedRows::is_exhausted)
    }
}

/// Runs the functions of a query as those of the statement that fetches: with its role, timeout and nesting.
#[derive(Default)]
struct FetcherCalls(Mutex<Option<Runner>>);

impl FetcherCalls {
    fn within<T>(
        &self,
        cx: &StatementContext,
        call: impl FnOnce(&dyn FunctionRunner, &StatementContext) -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        let fetcher = self.0.lock().clone();
        let (fetcher, functions) = fetcher
            .and_then(|own| own.functions.clone().map(|functions| (own, functions)))
            .ok_or_else(|| SqlError::internal("a call of a cursor outside a fetch"))?;
        let cx = StatementContext {
            values: fetcher.values,
            interrupts: fetcher.interrupts,
            statement_time: fetcher.statement_time,
            functions: fetcher.functions,
            ..cx.clone()
        };
        call(&*functions, &cx)
    }
}

impl FunctionRunner for FetcherCalls {
    fn call(
        &self,
        cx: &StatementContext,
        callee: &UserCallee,
        args: &[Datum],
    ) -> Result<Vec<Datum>, SqlError> {
        self.within(cx, |functions, cx| functions.call(cx, callee, args))
    }

    fn call_trigger(
        &self,
        cx: &StatementContext,
        call: &TriggerCall<'_>,
    ) -> Result<Datum, SqlError> {
        self.within(cx, |functions, cx| functions.call_trigger(cx, call))
    }

    fn event_rows(&self) -> Option<Arc<EventRows>> {
        self.0.lock().as_ref()?.functions.as_ref()?.event_rows()
    }

    fn check_may_write(&self, _: &str) -> Result<(), SqlError> {
        Err(SqlError::unsupported(
            "a change of a large object in the query of a cursor",
        ))
    }

    fn add_large_object_tables<'a>(
        &self,
        _: &'a StatementContext,
    ) -> futures::future::BoxFuture<'a, Result<Arc<CatalogSnapshot>, SqlError>> {
        Box::pin(async { Err(SqlError::internal("a cursor adds a large object")) })
    }

    fn trigger_depth(&self) -> i32 {
        let fetcher = self.0.lock();
        let functions = fetcher.as_ref().and_then(|own| own.functions.as_ref());
        functions.map_or(0, |own| own.trigger_depth())
    }
}

struct RunningQuery {
    /// With the number of its fetches. Absent during a fetch, and after one has failed.
    source: Mutex<Option<(OnDemandRows<'static>, u64)>>,
    calls: Arc<FetcherCalls>,
    snapshot: Txn,
}

/// The remaining rows of a query. Its copies share the query.
#[derive(Clone)]
pub struct UncomputedRows {
    query: Arc<RunningQuery>,
    fetches: u64,
}

impl UncomputedRows {
    /// Plans a query in the snapshot of `runner`, and computes no row. The query has no deadline of its own.
    pub fn open(
        executable: &Executable,
        mut runner: Runner,
        catalog: &Arc<CatalogSnapshot>,
        params: Arc<[Datum]>,
    ) -> Result<Self, SqlError> {
        let calls = Arc::new(FetcherCalls(Mutex::new(Some(runner.clone()))));
        runner.functions = Some(Arc::<FetcherCalls>::clone(&calls));
        runner.interrupts.deadline = None;
        let source = rows_on_demand(executable, runner.context(catalog, params))?;
        let query = Arc::new(RunningQuery {
            source: Mutex::new(Some((source, 0))),
            calls,
            snapshot: runner.txn.with_snapshot(),
        });
        Ok(Self { query, fetches: 0 })
    }

    /// What the query reads.
    pub fn snapshot(&self) -> &Txn {
        &self.query.snapshot
    }

    /// Whether another copy has fetched the next rows.
    pub fn is_outdated(&self) -> bool {
        let source = self.query.source.lock();
        matches!(&*source, Some((_, fetches)) if *fetches != self.fetches)
    }

    /// The next `wanted` rows of the cursor `name`; fewer only at the end.
    pub async fn fetch(
        &mut self,
        name: &str,
        wanted: usize,
        fetcher: Runner,
    ) -> Result<Vec<Vec<Datum>>, SqlError> {
        let source = self.query.source.lock().take();
        let (mut source, _) = source.ok_or_else(|| cannot_be_run(name))?;
        *self.query.calls.0.lock() = Some(fetcher);
        scheduling::move_to_pool().await;
        let rows = source.take(wanted).await?;
        self.fetches += 1;
        *self.query.source.lock() = Some((source, self.fetches));
        Ok(rows)
    }
}

/// The error for a portal or a cursor that is running, has failed, or has run.
pub fn cannot_be_run(name: &str) -> SqlError {
    SqlError::new(
        SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
        format!("portal \"{name}\" cannot be run"),
    )
}
