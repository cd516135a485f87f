//! Binds JSON_TABLE to a function scan and a projection.
//!
//! The function joins the rows of all paths. For each path it returns the item and its number, or NULL if a row has
//! none of that path, and then the values of the variables. Each column is a query on the item of its path.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::stack::with_stack;
use pontoon_types::registry::registry;
use pontoon_types::{Datum, Oid, PgType};
use sqlparser::ast::{Expr as Ast, Function, TableAlias};

use super::from::{BoundFromItem, aliased_namespace};
use crate::context::Binder;
use crate::expressions::coerce::{Context, category};
use crate::expressions::sql_json::{JsonQueryInput, JsonSyntax};
use crate::expressions::type_name::resolve_with_domain;
use crate::scope::names::{Level, NamedColumn};
use crate::tree::{Callee, Column, Expr, Rel};

/// The most columns and paths, as many as a table has columns.
const NAMES_MAX: usize = 1_600;

/// A JSON_TABLE while its columns are bound.
#[derive(Default)]
struct JsonTable<'q> {
    /// For each path its text and the index of its parent, in turn. A parent precedes its children.
    paths: Vec<Expr>,
    /// For each path its item and that item's number, in turn.
    scanned: Vec<Column>,
    /// The names of the variables and the columns of their values, in turn.
    variables: Vec<Expr>,
    names: Vec<&'q str>,
    outputs: Vec<(Expr, Column)>,
}

impl<'q> JsonTable<'q> {
    fn add_name(&mut self, syntax: &JsonSyntax<'q>) -> Result<(), SqlError> {
        let error = match syntax.name {
            _ if self.names.len() + self.paths.len() / 2 >= NAMES_MAX => SqlError::new(
                SqlState::TOO_MANY_COLUMNS,
                format!("JSON_TABLE can have at most {NAMES_MAX} columns and paths"),
            ),
            Some(name) if self.names.contains(&name) => SqlError::new(
                SqlState::DUPLICATE_ALIAS,
                format!("duplicate JSON_TABLE column or path name: {name}"),
            ),
            name => {
                self.names.extend(name);
                return Ok(());
            }
        };
        Err(error.at(syntax.position))
    }
}

fn integer(value: usize) -> Expr {
    Expr::Const(Datum::Int8(value as i64), PgType::new(Oid::INT8))
}

fn value_of(column: &Column) -> Expr {
    Expr::Column(column.id, column.ty)
}

fn kind_of(column: &Function) -> &str {
    let name = column.name.0.first().and_then(|part| part.as_ident());
    name.map_or("", |name| &name.value)
}

/// The call, if it is JSON_TABLE.
pub(super) fn as_json_table(item: &Ast) -> Option<&Function> {
    match item {
        Ast::Function(call) if call.name.0.len() == 1 && kind_of(call) == "json_table" => {
            Some(call)
        }
        _ => None,
    }
}

