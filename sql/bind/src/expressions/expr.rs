//! Expressions: from syntax to the bound tree.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::stack::with_stack;
use pontoon_parse::forms::{NamedOperator, as_stored, is_default};
use pontoon_parse::lexer::char_position;
use pontoon_types::{Datum, NoUserTypes, Oid, PgType, format_type};
use sqlparser::ast::{
    self, AccessExpr, BinaryOperator, Expr as Ast, InTarget, UnaryOperator, Value, ValueWithSpan,
};

use super::coerce::{Context, array_of, category};
use crate::analysis::same::same;
use crate::context::Binder;
use crate::position_of;
use crate::routines::operator::OperatorUse;
use crate::scope::names::Level;
use crate::syntax::position::strip_parens;
use crate::tree::Expr;

impl Binder<'_> {
    /// Binds an expression.
    pub(crate) fn expr(&mut self, e: &Ast, level: &Level<'_>) -> Result<Expr, SqlError> {
        self.steps.step()?;
        self.written_domains.of_call = None;
        let bound = with_stack(|| self.expr_inner(e, level))?;
        self.count_expression()?;
        self.note_spelling(e, &bound)?;
        self.note_domain(e, &bound);
        self.record_expression(e, &bound, level);
        Ok(bound)
    }

    #[expect(clippy::too_many_lines, reason = "one arm for each expression")]
    fn expr_inner(&mut self, e: &Ast, level: &Level<'_>) -> Result<Expr, SqlError> {
        let position = || position_of(e);
        match e {
            Ast::Value(v) => self.value(v),
            _ if is_default(e) => Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                "DEFAULT is not allowed in this context",
            )
            .at(position())),
            Ast::Identifier(i) => self.unqualified_column(i, level),
            Ast::CompoundIdentifier(parts) => self.qualified_column(parts, level),
            Ast::Nested(inner) => self.expr(inner, level),
            _ if let Some(stored) = as_stored(e) => {
                self.in_stored_sql(|binder| binder.expr(stored, level))
            }
            Ast::BinaryOp { left, op, right } => self.binary(e, left, op, right, level),
            Ast::Prefixed { prefix, value } => {
                let right = self.expr(value, level)?;
                let at = char_position(prefix.span.start);
                let built_in = prefix.value.strip_prefix("pg_catalog.");
                let operator = (
                    built_in.unwrap_or(&prefix.value),
                    OperatorUse::written(built_in.is_some()),
                );
                self.apply_used_operator(operator, None, right, [at, at, position_of(value)])
            }
            Ast::UnaryOp {
                op: UnaryOperator::Not,
                expr,
            } => {
                let inner = self.expr(expr, level)?;
                let inner = self.coerce_to_bool(inner, "NOT", position_of(expr))?;
                Ok(match inner {
                    Expr::Const(Datum::Bool(b), ty) if self.folds() => {
                        Expr::Const(Datum::Bool(!b), ty)
                    }
                    // The printed form of IS NOT DISTINCT FROM.
                    Expr::IsDistinct {
                        left,
                        right,
                        equals,
                        negated: false,
                    } => Expr::IsDistinct {
                        left,
                        right,
                        equals,
                        negated: true,
                    },
                    inner => Expr::Not(Box::new(inner)),
                })
            }
            Ast::IsNull(inner) | Ast::IsNotNull(inner) => {
                let negated = matches!(e, Ast::IsNotNull(_));
                let arg = self.value_or_row(inner, level)?;
                let arg = Box::new(self.resolve_unknown(arg)?);
                Ok(Expr::IsNull { arg, negated })
            }
            Ast::IsTrue(x) => self.boolean_test(x, Some(true), false, "IS TRUE", level),
            Ast::IsNotTrue(x) => self.boolean_test(x, Some(true), true, "IS NOT TRUE", level),
            Ast::IsFalse(x) => self.boolean_test(x, Some(false), false, "IS FALSE", level),
            Ast::IsNotFalse(x) => self.boolean_test(x, Some(false), true, "IS NOT FALSE", level),
            Ast::IsUnknown(x) => self.boolean_test(x, None, false, "IS UNKNOWN", level),
            Ast::IsNotUnknown(x) => self.boolean_test(x, None, true, "IS NOT UNKNOWN", level),
            Ast::IsDistinctFrom(a, b) => self.distinct(a, b, false, level),
            Ast::IsNotDistinctFrom(a, b) => self.distinct(a, b, true, level),
            Ast::In {
                expr,
                target: InTarget::List(list),
                global: false,
                negated,
            } => self.in_list(expr, list, *negated, level),
            Ast::In {
                expr,
                target: InTarget::Subquery(subquery),
                global: false,
                negated,
            } => self.in_subquery(expr, subquery, *negated, level),
            Ast::Between {
                expr,
                negated,
                low,
                high,
            } => self.between(expr, *negated, low, high, level),
            Ast::AnyOp {
                left,
                compare_op,
                right,
                is_some: _,
            } => self.quantified(left, compare_op, right, false, level),
            Ast::AllOp {
                left,
                compare_op,
                right,
            } => self.quantified(left, compare_op, right, true, level),
            Ast::Cast {
                kind: _,
                expr,
                data_type,
                format: None,
            } => self.written_cast(expr, data_type, level),
            Ast::TypedString(t) => self.typed_string(&t.data_type, &t.value),
            Ast::Collate { expr, collation } => self.collate(expr, collation, level),
            Ast::Case {
                case_token: _,
                end_token: _,
                operand,
                conditions,
                else_result,
            } => self.case(
                e,
                operand.as_deref(),
                conditions,
                else_result.as_deref(),
                level,
            ),
            Ast::Function(f) => self.function_call(f, level),
            Ast::Exists { subquery, negated } => self.exists(subquery, *negated, level),
            Ast::Subquery(q) => self.scalar_subquery(q, level),
            Ast::Tuple(items)
            | Ast::Struct {
                values: items,
                fields: _,
            } => self.row(items, level),
            Ast::Array(a) => self.array(&a.elem, None, position(), level),
            Ast::CompoundFieldAccess { root, access_chain } => {
                self.access(root, access_chain, level)
            }
            Ast::QualifiedWildcard(..) if let Some(row) = self.starred_row(e, level)? => Ok(row),
            Ast::QualifiedWildcard(..) | Ast::Wildcard(_) => {
                Err(SqlError::unsupported("a row expansion in this place").at(position()))
            }
            _ => Err(SqlError::unsupported("this expression").at(position())),
        }
    }

    /// Binds an operand, where `t.*` is the whole row.
    pub(crate) fn value_or_row(&mut self, e: &Ast, level: &Level<'_>) -> Result<Expr, SqlError> {
        self.starred_row(e, level)?
            .map_or_else(|| self.expr(e, level), Ok)
    }

    /// The whole row, if `e` is `t.*`. A stored query has `t` instead, which every release reads, so no column may have
    /// that name.
    fn starred_row(&mut self, e: &Ast, level: &Level<'_>) -> Result<Option<Expr>, SqlError> {
        if let Ast::QualifiedWildcard(name, star) = strip_parens(e)
            && let [ast::ObjectNamePart::Identifier(alias)] = name.0.as_slice()
            && let Ok(row) = level.star_row(None, alias)
            && level.column(alias).is_ok_and(|bare| same(&bare, &row))
        {
            self.note_edit(
                char_position(alias.span.end),
                char_position(star.0.span.end),
                " ".to_owned(),
            );
            self.note_reference(std::slice::from_ref(alias), &row, level);
            self.count_copy(&row)?;
            return Ok(Some(row));
        }
        if let Ast::QualifiedWildcard(name, _) = strip_parens(e)
            && let [ast::ObjectNamePart::Identifier(alias)] = name.0.as_slice()
            && self.recording.edits().is_none()
        {
            let row = level.star_row(None, alias).or_else(|error| {
                self.variable_at(char_position(alias.span.start), &alias.value)
                    .map(|(value, _)| value)
                    .filter(|own| own.ty().oid.is_record())
                    .ok_or(error)
            })?;
            return self.count_copy(&row).map(|()| Some(row));
        }
        Ok(None)
    }

    fn unqualified_column(
        &mut self,
        name: &ast::Ident,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let bound = self.column_or_variable(std::slice::from_ref(name), || level.column(name))?;
        if let Some(edits) = self.recording.edits() {
            edits.qualify_column(name, &bound, level);
        }
        self.note_reference(std::slice::from_ref(name), &bound, level);
        Ok(bound)
    }

    fn qualified_column(
        &mut self,
        parts: &[ast::Ident],
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        if let Some(column) = self.referenced_column(parts, level) {
            return column;
        }
        let bound = match self.column_or_variable(parts, || level.qualified(parts)) {
            Err(error) if error.state == SqlState::UNDEFINED_COLUMN => {
                return self.call_as_column(parts, level, error);
            }
            other => other?,
        };
        self.note_reference(parts, &bound, level);
        Ok(bound)
    }

    pub(crate) fn value(&mut self, v: &ValueWithSpan) -> Result<Expr, SqlError> {
        let position = char_position(v.span.start);
        match &v.value {
            Value::Null => Ok(Expr::Const(Datum::Null, PgType::new(Oid::UNKNOWN))),
            Value::Boolean(b) => Ok(Expr::Const(Datum::Bool(*b), PgType::new(Oid::BOOL))),
            Value::SingleQuotedString(s) => Ok(self.string(s, v.span)),
            Value::Placeholder(p) => self.parameter(p, position),
            Value::Number(n, _) => self.number(n, position),
            Value::SingleQuotedByteStringLiteral(s) => {
                self.literal_of_type(&format!("b{s}"), Oid::BIT, position)
            }
            Value::HexStringLiteral(s) => {
                self.literal_of_type(&format!("x{s}"), Oid::BIT, position)
            }
            _ => Err(SqlError::unsupported("this constant").at(position)),
        }
    }

    fn number(&mut self, text: &str, position: usize) -> Result<Expr, SqlError> {
        if let Ok(n) = text.parse::<i32>() {
            return Ok(Expr::Const(Datum::Int4(n), PgType::new(Oid::INT4)));
        }
        if let Ok(n) = text.parse::<i64>() {
            return Ok(Expr::Const(Datum::Int8(n), PgType::new(Oid::INT8)));
        }
        self.literal_of_type(text, Oid::NUMERIC, position)
    }

    /// A literal whose form determines its type.
    fn literal_of_type(&self, text: &str, ty: Oid, position: usize) -> Result<Expr, SqlError> {
        let ty = PgType::new(ty);
        let value = pontoon_types::io::input(text, ty, self.cx.eval).map_err(|e| e.at(position))?;
        Ok(Expr::Const(value, ty))
    }

    /// Binds `whole`, which is `left op right`.
    fn binary(
        &mut self,
        whole: &Ast,
        left: &Ast,
        op: &BinaryOperator,
        right: &Ast,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        match op {
            BinaryOperator::And | BinaryOperator::Or => self.junction(whole, op, level),
            _ if let Some(NamedOperator {
                name,
                position: at,
                is_built_in,
            }) = NamedOperator::of(op) =>
            {
                if let (Some(a), Some(b)) = (row_items(left), row_items(right)) {
                    let (a, b) = (self.expanded(a, level)?, self.expanded(b, level)?);
                    return self.row_compare(name, &a, &b, at, level);
                }
                if let (Some(a), Ast::Subquery(q)) = (row_items(left), strip_parens(right))
                    && a.len() > 1
                {
                    return self.row_subquery(a, name, q, at, level);
                }
                let (lp, rp) = (position_of(left), position_of(right));
                let left = self.value_or_row(left, level)?;
                let right = self.value_or_row(right, level)?;
                if let (Expr::Row(a, None), Expr::Row(b, None)) = (&left, &right) {
                    return self.compare_bound_rows(name, a.clone(), b.clone(), at);
                }
                // `x = NULL` keeps its operator: NULL takes the other side's type.
                self.apply_used_operator(
                    (name, OperatorUse::written(is_built_in)),
                    Some(left),
                    right,
                    [at, lp, rp],
                )
            }
            other => Err(SqlError::unsupported(format!("operator {other}"))),
        }
    }

    /// AND and OR, whole chains at once.
    fn junction(
        &mut self,
        whole: &Ast,
        op: &BinaryOperator,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let mut pending = vec![whole];
        let mut items = Vec::new();
        let what = if *op == BinaryOperator::And {
            "AND"
        } else {
            "OR"
        };
        while let Some(e) = pending.pop() {
            match e {
                Ast::BinaryOp { left, op: o, right } if o == op => {
                    pending.push(right);
                    pending.push(left);
                }
                e => {
                    let bound = self.expr(e, level)?;
                    items.push(self.coerce_to_bool(bound, what, position_of(e))?);
                }
            }
        }
        Ok(if *op == BinaryOperator::And {
            Expr::And(items)
        } else {
            Expr::Or(items)
        })
    }

    /// `IS [NOT] TRUE`, `FALSE` or, if `value` is `None`, `UNKNOWN`. `what` names the test in errors.
    fn boolean_test(
        &mut self,
        e: &Ast,
        value: Option<bool>,
        negated: bool,
        what: &str,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let bound = self.expr(e, level)?;
        let arg = Box::new(self.coerce_to_bool(bound, what, position_of(e))?);
        Ok(Expr::IsBool {
            arg,
            value,
            negated,
        })
    }

    /// `a IS DISTINCT FROM b`, or `IS NOT DISTINCT FROM` if `negated`.
    fn distinct(
        &mut self,
        a: &Ast,
        b: &Ast,
        negated: bool,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let at = position_of(a);
        if let (Some(x), Some(y)) = (row_items(a), row_items(b)) {
            let (x, y) = (&*self.expanded(x, level)?, &*self.expanded(y, level)?);
            if x.len() != y.len() {
                return Err(row_length_mismatch(at));
            }
            let mut parts = Vec::new();
            for (l, r) in x.iter().zip(y) {
                parts.push(self.distinct(l, r, negated, level)?);
            }
            return Ok(if negated {
                Expr::And(parts)
            } else {
                Expr::Or(parts)
            });
        }
        let left = self.value_or_row(a, level)?;
        let right = self.value_or_row(b, level)?;
        // Against NULL it is a null test.
        for (null, other) in [(&left, &right), (&right, &left)] {
            if matches!(null, Expr::Const(Datum::Null, t) if t.oid == Oid::UNKNOWN) {
                if other.ty().oid.is_record() {
                    // IS NULL would test the fields of the record.
                    break;
                }
                let arg = Box::new(self.resolve_unknown(other.clone())?);
                return Ok(Expr::IsNull {
                    arg,
                    negated: !negated,
                });
            }
        }
        self.distinct_bound(left, right, negated, at)
    }

    /// IS [NOT] DISTINCT FROM on bound operands.
    pub(crate) fn distinct_bound(
        &mut self,
        left: Expr,
        right: Expr,
        negated: bool,
        at: usize,
    ) -> Result<Expr, SqlError> {
        if let Some(own) =
            self.user_operator(("=", OperatorUse::Implied), [left.ty().oid, right.ty().oid])?
        {
            return self.distinct_by_user_operator(own, [left, right], (negated, at));
        }
        let is_null = |e: &Expr| matches!(e, Expr::Const(Datum::Null, _));
        let are_null = is_null(&left) && is_null(&right);
        match self.apply_operator("=", Some(left), right, [at, at, at])? {
            Expr::Call {
                function, mut args, ..
            } if args.len() == 2 => {
                let (Some(right), Some(left)) = (args.pop(), args.pop()) else {
                    return Err(SqlError::internal("operands of ="));
                };
                let (left, right) = (Box::new(left), Box::new(right));
                Ok(Expr::IsDistinct {
                    left,
                    right,
                    equals: function,
                    negated,
                })
            }
            // The comparison of two constants was folded.
            Expr::Const(Datum::Bool(equal), ty) => {
                Ok(Expr::Const(Datum::Bool(equal == negated), ty))
            }
            // It was folded to NULL, so one or both constants are NULL.
            Expr::Const(_, ty) => Ok(Expr::Const(Datum::Bool(are_null == negated), ty)),
            _ => Err(SqlError::internal("equality is not a call")),
        }
    }

    fn between(
        &mut self,
        e: &Ast,
        negated: bool,
        low: &Ast,
        high: &Ast,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let at = position_of(e);
        let (low_operator, high_operator) = if negated { ("<", ">") } else { (">=", "<=") };
        let junction = if negated { Expr::Or } else { Expr::And };
        // Row constructors compare field by field; the operators of records would sort a NULL field last.
        if let [Some(row), Some(low), Some(high)] = [e, low, high].map(row_items) {
            let first = self.row_compare(low_operator, row, low, at, level)?;
            self.count_copy(&first)?;
            let second = self.row_compare(high_operator, row, high, at, level)?;
            return Ok(junction(vec![first, second]));
        }
        let value = self.expr(e, level)?;
        let low_bound = self.expr(low, level)?;
        let high_bound = self.expr(high, level)?;
        let positions = |b: &Ast| [at, at, position_of(b)];
        let copy = self.clone_within_limit(&value)?;
        let first = self.apply_operator(low_operator, Some(copy), low_bound, positions(low))?;
        let second =
            self.apply_operator(high_operator, Some(value), high_bound, positions(high))?;
        Ok(junction(vec![first, second]))
    }

    fn case(
        &mut self,
        whole: &Ast,
        operand: Option<&Ast>,
        conditions: &[ast::CaseWhen],
        else_result: Option<&Ast>,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let operand_at = operand.map_or(0, position_of);
        let operand = match operand {
            Some(o) => {
                let bound = self.expr(o, level)?;
                let bound = self.resolve_unknown(bound)?;
                Some(self.computed_once(bound))
            }
            None => None,
        };
        let mut tests = Vec::with_capacity(conditions.len());
        let mut results = Vec::with_capacity(conditions.len() + 1);
        for ast::CaseWhen { condition, result } in conditions {
            let at = position_of(condition);
            let test = self.expr(condition, level)?;
            tests.push(match &operand {
                Some(operand) => {
                    let copy = self.clone_within_limit(operand)?;
                    self.apply_operator("=", Some(copy), test, [at, operand_at, at])?
                }
                None => self.coerce_to_bool(test, "CASE/WHEN", at)?,
            });
            results.extend(self.bind_with_row_types(&[result], level)?);
        }
        let has_else = else_result.is_some();
        // PostgreSQL looks at ELSE first when it chooses the type.
        if let Some(e) = else_result {
            results.splice(..0, self.bind_with_row_types(&[e], level)?);
        }
        let at = position_of(whole);
        for operands in [&tests, &results] {
            super::call::refuse_set_returning(operands, "CASE", level, at)?;
        }
        let (mut results, ty) = self.unify(results, "CASE", at)?;
        let otherwise = if has_else {
            Some(Box::new(results.remove(0)))
        } else {
            None
        };
        Ok(Expr::Case {
            whens: tests.into_iter().zip(results).collect(),
            otherwise,
            ty,
        })
    }

    /// `ARRAY[items]`. `element` is the element type that an enclosing cast prescribes.
    pub(crate) fn array(
        &mut self,
        items: &[Ast],
        element: Option<PgType>,
        at: usize,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let mut bound = Vec::with_capacity(items.len());
        for i in items {
            bound.push(match (i, element) {
                (Ast::Array(a), _) => self.array(&a.elem, element, position_of(i), level)?,
                (_, _) => self
                    .expr(i, level)
                    .and_then(|item| self.with_row_type(i, item, level))?,
            });
        }
        let types: Vec<Oid> = bound.iter().map(|e| e.ty().oid).collect();
        if types.iter().any(|ty| category(*ty) == 'A') {
            types.iter().try_for_each(|ty| refuse_vector(*ty, at))?;
            let cast =
                element.and_then(|ty| Some(PgType::with_typmod(array_of(ty.oid)?, ty.typmod)));
            let (array, context) = match cast {
                Some(array) => (array, Context::Explicit),
                None => (
                    PgType::new(self.common_type(&types, "ARRAY", at)?),
                    Context::Implicit,
                ),
            };
            let mut out = Vec::new();
            for e in bound {
                out.push(self.coerce(e, array, context, at)?);
            }
            let ty = PgType::with_padding_of(array.oid, out.iter().map(Expr::ty));
            return Ok(Expr::Array { items: out, ty });
        }
        let (out, element) = match element {
            Some(ty) => {
                let mut out = Vec::new();
                for (e, i) in bound.into_iter().zip(items) {
                    out.push(self.coerce(e, ty, Context::Explicit, position_of(i))?);
                }
                (out, ty.oid)
            }
            None if bound.is_empty() => {
                return Err(SqlError::new(
                    SqlState::INDETERMINATE_DATATYPE,
                    "cannot determine type of empty array",
                )
                .with_hint("Explicitly cast to the desired type, for example ARRAY[]::integer[].")
                .at(at));
            }
            None => {
                let (out, ty) = self.unify(bound, "ARRAY", at)?;
                (out, ty.oid)
            }
        };
        match array_of(element) {
            Some(array) => {
                let ty = PgType::with_padding_of(array, out.iter().map(Expr::ty));
                Ok(Expr::Array { items: out, ty })
            }
            None => Err(SqlError::new(
                SqlState::UNDEFINED_OBJECT,
                format!(
                    "could not find array type for data type {}",
                    format_type(PgType::new(element), self)
                ),
            )
            .at(at)),
        }
    }

    /// Subscripts and fields.
    fn access(
        &mut self,
        root: &Ast,
        chain: &[AccessExpr],
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let at = position_of(root);
        let mut value = self.expr(root, level)?;
        let mut chain = chain.iter().peekable();
        while let Some(step) = chain.next() {
            match step {
                AccessExpr::Subscript(first) => {
                    let mut subscripts = vec![first];
                    while let Some(AccessExpr::Subscript(s)) = chain.peek() {
                        subscripts.push(s);
                        chain.next();
                    }
                    value = self.subscripts(value, &subscripts, at, level)?;
                }
                AccessExpr::Dot(Ast::Identifier(name)) => {
                    value = self.field(root, value, name, level)?;
                }
                AccessExpr::Dot(_) => {
                    return Err(SqlError::unsupported("a row expansion in this place").at(at));
                }
            }
        }
        Ok(value)
    }

    /// `(record).field`
    fn field(
        &mut self,
        root: &Ast,
        value: Expr,
        name: &ast::Ident,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let at = char_position(name.span.start);
        if value.ty().oid.is_composite() {
            return self.attribute(value, name, position_of(root));
        }
        // `(alias).column`. The whole row is a `Row`, wrapped in a `Case` if an outer join can null it.
        let table = match root {
            Ast::Nested(inner) => match &**inner {
                Ast::Identifier(i) => Some(i),
                _ => None,
            },
            Ast::Identifier(i) => Some(i),
            _ => None,
        };
        if let (Some(alias), Expr::Row(..) | Expr::Case { .. }) = (table, &value) {
            return self.qualified_column(&[alias.clone(), name.clone()], level);
        }
        if let Expr::Row(items, _) = value {
            let index = name
                .value
                .strip_prefix('f')
                .and_then(|n| n.parse::<usize>().ok())
                .and_then(|n| n.checked_sub(1));
            if let Some(item) = index.and_then(|i| items.get(i)) {
                return Ok(item.clone());
            }
            return Err(SqlError::new(
                SqlState::UNDEFINED_COLUMN,
                format!(
                    "could not identify column \"{}\" in record data type",
                    name.value
                ),
            )
            .at(at));
        }
        if let Expr::Subquery(s) = &value
            && let Some(index) = s.columns.iter().position(|c| *c.name == name.value)
            && s.ty.oid == Oid::RECORD
            && let Some(ty) = s.columns.get(index).map(|c| c.ty)
        {
            return Ok(Expr::Field {
                record: Box::new(value),
                index,
                ty,
            });
        }
        // A function that gives a record with named columns.
        if let Some(fields) = self.record_fields(&value)
            && let Some(index) = fields.iter().position(|(n, _)| **n == name.value)
            && let Some(&(ref field, ty)) = fields.get(index)
        {
            self.note_record_field(field, name);
            return Ok(Expr::Field {
                record: Box::new(value),
                index,
                ty,
            });
        }
        let message = if value.ty().oid == Oid::RECORD {
            format!(
                "could not identify column \"{}\" in record data type",
                name.value
            )
        } else {
            format!(
                "column notation .{} applied to type {}, which is not a composite type",
                name.value,
                format_type(value.ty(), self)
            )
        };
        let state = if value.ty().oid == Oid::RECORD {
            SqlState::UNDEFINED_COLUMN
        } else {
            SqlState::WRONG_OBJECT_TYPE
        };
        Err(SqlError::new(state, message).at(at))
    }
}

/// Rejects arrays of `int2vector` or `oidvector`: the vectors would become an array dimension.
pub(crate) fn refuse_vector(ty: Oid, at: usize) -> Result<(), SqlError> {
    if !ty.is_vector() {
        return Ok(());
    }
    let name = format_type(PgType::new(ty), &NoUserTypes);
    Err(SqlError::unsupported(format!("an array of {name}")).at(at))
}

/// The fields of a row constructor.
pub(crate) fn row_items(e: &Ast) -> Option<&[Ast]> {
    match strip_parens(e) {
        Ast::Tuple(items)
        | Ast::Struct {
            values: items,
            fields: _,
        } => Some(items),
        _ => None,
    }
}

/// `42601`
pub(crate) fn row_length_mismatch(at: usize) -> SqlError {
    SqlError::new(
        SqlState::SYNTAX_ERROR,
        "unequal number of entries in row expressions",
    )
    .at(at)
}
