//! `pg_relation_size`, related functions, and `pontoon_internal.sizes`.
//!
//! A size is that of one replica and includes old versions, as PostgreSQL's includes dead rows. A table's
//! rows are stored in its primary key index, which therefore has no separate size.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::desc::{CatalogSnapshot, IndexDesc, Relation, RelationKind, TableDesc};
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_catalog::table::key::PRIMARY;
use pontoon_kv::StoredBytes;
use pontoon_types::context::stored::StoredObject;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid};

use crate::row::*;

/// The view's definition: the code of its schema (`c` for pontoon_internal), name, OID, relkind; a tab;
/// `name:type` of each column. `kind` is `table`,
/// `index` or `dropped`; `row_bytes` counts the newest versions, `history_bytes` the replaced and deleted ones.
pub(crate) const COLUMNS: &str = "c sizes 15006 v\tkind:text schema_name:name table_name:name \
index_name:name row_bytes:int8 history_bytes:int8";

/// OID and name of each tablespace, and the data that counts as its size.
const TABLESPACES: [(Oid, &str, StoredObject); 2] = [
    (Oid(1663), "pg_default", StoredObject::Tables),
    (Oid(1664), "pg_global", StoredObject::Catalog),
];

fn secondary(table: &TableDesc) -> impl Iterator<Item = &IndexDesc> {
    let indexes = table.indexes.iter().map(AsRef::as_ref);
    indexes.filter(|index| index.id != PRIMARY)
}

/// The size of the index `id` of a table; that of `PRIMARY` is the size of the rows.
fn measure(cx: &dyn EvalContext, table: &TableDesc, id: u32) -> Result<StoredBytes, SqlError> {
    let storage = table.storage;
    cx.cluster()?
        .stored_bytes(StoredObject::Index { storage, id })
}

/// The parts of a table that a size function counts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SizeParts {
    /// The relation itself, without secondary indexes.
    Own,
    Indexes,
    Both,
    /// A fork that Pontoon does not have.
    Nothing,
}

impl SizeParts {
    /// What `pg_relation_size` counts of a fork.
    pub(crate) fn of_fork(fork: Option<&str>) -> Result<Self, SqlError> {
        match fork {
            None | Some("main") => Ok(Self::Own),
            Some("fsm" | "vm" | "init") => Ok(Self::Nothing),
            Some(_) => Err(
                SqlError::new(SqlState::INVALID_PARAMETER_VALUE, "invalid fork name")
                    .with_hint("Valid fork names are \"main\", \"fsm\", \"vm\", and \"init\"."),
            ),
        }
    }
}

/// NULL for a relation that does not exist, and for a temporary one, which is not in the store.
pub(crate) fn relation_size(
    catalog: &CatalogSnapshot,
    cx: &dyn EvalContext,
    oid: Oid,
    counted: SizeParts,
) -> Result<Datum, SqlError> {
    let (table, own, indexes) = match catalog.relation(oid) {
        Some(relation) if relation.schema() == TEMPORARY => return Ok(NULL),
        Some(Relation::Table(table)) => {
            let indexes = secondary(&table).map(|index| index.id).collect();
            (table, PRIMARY, indexes)
        }
        Some(Relation::Index(table, index)) if index.id != PRIMARY => (table, index.id, Vec::new()),
        None if cx.catalog().relation_name(oid).is_none() => return Ok(NULL),
        _ => return Ok(Datum::Int8(0)),
    };
    let ids = match counted {
        SizeParts::Own => vec![own],
        SizeParts::Indexes => indexes,
        SizeParts::Both => [vec![own], indexes].concat(),
        SizeParts::Nothing => Vec::new(),
    };
    let sizes = ids
        .into_iter()
        .map(|id| Ok(measure(cx, &table, id)?.total()));
    sizes.sum::<Result<u64, SqlError>>().map(number)
}

/// The size of a database, by name or OID.
pub(crate) fn database_size(
    catalog: &CatalogSnapshot,
    cx: &dyn EvalContext,
    (name, oid): (Option<&str>, Oid),
) -> Result<Datum, SqlError> {
    let oid = match name {
        Some(name) => catalog.databases.named(name)?.oid,
        None if catalog.databases.0.contains_key(&oid) => oid,
        None => return Ok(NULL),
    };
    Ok(number(
        cx.cluster()?
            .stored_bytes(StoredObject::Database(oid))?
            .total(),
    ))
}

/// The size of a tablespace, by name or OID.
pub(crate) fn tablespace_size(
    cx: &dyn EvalContext,
    (name, oid): (Option<&str>, Oid),
) -> Result<Datum, SqlError> {
    let mut known = TABLESPACES.into_iter();
    match (
        known.find(|entry| entry.0 == oid || Some(entry.1) == name),
        name,
    ) {
        (Some((.., stored)), _) => Ok(number(cx.cluster()?.stored_bytes(stored)?.total())),
        (None, None) => Ok(NULL),
        (None, Some(name)) => Err(SqlError::new(
            SqlState::UNDEFINED_OBJECT,
            format!("tablespace \"{name}\" does not exist"),
        )),
    }
}

/// A row for each permanent table of the database and each of its secondary indexes, and one for the
/// remaining data of dropped tables and indexes in all databases.
pub(crate) fn sizes(catalog: &CatalogSnapshot, cx: &dyn EvalContext) -> Result<Vec<Row>, SqlError> {
    let row = |kind: &str, table: Option<&TableDesc>, index: Option<&str>, bytes: StoredBytes| {
        vec![
            Datum::text(kind),
            text_or_null(table.map(|table| table.schema_name.as_str())),
            text_or_null(table.map(|table| table.name.as_str())),
            text_or_null(index),
            number(bytes.rows),
            number(bytes.history),
        ]
    };
    let mut rows = Vec::new();
    let tables = catalog.tables.values().map(AsRef::as_ref);
    for table in tables
        .filter(|relation| relation.kind == RelationKind::Table && relation.schema != TEMPORARY)
    {
        rows.push(row(
            "table",
            Some(table),
            None,
            measure(cx, table, PRIMARY)?,
        ));
        for index in secondary(table) {
            let bytes = measure(cx, table, index.id)?;
            rows.push(row("index", Some(table), Some(&index.name), bytes));
        }
    }
    rows.push(row(
        "dropped",
        None,
        None,
        cx.cluster()?.stored_bytes(StoredObject::Dropped)?,
    ));
    Ok(rows)
}
