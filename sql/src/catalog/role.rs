//! Descriptors of roles, and their memberships. Like databases, roles are shared by the whole cluster.
//!
//! `postgres` and the predefined roles exist without a row until they are changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

use serde::{Deserialize, Serialize};

use crate::error::{SqlError, SqlState};
use crate::types::Oid;
use crate::types::acl::POSTGRES_ROLE;

/// `pg_database_owner`, whose only member is the owner of the current database.
pub(crate) const DATABASE_OWNER: Oid = Oid(6171);
pub(crate) const READ_ALL_DATA: Oid = Oid(6181);
pub(crate) const WRITE_ALL_DATA: Oid = Oid(6182);
pub(crate) const MONITOR: Oid = Oid(3373);
pub(crate) const READ_ALL_STATS: Oid = Oid(3375);
pub(crate) const SIGNAL_BACKEND: Oid = Oid(4200);
pub(crate) const CHECKPOINT: Oid = Oid(4544);

/// The predefined roles of PostgreSQL 15, and whether `pg_monitor` is a member.
const PREDEFINED: [(Oid, &str, bool); 12] = [
    (DATABASE_OWNER, "pg_database_owner", false),
    (READ_ALL_DATA, "pg_read_all_data", false),
    (WRITE_ALL_DATA, "pg_write_all_data", false),
    (MONITOR, "pg_monitor", false),
    (Oid(3374), "pg_read_all_settings", true),
    (READ_ALL_STATS, "pg_read_all_stats", true),
    (Oid(3377), "pg_stat_scan_tables", true),
    (Oid(4569), "pg_read_server_files", false),
    (Oid(4570), "pg_write_server_files", false),
    (Oid(4571), "pg_execute_server_program", false),
    (SIGNAL_BACKEND, "pg_signal_backend", false),
    (CHECKPOINT, "pg_checkpoint", false),
];

/// A role.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RoleDesc {
    pub(crate) oid: Oid,
    pub(crate) name: String,
    pub(crate) is_superuser: bool,
    /// INHERIT: it has the privileges of the roles that it is a member of, without SET ROLE.
    pub(crate) inherits: bool,
    pub(crate) creates_roles: bool,
    pub(crate) creates_databases: bool,
    pub(crate) can_log_in: bool,
    pub(crate) replicates: bool,
    pub(crate) bypasses_row_security: bool,
    /// The most sessions in the cluster; -1 for no limit.
    pub(crate) connection_limit: i32,
    /// The text of its [`Verifier`](super::verifier::Verifier).
    pub(crate) password: Option<String>,
    /// When the password expires, in microseconds since 1970.
    pub(crate) valid_until: Option<i64>,
    pub(crate) member_of: Vec<Membership>,
    /// ALTER ROLE SET: variables and their values at the start of a session, by the OID of the database, which
    /// is 0 for all.
    pub(crate) settings: BTreeMap<u32, Vec<(String, String)>>,
    pub(crate) comment: Option<String>,
}

/// That a role is a member of another.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Membership {
    pub(crate) role: Oid,
    pub(crate) grantor: Oid,
    /// WITH ADMIN OPTION.
    pub(crate) is_admin: bool,
}

impl RoleDesc {
    /// A role with the defaults of CREATE ROLE.
    pub(crate) fn new(oid: Oid, name: &str) -> Self {
        let is_bootstrap = oid == POSTGRES_ROLE;
        Self {
            oid,
            name: name.to_owned(),
            is_superuser: is_bootstrap,
            inherits: true,
            creates_roles: is_bootstrap,
            creates_databases: is_bootstrap,
            can_log_in: is_bootstrap,
            replicates: is_bootstrap,
            bypasses_row_security: is_bootstrap,
            connection_limit: -1,
            password: None,
            valid_until: None,
            member_of: Vec::new(),
            settings: BTreeMap::new(),
            comment: None,
        }
    }
}

/// How clients log in. One row holds it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LoginDesc {
    /// The text of the [host rules](super::host_rules); `None` for the default ones.
    pub(crate) host_rules: Option<String>,
    /// Random bytes from which the salts of roles without a password are derived. Empty until the first
    /// password is set.
    pub(crate) secret: Vec<u8>,
}

/// All roles.
#[derive(Clone, Debug, PartialEq)]
pub struct Roles {
    pub(crate) by_oid: BTreeMap<Oid, Arc<RoleDesc>>,
    pub(crate) login: LoginDesc,
}

static BUILT_IN: LazyLock<Arc<Roles>> = LazyLock::new(|| {
    let monitored = PREDEFINED.iter().filter(|(.., is_monitored)| *is_monitored);
    let monitored = monitored.map(|(role, ..)| Membership {
        role: *role,
        grantor: POSTGRES_ROLE,
        is_admin: false,
    });
    let all = PREDEFINED
        .into_iter()
        .chain([(POSTGRES_ROLE, "postgres", false)]);
    let all = all.map(|(oid, name, _)| {
        let mut role = RoleDesc::new(oid, name);
        role.member_of
            .extend(monitored.clone().filter(|_| oid == MONITOR));
        (oid, Arc::new(role))
    });
    Arc::new(Roles {
        by_oid: all.collect(),
        login: LoginDesc::default(),
    })
});

impl Roles {
    /// The roles of a new cluster.
    pub(crate) fn built_in() -> Arc<Self> {
        Arc::clone(&BUILT_IN)
    }

    pub(crate) fn get(&self, oid: Oid) -> Option<&RoleDesc> {
        self.by_oid.get(&oid).map(Arc::as_ref)
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &RoleDesc> {
        self.by_oid.values().map(Arc::as_ref)
    }

    /// The role of that name.
    ///
    /// # Errors
    /// `42704` if there is none.
    pub(crate) fn named(&self, name: &str) -> Result<&RoleDesc, SqlError> {
        self.all().find(|role| role.name == name).ok_or_else(|| {
            let message = format!("role \"{name}\" does not exist");
            SqlError::new(SqlState::UNDEFINED_OBJECT, message)
        })
    }

    /// The name of a role; PostgreSQL's text for one that does not exist.
    pub(crate) fn name_of(&self, oid: Oid) -> String {
        let name = self.get(oid).map(|role| role.name.clone());
        name.unwrap_or_else(|| format!("unknown (OID={})", oid.0))
    }

    /// `member` and all roles that it is a member of, directly or not. With `only_inherited`, the memberships of
    /// a NOINHERIT role do not count. `database_owner` is the member of `pg_database_owner`.
    pub(crate) fn reached_from(
        &self,
        member: Oid,
        only_inherited: bool,
        database_owner: Option<Oid>,
    ) -> BTreeSet<Oid> {
        let (mut found, mut pending) = (BTreeSet::from([member]), vec![member]);
        while let Some(oid) = pending.pop() {
            let Some(role) = self
                .get(oid)
                .filter(|role| role.inherits || !only_inherited)
            else {
                continue;
            };
            let implicit = (database_owner == Some(oid)).then_some(DATABASE_OWNER);
            let roles = role.member_of.iter().map(|of| of.role).chain(implicit);
            pending.extend(roles.filter(|role| found.insert(*role)));
        }
        found
    }
}
