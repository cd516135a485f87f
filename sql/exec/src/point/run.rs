//! Executes point statements (access by unique key, INSERT of VALUES) without the planner.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::tree::{Column, Expr, Returning, RowTests};
use pontoon_catalog::table::key;
use pontoon_kv::{Key, PrefetchLock, PrefetchRow, Txn, Value};
use pontoon_plan::access::{Keys, resolve};
use pontoon_plan::all_hold;
use pontoon_plan::eval::{NoRow, eval};
use pontoon_plan::result::{Outcome, RowBatch, RowSource, RowsTag};
use pontoon_types::Datum;

use super::{PointPlan, PointRead};
use crate::context::ExecContext;
use crate::rows::Env;
use crate::write::update::{evaluated, return_updated};
use crate::write::{
    Returned, RowChange, RowCompleter, RowRules, apply_all, insert_all, outcome, rows_per_batch,
};

/// The few rows of a point read.
struct PointRows(Option<Vec<Vec<Datum>>>);

impl RowSource for PointRows {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<RowBatch>, SqlError>> {
        let rows = self.0.take().filter(|r| !r.is_empty()).map(RowBatch::Rows);
        std::future::ready(Ok(rows)).boxed()
    }
}

/// Runs a compiled statement; `None` if this execution must take the general path.
pub async fn run(plan: &PointPlan, cx: &ExecContext) -> Result<Option<Outcome>, SqlError> {
    match plan {
        PointPlan::Select {
            read,
            exprs,
            plain,
            output,
            limit,
        } => {
            let limit = match limit {
                None => usize::MAX,
                Some(limit) => match eval(limit, &NoRow, cx.eval.as_ref(), &cx.params)?.as_i64() {
                    None => usize::MAX,
                    Some(n) => usize::try_from(n).map_err(|_| {
                        SqlError::new(
                            SqlState::INVALID_ROW_COUNT_IN_LIMIT_CLAUSE,
                            "LIMIT must not be negative",
                        )
                    })?,
                },
            };
            let mut out = Vec::new();
            read.rows(cx, |row, env| {
                if out.len() >= limit {
                    return Ok(());
                }
                out.push(match plain {
                    Some(order) => order
                        .iter()
                        .map(|i| row.get(*i).cloned().unwrap_or_default())
                        .collect(),
                    None => evaluated(exprs, env, cx)?,
                });
                Ok(())
            })
            .await?;
            Ok(Some(Outcome::Rows {
                columns: Arc::clone(output),
                source: Box::new(PointRows(Some(out))),
                tag: RowsTag::Counted("SELECT"),
            }))
        }
        PointPlan::Insert { rows, insert } if rows.len() > rows_per_batch(&insert.table) => {
            Ok(None)
        }
        PointPlan::Insert { rows, insert } => {
            let mut values = Vec::with_capacity(rows.len());
            for row in rows {
                values.push(
                    row.iter()
                        .map(|e| eval(e, &NoRow, cx.eval.as_ref(), &cx.params))
                        .collect::<Result<Vec<_>, _>>()?,
                );
            }
            let returned = insert_all(insert, values, cx).await?;
            outcome(returned, insert.returning.as_ref(), "INSERT 0").map(Some)
        }
        PointPlan::Update {
            read,
            set,
            returning,
            returning_row,
        } => update(read, set, returning.as_ref(), returning_row, cx)
            .await
            .map(Some),
        PointPlan::Delete { read, returning } => {
            let (mut changes, mut returned) = (Vec::new(), Returned::default());
            read.rows(cx, |row, env| {
                if let Some(returning) = returning {
                    returned.rows.push(evaluated(&returning.exprs, env, cx)?);
                }
                changes.push(RowChange {
                    old: Some(read.full(row)),
                    new: None,
                });
                Ok(())
            })
            .await?;
            apply_all(&read.table, &changes, cx).await?;
            returned.count = changes.len();
            outcome(returned, returning.as_ref(), "DELETE").map(Some)
        }
    }
}

