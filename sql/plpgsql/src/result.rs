//! Builds the result of a call: RETURN in its forms, the OUT parameters, and the last statement of an SQL function.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::memory_limit;
use pontoon_bind::routines::variable::DeclaredType;
use pontoon_bind::tree::OutputColumn;
use pontoon_exec::unlocked::RowDemand;
use pontoon_parse::plpgsql::tree::{Command, Embedded};
use pontoon_types::defined::user_function::Language;
use pontoon_types::format_type::without_typmod;
use pontoon_types::{Datum, FunctionDesc, Oid};

use super::assign::{RowType, TypedValue, fields_of, row_value};
use super::frame::Frame;
use super::host::{Environment, StatementResult};

/// The type of a call's result, or of one row of it.
pub(super) struct ResultType {
    pub(super) declared: DeclaredType,
    /// Its fields, if it is a row and they are known.
    row: Option<RowType>,
}

impl ResultType {
    /// `columns` are the types of the OUT parameters, or of the call's column definition list.
    pub(super) fn new(
        function: &FunctionDesc,
        result: Oid,
        columns: &[Oid],
        env: &Environment,
    ) -> Self {
        let declared = |ty: &Oid| DeclaredType::of(*ty, env.eval.types());
        let row = match declared(&result).base.oid {
            oid @ Oid::RECORD if !matches!(columns, [] | [Oid::RECORD]) => {
                let names = function
                    .output_names()
                    .chain(std::iter::repeat_with(Arc::default));
                Some(RowType {
                    oid,
                    fields: names.zip(columns.iter().map(declared)).collect(),
                })
            }
            oid => RowType::of_composite(oid, env),
        };
        Self {
            declared: declared(&result),
            row,
        }
    }

    fn is_row(&self) -> bool {
        self.declared.base.oid.is_record()
    }

    /// The types of the columns of a query that returns it; `None` if any will do.
    fn column_types(&self) -> Option<Vec<Oid>> {
        match &self.row {
            Some(row) => Some(row.fields.iter().map(|(_, ty)| ty.base.oid).collect()),
            None => (!self.is_row()).then(|| vec![self.declared.base.oid]),
        }
    }

    /// Fails with `message` unless a row has exactly the types of the columns.
    fn check_exact(
        &self,
        returned: impl ExactSizeIterator<Item = Oid>,
        message: &'static str,
        env: &Environment,
    ) -> Result<(), SqlError> {
        let (count, Some(expected)) = (returned.len(), self.column_types()) else {
            return Ok(());
        };
        let detail = match returned
            .zip(&expected)
            .zip(1..)
            .find(|((own, wanted), _)| own != *wanted)
        {
            Some(((own, wanted), number)) => {
                let [own, wanted] = [own, *wanted].map(|ty| without_typmod(ty, env.eval.types()));
                format!(
                    "Returned type {own} does not match expected type {wanted} in column {number}."
                )
            }
            None if count == expected.len() => return Ok(()),
            None => format!(
                "Number of returned columns ({count}) does not match expected column count ({}).",
                expected.len()
            ),
        };
        Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message).with_detail(detail))
    }

    /// Checks the columns of the last statement of an SQL function. Returns whether they are the fields of the
    /// result, rather than the result itself.
    pub(super) fn check_final(
        &self,
        columns: Option<&[OutputColumn]>,
        env: &Environment,
    ) -> Result<bool, SqlError> {
        let (cx, name) = (env.bind_context(), |ty| {
            without_typmod(ty, env.eval.types())
        });
        let detail = match (columns, self.column_types()) {
            (None, _) => {
                "Function's final statement must be SELECT or INSERT/UPDATE/DELETE RETURNING."
                    .to_owned()
            }
            (Some([one]), _) if cx.is_assignable(one.ty.oid, self.declared.base.oid) => {
                return Ok(false);
            }
            (Some([one]), _) if !self.is_row() => {
                format!("Actual return type is {}.", name(one.ty.oid))
            }
            _ if !self.is_row() => "Final statement must return exactly one column.".to_owned(),
            (_, None) => return Ok(true),
            (Some(all), Some(expected)) => {
                let mut pairs = all
                    .iter()
                    .map(|column| column.ty.oid)
                    .zip(&expected)
                    .zip(1..);
                match pairs.find(|((own, wanted), _)| !cx.is_assignable(*own, **wanted)) {
                    Some(((own, wanted), number)) => format!(
                        "Final statement returns {} instead of {} at column {number}.",
                        name(own),
                        name(*wanted)
                    ),
                    None if all.len() > expected.len() => {
                        "Final statement returns too many columns.".to_owned()
                    }
                    None if all.len() < expected.len() => {
                        "Final statement returns too few columns.".to_owned()
                    }
                    None => return Ok(true),
                }
            }
        };
        let message = format!(
            "return type mismatch in function declared to return {}",
            name(self.declared.oid())
        );
        Err(SqlError::new(SqlState::INVALID_FUNCTION_DEFINITION, message).with_detail(detail))
    }
}

