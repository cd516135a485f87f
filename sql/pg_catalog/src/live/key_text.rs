//! Formats store keys and spans for display, by ids (`table 105, index 1, 17`, where 17 is the value of the
//! first key column) or by names (`inventory (17)`).
//!
//! A range boundary can fall anywhere, even within a value. Bytes that are not a complete value of a known
//! column type are shown in hexadecimal, as are keys outside any table.

use std::cmp::Ordering;
use std::collections::{BTreeMap, HashMap};
use std::fmt::Write as _;
use std::sync::Arc;

use pontoon_catalog::desc::{CatalogSnapshot, PUBLIC, RelationKind, TableDesc};
use pontoon_catalog::table::key::{PRIMARY, index_span};
use pontoon_kv::{Span, keys};
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid, PgType, io};
use serde::{Deserialize, Serialize};

/// Tables by storage id: the number that identifies a table in its keys, which is not its OID.
pub(crate) struct TablesByStorage<'a> {
    tables: BTreeMap<u32, &'a Arc<TableDesc>>,
    /// The database of each table whose name must show it.
    databases: HashMap<u32, &'a str>,
}

/// A span formatted for display.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NamedSpan {
    /// Its first key.
    pub start: String,
    /// The first key after it.
    pub end: String,
    /// The tables with keys in the span, as `database.schema.table`. In the database `postgres` the first
    /// part is omitted, and so is the schema `public`.
    pub tables: Vec<String>,
}

/// Formats spans with the names of the tables and indexes that these databases have.
pub fn name_spans(
    spans: &[Span],
    catalogs: &[Arc<CatalogSnapshot>],
    eval: &dyn EvalContext,
) -> Vec<NamedSpan> {
    let storages = TablesByStorage::of_databases(catalogs);
    let named = spans.iter().map(|span| NamedSpan {
        start: storages.format_key_named(&span.start, eval),
        end: storages.format_key_named(&span.end, eval),
        tables: storages.tables_in(span),
    });
    named.collect()
}

/// The decoded prefix of a table key.
struct TableKeyPrefix {
    /// The table's storage id.
    storage: u32,
    /// The index id; `None` if the key ends after the storage id.
    index: Option<u32>,
}

impl<'a> TablesByStorage<'a> {
    pub(crate) fn of(catalog: &'a CatalogSnapshot) -> Self {
        let tables = catalog.tables.values();
        let stored = tables.filter(|table| table.kind == RelationKind::Table);
        Self {
            tables: stored.map(|table| (table.storage, table)).collect(),
            databases: HashMap::new(),
        }
    }

    fn of_databases(catalogs: &'a [Arc<CatalogSnapshot>]) -> Self {
        let (mut tables, mut databases) = (BTreeMap::new(), HashMap::new());
        for catalog in catalogs {
            let own = Self::of(catalog).tables;
            let database = catalog.databases.0.get(&catalog.database);
            if let Some(database) = database.filter(|database| database.name != "postgres") {
                databases.extend(own.keys().map(|storage| (*storage, database.name.as_str())));
            }
            tables.extend(own);
        }
        Self { tables, databases }
    }

