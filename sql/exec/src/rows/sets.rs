//! DISTINCT, LIMIT, UNION and family, recursive CTEs.

use std::collections::HashSet;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::memory_limit;
use pontoon_bind::analysis::walk::reads_cte;
use pontoon_bind::tree::{Expr, SetOp, SortKey};
use pontoon_plan::node::{Op, Plan};
use pontoon_types::Datum;

use super::Values;
use super::env::{Env, Slots};
use super::executor::{Executor, Subqueries};
use crate::rows::row_filter::{RowFilter, row_key};

/// Whether a plan maps the rows of a CTE one to one, and reads it nowhere else.
fn is_use_of(plan: &Plan, cte: u32) -> bool {
    match &plan.op {
        Op::CteRef { cte: used, .. } => *used == cte,
        Op::Project { input, exprs } => {
            is_use_of(input, cte) && !exprs.iter().any(|e| reads_cte(e, cte))
        }
        _ => false,
    }
}

impl Executor {
    /// The rows of `branches` in turn, until there are `wanted` of them.
    pub(super) async fn append(
        &self,
        branches: Vec<&Plan>,
        outer: Option<&Env<'_>>,
        wanted: Option<u64>,
    ) -> Result<Vec<Values>, SqlError> {
        let mut out = Vec::new();
        for branch in branches {
            let missing = wanted.map(|wanted| wanted.saturating_sub(out.len() as u64));
            if missing == Some(0) {
                break;
            }
            let rows = self.run(branch, outer, missing).await?;
            self.reserve_rows(rows.len(), branch.columns.len())?;
            out.extend(rows);
        }
        Ok(out)
    }

    pub(super) async fn distinct(
        &self,
        input: &Plan,
        on: &[Expr],
        outer: Option<&Env<'_>>,
    ) -> Result<Vec<Values>, SqlError> {
        let rows = self.run(input, outer, None).await?;
        let mut seen = HashSet::with_capacity(rows.len());
        let mut out = Vec::new();
        let slots = Slots::new(&input.columns);
        let subqueries = Subqueries::of(on);
        for row in rows {
            let key = if on.is_empty() {
                row_key(&row, &input.columns)?
            } else {
                let env = Env::new(&slots, &row, outer);
                let results = subqueries.run(self, &env).await?;
                self.key_of(on, &env.with(&results))?
            };
            if seen.insert(key) {
                out.push(row);
            }
        }
        Ok(out)
    }

    /// The value of a LIMIT or OFFSET; `None` if there is none.
    async fn count(
        &self,
        expr: Option<&Expr>,
        outer: Option<&Env<'_>>,
        name: &str,
        state: SqlState,
    ) -> Result<Option<u64>, SqlError> {
        let Some(expr) = expr else { return Ok(None) };
        let slots = Slots::default();
        let values = self
            .eval_all(std::slice::from_ref(expr), &slots, &[], outer)
            .await?;
        match values.first().and_then(Datum::as_i64) {
            None => Ok(None),
            Some(n) => match u64::try_from(n) {
                Ok(n) => Ok(Some(n)),
                Err(_) => Err(SqlError::new(state, format!("{name} must not be negative"))),
            },
        }
    }

    /// The values of LIMIT and OFFSET.
    pub async fn limit_and_offset(
        &self,
        limit: Option<&Expr>,
        offset: Option<&Expr>,
        outer: Option<&Env<'_>>,
    ) -> Result<(Option<u64>, u64), SqlError> {
        let offset = self
            .count(
                offset,
                outer,
                "OFFSET",
                SqlState::INVALID_ROW_COUNT_IN_RESULT_OFFSET_CLAUSE,
            )
            .await?
            .unwrap_or(0);
        let limit = self
            .count(
                limit,
                outer,
                "LIMIT",
                SqlState::INVALID_ROW_COUNT_IN_LIMIT_CLAUSE,
            )
            .await?;
        Ok((limit, offset))
    }

