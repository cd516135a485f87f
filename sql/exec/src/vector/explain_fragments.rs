//! Assigns a plan's fragments to nodes without executing anything, for EXPLAIN (DIST).
//!
//! The traversal mirrors `lower`, which builds the operators for execution, and distributes the same ones.
//! Subqueries in expressions are not visited, so their fragments are not reported.

use pontoon_base::error::SqlError;
use pontoon_bind::tree::Expr;
use pontoon_plan::node::{Op, Plan};
use pontoon_plan::prune::children;
use pontoon_types::Datum;

use super::aggregate::has_two_stages;
use crate::query::is_worth_vectorizing;
use crate::remote::{RequestedResult, Top, explain_distribution};
use crate::rows::Executor;

/// Assigns a plan's fragments and records them in the statistics of the executor's context.
pub fn assign_fragments(executor: &Executor, plan: &Plan) -> Result<(), SqlError> {
    if !is_worth_vectorizing(plan) {
        return Ok(());
    }
    match &plan.op {
        Op::Scan(_) => place_as(executor, plan, RequestedResult::Scan, None),
        Op::Aggregate { input, .. } if has_two_stages(plan) => {
            place_as(executor, plan, RequestedResult::Groups, Some(input))
        }
        // Not distributed: this node scans just the rows that the limit needs.
        Op::Limit {
            input,
            with_ties: None,
            ..
        } if matches!(&input.op, Op::Scan(scan) if scan.filter.is_empty()) => Ok(()),
        Op::Limit {
            input,
            limit,
            offset,
            with_ties: None,
            ..
        } => {
            let (source, keys) = match &input.op {
                Op::Sort { input, keys } => (input, keys.clone()),
                _ => (input, Vec::new()),
            };
            match limit_plus_offset(limit.as_ref(), offset.as_ref(), &executor.cx.params) {
                Some(rows_max) => {
                    let wanted = RequestedResult::TopN(Top {
                        keys,
                        limit: rows_max,
                    });
                    place_as(executor, source, wanted, Some(source))
                }
                None => assign_fragments(executor, source),
            }
        }
        Op::Join {
            lateral: true,
            left,
            ..
        } => assign_fragments(executor, left),
        Op::Join { .. } => match explain_distribution(executor, plan, RequestedResult::Joined)? {
            Some(broadcasts) => place_all(executor, broadcasts),
            None => place_all(executor, children(plan)),
        },
        Op::With {
            recursive: Some(_),
            body,
            ..
        } => assign_fragments(executor, body),
        _ => place_all(executor, children(plan)),
    }
}

fn place_all(executor: &Executor, plans: Vec<&Plan>) -> Result<(), SqlError> {
    plans
        .into_iter()
        .try_for_each(|plan| assign_fragments(executor, plan))
}

/// If `plan` can be distributed so that its fragments return `wanted`, assigns them and those of its
/// broadcast join inputs. Otherwise continues with `below`.
fn place_as(
    executor: &Executor,
    plan: &Plan,
    wanted: RequestedResult,
    below: Option<&Plan>,
) -> Result<(), SqlError> {
    match explain_distribution(executor, plan, wanted)? {
        Some(broadcasts) => place_all(executor, broadcasts),
        None => below.map_or(Ok(()), |below| assign_fragments(executor, below)),
    }
}

/// LIMIT plus OFFSET, if they are constants or parameters.
fn limit_plus_offset(limit: Option<&Expr>, offset: Option<&Expr>, params: &[Datum]) -> Option<u64> {
    let value = |expr: &Expr| {
        let value = match expr {
            Expr::Const(value, _) => Some(value),
            Expr::Param(n, _) => params.get(*n),
            _ => None,
        };
        value
            .and_then(Datum::as_i64)
            .map(|n| n.max(0).unsigned_abs())
    };
    let offset = offset.map_or(Some(0), value)?;
    Some(value(limit?)?.saturating_add(offset))
}
