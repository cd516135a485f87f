//! Evaluates the expressions of a body and runs its SQL statements.

use std::collections::BTreeSet;
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::routines::variable::{DeclaredType, Variables};
use pontoon_bind::tree::OutputColumn;
use pontoon_engine::binding::EmbeddedBinding;
use pontoon_engine::run::{BoundExecutable, output_of};
use pontoon_exec::unlocked::RowDemand;
use pontoon_parse::Statement;
use pontoon_parse::plpgsql::dynamic_statements;
use pontoon_parse::plpgsql::settings::ExtraCheck;
use pontoon_parse::plpgsql::tree::{Command, Embedded, IntoClause, Slot, VariableDef};
use pontoon_parse::statement::StatementClass;
use pontoon_types::defined::user_function::Language;
use pontoon_types::{Datum, Oid, io};

use super::assign::{TypedValue, Variable};
use super::frame::Frame;
use super::host::StatementResult;

fn parameters<'v>(
    sql: &Embedded,
    all: &'v [Variable],
) -> impl Iterator<Item = &'v Variable> + Clone {
    sql.slots.iter().filter_map(|slot| all.get(*slot))
}

fn values(sql: &Embedded, all: &[Variable]) -> Vec<Datum> {
    parameters(sql, all).map(|own| own.value.clone()).collect()
}

