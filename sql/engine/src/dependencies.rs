//! [`Dependencies`]: the descriptors that a query or a write relies on, and the table locks that it needs.

use std::collections::BTreeSet;
use std::sync::Arc;

use pontoon_base::privileges::Privileges;
use pontoon_bind::rights::access::{Protected, Requirement};
use pontoon_bind::tree::BoundStatement;
use pontoon_catalog::desc::{CatalogSnapshot, RelationKind, TableDesc};
use pontoon_catalog::object::ObjectId;
use pontoon_catalog::replication::desc::Recording;
use pontoon_catalog::store::rows::{self, RowKind};
use pontoon_kv::{IsolationLevel, Key, LockMode, Timestamp, Txn};
use pontoon_types::Oid;

/// What a statement uses of the catalog.
#[derive(Default)]
pub struct Dependencies {
    pub objects: Vec<ObjectId>,
    /// The keys of their rows.
    rows: Vec<Key>,
    /// The locks on the relations that it names, strongest first. A query that locks no rows has none.
    pub locks: Vec<(Oid, LockMode)>,
    /// The [`readers_of`] its partitioned tables.
    pub(crate) partitioned_readers: Vec<Oid>,
    /// It reads a table of `pg_catalog` or the like. As in PostgreSQL, no schema change conflicts with that.
    pub lists_catalog: bool,
    pub is_write: bool,
    /// What a write relies on besides, if its transaction keeps its catalog.
    publications: Option<Key>,
    /// The table to which it only adds rows.
    pub(crate) insert_target: Option<Oid>,
}

/// The object whose lock stands for the transactions that have used a partitioned table. Its own lock cannot, since
/// they hold up no other schema change than a concurrent detach.
pub(crate) fn readers_of(table: &TableDesc) -> Option<Oid> {
    let row_type = table.is_partitioned().then(|| table.row_type())?;
    row_type.map(|ty| ty.oid)
}

impl Dependencies {
    /// The tables, the `types` and extensions, and the user-defined types of the tables' columns. The last are
    /// included because a row could otherwise hold an enum value that was added after the statement's catalog snapshot.
    fn of_objects(
        catalog: &CatalogSnapshot,
        tables: &BTreeSet<Oid>,
        mut types: BTreeSet<Oid>,
    ) -> Self {
        let columns = tables
            .iter()
            .filter_map(|oid| catalog.tables.get(oid))
            .flat_map(|table| &table.columns);
        types
            .extend(columns.filter_map(|column| column.declared_type().oid.underlying_user_type()));
        let types = catalog.with_used_types(types).into_iter().map(|oid| {
            match oid.relation_of_row_type() {
                Some(relation) => (RowKind::Table, relation),
                None if catalog.functions.contains_key(&oid) => (RowKind::Function, oid),
                None => (
                    oid.extension()
                        .map_or(RowKind::Type, |_| RowKind::Extension),
                    oid,
                ),
            }
        });
        let objects = Vec::from_iter(tables.iter().map(|oid| (RowKind::Table, *oid)).chain(types));
        Self {
            rows: objects
                .iter()
                .map(|(kind, oid)| kind.key(catalog.database, *oid))
                .collect(),
            objects,
            partitioned_readers: tables
                .iter()
                .filter_map(|oid| readers_of(catalog.tables.get(oid)?))
                .collect(),
            ..Self::default()
        }
    }

    /// Those of reading a table.
    pub fn of_scan(catalog: &CatalogSnapshot, table: Oid) -> Self {
        Self::of_objects(catalog, &[table].into(), BTreeSet::new())
    }

    /// Those of adding rows or index entries to a table.
    pub fn of_load(catalog: &CatalogSnapshot, table: &TableDesc) -> Self {
        Self {
            locks: vec![(table.oid, LockMode::RowExclusive)],
            is_write: true,
            insert_target: Some(table.oid),
            ..Self::of_objects(catalog, &catalog.tables_of_write(table), BTreeSet::new())
        }
        .with_fence(catalog)
    }

    /// Those of a statement for which the binder has collected these tables, types and requirements.
    pub(super) fn of_statement(
        catalog: &CatalogSnapshot,
        (statement, requirements): (&BoundStatement, &[Requirement]),
        (tables, mut types): (BTreeSet<Oid>, BTreeSet<Oid>),
    ) -> Self {
        let (mut locks, mut lists_catalog) = (Vec::new(), false);
        for requirement in requirements {
            match &requirement.on {
                Protected::Catalog(_) => lists_catalog = true,
                Protected::Function(function) => types.extend([function.oid]),
                Protected::Relation(oid, privilege, _) => locks.extend(
                    lock_mode(catalog, statement, *oid, *privilege).map(|mode| (*oid, mode)),
                ),
                Protected::Name { .. } | Protected::Caller | Protected::Rescan => {}
            }
        }
        locks.sort_by_key(|(_, mode)| std::cmp::Reverse(*mode));
        let insert_target = match statement {
            BoundStatement::Insert(insert) if insert.on_conflict.is_none() => {
                Some(insert.table.oid)
            }
            _ => None,
        };
        Self {
            locks,
            lists_catalog,
            is_write: statement.target_table().is_some(),
            insert_target,
            ..Self::of_objects(catalog, &tables, types)
        }
        .with_fence(catalog)
    }

