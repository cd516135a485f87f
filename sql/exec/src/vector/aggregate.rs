//! Lowers aggregates to DataFusion: single-stage, or partial and final when the input is distributed.
//!
//! An aggregate is *native* if DataFusion can run it with PostgreSQL's result. A grouping with any other
//! aggregate runs on the row engine.

use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use datafusion::functions_aggregate::{average, bool_and_or, count, min_max, sum};
use datafusion::logical_expr::AggregateUDF;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::aggregate::{AggregateExprBuilder, AggregateFunctionExpr};
use datafusion::physical_expr::expressions::lit;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode, PhysicalGroupBy};
use pontoon_base::error::SqlError;
use pontoon_bind::tree::{AggCall, Expr};
use pontoon_plan::node::{Op, Plan};
use pontoon_types::Oid;
use pontoon_types::registry::FunctionBody;

use super::custom::schema_of;
use super::expr::{Form, VectorExpr};
use super::lower::{
    Lowered, bridge_unary, compares_natively, lower, physical, prepare_exprs, remote_fragments,
    unexpected,
};
use super::sums::{self, SumKind};
use crate::error::from_datafusion;
use crate::remote::{self, AggregateStage, Distribution, RequestedResult};
use crate::rows::Executor;

/// DataFusion's aggregate for a call, and the representation in which it takes its argument.
fn native(call: &AggCall) -> Option<(Arc<AggregateUDF>, Form)> {
    let FunctionBody::Aggregate(body) = &call.function.body else {
        return None;
    };
    let name = body.native?;
    let oid = call.args.first().map(|a| a.ty().oid);
    if !call.order.is_empty() || call.args.len() > 1 {
        return None;
    }
    let small_int = matches!(oid, Some(Oid::INT2 | Oid::INT4));
    let int = small_int || oid == Some(Oid::INT8);
    let sums_to_numeric = matches!(oid, Some(Oid::INT8 | Oid::NUMERIC));
    let temporal = matches!(
        oid,
        Some(Oid::DATE | Oid::TIMESTAMP | Oid::TIMESTAMPTZ | Oid::TIME)
    );
    let text = matches!(
        oid,
        Some(Oid::TEXT | Oid::VARCHAR | Oid::BPCHAR | Oid::NAME)
    ) && !call.args.iter().any(|own| own.ty().has_blanks());
    if call.distinct {
        return (name == "count" && (int || temporal || text))
            .then(|| (count::count_udaf(), Form::Plain));
    }
    match name {
        "count" => Some((count::count_udaf(), Form::Plain)),
        "sum" if small_int => Some((sum::sum_udaf(), Form::Widened)),
        "sum" if oid == Some(Oid::FLOAT8) => Some((sum::sum_udaf(), Form::Plain)),
        "sum" if sums_to_numeric => Some((sums::exact_aggregate(SumKind::Sum), Form::Plain)),
        "avg" if sums_to_numeric || small_int => {
            Some((sums::exact_aggregate(SumKind::Average), Form::Plain))
        }
        "avg" if oid == Some(Oid::FLOAT8) => Some((average::avg_udaf(), Form::Plain)),
        "min" if int || temporal || text => Some((min_max::min_udaf(), Form::Plain)),
        "max" if int || temporal || text => Some((min_max::max_udaf(), Form::Plain)),
        "bool_and" | "every" => Some((bool_and_or::bool_and_udaf(), Form::Plain)),
        "bool_or" => Some((bool_and_or::bool_or_udaf(), Form::Plain)),
        _ => None,
    }
}

/// A grouping in DataFusion's representation.
struct Grouped {
    by: PhysicalGroupBy,
    aggregates: Vec<Arc<AggregateFunctionExpr>>,
    filters: Vec<Option<Arc<dyn PhysicalExpr>>>,
    /// The input schema.
    schema: SchemaRef,
}

