//! FOR UPDATE, FOR SHARE and their variants: locks the rows that the input returns.
//!
//! Locking a row that changed after the transaction's snapshot advances that snapshot. The rows read so far
//! may then be stale, so the statement runs again.

use std::collections::HashSet;

use pontoon_base::error::SqlError;
use pontoon_bind::tree::RowLock;
use pontoon_catalog::table::key;
use pontoon_kv::{Key, LockWait};
use pontoon_plan::node::{Op, Plan};
use pontoon_types::Datum;

use super::Values;
use super::env::{Env, Slots};
use super::executor::Executor;
use crate::error::rerun;
use crate::write::lock_wait;

impl Executor {
    /// Runs [`Op::Lock`]. The caller needs at most `wanted` rows, and only those are locked. With SKIP
    /// LOCKED, the rows that OFFSET discards are locked too.
    pub(super) async fn lock<'a>(
        &'a self,
        input: &'a Plan,
        locks: &[RowLock],
        outer: Option<&'a Env<'a>>,
        wanted: Option<u64>,
    ) -> Result<Vec<Values>, SqlError> {
        let as_count = |rows: u64| usize::try_from(rows).unwrap_or(usize::MAX);
        if !locks.iter().any(|lock| lock.wait == LockWait::SkipLocked) {
            let mut rows = self.run(input, outer, wanted).await?;
            rows.truncate(wanted.map_or(usize::MAX, as_count));
            return self
                .lock_rows(rows, locks, &Slots::new(&input.columns))
                .await;
        }
        // Rows that other transactions hold do not count against LIMIT.
        let (input, (limit, offset)) = match &input.op {
            Op::Limit {
                input,
                limit,
                offset,
                with_ties: None,
            } => (
                &**input,
                self.limit_and_offset(limit.as_ref(), offset.as_ref(), outer)
                    .await?,
            ),
            _ => (input, (None, 0)),
        };
        let enough = limit.into_iter().chain(wanted).min();
        let enough = enough.map_or(usize::MAX, |rows| as_count(rows.saturating_add(offset)));
        let mut rows = self.run(input, outer, None).await?.into_iter();
        let (slots, mut kept) = (Slots::new(&input.columns), Vec::new());
        while kept.len() < enough && rows.len() > 0 {
            let next = rows.by_ref().take(enough - kept.len()).collect();
            kept.extend(self.lock_rows(next, locks, &slots).await?);
        }
        Ok(kept.split_off(as_count(offset).min(kept.len())))
    }

    /// Takes each of `locks`, one per table, for each row. Returns the rows that SKIP LOCKED does not skip.
    pub(super) async fn lock_rows(
        &self,
        mut rows: Vec<Values>,
        locks: &[RowLock],
        slots: &Slots,
    ) -> Result<Vec<Values>, SqlError> {
        let txn = &self.cx.txn;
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
            let locked = txn.lock(&requested, lock.strength, wait).await?;
            if txn.read_timestamp() != before {
                return Err(rerun());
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

    /// The key that `lock` locks for a row; `None` where an outer join has found no row of the table.
    fn locked_key(&self, lock: &RowLock, row: &Env<'_>) -> Result<Option<Key>, SqlError> {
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
