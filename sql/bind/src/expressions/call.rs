//! Binds calls of scalar and set-returning functions, and forms that look like calls (COALESCE, NULLIF,
//! CURRENT_DATE); dispatches aggregate and window calls.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_parse::lexer::char_position;
use pontoon_parse::{NodeId, SyntaxNode};
use pontoon_types::registry::{Function, FunctionBody};
use pontoon_types::{Datum, FunctionDesc, Oid, PgType, format_type, is_unordered};
use sqlparser::ast::{
    Expr as Ast, Function as AstFunction, FunctionArg, FunctionArgExpr, FunctionArgOperator,
    FunctionArgumentClause, FunctionArgumentList, FunctionArguments, ObjectName, OrderByExpr,
};

use super::coerce::{Context, is_polymorphic};
use super::named_argument::WrittenArguments;
use super::resolve::{ResolvedCall, undefined_function};
use super::variadic::expand_variadic;
use crate::context::Binder;
use crate::position_of;
use crate::queries::from::name_parts;
use crate::routines::operator::OperatorUse;
use crate::scope::names::{Clause, Level};
use crate::scope::system_column::check_age;
use crate::state::columns::RecordFields;
use crate::tree::{Callee, Expr};

/// The syntax of a call, split into its name, arguments and clauses.
pub(crate) struct CallParts<'q> {
    pub(crate) name: String,
    /// The id of the written name.
    pub(crate) name_id: NodeId,
    pub(crate) written_name: &'q ObjectName,
    /// Where the name starts in the statement, for errors.
    pub(crate) position: usize,
    pub(crate) args: Vec<&'q Ast>,
    /// The names of the last arguments, in the call of a user-defined function.
    pub(crate) names: Vec<&'q str>,
    /// The call is written `f(*)`.
    pub(crate) star: bool,
    pub(crate) variadic: bool,
    pub(crate) distinct: bool,
    /// The ORDER BY inside the parentheses.
    pub(crate) order: &'q [OrderByExpr],
    pub(crate) within_group: &'q [OrderByExpr],
    pub(crate) filter: Option<&'q Ast>,
    pub(crate) over: Option<&'q sqlparser::ast::WindowType>,
}

/// `pg_typeof`: a constant, but an argument with side effects is still computed.
fn type_of(arg: &Expr, domain: Option<Oid>) -> Expr {
    let ty = PgType::new(Oid::REGTYPE);
    let name = Expr::Const(Datum::Oid(domain.unwrap_or(arg.ty().oid)), ty);
    if !crate::analysis::walk::is_volatile(arg) {
        return name;
    }
    let computed = Expr::IsNull {
        arg: Box::new(arg.clone()),
        negated: false,
    };
    Expr::Case {
        whens: vec![(computed, name.clone())],
        otherwise: Some(Box::new(name)),
        ty,
    }
}

/// The function's name in the registry of built-in functions, and its position in the statement. The name
/// includes the schema unless that is `pg_catalog` or `information_schema`.
pub(crate) fn function_name(name: &ObjectName) -> Result<(String, usize), SqlError> {
    let parts: Vec<_> = name.0.iter().filter_map(|p| p.as_ident()).collect();
    let position = parts.first().map_or(0, |i| char_position(i.span.start));
    match parts.as_slice() {
        [n] => Ok((n.value.clone(), position)),
        [s, n] if s.value == "pg_catalog" || s.value == "information_schema" => {
            Ok((n.value.clone(), position))
        }
        [s, n] => Ok((format!("{}.{}", s.value, n.value), position)),
        _ => Err(SqlError::unsupported("a function of another database").at(position)),
    }
}

