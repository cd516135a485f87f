//! Translates the operators that the row engine runs: whole subplans, or one operator over DataFusion's batches.

use pontoon_base::error::SqlError;
use pontoon_plan::node::{Engine, Plan};
use pontoon_plan::prune::children_mut;

use super::descent::Translator;
use super::relation::Relation;
use crate::vector::operators::Operator;
use crate::vector::operators::bridge::{Input, bridge};

impl Translator<'_> {
    /// A subplan with all its inputs.
    pub(super) fn on_row_engine(&self, plan: &Plan) -> Result<Relation, SqlError> {
        // It measures itself.
        self.source(
            bridge(&self.executor, plan.clone(), Vec::new(), false),
            &plan.columns,
            (0, plan.rows),
        )
    }

    /// An operator that runs for each batch of its first input.
    pub(super) async fn by_batches(
        &self,
        plan: &Plan,
        input: Relation,
    ) -> Result<Relation, SqlError> {
        self.bridged(plan, vec![self.partitioned(input).await?], true)
    }

    /// An operator that needs all rows of its inputs.
    pub(super) async fn by_all_rows(
        &self,
        plan: &Plan,
        inputs: Vec<Relation>,
    ) -> Result<Relation, SqlError> {
        let mut gathered = Vec::new();
        for input in inputs {
            gathered.push(self.gathered(input).await?);
        }
        self.bridged(plan, gathered, false)
    }

    pub(super) fn bridged(
        &self,
        plan: &Plan,
        inputs: Vec<Operator>,
        by_batch: bool,
    ) -> Result<Relation, SqlError> {
        // Its batches are measured, not its runs.
        let mut copy = Plan {
            id: 0,
            engine: Engine::Rows,
            ..plan.clone()
        };
        let inputs = children_mut(&mut copy)
            .into_iter()
            .zip(inputs)
            .map(|(input, exec)| Input::replacing(input, exec))
            .collect();
        self.source_for(plan, bridge(&self.executor, copy, inputs, by_batch))
    }
}
