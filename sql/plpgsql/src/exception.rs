//! Raises errors and notices, and runs blocks. A block with handlers runs under a savepoint.

use pontoon_base::error::{RAISE_ROUTINE, Severity, SqlError, SqlState};
use pontoon_base::memory_limit;
use pontoon_bind::routines::variable::DeclaredType;
use pontoon_catalog::settings::variables::option_flag;
use pontoon_parse::plpgsql::condition_state;
use pontoon_parse::plpgsql::tree::{
    Block, DiagnosticsItem, Embedded, ErrorField, Flow, Handler, Raise, Slot, Target,
};
use pontoon_types::{Datum, Oid, PgType};

use super::frame::Frame;

/// Whether a condition of a handler, `None` for OTHERS, takes an error.
///
/// OTHERS leaves a conflict to the session, which retries it. No handler takes an interrupt or the loss of a range,
/// after which no statement can run.
fn catches(condition: Option<SqlState>, error: &SqlError) -> bool {
    let [first, second, ..] = error.state.0;
    match (condition, &[first, second]) {
        (_, b"08" | b"57") | (None, b"40") if !error.is_raised() => false,
        (None, _) => !matches!(
            error.state,
            SqlState::QUERY_CANCELED | SqlState::ASSERT_FAILURE
        ),
        (Some(state), _) => state == error.state || state.0 == [first, second, b'0', b'0', b'0'],
    }
}

/// A field that an error may lack; `None` for the state and the message.
fn optional_field(error: &mut SqlError, field: ErrorField) -> Option<&mut Option<String>> {
    let fields = &mut error.0;
    Some(match field {
        ErrorField::State | ErrorField::Message => return None,
        ErrorField::Detail => &mut fields.detail,
        ErrorField::Hint => &mut fields.hint,
        ErrorField::Context => &mut fields.context,
        ErrorField::Column => &mut fields.column,
        ErrorField::Constraint => &mut fields.constraint,
        ErrorField::DataType => &mut fields.data_type,
        ErrorField::Table => &mut fields.table,
        ErrorField::Schema => &mut fields.schema,
    })
}

fn outside_handler(what: &str) -> SqlError {
    SqlError::new(
        SqlState::STACKED_DIAGNOSTICS_WITHOUT_HANDLER,
        format!("{what} cannot be used outside an exception handler"),
    )
}