    /// The table that a key belongs to.
    pub(crate) fn table(&self, key: &[u8]) -> Option<&'a TableDesc> {
        let (ids, _) = split_prefix(key)?;
        let table = self.tables.get(&ids.storage).copied()?;
        Some(table.as_ref())
    }

    /// Formats a range boundary.
    pub(crate) fn format_key(&self, key: &[u8], eval: &dyn EvalContext) -> String {
        if key == keys::SYSTEM_MIN {
            return "start".to_owned();
        }
        if key == keys::END {
            return "end".to_owned();
        }
        let Some((ids, rest)) = split_prefix(key) else {
            return hex(key);
        };
        let mut text = match ids.storage {
            keys::stream::STREAM_TABLE => "change stream".to_owned(),
            storage => format!("table {storage}"),
        };
        let Some(index) = ids.index else {
            return text;
        };
        let _ = write!(text, ", index {index}");
        for value in values(self.tables.get(&ids.storage).copied(), index, rest, eval) {
            let _ = write!(text, ", {value}");
        }
        text
    }

    /// [`Self::format_key`] with the name of the table or index, where that is known: `inventory (17)`.
    pub(crate) fn format_key_named(&self, key: &[u8], eval: &dyn EvalContext) -> String {
        let known = split_prefix(key).and_then(|(ids, rest)| {
            let table = self.tables.get(&ids.storage).copied()?;
            let index = ids.index.unwrap_or(PRIMARY);
            Some((table, index, self.relation_name(table, index)?, rest))
        });
        let Some((table, index, name, rest)) = known else {
            return self.format_key(key, eval);
        };
        match values(Some(table), index, rest, eval) {
            values if values.is_empty() => name,
            values => format!("{name} ({})", values.join(", ")),
        }
    }

    /// The names of the tables with keys in a span, in the order of their keys.
    pub(crate) fn tables_in(&self, span: &Span) -> Vec<String> {
        let (first, last) = (storage_near(&span.start), storage_near(&span.end));
        let candidates = self
            .tables
            .range(first..=last.max(first))
            .map(|(_, table)| table);
        let tables = candidates.filter(|table| {
            let indexes = table.indexes.iter().map(|index| index.id);
            let mut indexes = indexes.chain([PRIMARY]);
            indexes.any(|index| {
                index_span(table.storage, index)
                    .intersection(span)
                    .is_some()
            })
        });
        tables
            .map(|table| self.qualified(table, &table.name))
            .collect()
    }

    /// The name of a table, or of one of its secondary indexes.
    fn relation_name(&self, table: &TableDesc, index: u32) -> Option<String> {
        if index == PRIMARY {
            return Some(self.qualified(table, &table.name));
        }
        let found = table.indexes.iter().find(|found| found.id == index);
        found.map(|index| self.qualified(table, &index.name))
    }

    /// Qualifies `name` as [`NamedSpan::tables`] says.
    fn qualified(&self, table: &TableDesc, name: &str) -> String {
        match (self.databases.get(&table.storage), table.schema) {
            (Some(database), _) => format!("{database}.{}.{name}", table.schema_name),
            (None, PUBLIC) => name.to_owned(),
            (None, _) => format!("{}.{name}", table.schema_name),
        }
    }
}

/// Formats the part of a key after the index id: the decodable column values, then the remaining bytes.
fn values(
    table: Option<&Arc<TableDesc>>,
    index: u32,
    mut rest: &[u8],
    eval: &dyn EvalContext,
) -> Vec<String> {
    let mut values = Vec::new();
    for column in table.into_iter().flat_map(|table| columns(table, index)) {
        let mut remaining = rest;
        let Some(value) = column.read(&mut remaining).filter(|_| !rest.is_empty()) else {
            break;
        };
        rest = remaining;
        let mut text = String::new();
        shown(&value, column.ty, eval, &mut text);
        values.push(text);
    }
    if !rest.is_empty() {
        values.push(hex(rest));
    }
    values
}

/// The storage id at which a key lies: lower ids have only keys before it, and higher ones only keys after it.
fn storage_near(key: &[u8]) -> u32 {
    let byte = |index: usize| key.get(index).copied().unwrap_or(0);
    match byte(0).cmp(&keys::TABLE) {
        Ordering::Less => 0,
        Ordering::Equal => u32::from_be_bytes([1, 2, 3, 4].map(byte)),
        Ordering::Greater => u32::MAX,
    }
}

/// Splits a table key into its prefix and the rest.
fn split_prefix(key: &[u8]) -> Option<(TableKeyPrefix, &[u8])> {
    let (prefix, rest) = key.split_first()?;
    let (storage, rest) = rest.split_first_chunk()?;
    if *prefix != keys::TABLE {
        return None;
    }
    let storage = u32::from_be_bytes(*storage);
    let (index, rest) = match rest.split_first_chunk() {
        Some((index, rest)) => (Some(u32::from_be_bytes(*index)), rest),
        None if rest.is_empty() => (None, rest),
        None => return None,
    };
    Some((TableKeyPrefix { storage, index }, rest))
}

fn hex(key: &[u8]) -> String {
    let mut text = "\\x".to_owned();
    for byte in key {
        let _ = write!(text, "{byte:02x}");
    }
    text
}

