//! The tables that hold the large objects of a database. They are ordinary tables in `pg_toast`, which the first
//! write creates and no catalog lists. So transactions, backups and copies of the database need no case for them.
//! Only a superuser has privileges on them.

use std::sync::Arc;

use pontoon_types::acl::{Grants, POSTGRES_ROLE};
use pontoon_types::{Oid, PgType};

use crate::desc::{
    CatalogSnapshot, ColumnDesc, IndexColumn, IndexDesc, IndexKind, PG_TOAST, TableDesc,
};

/// The OID of `pg_largeobject`, which stands for the class of the objects.
pub const PG_LARGEOBJECT: u32 = 2613;

/// A large object without its bytes.
#[derive(Clone, Debug)]
pub struct LargeObjectDesc {
    pub oid: Oid,
    /// Its OID as text, for messages.
    pub name: String,
    pub owner: Oid,
    pub grants: Grants,
}

/// The name of a table, its columns, and how many of them are its key.
pub struct StorageTable(&'static str, &'static [(&'static str, Oid)], usize);

/// `regrole[]`. A restore renumbers the roles in columns of that type and of `regrole`.
pub const ROLE_ARRAY: Oid = Oid(4097);

/// One row for each object. The three arrays have an element for each item of its ACL, or are NULL.
const OBJECTS: StorageTable = StorageTable(
    "large_objects",
    &[
        ("id", Oid::OID),
        ("owner", Oid::REGROLE),
        ("grantees", ROLE_ARRAY),
        ("grantors", ROLE_ARRAY),
        ("held", Oid::TEXT_ARRAY),
    ],
    1,
);

/// The bytes of the objects, in the pages of `pg_largeobject`. Bytes that no page has are zero.
const PAGES: StorageTable = StorageTable(
    "large_object_pages",
    &[("id", Oid::OID), ("page", Oid::INT4), ("data", Oid::BYTEA)],
    2,
);

pub const STORAGE_TABLES: [StorageTable; 2] = [OBJECTS, PAGES];

impl StorageTable {
    /// Its descriptor, with the OIDs of the table and of its key.
    pub fn descriptor(&self, [oid, index]: [Oid; 2]) -> TableDesc {
        let Self(name, columns, keys) = *self;
        let column = |(attnum, (name, ty)): (i16, &(&str, Oid))| ColumnDesc {
            not_null: usize::from(attnum.unsigned_abs()) <= keys,
            ..ColumnDesc::plain(attnum, *name, PgType::new(*ty))
        };
        let key = IndexDesc {
            oid: index,
            id: crate::table::key::PRIMARY,
            name: format!("{name}_index"),
            columns: (0..keys).map(IndexColumn::at).collect(),
            kind: IndexKind::Primary,
            ..IndexDesc::default()
        };
        TableDesc {
            oid,
            name: name.to_owned(),
            schema: PG_TOAST,
            schema_name: "pg_toast".to_owned(),
            columns: (1..).zip(columns).map(column).collect(),
            storage_key: (0..keys).collect(),
            storage: oid.0,
            next_index: key.id + 1,
            indexes: vec![Arc::new(key)],
            owner: POSTGRES_ROLE,
            ..TableDesc::default()
        }
    }
}

impl TableDesc {
    /// Whether catalogs, scripts and publications have it.
    pub fn is_listed(&self) -> bool {
        self.schema != PG_TOAST
    }
}

impl CatalogSnapshot {
    /// Whether the database has the tables of large objects.
    pub fn has_large_objects(&self) -> bool {
        self.relation_in(PG_TOAST, PAGES.0).is_some()
    }

    /// The tables, views and composite types that catalogs list.
    pub fn listed_tables(&self) -> impl Iterator<Item = &Arc<TableDesc>> {
        self.tables.values().filter(|own| own.is_listed())
    }
}
