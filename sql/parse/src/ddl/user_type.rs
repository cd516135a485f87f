//! The syntax of CREATE TYPE and ALTER TYPE.

use std::collections::BTreeMap;

use pontoon_base::error::{SqlError, SqlState};
use sqlparser::ast::{DataType, Ident};
use sqlparser::tokenizer::Token;

use super::composition::in_string_or_bare;
use crate::command::skip_unsupported;
use crate::cursor::{Parse, Parser};
use crate::expressions::type_name::type_name;
use crate::statement::{Name, SchemaChange, Statement};

/// An action of ALTER TYPE.
#[derive(Debug, Clone)]
pub enum AlterType {
    /// ADD VALUE.
    AddValue(NewLabel),
    /// RENAME VALUE old TO new.
    RenameValue(String, String),
    /// Actions on the attributes of a composite type; true with CASCADE.
    Attributes(Vec<(AlterAttribute, bool)>),
    /// RENAME TO.
    Rename(String),
    /// SET SCHEMA.
    SetSchema(String),
    /// OWNER TO.
    Owner(super::access::RoleName),
}

/// An action of ALTER TYPE on an attribute.
#[derive(Debug, Clone)]
pub enum AlterAttribute {
    /// ADD ATTRIBUTE.
    Add(AttributeDef),
    /// DROP ATTRIBUTE.
    Drop {
        /// The attribute.
        name: Ident,
        /// IF EXISTS.
        if_exists: bool,
    },
    /// ALTER ATTRIBUTE ... TYPE.
    Retype(AttributeDef),
    /// RENAME ATTRIBUTE old TO new.
    Rename(Ident, Ident),
}

/// An attribute of a composite type.
#[derive(Debug, Clone)]
pub struct AttributeDef {
    pub name: Ident,
    pub ty: DataType,
    pub collation: Option<Name>,
}

/// The operands of ADD VALUE, which adds a label to an enum type.
#[derive(Debug, Clone)]
pub struct NewLabel {
    pub label: String,
    pub if_not_exists: bool,
    /// The label of BEFORE or AFTER.
    pub neighbor: Option<String>,
    pub is_after: bool,
}

/// The attributes of CREATE TYPE ... AS RANGE.
#[derive(Debug, Clone)]
pub struct RangeDef {
    pub subtype: DataType,
    pub class: Option<Name>,
    pub collation: Option<Name>,
    /// SUBTYPE_DIFF.
    pub difference: Option<Name>,
    pub multirange: Option<Name>,
}

fn range(p: &mut Parser<'_>) -> Parse<RangeDef> {
    let invalid = |message: String| SqlError::new(SqlState::SYNTAX_ERROR, message);
    let (mut subtype, mut names) = (None, BTreeMap::new());
    p.commas(|p| {
        let attribute = p.label()?.value;
        if !p.eat_token(&Token::Eq) {
            return p.unexpected();
        }
        let is_repeated = match &*attribute {
            "subtype" => subtype.replace(in_string_or_bare(p, type_name)?).is_some(),
            "subtype_opclass" | "collation" | "subtype_diff" | "multirange_type_name" => {
                let name = in_string_or_bare(p, |p| p.qualified())?;
                names.insert(attribute, name).is_some()
            }
            "canonical" => return super::table::refuse(p, "a range with a canonical function"),
            _ => {
                return Err(
                    invalid(format!("type attribute \"{attribute}\" not recognized")).into(),
                );
            }
        };
        match is_repeated {
            true => Err(invalid("conflicting or redundant options".to_owned()).into()),
            false => Ok(()),
        }
    })?;
    Ok(RangeDef {
        subtype: subtype
            .ok_or_else(|| invalid("type attribute \"subtype\" is required".to_owned()))?,
        class: names.remove("subtype_opclass"),
        collation: names.remove("collation"),
        difference: names.remove("subtype_diff"),
        multirange: names.remove("multirange_type_name"),
    })
}

/// The rest of CREATE TYPE.
pub(crate) fn create(p: &mut Parser<'_>) -> Parse<Statement> {
    let name = p.qualified()?;
    if p.at(&["as"]) && matches!(p.ahead(1), Token::LParen) {
        p.expect_words(&["as"])?;
        let attributes = p.parens(|p| match p.ahead(0) {
            Token::RParen => Ok(Vec::new()),
            _ => p.commas(|p| p.column_id().and_then(|name| attribute(p, name))),
        })?;
        return Ok(Statement::Ddl(SchemaChange::CreateComposite(
            name, attributes,
        )));
    }
    if p.eat(&["as", "range"]) {
        let def = Box::new(p.parens(range)?);
        return Ok(Statement::Ddl(SchemaChange::CreateRange(name, def)));
    }
    if !p.eat(&["as", "enum"]) {
        return Ok(skip_unsupported(p, "CREATE TYPE of a base type"));
    }
    let labels = p.parens(|p| match p.ahead(0) {
        Token::RParen => Ok(Vec::new()),
        _ => p.commas(Parser::string),
    })?;
    Ok(Statement::Ddl(SchemaChange::CreateEnum(name, labels)))
}

/// The type and collation of the attribute `name`.
fn attribute(p: &mut Parser<'_>, name: Ident) -> Parse<AttributeDef> {
    let ty = type_name(p)?;
    let collation = p.eat(&["collate"]).then(|| p.qualified()).transpose()?;
    Ok(AttributeDef {
        name,
        ty,
        collation,
    })
}

fn alter_attribute(p: &mut Parser<'_>) -> Parse<(AlterAttribute, bool)> {
    let action = if p.eat(&["add", "attribute"]) {
        let name = p.column_id()?;
        AlterAttribute::Add(attribute(p, name)?)
    } else if p.eat(&["drop", "attribute"]) {
        let if_exists = p.eat(&["if", "exists"]);
        AlterAttribute::Drop {
            name: p.column_id()?,
            if_exists,
        }
    } else if p.eat(&["rename", "attribute"]) {
        let old = p.column_id()?;
        p.expect_words(&["to"])?;
        AlterAttribute::Rename(old, p.column_id()?)
    } else {
        p.expect_words(&["alter", "attribute"])?;
        let name = p.column_id()?;
        p.eat(&["set", "data"]);
        p.expect_words(&["type"])?;
        AlterAttribute::Retype(attribute(p, name)?)
    };
    Ok((action, !p.eat(&["restrict"]) && p.eat(&["cascade"])))
}

/// The rest of ALTER TYPE.
pub(crate) fn alter(p: &mut Parser<'_>) -> Parse<Statement> {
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
    } else if p.word_at(1) == Some("attribute") {
        AlterType::Attributes(p.commas(alter_attribute)?)
    } else if p.at(&["set"]) {
        return Ok(skip_unsupported(p, "this form of ALTER TYPE"));
    } else {
        p.eat(&["drop"]);
        return p.unexpected();
    };
    Ok(Statement::Ddl(SchemaChange::AlterType(name, action)))
}

/// An action that all kinds of types have in common.
pub(crate) fn common_action(p: &mut Parser<'_>) -> Parse<Option<AlterType>> {
    Ok(Some(if p.eat(&["rename", "to"]) {
        AlterType::Rename(p.column_id()?.value)
    } else if p.eat(&["set", "schema"]) {
        AlterType::SetSchema(p.column_id()?.value)
    } else if p.eat(&["owner", "to"]) {
        AlterType::Owner(super::role::role_name(p)?)
    } else {
        return Ok(None);
    }))
}
