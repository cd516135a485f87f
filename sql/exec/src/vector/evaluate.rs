//! Evaluates a bound expression on a batch of columns.
//!
//! Comparisons, logic and functions with kernels work on whole columns; everything else goes row by row
//! through [`pontoon_plan::eval`]. CASE, COALESCE, AND and OR evaluate an operand that can fail only on the rows
//! that need it, so an error that PostgreSQL would not raise is not raised here.

use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, AsArray, BinaryArray, BooleanArray, Float32Array, Float64Array, RecordBatch,
    Scalar, UInt32Array,
};
use arrow::compute::kernels::{boolean, cmp};
use arrow::compute::{filter_record_batch, interleave, take};
use arrow::datatypes::DataType;
use pontoon_base::error::SqlError;
use pontoon_base::memory_limit;
use pontoon_base::stack::with_stack;
use pontoon_bind::routines::user_function::as_user_call;
use pontoon_bind::tree::{CastKind, ColId, Column, Expr, Subquery, SubqueryId};
use pontoon_plan::eval::{NoRow, Row, SubqueryRows, eval, satisfies};
use pontoon_types::arrow::{arrow_type, build_array, datum_at};
use pontoon_types::column_builder::BytesBuilder;
use pontoon_types::order::sort_key;
use pontoon_types::registry::{Comparison, Function, FunctionBody, VectorFn, Volatility};
use pontoon_types::{Datum, Oid};

use crate::context::ExecContext;
use crate::error::from_arrow;
use crate::rows::Slots;

/// Rows between two interrupt checks in row-wise evaluation; a row may take milliseconds.
const CHECK_ROWS: usize = 16;
/// A longer list is searched row by row, in a hash set.
const COMPARED_ITEMS_MAX: usize = 16;

/// Results of uncorrelated subqueries, by id.
pub type SubqueryResults = Vec<(SubqueryId, Arc<SubqueryRows>)>;

/// Evaluates expressions over batches of one schema.
pub struct Evaluator {
    /// The execution context.
    pub cx: ExecContext,
    /// Maps a column id to its position in the batch.
    pub slots: Slots,
    /// The column types, by position.
    pub types: Vec<Oid>,
    /// Subqueries that were run.
    pub subqueries: SubqueryResults,
}

/// A column or one value for all rows.
enum Value {
    Column(ArrayRef),
    Single(Datum),
}

impl Value {
    fn single(&self) -> Option<Datum> {
        match self {
            Self::Column(_) => None,
            Self::Single(value) => Some(value.clone()),
        }
    }
}

/// One row of a batch.
struct BatchRow<'a> {
    evaluator: &'a Evaluator,
    batch: &'a RecordBatch,
    row: usize,
}

impl Row for BatchRow<'_> {
    fn column(&self, id: ColId) -> Option<Datum> {
        let slot = self.evaluator.slots.get(id)?;
        let column = self.batch.columns().get(slot)?;
        Some(datum_at(
            column.as_ref(),
            self.row,
            *self.evaluator.types.get(slot)?,
        ))
    }

    fn subquery(&self, query: &Subquery) -> Option<Arc<SubqueryRows>> {
        let mut known = self.evaluator.subqueries.iter();
        let found = known.find(|(id, _)| *id == query.id);
        found.map(|(_, rows)| Arc::clone(rows))
    }
}

impl Evaluator {
    /// An evaluator over batches of these columns.
    pub fn new(cx: ExecContext, columns: &[Column], subqueries: SubqueryResults) -> Self {
        Self {
            cx,
            slots: Slots::new(columns),
            types: columns.iter().map(|c| c.ty.oid).collect(),
            subqueries,
        }
    }

    /// The values of an expression.
    pub fn array(&self, expr: &Expr, batch: &RecordBatch) -> Result<ArrayRef, SqlError> {
        let value = self.value(expr, batch)?;
        self.to_array(value, expr.ty().oid, batch.num_rows())
    }

