//! INSERT and ON CONFLICT.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, OnceLock};

use futures::FutureExt;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt::InterruptCounter;
use pontoon_base::memory_limit;
use pontoon_bind::tree::{BoundInsert, Column, ConflictUpdate, Expr, OnConflict, Rel};
use pontoon_catalog::desc::{IndexDesc, TableDesc};
use pontoon_catalog::table::key;
use pontoon_kv::{Key, LockStrength, PrefetchLock, PrefetchRow, Value};
use pontoon_plan::eval::eval;
use pontoon_types::{Datum, Oid};

use super::batches::{BatchedWrite, Batching};
use super::change::{RowChange, apply_all, await_removals, lock};
use super::completion::{RowCompleter, RowRules, changes_unique_key};
use super::entries::indexed_row;
use super::partition::{all_or_nothing, is_within_bounds};
use super::returning::Returned;
use super::row_id::RowIds;
use super::storage::null_row;
use super::written_rows::WrittenRows;
use crate::context::ExecContext;
use crate::integrity::Exclusion;
use crate::prepared::Executable;
use crate::rows::{Env, Executor, Slots, Subqueries};

/// What locking and reading an arbiter key allocates.
const BYTES_PER_ARBITER_KEY: usize = 400;

/// Runs INSERT.
pub async fn insert(
    insert: &BoundInsert,
    executable: &Executable,
    cx: &ExecContext,
) -> Result<Returned, SqlError> {
    if insert
        .on_conflict
        .as_ref()
        .is_some_and(|own| own.update.is_some())
    {
        super::capture::check_statement(&insert.table, true, cx)?;
    }
    let write = in_batches(insert, executable, cx);
    match insert.table.is_partitioned() {
        true => all_or_nothing(cx, write.boxed()).await,
        false => write.await,
    }
}

async fn in_batches(
    insert: &BoundInsert,
    executable: &Executable,
    cx: &ExecContext,
) -> Result<Returned, SqlError> {
    let (plan, wanted) = executable.plan(cx)?;
    let update = insert
        .on_conflict
        .as_ref()
        .and_then(|on| on.update.as_ref());
    let batching = match update {
        Some(update) if changes_unique_key(&insert.table, update.set.iter().map(|(at, _)| *at)) => {
            Batching::Single
        }
        Some(_) => Batching::Upserting,
        None => Batching::Independent,
    };
    let of_update = update.into_iter().flat_map(|update| {
        let values = update.set.iter().map(|(_, value)| value);
        values.chain(&update.filter).chain(update.tests.iter())
    });
    let cx = &*cx.for_subqueries(insert.tests.iter().chain(of_update));
    let mut batches = BatchedWrite::start(plan, &wanted, cx, batching).await?;
    let mut returned = Returned::default();
    while let Some(sources) = batches.next(&insert.table).await? {
        if insert.table.is_partitioned() {
            super::tree::insert_batch(insert, sources, &mut batches, &mut returned, cx)
                .boxed()
                .await?;
        } else {
            let changes = changes_of(insert, sources, &batches.written, cx).await;
            let changes = batches.unless_stale(changes)?.unwrap_or_default();
            batches.apply(&insert.table, &changes).await?;
            returned.count += changes.iter().flat_map(|change| &change.new).count();
            returned.rows.extend(return_inserted(insert, &changes, cx)?);
        }
        batches.check_returning_memory(returned.rows.len(), wanted.len())?;
    }
    batches.end()?;
    Ok(returned)
}

/// Inserts rows whose values are in the order of `insert.columns`.
pub async fn insert_all(
    insert: &BoundInsert,
    sources: Vec<Vec<Datum>>,
    cx: &ExecContext,
) -> Result<Returned, SqlError> {
    let changes = changes_of(insert, sources, &WrittenRows::default(), cx).await?;
    apply_all(&insert.table, &changes, cx).await?;
    Ok(Returned {
        rows: return_inserted(insert, &changes, cx)?,
        count: changes.len(),
    })
}

