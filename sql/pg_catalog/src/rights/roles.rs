//! The catalog rows of roles, their memberships and their variables, and of the host rules.

use pontoon_base::error::SqlError;
use pontoon_catalog::access::host_rules::{Addresses, CertificateDemand, HostRule, ListedName};
use pontoon_catalog::access::role::{DATABASE_OWNER, RoleDesc};
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid};

use crate::row::*;

/// OID of pg_authid.
pub(crate) const PG_AUTHID: u32 = 1260;
/// What the public views show of a password.
const HIDDEN: &str = "********";

type Rows = Result<Vec<Row>, SqlError>;

/// Variables as an array of `name=value`.
pub(crate) fn settings_array(settings: &[(String, String)]) -> Datum {
    let texts = settings
        .iter()
        .map(|(name, value)| Datum::text(format!("{name}={value}")));
    array(Oid::TEXT, texts.collect())
}

/// `rolconfig`: the variables of a role in all databases.
fn config(role: &RoleDesc) -> Datum {
    role.settings
        .get(&0)
        .map_or(NULL, |settings| settings_array(settings))
}

fn valid_until(role: &RoleDesc) -> Datum {
    role.valid_until.map_or(NULL, Datum::Timestamptz)
}

/// The columns from `rolname` to `rolreplication`.
fn name_and_flags(role: &RoleDesc) -> impl Iterator<Item = Datum> {
    let flags = [
        role.is_superuser,
        role.inherits,
        role.creates_roles,
        role.creates_databases,
        role.can_log_in,
        role.replicates,
    ];
    std::iter::once(Datum::text(role.name.as_str())).chain(flags.map(Datum::Bool))
}

pub(crate) fn pg_authid(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let row = |role: &RoleDesc| {
        let mut row = vec![Datum::Oid(role.oid)];
        row.extend(name_and_flags(role));
        row.extend([
            Datum::Bool(role.bypasses_row_security),
            Datum::Int4(role.connection_limit),
        ]);
        row.extend([text_or_null(role.password.as_deref()), valid_until(role)]);
        row
    };
    Ok(s.roles.all().map(row).collect())
}

pub(crate) fn pg_roles(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let row = |role: &RoleDesc| {
        let mut row = Vec::from_iter(name_and_flags(role));
        row.extend([
            Datum::Int4(role.connection_limit),
            Datum::text(HIDDEN),
            valid_until(role),
        ]);
        row.extend([
            Datum::Bool(role.bypasses_row_security),
            config(role),
            Datum::Oid(role.oid),
        ]);
        row
    };
    Ok(s.roles.all().map(row).collect())
}

fn users(s: &CatalogSnapshot, password: fn(&RoleDesc) -> Option<&str>) -> Rows {
    let row = |role: &RoleDesc| {
        let flags = [
            role.creates_databases,
            role.is_superuser,
            role.replicates,
            role.bypasses_row_security,
        ];
        let mut row = vec![Datum::text(role.name.as_str()), Datum::Oid(role.oid)];
        row.extend(flags.map(Datum::Bool));
        row.extend([
            text_or_null(password(role)),
            valid_until(role),
            config(role),
        ]);
        row
    };
    Ok(s.roles
        .all()
        .filter(|role| role.can_log_in)
        .map(row)
        .collect())
}

pub(crate) fn pg_user(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    users(s, |_| Some(HIDDEN))
}

pub(crate) fn pg_shadow(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    users(s, |role| role.password.as_deref())
}

pub(crate) fn pg_group(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let row = |group: &RoleDesc| {
        let members = s
            .roles
            .all()
            .filter(|role| role.member_of.iter().any(|of| of.role == group.oid));
        let members = array(Oid::OID, members.map(|role| Datum::Oid(role.oid)).collect());
        vec![
            Datum::text(group.name.as_str()),
            Datum::Oid(group.oid),
            members,
        ]
    };
    Ok(s.roles
        .all()
        .filter(|role| !role.can_log_in)
        .map(row)
        .collect())
}

pub(crate) fn pg_auth_members(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let rows = s.roles.all().flat_map(|member| {
        member.member_of.iter().map(|of| {
            vec![
                Datum::Oid(of.role),
                Datum::Oid(member.oid),
                Datum::Oid(of.grantor),
                Datum::Bool(of.is_admin),
            ]
        })
    });
    Ok(rows.collect())
}

pub(crate) fn pg_db_role_setting(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let of_databases = s
        .databases
        .0
        .values()
        .map(|d| (d.oid, Oid::INVALID, &d.settings));
    let of_roles = s.roles.all().flat_map(|role| {
        role.settings
            .iter()
            .map(|(database, settings)| (Oid(*database), role.oid, settings))
    });
    // A role keeps its variables for a database that is dropped.
    let exists = |database| database == Oid::INVALID || s.databases.0.contains_key(&database);
    let all = of_databases
        .chain(of_roles)
        .filter(|(database, _, settings)| !settings.is_empty() && exists(*database));
    let rows = all.map(|(database, role, settings)| {
        vec![
            Datum::Oid(database),
            Datum::Oid(role),
            settings_array(settings),
        ]
    });
    Ok(rows.collect())
}

pub(crate) fn pg_hba_file_rules(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let list = |names: &[ListedName]| {
        array(
            Oid::TEXT,
            names
                .iter()
                .map(|name| Datum::text(name.text.as_str()))
                .collect(),
        )
    };
    let row = |rule: HostRule| {
        let [address, mask] = match rule.addresses {
            None => [NULL; 2],
            Some(Addresses::All) => [Datum::text("all"), NULL],
            Some(Addresses::Loopback) => [Datum::text("localhost"), NULL],
            Some(Addresses::Network(address, mask)) => {
                [address, mask].map(|ip| Datum::text(ip.to_string()))
            }
        };
        let option = rule.certificate.map(|demand| match demand {
            CertificateDemand::Signed => "clientcert=verify-ca",
            CertificateDemand::Named => "clientcert=verify-full",
        });
        let options = option.map_or(NULL, |option| array(Oid::TEXT, vec![Datum::text(option)]));
        let mut row = vec![
            Datum::Int4(rule.line),
            Datum::text(rule.connection),
            list(&rule.databases),
            list(&rule.users),
        ];
        row.extend([address, mask, Datum::text(rule.method_name), options, NULL]);
        row
    };
    Ok(s.roles.host_rules()?.into_iter().map(row).collect())
}

/// `information_schema.enabled_roles`.
pub(crate) fn enabled_roles(s: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    let rights = s.rights(cx.current_role());
    let enabled = s
        .roles
        .all()
        .filter(|role| rights.has_privileges_of(role.oid));
    Ok(enabled
        .map(|role| vec![Datum::text(role.name.as_str())])
        .collect())
}

/// `information_schema.applicable_roles`.
pub(crate) fn applicable_roles(s: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    let rights = s.rights(cx.current_role());
    let explicit = s.roles.all().flat_map(|role| {
        role.member_of
            .iter()
            .map(|of| (role.oid, of.role, of.is_admin))
    });
    let all = explicit.chain(
        rights
            .database()
            .map(|database| (database.owner(), DATABASE_OWNER, false)),
    );
    let name = |role| Datum::text(s.roles.name_of(role));
    let own = all.filter(|(member, ..)| rights.has_privileges_of(*member));
    Ok(own
        .map(|(member, role, is_admin)| vec![name(member), name(role), yes_or_no(is_admin)])
        .collect())
}
