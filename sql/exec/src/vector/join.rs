//! Lowers joins to DataFusion: a hash join if there are equalities, otherwise nested loops.
//!
//! DataFusion buffers its left input, the *build* side, and streams the other. For any join type, the side
//! with the lower row estimate becomes the build side.

use std::sync::Arc;

use datafusion::common::{JoinSide, JoinType as DfJoin, NullEquality};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::joins::utils::{ColumnIndex, JoinFilter};
use datafusion::physical_plan::joins::{HashJoinExec, NestedLoopJoinExec, PartitionMode};
use pontoon_base::error::SqlError;
use pontoon_bind::tree::{Column, Expr};
use pontoon_plan::node::{JoinKey, JoinType, Op, Plan};
use pontoon_types::Oid;

use super::batch_size::with_batch_limit;
use super::bridge::{Input, detach};
use super::compact::with_slices_copied;
use super::custom::schema_of;
use super::evaluate::Evaluator;
use super::expr::{Form, VectorExpr};
use super::lower::{
    Lowered, compares_natively, lower, on_row_engine, prepare_exprs, single_expr, unexpected,
};
use crate::error::from_datafusion;
use crate::rows::Executor;

/// The equi-join key pairs: (build side, probe side).
type On = Vec<(Arc<dyn PhysicalExpr>, Arc<dyn PhysicalExpr>)>;
/// An evaluator with expressions for it.
type PreparedExprs = (Arc<Evaluator>, Vec<Arc<Expr>>);

/// The conditions of a join with their subqueries run.
struct Conditions {
    /// The left operands of the equalities.
    left: PreparedExprs,
    /// Their right operands.
    right: PreparedExprs,
    /// All other conditions, as one AND.
    residual: PreparedExprs,
}

/// Lowers a join that runs on this node alone.
pub(super) async fn join(executor: &Arc<Executor>, plan: &Plan) -> Result<Lowered, SqlError> {
    let Op::Join {
        kind,
        left,
        right,
        keys,
        residual,
        ..
    } = &plan.op
    else {
        return Err(unexpected());
    };
    let builds_right = right.rows <= left.rows;
    let left = lower(executor, left).await?;
    let right = lower(executor, right).await?;
    let both: Vec<Column> = left.columns.iter().chain(&right.columns).cloned().collect();
    let conditions = conditions(executor, keys, residual, (&left, &right), &both).await?;
    let Some(conditions) = conditions else {
        return join_by_rows(executor, plan, left, right, both);
    };
    let filter = if residual.is_empty() {
        None
    } else {
        let widths = (left.columns.len(), right.columns.len());
        Some(filter(conditions.residual, widths, builds_right, &both)?)
    };
    let on = key_pairs(keys, conditions.left, conditions.right, builds_right);
    let columns: Vec<Column> = match (kind, builds_right) {
        (JoinType::Semi | JoinType::Anti, _) => left.columns,
        (_, true) => right.columns.into_iter().chain(left.columns).collect(),
        (_, false) => both,
    };
    let (build, probe) = if builds_right {
        (right.exec, left.exec)
    } else {
        (left.exec, right.exec)
    };
    let kind = kind_of(*kind, builds_right);
    let make = move |[build, probe]: [_; 2]| exec(build, probe, on.clone(), filter.clone(), kind);
    let exec = with_batch_limit(&executor.cx.node_resources, [build, probe], make)?;
    Ok(Lowered { exec, columns })
}

/// DataFusion's join type, mirrored if the right side is the build side.
fn kind_of(kind: JoinType, builds_right: bool) -> DfJoin {
    match (kind, builds_right) {
        (JoinType::Inner, _) => DfJoin::Inner,
        (JoinType::Full, _) => DfJoin::Full,
        (JoinType::Left, false) | (JoinType::Right, true) => DfJoin::Left,
        (JoinType::Left, true) | (JoinType::Right, false) => DfJoin::Right,
        (JoinType::Semi, false) => DfJoin::LeftSemi,
        (JoinType::Semi, true) => DfJoin::RightSemi,
        (JoinType::Anti, false) => DfJoin::LeftAnti,
        (JoinType::Anti, true) => DfJoin::RightAnti,
    }
}

