//! [`Environment`]: what a plan depends on beside its statement.

use pontoon_base::stack::with_stack;
use pontoon_bind::tree::{CastKind, Expr};
use pontoon_catalog::statistics::TableEstimate;
use pontoon_types::Datum;
use pontoon_types::registry::{EvalContext, Volatility};

use crate::eval::{NoRow, eval};

/// The data, parameters and settings of one execution.
#[derive(Clone, Copy)]
pub struct Environment<'a> {
    /// The size and statistics of a table, by storage id.
    pub table: &'a dyn Fn(u32) -> TableEstimate,
    /// Evaluates stable functions.
    pub eval: &'a dyn EvalContext,
    /// Values of the parameters.
    pub params: &'a [Datum],
    /// Other nodes may hold the rows.
    pub has_peers: bool,
    /// `enable_seqscan`.
    pub allows_full_scans: bool,
    /// `pontoon.force_datafusion`.
    pub forces_batches: bool,
    /// The other steps of the statement make their rows as these are read.
    pub has_steps_on_demand: bool,
    /// The capacity of the column cache.
    pub cache_bytes: f64,
    /// The capacity of its files.
    pub cache_disk_bytes: f64,
}

/// Whether the planner may evaluate an expression: it uses no row, has no effect and runs no statement.
pub(crate) fn is_known_early(expr: &Expr, allows_stable: bool) -> bool {
    let mut is_known = match expr {
        Expr::Const(..) | Expr::Param(..) => return true,
        Expr::Column(..)
        | Expr::Subquery(_)
        | Expr::UserCall { .. }
        | Expr::Cast {
            kind: CastKind::Domain(_),
            ..
        } => return false,
        Expr::Call { function, .. } => {
            !function.is_long
                && match function.volatility {
                    Volatility::Immutable => true,
                    Volatility::Stable => allows_stable,
                    Volatility::Volatile => false,
                }
        }
        _ => true,
    };
    with_stack(|| {
        expr.for_each_child(&mut |child| {
            is_known = is_known && is_known_early(child, allows_stable)
        })
    });
    is_known
}

impl Environment<'_> {
    /// The switches that a plan depends on.
    pub(crate) fn settings(&self) -> [bool; 3] {
        [self.has_peers, self.allows_full_scans, self.forces_batches]
    }

    /// The value of an expression in this execution, if it is known before the first row. An error recurs when
    /// the plan runs.
    pub(crate) fn value(&self, expr: &Expr) -> Option<Datum> {
        is_known_early(expr, true).then(|| eval(expr, &NoRow, self.eval, self.params).ok())?
    }

    /// The value of an integer, or the length of an array.
    pub(crate) fn count(&self, expr: &Expr) -> Option<f64> {
        match self.value(expr)? {
            Datum::Array(array) => Some(array.items.len() as f64),
            number => Some(number.as_i64()? as f64),
        }
    }
}
