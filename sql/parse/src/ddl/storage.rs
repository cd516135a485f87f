//! Parses storage parameters and the other storage clauses of tables and indexes, and handles TEMPORARY:
//! ON COMMIT and the names of the temporary schema.

use pontoon_base::error::{SqlError, SqlState};
use serde::{Deserialize, Serialize};
use sqlparser::ast::ObjectNamePart;
use sqlparser::tokenizer::Token;

use crate::cursor::{Parse, Parser};
use crate::statement::{SchemaChange, Statement, StorageOption};

/// `WITH (...)`, `WITHOUT OIDS`, `TABLESPACE`, `USING`.
pub(crate) fn storage_options(p: &mut Parser<'_>) -> Parse<Vec<StorageOption>> {
    let mut out = Vec::new();
    loop {
        if p.eat(&["without", "oids"]) {
            continue;
        }
        if p.at(&["with"]) && matches!(p.ahead(1), Token::LParen) {
            p.advance();
            out = parenthesized(p)?;
        } else if p.eat(&["using"]) {
            let method = p.column_id()?;
            if method.value != "heap" {
                return Err(SqlError::new(
                    SqlState::UNDEFINED_OBJECT,
                    format!("access method \"{}\" does not exist", method.value),
                )
                .into());
            }
        } else if p.eat(&["tablespace"]) {
            tablespace(p)?;
        } else {
            return Ok(out);
        }
    }
}

/// Parses an optional ON COMMIT clause.
pub(crate) fn on_commit(p: &mut Parser<'_>) -> Parse<Option<OnCommit>> {
    Ok(if !p.eat(&["on", "commit"]) {
        None
    } else if p.eat(&["drop"]) {
        Some(OnCommit::Drop)
    } else if p.eat(&["delete", "rows"]) {
        Some(OnCommit::DeleteRows)
    } else {
        p.expect_words(&["preserve", "rows"])?;
        Some(OnCommit::PreserveRows)
    })
}

/// TEMPORARY: places the created object in the temporary schema.
pub(crate) fn as_temporary(mut statement: Statement) -> Parse<Statement> {
    let name = match &mut statement {
        Statement::Ddl(SchemaChange::CreateTable(create)) => &mut create.name,
        Statement::Ddl(SchemaChange::CreateTableAs(create)) => &mut create.name,
        Statement::Ddl(SchemaChange::CreateView(create)) => &mut create.name,
        Statement::Ddl(SchemaChange::CreateSequence(create)) => &mut create.name,
        _ => return Ok(statement),
    };
    match name.0.iter().nth_back(1).and_then(ObjectNamePart::as_ident) {
        None => name
            .0
            .insert(0, ObjectNamePart::Identifier(TEMPORARY_ALIAS.into())),
        Some(schema) if is_temporary(&schema.value) => {}
        Some(_) => {
            let message = "cannot create temporary relation in non-temporary schema";
            return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message).into());
        }
    }
    Ok(statement)
}

/// Parses the options of an index or of a constraint's index.
pub(crate) fn index_options(p: &mut Parser<'_>) -> Parse<Vec<StorageOption>> {
    let mut out = Vec::new();
    if p.at(&["with"]) && matches!(p.ahead(1), Token::LParen) {
        p.advance();
        out = parenthesized(p)?;
    }
    if p.eat(&["using", "index", "tablespace"]) {
        tablespace(p)?;
    }
    Ok(out)
}

/// Parses the name of a tablespace. All relations are in `pg_default`.
pub(crate) fn tablespace(p: &mut Parser<'_>) -> Parse<()> {
    let (state, message) = match p.column_id()?.value.as_str() {
        "pg_default" => return Ok(()),
        "pg_global" => (
            SqlState::INVALID_PARAMETER_VALUE,
            "only shared relations can be placed in pg_global tablespace".to_owned(),
        ),
        other => (
            SqlState::UNDEFINED_OBJECT,
            format!("tablespace \"{other}\" does not exist"),
        ),
    };
    Err(SqlError::new(state, message).into())
}

/// `(fillfactor = 70, ...)`.
pub(crate) fn parenthesized(p: &mut Parser<'_>) -> Parse<Vec<StorageOption>> {
    p.parens(|p| p.commas(storage_option))
}

fn storage_option(p: &mut Parser<'_>) -> Parse<StorageOption> {
    let mut name = p.label()?.value;
    if p.eat_token(&Token::Period) {
        name = format!("{name}.{}", p.label()?.value);
    }
    if !p.eat_token(&Token::Eq) {
        return Ok(StorageOption { name, value: None });
    }
    let sign = if p.eat_token(&Token::Minus) { "-" } else { "" };
    let value = match p.next_token().token {
        Token::Number(number, _) => format!("{sign}{number}"),
        Token::Word(word) if sign.is_empty() => word.value,
        Token::SingleQuotedString(text) if sign.is_empty() => text,
        _ => {
            p.back();
            return p.unexpected();
        }
    };
    Ok(StorageOption {
        name,
        value: Some(value),
    })
}

/// The ON COMMIT action of a temporary table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OnCommit {
    /// Nothing.
    PreserveRows,
    /// It is emptied.
    DeleteRows,
    /// It is dropped.
    Drop,
}

/// The name of the temporary schema. All sessions use the same name, because each sees only its own objects.
pub const TEMPORARY_SCHEMA_NAME: &str = "pg_temp_1";

/// The alias of the temporary schema in statements.
pub const TEMPORARY_ALIAS: &str = "pg_temp";

/// Whether a schema's name is that of the temporary one.
pub fn is_temporary(schema: &str) -> bool {
    matches!(schema, TEMPORARY_ALIAS | TEMPORARY_SCHEMA_NAME)
}