async fn update(
    read: &PointRead,
    set: &[(usize, Expr)],
    returning: Option<&Returning>,
    returning_row: &[(usize, Column)],
    cx: &ExecContext,
) -> Result<Outcome, SqlError> {
    let (mut changes, mut decoded) = (Vec::new(), Vec::new());
    read.rows(cx, |row, env| {
        let old = read.full(row);
        let mut new = old.clone();
        for (position, expr) in set {
            if let Some(place) = new.get_mut(*position) {
                *place = eval(expr, env, cx.eval.as_ref(), &cx.params)?;
            }
        }
        changes.push(RowChange {
            old: Some(old),
            new: Some(new),
        });
        if returning.is_some() {
            decoded.push(row.to_vec());
        }
        Ok(())
    })
    .await?;
    let (rules, completer) = (RowRules::of(&read.table, cx)?, RowCompleter::new(None));
    for RowChange { old, new } in &mut changes {
        let new = new.as_deref_mut().unwrap_or_default();
        completer
            .complete(&rules, old.as_deref(), new, &RowTests::default(), cx)
            .await?;
    }
    apply_all(&read.table, &changes, cx).await?;
    let mut returned = Returned {
        rows: Vec::new(),
        count: changes.len(),
    };
    return_updated(
        returning,
        returning_row,
        &changes,
        &decoded,
        &read.slots,
        cx,
        &mut returned.rows,
    )?;
    outcome(returned, returning, "UPDATE")
}

impl PointPlan {
    /// The rows to prefetch and possibly lock; `None` for INSERT, or if the set of locked rows is unknown.
    pub fn rows_to_prefetch(&self, cx: &ExecContext) -> Option<Vec<PrefetchRow>> {
        let (read, lock) = match self {
            Self::Select { read, .. } => (read, PrefetchLock::None),
            // An update that changes a key upgrades its lock.
            Self::Update { read, .. } => (read, PrefetchLock::NoKeyUpdate),
            Self::Delete { read, .. } => (read, PrefetchLock::Update),
            Self::Insert { .. } => return None,
        };
        if lock != PrefetchLock::None && !read.filter.is_empty() {
            return None;
        }
        let mut keys = read.keys(cx).ok()?;
        keys.sort_unstable();
        // For index entries, the prefix that turns an entry's value into the key of its row.
        let row_key_prefix = read.access.index.as_ref();
        let row_key_prefix = row_key_prefix.map(|_| key::row_key_of_entry(read.table.storage, &[]));
        let wanted = |key| PrefetchRow {
            key,
            row_key_prefix: row_key_prefix.clone(),
            lock,
        };
        Some(keys.into_iter().map(wanted).collect())
    }
}

impl PointRead {
    fn keys(&self, cx: &ExecContext) -> Result<Vec<Key>, SqlError> {
        let operands = cx.operands(&NoRow);
        match resolve(&self.table, &self.access, operands) {
            Ok(Keys::Points(keys)) => Ok(keys),
            Ok(_) => Err(SqlError::internal("a point read with spans")),
            Err(error) if operands.exclude_all(&self.filter, &error) => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    /// Expands a decoded row to one value per column of the table, with NULL for the columns not decoded.
    fn full(&self, row: &[Datum]) -> Vec<Datum> {
        let mut out = vec![Datum::Null; self.table.columns.len()];
        for (position, value) in self.positions.iter().zip(row) {
            if let Some(place) = out.get_mut(*position) {
                *place = value.clone();
            }
        }
        out
    }

    /// Reads the rows and calls `take` with each one that passes the filter.
    async fn rows(
        &self,
        cx: &ExecContext,
        mut take: impl FnMut(&[Datum], &Env<'_>) -> Result<(), SqlError>,
    ) -> Result<(), SqlError> {
        self.table.check_populated()?;
        let keys = self.keys(cx)?;
        let values = match self.access.index {
            None => get(&cx.txn, &keys).await?,
            Some(_) => {
                let storage = self.table.storage;
                let txn = cx.txn.clone().through_index(storage, key::PRIMARY);
                let entries = get(&txn, &keys).await?;
                let keys = entries
                    .iter()
                    .map(|entry| key::row_key_of_entry(storage, entry));
                get(&txn, &Vec::from_iter(keys)).await?
            }
        };
        let layout = match self.layout.get() {
            Some(known) => known,
            None => {
                let found = cx.layout(&self.table)?;
                self.layout.get_or_init(|| found)
            }
        };
        for value in &values {
            let view = layout.view(value)?;
            let mut row = Vec::with_capacity(self.positions.len());
            for position in &self.positions {
                row.push(layout.datum(&view, *position)?);
            }
            let env = Env::new(&self.slots, &row, None);
            if all_hold(&self.filter, &env, cx.eval.as_ref(), &cx.params)? {
                take(&row, &env)?;
            }
        }
        Ok(())
    }
}

async fn get(txn: &Txn, keys: &[Key]) -> Result<Vec<Value>, SqlError> {
    match keys {
        [] => Ok(Vec::new()),
        [key] => Ok(txn.get(key).await?.into_iter().collect()),
        keys => Ok(txn.multi_get(keys).await?.into_iter().flatten().collect()),
    }
}
