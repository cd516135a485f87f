//! Functions in FROM: scalar ones return one row, set-returning ones many, and `unnest` of several arrays
//! and ROWS FROM zip them.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::virtual_tables::VirtualTable;
use pontoon_types::registry::FunctionBody;
use pontoon_types::{Datum, Oid, PgType};
use sqlparser::ast::{
    Expr as Ast, Function, FunctionArg, FunctionArgExpr, FunctionArgOperator, FunctionArguments,
    ObjectName, TableAlias,
};

use super::from::{BoundFromItem, aliased_namespace, name_parts};
use super::from_record::record_function_input;
use super::table_function::is_table_function;
use crate::context::Binder;
use crate::definitions::spelling::named_value;
use crate::expressions::call::{function_name, split_among};
use crate::expressions::named_argument::WrittenArguments;
use crate::expressions::resolve::ResolvedCall;
use crate::position_of;
use crate::routines::user_function::UserCall;
use crate::scope::names::{Level, NamedColumn};
use crate::tree::{Callee, Column, Expr, JoinKind, Rel};

/// The functions that return the rows of a public view of the catalog: each with the view and a column that it lacks.
const VIEW_FUNCTIONS: [(&str, &str, &str); 3] = [
    ("pg_show_all_settings", "pg_settings", ""),
    (
        "pg_available_extensions",
        "pg_available_extensions",
        "installed_version",
    ),
    (
        "pg_available_extension_versions",
        "pg_available_extension_versions",
        "installed",
    ),
];

/// The arguments of a call, in the order of the function's parameters.
fn arguments<'q>(
    function: &str,
    args: &'q [FunctionArg],
    position: usize,
) -> Result<Vec<&'q Ast>, SqlError> {
    let mut written = WrittenArguments::default();
    for a in args {
        match a {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(e)) => written.push(None, e, position)?,
            FunctionArg::Named {
                name,
                arg: FunctionArgExpr::Expr(e),
                operator: FunctionArgOperator::RightArrow,
            } => written.push(Some(name.value.as_str()), e, position)?,
            FunctionArg::Named {
                name: _,
                arg: FunctionArgExpr::Expr(_),
                operator: FunctionArgOperator::Value,
            } => return Err(SqlError::unsupported("VARIADIC in FROM").at(position)),
            _ => return Err(SqlError::unsupported("a named argument").at(position)),
        }
    }
    written.in_order(function, position)
}

