//! Decides which operators of a plan run as a pipeline of the row engine: those between a scan or a
//! volatile call and a consumer that may stop early.

use pontoon_base::stack::with_stack;
use pontoon_bind::analysis::walk::{is_volatile, reads_cte};
use pontoon_bind::tree::{Expr, FrameBound, FrameUnit, SetOp, WindowCall};
use pontoon_kv::LockWait;
use pontoon_types::Oid;
use pontoon_types::registry::{FunctionBody, Meaning};

use crate::node::{JoinType, Op, Plan};
use crate::prune::{children, for_each_expr};

/// The largest constant LIMIT that starts a pipeline. The row engine holds the result in memory.
const LIMIT_MAX: i64 = 100_000;
/// The most estimated rows that a pipeline joins with those of a recursion.
const JOINED_ROWS_MAX: f64 = 6_000.0;
/// A shorter series does not repay the setup of DataFusion.
const LONG_SERIES_ROWS_MIN: f64 = 20_000.0;

/// The inputs that an operator takes one row at a time, in the order in which it reads them.
pub fn streamed_inputs(plan: &Plan) -> impl Iterator<Item = &Plan> {
    let (pair, branches): ([Option<&Plan>; 2], &[Plan]) = match &plan.op {
        Op::Project { input, .. }
        | Op::ProjectSet { input, .. }
        | Op::Filter { input, .. }
        | Op::Distinct { input, .. }
        | Op::Limit { input, .. }
        | Op::Lock { input, .. }
        | Op::Presorted { input, .. }
        | Op::With { body: input, .. } => ([Some(&**input), None], &[]),
        Op::Sort { input, .. } | Op::Aggregate { input, .. }
            if matches!(input.op, Op::Presorted { .. }) =>
        {
            ([Some(&**input), None], &[])
        }
        Op::Window { input, .. } if is_streamed_window(plan) => ([Some(&**input), None], &[]),
        Op::Join {
            kind, left, keys, ..
        } if !matches!(kind, JoinType::Right | JoinType::Full)
            && !keys
                .iter()
                .any(|key| is_volatile(&key.left) || is_volatile(&key.right)) =>
        {
            ([Some(&**left), None], &[])
        }
        Op::SetOp {
            op: SetOp::Union,
            left,
            right,
            ..
        } => ([Some(&**left), Some(&**right)], &[]),
        Op::Append { branches, .. } => ([None, None], branches.as_slice()),
        _ => ([None, None], &[]),
    };
    pair.into_iter().flatten().chain(branches)
}

/// Whether a window takes its rows in the order of its input.
pub(crate) fn is_unsorted(calls: &[WindowCall]) -> bool {
    calls
        .iter()
        .all(|call| call.partition.is_empty() && call.order.is_empty())
}

/// The last row that a call without PARTITION BY and ORDER BY uses, counted from the current one; `None` if it may
/// use all.
pub fn last_row_of(call: &WindowCall) -> Option<i64> {
    let constant = |expr: &Expr| match expr {
        Expr::Const(value, _) => value.as_i64(),
        _ => None,
    };
    let offset = || call.args.get(1).map_or(Some(1), constant);
    let row_of = |bound: &FrameBound| match bound {
        FrameBound::UnboundedPreceding => Some(i64::MIN),
        FrameBound::Preceding(rows) => Some(constant(rows).map_or(0, i64::saturating_neg)),
        FrameBound::CurrentRow => Some(0),
        FrameBound::Following(rows) => constant(rows),
        FrameBound::UnboundedFollowing => None,
    };
    match (call.function.meaning(), &call.frame) {
        (Meaning::Numbering, _) | (Meaning::FirstValue, None) => Some(0),
        (Meaning::Lag, _) => Some(offset()?.saturating_neg()),
        (Meaning::Lead, _) => offset(),
        (Meaning::FirstValue, Some((FrameUnit::Rows, start, _))) if call.exclusion.is_none() => {
            row_of(start)
        }
        (meaning, Some((FrameUnit::Rows, start, end)))
            if matches!(meaning, Meaning::FirstValue | Meaning::LaterValue)
                || is_aggregate(call) =>
        {
            Some(row_of(start)?.max(row_of(end)?))
        }
        _ => None,
    }
}

