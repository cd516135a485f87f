//! [`Guard`]: an assumption that the planner has made about an execution.
//!
//! Invariant: a plan is correct for each execution in which its guards hold. Some guards protect only its speed.

use std::sync::Arc;

use pontoon_bind::analysis::implication::implies;
use pontoon_bind::analysis::same::same;
use pontoon_bind::analysis::walk::every_node_mut;
use pontoon_bind::definitions::index::normalized;
use pontoon_bind::tree::Expr;
use pontoon_catalog::statistics::TableEstimate;
use pontoon_types::Datum;

use crate::access::{Constraint, Pruning};
use crate::environment::{Environment, is_known_early};
use crate::estimate::ColumnFacts;

/// A table may grow or shrink by this factor, and any other estimate by [`ESTIMATE_FACTOR_MAX`].
const SIZE_FACTOR_MAX: f64 = 2.0;
const ESTIMATE_FACTOR_MAX: f64 = 3.0;
/// Smaller numbers of rows count as equal.
const FEW_ROWS: f64 = 10.0;

#[derive(Debug)]
pub(crate) enum Guard {
    /// [`Environment::settings`].
    Settings([bool; 3]),
    /// The table with this storage id has the same statistics, and about the same size.
    Table(u32, TableEstimate),
    /// About this share of a column's rows satisfies the constraint.
    Share(ColumnFacts, Constraint, f64),
    /// A limit, or the length of an array, is about this.
    Count(Expr, Option<f64>),
    /// Whether a condition on parameters is true.
    Truth(Expr, bool),
    /// Whether conditions with parameters imply the predicate of an index.
    Implication(Vec<Expr>, Expr, bool),
    /// Exactly these partitions can have matching rows.
    Partitions(Pruning, Vec<bool>),
}

fn are_near(a: f64, b: f64, factor: f64) -> bool {
    a.max(b) <= a.min(b).max(FEW_ROWS) * factor
}

impl Environment<'_> {
    /// Whether a condition is true; `None` if that is not known.
    pub(crate) fn truth(&self, condition: &Expr) -> Option<bool> {
        self.value(condition)
            .map(|value| matches!(value, Datum::Bool(true)))
    }

    /// Whether `conditions`, with the values of their parameters, imply `predicate`.
    pub(crate) fn implies(&self, conditions: &[Expr], predicate: &Expr) -> bool {
        let with_values = |mut condition: Expr| {
            every_node_mut(&mut condition, &mut |node| {
                if is_known_early(node, false)
                    && let Some(value) = self.value(node)
                {
                    *node = Expr::Const(value, node.ty());
                }
            });
            normalized(condition)
        };
        implies(
            &Vec::from_iter(conditions.iter().cloned().map(with_values)),
            predicate,
        )
    }
}

impl Guard {
    pub(crate) fn holds(&self, env: &Environment<'_>) -> bool {
        match self {
            Self::Settings(assumed) => *assumed == env.settings(),
            Self::Table(storage, then) => {
                let now = (env.table)(*storage);
                now.statistics.as_ref().map(Arc::as_ptr)
                    == then.statistics.as_ref().map(Arc::as_ptr)
                    && now.is_small() == then.is_small()
                    && are_near(now.rows(), then.rows(), SIZE_FACTOR_MAX)
            }
            Self::Share(column, constraint, then) => {
                column.share_by_values(constraint, env).is_some_and(|now| {
                    are_near(now * column.rows, then * column.rows, ESTIMATE_FACTOR_MAX)
                })
            }
            Self::Count(expr, then) => match (env.count(expr), *then) {
                (Some(now), Some(then)) => are_near(now, then, ESTIMATE_FACTOR_MAX),
                (now, then) => now == then,
            },
            Self::Truth(condition, then) => env.truth(condition) == Some(*then),
            Self::Implication(conditions, predicate, then) => {
                env.implies(conditions, predicate) == *then
            }
            Self::Partitions(pruning, then) => {
                pruning.selects(&|operand| env.value(operand), env.eval) == *then
            }
        }
    }

    /// Whether both are known to make the same assumption. The planner visits a condition once for each alternative.
    pub(crate) fn repeats(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Share(a, of_a, share_a), Self::Share(b, of_b, share_b)) => {
                share_a == share_b
                    && a.rows == b.rows
                    && of_a
                        .operands()
                        .zip(of_b.operands())
                        .all(|(a, b)| same(a, b))
            }
            (Self::Count(a, _), Self::Count(b, _)) | (Self::Truth(a, _), Self::Truth(b, _)) => {
                same(a, b)
            }
            (Self::Implication(a, of_a, _), Self::Implication(b, of_b, _)) => {
                same(of_a, of_b) && a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same(a, b))
            }
            _ => false,
        }
    }
}