/// Splits a call into its parts. Named arguments keep their names if one of the user-defined `overloads` has them
/// all, and else take the order of the built-in function's parameters.
pub(crate) fn split_among<'q>(
    f: &'q AstFunction,
    overloads: &[&Arc<FunctionDesc>],
) -> Result<CallParts<'q>, SqlError> {
    let AstFunction {
        name,
        uses_odbc_syntax: _,
        parameters: _,
        args,
        filter,
        null_treatment,
        over,
        within_group,
    } = f;
    let (name, position) = function_name(name)?;
    if null_treatment.is_some() {
        return Err(SqlError::unsupported("IGNORE NULLS").at(position));
    }
    let mut out = CallParts {
        name,
        name_id: f.name.id(),
        written_name: &f.name,
        position,
        args: Vec::new(),
        names: Vec::new(),
        star: false,
        variadic: false,
        distinct: false,
        order: &[],
        within_group,
        filter: filter.as_deref(),
        over: over.as_ref(),
    };
    match args {
        FunctionArguments::None => {}
        FunctionArguments::Subquery(_) => {
            return Err(SqlError::unsupported("a bare subquery as argument").at(position));
        }
        FunctionArguments::List(FunctionArgumentList {
            duplicate_treatment,
            args,
            clauses,
        }) => {
            out.distinct =
                *duplicate_treatment == Some(sqlparser::ast::DuplicateTreatment::Distinct);
            for c in clauses {
                match c {
                    FunctionArgumentClause::OrderBy(keys) => out.order = keys,
                    _ => return Err(SqlError::unsupported("this clause of a call").at(position)),
                }
            }
            let mut written = WrittenArguments::default();
            for a in args {
                push_argument(a, &mut written, &mut out)?;
            }
            (out.args, out.names) = written.arranged(&out.name, overloads, position)?;
        }
    }
    Ok(out)
}

/// Adds an argument to `written`, and notes `*` and VARIADIC in `out`. The parser encodes `VARIADIC x` as a
/// named argument with the operator `Value`.
fn push_argument<'q>(
    a: &'q FunctionArg,
    written: &mut WrittenArguments<'q>,
    out: &mut CallParts<'q>,
) -> Result<(), SqlError> {
    match a {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(e)) => written.push(None, e, out.position),
        FunctionArg::Named {
            name,
            arg: FunctionArgExpr::Expr(e),
            operator: FunctionArgOperator::RightArrow,
        } => written.push(Some(name.value.as_str()), e, out.position),
        FunctionArg::Unnamed(FunctionArgExpr::Wildcard) => {
            out.star = true;
            Ok(())
        }
        FunctionArg::Named {
            name: _,
            arg: FunctionArgExpr::Expr(e),
            operator: FunctionArgOperator::Value,
        } => {
            out.variadic = true;
            written.push(None, e, out.position)
        }
        _ => Err(SqlError::unsupported("a named argument").at(out.position)),
    }
}

