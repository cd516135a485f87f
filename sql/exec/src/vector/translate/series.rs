//! Translates a long `generate_series` of integers to an operator that makes one batch at a time.

use std::sync::Arc;

use arrow::array::{ArrayRef, Int64Array};
use arrow::compute::cast;
use futures::{StreamExt, stream};
use pontoon_base::error::SqlError;
use pontoon_base::memory_limit;
use pontoon_bind::tree::Expr;
use pontoon_plan::eval::{NoRow, eval};
use pontoon_plan::node::Plan;
use pontoon_types::arrow::arrow_type;

use super::descent::Translator;
use super::relation::Relation;
use crate::vector::batch_size::BATCH_ROWS;
use crate::vector::operators::CustomExec;
use crate::vector::operators::custom::{batch_with, schema_of, unordered};

impl Translator<'_> {
    /// `args` are the constant start, stop and step of `plan`.
    pub(super) fn series(&self, plan: &Plan, args: &[Expr]) -> Result<Relation, SqlError> {
        let cx = &self.executor.cx;
        let numbers = args
            .iter()
            .map(|arg| {
                eval(arg, &NoRow, cx.eval.as_ref(), &cx.params)
                    .ok()?
                    .as_i64()
            })
            .collect::<Option<Vec<_>>>();
        let (start, stop, step, column) = match (numbers.as_deref(), plan.columns.as_slice()) {
            (Some(&[start, stop]), [column]) => (start, stop, 1, column),
            (Some(&[start, stop, step]), [column]) if step != 0 => (start, stop, step, column),
            // The function itself handles NULL and raises errors.
            _ => return self.on_row_engine(plan),
        };
        let (schema, ty) = (schema_of(&plan.columns), arrow_type(column.ty.oid));
        let properties = unordered(Arc::clone(&schema), 1);
        // Expressions may make each row long.
        let rows = memory_limit::scaled(BATCH_ROWS);
        let operator = CustomExec::new("SeriesExec", properties, Vec::new(), move |_, _| {
            let mut values =
                std::iter::successors(Some(start), move |value| value.checked_add(step))
                    .take_while(move |value| {
                        if step > 0 {
                            *value <= stop
                        } else {
                            *value >= stop
                        }
                    })
                    .fuse();
            let arrays = std::iter::repeat_with(move || {
                Int64Array::from(Vec::from_iter(values.by_ref().take(rows)))
            });
            let (schema, ty) = (Arc::clone(&schema), ty.clone());
            let batches = arrays
                .take_while(|array| !array.is_empty())
                .map(move |array| {
                    let column: ArrayRef = cast(&array, &ty)?;
                    batch_with(&schema, vec![column], array.len())
                });
            Ok(stream::iter(batches).boxed())
        });
        self.source_for(plan, Arc::new(operator))
    }
}