    pub(super) async fn limit(
        &self,
        input: &Plan,
        limit: Option<&Expr>,
        offset: Option<&Expr>,
        with_ties: Option<&[SortKey]>,
        outer: Option<&Env<'_>>,
    ) -> Result<Vec<Values>, SqlError> {
        let (limit, mut offset) = self.limit_and_offset(limit, offset, outer).await?;
        if limit == Some(0) {
            return Ok(Vec::new());
        }
        let skipped = match usize::try_from(offset) {
            Ok(rows @ 1..) => Box::pin(self.skip_rows(input, outer, rows)).await?,
            _ => None,
        };
        if skipped.is_some() {
            offset = 0;
        }
        let wanted = limit
            .map(|l| l.saturating_add(offset))
            .filter(|_| with_ties.is_none());
        let rows = self.run(input, outer, wanted).await?;
        let skip = usize::try_from(offset).unwrap_or(usize::MAX);
        let keep = usize::try_from(limit.unwrap_or(u64::MAX)).unwrap_or(usize::MAX);
        let Some(keys) = with_ties else {
            return Ok(rows.into_iter().skip(skip).take(keep).collect());
        };
        let keyed = self.keyed(rows, &input.columns, keys, outer).await?;
        let mut out: Vec<(Vec<u8>, Values)> = Vec::new();
        for (key, row) in keyed.into_iter().skip(skip) {
            if out.len() >= keep && out.last().is_some_and(|(last, _)| *last != key) {
                break;
            }
            out.push((key, row));
        }
        Ok(out.into_iter().map(|(_, row)| row).collect())
    }

    pub(super) async fn set_operation(
        &self,
        op: SetOp,
        all: bool,
        left: &Plan,
        right: &Plan,
        outer: Option<&Env<'_>>,
    ) -> Result<Vec<Values>, SqlError> {
        let mut rows = self.run(left, outer, None).await?;
        self.reserve_rows(rows.len(), left.columns.len())?;
        let others = self.run(right, outer, None).await?;
        let mut row_filter = RowFilter::of(op, all, &left.columns);
        match op {
            SetOp::Union => rows.extend(others),
            SetOp::Intersect | SetOp::Except => row_filter.count_right(&others)?,
        }
        if op == SetOp::Union && all {
            return Ok(rows);
        }
        row_filter.filter_rows(rows)
    }

    /// Computes the rows of a CTE that `body` reads.
    pub(super) async fn compute_cte(
        &self,
        cte: u32,
        (query, recursive): (&Plan, Option<&(Box<Plan>, bool)>),
        body: &Plan,
        outer: Option<&Env<'_>>,
    ) -> Result<(), SqlError> {
        let rows = match recursive {
            None => self.run(query, outer, None).await?,
            Some((step, all)) => {
                let enough = self.rows_needed(body, cte, outer).await?;
                self.recursive(cte, query, step, *all, outer, enough)
                    .await?
            }
        };
        self.set_cte(cte, rows);
        Ok(())
    }

    /// How many rows of a recursive CTE the body needs. A LIMIT directly above the reference stops an
    /// otherwise infinite recursion. `usize::MAX` means all rows.
    pub(super) async fn rows_needed(
        &self,
        body: &Plan,
        cte: u32,
        outer: Option<&Env<'_>>,
    ) -> Result<usize, SqlError> {
        let Op::Limit {
            input,
            limit,
            offset,
            with_ties: None,
            ..
        } = &body.op
        else {
            return Ok(usize::MAX);
        };
        if !is_use_of(input, cte) || limit.iter().chain(offset).any(|e| reads_cte(e, cte)) {
            return Ok(usize::MAX);
        }
        let (limit, offset) = self
            .limit_and_offset(limit.as_ref(), offset.as_ref(), outer)
            .await?;
        let enough = limit.map_or(u64::MAX, |l| l.saturating_add(offset));
        Ok(usize::try_from(enough).unwrap_or(usize::MAX))
    }

    /// Computes a recursive CTE, `first UNION step` or with `all` `first UNION ALL step`, until a step adds
    /// no row or there are `enough` rows.
    pub(super) async fn recursive(
        &self,
        cte: u32,
        first: &Plan,
        step: &Plan,
        all: bool,
        outer: Option<&Env<'_>>,
        enough: usize,
    ) -> Result<Vec<Values>, SqlError> {
        let mut seen = RowFilter::distinct(&first.columns);
        let mut working = self.run(first, outer, None).await?;
        if !all {
            working = seen.filter_rows(working)?;
        }
        let mut out = Vec::new();
        copy_rows(&working, &mut out)?;
        while !working.is_empty() && out.len() < enough {
            self.pause().await?;
            self.reserve_rows(working.len(), first.columns.len())?;
            self.set_cte(cte, std::mem::take(&mut working));
            working = self.run(step, outer, None).await?;
            if !all {
                working = seen.filter_rows(working)?;
            }
            copy_rows(&working, &mut out)?;
        }
        Ok(out)
    }
}

fn copy_rows(rows: &[Values], out: &mut Vec<Values>) -> Result<(), SqlError> {
    rows.iter()
        .try_for_each(|row| memory_limit::push_row(out, row.clone()))
}