fn is_aggregate(call: &WindowCall) -> bool {
    let body = call.function.built_in().map(|function| &function.body);
    !matches!(body, Some(FunctionBody::Window { .. }))
}

/// How many rows after the current one a window reads; `None` if it needs its whole input. As in PostgreSQL, an
/// aggregate reads the first row beyond its frame.
pub fn rows_ahead(calls: &[WindowCall]) -> Option<usize> {
    let most = calls.iter().try_fold(0, |most: i64, call| {
        Some(most.max(last_row_of(call)?.saturating_add(is_aggregate(call).into())))
    });
    usize::try_from(most?).ok().filter(|_| is_unsorted(calls))
}

/// Whether a window with volatile calls returns rows before the end of its input.
fn is_streamed_window(plan: &Plan) -> bool {
    matches!(&plan.op, Op::Window { calls, .. } if rows_ahead(calls).is_some())
        && has_volatile_call(plan)
}

/// Whether a join is a nested loop whose inner side makes volatile calls as its rows are needed.
pub fn has_inner_calls(plan: &Plan) -> bool {
    matches!(&plan.op, Op::Join { kind, right, keys, .. } if keys.is_empty()
        && !matches!(kind, JoinType::Right | JoinType::Full)
        && calls_on_demand(right))
}

/// Whether `test` holds for an operator whose rows reach `plan` one at a time.
pub fn any_streamed(plan: &Plan, test: &dyn Fn(&Plan) -> bool) -> bool {
    test(plan) || streamed_inputs(plan).any(|input| with_stack(|| any_streamed(input, test)))
}

fn is_volatile_operator(plan: &Plan) -> bool {
    let mut found = match &plan.op {
        Op::Function { function, .. } => function.is_volatile(),
        Op::CteRef { is_on_demand, .. } => *is_on_demand,
        Op::ProjectSet { sets, .. } => sets.iter().any(|(function, _)| function.is_volatile()),
        _ => false,
    };
    for_each_expr(plan, &mut |expr| found = found || is_volatile(expr));
    found
}

/// Whether any operator of a plan calls a volatile function.
pub fn has_volatile_call(plan: &Plan) -> bool {
    is_volatile_operator(plan) || with_stack(|| children(plan).into_iter().any(has_volatile_call))
}

fn reference_count(plan: &Plan, cte: u32) -> usize {
    let mut count = usize::from(is_reference(plan, cte));
    for_each_expr(plan, &mut |expr| count += usize::from(reads_cte(expr, cte)));
    let below = children(plan).into_iter();
    count
        + below
            .map(|input| with_stack(|| reference_count(input, cte)))
            .sum::<usize>()
}

/// Whether an operator reads this CTE.
pub fn is_reference(plan: &Plan, cte: u32) -> bool {
    matches!(plan.op, Op::CteRef { cte: read, .. } if read == cte)
}

/// Whether `plan` defines a CTE whose only reader takes one row at a time, and that has volatile calls or may never end.
pub fn defines_streamed_cte(plan: &Plan) -> bool {
    let Op::With {
        cte,
        query,
        recursive,
        body,
        ..
    } = &plan.op
    else {
        return false;
    };
    // The other side of a join may be too large for the row engine.
    let joins_many =
        |own: &Plan| matches!(&own.op, Op::Join { right, .. } if right.rows > JOINED_ROWS_MAX);
    let may_stop = || !any_streamed(body, &joins_many);
    (has_volatile_call(query)
        || recursive
            .iter()
            .any(|(step, _)| has_volatile_call(step) || may_stop()))
        && any_streamed(body, &|own| is_reference(own, *cte))
        && reference_count(body, *cte) == 1
}

