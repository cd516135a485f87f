//! The syntax of CREATE EXTENSION and ALTER EXTENSION.

use super::access::RoleName;
use super::role::role_name;
use crate::command::skip_unsupported;
use crate::cursor::{Parse, Parser};
use crate::statement::{SchemaChange, Statement};

/// CREATE EXTENSION.
#[derive(Debug, Clone)]
pub struct CreateExtension {
    pub name: String,
    pub if_not_exists: bool,
    pub schema: Option<String>,
    pub version: Option<String>,
    /// Installs a required extension too.
    pub cascade: bool,
}

/// An action of ALTER EXTENSION.
#[derive(Debug, Clone)]
pub enum AlterExtension {
    /// OWNER TO of ALTER LANGUAGE, for the extension that is the language.
    LanguageOwner(RoleName),
    /// UPDATE, with the version after TO.
    Update(Option<String>),
    /// SET SCHEMA.
    SetSchema(String),
}

fn version(p: &mut Parser<'_>) -> Parse<String> {
    p.string().or_else(|_| Ok(p.column_id()?.value))
}

/// The rest of CREATE EXTENSION.
pub(crate) fn create(p: &mut Parser<'_>) -> Parse<Statement> {
    let mut create = CreateExtension {
        if_not_exists: p.eat(&["if", "not", "exists"]),
        name: p.column_id()?.value,
        schema: None,
        version: None,
        cascade: false,
    };
    p.eat(&["with"]);
    while !p.finished() {
        if create.schema.is_none() && p.eat(&["schema"]) {
            create.schema = Some(p.column_id()?.value);
        } else if create.version.is_none() && p.eat(&["version"]) {
            create.version = Some(version(p)?);
        } else {
            p.expect_words(&["cascade"])?;
            create.cascade = true;
        }
    }
    Ok(Statement::Ddl(SchemaChange::CreateExtension(Box::new(
        create,
    ))))
}

/// The rest of ALTER EXTENSION.
pub(crate) fn alter(p: &mut Parser<'_>) -> Parse<Statement> {
    let name = p.column_id()?.value;
    let action = if p.eat(&["update"]) {
        AlterExtension::Update(p.eat(&["to"]).then(|| version(p)).transpose()?)
    } else if matches!(p.word(), Some("add" | "drop")) {
        return Ok(skip_unsupported(p, "changing the members of an extension"));
    } else {
        p.expect_words(&["set", "schema"])?;
        AlterExtension::SetSchema(p.column_id()?.value)
    };
    Ok(Statement::Ddl(SchemaChange::AlterExtension(name, action)))
}

/// The rest of ALTER LANGUAGE.
pub(crate) fn alter_language(p: &mut Parser<'_>) -> Parse<Statement> {
    if !p.eat(&["plpgsql", "owner", "to"]) {
        return Ok(skip_unsupported(p, "changing a language"));
    }
    let action = AlterExtension::LanguageOwner(role_name(p)?);
    Ok(Statement::Ddl(SchemaChange::AlterExtension(
        "plpgsql".to_owned(),
        action,
    )))
}
