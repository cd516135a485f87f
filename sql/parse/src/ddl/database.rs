//! Parses CREATE, ALTER and DROP DATABASE.

use pontoon_base::error::{SqlError, SqlState};
use sqlparser::tokenizer::Token;

use super::table::refuse;
use crate::cursor::{Parse, Parser};
use crate::statement::{DatabaseCommand, DatabaseOption, SchemaChange, SetValue, Statement};
use crate::utility;

fn statement(name: String, command: DatabaseCommand) -> Parse<Statement> {
    Ok(Statement::Ddl(SchemaChange::Database(name, command)))
}

fn options(p: &mut Parser<'_>) -> Parse<Vec<DatabaseOption>> {
    p.eat(&["with"]);
    let mut options: Vec<DatabaseOption> = Vec::new();
    while !p.finished() {
        let position = p.position();
        let name = match p.eat(&["connection", "limit"]) {
            true => "connection_limit".to_owned(),
            false => p.label()?.value,
        };
        if options.iter().any(|known| known.name == name) {
            let error = SqlError::new(SqlState::SYNTAX_ERROR, "conflicting or redundant options");
            return Err(error.at(position).into());
        }
        let _ = p.eat_token(&Token::Eq);
        let value = (!p.eat(&["default"]))
            .then(|| utility::set_value(p))
            .transpose()?;
        let value = value.as_ref().map(SetValue::text).map(str::to_owned);
        options.push(DatabaseOption {
            name,
            value,
            position,
        });
    }
    Ok(options)
}

/// Parses the rest of CREATE DATABASE.
pub(crate) fn create(p: &mut Parser<'_>) -> Parse<Statement> {
    statement(p.column_id()?.value, DatabaseCommand::Create(options(p)?))
}

/// Parses the rest of ALTER DATABASE.
pub(crate) fn alter(p: &mut Parser<'_>) -> Parse<Statement> {
    let name = p.column_id()?.value;
    let command = if p.eat(&["rename", "to"]) {
        DatabaseCommand::Rename(p.column_id()?.value)
    } else if p.eat(&["owner", "to"]) {
        DatabaseCommand::Owner(super::role::role_name(p)?)
    } else if p.at(&["refresh"]) || p.at(&["set", "tablespace"]) {
        return refuse(p, "this form of ALTER DATABASE");
    } else if p.at(&["set"]) || p.at(&["reset"]) {
        let parse = if p.at(&["set"]) {
            utility::set
        } else {
            utility::reset
        };
        p.advance();
        match parse(p)? {
            Statement::Set(set) if !set.local => DatabaseCommand::Set(set.name, set.values),
            Statement::Reset(Some(variable)) => DatabaseCommand::Set(variable, None),
            Statement::Reset(None) => DatabaseCommand::ResetAll,
            _ => return refuse(p, "this form of ALTER DATABASE"),
        }
    } else {
        DatabaseCommand::Alter(options(p)?)
    };
    statement(name, command)
}

/// Parses the rest of DROP DATABASE.
pub(crate) fn drop(p: &mut Parser<'_>) -> Parse<Statement> {
    let if_exists = p.eat(&["if", "exists"]);
    let name = p.column_id()?.value;
    let force = p.eat(&["with"]) || !p.finished();
    if force {
        p.parens(|p| p.commas(|p| p.expect_words(&["force"])))?;
    }
    statement(name, DatabaseCommand::Drop { if_exists, force })
}
