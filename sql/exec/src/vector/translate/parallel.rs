//! Decides how many partitions a scan has. The operators above it then have as many, each in a task of its own.

use pontoon_base::stack::with_stack;
use pontoon_bind::analysis::walk::is_volatile;
use pontoon_bind::tree::{Callee, CastKind, Expr};
use pontoon_plan::node::{Access, Op, Plan, SpanPart, TableScan};
use pontoon_plan::prune::{children, for_each_expr};
use pontoon_types::registry::{Function, Volatility};

use super::descent::Translator;

/// The rows that repay a partition.
const PARTITION_ROWS_MIN: f64 = 50_000.0;
/// The query memory that a partition needs.
const PARTITION_BYTES_MIN: usize = 4 << 20;
/// Wider rows stay in one partition: DataFusion's exchanges and merges limit batches only by rows.
const ROW_BYTES_MAX: f64 = 8_192.0;

impl Translator<'_> {
    /// The most partitions of this plan.
    pub(super) fn workers(&self) -> usize {
        *self.workers.get_or_init(|| {
            let (cx, resources) = (&self.executor.cx, &self.executor.cx.node_resources);
            let wanted = if cx.workers == 0 {
                resources.cores
            } else {
                cx.workers
            };
            match resources.threads().is_some() && is_parallel_safe(self.root) {
                true => wanted
                    .min(resources.memory_max() / PARTITION_BYTES_MIN)
                    .max(1),
                false => 1,
            }
        })
    }

    /// The partitions of a scan whose order nothing observes.
    pub(super) fn partitions_of_scan(&self, plan: &Plan, scan: &TableScan) -> usize {
        let (cx, estimate) = (
            &self.executor.cx,
            self.executor.cx.estimate(scan.table.storage),
        );
        let rows = match &scan.access {
            _ if scan.is_ordered || scan.reverse || scan.is_provisional || scan.through_index() => {
                return 1;
            }
            _ if estimate
                .statistics
                .as_ref()
                .is_some_and(|known| known.row_bytes > ROW_BYTES_MAX) =>
            {
                return 1;
            }
            Access::Search(_) if !cx.forces_datafusion => return 1,
            Access::Full
            | Access::Part(SpanPart {
                is_full_scan: true, ..
            }) => estimate.rows(),
            Access::Key(_) | Access::Part(_) | Access::Search(_) => plan.rows,
        };
        self.partitions_for(rows)
    }

    /// The partitions that this many rows repay.
    pub(super) fn partitions_for(&self, rows: f64) -> usize {
        if self.executor.cx.forces_datafusion {
            return self.workers();
        }
        if rows < 2.0 * PARTITION_ROWS_MIN {
            return 1;
        }
        (2..=self.workers())
            .take_while(|count| *count as f64 * PARTITION_ROWS_MIN <= rows)
            .last()
            .unwrap_or(1)
    }
}

/// Whether an operator's own expressions must be evaluated for exactly its rows.
pub(super) fn has_effects(plan: &Plan) -> bool {
    let mut found = false;
    for_each_expr(plan, &mut |expr| found = found || is_volatile(expr));
    found
}

/// Whether no function of a plan changes the session or runs statements in it, which only one thread may do.
pub(crate) fn is_parallel_safe(plan: &Plan) -> bool {
    let mut is_safe = match &plan.op {
        Op::Function { function, .. } => is_safe_callee(function),
        Op::ProjectSet { sets, .. } => sets.iter().all(|(function, _)| is_safe_callee(function)),
        Op::Aggregate { calls, .. } => calls.iter().all(|call| is_safe_callee(&call.function)),
        Op::Window { calls, .. } => calls.iter().all(|call| is_safe_callee(&call.function)),
        Op::Lookup { hashed, .. } => with_stack(|| is_parallel_safe(&hashed.all)),
        Op::Lock { .. } => false,
        _ => true,
    };
    for_each_expr(plan, &mut |expr| is_safe = is_safe && is_safe_expr(expr));
    let mut below = children(plan)
        .into_iter()
        .chain(plan.subplans.iter().map(|subplan| &*subplan.plan));
    is_safe && below.all(|input| with_stack(|| is_parallel_safe(input)))
}

/// [`is_parallel_safe`] for an expression, without its subqueries.
pub(crate) fn is_safe_expr(expr: &Expr) -> bool {
    let mut is_safe = match expr {
        Expr::Call { function, .. } | Expr::ArrayCompare { function, .. } => {
            is_safe_function(function)
        }
        Expr::UserCall { .. } => false,
        Expr::Cast { kind, .. } => is_safe_cast(kind),
        _ => true,
    };
    with_stack(|| expr.for_each_child(&mut |child| is_safe = is_safe && is_safe_expr(child)));
    is_safe
}

fn is_safe_cast(kind: &CastKind) -> bool {
    match kind {
        CastKind::Function(function) => is_safe_function(function),
        CastKind::Array(element) => is_safe_cast(element),
        // Its constraints may call any function.
        CastKind::Domain(_) => false,
        CastKind::Binary
        | CastKind::InOut
        | CastKind::Typmod
        | CastKind::Row
        | CastKind::Collate(_) => true,
    }
}

fn is_safe_callee(callee: &Callee) -> bool {
    callee.built_in().is_some_and(is_safe_function)
}

fn is_safe_function(function: &Function) -> bool {
    function.volatility != Volatility::Volatile && !function.properties.runs_statements
}
