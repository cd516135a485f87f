//! The cost model: estimated microseconds of processor time and of waiting for other nodes, with warm caches.

use pontoon_base::stack::with_stack;
use pontoon_bind::tree::{CastKind, Column, Expr};
use pontoon_catalog::statistics::TableEstimate;
use pontoon_types::Oid;
use pontoon_types::registry::{Comparison, Meaning};

use crate::node::{Cost, Engine, HashedLookup, JoinType, Op, Plan};

/// Opens the scan of a span.
pub(crate) const SEEK: f64 = 8.0;
/// Reads a row or an index entry by its key.
pub(crate) const GET: f64 = 1.6;
/// Reads and decompresses a block for either, and the bytes of a table whose blocks stay cached.
const BLOCK_READ: f64 = 20.0;
const CACHED_BLOCK_BYTES: f64 = 64e6;
/// Reads the next row of a span, and the next index entry.
pub(crate) const NEXT_ROW: f64 = 0.7;
pub(crate) const NEXT_ENTRY: f64 = 0.35;
/// Reads a row from the column cache.
pub(crate) const CACHED_ROW: f64 = 0.025;
/// Reads a row from a file of that cache.
pub(crate) const FILED_ROW: f64 = 0.06;
/// Starts a scan that reads columns in batches, on either engine.
pub(crate) const BATCH_SETUP: f64 = 150.0;
/// DataFusion takes about a millisecond to plan a query, in which the row engine handles this many narrow rows.
pub(crate) const VECTOR_SETUP_ROWS: f64 = 6_000.0;
pub(crate) const NARROW_ROW_BYTES: f64 = 500.0;
/// A request to another node, and each row in its answer.
pub(crate) const ROUND_TRIP: f64 = 150.0;
pub(crate) const SENT_ROW: f64 = 1.0;
/// The runs of a nested loop that share a request.
const SHARING_RUNS: f64 = 100.0;
/// Starts the right side of a nested loop for one row.
pub(crate) const LOOP: f64 = 1.2;
/// A plan this cheap repays no search for a better one.
pub(crate) const NEGLIGIBLE: f64 = 60.0;
/// An operator handles a row: alone, and in a batch.
const SINGLE_ROW: f64 = 0.15;
const BATCHED_ROW: f64 = 0.02;
/// A scan of more rows than this runs in batches.
pub(crate) const BATCHED_ROWS_MIN: f64 = 500.0;
/// The hash table of a lookup keeps more rows than this as batches.
pub const HASHED_ROWS_MAX: f64 = 20_000.0;
/// Estimates stay below this, so that their products are finite.
pub(crate) const ROWS_MAX: f64 = 1e30;
/// The assumed iterations of a recursive CTE.
pub(crate) const ITERATIONS: f64 = 10.0;

/// What a read at a random place of a table adds to [`SEEK`] or [`GET`].
pub(crate) fn of_cache_miss(table: &TableEstimate) -> f64 {
    let bytes = table
        .statistics
        .as_ref()
        .map_or(0.0, |known| known.row_bytes * table.rows());
    BLOCK_READ * (1.0 - CACHED_BLOCK_BYTES / bytes.max(CACHED_BLOCK_BYTES))
}

/// An operator handles `rows` rows.
pub(crate) fn of_rows(rows: f64) -> f64 {
    rows.min(BATCHED_ROWS_MIN) * SINGLE_ROW + rows * BATCHED_ROW
}

/// The comparison that a call makes. A bound call names none for a date and a timestamp, whose sort keys differ.
pub fn comparison_of(call: &Expr) -> Option<Comparison> {
    let Expr::Call {
        function,
        comparison,
        ..
    } = call
    else {
        return None;
    };
    match (function.meaning(), function.args) {
        (Meaning::Comparison(meant), [Oid::DATE, Oid::TIMESTAMP] | [Oid::TIMESTAMP, Oid::DATE]) => {
            Some(meant)
        }
        _ => *comparison,
    }
}

