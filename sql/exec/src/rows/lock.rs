//! FOR UPDATE, FOR SHARE and their variants: locks the rows that the input returns.
//!
//! Locking a row that changed after the transaction's snapshot advances that snapshot. The rows read so far
//! may then be stale, so the statement runs again.
//!
//! With SKIP LOCKED and a limit, a serializable transaction validates only the rows that it takes: any row that a concurrent
//! transaction writes might have been skipped. If it finds no candidate at all, it validates the whole search.

use std::collections::HashSet;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::tree::RowLock;
use pontoon_catalog::table::key;
use pontoon_kv::{ConflictReason, IsolationLevel, Key, LockStrength, LockWait, Value};
use pontoon_plan::node::Plan;
use pontoon_types::Datum;
use pontoon_types::order::compare::are_identical;

use super::Values;
use super::env::{Env, Slots};
use super::executor::Executor;
use crate::error::rerun;
use crate::write::{changes_unique_key, lock_wait};

impl Executor {
    /// Runs a lock operator without SKIP LOCKED. The caller needs at most `wanted` rows, and only those are locked.
    pub(super) async fn lock<'a>(
        &'a self,
        input: &'a Plan,
        locks: &[RowLock],
        outer: Option<&'a Env<'a>>,
        wanted: Option<u64>,
    ) -> Result<Vec<Values>, SqlError> {
        self.cx.txn.require_fresh_start()?;
        let mut rows = self.run(input, outer, wanted).await?;
        rows.truncate(
            wanted
                .and_then(|rows| usize::try_from(rows).ok())
                .unwrap_or(usize::MAX),
        );
        self.lock_rows(rows, locks, &Slots::new(&input.columns))
            .await
    }

    /// Takes each of `locks`, one per table, for each row. Returns the rows that SKIP LOCKED does not skip.
    pub(crate) async fn lock_rows(
        &self,
        mut rows: Vec<Values>,
        locks: &[RowLock],
        slots: &Slots,
    ) -> Result<Vec<Values>, SqlError> {
        let txn = &self.cx.txn;
        debug_assert!(
            !txn.is_early(),
            "Invariant: a lock operator reads at a timestamp from after its statement's arrival"
        );
        for lock in locks {
            let keys = rows
                .iter()
                .map(|row| self.locked_key(lock, &Env::new(slots, row, None)));
            let keys = keys.collect::<Result<Vec<_>, _>>()?;
            let requested: Vec<Key> = keys.iter().flatten().cloned().collect();
            let wait = match lock.wait {
                // Neither NOWAIT nor SKIP LOCKED: the session's `lock_timeout` applies.
                LockWait::Wait(None) => lock_wait(self.cx.eval.as_ref()),
                wait => wait,
            };
            let before = txn.read_timestamp();
            let mut changed = Vec::new();
            let locked = match (lock.strength, txn.options().isolation) {
                (LockStrength::KeyShare, IsolationLevel::RepeatableRead) => {
                    let locked = Box::pin(txn.lock_keys_only(&requested, wait)).await;
                    locked.map(|(keys, present)| {
                        changed = present;
                        keys
                    })
                }
                _ => txn.lock(&requested, lock.strength, wait).await,
            };
            let refused = |error| match error {
                pontoon_kv::Error::LockNotAvailable if wait == LockWait::NoWait => SqlError::new(
                    SqlState::LOCK_NOT_AVAILABLE,
                    format!(
                        "could not obtain lock on row in relation \"{}\"",
                        lock.table.name
                    ),
                ),
                other => other.into(),
            };
            let locked = locked.map_err(refused).and_then(|keys| {
                if txn.read_timestamp() == before {
                    Ok(keys)
                } else {
                    Err(rerun())
                }
            });
            if wait == LockWait::SkipLocked {
                txn.settle_provisional_reads(Some(locked.as_deref().unwrap_or_default()))?;
            }
            let locked = locked?;
            for (key, present) in changed {
                let old = Box::pin(txn.get(&key)).await?;
                if !self.have_same_keys(lock, &key, [old, present])? {
                    let reason = ConflictReason::ConcurrentUpdate;
                    return Err(pontoon_kv::Error::Conflict { reason }.into());
                }
            }
            if locked.len() < requested.len() {
                let (locked, mut keys): (HashSet<Key>, _) =
                    (locked.into_iter().collect(), keys.iter());
                rows.retain(|_| {
                    keys.next()
                        .and_then(Option::as_ref)
                        .is_none_or(|key| locked.contains(key))
                });
            }
        }
        Ok(rows)
    }

    /// Whether two versions of a locked row both exist, and agree in all unique keys.
    pub(crate) fn have_same_keys(
        &self,
        lock: &RowLock,
        key: &Key,
        versions: [Option<Value>; 2],
    ) -> Result<bool, SqlError> {
        let members = lock.tree.iter().flat_map(|tree| tree.stored());
        let mut tables = members.map(|member| &member.table).chain([&lock.table]);
        let table = tables.find(|table| key.starts_with(&key::prefix(table.storage, key::PRIMARY)));
        let (Some(table), [Some(old), Some(new)]) = (table, versions) else {
            return Ok(false);
        };
        let layout = self.cx.layout(table)?;
        let pairs = layout.datums(&old)?.into_iter().zip(layout.datums(&new)?);
        let changed = pairs
            .enumerate()
            .filter(|(_, (old, new))| !are_identical(old, new));
        Ok(!changes_unique_key(
            table,
            changed.map(|(position, _)| position),
        ))
    }

    /// The key that `lock` locks for a row; `None` where an outer join has found no row of the table.
    pub(crate) fn locked_key(
        &self,
        lock: &RowLock,
        row: &Env<'_>,
    ) -> Result<Option<Key>, SqlError> {
        let (mut table, mut columns) = (&lock.table, Vec::from_iter(&lock.key));
        if let (Some(tree), Some(table_oid)) = (&lock.tree, lock.key.first()) {
            let Datum::Oid(oid) = self.eval(table_oid, row)? else {
                return Ok(None);
            };
            let ((_, member), positions) = (tree.member(oid)?, &tree.key_positions);
            let column = |at| lock.key.get(positions.iter().position(|own| *own == at)?);
            (table, columns) = (
                &member.table,
                member.storage_key().filter_map(column).collect(),
            );
        }
        let mut bytes = key::prefix(table.storage, key::PRIMARY);
        for column in columns {
            let value = self.eval(column, row)?;
            if value.is_null() {
                return Ok(None);
            }
            key::append_primary(&value, column.ty().oid, &mut bytes);
        }
        Ok(Some(bytes.into()))
    }
}
