//! [`Boundary`]: the logical node above the nodes that stand for one operator of the planner.
//!
//! It states the planner's estimate, counts rows for EXPLAIN ANALYZE, yields and checks for interrupts.
//! Only column pruning and dynamic filters cross it. So no rule evaluates an expression on rows that a condition, a
//! limit or a policy has not let through, and no rule relies on keys or constants derived from the operators below.
//!
//! A boundary with a condition is the filter operator. DataFusion's own first collects 8,192 rows, which takes too
//! much memory if they are wide.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use async_trait::async_trait;
use datafusion::catalog::Session;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{DFSchemaRef, FunctionalDependencies, Result, Statistics, internal_err};
use datafusion::config::ConfigOptions;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::{
    Expr, Extension, LogicalPlan, UserDefinedLogicalNode, UserDefinedLogicalNodeCore,
};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::execution_plan::apply_expression_roots;
use datafusion::physical_plan::filter::batch_filter;
use datafusion::physical_plan::filter_pushdown::{
    ChildFilterDescription, FilterDescription, FilterPushdownPhase,
};
use datafusion::physical_plan::projection::{ProjectionExec, all_columns, make_with_child};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, StatisticsArgs,
};
use datafusion::physical_planner::{ExtensionPlanner, PhysicalPlanner};
use futures::{StreamExt, TryStreamExt, future, stream};
use pontoon_base::scheduling;
use pontoon_base::stack::with_stack;

use super::custom::{Batches, Operator, estimated, partitions_of, unordered};
use super::key_set::WantedKeys;
use crate::error::into_datafusion;
use crate::rows::Executor;

/// An operator of the planner in one execution.
#[derive(Clone)]
pub(crate) struct PlannedOperator {
    pub(crate) executor: Arc<Executor>,
    /// Its `Plan::id`; 0 if its rows are not measured here.
    pub(crate) id: u64,
    /// Its estimated rows.
    pub(crate) rows: f64,
}

impl PlannedOperator {
    /// Passes on its batches. DataFusion's operators do not yield while their inputs are ready, and a join, sort or
    /// aggregate can emit many batches without polling a scan.
    pub(super) fn observed(&self, batches: Batches) -> Batches {
        let observed = stream::unfold(
            (batches, self.clone(), true),
            |(mut batches, own, is_first)| async move {
                let cx = &own.executor.cx;
                scheduling::yield_if_long().await;
                let started = cx.start_measuring();
                let batch = match cx.eval.check_cancelled() {
                    Ok(()) => {
                        future::poll_fn(|task| with_stack(|| batches.poll_next_unpin(task))).await
                    }
                    Err(error) => Some(Err(into_datafusion(error))),
                };
                cx.measure_rows(
                    own.id,
                    started,
                    batch.iter().flatten().map(|batch| batch.num_rows()).sum(),
                    is_first,
                );
                Some((batch?, (batches, own, false)))
            },
        );
        observed.fuse().boxed()
    }
}

/// What may cross a boundary.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Passage {
    /// The operator below may drop unused columns, and rows that a dynamic filter rejects.
    ColumnsAndRows,
    /// It needs all its rows, as a limit does.
    Columns,
    /// It has effects.
    Nothing,
}

/// Equality is by identity.
#[derive(Clone)]
pub(crate) struct Boundary {
    input: LogicalPlan,
    condition: Option<Expr>,
    operator: Arc<PlannedOperator>,
    passage: Passage,
    wanted: OfferedKeys,
    schema: DFSchemaRef,
}

/// The keys that the readers of a stage want, by the names of their columns.
type OfferedKeys = Vec<(String, WantedKeys)>;

impl Boundary {
    pub(crate) fn above(
        input: LogicalPlan,
        condition: Option<Expr>,
        operator: PlannedOperator,
        passage: Passage,
    ) -> Result<LogicalPlan> {
        let node = Arc::new(Self::new(input, condition, Arc::new(operator), passage)?);
        Ok(LogicalPlan::Extension(Extension { node }))
    }

    /// The root of a task, which passes the keys of its readers down as dynamic filters.
    pub(crate) fn offering(
        input: LogicalPlan,
        operator: PlannedOperator,
        wanted: OfferedKeys,
    ) -> Result<LogicalPlan> {
        let own = Self::new(input, None, Arc::new(operator), Passage::Columns)?;
        Ok(LogicalPlan::Extension(Extension {
            node: Arc::new(Self { wanted, ..own }),
        }))
    }

    fn new(
        input: LogicalPlan,
        condition: Option<Expr>,
        operator: Arc<PlannedOperator>,
        passage: Passage,
    ) -> Result<Self> {
        let schema = match input.schema() {
            plain if plain.functional_dependencies().is_empty() => Arc::clone(plain),
            keyed => Arc::new(
                keyed
                    .as_ref()
                    .clone()
                    .with_functional_dependencies(FunctionalDependencies::empty())?,
            ),
        };
        Ok(Self {
            input,
            condition,
            operator,
            passage,
            wanted: Vec::new(),
            schema,
        })
    }
}

impl fmt::Debug for Boundary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Boundary")
    }
}

impl PartialEq for Boundary {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.operator, &other.operator) && self.input == other.input
    }
}

impl Eq for Boundary {}

impl PartialOrd for Boundary {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        (self == other).then_some(Ordering::Equal)
    }
}

impl Hash for Boundary {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.operator.id.hash(state);
    }
}