/// Evaluates expressions for one row.
pub(crate) fn of_exprs<'e>(exprs: impl IntoIterator<Item = &'e Expr>) -> f64 {
    let one = |expr: &Expr| {
        let mut cost = match expr {
            Expr::Const(..) | Expr::Param(..) | Expr::Column(..) => return 0.0,
            // It runs once.
            Expr::Subquery(query) if crate::free::of_subquery(query).is_empty() => 0.1,
            Expr::Subquery(_) => 10.0,
            Expr::UserCall { .. } => 3.0,
            Expr::Call { function, .. } if function.is_long => 3.0,
            Expr::Call { .. } if comparison_of(expr).is_some() => 0.004,
            Expr::And(_)
            | Expr::Or(_)
            | Expr::Not(_)
            | Expr::IsNull { .. }
            | Expr::Cast {
                kind: CastKind::Binary,
                ..
            } => 0.004,
            _ => 0.1,
        };
        with_stack(|| expr.for_each_child(&mut |child| cost += of_exprs([child])));
        cost
    };
    exprs.into_iter().map(one).sum()
}

/// Joins two inputs that are read once: by a hash table, or else pair by pair.
pub(crate) fn of_join((left, right): (f64, f64), is_hashed: bool, residual: f64, rows: f64) -> f64 {
    let pairs = if is_hashed { rows } else { left * right };
    of_rows(left)
        + of_rows(right)
        + 2.0 * of_rows(left.min(right))
        + of_rows(pairs)
        + pairs * residual
}

/// The requests to other nodes that the runs of a plan can share.
pub(crate) fn of_shared_requests(plan: &Plan) -> f64 {
    crate::prune::leading_scan(plan).map_or(0.0, |scan| {
        (scan.cost.first / ROUND_TRIP).floor().min(2.0) * ROUND_TRIP
    })
}

/// One of many runs of a plan, which returns `rows` rows and may have `stopped_at` some.
pub fn of_run(plan: &Plan, stopped_at: Option<f64>, rows: f64, shares_requests: bool) -> f64 {
    let saved = if shares_requests {
        of_shared_requests(plan) * (1.0 - 1.0 / SHARING_RUNS)
    } else {
        0.0
    };
    LOOP + plan.cost_of(stopped_at) - saved
        + rows * 2.0 * SINGLE_ROW
        + (rows - plan.rows).max(0.0) * GET
}

impl Cost {
    /// The cost of an operator that returns no row before it has them all.
    pub(crate) fn blocking(total: f64) -> Self {
        Self {
            first: total,
            total,
        }
    }

    fn plus(self, first: f64, rest: f64) -> Self {
        Self {
            first: self.first + first,
            total: self.total + first + rest,
        }
    }

    /// The cost of this share of the rows.
    pub(crate) fn of_share(self, share: f64) -> f64 {
        self.first + (self.total - self.first) * share.min(1.0)
    }
}

impl HashedLookup {
    /// The cost of building the hash table.
    pub fn cost(&self) -> f64 {
        let rows = self.all.rows;
        self.all.cost.total
            + f64::max(
                rows.min(HASHED_ROWS_MAX) * 4.0 * SINGLE_ROW,
                rows * BATCHED_ROW,
            )
    }
}

impl Plan {
    /// An operator at its usual cost.
    pub fn new(op: Op, columns: Vec<Column>, rows: f64) -> Self {
        Self {
            cost: of_operator(&op, rows),
            op,
            columns,
            rows,
            id: 0,
            subplans: Vec::new(),
            is_interleaved: false,
            engine: Engine::Rows,
        }
    }

    /// Puts an operator above the plan that keeps its columns.
    pub(crate) fn below(self, rows: f64, op: impl FnOnce(Box<Self>) -> Op) -> Self {
        let columns = self.columns.clone();
        Self::new(op(Box::new(self)), columns, rows)
    }