    /// The rows for which all conditions are true.
    pub fn mask(&self, conditions: &[Expr], batch: &RecordBatch) -> Result<BooleanArray, SqlError> {
        let value = self.connective(conditions, false, batch)?;
        let array = self.to_array(value, Oid::BOOL, batch.num_rows())?;
        let array = booleans(&array)?;
        Ok(if array.null_count() == 0 {
            array.clone()
        } else {
            arrow::compute::prep_null_mask_filter(array)
        })
    }

    /// Encodes each value of an expression as bytes that compare as the value does in PostgreSQL.
    pub fn sort_keys(&self, expr: &Expr, batch: &RecordBatch) -> Result<ArrayRef, SqlError> {
        let array = self.array(expr, batch)?;
        let oid = expr.ty().oid;
        let mut out = BytesBuilder::new(array.len());
        let mut bytes = Vec::new();
        for row in 0..array.len() {
            match datum_at(array.as_ref(), row, oid) {
                Datum::Null => out.push(None)?,
                value => {
                    bytes.clear();
                    sort_key::append(&value, oid, &mut bytes);
                    out.push(Some(&bytes))?;
                }
            }
        }
        out.finish()
    }

    fn to_array(&self, value: Value, oid: Oid, rows: usize) -> Result<ArrayRef, SqlError> {
        match value {
            Value::Column(array) => Ok(array),
            Value::Single(value) => build_array(oid, std::iter::repeat_n(&value, rows)),
        }
    }

    fn value(&self, expr: &Expr, batch: &RecordBatch) -> Result<Value, SqlError> {
        // Expressions nest as deep as the parser allows.
        with_stack(|| self.value_inner(expr, batch))
    }

    fn value_inner(&self, expr: &Expr, batch: &RecordBatch) -> Result<Value, SqlError> {
        match expr {
            Expr::Const(..) | Expr::Param(..) => {
                eval(expr, &NoRow, self.cx.eval.as_ref(), &self.cx.params).map(Value::Single)
            }
            Expr::Column(id, _) => self
                .slots
                .get(*id)
                .and_then(|slot| batch.columns().get(slot))
                .map(|column| Value::Column(Arc::clone(column)))
                .ok_or_else(|| SqlError::internal(format!("column {} is not in scope", id.0))),
            Expr::And(items) => self.connective(items, false, batch),
            Expr::Or(items) => self.connective(items, true, batch),
            Expr::Not(arg) => {
                let array = self.array(arg, batch)?;
                let not = boolean::not(booleans(&array)?).map_err(from_arrow)?;
                Ok(Value::Column(Arc::new(not)))
            }
            Expr::IsNull { arg, negated } if !arg.ty().oid.is_record() => {
                let array = self.array(arg, batch)?;
                let kernel = if *negated {
                    boolean::is_not_null
                } else {
                    boolean::is_null
                };
                Ok(Value::Column(Arc::new(
                    kernel(array.as_ref()).map_err(from_arrow)?,
                )))
            }
            Expr::Call {
                function,
                args,
                comparison,
                ty,
            } => {
                if let (Some(comparison), [left, right]) = (comparison, args.as_slice())
                    && let Some(done) = self.compare(*comparison, left, right, batch)?
                {
                    return Ok(done);
                }
                self.call(function, args, ty.oid, batch)
            }
            Expr::Cast {
                arg,
                kind: CastKind::Binary,
                ty,
                ..
            } if arrow_type(arg.ty().oid) == arrow_type(ty.oid)
                && !is_array(arg.ty().oid)
                && !is_array(ty.oid) =>
            {
                self.value(arg, batch)
            }
            Expr::Cast {
                arg,
                kind: CastKind::Function(function),
                ty,
                ..
            } if function.args.len() == 1 || kernel_of(function).is_some() => {
                self.call(function, std::slice::from_ref(arg.as_ref()), ty.oid, batch)
            }
            Expr::ArrayCompare {
                left,
                comparison: Some(comparison),
                array,
                all,
                ..
            } => self
                .compare_with_list(*comparison, left, array, *all, batch)?
                .map_or_else(|| self.by_rows(expr, batch), Ok),
            Expr::Case {
                whens,
                otherwise,
                ty,
            } => self.case(whens, otherwise.as_deref(), ty.oid, batch),
            _ => self.by_rows(expr, batch),
        }
    }