impl Frame<'_> {
    fn push_result(&mut self, value: TypedValue) -> Result<(), SqlError> {
        let value = match (&value.0, &self.result_type.row) {
            (Datum::Record(row), Some(ty)) if ty.oid == Oid::RECORD => {
                ty.row(fields_of(row), &self.env)?
            }
            _ => self.env.convert(value, self.result_type.declared)?,
        };
        let bytes = value.estimated_memory();
        memory_limit::push(&mut self.results, value, bytes)
    }

    /// PostgreSQL copies a row into a variable, so a trigger that returns that variable has replaced its row.
    fn returned_value(&mut self, sql: &Embedded) -> Result<TypedValue, SqlError> {
        let (mut value, ty) = self.value(sql)?;
        if let Datum::Record(row) = &mut value
            && self.routine.function.result == Oid::TRIGGER
            && sql.slots.iter().any(|slot| self.is_row_of_own(*slot))
        {
            Arc::make_mut(row);
        }
        Ok((value, ty))
    }

    /// Adds the value of an expression to the result, or else the OUT parameters.
    pub(super) fn add_result(&mut self, sql: Option<&Embedded>) -> Result<(), SqlError> {
        let value = match (sql, self.outputs.as_slice()) {
            (Some(sql), _) => self.returned_value(sql)?,
            (None, [one]) => self.variable(*one)?.typed_value(),
            (None, all) => {
                let all = all.iter().filter_map(|slot| self.variables.get(*slot));
                (
                    Datum::record(
                        all.map(|own| (own.declared.base.oid, own.value.clone()))
                            .collect(),
                    ),
                    self.result_type.declared.base,
                )
            }
        };
        match &value.0 {
            value if value.is_null() || !self.result_type.is_row() => {}
            Datum::Record(row) => {
                let message = "returned record type does not match expected record type";
                self.result_type
                    .check_exact(row.iter().map(|(ty, _)| *ty), message, &self.env)?;
            }
            _ => {
                let message =
                    "cannot return non-composite value from function returning composite type";
                return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message));
            }
        }
        self.push_result(value)
    }

    /// Adds rows, whose columns either `are_fields` of the result or are one value.
    fn push_rows(
        &mut self,
        columns: &[OutputColumn],
        rows: Vec<Vec<Datum>>,
        are_fields: bool,
    ) -> Result<(), SqlError> {
        rows.into_iter().try_for_each(|mut row| {
            self.env.eval.check_cancelled()?;
            self.push_result(match columns {
                [one] if !are_fields => (row.pop().unwrap_or_default(), one.ty),
                _ => row_value(columns, row),
            })
        })
    }

    pub(super) fn return_query(&mut self, command: &Command) -> Result<(), SqlError> {
        let StatementResult {
            columns,
            rows,
            count,
            ..
        } = self.command(command, usize::MAX, RowDemand::All)?;
        let (columns, message) = (
            columns.ok_or_else(|| {
                SqlError::new(SqlState::SYNTAX_ERROR, "query does not return tuples")
            })?,
            "structure of query does not match function result type",
        );
        self.result_type.check_exact(
            columns.iter().map(|column| column.ty.oid),
            message,
            &self.env,
        )?;
        self.push_rows(&columns, rows, self.result_type.is_row())?;
        self.note_rows(count)
    }

    pub(super) fn final_statement(&mut self, sql: &Embedded) -> Result<(), SqlError> {
        let (rows_max, demand) = match self.routine.function.returns_set {
            true => (usize::MAX, RowDemand::All),
            false => (1, RowDemand::First(1)),
        };
        let StatementResult { columns, rows, .. } = self.query(sql, rows_max, demand)?;
        let are_fields = self
            .result_type
            .check_final(columns.as_deref(), &self.env)?;
        self.push_rows(&columns.unwrap_or_default(), rows, are_fields)
    }

    /// Completes the result at the end of the body.
    pub(super) fn finish(&mut self) -> Result<(), SqlError> {
        let (function, ty) = (&self.routine.function, self.result_type.declared.base);
        match function.language {
            _ if function.returns_set || !self.results.is_empty() => Ok(()),
            Language::Sql => self.push_result((Datum::Null, ty)),
            Language::Plpgsql if ty.oid == Oid::VOID => self.push_result((Datum::void(), ty)),
            Language::Plpgsql if !self.outputs.is_empty() => self.add_result(None),
            Language::Plpgsql if function.result == Oid::TRIGGER => Err(SqlError::new(
                SqlState::FUNCTION_EXECUTED_NO_RETURN_STATEMENT,
                "control reached end of trigger procedure without RETURN",
            )),
            Language::Plpgsql => Err(SqlError::new(
                SqlState::FUNCTION_EXECUTED_NO_RETURN_STATEMENT,
                "control reached end of function without RETURN",
            )),
        }
    }
}
