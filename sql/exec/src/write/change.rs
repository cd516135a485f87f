//! Turns row changes into writes of row and index keys: locks them, checks uniqueness, and buffers them in
//! the transaction.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt::InterruptCounter;
use pontoon_base::memory_limit;
use pontoon_catalog::desc::{IndexDesc, TableDesc};
use pontoon_catalog::table::key;
use pontoon_kv::keys::Packer;
use pontoon_kv::{
    Key, LockMode, LockStrength, LockWait, PrefetchLock, PrefetchRow, RowChanges, Value,
};
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, PgType, are_identical, io};

use super::backfill::keep_entries_of_other_rows;
use super::capture::capture_of;
use super::entries::indexed_row;
use crate::context::ExecContext;
use crate::error::rerun;
use crate::integrity::parents_to_prefetch;

/// Row and index keys per batch, for writes that can be split.
const BATCH_KEYS: usize = 1 << 16;
/// The entries of a row in an inverted index, as assumed for the size of a batch.
const TERMS_PER_ROW: usize = 32;
/// Heap bytes assumed per key and value, to reserve memory before they are encoded.
const SHORT_KEY_BYTES: usize = 64;
/// What [`apply`] allocates for each key: in its own lists, the lock table and the write buffer.
const BYTES_PER_APPLIED_KEY: usize = 400;
/// How many copies of a row exist at once on its way through the commit, the Raft log and the store.
const COPIES_OF_A_ROW: usize = 8;

/// How many rows of a table [`apply`] should be given at a time.
pub fn rows_per_batch(table: &TableDesc) -> usize {
    let entries = |index: &Arc<IndexDesc>| {
        if index.is_inverted() {
            TERMS_PER_ROW
        } else {
            1
        }
    };
    BATCH_KEYS.div_ceil(1 + table.indexes.iter().map(entries).sum::<usize>())
}

/// A row before and after a write. Each has a value for every entry of [`TableDesc::columns`], dropped and
/// hidden columns included. With neither set it is a no-op.
#[derive(Clone, Debug, Default)]
pub struct RowChange {
    /// The old row; `None` for an insert.
    pub old: Option<Vec<Datum>>,
    /// The new row; `None` for a delete.
    pub new: Option<Vec<Datum>>,
}

impl RowChange {
    /// The insert of a row.
    pub fn insert(row: Vec<Datum>) -> Self {
        Self {
            old: None,
            new: Some(row),
        }
    }

    /// Whether the row's entries in a secondary index have to be computed. Those of an inverted index are
    /// costly enough to compare the values first.
    fn needs_entries_computed(&self, table: &TableDesc, index: &IndexDesc) -> bool {
        !key::is_primary(index) && (!index.is_inverted() || self.affects(table, index))
    }

    /// False for an update that keeps the row's key and all columns that the index depends on.
    pub(crate) fn affects(&self, table: &TableDesc, index: &IndexDesc) -> bool {
        let (Some(old), Some(new)) = (&self.old, &self.new) else {
            return true;
        };
        old.iter()
            .zip(new)
            .enumerate()
            .any(|(position, (old, new))| {
                (index.depends_on(position) || table.storage_key.contains(&position))
                    && !are_identical(old, new)
            })
    }
}

/// Locks keys for a write that removes none of them, subject to `lock_timeout`. Fails with [`rerun`] if
/// locking advances the read timestamp: the rows that the statement has read may then be stale.
pub async fn lock(cx: &ExecContext, keys: &[Key]) -> Result<(), SqlError> {
    lock_as(cx, keys, LockStrength::NoKeyUpdate).await
}

pub(crate) async fn lock_as(
    cx: &ExecContext,
    keys: &[Key],
    strength: LockStrength,
) -> Result<(), SqlError> {
    if keys.is_empty() {
        return Ok(());
    }
    let before = cx.txn.read_timestamp();
    cx.txn
        .lock(keys, strength, lock_wait(cx.eval.as_ref()))
        .await?;
    rerun_if_refreshed(cx, before)
}

