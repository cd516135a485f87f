//! Translates aggregates. DataFusion runs those whose result does not depend on the order of their rows. A grouping
//! with any other, or with grouping sets, runs on the row engine.

use std::sync::Arc;

use datafusion::functions_aggregate::{bool_and_or, count, min_max, sum};
use datafusion::logical_expr::expr::AggregateFunction;
use datafusion::logical_expr::{Aggregate, AggregateUDF, Expr as DfExpr, LogicalPlan, lit};
use pontoon_base::error::SqlError;
use pontoon_bind::analysis::walk::is_volatile;
use pontoon_bind::tree::{AggCall, Column, Expr};
use pontoon_plan::node::{Op, Plan};
use pontoon_types::registry::FunctionBody;
use pontoon_types::{Oid, PgType};

use super::descent::{Order, Translator, unexpected};
use super::relation::Relation;
use crate::vector::form::Form;
use crate::vector::operators::boundary::Passage;
use crate::vector::operators::first::first_value;
use crate::vector::operators::runs::{RunStarts, whole_runs};
use crate::vector::operators::states::by_states;
use crate::vector::operators::sums::{SumKind, exact_aggregate};

/// The row engine's memory for a row that an aggregate keeps, and its share of the query memory.
const KEPT_ROW_BYTES: f64 = 200.0;
const KEPT_SHARE_MAX: f64 = 0.25;
/// Fewer groups are not sorted: one of them alone may be large.
const SORTED_GROUPS_MIN: f64 = 1_000.0;

/// DataFusion's aggregate for a call, and the form in which it takes its arguments.
pub(super) type Function = (Arc<AggregateUDF>, Form);

/// An aggregate call on columns.
pub(super) struct Call {
    pub(super) function: Arc<AggregateUDF>,
    pub(super) args: Vec<DfExpr>,
    pub(super) is_distinct: bool,
    pub(super) filter: Option<DfExpr>,
}

impl Call {
    pub(super) fn new(function: Arc<AggregateUDF>, arg: DfExpr) -> Self {
        Self {
            function,
            args: vec![arg],
            is_distinct: false,
            filter: None,
        }
    }

    fn into_expr(self) -> DfExpr {
        DfExpr::AggregateFunction(AggregateFunction::new_udf(
            self.function,
            self.args,
            self.is_distinct,
            self.filter.map(Box::new),
            Vec::new(),
            None,
        ))
    }
}

/// Columns to group by, with their types, and the calls for each group.
pub(super) struct Grouping {
    pub(super) keys: Vec<(DfExpr, PgType)>,
    pub(super) calls: Vec<Call>,
}

