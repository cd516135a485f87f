//! Checks the clauses of CREATE TRIGGER, and resolves its function, its columns and its condition.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::Privileges;
use pontoon_bind::definitions::stored::table_columns;
use pontoon_bind::{StoredKind, canonical};
use pontoon_catalog::access::securable::Securable;
use pontoon_catalog::desc::TableDesc;
use pontoon_catalog::names;
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_catalog::relations::trigger::TriggerDesc;
use pontoon_parse::ddl::function::{FunctionSignature, RoutineKeyword};
use pontoon_parse::ddl::trigger::TriggerEvent::{Delete, Insert, Truncate, Update};
use pontoon_parse::ddl::trigger::TriggerTiming::{After, Before, InsteadOf};
use pontoon_parse::ddl::trigger::{CreateTrigger, TriggerClauses, TriggerMode};
use pontoon_parse::lexer::lex;
use pontoon_parse::statement::Name;
use pontoon_types::registry::registry;
use pontoon_types::{Oid, UserTypes};
use sqlparser::tokenizer::Token;

use super::trigger::transition_tables_in_tree;
use crate::definitions::temporary_function;
use crate::execute::Ddl;

fn invalid<T>(message: impl Into<String>) -> Result<T, SqlError> {
    Err(SqlError::new(
        SqlState::INVALID_OBJECT_DEFINITION,
        message.into(),
    ))
}

/// The message of the first rule that is broken.
fn first_broken<const N: usize>(rules: [(bool, &'static str); N]) -> Option<&'static str> {
    rules
        .into_iter()
        .find_map(|(is_broken, message)| is_broken.then_some(message))
}

fn check_clauses(table: &TableDesc, create: &CreateTrigger) -> Result<(), SqlError> {
    let TriggerClauses {
        timing,
        events,
        is_for_row,
        transition_tables: [old, new],
        ..
    } = &create.clauses;
    let (is_view, is_instead, has_tables, has) = (
        table.view.is_some(),
        *timing == InsteadOf,
        old.is_some() || new.is_some(),
        |event| events.contains(&event),
    );
    if let Some(detail) = first_broken([
        (
            !is_view && is_instead,
            "Tables cannot have INSTEAD OF triggers.",
        ),
        (
            is_view && !is_instead && *is_for_row,
            "Views cannot have row-level BEFORE or AFTER triggers.",
        ),
        (
            is_view && has(Truncate),
            "Views cannot have TRUNCATE triggers.",
        ),
        (
            is_view && has_tables,
            "Triggers on views cannot have transition tables.",
        ),
    ]) {
        let message = format!(
            "\"{}\" is a {}",
            table.name,
            if is_view { "view" } else { "table" }
        );
        return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message).with_detail(detail));
    }
    if has_tables
        && *is_for_row
        && (table.is_partitioned() || !table.inheritance.parents.is_empty())
    {
        return Err(transition_tables_in_tree());
    }
    if has_tables && *timing != After {
        return invalid("transition table name can only be specified for an AFTER trigger");
    }
    if let Some(combination) = first_broken([
        (
            *is_for_row && has(Truncate),
            "TRUNCATE FOR EACH ROW triggers are not supported",
        ),
        (
            is_instead && !is_for_row,
            "INSTEAD OF triggers must be FOR EACH ROW",
        ),
        (
            is_instead && create.condition.is_some(),
            "INSTEAD OF triggers cannot have WHEN conditions",
        ),
        (
            is_instead && !create.columns.is_empty(),
            "INSTEAD OF triggers cannot have column lists",
        ),
        (
            has_tables && has(Truncate),
            "TRUNCATE triggers with transition tables are not supported",
        ),
        (
            has_tables && events.len() > 1,
            "transition tables cannot be specified for triggers with more than one event",
        ),
        (
            has_tables && !create.columns.is_empty(),
            "transition tables cannot be specified for triggers with column lists",
        ),
    ]) {
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, combination));
    }
    first_broken([
        (
            new.is_some() && !has(Insert) && !has(Update),
            "NEW TABLE can only be specified for an INSERT or UPDATE trigger",
        ),
        (
            old.is_some() && !has(Delete) && !has(Update),
            "OLD TABLE can only be specified for a DELETE or UPDATE trigger",
        ),
        (
            has_tables && old == new,
            "OLD TABLE name and NEW TABLE name cannot be the same",
        ),
    ])
    .map_or(Ok(()), invalid)
}

/// Checks a reference of WHEN to OLD or NEW, or to a `column` of it.
fn check_reference(
    table: &TableDesc,
    clauses: &TriggerClauses,
    row: &str,
    column: Option<&str>,
) -> Result<(), SqlError> {
    let used = Vec::from_iter(
        table
            .live_columns()
            .filter(|(_, own)| column.is_none_or(|name| own.name == name)),
    );
    match column.filter(|_| used.is_empty()) {
        Some(name) if pontoon_bind::routines::variable::is_system_column(name) => {
            return Err(SqlError::unsupported(
                "a system column in the condition of a trigger",
            ));
        }
        Some(name) => {
            return Err(SqlError::new(
                SqlState::UNDEFINED_COLUMN,
                format!("column {row}.{name} does not exist"),
            ));
        }
        None => {}
    }
    first_broken([
        (
            !clauses.is_for_row,
            "statement trigger's WHEN condition cannot reference column values",
        ),
        (
            row == "old" && clauses.events.contains(&Insert),
            "INSERT trigger's WHEN condition cannot reference OLD values",
        ),
        (
            row == "new" && clauses.events.contains(&Delete),
            "DELETE trigger's WHEN condition cannot reference NEW values",
        ),
        (
            row == "new"
                && clauses.timing == Before
                && used.iter().any(|(_, own)| own.generated.is_some()),
            "BEFORE trigger's WHEN condition cannot reference NEW generated columns",
        ),
    ])
    .map_or(Ok(()), invalid)
}