/// Computes one change for each proposed row; an empty one if ON CONFLICT skips the row. DO UPDATE fails for a row
/// that the statement has written `earlier`.
pub(super) async fn changes_of(
    insert: &BoundInsert,
    sources: Vec<Vec<Datum>>,
    earlier: &WrittenRows,
    cx: &ExecContext,
) -> Result<Vec<RowChange>, SqlError> {
    let table = &insert.table;
    let (rules, completer) = (RowRules::of(table, cx)?, RowCompleter::new(None));
    let mut ids = RowIds::take(table, sources.len(), &cx.txn).await?;
    let mut rows = Vec::with_capacity(sources.len());
    let mut steps = InterruptCounter::default();
    for source in sources {
        steps.steps(source.len())?;
        let mut row = null_row(table);
        for (value, (position, _)) in source.into_iter().zip(&insert.columns) {
            if let Some(place) = row.get_mut(*position) {
                *place = value;
            }
        }
        ids.assign(&mut row)?;
        completer
            .finish(&rules, None, &mut row, &insert.tests, cx)
            .await?;
        rows.push(row);
    }
    match &insert.on_conflict {
        None => {
            if cx.txn.may_prefetch(rows.len()) {
                assume_generated_keys(insert, &rows, cx)?;
            }
            Ok(rows.into_iter().map(RowChange::insert).collect())
        }
        Some(conflict) => {
            let arbiter = Arbiter::new(insert, conflict, &rows, cx).await?;
            arbiter.decide(rows, earlier, &rules, &completer).await
        }
    }
}

/// Whether an expression gives a value that it has not given before.
fn is_generated(expr: &Expr) -> bool {
    match expr {
        Expr::Call { function, .. } => {
            matches!(
                function.name,
                "nextval" | "gen_random_uuid" | "uuid_generate_v4"
            )
        }
        Expr::Cast { arg, ty, .. } => {
            matches!(ty.oid, Oid::INT2 | Oid::INT4 | Oid::INT8) && is_generated(arg)
        }
        _ => false,
    }
}

/// Spares the requests that would lock and look up the unique keys with a generated column.
fn assume_generated_keys(
    insert: &BoundInsert,
    rows: &[Vec<Datum>],
    cx: &ExecContext,
) -> Result<(), SqlError> {
    let Rel::Values {
        rows: values,
        columns,
    } = &insert.source
    else {
        return Ok(());
    };
    let is_generated_at = |position: usize| {
        let column = insert.columns.iter().find(|(own, _)| *own == position);
        let at = column.and_then(|(_, own)| columns.iter().position(|other| other.id == own.id));
        at.is_some_and(|at| {
            values
                .iter()
                .all(|row| row.get(at).is_some_and(is_generated))
        })
    };
    let (table, mut keys) = (&insert.table, Vec::new());
    for index in &table.indexes {
        let columns = index.columns.iter().filter(|key| key.expression.is_none());
        let mut positions = columns.map(|key| key.column);
        if index.is_unique_not_deferrable() && positions.any(is_generated_at) {
            let index = Some(&**index).filter(|index| !key::is_primary(index));
            for row in rows {
                keys.extend(arbiter_key(table, index, row, cx)?);
            }
        }
    }
    cx.txn.assume_new_keys(&keys);
    Ok(())
}

/// Evaluates RETURNING on the written rows.
pub(super) fn return_inserted(
    insert: &BoundInsert,
    changes: &[RowChange],
    cx: &ExecContext,
) -> Result<Vec<Vec<Datum>>, SqlError> {
    let Some(returning) = &insert.returning else {
        return Ok(Vec::new());
    };
    let stored = || insert.columns.iter().chain(&insert.row_id);
    let columns = stored()
        .chain(&insert.previous)
        .map(|(_, c)| c)
        .chain(&insert.existed);
    let slots = Slots::new(&columns.cloned().collect::<Vec<_>>());
    let mut rows = Vec::with_capacity(changes.len());
    for RowChange { old, new } in changes {
        let Some(new) = new else { continue };
        let row: Vec<Datum> = stored()
            .map(|(p, _)| new.get(*p).cloned().unwrap_or_default())
            .chain(insert.previous.iter().map(|(p, _)| {
                old.as_ref()
                    .and_then(|old| old.get(*p))
                    .cloned()
                    .unwrap_or_default()
            }))
            .chain(insert.existed.iter().map(|_| Datum::Bool(old.is_some())))
            .collect();
        let env = Env::new(&slots, &row, None);
        let exprs = returning.exprs.iter();
        let values = exprs.map(|e| eval(e, &env, cx.eval.as_ref(), &cx.params));
        rows.push(values.collect::<Result<Vec<_>, _>>()?);
    }
    Ok(rows)
}

