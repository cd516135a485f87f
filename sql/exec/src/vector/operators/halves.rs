//! [`AggregateHalves`]: an aggregate of which several tasks compute partial groups, and another merges them.

use std::ops::Range;
use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use datafusion::common::Result;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};
use futures::StreamExt;

use super::custom::{CustomExec, Operator};

#[derive(Clone)]
pub(crate) struct AggregateHalves {
    pub(crate) partial: Arc<AggregateExec>,
    /// For each column of the result, its position among the keys and calls of `partial`.
    pub(crate) results: Vec<usize>,
}

impl AggregateHalves {
    /// The schema of the partial groups, and the positions of their keys.
    pub(crate) fn partial_schema(&self) -> (SchemaRef, Range<usize>) {
        (
            self.partial.schema(),
            0..self.partial.group_expr().expr().len(),
        )
    }

    /// The result for the partial groups of any tasks.
    pub(crate) fn merge(&self, partials: Operator) -> Result<Operator> {
        let Self { partial, results } = self.clone();
        let merged = AggregateExec::try_new(
            AggregateMode::Final,
            partial.group_expr().as_final(),
            partial.aggr_expr().to_vec(),
            partial.filter_expr().to_vec(),
            partials,
            partial.input_schema(),
        )?;
        let schema = Arc::new(merged.schema().project(&results)?);
        Ok(Arc::new(CustomExec::over(
            "ProjectionExec",
            schema,
            Arc::new(merged),
            move |batches| {
                let results = results.clone();
                batches
                    .map(move |batch| Ok(batch?.project(&results)?))
                    .boxed()
            },
        )))
    }
}
