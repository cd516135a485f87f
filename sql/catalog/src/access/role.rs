//! Descriptors of roles, and their memberships. Like databases, roles are shared by the whole cluster.
//!
//! `postgres` and the predefined roles exist without a row until they are changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::Oid;
use pontoon_types::acl::POSTGRES_ROLE;
use serde::{Deserialize, Serialize};

/// `pg_database_owner`, whose only member is the owner of the current database.
pub const DATABASE_OWNER: Oid = Oid(6171);
pub const READ_ALL_DATA: Oid = Oid(6181);
pub(crate) const WRITE_ALL_DATA: Oid = Oid(6182);
pub const MONITOR: Oid = Oid(3373);
pub(crate) const READ_ALL_STATS: Oid = Oid(3375);
pub(crate) const SIGNAL_BACKEND: Oid = Oid(4200);
pub const CHECKPOINT: Oid = Oid(4544);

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
    pub oid: Oid,
    pub name: String,
    pub is_superuser: bool,
    /// INHERIT: it has the privileges of the roles that it is a member of, without SET ROLE.
    pub inherits: bool,
    pub creates_roles: bool,
    pub creates_databases: bool,
    pub can_log_in: bool,
    pub replicates: bool,
    pub bypasses_row_security: bool,
    /// The most sessions in the cluster; -1 for no limit.
    pub connection_limit: i32,
    /// The text of its [`Verifier`](super::verifier::Verifier).
    pub password: Option<String>,
    /// When the password expires, in microseconds since 1970.
    pub valid_until: Option<i64>,
    pub member_of: Vec<Membership>,
    /// ALTER ROLE SET: variables and their values at the start of a session, by the OID of the database, which
    /// is 0 for all.
    pub settings: BTreeMap<u32, Vec<(String, String)>>,
    pub comment: Option<String>,
}

/// That a role is a member of another.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Membership {
    pub role: Oid,
    pub grantor: Oid,
    /// WITH ADMIN OPTION.
    pub is_admin: bool,
}

impl RoleDesc {
    /// A role with the defaults of CREATE ROLE.
    pub fn new(oid: Oid, name: &str) -> Self {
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
    pub host_rules: Option<String>,
    /// Random bytes from which the salts of roles without a password are derived. Empty until the first
    /// password is set.
    pub secret: Vec<u8>,
    /// ALTER SYSTEM SET: variables and their values at the start of a session.
    #[serde(default)]
    pub settings: Vec<(String, String)>,
    /// New objects get OIDs from this one on. Restored objects keep theirs, which nodes may have reserved.
    #[serde(default)]
    pub oid_floor: u32,
}

/// All roles.
#[derive(Clone, Debug, PartialEq)]
pub struct Roles {
    pub by_oid: BTreeMap<Oid, Arc<RoleDesc>>,
    pub login: LoginDesc,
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

    pub fn get(&self, oid: Oid) -> Option<&RoleDesc> {
        self.by_oid.get(&oid).map(Arc::as_ref)
    }

    pub fn all(&self) -> impl Iterator<Item = &RoleDesc> {
        self.by_oid.values().map(Arc::as_ref)
    }

    /// The role of that name.
    ///
    /// # Errors
    /// `42704` if there is none.
    pub fn named(&self, name: &str) -> Result<&RoleDesc, SqlError> {
        self.all().find(|role| role.name == name).ok_or_else(|| {
            let message = format!("role \"{name}\" does not exist");
            SqlError::new(SqlState::UNDEFINED_OBJECT, message)
        })
    }

    /// The name of a role; PostgreSQL's text for one that does not exist.
    pub fn name_of(&self, oid: Oid) -> String {
        let name = self.get(oid).map(|role| role.name.clone());
        name.unwrap_or_else(|| format!("unknown (OID={})", oid.0))
    }

    /// `member` and all roles that it is a member of, directly or not. With `only_inherited`, the memberships of
    /// a NOINHERIT role do not count. `database_owner` is the member of `pg_database_owner`.
    pub fn reached_from(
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