/// Waits for the transactions that may remove these rows, without keeping a lock. Fails as [`lock`] does.
pub(super) async fn await_removals(cx: &ExecContext, keys: &[Key]) -> Result<(), SqlError> {
    let before = cx.txn.read_timestamp();
    cx.txn
        .await_removals(keys, lock_wait(cx.eval.as_ref()))
        .await?;
    rerun_if_refreshed(cx, before)
}

fn rerun_if_refreshed(cx: &ExecContext, before: pontoon_kv::Timestamp) -> Result<(), SqlError> {
    match cx.txn.read_timestamp() == before {
        true => Ok(()),
        false => Err(rerun()),
    }
}

/// The lock wait policy, from `lock_timeout`.
pub fn lock_wait(eval: &dyn EvalContext) -> LockWait {
    LockWait::Wait(Some(eval.lock_timeout_ms()).filter(|ms| *ms > 0))
}

/// A key that a change adds.
struct Added<'a> {
    key: Key,
    value: Value,
    /// If the key must be unique: its index and the new row, for the error.
    unique: Option<(&'a IndexDesc, &'a [Datum])>,
}

/// Changes as keys of the store.
struct KeyChanges<'a> {
    /// The keys of the old rows.
    rows: Vec<Key>,
    /// Keys to delete unless `added` has them too. An old index entry maps to its value, so that an unchanged
    /// one is not rewritten; `None` forces a write. That is for a row, and for an entry of an exclusion
    /// constraint: it may stay the same while its row changes, and concurrent checks must see a write.
    removed: HashMap<Key, Option<Value>>,
    added: Vec<Added<'a>>,
    /// A row is deleted, or a key changes that a foreign key could reference. The locks are then FOR UPDATE
    /// instead of FOR NO KEY UPDATE.
    removes_referenceable_key: bool,
}

