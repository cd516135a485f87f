//! Parses GRANT, REVOKE and ALTER DEFAULT PRIVILEGES.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::AclClass;
use sqlparser::tokenizer::Token;

use super::access::{AccessChange, GrantMode, GrantTarget, PrivilegeName};
use super::role::{role_name, statement};
use super::table::{cascade, refuse};
use crate::cursor::{Parse, Parser};
use crate::ddl::function::RoutineKeyword;
use crate::statement::Statement;

/// Parses a privilege, or a role in the place of one.
fn privilege(p: &mut Parser<'_>) -> Parse<PrivilegeName> {
    let name = if p.eat(&["all"]) {
        p.eat(&["privileges"]);
        None
    } else if p.eat(&["alter", "system"]) {
        Some("alter system".to_owned())
    } else {
        Some(p.label()?.value)
    };
    let columns = match p.peek().token {
        Token::LParen => p.column_list()?,
        _ => Vec::new(),
    };
    Ok(PrivilegeName { name, columns })
}

/// Parses a class of objects in the plural.
fn plural_class(p: &mut Parser<'_>) -> Parse<AclClass> {
    let class = match p.word() {
        Some("tables") => AclClass::Relation,
        Some("sequences") => AclClass::Sequence,
        Some("functions" | "procedures" | "routines") => AclClass::Function,
        Some("types") => AclClass::Type,
        Some("schemas") => AclClass::Schema,
        _ => return p.unexpected(),
    };
    p.advance();
    Ok(class)
}

fn large_object(p: &mut Parser<'_>) -> Parse<u32> {
    let number = p.integer()?;
    u32::try_from(number).map_err(|_| {
        let message = format!("value \"{number}\" is out of range for type oid");
        SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message).into()
    })
}

/// The rest of ALTER LARGE OBJECT.
pub(crate) fn alter_large_object(p: &mut Parser<'_>) -> Parse<Statement> {
    let oid = large_object(p)?;
    p.expect_words(&["owner", "to"])?;
    statement(AccessChange::LargeObjectOwner(oid, role_name(p)?))
}

/// Parses the objects after ON.
fn target(p: &mut Parser<'_>) -> Parse<GrantTarget> {
    for (word, keyword) in [
        ("functions", RoutineKeyword::Function),
        ("procedures", RoutineKeyword::Procedure),
    ] {
        if p.eat(&["all", word, "in", "schema"]) {
            return Ok(GrantTarget::RoutinesInSchemas(
                keyword,
                p.commas(Parser::column_id)?,
            ));
        }
    }
    if p.eat(&["all"]) {
        if p.at(&["types"]) || p.at(&["schemas"]) {
            return p.unexpected();
        }
        let class = plural_class(p)?;
        p.expect_words(&["in", "schema"])?;
        return Ok(GrantTarget::InSchemas(class, p.commas(Parser::column_id)?));
    }
    if p.eat(&["large", "object"]) {
        return p.commas(large_object).map(GrantTarget::LargeObjects);
    }
    // A table may have the name of a class.
    let is_class =
        matches!(p.ahead(1), Token::Word(_)) && !matches!(p.word_at(1), Some("to" | "from"));
    if is_class && let Some(keyword) = RoutineKeyword::eat(p) {
        return p
            .commas(|p| super::function::signature(p, keyword))
            .map(GrantTarget::Functions);
    }
    let class = match p.word().filter(|_| is_class) {
        None => {
            return Ok(GrantTarget::Objects(
                AclClass::Relation,
                p.commas(Parser::qualified)?,
            ));
        }
        Some("table") => AclClass::Relation,
        Some("sequence") => AclClass::Sequence,
        Some("schema") => AclClass::Schema,
        Some("database") => AclClass::Database,
        Some("type") => AclClass::Type,
        Some("domain") => {
            p.advance();
            return p.commas(Parser::qualified).map(GrantTarget::Domains);
        }
        Some("language" | "foreign" | "parameter" | "tablespace") => {
            return refuse(p, "privileges on this kind of object");
        }
        Some(_) => {
            p.advance();
            return p.unexpected();
        }
    };
    p.advance();
    Ok(GrantTarget::Objects(class, p.commas(Parser::qualified)?))
}

