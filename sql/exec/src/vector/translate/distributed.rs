//! Translates a subplan whose ranges other nodes lead, to an operator that gathers the output of its plan fragments.

use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use datafusion::common::Result as DfResult;
use datafusion::logical_expr::Expr as DfExpr;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::aggregate::AggregateExprBuilder;
use datafusion::physical_expr::expressions::{Column as DfColumn, lit};
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode, PhysicalGroupBy};
use datafusion::physical_plan::empty::EmptyExec;
use pontoon_base::error::SqlError;
use pontoon_plan::node::{Op, Plan};

use super::aggregate::{Function, Grouping};
use super::descent::{Order, Translator, unexpected};
use super::relation::Relation;
use crate::error::{from_datafusion, into_datafusion};
use crate::remote::{
    self, AggregateStage, DistributedScan, Distribution, Placement, PlanFragment, PreparedFragment,
    RemoteFragment, RequestedResult,
};
use crate::vector::form::Form;
use crate::vector::operators::custom::{lazily, schema_of, unordered};
use crate::vector::operators::{CustomExec, Operator};

/// The partial aggregate of one node, and the operator that has all its partitions.
struct PartialAggregate {
    exec: Arc<AggregateExec>,
    gathered: Operator,
}

impl PartialAggregate {
    /// Merges the partial results of any nodes.
    fn merge(&self, partials: Operator) -> Result<Operator, SqlError> {
        let (by, calls, filters) = (
            self.exec.group_expr().as_final(),
            self.exec.aggr_expr().to_vec(),
            self.exec.filter_expr().to_vec(),
        );
        Ok(Arc::new(
            AggregateExec::try_new(
                AggregateMode::Final,
                by,
                calls,
                filters,
                partials,
                self.exec.input_schema(),
            )
            .map_err(from_datafusion)?,
        ))
    }
}

