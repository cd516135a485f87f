//! [`ObjectId`]: names a descriptor of any kind, so that snapshots can be compared and combined.

use std::collections::BTreeSet;
use std::sync::Arc;

use pontoon_types::Oid;

use crate::access::securable::Securable;
use crate::desc::CatalogSnapshot;
use crate::relations::temporary::TEMPORARY;
use crate::store::descriptor::Descriptor;
use crate::store::rows::RowKind;
use crate::store::shared_map::SharedMap;

/// The kind and the OID of a descriptor.
pub type ObjectId = (RowKind, Oid);

/// Stands for the host rules and the secret of logins, which are kept with the roles.
pub const LOGIN: ObjectId = (RowKind::Role, Oid::INVALID);

fn is_same<T: PartialEq>([a, b]: [Option<&Arc<T>>; 2]) -> bool {
    a.zip(b).is_some_and(|(a, b)| Arc::ptr_eq(a, b)) || a == b
}

fn permanent<D: Descriptor>(all: &SharedMap<Oid, Arc<D>>) -> impl Iterator<Item = ObjectId> {
    all.values()
        .filter(|own| own.schema() != TEMPORARY)
        .map(|own| (D::KIND, own.oid()))
}

impl CatalogSnapshot {
    fn permanent_objects(&self) -> impl Iterator<Item = ObjectId> {
        permanent(&self.schemas)
            .chain(permanent(&self.tables))
            .chain(permanent(&self.sequences))
            .chain(permanent(&self.types))
            .chain(permanent(&self.extensions))
            .chain(permanent(&self.collations))
            .chain(permanent(&self.functions))
            .chain(permanent(&self.default_acls))
            .chain(permanent(&self.replication))
            .chain(self.databases.0.keys().map(|oid| (RowKind::Database, *oid)))
            .chain(self.roles.by_oid.keys().map(|oid| (RowKind::Role, *oid)))
            .chain([LOGIN])
    }

    /// Whether an object is the same in both snapshots, or absent from both.
    pub fn agrees_on(&self, other: &Self, (kind, oid): ObjectId) -> bool {
        let both = [self, other];
        match kind {
            RowKind::Role if (kind, oid) == LOGIN => self.roles.login == other.roles.login,
            RowKind::Role => is_same(both.map(|s| s.roles.by_oid.get(&oid))),
            RowKind::Database => is_same(both.map(|s| s.databases.0.get(&oid))),
            RowKind::DefaultAcl => is_same(both.map(|s| s.default_acls.get(&oid))),
            RowKind::Schema => is_same(both.map(|s| s.schemas.get(&oid))),
            RowKind::Table => is_same(both.map(|s| s.tables.get(&oid))),
            RowKind::Sequence => is_same(both.map(|s| s.sequences.get(&oid))),
            RowKind::Type => is_same(both.map(|s| s.types.get(&oid))),
            RowKind::Extension => is_same(both.map(|s| s.extensions.get(&oid))),
            RowKind::Collation => is_same(both.map(|s| s.collations.get(&oid))),
            RowKind::Function => is_same(both.map(|s| s.functions.get(&oid))),
            RowKind::Replication => is_same(both.map(|s| s.replication.get(&oid))),
        }
    }

    /// The permanent objects on which two snapshots differ.
    pub(crate) fn differences(&self, other: &Self) -> BTreeSet<ObjectId> {
        let all = self.permanent_objects().chain(other.permanent_objects());
        all.filter(|id| !self.agrees_on(other, *id)).collect()
    }

    /// Makes an object what it is in `from`; removes it if it is absent there.
    pub(crate) fn copy_object(&mut self, from: &Self, (kind, oid): ObjectId) {
        match kind {
            RowKind::Role if (kind, oid) == LOGIN => {
                Arc::make_mut(&mut self.roles).login = from.roles.login.clone()
            }
            RowKind::Role => {
                let roles = &mut Arc::make_mut(&mut self.roles).by_oid;
                roles.remove(&oid);
                roles.extend(
                    from.roles
                        .by_oid
                        .get(&oid)
                        .map(|own| (oid, Arc::clone(own))),
                );
            }
            RowKind::Database => {
                let databases = &mut Arc::make_mut(&mut self.databases).0;
                databases.remove(&oid);
                databases.extend(from.databases.0.get(&oid).map(|own| (oid, Arc::clone(own))));
            }
            RowKind::DefaultAcl => Descriptor::set(self, oid, from.default_acls.get(&oid).cloned()),
            RowKind::Schema => Descriptor::set(self, oid, from.schemas.get(&oid).cloned()),
            RowKind::Table => Descriptor::set(self, oid, from.tables.get(&oid).cloned()),
            RowKind::Sequence => Descriptor::set(self, oid, from.sequences.get(&oid).cloned()),
            RowKind::Type => Descriptor::set(self, oid, from.types.get(&oid).cloned()),
            RowKind::Extension => Descriptor::set(self, oid, from.extensions.get(&oid).cloned()),
            RowKind::Collation => Descriptor::set(self, oid, from.collations.get(&oid).cloned()),
            RowKind::Function => Descriptor::set(self, oid, from.functions.get(&oid).cloned()),
            RowKind::Replication => Descriptor::set(self, oid, from.replication.get(&oid).cloned()),
        }
    }

    pub fn is_temporary(&self, id: ObjectId) -> bool {
        self.owned_object(id)
            .is_some_and(|object| object.schema() == Some(TEMPORARY))
    }

    /// The object, if it exists and has an owner.
    pub(crate) fn owned_object(&self, (kind, oid): ObjectId) -> Option<Securable> {
        match kind {
            RowKind::Role | RowKind::DefaultAcl => None,
            RowKind::Database => self.databases.0.get(&oid).cloned().map(Securable::Database),
            RowKind::Schema => self.schemas.get(&oid).cloned().map(Securable::Schema),
            RowKind::Table => self.tables.get(&oid).cloned().map(Securable::Relation),
            RowKind::Sequence => self.sequences.get(&oid).cloned().map(Securable::Sequence),
            RowKind::Type => self.types.get(&oid).cloned().map(Securable::Type),
            RowKind::Extension => self.extensions.get(&oid).cloned().map(Securable::Extension),
            RowKind::Collation => self.collations.get(&oid).cloned().map(Securable::Collation),
            RowKind::Function => self.functions.get(&oid).cloned().map(Securable::Function),
            RowKind::Replication => self
                .replication
                .get(&oid)
                .cloned()
                .map(Securable::Replication),
        }
    }
}