/// WHEN with OLD and NEW as values: `(new).price` for `NEW.price`, and `new` for `NEW.*`.
fn with_row_values(
    table: &TableDesc,
    clauses: &TriggerClauses,
    written: &str,
) -> Result<String, SqlError> {
    let (mut text, tokens) = (written.to_owned(), lex(written)?);
    let token = |at: usize| tokens.get(at).map(|own| &own.token.token);
    for (at, lexed) in tokens.iter().enumerate().rev() {
        let row = match &lexed.token.token {
            Token::Word(word)
                if matches!(&*word.value, "old" | "new")
                    && token(at.wrapping_sub(1)) != Some(&Token::Period) =>
            {
                &word.value
            }
            _ => continue,
        };
        let part = tokens
            .get(at + 2)
            .filter(|_| token(at + 1) == Some(&Token::Period));
        let (column, end) = match part.map(|own| &own.token.token) {
            Some(Token::Word(column)) => (Some(&*column.value), lexed.end),
            _ => (None, part.unwrap_or(lexed).end),
        };
        check_reference(table, clauses, row, column)?;
        text.replace_range(lexed.start..end, &format!("({row})"));
    }
    Ok(text)
}

impl Ddl {
    fn trigger_condition(
        &self,
        table: &TableDesc,
        clauses: &TriggerClauses,
        written: &str,
    ) -> Result<String, SqlError> {
        let (condition, rows) = (
            pontoon_parse::expression(&with_row_values(table, clauses, written)?)?,
            table_columns(&table.condition_columns()),
        );
        let bound = self
            .runner
            .with_bind_context(&self.catalog().clone().into(), |cx| {
                canonical(cx, &condition, StoredKind::TriggerCondition, "", &rows)
            });
        bound.map(|(_, text)| text).map_err(|mut error| {
            error.0.position = None;
            error
        })
    }

    fn trigger_function(&self, table: &TableDesc, written: &Name) -> Result<Oid, SqlError> {
        let (schema, name) = names::split(self.catalog(), written)?;
        let mut built_in = registry()
            .functions_named(&name)
            .iter()
            .chain(registry().extension_functions_named(&name));
        let (oid, result) = match built_in
            .find(|own| own.args.is_empty() && self.finds_built_in(own.oid, schema.as_deref()))
        {
            Some(own) => (own.oid, own.result),
            None => {
                let own = self.function(&FunctionSignature {
                    keyword: RoutineKeyword::Function,
                    name: written.clone(),
                    parameters: Some(Vec::new()),
                })?;
                self.rights()
                    .check(&Securable::Function(Arc::clone(&own)), Privileges::EXECUTE)?;
                if own.schema == TEMPORARY && table.schema != TEMPORARY {
                    return Err(temporary_function());
                }
                (own.oid, own.result)
            }
        };
        match result {
            Oid::TRIGGER => Ok(oid),
            _ => invalid(format!(
                "function {} must return type trigger",
                names::parts(written).join(".")
            )),
        }
    }

    /// The descriptor of a new trigger, without its OIDs.
    pub(super) fn defined_trigger(
        &self,
        table: &TableDesc,
        name: &str,
        create: &CreateTrigger,
    ) -> Result<TriggerDesc, SqlError> {
        check_clauses(table, create)?;
        let referenced = create
            .referenced
            .as_ref()
            .map(|own| {
                self.check_may_add_trigger(own)
                    .and_then(|()| self.table(own))
            })
            .transpose()?;
        let condition = create
            .condition
            .as_ref()
            .map(|own| self.trigger_condition(table, &create.clauses, own))
            .transpose()?;
        let (function, mut columns) = (self.trigger_function(table, &create.function)?, Vec::new());
        for name in create.columns.iter().map(|own| &own.value) {
            match table.live_columns().find(|(_, own)| own.name == *name) {
                Some((_, own)) if columns.contains(&own.attnum) => {
                    return Err(SqlError::new(
                        SqlState::DUPLICATE_COLUMN,
                        format!("column \"{name}\" specified more than once"),
                    ));
                }
                Some((_, own)) => columns.push(own.attnum),
                None => {
                    return Err(SqlError::new(
                        SqlState::UNDEFINED_COLUMN,
                        format!(
                            "column \"{name}\" of relation \"{}\" does not exist",
                            table.name
                        ),
                    ));
                }
            }
        }
        Ok(TriggerDesc {
            oid: Oid::INVALID,
            name: name.to_owned(),
            clauses: create.clauses.clone(),
            function,
            columns,
            condition,
            mode: TriggerMode::Origin,
            constraint: create
                .is_constraint
                .then(|| (Oid::INVALID, name.to_owned())),
            referenced: referenced.map(|own| own.oid),
            parent: None,
            comment: None,
        })
    }
}
