//! [`Rights`]: what one role may do, by its attributes, its memberships and the grants of objects.
//!
//! Invariant: a transaction that reads the past has the rights of the present. Its snapshot carries the current
//! one ([`CatalogSnapshot::present`]), and roles, owners and grants are taken from that.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::{AclClass, Privileges};
use pontoon_parse::statement::Name;
use pontoon_types::Oid;
use pontoon_types::acl::{Grants, HeldPrivileges, PUBLIC_ROLE};

use super::role::{
    MONITOR, READ_ALL_DATA, READ_ALL_STATS, RoleDesc, Roles, SIGNAL_BACKEND, WRITE_ALL_DATA,
};
use super::securable::Securable;
use crate::desc::{CatalogSnapshot, PG_TOAST, PONTOON_INTERNAL, SequenceDesc, TableDesc};
use crate::names;
use crate::relations::temporary::TEMPORARY;
use crate::types::type_scope::user_types_in;
use crate::virtual_tables::VirtualTable;

/// The catalogs that PUBLIC may not read, as in PostgreSQL.
const RESTRICTED_CATALOGS: [&str; 11] = [
    "pg_authid",
    "pg_shadow",
    "pg_hba_file_rules",
    "pg_ident_file_mappings",
    "pg_file_settings",
    "pg_config",
    "pg_statistic",
    "pg_statistic_ext_data",
    "pg_user_mapping",
    "pg_largeobject",
    "pg_replication_origin_status",
];

/// Whether every role may read a virtual table.
pub fn is_public_catalog(table: &VirtualTable) -> bool {
    table.schema_oid() != PONTOON_INTERNAL && !RESTRICTED_CATALOGS.contains(&table.name)
}

/// `42501`.
pub fn denied(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message.into())
}

/// The error for a privilege that is missing on an object.
pub fn denied_for(object: &Securable) -> SqlError {
    let (kind, name) = object.kind_and_name();
    denied(format!("permission denied for {kind} {name}"))
}

/// The rights of a role.
pub struct Rights<'a> {
    /// The snapshot that has the roles, owners and grants.
    pub catalog: &'a CatalogSnapshot,
    pub role: Oid,
    /// The objects that it is asked about may be from an earlier snapshot than `catalog`.
    reads_past: bool,
    /// The roles whose privileges it has.
    inherited: OnceCell<BTreeSet<Oid>>,
}

impl CatalogSnapshot {
    /// The rights of a role in a transaction that sees this snapshot.
    pub fn rights(&self, role: Oid) -> Rights<'_> {
        Rights {
            catalog: self.present.as_deref().unwrap_or(self),
            role,
            reads_past: self.present.is_some(),
            inherited: OnceCell::new(),
        }
    }
}