    /// Row by row through the interpreter.
    fn by_rows(&self, expr: &Expr, batch: &RecordBatch) -> Result<Value, SqlError> {
        let (cx, params) = (self.cx.eval.as_ref(), &self.cx.params);
        let mut values = Vec::with_capacity(batch.num_rows());
        for row in 0..batch.num_rows() {
            if row % CHECK_ROWS == CHECK_ROWS - 1 {
                cx.check_cancelled()?;
            }
            values.push(eval(
                expr,
                &BatchRow {
                    evaluator: self,
                    batch,
                    row,
                },
                cx,
                params,
            )?);
        }
        build_array(expr.ty().oid, values.iter()).map(Value::Column)
    }

    /// Calls a function: once if its result is the same for all rows, else by its kernel or for each row.
    fn call(
        &self,
        function: &Function,
        args: &[Expr],
        oid: Oid,
        batch: &RecordBatch,
    ) -> Result<Value, SqlError> {
        let columns = args
            .iter()
            .map(|a| self.value(a, batch))
            .collect::<Result<Vec<_>, _>>()?;
        let (cx, rows) = (self.cx.eval.as_ref(), batch.num_rows());
        if rows > 0
            && function.volatility != Volatility::Volatile
            && as_user_call(function, args).is_none()
            && let Some(singles) = columns
                .iter()
                .map(Value::single)
                .collect::<Option<Vec<_>>>()
        {
            return pontoon_types::call(function, &singles, cx).map(Value::Single);
        }
        if let Some(kernel) = kernel_of(function) {
            let arrays = columns
                .into_iter()
                .zip(args)
                .map(|(value, arg)| self.to_array(value, arg.ty().oid, rows));
            return kernel(cx, &arrays.collect::<Result<Vec<_>, _>>()?, rows).map(Value::Column);
        }
        let mut values = Vec::with_capacity(rows);
        let mut row_args: Vec<Datum> = Vec::with_capacity(args.len());
        for row in 0..batch.num_rows() {
            if row % CHECK_ROWS == CHECK_ROWS - 1 {
                self.cx.eval.check_cancelled()?;
            }
            row_args.clear();
            for (column, arg) in columns.iter().zip(args) {
                row_args.push(match column {
                    Value::Column(array) => {
                        let value = datum_at(array.as_ref(), row, arg.ty().oid);
                        memory_limit::track_allocation(value.estimated_memory())?;
                        value
                    }
                    Value::Single(value) => value.clone(),
                });
            }
            values.push(pontoon_types::call(
                function,
                &row_args,
                self.cx.eval.as_ref(),
            )?);
        }
        build_array(oid, values.iter()).map(Value::Column)
    }

    /// An operand for an Arrow kernel, which would compare the trailing blanks of a `bpchar`.
    fn compared_value(&self, expr: &Expr, batch: &RecordBatch) -> Result<Value, SqlError> {
        Ok(match self.value(expr, batch)? {
            value if !expr.ty().has_blanks() => value,
            Value::Single(value) => Value::Single(value.without_blanks()),
            Value::Column(array) => {
                let trimmed = Vec::from_iter(
                    (0..array.len())
                        .map(|row| datum_at(array.as_ref(), row, Oid::BPCHAR).without_blanks()),
                );
                Value::Column(build_array(Oid::BPCHAR, trimmed.iter())?)
            }
        })
    }

