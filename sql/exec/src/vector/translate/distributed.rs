//! Translates both ends of an exchange: a subplan that runs in stages, the fragment of a task, and that task's inputs.

use std::ops::Range;
use std::sync::Arc;

use arrow::datatypes::{Field, Schema, SchemaRef};
use datafusion::common::Result as DfResult;
use datafusion::logical_expr::Expr as DfExpr;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::aggregate::AggregateExprBuilder;
use datafusion::physical_expr::expressions::{Column as DfColumn, lit};
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode, PhysicalGroupBy};
use datafusion::physical_plan::empty::EmptyExec;
use futures::FutureExt;
use futures::future::BoxFuture;
use pontoon_base::error::SqlError;
use pontoon_bind::tree::Column;
use pontoon_plan::node::{Op, Plan};

use super::aggregate::Call;
use super::descent::{Order, Translator, on_ample_stack, unexpected};
use super::relation::Relation;
use crate::error::from_datafusion;
use crate::stages::{self, Delivery, Output, Top};
use crate::vector::form::Form;
use crate::vector::operators::boundary::Boundary;
use crate::vector::operators::custom::schema_of;
use crate::vector::operators::first::first_value;
use crate::vector::operators::halves::AggregateHalves;
use crate::vector::operators::key_set::WantedKeys;
use crate::vector::operators::received::ReceivedTable;
use crate::vector::operators::{CustomExec, Operator};

/// The schema of a stage that returns rows, and the positions of the keys of its shuffle.
pub(crate) fn stage_schema(columns: &[Column], output: &Output) -> (SchemaRef, Range<usize>) {
    let mut fields = schema_of(columns).fields().to_vec();
    if let Output::Rows(keys) = output {
        fields.extend(keys.iter().enumerate().map(|(at, (key, form))| {
            Arc::new(Field::new(
                format!("key{at}"),
                form.data_type(key.ty().oid),
                true,
            ))
        }));
    }
    let keys = columns.len()..fields.len();
    (Arc::new(Schema::new(fields)), keys)
}

