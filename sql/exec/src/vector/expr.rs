//! Adapts a bound expression to a DataFusion physical expression.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arrow::array::RecordBatch;
use arrow::datatypes::{DataType, Schema};
use datafusion::common::Result;
use datafusion::logical_expr::ColumnarValue;
use datafusion::physical_expr::PhysicalExpr;
use pontoon_bind::tree::Expr;
use pontoon_types::arrow::arrow_type;
use serde::{Deserialize, Serialize};

use super::evaluate::Evaluator;
use crate::error::into_datafusion;

/// The output representation of an expression.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Form {
    /// The values.
    Plain,
    /// Each value encoded as bytes that compare as the value does in PostgreSQL.
    SortKey,
    /// Integers as int8.
    Widened,
    /// Booleans with NULL turned into false, for filters.
    Mask,
}

/// A bound expression for DataFusion. Equality is by identity.
pub struct VectorExpr {
    evaluator: Arc<Evaluator>,
    expr: Arc<Expr>,
    form: Form,
    id: u64,
}

static NEXT_ID: AtomicU64 = AtomicU64::new(0);

impl VectorExpr {
    /// An expression over the evaluator's columns.
    pub fn physical(
        evaluator: Arc<Evaluator>,
        expr: Arc<Expr>,
        form: Form,
    ) -> Arc<dyn PhysicalExpr> {
        Arc::new(Self {
            evaluator,
            expr,
            form,
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
        })
    }
}

impl fmt::Debug for VectorExpr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "expression {}", self.id)
    }
}

impl fmt::Display for VectorExpr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "expression {}", self.id)
    }
}

impl PartialEq for VectorExpr {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id
    }
}

impl Eq for VectorExpr {}

impl Hash for VectorExpr {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.id.hash(state);
    }
}

impl PhysicalExpr for VectorExpr {
    fn data_type(&self, _: &Schema) -> Result<DataType> {
        Ok(match self.form {
            Form::Plain => arrow_type(self.expr.ty().oid),
            Form::SortKey => DataType::Binary,
            Form::Widened => DataType::Int64,
            Form::Mask => DataType::Boolean,
        })
    }

    fn nullable(&self, _: &Schema) -> Result<bool> {
        Ok(true)
    }

    fn evaluate(&self, batch: &RecordBatch) -> Result<ColumnarValue> {
        // Check here, because a join without matches keeps evaluating its condition and emits no batch.
        let checked = self.evaluator.cx.eval.check_cancelled();
        checked.map_err(into_datafusion)?;
        let array = match self.form {
            Form::Plain => self.evaluator.array(&self.expr, batch),
            Form::SortKey => self.evaluator.sort_keys(&self.expr, batch),
            Form::Widened => {
                let array = self
                    .evaluator
                    .array(&self.expr, batch)
                    .map_err(into_datafusion)?;
                return Ok(ColumnarValue::Array(arrow::compute::cast(
                    &array,
                    &DataType::Int64,
                )?));
            }
            Form::Mask => self
                .evaluator
                .mask(std::slice::from_ref(self.expr.as_ref()), batch)
                .map(|m| Arc::new(m) as _),
        };
        array.map(ColumnarValue::Array).map_err(into_datafusion)
    }

    fn children(&self) -> Vec<&Arc<dyn PhysicalExpr>> {
        Vec::new()
    }

    fn with_new_children(
        self: Arc<Self>,
        _: Vec<Arc<dyn PhysicalExpr>>,
    ) -> Result<Arc<dyn PhysicalExpr>> {
        Ok(self)
    }

    fn fmt_sql(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