/// An option of a membership, as PostgreSQL 16 writes it.
fn membership_option(p: &mut Parser<'_>) -> Parse<(&'static str, bool)> {
    let name = ["admin", "inherit", "set"]
        .into_iter()
        .find(|word| p.eat(&[word]));
    match (
        name,
        name.and_then(|_| {
            ["option", "true", "false"]
                .into_iter()
                .find(|word| p.eat(&[word]))
        }),
    ) {
        (Some(name), Some(value)) => Ok((name, value != "false")),
        _ => p.unexpected(),
    }
}

/// Parses the grantees and what follows them. `option` is `grant` or `admin`; `has_option` says that a REVOKE
/// has begun with it.
fn mode(
    p: &mut Parser<'_>,
    is_grant: bool,
    (option, has_option): (&str, bool),
) -> Parse<GrantMode> {
    p.expect_words(&[if is_grant { "to" } else { "from" }])?;
    let grantees = p.commas(|p| {
        p.eat(&["group"]);
        role_name(p)
    })?;
    let mut options = Vec::new();
    if is_grant && option == "admin" && p.eat(&["with"]) {
        options = p.commas(membership_option)?;
    }
    let value = |name| {
        options
            .iter()
            .rfind(|(own, _)| *own == name)
            .map(|(_, value)| *value)
    };
    if value("set") == Some(false) {
        return refuse(p, "a membership without the option SET");
    }
    let has_option = has_option
        || value("admin") == Some(true)
        || (is_grant && p.eat(&["with", option, "option"]));
    let grantor = p
        .eat(&["granted", "by"])
        .then(|| role_name(p))
        .transpose()?;
    Ok(GrantMode {
        is_grant,
        has_option,
        cascade: !is_grant && cascade(p),
        grantees,
        grantor,
        inherits: value("inherit"),
    })
}

/// Parses GRANT or REVOKE. `target` parses the objects of privileges.
fn grant_or_revoke(
    p: &mut Parser<'_>,
    target: impl FnOnce(&mut Parser<'_>) -> Parse<GrantTarget>,
) -> Parse<AccessChange> {
    let is_grant = p.eat(&["grant"]);
    if !is_grant {
        p.expect_words(&["revoke"])?;
    }
    let of_grant_option = !is_grant && p.eat(&["grant", "option", "for"]);
    let of_admin_option = !is_grant && !of_grant_option && p.eat(&["admin", "option", "for"]);
    if !is_grant && (p.at(&["inherit", "option", "for"]) || p.at(&["set", "option", "for"])) {
        return refuse(p, "REVOKE of the option INHERIT or SET");
    }
    let privileges = p.commas(privilege)?;
    if !of_admin_option && p.eat(&["on"]) {
        let (target, mode) = (target(p)?, mode(p, is_grant, ("grant", of_grant_option))?);
        return Ok(AccessChange::Privileges(privileges, target, mode));
    }
    let role =
        |PrivilegeName { name, columns }| name.filter(|_| columns.is_empty() && !of_grant_option);
    let Some(roles) = privileges.into_iter().map(role).collect() else {
        return p.unexpected();
    };
    let tag = if is_grant {
        "GRANT ROLE"
    } else {
        "REVOKE ROLE"
    };
    Ok(AccessChange::Membership(
        roles,
        mode(p, is_grant, ("admin", of_admin_option))?,
        tag,
    ))
}

/// Parses GRANT or REVOKE.
pub(crate) fn grant(p: &mut Parser<'_>) -> Parse<Statement> {
    statement(grant_or_revoke(p, target)?)
}

/// Parses the rest of ALTER DEFAULT PRIVILEGES.
pub(crate) fn default_privileges(p: &mut Parser<'_>) -> Parse<Statement> {
    let (mut roles, mut schemas) = (Vec::new(), Vec::new());
    loop {
        if roles.is_empty() && (p.eat(&["for", "role"]) || p.eat(&["for", "user"])) {
            roles = p.commas(role_name)?;
        } else if schemas.is_empty() && p.eat(&["in", "schema"]) {
            schemas = p.commas(Parser::column_id)?;
        } else {
            break;
        }
    }
    match grant_or_revoke(p, |p| {
        Ok(GrantTarget::Future(plural_class(p)?, roles, schemas))
    })? {
        privileges @ AccessChange::Privileges(..) => statement(privileges),
        _ => p.unexpected(),
    }
}
