//! Subqueries in expressions, IN, ANY / ALL, row comparisons.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_parse::forms::NamedOperator;
use pontoon_types::order::elements::ElementSetCache;
use pontoon_types::registry::{Operator, registry};
use pontoon_types::{Datum, Oid, PgType};
use sqlparser::ast::{BinaryOperator, Expr as Ast, Query};

use super::coerce::{Context, array_of, element_of};
use super::expr::{refuse_vector, row_items, row_length_mismatch};
use crate::analysis::walk::is_volatile;
use crate::context::Binder;
use crate::position_of;
use crate::queries::query::BoundSubquery;
use crate::routines::operator::OperatorUse;
use crate::scope::names::Level;
use crate::syntax::position::strip_parens;
use crate::tree::{AggCall, Callee, Column, Expr, Rel, Subquery, SubqueryKind};

/// The wider type first.
const TIMESTAMPS: [Oid; 2] = [Oid::TIMESTAMPTZ, Oid::TIMESTAMP];

fn operator_of(op: &BinaryOperator) -> Result<NamedOperator<'_>, SqlError> {
    NamedOperator::of(op).ok_or_else(|| SqlError::unsupported(format!("operator {op}")))
}

fn check_yields_bool(op: &Operator, at: usize) -> Result<(), SqlError> {
    if op.function.result == Oid::BOOL {
        return Ok(());
    }
    Err(SqlError::new(
        SqlState::WRONG_OBJECT_TYPE,
        "op ANY/ALL (array) requires operator to yield boolean",
    )
    .at(at))
}

/// EXISTS does not compute the select list of a query without aggregates, windows, sets or an offset.
fn drop_volatile_outputs(rel: &mut Rel) {
    match rel {
        Rel::Limit {
            input,
            offset: None,
            ..
        }
        | Rel::Sort { input, .. }
        | Rel::Distinct { input, .. } => drop_volatile_outputs(input),
        Rel::Project { input, exprs }
            if !matches!(
                **input,
                Rel::Aggregate { .. } | Rel::Window { .. } | Rel::ProjectSet { .. }
            ) =>
        {
            for (value, column) in exprs.iter_mut().filter(|(value, _)| is_volatile(value)) {
                *value = Expr::Const(Datum::Null, column.ty);
            }
        }
        _ => {}
    }
}

fn wrong_width(columns: usize, wanted: usize) -> SqlError {
    let message = if columns < wanted {
        "subquery has too few columns"
    } else {
        "subquery has too many columns"
    };
    SqlError::new(SqlState::SYNTAX_ERROR, message)
}

