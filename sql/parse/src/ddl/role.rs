//! Parses CREATE, ALTER and DROP ROLE, REASSIGN OWNED, DROP OWNED, and ALTER SYSTEM for the host rules.

use std::mem::discriminant;

use pontoon_base::error::{SqlError, SqlState};

use super::access::{AccessChange, GrantMode, RoleChange, RoleFlag, RoleName, RoleOption};
use super::table::{cascade, refuse};
use crate::cursor::{Parse, Parser};
use crate::statement::{SchemaChange, Set, SetValue, Statement};
use crate::utility;

/// The variable of ALTER SYSTEM that holds the host rules.
const HOST_RULES: &str = "pontoon.host_rules";

const FLAGS: [(&str, RoleFlag); 7] = [
    ("superuser", RoleFlag::Superuser),
    ("inherit", RoleFlag::Inherit),
    ("createrole", RoleFlag::CreateRole),
    ("createdb", RoleFlag::CreateDb),
    ("login", RoleFlag::Login),
    ("replication", RoleFlag::Replication),
    ("bypassrls", RoleFlag::BypassRls),
];

pub(crate) fn statement(change: AccessChange) -> Parse<Statement> {
    Ok(Statement::Ddl(SchemaChange::Access(Box::new(change))))
}

fn reserved<T>(message: String, position: usize) -> Parse<T> {
    Err(SqlError::new(SqlState::RESERVED_NAME, message)
        .at(position)
        .into())
}

/// Parses a role that exists, or PUBLIC.
pub(crate) fn role_name(p: &mut Parser<'_>) -> Parse<RoleName> {
    if p.eat(&["current_user"]) || p.eat(&["current_role"]) {
        return Ok(RoleName::Current);
    }
    if p.eat(&["session_user"]) {
        return Ok(RoleName::Session);
    }
    let position = p.position();
    let name = p.label()?.value;
    match name.as_str() {
        "public" => Ok(RoleName::Public),
        "none" => reserved("role name \"none\" is reserved".to_owned(), position),
        _ => Ok(RoleName::Named(name)),
    }
}

/// Parses a name that a role can have.
fn plain_name(p: &mut Parser<'_>) -> Parse<String> {
    let (position, keyword) = (p.position(), p.word().unwrap_or_default().to_uppercase());
    match role_name(p)? {
        RoleName::Named(name) => Ok(name),
        RoleName::Public => reserved("role name \"public\" is reserved".to_owned(), position),
        _ => reserved(
            format!("{keyword} cannot be used as a role name here"),
            position,
        ),
    }
}

fn option(p: &mut Parser<'_>, is_create: bool) -> Parse<RoleOption> {
    let position = p.position();
    if p.eat(&["encrypted", "password"]) || p.eat(&["password"]) {
        let password = (!p.eat(&["null"])).then(|| p.string());
        return Ok(RoleOption::Password(password.transpose()?));
    }
    if p.at(&["unencrypted", "password"]) {
        let message = "UNENCRYPTED PASSWORD is no longer supported";
        let hint = "Remove UNENCRYPTED to store the password in encrypted form instead.";
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
            .with_hint(hint)
            .at(position)
            .into());
    }
    if p.eat(&["connection", "limit"]) {
        return p.integer().map(RoleOption::ConnectionLimit);
    }
    if p.eat(&["valid", "until"]) {
        return p.string().map(RoleOption::ValidUntil);
    }
    if is_create && (p.eat(&["in", "role"]) || p.eat(&["in", "group"])) {
        return p.commas(role_name).map(RoleOption::InRoles);
    }
    if (is_create && p.eat(&["role"])) || p.eat(&["user"]) {
        return p.commas(role_name).map(RoleOption::Members);
    }
    if is_create && p.eat(&["admin"]) {
        return p.commas(role_name).map(RoleOption::Admins);
    }
    let word = p.column_id()?.value;
    let negated = word.strip_prefix("no");
    match FLAGS
        .iter()
        .find(|(name, _)| *name == negated.unwrap_or(&word))
    {
        Some((_, flag)) => Ok(RoleOption::Flag(*flag, negated.is_none())),
        None => {
            let message = format!("unrecognized role option \"{word}\"");
            Err(SqlError::new(SqlState::SYNTAX_ERROR, message)
                .at(position)
                .into())
        }
    }
}

fn options(p: &mut Parser<'_>, is_create: bool) -> Parse<Vec<RoleOption>> {
    p.eat(&["with"]);
    let mut options = Vec::new();
    while !p.finished() {
        let (position, new) = (p.position(), option(p, is_create)?);
        let is_repeated = options.iter().any(|old| match (old, &new) {
            (RoleOption::Flag(old, _), RoleOption::Flag(new, _)) => old == new,
            _ => discriminant(old) == discriminant(&new),
        });
        if is_repeated {
            let error = SqlError::new(SqlState::SYNTAX_ERROR, "conflicting or redundant options");
            return Err(error.at(position).into());
        }
        options.push(new);
    }
    Ok(options)
}

