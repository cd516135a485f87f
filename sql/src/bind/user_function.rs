//! Binds the call of a user-defined function by expanding its body, as a view is expanded.
//!
//! A body without FROM becomes an expression, and any other a subquery. Either way it runs with the rights,
//! policies and snapshot of the calling statement, so the planner and the executors know no such functions.
//!
//! SQL that is only analyzed, such as the query of a new view, does not depend on the bodies. There a call stays
//! *unexpanded*: a call of [`UNEXPANDED`] with the function's stored name before the arguments.

use std::sync::Arc;

use sqlparser::ast::{FunctionArg, FunctionArgOperator, Ident, ObjectName, Query};

use super::coerce::Context;
use super::context::{BindContext, Binder};
use super::from::{VIEW_DEPTH_MAX, name_parts};
use super::tree::{CastKind, Expr, Rel, SubqueryKind};
use super::walk::{any_expr, is_volatile, is_volatile_rel};
use crate::catalog::function::stored_name;
use crate::catalog::names;
use crate::error::{SqlError, SqlState};
use crate::parse::lexer::char_position;
use crate::parse::{Parsed, Statement, split};
use crate::types::domain::base_of;
use crate::types::{Datum, FunctionDesc, Oid, PgType, format_type};

/// The built-in function that stands for an unexpanded call.
pub(super) const UNEXPANDED: &str = "pontoon_call";

/// A call whose body is being bound.
pub(super) struct CallFrame {
    function: Arc<FunctionDesc>,
    /// Expressions that may be repeated.
    arguments: Vec<Expr>,
    /// The binder's `view_depth` in the body. The views that the body reads do not see the parameters.
    depth: usize,
}

/// Parses the body of a function.
pub(crate) fn parse_body(body: &str) -> Result<Box<Query>, SqlError> {
    let statement = match split(body)?.as_mut_slice() {
        [
            Parsed {
                statement,
                as_of: None,
                ..
            },
        ] => std::mem::replace(statement, Statement::Empty),
        _ => Statement::Empty,
    };
    match statement {
        Statement::Query(query) => Ok(query),
        _ => Err(SqlError::unsupported(
            "a function body other than one query",
        )),
    }
}

/// Fails unless the body of a function binds, and has its result type.
pub(crate) fn check_body(
    cx: &BindContext<'_>,
    function: &Arc<FunctionDesc>,
) -> Result<(), SqlError> {
    let mut binder = Binder::new(cx).without_policies().without_folding();
    let null = |ty: &Oid| Expr::Const(Datum::Null, binder.base_type(*ty));
    let arguments = function.parameter_types.iter().map(null).collect();
    binder.function_body(function, arguments).map(drop)
}

/// Whether an expression has an unexpanded call.
pub(super) fn calls_user_function(e: &Expr) -> bool {
    let mut found = matches!(e, Expr::Call { function, .. } if function.name == UNEXPANDED);
    crate::parse::depth::with_stack(|| {
        e.for_each_child(&mut |child| found |= calls_user_function(child))
    });
    found
}