impl Grouped {
    fn exec(
        &self,
        mode: AggregateMode,
        input: Arc<dyn ExecutionPlan>,
    ) -> Result<Arc<dyn ExecutionPlan>, SqlError> {
        let by = match mode {
            AggregateMode::Final => self.by.as_final(),
            _ => self.by.clone(),
        };
        let (aggregates, filters) = (self.aggregates.clone(), self.filters.clone());
        let schema = Arc::clone(&self.schema);
        let exec = AggregateExec::try_new(mode, by, aggregates, filters, input, schema);
        Ok(Arc::new(exec.map_err(from_datafusion)?))
    }
}

/// Lowers an aggregate.
pub(super) async fn aggregate(executor: &Arc<Executor>, plan: &Plan) -> Result<Lowered, SqlError> {
    let Op::Aggregate { input, .. } = &plan.op else {
        return Err(unexpected());
    };
    if let Some(natives) = natives(plan)
        && let Some(distribution) =
            remote::distribution(executor, plan, RequestedResult::Groups).await?
    {
        return in_two_stages(executor, plan, natives, distribution).await;
    }
    let below = lower(executor, input).await?;
    let grouped = match natives(plan) {
        Some(natives) => grouped(executor, plan, natives, &below).await?,
        None => None,
    };
    let Some(grouped) = grouped else {
        return bridge_unary(executor, plan, below, false);
    };
    Ok(Lowered {
        exec: grouped.exec(AggregateMode::Single, below.exec)?,
        columns: plan.columns.clone(),
    })
}

/// Whether an aggregate can be split into partial and final stages.
pub(super) fn has_two_stages(plan: &Plan) -> bool {
    natives(plan).is_some()
}

/// Lowers the partial or final aggregate of a plan fragment.
pub async fn aggregate_stage(
    executor: &Arc<Executor>,
    plan: &Plan,
    stage: AggregateStage,
) -> Result<Arc<dyn ExecutionPlan>, SqlError> {
    let natives = natives(plan).ok_or_else(unexpected)?;
    let (grouped, partial) = partial_aggregate(executor, plan, natives).await?;
    match stage {
        AggregateStage::Partial => Ok(partial),
        AggregateStage::Final => {
            let partials = remote::exchange_input(executor, 0, partial.schema());
            grouped.exec(AggregateMode::Final, partials)
        }
    }
}

/// Lowers a distributed aggregate: each node computes a partial aggregate of its rows.
async fn in_two_stages(
    executor: &Arc<Executor>,
    plan: &Plan,
    natives: NativeAggregates,
    distribution: Distribution,
) -> Result<Lowered, SqlError> {
    let cx = &executor.cx;
    let (grouped, gathered) = match distribution {
        Distribution::Scan(distributed) => {
            let local_fragment = distributed.local_fragment();
            let fragment_plan = local_fragment
                .operators
                .plan(&local_fragment.spans, &distributed.rows_read);
            let (grouped, partial) =
                partial_aggregate(&local_fragment.executor(cx), &fragment_plan, natives).await?;
            let remote_parts = remote_fragments(executor, &distributed).await?;
            (
                grouped,
                remote::gather(executor, &distributed, partial, remote_parts),
            )
        }
        Distribution::Shuffled(shuffled)
            if shuffled.operators.stage() == Some(AggregateStage::Final) =>
        {
            return Ok(Lowered {
                exec: remote::shuffle(executor, shuffled, schema_of(&plan.columns)),
                columns: plan.columns.clone(),
            });
        }
        Distribution::Shuffled(shuffled) => {
            // The fragments' plan, lowered for its grouping and schema but not executed here.
            let fragment_plan = shuffled.operators.plan(&[], &Arc::default());
            let (grouped, partial) =
                partial_aggregate(&Executor::new(cx.clone()), &fragment_plan, natives).await?;
            (
                grouped,
                remote::shuffle(executor, shuffled, partial.schema()),
            )
        }
    };
    Ok(Lowered {
        exec: grouped.exec(AggregateMode::Final, gathered)?,
        columns: plan.columns.clone(),
    })
}

/// Returns the grouping and its partial aggregate operator.
async fn partial_aggregate(
    executor: &Arc<Executor>,
    plan: &Plan,
    natives: NativeAggregates,
) -> Result<(Grouped, Arc<dyn ExecutionPlan>), SqlError> {
    let Op::Aggregate { input, .. } = &plan.op else {
        return Err(unexpected());
    };
    let below = lower(executor, input).await?;
    let grouped = grouped(executor, plan, natives, &below).await?;
    let grouped = grouped.ok_or_else(unexpected)?;
    let partial = grouped.exec(AggregateMode::Partial, below.exec)?;
    Ok((grouped, partial))
}