/// Whether ROLE, USER or GROUP is next, and begins no USER MAPPING.
pub(crate) fn at_role(p: &Parser<'_>) -> bool {
    matches!(p.word(), Some("role" | "user" | "group"))
        && !p.at(&["user", "mapping", "for"])
        && !p.at(&["user", "mapping", "if"])
}

/// Parses CREATE ROLE from its second word on.
pub(crate) fn create(p: &mut Parser<'_>) -> Parse<Statement> {
    let is_user = p.at(&["user"]);
    p.advance();
    let name = plain_name(p)?;
    let by_default = RoleOption::Flag(RoleFlag::Login, is_user);
    statement(AccessChange::CreateRole(
        name,
        [vec![by_default], options(p, true)?].concat(),
    ))
}

/// Parses ALTER ROLE from its second word on.
pub(crate) fn alter(p: &mut Parser<'_>) -> Parse<Statement> {
    p.advance();
    if p.at(&["all"]) {
        return refuse(p, "ALTER ROLE ALL");
    }
    if p.word_at(1) == Some("rename") {
        let role = RoleName::Named(plain_name(p)?);
        p.expect_words(&["rename", "to"])?;
        return statement(AccessChange::AlterRole(
            role,
            RoleChange::Rename(plain_name(p)?),
        ));
    }
    if matches!(p.word_at(1), Some("add" | "drop")) {
        let (group, is_grant) = (plain_name(p)?, p.at(&["add"]));
        p.advance();
        p.expect_words(&["user"])?;
        let grantees = p.commas(role_name)?;
        let mode = GrantMode {
            is_grant,
            has_option: false,
            cascade: false,
            inherits: None,
            grantees,
            grantor: None,
        };
        return statement(AccessChange::Membership(vec![group], mode, "ALTER ROLE"));
    }
    let role = role_name(p)?;
    let database = p
        .eat(&["in", "database"])
        .then(|| p.column_id())
        .transpose()?;
    let change = match database.is_some() || p.at(&["set"]) || p.at(&["reset"]) {
        true => RoleChange::Set(database.map(|name| name.value), variable_change(p)?),
        false => RoleChange::Options(options(p, false)?),
    };
    statement(AccessChange::AlterRole(role, change))
}

/// Parses SET or RESET within another statement: the variable and its values, or `None` for RESET ALL.
fn variable_change(p: &mut Parser<'_>) -> Parse<Option<(String, Option<Vec<SetValue>>)>> {
    let parsed = if p.eat(&["set"]) {
        utility::set(p)?
    } else {
        p.expect_words(&["reset"])?;
        utility::reset(p)?
    };
    match parsed {
        Statement::Set(Set {
            name,
            local: false,
            values,
        }) => Ok(Some((name, values))),
        Statement::Reset(name) => Ok(name.map(|name| (name, None))),
        _ => p.unexpected(),
    }
}

/// Parses DROP ROLE from its second word on.
pub(crate) fn drop(p: &mut Parser<'_>) -> Parse<Statement> {
    p.advance();
    let if_exists = p.eat(&["if", "exists"]);
    statement(AccessChange::DropRoles(p.commas(role_name)?, if_exists))
}

/// Parses the rest of DROP OWNED.
pub(crate) fn drop_owned(p: &mut Parser<'_>) -> Parse<Statement> {
    p.expect_words(&["by"])?;
    statement(AccessChange::DropOwned(p.commas(role_name)?, cascade(p)))
}

/// Parses REASSIGN OWNED.
pub(crate) fn reassign_owned(p: &mut Parser<'_>) -> Parse<Statement> {
    p.expect_words(&["reassign", "owned", "by"])?;
    let from = p.commas(role_name)?;
    p.expect_words(&["to"])?;
    statement(AccessChange::ReassignOwned(from, role_name(p)?))
}

/// Parses the rest of COMMENT ON ROLE.
pub(crate) fn comment(p: &mut Parser<'_>) -> Parse<Statement> {
    let name = p.column_id()?.value;
    p.expect_words(&["is"])?;
    let text = (!p.eat(&["null"])).then(|| p.string()).transpose()?;
    statement(AccessChange::CommentOnRole(
        name,
        text.filter(|text| !text.is_empty()),
    ))
}

/// Parses the rest of ALTER SYSTEM.
pub(crate) fn alter_system(p: &mut Parser<'_>) -> Parse<Statement> {
    match variable_change(p)? {
        Some((name, values)) if name == HOST_RULES => {
            let lines =
                values.map(|lines| Vec::from_iter(lines.iter().map(SetValue::text)).join("\n"));
            statement(AccessChange::HostRules(lines))
        }
        variable => statement(AccessChange::SystemSetting(variable)),
    }
}
