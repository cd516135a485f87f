//! [`Relation`]: a logical plan under construction, and the steps that begin, extend and end one.
//!
//! Invariant: no two columns of a translation have the same name. DataFusion's rules identify columns by name.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use arrow::datatypes::{Field, Schema, SchemaRef};
use datafusion::catalog::TableProvider;
use datafusion::common::TableReference;
use datafusion::datasource::provider_as_source;
use datafusion::logical_expr::{Expr as DfExpr, LogicalPlan, LogicalPlanBuilder, Projection};
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use futures::{StreamExt, stream};
use pontoon_base::error::SqlError;
use pontoon_bind::tree::Column;
use pontoon_plan::node::Plan;
use pontoon_types::arrow::arrow_type;

use super::descent::Translator;
use crate::error::from_datafusion;
use crate::query::column_positions;
use crate::rows::Slots;
use crate::vector::operators::boundary::{Boundary, Passage, PlannedOperator};
use crate::vector::operators::custom::{lazily, partitions_of, schema_of, unordered};
use crate::vector::operators::source::Source;
use crate::vector::operators::{CustomExec, Operator};

pub(super) struct Relation {
    pub(super) logical: Arc<LogicalPlan>,
    /// What its first columns are. Those of [`Translator::extend`] follow.
    pub(super) columns: Vec<Column>,
    /// One of its tables has several partitions.
    pub(super) is_parallel: bool,
    /// The nodes on its longest path.
    pub(super) height: usize,
    /// Set while it only scans this, and so needs no planning.
    source: Option<Arc<Source>>,
}

impl Relation {
    pub(super) fn scan(
        name: &str,
        table: Arc<dyn TableProvider>,
        columns: &[Column],
        partitions: usize,
    ) -> Result<Self, SqlError> {
        let scan =
            LogicalPlanBuilder::scan(TableReference::bare(name), provider_as_source(table), None)
                .and_then(LogicalPlanBuilder::build);
        Ok(Self {
            logical: Arc::new(scan.map_err(from_datafusion)?),
            columns: columns.to_vec(),
            is_parallel: partitions > 1,
            height: 1,
            source: None,
        })
    }

    /// References to all its columns.
    pub(super) fn references(&self) -> Vec<DfExpr> {
        self.logical.schema().iter().map(DfExpr::from).collect()
    }

    /// Puts a node above it, which `make` builds from its plan.
    pub(super) fn push(
        &mut self,
        make: impl FnOnce(Arc<LogicalPlan>) -> datafusion::common::Result<LogicalPlan>,
    ) -> Result<(), SqlError> {
        self.logical = Arc::new(make(Arc::clone(&self.logical)).map_err(from_datafusion)?);
        (self.height, self.source) = (self.height + 1, None);
        Ok(())
    }

    /// Accounts for another input of its top node.
    pub(super) fn include(&mut self, other: &Self) {
        (self.is_parallel, self.height) = (
            self.is_parallel || other.is_parallel,
            self.height.max(other.height + 1),
        );
    }

    pub(super) fn project(&mut self, exprs: Vec<DfExpr>) -> Result<(), SqlError> {
        match exprs == self.references() {
            true => Ok(()),
            false => {
                self.push(|input| Projection::try_new(exprs, input).map(LogicalPlan::Projection))
            }
        }
    }

    /// Removes the columns of [`Translator::extend`].
    pub(super) fn keep_columns(&mut self) -> Result<(), SqlError> {
        self.project(
            self.references()
                .into_iter()
                .take(self.columns.len())
                .collect(),
        )
    }

    /// Where it has the column of a reference.
    pub(super) fn position(&self, reference: &DfExpr) -> Result<usize, SqlError> {
        let position = reference
            .try_as_col()
            .and_then(|column| self.logical.schema().maybe_index_of_column(column));
        position.ok_or_else(|| SqlError::internal("a plan lacks a column"))
    }
}