impl Binder<'_> {
    pub(crate) fn function_call(
        &mut self,
        f: &AstFunction,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let unqualified = f.name.0.len() == 1;
        if unqualified && let FunctionArguments::Subquery(q) = &f.args {
            return self.array_subquery(q, level);
        }
        if unqualified && let Some(done) = self.keyword_function(f, level)? {
            return Ok(done);
        }
        let overloads = self.user_functions(&f.name);
        if let Some(form) = super::sql_json::form_of(f, !overloads.is_empty()) {
            return self.sql_json(form, f, level);
        }
        if overloads.is_empty()
            && let Some(cast) = self.cast_as_call(f, level)
        {
            return cast;
        }
        let parts = split_among(f, &overloads)?;
        if unqualified {
            match parts.name.as_str() {
                "coalesce" => {
                    let args = self.bind_with_row_types(&parts.args, level)?;
                    refuse_set_returning(&args, "COALESCE", level, parts.position)?;
                    let (args, ty) = self.unify(args, "COALESCE", parts.position)?;
                    return Ok(Expr::Coalesce(args, ty));
                }
                "greatest" | "least" => return self.greatest_or_least(&parts, level),
                "nullif" => return self.nullif(&parts, level),
                "grouping" => return self.grouping(&parts, level),
                "merge_action" if let (Some(action), []) = (&self.merge_action, &*parts.args) => {
                    return Ok(action.clone());
                }
                _ => {}
            }
        }
        let functions = self.functions_named(&parts.name);
        let is_collected = self.is_collected_call(&parts, (&functions, &overloads), level)?;
        if let Some(over) = parts.over.filter(|_| is_collected || overloads.is_empty()) {
            return self.window_call(&parts, over, level);
        }
        let is_window = |f: &&Function| matches!(f.body, FunctionBody::Window { .. });
        if is_collected && (!overloads.is_empty() || !functions.iter().all(is_window)) {
            return self.aggregate_call(&parts, level);
        }
        if is_collected {
            if !parts.within_group.is_empty() {
                return self.hypothetical_call(&parts, level);
            }
            return Err(SqlError::new(
                SqlState::WRONG_OBJECT_TYPE,
                format!("window function {} requires an OVER clause", parts.name),
            )
            .at(parts.position));
        }
        if !functions.is_empty() || !overloads.is_empty() {
            refuse_aggregate_clauses(&parts)?;
        }
        self.call_by_types(&f.name, parts, level)
    }

    /// Whether a call is that of an aggregate or a window function. If its name has other functions too, the types
    /// of the arguments decide.
    fn is_collected_call(
        &mut self,
        parts: &CallParts<'_>,
        (functions, overloads): (&[&'static Function], &[&Arc<FunctionDesc>]),
        level: &Level<'_>,
    ) -> Result<bool, SqlError> {
        let is_built_in = functions.iter().any(|f| {
            matches!(
                f.body,
                FunctionBody::Aggregate(_) | FunctionBody::Window { .. }
            )
        });
        let kinds = overloads.iter().map(|own| own.as_aggregate().is_some());
        let mut kinds = kinds.chain(functions.first().map(|_| is_built_in));
        match kinds.next() {
            Some(first) if kinds.any(|own| own != first) => {}
            first => return Ok(first == Some(true)),
        }
        self.unrecorded(|binder| {
            let mut args = binder.bind_all(&parts.args, level)?;
            let call = binder.user_call((parts.written_name, parts), &mut args, level)?;
            Ok(call.map_or(is_built_in, |own| own.function.as_aggregate().is_some()))
        })
    }

    /// Binds the arguments of a call. As in PostgreSQL, a parameter of the type `void` is none: JDBC passes the
    /// results of a CallableStatement in this way.
    pub(crate) fn call_arguments(
        &mut self,
        parts: &mut CallParts<'_>,
        level: &Level<'_>,
    ) -> Result<Vec<Expr>, SqlError> {
        let mut args = self.bind_arguments(&parts.name, &parts.args, level)?;
        let is_argument = |arg: &Expr| !matches!(arg, Expr::Param(_, ty) if ty.oid == Oid::VOID);
        let mut bound = args.iter();
        parts.args.retain(|_| bound.next().is_some_and(is_argument));
        args.retain(is_argument);
        Ok(args)
    }

    /// Binds the arguments of a call, and chooses among the built-in and the user-defined functions.
    fn call_by_types(
        &mut self,
        written: &ObjectName,
        mut parts: CallParts<'_>,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let mut args = self.call_arguments(&mut parts, level)?;
        if let ("pg_typeof", [one]) = (parts.name.as_str(), args.as_slice()) {
            return Ok(type_of(
                one,
                parts.args.first().and_then(|own| self.domain_of(own)),
            ));
        }
        if let ("pg_collation_for", [one]) = (parts.name.as_str(), args.as_slice()) {
            return self.collation_for(one);
        }
        let positions: Vec<usize> = parts.args.iter().map(|a| position_of(a)).collect();
        if let Some(call) = self.user_call((written, &parts), &mut args, level)? {
            return self.user_value(call, parts.position, level);
        }
        if !parts.names.is_empty() {
            let types = Vec::from_iter(args.iter().map(|arg| arg.ty().oid));
            return Err(undefined_function(
                &parts.name,
                &types,
                parts.position,
                self,
            ));
        }
        if let Some(field) = self.field_as_call((written, &parts), &args, level)? {
            return Ok(field);
        }
        let name = super::json_row::json_variant(&parts.name, &args);
        self.plain_call(
            name,
            args,
            &positions,
            parts.variadic,
            parts.position,
            level,
        )
    }

    /// `field(row)`, which means `(row).field` if no function of that name takes the row.
    fn field_as_call(
        &mut self,
        (written, parts): (&ObjectName, &CallParts<'_>),
        args: &[Expr],
        level: &Level<'_>,
    ) -> Result<Option<Expr>, SqlError> {
        let ([name], [argument], [row]) = (written.0.as_slice(), parts.args.as_slice(), args)
        else {
            return Ok(None);
        };
        let ty = row.ty().oid;
        let Some(name) = name
            .as_ident()
            .filter(|_| ty == Oid::RECORD || self.attributes_of(ty).is_some())
        else {
            return Ok(None);
        };
        if let Ok(ResolvedCall::Function(_)) =
            self.function(&parts.name, &[ty], parts.variadic, parts.position)
        {
            return Ok(None);
        }
        let row = self.with_row_type(argument, row.clone(), level)?;
        if self.attribute_named(row.ty().oid, &name.value).is_none() {
            return Ok(None);
        }
        refuse_aggregate_clauses(parts)?;
        self.attribute(row, name, parts.position).map(Some)
    }

    /// A scalar or set-returning function on bound arguments.
    pub(crate) fn plain_call(
        &mut self,
        name: &str,
        mut args: Vec<Expr>,
        positions: &[usize],
        variadic: bool,
        position: usize,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let types: Vec<Oid> = args.iter().map(|a| a.ty().oid).collect();
        match self.function(name, &types, variadic, position)? {
            ResolvedCall::Cast(target) => {
                let Some(arg) = args.pop() else {
                    return Err(SqlError::internal("a cast without operand"));
                };
                let at = positions.first().copied().unwrap_or(position);
                self.coerce(arg, PgType::new(target), Context::Explicit, at)
            }
            ResolvedCall::Function(found) => {
                let (mut args, ty) =
                    self.coerce_arguments(name, &found, args, positions, position)?;
                if variadic && !expand_variadic(&mut args) {
                    return self.spreading_call(found.function, args, ty, position);
                }
                let FunctionBody::Set { columns, .. } = &found.function.body else {
                    check_age(found.function, &args).map_err(|error| error.at(position))?;
                    return self.collated_call(found.function, args, ty);
                };
                let result = match columns {
                    [] => (ty, None),
                    [(_, ty)] => (PgType::new(*ty), None),
                    _ => (
                        PgType::new(Oid::RECORD),
                        Some(self.result_fields(found.function, columns, &args)),
                    ),
                };
                self.set_call(
                    (name, position),
                    (Callee::BuiltIn(found.function), args),
                    result,
                    level,
                )
            }
        }
    }

    /// Adds the call of a set-returning function to those of the select list, and returns its column.
    pub(crate) fn set_call(
        &mut self,
        (name, position): (&str, usize),
        (function, args): (Callee, Vec<Expr>),
        (ty, fields): (PgType, Option<RecordFields>),
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        match level.clause.get() {
            Clause::Target => {}
            Clause::Plain(what) | Clause::Grouped(what) => {
                return Err(set_not_allowed(what, position));
            }
            Clause::Aggregate => {
                let message =
                    "aggregate function calls cannot contain set-returning function calls";
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).at(position));
            }
            Clause::Window => return Err(set_not_allowed("window definitions", position)),
        }
        let column = self.collated_column(name, ty, self.result_derivation(&args, ty));
        let calls = &mut level.collected.borrow_mut().set_calls;
        let same = calls.iter().find(|(f, a, other)| {
            *f == function
                && other.collation == column.collation
                && a.len() == args.len()
                && a.iter()
                    .zip(&args)
                    .all(|(x, y)| crate::analysis::same::same(x, y))
                && !args.iter().any(crate::analysis::walk::is_volatile)
        });
        if let Some((_, _, column)) = same {
            return Ok(Expr::Column(column.id, column.ty));
        }
        self.columns.declare_fields(column.id, fields);
        let value = Expr::Column(column.id, ty);
        calls.push((function, args, column));
        Ok(value)
    }

    /// Binds arguments; `t.*` is a row.
    pub(crate) fn bind_all(
        &mut self,
        args: &[&Ast],
        level: &Level<'_>,
    ) -> Result<Vec<Expr>, SqlError> {
        args.iter().for_each(|a| self.note_argument(a, level));
        args.iter()
            .map(|a| match a {
                Ast::QualifiedWildcard(name, _) => {
                    let (schema, table) = name_parts(name)?;
                    level.star_row(schema, table).or_else(|error| {
                        let (names, values): (Vec<_>, _) =
                            self.variable_star(name, error)?.into_iter().unzip();
                        Ok(Expr::Row(values, Some(names.into())))
                    })
                }
                a => self.expr(a, level),
            })
            .collect()
    }

    /// Binds SQL value functions such as CURRENT_DATE; `None` for any other call.
    fn keyword_function(
        &mut self,
        f: &AstFunction,
        level: &Level<'_>,
    ) -> Result<Option<Expr>, SqlError> {
        let Ok((name, position)) = function_name(&f.name) else {
            return Ok(None);
        };
        let bare = matches!(f.args, FunctionArguments::None);
        let quoted = f
            .name
            .0
            .first()
            .and_then(|p| p.as_ident())
            .is_some_and(|i| i.quote_style.is_some());
        let (source, target) = match name.as_str() {
            "current_timestamp" => ("now", None),
            "current_date" if bare => ("now", Some(Oid::DATE)),
            "localtimestamp" => ("now", Some(Oid::TIMESTAMP)),
            "localtime" => ("now", Some(Oid::TIME)),
            "current_time" => ("now", Some(Oid::TIMETZ)),
            "current_user" | "current_role" | "user" if bare => ("current_user", None),
            "session_user" if bare => ("session_user", None),
            "current_catalog" if bare => ("current_database", None),
            "current_schema" if bare => ("current_schema", None),
            _ => return Ok(None),
        };
        if quoted {
            return Ok(None);
        }
        let call = self.plain_call(source, Vec::new(), &[], false, position, level)?;
        let ty = call.ty().oid;
        let precision = match &f.args {
            FunctionArguments::List(list) => match list.args.as_slice() {
                [FunctionArg::Unnamed(FunctionArgExpr::Expr(Ast::Value(v)))] => {
                    match self.value(v)? {
                        Expr::Const(d, _) => d.as_i64().and_then(|n| i32::try_from(n).ok()),
                        _ => None,
                    }
                }
                _ => None,
            },
            _ => None,
        };
        let target = PgType::with_typmod(target.unwrap_or(ty), precision.map_or(-1, |p| p.min(6)));
        self.coerce(call, target, Context::Explicit, position)
            .map(Some)
    }

    fn greatest_or_least(
        &mut self,
        parts: &CallParts<'_>,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let greatest = parts.name == "greatest";
        let args = self.bind_all(&parts.args, level)?;
        let what = if greatest { "GREATEST" } else { "LEAST" };
        let (mut args, ty) = self.unify(args, what, parts.position)?;
        if is_unordered(ty.oid) {
            let name = format_type(ty, self);
            let message = format!("could not identify a comparison function for type {name}");
            return Err(SqlError::new(SqlState::UNDEFINED_FUNCTION, message));
        }
        let (derivation, less) = (
            self.derivation_of_all(&args),
            self.type_operator("<", ty.oid, parts.position)?,
        );
        let less = self.collate_operator(less, &mut args)?.function;
        let extreme = |args, ty| Expr::Extreme {
            args,
            less,
            greatest,
            ty,
        };
        match args
            .first()
            .map(Expr::ty)
            .filter(|compared| compared.oid != ty.oid)
        {
            Some(key_type) => self.text_of_key(extreme(args, key_type), ty, derivation),
            None => Ok(extreme(args, ty)),
        }
    }

    fn nullif(&mut self, parts: &CallParts<'_>, level: &Level<'_>) -> Result<Expr, SqlError> {
        let [a, b] = parts.args.as_slice() else {
            return Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                "syntax error at or near \"nullif\"",
            )
            .at(parts.position));
        };
        let (pa, pb) = (position_of(a), position_of(b));
        let left = self.expr(a, level)?;
        let right = self.expr(b, level)?;
        let left = self.computed_once(left);
        let (left_ty, right_type) = (left.ty(), right.ty().oid);
        let is_user_defined = self
            .user_operator(("=", OperatorUse::Implied), [left_ty.oid, right_type])?
            .is_some();
        let copy = self.clone_within_limit(&left)?;
        let test = self.apply_operator("=", Some(copy), right, [parts.position, pa, pb])?;
        // The result is the left operand, coerced to the operator's input type.
        let value = match &test {
            _ if is_user_defined => self.resolve_unknown(left)?,
            Expr::Call { args, .. } => match args.first() {
                Some(input) => super::equated::unequated(input).unwrap_or(input).clone(),
                None => left,
            },
            // The call was constant-folded.
            _ => match self
                .operator("=", left_ty.oid, right_type, parts.position)?
                .left
            {
                any if is_polymorphic(any) => self.resolve_unknown(left)?,
                same if same == left_ty.oid => left,
                input => self.coerce(left, PgType::new(input), Context::Implicit, pa)?,
            },
        };
        let ty = if value.ty().oid == left_ty.oid {
            left_ty
        } else {
            value.ty()
        };
        Ok(Expr::Case {
            whens: vec![(test, Expr::Const(Datum::Null, ty))],
            otherwise: Some(Box::new(value)),
            ty,
        })
    }
}

