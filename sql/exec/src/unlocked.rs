//! [`UnlockedRows`]: the rows of a cursor with a locking clause, each of which is locked when it is fetched.
//!
//! The query runs once without its locks, so one snapshot decides the candidates and their order. A candidate that its
//! own transaction has written since is left out. One that another has written is computed again at READ COMMITTED,
//! from the present locked rows and the snapshot of all others; at the other levels its lock fails. PostgreSQL does the
//! same.

use std::collections::HashSet;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use pontoon_base::error::SqlError;
use pontoon_bind::analysis::walk::{any_expr, every_rel_mut};
use pontoon_bind::tree::{BoundQuery, BoundStatement, CastKind, Column, Expr, Rel, RowLock};
use pontoon_kv::{IsolationLevel, Key, LockStrength, LockWait, Txn};
use pontoon_plan::any_operator;
use pontoon_types::registry::registry;
use pontoon_types::{Datum, Oid, PgType};

use crate::context::ExecContext;
use crate::error::is_rerun;
use crate::prepared::Executable;
use crate::query::run_to_end;
use crate::rows::{Env, Executor, Slots, Values};

/// The most rows that are locked by one step.
const STEP_ROWS_MAX: usize = 4_096;

/// Which rows of a query its caller takes. Only those are locked, or cause volatile calls.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum RowDemand {
    #[default]
    All,
    /// At most this many.
    First(u64),
    /// Those that are fetched later.
    Fetched,
    /// This many now, and those that are fetched later.
    Portal(usize),
}

impl RowDemand {
    /// The number of rows after which a query may end.
    pub fn enough_rows(self) -> Option<u64> {
        match self {
            Self::First(rows) => Some(rows),
            _ => None,
        }
    }
}

/// A query without its outermost locks.
pub(crate) struct UnlockedQuery {
    /// Also returns the keys of `locks`, after the first `width` columns.
    candidates: Executable,
    width: usize,
    slots: Slots,
    locks: Vec<RowLock>,
}

/// The operator below the CTEs of a query.
fn body_of(rel: &mut Rel) -> &mut Rel {
    match rel {
        Rel::With { body, .. } => body_of(body),
        other => other,
    }
}

/// The condition that a column has a value, if its type has a built-in `=`.
fn has_value(column: &Expr, value: &Datum) -> Option<Expr> {
    let mut column = column.clone();
    if column.ty().oid == Oid::VARCHAR {
        column = Expr::Cast {
            arg: Box::new(column),
            kind: CastKind::Binary,
            ty: PgType::new(Oid::TEXT),
            explicit: false,
        };
    }
    let ty = column.ty();
    let mut operators = registry().operators_named("=").iter();
    let equals = operators.find(|equals| (equals.left, equals.right) == (ty.oid, ty.oid))?;
    (!value.is_null()).then(|| Expr::Call {
        function: equals.function,
        args: vec![column, Expr::Const(value.clone(), ty)],
        ty: PgType::new(Oid::BOOL),
        comparison: equals.comparison,
    })
}

impl UnlockedQuery {
    /// `None` unless the statement ends in a lock. A LIMIT counts locked rows, so its rows are locked at once.
    pub(crate) fn of(statement: &BoundStatement) -> Option<Self> {
        let mut query = match statement {
            BoundStatement::Query(query) if query.takes_locks => query.clone(),
            _ => return None,
        };
        let body = body_of(&mut query.rel);
        let Rel::Lock { input, locks } = std::mem::replace(body, Rel::Unit) else {
            return None;
        };
        if matches!(*input, Rel::Limit { .. }) {
            return None;
        }
        let is_key = |column: &Column| {
            let mut keys = locks.iter().flat_map(|lock| &lock.key);
            keys.any(|key| key.columns().contains(&column.id))
        };
        let width = query.columns.len();
        query
            .columns
            .extend(input.output().into_iter().filter(is_key));
        *body = *input;
        Some(Self {
            width,
            slots: Slots::new(&query.columns),
            locks,
            candidates: Executable::of_step(BoundStatement::Query(query)),
        })
    }

    /// The key that each lock takes for a candidate.
    fn keys_of(&self, executor: &Executor, row: &[Datum]) -> Result<Vec<Key>, SqlError> {
        let env = Env::new(&self.slots, row, None);
        let keys = self.locks.iter();
        keys.filter_map(|lock| executor.locked_key(lock, &env).transpose())
            .collect()
    }

