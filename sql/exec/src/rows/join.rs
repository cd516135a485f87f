//! Joins: a hash join if there are keys, otherwise nested loops. A lateral join runs the right side for each
//! left row.

use std::collections::HashMap;

use pontoon_base::error::SqlError;
use pontoon_base::memory_limit;
use pontoon_bind::tree::{Column, Expr};
use pontoon_plan::node::{JoinKey, JoinType, Op, Plan};
use pontoon_types::Datum;
use pontoon_types::order::sort_key;

use super::Values;
use super::computed::unkeyed_catalog_scan;
use super::env::{Env, Slots};
use super::executor::Executor;
use super::scan::{READ_AHEAD_RUNS, ReadAhead};
use crate::vector::keys::widen_integer;

/// The right side of a join and its hash table. Without keys, all rows have the empty one.
pub(super) struct HashedRows {
    pub(super) rows: Vec<Values>,
    pub(super) slots: Slots,
    by_key: HashMap<Vec<u8>, Vec<u32>>,
}

impl HashedRows {
    /// The numbers of the rows with an encoded join key.
    pub(super) fn positions_of(&self, key: Option<Vec<u8>>) -> &[u32] {
        key.and_then(|key| self.by_key.get(&key))
            .map_or(&[], Vec::as_slice)
    }
}

/// The left rows of a join, and the number of output rows after which it takes no more of them.
pub(super) type LeftRows<'a> = (&'a mut std::vec::IntoIter<Values>, usize);

/// Row pairs between two yield and interrupt checks.
const PAUSE_PAIRS: usize = 1_024;

impl Executor {
    pub(super) async fn join(
        &self,
        plan: &Plan,
        outer: Option<&Env<'_>>,
    ) -> Result<Vec<Values>, SqlError> {
        let Op::Join {
            kind,
            left,
            right,
            keys,
            lateral,
            ..
        } = &plan.op
        else {
            return Err(SqlError::internal("not a join"));
        };
        // A catalog table computes only the rows that can match, so the other side runs first.
        let (mut left_rows, mut right_rows) = (None, None);
        if matches!(kind, JoinType::Semi | JoinType::Inner)
            && !lateral
            && unkeyed_catalog_scan(left).is_some()
            && (*kind == JoinType::Semi || unkeyed_catalog_scan(right).is_none())
        {
            let rows = right_rows.insert(self.run(right, outer, None).await?);
            let pairs = keys.iter().map(|key| (&key.left, &key.right));
            left_rows =
                Box::pin(self.catalog_rows_matching(left, pairs, (right, rows), outer)).await?;
        }
        let left_rows = match left_rows {
            Some(rows) => rows,
            None => self.run(left, outer, None).await?,
        };
        self.reserve_rows(left_rows.len(), left.columns.len())?;
        if *lateral {
            return Box::pin(self.lateral_join(
                plan,
                (&mut left_rows.into_iter(), usize::MAX),
                outer,
            ))
            .await;
        }
        let keeps_right = matches!(kind, JoinType::Right | JoinType::Full);
        if right_rows.is_none() && !keeps_right && unkeyed_catalog_scan(right).is_some() {
            let pairs = keys.iter().map(|key| (&key.right, &key.left));
            right_rows =
                Box::pin(self.catalog_rows_matching(right, pairs, (left, &left_rows), outer))
                    .await?;
        }
        let right_rows = match right_rows {
            Some(rows) => rows,
            None if left_rows.is_empty() && !keeps_right => Vec::new(),
            None => self.run(right, outer, None).await?,
        };
        self.reserve_rows(right_rows.len(), right.columns.len())?;
        let hashed = self.hash_rows(keys, right_rows, &right.columns, outer)?;
        self.join_rows(
            plan,
            (&mut left_rows.into_iter(), usize::MAX),
            &hashed,
            outer,
        )
        .await
    }

    /// Joins the rows of the two inputs of `plan`.
    pub(super) async fn join_rows(
        &self,
        plan: &Plan,
        (left_rows, enough): LeftRows<'_>,
        hashed: &HashedRows,
        outer: Option<&Env<'_>>,
    ) -> Result<Vec<Values>, SqlError> {
        let Op::Join {
            kind,
            left,
            right,
            keys,
            residual,
            ..
        } = &plan.op
        else {
            return Err(SqlError::internal("not a join"));
        };
        let (left_slots, width) = (Slots::new(&left.columns), right.columns.len());
        let (has_subquery, mut out) = (residual.iter().any(Expr::has_subquery), Vec::new());
        let keeps_right = matches!(kind, JoinType::Right | JoinType::Full);
        let mut right_matched = vec![false; if keeps_right { hashed.rows.len() } else { 0 }];
        // Counts pairs as well as rows, because one row may be compared with a million others.
        let mut steps = 0_usize;
        while out.len() < enough
            && let Some(row) = left_rows.next()
        {
            if steps.is_multiple_of(PAUSE_PAIRS) {
                self.pause().await?;
            }
            steps += 1;
            let env = Env::new(&left_slots, &row, outer);
            let mut matched = false;
            let before = out.len();
            for i in hashed.positions_of(self.join_key(keys, true, &env)?) {
                let i = *i as usize;
                let Some(other) = hashed.rows.get(i) else {
                    continue;
                };
                if steps.is_multiple_of(PAUSE_PAIRS) {
                    self.pause().await?;
                }
                steps += 1;
                let env = Env::new(&hashed.slots, other, Some(&env));
                let holds = match has_subquery {
                    true => self.satisfies(residual, &env).await?,
                    false => self.all_true(residual, &env)?,
                };
                if holds {
                    matched = true;
                    if let Some(flag) = right_matched.get_mut(i) {
                        *flag = true;
                    }
                    if emit(*kind, &row, other, &mut out)? {
                        break;
                    }
                }
            }
            unmatched_left(*kind, matched, row, width, &mut out)?;
            self.reserve_rows(out.len() - before, plan.columns.len())?;
        }
        if keeps_right {
            for (row, right_matched) in hashed.rows.iter().zip(right_matched) {
                if !right_matched {
                    let mut new = vec![Datum::Null; left.columns.len()];
                    new.extend_from_slice(row);
                    memory_limit::push_row(&mut out, new)?;
                }
            }
        }
        Ok(out)
    }