    /// Computes `columns` from the plan's rows.
    pub(crate) fn projected(self, exprs: Vec<Expr>, columns: Vec<Column>) -> Self {
        let rows = self.rows;
        Self::new(
            Op::Project {
                input: Box::new(self),
                exprs,
            },
            columns,
            rows,
        )
    }

    /// The cost of the first `rows` rows, or of all.
    pub fn cost_of(&self, rows: Option<f64>) -> f64 {
        self.cost
            .of_share(rows.map_or(1.0, |rows| rows / self.rows.max(1.0)))
    }
}

fn of_operator(op: &Op, rows: f64) -> Cost {
    let gathering = |input: &Plan, work: f64| match input.op {
        Op::Presorted { .. } => input.cost.plus(0.0, input.rows * 3.0 * SINGLE_ROW),
        _ => Cost::blocking(input.cost.total + work),
    };
    let sorting = |rows: f64| of_rows(rows) * rows.max(2.0).log2() / 4.0;
    match op {
        Op::Unit | Op::Empty | Op::Scan(_) | Op::ExchangeInput(_) => Cost::default(),
        Op::Virtual { key: None, .. } => Cost::blocking(2_000.0),
        Op::Virtual { .. } => Cost::blocking(20.0),
        Op::Values(_) | Op::Function { .. } | Op::CteRef { .. } => {
            Cost::blocking(rows * SINGLE_ROW)
        }
        Op::Project { input, exprs }
        | Op::Filter {
            input,
            conditions: exprs,
        } => input.cost.plus(0.0, input.rows * of_exprs(exprs)),
        Op::ProjectSet { input, .. } => input.cost.plus(0.0, rows * SINGLE_ROW),
        Op::Lock { input, .. } => input.cost.plus(0.0, rows * GET),
        Op::Lookup { input, .. } | Op::Presorted { input, .. } | Op::Limit { input, .. } => {
            input.cost
        }
        Op::Distinct { input, .. } => input.cost.plus(0.0, 2.0 * of_rows(input.rows)),
        Op::Aggregate {
            input, keys, calls, ..
        } => gathering(
            input,
            of_rows(input.rows) * (keys.len() + calls.len()) as f64,
        ),
        Op::Sort { input, .. } => gathering(input, sorting(input.rows)),
        Op::Window { input, calls } => gathering(input, sorting(rows) + rows * calls.len() as f64),
        Op::Join {
            kind,
            left,
            right,
            lateral: true,
            ..
        } => left.cost.plus(
            0.0,
            left.rows * (LOOP + right.cost_of(kind.rows_per_match())),
        ),
        Op::Join {
            left,
            right,
            keys,
            residual,
            ..
        } => {
            let work = of_join(
                (left.rows, right.rows),
                !keys.is_empty(),
                of_exprs(residual),
                rows,
            );
            left.cost.plus(right.cost.total, work)
        }
        Op::SetOp { left, right, .. } => left.cost.plus(0.0, right.cost.total + of_rows(rows)),
        Op::Append {
            branches, merge, ..
        } => {
            let opened = branches
                .iter()
                .take(if merge.is_empty() { 1 } else { branches.len() });
            Cost {
                first: opened.map(|branch| branch.cost.first).sum(),
                total: branches.iter().map(|branch| branch.cost.total).sum(),
            }
        }
        Op::With {
            query,
            recursive,
            body,
            ..
        } => body.cost.plus(
            query.cost.total
                + recursive
                    .as_ref()
                    .map_or(0.0, |(step, _)| step.cost.total * ITERATIONS),
            0.0,
        ),
    }
}

impl JoinType {
    /// How many matches of a left row it needs; `None` for all.
    pub fn rows_per_match(self) -> Option<f64> {
        matches!(self, Self::Semi | Self::Anti).then_some(1.0)
    }
}
