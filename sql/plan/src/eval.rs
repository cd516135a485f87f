//! Evaluates a bound expression on one row.
//!
//! Semantics follow PostgreSQL, including three-valued logic and lazy CASE, COALESCE, AND and OR. Functions
//! and casts come from the registry, so the vectorized evaluator shares their implementations. The
//! interpreter does not run subqueries: the caller runs them first and supplies the results through
//! [`Row::subquery`].

mod domain;

use std::cmp::Ordering;
use std::collections::HashSet;
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt::{InterruptCounter, catch_interrupt};
use pontoon_base::memory_limit;
use pontoon_bind::tree::{CastKind, ColId, Expr, Subquery, SubqueryKind};
use pontoon_types::array::check_items;
use pontoon_types::order::elements::{
    ElementSet, ElementSetCache, are_hash_compatible, is_worth_hashing,
};
use pontoon_types::registry::{Comparison, EvalContext, Function, registry};
use pontoon_types::{
    ArrayValue, Datum, Oid, OtherValue, PgType, RecordValue, TypeOps, call, io, record, typmod,
};
use smallvec::SmallVec;

/// The columns that an expression may name.
pub trait Row {
    /// The value of a column; `None` if there is no such column here.
    fn column(&self, id: ColId) -> Option<Datum>;
    /// The result of a subquery, if it was run for this row.
    fn subquery(&self, _query: &Subquery) -> Option<Arc<SubqueryRows>> {
        None
    }
}

/// A row without columns.
pub struct NoRow;

impl Row for NoRow {
    fn column(&self, _: ColId) -> Option<Datum> {
        None
    }
}

/// The result of a subquery.
#[derive(Debug, Default)]
pub struct SubqueryRows {
    /// The output columns of each row.
    pub rows: Vec<Vec<Datum>>,
    /// The rows without NULL, encoded as sort keys, so that `= ANY` and `<> ALL` need one lookup. `None` if
    /// the rows must be compared one by one.
    pub keys: Option<HashSet<Vec<u8>>>,
    /// Whether a row has a NULL (meaningful with `keys`).
    pub has_null: bool,
}

impl SubqueryRows {
    /// The entry of [`Self::keys`] for a row of a subquery, or for the values that are compared with one.
    pub fn key_of(query: &Subquery, row: &[Datum]) -> Vec<u8> {
        let mut key = Vec::new();
        for (value, column) in row.iter().zip(&query.columns) {
            let widened = match value {
                Datum::Int2(_) | Datum::Int4(_) => value.as_i64().map(Datum::Int8),
                _ => None,
            };
            pontoon_types::order::sort_key::append(
                widened.as_ref().unwrap_or(value),
                column.ty.oid,
                &mut key,
            );
        }
        key
    }
}

/// Evaluates `expr` on `row`.
pub fn eval(
    expr: &Expr,
    row: &dyn Row,
    cx: &dyn EvalContext,
    params: &[Datum],
) -> Result<Datum, SqlError> {
    Interpreter { row, cx, params }.eval(expr)
}

/// Whether a predicate is true on `row`.
pub fn holds(
    expr: &Expr,
    row: &dyn Row,
    cx: &dyn EvalContext,
    params: &[Datum],
) -> Result<bool, SqlError> {
    Ok(matches!(eval(expr, row, cx, params)?, Datum::Bool(true)))
}