impl Translator<'_> {
    /// The rows of a plan, or some that include its `top` ones; `None` if this node computes its root.
    pub(super) async fn distributed(
        &self,
        plan: &Plan,
        order: Order,
        top: Option<Top>,
    ) -> Result<Option<Relation>, SqlError> {
        let Some(cut) = stages::cut(
            self,
            plan,
            Delivery {
                is_in_key_order: order != Order::Any,
                top,
            },
        ) else {
            return Ok(None);
        };
        let mut local = Vec::new();
        for (stage, input) in cut.local_inputs() {
            local.push((
                stage,
                self.finish(self.translate(input, Order::Any).await?, &input.columns)
                    .await?,
            ));
        }
        let (rows, id) = stages::gather(self, plan, cut, local).boxed().await?;
        self.source(rows, &plan.columns, (id, plan.rows)).map(Some)
    }

    /// The operator of a task, with one partition. It may leave out the rows that lack one of the `wanted` keys.
    pub(crate) fn stage<'a>(
        &'a self,
        output: &'a Output,
        wanted: &'a [WantedKeys],
    ) -> BoxFuture<'a, Result<Operator, SqlError>> {
        on_ample_stack(async move {
            let keys = match output {
                Output::OrderedRows => return self.whole(&self.root.columns).await,
                Output::PartialGroups => {
                    let below = self.translate(input_of(self.root)?, Order::Any).await?;
                    return Ok(
                        self.sent(self.halves(self.root, below, Some(wanted)).await?.partial)
                    );
                }
                Output::Rows(keys) => keys,
            };
            let mut rows = self.translate(self.root, Order::Any).await?;
            rows.keep_columns()?;
            let mut columns = rows.references();
            self.offer(&mut rows, &columns, wanted)?;
            let scope = self
                .scope(&[&rows], Vec::new())
                .await?
                .ok_or_else(unexpected)?;
            for (key, form) in keys {
                columns.push(scope.expr(key, *form)?);
            }
            self.select(&mut rows, columns, &self.root.columns)?;
            Ok(self.sent(self.planned(rows).await?))
        })
    }

    /// Merges the partitions of a task. Each first combines its short batches, since every batch wakes other threads.
    fn sent(&self, rows: Operator) -> Operator {
        self.coalesced(Arc::new(CustomExec::over(
            "CombineExec",
            rows.schema(),
            rows,
            stages::in_full_batches,
        )))
    }

    /// Offers the scans of a relation the keys that are wanted of `columns`.
    fn offer(
        &self,
        relation: &mut Relation,
        columns: &[DfExpr],
        wanted: &[WantedKeys],
    ) -> Result<(), SqlError> {
        let named = Vec::from_iter(wanted.iter().filter_map(|keys| {
            Some((
                columns.get(keys.column)?.try_as_col()?.name.clone(),
                keys.clone(),
            ))
        }));
        match named.is_empty() {
            true => Ok(()),
            false => relation.push(|input| {
                Boundary::offering(
                    Arc::unwrap_or_clone(input),
                    self.planned_operator(0, self.root.rows),
                    named,
                )
            }),
        }
    }

    /// The rows that this task gets from a stage.
    pub(super) async fn received(&self, plan: &Plan, stage: usize) -> Result<Relation, SqlError> {
        let input = Arc::clone(self.stage_inputs.get(&stage).ok_or_else(unexpected)?);
        let halves = match &input.aggregate {
            Some(aggregate) => Some(self.halves_of(aggregate).await?),
            None => None,
        };
        let partitions = self.partitions_for(plan.rows);
        let table = ReceivedTable {
            input,
            halves,
            schema: self.new_schema(&plan.columns),
            operator: self.planned_operator(plan.id, plan.rows),
            partitions,
        };
        Relation::scan("received", Arc::new(table), &plan.columns, partitions)
    }

    /// The halves of an aggregate whose partial groups other tasks compute.
    pub(crate) async fn halves_of(&self, plan: &Plan) -> Result<AggregateHalves, SqlError> {
        let columns = &input_of(plan)?.columns;
        let no_rows = self.source(
            Arc::new(EmptyExec::new(schema_of(columns))),
            columns,
            (0, 0.0),
        )?;
        self.halves(plan, no_rows, None).boxed().await
    }

    /// A logical plan cannot end in a partial aggregate, so that is put above the planned input. Without `wanted`,
    /// it will not run, and the input is not planned.
    async fn halves(
        &self,
        plan: &Plan,
        mut below: Relation,
        wanted: Option<&[WantedKeys]>,
    ) -> Result<AggregateHalves, SqlError> {
        let functions = self.functions(plan).ok_or_else(unexpected)?;
        let grouping = self
            .grouping(plan, &functions, &mut below)
            .await?
            .ok_or_else(unexpected)?;
        let forms = grouping
            .keys
            .iter()
            .map(|(key, ty)| self.in_form(key.clone(), *ty, Form::for_equality(*ty)));
        let compared = self.extend(&mut below, forms.collect::<Result<_, _>>()?)?;
        let (keys, mut calls) = (
            Vec::from_iter(grouping.keys.into_iter().map(|(key, _)| key)),
            grouping.calls,
        );
        let mut results = Vec::from_iter(0..keys.len() + calls.len());
        for ((key, _), result) in keys
            .iter()
            .zip(&compared)
            .zip(&mut results)
            .filter(|((key, compared), _)| key != compared)
        {
            *result = keys.len() + calls.len();
            calls.push(Call::new(first_value(), key.clone()));
        }
        let input = match wanted {
            Some(wanted) => {
                // A key in another form has several spellings, of which a filter could drop only some.
                let plain = Vec::from_iter(
                    wanted
                        .iter()
                        .filter(|own| keys.get(own.column) == compared.get(own.column))
                        .cloned(),
                );
                self.offer(&mut below, &keys, &plain)?;
                let operands = Vec::from_iter(
                    calls
                        .iter()
                        .flat_map(|call| call.args.iter().chain(&call.filter))
                        .chain(&compared),
                );
                below.project(
                    below
                        .references()
                        .into_iter()
                        .filter(|column| operands.contains(&column))
                        .collect(),
                )?;
                self.planned(below).await?
            }
            None => Arc::new(EmptyExec::new(Arc::clone(below.logical.schema().inner()))),
        };
        Ok(AggregateHalves {
            partial: partial_over(input, &compared, calls).map_err(from_datafusion)?,
            results,
        })
    }
}

fn input_of(aggregate: &Plan) -> Result<&Plan, SqlError> {
    match &aggregate.op {
        Op::Aggregate { input, .. } => Ok(input),
        _ => Err(unexpected()),
    }
}

/// The partial aggregate of `input`. Its operands are columns, or the constant of `count(*)`.
fn partial_over(input: Operator, keys: &[DfExpr], all: Vec<Call>) -> DfResult<Arc<AggregateExec>> {
    let (schema, mut names) = (input.schema(), (0..).map(|at| format!("result{at}")));
    let physical = |operand: &DfExpr| -> DfResult<Arc<dyn PhysicalExpr>> {
        Ok(match operand.try_as_col() {
            Some(column) => Arc::new(DfColumn::new_with_schema(&column.name, &schema)?),
            None => lit(true),
        })
    };
    let keys = keys
        .iter()
        .zip(names.by_ref())
        .map(|(key, name)| Ok((physical(key)?, name)))
        .collect::<DfResult<_>>()?;
    let (mut calls, mut filters) = (Vec::new(), Vec::new());
    for (call, name) in all.into_iter().zip(names) {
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