/// Appends a value to `to`, quoted unless it is NULL, a boolean or an integer.
fn shown(value: &Datum, ty: PgType, eval: &dyn EvalContext, to: &mut String) {
    if value.is_null() {
        to.push_str("NULL");
        return;
    }
    let mut text = String::new();
    io::output(value, ty, eval, &mut text);
    match value {
        Datum::Bool(_) | Datum::Int2(_) | Datum::Int4(_) | Datum::Int8(_) | Datum::Oid(_) => {
            to.push_str(&text);
        }
        _ => {
            let _ = write!(to, "'{}'", text.replace('\'', "''"));
        }
    }
}

/// A column of a key.
struct KeyColumn {
    ty: PgType,
    descending: bool,
    /// A leading byte tells whether the value is NULL, as in all secondary indexes.
    has_null_marker: bool,
}

/// The columns that keys of an index begin with.
fn columns(table: &TableDesc, index: u32) -> Vec<KeyColumn> {
    let ty = |position: usize| table.columns.get(position).map(|column| column.ty);
    if index == PRIMARY {
        let key = table.storage_key.iter();
        let column = |position: &usize| {
            Some(KeyColumn {
                ty: ty(*position)?,
                descending: false,
                has_null_marker: false,
            })
        };
        return key.map_while(column).collect();
    }
    let found = table
        .indexes
        .iter()
        .find(|found| found.id == index && !found.is_inverted());
    let key = found.into_iter().flat_map(|found| &found.columns);
    key.map_while(|column| {
        Some(KeyColumn {
            ty: column.stored_ty(table)?,
            descending: column.descending,
            has_null_marker: true,
        })
    })
    .collect()
}

impl KeyColumn {
    /// Decodes a value and advances `from`; `None` if it is truncated or its type cannot be decoded.
    fn read(&self, from: &mut &[u8]) -> Option<Datum> {
        if self.has_null_marker && keys::decode_is_null(from).ok()? {
            return Some(Datum::Null);
        }
        let desc = self.descending;
        Some(match self.ty.oid {
            Oid::BOOL => Datum::Bool(keys::decode_bool(from, desc).ok()?),
            Oid::INT2 => Datum::Int2(keys::decode_i16(from, desc).ok()?),
            Oid::INT4 => Datum::Int4(keys::decode_i32(from, desc).ok()?),
            Oid::DATE => Datum::Date(keys::decode_i32(from, desc).ok()?),
            Oid::INT8 => Datum::Int8(keys::decode_i64(from, desc).ok()?),
            Oid::TIMESTAMP => Datum::Timestamp(keys::decode_i64(from, desc).ok()?),
            Oid::TIMESTAMPTZ => Datum::Timestamptz(keys::decode_i64(from, desc).ok()?),
            Oid::UUID => Datum::Uuid(keys::decode_fixed16(from, desc).ok()?),
            Oid::TEXT | Oid::VARCHAR | Oid::NAME => {
                let text = String::from_utf8(bytes(from, desc)?).ok()?;
                Datum::Text(text.into())
            }
            _ => return None,
        })
    }
}

