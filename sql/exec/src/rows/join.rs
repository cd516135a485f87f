//! Joins: a hash join if there are keys, otherwise nested loops. A lateral join runs the right side for each
//! left row.

use std::collections::HashMap;

use pontoon_base::error::SqlError;
use pontoon_base::memory_limit;
use pontoon_bind::tree::Expr;
use pontoon_plan::node::{JoinKey, JoinType, Op, Plan};
use pontoon_types::Datum;
use pontoon_types::order::sort_key;

use super::Values;
use super::computed::unkeyed_catalog_scan;
use super::env::{Env, Slots};
use super::executor::{Executor, Subqueries};
use crate::vector::keys::widen_integer;

/// The right side of a join and its hash table.
struct BuildSide<'a> {
    rows: &'a [Values],
    /// Indexes into `rows` by encoded join key; `None` if the join has no keys, so every row is a candidate.
    by_key: Option<HashMap<Vec<u8>, Vec<u32>>>,
}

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
            return Box::pin(self.lateral_join(plan, left_rows, outer)).await;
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
        self.join_rows(plan, left_rows, right_rows, outer).await
    }

    /// Joins the rows of the two inputs of `plan`.
    pub(super) async fn join_rows(
        &self,
        plan: &Plan,
        left_rows: Vec<Values>,
        right_rows: Vec<Values>,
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
        let (left_slots, right_slots) = (Slots::new(&left.columns), Slots::new(&right.columns));
        let width = right.columns.len();
        let residual_subqueries = Subqueries::of(residual.iter());
        let mut out = Vec::new();
        self.reserve_rows(right_rows.len(), width)?;
        let by_key = if keys.is_empty() {
            None
        } else {
            let by_key = self.hash_rows(keys, &right_rows, &right_slots, outer)?;
            Some(by_key)
        };
        let build_side = BuildSide {
            rows: &right_rows,
            by_key,
        };
        let mut right_matched = vec![false; right_rows.len()];
        // Counts pairs as well as rows, because one row may be compared with a million others.
        let mut steps = 0_usize;
        for row in left_rows {
            if steps.is_multiple_of(PAUSE_PAIRS) {
                self.pause().await?;
            }
            steps += 1;
            let env = Env::new(&left_slots, &row, outer);
            let candidates: Box<dyn Iterator<Item = usize> + Send + '_> = match &build_side.by_key {
                None => Box::new(0..build_side.rows.len()),
                Some(by_key) => match self.join_key(keys, true, &env)? {
                    Some(key) => match by_key.get(&key) {
                        Some(found) => Box::new(found.iter().map(|i| *i as usize)),
                        None => Box::new(std::iter::empty()),
                    },
                    None => Box::new(std::iter::empty()),
                },
            };
            let mut matched = false;
            let before = out.len();
            for i in candidates {
                let Some(other) = build_side.rows.get(i) else {
                    continue;
                };
                if steps.is_multiple_of(PAUSE_PAIRS) {
                    self.pause().await?;
                }
                steps += 1;
                let env = Env::new(&right_slots, other, Some(&env));
                let holds = if residual_subqueries.is_empty() {
                    self.all_true(residual, &env)?
                } else {
                    let results = residual_subqueries.run(self, &env).await?;
                    self.all_true(residual, &env.with(&results))?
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
        if matches!(kind, JoinType::Right | JoinType::Full) {
            for (row, right_matched) in right_rows.iter().zip(right_matched) {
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
        left_rows: Vec<Values>,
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
        let residual_subqueries = Subqueries::of(residual.iter());
        let (mut out, width) = (Vec::new(), right.columns.len());
        for row in left_rows {
            self.pause().await?;
            let env = Env::new(&left_slots, &row, outer);
            let right_rows = self.run(right, Some(&env), None).await?;
            let (mut matched, before) = (false, out.len());
            for other in right_rows {
                let env = Env::new(&right_slots, &other, Some(&env));
                let results = residual_subqueries.run(self, &env).await?;
                if self.all_true(residual, &env.with(&results))? {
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

    /// The positions of the build side's rows by join key.
    pub(super) fn hash_rows(
        &self,
        keys: &[JoinKey],
        right_rows: &[Values],
        right_slots: &Slots,
        outer: Option<&Env<'_>>,
    ) -> Result<HashMap<Vec<u8>, Vec<u32>>, SqlError> {
        let mut by_key: HashMap<Vec<u8>, Vec<u32>> = HashMap::with_capacity(right_rows.len());
        for (i, row) in right_rows.iter().enumerate() {
            self.check_interrupt(i)?;
            let env = Env::new(right_slots, row, outer);
            if let Some(key) = self.join_key(keys, false, &env)? {
                by_key
                    .entry(key)
                    .or_default()
                    .push(u32::try_from(i).unwrap_or(u32::MAX));
            }
        }
        Ok(by_key)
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
fn emit(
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
fn unmatched_left(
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