type NativeAggregates = Vec<(Arc<AggregateUDF>, Form)>;

/// DataFusion's aggregate for each call of a plan; `None` if a call, a key type or grouping sets need the row
/// engine.
fn natives(plan: &Plan) -> Option<NativeAggregates> {
    let Op::Aggregate {
        keys,
        sets,
        grouping,
        calls,
        ..
    } = &plan.op
    else {
        return None;
    };
    // DataFusion cannot produce a zero-column row, which is the output of a fully pruned aggregate.
    let has_columns = !(keys.is_empty() && calls.is_empty());
    let simple = has_columns
        && sets.is_none()
        && grouping.is_empty()
        && keys.iter().all(|k| compares_natively(k.ty()));
    if !simple {
        return None;
    }
    calls.iter().map(native).collect()
}

/// A call's arguments, with computed ones under a CASE on its FILTER: DataFusion evaluates arguments on
/// rejected rows too, where they may fail. A volatile FILTER cannot be evaluated twice and guards nothing.
fn guarded_args(call: &AggCall) -> impl Iterator<Item = Expr> {
    let guard = call
        .filter
        .as_ref()
        .filter(|f| !pontoon_bind::analysis::walk::is_volatile(f));
    call.args.iter().map(move |arg| match guard {
        Some(filter) if !matches!(arg, Expr::Column(..) | Expr::Const(..)) => Expr::Case {
            whens: vec![(filter.clone(), arg.clone())],
            otherwise: None,
            ty: arg.ty(),
        },
        _ => arg.clone(),
    })
}

/// Builds the grouping over `below`; `None` if DataFusion cannot evaluate it.
async fn grouped(
    executor: &Arc<Executor>,
    plan: &Plan,
    natives: NativeAggregates,
    below: &Lowered,
) -> Result<Option<Grouped>, SqlError> {
    let Op::Aggregate { keys, calls, .. } = &plan.op else {
        return Err(unexpected());
    };
    let mut all = keys.clone();
    for call in calls {
        all.extend(guarded_args(call).chain(call.filter.clone()));
    }
    let Some((evaluator, exprs)) = prepare_exprs(executor, all, &below.columns).await? else {
        return Ok(None);
    };
    let mut exprs = exprs.into_iter();
    let mut names = plan.columns.iter().map(|c| format!("c{}", c.id.0));
    let mut next = || exprs.next().ok_or_else(unexpected);
    let mut group = Vec::with_capacity(keys.len());
    for _ in keys {
        let name = names.next().ok_or_else(unexpected)?;
        group.push((physical(&evaluator, next()?, below), name));
    }
    let schema = below.exec.schema();
    let (mut aggregates, mut filters) = (Vec::new(), Vec::new());
    for (call, (function, form)) in calls.iter().zip(natives) {
        let mut args: Vec<Arc<dyn PhysicalExpr>> = Vec::new();
        for _ in &call.args {
            args.push(VectorExpr::physical(Arc::clone(&evaluator), next()?, form));
        }
        if args.is_empty() {
            // DataFusion repeats the argument of count(*) for each row; a boolean takes one bit.
            args.push(lit(true));
        }
        filters.push(match &call.filter {
            Some(_) => Some(VectorExpr::physical(
                Arc::clone(&evaluator),
                next()?,
                Form::Mask,
            )),
            None => None,
        });
        let built: AggregateFunctionExpr = AggregateExprBuilder::new(function, args)
            .schema(Arc::clone(&schema))
            .alias(names.next().ok_or_else(unexpected)?)
            .with_distinct(call.distinct)
            .build()
            .map_err(from_datafusion)?;
        aggregates.push(Arc::new(built));
    }
    Ok(Some(Grouped {
        by: PhysicalGroupBy::new_single(group),
        aggregates,
        filters,
        schema,
    }))
}