    /// Compares with an Arrow kernel; `None` for types that Arrow does not compare as PostgreSQL does.
    fn compare(
        &self,
        comparison: Comparison,
        left: &Expr,
        right: &Expr,
        batch: &RecordBatch,
    ) -> Result<Option<Value>, SqlError> {
        let (a, b) = (left.ty().oid, right.ty().oid);
        if (a, b) == (Oid::NUMERIC, Oid::NUMERIC) {
            return self
                .compare_numerics(comparison, [left, right], batch)
                .map(Some);
        }
        if !have_kernel(a, b) {
            return Ok(None);
        }
        let (left, right) = (
            self.compared_value(left, batch)?,
            self.compared_value(right, batch)?,
        );
        let rows = batch.num_rows();
        let column = |truths: BooleanArray| Some(Value::Column(Arc::new(truths)));
        if let (Value::Single(_), Value::Single(_)) = (&left, &right) {
            let columns = [
                self.to_array(left, a, rows)?,
                self.to_array(right, b, rows)?,
            ];
            let [l, r] = &columns;
            return compared(comparison, l, false, r, false).map(column);
        }
        let operand = |value: Value, oid: Oid| -> Result<(ArrayRef, bool), SqlError> {
            Ok(match value {
                Value::Column(array) => (array, false),
                Value::Single(value) => (build_array(oid, std::iter::once(&value))?, true),
            })
        };
        let ((l, l_single), (r, r_single)) = (operand(left, a)?, operand(right, b)?);
        compared(comparison, &l, l_single, &r, r_single).map(column)
    }

    /// The bytes of a `numeric` sort as its value does, except for the last two, which are its scale.
    fn compare_numerics(
        &self,
        comparison: Comparison,
        [left, right]: [&Expr; 2],
        batch: &RecordBatch,
    ) -> Result<Value, SqlError> {
        fn key(values: &BinaryArray, row: usize) -> Option<&[u8]> {
            let row = row.min(values.len() - 1);
            Some(
                values
                    .is_valid(row)
                    .then(|| values.value(row))?
                    .split_last_chunk::<2>()?
                    .0,
            )
        }
        let operand = |expr| self.to_array(self.value(expr, batch)?, Oid::NUMERIC, 1);
        let (left, right) = (operand(left)?, operand(right)?);
        let (left, right) = (left.as_binary(), right.as_binary());
        let truths = (0..batch.num_rows())
            .map(|row| Some(satisfies(comparison, key(left, row)?.cmp(key(right, row)?))));
        Ok(Value::Column(Arc::new(BooleanArray::from_iter(truths))))
    }

    /// ANY or ALL of a short list, as one comparison for each item; `None` for other arrays.
    fn compare_with_list(
        &self,
        comparison: Comparison,
        left: &Expr,
        array: &Expr,
        all: bool,
        batch: &RecordBatch,
    ) -> Result<Option<Value>, SqlError> {
        let is_plain = |item: &Expr| {
            matches!(item, Expr::Const(..) | Expr::Param(..))
                && have_kernel(left.ty().oid, item.ty().oid)
        };
        let items = match array {
            Expr::Array { items, .. }
                if items.len() <= COMPARED_ITEMS_MAX && items.iter().all(is_plain) =>
            {
                items
            }
            _ => return Ok(None),
        };
        let column = self.to_array(
            self.compared_value(left, batch)?,
            left.ty().oid,
            batch.num_rows(),
        )?;
        let mut result = BooleanArray::from(vec![all; column.len()]);
        for item in items {
            let item = self.to_array(self.compared_value(item, batch)?, item.ty().oid, 1)?;
            let next = compared(comparison, &column, false, &item, true)?;
            let join = if all {
                boolean::and_kleene
            } else {
                boolean::or_kleene
            };
            result = join(&result, &next).map_err(from_arrow)?;
        }
        Ok(Some(Value::Column(Arc::new(result))))
    }

