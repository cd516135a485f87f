//! `crosstab` and `connectby` of the extension tablefunc, whose arguments are pieces of SQL.
//!
//! PostgreSQL runs that SQL within the function. Here it is bound as a subquery of the statement, so it must be
//! a constant. The function gets the subquery's rows as an array and returns text, which is cast to the types
//! of the column definition list.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::{Datum, Oid, PgType};
use sqlparser::ast::{Expr as Ast, TableAlias};

use super::from::BoundFromItem;
use super::from_record::DefinedColumn;
use crate::context::Binder;
use crate::expressions::extension::split;
use crate::expressions::resolve::{ResolvedCall, no_function};
use crate::position_of;
use crate::scope::names::Level;
use crate::tree::{Expr, Rel, Subquery, SubqueryKind};

/// Whether this module binds the possibly qualified function.
pub(crate) fn is_table_function(name: &str) -> bool {
    matches!(split(name).1, "crosstab" | "connectby")
}

/// The rows of a query as an array of records, and the types of its columns.
struct QueryRows {
    array: Expr,
    types: Vec<PgType>,
}

fn sql_of(argument: &Expr) -> Result<&str, SqlError> {
    match argument {
        Expr::Const(Datum::Text(sql), _) => Ok(sql),
        _ => Err(
            SqlError::unsupported("computed SQL in crosstab or connectby")
                .with_hint("Pass a string constant."),
        ),
    }
}

fn width_of(columns: &[DefinedColumn]) -> Expr {
    let width = i32::try_from(columns.len()).unwrap_or(i32::MAX);
    Expr::Const(Datum::Int4(width), PgType::new(Oid::INT4))
}

fn invalid_source(detail: &'static str) -> SqlError {
    let message = "invalid source data SQL statement";
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message).with_detail(detail)
}

fn invalid_result(detail: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::DATATYPE_MISMATCH, "invalid return type").with_detail(detail.into())
}

/// Checks the columns of `crosstab` without categories against those of its query.
fn check_by_position(source: &[PgType], columns: &[DefinedColumn]) -> Result<(), SqlError> {
    let [row_name, _, value] = source else {
        let detail = "The provided SQL must return 3 columns: rowid, category, and values.";
        return Err(invalid_source(detail));
    };
    let Some((first, values)) = columns.split_first() else {
        return Ok(());
    };
    if first.ty.oid != row_name.oid {
        let detail = "SQL rowid datatype does not match return rowid datatype.";
        return Err(invalid_result(detail));
    }
    if values.is_empty() || values.iter().any(|column| column.ty.oid != value.oid) {
        let message = "return and sql tuple descriptions are incompatible";
        return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
    }
    Ok(())
}

/// Checks the columns of `connectby`: key, parent, level, and optionally branch and position.
fn check_tree_columns(
    columns: &[DefinedColumn],
    has_branch: bool,
    has_position: bool,
) -> Result<(), SqlError> {
    let types: Vec<Oid> = columns.iter().map(|column| column.ty.oid).collect();
    let mut wanted = vec![Oid::INT4];
    wanted.extend(has_branch.then_some(Oid::TEXT));
    wanted.extend(has_position.then_some(Oid::INT4));
    let detail = match types.as_slice() {
        [key, parent, rest @ ..] if rest.len() == wanted.len() => {
            match (key == parent, rest == wanted) {
                (true, true) => return Ok(()),
                (false, _) => "First two columns must be the same type.",
                (true, false) => "The level and the position must be integer, and the branch text.",
            }
        }
        _ => "Query-specified return tuple has wrong number of columns.",
    };
    Err(invalid_result(detail))
}

