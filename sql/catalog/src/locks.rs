//! [`LockSet`]: the locks that a change of the catalog needs, derived from the descriptors before and after it.
//!
//! A change locks each object that it writes, each name that it takes, and each object that it begins to use.
//!
//! Invariant: two changes of one snapshot whose locks do not conflict can be applied one after the other. The result
//! has no name twice, and no reference to a missing or redefined object.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pontoon_kv::LockMode::{
    self, AccessExclusive, AccessShare, Exclusive, Share, ShareRowExclusive, ShareUpdateExclusive,
};
use pontoon_kv::{Key, keys};
use pontoon_types::Oid;
use pontoon_types::acl::{Acl, Grants};
use pontoon_types::context::advisory::AdvisoryLock;

use crate::access::securable::Securable;
use crate::advisory;
use crate::desc::{
    CatalogSnapshot, FIRST_USER_OID, IndexDesc, RelationKind, SequenceDesc, TableDesc,
};
use crate::object::{LOGIN, ObjectId};
use crate::relations::placement::default_replicas;
use crate::relations::tuning::ColumnTuning;
use crate::store::rows::RowKind;

/// Takes the place of the database for roles and databases.
const SHARED: Oid = Oid::INVALID;

/// The key that stands for an object. It never has a value.
pub fn object_lock_key(database: Oid, object: Oid) -> Key {
    keys::session_lock_key(&advisory::name(AdvisoryLock::of_object(object), database)).into()
}

/// The key that stands for a name among the objects of a kind. `within` are its database, schema and the like.
fn name_key(kind: RowKind, within: &[Oid], name: &str) -> Key {
    let mut key = keys::session_lock_key(&[b'n', kind.byte()]);
    key.extend(name.bytes().chain([0]));
    key.extend(within.iter().flat_map(|oid| oid.0.to_be_bytes()));
    key.into()
}

/// The keys of the names that an object occupies.
fn name_keys(object: &Securable, database: Oid) -> Vec<Key> {
    let mut names = vec![object.kind_and_name().1];
    let mut within = Vec::from_iter([database].into_iter().chain(object.schema()));
    let kind = match object {
        Securable::Relation(table) => {
            names.extend(table.indexes.iter().map(|index| index.name.as_str()));
            RowKind::Table
        }
        // A relation has a type of its name.
        Securable::Sequence(_) | Securable::Type(_) => RowKind::Table,
        Securable::Function(function) => {
            within.extend(&function.parameter_types);
            RowKind::Function
        }
        Securable::Database(_) => {
            within.clear();
            RowKind::Database
        }
        Securable::Schema(_) => RowKind::Schema,
        Securable::LargeObject(_) => return Vec::new(),
        Securable::Collation(_) => RowKind::Collation,
        Securable::Extension(_) => RowKind::Extension,
        Securable::Replication(own) => {
            within.push(Oid(own.end() as u32));
            RowKind::Replication
        }
    };
    names
        .into_iter()
        .map(|name| name_key(kind, &within, name))
        .collect()
}

/// A table without the properties that PostgreSQL changes while others write it.
fn as_writers_see(table: &TableDesc) -> TableDesc {
    let mut table = TableDesc {
        version: 0,
        next_index: 0,
        schema_name: String::new(),
        comment: None,
        constraint_comments: Vec::new(),
        grants: Grants::default(),
        ..table.clone()
    };
    if table.kind == RelationKind::Table {
        table.options.clear();
    }
    table.tuning.clustered_index = None;
    table.publications.clear();
    table.inheritance.children.clear();
    table.inheritance.attached.clear();
    table.inheritance.invalid_indexes.clear();
    table.indexes.retain(|index| !index.is_building);
    for index in table.indexes.iter_mut().map(Arc::make_mut) {
        (index.name, index.comment, index.options) = (String::new(), None, Vec::new());
    }
    for column in &mut table.columns {
        (column.comment, column.tuning) = (None, ColumnTuning::default());
    }
    table
        .checks
        .iter_mut()
        .for_each(|check| check.not_valid = false);
    table
        .foreign_keys
        .iter_mut()
        .for_each(|key| key.not_valid = false);
    table
        .row_security
        .policies
        .iter_mut()
        .for_each(|policy| policy.comment = None);
    for rule in &mut table.rules {
        Arc::make_mut(rule).comment = None;
    }
    for trigger in &mut table.triggers {
        Arc::make_mut(trigger).comment = None;
    }
    table
}

