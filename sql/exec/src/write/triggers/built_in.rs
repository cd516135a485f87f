//! The trigger functions of PostgreSQL and of the extension `moddatetime`.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::relations::trigger::TriggerDesc;
use pontoon_parse::ddl::trigger::{TriggerEvent, TriggerTiming};
use pontoon_types::record::RecordValue;
use pontoon_types::registry::{EvalContext, registry};
use pontoon_types::{Datum, Oid, PgType, are_identical, io};

use super::BoundTrigger;

/// Calls the built-in function with these parameter types.
fn invoke(
    name: &str,
    types: &[Oid],
    args: &[Datum],
    eval: &dyn EvalContext,
) -> Result<Datum, SqlError> {
    let found = registry()
        .functions_named(name)
        .iter()
        .find(|own| own.args == types);
    pontoon_types::call::call(
        found.ok_or_else(|| SqlError::internal(format!("function {name} is missing")))?,
        args,
        eval,
    )
}

/// NEW, with the trigger whose arguments name its columns.
struct NewRow<'a>(&'a BoundTrigger, &'a RecordValue);

impl NewRow<'_> {
    /// The number, the type and the value of the field that an argument names. `role` precedes "column" in an error.
    fn field(
        &self,
        (role, name): (&str, &str),
        types: &[Oid],
        expected: &str,
    ) -> Result<(usize, PgType, &Datum), SqlError> {
        let mut fields = self.0.table.live_columns().zip(self.1.iter()).enumerate();
        match fields.find(|(_, ((_, own), _))| own.name == name) {
            Some((at, ((_, own), (ty, value)))) if types.contains(ty) => Ok((at, own.ty, value)),
            Some(_) => Err(SqlError::new(
                SqlState::DATATYPE_MISMATCH,
                format!("column \"{name}\" is not of {expected} type"),
            )),
            None => Err(SqlError::new(
                SqlState::UNDEFINED_COLUMN,
                format!("{role}column \"{name}\" does not exist"),
            )),
        }
    }

    fn with(&self, at: usize, value: Datum) -> Datum {
        let mut fields = self.1.to_vec();
        if let Some((_, place)) = fields.get_mut(at) {
            *place = value;
        }
        Datum::Record(Arc::new(RecordValue::of_type(fields, self.1.ty())))
    }

    fn with_time(&self, column: &str, eval: &dyn EvalContext) -> Result<Datum, SqlError> {
        let (at, ty, _) = self.field(
            ("", column),
            &[Oid::TIMESTAMP, Oid::TIMESTAMPTZ],
            "a timestamp",
        )?;
        Ok(self.with(at, io::input("now", ty, eval)?))
    }

    fn configuration(
        &self,
        name: &str,
        is_column: bool,
        eval: &dyn EvalContext,
    ) -> Result<Datum, SqlError> {
        match is_column {
            true => match self
                .field(("configuration ", name), &[Oid::REGCONFIG], "regconfig")?
                .2
            {
                Datum::Null => Err(SqlError::new(
                    SqlState::NULL_VALUE_NOT_ALLOWED,
                    format!("configuration column \"{name}\" must not be null"),
                )),
                value => Ok(value.clone()),
            },
            false if name.contains('.') => io::input(name, PgType::new(Oid::REGCONFIG), eval),
            false => Err(SqlError::new(
                SqlState::INVALID_PARAMETER_VALUE,
                format!("text search configuration name \"{name}\" must be schema-qualified"),
            )),
        }
    }

    fn with_vector(
        &self,
        column: &str,
        configuration: Datum,
        sources: &[String],
        eval: &dyn EvalContext,
    ) -> Result<Datum, SqlError> {
        let ((at, ..), mut texts) = (
            self.field(("tsvector ", column), &[Oid::TSVECTOR], "tsvector")?,
            Vec::new(),
        );
        for name in sources {
            texts.extend(
                self.field(("", name), &[Oid::TEXT, Oid::VARCHAR], "a character")?
                    .2
                    .as_str(),
            );
        }
        let args = [configuration, Datum::text(texts.join(" "))];
        Ok(self.with(
            at,
            invoke("to_tsvector", &[Oid::REGCONFIG, Oid::TEXT], &args, eval)?,
        ))
    }
}

/// Whether an update of the `assigned` columns needs no call: the text search triggers act only on one of their sources.
pub(super) fn ignores_update(trigger: &TriggerDesc, assigned: impl Fn(&str) -> bool) -> bool {
    registry()
        .function(trigger.function)
        .is_some_and(|own| own.name.starts_with("tsvector_update"))
        && !trigger
            .clauses
            .arguments
            .iter()
            .skip(2)
            .any(|source| assigned(source))
}

pub(super) fn call(
    function: &str,
    trigger: &BoundTrigger,
    [old, new]: &[Datum; 2],
    eval: &dyn EvalContext,
) -> Result<Datum, SqlError> {
    let violation = |demand| {
        Err(SqlError::new(
            SqlState::TRIGGER_PROTOCOL_VIOLATED,
            format!("{function}: {demand}"),
        ))
    };
    let (Datum::Record(row), TriggerTiming::Before) = (new, trigger.desc.clauses.timing) else {
        return violation("must be called before each new row");
    };
    let row = NewRow(trigger, row);
    match (function, trigger.desc.clauses.arguments.as_slice()) {
        ("suppress_redundant_updates_trigger" | "moddatetime", _)
            if trigger.event != TriggerEvent::Update =>
        {
            violation("must be called on update")
        }
        ("suppress_redundant_updates_trigger", _) => Ok(if are_identical(old, new) {
            Datum::Null
        } else {
            new.clone()
        }),
        ("moddatetime", [column]) => row.with_time(column, eval),
        ("moddatetime", _) => violation("a single argument was expected"),
        (_, [column, configuration, sources @ ..]) if !sources.is_empty() => {
            let configuration =
                row.configuration(configuration, function.ends_with("column"), eval)?;
            row.with_vector(column, configuration, sources, eval)
        }
        _ => violation("arguments must be tsvector_field, ts_config, text_field1, ..."),
    }
}
