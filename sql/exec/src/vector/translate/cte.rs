//! Translates WITH and its references. A large CTE is kept as batches, which spill; the row engine converts them if it
//! reads them.

use std::sync::Arc;

use futures::{FutureExt, StreamExt, TryFutureExt};
use pontoon_base::error::SqlError;
use pontoon_plan::node::{Engine, Op, Plan};

use super::descent::{Order, Translator, on_ample_stack, unexpected};
use super::relation::Relation;
use crate::error::{from_datafusion, into_datafusion};
use crate::rows::Executor;
use crate::vector::operators::CustomExec;
use crate::vector::operators::custom::{lazily, schema_of, unordered};
use crate::vector::rows_of;
use crate::vector::store::BatchStore;

impl Translator<'_> {
    /// A recursive CTE under a LIMIT goes to the row engine, which can end the recursion once it has enough rows.
    pub(super) async fn with(&self, plan: &Plan, order: Order) -> Result<Relation, SqlError> {
        let Op::With {
            cte,
            query,
            recursive,
            body,
            ..
        } = &plan.op
        else {
            return Err(unexpected());
        };
        match recursive {
            None => self.define(*cte, query).await?,
            Some(_) if matches!(body.op, Op::Limit { .. }) => return self.on_row_engine(plan),
            Some(_) if self.is_dry => {}
            Some(_) => {
                // Running it with a trivial body materializes the CTE.
                let mut without_body = Plan {
                    columns: Vec::new(),
                    id: 0,
                    engine: Engine::Rows,
                    ..plan.clone()
                };
                if let Op::With { body, .. } = &mut without_body.op {
                    **body = Plan::new(Op::Unit, Vec::new(), 1.0);
                }
                self.executor.run(&without_body, None, None).await?;
            }
        }
        self.translate(body, order).await
    }

    async fn define(&self, cte: u32, query: &Plan) -> Result<(), SqlError> {
        let is_deferred = query.is_vectorized() && self.executor.may_defer_cte();
        let own = self.executor.for_cte(is_deferred);
        let operator = Translator::new(&own, query, self.is_dry)
            .whole(&query.columns)
            .await?;
        if self.is_dry {
            return Ok(());
        }
        let resources = Arc::clone(&own.cx.node_resources);
        let batches = on_ample_stack(async move {
            let batches = operator
                .execute(0, resources.task_context())
                .map_err(from_datafusion)?;
            BatchStore::of(&resources, batches).await
        });
        let (batches, columns) = (batches.shared(), query.columns.clone());
        if !is_deferred {
            batches.clone().await?;
        }
        let rows = batches
            .clone()
            .map(move |store| rows_in(&own, store?, &columns));
        self.executor.defer_cte(cte, rows, Some(batches));
        Ok(())
    }

    pub(super) fn cte_scan(
        &self,
        plan: &Plan,
        cte: u32,
        positions: &[usize],
    ) -> Result<Relation, SqlError> {
        let Some(batches) = self.executor.batches_of(cte) else {
            return self.on_row_engine(plan);
        };
        let positions = Arc::<[usize]>::from(positions);
        let scan = CustomExec::new(
            "CteScanExec",
            unordered(schema_of(&plan.columns), 1),
            Vec::new(),
            move |_, _| {
                let positions = Arc::clone(&positions);
                let projected = move |store: Arc<BatchStore>| {
                    store
                        .stream()
                        .map(move |batch| Ok(batch?.project(&positions)?))
                };
                Ok(lazily(
                    batches.clone().map_ok(projected).map_err(into_datafusion),
                ))
            },
        );
        self.source_for(plan, Arc::new(scan))
    }
}

fn rows_in(
    executor: &Executor,
    store: Arc<BatchStore>,
    columns: &[pontoon_bind::tree::Column],
) -> Result<Vec<crate::rows::Values>, SqlError> {
    let mut rows = Vec::new();
    for batch in store.batches() {
        let batch = batch?;
        executor.reserve_rows(batch.num_rows(), columns.len())?;
        rows_of(batch.columns(), batch.num_rows(), columns, &mut rows)?;
    }
    Ok(rows)
}