/// A difference that is not listed here needs the strongest mode.
fn table_mode(old: &TableDesc, new: &TableDesc) -> LockMode {
    if old.is_partitioned()
        && !BTreeSet::from_iter(&old.inheritance.children)
            .is_subset(&BTreeSet::from_iter(&new.inheritance.children))
    {
        return AccessExclusive;
    }
    let (old, mut new) = (as_writers_see(old), as_writers_see(new));
    if old == new {
        return ShareUpdateExclusive;
    }
    // New or rebuilt indexes, new foreign keys from and to it, and new, replaced or disabled triggers.
    let as_before = |index: &Arc<IndexDesc>| {
        let id = old.indexes.iter().find(|own| own.oid == index.oid)?.id;
        Some(Arc::new(IndexDesc {
            id,
            ..IndexDesc::clone(index)
        }))
    };
    new.indexes = new.indexes.iter().filter_map(as_before).collect();
    new.foreign_keys
        .retain(|key| old.foreign_keys.contains(key));
    new.referencing_tables
        .retain(|child| old.referencing_tables.contains(child));
    new.disabled_constraints
        .clone_from(&old.disabled_constraints);
    if new.triggers.len() >= old.triggers.len() {
        new.triggers.clone_from(&old.triggers);
    }
    if old == new {
        return ShareRowExclusive;
    }
    new.storage = old.storage;
    match old.is_materialized() && old == new {
        true => Exclusive,
        false => AccessExclusive,
    }
}

fn sequence_mode(old: &SequenceDesc, new: &SequenceDesc) -> LockMode {
    if (&old.name, old.schema, old.owner) != (&new.name, new.schema, new.owner) {
        AccessExclusive
    } else if (old.storage, old.owned_by) != (new.storage, new.owned_by) {
        ShareRowExclusive
    } else {
        ShareUpdateExclusive
    }
}

/// The mode for the change of an object that stays.
fn change_mode(old: &Securable, new: &Securable) -> LockMode {
    match (old, new) {
        (Securable::Relation(old), Securable::Relation(new)) => table_mode(old, new),
        (Securable::Sequence(old), Securable::Sequence(new)) => sequence_mode(old, new),
        // A new constraint must reach every column of the domain.
        (Securable::Type(old), Securable::Type(new)) if old.as_domain() != new.as_domain() => {
            AccessExclusive
        }
        // A new default must reach every table of the database.
        (Securable::Database(old), Securable::Database(new))
            if default_replicas(&old.settings) != default_replicas(&new.settings) =>
        {
            AccessExclusive
        }
        // Relations repeat the name of their schema.
        (Securable::Schema(old), Securable::Schema(new)) if old.name != new.name => AccessExclusive,
        (Securable::Extension(old), Securable::Extension(new)) if old.schema != new.schema => {
            AccessExclusive
        }
        _ => ShareUpdateExclusive,
    }
}

/// The objects of its database that the definition of an object refers to.
fn used_by(object: &Securable, catalog: &CatalogSnapshot) -> BTreeSet<Oid> {
    let direct = match object {
        Securable::Relation(table) => table.used_objects().into_iter().collect(),
        Securable::Sequence(sequence) => {
            sequence.owned_by.iter().map(|(table, _)| *table).collect()
        }
        Securable::Extension(extension) => [extension.schema].into(),
        Securable::Type(_) | Securable::Function(_) => [object.oid()].into(),
        Securable::Schema(_)
        | Securable::Database(_)
        | Securable::Collation(_)
        | Securable::LargeObject(_)
        | Securable::Replication(_) => BTreeSet::new(),
    };
    let described_in = |oid: Oid| {
        let table = catalog.owning_tables.get(&oid).copied();
        table.or(oid.relation_of_row_type()).unwrap_or(oid)
    };
    catalog
        .with_used_types(direct)
        .into_iter()
        .map(described_in)
        .collect()
}

/// Keys and the modes in which they are locked.
#[derive(Default)]
pub struct LockSet(pub BTreeMap<Key, LockMode>);

impl LockSet {
    /// One mode on objects of a database.
    pub fn of_objects(
        database: Oid,
        objects: impl IntoIterator<Item = Oid>,
        mode: LockMode,
    ) -> Self {
        Self(
            objects
                .into_iter()
                .map(|oid| (object_lock_key(database, oid), mode))
                .collect(),
        )
    }

    /// One mode on roles. A transaction that makes an object name a role shares its lock; DROP ROLE excludes it.
    pub fn of_roles(roles: impl IntoIterator<Item = Oid>, mode: LockMode) -> Self {
        let roles = roles.into_iter().filter(|role| role.0 >= FIRST_USER_OID);
        Self::of_objects(SHARED, roles, mode)
    }