/// Finds the rows that proposed rows conflict with.
pub(super) struct Arbiter<'a> {
    insert: &'a BoundInsert,
    conflict: &'a OnConflict,
    cx: &'a ExecContext,
    /// Arbiter indexes; `None` is the primary key, whose entries are the rows themselves.
    indexes: Vec<Option<Arc<IndexDesc>>>,
    /// The exclusion constraints among the arbiters.
    exclusions: Vec<Arc<IndexDesc>>,
    /// The stored rows and index entries that have an arbiter key of a proposed row.
    stored: HashMap<Key, Value>,
    /// Runs the subqueries of DO UPDATE, before any row is written.
    executor: OnceLock<Arc<Executor>>,
}

/// The statement's effect on an arbiter key.
#[derive(Clone, Copy)]
enum ArbiterKeyState {
    /// A row that the statement inserts or updates has the key.
    Taken,
    /// The row that held the key was updated to another key.
    Freed,
}

/// The key of a row in an arbiter index (`None`: the primary key). Returns `None` if a NULL in the key,
/// or the predicate of a partial index, exempts the row from conflicts.
fn arbiter_key(
    table: &TableDesc,
    index: Option<&IndexDesc>,
    row: &[Datum],
    cx: &ExecContext,
) -> Result<Option<Key>, SqlError> {
    let Some(index) = index else {
        return key::row_key(table, row).map(Some);
    };
    match indexed_row(table, index, row, cx)? {
        Some(indexed) if indexed.omits_row_key() => Ok(Some(indexed.prefix(table)?.into())),
        _ => Ok(None),
    }
}

/// Has other nodes lock and read the arbiter keys of DO UPDATE, and the rows that have them.
async fn prefetch_arbiters(table: &TableDesc, keys: &[Key], cx: &ExecContext) {
    let rows = key::row_key_of_entry(table.storage, &[]);
    let wanted = |key: &Key| PrefetchRow {
        key: key.clone(),
        row_key_prefix: (!key.starts_with(&rows)).then(|| rows.clone()),
        lock: PrefetchLock::Key(LockStrength::NoKeyUpdate),
    };
    if let Some(request) = cx.txn.prefetch_all(keys.iter().map(wanted).collect()) {
        request.await;
    }
}

