//! Chooses the [`Engine`] of each operator. The executors follow that choice, and make none of their own.

use pontoon_base::stack::with_stack;

use crate::cost::{NARROW_ROW_BYTES, VECTOR_SETUP_ROWS};
use crate::demand::{is_long_series, limits_volatile_calls, works_by_row};
use crate::environment::Environment;
use crate::node::{Access, Engine, Op, Plan};
use crate::prune::{children, children_mut};

impl Plan {
    /// Whether DataFusion runs it as the input of one of its own operators.
    pub fn is_vectorized(&self) -> bool {
        self.engine != Engine::Rows
    }

    /// Whether DataFusion runs it as a whole query or subquery.
    pub fn starts_datafusion(&self) -> bool {
        self.engine == Engine::Vector
    }

    /// Chooses the engines of a plan that is known to be large, such as a fragment.
    pub fn vectorize(&mut self) {
        choose(self, &|_| f64::INFINITY);
    }
}

/// Chooses the engines of a complete plan, but for its subqueries.
pub(crate) fn choose_engines(plan: &mut Plan, env: &Environment<'_>) {
    // Only DataFusion's plans move to the nodes that hold the rows.
    if env.forces_batches || env.has_peers {
        plan.vectorize();
    } else {
        choose(plan, &|operator| handled_rows(operator, env));
    }
}

/// Returns the narrow rows that all operators of the plan handle.
fn choose(plan: &mut Plan, rows_of: &dyn Fn(&Plan) -> f64) -> f64 {
    if let Op::Lookup { hashed, .. } = &mut plan.op {
        with_stack(|| choose(&mut hashed.all, rows_of));
    }
    let inputs = children_mut(plan).into_iter();
    let below: f64 = inputs
        .map(|input| with_stack(|| choose(input, rows_of)))
        .sum();
    let rows = below + rows_of(plan);
    plan.engine = match gets_batches(plan) {
        false => Engine::Rows,
        true if rows < VECTOR_SETUP_ROWS => Engine::OfConsumer,
        true => Engine::Vector,
    };
    rows
}

/// Whether an operator gets its rows in batches: from a scan, a long series, or other plan fragments.
fn gets_batches(plan: &Plan) -> bool {
    match &plan.op {
        Op::Scan(scan) => scan.is_batched,
        Op::ExchangeInput(_) => true,
        Op::Function { .. } => is_long_series(plan),
        Op::CteRef { is_batched, .. } => *is_batched,
        // Only the row engine takes locks, has enclosing rows, and uses the order of its input.
        Op::Lock { .. } | Op::Lookup { .. } | Op::Presorted { .. } => false,
        Op::Append { merge, .. } if !merge.is_empty() => false,
        // DataFusion would do the work for a whole batch.
        Op::Limit {
            input,
            is_short: true,
            ..
        } if works_by_row(input) => false,
        _ if plan.is_interleaved || limits_volatile_calls(plan) => false,
        Op::Join {
            lateral: true,
            left,
            ..
        } => left.is_vectorized(),
        _ => children(plan).into_iter().any(Plan::is_vectorized),
    }
}

/// The rows that one operator handles. A scan counts with its whole input, and with more if that is wide.
fn handled_rows(plan: &Plan, env: &Environment<'_>) -> f64 {
    match &plan.op {
        Op::Scan(scan) if scan.is_batched => {
            let table = (env.table)(scan.table.storage);
            let rows = match scan.access {
                Access::Full => table.rows(),
                _ => plan.rows,
            };
            table.statistics.as_ref().map_or(f64::INFINITY, |known| {
                rows * (known.row_bytes / NARROW_ROW_BYTES).max(1.0)
            })
        }
        Op::Join {
            left,
            right,
            keys,
            lateral: false,
            ..
        } if keys.is_empty() => left.rows * right.rows,
        _ => plan.rows,
    }
}