    /// AND or OR. `decisive` is the operand value that decides the result: false for AND, true for OR.
    fn connective(
        &self,
        items: &[Expr],
        decisive: bool,
        batch: &RecordBatch,
    ) -> Result<Value, SqlError> {
        let rows = batch.num_rows();
        let mut state: Option<BooleanArray> = None;
        for item in items {
            let Some(before) = state else {
                state = Some(booleans(&self.array(item, batch)?)?.clone());
                continue;
            };
            // Rows that are not decided.
            let mut undecided = if decisive {
                !before.values()
            } else {
                before.values().clone()
            };
            if let Some(nulls) = before.nulls() {
                undecided = &undecided | &!nulls.inner();
            }
            let undecided = BooleanArray::new(undecided, None);
            let undecided_count = undecided.true_count();
            if undecided_count == 0 {
                return Ok(Value::Column(Arc::new(before)));
            }
            let next = if undecided_count == rows || is_infallible(item) {
                booleans(&self.array(item, batch)?)?.clone()
            } else {
                let subset = filter_record_batch(batch, &undecided).map_err(from_arrow)?;
                let found = self.array(item, &subset)?;
                booleans(&scattered(&found, &undecided)?)?.clone()
            };
            let joined = if decisive {
                boolean::or_kleene(&before, &next)
            } else {
                boolean::and_kleene(&before, &next)
            };
            state = Some(joined.map_err(from_arrow)?);
        }
        Ok(match state {
            Some(array) => Value::Column(Arc::new(array)),
            None => Value::Single(Datum::Bool(!decisive)),
        })
    }

    fn case(
        &self,
        whens: &[(Expr, Expr)],
        otherwise: Option<&Expr>,
        oid: Oid,
        batch: &RecordBatch,
    ) -> Result<Value, SqlError> {
        let rows = batch.num_rows();
        let null = build_array(oid, std::iter::once(&Datum::Null))?;
        let mut parts: Vec<ArrayRef> = vec![null];
        // For each row, which of `parts` has its result and at what index; initially the NULL.
        let mut sources = vec![(0_usize, 0_usize); rows];
        let mut unmatched: Vec<usize> = (0..rows).collect();
        let always = Expr::Const(Datum::Bool(true), pontoon_types::PgType::new(Oid::BOOL));
        let last = otherwise.map(|o| (&always, o));
        for (condition, result) in whens.iter().map(|(c, r)| (c, r)).chain(last) {
            if unmatched.is_empty() {
                break;
            }
            let subset = take_rows(batch, &unmatched)?;
            let truth = self.array(condition, &subset)?;
            let truth = booleans(&truth)?;
            let (mut hit, mut rest) = (Vec::new(), Vec::new());
            for (i, row) in unmatched.iter().enumerate() {
                if truth.is_valid(i) && truth.value(i) {
                    &mut hit
                } else {
                    &mut rest
                }
                .push(*row);
            }
            unmatched = rest;
            if hit.is_empty() {
                continue;
            }
            let values = self.array(result, &take_rows(batch, &hit)?)?;
            for (i, row) in hit.iter().enumerate() {
                if let Some(source) = sources.get_mut(*row) {
                    *source = (parts.len(), i);
                }
            }
            parts.push(values);
        }
        let parts: Vec<&dyn Array> = parts.iter().map(AsRef::as_ref).collect();
        interleave(&parts, &sources)
            .map(Value::Column)
            .map_err(from_arrow)
    }
}

fn kernel_of(function: &Function) -> Option<VectorFn> {
    match function.body {
        FunctionBody::Scalar { vector, .. } => vector,
        _ => None,
    }
}

/// Whether Arrow compares values of these types as PostgreSQL does.
fn have_kernel(a: Oid, b: Oid) -> bool {
    let is_integer = |oid| matches!(oid, Oid::INT2 | Oid::INT4 | Oid::INT8);
    // `FixedSizeBinary(12)` is timetz.
    let is_native =
        |oid| !sort_key::needs_key(oid) && arrow_type(oid) != DataType::FixedSizeBinary(12);
    (is_integer(a) && is_integer(b))
        || (arrow_type(a) == arrow_type(b) && is_native(a) && is_native(b))
}

fn is_array(oid: Oid) -> bool {
    pontoon_types::registry::registry()
        .type_info(oid)
        .is_some_and(|t| t.element != Oid::INVALID)
}