impl<'a> KeyChanges<'a> {
    fn of(
        table: &'a TableDesc,
        changes: &'a [RowChange],
        cx: &ExecContext,
    ) -> Result<Self, SqlError> {
        let layout = cx.layout(table)?;
        let added_max = changes.len() * (1 + table.indexes.len());
        let _reservation =
            memory_limit::reserve(added_max * (size_of::<Added<'_>>() + SHORT_KEY_BYTES))?;
        let old_rows = changes.iter().flat_map(|change| &change.old).count();
        let mut packers = (Packer::new(changes.len()), Packer::new(changes.len()));
        let mut keys = Self {
            rows: Vec::with_capacity(old_rows),
            removed: HashMap::with_capacity(old_rows),
            added: Vec::with_capacity(added_max),
            removes_referenceable_key: false,
        };
        let mut steps = InterruptCounter::default();
        for change in changes {
            steps.steps(1 + table.indexes.len())?;
            let first_added = keys.added.len();
            if let Some(new) = &change.new {
                key::put_row_key(table, new, packers.0.begin())?;
                layout.encode_into(new, packers.1.begin())?;
                keys.add(
                    table,
                    (packers.0.finish(), packers.1.finish()),
                    new,
                    change,
                    cx,
                )?;
            }
            if let Some(old) = &change.old {
                keys.remove(table, old, change, first_added, cx)?;
            }
        }
        Ok(keys)
    }

    /// Records the keys of a new row, given with its key and its encoding.
    fn add(
        &mut self,
        table: &'a TableDesc,
        (row_key, value): (Key, Value),
        row: &'a [Datum],
        change: &RowChange,
        cx: &ExecContext,
    ) -> Result<(), SqlError> {
        key::check_length(table, None, &row_key)?;
        memory_limit::track_allocation(row_key.len() + value.len())?;
        if value.len() >= memory_limit::MEDIUM {
            memory_limit::check_room(value.len().saturating_mul(COPIES_OF_A_ROW))?;
        }
        let primary = table.indexes.iter().find(|index| key::is_primary(index));
        self.added.push(Added {
            key: row_key.clone(),
            value,
            unique: primary.map(|index| (&**index, row)),
        });
        for index in table
            .indexes
            .iter()
            .filter(|index| change.needs_entries_computed(table, index))
        {
            let Some(indexed) = indexed_row(table, index, row, cx)? else {
                continue;
            };
            let unique = indexed.omits_row_key().then_some((&**index, row));
            indexed.for_each_entry(table, &row_key, |key, value| {
                key::check_length(table, Some(index), &key)?;
                memory_limit::track_allocation(key.len())?;
                self.added.push(Added { key, value, unique });
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Records the keys of an old row. Those of its new version, if any, begin at `added[first_added]`.
    fn remove(
        &mut self,
        table: &TableDesc,
        row: &[Datum],
        change: &RowChange,
        first_added: usize,
        cx: &ExecContext,
    ) -> Result<(), SqlError> {
        let successors = self.added.get(first_added..).unwrap_or_default();
        let is_kept = |key: &Key| successors.iter().any(|added| added.key == *key);
        let row_key = key::row_key(table, row)?;
        self.removes_referenceable_key |= !is_kept(&row_key);
        for index in table
            .indexes
            .iter()
            .filter(|index| change.needs_entries_computed(table, index))
        {
            let Some(indexed) = indexed_row(table, index, row, cx)? else {
                continue;
            };
            indexed.for_each_entry(table, &row_key, |entry, value| {
                self.removes_referenceable_key |= index.is_unique_not_deferrable()
                    && !index.is_partial_or_has_expressions()
                    && !is_kept(&entry);
                self.removed
                    .insert(entry, (!index.is_exclusion()).then_some(value));
                Ok(())
            })?;
        }
        self.rows.push(row_key.clone());
        self.removed.insert(row_key, None);
        Ok(())
    }
}

/// Locks, checks uniqueness and buffers the changes, and notes them for the constraints that are checked
/// at the end of the statement.
pub fn apply<'a>(
    table: &'a Arc<TableDesc>,
    changes: &'a [RowChange],
    cx: &'a ExecContext,
) -> impl Future<Output = Result<(), SqlError>> + 'a {
    apply_batch(table, changes, Batch::Ordinary, cx)
}

/// [`apply`] for rows that only move to new storage, which no slot or watch sees as changes.
pub fn apply_copied<'a>(
    table: &'a Arc<TableDesc>,
    changes: &'a [RowChange],
    cx: &'a ExecContext,
) -> impl Future<Output = Result<(), SqlError>> + 'a {
    apply_batch(table, changes, Batch::Copied, cx)
}

/// What a batch of changes is to its statement.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Batch {
    Ordinary,
    /// The statement writes nothing else.
    Last,
    Copied,
}

/// [`apply`] for all changes of a write. Unless the statement has further writes, the parents are next to be locked.
pub(crate) fn apply_all<'a>(
    table: &'a Arc<TableDesc>,
    changes: &'a [RowChange],
    cx: &'a ExecContext,
) -> impl Future<Output = Result<(), SqlError>> + 'a {
    let is_last = cx.step.is_none() && cx.triggers.is_none();
    let batch = if is_last {
        Batch::Last
    } else {
        Batch::Ordinary
    };
    apply_batch(table, changes, batch, cx)
}