impl Binder<'_> {
    /// EXISTS.
    pub(crate) fn exists(
        &mut self,
        q: &Query,
        negated: bool,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let mut bound = self.nested_query(q, level, true)?;
        if self.folds() {
            drop_volatile_outputs(&mut bound.rel);
        }
        let e = Expr::Subquery(Box::new(Subquery {
            id: self.ids.subquery(),
            rel: bound.rel,
            columns: bound.columns,
            kind: SubqueryKind::Exists,
            ty: PgType::new(Oid::BOOL),
        }));
        Ok(if negated { Expr::Not(Box::new(e)) } else { e })
    }

    /// A subquery as a value.
    pub(crate) fn scalar_subquery(
        &mut self,
        q: &Query,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let bound = self.nested_query(q, level, true)?;
        let [column] = bound.columns.as_slice() else {
            return Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                "subquery must return only one column",
            ));
        };
        let ty = column.ty;
        Ok(Expr::Subquery(Box::new(Subquery {
            id: self.ids.subquery(),
            rel: bound.rel,
            columns: bound.columns,
            kind: SubqueryKind::Scalar,
            ty,
        })))
    }

    /// ARRAY(SELECT ...).
    pub(crate) fn array_subquery(
        &mut self,
        q: &Query,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let bound = self.nested_query(q, level, true)?;
        let [column] = bound.columns.as_slice() else {
            return Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                "subquery must return only one column",
            ));
        };
        refuse_vector(column.ty.oid, 0)?;
        let array = if super::coerce::category(column.ty.oid) == 'A' {
            Some(column.ty.oid)
        } else {
            array_of(column.ty.oid)
        };
        let Some(array) = array else {
            return Err(SqlError::new(
                SqlState::UNDEFINED_OBJECT,
                format!(
                    "could not find array type for data type {}",
                    pontoon_types::format_type(column.ty, self)
                ),
            ));
        };
        let ty = PgType::with_padding_of(array, [column.ty]);
        Ok(Expr::Subquery(Box::new(Subquery {
            id: self.ids.subquery(),
            rel: bound.rel,
            columns: bound.columns,
            kind: SubqueryKind::Array,
            ty,
        })))
    }

    /// `left op ANY|ALL (subquery)`, row-wise. `name` is the operator, `at` the text position for errors.
    fn compare_subquery(
        &mut self,
        left: Vec<Expr>,
        name: &str,
        q: &Query,
        all: bool,
        at: usize,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let mut bound = self.nested_query(q, level, true)?;
        if bound.columns.len() != left.len() {
            return Err(wrong_width(bound.columns.len(), left.len()).at(at));
        }
        if let ([value], [column]) = (left.as_slice(), bound.columns.as_slice())
            && !self.is_native_comparison(name, [value.ty().oid, column.ty.oid], at)?
        {
            let (value, column) = (value.clone(), column.clone());
            return self.test_each_row((name, all), value, (bound.rel, column), at);
        }
        let mut functions = Vec::new();
        let mut lefts = Vec::new();
        let mut comparison = None;
        for (i, l) in left.into_iter().enumerate() {
            let Some(column) = bound.columns.get(i).cloned() else {
                continue;
            };
            if self
                .user_operator((name, OperatorUse::Implied), [l.ty().oid, column.ty.oid])?
                .is_some()
            {
                return Err(SqlError::unsupported(format!(
                    "operator {name} with ANY or ALL of a subquery"
                ))
                .at(at));
            }
            let mut op = self.operator(name, l.ty().oid, column.ty.oid, at)?;
            // The comparisons of dates with timestamps have no native form, so both sides take the wider type.
            let operands = [op.left, op.right];
            if let Some(wider) = TIMESTAMPS.into_iter().find(|ty| operands.contains(ty))
                && op.comparison.is_none()
                && operands
                    .iter()
                    .all(|ty| *ty == Oid::DATE || TIMESTAMPS.contains(ty))
            {
                op = self.operator(name, wider, wider, at)?;
            }
            if op.function.result != Oid::BOOL {
                return Err(SqlError::new(
                    SqlState::DATATYPE_MISMATCH,
                    format!(
                        "row comparison operator must yield type boolean, not type {}",
                        pontoon_types::format_type(PgType::new(op.function.result), self)
                    ),
                )
                .at(at));
            }
            let declared = [op.left, op.right];
            let actual = [l.ty().oid, column.ty.oid];
            let Some((targets, _)) = self.polymorphic(&declared, &actual, Oid::BOOL) else {
                return Err(SqlError::internal("operator types"));
            };
            let [lt, rt] = targets.as_slice() else {
                return Err(SqlError::internal("operator types"));
            };
            let l = self.coerce(l, PgType::new(*lt), Context::Implicit, at)?;
            if column.ty.oid != *rt {
                self.coerce_output(&mut bound, i, PgType::new(*rt), at)?;
            }
            let (op, l) = self.collate_subquery_operator(op, l, (&mut bound, i))?;
            lefts.push(l);
            functions.push(op.function);
            comparison = comparison.or(op.comparison);
        }
        let Some(comparison) = comparison else {
            return Err(SqlError::unsupported(format!(
                "operator {name} with ANY or ALL of a subquery"
            ))
            .at(at));
        };
        Ok(Expr::Subquery(Box::new(Subquery {
            id: self.ids.subquery(),
            rel: bound.rel,
            columns: bound.columns,
            kind: SubqueryKind::Compare {
                left: lefts,
                functions,
                comparison,
                all,
            },
            ty: PgType::new(Oid::BOOL),
        })))
    }

    /// Whether the executors compare with a subquery by this operator themselves.
    fn is_native_comparison(
        &self,
        name: &str,
        types: [Oid; 2],
        at: usize,
    ) -> Result<bool, SqlError> {
        if self
            .user_operator((name, OperatorUse::Implied), types)?
            .is_some()
        {
            // IN would have to keep the identity of the operator in a stored text.
            return Ok(!self.folds());
        }
        let op = self.operator(name, types[0], types[1], at)?;
        let is_of_times = |ty: &Oid| *ty == Oid::DATE || TIMESTAMPS.contains(ty);
        Ok(op.comparison.is_some()
            || op.function.result != Oid::BOOL
            || [op.left, op.right].iter().all(is_of_times))
    }

    /// `value op ANY|ALL (subquery)` for any operator. An array of the rows is computed once; arrays have none, so
    /// they are aggregated for each value.
    fn test_each_row(
        &mut self,
        (name, all): (&str, bool),
        value: Expr,
        (rel, column): (Rel, Column),
        at: usize,
    ) -> Result<Expr, SqlError> {
        let boolean = PgType::new(Oid::BOOL);
        if let Some(array) = array_of(column.ty.oid).filter(|_| element_of(column.ty.oid).is_none())
        {
            let rows = Expr::Subquery(Box::new(Subquery {
                id: self.ids.subquery(),
                rel,
                ty: PgType::with_padding_of(array, [column.ty]),
                columns: vec![column],
                kind: SubqueryKind::Array,
            }));
            return self.array_compare((name, OperatorUse::Implied), value, rows, all, at, at);
        }
        let test = self.compare(name, value, Expr::Column(column.id, column.ty), at)?;
        let test = self.coerce_to_bool(test, "ANY", at)?;
        let function = Callee::BuiltIn(registry().sole_function("bool_or")?);
        let [decided, unknown] = [Some(!all), None].map(|value| {
            let call = AggCall {
                function: function.clone(),
                args: vec![Expr::IsBool {
                    arg: Box::new(test.clone()),
                    value,
                    negated: false,
                }],
                distinct: false,
                order: Vec::new(),
                filter: None,
                ty: boolean,
            };
            (call, self.new_column("bool_or", boolean))
        });
        let whens = [(&decided, Datum::Bool(!all)), (&unknown, Datum::Null)].map(
            |((_, column), result)| {
                (
                    Expr::Column(column.id, boolean),
                    Expr::Const(result, boolean),
                )
            },
        );
        let outcome = Expr::Case {
            whens: whens.into(),
            otherwise: Some(Box::new(Expr::Const(Datum::Bool(all), boolean))),
            ty: boolean,
        };
        Ok(self.aggregated_subquery(rel, vec![decided, unknown], outcome))
    }

    /// A subquery whose value is `result`, an expression over aggregates of all rows of `input`.
    pub(crate) fn aggregated_subquery(
        &mut self,
        input: Rel,
        calls: Vec<(AggCall, Column)>,
        result: Expr,
    ) -> Expr {
        let (ty, column) = (result.ty(), self.new_column("?column?", result.ty()));
        let input = Box::new(Rel::Aggregate {
            input: Box::new(input),
            keys: Vec::new(),
            sets: None,
            grouping: Vec::new(),
            calls,
        });
        let exprs = vec![(result, column.clone())];
        Expr::Subquery(Box::new(Subquery {
            id: self.ids.subquery(),
            rel: Rel::Project { input, exprs },
            columns: vec![column],
            kind: SubqueryKind::Scalar,
            ty,
        }))
    }

    /// `x [NOT] IN (SELECT ...)`
    pub(crate) fn in_subquery(
        &mut self,
        e: &Ast,
        q: &Query,
        negated: bool,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let at = position_of(e);
        let left = self.left_side(e, level)?;
        if negated {
            // For rows, NOT IN is bound as NOT (= ANY): two rows differ as soon as one pair of fields does.
            // A definition is printed in that form too, and a user's `<>` need not negate `=`.
            let mut defined = self.cx.catalog.non_routines.values();
            let has_own_equality = defined.any(|operator| matches!(&*operator.name, "=" | "<>"));
            if left.len() > 1 || !self.folds() || has_own_equality {
                let any = self.compare_subquery(left, "=", q, false, at, level)?;
                return Ok(Expr::Not(Box::new(any)));
            }
            return self.compare_subquery(left, "<>", q, true, at, level);
        }
        self.compare_subquery(left, "=", q, false, at, level)
    }

    /// Binds the left operand of a comparison with a subquery: the fields of a row, or one value.
    fn left_side(&mut self, e: &Ast, level: &Level<'_>) -> Result<Vec<Expr>, SqlError> {
        match row_items(e) {
            Some(items) => items.iter().map(|i| self.expr(i, level)).collect(),
            None => match self.expr(e, level)? {
                Expr::Row(items, None) => Ok(items),
                one => Ok(vec![one]),
            },
        }
    }

    /// `op ANY|ALL (...)` of an array or a subquery.
    pub(crate) fn quantified(
        &mut self,
        left: &Ast,
        op: &BinaryOperator,
        right: &Ast,
        all: bool,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let NamedOperator {
            name,
            position: at,
            is_built_in,
        } = operator_of(op)?;
        if let Ast::Subquery(q) = strip_parens(right) {
            let left = self.left_side(left, level)?;
            return self.compare_subquery(left, name, q, all, at, level);
        }
        let left_bound = self.expr(left, level)?;
        let array = self.expr(right, level)?;
        self.array_compare(
            (name, OperatorUse::written(is_built_in)),
            left_bound,
            array,
            all,
            at,
            position_of(right),
        )
    }

    fn array_compare(
        &mut self,
        (name, how): (&str, OperatorUse),
        left: Expr,
        array: Expr,
        all: bool,
        at: usize,
        array_at: usize,
    ) -> Result<Expr, SqlError> {
        let array_ty = array.ty().oid;
        let element = match array_ty {
            Oid::UNKNOWN => Oid::UNKNOWN,
            Oid::INT2VECTOR => Oid::INT2,
            Oid::OIDVECTOR => Oid::OID,
            other => match element_of(other) {
                Some(e) => e,
                None => {
                    return Err(SqlError::new(
                        SqlState::WRONG_OBJECT_TYPE,
                        "op ANY/ALL (array) requires array on right side",
                    )
                    .at(at));
                }
            },
        };
        if let Some(own) = self.user_operator((name, how), [left.ty().oid, element])? {
            return self.quantified_user_operator((own, how), [left, array], (all, at));
        }
        let op = self.operator(name, left.ty().oid, element, at)?;
        check_yields_bool(op, at)?;
        let declared = [op.left, op.right];
        let actual = [left.ty().oid, element];
        let Some((targets, _)) = self.polymorphic(&declared, &actual, Oid::BOOL) else {
            return Err(SqlError::internal("operator types"));
        };
        let (lt, rt) = match targets.as_slice() {
            [a, b] => (*a, *b),
            _ => return Err(SqlError::internal("operator types")),
        };
        let left = self.coerce(left, PgType::new(lt), Context::Implicit, at)?;
        let Some(array_target) = array_of(rt) else {
            return Err(SqlError::new(
                SqlState::UNDEFINED_OBJECT,
                format!(
                    "could not find array type for data type {}",
                    pontoon_types::format_type(PgType::new(rt), self)
                ),
            )
            .at(at));
        };
        let array = if array_ty.is_vector() && rt == element {
            array
        } else {
            self.coerce(
                array,
                PgType::new(array_target),
                Context::Implicit,
                array_at,
            )?
        };
        let mut operands = vec![left, array];
        let op = self.collate_operator(op, &mut operands)?;
        let (array, left) = (operands.remove(1), operands.remove(0));
        Ok(Expr::ArrayCompare {
            left: Box::new(left),
            function: op.function,
            comparison: op.comparison,
            array: Box::new(array),
            all,
            elements: ElementSetCache::default(),
        })
    }

    /// `x [NOT] IN (a, b, ...)`
    pub(crate) fn in_list(
        &mut self,
        e: &Ast,
        list: &[Ast],
        negated: bool,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        // A subquery in extra parentheses is still a subquery.
        if let [one] = list
            && let Ast::Subquery(q) = strip_parens(one)
        {
            return self.in_subquery(e, q, negated, level);
        }
        let at = position_of(e);
        let name = if negated { "<>" } else { "=" };
        let junction = |parts: Vec<Expr>| {
            let mut parts = parts;
            match (parts.len(), negated) {
                (1, _) => parts.remove(0),
                (_, true) => Expr::And(parts),
                (_, false) => Expr::Or(parts),
            }
        };
        if let Some(items) = row_items(e) {
            let mut parts = Vec::new();
            for item in list {
                let Some(other) = row_items(item) else {
                    return Err(row_length_mismatch(position_of(item)));
                };
                // The left row is bound once for each item.
                let part = self.row_compare(name, items, other, at, level)?;
                self.count_copy(&part)?;
                parts.push(part);
            }
            return Ok(junction(parts));
        }
        let left = self.expr(e, level)?;
        let mut bound = Vec::with_capacity(list.len());
        for i in list {
            bound.push(self.expr(i, level)?);
        }
        if bound.len() > 1 && !matches!(left, Expr::Row(..)) {
            let mut types = vec![left.ty().oid];
            types.extend(bound.iter().map(|b| b.ty().oid));
            if let Ok(common) = self.try_common_type(&types)
                && common != Oid::RECORD
                && let Some(array) = array_of(common)
            {
                let mut items = Vec::with_capacity(bound.len());
                for (b, i) in bound.into_iter().zip(list) {
                    items.push(self.coerce(
                        b,
                        PgType::new(common),
                        Context::Implicit,
                        position_of(i),
                    )?);
                }
                let array = Expr::Array {
                    items,
                    ty: PgType::new(array),
                };
                return self.array_compare(
                    (name, OperatorUse::Implied),
                    left,
                    array,
                    negated,
                    at,
                    at,
                );
            }
        }
        let mut parts = Vec::new();
        for (b, i) in bound.into_iter().zip(list) {
            let positions = [at, at, position_of(i)];
            let copy = self.clone_within_limit(&left)?;
            parts.push(self.apply_operator(name, Some(copy), b, positions)?);
        }
        Ok(junction(parts))
    }

    /// `(a, b) op (SELECT x, y)`: the one row of the subquery.
    pub(crate) fn row_subquery(
        &mut self,
        items: &[Ast],
        name: &str,
        q: &Query,
        at: usize,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let left: Vec<Expr> = items
            .iter()
            .map(|i| self.expr(i, level))
            .collect::<Result<_, _>>()?;
        let bound = self.nested_query(q, level, true)?;
        if bound.columns.len() != left.len() {
            return Err(wrong_width(bound.columns.len(), left.len()).at(at));
        }
        let right = self.row_of(bound)?;
        self.compare_bound_rows(name, left, right, at)
    }

    /// The values of the one row of a subquery, which is run once for all of them.
    pub(crate) fn row_of(&mut self, bound: BoundSubquery) -> Result<Vec<Expr>, SqlError> {
        let types: Vec<PgType> = bound.columns.iter().map(|c| c.ty).collect();
        let row = Expr::Subquery(Box::new(Subquery {
            id: self.ids.subquery(),
            rel: bound.rel,
            columns: bound.columns,
            kind: SubqueryKind::Scalar,
            ty: match types.as_slice() {
                [one] => *one,
                _ => PgType::new(Oid::RECORD),
            },
        }));
        if types.len() == 1 {
            return Ok(vec![row]);
        }
        let field = |(index, ty)| {
            let record = Box::new(self.clone_within_limit(&row)?);
            Ok(Expr::Field { record, index, ty })
        };
        types.into_iter().enumerate().map(field).collect()
    }

    /// Wraps a volatile operand in a subquery, whose copies share one evaluation per row. An expression that
    /// is bound for storage in the catalog (`fold` is off) stays as written.
    pub(crate) fn computed_once(&mut self, e: Expr) -> Expr {
        if !self.folds() || !is_volatile(&e) {
            return e;
        }
        self.value_per_row(Rel::Unit, e)
    }

    /// The value of `e` in the only row of `input`, or NULL without one. If either is volatile, it is computed once
    /// for each row of the enclosing query.
    pub(crate) fn value_per_row(&mut self, input: Rel, e: Expr) -> Expr {
        let ty = e.ty();
        let column = self.collated_column("?column?", ty, self.derivation(&e));
        Expr::Subquery(Box::new(Subquery {
            id: self.ids.subquery(),
            rel: Rel::Project {
                input: Box::new(input),
                exprs: vec![(e, column.clone())],
            },
            columns: vec![column],
            kind: SubqueryKind::PerRow,
            ty,
        }))
    }

    /// `(a, b) op (c, d)`
    pub(crate) fn row_compare(
        &mut self,
        name: &str,
        a: &[Ast],
        b: &[Ast],
        at: usize,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        if a.len() != b.len() {
            return Err(row_length_mismatch(at));
        }
        let left = a
            .iter()
            .map(|e| self.expr(e, level))
            .collect::<Result<Vec<_>, _>>()?;
        let right = b
            .iter()
            .map(|e| self.expr(e, level))
            .collect::<Result<Vec<_>, _>>()?;
        self.compare_bound_rows(name, left, right, at)
    }

    /// Compares two rows whose fields are already bound.
    pub(crate) fn compare_bound_rows(
        &mut self,
        name: &str,
        left: Vec<Expr>,
        right: Vec<Expr>,
        at: usize,
    ) -> Result<Expr, SqlError> {
        if left.len() != right.len() {
            return Err(row_length_mismatch(at));
        }
        if left.is_empty() {
            return Err(SqlError::unsupported("comparison of rows without columns").at(at));
        }
        let each = |binder: &mut Self, name: &str, left: &[Expr], right: &[Expr]| {
            left.iter()
                .zip(right)
                .map(|(l, r)| {
                    let (l, r) = (binder.clone_within_limit(l)?, binder.clone_within_limit(r)?);
                    binder.compare(name, l, r, at)
                })
                .collect::<Result<Vec<_>, _>>()
        };
        match name {
            "=" => Ok(Expr::And(each(self, "=", &left, &right)?)),
            "<>" => Ok(Expr::Or(each(self, "<>", &left, &right)?)),
            "<" | "<=" | ">" | ">=" => {
                let left: Vec<Expr> = left.into_iter().map(|e| self.computed_once(e)).collect();
                let right: Vec<Expr> = right.into_iter().map(|e| self.computed_once(e)).collect();
                let each = |binder: &mut Self, name: &str| each(binder, name, &left, &right);
                let strict = if name.starts_with('<') { "<" } else { ">" };
                let equal = each(self, "=")?;
                let strict_tests = each(self, strict)?;
                let mut last = each(self, name)?;
                let Some(last) = last.pop() else {
                    return Ok(Expr::Const(Datum::Null, PgType::new(Oid::BOOL)));
                };
                let leading = equal.into_iter().zip(strict_tests).take(left.len() - 1);
                Ok(by_first_difference(leading.collect(), last))
            }
            _ => Err(SqlError::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                format!("could not determine interpretation of row comparison operator {name}"),
            )
            .with_hint("Row comparison operators must be associated with btree operator families.")
            .at(at)),
        }
    }
}

/// Builds a lexicographic row comparison from the equality and ordering test of each leading field and the
/// comparison of the last. Its depth is logarithmic in the number of fields.
fn by_first_difference(mut leading: Vec<(Expr, Expr)>, last: Expr) -> Expr {
    /// Maximum number of fields in one linear chain.
    const CHAINED_MAX: usize = 32;
    let link = |rest, (equal, decides)| Expr::Or(vec![decides, Expr::And(vec![equal, rest])]);
    if leading.len() <= CHAINED_MAX {
        return leading.into_iter().rev().fold(last, link);
    }
    let rest = by_first_difference(leading.split_off(leading.len() / 2), last);
    let equal = Expr::And(leading.iter().map(|(equal, _)| equal.clone()).collect());
    let undecided = Expr::Const(Datum::Bool(false), PgType::new(Oid::BOOL));
    link(rest, (equal, by_first_difference(leading, undecided)))
}