impl<'a> Binder<'a> {
    /// The user-defined functions that a name can mean. Stored SQL does not use the search path for them.
    pub(super) fn user_functions(&self, name: &ObjectName) -> Vec<&'a Arc<FunctionDesc>> {
        let (catalog, path) = (
            self.cx.catalog,
            if self.is_in_stored_sql {
                &[]
            } else {
                self.cx.search_path
            },
        );
        name_parts(name).map_or(Vec::new(), |(schema, name)| {
            catalog.functions_named(path, schema, &name.value)
        })
    }

    pub(super) fn refuse_named_arguments(
        &self,
        name: &ObjectName,
        args: &[FunctionArg],
    ) -> Result<(), SqlError> {
        let is_named = |arg| {
            matches!(
                arg,
                &FunctionArg::Named {
                    operator: FunctionArgOperator::RightArrow,
                    ..
                }
            )
        };
        match args.iter().any(is_named) && !self.user_functions(name).is_empty() {
            true => Err(
                SqlError::unsupported("a named argument of a user-defined function")
                    .at(names::position(name)),
            ),
            false => Ok(()),
        }
    }

    /// The type of the values of `declared`, which may be a domain.
    pub(super) fn base_type(&self, declared: Oid) -> PgType {
        base_of(declared, self).unwrap_or(PgType::new(declared))
    }

    fn coerce_to_declared(
        &mut self,
        value: Expr,
        declared: Oid,
        context: Context,
        position: usize,
    ) -> Result<Expr, SqlError> {
        let base = self.base_type(declared);
        let value = self.coerce(value, base, context, position)?;
        match base.oid == declared {
            true => Ok(value),
            false => self.cast_to_domain(value, declared),
        }
    }

    /// Binds a call of `function`, which the statement names as `name`. Each argument has its position.
    pub(super) fn user_call(
        &mut self,
        function: &Arc<FunctionDesc>,
        name: &ObjectName,
        written: impl Iterator<Item = (Expr, usize)>,
    ) -> Result<Expr, SqlError> {
        if self
            .calls
            .iter()
            .any(|call| call.function.oid == function.oid)
        {
            return Err(SqlError::unsupported("a recursive function"));
        }
        let mut arguments = Vec::new();
        for ((value, position), ty) in written.zip(&function.parameter_types) {
            arguments.push(self.coerce_to_declared(value, *ty, Context::Implicit, position)?);
        }
        self.require_call(function);
        // The statement depends on the whole catalog.
        self.referenced_tables.take();
        let (_, last) = name_parts(name)?;
        if let Some(edits) = &mut self.view_edits {
            edits.replace(
                names::position(name),
                char_position(last.span.end),
                stored_name(function.oid, &last.value),
            );
        }
        if self.fold && self.applies_policies {
            return self.expand(function, arguments);
        }
        let stored = stored_name(function.oid, &function.name);
        arguments.insert(0, Expr::Const(Datum::text(stored), PgType::new(Oid::TEXT)));
        self.internal_call(UNEXPANDED, arguments, self.base_type(function.result))
    }

    fn expand(
        &mut self,
        function: &Arc<FunctionDesc>,
        mut arguments: Vec<Expr>,
    ) -> Result<Expr, SqlError> {
        let collation = self.result_derivation(&arguments, self.base_type(function.result));
        // The body can use a parameter any number of times, so these arguments are computed once, before it.
        let mut computed = Vec::new();
        for argument in arguments
            .iter_mut()
            .filter(|e| is_volatile(e) || e.has_subquery())
        {
            let column = self.collated_column("?column?", argument.ty(), self.derivation(argument));
            computed.push((
                std::mem::replace(argument, Expr::Column(column.id, column.ty)),
                column,
            ));
        }
        let mut nulls = Vec::new();
        for argument in arguments.iter().filter(|_| function.is_strict) {
            nulls.push(Expr::IsNull {
                arg: Box::new(self.clone_within_limit(argument)?),
                negated: false,
            });
        }
        let mut value = self.function_body(function, arguments)?;
        let ty = value.ty();
        if !nulls.is_empty() {
            value = Expr::Case {
                whens: vec![(Expr::Or(nulls), Expr::Const(Datum::Null, ty))],
                otherwise: Some(Box::new(value)),
                ty,
            };
        }
        if !computed.is_empty() {
            let input = Rel::Project {
                input: Box::new(Rel::Unit),
                exprs: computed,
            };
            value = self.value_per_row(input, value);
        }
        Ok(match self.derivation(&value) == collation {
            true => value,
            false => Expr::Cast {
                arg: Box::new(value),
                kind: CastKind::Collate(collation),
                ty,
                explicit: false,
            },
        })
    }

    /// The result of a function's body.
    fn function_body(
        &mut self,
        function: &Arc<FunctionDesc>,
        arguments: Vec<Expr>,
    ) -> Result<Expr, SqlError> {
        if self.view_depth >= VIEW_DEPTH_MAX {
            return Err(crate::parse::depth::too_deep());
        }
        self.count_view()?;
        let (depth, earlier) = (self.view_depth + 1, self.requirements.len());
        self.calls.push(CallFrame {
            function: Arc::clone(function),
            arguments,
            depth,
        });
        let was_stored = std::mem::take(&mut self.is_in_stored_sql);
        let value = self.in_other_text(None, |binder| binder.first_value(function));
        self.is_in_stored_sql = was_stored;
        self.calls.pop();
        // In PostgreSQL such a function sees the rows that the statement has written so far.
        if self.is_in_write && function.volatility == 'v' && self.uses_relation_since(earlier) {
            return Err(SqlError::unsupported(
                "a write that calls a volatile function that reads a table",
            )
            .with_hint(format!(
                "Declare function {} STABLE.",
                function.signature(self)
            )));
        }
        value.map_err(|error| match error.context {
            Some(_) => error,
            None => error.with_context(format!("SQL function \"{}\"", function.name)),
        })
    }

    /// The value in the first row of a function's query, or NULL without a row.
    fn first_value(&mut self, function: &FunctionDesc) -> Result<Expr, SqlError> {
        let bound = self.bind_query(&*parse_body(&function.body)?, None, true)?;
        super::size::check_depth(&bound.rel)?;
        // The executor keeps the result of such a subquery for the statement, not for one call.
        let is_volatile_subquery = |e: &Expr| matches!(e, Expr::Subquery(query) if !matches!(query.kind, SubqueryKind::PerRow) && is_volatile_rel(&query.rel));
        if any_expr(&bound.rel, &is_volatile_subquery) {
            return Err(SqlError::unsupported(
                "a volatile subquery in an expression of a function",
            )
            .with_hint("Move the subquery to FROM."));
        }
        let mismatch = |detail: String| {
            let declared = format_type(PgType::new(function.result), self);
            let message = format!("return type mismatch in function declared to return {declared}");
            Err(SqlError::new(SqlState::INVALID_FUNCTION_DEFINITION, message).with_detail(detail))
        };
        let [column] = bound.columns.as_slice() else {
            return mismatch("Final statement must return exactly one column.".to_owned());
        };
        if !self.can_coerce(
            column.ty.oid,
            self.base_type(function.result).oid,
            Context::Assignment,
        ) {
            return mismatch(format!(
                "Actual return type is {}.",
                format_type(PgType::new(column.ty.oid), self)
            ));
        }
        let value = match bound.rel {
            Rel::Project { input, mut exprs } if matches!((&*input, &*exprs), (Rel::Unit, [(value, _)]) if !value.has_subquery()) => {
                exprs.remove(0).0
            }
            rel => {
                let limit = Some(Expr::Const(Datum::Int8(1), PgType::new(Oid::INT8)));
                let first = Rel::Limit {
                    input: Box::new(rel),
                    limit,
                    offset: None,
                    with_ties: None,
                };
                self.value_per_row(first, Expr::Column(column.id, column.ty))
            }
        };
        self.coerce_to_declared(value, function.result, Context::Assignment, 0)
    }

    /// The call whose body is the text that is being bound.
    fn current_call(&self) -> Option<&CallFrame> {
        self.calls
            .last()
            .filter(|call| call.depth == self.view_depth)
    }

    /// In a function's body, the argument `$number`; `None` elsewhere.
    pub(super) fn numbered_argument(&mut self, number: usize) -> Option<Result<Expr, SqlError>> {
        Some(
            match self
                .current_call()?
                .arguments
                .get(number.wrapping_sub(1))
                .cloned()
            {
                Some(argument) => self.count_copy(&argument).map(|()| argument),
                None => Err(SqlError::new(
                    SqlState::UNDEFINED_PARAMETER,
                    format!("there is no parameter ${number}"),
                )),
            },
        )
    }

    /// The argument that a name means in a function's body. `error` says why the name is not that of a column.
    pub(super) fn named_argument(
        &mut self,
        name: &[Ident],
        error: SqlError,
    ) -> Result<Expr, SqlError> {
        let is_unknown = matches!(
            error.state,
            SqlState::UNDEFINED_COLUMN | SqlState::UNDEFINED_TABLE
        );
        let index = self.current_call().filter(|_| is_unknown).and_then(
            |CallFrame { function, .. }| {
                let name = match name {
                    [name] => name,
                    [qualifier, name] if qualifier.value == function.name => name,
                    _ => return None,
                };
                function
                    .parameter_names
                    .iter()
                    .position(|own| *own == name.value)
            },
        );
        index
            .and_then(|index| self.numbered_argument(index + 1))
            .unwrap_or(Err(error))
    }
}
