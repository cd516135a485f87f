//! Functions in FROM whose columns the query defines, as in `json_to_record(j) AS r (a int, b text)`.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::registry::{Function, registry};
use pontoon_types::{Datum, Oid, PgType};
use sqlparser::ast::{Expr as Ast, TableAlias};

use super::from::{BoundFromItem, aliased_namespace};
use crate::context::Binder;
use crate::expressions::coerce::Context;
use crate::expressions::resolve::undefined_function;
use crate::position_of;
use crate::scope::names::{Level, NamedColumn};
use crate::tree::{Callee, Expr, Rel};

/// Maximum number of entries in a column definition list, the same as of columns in a table.
const COLUMNS_MAX: usize = 1_600;

/// An entry of a column definition list.
pub(crate) struct DefinedColumn {
    pub(crate) name: Arc<str>,
    /// For a domain, its base type.
    pub(crate) ty: PgType,
    pub(crate) domain: Option<Oid>,
}

/// The argument type of a function that needs a column definition list.
pub(crate) fn record_function_input(name: &str) -> Option<Oid> {
    match name {
        "json_to_record" | "json_to_recordset" => Some(Oid::JSON),
        "jsonb_to_record" | "jsonb_to_recordset" => Some(Oid::JSONB),
        _ => None,
    }
}

fn text(value: &str) -> Expr {
    Expr::Const(Datum::text(value), PgType::new(Oid::TEXT))
}

fn list_required() -> SqlError {
    let message = "a column definition list is required for functions returning \"record\"";
    SqlError::new(SqlState::SYNTAX_ERROR, message)
}

fn check_new_column(columns: &[DefinedColumn], name: &str) -> Result<(), SqlError> {
    if columns.len() >= COLUMNS_MAX {
        let message = format!("column definition lists can have at most {COLUMNS_MAX} entries");
        return Err(SqlError::new(SqlState::TOO_MANY_COLUMNS, message));
    }
    if columns.iter().any(|column| *column.name == *name) {
        let message = format!("column name \"{name}\" specified more than once");
        return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message));
    }
    Ok(())
}

impl Binder<'_> {
    /// Binds a function that [`record_function_input`] knows.
    pub(crate) fn record_item(
        &mut self,
        name: &str,
        args: &[&Ast],
        (ordinality, alias): (bool, Option<&TableAlias>),
        outer: &Level<'_>,
    ) -> Result<BoundFromItem, SqlError> {
        let mut args = vec![self.record_argument(name, args, outer)?, text(name)];
        let columns = self.defined_columns(alias)?;
        for column in &columns {
            let ty = Expr::Const(Datum::Oid(column.ty.oid), PgType::new(Oid::OID));
            args.extend([text(&column.name), ty]);
        }
        let function = registry().sole_function("json_to_recordset")?;
        let parsed = |ty: PgType| PgType::new(ty.oid);
        self.record_scan((function, args), columns, parsed, (ordinality, alias), name)
    }

    /// The fields of the `results` of a built-in function, which must be one record, as the defined columns.
    pub(crate) fn fields_item(
        &mut self,
        results: &[Expr],
        (ordinality, alias): (bool, Option<&TableAlias>),
        (name, position): (&str, usize),
    ) -> Result<BoundFromItem, SqlError> {
        let problem = match results {
            [record] if record.ty().oid == Oid::RECORD => {
                let columns = self.defined_columns(alias)?;
                let types = columns.iter().map(|own| Datum::Oid(own.ty.oid));
                let types = types.map(|ty| Expr::Const(ty, PgType::new(Oid::OID)));
                let args = results.iter().cloned().chain(types).collect();
                let call = (registry().sole_function("pontoon_fields_of")?, args);
                return self.record_scan(
                    call,
                    columns,
                    |ty| PgType::new(ty.oid),
                    (ordinality, alias),
                    name,
                );
            }
            [one] if !one.ty().oid.is_composite() => {
                "is only allowed for functions returning \"record\""
            }
            [_] => "is redundant for a function returning a named composite type",
            _ => "is redundant for a function with OUT parameters",
        };
        let message = format!("a column definition list {problem}");
        Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(position))
    }

    /// The entries of a column definition list, which the alias must have.
    pub(crate) fn defined_columns(
        &mut self,
        alias: Option<&TableAlias>,
    ) -> Result<Vec<DefinedColumn>, SqlError> {
        let alias = alias.filter(|alias| !alias.columns.is_empty());
        let mut columns = Vec::new();
        for definition in &alias.ok_or_else(list_required)?.columns {
            let name = definition.name.value.as_str();
            check_new_column(&columns, name)?;
            let written = definition.data_type.as_ref().ok_or_else(list_required)?;
            let (ty, domain) = self.cast_target(written, true)?;
            let name = Arc::from(name);
            columns.push(DefinedColumn { name, ty, domain });
        }
        Ok(columns)
    }

    /// A FROM item that casts the results of a call to the defined columns. `produced` gives the type in which
    /// the function returns a column of a defined type.
    pub(crate) fn record_scan(
        &mut self,
        (function, args): (&'static Function, Vec<Expr>),
        defined: Vec<DefinedColumn>,
        produced: fn(PgType) -> PgType,
        (ordinality, alias): (bool, Option<&TableAlias>),
        default_alias: &str,
    ) -> Result<BoundFromItem, SqlError> {
        let (mut columns, mut exprs, mut names) = (Vec::new(), Vec::new(), Vec::new());
        for DefinedColumn { name, ty, domain } in defined {
            let returned = self.new_column(Arc::clone(&name), produced(ty));
            let result = self.new_column(Arc::clone(&name), ty);
            let value = Expr::Column(returned.id, returned.ty);
            let value = self.coerce(value, PgType::new(ty.oid), Context::Explicit, 0)?;
            let mut value = self.coerce(value, ty, Context::Assignment, 0)?;
            if let Some(domain) = domain {
                value = self.cast_to_domain(value, domain)?;
            }
            names.push(NamedColumn::computed(name, Expr::Column(result.id, ty)));
            columns.push(returned);
            exprs.push((value, result));
        }
        let ordinality = ordinality.then(|| self.new_column("ordinality", PgType::new(Oid::INT8)));
        if let Some(number) = &ordinality {
            let result = self.new_column("ordinality", number.ty);
            names.push(NamedColumn::computed(
                Arc::clone(&result.name),
                Expr::Column(result.id, result.ty),
            ));
            exprs.push((Expr::Column(number.id, number.ty), result));
        }
        let input = Box::new(Rel::FunctionScan {
            function: Callee::BuiltIn(function),
            args,
            columns,
            ordinality,
        });
        let label = super::from_function::alias_name(alias).unwrap_or(default_alias);
        Ok((
            Rel::Project { input, exprs },
            aliased_namespace(label.to_owned(), None, names, None, false)?,
        ))
    }

    fn record_argument(
        &mut self,
        name: &str,
        args: &[&Ast],
        outer: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let (mut bound, position) = (
            self.bind_all(args, outer)?,
            args.first().map_or(0, |arg| position_of(arg)),
        );
        let types: Vec<Oid> = bound.iter().map(|arg| arg.ty().oid).collect();
        match (bound.pop(), record_function_input(name)) {
            (Some(arg), Some(input)) if types == [input] || types == [Oid::UNKNOWN] => {
                self.coerce(arg, PgType::new(input), Context::Implicit, position)
            }
            _ => Err(undefined_function(name, &types, position, self)),
        }
    }
}