    /// What the query returns for the locked rows of a candidate as they are now, and other rows as in `snapshot`.
    async fn present_rows(
        &self,
        executor: &Executor,
        row: &[Datum],
        snapshot: &Txn,
    ) -> Result<Vec<Values>, SqlError> {
        let BoundStatement::Query(query) = &self.candidates.statement else {
            return Err(SqlError::internal(
                "the candidates of a cursor have no query",
            ));
        };
        let (mut query, env): (BoundQuery, _) = (query.clone(), Env::new(&self.slots, row, None));
        let mut reader = Some(snapshot.clone());
        for lock in &self.locks {
            if executor.locked_key(lock, &env)?.is_none() {
                continue;
            }
            let values = lock.key.iter().map(|column| executor.eval(column, &env));
            let values = values.collect::<Result<Vec<_>, _>>()?;
            let body = body_of(&mut query.rel);
            let key = scanned_columns(body, &lock.key);
            let mut scan = None;
            with_scan_of(body, &key, |own| scan = Some(own.clone()));
            if let Some(scan) = scan {
                let present = rows_as_values(with_key(scan, &key, &values), &executor.cx).await?;
                with_scan_of(body, &key, |own| own.clone_from(&present));
            } else {
                *body = with_key(std::mem::replace(body, Rel::Unit), &lock.key, &values);
                reader = None;
            }
        }
        let cx = ExecContext {
            reader,
            ..executor.cx.clone()
        };
        let narrowed = Executable::of_step(BoundStatement::Query(query));
        let (keys, mut rows) = (self.keys_of(executor, row)?, Vec::new());
        for present in run_to_end(&narrowed, &cx).await?.rows {
            if self.keys_of(executor, &present)? == keys {
                rows.push(present);
            }
        }
        Ok(rows)
    }
}

/// The rows of `rel` whose columns `key` have these values, and maybe others.
fn with_key(rel: Rel, key: &[Expr], values: &[Datum]) -> Rel {
    let conditions = key
        .iter()
        .zip(values)
        .filter_map(|(column, value)| has_value(column, value));
    conditions.fold(rel, |input, predicate| Rel::Filter {
        input: Box::new(input),
        predicate,
    })
}

/// The columns that the projections of `rel` have passed on as `key`.
fn scanned_columns(rel: &mut Rel, key: &[Expr]) -> Vec<Expr> {
    let mut key = key.to_vec();
    every_rel_mut(rel, &mut |own| {
        if let Rel::Project { exprs, .. } = own {
            for column in &mut key {
                let ids = column.columns();
                if let Some((source @ Expr::Column(..), _)) =
                    exprs.iter().find(|(_, made)| ids.contains(&made.id))
                {
                    column.clone_from(source);
                }
            }
        }
        true
    });
    key
}

/// Calls `visit` for the scan that has the columns `key`.
fn with_scan_of(rel: &mut Rel, key: &[Expr], mut visit: impl FnMut(&mut Rel)) {
    every_rel_mut(rel, &mut |own| {
        if let Rel::Scan { columns, .. } | Rel::TreeScan { columns, .. } = own
            && (key.iter().flat_map(Expr::columns))
                .all(|id| columns.iter().any(|(_, own)| own.id == id))
        {
            visit(own);
        }
        true
    });
}

/// Runs an operator, and returns its rows as constants.
async fn rows_as_values(rel: Rel, cx: &ExecContext) -> Result<Rel, SqlError> {
    let columns = rel.output();
    let query = BoundQuery {
        rel,
        columns: columns.clone(),
        output: Arc::from([]),
        takes_locks: false,
    };
    let rows = run_to_end(&Executable::of_step(BoundStatement::Query(query)), cx)
        .await?
        .rows;
    let constants = |row: Values| {
        let values = row.into_iter().zip(&columns);
        values
            .map(|(value, column)| Expr::Const(value, column.ty))
            .collect()
    };
    Ok(Rel::Values {
        rows: rows.into_iter().map(constants).collect(),
        columns,
    })
}

/// A copy shares the candidates, and has a position of its own.
#[derive(Clone)]
pub struct UnlockedRows {
    query: Arc<UnlockedQuery>,
    params: Arc<[Datum]>,
    snapshot: Txn,
    candidates: Arc<[Values]>,
    /// How many candidates have been passed.
    passed: usize,
    /// The keys whose rows were computed again. A join can have several candidates with the same keys.
    recomputed: Arc<HashSet<Vec<Key>>>,
}

impl UnlockedRows {
    /// A query without candidates yet; `None` if its locks cannot wait.
    pub fn of(executable: &Executable, cx: &ExecContext) -> Option<Self> {
        Some(Self {
            query: Arc::clone(executable.without_locks()?),
            snapshot: cx.snapshot(),
            params: Arc::clone(&cx.params),
            candidates: Vec::new().into(),
            passed: 0,
            recomputed: Arc::default(),
        })
    }

    /// The query of the candidates, unless it takes locks of its own.
    pub fn lock_free_query(&self) -> Option<&Executable> {
        let (rel, _) = self.query.candidates.statement.source()?;
        let locks = |rel: &Rel| any_operator(rel, &|own| matches!(own, Rel::Lock { .. }));
        let in_subquery = |expr: &Expr| matches!(expr, Expr::Subquery(own) if locks(&own.rel));
        (!locks(rel) && !any_expr(rel, &in_subquery)).then_some(&self.query.candidates)
    }

    /// Replaces the candidates, which are exhausted.
    pub fn offer(&mut self, candidates: Vec<Values>) {
        (self.candidates, self.passed) = (candidates.into(), 0);
    }

