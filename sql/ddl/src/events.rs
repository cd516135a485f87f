//! Records changes of roles and of stored settings in the cluster's event log.
//!
//! The events come from comparing the catalog before and after a statement, so they cover every statement and job that
//! makes such a change, and none that changes nothing. They are writes of its transaction.
//!
//! No event has a password, its verifier, the text of the host rules, or the value of a custom variable, in which
//! applications keep secrets.

use std::collections::BTreeSet;

use pontoon_base::error::SqlError;
use pontoon_catalog::access::role::{RoleDesc, Roles};
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_catalog::object::{LOGIN, ObjectId};
use pontoon_catalog::settings::variables;
use pontoon_catalog::store::rows::RowKind;
use pontoon_engine::run::Runner;
use pontoon_kv::EventKind;
use pontoon_types::Oid;
use pontoon_types::datetime::{Zone, write_timestamptz};

type StoredSettings = [(String, String)];

/// Records the events of the `changed` objects in the transaction of `runner`.
pub(super) async fn record_changes(
    runner: &Runner,
    [old, new]: [&CatalogSnapshot; 2],
    changed: &BTreeSet<ObjectId>,
) -> Result<(), SqlError> {
    let of_object = |id: &ObjectId| {
        let groups = |catalog: &CatalogSnapshot| Some(catalog.roles.get(id.1)?.member_of.clone());
        let grants = id.0 == RowKind::Role && groups(old) != groups(new);
        let changes = changes_of(*id, old, new).into_iter();
        changes.map(move |(kind, message)| (kind, message, grants))
    };
    for (kind, mut message, grants) in changed.iter().flat_map(of_object) {
        let identity = &runner.values.identity;
        let (current, session) = (identity.current(), identity.session.0);
        if current != session {
            message += &format!(", in a session of \"{}\"", old.roles.name_of(session));
        }
        let administers = |role: &RoleDesc| role.is_superuser || role.creates_roles;
        let kind = match old.roles.get(current).is_none_or(administers) {
            true => kind,
            false if grants => EventKind::GrantedByUser,
            false => EventKind::ChangedByUser,
        };
        let role = old.roles.name_of(current);
        runner.txn.record_event(kind, Some(&role), &message).await?;
    }
    Ok(())
}

fn changes_of(
    id: ObjectId,
    old: &CatalogSnapshot,
    new: &CatalogSnapshot,
) -> Vec<(EventKind, String)> {
    let (mut of_role, mut of_settings) = (None, Vec::new());
    match id {
        _ if id == LOGIN => {
            let (old, new) = (&old.roles.login, &new.roles.login);
            of_settings = setting_changes(&old.settings, &new.settings, "the cluster");
            if old.host_rules != new.host_rules {
                let verb = new.host_rules.as_ref().map_or("reset", |_| "replaced");
                of_settings.push(format!("the host rules are {verb}"));
            }
        }
        (RowKind::Role, oid) => {
            of_role = role_change(oid, &old.roles, &new.roles);
            if let Some(role) = new.roles.get(oid) {
                of_settings = role_setting_changes(old.roles.get(oid), role, new);
            }
        }
        (RowKind::Database, oid) => {
            if let Some(database) = new.databases.0.get(&oid) {
                let before = old.databases.0.get(&oid).map(|own| &own.settings[..]);
                let scope = format!("database \"{}\"", database.name);
                of_settings =
                    setting_changes(before.unwrap_or_default(), &database.settings, &scope);
            }
        }
        _ => {}
    }
    let of_role = of_role.map(|message| (EventKind::RoleChanged, message));
    let of_settings = of_settings.into_iter();
    let of_settings = of_settings.map(|message| (EventKind::SettingChanged, message));
    of_role.into_iter().chain(of_settings).collect()
}

fn setting_changes(old: &StoredSettings, new: &StoredSettings, scope: &str) -> Vec<String> {
    let set = new.iter().filter(|setting| !old.contains(setting));
    let set = set.map(|(name, value)| match variables::find(name) {
        Some(_) => format!("parameter \"{name}\" is set to \"{value}\" for {scope}"),
        None => format!("parameter \"{name}\" is set for {scope}"),
    });
    let is_reset = |name: &&String| new.iter().all(|(kept, _)| kept != *name);
    let reset = old.iter().map(|(name, _)| name).filter(is_reset);
    set.chain(reset.map(|name| format!("parameter \"{name}\" is reset for {scope}")))
        .collect()
}