/// Whether a consumer that takes fewer rows of a plan causes fewer volatile calls.
pub fn calls_on_demand(plan: &Plan) -> bool {
    any_streamed(plan, &|own| match &own.op {
        Op::Scan(_) | Op::Sort { .. } | Op::Aggregate { .. } => false,
        Op::Window { .. } => is_streamed_window(own) && is_volatile_operator(own),
        Op::With { .. } => defines_streamed_cte(own),
        Op::Join {
            lateral: true,
            right,
            ..
        } if has_volatile_call(right) => true,
        _ => is_volatile_operator(own) || with_stack(|| has_inner_calls(own)),
    })
}

/// The LIMIT below a SKIP LOCKED. It counts only the rows that get their locks.
pub fn limit_of_skip_locked(plan: &Plan) -> Option<&Plan> {
    let Op::Lock { input, .. } = &plan.op else {
        return None;
    };
    (skips_locked(plan)
        && matches!(
            input.op,
            Op::Limit {
                with_ties: None,
                ..
            }
        ))
    .then_some(&**input)
}

/// Whether an operator locks rows with SKIP LOCKED.
pub fn skips_locked(plan: &Plan) -> bool {
    matches!(&plan.op, Op::Lock { locks, .. } if locks.iter().any(|lock| lock.wait == LockWait::SkipLocked))
}

/// Whether only a pipeline can run an operator.
pub fn is_always_streamed(plan: &Plan) -> bool {
    skips_locked(plan) || matches!(&plan.op, Op::Append { merge, .. } if !merge.is_empty())
}

/// Whether a plan runs another plan for each row that it returns.
pub fn works_by_row(plan: &Plan) -> bool {
    any_streamed(plan, &|own| match own.op {
        Op::Join { lateral, .. } => lateral,
        Op::Filter { .. } | Op::Project { .. } => {
            own.subplans.iter().any(|subplan| !subplan.free.is_empty())
        }
        _ => false,
    })
}

/// Whether a plan is a `generate_series` that DataFusion makes in batches.
pub fn is_long_series(plan: &Plan) -> bool {
    let is_fixed_integer = |arg: &Expr| matches!(arg, Expr::Const(_, ty) | Expr::Param(_, ty) if matches!(ty.oid, Oid::INT4 | Oid::INT8));
    plan.rows >= LONG_SERIES_ROWS_MIN
        && matches!(&plan.op, Op::Function { function, args, ordinality: false } if function.meaning() == Meaning::Series && args.iter().all(is_fixed_integer))
}

/// Whether a consumer that takes fewer rows of a plan causes fewer reads.
pub fn reads_on_demand(plan: &Plan) -> bool {
    any_streamed(plan, &|own| {
        matches!(own.op, Op::Scan(_)) || is_long_series(own)
    }) || works_by_row(plan)
}

/// Whether a plan runs as a pipeline, for a consumer that does or does not stop early.
pub fn needs_pipeline(plan: &Plan, stops_early: bool) -> bool {
    // These know how many rows of their input they need.
    let passes_limit = matches!(
        plan.op,
        Op::Scan(_)
            | Op::Project { .. }
            | Op::Limit { .. }
            | Op::Lock { .. }
            | Op::Append { .. }
            | Op::With { .. }
    );
    is_always_streamed(plan)
        || plan.is_interleaved
        || limits_volatile_calls(plan)
        || (stops_early && ((!passes_limit && reads_on_demand(plan)) || calls_on_demand(plan)))
}

fn is_limit(plan: &Plan) -> bool {
    match &limit_of_skip_locked(plan).unwrap_or(plan).op {
        Op::Limit {
            limit: Some(Expr::Const(count, _)),
            ..
        } => count.as_i64().is_some_and(|count| count <= LIMIT_MAX),
        Op::Limit { limit, .. } => limit.is_some(),
        _ => false,
    }
}

/// Whether a plan starts a pipeline even if all its rows are wanted.
pub fn limits_volatile_calls(plan: &Plan) -> bool {
    match &plan.op {
        Op::With { body, .. } => any_streamed(body, &is_limit) && defines_streamed_cte(plan),
        _ => is_limit(plan) && calls_on_demand(plan),
    }
}
