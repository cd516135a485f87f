//! ACL functions. An aclitem is held as its text, `grantee=privileges/grantor`: an empty grantee is PUBLIC,
//! each privilege is a letter, and a following `*` is its grant option.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::Privileges;
use pontoon_types::acl::{PUBLIC_ROLE, quoted_role};
use pontoon_types::array::ArrayValue;
use pontoon_types::body::{Args, DatumResult, Scalar, SetReturning};
use pontoon_types::context::catalog::CatalogFunction;
use pontoon_types::datum::Datum;
use pontoon_types::errors::invalid_parameter;
use pontoon_types::oid::Oid;
use pontoon_types::registry::EvalContext;

type Rows = Result<Vec<Vec<Datum>>, SqlError>;

/// The name of a role, or its OID if the role does not exist.
fn role_name(role: Oid, cx: &dyn EvalContext) -> String {
    let name = cx.catalog().role_name(role);
    name.map_or_else(|| role.0.to_string(), |name| quoted_role(&name))
}

fn role_oid(name: &str, cx: &dyn EvalContext) -> Result<Oid, SqlError> {
    let quoted = name
        .strip_prefix('"')
        .and_then(|name| name.strip_suffix('"'));
    let name = &*quoted.map_or_else(|| name.to_owned(), |name| name.replace("\"\"", "\""));
    if let Datum::Oid(oid) = cx
        .catalog()
        .describe(CatalogFunction::RoleOid, &[Datum::text(name)])?
    {
        return Ok(oid);
    }
    name.parse().map(Oid).map_err(|_| {
        SqlError::new(
            SqlState::UNDEFINED_OBJECT,
            format!("role \"{name}\" does not exist"),
        )
    })
}

/// `acldefault(kind, owner)`: the privileges on an object without explicit grants. `kind` is PostgreSQL's
/// letter for the object type, such as `r` for a table, `s` for a sequence, `n` for a schema.
fn acldefault(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let kind = a.text(0)?;
    // The privileges of PUBLIC and of the owner.
    let (public, owner_privileges) = match kind {
        "c" => ("", ""),
        "r" if cx.setting("pontoon.postgres_version").as_deref() == Some("18") => ("", "arwdDxtm"),
        "r" => ("", "arwdDxt"),
        "s" => ("", "rwU"),
        "d" => ("Tc", "CTc"),
        "f" => ("X", "X"),
        "l" | "T" => ("U", "U"),
        "L" => ("", "rw"),
        "n" => ("", "UC"),
        "p" => ("", "sA"),
        "t" => ("", "C"),
        "F" | "S" => ("", "U"),
        other => {
            return Err(SqlError::new(
                SqlState::INTERNAL_ERROR,
                format!("unrecognized objtype abbreviation: {other}"),
            ));
        }
    };
    let owner = role_name(a.oid(1)?, cx);
    let mut items = Vec::new();
    if !public.is_empty() {
        items.push(Datum::text(format!("={public}/{owner}")));
    }
    if !owner_privileges.is_empty() {
        items.push(Datum::text(format!("{owner}={owner_privileges}/{owner}")));
    }
    Ok(Datum::Array(ArrayValue::vector(Oid::ACLITEM, items).into()))
}

/// `aclexplode(acl)`: one row for each privilege of each item.
fn aclexplode(cx: &dyn EvalContext, a: &[Datum]) -> Rows {
    let mut rows = Vec::new();
    for item in &a.array(0)?.items {
        let Some(parts) = item.as_str().and_then(|text| {
            let mut is_in_quotes = false;
            let (grantee, rest) = text.split_once(|c| {
                is_in_quotes ^= c == '"';
                c == '=' && !is_in_quotes
            })?;
            let (rights, grantor) = rest.split_once('/')?;
            Some((grantee, rights, grantor))
        }) else {
            continue;
        };
        let (grantee, rights, grantor) = parts;
        let grantor = role_oid(grantor, cx)?;
        let grantee = match grantee {
            "" => Oid::INVALID,
            name => role_oid(name, cx)?,
        };
        for (_, letter, name) in Privileges::ALL.each() {
            let Some((_, after_letter)) = rights.split_once(letter) else {
                continue;
            };
            rows.push(vec![
                Datum::Oid(grantor),
                Datum::Oid(grantee),
                Datum::text(name),
                Datum::Bool(after_letter.starts_with('*')),
            ]);
        }
    }
    Ok(rows)
}

/// `makeaclitem(grantee, grantor, privilege, is_grantable)`.
fn makeaclitem(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let name = a.text(2)?;
    let privilege = Privileges::named(name)
        .ok_or_else(|| invalid_parameter(format!("unrecognized privilege type: \"{name}\"")))?;
    let grantee = match a.oid(0)? {
        PUBLIC_ROLE => String::new(),
        role => role_name(role, cx),
    };
    let letters = String::from_iter(privilege.each().map(|(_, letter, _)| letter));
    let option = if a.bool(3)? { "*" } else { "" };
    Ok(Datum::text(format!(
        "{grantee}={letters}{option}/{}",
        role_name(a.oid(1)?, cx)
    )))
}

/// PostgreSQL still has the operators `+` and `-` on lists, and refuses them.
fn withdrawn(function: &str) -> DatumResult {
    Err(SqlError::new(
        SqlState::FEATURE_NOT_SUPPORTED,
        format!("{function} is no longer supported"),
    ))
}

/// Implementations by `pg_proc.prosrc`.
pub(crate) const SCALARS: &[Scalar] = &[
    ("acldefault_sql", acldefault),
    ("makeaclitem", makeaclitem),
    ("aclinsert", |_, _| withdrawn("aclinsert")),
    ("aclremove", |_, _| withdrawn("aclremove")),
];

pub(crate) const SET_FUNCTIONS: &[SetReturning] = &[(
    "aclexplode",
    aclexplode,
    &[
        ("grantor", Oid::OID),
        ("grantee", Oid::OID),
        ("privilege_type", Oid::TEXT),
        ("is_grantable", Oid::BOOL),
    ],
)];