impl Binder<'_> {
    /// Binds a function for which [`is_table_function`] holds.
    pub(crate) fn table_function_item(
        &mut self,
        (name, position): (&str, usize),
        args: &[&Ast],
        alias: Option<&TableAlias>,
        outer: &Level<'_>,
    ) -> Result<BoundFromItem, SqlError> {
        let positions: Vec<usize> = args.iter().map(|arg| position_of(arg)).collect();
        let args = self.bind_all(args, outer)?;
        let types: Vec<Oid> = args.iter().map(|arg| arg.ty().oid).collect();
        let ResolvedCall::Function(found) = self.function(name, &types, false, position)? else {
            return Err(no_function(name, &types, position, self));
        };
        let (args, _) = self.coerce_arguments(name, &found, args, &positions, position)?;
        let (function, columns) = (found.function, self.defined_columns(alias)?);
        let args = match function.name {
            "crosstab" => self.crosstab_arguments(&args, &columns),
            _ => self.connectby_arguments(&args, &columns),
        };
        let args = args.map_err(|error| error.at(position))?;
        let text = |_| PgType::new(Oid::TEXT);
        self.record_scan(
            (function, args),
            columns,
            text,
            (false, alias),
            function.name,
        )
    }

    /// The number of result columns, the source rows, and the categories if the call has them.
    fn crosstab_arguments(
        &mut self,
        args: &[Expr],
        columns: &[DefinedColumn],
    ) -> Result<Vec<Expr>, SqlError> {
        let mut queries = args.iter().filter(|arg| arg.ty().oid == Oid::TEXT);
        let source = queries
            .next()
            .ok_or_else(|| SqlError::internal("crosstab"))?;
        let source = self.query_rows(sql_of(source)?)?;
        let Some(categories) = queries.next() else {
            check_by_position(&source.types, columns)?;
            return Ok(vec![width_of(columns), source.array]);
        };
        let categories = self.query_rows(sql_of(categories)?)?;
        if categories.types.len() != 1 {
            let message = "provided \"categories\" SQL must return 1 column of at least one row";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
        }
        if source.types.len() < 3 {
            let detail = "The provided SQL must return 3  columns; rowid, category, and values.";
            return Err(invalid_source(detail));
        }
        Ok(vec![width_of(columns), source.array, categories.array])
    }

    /// Whether rows are numbered, the pairs of key and parent, the start, the depth, and the delimiter if the
    /// call has one.
    fn connectby_arguments(
        &mut self,
        args: &[Expr],
        columns: &[DefinedColumn],
    ) -> Result<Vec<Expr>, SqlError> {
        // The depth is the only integer, and follows the start.
        let depth = args.iter().position(|arg| arg.ty().oid == Oid::INT4);
        let split = depth.and_then(|depth| args.split_at_checked(depth.checked_sub(1)?));
        let Some(([table, key, parent, order @ ..], values)) = split else {
            return Err(SqlError::internal("connectby"));
        };
        check_tree_columns(columns, values.len() > 2, !order.is_empty())?;
        let (table, key, parent) = (sql_of(table)?, sql_of(key)?, sql_of(parent)?);
        let mut sql = format!("SELECT {key}, {parent} FROM {table} WHERE {key} <> {parent}");
        if let Some(order) = order.first() {
            sql = format!("{sql} ORDER BY {}", sql_of(order)?);
        }
        let pairs = self.query_rows(&sql)?;
        if pairs
            .types
            .iter()
            .zip(columns)
            .any(|(ty, column)| ty.oid != column.ty.oid)
        {
            return Err(invalid_result(
                "The key and the parent must have the types of the table's columns.",
            ));
        }
        let is_numbered = Expr::Const(Datum::Bool(!order.is_empty()), PgType::new(Oid::BOOL));
        Ok([&[is_numbered, pairs.array][..], values].concat())
    }

    /// Binds a query that sees nothing of the statement.
    fn query_rows(&mut self, sql: &str) -> Result<QueryRows, SqlError> {
        // A view stores the string as it is, so names in it are neither qualified nor required to be.
        let uses = self.uses.members().len();
        let bound = self.in_body_text(false, |binder| {
            let query = pontoon_parse::parse_query(sql.trim_end().trim_end_matches(';'))?;
            let query = binder.clauses.open(&query);
            binder.bind_query(query, None, true)
        });
        self.uses.truncate_members(uses);
        let bound = bound?;
        let fields = bound.columns.iter().map(|c| Expr::Column(c.id, c.ty));
        let row = self.new_column("row", PgType::new(Oid::RECORD));
        let rel = Rel::Project {
            input: Box::new(bound.rel),
            exprs: vec![(Expr::Row(fields.collect(), None), row.clone())],
        };
        let array = Expr::Subquery(Box::new(Subquery {
            id: self.ids.subquery(),
            rel,
            columns: vec![row],
            kind: SubqueryKind::Array,
            ty: PgType::new(Oid::RECORD_ARRAY),
        }));
        let types = bound.columns.iter().map(|column| column.ty).collect();
        Ok(QueryRows { array, types })
    }
}