impl Translator<'_> {
    /// The rows of a scan or a join, or their first ones; `None` if this node computes them.
    pub(super) async fn distributed(
        &self,
        plan: &Plan,
        wanted: RequestedResult,
    ) -> Result<Option<Relation>, SqlError> {
        let is_ordered = matches!(&wanted, RequestedResult::Scan)
            || matches!(&wanted, RequestedResult::TopN(top) if top.keys.is_empty());
        if self.is_dry {
            return self.explain_distributed(plan, wanted).await;
        }
        let schema = schema_of(&plan.columns);
        let gathered = match remote::distribution(&self.executor, plan, wanted).await? {
            None => return Ok(None),
            Some(Distribution::Scan(scan)) if is_ordered => {
                let prepared = scan
                    .in_order()
                    .into_iter()
                    .map(|placement| match placement.node {
                        None => PreparedFragment::Local(self.run_here(
                            &scan,
                            placement.fragment,
                            &schema,
                        )),
                        Some(node) => PreparedFragment::Remote(self.remote_fragment(
                            &scan,
                            (node, placement),
                            &schema,
                        )),
                    });
                remote::in_order(
                    &self.executor,
                    &scan,
                    Arc::clone(&schema),
                    prepared.collect(),
                )
            }
            Some(Distribution::Scan(scan)) => {
                self.gather(&scan, self.run_here(&scan, scan.local_fragment(), &schema))
            }
            Some(Distribution::Shuffled(shuffled)) => {
                remote::shuffle(&self.executor, shuffled, schema)
            }
        };
        self.source_for(plan, gathered).map(Some)
    }

    /// Assigns the fragments and runs none.
    async fn explain_distributed(
        &self,
        plan: &Plan,
        wanted: RequestedResult,
    ) -> Result<Option<Relation>, SqlError> {
        let Some(broadcasts) = remote::explain_distribution(&self.executor, plan, wanted)? else {
            return Ok(None);
        };
        for input in broadcasts {
            self.gathered(self.translate(input, Order::OfKeys).await?)
                .await?;
        }
        let never = Arc::new(EmptyExec::new(schema_of(&plan.columns)));
        self.source_for(
            plan,
            Arc::new(CustomExec::over(
                "GatherExec",
                schema_of(&plan.columns),
                never,
                |batches| batches,
            )),
        )
        .map(Some)
    }

    /// Gathers the rows of `local` and of the fragments on other nodes, in any order.
    fn gather(&self, scan: &DistributedScan, local: Operator) -> Operator {
        let remotes = scan
            .remote_fragments()
            .into_iter()
            .map(|placed| self.remote_fragment(scan, placed, &local.schema()))
            .collect();
        remote::gather(&self.executor, scan, local, remotes)
    }

    /// A fragment for another node, which runs here if that node cannot run it.
    fn remote_fragment(
        &self,
        scan: &DistributedScan,
        (node, placement): (pontoon_kv::NodeId, Placement),
        schema: &SchemaRef,
    ) -> RemoteFragment {
        let Placement {
            fragment,
            fragment_stats,
            ..
        } = placement;
        RemoteFragment {
            node,
            fallback: Some(self.run_here(scan, fragment.clone(), schema)),
            fragment,
            fragment_stats,
        }
    }

    /// An operator that plans a fragment when it starts.
    fn run_here(
        &self,
        scan: &DistributedScan,
        fragment: PlanFragment,
        schema: &SchemaRef,
    ) -> Operator {
        let (executor, read, fragment) = (
            Arc::clone(&self.executor),
            Arc::clone(&scan.rows_read),
            Arc::new(fragment),
        );
        Arc::new(CustomExec::new(
            "FragmentExec",
            unordered(Arc::clone(schema), 1),
            Vec::new(),
            move |_, context| {
                let (own, read, fragment) = (
                    executor.for_local_fragment(&fragment),
                    Arc::clone(&read),
                    Arc::clone(&fragment),
                );
                Ok(lazily(async move {
                    fragment
                        .operator(&own, &read)
                        .await
                        .map_err(into_datafusion)?
                        .execute(0, context)
                }))
            },
        ))
    }

    /// An aggregate of which each node computes a part; `None` if this node computes all of it.
    pub(super) async fn distributed_aggregate(
        &self,
        plan: &Plan,
        functions: &[Function],
    ) -> Result<Option<Relation>, SqlError> {
        // The partial results are shuffled and merged by the values of their keys.
        if !matches!(&plan.op, Op::Aggregate { keys, .. } if keys.iter().all(|key| Form::for_equality(key.ty()) == Form::Plain))
        {
            return Ok(None);
        }
        if self.is_dry {
            return self
                .explain_distributed(plan, RequestedResult::Groups)
                .await;
        }
        let merged =
            match remote::distribution(&self.executor, plan, RequestedResult::Groups).await? {
                None => return Ok(None),
                Some(Distribution::Scan(scan)) => {
                    let fragment = scan.local_fragment();
                    let (own, local) = (
                        self.executor.for_local_fragment(&fragment),
                        fragment.operators.plan(&fragment.spans, &scan.rows_read),
                    );
                    let partial = Translator::new(&own, &local, false)
                        .partial_aggregate(functions)
                        .await?;
                    partial.merge(self.gather(&scan, Arc::clone(&partial.gathered)))?
                }
                Some(Distribution::Shuffled(shuffled))
                    if shuffled.operators.stage() == Some(AggregateStage::Final) =>
                {
                    remote::shuffle(&self.executor, shuffled, schema_of(&plan.columns))
                }
                Some(Distribution::Shuffled(shuffled)) => {
                    // The fragments' plan is translated for its grouping and schema, but not executed here.
                    let (own, theirs) = (
                        self.executor.undistributed(),
                        shuffled.operators.plan(&[], &Arc::default()),
                    );
                    let partial = Translator::new(&own, &theirs, false)
                        .partial_aggregate(functions)
                        .await?;
                    partial.merge(remote::shuffle(
                        &self.executor,
                        shuffled,
                        partial.gathered.schema(),
                    ))?
                }
            };
        self.source_for(plan, merged).map(Some)
    }

    /// The operator for one stage of the aggregate that is the root of a fragment.
    pub(crate) async fn aggregate_stage(
        &self,
        stage: AggregateStage,
    ) -> Result<Operator, SqlError> {
        let partial = self
            .partial_aggregate(&self.functions(self.root).ok_or_else(unexpected)?)
            .await?;
        match stage {
            AggregateStage::Partial => Ok(partial.gathered),
            AggregateStage::Final => partial.merge(remote::exchange_input(
                &self.executor,
                0,
                partial.gathered.schema(),
            )),
        }
    }

    /// A logical plan cannot end in a partial aggregate, so that is put above the planned input.
    async fn partial_aggregate(
        &self,
        functions: &[Function],
    ) -> Result<PartialAggregate, SqlError> {
        let Op::Aggregate { input, .. } = &self.root.op else {
            return Err(unexpected());
        };
        let mut below = self.translate(input, Order::Any).await?;
        let grouping = self
            .grouping(self.root, functions, &mut below)
            .await?
            .ok_or_else(unexpected)?;
        let exec = partial_over(
            self.partitioned(below).await?,
            grouping,
            &schema_of(&self.root.columns),
        )
        .map_err(from_datafusion)?;
        Ok(PartialAggregate {
            gathered: self.coalesced(Arc::clone(&exec) as _),
            exec,
        })
    }
}

/// The partial aggregate whose results are named as in `output`.
fn partial_over(
    input: Operator,
    grouping: Grouping,
    output: &SchemaRef,
) -> DfResult<Arc<AggregateExec>> {
    let (schema, mut names) = (
        input.schema(),
        output.fields().iter().map(|field| field.name().clone()),
    );
    let physical = |operand: &DfExpr| -> DfResult<Arc<dyn PhysicalExpr>> {
        Ok(match operand.try_as_col() {
            Some(column) => Arc::new(DfColumn::new_with_schema(&column.name, &schema)?),
            None => lit(true),
        })
    };
    let keys = grouping
        .keys
        .iter()
        .zip(names.by_ref())
        .map(|((key, _), name)| Ok((physical(key)?, name)))
        .collect::<DfResult<_>>()?;
    let (mut calls, mut filters) = (Vec::new(), Vec::new());
    for (call, name) in grouping.calls.into_iter().zip(names) {
        let args = call.args.iter().map(physical).collect::<DfResult<_>>()?;
        calls.push(Arc::new(
            AggregateExprBuilder::new(call.function, args)
                .schema(Arc::clone(&schema))
                .alias(name)
                .build()?,
        ));
        filters.push(call.filter.as_ref().map(physical).transpose()?);
    }
    AggregateExec::try_new(
        AggregateMode::Partial,
        PhysicalGroupBy::new_single(keys),
        calls,
        filters,
        input,
        schema,
    )
    .map(Arc::new)
}
