//! The ways in which objects depend on roles, for DROP ROLE and pg_shdepend.

use std::collections::BTreeSet;
use std::sync::Arc;

use pontoon_types::Oid;
use pontoon_types::acl::Acl;

use super::policy::PolicyDesc;
use super::securable::{DefaultAclDesc, Securable};
use crate::desc::{CatalogSnapshot, TableDesc};

/// What depends on a role.
#[derive(Clone)]
pub enum Dependent<'a> {
    Object(Securable),
    /// A relation, and the attnum of its column.
    Column(Arc<TableDesc>, i16),
    Policy(&'a Arc<TableDesc>, &'a PolicyDesc),
    DefaultAcl(&'a DefaultAclDesc),
}

impl Dependent<'_> {
    pub fn oid(&self) -> Oid {
        match self {
            Self::Object(object) => object.oid(),
            Self::Column(table, _) => table.oid,
            Self::Policy(_, policy) => policy.oid,
            Self::DefaultAcl(own) => own.oid,
        }
    }
}

/// A dependency on a role.
pub struct RoleUse<'a> {
    pub role: Oid,
    pub dependent: Dependent<'a>,
    /// Otherwise a grant or a policy names the role.
    pub is_owner: bool,
}

#[derive(Default)]
struct Uses<'a>(Vec<RoleUse<'a>>);

impl<'a> Uses<'a> {
    fn add(
        &mut self,
        dependent: &Dependent<'a>,
        roles: impl IntoIterator<Item = Oid>,
        is_owner: bool,
    ) {
        let use_of = |role| RoleUse {
            role,
            dependent: dependent.clone(),
            is_owner,
        };
        self.0.extend(roles.into_iter().map(use_of));
    }

    /// Adds the grantees and grantors other than the owner.
    fn add_grants(&mut self, dependent: &Dependent<'a>, acl: Option<&Acl>, owner: Oid) {
        let items = acl.into_iter().flat_map(Acl::items);
        let mut roles = BTreeSet::from_iter(items.flat_map(|item| [item.grantee, item.grantor]));
        roles.remove(&owner);
        self.add(dependent, roles, false);
    }

    fn add_object(&mut self, object: Securable) {
        let (owner, whole) = (object.owner(), Dependent::Object(object.clone()));
        self.add(&whole, [owner], true);
        self.add_grants(
            &whole,
            object.grants().and_then(|(_, grants)| grants.acl.as_ref()),
            owner,
        );
        if let Securable::Relation(table) = object {
            for (_, column) in table.live_columns() {
                let dependent = Dependent::Column(Arc::clone(&table), column.attnum);
                self.add_grants(&dependent, table.grants.columns.get(&column.attnum), owner);
            }
        }
    }
}

impl CatalogSnapshot {
    /// The dependencies of the databases.
    pub fn shared_role_uses(&self) -> Vec<RoleUse<'_>> {
        let mut uses = Uses::default();
        self.shared_securables()
            .for_each(|object| uses.add_object(object));
        uses.0
    }

    /// The dependencies of the objects in this database.
    pub fn role_uses(&self) -> Vec<RoleUse<'_>> {
        let mut uses = Uses::default();
        self.securables().for_each(|object| uses.add_object(object));
        for table in self.tables.values() {
            for policy in &table.row_security.policies {
                let roles = BTreeSet::from_iter(policy.roles.iter().copied());
                uses.add(&Dependent::Policy(table, policy), roles, false);
            }
        }
        for own in self.default_acls.values() {
            let dependent = Dependent::DefaultAcl(own);
            uses.add(&dependent, [own.role], true);
            uses.add_grants(&dependent, Some(&own.acl), own.role);
        }
        uses.0
    }
}