/// Fails if the call of a function that is no aggregate has a clause of one.
fn refuse_aggregate_clauses(parts: &CallParts<'_>) -> Result<(), SqlError> {
    let name = &parts.name;
    let clause = match parts {
        CallParts { star: true, .. } => &format!("{name}(*)"),
        CallParts { distinct: true, .. } => "DISTINCT",
        CallParts {
            within_group: [_, ..],
            ..
        } => "WITHIN GROUP",
        CallParts { order: [_, ..], .. } => "ORDER BY",
        CallParts {
            filter: Some(_), ..
        } => "FILTER",
        CallParts { over: Some(_), .. } => {
            let message = format!(
                "OVER specified, but {name} is not a window function nor an aggregate function"
            );
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message).at(parts.position));
        }
        _ => return Ok(()),
    };
    let message = format!("{clause} specified, but {name} is not an aggregate function");
    Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message).at(parts.position))
}

/// Rejects set-returning functions among the operands of CASE or COALESCE (`what`): such a function is
/// evaluated before the expression around it, even if its branch is not taken.
pub(crate) fn refuse_set_returning(
    args: &[Expr],
    what: &str,
    level: &Level<'_>,
    position: usize,
) -> Result<(), SqlError> {
    let collected = level.collected.borrow();
    let is_set = |id| collected.set_calls.iter().any(|(_, _, c)| c.id == id);
    if collected.set_calls.is_empty() || !args.iter().any(|e| e.columns().into_iter().any(is_set)) {
        return Ok(());
    }
    Err(SqlError::new(
        SqlState::FEATURE_NOT_SUPPORTED,
        format!("set-returning functions are not allowed in {what}"),
    )
    .with_hint("You might be able to move the set-returning function into a LATERAL FROM item.")
    .at(position))
}

fn set_not_allowed(what: &str, position: usize) -> SqlError {
    SqlError::new(
        SqlState::FEATURE_NOT_SUPPORTED,
        format!("set-returning functions are not allowed in {what}"),
    )
    .at(position)
}