/// Whether an expression can be evaluated on rows that do not need it: comparisons of columns and
/// constants never fail.
fn is_infallible(expr: &Expr) -> bool {
    match expr {
        Expr::Const(..) | Expr::Param(..) | Expr::Column(..) => true,
        Expr::Call {
            args,
            comparison: Some(_),
            ..
        }
        | Expr::And(args)
        | Expr::Or(args) => args.iter().all(is_infallible),
        Expr::Not(arg) | Expr::IsNull { arg, .. } | Expr::IsBool { arg, .. } => is_infallible(arg),
        _ => false,
    }
}

fn booleans(array: &ArrayRef) -> Result<&BooleanArray, SqlError> {
    array
        .as_any()
        .downcast_ref::<BooleanArray>()
        .ok_or_else(|| SqlError::internal("a condition is not boolean"))
}

fn take_rows(batch: &RecordBatch, rows: &[usize]) -> Result<RecordBatch, SqlError> {
    if rows.len() == batch.num_rows() {
        return Ok(batch.clone());
    }
    let indices: UInt32Array = rows
        .iter()
        .map(|r| u32::try_from(*r).unwrap_or(u32::MAX))
        .collect::<Vec<_>>()
        .into();
    let columns = batch
        .columns()
        .iter()
        .map(|c| take(c.as_ref(), &indices, None))
        .collect::<Result<Vec<_>, _>>()
        .map_err(from_arrow)?;
    let options = arrow::array::RecordBatchOptions::new().with_row_count(Some(rows.len()));
    RecordBatch::try_new_with_options(batch.schema(), columns, &options).map_err(from_arrow)
}

/// Scatters `values` to the rows where `mask` is true; other rows are NULL.
fn scattered(values: &ArrayRef, mask: &BooleanArray) -> Result<ArrayRef, SqlError> {
    let mut next = 0_u32;
    let indices: UInt32Array = mask
        .iter()
        .map(|m| {
            (m == Some(true)).then(|| {
                next += 1;
                next - 1
            })
        })
        .collect();
    take(values.as_ref(), &indices, None).map_err(from_arrow)
}

/// Runs a comparison kernel. A side marked `_single` holds one value for all rows; at most one side is.
fn compared(
    comparison: Comparison,
    left: &ArrayRef,
    left_single: bool,
    right: &ArrayRef,
    right_single: bool,
) -> Result<BooleanArray, SqlError> {
    if left.data_type() != right.data_type() {
        let widened =
            |integers| arrow::compute::cast(integers, &DataType::Int64).map_err(from_arrow);
        return compared(
            comparison,
            &widened(left)?,
            left_single,
            &widened(right)?,
            right_single,
        );
    }
    // In PostgreSQL -0 equals 0 and every NaN is the largest value; Arrow orders both by their sign.
    let (left, right) = (&canonical_floats(left), &canonical_floats(right));
    let kernel = match comparison {
        Comparison::Eq => cmp::eq,
        Comparison::Ne => cmp::neq,
        Comparison::Lt => cmp::lt,
        Comparison::Le => cmp::lt_eq,
        Comparison::Gt => cmp::gt,
        Comparison::Ge => cmp::gt_eq,
    };
    let done = match (left_single, right_single) {
        (true, _) => kernel(&Scalar::new(left), right),
        (_, true) => kernel(left, &Scalar::new(right)),
        _ => kernel(left, right),
    };
    done.map_err(from_arrow)
}

fn canonical_floats(array: &ArrayRef) -> ArrayRef {
    // Adding zero turns -0 into +0; NaN is canonicalized to its positive form.
    if let Some(floats) = array.as_any().downcast_ref::<Float64Array>() {
        Arc::new(floats.unary::<_, arrow::datatypes::Float64Type>(|v| {
            if v.is_nan() { f64::NAN.abs() } else { v + 0.0 }
        }))
    } else if let Some(floats) = array.as_any().downcast_ref::<Float32Array>() {
        Arc::new(floats.unary::<_, arrow::datatypes::Float32Type>(|v| {
            if v.is_nan() { f32::NAN.abs() } else { v + 0.0 }
        }))
    } else {
        Arc::clone(array)
    }
}