    /// The locks for changing `objects` from their state in `old` to that in `new`.
    pub fn of_change(
        old: &CatalogSnapshot,
        new: &CatalogSnapshot,
        objects: &BTreeSet<ObjectId>,
    ) -> Self {
        let mut locks = Self::default();
        for &(kind, oid) in objects {
            if !kind.is_shared() {
                locks.add(object_lock_key(SHARED, new.database), AccessShare);
            }
            match kind {
                RowKind::Role => locks.add_role(old, new, oid),
                RowKind::DefaultAcl => locks.add_default_acl(old, new, oid),
                _ => locks.add_owned(old, new, (kind, oid)),
            }
        }
        locks
    }

    fn add(&mut self, key: Key, mode: LockMode) {
        let held = self.0.entry(key).or_insert(mode);
        *held = held.union(mode);
    }

    fn use_roles(&mut self, roles: impl IntoIterator<Item = Oid>) {
        // Built-in roles cannot be dropped.
        for role in roles.into_iter().filter(|role| role.0 >= FIRST_USER_OID) {
            self.add(object_lock_key(SHARED, role), AccessShare);
        }
    }

    fn use_roles_of(&mut self, acl: &Acl) {
        self.use_roles(
            [acl]
                .into_iter()
                .flat_map(Acl::items)
                .flat_map(|item| [item.grantee, item.grantor]),
        );
    }

    fn add_owned(&mut self, old: &CatalogSnapshot, new: &CatalogSnapshot, id: ObjectId) {
        let (before, after) = (old.owned_object(id), new.owned_object(id));
        let database = if id.0.is_shared() {
            SHARED
        } else {
            new.database
        };
        let mode = before
            .as_ref()
            .zip(after.as_ref())
            .map_or(AccessExclusive, |(old, new)| change_mode(old, new));
        self.add(object_lock_key(database, id.1), mode);
        let Some(after) = after else {
            return;
        };
        let taken = Vec::from_iter(before.iter().flat_map(|before| name_keys(before, database)));
        for name in name_keys(&after, database)
            .into_iter()
            .filter(|name| !taken.contains(name))
        {
            self.add(name, AccessExclusive);
        }
        // A redefined object may use more of what it has used before, such as another column.
        let known = before
            .filter(|_| mode != AccessExclusive)
            .map(|before| used_by(&before, old))
            .unwrap_or_default();
        for used in used_by(&after, new)
            .difference(&known)
            .copied()
            .chain(after.schema())
        {
            self.add(object_lock_key(database, used), AccessShare);
        }
        self.use_roles([after.owner()]);
        if let Some((_, grants)) = after.grants() {
            grants
                .acl
                .iter()
                .chain(grants.columns.values())
                .for_each(|acl| self.use_roles_of(acl));
        }
        if let Securable::Relation(table) = &after {
            self.use_roles(
                table
                    .row_security
                    .policies
                    .iter()
                    .flat_map(|policy| &policy.roles)
                    .copied(),
            );
            for key in table
                .foreign_keys
                .iter()
                .filter(|key| !old.owning_tables.contains_key(&key.oid))
            {
                self.add(object_lock_key(database, key.parent), ShareRowExclusive);
            }
        }
    }

    fn add_role(&mut self, old: &CatalogSnapshot, new: &CatalogSnapshot, oid: Oid) {
        let (before, after) = (old.roles.get(oid), new.roles.get(oid));
        let stays = before.and(after).is_some() || oid == LOGIN.1;
        self.add(
            object_lock_key(SHARED, oid),
            if stays {
                ShareUpdateExclusive
            } else {
                AccessExclusive
            },
        );
        let Some(after) = after else {
            return;
        };
        if before.is_none_or(|before| before.name != after.name) {
            self.add(name_key(RowKind::Role, &[], &after.name), AccessExclusive);
        }
        // Concurrent grants must not close a cycle of memberships.
        let memberships = |role| name_key(RowKind::Role, &[role], "");
        for granted in &after.member_of {
            if before.is_none_or(|before| !before.member_of.contains(granted)) {
                self.use_roles([granted.role]);
                self.add(memberships(oid), AccessExclusive);
                for above in new.roles.reached_from(granted.role, false, None) {
                    self.add(memberships(above), Share);
                }
            }
        }
    }

    fn add_default_acl(&mut self, old: &CatalogSnapshot, new: &CatalogSnapshot, oid: Oid) {
        let Some(list) = new.default_acls.get(&oid).or(old.default_acls.get(&oid)) else {
            return;
        };
        self.add(
            name_key(
                RowKind::DefaultAcl,
                &[new.database, list.role, list.schema],
                "",
            ),
            AccessExclusive,
        );
        self.add(object_lock_key(new.database, list.schema), AccessShare);
        self.use_roles([list.role]);
        self.use_roles_of(&list.acl);
    }
}
