//! Evaluates a bound expression on a batch of columns.
//!
//! Comparisons, logic and functions with kernels work on whole columns; everything else goes row by row
//! through [`pontoon_plan::eval`]. CASE, COALESCE, AND and OR evaluate an operand that can fail only on the rows
//! that need it, so an error that PostgreSQL would not raise is not raised here.

use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, BooleanArray, BooleanBufferBuilder, NullArray, UInt32Array, new_empty_array,
};
use arrow::buffer::BooleanBuffer;
use arrow::compute::kernels::boolean;
use arrow::compute::{interleave, take};
use pontoon_base::error::SqlError;
use pontoon_base::memory_limit;
use pontoon_base::stack::with_stack;
use pontoon_bind::analysis::walk::is_volatile;
use pontoon_bind::tree::{CastKind, ColId, Column, Expr, Subquery, SubqueryId, SubqueryKind};
use pontoon_plan::all_hold;
use pontoon_plan::cost::comparison_of;
use pontoon_plan::eval::{NoRow, Row, SubqueryRows, eval};
use pontoon_types::arrow::{arrow_type, build_array, datum_at};
use pontoon_types::registry::{Comparison, Function, FunctionBody, VectorFn, Volatility};
use pontoon_types::{Datum, Oid};

use super::columns::Columns;
use super::compare::{LIST_ITEMS_MAX, compared, compared_with_list, have_kernel};
use super::form::{booleans, mask_of};
use crate::context::ExecContext;
use crate::error::from_arrow;
use crate::rows::Slots;

/// Rows between two interrupt checks in row-wise evaluation; a row may take milliseconds.
const CHECK_ROWS: usize = 16;
/// An operand that cannot fail is evaluated on all rows, unless only one in this many needs it.
const FEW_ROWS_SHARE: usize = 16;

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
    /// The operand of a kernel, which has one row for a single value.
    fn operand(&self, oid: Oid) -> Result<ArrayRef, SqlError> {
        match self {
            Self::Column(array) => Ok(Arc::clone(array)),
            Self::Single(value) => build_array(oid, std::iter::once(value)),
        }
    }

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
    batch: &'a Columns,
    row: usize,
}