fn exec(
    build: Arc<dyn ExecutionPlan>,
    probe: Arc<dyn ExecutionPlan>,
    on: On,
    filter: Option<JoinFilter>,
    kind: DfJoin,
) -> Result<Arc<dyn ExecutionPlan>, SqlError> {
    if on.is_empty() {
        let exec =
            NestedLoopJoinExec::try_new(with_slices_copied(build), probe, filter, &kind, None);
        return Ok(Arc::new(exec.map_err(from_datafusion)?));
    }
    let exec = HashJoinExec::try_new(
        build,
        probe,
        on,
        filter,
        &kind,
        None,
        PartitionMode::CollectLeft,
        NullEquality::NullEqualsNothing,
        false,
    );
    Ok(Arc::new(exec.map_err(from_datafusion)?))
}

/// The conditions, ready to be evaluated; `None` if they need the row engine, as a correlated subquery does.
async fn conditions(
    executor: &Arc<Executor>,
    keys: &[JoinKey],
    residual: &[Expr],
    (left, right): (&Lowered, &Lowered),
    both: &[Column],
) -> Result<Option<Conditions>, SqlError> {
    let of_left = keys.iter().map(|k| k.left.clone()).collect();
    let left = prepare_exprs(executor, of_left, &left.columns).await?;
    let of_right = keys.iter().map(|k| k.right.clone()).collect();
    let right = prepare_exprs(executor, of_right, &right.columns).await?;
    let residual = prepare_exprs(executor, vec![Expr::And(residual.to_vec())], both).await?;
    Ok(match (left, right, residual) {
        (Some(left), Some(right), Some(residual)) => Some(Conditions {
            left,
            right,
            residual,
        }),
        _ => None,
    })
}

fn key_pairs(
    keys: &[JoinKey],
    left: PreparedExprs,
    right: PreparedExprs,
    builds_right: bool,
) -> On {
    let pairs = keys.iter().zip(left.1).zip(right.1);
    let pairs = pairs.map(|((key, l), r)| {
        let form = form_of(key);
        let l: Arc<dyn PhysicalExpr> = VectorExpr::physical(Arc::clone(&left.0), l, form);
        let r: Arc<dyn PhysicalExpr> = VectorExpr::physical(Arc::clone(&right.0), r, form);
        if builds_right { (r, l) } else { (l, r) }
    });
    pairs.collect()
}

/// The residual conditions, over the columns of both sides.
fn filter(
    (evaluator, conditions): PreparedExprs,
    (left_width, right_width): (usize, usize),
    builds_right: bool,
    both: &[Column],
) -> Result<JoinFilter, SqlError> {
    let (of_left, of_right) = if builds_right {
        (JoinSide::Right, JoinSide::Left)
    } else {
        (JoinSide::Left, JoinSide::Right)
    };
    let indexes_of = |side, width| (0..width).map(move |index| ColumnIndex { index, side });
    let indices = indexes_of(of_left, left_width)
        .chain(indexes_of(of_right, right_width))
        .collect();
    let predicate = VectorExpr::physical(evaluator, single_expr(conditions)?, Form::Mask);
    Ok(JoinFilter::new(predicate, indices, schema_of(both)))
}

/// Runs a join by the row engine over lowered sides.
fn join_by_rows(
    executor: &Arc<Executor>,
    plan: &Plan,
    left: Lowered,
    right: Lowered,
    both: Vec<Column>,
) -> Result<Lowered, SqlError> {
    let mut copy = plan.clone();
    let Op::Join {
        kind,
        left: l,
        right: r,
        ..
    } = &mut copy.op
    else {
        return Err(unexpected());
    };
    let input = |side: &mut Plan, below: Lowered| {
        side.columns.clone_from(&below.columns);
        Input {
            cte: detach(side),
            exec: below.exec,
            columns: below.columns,
        }
    };
    let inputs = vec![input(l, left), input(r, right)];
    copy.columns = match kind {
        JoinType::Semi | JoinType::Anti => l.columns.clone(),
        _ => both,
    };
    Ok(on_row_engine(executor, copy, inputs, false))
}

/// The representation in which equal values of a join key have equal bytes.
pub fn form_of(key: &JoinKey) -> Form {
    let (l, r) = (key.left.ty().oid, key.right.ty().oid);
    let int = |o| matches!(o, Oid::INT2 | Oid::INT4 | Oid::INT8);
    if l != r && int(l) && int(r) {
        Form::Widened
    } else if compares_natively(key.left.ty()) && !key.right.ty().has_blanks() {
        Form::Plain
    } else {
        Form::SortKey
    }
}
