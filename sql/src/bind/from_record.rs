//! Functions in FROM whose columns the query defines, as in `json_to_record(j) AS r (a int, b text)`.

use std::sync::Arc;

use sqlparser::ast::{Expr as Ast, TableAlias};

use super::coerce::Context;
use super::context::Binder;
use super::from::{BoundFromItem, aliased_namespace};
use super::names::{Level, NamedColumn};
use super::position_of;
use super::resolve::undefined_function;
use super::tree::{Column, Expr, Rel};
use crate::error::{SqlError, SqlState};
use crate::types::registry::registry;
use crate::types::{Datum, Oid, PgType};

/// Maximum number of entries in a column definition list, the same as of columns in a table.
const COLUMNS_MAX: usize = 1_600;

/// The argument type of a function that needs a column definition list.
pub(super) fn record_function_input(name: &str) -> Option<Oid> {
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

fn check_new_column(columns: &[Column], name: &str) -> Result<(), SqlError> {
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
    pub(super) fn record_item(
        &mut self,
        name: &str,
        args: &[&Ast],
        alias: Option<&TableAlias>,
        outer: &Level<'_>,
    ) -> Result<BoundFromItem, SqlError> {
        let mut args = vec![self.record_argument(name, args, outer)?, text(name)];
        let alias = alias
            .filter(|alias| !alias.columns.is_empty())
            .ok_or_else(list_required)?;
        let (mut columns, mut exprs, mut names) = (Vec::new(), Vec::new(), Vec::new());
        for definition in &alias.columns {
            let key = definition.name.value.as_str();
            check_new_column(&columns, key)?;
            let (ty, domain) = self.cast_target(
                definition.data_type.as_ref().ok_or_else(list_required)?,
                true,
            )?;
            args.extend([
                text(key),
                Expr::Const(Datum::Oid(ty.oid), PgType::new(Oid::OID)),
            ]);
            let (parsed, result) = (
                self.new_column(key, PgType::new(ty.oid)),
                self.new_column(key, ty),
            );
            let mut value = self.coerce(
                Expr::Column(parsed.id, parsed.ty),
                ty,
                Context::Assignment,
                0,
            )?;
            if let Some(domain) = domain {
                value = self.cast_to_domain(value, domain)?;
            }
            names.push(NamedColumn {
                name: Arc::from(key),
                expr: Expr::Column(result.id, ty),
                origin: None,
            });
            columns.push(parsed);
            exprs.push((value, result));
        }
        let function = registry()
            .functions_named("json_to_recordset")
            .first()
            .copied();
        let function = function.ok_or_else(|| SqlError::internal("json_to_recordset"))?;
        let input = Box::new(Rel::FunctionScan {
            function,
            args,
            columns,
            ordinality: None,
        });
        let label = super::from_function::alias_name(Some(alias)).unwrap_or(name);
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
