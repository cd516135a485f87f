//! Translates DISTINCT and the set operations, as groupings, which spill.

use std::sync::Arc;

use datafusion::common::ScalarValue;
use datafusion::functions_aggregate::count::count_udaf;
use datafusion::logical_expr::{LogicalPlan, Union, lit};
use futures::{StreamExt, stream};
use pontoon_base::error::SqlError;
use pontoon_bind::analysis::same::same;
use pontoon_bind::tree::{Column, Expr, SetOp};
use pontoon_plan::node::{Op, Plan};

use super::aggregate::{Call, Grouping};
use super::descent::{Order, Translator, unexpected};
use super::relation::Relation;
use crate::rows::Slots;
use crate::vector::form::Form;
use crate::vector::operators::CustomExec;
use crate::vector::operators::boundary::{Boundary, Passage};
use crate::vector::operators::custom::{lazily, schema_of, unordered};
use crate::vector::operators::runs::{RunStarts, copies, first_of_equal, first_of_runs};

/// A union with more inputs reads them in turn. DataFusion runs all their partitions at once.
const CONCURRENT_INPUTS_MAX: usize = 32;

impl Translator<'_> {
    pub(super) async fn set_operation(
        &self,
        plan: &Plan,
        order: Order,
    ) -> Result<Relation, SqlError> {
        let (op, all, sides) = match &plan.op {
            Op::SetOp {
                op,
                all,
                left,
                right,
            } => (*op, *all, vec![&**left, &**right]),
            Op::Append { branches, .. } if self.is_dry => {
                (SetOp::Union, true, branches.iter().collect())
            }
            Op::Append {
                branches, pruning, ..
            } => (
                SetOp::Union,
                true,
                self.executor
                    .cx
                    .selected_branches(branches, pruning.as_deref(), None),
            ),
            _ => return Err(unexpected()),
        };
        let (order, mut inputs) = (
            if (op, all) == (SetOp::Union, true) {
                order
            } else {
                Order::Any
            },
            Vec::new(),
        );
        for (number, side) in sides.iter().enumerate() {
            let mut input = self.translate(side, order).await?;
            if op != SetOp::Union {
                self.extend(
                    &mut input,
                    [0, 1]
                        .map(|own| lit(ScalarValue::Boolean((own == number).then_some(true))))
                        .into(),
                )?;
            }
            inputs.push(input);
        }
        let rows = sides.iter().map(|side| side.rows).sum();
        if (op, all) == (SetOp::Union, true) {
            return self
                .union(inputs, &plan.columns, order, (plan.id, rows))
                .await;
        }
        let mut both = self.union(inputs, &plan.columns, order, (0, rows)).await?;
        if op == SetOp::Union {
            return self.distinct_rows(plan, both);
        }
        let mut keys = both.references();
        let calls = keys
            .split_off(plan.columns.len())
            .into_iter()
            .map(|side| Call::new(count_udaf(), side))
            .collect();
        self.group(
            &mut both,
            Grouping {
                keys: keys
                    .into_iter()
                    .zip(plan.columns.iter().map(|column| column.ty))
                    .collect(),
                calls,
            },
            &plan.columns,
        )?;
        self.source_for(plan, copies(self.partitioned(both).await?, op, all))
    }

    /// The rows of all inputs, whose first columns become `columns`.
    async fn union(
        &self,
        mut inputs: Vec<Relation>,
        columns: &[Column],
        order: Order,
        (id, rows): (u64, f64),
    ) -> Result<Relation, SqlError> {
        let is_concurrent = order == Order::Any
            && (2..=CONCURRENT_INPUTS_MAX).contains(&inputs.len())
            && inputs.iter().any(|input| input.is_parallel);
        if is_concurrent && let Some(mut last) = inputs.pop() {
            // A dynamic filter finds its column in each input by one name.
            let names =
                Vec::from_iter((0..last.references().len()).map(|at| {
                    self.new_name(columns.get(at).map_or("side", |column| &column.name))
                }));
            for input in inputs.iter_mut().chain([&mut last]) {
                input.project(
                    input
                        .references()
                        .into_iter()
                        .zip(&names)
                        .map(|(column, name)| column.alias(name))
                        .collect(),
                )?;
            }
            last.push(|last| {
                Union::try_new(
                    inputs
                        .iter()
                        .map(|input| Arc::clone(&input.logical))
                        .chain([last])
                        .collect(),
                )
                .map(LogicalPlan::Union)
            })?;
            inputs.iter().for_each(|input| last.include(input));
            last.push(|union| {
                Boundary::above(
                    Arc::unwrap_or_clone(union),
                    None,
                    self.planned_operator(id, rows),
                    Passage::ColumnsAndRows,
                )
            })?;
            last.columns = columns.to_vec();
            return Ok(last);
        }
        let mut operators = Vec::new();
        for input in inputs {
            operators.push(self.gathered(input).await?);
        }
        let schema = operators
            .first()
            .map_or_else(|| schema_of(columns), |first| first.schema());
        let append = CustomExec::new(
            "AppendExec",
            unordered(schema, 1),
            operators.clone(),
            move |_, context| {
                let started = stream::iter(operators.clone()).flat_map(move |input| {
                    let context = Arc::clone(&context);
                    lazily(async move { input.execute(0, context) })
                });
                Ok(started.boxed())
            },
        );
        self.source(Arc::new(append), columns, (id, rows))
    }

    fn distinct_rows(&self, plan: &Plan, mut input: Relation) -> Result<Relation, SqlError> {
        if plan.columns.is_empty() {
            input.limit(0, Some(1))?;
        } else {
            let keys = input
                .references()
                .into_iter()
                .zip(plan.columns.iter().map(|column| column.ty))
                .collect();
            self.group(
                &mut input,
                Grouping {
                    keys,
                    calls: Vec::new(),
                },
                &plan.columns,
            )?;
        }
        self.bound(input, plan, None, Passage::ColumnsAndRows)
    }

    pub(super) async fn distinct(
        &self,
        plan: &Plan,
        input: &Plan,
        on: &[Expr],
    ) -> Result<Relation, SqlError> {
        if on.is_empty() {
            return self.distinct_rows(plan, self.translate(input, Order::Any).await?);
        }
        let (mut below, slots) = (
            self.translate(input, Order::Repeatable).await?,
            Slots::new(&input.columns),
        );
        let position = |key: &Expr| {
            if let Expr::Column(id, _) = key {
                slots.get(*id)
            } else {
                None
            }
        };
        let Some(positions) = on.iter().map(position).collect::<Option<Vec<_>>>() else {
            return self.by_all_rows(plan, vec![below]).await;
        };
        if !is_sorted_by(input, on) {
            let keys = positions
                .iter()
                .filter_map(|at| input.columns.get(*at).cloned())
                .collect();
            return self.source_for(
                plan,
                first_of_equal(&self.executor, self.gathered(below).await?, keys, positions),
            );
        }
        let columns = below.references();
        let keys = positions.iter().zip(on).filter_map(|(at, key)| {
            Some(self.in_form(
                columns.get(*at)?.clone(),
                key.ty(),
                Form::for_equality(key.ty()),
            ))
        });
        let keys = self.extend(&mut below, keys.collect::<Result<_, _>>()?)?;
        let starts = RunStarts::new(
            keys.iter()
                .map(|key| below.position(key))
                .collect::<Result<_, _>>()?,
        );
        let mut first =
            self.source_for(plan, first_of_runs(self.gathered(below).await?, starts))?;
        first.keep_columns()?;
        Ok(first)
    }
}

/// Whether the rows that are equal in `on` follow each other.
fn is_sorted_by(plan: &Plan, on: &[Expr]) -> bool {
    let Op::Sort { keys, .. } = &plan.op else {
        return false;
    };
    let leading = keys
        .iter()
        .take_while(|key| on.iter().any(|own| same(own, &key.expr)));
    on.iter()
        .all(|own| leading.clone().any(|key| same(own, &key.expr)))
}