impl Frame<'_> {
    /// Fails for a constant. The parser checks the assignments that it can see.
    pub(super) fn check_assignable(&self, slot: Slot) -> Result<(), SqlError> {
        match self.definition(slot)? {
            VariableDef {
                name,
                is_constant: true,
                ..
            } => Err(SqlError::new(
                SqlState::ERROR_IN_ASSIGNMENT,
                format!("variable \"{name}\" is declared CONSTANT"),
            )),
            _ => Ok(()),
        }
    }

    fn binding(&self, sql: &Embedded) -> Result<Arc<EmbeddedBinding>, SqlError> {
        self.routine
            .binding(sql, parameters(sql, &self.variables).map(|own| &own.actual))
    }

    /// Names the statement in its error.
    fn failure_of(&self, sql: &Embedded, mut error: SqlError) -> SqlError {
        let expression = sql
            .parsed
            .text
            .strip_prefix("SELECT ")
            .filter(|_| sql.is_expression);
        let text = expression.unwrap_or(&sql.parsed.text);
        if let Some(position) = &mut error.0.position {
            *position = position
                .saturating_sub(sql.parsed.text.len() - text.len())
                .max(1);
            return error.within(text);
        }
        match (self.routine.function.language, expression) {
            (Language::Sql, _) => error,
            (_, Some(_)) if error.context.is_some() => error,
            (_, Some(_)) => error.called_from(format!("SQL expression \"{text}\"")),
            (_, None) => error.called_from(format!("SQL statement \"{text}\"")),
        }
    }

    fn run_with(
        &mut self,
        sql: &Embedded,
        binding: &EmbeddedBinding,
        mut values: Vec<Datum>,
        wanted: (usize, RowDemand),
    ) -> Result<StatementResult, SqlError> {
        values.extend_from_slice(&self.tables);
        let site = self.site_of(sql);
        let result = self.host.run(
            (&sql.parsed.statement, binding),
            site,
            values.into(),
            wanted,
        );
        let result = result.map_err(|error| self.failure_of(sql, error))?;
        let keeps_transaction = matches!(
            sql.parsed.statement,
            Statement::Query(_)
                | Statement::Insert(_)
                | Statement::Update(_)
                | Statement::Delete(_)
        );
        self.integers.clear();
        if !(keeps_transaction && self.host.is_current(&self.env)) {
            self.renew_environment()?;
        }
        Ok(result)
    }

    /// Runs a statement of the body, and keeps its first `rows_max` rows.
    pub(super) fn query(
        &mut self,
        sql: &Embedded,
        rows_max: usize,
        demand: RowDemand,
    ) -> Result<StatementResult, SqlError> {
        let values = values(sql, &self.variables);
        self.run_with(sql, &*self.binding(sql)?, values, (rows_max, demand))
    }

    pub(super) fn value(&mut self, sql: &Embedded) -> Result<TypedValue, SqlError> {
        match self.known_simple(sql) {
            Some(simple) => self.simple_value(sql, &simple),
            None => self.bound_value(sql),
        }
    }

    fn bound(
        &self,
        sql: &Embedded,
        binding: &EmbeddedBinding,
    ) -> Result<BoundExecutable, SqlError> {
        binding
            .bound(&sql.parsed.statement, &self.env.runner, &self.env.catalog)
            .map_err(|error| self.failure_of(sql, error))
    }

    fn bound_value(&mut self, sql: &Embedded) -> Result<TypedValue, SqlError> {
        let binding = self.binding(sql)?;
        if let Some(simple) = self.new_simple(sql, &binding, &self.bound(sql, &binding)?) {
            return self.simple_value(sql, &simple);
        }
        let StatementResult {
            columns,
            rows,
            count,
            ..
        } = self.query(sql, 1, RowDemand::All)?;
        match columns.as_deref().unwrap_or_default() {
            [_] if count > 1 => Err(SqlError::new(
                SqlState::CARDINALITY_VIOLATION,
                "query returned more than one row",
            )),
            [column] => Ok((
                rows.into_iter().flatten().next().unwrap_or_default(),
                column.ty,
            )),
            all => Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                format!("query returned {} columns", all.len()),
            )),
        }
    }

    pub(super) fn value_as(&mut self, sql: &Embedded, ty: Oid) -> Result<Datum, SqlError> {
        let value = self.value(sql)?;
        self.env.convert(value, DeclaredType::plain(ty))
    }

    /// Whether a condition is true, or absent.
    pub(super) fn holds(&mut self, condition: Option<&Embedded>) -> Result<bool, SqlError> {
        let Some(sql) = condition else {
            return Ok(true);
        };
        match self
            .integer_form(sql)
            .and_then(|own| own.truth(&self.variables))
        {
            Some(truth) => Ok(truth),
            None => Ok(self.value_as(sql, Oid::BOOL)?.as_bool() == Some(true)),
        }
    }

    /// The value of an expression as a client sees it; `None` for NULL.
    pub(super) fn text(&mut self, sql: &Embedded) -> Result<Option<String>, SqlError> {
        let ((value, ty), mut text) = (self.value(sql)?, String::new());
        io::output(&value, ty, &*self.env.eval, &mut text);
        Ok((!value.is_null()).then_some(text))
    }

    /// Runs a command. The result of several statements is that of the last.
    pub(super) fn command(
        &mut self,
        command: &Command,
        rows_max: usize,
        demand: RowDemand,
    ) -> Result<StatementResult, SqlError> {
        let (text, using) = match command {
            Command::Static(sql) => return self.query(sql, rows_max, demand),
            Command::Dynamic(text, using) => (self.text(text)?, using),
        };
        let text = text.ok_or_else(|| {
            SqlError::new(
                SqlState::NULL_VALUE_NOT_ALLOWED,
                "query string argument of EXECUTE is null",
            )
        })?;
        let (mut given, mut result) = (Vec::new(), StatementResult::default());
        for sql in using {
            let (value, base) = self.value(sql)?;
            given.push(Variable::new(DeclaredType::of_base(base), value, &self.env));
        }
        let statements = dynamic_statements(&text, given.len())?;
        for (position, sql) in statements.iter().enumerate() {
            let types = parameters(sql, &given)
                .map(|own| own.actual.clone())
                .collect();
            // The values of USING carry no collation, also not that of the call.
            let binding = EmbeddedBinding::new(Variables {
                collation: None,
                ..self.routine.variables(sql, types)
            });
            let demand = match position + 1 == statements.len() {
                true => demand,
                false => RowDemand::All,
            };
            result = self.run_with(sql, &binding, values(sql, &given), (rows_max, demand))?;
        }
        self.using = given;
        Ok(result)
    }

    /// Sets ROW_COUNT and FOUND.
    pub(super) fn note_rows(&mut self, count: usize) -> Result<(), SqlError> {
        self.row_count = count;
        self.set_found(count > 0)
    }

    /// CALL, which assigns the output parameters to the variables that are their arguments.
    fn call_procedure(&mut self, sql: &Embedded) -> Result<(), SqlError> {
        let (bound, mut slots) = (self.bound(sql, &*self.binding(sql)?)?, Vec::new());
        let columns = output_of(&bound.statement).unwrap_or_default();
        for (parameter, OutputColumn { name, .. }) in bound.call_outputs.iter().zip(columns.iter())
        {
            let Some(&slot) = parameter.and_then(|at| sql.slots.get(at)) else {
                return Err(SqlError::new(
                    SqlState::SYNTAX_ERROR,
                    format!(
                        "procedure parameter \"{name}\" is an output parameter but corresponding argument is not writable"
                    ),
                ));
            };
            self.check_assignable(slot)?;
            slots.push(slot);
        }
        let values = self
            .query(sql, 1, RowDemand::All)?
            .rows
            .into_iter()
            .flatten()
            .zip(columns.iter().map(|own| own.ty));
        slots
            .into_iter()
            .zip(values)
            .try_for_each(|(slot, value)| self.store(slot, value))
    }

    /// Adds the values that a command has used to its error, under `print_strict_params`.
    fn with_parameters(&self, command: &Command, error: SqlError) -> SqlError {
        let named: Vec<_> = match command {
            _ if !self.routine.program.settings.prints_strict_params => return error,
            Command::Static(sql) => BTreeSet::from_iter(&sql.slots)
                .into_iter()
                .filter_map(|slot| {
                    Some((
                        self.definition(*slot).ok()?.name.clone(),
                        self.variables.get(*slot)?,
                    ))
                })
                .collect(),
            Command::Dynamic(..) => (1..)
                .map(|number| format!("${number}"))
                .zip(&self.using)
                .collect(),
        };
        let shown = Vec::from_iter(named.into_iter().map(|(name, own)| {
            let mut text = String::new();
            io::output(&own.value, own.actual.ty, &*self.env.eval, &mut text);
            match own.value {
                Datum::Null => format!("{name} = NULL"),
                _ => format!("{name} = '{}'", text.replace('\'', "''")),
            }
        }));
        match shown.is_empty() {
            true => error,
            false => error.with_detail(format!("parameters: {}", shown.join(", "))),
        }
    }

    fn too_many_rows(&self, command: &Command) -> SqlError {
        let error = SqlError::new(SqlState::TOO_MANY_ROWS, "query returned more than one row")
            .with_hint("Make sure the query returns a single row, or use LIMIT 1.");
        self.with_parameters(command, error)
    }

    /// SELECT INTO reads a second row only to refuse it. EXECUTE reads all.
    fn demand_of(&self, command: &Command, into: Option<&IntoClause>) -> RowDemand {
        let (Command::Static(_), Some(into)) = (command, into) else {
            return RowDemand::All;
        };
        let check = self
            .routine
            .program
            .settings
            .severity(ExtraCheck::TooManyRows);
        RowDemand::First(1 + u64::from(into.is_strict || check.is_some()))
    }

    /// A step that is an SQL statement or EXECUTE.
    pub(super) fn run_command(
        &mut self,
        command: &Command,
        into: Option<&IntoClause>,
    ) -> Result<(), SqlError> {
        if let (Command::Static(sql), None) = (command, into)
            && let Statement::Call(_) = sql.parsed.statement
        {
            return self.call_procedure(sql);
        }
        let StatementResult {
            columns,
            mut rows,
            count,
            ..
        } = self.command(command, 1, self.demand_of(command, into))?;
        let written = match command {
            Command::Static(sql) => Some(&sql.parsed.statement),
            Command::Dynamic(..) => None,
        };
        let is_write = matches!(
            written,
            Some(Statement::Insert(_) | Statement::Update(_) | Statement::Delete(_))
        );
        // SELECT INTO takes one row.
        self.row_count = if written.is_some() && into.is_some() {
            count.min(1)
        } else {
            count
        };
        if written.is_some_and(|statement| statement.class() == StatementClass::Bindable) {
            self.set_found(count > 0)?;
        }
        let syntax = |message| SqlError::new(SqlState::SYNTAX_ERROR, message);
        match (into, columns) {
            (None, Some(_)) if is_write => Err(syntax("query has no destination for result data")),
            (None, Some(_)) if written.is_some() => Err(syntax(
                "query has no destination for result data",
            )
            .with_hint("If you want to discard the results of a SELECT, use PERFORM instead.")),
            (None, _) => Ok(()),
            (Some(_), None) => Err(syntax("INTO used with a command that cannot return data")),
            (Some(into), _) if count == 0 && into.is_strict => Err(self.with_parameters(
                command,
                SqlError::new(SqlState::NO_DATA_FOUND, "query returned no rows"),
            )),
            (Some(into), _) if count > 1 && (into.is_strict || is_write) => {
                Err(self.too_many_rows(command))
            }
            (Some(into), Some(columns)) => {
                if count > 1 && written.is_some() {
                    self.routine
                        .report(ExtraCheck::TooManyRows, &self.env, || {
                            self.too_many_rows(command)
                        })?;
                }
                self.assign_result(&into.targets, &columns, rows.pop().unwrap_or_default())
            }
        }
    }
}