async fn apply_batch(
    table: &Arc<TableDesc>,
    changes: &[RowChange],
    batch: Batch,
    cx: &ExecContext,
) -> Result<(), SqlError> {
    if cx.lock_table(table.oid, LockMode::RowExclusive).await? {
        return Err(rerun());
    }
    let capture = capture_of(table, cx)?.filter(|_| batch != Batch::Copied);
    (capture.iter()).try_for_each(|capture| super::capture::check(capture, changes))?;
    if changes.len() > rows_per_batch(table) {
        let keys = changes.len() * (1 + table.indexes.len());
        memory_limit::check_room(keys.saturating_mul(BYTES_PER_APPLIED_KEY))?;
    }
    let KeyChanges {
        rows: mut locks,
        mut removed,
        added,
        removes_referenceable_key,
    } = KeyChanges::of(table, changes, cx)?;
    if table.indexes.iter().any(|index| index.is_unverified()) {
        Box::pin(keep_entries_of_other_rows(table, &mut removed, cx)).await?;
    }
    let mut new_unique_keys: Vec<Key> = added
        .iter()
        .filter(|a| a.unique.is_some() && !removed.contains_key(&a.key))
        .map(|a| a.key.clone())
        .collect();
    new_unique_keys.sort_unstable();
    let strength = match removes_referenceable_key {
        true => LockStrength::Update,
        false => LockStrength::NoKeyUpdate,
    };
    if cx.txn.may_prefetch(locks.len() + new_unique_keys.len()) {
        let keys = (locks.as_slice(), new_unique_keys.as_slice());
        let children = if batch == Batch::Last { changes } else { &[] };
        Box::pin(prefetch(table, children, keys, strength, cx)).await;
    }
    if locks.is_empty() {
        lock_as(cx, &new_unique_keys, strength).await?;
    } else {
        locks.extend(new_unique_keys.iter().cloned());
        lock_as(cx, &locks, strength).await?;
    }
    let taken = match new_unique_keys.is_empty() {
        true => Vec::new(),
        false => cx.txn.taken_keys(&new_unique_keys).await?,
    };
    // Inserts of distinct keys, the usual case of a load, need no search for the violating row.
    if !(removed.is_empty() && taken.is_empty() && new_unique_keys.is_sorted_by(|a, b| a < b)) {
        check_unique(table, &added, taken.iter(), cx)?;
    }
    if let Some(recorder) = capture.as_ref().and_then(|own| own.recorder.as_ref()) {
        Box::pin(super::capture::record(recorder, table, changes, cx)).await?;
    }
    buffer(added, removed, cx).await?;
    note_counts(table, changes, cx);
    match &cx.changes_to_check {
        Some(events) => events.note(table, changes, cx).await,
        None => Ok(()),
    }
}

/// Writes the keys of checked changes to the transaction.
async fn buffer(
    added: Vec<Added<'_>>,
    mut removed: HashMap<Key, Option<Value>>,
    cx: &ExecContext,
) -> Result<(), SqlError> {
    let (mut added, mut steps) = (added.into_iter(), InterruptCounter::default());
    while added.len() > 0 {
        steps.steps(added.len().min(BATCH_KEYS))?;
        // An index entry that stays as it is needs no write.
        let is_changed = |a: &Added<'_>| {
            removed.is_empty()
                || removed
                    .remove(&a.key)
                    .flatten()
                    .is_none_or(|old| old != a.value)
        };
        let mut writes = Vec::with_capacity(added.len().min(BATCH_KEYS));
        writes.extend(
            added
                .by_ref()
                .take(BATCH_KEYS)
                .filter(is_changed)
                .map(|a| (a.key, a.value)),
        );
        cx.txn.put_all(writes).await?;
    }
    for (k, _) in removed {
        steps.step()?;
        cx.txn.spill_if_full().await?;
        cx.txn.delete(k)?;
    }
    Ok(())
}

fn note_counts(table: &TableDesc, changes: &[RowChange], cx: &ExecContext) {
    let counted = RowChanges {
        database: cx.catalog.database.0,
        changed: changes
            .iter()
            .filter(|c| c.old.is_some() || c.new.is_some())
            .count() as u64,
        growth: changes
            .iter()
            .map(|c| i64::from(c.new.is_some()) - i64::from(c.old.is_some()))
            .sum(),
    };
    cx.txn.note_row_changes(table.storage, counted);
}