    /// Reads all candidates. If there are at most `wanted`, it locks and returns them instead.
    ///
    /// At SERIALIZABLE a change of any candidate aborts the transaction. So locks that wait are all taken now, while
    /// the statement can still run again.
    pub async fn read_candidates(
        &mut self,
        wanted: usize,
        cx: ExecContext,
    ) -> Result<Vec<Values>, SqlError> {
        let query = &self.query;
        let mut rows = run_to_end(&query.candidates, &cx).await?.rows;
        let waits = |lock: &RowLock| matches!(lock.wait, LockWait::Wait(_));
        let is_serializable = cx.txn.options().isolation == IsolationLevel::Serializable;
        if rows.len() <= wanted || (is_serializable && query.locks.iter().all(waits)) {
            let executor = Executor::new(cx.clone());
            rows = executor.lock_rows(rows, &query.locks, &query.slots).await?;
        }
        self.snapshot = cx.snapshot();
        if rows.len() > wanted {
            self.offer(rows);
            return Ok(Vec::new());
        }
        rows.iter_mut().for_each(|row| row.truncate(query.width));
        Ok(rows)
    }

    /// What the query has read.
    pub fn snapshot(&self) -> &Txn {
        &self.snapshot
    }

    pub fn is_exhausted(&self) -> bool {
        self.passed == self.candidates.len()
    }

    /// Locks and returns the next `wanted` rows, or all that remain. `cx` is that of a new statement.
    pub fn lock_next(
        &mut self,
        wanted: usize,
        cx: ExecContext,
    ) -> BoxFuture<'_, Result<Vec<Values>, SqlError>> {
        let params = Arc::clone(&self.params);
        let executor = Executor::new(ExecContext { params, ..cx });
        async move {
            let mut rows = Vec::new();
            while rows.len() < wanted && !self.is_exhausted() {
                let count = (wanted - rows.len()).min(STEP_ROWS_MAX);
                let step = self.take_unwritten(&executor, count)?;
                let locked = self.lock(&executor, step).await?;
                rows.append(&mut self.refreshed(&executor, locked).await?);
            }
            let width = self.query.width;
            rows.iter_mut().for_each(|row| row.truncate(width));
            Ok(rows)
        }
        .boxed()
    }

    /// Passes `count` candidates, and returns those that the transaction has not written since the query.
    fn take_unwritten(
        &mut self,
        executor: &Executor,
        count: usize,
    ) -> Result<Vec<Values>, SqlError> {
        let mut unwritten = Vec::new();
        for row in self.candidates.iter().skip(self.passed).take(count) {
            let mut is_written = false;
            for key in self.query.keys_of(executor, row)? {
                is_written |=
                    executor.cx.txn.buffered_write(&key)? != self.snapshot.buffered_write(&key)?;
            }
            unwritten.extend((!is_written).then(|| row.clone()));
            self.passed += 1;
        }
        Ok(unwritten)
    }

    /// The rows that get their locks.
    async fn lock(&self, executor: &Executor, rows: Vec<Values>) -> Result<Vec<Values>, SqlError> {
        let UnlockedQuery { locks, slots, .. } = &*self.query;
        loop {
            // A moved timestamp is harmless: `refreshed` finds the rows that have changed.
            match executor.lock_rows(rows.clone(), locks, slots).await {
                Err(error) if is_rerun(&error) => executor.cx.eval.check_cancelled()?,
                locked => return locked,
            }
        }
    }

    /// Whether a candidate has one of the sorted `written` keys. `FOR KEY SHARE` minds only a change of unique keys.
    async fn has_changed(
        &self,
        executor: &Executor,
        row: &[Datum],
        written: &[Key],
    ) -> Result<bool, SqlError> {
        for lock in &self.query.locks {
            let key = executor.locked_key(lock, &Env::new(&self.query.slots, row, None))?;
            let Some(key) = key.filter(|key| written.binary_search(key).is_ok()) else {
                continue;
            };
            if lock.strength != LockStrength::KeyShare {
                return Ok(true);
            }
            let versions = [
                self.snapshot.get(&key).await?,
                executor.cx.txn.get(&key).await?,
            ];
            if !executor.have_same_keys(lock, &key, versions)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Replaces the locked rows that other transactions have written since the query.
    async fn refreshed(
        &mut self,
        executor: &Executor,
        locked: Vec<Values>,
    ) -> Result<Vec<Values>, SqlError> {
        let txn = &executor.cx.txn;
        if txn.options().isolation != IsolationLevel::ReadCommitted {
            return Ok(locked);
        }
        let keys = locked.iter().map(|row| self.query.keys_of(executor, row));
        let keys = keys.collect::<Result<Vec<_>, _>>()?;
        let changed = txn.written_after(&self.snapshot, keys.concat()).await?;
        let mut rows = Vec::with_capacity(locked.len());
        for (row, keys) in locked.into_iter().zip(keys) {
            if !self.has_changed(executor, &row, &changed).await? {
                rows.push(row);
            } else if Arc::make_mut(&mut self.recomputed).insert(keys) {
                rows.append(
                    &mut self
                        .query
                        .present_rows(executor, &row, &self.snapshot)
                        .await?,
                );
            }
        }
        Ok(rows)
    }
}