impl UserDefinedLogicalNodeCore for Boundary {
    fn name(&self) -> &'static str {
        "Boundary"
    }

    fn inputs(&self) -> Vec<&LogicalPlan> {
        vec![&self.input]
    }

    fn schema(&self) -> &DFSchemaRef {
        &self.schema
    }

    fn expressions(&self) -> Vec<Expr> {
        self.condition.iter().cloned().collect()
    }

    fn fmt_for_explain(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }

    fn with_exprs_and_inputs(
        &self,
        mut exprs: Vec<Expr>,
        mut inputs: Vec<LogicalPlan>,
    ) -> Result<Self> {
        let Some(input) = inputs.pop() else {
            return internal_err!("a boundary lacks its input");
        };
        Ok(Self {
            wanted: self.wanted.clone(),
            ..Self::new(input, exprs.pop(), Arc::clone(&self.operator), self.passage)?
        })
    }

    fn necessary_children_exprs(&self, columns: &[usize]) -> Option<Vec<Vec<usize>>> {
        (self.passage != Passage::Nothing).then(|| vec![columns.to_vec()])
    }
}

/// Plans a [`Boundary`].
pub(crate) struct BoundaryPlanner;

#[async_trait]
impl ExtensionPlanner for BoundaryPlanner {
    async fn plan_extension(
        &self,
        planner: &dyn PhysicalPlanner,
        node: &dyn UserDefinedLogicalNode,
        _: &[&LogicalPlan],
        inputs: &[Operator],
        session: &dyn Session,
        context: &PhysicalPlanningContext,
    ) -> Result<Option<Operator>> {
        let (Some(own), [input]) = (node.as_any().downcast_ref::<Boundary>(), inputs) else {
            return Ok(None);
        };
        let condition = own.condition.as_ref().map(|condition| {
            planner.create_physical_expr(condition, &own.schema, session, context)
        });
        Ok(Some(Arc::new(BoundaryExec {
            properties: unordered(input.schema(), partitions_of(input)),
            input: Arc::clone(input),
            condition: condition.transpose()?,
            operator: Arc::clone(&own.operator),
            passage: own.passage,
            wanted: own.wanted.clone(),
        })))
    }
}

#[derive(Clone)]
pub(crate) struct BoundaryExec {
    pub(crate) input: Operator,
    condition: Option<Arc<dyn PhysicalExpr>>,
    pub(crate) operator: Arc<PlannedOperator>,
    passage: Passage,
    wanted: OfferedKeys,
    properties: Arc<PlanProperties>,
}

impl BoundaryExec {
    fn with_input(&self, input: Operator) -> Operator {
        Arc::new(Self {
            properties: unordered(input.schema(), partitions_of(&input)),
            input,
            ..self.clone()
        })
    }
}

impl fmt::Debug for BoundaryExec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl DisplayAs for BoundaryExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: rows={:.0}", self.name(), self.operator.rows)?;
        self.condition
            .iter()
            .try_for_each(|condition| write!(f, ", filter={condition}"))
    }
}

impl ExecutionPlan for BoundaryExec {
    fn name(&self) -> &'static str {
        "BoundaryExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Operator> {
        vec![&self.input]
    }

    fn apply_expressions(
        &self,
        f: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        apply_expression_roots(&self.condition, f)
    }

    fn with_new_children(self: Arc<Self>, mut inputs: Vec<Operator>) -> Result<Operator> {
        Ok(inputs
            .pop()
            .map_or(Arc::clone(&self) as _, |input| self.with_input(input)))
    }

    fn statistics_from_inputs(
        &self,
        _: &[Arc<Statistics>],
        _: &StatisticsArgs,
    ) -> Result<Arc<Statistics>> {
        Ok(estimated(&self.schema(), self.operator.rows))
    }

    fn try_swapping_with_projection(
        &self,
        projection: &ProjectionExec,
    ) -> Result<Option<Operator>> {
        if self.passage == Passage::Nothing
            || self.condition.is_some()
            || !self.wanted.is_empty()
            || !all_columns(projection.expr())
        {
            return Ok(None);
        }
        Ok(Some(
            self.with_input(make_with_child(projection, &self.input)?),
        ))
    }

    fn gather_filters_for_pushdown(
        &self,
        _: FilterPushdownPhase,
        filters: Vec<Arc<dyn PhysicalExpr>>,
        _: &ConfigOptions,
    ) -> Result<FilterDescription> {
        let passed = match self.passage {
            Passage::ColumnsAndRows => ChildFilterDescription::from_child(&filters, &self.input)?,
            Passage::Columns | Passage::Nothing => {
                ChildFilterDescription::all_unsupported(&filters)
            }
        };
        let own = self
            .wanted
            .iter()
            .filter_map(|(name, keys)| keys.filter(name, &self.input.schema()));
        Ok(FilterDescription::new().with_child(passed.with_self_filters(own.collect())))
    }

    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let input = self.input.execute(partition, context)?;
        let batches = match self.condition.clone() {
            Some(condition) => input
                .map(move |batch| batch_filter(&batch?, &condition))
                .boxed(),
            None => input.boxed(),
        };
        let batches = self
            .operator
            .observed(batches)
            .try_filter(|batch| future::ready(batch.num_rows() > 0));
        Ok(Box::pin(RecordBatchStreamAdapter::new(
            self.schema(),
            batches,
        )))
    }
}