/// Has other nodes lock and read the written keys, and the parents of `children`, in one round of requests.
async fn prefetch(
    table: &TableDesc,
    children: &[RowChange],
    (old_rows, new_unique_keys): (&[Key], &[Key]),
    strength: LockStrength,
    cx: &ExecContext,
) {
    let parents = parents_to_prefetch(table, children, cx);
    if new_unique_keys.is_empty() && parents.is_empty() {
        return;
    }
    let keys = BTreeSet::from_iter(old_rows.iter().chain(new_unique_keys));
    let keys = keys.into_iter().map(|key| PrefetchRow {
        key: key.clone(),
        row_key_prefix: None,
        lock: PrefetchLock::Key(strength),
    });
    if let Some(request) = cx.txn.prefetch_all(keys.chain(parents).collect()) {
        request.await;
    }
}

/// Fails if a key that must be unique is added twice, or is among the `taken` ones.
fn check_unique<'k>(
    table: &TableDesc,
    added: &'k [Added<'_>],
    taken: impl Iterator<Item = &'k Key>,
    cx: &ExecContext,
) -> Result<(), SqlError> {
    let mut seen = HashSet::with_capacity(added.len());
    seen.extend(taken);
    let mut steps = InterruptCounter::default();
    for a in added {
        steps.step()?;
        if let Some((index, row)) = a.unique
            && !seen.insert(&a.key)
        {
            let indexed = indexed_row(table, index, row, cx)?;
            let values: Vec<Datum> = indexed.iter().flat_map(|i| i.values().cloned()).collect();
            return Err(duplicate_key_error(table, index, &values, cx.eval.as_ref()));
        }
    }
    Ok(())
}

/// The values at these positions of a row.
pub(crate) fn values_at(row: &[Datum], positions: &[usize]) -> Vec<Datum> {
    let value = |p: &usize| row.get(*p).cloned().unwrap_or_default();
    positions.iter().map(value).collect()
}

/// Formats column values for an error detail.
pub(crate) fn values_text(
    table: &TableDesc,
    positions: &[usize],
    values: &[Datum],
    eval: &dyn EvalContext,
) -> String {
    let columns = table.columns_at(positions).map(|c| (c.name.clone(), c.ty));
    key_text(columns, values, eval)
}

/// Formats the values of an index's key columns for an error detail.
pub(crate) fn index_values_text(
    table: &TableDesc,
    index: &IndexDesc,
    values: &[Datum],
    eval: &dyn EvalContext,
) -> String {
    let keys = index.columns.iter();
    let keys = keys.map_while(|key| Some((key.text(table, true, eval), key.ty(table)?)));
    key_text(keys, values, eval)
}

fn key_text(
    keys: impl Iterator<Item = (String, PgType)>,
    values: &[Datum],
    eval: &dyn EvalContext,
) -> String {
    let (names, shown) = listed_values(keys, values, eval);
    format!("Key ({names})=({shown})")
}

/// The names of key columns and their values, each as a list for an error detail.
pub(super) fn listed_values(
    keys: impl Iterator<Item = (String, PgType)>,
    values: &[Datum],
    eval: &dyn EvalContext,
) -> (String, String) {
    let (mut names, mut shown) = (String::new(), String::new());
    for ((name, ty), value) in keys.zip(values) {
        if !names.is_empty() {
            names.push_str(", ");
            shown.push_str(", ");
        }
        names.push_str(&name);
        if value.is_null() {
            shown.push_str("null");
        } else {
            io::output(value, ty, eval, &mut shown);
        }
    }
    (names, shown)
}

/// The error for a second row with these values in the columns of a unique index.
pub(crate) fn duplicate_key_error(
    table: &TableDesc,
    index: &IndexDesc,
    values: &[Datum],
    eval: &dyn EvalContext,
) -> SqlError {
    let (name, key) = (&index.name, index_values_text(table, index, values, eval));
    let message = format!("duplicate key value violates unique constraint \"{name}\"");
    SqlError::new(SqlState::UNIQUE_VIOLATION, message)
        .with_detail(format!("{key} already exists."))
        .with_constraint(&table.schema_name, &table.name, name)
}