/// Casts one value to `ty`. An `explicit` cast truncates a string that is too long instead of failing.
pub fn cast(
    value: Datum,
    from: PgType,
    kind: &CastKind,
    ty: PgType,
    explicit: bool,
    cx: &dyn EvalContext,
) -> Result<Datum, SqlError> {
    match kind {
        CastKind::Domain(bound) => domain::check(&value, bound, bound.oid, cx).map(|()| value),
        // All cast functions are strict.
        _ if value.is_null() => Ok(Datum::Null),
        CastKind::Function(function) if function.args.len() > 1 => {
            call(function, &[value, Datum::Int4(ty.typmod)], cx)
        }
        CastKind::Function(function) => call(function, &[value], cx),
        CastKind::Binary => Ok(relabel(value, ty.oid)),
        CastKind::Collate(_) => Ok(value),
        CastKind::InOut => {
            let _reservation = memory_limit::reserve(value.estimated_memory().saturating_mul(2))?;
            let mut text = String::new();
            match &value {
                Datum::Text(s) if !is_array(from.oid) && from.oid != Oid::BPCHAR => {
                    return io::input(s, ty, cx);
                }
                _ => catch_interrupt(|| io::output(&value, from, cx, &mut text))?,
            }
            let _copy = memory_limit::reserve(text.len())?;
            memory_limit::track_allocation(text.len())?;
            io::input(&text, ty, cx)
        }
        CastKind::Typmod => typmod::apply(value, ty, explicit),
        CastKind::Row => match value {
            Datum::Record(row) => Ok(Datum::Record(Arc::new(RecordValue::of_type(
                row.to_vec(),
                ty.oid,
            )))),
            _ => Err(SqlError::internal("row cast of a value that is no record")),
        },
        CastKind::Array(inner) => {
            let Datum::Array(array) = &value else {
                return Err(SqlError::internal("array cast of a non-array value"));
            };
            let element = registry()
                .type_info(ty.oid)
                .map_or(Oid::INVALID, |t| t.element);
            let items = array
                .items
                .iter()
                .map(|item| {
                    cast(
                        item.clone(),
                        PgType::new(array.element),
                        inner,
                        PgType::with_typmod(element, ty.typmod),
                        explicit,
                        cx,
                    )
                })
                .collect::<Result<Vec<_>, _>>()?;
            Ok(Datum::Array(Arc::new(ArrayValue {
                element,
                dims: array.dims.clone(),
                items,
            })))
        }
    }
}

fn is_array(oid: Oid) -> bool {
    registry()
        .type_info(oid)
        .is_some_and(|t| t.element != Oid::INVALID)
}

/// Relabels a value as a binary-compatible type.
pub fn relabel(value: Datum, oid: Oid) -> Datum {
    use arrow::datatypes::DataType;
    match (&value, pontoon_types::arrow::arrow_type(oid)) {
        (Datum::Int4(v), DataType::UInt32) => Datum::Oid(Oid(v.cast_unsigned())),
        (Datum::Oid(v), DataType::Int32) => Datum::Int4(v.0.cast_signed()),
        (Datum::Other(v), _) if TypeOps::of(oid).is_some() => OtherValue::datum(oid, v.bytes()),
        (Datum::Text(v), DataType::Binary) => {
            Datum::Bytea(bytes::Bytes::copy_from_slice(v.as_bytes()))
        }
        (Datum::Array(v), _) => match registry().type_info(oid).map(|t| t.element) {
            Some(element) if element != Oid::INVALID && element != v.element => {
                Datum::Array(Arc::new(ArrayValue {
                    element,
                    dims: v.dims.clone(),
                    items: v
                        .items
                        .iter()
                        .map(|i| relabel(i.clone(), element))
                        .collect(),
                }))
            }
            _ => value,
        },
        _ => value,
    }
}

/// Whether an ordering satisfies a comparison.
pub fn satisfies(comparison: Comparison, ordering: Ordering) -> bool {
    match comparison {
        Comparison::Eq => ordering.is_eq(),
        Comparison::Ne => ordering.is_ne(),
        Comparison::Lt => ordering.is_lt(),
        Comparison::Le => ordering.is_le(),
        Comparison::Gt => ordering.is_gt(),
        Comparison::Ge => ordering.is_ge(),
    }
}

/// Applies an operator's `function` to two values. `comparison` is set if the operator is one of the six
/// ordinary comparisons, which common types evaluate without the call.
pub fn compare_by(
    function: &Function,
    comparison: Option<Comparison>,
    left: &Datum,
    right: &Datum,
    cx: &dyn EvalContext,
) -> Result<Datum, SqlError> {
    if let Some(c) = comparison {
        // Fast path for common types.
        let ordering = match (left, right) {
            (Datum::Int4(a), Datum::Int4(b)) => Some(a.cmp(b)),
            (Datum::Int8(a), Datum::Int8(b)) => Some(a.cmp(b)),
            (Datum::Bool(a), Datum::Bool(b)) => Some(a.cmp(b)),
            (Datum::Oid(a), Datum::Oid(b)) => Some(a.cmp(b)),
            (Datum::Null, _) | (_, Datum::Null) => return Ok(Datum::Null),
            _ => None,
        };
        if let Some(ordering) = ordering {
            return Ok(Datum::Bool(satisfies(c, ordering)));
        }
    }
    call(function, &[left.clone(), right.clone()], cx)
}