impl Binder<'_> {
    /// A FROM item of one row that holds `value`, the result of the scalar function named `function`.
    pub(crate) fn scalar_item(
        &mut self,
        value: Expr,
        function: &str,
        ordinality: bool,
        alias: Option<&TableAlias>,
    ) -> Result<BoundFromItem, SqlError> {
        let label = alias_name(alias).unwrap_or(function).to_owned();
        let column = self.output_column(label.as_str(), value.ty(), self.derivation(&value));
        self.name_fields(&value, column.id);
        self.columns.declare_domain(
            column.id,
            self.domain_of_reference(&value)
                .filter(|_| matches!(value, Expr::Cast { .. })),
        );
        let mut columns = vec![NamedColumn::computed(
            Arc::clone(&column.name),
            Expr::Column(column.id, column.ty),
        )];
        let mut exprs = vec![(value, column)];
        if ordinality {
            let ty = PgType::new(Oid::INT8);
            let c = self.new_column("ordinality", ty);
            columns.push(NamedColumn::computed(
                Arc::clone(&c.name),
                Expr::Column(c.id, c.ty),
            ));
            exprs.push((Expr::Const(Datum::Int8(1), ty), c));
        }
        let input = Box::new(Rel::Unit);
        let mut rel = Rel::Project { input, exprs };
        let is_scalar = !self.expand_composite(&mut rel, &mut columns) && !ordinality;
        let ns = aliased_namespace(function.to_owned(), None, columns, alias, is_scalar)?;
        Ok((rel, ns))
    }

    pub(crate) fn function_item(
        &mut self,
        name: &ObjectName,
        args: &[FunctionArg],
        ordinality: bool,
        alias: Option<&TableAlias>,
        outer: &Level<'_>,
    ) -> Result<BoundFromItem, SqlError> {
        if ordinality && has_column_list(alias) {
            let message = "WITH ORDINALITY cannot be used with a column definition list";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message)
                .with_hint("Put the column definition list inside ROWS FROM().")
                .at(function_name(name)?.1));
        }
        self.numbered_item(name, args, (ordinality, alias), outer)
    }

    /// [`Self::function_item`], which may have both `ordinality` and a column definition list.
    fn numbered_item(
        &mut self,
        name: &ObjectName,
        args: &[FunctionArg],
        (ordinality, alias): (bool, Option<&TableAlias>),
        outer: &Level<'_>,
    ) -> Result<BoundFromItem, SqlError> {
        let (_, ident) = name_parts(name)?;
        let label = ident.value.clone();
        let (function_name, position) = function_name(name)?;
        if let Some(call) = self.user_call_in_from(name, args, outer)? {
            return self.user_item(call, &label, ordinality, alias);
        }
        let asts = arguments(&function_name, args, position)?;
        if is_table_function(&function_name) && !ordinality {
            return self.table_function_item((&function_name, position), &asts, alias, outer);
        }
        if record_function_input(&function_name).is_some() {
            return self.record_item(&function_name, &asts, (ordinality, alias), outer);
        }
        if has_column_list(alias) {
            // Without a row to start from, `json_populate_record` is `json_to_record`.
            let reader = function_name.replace("_populate_", "_to_");
            if let (Some(_), [base, json]) = (record_function_input(&reader), &*asts)
                && matches!(self.expr(base, outer)?, Expr::Const(Datum::Null, ty) if ty.oid == Oid::RECORD)
            {
                self.recording.take_layout();
                return self.record_item(&reader, &[json], (ordinality, alias), outer);
            }
        }
        if let Some(&(_, view, omitted)) = VIEW_FUNCTIONS
            .iter()
            .find(|(own, ..)| *own == function_name)
            && let Some(view) = (self.cx.virtual_table)("pg_catalog", view)
            && asts.is_empty()
            && !ordinality
            && !has_column_list(alias)
        {
            return self.view_function_item(label, (view, omitted), alias);
        }
        if function_name == "unnest" && asts.len() > 1 && !has_column_list(alias) {
            return self.unnest_all(&asts, ordinality, alias, outer, position);
        }
        let is_set = self
            .functions_named(&function_name)
            .iter()
            .any(|f| matches!(f.body, FunctionBody::Set { .. }));
        if !is_set {
            if !args.is_empty() {
                // The layout lacks the casts of these arguments and would quote COALESCE, so a view keeps its text.
                self.recording.take_layout();
            }
            let call = Ast::Function(plain_call(name, &function_name, args));
            let bound = self.expr(&call, outer)?;
            let bound = self.resolve_unknown(bound)?;
            if has_column_list(alias) {
                return self.fields_item(&[bound], (ordinality, alias), (&label, position));
            }
            return self.scalar_item(bound, &label, ordinality, alias);
        }
        let positions: Vec<usize> = asts.iter().map(|e| position_of(e)).collect();
        let bound = self.bind_arguments(&function_name, &asts, outer)?;
        let (rel, columns, scalar) = self.function_scan(
            &function_name,
            bound,
            &positions,
            ordinality,
            alias,
            position,
        )?;
        if let Rel::FunctionScan { args, .. } = &rel {
            self.record_arguments(asts.into_iter(), args);
        }
        if has_column_list(alias) {
            if ordinality {
                let what = "a column definition list for this function with ORDINALITY";
                return Err(SqlError::unsupported(what).at(position));
            }
            self.recording.take_layout();
            let results = Vec::from_iter(columns.into_iter().map(|own| own.expr));
            let (fields, ns) = self.fields_item(&results, (false, alias), (&label, position))?;
            let rel = Rel::Join {
                kind: JoinKind::Inner,
                left: Box::new(rel),
                right: Box::new(fields),
                on: None,
                lateral: true,
            };
            return Ok((rel, ns));
        }
        let ns = aliased_namespace(label, None, columns, alias, scalar && !ordinality)?;
        Ok((rel, ns))
    }

    fn user_call_in_from(
        &mut self,
        name: &ObjectName,
        args: &[FunctionArg],
        outer: &Level<'_>,
    ) -> Result<Option<UserCall>, SqlError> {
        let overloads = self.user_functions(name);
        if overloads.is_empty() {
            return Ok(None);
        }
        let call = plain_call(name, "", args);
        let mut parts = split_among(&call, &overloads)?;
        let mut bound = self.call_arguments(&mut parts, outer)?;
        let written = || args.iter().filter_map(named_value).map(|(_, value)| value);
        self.record_arguments(written(), &bound);
        let found = self.user_call((name, &parts), &mut bound, outer)?;
        if let Some(call) = &found
            && parts.names.is_empty()
            && !call.function.is_variadic()
        {
            self.record_arguments(written(), &call.arguments);
        }
        Ok(found)
    }

    /// Binds one of [`VIEW_FUNCTIONS`].
    fn view_function_item(
        &mut self,
        label: String,
        (table, omitted): (&'static VirtualTable, &str),
        alias: Option<&TableAlias>,
    ) -> Result<BoundFromItem, SqlError> {
        let kept = table
            .columns
            .iter()
            .enumerate()
            .filter(|(_, (name, _))| *name != omitted);
        let columns = Vec::from_iter(
            kept.map(|(at, (name, ty))| (at, self.new_column(*name, PgType::new(*ty)))),
        );
        let named = columns.iter().map(|(_, column)| {
            NamedColumn::computed(Arc::clone(&column.name), Expr::Column(column.id, column.ty))
        });
        let ns = aliased_namespace(label, None, named.collect(), alias, false)?;
        Ok((Rel::Virtual { table, columns }, ns))
    }

    /// Binds a set-returning function. The flag is whether it returns one column, ordinality aside.
    fn function_scan(
        &mut self,
        name: &str,
        args: Vec<Expr>,
        positions: &[usize],
        ordinality: bool,
        alias: Option<&TableAlias>,
        position: usize,
    ) -> Result<(Rel, Vec<NamedColumn>, bool), SqlError> {
        let types: Vec<Oid> = args.iter().map(|a| a.ty().oid).collect();
        let ResolvedCall::Function(found) = self.function(name, &types, false, position)? else {
            return Err(crate::expressions::resolve::no_function(
                name, &types, position, self,
            ));
        };
        let (args, ty) = self.coerce_arguments(name, &found, args, positions, position)?;
        let FunctionBody::Set {
            columns: declared, ..
        } = &found.function.body
        else {
            return Err(SqlError::unsupported(format!("function {name} in FROM")).at(position));
        };
        let scalar = declared.len() <= 1;
        let columns: Vec<Column> = if scalar {
            let label = match declared {
                [(label, _)] => *label,
                _ => alias_name(alias).unwrap_or(found.function.qualified().1),
            };
            let ty = match declared {
                [(_, t)] if !crate::expressions::coerce::is_polymorphic(*t) => PgType::new(*t),
                _ => ty,
            };
            vec![self.output_column(label, ty, self.result_derivation(&args, ty))]
        } else {
            let fields = self.result_fields(found.function, declared, &args);
            fields
                .iter()
                .map(|(n, t)| {
                    self.output_column(Arc::clone(n), *t, self.result_derivation(&args, *t))
                })
                .collect()
        };
        let ordinality = ordinality.then(|| self.new_column("ordinality", PgType::new(Oid::INT8)));
        let mut visible = columns
            .iter()
            .chain(&ordinality)
            .map(|c| NamedColumn::computed(Arc::clone(&c.name), Expr::Column(c.id, c.ty)))
            .collect();
        let mut rel = Rel::FunctionScan {
            function: Callee::BuiltIn(found.function),
            args,
            columns,
            ordinality,
        };
        let is_scalar = scalar && !self.expand_composite(&mut rel, &mut visible);
        Ok((rel, visible, is_scalar))
    }

    /// `unnest(a, b, ...)`: zips the arrays, padding the shorter ones with NULL.
    fn unnest_all(
        &mut self,
        asts: &[&Ast],
        ordinality: bool,
        alias: Option<&TableAlias>,
        outer: &Level<'_>,
        position: usize,
    ) -> Result<BoundFromItem, SqlError> {
        let mut items = Vec::with_capacity(asts.len());
        for e in asts {
            let bound = vec![self.expr(e, outer)?];
            let (rel, columns, _) =
                self.function_scan("unnest", bound, &[position_of(e)], true, None, position)?;
            items.push((rel, columns));
        }
        self.zipped(items, "unnest", ordinality, alias)
    }

    /// `ROWS FROM (f(), g(), ...)`.
    pub(crate) fn rows_from(
        &mut self,
        calls: &[Ast],
        ordinality: bool,
        alias: Option<&TableAlias>,
        outer: &Level<'_>,
    ) -> Result<BoundFromItem, SqlError> {
        if let [Ast::Function(call)] = calls
            && self.clauses.column_list(&call.name).is_none()
        {
            return self.function_item(
                &call.name,
                plain_arguments(call)?,
                ordinality,
                alias,
                outer,
            );
        }
        let mut items = Vec::with_capacity(calls.len());
        for call in calls {
            let (rel, ns) = match call {
                Ast::Function(call) => {
                    let list = self.clauses.column_list(&call.name).cloned();
                    if list.is_some() {
                        // The layout has no place for the list, so a view keeps its text.
                        self.recording.take_layout();
                    }
                    self.numbered_item(
                        &call.name,
                        plain_arguments(call)?,
                        (true, list.as_ref()),
                        outer,
                    )?
                }
                other => {
                    let bound = self.expr(other, outer)?;
                    let bound = self.resolve_unknown(bound)?;
                    self.scalar_item(bound, &crate::syntax::output_name::of(other), true, None)?
                }
            };
            items.push((rel, ns.columns));
        }
        let name = calls
            .first()
            .map(crate::syntax::output_name::of)
            .unwrap_or_default();
        self.zipped(items, &name, ordinality, alias)
    }

    /// Zips the results of functions: a full join on the last column of each, which numbers its rows.
    fn zipped(
        &mut self,
        items: Vec<(Rel, Vec<NamedColumn>)>,
        name: &str,
        ordinality: bool,
        alias: Option<&TableAlias>,
    ) -> Result<BoundFromItem, SqlError> {
        let mut acc: Option<(Rel, Vec<NamedColumn>, Expr)> = None;
        for (rel, mut columns) in items {
            let Some(number) = columns.pop() else {
                return Err(SqlError::internal("a function without ordinality"));
            };
            acc = Some(match acc {
                None => (rel, columns, number.expr),
                Some((left, mut all, n)) => {
                    let on = self.compare("=", n.clone(), number.expr.clone(), 0)?;
                    all.extend(columns);
                    let ty = n.ty();
                    let rel = Rel::Join {
                        kind: JoinKind::Full,
                        left: Box::new(left),
                        right: Box::new(rel),
                        on: Some(on),
                        lateral: false,
                    };
                    (rel, all, Expr::Coalesce(vec![n, number.expr], ty))
                }
            });
        }
        let Some((rel, mut columns, number)) = acc else {
            return Err(SqlError::internal("no function to zip"));
        };
        if ordinality {
            columns.push(NamedColumn::computed("ordinality".into(), number));
        }
        Ok((
            rel,
            aliased_namespace(name.to_owned(), None, columns, alias, false)?,
        ))
    }
}

