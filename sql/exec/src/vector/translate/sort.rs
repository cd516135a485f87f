//! Translates sorts and limits.

use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use arrow::array::Int64Array;
use arrow::datatypes::DataType;
use datafusion::common::Result as DfResult;
use datafusion::logical_expr::{
    ColumnarValue, Expr as DfExpr, LogicalPlan, LogicalPlanBuilder, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature, Sort, SortExpr, Volatility,
};
use pontoon_base::error::SqlError;
use pontoon_bind::tree::{Expr, SortKey};
use pontoon_plan::node::{Op, Plan};

use super::descent::{Order, Translator, unexpected};
use super::relation::Relation;
use crate::stages::Top;
use crate::vector::evaluate::is_infallible;
use crate::vector::form::Form;
use crate::vector::operators::boundary::Passage;

/// Largest limit for an in-memory top-N. Larger limits use a full sort, which can spill.
const TOP_N_ROWS_MAX: usize = 100_000;

impl Relation {
    /// Sorts by columns. Nothing but projections may follow in the same logical plan.
    pub(super) fn sort(
        &mut self,
        expr: Vec<SortExpr>,
        fetch: Option<usize>,
    ) -> Result<(), SqlError> {
        match expr.is_empty() {
            true => Ok(()),
            false => self.push(|input| Ok(LogicalPlan::Sort(Sort { expr, input, fetch }))),
        }
    }

    pub(super) fn limit(&mut self, offset: u64, limit: Option<u64>) -> Result<(), SqlError> {
        // DataFusion adds them, as a signed number.
        let size = |rows: u64| usize::try_from(rows.min(1 << 61)).unwrap_or(usize::MAX);
        self.push(|input| {
            LogicalPlanBuilder::new_from_arc(input)
                .limit(size(offset), limit.map(size))?
                .build()
        })
    }
}

impl Translator<'_> {
    /// Sorts for a consumer that needs only the first `fetch` rows; it may return more.
    pub(super) async fn sort(
        &self,
        plan: &Plan,
        mut input: Relation,
        keys: &[SortKey],
        fetch: Option<u64>,
    ) -> Result<Relation, SqlError> {
        let Some(scope) = self
            .scope(&[&input], keys.iter().map(|key| &key.expr).collect())
            .await?
        else {
            return self.by_all_rows(plan, vec![input]).await;
        };
        let values = keys
            .iter()
            .map(|key| scope.expr(&key.expr, Form::for_order(key.expr.ty())));
        let values = self.extend(&mut input, values.collect::<Result<_, _>>()?)?;
        let fetch = fetch
            .and_then(|rows| usize::try_from(rows).ok())
            .filter(|rows| *rows <= TOP_N_ROWS_MAX);
        input.sort(
            values
                .into_iter()
                .zip(keys)
                .map(|(value, key)| value.sort(!key.descending, key.nulls_first))
                .collect(),
            fetch,
        )?;
        input.keep_columns()?;
        self.source_for(plan, self.gathered(input).await?)
    }

    /// Appends a column that numbers the rows. As the last key, it makes a sort stable.
    pub(super) fn number_rows(&self, relation: &mut Relation) -> Result<DfExpr, SqlError> {
        let call = ScalarUDF::from(Ordinal {
            next: AtomicI64::new(0),
            signature: Signature::nullary(Volatility::Volatile),
        })
        .call(Vec::new());
        self.extend(relation, vec![call])?
            .pop()
            .ok_or_else(unexpected)
    }

    /// LIMIT and OFFSET; a sort, a scan or plan fragments below produce only the rows that are needed.
    pub(super) async fn limit(&self, plan: &Plan) -> Result<Relation, SqlError> {
        let Op::Limit {
            input,
            limit,
            offset,
            with_ties,
            ..
        } = &plan.op
        else {
            return Err(unexpected());
        };
        if with_ties.is_some() {
            return self
                .by_all_rows(plan, vec![self.translate(input, Order::Repeatable).await?])
                .await;
        }
        let is_known =
            |count: &&Expr| !self.is_dry || matches!(count, Expr::Const(..) | Expr::Param(..));
        let (limit, offset) = match self
            .executor
            .limit_and_offset(
                limit.as_ref().filter(is_known),
                offset.as_ref().filter(is_known),
                None,
            )
            .await
        {
            Err(_) if self.is_dry => (None, 0),
            counts => counts?,
        };
        if limit == Some(0) {
            // DataFusion's top-N sort rejects a limit of 0, and no input should be read.
            return self.on_row_engine(&Plan {
                id: plan.id,
                ..Plan::new(Op::Empty, plan.columns.clone(), 0.0)
            });
        }
        let wanted = limit.map(|rows| rows.saturating_add(offset));
        self.executor.register_subplans(input);
        let mut below = match &input.op {
            Op::Sort {
                input: sorted,
                keys,
            } if input.is_vectorized() => {
                self.sort(
                    input,
                    self.first_rows(sorted, keys, wanted, Order::Any).await?,
                    keys,
                    wanted,
                )
                .await?
            }
            Op::Scan(scan) if scan.filter.is_empty() => self.scan(input, Order::Repeatable)?,
            _ => {
                self.first_rows(input, &[], wanted, Order::Repeatable)
                    .await?
            }
        };
        below.limit(offset, limit)?;
        self.bound(below, plan, None, Passage::Columns)
    }

    /// Rows of `plan` that include its first `wanted` in the order of `keys`. Each plan fragment returns its own.
    async fn first_rows(
        &self,
        plan: &Plan,
        keys: &[SortKey],
        wanted: Option<u64>,
        order: Order,
    ) -> Result<Relation, SqlError> {
        if let Some(limit) = wanted.filter(|_| plan.is_vectorized())
            && let Some(gathered) = self
                .distributed(
                    plan,
                    order,
                    Some(Top {
                        keys: keys.to_vec(),
                        limit,
                    }),
                )
                .await?
        {
            return Ok(gathered);
        }
        let rows = self.translate(plan, order).await?;
        match &plan.op {
            // PostgreSQL computes these for all rows. Whether the sort's dynamic filter hides an error would depend on timing.
            Op::Project { exprs, .. } if !keys.is_empty() && !exprs.iter().all(is_infallible) => {
                self.bound(
                    rows,
                    &Plan::new(Op::Empty, Vec::new(), plan.rows),
                    None,
                    Passage::Columns,
                )
            }
            _ => Ok(rows),
        }
    }
}

/// Counts the rows that it is evaluated for. Equality is by identity.
#[derive(Debug)]
struct Ordinal {
    next: AtomicI64,
    signature: Signature,
}

impl PartialEq for Ordinal {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for Ordinal {}

impl Hash for Ordinal {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name().hash(state);
    }
}

impl ScalarUDFImpl for Ordinal {
    fn name(&self) -> &'static str {
        "ordinal"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> DfResult<DataType> {
        Ok(DataType::Int64)
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> DfResult<ColumnarValue> {
        let rows = call.number_rows as i64;
        let first = self.next.fetch_add(rows, Ordering::Relaxed);
        Ok(ColumnarValue::Array(Arc::new(
            Int64Array::from_iter_values(first..first + rows),
        )))
    }
}
