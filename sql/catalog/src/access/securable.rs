//! [`Securable`]: any object that has an owner, and perhaps grants. [`DefaultAclDesc`]: the grants that new ones
//! get.

use std::sync::Arc;

use pontoon_base::privileges::{AclClass, Privileges};
use pontoon_types::acl::{Acl, Grants, PUBLIC_ROLE};
use pontoon_types::collation::CollationDesc;
use pontoon_types::{FunctionDesc, Oid, TypeDesc};
use serde::{Deserialize, Serialize};

use super::role::DATABASE_OWNER;
use crate::database::DatabaseDesc;
use crate::desc::{
    CatalogSnapshot, INFORMATION_SCHEMA, PG_CATALOG, PONTOON_INTERNAL, PUBLIC, Relation,
    SchemaDesc, SequenceDesc, TableDesc,
};
use crate::replication::desc::ReplicationDesc;
use crate::types::extension::{ExtensionDesc, all_extensions};

/// An object with an owner.
#[derive(Clone, Debug)]
pub enum Securable {
    /// A table, a view or a composite type.
    Relation(Arc<TableDesc>),
    Sequence(Arc<SequenceDesc>),
    Type(Arc<TypeDesc>),
    Schema(Arc<SchemaDesc>),
    Database(Arc<DatabaseDesc>),
    Collation(Arc<CollationDesc>),
    Function(Arc<FunctionDesc>),
    Extension(Arc<ExtensionDesc>),
    Replication(Arc<ReplicationDesc>),
    /// It is a row of a table, and not of the catalog.
    LargeObject(Arc<crate::large_objects::LargeObjectDesc>),
}

/// Evaluates `$value` for the descriptor of any kind.
macro_rules! of_descriptor {
    ($object:expr, $desc:ident => $value:expr) => {
        match $object {
            Securable::Relation($desc) => $value,
            Securable::Sequence($desc) => $value,
            Securable::Type($desc) => $value,
            Securable::Schema($desc) => $value,
            Securable::Database($desc) => $value,
            Securable::Collation($desc) => $value,
            Securable::Function($desc) => $value,
            Securable::Extension($desc) => $value,
            Securable::Replication($desc) => $value,
            Securable::LargeObject($desc) => $value,
        }
    };
}

/// An index has the owner of its table.
impl From<Relation> for Securable {
    fn from(relation: Relation) -> Self {
        match relation {
            Relation::Table(t)
            | Relation::View(t)
            | Relation::Composite(t)
            | Relation::Index(t, _) => Self::Relation(t),
            Relation::Sequence(sequence) => Self::Sequence(sequence),
        }
    }
}

impl Securable {
    /// Replaces each role of its owner, grants and policies with its counterpart in another cluster.
    pub fn map_roles(&mut self, counterpart: &dyn Fn(Oid) -> Oid) {
        let owner = counterpart(self.owner());
        of_descriptor!(self, desc => Arc::make_mut(desc).owner = owner);
        if let Some(grants) = self.grants_mut() {
            for acl in grants.acl.iter_mut().chain(grants.columns.values_mut()) {
                acl.map_roles(counterpart);
            }
        }
        if let Self::Relation(table) = self {
            let policies = &mut Arc::make_mut(table).row_security.policies;
            for role in policies.iter_mut().flat_map(|policy| &mut policy.roles) {
                *role = counterpart(*role);
            }
        }
    }

    pub fn oid(&self) -> Oid {
        of_descriptor!(self, desc => desc.oid)
    }

    pub fn owner(&self) -> Oid {
        of_descriptor!(self, desc => desc.owner)
    }

    pub fn set_owner(&mut self, owner: Oid) {
        let old = self.owner();
        of_descriptor!(self, desc => Arc::make_mut(desc).owner = owner);
        if let Some(grants) = self.grants_mut() {
            grants.change_owner(old, owner);
        }
    }

    /// Its class and its grants; `None` for a kind without privileges.
    pub fn grants(&self) -> Option<(AclClass, &Grants)> {
        Some(match self {
            Self::Relation(table) if table.is_composite() => (AclClass::Type, &table.grants),
            Self::Relation(table) => (AclClass::Relation, &table.grants),
            Self::Sequence(sequence) => (AclClass::Sequence, &sequence.grants),
            Self::Type(ty) => (AclClass::Type, &ty.grants),
            Self::Function(function) if !function.is_routine() => return None,
            Self::Function(function) => (AclClass::Function, &function.grants),
            Self::Schema(schema) => (AclClass::Schema, &schema.grants),
            Self::Database(database) => (AclClass::Database, &database.grants),
            Self::LargeObject(object) => (AclClass::LargeObject, &object.grants),
            Self::Collation(_) | Self::Extension(_) | Self::Replication(_) => return None,
        })
    }

    pub fn grants_mut(&mut self) -> Option<&mut Grants> {
        Some(match self {
            Self::Relation(table) => &mut Arc::make_mut(table).grants,
            Self::Sequence(sequence) => &mut Arc::make_mut(sequence).grants,
            Self::Type(ty) => &mut Arc::make_mut(ty).grants,
            Self::Function(function) => &mut Arc::make_mut(function).grants,
            Self::Schema(schema) => &mut Arc::make_mut(schema).grants,
            Self::Database(database) => &mut Arc::make_mut(database).grants,
            Self::LargeObject(object) => &mut Arc::make_mut(object).grants,
            Self::Collation(_) | Self::Extension(_) | Self::Replication(_) => return None,
        })
    }