fn role_setting_changes(
    old: Option<&RoleDesc>,
    new: &RoleDesc,
    catalog: &CatalogSnapshot,
) -> Vec<String> {
    let roles = old.into_iter().chain([new]);
    let databases = BTreeSet::from_iter(roles.flat_map(|role| role.settings.keys()));
    let mut changes = Vec::new();
    for database in databases {
        let scope = match catalog.databases.0.get(&Oid(*database)) {
            Some(database) => format!("role \"{}\" in database \"{}\"", new.name, database.name),
            None if *database == 0 => format!("role \"{}\"", new.name),
            None => continue,
        };
        let [old, new] = [old, Some(new)].map(|role| {
            let settings = role.and_then(|role| role.settings.get(database));
            settings.map_or(&[][..], Vec::as_slice)
        });
        changes.extend(setting_changes(old, new, &scope));
    }
    changes
}

fn role_change(oid: Oid, old_roles: &Roles, new_roles: &Roles) -> Option<String> {
    let (old, Some(new)) = (old_roles.get(oid), new_roles.get(oid)) else {
        return Some(format!("role \"{}\" is dropped", old_roles.get(oid)?.name));
    };
    let defaults = RoleDesc::new(oid, &new.name);
    let before = old.unwrap_or(&defaults);
    let mut parts = attribute_changes(before, new);
    for membership in &new.member_of {
        let was = before
            .member_of
            .iter()
            .find(|of| of.role == membership.role);
        if was.is_none_or(|was| was.is_admin != membership.is_admin) {
            let option = match (membership.is_admin, was) {
                (true, _) => " with admin option",
                (false, Some(_)) => " without admin option",
                (false, None) => "",
            };
            let group = new_roles.name_of(membership.role);
            parts.push(format!("member of \"{group}\"{option}"));
        }
    }
    for membership in &before.member_of {
        if new.member_of.iter().all(|of| of.role != membership.role) {
            let group = old_roles.name_of(membership.role);
            parts.push(format!("no longer member of \"{group}\""));
        }
    }
    let (name, parts) = (&before.name, parts.join(", "));
    match (old, parts.is_empty()) {
        (None, true) => Some(format!("role \"{name}\" is created")),
        (None, false) => Some(format!("role \"{name}\" is created: {parts}")),
        (Some(_), true) => None,
        (Some(_), false) => Some(format!("role \"{name}\" is changed: {parts}")),
    }
}

fn attribute_changes(old: &RoleDesc, new: &RoleDesc) -> Vec<String> {
    let flags = |role: &RoleDesc| {
        [
            ("SUPERUSER", role.is_superuser),
            ("INHERIT", role.inherits),
            ("CREATEROLE", role.creates_roles),
            ("CREATEDB", role.creates_databases),
            ("LOGIN", role.can_log_in),
            ("REPLICATION", role.replicates),
            ("BYPASSRLS", role.bypasses_row_security),
        ]
    };
    let mut parts = Vec::new();
    if old.name != new.name {
        parts.push(format!("renamed to \"{}\"", new.name));
    }
    for ((_, was_on), (word, is_on)) in flags(old).into_iter().zip(flags(new)) {
        if was_on != is_on {
            parts.push(format!("{}{word}", if is_on { "" } else { "NO" }));
        }
    }
    if old.connection_limit != new.connection_limit {
        parts.push(format!("CONNECTION LIMIT {}", new.connection_limit));
    }
    if old.password != new.password {
        let words = new
            .password
            .as_ref()
            .map_or("no password", |_| "new password");
        parts.push(words.to_owned());
    }
    if old.valid_until != new.valid_until {
        let mut text = "VALID UNTIL ".to_owned();
        write_timestamptz(new.valid_until.unwrap_or(i64::MAX), Zone::UTC, &mut text);
        parts.push(text);
    }
    parts
}
