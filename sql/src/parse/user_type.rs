//! The syntax of CREATE TYPE and ALTER TYPE.

use sqlparser::tokenizer::Token;

use super::command::skip_unsupported;
use super::cursor::{Parse, Parser};
use super::statement::{SchemaChange, Statement};

/// An action of ALTER TYPE.
#[derive(Debug, Clone)]
pub enum AlterType {
    /// ADD VALUE.
    AddValue(NewLabel),
    /// RENAME VALUE old TO new.
    RenameValue(String, String),
    /// RENAME TO.
    Rename(String),
    /// SET SCHEMA.
    SetSchema(String),
    /// OWNER TO.
    Owner(String),
}

/// The operands of ADD VALUE, which adds a label to an enum type.
#[derive(Debug, Clone)]
pub struct NewLabel {
    pub(crate) label: String,
    pub(crate) if_not_exists: bool,
    /// The label of BEFORE or AFTER.
    pub(crate) neighbor: Option<String>,
    pub(crate) is_after: bool,
}

/// The rest of CREATE TYPE.
pub(super) fn create(p: &mut Parser<'_>) -> Parse<Statement> {
    let name = p.qualified()?;
    if !p.eat(&["as", "enum"]) {
        return Ok(skip_unsupported(p, "CREATE TYPE other than AS ENUM"));
    }
    let labels = p.parens(|p| match p.ahead(0) {
        Token::RParen => Ok(Vec::new()),
        _ => p.commas(Parser::string),
    })?;
    Ok(Statement::Ddl(SchemaChange::CreateEnum(name, labels)))
}

/// The rest of ALTER TYPE.
pub(super) fn alter(p: &mut Parser<'_>) -> Parse<Statement> {
    let name = p.qualified()?;
    let action = if p.eat(&["add", "value"]) {
        let if_not_exists = p.eat(&["if", "not", "exists"]);
        let (label, is_after) = (p.string()?, p.eat(&["after"]));
        let neighbor = (is_after || p.eat(&["before"]))
            .then(|| p.string())
            .transpose()?;
        AlterType::AddValue(NewLabel {
            label,
            if_not_exists,
            neighbor,
            is_after,
        })
    } else if p.eat(&["rename", "value"]) {
        let old = p.string()?;
        p.expect_words(&["to"])?;
        AlterType::RenameValue(old, p.string()?)
    } else if let Some(action) = common_action(p)? {
        action
    } else if p.at(&["set"]) || p.word_at(1) == Some("attribute") {
        return Ok(skip_unsupported(p, "this form of ALTER TYPE"));
    } else {
        p.eat(&["drop"]);
        return p.unexpected();
    };
    Ok(Statement::Ddl(SchemaChange::AlterType(name, action)))
}

/// An action that enums and domains have in common.
pub(super) fn common_action(p: &mut Parser<'_>) -> Parse<Option<AlterType>> {
    Ok(Some(if p.eat(&["rename", "to"]) {
        AlterType::Rename(p.column_id()?.value)
    } else if p.eat(&["set", "schema"]) {
        AlterType::SetSchema(p.column_id()?.value)
    } else if p.eat(&["owner", "to"]) {
        AlterType::Owner(p.label()?.value)
    } else {
        return Ok(None);
    }))
}