/// The arguments of a call that has no clause of an aggregate.
pub(crate) fn plain_arguments(call: &Function) -> Result<&[FunctionArg], SqlError> {
    let is_plain = call.filter.is_none() && call.over.is_none() && call.within_group.is_empty();
    match &call.args {
        FunctionArguments::None if is_plain => Ok(&[]),
        FunctionArguments::List(list)
            if is_plain && list.duplicate_treatment.is_none() && list.clauses.is_empty() =>
        {
            Ok(&list.args)
        }
        _ => Err(SqlError::unsupported("this clause of a call")),
    }
}

/// The call of a FROM item as an expression.
fn plain_call(name: &ObjectName, function_name: &str, args: &[FunctionArg]) -> Function {
    Function {
        name: name.clone(),
        uses_odbc_syntax: false,
        parameters: FunctionArguments::None,
        args: if args.is_empty() && is_keyword(function_name) {
            FunctionArguments::None
        } else {
            FunctionArguments::List(sqlparser::ast::FunctionArgumentList {
                duplicate_treatment: None,
                args: args.to_vec(),
                clauses: Vec::new(),
            })
        },
        filter: None,
        null_treatment: None,
        over: None,
        within_group: Vec::new(),
    }
}

/// Whether this is an SQL value function, which is called without parentheses.
fn is_keyword(name: &str) -> bool {
    matches!(
        name,
        "current_date"
            | "current_user"
            | "session_user"
            | "user"
            | "current_role"
            | "current_catalog"
            | "current_timestamp"
            | "localtimestamp"
    )
}

pub(crate) fn alias_name(alias: Option<&TableAlias>) -> Option<&str> {
    alias
        .map(|a| a.name.value.as_str())
        .filter(|n| !n.is_empty())
}

/// Whether an alias gives the types of its columns.
pub(crate) fn has_column_list(alias: Option<&TableAlias>) -> bool {
    alias.is_some_and(|alias| alias.columns.iter().any(|own| own.data_type.is_some()))
}