impl Translator<'_> {
    pub(super) async fn aggregate(&self, plan: &Plan) -> Result<Relation, SqlError> {
        let Op::Aggregate { input, .. } = &plan.op else {
            return Err(unexpected());
        };
        let Some(functions) = self.functions(plan) else {
            return self
                .aggregate_by_rows(plan, self.translate(input, Order::OfKeys).await?)
                .await;
        };
        let mut below = self.translate(input, Order::Any).await?;
        let Some(grouping) = self.grouping(plan, &functions, &mut below).await? else {
            return self.aggregate_by_rows(plan, below).await;
        };
        self.group(&mut below, grouping, &plan.columns)?;
        self.bound(below, plan, None, Passage::ColumnsAndRows)
    }

    /// Groups a relation. Its columns become the keys and then the calls, of which the first are `columns`.
    pub(super) fn group(
        &self,
        relation: &mut Relation,
        grouping: Grouping,
        columns: &[Column],
    ) -> Result<(), SqlError> {
        let forms = grouping
            .keys
            .iter()
            .map(|(key, ty)| self.in_form(key.clone(), *ty, Form::for_equality(*ty)));
        let compared = self.extend(relation, forms.collect::<Result<_, _>>()?)?;
        let shown = grouping
            .keys
            .into_iter()
            .zip(&compared)
            .map(|((key, _), compared)| match key == *compared {
                true => key,
                false => Call::new(first_value(), key).into_expr(),
            });
        let results = Vec::from_iter(shown.chain(grouping.calls.into_iter().map(Call::into_expr)));
        // DataFusion names a result by its expression, and allows no name twice.
        let (mut keys, mut calls) = (Vec::new(), Vec::new());
        for expr in compared.iter().chain(&results) {
            let list = if expr.try_as_col().is_some() {
                &mut keys
            } else {
                &mut calls
            };
            if !list.contains(expr) {
                list.push(expr.clone());
            }
        }
        let positions = Vec::from_iter(
            results
                .iter()
                .filter_map(|result| keys.iter().chain(&calls).position(|own| own == result)),
        );
        let key_count = keys.len();
        relation
            .push(|input| Aggregate::try_new(input, keys, calls).map(LogicalPlan::Aggregate))?;
        let all = relation.references();
        let results = positions.into_iter().filter_map(|at| {
            all.get(at).map(|own| {
                if at < key_count {
                    own.clone()
                } else {
                    own.clone().alias(self.new_name("aggregate"))
                }
            })
        });
        self.select(relation, results.collect(), columns)
    }

    /// Computes the operands of an aggregate in `input`; `None` if only the row engine can.
    pub(super) async fn grouping(
        &self,
        plan: &Plan,
        functions: &[Function],
        input: &mut Relation,
    ) -> Result<Option<Grouping>, SqlError> {
        let Op::Aggregate { keys, calls, .. } = &plan.op else {
            return Err(unexpected());
        };
        let mut operands = Vec::from_iter(keys.iter().map(|key| (key.clone(), Form::Plain)));
        for (call, (_, form)) in calls.iter().zip(functions) {
            operands.extend(guarded(&call.args, call.filter.as_ref()).map(|arg| (arg, *form)));
            operands.extend(call.filter.clone().map(|filter| (filter, Form::Mask)));
        }
        let Some(scope) = self
            .scope(&[input], operands.iter().map(|(expr, _)| expr).collect())
            .await?
        else {
            return Ok(None);
        };
        let mut columns = self
            .extend(
                input,
                operands
                    .iter()
                    .map(|(expr, form)| scope.expr(expr, *form))
                    .collect::<Result<_, _>>()?,
            )?
            .into_iter();
        let keys = keys
            .iter()
            .map(Expr::ty)
            .zip(columns.by_ref())
            .map(|(ty, key)| (key, ty))
            .collect();
        let calls = calls
            .iter()
            .zip(functions)
            .map(|(call, (function, _))| Call {
                function: Arc::clone(function),
                // DataFusion repeats the argument of count(*) for each row; a boolean takes one bit.
                args: if call.args.is_empty() {
                    vec![lit(true)]
                } else {
                    columns.by_ref().take(call.args.len()).collect()
                },
                is_distinct: call.distinct,
                filter: call.filter.as_ref().and_then(|_| columns.next()),
            });
        Ok(Some(Grouping {
            keys,
            calls: calls.collect(),
        }))
    }

    /// DataFusion's aggregate for each call of a plan; `None` if the plan needs the row engine.
    pub(crate) fn functions(&self, plan: &Plan) -> Option<Vec<Function>> {
        match &plan.op {
            // DataFusion cannot produce a row without columns.
            Op::Aggregate {
                keys,
                sets: None,
                grouping,
                calls,
                ..
            } if grouping.is_empty() && !(keys.is_empty() && calls.is_empty()) => {
                calls.iter().map(|call| self.function(call)).collect()
            }
            _ => None,
        }
    }

    fn function(&self, call: &AggCall) -> Option<Function> {
        let FunctionBody::Aggregate(body) = &call.function.built_in()?.body else {
            return None;
        };
        // Such a state is a list of its rows.
        if !call.order.is_empty() || body.partial == [Oid::RECORD_ARRAY] {
            return None;
        }
        let ty = call.args.first().map(Expr::ty);
        let is_small_integer = ty.is_some_and(|ty| matches!(ty.oid, Oid::INT2 | Oid::INT4));
        let is_ordered = ty.is_some_and(|ty| Form::for_order(ty) == Form::Plain);
        Some(match body.native {
            Some("count") if call.distinct => (
                count::count_udaf(),
                Form::for_equality(ty.filter(|_| call.args.len() == 1)?),
            ),
            _ if call.distinct => return None,
            Some("count") => (count::count_udaf(), Form::Plain),
            Some("sum") if is_small_integer => (sum::sum_udaf(), Form::Widened),
            Some("sum") => (exact_aggregate(SumKind::Sum), Form::Plain),
            Some("avg") => (exact_aggregate(SumKind::Average), Form::Plain),
            Some("min") if is_ordered => (min_max::min_udaf(), Form::Plain),
            Some("max") if is_ordered => (min_max::max_udaf(), Form::Plain),
            Some("bool_and") => (bool_and_or::bool_and_udaf(), Form::Plain),
            Some("bool_or") => (bool_and_or::bool_or_udaf(), Form::Plain),
            _ => (by_states(call, body, &self.executor.cx.eval), Form::Plain),
        })
    }

    /// The row engine holds all groups. If they may not fit, it gets the rows sorted, and a few groups at a time.
    async fn aggregate_by_rows(
        &self,
        plan: &Plan,
        mut input: Relation,
    ) -> Result<Relation, SqlError> {
        let Op::Aggregate {
            input: below,
            keys,
            sets,
            ..
        } = &plan.op
        else {
            return Err(unexpected());
        };
        let is_large = below.rows * KEPT_ROW_BYTES
            > self.executor.cx.node_resources.memory_max() as f64 * KEPT_SHARE_MAX
            && plan.rows >= SORTED_GROUPS_MIN;
        let may_sort =
            is_large && sets.is_none() && !keys.is_empty() && !keys.iter().any(is_volatile);
        let Some(scope) = (if may_sort {
            self.scope(&[&input], keys.iter().collect()).await?
        } else {
            None
        }) else {
            return self.by_all_rows(plan, vec![input]).await;
        };
        let keys = keys
            .iter()
            .map(|key| scope.expr(key, Form::for_equality(key.ty())));
        let keys = self.extend(&mut input, keys.collect::<Result<_, _>>()?)?;
        let ordinal = self.number_rows(&mut input)?;
        let starts = RunStarts::new(
            keys.iter()
                .map(|key| input.position(key))
                .collect::<Result<_, _>>()?,
        );
        input.sort(
            keys.into_iter()
                .chain([ordinal])
                .map(|key| key.sort(true, false))
                .collect(),
            None,
        )?;
        self.bridged(
            plan,
            vec![whole_runs(self.gathered(input).await?, starts)],
            true,
        )
    }
}

/// A call's arguments, with computed ones under a CASE on its FILTER: they are evaluated on rejected rows too, where
/// they may fail. A volatile FILTER cannot be evaluated twice and guards nothing.
pub(super) fn guarded<'a>(
    args: &'a [Expr],
    filter: Option<&'a Expr>,
) -> impl Iterator<Item = Expr> + use<'a> {
    let guard = filter.filter(|filter| !is_volatile(filter));
    args.iter().map(move |arg| match guard {
        Some(filter) if !matches!(arg, Expr::Column(..) | Expr::Const(..)) => Expr::Case {
            whens: vec![(filter.clone(), arg.clone())],
            otherwise: None,
            ty: arg.ty(),
        },
        _ => arg.clone(),
    })
}