    /// A write also relies on which tables record their changes.
    fn with_fence(mut self, catalog: &CatalogSnapshot) -> Self {
        self.rows
            .extend(self.is_write.then(|| catalog.recording_fence()));
        self.publications = self
            .is_write
            .then(|| Recording::publications_key(catalog.database));
        self
    }

    pub fn tables(&self) -> impl Iterator<Item = Oid> {
        self.objects
            .iter()
            .filter(|(kind, _)| *kind == RowKind::Table)
            .map(|(_, oid)| *oid)
    }

    /// Makes the commit fail if one of the descriptors changes after `at`: for a write at every isolation level, since
    /// it would otherwise leave rows without entries in a new index, and for a query at SERIALIZABLE.
    pub fn require_unchanged(&self, txn: &Txn, at: Timestamp) {
        if self.is_write || txn.options().isolation == IsolationLevel::Serializable {
            txn.require_unchanged(&self.rows, at);
        }
        if txn.options().isolation != IsolationLevel::ReadCommitted {
            txn.require_unchanged(self.publications.as_slice(), at);
        }
    }
}

/// Whether a transaction in `database` stays valid although a descriptor that it depends on has changed.
pub fn is_harmless_change(database: Oid, key: &[u8], old: &[u8], new: &[u8]) -> bool {
    let [old, new] = [old, new].map(|row| rows::decode(row).ok().map(relied_on));
    RowKind::Table.span(database).contains(key) && old.is_some() && old == new
}

/// A table without the parts on which no row depends. PostgreSQL changes those beside open writers.
fn relied_on(mut table: TableDesc) -> TableDesc {
    (table.version, table.comment) = (0, None);
    table.constraint_comments.clear();
    table.publications.clear();
    for column in &mut table.columns {
        column.comment = None;
    }
    // The partitions have their own indexes and row triggers.
    if table.is_partitioned() {
        table.next_index = 0;
        table.indexes.clear();
        table.triggers.clear();
        table.inheritance.attached.clear();
        table.inheritance.invalid_indexes.clear();
    }
    table
}

/// The lock on a relation on which a statement needs `privilege`.
fn lock_mode(
    catalog: &CatalogSnapshot,
    statement: &BoundStatement,
    relation: Oid,
    privilege: Privileges,
) -> Option<LockMode> {
    let target = statement.target_table();
    if privilege == Privileges::SELECT {
        return target.map(|_| LockMode::AccessShare);
    }
    let is_view = || {
        catalog
            .tables
            .get(&relation)
            .is_some_and(|own| own.kind == RelationKind::View)
    };
    let is_written = match statement {
        BoundStatement::Steps(steps) => steps.target_tables().any(|table| table.oid == relation),
        _ => target.is_some_and(|table| table.oid == relation || is_view()),
    };
    Some(if is_written {
        LockMode::RowExclusive
    } else {
        LockMode::RowShare
    })
}

/// The statements that [`UsedTables`] keeps whole, which costs less than listing their tables.
const KEPT_STATEMENTS_MAX: usize = 64;

/// The tables that a series of statements has used.
#[derive(Default)]
pub struct UsedTables {
    earlier: BTreeSet<Oid>,
    latest: Vec<Arc<Dependencies>>,
}

impl UsedTables {
    pub fn add(&mut self, used: &Arc<Dependencies>) {
        if self.latest.iter().any(|known| Arc::ptr_eq(known, used)) {
            return;
        }
        if self.latest.len() == KEPT_STATEMENTS_MAX {
            for known in self.latest.drain(..) {
                self.earlier.extend(known.tables());
            }
        }
        self.latest.push(Arc::clone(used));
    }

    pub fn add_all(&mut self, other: &Self) {
        self.earlier.extend(other.all());
    }

    #[inline]
    pub fn clear(&mut self) {
        if !self.earlier.is_empty() {
            self.earlier.clear();
        }
        self.latest.clear();
    }

    pub fn all(&self) -> BTreeSet<Oid> {
        let latest = self.latest.iter().flat_map(|used| used.tables());
        latest.chain(self.earlier.iter().copied()).collect()
    }
}