impl Translator<'_> {
    pub(super) fn new_name(&self, name: &str) -> String {
        format!("{name}#{}", self.names.fetch_add(1, Ordering::Relaxed))
    }

    /// The schema of a table with these columns.
    pub(super) fn new_schema(&self, columns: &[Column]) -> SchemaRef {
        Arc::new(Schema::new(Vec::from_iter(columns.iter().map(|column| {
            Field::new(self.new_name(&column.name), arrow_type(column.ty.oid), true)
        }))))
    }

    pub(super) fn planned_operator(&self, id: u64, rows: f64) -> PlannedOperator {
        PlannedOperator {
            executor: Arc::clone(&self.executor),
            id,
            rows,
        }
    }

    /// A relation over an operator, whose first columns are `columns`. `id` is that of the operator to measure, or 0.
    pub(super) fn source(
        &self,
        input: Operator,
        columns: &[Column],
        (id, rows): (u64, f64),
    ) -> Result<Relation, SqlError> {
        let all = input.schema();
        let named = all.fields().iter().enumerate().map(|(at, field)| {
            Field::new(
                self.new_name(columns.get(at).map_or("column", |column| &column.name)),
                field.data_type().clone(),
                true,
            )
        });
        let (partitions, schema) = (
            partitions_of(&input),
            Arc::new(Schema::new(Vec::from_iter(named))),
        );
        let source = Arc::new(Source {
            input,
            schema,
            operator: self.planned_operator(id, rows),
        });
        Ok(Relation {
            source: Some(Arc::clone(&source)),
            ..Relation::scan("source", source, columns, partitions)?
        })
    }

    /// A relation over the operator that computes `plan`.
    pub(super) fn source_for(&self, plan: &Plan, input: Operator) -> Result<Relation, SqlError> {
        self.source(input, &plan.columns, (plan.id, plan.rows))
    }

    /// Appends the values of `exprs` to a relation, unless they are columns of it. Returns references to them.
    pub(super) fn extend(
        &self,
        relation: &mut Relation,
        mut exprs: Vec<DfExpr>,
    ) -> Result<Vec<DfExpr>, SqlError> {
        let mut all = relation.references();
        for expr in exprs.iter_mut().filter(|expr| expr.try_as_col().is_none()) {
            let name = self.new_name("value");
            all.push(
                std::mem::replace(
                    expr,
                    DfExpr::Column(datafusion::common::Column::new_unqualified(&name)),
                )
                .alias(name),
            );
        }
        relation.project(all)?;
        Ok(exprs)
    }

    /// Makes `columns`, with the values of `exprs`, the only ones of a relation.
    pub(super) fn select(
        &self,
        relation: &mut Relation,
        exprs: Vec<DfExpr>,
        columns: &[Column],
    ) -> Result<(), SqlError> {
        let mut taken = std::collections::HashSet::new();
        let named = exprs
            .into_iter()
            .enumerate()
            .map(|(at, expr)| match expr.try_as_col() {
                Some(column) if taken.insert(column.name.clone()) => expr,
                _ => expr
                    .alias(self.new_name(columns.get(at).map_or("value", |column| &column.name))),
            });
        relation.project(named.collect())?;
        relation.columns = columns.to_vec();
        Ok(())
    }

    /// Ends the nodes that stand for `plan`, and keeps the rows that satisfy `condition`.
    pub(super) fn bound(
        &self,
        mut relation: Relation,
        plan: &Plan,
        condition: Option<DfExpr>,
        passage: Passage,
    ) -> Result<Relation, SqlError> {
        let passage = if super::parallel::has_effects(plan) {
            Passage::Nothing
        } else {
            passage
        };
        relation.push(|input| {
            Boundary::above(
                Arc::unwrap_or_clone(input),
                condition,
                self.planned_operator(plan.id, plan.rows),
                passage,
            )
        })?;
        Ok(relation)
    }

    /// The operator for all columns of a relation. Its partitions must be read concurrently.
    pub(super) async fn partitioned(&self, relation: Relation) -> Result<Operator, SqlError> {
        let spawns = relation.is_parallel && relation.source.is_none();
        let operator = self.planned(relation).await?;
        Ok(if spawns {
            self.on_workers(operator)
        } else {
            operator
        })
    }

    /// [`Self::partitioned`] for a caller that already runs on the workers. The operator still states its order.
    pub(super) async fn planned(&self, relation: Relation) -> Result<Operator, SqlError> {
        if let Some(source) = &relation.source {
            return Ok(source.select(
                (0..source.schema.fields().len()).collect(),
                Arc::clone(&source.schema),
            ));
        }
        let partitions = if relation.is_parallel {
            self.workers()
        } else {
            1
        };
        let operator = self
            .executor
            .cx
            .node_resources
            .optimizer
            .plan(&relation.logical, partitions)
            .await?;
        self.record_choices(&operator);
        Ok(operator)
    }

    /// [`Self::partitioned`] with one partition.
    pub(super) async fn gathered(&self, relation: Relation) -> Result<Operator, SqlError> {
        Ok(self.coalesced(self.partitioned(relation).await?))
    }

    pub(super) fn coalesced(&self, operator: Operator) -> Operator {
        match partitions_of(&operator) {
            1 => operator,
            _ => self.on_workers(Arc::new(CoalescePartitionsExec::new(operator))),
        }
    }

    /// [`Self::gathered`] for the columns `wanted`, with the schema of these.
    pub(super) async fn finish(
        &self,
        mut relation: Relation,
        wanted: &[Column],
    ) -> Result<Operator, SqlError> {
        let mut positions = column_positions(&Slots::new(&relation.columns), wanted)?;
        let source = match relation.source.take() {
            Some(source) => source,
            None => {
                let all = relation.references();
                self.select(
                    &mut relation,
                    positions
                        .iter()
                        .filter_map(|at| all.get(*at).cloned())
                        .collect(),
                    wanted,
                )?;
                positions = (0..wanted.len()).collect();
                let input = self.partitioned(relation).await?;
                Arc::new(Source {
                    schema: input.schema(),
                    input,
                    operator: self.planned_operator(0, 0.0),
                })
            }
        };
        Ok(self.coalesced(source.select(positions, schema_of(wanted))))
    }

    /// Starts an operator at its first poll, and sends its tasks to the workers.
    pub(super) fn on_workers(&self, input: Operator) -> Operator {
        let Some(workers) = self.executor.workers() else {
            return input;
        };
        let properties = unordered(input.schema(), partitions_of(&input));
        Arc::new(CustomExec::new(
            "WorkersExec",
            properties,
            vec![Arc::clone(&input)],
            move |partition, context| {
                let (input, workers) = (Arc::clone(&input), workers.clone());
                let mut batches = lazily(async move { input.execute(partition, context) });
                Ok(
                    stream::poll_fn(move |cx| workers.scope(|| batches.poll_next_unpin(cx)))
                        .boxed(),
                )
            },
        ))
    }
}