impl Binder<'_> {
    pub(super) fn json_table(
        &mut self,
        call: &Function,
        alias: Option<&TableAlias>,
        outer: &Level<'_>,
    ) -> Result<BoundFromItem, SqlError> {
        // A view keeps its text.
        self.recording.take_layout();
        let syntax = JsonSyntax::of(call);
        let JsonQueryInput {
            document,
            path,
            variables,
        } = self.json_query_input(&syntax, outer)?;
        if !matches!(syntax.operands.last(), Some((Ast::Value(_), _)))
            || !matches!(path, Expr::Const(..))
        {
            let message = "only string constants are supported in JSON_TABLE path specification";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).at(syntax.position));
        }
        let raises = match syntax.ending(" ON ERROR") {
            None | Some("EMPTY ARRAY ON ERROR") => false,
            Some("ERROR ON ERROR") => true,
            Some(_) => {
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, "invalid ON ERROR behavior")
                    .with_detail("Only EMPTY [ ARRAY ] or ERROR is allowed in the top-level ON ERROR clause.")
                    .at(syntax.position));
            }
        };
        let (mut table, mut passed) = (JsonTable::default(), Vec::new());
        for [name, value] in variables.as_chunks().0 {
            let column = self.new_column("variable", value.ty());
            table.variables.extend([name.clone(), value_of(&column)]);
            passed.push(column);
        }
        self.json_path_columns(&mut table, (path, 0), &syntax, outer)?;
        let raises = Expr::Const(Datum::Bool(raises), PgType::new(Oid::BOOL));
        let mut args = vec![document, raises, integer(table.paths.len() / 2)];
        args.extend(table.paths.into_iter().chain(variables));
        let input = Box::new(Rel::FunctionScan {
            function: Callee::BuiltIn(registry().sole_function("pontoon_json_table")?),
            args,
            columns: table.scanned.into_iter().chain(passed).collect(),
            ordinality: None,
        });
        let names = table.outputs.iter();
        let names = names
            .map(|(_, column)| NamedColumn::computed(Arc::clone(&column.name), value_of(column)));
        let ns = aliased_namespace("json_table".to_owned(), None, names.collect(), alias, false)?;
        Ok((
            Rel::Project {
                input,
                exprs: table.outputs,
            },
            ns,
        ))
    }

    /// Binds the columns of a path, and then its nested paths.
    fn json_path_columns<'q>(
        &mut self,
        table: &mut JsonTable<'q>,
        (path, parent): (Expr, usize),
        syntax: &JsonSyntax<'q>,
        outer: &Level<'_>,
    ) -> Result<(), SqlError> {
        table.add_name(syntax)?;
        let own = table.paths.len() / 2;
        let item = self.new_column("item", PgType::new(Oid::JSONB));
        let number = self.new_column("number", PgType::new(Oid::INT4));
        table.paths.extend([path, integer(parent)]);
        table.scanned.extend([item.clone(), number.clone()]);
        let (nested, columns): (Vec<&'q Function>, Vec<&'q Function>) = syntax
            .columns
            .iter()
            .partition(|column| kind_of(column) == "nested");
        if columns
            .iter()
            .filter(|column| kind_of(column) == "ordinality")
            .count()
            > 1
        {
            let message = "only one FOR ORDINALITY column is allowed";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(syntax.position));
        }
        for column in columns {
            let syntax = JsonSyntax::of(column);
            table.add_name(&syntax)?;
            let value = match kind_of(column) {
                "ordinality" => value_of(&number),
                kind => {
                    let input = JsonQueryInput {
                        document: value_of(&item),
                        path: self.json_column_path(&syntax, outer)?,
                        variables: table.variables.clone(),
                    };
                    let form = if kind == "json_value" && self.holds_documents(&syntax)? {
                        "json_query"
                    } else {
                        kind
                    };
                    self.json_query(form, input, &syntax, outer)?
                }
            };
            let output = self.new_column(syntax.name.unwrap_or_default(), value.ty());
            table.outputs.push((value, output));
        }
        for column in nested {
            let syntax = JsonSyntax::of(column);
            let path = self.json_column_path(&syntax, outer)?;
            with_stack(|| self.json_path_columns(table, (path, own), &syntax, outer))?;
        }
        Ok(())
    }

    /// The written path of a column, or else the member of its name.
    fn json_column_path(
        &mut self,
        syntax: &JsonSyntax<'_>,
        outer: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let path = match syntax.operands.first() {
            Some((written, _)) => self.expr(written, outer)?,
            None => {
                let mut path = "$.".to_owned();
                pontoon_types::json::quote(syntax.name.unwrap_or_default(), &mut path);
                Expr::Const(Datum::text(path), PgType::new(Oid::UNKNOWN))
            }
        };
        self.coerce(
            path,
            PgType::new(Oid::JSONPATH),
            Context::Explicit,
            syntax.position,
        )
    }

    /// Whether a column has the meaning of JSON_QUERY rather than that of JSON_VALUE.
    fn holds_documents(&self, syntax: &JsonSyntax<'_>) -> Result<bool, SqlError> {
        let ty = syntax
            .returning
            .map(|ty| resolve_with_domain(ty, self))
            .transpose()?;
        let ty = ty.map_or(Oid::TEXT, |(ty, _)| ty.oid);
        Ok(matches!(ty, Oid::JSON | Oid::JSONB)
            || ty.is_record()
            || category(ty) == 'A'
            || ["FORMAT JSON", "WRAPPER", "QUOTES"]
                .iter()
                .any(|end| syntax.ending(end).is_some()))
    }
}