/// Decodes an escaped string and advances `from`. A zero byte is encoded as 0 0xFF, the terminator as 0 0; in
/// a descending column (`desc`) all bits are inverted.
fn bytes(from: &mut &[u8], desc: bool) -> Option<Vec<u8>> {
    let flip = |byte: u8| if desc { !byte } else { byte };
    let mut read = Vec::new();
    let mut remaining = *from;
    loop {
        let (first, rest) = remaining.split_first()?;
        remaining = rest;
        if flip(*first) != 0 {
            read.push(flip(*first));
            continue;
        }
        let (second, rest) = remaining.split_first()?;
        remaining = rest;
        match flip(*second) {
            0 => break,
            0xFF => read.push(0),
            _ => return None,
        }
    }
    *from = remaining;
    Some(read)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use pontoon_catalog::desc::{ColumnDesc, IndexColumn, IndexDesc, IndexKind};
    use pontoon_catalog::table::key;
    use pontoon_types::testing::FixedContext;

    fn table() -> TableDesc {
        let types = [Oid::INT4, Oid::TEXT, Oid::NUMERIC, Oid::TIMESTAMP];
        let columns = (1..).zip(types).map(|(n, ty)| ColumnDesc {
            not_null: true,
            ..ColumnDesc::plain(n, format!("c{n}"), PgType::new(ty))
        });
        let by = |column, descending| IndexColumn {
            column,
            descending,
            nulls_first: descending,
            expression: None,
            class: None,
            collation: None,
            equating_locale: None,
            signature_bytes: None,
        };
        TableDesc {
            oid: Oid(20_000),
            name: "t".to_owned(),
            schema: PUBLIC,
            schema_name: "public".to_owned(),
            kind: RelationKind::Table,
            version: 1,
            columns: columns.collect(),
            storage_key: vec![0, 1],
            storage: 105,
            indexes: vec![Arc::new(IndexDesc {
                oid: Oid(20_001),
                id: 2,
                name: "i".to_owned(),
                columns: vec![by(1, true), by(3, false), by(2, false)],
                kind: IndexKind::Plain,
                constraint: None,
                nulls_not_distinct: false,
                include: Vec::new(),
                comment: None,
                deferral: Default::default(),
                ..IndexDesc::default()
            })],
            next_index: 3,
            checks: Vec::new(),
            owner: Oid(10),
            view: None,
            comment: None,
            depends: Vec::new(),
            options: Vec::new(),
            ..TableDesc::default()
        }
    }

    #[test]
    fn keys_are_readable() {
        let mut catalog = CatalogSnapshot::default();
        let table = Arc::new(table());
        catalog.tables.insert(table.oid, Arc::clone(&table));
        let storages = TablesByStorage::of(&catalog);
        let text = |key: &[u8]| storages.format_key(key, &FixedContext::UTC);
        assert_eq!(text(keys::SYSTEM_MIN), "start");
        assert_eq!(text(keys::END), "end");
        assert_eq!(text(&[0x10, 0xab]), "\\x10ab");
        let part = key::row_start(&table, &[Datum::Int4(-17)]).unwrap();
        assert_eq!(text(&part), "table 105, index 1, -17");
        let whole = [Datum::Int4(17), Datum::text("it's\0")];
        let whole = key::row_start(&table, &whole).unwrap();
        assert_eq!(text(&whole), "table 105, index 1, 17, 'it''s\0'");
        // Keys truncated within the text, the integer and the index id.
        assert_eq!(
            text(&whole[..whole.len() - 2]),
            "table 105, index 1, 17, \\x6974277300ff"
        );
        assert_eq!(text(&part[..11]), "table 105, index 1, \\x7fff");
        assert_eq!(text(&part[..9]), "table 105, index 1");
        assert_eq!(text(&part[..7]), "\\x20000000690000");
        assert_eq!(text(&part[..5]), "table 105");
        let entry = [Datum::text("b"), Datum::Null, Datum::Int4(1)];
        let entry = key::index_start(&table, &table.indexes[0], &entry).unwrap();
        assert!(
            text(&entry).starts_with("table 105, index 2, 'b', NULL, \\x01"),
            "{}",
            text(&entry)
        );
        // A key of a dropped table.
        let dropped = key::prefix(99, 1);
        assert_eq!(
            text(&[&dropped[..], &[1]].concat()),
            "table 99, index 1, \\x01"
        );
        assert!(storages.table(&dropped).is_none());
        let named = |key: &[u8]| storages.format_key_named(key, &FixedContext::UTC);
        assert_eq!(named(&whole), "t (17, 'it''s\0')");
        assert_eq!(named(&part[..9]), "t");
        assert_eq!(named(&part[..5]), "t");
        assert!(named(&entry).starts_with("i ('b', NULL, \\x01"));
        assert_eq!(named(&dropped), "table 99, index 1");
        assert_eq!(named(keys::END), "end");
        assert_eq!(storages.table(&whole).map(|t| t.name.as_str()), Some("t"));
        let within = |start: &[u8], end: &[u8]| {
            let [start, end] = [start, end].map(Bytes::copy_from_slice);
            storages.tables_in(&Span { start, end })
        };
        assert_eq!(within(&whole, keys::END), ["t"]);
        assert_eq!(within(keys::SYSTEM_MIN, &part), ["t"]);
        assert!(within(keys::SYSTEM_MIN, &part[..9]).is_empty());
        assert!(within(&key::prefix(105, 3), keys::END).is_empty());
    }
}