impl<'a> Arbiter<'a> {
    /// Locks and reads the arbiter keys of the proposed `rows`.
    pub(super) async fn new(
        insert: &'a BoundInsert,
        conflict: &'a OnConflict,
        rows: &[Vec<Datum>],
        cx: &'a ExecContext,
    ) -> Result<Self, SqlError> {
        let table = &insert.table;
        let given = if conflict.arbiters.is_empty() {
            table
                .indexes
                .iter()
                .filter(|i| i.is_unique() || i.is_exclusion())
                .cloned()
                .collect()
        } else {
            conflict.arbiters.clone()
        };
        if let Some(index) = given.iter().find(|index| index.deferral.is_deferrable()) {
            let message = "ON CONFLICT does not support deferrable unique constraints/exclusion \
                           constraints as arbiters";
            let error = SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message);
            return Err(error.with_constraint(&table.schema_name, &table.name, &index.name));
        }
        let (exclusions, given): (Vec<_>, Vec<_>) =
            given.into_iter().partition(|own| own.is_exclusion());
        let indexes: Vec<_> = given
            .into_iter()
            .map(|i| (!key::is_primary(&i)).then_some(i))
            .collect();
        let _reservation =
            memory_limit::reserve(rows.len() * indexes.len() * BYTES_PER_ARBITER_KEY)?;
        let mut keys = Vec::with_capacity(rows.len() * indexes.len());
        let mut steps = InterruptCounter::default();
        for row in rows {
            steps.steps(indexes.len())?;
            for index in &indexes {
                keys.extend(arbiter_key(table, index.as_deref(), row, cx)?);
            }
        }
        keys.sort_unstable();
        keys.dedup();
        if conflict.update.is_some() {
            if cx.txn.may_prefetch(keys.len()) {
                Box::pin(prefetch_arbiters(table, &keys, cx)).await;
            }
            lock(cx, &keys).await?;
        }
        let found = cx.txn.multi_get(&keys).await?;
        let stored: HashMap<Key, Value> = keys
            .into_iter()
            .zip(found)
            .filter_map(|(k, v)| Some((k, v?)))
            .collect();
        let arbiter = Self {
            insert,
            conflict,
            cx,
            indexes,
            exclusions,
            stored,
            executor: OnceLock::new(),
        };
        if conflict.update.is_none() {
            Box::pin(arbiter.lock_inserted(rows)).await?;
        }
        Ok(arbiter)
    }

    /// Locks the keys of the rows that DO NOTHING will insert. It leaves the rows that it finds to other writers, and
    /// only waits for their removal.
    async fn lock_inserted(&self, rows: &[Vec<Datum>]) -> Result<(), SqlError> {
        let (mut inserted, mut found) = (BTreeSet::new(), BTreeSet::new());
        let mut steps = InterruptCounter::default();
        for row in rows {
            steps.steps(self.indexes.len())?;
            let keys = self.keys_of(row)?;
            match keys
                .iter()
                .find_map(|(key, index)| self.conflicting_row(key, *index))
            {
                Some(stored) => drop(found.insert(stored)),
                None if keys.iter().any(|(key, _)| inserted.contains(key)) => {}
                None => inserted.extend(keys.into_iter().map(|(key, _)| key)),
            }
        }
        lock(self.cx, &Vec::from_iter(inserted)).await?;
        await_removals(self.cx, &Vec::from_iter(found)).await
    }

    /// The keys of a row in the arbiters.
    fn keys_of(&self, row: &[Datum]) -> Result<Vec<(Key, Option<&IndexDesc>)>, SqlError> {
        let mut keys = Vec::with_capacity(self.indexes.len());
        for index in &self.indexes {
            let index = index.as_deref();
            if let Some(key) = arbiter_key(&self.insert.table, index, row, self.cx)? {
                keys.push((key, index));
            }
        }
        Ok(keys)
    }

    /// The key of the stored row that has this key of an arbiter.
    fn conflicting_row(&self, key: &Key, index: Option<&IndexDesc>) -> Option<Key> {
        let value = self.stored.get(key)?;
        Some(match index {
            None => key.clone(),
            Some(_) => key::row_key_of_entry(self.insert.table.storage, value),
        })
    }

    /// The key of the stored row with which a proposed row conflicts.
    pub(super) fn conflict_of(&self, row: &[Datum]) -> Result<Option<Key>, SqlError> {
        Ok(self
            .keys_of(row)?
            .iter()
            .find_map(|(key, index)| self.conflicting_row(key, *index)))
    }

    /// Whether a written row excludes a proposed one.
    pub(super) async fn is_excluded(&self, row: &[Datum]) -> Result<bool, SqlError> {
        for index in &self.exclusions {
            if Exclusion::new(&self.insert.table, index, self.cx)
                .excludes(row)
                .await?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Turns each proposed row into an insert, an update of the row it conflicts with, or nothing.
    async fn decide(
        self,
        rows: Vec<Vec<Datum>>,
        earlier: &WrittenRows,
        rules: &RowRules,
        completer: &RowCompleter,
    ) -> Result<Vec<RowChange>, SqlError> {
        // Effects of earlier rows on arbiter keys.
        let mut written: HashMap<Key, ArbiterKeyState> = HashMap::new();
        let mut changes = Vec::with_capacity(rows.len());
        let mut steps = InterruptCounter::default();
        for row in rows {
            steps.steps(row.len() + self.indexes.len())?;
            let keys = self.keys_of(&row)?;
            let already_written = keys
                .iter()
                .any(|(k, _)| matches!(written.get(k), Some(ArbiterKeyState::Taken)));
            let existing = keys
                .iter()
                .filter(|(k, _)| !written.contains_key(k))
                .find_map(|(k, index)| self.conflicting_row(k, *index));
            if !already_written && existing.is_none() {
                written.extend(keys.into_iter().map(|(k, _)| (k, ArbiterKeyState::Taken)));
                changes.push(RowChange::insert(row));
                continue;
            }
            let Some(update) = &self.conflict.update else {
                changes.push(RowChange::default());
                continue;
            };
            let row_key = existing.filter(|key| {
                !already_written && !earlier.contains(key) && !self.cx.is_written_by_step(key)
            });
            let old = self.stored_row(&row_key.ok_or_else(second_update)?).await?;
            // A row that fails WHERE is unchanged, and may conflict again.
            if let Some(mut new) = self.updated(update, &old, &row).await? {
                if !is_within_bounds(&rules.desc, &new, self.cx)? {
                    return Err(moving_update());
                }
                completer
                    .finish(rules, Some(&old), &mut new, &update.tests, self.cx)
                    .await?;
                let freed = self.keys_of(&old)?;
                written.extend(freed.into_iter().map(|(k, _)| (k, ArbiterKeyState::Freed)));
                let taken = self.keys_of(&new)?;
                written.extend(taken.into_iter().map(|(k, _)| (k, ArbiterKeyState::Taken)));
                changes.push(RowChange {
                    old: Some(old),
                    new: Some(new),
                });
            } else {
                changes.push(RowChange::default());
            }
        }
        Ok(changes)
    }

    /// Locks and reads the row that a proposed one conflicts with.
    pub(super) async fn stored_row(&self, row_key: &Key) -> Result<Vec<Datum>, SqlError> {
        let mut stored = self.stored.get(row_key).cloned();
        if stored.is_none() {
            lock(self.cx, std::slice::from_ref(row_key)).await?;
            stored = self.cx.txn.get(row_key).await?;
        }
        let stored = stored.ok_or_else(|| SqlError::internal("an index entry has no row"))?;
        self.cx.layout(&self.insert.table)?.datums(&stored)
    }

    /// The existing row with the values of DO UPDATE; `None` if WHERE is not true.
    pub(super) async fn updated(
        &self,
        update: &ConflictUpdate,
        old: &[Datum],
        proposed: &[Datum],
    ) -> Result<Option<Vec<Datum>>, SqlError> {
        let (excluded_slots, excluded) = project(&self.insert.columns, proposed);
        let (slots, existing) = project(&update.existing, old);
        let outer = Env::new(&excluded_slots, &excluded, None);
        let env = Env::new(&slots, &existing, Some(&outer));
        let mut new = old.to_vec();
        if let Some(filter) = &update.filter {
            let holds = self.values_of(&[filter], env).await?;
            if !matches!(holds.as_slice(), [Datum::Bool(true)]) {
                return Ok(None);
            }
        }
        self.assign(&mut new, &update.set, env).await?;
        Ok(Some(new))
    }

    async fn assign(
        &self,
        row: &mut [Datum],
        set: &[(usize, Expr)],
        env: Env<'_>,
    ) -> Result<(), SqlError> {
        let exprs: Vec<&Expr> = set.iter().map(|(_, expr)| expr).collect();
        for ((position, _), value) in set.iter().zip(self.values_of(&exprs, env).await?) {
            if let Some(place) = row.get_mut(*position) {
                *place = value;
            }
        }
        Ok(())
    }

    async fn values_of(&self, exprs: &[&Expr], env: Env<'_>) -> Result<Vec<Datum>, SqlError> {
        let (subqueries, mut results) = (Subqueries::of(exprs.iter().copied()), Vec::new());
        if !subqueries.is_empty() {
            let executor = self.executor.get_or_init(|| Executor::new(self.cx.clone()));
            results = subqueries.run(executor, &env).boxed().await?;
        }
        let env = env.with(&results);
        exprs
            .iter()
            .map(|expr| eval(expr, &env, self.cx.eval.as_ref(), &self.cx.params))
            .collect()
    }
}

/// The values of a table's row for `columns`, which come with their positions in the table.
pub(super) fn project(columns: &[(usize, Column)], row: &[Datum]) -> (Slots, Vec<Datum>) {
    let value = |position: &usize| row.get(*position).cloned().unwrap_or_default();
    let (columns, values): (Vec<_>, _) = columns
        .iter()
        .map(|(p, column)| (column.clone(), value(p)))
        .unzip();
    (Slots::new(&columns), values)
}

/// The error for a DO UPDATE that would move the row to another partition.
pub(super) fn moving_update() -> SqlError {
    SqlError::new(
        SqlState::FEATURE_NOT_SUPPORTED,
        "invalid ON UPDATE specification",
    )
    .with_detail("The result tuple would appear in a different partition than the original tuple.")
}

pub(super) fn second_update() -> SqlError {
    let message = "ON CONFLICT DO UPDATE command cannot affect row a second time";
    SqlError::new(SqlState::CARDINALITY_VIOLATION, message).with_hint(
        "Ensure that no rows proposed for insertion within the same command have duplicate \
         constrained values.",
    )
}