    /// Runs the right side once for each left row.
    pub(super) async fn lateral_join(
        &self,
        plan: &Plan,
        (left_rows, enough): LeftRows<'_>,
        outer: Option<&Env<'_>>,
    ) -> Result<Vec<Values>, SqlError> {
        let Op::Join {
            kind,
            left,
            right,
            residual,
            ..
        } = &plan.op
        else {
            return Err(SqlError::internal("not a join"));
        };
        let [left_slots, right_slots] = [left, right].map(|side| Slots::new(&side.columns));
        let wanted = (kind.rows_per_match().is_some() && residual.is_empty()).then_some(1);
        let (mut out, width) = (Vec::new(), right.columns.len());
        let mut ahead = ReadAhead::default();
        for n in 0_usize.. {
            if out.len() >= enough {
                break;
            }
            if n.is_multiple_of(READ_AHEAD_RUNS)
                && let Some(rows) = left_rows.as_slice().chunks(READ_AHEAD_RUNS).next()
            {
                ahead = self
                    .read_ahead(right, (&left_slots, rows), outer, wanted)
                    .await?;
            }
            let Some(mut row) = left_rows.next() else {
                break;
            };
            let (env, _offered) = (Env::new(&left_slots, &row, outer), ahead.next_run(self));
            let mut right_rows = self.run(right, Some(&env), wanted).await?;
            if let ([only], [], None) = (right_rows.as_mut_slice(), residual.as_slice(), wanted) {
                row.reserve_exact(width);
                row.append(only);
                memory_limit::push_row(&mut out, row)?;
                self.reserve_rows(1, plan.columns.len())?;
                continue;
            }
            let (mut matched, before) = (false, out.len());
            for other in right_rows {
                let env = Env::new(&right_slots, &other, Some(&env));
                if self.satisfies(residual, &env).await? {
                    matched = true;
                    if emit(*kind, &row, &other, &mut out)? {
                        break;
                    }
                }
            }
            unmatched_left(*kind, matched, row, width, &mut out)?;
            self.reserve_rows(out.len() - before, plan.columns.len())?;
        }
        Ok(out)
    }

    /// Builds the hash table of a right side with these columns.
    pub(super) fn hash_rows(
        &self,
        keys: &[JoinKey],
        rows: Vec<Values>,
        columns: &[Column],
        outer: Option<&Env<'_>>,
    ) -> Result<HashedRows, SqlError> {
        let slots = Slots::new(columns);
        let mut by_key: HashMap<Vec<u8>, Vec<u32>> =
            HashMap::with_capacity(if keys.is_empty() { 1 } else { rows.len() });
        for (i, row) in rows.iter().enumerate() {
            self.check_interrupt(i)?;
            let env = Env::new(&slots, row, outer);
            if let Some(key) = self.join_key(keys, false, &env)? {
                by_key
                    .entry(key)
                    .or_default()
                    .push(u32::try_from(i).unwrap_or(u32::MAX));
            }
        }
        Ok(HashedRows {
            rows,
            slots,
            by_key,
        })
    }

    /// The hash key of one side, `None` if a part is NULL.
    pub(super) fn join_key(
        &self,
        keys: &[JoinKey],
        left: bool,
        env: &Env<'_>,
    ) -> Result<Option<Vec<u8>>, SqlError> {
        let mut bytes = Vec::with_capacity(keys.len() * 9);
        for key in keys {
            let expr: &Expr = if left { &key.left } else { &key.right };
            let value = self.eval(expr, env)?;
            if value.is_null() {
                return Ok(None);
            }
            let (value, oid) = widen_integer(value, key.left.ty().oid, key.right.ty().oid);
            sort_key::append(&value, oid, &mut bytes);
        }
        memory_limit::track_allocation(bytes.len())?;
        Ok(Some(bytes))
    }
}

/// Emits a match; returns true if the left row needs no further matches.
pub(super) fn emit(
    kind: JoinType,
    left: &[Datum],
    right: &[Datum],
    out: &mut Vec<Values>,
) -> Result<bool, SqlError> {
    match kind {
        JoinType::Semi => memory_limit::push_row(out, left.to_vec())?,
        JoinType::Anti => {}
        _ => memory_limit::push_row(out, [left, right].concat())?,
    }
    Ok(matches!(kind, JoinType::Semi | JoinType::Anti))
}

/// Unless it `matched`, emits a left row: padded with NULLs for a left or full join, as it is for an anti
/// join.
pub(super) fn unmatched_left(
    kind: JoinType,
    matched: bool,
    mut row: Values,
    right_width: usize,
    out: &mut Vec<Values>,
) -> Result<(), SqlError> {
    if matched {
        return Ok(());
    }
    match kind {
        JoinType::Left | JoinType::Full => {
            row.resize(row.len() + right_width, Datum::Null);
            memory_limit::push_row(out, row)
        }
        JoinType::Anti => memory_limit::push_row(out, row),
        _ => Ok(()),
    }
}