struct Interpreter<'a> {
    row: &'a dyn Row,
    cx: &'a dyn EvalContext,
    params: &'a [Datum],
}

impl Interpreter<'_> {
    #[expect(clippy::too_many_lines, reason = "one arm for each expression")]
    fn eval(&self, expr: &Expr) -> Result<Datum, SqlError> {
        match expr {
            Expr::Const(value, _) => Ok(value.clone()),
            Expr::Param(n, _) => self.params.get(*n).cloned().ok_or_else(|| {
                SqlError::new(
                    SqlState::UNDEFINED_PARAMETER,
                    format!("there is no parameter ${}", n + 1),
                )
            }),
            Expr::Column(id, _) => self
                .row
                .column(*id)
                .ok_or_else(|| SqlError::internal(format!("column {} is not in scope", id.0))),
            Expr::Call {
                function,
                args,
                comparison,
                ..
            } => match (comparison, args.as_slice()) {
                (Some(c), [left, right]) => {
                    let (left, right) = (self.eval(left)?, self.eval(right)?);
                    compare_by(function, Some(*c), &left, &right, self.cx)
                }
                _ => {
                    let mut values = SmallVec::<Datum, 4>::with_capacity(args.len());
                    for arg in args {
                        values.push(self.eval(arg)?);
                    }
                    call(function, &values, self.cx)
                }
            },
            Expr::UserCall { callee, args, .. } => {
                let values = args.iter().map(|arg| self.eval(arg));
                callee.value(&values.collect::<Result<SmallVec<Datum, 4>, _>>()?, self.cx)
            }
            Expr::Cast {
                arg,
                kind,
                ty,
                explicit,
            } => cast(self.eval(arg)?, arg.ty(), kind, *ty, *explicit, self.cx),
            Expr::And(items) => self.connective(items, false),
            Expr::Or(items) => self.connective(items, true),
            Expr::Not(arg) => Ok(match self.eval(arg)? {
                Datum::Bool(b) => Datum::Bool(!b),
                _ => Datum::Null,
            }),
            Expr::IsNull { arg, negated } => Ok(Datum::Bool(match self.eval(arg)? {
                Datum::Record(fields) if *negated => fields.iter().all(|(_, v)| !v.is_null()),
                Datum::Record(fields) => fields.iter().all(|(_, v)| v.is_null()),
                value => value.is_null() != *negated,
            })),
            Expr::IsBool {
                arg,
                value,
                negated,
            } => {
                let is = self.eval(arg)?.as_bool() == *value;
                Ok(Datum::Bool(is != *negated))
            }
            Expr::IsDistinct {
                left,
                right,
                equals,
                negated,
            } => {
                let (left, right) = (self.eval(left)?, self.eval(right)?);
                let distinct = match (left.is_null(), right.is_null()) {
                    (true, true) => false,
                    (false, false) => {
                        call(equals, &[left, right], self.cx)?.as_bool() != Some(true)
                    }
                    _ => true,
                };
                Ok(Datum::Bool(distinct != *negated))
            }
            Expr::Case {
                whens, otherwise, ..
            } => {
                for (condition, result) in whens {
                    if matches!(self.eval(condition)?, Datum::Bool(true)) {
                        return self.eval(result);
                    }
                }
                otherwise.as_ref().map_or(Ok(Datum::Null), |e| self.eval(e))
            }
            Expr::Coalesce(items, _) => {
                for item in items {
                    let value = self.eval(item)?;
                    if !value.is_null() {
                        return Ok(value);
                    }
                }
                Ok(Datum::Null)
            }
            Expr::Extreme {
                args,
                less,
                greatest,
                ..
            } => self.extreme(args, less, *greatest),
            Expr::ArrayCompare {
                left,
                function,
                comparison,
                array,
                all,
                elements,
            } => {
                let value = self.eval(left)?;
                let by_key = matches!(
                    (comparison, all),
                    (Some(Comparison::Eq), false) | (Some(Comparison::Ne), true)
                );
                if by_key
                    && !value.is_null()
                    && let Some(element_set) = self.elements(left.ty().oid, array, elements)?
                {
                    let found = element_set.has(&value);
                    return Ok(found.map_or(Datum::Null, |found| Datum::Bool(found != *all)));
                }
                self.array_compare(&value, function, *comparison, array, *all)
            }
            Expr::Array { items, ty } => self.array(items, *ty),
            Expr::Subscript {
                array,
                bounds,
                slice,
                ..
            } => self.subscript(array, bounds, *slice),
            Expr::Row(items, names) => {
                let fields = items
                    .iter()
                    .map(|e| Ok(record::field(e.ty(), self.eval(e)?)))
                    .collect::<Result<Vec<_>, SqlError>>()?;
                check_items(fields.iter().map(|(_, value)| value))?;
                Ok(match names {
                    Some(names) => {
                        Datum::Record(Arc::new(RecordValue::named(fields, Arc::clone(names))))
                    }
                    None => Datum::record(fields),
                })
            }
            Expr::Field { record, index, ty } => match &self.eval(record)? {
                Datum::Record(fields) if let Some((_, value)) = fields.get(*index) => {
                    match ty.padded_width() {
                        // Removes the padding that the field carries.
                        Some(_) => typmod::apply(value.clone(), ty.declared(), true),
                        None => Ok(value.clone()),
                    }
                }
                _ => Ok(Datum::Null),
            },
            Expr::Subquery(query) => {
                let rows = self
                    .row
                    .subquery(query)
                    .ok_or_else(|| SqlError::unsupported("a subquery in this place"))?;
                self.subquery(query, &rows)
            }
        }
    }

    /// AND (`decisive` false) or OR (`decisive` true).
    fn connective(&self, items: &[Expr], decisive: bool) -> Result<Datum, SqlError> {
        let mut unknown = false;
        for item in items {
            match self.eval(item)? {
                Datum::Bool(b) if b == decisive => return Ok(Datum::Bool(decisive)),
                Datum::Null => unknown = true,
                _ => {}
            }
        }
        Ok(if unknown {
            Datum::Null
        } else {
            Datum::Bool(!decisive)
        })
    }

    /// GREATEST or LEAST.
    fn extreme(&self, args: &[Expr], less: &Function, greatest: bool) -> Result<Datum, SqlError> {
        let mut best = Datum::Null;
        for arg in args {
            let value = self.eval(arg)?;
            if value.is_null() {
                continue;
            }
            if best.is_null() {
                best = value;
                continue;
            }
            let pair = if greatest {
                [best.clone(), value.clone()]
            } else {
                [value.clone(), best.clone()]
            };
            if call(less, &pair, self.cx)?.as_bool() == Some(true) {
                best = value;
            }
        }
        Ok(best)
    }

    /// A hash set of the elements of an array that does not depend on the row; `None` if they are few or do
    /// not hash like `ty`.
    fn elements(
        &self,
        ty: Oid,
        array: &Expr,
        elements: &ElementSetCache,
    ) -> Result<Option<Arc<ElementSet>>, SqlError> {
        let element = registry().type_info(array.ty().oid).map(|t| t.element);
        if !element.is_some_and(|element| are_hash_compatible(element, ty)) {
            return Ok(None);
        }
        match array {
            Expr::Array { items, .. } if is_worth_hashing(items.len()) => {
                elements.of_constants(ty, || {
                    let constants = items.iter().map(|item| match item {
                        Expr::Const(value, ty) if !is_array(ty.oid) => Some(value),
                        _ => None,
                    });
                    constants.collect()
                })
            }
            Expr::Const(..) | Expr::Param(..) => match self.eval(array)? {
                Datum::Array(array) => elements.of_array(ty, &array),
                _ => Ok(None),
            },
            _ => Ok(None),
        }
    }

    fn array_compare(
        &self,
        left: &Datum,
        function: &Function,
        comparison: Option<Comparison>,
        array: &Expr,
        all: bool,
    ) -> Result<Datum, SqlError> {
        let (mut fold, mut steps) = (Quantified::new(all), InterruptCounter::default());
        match array {
            Expr::Array { items, .. } if items.first().is_none_or(|i| !is_array(i.ty().oid)) => {
                for item in items {
                    steps.step()?;
                    let right = self.eval(item)?;
                    if fold.take(&compare_by(function, comparison, left, &right, self.cx)?) {
                        break;
                    }
                }
            }
            _ => match self.eval(array)? {
                Datum::Array(values) => {
                    for right in &values.items {
                        steps.step()?;
                        if fold.take(&compare_by(function, comparison, left, right, self.cx)?) {
                            break;
                        }
                    }
                }
                _ => return Ok(Datum::Null),
            },
        }
        Ok(fold.result())
    }

    fn array(&self, items: &[Expr], ty: PgType) -> Result<Datum, SqlError> {
        let element = registry()
            .type_info(ty.oid)
            .map_or(Oid::INVALID, |t| t.element);
        let nested = items
            .first()
            .is_some_and(|i| is_array(i.ty().oid) && i.ty().oid == ty.oid);
        let values = items
            .iter()
            .map(|i| self.eval(i))
            .collect::<Result<Vec<_>, _>>()?;
        check_items(&values)?;
        if !nested {
            return Ok(Datum::Array(Arc::new(ArrayValue::vector(element, values))));
        }
        Ok(Datum::Array(Arc::new(ArrayValue::stacked(
            element, &values,
        )?)))
    }

    fn subscript(
        &self,
        array: &Expr,
        bounds: &[(Option<Expr>, Option<Expr>)],
        slice: bool,
    ) -> Result<Datum, SqlError> {
        let array = match (self.eval(array)?, bounds) {
            (Datum::Array(array), _) => array,
            (Datum::Other(shape), [(_, Some(index))]) => {
                let index = self.eval(index)?.as_i64();
                return Ok(index.map_or(Datum::Null, |i| {
                    pontoon_types::geometry::subscript(&shape, i)
                }));
            }
            _ => return Ok(Datum::Null),
        };
        let mut wanted = Vec::with_capacity(bounds.len());
        for (low, high) in bounds {
            let mut pair = [None, None];
            for (place, bound) in pair.iter_mut().zip([low, high]) {
                if let Some(bound) = bound {
                    match self.eval(bound)?.as_i64() {
                        Some(v) => *place = Some(v),
                        None => return Ok(Datum::Null),
                    }
                }
            }
            wanted.push(pair);
        }
        if slice {
            Ok(array_slice(&array, &wanted))
        } else {
            Ok(element(&array, &wanted))
        }
    }

    fn subquery(&self, query: &Subquery, found: &SubqueryRows) -> Result<Datum, SqlError> {
        match &query.kind {
            SubqueryKind::Exists => Ok(Datum::Bool(!found.rows.is_empty())),
            SubqueryKind::Scalar | SubqueryKind::PerRow => match found.rows.as_slice() {
                [] => Ok(Datum::Null),
                [row] if query.columns.len() > 1 => {
                    let types = query.columns.iter().map(|c| c.ty.oid);
                    Ok(Datum::record(types.zip(row.iter().cloned()).collect()))
                }
                [row] => Ok(row.first().cloned().unwrap_or_default()),
                _ => Err(SqlError::new(
                    SqlState::CARDINALITY_VIOLATION,
                    "more than one row returned by a subquery used as an expression",
                )),
            },
            SubqueryKind::Array => {
                let ty = query.columns.first().map_or(Oid::INVALID, |c| c.ty.oid);
                let items = found
                    .rows
                    .iter()
                    .map(|r| r.first().cloned().unwrap_or_default())
                    .collect();
                Ok(Datum::Array(Arc::new(ArrayValue::collected(ty, items)?)))
            }
            SubqueryKind::Compare {
                left,
                functions,
                comparison,
                all,
            } => {
                let left = left
                    .iter()
                    .map(|e| self.eval(e))
                    .collect::<Result<Vec<_>, _>>()?;
                if let Some(keys) = &found.keys
                    && !left.iter().any(Datum::is_null)
                {
                    if keys.contains(&SubqueryRows::key_of(query, &left)) {
                        return Ok(Datum::Bool(!all));
                    }
                    if !found.has_null {
                        return Ok(Datum::Bool(*all));
                    }
                }
                let (mut fold, mut steps) = (Quantified::new(*all), InterruptCounter::default());
                for row in &found.rows {
                    steps.step()?;
                    if fold.take(&self.compare_rows(&left, row, functions, *comparison)?) {
                        break;
                    }
                }
                Ok(fold.result())
            }
        }
    }

    /// Compares rows column by column as PostgreSQL's row comparison does.
    fn compare_rows(
        &self,
        left: &[Datum],
        right: &[Datum],
        functions: &[&'static Function],
        comparison: Comparison,
    ) -> Result<Datum, SqlError> {
        let single = functions.len() == 1;
        let mut unknown = false;
        for ((l, r), function) in left.iter().zip(right).zip(functions) {
            if !single && !matches!(comparison, Comparison::Eq | Comparison::Ne) {
                if l.is_null() || r.is_null() {
                    return Ok(Datum::Null);
                }
                match pontoon_types::compare_fields(function, l, r, self.cx)? {
                    Ordering::Equal => continue,
                    ordering => return Ok(Datum::Bool(satisfies(comparison, ordering))),
                }
            }
            let result = compare_by(function, Some(comparison), l, r, self.cx)?;
            match (result.as_bool(), comparison) {
                _ if single => return Ok(result),
                (Some(false), Comparison::Eq) | (Some(true), Comparison::Ne) => {
                    return Ok(result);
                }
                (None, _) => unknown = true,
                _ => {}
            }
        }
        Ok(match comparison {
            _ if unknown => Datum::Null,
            Comparison::Eq | Comparison::Le | Comparison::Ge => Datum::Bool(true),
            _ => Datum::Bool(false),
        })
    }
}