impl Row for BatchRow<'_> {
    fn column(&self, id: ColId) -> Option<Datum> {
        let slot = self.evaluator.slots.get(id)?;
        let column = self.batch.arrays.get(slot)?;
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
    pub fn array(&self, expr: &Expr, batch: &Columns) -> Result<ArrayRef, SqlError> {
        if batch.rows == 0 {
            return Ok(new_empty_array(&arrow_type(expr.ty().oid)));
        }
        let value = self.value(expr, batch)?;
        self.to_array(value, expr.ty().oid, batch.rows)
    }

    /// The rows for which all conditions are true, among those of `wanted`, if given.
    pub fn mask(
        &self,
        conditions: &[Expr],
        batch: &Columns,
        wanted: Option<BooleanArray>,
    ) -> Result<BooleanArray, SqlError> {
        let value = match self.connective(conditions, false, batch, wanted.clone()) {
            Err(error)
                if error.is_data_error()
                    && conditions.len() > 1
                    && !conditions.iter().any(is_volatile) =>
            {
                return self.mask_by_rows(conditions, batch, wanted.as_ref());
            }
            value => value?,
        };
        Ok(mask_of(booleans(&self.to_array(
            value,
            Oid::BOOL,
            batch.rows,
        )?)?))
    }

    /// [`Self::mask`] without the errors of rows that a later condition excludes.
    fn mask_by_rows(
        &self,
        conditions: &[Expr],
        batch: &Columns,
        wanted: Option<&BooleanArray>,
    ) -> Result<BooleanArray, SqlError> {
        let (cx, params) = (self.cx.eval.as_ref(), &self.cx.params);
        let mut truths = BooleanBufferBuilder::new(batch.rows);
        for row in 0..batch.rows {
            if row % CHECK_ROWS == 0 {
                cx.check_cancelled()?;
            }
            let values = BatchRow {
                evaluator: self,
                batch,
                row,
            };
            let is_wanted = wanted.is_none_or(|wanted| wanted.value(row));
            truths.append(is_wanted && all_hold(conditions, &values, cx, params)?);
        }
        Ok(truths.finish().into())
    }

    /// The columns that `expr` uses, at these rows.
    fn subset(
        &self,
        expr: &Expr,
        batch: &Columns,
        rows: &UInt32Array,
    ) -> Result<Columns, SqlError> {
        let used = Vec::from_iter(
            expr.columns()
                .into_iter()
                .filter_map(|id| self.slots.get(id)),
        );
        let column = |(at, all): (usize, &ArrayRef)| match used.contains(&at) {
            _ if rows.len() == batch.rows => Ok(Arc::clone(all)),
            true => take(all, rows, None).map_err(from_arrow),
            false => Ok(Arc::new(NullArray::new(rows.len())) as _),
        };
        Ok(Columns {
            arrays: batch
                .arrays
                .iter()
                .enumerate()
                .map(column)
                .collect::<Result<_, _>>()?,
            rows: rows.len(),
        })
    }

    fn to_array(&self, value: Value, oid: Oid, rows: usize) -> Result<ArrayRef, SqlError> {
        match value {
            Value::Column(array) => Ok(array),
            Value::Single(value) => build_array(oid, std::iter::repeat_n(&value, rows)),
        }
    }

    fn value(&self, expr: &Expr, batch: &Columns) -> Result<Value, SqlError> {
        // Expressions nest as deep as the parser allows.
        with_stack(|| self.value_inner(expr, batch))
    }

    fn value_inner(&self, expr: &Expr, batch: &Columns) -> Result<Value, SqlError> {
        match expr {
            Expr::Const(..) | Expr::Param(..) => {
                eval(expr, &NoRow, self.cx.eval.as_ref(), &self.cx.params).map(Value::Single)
            }
            Expr::Column(id, _) => self
                .slots
                .get(*id)
                .and_then(|slot| batch.arrays.get(slot))
                .map(|column| Value::Column(Arc::clone(column)))
                .ok_or_else(|| SqlError::internal(format!("column {} is not in scope", id.0))),
            Expr::And(items) => self.connective(items, false, batch, None),
            Expr::Or(items) => self.connective(items, true, batch, None),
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
                function, args, ty, ..
            } => {
                if let (Some(comparison), [left, right]) = (comparison_of(expr), args.as_slice())
                    && let Some(done) = self.compare(comparison, left, right, batch)?
                {
                    return Ok(done);
                }
                self.call(function, args, ty.oid, batch)
            }
            Expr::Cast { arg, .. } if keeps_values(expr) => self.value(arg, batch),
            Expr::Cast {
                arg,
                kind: CastKind::Function(function),
                ty,
                ..
            } if function.args.len() == 1 || kernel_of(function).is_some() => {
                self.call(function, std::slice::from_ref(arg.as_ref()), ty.oid, batch)
            }
            Expr::Subquery(query)
                if matches!(
                    query.kind,
                    SubqueryKind::Scalar | SubqueryKind::Exists | SubqueryKind::Array
                ) =>
            {
                self.first_row(expr, batch).map(Value::Single)
            }
            Expr::ArrayCompare { .. } | Expr::Subquery(_) => self
                .compare_with_list(expr, batch)?
                .map_or_else(|| self.by_rows(expr, batch), Ok),
            Expr::Case {
                whens,
                otherwise,
                ty,
            } => self.case(whens, otherwise.as_deref(), ty.oid, batch),
            Expr::Coalesce(items, ty) => self.coalesce(items, ty.oid, batch),
            _ => self.by_rows(expr, batch),
        }
    }

    fn first_row(&self, expr: &Expr, batch: &Columns) -> Result<Datum, SqlError> {
        eval(
            expr,
            &BatchRow {
                evaluator: self,
                batch,
                row: 0,
            },
            self.cx.eval.as_ref(),
            &self.cx.params,
        )
    }

    /// Row by row through the interpreter.
    fn by_rows(&self, expr: &Expr, batch: &Columns) -> Result<Value, SqlError> {
        let (cx, params) = (self.cx.eval.as_ref(), &self.cx.params);
        let mut values = Vec::with_capacity(batch.rows);
        for row in 0..batch.rows {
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
        batch: &Columns,
    ) -> Result<Value, SqlError> {
        let columns = args
            .iter()
            .map(|a| self.value(a, batch))
            .collect::<Result<Vec<_>, _>>()?;
        let (cx, rows) = (self.cx.eval.as_ref(), batch.rows);
        if function.volatility != Volatility::Volatile
            && let Some(singles) = columns
                .iter()
                .map(Value::single)
                .collect::<Option<Vec<_>>>()
        {
            return pontoon_types::call(function, &singles, cx).map(Value::Single);
        }
        if let Some(kernel) = kernel_of(function) {
            let arrays = columns
                .iter()
                .zip(args)
                .map(|(value, arg)| value.operand(arg.ty().oid));
            if let Some(done) = kernel(cx, &arrays.collect::<Result<Vec<_>, _>>()?, rows)? {
                return Ok(Value::Column(done));
            }
        }
        let mut values = Vec::with_capacity(rows);
        let mut row_args: Vec<Datum> = Vec::with_capacity(args.len());
        for row in 0..batch.rows {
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
    fn compared_value(&self, expr: &Expr, batch: &Columns) -> Result<Value, SqlError> {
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
        batch: &Columns,
    ) -> Result<Option<Value>, SqlError> {
        let (a, b) = (left.ty().oid, right.ty().oid);
        if !have_kernel(a, b) {
            return Ok(None);
        }
        let (left, right) = (
            self.compared_value(left, batch)?,
            self.compared_value(right, batch)?,
        );
        let left = match right {
            Value::Single(_) => self.to_array(left, a, batch.rows)?,
            Value::Column(_) => left.operand(a)?,
        };
        Ok(Some(Value::Column(Arc::new(compared(
            comparison,
            &left,
            &right.operand(b)?,
            batch.rows,
        )?))))
    }

    /// ANY or ALL of a list or a subquery with the same items for all rows; `None` for others.
    fn compare_with_list(&self, expr: &Expr, batch: &Columns) -> Result<Option<Value>, SqlError> {
        let is_plain = |item: &Expr| matches!(item, Expr::Const(..) | Expr::Param(..));
        let (left, comparison, all, oid, items) = match expr {
            Expr::ArrayCompare {
                left,
                comparison: Some(comparison),
                array,
                all,
                ..
            } => {
                let is_fixed = is_plain(array)
                    || matches!(&**array, Expr::Array { items, .. } if items.len() <= LIST_ITEMS_MAX && items.iter().all(is_plain));
                let Some(Datum::Array(list)) =
                    is_fixed.then(|| self.first_row(array, batch)).transpose()?
                else {
                    return Ok(None);
                };
                (
                    &**left,
                    comparison,
                    all,
                    list.element,
                    Vec::from_iter(list.items.iter().take(LIST_ITEMS_MAX + 1).cloned()),
                )
            }
            Expr::Subquery(query)
                if let SubqueryKind::Compare {
                    left,
                    comparison,
                    all,
                    ..
                } = &query.kind
                    && let ([left], [column]) = (left.as_slice(), query.columns.as_slice())
                    && let Some((_, found)) =
                        self.subqueries.iter().find(|(id, _)| *id == query.id) =>
            {
                (
                    left,
                    comparison,
                    all,
                    column.ty.oid,
                    Vec::from_iter(
                        found
                            .rows
                            .iter()
                            .flatten()
                            .take(LIST_ITEMS_MAX + 1)
                            .cloned(),
                    ),
                )
            }
            _ => return Ok(None),
        };
        // The interpreter evaluates `left` again if the kernel declines.
        if items.len() > LIST_ITEMS_MAX || !have_kernel(left.ty().oid, oid) || is_volatile(left) {
            return Ok(None);
        }
        let items = Vec::from_iter(items.into_iter().map(|item| {
            if oid == Oid::BPCHAR {
                item.without_blanks()
            } else {
                item
            }
        }));
        let values = self.to_array(self.compared_value(left, batch)?, left.ty().oid, batch.rows)?;
        Ok(
            compared_with_list(*comparison, &values, &build_array(oid, items.iter())?, *all)?
                .map(|truths| Value::Column(Arc::new(truths))),
        )
    }

    /// AND or OR. `decisive` is the operand value that decides the result: false for AND, true for OR. `state` is
    /// the value of any earlier operands.
    fn connective(
        &self,
        items: &[Expr],
        decisive: bool,
        batch: &Columns,
        mut state: Option<BooleanArray>,
    ) -> Result<Value, SqlError> {
        let rows = batch.rows;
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
            let next = if undecided_count == rows
                || (undecided_count > rows / FEW_ROWS_SHARE && is_infallible(item))
            {
                booleans(&self.array(item, batch)?)?.clone()
            } else {
                let needed = UInt32Array::from_iter_values(undecided.values().set_indices_u32());
                scattered(
                    booleans(&self.array(item, &self.subset(item, batch, &needed)?)?)?,
                    &needed,
                    rows,
                )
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
        batch: &Columns,
    ) -> Result<Value, SqlError> {
        let mut choice = Choice::new(oid, batch.rows)?;
        for (condition, result) in whens
            .iter()
            .map(|(condition, result)| (Some(condition), result))
            .chain(otherwise.map(|result| (None, result)))
        {
            let truths = match condition {
                _ if choice.open.is_empty() => break,
                Some(condition) => Some(mask_of(booleans(
                    &self.array(condition, &self.subset(condition, batch, &choice.open)?)?,
                )?)),
                None => None,
            };
            let rows = choice.close(|at| truths.as_ref().is_none_or(|truths| truths.value(at)));
            choice.assign(
                &rows,
                self.array(result, &self.subset(result, batch, &rows)?)?,
            );
        }
        choice.finish()
    }

    fn coalesce(&self, items: &[Expr], oid: Oid, batch: &Columns) -> Result<Value, SqlError> {
        let mut choice = Choice::new(oid, batch.rows)?;
        for item in items {
            let rows = choice.open.clone();
            let values = self.array(item, &self.subset(item, batch, &rows)?)?;
            let nulls = values.logical_nulls();
            choice.close(|at| nulls.as_ref().is_none_or(|nulls| nulls.is_valid(at)));
            choice.assign(&rows, values);
        }
        choice.finish()
    }
}

/// The result of an expression that takes each row's value from one of its operands.
struct Choice {
    /// The rows without a value so far.
    open: UInt32Array,
    parts: Vec<ArrayRef>,
    /// For each row, which of `parts` has its value and at what index; initially a NULL.
    sources: Vec<(usize, usize)>,
}

impl Choice {
    fn new(oid: Oid, rows: usize) -> Result<Self, SqlError> {
        Ok(Self {
            open: UInt32Array::from_iter_values(0..u32::try_from(rows).unwrap_or(u32::MAX)),
            parts: vec![build_array(oid, std::iter::once(&Datum::Null))?],
            sources: vec![(0, 0); rows],
        })
    }

    /// Removes and returns the open rows at whose index among them `is_decided` holds.
    fn close(&mut self, is_decided: impl Fn(usize) -> bool) -> UInt32Array {
        let (mut decided, mut open) = (
            Vec::with_capacity(self.open.len()),
            Vec::with_capacity(self.open.len()),
        );
        for (at, row) in self.open.values().iter().enumerate() {
            if is_decided(at) {
                &mut decided
            } else {
                &mut open
            }
            .push(*row);
        }
        self.open = open.into();
        decided.into()
    }

    fn assign(&mut self, rows: &UInt32Array, values: ArrayRef) {
        for (at, row) in rows.values().iter().enumerate() {
            if let Some(source) = self.sources.get_mut(*row as usize) {
                *source = (self.parts.len(), at);
            }
        }
        self.parts.push(values);
    }

    fn finish(self) -> Result<Value, SqlError> {
        interleave(
            &Vec::from_iter(self.parts.iter().map(AsRef::as_ref)),
            &self.sources,
        )
        .map(Value::Column)
        .map_err(from_arrow)
    }
}

/// Whether an expression is a cast that leaves the Arrow column as it is.
fn keeps_values(expr: &Expr) -> bool {
    match expr {
        Expr::Cast {
            kind: CastKind::Collate(_),
            ..
        } => true,
        Expr::Cast {
            arg,
            kind: CastKind::Binary,
            ty,
            ..
        } => {
            arrow_type(arg.ty().oid) == arrow_type(ty.oid)
                && !is_array(arg.ty().oid)
                && !is_array(ty.oid)
        }
        _ => false,
    }
}

/// The column whose values an expression has.
pub(super) fn as_column(mut expr: &Expr) -> Option<ColId> {
    loop {
        match expr {
            Expr::Column(id, _) => return Some(*id),
            Expr::Cast { arg, .. } if keeps_values(expr) => expr = arg,
            _ => return None,
        }
    }
}

fn kernel_of(function: &Function) -> Option<VectorFn> {
    match function.body {
        FunctionBody::Scalar { vector, .. } => vector,
        _ => None,
    }
}

fn is_array(oid: Oid) -> bool {
    pontoon_types::registry::registry()
        .type_info(oid)
        .is_some_and(|t| t.element != Oid::INVALID)
}

/// Whether an expression can be evaluated on rows that do not need it: comparisons of columns and
/// constants never fail.
pub(super) fn is_infallible(expr: &Expr) -> bool {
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
        Expr::Cast { arg, .. } => keeps_values(expr) && is_infallible(arg),
        _ => false,
    }
}

/// A column of `count` rows with `truths` at `rows`, and false elsewhere.
fn scattered(truths: &BooleanArray, rows: &UInt32Array, count: usize) -> BooleanArray {
    let spread = |bits: &BooleanBuffer, others: bool| {
        let mut all = BooleanBufferBuilder::new(count);
        all.append_n(count, others);
        bits.iter()
            .zip(rows.values())
            .for_each(|(bit, row)| all.set_bit(*row as usize, bit));
        all.finish()
    };
    BooleanArray::new(
        spread(truths.values(), false),
        truths
            .nulls()
            .map(|nulls| spread(nulls.inner(), true).into()),
    )
}