    /// The schema that contains it.
    pub fn schema(&self) -> Option<Oid> {
        match self {
            Self::Relation(table) => Some(table.schema),
            Self::Sequence(sequence) => Some(sequence.schema),
            Self::Type(ty) => Some(ty.schema),
            Self::Collation(collation) => Some(collation.schema),
            Self::Function(function) => Some(function.schema),
            Self::Schema(_)
            | Self::Database(_)
            | Self::Extension(_)
            | Self::Replication(_)
            | Self::LargeObject(_) => None,
        }
    }

    /// Its kind and its name in messages.
    pub fn kind_and_name(&self) -> (&'static str, &str) {
        match self {
            Self::Relation(t) if t.is_composite() => ("type", &t.name),
            Self::Relation(t) if t.is_materialized() => ("materialized view", &t.name),
            Self::Relation(t) if t.view.is_some() => ("view", &t.name),
            Self::Relation(t) => ("table", &t.name),
            Self::Sequence(sequence) => ("sequence", &sequence.name),
            Self::Type(ty) => ("type", &ty.name),
            Self::Schema(schema) => ("schema", &schema.name),
            Self::Database(database) => ("database", &database.name),
            Self::Collation(collation) => ("collation", &collation.name),
            Self::LargeObject(own) => ("large object", &own.name),
            Self::Replication(own) => (own.end().name(), &own.name),
            Self::Function(function) if function.as_aggregate().is_some() => {
                ("aggregate", &function.name)
            }
            Self::Function(function) => (function.kind_name(), &function.name),
            Self::Extension(x) => (
                "extension",
                all_extensions()
                    .find(|known| known.oid == x.oid)
                    .map_or("", |known| known.name),
            ),
        }
    }
}

impl SchemaDesc {
    /// A schema with the grants that a built-in one has until they are changed. Stores of data format 1 have
    /// such schemas without grants.
    #[must_use]
    pub(crate) fn with_initial_grants(mut self) -> Self {
        let is_built_in = matches!(
            self.oid,
            PUBLIC | PG_CATALOG | INFORMATION_SCHEMA | PONTOON_INTERNAL
        );
        if is_built_in && self.grants.acl.is_none() {
            self.owner = if self.oid == PUBLIC {
                DATABASE_OWNER
            } else {
                self.owner
            };
            let grants = [
                (self.owner, AclClass::Schema.privileges()),
                (PUBLIC_ROLE, Privileges::USAGE),
            ];
            self.grants.acl = Some(Acl::granted_by(self.owner, grants));
        }
        self
    }
}

/// ALTER DEFAULT PRIVILEGES: the list of the objects of one class that a role creates.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DefaultAclDesc {
    pub oid: Oid,
    pub role: Oid,
    /// The list adds to the grants of objects in this schema. With 0, it replaces the initial list in all.
    pub schema: Oid,
    pub class: AclClass,
    pub acl: Acl,
}

impl DefaultAclDesc {
    /// The list that applies without a descriptor.
    pub fn initial_acl(role: Oid, schema: Oid, class: AclClass) -> Acl {
        match schema {
            Oid::INVALID => Acl::initial(class, role).sorted(),
            _ => Acl::default(),
        }
    }

    /// Whether it changes nothing.
    pub fn is_redundant(&self) -> bool {
        self.acl == Self::initial_acl(self.role, self.schema, self.class)
    }
}

impl CatalogSnapshot {
    /// All objects of the database that have an owner.
    pub fn securables(&self) -> impl Iterator<Item = Securable> {
        (self.schemas.values().cloned().map(Securable::Schema))
            .chain(self.tables.values().cloned().map(Securable::Relation))
            .chain(self.sequences.values().cloned().map(Securable::Sequence))
            .chain(self.types.values().cloned().map(Securable::Type))
            .chain(self.collations.values().cloned().map(Securable::Collation))
            .chain(self.functions.values().cloned().map(Securable::Function))
            .chain(self.extensions.values().cloned().map(Securable::Extension))
            .chain(
                self.replication
                    .values()
                    .cloned()
                    .map(Securable::Replication),
            )
    }

    /// All databases.
    pub fn shared_securables(&self) -> impl Iterator<Item = Securable> {
        self.databases.0.values().cloned().map(Securable::Database)
    }

    /// What has the owner and the grants of a user-defined type, or of an array of one.
    pub fn securable_of_type(&self, ty: Oid) -> Option<Securable> {
        let ty = ty.underlying_user_type()?;
        match ty.relation_of_row_type() {
            Some(relation) => self.relation(relation).map(Securable::from),
            None => self.types.get(&ty).cloned().map(Securable::Type),
        }
    }

    pub fn default_acl(&self, role: Oid, schema: Oid, class: AclClass) -> Option<&DefaultAclDesc> {
        let mut all = self.default_acls.values().map(Arc::as_ref);
        all.find(|own| (own.role, own.schema, own.class) == (role, schema, class))
    }

    /// The grants of an object that `owner` creates in `schema`, which is 0 for a new schema.
    pub fn grants_of_new(&self, owner: Oid, schema: Oid, class: AclClass) -> Grants {
        let initial = Acl::initial(class, owner).sorted();
        let own = |schema| self.default_acl(owner, schema, class).map(|own| &own.acl);
        let mut acl = own(Oid::INVALID).unwrap_or(&initial).clone();
        own(schema)
            .into_iter()
            .flat_map(Acl::items)
            .for_each(|item| acl.grant(*item));
        Some(acl.sorted()).filter(|acl| *acl != initial).into()
    }
}