impl Frame<'_> {
    pub(super) fn block(&mut self, block: &Block) -> Result<Flow, SqlError> {
        self.steps(&block.declarations)?;
        let flow = match &block.exception {
            None => self.steps(&block.steps)?,
            Some((slots, handlers)) => {
                self.host.begin_block()?;
                let flow = self.steps(&block.steps);
                // The rollback releases locks, which the retry of an unhandled conflict keeps.
                let handler = flow.as_ref().err().and_then(|error| {
                    handlers
                        .iter()
                        .find(|handler| handler.conditions.iter().any(|own| catches(*own, error)))
                });
                self.host.end_block(handler.is_some())?;
                match (flow, handler) {
                    (Err(error), Some(handler)) => self.handle(error, *slots, handler)?,
                    (flow, _) => flow?,
                }
            }
        };
        Ok(if flow == Flow::Exit(block.depth) {
            Flow::Next
        } else {
            flow
        })
    }

    fn handle(
        &mut self,
        error: SqlError,
        slots: [Slot; 2],
        handler: &Handler,
    ) -> Result<Flow, SqlError> {
        self.renew_environment()?;
        for (slot, text) in slots.into_iter().zip([error.state.code(), &error.message]) {
            self.reset(slot, DeclaredType::plain(Oid::TEXT), Datum::text(text))?;
        }
        let outer = self.handled.replace((error, self.place));
        let flow = self.steps(&handler.steps);
        self.handled = outer;
        flow
    }

    pub(super) fn raise_again(&mut self) -> SqlError {
        let Some((error, place)) = self.handled.clone() else {
            return outside_handler("RAISE without parameters");
        };
        self.place = place;
        error
    }

    /// The format of RAISE with its arguments.
    fn formatted(&mut self, raise: &Raise) -> Result<Option<String>, SqlError> {
        let Some((first, rest)) = raise.pieces.split_first() else {
            return Ok(None);
        };
        let mut message = first.clone();
        for (argument, piece) in raise.arguments.iter().zip(rest) {
            message.extend([self.text(argument)?.as_deref().unwrap_or("<NULL>"), piece]);
        }
        Ok(Some(message))
    }

    pub(super) fn raise(&mut self, raise: &Raise) -> Result<(), SqlError> {
        let state = match raise.severity {
            Severity::Error => SqlState::RAISE_EXCEPTION,
            Severity::Warning => SqlState::WARNING,
            _ => SqlState::SUCCESSFUL_COMPLETION,
        };
        let mut error = SqlError::notice(raise.severity, state, "");
        let (mut condition, mut message) = (raise.condition.clone(), self.formatted(raise)?);
        for (name, field, sql) in &raise.options {
            let text = self.text(sql)?.ok_or_else(|| {
                SqlError::new(
                    SqlState::NULL_VALUE_NOT_ALLOWED,
                    "RAISE statement option cannot be null",
                )
            })?;
            let required = if *field == ErrorField::State {
                &mut condition
            } else {
                &mut message
            };
            if optional_field(&mut error, *field)
                .unwrap_or(required)
                .replace(text)
                .is_some()
            {
                return Err(SqlError::new(
                    SqlState::SYNTAX_ERROR,
                    format!("RAISE option already specified: {}", name.to_uppercase()),
                ));
            }
        }
        let named = condition.as_deref().map(condition_state).transpose()?;
        error.0.state = named
            .filter(|named| *named != SqlState::SUCCESSFUL_COMPLETION)
            .unwrap_or(state);
        error.0.message = message
            .or(condition)
            .unwrap_or_else(|| state.code().to_owned())
            .into();
        error.0.routine = Some(RAISE_ROUTINE);
        if raise.severity == Severity::Error {
            return Err(error);
        }
        // Notices stay in memory until the statement ends.
        let context = self.stack_at(self.place);
        memory_limit::track_retained(size_of_val(&*error) + error.message.len() + context.len())?;
        self.env.runner.shared.raise(error.with_context(context));
        Ok(())
    }

    pub(super) fn assert(
        &mut self,
        condition: &Embedded,
        message: Option<&Embedded>,
    ) -> Result<(), SqlError> {
        const SWITCH: &str = "plpgsql.check_asserts";
        let switch = self
            .env
            .eval
            .setting(SWITCH)
            .filter(|value| !value.is_empty());
        if !option_flag(SWITCH, switch.as_deref())? || self.holds(Some(condition))? {
            return Ok(());
        }
        let message = message.map(|sql| self.text(sql)).transpose()?.flatten();
        Err(SqlError::new(
            SqlState::ASSERT_FAILURE,
            message.unwrap_or_else(|| "assertion failed".to_owned()),
        ))
    }

    fn stacked(&self, field: ErrorField) -> Result<String, SqlError> {
        let (error, place) = self
            .handled
            .clone()
            .ok_or_else(|| outside_handler("GET STACKED DIAGNOSTICS"))?;
        let mut error = error.called_from(self.stack_at(place));
        Ok(match optional_field(&mut error, field) {
            Some(text) => text.take().unwrap_or_default(),
            None if field == ErrorField::State => error.state.code().to_owned(),
            None => error.message.to_string(),
        })
    }

    pub(super) fn diagnostics(
        &mut self,
        items: &[(Target, DiagnosticsItem)],
    ) -> Result<(), SqlError> {
        for (target, field) in items {
            let (value, ty) = match field {
                DiagnosticsItem::Stacked(field) => (Datum::text(self.stacked(*field)?), Oid::TEXT),
                DiagnosticsItem::Context => (Datum::text(self.stack_at(self.place)), Oid::TEXT),
                DiagnosticsItem::RowCount => (
                    Datum::Int8(i64::try_from(self.row_count).map_err(SqlError::internal)?),
                    Oid::INT8,
                ),
            };
            self.assign(target, (value, PgType::new(ty)))?;
        }
        Ok(())
    }
}
