//! Descriptors of the tables of pg_catalog, by which the catalog shows their keys and NOT NULL columns as it shows
//! those of user tables. The computed rows satisfy these constraints; the indexes have no storage.

use std::sync::{Arc, LazyLock};

use pontoon_base::privileges::{AclClass, Privileges};
use pontoon_catalog::access::rights::is_public_catalog;
use pontoon_catalog::desc::{
    CatalogSnapshot, ColumnDesc, IndexColumn, IndexDesc, IndexKind, PG_CATALOG, TableDesc,
};
use pontoon_catalog::listing::Listing;
use pontoon_catalog::virtual_tables::{VIRTUAL_RELATIONS, VirtualTable};
use pontoon_types::acl::{Acl, POSTGRES_ROLE, PUBLIC_ROLE};
use pontoon_types::load::{number, rows};
use pontoon_types::{Oid, PgType};

use super::registered::collation_of;
use crate::tables::TABLES;

/// Table, OID, name, `contype` or nothing, and attnums of each index.
const INDEXES: &str = include_str!("system_indexes.tsv");
/// Each table, and the attnums of its NOT NULL columns.
const NOT_NULL: &str = include_str!("not_null.tsv");
/// Added to the OID of an index, it gives that of its constraint. PostgreSQL has no fixed ones.
const CONSTRAINT_OFFSET: u32 = 7_000;
const C_COLLATION: Oid = Oid(950);

pub(crate) static SYSTEM_TABLES: LazyLock<Vec<Arc<TableDesc>>> =
    LazyLock::new(|| TABLES.iter().filter_map(described).map(Arc::new).collect());

/// Each virtual table, with a descriptor that has its keys and grants.
static GRANTED: LazyLock<Vec<(&VirtualTable, Arc<TableDesc>)>> = LazyLock::new(|| {
    let granted = |table: &'static VirtualTable| {
        let plain = || VIRTUAL_RELATIONS.get(&table.oid).map(AsRef::as_ref);
        let mut desc = system_table(table.oid).or_else(plain)?.clone();
        let public = match is_public_catalog(table) {
            true => Privileges::SELECT,
            false => Privileges::NONE,
        };
        let own = AclClass::Relation.privileges();
        let grants = [(POSTGRES_ROLE, own), (PUBLIC_ROLE, public)];
        desc.grants = Some(Acl::granted_by(POSTGRES_ROLE, grants)).into();
        Some((table, Arc::new(desc)))
    };
    TABLES.iter().filter_map(granted).collect()
});

/// The relations of a database, and before them the virtual ones that it lists.
pub(crate) fn all_relations(s: &CatalogSnapshot) -> impl Iterator<Item = &Arc<TableDesc>> {
    let listed = GRANTED.iter().filter(|(table, _)| s.lists_virtual(table));
    listed.map(|(_, desc)| desc).chain(s.listed_tables())
}

fn described(table: &VirtualTable) -> Option<TableDesc> {
    let [_, not_null] = rows(NOT_NULL).find(|[oid, _]| number(oid) == table.oid)?;
    let columns = (1..)
        .zip(table.columns)
        .map(|(attnum, (name, ty))| ColumnDesc {
            not_null: not_null
                .split(' ')
                .any(|listed| listed.parse() == Ok(attnum)),
            collation: (collation_of(*ty) != 0).then_some(C_COLLATION),
            ..ColumnDesc::plain(attnum, *name, PgType::new(*ty))
        });
    let indexes = rows(INDEXES).filter(|[of, ..]: &[_; 5]| number(of) == table.oid);
    let mut desc = TableDesc {
        oid: table.oid,
        name: table.name.to_owned(),
        schema: PG_CATALOG,
        schema_name: table.schema.to_owned(),
        owner: POSTGRES_ROLE,
        columns: columns.collect(),
        indexes: indexes.map(index).map(Arc::new).collect(),
        ..TableDesc::default()
    };
    desc.tuning.replica_identity = Some('n');
    Some(desc)
}

fn index([_, oid, name, constraint, attnums]: [&str; 5]) -> IndexDesc {
    let key = |attnum| IndexColumn {
        column: (number(attnum).0 as usize).saturating_sub(1),
        descending: false,
        nulls_first: false,
        expression: None,
        class: None,
        collation: None,
        equating_locale: None,
        signature_bytes: None,
    };
    IndexDesc {
        oid: number(oid),
        name: name.to_owned(),
        columns: attnums.split(' ').map(key).collect(),
        kind: match constraint {
            "p" => IndexKind::Primary,
            "u" => IndexKind::UniqueConstraint,
            _ => IndexKind::Plain,
        },
        constraint: (!constraint.is_empty()).then(|| Oid(number(oid).0 + CONSTRAINT_OFFSET)),
        ..IndexDesc::default()
    }
}

pub(crate) fn system_table(oid: Oid) -> Option<&'static TableDesc> {
    SYSTEM_TABLES
        .iter()
        .map(AsRef::as_ref)
        .find(|table| table.oid == oid)
}

/// The indexes, each with its table.
pub(crate) fn system_indexes<'a>() -> impl Iterator<Item = (&'a TableDesc, &'a IndexDesc)> {
    SYSTEM_TABLES
        .iter()
        .flat_map(|table| table.indexes.iter().map(|index| (&**table, &**index)))
}

/// The indexes that are listed, or whose table or constraint is.
pub(crate) fn listed_indexes(listing: &Listing) -> impl Iterator<Item = (&TableDesc, &IndexDesc)> {
    system_indexes().filter(|(table, index)| {
        [table.oid, index.oid]
            .into_iter()
            .chain(index.constraint)
            .any(|oid| listing.has(oid, &index.name))
    })
}

/// The OID of a virtual table, or of an index of one.
pub fn system_relation_oid(schema: &str, name: &str) -> Option<Oid> {
    let index = || {
        system_indexes().find(|(table, index)| index.name == name && table.schema_name == schema)
    };
    match crate::find(schema, name) {
        Some(table) => Some(table.oid),
        None if name.starts_with("pg_") => index().map(|(_, index)| index.oid),
        None => None,
    }
}

/// The schema and the name of a virtual table, or of an index of one.
pub fn system_relation_name(oid: Oid) -> Option<(&'static str, &'static str)> {
    match TABLES.iter().find(|table| table.oid == oid) {
        Some(table) => Some((table.schema, table.name)),
        None => system_indexes()
            .find(|(_, index)| index.oid == oid)
            .map(|(table, index)| (&*table.schema_name, &*index.name)),
    }
}