/// ANY or ALL over truth values.
struct Quantified {
    all: bool,
    decided: bool,
    unknown: bool,
}

impl Quantified {
    fn new(all: bool) -> Self {
        Self {
            all,
            decided: false,
            unknown: false,
        }
    }

    /// Folds in one truth value; true when the result is decided.
    fn take(&mut self, value: &Datum) -> bool {
        match value {
            Datum::Bool(b) if *b != self.all => self.decided = true,
            Datum::Bool(_) => {}
            _ => self.unknown = true,
        }
        self.decided
    }

    fn result(&self) -> Datum {
        if self.decided {
            Datum::Bool(!self.all)
        } else if self.unknown {
            Datum::Null
        } else {
            Datum::Bool(self.all)
        }
    }
}

/// `array[i][j]...`. `wanted` has `[lower, upper]` for each dimension; a plain subscript is in `upper`.
fn element(array: &ArrayValue, wanted: &[[Option<i64>; 2]]) -> Datum {
    if wanted.len() != array.dims.len() {
        return Datum::Null;
    }
    let mut at: usize = 0;
    for ([_, index], (length, lower)) in wanted.iter().zip(&array.dims) {
        let offset = index.and_then(|i| i.checked_sub(i64::from(*lower)));
        let Some(offset) = offset.filter(|o| *o >= 0 && *o < i64::from(*length)) else {
            return Datum::Null;
        };
        at = at * usize::try_from(*length).unwrap_or(0) + usize::try_from(offset).unwrap_or(0);
    }
    array.items.get(at).cloned().unwrap_or_default()
}