impl<'a> Rights<'a> {
    pub fn roles(&self) -> &'a Roles {
        &self.catalog.roles
    }

    #[inline]
    pub fn is_superuser(&self) -> bool {
        self.roles()
            .get(self.role)
            .is_some_and(|role| role.is_superuser)
    }

    /// Whether the role is a superuser or has an attribute, such as CREATEDB.
    pub fn has_attribute(&self, attribute: impl Fn(&RoleDesc) -> bool) -> bool {
        self.roles()
            .get(self.role)
            .is_some_and(|role| role.is_superuser || attribute(role))
    }

    pub fn database(&self) -> Option<Securable> {
        let database = self.catalog.databases.0.get(&self.catalog.database);
        database.cloned().map(Securable::Database)
    }

    fn reached(&self, only_inherited: bool) -> BTreeSet<Oid> {
        let owner = self.database().map(|database| database.owner());
        self.roles().reached_from(self.role, only_inherited, owner)
    }

    /// The role and those whose privileges it has as their member.
    pub fn inherited(&self) -> &BTreeSet<Oid> {
        self.inherited.get_or_init(|| self.reached(true))
    }

    pub fn has_privileges_of(&self, role: Oid) -> bool {
        role == self.role || self.is_superuser() || self.inherited().contains(&role)
    }

    /// Whether it may become `role` by SET ROLE.
    pub fn is_member_of(&self, role: Oid) -> bool {
        self.is_superuser() || self.reached(false).contains(&role)
    }

    pub fn check_member_of(&self, role: Oid) -> Result<(), SqlError> {
        match self.is_member_of(role) {
            true => Ok(()),
            false => Err(denied(format!(
                "must be member of role \"{}\"",
                self.roles().name_of(role)
            ))),
        }
    }

    /// Whether it may grant membership in `role` by an ADMIN OPTION.
    pub fn is_admin_of(&self, role: Oid) -> bool {
        let own = self
            .reached(false)
            .into_iter()
            .filter_map(|oid| self.roles().get(oid));
        let mut memberships = own.flat_map(|own| &own.member_of);
        self.is_superuser() || memberships.any(|of| of.role == role && of.is_admin)
    }

    fn is_counted(&self, grantee: Oid) -> bool {
        grantee == PUBLIC_ROLE || self.has_privileges_of(grantee)
    }

    /// The present form of an object that may be from the past. A dropped one has lost its grants.
    fn present_form(&self, object: &Securable) -> Securable {
        self.catalog.form_of(object).unwrap_or_else(|| {
            let mut dropped = object.clone();
            if object.schema() != Some(TEMPORARY)
                && let Some(grants) = dropped.grants_mut()
            {
                *grants = Grants::default();
            }
            dropped
        })
    }

    /// What it holds on a whole object.
    pub fn held(&self, object: &Securable) -> HeldPrivileges {
        let present = self.reads_past.then(|| self.present_form(object));
        let object = present.as_ref().unwrap_or(object);
        let Some((class, grants)) = object.grants() else {
            return HeldPrivileges::default();
        };
        if self.is_superuser() {
            return HeldPrivileges::new(class.privileges(), true);
        }
        let mut held = grants.held((class, object.owner()), |role| self.is_counted(role));
        // The tables of large objects are reached only through their functions.
        if held.usable == class.privileges() || object.schema() == Some(PG_TOAST) {
            return held;
        }
        let writes = Privileges::INSERT | Privileges::UPDATE | Privileges::DELETE;
        for (role, on_relations) in [
            (READ_ALL_DATA, Privileges::SELECT),
            (WRITE_ALL_DATA, writes),
        ] {
            let implied = match class {
                _ if !self.has_privileges_of(role) => Privileges::NONE,
                AclClass::Relation | AclClass::Sequence => on_relations & class.privileges(),
                AclClass::Schema => Privileges::USAGE,
                _ => Privileges::NONE,
            };
            held.usable = held.usable | implied;
        }
        held
    }

    /// What it holds on a column, apart from its privileges on the whole table.
    pub fn held_on_column(&self, table: &TableDesc, attnum: i16) -> HeldPrivileges {
        let table = match self.reads_past && table.schema != TEMPORARY {
            true => self.catalog.tables.get(&table.oid).map(Arc::as_ref),
            false => Some(table),
        };
        let acl = table.and_then(|table| table.grants.columns.get(&attnum));
        acl.map(|acl| acl.held(|role| self.is_counted(role)))
            .unwrap_or_default()
    }

    /// What it holds on the whole table or on at least one column.
    pub fn held_on_any_column(&self, table: &Arc<TableDesc>) -> HeldPrivileges {
        let whole = self.held(&Securable::Relation(Arc::clone(table)));
        let columns = table.grants.columns.keys();
        columns.fold(whole, |sum, attnum| {
            sum | self.held_on_column(table, *attnum)
        })
    }

    /// Whether it has one of the privileges on the whole object.
    pub fn has(&self, object: &Securable, any_of: Privileges) -> bool {
        self.held(object).usable.has_any(any_of)
    }

    pub fn check(&self, object: &Securable, any_of: Privileges) -> Result<(), SqlError> {
        match self.has(object, any_of) {
            true => Ok(()),
            false => Err(denied_for(object)),
        }
    }

    /// Fails unless it has a privilege on the table or on all of these columns; on any column, if there are none.
    pub fn check_columns(
        &self,
        table: &Arc<TableDesc>,
        privilege: Privileges,
        attnums: &[i16],
    ) -> Result<(), SqlError> {
        let on_column = |attnum: &i16| {
            self.held_on_column(table, *attnum)
                .usable
                .has_any(privilege)
        };
        let has_columns = match attnums {
            _ if table.grants.columns.is_empty() => false,
            [] => table.grants.columns.keys().any(on_column),
            _ => attnums.iter().all(on_column),
        };
        match has_columns {
            true => Ok(()),
            false => self.check(&Securable::Relation(Arc::clone(table)), privilege),
        }
    }

    pub fn check_owner(&self, object: &Securable) -> Result<(), SqlError> {
        let (kind, name) = object.kind_and_name();
        match self.has_privileges_of(object.owner()) {
            true => Ok(()),
            false => Err(denied(format!("must be owner of {kind} {name}"))),
        }
    }

    /// Fails unless it has a privilege on the current database.
    pub fn check_database(&self, privilege: Privileges) -> Result<(), SqlError> {
        self.database()
            .map_or(Ok(()), |database| self.check(&database, privilege))
    }

    /// Fails unless it has USAGE or CREATE on a schema. For the temporary one, TEMPORARY on the database counts
    /// as CREATE.
    pub fn check_schema(&self, schema: Oid, privilege: Privileges) -> Result<(), SqlError> {
        match self.catalog.schemas.get(&schema) {
            _ if schema == TEMPORARY && privilege == Privileges::USAGE => Ok(()),
            _ if schema == TEMPORARY => self.check_database(Privileges::TEMPORARY).map_err(|_| {
                let name = self.catalog.database_name();
                denied(format!(
                    "permission denied to create temporary tables in database \"{name}\""
                ))
            }),
            Some(schema) => self.check(&Securable::Schema(Arc::clone(schema)), privilege),
            // It was dropped since the time that the transaction reads, and so were its relations.
            None => Ok(()),
        }
    }

    /// Fails unless it has USAGE on the schema of a qualified name, if that exists.
    pub fn check_qualifier(&self, name: &Name) -> Result<(), SqlError> {
        let (schema, _) = names::split(self.catalog, name)?;
        let schema = schema.and_then(|name| self.catalog.schema_named(&name));
        schema.map_or(Ok(()), |schema| {
            self.check_schema(schema, Privileges::USAGE)
        })
    }

    /// Fails unless it has USAGE on a type, if that is user-defined.
    pub fn check_type(&self, ty: Oid) -> Result<(), SqlError> {
        match self.catalog.securable_of_type(ty) {
            // The row type of a table has no list of its own.
            Some(Securable::Relation(table)) if !table.is_composite() => Ok(()),
            Some(ty) => self.check(&ty, Privileges::USAGE),
            None => Ok(()),
        }
    }

    /// Fails unless it may store SQL, which then keeps the types that it names from being changed or dropped.
    pub fn check_types_in(&self, sql: &str) -> Result<(), SqlError> {
        match self.is_superuser() {
            true => Ok(()),
            false => user_types_in(sql).try_for_each(|ty| self.check_type(ty)),
        }
    }

    /// Whether it has the privileges of `pg_monitor`.
    pub fn is_monitor(&self) -> bool {
        self.has_privileges_of(MONITOR)
    }

    /// Fails unless it may read a virtual table. Those of `pontoon_internal` show keys of all tables.
    pub fn check_catalog(&self, table: &VirtualTable) -> Result<(), SqlError> {
        let is_allowed = is_public_catalog(table)
            || (table.schema_oid() == PONTOON_INTERNAL && self.is_monitor());
        if is_allowed || self.has_privileges_of(READ_ALL_DATA) {
            return Ok(());
        }
        let kind = if table.kind == 'v' { "view" } else { "table" };
        Err(denied(format!(
            "permission denied for {kind} {}",
            table.name
        )))
    }

    /// Whether it may draw from the sequence of an identity column, which needs no privilege of its own: it may
    /// write to the column's table, or to a view over that.
    pub fn may_fill_identity(&self, sequence: &SequenceDesc) -> bool {
        let column = sequence.owned_by.and_then(|(table, position)| {
            let table = self.catalog.tables.get(&table)?;
            table.columns.get(position)?.identity.map(|_| table)
        });
        let (mut pending, mut seen) = (Vec::from_iter(column), BTreeSet::new());
        while let Some(table) = pending.pop() {
            let writes = Privileges::INSERT | Privileges::UPDATE;
            if self.held_on_any_column(table).usable.has_any(writes) {
                return true;
            }
            let users = self.catalog.users_of(table.oid);
            pending.extend(
                users.filter(|view| view.depends.contains(&table.oid) && seen.insert(view.oid)),
            );
        }
        false
    }

    /// Whether it may see the statements of a role.
    pub fn may_watch(&self, role: Oid) -> bool {
        self.has_privileges_of(role) || self.has_privileges_of(READ_ALL_STATS)
    }

    /// Fails unless it may cancel the statement of a session of `role`, or else terminate the session.
    pub fn check_signal(&self, role: Oid, only_cancels: bool) -> Result<(), SqlError> {
        let role = self.roles().get(role);
        let (verb, noun, participle) = match only_cancels {
            true => ("cancel", "query", "canceled"),
            false => ("terminate", "process", "terminated"),
        };
        match role {
            _ if self.is_superuser() => Ok(()),
            Some(role) if !role.is_superuser => {
                if self.has_privileges_of(role.oid) || self.has_privileges_of(SIGNAL_BACKEND) {
                    return Ok(());
                }
                Err(denied(format!(
                    "must be a member of the role whose {noun} is being {participle} or member of pg_signal_backend"
                )))
            }
            _ => Err(denied(format!(
                "must be a superuser to {verb} superuser {noun}"
            ))),
        }
    }
}
