//! The syntax of CREATE DOMAIN and ALTER DOMAIN.

use sqlparser::ast::{Expr, Ident};

use super::constraint::table_constraint;
use super::table::{cascade, column_after_name};
use super::user_type::{AlterType, common_action};
use crate::cursor::{Parse, Parser};
use crate::expressions::expr::expr;
use crate::statement::{Constraint, SchemaChange, Statement};

/// An action of ALTER DOMAIN.
#[derive(Debug, Clone)]
pub enum AlterDomain {
    /// SET DEFAULT, or DROP DEFAULT.
    Default(Option<Box<Expr>>),
    /// SET NOT NULL, or DROP NOT NULL.
    NotNull(bool),
    /// ADD CONSTRAINT.
    AddConstraint(Box<Constraint>),
    /// DROP CONSTRAINT, and whether with IF EXISTS.
    DropConstraint(String, bool),
    /// RENAME CONSTRAINT old TO new.
    RenameConstraint(String, String),
    /// VALIDATE CONSTRAINT.
    ValidateConstraint(String),
    /// An action that every type has.
    OfType(AlterType),
}

/// The rest of CREATE DOMAIN, which has the syntax of a column.
pub(crate) fn create(p: &mut Parser<'_>) -> Parse<Statement> {
    let name = p.qualified()?;
    p.eat(&["as"]);
    let definition = column_after_name(p, Ident::new(name.to_string()))?;
    Ok(Statement::Ddl(SchemaChange::CreateDomain(
        name,
        Box::new(definition),
    )))
}

/// The rest of ALTER DOMAIN.
pub(crate) fn alter(p: &mut Parser<'_>) -> Parse<Statement> {
    let name = p.qualified()?;
    let action = if p.eat(&["set", "default"]) {
        AlterDomain::Default(Some(Box::new(expr(p)?)))
    } else if p.eat(&["drop", "default"]) {
        AlterDomain::Default(None)
    } else if p.eat(&["set", "not", "null"]) {
        AlterDomain::NotNull(true)
    } else if p.eat(&["drop", "not", "null"]) {
        AlterDomain::NotNull(false)
    } else if p.attempt(added_not_null).is_some() {
        AlterDomain::NotNull(true)
    } else if p.eat(&["add"]) {
        AlterDomain::AddConstraint(Box::new(table_constraint(p)?))
    } else if p.eat(&["drop", "constraint"]) {
        let (if_exists, name) = (p.eat(&["if", "exists"]), p.column_id()?);
        // Nothing can depend on a check.
        cascade(p);
        AlterDomain::DropConstraint(name.value, if_exists)
    } else if p.eat(&["rename", "constraint"]) {
        let old = p.column_id()?.value;
        p.expect_words(&["to"])?;
        AlterDomain::RenameConstraint(old, p.column_id()?.value)
    } else if p.eat(&["validate", "constraint"]) {
        AlterDomain::ValidateConstraint(p.column_id()?.value)
    } else if let Some(action) = common_action(p)? {
        AlterDomain::OfType(action)
    } else {
        return p.unexpected();
    };
    Ok(Statement::Ddl(SchemaChange::AlterDomain(name, action)))
}

/// `ADD [CONSTRAINT name] NOT NULL`. As in CREATE DOMAIN, the name is not kept.
fn added_not_null(p: &mut Parser<'_>) -> Parse<()> {
    p.expect_words(&["add"])?;
    p.eat(&["constraint"]).then(|| p.column_id()).transpose()?;
    p.expect_words(&["not", "null"])
}