fn array_slice(array: &ArrayValue, wanted: &[[Option<i64>; 2]]) -> Datum {
    let empty = || Datum::Array(Arc::new(ArrayValue::vector(array.element, Vec::new())));
    if wanted.len() > array.dims.len() {
        return empty();
    }
    // For each dimension the first offset and the number of elements.
    let mut ranges = Vec::with_capacity(array.dims.len());
    for (d, (length, lower)) in array.dims.iter().enumerate() {
        let (first, last) = (
            i64::from(*lower),
            i64::from(*lower) + i64::from(*length) - 1,
        );
        let [low, high] = wanted.get(d).copied().unwrap_or([None, None]);
        let low = low.unwrap_or(first).max(first);
        let high = high.unwrap_or(last).min(last);
        if low > high {
            return empty();
        }
        let at = usize::try_from(low - first).unwrap_or(0);
        ranges.push((at, usize::try_from(high - low + 1).unwrap_or(0)));
    }
    let mut offsets = vec![0_usize];
    for ((at, count), (length, _)) in ranges.iter().zip(&array.dims) {
        let length = usize::try_from(*length).unwrap_or(0);
        offsets = offsets
            .iter()
            .flat_map(|o| (*at..at + count).map(move |i| o * length + i))
            .collect();
    }
    let items = offsets
        .iter()
        .map(|o| array.items.get(*o).cloned().unwrap_or_default())
        .collect();
    let dims = ranges
        .iter()
        .map(|(_, n)| (i32::try_from(*n).unwrap_or(0), 1))
        .collect();
    Datum::Array(Arc::new(ArrayValue {
        element: array.element,
        dims,
        items,
    }))
}
