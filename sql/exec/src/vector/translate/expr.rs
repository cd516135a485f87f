//! Translates a bound expression to one call of a function whose arguments are the columns that it uses.
//!
//! DataFusion thus knows which columns an expression needs, and cannot change how or for which rows it is evaluated.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::common::Result as DfResult;
use datafusion::logical_expr::{
    ColumnarValue, Expr as DfExpr, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility, cast,
};
use pontoon_base::error::SqlError;
use pontoon_base::interrupt;
use pontoon_bind::analysis::walk::{is_volatile, is_volatile_rel};
use pontoon_bind::tree::{ColId, Column, Expr, Subquery};
use pontoon_plan::free;
use pontoon_types::PgType;

use super::descent::Translator;
use super::relation::Relation;
use crate::context::ExecContext;
use crate::error::into_datafusion;
use crate::rows::{Env, Slots};
use crate::vector::columns::Columns;
use crate::vector::evaluate::{Evaluator, SubqueryResults};
use crate::vector::form::Form;

/// The columns and the results of subqueries for the expressions of one operator.
pub(super) struct Scope<'a> {
    cx: &'a ExecContext,
    columns: Vec<(Column, DfExpr)>,
    subqueries: SubqueryResults,
}

impl Translator<'_> {
    /// Runs the subqueries of `exprs`, which are over the columns of `inputs`. `None` if the row engine must evaluate
    /// them: a subquery is correlated, or eager evaluation or the order of calls would be observable.
    pub(super) async fn scope(
        &self,
        inputs: &[&Relation],
        exprs: Vec<&Expr>,
    ) -> Result<Option<Scope<'_>>, SqlError> {
        let mut queries = Vec::new();
        exprs
            .iter()
            .for_each(|expr| free::subqueries(expr, &mut queries));
        let by_row =
            |query: &&Subquery| !free::of_subquery(query).is_empty() || is_volatile_rel(&query.rel);
        // Batch evaluation finishes one call for all rows before the next call.
        if pontoon_plan::are_calls_ordered(exprs) || queries.iter().any(by_row) {
            return Ok(None);
        }
        let (mut subqueries, slots) = (SubqueryResults::new(), Slots::default());
        for query in queries.into_iter().filter(|_| !self.is_dry) {
            match self
                .executor
                .subquery(query, &Env::new(&slots, &[], None))
                .await
            {
                Ok(rows) => subqueries.push((query.id, rows)),
                // The row engine raises the error only if a row needs the subquery. A context shows that
                // the error comes from a function.
                Err(e) if e.is_data_error() || e.context.is_some() => return Ok(None),
                Err(e) => return Err(e),
            }
        }
        let columns = inputs
            .iter()
            .flat_map(|input| input.columns.iter().cloned().zip(input.references()))
            .collect();
        Ok(Some(Scope {
            cx: &self.executor.cx,
            columns,
            subqueries,
        }))
    }

    /// A column of type `ty` in another form.
    pub(super) fn in_form(
        &self,
        column: DfExpr,
        ty: PgType,
        form: Form,
    ) -> Result<DfExpr, SqlError> {
        let own = Column {
            id: ColId(0),
            name: "".into(),
            ty,
            collation: pontoon_bind::tree::Derivation::default(),
        };
        Scope {
            cx: &self.executor.cx,
            columns: vec![(own, column)],
            subqueries: Vec::new(),
        }
        .expr(&Expr::Column(ColId(0), ty), form)
    }
}

impl Scope<'_> {
    fn column(&self, id: ColId) -> Result<&(Column, DfExpr), SqlError> {
        let found = self.columns.iter().rfind(|(column, _)| column.id == id);
        found.ok_or_else(|| SqlError::internal(format!("column {} is not in scope", id.0)))
    }

    pub(super) fn values(&self, exprs: &[Expr]) -> Result<Vec<DfExpr>, SqlError> {
        exprs
            .iter()
            .map(|expr| self.expr(expr, Form::Plain))
            .collect()
    }

    pub(super) fn expr(&self, expr: &Expr, form: Form) -> Result<DfExpr, SqlError> {
        let data_type = form.data_type(expr.ty().oid);
        if let Some(id) = crate::vector::evaluate::as_column(expr) {
            let (column, reference) = self.column(id)?;
            match form {
                Form::Plain | Form::Widened
                    if Form::Plain.data_type(column.ty.oid) == data_type =>
                {
                    return Ok(reference.clone());
                }
                Form::Widened => return Ok(cast(reference.clone(), data_type)),
                _ => {}
            }
        }
        let used = expr
            .columns()
            .into_iter()
            .map(|id| self.column(id).cloned())
            .collect::<Result<Vec<_>, _>>()?;
        let (columns, args): (Vec<_>, Vec<_>) = used.into_iter().unzip();
        let volatility = if is_volatile(expr) {
            Volatility::Volatile
        } else {
            Volatility::Stable
        };
        let function = BoundFunction {
            evaluator: Evaluator::new(self.cx.clone(), &columns, self.subqueries.clone()),
            expr: expr.clone(),
            form,
            signature: Signature::user_defined(volatility),
        };
        Ok(ScalarUDF::from(function).call(args))
    }
}

/// A bound expression as a function of its columns, and of any further ones. Equality is by identity.
struct BoundFunction {
    evaluator: Evaluator,
    expr: Expr,
    form: Form,
    signature: Signature,
}

impl fmt::Debug for BoundFunction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl PartialEq for BoundFunction {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for BoundFunction {}

impl Hash for BoundFunction {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name().hash(state);
    }
}

impl ScalarUDFImpl for BoundFunction {
    fn name(&self) -> &'static str {
        match self.form {
            Form::Plain | Form::Widened => "expression",
            Form::SortKey | Form::Normalized => "key",
            Form::Mask => "condition",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> DfResult<Vec<DataType>> {
        Ok(types.to_vec())
    }

    fn return_type(&self, _: &[DataType]) -> DfResult<DataType> {
        Ok(self.form.data_type(self.expr.ty().oid))
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> DfResult<ColumnarValue> {
        let rows = call.number_rows;
        let columns = Columns {
            arrays: call
                .args
                .into_iter()
                .map(|arg| arg.into_array(rows))
                .collect::<DfResult<_>>()?,
            rows,
        };
        // Check here, because a join without matches keeps evaluating its condition and emits no batch.
        let values = interrupt::check()
            .and_then(|()| self.evaluator.cx.eval.check_cancelled())
            .and_then(|()| match (&self.form, &self.expr) {
                (Form::Mask, Expr::And(conditions)) if rows > 0 => {
                    Ok(Arc::new(self.evaluator.mask(conditions, &columns, None)?) as _)
                }
                _ => self.evaluator.array(&self.expr, &columns),
            });
        values
            .and_then(|values| self.form.apply(values, self.expr.ty().oid))
            .map(ColumnarValue::Array)
            .map_err(into_datafusion)
    }
}
