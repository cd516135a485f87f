//! [`Source`]: an operator that is planned already, as a table of another logical plan.

use std::fmt;
use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::{Result, project_schema};
use datafusion::logical_expr::{Expr, TableType};
use futures::StreamExt;

use super::boundary::PlannedOperator;
use super::custom::{CustomExec, Operator, batch_with};

pub(crate) struct Source {
    pub(crate) input: Operator,
    /// The columns of `input` under the names of the other plan.
    pub(crate) schema: SchemaRef,
    pub(crate) operator: PlannedOperator,
}

impl Source {
    /// An operator with the columns at `positions`, as `schema`.
    pub(crate) fn select(&self, positions: Vec<usize>, schema: SchemaRef) -> Operator {
        let (operator, positions) = (self.operator.clone(), Arc::<[usize]>::from(positions));
        let selected = CustomExec::over(
            "SourceExec",
            Arc::clone(&schema),
            Arc::clone(&self.input),
            move |batches| {
                let (schema, positions) = (Arc::clone(&schema), Arc::clone(&positions));
                let batches = operator.observed(batches).map(move |batch| {
                    let batch = batch?;
                    batch_with(
                        &schema,
                        positions
                            .iter()
                            .filter_map(|at| batch.columns().get(*at).cloned())
                            .collect(),
                        batch.num_rows(),
                    )
                });
                batches.boxed()
            },
        );
        Arc::new(selected.with_estimate(self.operator.rows))
    }
}

impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.input.name())
    }
}

#[async_trait]
impl TableProvider for Source {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Temporary
    }

    async fn scan(
        &self,
        _: &dyn Session,
        projection: Option<&Vec<usize>>,
        _: &[Expr],
        _: Option<usize>,
    ) -> Result<Operator> {
        let positions = projection
            .cloned()
            .unwrap_or_else(|| (0..self.schema.fields().len()).collect());
        Ok(self.select(positions, project_schema(&self.schema, projection)?))
    }
}
